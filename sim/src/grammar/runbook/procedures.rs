//! What the guide tells an operator to do, and what it says of some mistakes. Each procedure begins with a healthy log.

use net_proto::rpc::Ran;
use net_proto::storage::StoreOp;
use net_proto::time::Duration;
use net_sdk::log::WhenFull;
use net_sdk::{RemoteLog, rt};

use super::book::Opening;
use super::health::Subscriber;
use super::ledger::{self, NEWEST};
use super::operator::{Backup, KEEP, Operator, Outcome, RECORDS, SNAPSHOTS, STATE, holds};
use super::program::{CHANNEL, LOG};
use super::{MACHINES, archives, health, jobs, limits, rights, successor};
use crate::grammar::work::{magnitude, ms};
use crate::plan::{DiskFault, Fault, LinkFault, Nodes, Plan, What};
use crate::sometimes;

/// It is given any member. False: it does not fit that, or the log as it is now, and has done nothing.
type Procedure = fn(&mut Operator, u32) -> Outcome<bool>;

const ALL: [(&str, Procedure); 20] = [
    ("a member is restarted with other settings", restart),
    ("all members stop, and start one by one", blackout),
    ("a member is cut off, and catches up over a thin link", thin_link),
    ("a member is added", add),
    ("a new member drops out", drop_out),
    ("a member is taken away", remove),
    ("other members are to vote", regroup),
    ("another member is to lead", lead),
    ("the disks of a minority are replaced", replace_disks),
    ("a member loses a file", lose_file),
    ("a member's disk is full", fill_disk),
    ("all members are updated", update),
    ("an update is taken back", take_back),
    ("a log is recovered, and gets its voters back", recover),
    ("a member is recovered by mistake", recover_by_mistake),
    ("a machine is put back to when it voted alone", put_back),
    ("a job is put off, and its lender restarts", put_off),
    ("an append is repeated after a restart", repeat),
    ("a member guards the log", rights::guard),
    ("a log is trimmed", |op, _| health::trims(op).map(|()| true)),
];

/// One of these ends the run. They say what must not happen, so no fault of the plan may come in between.
const LAST: [(&str, Procedure); 4] = [
    ("the disks of a majority are full", limits::fill_disks),
    ("a disk is replaced while another one hangs", limits::replace_too_early),
    ("a member starts alone, and without its snapshots", limits::start_alone),
    ("a member loses its right", rights::ban),
];

/// Marks that a campaign must reach: each procedure has been carried out.
pub fn required() -> Vec<&'static str> {
    ALL.iter().chain(&LAST).map(|(name, _)| *name).collect()
}

/// Founds the log, and begins procedures for as long as the plan lasts.
pub(super) fn run(op: &mut Operator, plan: &Plan) -> Outcome {
    op.until(|op| holds(op.book.open().desk.is_some(), || "the operator's node has not started".into()))?;
    let founders: Vec<u32> = (0..op.uses.voters).filter_map(|_| op.installs()).collect();
    let is_named = op.rng.chance(300_000);
    op.book.open().named = is_named.then(|| founders.clone());
    if op.uses.has_archives {
        for (node, keep) in founders.iter().zip([Some(KEEP), None, None]) {
            op.book.of(*node, |it| (it.setup.keep, it.setup.when_full) = (keep, WhenFull::Wait));
        }
    }
    founders.iter().for_each(|node| op.starts(*node));
    health::check(op)?;
    if op.uses.is_beside {
        miss_leader(op)?;
    }
    if op.uses.has_events && op.uses.voters >= 3 && !op.uses.has_archives {
        jobs::pass_on(op)?;
    }
    if let (true, [_, one, other]) = (op.uses.has_archives, &founders[..]) {
        archives::join(op, [*one, *other])?;
    }
    if op.uses.has_successor {
        successor::take_over(op)?;
    }
    if op.uses.has_stray {
        put_back(op, founders[0])?;
        health::check(op)?;
    }
    // Without some of them the others meet more often.
    let mut chosen = ALL.to_vec();
    chosen.retain(|_| op.tosses());
    chosen.extend([ALL[0], ALL[3]]);
    op.world.schedule(plan);
    let end = op.world.now() + plan.time;
    while let Some((name, procedure)) = op.any(&chosen).filter(|_| op.world.now() < end) {
        let node = op.shuffled()[0];
        op.notes(format!("{name}, {node}"));
        if procedure(op, node)? {
            health::check(op)?;
            sometimes!(name);
            let node = op.shuffled()[0];
            op.backups.push(op.backs_up(node));
        } else {
            op.book.open().diary.pop();
        }
    }
    health::trims(op)?;
    finish(op, plan)?;
    op.world.at_end()
}

