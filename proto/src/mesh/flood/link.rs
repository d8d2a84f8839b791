//! A neighbour, and what waits for it.

use alloc::collections::{BTreeSet, VecDeque};
use core::ops::Range;

use super::compare::{Answer, Sums};
use super::{Class, Why};
use crate::mesh::subnets::Subnets;
use crate::statement::{Slot, Statement};
use crate::time::{Duration, Instant};

/// How soon a neighbour is told of news that others bring it. Whoever hears of them from the other end first tells it nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Notes {
    /// At once, but for what gathers meanwhile.
    #[default]
    First,
    /// After the other end had time to tell of them.
    Second,
    /// Neither end wants the link, and both have others that mend what is missing.
    Seldom,
}

impl Notes {
    /// They gather for so long.
    pub const fn after(self) -> Duration {
        match self {
            Self::First => Duration::from_millis(50),
            Self::Second => Duration::from_millis(300),
            Self::Seldom => Duration::from_secs(10),
        }
    }
}

/// A neighbour, and what is to be sent to it: slots, and whatever stands in them then.
#[derive(Clone, Debug, Default)]
pub struct Link {
    pub gives: BTreeSet<(Class, Slot)>,
    pub notes: BTreeSet<Slot>,
    /// How soon it hears of what others bring it.
    pub told: Notes,
    /// Before these times no news leave, and no notes.
    pub gives_at: Option<Instant>,
    pub notes_at: Option<Instant>,
    /// Nor do news before all checks below this number are done: what came together goes on together.
    pub behind: Option<u64>,
    pub enough: BTreeSet<[u8; 16]>,
    pub answer: Option<Answer>,
    /// Statements whose issuer is not known yet.
    pub waiting: VecDeque<(Statement, Why)>,
    pub waiting_bytes: usize,
    pub bad: u8,
    /// Where it takes part, if that is not where this node does, and the sums of what is for it then.
    pub of: Subnets,
    pub sums: Sums,
}

impl Link {
    /// When something that gathers here leaves next, after what is due `now`.
    pub fn round(&self, now: Instant) -> Option<Instant> {
        let gives = self.gives_at.filter(|_| !self.gives.is_empty() || !self.enough.is_empty());
        let notes = self.notes_at.filter(|_| !self.notes.is_empty());
        gives.into_iter().chain(notes).filter(|at| *at > now).min()
    }

    /// Whether there are news that may leave, while these checks are under way.
    pub fn has_news(&mut self, now: Instant, checks: Range<u64>) -> bool {
        let waits = !self.gives.is_empty() || !self.enough.is_empty();
        waits && checks.start >= *self.behind.get_or_insert(checks.end) && self.gives_at <= Some(now)
    }

    /// What gathered leaves at once.
    pub const fn open(&mut self) {
        (self.gives_at, self.behind) = (None, Some(0));
    }

    /// It got news. Once that was all, the next ones leave at `next`.
    pub fn gave(&mut self, next: Instant) {
        if self.gives.is_empty() && self.enough.is_empty() {
            (self.gives_at, self.behind) = (Some(next), None);
        }
    }

    /// Something was added to what is to be sent, which is at most so much.
    pub fn bound(&mut self, most: usize) {
        if self.gives.len() + self.notes.len() > most {
            self.gives.clear();
            self.notes.clear();
            self.answer = Some(Answer::whole());
        }
    }
}
