//! The exchange: blobs come in chunks from whoever has them, and each is checked before it counts.
//! `docs/protocol/exchange.md` has frames and states.
//!
//! ```text
//! holder:   Share ─▶ Wanted ─▶ Read, for each piece
//! fetcher:  Fetch ─▶ Came ─▶ Stored, for each item ─▶ Now(Whole)
//! ```
//!
//! The plane stores nothing. *Shelves* do, which are the application's: each has the bytes of one blob. Here live the rules of who
//! is asked for what, of what counts, and of who gets it; where a file is cut, and what a folder is. Files themselves do not belong here.

mod api;
mod catalogue;
mod cut;
mod fetch;
mod list;
mod serving;
#[cfg(test)]
mod tests;
mod wire;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::Writer;
use crate::identity::EntityId;
use crate::lane::{Effects, In, Job, JobDone, Lane, LaneSpec, Plane, Refusal};
use crate::session::Peer;
use crate::storage::Ticket;
use crate::stream::{Allowance, Mode};
use crate::time::{Duration, Instant, Reason};

pub use api::{Command, Event, Failure, Readers, State};
#[doc(hidden)]
pub use catalogue::record_samples;
pub use catalogue::{
    CATALOGUE, Catalogue, Content, Entry, MAX_CATALOGUE, MAX_PATH, MAX_RECORD, PathError, Record, check_link,
    check_path,
};
pub(crate) use cut::cut_within;
pub use cut::{MIN_CHUNK, cut};
use fetch::{Fetch, HOLDERS, ITEMS};
pub use list::{BlobId, ContentId, Has, List, MAX_CHUNK, MAX_CHUNKS};
use serving::{Serving, Turn};
pub use wire::Why;
use wire::{Answer, Frame, Question};
#[doc(hidden)]
pub use wire::{check_frame, frame_samples};

/// The plane's number on the wire. Compositions give it the same.
pub const KIND: u8 = 4;
/// Blobs that a node shares or fetches.
pub const MAX_SHELVES: usize = 1 << 16;
/// Blobs that it fetches at a time.
pub const MAX_FETCHES: usize = 16;
/// So many more are left for [`Command::FetchUrgently`].
const RESERVED: usize = 4;
/// Such a fetch gives way to another one if nobody whom it asks has answered anything for so long, or its shelf has stored nothing. And an
/// urgent shelf that has read nothing for so long holds up no others: who asks hears that it cannot.
const MUTE: Duration = Duration::from_secs(30);
/// Other nodes that are asked for a blob. Those above are not.
pub const MAX_ASKED: usize = HOLDERS - 1;
/// Events that all shelves together may have to answer.
pub const MAX_UNANSWERED: usize = 2 * MAX_READS + MAX_OVERDUE + (MAX_FETCHES + RESERVED) * (AHEAD + ITEMS);

/// Bytes of items that are under way to this node. Beyond that each fetch may have one.
const WINDOW: usize = 16 << 20;
/// Questions on a lane that have no answer yet.
const MAX_QUESTIONS: usize = 256;
/// Pieces that shelves read for others, or twice as many with urgent ones,
const MAX_READS: usize = 256;
/// and for one of them, or for a fetch of this node, ahead of what has left.
const AHEAD: usize = 4;
/// Pieces that shelves still read, and for which nobody waits any more.
const MAX_OVERDUE: usize = 4 * MAX_READS;
/// What a fetch holds beside its items: the list, how far each chunk is, and who has which.
const EACH: usize = 3 << 20;

/// Why a lane is closed: nobody needs it any more,
const OVER: u16 = 0;
/// the other side does not keep to the protocol,
const VIOLATION: u16 = 1;
/// or there is no room for one more who asks: later.
const FULL: u16 = 2;

/// What a lane is for. Each role has its own lanes, places and reads, so neither waits for the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    /// Blobs of [`Command::FetchUrgently`] and [`Command::ShareUrgently`].
    Urgent,
    /// All others.
    Usual,
}

impl Role {
    const ALL: [Self; 2] = [Self::Urgent, Self::Usual];

    /// The head of a lane: version and role.
    const fn head(self) -> &'static [u8] {
        match self {
            Self::Usual => &[1, 1],
            Self::Urgent => &[1, 2],
        }
    }
}

/// A node that asks or is asked, in one role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Party {
    role: Role,
    who: EntityId,
}

