//! Flood: carries statements to every node, each about once. `docs/protocol/flood.md` has frames, states and limits.
//!
//! What is new goes to all neighbours. Who got it already says so, and is only told from then on what there is; so each
//! issuer's news soon runs along a tree. Who misses something hears of it from the others, and asks. Neighbours that meet
//! compare what they know.
//!
//! ```text
//! GIVE ─▶ its issuer is a member? ─▶ check the signature ─▶ the book ─▶ all neighbours: GIVE, or NOTE to who said ENOUGH
//!           └▶ waits for its `node`                                        NOTE ─▶ still missing after 300 ms? ASK ─▶ GIVE
//! ```

mod accounts;
mod compare;
mod first;
mod frame;
mod link;
mod load;
mod lost;
#[cfg(test)]
mod orders;
mod outlived;
mod part;
mod seats;
mod speakers;
mod strangers;
#[cfg(test)]
mod tests;
mod wanted;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::ops::Range;

use crate::codec::{DecodeError, Wire, Writer};
use crate::identity::{EntityId, MeshId};
use crate::lane::{Job, Verify};
use crate::mesh::says::{LINKS, NODE};
use crate::mesh::subnets::Subnets;
use crate::session::Peer;
use crate::statement::{
    self, Book, Change, MAX_BOOK, MAX_ROOTED, MAX_STATEMENT, Micros, Offer, SKEW, Slot, Statement, VOID,
};
use crate::time::{Duration, Instant};

use compare::{Answer, Sums, Turns};
#[doc(hidden)]
pub use frame::samples as frame_samples;
pub use frame::{Entry, Frame, MAX_FRAME, Version, Want};
use frame::{GIVE, is_same, version};
use link::Link;
pub use link::Notes;
use load::Load;
use lost::Lost;
use part::Part;
use seats::{Seat, Seats};
use speakers::Speakers;
use wanted::Wanted;

/// Most neighbours.
pub const MAX_LINKS: usize = 2048;
/// So many have all that one neighbour may take here. If there are more, they share it, down to an eighth for each.
const FEW: usize = 64;
/// Who takes no message of so many bytes does not hear all that others say, and may let in who was revoked.
pub const LONGEST: usize = 1 + MAX_STATEMENT;
/// Neighbours that take no message of so many bytes get nothing.
const MIN_FRAME: usize = 64;
/// Under [`Load`] a neighbour that got news gets the next ones together, so much later for each neighbour that there is.
const EACH: Duration = Duration::from_millis(10);
/// At least so much later,
const ROUND: Duration = Duration::from_millis(50);
/// and at most.
const LONGEST_ROUND: Duration = Duration::from_millis(500);
/// So long after notes the next ones leave: they only mend.
const NOTES_ROUND: Duration = Duration::from_millis(500);
/// After a note there is so much time for the statement itself to come.
const NOTE_WAIT: Duration = Duration::from_millis(300);
/// The news of one issuer go out once in this time, or for each 100 [`Speakers`] once a second if that is longer.
const PERIOD: Duration = Duration::from_secs(1);
/// So much of it can be saved up,
const SAVED: u32 = 4;
/// and so much for what is urgent, and for what was missed.
const SAVED_URGENT: u32 = 64;
/// Statements that one neighbour can have on their way to here after they were asked for.
const WINDOW: usize = 256;
/// Slots that wait to be sent to one neighbour. If it takes longer, it gets a list of all instead.
const MAX_QUEUE: usize = 8192;
/// Bytes of one neighbour's statements that wait until their issuer is known.
const MAX_WAITING: usize = 64 << 10;
/// Bad signatures more than good ones, after which a neighbour is a liar: honest ones pass on nothing unchecked.
const MAX_BAD: u8 = 16;

/// What all that is kept for one neighbour takes, with the offers of 250 bytes and the queue of 40 each.
const NEIGHBOUR: usize = MAX_WAITING + 250 * (wanted::MAX_OFFERS + wanted::MAX_NEEDS) + 40 * MAX_QUEUE;

/// Kinds that reach everybody as fast as links allow: void, guard, act.
const URGENT: [u8; 3] = [5, 6, 8];

/// What one of so many neighbours may take, of what each of a [`FEW`] may.
fn share(most: usize, neighbours: usize) -> usize {
    most * FEW / neighbours.clamp(FEW, FEW * 8)
}

/// In which order statements leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Urgent,
    /// Without it the others of its issuer are worth nothing.
    Node,
    Other,
}

impl Class {
    fn of(statement: &Statement) -> Self {
        match statement.kind {
            kind if URGENT.contains(&kind) => Self::Urgent,
            NODE if statement.key.is_empty() => Self::Node,
            _ => Self::Other,
        }
    }
}

/// What an issuer may say in its time. Each share is saved up by itself, so that no application delays what the mesh stands
/// on by what it says itself.
#[derive(Clone, Copy, Debug)]
enum Share {
    Other,
    Urgent,
    /// What was missed. A node that starts misses all that was revoked in a year, and the next void must not wait for that.
    Missed,
    /// Who it is, and its links.
    Mesh,
}

