//! A state could go on from another one, as all voters have lost a record or it is updated. That lacks other records, or waits itself.

use net_proto::fold::MAX_SKIPPED;

use super::crew::{ALL, Crew, KEEP, MINUTE, Outcome, RECORDS, SNAPSHOTS, SPARE, VOTERS, WATCH};
use super::damage::ruin;
use super::tally::{self, ANEW, Kind, LENIENT, NEW, NEW_LENIENT, OLD, PATCHED};
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// No program reads it.
const JUNK: &[u8] = b"a record of no kind";

/// In a commit of its own.
fn apart(crew: &mut Crew, kind: Kind) -> Outcome<u64> {
    let position = crew.appends(1, kind, 0)?;
    crew.world.run_for(WATCH / 8).map(|()| position)
}

fn all_lose(crew: &mut Crew, record: &[u8]) -> Outcome {
    VOTERS.into_iter().try_for_each(|node| crew.closes(node).and_then(|()| crew.damages(node, record)))
}

fn lacks_only(crew: &mut Crew, node: u32, lost: u64) -> Outcome {
    let (_, skipped) = crew.account(node)?;
    crew.equal("state: it gives up no records of its log for one that is lost", skipped, vec![(lost, false)])
}

/// Only its state has the first record that all voters lose. It opens a moment after another one, and may have to wait for a later record itself.
pub(super) fn two_lost(crew: &mut Crew) -> Outcome {
    let append = |crew: &mut Crew, middle: Kind| {
        [Kind::Plain, middle, Kind::Plain].into_iter().try_for_each(|kind| apart(crew, kind).map(drop))
    };
    crew.found(ALL)?;
    crew.compute(&[1], LENIENT)?;
    append(crew, Kind::Marked)?;
    crew.agree(&[1], &[])?;
    crew.rests(1)?;
    let (later, lost) = crew.case([(Kind::Plain, 1), (Kind::Marked, 2)]);
    append(crew, later)?;
    for node in VOTERS {
        crew.closes(node)?;
        (0..lost).try_for_each(|_| crew.damages(node, &Kind::Marked.record(0)))?;
    }
    crew.open(&VOTERS)?;
    crew.world.run_for(3 * WATCH)?;
    let opening = crew.has_begun(2, tally::open(crew.log(2), LENIENT))?;
    crew.world.run_for(ms(1_000))?;
    crew.compute(&[1], LENIENT)?;
    let state = crew.succeeds("state: it opens", &opening)?;
    crew.states.insert(2, state);
    let (found, due) = (crew.account(2)?, crew.account(1)?);
    crew.equal("state: all have done without the same records", found, due)
}

/// The only state with a lost record is of a program that cannot read others, before that or behind it.
pub(super) fn one_for_many(crew: &mut Crew) -> Outcome {
    let novel =
        |crew: &mut Crew, count| (0..count).try_for_each(|_| crew.appends(1, Kind::Novel, 0).map(drop));
    let (before, behind) = crew.case([(3, 0), (0, 3)]);
    crew.found(ALL)?;
    crew.compute(&[1], OLD)?;
    novel(crew, before)?;
    let lost = ruin(crew, |crew| {
        novel(crew, behind)?;
        crew.account(1).map(drop)
    })?;
    crew.compute(&[1], OLD)?;
    crew.compute(&[2], LENIENT)?;
    lacks_only(crew, 2, lost)
}

/// A learner holds a snapshot of the state, does not compute that, and hangs. It is not waited for.
pub(super) fn bystander(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.closes(1)?;
    crew.open_as(&[1], &|log| log.keep(1 << 20))?;
    crew.compute(&[1], LENIENT)?;
    (0..2).try_for_each(|_| crew.floods(1))?;
    crew.world.run_for(WATCH)?;
    crew.rests(1)?;
    ruin(crew, |crew| {
        crew.closes(SPARE)?;
        crew.damages(SPARE, &Kind::Marked.record(0))
    })?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.world.run_for(3 * WATCH)?;
    crew.folder(SPARE, SNAPSHOTS).stall();
    // It hangs at the note of another fold.
    let log = crew.log(3);
    let call = crew.mesh(3)?.channel("news").on(&log).open();
    let _channel = crew.does(3, "events: a channel opens", call)?;
    crew.world.run_for(WATCH)?;
    crew.compute(&[2], LENIENT)
}

