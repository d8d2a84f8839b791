//! A watch that leaves no answer out. It goes through the log at its reader's pace, with a state of its own.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use net_proto::fold::{Outcome, Progress};

use super::record::decode;
use super::task::give_way;
use super::{Fold, FoldError, Held, Shared, Watch};
use crate::log::{Entry, LogError, Record, Start, Tail};
use crate::rt;

/// Records that are applied before other tasks may run.
const BATCH: usize = 256;

/// All answers of a query, one for each record that changes it. Made by [`Watch::each`]. It keeps the fold open.
pub struct Each<F: Fold, R> {
    watch: Watch<F, R>,
    /// As it was at the last answer, or later.
    own: Held<F>,
    tail: Tail,
    /// What the fold made of the records. Those that it skipped are skipped here.
    known: Progress,
    /// Why the next answer is not known.
    end: Option<FoldError>,
}

impl<F: Fold, R> fmt::Debug for Each<F, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Each").field("through", &self.own.progress.through()).finish_non_exhaustive()
    }
}

impl<F: Fold, R> Watch<F, R> {
    /// The answer as it is now, then every change of it, however slowly they are read. Nobody waits for the reader, and no answers pile up:
    /// it gets a copy of the state, and applies each record once more. Dropping the future ends the watch.
    pub async fn each(mut self) -> Result<Each<F, R>, FoldError> {
        rt::current().ok_or(LogError::NoRuntime)?;
        let held = self.fold.read().await?.held;
        let copy =
            move || Held { state: held.state.clone(), progress: held.progress.clone(), is_spoilt: false };
        let own = rt::blocking(copy).await.map_err(|rt::Gone| LogError::Closed)?;
        let tail = self.fold.log().tail(Start::At(own.progress.through() + 1));
        (self.asked, self.last) = (None, None);
        Ok(Each { watch: self, known: own.progress.clone(), own, tail, end: None })
    }
}

impl<F: Fold, R: Clone + PartialEq> Each<F, R> {
    /// The next answer that differs from the one before. Dropping the future loses nothing.
    ///
    /// Fails once the fold has ended and its last answer was given; before that only if the log is closed or cannot be read, or if the reader
    /// is too far behind: [`FoldError::Gap`] if the log has removed the next record, [`FoldError::Forgotten`] if it is no longer known that the
    /// fold skipped one at which `apply` panics. After those two, watch anew.
    pub async fn next(&mut self) -> Result<R, FoldError> {
        loop {
            for _ in 0..BATCH {
                if let Some(answer) = self.watch.ask(&self.own) {
                    return Ok(answer);
                }
                if let Some(end) = &self.end {
                    return Err(end.clone());
                }
                let through = self.own.progress.through();
                if self.known.through() <= through {
                    self.known = beyond(&self.watch.fold.handle.shared, through).await?;
                }
                // The fold may have gone on through records that no reader sees, and not have had the next one yet.
                let (log, known) = (self.watch.fold.log(), self.known.through());
                let entry = if log.last() > through { Some(self.tail.next().await?) } else { None };
                let is_known = |entry: &Entry| match entry {
                    Entry::Record(record) => record.position <= known,
                    Entry::Lost { positions, .. } => positions.start <= known,
                };
                let Some(entry) = entry.filter(is_known) else {
                    self.own.progress.applied(known);
                    self.tail = log.tail(Start::At(known + 1));
                    continue;
                };
                match entry {
                    Entry::Record(record) => self.apply(&record),
                    Entry::Lost { positions, .. } if self.known.has_skipped(&positions) => {
                        self.own.progress.applied(positions.end - 1);
                    }
                    Entry::Lost { positions, why } => self.end = Some(FoldError::Gap { positions, why }),
                }
            }
            give_way().await;
        }
    }

    /// Position of the record that brought the last answer about, right after [`Self::next`] gave it; for the first, how far the state went.
    pub fn through(&self) -> u64 {
        self.own.progress.through()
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

/// How far the fold goes, once that is beyond this position. Cancel safe.
async fn beyond<F: Fold>(shared: &Shared<F>, position: u64) -> Result<Progress, FoldError> {
    loop {
        let (now, end, told) = shared.look();
        if let Some(now) = now {
            let held = now.read_arc().await;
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
