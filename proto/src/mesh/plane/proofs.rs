//! Grants that do not go with the handshake: this node shows its own to each peer, once, and looks at those of its peers.
//! `docs/protocol/authority.md` has the frames and the states.

#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use crate::authority::{Grant, Guard, MAX_SHOWN, No, SHOWABLE};
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::identity::EntityId;
use crate::lane::{Effects, Job, Lane, LaneSpec, Verdict};
use crate::session::Peer;
use crate::statement::{Micros, SKEW, Statement, VOID};
use crate::storage::Ticket;
use crate::stream::Mode;
use crate::time::{Duration, Instant};

use super::{Ask, Event, KIND, SayError, UNWANTED, VIOLATION};

/// Head of their lanes: version, and what they carry.
pub(super) const PROOFS: [u8; 2] = [1, 2];
/// Tickets of checks have this bit. Those of the flood count from 0.
const CHECK: u64 = 1 << 55;
/// Checks of one peer may cost so much in this time: 1 for a grant that gives something, and
const COST: u32 = 64;
const MINUTE: Duration = Duration::from_secs(60);
/// so much for any other one.
const BAD: u32 = 4;
/// So many rights that a grant gives cost as much as a useful grant.
const ASKS: u32 = 64;
/// A grant for which a peer had no time is shown to it again after this: its minute is over then, also if its clock is slower.
const AGAIN: Duration = Duration::from_secs(61);
/// Answers that a peer does not take. With one more its lane is closed.
const MAX_OWED: usize = 64;
/// Most that this node shows: one more place is for the grant by which it joined.
const MOST: usize = MAX_SHOWN - 1;

/// What is said on their lanes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// A grant, and behind it the digests of the others that its node shows.
    Show(Vec<u8>),
    /// What it is worth: until when, or why nothing.
    Seen([u8; 16], Result<Micros, No>),
}

impl Wire for Frame {
    const NAME: &'static str = "proof-frame";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match r.u8("kind of a frame")? {
            1 => {
                let (value, limit) = (r.rest().len() as u64, (SHOWABLE + (MOST - 1) * 16) as u64);
                if value > limit {
                    return Err(DecodeError::TooLarge { what: "length of a grant", value, limit });
                }
                Ok(Self::Show(r.take(value as usize, "grant")?.to_vec()))
            }
            2 => {
                let (hash, until) = (r.array("hash of a grant")?, r.u64("end")?);
                match (r.u8("reason")?, until) {
                    (0, until) => Ok(Self::Seen(hash, Ok(until))),
                    (why, 0) => {
                        let no = No::from_number(why.into()).ok_or(DecodeError::Invalid("reason"))?;
                        Ok(Self::Seen(hash, Err(no)))
                    }
                    _ => Err(DecodeError::Invalid("end")),
                }
            }
            _ => Err(DecodeError::Invalid("kind of a frame")),
        }
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        match self {
            Self::Show(grant) => {
                w.u8(1)?;
                w.put(grant)
            }
            Self::Seen(hash, worth) => {
                w.u8(2)?;
                w.put(hash)?;
                w.u64(worth.unwrap_or(0))?;
                w.u8(worth.err().map_or(0, |no| no as u8))
            }
        }
    }
}

/// The grant in what is shown, and the digests behind it.
fn split(shown: &[u8]) -> Option<(Grant, &[[u8; 16]])> {
    let mut r = Reader::new(shown);
    let grant = Grant::decode(&mut r).ok()?;
    let len = shown.len() - r.rest().len();
    let (others, rest) = shown[len..].as_chunks();
    (len <= SHOWABLE && others.len() < MOST && rest.is_empty()).then_some((grant, others))
}

/// A connected peer.
#[derive(Debug)]
struct Known {
    id: EntityId,
    /// The lane on which this node shows what it has, and the one on which the peer does.
    mine: Option<Lane>,
    theirs: Option<Lane>,
    /// All up to this number was shown, and so many are not answered.
    shown: u64,
    asked: usize,
    /// When it answered last.
    seen: Instant,
    /// The first grant for which it had no time.
    late: Option<u64>,
    /// It wants to hear no more of this node's grants, or has broken the protocol with its own.
    deaf: bool,
    broke_it: bool,
    /// Since when its checks are counted, and what they cost.
    spent: (Instant, u32),
}