/// Carries out the first of the last procedures that fits. The seed says where it begins to look.
fn finish(op: &mut Operator, plan: &Plan) -> Outcome {
    // The last fault may still last.
    op.world.run_for(ms(3_000))?;
    health::check(op)?;
    for (name, procedure) in LAST.iter().cycle().skip((plan.seed % 4) as usize).take(LAST.len()) {
        let node = op.shuffled()[0];
        op.notes(format!("{name}, {node}"));
        if procedure(op, node)? {
            sometimes!(name);
            return health::check(op);
        }
        op.book.open().diary.pop();
    }
    Ok(())
}

/// Of all logs that two nodes share the shortest `silence` counts. This comes before the faults of the plan, which would stretch it.
fn miss_leader(op: &mut Operator) -> Outcome {
    const CUT: Duration = ms(3_000);
    let leader = op.newest().leader;
    let Some(node) = op.machines(leader.into_iter()).pop() else { return Ok(()) };
    op.cuts_off(node, CUT);
    op.world.run_for(CUT)?;
    let follows = |it: &u32| *it != node && op.status(*it).is_some_and(|status| status.leader == leader);
    let late: Vec<u32> = op.members.iter().copied().filter(follows).collect();
    op.judge(holds(late.is_empty(), || format!("replaced: {late:?} follow {node}, after a cut of {CUT:?}")))?;
    health::check(op)
}

/// Some time passes without a member. If the others can go on, they may remove what it lacks.
fn meanwhile(op: &mut Operator, can_go_on: bool) -> Outcome {
    if can_go_on && op.tosses() {
        return op.floods();
    }
    op.world.run_for(ms(magnitude(&mut op.rng, 8_000)))
}

/// Stops a member, and starts it again when something has been done to it.
fn service(op: &mut Operator, node: u32, work: impl FnOnce(&mut Operator)) -> Outcome {
    let can_go_on = op.can_spare(node);
    op.stops(node)?;
    meanwhile(op, can_go_on)?;
    work(op);
    op.starts(node);
    Ok(())
}

fn restart(op: &mut Operator, node: u32) -> Outcome<bool> {
    service(op, node, |op| op.configures(node)).map(|()| true)
}

pub(super) fn blackout(op: &mut Operator, _: u32) -> Outcome<bool> {
    op.shuffled().into_iter().try_for_each(|node| op.stops(node))?;
    for node in op.shuffled() {
        op.world.run_for(ms(magnitude(&mut op.rng, 15_000)))?;
        op.starts(node);
    }
    Ok(true)
}

fn thin_link(op: &mut Operator, node: u32) -> Outcome<bool> {
    let (cut, can_go_on) = (ms(op.rng.range(2_000, 8_000)), op.can_spare(node));
    let (thin, end) = (cut + ms(6_000), op.world.now() + cut + ms(6_000));
    op.cuts_off(node, cut);
    let does = LinkFault::Rate(op.rng.range(300_000, 2_000_000), 32 << 10);
    let (from, to) = (Nodes::one(node), Nodes::of((0..MACHINES).filter(|it| *it != node)));
    op.world.schedule_fault(Fault::new(Duration::ZERO, thin, What::Link { from, to, both: true, does }));
    meanwhile(op, can_go_on)?;
    op.world.run_for(end.saturating_sub(op.world.now())).map(|()| true)
}

// --- members

fn add(op: &mut Operator, _: u32) -> Outcome<bool> {
    let Some(node) = op.installs() else { return Ok(false) };
    op.starts(node);
    meanwhile(op, true).map(|()| true)
}