/// What has the bytes of a blob.
#[derive(Debug)]
struct Shelf {
    blob: BlobId,
    readers: Readers,
    /// Chunks of a blob that is whole.
    count: Option<u32>,
    /// Later ones have higher numbers.
    order: u64,
    role: Role,
    /// How many items it has to store, and since when it has stored none of them.
    storing: (usize, Instant),
}

/// For whom a shelf reads.
#[derive(Clone, Copy, Debug)]
enum Whose {
    /// A fetch of this node, under this number.
    Own(u64),
    /// Somebody who asked on a lane.
    Other(Turn),
}

#[derive(Debug)]
struct Read {
    shelf: u64,
    whose: Whose,
    what: Question,
    /// Since when its shelf has read nothing.
    since: Instant,
}

/// The lane on which somebody is asked.
#[derive(Debug, Default)]
struct Line {
    lane: Option<Lane>,
    /// Number of the next question.
    next: u32,
    /// Those without an answer: for which shelf, the number of the [`Fetch`], and what.
    open: BTreeMap<u32, (u64, u64, Question)>,
    /// How many bytes they want.
    bytes: usize,
    /// Since when it has owed answers, and given none.
    owes: Option<Instant>,
}

/// The plane. Starts empty: it costs nothing until a blob is shared or fetched.
#[derive(Debug)]
pub struct Exchange {
    me: EntityId,
    peers: BTreeMap<EntityId, Peer>,
    /// The same, by handle.
    names: BTreeMap<Peer, EntityId>,
    shelves: BTreeMap<u64, Shelf>,
    /// The same, by what they have and when they came.
    blobs: BTreeMap<(BlobId, u64), u64>,
    fetches: BTreeMap<u64, Fetch>,
    /// Everybody who is asked, this node among them; first for urgent blobs.
    lines: BTreeMap<Party, Line>,
    /// The same, by lane.
    asked: BTreeMap<Lane, Party>,
    serving: Serving,
    /// What shelves read.
    reads: BTreeMap<u64, Read>,
    /// The shelves of reads that were given up. Those get no others before they have done these.
    overdue: BTreeMap<u64, u64>,
    /// What is hashed, and for which shelf.
    hashing: BTreeMap<u64, (u64, Bytes)>,
    /// The last number of a shelf, a read or an item. None is used twice.
    number: u64,
    /// For which shelf the last question was: the others go first.
    last: u64,
    closing: Vec<(Lane, u16)>,
    events: VecDeque<Event>,
    /// When something is to be asked that is not to be asked yet, or a read to be given up.
    due: Option<Instant>,
    /// Something happened since it was drained.
    stale: bool,
    now: Instant,
}

/// Sends a frame. `false`: there is no room now.
fn put<B: AsRef<[u8]>>(fx: &mut dyn Effects, lane: Lane, frame: &Frame<B>) -> bool {
    let size = frame.size();
    let Some(room) = fx.reserve(lane, size) else { return false };
    let fits = frame.encode(&mut Writer::new(room)).is_ok();
    debug_assert!(fits, "a frame knows its size");
    fx.commit(lane, size);
    true
}

fn has_role(shelves: &BTreeMap<u64, Shelf>, shelf: &u64, role: Role) -> bool {
    shelves.get(shelf).is_some_and(|it| it.role == role)
}

/// Bytes that a question asks for.
const fn wanted(what: Question) -> usize {
    if let Question::Want { len, .. } = what { len as usize } else { 0 }
}

impl Exchange {
    /// Of this node.
    pub const fn new(me: EntityId) -> Self {
        Self {
            me,
            peers: BTreeMap::new(),
            names: BTreeMap::new(),
            shelves: BTreeMap::new(),
            blobs: BTreeMap::new(),
            fetches: BTreeMap::new(),
            lines: BTreeMap::new(),
            asked: BTreeMap::new(),
            serving: Serving::new(),
            reads: BTreeMap::new(),
            overdue: BTreeMap::new(),
            hashing: BTreeMap::new(),
            number: 0,
            last: 0,
            closing: Vec::new(),
            events: VecDeque::new(),
            due: None,
            stale: false,
            now: Instant::ZERO,
        }
    }

