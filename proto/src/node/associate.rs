//! How handshakes become associations: dials, half-open answers, lives, replacement.
//! The rules are the table "One association, whoever dials" of `docs/protocol/session.md`.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::host::OWN_ID;
use super::index::Target;
use super::lives;
use super::members::{MEMBERSHIP_OVER, REFUSED_MEMBERSHIP};
use super::{DialError, DownReason, Event, Node, Slot};
use crate::codec::Wire;
use crate::handshake::{
    Answer, DialFailure, DialId, DialRequest, Event as Handshake, HalfOpenId, MAX_PATHS, Secrets,
};
use crate::identity::{EntityId, Incarnation};
use crate::path::{Path, Remote};
use crate::session::aead::TAG;
use crate::session::{HEADER, NewEpoch, Peer, Search, Session, SessionInit, leading_response};
use crate::stream::Limits;
use crate::time::{Duration, Instant};

/// Of the features in message 1: the mesh wants the association, and no application does.
const QUIET: u64 = 1;

/// Told to a peer that the accept policy turned away.
pub const REFUSED_BY_POLICY: u16 = 1;
/// Told to a peer when there are too many already.
pub const REFUSED_FULL: u16 = 2;

/// Dormant peers that are asked at a time whether they live, for the sake of newcomers,
const ROOM_ASKED: usize = 8;
/// and how often.
const ROOM_EVERY: Duration = Duration::from_secs(10);

/// While a silent peer is looked for, it is asked again after this time where it may be: links come and go.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// A handshake that this side began: for callers, or to renew a session's keys.
pub(super) struct Dial {
    pub(super) handshake: DialId,
    began: Instant,
    /// When somebody last began to wait for it.
    asked: Instant,
    /// The life that was offered: no answer has a lower one.
    life: u64,
    index: u32,
    waiting: Vec<u64>,
    /// Where callers look for the peer.
    paths: Vec<Path>,
    /// How far the peer is looked for, for the sake of the association, and since when so far.
    search: Search,
    looked: Instant,
    /// The peer is told that no application wants it.
    quiet: bool,
}

/// Somebody who waits for a dial.
pub(super) struct Caller {
    pub(super) until: Instant,
    entity: EntityId,
    id: u64,
}

/// A handshake that was answered and waits for the initiator's first packet.
pub(super) struct HalfOpen {
    peer: EntityId,
    incarnation: Incarnation,
    life: u64,
    limits: Limits,
    /// What the peer showed.
    grant: Vec<u8>,
    local_index: u32,
    quiet: bool,
    answered: Option<Answered>,
}

/// With whom, in which life, where.
struct Associated {
    peer: EntityId,
    incarnation: Incarnation,
    life: u64,
    path: Path,
    /// Whether the peer answered something that was sent there.
    validated: bool,
    /// No application wants it, as far as whoever began it knows.
    quiet: bool,
}

struct Answered {
    secrets: Secrets,
    remote_index: u32,
}

/// What message 1 says about the association, packed into one number.
fn offer(life: u64, live: bool) -> u64 {
    life << 1 | u64::from(live)
}

impl Node {
    pub(super) fn dial(&mut self, now: Instant, id: u64, entity: EntityId, mut paths: Vec<Path>) {
        let refused = if self.stopping {
            Some(DialError::Shutdown)
        } else if entity == self.me || self.any_session(&entity).is_none() && entity.admit().is_err() {
            Some(DialError::BadEntity)
        } else {
            None
        };
        if let Some(error) = refused {
            self.events.push_back(Event::DialFailed { dial: id, error });
            return;
        }
        let given = paths.clone();
        let anywhere = paths.is_empty();
        // `Connected` says that the peer answers now, so memory of it is not enough.
        if let Some(session) = self.any_session(&entity) {
            let (slot, path) = (session.handle.slot(), session.path());
            let there = paths.iter().position(|given| given.remote == path.remote);
            let heard = session.was_just_heard(now) && session.last_heard() > self.late_at;
            // Whom no application wanted yet may be leaving: it has to hear that one does.
            let heard = heard && (!session.is_quiet() || is_quiet(&[id]));
            if heard && (paths.is_empty() || there.is_some()) {
                self.wanted_by(now, slot, &[id]);
                self.know(now, slot, paths);
                return;
            }
            // Most peers are where they were; the others are found a moment later. The system chooses the local
            // address: the one that was used may be gone.
            if session.is_proven() {
                if let Some(at) = there {
                    paths.remove(at);
                }
                // What goes over others is worth less than a direct path, so the addresses come first.
                let at = if session.way().is_some() { paths.len() } else { 0 };
                paths.insert(at, Path { local: None, ..path });
            }
            self.doubt(now, slot);
        }
        if anywhere {
            self.add_ways(&entity, &mut paths);
        }
        match self.dials.get_mut(&entity) {
            Some(dial) => {
                self.handshakes.join(now, dial.handshake, &paths);
                dial.waiting.push(id);
                dial.asked = now;
            }
            None if paths.is_empty() => {
                self.events.push_back(Event::DialFailed { dial: id, error: DialError::NoAddress });
            }
            None => _ = self.dial_for(now, entity, paths, alloc::vec![id]),
        }
        if let Some(dial) = self.dials.get_mut(&entity) {
            dial.paths.splice(..0, given);
            dial.paths.truncate(MAX_PATHS);
        }
        self.callers.push_back(Caller { until: now + self.config.dial_timeout, entity, id });
    }

