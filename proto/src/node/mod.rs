//! The node: composes the machines of one transport shard. A rule of a protocol does not belong here.
//!
//! Handshakes make sessions, indices lead datagrams to them, timers wake them, and a ready list says
//! who may have something to send. Every input is one [`Input`] value, so a recorded list of them
//! replays a node exactly.
//!
//! Call order does not matter for safety. A driver that wants no needless wake-ups handles input,
//! then calls [`Node::poll_transmit`] until it answers `None`, then sleeps until
//! [`Node::poll_timeout`].

mod api;
mod associate;
pub mod boot;
mod builtin;
mod config;
mod credit;
mod host;
mod index;
mod job;
mod lives;
mod members;
pub mod registry;
mod relay;
mod stats;
#[cfg(test)]
mod tests;
mod trace;
mod warm;

pub use crate::session::{PathStats, PeerStats};
pub use crate::stream::{StreamStats, Taken};
pub use api::{
    Command, DialError, DownReason, Event, Input, Lost, MAX_LABEL, StreamError, Transmit, Violation,
};
pub use builtin::{Builtin, BuiltinCommand, BuiltinEvent};
pub use config::{AcceptPolicy, Config, ConfigError};
pub use host::{Host, OWN_ID};
pub use index::{Steer, steer};
pub use job::{Job, JobDone};
pub use stats::{Ceiling, Drops, NodeStats};
pub use trace::{Output, Step};
pub use warm::DEPTHS;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::authority::Grant;
use crate::entropy::Entropy;
use crate::handshake::{self, HalfOpenId, Handshakes};
use crate::identity::EntityId;
use crate::path::{Path, Remote};
use crate::session::{self, Peer, Session, parse_header};
use crate::storage::Ticket;
use crate::stream::{self, Class, Pool, StreamId};
use crate::time::{Duration, Instant, Reason, WallClock, earlier};
use crate::timers::TimerHeap;

use associate::{Caller, Dial, HalfOpen};
use index::{Indices, Target};
use lives::Lives;
use members::Members;

/// Emptied chunks kept for ports, in bytes; further ones are freed.
const SPENT: usize = 16 << 20;
/// An association's place in the tables: slot, timer and its heap, entity id, ready, heard and recent lists.
const PLACE: usize = size_of::<Slot>() + 64 + 2 * size_of::<(EntityId, u32)>() + 12;
/// Ended associations that are remembered.
const LIVES: usize = 4096;
/// Labels that begin with this are lanes; applications cannot open them.
pub const RESERVED: char = '\0';

struct Slot {
    generation: u32,
    session: Option<Box<Session>>,
    /// Whether the slot is in the ready list,
    ready: bool,
    /// in the list of the hungry,
    hungry: bool,
    /// or in that of those who were heard.
    heard: bool,
    /// Whether the peer began the association, and nobody here was dialling it: so others can dial this node, too.
    came: bool,
}

/// One shard: all associations behind one socket.
pub struct Node {
    config: Config,
    session_config: Arc<session::Config>,
    me: EntityId,
    handshakes: Handshakes,
    indices: Indices,
    slots: Vec<Slot>,
    free: Vec<u32>,
    by_entity: BTreeMap<EntityId, u32>,
    dials: BTreeMap<EntityId, Dial>,
    /// Who waits for dials, in the order in which their time is over: each has all of it, whoever asked before.
    callers: VecDeque<Caller>,
    half_open: BTreeMap<HalfOpenId, HalfOpen>,
    lives: Lives,
    /// `None`: the mesh has no root, and who holds its key is a member.
    members: Option<Box<Members>>,
    links: relay::Links,
    ready: VecDeque<u32>,
    /// Slots whose peers were heard since [`Node::poll_heard`] told it.
    heard: Vec<u32>,
    timers: TimerHeap,
    events: VecDeque<Event>,
    /// What came of associations that ended, until their events were polled.
    left: Vec<(Peer, StreamId, Taken)>,
    spent: Vec<Vec<u8>>,
    /// Their capacities, summed.
    spent_bytes: usize,
    pool: Pool,
    /// Slots of associations whose peers wait for credit that was refused, in order.
    hungry: VecDeque<u32>,
    /// They are offered nothing before.
    offer_at: Instant,
    /// When credit that is not used is looked at next, and when it was last.
    call_back_at: Option<Instant>,
    called_back: Instant,
    entropy: Entropy,
    /// The wall clock, and when it was read.
    wall: Option<(Instant, WallClock)>,
    /// The ledgers of associations that ended, summed.
    ended: stream::Ledger,
    /// Sent to streams that were gone.
    refused: stream::Tally,
    /// It was shut down: from then on nobody who dials is answered.
    stopping: bool,
    /// That the last association is gone was told.
    drained: bool,
    /// Dormant peers that were asked whether they live, because there is no room for others, and when further
    /// ones may be.
    asked_for_room: Vec<Peer>,
    room_after: Instant,
    /// Slots of the most recently used associations, latest first: these keep alive quickly.
    recent: VecDeque<u32>,
    next_dial: u64,
    /// When the driver last came so late that what it then took out of its sockets may have been old.
    late_at: Instant,
    heeds_vacancies: bool,
    /// Slots whose peers may pause, and some that did: only to these does it matter that an address is vacant.
    pausing: BTreeSet<u32>,
    now: Instant,
    stats: NodeStats,
}

