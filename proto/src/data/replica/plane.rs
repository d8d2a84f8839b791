//! Lanes between the copies of logs: one for each log and pair of nodes.
//!
//! The plane tells a [`Replicated`](super::Replicated) whom it can talk to, carries its messages, and lets only
//! nodes through that may host the log's name.
//!
//! A log that does not keep up with its messages slows their senders: its lanes get no credit back until it has [taken](Command::Taken) more.
//!
//! Silence is mutual. A node that hears nothing gets neither acknowledgements nor credit, so what its logs say stays behind their records,
//! while its questions go on arriving. So it opens a lane without a name, which waits for neither: *I do not hear you*, until that is closed.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::line::{Line, Violation};
use super::message::MAX_MESSAGE;
use crate::authority::{Pass, Right};
use crate::identity::EntityId;
use crate::lane::{Effects, Ended, In, Lane, LaneSpec, Plane, Refusal, Silence};
use crate::session::Peer;
use crate::stream::{Allowance, Mode, charge};
use crate::time::{Duration, Instant, Reason};

/// The plane's number on the wire. Compositions give it the same.
pub const KIND: u8 = 5;
/// The first byte of a lane's head; the log's name follows.
const VERSION: u8 = 15;
/// The first bytes of the head of a [second lane](super::line); the number of its link follows.
const SECOND: [u8; 2] = [VERSION, 0];
/// Most of those that a node opens to another one,
const MAX_SECOND: usize = 128;
/// and none if logs have so many lanes there: the rest of its 1,024 places is for other planes.
const CROWD: usize = 896;
/// Twice the share of the link that other lanes have.
const PRIORITY: u8 = 32;
/// Events and calls that wait for this very log may hold all of the node's pool.
const CREDIT: Allowance = Allowance::Unpooled;
/// Bytes that wait for one lane. Who is further behind gets a new one.
const MAX_QUEUED: usize = 16 << 20;
/// While messages that [weigh](Link::weight) more than this wait for a log, its lanes get no credit back, and it gets no new ones.
pub const BACKLOG: u64 = 4 << 20;
/// After a lane ended, the next one is opened so much later; after each further one twice as late, up to 6.4 s.
const RETRY: Duration = Duration::from_millis(100);
/// Round trips are looked at so often, while there is anything else to do.
const MEASURE: Duration = Duration::from_secs(1);
/// Up to so much of the silence that a log waits for is there for nodes that are busy, and is left out for one that was killed;
const PAUSE: Duration = Duration::from_secs(1);
/// but only what is beyond this, in which three questions are not all lost by chance.
const UNANSWERED: Duration = Duration::from_millis(450);

/// Why a lane is closed: the log is not open here, or there is another lane for it,
const OVER: u16 = 0;
/// the other side does not keep to the protocol,
const VIOLATION: u16 = 1;
/// or it may not host the name.
const NO_RIGHT: u16 = 2;

/// What a log asks of the plane. `seat` is the number that its events carry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The log is open here from now on.
    Open {
        /// Its number.
        seat: u64,
        /// Its name.
        name: String,
        /// A node of which nothing is heard for so long is silent; up to a second sooner if its socket is said to be gone.
        silence: Duration,
    },
    /// It wants to talk to these nodes whenever they are connected. Others may begin to talk to it, too.
    Want {
        /// Its number.
        seat: u64,
        /// The nodes; those that were named before count no more.
        nodes: BTreeSet<EntityId>,
    },
    /// Sends a message, unless that link is over.
    Send {
        /// Its number.
        seat: u64,
        /// To whom.
        to: EntityId,
        /// What [`Link::Up`] said.
        link: u64,
        /// The message.
        message: Bytes,
    },
    /// It has dealt with messages. It may gather a part of the [`BACKLOG`] before it says so.
    Taken {
        /// Its number.
        seat: u64,
        /// Their [weight](Link::weight).
        weight: u64,
    },
    /// It is closed.
    Close {
        /// Its number.
        seat: u64,
    },
}

/// What happens between a log and the copy on another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Link {
    /// They can talk, over the link with this number. Its submissions arrive in order, and so do its other messages; of each only the
    /// last ones can be lost.
    Up(u64),
    /// Not any more.
    Down,
    /// Nothing is heard of the node, or it says that it hears nothing of this one.
    Silent,
    /// They hear each other again.
    Back,
    /// The round trip to the node is this long, without queues. Told when it is known, and when it has changed much.
    Rtt(Duration),
    /// A message came.
    Came(Bytes),
    /// They cannot talk, as its program speaks this other version. Told once for each association.
    Speaks(u8),
    /// They cannot talk, as it may not host the name. Told at each attempt of this node,
    Barred,
    /// and so is that it says the same of this one.
    Refuses,
}

