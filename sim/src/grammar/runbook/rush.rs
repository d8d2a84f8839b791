//! The scenario `rush`: the machines of the runbook while much has to wait, behind other calls or for a disk. What was so when a wait began
//! need not be so at its end. The other seeds of the scenario are drills.

use std::mem::take;

use net_proto::rpc::Ran;
use net_proto::time::Duration;
use net_sdk::log::{AppendName, Status, WhenFull};
use net_sdk::rt;

use super::archives::elects;
use super::book::{Crowd, Opening, Setup, Uses};
use super::operator::{KEEP, Operator, Outcome, PATIENCE, RECORDS, holds};
use super::procedures::blackout;
use super::program::LARGE;
use super::{DESK, MACHINES, health, ledger};
use crate::LinkConfig;
use crate::grammar::drills;
use crate::grammar::work::{magnitude, ms};
use crate::plan::{DiskFault, Plan, Swarm};
use crate::run::Failure;
use crate::sometimes;
use crate::world::World;

/// It is given the voters, of which the first one leads.
type Trial = fn(&mut Operator, [u32; 3]) -> Outcome;

/// One comes before the faults of the plan. With each, what the voters keep.
const TRIALS: [(&str, [Option<u64>; 3], Trial); 12] = [
    ("many read what is only on a slow disk", [None; 3], readers),
    ("names keep coming at a member that is cut off", [None; 3], backlog),
    ("names wait at a member while others append and remove them", [Some(KEEP); 3], overtaken),
    ("a successor dies while its list waits for a disk", [None; 3], successor_dies),
    ("the disk of an archive hangs when another one comes", [Some(KEEP), None, Some(KEEP)], source_hangs),
    (EVENTS, [Some(KEEP); 3], events_fill),
    ("a copy is restored while the only one with its last records is away", [None; 3], restored),
    ("a leader dies with a change that waits for the others", [None; 3], change_lost),
    (SERVER, [None; 3], server_hangs),
    (RIVALS, [None; 3], rivals),
    ("the log of a leader does not run, while its node does", [None; 3], starved),
    ("a call ends while its record waits for the disks of a majority", [None; 3], in_doubt),
];
/// So many seeds in a row have each trial twice, and each case of each drill.
pub const SEEDS: u64 = OF_TRIALS + drills::SEEDS;
const OF_TRIALS: u64 = 2 * TRIALS.len() as u64;
/// Without these marks a trial has missed its moment.
const MOMENTS: &[&str] = &[
    "a second candidate meets a voter that has restarted",
    "a record is committed after its call has ended",
];
/// Only in this trial does an election get some seconds.
const RIVALS: &str = "a call for votes waits for a disk until the voter has elected another, and restarted";
/// Only these trials have a channel.
const SERVER: &str = "the disk of a subscriber's member begins to hang under load";
const EVENTS: &str = "events fill the log, and all go on from snapshots";
/// Nodes that start have a leader by then, if they are enough.
const WATCH: Duration = ms(5_000);

/// Marks that a campaign must reach.
pub fn required() -> Vec<&'static str> {
    MOMENTS.iter().copied().chain(drills::required()).collect()
}

/// The turn among the drills, if this seed has one.
const fn drill(seed: u64) -> Option<u64> {
    (seed % SEEDS).checked_sub(OF_TRIALS)
}

/// Else the number of its trial.
const fn trial(seed: u64) -> usize {
    (seed % SEEDS) as usize % TRIALS.len()
}

/// The name of either, and once more with its case: so each has had a seed before any has a second one. A trial has a third feature, and
/// so comes before the drills: those are too many for a short campaign.
pub fn features(seed: u64) -> Vec<String> {
    match drill(seed) {
        Some(turn) => vec![drills::name(turn), format!("{}, case {}", drills::name(turn), turn % 2)],
        None => ["", ", case 0", ", a trial"].map(|more| format!("{}{more}", TRIALS[trial(seed)].0)).into(),
    }
}

/// Whether it has a drill that takes as long as a dozen others.
pub fn is_slow(seed: u64) -> bool {
    drill(seed).is_some_and(drills::is_slow)
}