impl Node {
    /// A node with nobody around it. `seed` feeds every random choice; equal seeds and inputs give
    /// equal outputs.
    pub fn new(config: Config, seed: [u8; 32], now: Instant) -> Result<Self, ConfigError> {
        config.check()?;
        // Nothing is promised that could not be kept.
        let mut config = config;
        config.session.streams = config.session.streams.checked(Pool::kept(config.window_pool));
        let paths = &mut config.session.paths;
        paths.base_size = paths.base_size.min(paths.max_size);
        let me = config.identity.id();
        let meshes = config.meshes.clone();
        let mut settings = handshake::Config::new(config.identity.clone(), config.incarnation, meshes);
        settings.ciphers = config.ciphers.offered();
        let members =
            config.meshes.last().and_then(|mesh| Members::new(&mesh.id, &config.grant)).map(Box::new);
        if members.is_some() {
            (settings.grant, settings.check_grant) =
                (config.grant.clone(), Some(Grant::are_signed as handshake::CheckGrant));
        }
        // Callers hear in their time that nobody answers. New keys have to come over any path that carries an association.
        settings.dial_timeout = config.dial_timeout.max(handshake::HALF_OPEN);
        settings.cookie_after = config.cookie_after;
        // Peers that are connected are dialled, too: for new keys, or when they are silent.
        settings.dial_limit = config.max_dials.saturating_add(config.max_peers);
        Ok(Self {
            handshakes: Handshakes::new(settings, Entropy::new(&seed, "handshakes"), now),
            indices: Indices::new(config.shard, Entropy::new(&seed, "indices")),
            entropy: Entropy::new(&seed, "sessions"),
            pool: Pool::new(config.window_pool),
            hungry: VecDeque::new(),
            offer_at: now,
            call_back_at: None,
            called_back: now,
            session_config: Arc::new(config.session.clone()),
            config,
            me,
            slots: Vec::new(),
            free: Vec::new(),
            by_entity: BTreeMap::new(),
            dials: BTreeMap::new(),
            callers: VecDeque::new(),
            half_open: BTreeMap::new(),
            lives: Lives::new(LIVES),
            members,
            links: relay::Links::default(),
            ready: VecDeque::new(),
            heard: Vec::new(),
            timers: TimerHeap::new(),
            events: VecDeque::new(),
            left: Vec::new(),
            spent: Vec::new(),
            spent_bytes: 0,
            wall: None,
            ended: stream::Ledger::default(),
            refused: stream::Tally::default(),
            stopping: false,
            drained: false,
            asked_for_room: Vec::new(),
            room_after: now,
            recent: VecDeque::new(),
            next_dial: 0,
            late_at: Instant::ZERO,
            heeds_vacancies: false,
            pausing: BTreeSet::new(),
            now,
            stats: NodeStats::default(),
        })
    }

