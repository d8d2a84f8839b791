//! A member opens its state at once behind its log. The snapshot that it holds is from before an update, and others have a better state.

use net_sdk::fold::FoldError;

use super::crew::{ALL, Crew, KEEP, Outcome, RECORDS, SNAPSHOTS, SPARE, STATE, VOTERS, WATCH};
use super::gaps::megabytes;
use super::tally::{self, ANEW, Kind, LENIENT, NARROW, NEW, NEW_LENIENT, OLD, PATCHED, THIRD};
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// Three programs in a row, of which the last does not read the snapshots of the first. In the second row states can miss records.
const ROWS: [[u8; 3]; 2] = [[NEW, THIRD, NARROW], [LENIENT, NEW_LENIENT, ANEW]];

fn update(crew: &mut Crew, nodes: &[u32], program: u8) -> Outcome {
    nodes.iter().try_for_each(|node| {
        crew.closes(*node)?;
        crew.open(&[*node])?;
        crew.compute(&[*node], program)
    })
}

/// The log has trimmed, and keeps so much that a member misses no record in a short absence. Its snapshots take a moment to fetch.
fn begin(crew: &mut Crew, computing: &[u32], program: u8) -> Outcome {
    crew.found(8_000_000)?;
    fill(crew, computing, program)
}

fn fill(crew: &mut Crew, computing: &[u32], program: u8) -> Outcome {
    crew.compute(computing, program)?;
    (0..3).try_for_each(|_| crew.appends(1, Kind::Heavy, 0).map(drop))?;
    megabytes(crew, 1, 14)?;
    crew.world.run_for(WATCH)
}

/// The log has trimmed once, and all keep everything since. Then a member is added.
pub(super) fn unrenewed(crew: &mut Crew) -> Outcome {
    let programs = crew.case(ROWS);
    crew.found(KEEP)?;
    crew.compute(&VOTERS, programs[0])?;
    crew.trim(&VOTERS)?;
    crew.keep = ALL;
    for program in programs {
        update(crew, &VOTERS, program)?;
        crew.floods(1)?;
    }
    crew.open(&[SPARE])?;
    crew.compute(&[SPARE], programs[2])?;
    crew.agree(&[1, 2, 3, SPARE], &[])
}

/// It is away while the others are updated twice.
pub(super) fn unreadable(crew: &mut Crew) -> Outcome {
    let programs = crew.case(ROWS);
    begin(crew, &VOTERS, programs[0])?;
    crew.closes(3)?;
    for program in &programs[1..] {
        update(crew, &[1, 2], *program)?;
        crew.appends(1, Kind::Plain, 0)?;
        crew.world.run_for(WATCH)?;
    }
    crew.open(&[3])?;
    crew.compute(&[3], programs[2])?;
    crew.agree(&[3], &[])
}

/// It skips a record and stops, while member 1 still writes its first snapshot. If the log then rests, that ends before the old one.
pub(super) fn early_choice(crew: &mut Crew) -> Outcome {
    begin(crew, &[1, 2], OLD)?;
    crew.folder(1, STATE).worsen(0, &DiskFault::Slow(ms(300)));
    update(crew, &[1], NEW)?;
    crew.appends(1, Kind::Novel, 0)?;
    crew.account(2)?;
    crew.closes(2)?;
    crew.folder(1, STATE).mend(0);
    let since = crew.case([3, 0]);
    megabytes(crew, 1, since)?;
    crew.world.run_for(5 * WATCH)?;
    crew.open(&[2])?;
    crew.compute(&[2], NEW)?;
    crew.agree(&[2], &[])
}

/// It has not computed the state before, and holds the snapshot of an old program that has skipped a record. That of the update is whole.
pub(super) fn short(crew: &mut Crew) -> Outcome {
    crew.found(8_000_000)?;
    crew.closes(1)?;
    crew.open_as(&[1], &|log| log.keep(ALL))?;
    crew.compute(&[2], OLD)?;
    for kind in [Kind::Novel, Kind::Heavy, Kind::Heavy, Kind::Heavy] {
        crew.appends(1, kind, 0)?;
    }
    megabytes(crew, 1, 14)?;
    crew.world.run_for(WATCH)?;
    crew.rests(2)?;
    crew.closes(3)?;
    // It computes the state from all records, and passes that on.
    crew.closes(1)?;
    crew.open_as(&[1], &|log| log.keep(255 << 20))?;
    crew.compute(&[1], NEW)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.rests(1)?;
    crew.world.run_for(WATCH)?;
    crew.open(&[3])?;
    crew.compute(&[3], NEW)?;
    crew.agree(&[3], &[])
}