/// The faults of the runbook, in a fifth of the time of other runs.
pub fn swarm(name: &str, time: Duration) -> Swarm {
    Swarm { shape: Some(shape), ..super::swarm(name, time / 10) }
}

/// A drill has only its own faults.
fn shape(plan: &mut Plan) {
    super::shape(plan);
    if drill(plan.seed).is_some() {
        plan.faults.clear();
    }
}

/// Lives a plan.
pub fn live(plan: &Plan) -> Result<World, Failure> {
    super::has_all_machines(plan)?;
    if drill(plan.seed).is_some() && !plan.faults.is_empty() {
        let what = format!("seed {} of `rush` is a drill, which takes no faults from its plan", plan.seed);
        return Err(Failure { at: Duration::ZERO, node: None, what });
    }
    drill(plan.seed).map_or_else(|| super::live_with(plan, 5, run), |turn| drills::live(plan.seed, turn))
}

fn run(op: &mut Operator, plan: &Plan) -> Outcome {
    let (name, keeps, trial) = TRIALS[trial(plan.seed)];
    let (trims, has_state) = (keeps[0].is_some(), op.uses.has_state);
    op.uses = Uses {
        voters: 3,
        trims,
        has_state,
        has_events: [EVENTS, SERVER].contains(&name),
        has_crowds: true,
        is_patient: name == RIVALS,
        ..Uses::default()
    };
    op.book.open().uses = op.uses;
    op.until(|op| holds(op.book.open().desk.is_some(), || "the operator's node has not started".into()))?;
    let voters = founds(op, keeps)?;
    elects(op, voters[0])?;
    health::check(op)?;
    op.notes(name);
    trial(op, voters)?;
    health::check(op)?;
    op.notes("two members at a time append under the same names, while things break");
    op.world.schedule(plan);
    let end = op.world.now() + plan.time;
    while op.world.now() < end {
        let (all, count) = (op.shuffled(), magnitude(&mut op.rng, 200));
        let names = names(op, all[0], count)?;
        all[1..3].iter().for_each(|node| appends(op, *node, &names));
        are_served(op, &all)?;
    }
    health::check(op)?;
    op.world.at_end()
}

/// By their names or by their number. One of them comes late.
fn founds(op: &mut Operator, keeps: [Option<u64>; 3]) -> Outcome<[u32; 3]> {
    let voters = keeps.map(|keep| installs(op, keep));
    let (order, is_named) = (op.shuffled(), op.tosses());
    op.book.open().named = is_named.then(|| voters.into());
    wait_for(op, &order[1..], order[0], "founded")?;
    health::check(op)?;
    op.names(voters.into()).map(|()| voters)
}

/// These start first, and by this rule their `open` does not return before the `last` one has started, too.
fn wait_for(op: &mut Operator, nodes: &[u32], last: u32, rule: &str) -> Outcome {
    nodes.iter().for_each(|node| op.starts(*node));
    op.world.run_for(WATCH)?;
    let wait = nodes.iter().all(|node| op.status(*node).is_none());
    op.judge(holds(wait, || format!("{rule}: {nodes:?} have to wait for {last}, and go on without it")))?;
    op.starts(last);
    Ok(())
}

fn installs(op: &mut Operator, keep: Option<u64>) -> u32 {
    let node = op.installs().expect("a spare machine");
    op.book.of(node, |it| it.setup = Setup { keep, when_full: WhenFull::Wait, ..it.setup });
    node
}

fn adds(op: &mut Operator, keep: Option<u64>) -> u32 {
    let node = installs(op, keep);
    op.starts(node);
    node
}

fn are_served(op: &mut Operator, nodes: &[u32]) -> Outcome {
    op.until(|op| {
        nodes.iter().try_for_each(|node| {
            holds(op.book.of(*node, |it| it.crowd.is_none()), || format!("served: calls wait at {node}"))
        })
    })
}

fn crowds(op: &mut Operator, node: u32, crowd: Crowd) -> Outcome {
    op.notes(format!("  {node} gets {crowd:?}"));
    op.book.of(node, |it| it.crowd = Some(crowd));
    are_served(op, &[node])
}

