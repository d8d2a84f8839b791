//! The files of a log: found again, written, read and removed.

mod opening;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use thiserror::Error;

use super::format::{Content, MAX_KEY, MAX_MARKS, Marks, Name, PAGE, Scan, Source, Step, seal};
use super::reading::Reading;
use super::run::Run;
use super::{Gone, Part};
use crate::storage::{StoreError, StoreOp, StoreResult, Stored, Ticket};

/// Locked while somebody has the log open.
const LOCK: &str = "lock";
/// A file grows by so many zeros; by the second once it has as much, if that is little beside its size: in older files zeros count as kept.
const GROW: (u64, u64) = (64 << 10, 1 << 20);
/// Keys of marks that keep files from being removed.
const HOLD: &[u8] = b"hold:";
/// The key of the mark that names the files which have replaced records, and how many of them it does: the newest.
const HIDING: &[u8] = b"hiding";
const MAX_HIDING: usize = 256;
/// Bytes between the places in a file at which readers begin, at least.
const STRIDE: u64 = PAGE as u64 / 2;

/// Reads that are under way at a time: a commit waits for those of its file.
const READS: usize = 4;

/// How large a log gets on disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// Once a file has so many, the next one begins.
    pub file: u64,
    /// The oldest file is removed once the others have so many.
    pub all: u64,
}

impl Default for Sizes {
    /// Files of 64 MiB, and none is removed.
    fn default() -> Self {
        Self { file: 64 << 20, all: u64::MAX }
    }
}

/// Why the files of a log cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FilesError {
    /// Another process, or another handle, has the log open.
    #[error("it is open already, here or in another program: clone that `Log`, or close it first")]
    InUse,
    /// A newer version wrote this file.
    #[error("a newer version of Net wrote the file `{0}`: update this program")]
    Newer(String),
    /// There are files of two logs.
    #[error("the files `{0}` and `{1}` belong to different logs: move one log to another folder")]
    Mixed(String, String),
    /// The storage failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Where a reader stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// Position of the next record.
    pub at: u64,
    /// Where that may be found.
    file: u32,
    offset: u64,
}

impl Cursor {
    /// Before the record at this position.
    pub const fn new(at: u64) -> Self {
        Self { at, file: 0, offset: 0 }
    }
}

/// What a reader asked for.
#[derive(Debug)]
pub struct Page {
    /// The reader's number.
    pub reader: u64,
    /// Records, and what is missing between them. Empty: nothing is durable there yet.
    pub parts: Result<Vec<Part>, StoreError>,
    /// Where to go on.
    pub next: Cursor,
}

/// What became of the files.
#[derive(Debug)]
pub enum Event {
    /// They were read. The next record gets position `next`.
    Opened {
        /// The log's number.
        log: u64,
        /// From 1.
        next: u64,
    },
    /// These records are durable.
    Committed(Run),
    /// An answer to [`Files::read`].
    Page(Page),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Opening,
    Ready,
    Failed,
}

#[derive(Debug)]
struct File {
    name: Name,
    /// So many bytes are there. Behind the last commit they are zeros.
    size: u64,
    is_open: bool,
    /// Its first commit is durable, so it has all marks.
    has_head: bool,
    /// Ends of commits that readers have come by: the position of the next record, and the offset. Else each new reader would begin at
    /// the start, and one that gives up on the way would never get further.
    stops: Vec<(u64, u64)>,
}

impl File {
    const fn new(name: Name, is_open: bool, has_head: bool) -> Self {
        Self { name, size: 0, is_open, has_head, stops: Vec::new() }
    }

    /// An offset behind which the record at this position is.
    fn stop_before(&self, at: u64) -> u64 {
        self.stops.iter().rfind(|(next, _)| *next <= at).map_or(0, |(_, offset)| *offset)
    }

    fn pass(&mut self, next: u64, offset: u64) {
        if offset >= self.stop_before(u64::MAX) + STRIDE {
            self.stops.push((next, offset));
        }
    }
}

/// What was asked of the storage.
#[derive(Debug)]
enum What {
    Lock,
    List,
    Open(usize),
    Recover(Recovery),
    /// Puts right what was found. The log is open when all of these are answered.
    Settle,
    Commit,
    Remove,
    Read(Reading),
}

