//! How much of something long goes into one call, so that it arrives in time over any link.

use std::sync::atomic::{AtomicUsize, Ordering};

use net_proto::rpc::Failure;

use super::{Call, CallError, Cause, USUAL};

/// The smallest portion, in bytes.
const LEAST: usize = 1 << 10;

/// A number of bytes. It begins with the most, so a fast link pays nothing for it. After a call that ran out of time it is the least, and
/// doubles with each one that takes less than a quarter of its time.
#[derive(Debug)]
pub(crate) struct Portion {
    bytes: AtomicUsize,
    most: usize,
}

impl Portion {
    pub(crate) const fn new(most: usize) -> Self {
        Self { bytes: AtomicUsize::new(most), most }
    }

    /// Makes a call for a portion of so many bytes, and one for the least if that runs out of time. Both may run.
    pub(crate) async fn call<A: 'static>(
        &self,
        mut make: impl FnMut(usize) -> Call<A>,
    ) -> Result<A, CallError> {
        let mut bytes = self.bytes.load(Ordering::Relaxed);
        loop {
            let call = make(bytes);
            let runtime = call.mesh.inner.runtime.clone();
            let began = runtime.now();
            let limit = call.until.map_or(USUAL, |until| until.since(began));
            let outcome = call.await;
            match outcome.as_ref().map_err(CallError::cause) {
                // Of a server that has fallen silent a call says that it is gone.
                Err(Cause::Failed(Failure::TimedOut(_))) if bytes > LEAST => {
                    bytes = LEAST;
                    self.bytes.store(bytes, Ordering::Relaxed);
                    continue;
                }
                Ok(_) if runtime.now().since(began) < limit / 4 => {
                    self.bytes.store(self.most.min(bytes * 2), Ordering::Relaxed);
                }
                _ => {}
            }
            return outcome;
        }
    }
}