/// As [`unreadable`], and its copy takes more than 30 s to catch up with the snapshot of its version.
pub(super) fn far_behind(crew: &mut Crew) -> Outcome {
    let programs = crew.case(ROWS);
    crew.found(KEEP)?;
    crew.compute(&VOTERS, programs[0])?;
    crew.trim(&VOTERS)?;
    crew.closes(3)?;
    crew.keep = 60_000_000;
    for program in &programs[1..] {
        update(crew, &[1, 2], *program)?;
        crew.floods(1)?;
    }
    megabytes(crew, 1, 50)?;
    crew.world.run_for(WATCH)?;
    crew.patience *= 5;
    crew.folder(3, RECORDS).worsen(0, &DiskFault::Slow(ms(700)));
    crew.open(&[3])?;
    crew.compute(&[3], programs[2])?;
    crew.folder(3, RECORDS).mend(0);
    crew.agree(&[3], &[])
}

/// As [`early_choice`], with much to catch up on. Meanwhile the log is in use, at a fifth of the pace of that copy, and its snapshot is renewed.
pub(super) fn moving(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1, 2], OLD)?;
    crew.trim(&VOTERS)?;
    crew.keep = 60_000_000;
    crew.closes(3)?;
    crew.open(&[3])?;
    update(crew, &[2], OLD)?;
    crew.elects(3)?;
    crew.folder(1, STATE).worsen(0, &DiskFault::Slow(ms(300)));
    update(crew, &[1], NEW)?;
    crew.appends(1, Kind::Novel, 0)?;
    crew.account(2)?;
    crew.closes(2)?;
    crew.folder(1, STATE).mend(0);
    megabytes(crew, 1, 43)?;
    crew.world.run_for(WATCH)?;
    crew.patience *= 5;
    crew.folder(2, RECORDS).worsen(0, &DiskFault::Slow(ms(700)));
    crew.open(&[2])?;
    let call = crew.begins(2, tally::open(crew.log(2), NEW));
    for _ in 0..4 {
        crew.world.run_for(ms(10_000))?;
        megabytes(crew, 1, 1)?;
    }
    let state = crew.succeeds("state: it opens", &call)?;
    crew.states.insert(2, state);
    crew.folder(2, RECORDS).mend(0);
    if crew.case([false, true]) {
        // Its short snapshot is the one that is passed on.
        crew.rests(1)?;
        megabytes(crew, 1, 16)?;
        crew.world.run_for(WATCH)?;
        crew.compute(&[3], NEW)?;
        return crew.agree(&[3], &[]);
    }
    crew.agree(&[2], &[])
}

/// An update without a `migrate` hears at once what it lacks: while a voter is gone, or nobody has the state open.
pub(super) fn unmigrated(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&VOTERS, NEW)?;
    crew.trim(&VOTERS)?;
    if crew.case([true, false]) {
        crew.kills(3);
        crew.closes(1)?;
        crew.open(&[1])?;
        let call = tally::open(crew.log(1), NARROW);
        return crew
            .fails(1, "state: it names the version", call, |why| matches!(why, FoldError::Version { .. }));
    }
    VOTERS.into_iter().try_for_each(|node| crew.rests(node))?;
    crew.open(&[SPARE])?;
    let call = tally::open(crew.log(SPARE), NARROW);
    crew.fails(SPARE, "state: it names the version", call, |why| matches!(why, FoldError::Version { .. }))
}

/// Two members have a small state, and the log has trimmed.
fn begin_small(crew: &mut Crew) -> Outcome {
    crew.found(8_000_000)?;
    crew.elects(3)?;
    crew.compute(&[1, 2], OLD)?;
    megabytes(crew, 1, 14)?;
    crew.world.run_for(WATCH)
}

/// Member 1 has fetched the last snapshot of the old program before its own first one is written. Then member 2 is updated.
fn overtake(crew: &mut Crew) -> Outcome {
    crew.closes(1)?;
    crew.open(&[1])?;
    crew.appends(3, Kind::Plain, 0)?;
    crew.latest(1)?;
    crew.folder(1, STATE).worsen(0, &DiskFault::Slow(ms(100)));
    crew.compute(&[1], NEW)?;
    crew.appends(1, Kind::Novel, 0)?;
    crew.account(2)?;
    crew.rests(2)?;
    crew.world.run_for(ms(100))?;
    crew.closes(2)?;
    crew.world.run_for(5 * WATCH)?;
    crew.folder(1, STATE).mend(0);
    crew.open(&[2])?;
    crew.compute(&[2], NEW)
}