/// A file that is read when the log is opened.
#[derive(Debug)]
struct Recovery {
    index: usize,
    scan: Scan,
    marks: Marks,
    /// Its first commit is whole, so these are all marks.
    has_all: bool,
    /// Where the last commit begins, and its bytes; none if there is nothing in it.
    last: (u64, Vec<u8>),
    /// Where it begins, and its marks, if its records are the first ones that a newer file hides: then it may have failed.
    doubted: Option<(u64, Marks)>,
}

impl Recovery {
    /// Takes the marks of the commit at this offset.
    fn take(&mut self, offset: u64, marks: Marks) {
        self.has_all |= offset == 0;
        for (key, value) in marks {
            // One that was taken away hides those of older files, if they are read.
            if value.is_empty() && self.has_all {
                self.marks.remove(&key);
            } else {
                self.marks.insert(key, value);
            }
        }
    }
}

/// The files of a log among these names, the newest last.
pub(super) fn files_of(names: &[String]) -> Result<Vec<Name>, FilesError> {
    let mut found: Vec<Name> = names.iter().filter_map(|name| Name::parse(name)).collect();
    found.sort_unstable();
    if let Some(newest) = found.last()
        && let Some(other) = found.iter().find(|name| name.log != newest.log)
    {
        return Err(FilesError::Mixed(other.to_string(), newest.to_string()));
    }
    Ok(found)
}

/// Which of the files has the record at this position, and where its records end. Newer files hide what older ones hold behind their first
/// position; nothing is at `next` or behind it.
pub(super) fn holder<'a>(
    mut files: impl ExactSizeIterator<Item = &'a Name> + DoubleEndedIterator + Clone,
    at: u64,
    next: u64,
) -> Option<(Name, u64)> {
    let index = files.clone().rposition(|name| name.first <= at).filter(|_| at < next)?;
    let limit = files.clone().skip(index + 1).map(|name| name.first).fold(next, u64::min);
    files.nth(index).map(|name| (*name, limit))
}

#[derive(Debug)]
struct Commit {
    content: Content,
    /// Where it ends in the file, and how large that is then.
    end: u64,
    size: u64,
    /// What [`Files::hold`] was when it began.
    hold: Option<u64>,
}

/// The files of a log. A machine: take operations, hand back results, take events.
#[derive(Debug)]
pub struct Files {
    sizes: Sizes,
    log: u64,
    phase: Phase,
    error: Option<FilesError>,
    ops: VecDeque<(Ticket, StoreOp)>,
    pending: BTreeMap<Ticket, What>,
    next_ticket: u64,
    /// The newest is the last.
    files: Vec<File>,
    removing: Option<File>,
    /// Position of the next record.
    next: u64,
    marks: Marks,
    /// Those that no commit has yet.
    changed: Marks,
    /// The first position that somebody needs, as the disk has it.
    held: Option<u64>,
    /// Nobody needs a record before this position.
    released: u64,
    /// Its owner needs those from this one on.
    protected: u64,
    /// Where the next commit goes in the newest file.
    used: u64,
    /// The number of the file with the last commit, and where that ends.
    reached: (u32, u64),
    /// It begins a new file instead.
    begins: bool,
    /// That one replaces records.
    hides: bool,
    commit: Option<Commit>,
    /// Operations of the commit that are not answered, and the first error of them.
    writing: u32,
    trouble: Option<StoreError>,
    /// The last attempt found no room or no handle, or was not permitted.
    refused: Option<StoreError>,
    /// No removal has failed since the last commit, or the last [retry](Self::retry).
    may_remove: bool,
    /// The last attempt failed, and this one goes to a new file.
    is_moving: bool,
    /// The disk has little room, so no zeros are written ahead.
    is_tight: bool,
    /// No record stands at the very end, where damage looks like a torn write.
    is_sealed: bool,
    events: VecDeque<Event>,
}

