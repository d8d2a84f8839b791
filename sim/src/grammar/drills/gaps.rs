//! Member 2 has skipped a record of member 1, which was updated before it. It makes up for that, though the log does not stand still meanwhile;
//! but neither at the cost of another record, nor so that the log has to wait.

use net_sdk::log::WhenFull;

use super::crew::{ALL, Crew, KEEP, LARGE, MINUTE, Outcome, RECORDS, SNAPSHOTS, STATE, VOTERS, WATCH};
use super::tally::{self, APART, BUGGY, Kind, LENIENT, NARROW, NEW, NEW_LENIENT, OLD, THIRD};
use crate::disk::Disk;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

pub(super) fn megabytes(crew: &mut Crew, node: u32, count: u32) -> Outcome {
    (0..count).try_for_each(|_| crew.appends(node, Kind::Plain, 1_000_000).map(drop))
}

/// These members trim behind a record that only the update reads.
fn outdate(crew: &mut Crew, trimming: &[u32]) -> Outcome {
    crew.compute(&[1, 2], OLD)?;
    crew.trim(trimming)?;
    crew.install(&[1], NEW)?;
    crew.floods(1)?;
    crew.appends(1, Kind::Novel, 0)?;
    (0..2).try_for_each(|_| crew.trim(trimming))
}

/// Each in a commit of its own, so that it can be lost alone.
pub(super) fn apart(crew: &mut Crew, kinds: &[Kind]) -> Outcome {
    kinds.iter().try_for_each(|kind| crew.appends(1, *kind, 0).and_then(|_| crew.world.run_for(WATCH / 8)))
}

/// Its log will open at the election amid what it lacks then.
fn falls_behind(crew: &mut Crew) -> Outcome {
    crew.kills(2);
    megabytes(crew, 1, 30)?;
    crew.elects(1)?;
    crew.elects(3)?;
    megabytes(crew, 1, 30)
}

pub(super) fn all_lose(crew: &mut Crew, kind: Kind) -> Outcome {
    VOTERS.into_iter().try_for_each(|node| crew.damages(node, &kind.record(0)))
}

/// It goes from version 1 straight to 3. If that cannot read a state of version 2, it keeps its own.
pub(super) fn left_out(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    outdate(crew, &VOTERS)?;
    crew.agree(&[2], &[Kind::Novel])?;
    crew.closes(2)?;
    crew.open(&[2])?;
    let (program, without) = crew.case([(THIRD, &[][..]), (NARROW, &[Kind::Novel])]);
    crew.compute(&[2], program)?;
    crew.agree(&[2], without)
}

/// It has heard of the update, and kept all records since its last whole snapshot. One of the update comes while it looks at those, or later.
pub(super) fn trimmed(crew: &mut Crew) -> Outcome {
    crew.found(24_000_000)?;
    crew.elects(2)?;
    crew.compute(&[2, 3], OLD)?;
    crew.compute(&[1], NEW)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.agree(&[1], &[])?;
    crew.cuts(1, true);
    crew.rests(1)?;
    megabytes(crew, 2, 8)?;
    crew.world.run_for(WATCH / 2)?;
    crew.cuts(1, false);
    crew.latest(1)?;
    crew.world.run_for(WATCH / 2)?;
    crew.kills(1);
    crew.appends(2, Kind::Novel, 0)?;
    let meets = crew.case([true, false]);
    megabytes(crew, 2, if meets { 48 } else { 1 })?;
    crew.account(2)?;
    crew.closes(2)?;
    crew.open(&[1, 2])?;
    crew.latest(1)?;
    crew.world.run_for(WATCH)?;
    crew.folder(2, RECORDS).worsen(0, &DiskFault::Slow(ms(40)));
    let opening = meets.then(|| crew.has_begun(1, tally::open(crew.log(1), NEW))).transpose()?;
    crew.compute(&[2], NEW)?;
    if let Some(opening) = opening {
        let state = crew.succeeds("state: it opens", &opening)?;
        crew.states.insert(1, state);
    }
    crew.folder(2, RECORDS).mend(0);
    crew.agree(&[2], &[])
}

/// It has much to catch up on, and the snapshot with that record is ahead of its copy.
pub(super) fn lagging(crew: &mut Crew) -> Outcome {
    crew.case([fetched_ahead as fn(&mut Crew) -> Outcome, ordered_ahead])(crew)?;
    crew.compute(&[2], NEW)?;
    crew.folder(2, RECORDS).mend(0);
    crew.agree(&[2], &[])
}

/// It has fetched that to make room, as the leader keeps everything.
fn fetched_ahead(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.closes(3)?;
    crew.open_as(&[3], &|log| log.keep(ALL))?;
    crew.elects(3)?;
    outdate(crew, &[1, 2])?;
    crew.world.run_for(WATCH)?;
    falls_behind(crew)?;
    crew.world.run_for(WATCH)?;
    crew.mesh(2)?;
    crew.folder(2, RECORDS).worsen(0, &DiskFault::Slow(ms(30)));
    crew.open(&[2])
}

