//! A simulated disk behind the storage effect. It forgets what was not synced when the power fails,
//! and can be made worse: writes that are lost, torn or misdirected, errors, no room, bits that turn
//! over, slowness. Every operation takes a time that is drawn.
//!
//! The *medium* is what survives; the *view* is what reads see (a page cache). Torn writes and any
//! subset of unsynced changes show only after a crash.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use net_proto::storage::{Storage, StoreError, StoreOp, StoreResult, Stored, Ticket};
use net_proto::time::{Duration, Instant, nanos};
use net_shell::runtime::Timer;
use net_shell::storage::{Change, check_folder, check_name, files_of, names_in};

use crate::keyed::{Domain, below, chance, draw, mix};
use crate::plan::{DiskFault, aim};

/// What the medium writes at once, in bytes.
pub const SECTOR: usize = 512;
/// Largest file, in bytes.
const MAX_FILE: u64 = 1 << 30;
/// How long operations take before faults make them slower: of a million so many take less than so many
/// nanoseconds, and between two of these lines times are even. A sync on a busy machine has such a tail.
const TIMES: [(u64, u64); 6] = [
    (0, 20_000),
    (500_000, 200_000),
    (900_000, 3_000_000),
    (990_000, 8_000_000),
    (999_000, 40_000_000),
    (1_000_000, 250_000_000),
];

/// What is decided about an operation. Each decision has its own draw, by the operation's number: so a fault that is
/// over changes nothing that comes later.
#[derive(Clone, Copy)]
enum Chance {
    Time = 1,
    Error,
    Lost,
    Astray,
    Place,
    Torn,
    TornAt,
    Kept,
    Rot,
    Late,
    Scattered,
    Anyway,
    Undone,
}

/// The bytes of a file. An [image](Image) shares them until they change.
pub(crate) type Shared = Arc<Vec<u8>>;

#[derive(Clone, Debug, Default)]
struct Inode {
    /// That of the operation which has made it; 0 if it was put there.
    number: u64,
    /// The youngest holder that has opened it.
    opener: u64,
    medium: Shared,
    view: Shared,
    /// Not durable yet, in order, with the numbers of their operations.
    changes: Vec<(u64, Change)>,
    /// The length that a full disk has room for. What a sync that failed has written does not add to it.
    room: usize,
}

/// A rename or a removal that has failed, and shows all the same. Its folder is not synced.
#[derive(Debug)]
struct Unsettled {
    /// That of its operation.
    number: u64,
    /// The file that it has replaced or removed, and what that had.
    name: String,
    was: Option<Inode>,
    /// The former name of the one that has replaced it.
    from: Option<String>,
}

#[derive(Debug)]
struct Medium {
    seed: u64,
    key: u64,
    /// Whose it is, if a machine's.
    machine: Option<u32>,
    /// Operations that were asked for,
    asked: u64,
    /// and those that happened.
    done: u64,
    files: BTreeMap<String, Inode>,
    /// In order.
    unsettled: Vec<Unsettled>,
    locks: BTreeMap<String, u64>,
    holders: u64,
    /// Rises with every crash: handles from before are dead.
    life: u64,
    faults: BTreeMap<usize, DiskFault>,
    /// What the next operation takes longer.
    delay: Duration,
    /// While no operation ends: who waits for one, by the number of its holder.
    stalled: Option<BTreeMap<u64, Waker>>,
    /// Files whose next sync fails.
    doomed: BTreeSet<String>,
    /// Files of which no read succeeds.
    unreadable: BTreeSet<String>,
    lacks_handles: bool,
    /// See [`Disk::be_spiteful`].
    is_spiteful: bool,
    injured: u64,
    /// The files that somebody has [put](Disk::put) there.
    altered: BTreeSet<String>,
    /// Those whose changes were synced since somebody has [asked](Disk::fresh).
    fresh: BTreeSet<String>,
    /// See [`Disk::overtaken`].
    overtaken: Option<String>,
    /// Most bytes in files.
    size: u64,
    /// Others whose files take the same room.
    beside: Vec<Weak<Mutex<Self>>>,
    /// If somebody has asked for them.
    images: Option<Vec<Image>>,
}

