//! A fold of a replicated log goes on from another member's snapshot, where its own copy lacks records.

use std::collections::VecDeque;

use net_proto::fold::{Pace, Snapshot};

use super::{Task, state};
use crate::fold::{Fold, files};
use crate::log::{Entry, Start};
use crate::rt;

impl<F: Fold> Task<F> {
    /// If records are lost among these and a snapshot has them, that is the state from now on: how far it goes.
    pub(super) async fn leap(&mut self, batch: &VecDeque<Entry>) -> Option<u64> {
        let log = &self.shared.log;
        let shelf = log.shelf()?;
        let last = batch.iter().find_map(|entry| match entry {
            Entry::Lost { positions, .. } => Some(positions.end - 1),
            Entry::Record(_) => None,
        })?;
        let found = async {
            let Snapshot { progress, state, .. } = shelf.load(F::NAME, last).await?;
            let size = state.len() as u64;
            let value = rt::blocking(move || files::revive::<F>(&state)).await.ok()??;
            // No state is ahead of its log: after a crash its own snapshot would be taken for a sign of damage.
            let mut tail = log.tail(Start::At(progress.through()));
            while log.inner().reached() < progress.through() {
                tail.next().await.ok()?;
            }
            Some((value, progress, size))
        };
        let (value, progress, size) = rt::first(found, self.life.recv()).await.ok()??;
        let through = progress.through();
        tracing::info!(fold = F::NAME, through, "the state goes on from the snapshot of another member");
        (self.now, self.pace) = (state(value, progress), Pace::after(size));
        // Its own snapshots hold records that are of no use any more.
        self.pace.hurry();
        self.shared.tell(|news| {
            if let Some(now) = &mut news.now {
                now.clone_from(&self.now);
            }
        });
        Some(through)
    }
}