    fn number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Puts a shelf up. `false`: there are too many, or it is to fetch while too many do that.
    fn add(&mut self, shelf: u64, blob: BlobId, readers: Readers, count: Option<u32>, role: Role) -> bool {
        self.remove(shelf);
        let (order, most) =
            (self.number(), if role == Role::Urgent { MAX_FETCHES + RESERVED } else { MAX_FETCHES });
        let is = Shelf { blob, readers, count, order, role, storing: (0, self.now) };
        let full = self.shelves.len() >= MAX_SHELVES || is.count.is_none() && self.fetches.len() >= most;
        if full {
            self.events.push_back(Event::Now { shelf, state: State::Failed(Failure::Full) });
        } else {
            self.blobs.insert((blob, is.order), shelf);
            self.shelves.insert(shelf, is);
        }
        !full
    }

    fn share(&mut self, shelf: u64, blob: BlobId, count: u32, readers: Readers, role: Role) {
        if self.add(shelf, blob, readers, Some(count.min(MAX_CHUNKS)), role) {
            self.events.push_back(Event::Now { shelf, state: State::Whole });
        }
    }

    fn begin_fetch(&mut self, shelf: u64, blob: BlobId, readers: Readers, from: &[EntityId], role: Role) {
        if self.add(shelf, blob, readers, None, role) {
            self.fetches.insert(shelf, Fetch::new(shelf, self.me, blob));
            self.ask_also(shelf, from);
        }
    }

    /// If there is no place for an urgent fetch from these, another one ends that waits in vain: one bad disk must not stop all logs.
    fn make_way(&mut self, from: &[EntityId]) {
        let answers = |who: &EntityId| {
            let owes = self.lines.get(&Party { role: Role::Urgent, who: *who }).and_then(|line| line.owes);
            self.peers.contains_key(who) && owes.is_none_or(|since| self.now < since + MUTE)
        };
        if self.fetches.len() < MAX_FETCHES + RESERVED {
            return;
        }
        let idle = self.fetches.iter().find(|(shelf, it)| {
            let Some(Shelf { role: Role::Urgent, storing: (count, since), .. }) = self.shelves.get(shelf)
            else {
                return false;
            };
            let hangs = *count > 0 && *since + MUTE <= self.now && !planted!(ShelfAwaited);
            let is_idle = it.state == State::Starved || !it.holders().any(answers);
            // With the same holders they would only take turns.
            hangs || is_idle && from.iter().any(|who| answers(who) && !it.asks(who))
        });
        if let Some((&shelf, _)) = idle {
            self.remove(shelf);
            self.events.push_back(Event::Now { shelf, state: State::Failed(Failure::Full) });
        }
    }

    fn remove(&mut self, shelf: u64) {
        let Some(Shelf { blob, order, .. }) = self.shelves.remove(&shelf) else { return };
        self.blobs.remove(&(blob, order));
        self.fetches.remove(&shelf);
        self.overdue.retain(|_, of| *of != shelf);
        let serving = &mut self.serving;
        self.reads.retain(|_, read| {
            if let (true, Whose::Other(turn)) = (read.shelf == shelf, read.whose) {
                serving.read(turn, Answer::Lack(Why::NotHere));
            }
            read.shelf != shelf
        });
    }

    /// These may have what a shelf is to have.
    fn ask_also(&mut self, shelf: u64, from: &[EntityId]) {
        let (Some(fetch), Some(&Shelf { role, .. })) =
            (self.fetches.get_mut(&shelf), self.shelves.get(&shelf))
        else {
            return;
        };
        for who in from {
            fetch.add(*who);
            if self.peers.contains_key(who) {
                fetch.up(self.now, who);
            }
        }
        for who in fetch.holders() {
            self.lines.entry(Party { role, who: *who }).or_default();
        }
    }

    /// The lane to somebody is over. What was asked there will have no answer, and each fetch of its role is `told` so.
    fn cut(&mut self, party: Party, told: impl Fn(&mut Fetch, &EntityId)) {
        if let Some(line) = self.lines.get_mut(&party) {
            line.lane.map(|lane| self.asked.remove(&lane));
            *line = Line::default();
        }
        let fetches = self.fetches.iter_mut().filter(|(shelf, _)| has_role(&self.shelves, shelf, party.role));
        fetches.for_each(|(_, fetch)| told(fetch, &party.who));
    }

    /// There is no association with somebody any more, or another one.
    fn down(&mut self, who: EntityId) {
        Role::ALL.into_iter().for_each(|role| self.cut(Party { role, who }, Fetch::down));
    }

