//! The openings that have given up records in doubt, as they fell behind what others had removed. Those may be missing, or come later.
//!
//! Nothing wakes a program for that count, so an open copy is asked when it matters.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use net_sdk::ReplicatedLog;

/// A node, and how often it has opened the log.
type Opening = (u32, u32);

#[derive(Debug)]
enum Known {
    Open(Box<ReplicatedLog>),
    /// With whether it had any.
    Over(bool),
}

impl Known {
    fn has_any(&self) -> bool {
        match self {
            Self::Open(log) => log.status().unsure > 0,
            Self::Over(had_any) => *had_any,
        }
    }
}

/// All clones are the same one.
#[derive(Clone, Debug, Default)]
pub(super) struct Unsure(Arc<Mutex<BTreeMap<Opening, Known>>>);

impl Unsure {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Opening, Known>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Holds the log until the answer is dropped.
    pub fn watch(self, opening: Opening, log: &ReplicatedLog) -> Watched {
        self.lock().insert(opening, Known::Open(Box::new(log.clone())));
        Watched(self, opening)
    }

    pub fn has(&self, opening: Opening) -> bool {
        self.lock().get(&opening).is_some_and(Known::has_any)
    }
}

pub(super) struct Watched(Unsure, Opening);

impl Drop for Watched {
    fn drop(&mut self) {
        let Self(all, opening) = self;
        let over = Known::Over(all.has(*opening));
        all.lock().insert(*opening, over);
    }
}