fn names(op: &mut Operator, node: u32, count: u64) -> Outcome<Vec<(AppendName, u64)>> {
    crowds(op, node, Crowd::Names(count)).map(|()| take(&mut op.book.open().names))
}

/// In any order, and some twice.
fn appends(op: &mut Operator, node: u32, names: &[(AppendName, u64)]) {
    let mut calls = Vec::new();
    for (name, number) in names.iter().chain(names.iter().step_by(8)) {
        calls.push((*name, *number, ms(10 * magnitude(&mut op.rng, 100))));
    }
    calls.sort_by_cached_key(|_| op.rng.u64());
    op.notes(format!("  {node} appends under these names, in {} calls", calls.len()));
    op.book.of(node, |it| it.crowd = Some(Crowd::Appends(calls)));
}

/// Its next operations take so long. All know of that when this returns.
fn hangs(op: &mut Operator, node: u32, time: Duration) -> Outcome {
    op.notes(format!("  the disk of {node} hangs for {time:?}"));
    op.folder(node, RECORDS).worsen(0, &DiskFault::Slow(time));
    op.world.run_for(ms(2_500))?;
    op.folder(node, RECORDS).mend(0);
    Ok(())
}

fn cuts(op: &mut Operator, node: u32, is_cut: bool) {
    op.notes(format!("  {} {node}", if is_cut { "cuts off" } else { "connects" }));
    op.world.partition(&[node], &Vec::from_iter((0..MACHINES).filter(|it| *it != node)), is_cut);
}

/// Waits until the status of one of these is so, and not a millisecond longer.
fn catches(op: &mut Operator, nodes: &[u32], what: &str, is: impl Fn(&Status) -> bool) -> Outcome {
    let is_so = |node: &u32| op.book.of(*node, |it| it.report.status.as_ref().is_some_and(&is));
    op.world.eventually(PATIENCE, what, |_| nodes.iter().any(is_so))
}

fn readers(op: &mut Operator, [_, node, _]: [u32; 3]) -> Outcome {
    op.floods()?;
    // Then it has no records in memory.
    op.stops(node)?;
    op.starts(node);
    health::check(op)?;
    if op.tosses() {
        elects(op, node)?;
    }
    op.folder(node, RECORDS).worsen(0, &DiskFault::Slow(ms(10)));
    let count = op.rng.range(100, 300);
    crowds(op, node, Crowd::Readers(count))?;
    op.folder(node, RECORDS).mend(0);
    Ok(())
}

/// More pile up than a leader remembers.
fn backlog(op: &mut Operator, [_, node, _]: [u32; 3]) -> Outcome {
    let time = ms(op.rng.range(3_500, 4_500));
    op.cuts_off(node, time);
    crowds(op, node, Crowd::Stream(time))?;
    // So far that only round trips count.
    let others = || (0..MACHINES).filter(move |it| *it != node);
    others().for_each(|other| op.world.set_links(node, other, &LinkConfig::delay(ms(40))));
    crowds(op, node, Crowd::Few)?;
    others().for_each(|other| op.world.set_links(node, other, &op.link));
    Ok(())
}

/// They are more than leave at a time.
fn overtaken(op: &mut Operator, [leader, node, _]: [u32; 3]) -> Outcome {
    cuts(op, node, true);
    let count = op.rng.range(200, 300);
    let names = names(op, leader, count)?;
    [node, leader].into_iter().for_each(|it| appends(op, it, &names));
    are_served(op, &[leader])?;
    (0..2).try_for_each(|_| op.floods())?;
    cuts(op, node, false);
    are_served(op, &[node])
}

/// It has all records by then. With a vote for it, the two that are left would be no majority.
fn successor_dies(op: &mut Operator, [leader, slow, gone]: [u32; 3]) -> Outcome {
    let new = adds(op, None);
    health::check(op)?;
    op.kills(gone)?;
    op.members.retain(|it| *it != gone);
    let time = ms(op.rng.range(7_000, 10_000));
    hangs(op, slow, time)?;
    let ids = [leader, slow, new].map(|it| op.book.id(it));
    _ = op.calls(leader, move |log| rt::timeout(ms(1_000), log.members(ids).into_future()))?;
    op.kills(new)?;
    op.floods()?;
    op.world.run_for(ms(1_000))?;
    let votes = op.status(leader).is_some_and(|it| it.voters().any(|voter| voter == ids[2]));
    op.judge(holds(!votes, || format!("ready: {new} is long gone, and gets a vote")))?;
    op.starts(new);
    op.names(vec![leader, slow, new])
}

