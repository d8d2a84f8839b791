//! What the busy applications of a plan never do: nothing at all, and more than a leader remembers.

use net_proto::time::Duration;

use super::absence::GONE;
use super::disks;
use super::faults::WOKEN;
use super::hunt::all_but;
use super::trial::{REPLACED, election};
use super::truth::{Phase, Truth};
use super::work::Work;
use crate::grammar::work::ms;
use crate::keyed::{Domain, Rng};
use crate::plan::{Fault, Nodes, What};
use crate::run::Failure;
use crate::sometimes;
use crate::world::World;

/// In this time the calls of a member have mostly ended, and the others have mostly removed what it lacks.
const ANSWERED: Duration = ms(1_000);
const TRIMMED: Duration = ms(4_000);
/// The cut goes on in such steps.
const STEP: Duration = ms(100);
/// Keeps these draws apart from those of others.
const KEY: u64 = 0x6c61_7465;

/// What a node is to do with names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Crowd {
    /// It appends under more of them than a leader remembers.
    Names,
    /// It repeats the oldest appends of others.
    Repeats,
}

/// A member that makes no call is cut off until the others have removed what it lacks, and begins again just before it is back. The
/// calls of a busy one are all from the first moment of a cut, when its copy was not behind yet, and further ones wait for those.
pub(super) fn nap(world: &mut World, work: &Work, truth: &Truth) -> Result<(), Failure> {
    truth.enter(Phase::Calm);
    let rng = &mut Rng::new(work.seed, Domain::Application, KEY);
    // Nobody trims without the first node if that computes a state of its own.
    let node = rng.range(1, u64::from(work.nodes) - 1) as u32;
    truth.of(node, |it| (it.asks_nothing, it.writes_nothing) = (true, true));
    world.run_for(ANSWERED)?;

    let cut = |world: &mut World| {
        let alone = What::partition(Nodes::one(node), all_but(node, work.nodes));
        world.schedule_fault(Fault::new(Duration::ZERO, STEP + ms(1), alone));
        world.run_for(STEP)
    };
    cut(world)?;
    let (before, end) = (truth.furthest(), world.now() + TRIMMED);
    let has_trimmed = |world: &World| {
        let mut others = (0..work.nodes).filter(|it| *it != node && work.is_trimming(*it));
        others.all(|it| disks::has_trimmed(world, work, truth, it, before))
    };
    truth.enter(Phase::Filling);
    while !has_trimmed(world) && world.now() < end {
        cut(world)?;
    }
    sometimes!(WOKEN, has_trimmed(world) && truth.of(node, |it| it.read) <= before);
    truth.enter(Phase::Calm);
    truth.of(node, |it| (it.asks_nothing, it.writes_nothing) = (false, rng.chance(700_000)));
    let last = truth.furthest();
    (0..2).try_for_each(|_| cut(world))?;

    let limit = GONE + REPLACED + election(work);
    let has_asked = |_: &World| truth.of(node, |it| it.folded >= last);
    world.eventually(limit, "rested: that a member which is back has the latest", has_asked)?;
    truth.of(node, |it| it.writes_nothing = false);
    let since = truth.now();
    world.eventually(limit, "rested: that all write again", |_| truth.all(|it| it.served > since))
}

/// One member appends under many names, and the next one repeats those that the leader has forgotten.
pub(super) fn crowd(world: &mut World, work: &Work, truth: &Truth, limit: Duration) -> Result<(), Failure> {
    let first = Rng::new(work.seed, Domain::Application, KEY).below(work.nodes.into()) as u32;
    for (node, crowd) in [(first, Crowd::Names), ((first + 1) % work.nodes, Crowd::Repeats)] {
        truth.of(node, |it| it.crowd = Some(crowd));
        let is_done = |_: &World| truth.of(node, |it| it.crowd.is_none());
        world.eventually(limit, &format!("crowded: that node {node} is through with {crowd:?}"), is_done)?;
    }
    Ok(())
}
