//! A member opens its state at once behind its log. The snapshot that it holds is from before an update, and others have a better state.

use super::crew::{ALL, Crew, KEEP, Outcome, SPARE, STATE, VOTERS, WATCH};
use super::gaps::megabytes;
use super::tally::{ANEW, Kind, LENIENT, NARROW, NEW, NEW_LENIENT, OLD, THIRD};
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
