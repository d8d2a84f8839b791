//! The member that keeps everything while the others trim. It may miss records, but loses none that it has had.

use std::collections::BTreeSet;
use std::ops::Range;

use super::commits::{Commit, most};
use crate::disk::Disk;
use crate::grammar::work::Verdict;

#[derive(Debug, Default)]
pub(super) struct Archive {
    /// On its first disk and on its second.
    pub folders: Vec<Disk>,
    shown: BTreeSet<u64>,
}

impl Archive {
    /// It is about to open its copy. Of records that this disk does not call committed, nobody may be able to say so any more.
    pub fn opens(&mut self, disk: u32) {
        let committed = self.folders.get(disk as usize).map_or(0, |folder| most(folder, Commit::applied));
        self.shown.retain(|position| *position <= committed);
    }

    pub fn shows(&mut self, position: u64) {
        self.shown.insert(position);
    }

    pub fn may_lack(&self, positions: &Range<u64>) -> Verdict {
        match self.shown.range(positions.clone()).next() {
            Some(at) => {
                Err(format!("kept: it keeps everything and has shown {at}, but {positions:?} are gone"))
            }
            None => Ok(()),
        }
    }
}
