//! Events on disk until the engine has them: group-committed, replayed under their own names by the
//! next life, trimmed as they are acknowledged.
//!
//! ```text
//! Lock ─▶ List ─▶ (Open ─▶ Read)* ─▶ Ready: append, commit, rotate, move, remove ─▶ Over
//!   └───────┴────────┴───────┴───────────────────────┴─────▶ Failed: nothing is promised any more
//! ```
//!
//! One operation of these is under way at a time; what comes meanwhile is in the next commit. An event is
//! durable when the `Sync` behind its `Write` has completed, and is sent to the engine then. While the disk is full the
//! caller may send what waits, and leaves out of here what the engine has by the time that there is room.
//!
//! A segment is removed when the engine has all of its events. If few hold it, because their shard is stuck, they are
//! written again into the newest segment, so that a stuck shard takes room for its own events and not for others'.

mod held;
mod record;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use thiserror::Error;

use crate::data::event::{ProducerId, Shard};
use crate::storage::{StoreError, StoreOp, StoreResult, Stored, Ticket};
use held::{Part, Progress};
pub use record::Record;
use record::{HEAD, RECORD, Records, behind_head, head, name, number, put_ack, put_event};

/// Name of the file that is locked while an outbox is used.
pub const LOCK: &str = "outbox.lock";
/// A segment grows by so many bytes of zeros: a sync that changes no length is cheaper.
const GROW: u64 = 1 << 20;
/// Bytes that wait for a commit before no more are taken.
pub const BUFFER: usize = 4 << 20;
/// What waits comes in pieces of such a part of a segment. While there is little room each is a commit of its own.
const PIECES: u64 = 32;

/// Why an outbox cannot be used, or not any more.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum OutboxError {
    /// Another bus uses the directory.
    #[error("another bus uses this outbox")]
    InUse,
    /// A file is not whole, or something else, or of another producer.
    #[error("the outbox file `{file}` {why}; it is left untouched")]
    Damaged {
        /// The file.
        file: String,
        /// What is wrong.
        why: &'static str,
    },
    /// Events of a shard wait that this bus does not have. [`Outbox::shards`] says how many it needs.
    #[error("the outbox holds events of shard {0}, which this bus does not have")]
    NoShard(Shard),
    /// The disk is full. What is on it is kept and sent; the rest waits in memory and goes on when there is room.
    #[error("its disk is full: new events wait in memory until there is room")]
    Full,
    /// The storage failed.
    #[error("storage: {0}")]
    Store(#[from] StoreError),
}

/// What an operation under way is for.
#[derive(Clone, Debug, PartialEq, Eq)]
enum What {
    Lock,
    List,
    Open(u64),
    Read(u64),
    /// Belongs to the commit under way.
    Commit,
    /// Makes sure how a segment ends.
    End(End),
    Removed,
    /// Reads a segment whose events move.
    Move(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Recovering,
    Replaying,
    Ready,
    Failed,
}

/// How much room the disk has, as far as is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Room {
    Enough,
    /// A write found none a moment ago: no more is written than must be.
    Little,
    /// Not even for that. Nothing is written until a file was removed, or [`Outbox::retry`].
    None,
}

/// How a segment has to end on the disk before anything else is written: for a later life it may not be the newest, and has to
/// be whole.
#[derive(Clone, Debug, PartialEq, Eq)]
struct End {
    segment: u64,
    /// Its length, in bytes; 0: there is none.
    len: u64,
    /// All of it, as a new life found it: the last one may have written some without a sync, or with one that found no room. Such a
    /// sync forgets what it was to write, and the next one does not tell, so all is written again before. Empty: all was synced.
    found: Bytes,
}

/// A file with events.
#[derive(Debug, Default)]
struct Segment {
    /// Its length, in bytes.
    size: u64,
    /// Bytes at its beginning that every segment has.
    begin: u64,
    /// Its events, also those that the engine has.
    parts: Vec<Part>,
}

/// Records that wait to be written.
#[derive(Debug, Default)]
struct Piece {
    records: Vec<u8>,
    parts: Vec<Part>,
}

