//! Which versions of its folds a member runs, for those that would take an update back.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::rt::Instant;

/// A program opens a fold within this time after the log, and ends within it after it has closed the fold.
const BETWEEN: Duration = Duration::from_secs(10);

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