    /// Takes one input. Never fails: wire noise is counted, a caller's mistake comes back as an event.
    pub fn handle(&mut self, now: Instant, input: Input<'_>) {
        // A clock that steps back is the driver's bug; the node stays where it was.
        let now = now.max(self.now);
        self.now = now;
        match input {
            Input::Datagram { path, ecn, data } => {
                self.stats.datagrams_received += 1;
                self.stats.bytes_received += data.len() as u64;
                self.handle_datagram(now, path, ecn, data);
            }
            Input::Timeout => self.handle_timeout(now),
            Input::Job(ticket, JobDone::Handshake(done)) => {
                self.handshakes.handle_job(now, ticket, done);
                self.drain_handshakes(now);
            }
            // A plane's; a node alone has none.
            Input::Job(_, JobDone::Plane(_)) => {}
            Input::Wall(wall) => {
                self.wall = Some((now, wall));
                self.read_clock(now, &wall);
            }
            Input::Command(command) => self.handle_command(now, command),
        }
        self.review_members(now);
        self.dismiss_callers(now);
        self.note_drained();
    }

    /// A datagram of a socket, or one that others passed on.
    fn handle_datagram(&mut self, now: Instant, path: Path, ecn: crate::path::Ecn, data: &mut [u8]) {
        if data.first() != Some(&session::DATA) {
            self.handshakes.handle_datagram(now, &path, data);
            self.drain_handshakes(now);
            return;
        }
        let Some((index, counter)) = parse_header(data) else {
            self.stats.drops.malformed += 1;
            return;
        };
        match self.indices.get(index) {
            Some(Target::Session(slot)) => {
                let pool = &mut self.pool;
                let Some(session) = self.slots.get_mut(slot as usize).and_then(|s| s.session.as_deref_mut())
                else {
                    return;
                };
                let packet = session::Arrived { index, counter, path, ecn };
                if let Err(noise) = session.handle_packet(now, &packet, data, pool) {
                    self.stats.drops.count(noise);
                }
                self.touched(now, slot);
                self.take_relayed(now, slot, data);
            }
            Some(Target::HalfOpen(id)) => {
                if let Some(slot) = self.confirm(now, id, index, counter, path, data) {
                    // The association exists now; the packet is opened for good under its keys.
                    let pool = &mut self.pool;
                    if let Some(session) = self.slots[slot as usize].session.as_deref_mut() {
                        let packet = session::Arrived { index, counter, path, ecn };
                        if let Err(noise) = session.handle_packet(now, &packet, data, pool) {
                            self.stats.drops.count(noise);
                        }
                    }
                    self.touched(now, slot);
                    self.take_relayed(now, slot, data);
                }
            }
            Some(Target::Dial) | None => self.stats.drops.unknown_index += 1,
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        let late = self.timers.next().map_or(Duration::ZERO, |(at, _)| now.since(at));
        self.late_at = if late > self.config.session.keep_alive { now } else { self.late_at };
        self.handshakes.handle_timeout(now);
        self.drain_handshakes(now);
        while let Some(slot) = self.timers.pop_due(now) {
            if let Some(session) = self.slots.get_mut(slot as usize).and_then(|s| s.session.as_deref_mut()) {
                session.handle_timeout(now);
                self.touched(now, slot);
            }
        }
        self.call_back(now);
    }

    fn handle_command(&mut self, now: Instant, command: Command) {
        match command {
            Command::Dial { id, entity, paths } => self.dial(now, id, entity, paths),
            Command::CancelDial { id } => self.cancel_dial(id),
            Command::Disconnect { peer, code } => {
                self.with(now, peer, |s, _, now| s.close(now, DownReason::ClosedHere(code)));
            }
            Command::Open { id, peer, label, mode, priority } => {
                let answer = if label.starts_with(RESERVED) {
                    Err(StreamError::Reserved)
                } else {
                    self.open(peer, &label, mode, priority, Class::Stream)
                };
                match answer {
                    Err(error) => {
                        self.events.push_back(Event::StreamRefused { id, error });
                        // Who waits for a place has to hear if the peer is gone.
                        self.with(now, peer, |_, _, _| ());
                    }
                    Ok(stream) => {
                        let (limit, max_message) = self
                            .session_mut(peer)
                            .map_or((0, 0), |s| (s.streams.write_limit(stream), s.streams.max_message()));
                        self.events.push_back(Event::StreamReady { id, peer, stream, limit, max_message });
                        self.touched(now, peer.slot());
                    }
                }
            }
            Command::Send { peer, stream, chunk } => {
                let refused = match self.session_mut(peer) {
                    None => Some(chunk),
                    Some(session) => {
                        session.streams.send(stream, chunk).err().map(stream::SendError::into_chunk)
                    }
                };
                match refused {
                    None => {
                        self.note_use(peer.slot());
                        self.touched(now, peer.slot());
                    }
                    Some(chunk) => {
                        self.stats.sends_to_nobody += 1;
                        for (_, message) in stream::Messages::queued(&chunk) {
                            self.refused.messages += 1;
                            self.refused.bytes += message.len() as u64;
                        }
                    }
                }
            }
            Command::Flush { id, peer, stream } => {
                let known = self.session_mut(peer).is_some_and(|s| s.streams.flush(stream, id));
                if known {
                    self.touched(now, peer.slot());
                } else {
                    self.events.push_back(Event::StreamRefused { id, error: StreamError::Gone });
                }
            }
            // What a gone stream is told changes nothing.
            Command::Finish { peer, stream } => self.with(now, peer, |s, _, _| {
                let _ = s.streams.finish(stream);
            }),
            Command::Reset { peer, stream, code } => self.with(now, peer, |s, _, _| {
                let _ = s.streams.reset(stream, code);
            }),
            Command::Stop { peer, stream, code } => self.with(now, peer, |s, _, _| {
                let _ = s.streams.stop(stream, code);
            }),
            Command::Reading { peer, stream } => {
                self.with(now, peer, |s, pool, _| s.streams.reading(stream, pool));
            }
            Command::Consumed { peer, stream, charge } => {
                self.with(now, peer, |s, pool, now| s.consumed(now, stream, charge, pool));
            }
            Command::Watch { peer, within } => self.with(now, peer, |s, _, now| s.watch(now, 0, within)),
            Command::NetworkChanged => {
                // Who was looked for in vain may be reached now.
                self.dials.values().for_each(|dial| self.handshakes.join(now, dial.handshake, &[]));
                for slot in 0..self.slots.len() as u32 {
                    if let Some(session) = self.slots[slot as usize].session.as_deref_mut() {
                        session.network_changed(now);
                        self.touched(now, slot);
                    }
                }
            }
            Command::AddressGone(local) => {
                let sessions = self.slots.iter_mut().filter_map(|s| s.session.as_deref_mut());
                sessions.for_each(|session| session.address_gone(local));
            }
            Command::AddMesh(mesh) => {
                // A grant is for one mesh: with a root there may be several keys, but no other mesh.
                let rooted = self.members.as_ref().filter(|members| members.authority.is_rooted());
                let own = rooted.map(|members| members.authority.mesh());
                let fits = own.map_or_else(|| mesh.id.root().is_none(), |own| own == mesh.id);
                if !fits || self.handshakes.add_mesh(&mesh).is_err() {
                    self.stats.refused_meshes += 1;
                }
            }
            Command::RemoveMesh(id) => {
                let _ = self.handshakes.remove_mesh(&id);
            }
            Command::Shutdown => self.shutdown(now),
            Command::Halt => self.halt(now),
            Command::Vacant(addr) => self.vacant(now, addr),
        }
    }

    /// Whether [`Command::Vacant`] may matter: a plane has allowed a peer to pause. Until then a driver need not find such addresses.
    pub const fn heeds_vacancies(&self) -> bool {
        self.heeds_vacancies
    }

    fn allow_pause(&mut self, now: Instant, by: u8, peer: Peer, pause: Duration) {
        self.heeds_vacancies |= !pause.is_zero();
        self.with(now, peer, |session, _, _| session.allow_pause(by, pause));
        if !pause.is_zero() {
            self.pausing.insert(peer.slot());
        }
    }

    /// Anybody can have this called, so it must not cost more for each association that the node has.
    fn vacant(&mut self, now: Instant, addr: core::net::SocketAddr) {
        let (slots, mut meant) = (&mut self.slots, Vec::new());
        self.pausing.retain(|slot| {
            let session = slots.get_mut(*slot as usize).and_then(|entry| entry.session.as_deref_mut());
            let Some(session) = session.filter(|session| session.may_pause()) else { return false };
            meant.extend(session.vacant(now, addr).then_some(*slot));
            true
        });
        meant.into_iter().for_each(|slot| self.touched(now, slot));
    }

    fn shutdown(&mut self, now: Instant) {
        self.stopping = true;
        for (_, dial) in core::mem::take(&mut self.dials) {
            self.drop_dial(dial, DialError::Shutdown);
        }
        // Who is reached over others hears it over the links to them, so these end last.
        let far = self.sessions().any(|session| session.way().is_some());
        self.links.ends = far;
        self.say_goodbye(now, far);
    }

    fn halt(&mut self, now: Instant) {
        self.shutdown(now);
        self.links.ends = false;
        while let Some(id) = self.half_open.keys().next().copied() {
            self.forget_half_open(id);
        }
        for slot in 0..self.slots.len() as u32 {
            if let Some(session) = self.slots[slot as usize].session.as_deref_mut() {
                session.halt();
                self.touched(now, slot);
            }
        }
    }

    /// To all peers, or (`far`) to those that are reached over others.
    fn say_goodbye(&mut self, now: Instant, far: bool) {
        for slot in 0..self.slots.len() as u32 {
            let session = self.slots[slot as usize].session.as_deref_mut();
            if let Some(session) = session.filter(|session| !far || session.way().is_some()) {
                session.close(now, DownReason::Shutdown);
                self.touched(now, slot);
            }
        }
    }

    /// Tells once that nobody is left who has to hear a goodbye.
    fn note_drained(&mut self) {
        let is_over = self.stopping && !self.drained && self.by_entity.is_empty() && !self.awaits_any();
        if is_over {
            self.drained = true;
            self.events.push_back(Event::Drained);
        }
    }

    /// The application uses this association: its keep-alive becomes the quick one, and that of the
    /// least recently used beyond the limit the slow one. What only the mesh uses is watched anyway.
    fn note_use(&mut self, slot: u32) {
        let session = self.slots.get(slot as usize).and_then(|s| s.session.as_deref());
        if self.recent.front() == Some(&slot) || session.is_some_and(|s| s.streams.count() == 0) {
            return;
        }
        self.recent.retain(|s| *s != slot);
        self.recent.push_front(slot);
        let over = (self.recent.len() > self.config.max_active).then(|| self.recent.pop_back()).flatten();
        for (slot, favoured) in [(Some(slot), true), (over, false)] {
            let entry = slot.and_then(|s| self.slots.get_mut(s as usize));
            if let Some(session) = entry.and_then(|s| s.session.as_deref_mut()) {
                session.set_favoured(favoured);
            }
        }
    }

    /// Runs `f` on a live session and then looks at what it left.
    fn with(&mut self, now: Instant, peer: Peer, f: impl FnOnce(&mut Session, &mut Pool, Instant)) {
        let Some(slot) = self.slots.get_mut(peer.slot() as usize) else { return };
        if slot.generation != peer.generation() {
            return;
        }
        if let Some(session) = slot.session.as_deref_mut() {
            f(session, &mut self.pool, now);
            self.touched(now, peer.slot());
        }
    }

    fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.slots.iter().filter_map(|slot| slot.session.as_deref())
    }