/// The parts of a write that lie in one sector each, with their offsets.
fn sectors(offset: usize, data: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let (first, rest) = data.split_at(data.len().min(SECTOR - offset % SECTOR));
    std::iter::once((offset, first)).chain((offset + first.len()..).step_by(SECTOR).zip(rest.chunks(SECTOR)))
}

/// What may have happened of an operation that has failed.
fn part_of(op: StoreOp, luck: u64) -> Option<StoreOp> {
    match op {
        StoreOp::Write { file, offset, mut data } => {
            let parts = || sectors(offset as usize % SECTOR, &data).map(|(_, part)| part.len());
            let len = parts().take(below(luck, parts().count() as u64) as usize).sum();
            data.truncate(len);
            (len > 0).then_some(StoreOp::Write { file, offset, data })
        }
        StoreOp::Rename { .. } | StoreOp::Remove { .. } => Some(op),
        _ => None,
    }
}

/// What was synced of each file just before one was made, or a task removed one.
#[derive(Debug)]
pub(crate) struct Image {
    pub files: BTreeMap<String, Shared>,
    /// That one. It is among the files only if it was removed.
    pub name: String,
}

impl Medium {
    fn used(&self) -> u64 {
        self.files.values().map(|file| file.view.len() as u64).sum()
    }

    fn free(&self) -> u64 {
        let beside: u64 =
            self.beside.iter().filter_map(Weak::upgrade).map(|it| Disk(it).medium().used()).sum();
        self.size.saturating_sub(self.used() + beside)
    }

    fn draw(&self, what: Chance, number: u64) -> u64 {
        draw(self.seed, Domain::Disk, mix(self.key) ^ what as u64, number)
    }

    /// A file is about to be opened, or removed.
    fn take_image(&mut self, name: &str, is_removed: bool) {
        if let Some(images) = self.images.as_mut().filter(|_| self.files.contains_key(name) == is_removed) {
            let files = self.files.iter().map(|(name, inode)| (name.clone(), inode.medium.clone())).collect();
            images.push(Image { files, name: name.into() });
        }
    }

    /// Syncs a file. One that failed writes any part, and forgets the rest: another sync does not write it either.
    fn sync(&mut self, file: &str, failed: bool) {
        let Some(mut inode) = self.files.remove(file) else { return };
        if failed {
            self.fresh.remove(file);
        } else if !inode.changes.is_empty() && !self.fresh.contains(file) {
            self.fresh.insert(file.into());
        }
        for (number, change) in std::mem::take(&mut inode.changes) {
            if !failed || chance(self.draw(Chance::Kept, number), 500_000) {
                change.apply(Arc::make_mut(&mut inode.medium));
            }
        }
        if !failed {
            inode.room = inode.medium.len();
        }
        self.files.insert(file.into(), inode);
    }

    /// What would undo this operation, if it changes a name.
    fn undoing(&self, op: &StoreOp) -> Option<Unsettled> {
        let (name, from) = match op {
            StoreOp::Rename { from, to } => (to.clone(), Some(from.clone())),
            StoreOp::Remove { file } => (file.clone(), None),
            _ => return None,
        };
        Some(Unsettled { number: self.done, was: self.files.get(&name).cloned(), name, from })
    }

    /// The power has failed. Names reach the medium in order, as in a journal, so the last changes are undone.
    fn undo_names(&mut self) {
        while let Some(Unsettled { number, name, was, from }) = self.unsettled.pop()
            && chance(self.draw(Chance::Undone, number), 500_000)
        {
            let renamed = self.files.remove(&name);
            self.files.extend(from.zip(renamed).into_iter().chain(was.map(|was| (name, was))));
        }
        self.unsettled.clear();
    }

    /// Whether a fault hits the operation that happens now.
    fn hits(&mut self, what: Chance, pick: impl Fn(&DiskFault) -> Option<u32>) -> bool {
        let ppm = self.faults.values().filter_map(pick).max();
        let hit = ppm.is_some_and(|ppm| chance(self.draw(what, self.done), ppm));
        self.injured += u64::from(hit);
        hit
    }
}

/// A disk. It outlives the handles that are opened on it, and crashes.
#[derive(Clone, Debug)]
pub struct Disk(Arc<Mutex<Medium>>);

/// One process that uses a disk: what it opened, what is poisoned for it.
#[derive(Debug)]
pub struct Holder {
    disk: Disk,
    number: u64,
    life: u64,
    /// With the number of the file that had this name then.
    open: BTreeMap<String, u64>,
    poisoned: BTreeSet<String>,
}