/// It goes as soon as it is chosen for a vote, or after a few seconds.
fn drop_out(op: &mut Operator, _: u32) -> Outcome<bool> {
    let voters = op.voters();
    let Some(node) = (voters.len() >= 3).then(|| op.installs()).flatten() else { return Ok(false) };
    op.folder(node, RECORDS).worsen(0, &DiskFault::Slow(ms(20)));
    op.starts(node);
    let (id, end) = (op.book.id(node), op.world.now() + ms(op.rng.range(100, 4_000)));
    let is_chosen = |op: &Operator| op.newest().members.iter().any(|it| it.node == id && it.is_to_vote);
    while op.world.now() < end && !is_chosen(op) {
        op.world.run_for(ms(5))?;
    }
    op.stops(node)?;
    op.members.retain(|it| *it != node);
    op.floods()?;
    op.until(|op| {
        holds(!is_chosen(op) || op.voters().contains(&node), || {
            format!("aim: {node} is gone, and is to vote")
        })
    })?;
    // A voter is not replaced without a call.
    if op.voters().contains(&node) {
        op.names(voters)?;
    }
    Ok(true)
}

/// If it votes, another one does from now on, or a new one. That is asked for before it goes, or after.
fn remove(op: &mut Operator, node: u32) -> Outcome<bool> {
    if op.members.iter().all(|it| *it == node || op.setup(*it).is_bare) {
        return Ok(false);
    }
    let mut voters = op.voters();
    if op.can_spare(node) && op.tosses() {
        op.stops(node)?;
    }
    if voters.contains(&node) {
        let heir = op.shuffled().into_iter().find(|it| !voters.contains(it));
        voters.extend(heir.or_else(|| op.installs().inspect(|new| op.starts(*new))));
        voters.retain(|it| *it != node);
        op.names(voters)?;
    }
    op.stops(node)?;
    op.members.retain(|it| *it != node);
    Ok(true)
}

fn regroup(op: &mut Operator, _: u32) -> Outcome<bool> {
    let mut voters = op.shuffled();
    voters.truncate([1, 2, 3, 3, 3, 4, 5][op.rng.below(7) as usize]);
    op.names(voters).map(|()| true)
}

fn lead(op: &mut Operator, node: u32) -> Outcome<bool> {
    let id = op.book.id(node);
    if !op.voters().contains(&node) {
        let answers = [op.calls(node, move |log| log.elect(id))?, op.calls(node, move |log| log.prefer(id))?];
        op.judge(holds(answers.iter().all(Result::is_err), || {
            format!("asked: {node} is to lead without a vote")
        }))?;
    } else if op.tosses() {
        op.insists("to elect it", move |log| log.elect(id))?;
    } else if op.preferred.take().is_some() && op.tosses() {
        op.insists("to prefer nobody", |log| log.prefer(None))?;
    } else {
        op.preferred = Some(node);
        op.insists("to prefer it", move |log| log.prefer(id))?;
        op.until(|op| holds(op.newest().leader == Some(id), || format!("asked: {node} does not lead")))?;
    }
    Ok(true)
}

// --- disks

/// The new ones are empty, or have any backup of any member.
fn replace_disks(op: &mut Operator, node: u32) -> Outcome<bool> {
    if !op.can_spare(node) {
        return Ok(false);
    }
    let second = op.shuffled().into_iter().find(|it| *it != node && op.voters().len() == 5);
    let hit: Vec<u32> = second.into_iter().chain([node]).collect();
    hit.iter().try_for_each(|node| op.stops(*node))?;
    meanwhile(op, true)?;
    for node in hit {
        let backup = op.backups.get(op.rng.below(2 * op.backups.len() as u64) as usize).cloned();
        let opening = if backup.is_some() { Opening::Restore } else { Opening::Open };
        op.replaces_disk(node, &backup.unwrap_or_default());
        op.book.of(node, |it| it.setup.opening = opening);
        op.starts(node);
    }
    Ok(true)
}