/// As [`early_choice`], and the first snapshot of the update is overtaken.
pub(super) fn overtaken(crew: &mut Crew) -> Outcome {
    begin_small(crew)?;
    overtake(crew)?;
    if crew.case([false, true]) {
        crew.world.run_for(WATCH)?;
        crew.compute(&[3], NEW)?;
        return crew.agree(&[3], &[]);
    }
    crew.agree(&[2], &[])
}

/// As [`unreadable`], for a learner, and no record comes meanwhile: the snapshots of all versions end at the same position.
pub(super) fn at_rest(crew: &mut Crew) -> Outcome {
    let programs = crew.case(ROWS);
    begin(crew, &[2, 3], programs[0])?;
    crew.elects(1)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.compute(&[SPARE], programs[0])?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.account(SPARE)?;
    crew.closes(SPARE)?;
    for program in &programs[1..] {
        update(crew, &[2, 3], *program)?;
        crew.world.run_for(WATCH)?;
    }
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.compute(&[SPARE], programs[2])?;
    crew.agree(&[2, 3, SPARE], &[])
}

/// As [`overtaken`], at the second attempt: the first was taken back, so the old program has a rank that is not below the new version.
pub(super) fn overtaken_again(crew: &mut Crew) -> Outcome {
    crew.patience *= 5;
    begin_small(crew)?;
    update(crew, &[1], NEW)?;
    crew.appends(3, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    update(crew, &[1], OLD)?;
    crew.world.run_for(25 * WATCH)?;
    overtake(crew)?;
    crew.agree(&[2], &[])
}

/// As [`early_choice`] at rest. Member 1 has crashed, and opens its state a second after member 2 has asked.
pub(super) fn opened_late(crew: &mut Crew) -> Outcome {
    begin(crew, &[1, 2], OLD)?;
    crew.elects(3)?;
    crew.folder(1, STATE).worsen(0, &DiskFault::Slow(ms(300)));
    update(crew, &[1], NEW)?;
    crew.appends(1, Kind::Novel, 0)?;
    crew.account(2)?;
    crew.closes(2)?;
    crew.folder(1, STATE).mend(0);
    crew.world.run_for(5 * WATCH)?;
    crew.kills(1);
    crew.open(&[1])?;
    crew.open(&[2])?;
    let call = crew.begins(2, tally::open(crew.log(2), NEW));
    crew.world.run_for(ms(1_000))?;
    crew.compute(&[1], NEW)?;
    let state = crew.succeeds("state: it opens", &call)?;
    crew.states.insert(2, state);
    crew.agree(&[1, 2], &[])
}

/// All get an update without a `migrate` at once, and their copies begin at different records.
pub(super) fn all_anew(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.closes(2)?;
    crew.open_as(&[2], &|log| log.keep(5 * KEEP))?;
    crew.compute(&VOTERS, LENIENT)?;
    (0..4).try_for_each(|_| crew.floods(1))?;
    VOTERS.into_iter().try_for_each(|node| crew.rests(node))?;
    crew.world.run_for(WATCH)?;
    crew.compute(&VOTERS, ANEW)?;
    let (one, other) = (crew.account(1)?.0, crew.account(2)?.0);
    crew.equal("state: late ones are equal", one, other)
}

/// As [`early_choice`], while records come. Member 3 is old, too, and would be quicker with a snapshot than the updated one.
pub(super) fn old_bystander(crew: &mut Crew) -> Outcome {
    crew.found(8_000_000)?;
    crew.elects(3)?;
    fill(crew, &VOTERS, OLD)?;
    crew.folder(1, STATE).worsen(0, &DiskFault::Slow(ms(300)));
    update(crew, &[1], NEW)?;
    crew.appends(1, Kind::Novel, 0)?;
    crew.cuts(1, true);
    [2, 3].into_iter().try_for_each(|node| crew.account(node).map(drop))?;
    crew.rests(3)?;
    crew.closes(2)?;
    crew.folder(1, STATE).mend(0);
    crew.compute(&[3], OLD)?;
    crew.world.run_for(WATCH / 2)?;
    crew.open(&[2])?;
    crew.world.run_for(ms(3_000))?;
    crew.cuts(1, false);
    crew.world.run_for(ms(15_000))?;
    crew.closes(2)?;
    crew.open(&[2])?;
    crew.folder(1, RECORDS).worsen(0, &DiskFault::Slow(ms(100)));
    (0..3).try_for_each(|_| crew.appends(3, Kind::Plain, 0).map(drop))?;
    let call = crew.begins(2, tally::open(crew.log(2), NEW));
    (0..40).try_for_each(|_| crew.appends(3, Kind::Plain, 0).map(drop))?;
    let state = crew.succeeds("state: it opens", &call)?;
    crew.states.insert(2, state);
    crew.folder(1, RECORDS).mend(0);
    crew.agree(&[2], &[])
}

/// It gets version 3, which reads only the snapshots of version 1. The others hold one, which may take long to fetch.
pub(super) fn taken_back(crew: &mut Crew) -> Outcome {
    begin(crew, &[1, 2], PATCHED)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    update(crew, &[1], NEW)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    crew.closes(SPARE)?;
    update(crew, &[1], PATCHED)?;
    megabytes(crew, 1, 3)?;
    crew.world.run_for(25 * WATCH)?;
    let slow = ms(crew.case([0, 800]));
    crew.folder(SPARE, SNAPSHOTS).worsen(0, &DiskFault::Slow(slow));
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.compute(&[SPARE], NARROW)?;
    crew.folder(SPARE, SNAPSHOTS).mend(0);
    crew.agree(&[SPARE], &[])
}

/// Two archives have computed the new state, of which one began late, and is quicker with its snapshot.
pub(super) fn whole_and_short(crew: &mut Crew) -> Outcome {
    let keeps_all = |crew: &mut Crew, node: u32| {
        crew.closes(node)?;
        crew.open_as(&[node], &|log| log.keep(ALL))
    };
    crew.found(KEEP)?;
    keeps_all(crew, 1)?;
    crew.compute(&[2, 3], LENIENT)?;
    crew.trim(&[2, 3])?;
    keeps_all(crew, 2)?;
    crew.compute(&[2], LENIENT)?;
    (0..2).try_for_each(|_| crew.trim(&[3]))?;
    crew.rests(2)?;
    crew.closes(3)?;
    crew.open(&[3])?;
    [2, 1].into_iter().try_for_each(|node| crew.compute(&[node], ANEW))?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH / 4)?;
    crew.folder(1, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(50)));
    crew.compute(&[3], ANEW)?;
    crew.folder(1, SNAPSHOTS).mend(0);
    crew.agree(&[3], &[])
}