impl Disk {
    /// An empty disk, whose chances are keyed by `seed` and `key`.
    pub fn new(seed: u64, key: u64) -> Self {
        Self(Arc::new(Mutex::new(Medium {
            seed,
            key,
            machine: None,
            asked: 0,
            done: 0,
            files: BTreeMap::new(),
            unsettled: Vec::new(),
            locks: BTreeMap::new(),
            holders: 0,
            life: 0,
            faults: BTreeMap::new(),
            delay: Duration::ZERO,
            stalled: None,
            doomed: BTreeSet::new(),
            unreadable: BTreeSet::new(),
            lacks_handles: false,
            is_spiteful: false,
            injured: 0,
            altered: BTreeSet::new(),
            fresh: BTreeSet::new(),
            overtaken: None,
            size: u64::MAX,
            beside: Vec::new(),
            images: None,
        })))
    }

    /// The same disk in a machine.
    pub(crate) fn of(self, machine: u32) -> Self {
        self.medium().machine = Some(machine);
        self
    }

    fn medium(&self) -> MutexGuard<'_, Medium> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A holder, like a process that starts. The caller says when operations happen.
    pub fn hold(&self) -> Holder {
        let mut medium = self.medium();
        medium.holders += 1;
        Holder {
            disk: self.clone(),
            number: medium.holders,
            life: medium.life,
            open: BTreeMap::new(),
            poisoned: BTreeSet::new(),
        }
    }

    /// A [`Storage`] on this disk whose operations complete when `timer` says that their time has come.
    pub fn open(&self, clock: impl Fn() -> Instant + Send + 'static, timer: Box<dyn Timer>) -> DiskStorage {
        DiskStorage::new(self.hold(), Some((Box::new(clock), timer)))
    }

    /// A [`Storage`] on this disk whose operations complete at once.
    pub fn open_at_once(&self) -> DiskStorage {
        DiskStorage::new(self.hold(), None)
    }

    /// From now on its files take at most so many bytes. What is there stays.
    pub fn resize(&self, bytes: u64) {
        self.medium().size = bytes;
    }

    /// From now on the files of these disks take at most so many bytes together, as the folders of one device do.
    pub fn share(disks: &[&Self], bytes: u64) {
        for disk in disks {
            let others = disks.iter().filter(|other| !Arc::ptr_eq(&other.0, &disk.0));
            let mut medium = disk.medium();
            (medium.size, medium.beside) = (bytes, others.map(|other| Arc::downgrade(&other.0)).collect());
        }
    }

    /// How long the next operation takes.
    pub fn latency(&self) -> Duration {
        let mut medium = self.medium();
        let slow = medium.faults.values().filter_map(|f| match f {
            DiskFault::Slow(by) => Some(nanos(*by)),
            _ => None,
        });
        let slow: u64 = slow.sum();
        medium.asked += 1;
        Duration::from_nanos(slow + time(medium.draw(Chance::Time, medium.asked)))
            + std::mem::take(&mut medium.delay)
    }

    /// The next operation takes so much longer, as when the thread that does it stands still.
    pub fn delay_next(&self, by: Duration) {
        self.medium().delay = by;
    }

    /// Whether that has not been asked for yet.
    pub fn will_delay(&self) -> bool {
        !self.medium().delay.is_zero()
    }

    /// No operation of a [`DiskStorage`] ends before [`Self::go_on`], also none that has begun.
    pub fn stall(&self) {
        self.medium().stalled.get_or_insert_default();
    }

    /// Those end whose time has come meanwhile.
    pub fn go_on(&self) {
        let waiting = self.medium().stalled.take();
        waiting.into_iter().flatten().for_each(|(_, waker)| waker.wake());
    }

    /// The next sync of each of these files fails, in the place of those that were named before. Answers which of those are left.
    pub fn fail_syncs(&self, files: BTreeSet<String>) -> BTreeSet<String> {
        std::mem::replace(&mut self.medium().doomed, files)
    }

    /// Each read of these files fails, as at a bad sector, until another file takes that name. Those that were named before can be read again.
    pub fn fail_reads(&self, files: BTreeSet<String>) {
        self.medium().unreadable = files;
    }

