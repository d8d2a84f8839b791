//! Who begins and who ceases to fit.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Found, Index, Predicate};
use crate::identity::EntityId;

/// What became of a node that fits, or fitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It fits now.
    Came(Found),
    /// It fits still, and says something else of itself.
    Changed(Found),
    /// It does not fit any more, or cannot be reached.
    Gone(EntityId),
}

/// A question that stays open. It begins with all who fit.
#[derive(Clone, Debug)]
pub struct Watch {
    query: Predicate,
    seen: u64,
    /// Who was told, by place in the index.
    told: BTreeMap<u32, EntityId>,
}

impl Watch {
    /// Has told nothing yet.
    pub const fn new(query: Predicate) -> Self {
        Self { query, seen: 0, told: BTreeMap::new() }
    }

    /// What changed since the last time; of several changes of a node the last one counts. It costs a look at each node
    /// that changed, so it can be called whenever [`Index::turn`] is another one.
    pub fn poll(&mut self, index: &Index) -> Vec<Change> {
        let mut changes = Vec::new();
        for slot in index.changed_since(self.seen) {
            let fits = index.fits(slot, &self.query);
            let before = match fits {
                Some(found) => self.told.insert(slot, found.id),
                None => self.told.remove(&slot),
            };
            // Somebody else may have come to its place.
            let stays = before.is_some() && before == fits.map(|found| found.id);
            changes.extend(before.filter(|_| !stays).map(Change::Gone));
            changes.extend(fits.map(if stays { Change::Changed } else { Change::Came }));
        }
        // A node that was forgotten and came back may have an earlier place now.
        changes.sort_by_key(|change| !matches!(change, Change::Gone(_)));
        self.seen = index.turn();
        changes
    }
}
