//! A member needs time to fetch a snapshot, or to give one. The others wait for it, but not without end.

use std::time::Duration;

use net_sdk::FoldError;
use net_sdk::log::WhenFull;

use super::crew::{
    ALL, Crew, KEEP, MINUTE, Outcome, PATIENCE, RECORDS, SNAPSHOTS, SPARE, STATE, VOTERS, WATCH,
};
use super::damage::ruin;
use super::tally::{self, APART, Kind, LENIENT, NEW, OLD};
use crate::disk::Disk;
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

/// It computes the state, and stays full before three records that all voters lose; or it has them, and hangs. It is waited for once.
pub(super) fn full_reader(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    crew.compute(&[SPARE], LENIENT)?;
    let is_full = crew.case([true, false]);
    if is_full {
        crew.folder(SPARE, RECORDS).worsen(0, &DiskFault::Full);
        crew.floods(1)?;
    }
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
    if !is_full {
        crew.world.run_for(WATCH)?;
        [RECORDS, SNAPSHOTS, STATE].into_iter().for_each(|which| crew.folder(SPARE, which).stall());
    }
    crew.patience = 4 * MINUTE;
    crew.compute(&[1], LENIENT)?;
    // One that hangs still gives its state from memory.
    crew.may_heal = !is_full;
    crew.agree(&[1], if is_full { &[Kind::Marked] } else { &[] })
}

/// Only the state of member 1 has a record, and that is closed.
fn inherits(crew: &mut Crew, program: u8) -> Outcome {
    crew.found(ALL)?;
    crew.compute(&[1], program)?;
    ruin(crew, |crew| crew.agree(&[1], &[])).map(drop)
}

/// This member opens a state that would go on without records, while something happens. It ends up with that of member 1.
fn gets_it(crew: &mut Crew, node: u32, meanwhile: impl FnOnce(&mut Crew) -> Outcome) -> Outcome {
    let opening = crew.has_begun(node, tally::open(crew.log(node), LENIENT))?;
    meanwhile(crew)?;
    let state = crew.succeeds("state: it opens when another member can give it", &opening)?;
    crew.states.insert(node, state);
    let (found, due) = (crew.account(node)?, crew.account(1)?);
    crew.equal("state: all have done without the same records", found, due)
}

/// It cannot write the snapshot for others, and is cut off for longer than it would be waited for.
pub(super) fn away(crew: &mut Crew) -> Outcome {
    inherits(crew, LENIENT)?;
    crew.compute(&[1], LENIENT)?;
    crew.folder(1, SNAPSHOTS).worsen(0, &DiskFault::Full);
    let cut = crew.case([1, 2]);
    gets_it(crew, 2, |crew| {
        crew.world.run_for(WATCH)?;
        crew.cuts(cut, true);
        crew.world.run_for(2 * MINUTE)?;
        crew.cuts(cut, false);
        crew.world.run_for(MINUTE)?;
        crew.folder(1, SNAPSHOTS).mend(0);
        Ok(())
    })
}

/// That is full, or hangs. The snapshot for others is not in it.
pub(super) fn own_folder(crew: &mut Crew) -> Outcome {
    inherits(crew, LENIENT)?;
    crew.compute(&[1], LENIENT)?;
    match crew.case(["it is full", "it hangs"]) {
        "it is full" => crew.folder(1, STATE).worsen(0, &DiskFault::Full),
        _ => crew.folder(1, STATE).stall(),
    }
    gets_it(crew, 2, |_| Ok(()))
}

/// Its disk takes its time to refuse each snapshot. That counts.
pub(super) fn slow_refusal(crew: &mut Crew) -> Outcome {
    inherits(crew, LENIENT)?;
    crew.compute(&[1], LENIENT)?;
    let each = crew.case([ms(10_000), ms(1_000)]);
    crew.folder(1, SNAPSHOTS).worsen(0, &DiskFault::Full);
    crew.folder(1, SNAPSHOTS).worsen(1, &DiskFault::Slow(each));
    crew.patience = 3 * MINUTE;
    crew.compute(&[2], LENIENT)
}

