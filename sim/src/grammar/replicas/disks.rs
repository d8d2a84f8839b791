//! The files of the copies, read from outside as `docs/protocol/log.md` and `replica.md` describe them: to damage a record where the log
//! can bear it, and to see what no call shows.

use std::collections::BTreeSet;
use std::mem::replace;
use std::ops::Range;
use std::path::Path;

use net_proto::bus::mesh::Image;
use net_proto::codec::Reader;

use super::commits::{Commit, HEADER, commits, most, oldest};
use super::kept::{Mark, numbers, remembers};
use super::stacked::{BUS, CHANNEL};
use super::truth::{Phase, Truth};
use super::work::{HEAVY, KEEP, Work};
use crate::disk::Disk;
use crate::grammar::work::{Verdict, ms};
use crate::world::World;

/// The file that says how far the others have reached.
const NOTE: &str = "reached";
/// Most bytes of records on a member that trims, while nothing is wrong: beside those that it keeps it has one more file, those since the
/// last snapshots, and what a file has grown ahead.
const ROOM: u64 = 6 * KEEP;

pub(super) fn is_copy(folder: &Path) -> bool {
    folder.parent().is_some_and(|it| it.ends_with("net-logs"))
}

fn path(disk: u32) -> String {
    format!("disk-{disk}/net-logs/orders")
}

pub(super) fn folder(world: &World, node: u32, disk: u32) -> Disk {
    world.disk(node, path(disk))
}

/// The one with the snapshots that a node passes on, on its first disk.
pub(super) fn snapshots(world: &World, node: u32) -> Disk {
    world.disk(node, path(0) + "/snapshots")
}

/// The files in that folder to which the next snapshots of its folds are fetched.
pub(super) fn parts(snapshots: &Disk) -> BTreeSet<String> {
    let part = |file: &String| {
        let mut words = file.split('.');
        Some(format!("{}.{}.part", words.next()?, words.next()?))
    };
    snapshots.names().iter().filter_map(part).collect()
}

/// The folders of each node, on its first disk and on its second.
pub(super) fn folders(world: &World, nodes: u32) -> Vec<[Disk; 2]> {
    (0..nodes).map(|node| [0, 1].map(|disk| folder(world, node, disk))).collect()
}

/// The files with records: name and content.
pub(super) fn files(disk: &Disk) -> Vec<(String, Vec<u8>)> {
    let names = disk.names().into_iter().filter(|name| name.starts_with('0'));
    names.filter_map(|name| disk.content(&name).map(|bytes| (name, bytes))).collect()
}

/// Turns a bit over in records that all copies have, and that this one's disk calls committed. Once in a run: so one copy is left if
/// another one is lost.
pub(super) fn rot(world: &World, truth: &Truth, node: u32) {
    if !truth.all(|it| !it.is_damaged) {
        return;
    }
    let disk = folder(world, node, truth.of(node, |it| it.disk));
    for (name, mut bytes) in files(&disk) {
        let mut durable = commits(&bytes);
        durable.pop();
        let settled = durable.iter().rev().find_map(Commit::applied).unwrap_or(0).min(truth.read_by_all());
        if let Some(commit) = durable.iter().rfind(|commit| commit.is_plain() && commit.end <= settled + 1) {
            bytes[commit.offset + HEADER] ^= 1;
            disk.put(&name, &bytes);
            truth.of(node, |it| it.is_damaged = true);
            return;
        }
    }
}

/// Turns a bit over in each commit that `is_hit`, of those with records up to `last` that the disk calls committed. Answers their positions.
pub(super) fn ruin(disk: &Disk, last: u64, mut is_hit: impl FnMut(&Range<u64>) -> bool) -> Vec<Range<u64>> {
    let mut damaged = Vec::new();
    for (name, mut bytes) in files(disk) {
        let mut durable = commits(&bytes);
        durable.pop();
        let settled = durable.iter().rev().find_map(Commit::applied).unwrap_or(0).min(last);
        for commit in durable.iter().filter(|commit| commit.is_plain() && commit.end <= settled + 1) {
            let count: u64 = commit.content.runs.iter().map(|run| u64::from(run.len())).sum();
            let positions = commit.end - count..commit.end;
            if is_hit(&positions) {
                bytes[commit.offset + HEADER] ^= 1;
                damaged.push(positions);
            }
        }
        disk.put(&name, &bytes);
    }
    damaged
}

