//! Whether there is so much news that it had better travel in rounds.

use crate::time::{Duration, Instant};

/// One statement in this time is no load,
const EACH: Duration = Duration::from_millis(50);
/// nor are so many at once after a quiet time.
const BURST: u32 = 16;

/// When all the news so far would have been passed on, one after the other.
#[derive(Clone, Copy, Debug)]
pub struct Load(Instant);

impl Load {
    pub const NONE: Self = Self(Instant::ZERO);

    /// A statement is passed on. However many there were, it is quiet again soon after the last.
    pub fn add(&mut self, now: Instant) {
        self.0 = (self.0.max(now) + EACH).min(now + EACH * BURST * 2);
    }

    pub fn is_high(self, now: Instant) -> bool {
        self.0 > now + EACH * BURST
    }
}
