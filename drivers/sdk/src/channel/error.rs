//! What can go wrong with channels.

use net_proto::authority::No;
use net_proto::bus::mesh::{MAX_NAME, Why};
use net_proto::identity::EntityId;

/// Why something could not be done with a channel.
///
/// `Debug` gives the same text as `Display`: it is what a program prints whose `main` returns the error.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChannelError {
    /// Not a valid name or pattern.
    #[error(
        "`{0}` is not a valid channel: use 1 to 64 bytes, `*` only alone or after the last `/`, and no `=`, quote, backslash or \
         control character"
    )]
    Names(String),
    /// Not a valid name for a group.
    #[error("`{0}` is not a valid group: use a name of 1 to 64 bytes")]
    Group(String),
    /// The node does not open it.
    #[error("cannot open the channel `{name}`: {why}")]
    Open {
        /// The channel.
        name: String,
        /// Why not.
        why: Why,
    },
    /// Others cannot find this node, nor the channel.
    #[error(
        "nobody would find the channel `{name}`, because others cannot find this node: start it without `accept(false)` and \
         `discover(false)`, or publish on another node"
    )]
    Hidden {
        /// The channel.
        name: String,
    },
    /// The mesh's root guards who may publish under this name, and the grant by which this node joined does not include it: nobody would
    /// find the channel. Or the channel is in a replicated log, and a voter of that does not let this node write there.
    #[error(
        "this node may not publish on `{name}`: {why}. Whoever has the key of the mesh's root can allow it: `net grant ID --host \
         '{name}'`; in a replicated log it may take `--write`, too"
    )]
    NoGrant {
        /// The channel.
        name: String,
        /// What is missing.
        why: No,
    },
    /// [`Opening::guarded_by`](super::Opening::guarded_by) would take the place of another guard, and let in some whom that keeps out.
    /// Nothing was changed.
    #[error(
        "this node has another guard on `{name}`, and `guarded_by` would end that: say with `Mesh::guard` who may read"
    )]
    Guarded {
        /// The channel.
        name: String,
    },
    /// A guard on the channel keeps nobody out: it is in a replicated log that every member of the mesh may read and write.
    #[error(
        "every member may keep the log `{log}`, and so get past the guard on `{name}`: guard `Right::Host` on `{log}` first"
    )]
    Unguarded {
        /// The channel.
        name: String,
        /// The log.
        log: String,
    },
    /// The event's name does not belong to the channel; nothing was published.
    #[error("`{name}` does not belong to the channel `{channel}`: publish it on one that covers it")]
    Name {
        /// The name of the event.
        name: String,
        /// The channel.
        channel: String,
    },
    /// The event is above the limit; nothing was published.
    #[error("an event of {len} bytes is above the limit of {limit}: split it, or send it on a stream")]
    TooLarge {
        /// Its length, in bytes.
        len: usize,
        /// The most that is possible, in bytes.
        limit: usize,
    },
    /// The value cannot be written as JSON, or what came is not of the type that is expected.
    #[error("JSON: {0}")]
    Json(String),
    /// The disk takes no more events of a durable channel, or the replicated log that keeps them has ended. Those that
    /// [`Channel::stored`](super::Channel::stored) proved are there when the channel is opened again; later ones may be, or not.
    #[error(
        "no more events of `{name}` are stored, and the last ones may be or not: if its replicated log was closed, open both again; else look whether the disk works, and start this node again"
    )]
    Disk {
        /// The channel.
        name: String,
    },
    /// 8 MiB of earlier events are still waiting in this node; nothing was published. Wait for room with
    /// [`Channel::ready`](super::Channel::ready), or publish many events in one call.
    #[error("too many earlier events are still waiting in this node: wait for room with `ready`")]
    Behind,
    /// A publisher does not let this node read: [`Why::NoGrant`] says what to do. From [`Subscription::admitted`](super::Subscription::admitted).
    #[error("{publisher} does not let this node read `{channel}`: {why}")]
    Refused {
        /// Who.
        publisher: EntityId,
        /// Its channel.
        channel: String,
        /// Why not.
        why: Why,
    },
    /// A publisher that the mesh knows did not answer in 10 s.
    #[error("{publisher} publishes on `{channel}`, but does not answer: `net why {publisher}` tells more")]
    Unreachable {
        /// Who.
        publisher: EntityId,
        /// Its channel.
        channel: String,
    },
    /// This worker no longer has the job: its time was over, and another one has it or did it.
    #[error("this worker no longer has the job: call `more_time` before its 30 s are over")]
    Late,
    /// The job was put off as asked, and now so many are that its group gets no job from this publisher until a pause is over. From
    /// [`Job::later`](super::Job::later).
    #[error(
        "the job is put off, but now {limit} jobs of this group are, which is the limit: it gets no other one of `{channel}` until a pause \
         ends. Use shorter pauses, or publish such jobs again when they are due"
    )]
    Stalled {
        /// The publisher's channel.
        channel: String,
        /// How many jobs of a group may be unfinished at one publisher.
        limit: usize,
    },
    /// The mesh was shut down.
    #[error("the mesh is shut down")]
    Shutdown,
}

impl std::fmt::Debug for ChannelError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl ChannelError {
    /// Whether the same call may succeed later without a change of arguments.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Behind | Self::Unreachable { .. } | Self::Refused { why: Why::Ahead, .. })
    }
}

/// Refuses what is no name and no pattern.
pub(crate) fn check(names: &str) -> Result<(), ChannelError> {
    let star = names.find('*');
    let ends = star.is_none_or(|at| at + 1 == names.len() && (at == 0 || names[..at].ends_with('/')));
    let fits = ends && (1..=MAX_NAME).contains(&names.len()) && crate::offers::can_tell(names);
    if fits { Ok(()) } else { Err(ChannelError::Names(names.into())) }
}

pub(super) fn json(error: serde_json::Error) -> ChannelError {
    ChannelError::Json(error.to_string())
}
