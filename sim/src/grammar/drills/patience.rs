//! A member needs time to fetch a snapshot, or to give one. The others wait for it, but not without end.

use super::crew::{
    ALL, Crew, KEEP, MINUTE, Outcome, PATIENCE, RECORDS, SNAPSHOTS, SPARE, STATE, VOTERS, WATCH,
};
use super::damage::ruin;
use super::tally::{self, APART, Kind, LENIENT, OLD};
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// Only the leader computes the state. A fetch takes longer than the pauses between the bursts.
pub(super) fn bursts(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[1], OLD)?;
    crew.world.run_for(WATCH)?;
    for node in [2, 3] {
        crew.folder(node, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(1_500)));
    }
    let pause = crew.case([ms(1_000), ms(2_000)]);
    let oldest = |crew: &Crew| crew.files(1, RECORDS, "0").first().cloned();
    crew.floods(1)?;
    let first = oldest(crew);
    for _ in 0..20 {
        crew.world.run_for(pause)?;
        crew.floods(1)?;
    }
    crew.holds("room: a log trims while records come in bursts", oldest(crew) != first)
}

/// The log keeps far more for that one than it would for a member. A fetch of the other one takes longer than its snapshots last.
pub(super) fn beside_idle(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[2], APART)?;
    let maker = crew.case([1, 3]);
    crew.compute(&[maker], OLD)?;
    crew.trim(&VOTERS)?;
    crew.rests(2)?;
    (0..18).try_for_each(|_| crew.appends(1, Kind::Plain, 1 << 20).map(drop))?;
    crew.mesh(SPARE)?;
    crew.folder(SPARE, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(500)));
    let calls = crew.begin_to_open(&[SPARE], &|log| log)?;
    let end = crew.world.now() + PATIENCE;
    while crew.snapshots(SPARE).iter().filter(|it| !it.ends_with(".part")).count() < 2 {
        crew.holds("healed: a new member gets all snapshots under load", crew.world.now() < end)?;
        crew.floods(1)?;
    }
    crew.have_opened(&[SPARE], &calls)
}

/// It computes the state, and stays full before three records that all voters lose. It is waited for once.
pub(super) fn full_reader(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    crew.compute(&[SPARE], LENIENT)?;
    crew.folder(SPARE, RECORDS).worsen(0, &DiskFault::Full);
    crew.floods(1)?;
    for kind in [Kind::Marked, Kind::Plain].repeat(3) {
        crew.appends(1, kind, 0)?;
        // So that no commit has two of them.
        crew.world.run_for(WATCH / 8)?;
    }
    for node in VOTERS {
        crew.closes(node)?;
        (0..3).try_for_each(|_| crew.damages(node, &Kind::Marked.record(0)))?;
    }
    crew.open(&VOTERS)?;
    crew.patience = 3 * MINUTE;
    crew.compute(&[1], LENIENT)?;
    crew.agree(&[1], &[Kind::Marked])
}

/// Only its state has a record. It cannot write the snapshot for others, and is cut off for longer than it would be waited for. Or it cannot
/// write its own one.
pub(super) fn hindered(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.compute(&[1], OLD)?;
    ruin(crew, |crew| crew.agree(&[1], &[]))?;
    crew.compute(&[1], OLD)?;
    let which = crew.case([SNAPSHOTS, STATE]);
    crew.folder(1, which).worsen(0, &DiskFault::Full);
    let opening = crew.has_begun(2, tally::open(crew.log(2), LENIENT))?;
    if which == SNAPSHOTS {
        crew.world.run_for(WATCH)?;
        crew.cuts(1, true);
        crew.world.run_for(2 * MINUTE)?;
        crew.cuts(1, false);
        crew.world.run_for(MINUTE)?;
        crew.folder(1, which).mend(0);
    }
    let state = crew.succeeds("state: it opens when another member can give it", &opening)?;
    crew.states.insert(2, state);
    crew.agree(&[2], &[])
}