impl Share {
    fn of(statement: &Statement, missed: bool) -> Self {
        match Class::of(statement) {
            _ if missed => Self::Missed,
            Class::Urgent => Self::Urgent,
            Class::Node => Self::Mesh,
            Class::Other if statement.kind == LINKS => Self::Mesh,
            Class::Other => Self::Other,
        }
    }
}

/// A signature to check.
#[derive(Clone, Debug)]
pub struct Check<'a> {
    /// Names the check, for [`Flood::checked`].
    pub number: u64,
    /// What is to be checked.
    pub statement: &'a Statement,
    /// Whether the issuer's id has to be admitted, too.
    pub admit: bool,
    mesh: &'a MeshId,
}

impl Check<'_> {
    /// The check as a job.
    pub fn job(&self) -> Job {
        Job::Verify(Verify {
            signer: self.statement.issuer,
            admit: self.admit,
            label: statement::LABEL,
            message: self.statement.message(self.mesh),
            signature: self.statement.signature,
        })
    }
}

/// Why a neighbour gave a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Why {
    /// It is news.
    News,
    /// It was asked for.
    Asked,
    /// It is urgent, or came along with something that is.
    Urgent,
}

/// What is known of a statement that is being checked.
#[derive(Clone, Debug)]
struct Brought {
    slot: Slot,
    by: Seat,
    why: Why,
    /// Who has it.
    has: Seats,
    /// Who brought it as news after that.
    again: Seats,
}

/// How the news of one issuer travel.
#[derive(Clone, Debug, Default)]
struct Issuer {
    /// Who brings them first.
    source: Option<Seat>,
    /// Who gets notes only: it said ENOUGH, came later, or was the source.
    notes: Seats,
    /// To whom this node said it.
    told: Seats,
    /// When all is saved up again that it may say, of each [`Share`].
    saved: [Option<Instant>; 4],
    /// When it last spoke, as [`Speakers`] count it.
    spoke: Option<Instant>,
    /// Where it takes part.
    of: Subnets,
}

/// News that wait because their issuer says too much.
#[derive(Clone, Debug)]
struct Held {
    has: Seats,
    notes: bool,
}

/// Carries statements between this node and its neighbours, and keeps them.
///
/// After each call, drain it: [`Flood::poll_news`], [`Flood::poll_check`], and [`Flood::next_frame`] for each neighbour
/// that has room. What waits for room does not show in [`Flood::poll_timeout`].
#[derive(Clone, Debug)]
pub struct Flood {
    /// This node, as [`Flood::issuers`] names it.
    me: [u8; 16],
    book: Book,
    seats: BTreeMap<Peer, Seat>,
    links: BTreeMap<Seat, Link>,
    /// By [16 bytes](EntityId::short) of their ids: all of whom something stands in the book.
    issuers: BTreeMap<[u8; 16], Issuer>,
    checks: BTreeMap<u64, Brought>,
    to_check: VecDeque<(u64, bool)>,
    news: VecDeque<Change>,
    wanted: Wanted,
    held: BTreeMap<Slot, Held>,
    release: BTreeSet<(Instant, Slot)>,
    speakers: Speakers,
    /// When keys that are no member's have saved up again all that they may say together.
    strange: Option<Instant>,
    /// Voids of such keys were dropped, as too many waited.
    strays: bool,
    load: Load,
    /// Issuers that say nothing any more, and when they have saved up again what they may say.
    spent: BTreeSet<(Instant, EntityId)>,
    /// The next of what gathers for neighbours leaves then, or before.
    round: Option<Instant>,
    sums: Sums,
    turns: Turns,
    lost: Lost,
    /// There was no room for something.
    full: bool,
    /// What the clocks said last, and what is taken off the wall clock for that.
    clock: (Instant, Micros),
    lag: u64,
}

impl Flood {
    /// Knows nothing and nobody.
    pub fn new(mesh: MeshId, me: EntityId) -> Self {
        Self {
            me: me.short(),
            book: Book::new(mesh),
            seats: BTreeMap::new(),
            links: BTreeMap::new(),
            issuers: BTreeMap::new(),
            checks: BTreeMap::new(),
            to_check: VecDeque::new(),
            news: VecDeque::new(),
            wanted: Wanted::default(),
            held: BTreeMap::new(),
            release: BTreeSet::new(),
            speakers: Speakers::new(),
            strange: None,
            strays: false,
            load: Load::NONE,
            spent: BTreeSet::new(),
            round: None,
            sums: Sums::default(),
            turns: Turns::default(),
            lost: Lost::default(),
            full: false,
            clock: (Instant::ZERO, 0),
            lag: 0,
        }
    }

    /// All statements that are known.
    pub const fn book(&self) -> &Book {
        &self.book
    }