    fn know(&mut self, now: Instant, slot: u32, paths: Vec<Path>) {
        if let Some(session) = self.slots.get_mut(slot as usize).and_then(|s| s.session.as_deref_mut()) {
            session.know(now, paths);
        }
    }

    /// Tells those whose time is over, and forgets those who wait no more.
    pub(super) fn dismiss_callers(&mut self, now: Instant) {
        while let Some(&Caller { until, entity, id }) = self.callers.front() {
            let waits = self.dials.get(&entity).is_some_and(|dial| dial.waiting.contains(&id));
            if waits && now < until {
                return;
            }
            self.callers.pop_front();
            if waits {
                self.leave_dial(entity, id, DialError::TimedOut(self.config.dial_timeout));
            }
        }
    }

    /// A packet of this peer opened. That answers those who wait for a dial, at whatever address it was sent: what was
    /// heard before the last of them asked does not.
    pub(super) fn answer_callers(&mut self, slot: u32) {
        let Some(session) = self.slots.get(slot as usize).and_then(|s| s.session.as_deref()) else { return };
        if let Some(dial) = self.dials.get_mut(&session.entity)
            && session.is_up()
            && session.last_heard() > dial.asked
            && !dial.waiting.is_empty()
            && (!session.is_quiet() || is_quiet(&dial.waiting))
        {
            let waiting = core::mem::take(&mut dial.waiting);
            let now = self.now;
            self.wanted_by(now, slot, &waiting);
        }
    }

    /// Answers those who wanted to be connected to a peer. If an application is among them for the first time, the peer has to
    /// hear that, too: by new keys.
    fn wanted_by(&mut self, now: Instant, slot: u32, waiting: &[u64]) {
        let session = self.slots.get_mut(slot as usize).and_then(|s| s.session.as_deref_mut());
        let Some(session) = session else { return };
        let told = session.is_quiet() && !is_quiet(waiting);
        session.set_quiet(session.is_quiet() && !told);
        self.events.extend(in_order(waiting).into_iter().map(|id| connected(session, Some(id))));
        let (entity, path) = (session.entity, session.path());
        // A dial that is under way comes to the same end.
        if told && !self.dials.contains_key(&entity) {
            self.dial_for(now, entity, alloc::vec![path], Vec::new());
        }
    }

    /// Agrees on new keys with all who are connected. A dial that is under way is followed by another if answered,
    /// so it has to ask where the peer is: it may be for addresses that are silent.
    pub(super) fn renew_keys(&mut self, now: Instant) {
        let proven = self.sessions().filter(|session| session.is_up() && session.is_proven());
        for (entity, path) in proven.map(|session| (session.entity, session.path())).collect::<Vec<_>>() {
            match self.dials.get(&entity) {
                Some(dial) => self.handshakes.join(now, dial.handshake, &[path]),
                None => _ = self.dial_for(now, entity, alloc::vec![path], Vec::new()),
            }
        }
    }

    /// Has a peer looked for that was not just heard, because somebody has to know whether it is there.
    pub(super) fn doubt(&mut self, now: Instant, slot: u32) {
        if let Some(session) = self.slots.get_mut(slot as usize).and_then(|s| s.session.as_deref_mut()) {
            session.doubt(now);
            self.touched(now, slot);
        }
    }

    /// Whether a newcomer that only the mesh wants is one too many. Half of all places is for those whom applications want, here or there:
    /// neighbours live, so they would never give theirs back.
    pub(super) fn is_crowded(&self, newcomer: &EntityId) -> bool {
        let (all, most) = (self.by_entity.len(), self.config.max_peers);
        let quiet = || self.sessions().filter(|session| session.is_quiet()).count();
        all * 2 >= most && !self.by_entity.contains_key(newcomer) && quiet() * 2 >= most
    }

    /// Whether a place may soon be free for a newcomer: asks the peers that were unheard for longest and that no application uses
    /// whether they live. Those who do not answer end.
    fn make_room(&mut self, now: Instant) -> bool {
        if now >= self.room_after {
            self.room_after = now + ROOM_EVERY;
            let sessions = self.slots.iter().filter_map(|slot| slot.session.as_deref());
            let mut spare: Vec<_> =
                sessions.filter_map(|s| Some((s.spare_since()?, s.handle.slot()))).collect();
            spare.sort_unstable();
            spare.truncate(ROOM_ASKED);
            self.asked_for_room.clear();
            for (_, slot) in spare {
                self.asked_for_room.extend(self.slots[slot as usize].session.as_ref().map(|s| s.handle));
                self.doubt(now, slot);
            }
        }
        self.asked_for_room.iter().any(|peer| self.session(*peer).is_some_and(|session| !session.is_up()))
    }

