//! The one task that moves a node and its planes: datagrams in, events to ports, ports to the node,
//! datagrams out.
//!
//! **Turn order.** Due timers; at most four batches of input; events fill ports. If a port was
//! filled, the task yields once, so that the applications it woke run and their answers join the
//! same turn. Then it tells the node what applications read, and collects ports in the order in which they rang: 4, and
//! further ones until 64 associations may have something to send. It takes all calls, starts storage operations and jobs,
//! and transmits; acknowledgements ride along. When the node has nothing left to send, the next ports are collected.
//! Transmitting ends after 100 µs, counted from the collection, or when there is nothing to send; input is bounded by its
//! number, not by time. Then: set asleep, look once more, sleep.

mod closing;
mod jobs;
mod opens;
mod output;
mod planes;
mod steps;
mod streams;
mod watch;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use net_proto::identity::EntityId;
use net_proto::lane::{Both, Plane};
use net_proto::node::{Builtin, Command, DownReason, Event, Host, Input, Lost, OWN_ID, StreamError};
use net_proto::path::Path;
use net_proto::session::Peer;
use net_proto::session::aead::Cipher;
use net_proto::storage::Storage;
use net_proto::stream::{Class, StreamId};
use net_proto::time::{Duration, Instant, Reason};
use tracing::{Instrument, Span};

use crate::bell::Inbox;
use crate::expected::OWN;
use crate::hub::{
    Control, Hub, Notice, OpenedStream, PeerShared, Planes, REFUSED, Reply, StreamReport, StreamShared,
};
use crate::ports::{End, SendError, Two};
use crate::qlog::Qlog;
use crate::runtime::{Bound, Runtime, Timer, UdpRx};
use crate::trace::Recorder;
use crate::udp::{MAX_SLOTS, SLOT};
use closing::Closing;
use jobs::Jobs;
use opens::{Opening, Opens};
use output::Output;
use planes::Feeding;
use steps::Core;
use streams::{Entry, Flushing, Table};
use watch::short;

/// Most batches of input in a turn.
const MAX_BATCHES: usize = 4;
/// Ports are collected until so many associations may have something to send; further ones when the node
/// has nothing left. Where more are busy, messages gather in their ports meanwhile, and leave together.
const MAX_READY: usize = 64;
/// So many ports are collected in each turn, however many associations have something to send: nobody waits for ever.
const LEAST_PORTS: usize = 4;
/// A turn transmits no longer than this, so that other tasks of the thread run.
const MAX_TRANSMIT: Duration = Duration::from_micros(100);
/// Charged bytes that are worth telling the node when they were read of one stream; twice that of all.
const REPORTED: u64 = 8 << 10;
/// Errors in a row after which a socket is left alone for a while: phones take those of sleeping applications away.
const MAX_ERRORS: usize = 4;
/// How long.
const DEAF: Duration = Duration::from_millis(10);
/// How often the node learns the wall clock.
const WALL_EVERY: Duration = Duration::from_secs(60);

/// What the driver needs to know of the node's settings.
pub struct Settings {
    /// The node's directory: planes store in it, and its locks are kept until the node is gone.
    pub storage: Option<Box<dyn Storage>>,
    /// Records every step of the node.
    pub recorder: Option<Recorder>,
    /// Writes what happens as qlog.
    pub qlog: Option<Qlog>,
}

