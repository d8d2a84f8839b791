//! A log: records with positions, in memory and in files. `docs/protocol/log.md` has the bytes, the states and the reasons.
//!
//! ```text
//! append ─▶ Tail ──take───▶ Files ─▶ storage
//!            ▲                │
//!            └───durable──────┘      readers: Tail, and Files for what is older
//! ```
//!
//! Callers share the [`Tail`] under a short lock. [`Files`] belong to whoever drives the storage, so nothing is hashed or
//! written under that lock. A log in memory is a [`Tail`] alone. An [`Inspector`] reads the files of a log that others may have open.

mod files;
mod format;
mod inspect;
mod reading;
mod run;
mod tail;
#[cfg(test)]
mod tests;

use core::ops::Range;

pub use files::{Cursor, Event, Files, FilesError, Page, Sizes};
pub use format::{Content, MAX_KEY, MAX_MARKS, Marks, REPLICA};
pub use inspect::{Finding, Inspector};
pub(crate) use run::HOLE;
pub use run::{MAX_RUN, Run, RunBuilder, RunEvent, RunEvents};
pub use tail::{Batch, MAX_APPEND, MAX_WAITING, Refused, Seen, Tail};

/// What a reader gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// Records, in order.
    Records {
        /// Position of the first.
        first: u64,
        /// The records.
        run: Run,
    },
    /// These records are gone; reading goes on behind them.
    Lost {
        /// Their positions.
        positions: Range<u64>,
        /// Why.
        why: Gone,
    },
}

/// Name of an empty file that makes a folder the log with this number, whose first record will be at `first`.
pub fn beginning(log: u64, first: u64) -> alloc::string::String {
    alloc::string::ToString::to_string(&format::Name { number: 1, first, log })
}

/// Why records are gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Gone {
    /// The log had no room for them any more.
    #[error("removed to make room")]
    Expired,
    /// The disk does not have what was written there.
    #[error("damaged on the disk")]
    Damaged,
}

/// Contents of commits, for tests and fuzzers: records, a mark, and nothing.
#[doc(hidden)]
pub fn samples() -> [Content; 3] {
    use crate::data::event::{EventId, ProducerId};
    let id = |seq| EventId { producer: ProducerId(0xa7), incarnation: 9, shard: 0, seq };
    let mut run = RunBuilder::new(id(1), 1_000_000_000);
    run.push(id(1), 1_000_000_000, b"one");
    run.push(id(2), 1_000_000_005, b"two");
    let mark = (b"hold:fold/tasks".to_vec(), 2u64.to_le_bytes().to_vec());
    let records = Content { marks: Marks::new(), runs: [run.finish()].into() };
    [records, Content { marks: [mark].into(), runs: alloc::vec::Vec::new() }, Content::default()]
}

/// A file of the log 0xa7 with the first of these commits, with two, and with all; for the same.
#[doc(hidden)]
pub fn file_samples() -> [alloc::vec::Vec<u8>; 3] {
    let name = format::Name { number: 1, first: 1, log: 0xa7 };
    let mut file = alloc::vec::Vec::new();
    samples().map(|content| {
        let next = if file.is_empty() { 1 } else { 3 };
        let commit = format::seal(&name, file.len() as u64, next, &content);
        file.extend(commit);
        file.clone()
    })
}