impl Files {
    /// Of the log in a folder that the storage serves. If there is none, it begins with `random` as its number.
    pub fn new(sizes: Sizes, random: u64) -> Self {
        let mut files = Self {
            sizes,
            log: random,
            phase: Phase::Opening,
            error: None,
            ops: VecDeque::new(),
            pending: BTreeMap::new(),
            next_ticket: 0,
            files: Vec::new(),
            removing: None,
            next: 1,
            marks: Marks::new(),
            changed: Marks::new(),
            held: None,
            released: 0,
            protected: u64::MAX,
            used: 0,
            reached: (0, 0),
            begins: true,
            hides: false,
            commit: None,
            writing: 0,
            trouble: None,
            refused: None,
            may_remove: true,
            is_moving: false,
            is_tight: false,
            is_sealed: true,
            events: VecDeque::new(),
        };
        files.ask(What::Lock, StoreOp::Open { file: LOCK.into(), exclusive: true });
        files
    }

    fn ask(&mut self, what: What, op: StoreOp) {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.pending.insert(ticket, what);
        self.ops.push_back((ticket, op));
    }

    fn fail(&mut self, error: FilesError) {
        self.phase = Phase::Failed;
        self.error.get_or_insert(error);
    }

    /// Why nothing is written any more. What was durable can still be read.
    pub const fn error(&self) -> Option<&FilesError> {
        self.error.as_ref()
    }

    /// The next operation, if one is due.
    #[must_use]
    pub fn poll_store(&mut self) -> Option<(Ticket, StoreOp)> {
        if self.is_free() && !self.changed.is_empty() {
            self.begin(Vec::new());
        }
        self.ops.pop_front()
    }

    /// What happened.
    #[must_use]
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Whether [`Self::poll_event`] has something.
    pub fn has_event(&self) -> bool {
        !self.events.is_empty()
    }

    /// The result of the operation under `ticket`. Results of others are ignored.
    pub fn handle_stored(&mut self, ticket: Ticket, result: StoreResult) {
        let Some(what) = self.pending.remove(&ticket) else { return };
        match (what, result) {
            (What::Lock, Err(StoreError::Locked)) => self.fail(FilesError::InUse),
            (What::Commit, result) => self.written(result),
            (What::Remove, result) => {
                let file = self.removing.take();
                if matches!(result, Ok(_) | Err(StoreError::NotFound)) {
                    self.trim();
                    // There may be room now.
                    self.retry();
                } else if let Some(file) = file {
                    self.may_remove = false;
                    self.files.insert(0, file);
                }
            }
            (What::Read(Reading { reader, at, name, limit, is_wanted, .. }), Err(error)) => {
                let is_there = self.files.iter().any(|file| file.name == name);
                if error == StoreError::NotFound && !is_there && is_wanted {
                    // It was removed meanwhile.
                    self.read_before(reader, Cursor::new(at), limit);
                } else {
                    let parts = if is_wanted { Err(error) } else { Ok(Vec::new()) };
                    self.events.push_back(Event::Page(Page { reader, parts, next: Cursor::new(at) }));
                }
            }
            (_, Err(error)) => self.fail(error.into()),
            (what, Ok(stored)) => self.stored(what, stored),
        }
    }

    fn stored(&mut self, what: What, stored: Stored) {
        match (what, stored) {
            (What::Lock, _) => self.ask(What::List, StoreOp::List),
            (What::List, Stored::Names(names)) => self.listed(&names),
            (What::Open(index), Stored::Opened { len }) => {
                if let Some(file) = self.files.get_mut(index) {
                    (file.size, file.is_open) = (len, true);
                }
                if self.files.iter().all(|file| file.is_open) {
                    self.recover(self.files.len() - 1);
                }
            }
            (What::Recover(recovery), Stored::Data(bytes)) => self.recovered(recovery, &bytes),
            (What::Settle, _) if self.phase == Phase::Opening && self.is_idle() => self.opened(),
            (What::Settle, _) => {}
            (What::Read(reading), Stored::Data(bytes)) => self.read_on(reading, &bytes),
            // The storage answered something else than was asked.
            _ => self.fail(StoreError::Io.into()),
        }
    }

    // --- writing

    /// Whether [`Self::commit`] takes records now.
    pub fn is_free(&self) -> bool {
        self.phase == Phase::Ready && self.commit.is_none()
    }