/// Starts the driver of a host on `runtime`: what handles of the node share with it, and the ports of Net's planes and of
/// the application's. Path socket numbers are positions in `sockets`.
pub fn start<P>(
    runtime: &Arc<dyn Runtime>,
    host: Host<Both<Builtin, P>>,
    sockets: Vec<Bound>,
    settings: Settings,
) -> (Arc<Hub>, Arc<Planes<Builtin>>, Arc<Planes<P>>)
where
    P: Plane<Cmd: Send, Event: Send> + Send + 'static,
{
    let inbox = Arc::new(Inbox::new(REPORTED * 2));
    let ours = Arc::new(Planes::new(inbox.clone()).unbounded());
    let yours = Arc::new(Planes::new(inbox.clone()));
    let hub = Arc::new(Hub::new(inbox));
    let addrs: Vec<_> = sockets.iter().map(|(sender, _)| sender.local_addr()).collect();
    let (senders, receivers) = sockets.into_iter().unzip();
    // Whatever the driver does happens in the node's span; where nobody listens, that costs nothing.
    let span = tracing::info_span!(target: "net", parent: None, "node", id = %short(host.node().me()));
    let now = runtime.now();
    let mut watcher = runtime.watcher(&addrs);
    if let Some(watcher) = &mut watcher {
        watcher.started(host.node());
    }
    let driver = Driver {
        core: Core {
            host,
            recorder: settings.recorder,
            watcher,
            qlog: settings.qlog,
            span: span.clone(),
            spans: HashMap::new(),
        },
        feeding: Feeding::new(Arc::new(Two { ours: ours.clone(), yours: yours.clone() })),
        timer: runtime.timer(),
        runtime: runtime.clone(),
        receivers,
        first_receiver: 0,
        output: Output::new(senders),
        hub: hub.clone(),
        peers: HashMap::new(),
        streams: Table::default(),
        dials: BTreeMap::new(),
        opens: Opens::default(),
        flushes: HashMap::new(),
        ports: Vec::new(),
        rung: VecDeque::new(),
        spare: Vec::new(),
        filled: Vec::new(),
        yielded: false,
        started: now,
        more: false,
        deaf_until: None,
        batches: 0,
        jobs: Jobs::new(now),
        wall_at: now,
        admitted: 0,
        lost: Lost::default(),
        closing: None,
        storage: settings.storage,
    };
    runtime.serve("net driver", Box::pin(driver.instrument(span)));
    (hub, ours, yours)
}

struct Driver<P: Plane> {
    core: Core<P>,
    feeding: Feeding<P>,
    runtime: Arc<dyn Runtime>,
    timer: Box<dyn Timer>,
    receivers: Vec<Box<dyn UdpRx>>,
    first_receiver: usize,
    output: Output,
    hub: Arc<Hub>,
    peers: HashMap<Peer, Arc<PeerShared>>,
    streams: Table,
    dials: BTreeMap<u64, Reply<Result<Arc<PeerShared>, net_proto::node::DialError>>>,
    opens: Opens,
    flushes: HashMap<u64, Flushing>,
    /// Scratch: ports that rang.
    ports: Vec<u32>,
    /// Ports to be collected, in the order in which they rang; each stands there once.
    rung: VecDeque<u32>,
    /// Memory for the next queue of a sending port.
    spare: Vec<u8>,
    /// Scratch: streams whose readers are to be woken.
    filled: Vec<u32>,
    yielded: bool,
    started: Instant,
    more: bool,
    /// A socket that gave only errors is asked again then.
    deaf_until: Option<Instant>,
    /// Batches of input so far.
    batches: u64,
    jobs: Jobs,
    wall_at: Instant,
    /// Messages that ports admitted, as far as they were collected.
    admitted: u64,
    /// Those that never reached the node. What the node lost is in its ledger, and only there.
    lost: Lost,
    closing: Option<Closing>,
    storage: Option<Box<dyn Storage>>,
}

// Nothing in it is pinned.
impl<P: Plane> Unpin for Driver<P> {}

impl<P: Plane> Future for Driver<P> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        this.hub.inbox.wake_up();
        let resumed = std::mem::take(&mut this.yielded);
        if !resumed {
            this.started = this.runtime.now();
            this.timers();
            this.more = this.receive(cx);
            if this.events(this.started) {
                this.yielded = true;
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        }
        let now = this.runtime.now();
        this.collect(now);
        this.effects(cx, now);
        this.events(now);
        let (flow, told) = this.transmit(cx, now);
        // What left may have made room on a lane, and so work for others.
        let effects = this.effects(cx, now);
        let filled = this.events(now) || told;
        this.core.worked();
        if this.closed(now) {
            return Poll::Ready(());
        }
        let busy = this.more
            || filled
            || effects
            || this.feeding.unblocked(&this.core)
            || matches!(flow, output::Flow::More)
            || (resumed && this.heard(cx))
            || {
                let next = this.next_wake(&flow);
                this.timer.poll(cx, next).is_ready()
            }
            || !this.hub.inbox.sleep(cx.waker());
        if busy {
            cx.waker().wake_by_ref();
        } else {
            this.core.flush();
        }
        Poll::Pending
    }
}

