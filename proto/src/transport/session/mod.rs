//! Sessions: an association with one peer, its epochs of keys, its packets and frames.
//!
//! The states, frames and timers are on `docs/protocol/session.md`. This module owns the children
//! (streams, recovery, paths) and is the only place where they meet.

pub mod aead;
mod epoch;
mod frame;
mod known;
mod liveness;
mod receive;
mod records;
mod relay;
mod stats;
mod transmit;

pub(crate) use receive::leading_response;

pub use epoch::{DATA, HEADER, KeyLimits, NewEpoch, OVERHEAD, parse_header};
pub use frame::{Close, Extension};
pub use known::Search;
pub use receive::Arrived;
pub use relay::{Arrival, RelayHead};
pub(crate) use relay::{GONE, RELAY};
pub use stats::{Noise, PathStats, PeerStats};
pub use transmit::Batch;

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::bounded::{Few, Rare, ReplayWindow};
use crate::congestion::RttMemory;
use crate::entropy::Entropy;
use crate::identity::{EntityId, Incarnation};
use crate::path::{self, Path, PathEvent, PathId, Paths, Remote};
use crate::recovery::{AckTracker, Algorithm, Fate, PathRecovery, Recovery, Timeout};
use crate::stream::{self, Demand, Limits, Pool, StreamId, Streams};
use crate::time::{Duration, Instant, Reason, earlier, nanos};

use aead::{Cipher, CipherSuite};
use epoch::Epochs;
use liveness::Watches;
use records::{Record, Records, SpareRecords};

/// Challenges remembered that came first over another path than the one in use; the oldest goes first.
const MAX_ASKED: usize = 4;
/// An association that was dormant for so long keeps of its path the round-trip time only. What a window was
/// worth is no longer true by then.
const PATH_REST: Duration = Duration::from_secs(10);
/// Looks, a second apart, after which a peer that is not heard keeps no credit that a reader waits for. Who answers
/// has as long.
const CREDIT_LOOKS: u8 = 10;
/// After so many probe timeouts in a row the path is asked whether it still leads to the peer.
const IN_VAIN: u32 = 5;
/// The longest acknowledgement of one range, in a packet.
const LEAST_ACK: usize = OVERHEAD + 50;

/// A generation-checked handle to an association. Only a proven session makes one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Peer {
    slot: u32,
    generation: u32,
}

impl Peer {
    pub(crate) const fn new(slot: u32, generation: u32) -> Self {
        Self { slot, generation }
    }

    /// Index into the node's table; small, reused after the generation moved on.
    pub const fn slot(self) -> u32 {
        self.slot
    }

    /// Which use of the slot.
    pub const fn generation(self) -> u32 {
        self.generation
    }
}

/// Why an association ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
#[non_exhaustive]
pub enum DownReason {
    /// This side closed it.
    #[error("closed here with code {0}")]
    ClosedHere(u16),
    /// The peer closed it.
    #[error("closed by the peer with code {0}")]
    ClosedByPeer(u16),
    /// Nothing came for too long, and dialling again did not help.
    #[error("the peer could not be reached any more")]
    Unreachable,
    /// The peer restarted or forgot: a new association replaces this one.
    #[error("the peer restarted or forgot this association")]
    Restarted,
    /// The peer broke the protocol.
    #[error("the peer broke the protocol: {0}")]
    Violation(Violation),
    /// The node shuts down.
    #[error("the node shuts down")]
    Shutdown,
}

/// How an authenticated peer broke the protocol. The association is closed with this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
#[non_exhaustive]
pub enum Violation {
    /// A frame could not be decoded.
    #[error("a malformed frame")]
    Frame = 1,
    /// An unknown frame that may not be ignored.
    #[error("an unknown critical frame")]
    UnknownCritical,
    /// More data than the window allowed.
    #[error("more than the window allowed")]
    FlowControl,
    /// More streams than allowed, or a stream id of the wrong side.
    #[error("a stream that may not exist")]
    StreamLimit,
    /// Data behind the end of a stream, or two different ends.
    #[error("a stream that does not end where it said")]
    FinalSize,
    /// An acknowledgement of a packet that was never sent.
    #[error("an acknowledgement of what was not sent")]
    Acknowledgement,
    /// A message longer than allowed.
    #[error("a message above the limit")]
    MessageTooLarge,
    /// Credit that was called back, and neither used nor returned in time.
    #[error("credit that was called back and kept")]
    CreditKept,
}