    /// Writes records at the next positions, all or none: about 1 MiB of them, in at most 512 runs. Gives them back if a commit is under
    /// way, or the log is not ready.
    pub fn commit(&mut self, runs: Vec<Run>) -> Result<(), Vec<Run>> {
        if !self.is_free() {
            return Err(runs);
        }
        self.begin(runs);
        Ok(())
    }

    /// The next record gets this position, in a new file that hides what others have from there on. Only while it [is free](Self::is_free).
    pub fn go_on_at(&mut self, next: u64) {
        if self.is_free() && next != self.next {
            self.hides |= next < self.next;
            (self.next, self.begins) = (next, true);
        }
    }

    /// Sets a mark, with the next commit; an empty value takes it away. False, and nothing changed: above the limits.
    #[must_use]
    pub fn mark(&mut self, key: &[u8], value: &[u8]) -> bool {
        // Those that are taken away are in the next commit, too, and that has to fit.
        let fits = |marks: &Marks| {
            let others = marks.iter().filter(|(other, _)| other.as_slice() != key);
            let size: usize = others.map(|(key, value)| key.len() + value.len()).sum();
            size + key.len() + value.len() <= MAX_MARKS
        };
        if !(1..=MAX_KEY).contains(&key.len()) || !fits(&self.marks) || !fits(&self.changed) {
            return false;
        }
        self.changed.insert(key.into(), value.into());
        if value.is_empty() {
            self.marks.remove(key);
        } else {
            self.marks.insert(key.into(), value.into());
        }
        true
    }

    /// The value of a mark.
    pub fn marked(&self, key: &[u8]) -> Option<&[u8]> {
        self.marks.get(key).map(Vec::as_slice)
    }

    /// Whether a mark was set that no commit has yet.
    pub fn has_changed(&self, key: &[u8]) -> bool {
        self.changed.contains_key(key)
    }

    /// All marks.
    pub const fn marks(&self) -> &Marks {
        &self.marks
    }

    /// Whether a log that rests, or is about to be closed, needs [`Self::seal`].
    pub fn is_open_ended(&self) -> bool {
        self.is_free() && (!self.is_sealed || !self.changed.is_empty())
    }

    /// Whether the disk has all records and marks.
    pub fn is_settled(&self) -> bool {
        self.is_free() && self.changed.is_empty()
    }

    /// Writes a commit without records. From then on the last records are no end that may be torn.
    pub fn seal(&mut self) {
        if self.is_open_ended() {
            self.begin(Vec::new());
        }
    }

    fn begin(&mut self, runs: Vec<Run>) {
        let content = Content { marks: mem::take(&mut self.changed), runs };
        self.commit = Some(Commit { content, end: 0, size: 0, hold: self.hold() });
        self.write();
    }

    /// Writes the commit: for the first time, again, or to another file.
    fn write(&mut self) {
        if self.begins || self.used >= self.sizes.file {
            let number = self.files.last().map_or(1, |file| file.name.number.saturating_add(1));
            let name = Name { number, first: self.next, log: self.log };
            self.files.push(File::new(name, false, false));
            (self.used, self.begins) = (0, false);
            if mem::take(&mut self.hides) {
                self.mark_hiding(name);
            }
        }
        let (Some(file), Some(commit)) = (self.files.last(), &mut self.commit) else { return };
        let (name, offset) = (file.name.to_string(), self.used);
        let mut data = if offset == 0 && !planted!(LogMarksLeft) {
            let content = Content { marks: self.marks.clone(), runs: commit.content.runs.clone() };
            seal(&file.name, offset, self.next, &content)
        } else {
            seal(&file.name, offset, self.next, &commit.content)
        };
        commit.end = offset + data.len() as u64;
        // Zeros are written twice, which costs a large commit more than a new length.
        if commit.end > file.size && self.refused.is_none() && !self.is_tight && (data.len() as u64) < GROW.0
        {
            let step = if commit.end < GROW.1 || self.sizes.file < 16 * GROW.1 { GROW.0 } else { GROW.1 };
            data.resize((commit.end.next_multiple_of(step) - offset) as usize, 0);
        }
        commit.size = offset + data.len() as u64;
        let mut ops = Vec::new();
        if !file.is_open {
            ops.push(StoreOp::Open { file: name.clone(), exclusive: false });
        }
        ops.push(StoreOp::Write { file: name.clone(), offset, data });
        ops.push(StoreOp::Sync { file: if planted!(LogUnsynced) { LOCK.into() } else { name } });
        self.writing = ops.len() as u32;
        ops.into_iter().for_each(|op| self.ask(What::Commit, op));
    }