impl<P: Plane> Drop for Driver<P> {
    /// The runtime may drop the task at any time: nobody may wait for ever.
    fn drop(&mut self) {
        self.abandon();
        self.hub.close();
        self.feeding.port().close();
    }
}

impl<P: Plane> Driver<P> {
    fn timers(&mut self) {
        let now = self.started;
        if now >= self.wall_at {
            self.wall_at = now + WALL_EVERY;
            let wall = self.runtime.wall();
            self.core.handle(now, Input::Wall(wall));
        }
        if self.core.host.node().heeds_vacancies() {
            for addr in self.output.take_vacant() {
                self.core.command(now, Command::Vacant(addr));
            }
        }
        if self.core.host.poll_timeout().is_some_and(|(at, _)| at <= now) {
            self.core.handle(now, Input::Timeout);
        }
    }

    /// After a yield: takes input that came meanwhile; true if there was any. A socket wakes once, and
    /// that wake may have become one with the yield's own: whoever slept now without asking again would
    /// sleep on input until some timer fires.
    fn heard(&mut self, cx: &mut Context<'_>) -> bool {
        let before = self.batches;
        self.started = self.runtime.now();
        self.more = self.receive(cx);
        self.batches != before
    }

    /// True if there may be more input than a turn takes.
    fn receive(&mut self, cx: &mut Context<'_>) -> bool {
        let now = self.started;
        let count = self.receivers.len();
        let mut budget = MAX_BATCHES;
        self.deaf_until = None;
        for i in 0..count {
            // Another socket goes first in the next turn.
            let index = (self.first_receiver + i) % count;
            let mut errors = 0;
            loop {
                if budget == 0 {
                    self.first_receiver = (index + 1) % count;
                    return true;
                }
                let core = &mut self.core;
                match self.receivers[index].poll_recv(cx) {
                    Poll::Pending => break,
                    Poll::Ready(Ok(batch)) => batch.for_each(|from, local, ecn, data| {
                        let path =
                            Path { socket: index as u8, local, remote: net_proto::path::Remote::Udp(from) };
                        core.handle(now, Input::Datagram { path, ecn, data });
                    }),
                    // Some systems say so of a datagram that came where nobody is: it was sent, and says nothing of the
                    // socket. As many wait here as were sent, with what peers say behind them.
                    Poll::Ready(Err(error)) if came_back(&error) => {}
                    Poll::Ready(Err(error)) => {
                        tracing::debug!(%error, "receive");
                        errors += 1;
                        if errors < MAX_ERRORS {
                            continue;
                        }
                        self.deaf_until = Some(now + DEAF);
                        break;
                    }
                }
                budget -= 1;
                self.batches += 1;
            }
        }
        false
    }

    /// Hands out what the node says. True if a port was filled or an answer given.
    fn events(&mut self, now: Instant) -> bool {
        let mut woke = false;
        while let Some(event) = self.core.poll_event() {
            woke = true;
            self.event(now, event);
        }
        while let Some((peer, at)) = self.core.host.poll_heard() {
            if let Some(shared) = self.peers.get(&peer) {
                shared.set_heard(at);
            }
        }
        while let Some(event) = self.core.poll_plane_event() {
            woke = true;
            self.feeding.port().give(event);
        }
        while let Some(key) = self.filled.pop() {
            if let Some(entry) = self.streams.get(key) {
                entry.shared.rx.wake();
            }
        }
        woke
    }