/// Turns a bit over in each snapshot of a copy, and of its folds. Once in a run, and not after a disk was lost: two members have had each.
pub(super) fn rot_snapshots(world: &World, truth: &Truth, node: u32) {
    if !truth.all(|it| !it.is_damaged && it.disk == 0) {
        return;
    }
    spoil_snapshots(world, truth, node);
}

/// The same, whatever the others have.
pub(super) fn spoil_snapshots(world: &World, truth: &Truth, node: u32) {
    truth.of(node, |it| it.is_damaged = true);
    for within in ["snapshots", "fold-sum", "fold-list", "fold-spare", "fold-netdb"] {
        let disk = world.disk(node, format!("{}/{within}", path(truth.of(node, |it| it.disk))));
        for name in disk.names() {
            let mut bytes = disk.content(&name).unwrap_or_default();
            let middle = bytes.len() / 2;
            if let Some(byte) = bytes.get_mut(middle) {
                *byte ^= 1;
                disk.put(&name, &bytes);
            }
        }
    }
}

/// Gives a node's second disk the older half of the commits in its first file, and the note which shows that there were more.
/// `None`: there are too few, and it stays empty.
pub(super) fn cut_back(world: &World, node: u32) -> Option<()> {
    let old = folder(world, node, 0);
    let (note, (name, bytes)) = (old.content(NOTE)?, files(&old).into_iter().min()?);
    let reached = Reader::new(note.get(4..)?).u64("end").ok()? as usize;
    let mut noted = commits(&bytes);
    noted.retain(|commit| commit.offset < reached);
    let end = noted.get((noted.len() / 2).max(2))?.offset;
    let new = folder(world, node, 1);
    new.put(&name, &bytes[..end]);
    new.put(NOTE, &note);
    Some(())
}

/// Gives a node's second disk the copy as it is now, if that is sound and the first backup.
pub(super) fn back_up(world: &World, truth: &Truth, node: u32) {
    if truth
        .of(node, |it| it.disk > 0 || it.has_backup || it.reached.is_none() || it.may_fail || it.is_damaged)
    {
        return;
    }
    for within in ["", "/snapshots"] {
        let [old, new] = [0, 1].map(|disk| world.disk(node, path(disk) + within));
        for name in old.names() {
            new.put(&name, &old.content(&name).unwrap_or_default());
        }
    }
    truth.of(node, |it| it.has_backup = true);
}

/// Fails the run if somebody led before a majority had its vote on disk. Only where all commits can still be read.
pub(super) fn recount(world: &mut World, nodes: u32, truth: &Truth) {
    let mut all: Vec<(u32, Mark)> = Vec::new();
    for node in 0..nodes {
        for disk in 0..=truth.of(node, |it| it.disk) {
            for (_, bytes) in files(&folder(world, node, disk)) {
                // Before the copy has a record of its term.
                let of = |it: &Commit| Some((node, Mark::of(it).filter(|mark| mark.last.0 < mark.term)?));
                all.extend(commits(&bytes).iter().filter_map(of));
            }
        }
    }
    let count = |own: &Mark| {
        let votes = all.iter().filter(|(_, it)| (it.term, it.vote) == (own.term, own.copy));
        votes.map(|(_, it)| it.copy).collect::<BTreeSet<u64>>().len()
    };
    let stood = || all.iter().filter(|(node, it)| it.vote == it.copy && truth.has_led(*node, it.term));
    for (node, own) in stood() {
        // A copy that stood in vain may be lost, and its successor be elected in the same term.
        if !stood().any(|(of, it)| (of, it.term) == (node, own.term) && 2 * count(it) > it.voters) {
            let votes = count(own);
            let what = format!("votes: it led in term {} with {votes} of {} on disk", own.term, own.voters);
            world.fail(Some(*node), what);
        }
    }
}

