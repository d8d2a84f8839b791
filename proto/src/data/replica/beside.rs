//! The files of a copy beside those of its log: a note of how far those have reached, and patches with records that they have lost.
//!
//! Only a copy's first note, and that of a recovery, is waited for until it is durable. Other writes that fail are not told: each file has a check, and one that
//! fails it is not there. But a read that fails says nothing of its file.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use super::message::MAX_MESSAGE;
use crate::codec::Wire;
use crate::log::{Content, Inspector, Marks, Run};
use crate::storage::{StoreError, StoreOp, StoreResult, Stored, Ticket};
use crate::time::{Duration, Instant};

/// The file in the folder of a copy that says how far its commits have come.
pub const REACHED: &str = "reached";
/// While records come, the note is written so often.
const EVERY: Duration = Duration::from_millis(100);
/// Tickets from here on are not those of the log.
const TICKETS: u64 = 1 << 62;
const CHECK: usize = 16;
/// Bytes of the note: a file, an end, the number of the files, and the check.
const NOTE: u64 = 4 + 8 + 8 + CHECK as u64;

/// What was asked of the storage.
#[derive(Debug)]
enum What {
    List,
    /// The note, and whether there may be one.
    Reached(bool),
    Note,
    /// A step to a note that is made anew, and whether it is the last one.
    Anew(bool),
    /// The patch that begins at the first position, for the record at the second.
    Patch(u64, u64),
    /// How much room there is for a patch with these positions and bytes, and how much has to stay free.
    Room(Range<u64>, Vec<u8>, u64),
    /// The write of the patch that begins at this position, with so many bytes;
    Patching(u64, u64),
    /// and its sync.
    Patched(Range<u64>),
    /// The removal of a patch that goes beyond the last record.
    Beyond,
    Other,
}

/// What became of the files.
#[derive(Debug)]
pub(super) enum Event {
    /// The note and the names of the patches were read, or why not.
    Opened(Result<(), StoreError>),
    /// A note that was made anew is durable, or why not.
    Made(Result<(), StoreError>),
    /// The patch that was read for the record at `at`; without records if it was of no use.
    Patch { at: u64, first: u64, runs: Vec<Run> },
    /// The patch for the record at this position cannot be read now.
    Unread(u64),
    /// Patches that go beyond the last record cannot be found, or not removed.
    Failed(StoreError),
}

#[derive(Debug, Default)]
pub(super) struct Beside {
    /// The number in the names of the log's files.
    log: u64,
    ops: VecDeque<(Ticket, StoreOp)>,
    pending: BTreeMap<Ticket, What>,
    asked: u64,
    /// What the note says: the number of a file, and where a durable commit ends in it.
    pub reached: (u32, u64),
    /// There is a note. No crash takes that back.
    pub has_note: bool,
    /// One was found, of these files or of others that were here.
    pub had_note: bool,
    /// The note that was found speaks of a commit, of these files or of others that were here.
    pub had_commits: bool,
    /// Whether the folder had snapshots when the copy was opened; `None`: it has not been told yet.
    pub has_snapshots: Option<bool>,
    noted: Option<Instant>,
    /// The first error of the steps to a new one.
    failed: Option<StoreError>,
    /// Where each patch begins, and the position behind it.
    patches: BTreeMap<u64, u64>,
    pub events: VecDeque<Event>,
}

impl Beside {
    /// Of a folder without snapshots.
    pub fn new() -> Self {
        Self { has_snapshots: Some(false), ..Self::default() }
    }

    fn ask(&mut self, what: What, op: StoreOp) {
        let ticket = Ticket(TICKETS + self.asked);
        self.asked += 1;
        self.pending.insert(ticket, what);
        self.ops.push_back((ticket, op));
    }

    /// Begins, once the log's files are locked; and again if they get another number.
    pub fn open(&mut self, log: u64) {
        self.log = log;
        self.forget_note();
        self.patches.clear();
        self.ask(What::List, StoreOp::List);
    }

    /// Whether there has been a copy with records here.
    pub fn shows_copy(&self) -> bool {
        self.had_commits || self.has_snapshots == Some(true) && !planted!(SnapshotsUnseen)
    }