#[derive(Debug, Default)]
pub(super) struct Proofs {
    /// What this node shows, each under a number that rises.
    own: Vec<(u64, Vec<u8>)>,
    last: u64,
    /// There is one more since [`Proofs::take_more`].
    more: bool,
    peers: BTreeMap<Peer, Known>,
    lanes: BTreeMap<Lane, Peer>,
    /// To whom there may be something to show.
    fresh: BTreeSet<Peer>,
    /// Who had no time for one, and when it is shown again; the first one first.
    late: VecDeque<(Instant, Peer)>,
    /// What came, and what was checked, with its name.
    came: VecDeque<(Peer, Vec<u8>)>,
    checks: BTreeMap<u64, (Peer, [u8; 16], Grant)>,
    checked: Vec<(u64, bool)>,
    number: u64,
    /// Answers that have not left; `stuck`: there is no room for them now.
    answers: Vec<(Lane, [u8; 26])>,
    stuck: bool,
    closing: Vec<(Lane, u16)>,
    /// Who waits until a peer has answered all.
    waits: Vec<(u64, EntityId)>,
    /// Who waits until rights have changed, and what [`Effects::rights`] was when it began to; `None`: a void has come since.
    doubts: Vec<(u64, Option<u64>)>,
    asks: VecDeque<(u64, Ask)>,
    /// They wait until it is known what was revoked and guarded before this life.
    pub(super) early: bool,
}

impl Proofs {
    /// From now on this node shows this grant, in place of an older one that gives the same, and of those that are over.
    fn show(&mut self, wall: Micros, grant: Vec<u8>) -> Result<(), SayError> {
        // Peers have it or will get it, and look at only so many a minute.
        if self.own.iter().any(|(_, own)| *own == grant) {
            return Ok(());
        }
        let new = Grant::decode_exact(&grant).map_err(|_| SayError::NoStatement)?;
        let counts = |old: &Grant| !new.replaces(old) && old.ends() + SKEW > Duration::from_micros(wall);
        self.own.retain(|(_, old)| Grant::decode_exact(old).is_ok_and(|old| counts(&old)));
        if self.own.len() >= MOST {
            return Err(SayError::TooManyGrants);
        }
        (self.last, self.more) = (self.last + 1, true);
        self.own.push((self.last, grant));
        self.fresh.extend(self.peers.keys());
        Ok(())
    }

    /// Whether this node shows a grant that it did not show the last time, or has another guard: other offers may count.
    pub(super) fn take_more(&mut self) -> bool {
        core::mem::take(&mut self.more)
    }

    pub(super) fn up(&mut self, peer: Peer, id: EntityId) {
        let known = Known {
            id,
            mine: None,
            theirs: None,
            shown: 0,
            asked: 0,
            seen: Instant::ZERO,
            late: None,
            deaf: false,
            broke_it: false,
            spent: (Instant::ZERO, 0),
        };
        self.peers.insert(peer, known);
        if !self.own.is_empty() {
            self.fresh.insert(peer);
        }
    }

    pub(super) fn down(&mut self, peer: Peer) {
        self.peers.remove(&peer);
        self.fresh.remove(&peer);
        let lanes = &mut self.lanes;
        lanes.retain(|_, of| *of != peer);
        self.answers.retain(|(lane, _)| lanes.contains_key(lane));
        self.came.retain(|(of, _)| *of != peer);
    }

    /// There may be a place for a lane.
    pub(super) fn may_open(&mut self, peer: Peer) {
        if self.peers.get(&peer).is_some_and(|known| known.shown < self.last) {
            self.fresh.insert(peer);
        }
    }

    pub(super) fn has(&self, lane: Lane) -> bool {
        self.lanes.contains_key(&lane)
    }

    /// A peer wants to show something.
    pub(super) fn opened(&mut self, peer: Peer, lane: Lane) {
        let Some(known) = self.peers.get_mut(&peer).filter(|known| !known.broke_it) else {
            return self.closing.push((lane, VIOLATION));
        };
        // The end of the one before may come later than this.
        if let Some(old) = known.theirs.replace(lane) {
            self.lanes.remove(&old);
            self.answers.retain(|(of, _)| *of != old);
            self.closing.push((old, UNWANTED));
        }
        self.lanes.insert(lane, peer);
    }

    pub(super) fn writable(&mut self, lane: Lane) {
        self.stuck = false;
        self.fresh.extend(self.lanes.get(&lane));
    }

    pub(super) fn closed(&mut self, lane: Lane) {
        let Some(peer) = self.lanes.remove(&lane) else { return };
        self.answers.retain(|(of, _)| *of != lane);
        let Some(known) = self.peers.get_mut(&peer) else { return };
        if known.mine == Some(lane) {
            (known.mine, known.asked, known.deaf) = (None, 0, true);
        } else {
            known.theirs = None;
        }
    }