impl Link {
    /// What it counts towards the [`BACKLOG`], in bytes: as much as a message takes of a lane's credit, and else nothing.
    pub fn weight(&self) -> u64 {
        if let Self::Came(message) = self { charge(message.len()) } else { 0 }
    }
}

/// What the plane tells a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Event {
    /// The log's number.
    pub seat: u64,
    /// The other node.
    pub node: EntityId,
    /// What happened.
    pub what: Link,
}

#[derive(Debug)]
struct Seat {
    name: String,
    silence: Duration,
    wanted: BTreeSet<EntityId>,
    /// Connected nodes that speak another version.
    foreign: BTreeSet<EntityId>,
    /// The weight of the messages that the log was given, and has not taken.
    backlog: u64,
}

impl Seat {
    const fn is_behind(&self) -> bool {
        self.backlog > BACKLOG
    }
}

/// A node, and a log that is open here.
type Key = (EntityId, u64);

/// The plane. It costs nothing until a replicated log is opened.
#[derive(Debug)]
pub struct ReplicaPlane {
    me: EntityId,
    peers: BTreeMap<EntityId, Peer>,
    nodes: BTreeMap<Peer, EntityId>,
    seats: BTreeMap<u64, Seat>,
    names: BTreeMap<String, u64>,
    lines: BTreeMap<Key, Line>,
    lanes: BTreeMap<Lane, Key>,
    resting: BTreeSet<(Instant, Key)>,
    /// Lines for which there may be something to do,
    dirty: BTreeSet<Key>,
    /// and nodes that got a link or lost one, or that hear or are heard otherwise than before.
    changed: BTreeSet<EntityId>,
    silence: Silence<EntityId>,
    /// Who is silent, as far as logs were told.
    silent: BTreeSet<EntityId>,
    /// Of the nodes that have a link: the round trip that logs were told, and when those are looked at next.
    rtts: BTreeMap<EntityId, Option<Duration>>,
    measures: Instant,
    closing: Vec<(Lane, u16)>,
    /// Credit that lanes have yet to get back, in bytes.
    owed: BTreeMap<Lane, u64>,
    /// What logs are to hear once it was [judged](Self::judge): a message with the answer by which its sender was let in.
    news: Vec<(Event, Option<Pass>)>,
    events: VecDeque<Event>,
    /// Links so far.
    links: u64,
    /// What [`Effects::rights`] said last.
    rights: u64,
    now: Instant,
}

impl ReplicaPlane {
    /// Of this node.
    pub const fn new(me: EntityId) -> Self {
        Self {
            me,
            peers: BTreeMap::new(),
            nodes: BTreeMap::new(),
            seats: BTreeMap::new(),
            names: BTreeMap::new(),
            lines: BTreeMap::new(),
            lanes: BTreeMap::new(),
            resting: BTreeSet::new(),
            dirty: BTreeSet::new(),
            changed: BTreeSet::new(),
            silence: Silence::new(KIND, &[VERSION]),
            silent: BTreeSet::new(),
            rtts: BTreeMap::new(),
            measures: Instant::ZERO,
            closing: Vec::new(),
            owed: BTreeMap::new(),
            news: Vec::new(),
            events: VecDeque::new(),
            links: 0,
            rights: 0,
            now: Instant::ZERO,
        }
    }

    fn lines_to(&self, node: EntityId) -> impl Iterator<Item = (&Key, &Line)> {
        self.lines.range((node, 0)..=(node, u64::MAX))
    }

    fn tell(&mut self, (node, seat): Key, what: Link) {
        self.news.push((Event { seat, node, what }, None));
    }

    /// Lets logs hear what has happened, but no message of a node that may not host the name any more. Nothing tells that a grant has
    /// expired, and between two followers nothing is sent that would have it looked at.
    fn judge(&mut self, fx: &dyn Effects) {
        for (event, pass) in self.news.drain(..) {
            if pass.is_some_and(|pass| !fx.holds(&pass)) {
                self.dirty.insert((event.node, event.seat));
                let seat = self.seats.get(&event.seat);
                if seat.is_none_or(|seat| fx.may(&event.node, Right::Host, &seat.name).is_err()) {
                    continue;
                }
            }
            self.seats.get_mut(&event.seat).into_iter().for_each(|it| it.backlog += event.what.weight());
            self.events.push_back(event);
        }
    }

    /// Gives lanes their credit back, unless their log is behind.
    fn give_credit(&mut self, fx: &mut dyn Effects) {
        self.owed.retain(|lane, owed| {
            let seat = self.lanes.get(lane).and_then(|(_, seat)| self.seats.get(seat));
            let is_behind = seat.is_some_and(Seat::is_behind);
            if !is_behind {
                fx.consumed(*lane, *owed as usize);
            }
            is_behind
        });
    }