/// It opens its state a moment after the other one, and has no room. Its program closes that a while before the log, and is back at once.
pub(super) fn restart(crew: &mut Crew) -> Outcome {
    inherits(crew, LENIENT)?;
    crew.elects(3)?;
    crew.folder(1, SNAPSHOTS).worsen(0, &DiskFault::Full);
    gets_it(crew, 2, |crew| {
        crew.world.run_for(ms(1_500))?;
        crew.compute(&[1], LENIENT)?;
        // The next order comes 17 s after the first one, and finds it closed.
        crew.world.run_for(ms(14_500))?;
        crew.rests(1)?;
        crew.world.run_for(ms(2_500))?;
        crew.closes(1)?;
        crew.folder(1, SNAPSHOTS).mend(0);
        crew.open(&[1])?;
        crew.compute(&[1], LENIENT)
    })
}

/// Only archives have the first records, and those have no room for a note or a snapshot.
fn only_archives(crew: &mut Crew) -> Outcome {
    crew.open(&VOTERS)?;
    crew.elects(2)?;
    crew.closes(3)?;
    crew.open_as(&[3], &|log| log.keep(KEEP))?;
    crew.trim(&[3])?;
    crew.stops(3)?;
    crew.open_as(&[3], &|log| log.keep(KEEP))?;
    [1, 2].into_iter().for_each(|node| crew.folder(node, SNAPSHOTS).worsen(0, &DiskFault::Full));
    Ok(())
}

/// The member that computes a new state has no room yet, and who waits for it is cut off meanwhile.
pub(super) fn asker_cut(crew: &mut Crew) -> Outcome {
    only_archives(crew)?;
    let first = crew.has_begun(1, tally::open(crew.log(1), LENIENT))?;
    crew.world.run_for(WATCH)?;
    let time = crew.case([WATCH, MINUTE]);
    gets_it(crew, 3, |crew| {
        crew.world.run_for(WATCH)?;
        crew.cuts(3, true);
        crew.world.run_for(time)?;
        crew.cuts(3, false);
        crew.world.run_for(2 * WATCH)?;
        [1, 2].into_iter().for_each(|node| crew.folder(node, SNAPSHOTS).mend(0));
        let state = crew.succeeds("state: it opens when a majority has noted it", &first)?;
        crew.states.insert(1, state);
        Ok(())
    })
}

/// It is of a newer program, and ends with the log. Nobody is waited for to come further.
pub(super) fn useless(crew: &mut Crew) -> Outcome {
    inherits(crew, NEW)?;
    crew.world.run_for(4 * WATCH)?;
    crew.compute(&[1], NEW)?;
    gives_up(crew)
}

/// The same beside a learner whose disk hangs. That has its two minutes once.
pub(super) fn useless_and_hanging(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.compute(&[1, SPARE], NEW)?;
    ruin(crew, |crew| {
        crew.agree(&[1, SPARE], &[])?;
        crew.closes(SPARE)?;
        crew.damages(SPARE, &Kind::Marked.record(0))
    })?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.world.run_for(4 * WATCH)?;
    crew.compute(&[1, SPARE], NEW)?;
    [SNAPSHOTS, STATE].into_iter().for_each(|which| crew.folder(SPARE, which).stall());
    crew.patience = 3 * MINUTE;
    gives_up(crew)
}

/// Member 2 gets the snapshot, too. The older program of member 3 finds no other.
fn gives_up(crew: &mut Crew) -> Outcome {
    crew.compute(&[2], NEW)?;
    if crew.case([false, true]) {
        crew.appends(1, Kind::Plain, 0)?;
    }
    crew.world.run_for(WATCH)?;
    let call = tally::open(crew.log(3), OLD);
    crew.fails(3, "lost: a state needs the record", call, |it| {
        matches!(it, FoldError::Gap { .. } | FoldError::Version { .. })
    })
}