    pub fn poll_store(&mut self) -> Option<(Ticket, StoreOp)> {
        self.ops.pop_front()
    }

    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Takes the result of an operation, or gives it back if that is not one of its own.
    pub fn handle_stored(&mut self, ticket: Ticket, result: StoreResult) -> Option<StoreResult> {
        let Some(what) = self.pending.remove(&ticket) else { return Some(result) };
        let error = result.as_ref().err().copied();
        let free = if let Ok(Stored::Space { free }) = result { free } else { u64::MAX };
        let (names, bytes) = match result {
            Ok(Stored::Names(names)) => (names, Vec::new()),
            Ok(Stored::Data(bytes)) => (Vec::new(), bytes),
            _ => (Vec::new(), Vec::new()),
        };
        match what {
            What::List => {
                self.events.extend(error.map(Event::Failed));
                let is_there = names.iter().any(|name| name == REACHED);
                names.into_iter().for_each(|name| self.found(name));
                self.read(What::Reached(is_there), REACHED.into());
            }
            What::Reached(is_there) => {
                if let Some((log, reached)) = note_in(&bytes) {
                    (self.had_note, self.had_commits) = (true, reached > (0, 0));
                    if log == self.log {
                        (self.reached, self.has_note) = (reached, true);
                    }
                }
                self.events.push_back(Event::Opened(error.filter(|_| is_there).map_or(Ok(()), Err)));
            }
            // The file may be the last with these records.
            What::Patch(_, at) if error.is_some() => self.events.push_back(Event::Unread(at)),
            What::Patch(first, at) => {
                let name = self.patches.get(&first).map(|end| patch_name(first..*end));
                let content =
                    name.and_then(|name| Content::decode_exact(checked(self.log, &name, &bytes)?).ok());
                let runs = content.unwrap_or_default().runs;
                if runs.is_empty() {
                    self.remove(first);
                }
                self.events.push_back(Event::Patch { at, first, runs });
            }
            What::Room(positions, data, floor) => {
                let coming = |what: &What| if let What::Patching(_, bytes) = what { *bytes } else { 0 };
                // Records may be about to take some, too.
                let most = free.saturating_sub(floor) / 2;
                if self.pending.values().map(coming).sum::<u64>() + data.len() as u64 <= most {
                    self.write_patch(positions, data);
                }
            }
            What::Beyond => self.events.extend(error.map(Event::Failed)),
            What::Anew(false) => self.failed = self.failed.or(error),
            What::Anew(true) => {
                let error = self.failed.take().or(error);
                self.has_note = error.is_none();
                self.events.push_back(Event::Made(error.map_or(Ok(()), Err)));
            }
            What::Note if error == Some(StoreError::NotFound) => self.has_note = false,
            What::Patching(first, _) if error.is_some() => self.remove(first),
            What::Patched(new) if error.is_none() => self.remove_within(new),
            What::Note | What::Patching(..) | What::Patched(_) | What::Other => {}
        }
        None
    }

    fn read(&mut self, what: What, file: String) {
        self.ask(What::Other, StoreOp::Open { file: file.clone(), exclusive: false });
        self.ask(what, StoreOp::Read { file, offset: 0, len: MAX_MESSAGE as u64 });
    }

    fn write(&mut self, what: What, file: String, mut data: Vec<u8>) {
        data.extend(check(self.log, &file, &data));
        self.ask(what, StoreOp::Write { file, offset: 0, data });
    }

    // --- the note

    /// The log's files are durable up to here. `rests`: no more may come for a long time.
    pub fn note(&mut self, now: Instant, reached: (u32, u64), rests: bool) {
        let is_due = rests || self.noted.is_none_or(|noted| noted + EVERY <= now);
        let is_note = |what: &What| matches!(what, What::Note | What::Anew(_));
        if is_due && reached != self.reached && !self.pending.values().any(is_note) {
            self.noted = Some(now);
            if self.has_note {
                self.write_note(What::Note, reached);
            } else {
                self.make_note(reached);
            }
        }
    }

    /// The next note is made anew, and synced.
    pub fn forget_note(&mut self) {
        (self.has_note, self.reached) = (false, (0, 0));
    }