    /// Nothing more is heard on a lane from who does not keep to the protocol.
    fn violated(&mut self, lane: Lane) {
        self.closing.push((lane, VIOLATION));
        self.serving.closed(lane);
        if let Some(party) = self.asked.get(&lane).copied() {
            self.cut(party, Fetch::distrust);
        }
    }

    /// Somebody answered; `false`: he was not asked.
    fn answered(&mut self, party: Party, n: u32, answer: Answer<&[u8]>) -> bool {
        let Some(line) = self.lines.get_mut(&party) else { return true };
        let Some((shelf, id, what)) = line.open.remove(&n) else { return false };
        line.bytes = line.bytes.saturating_sub(wanted(what));
        line.owes = (!line.open.is_empty()).then_some(self.now);
        if let Some(fetch) = self.fetches.get_mut(&shelf) {
            fetch.answered(self.now, &party.who, id, what, answer);
        }
        true
    }

    /// A shelf has read, or cannot.
    fn read(&mut self, ticket: u64, bytes: Option<Bytes>) {
        self.overdue.remove(&ticket);
        let Some(Read { shelf, whose, what, .. }) = self.reads.remove(&ticket) else { return };
        self.reads.values_mut().filter(|it| it.shelf == shelf).for_each(|it| it.since = self.now);
        let bytes = bytes.filter(|bytes| (1..=wanted(what)).contains(&bytes.len()));
        match whose {
            Whose::Own(id) => {
                let answer =
                    bytes.as_ref().map_or(Answer::Lack(Why::Unreadable), |bytes| Answer::Give(&bytes[..]));
                if let Some(fetch) = self.fetches.get_mut(&shelf) {
                    fetch.answered(self.now, &self.me, id, what, answer);
                }
            }
            Whose::Other(turn) => {
                let answer = bytes.map_or(Answer::Lack(Why::Unreadable), Answer::Give);
                self.serving.read(turn, answer);
            }
        }
    }

    /// The reads for others that can be given up, each with the time for that. Those that are not urgent may be slow on purpose.
    fn deadlines(&self) -> impl Iterator<Item = (u64, Instant)> {
        let has_room = self.overdue.len() < MAX_OVERDUE && !planted!(ShelfAwaited);
        let others = self.reads.iter().filter(move |(_, it)| {
            has_room && matches!(it.whose, Whose::Other(turn) if turn.party.role == Role::Urgent)
        });
        others.map(|(ticket, it)| (*ticket, it.since + MUTE))
    }

    /// Few pieces are read for a peer at a time, so those of a disk that hangs would keep it from all other urgent blobs.
    fn give_up_reads(&mut self) {
        while let Some((ticket, _)) = { self.deadlines().find(|(_, due)| *due <= self.now) } {
            if let Some(Read { shelf, whose: Whose::Other(turn), .. }) = self.reads.remove(&ticket) {
                self.overdue.insert(ticket, shelf);
                self.serving.read(turn, Answer::Lack(Why::Unreadable));
            }
        }
    }

    /// Has a shelf read.
    fn want(&mut self, shelf: u64, whose: Whose, what: Question) {
        let Question::Want { item, offset, len } = what else { return };
        let ticket = self.number();
        self.reads.insert(ticket, Read { shelf, whose, what, since: self.now });
        self.events.push_back(Event::Wanted { shelf, ticket, item, offset, len });
    }

    /// The next question to somebody, and for which shelf.
    fn question(&mut self, party: Party) -> Option<(u64, Question)> {
        let (line, who) = (self.lines.get(&party)?, &party.who);
        // Whoever is slow has a part of the window, and no more. Who gives nothing has none.
        let others = self.lines.iter().filter(|(other, line)| **other != party && line.bytes > 0).count();
        let share = (WINDOW / (1 + others)).max(MAX_CHUNK).saturating_sub(line.bytes);
        let held: usize = self.fetches.values().map(Fetch::held).sum();
        let room = WINDOW.saturating_sub(held).min(share);
        let mut shelves: Vec<u64> = self.fetches.keys().copied().collect();
        let next = shelves.partition_point(|shelf| *shelf <= self.last);
        shelves.rotate_left(next);
        // Each reads for itself, so one whose disk hangs holds up no other.
        let is_own = |read: &&Read| matches!(read.whose, Whose::Own(_));
        let own = |shelf: &u64| self.reads.values().filter(is_own).filter(|it| it.shelf == *shelf).count();
        shelves.retain(|shelf| *who != self.me || own(shelf) < AHEAD);
        shelves.retain(|shelf| has_role(&self.shelves, shelf, party.role));
        shelves.into_iter().find_map(|shelf| {
            let fetch = self.fetches.get_mut(&shelf)?;
            let room = if fetch.held() == 0 { MAX_CHUNK } else { room };
            Some((shelf, fetch.question(self.now, who, room)?))
        })
    }

