//! What the busy applications of a plan never do: nothing at all, go on without an answer, and more than a leader remembers.

use std::collections::BTreeSet;

use net_proto::time::Duration;

use super::absence::GONE;
use super::commits::{newest, oldest};
use super::disks;
use super::errands::{Crowd, Stream};
use super::hunt::all_but;
use super::marks::{BLINKED, DOUBTED, STUMBLED, WOKEN};
use super::trial::{FOUNDED, REPLACED, election};
use super::truth::{Phase, Truth};
use super::work::Work;
use crate::disk::Disk;
use crate::grammar::work::ms;
use crate::keyed::{Domain, Rng};
use crate::plan::{DiskFault, Fault, Nodes, What};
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

/// A member is cut off for so many steps.
fn cut(world: &mut World, work: &Work, node: u32, steps: u32) -> Result<(), Failure> {
    (0..steps).try_for_each(|_| {
        let alone = What::partition(Nodes::one(node), all_but(node, work.nodes));
        world.schedule_fault(Fault::new(Duration::ZERO, STEP + ms(1), alone));
        world.run_for(STEP)
    })
}

/// It stays so until the others have removed what it lacks. Answers whether they have.
fn leave_behind(world: &mut World, work: &Work, truth: &Truth, node: u32) -> Result<bool, Failure> {
    let (before, end) = (truth.furthest(), world.now() + TRIMMED);
    let has_trimmed = |world: &World| {
        let mut others = (0..work.nodes).filter(|it| *it != node && work.is_trimming(*it));
        others.all(|it| disks::has_trimmed(world, work, truth, it, before))
    };
    truth.enter(Phase::Filling);
    while !has_trimmed(world) && world.now() < end {
        cut(world, work, node, 1)?;
    }
    truth.enter(Phase::Calm);
    Ok(has_trimmed(world) && truth.of(node, |it| it.read) <= before)
}

/// A follower publishes into a cut, and loses what is on its way with its association. When it is back it cannot tell whether that is
/// among the records that are gone, and later events wait behind it. The faults of a plan rarely bring all of this together.
pub(super) fn doubt(world: &mut World, work: &Work, truth: &Truth) -> Result<(), Failure> {
    truth.enter(Phase::Calm);
    let limit = GONE + REPLACED + election(work);
    world.eventually(limit, "steady: that all follow one leader", |_| truth.lead().is_some())?;
    let leader = truth.lead().map(|(leader, _)| leader);
    let can = |node: &u32| Some(*node) != leader && work.has_stack(*node) && work.is_trimming(*node);
    // Nobody trims without the first node if that computes a state of its own.
    let Some(node) = (1..work.nodes).find(can) else { return Ok(()) };
    let unsure = truth.of(node, |it| it.status.unsure);
    // What is under way when the cut begins has mostly arrived, and would take the room of what has not.
    truth.of(node, |it| (it.asks_nothing, it.writes_nothing, it.stream) = (true, true, Stream::Asked));
    let is_ready = |_: &World| truth.of(node, |it| it.stream == Stream::Ready);
    world.eventually(limit, "steady: that the events of a member are stored", is_ready)?;
    world.run_for(ANSWERED)?;
    truth.of(node, |it| it.stream = Stream::Flows);
    cut(world, work, node, 2)?;
    truth.of(node, |it| it.hangs_up = true);
    cut(world, work, node, 2)?;
    truth.of(node, |it| (it.asks_nothing, it.writes_nothing, it.stream) = (false, false, Stream::Off));
    leave_behind(world, work, truth, node)?;

    let (since, count) = (truth.now(), truth.stacked(|it| it.channel.count()));
    let go_on = |_: &World| truth.all(|it| it.served > since && it.life.heard as u64 >= count);
    world.eventually(limit, "doubted: that all write again, and get the events", go_on)?;
    sometimes!(DOUBTED, truth.of(node, |it| it.status.unsure) > unsure);
    Ok(())
}