    /// Makes the note anew, whatever its file has: then [`Event::Made`] follows.
    pub fn make_note(&mut self, reached: (u32, u64)) {
        self.ask(What::Anew(false), StoreOp::Open { file: REACHED.into(), exclusive: false });
        // In this order: the old one may be all that shows that there were commits.
        self.write_note(What::Anew(false), reached);
        self.ask(What::Anew(false), StoreOp::Truncate { file: REACHED.into(), len: NOTE });
        self.ask(What::Anew(true), StoreOp::Sync { file: REACHED.into() });
    }

    fn write_note(&mut self, what: What, reached: (u32, u64)) {
        self.reached = reached;
        let note = [&reached.0.to_le_bytes()[..], &reached.1.to_le_bytes(), &self.log.to_le_bytes()].concat();
        self.write(what, REACHED.into(), note);
    }

    // --- patches

    fn found(&mut self, name: String) {
        let number = |digits| u64::from_str_radix(digits, 16).ok();
        let numbers = name.strip_prefix("patch-").and_then(|rest| rest.split_once('-'));
        if let Some((first, end)) = numbers.and_then(|(first, end)| number(first).zip(number(end))) {
            self.remove(first);
            self.patches.insert(first, end);
        }
    }

    /// Keeps the records from this position on, unless that takes of the `reserve`: then they are fetched again for the next reader.
    /// Of those that the next patch has it keeps only the rest of a run, as a follower must not get half of one.
    pub fn patch(&mut self, first: u64, runs: &[Run], reserve: Option<u64>) {
        let next = self.next_patch(first).filter(|_| !planted!(PatchesPileUp)).unwrap_or(u64::MAX);
        let mut positions = first..first;
        let is_new = |run: &&Run| {
            let is_new = positions.end < next;
            positions.end += if is_new { run.len().into() } else { 0 };
            is_new
        };
        let runs = runs.iter().take_while(is_new).cloned().collect();
        let data = Content { marks: Marks::new(), runs }.to_vec();
        match reserve {
            Some(floor) => self.ask(What::Room(positions, data, floor), StoreOp::Space),
            None => self.write_patch(positions, data),
        }
    }

    fn write_patch(&mut self, positions: Range<u64>, data: Vec<u8>) {
        self.remove(positions.start);
        self.patches.insert(positions.start, positions.end);
        let file = patch_name(positions.clone());
        self.ask(What::Other, StoreOp::Open { file: file.clone(), exclusive: false });
        self.write(What::Patching(positions.start, data.len() as u64), file.clone(), data);
        self.ask(What::Patched(positions), StoreOp::Sync { file });
    }

    /// Removes the patches that have only records of this one, if that is still there.
    fn remove_within(&mut self, new: Range<u64>) {
        if self.patches.get(&new.start) == Some(&new.end) {
            let later = self.patches.range(new.clone()).skip(1);
            let covered = Vec::from_iter(later.filter(|(_, end)| **end <= new.end).map(|(first, _)| *first));
            covered.into_iter().for_each(|first| self.remove(first));
        }
    }

    /// Reads a patch with the record at this position, if there is one: then [`Event::Patch`] follows.
    pub fn look_for(&mut self, at: u64) -> bool {
        let Some((&first, &end)) = self.patches.range(..=at).rev().find(|(_, end)| at < **end) else {
            return false;
        };
        self.read(What::Patch(first, at), patch_name(first..end));
        true
    }

    /// The read that is under way [for](Self::look_for) the record at this position.
    pub fn reading_for(&self, position: u64) -> Option<Ticket> {
        let is_it = |what: &What| matches!(what, What::Patch(_, at) if *at == position);
        self.pending.iter().find(|(_, what)| is_it(what)).map(|(ticket, _)| *ticket)
    }

    /// The last of these positions that no patch has.
    pub fn last_unpatched(&self, positions: Range<u64>) -> Option<u64> {
        let patches = self.patches.range(..positions.end).rev();
        let end =
            patches.fold(positions.end, |end, (first, its)| if end <= *its { end.min(*first) } else { end });
        (positions.start < end).then(|| end - 1)
    }

    /// Where the first patch behind this position begins.
    pub fn next_patch(&self, at: u64) -> Option<u64> {
        self.patches.keys().copied().find(|first| *first > at)
    }

    /// The records up to this position are gone.
    pub fn trim(&mut self, gone: u64) {
        while let Some((&first, _)) = self.patches.first_key_value().filter(|(_, end)| **end <= gone + 1) {
            self.remove(first);
        }
    }