/// Records come in bursts, and one learner hangs. Another one has a small disk, and needs the snapshots that would be held back for the first.
pub(super) fn beside_hanging(crew: &mut Crew) -> Outcome {
    const SMALL: u32 = 5;
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[1], OLD)?;
    crew.open_as(&[SPARE, SMALL], &|log| log.learner().when_full(WhenFull::Trim))?;
    let folders = [RECORDS, SNAPSHOTS, STATE].map(|which| crew.folder(SMALL, which));
    Disk::share(&folders.each_ref(), 3 << 20);
    crew.world.run_for(WATCH)?;
    [RECORDS, SNAPSHOTS].into_iter().for_each(|which| crew.folder(SPARE, which).stall());
    let (mut last, mut since) = (0, crew.world.now());
    for _ in 0..60 {
        crew.floods(1)?;
        crew.world.run_for(5 * WATCH)?;
        let now = crew.log(SMALL).last();
        if std::mem::replace(&mut last, now) != now {
            since = crew.world.now();
        }
        crew.holds("room: a full learner gets a snapshot", crew.world.now() < since + 5 * MINUTE)?;
    }
    Ok(())
}

/// It loses its power while it writes the snapshot, is soon back, and opens its state a second behind its log.
pub(super) fn killed(crew: &mut Crew) -> Outcome {
    inherits(crew, LENIENT)?;
    crew.elects(3)?;
    let (after, away) = crew.case([(ms(10_000), ms(3_000)), (ms(4_500), ms(0))]);
    gets_it(crew, 2, |crew| {
        crew.world.run_for(ms(1_200))?;
        crew.folder(1, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(5_000)));
        crew.compute(&[1], LENIENT)?;
        crew.world.run_for(after)?;
        restarts(crew, away, ms(1_000))
    })
}

/// The same for a new state, of which no majority knows.
pub(super) fn killed_early(crew: &mut Crew) -> Outcome {
    only_archives(crew)?;
    let _first = crew.has_begun(1, tally::open(crew.log(1), LENIENT))?;
    crew.world.run_for(WATCH)?;
    let pause = crew.case([ms(500), ms(0)]);
    gets_it(crew, 3, |crew| {
        crew.world.run_for(WATCH)?;
        restarts(crew, ms(2_000), pause)
    })
}

/// Member 1 is killed, stays `away`, and opens its state a `pause` behind its log. Disks are sound by then.
fn restarts(crew: &mut Crew, away: Duration, pause: Duration) -> Outcome {
    crew.kills(1);
    crew.folder(1, SNAPSHOTS).mend(0);
    crew.world.run_for(away)?;
    crew.open(&[1])?;
    crew.world.run_for(pause)?;
    crew.folder(2, SNAPSHOTS).mend(0);
    crew.compute(&[1], LENIENT)
}

/// Snapshots are held back for a learner that hangs, and the log never rests. Not the one that the older program waits for.
pub(super) fn taken_back(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(2)?;
    crew.compute(&VOTERS, OLD)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.trim(&VOTERS)?;
    crew.install(&[1], NEW)?;
    crew.trim(&VOTERS)?;
    crew.folder(SPARE, RECORDS).stall();
    // Each pause doubles the one that ends the next wait.
    for pause in [1_500, 2_500, 4_500, 0] {
        (0..crew.case([6, 8])).try_for_each(|_| crew.floods(1))?;
        crew.world.run_for(ms(pause))?;
    }
    crew.closes(1)?;
    crew.open(&[1])?;
    let (call, end) = (crew.has_begun(1, tally::open(crew.log(1), OLD))?, crew.world.now() + PATIENCE);
    loop {
        if let Ok(state) = call.try_recv() {
            return crew.equal("updated: the older program opens", state.map(drop), Ok(()));
        }
        crew.holds("updated: the older program opens", crew.world.now() < end)?;
        crew.appends(2, Kind::Plain, 0)?;
        crew.world.run_for(ms(3_000))?;
    }
}
