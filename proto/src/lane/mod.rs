//! Lanes: what the transport offers to everything above it, and what a plane is.
//!
//! A lane carries messages to one peer. In the reliable modes each is delivered **exactly once within
//! a generation** of the association, fire-and-forget at most once. After [`In::Closed`] or
//! [`In::Down`] the fate of the unacknowledged suffix is unknown, and a plane resumes by its own ids.
//! What arrives on a lane comes from the proven [`Peer`] beside it; a plane believes no sender named
//! in a payload. `docs/LANES.md` has the contract, `planes!` composes planes into one.
//!
//! Here lives the language between planes and the transport. What one plane says in it does not belong here, nor how a
//! lane is carried: `node::Host` does that, or the simulator.

mod both;
#[macro_use]
mod compose;
#[cfg(any(test, feature = "testing"))]
pub mod forge;
mod job;
mod none;
mod silence;
#[cfg(test)]
mod tests;

use crate::authority::{Authority, No, Pass, Right};
use crate::identity::{EntityId, Incarnation};
use crate::path::Path;
use crate::session::Peer;
use crate::storage::{StoreOp, StoreResult, Ticket};
use crate::stream::{Allowance, Mode};
use crate::time::{Duration, Instant, Reason, WallClock};
use alloc::vec::Vec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use both::{Both, Either, Member, USERS, is_ours};
pub use compose::{QUANTUM, Scoped, TICKET_BITS, owner, turn_from};
pub use job::{Job, JobDone, Verdict, Verify};
pub use none::{Never, NoPlanes};
/// For the code that `planes!` makes.
#[doc(hidden)]
pub use serde;
pub(crate) use silence::Silence;

/// Longest head of a lane, in bytes. It travels in the label, where a byte takes up to two.
pub const MAX_HEAD: usize = 127;

/// Who watches a peer, if it is the only plane.
const ALONE: u8 = u8::MAX;

/// A generation-checked handle to a lane, unique within its core. The kind is a part of it, so that
/// everything that happens on a lane finds its plane without a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lane {
    slot: u32,
    generation: u32,
    kind: u8,
}

impl Lane {
    pub(crate) const fn new(slot: u32, generation: u32, kind: u8) -> Self {
        Self { slot, generation, kind }
    }

    /// Index into the core's table; small, reused after the generation moved on.
    pub const fn slot(self) -> u32 {
        self.slot
    }

    /// Which use of the slot.
    pub const fn generation(self) -> u32 {
        self.generation
    }

    /// Which plane speaks on it, 1 to 63.
    pub const fn kind(self) -> u8 {
        self.kind
    }
}

/// What to open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LaneSpec<'a> {
    /// Which plane speaks on it, 1 to 63. Inside a composition the plane's own number, whatever stands here.
    pub kind: u8,
    /// What it promises.
    pub mode: Mode,
    /// Its share of the link against other lanes, 1 to 255; 16 is usual.
    pub priority: u8,
    /// What the other side's plane reads in [`In::Opened`], at most [`MAX_HEAD`] bytes.
    pub head: &'a [u8],
    /// For small messages that others wait for: they leave before everything else, and no other lane or
    /// stream can use up their credit or their places.
    pub control: bool,
}

/// Why a lane was not accepted. The number goes over the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// No plane of this number is here: not known, or not built in.
    #[error("no plane of kind {0} is here")]
    UnknownKind(u8),
    /// There are too many lanes.
    #[error("too many lanes")]
    Full,
    /// The plane does not want it; the number is the plane's.
    #[error("refused by the plane with code {0}")]
    Plane(u16),
}

/// Why a lane ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Ended {
    /// The other side closed it, with its plane's number. All that it committed came before, unless it
    /// [reset](Effects::reset) the lane.
    ByPeer(u16),
    /// The other side did not accept it.
    Refused(Refusal),
}

/// Why a peer is gone, as far as planes act on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Gone {
    /// One of the two sides closed the association.
    Closed,
    /// It could not be reached any more.
    Unreachable,
    /// It restarted, and forgot what was not durable.
    Restarted,
    /// It broke the protocol.
    Violation,
    /// The other side's mesh closed it: no plane there wanted it any more, and no application did.
    Unwanted,
}