/// One member lacks trimmed records, and another one a damaged commit, which has fewer records or more.
pub(super) fn mutual(crew: &mut Crew) -> Outcome {
    crew.open(&VOTERS)?;
    crew.elects(2)?;
    crew.closes(3)?;
    crew.open_as(&[3], &|log| log.keep(KEEP))?;
    crew.trim(&[3])?;
    apart(crew, Kind::Plain)?;
    let (log, records) = (crew.log(1), vec![Kind::Marked.record(0); crew.case([1, 500])]);
    crew.does(1, "available: records are confirmed", async move { log.append_all(&records)?.await })?;
    crew.world.run_for(WATCH / 8)?;
    (0..2).try_for_each(|_| apart(crew, Kind::Plain).map(drop))?;
    all_lose(crew, &Kind::Marked.record(0))?;
    crew.open(&[1, 2])?;
    crew.open_as(&[3], &|log| log.keep(KEEP))?;
    crew.world.run_for(3 * WATCH)?;
    crew.compute(&[1, 3], LENIENT)?;
    let (found, due) = (crew.account(3)?, crew.account(1)?);
    crew.equal("state: all have done without the same records", found, due)
}

/// The lost record is one that the old program could not read either, and may be the first of a row of those.
pub(super) fn first_of_row(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.compute(&[1], OLD)?;
    apart(crew, Kind::Plain)?;
    let record = crew.record(Kind::Novel, 0);
    let lost = apart(crew, Kind::Novel)?;
    for kind in [crew.case([Kind::Novel, Kind::Plain]), Kind::Novel, Kind::Novel] {
        apart(crew, kind)?;
    }
    crew.account(1)?;
    all_lose(crew, &record)?;
    crew.open(&VOTERS)?;
    crew.compute(&[1], OLD)?;
    crew.compute(&[2], LENIENT)?;
    lacks_only(crew, 2, lost)
}

/// A state meets the lost record before its copy has those that the old program could not read.
pub(super) fn lagging(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.compute(&[1], OLD)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.compute(&[SPARE], LENIENT)?;
    crew.cuts(SPARE, true);
    // Else records that were on their way may still arrive.
    crew.world.run_for(MINUTE)?;
    let lost = ruin(crew, |crew| {
        (0..6).try_for_each(|_| crew.appends(1, Kind::Plain, 1 << 20).map(drop))?;
        (0..3).try_for_each(|_| apart(crew, Kind::Novel).map(drop))?;
        crew.account(1).map(drop)
    })?;
    crew.compute(&[1], OLD)?;
    crew.compute(&[2], LENIENT)?;
    crew.cuts(SPARE, false);
    crew.patience = 2 * MINUTE;
    crew.latest(SPARE)?;
    lacks_only(crew, SPARE, lost)
}

/// The old program has skipped a row of records. The first one is lost, or none that anybody reads; and a later record is lost.
pub(super) fn behind_first(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.compute(&[1], OLD)?;
    apart(crew, Kind::Plain)?;
    let is_lost = crew.case([true, false]);
    let (junk, log) = (JUNK.to_vec(), crew.log(1));
    let mut kinds = vec![Kind::Novel, Kind::Novel, Kind::Plain];
    let mut due = Vec::new();
    if is_lost {
        kinds.push(Kind::Marked);
    } else {
        due.push((apart(crew, Kind::Marked)?, false));
    }
    let record = junk.clone();
    let first = crew.does(1, "available: a record is confirmed", async move { log.append(record)?.await })?;
    due.push((first, !is_lost));
    crew.world.run_for(WATCH / 8)?;
    for kind in kinds {
        let position = apart(crew, kind)?;
        due.extend((kind == Kind::Marked).then_some((position, false)));
    }
    (0..2).try_for_each(|_| apart(crew, Kind::Plain).map(drop))?;
    crew.account(1)?;
    all_lose(crew, &Kind::Marked.record(0))?;
    VOTERS.into_iter().filter(|_| is_lost).try_for_each(|node| crew.damages(node, &junk))?;
    crew.open(&VOTERS)?;
    crew.compute(&[1], OLD)?;
    crew.compute(&[2], LENIENT)?;
    let (_, skipped) = crew.account(2)?;
    crew.equal("state: it gives up no records that it reads", skipped, due)
}

fn has(crew: &mut Crew, node: u32, position: u64) -> Outcome<bool> {
    crew.account(node).map(|(applied, _)| applied.contains(&position))
}

/// It opens this program instead, and still has that record.
fn keeps(crew: &mut Crew, node: u32, program: u8, position: u64) -> Outcome {
    crew.rests(node)?;
    crew.compute(&[node], program)?;
    let has = has(crew, node, position)?;
    crew.holds("state: another program costs it no record", has)
}