    fn session(&self, peer: Peer) -> Option<&Session> {
        let slot = self.slots.get(peer.slot() as usize)?;
        if slot.generation != peer.generation() {
            return None;
        }
        slot.session.as_deref()
    }

    fn session_mut(&mut self, peer: Peer) -> Option<&mut Session> {
        let slot = self.slots.get_mut(peer.slot() as usize)?;
        if slot.generation != peer.generation() {
            return None;
        }
        slot.session.as_deref_mut()
    }

    /// Takes a session's events and puts it on the ready list. Called after everything that changes one.
    fn touched(&mut self, now: Instant, slot: u32) {
        self.settle(now, slot);
        if self.take_events(slot) {
            return;
        }
        let entry = &mut self.slots[slot as usize];
        if let Some(session) = entry.session.as_deref() {
            if !core::mem::replace(&mut entry.ready, true) {
                self.ready.push_back(slot);
            }
            if session.was_heard_since(now) {
                if !core::mem::replace(&mut entry.heard, true) {
                    self.heard.push(slot);
                }
                if !self.dials.is_empty() {
                    self.answer_callers(slot);
                }
            }
        }
        self.dial_if_wanted(now, slot);
    }

    /// Passes on what a session has to tell, and ends it if it is over: whether it did.
    fn take_events(&mut self, slot: u32) -> bool {
        let entry = &mut self.slots[slot as usize];
        let peer = Peer::new(slot, entry.generation);
        let Some(session) = entry.session.as_deref_mut() else { return false };
        let mut gone = None;
        let mut opened = false;
        while let Some(event) = session.poll_event() {
            match event {
                session::Event::Stream(event) => {
                    opened |= matches!(event, crate::stream::Event::Opened { .. });
                    self.events.push_back(api::stream_event(peer, event, &session.streams));
                }
                session::Event::Path(path) => self.events.push_back(Event::PathChanged { peer, path }),
                session::Event::Silent(watcher) => self.events.push_back(Event::Silent { peer, watcher }),
                session::Event::Back(watcher) => self.events.push_back(Event::Back { peer, watcher }),
                session::Event::Gone(reason) => {
                    gone = Some(reason);
                    break;
                }
            }
        }
        while let Some(index) = session.pop_retired_index() {
            self.indices.release(index);
        }
        while let Some(chunk) = session.streams.spent() {
            // A driver that never asks for them must not make them pile up.
            if self.spent_bytes.saturating_add(chunk.capacity()) <= SPENT {
                self.spent_bytes += chunk.capacity();
                self.spent.push(chunk);
            }
        }
        // What a peer does makes it favoured only while that costs nobody else its place.
        if opened && self.recent.len() < self.config.max_active {
            self.note_use(slot);
        }
        if let Some(reason) = gone {
            self.end(slot, reason);
            self.note_drained();
        }
        gone.is_some()
    }