/// A write under way.
#[derive(Debug)]
struct Commit {
    segment: u64,
    /// Where it begins; 0: the segment is new.
    from: u64,
    /// Where it ends, and how long the file is then.
    used: u64,
    size: u64,
    begin: u64,
    pieces: Vec<Piece>,
    /// The segment whose events moved. Otherwise they are new.
    moved: Option<u64>,
    /// It found no room.
    full: bool,
    /// What waits for the head of a new segment. Behind one that has failed it would make a file that no later life can read.
    rest: Option<[StoreOp; 2]>,
}

/// The machine.
#[derive(Debug)]
pub struct Outbox {
    producer: ProducerId,
    segment_bytes: u64,
    phase: Phase,
    error: Option<OutboxError>,
    ops: VecDeque<(Ticket, StoreOp)>,
    pending: BTreeMap<Ticket, What>,
    next_ticket: u64,
    /// Numbers of segments that are to be read, the newest last.
    unread: Vec<u64>,
    /// Events that are to be replayed, by shard and name, with their segments.
    replay: BTreeMap<(Shard, u64, u64), (u64, Record)>,
    segments: BTreeMap<u64, Segment>,
    /// The segment that is written, and how much of it is; 0: not created.
    current: u64,
    used: u64,
    waiting: VecDeque<Piece>,
    commit: Option<Commit>,
    durable: VecDeque<(Shard, u64)>,
    shards: BTreeMap<Shard, Progress>,
    room: Room,
    /// The disk had no room even for this.
    open_end: Option<End>,
    /// Whether [`Outbox::sparse`] has an answer that it has not given.
    changed: bool,
    /// Nothing more is appended.
    finishing: bool,
    commits: u64,
}

impl Outbox {
    /// An outbox of this producer. A segment ends when it has `segment_bytes`.
    pub fn new(producer: ProducerId, segment_bytes: u64) -> Self {
        let mut outbox = Self {
            producer,
            segment_bytes,
            phase: Phase::Recovering,
            error: None,
            ops: VecDeque::new(),
            pending: BTreeMap::new(),
            next_ticket: 0,
            unread: Vec::new(),
            replay: BTreeMap::new(),
            segments: BTreeMap::new(),
            current: 1,
            used: 0,
            waiting: VecDeque::new(),
            commit: None,
            durable: VecDeque::new(),
            shards: BTreeMap::new(),
            room: Room::Enough,
            open_end: None,
            changed: true,
            finishing: false,
            commits: 0,
        };
        outbox.ask(What::Lock, StoreOp::Open { file: LOCK.into(), exclusive: true });
        outbox
    }

    fn ask(&mut self, what: What, op: StoreOp) {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.pending.insert(ticket, what);
        self.ops.push_back((ticket, op));
    }

    fn fail(&mut self, error: OutboxError) {
        self.phase = Phase::Failed;
        self.ops.clear();
        self.pending.clear();
        self.commit = None;
        self.error.get_or_insert(error);
    }

    /// The next operation, if one is due.
    #[must_use]
    pub fn poll_store(&mut self) -> Option<(Ticket, StoreOp)> {
        if self.phase == Phase::Ready && self.pending.is_empty() {
            self.next();
        }
        self.ops.pop_front()
    }

    /// The result of the operation under `ticket`. Results of others are ignored.
    pub fn handle_stored(&mut self, ticket: Ticket, result: StoreResult) {
        let Some(what) = self.pending.remove(&ticket) else { return };
        match (what, result, &mut self.commit) {
            (What::Lock, Err(StoreError::Locked), _) => self.fail(OutboxError::InUse),
            // Nothing of it was promised. It is taken back once all of it was answered.
            (What::Commit, Err(StoreError::Full | StoreError::NoHandle), Some(commit)) => commit.full = true,
            // What could not be created cannot be written either.
            (What::Commit, Err(StoreError::NotFound), Some(Commit { full: true, .. })) => {}
            (What::End(_), Err(StoreError::NotFound), _) => {}
            (What::End(end), Err(StoreError::Full | StoreError::NoHandle), _) => {
                (self.open_end, self.room) = (Some(end), Room::None);
            }
            // It stays, and the next life removes it.
            (What::Removed, Err(StoreError::Full | StoreError::NoHandle), _) => {}
            // It could not be opened, and is read later.
            (What::Move(_), Err(StoreError::Full | StoreError::NoHandle), _) => {
                (self.changed, self.room) = (true, Room::None)
            }
            (_, Err(error), _) => self.fail(error.into()),
            (what, Ok(stored), _) => self.stored(what, stored),
        }
        if self.pending.is_empty()
            && let Some(mut commit) = self.commit.take()
        {
            match commit.rest.take() {
                _ if commit.full => self.undo(commit),
                None => self.committed(commit),
                Some(rest) => {
                    rest.into_iter().for_each(|op| self.ask(What::Commit, op));
                    self.commit = Some(commit);
                }
            }
        }
    }

