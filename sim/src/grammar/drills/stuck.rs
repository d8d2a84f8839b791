//! Snapshots are held back for a member that gets nowhere, and another one needs a newer one. That takes a minute, however few records come.

use net_proto::replica::Saved;
use net_sdk::log::WhenFull;
use net_sdk::rt;

use super::crew::{ALL, Crew, KEEP, LOG, MINUTE, Outcome, RECORDS, SNAPSHOTS, SPARE, STATE, VOTERS, WATCH};
use super::tally::{self, APART, Kind, NEW, OLD, VARIED};
use crate::disk::Disk;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// The learner with the small disk.
const SMALL: u32 = 5;

fn has_small_disk(crew: &Crew, node: u32) {
    let folders = [RECORDS, SNAPSHOTS, STATE].map(|which| crew.folder(node, which));
    Disk::share(&folders.each_ref(), 3 << 20);
}

/// Until the others have trimmed the records that a member lacks whose disk hangs.
fn outruns(crew: &mut Crew) -> Outcome {
    for _ in 0..4 {
        crew.floods(1)?;
        crew.world.run_for(ms(4_500))?;
    }
    Ok(())
}

/// The state grows to 2 MB, through the position that is the answer. So many MiB of records follow.
fn outweighs(crew: &mut Crew, more: u32) -> Outcome<u64> {
    (0..20).try_for_each(|_| crew.appends(1, Kind::Heavy, 0).map(drop))?;
    let last = crew.log(1).last();
    (0..more).try_for_each(|_| crew.appends(1, Kind::Plain, 1 << 20).map(drop)).map(|()| last)
}

fn has_snapshot(crew: &Crew, node: u32, through: u64) -> bool {
    crew.snapshots(node).iter().filter_map(|it| Saved::in_file(it)).any(|(_, it)| it.covers() >= through)
}

/// The log rests, and the member that goes back may lead.
pub(super) fn taken_back(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(2)?;
    crew.compute(&VOTERS, OLD)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.trim(&VOTERS)?;
    crew.install(&[1], NEW)?;
    crew.trim(&VOTERS)?;
    crew.folder(SPARE, RECORDS).stall();
    outruns(crew)?;
    crew.closes(1)?;
    crew.open(&[1])?;
    let leader = crew.case([3, 1]);
    crew.elects(leader)?;
    crew.patience = 3 * MINUTE;
    crew.compute(&[1], OLD)
}

/// A learner is full behind the `fault` of another one, and the log never rests for a second.
fn trickle(crew: &mut Crew, folds: &[u8], fault: impl FnOnce(&mut Crew)) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    let mut states = Vec::new();
    for program in folds {
        states.push(crew.does(1, "state: it opens", tally::open(crew.log(1), *program))?);
    }
    crew.open_as(&[SPARE, SMALL], &|log| log.learner().when_full(WhenFull::Trim))?;
    has_small_disk(crew, SMALL);
    crew.world.run_for(WATCH)?;
    fault(crew);
    (0..25).try_for_each(|_| crew.floods(1))?;
    let is_full = crew.status(SMALL)?.is_full;
    crew.holds("error: the small disk has filled", is_full)?;
    if folds.len() > 1 {
        crew.folder(1, STATE).worsen(0, &DiskFault::Slow(ms(1_500)));
    }
    let (last, end) = (crew.log(1).last(), crew.world.now() + 3 * MINUTE);
    while crew.log(SMALL).last() < last {
        crew.holds("room: a full learner goes on", crew.world.now() < end)?;
        crew.appends(1, Kind::Plain, 200)?;
        crew.world.run_for(ms(500))?;
    }
    states.into_iter().try_for_each(|state| crew.on(1, "closed: a state is", state.end()))
}

/// The other one takes records and no snapshots, of one state or of two that are slow to write theirs.
pub(super) fn beside_hanging(crew: &mut Crew) -> Outcome {
    let folds = crew.case([&[OLD][..], &[OLD, APART]]);
    trickle(crew, folds, |crew| crew.folder(SPARE, SNAPSHOTS).stall())
}

