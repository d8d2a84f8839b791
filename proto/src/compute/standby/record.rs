//! What the log of a standby daemon has.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::bus::{MAX_EVENT, Position};
use crate::daemon::{Origin, Source};
use crate::identity::EntityId;

/// Longest input, and longest answer, in bytes: each has to fit into a record.
pub const MAX_INPUT: usize = MAX_EVENT as usize - 256;

/// What a daemon answers, or why it refuses.
pub type Answer = Result<Bytes, String>;

/// A record. Logs keep them for long: variants are only added, and only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// A node is a member, from one of its starts on.
    Joined {
        /// Which.
        node: EntityId,
        /// Where it is; empty: it may be anywhere.
        zone: String,
        /// Names the code that it has for the daemon.
        kind: String,
    },
    /// Something for the daemon, from any member.
    Input(Input),
    /// A leader takes over. Nothing counts any more that has a lower epoch.
    Lead {
        /// The term in which it was elected.
        epoch: u64,
        /// Who.
        node: EntityId,
    },
    /// A part of the next image that the last one does not have.
    Chunk {
        /// That of the leader who wrote it.
        epoch: u64,
        /// BLAKE3 of its bytes.
        hash: [u8; 32],
        /// Those.
        bytes: Bytes,
    },
    /// An answer that counts with the next commit.
    Answer {
        /// That of the leader who wrote it.
        epoch: u64,
        /// The position of the call in the log.
        input: u64,
        /// What it is.
        answer: Answer,
    },
    /// A step counts, with all that it did.
    Commit {
        /// That of the leader who made it.
        epoch: u64,
        /// The chunks of its image with an empty state,
        head: Vec<[u8; 32]>,
        /// and those of the state.
        state: Vec<[u8; 32]>,
    },
    /// The daemon is to run nowhere, and takes no inputs. Those that wait stay.
    Stop,
    /// It is to run again, if it was stopped.
    Start,
    /// A member is about to leave. Nobody is to count on it until it has joined again.
    Leaves {
        /// Which.
        node: EntityId,
    },
    /// How the daemon is to be run.
    Terms(Draft),
    /// Nobody runs the daemon, as the patrons of its terms lack a right. Terms that were replaced are to count as new ones.
    Revives {
        /// Their digest,
        digest: [u8; 32],
        /// and the [edition](super::Ledger::edition) of which that was found. Behind a later one this changes nothing.
        edition: u64,
    },
    /// The log has a number that the ledger does not know. After a recovery the channels begin anew: positions have another major part
    /// then, so subscribers would take the outputs that are kept for new ones.
    Number {
        /// The one that the ledger [had](super::Ledger::log). If it has another one by now, this changes nothing.
        from: Option<u64>,
        /// The present one.
        to: u64,
        /// Who says so. After a recovery that is the only member: the node on which it was made.
        node: EntityId,
        /// Its grants, after a recovery. They show its rights when it has left the mesh.
        grants: Vec<Vec<u8>>,
    },
    /// A leader runs the daemon no longer, and events waited for it there. This counts also behind a stop or new terms, as no step does.
    PutOff {
        /// That of this leader.
        epoch: u64,
        /// Their sources, each with the life in which they begin: the major part of a position, or 0.
        sources: Vec<(Source, u64)>,
    },
}

/// Terms that a member proposes. The ledger believes what is said of them here: each member checks the title before it goes by that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draft {
    /// Who has signed them.
    pub patron: EntityId,
    /// Their [digest](crate::handover::Terms::digest).
    pub digest: [u8; 32],
    /// The channels of the daemon.
    pub publishes: Vec<String>,
    /// A [title](crate::handover::Title), of which only the terms count.
    pub title: Bytes,
    /// A program says them now. Else a recruit has brought them, and they count only if there are none.
    pub is_spawned: bool,
}

/// What a daemon is told, or asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Input {
    /// `None`: it is told, and nobody waits for an answer.
    pub call: Option<Call>,
    /// At most [`MAX_INPUT`].
    pub bytes: Bytes,
}

/// Tells one call from all others, at however many members it is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// Who calls.
    pub from: EntityId,
    /// Random, and the same each time that the call is made.
    pub token: [u8; 16],
    /// A position that the log had reached before the call was first made; `u64::MAX` if it is made only once.
    pub since: u64,
}

/// To a cell the inputs are a source without a name, so an image says how far it has them. This is where the one at a position of the log
/// comes from.
pub fn origin(position: u64) -> (Source, Position) {
    (Source::INPUTS, Position::new(1, position))
}

/// The position in the log of the input that came from there; `None`: that is no input.
pub fn position(origin: &Origin) -> Option<u64> {
    match origin {
        Origin::Source(source, at) if source.name.is_empty() => Some(at.minor),
        _ => None,
    }
}
