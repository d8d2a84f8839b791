//! Records and snapshots share a small disk.

use std::sync::mpsc::Receiver;

use net_proto::storage::{StoreOp, Stored};
use net_sdk::log::{LogError, Stall, WhenFull};

use super::crew::{
    ALL, Crew, KEEP, LARGE, Outcome, PATIENCE, RECORDS, SNAPSHOTS, SPARE, STATE, VOTERS, WATCH,
};
use super::events;
use super::tally::{Kind, OLD, WEIGHT};
use crate::disk::Disk;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

fn open(crew: &mut Crew, nodes: &[u32]) -> Outcome {
    crew.open_as(nodes, &|log| log.when_full(WhenFull::Trim))
}

/// It has what the guide asks for: so many quarters of a snapshot, records on their way, and marks.
fn shrink(crew: &Crew, node: u32, quarters: u64) {
    let disks = [RECORDS, SNAPSHOTS, STATE].map(|which| crew.folder(node, which));
    Disk::share(&disks.each_ref(), (WEIGHT + 1_024) * quarters / 4 + 2 * LARGE as u64 + (256 << 10));
}

/// Only member 1 computes the state, and all know how large its snapshots are.
fn found(crew: &mut Crew) -> Outcome {
    open(crew, &VOTERS)?;
    crew.compute(&[1], OLD)?;
    crew.appends(1, Kind::Heavy, 0)?;
    crew.agree(&[1], &[])?;
    crew.rests(1)?;
    crew.compute(&[1], OLD)?;
    crew.world.run_for(WATCH)
}

/// The log takes more than they hold.
pub(super) fn small_disks(crew: &mut Crew) -> Outcome {
    let has_state = crew.case([true, false]);
    if has_state { found(crew) } else { open(crew, &VOTERS) }?;
    for (node, quarters) in [(1, 21), (2, 9), (3, 9)] {
        shrink(crew, node, quarters);
    }
    for node in VOTERS.repeat(20) {
        crew.appends(node, Kind::Plain, LARGE)?;
    }
    crew.agree(if has_state { &[1] } else { &[] }, &[])
}

/// It opens all the same, and its snapshots let the others trim.
pub(super) fn jam(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    found(crew)?;
    let has_channel = crew.case([true, false]);
    let channel = has_channel.then(|| events::open(crew, 1, events::MANY)).transpose()?;
    channel.iter().try_for_each(|channel| events::publish(crew, 1, channel, 0..3))?;
    crew.elects(2)?;
    crew.kills(1);
    [2, 3].into_iter().for_each(|node| shrink(crew, node, 9));
    let waiting = loop {
        let call = crew.begins_to_append(2, Kind::Plain.record(LARGE));
        crew.world.run_for(ms(700))?;
        let Ok(Ok(position)) = call.try_recv() else { break call };
        crew.records.insert(position, Kind::Plain);
        crew.holds("covered: nothing is trimmed without a snapshot", crew.records.len() < 64)?;
    };
    crew.shows(2, "full: a disk is shown", PATIENCE, &|it| !it.full.is_empty())?;
    crew.world.run_for(WATCH)?;
    open(crew, &[1])?;
    crate::sometimes!(super::JAMMED, crew.status(1)?.is_jammed);
    crew.compute(&[1], OLD)?;
    let channel = has_channel.then(|| events::open(crew, 1, events::MANY)).transpose()?;
    let position = crew.succeeds("full: the log goes on", &waiting)?;
    crew.records.insert(position, Kind::Plain);
    crew.trim(&VOTERS)?;
    crew.agree(&[1], &[])?;
    channel.iter().try_for_each(|_| events::come(crew, 0..3))
}

/// Member 2 appends until its small disk is full; the calls.
fn fill(crew: &mut Crew) -> Outcome<Vec<Receiver<Result<u64, LogError>>>> {
    shrink(crew, 2, 9);
    let mut calls = Vec::new();
    while crew.status(3)?.full.is_empty() {
        calls.push(crew.begins_to_append(2, Kind::Plain.record(LARGE)));
        crew.world.run_for(ms(700))?;
        crew.holds("covered: nothing is trimmed without a snapshot", calls.len() < 64)?;
    }
    Ok(calls)
}