    /// Writes the next datagrams into `buf`: one, or several of one size for one destination.
    ///
    /// `buf` must hold at least one datagram of the largest configured size; what it holds more is
    /// room for a batch. Answers `None` when nothing can leave now.
    pub fn poll_transmit(&mut self, now: Instant, buf: &mut [u8]) -> Option<Transmit> {
        let now = now.max(self.now);
        self.now = now;
        loop {
            let sent = self.next_transmit(now, buf)?;
            if let Remote::Via(way) = &sent.path.remote {
                self.send_over(now, way, &sent, buf);
                continue;
            }
            let count = sent.segment.map_or(1, |s| sent.len.div_ceil(s));
            self.stats.datagrams_sent += count as u64;
            self.stats.bytes_sent += sent.len as u64;
            return Some(sent);
        }
    }

    /// The next datagrams, whatever their path.
    fn next_transmit(&mut self, now: Instant, buf: &mut [u8]) -> Option<Transmit> {
        if let Some((path, len)) = self.handshakes.poll_transmit(now, buf) {
            return Some(Transmit { path, ecn: crate::path::Ecn::NotEct, len, segment: None, peer: None });
        }
        self.relieve();
        // Nobody is asked twice in a row while others wait.
        for _ in 0..self.ready.len() {
            let slot = self.ready.pop_front()?;
            let entry = &mut self.slots[slot as usize];
            let Some(session) = entry.session.as_deref_mut() else {
                entry.ready = false;
                continue;
            };
            let waiting = session.relayed_bytes();
            let sent = session.poll_transmit(now, buf);
            self.links.waiting -= waiting - session.relayed_bytes();
            if let Some(batch) = sent {
                self.ready.push_back(slot);
                if session.streams.has_events() {
                    self.take_events(slot);
                }
                return Some(batch);
            }
            entry.ready = false;
            self.timers.set(slot, session.poll_timeout(now));
            // What was sent last may have completed a flush or closed a stream.
            self.take_events(slot);
        }
        if core::mem::take(&mut self.links.ends) {
            self.say_goodbye(now, false);
            return self.next_transmit(now, buf);
        }
        // All that has something to say was asked: the next deadline is exact before the driver sleeps.
        self.timers.settle();
        None
    }

