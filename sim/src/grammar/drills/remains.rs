//! A log has lost its majority, and what is left of it is not in good order.

use net_sdk::LogError;

use super::crew::{
    ALL, Crew, DESK, KEEP, MINUTE, Opening, Outcome, PATIENCE, RECORDS, SNAPSHOTS, VOTERS, WATCH,
};
use super::tally::{APART, Kind, LENIENT, OLD};
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// A recovery of a copy that is closed, or is opened first. The file that its refusal names first.
pub(super) fn refusal(crew: &mut Crew, node: u32, is_open: bool) -> Outcome<String> {
    let rule = "refused: a recovery that would cost a state";
    let why = if is_open {
        let (_calls, remote) = (crew.begin_to_open(&[node], &|log| log)?, crew.remote(node)?);
        crew.world.run_for(WATCH)?;
        crew.on(DESK, rule, async move { remote.recover().await.err().map(|it| it.to_string()) })?
    } else {
        let call = crew.builder(node)?.recover();
        crew.on(node, rule, async { call.await.err().map(|it| it.to_string()) })?
    };
    crew.kills(node);
    let (why, files) = (why.unwrap_or_default(), crew.files(node, SNAPSHOTS, ""));
    let file = why.split('`').find(|word| files.iter().any(|file| file == word));
    crew.holds(&format!("{rule} names one of {files:?} in \"{why}\""), file.is_some())?;
    Ok(file.unwrap_or_default().into())
}

/// Only the copy is recovered on which the state was computed, or one whose operator does without it.
pub(super) fn damaged(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&VOTERS)?;
    for node in VOTERS {
        crew.closes(node)?;
        crew.files(node, SNAPSHOTS, "").iter().for_each(|it| crew.folder(node, SNAPSHOTS).put(it, b"rot"));
    }
    let is_open = crew.case([false, true]);
    let file = refusal(crew, 2, is_open)?;
    crew.removes(2, SNAPSHOTS, &file);
    crew.recovers(2)?;
    crew.compute(&[2], LENIENT)?;
    crew.kills(2);
    crew.recovers(1)?;
    crew.compute(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// All voters are gone when member 3, which catches up, has the first of two new snapshots. The answer is its file.
pub(super) fn between_two(crew: &mut Crew) -> Outcome<String> {
    between(crew, false).map(|(newer, _)| newer)
}

/// `is_uneven`: what it had of that state is far older than its other snapshot, and it has the time to trim. Also whether that file is still
/// the only new one.
fn between(crew: &mut Crew, is_uneven: bool) -> Outcome<(String, bool)> {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.compute(&[2], APART)?;
    crew.trim(&VOTERS)?;
    if is_uneven {
        crew.rests(2)?;
        (0..2).try_for_each(|_| crew.floods(1))?;
    }
    // No snapshot has this one.
    crew.appends(3, Kind::Plain, 0)?;
    crew.closes(3)?;
    if is_uneven {
        crew.compute(&[2], APART)?;
    }
    let (had, files) = (crew.records.clone(), crew.snapshots(3));
    (0..8).try_for_each(|_| crew.appends(1, Kind::Heavy, 0).map(drop))?;
    crew.trim(&[1, 2])?;
    crew.folder(3, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(100)));
    let (_calls, end) = (crew.begin_to_open(&[3], &|log| log)?, crew.world.now() + PATIENCE);
    let newer = loop {
        if let Some(file) = crew.snapshots(3).into_iter().find(|it| !files.contains(it)) {
            break file;
        }
        crew.holds("healed: a snapshot comes", crew.world.now() < end)?;
        crew.world.run_for(ms(20))?;
    };
    if is_uneven {
        crew.world.run_for(ms(600))?;
    }
    VOTERS.into_iter().for_each(|node| crew.kills(node));
    crew.folder(3, SNAPSHOTS).mend(0);
    crew.records = had;
    let is_alone = crew.snapshots(3).iter().all(|it| *it == newer || files.contains(it));
    Ok((newer, is_alone))
}

/// Member 3 has them as they were when it left.
pub(super) fn has_both_states(crew: &mut Crew) -> Outcome {
    crew.compute(&[3], OLD)?;
    crew.agree(&[3], &[])?;
    crew.install(&[3], APART)?;
    crew.account(3).map(drop)
}

/// It is recovered once the new one is moved away.
pub(super) fn halfway(crew: &mut Crew) -> Outcome {
    between_two(crew)?;
    goes_back(crew)
}