/// What can happen to a plane.
#[derive(Debug)]
#[non_exhaustive]
pub enum In<'a> {
    /// An association is up: with whom, proven, and in which of his lives. Planes key what outlives an association by
    /// these.
    Up(Peer, EntityId, Incarnation),
    /// It is gone, and every lane of it; there is no `Closed` for each.
    Down(Peer, Gone),
    /// Nothing was heard of a peer for as long as [`Effects::watch`] says,
    Silent(Peer),
    /// and something was heard of it again.
    Back(Peer),
    /// The peer opened a lane; with the head of its [`LaneSpec`].
    Opened(Peer, Lane, &'a [u8]),
    /// A message and its number, which the sender got from `commit`.
    Msg(Peer, Lane, u64, &'a [u8]),
    /// `reserve` refused on this lane, and may succeed now.
    Writable(Lane),
    /// Every message up to this number is acknowledged (unordered: this one).
    Acked(Lane, u64),
    /// [`Effects::open`] refused for want of places at this peer, and may succeed now.
    MayOpen(Peer),
    /// The lane is over; nothing more comes and nothing can be sent.
    Closed(Lane, Ended),
    /// A storage operation is done.
    Stored(Ticket, StoreResult),
    /// A job is done.
    Job(Ticket, JobDone),
    /// The wall clock was read.
    Wall(WallClock),
    /// A dial for which [`Effects::dial`] asked ended without an association.
    Unreached(EntityId),
}

/// The direct path to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Direct {
    /// Its round-trip time, smoothed.
    pub rtt: Duration,
    /// Whether the peer began the association.
    pub came: bool,
    /// Where its datagrams come from, if that is an address of IP.
    pub from: Option<core::net::SocketAddr>,
}

/// What a plane finds out about its node, for whoever runs it. It is told once, and again when it is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trouble {
    /// Another node has the identity of this one.
    IdentityInUse,
    /// That node did not speak for ten minutes.
    IdentityFree,
    /// The wall clock is wrong, as most neighbours have it.
    ClockOff {
        /// Whether it is ahead of theirs, or behind.
        ahead: bool,
        /// By how much.
        by: Duration,
    },
    /// It agrees with theirs again.
    ClockRight,
}

/// A machine above the transport: pure, pulled, bounded.
///
/// The last five items say how applications reach it through a driver (`docs/PORTS.md`); a plane of one
/// port that takes every command at once and answers no calls needs none of them.
pub trait Plane {
    /// What applications ask for. Serialisable, because a trace holds it.
    type Cmd: Serialize + DeserializeOwned;
    /// What it tells applications.
    type Event: Serialize;

