//! Calls: a question to a named service of a peer, and its answer. `docs/protocol/calls.md` has frames and states.
//!
//! ```text
//! caller:  Call ─▶ Queued ─▶ Sent ─▶ Done         server:  Serve ─▶ Asked ─▶ Answer
//!                    ▲         └▶ Lost ─┐                     per caller: Running ─▶ Kept ─▶ forgotten
//!                    └──── back again ──┘
//! ```
//!
//! A call runs at most once in a life of its server. A node may call itself.

mod caller;
mod incoming;
mod long;
mod outgoing;
mod server;
pub mod services;
#[cfg(test)]
mod tests;
mod turns;
mod wire;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::codec::{BufferTooSmall, Wire, Writer};
use crate::identity::{EntityId, Incarnation};
use crate::lane::{Effects, Ended, Gone, In, Lane, LaneSpec, Plane, Refusal};
use crate::session::Peer;
use crate::stream::{Allowance, Mode};
use crate::time::{Instant, Reason};

use caller::Calls;
pub use caller::{REUNION, SILENCE};
use incoming::Incoming;
use long::Name;
pub use long::{LONG, MAX_COLLECTED, MAX_LONG, PATIENCE};
use outgoing::Outgoing;
pub use server::{MAX_ABSENT, MAX_ALL, MAX_HELD, MAX_KEPT, MAX_REMEMBERED};
use server::{Serving, Turn};
pub use wire::{
    Answer, Headers, MAX_BODY, MAX_HEADER, MAX_HEADERS, MAX_SERVICE, Ran, Request, Status, Trace,
};
use wire::{Frame, Subject, written};
#[doc(hidden)]
pub use wire::{Opening, check_frame, samples as frame_samples};

/// The plane's number on the wire. Compositions give it the same.
pub const KIND: u8 = 3;
/// Calls without an outcome that a node takes; one more fails with [`Failure::Full`]. Whoever calls waits before that.
pub const MAX_CALLS: usize = 1 << 16;
/// Bytes of their bodies, likewise.
pub const MAX_BYTES: usize = 16 * MAX_BODY;
/// Why a lane is closed: the long frame on it is whole, or nobody wants it any more.
const OVER: u16 = 0;
/// The other side does not keep to the protocol.
const VIOLATION: u16 = 1;
/// There is no room for the long frame now: send it again from its beginning.
const AGAIN: u16 = 2;

/// How frames travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    /// From this node to itself.
    Here,
    Lane(Lane),
}

/// Why there is no answer of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Failure {
    /// There is no association with that node. Connect first.
    #[error("there is no association with that node")]
    NotConnected,
    /// The node takes no calls at all.
    #[error("that node takes no calls")]
    Refused(Ran),
    /// The association ended before there was an answer.
    #[error("the server is gone ({0:?})")]
    Gone(Gone, Ran),
    /// The budget was over.
    #[error("there was no answer in time")]
    TimedOut(Ran),
    /// The body is longer than [`MAX_BODY`]. Nothing was sent.
    #[error("the body has {len} bytes, and a call has at most {limit} (MAX_BODY, the same at every node)")]
    TooLarge {
        /// What it has.
        len: usize,
        /// What is allowed.
        limit: usize,
    },
    /// This node has [`MAX_CALLS`] calls under way, or [`MAX_BYTES`] of bodies.
    #[error("this node has as many calls under way as it takes, {MAX_CALLS} or {MAX_BYTES} bytes")]
    Full,
    /// The name of the service has no or more than [`MAX_SERVICE`] bytes, or the headers are above [`MAX_HEADERS`]
    /// or [`MAX_HEADER`].
    #[error(
        "a name has 1 to {MAX_SERVICE} bytes, and there are at most {MAX_HEADERS} headers of {MAX_HEADER:?} bytes"
    )]
    Limit,
}

impl Failure {
    /// Whether the call had an effect.
    pub const fn ran(self) -> Ran {
        match self {
            Self::Refused(ran) | Self::Gone(_, ran) | Self::TimedOut(ran) => ran,
            Self::NotConnected | Self::TooLarge { .. } | Self::Full | Self::Limit => Ran::No,
        }
    }
}

