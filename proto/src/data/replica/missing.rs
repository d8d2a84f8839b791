//! Files that a copy has lost, as its marks show that to somebody who only reads its folder.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use super::disk::{FOLDS, SUMMARY, Summary, folds_in};
use super::{Kept, Saved};
use crate::codec::Wire;
use crate::log::{Inspector, REPLICA};

/// What the folder of a copy should have, and does not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// The positions before its oldest file of which it has not noted that it removed them. It notes that a moment afterwards: so they are
    /// also here if it was killed just then, or had no room for the note.
    pub records: Option<Range<u64>>,
    /// The folds that it knew at its last commit, and of which it has no file.
    pub folds: Vec<String>,
}

impl Missing {
    /// Of the copy that this inspector has read to its end. `snapshots` are the names in its folder [`SNAPSHOTS`](super::SNAPSHOTS), listed
    /// after that. A log that is not replicated misses nothing.
    pub fn of(inspector: &Inspector, snapshots: &[String]) -> Self {
        let kept = inspector.marked(REPLICA).and_then(|it| Kept::decode_exact(it).ok());
        let summary = inspector.marked(SUMMARY).and_then(Summary::read);
        let gone = kept.zip(summary).map(|(kept, summary)| kept.outline.base.position.max(summary.gone));
        let oldest = inspector.files().map(|(_, first)| first).min();
        let records = gone.zip(oldest).map(|(gone, oldest)| gone.saturating_add(1)..oldest);

        let log = inspector.reached().map(|(log, _)| log as u32);
        let held = snapshots.iter().filter_map(|file| Saved::in_file(file));
        let held = Vec::from_iter(held.filter(|(its, _)| Some(*its) == log).map(|(_, saved)| saved.name));
        let mut folds = folds_in(inspector.marked(FOLDS));
        folds.retain(|name| !held.contains(name));
        Self { records: records.filter(|it| !it.is_empty()), folds }
    }
}