    fn up(&mut self, key: Key) {
        let Some(line) = self.lines.get_mut(&key) else { return };
        self.links += 1;
        (line.link, line.tries) = (Some(self.links), 0);
        self.tell(key, Link::Up(self.links));
        if self.silent.contains(&key.0) {
            self.tell(key, Link::Silent);
        }
        if let Some(rtt) = *self.rtts.entry(key.0).or_default() {
            self.tell(key, Link::Rtt(rtt));
        }
        self.changed.insert(key.0);
    }

    /// Forgets a line. With a code its lanes are closed, unless they are over already. Answers how often it was tried in vain.
    fn remove(&mut self, key: Key, code: Option<u16>) -> u32 {
        let Some(line) = self.lines.remove(&key) else { return 0 };
        for lane in line.lanes().filter(|lane| self.lanes.remove(lane).is_some()) {
            self.closing.extend(code.map(|code| (lane, code)));
        }
        if let Some(until) = line.rests {
            self.resting.remove(&(until, key));
        }
        if line.link.is_some() {
            self.tell(key, Link::Down);
            self.changed.insert(key.0);
        }
        line.tries
    }

    /// Ends the lanes of a line. If the node is wanted, another one is opened later.
    fn cut(&mut self, key: Key, code: u16) {
        let tries = self.remove(key, Some(code));
        if self.seats.get(&key.1).is_some_and(|seat| seat.wanted.contains(&key.0)) {
            let until = self.now + RETRY * (1u32 << tries.min(6));
            self.lines.insert(key, Line::new(None, Some(until), tries + 1));
            self.resting.insert((until, key));
        }
    }

    /// There is no association with a node any more, or another one.
    fn down(&mut self, node: EntityId) {
        for key in self.lines_to(node).map(|(key, _)| *key).collect::<Vec<_>>() {
            self.remove(key, None);
        }
        self.seats.values_mut().for_each(|seat| _ = seat.foreign.remove(&node));
        if !planted!(SilenceStays) {
            self.silence.hear(node, true);
        }
        self.closing.extend(self.silence.down(node).map(|lane| (lane, OVER)));
        self.tell_silence(node);
    }

    /// A lane is to be opened, if the node is connected and there is none.
    fn want(&mut self, key: Key) {
        if self.peers.contains_key(&key.0) {
            self.lines.entry(key).or_default();
            self.dirty.insert(key);
        }
    }

    fn opened(&mut self, peer: Peer, lane: Lane, head: &[u8]) {
        if let Some(node) = self.nodes.get(&peer).copied().filter(|_| self.silence.is_complaint(head)) {
            // Logs hear of it in the next turn: after a cut its end comes with it.
            self.silence.opened(node, lane);
            self.changed.insert(node);
            return;
        }
        if let Some(Ok(link)) = head.strip_prefix(&SECOND).map(<[u8; 8]>::try_from) {
            return self.opened_second(peer, lane, u64::from_le_bytes(link));
        }
        let name = head.get(1..).and_then(|name| core::str::from_utf8(name).ok());
        let (Some(node), Some(seat)) = (self.nodes.get(&peer), name.and_then(|name| self.names.get(name)))
        else {
            return self.closing.push((lane, OVER));
        };
        let key = (*node, *seat);
        if let Some(version) = head.first().copied().filter(|version| *version != VERSION) {
            if self.seats.get_mut(seat).is_some_and(|seat| seat.foreign.insert(key.0)) {
                self.tell(key, Link::Speaks(version));
            }
            return self.closing.push((lane, OVER));
        }
        // Where both open one, that of the smaller id stays.
        if self.me < key.0 && self.lines.get(&key).is_some_and(|line| line.is_own) {
            return self.closing.push((lane, OVER));
        }
        let tries = self.remove(key, Some(OVER));
        self.lines.insert(key, Line::new(Some(lane), None, tries));
        self.lanes.insert(lane, key);
        self.dirty.insert(key);
    }

    /// A node has opened a second lane for the link with this number, which may be over by now.
    fn opened_second(&mut self, peer: Peer, lane: Lane, link: u64) {
        let lines = self.nodes.get(&peer).map(|node| self.lines.range_mut((*node, 0)..=(*node, u64::MAX)));
        match lines.into_iter().flatten().find_map(|(key, line)| line.accept(link, lane).then_some(*key)) {
            Some(key) => {
                self.lanes.insert(lane, key);
                self.dirty.insert(key);
            }
            None => self.closing.push((lane, OVER)),
        }
    }