impl From<stream::Violation> for Violation {
    fn from(v: stream::Violation) -> Self {
        match v {
            stream::Violation::Frame => Self::Frame,
            stream::Violation::FlowControl => Self::FlowControl,
            stream::Violation::StreamLimit => Self::StreamLimit,
            stream::Violation::FinalSize => Self::FinalSize,
            stream::Violation::MessageTooLarge => Self::MessageTooLarge,
            stream::Violation::CreditKept => Self::CreditKept,
        }
    }
}

/// Settings of a session; the node's configuration has them all.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Config {
    /// When keys are renewed.
    pub keys: KeyLimits,
    /// PING this long after the last packet, while in use.
    pub keep_alive: Duration,
    /// Dead after this long without a packet, while in use; at least 4 RTT.
    pub dead_after: Duration,
    /// The same while dormant: only a dial tells whether the peer is still there.
    pub dormant_dead_after: Duration,
    /// A dead association is dialled for this long before it is given up.
    pub give_up_after: Duration,
    /// Datagram sizes and ECN.
    pub paths: path::Config,
    /// Windows, stream counts, message sizes.
    pub streams: stream::Config,
    /// Congestion control of new paths.
    pub congestion: Algorithm,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            keys: KeyLimits::default(),
            keep_alive: Duration::from_millis(1500),
            dead_after: Duration::from_millis(4500),
            dormant_dead_after: Duration::from_secs(300),
            give_up_after: Duration::from_secs(30),
            paths: path::Config::default(),
            streams: stream::Config::default(),
            congestion: Algorithm::default(),
        }
    }
}

/// With whom a session is, and how it begins.
pub struct SessionInit {
    /// Its handle.
    pub handle: Peer,
    /// Proven identity of the peer.
    pub entity: EntityId,
    /// Whether our entity id is the greater.
    pub greater: bool,
    /// The peer's incarnation.
    pub incarnation: Incarnation,
    /// Which association between these two incarnations.
    pub life: u64,
    /// What the peer allows us.
    pub limits: Limits,
    /// The path of the handshake.
    pub path: Path,
    /// Whether the peer is proven to be there: it answered something that was sent there.
    pub validated: bool,
}