    /// The power fails. Of what was not synced any part may have reached the medium; the seed picks
    /// which. All handles are dead, all locks are gone; nothing else happens to a disk that is [powered](DiskFault::Powered).
    pub fn crash(&self) {
        let mut medium = self.medium();
        medium.life += 1;
        medium.locks.clear();
        if medium.faults.values().any(|fault| *fault == DiskFault::Powered) {
            return;
        }
        let torn = medium.faults.values().find_map(|f| match f {
            DiskFault::Torn(ppm) => Some(*ppm),
            _ => None,
        });
        medium.fresh.clear();
        medium.undo_names();
        let mut files = std::mem::take(&mut medium.files);
        for inode in files.values_mut() {
            for (number, change) in std::mem::take(&mut inode.changes) {
                let hit = |what, ppm| chance(medium.draw(what, number), ppm);
                match change {
                    Change::Write { offset, data } if torn.is_some_and(|ppm| hit(Chance::Torn, ppm)) => {
                        // Cut at a sector of the medium, wherever the write began.
                        let sectors = (offset % SECTOR + data.len()).div_ceil(SECTOR) as u64;
                        let end = below(medium.draw(Chance::TornAt, number), sectors) as usize * SECTOR;
                        let kept = end.saturating_sub(offset % SECTOR).min(data.len());
                        medium.injured += 1;
                        if kept > 0 {
                            Change::Write { offset, data: data[..kept].to_vec() }
                                .apply(Arc::make_mut(&mut inode.medium));
                        }
                    }
                    Change::Write { offset, data }
                        if medium.is_spiteful && hit(Chance::Scattered, 500_000) =>
                    {
                        let luck = medium.draw(Chance::TornAt, number);
                        let kept =
                            sectors(offset, &data).filter(|(at, _)| chance(mix(luck ^ *at as u64), 700_000));
                        kept.for_each(|(offset, it)| {
                            Change::Write { offset, data: it.into() }.apply(Arc::make_mut(&mut inode.medium))
                        });
                    }
                    change if hit(Chance::Kept, 500_000) => change.apply(Arc::make_mut(&mut inode.medium)),
                    _ => {}
                }
            }
            inode.view.clone_from(&inode.medium);
            inode.room = inode.medium.len();
        }
        medium.files = files;
    }

    /// From now on it does the worst that a sound disk may. A loss of power leaves any sectors of a write that was not synced. A write that fails
    /// may leave its first sectors; one that finds no room leaves all that fits. A rename or a removal that fails may have happened,
    /// and a loss of power may undo that until the folder is synced: by another one, by a new file, or by the first `Open` of a storage.
    pub fn be_spiteful(&self) {
        self.medium().is_spiteful = true;
    }

    /// Whether no further file can be opened, as in a program that has too many connections.
    pub fn lack_handles(&self, lacks: bool) {
        self.medium().lacks_handles = lacks;
    }

    /// Makes it worse; `number` names the fault.
    pub fn worsen(&self, number: usize, fault: &DiskFault) {
        let mut medium = self.medium();
        if *fault == DiskFault::Rot {
            let bits: u64 = medium.files.values().map(|f| f.medium.len() as u64 * 8).sum();
            if bits == 0 {
                return;
            }
            let mut bit = below(medium.draw(Chance::Rot, number as u64), bits);
            medium.injured += 1;
            for inode in medium.files.values_mut() {
                let here = inode.medium.len() as u64 * 8;
                if bit < here {
                    let (byte, mask) = ((bit / 8) as usize, 1 << (bit % 8));
                    Arc::make_mut(&mut inode.medium)[byte] ^= mask;
                    if let Some(seen) = Arc::make_mut(&mut inode.view).get_mut(byte) {
                        *seen ^= mask;
                    }
                    return;
                }
                bit -= here;
            }
            return;
        }
        medium.faults.insert(number, fault.clone());
    }

    /// Ends a fault. What it did stays.
    pub fn mend(&self, number: usize) {
        self.medium().faults.remove(&number);
    }

    /// What makes its operations fail or wait now, but for a lack of room.
    pub(crate) fn troubles(&self) -> Vec<String> {
        let Medium { faults, stalled, doomed, unreadable, lacks_handles, .. } = &*self.medium();
        let mut all = Vec::from_iter(faults.values().map(|fault| format!("{fault:?}")));
        all.extend(stalled.iter().map(|_| "it hangs".into()));
        all.extend(doomed.iter().map(|file| format!("the next sync of {file} fails")));
        all.extend(unreadable.iter().map(|file| format!("{file} cannot be read")));
        all.extend(lacks_handles.then(|| "no file can be opened".into()));
        all
    }