    fn break_off(&mut self, lane: Lane) {
        if let Some(known) = self.lanes.get(&lane).and_then(|peer| self.peers.get_mut(peer)) {
            known.broke_it = true;
        }
        self.closed(lane);
        self.closing.push((lane, VIOLATION));
    }

    pub(super) fn received(&mut self, now: Instant, lane: Lane, message: &[u8]) {
        let Some(peer) = self.lanes.get(&lane).copied() else { return };
        let Some(known) = self.peers.get_mut(&peer) else { return };
        match Frame::decode_exact(message) {
            Ok(Frame::Show(grant)) if known.theirs == Some(lane) => self.came.push_back((peer, grant)),
            Ok(Frame::Seen(of, worth)) if known.mine == Some(lane) && known.asked > 0 => {
                (known.asked, known.seen) = (known.asked - 1, now);
                if worth == Err(No::Throttled)
                    && let Some((number, _)) =
                        self.own.iter().find(|(_, grant)| Grant::digest_of(grant) == of)
                {
                    if known.late.is_none() {
                        self.late.push_back((now + AGAIN, peer));
                    }
                    known.late = Some(known.late.map_or(*number, |first| first.min(*number)));
                }
                if known.asked == 0 && known.shown == self.last {
                    known.mine = None;
                    self.lanes.remove(&lane);
                    self.closing.push((lane, UNWANTED));
                }
            }
            _ => self.break_off(lane),
        }
    }

    /// Whether a ticket is that of a check.
    pub(super) const fn is_check(number: u64) -> bool {
        number & CHECK != 0
    }

    pub(super) fn checked(&mut self, number: u64, verdict: Verdict) {
        self.checked.push((number, verdict == Verdict::Valid));
    }

    pub(super) fn ask(&mut self, call: u64, ask: Ask) {
        self.asks.push_back((call, ask));
    }

    /// A statement counts. Any void may end a grant that is [kept](Ask::MayBy) for an absent node: the authority does not know those, so its
    /// turn does not tell.
    pub(super) fn hear(&mut self, said: &Statement) {
        if said.kind == VOID {
            self.doubts.iter_mut().for_each(|(_, rights)| *rights = None);
        }
    }

    /// Time has passed.
    fn show_again(&mut self, now: Instant) {
        while let Some((at, peer)) = self.late.front().copied()
            && at <= now
        {
            self.late.pop_front();
            let Some(known) = self.peers.get_mut(&peer) else { continue };
            if let Some(first) = known.late.take() {
                // What it looked at since is not checked again.
                known.shown = known.shown.min(first - 1);
                self.fresh.insert(peer);
            }
        }
    }