/// The term and the vote that this copy would have, if the power failed now.
pub(super) fn last_vote(disk: &Disk, copy: u64) -> Option<(u64, u64)> {
    let newest = |file: &[u8]| Mark::all(file).find(|it| it.copy == copy).map(|it| (it.term, it.vote));
    disk.find_synced(|name, file| name.starts_with('0').then(|| newest(file)).flatten())
}

/// Whom a copy has voted for in this term, and the place of its last record then.
pub(super) fn ballot(disk: &Disk, copy: u64, term: u64) -> Option<(u64, (u64, u64))> {
    let has_voted = |it: &Mark| it.copy == copy && it.term == term && it.vote != 0;
    let first = |file: &[u8]| Mark::all(file).take_while(has_voted).last().map(|it| (it.vote, it.last));
    disk.find_synced(|name, file| name.starts_with('0').then(|| first(file)).flatten())
}

/// The term of the record that a copy would have at this position, if the power failed now and left it in `term`. `copy` is a follower;
/// `None` is whichever has stood in that term.
pub(super) fn term_at(disk: &Disk, copy: Option<u64>, term: u64, position: u64) -> Option<u64> {
    let mark =
        disk.find_synced(|name, file| name.starts_with('0').then(|| Mark::all(file).next()).flatten())?;
    if mark.term != term || mark.copy != copy.unwrap_or(mark.vote) || position <= mark.ends[0].1 {
        return None;
    }
    let behind = if copy.is_some() { mark.last.0 } else { term };
    Some(mark.ends.iter().find(|(_, end)| position <= *end).map_or(behind, |(term, _)| *term))
}

pub(super) fn is_named(snapshot: &str) -> bool {
    !snapshot.ends_with(".part") && !snapshot.ends_with(".new")
}

/// A file that stands in for records, though a loss of power could still harm it.
fn unsynced(disk: &Disk, stands_in: impl Fn(&str) -> bool) -> Option<String> {
    disk.names()
        .into_iter()
        .filter(|name| stands_in(name))
        .find(|name| disk.content(name) != disk.find_synced(|it, bytes| (it == name).then(|| bytes.to_vec())))
}

/// The fold of which a file has a snapshot, and how far that goes.
fn snapshot_in(file: &str) -> Option<(&str, u64)> {
    let [_, fold, through, form] = file.split('.').collect::<Vec<_>>()[..] else { return None };
    form.contains('-').then_some(fold).zip(u64::from_str_radix(through, 16).ok())
}

/// Whether a snapshot of this fold has the records before that position.
fn covers(snapshots: &Disk, fold: &str, first: u64) -> bool {
    let reaches = |(name, through): (&str, u64)| name == fold && through + 1 >= first;
    snapshots.find_synced(|file, _| snapshot_in(file).is_some_and(reaches).then_some(())).is_some()
}

/// Whether the snapshots of a copy stand in for all that any copy has removed.
pub(super) fn covers_all(world: &World, work: &Work, truth: &Truth, node: u32) -> bool {
    let path = |node| path(truth.of(node, |it| it.disk));
    let first = (0..work.nodes).filter_map(|it| oldest(&world.disk(it, path(it)))).max().unwrap_or(1);
    let snapshots = |node| world.disk(node, path(node) + "/snapshots");
    let files: Vec<String> = (0..work.nodes).flat_map(|it| snapshots(it).names()).collect();
    files.iter().filter_map(|file| snapshot_in(file)).all(|(fold, _)| covers(&snapshots(node), fold, first))
}