    /// Starts a handshake for callers, or tells them why not. Whether it began.
    fn dial_for(&mut self, now: Instant, entity: EntityId, paths: Vec<Path>, waiting: Vec<u64>) -> bool {
        let offered = match self.any_session(&entity) {
            // One of which nothing was ever heard may not exist at the other end: it begins there now.
            Some(session) => (session.life, session.was_ever_heard()),
            None => (self.record(&entity, None), false),
        };
        self.dial_offering(now, entity, paths, waiting, offered)
    }

    /// The same, with the life that is offered, and whether this side has that association.
    fn dial_offering(
        &mut self,
        now: Instant,
        entity: EntityId,
        mut paths: Vec<Path>,
        waiting: Vec<u64>,
        offered: (u64, bool),
    ) -> bool {
        let rest = paths.split_off(paths.len().min(MAX_PATHS));
        let known = self.any_session(&entity).map(|session| session.is_quiet());
        let quiet = known.unwrap_or(!waiting.is_empty()) && is_quiet(&waiting);
        match self.start_handshake(now, entity, paths, quiet, offered) {
            Ok(dial) => {
                let awaited = !waiting.is_empty();
                dial.waiting = waiting;
                let handshake = dial.handshake;
                // Who waits has it repeated more often.
                if awaited || !rest.is_empty() {
                    self.handshakes.join(now, handshake, &rest);
                }
                true
            }
            Err(error) => {
                self.events.extend(waiting.into_iter().map(|dial| Event::DialFailed { dial, error }));
                false
            }
        }
    }

    /// The association with a peer, unless it is closing.
    fn any_session(&self, entity: &EntityId) -> Option<&Session> {
        let slot = self.by_entity.get(entity)?;
        self.slots.get(*slot as usize)?.session.as_deref().filter(|s| !s.is_closing())
    }

    /// The lowest life that a new association with this incarnation of `peer` may have.
    fn record(&self, peer: &EntityId, incarnation: Option<Incarnation>) -> u64 {
        let closing = self
            .by_entity
            .get(peer)
            .and_then(|slot| self.slots.get(*slot as usize)?.session.as_deref())
            .filter(|s| s.is_closing() && incarnation.is_none_or(|i| i == s.incarnation))
            .map_or(0, |s| s.life + 1);
        self.lives.of(peer, incarnation).max(closing)
    }

    /// Whether an association that the peer has and this side has not ended here, or may have: nothing is
    /// remembered of this life of the peer, something was forgotten, and the peer is not just beginning it.
    fn may_have_ended(&self, with: &Associated) -> bool {
        let record = self.record(&with.peer, Some(with.incarnation));
        // Of each peer one life is remembered.
        let forgot = self.lives.forgot_some() || self.record(&with.peer, None) > 0;
        let begins = |half: &HalfOpen| {
            (half.peer, half.incarnation, half.life) == (with.peer, with.incarnation, with.life)
        };
        with.life < record || record == 0 && forgot && !self.half_open.values().any(begins)
    }

    fn start_handshake(
        &mut self,
        now: Instant,
        entity: EntityId,
        paths: Vec<Path>,
        quiet: bool,
        (life, live): (u64, bool),
    ) -> Result<&mut Dial, DialError> {
        let max = self.config.max_dials;
        // Whoever is connected renews its keys, however many others are dialled, and takes no place from them.
        let strangers = || self.dials.keys().filter(|entity| self.any_session(entity).is_none()).count();
        if self.dials.len() >= max && self.any_session(&entity).is_none() && strangers() >= max {
            return Err(DialError::TooMany(max));
        }
        let index =
            self.indices.allocate(Target::Dial).ok_or(DialError::TooMany(super::index::MAX_INDICES))?;
        self.next_dial += 1;
        let request = DialRequest {
            id: self.next_dial,
            peer: entity,
            paths,
            local_index: index,
            resume: Some(offer(life, live)),
            limits: self.config.session.streams.limits().to_vec(),
            mesh: None,
            features: if quiet { QUIET } else { 0 },
        };
        match self.handshakes.dial(now, request) {
            Ok(handshake) => {
                let (waiting, paths) = (Vec::new(), Vec::new());
                let (search, looked) = (Search::Here, now);
                let (began, asked) = (now, now);
                let dial =
                    Dial { handshake, began, asked, life, index, waiting, paths, search, looked, quiet };
                Ok(self.dials.entry(entity).or_insert(dial))
            }
            Err(error) => {
                self.indices.release(index);
                Err(DialError::of_refusal(error))
            }
        }
    }

    pub(super) fn cancel_dial(&mut self, id: u64) {
        let entity = self.dials.iter().find(|(_, d)| d.waiting.contains(&id)).map(|(e, _)| *e);
        if let Some(entity) = entity {
            self.leave_dial(entity, id, DialError::Cancelled);
        }
    }

