//! The scenario `replicas`: applications on the whole SDK keep a log together. All of them append, with conditions and without, read,
//! ask for the latest and compute a state, move the lead, change the voters and open the log anew; while links, clocks and disks fail and
//! machines crash, one by one and all at once.
//!
//! Some runs begin with a [trial](Trial): one fault in a group that is well, where it is known exactly what has to follow. When everything
//! is healed all write again, the voters and the leader can be chosen, and the history of all calls has to be linearizable.

mod absence;
mod acks;
mod annex;
mod archive;
pub(super) mod chatter;
mod commits;
pub(super) mod complaints;
mod disks;
mod errands;
mod faults;
mod features;
mod healed;
mod hunt;
mod jobs;
mod kept;
mod latecomers;
mod later;
mod ledger;
mod legible;
mod lists;
mod marks;
pub(super) mod outages;
pub(super) mod patience;
pub(super) mod promises;
mod ruins;
mod scarce;
mod stacked;
mod trial;
mod truth;
mod unsure;
mod user;
mod work;
mod zones;

use net_proto::time::Duration;

use crate::check::Sim;
use crate::checkers::{CreditReturned, Honest};
use crate::fleet::identity;
use crate::plan::{DiskFault, Plan, What};
use crate::run::Failure;
use crate::topology::Topology;
use crate::world::{World, WorldConfig};
use acks::Acks;
use truth::{Phase, Truth};
use user::User;
use work::{LARGE, SMALL, Trial, Work};

pub use faults::swarm;
pub use features::features;
pub use marks::{RARE, REQUIRED};

/// Lives a plan.
pub fn live(plan: &Plan) -> Result<World, Failure> {
    let mut work = Work::draw(plan.seed, plan.nodes);
    // Files grow in steps, so small records rarely notice that a disk is full.
    let fills = plan.faults.iter().any(|fault| matches!(fault.what, What::Disk(_, DiskFault::Full)));
    if fills || work.trial == Some(Trial::VoterFull) {
        work.size = LARGE;
    }
    // These trials time an election or a change of the voters, and those wait in their lanes behind records.
    if matches!(
        work.trial,
        Some(
            Trial::AllApart
                | Trial::VoterDies
                | Trial::TooFewLeft
                | Trial::SuccessorHangs
                | Trial::Preference
                | Trial::LeaderFar
                | Trial::WishesGivenUp
        )
    ) {
        work.size = SMALL;
    }
    let truth = Truth::new((0..plan.nodes).map(|node| identity(plan.seed, node).id()).collect());
    if work.trims {
        truth.enter(Phase::Founding);
    }
    let has_other = work.latecomers().is_some() || work.misses_founder();
    if work.is_split || has_other || work.has_ruins() || work.has_annex() {
        truth.enter(Phase::Joining);
    }
    let config = WorldConfig { invariants_every: 64, ..WorldConfig::new(plan.seed).link(work.link.clone()) };
    let mut fleet = Sim::new(plan.seed).fleet_with::<()>(Topology::Full(plan.nodes), config);
    fleet.replay(&plan.with_faults(Vec::new()).shortened(Duration::ZERO));
    if work.trial == Some(Trial::LeaderFar) {
        trial::move_together(fleet.world(), &work);
    }
    fleet.world().check(truth.clone());
    fleet.world().check(CreditReturned);
    fleet.world().check(Honest);
    promises::watch(fleet.world());
    chatter::watch(fleet.world());
    complaints::watch(fleet.world());
    fleet.world().make_disks_spiteful();
    fleet.world().make_work_slow();
    let (its_work, its_truth) = (work.clone(), truth.clone());
    fleet.spawn_all(move |seat| ((), User::new(&its_work, &its_truth, seat).live()));
    fleet.run_for(Duration::ZERO)?;
    let mut world = fleet.into_world();
    run(&mut world, plan, &work, &truth)
        .map(|()| world)
        .map_err(|failure| Failure { what: format!("{}\n{work:?}\n{truth}", failure.what), ..failure })
}

fn run(world: &mut World, plan: &Plan, work: &Work, truth: &Truth) -> Result<(), Failure> {
    truth.watches(work, disks::folders(world, work.nodes));
    if let Some(node) = work.archive {
        truth.archive(work, node, |it| {
            it.folders = [0, 1].map(|disk| disks::folder(world, node, disk)).into()
        });
    }
    if work.is_split {
        trial::found_apart(world, work, truth)?;
    }
    if let Some(keeper) = work.latecomers() {
        latecomers::stand(world, work, truth, keeper)?;
    }
    if work.misses_founder() {
        latecomers::miss_founder(world, work, truth)?;
    }
    if work.has_ruins() {
        ruins::stand(world, work, truth)?;
    }
    if work.has_annex() {
        annex::stand(world, work, truth)?;
    }
    if work.is_founded_first() {
        zones::spread(world, work, truth, trial::FOUNDED)?;
    }
    if let Some(trial) = work.trial {
        trial::stand(world, work, truth, trial)?;
    }
    if work.trims {
        let are_calm = |_: &World| truth.all(|it| it.is_calm);
        world.eventually(trial::FOUNDED, "steady: that all compute their states", are_calm)?;
        disks::guard(world, work.clone(), truth.clone(), vec![(1, 0); work.nodes as usize]);
    }
    world.check(Acks::new(truth.clone(), disks::folders(world, work.nodes)));
    // Members that trim begin many files, and few of those hide anything.
    if !work.trims {
        let truth = truth.clone();
        outages::guard(world, move |node, _| truth.of(node, |it| !it.is_damaged && !it.may_fail));
    }
    if work.has_absence() {
        absence::stand(world, work, truth)?;
    }
    if work.naps() {
        later::nap(world, work, truth)?;
    }
    if work.doubts() {
        later::doubt(world, work, truth)?;
    }
    if work.blinks() {
        later::blink(world, work, truth)?;
    }
    if work.stumbles() {
        later::stumble(world, work, truth)?;
    }
    truth.enter(Phase::Errands);
    faults::schedule(world, plan, work, truth);
    world.run_for(plan.time)?;
    healed::stand(world, plan, work, truth)?;
    disks::audit(world, work, truth);
    for node in 0..work.nodes {
        if let Err(what) = truth.has_set_aside(node) {
            world.fail(Some(node), what);
        }
    }
    if !work.trims && truth.all(|it| !it.is_damaged) {
        disks::recount(world, work.nodes, truth);
    }
    world.at_end()?;
    if work.ends_scarce() && truth.all(|it| !it.is_damaged) {
        return scarce::stand(world, work, truth);
    }
    // A damaged record may be whole only on the others.
    let Some(node) = work.recovers().filter(|_| truth.all(|it| !it.is_damaged)) else { return Ok(()) };
    truth.enter(Phase::Recovery(node));
    world.eventually(trial::FOUNDED, "recovered: that the copy goes on alone", |_| truth.is(Phase::Recovered))
}
