//! The scenario `replicas`: applications on the whole SDK keep a log together. All of them append, with conditions and without, read,
//! ask for the latest and compute a state, move the lead, change the voters and open the log anew; while links, clocks and disks fail and
//! machines crash, one by one and all at once.
//!
//! Some runs begin with a [trial](Trial): one fault in a group that is well, where it is known exactly what has to follow. When everything
//! is healed all write again, the voters and the leader can be chosen, and the history of all calls has to be linearizable.

mod faults;
mod truth;
mod user;
mod work;

use net_proto::time::Duration;

use crate::check::Sim;
use crate::checkers::{CreditReturned, Honest};
use crate::fleet::identity;
use crate::grammar::work::ms;
use crate::plan::{DiskFault, Fault, LinkFault, Nodes, Plan, What};
use crate::run::Failure;
use crate::topology::Topology;
use crate::world::{World, WorldConfig};
use truth::{Phase, Truth};
use user::User;
use work::{LARGE, Trial, Work};

pub use faults::{REQUIRED, swarm};

/// In this time healed nodes have found each other: who was away may first have to be given up.
const HEALED: Duration = Duration::from_secs(150);
/// A group is well when its leader has stayed for so long.
const STEADY: Duration = Duration::from_secs(3);
/// So long a machine is busy.
const BUSY: Duration = Duration::from_secs(1);
/// In this time a leader that failed is replaced, and all others write again. Disks have a long tail, and votes may split.
const REPLACED: Duration = Duration::from_secs(4);

/// Lives a plan.
pub fn live(plan: &Plan) -> Result<World, Failure> {
    let mut work = Work::draw(plan.seed, plan.nodes);
    // Files grow in steps, so small records rarely notice that a disk is full.
    if plan.faults.iter().any(|fault| matches!(fault.what, What::Disk(_, DiskFault::Full))) {
        work.size = LARGE;
    }
    let truth = Truth::new((0..plan.nodes).map(|node| identity(plan.seed, node).id()).collect());
    let config = WorldConfig { invariants_every: 64, ..WorldConfig::new(plan.seed).link(work.link.clone()) };
    let mut fleet = Sim::new(plan.seed).fleet_with::<()>(Topology::Full(plan.nodes), config);
    fleet.replay(&plan.with_faults(Vec::new()).shortened(Duration::ZERO));
    fleet.world().check(truth.clone());
    fleet.world().check(CreditReturned);
    fleet.world().check(Honest);
    let (its_work, its_truth) = (work.clone(), truth.clone());
    fleet.spawn_all(move |seat| ((), User::new(&its_work, &its_truth, seat).live()));
    fleet.run_for(Duration::ZERO)?;
    let mut world = fleet.into_world();
    run(&mut world, plan, &work, &truth)
        .map(|()| world)
        .map_err(|failure| Failure { what: format!("{}\n{work:?}\n{truth}", failure.what), ..failure })
}

fn run(world: &mut World, plan: &Plan, work: &Work, truth: &Truth) -> Result<(), Failure> {
    if let Some(trial) = work.trial {
        let leader = steady(world, truth)?;
        stand_trial(world, truth, trial, leader)?;
    }
    truth.enter(Phase::Errands);
    faults::schedule(world, plan, work, truth);
    world.run_for(plan.time)?;
    world.heal();
    truth.enter(Phase::Calm);
    world.eventually(HEALED, "healed: that all have the log open", |_| truth.all(|it| it.is_calm))?;
    let since = truth.now();
    world.eventually(HEALED, "healed: that all write again", |_| truth.all(|it| it.served > since))?;
    truth.enter(Phase::Orders);
    world.eventually(HEALED, "healed: that voters and leader are as asked", |_| truth.is(Phase::Over))?;
    world.eventually(HEALED, "healed: that all have read everything", |_| truth.is_read())?;
    world.at_end()
}

/// Waits until all follow one leader, and have for a while. Answers who that is.
fn steady(world: &mut World, truth: &Truth) -> Result<u32, Failure> {
    for _ in 0..5 {
        world.eventually(HEALED, "steady: that all follow one leader", |_| truth.lead().is_some())?;
        let lead = truth.lead();
        world.run_for(STEADY)?;
        if let Some((leader, _)) = truth.lead().filter(|now| Some(*now) == lead) {
            return Ok(leader);
        }
    }
    Err(Failure { at: world.now(), node: None, what: "steady: the lead keeps moving without a fault".into() })
}

fn stand_trial(world: &mut World, truth: &Truth, trial: Trial, leader: u32) -> Result<(), Failure> {
    let (lead, nodes) = (truth.lead(), 0..world.len() as u32);
    let others = || nodes.clone().filter(|node| *node != leader);
    let cut = |from, to| What::Link { from, to, both: false, does: LinkFault::Cut };
    let what = match trial {
        Trial::FollowerBusy => others().take(1).map(What::Pause).collect(),
        Trial::LeaderBusy => vec![What::Pause(leader)],
        Trial::AllBusy => nodes.clone().map(What::Pause).collect(),
        Trial::LeaderSuspended => vec![What::Jump(leader, BUSY)],
        Trial::LeaderDies => vec![What::Crash(leader)],
        Trial::LeaderUnheard => vec![cut(Nodes::one(leader), Nodes::of(others()))],
        Trial::LeaderDeaf => vec![cut(Nodes::of(others()), Nodes::one(leader))],
        Trial::DiskHangs => vec![What::Disk(leader, DiskFault::Slow(REPLACED))],
    };
    for what in what {
        let lasting = if trial.moves_lead() { REPLACED } else { BUSY };
        world.schedule_fault(Fault::new(Duration::ZERO, lasting, what));
    }
    let begin = world.now();
    if !trial.moves_lead() {
        world.run_for(2 * BUSY + ms(500))?;
        if truth.term() != lead.map(|(_, term)| term) {
            world.fail(None, format!("busy: there was an election after {trial:?}"));
        }
        return world.run_for(Duration::ZERO);
    }
    let what = format!("replaced: that the others write under a new leader after {trial:?}");
    let is_new = |_: &World| truth.term() > lead.map(|(_, term)| term);
    world.eventually(REPLACED, &what, is_new)?;
    let (since, left) = (truth.now(), REPLACED.saturating_sub(world.now() - begin));
    world.eventually(left, &what, |_| others().all(|node| truth.of(node, |it| it.served > since)))
}