    /// Bytes for which it has room, if that is limited.
    pub(crate) fn room(&self) -> Option<u64> {
        let medium = self.medium();
        (medium.size < u64::MAX).then(|| medium.free())
    }

    pub(crate) fn operations(&self) -> u64 {
        self.medium().done
    }

    /// How often a fault did something.
    pub fn injured(&self) -> u64 {
        self.medium().injured
    }

    /// What a file shows now.
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        self.medium().files.get(name).map(|inode| inode.view.to_vec())
    }

    /// What [`StoreOp::List`] would answer, in order. No fault hits that, and it counts as no operation.
    pub fn names(&self) -> Vec<String> {
        let mut names = names_in("", self.medium().files.keys());
        names.sort();
        names
    }

    /// Shows `look` the name of each file and what is synced of it, from the last name on, until it finds something. No fault hits that.
    pub fn find_synced<T>(&self, mut look: impl FnMut(&str, &[u8]) -> Option<T>) -> Option<T> {
        self.medium().files.iter().rev().find_map(|(name, inode)| look(name, &inode.medium))
    }

    /// The files that show something else than what is synced of them. No fault hits that.
    pub fn unsynced(&self) -> Vec<String> {
        let medium = self.medium();
        medium.files.iter().filter(|(_, it)| it.view != it.medium).map(|(name, _)| name.clone()).collect()
    }

    /// The first file that a holder has changed after a younger one had opened it.
    pub(crate) fn overtaken(&self) -> Option<String> {
        self.medium().overtaken.clone()
    }

    /// The files that were written to since they were last synced. It compares no bytes.
    pub(crate) fn changed(&self) -> Vec<String> {
        self.medium()
            .files
            .iter()
            .filter(|(_, it)| !it.changes.is_empty())
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The files whose changes were synced since the last call, and that have had no others since.
    pub(crate) fn fresh(&self) -> Vec<String> {
        let mut medium = self.medium();
        let names = std::mem::take(&mut medium.fresh).into_iter();
        names.filter(|name| medium.files.get(name).is_some_and(|it| it.changes.is_empty())).collect()
    }

    /// The images since the last call. Before the first one none are taken.
    pub(crate) fn images(&self) -> Vec<Image> {
        self.medium().images.replace(Vec::new()).unwrap_or_default()
    }

    /// Puts a durable file there.
    pub fn put(&self, name: &str, bytes: &[u8]) {
        self.put_shared(name, Arc::new(bytes.into()));
    }

    /// The same with one of an image.
    pub(crate) fn put_shared(&self, name: &str, bytes: Shared) {
        let inode = Inode { room: bytes.len(), medium: bytes.clone(), view: bytes, ..Inode::default() };
        let mut medium = self.medium();
        medium.files.insert(name.into(), inode);
        medium.altered.insert(name.into());
        medium.unsettled.clear();
    }

    /// Whether that was ever done: then it may lack what was synced.
    pub(crate) fn is_altered(&self) -> bool {
        !self.medium().altered.is_empty()
    }

    /// Whether it was done with this file.
    pub(crate) fn was_put(&self, name: &str) -> bool {
        self.medium().altered.contains(name)
    }
}

/// The names of the folders in a directory of a machine: each is a disk of its own.
pub(crate) fn folders(disks: &BTreeMap<(u32, PathBuf), Disk>, host: u32, dir: &Path) -> Vec<String> {
    let within = disks.keys().filter(|(of, path)| *of == host && path.parent() == Some(dir));
    within.filter_map(|(_, path)| Some(path.file_name()?.to_str()?.into())).collect()
}

/// The nanoseconds that 64 uniform bits are worth.
pub(crate) fn time(draw: u64) -> u64 {
    let part = below(draw, 1_000_000);
    let above = TIMES.partition_point(|(of, _)| *of <= part);
    let ((from, least), (to, most)) = (TIMES[above - 1], TIMES[above]);
    least + (most - least) * (part - from) / (to - from)
}