/// Whether each state has all records of a call or none: a copy that is recovered may go on from its snapshot alone. Events are in no
/// such calls.
fn are_whole(snapshots: &Disk, truth: &Truth) -> Verdict {
    let torn = snapshots.find_synced(|file, _| {
        let (fold, through) = snapshot_in(file).filter(|(fold, _)| !fold.starts_with("events-"))?;
        let what =
            || format!("whole: a snapshot of `{fold}` ends at {through}, amid the records of one call");
        truth.is_amid_call(through).then(what)
    });
    torn.map_or(Ok(()), Err)
}

/// Whether a copy may begin at this position, even if the power failed now. `is_new`: it has just come to.
fn may_begin(world: &World, work: &Work, (node, disk): (u32, u32), first: u64, is_new: bool) -> Verdict {
    let has = |node, disk, fold: &str| covers(&world.disk(node, path(disk) + "/snapshots"), fold, first);
    let events = (work.is_stacked && is_new).then(|| Image::fold(CHANNEL));
    let bus = (work.has_workers && is_new).then(|| Image::fold(BUS));
    let (spare, db) = (work.has_spare.then_some("spare"), work.is_stacked.then_some("netdb"));
    for fold in
        [Some("sum"), Some("list"), spare, db, events.as_deref(), bus.as_deref()].into_iter().flatten()
    {
        if !has(node, disk, fold) {
            return Err(format!(
                "covered: the copy begins at {first}, and no snapshot of `{fold}` goes so far"
            ));
        }
        let is_shared = || (0..work.nodes).any(|it| it != node && (has(it, 0, fold) || has(it, 1, fold)));
        if is_new && work.least >= 3 && !is_shared() {
            return Err(format!(
                "covered: the copy begins at {first}, and only its own `{fold}` goes so far"
            ));
        }
    }
    if is_new && most(&folder(world, node, disk), Commit::applied) + 1 < first {
        return Err(format!(
            "covered: the copy begins at {first}, and does not say that the rest is committed"
        ));
    }
    Ok(())
}

/// From now on fails the run if a copy has removed records, and a loss of power would leave it without what stands in for them. Few crashes hit
/// such a moment, and then the others make up for it. `looks`: at the last look at each machine, where its copy began, and how many
/// operations its disks had done.
pub(super) fn guard(world: &mut World, work: Work, truth: Truth, mut looks: Vec<(u64, u64)>) {
    // After damage, copies go on with the best snapshots that they can get.
    if !truth.all(|it| !it.is_damaged) {
        return;
    }
    for (node, (before, done)) in (0..).zip(&mut looks) {
        if replace(done, world.disk_operations(node)) == *done {
            continue;
        }
        let disk = truth.of(node, |it| it.disk);
        // The next one mostly replaces it before the power fails.
        let unsynced = world.disk(node, path(disk) + "/snapshots").unsynced();
        if let Some(name) = unsynced.iter().find(|name| is_named(name)) {
            world.fail(Some(node), format!("durable: the snapshot {name} has its name, and is not synced"));
        }
        // A copy that is recovered is the only voter, and gets other records.
        let is_alone = truth.is(Phase::Recovery(node)) || truth.is(Phase::Recovered);
        if !is_alone && let Err(what) = are_whole(&world.disk(node, path(disk) + "/snapshots"), &truth) {
            world.fail(Some(node), what);
        }
        let Some(first) = oldest(&folder(world, node, disk)).filter(|first| *first > 1) else { continue };
        let is_new = replace(before, first) != first && !is_alone;
        if let Err(what) = may_begin(world, &work, (node, disk), first, is_new) {
            world.fail(Some(node), what);
        }
    }
    world.at(world.now() + ms(1), move |world| guard(world, work, truth, looks));
}

/// What the files with records take.
fn size(disk: &Disk) -> u64 {
    let mut bytes = 0;
    disk.find_synced(|name, file| {
        bytes += if name.starts_with('0') { file.len() as u64 } else { 0 };
        None::<()>
    });
    bytes
}

