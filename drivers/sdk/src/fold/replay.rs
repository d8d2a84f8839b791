//! A copy of a state that goes through the log behind its fold, one record at a time.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use net_proto::fold::{Outcome, Progress};

use super::record::decode;
use super::{Fold, FoldError, Held, Shared};
use crate::log::{Entry, LogError, Record, Start, Tail};
use crate::rt;

/// Steps that are taken before other tasks may run.
pub(super) const BATCH: usize = 256;

pub(super) struct Replay<F> {
    pub shared: Arc<Shared<F>>,
    pub own: Held<F>,
    tail: Tail,
    /// What the fold made of the records. Those that it skipped are skipped here.
    known: Progress,
    /// Why it goes no further.
    end: Option<FoldError>,
}

impl<F: Fold> Replay<F> {
    /// From the state as it is now.
    pub async fn begin(shared: Arc<Shared<F>>) -> Result<Self, FoldError> {
        let held = shared.after(0).await?.held;
        let own = rt::blocking(move || Held::clone(&held)).await.map_err(|rt::Gone| LogError::Closed)?;
        let tail = shared.log.tail(Start::At(own.progress.through() + 1));
        Ok(Self { shared, known: own.progress.clone(), own, tail, end: None })
    }

    /// Goes on by a record as soon as the fold has, but applies none behind `limit`. Cancel safe.
    pub async fn step(&mut self, limit: u64) -> Result<(), FoldError> {
        self.check()?;
        let through = self.own.progress.through();
        if self.known.through() <= through {
            self.known = beyond(&self.shared, through, self.own.healings).await?;
        }
        // The fold may have gone on through records that no reader sees, and not have had the next one yet.
        let (log, known) = (&self.shared.log, self.known.through().min(limit));
        let entry = if log.last() > through { Some(self.tail.next().await?) } else { None };
        let is_known = |entry: &Entry| match entry {
            Entry::Record(record) => record.position <= known,
            Entry::Lost { positions, .. } => positions.start <= known,
        };
        match entry.filter(is_known) {
            None => {
                self.own.progress.applied(known);
                self.tail = log.tail(Start::At(known + 1));
            }
            Some(Entry::Record(record)) => self.apply(&record),
            Some(Entry::Lost { positions, .. }) if self.known.has_skipped(&positions) => {
                self.own.progress.applied(positions.end - 1);
            }
            Some(Entry::Lost { positions, why }) => self.end = Some(FoldError::Gap { positions, why }),
        }
        self.check()
    }

    fn check(&self) -> Result<(), FoldError> {
        self.end.clone().map_or(Ok(()), Err)
    }

    fn apply(&mut self, record: &Record) {
        let (position, state) = (record.position, &mut self.own.state);
        if !matches!(self.known.outcome(position), Outcome::Skipped(_)) {
            // One that it refuses leaves the state as it was.
            let apply = AssertUnwindSafe(|| {
                decode::<F>(&record.value).map(|read| state.apply(position, record.time, read?))
            });
            if catch_unwind(apply).is_err() {
                (self.own.is_spoilt, self.end) = (true, Some(FoldError::Forgotten { position }));
            }
        }
        self.own.progress.applied(position);
    }
}

/// How far the fold goes, once that is beyond this position; unless it has had more than these `healings`. Cancel safe.
async fn beyond<F: Fold>(shared: &Shared<F>, position: u64, healings: u32) -> Result<Progress, FoldError> {
    loop {
        let (now, end, told) = shared.look();
        if let Some(now) = now {
            let held = now.read_arc().await;
            if held.healings != healings && !net_proto::planted!(HealedUnwatched) {
                return Err(FoldError::Healed);
            }
            if held.progress.through() > position {
                return Ok(held.progress.clone());
            }
        }
        if let Some(end) = end {
            return Err(end);
        }
        _ = told.recv().await;
    }
}