    fn stored(&mut self, what: What, stored: Stored) {
        match (what, stored) {
            (What::Lock, _) => self.ask(What::List, StoreOp::List),
            (What::List, Stored::Names(names)) => {
                self.unread = names.iter().filter_map(|name| number(name)).collect();
                self.unread.sort_unstable();
                self.current = self.unread.last().map_or(1, |last| last.saturating_add(1));
                self.read_next();
            }
            (What::Open(number), Stored::Opened { len }) => {
                self.ask(What::Read(number), StoreOp::Read { file: name(number), offset: 0, len });
            }
            (What::Read(number), Stored::Data(bytes)) => match self.recover(number, &bytes.into()) {
                Ok(()) => self.read_next(),
                Err(why) => self.fail(OutboxError::Damaged { file: name(number), why }),
            },
            (What::Move(number), Stored::Data(bytes)) => match self.held_in(number, &bytes) {
                Some(piece) => self.write(alloc::vec![piece], Some(number)),
                None => self.fail(OutboxError::Damaged { file: name(number), why: "has changed" }),
            },
            (What::Removed, _) => self.room = Room::Enough,
            (What::Commit | What::End(_), _) => {}
            // The storage answered something else than was asked.
            _ => self.fail(StoreError::Io.into()),
        }
    }

    // --- recovery

    /// Reads the newest segment first: it says what is acknowledged in all others.
    fn read_next(&mut self) {
        if let Some(number) = self.unread.pop() {
            return self.ask(What::Open(number), StoreOp::Open { file: name(number), exclusive: false });
        }
        if planted!(OutboxTailDropped) {
            self.replay.pop_last();
        }
        self.phase = Phase::Replaying;
    }

