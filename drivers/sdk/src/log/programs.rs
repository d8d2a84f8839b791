//! Which versions of its folds a member runs, for those that would take an update back.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::rt::Instant;

/// A program opens a fold within this time after the log, and ends within it after it has closed the fold.
const BETWEEN: Duration = Duration::from_secs(10);
/// Between two warnings that a program skips records.
const REMINDER: Duration = Duration::from_secs(60);

/// Whether a member runs no greater version of a fold than the one that asks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Question {
    pub fold: String,
    pub version: u8,
    /// A member that lacks this position still catches up.
    pub committed: u64,
}

/// By the name of the fold, since the log was opened.
#[derive(Debug, Default)]
pub(crate) struct Programs(BTreeMap<String, Program>);

#[derive(Debug, Default)]
struct Program {
    version: Option<u8>,
    /// When it was first found closed, though it could have been open.
    idle: Option<Instant>,
    /// It has no state that could take the place of a newer one: it waits for one itself, or could not read some records.
    is_short: bool,
    /// When it last warned of the latter.
    warned: Option<Instant>,
}

impl Programs {
    pub fn opens(&mut self, fold: &str, version: u8) {
        self.0.insert(fold.into(), Program { version: Some(version), ..Program::default() });
    }

    /// The one that was opened last.
    pub fn version(&self, fold: &str) -> Option<u8> {
        self.0.get(fold)?.version
    }

    pub fn set_short(&mut self, fold: &str, is_short: bool) {
        self.0.get_mut(fold).into_iter().for_each(|it| it.is_short = is_short);
    }

    /// It is short, as its snapshot lacks records that a newer program may have. Whether to warn of that: under load there are many a second.
    pub fn has_skipped(&mut self, now: Instant, fold: &str) -> bool {
        let Some(program) = self.0.get_mut(fold) else { return true };
        program.is_short = true;
        let is_due = program.warned.is_none_or(|at| now.since(at) >= REMINDER);
        if is_due {
            program.warned = Some(now);
        }
        is_due
    }

    pub fn is_short(&self, fold: &str) -> bool {
        self.0.get(fold).is_some_and(|it| it.is_short)
    }

    /// Whether its state, if it is open, is of use to a program of this version.
    pub fn can_give(&self, fold: &str, version: u8) -> bool {
        self.0.get(fold).is_some_and(|it| it.version == Some(version) && !it.is_short)
    }

    /// The fold could be open now, and is not. Whether that has lasted so long that nobody computes it here.
    pub fn stays_closed(&mut self, now: Instant, fold: &str) -> bool {
        now.since(*self.0.entry(fold.into()).or_default().idle.get_or_insert(now)) >= BETWEEN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_skips_records_warns_once_a_minute() {
        let mut programs = Programs::default();
        programs.opens("tally", 1);
        let at = |second| Instant::ZERO + Duration::from_secs(second);
        let warned = Vec::from_iter((0..150).filter(|second| programs.has_skipped(at(*second), "tally")));
        assert_eq!(warned, [0, 60, 120]);
        assert!(programs.is_short("tally"));
    }
}