    /// A caller does not wait any more, for this reason. A dial for nobody ends.
    fn leave_dial(&mut self, entity: EntityId, id: u64, error: DialError) {
        let for_session = self.any_session(&entity).is_some();
        if let Some(dial) = self.dials.get_mut(&entity) {
            dial.waiting.retain(|w| *w != id);
            if dial.waiting.is_empty()
                && !for_session
                && let Some(dial) = self.dials.remove(&entity)
            {
                self.drop_dial(dial, DialError::Cancelled);
            }
        }
        self.events.push_back(Event::DialFailed { dial: id, error });
    }

    /// Ends a dial whose entry is already out of the table.
    pub(super) fn drop_dial(&mut self, dial: Dial, error: DialError) {
        self.handshakes.cancel(dial.handshake);
        self.indices.release(dial.index);
        for id in dial.waiting {
            self.events.push_back(Event::DialFailed { dial: id, error });
        }
    }

    /// Starts a handshake for a session that wants new keys, looks for a direct path, or does not hear its peer; or has one
    /// that is under way look further.
    pub(super) fn dial_if_wanted(&mut self, now: Instant, slot: u32) {
        let Some(session) = self.slots[slot as usize].session.as_deref_mut() else { return };
        let Some(search) = session.wants_dial(now).filter(|_| !self.stopping) else { return };
        let (entity, here, far) = (session.entity, session.path(), session.way().is_some());
        let spare = session.spare_since().is_some();
        let again = |dial: &Dial| search == Search::Everywhere && now >= dial.looked + LOOK_AGAIN;
        // A new address does not wait until the old ones are given up.
        let lacks = |dial: &Dial| {
            dial.search == Search::Addresses && session.addresses().any(|path| !dial.paths.contains(&path))
        };
        if self.dials.get(&entity).is_some_and(|dial| dial.search >= search && !again(dial) && !lacks(dial)) {
            return;
        }
        let mut paths = match search {
            Search::Addresses => session.search(now),
            Search::Here => alloc::vec![here],
            Search::Everywhere => session.places(),
        };
        // Most direct paths come back, or the peer is at another address: others are asked after a moment. Where nothing would be
        // lost they are not: what goes over others is no link, and these are what keeps others together.
        if search == Search::Everywhere && (far || !spare && self.dials.get(&entity).is_some_and(again)) {
            self.add_ways(&entity, &mut paths);
            // A relay died, or a link of it: most probably another way leads there, and least of all this one.
            paths.sort_by_key(|path| match path.remote {
                _ if !far => 0,
                _ if path.leads_as(&here) => 2,
                Remote::Via(_) => 0,
                _ => 1,
            });
        }
        match self.dials.get_mut(&entity) {
            Some(dial) => {
                let before = core::mem::replace(&mut dial.search, search);
                dial.looked = now;
                if before < search {
                    self.handshakes.join(now, dial.handshake, &paths);
                } else {
                    self.handshakes.widen(now, dial.handshake, &paths);
                }
            }
            None => {
                let found = if search == Search::Addresses { paths.clone() } else { Vec::new() };
                if self.dial_for(now, entity, paths, Vec::new())
                    && let Some(dial) = self.dials.get_mut(&entity)
                {
                    (dial.search, dial.paths) = (search, found);
                } else if let Some(session) = self.slots[slot as usize].session.as_deref_mut() {
                    session.dial_failed(now);
                }
            }
        }
    }

    /// Acts on what the handshake machine says.
    pub(super) fn drain_handshakes(&mut self, now: Instant) {
        while let Some(event) = self.handshakes.poll_event() {
            match event {
                Handshake::Asked { id, peer, incarnation, resume, limits, features, grant, .. } => {
                    let answer = match self.admits(&peer, &grant) {
                        Ok(()) if features & QUIET != 0 && self.is_crowded(&peer) => {
                            Answer::Refuse(REFUSED_FULL)
                        }
                        Ok(()) => self.answer(now, id, peer, incarnation, resume, &limits),
                        Err(no) => Answer::Refuse(REFUSED_MEMBERSHIP + no as u16),
                    };
                    let accepted = matches!(answer, Answer::Accept { .. });
                    if !self.handshakes.answer(now, id, answer) {
                        self.forget_half_open(id);
                    } else if let Some(half) = self.half_open.get_mut(&id) {
                        (half.grant, half.quiet) = (grant, features & QUIET != 0);
                        if !half.quiet && accepted {
                            self.heard_wanted(peer, incarnation);
                        }
                    }
                }
                Handshake::Responded { id, secrets, remote_index, .. } => {
                    if let Some(half) = self.half_open.get_mut(&id) {
                        half.answered = Some(Answered { secrets, remote_index });
                    }
                }
                Handshake::Expired { id, .. } if planted!(IndexKept) => _ = self.half_open.remove(&id),
                Handshake::Expired { id, .. } => self.forget_half_open(id),
                Handshake::Failed { id, error } => self.handshake_failed(now, id, error),
                Handshake::Completed {
                    peer,
                    incarnation,
                    secrets,
                    local_index,
                    remote_index,
                    association,
                    resumed,
                    limits,
                    grant,
                    path,
                    token,
                    ..
                } => {
                    let epoch = NewEpoch { secrets, local_index, remote_index, token: Some(token) };
                    self.completed(
                        now,
                        Associated {
                            peer,
                            incarnation,
                            life: association >> 1,
                            path,
                            validated: true,
                            quiet: false,
                        },
                        resumed,
                        (&limits, &grant),
                        epoch,
                    );
                }
            }
        }
    }

