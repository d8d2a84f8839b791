//! The directory of a node that is starting. The driver has it before `start` is over, and takes its time to end; but after a start
//! that fails or is dropped, the next one has to find the directory unlocked.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, ready};

use net_proto::storage::{Storage, StoreError, StoreOp, StoreResult, Ticket};

type Slot = Mutex<Option<Box<dyn Storage>>>;

fn lock(slot: &Slot) -> MutexGuard<'_, Option<Box<dyn Storage>>> {
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Closes the driver's storage when it is dropped, unless the node has started.
pub(crate) struct Starting(Weak<Slot>);

impl Starting {
    /// With the storage for the driver.
    pub(crate) fn new(storage: Box<dyn Storage>) -> (Self, Box<dyn Storage>) {
        let slot = Arc::new(Mutex::new(Some(storage)));
        (Self(Arc::downgrade(&slot)), Box::new(Revocable { slot, pending: BTreeSet::new() }))
    }

    /// The node has started.
    pub(crate) fn succeed(mut self) {
        self.0 = Weak::new();
    }
}

impl Drop for Starting {
    fn drop(&mut self) {
        if let Some(slot) = self.0.upgrade() {
            *lock(&slot) = None;
        }
    }
}

/// Once its slot is empty, all operations fail that are not answered yet.
struct Revocable {
    slot: Arc<Slot>,
    pending: BTreeSet<Ticket>,
}

impl Storage for Revocable {
    fn submit(&mut self, ticket: Ticket, op: StoreOp) {
        self.pending.insert(ticket);
        if let Some(storage) = &mut *lock(&self.slot) {
            storage.submit(ticket, op);
        }
    }

    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<(Ticket, StoreResult)> {
        let (ticket, result) = match (&mut *lock(&self.slot), self.pending.first()) {
            (Some(storage), _) => ready!(storage.poll_done(cx)),
            (None, Some(ticket)) => (*ticket, Err(StoreError::Io)),
            (None, None) => return Poll::Pending,
        };
        self.pending.remove(&ticket);
        Poll::Ready((ticket, result))
    }
}