/// Member 2 has skipped a record, and misses two updates. The learner has gone between them.
fn misses_two(crew: &mut Crew) -> Outcome {
    crew.found(8_000_000)?;
    crew.elects(3)?;
    crew.compute(&[1], PATCHED)?;
    fill(crew, &[2], OLD)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    // Else it might heal before it is closed.
    crew.rests(1)?;
    crew.appends(1, Kind::Novel, 0)?;
    crew.account(2)?;
    crew.closes(2)?;
    crew.compute(&[1], PATCHED)?;
    crew.world.run_for(WATCH / 2)?;
    crew.appends(1, Kind::Plain, 0)?;
    update(crew, &[1], NEW)?;
    crew.world.run_for(WATCH)?;
    crew.closes(SPARE)?;
    megabytes(crew, 1, 5)?;
    update(crew, &[1], THIRD)?;
    crew.world.run_for(WATCH)?;
    crew.folder(2, RECORDS).worsen(0, &DiskFault::Slow(ms(20)));
    Ok(())
}

/// The snapshot of the learner comes first, as that of the others is ahead of its copy.
pub(super) fn in_between(crew: &mut Crew) -> Outcome {
    misses_two(crew)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.folder(SPARE, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(300)));
    crew.open(&[2])?;
    crew.compute(&[2], NARROW)?;
    crew.agree(&[2], &[])
}

/// One that fails does not say that the snapshot on its disk is another one by now. They end well before its 12 s do.
pub(super) fn failing_reads(crew: &mut Crew) -> Outcome {
    misses_two(crew)?;
    crew.open(&[2])?;
    crew.folder(2, SNAPSHOTS).worsen(0, &DiskFault::Errors(150_000));
    let call = crew.begins(2, tally::open(crew.log(2), THIRD));
    crew.world.run_for(WATCH)?;
    crew.folder(2, SNAPSHOTS).mend(0);
    let state = crew.succeeds("state: it opens", &call)?;
    crew.states.insert(2, state);
    crew.agree(&[2], &[])
}