    fn came(&mut self, key: Key, lane: Lane, piece: &[u8]) {
        // Who accepts a lane speaks first.
        if self.lines.get(&key).is_some_and(|line| line.is_own && line.link.is_none()) {
            self.up(key);
        }
        let Some(line) = self.lines.get_mut(&key) else { return };
        match line.came(lane, piece) {
            Ok(Some(message)) => {
                self.news.push((Event { seat: key.1, node: key.0, what: Link::Came(message) }, line.pass));
            }
            // It may have been about a second lane.
            Ok(None) => _ = self.dirty.insert(key),
            Err(Violation) => self.cut(key, VIOLATION),
        }
    }

    fn closed(&mut self, key: Key, lane: Lane, how: Ended) {
        let Some(line) = self.lines.get_mut(&key) else { return };
        self.lanes.remove(&lane);
        if matches!(how, Ended::ByPeer(_)) && line.outlives(lane) {
            return;
        }
        if how == Ended::ByPeer(NO_RIGHT) && line.is_own {
            self.tell(key, Link::Refuses);
        }
        self.cut(key, OVER);
    }

    fn hear(&mut self, peer: Peer, is_heard: bool) {
        let Some(node) = self.nodes.get(&peer).copied() else { return };
        self.silence.hear(node, is_heard);
        self.changed.insert(node);
        self.tell_silence(node);
    }

    /// Tells logs whether this node and another one hear each other, if that is news.
    fn tell_silence(&mut self, node: EntityId) {
        let is_silent = self.silence.is_silent(node);
        let is_news = if is_silent { self.silent.insert(node) } else { self.silent.remove(&node) };
        if is_news {
            self.tell_all(node, &if is_silent { Link::Silent } else { Link::Back });
        }
    }

    /// Tells all logs that have a link with a node.
    fn tell_all(&mut self, node: EntityId, what: &Link) {
        let up = self.lines_to(node).filter(|(_, line)| line.link.is_some());
        for key in up.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.tell(key, what.clone());
        }
    }

    /// Tells logs of round trips that are new, or differ by an eighth and a millisecond. It has no timer: where all rest, nobody cares.
    fn measure(&mut self, fx: &dyn Effects) {
        let is_due = self.measures <= self.now;
        if is_due {
            self.measures = self.now + MEASURE;
        }
        let mut news = Vec::new();
        for (node, told) in self.rtts.iter_mut().filter(|(_, told)| is_due || told.is_none()) {
            let Some(rtt) = self.peers.get(node).and_then(|peer| fx.least_rtt(*peer)) else { continue };
            if told.is_none_or(|told| told.abs_diff(rtt) > (told / 8).max(Duration::from_millis(1))) {
                *told = Some(rtt);
                news.push((*node, rtt));
            }
        }
        news.into_iter().for_each(|(node, rtt)| self.tell_all(node, &Link::Rtt(rtt)));
    }

    /// Does what is to be done for a line: checks the right, opens or accepts its lane, and sends.
    fn serve(&mut self, fx: &mut dyn Effects, key: Key) {
        let (Some(line), Some(seat)) = (self.lines.get_mut(&key), self.seats.get(&key.1)) else { return };
        if line.rests.is_some() {
            return;
        }
        if line.lane.is_none() && !seat.wanted.contains(&key.0) {
            self.remove(key, None);
            return;
        }
        if !line.pass.as_ref().is_some_and(|pass| fx.holds(pass)) {
            let Ok(pass) = fx.may(&key.0, Right::Host, &seat.name) else {
                // Not for its own attempts, which it can make as often as it likes.
                if line.lane.is_none() {
                    self.tell(key, Link::Barred);
                }
                return self.cut(key, NO_RIGHT);
            };
            line.pass = Some(pass);
        }
        // A new link would bring new credit.
        if line.link.is_none() && seat.is_behind() {
            return;
        }
        let Some(lane) = line.lane else {
            let head = [&[VERSION], seat.name.as_bytes()].concat();
            line.lane = self.peers.get(&key.0).and_then(|peer| open(fx, *peer, &head, PRIORITY));
            line.is_own = line.lane.is_some();
            return self.lanes.extend(line.lane.map(|lane| (lane, key)));
        };
        if !line.is_own && line.link.is_none() {
            fx.allow(lane, CREDIT);
            return self.up(key);
        }
        if let Some(link) = line.wanted() {
            return self.open_second(fx, key, link);
        }
        if line.send(fx) {
            self.dirty.insert(key);
        }
    }

    /// A node wants a second lane for its link with this number.
    fn open_second(&mut self, fx: &mut dyn Effects, key: Key, link: u64) {
        let granted = self.lines_to(key.0).filter(|(_, line)| line.has_granted()).count();
        let has_place = granted < MAX_SECOND && granted + self.lines_to(key.0).count() < CROWD;
        let (head, peer) = ([&SECOND[..], &link.to_le_bytes()].concat(), self.peers.get(&key.0));
        let second = peer.filter(|_| has_place).and_then(|peer| open(fx, *peer, &head, PRIORITY / 2));
        self.lines.get_mut(&key).into_iter().for_each(|line| line.grant(second));
        self.lanes.extend(second.map(|lane| (lane, key)));
        self.dirty.insert(key);
    }

    /// One watch serves all logs that a node shares with this one.
    fn watch(&mut self, fx: &mut dyn Effects, node: EntityId) {
        let up = self.lines_to(node).filter(|(_, line)| line.link.is_some());
        let within = up.filter_map(|((_, seat), _)| Some(self.seats.get(seat)?.silence)).min();
        if within.is_none() && !planted!(SilenceStays) {
            self.rtts.remove(&node);
            self.silence.hear(node, true);
        }
        if let Some(peer) = self.peers.get(&node) {
            let silence = within.unwrap_or(Duration::ZERO);
            let pause = silence.saturating_sub(UNANSWERED).min(PAUSE);
            fx.watch(*peer, silence - pause);
            fx.allow_pause(*peer, pause);
        }
    }
}

