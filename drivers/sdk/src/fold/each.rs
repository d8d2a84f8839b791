//! A watch that leaves no answer out. It goes through the log at its reader's pace, with a state of its own.

use std::fmt;

use super::replay::{BATCH, Replay};
use super::task::give_way;
use super::{Fold, FoldError, Watch};
use crate::log::LogError;
use crate::rt;

/// All answers of a query, one for each record that changes it. Made by [`Watch::each`]. It keeps the fold open.
pub struct Each<F: Fold, R> {
    watch: Watch<F, R>,
    /// As it was at the last answer, or later.
    replay: Replay<F>,
}

impl<F: Fold, R> fmt::Debug for Each<F, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Each").field("through", &self.replay.own.progress.through()).finish_non_exhaustive()
    }
}

impl<F: Fold, R> Watch<F, R> {
    /// The answer as it is now, then every change of it, however slowly they are read. Nobody waits for the reader, and no answers pile up:
    /// it gets a copy of the state, and applies each record once more. Dropping the future ends the watch.
    pub async fn each(mut self) -> Result<Each<F, R>, FoldError> {
        rt::current().ok_or(LogError::NoRuntime)?;
        self.fold.read().await?;
        let replay = Replay::begin(self.fold.handle.shared.clone()).await?;
        (self.asked, self.last) = (None, None);
        Ok(Each { watch: self, replay })
    }
}

impl<F: Fold, R: Clone + PartialEq> Each<F, R> {
    /// The next answer that differs from the one before. Dropping the future loses nothing.
    ///
    /// Fails once the fold has ended and its last answer was given; before that only if the log is closed or cannot be read, or if the reader
    /// is too far behind: [`FoldError::Gap`] if the log has removed the next record, [`FoldError::Forgotten`] if it is no longer known that the
    /// fold skipped one at which `apply` panics. And with [`FoldError::Healed`] if the state has got records that it lacked. After those three, watch anew.
    pub async fn next(&mut self) -> Result<R, FoldError> {
        loop {
            for _ in 0..BATCH {
                if let Some(answer) = self.watch.ask(&self.replay.own) {
                    return Ok(answer);
                }
                self.replay.step(u64::MAX).await?;
            }
            give_way().await;
        }
    }

    /// Position of the record that brought the last answer about, right after [`Self::next`] gave it; for the first, how far the state went.
    pub fn through(&self) -> u64 {
        self.replay.own.progress.through()
    }
}