    /// Notes that this new file replaces records.
    fn mark_hiding(&mut self, new: Name) {
        let names = self.hiding();
        let mut value = Vec::new();
        for name in names.iter().skip(names.len().saturating_sub(MAX_HIDING - 1)).chain([&new]) {
            value.extend(name.number.to_le_bytes());
            value.extend(name.first.to_le_bytes());
        }
        if self.mark(HIDING, &value) {
            // Its first commit has all marks.
            self.changed.remove(HIDING);
        }
    }

    /// An operation of the commit was answered.
    fn written(&mut self, result: StoreResult) {
        match result {
            Ok(Stored::Opened { len }) => {
                if let Some(file) = self.files.last_mut() {
                    (file.size, file.is_open) = (len, true);
                }
            }
            Ok(_) => {}
            Err(_) if planted!(LogFailureIgnored) => {}
            Err(error) => _ = self.trouble.get_or_insert(error),
        }
        self.writing = self.writing.saturating_sub(1);
        if self.writing > 0 {
            return;
        }
        match self.trouble.take() {
            None => self.committed(),
            // The same bytes go to the same place once there is room, or somebody may write. There may be enough without zeros
            // behind them.
            Some(why @ (StoreError::Full | StoreError::Denied | StoreError::NoHandle)) => {
                if self.refused.replace(why).is_some() {
                    self.trim();
                } else {
                    self.write();
                }
            }
            Some(error) if self.is_moving => self.fail(error.into()),
            Some(_) => {
                // Nobody knows what that file has now. From here on the next one counts.
                (self.is_moving, self.begins) = (true, true);
                self.write();
            }
        }
    }

    fn committed(&mut self) {
        let Some(Commit { content, end, size, hold }) = self.commit.take() else { return };
        (self.used, self.held) = (end, hold);
        if let Some(file) = self.files.last_mut() {
            (file.size, file.has_head) = (file.size.max(size), true);
            self.reached = (file.name.number, end);
        }
        (self.refused, self.is_moving, self.may_remove) = (None, false, true);
        self.is_sealed = content.runs.is_empty();
        self.next += content.records();
        self.events.extend(content.runs.into_iter().map(Event::Committed));
        self.trim();
    }

    /// Whether the disk has no room, or may not be written. Then [`Self::retry`] now and then.
    pub const fn is_full(&self) -> bool {
        self.refused.is_some() && self.writing == 0
    }

    /// Whether it is the first of those, so that removing files would help.
    pub fn lacks_room(&self) -> bool {
        self.is_full() && self.refused == Some(StoreError::Full)
    }

    /// Tries again to write what found no room.
    pub fn retry(&mut self) {
        self.may_remove = true;
        if self.is_full() && self.phase == Phase::Ready {
            self.write();
        }
    }

    /// So many bytes of the disk are left for records. Where that is little, a commit takes no more than it needs.
    pub const fn may_take(&mut self, bytes: u64) {
        self.is_tight = bytes < 2 * GROW.1;
    }

    /// If the newest file has so many bytes, the next commit begins another one: only older ones can be removed. Whether it has.
    pub fn end_file_above(&mut self, bytes: u64) -> bool {
        let ends = self.is_free() && self.can_end() && self.used >= bytes;
        self.begins |= ends;
        ends
    }

    /// Whether the newest file is large enough for that.
    pub const fn can_end(&self) -> bool {
        self.used >= GROW.0
    }

    /// The number of the file with the last commit, and where that ends in it. No crash makes that less. A newer file without a commit does
    /// not count: it does not show that those before it are whole.
    pub const fn reached(&self) -> (u32, u64) {
        self.reached
    }

    /// Whether nothing is under way.
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    // --- what is removed

    /// Nobody needs records before this position any more: files that have no others go, however small the log is.
    pub fn release(&mut self, before: u64) {
        self.released = self.released.max(before);
        if self.phase == Phase::Ready {
            self.trim();
        }
    }

