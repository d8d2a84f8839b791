//! What a reader gets of one file: its records, and the positions at which there should have been some.

use alloc::vec::Vec;

use super::format::{Found, Name, Scan};
use super::{Gone, Part};

/// A page that a reader waits for.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) reader: u64,
    pub(super) at: u64,
    /// What this file has ends there.
    pub(super) limit: u64,
    pub(super) name: Name,
    pub(super) scan: Scan,
    /// Its reader is still there.
    pub(super) is_wanted: bool,
}

impl Reading {
    /// Takes from a commit what belongs here and was not read yet.
    pub(super) fn take(&mut self, found: Found, parts: &mut Vec<Part>) {
        self.lose(found.first, parts);
        let mut first = found.first;
        for run in found.content.runs {
            let end = first.saturating_add(run.len().into());
            if end > self.at && first < self.limit {
                let (skip, count) = (self.at - first, end.min(self.limit) - self.at);
                let run = run.part(skip as u32, count as u32, usize::MAX);
                parts.push(Part::Records { first: self.at, run });
                self.at += count;
            }
            first = end;
        }
    }

    /// Whatever should be before `to` and was not found is damaged.
    pub(super) fn lose(&mut self, to: u64, parts: &mut Vec<Part>) {
        let to = to.min(self.limit);
        if to > self.at {
            parts.push(Part::Lost { positions: self.at..to, why: Gone::Damaged });
            self.at = to;
        }
    }
}