    /// The copy has no records behind this position. If it has lost some and is recovered, others get their positions.
    pub fn end_at(&mut self, last: u64) {
        while let Some((&first, &end)) = self.patches.iter().rfind(|(_, end)| **end > last + 1) {
            self.patches.remove(&first);
            self.ask(What::Beyond, StoreOp::Remove { file: patch_name(first..end) });
        }
    }

    /// Whether a crash could still leave a patch that goes beyond [that](Self::end_at).
    pub fn goes_beyond(&self) -> bool {
        self.pending.values().any(|what| matches!(what, What::Beyond))
    }

    fn remove(&mut self, first: u64) {
        if let Some(end) = self.patches.remove(&first) {
            self.ask(What::Other, StoreOp::Remove { file: patch_name(first..end) });
        }
    }
}

/// Ties bytes to their file, and to the copy whose files have the number `log`.
fn check(log: u64, file: &str, bytes: &[u8]) -> [u8; CHECK] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&log.to_le_bytes()).update(file.as_bytes()).update(bytes);
    hasher.finalize().as_bytes().first_chunk().copied().unwrap_or_default()
}

fn checked<'a>(log: u64, file: &str, bytes: &'a [u8]) -> Option<&'a [u8]> {
    let (bytes, found) = bytes.split_last_chunk::<CHECK>()?;
    (check(log, file, bytes) == *found).then_some(bytes)
}

/// The number of the files that a note is about, and what it says of them. It can be checked when those are gone.
fn note_in(bytes: &[u8]) -> Option<(u64, (u32, u64))> {
    let (file, rest) = bytes.split_first_chunk::<4>()?;
    let (end, rest) = rest.split_first_chunk::<8>()?;
    let log = u64::from_le_bytes(*rest.first_chunk::<8>()?);
    checked(log, REACHED, bytes)?;
    Some((log, (u32::from_le_bytes(*file), u64::from_le_bytes(*end))))
}

/// Whether this is what the file [`REACHED`] has beside the files that an inspector reads. A copy without that opens only as a new one.
pub fn is_note_of(note: &[u8], inspector: &Inspector) -> bool {
    note_in(note).is_some_and(|noted| inspector.reached().is_none_or(|found| noted.0 == found.0))
}

/// Whether a copy has lost its last commits, by what its file [`REACHED`] had before this inspector read the others to their end.
pub fn is_cut_short(note: &[u8], inspector: &Inspector) -> bool {
    note_in(note)
        .zip(inspector.reached())
        .is_some_and(|(noted, found)| noted.0 == found.0 && found.1 < noted.1)
}

fn patch_name(positions: Range<u64>) -> String {
    format!("patch-{:016x}-{:016x}", positions.start, positions.end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Place;
    use crate::replica::wire::own_run;

    #[test]
    fn patches_leave_the_reserve_free_also_when_several_come_at_once() {
        let mut beside = Beside::default();
        let runs = [own_run(1, Place { term: 1, position: 1 }, None)];
        let size = Content { marks: Marks::new(), runs: runs.to_vec() }.to_vec().len() as u64;
        [4, 6].into_iter().for_each(|first| beside.patch(first, &runs, Some(1_000)));
        for (ticket, _) in Vec::from_iter(core::iter::from_fn(|| beside.poll_store())) {
            beside.handle_stored(ticket, Ok(Stored::Space { free: 1_000 + 2 * size }));
        }
        assert_eq!([4, 6].map(|at| beside.look_for(at)), [true, false]);
    }

    #[test]
    fn a_patch_is_removed_if_it_is_damaged_and_not_if_a_read_fails() {
        for (answer, stays) in [(Err(StoreError::Io), true), (Ok(Stored::Data([7; 40].into())), false)] {
            let mut beside = Beside::default();
            beside.found(patch_name(3..5));
            assert!(beside.look_for(4));
            let (Some(_), Some((read, _))) = (beside.poll_store(), beside.poll_store()) else {
                panic!("it opens the file, and reads")
            };
            assert!(beside.handle_stored(read, answer).is_none());
            assert_eq!((beside.poll_store().is_none(), beside.look_for(4)), (stays, stays));
        }
    }
}