/// The other one is heard, but cannot say what is wrong: the task of its log stands, or only the smallest datagrams reach it.
pub(super) fn beside_mute(crew: &mut Crew) -> Outcome {
    trickle(crew, &[OLD], |crew| {
        if crew.case([true, false]) {
            return crew.world.starve(SPARE, Some("net log"));
        }
        (0..=SMALL).filter(|it| *it != SPARE).for_each(|it| crew.world.link(it, SPARE).config.mtu = 500);
    })
}

/// It is waited for as long as it gets on: a fetch takes minutes, and records come all the time.
pub(super) fn slow(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[1], OLD)?;
    let is_new = crew.case([true, false]);
    if !is_new {
        crew.open_as(&[SPARE], &|log| log.learner())?;
    }
    crew.mesh(SPARE)?;
    crew.folder(SPARE, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(4_000)));
    let due = outweighs(crew, 5)?;
    let end = crew.world.now() + 15 * MINUTE;
    let _opening = is_new.then(|| crew.begin_to_open(&[SPARE], &|log| log.learner())).transpose()?;
    while !has_snapshot(crew, SPARE, due) {
        crew.holds("healed: a slow member gets a snapshot", crew.world.now() < end)?;
        crew.appends(1, Kind::Plain, 24 << 10)?;
        crew.world.run_for(ms(500))?;
    }
    Ok(())
}

/// A learner finds what is left of an earlier fetch: nothing of use, on a slow disk; or all but one of several equal chunks.
pub(super) fn resumed(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[1], OLD)?;
    let due = outweighs(crew, 5)?;
    crew.world.run_for(WATCH)?;
    let file = crew.snapshots(1).pop().unwrap_or_default();
    let whole = crew.folder(1, SNAPSHOTS).content(&file).unwrap_or_default();
    crew.holds("error: the snapshot is large", whole.len() > 1 << 20)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.world.run_for(WATCH)?;
    let (folder, own) = (crew.folder(SPARE, SNAPSHOTS), crew.snapshots(SPARE).pop().unwrap_or_default());
    crew.closes(SPARE)?;
    let mut part = whole.clone();
    part[600_000] ^= 1;
    if crew.case([true, false]) {
        part.fill(0);
        folder.worsen(0, &DiskFault::Slow(ms(1_000)));
    }
    crew.removes(SPARE, SNAPSHOTS, &own);
    folder.put(&format!("{}.tally.part", own.split('.').next().unwrap_or_default()), &part);
    let end = crew.world.now() + MINUTE;
    let _opening = crew.begin_to_open(&[SPARE], &|log| log.learner())?;
    while !has_snapshot(crew, SPARE, due) {
        crew.holds("healed: a fetch goes on in what was left", crew.world.now() < end)?;
        crew.world.run_for(ms(100))?;
    }
    crew.holds("same: a snapshot that is fetched is that of its source", folder.content(&own) == Some(whole))
}

/// What an earlier fetch has left cannot be read, or is of no use. All else on that disk is well.
pub(super) fn unreadable_part(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[1], OLD)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    outweighs(crew, 3)?;
    crew.world.run_for(WATCH)?;
    let (folder, own) = (crew.folder(SPARE, SNAPSHOTS), crew.snapshots(SPARE).pop().unwrap_or_default());
    crew.closes(SPARE)?;
    let part = format!("{}.tally.part", own.split('.').next().unwrap_or_default());
    folder.put(&part, &vec![1; 300_000]);
    folder.fail_reads(crew.case([true, false]).then_some(part).into_iter().collect());
    outweighs(crew, 12)?;
    crew.world.run_for(2 * MINUTE)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.latest(SPARE).map(drop)
}