    /// Whether somebody may still begin an association because this node answered.
    pub(super) fn awaits_any(&self) -> bool {
        self.half_open.values().any(|half| self.record(&half.peer, Some(half.incarnation)) <= half.life)
    }

    pub(super) fn forget_half_open(&mut self, id: HalfOpenId) {
        if let Some(half) = self.half_open.remove(&id) {
            self.indices.release(half.local_index);
        }
    }

    /// An application of a peer wants this node. The peer's message may be a copy: then it did want it. The new keys may never be
    /// used, where both ends renew them at a time.
    fn heard_wanted(&mut self, peer: EntityId, incarnation: Incarnation) {
        let slot = self.by_entity.get(&peer).copied();
        let session = slot.and_then(|slot| self.slots.get_mut(slot as usize)?.session.as_deref_mut());
        if let Some(session) =
            session.filter(|s| s.is_quiet() && !s.is_closing() && s.incarnation == incarnation)
        {
            session.set_quiet(false);
            self.events.push_back(connected(session, None));
        }
    }

    /// Decides about an authenticated initiator. Nothing but the answer may follow: the message may
    /// be a replay.
    fn answer(
        &mut self,
        now: Instant,
        id: HalfOpenId,
        peer: EntityId,
        incarnation: Incarnation,
        resume: Option<u64>,
        limits: &[u8],
    ) -> Answer {
        if peer == self.me {
            return Answer::Ignore;
        }
        if self.stopping {
            // The peer's message comes again, and its next life may have it then.
            return Answer::Later;
        }
        let ours = self.any_session(&peer).map(|s| (s.handle.slot(), s.incarnation, s.life));
        // Who is connected may renew its keys, also with a node that nobody may connect to.
        let stands = ours.is_some_and(|(_, theirs, _)| theirs == incarnation);
        if !stands && self.config.accept.as_ref().is_some_and(|accept| !accept(&peer)) {
            return Answer::Refuse(REFUSED_BY_POLICY);
        }
        if !self.by_entity.contains_key(&peer) && self.by_entity.len() >= self.config.max_peers {
            return if self.make_room(now) { Answer::Later } else { Answer::Refuse(REFUSED_FULL) };
        }
        if let Some((slot, theirs, _)) = ours
            && !stands
            && theirs.epoch >= incarnation.epoch
        {
            // The peer's clock was set back, or two nodes have one identity. The one that answers stays.
            self.doubt(now, slot);
            return Answer::Later;
        }
        let Ok(limits) = Limits::decode_exact(limits) else { return Answer::Ignore };
        let (offered, offer_live) = (resume.unwrap_or(0) >> 1, resume.unwrap_or(0) & 1 == 1);
        if offered > lives::LAST {
            return Answer::Ignore;
        }
        let ours = ours.filter(|_| stands).map(|(_, _, life)| life);
        let life = agree(offered, offer_live, ours, self.record(&peer, Some(incarnation)));
        let Some(local_index) = self.indices.allocate(Target::HalfOpen(id)) else { return Answer::Ignore };
        let (grant, quiet) = (Vec::new(), false);
        let half = HalfOpen { peer, incarnation, life, limits, grant, local_index, quiet, answered: None };
        if let Some(old) = self.half_open.insert(id, half) {
            self.indices.release(old.local_index);
        }
        Answer::Accept {
            local_index,
            association: offer(life, true),
            resumed: ours == Some(life),
            limits: self.config.session.streams.limits().to_vec(),
        }
    }