/// The same, and the records behind the earlier one are more than it keeps.
pub(super) fn uneven(crew: &mut Crew) -> Outcome {
    // In a few seeds the other one has come meanwhile.
    let (_, is_alone) = between(crew, true)?;
    if is_alone { goes_back(crew) } else { Ok(()) }
}

fn goes_back(crew: &mut Crew) -> Outcome {
    let is_open = crew.case([false, true]);
    let file = refusal(crew, 3, is_open)?;
    crew.removes(3, SNAPSHOTS, &file);
    crew.recovers(3)?;
    has_both_states(crew)
}

/// It is used again, and the log is trimmed long before it has come so far.
pub(super) fn forgotten(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[2], OLD)?;
    crew.rests(2)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.copies(RECORDS, 1, DESK);
    let log = crew.log(1);
    crew.does(1, "available: records are confirmed", async move { log.append_all(&[""; 500])?.await })?;
    crew.forgets(1)?;
    crew.world.run_for(WATCH)?;
    VOTERS.into_iter().for_each(|node| crew.kills(node));
    crew.copies(RECORDS, DESK, 1);
    crew.recovers(1)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&[1])?;
    crew.agree(&[1], &[])
}

/// Machine 1 founds the log, appends a record, and shuts down.
fn only_copy_leaves(crew: &mut Crew) -> Outcome {
    crew.open_as(&[1], &|log| log.replicas(1))?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.closes(1)?;
    let mesh = crew.mesh(1)?;
    crew.on(1, "error: a node shuts down", async move { _ = mesh.shutdown().await })?;
    crew.kills(1);
    crew.world.run_for(WATCH)
}

/// It is back, and these openings of 2 and 3 get its record.
fn only_copy_returns(crew: &mut Crew, calls: &[Opening]) -> Outcome {
    crew.open_as(&[1], &|log| log.existing())?;
    crew.have_opened(&[2, 3], calls)?;
    crew.latest(3)?;
    crew.has_all(3)
}

/// They were told that it exists, and so wait for it.
pub(super) fn out_of_sight(crew: &mut Crew) -> Outcome {
    only_copy_leaves(crew)?;
    let (are_named, ids) = (crew.case([false, true]), [crew.id(2), crew.id(3)]);
    let calls = crew.begin_to_open(&[2, 3], &|log| {
        if are_named { log.existing().voters(ids) } else { log.existing().replicas(2) }
    })?;
    crew.wait("one: no empty log takes the place of one that exists", MINUTE + PATIENCE, &calls)?;
    only_copy_returns(crew, &calls)
}

/// Health checks go on asking, and get no answer. The program drops its log, and can recover it.
pub(super) fn asked(crew: &mut Crew) -> Outcome {
    let calls = crew.begin_to_open(&VOTERS, &|log| log)?;
    crew.have_opened(&VOTERS[..2], &calls)?;
    let log = crew.succeeds("opened: the log is", &calls[2])?;
    let (remote, writes) = (crew.remote(3)?, crew.case([false, true]));
    [1, 2].into_iter().for_each(|node| crew.kills(node));
    for remote in [remote.clone(), remote] {
        drop(crew.begins(DESK, async move {
            for _ in 0..4 {
                _ = if writes { remote.append_all(&[""]).await } else { remote.latest().await };
            }
        }));
        crew.world.run_for(WATCH)?;
    }
    crew.on(3, "error: a machine runs", async move { drop(log) })?;
    crew.recovers(3)
}

/// The order is refused, and can be given again when there is room.
pub(super) fn full(crew: &mut Crew) -> Outcome {
    let keep = crew.case([ALL, KEEP]);
    crew.found(keep)?;
    crew.elects(1)?;
    crew.appends(2, Kind::Plain, 0)?;
    let had = crew.records.clone();
    crew.folder(2, RECORDS).resize(0);
    crew.appends(1, Kind::Plain, 2 * KEEP as usize)?;
    crew.shows(2, "full: a disk is shown", WATCH, &|it| it.is_full)?;
    [1, 3].into_iter().for_each(|node| crew.kills(node));
    crew.world.run_for(WATCH)?;
    let (remote, number) = (crew.remote(2)?, crew.status(2)?.log);
    let (rule, call) = ("refused: a recovery on a full disk", async move { remote.recover().await });
    crew.fails(DESK, rule, call, |why| why.to_string().contains("make room"))?;
    crew.folder(2, RECORDS).resize(u64::MAX);
    crew.shows(2, "full: it is over", WATCH, &|it| !it.is_full && it.log == number)?;
    crew.orders_recovery(2)?;
    crew.records = had;
    crew.has_all(2)?;
    crew.appends(2, Kind::Plain, 0).map(drop)
}

