//! Why a daemon does not move.

use alloc::string::String;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::codec::{BufferTooSmall, DecodeError, Reader, Writer};
use crate::daemon::text;
use crate::fold::{MAX_WHY, shorten};

/// Why a node does not take a daemon.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// It does not host daemons of this kind.
    #[error("it does not host this kind of daemon")]
    NoKind,
    /// Its code for them has a lower version than the state.
    #[error("it has an older version of this kind of daemon")]
    OlderVersion,
    /// The daemon is durable, and the node has no directory.
    #[error("it has no directory for a durable daemon")]
    NoDirectory,
    /// It has another daemon of this name.
    #[error("it has another daemon of this name")]
    NameTaken,
    /// As many daemons are on their way to it as it takes at a time.
    #[error("too many daemons are on their way to it: try again")]
    Busy,
    /// Who asks has not proved that it owns the daemon.
    #[error("it does not take this node for the daemon's owner")]
    NotOwner,
    /// It knows nothing of this daemon or of this move, or no longer.
    #[error("it knows nothing of this")]
    Unknown,
    /// It has lost the memory to which the daemon was given.
    #[error("it has forgotten all that it knew when it took the daemon")]
    Forgotten,
    /// It knows of a force that has overruled whoever gave it the daemon.
    #[error("it knows that an operator has forced another owner")]
    Overruled,
    /// What it has stored of the daemon and what it is shown do not come from each other: there are two copies, as after a directory was restored.
    #[error("it has had another copy of the daemon, as from a backup: force the one that is to stay")]
    OtherCopy,
    /// It does not say of itself what the daemon asks for: this clause.
    #[error("it does not fit `{0}`")]
    Unfit(String),
    /// It has too little of this left, or does not say how much.
    #[error("it has too little `{0}` free")]
    NoRoom(String),
    /// Who brings the daemon lacks a right that the daemon would use there: on this name.
    #[error("this node lacks a right on `{0}` there")]
    NoRight(String),
    /// A rule of its own is against it, for this reason.
    #[error("its rule says: {0}")]
    Rule(String),
    /// It cannot run the daemon, for this reason.
    #[error("it cannot run the daemon: {0}")]
    Cannot(String),
}

impl Refusal {
    /// Those without a text, by their numbers from 1.
    const PLAIN: [Self; 10] = [
        Self::NoKind,
        Self::OlderVersion,
        Self::NoDirectory,
        Self::NameTaken,
        Self::Busy,
        Self::NotOwner,
        Self::Unknown,
        Self::Forgotten,
        Self::Overruled,
        Self::OtherCopy,
    ];

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let with = match r.u8("refusal")? {
            32 => Self::Unfit,
            33 => Self::NoRoom,
            34 => Self::NoRight,
            35 => Self::Rule,
            36 => Self::Cannot,
            plain => {
                let known = Self::PLAIN.into_iter().zip(1..).find(|(_, number)| *number == plain);
                return known.map(|(why, _)| why).ok_or(DecodeError::Invalid("refusal"));
            }
        };
        text(r, MAX_WHY, "why").map(with)
    }

    /// A long text is cut.
    pub(super) fn write(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        let (number, why) = match self {
            Self::Unfit(why) => (32, why),
            Self::NoRoom(why) => (33, why),
            Self::NoRight(why) => (34, why),
            Self::Rule(why) => (35, why),
            Self::Cannot(why) => (36, why),
            plain => return w.u8(Self::PLAIN.iter().position(|it| it == plain).map_or(0, |at| at as u8 + 1)),
        };
        w.u8(number)?;
        w.bytes(shorten(why).as_bytes())
    }
}

/// Why a daemon did not go to a node. But for [`Self::Lost`] and [`Self::Overruled`] it runs on where it was.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Failure {
    /// The node does not take it.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The node does not answer.
    #[error("it does not answer")]
    Unreachable,
    /// The node may not host the daemon's name, by the guards of the mesh or of the daemon's owner.
    #[error("it may not host this name")]
    Barred,
    /// The daemon would have stood still for more than 2 s, or was not done with what waited for it after 30 s.
    #[error("the daemon would have paused for too long")]
    TooSlow,
    /// The daemon's code gets no thread, and events wait for it that would not travel.
    #[error("its kind hangs on its host, and the events that wait for it there could be lost")]
    Stalled,
    /// The move was given up before its commit.
    #[error("the move was cancelled")]
    Cancelled,
    /// Another move of the daemon is under way.
    #[error("the daemon is being moved already")]
    Moving,
    /// Its chain has [`MAX_OWNERS`](super::MAX_OWNERS) statements.
    #[error("the daemon has been on 1,024 nodes: start another one from its image")]
    Worn,
    /// It was given to the node, which then lost its memory: a volatile daemon in a restart, a durable one with the directory. No node that
    /// answers has had the daemon since; one that does not answer may have it.
    #[error("it was given the daemon, and has forgotten that: force the daemon back")]
    Lost,
    /// An operator has forced another owner meanwhile, which may be the node that wanted to give it away. Or that node had given it away
    /// before, and its directory was restored since.
    #[error("an operator has forced another owner, or this node has given the daemon away before")]
    Overruled,
}

impl Failure {
    /// Whether the same move may succeed later, with nothing changed by hand.
    pub const fn is_retryable(&self) -> bool {
        use Refusal::{Busy, NoRoom, Unknown};
        matches!(
            self,
            Self::Unreachable | Self::TooSlow | Self::Moving | Self::Refused(Busy | NoRoom(_) | Unknown)
        )
    }
}