    /// The first packet under a half-open's keys arrived. If it opens, the association exists: its slot.
    pub(super) fn confirm(
        &mut self,
        now: Instant,
        id: HalfOpenId,
        index: u32,
        counter: u64,
        path: Path,
        data: &[u8],
    ) -> Option<u32> {
        let half = self.half_open.get(&id)?;
        let answered = half.answered.as_ref()?;
        // Tried on a copy: the session opens the original.
        let mut copy = data.to_vec();
        let (head, rest) = copy.split_at_mut(HEADER);
        let at = rest.len().checked_sub(TAG)?;
        let (payload, tag) = rest.split_at_mut(at);
        let tag: &[u8; TAG] = (&*tag).try_into().ok()?;
        let key = self.config.ciphers.key(answered.secrets.cipher, &answered.secrets.recv);
        if key.open(counter, head, payload, tag).is_err() {
            self.stats.drops.forged += 1;
            return None;
        }
        let token = leading_response(payload);
        let half = self.half_open.remove(&id)?;
        let proven = self.handshakes.confirm(id, &path, token);
        let answered = half.answered?;
        let epoch = NewEpoch {
            secrets: answered.secrets,
            local_index: index,
            remote_index: answered.remote_index,
            token: None,
        };
        let slot = self.by_entity.get(&half.peer).copied();
        let stands = slot.and_then(|slot| self.slots.get(slot as usize)?.session.as_deref());
        // Also one that is closing: the peer may say by these keys that it heard the goodbye.
        if stands.is_some_and(|s| (s.incarnation, s.life) == (half.incarnation, half.life)) {
            let slot = self.join(now, half.peer, epoch)?;
            self.admitted(half.peer, &half.grant);
            let session = self.slots[slot as usize].session.as_deref_mut()?;
            session.confirmed_by(index, counter);
            proven.into_iter().for_each(|path| session.proven_at(now, path));
            if !half.quiet {
                self.heard_wanted(half.peer, half.incarnation);
            }
            return Some(slot);
        }
        // Meanwhile a later association took its place, or the one to resume ended.
        let stale = match self.any_session(&half.peer).map(|s| (s.incarnation, s.life)) {
            Some((incarnation, life)) => {
                incarnation.epoch > half.incarnation.epoch
                    || incarnation == half.incarnation && life >= half.life
            }
            None => self.record(&half.peer, Some(half.incarnation)) > half.life,
        };
        if stale || self.drained {
            self.indices.release(index);
            return None;
        }
        let HalfOpen { peer, incarnation, life, limits, grant, quiet, .. } = half;
        // This packet and message 1 may have been somebody's copies. The peer says which message 2 reached
        // it; without that word its path is where this packet came from, and is challenged first.
        let validated = proven.is_some();
        let path = proven.unwrap_or(path);
        let with = Associated { peer, incarnation, life, path, validated, quiet };
        let slot = self.begin(now, with, limits, epoch)?;
        self.admitted(peer, &grant);
        let is_out = self.admits(&peer, &grant).is_err();
        if self.stopping || is_out {
            // This node answered just before it was shut down, or learnt that the peer is no member: nothing in this packet counts.
            // Without a goodbye the peer would take it for connected.
            let reason = if is_out { DownReason::ClosedHere(MEMBERSHIP_OVER) } else { DownReason::Shutdown };
            let session = self.slots[slot as usize].session.as_deref_mut();
            session.into_iter().for_each(|session| session.close(now, reason));
            return Some(slot);
        }
        let wanted = self.slots[slot as usize].session.as_deref().is_some_and(|session| !session.is_quiet());
        if quiet && wanted && !self.dials.contains_key(&peer) {
            self.dial_for(now, peer, alloc::vec![path], Vec::new());
        }
        Some(slot)
    }