/// What a session tells its node.
pub enum Event {
    /// Something about a stream.
    Stream(stream::Event),
    /// Another path is used.
    Path(Path),
    /// Whoever watches the peer under this number hears that it is silent,
    Silent(u8),
    /// or that it is back.
    Back(u8),
    /// The session is over; it must be dropped.
    Gone(DownReason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Up,
    /// Nothing came for too long: the peer is dialled until then.
    Dead {
        until: Instant,
    },
    /// CLOSE was sent; when to stop repeating it.
    Closing {
        reason: DownReason,
        until: Instant,
        next: Option<Instant>,
        left: u8,
    },
    Gone(DownReason),
}

/// One association.
pub struct Session {
    /// Its handle.
    pub handle: Peer,
    /// Proven identity of the peer.
    pub entity: EntityId,
    /// The peer's incarnation.
    pub incarnation: Incarnation,
    /// Which association between these two incarnations.
    pub life: u64,
    /// Its streams.
    pub streams: Streams,
    state: State,
    config: Arc<Config>,
    epochs: Epochs,
    replay: ReplayWindow,
    recovery: Recovery<Records>,
    spare_records: SpareRecords,
    acks: AckTracker,
    paths: Paths,
    /// Counters and challenges that may come again over the path in use.
    asked: Few<(u64, [u8; 8]), MAX_ASKED>,
    /// Datagrams of others; most sessions never carry any.
    relayed: Option<Box<relay::Queue>>,
    /// Round-trip time and congestion of each path in `paths`; none while it is dormant for long.
    on_path: Vec<PathRecovery>,
    /// The round-trip time of the active path meanwhile, and whether it takes no ECN marks.
    rested: Option<(RttMemory, bool)>,
    /// When the pacer allows the next packet, if it held one back.
    paced_until: Option<Instant>,
    /// A PING is to be sent.
    ping: bool,
    /// CLOSE is to be sent.
    close_due: bool,
    last_heard: Instant,
    /// Start of the present spell of being in use, and later by what this node itself was late.
    in_use_since: Option<Instant>,
    last_ping: Instant,
    /// A verdict came late since the peer was last heard, so it was asked once more.
    asked_again: bool,
    watches: Option<Box<Watches>>,
    /// Whether this association is among the most recently used.
    favoured: bool,
    /// Looks in a row at which credit was called back for a reader, and nothing was heard.
    unheard: u8,
    retry_dial_at: Instant,
    known: Rare<known::Known>,
    /// An ignorable frame of a random type is to be sent, so that peers keep ignoring them.
    grease: bool,
    began: Instant,
    counts: Counts,
    announced_gone: bool,
    path_changed: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    packets_sent: u64,
    bytes_sent: u64,
    packets_received: u64,
    bytes_received: u64,
    packets_lost: u64,
    spurious_losses: u64,
    ecn_marks: u64,
    // Rare enough that they never come near the end.
    probes: u32,
    epochs: u32,
}

impl Session {
    /// An association without keys; [`Session::add_epoch`] follows at once.
    pub fn new(now: Instant, config: Arc<Config>, init: SessionInit, entropy: Entropy) -> Self {
        let mut streams = Streams::new(&config.streams, init.greater);
        streams.set_peer_limits(init.limits);
        let paths = Paths::new(&config.paths, now, init.path, init.validated, entropy);
        let on_path = alloc::vec![Self::fresh_path(now, &config, paths.active(), config.paths.base_size)];
        Self {
            handle: init.handle,
            entity: init.entity,
            incarnation: init.incarnation,
            life: init.life,
            streams,
            state: State::Up,
            epochs: Epochs::new(config.clone(), init.greater),
            replay: ReplayWindow::new(),
            recovery: Recovery::new(),
            spare_records: SpareRecords::default(),
            acks: AckTracker::new(),
            paths,
            asked: Few::new(),
            relayed: None,
            on_path,
            rested: None,
            config,
            paced_until: None,
            ping: false,
            close_due: false,
            last_heard: now,
            in_use_since: None,
            last_ping: now,
            asked_again: false,
            watches: None,
            favoured: false,
            unheard: 0,
            retry_dial_at: now,
            known: Rare::new(),
            grease: false,
            began: now,
            counts: Counts::default(),
            announced_gone: false,
            path_changed: false,
        }
    }

    fn fresh_path(now: Instant, config: &Config, id: PathId, size: u16) -> PathRecovery {
        PathRecovery::new(id.0, now, size, config.congestion)
    }

    /// Adds the keys of a completed handshake.
    pub fn add_epoch(&mut self, now: Instant, suite: &dyn CipherSuite, epoch: NewEpoch) {
        self.epochs.add(now, suite, epoch);
        self.counts.epochs += 1;
        self.retry_dial_at = now;
        self.heard(now);
    }

    /// The keys with this index were added for a packet with this counter. If it was overtaken by one under other keys, the peer has gone on to
    /// those: it would soon not understand these any more, and this side would forget the ones that it uses.
    pub fn confirmed_by(&mut self, index: u32, counter: u64) {
        if counter < self.replay.next() {
            self.epochs.pass_over(index);
        }
    }

    /// Whether only the meshes of the two want it, and no application.
    pub const fn is_quiet(&self) -> bool {
        self.epochs.quiet
    }

    /// An application came to want it, or not.
    pub const fn set_quiet(&mut self, quiet: bool) {
        self.epochs.quiet = quiet;
    }

    /// Sends something at once, so that the peer sees the new keys in use: it forgets them otherwise. What was lost
    /// before, and fills the window, does not hold that back.
    pub fn announce(&mut self, now: Instant) {
        self.grease = true;
        if planted!(ConfirmationWaits) {
            self.ping = true;
            return;
        }
        self.ask(now);
        self.reached(now);
    }

    /// The peer can be reached now, whatever timeouts said before.
    fn reached(&mut self, now: Instant) {
        let active = self.paths.active().0;
        if let Some(p) = self.on_path.iter_mut().find(|p| p.id == active) {
            p.answered(now);
        }
    }

    /// Whether it is closing or over.
    pub fn is_closing(&self) -> bool {
        self.closing().is_some()
    }