/// Any one, of records or of snapshots. It may keep more from then on, and so miss what the others have removed.
fn lose_file(op: &mut Operator, node: u32) -> Outcome<bool> {
    if !op.can_spare(node) {
        return Ok(false);
    }
    service(op, node, |op| {
        let which = [RECORDS, RECORDS, SNAPSHOTS, STATE][op.rng.below(4) as usize];
        let Some(file) = op.any(&op.files(node, which)) else { return };
        // What is left then may be a copy of the old log, and so a stranger.
        if op.recovered_in.as_ref() == Some(&file) {
            return;
        }
        op.notes(format!("  removes {which}/{file} of {:?}", op.files(node, which)));
        _ = op.folder(node, which).hold().run(StoreOp::Remove { file });
        op.book.of(node, |it| (it.shown, it.stored) = Default::default());
        if op.tosses() {
            op.configures(node);
        }
    })?;
    Ok(true)
}

fn fill_disk(op: &mut Operator, node: u32) -> Outcome<bool> {
    let (id, voters) = (op.book.id(node), op.voters());
    if !op.can_spare(node) {
        return Ok(false);
    }
    op.book.of(node, |it| it.may_fail = true);
    op.folder(node, RECORDS).worsen(0, &DiskFault::Full);
    // Files grow in steps.
    op.until(|op| {
        op.book.open().flood = 1;
        holds(op.newest().full.contains(&id), || format!("full: the disk of {node} is not shown"))
    })?;
    let is_willing = |it: &u32| !voters.contains(it) && !op.setup(*it).is_learner;
    let steps_aside = op.setup(node).when_full == WhenFull::StepAside && op.members.iter().any(is_willing);
    if steps_aside && voters.contains(&node) {
        op.until(|op| {
            let now = op.voters();
            let is_fair =
                now.iter().all(|it| *it != node && (voters.contains(it) || !op.setup(*it).is_learner));
            holds(is_fair && now.len() == voters.len(), || format!("full: {node} is, and {now:?} vote"))
        })?;
        op.preferred.take_if(|it| *it == node);
        let now = op.voters();
        op.book.open().named.iter_mut().for_each(|named| named.clone_from(&now));
    } else if op.setup(node).when_full == WhenFull::StepAside && voters.contains(&node) {
        // Nobody wants its vote, and neither does one that comes now.
        if let Some(new) = op.installs() {
            op.book.of(new, |it| it.setup.is_learner = true);
            op.starts(new);
        }
        op.world.run_for(ms(8_000))?;
        let now = op.voters();
        op.judge(holds(now.iter().all(|it| voters.contains(it)), || {
            format!("full: nobody wants the vote of {node}, and {now:?} vote in the place of {voters:?}")
        }))?;
    }
    op.floods()?;
    op.folder(node, RECORDS).mend(0);
    Ok(true)
}

// --- programs

fn install(op: &mut Operator, node: u32, version: u8) -> Outcome {
    service(op, node, |op| op.book.of(node, |it| it.setup.version = version))?;
    health::check(op)
}

/// One after the other. Then all append a kind of record that the old program could not read.
fn update(op: &mut Operator, _: u32) -> Outcome<bool> {
    let version = op.book.open().kind + 1;
    // In odd seeds they leave a version out.
    let version = if version < NEWEST && op.world.seed() % 2 == 1 { NEWEST } else { version };
    if !op.uses.has_state || version > NEWEST {
        return Ok(false);
    }
    op.shuffled().into_iter().try_for_each(|node| install(op, node, version))?;
    op.book.open().kind = version;
    Ok(true)
}

fn take_back(op: &mut Operator, node: u32) -> Outcome<bool> {
    let version = op.book.open().kind;
    if !op.uses.has_state || version == NEWEST {
        return Ok(false);
    }
    install(op, node, version + 1)?;
    op.floods()?;
    install(op, node, version)?;
    // With their next snapshots the members ask. One that has not opened the state takes its time to answer.
    op.floods()?;
    let is_slow = |node: &u32| op.setup(*node).is_bare && op.setup(*node).keep.is_some();
    let slow = Vec::from_iter(op.members.iter().copied().filter(is_slow));
    let starts = |op: &Operator| -> u64 { slow.iter().map(|node| op.book.of(*node, |it| it.starts)).sum() };
    // That time begins anew if it crashes.
    loop {
        let before = starts(op);
        op.world.run_for(ms(if slow.is_empty() { 6_000 } else { 80_000 }))?;
        if starts(op) == before {
            return Ok(true);
        }
    }
}

// --- recoveries