    /// Something happened. Unknown handles and numbers are ignored.
    fn handle(&mut self, now: Instant, input: In<'_>);
    /// Something happened to one of several planes that were composed, by its kind. One alone takes it as its
    /// own.
    fn handle_for(&mut self, now: Instant, _kind: u8, input: In<'_>) {
        self.handle(now, input);
    }
    /// An application asks.
    fn command(&mut self, now: Instant, command: Self::Cmd);
    /// Time has passed.
    fn handle_timeout(&mut self, now: Instant);
    /// Writes what can leave. A plane keeps its queue until `reserve` gives room.
    fn drain(&mut self, fx: &mut dyn Effects);
    /// The next event.
    #[must_use]
    fn poll_event(&mut self) -> Option<Self::Event>;
    /// When to call [`Self::handle_timeout`]. The last input's instant while output can leave now;
    /// output that waits for room, storage or a job does not count.
    #[must_use]
    fn poll_timeout(&self) -> Option<(Instant, Reason)>;
    /// Most bytes it may ever hold.
    fn ceiling(&self) -> u64;
    /// Whether a lane of this kind finds a plane here. Asked before [`In::Opened`].
    ///
    /// # Errors
    ///
    /// [`Refusal`], which goes back to the opener.
    fn admit(&self, kind: u8) -> Result<(), Refusal>;

    /// Whether the plane says by [`Effects::consumed`] when it has dealt with a message of a lane of this kind.
    /// If not, it has when [`Self::handle`] returns. A plane that has to wait, for its disk or another node,
    /// holds: so it slows who sends to it, and needs no queue without end. Asked right behind each message, so the answer may change.
    fn holds(&self, _kind: u8) -> bool {
        false
    }

    /// Whether the plane wants [`In::Acked`] for what it commits to lanes of this kind. Where each message has an answer
    /// anyway, nobody needs to be asked.
    fn counts_acks(&self, _kind: u8) -> bool {
        true
    }

    /// Whether lanes of this kind only keep the mesh itself up. They are left out of all that applications are told of
    /// messages and streams, a shutdown does not wait for them, and an association with nothing else is dormant.
    fn is_upkeep(&self, _kind: u8) -> bool {
        false
    }

    /// Whether a shutdown waits all the same until what was committed to lanes of this kind has arrived: an application had
    /// something said.
    fn has_spoken(&self, _kind: u8) -> bool {
        false
    }

    /// The node ends: what a plane still has to say leaves before the goodbyes, and nobody waits until it arrived.
    fn leave(&mut self, _now: Instant) {}

    /// Whether something that it promised has not reached its peer yet: a shutdown waits for that.
    fn owes(&self) -> bool {
        false
    }

    /// How many ports there are: queues of commands with their own bounds. A composition has one for each
    /// plane, so that none waits for another.
    const PORTS: usize = 1;

    /// The port that a command comes through, below [`Self::PORTS`].
    fn port(_command: &Self::Cmd) -> usize {
        0
    }

    /// Bytes that a command holds beside its own size: what it costs in its port.
    fn weight(_command: &Self::Cmd) -> usize {
        0
    }

    /// Whether the plane takes commands of this port now. While not, they wait in the port, and their
    /// callers with them. This is a plane's back-pressure, and what keeps its queues bounded.
    fn takes(&self, _port: usize) -> bool {
        true
    }

    /// The number of the call or subscription that an event is for; the command brought it. `None`: for
    /// whoever reads the plane's events.
    fn addressee(_event: &Self::Event) -> Option<u64> {
        None
    }
}

/// What a plane can do to the world while it drains.
pub trait Effects {
    /// From now on [`In::Silent`] comes when nothing was heard of the peer for `within`, and [`In::Back`] when it
    /// is heard again, until [`In::Down`]. At least four round trips, and 100 ms; less counts as that. The last
    /// call for a peer counts, and zero ends it. This is the one failure detector: planes send no beats. A
    /// peer that nobody watches costs nothing.
    fn watch(&mut self, peer: Peer, within: Duration) {
        self.watch_for(ALONE, peer, within);
    }
    /// The same for one of several planes that were composed, by its kind.
    fn watch_for(&mut self, kind: u8, peer: Peer, within: Duration);
    /// A peer that is [watched](Self::watch) may be busy for `pause`: [`In::Silent`] comes so much later, unless its machine says that its
    /// socket is gone. It is asked as often as before. This ends with the watch.
    fn allow_pause(&mut self, peer: Peer, pause: Duration) {
        self.allow_pause_for(ALONE, peer, pause);
    }
    /// The same for one of several planes that were composed, by its kind.
    fn allow_pause_for(&mut self, _kind: u8, _peer: Peer, _pause: Duration) {}
    /// How a peer is reached; `None` if it is gone, or reached only through others.
    fn direct(&self, _peer: Peer) -> Option<Direct> {
        None
    }
    /// Whether a peer has stopped answering, and is searched for. Nobody knows yet by which path it will be found.
    fn is_sought(&self, _peer: Peer) -> bool {
        false
    }
    /// The shortest round trip that was measured on the path to a peer, also through others; `None` before the first.
    fn least_rtt(&self, _peer: Peer) -> Option<Duration> {
        None
    }
    /// Who may do what in this mesh, for the plane that keeps it up to date; others ask [`Self::may`]. What revokes something is
    /// [told to it](Authority::hear) by the plane that hears of it; who lost its membership is disconnected then.
    fn authority(&mut self) -> Option<&mut Authority> {
        None
    }
    /// Tells whoever runs this node.
    fn warn(&mut self, _of: Trouble) {}
    /// Whether a node may do something with a name, or with all names of a pattern: for whatever a plane guards. The answer is to be kept
    /// for as long as it [holds](Self::holds). What nobody guards every member may.
    fn may(&self, _who: &EntityId, _right: Right, _name: &str) -> Result<Pass, No> {
        Ok(Pass::FREE)
    }
    /// Whether an answer still holds: two comparisons, for each page or call. If not, it is asked again.
    fn holds(&self, _pass: &Pass) -> bool {
        true
    }
    /// Whether the guards that this node has set itself leave a right on a name, or on all names of a pattern, to every member.
    fn leaves_open(&self, _right: Right, _name: &str) -> bool {
        true
    }
    /// A number that changes whenever somebody may have got a right, or lost one. All planes of a composition are drained then.
    fn rights(&self) -> u64 {
        0
    }
    /// From now on this node shows this grant to whomever it agrees on keys with.
    fn show(&mut self, _grant: Vec<u8>) {}
    /// Dials a node over all these paths, as `connect` does for an application: [`In::Up`] follows, or
    /// [`In::Unreached`].
    fn dial(&mut self, _to: EntityId, _paths: Vec<Path>) {}
    /// Whether the application lets this node connect. A plane does not bring about what the application would refuse.
    fn admits(&self, _who: &EntityId) -> bool {
        true
    }
    /// Ends an association that a plane dialled, unless an application came to want it, here or there.
    fn part(&mut self, _peer: Peer) {}
    /// A peer may be reached over these paths, too: if it does not answer where it is, it is looked for there.
    fn know(&mut self, _peer: Peer, _paths: Vec<Path>) {}
    /// Opens a lane; `None` if the peer is gone or there are too many. If it was the peer that has no place,
    /// [`In::MayOpen`] follows.
    fn open(&mut self, peer: Peer, spec: &LaneSpec<'_>) -> Option<Lane>;
    /// Longest message that the peer takes on a lane, in bytes; `None` if the lane is gone.
    fn largest(&self, lane: Lane) -> Option<usize>;
    /// Room for a message of up to `len` bytes. `None`: wait for [`In::Writable`], or, if the turn's
    /// share is used up, for the next `drain`; or the lane is gone. A message longer than the peer
    /// takes never gets room. A second `reserve` forgets the first.
    fn reserve(&mut self, lane: Lane, len: usize) -> Option<&mut [u8]>;
    /// Whether it was the turn's share for which [`Self::reserve`] gave nothing.
    fn is_spent(&self) -> bool {
        false
    }
    /// Sends the first `used` bytes of the room. Answers the message's number on this lane.
    fn commit(&mut self, lane: Lane, used: usize) -> u64;
    /// The same, but a shutdown that began does not wait until it has arrived: for a no to who asks on and on.
    fn commit_aside(&mut self, lane: Lane, used: usize) -> u64 {
        self.commit(lane, used)
    }
    /// Ends a lane after what was committed. No message and no [`In::Closed`] of it follows.
    fn close(&mut self, lane: Lane, why: u16);
    /// The same, but nobody wants what was committed any more: of what has not arrived, the other side gets nothing.
    fn reset(&mut self, lane: Lane, why: u16) {
        self.close(lane, why);
    }
    /// The plane has dealt with a message of `len` bytes that came on this lane: its sender may send more. For
    /// planes that [hold](Plane::holds) messages; those of a lane that is over need not be told.
    fn consumed(&mut self, lane: Lane, len: usize);
    /// Gives the sender on this lane more credit than it would get by itself.
    fn allow(&mut self, _lane: Lane, _allowance: Allowance) {}
    /// Starts a storage operation; [`In::Stored`] follows.
    fn store(&mut self, ticket: Ticket, op: StoreOp);
    /// Starts a job; [`In::Job`] follows.
    fn job(&mut self, ticket: Ticket, job: Job);
}
