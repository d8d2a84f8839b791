//! Which of two states has had to do without more records.

use std::ops::Range;

use net_proto::fold::Progress;
use serde::{Deserialize, Serialize};

/// The records that a log could not give to a state. Those that it refused, or could not read, it has had.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Losses(Vec<Range<u64>>);

impl Losses {
    pub fn of(progress: &Progress) -> Self {
        Self(progress.skipped().filter(|it| it.is_lost()).map(|it| it.positions.clone()).collect())
    }

    pub fn only(positions: Range<u64>) -> Self {
        Self([positions].into())
    }

    /// Whether all of these records are among them.
    pub fn covers(&self, positions: &Range<u64>) -> bool {
        self.0.iter().fold(positions.start, |next, it| if it.contains(&next) { it.end } else { next })
            >= positions.end
    }

    /// Whether one that is `before` this position was spared the `other` state.
    pub fn exceeds(&self, other: &Self, before: u64) -> bool {
        self.0.iter().any(|it| !other.covers(&(it.start..it.end.min(before))))
    }
}