    /// Asks somebody the next question; `false`: there is none now, or no room for it.
    fn ask(&mut self, fx: &mut dyn Effects, party: Party) -> bool {
        let (who, here) = (&party.who, party.who == self.me);
        if self.lines.get(&party).is_none_or(|line| line.open.len() >= MAX_QUESTIONS) || fx.is_spent() {
            return false;
        }
        let Some((shelf, what)) = self.question(party) else { return false };
        let id = self.number();
        if here {
            let id = self.fetches.get_mut(&shelf).map_or(id, |fetch| fetch.asked(self.now, who, id, what));
            self.want(shelf, Whose::Own(id), what);
            return true;
        }
        let Some(lane) = self.lane(fx, party) else { return false };
        let (Some(line), Some(fetch)) = (self.lines.get_mut(&party), self.fetches.get_mut(&shelf)) else {
            return false;
        };
        if !put(fx, lane, &Frame::<Bytes>::Question(line.next, fetch.blob(), what)) {
            return false;
        }
        let id = fetch.asked(self.now, who, id, what);
        line.open.insert(line.next, (shelf, id, what));
        line.next = line.next.wrapping_add(1);
        line.bytes += wanted(what);
        line.owes.get_or_insert(self.now);
        fx.allow(lane, Allowance::Expected(line.bytes));
        self.last = shelf;
        true
    }

    /// The lane on which somebody is asked. `None`: there is no place for one now.
    fn lane(&mut self, fx: &mut dyn Effects, party: Party) -> Option<Lane> {
        let (line, head) = (self.lines.get_mut(&party)?, party.role.head());
        if line.lane.is_none() {
            let spec = LaneSpec { kind: KIND, mode: Mode::Unordered, priority: 16, head, control: false };
            let lane = fx.open(*self.peers.get(&party.who)?, &spec)?;
            self.asked.insert(lane, party);
            line.lane = Some(lane);
        }
        line.lane
    }

    /// Answers a question, or has a shelf do so.
    fn serve(&mut self, fx: &dyn Effects, (turn, blob, what): (Turn, BlobId, Question)) {
        let Turn { lane, n, .. } = turn;
        let answer = match (self.find(fx, turn, blob), what) {
            (Err(why), _) => Answer::Lack(why),
            (Ok(shelf), Question::Ask) => match self.has(shelf) {
                None => Answer::Lack(Why::NotHere),
                Some(has) if fx.largest(lane).is_some_and(|most| most < has.size() + wire::AROUND) => {
                    Answer::Lack(Why::Unreadable)
                }
                Some(has) => Answer::Have(has),
            },
            (Ok(shelf), Question::Want { .. }) if self.overdue.values().any(|it| *it == shelf) => {
                Answer::Lack(Why::Unreadable)
            }
            (Ok(shelf), Question::Want { item, offset, len }) if self.gives(shelf, item) => {
                let len = self.serving.reads(fx, turn, len);
                return self.want(shelf, Whose::Other(turn), Question::Want { item, offset, len });
            }
            (Ok(_), Question::Want { .. }) => Answer::Lack(Why::NotHere),
        };
        self.serving.answer(lane, n, answer);
    }

    /// A shelf with this blob that who asks may read on his lane, if possible one that has all of it. Of several the latest:
    /// what is shared again takes the place of a copy that was changed.
    fn find(&mut self, fx: &dyn Effects, Turn { party, lane, .. }: Turn, blob: BlobId) -> Result<u64, Why> {
        let mut no = Why::NotHere;
        for is_whole in [true, false] {
            for (_, shelf) in self.blobs.range((blob, 0)..=(blob, u64::MAX)).rev() {
                let is = self
                    .shelves
                    .get(shelf)
                    .filter(|is| is.count.is_some() == is_whole && is.role == party.role);
                match is.map(|is| self.serving.may(fx, lane, &is.readers)) {
                    Some(Ok(())) => return Ok(*shelf),
                    // A missing right is told, also if another shelf is for nobody.
                    Some(Err(why)) if no == Why::NotHere => no = why,
                    Some(Err(_)) | None => {}
                }
            }
        }
        Err(no)
    }

