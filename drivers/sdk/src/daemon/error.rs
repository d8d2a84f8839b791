//! Why a daemon does not run.

use net_proto::authority::{No, Right};
use net_proto::handover::{DaemonId, Failure};
use net_proto::identity::EntityId;
use serde::{Deserialize, Serialize};

use crate::call::CallError;
use crate::channel::ChannelError;
use crate::log::LogError;

/// Why a daemon stands still on a node that took it from another one: it acts there with the rights of that node, but only while whose it is
/// has them, too. It keeps its state, and goes on when the right is back.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("it runs for {patron}, which lacks `Right::{right:?}` on `{name}`: {why}")]
#[non_exhaustive]
pub struct Halt {
    /// Whose it is: the node that spawned it, or an operator that has spawned it again or [forced](super::Spawning::force) it to itself.
    pub patron: EntityId,
    /// The right that it lacks,
    pub right: Right,
    /// on which name or pattern,
    pub name: String,
    /// and why.
    pub why: No,
}

/// Why a daemon cannot run, has ended, did not move, or was not told something.
///
/// `Debug` gives the same text as `Display`: it is what a program prints whose `main` returns the error.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DaemonError {
    /// That is no name for a daemon.
    #[error("`{0}` cannot be the name of a daemon: take 1 to 64 bytes that do not begin with `net/`")]
    Name(String),
    /// This node runs a daemon of that name already.
    #[error("this node runs the daemon `{name}` already: clone its handle, or stop it first")]
    InUse {
        /// The name.
        name: String,
    },
    /// A replica is born on the node that keeps its group, and that runs another daemon of the name.
    #[error(
        "replicas of `{name}` are born on this node, which runs another daemon of that name: give the group a name of its own, or keep it on another node"
    )]
    Namesake {
        /// The name.
        name: String,
    },
    /// The node has no directory for durable daemons.
    #[error("`{name}` is to be durable, and this node has no directory: give it one with `MeshBuilder::dir`")]
    NoDirectory {
        /// The daemon.
        name: String,
    },
    /// It would get some events twice.
    #[error("`{one}` and `{other}` have names in common: read the wider one only")]
    Overlap {
        /// What it is to read,
        one: String,
        /// and what, too.
        other: String,
    },
    /// What an earlier run of the daemon said may not have left, as after a crash, and goes to a name on which it is not to publish any more.
    #[error(
        "`{name}` may still have something to say under `{to}`: let it publish there, too, until it has been stopped once"
    )]
    Unsent {
        /// The daemon.
        name: String,
        /// The name.
        to: String,
    },
    /// A durable daemon is to publish some of its names on another channel than before. Subscribers would get its last events again there.
    /// Nothing has changed.
    #[error(
        "`{name}` publishes under `{old}`, and subscribers would get events twice if `{new}` took names of that over: keep `publishes(\"{old}\")`, and say it before `{new}`"
    )]
    Republishes {
        /// The daemon.
        name: String,
        /// The name or pattern of the channel that has these names,
        old: String,
        /// and of the one that would get them.
        new: String,
    },
    /// Its state cannot be read.
    #[error("cannot read the state of `{name}`: {why}")]
    State {
        /// The daemon.
        name: String,
        /// Why not.
        why: String,
    },
    /// One of its channels cannot be used.
    #[error(transparent)]
    Channel(#[from] ChannelError),
    /// The log that all durable daemons of the node share cannot be used.
    #[error("the daemons of this node: {0}")]
    Log(#[from] LogError),
    /// Others cannot call it.
    #[error("cannot answer calls: {0}")]
    Service(String),
    /// The code of its kind took longer than 5 s four times, and has not come back; or likewise that which reads their states. Until it does, none
    /// begins here, and those that are here stand still with what they have committed. They give their image, and can be moved
    /// [without the events that wait](super::Hosted::allow_loss).
    #[error(
        "four threads of this kind of daemons hang on the node: move its daemons away, start the program again, and find out what they wait for"
    )]
    Hangs,
    /// It reads 1,024 channels at once, and gets `Lost` for the events of any other one. Its lines say so.
    #[error("the daemon reads 1,024 channels, and can have no more: let several publish on one")]
    Sources,
    /// What it is to be told is above the limit.
    #[error("{len} bytes are above the limit of {limit}: put them into a file, and tell its name")]
    TooLarge {
        /// The length, in bytes.
        len: usize,
        /// The most that is possible, in bytes.
        limit: usize,
    },
    /// The value cannot be written as JSON.
    #[error("JSON: {0}")]
    Json(String),
    /// Something that was said of a daemon, or of a kind of them, is impossible.
    #[error("{0}")]
    Settings(String),
    /// A durable daemon was spawned with other settings than it had when it left this node. It is elsewhere, and keeps its own.
    #[error(
        "`{name}` is on another node and keeps its earlier settings: move {id} here and spawn it again, or say what was said before"
    )]
    OldSettings {
        /// The daemon,
        name: String,
        /// and its id, for [`Mesh::daemon`](crate::Mesh::daemon).
        id: DaemonId,
    },
    /// This node knows a durable daemon of that name which is of another [kind](super::Daemon::kind). Nothing has changed.
    #[error(
        "`{name}` is a durable daemon of the kind `{kind}`: take another name; or, if its type was only renamed, let `Daemon::kind` answer `{kind}`"
    )]
    OtherKind {
        /// The daemon,
        name: String,
        /// and the kind that it has.
        kind: String,
    },
    /// A durable daemon that has left this node was spawned again, and no node that answers runs it. No second one was started.
    #[error(
        "`{name}` belongs to {host} and does not answer: let that node host its kind; if it was stopped, spawn it there, and name its creator with `operator`"
    )]
    NotRunning {
        /// The daemon,
        name: String,
        /// and its newest owner that is known.
        host: EntityId,
    },
    /// A durable daemon that has moved since it was spawned, or that `hosts` went on with, emitted under a name that its settings do not cover,
    /// at a published event or a timer. It stands still before that event until it is spawned with new ones. It still deals with what it was told
    /// before, and can be moved.
    #[error(
        "the daemon is held, as it emits under a name that `publishes` does not cover (see its lines): spawn it with that name"
    )]
    Held,
    /// It takes nothing in and does not move, for want of a right.
    #[error("the daemon is halted: {0}")]
    Halted(Halt),
    /// It is on another node.
    #[error("the daemon has moved to {to}: reach it with `Mesh::daemon`")]
    Moved {
        /// To which this one gave it. It may have gone on since.
        to: EntityId,
    },
    /// The log of a daemon with a standby was [recovered](crate::ReplicatedLogBuilder::recover) on another node, and this one has a copy of the
    /// old log. It is no member any more, and its copy stays as it is.
    #[error(
        "the log of `{name}` was recovered on {by}, and this node has the old one: remove its folder in `net-logs`, and join the daemon again"
    )]
    Overruled {
        /// The daemon,
        name: String,
        /// and the node on which its log was recovered.
        by: EntityId,
    },
    /// It did not go to a node.
    #[error("cannot move the daemon to {to}: {why}")]
    Move {
        /// Which.
        to: EntityId,
        /// Why not.
        why: Failure,
    },
    /// No other node takes it: each one that is known, and why not.
    #[error("no other node takes the daemon{}", reasons(.0))]
    Unplaced(Vec<(EntityId, Failure)>),
    /// No node that answers runs it.
    #[error("no node that answers runs the daemon {0}: it was stopped, or its host is away")]
    NotFound(DaemonId),
    /// A daemon cannot be [forced](super::Spawning::force), as nobody in reach can show its birth. Nothing has changed.
    #[error(
        "no node that answers has had the daemon {0}: force it by a reference that has found it before, or `spawn` another one from its image"
    )]
    Unknown(DaemonId),
    /// This node may not move, stop or force it, or read its lines.
    #[error(
        "only the creator of a daemon, its host and its operators may do that: name this node with `operator`"
    )]
    NotOperator,
    /// A call to it, or to its host, has failed.
    #[error(transparent)]
    Call(Box<CallError>),
    /// It was stopped, or its node has ended.
    #[error("the daemon has ended")]
    Ended,
}

impl From<CallError> for DaemonError {
    fn from(error: CallError) -> Self {
        Self::Call(Box::new(error))
    }
}

/// The first few.
fn reasons(nodes: &[(EntityId, Failure)]) -> String {
    nodes.iter().take(8).map(|(node, why)| format!("; {node}: {why}")).collect()
}

impl std::fmt::Debug for DaemonError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl DaemonError {
    /// Whether the same call may succeed later without a change of arguments.
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Channel(error) => error.is_retryable(),
            Self::Log(error) => error.is_retryable(),
            Self::Move { why, .. } => why.is_retryable(),
            Self::Unplaced(_) | Self::NotFound(_) | Self::NotRunning { .. } => true,
            _ => false,
        }
    }
}
