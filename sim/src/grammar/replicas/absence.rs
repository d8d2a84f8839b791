//! A member of a group that is well is away while the workers do what it knows to be open; then it serves alone.
//!
//! Faults of a plan end by the clock, often before anybody has taken over. And while jobs keep coming, the next note of the lender puts
//! right whatever a member has wrong of the group. Here each step waits for the one before, and no job comes until that member lends.

use net_proto::replica::Wish;
use net_proto::time::Duration;

use super::disks;
use super::errands::Stage;
use super::hunt::all_but;
use super::marks::ALONE;
use super::trial::{FOUNDED, REPLACED, election};
use super::truth::{Phase, Truth};
use super::work::Work;
use crate::grammar::work::ms;
use crate::keyed::mix;
use crate::plan::{DiskFault, Fault, LinkFault, Nodes, What};
use crate::run::Failure;
use crate::sometimes;
use crate::world::World;

/// So many jobs pile up: more than all workers fetch ahead.
const PILE: u64 = 32;
/// The mesh finds a node gone after about this time.
pub(super) const GONE: Duration = ms(6_000);
/// In this time the workers are mostly through with the pile, and the others have mostly removed what a member lacks.
const THROUGH: Duration = ms(1_000);
const TRIMMED: Duration = ms(4_000);
/// So long the disk of the member is slow when it is back.
const SLOW: Duration = ms(2_000);
/// The cut goes on in such steps.
const STEP: Duration = ms(100);

pub(super) fn stand(world: &mut World, work: &Work, truth: &Truth) -> Result<(), Failure> {
    let enter = |stage| truth.stacked(|it| it.stage = stage);
    let count = || truth.stacked(|it| it.channel.count());
    truth.enter(Phase::Calm);
    let are_open = |_: &World| truth.all(|it| it.is_calm) && truth.lender().is_some();
    world.eventually(FOUNDED, "steady: that all serve, and one hands out the jobs", are_open)?;
    let pile = count() + PILE;
    enter(Stage::Piling(pile));
    let have_all = |_: &World| {
        let all = count();
        all >= pile && truth.all(|it| it.life.heard as u64 == all)
    };
    world.eventually(FOUNDED, "steady: that jobs pile up", have_all)?;

    let lender = truth.lender();
    // Nobody trims without the first node if that computes a state of its own.
    let can_miss = |node: &u32| Some(*node) != lender && work.has_stack(*node) && work.is_trimming(*node);
    let behind = (1..work.nodes).find(can_miss).filter(|_| (work.seed / 20).is_multiple_of(2));
    let Some(node) = behind.or(lender) else { return Ok(()) };
    follow(world, work, truth, node)?;
    stay_away(world, work, truth, node)?;

    enter(Stage::Back(node));
    let slow = DiskFault::Slow(ms(250 + mix(work.seed) % 150));
    world.schedule_fault(Fault::new(Duration::ZERO, SLOW, What::Disk(node, slow)));
    let (since, limit) = (truth.now(), SLOW + GONE + REPLACED + election(work));
    let is_back = |_: &World| truth.of(node, |it| it.served.min(it.life.flushed) > since);
    world.run_for(SLOW)?;
    world.eventually(limit, "absent: that a member writes and flushes again", is_back)?;

    enter(Stage::Alone(node));
    let have_closed =
        |_: &World| (0..work.nodes).all(|it| it == node || truth.of(it, |it| it.is_publishing.is_none()));
    world.eventually(REPLACED, "absent: that the others close the channel", have_closed)?;
    let (since, job) = (truth.now(), count());
    let serves = |_: &World| {
        truth.jobs(|it| it.goes_on(job))
            && truth.all(|it| it.life.flushed > since && it.life.heard as u64 > job)
    };
    world.eventually(limit, &format!("absent: that node {node} serves all alone"), serves)?;
    sometimes!(ALONE);
    enter(Stage::Free);
    let are_open = |_: &World| {
        (0..work.nodes).all(|it| !work.has_stack(it) || truth.of(it, |it| it.is_publishing.is_some()))
    };
    world.eventually(limit, "absent: that the others serve again", are_open)
}

/// Another one leads, so the term stays. Then a member that is back follows at once, and believes for a while that it lacks nothing.
fn follow(world: &mut World, work: &Work, truth: &Truth, node: u32) -> Result<(), Failure> {
    let (id, status) = (truth.id(node), truth.of(node, |it| it.status.clone()));
    if status.leader == Some(id) {
        truth.of(node, |it| it.wants = status.voters().find(|voter| *voter != id).map(Wish::Leader));
    }
    let has_left = |_: &World| truth.of(node, |it| it.wants.is_none()) && truth.lead().is_some();
    world.eventually(REPLACED + election(work), "steady: that all follow one leader", has_left)
}

/// It is cut off until the others have gone on without it; unless it lends, also until they have removed what it lacks.
fn stay_away(world: &mut World, work: &Work, truth: &Truth, node: u32) -> Result<(), Failure> {
    let (from, to) = (all_but(node, work.nodes), Nodes::one(node));
    let is_deaf = (work.seed / 5).is_multiple_of(3);
    let cut = What::Link { from, to, both: !is_deaf, does: LinkFault::Cut };
    let until = |world: &mut World, most: Duration, is_over: &dyn Fn(&World) -> bool| {
        let end = world.now() + most;
        while !is_over(world) && world.now() < end {
            world.schedule_fault(Fault::new(Duration::ZERO, STEP + ms(1), cut.clone()));
            world.run_for(STEP)?;
        }
        Ok::<_, Failure>(is_over(world))
    };
    let others = || (0..work.nodes).filter(|other| *other != node);
    let (lends, done) = (truth.lender() == Some(node), truth.jobs(|it| it.count_done()));
    world.schedule_fault(Fault::new(Duration::ZERO, STEP, cut.clone()));
    world.run_for(work.rtt())?;
    truth.stacked(|it| it.stage = Stage::Away(node));
    let (since, limit) = (truth.now(), GONE + REPLACED + election(work));
    let go_on = |_: &World| {
        truth.lender() != Some(node)
            && truth.jobs(|it| it.count_done()) > done
            && others().all(|other| truth.of(other, |it| it.life.flushed > since))
    };
    if !until(world, limit, &go_on)? {
        world
            .fail(None, format!("absent: without node {node} the others do not work and flush in {limit:?}"));
    }
    until(world, THROUGH, &|_| false)?;
    if !lends {
        let before = truth.furthest();
        truth.stacked(|it| it.stage = Stage::Filling);
        let has_trimmed =
            |world: &World, it| !work.is_trimming(it) || disks::has_trimmed(world, work, truth, it, before);
        until(world, TRIMMED, &|world| others().all(|it| has_trimmed(world, it)))?;
    }
    Ok(())
}