    /// The right time may be so many microseconds earlier than those that it is given from now on: nothing is over before it is by that,
    /// but for what its issuer has stopped saying.
    pub const fn set_lag(&mut self, lag: u64) {
        self.lag = lag;
    }

    /// A neighbour is there: its flood lane carries frames both ways. Answers whether there is a place for it; without
    /// one it gets nothing, and what it sends is ignored.
    pub fn up(&mut self, now: Instant, peer: Peer) -> bool {
        self.down(now, peer);
        let Some(seat) = (0..MAX_LINKS as Seat).find(|seat| !self.links.contains_key(seat)) else {
            return false;
        };
        self.seats.insert(peer, seat);
        self.links.insert(seat, Link::default());
        // What comes to this node may well come to the other one, too. If not, it will ask.
        for (_, issuer) in self.issuers.iter_mut().filter(|(who, _)| **who != self.me) {
            issuer.notes.add(seat);
        }
        if !planted!(NoCompare) {
            self.turns.add(seat, 0);
        }
        self.pass_turn(now);
        true
    }

    /// A neighbour that has just come takes part in other subnets than this node: it gets what is said in those.
    pub fn is_in(&mut self, peer: Peer, subnets: Subnets) {
        if let Some(link) = self.seats.get(&peer).and_then(|seat| self.links.get_mut(seat)) {
            link.of = subnets;
        }
    }

    /// From now on a neighbour is told so soon of news that others bring it.
    pub fn note(&mut self, now: Instant, peer: Peer, told: Notes) {
        let Some(link) = self.seats.get(&peer).and_then(|seat| self.links.get_mut(seat)) else { return };
        if link.told != told {
            link.told = told;
            link.notes_at = link.notes_at.min(Some(now + told.after()));
            self.round = self.round.into_iter().chain(link.round(now)).min();
        }
    }

    /// It is gone, and with it what it offered and what was agreed with it.
    pub fn down(&mut self, now: Instant, peer: Peer) {
        let Some(seat) = self.seats.remove(&peer) else { return };
        self.links.remove(&seat);
        for issuer in self.issuers.values_mut() {
            issuer.source.take_if(|source| *source == seat);
            issuer.notes.remove(seat);
            issuer.told.remove(seat);
        }
        for brought in self.checks.values_mut() {
            brought.has.remove(seat);
            brought.again.remove(seat);
        }
        self.held.values_mut().for_each(|held| held.has.remove(seat));
        self.wanted.gone(now, seat);
        self.turns.gone(seat);
        self.pass_turn(now);
    }

    /// This node says something: a statement that needs no check.
    pub fn tell(&mut self, now: Instant, wall: Micros, said: Statement) {
        self.look_at_clock(now, wall);
        let changes = self.book.tell(said);
        if let Some(slot) = self.changed(changes) {
            // Made-up keys can use up what strangers may say together, but only neighbours bring those.
            if self.book.get(&slot).is_some_and(|said| self.is_strange(said)) {
                self.spread(now, &slot, &Seats::default(), false);
            } else {
                self.announce(now, &slot, Seats::default(), false);
            }
        }
    }

    /// This node ends: what gathered for neighbours leaves now, and so does what waits because its issuer said too much.
    pub fn hurry(&mut self, now: Instant) {
        self.release(now, Instant::FAR);
        self.links.values_mut().for_each(Link::open);
    }

    /// Whether there was no room for something since this was asked last: then it is time to [evict](Self::evict) those
    /// that cannot be reached.
    pub fn take_full(&mut self) -> bool {
        core::mem::take(&mut self.full)
    }

    /// Forgets one statement, whose issuer may not say it.
    pub fn refuse(&mut self, slot: &Slot) {
        let change = self.book.refuse(slot);
        self.changed(change.into_iter().collect());
    }

