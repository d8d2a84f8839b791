//! A state is forgotten and opened again. Member 3 has heard only of the former, and is back when nobody has a snapshot to show.

use net_sdk::fold::Fold;

use super::crew::{Crew, KEEP, Outcome, SNAPSHOTS, SPARE, VOTERS, WATCH};
use super::tally::{self, Kind, OLD, Tally};
use crate::plan::DiskFault;

/// Member 3 hears of it, and stops. All records are still there.
fn forget(crew: &mut Crew) -> Outcome {
    crew.rests(1)?;
    crew.latest(1)?;
    crew.log(1).forget_fold(Tally::<OLD>::NAME);
    crew.shows(3, "forgotten: the others hear of it", WATCH, &|it| it.folds.is_empty())?;
    crew.stops(3)
}

/// Then 1 and 2 have trimmed behind a snapshot. A learner has missed all of it.
fn open_again(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.open(&[SPARE])?;
    crew.closes(SPARE)?;
    crew.compute(&[1], OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.shows(3, "shown: a state is known", WATCH, &|it| !it.folds.is_empty())?;
    forget(crew)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&[1, 2])
}

/// These come back, and the log goes on without member 1. That has the state.
fn goes_on(crew: &mut Crew, back: &[u32]) -> Outcome {
    crew.open(back)?;
    (0..3).try_for_each(|_| crew.floods(2))?;
    crew.install(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// That of member 2 is damaged, or cannot be read. It finds that out, and starts once more before it meets the other one.
pub(super) fn damaged(crew: &mut Crew) -> Outcome {
    open_again(crew)?;
    [1, 2].into_iter().try_for_each(|node| crew.stops(node))?;
    let files = crew.snapshots(2);
    if crew.case([true, false]) {
        files.iter().for_each(|file| crew.spoils(2, file));
    } else {
        crew.folder(2, SNAPSHOTS).fail_reads(files.into_iter().collect());
    }
    let _opening = crew.begin_to_open(&[2], &|log| log)?;
    crew.world.run_for(4 * WATCH)?;
    crew.kills(2);
    goes_on(crew, &[2, 3])
}

/// Member 2 has lost the files. Or the learner has had room only to note that the state is needed.
pub(super) fn absent(crew: &mut Crew) -> Outcome {
    open_again(crew)?;
    if crew.case([true, false]) {
        [1, 2].into_iter().try_for_each(|node| crew.stops(node))?;
        crew.removes(2, SNAPSHOTS, "");
        return goes_on(crew, &[2, 3]);
    }
    crew.folder(SPARE, SNAPSHOTS).resize(1);
    let _opening = crew.begin_to_open(&[SPARE], &|log| log)?;
    crew.world.run_for(WATCH)?;
    [1, 2, SPARE].into_iter().for_each(|node| crew.kills(node));
    crew.folder(SPARE, SNAPSHOTS).resize(u64::MAX);
    let _openings = crew.begin_to_open(&[SPARE, 3], &|log| log)?;
    crew.world.run_for(4 * WATCH)?;
    let notes =
        [SPARE, 3].map(|node| crew.files(node, SNAPSHOTS, "").iter().any(|it| it.ends_with("forgotten")));
    crew.equal("covered: an old note gives way where a newer snapshot was offered", notes, [false; 2])
}

/// Member 2 has missed the forgetting, and cannot note that the state is opened again. What it holds would lose against the old note.
pub(super) fn outdated(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    VOTERS.into_iter().try_for_each(|node| {
        crew.shows(node, "shown: a state is known", WATCH, &|it| !it.folds.is_empty())
    })?;
    crew.world.run_for(WATCH)?;
    crew.folder(2, SNAPSHOTS).worsen(0, &DiskFault::Full);
    forget(crew)?;
    let calls = [crew.begins(1, tally::open(crew.log(1), OLD))];
    crew.world.run_for(WATCH)?;
    crew.shows(1, "covered: a state is known only to a majority that has noted it", WATCH, &|it| {
        it.folds.is_empty()
    })?;
    crew.folder(2, SNAPSHOTS).mend(0);
    let _state = crew.succeeds("state: it opens when a majority has noted it", &calls[0])?;
    crew.kills(1);
    goes_on(crew, &[3])
}