    fn event(&mut self, now: Instant, event: Event) {
        match event {
            Event::Connected { peer, entity, dial, path, cipher, quiet } => {
                let shared = self.connected(peer, entity, path, cipher);
                let dial = dial.filter(|id| id & OWN_ID == 0);
                if !quiet {
                    self.wanted(&shared, dial.is_none());
                }
                if let Some(reply) = dial.and_then(|id| self.dials.remove(&id)) {
                    let _ = reply.try_send(Ok(shared));
                }
            }
            // What comes of it concerns the plane.
            Event::Dialled { .. } => {}
            Event::DialFailed { dial, error } => {
                if let Some(reply) = self.dials.remove(&dial) {
                    let _ = reply.try_send(Err(error));
                }
            }
            Event::Disconnected { peer, reason, lost, cut, .. } => {
                self.disconnected(now, peer, reason, lost, &cut)
            }
            Event::StreamReady { id, peer, stream, limit, max_message } => {
                let Some(opening) = self.opens.remove(id) else {
                    // Given up before the node answered: nobody has the stream.
                    self.core.command(now, Command::Reset { peer, stream, code: 0 });
                    self.core.command(now, Command::Stop { peer, stream, code: 0 });
                    return self.may_open(now, peer);
                };
                let bounds = (limit, max_message);
                let Some(shared) = self.insert(peer, stream, opening.label, opening.mode, bounds) else {
                    let _ = opening.reply.try_send(Err(StreamError::Gone));
                    return;
                };
                // If the caller gave up, dropping the answer closes the stream.
                let _ = opening.reply.try_send(Ok(OpenedStream::new(shared, self.hub.inbox.clone())));
                self.may_open(now, peer);
            }
            Event::StreamRefused { id, error } => {
                if !self.refused_to_open(now, id, error) {
                    self.flushed(id, Err(SendError::Closed));
                }
            }
            Event::StreamOpened { peer, stream, label, mode, limit, max_message } => {
                // Nobody accepts it any more; the peer hears the goodbye.
                if self.closing.is_some() {
                    return;
                }
                let bounds = (limit, max_message);
                // The peer says that an application wants this node by new keys, too; the stream may be faster.
                if let Some(shared) = self.peers.get(&peer).cloned() {
                    self.wanted(&shared, true);
                }
                let Some(shared) = self.insert(peer, stream, label, mode, bounds) else { return };
                if shared.label.starts_with(OWN) {
                    return match self.hub.expected.take(shared.peer.entity, &shared.label) {
                        // If he gave up, dropping the answer closes the stream.
                        Some(reply) => {
                            _ = reply.try_send(OpenedStream::new(shared, self.hub.inbox.clone()));
                        }
                        None => self.refuse(now, &shared, REFUSED),
                    };
                }
                match self.hub.streams.push(peer, shared) {
                    Ok(None) => {}
                    Ok(Some(old)) => self.streams.release(old.key),
                    Err(shared) => self.refuse(now, &shared, REFUSED),
                }
            }
            Event::Readable { peer, stream } => self.take(peer, stream),
            Event::Writable { peer, stream, limit } => {
                if let Some(stream) = self.streams.named(peer, stream) {
                    stream.tx.raise(limit);
                }
            }
            Event::Flushed { id } => {
                self.flushed(id, Ok(()));
            }
            Event::Finished { peer, stream } => {
                self.take(peer, stream);
                if let Some(stream) = self.streams.named(peer, stream) {
                    tracing::debug!(target: "net", parent: &stream.span, "finished by the peer");
                    stream.rx.end(End::Finished);
                }
            }
            Event::ResetByPeer { peer, stream, code } => {
                self.take(peer, stream);
                if let Some(stream) = self.streams.named(peer, stream) {
                    tracing::debug!(target: "net", parent: &stream.span, code, "reset by the peer");
                    stream.rx.end(End::Reset(code));
                }
            }
            Event::StoppedByPeer { peer, stream, code } => {
                if let Some(stream) = self.streams.named(peer, stream) {
                    tracing::debug!(target: "net", parent: &stream.span, code, "stopped by the peer");
                    self.end_sending(&stream, SendError::Stopped(code));
                    // If the node forgot it already, the event that says so comes next and has the count.
                    if let Some(stats) = self.core.host.node().stream_stats(peer, stream.id) {
                        self.settle(stream.key, stats.lost.messages == 0, SendError::Stopped(code));
                    }
                }
            }
            Event::StreamClosed { peer, stream, lost } => {
                self.take(peer, stream);
                let Some(shared) = self.streams.named(peer, stream) else { return };
                tracing::debug!(target: "net", parent: &shared.span, lost = lost.messages, "closed");
                let why = self.end_sending(&shared, SendError::Closed);
                shared.rx.end(End::Finished);
                self.settle(shared.key, lost.messages == 0, why);
                self.forget(now, &shared);
            }
            Event::PathChanged { peer, path } => {
                if let Some(shared) = self.peers.get(&peer) {
                    shared.set_path(path);
                    tracing::info!(target: "net", parent: self.core.span(peer), ?path, "path changed");
                    self.hub.tell(&Notice::PathChanged(shared.clone(), path));
                }
            }
            Event::Silent { peer, .. } => self.silence(peer, Notice::Silent),
            Event::Back { peer, .. } => self.silence(peer, Notice::Back),
            Event::Wanting { peer, stream } => {
                if let Some(stream) = self.streams.named(peer, stream) {
                    if let Some(entry) = self.streams.get_mut(stream.key) {
                        entry.plenty = false;
                    }
                    self.line_up(&stream);
                }
            }
            Event::MayOpen { peer, class: Class::Stream } => self.may_open(now, peer),
            Event::ReaderWanted { peer, stream } => {
                if let Some(stream) = self.streams.named(peer, stream) {
                    stream.rx.want_reader();
                    // What was read already may be what the next message needs.
                    self.report(now, &stream);
                }
            }
            Event::GrantEnds { left } => {
                tracing::warn!(target: "net", ?left, "the grant of this node ends: whoever has the root's key renews it");
                self.hub.tell(&Notice::GrantEnds(now + left));
            }
            Event::GrantRenewed => {
                tracing::info!(target: "net", "the grant of this node no longer ends soon");
                self.hub.tell(&Notice::GrantRenewed);
            }
            Event::Trouble(of) => {
                tracing::warn!(target: "net", ?of, "what the mesh finds of this node");
                self.hub.tell(&Notice::Trouble(of));
            }
            Event::Drained => {
                if let Some(closing) = &mut self.closing {
                    closing.drained();
                }
            }
            other => tracing::warn!(?other, "an event that this driver does not know"),
        }
    }

