//! The events of a shard on disk: a log, in which each event lies at its own number.
//!
//! ```text
//! Looking ─┬─ there is one ──▶ Opening ─▶ Reading ─▶ Ready: what was taken is written, then told
//!          └─ there is none ─▶ None ─ first event ─▶ Opening ─ no room ─▶ Again ─ after a while ─▶ Opening
//! ```
//!
//! What the keeper has to know of its writers lies beside the events, as marks of the log. Groups have one more log, of [`Copies`].

mod copies;

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

pub(super) use copies::BEHIND;
use copies::Copies;

use super::Way;
use crate::data::event::ProducerId;
use crate::identity::EntityId;
use crate::log::{Cursor, Event, Files, FilesError, Part, Run, Sizes};
use crate::storage::{StoreError, StoreOp, StoreResult, Stored, Ticket};
use crate::time::{Duration, Instant};

/// Bytes of events that share a commit, and runs of them.
const COMMIT: usize = 1 << 20;
const RUNS: usize = 512;
/// Lives of writers that are known after a restart.
const WRITERS: usize = 700;
/// Files have a quarter of what is kept, within these bounds.
const FILE: (u64, u64) = (1 << 20, 64 << 20);
/// A full disk is left alone for so long.
const RETRY: Duration = Duration::from_millis(500);
/// After so long without events the log is closed off, so that damage of its end is noticed.
const REST: Duration = Duration::from_secs(1);
/// Tickets have the number of the opening above these bits: what is left of an earlier one is nobody's business.
const OPENING: u32 = 40;
/// Most bytes that the files of a shard take in memory: a commit and a page that is read, twice each while they are copied.
pub(super) const ROOM: u64 = 8 << 20;

/// Keys of marks: the first part of positions,
const MAJOR: &[u8] = b"major";
/// and the event of the log with which the last one of a writer's life came, and the number of that.
const WRITER: &[u8] = b"writer:";

/// Who is to learn that events are durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Writer {
    pub way: Way,
    pub link: u64,
    /// Its number for the last of them.
    pub upto: u64,
    /// Length of its message, and when that came.
    pub len: usize,
    pub came: Instant,
}

/// Events that were taken, and are not told to anybody before they are on the disk.
#[derive(Debug)]
pub(super) struct Taken {
    /// `None`: it is a copy.
    from: Option<EntityId>,
    /// So many changes of groups have to be durable first.
    after: u64,
    /// `None`: they came before. So did whatever has to be durable first.
    pub run: Option<Run>,
    /// `None`: the last part of the message is still to come.
    pub writer: Option<Writer>,
}

/// What is found out.
#[derive(Debug)]
pub(super) enum News {
    /// Events of an earlier life, and the number of the first.
    Was(u64, Run),
    /// An earlier life had this of a writer: its life, and its last event.
    Had(EntityId, (ProducerId, u64), u64),
    /// That was all. The next event gets this number; positions begin with the second one, if there is any.
    Stands(u64, Option<u64>),
    /// This is durable now.
    Kept(Taken),
    /// The disk cannot be used any more.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Looking,
    None,
    Opening,
    Again,
    Reading,
    Ready,
    Failed,
}

#[derive(Debug)]
pub(super) struct Disk {
    folder: String,
    phase: Phase,
    /// The question whether there is a log.
    asks: bool,
    sizes: Sizes,
    random: u64,
    /// The first part of positions, for a log that does not know it yet.
    pub major: u64,
    files: Option<Files>,
    /// How often they were opened.
    opened: u64,
    /// In order: what waits, and what is being written.
    waiting: VecDeque<Taken>,
    writing: VecDeque<Taken>,
    news: VecDeque<News>,
    /// In the log of the groups: what it is to hold. What is left to do there is written when events wait for it, or after a while.
    pub copies: Copies,
    /// In the log that groups read: how many changes they have had, and how many of those nobody has to wait for. So a job that was done
    /// before an event came is not done again where that event is found, nor counted as lost if it gave way to it.
    pub changes: u64,
    pub noted: u64,
    /// When a full disk is tried again, or the log closed off.
    pub due: Option<Instant>,
    /// Messages that were taken, and dealt with, ever.
    pub came: u64,
    pub dealt: u64,
    /// Those that had come when the node began to end, and the changes of the copies.
    last: Option<(u64, u64)>,
}