    /// What others can have of a shelf. `None`: nothing yet.
    fn has(&self, shelf: u64) -> Option<Has> {
        match self.fetches.get(&shelf) {
            Some(fetch) => fetch.has(),
            None => self.shelves.get(&shelf)?.count.map(Has::all),
        }
    }

    /// Whether they can have an item.
    fn gives(&self, shelf: u64, item: u32) -> bool {
        match self.fetches.get(&shelf) {
            Some(fetch) => fetch.gives(item),
            None => self.shelves.get(&shelf).is_some_and(|shelf| shelf.count >= Some(item)),
        }
    }

    /// Tells how fetches stand, and ends those that are over.
    fn settle(&mut self) {
        for (shelf, fetch) in &mut self.fetches {
            fetch.settle(self.now);
            if let Some(Shelf { storing: (count, since), .. }) = self.shelves.get_mut(shelf) {
                *since = if *count == 0 { self.now } else { *since };
                *count += fetch.events.iter().filter(|it| matches!(it, Event::Came { .. })).count();
            }
            self.events.append(&mut fetch.events);
        }
        let over: Vec<u64> =
            self.fetches.iter().filter(|(_, one)| one.is_over()).map(|(shelf, _)| *shelf).collect();
        for shelf in over {
            let count = self.fetches.remove(&shelf).and_then(|fetch| fetch.whole());
            if count.is_none() {
                self.remove(shelf);
            } else if let Some(is) = self.shelves.get_mut(&shelf) {
                is.count = count;
            }
        }
        let (fetches, shelves) = (&self.fetches, &self.shelves);
        self.lines.retain(|Party { role, who }, line| {
            let needed =
                fetches.iter().any(|(shelf, fetch)| fetch.asks(who) && has_role(shelves, shelf, *role));
            if let (false, Some(lane)) = (needed, line.lane) {
                self.asked.remove(&lane);
                self.closing.push((lane, OVER));
            }
            needed
        });
        let questions = self.fetches.values().filter_map(|fetch| fetch.next_due(self.now));
        self.due = questions.chain(self.deadlines().map(|(_, due)| due)).min();
    }
}

impl Plane for Exchange {
    type Cmd = Command;
    type Event = Event;

    fn handle(&mut self, now: Instant, input: In<'_>) {
        (self.now, self.stale) = (now, true);
        match input {
            In::Up(peer, who, _) => {
                if self.peers.insert(who, peer).is_some() {
                    self.down(who);
                }
                self.names.insert(peer, who);
                self.fetches.values_mut().for_each(|fetch| fetch.up(now, &who));
            }
            In::Down(peer, _) => {
                self.serving.down(peer);
                // The newer association of the same peer stays.
                let who = self.names.remove(&peer).filter(|who| self.peers.get(who) == Some(&peer));
                if let Some(who) = who {
                    self.peers.remove(&who);
                    self.down(who);
                }
            }
            In::Opened(peer, lane, head) => {
                match (Role::ALL.into_iter().find(|role| role.head() == head), self.names.get(&peer)) {
                    (Some(role), Some(&who)) => {
                        self.closing.extend(self.serving.opened(lane, peer, Party { role, who }))
                    }
                    (Some(_), None) => {}
                    (None, _) => self.closing.push((lane, VIOLATION)),
                }
            }
            In::Msg(_, lane, _, message) => {
                let sound = match (self.asked.get(&lane).copied(), Frame::decode(message)) {
                    (Some(party), Ok(Frame::Answer(n, answer))) => self.answered(party, n, answer),
                    (None, Ok(Frame::Question(n, blob, what))) => self.serving.asked(lane, (n, blob, what)),
                    // It came before the other side knew that the lane is closed.
                    (None, _) if !self.serving.has(lane) => true,
                    _ => false,
                };
                if !sound {
                    self.violated(lane);
                }
            }
            In::Closed(lane, _) => {
                self.serving.closed(lane);
                if let Some(party) = self.asked.get(&lane).copied() {
                    self.cut(party, |fetch, who| fetch.cut(now, who));
                }
            }
            In::Job(ticket, JobDone::Hashed(hash)) => {
                let Some((shelf, bytes)) = self.hashing.remove(&ticket.0) else { return };
                if let Some(fetch) = self.fetches.get_mut(&shelf) {
                    fetch.hashed(ticket.0, &hash, bytes);
                }
            }
            // There is room: that is all that happened.
            In::Writable(_) | In::MayOpen(_) => {}
            In::Acked(..)
            | In::Stored(..)
            | In::Job(..)
            | In::Wall(_)
            | In::Unreached(_)
            | In::Silent(_)
            | In::Back(_) => {}
        }
    }