    fn silence(&mut self, peer: Peer, notice: fn(Arc<PeerShared>) -> Notice) {
        if let Some(shared) = self.peers.get(&peer) {
            let notice = notice(shared.clone());
            tracing::info!(target: "net", parent: self.core.span(peer), silent = matches!(notice, Notice::Silent(_)), "watched");
            self.hub.tell(&notice);
        }
    }

    fn connected(&mut self, peer: Peer, entity: EntityId, path: Path, cipher: Cipher) -> Arc<PeerShared> {
        if let Some(shared) = self.peers.get(&peer) {
            return shared.clone();
        }
        let shared = Arc::new(PeerShared::new(peer, entity, cipher, path, self.core.host.now()));
        self.peers.insert(peer, shared.clone());
        self.hub.up(shared.clone());
        let span = self.core.span(peer);
        tracing::info!(target: "net", parent: span, peer = ?entity, ?path, cipher = cipher.name(), "connected");
        shared
    }

    /// An application wants the peer. `accept`: the one at the other end does, so here it is somebody who came.
    fn wanted(&self, shared: &Arc<PeerShared>, accept: bool) {
        if shared.want() {
            self.hub.tell(&Notice::Connected(shared.clone()));
            if accept {
                // Full: nobody accepts peers here; they stay in the list.
                let _ = self.hub.incoming.push_over(shared.clone(), |old| old.down().is_some());
            }
        }
    }