    /// The same for the oldest file, unless one is being removed.
    pub fn release_oldest(&mut self) {
        let next = self.files.iter().skip(1).map(|file| file.name.first).min();
        next.filter(|_| self.removing.is_none()).into_iter().for_each(|next| self.release(next));
    }

    /// From now on the files with records from this position on stay, as for a hold; but no disk knows it.
    pub fn protect(&mut self, from: u64) {
        if mem::replace(&mut self.protected, from) < from {
            self.release(0);
        }
    }

    /// While the disk [is full](Self::is_full): holds that have moved count now, as no commit may have room for them before files are gone.
    /// For an owner that moves a hold only when it will not need those records after a crash either.
    pub fn make_room(&mut self) {
        if self.is_full() {
            self.held = self.hold();
            self.release(0);
        }
    }

    /// Removes the oldest file if the log is too large, or it was released, and nobody needs it.
    fn trim(&mut self) {
        // One at a time, so that a crash leaves no gap.
        if self.removing.is_some() || !self.may_remove {
            return;
        }
        let Some(end) = self.oldest_ends() else { return };
        if !self.has_too_much() && end > self.released || end > self.protected {
            return;
        }
        // A hold that moved on counts when that is durable, a new one at once.
        let hold = [self.held, self.hold()].into_iter().flatten().min();
        if hold.is_none_or(|hold| hold >= end) || planted!(LogHoldIgnored) {
            let file = self.files.remove(0);
            self.ask(What::Remove, StoreOp::Remove { file: file.name.to_string() });
            self.removing = Some(file);
        }
    }

    /// What [`Self::oldest`] will be when all files are removed that are due now.
    pub fn oldest_to_stay(&self) -> u64 {
        let needed = [self.held, self.hold()].into_iter().flatten().fold(self.protected, u64::min);
        let mut left = self.kept_from(0);
        let is_due = |pair: &&[File]| {
            let [file, next] = pair else { return false };
            left -= file.size;
            let end = next.name.first;
            next.has_head && end <= needed && (left >= self.sizes.all || end <= self.released)
        };
        let rest = self.files.iter().skip(self.files.windows(2).take_while(is_due).count());
        rest.map(|file| file.name.first.max(1)).fold(self.next, u64::min)
    }

    /// The position behind the records of the oldest file, unless that has to stay. The newest whose first commit is whole does: it says
    /// where the log ends, and has the marks.
    pub fn oldest_ends(&self) -> Option<u64> {
        let newest = self.files.iter().rposition(|file| file.has_head)?;
        self.files.iter().take(newest + 1).skip(1).map(|file| file.name.first).min()
    }

    /// Whether it has all that it is to keep without the oldest file.
    pub fn has_too_much(&self) -> bool {
        self.kept_from(1) >= self.sizes.all
    }

    /// Bytes of the files from this index on, without the zeros of the newest: those alone may be all that a small log is to keep.
    fn kept_from(&self, index: usize) -> u64 {
        let Some([older @ .., newest]) = self.files.get(index..) else { return 0 };
        older.iter().map(|file| file.size).sum::<u64>() + newest.size.min(self.used)
    }

    /// Bytes that its files take on the disk.
    pub fn size(&self) -> u64 {
        self.files.iter().chain(&self.removing).map(|file| file.size).sum()
    }

    /// The first position that somebody needs.
    fn hold(&self) -> Option<u64> {
        let held = self.marks.iter().filter(|(key, _)| key.starts_with(HOLD));
        held.filter_map(|(_, value)| Some(u64::from_le_bytes(value.as_slice().try_into().ok()?))).min()
    }

    // --- reading

    /// The log's number, once it is open.
    pub const fn log(&self) -> u64 {
        self.log
    }

    /// Position of the next record.
    pub const fn next(&self) -> u64 {
        self.next
    }

    /// Position of the oldest record; of the next one if there is none.
    pub fn oldest(&self) -> u64 {
        self.files.iter().map(|file| file.name.first.max(1)).fold(self.next, u64::min)
    }