/// The voter 2 trims from now on, and passes on a state of this program that lacks the record.
fn passes_on_short(crew: &mut Crew, keep: u64, program: u8, position: u64) -> Outcome {
    crew.closes(2)?;
    crew.open_as(&[2], &|log| log.keep(keep))?;
    crew.compute(&[2], program)?;
    let has = has(crew, 2, position)?;
    crew.world.run_for(WATCH)?;
    crew.holds("error: a short state is passed on", !has && !crew.snapshots(1).is_empty())
}

/// One of the new version goes on without a record that is lost, or trimmed. Then a whole state is updated, which has once refused a record.
pub(super) fn updated(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.compute(&[1], OLD)?;
    apart(crew, Kind::Bold)?;
    if crew.case([true, false]) {
        let lost = ruin(crew, |crew| crew.account(1).map(drop))?;
        passes_on_short(crew, 1 << 20, NEW_LENIENT, lost)?;
        return keeps(crew, 1, NEW_LENIENT, lost);
    }
    let trimmed = apart(crew, Kind::Plain)?;
    crew.closes(2)?;
    crew.open_as(&[2], &|log| log.keep(KEEP))?;
    crew.compute(&[2], OLD)?;
    crew.trim(&[2])?;
    passes_on_short(crew, KEEP, ANEW, trimmed)?;
    keeps(crew, 1, ANEW, trimmed)
}

/// The old program skips a row of records, and nobody reads the first one. Another state has the second one, or the log.
pub(super) fn second_of_row(crew: &mut Crew) -> Outcome {
    let keep = crew.case([KEEP, ALL]);
    crew.found(keep)?;
    crew.compute(&[1], OLD)?;
    crew.compute(&[2], PATCHED)?;
    append_all(crew, vec![JUNK.into()])?;
    let novel = crew.appends(1, Kind::Novel, 0)?;
    crew.appends(1, Kind::Bold, 0)?;
    if keep == ALL {
        crew.account(1)?;
        return keeps(crew, 1, PATCHED, novel);
    }
    (0..2).try_for_each(|_| crew.trim(&VOTERS))?;
    crew.install(&[1], NEW)?;
    crew.world.run_for(WATCH)?;
    // Else it has the records in memory.
    crew.closes(2)?;
    crew.open(&[2])?;
    keeps(crew, 2, NEW, novel)
}

/// A state has refused so many records that it has forgotten what came of an early one. The other state could not read that, or has lost it.
pub(super) fn forgetful(crew: &mut Crew) -> Outcome {
    let refuses = |crew: &mut Crew| {
        append_all(crew, in_turn(Kind::Bold))?;
        crew.account(1).and_then(|_| crew.rests(1))
    };
    crew.found(ALL)?;
    crew.compute(&[1], LENIENT)?;
    if crew.case([true, false]) {
        let lost = ruin(crew, refuses)?;
        passes_on_short(crew, 1 << 20, NEW_LENIENT, lost)?;
        return keeps(crew, 1, NEW_LENIENT, lost);
    }
    let novel = crew.appends(1, Kind::Novel, 0)?;
    refuses(crew)?;
    // Only now, as it would heal from the other one.
    crew.compute(&[2], OLD)?;
    crew.world.run_for(WATCH)?;
    ruin(crew, |crew| crew.account(2).map(drop))?;
    crew.compute(&[2], OLD)?;
    keeps(crew, 1, LENIENT, novel)
}

/// So many pairs that a state forgets what came before them.
fn in_turn(kind: Kind) -> Vec<Vec<u8>> {
    vec![[Kind::Plain.record(0), kind.record(0)]; MAX_SKIPPED + 10].concat()
}

fn append_all(crew: &mut Crew, records: Vec<Vec<u8>>) -> Outcome {
    let log = crew.log(1);
    crew.does(1, "available: records are confirmed", async move { log.append_all(&records)?.await }).map(drop)
}