    /// Why it closes, if it does.
    pub fn closing(&self) -> Option<DownReason> {
        match self.state {
            State::Closing { reason, .. } | State::Gone(reason) => Some(reason),
            State::Up | State::Dead { .. } => None,
        }
    }

    /// The path in use.
    pub fn path(&self) -> Path {
        self.paths.active_path()
    }

    /// Whether the peer was heard to answer over the path in use.
    pub fn is_proven(&self) -> bool {
        self.paths.budget(self.paths.active()) == usize::MAX
    }

    /// The data cipher in use.
    pub fn cipher(&self) -> Cipher {
        self.epochs.cipher()
    }

    /// Indices that lead here.
    pub fn indices(&self) -> heapless::Vec<u32, 4> {
        self.epochs.indices().collect()
    }

    /// An index that leads nowhere any more.
    pub fn pop_retired_index(&mut self) -> Option<u32> {
        self.epochs.pop_retired()
    }

    /// Sets whether its keep-alive is the quick one.
    pub fn set_favoured(&mut self, favoured: bool) {
        self.favoured = favoured;
    }

    /// Whether its keep-alive is the quick one.
    pub const fn is_favoured(&self) -> bool {
        self.favoured
    }

    /// Begins to close: the peer is told, nothing else is sent any more.
    pub fn close(&mut self, now: Instant, reason: DownReason) {
        if self.is_closing() {
            return;
        }
        let pto = self.pto();
        self.state = State::Closing { reason, until: now + pto * 3, next: Some(now + pto), left: 3 };
        self.close_due = true;
    }

    /// Ends without waiting for the peer's answer.
    pub fn halt(&mut self) {
        self.state = State::Gone(self.closing().unwrap_or(DownReason::Shutdown));
    }

    /// The peer answered a dial at `path`. A way over others takes over from a direct path only if that is silent.
    pub fn found_at(&mut self, now: Instant, path: Path) {
        if matches!(path.remote, Remote::Via(_)) && self.way().is_none() {
            self.paths.on_proven(now, path);
        } else {
            self.paths.on_found(now, path);
        }
        self.drain_paths(now);
    }

    /// The peer began a handshake anew and proved where it is.
    pub fn proven_at(&mut self, now: Instant, path: Path) {
        self.paths.on_proven(now, path);
        self.drain_paths(now);
    }

    /// The application drained messages.
    pub fn consumed(&mut self, now: Instant, stream: StreamId, charge: u64, pool: &mut Pool) {
        let rtt = self.rtt();
        self.streams.consumed(now, stream, charge, rtt, pool);
    }

    /// A look at credit that the peer does not use; see [`Streams::call_back`]. `since`: the last look.
    pub fn call_back(&mut self, now: Instant, demand: Demand, since: Instant) {
        let heard = self.last_heard > since;
        // Only what came from the pool helps others.
        let holds = self.streams.is_calling() && self.streams.has_lease();
        let awaited = demand == Demand::Others && !heard && holds && !self.is_closing();
        self.unheard = if awaited { self.unheard + 1 } else { 0 };
        if self.unheard > CREDIT_LOOKS {
            self.state = State::Gone(DownReason::Unreachable);
        } else if let Err(violation) = self.streams.call_back(demand, heard) {
            self.close(now, DownReason::Violation(violation.into()));
        }
    }

    /// The system has no such address any more.
    pub fn address_gone(&mut self, local: IpAddr) {
        self.paths.local_gone(local);
    }

    /// The local network changed: is the path still good?
    pub fn network_changed(&mut self, now: Instant) {
        let pto = self.pto();
        self.paths.revalidate(now, pto);
        self.ping = true;
        self.retry_dial_at = now;
    }

    fn on_active(&self) -> Option<&PathRecovery> {
        let id = self.paths.active().0;
        self.on_path.iter().find(|p| p.id == id)
    }

    /// Smoothed round-trip time; 333 ms before the first sample.
    pub fn rtt(&self) -> Duration {
        let known = self.on_active().map(|p| p.rtt.smoothed());
        let known = known.or(self.rested.map(|(rtt, _)| rtt.recall().smoothed()));
        known.unwrap_or(crate::congestion::INITIAL_RTT)
    }

    /// The shortest round trip on the path in use: what it takes without queues. `None` before the first one.
    pub fn least_rtt(&self) -> Option<Duration> {
        let known = self.on_active().filter(|p| p.rtt.samples() > 0).map(|p| p.rtt.min());
        known.or(self.rested.map(|(rtt, _)| rtt.recall().min()))
    }