    /// Reads a segment: its events wait for replay, unless they are acknowledged.
    fn recover(&mut self, number: u64, bytes: &Bytes) -> Result<(), &'static str> {
        let newest = number.checked_add(1) == Some(self.current);
        let Some(rest) = behind_head(self.producer, number, bytes) else {
            // The power failed before the head was there: nothing in it was ever promised.
            let torn = bytes.len() < HEAD || bytes.iter().all(|b| *b == 0);
            if !newest || !torn {
                return Err("is not a segment of this producer's outbox");
            }
            self.end(End { segment: number, len: 0, found: Bytes::new() });
            return Ok(());
        };
        let mut records = Records(rest);
        let mut events = Vec::new();
        for (record, _) in records.by_ref() {
            if record.event {
                events.push(record);
            } else {
                let progress = self.shards.entry(record.shard).or_default();
                progress.name = progress.name.max(Some((record.incarnation, record.seq)));
            }
        }
        for event in events {
            if self.is_owed(&event) {
                // One that moved may be in two segments. The older one has it for certain.
                let name = (event.shard, event.incarnation, event.seq);
                self.replay.insert(name, (number, event));
            }
        }
        // The end, or a write that was cut off. Only the newest segment was being written.
        let (rest, mut size) = (records.0, bytes.len());
        if newest {
            size -= rest.len();
            self.end(End { segment: number, len: size as u64, found: bytes.slice(..size) });
        } else if rest.iter().any(|b| *b != 0) {
            return Err("has a damaged record");
        }
        self.segments.insert(number, Segment { size: size as u64, ..Segment::default() });
        Ok(())
    }

    /// Whether the engine does not have an event, as far as is known.
    fn is_owed(&self, event: &Record) -> bool {
        let acked = self.shards.get(&event.shard).and_then(|progress| progress.name);
        acked < Some((event.incarnation, event.seq))
    }

    /// After recovery: how many shards there have to be for what is to be replayed.
    pub fn shards(&self) -> u16 {
        self.replay.last_key_value().map_or(0, |((last, ..), _)| last + 1)
    }

    /// After recovery: the next event to replay, in order within its shard. The caller appends it to its shard's log
    /// and tells the number there with [`Outbox::handle_replayed`].
    #[must_use]
    pub fn poll_replay(&mut self) -> Option<Record> {
        if self.phase != Phase::Replaying {
            return None;
        }
        let Some((_, (_, record))) = self.replay.first_key_value() else {
            self.phase = Phase::Ready;
            return None;
        };
        let mut record = record.clone();
        record.seq += if planted!(OutboxRenames) { 1_000 } else { 0 };
        Some(record)
    }

    /// The event of [`Outbox::poll_replay`] has this number in its shard's log.
    pub fn handle_replayed(&mut self, at: u64) {
        let Some(((shard, incarnation, seq), (segment, record))) = self.replay.pop_first() else { return };
        self.shards.entry(shard).or_default().note(at, (incarnation, seq));
        let bytes = RECORD + record.body.len() as u64;
        let held = &mut self.segments.entry(segment).or_default().parts;
        Part { shard, first: at, last: at, bytes }.join(held);
    }

    // --- events

    /// Whether more events may be appended now.
    pub fn has_room(&self) -> bool {
        let waiting = || self.waiting.iter().map(|piece| piece.records.len()).sum::<usize>();
        self.phase == Phase::Ready && waiting() < BUFFER
    }

    /// Appends an event that has number `at` in its shard's log.
    pub fn append(&mut self, shard: Shard, at: u64, name: (u64, u64), stamp: u64, body: &[u8]) {
        let most = self.segment_bytes / PIECES;
        if self.waiting.back().is_none_or(|piece| piece.records.len() as u64 >= most) {
            self.waiting.push_back(Piece::default());
        }
        let Some(piece) = self.waiting.back_mut() else { return };
        put_event(&mut piece.records, (shard, name.0, name.1), stamp, body);
        let bytes = RECORD + body.len() as u64;
        Part { shard, first: at, last: at, bytes }.join(&mut piece.parts);
        self.shards.entry(shard).or_default().note(at, name);
    }

    /// The engine has everything of a shard up to number `upto`.
    pub fn handle_acked(&mut self, shard: Shard, upto: u64) {
        if let Some(progress) = self.shards.get_mut(&shard) {
            self.changed |= progress.acknowledge(upto);
        }
    }

    // --- what is written and removed

    /// Decides what comes next.
    fn next(&mut self) {
        if self.remove() || self.room == Room::None {
            return;
        }
        if let Some(end) = self.open_end.take() {
            return self.end(end);
        }
        if mem::take(&mut self.changed)
            && let Some((number, len)) = self.sparse()
        {
            return self.ask(What::Move(number), StoreOp::Read { file: name(number), offset: 0, len });
        }
        let most = if self.room == Room::Enough { usize::MAX } else { 1 };
        let pieces: Vec<_> = self.waiting.drain(..most.min(self.waiting.len())).collect();
        if !pieces.is_empty() || self.owes_notes() {
            self.write(pieces, None);
        }
    }

    /// What of a segment the engine does not have.
    fn live<'a>(&'a self, segment: &'a Segment) -> impl Iterator<Item = Part> + 'a {
        let acked = |shard: Shard| self.shards.get(&shard).map_or(0, |progress| progress.acked);
        segment.parts.iter().filter_map(move |part| part.after(acked(part.shard)))
    }

    /// Removes segments whose events the engine has; whether there were any.
    fn remove(&mut self) -> bool {
        // The newest says what is acknowledged in others, so it is the last to go. One that is written goes only in the
        // end, or to make room.
        let written =
            self.used > 0 && self.room != Room::None && !(self.finishing && self.waiting.is_empty());
        let newest = self.segments.last_key_value().map(|(number, _)| *number);
        let may_go = |number: u64| Some(number) != newest || self.segments.len() == 1 && !written;
        let is_gone =
            |(number, segment): &(&u64, &Segment)| may_go(**number) && self.live(segment).next().is_none();
        let gone: Vec<u64> = self.segments.iter().filter(is_gone).map(|(number, _)| *number).collect();
        for number in &gone {
            self.segments.remove(number);
            if *number == self.current {
                (self.current, self.used) = (number + 1, 0);
            }
            self.ask(What::Removed, StoreOp::Remove { file: name(*number) });
        }
        !gone.is_empty()
    }

    /// The segment whose events are to move, and its length: of those that are not written any more the one with the
    /// smallest part that the engine does not have. They move when the engine has more than half of them all, and a
    /// segment on top; while there is little room, as soon as few bytes make more.
    fn sparse(&self) -> Option<(u64, u64)> {
        let (slack, most) = match self.room {
            Room::Enough => (self.segment_bytes, u64::MAX),
            _ => (0, self.segment_bytes / 8),
        };
        let closed = || self.segments.iter().filter(|(number, _)| self.used == 0 || **number != self.current);
        if self.finishing || closed().map(|(_, segment)| segment.size).sum::<u64>() <= slack {
            return None;
        }
        let (mut all_live, mut all_dead, mut best) = (0, 0, None::<(u64, u64, u64)>);
        for (number, segment) in closed() {
            let live = self.live(segment).map(|part| part.bytes).sum::<u64>();
            let dead = segment.size.saturating_sub(segment.begin + live);
            (all_live, all_dead) = (all_live + live, all_dead + dead);
            let share = (live << 16) / segment.size.max(1);
            if live > 0 && live <= dead.min(most) && best.is_none_or(|(least, ..)| share < least) {
                best = Some((share, *number, segment.size));
            }
        }
        best.filter(|_| all_dead > all_live + slack).map(|(_, number, size)| (number, size))
    }

    /// The events of a segment that the engine does not have.
    fn held_in(&self, number: u64, bytes: &[u8]) -> Option<Piece> {
        let mut piece =
            Piece { records: Vec::new(), parts: self.live(self.segments.get(&number)?).collect() };
        for (record, bytes) in Records(behind_head(self.producer, number, bytes)?) {
            if record.event && self.is_owed(&record) {
                piece.records.extend_from_slice(bytes);
            }
        }
        Some(piece)
    }

    fn owes_notes(&self) -> bool {
        let owed = |progress: &Progress| progress.name.is_some() && !progress.noted;
        self.finishing && !self.segments.is_empty() && self.shards.values().any(owed)
    }

    /// Writes what is acknowledged, then these records.
    fn write(&mut self, pieces: Vec<Piece>, moved: Option<u64>) {
        let (mut segment, mut from) = (self.current, self.used);
        if from >= self.segment_bytes {
            (segment, from) = (segment + 1, 0);
        }
        let (file, new) = (name(segment), from == 0);
        if new {
            // Durable before anything else is in the file: one whose head a loss of power left out would be a strange one.
            let head = StoreOp::Write { file: file.clone(), offset: 0, data: head(self.producer, segment) };
            self.ask(What::Commit, StoreOp::Open { file: file.clone(), exclusive: false });
            self.ask(What::Commit, head);
            self.ask(What::Commit, StoreOp::Sync { file: file.clone() });
        }
        let (offset, mut data) = (if new { HEAD as u64 } else { from }, Vec::new());
        // A new segment has all that is acknowledged, so that every other one may go.
        for (shard, progress) in self.shards.iter_mut().filter(|(_, progress)| new || !progress.noted) {
            if let Some((incarnation, seq)) = progress.name {
                put_ack(&mut data, (*shard, incarnation, seq));
                progress.noted = true;
            }
        }
        let begin = offset + data.len() as u64;
        pieces.iter().for_each(|piece| data.extend_from_slice(&piece.records));
        let used = offset + data.len() as u64;
        let mut size = if new { 0 } else { self.segments.get(&segment).map_or(from, |held| held.size) };
        if used > size {
            let grown = used.next_multiple_of(GROW).min(self.segment_bytes).max(used);
            size = if self.room == Room::Enough { grown } else { used };
            data.resize((size - offset) as usize, 0);
        }
        let synced = if planted!(OutboxUnsynced) { LOCK.into() } else { file.clone() };
        let mut rest = Some([StoreOp::Write { file, offset, data }, StoreOp::Sync { file: synced }]);
        rest.take_if(|_| !new).into_iter().flatten().for_each(|op| self.ask(What::Commit, op));
        self.commit = Some(Commit { segment, from, used, size, begin, pieces, moved, full: false, rest });
    }

    fn committed(&mut self, commit: Commit) {
        self.commits += 1;
        (self.current, self.used) = (commit.segment, commit.used);
        let segment = self.segments.entry(commit.segment).or_default();
        segment.size = commit.size;
        if commit.from == 0 {
            segment.begin = commit.begin;
        }
        self.changed |= commit.from == 0 || commit.moved.is_some();
        for part in commit.pieces.iter().flat_map(|piece| &piece.parts) {
            part.join(&mut segment.parts);
            if commit.moved.is_none() {
                self.durable.push_back((part.shard, part.last));
            }
        }
        if let Some(from) = commit.moved.and_then(|number| self.segments.get_mut(&number)) {
            from.parts.clear();
        }
    }

    /// Takes back a commit that found no room. What was new waits again.
    fn undo(&mut self, commit: Commit) {
        // A part of it may be there.
        self.end(End { segment: commit.segment, len: commit.from, found: Bytes::new() });
        if commit.from == 0 {
            (self.current, self.used) = (commit.segment, 0);
        } else {
            self.segments.entry(commit.segment).or_default().size = commit.from;
            if commit.from >= self.segment_bytes / 4 {
                // Ended before its time, so that it can go.
                (self.current, self.used) = (commit.segment + 1, 0);
            }
        }
        self.changed = true;
        self.shards.values_mut().for_each(|progress| progress.noted = false);
        if commit.moved.is_none() {
            commit.pieces.into_iter().rev().for_each(|piece| self.waiting.push_front(piece));
        }
        self.room = if self.room == Room::Enough { Room::Little } else { Room::None };
    }

    fn end(&mut self, end: End) {
        let (file, len) = (name(end.segment), end.len);
        if len == 0 {
            return self.ask(What::End(end), StoreOp::Remove { file });
        }
        if !end.found.is_empty() {
            let (file, data) = (file.clone(), end.found.to_vec());
            self.ask(What::End(end.clone()), StoreOp::Write { file, offset: 0, data });
        }
        self.ask(What::End(end.clone()), StoreOp::Truncate { file: file.clone(), len });
        self.ask(What::End(end), StoreOp::Sync { file });
    }

    /// Whether the disk is full. It goes on by itself once something was removed, and tries again after
    /// [`Outbox::retry`].
    pub fn is_full(&self) -> bool {
        self.phase == Phase::Ready && self.room == Room::None
    }

    /// After a while on a full disk: looks whether there is room now.
    pub fn retry(&mut self) {
        if self.room == Room::None {
            self.room = Room::Little;
        }
    }

    /// No more is appended. What is acknowledged is noted or removed, so that the next life replays
    /// no more than it must. What finds no room on the disk now never will.
    pub fn finish(&mut self) {
        if !mem::replace(&mut self.finishing, true) {
            self.retry();
        }
    }

    /// Whether nothing is under way or waits to be.
    pub fn is_idle(&self) -> bool {
        let given_up = self.finishing && self.room == Room::None;
        let at_rest = || self.ops.is_empty() && self.pending.is_empty();
        let done = || self.waiting.is_empty() && !self.owes_notes();
        self.phase == Phase::Failed || at_rest() && (given_up || done())
    }

    /// Whether recovery and replay are over.
    pub fn is_ready(&self) -> bool {
        self.phase == Phase::Ready
    }

    /// Why nothing is promised any more.
    pub const fn error(&self) -> Option<&OutboxError> {
        self.error.as_ref()
    }

    /// Events up to a number of a shard became durable.
    #[must_use]
    pub fn poll_durable(&mut self) -> Option<(Shard, u64)> {
        self.durable.pop_front()
    }

    /// Commits so far.
    pub const fn commits(&self) -> u64 {
        self.commits
    }
}

#[cfg(test)]
mod tests;