/// Behind the snapshot of an update is a record that no state has had: nobody reads it, and the old one has forgotten that; or it is lost.
pub(super) fn never_had(crew: &mut Crew) -> Outcome {
    crew.found(16 << 20)?;
    crew.compute(&[1, 2], OLD)?;
    apart(crew, Kind::Plain)?;
    crew.install(&[1], NEW_LENIENT)?;
    crew.world.run_for(WATCH)?;
    let novel = apart(crew, Kind::Novel)?;
    if crew.case([true, false]) {
        append_all(crew, [vec![Kind::Plain.record(0), JUNK.into()], in_turn(Kind::Novel)].concat())?;
        crew.account(2)?;
        crew.closes(2)?;
        crew.open(&[2])?;
    } else {
        let record = crew.record(Kind::Novel, 0);
        [Kind::Novel, Kind::Plain, Kind::Plain]
            .into_iter()
            .try_for_each(|kind| apart(crew, kind).map(drop))?;
        crew.account(2)?;
        // It makes no other snapshot.
        crew.kills(1);
        [2, 3].into_iter().try_for_each(|node| crew.closes(node))?;
        VOTERS.into_iter().try_for_each(|node| crew.damages(node, &record))?;
        crew.open(&VOTERS)?;
    }
    keeps(crew, 2, NEW_LENIENT, novel)
}

/// One of its two files is still of the old version when it is opened again, and a shorter state is passed on.
pub(super) fn stale_file(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    for _ in 0..2 {
        crew.compute(&[1], LENIENT)?;
        crew.appends(1, Kind::Bold, 0)?;
        crew.account(1)?;
        crew.rests(1)?;
    }
    crew.compute(&[1], NEW_LENIENT)?;
    let lost = ruin(crew, |crew| crew.account(1).map(drop))?;
    crew.appends(1, Kind::Plain, 0)?;
    passes_on_short(crew, 1 << 20, NEW_LENIENT, lost)?;
    keeps(crew, 1, NEW_LENIENT, lost)
}

/// A state remembers one record that nobody reads, or a range with two of those and an applied one. Its disk is slow when it is opened again.
pub(super) fn merged(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.compute(&[1], OLD)?;
    (0..12).try_for_each(|_| crew.appends(1, Kind::Plain, 1 << 20).map(drop))?;
    let early = vec![[JUNK.into(), Kind::Plain.record(0)]; crew.case([2, 1])].concat();
    append_all(crew, [early, in_turn(Kind::Bold)].concat())?;
    crew.account(1)?;
    crew.closes(1)?;
    crew.open(&[1])?;
    crew.folder(1, RECORDS).worsen(0, &DiskFault::Slow(ms(200)));
    let end = crew.world.now() + WATCH;
    crew.compute(&[1], OLD)?;
    crew.holds("state: an opening does not read the log from its first record", crew.world.now() < end)
}

/// Records behind the snapshot of an update go as the next member is updated: the first one is back, and makes another snapshot.
pub(super) fn trimmed_meanwhile(crew: &mut Crew) -> Outcome {
    // A file has a quarter of that, so it takes far longer to read than to remove.
    let megabytes = crew.case([32, 24]);
    crew.found(megabytes * 1_000_000)?;
    crew.compute(&VOTERS, OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.install(&[1], NEW)?;
    crew.world.run_for(WATCH)?;
    crew.closes(1)?;
    let novel = crew.appends(2, Kind::Novel, 0)?;
    (0..2 * megabytes).try_for_each(|_| crew.appends(2, Kind::Plain, 1_000_000).map(drop))?;
    crew.account(2)?;
    crew.closes(2)?;
    crew.open(&[1, 2])?;
    crew.world.run_for(WATCH)?;
    crew.folder(2, RECORDS).worsen(0, &DiskFault::Slow(ms(40)));
    let _opening = crew.has_begun(1, tally::open(crew.log(1), NEW))?;
    keeps(crew, 2, NEW, novel)
}

/// All voters lose a record behind the snapshot of an update. The updated member has it, and so has the next one, which lacks others.
pub(super) fn lost_meanwhile(crew: &mut Crew) -> Outcome {
    crew.found(1 << 20)?;
    crew.compute(&[1, 2], OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.install(&[1], NEW)?;
    crew.world.run_for(WATCH)?;
    for kind in [Kind::Novel, Kind::Plain, Kind::Marked, Kind::Plain, Kind::Plain] {
        apart(crew, kind)?;
    }
    [1, 2].into_iter().try_for_each(|node| crew.account(node).map(drop))?;
    // It does not get the last snapshot of the other one before it needs that.
    crew.closes(2)?;
    all_lose(crew, &Kind::Marked.record(0))?;
    let time = crew.case([20, 200]);
    crew.folder(2, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(time)));
    crew.open(&VOTERS)?;
    crew.compute(&[1, 2], NEW)?;
    crew.agree(&[1, 2], &[])
}
