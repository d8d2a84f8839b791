//! One member says something of a name that another one uses: that it is to be forgotten, and that the other may not write it. Then the
//! disk of that one hangs.
//!
//! The log of a run never meets this, as all need its states and events until the end. So it is tried before, under another name.

use net_proto::bus::mesh::Image;
use net_proto::identity::EntityId;
use net_proto::time::Duration;

use super::errands::Chore;
use super::hunt::all_but;
use super::marks::{BARRED, UNUSED, WITHDRAWN};
use super::trial::{FOUNDED, STEADY};
use super::truth::{Phase, Truth};
use super::work::Work;
use crate::grammar::work::ms;
use crate::keyed::{Domain, Rng};
use crate::plan::{DiskFault, Fault, Nodes, What};
use crate::run::Failure;
use crate::sometimes;
use crate::world::World;

/// The names of that log, and of its channel.
pub(super) const ANNEX: &str = "annex";
pub(super) const NOTICES: &str = "notices";
/// After so long a change of the rights holds for the next event, and all know that a member does not serve.
const HOLDS: Duration = ms(6_000);
/// So long a write hangs.
const HANGS: Duration = ms(15_000);
/// Keeps these draws apart from those of others.
const KEY: u64 = 0x616e_6e65;

fn order(world: &mut World, truth: &Truth, node: u32, chore: Chore) -> Result<(), Failure> {
    truth.of(node, |it| it.annex.chore = Some(chore));
    let what = format!("named: that node {node} is through with {chore:?}");
    world.eventually(FOUNDED, &what, |_| truth.of(node, |it| it.annex.chore.is_none()))
}

pub(super) fn stand(world: &mut World, work: &Work, truth: &Truth) -> Result<(), Failure> {
    let rng = &mut Rng::new(work.seed, Domain::Application, KEY);
    let mut all: Vec<u32> = (0..work.nodes).collect();
    all.rotate_left(rng.below(work.nodes.into()) as usize);
    let voters: Vec<EntityId> = all[..3].iter().map(|node| truth.id(*node)).collect();
    // The one that uses the names need not vote.
    let (voter, user) = (all[0], all[rng.range(1, all.len() as u64 - 1) as usize]);
    world.run_for(STEADY)?;
    all.iter().for_each(|node| truth.of(*node, |it| it.annex.voters = Some(voters.clone())));
    let are_open = |_: &World| truth.all(|it| it.annex.folds.is_some());
    world.eventually(FOUNDED, "named: that a log is founded", are_open)?;

    forget(world, truth, voter, user)?;
    refuse(world, work, truth, voter, user)?;
    hang(world, truth, voter, user)?;

    all.iter().for_each(|node| truth.of(*node, |it| it.annex.voters = None));
    let are_closed = |_: &World| truth.all(|it| it.annex.folds.is_none());
    world.eventually(FOUNDED, "named: that all close that log", are_closed)?;
    truth.enter(Phase::Calm);
    Ok(())
}

/// The members keep records for a state and a channel until those are forgotten while nobody has them open.
fn forget(world: &mut World, truth: &Truth, voter: u32, user: u32) -> Result<(), Failure> {
    let names = ["sum".to_string(), Image::fold(NOTICES)];
    let all_show = |count: usize| {
        truth.all(|it| it.annex.folds.iter().flatten().filter(|fold| names.contains(fold)).count() == count)
    };
    order(world, truth, user, Chore::Use)?;
    world.eventually(FOUNDED, "named: that all know of a state and a channel", |_| all_show(names.len()))?;
    world.run_for(STEADY)?;
    order(world, truth, voter, Chore::Forget)?;
    let end = world.now() + STEADY;
    while world.now() < end && all_show(names.len()) {
        world.run_for(ms(10))?;
    }
    if !all_show(names.len()) {
        world.fail(Some(voter), format!("named: it has made members forget what node {user} has open"));
    }
    order(world, truth, user, Chore::Leave)?;
    world.run_for(STEADY)?;
    order(world, truth, voter, Chore::Forget)?;
    world.eventually(FOUNDED, "named: that all forget what nobody has open", |_| all_show(0))?;
    sometimes!(UNUSED);
    Ok(())
}

/// A member publishes until one voter refuses that, and does not begin again while that is away.
fn refuse(world: &mut World, work: &Work, truth: &Truth, voter: u32, user: u32) -> Result<(), Failure> {
    let publish = |world: &mut World, is_refused: bool, what: &str| {
        order(world, truth, user, Chore::Publish)?;
        if truth.of(user, |it| it.annex.is_refused) != is_refused {
            world.fail(Some(user), format!("named: {what}"));
        }
        world.run_for(Duration::ZERO)
    };
    order(world, truth, user, Chore::Use)?;
    publish(world, false, "its event is refused, and nothing is guarded")?;
    order(world, truth, voter, Chore::Guard)?;
    world.run_for(HOLDS)?;
    publish(world, true, &format!("its event is stored, though node {voter} refuses that"))?;
    // A channel that was refused stays so. One that is opened anew asks again.
    order(world, truth, user, Chore::Leave)?;
    let alone = What::partition(Nodes::one(voter), all_but(voter, work.nodes));
    let end = world.now() + HOLDS + STEADY;
    world.schedule_fault(Fault::new(Duration::ZERO, HOLDS + STEADY, alone));
    world.run_for(STEADY)?;
    order(world, truth, user, Chore::Use)?;
    publish(world, true, &format!("its event is stored while node {voter} is away, which has refused that"))?;
    sometimes!(BARRED);
    world.run_for(end.saturating_sub(world.now()))
}

/// A member serves its channel, whether it may write or not; but not while its disk hangs. Its subscribers would get no more events.
fn hang(world: &mut World, truth: &Truth, voter: u32, user: u32) -> Result<(), Failure> {
    let is_served = |_: &World| truth.of(voter, |it| it.annex.is_served);
    let serves = format!("named: that node {user} serves its channel");
    order(world, truth, voter, Chore::Nudge)?;
    world.eventually(FOUNDED, &serves, is_served)?;
    // Until nothing is left of the cut.
    world.run_for(HOLDS)?;
    world.schedule_fault(Fault::new(Duration::ZERO, STEADY, What::Disk(user, DiskFault::Slow(HANGS))));
    order(world, truth, voter, Chore::Nudge)?;
    let what = format!("named: that node {user} serves nobody while its disk hangs");
    world.eventually(HOLDS, &what, |world| !is_served(world))?;
    sometimes!(WITHDRAWN);
    world.eventually(FOUNDED, &format!("{serves} again"), is_served)?;
    order(world, truth, user, Chore::Leave)
}