/// A follower is back only for a moment: it hears how far the log is, submits again, and is gone before any record has arrived. The next
/// time it has to begin behind its own records, but before what it has heard of. Those that a plan brings back stay until they have all.
pub(super) fn blink(world: &mut World, work: &Work, truth: &Truth) -> Result<(), Failure> {
    truth.enter(Phase::Calm);
    world.eventually(FOUNDED, "steady: that all follow one leader", |_| truth.lead().is_some())?;
    let Some((leader, _)) = truth.lead() else { return Ok(()) };
    // Nobody trims without the first node if that computes a state of its own.
    let Some(node) = (1..work.nodes).find(|node| *node != leader) else { return Ok(()) };
    let unsure = truth.of(node, |it| it.status.unsure);
    let hang_up = |world: &mut World| {
        truth.of(node, |it| it.hangs_up = true);
        cut(world, work, node, 3)
    };
    // It stays away until the leader has such a file.
    let fill = |world: &mut World, begins: fn(&Disk) -> Option<u64>, behind: u64| {
        let (records, end) = (disks::folder(world, leader, 0), world.now() + TRIMMED);
        truth.enter(Phase::Filling);
        while begins(&records) <= Some(behind) && world.now() < end {
            cut(world, work, node, 1)?;
        }
        truth.enter(Phase::Calm);
        Ok::<_, Failure>(())
    };
    // The leader waits for its answers to earlier records, and so does not send it its own.
    truth.of(node, |it| (it.asks_nothing, it.writes_nothing) = (true, true));
    world.run_for(ANSWERED)?;
    let slow = ANSWERED + 4 * STEP;
    world.schedule_fault(Fault::new(Duration::ZERO, slow, What::Disk(node, DiskFault::Slow(slow))));
    world.run_for(ANSWERED)?;
    truth.of(node, |it| (it.asks_nothing, it.writes_nothing) = (false, false));
    world.run_for(2 * STEP)?;
    hang_up(world)?;
    let own = truth.furthest();
    fill(world, newest, own)?;

    let is_back = |_: &World| truth.of(node, |it| it.status.leader.is_some());
    world.eventually(FOUNDED, "blinked: that a member which is back hears a leader", is_back)?;
    hang_up(world)?;
    fill(world, oldest, own)?;

    let since = truth.now();
    world.eventually(FOUNDED, "blinked: that all write again", |_| truth.all(|it| it.served > since))?;
    sometimes!(BLINKED, truth.of(node, |it| it.status.unsure) > unsure);
    Ok(())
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

    cut(world, work, node, 1)?;
    let is_behind = leave_behind(world, work, truth, node)?;
    sometimes!(WOKEN, is_behind);
    truth.of(node, |it| (it.asks_nothing, it.writes_nothing) = (false, rng.chance(700_000)));
    let last = truth.furthest();
    cut(world, work, node, 2)?;

    let limit = GONE + REPLACED + election(work);
    let has_asked = |_: &World| truth.of(node, |it| it.folded >= last);
    world.eventually(limit, "rested: that a member which is back has the latest", has_asked)?;
    truth.of(node, |it| it.writes_nothing = false);
    let since = truth.now();
    world.eventually(limit, "rested: that all write again", |_| truth.all(|it| it.served > since))
}

/// A member is back behind records that are gone, and for each fold the first sync of what it fetches fails. The errors of a plan
/// rarely hit that one operation, and leave the next attempt alone.
pub(super) fn stumble(world: &mut World, work: &Work, truth: &Truth) -> Result<(), Failure> {
    truth.enter(Phase::Calm);
    // Nobody trims without the first node if that computes a state of its own.
    let node = 1 + (work.seed / 5 % u64::from(work.nodes - 1)) as u32;
    cut(world, work, node, 1)?;
    leave_behind(world, work, truth, node)?;
    // So the second attempt is mostly for the same snapshots.
    cut(world, work, node, 10)?;

    let (disk, last) = (disks::snapshots(world, node), truth.furthest());
    let parts = disks::parts(&disk);
    disk.fail_syncs(parts.clone());
    let is_back = |_: &World| truth.of(node, |it| it.folded >= last);
    world.eventually(FOUNDED, "stumbled: that a member gets the snapshots in the end", is_back)?;
    // For those of its other folds.
    world.run_for(ANSWERED)?;
    let left = disk.fail_syncs(BTreeSet::new());
    sometimes!(STUMBLED, left != parts);
    Ok(())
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
