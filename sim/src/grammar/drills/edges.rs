//! Each side of a threshold: one disk more or less than a majority, and more records at once than a message takes or a member keeps.

use net_sdk::log::{Entry, Start};

use super::crew::{ALL, Crew, KEEP, LARGE, Outcome, PATIENCE, RECORDS, SNAPSHOTS, SPARE, VOTERS, WATCH};
use super::tally::{self, Kind, OLD};
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// With any number of voters nothing is confirmed before that disk answers, and no further one is waited for. Learners do not count.
pub(super) fn majority(crew: &mut Crew) -> Outcome {
    let (all, keep) = ([1, 2, 3, 4, 5], crew.case([KEEP, ALL]));
    crew.found(keep)?;
    crew.open(&all[3..])?;
    for count in 2..=all.len() {
        crew.names(&all[..count])?;
        crew.elects(1)?;
        let (half, stalled) = (count / 2, &all[count / 2..count]);
        stalled.iter().for_each(|node| crew.folder(*node, RECORDS).stall());
        let calls = [crew.begins_to_append(1, Kind::Plain.record(0))];
        crew.wait(&format!("durable: no receipt with {half} of {count} disks"), ms(500), &calls)?;
        crew.folder(stalled[0], RECORDS).go_on();
        crew.succeeds(&format!("available: a receipt with {} of {count} disks", half + 1), &calls[0])?;
        stalled.iter().for_each(|node| crew.folder(*node, RECORDS).go_on());
    }
    Ok(())
}

/// The same for trimming: no record goes before that disk has the snapshot, and no further one is waited for.
pub(super) fn snapshots(crew: &mut Crew) -> Outcome {
    let (all, maker) = ([1, 2, 3, 4, 5], crew.case([1, 2]));
    crew.found(KEEP)?;
    crew.open(&all[3..])?;
    crew.compute(&[maker], OLD)?;
    for count in 2..=all.len() {
        crew.names(&all[..count])?;
        crew.elects(1)?;
        let mut voters = all[..count].to_vec();
        voters.swap(0, maker as usize - 1);
        let (half, stalled) = (count / 2, &voters[count / 2..]);
        stalled.iter().for_each(|node| crew.folder(*node, SNAPSHOTS).stall());
        crew.appends(1, Kind::Plain, 0)?;
        crew.latest(maker)?;
        let file = crew.files(maker, RECORDS, "0").pop().unwrap_or_default();
        (0..2).try_for_each(|_| crew.floods(1))?;
        let is_there = crew.files(maker, RECORDS, "0").contains(&file);
        crew.holds(
            &format!("covered: records stay while {half} of {count} voters have a snapshot"),
            is_there,
        )?;
        crew.folder(stalled[0], SNAPSHOTS).go_on();
        crew.trim(&[maker])?;
        stalled.iter().for_each(|node| crew.folder(*node, SNAPSHOTS).go_on());
    }
    Ok(())
}

/// The leader has those records in memory, or only on its disk.
pub(super) fn backlog(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.stops(3)?;
    (0..3).try_for_each(|_| crew.appends(1, Kind::Plain, 400 << 10).map(drop))?;
    if crew.case([false, true]) {
        [1, 2].into_iter().try_for_each(|node| crew.stops(node))?;
        crew.open(&[1, 2])?;
    }
    let calls = crew.begin_to_open(&[3], &|log| log)?;
    let log = crew.succeeds("healed: a member gets more than 1 MiB that it lacks", &calls[0])?;
    crew.has(3, log);
    crew.latest(3)?;
    crew.has_all(3)
}

/// No commit in those files calls their records committed. The power fails as soon as they are removed, and the copy still has its vote.
pub(super) fn burst(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    // Not at the leader: a state of its own would hold the records until the next commit.
    if crew.case([true, false]) {
        crew.compute(&[2], OLD)?;
    }
    crew.stops(3)?;
    // The snapshot does not always come before the leader's next commit.
    (0..3).try_for_each(|_| trims_and_dies(crew))
}

fn trims_and_dies(crew: &mut Crew) -> Outcome {
    crew.elects(1)?;
    crew.world.run_for(WATCH)?;
    let (disk, file) = (crew.folder(1, RECORDS), crew.files(1, RECORDS, "0").pop().unwrap_or_default());
    crew.folder(2, RECORDS).stall();
    let mut calls = Vec::new();
    for _ in 0..4 * KEEP / LARGE as u64 {
        // With a name each is a commit of its own.
        let (log, records) = (crew.log(1), [Kind::Plain.record(LARGE)]);
        calls.push(crew.begins(1, async move { log.append_once(log.append_name(), &records).await }));
        crew.world.run_for(ms(20))?;
    }
    crew.folder(2, RECORDS).go_on();
    let mut last = 0;
    for call in &calls {
        last = last.max(crew.succeeds("available: a record is confirmed", call)?);
    }
    let is_there = || disk.find_synced(|name, _| (name == file).then_some(())).is_some();
    crew.world.eventually(PATIENCE, "room: that the first of those files is removed", |_| !is_there())?;
    crew.kills(1);
    let call = crew.builder(1)?.open();
    let log = crew.does(1, "kept: a copy opens and votes that lost its power as it trimmed", call)?;
    crew.has(1, log);
    let latest = crew.latest(1)?;
    crew.equal("kept: the last record is the latest", latest, last)
}