/// It has to order that, as all voters have lost a record behind the one that it holds.
pub(super) fn ordered_ahead(crew: &mut Crew) -> Outcome {
    crew.found(255 << 20)?;
    crew.compute(&[1, 2], OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.install(&[1], NEW)?;
    crew.elects(3)?;
    crew.world.run_for(WATCH)?;
    apart(crew, &[Kind::Novel, Kind::Plain, Kind::Marked, Kind::Plain, Kind::Plain])?;
    [1, 2].into_iter().try_for_each(|node| crew.account(node).map(drop))?;
    crew.closes(2)?;
    megabytes(crew, 1, 50)?;
    crew.world.run_for(WATCH)?;
    all_lose(crew, Kind::Marked)?;
    crew.folder(2, RECORDS).worsen(0, &DiskFault::Slow(ms(50)));
    crew.open(&[2])
}

/// It has to order a snapshot, and both states have long done without a record.
pub(super) fn both_short(crew: &mut Crew) -> Outcome {
    crew.found(255 << 20)?;
    apart(crew, &[Kind::Plain, Kind::Marked, Kind::Plain, Kind::Plain])?;
    VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
    all_lose(crew, Kind::Marked)?;
    crew.open(&VOTERS)?;
    crew.compute(&[1, 2], LENIENT)?;
    crew.agree(&[1, 2], &[Kind::Marked])?;
    crew.install(&[1], NEW_LENIENT)?;
    let leader = crew.case([1, 3]);
    crew.elects(leader)?;
    crew.world.run_for(WATCH)?;
    apart(crew, &[Kind::Bold, Kind::Plain, Kind::Novel, Kind::Plain, Kind::Plain])?;
    [1, 2].into_iter().try_for_each(|node| crew.account(node).map(drop))?;
    crew.closes(2)?;
    // No member has it in memory any more.
    megabytes(crew, 1, 8)?;
    all_lose(crew, Kind::Novel)?;
    crew.open(&[2])?;
    crew.compute(&[2], NEW_LENIENT)?;
    crew.agree(&[1, 2], &[Kind::Marked])
}

/// It alone computes a second fold, so the disks fill while it is away for its update. It opens its folds one after the other, or at once.
pub(super) fn full(crew: &mut Crew) -> Outcome {
    let open = |crew: &mut Crew, nodes: &[u32]| crew.open_as(nodes, &|log| log.when_full(WhenFull::Trim));
    crew.keep = KEEP;
    open(crew, &VOTERS)?;
    crew.compute(&[1, 2], OLD)?;
    let second = crew.does(2, "state: the second opens", tally::open(crew.log(2), APART))?;
    crew.appends(1, Kind::Bold, 0)?;
    crew.floods(1)?;
    crew.account(2)?;
    crew.closes(1)?;
    open(crew, &[1])?;
    crew.compute(&[1], NEW)?;
    crew.elects(3)?;
    crew.on(2, "closed: a state is", second.end())?;
    crew.closes(2)?;
    for (node, size) in [(1, 5_000), (2, 3_500), (3, 12_000)] {
        Disk::share(
            &[RECORDS, SNAPSHOTS, STATE].map(|which| crew.folder(node, which)).each_ref(),
            size << 10,
        );
    }
    let waiting = loop {
        let call = crew.begins_to_append(3, Kind::Plain.record(LARGE));
        crew.world.run_for(ms(700))?;
        let Ok(Ok(position)) = call.try_recv() else { break call };
        crew.records.insert(position, Kind::Plain);
        crew.holds("covered: nothing is trimmed without a snapshot", crew.records.len() < 2_000)?;
    };
    crew.world.run_for(3 * WATCH)?;
    crew.patience = 3 * MINUTE;
    open(crew, &[2])?;
    // It fills up, and fetches a snapshot that is ahead of it.
    crew.world.run_for(ms(20_000))?;
    let early = crew.case([false, true]).then(|| crew.begins(2, tally::open(crew.log(2), APART)));
    crew.compute(&[2], NEW)?;
    let call = early.unwrap_or_else(|| crew.begins(2, tally::open(crew.log(2), APART)));
    let second = crew.succeeds("state: the second opens", &call)?;
    let position = crew.succeeds("full: the log goes on", &waiting)?;
    crew.records.insert(position, Kind::Plain);
    crew.on(2, "closed: a state is", second.end())
}

/// The snapshot of the update lacks a record that it has not come to yet, and its copy is slow to catch up.
fn coming(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.closes(3)?;
    crew.open_as(&[3], &|log| log.keep(ALL))?;
    crew.elects(3)?;
    crew.compute(&[1, 2], OLD)?;
    crew.appends(1, Kind::Bold, 0)?;
    (0..2).try_for_each(|_| crew.trim(&[1, 2]))?;
    crew.world.run_for(WATCH)?;
    falls_behind(crew)?;
    crew.appends(1, Kind::Novel, 0)?;
    (0..2).try_for_each(|_| crew.trim(&[1]))?;
    crew.rests(1)?;
    crew.compute(&[1], NEW)?;
    crew.floods(1)?;
    crew.world.run_for(WATCH)?;
    crew.mesh(2)?;
    crew.folder(2, RECORDS).worsen(0, &DiskFault::Slow(ms(200)));
    crew.patience = 10 * MINUTE;
    crew.open(&[2])?;
    crew.compute(&[2], NEW)?;
    crew.folder(2, RECORDS).mend(0);
    crew.agree(&[2], &[Kind::Bold])
}

/// Version 2 runs on one member, and refuses a good record. The others go from 1 straight to 3, which mends that.
fn refused(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&VOTERS, OLD)?;
    crew.appends(1, Kind::Bold, 0)?;
    (0..2).try_for_each(|_| crew.trim(&VOTERS))?;
    crew.install(&[1], BUGGY)?;
    crew.floods(1)?;
    crew.appends(1, Kind::Marked, 0)?;
    (0..2).try_for_each(|_| crew.trim(&VOTERS))?;
    crew.agree(&[2, 3], &[Kind::Bold])?;
    [2, 3].into_iter().try_for_each(|node| crew.closes(node))?;
    crew.open(&[2, 3])?;
    crew.compute(&[2, 3], THIRD)?;
    crew.agree(&[2, 3], &[Kind::Bold])
}