    fn pto(&self) -> Duration {
        self.on_active().map_or(crate::congestion::INITIAL_RTT * 3, PathRecovery::pto)
    }

    /// The time has come that [`Session::poll_timeout`] named, or some other time.
    pub fn handle_timeout(&mut self, now: Instant) {
        if let State::Closing { reason, until, next, left } = self.state {
            if now >= until {
                self.state = State::Gone(reason);
            } else if next.is_some_and(|at| at <= now) {
                let again = (left > 1).then(|| now + self.pto());
                self.state = State::Closing { reason, until, next: again, left: left.saturating_sub(1) };
                self.close_due = true;
            }
            return;
        }
        self.epochs.retire(now);
        if self.paced_until.is_some_and(|at| at <= now) {
            self.paced_until = None;
        }
        let pto = self.pto();
        self.paths.handle_timeout(now, pto);
        self.drain_paths(now);
        self.recover(now);
        self.judge(now);
    }

    /// Losses and probes by time.
    fn recover(&mut self, now: Instant) {
        let pto = self.pto();
        let Self { recovery, spare_records: spare, on_path, streams, paths, counts, .. } = self;
        let mut settle = Settle { now, streams, paths, spare, acks: None };
        // Losses first, then perhaps a probe; each path at most once.
        for _ in 0..=on_path.len() {
            let mut sink = |fate, sent| {
                counts.packets_lost += u64::from(fate != Fate::Acked);
                settle.packet(fate, sent);
            };
            match recovery.handle_timeout(now, on_path, &mut sink) {
                Timeout::Nothing => break,
                Timeout::Lost => {}
                // Nothing leaves on a path that data was taken off, so nothing will settle what is still
                // out there: it counts as lost once the path was silent for a probe timeout.
                Timeout::Probe { path, .. } if path != settle.paths.active().0 => {
                    recovery.path_gone(path, &mut |fate, sent| settle.packet(fate, sent));
                    on_path.retain(|p| p.id != path);
                }
                Timeout::Probe { path, count } => {
                    counts.probes += 1;
                    recovery.repeat(path, &mut |records| settle.again(records));
                    if count == IN_VAIN {
                        settle.paths.revalidate(now, pto);
                    }
                }
            }
        }
        self.drain_paths(now);
    }

    fn forget_path(&mut self, now: Instant, id: PathId) {
        let Self { recovery, spare_records: spare, streams, paths, .. } = self;
        let mut settle = Settle { now, streams, paths, spare, acks: None };
        recovery.path_gone(id.0, &mut |fate, sent| settle.packet(fate, sent));
        self.on_path.retain(|p| p.id != id.0);
    }

    /// Follows what the paths machine decided.
    fn drain_paths(&mut self, now: Instant) {
        while let Some(event) = self.paths.poll_event() {
            match event {
                PathEvent::Switched { from, to, keep } => {
                    self.left(now, from);
                    if keep {
                        // Only the port changed: what was learned stays true. What left for the new port already was
                        // counted there, and nowhere else.
                        self.forget_path(now, to);
                        if let Some(p) = self.on_path.iter_mut().find(|p| p.id == from.0) {
                            p.id = to.0;
                            self.recovery.rename_path(from.0, to.0);
                        }
                    } else {
                        // The old path is silent or given up: what is under way there is sent again.
                        self.forget_path(now, from);
                    }
                    self.ensure_path(now, to);
                    self.paced_until = None;
                    self.acks.repeat();
                    self.path_changed = true;
                }
                PathEvent::Validated(id) => self.ensure_path(now, id),
                PathEvent::Abandoned(id) => self.forget_path(now, id),
                PathEvent::Silent(_) => self.lost_the_way(now),
                PathEvent::Size(id, size) => {
                    if let Some(p) = self.on_path.iter_mut().find(|p| p.id == id.0) {
                        p.set_mtu(size);
                    }
                }
            }
        }
    }

    fn rest_path(&mut self) {
        if let Some(on) = self.on_active()
            && let Some(memory) = on.rtt.remember()
        {
            self.rested = Some((memory, !on.mark_ect0()));
        }
        self.on_path = Vec::new();
    }

