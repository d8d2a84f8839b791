//! What a daemon writes for people, as far as its host keeps it.

use std::collections::VecDeque;

use net_proto::handover::DaemonId;
use serde::{Deserialize, Serialize};

use crate::hosts::Store;

/// Bytes of a line; the rest is cut off.
const LONGEST: usize = 1 << 10;
/// Bytes of the lines that are kept,
const KEPT: usize = 64 << 10;
/// of which each counts so many beside its text.
const AROUND: usize = 64;

/// A line that a daemon [wrote](super::Cx::log), or in which its host tells that its code failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Line {
    /// Counts the lines since the daemon came to this host, or began there if it is volatile, from 1. Those before the first one are forgotten.
    pub number: u64,
    /// When, in microseconds since 1970 by the clock of the host.
    pub at: u64,
    /// What it says, in at most 1 KiB.
    pub text: String,
}

/// The newest lines.
#[derive(Debug, Default)]
pub(super) struct Lines {
    kept: VecDeque<Line>,
    bytes: usize,
    /// How many there ever were.
    count: u64,
    /// The store has them up to this one.
    saved: u64,
}

impl Lines {
    /// Those of earlier runs. `None`: there are none.
    pub(super) fn load(store: &Store, id: DaemonId) -> Option<Box<Self>> {
        let mut all = Self::default();
        for some in store.lines(id) {
            for line in postcard::from_bytes::<Vec<Line>>(&some).unwrap_or_default() {
                all.count = line.number.saturating_sub(1);
                all.write(line.at, &line.text);
            }
        }
        all.saved = all.count;
        (!all.is_empty()).then(|| Box::new(all))
    }

    /// Gives the store the new ones. What it has no room for goes with the next.
    pub(super) fn save(&mut self, store: &Store, id: DaemonId) {
        debug_assert!(self.saved < self.count, "a record without lines would take the place of the last one");
        let first = self.kept.partition_point(|line| line.number <= self.saved);
        let new: Vec<&Line> = self.kept.range(first..).collect();
        if let Some(oldest) = self.kept.front()
            && let Ok(bytes) = postcard::to_vec(&new)
            && store.add_lines(id, (oldest.number, self.count), &bytes)
        {
            self.saved = self.count;
        }
    }

    pub(super) fn write(&mut self, at: u64, text: &str) {
        let end = (0..=text.len().min(LONGEST)).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
        self.count += 1;
        self.bytes += AROUND + end;
        self.kept.push_back(Line { number: self.count, at, text: text[..end].into() });
        while self.bytes > KEPT
            && let Some(oldest) = self.kept.pop_front()
        {
            self.bytes -= AROUND + oldest.text.len();
        }
    }

    /// Goes on with later ones. Those that are forgotten of them count, too.
    pub(super) fn append(&mut self, later: Self) {
        self.count += later.count - later.kept.len() as u64;
        later.kept.iter().for_each(|line| self.write(line.at, &line.text));
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(super) fn to_vec(&self) -> Vec<Line> {
        self.kept.iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_are_kept_and_all_are_counted() {
        let (mut all, mut step) = (Lines::default(), Lines::default());
        all.write(0, "first");
        (0..2_000).for_each(|at| step.write(at, &"x".repeat(64)));
        all.append(step);
        let numbers: Vec<_> = all.to_vec().iter().map(|line| line.number).collect();
        assert_eq!(numbers, (1_490..=2_001).collect::<Vec<u64>>(), "512 of 128 bytes");
    }

    #[test]
    fn a_long_line_is_cut_between_two_letters() {
        let mut all = Lines::default();
        all.write(0, &"€".repeat(1_000));
        assert_eq!(all.to_vec()[0].text, "€".repeat(341));
    }
}