    fn disconnected(&mut self, now: Instant, peer: Peer, reason: DownReason, lost: Lost, cut: &[StreamId]) {
        let Some(shared) = self.peers.remove(&peer) else { return };
        // Before its streams end: who learns of the end from one of them finds the peer gone too.
        shared.set_down(reason);
        let mut all = lost;
        for stream in self.streams.of(peer) {
            self.take(peer, stream.id);
            self.end_sending(&stream, SendError::Disconnected(reason));
            // As long as its stream lives, what a port dropped is told by the end of the association.
            add(&mut all, self.dropped(stream.key));
            stream.rx.end(End::Disconnected(reason));
            self.settle(stream.key, !cut.contains(&stream.id), SendError::Disconnected(reason));
            self.forget(now, &stream);
        }
        self.opens.gone(peer);
        // After its streams ended: who waited for the end finds them ended.
        shared.set_closed();
        for dropped in self.hub.gone(peer) {
            self.streams.release(dropped.key);
        }
        let span = self.core.spans.remove(&peer).unwrap_or_else(Span::none);
        tracing::info!(target: "net", parent: &span, peer = ?shared.entity, %reason, lost = all.messages, "disconnected");
        self.hub.tell(&Notice::Disconnected(shared, reason, all));
    }

    /// Sends, and collects further ports when the node has nothing left. Also whether there were events.
    fn transmit(&mut self, cx: &mut Context<'_>, now: Instant) -> (output::Flow, bool) {
        let until = now + MAX_TRANSMIT;
        let (mut now, mut told) = (now, false);
        loop {
            match self.output.transmit(&mut self.core, cx, now) {
                output::Flow::Idle if !self.collect_ports(now) => return (output::Flow::Idle, told),
                output::Flow::Idle | output::Flow::More => {}
                blocked @ output::Flow::Blocked(_) => return (blocked, told),
            }
            told |= self.events(now);
            now = self.runtime.now();
            if now >= until {
                return (output::Flow::More, told);
            }
        }
    }

    /// Collects what ports hold, then does what was asked. A flush comes after what it covers.
    fn collect(&mut self, now: Instant) {
        let mut ports = std::mem::take(&mut self.ports);
        self.hub.inbox.take_ports(&mut ports);
        let rung = self.feeding.rung(&mut ports);
        if rung != 0 {
            self.feeding.feed(&mut self.core, now, rung);
        }
        for key in ports.drain(..) {
            let Some(stream) = self.streams.get(key).map(|entry| entry.shared.clone()) else { continue };
            // What was read does not wait behind those who send.
            self.report(now, &stream);
            self.line_up(&stream);
        }
        self.ports = ports;
        for _ in 0..LEAST_PORTS {
            self.collect_next(now);
        }
        self.collect_ports(now);
        // Who gets an answer may ask again at once: that is for the next turn.
        for _ in 0..self.hub.inbox.calls() {
            if let Some(call) = self.hub.inbox.take_control() {
                self.call(now, call);
            }
        }
    }

    /// Collects ports that rang, for as many associations as send next. False: there was none.
    fn collect_ports(&mut self, now: Instant) -> bool {
        let mut any = false;
        while self.core.host.node().ready() < MAX_READY && self.collect_next(now) {
            any = true;
        }
        any
    }