/// All others are gone for good. The copy is recovered while it is open, or as it starts; their machines may be back before that.
fn recover(op: &mut Operator, node: u32) -> Outcome<bool> {
    let (voters, old) = (op.voters(), op.log);
    if voters == [node] {
        return Ok(false);
    }
    let others: Vec<u32> = op.shuffled().into_iter().filter(|it| *it != node).collect();
    others.iter().try_for_each(|other| op.kills(*other))?;
    op.book.open().falls_back_to(node);
    // Its channel has to be opened again.
    op.book.of(node, |it| it.may_fail = op.uses.has_events);
    let come_back = |op: &mut Operator| {
        for other in &others {
            op.replaces_disk(*other, &Backup::new());
            op.starts(*other);
        }
    };
    let (is_closed, are_early) = (op.tosses(), others.len() >= 2 && op.rng.chance(300_000));
    if are_early {
        // They could found a log without it, and wait for its copy: if the mesh shows that, which takes a moment after a start.
        let (id, wanted) = (op.book.id(node), format!("replica:{LOG}"));
        op.at_desk("told: that the mesh shows a copy", |mesh| async move {
            let is_shown = || {
                let said = mesh.caps_of(id).unwrap_or_default();
                said.iter()
                    .any(|(tag, value)| *tag == *wanted && value.number().is_some_and(|it| it.whole() > 0))
            };
            while !is_shown() {
                sometimes!("a copy is too new for the mesh to show it");
                rt::sleep(ms(100)).await;
            }
        })?;
        op.kills(node)?;
        op.book.open().named = Some(others.clone());
        come_back(op);
        op.world.run_for(ms(5_000))?;
        op.folder(node, RECORDS).worsen(0, &DiskFault::Slow(ms(20)));
    } else if is_closed {
        op.stops(node)?;
    }
    if are_early || is_closed {
        op.book.of(node, |it| it.setup.opening = Opening::Recover);
        op.starts(node);
    }
    let is_recovered = |op: &Operator| op.status(node).is_some_and(|it| it.log != old && it.is_current);
    for _ in 0..10 {
        if op.setup(node).opening == Opening::Open && !is_recovered(op) {
            op.notes("  asks for the recovery");
            _ = op.calls(node, |log| log.recover())?;
            op.world.run_for(ms(1_000))?;
        }
    }
    op.until(|op| holds(is_recovered(op), || format!("recovered: {node} does not go on")))?;
    (op.log, op.preferred, op.backups) = (op.status(node).and_then(|it| it.log), None, Vec::new());
    op.recovered_in = op.files(node, RECORDS).into_iter().filter(|file| file.starts_with('0')).max();
    op.book.open().named = Some(vec![node]);
    if are_early {
        op.folder(node, RECORDS).mend(0);
    } else {
        come_back(op);
    }
    op.names(voters).map(|()| true)
}

fn recover_by_mistake(op: &mut Operator, node: u32) -> Outcome<bool> {
    if !op.can_spare(node) {
        return Ok(false);
    }
    op.stops(node)?;
    op.book.of(node, |it| (it.setup.opening, it.is_astray) = (Opening::Recover, true));
    op.starts(node);
    stranger(op, node, None)
}

/// It is opened with `open`, leads terms that others have led, and meets them only after some restarts. A subscriber reads there meanwhile.
fn put_back(op: &mut Operator, node: u32) -> Outcome<bool> {
    let voters = op.voters();
    if voters.len() < 3 {
        return Ok(false);
    }
    op.names(vec![node])?;
    health::check(op)?;
    let backup = op.backs_up(node);
    op.names(voters)?;
    health::check(op)?;
    op.stops(node)?;
    op.floods()?;
    op.replaces_disk(node, &backup);
    op.book.of(node, |it| (it.is_astray, it.may_fail) = (true, true));
    let others: Vec<u32> = op.shuffled().into_iter().filter(|it| *it != node).collect();
    others.iter().try_for_each(|other| op.stops(*other))?;
    for _ in 0..op.rng.range(1, 3) {
        op.kills(node)?;
        op.starts(node);
        op.until(|op| holds(op.status(node).is_some(), || format!("healthy: {node} does not go on alone")))?;
        op.world.run_for(ms(1_500))?;
    }
    let now = op.book.open().number();
    let serves = op.uses.has_events && !op.setup(node).is_bare;
    let reads = || {
        health::reads(op, Subscriber::default(), move |had| {
            holds(had.last() > Some(&now), || format!("events: no new one comes from {node}"))
        })
    };
    let misled = serves.then(reads).transpose()?;
    others.into_iter().for_each(|other| op.starts(other));
    stranger(op, node, misled)
}

