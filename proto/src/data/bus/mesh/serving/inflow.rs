//! How much a writer may have waiting for a disk or a replicated log. A lane's window grows by itself only if it is drained within the
//! round trip of its link, and a commit takes longer.

use crate::time::{Duration, Instant};

/// A window is no more than what was committed in this time: other writers wait behind it.
const PERIOD: Duration = Duration::from_millis(500);
/// Nor more than so many times what waits. The transport halves a window that is drained this slowly, so twice would gain nothing.
const GROWTH: usize = 4;
/// Nor more than a batch of a replicated log, in bytes.
const MAX_WINDOW: usize = 1 << 20;

/// The messages of one writer, in bytes.
#[derive(Debug, Default)]
pub(super) struct Inflow {
    waiting: usize,
    /// When the present period began, what was answered in it, and what in the one before.
    since: Option<Instant>,
    present: usize,
    last: usize,
}

impl Inflow {
    pub const fn came(&mut self, len: usize) {
        self.waiting += len;
    }

    /// A message waits no longer. The window that its lane should have at least.
    pub fn answered(&mut self, now: Instant, came: Instant, len: usize) -> Option<usize> {
        let waiting = self.waiting;
        self.waiting = waiting.saturating_sub(len);
        // A slow commit answers much at once, too.
        if now.since(came) > PERIOD {
            return None;
        }
        if self.since.is_none_or(|since| now.since(since) > PERIOD) {
            (self.since, self.last, self.present) = (Some(now), self.present, 0);
        }
        self.present = self.present.saturating_add(len);
        Some(self.present.max(self.last).min(waiting.saturating_mul(GROWTH)).min(MAX_WINDOW))
    }
}