/// What applications ask of the plane. `call` and `feed` are numbers under which answers come.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Ask a service. Answered by [`Event::Done`], always.
    Call {
        /// The caller's number.
        call: u64,
        /// Who is asked; this node itself is fine.
        to: EntityId,
        /// When the caller stops waiting.
        until: Instant,
        /// What.
        request: Request,
    },
    /// The caller waits no more: no event follows.
    Cancel {
        /// Its number.
        call: u64,
    },
    /// Answer calls of a name other than [`services::NAME`]. [`Event::Serving`] says whether it was free; then [`Event::Asked`] for each.
    Serve {
        /// The server's number.
        feed: u64,
        /// The name.
        service: String,
        /// Calls under way at a time. Others wait for their turn, for half of their time; then they hear BUSY.
        room: u32,
        /// Whether its calls may run more than once.
        repeatable: bool,
    },
    /// Take no more calls. [`Event::Retired`] says when none is under way any more.
    Retire {
        /// The server's number.
        feed: u64,
        /// Whether those that run are answered with CANCELLED, because nobody else will.
        end: bool,
    },
    /// A call is answered.
    Answer {
        /// That of [`Event::Asked`].
        ticket: u64,
        /// The answer.
        answer: Answer,
    },
    /// The server works on the call, as the caller learned in another way: from now on it may take as long as it takes.
    Begun {
        /// The caller's number.
        call: u64,
    },
}

/// What the plane tells.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Event {
    /// The outcome of a call.
    Done {
        /// The caller's number.
        call: u64,
        /// What the server said, or what is known instead.
        outcome: Result<Answer, Failure>,
    },
    /// The server of a repeatable call cannot be reached at present, and others may be asked, too. Told once, before [`Event::Done`].
    Lost {
        /// The caller's number.
        call: u64,
    },
    /// Whether calls of the name come here from now on; if not, somebody else of this node serves it.
    Serving {
        /// The server's number.
        feed: u64,
        /// Whether.
        ok: bool,
    },
    /// A call came, and runs from now on.
    Asked {
        /// The server's number.
        feed: u64,
        /// Names the call.
        ticket: u64,
        /// Who calls, proven.
        from: EntityId,
        /// When the caller stops waiting.
        until: Instant,
        /// Names and values.
        headers: Headers,
        /// Where it comes from, for tracing.
        trace: Option<Trace>,
        /// What is asked.
        body: Vec<u8>,
    },
    /// A service that was retired has no call under way: nothing more comes for it.
    Retired {
        /// The server's number.
        feed: u64,
    },
    /// The caller lost the right to this call while it ran: he was told, and nothing that is said to him now arrives. It is to be answered all
    /// the same. Of a call with items it is told after [`Event::Dropped`], too.
    Ended {
        /// The server's number.
        feed: u64,
        /// Which.
        ticket: u64,
    },
    /// Nobody waits for this call any more. It is to be answered all the same.
    Dropped {
        /// The server's number.
        feed: u64,
        /// Which.
        ticket: u64,
    },
}

/// Where frames go.
struct Out<'a> {
    fx: &'a mut dyn Effects,
    here: &'a mut VecDeque<(Vec<u8>, Vec<u8>)>,
    long: &'a mut Outgoing,
    /// To whom, if not to this node itself.
    peer: Option<Peer>,
}