    /// Message 2 opened: this side has keys. `resumed`: the peer goes on with an association that it has. It sent limits and a
    /// grant.
    fn completed(
        &mut self,
        now: Instant,
        mut with: Associated,
        resumed: bool,
        (limits, grant): (&[u8], &[u8]),
        epoch: NewEpoch,
    ) {
        let index = epoch.local_index;
        let Some(dial) = self.dials.remove(&with.peer) else {
            self.indices.release(index);
            return;
        };
        let sound = (dial.life..=lives::LAST).contains(&with.life);
        let limits = Limits::decode_exact(limits).ok().filter(|_| sound).ok_or(DialError::BadAnswer);
        let admitted = self.admits(&with.peer, grant).map_err(DialError::NoMember);
        let limits = match admitted.and(limits) {
            Ok(limits) => limits,
            Err(error) => {
                self.drop_dial(dial, error);
                if let Some(slot) = self.by_entity.get(&with.peer).copied()
                    && let Some(session) = self.slots[slot as usize].session.as_deref_mut()
                {
                    session.dial_failed(now);
                }
                return;
            }
        };
        let known = self.any_session(&with.peer).map(|s| (s.incarnation, s.life));
        if known.is_none() && dial.waiting.is_empty() {
            // It was to renew an association that is over or closing; nobody asked for another.
            self.indices.release(index);
            return;
        }
        // The answer is older than the association that stands: another handshake overtook it, and the
        // peer, which knows that, will not follow. Numbers alone do not say so: the peer's clock may have been set
        // back. But whatever overtook this dial was heard after it began.
        let heard = self.any_session(&with.peer).is_some_and(|session| session.was_heard_since(dial.began));
        let overtaken = known.is_some_and(|(incarnation, life)| {
            incarnation.epoch > with.incarnation.epoch || incarnation == with.incarnation && life > with.life
        });
        if overtaken && heard {
            self.indices.release(index);
            let slot = self.by_entity.get(&with.peer).copied();
            let session = slot.and_then(|slot| self.slots.get_mut(slot as usize)?.session.as_deref_mut());
            if let (Some(slot), Some(session)) = (slot, session) {
                session.dial_failed(now);
                self.wanted_by(now, slot, &dial.waiting);
                self.touched(now, slot);
            }
            return;
        }
        let joins = known == Some((with.incarnation, with.life));
        let instead = if joins {
            None
        } else if resumed {
            self.may_have_ended(&with).then(|| {
                // Only a further life is new at both ends. What stands here meanwhile is with another life of the peer.
                self.lives.ended(with.peer, with.incarnation, with.life);
                let life = known.map_or(0, |(_, life)| life + 1).max(self.record(&with.peer, None));
                (life, false)
            })
        } else {
            // This dial and one of the peer crossed, and not with the same life: one end knows an earlier incarnation of the other. What
            // began meanwhile stays; of two that are about to begin the higher life wins, as it would at the other end.
            let is_here = |peer: EntityId, incarnation: Incarnation| {
                (peer, incarnation) == (with.peer, with.incarnation)
            };
            let stands = self.any_session(&with.peer).filter(|s| is_here(s.entity, s.incarnation));
            let stands = stands.filter(|s| s.since() > dial.began).map(|s| (s.life, true));
            let begins = self.half_open.values().filter(|half| is_here(half.peer, half.incarnation));
            let begins = begins.map(|half| half.life).max().filter(|life| *life > with.life);
            stands.or(begins.map(|life| (life, false)))
        };
        if let Some(offered) = instead {
            self.indices.release(index);
            self.dial_offering(now, with.peer, alloc::vec![with.path], dial.waiting, offered);
            self.dials.get_mut(&with.peer).into_iter().for_each(|again| again.paths.clone_from(&dial.paths));
            return;
        }
        with.quiet = dial.quiet;
        let (peer, path) = (with.peer, with.path);
        // It was not told of the grant that this node has by now.
        let mut untold = self.members.as_ref().is_some_and(|members| members.is_newer(dial.began));
        let slot =
            if joins { self.join(now, with.peer, epoch) } else { self.begin(now, with, limits, epoch) };
        let Some(slot) = slot else {
            self.make_room(now);
            let error = DialError::TooMany(self.config.max_peers);
            self.events.extend(dial.waiting.into_iter().map(|dial| Event::DialFailed { dial, error }));
            return;
        };
        self.admitted(peer, grant);
        if let Some(session) = self.slots[slot as usize].session.as_deref_mut() {
            // The responder learns from this packet that its answer arrived.
            if joins {
                // Somebody named addresses, and one of them answered; or a way that is silent has another one in its place. Else a
                // silent peer that was looked for stays where it answers.
                let moves = session.way().is_some() && !path.leads_as(&session.path());
                if dial.paths.is_empty() && !moves {
                    session.proven_at(now, path);
                } else {
                    session.found_at(now, path);
                }
            }
            // It heard that an application wants it.
            session.set_quiet(session.is_quiet() && dial.quiet);
            session.announce(now);
            session.know(now, dial.paths);
            if !joins && dial.waiting.is_empty() {
                // A renewal met a peer that had forgotten: the new association is news to the application.
                self.events.push_back(connected(session, None));
            }
            // An application began to want the peer while it was being told that none did.
            untold |= joins && dial.quiet && !session.is_quiet();
        }
        self.wanted_by(now, slot, &dial.waiting);
        if untold {
            self.dial_for(now, peer, alloc::vec![path], Vec::new());
        }
        self.touched(now, slot);
    }

    fn handshake_failed(&mut self, now: Instant, id: DialId, error: DialFailure) {
        let Some(peer) = self.dials.iter().find(|(_, d)| d.handshake == id).map(|(e, _)| *e) else { return };
        let Some(dial) = self.dials.remove(&peer) else { return };
        self.drop_dial(dial, DialError::of_failure(error));
        if let Some(slot) = self.by_entity.get(&peer).copied()
            && let Some(session) = self.slots[slot as usize].session.as_deref_mut()
        {
            session.dial_failed(now);
            if matches!(error, DialFailure::Refused(_)) {
                session.disowned();
            }
            self.touched(now, slot);
        }
    }

    /// A further epoch of a living association.
    fn join(&mut self, now: Instant, peer: EntityId, epoch: NewEpoch) -> Option<u32> {
        let slot = *self.by_entity.get(&peer)?;
        self.indices.retarget(epoch.local_index, Target::Session(slot));
        let session = self.slots[slot as usize].session.as_deref_mut()?;
        session.add_epoch(now, &*self.config.ciphers, epoch);
        self.stats.epochs += 1;
        Some(slot)
    }

