//! Files that a copy has lost, as its marks show that to somebody who only reads its folder.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use super::disk::{EARLIER, FOLDS, REMOVED, SUMMARY, Summary, earlier_in, first_kept, folds_in, removed_in};
use super::{Kept, Note, Saved};
use crate::codec::Wire;
use crate::log::{Inspector, REPLICA};

/// What the folder of a copy should have, and does not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// The positions before its oldest file of which it has not noted that it removed them. It notes that a moment afterwards: so they are
    /// also here if it was killed just then, or had no room for the note.
    pub records: Option<Range<u64>>,
    /// The folds that it needed at its last commit, has not forgotten since, and of which it has no [file](Saved::file).
    pub folds: Vec<String>,
}

impl Missing {
    /// Of the copy that this inspector has read to its end. `snapshots` are the names in its folder [`SNAPSHOTS`](super::SNAPSHOTS), listed
    /// after that. A log that is not replicated misses nothing.
    pub fn of(inspector: &Inspector, snapshots: &[String]) -> Self {
        let oldest = inspector.files().map(|(_, first)| first).min();
        let records = first_marked(inspector).zip(oldest).map(|(first, oldest)| first..oldest);

        let log = inspector.reached().map(|(log, _)| log as u32);
        let is_in = |file: &String, name: &str, least: Note| match Note::in_file(file) {
            Some((its, fold, note)) => {
                Some(its) == log && fold == name && note.is_forgotten() && note > least
            }
            None => Saved::in_file(file).is_some_and(|(its, saved)| Some(its) == log && saved.name == name),
        };
        let needed = folds_in(inspector.marked(FOLDS)).filter(|(_, note)| !note.is_forgotten());
        let lost = needed.filter(|(name, note)| !snapshots.iter().any(|file| is_in(file, name, *note)));
        let folds = lost.map(|(name, _)| name.into()).collect();
        Self { records: records.filter(|it| !it.is_empty()), folds }
    }
}

/// The first position that a copy has by its marks.
fn first_marked(inspector: &Inspector) -> Option<u64> {
    let kept = Kept::decode_exact(inspector.marked(REPLICA)?).ok()?;
    let removed = removed_in(inspector.marked(REMOVED), &kept);
    let gone = Summary::read(inspector.marked(SUMMARY)?)?.gone;
    Some(first_kept(removed, gone, inspector.marked(EARLIER)))
}

/// Whether the copy that this inspector has read to its end does without these records, as the others had trimmed them when it came to
/// them. It looks like damage in its files, and is none.
pub fn is_gap(positions: &Range<u64>, inspector: &Inspector) -> bool {
    let gone = inspector.marked(SUMMARY).and_then(Summary::read).map_or(0, |summary| summary.gone);
    let is_apart = |had: Range<u64>| had.end <= positions.start || positions.end <= had.start;
    !positions.is_empty() && positions.end - 1 <= gone && earlier_in(inspector.marked(EARLIER)).all(is_apart)
}