impl Disk {
    /// In a folder of the node's directory. `bytes` of events are kept; `random` numbers a new log.
    pub fn new(folder: String, bytes: u64, random: u64) -> Self {
        let sizes = Sizes { file: (bytes / 4).clamp(FILE.0, FILE.1), all: u64::MAX };
        Self {
            folder,
            phase: Phase::Looking,
            asks: true,
            sizes,
            random,
            major: 0,
            files: None,
            opened: 0,
            waiting: VecDeque::new(),
            writing: VecDeque::new(),
            news: VecDeque::new(),
            copies: Copies::default(),
            changes: 0,
            noted: 0,
            due: None,
            came: 0,
            dealt: 0,
            last: None,
        }
    }

    /// The name is kept from now on, and positions begin with this number.
    pub const fn begins(&mut self, major: u64) {
        self.major = major;
    }

    /// Makes a log, if there is none.
    pub fn make(&mut self) {
        if self.phase == Phase::None {
            self.open();
        }
    }

    fn open(&mut self) {
        self.phase = Phase::Opening;
        self.opened += 1;
        self.files = Some(Files::new(self.sizes, self.random));
    }

    /// The next operation.
    pub fn poll_store(&mut self) -> Option<(Ticket, StoreOp)> {
        if mem::take(&mut self.asks) {
            return Some((Ticket(0), StoreOp::ListIn { folder: self.folder.clone() }));
        }
        let (ticket, op) = self.files.as_mut()?.poll_store()?;
        let op = match op {
            // The node has locked its directory. A lock for each shard would keep a file open as long as the node runs.
            StoreOp::Open { file, .. } => StoreOp::Open { file, exclusive: false },
            op => op,
        };
        Some((Ticket(self.opened << OPENING | ticket.0), op.within(&self.folder)))
    }

    /// The result of one.
    pub fn stored(&mut self, ticket: Ticket, result: StoreResult) {
        if ticket.0 >> OPENING != self.opened {
            return;
        }
        let ticket = Ticket(ticket.0 & ((1 << OPENING) - 1));
        match (self.phase, result) {
            (Phase::Looking, Ok(Stored::Names(names))) if names.is_empty() => {
                self.phase = Phase::None;
                self.news.push_back(News::Stands(1, None));
            }
            (Phase::Looking, Ok(_)) => self.open(),
            (Phase::Looking, Err(_)) => self.fail(),
            (_, result) => {
                if let Some(files) = &mut self.files {
                    files.handle_stored(ticket, result);
                }
            }
        }
    }

    /// It takes nothing more.
    pub fn fail(&mut self) {
        if mem::replace(&mut self.phase, Phase::Failed) != Phase::Failed {
            self.news.push_back(News::Failed);
        }
    }

    /// Whether it takes events.
    pub fn is_well(&self) -> bool {
        self.phase != Phase::Failed
    }

    /// Writes events, behind all that were taken before.
    pub fn take(&mut self, from: EntityId, run: Option<Run>, writer: Writer) {
        self.came += 1;
        self.make();
        let (from, after) = (Some(from), self.changes);
        let Some(mut rest) = run else {
            return self.waiting.push_back(Taken { from, after, run: None, writer: Some(writer) });
        };
        // One that is longer than a commit is written in parts.
        while rest.bytes() > COMMIT && rest.len() > 1 {
            let part = rest.part(0, u32::MAX, COMMIT);
            rest = rest.part(part.len(), u32::MAX, usize::MAX);
            self.waiting.push_back(Taken { from, after, run: Some(part), writer: None });
        }
        self.waiting.push_back(Taken { from, after, run: Some(rest), writer: Some(writer) });
    }

    /// For how many changes of groups its events wait.
    pub fn waits_for(&self) -> u64 {
        self.waiting.back().map_or(0, |taken| taken.after)
    }

    /// How many changes of its copies nobody has to wait for: they are durable, or it ends and does not wait for room.
    pub fn has_noted(&self, is_closing: bool) -> u64 {
        let is_full = self.phase == Phase::Again || self.files.as_ref().is_some_and(Files::is_full);
        let ends = is_closing || self.last.is_some();
        if is_full && ends { self.copies.changes } else { self.copies.durable }
    }

    /// Nobody reads events before this number any more.
    pub fn release(&mut self, before: u64) {
        if let Some(files) = &mut self.files {
            files.release(before);
        }
    }