impl Out<'_> {
    /// Whether a frame is to have a lane of its own.
    fn is_long(&self, way: Way, len: usize) -> bool {
        match way {
            Way::Here => false,
            Way::Lane(lane) => len > self.fx.largest(lane).map_or(LONG, |largest| largest.min(LONG)),
        }
    }

    /// Sends it when its turn comes.
    fn put_long(&mut self, name: Name) {
        if let Some(peer) = self.peer {
            self.long.push(peer, name);
        }
    }

    /// Sends a frame: `head` bytes and then the body. `false` if there is no room now.
    fn put(
        &mut self,
        way: Way,
        head: usize,
        body: &[u8],
        write: impl FnOnce(&mut Writer<'_>) -> Result<(), BufferTooSmall>,
    ) -> bool {
        self.put_as(true, way, head, body, write)
    }

    /// The same. `awaited`: a shutdown that began waits until it has arrived.
    fn put_as(
        &mut self,
        awaited: bool,
        way: Way,
        head: usize,
        body: &[u8],
        write: impl FnOnce(&mut Writer<'_>) -> Result<(), BufferTooSmall>,
    ) -> bool {
        let Way::Lane(lane) = way else {
            self.here.push_back((written(head, write), body.to_vec()));
            return true;
        };
        let len = head + body.len();
        let Some(room) = self.fx.reserve(lane, len) else { return false };
        let mut w = Writer::new(room);
        let fits = write(&mut w).and_then(|()| w.put(body)).is_ok() && w.used() == len;
        debug_assert!(fits, "a frame knows its length");
        if awaited {
            self.fx.commit(lane, len);
        } else {
            self.fx.commit_aside(lane, len);
        }
        true
    }
}

/// The plane. Starts empty: it costs nothing until somebody calls or serves.
#[derive(Debug)]
pub struct Rpc {
    me: (EntityId, Incarnation),
    calls: Calls,
    serving: Serving,
    peers: BTreeMap<EntityId, (Peer, Incarnation)>,
    names: BTreeMap<Peer, (EntityId, Incarnation)>,
    /// Lanes that this node opened, and to whom.
    opened: BTreeMap<Lane, EntityId>,
    /// Lanes to be closed, and why.
    closing: Vec<(Lane, u16)>,
    outgoing: Outgoing,
    incoming: Incoming,
    /// What this node said to itself: frames, their bodies apart.
    here: VecDeque<(Vec<u8>, Vec<u8>)>,
    /// Who had something of the last turns: the server, the caller, and which [`Part`].
    turn: (Option<EntityId>, Option<u32>, usize),
    now: Instant,
}

/// What leaves. A turn has one share for all, and where lines are fast whoever comes first would always have it.
#[derive(Clone, Copy, Debug)]
enum Part {
    Calls,
    Answers,
    Long,
}

impl Part {
    const ALL: [Self; 3] = [Self::Calls, Self::Answers, Self::Long];
}

impl Rpc {
    /// Of this node, in this life.
    pub fn new(me: EntityId, life: Incarnation) -> Self {
        Self {
            me: (me, life),
            calls: Calls::default(),
            serving: Serving::new(MAX_ALL),
            peers: BTreeMap::new(),
            names: BTreeMap::new(),
            opened: BTreeMap::new(),
            closing: Vec::new(),
            outgoing: Outgoing::default(),
            incoming: Incoming::default(),
            here: VecDeque::new(),
            turn: (None, None, 0),
            now: Instant::ZERO,
        }
    }

    /// The same with room for so many bytes of requests, and as many of answers that their callers have not got yet: at least
    /// [`MAX_HELD`], and [`MAX_ALL`] without this.
    pub fn with_room(mut self, bytes: usize) -> Self {
        self.serving.most = bytes.max(MAX_HELD);
        self
    }

    fn ask(&mut self, call: u64, to: EntityId, until: Instant, request: Request) {
        let header =
            |(name, value): &(String, Vec<u8>)| name.len() <= MAX_HEADER.0 && value.len() <= MAX_HEADER.1;
        let fits = (1..=MAX_SERVICE).contains(&request.service.len())
            && request.headers.len() <= MAX_HEADERS
            && request.headers.iter().all(header);
        let life = if to == self.me.0 { Some(self.me.1) } else { self.peers.get(&to).map(|(_, life)| *life) };
        let len = request.body.len();
        match life {
            _ if !fits => self.calls.fail(call, Failure::Limit),
            _ if len > MAX_BODY => self.calls.fail(call, Failure::TooLarge { len, limit: MAX_BODY }),
            None => self.calls.fail(call, Failure::NotConnected),
            _ if until <= self.now => self.calls.fail(call, Failure::TimedOut(Ran::No)),
            _ if self.calls.is_full() => self.calls.fail(call, Failure::Full),
            Some(life) => self.calls.ask(self.now, call, (to, life), until, request),
        }
    }

    /// The way to a server. `None`: there is no place for a lane now.
    fn way(&mut self, fx: &mut dyn Effects, to: &EntityId) -> Option<Way> {
        if let Some(way) = self.calls.way(to) {
            return Some(way);
        }
        let way = if *to == self.me.0 {
            self.serving.opened(Way::Here, None, self.me);
            Way::Here
        } else {
            let (peer, _) = *self.peers.get(to)?;
            let head = &Opening::Short.to_vec();
            let spec = LaneSpec { kind: KIND, mode: Mode::Unordered, priority: 16, head, control: false };
            let lane = fx.open(peer, &spec)?;
            self.opened.insert(lane, *to);
            Way::Lane(lane)
        };
        self.calls.opened(to, way);
        Some(way)
    }

    /// What a server (`from`), or a caller, said; `false` if he may not. `came`: when it began to come, and whether it was let in
    /// then.
    fn received(
        &mut self,
        came: (Instant, bool),
        way: Way,
        from: Option<EntityId>,
        frame: Frame<'_>,
    ) -> bool {
        match (from, frame) {
            (Some(from), Frame::Reply { seq, status, wait, headers, body }) => {
                let answer = || Answer { status, wait, headers: headers.to_owned(), body: body.into_owned() };
                self.calls.answered(self.now, &from, seq, answer);
                // If it was a repeated call, that may still be on its way.
                self.outgoing.stale = true;
                true
            }
            (Some(_), _) => false,
            (None, frame) => {
                self.outgoing.stale |= matches!(frame, Frame::Cancel { .. });
                self.serving.received(came.0, way, frame, came.1)
            }
        }
    }

    /// Lets in the long frames for which there is room. Nobody collects what is of no use.
    fn let_in(&mut self, fx: &dyn Effects) {
        while let Some((lane, frame)) = self.incoming.turn(self.now) {
            let (peer, who) = (frame.peer, self.names.get(&frame.peer));
            let turn = match (who, Subject::decode(&frame.head)) {
                (Some(who), Ok(Subject::Call(head))) => self.serving.announced(who, &head, frame.len(), fx),
                (Some((from, _)), Ok(Subject::Reply(seq))) if self.calls.body(from, seq).is_some() => {
                    Turn::Begins
                }
                (Some(_), Ok(Subject::Reply(_))) => Turn::Over,
                _ => Turn::Violation,
            };
            let why = match turn {
                Turn::Waits => {
                    self.incoming.rest(peer);
                    continue;
                }
                Turn::Begins => {
                    self.incoming.take(self.now, lane);
                    continue;
                }
                Turn::Over => OVER,
                Turn::Violation => VIOLATION,
            };
            self.incoming.closed(lane);
            self.closing.push((lane, why));
        }
    }

    /// Handles the long frames that are whole. Whether there were any: others may have room now.
    fn collect(&mut self) -> bool {
        let mut any = false;
        while let Some((lane, came)) = self.incoming.whole() {
            any = true;
            let Some(who) = self.names.get(&came.peer).copied() else { continue };
            let first = self.serving.has(&who).map(|(way, _)| way);
            let way = first.unwrap_or(Way::Lane(lane));
            let began = if planted!(BudgetRestarts) { self.now } else { came.began };
            let taken = Frame::joined(&came.head, came.body).is_ok_and(|frame| {
                let from = matches!(frame, Frame::Reply { .. }).then_some(who.0);
                // Who sends a whole often sends a change of it next. That is not to wait a round trip for credit.
                if let (None, Some(Way::Lane(first))) = (from, first) {
                    self.incoming.expected.push((first, LONG));
                }
                self.received((began, true), way, from, frame)
            });
            self.closing.push((lane, if taken { OVER } else { VIOLATION }));
        }
        any
    }

    /// Sends what there is of one kind, beginning behind who had the last turn.
    fn send(&mut self, part: Part, fx: &mut dyn Effects) {
        match part {
            Part::Calls => {
                for _ in 0..self.calls.waiting() {
                    let Some(to) = self.calls.busy(self.turn.0).filter(|_| !fx.is_spent()) else { return };
                    if self.way(fx, &to).is_none() {
                        self.calls.block(&to);
                    }
                    let peer = self.peers.get(&to).map(|(peer, _)| *peer);
                    let mut out = Out { fx, here: &mut self.here, long: &mut self.outgoing, peer };
                    self.calls.send(self.now, &to, &mut out);
                    self.turn.0 = Some(to);
                }
            }
            Part::Answers => {
                for _ in 0..self.serving.waiting() {
                    let Some(to) = self.serving.busy(self.turn.1).filter(|_| !fx.is_spent()) else { return };
                    let mut out = Out { fx, here: &mut self.here, long: &mut self.outgoing, peer: None };
                    self.serving.send(to, &mut out);
                    self.turn.1 = Some(to);
                }
            }
            Part::Long => self.outgoing.send(self.now, fx, &mut self.calls, &self.serving),
        }
    }

    /// A lane on which this node sent a long frame is over.
    fn ended(&mut self, frame: outgoing::Leaving, why: Ended) {
        match (frame.name, why) {
            // A server that says so has what it needs of it.
            (Name::Call(to, seq), Ended::ByPeer(OVER)) => self.calls.left(&to, seq),
            (Name::Call(to, seq), Ended::ByPeer(AGAIN)) => {
                self.calls.again(&to, seq);
                self.outgoing.push(frame.peer, frame.name);
            }
            (Name::Reply(..), Ended::ByPeer(AGAIN)) => self.outgoing.push(frame.peer, frame.name),
            (Name::Call(to, seq), _) => self.calls.refused(&to, seq),
            (Name::Reply(who, seq), _) => self.serving.arrived(&who, seq),
        }
    }
}

impl Plane for Rpc {
    type Cmd = Command;
    type Event = Event;

    fn handle(&mut self, now: Instant, input: In<'_>) {
        self.now = now;
        match input {
            In::Up(peer, entity, life) => {
                self.peers.insert(entity, (peer, life));
                self.names.insert(peer, (entity, life));
                self.calls.up(&entity, life);
                self.serving.up(&entity, life);
            }
            In::Down(peer, why) => {
                let Some((entity, _)) = self.names.remove(&peer) else { return };
                self.outgoing.down(peer);
                self.incoming.down(peer);
                self.serving.down(peer, matches!(why, Gone::Closed | Gone::Unwanted));
                // The newer association with the same node stays.
                if self.peers.get(&entity).is_some_and(|(current, _)| *current == peer) {
                    self.peers.remove(&entity);
                    self.opened.retain(|_, to| *to != entity);
                    self.calls.down(self.now, &entity, why);
                }
            }
            In::Opened(peer, lane, head) => match (self.names.get(&peer), Opening::decode_exact(head)) {
                (Some(who), Ok(Opening::Short)) => {
                    // Whoever has two would get no answer to what he says on the first.
                    if let Some(Way::Lane(old)) = self.serving.opened(Way::Lane(lane), Some(peer), *who) {
                        self.closing.push((old, VIOLATION));
                    }
                    self.incoming.wake(peer);
                }
                (Some(_), Ok(Opening::Long { head, body })) => {
                    self.incoming.opened(now, peer, lane, head, body);
                }
                _ => self.closing.push((lane, VIOLATION)),
            },
            In::Msg(_, lane, _, piece) if self.incoming.has(lane) => {
                if self.incoming.received(now, lane, piece) {
                    self.collect();
                } else {
                    self.incoming.closed(lane);
                    self.closing.push((lane, VIOLATION));
                }
            }
            In::Msg(_, lane, _, message) => {
                self.incoming.dealt.push((lane, message.len()));
                let from = self.opened.get(&lane).copied();
                let frame = Frame::decode(message);
                if !frame.is_ok_and(|frame| self.received((now, false), Way::Lane(lane), from, frame)) {
                    self.closing.push((lane, VIOLATION));
                }
            }
            In::Writable(lane) if self.outgoing.has(lane) => self.outgoing.writable(lane),
            In::Writable(lane) => match self.opened.get(&lane) {
                Some(to) => self.calls.writable(to),
                None => self.serving.writable(Way::Lane(lane)),
            },
            In::MayOpen(peer) => {
                if let Some((entity, _)) = self.names.get(&peer) {
                    self.calls.writable(entity);
                }
            }
            In::Closed(lane, _) if self.incoming.closed(lane).is_some() => {}
            In::Closed(lane, ended) if self.outgoing.has(lane) => {
                if let Some(frame) = self.outgoing.closed(lane) {
                    self.ended(frame, ended);
                }
            }
            In::Closed(lane, ended) => match self.opened.remove(&lane) {
                Some(to) => {
                    self.outgoing.stale = true;
                    let refused = matches!(ended, Ended::Refused(_));
                    let why = if refused { Failure::Refused(Ran::No) } else { Failure::Refused(Ran::Maybe) };
                    self.calls.closed(&to, why);
                }
                None => {
                    self.outgoing.stale = true;
                    self.serving.closed(Way::Lane(lane));
                }
            },
            In::Silent(peer) | In::Back(peer) => {
                if let Some((entity, _)) = self.names.get(&peer)
                    && self.peers.get(entity).is_some_and(|(current, _)| *current == peer)
                {
                    self.calls.heard(now, entity, matches!(input, In::Back(_)));
                }
            }
            In::Acked(..) | In::Stored(..) | In::Job(..) | In::Wall(_) | In::Unreached(_) => {}
        }
    }

    fn command(&mut self, now: Instant, command: Command) {
        self.now = now;
        match command {
            Command::Call { call, to, until, request } => self.ask(call, to, until, request),
            Command::Cancel { call } => {
                self.calls.give_up(call);
                self.outgoing.stale = true;
            }
            Command::Serve { feed, service, room, repeatable } => {
                let ok = self.serving.serve(feed, &service, room, repeatable);
                self.serving.events.push_back(Event::Serving { feed, ok });
            }
            Command::Retire { feed, end } => self.serving.retire(feed, end),
            Command::Answer { ticket, answer } => self.serving.answer(ticket, answer),
            Command::Begun { call } => self.calls.begun(call),
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.now = now;
        self.calls.expire(now);
        self.serving.expire(now, |peer| self.outgoing.fetched(peer));
        self.outgoing.stale = true;
        self.closing.extend(self.incoming.expire(now).into_iter().map(|lane| (lane, AGAIN)));
    }

    fn drain(&mut self, fx: &mut dyn Effects) {
        for (entity, within) in self.calls.watches.drain(..) {
            if let Some((peer, _)) = self.peers.get(&entity) {
                fx.watch(*peer, within);
            }
        }
        // A handler that is done may have made room, and so may a caller.
        self.let_in(fx);
        while self.collect() {
            self.let_in(fx);
        }
        loop {
            self.serving.judge(self.now, fx, |who| self.peers.contains_key(who));
            let first = self.turn.2;
            Part::ALL.iter().cycle().skip(first).take(3).for_each(|part| self.send(*part, fx));
            let Some((head, body)) = self.here.pop_front() else { break };
            if let Ok(frame) = Frame::joined(&head, body) {
                let from = matches!(frame, Frame::Reply { .. }).then_some(self.me.0);
                self.received((self.now, false), Way::Here, from, frame);
            }
        }
        self.turn.2 = if fx.is_spent() { (self.turn.2 + 1) % 3 } else { 0 };
        self.incoming.dealt.drain(..).for_each(|(lane, len)| fx.consumed(lane, len));
        self.incoming.expected.drain(..).for_each(|(lane, len)| fx.allow(lane, Allowance::Expected(len)));
        for (lane, why) in core::mem::take(&mut self.closing) {
            fx.close(lane, why);
            match self.opened.remove(&lane) {
                Some(to) => self.calls.closed(&to, Failure::Refused(Ran::Maybe)),
                None => self.serving.closed(Way::Lane(lane)),
            }
            self.outgoing.stale |= why == VIOLATION;
        }
        // Behind all that makes room for answers: nothing else may happen for a while.
        self.serving.go_on();
        self.serving.judge(self.now, fx, |who| self.peers.contains_key(who));
    }

    fn poll_event(&mut self) -> Option<Event> {
        self.calls.events.pop_front().or_else(|| self.serving.poll_event())
    }

    fn poll_timeout(&self) -> Option<(Instant, Reason)> {
        let events = !self.calls.events.is_empty() || !self.serving.events.is_empty();
        let lanes = !self.closing.is_empty() || !self.incoming.dealt.is_empty() || self.outgoing.is_busy();
        if events || lanes || self.calls.is_busy() || self.serving.is_busy() {
            return Some((self.now, Reason::Output));
        }
        let due = [self.calls.next_due(), self.serving.next_due(), self.incoming.next_due()];
        due.into_iter().flatten().min().map(|at| (at, Reason::Plane))
    }

    fn ceiling(&self) -> u64 {
        let long = self.outgoing.ceiling() + self.incoming.ceiling();
        size_of::<Self>() as u64 + self.calls.ceiling() + self.serving.ceiling() + long
    }

    fn holds(&self, _: u8) -> bool {
        true
    }

    fn leave(&mut self, now: Instant) {
        self.now = now;
        self.serving.leave_all();
    }

    fn owes(&self) -> bool {
        self.serving.owes()
    }

    fn counts_acks(&self, _: u8) -> bool {
        false
    }

    fn admit(&self, kind: u8) -> Result<(), Refusal> {
        if kind == KIND { Ok(()) } else { Err(Refusal::UnknownKind(kind)) }
    }

    fn weight(command: &Command) -> usize {
        match command {
            Command::Call { request, .. } => request.body.len() + request.service.len(),
            Command::Answer { answer, .. } => answer.body.len(),
            _ => 0,
        }
    }

    fn addressee(event: &Event) -> Option<u64> {
        Some(match event {
            Event::Done { call, .. } | Event::Lost { call } => *call,
            Event::Serving { feed, .. }
            | Event::Asked { feed, .. }
            | Event::Retired { feed }
            | Event::Ended { feed, .. }
            | Event::Dropped { feed, .. } => *feed,
        })
    }
}
