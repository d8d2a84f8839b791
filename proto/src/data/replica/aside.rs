//! Records that a copy had and gave up without having seen them committed, as those that a leader wrote while it was cut off.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use super::writers::{name_of, repeats};
use crate::log::Run;

/// Most runs and bytes that are kept. Then the oldest ones go.
const RUNS: usize = 1_024;
const BYTES: usize = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct Aside {
    runs: VecDeque<Run>,
    bytes: usize,
    /// All that were set aside and not committed afterwards, also those for which there was no room.
    pub records: u64,
    is_changed: bool,
}

impl Aside {
    pub fn keep(&mut self, run: &Run) {
        if run.is_hidden() {
            return;
        }
        // Its writer may have submitted it to several leaders that lost.
        self.settle(run);
        self.runs.push_back(run.own());
        self.bytes += run.bytes();
        self.records += u64::from(run.len());
        self.is_changed = true;
        while self.runs.len() > RUNS || self.bytes > BYTES {
            self.bytes -= self.runs.pop_front().map_or(self.bytes, |old| old.bytes());
        }
    }

    /// This run is committed: the records of a writer that has submitted them again, or their refusal; or those that anybody has repeated
    /// under their name.
    pub fn settle(&mut self, run: &Run) {
        let index = self.runs.iter().position(|kept| name_of(kept) == name_of(run) || repeats(run, kept));
        if let Some(kept) = index.and_then(|index| self.runs.remove(index)) {
            self.bytes -= kept.bytes();
            self.records -= u64::from(kept.len());
            self.is_changed = true;
        }
    }

    /// All that are kept, if they are others than the last time.
    pub fn news(&mut self) -> Option<Vec<Run>> {
        mem::take(&mut self.is_changed).then(|| self.runs.iter().cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Tail;

    fn run(seq: u64, bytes: usize) -> Run {
        let mut tail = Tail::new(1, 1, seq, 0);
        tail.append(&[alloc::vec![7u8; bytes]], None, 0).unwrap();
        tail.take().unwrap().finish()
    }

    #[test]
    fn the_newest_are_kept_once_and_until_they_are_committed() {
        for (count, bytes, kept) in [(2_000, 1, RUNS), (9, 1_000_000, 4)] {
            let mut aside = Aside::default();
            (1..=count).chain([count]).for_each(|seq| aside.keep(&run(seq, bytes)));
            assert_eq!((aside.records, aside.news().map(|runs| runs.len())), (count, Some(kept)));
            assert_eq!(aside.news(), None);
            aside.settle(&run(count, bytes));
            let newest = aside.news().and_then(|runs| runs.last().map(|run| run.seq));
            assert_eq!((aside.records, newest), (count - 1, Some(count - 1)));
        }
    }
}