fn open(fx: &mut dyn Effects, peer: Peer, head: &[u8], priority: u8) -> Option<Lane> {
    let lane =
        fx.open(peer, &LaneSpec { kind: KIND, mode: Mode::Reliable, priority, head, control: false })?;
    fx.allow(lane, CREDIT);
    Some(lane)
}

impl Plane for ReplicaPlane {
    type Cmd = Command;
    type Event = Event;

    fn handle(&mut self, now: Instant, input: In<'_>) {
        self.now = now;
        match input {
            In::Up(peer, node, _) => {
                if self.peers.insert(node, peer).is_some() {
                    self.down(node);
                }
                self.nodes.insert(peer, node);
                let wanting = self.seats.iter().filter(|(_, seat)| seat.wanted.contains(&node));
                for seat in wanting.map(|(seat, _)| *seat).collect::<Vec<_>>() {
                    self.want((node, seat));
                }
            }
            In::Down(peer, _) => {
                // The newer association of the same node stays.
                if let Some(node) =
                    self.nodes.remove(&peer).filter(|node| self.peers.get(node) == Some(&peer))
                {
                    self.peers.remove(&node);
                    self.down(node);
                }
            }
            In::Silent(peer) => self.hear(peer, false),
            In::Back(peer) => self.hear(peer, true),
            In::Opened(peer, lane, head) => self.opened(peer, lane, head),
            In::Msg(_, lane, _, piece) => {
                *self.owed.entry(lane).or_default() += charge(piece.len());
                if let Some(key) = self.lanes.get(&lane).copied() {
                    self.came(key, lane, piece);
                }
            }
            In::Closed(lane, how) => {
                if let Some(key) = self.lanes.get(&lane).copied() {
                    self.closed(key, lane, how);
                } else if let Some(node) = self.silence.closed(lane) {
                    self.changed.insert(node);
                    self.tell_silence(node);
                }
            }
            In::Writable(lane) => self.dirty.extend(self.lanes.get(&lane)),
            In::MayOpen(peer) => {
                if let Some(node) = self.nodes.get(&peer).copied() {
                    let waiting = self.lines_to(node).filter(|(_, line)| line.lane.is_none());
                    let waiting: Vec<Key> = waiting.map(|(key, _)| *key).collect();
                    self.dirty.extend(waiting);
                    self.changed.extend(self.silence.is_unheard(node).then_some(node));
                }
            }
            In::Acked(..) | In::Stored(..) | In::Job(..) | In::Wall(_) | In::Unreached(_) => {}
        }
    }