    /// A new association; ends the one that it replaces.
    fn begin(&mut self, now: Instant, with: Associated, limits: Limits, epoch: NewEpoch) -> Option<u32> {
        let Associated { peer, incarnation, life, path, validated, quiet } = with;
        // Whom an application wants it wants also after a restart.
        let quiet = quiet && self.any_session(&peer).is_none_or(|old| old.is_quiet());
        let before =
            self.any_session(&peer).filter(|old| path.is_relayed() && old.is_proven()).map(Session::path);
        if let Some(old) = self.by_entity.get(&peer).copied() {
            self.end(old, DownReason::Restarted);
        }
        if self.by_entity.len() >= self.config.max_peers {
            self.indices.release(epoch.local_index);
            return None;
        }
        let slot = match self.free.pop() {
            Some(slot) => slot,
            None => {
                self.slots.push(Slot {
                    generation: 0,
                    session: None,
                    ready: false,
                    hungry: false,
                    heard: false,
                    came: false,
                });
                (self.slots.len() - 1) as u32
            }
        };
        let initiated = epoch.initiated();
        // An address that this node wrote to may only have let the answer in.
        let wrote =
            self.dials.get(&peer).is_some_and(|dial| dial.paths.iter().any(|to| to.remote == path.remote));
        let came = !initiated && !wrote;
        let init = SessionInit {
            handle: Peer::new(slot, self.slots[slot as usize].generation),
            entity: peer,
            greater: self.me > peer,
            incarnation,
            life,
            limits,
            path,
            validated,
        };
        self.indices.retarget(epoch.local_index, Target::Session(slot));
        let mut session =
            Box::new(Session::new(now, self.session_config.clone(), init, self.entropy.split("session")));
        session.set_quiet(quiet);
        if let Some(before) = before {
            session.was_at(now, Path { local: None, ..before });
        }
        session.add_epoch(now, &*self.config.ciphers, epoch);
        self.stats.epochs += 1;
        self.stats.peers += 1;
        self.by_entity.insert(peer, slot);
        if !initiated {
            // A dial of our own that crossed this one is answered by it.
            match self.dials.remove(&peer) {
                Some(mut dial) => {
                    let waiting = core::mem::take(&mut dial.waiting);
                    // The peer hears the same from that dial, which goes on.
                    session.set_quiet(session.is_quiet() && is_quiet(&waiting));
                    self.events
                        .extend(in_order(&waiting).into_iter().map(|id| connected(&session, Some(id))));
                    self.dials.insert(peer, dial);
                }
                None => self.events.push_back(connected(&session, None)),
            }
        }
        self.links.came(&session);
        self.slots[slot as usize].session = Some(session);
        self.slots[slot as usize].came = came;
        Some(slot)
    }

    /// Forgets an association and says what was lost with it.
    pub(super) fn end(&mut self, slot: u32, reason: DownReason) {
        let entry = &mut self.slots[slot as usize];
        let Some(mut session) = entry.session.take() else { return };
        let reason = session.closing().unwrap_or(reason);
        let peer = Peer::new(slot, entry.generation);
        entry.generation = entry.generation.wrapping_add(1);
        self.timers.set(slot, None);
        self.free.push(slot);
        for index in session.indices() {
            self.indices.release(index);
        }
        while let Some(index) = session.pop_retired_index() {
            self.indices.release(index);
        }
        self.left.extend(session.streams.take_all().into_iter().map(|(stream, taken)| (peer, stream, taken)));
        while let Some(event) = session.streams.poll_event() {
            self.events.push_back(super::api::stream_event(peer, event, &session.streams));
        }
        let (lost, cut) = session.streams.close_all(&mut self.pool);
        let lost = super::Lost::from(lost);
        self.ended.add(session.streams.ledger());
        self.recent.retain(|s| *s != slot);
        self.links.waiting -= session.relayed_bytes();
        self.links.went(&session);
        let entity = session.entity;
        self.lives.ended(entity, session.incarnation, session.life);
        self.by_entity.remove(&entity);
        self.members.iter_mut().for_each(|members| members.forget(&entity));
        self.stats.peers -= 1;
        self.stats.lost.messages += lost.messages;
        self.stats.lost.bytes += lost.bytes;
        self.events.push_back(Event::Disconnected { peer, entity, reason, lost, cut });
        // A dial that only renewed this association has no purpose any more.
        if self.dials.get(&entity).is_some_and(|d| d.waiting.is_empty())
            && let Some(dial) = self.dials.remove(&entity)
        {
            self.drop_dial(dial, DialError::Cancelled);
        }
        self.relieve();
        if !self.stopping && reason != DownReason::Restarted {
            self.lost_relay(&entity);
        }
    }
}

/// The life of an association, from what the initiator offers and the responder has.
fn agree(offered: u64, offer_live: bool, ours: Option<u64>, record: u64) -> u64 {
    match ours {
        Some(life) if life >= offered => life,
        _ if offer_live => record.max(offered.saturating_add(1)),
        _ => record.max(offered),
    }
}

/// Applications hear of a peer that they dialled before the mesh does: else it would be somebody who came.
fn in_order(waiting: &[u64]) -> Vec<u64> {
    let (quiet, loud): (Vec<_>, Vec<_>) = waiting.iter().partition(|id| **id & OWN_ID != 0);
    [loud, quiet].concat()
}

/// Whether no application is among those who wait for a dial.
fn is_quiet(waiting: &[u64]) -> bool {
    waiting.iter().all(|id| id & OWN_ID != 0)
}

fn connected(session: &Session, dial: Option<u64>) -> Event {
    Event::Connected {
        peer: session.handle,
        entity: session.entity,
        dial,
        path: session.path(),
        cipher: session.cipher(),
        quiet: session.is_quiet(),
    }
}