    /// A frame came. [`Want`] is not for the flood: the caller has to tell it the overlay.
    ///
    /// # Errors
    ///
    /// [`DecodeError`] if the neighbour breaks the protocol: close its lane.
    pub fn receive(
        &mut self,
        now: Instant,
        wall: Micros,
        from: Peer,
        frame: &[u8],
    ) -> Result<Option<Want>, DecodeError> {
        self.look_at_clock(now, wall);
        let frame = Frame::decode_exact(frame)?;
        let Some(seat) = self.seats.get(&from).copied() else { return Ok(None) };
        if self.links.get(&seat).is_some_and(|link| link.bad >= MAX_BAD) {
            return Err(DecodeError::Invalid("signature of a statement"));
        }
        if self.ignores(seat, &frame) {
            return Ok(None);
        }
        match frame {
            Frame::Give(statements) => {
                // With urgent ones come the nodes of their issuers, known or not.
                let urgent = statements.iter().any(|said| Class::of(said) == Class::Urgent);
                for said in statements {
                    let asked = self.wanted.answered(now, seat, &said.slot(), version(said.rank()));
                    let why = if asked {
                        Why::Asked
                    } else if urgent {
                        Why::Urgent
                    } else {
                        Why::News
                    };
                    self.given(now, seat, said, why);
                }
            }
            Frame::Note(notes) => {
                for (slot, serial) in notes {
                    let wait = if self.is_cut_off(&slot) { Duration::ZERO } else { NOTE_WAIT };
                    self.hears_of(seat, slot, (serial, [0; 4]), now + wait);
                }
            }
            Frame::Ask(slots) => slots.iter().for_each(|slot| self.asked(seat, slot)),
            Frame::Enough(issuers) => {
                for short in issuers {
                    let Some(issuer) = self.issuers.get_mut(&short) else { continue };
                    issuer.notes.add(seat);
                    // Both have this issuer's news from others, though only this end may have brought any.
                    if issuer.source.is_some() || short == self.me {
                        self.enough(seat, &short, Why::News);
                    }
                }
            }
            Frame::Sums { first, last, sums } => {
                let answer = self.compare(seat, |part, mine| Answer::new(part, mine, first, last, &sums));
                if let Some(link) = self.links.get_mut(&seat)
                    && !link.answer.as_ref().is_some_and(Answer::is_whole)
                {
                    link.answer = Some(answer);
                }
            }
            Frame::List { next, entries } => {
                entries.into_iter().for_each(|(slot, version)| self.hears_of(seat, slot, version, now));
                if next > 0 {
                    self.turns.answered(seat, next);
                }
            }
            Frame::Want(want) => return Ok(Some(want)),
        }
        self.ask(now);
        Ok(None)
    }