    /// Makes sure that a path has its round-trip time and congestion state.
    fn ensure_path(&mut self, now: Instant, id: PathId) {
        if self.on_path.iter().any(|p| p.id == id.0) {
            return;
        }
        let Some(size) = self.paths.get(id).map(|p| p.size) else { return };
        let mut fresh = Self::fresh_path(now, &self.config, id, size);
        if id == self.paths.active()
            && let Some((rtt, unmarked)) = self.rested.take()
        {
            fresh.rtt = rtt.recall();
            if unmarked {
                fresh.disable_ecn();
            }
        }
        if self.on_path.len() > path::MAX_CANDIDATES {
            // Three paths at most; a further entry is a leftover of one that is gone.
            let paths = &self.paths;
            self.on_path.retain(|p| paths.get(PathId(p.id)).is_some());
        }
        self.on_path.push(fresh);
    }

    /// When to call [`Session::handle_timeout`]. Call after transmitting; `&mut` because the start of a
    /// spell of use is noted here.
    pub fn poll_timeout(&mut self, now: Instant) -> Option<(Instant, Reason)> {
        if let State::Closing { until, next, .. } = self.state {
            return Some((next.unwrap_or(until).min(until), Reason::Closing));
        }
        if matches!(self.state, State::Gone(_)) {
            return None;
        }
        match (self.in_use(), self.in_use_since) {
            (true, None) => self.in_use_since = Some(now),
            (true, Some(_)) => {}
            (false, _) => {
                self.in_use_since = None;
                // Dormant, perhaps for hours: thousands of such associations must be cheap.
                self.recovery.rest();
                self.spare_records = SpareRecords::default();
                self.acks.rest();
                self.streams.rest();
                self.rest_relayed();
                if now >= self.last_heard + PATH_REST {
                    self.rest_path();
                }
            }
        }
        let mut at = self.epochs.retire_at().map(|t| (t, Reason::Expiry));
        // Under a key that is refused nothing can leave, so nothing that wants to leave is awaited.
        if self.epochs.may_send(now) {
            at = earlier(at, self.recovery.poll_timeout(&self.on_path));
            // An acknowledgement that an unproven path has no budget for waits for the next packet from there.
            if self.paths.budget(self.paths.active()) >= LEAST_ACK + path::LEAST_PACKET {
                at = earlier(at, self.acks.poll_timeout(now));
            }
            at = earlier(at, self.paths.poll_timeout());
            at = earlier(at, self.paced_until.map(|t| (t, Reason::Pacing)));
        }
        if self.in_use_since.is_none() && !self.on_path.is_empty() {
            at = earlier(at, Some((self.last_heard + PATH_REST, Reason::Expiry)));
        }
        earlier(at, self.next_judgement(now))
    }

    /// The next event.
    pub fn poll_event(&mut self) -> Option<Event> {
        if let State::Gone(reason) = self.state {
            return (!core::mem::replace(&mut self.announced_gone, true)).then_some(Event::Gone(reason));
        }
        if core::mem::take(&mut self.path_changed) {
            return Some(Event::Path(self.path()));
        }
        if let Some(event) = self.poll_watch() {
            return Some(event);
        }
        self.streams.poll_event().map(Event::Stream)
    }

    /// Reads a word of every part that the next packet will need, see `node/warm.rs`: of the session itself
    /// at depth 0, of what it points to at depth 1.
    pub(crate) fn warm(&self, depth: u32) -> u64 {
        if depth > 0 {
            let parts = [self.epochs.warm(), self.replay.warm(), self.acks.warm(), self.recovery.warm()];
            let paths = self.on_path.iter().map(PathRecovery::warm);
            return parts.into_iter().chain(paths).fold(0, u64::wrapping_add);
        }
        let own = [
            self.life,
            nanos(self.last_heard.since(self.began)),
            self.in_use_since.map_or(0, Instant::as_nanos),
            self.retry_dial_at.as_nanos(),
            self.counts.packets_sent,
            self.counts.packets_received,
            self.counts.spurious_losses,
            self.replay.next(),
            self.recovery.peek_number(),
            self.recovery.unacked() as u64,
            self.acks.largest().unwrap_or(0),
            self.acks.ecn().ect0,
            u64::from(self.acks.has_news()),
            self.on_path.len() as u64,
            self.asked.len() as u64,
            u64::from(self.favoured),
            self.epochs.retire_at().map_or(0, Instant::as_nanos),
            self.paths.warm(),
            self.streams.warm(),
        ];
        own.into_iter().fold(0, u64::wrapping_add)
    }

