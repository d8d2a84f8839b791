//! Lanes for what may get lost. Each stands beside one on which a peer follows, and ends with it.

use alloc::collections::BTreeMap;

use crate::lane::Lane;

/// Messages that may wait in such a lane to leave. What waits in the log instead gives way to what is newer.
const WAITING: u64 = 32;

#[derive(Debug)]
struct Line {
    /// The lane beside which it stands.
    reads: Lane,
    /// Messages that were given to it, and those of them that left.
    given: u64,
    left: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Loose {
    /// By the lane on which a peer follows; the same one, where no other could be opened.
    beside: BTreeMap<Lane, Lane>,
    lines: BTreeMap<Lane, Line>,
}

impl Loose {
    /// The lane beside this one, if it was asked for before.
    pub fn beside(&self, reads: Lane) -> Option<Lane> {
        self.beside.get(&reads).copied()
    }

    /// A lane was opened beside this one, or could not be: then this one serves.
    pub fn opened(&mut self, reads: Lane, lane: Option<Lane>) -> Lane {
        if let Some(lane) = lane {
            self.lines.insert(lane, Line { reads, given: 0, left: 0 });
        }
        let lane = lane.unwrap_or(reads);
        self.beside.insert(reads, lane);
        lane
    }

    /// Whether more may wait in a lane. Others have rules of their own.
    pub fn has_room(&self, lane: Lane) -> bool {
        self.lines.get(&lane).is_none_or(|line| line.given - line.left < WAITING)
    }

    /// Whether anything waits in a lane.
    pub fn waits(&self, lane: Lane) -> bool {
        self.lines.get(&lane).is_some_and(|line| line.left < line.given)
    }

    /// A lane was given a message of this number.
    pub fn given(&mut self, lane: Lane, number: u64) {
        if let Some(line) = self.lines.get_mut(&lane) {
            line.given = line.given.max(number + 1);
        }
    }

    /// All messages up to this one left.
    pub fn left(&mut self, lane: Lane, number: u64) {
        if let Some(line) = self.lines.get_mut(&lane) {
            line.left = line.left.max(number + 1).min(line.given);
        }
    }

    /// The lane beside which this one stands.
    pub fn reads(&self, lane: Lane) -> Option<Lane> {
        self.lines.get(&lane).map(|line| line.reads)
    }

    /// A peer follows no more on this lane: the one beside it is to be closed, if there is one.
    pub fn ended(&mut self, reads: Lane) -> Option<Lane> {
        let lane = self.beside.remove(&reads)?;
        self.lines.remove(&lane).map(|_| lane)
    }

    /// A peer is gone: so are the lanes on which nobody follows any more.
    pub fn retain(&mut self, is_read: impl Fn(Lane) -> bool) {
        self.beside.retain(|reads, _| is_read(*reads));
        self.lines.retain(|_, line| is_read(line.reads));
    }

    /// The peer closed this lane: the one beside it serves instead.
    pub fn refused(&mut self, lane: Lane) -> Option<Lane> {
        let reads = self.lines.remove(&lane)?.reads;
        self.beside.insert(reads, reads);
        Some(reads)
    }
}