/// Whether a copy has no records up to this position, not too many others, and one snapshot of each fold.
pub(super) fn has_trimmed(world: &World, work: &Work, truth: &Truth, node: u32, position: u64) -> bool {
    let disk = truth.of(node, |it| it.disk);
    let (records, mut folds) = (folder(world, node, disk), BTreeSet::new());
    let second = |file: &str, _: &[u8]| {
        (is_named(file) && !folds.insert(file.split('.').nth(1)?.to_owned())).then_some(())
    };
    // No snapshot is due before the records take as much as the last one did, and a fold keeps those behind the older of its two.
    let room = if work.is_heavy { ROOM + HEAVY } else { ROOM };
    oldest(&records) > Some(position)
        && size(&records) <= room
        && world.disk(node, path(disk) + "/snapshots").find_synced(second).is_none()
}

/// What takes the room of a copy.
pub(super) fn stock(world: &World, truth: &Truth, node: u32) -> String {
    let disk = truth.of(node, |it| it.disk);
    let (records, beside) = (folder(world, node, disk), world.disk(node, path(disk) + "/snapshots"));
    let len = |name: &str| beside.content(name).map_or(0, |bytes| bytes.len());
    let snapshots = Vec::from_iter(beside.names().iter().map(|name| format!("{name}, {} bytes", len(name))));
    format!("{} bytes from {:?} on, and {snapshots:?}", size(&records), oldest(&records))
}

/// Whether it has as much as it is to keep, unless it has had to begin anew behind this position.
pub(super) fn keeps_enough(world: &World, truth: &Truth, node: u32, position: u64) -> Verdict {
    let records = folder(world, node, truth.of(node, |it| it.disk));
    let bytes = size(&records);
    if bytes < KEEP && oldest(&records) > Some(position.max(most(&records, Commit::gone)) + 1) {
        return Err(format!("room: it keeps only {bytes} bytes"));
    }
    Ok(())
}

/// Whether the records are gone of which the readers of a copy were told so.
fn has_removed(world: &World, truth: &Truth, node: u32) -> Verdict {
    let (disk, expired) = truth.of(node, |it| (it.disk, it.expired));
    let records = folder(world, node, disk);
    let first = oldest(&records).unwrap_or(0).max(most(&records, Commit::gone) + 1);
    if expired > first {
        return Err(format!(
            "kept: a reader is told that all before {expired} is gone, and the copy begins at {first}"
        ));
    }
    Ok(())
}

/// Fails the run if a copy gave up its vote though its disk has kept all that was synced, or kept it though commits are lost.
/// Each rarely does harm, but the marks show it.
pub(super) fn audit(world: &mut World, work: &Work, truth: &Truth) {
    for node in 0..work.nodes {
        if let Err(what) = has_removed(world, truth, node) {
            world.fail(Some(node), what);
        }
        let mut before = BTreeSet::new();
        for disk in 0..=truth.of(node, |it| it.disk) {
            let all = files(&folder(world, node, disk));
            let (numbers, is_cut_back) =
                (numbers(&all), disk > 0 && truth.of(node, |it| it.is_cut_back || it.has_backup));
            // Who trims may have removed all commits with the old number from this disk, but not from the one before.
            if is_cut_back && !numbers.is_empty() && numbers.is_subset(&before) {
                world.fail(Some(node), "renewed: a copy that has lost commits went on as the same one");
            } else if !is_cut_back && numbers.len() > 1 {
                world.fail(Some(node), "renewed: a copy that has lost nothing went on as a new one");
            }
            before = numbers;
            if let Err(what) = remembers(&all, false) {
                world.fail(Some(node), what);
            }
            if let Some(name) = unsynced(&world.disk(node, path(disk) + "/snapshots"), is_named) {
                world.fail(Some(node), format!("durable: the snapshot {name} is not synced"));
            }
            // Nobody tries a patch again that the disk has refused.
            let is_patch = |name: &str| name.starts_with("patch-") && truth.of(node, |it| !it.may_fail);
            if let Some(name) = unsynced(&folder(world, node, disk), is_patch) {
                world.fail(Some(node), format!("durable: {name} is not synced"));
            }
        }
    }
}
