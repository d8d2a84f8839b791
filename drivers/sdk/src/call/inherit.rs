//! What a call that is handled passes on to those that its handler makes: its time, its trace and its room.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;

use net_proto::time::Instant;

use crate::trace::Trace;

/// What calls inherit that a handler makes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outer {
    /// When the caller stops waiting whose call is handled; `None`: it may take as long as it takes.
    pub(super) until: Option<Instant>,
    /// Where the handler stands.
    pub(super) trace: Option<Trace>,
    /// The number of that call, which has some room of its own for others.
    pub(super) ticket: Option<u64>,
}

thread_local! {
    pub(super) static OUTER: Cell<Option<Outer>> = const { Cell::new(None) };
}

/// The call that the present code handles, if it handles one.
pub(super) fn outer() -> Option<Outer> {
    OUTER.get()
}

/// Runs what may take longer than the call that is handled here has time.
pub(super) async fn without_end<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    // Whoever polls this puts back what was there.
    poll_fn(|cx| {
        OUTER.set(OUTER.get().map(|outer| Outer { until: None, ticket: None, ..outer }));
        work.as_mut().poll(cx)
    })
    .await
}