/// Only one disk is full. That of the third voter hangs or is empty, which is no worse than if it were away.
pub(super) fn jam_beside_another(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    found(crew)?;
    crew.elects(3)?;
    crew.kills(1);
    let calls = fill(crew)?;
    let _opening = if crew.case([true, false]) {
        crew.folder(3, RECORDS).stall();
        drop(crew.begins_to_append(3, Kind::Plain.record(0)));
        Vec::new()
    } else {
        crew.kills(3);
        crew.wipes(3);
        crew.begin_to_open(&[3], &|log| log)?
    };
    crew.world.run_for(WATCH)?;
    open(crew, &[1])?;
    crew.compute(&[1], OLD)?;
    calls.iter().try_for_each(|call| crew.succeeds("full: the log goes on", call).map(drop))
}

/// One disk is full, and voter 1 is empty. The state is computed there, though no commit can take that copy in; or at a learner, which
/// gets no frame from it, as nobody leads.
pub(super) fn jam_without_vote(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    let maker = crew.case([1, SPARE]);
    open(crew, &VOTERS)?;
    if maker == SPARE {
        open(crew, &[SPARE])?;
    }
    crew.compute(&[maker], OLD)?;
    crew.appends(1, Kind::Heavy, 0)?;
    crew.agree(&[maker], &[])?;
    crew.elects(if maker == 1 { 3 } else { 1 })?;
    crew.kills(maker);
    let calls = fill(crew)?;
    crew.kills(1);
    crew.wipes(1);
    let _opening = (maker == SPARE).then(|| crew.begin_to_open(&[1], &|log| log)).transpose()?;
    crew.world.run_for(WATCH)?;
    open(crew, &[maker])?;
    crew.compute(&[maker], OLD)?;
    calls.iter().try_for_each(|call| crew.succeeds("full: the log goes on", call).map(drop))
}

/// Another one leads, and it removes nothing.
pub(super) fn full_leader(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.floods(1)?;
    crew.folder(1, RECORDS).resize(0);
    crew.floods(2)?;
    let id = crew.id(1);
    for node in VOTERS {
        crew.shows(node, "full: a leader makes way", WATCH, &|it| it.full == [id] && it.leader != Some(id))?;
    }
    let log = crew.log(2);
    let calls = [crew.begins(2, async move { log.elect(id).await })];
    crew.wait("full: it is not elected", WATCH, &calls)?;
    crew.appends(3, Kind::Plain, 0)?;
    crew.folder(1, RECORDS).resize(u64::MAX);
    crew.succeeds("asked: it is elected when it has room", &calls[0])?;
    crew.has_all(1)
}

/// It waits as for room, but removes nothing.
pub(super) fn no_handle(crew: &mut Crew) -> Outcome {
    crew.keep = 16 * KEEP;
    open(crew, &VOTERS)?;
    (0..2).try_for_each(|_| crew.floods(1))?;
    crew.folder(2, RECORDS).lack_handles(true);
    (0..2).try_for_each(|_| crew.floods(1))?;
    crew.shows(2, "full: a lack of handles is shown", WATCH, &|it| it.is_full)?;
    crew.world.run_for(2 * WATCH)?;
    crew.folder(2, RECORDS).lack_handles(false);
    crew.stops(2)?;
    open(crew, &[2])?;
    crew.has_all(2)
}

