//! So many bytes at a time, for those who ask in the order in which they do.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use async_channel::Sender;

pub(super) struct Budget {
    most: usize,
    shares: Mutex<Shares>,
}

#[derive(Default)]
struct Shares {
    /// How many were asked for.
    count: u64,
    /// Bytes of those that are given.
    given: usize,
    /// The others by their numbers, each with its bytes. It is given when its sender is gone.
    waiting: BTreeMap<u64, (usize, Sender<()>)>,
}

impl Budget {
    pub(super) fn new(most: usize) -> Self {
        Self { most, shares: Mutex::default() }
    }

    /// Waits for so many bytes. More than there are, it gets alone. Dropping the future takes nothing.
    pub(super) async fn take(self: Arc<Self>, bytes: usize) -> Share {
        let (waits, given) = async_channel::bounded(1);
        let number = self.change(|shares| {
            shares.count += 1;
            shares.waiting.insert(shares.count, (bytes, waits));
            shares.count
        });
        let share = Share { budget: self, number, bytes };
        _ = given.recv().await;
        share
    }

    /// Gives as many as fit behind a change.
    fn change<T>(&self, change: impl FnOnce(&mut Shares) -> T) -> T {
        let mut guard = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        let (done, mut woken) = (change(&mut guard), Vec::new());
        let Shares { given, waiting, .. } = &mut *guard;
        while let Some(first) = waiting.first_entry()
            && (*given == 0 || *given + first.get().0 <= self.most)
        {
            let (bytes, waits) = first.remove();
            *given += bytes;
            woken.push(waits);
        }
        drop(guard);
        drop(woken);
        done
    }
}

/// Its bytes are free again when this is dropped.
pub(super) struct Share {
    budget: Arc<Budget>,
    number: u64,
    bytes: usize,
}

impl Drop for Share {
    fn drop(&mut self) {
        self.budget.change(|shares| {
            if shares.waiting.remove(&self.number).is_none() {
                shares.given -= self.bytes;
            }
        });
    }
}
