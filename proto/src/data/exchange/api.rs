//! What applications ask of the exchange, and what it tells them.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::list::{BlobId, Has};
use super::wire::Why;
use crate::identity::EntityId;

/// Who gets a blob of this node that asks for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Readers {
    /// Nobody.
    Nobody,
    /// Every member of the mesh that knows the blob's name, which nobody can guess.
    Members,
    /// Who may read this name.
    Of(String),
}

/// What applications ask for. A *shelf* is whatever has the bytes of one blob; its number is the application's, and never
/// used again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// The shelf has a whole blob, for others. [`Event::Now`] says so, or why they do not get it; then [`Event::Wanted`] for each
    /// piece.
    Share {
        /// The shelf.
        shelf: u64,
        /// What it has.
        blob: BlobId,
        /// Its chunks.
        count: u32,
        /// Who gets it.
        readers: Readers,
    },
    /// The shelf is to have a blob. [`Event::Came`] for each item, [`Event::Now`] when something changes; what it has it gives
    /// to others, as with [`Command::Share`].
    Fetch {
        /// The shelf.
        shelf: u64,
        /// What it is to have.
        blob: BlobId,
        /// Who gets it from here.
        readers: Readers,
        /// Who may have it. Those that are not connected are asked when they are.
        from: Vec<EntityId>,
    },
    /// The shelf may have these chunks at their places already: from an earlier fetch, or copied from an older version. Each is
    /// read and checked before it counts, and asked of others only if it is wrong. To be told before the list is
    /// [`Stored`](Command::Stored), or others are asked for them, too.
    There {
        /// A shelf that fetches.
        shelf: u64,
        /// Which, of all that the list has.
        there: Has,
    },
    /// These may have it, too.
    From {
        /// A shelf that fetches.
        shelf: u64,
        /// Who.
        from: Vec<EntityId>,
    },
    /// Answers [`Event::Wanted`].
    Read {
        /// Its ticket.
        ticket: u64,
        /// The bytes; `None`: they cannot be read.
        bytes: Option<Bytes>,
    },
    /// Answers [`Event::Came`]: others may have the item from now on.
    Stored {
        /// The shelf.
        shelf: u64,
        /// The item.
        item: u32,
        /// Whether it could be written. If not, the fetch is over.
        ok: bool,
    },
    /// The shelf is gone. What is wanted of it needs no answer any more.
    Drop {
        /// The shelf.
        shelf: u64,
    },
    /// The shelf does not need these chunks, at none of their places: nobody is asked for them. Once told, the shelf never has all of
    /// the blob, so others get nothing from it when the fetch is over. Before the list is [`Stored`](Command::Stored) it is told in time
    /// for all of them, later for those that nobody was asked for yet.
    Skip {
        /// A shelf that fetches.
        shelf: u64,
        /// Which, of all that the list has. Of equal chunks only the first counts.
        items: Has,
    },
    /// As [`Command::Fetch`] without readers, of a blob that a replicated log waits for. Other fetches cannot take all places from these, and it gets only what was [shared so](Command::ShareUrgently).
    /// It fails with [`Failure::Full`] if one with other holders needs its place, while it is starved or nobody has answered for 30 s;
    /// or if any does, while its shelf has stored nothing for as long.
    FetchUrgently {
        /// The shelf.
        shelf: u64,
        /// What it is to have.
        blob: BlobId,
        /// Who may have it.
        from: Vec<EntityId>,
    },
    /// As [`Command::Share`] with all members, for such fetches alone. They do not wait for others; and if its shelf reads none
    /// for 30 s, who asks hears that it cannot.
    ShareUrgently {
        /// The shelf.
        shelf: u64,
        /// What it has.
        blob: BlobId,
        /// Its chunks.
        count: u32,
    },
}

/// What the exchange tells a shelf. It never has more than [`MAX_UNANSWERED`](super::MAX_UNANSWERED) of the first two without
/// an answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Event {
    /// Somebody needs bytes of an item. To be answered by [`Command::Read`], with as many as were wanted.
    Wanted {
        /// The shelf.
        shelf: u64,
        /// For the answer.
        ticket: u64,
        /// 0: the encoded [`List`](super::List); else a chunk.
        item: u32,
        /// The first byte, counted from where the item begins.
        offset: u32,
        /// How many: at least one. Of the list there may be fewer.
        len: u32,
    },
    /// An item came, and its hash is right. To be written at each of [its places](super::List::places), and answered by
    /// [`Command::Stored`]. The list, item 0, is the first, and nothing else comes before that is answered.
    Came {
        /// The shelf.
        shelf: u64,
        /// Which.
        item: u32,
        /// All of it.
        bytes: Bytes,
    },
    /// How the blob stands from now on.
    Now {
        /// The shelf.
        shelf: u64,
        /// It.
        state: State,
    },
    /// Somebody who was to have the blob gives nothing.
    Refused {
        /// The shelf.
        shelf: u64,
        /// Who.
        by: EntityId,
        /// Why.
        why: Why,
    },
}

/// How a blob stands at a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum State {
    /// It has no list yet.
    Listing,
    /// Chunks come.
    Fetching,
    /// Nobody who can be reached has what is missing. It goes on when somebody does.
    Starved,
    /// The shelf has all of it that it needs: a fetch is over.
    Whole,
    /// The fetch is over.
    Failed(Failure),
}

/// Why a fetch is over before the blob is whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize)]
#[non_exhaustive]
pub enum Failure {
    /// There are [`MAX_FETCHES`](super::MAX_FETCHES) fetches, or [`MAX_SHELVES`](super::MAX_SHELVES) shelves.
    #[error("this node already fetches or shares as many files as it can: wait until one has ended")]
    Full,
    /// The shelf could not write. What it has stays, and another fetch goes on from there.
    #[error("the data could not be written: check the disk")]
    Shelf,
    /// The name is that of something else.
    #[error("this is not the id of a shared file")]
    NoBlob,
}