    /// When there is something to do without anything that happens.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.late.front().map(|(at, _)| *at)
    }

    /// Does all that there is to do.
    pub(super) fn drain(
        &mut self,
        now: Instant,
        wall: Micros,
        fx: &mut dyn Effects,
        events: &mut VecDeque<Event>,
    ) {
        self.show_again(now);
        while !self.early
            && let Some((call, ask)) = self.asks.pop_front()
        {
            match ask {
                Ask::Show(grant) => {
                    let shown = Grant::decode_exact(&grant).ok();
                    // Only for want of room: one may still count at a peer whose guard names who passed it on.
                    if let Some(authority) = fx.authority().filter(|_| self.own.len() >= MOST) {
                        self.own.retain(|(_, old)| {
                            Grant::decode_exact(old).is_ok_and(|old| !authority.is_void(&old))
                        });
                    }
                    let result = self.show(wall, grant);
                    // This node goes by it, too, when it is asked what it may.
                    if let (Some(shown), Some(authority), Ok(())) = (shown, fx.authority(), &result) {
                        authority.hold(&shown.to(), self.own.iter().map(|(_, own)| Grant::digest_of(own)));
                        authority.show(&shown.to(), shown.clone());
                    }
                    events.push_back(Event::Said { call, result });
                }
                Ask::Seen(by) => self.waits.push((call, by)),
                Ask::Guard(on, guard) => {
                    let guard = Guard::decode_exact(&guard).ok();
                    let set = fx.authority().zip(guard).map(|(authority, guard)| authority.guard(&on, guard));
                    // That the turn has risen is noticed only later.
                    self.more = true;
                    let result = if let Some(Ok(())) = set { Ok(()) } else { Err(SayError::NoGuard) };
                    events.push_back(Event::Said { call, result });
                }
                Ask::End(void) => {
                    let void = Statement::decode_exact(&void).ok();
                    let ends = fx.authority().zip(void).is_some_and(|(authority, void)| authority.end(&void));
                    let answer = if ends { Ok(Micros::MAX) } else { Err(No::Untrusted) };
                    events.push_back(Event::May { call, answer });
                }
                Ask::May(who, right, name) => {
                    let answer = fx.may(&who, right, &name).map(|pass| pass.until);
                    events.push_back(Event::May { call, answer });
                }
                Ask::Offer(who, name, joined) => {
                    let joined = Grant::decode_exact(&joined).ok();
                    let answer = fx.authority().map_or(Ok(Micros::MAX), |authority| {
                        authority.offers(wall, &who, &name, joined.as_ref())
                    });
                    events.push_back(Event::May { call, answer });
                }
                Ask::Host(who, name, joined) => {
                    let joined = Grant::decode_exact(&joined).ok();
                    let answer = fx.authority().map_or(Ok(Micros::MAX), |authority| {
                        // Without a root nobody looked at who signed it.
                        let joined = joined.as_ref().filter(|_| authority.is_rooted());
                        authority.takes_from(wall, &who, &name, joined)
                    });
                    events.push_back(Event::May { call, answer });
                }
                Ask::Joins(who, says) => {
                    let says = Grant::decode_exact(&says).ok();
                    let joins = fx.authority().map(|authority| authority.joins(wall, &who, says.as_ref()));
                    let grants = joins.into_iter().flatten().map(|grant| grant.to_vec()).collect();
                    events.push_back(Event::Joins { call, grants });
                }
                Ask::Grants(who) => {
                    let all = fx.authority().map(|authority| authority.grants_of(&who));
                    let grants = all.into_iter().flatten().map(|grant| grant.to_vec()).collect();
                    events.push_back(Event::Joins { call, grants });
                }
                Ask::MayBy(who, right, name, kept) => {
                    let kept: Vec<_> = kept.iter().filter_map(|it| Grant::decode_exact(it).ok()).collect();
                    let answer = fx.authority().map_or(Ok(Micros::MAX), |authority| {
                        authority.may_by(wall, &who, right, &name, &kept)
                    });
                    events.push_back(Event::May { call, answer });
                }
                Ask::Keep(all, most) => {
                    let mut all: Vec<_> = all.iter().filter_map(|it| Grant::decode_exact(it).ok()).collect();
                    if let Some(authority) = fx.authority() {
                        all = authority.keep(wall, all, most);
                    }
                    let grants = all.iter().take(most).map(Grant::to_vec).collect();
                    events.push_back(Event::Joins { call, grants });
                }
                Ask::Doubt => self.doubts.push((call, Some(fx.rights()))),
            }
        }
        while let Some((peer, grant)) = self.came.pop_front() {
            self.look(now, fx, peer, &grant);
        }
        for (number, is_signed) in core::mem::take(&mut self.checked) {
            let Some((peer, name, grant)) = self.checks.remove(&number) else { continue };
            let Some(id) = self.peers.get(&peer).map(|known| known.id) else { continue };
            let worth = match fx.authority() {
                Some(authority) if is_signed || planted!(ShownUnsigned) => {
                    authority.show(&id, grant.clone());
                    worth(fx, &id, &grant)
                }
                _ => Err(No::Untrusted),
            };
            if let Some(known) = self.peers.get_mut(&peer).filter(|_| worth.is_ok()) {
                known.spent.1 = known.spent.1.saturating_sub(BAD - 1);
            }
            self.answer(peer, name, worth);
        }
        if !self.stuck {
            self.answers.retain(|(lane, answer)| !put(fx, *lane, answer));
            self.stuck = !self.answers.is_empty() && !fx.is_spent();
        }
        for peer in core::mem::take(&mut self.fresh) {
            self.tell(fx, peer);
        }
        for (lane, why) in self.closing.drain(..) {
            fx.close(lane, why);
        }
        self.doubts.retain(|(call, rights)| {
            let waits = *rights == Some(fx.rights());
            if !waits {
                events.push_back(Event::Said { call: *call, result: Ok(()) });
            }
            waits
        });
        let (peers, last) = (&self.peers, self.last);
        self.waits.retain(|(call, by)| {
            let known = peers.values().find(|known| known.id == *by);
            let waits = known.is_some_and(|known| !known.deaf && (known.asked > 0 || known.shown < last));
            if !waits {
                events.push_back(Event::Seen { call: *call, at: known.map(|known| known.seen) });
            }
            waits
        });
    }

    /// A peer shows a grant.
    fn look(&mut self, now: Instant, fx: &mut dyn Effects, peer: Peer, bytes: &[u8]) {
        let Some(known) = self.peers.get_mut(&peer) else { return };
        let (grant, others) = split(bytes).unzip();
        let bytes = &bytes[..bytes.len() - others.map_or(0, size_of_val)];
        let (id, name) = (known.id, Grant::digest_of(bytes));
        let Some(authority) = fx.authority() else { return self.answer(peer, name, Err(No::Untrusted)) };
        if let Some(others) = others {
            authority.hold(&id, others.iter().copied().chain([name]));
        }
        let mesh = authority.mesh();
        let is_known = grant.as_ref().is_some_and(|grant| authority.has(&id, grant));
        let asks = grant.as_ref().map_or(0, asks);
        let cost = if is_known { asks.max(1) } else { asks.max(BAD) };
        if known.spent.0 + MINUTE <= now {
            known.spent = (now, 0);
        }
        if known.spent.1 + cost > COST {
            return self.answer(peer, name, Err(No::Throttled));
        }
        known.spent.1 += cost;
        match grant {
            Some(grant) if is_known => {
                let worth = worth(fx, &id, &grant);
                self.answer(peer, name, worth);
            }
            Some(grant) if grant.to() == id => {
                self.number += 1;
                self.checks.insert(CHECK | self.number, (peer, name, grant));
                fx.job(Ticket(CHECK | self.number), Job::Grant(mesh, bytes.into()));
            }
            Some(_) => self.answer(peer, name, Err(No::Stranger)),
            None => self.answer(peer, name, Err(No::Untrusted)),
        }
    }

    fn answer(&mut self, peer: Peer, name: [u8; 16], worth: Result<Micros, No>) {
        let Some(lane) = self.peers.get(&peer).and_then(|known| known.theirs) else { return };
        let mut answer = [0; 26];
        answer.copy_from_slice(&Frame::Seen(name, worth).to_vec());
        self.answers.push((lane, answer));
        // Its lane may have room where another one has none.
        self.stuck = false;
        if self.answers.iter().filter(|(of, _)| *of == lane).count() > MAX_OWED {
            self.break_off(lane);
        }
    }

    /// Shows a peer what it was not shown yet.
    fn tell(&mut self, fx: &mut dyn Effects, peer: Peer) {
        let Some(known) = self.peers.get_mut(&peer).filter(|known| !known.deaf) else { return };
        let shown = known.shown;
        for (number, grant) in self.own.iter().filter(|(number, _)| *number > shown) {
            let spec =
                LaneSpec { kind: KIND, mode: Mode::Reliable, priority: 16, head: &PROOFS, control: true };
            let Some(lane) = known.mine.or_else(|| fx.open(peer, &spec)) else { return };
            known.mine = Some(lane);
            self.lanes.insert(lane, peer);
            let others = self.own.iter().filter(|(other, _)| other != number);
            let digests = others.flat_map(|(_, other)| Grant::digest_of(other));
            if !put(fx, lane, &Frame::Show(grant.iter().copied().chain(digests).collect()).to_vec()) {
                if fx.is_spent() {
                    self.fresh.insert(peer);
                }
                return;
            }
            (known.shown, known.asked) = (*number, known.asked + 1);
        }
        // An older one may have taken the last number with it.
        known.shown = self.last;
    }

    /// Whether there is something to do at once.
    pub(super) fn is_busy(&self) -> bool {
        let answers = !self.stuck && !self.answers.is_empty();
        let came = !self.came.is_empty() || !self.checked.is_empty() || !self.early && !self.asks.is_empty();
        answers || came || !self.fresh.is_empty() || !self.closing.is_empty()
    }
}

/// What it costs to say what a grant is worth: it may name hundreds of rights, and each is asked for.
fn asks(grant: &Grant) -> u32 {
    let rights = grant.says().next().map_or(0, |says| says.all().count());
    (rights as u32 / ASKS).min(COST)
}

/// Until when a node may do all that a grant gives it, or why it may not.
fn worth(fx: &dyn Effects, id: &EntityId, grant: &Grant) -> Result<Micros, No> {
    let all = grant.says().next().into_iter().flat_map(|says| says.all());
    all.map(|(right, on)| fx.may(id, right, on).map(|pass| pass.until))
        .try_fold(Micros::MAX, |least, until| Ok(least.min(until?)))
}

/// Whether there was room for a message.
fn put(fx: &mut dyn Effects, lane: Lane, message: &[u8]) -> bool {
    let Some(room) = fx.reserve(lane, message.len()) else { return false };
    room.copy_from_slice(message);
    fx.commit(lane, message.len());
    true
}