    /// What happened.
    pub fn poll(&mut self) -> Option<News> {
        loop {
            if let Some(news) = self.news.pop_front() {
                self.dealt += u64::from(matches!(&news, News::Kept(Taken { writer: Some(_), .. })));
                return Some(news);
            }
            if self.phase == Phase::Failed {
                return None;
            }
            let files = self.files.as_mut()?;
            let Some(event) = files.poll_event() else {
                let has_no_room = matches!(
                    files.error(),
                    Some(FilesError::Store(StoreError::Full | StoreError::Denied | StoreError::NoHandle))
                );
                // Whoever wants to keep the name hears of that at once. Later, what is written there waits.
                if has_no_room && self.phase == Phase::Opening && self.major > 0 {
                    (self.phase, self.files) = (Phase::Again, None);
                    return None;
                } else if files.error().is_some() {
                    self.fail();
                } else if !self.write() {
                    return None;
                }
                continue;
            };
            match event {
                Event::Opened { .. } => {
                    self.phase = Phase::Reading;
                    files.read(0, Cursor::new(1));
                }
                Event::Page(page) => match page.parts {
                    Ok(parts) if parts.is_empty() => self.stands(page.next.at),
                    Ok(parts) => {
                        files.read(0, page.next);
                        self.news.extend(parts.into_iter().filter_map(was));
                    }
                    Err(_) => self.fail(),
                },
                Event::Committed(_) => self.committed(),
            }
        }
    }

    /// Everything was read.
    fn stands(&mut self, next: u64) {
        self.phase = Phase::Ready;
        let Some(files) = &self.files else { return };
        for (key, value) in files.marks() {
            if let Some(writer) = key.strip_prefix(WRITER) {
                self.news.extend(life(writer, value).filter(|_| !planted!(WritersForgotten)));
            }
        }
        self.news.push_back(News::Stands(next, files.marked(MAJOR).and_then(number)));
    }

    /// Begins a commit with what waits, if none is under way. Whether anything came of that.
    fn write(&mut self) -> bool {
        let Some(files) = self.files.as_mut().filter(|files| self.phase == Phase::Ready && files.is_free())
        else {
            return false;
        };
        if self.major > 0 && files.marked(MAJOR).is_none() {
            _ = files.mark(MAJOR, &self.major.to_le_bytes());
        }
        let (mut runs, mut bytes, mut next) = (Vec::new(), 0, files.next());
        if self.waiting.is_empty() {
            if let Some(oldest) = self.copies.written(next) {
                files.release(oldest);
            }
            let copy = |run| Taken { from: None, after: 0, run: Some(run), writer: None };
            self.waiting.extend(self.copies.renew(next).into_iter().map(copy));
        }
        while let Some(taken) = self.waiting.front().filter(|taken| taken.after <= self.noted) {
            if let Some(run) = &taken.run {
                if runs.len() == RUNS || bytes > 0 && bytes + run.bytes() > COMMIT {
                    break;
                }
                bytes += run.bytes();
                next += u64::from(run.len());
                if let Some(from) = &taken.from {
                    remember(files, from, run, next - 1);
                }
                runs.push(run.clone());
            }
            self.writing.extend(self.waiting.pop_front());
        }
        if runs.is_empty() {
            // What waits was there before, and all before it is durable.
            let any = !self.writing.is_empty();
            self.tell();
            return any;
        }
        // It is free, so nothing comes back.
        _ = files.commit(runs);
        self.due = None;
        if planted!(KeptEarly) {
            self.news.extend(mem::take(&mut self.writing).into_iter().map(News::Kept));
        }
        true
    }

    /// One more run is durable.
    fn committed(&mut self) {
        self.tell();
        if let Some(taken) = self.writing.pop_front() {
            self.news.push_back(News::Kept(taken));
        }
        self.tell();
    }

    /// What came before counts when all before it does.
    fn tell(&mut self) {
        while self.writing.front().is_some_and(|taken| taken.run.is_none())
            && let Some(taken) = self.writing.pop_front()
        {
            self.news.push_back(News::Kept(taken));
        }
    }

    /// When it has to be looked at again, if it rests now or the disk is full.
    pub fn wait(&mut self, now: Instant) -> Option<Instant> {
        let files = self.files.as_ref().filter(|_| self.phase == Phase::Ready);
        let rests = |files: &Files| files.is_open_ended() || self.copies.has_news();
        let pause = match files.map(|files| (files.is_full(), rests(files))) {
            None if self.phase == Phase::Again => RETRY,
            Some((true, _)) => RETRY,
            Some((_, true)) => REST,
            _ => {
                self.due = None;
                return None;
            }
        };
        Some(*self.due.get_or_insert(now + pause))
    }