    /// The position behind the records of the file that has this one.
    pub fn end_of_file(&self, at: u64) -> Option<u64> {
        holder(self.files.iter().map(|file| &file.name), at, self.next).map(|(_, end)| end)
    }

    /// Whether a file begins behind the first of these positions, and not behind the second.
    pub fn begins_between(&self, after: u64, through: u64) -> bool {
        let firsts = self.files.iter().rev().map(|file| file.name.first);
        firsts.take_while(|first| *first > after).any(|first| first <= through)
    }

    /// Bytes of the files behind the one with the record at this position.
    pub fn bytes_behind(&self, position: u64) -> u64 {
        self.files.iter().filter(|file| file.name.first > position).map(|file| file.size).sum()
    }

    /// Whether the next reader may have its turn, by what is being read for those with numbers below this one.
    pub fn may_read(&self, below: u64) -> bool {
        self.pending.values().filter(|what| matches!(what, What::Read(it) if it.reader < below)).count()
            < READS
    }

    /// The oldest operation that reads for such a reader.
    pub fn reading_for(&self, is: impl Fn(u64) -> bool) -> Option<Ticket> {
        self.pending.iter().find(|(_, what)| matches!(what, What::Read(it) if is(it.reader))).map(|it| *it.0)
    }

    /// Reads on from there; the answer is an [`Event::Page`].
    pub fn read(&mut self, reader: u64, from: Cursor) {
        self.read_before(reader, from, u64::MAX);
    }

    /// The same, but nothing at the position `end` or behind it.
    pub fn read_before(&mut self, reader: u64, from: Cursor, end: u64) {
        let (at, next) = (from.at.max(1), self.next.min(end));
        let Some((name, limit)) = holder(self.files.iter().map(|file| &file.name), at, next) else {
            let oldest = self.oldest();
            let lost = Part::Lost { positions: at..oldest, why: Gone::Expired };
            let parts = if at < oldest { [lost].into() } else { Vec::new() };
            let page = Page { reader, parts: Ok(parts), next: Cursor::new(at.max(oldest)) };
            return self.events.push_back(Event::Page(page));
        };
        let stop = self.files.iter().find(|file| file.name == name).map_or(0, |file| file.stop_before(at));
        let offset = stop.max(if name.number == from.file { from.offset } else { 0 });
        self.read_page(Reading { reader, at, limit, name, scan: Scan::from(offset), is_wanted: true });
    }

    /// This reader is gone. It is answered, with no records, as soon as the read that is under way has ended.
    pub fn give_up(&mut self, reader: u64) {
        for what in self.pending.values_mut() {
            if let What::Read(reading) = what {
                reading.is_wanted &= reading.reader != reader;
            }
        }
    }

    fn read_page(&mut self, reading: Reading) {
        let (file, offset) = (reading.name.to_string(), reading.scan.offset);
        self.ask(What::Read(reading), StoreOp::Read { file, offset, len: PAGE as u64 });
    }

    fn read_on(&mut self, mut reading: Reading, bytes: &[u8]) {
        let (name, mut parts) = (reading.name, Vec::new());
        let source = Source { name: &name, begin: reading.scan.offset, bytes, is_last: bytes.len() < PAGE };
        // The commit that has more records than were asked for, if there is one.
        let mut rest = None;
        let mut file = self.files.iter_mut().find(|file| file.name == name);
        while reading.at < reading.limit {
            match reading.scan.next(&source) {
                Step::Found(found) => {
                    let end = found.first.saturating_add(found.content.records());
                    rest = (end > reading.limit).then_some(found.offset);
                    file.iter_mut().for_each(|file| file.pass(end, reading.scan.end));
                    reading.take(found, &mut parts);
                }
                Step::More if parts.is_empty() && reading.is_wanted => return self.read_page(reading),
                Step::More => break,
                Step::End | Step::Newer => reading.lose(reading.limit, &mut parts),
            }
        }
        // Else a replica would fetch damaged records for nobody.
        parts.retain(|_| reading.is_wanted);
        let next = Cursor { at: reading.at, file: name.number, offset: rest.unwrap_or(reading.scan.end) };
        self.events.push_back(Event::Page(Page { reader: reading.reader, parts: Ok(parts), next }));
    }
}