/// A new member is killed late in its fetch, and takes over a minute to go through what it has. Its disk is twice as fast as the log.
pub(super) fn restarted(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[1], VARIED)?;
    (0..44).try_for_each(|_| crew.appends(1, Kind::Heavy, 0).map(drop))?;
    (0..10).try_for_each(|_| crew.appends(1, Kind::Plain, 1_000_000).map(drop))?;
    crew.world.run_for(WATCH)?;
    crew.mesh(SPARE)?;
    let folder = crew.folder(SPARE, SNAPSHOTS);
    folder.worsen(0, &DiskFault::Slow(ms(1_200)));
    let end = crew.world.now() + 4 * MINUTE;
    let goes_on = |crew: &mut Crew| {
        crew.holds("healed: a new member gets a snapshot", crew.world.now() < end)?;
        crew.appends(1, Kind::Plain, 24 << 10)?;
        crew.world.run_for(ms(700))
    };
    let has =
        |file: &String| folder.content(file).filter(|_| file.ends_with(".part")).map_or(0, |it| it.len());
    let (_first, late) =
        (crew.begin_to_open(&[SPARE], &|log| log.learner())?, crew.case([3_600_000, 1_000_000]));
    while folder.names().iter().all(|file| has(file) < late) {
        goes_on(crew)?;
    }
    crew.kills(SPARE);
    crew.mesh(SPARE)?;
    let _second = crew.begin_to_open(&[SPARE], &|log| log.learner())?;
    (0..20).try_for_each(|_| goes_on(crew))?;
    let lent = crew.snapshots(1);
    // Now the next one is due.
    (0..6).try_for_each(|_| crew.appends(1, Kind::Plain, 1_000_000).map(drop))?;
    while !has_snapshot(crew, SPARE, 1) {
        crew.equal("lent: the leader stays with its snapshot", &crew.snapshots(1), &lent)?;
        goes_on(crew)?;
    }
    Ok(())
}

/// The disk of a voter hangs, or it cannot read its snapshots at its start. The one that is to take its place has no room for the records behind the leader's snapshot.
pub(super) fn replaced(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(2)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&VOTERS)?;
    let restarts = crew.case([false, true]);
    if restarts {
        crew.closes(3)?;
        crew.folder(3, SNAPSHOTS).worsen(0, &DiskFault::Errors(1_000_000));
    } else {
        [RECORDS, SNAPSHOTS].into_iter().for_each(|which| crew.folder(3, which).stall());
    }
    outruns(crew)?;
    crew.elects(1)?;
    let _opening = restarts.then(|| crew.begin_to_open(&[3], &|log| log)).transpose()?;
    crew.world.run_for(WATCH)?;
    (0..25).try_for_each(|_| crew.floods(1))?;
    crew.mesh(SPARE)?;
    has_small_disk(crew, SPARE);
    let _opening = crew.begin_to_open(&[SPARE], &|log| log.when_full(WhenFull::Trim))?;
    // The call itself also waits for the one that has not read its snapshots.
    let (log, ids) = (crew.log(1), [1, 2, SPARE].map(|node| crew.id(node)));
    let _call = crew.begins(1, async move { log.members(ids).await });
    crew.shows(1, "asked: the voters are named", 3 * MINUTE, &|it| {
        it.voters().all(|it| ids.contains(&it)) && it.voters().count() == 3
    })
}

/// Only the leader has the old state, and it has not taken the snapshot of the update. The learner hangs, or is gone by then.
pub(super) fn given_back(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(3)?;
    crew.compute(&[1, 2], OLD)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.trim(&VOTERS)?;
    crew.folder(SPARE, RECORDS).stall();
    outruns(crew)?;
    crew.elects(2)?;
    crew.install(&[1], NEW)?;
    (0..2).try_for_each(|_| crew.trim(&[1, 3]))?;
    crew.closes(1)?;
    if crew.case([false, true]) {
        crew.kills(SPARE);
    }
    crew.open(&[1])?;
    crew.patience = 3 * MINUTE;
    crew.compute(&[1], OLD)
}

/// A learner computes nothing, and hangs at the note of another fold. It keeps everything, or trims.
pub(super) fn back_beside_bystander(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&VOTERS, OLD)?;
    let keep = crew.case([ALL, KEEP]);
    crew.open_as(&[SPARE], &|log| log.learner().keep(keep))?;
    crew.trim(&VOTERS)?;
    crew.install(&[1], NEW)?;
    crew.trim(&VOTERS)?;
    crew.world.run_for(WATCH)?;
    [RECORDS, SNAPSHOTS].into_iter().for_each(|which| crew.folder(SPARE, which).stall());
    let log = crew.log(3);
    let call = crew.mesh(3)?.channel("news").on(&log).open();
    let _channel = crew.does(3, "events: a channel opens", call)?;
    crew.world.run_for(WATCH)?;
    crew.closes(1)?;
    crew.open(&[1])?;
    crew.patience = 3 * MINUTE;
    crew.compute(&[1], OLD)
}