fn source_hangs(op: &mut Operator, [_, archive, _]: [u32; 3]) -> Outcome {
    health::trims(op)?;
    let had = op.book.of(archive, |it| it.report.read.clone());
    let time = ms(op.rng.range(9_000, 12_000));
    hangs(op, archive, time)?;
    let new = adds(op, None);
    health::check(op)?;
    let lacks = op.book.of(new, |it| had.difference(&it.report.read).next().copied());
    op.judge(holds(lacks.is_none(), || format!("archived: {new} lacks {lacks:?}, which {archive} has")))
}

/// Elsewhere events are so small that a snapshot hardly ever ends with one.
fn events_fill(op: &mut Operator, [leader, ..]: [u32; 3]) -> Outcome {
    let due = op.book.open().stored.len() + op.rng.range(8, 16) as usize;
    op.book.open().event_size = op.rng.range(LARGE as u64 / 2, LARGE as u64) as usize;
    op.until(|op| {
        holds(op.book.open().stored.len() >= due, || "available: too few events are stored".into())
    })?;
    op.book.open().event_size = 0;
    blackout(op, leader).map(drop)
}

/// With its old vote it would elect one that has never had those records. No leader is there that could notice.
fn restored(op: &mut Operator, [leader, node, behind]: [u32; 3]) -> Outcome {
    let backup = op.backs_up(node);
    op.stops(behind)?;
    op.floods()?;
    [leader, node].into_iter().try_for_each(|it| op.kills(it))?;
    op.replaces_disk(node, &backup);
    op.book.of(node, |it| it.setup.opening = Opening::Restore);
    wait_for(op, &[node, behind], leader, "renewed")
}

/// Only its own disk has that list, and no later one comes that would put it right.
fn change_lost(op: &mut Operator, [leader, others @ ..]: [u32; 3]) -> Outcome {
    others.into_iter().try_for_each(|it| op.kills(it))?;
    op.notes(format!("  asks {leader} to vote alone"));
    let id = op.book.id(leader);
    _ = op.calls(leader, move |log| rt::timeout(ms(300), log.members([id]).into_future()))?;
    op.kills(leader)?;
    others.into_iter().for_each(|it| op.starts(it));
    op.floods()?;
    op.starts(leader);
    Ok(())
}

/// The third voter is so far away that the member's window is full before the next commit. So it never hears that it lacks anything.
fn server_hangs(op: &mut Operator, [leader, node, far]: [u32; 3]) -> Outcome {
    let slow = [(DESK, leader), (DESK, far), (leader, far)];
    slow.iter().for_each(|(a, b)| op.world.set_links(*a, *b, &LinkConfig::delay(ms(100))));
    // The desk measures the way to each member that it talks to.
    for _ in 0..3 {
        op.world.run_for(WATCH)?;
        health::check(op)?;
    }
    let names = names(op, leader, 20)?;
    op.notes(format!("  the disk of {node} hangs"));
    op.folder(node, RECORDS).worsen(0, &DiskFault::Slow(ms(30_000)));
    appends(op, leader, &names);
    let (since, number) = (op.world.now(), op.book.open().number());
    health::reads(op, health::Subscriber::default(), move |had| {
        holds(had.last() > Some(&number), || "events: no new one comes".into())
    })?;
    let took = op.world.now() - since;
    op.judge(holds(took < 3 * WATCH, || format!("left: a subscriber has waited at {node} for {took:?}")))?;
    op.folder(node, RECORDS).mend(0);
    slow.iter().for_each(|(a, b)| op.world.set_links(*a, *b, &op.link));
    are_served(op, &[leader])
}

