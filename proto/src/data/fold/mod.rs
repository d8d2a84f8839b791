//! State that is computed from a log: how far it goes, which records are not in it, and its snapshots.
//! `docs/protocol/fold.md` has the bytes, the states and the reasons.
//!
//! The state itself belongs to whoever applies the records. Here is what has to be right whatever it is.

mod lack;
mod progress;
mod snapshot;
#[cfg(test)]
mod tests;

pub use lack::{Answer, Lack};
pub(crate) use progress::shorten;
pub use progress::{MAX_SKIPPED, MAX_WHY, Outcome, Pace, Progress, Skipped};
pub use snapshot::{Slots, Snapshot};

/// Snapshots for tests and fuzzers: of nothing, of a state, and of one that lacks records.
#[doc(hidden)]
pub fn samples() -> [Snapshot; 3] {
    let snapshot = |progress, state: &[u8]| Snapshot { log: 0xa7, progress, state: state.into() };
    let mut whole = Progress::default();
    whole.applied(3);
    let mut lacking = whole.clone();
    lacking.skip(4..5, "no such task");
    lacking.applied(6);
    lacking.skip(7..9, "damaged on the disk");
    [snapshot(Progress::default(), b""), snapshot(whole, b"\x01three"), snapshot(lacking, b"\x01four")]
}