/// It keeps its own state, as the other one would cost it a record.
pub(super) fn costly(crew: &mut Crew) -> Outcome {
    crew.case([coming as fn(&mut Crew) -> Outcome, refused])(crew)
}

/// The same when it has closed the log for its update, and has more to catch up on than it keeps: its own state needs those records.
pub(super) fn outrun(crew: &mut Crew) -> Outcome {
    let program = crew.case([last_to_have as fn(&mut Crew) -> Outcome<u8>, refused_ahead])(crew)?;
    crew.patience = 10 * MINUTE;
    crew.folder(2, RECORDS).worsen(0, &DiskFault::Slow(ms(50)));
    crew.open(&[2])?;
    crew.compute(&[2], program)?;
    crew.folder(2, RECORDS).mend(0);
    crew.agree(&[2], &[Kind::Bold])
}

/// All voters lose a record, and the update goes on without it. The answer is the next program of member 2.
fn last_to_have(crew: &mut Crew) -> Outcome<u8> {
    crew.found(8_000_000)?;
    crew.closes(3)?;
    crew.open_as(&[3], &|log| log.keep(ALL))?;
    crew.compute(&[1, 2], LENIENT)?;
    crew.appends(1, Kind::Bold, 0)?;
    crew.closes(1)?;
    crew.open(&[1])?;
    for _ in 0..2 {
        crew.compute(&[1], NEW_LENIENT)?;
        crew.elects(3)?;
        crew.world.run_for(WATCH)?;
        apart(crew, &[Kind::Plain])?;
        crew.rests(1)?;
    }
    crew.world.run_for(WATCH / 2)?;
    apart(crew, &[Kind::Plain, Kind::Marked, Kind::Plain, Kind::Plain])?;
    crew.account(2)?;
    VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
    all_lose(crew, Kind::Marked)?;
    crew.open_as(&VOTERS, &|log| log.keep(ALL))?;
    crew.closes(1)?;
    crew.open(&[1])?;
    crew.elects(3)?;
    crew.world.run_for(WATCH)?;
    crew.compute(&[1], NEW_LENIENT)?;
    crew.account(1)?;
    crew.closes(2)?;
    megabytes(crew, 1, 50)?;
    crew.world.run_for(WATCH).map(|()| NEW_LENIENT)
}

/// It orders a snapshot of version 2, which has refused a good record by then.
fn refused_ahead(crew: &mut Crew) -> Outcome<u8> {
    let keeps_much = |crew: &mut Crew, node: u32| {
        crew.closes(node)?;
        crew.open_as(&[node], &|log| log.keep(255 << 20))
    };
    crew.found(16_000_000)?;
    [1, 3].into_iter().try_for_each(|node| keeps_much(crew, node))?;
    crew.compute(&[1, 2], OLD)?;
    crew.appends(1, Kind::Bold, 0)?;
    keeps_much(crew, 1)?;
    crew.compute(&[1], BUGGY)?;
    crew.elects(3)?;
    crew.world.run_for(WATCH)?;
    apart(crew, &[Kind::Plain, Kind::Heavy, Kind::Plain, Kind::Plain])?;
    crew.account(2)?;
    crew.closes(2)?;
    crew.appends(1, Kind::Marked, 0)?;
    megabytes(crew, 1, 50)?;
    crew.world.run_for(WATCH)?;
    all_lose(crew, Kind::Heavy)?;
    crew.mesh(2).map(|_| THIRD)
}