/// The voter has no record of the winner, so only the vote on its disk keeps it from electing a second leader in that term.
fn rivals(op: &mut Operator, [rival, first, second]: [u32; 3]) -> Outcome {
    // The first one of the aim must not be that voter: it would stand as soon as it is back.
    elects(op, first)?;
    health::check(op)?;
    let (id, term, disk) = (op.book.id(rival), op.newest().term + 1, op.folder(rival, RECORDS));
    // There is time to step in, also if a status comes late.
    op.world.set_links(first, second, &LinkConfig::delay(ms(70)));
    disk.worsen(0, &DiskFault::Slow(ms(40)));
    _ = op.calls(first, move |log| async move {
        drop(rt::spawn(log.elect(id).into_future()));
        Ok::<_, ()>(())
    })?;
    catches(op, &[rival], "asked: that a successor stands", |it| it.term >= term)?;
    op.notes(format!("  {rival} stands in term {term}, and its disk stalls"));
    disk.stall();
    disk.mend(0);
    [first, rival].into_iter().for_each(|it| cuts(op, it, true));
    catches(op, &[first], "replaced: that a leader gives up", |it| it.leader.is_none())?;
    op.world.partition(&[first], &[DESK, second], false);
    catches(op, &[first, second], "replaced: that two elect one", |it| {
        it.term >= term && it.leader.is_some()
    })?;
    let leads = |op: &Operator, node| {
        op.status(node).is_some_and(|it| (it.term, it.leader) == (term, Some(op.book.id(node))))
    };
    let (winner, voter) = if leads(op, first) { (first, second) } else { (second, first) };
    let has_won = leads(op, winner);
    [voter, winner].into_iter().try_for_each(|it| op.kills(it))?;
    op.world.set_links(first, second, &op.link);
    [first, rival].into_iter().for_each(|it| cuts(op, it, false));
    let id = op.book.id(voter);
    let hears = |status: &Status| status.members.iter().any(|it| it.node == id && it.is_heard);
    catches(op, &[rival], "replaced: that a voter is missed", |it| !hears(it))?;
    op.starts(voter);
    catches(op, &[rival], "healthy: that a voter is back", hears)?;
    disk.go_on();
    catches(op, &[rival], "replaced: that two elect one", |it| it.leader.is_some())?;
    op.judge(holds(!has_won || !leads(op, rival), || {
        format!("leader: {voter} has elected {winner} in term {term}, and after a restart {rival}")
    }))?;
    sometimes!("a second candidate meets a voter that has restarted", has_won);
    op.starts(winner);
    Ok(())
}

/// Thousands of orders wait for it, and records behind those.
fn starved(op: &mut Operator, [leader, node, other]: [u32; 3]) -> Outcome {
    op.notes(format!("  the log of {leader} does not run"));
    op.world.starve(leader, Some("net log"));
    let count = op.rng.range(2_000, 2_500);
    crowds(op, other, Crowd::Orders(count))?;
    let names = names(op, node, 20)?;
    appends(op, node, &names);
    op.world.run_for(ms(500))?;
    op.world.starve(leader, None);
    are_served(op, &[node])
}

/// Its time is over, or its member shuts down. A caller who hears that it is refused would append it again.
fn in_doubt(op: &mut Operator, _: [u32; 3]) -> Outcome {
    for stays_on in [true, false] {
        let (all, number, book) = (op.shuffled(), op.book.open().number(), op.book.clone());
        let (node, others) = (all[0], &all[1..]);
        op.notes(format!("  the disks of {others:?} stall; {node} is called, and stays on: {stays_on}"));
        others.iter().for_each(|it| op.folder(*it, RECORDS).stall());
        op.world.at(op.world.now() + ms(500), move |_| book.of(node, |it| it.is_on = stays_on));
        let refusal = op.calls(node, move |log| async move {
            match log.append_all(&[ledger::record(1, number, 0)]).await {
                Err(error) if error.ran() != Ran::Maybe => Err(error),
                _ => Ok(()),
            }
        })?;
        others.iter().for_each(|it| op.folder(*it, RECORDS).go_on());
        op.starts(node);
        health::check(op)?;
        if op.book.open().has(number) {
            sometimes!("a record is committed after its call has ended");
            op.judge(refusal.map_err(|why| format!("refused: record {number} is in the log, after {why}")))?;
        }
    }
    Ok(())
}