/// A voter cannot read its newest snapshot, and later takes no records. The spare has waited for that snapshot in vain, and is well all the same.
pub(super) fn spare(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    crew.open_as(&VOTERS, &|log| log.when_full(WhenFull::StepAside))?;
    crew.elects(1)?;
    crew.compute(&[3], OLD)?;
    crew.open(&[SPARE])?;
    crew.trim(&VOTERS)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.account(3)?;
    crew.cuts(3, true);
    crew.rests(3)?;
    crew.world.run_for(ms(300))?;
    crew.folder(3, SNAPSHOTS).fail_reads(crew.snapshots(3).into_iter().collect());
    crew.cuts(3, false);
    let between = crew.case([WATCH, MINUTE + WATCH]);
    crew.world.run_for(between)?;
    crew.folder(3, RECORDS).worsen(0, &DiskFault::Full);
    crew.floods(1)?;
    let [old, new] = [3, SPARE].map(|node| crew.id(node));
    crew.shows(1, "full: a spare that is well takes the vote", MINUTE, &|it| {
        it.voters().any(|voter| voter == new) && it.voters().all(|voter| voter != old)
    })
}

/// The leader computes no state, and needs more than a minute for a snapshot. The learner hangs, or is gone by then.
pub(super) fn slow_leader(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(2)?;
    crew.compute(&[3], OLD)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.trim(&VOTERS)?;
    [RECORDS, SNAPSHOTS].into_iter().for_each(|which| crew.folder(SPARE, which).stall());
    outruns(crew)?;
    crew.elects(1)?;
    crew.folder(1, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(4_000)));
    if crew.case([false, true]) {
        crew.kills(SPARE);
    }
    let due = outweighs(crew, 3)?;
    let end = crew.world.now() + 6 * MINUTE;
    while !has_snapshot(crew, 1, due) {
        crew.holds("healed: a slow leader gets a snapshot", crew.world.now() < end)?;
        crew.appends(1, Kind::Plain, 200)?;
        crew.world.run_for(ms(5_000))?;
    }
    Ok(())
}

/// A new learner has no room for the snapshot. Its slow disk takes long for each try, or its program opens the log anew each 30 s. A full one needs the next snapshot of the leader, which
/// takes some seconds to fetch that.
pub(super) fn keeps_trying(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(2)?;
    crew.compute(&[1], OLD)?;
    let is_slow = crew.case([false, true]);
    (0..6).try_for_each(|_| crew.appends(1, Kind::Heavy, 0).map(drop))?;
    (0..20).try_for_each(|_| crew.floods(1))?;
    crew.open_as(&[SMALL], &|log| log.learner().when_full(WhenFull::Trim))?;
    Disk::share(&[RECORDS, SNAPSHOTS, STATE].map(|which| crew.folder(SMALL, which)).each_ref(), 5 << 20);
    crew.world.run_for(WATCH)?;
    crew.folder(2, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(400)));
    crew.mesh(SPARE)?;
    crew.folder(SPARE, SNAPSHOTS).resize(if is_slow { 540 << 10 } else { 300 << 10 });
    if is_slow {
        crew.folder(SPARE, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(1_500)));
    }
    let (mesh, patience) = (crew.mesh(SPARE)?, if is_slow { 60 * MINUTE } else { MINUTE / 2 });
    let _opening = crew.begins(SPARE, async move {
        while !matches!(rt::timeout(patience, mesh.log(LOG).keep(KEEP).learner().open()).await, Ok(Ok(_))) {}
    });
    crew.world.run_for(WATCH)?;
    let end = crew.world.now() + MINUTE;
    while !crew.status(SMALL)?.is_full {
        crew.holds("error: the small disk fills", crew.world.now() < end)?;
        crew.floods(1)?;
    }
    (0..3).try_for_each(|_| crew.floods(1))?;
    let last = crew.log(1).last();
    crew.shows(SMALL, "room: a full learner goes on", 5 * MINUTE, &|it| !it.is_full && it.committed >= last)
}