    /// Its time has come.
    pub fn expire(&mut self, now: Instant) {
        if self.due.is_none_or(|due| due > now) {
            return;
        }
        self.due = None;
        if self.phase == Phase::Again {
            self.open();
        } else if let Some(files) = &mut self.files {
            self.copies.hurry();
            files.retry();
            if !self.copies.is_due() {
                files.seal();
            }
        }
    }

    /// Nothing more comes: closes the log off when all is written. Whether that is done. What finds no room now was promised to
    /// nobody.
    pub fn close(&mut self) -> bool {
        let Some(files) = &mut self.files else { return self.phase != Phase::Looking };
        let is_over = self.phase == Phase::Failed || files.error().is_some() || files.is_full();
        let is_written = self.waiting.is_empty() && self.writing.is_empty() && !self.copies.is_due();
        if !is_over && (!is_written || self.phase != Phase::Ready) {
            return false;
        }
        files.seal();
        files.is_idle()
    }

    /// The node ends: what rests is written now.
    pub fn leave(&mut self, now: Instant) {
        self.copies.hurry();
        (self.due, self.last) = (Some(now), Some((self.came, self.copies.changes)));
    }

    /// Whether something has still to be written that was there then. What finds no room was promised to nobody.
    pub fn owes(&self) -> bool {
        let (Some(files), Some((last, changes))) = (&self.files, self.last) else { return false };
        if !self.is_well() || files.error().is_some() || files.is_full() {
            return false;
        }
        // Later messages and changes are behind all that was noted before.
        let is_past = self.dealt > last || self.copies.durable > changes;
        let is_noted = self.phase != Phase::Ready || files.is_settled() || is_past;
        self.dealt < last || self.copies.durable < changes || !is_noted
    }

    /// Takes out what will never be durable.
    pub fn give_up(&mut self) -> Vec<Taken> {
        mem::take(&mut self.writing).into_iter().chain(mem::take(&mut self.waiting)).collect()
    }

    /// Bytes of what waits, and of the copies.
    pub fn bytes(&self) -> u64 {
        let all = self.waiting.iter().chain(&self.writing).filter_map(|taken| taken.run.as_ref());
        all.map(|run| run.bytes() as u64).sum::<u64>() + self.copies.needed()
    }
}

fn was(part: Part) -> Option<News> {
    match part {
        Part::Records { first, run } => Some(News::Was(first, run)),
        // The gap says so.
        Part::Lost { .. } => None,
    }
}

fn number(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().copied().map(u64::from_le_bytes)
}

/// What is known of a life of a writer, by its mark.
fn life(key: &[u8], value: &[u8]) -> Option<News> {
    let (from, rest) = key.split_first_chunk()?;
    let (producer, incarnation) = (number(rest)?, number(rest.get(8..)?)?);
    Some(News::Had(EntityId(*from), (ProducerId(producer), incarnation), number(value.get(8..)?)?))
}

/// Notes that a life of a writer has got as far as this run, whose last event is at position `at`.
fn remember(files: &mut Files, from: &EntityId, run: &Run, at: u64) {
    let last = run.seq + u64::from(run.len()) - 1;
    let life = [run.producer.0, run.incarnation].map(u64::to_le_bytes).concat();
    let key = [WRITER, &from.0[..], &life[..]].concat();
    make_room(files, &key);
    // One that finds no place is known until the next restart.
    _ = files.mark(&key, &[at, last].map(u64::to_le_bytes).concat());
}

/// Before one more mark of a writer: if there are as many as may be, half of them are forgotten, those that wrote longest ago.
fn make_room(files: &mut Files, key: &[u8]) {
    let of_kind = |(key, _): &(&Vec<u8>, &Vec<u8>)| key.starts_with(WRITER);
    if files.marked(key).is_some() || files.marks().iter().filter(of_kind).count() < WRITERS {
        return;
    }
    let all = files.marks().iter().filter(of_kind);
    let mut all: Vec<_> = all.map(|(key, value)| (number(value), key.clone())).collect();
    all.sort_unstable();
    all.iter().take(WRITERS / 2).for_each(|(_, key)| _ = files.mark(key, &[]));
}
