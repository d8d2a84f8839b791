//! Durable files: the threads that write them, a version that forgets, and what both must keep.
//!
//! `docs/STORAGE.md` is the contract; [`conformance`] runs it against any implementation.

mod conformance;
mod file;
mod forgetting;
pub mod state;

pub use conformance::{Reopen, conformance, conforms};
pub(crate) use file::folders;
pub use file::{FileStorage, sync_names};
pub use forgetting::{Change, Disk, Forgetting};

use std::future::poll_fn;

use net_proto::storage::{Storage, StoreError, StoreOp, StoreResult, Ticket};

/// Longest file name, in bytes.
pub const MAX_NAME: usize = 100;

/// The next result of a storage. Dropping the future [gives up](Storage::give_up) all that was submitted, so whoever has a time limit
/// does not wait for a disk that hangs.
pub async fn next_done(storage: &mut dyn Storage) -> (Ticket, StoreResult) {
    struct Waiting<'a>(&'a mut dyn Storage, bool);
    impl Drop for Waiting<'_> {
        fn drop(&mut self) {
            if self.1 {
                self.0.give_up();
            }
        }
    }
    let mut waiting = Waiting(storage, true);
    let done = poll_fn(|cx| waiting.0.poll_done(cx)).await;
    waiting.1 = false;
    done
}

/// Checks the name of a file, or of one in a folder: letters, digits, `.`, `_` and `-`, not beginning with a dot, at most
/// [`MAX_NAME`] bytes; one `/` between the names of folder and file. The same on every system, so that no name works on
/// one and not on another.
pub fn check_name(name: &str) -> Result<(), StoreError> {
    let plain = |part: &str| {
        let letters = part.bytes().all(|c| c.is_ascii_alphanumeric() || matches!(c, b'.' | b'_' | b'-'));
        letters && !part.is_empty() && !part.starts_with('.')
    };
    let fits =
        name.split_once('/').map_or_else(|| plain(name), |(folder, file)| plain(folder) && plain(file));
    if fits && name.len() <= MAX_NAME { Ok(()) } else { Err(StoreError::BadName) }
}

/// Checks the name of a folder.
pub fn check_folder(name: &str) -> Result<(), StoreError> {
    if name.contains('/') { Err(StoreError::BadName) } else { check_name(name) }
}

/// Those of `names` that are in a folder, without its own; those that are in none for an empty `folder`.
pub fn names_in<'a>(folder: &str, names: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let of = |name: &'a String| match name.split_once('/') {
        Some((its, file)) => (its == folder).then(|| file.to_owned()),
        None => folder.is_empty().then(|| name.clone()),
    };
    names.into_iter().filter_map(of).collect()
}

/// The files that an operation names. Only operations with a file in common wait for each other.
pub fn files_of(op: &StoreOp) -> [Option<&str>; 2] {
    match op {
        StoreOp::Open { file, .. }
        | StoreOp::Write { file, .. }
        | StoreOp::Sync { file }
        | StoreOp::Read { file, .. }
        | StoreOp::Truncate { file, .. }
        | StoreOp::Remove { file } => [Some(file), None],
        StoreOp::Rename { from, to } => [Some(from), Some(to)],
        _ => [None, None],
    }
}