/// Each new leader sends it a whole window. It takes no more than may wait for a disk, and asks for the rest though the log rests.
pub(super) fn swamped(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.open(&[SPARE])?;
    let node = crew.case([3, SPARE]);
    let first = crew.appends(node, Kind::Plain, 0)?;
    crew.folder(node, RECORDS).stall();
    (0..18).try_for_each(|_| crew.appends(1, Kind::Plain, 1 << 20).map(drop))?;
    for leader in [2, 1, 2, 1, 2] {
        crew.elects(leader)?;
        crew.world.run_for(WATCH / 2)?;
    }
    let taken = crew.status(node)?.committed - first;
    crew.holds(
        &format!("room: 12 to 14 MiB wait for a disk, and it has {taken}"),
        (12..=14).contains(&taken),
    )?;
    crew.folder(node, RECORDS).go_on();
    let committed = crew.status(2)?.committed;
    crew.shows(node, "healed: a member gets the records that it has dropped", 4 * WATCH, &|it| {
        it.committed >= committed
    })?;
    crew.latest(node)?;
    crew.has_all(node)
}

/// Nobody needs them any more, and all members remove them. Appends go on if that takes seconds, and the newest records stay.
pub(super) fn sweep(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.rests(1)?;
    (0..250).try_for_each(|_| crew.appends(1, Kind::Plain, KEEP as usize).map(drop))?;
    // It leaves room in its file for some commits, and the zeros of the next file are as many as a member is to keep.
    crew.appends(1, Kind::Marked, KEEP as usize - (8 << 10))?;
    let appends = crew.case([true, false]);
    for node in VOTERS.into_iter().filter(|_| appends) {
        crew.folder(node, RECORDS).worsen(usize::MAX, &DiskFault::Slow(ms(20)));
    }
    let _call = crew.has_begun(1, tally::forget(crew.log(1)))?;
    if appends {
        stops_amid_sweep(crew)?;
    }
    let end = crew.world.now() + PATIENCE;
    while VOTERS.iter().any(|node| crew.files(*node, RECORDS, "0").len() > 4) {
        let begin = crew.world.now();
        crew.holds("room: old files are removed", begin < end)?;
        if appends {
            crew.appends(2, Kind::Plain, 0)?;
            crew.holds("available: no receipt waits for that", crew.world.now() < begin + ms(1_000))?;
        }
        crew.world.run_for(ms(200))?;
    }
    crew.world.run_for(WATCH)?;
    let is_there = |node: &u32| crew.place(*node, &Kind::Marked.record(0)).is_some();
    crew.holds("kept: the newest records stay", VOTERS.iter().all(is_there))
}

/// Member 3 comes back to keep everything, and so would miss files that it has not noted as removed.
fn stops_amid_sweep(crew: &mut Crew) -> Outcome {
    let (disk, file) = (crew.folder(3, RECORDS), crew.files(3, RECORDS, "0").swap_remove(20));
    let is_there = || disk.find_synced(|name, _| (name == file).then_some(())).is_some();
    crew.world.eventually(PATIENCE, "room: that the first files are removed", |_| !is_there())?;
    crew.kills(3);
    crew.open_as(&[3], &|log| log.keep(ALL))?;
    let log = crew.log(3);
    let first =
        crew.does(3, "kept: a reader is answered", async move { log.tail(Start::Oldest).next().await })?;
    crew.holds("kept: what it has removed itself is no damage", matches!(first, Entry::Record(_)))?;
    crew.stops(3)?;
    crew.open(&[3])
}

/// Each member has as many appends under way as it may, and one commit of the leader's slow disk has hundreds of them.
pub(super) fn crowd(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    let learners = Vec::from_iter(SPARE..SPARE + 5);
    crew.open(&learners)?;
    // Each commit needs the leader's disk then.
    crew.kills(3);
    crew.world.run_for(WATCH)?;
    crew.folder(1, RECORDS).worsen(usize::MAX, &DiskFault::Slow(ms(20)));
    let (term, mut calls) = (crew.status(1)?.term, Vec::new());
    for node in [&[1, 2], &learners[..]].concat().repeat(crew.case([48, 96])) {
        let (log, records) = (crew.log(node), [Kind::Plain.record(0)]);
        calls.push(crew.begins(node, async move { log.append_once(log.append_name(), &records).await }));
    }
    calls.iter().try_for_each(|call| crew.succeeds("available: a record is confirmed", call).map(drop))?;
    crew.shows(1, "busy: load costs no election", ms(0), &|it| it.term == term)
}

/// The node of a voter has all records again, but in a new copy. That stands in for no voter whose disk hangs.
pub(super) fn new_copy(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.appends(3, Kind::Plain, 0)?;
    crew.closes(2)?;
    crew.wipes(2);
    crew.folder(3, RECORDS).stall();
    let calls = [crew.begins_to_append(1, Kind::Plain.record(0))];
    let opening = crew.begin_to_open(&[2], &|log| log)?;
    let time = crew.case([WATCH, 3 * WATCH]);
    crew.wait("durable: a new copy makes no majority", time, &calls)?;
    crew.folder(3, RECORDS).go_on();
    crew.succeeds("available: a record is confirmed", &calls[0])?;
    crew.have_opened(&[2], &opening)
}