impl Drop for Holder {
    fn drop(&mut self) {
        let number = self.number;
        self.disk.medium().locks.retain(|_, holder| *holder != number);
    }
}

impl Holder {
    /// Carries out one operation now.
    pub fn run(&mut self, op: StoreOp) -> StoreResult {
        let disk = self.disk.clone();
        let mut medium = disk.medium();
        if medium.life != self.life {
            return Err(StoreError::Io);
        }
        medium.done += 1;
        let failed =
            medium.hits(Chance::Error, |f| if let DiskFault::Errors(ppm) = f { Some(*ppm) } else { None });
        if failed || matches!(&op, StoreOp::Sync { file } if medium.doomed.remove(file)) {
            // A sync that failed says nothing about what reached the medium: the file is poisoned.
            if let StoreOp::Sync { file } = &op
                && self.open.contains_key(file)
            {
                self.poisoned.insert(file.clone());
                medium.sync(file, true);
            }
            if medium.is_spiteful && chance(medium.draw(Chance::Anyway, medium.done), 500_000) {
                let luck = medium.draw(Chance::TornAt, medium.done);
                let undoing = medium.undoing(&op);
                if part_of(op, luck).is_some_and(|part| self.carry_out(&mut medium, part).is_ok()) {
                    medium.unsettled.extend(undoing);
                }
            }
            return Err(StoreError::Io);
        }
        let syncs_names = match &op {
            StoreOp::Open { file, .. } => self.open.is_empty() || !medium.files.contains_key(file),
            op => matches!(op, StoreOp::Rename { .. } | StoreOp::Remove { .. }),
        };
        let result = self.carry_out(&mut medium, op);
        if syncs_names && result.is_ok() {
            medium.unsettled.clear();
        }
        result
    }