/// This member has another log. The others go on, are told of that, and have the subscribers. Then its folder is moved away.
fn stranger(op: &mut Operator, node: u32, misled: Option<Subscriber>) -> Outcome<bool> {
    op.members.iter().for_each(|it| op.book.of(*it, |it| it.may_fail = true));
    let id = op.book.id(node);
    op.until(|op| {
        holds(op.status(node).is_some(), || format!("recovered: {node} does not go on"))?;
        op.members.iter().filter(|it| **it != node).try_for_each(|other| {
            let is_told = op.book.of(*other, |it| it.report.told_strangers.contains(&id));
            let shows = op.status(*other).is_some_and(|it| it.strangers == [id]);
            holds(is_told && shows, || format!("told: {other} does not know that {node} has another log"))
        })
    })?;
    op.floods()?;
    if misled.is_some() {
        op.at_desk("told: that a stranger with fewer voters serves nobody", |mesh| async move {
            while !mesh.logs_of(id, CHANNEL).is_empty() {
                rt::sleep(ms(100)).await;
            }
        })?;
    }
    if op.uses.has_events {
        health::events(op, misled.unwrap_or_default())?;
    }
    op.stops(node)?;
    op.replaces_disk(node, &Backup::new());
    op.starts(node);
    Ok(true)
}

// --- what users wait for meanwhile

/// The job comes again, and not before its time, though all members have restarted.
fn put_off(op: &mut Operator, node: u32) -> Outcome<bool> {
    const PAUSE: Duration = ms(40_000);
    // It takes up to a minute more than the pause, so it is rare.
    if !op.uses.has_events || op.tosses() {
        return Ok(false);
    }
    let group = format!("group-{}", op.book.open().number());
    let (theirs, since) = (group.clone(), op.world.now());
    let put_off = op.at_desk("jobs: that one is put off", |mesh| async move {
        let mut jobs = mesh.subscribe(CHANNEL).group(&theirs).await.ok()?;
        let job = jobs.next().await?;
        let bytes = job.bytes.clone();
        job.later(PAUSE).await.ok().map(|()| bytes)
    })?;
    // A fault has come in between.
    let Some(bytes) = put_off else { return Ok(false) };
    blackout(op, node)?;
    let attempt = op.at_desk("jobs: that one comes again which was put off", |mesh| async move {
        let mut jobs = mesh.subscribe(CHANNEL).group(&group).await.ok()?;
        loop {
            let job = jobs.next().await?;
            if job.bytes == bytes {
                return Some(job.attempt());
            }
            drop(rt::spawn(job.done()));
        }
    })?;
    let after = op.world.now() - since;
    op.judge(holds(after >= PAUSE && attempt > Some(1), || {
        format!("jobs: one was put off for {PAUSE:?}, and attempt {attempt:?} comes after {after:?}")
    }))?;
    Ok(true)
}

/// Nobody has its name in memory by then.
fn repeat(op: &mut Operator, node: u32) -> Outcome<bool> {
    let record = [ledger::record(1, op.book.open().number(), 0)];
    let name = op.insists("for a name", |log| log.append_name())?;
    let append = move |log: RemoteLog| log.append_once(name, &record);
    let first = op.insists("to append under it", append.clone())?;
    blackout(op, node)?;
    health::check(op)?;
    // A member that has removed the records since cannot tell.
    let second = if op.uses.trims {
        meanwhile(op, true)?;
        op.insists("to append under it again", move |log| {
            let call = append(log);
            async move {
                match call.await {
                    Err(why) if why.ran() == Ran::Maybe => Ok(first),
                    other => other,
                }
            }
        })?
    } else {
        op.insists("to append under it again", append)?
    };
    op.judge(holds(first == second, || {
        format!("once: an append with a name is at {first}, and at {second}")
    }))?;
    Ok(true)
}
