//! What has to follow when all faults have ended, and how soon. Mostly it takes a second; the limits are those of the waits that may have
//! begun a moment before.

use net_proto::time::Duration;

use super::hunt::Aim;
use super::trial::{election, hand_over};
use super::truth::{Phase, Truth};
use super::work::Work;
use super::{disks, later, zones};
use crate::grammar::work::ms;
use crate::plan::{DiskFault, Plan, What};
use crate::run::Failure;
use crate::world::World;

/// The longest pause before a lane is opened again. Dials, probes and a log that is being closed wait for 5 s at most.
const RETRY: Duration = ms(6_400);
/// A node without a copy listens for 3 s who is in the mesh, and waits for tags for up to 3.65 s.
const FOUNDING: Duration = ms(6_650);
/// The limits of a round of an election.
const LEAST: Duration = ms(450);
const MOST: Duration = ms(16_000);
/// So long the next member leaves a job to the worker that has begun it.
const LEASE: Duration = ms(30_000);

/// The longest that an operation may have been held up on any disk. Healing does not hurry one that has begun.
fn slowest(plan: &Plan) -> Duration {
    let of = |node: u32| -> Duration {
        let delays = plan.faults.iter().filter_map(|fault| match fault.what {
            What::Disk(at, DiskFault::Slow(by)) if at == node || Aim::of(fault).is_some() => Some(by),
            _ => None,
        });
        delays.sum()
    };
    (0..plan.nodes).map(of).max().unwrap_or_default()
}

/// How long the last voter waits before it stands, after it has in vain. It goes by its last commits, which are a write and a sync each.
fn back_off(work: &Work, slowest: Duration) -> Duration {
    let (rtt, commit) = (work.rtt(), slowest * 2);
    let steps = (rtt * 2 + commit).clamp(LEAST / 9, MOST / 4) * work.nodes.saturating_sub(1);
    let round = ((rtt + commit) * 4).clamp(LEAST, MOST);
    ((round + steps) * 8).min(MOST + steps)
}

pub(super) fn stand(world: &mut World, plan: &Plan, work: &Work, truth: &Truth) -> Result<(), Failure> {
    let slowest = slowest(plan);
    let limit = RETRY + slowest + back_off(work, slowest) + election(work);
    let founding = if truth.all(|it| it.reached.is_some()) { Duration::ZERO } else { FOUNDING };
    world.heal();
    truth.heals();
    let end = world.now() + limit + founding;
    world
        .eventually(limit + founding, "healed: that all have the log open", |_| truth.all(|it| it.is_calm))?;
    let (since, left) = (truth.now(), end.saturating_sub(world.now()));
    let job = truth.stacked(|it| it.channel.count());
    world.eventually(left, "healed: that all write again", |_| truth.all(|it| it.served > since))?;
    if work.has_workers {
        let flush = |_: &World| truth.all(|it| it.life.flushed > since);
        world.eventually(end.saturating_sub(world.now()), "healed: that all buses flush again", flush)?;
        let works = |_: &World| truth.jobs(|it| it.goes_on(job));
        world.eventually(end.saturating_sub(world.now()), "healed: that new jobs are done", works)?;
    }
    if work.holds_states() {
        let go_on = |_: &World| truth.all(|it| it.holds_since.is_none_or(|held| held > since));
        let what = "lent: that a state goes on, also while a reader keeps an earlier one";
        world.eventually(limit, what, go_on).map_err(|failure| {
            let stands = |node: &u32| truth.of(*node, |it| it.holds_since.is_some_and(|held| held <= since));
            let node = (0..work.nodes).find(stands);
            blame(
                failure,
                "lent",
                node.map(|it| (it, format!("its state is at {}", truth.of(it, |it| it.folded)))),
            )
        })?;
    }
    zones::spread(world, work, truth, limit)?;
    if work.is_crowded() {
        later::crowd(world, work, truth, limit)?;
    }
    if work.trims {
        make_room(world, work, truth, limit)?;
    }
    // Another leader needs other lanes, and its election may fail once.
    truth.enter(Phase::Orders);
    let limit = if work.ends_preferred() { limit + 2 * hand_over(work) } else { limit };
    let end = world.now() + limit;
    world.eventually(limit, "healed: that voters and leader are as asked", |_| truth.is(Phase::Over))?;
    let left = end.saturating_sub(world.now());
    let are_through = |_: &World| truth.laggard().is_none();
    world
        .eventually(left, "healed: that all have read everything", are_through)
        .map_err(|failure| blame(failure, "healed", truth.laggard()))?;
    let has_all = |_: &World| truth.has_all_on_top(work);
    world.eventually(limit, "healed: that all have all events and tasks", has_all)?;
    rest(world, work, truth, limit)?;
    if work.has_workers {
        // Only now: this wait is often long, and costs little while the log rests.
        let are_done = |_: &World| truth.stacked(|it| it.open_jobs().next().is_none());
        // A job that was wrongly said to be done comes again only then. No look before: each goes through all jobs.
        world.run_for(LEASE)?;
        world.eventually(limit, "healed: that all jobs are done, or dead letters", are_done)?;
    }
    Ok(())
}

/// Names the node for which this rule has waited in vain, and what that lacks; unless another rule has ended the wait.
fn blame(failure: Failure, rule: &str, laggard: Option<(u32, String)>) -> Failure {
    let Some((node, lacks)) = laggard.filter(|_| failure.what.starts_with(rule)) else { return failure };
    Failure { node: Some(node), what: format!("{}; node {node} lags: {lacks}", failure.what), ..failure }
}

/// The last records reach everybody, though no others follow that would make up for a message which is missing.
fn rest(world: &mut World, work: &Work, truth: &Truth, limit: Duration) -> Result<(), Failure> {
    let leader = truth.newest_leader().filter(|_| work.bare.is_some());
    let writer = leader.map_or((work.seed / 2 % u64::from(work.nodes)) as u32, |(node, _)| node);
    truth.of(writer, |it| it.is_done = false);
    truth.enter(Phase::Rest(writer));
    let rests = |_: &World| truth.rests() && truth.lead().is_some();
    world.eventually(
        limit,
        "rest: that all have the last records, and no status shows a lag or harm",
        rests,
    )?;
    // For the snapshots of those, before the next commit.
    world.run_for(if work.bare.is_some() { ms(1_000) } else { Duration::ZERO })
}

/// All append large records until those from before are gone: nothing is held back for anybody any more.
fn make_room(world: &mut World, work: &Work, truth: &Truth, limit: Duration) -> Result<(), Failure> {
    let before = truth.furthest();
    truth.enter(Phase::Filling);
    for node in (0..work.nodes).filter(|node| work.is_trimming(*node)) {
        let what = format!("room: that node {node} removes old records and snapshots");
        world
            .eventually(limit, &what, |world| disks::has_trimmed(world, work, truth, node, before))
            .map_err(|failure| {
                // Another rule may have ended the wait.
                if !failure.what.starts_with("room") {
                    return failure;
                }
                let has = disks::stock(world, truth, node);
                Failure {
                    what: format!("{}; up to {before} all should be gone, and it has {has}", failure.what),
                    ..failure
                }
            })?;
        if let Err(what) = disks::keeps_enough(world, truth, node, before) {
            world.fail(Some(node), what);
        }
    }
    Ok(())
}
