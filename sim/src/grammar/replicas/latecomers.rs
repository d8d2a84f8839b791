//! Nodes open a name whose only copy they cannot use just now. They are enough for a log of their own, and have to wait all the same.
//!
//! The log of a run never meets this: most of its nodes have a copy from the first second on. So it is tried before, under another name.

use net_proto::replica::Voters;
use net_proto::time::Duration;

use super::hunt::all_but;
use super::marks::{JOINED, UNDECIDED};
use super::trial::{FOUNDED, STEADY};
use super::truth::{Phase, Truth};
use super::work::{Keeper, Work};
use crate::grammar::work::ms;
use crate::keyed::{Domain, Rng};
use crate::plan::{Fault, Nodes, What};
use crate::run::Failure;
use crate::sometimes;
use crate::world::World;

/// The name of that log.
pub(super) const OTHER: &str = "stock";
/// So long they are without the copy: the mesh finds its node gone by then, and a founder has given up one that says nothing.
const WITHOUT: Duration = ms(12_000);
/// Keeps these draws apart from those of others.
const KEY: u64 = 0x636f_6d65;

pub(super) fn stand(world: &mut World, work: &Work, truth: &Truth, how: Keeper) -> Result<(), Failure> {
    let rng = &mut Rng::new(work.seed, Domain::Application, KEY);
    let keeper = rng.below(work.nodes.into()) as u32;
    let others: Vec<u32> = (0..work.nodes).filter(|node| *node != keeper).collect();
    let open = |node, voters| truth.of(node, |it| it.opens_other = voters);
    let log_of = |node| truth.of(node, |it| it.other);
    world.run_for(STEADY)?;
    open(keeper, Some(Voters::Any(1)));
    world.eventually(FOUNDED, "one: that a node founds a log", |_| log_of(keeper).is_some())?;
    let first = log_of(keeper);
    // Nothing is promised to those who have not heard of it.
    world.run_for(STEADY)?;

    match how {
        Keeper::Closed | Keeper::ClosedAndCutOff => open(keeper, None),
        Keeper::Restarted => world.schedule_fault(Fault::new(Duration::ZERO, ms(100), What::Crash(keeper))),
        Keeper::CutOff | Keeper::Down => {}
    }
    world.run_for(STEADY)?;
    let alone = What::partition(Nodes::one(keeper), all_but(keeper, work.nodes));
    match how {
        Keeper::CutOff | Keeper::ClosedAndCutOff => {
            world.schedule_fault(Fault::new(Duration::ZERO, WITHOUT, alone));
        }
        Keeper::Down => {
            world.schedule_fault(Fault::new(Duration::ZERO, WITHOUT - STEADY, What::Crash(keeper)))
        }
        Keeper::Closed | Keeper::Restarted => {}
    }
    let count = rng.range(1, others.len() as u64) as usize;
    let named = Voters::These(others[..count].iter().map(|node| truth.id(*node)).collect());
    let voters = if rng.chance(500_000) { named } else { Voters::Any(count) };
    others.iter().for_each(|node| open(*node, Some(voters.clone())));
    world.run_for(WITHOUT)?;
    if let Some(node) = others.iter().find(|node| log_of(**node).is_some_and(|log| Some(log) != first)) {
        let what = format!("one: it has a second log, though the copy of node {keeper} is only {how:?}");
        world.fail(Some(*node), what);
    }

    open(keeper, Some(Voters::Any(1)));
    let what = format!("one: that all join the log of node {keeper}, which was {how:?}");
    world.eventually(FOUNDED, &what, |_| truth.all(|it| it.other == first))?;
    sometimes!(JOINED);
    close(world, work, truth)
}

/// A node is cut off that has the name open, and no copy yet. For all that the others know it has founded the log since.
pub(super) fn miss_founder(world: &mut World, work: &Work, truth: &Truth) -> Result<(), Failure> {
    let rng = &mut Rng::new(work.seed, Domain::Application, KEY);
    let (away, count) = (rng.below(work.nodes.into()) as u32, rng.range(2, u64::from(work.nodes) - 1));
    let open = |node| truth.of(node, |it| it.opens_other = Some(Voters::Any(count as usize)));
    world.run_for(STEADY)?;
    open(away);
    world.run_for(STEADY)?;
    let alone = What::partition(Nodes::one(away), all_but(away, work.nodes));
    world.schedule_fault(Fault::new(Duration::ZERO, STEADY + WITHOUT, alone));
    world.run_for(STEADY)?;
    (0..work.nodes).for_each(open);
    world.run_for(WITHOUT)?;
    if let Some(node) = (0..work.nodes).find(|node| truth.of(*node, |it| it.other.is_some())) {
        let what = format!("one: it has a log, though node {away} had the name open and is only cut off");
        world.fail(Some(node), what);
    }

    let first = || truth.of(away, |it| it.other);
    let have_one = |_: &World| first().is_some_and(|log| truth.all(|it| it.other == Some(log)));
    world.eventually(FOUNDED, &format!("one: that all found one log with node {away}"), have_one)?;
    sometimes!(UNDECIDED);
    close(world, work, truth)
}

fn close(world: &mut World, work: &Work, truth: &Truth) -> Result<(), Failure> {
    (0..work.nodes).for_each(|node| truth.of(node, |it| it.opens_other = None));
    world.eventually(FOUNDED, "one: that all close that log", |_| truth.all(|it| it.other.is_none()))?;
    truth.enter(Phase::Calm);
    Ok(())
}