    fn carry_out(&mut self, medium: &mut Medium, op: StoreOp) -> StoreResult {
        let full = medium.faults.values().any(|f| *f == DiskFault::Full);
        match op {
            StoreOp::Open { file, exclusive, .. } => {
                check_name(&file)?;
                if self.poisoned.contains(&file) {
                    return Err(StoreError::Poisoned);
                }
                if medium.lacks_handles && !self.open.contains_key(&file) {
                    return Err(StoreError::NoHandle);
                }
                if full && !medium.files.contains_key(&file) {
                    medium.injured += 1;
                    return Err(StoreError::Full);
                }
                if exclusive {
                    let holder = *medium.locks.entry(file.clone()).or_insert(self.number);
                    if holder != self.number {
                        return Err(StoreError::Locked);
                    }
                }
                medium.take_image(&file, false);
                let new = Inode { number: medium.done, ..Inode::default() };
                let inode = medium.files.entry(file.clone()).or_insert(new);
                inode.opener = inode.opener.max(self.number);
                self.open.insert(file, inode.number);
                Ok(Stored::Opened { len: inode.view.len() as u64 })
            }
            StoreOp::Write { file, offset, mut data } => {
                let file = self.changes(medium, file)?;
                // What a file has already it keeps.
                let end = offset.saturating_add(data.len() as u64);
                let len = medium.files.get(&file).map_or(0, |inode| inode.view.len() as u64);
                let grows = end > len;
                // Every other time only a sync tells that there is no room.
                let late = full && chance(medium.draw(Chance::Late, medium.done), 500_000);
                if full && grows && !late || end > MAX_FILE || grows && end - len > medium.free() {
                    medium.injured += u64::from(full);
                    let fits =
                        len.saturating_add(if full { 0 } else { medium.free() }).saturating_sub(offset);
                    if medium.is_spiteful && end <= MAX_FILE && fits > 0 {
                        data.truncate(fits as usize);
                        _ = self.carry_out(medium, StoreOp::Write { file, offset, data });
                    }
                    return Err(StoreError::Full);
                }
                let mut offset = offset as usize;
                let number = medium.done;
                let lost = medium
                    .hits(Chance::Lost, |f| if let DiskFault::Lost(ppm) = f { Some(*ppm) } else { None });
                let astray = medium.hits(Chance::Astray, |f| {
                    if let DiskFault::Misdirected(ppm) = f { Some(*ppm) } else { None }
                });
                if astray {
                    let sectors = medium.files.get(&file).map_or(0, |i| i.view.len() / SECTOR) as u64;
                    offset = below(medium.draw(Chance::Place, number), sectors + 1) as usize * SECTOR;
                }
                let change = Change::Write { offset, data };
                if let Some(inode) = medium.files.get_mut(&file) {
                    change.apply(Arc::make_mut(&mut inode.view));
                    if !lost {
                        inode.changes.push((number, change));
                    }
                }
                Ok(Stored::Done)
            }
            StoreOp::Truncate { file, len } => {
                if len > MAX_FILE {
                    return Err(StoreError::Full);
                }
                let file = self.changes(medium, file)?;
                let (number, change) = (medium.done, Change::Truncate(len as usize));
                if let Some(inode) = medium.files.get_mut(&file) {
                    change.apply(Arc::make_mut(&mut inode.view));
                    inode.changes.push((number, change));
                }
                Ok(Stored::Done)
            }
            StoreOp::Sync { file } => {
                self.known(medium, &file)?;
                let found_none =
                    full && medium.files.get(&file).is_some_and(|inode| inode.view.len() > inode.room);
                medium.sync(&file, found_none);
                medium.injured += u64::from(found_none);
                if found_none { Err(StoreError::Full) } else { Ok(Stored::Done) }
            }
            StoreOp::Read { file, offset, len } => {
                check_name(&file)?;
                if medium.unreadable.contains(&file) {
                    return Err(StoreError::Io);
                }
                let inode = medium.files.get(&file).filter(|_| self.open.contains_key(&file));
                let bytes = &inode.ok_or(StoreError::NotFound)?.view;
                let start = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
                let end = start.saturating_add(usize::try_from(len).unwrap_or(usize::MAX)).min(bytes.len());
                Ok(Stored::Data(bytes[start..end].to_vec()))
            }
            StoreOp::Rename { from, to } => {
                check_name(&from)?;
                check_name(&to)?;
                if self.poisoned.contains(&from) {
                    return Err(StoreError::Poisoned);
                }
                let inode = medium.files.remove(&from).ok_or(StoreError::NotFound)?;
                medium.files.insert(to.clone(), inode);
                medium.unreadable.remove(&to);
                self.open.remove(&to);
                if let Some(number) = self.open.remove(&from) {
                    self.open.insert(to, number);
                }
                Ok(Stored::Done)
            }
            StoreOp::Remove { file } => {
                check_name(&file)?;
                medium.files.remove(&file).ok_or(StoreError::NotFound)?;
                self.open.remove(&file);
                Ok(Stored::Done)
            }
            StoreOp::List => Ok(Stored::Names(names_in("", medium.files.keys()))),
            StoreOp::ListIn { folder } => {
                check_folder(&folder)?;
                Ok(Stored::Names(names_in(&folder, medium.files.keys())))
            }
            StoreOp::Space => Ok(Stored::Space { free: if full { 0 } else { medium.free() } }),
            _ => Err(StoreError::Io),
        }
    }

    /// What the file is called now that was opened by this name: a change still gets there when another holder has renamed it.
    fn present_name(&self, medium: &Medium, file: String) -> Result<String, StoreError> {
        let number = self.open.get(&file).filter(|number| **number > 0 && !self.poisoned.contains(&file));
        let is_it = |inode: &Inode| Some(&inode.number) == number;
        if !medium.files.get(&file).is_some_and(is_it)
            && let Some((name, _)) = medium.files.iter().find(|(_, inode)| is_it(inode))
        {
            return Ok(name.clone());
        }
        self.known(medium, &file).map(|()| file)
    }

    /// The same for a change that is about to happen.
    fn changes(&self, medium: &mut Medium, file: String) -> Result<String, StoreError> {
        let file = self.present_name(medium, file)?;
        if medium.overtaken.is_none() && medium.files.get(&file).is_some_and(|it| it.opener > self.number) {
            medium.overtaken = Some(file.clone());
        }
        Ok(file)
    }

    fn known(&self, medium: &Medium, file: &str) -> Result<(), StoreError> {
        check_name(file)?;
        if self.poisoned.contains(file) {
            return Err(StoreError::Poisoned);
        }
        if !self.open.contains_key(file) || !medium.files.contains_key(file) {
            return Err(StoreError::NotFound);
        }
        Ok(())
    }
}

impl crate::planenet::Medium for Holder {
    fn latency(&mut self) -> Duration {
        self.disk.latency()
    }