    /// The next event. After the last one, what came of associations that ended cannot be [taken](Node::take)
    /// any more.
    pub fn poll_event(&mut self) -> Option<Event> {
        let event = self.events.pop_front();
        if event.is_none() {
            self.left.clear();
        }
        event
    }

    /// The next heavy computation; its result comes back as [`Input::Job`].
    pub fn poll_job(&mut self) -> Option<(Ticket, Job)> {
        self.handshakes.poll_job().map(|(ticket, job)| (ticket, Job::Handshake(job)))
    }

    /// The next peer that was heard since it was told last, and when. So a driver can keep what applications may
    /// look at without asking it.
    pub fn poll_heard(&mut self) -> Option<(Peer, Instant)> {
        while let Some(slot) = self.heard.pop() {
            let Some(entry) = self.slots.get_mut(slot as usize) else { continue };
            entry.heard = false;
            if let Some(session) = entry.session.as_deref() {
                return Some((session.handle, session.last_heard()));
            }
        }
        None
    }

    /// When to call [`Node::handle`] with [`Input::Timeout`], and why. While output is queued that can
    /// leave now, this is the time of the last input.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<(Instant, Reason)> {
        if !self.ready.is_empty() || !self.events.is_empty() {
            return Some((self.now, Reason::Output));
        }
        let call_back = self.call_back_at.map(|at| (at, Reason::Credit));
        let offer = self.offer_at().map(|at| (at, Reason::Credit));
        let caller = self.callers.front().map(|caller| (caller.until, Reason::Handshake));
        let member = self.members.as_ref().and_then(|members| members.due());
        let others =
            earlier(earlier(earlier(call_back, offer), caller), member.map(|at| (at, Reason::Expiry)));
        earlier(earlier(self.handshakes.poll_timeout(), self.timers.next()), others)
    }

    /// Takes all whole messages that a stream received; it goes on with the memory of `spare`. `None` if
    /// there are none or the stream is unknown; `spare` then stays with the caller.
    pub fn take(&mut self, peer: Peer, stream: StreamId, spare: &mut Vec<u8>) -> Option<Taken> {
        let now = self.now;
        let Some(session) = self.session_mut(peer) else {
            let at = self.left.iter().position(|(of, id, _)| (*of, *id) == (peer, stream))?;
            return Some(self.left.swap_remove(at).2);
        };
        let taken = session.streams.take(stream, spare);
        self.touched(now, peer.slot());
        taken
    }

    /// How much of a stream has to be drained before its peer gets the credit that it waits for, after
    /// [`Event::ReaderWanted`]; in charged bytes. `None`: it waits for none.
    pub fn missing(&self, peer: Peer, stream: StreamId) -> Option<u64> {
        self.session(peer)?.streams.missing(stream)
    }

    /// Whether so much of a stream waits to be sent that nothing more need be collected for it: messages
    /// gather better in its port. [`Event::Wanting`] tells when that ends, unless the stream does.
    pub fn has_plenty(&self, peer: Peer, stream: StreamId) -> bool {
        self.session(peer).is_some_and(|session| session.streams.has_plenty(stream))
    }

    /// Associations that may have something to send.
    pub fn ready(&self) -> usize {
        self.ready.len()
    }

    /// A send chunk whose messages are all acknowledged, to be filled again.
    pub fn spent(&mut self) -> Option<Vec<u8>> {
        let chunk = self.spent.pop()?;
        self.spent_bytes -= chunk.capacity();
        Some(chunk)
    }

    /// What a stream may have queued beyond what was delivered, in charged bytes.
    pub fn send_buffer(&self) -> u64 {
        self.config.session.streams.send_buffer
    }

    /// Who this node is.
    pub const fn me(&self) -> EntityId {
        self.me
    }

    /// Counters of the node.
    pub fn stats(&self) -> NodeStats {
        NodeStats { handshake: *self.handshakes.drops(), ..self.stats }
    }

    /// Where every message of every [`Command::Send`] went, over all associations, ended ones included.
    /// What came for a stream that was gone counts as `closed`.
    pub fn ledger(&self) -> stream::Ledger {
        let mut sum = self.ended;
        self.slots.iter().filter_map(|s| s.session.as_deref()).for_each(|s| sum.add(s.streams.ledger()));
        sum.accepted.add(self.refused);
        sum.closed.add(self.refused);
        sum
    }

    /// Counters and measurements of one association.
    pub fn peer_stats(&self, peer: Peer) -> Option<PeerStats> {
        self.session(peer).map(|s| PeerStats { through: self.relay_of(s), ..s.stats(self.now) })
    }

    /// Measurements of every path of one association, the one in use first; nothing if it is gone.
    pub fn path_stats(&self, peer: Peer) -> impl Iterator<Item = PathStats> {
        self.session(peer).into_iter().flat_map(Session::path_stats)
    }

    /// Names and counters of the streams of one association; nothing if it is gone.
    pub fn streams(&self, peer: Peer) -> impl Iterator<Item = (StreamId, StreamStats)> {
        self.session(peer).into_iter().flat_map(|s| s.streams.list())
    }

    /// Counters of one stream.
    pub fn stream_stats(&self, peer: Peer, stream: StreamId) -> Option<StreamStats> {
        self.session(peer)?.streams.stats(stream)
    }

    /// The entity behind a handle.
    pub fn entity(&self, peer: Peer) -> Option<EntityId> {
        self.session(peer).map(|s| s.entity)
    }

    /// Whose packets come with this receiver index, as long as it leads to an association.
    pub fn owner(&self, index: u32) -> Option<Peer> {
        let Some(Target::Session(slot)) = self.indices.get(index) else { return None };
        Some(Peer::new(slot, self.slots.get(slot as usize)?.generation))
    }

    /// The live associations.
    pub fn peers(&self) -> impl Iterator<Item = (Peer, EntityId)> + '_ {
        self.by_entity.iter().filter_map(|(entity, slot)| {
            let generation = self.slots.get(*slot as usize)?.generation;
            Some((Peer::new(*slot, generation), *entity))
        })
    }

    /// Bytes that this node may come to hold for its present peers, in the worst case: the sum of
    /// [`Self::ceilings`].
    pub fn ceiling(&self) -> u64 {
        self.ceilings().total()
    }

    /// The same by what it is for. Walks over all associations.
    pub fn ceilings(&self) -> Ceiling {
        let sessions = || self.sessions();
        let places = self.slots.capacity() * PLACE;
        let chunks: usize = self.spent.iter().map(Vec::capacity).sum();
        let members = self.members.as_ref().map_or(0, |members| members.footprint());
        Ceiling {
            peers: sessions().map(Session::footprint).sum::<u64>() + places as u64,
            credit: sessions().map(Session::credit).sum(),
            pool: self.config.window_pool,
            handshakes: self.handshakes.ceiling(),
            tables: Indices::ceiling() + Lives::ceiling(LIVES) + (chunks + members) as u64,
            relayed: relay::MOST_WAITING as u64,
        }
    }

    /// Checks what must hold after every step. For tests and simulations.
    #[doc(hidden)]
    pub fn invariants(&self) {
        for slot in &self.slots {
            if let Some(session) = slot.session.as_deref() {
                session.invariants();
            }
        }
        assert!(self.by_entity.len() <= self.config.max_peers, "more peers than allowed");
        assert!(!self.drained || self.by_entity.is_empty(), "connected after the last goodbye");
        let held: usize = self.sessions().map(|session| session.indices().len()).sum();
        let led = self.dials.len() + self.half_open.len() + held;
        assert_eq!(self.indices.in_use(), led, "indices in use are not those that lead somewhere");
        let waiting: usize = self.sessions().map(Session::relayed_bytes).sum();
        assert!(waiting == self.links.waiting && waiting <= relay::MOST_WAITING, "what waits is miscounted");
        assert!(self.nicks_are_right(), "a nick leads to somebody else, or nowhere");
        let leased: u64 = self.sessions().map(|session| session.streams.leased()).sum();
        assert!(
            leased == self.pool.leased() && leased <= self.pool.total(),
            "leases are not what the pool gave"
        );
    }

    /// All that decides about credit, for whoever reads why something stood still.
    #[doc(hidden)]
    pub fn books(&self) -> Vec<alloc::string::String> {
        let pool = format!("{:?}, {} hungry", self.pool, self.hungry.len());
        let sessions =
            self.sessions().map(|session| format!("{:?}: {:?}", session.handle, session.streams.books()));
        core::iter::once(pool).chain(sessions).collect()
    }

    /// Bytes leased from the window pool; zero when nobody is connected.
    #[doc(hidden)]
    pub fn leased(&self) -> u64 {
        self.pool.leased()
    }
}