    /// Counters and measurements.
    pub fn stats(&self, now: Instant) -> PeerStats {
        let on = self.on_active();
        PeerStats {
            path: self.path(),
            // The node knows.
            through: None,
            cipher: self.cipher(),
            age: now.since(self.began),
            rtt: self.rtt(),
            rtt_min: on.filter(|p| p.rtt.samples() > 0).map_or(Duration::ZERO, |p| p.rtt.min()),
            window: on.map_or(0, |p| p.window()),
            in_flight: on.map_or(0, |p| p.in_flight()),
            datagram_size: self.paths.get(self.paths.active()).map_or(0, |p| p.size),
            packets_sent: self.counts.packets_sent,
            bytes_sent: self.counts.bytes_sent,
            packets_received: self.counts.packets_received,
            bytes_received: self.counts.bytes_received,
            packets_lost: self.counts.packets_lost,
            spurious_losses: self.counts.spurious_losses,
            probes: self.counts.probes.into(),
            ecn_marks: self.counts.ecn_marks,
            retransmitted: self.streams.retransmitted(),
            idle: now.since(self.last_heard),
            epochs: self.counts.epochs.into(),
            streams: self.streams.count() as u64,
        }
    }

    /// Measurements of every path, the one in use first.
    pub fn path_stats(&self) -> impl Iterator<Item = PathStats> {
        self.paths.iter().filter_map(|state| {
            let p = self.on_path.iter().find(|p| p.id == state.id.0)?;
            let (bytes_received, bytes_sent) = state.traffic();
            let (packets_lost, spurious_losses) = p.losses();
            let sampled = p.rtt.samples() > 0;
            let threshold = p.controller().ssthresh();
            Some(PathStats {
                path: state.path,
                active: self.paths.active() == state.id,
                validated: state.validated,
                rtt: p.rtt.smoothed(),
                rtt_latest: if sampled { p.rtt.latest() } else { Duration::ZERO },
                rtt_min: if sampled { p.rtt.min() } else { Duration::ZERO },
                rtt_variation: p.rtt.variation(),
                window: p.window(),
                slow_start_threshold: (threshold < u64::MAX).then_some(threshold),
                slow_start: p.controller().in_slow_start(),
                pacing_rate: p.rate().over(Duration::from_secs(1)),
                in_flight: p.in_flight(),
                packets_in_flight: p.eliciting_in_flight(),
                datagram_size: state.size,
                ecn: p.ecn(),
                packets_sent: p.packets_sent(),
                bytes_sent,
                bytes_received,
                packets_lost,
                bytes_lost: p.lost_bytes(),
                spurious_losses,
                probes_in_row: p.pto_count(),
            })
        })
    }

    /// Bytes that it holds now, but for messages: itself, its keys, paths, packets under way, streams.
    pub fn footprint(&self) -> u64 {
        let paths: u64 = self.on_path.iter().map(PathRecovery::footprint).sum();
        let records: u64 = self.recovery.open().map(|sent| sent.record.footprint()).sum();
        size_of::<Self>() as u64
            + self.epochs.footprint()
            + self.replay.footprint()
            + self.asked.footprint()
            + self.recovery.footprint()
            + records
            + self.spare_records.footprint()
            + self.acks.footprint()
            + self.paths.footprint()
            + self.streams.footprint()
            + self.relayed_footprint()
            + self.watches.as_ref().map_or(0, |watches| watches.footprint())
            + self.known.footprint()
            + self.known.room()
            + paths
    }

    /// Bytes of messages that the peer may make it hold beyond what is leased from the pool.
    pub fn credit(&self) -> u64 {
        self.streams.ceiling()
    }

    /// Checks what must hold after every step.
    #[doc(hidden)]
    pub fn invariants(&self) {
        assert_eq!(self.streams.invariants(), Ok(()));
    }
}

/// Tells the children what became of a packet.
struct Settle<'a> {
    now: Instant,
    streams: &'a mut Streams,
    paths: &'a mut Paths,
    spare: &'a mut SpareRecords,
    acks: Option<&'a mut AckTracker>,
}