    fn command(&mut self, now: Instant, command: Command) {
        self.now = now;
        match command {
            Command::Open { seat, name, silence } => {
                if let Some(earlier) = self.names.get(&name).copied() {
                    self.command(now, Command::Close { seat: earlier });
                }
                self.names.insert(name.clone(), seat);
                let (wanted, foreign) = Default::default();
                self.seats.insert(seat, Seat { name, silence, wanted, foreign, backlog: 0 });
            }
            Command::Want { seat, nodes } => {
                let Some(open) = self.seats.get_mut(&seat) else { return };
                open.wanted.clone_from(&nodes);
                nodes.into_iter().for_each(|node| self.want((node, seat)));
            }
            Command::Send { seat, to, link, message } => {
                let key = (to, seat);
                let Some(line) = self.lines.get_mut(&key).filter(|line| line.link == Some(link)) else {
                    return;
                };
                line.push(link, message);
                if line.queued() > MAX_QUEUED {
                    self.cut(key, OVER);
                }
                self.dirty.insert(key);
            }
            Command::Taken { seat, weight } => {
                let Some(open) = self.seats.get_mut(&seat) else { return };
                if open.is_behind() {
                    self.dirty.extend(self.lines.keys().filter(|key| key.1 == seat));
                }
                open.backlog = open.backlog.saturating_sub(weight);
            }
            Command::Close { seat } => {
                let Some(Seat { name, .. }) = self.seats.remove(&seat) else { return };
                self.names.remove(&name);
                for key in self.lines.keys().filter(|key| key.1 == seat).copied().collect::<Vec<_>>() {
                    self.remove(key, Some(OVER));
                }
            }
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.now = now;
        while let Some((_, key)) = self.resting.first().copied().filter(|(until, _)| *until <= now) {
            self.resting.pop_first();
            if let Some(line) = self.lines.get_mut(&key) {
                line.rests = None;
                self.dirty.insert(key);
            }
        }
    }

    fn drain(&mut self, fx: &mut dyn Effects) {
        // Before the lines are served: one that has lost a message is cut in the same turn.
        self.judge(fx);
        if !self.lines.is_empty() && mem::replace(&mut self.rights, fx.rights()) != self.rights {
            self.dirty.extend(self.lines.keys());
        }
        for key in mem::take(&mut self.dirty) {
            self.serve(fx, key);
        }
        for node in mem::take(&mut self.changed) {
            self.watch(fx, node);
            let over = self.silence.complain(fx, node, self.peers.get(&node).copied());
            self.closing.extend(over.map(|lane| (lane, OVER)));
            self.tell_silence(node);
        }
        self.measure(fx);
        self.judge(fx);
        self.give_credit(fx);
        for (lane, code) in self.closing.drain(..) {
            fx.close(lane, code);
        }
    }

    fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    fn poll_timeout(&self) -> Option<(Instant, Reason)> {
        let is_done = self.dirty.is_empty() && self.changed.is_empty() && self.closing.is_empty();
        if !is_done || !self.news.is_empty() || !self.events.is_empty() {
            return Some((self.now, Reason::Output));
        }
        self.resting.first().map(|(until, _)| (*until, Reason::Plane))
    }

    fn ceiling(&self) -> u64 {
        let peers = self.peers.len() * 4 * size_of::<(EntityId, Peer)>() + self.silence.footprint();
        (size_of::<Self>() + peers) as u64 + self.lines.len() as u64 * (MAX_QUEUED + 3 * MAX_MESSAGE) as u64
    }

    fn admit(&self, kind: u8) -> Result<(), Refusal> {
        if kind == KIND { Ok(()) } else { Err(Refusal::UnknownKind(kind)) }
    }

    fn holds(&self, _: u8) -> bool {
        true
    }

    fn counts_acks(&self, _: u8) -> bool {
        false
    }

    fn weight(command: &Command) -> usize {
        if let Command::Send { message, .. } = command { message.len() } else { 0 }
    }

    fn addressee(event: &Event) -> Option<u64> {
        Some(event.seat)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::No;
    use crate::identity::Incarnation;
    use crate::lane::{Job, forge};
    use crate::storage::{StoreOp, Ticket};

    /// A node at which a grant expires: [`Effects::rights`] stays the same.
    #[derive(Default)]
    struct Here {
        has_expired: bool,
        closed: Vec<(Lane, u16)>,
        /// How many lanes without a name were opened. No others are.
        complaints: u32,
        /// The credit that was given back.
        credit: usize,
    }

    impl Effects for Here {
        fn watch_for(&mut self, _: u8, _: Peer, _: Duration) {}
        fn may(&self, _: &EntityId, _: Right, _: &str) -> Result<Pass, No> {
            if self.has_expired { Err(No::Expired) } else { Ok(Pass::FREE) }
        }
        fn holds(&self, _: &Pass) -> bool {
            !self.has_expired
        }
        fn open(&mut self, _: Peer, spec: &LaneSpec<'_>) -> Option<Lane> {
            self.complaints += u32::from(spec.control);
            spec.control.then_some(forge::lane(self.complaints, 0, KIND))
        }
        fn largest(&self, _: Lane) -> Option<usize> {
            None
        }
        fn reserve(&mut self, _: Lane, _: usize) -> Option<&mut [u8]> {
            None
        }
        fn commit(&mut self, _: Lane, _: usize) -> u64 {
            0
        }
        fn close(&mut self, lane: Lane, code: u16) {
            self.closed.push((lane, code));
        }
        fn consumed(&mut self, _: Lane, len: usize) {
            self.credit += len;
        }
        fn store(&mut self, _: Ticket, _: StoreOp) {}
        fn job(&mut self, _: Ticket, _: Job) {}
    }

    fn heard(plane: &mut ReplicaPlane, here: &mut Here) -> Vec<Link> {
        plane.drain(here);
        core::iter::from_fn(|| plane.poll_event()).map(|event| event.what).collect()
    }

    #[test]
    fn a_log_hears_once_for_each_association_that_a_node_speaks_another_version() {
        let now = Instant::ZERO;
        let (mut plane, mut here) = (ReplicaPlane::new(EntityId([1; 32])), Here::default());
        plane.command(now, Command::Open { seat: 1, name: "orders".into(), silence: PAUSE });
        for peer in [forge::peer(1, 1), forge::peer(2, 1)] {
            let lanes = [0, 1].map(|number| forge::lane(number, 0, KIND));
            plane.handle(now, In::Up(peer, EntityId([2; 32]), Incarnation { epoch: 1, random: 0 }));
            lanes.iter().for_each(|lane| plane.handle(now, In::Opened(peer, *lane, b"\x01orders")));
            assert_eq!(heard(&mut plane, &mut here), [Link::Speaks(1)]);
            assert_eq!(mem::take(&mut here.closed), lanes.map(|lane| (lane, OVER)));
        }
    }

    /// Also if it closes the lane right behind its message.
    #[test]
    fn a_log_hears_nothing_of_a_node_whose_grant_has_expired() {
        for closes in [false, true] {
            let (now, peer, lane) = (Instant::ZERO, forge::peer(1, 1), forge::lane(0, 0, KIND));
            let (mut plane, mut here) = (ReplicaPlane::new(EntityId([1; 32])), Here::default());
            plane.handle(now, In::Up(peer, EntityId([2; 32]), Incarnation { epoch: 1, random: 0 }));
            plane.command(now, Command::Open { seat: 1, name: "orders".into(), silence: PAUSE });
            plane.handle(now, In::Opened(peer, lane, b"\x0forders"));
            assert_eq!(heard(&mut plane, &mut here), [Link::Up(1)]);
            plane.handle(now, In::Msg(peer, lane, 0, b"\0one"));
            assert_eq!(heard(&mut plane, &mut here), [Link::Came(Bytes::from_static(b"one"))]);

            here.has_expired = true;
            plane.handle(now, In::Msg(peer, lane, 0, b"\0two"));
            if closes {
                plane.handle(now, In::Closed(lane, Ended::ByPeer(OVER)));
            }
            assert_eq!(heard(&mut plane, &mut here), [Link::Down]);
            assert_eq!(here.closed.pop(), (!closes).then_some((lane, NO_RIGHT)));
        }
    }

    #[test]
    fn a_second_lane_belongs_to_one_link_which_ends_only_with_the_first_lane() {
        let (now, peer, to) = (Instant::ZERO, forge::peer(1, 1), EntityId([2; 32]));
        let (mut plane, mut here) = (ReplicaPlane::new(EntityId([1; 32])), Here::default());
        let lanes = [0, 1, 2, 3].map(|number| forge::lane(number, 0, KIND));
        let second = |link: u64| [&SECOND[..], &link.to_le_bytes()].concat();
        plane.handle(now, In::Up(peer, to, Incarnation { epoch: 1, random: 0 }));
        plane.command(now, Command::Open { seat: 1, name: "orders".into(), silence: PAUSE });
        for (link, lane) in [(1, lanes[0]), (2, lanes[1])] {
            plane.handle(now, In::Opened(peer, lane, b"\x0forders"));
            assert_eq!(heard(&mut plane, &mut here).pop(), Some(Link::Up(link)));
            let message = alloc::vec![10; 1 << 20].into();
            plane.command(now, Command::Send { seat: 1, to, link, message });
        }
        plane.handle(now, In::Opened(peer, lanes[2], &second(1)));
        plane.handle(now, In::Opened(peer, lanes[3], &second(2)));
        plane.handle(now, In::Closed(lanes[3], Ended::ByPeer(OVER)));
        plane.handle(now, In::Msg(peer, lanes[1], 0, b"\0bye"));
        assert_eq!(heard(&mut plane, &mut here), [Link::Came(Bytes::from_static(b"bye"))]);
        assert_eq!(here.closed, [(lanes[0], OVER), (lanes[2], OVER)]);
    }

    #[test]
    fn lanes_get_no_credit_back_while_their_log_is_behind() {
        const FIT: usize = BACKLOG as usize / 64;
        for ending in [Command::Taken { seat: 1, weight: 2 * 64 }, Command::Close { seat: 1 }] {
            let (now, peer) = (Instant::ZERO, forge::peer(1, 1));
            let (mut plane, mut here) = (ReplicaPlane::new(EntityId([1; 32])), Here::default());
            let [orders, other] = [0, 1].map(|number| forge::lane(number, 0, KIND));
            plane.handle(now, In::Up(peer, EntityId([2; 32]), Incarnation { epoch: 1, random: 0 }));
            for (seat, name, lane) in [(1, "orders", orders), (2, "other", other)] {
                plane.command(now, Command::Open { seat, name: name.into(), silence: PAUSE });
                plane.handle(now, In::Opened(peer, lane, &[&[VERSION], name.as_bytes()].concat()));
            }
            plane.drain(&mut here);
            let mut credit_after = |lane, count| {
                (0..count).for_each(|_| plane.handle(now, In::Msg(peer, lane, 0, b"\0one")));
                plane.drain(&mut here);
                mem::take(&mut here.credit) / 64
            };
            assert_eq!(
                [credit_after(orders, FIT), credit_after(orders, 2), credit_after(other, 3)],
                [FIT, 0, 3]
            );
            plane.command(now, ending);
            plane.drain(&mut here);
            assert_eq!(here.credit, 2 * 64);
        }
    }

    #[test]
    fn a_log_that_is_behind_gets_a_new_link_only_when_it_has_taken_more() {
        let (now, peer) = (Instant::ZERO, forge::peer(1, 1));
        let (mut plane, mut here) = (ReplicaPlane::new(EntityId([1; 32])), Here::default());
        let [first, second] = [0, 1].map(|number| forge::lane(number, 0, KIND));
        plane.handle(now, In::Up(peer, EntityId([2; 32]), Incarnation { epoch: 1, random: 0 }));
        plane.command(now, Command::Open { seat: 1, name: "orders".into(), silence: PAUSE });
        plane.handle(now, In::Opened(peer, first, b"\x0forders"));
        plane.drain(&mut here);
        (0..5).for_each(|_| plane.handle(now, In::Msg(peer, first, 0, &alloc::vec![0; 1_000_000])));
        let weight = heard(&mut plane, &mut here).iter().map(Link::weight).sum();
        plane.handle(now, In::Opened(peer, second, b"\x0forders"));
        assert_eq!(heard(&mut plane, &mut here), [Link::Down]);
        plane.command(now, Command::Taken { seat: 1, weight });
        assert_eq!(heard(&mut plane, &mut here), [Link::Up(2)]);
    }

    #[test]
    fn the_pause_before_a_new_lane_is_short_again_after_one_has_worked() {
        let (now, peer, node) = (Instant::ZERO, forge::peer(1, 1), EntityId([2; 32]));
        let (mut plane, mut here) = (ReplicaPlane::new(EntityId([1; 32])), Here::default());
        plane.handle(now, In::Up(peer, node, Incarnation { epoch: 1, random: 0 }));
        plane.command(now, Command::Open { seat: 1, name: "orders".into(), silence: PAUSE });
        plane.command(now, Command::Want { seat: 1, nodes: [node].into() });
        for (number, works, factor) in [(0, false, 1), (1, false, 2), (2, false, 4), (3, true, 1)] {
            let lane = forge::lane(number, 0, KIND);
            plane.handle(now, In::Opened(peer, lane, b"\x0forders"));
            if works {
                assert_eq!(heard(&mut plane, &mut here), [Link::Up(1)]);
            }
            plane.handle(now, In::Closed(lane, Ended::ByPeer(OVER)));
            heard(&mut plane, &mut here);
            assert_eq!(plane.poll_timeout(), Some((now + RETRY * factor, Reason::Plane)));
        }
    }

    #[test]
    fn a_node_that_closes_the_lane_without_a_name_gets_another_one_while_it_is_not_heard() {
        let (now, peer) = (Instant::ZERO, forge::peer(1, 1));
        let (mut plane, mut here) = (ReplicaPlane::new(EntityId([1; 32])), Here::default());
        plane.handle(now, In::Up(peer, EntityId([2; 32]), Incarnation { epoch: 1, random: 0 }));
        plane.command(now, Command::Open { seat: 1, name: "orders".into(), silence: PAUSE });
        plane.handle(now, In::Opened(peer, forge::lane(0, 0, KIND), b"\x0forders"));
        assert_eq!(heard(&mut plane, &mut here), [Link::Up(1)]);
        plane.handle(now, In::Silent(peer));
        assert_eq!((heard(&mut plane, &mut here), here.complaints), ([Link::Silent].into(), 1));
        plane.handle(now, In::Closed(forge::lane(1, 0, KIND), Ended::ByPeer(OVER)));
        assert_eq!((heard(&mut plane, &mut here), here.complaints), (Vec::new(), 2));
        plane.handle(now, In::Back(peer));
        assert_eq!(heard(&mut plane, &mut here), [Link::Back]);
        assert_eq!(here.closed, [(forge::lane(2, 0, KIND), OVER)]);
    }
}