    fn run(&mut self, op: StoreOp) -> StoreResult {
        Self::run(self, op)
    }

    fn crash(&mut self) {
        self.disk.crash();
        *self = self.disk.hold();
    }
}

type Clock = Box<dyn Fn() -> Instant + Send>;

/// A handle on a [`Disk`] as the storage effect. Each operation happens when its time came: those on one file in order,
/// but that reads do not wait for syncs. When it is dropped, those happen at once that still wait; after [`Storage::give_up`] only
/// those that have begun.
pub struct DiskStorage {
    holder: Holder,
    wait: Option<(Clock, Box<dyn Timer>)>,
    /// In the order in which they will happen.
    waiting: VecDeque<(Instant, Ticket, StoreOp)>,
    /// Until when each file is.
    busy: BTreeMap<String, Busy>,
    is_given_up: bool,
}

#[derive(Clone, Copy)]
struct Busy {
    /// With anything.
    until: Instant,
    /// With what reads wait for.
    for_reads: Instant,
}

impl DiskStorage {
    const fn new(holder: Holder, wait: Option<(Clock, Box<dyn Timer>)>) -> Self {
        Self { holder, wait, waiting: VecDeque::new(), busy: BTreeMap::new(), is_given_up: false }
    }

    fn run(&mut self, op: StoreOp) -> StoreResult {
        // Not in the holder: with one of those a test takes away files that are needed.
        if let StoreOp::Remove { file } = &op {
            self.holder.disk.medium().take_image(file, true);
        }
        self.holder.run(op)
    }

    /// When an operation that takes so long from now on is over.
    fn due(&mut self, now: Instant, op: &StoreOp, latency: Duration) -> Instant {
        self.busy.retain(|_, busy| busy.until > now);
        let (read, sync) = (matches!(op, StoreOp::Read { .. }), matches!(op, StoreOp::Sync { .. }));
        let files = || files_of(op).into_iter().flatten();
        let begin = |busy: &Busy| if read { busy.for_reads } else { busy.until };
        let begin = files().filter_map(|file| self.busy.get(file)).map(begin).fold(now, Instant::max);
        let due = begin + latency;
        for file in files() {
            let busy = self.busy.entry(file.into()).or_insert(Busy { until: now, for_reads: now });
            busy.until = busy.until.max(due);
            if !sync {
                busy.for_reads = busy.for_reads.max(due);
            }
        }
        due
    }
}

impl Storage for DiskStorage {
    fn submit(&mut self, ticket: Ticket, op: StoreOp) {
        self.is_given_up = false;
        let due = match &self.wait {
            Some((clock, _)) => {
                let (now, latency) = (clock(), self.holder.disk.latency());
                let due = self.due(now, &op, latency);
                if let Some(machine) = self.holder.disk.medium().machine {
                    aim::disk(machine, nanos(due.since(now)));
                }
                due
            }
            None => Instant::ZERO,
        };
        let at = self.waiting.partition_point(|(other, ..)| *other <= due);
        self.waiting.insert(at, (due, ticket, op));
    }

    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<(Ticket, StoreResult)> {
        let Some((due, ..)) = self.waiting.front() else { return Poll::Pending };
        if let Some(waiting) = &mut self.holder.disk.medium().stalled {
            waiting.insert(self.holder.number, cx.waker().clone());
            return Poll::Pending;
        }
        if let Some((_, timer)) = &mut self.wait
            && timer.poll(cx, Some(*due)).is_pending()
        {
            return Poll::Pending;
        }
        let Some((_, ticket, op)) = self.waiting.pop_front() else { return Poll::Pending };
        Poll::Ready((ticket, self.run(op)))
    }

    fn give_up(&mut self) {
        self.is_given_up = true;
    }
}

impl Drop for DiskStorage {
    fn drop(&mut self) {
        if self.holder.disk.medium().life != self.holder.life {
            return;
        }
        let mut busy = BTreeSet::new();
        while let Some((_, _, op)) = self.waiting.pop_front() {
            let files = Vec::from_iter(files_of(&op).into_iter().flatten().map(String::from));
            let has_begun = files.iter().all(|file| !busy.contains(file));
            busy.extend(files);
            if has_begun || !self.is_given_up {
                _ = self.run(op);
            }
        }
    }
}

#[cfg(test)]
mod tests;