/// It has written them behind a cut, and the next ones wait for room. No reader gets the old ones, also after a crash.
pub(super) fn replaced(crew: &mut Crew) -> Outcome {
    crew.found(8 * KEEP)?;
    crew.elects(1)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.cuts(1, true);
    let (log, records) = (crew.log(1), vec![Kind::Bold.record(0); 50]);
    drop(crew.begins(1, async move { log.append_all(&records)?.await }));
    crew.world.run_for(WATCH)?;
    crew.kills(1);
    crew.floods(2)?;
    // Less than the reserve is left.
    crew.folder(1, RECORDS).resize(3 * KEEP);
    crew.cuts(1, false);
    let mut calls = crew.begin_to_open(&[1], &|log| log)?;
    crew.shows(2, "full: a disk is shown", PATIENCE, &|it| !it.full.is_empty())?;
    if crew.case([false, true]) {
        crew.kills(1);
        calls = crew.begin_to_open(&[1], &|log| log)?;
        crew.world.run_for(WATCH)?;
    }
    crew.folder(1, RECORDS).resize(u64::MAX);
    crew.have_opened(&[1], &calls)?;
    crew.compute(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// Only the member with the state has room, and its disk says less of what is committed than those of the others.
pub(super) fn jam_after_restart(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    found(crew)?;
    crew.rests(1)?;
    let leader = crew.case([1, 2]);
    crew.elects(leader)?;
    [2, 3].into_iter().for_each(|node| shrink(crew, node, 9));
    while crew.status(1)?.full.len() < 2 {
        drop(crew.begins_to_append(1, Kind::Plain.record(LARGE)));
        crew.world.run_for(ms(100))?;
        crew.holds("covered: nothing is trimmed without a snapshot", crew.world.now() < PATIENCE)?;
    }
    VOTERS.into_iter().for_each(|node| crew.kills(node));
    let calls = crew.begin_to_open(&[2, 3], &|log| log.when_full(WhenFull::Trim))?;
    open(crew, &[1])?;
    crew.compute(&[1], OLD)?;
    crew.have_opened(&[2, 3], &calls)?;
    crew.trim(&VOTERS)
}

/// Members 2 and 3 have little more than their reserve left, and a large record behind their snapshot. The answer is its position.
fn nearly_full(crew: &mut Crew) -> Outcome<u64> {
    const HEAVY: u64 = 4;
    open(crew, &VOTERS)?;
    crew.elects(1)?;
    crew.compute(&[1], OLD)?;
    (0..HEAVY).try_for_each(|_| crew.appends(1, Kind::Heavy, 0).map(drop))?;
    crew.agree(&[1], &[])?;
    crew.rests(1)?;
    crew.compute(&[1], OLD)?;
    crew.world.run_for(WATCH)?;
    let reserve = (128 << 10) + HEAVY * WEIGHT * 5 / 4;
    for node in [2, 3] {
        let disks = [RECORDS, SNAPSHOTS].map(|which| crew.folder(node, which));
        Disk::share(&disks.each_ref(), 4 * reserve);
    }
    let large = crew.appends(1, Kind::Marked, 3 * WEIGHT as usize)?;
    let free = |crew: &Crew, node| match crew.folder(node, RECORDS).hold().run(StoreOp::Space) {
        Ok(Stored::Space { free }) => free,
        _ => 0,
    };
    while free(crew, 2).min(free(crew, 3)) > reserve + 3 * LARGE as u64 {
        crew.appends(2, Kind::Plain, LARGE)?;
        crew.holds("full: records take room", crew.records.len() < 200)?;
    }
    crew.world.run_for(WATCH).map(|()| large)
}

/// They fetch it for a reader, and have no room to keep it. That of the next snapshot is still free.
pub(super) fn patch(crew: &mut Crew) -> Outcome {
    let large = nearly_full(crew)?;
    for node in crew.case([&[2][..], &[2, 3]]).iter().copied() {
        crew.closes(node)?;
        crew.damages(node, &Kind::Marked.record(0))?;
        open(crew, &[node])?;
        crew.world.run_for(WATCH / 4)?;
        let is_there = crew.finds(node, large)?;
        crew.holds("kept: a damaged record comes from another member", is_there)?;
    }
    crew.floods(2)
}

/// No record comes meanwhile. They trim before those have taken the room of the next snapshot.
pub(super) fn elections(crew: &mut Crew) -> Outcome {
    nearly_full(crew)?;
    let restarts = crew.case([false, true]);
    for node in VOTERS.repeat(30) {
        crew.elects(node)?;
        if restarts && node == 1 {
            crew.closes(2)?;
            open(crew, &[2])?;
        }
    }
    crew.floods(2)
}

/// It does not follow meanwhile, and goes on from the snapshot as soon as it can keep that.
pub(super) fn for_snapshot(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[1, 2], OLD)?;
    crew.cuts(3, true);
    crew.trim(&[1, 2])?;
    crew.folder(3, SNAPSHOTS).worsen(0, &DiskFault::Full);
    crew.cuts(3, false);
    let id = crew.id(3);
    crew.world.run_for(2 * WATCH)?;
    crew.shows(1, "shown: who lacks a snapshot", ms(0), &|it| it.without_snapshot == [id])?;
    crew.shows(3, "shown: that it does not follow", ms(0), &|it| it.stall() == Some(Stall::Joining))?;
    if crew.case([false, true]) {
        crew.trim(&[1, 2])?;
    }
    crew.folder(3, SNAPSHOTS).mend(0);
    crew.shows(1, "shown: that all have a snapshot", PATIENCE, &|it| it.without_snapshot.is_empty())?;
    crew.latest(3)?;
    crew.compute(&[3], OLD)?;
    crew.agree(&VOTERS, &[])
}

/// The leader dies just when a large record is committed, and has another one for which the others have no room beside that. Elected
/// again, it can commit nothing: only they can tell it that its snapshot may have the first one.
pub(super) fn jam_unnoted(crew: &mut Crew) -> Outcome {
    const SIZE: usize = 800 << 10;
    crew.keep = crew.case([KEEP, ALL]);
    found(crew)?;
    crew.rests(1)?;
    crew.elects(1)?;
    for node in [2, 3] {
        let disks = [RECORDS, SNAPSHOTS].map(|which| crew.folder(node, which));
        Disk::share(&disks.each_ref(), 2 * SIZE as u64);
        crew.folder(node, RECORDS).delay_next(ms(300));
    }
    let [first, second] = [Kind::Plain, Kind::Marked].map(|kind| crew.record(kind, SIZE));
    let call = crew.begins_to_append(1, first.clone());
    crew.world.run_for(ms(200))?;
    drop(crew.begins_to_append(1, second));
    let position = crew.succeeds("available: a record is confirmed", &call)?;
    crew.confirms(Kind::Plain, first, position)?;
    crew.world.run_for(ms(50))?;
    crew.kills(1);
    crew.world.run_for(WATCH)?;
    // The news may have been behind the second record, and lost with the leader. Then only room for both helps, as the guide asks for.
    let knows = |node: &u32| crew.status(*node).is_ok_and(|it| it.committed >= position);
    let witness = [2, 3].into_iter().find(knows);
    // They cannot vote while a record waits for room. One comes back, and has fewer records than the old leader.
    [2, 3].into_iter().for_each(|node| crew.kills(node));
    let back = witness.unwrap_or(2);
    if witness.is_none() {
        let disks = [RECORDS, SNAPSHOTS].map(|which| crew.folder(back, which));
        Disk::share(&disks.each_ref(), 4 * SIZE as u64);
    }
    let calls = crew.begin_to_open(&[back], &|log| log.when_full(WhenFull::Trim))?;
    open(crew, &[1])?;
    crew.compute(&[1], OLD)?;
    crew.have_opened(&[back], &calls)?;
    [1, back].into_iter().try_for_each(|node| crew.appends(node, Kind::Plain, 0).map(drop))
}

/// One voter is full, and the one that has trimmed comes back empty: so the log stands, and neither comes as far as that had trimmed.
pub(super) fn gap_of_nobody(crew: &mut Crew) -> Outcome {
    let sent_at_rest = |crew: &mut Crew| {
        crew.world.run_for(2 * WATCH)?;
        let before = crew.world.link_stats().offered;
        crew.world.run_for(WATCH).map(|()| crew.world.link_stats().offered - before)
    };
    let calls = crew.begin_to_open(&[1], &|log| log.keep(KEEP))?;
    crew.open(&[2, 3])?;
    crew.have_opened(&[1], &calls)?;
    crew.elects(1)?;
    crew.folder(3, RECORDS).worsen(0, &DiskFault::Full);
    (0..2).try_for_each(|_| crew.floods(1))?;
    let before = sent_at_rest(crew)?;
    crew.kills(1);
    crew.world.run_for(WATCH)?;
    crew.wipes(1);
    let _opening = crew.begin_to_open(&[1], &|log| log.keep(KEEP))?;
    let after = sent_at_rest(crew)?;
    crew.holds(
        &format!("idle: a log that stands sends {after} datagrams, and has sent {before}"),
        after < 2 * before,
    )
}
