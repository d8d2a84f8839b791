//! The clock by which the timers of a daemon are due. `docs/protocol/daemon.md` says how it goes on elsewhere.

use std::sync::atomic::{AtomicU64, Ordering};

use net_shell::runtime::Runtime;

use crate::rt::Instant;

/// Microseconds since 1970. It runs as the monotonic clock of its host does, from where it was set: this is how far it is ahead of that.
#[derive(Debug, Default)]
pub(super) struct Clock(AtomicU64);

impl Clone for Clock {
    fn clone(&self) -> Self {
        Self(self.0.load(Ordering::Relaxed).into())
    }
}

impl Clock {
    pub(super) fn set(&self, now: Instant, time: u64) {
        self.0.store(time.wrapping_sub(now.as_nanos() / 1_000), Ordering::Relaxed);
    }

    pub(super) fn read(&self, now: Instant) -> u64 {
        self.0.load(Ordering::Relaxed).wrapping_add(now.as_nanos() / 1_000)
    }
}

/// What the wall clock of a machine says, in microseconds since 1970.
pub(super) fn wall(runtime: &dyn Runtime) -> u64 {
    u64::try_from(runtime.wall().unix.as_micros()).unwrap_or(u64::MAX)
}