    fn command(&mut self, now: Instant, command: Command) {
        (self.now, self.stale) = (now, true);
        match command {
            Command::Share { shelf, blob, count, readers } => {
                self.share(shelf, blob, count, readers, Role::Usual)
            }
            Command::ShareUrgently { shelf, blob, count } => {
                self.share(shelf, blob, count, Readers::Members, Role::Urgent)
            }
            Command::Fetch { shelf, blob, readers, from } => {
                self.begin_fetch(shelf, blob, readers, &from, Role::Usual)
            }
            Command::FetchUrgently { shelf, blob, from } => {
                self.make_way(&from);
                self.begin_fetch(shelf, blob, Readers::Nobody, &from, Role::Urgent);
            }
            Command::There { shelf, there } => {
                if let Some(fetch) = self.fetches.get_mut(&shelf) {
                    fetch.there(&there);
                }
            }
            Command::Skip { shelf, items } => {
                if let Some(fetch) = self.fetches.get_mut(&shelf) {
                    fetch.skip(&items);
                }
            }
            Command::From { shelf, from } => self.ask_also(shelf, &from),
            Command::Read { ticket, bytes } => self.read(ticket, bytes),
            Command::Stored { shelf, item, ok } => {
                if let Some(fetch) = self.fetches.get_mut(&shelf) {
                    fetch.stored(item, ok);
                }
                if let Some(Shelf { storing, .. }) = self.shelves.get_mut(&shelf) {
                    *storing = (storing.0.saturating_sub(1), now);
                }
            }
            Command::Drop { shelf } => self.remove(shelf),
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        (self.now, self.stale) = (now, true);
    }

    fn drain(&mut self, fx: &mut dyn Effects) {
        for (shelf, fetch) in &mut self.fetches {
            for (id, bytes) in fetch.unhashed.drain(..) {
                fx.job(Ticket(id), Job::Hash(bytes.clone()));
                self.hashing.insert(id, (*shelf, bytes));
            }
        }
        for party in self.lines.keys().copied().collect::<Vec<_>>() {
            while self.ask(fx, party) {}
        }
        self.give_up_reads();
        for lane in self.serving.lanes() {
            while let Some(question) = self.serving.next(fx, lane, self.reads.len()) {
                self.serve(fx, question);
            }
        }
        self.settle();
        for (lane, why) in self.closing.drain(..) {
            fx.close(lane, why);
        }
        self.stale = fx.is_spent();
    }

    fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    fn poll_timeout(&self) -> Option<(Instant, Reason)> {
        if self.stale || !self.events.is_empty() {
            return Some((self.now, Reason::Output));
        }
        self.due.map(|at| (at, Reason::Plane))
    }

    fn ceiling(&self) -> u64 {
        let fetches =
            if self.fetches.is_empty() { 0 } else { WINDOW + self.fetches.len() * (MAX_CHUNK + EACH) };
        let shelves = self.shelves.len() * 2 * size_of::<(u64, Shelf, BlobId)>();
        let peers = self.peers.len() * 4 * size_of::<(EntityId, Peer)>();
        (size_of::<Self>() + fetches + shelves + peers) as u64 + self.serving.ceiling()
    }

    fn admit(&self, kind: u8) -> Result<(), Refusal> {
        if kind == KIND { Ok(()) } else { Err(Refusal::UnknownKind(kind)) }
    }

    fn counts_acks(&self, _: u8) -> bool {
        false
    }

    fn weight(command: &Command) -> usize {
        match command {
            Command::Read { bytes, .. } => bytes.as_ref().map_or(0, Bytes::len),
            Command::Fetch { from, .. }
            | Command::FetchUrgently { from, .. }
            | Command::From { from, .. } => size_of_val(&from[..]),
            Command::There { there: items, .. } | Command::Skip { items, .. } => items.size(),
            _ => 0,
        }
    }

    fn addressee(event: &Event) -> Option<u64> {
        Some(match event {
            Event::Wanted { shelf, .. }
            | Event::Came { shelf, .. }
            | Event::Now { shelf, .. }
            | Event::Refused { shelf, .. } => *shelf,
        })
    }
}
