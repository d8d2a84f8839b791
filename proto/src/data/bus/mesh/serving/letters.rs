//! Events that groups put aside are copied to a log of their own: that of the events drops them when they give way.
//!
//! A log loses only its oldest records. So a copy that is still needed is written again when it has fallen far behind.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

use crate::bus::{Position, Shard};
use crate::log::Run;

/// In the place of a shard, of that log. No name has so many.
pub(super) const LETTERS: Shard = Shard::MAX;
/// What is counted for a copy beside its event.
const EACH: u64 = 1 << 10;
/// Bytes behind a copy from which on it is written again. All that may be needed at once take less than half of it.
pub(super) const BEHIND: u64 = 12 << 20;

/// Where the copies are.
#[derive(Debug)]
pub(super) struct Copies {
    /// By the position of their events: the number of the record, and how many bytes came before it.
    all: BTreeMap<Position, (u64, u64)>,
    /// The same of the next record.
    next: u64,
    bytes: u64,
}

impl Copies {
    pub const fn new() -> Self {
        Self { all: BTreeMap::new(), next: 1, bytes: 0 }
    }

    /// The log has this record. Answers the position of its event, which a copy has in the place of its incarnation and sequence.
    pub fn has(&mut self, record: u64, copy: &Run) -> Position {
        let at = Position::new(copy.incarnation, copy.seq);
        self.all.insert(at, (record, self.bytes));
        self.next = record.saturating_add(1);
        self.bytes += EACH + copy.bytes() as u64;
        at
    }

    /// The log was read, and its next record gets this number.
    pub const fn stands(&mut self, next: u64) {
        self.next = next;
    }

    /// All records are durable, and these events are needed. Answers before which record none is, and what is to be appended.
    pub fn renew<'a>(&mut self, needed: impl Iterator<Item = (Position, &'a Run)>) -> (u64, Vec<Run>) {
        let (had, mut oldest, mut new) = (mem::take(&mut self.all), self.next, Vec::new());
        // Several groups may have failed at the same one.
        for (at, run) in needed.collect::<BTreeMap<_, _>>() {
            let place = had.get(&at).copied();
            oldest = place.map_or(oldest, |(record, _)| record.min(oldest));
            if let Some(place) = place.filter(|(_, before)| self.bytes - before < BEHIND) {
                self.all.insert(at, place);
            } else {
                let mut copy = run.clone();
                (copy.incarnation, copy.seq) = (at.major, at.minor);
                self.has(self.next, &copy);
                new.push(copy);
            }
        }
        (oldest, new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::{EventId, ProducerId};
    use crate::log::RunBuilder;

    /// One stays unread, while others come and go.
    #[test]
    fn a_copy_that_is_needed_stays_and_keeps_few_others_on_the_disk() {
        let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq: 1 };
        let mut run = RunBuilder::new(id, 0);
        assert!(run.push(id, 0, &[0; 1 << 10]));
        let (run, mut copies, mut log) = (run.finish(), Copies::new(), Vec::new());
        let (most, mut last) = (BEHIND / (EACH + (1 << 10)) + 2, 1);
        for event in 2..3 * most {
            let needed = [1, event].map(|minor| (Position::new(7, minor), &run));
            let (oldest, new) = copies.renew(needed.into_iter());
            assert!(oldest <= last && copies.next - oldest <= most, "{oldest} at {event}");
            for copy in new {
                log.push(copy.seq);
                last = if copy.seq == 1 { log.len() as u64 } else { last };
            }
        }
        assert!(log.iter().filter(|event| **event == 1).count() <= 4);
        assert_eq!(copies.renew(core::iter::empty()), (log.len() as u64 + 1, Vec::new()));
    }
}