    /// The next signature to check; [`Flood::checked`] takes what came of it.
    pub fn poll_check(&mut self) -> Option<Check<'_>> {
        while let Some((number, admit)) = self.to_check.pop_front() {
            if self.book.check(number).is_some() {
                let (book, mesh) = (&self.book, self.book.mesh());
                return book.check(number).map(|statement| Check { number, statement, admit, mesh });
            }
        }
        None
    }

    /// What came of a check. A statement whose issuer may not be here is none that counts, whatever its signature.
    pub fn checked(&mut self, now: Instant, wall: Micros, number: u64, good: bool) {
        self.look_at_clock(now, wall);
        let Some(brought) = self.checks.remove(&number) else { return };
        if let Some(link) = self.links.get_mut(&brought.by).filter(|_| brought.has.has(brought.by)) {
            link.bad = if good { link.bad.saturating_sub(1) } else { link.bad.saturating_add(1) };
        }
        // A newer `node` of its issuer may have come meanwhile.
        let outlived = self.book.check(number).is_some_and(|said| self.is_outlived(said));
        let changes = self.book.checked(number, good && !outlived);
        if self.changed(changes).is_some() {
            self.accept(now, brought);
        }
        self.ask(now);
    }

    /// The next frame for a neighbour, of at most `most` bytes: the longest message of its lane. A statement that is
    /// longer than that cannot reach it.
    pub fn next_frame(&mut self, now: Instant, to: Peer, most: usize) -> Option<Vec<u8>> {
        let seat = *self.seats.get(&to)?;
        let most = Some(most.min(MAX_FRAME)).filter(|most| *most >= MIN_FRAME)?;
        if let Some((Class::Urgent, _)) = self.links.get(&seat)?.gives.first()
            && let Some(frame) = self.give(now, seat, most)
        {
            return Some(frame);
        }
        let (gap, checks) = (self.gap(now), self.under_way());
        let link = self.links.get_mut(&seat)?;
        let open = link.has_news(now, checks);
        if open && !link.enough.is_empty() {
            let enough = take(&mut link.enough, (most - 1) / 16);
            link.gave(now + gap);
            return Some(Frame::Enough(enough).to_vec());
        }
        let room = WINDOW.saturating_sub(link.waiting.len()).max(WINDOW / 8);
        let asks = self.wanted.ask(now, seat, (most - 1) / 16, room);
        if !asks.is_empty() {
            return Some(Frame::Ask(asks).to_vec());
        }
        if let Some(first) = self.turns.ask(seat) {
            return Some(self.compare(seat, |part, mine| mine.frame(part, first, most)).to_vec());
        }
        if open && let Some(frame) = self.give(now, seat, most) {
            return Some(frame);
        }
        let link = self.links.get_mut(&seat)?;
        if !link.notes.is_empty() && link.notes_at <= Some(now) {
            let slots = take(&mut link.notes, (most - 1) / 24);
            if link.notes.is_empty() {
                link.notes_at = Some(now + NOTES_ROUND);
            }
            let notes = slots.into_iter().filter_map(|slot| Some((slot, self.book.rank(&slot)?.0)));
            return Some(Frame::Note(notes.collect()).to_vec());
        }
        let mut answer = link.answer.take()?;
        let (frame, last) = self.compare(seat, |part, _| answer.frame(part, most));
        if let Some(link) = self.links.get_mut(&seat).filter(|_| !last) {
            link.answer = Some(answer);
        }
        Some(frame.to_vec())
    }

    /// Looks at what is for a neighbour, and the sums of that. They are remembered: it may ask as often as it likes.
    fn compare<T>(&mut self, seat: Seat, look: impl FnOnce(Part<'_>, &mut Sums) -> T) -> T {
        let all = Subnets::default();
        let (of, sums) = match self.links.get_mut(&seat) {
            Some(Link { of, sums, .. }) if !of.is_all() => (&*of, sums),
            _ => (&all, &mut self.sums),
        };
        look(Part { book: &self.book, issuers: &self.issuers, of }, sums)
    }

    /// What changed in the book. Of whoever has this node's own id, tell `Issuer::hear`: it may have to say something
    /// again.
    pub fn poll_news(&mut self) -> Option<Change> {
        self.news.pop_front()
    }

    /// Time has passed.
    pub fn handle_timeout(&mut self, now: Instant, wall: Micros) {
        self.look_at_clock(now, wall);
        let changes = self.book.expire(self.clock.1);
        self.changed(changes);
        self.release(now, now);
        if self.round.is_some_and(|at| at <= now) {
            self.round = self.links.values().filter_map(|link| link.round(now)).min();
        }
        self.forget_silent(now);
        self.look_for_lost(now);
        self.ask(now);
    }

    /// When to call [`Flood::handle_timeout`].
    pub fn poll_timeout(&self) -> Option<Instant> {
        let (now, wall) = self.clock;
        // Without a clock nothing ends.
        let end = self.book.next_end().filter(|_| wall > 0);
        let end = end.map(|end| now + Duration::from_micros(end.saturating_sub(wall)));
        let held = self.release.first().map(|(at, _)| *at);
        [end, held, self.round, self.lost.due, self.wanted.poll_timeout(), self.turns.poll_timeout()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Most bytes that it may hold for its present neighbours.
    pub fn ceiling(&self) -> u64 {
        let links = self.links.len();
        let rooted = if self.book.is_rooted() { MAX_ROOTED } else { 0 };
        (MAX_BOOK + rooted + links * share(NEIGHBOUR, links)) as u64
    }

    /// If this node's clock was ahead, it took things for over that are not: its neighbours still have them.
    fn look_at_clock(&mut self, now: Instant, wall: Micros) {
        let ((then, before), wall) = (self.clock, wall.saturating_sub(self.lag));
        let expected = before.saturating_add(now.since(then).as_micros() as u64);
        if before > 0 && wall.saturating_add(SKEW.as_micros() as u64) < expected {
            self.links.keys().for_each(|seat| self.turns.again(*seat));
        }
        self.clock = (now, wall);
    }

    /// The signatures that are being checked lie between these numbers.
    fn under_way(&self) -> Range<u64> {
        let first = self.checks.first_key_value().map_or(u64::MAX, |(first, _)| *first);
        first..self.checks.last_key_value().map_or(0, |(last, _)| last + 1)
    }

    /// Between two rounds of news to one neighbour.
    fn gap(&self, now: Instant) -> Duration {
        let round = (EACH * self.links.len() as u32).clamp(ROUND, LONGEST_ROUND);
        if self.load.is_high(now) { round } else { Duration::ZERO }
    }

    /// Sees to it that what is due is asked for.
    fn ask(&mut self, now: Instant) {
        let book = &self.book;
        self.wanted.handle_timeout(now, |slot| book.rank(slot).map(version));
        self.pass_turn(now);
    }

    fn pass_turn(&mut self, now: Instant) {
        self.hear_all(now);
        while let Some((seat, first)) = self.wanted.take_missed() {
            self.turns.add(seat, first);
        }
        let wanted = &self.wanted;
        self.turns.step(now, |seat| wanted.is_done(seat));
    }

    fn is_root(&self, who: &EntityId) -> bool {
        who.0 == self.book.mesh().0
    }

    /// Whether somebody may say things: its `node` stands in the book.
    fn is_known(&self, who: &EntityId) -> bool {
        self.is_root(who) || self.book.get(&Slot::of(who, NODE, b"")).is_some()
    }

    /// A neighbour gave a statement.
    fn given(&mut self, now: Instant, seat: Seat, said: Statement, why: Why) {
        let (slot, issuer, version) = (said.slot(), said.issuer, version(said.rank()));
        // Its `node` is most probably over, too: it would wait in vain, and be asked for again when others need the room.
        if said.is_over(self.clock.1) {
            return;
        }
        let waits = Class::of(&said) != Class::Node && !self.needs_no_node(&said);
        if waits && !self.is_known(&issuer) {
            self.wait(now, seat, said, why);
            return;
        }
        if self.is_outlived(&said) {
            return;
        }
        match self.book.offer(self.clock.1, said) {
            Offer::Check { number, admit } => {
                let (has, again) = (Seats::of(seat), Seats::default());
                self.checks.insert(number, Brought { slot, by: seat, why, has, again });
                self.to_check.push_back((number, admit));
            }
            Offer::Checking(number) => {
                if let Some(brought) = self.checks.get_mut(&number) {
                    brought.has.add(seat);
                    if why == Why::News {
                        brought.again.add(seat);
                    }
                }
            }
            Offer::Known => {
                self.has(seat, &slot);
                self.enough(seat, &issuer.short(), why);
            }
            Offer::Older => self.enough(seat, &issuer.short(), why),
            Offer::Busy => self.wanted.offer(seat, slot, version, now + PERIOD),
            Offer::Full => self.full = true,
            Offer::Over | Offer::TooMuch => {}
        }
    }

    /// A statement came before the `node` of its issuer, which whoever gave it has, too.
    fn wait(&mut self, now: Instant, seat: Seat, said: Statement, why: Why) {
        let most = share(MAX_WAITING, self.links.len());
        let Some(link) = self.links.get_mut(&seat) else { return };
        let node = Slot::of(&said.issuer, NODE, b"");
        let comes = |node: Slot| self.checks.values().any(|brought| brought.slot == node);
        // A void is given behind the `node` of its issuer, and may have outlasted that: to ask for either would never end.
        let is_stray =
            |said: &Statement| self.book.is_bare(said) && !comes(Slot::of(&said.issuer, NODE, b""));
        let asks = !is_stray(&said);
        link.waiting_bytes += said.to_vec().len();
        link.waiting.push_back((said, why));
        while link.waiting_bytes > most
            && let Some((oldest, _)) = link.waiting.pop_front()
        {
            link.waiting_bytes -= oldest.to_vec().len();
            if is_stray(&oldest) {
                self.strays = true;
            } else {
                self.wanted.offer(seat, oldest.slot(), version(oldest.rank()), now + PERIOD);
            }
            if !link.waiting.iter().any(|(said, _)| said.issuer == oldest.issuer) {
                self.wanted.spare(seat, &Slot::of(&oldest.issuer, NODE, b""));
            }
        }
        if asks {
            self.wanted.need(seat, node, if comes(node) { now + NOTE_WAIT } else { now });
        }
    }

    /// Whether the source of what stands in a slot is gone: nobody brings the next news unasked.
    fn is_cut_off(&self, slot: &Slot) -> bool {
        let issuer = self.book.get(slot).and_then(|said| self.issuers.get(&said.issuer.short()));
        issuer.is_some_and(|issuer| issuer.source.is_none())
    }

    /// A neighbour has something in a slot: if it is newer, it is asked for at `at`, unless it came by then.
    fn hears_of(&mut self, seat: Seat, slot: Slot, theirs: Version, at: Instant) {
        let mine = self.book.rank(&slot).map(version);
        if Some(theirs) > mine {
            self.wanted.offer(seat, slot, theirs, at);
        } else if mine.is_some_and(|mine| is_same(theirs, mine)) {
            self.has(seat, &slot);
        }
    }

    /// A neighbour has what stands here: it need not be told.
    fn has(&mut self, seat: Seat, slot: &Slot) {
        if let Some(link) = self.links.get_mut(&seat) {
            link.notes.remove(slot);
            if let Some(said) = self.book.get(slot) {
                link.gives.remove(&(Class::of(said), *slot));
            }
        }
        if let Some(held) = self.held.get_mut(slot) {
            held.has.add(seat);
        }
    }

    /// A neighbour asks for a slot: from now on it gets that issuer's news in full.
    fn asked(&mut self, seat: Seat, slot: &Slot) {
        let Some(said) = self.book.get(slot) else { return };
        if let Some(issuer) = self.issuers.get_mut(&said.issuer.short()) {
            issuer.notes.remove(seat);
        }
        let most = share(MAX_QUEUE, self.links.len());
        if let Some(link) = self.links.get_mut(&seat) {
            link.notes.remove(slot);
            link.gives.insert((Class::of(said), *slot));
            // Somebody waits for it, and what gathered goes along.
            link.open();
            link.bound(most);
        }
    }

    /// A neighbour brings what others bring first: notes will do from now on.
    fn enough(&mut self, seat: Seat, short: &[u8; 16], why: Why) {
        let Some(issuer) = self.issuers.get_mut(short).filter(|_| why == Why::News) else { return };
        if issuer.source != Some(seat) && !issuer.told.has(seat) {
            issuer.told.add(seat);
            if let Some(link) = self.links.get_mut(&seat) {
                link.enough.insert(*short);
                self.round = self.round.into_iter().chain(link.round(self.clock.0)).min();
            }
        }
    }

    /// The book changed. Answers in which slot something new stands, if it is so.
    fn changed(&mut self, changes: Vec<Change>) -> Option<Slot> {
        let new = changes.first().filter(|change| change.stands).map(|change| change.slot);
        let mut changes = VecDeque::from(changes);
        while let Some(change) = changes.pop_front() {
            self.sums.changed(&change.slot);
            self.links.values_mut().for_each(|link| link.sums.changed(&change.slot));
            let said = change.old.as_ref().or_else(|| self.book.get(&change.slot));
            if let Some(void) = said.filter(|said| said.kind == VOID) {
                // The `node` of its issuer may be for other neighbours now.
                let node = Slot::of(&void.issuer, NODE, b"");
                self.links.values_mut().for_each(|link| link.sums.changed(&node));
            }
            if change.stands {
                self.place(&change.slot);
                changes.extend(self.outlive(&change.slot));
            }
            if let Some(old) = change.old.as_ref().filter(|_| !change.stands) {
                // Who is no member any more says nothing.
                if Class::of(old) == Class::Node && !self.is_root(&old.issuer) {
                    changes.extend(self.lose(&old.issuer));
                }
                if self.book.of(&old.issuer).next().is_none() {
                    self.silent(&old.issuer);
                }
            }
            self.news.push_back(change);
        }
        new
    }

    /// Whoever says who it is says where it takes part.
    fn place(&mut self, slot: &Slot) {
        let said = self.book.get(slot).filter(|said| Class::of(said) == Class::Node && !said.body.is_empty());
        let Some((who, of)) = said.map(|said| (said.issuer, Subnets::said(&said.body))) else { return };
        match self.issuers.get_mut(&who.short()) {
            Some(issuer) if issuer.of == of => {}
            Some(issuer) => {
                issuer.of = of;
                // What it said before is for others now.
                for slot in self.book.of(&who).map(Statement::slot) {
                    self.links.values_mut().for_each(|link| link.sums.changed(&slot));
                }
            }
            None if of.is_all() => {}
            None => self.issuers.entry(who.short()).or_default().of = of,
        }
    }

    /// An issuer says nothing any more. What it used up stays used up, or it would begin anew each time.
    fn silent(&mut self, who: &EntityId) {
        let saved = self.issuers.get(&who.short()).and_then(|issuer| issuer.saved.iter().flatten().max());
        match saved.copied().filter(|at| *at > self.clock.0) {
            Some(at) => _ = self.spent.insert((at, *who)),
            None => _ = self.issuers.remove(&who.short()),
        }
    }

    /// Forgets those that are still silent when they have saved up again what they may say.
    fn forget_silent(&mut self, now: Instant) {
        while let Some((_, who)) = self.spent.first().copied().filter(|(at, _)| *at <= now) {
            self.spent.pop_first();
            if self.book.of(&who).next().is_none() {
                self.silent(&who);
            }
        }
    }

    /// A statement that a neighbour brought stands in the book now.
    fn accept(&mut self, now: Instant, mut brought: Brought) {
        let slot = &brought.slot;
        let Some((said, rank)) = self.book.get(slot).zip(self.book.rank(slot)) else { return };
        let (who, node) = (said.issuer, Class::of(said) == Class::Node);
        let short = who.short();
        self.wanted.settle(slot, version(rank)).into_iter().for_each(|seat| brought.has.add(seat));
        let issuer = self.issuers.entry(short).or_default();
        // The link may be gone by now; and nobody is the source of what this node says.
        if brought.has.has(brought.by) && short != self.me {
            let former = issuer.source;
            if brought.why == Why::Asked {
                issuer.told.remove(brought.by);
            }
            if !issuer.told.has(brought.by) {
                issuer.source = Some(brought.by);
            }
            // Who had to be asked brings the next news, too. Another one who also did would be one too many.
            if let Some(former) = former.filter(|seat| brought.why == Why::Asked && *seat != brought.by) {
                issuer.notes.add(former);
                self.enough(former, &short, Why::News);
            }
        }
        for seat in brought.again.iter() {
            self.enough(seat, &short, Why::News);
        }
        self.announce(now, slot, brought.has, brought.why == Why::Asked);
        if node {
            self.admit(now, &who);
        }
    }

    /// An issuer is known now: what waited for that is looked at again.
    fn admit(&mut self, now: Instant, who: &EntityId) {
        let waits = self.links.iter().filter(|(_, link)| !link.waiting.is_empty());
        for seat in waits.map(|(seat, _)| *seat).collect::<Vec<_>>() {
            let Some(link) = self.links.get_mut(&seat) else { continue };
            let (known, rest) = link.waiting.drain(..).partition::<VecDeque<_>, _>(|(s, _)| s.issuer == *who);
            link.waiting = rest;
            if !planted!(WaitingLeaks) {
                link.waiting_bytes -= known.iter().map(|(said, _)| said.to_vec().len()).sum::<usize>();
            }
            known.into_iter().for_each(|(said, why)| self.given(now, seat, said, why));
        }
    }

    /// Passes on what is new in a slot, as soon as its issuer may say so much.
    fn announce(&mut self, now: Instant, slot: &Slot, has: Seats, notes: bool) {
        let Some(said) = self.book.get(slot) else { return };
        if let Some(held) = self.held.get_mut(slot) {
            // The newest goes, at the time of the first.
            (held.has, held.notes) = (has, notes);
            return;
        }
        let at = if self.is_root(&said.issuer) {
            now
        } else if self.is_strange(said) {
            let Some(at) = self.pace_strange(now) else { return };
            at
        } else {
            let share = Share::of(said, notes);
            // Made-up keys give their carrier no more to say.
            let who = self.book.carrier(said).unwrap_or(said.issuer);
            let issuer = self.issuers.entry(who.short()).or_default();
            let speakers = self.speakers.hear(now, &mut issuer.spoke);
            let period = PERIOD.max(Duration::from_millis(10 * u64::from(speakers)));
            let saved = if matches!(share, Share::Urgent | Share::Missed) { SAVED_URGENT } else { SAVED };
            let full = &mut issuer.saved[share as usize];
            let from = full.unwrap_or(now).max(now);
            *full = Some(from + period);
            if self.book.of(&who).next().is_none() {
                self.silent(&who);
            }
            now.max(from - period * (saved - 1))
        };
        if at > now {
            self.held.insert(*slot, Held { has, notes });
            self.release.insert((at, *slot));
        } else {
            self.spread(now, slot, &has, notes);
        }
    }

    /// When the last statement of this issuer and kind that waits is passed on.
    pub fn held_until(&self, issuer: &EntityId, kind: u8) -> Option<Instant> {
        let is_one = |slot| self.book.get(slot).is_some_and(|it| (it.issuer, it.kind) == (*issuer, kind));
        self.release.iter().rfind(|(_, slot)| is_one(slot)).map(|(at, _)| *at)
    }

    /// Passes on what was held until then.
    fn release(&mut self, now: Instant, until: Instant) {
        while let Some((_, slot)) = self.release.first().copied().filter(|(at, _)| *at <= until) {
            self.release.pop_first();
            if let Some(held) = self.held.remove(&slot) {
                self.spread(now, &slot, &held.has, held.notes);
            }
        }
    }

    /// Tells all neighbours what is new in a slot, but for those that have it.
    fn spread(&mut self, now: Instant, slot: &Slot, has: &Seats, notes: bool) {
        let most = share(MAX_QUEUE, self.links.len());
        let Some(said) = self.book.get(slot) else { return };
        self.load.add(now);
        let (class, issuer) = (Class::of(said), self.issuers.get(&said.issuer.short()));
        let urgent = class == Class::Urgent && !planted!(UrgentPruned);
        for (seat, link) in self.links.iter_mut().filter(|(seat, _)| !has.has(**seat)) {
            if !(Part { book: &self.book, issuers: &self.issuers, of: &link.of }).has(said) {
                continue;
            }
            let enough = issuer.is_some_and(|issuer| issuer.notes.has(*seat));
            if !notes && (urgent || !enough) {
                link.gives.insert((class, *slot));
            } else if !planted!(NotesForgotten) && !link.gives.contains(&(class, *slot)) {
                if link.notes.is_empty() {
                    link.notes_at = link.notes_at.max(Some(now + link.told.after()));
                }
                link.notes.insert(*slot);
            }
            link.bound(most);
            self.round = self.round.into_iter().chain(link.round(now)).min();
        }
    }

    /// The next statements for a neighbour. Urgent ones go by themselves, each behind the `node` of its issuer.
    fn give(&mut self, now: Instant, seat: Seat, most: usize) -> Option<Vec<u8>> {
        let gap = self.gap(now);
        let link = self.links.get_mut(&seat)?;
        let urgent = link.gives.first()?.0 == Class::Urgent;
        let mut frame = alloc::vec![0; most];
        let mut w = Writer::new(&mut frame);
        w.u8(GIVE).ok()?;
        while let Some((class, slot)) = link.gives.first().copied() {
            if (class == Class::Urgent) != urgent {
                break;
            }
            if let Some(said) = self.book.get(&slot) {
                let used = w.used();
                let part = Part { book: &self.book, issuers: &self.issuers, of: &link.of };
                let node = self.book.get(&Slot::of(&said.issuer, NODE, b""));
                let node = node.filter(|node| urgent && part.has(node));
                let fits = node.is_none_or(|node| node.encode(&mut w).is_ok()) && said.encode(&mut w).is_ok();
                if !fits {
                    w.rewind(used);
                    if used > 1 {
                        break;
                    }
                    if said.encode(&mut w).is_err() {
                        w.rewind(used);
                    }
                }
                if let Some(held) = self.held.get_mut(&slot) {
                    held.has.add(seat);
                }
            }
            link.gives.pop_first();
        }
        if !urgent {
            link.gave(now + gap);
        }
        let used = w.used();
        frame.truncate(used);
        (used > 1).then_some(frame)
    }
}

/// The first of a set, at most `most`.
fn take<T: Ord>(set: &mut BTreeSet<T>, most: usize) -> Vec<T> {
    (0..most).map_while(|_| set.pop_first()).collect()
}