    fn call(&mut self, now: Instant, call: Control) {
        match call {
            // Nothing new once the node ends: without an answer, the caller learns that.
            Control::Dial { .. } | Control::Open { .. } if self.closing.is_some() => {}
            Control::Dial { id, entity, paths, reply } => {
                self.dials.insert(id, reply);
                self.core.command(now, Command::Dial { id, entity, paths });
            }
            Control::Open { id, peer, label, mode, priority, waits, reply } => {
                self.open(now, id, Opening { peer, label, mode, priority, waits, reply });
            }
            Control::Cancel(id) => {
                if self.dials.remove(&id).is_some() {
                    self.core.command(now, Command::CancelDial { id });
                }
                self.opens.remove(id);
            }
            Control::Flush { stream, finish, reply } => self.flush(now, &stream, finish, reply),
            Control::Reset(stream, code) => {
                self.reset(now, &stream, code);
            }
            Control::Release { stream, panicked } => self.release(now, &stream, panicked),
            Control::Stop(stream, code) => {
                let (peer, stream) = (stream.peer.peer, stream.id);
                self.core.command(now, Command::Stop { peer, stream, code });
            }
            Control::Disconnect(peer, code) => {
                for stream in self.streams.of(peer) {
                    self.collect_port(now, &stream);
                }
                self.core.command(now, Command::Disconnect { peer, code });
            }
            Control::Watch(peer, within) => self.core.command(now, Command::Watch { peer, within }),
            Control::NetworkChanged => self.core.command(now, Command::NetworkChanged),
            Control::NodeStats(reply) => {
                let _ = reply.try_send(self.core.host.stats());
            }
            Control::PeerStats(peer, reply) => {
                let _ = reply.try_send(self.core.host.node().peer_stats(peer));
            }
            Control::PathStats(peer, reply) => {
                let _ = reply.try_send(self.core.host.node().path_stats(peer).collect());
            }
            Control::Streams(peer, reply) => {
                let streams = self.core.host.node().streams(peer);
                let label = |id| self.streams.named(peer, id).map(|stream| stream.label.clone());
                let report = |(id, stats)| StreamReport { id, label: label(id), stats };
                let mut streams: Vec<_> = streams.map(report).collect();
                streams.sort_unstable_by_key(|stream| stream.id);
                let _ = reply.try_send(streams);
            }
            Control::StreamStats(peer, stream, reply) => {
                let _ = reply.try_send(self.core.host.node().stream_stats(peer, stream));
            }
            Control::Ceiling(reply) => {
                let _ = reply.try_send(self.ceiling());
            }
            Control::Job(ticket, done) => self.core.handle(now, Input::Job(ticket, done)),
            Control::Shutdown(limit, reply) => self.shutdown(now, limit, reply),
        }
    }

    fn next_wake(&self, flow: &output::Flow) -> Option<Instant> {
        // Output that waits for the socket is not due.
        let node = self
            .core
            .host
            .poll_timeout()
            .filter(|(_, why)| !(matches!(flow, output::Flow::Blocked(_)) && *why == Reason::Output));
        let retry = match flow {
            output::Flow::Blocked(retry) => Some(*retry),
            _ => None,
        };
        let closing = self.closing.as_ref().map(Closing::next);
        let others = [retry, closing, self.deaf_until, self.jobs.next()];
        others.into_iter().chain([node.map(|(at, _)| at)]).flatten().min()
    }

    /// Bytes that node and driver may come to hold for the streams and peers of now.
    ///
    /// What lies in a receiving port counts in the node's windows, which it was granted from, until the
    /// association ends. A sending port and the node hold at most the send buffer between them; a growing vector may
    /// hold twice that.
    fn ceiling(&self) -> u64 {
        let send_buffer = self.core.host.node().send_buffer();
        let stream = |entry: &Entry| {
            let own = (size_of::<Entry>() + size_of::<StreamShared>() + entry.shared.label.len()) as u64;
            let sends = if entry.over { 0 } else { 2 * send_buffer };
            let left = if entry.shared.peer.down().is_some() { entry.shared.rx.held() } else { 0 };
            own + sends + left
        };
        let streams = self.streams.iter().map(stream).fold(0, u64::saturating_add);
        let peers = self.peers.len() * size_of::<PeerShared>();
        let receive = self.receivers.len() * MAX_SLOTS * SLOT;
        let ports = self.feeding.port().ceiling();
        let own = streams.saturating_add((peers + receive + output::BATCH + ports) as u64);
        self.core.host.ceiling().saturating_add(own)
    }
}

fn came_back(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionRefused)
}

fn add(sum: &mut Lost, part: Lost) {
    sum.messages += part.messages;
    sum.bytes += part.bytes;
}