/// The recovered log has not come so far, and cannot tell whether that append was in the old one. Nothing is appended.
pub(super) fn later_name(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.appends(3, Kind::Plain, 0)?;
    crew.stops(3)?;
    let log = crew.log(1);
    let name = crew.does(1, "available: records are confirmed", async move {
        log.append_all(&[""; 100])?.await.map(|_| log.append_name())
    })?;
    [1, 2].into_iter().for_each(|node| crew.kills(node));
    crew.recovers(3)?;
    let (log, last) = (crew.log(3), crew.latest(3)?);
    let call = async move { log.append_once(name, &["one"]).await };
    crew.fails(3, "once: a member cannot tell", call, |why| *why == LogError::Unsure)?;
    let now = crew.latest(3)?;
    crew.equal("once: nothing is new", now, last)
}

/// The only copy is shut down. One new node opens the log with `existing`, and another one would found it: with both as named voters, or
/// by a number. The first helps it to nothing, and both join the old log when that is back.
pub(super) fn one_knows(crew: &mut Crew) -> Outcome {
    only_copy_leaves(crew)?;
    let (are_named, ids) = (crew.case([true, false]), [crew.id(2), crew.id(3)]);
    let mut calls = crew.begin_to_open(&[2], &|log| log.existing())?;
    crew.world.run_for(WATCH)?;
    calls.extend(crew.begin_to_open(&[3], &|log| if are_named { log.voters(ids) } else { log.replicas(2) })?);
    crew.wait("one: a node that knows of a log helps to found no other", PATIENCE, &calls)?;
    only_copy_returns(crew, &calls)
}

/// Two copies of one log are recovered, each of them twice: by an order, or as they are opened.
pub(super) fn twice(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.latest(2)?;
    let (is_ordered, mut numbers) = (crew.case([true, false]), vec![crew.status(1)?.log]);
    crew.kills(3);
    for node in [1, 2] {
        crew.cuts(2, node != 2);
        crew.world.run_for(2 * WATCH)?;
        for is_ordered in [is_ordered, false] {
            if is_ordered {
                crew.orders_recovery(node)?;
            } else {
                crew.closes(node)?;
                crew.recovers(node)?;
            }
            let number = crew.status(node)?.log;
            crew.holds(
                "recovered: each recovery makes a log with another number",
                !numbers.contains(&number),
            )?;
            numbers.push(number);
        }
        crew.kills(node);
    }
    Ok(())
}

/// The files of a backup are put over a folder, whose other ones stay: among them the patch for a later record. Another one gets that position.
pub(super) fn overlaid(crew: &mut Crew) -> Outcome {
    // In a commit of its own, which is damaged then.
    let damaged = |crew: &mut Crew, kind: Kind| {
        crew.world.run_for(WATCH / 2)?;
        let position = crew.appends(1, kind, 0)?;
        crew.world.run_for(WATCH / 2)?;
        crew.appends(1, Kind::Plain, 0)?;
        crew.closes(1)?;
        crew.damages(1, &kind.record(0))?;
        crew.open(&[1]).map(|()| position)
    };
    crew.found(ALL)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    crew.copies(RECORDS, 1, DESK);
    (0..5).try_for_each(|_| crew.appends(1, Kind::Plain, 0).map(drop))?;
    let position = damaged(crew, Kind::Marked)?;
    crew.finds(1, position)?;
    crew.world.run_for(WATCH)?;
    VOTERS.into_iter().for_each(|node| crew.kills(node));
    crew.holds("kept: a record that was mended has a patch", !crew.files(1, RECORDS, "patch").is_empty())?;
    for file in crew.files(DESK, RECORDS, "") {
        crew.folder(1, RECORDS).put(&file, &crew.folder(DESK, RECORDS).content(&file).unwrap_or_default());
    }
    crew.records.clear();
    crew.recovers(1)?;
    while crew.appends(1, Kind::Plain, 0)? + 1 < position {}
    let again = damaged(crew, Kind::Novel)?;
    crew.equal("error: the drill has come to that position again", again, position)?;
    let is_there = crew.finds(1, position)?;
    crew.holds("same: no record of the old log takes the place of a damaged one", !is_there)
}
