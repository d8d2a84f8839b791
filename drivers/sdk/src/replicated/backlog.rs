//! The records of a name of events on their way into a replicated log. One batch is under way at a time: if a later one overtook what has
//! to be sent again, that would count as a repetition.

use std::collections::VecDeque;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use async_lock::MutexGuardArc;
use bytes::Bytes;
use net_proto::bus::mesh::Entry;

use super::ReplicatedLog;
use crate::log::shelf::Shelf;
use crate::log::{LogError, Receipt};
use crate::rt;

/// A name has one at a time on a member. It outlives the name by as long as the last records take.
pub(super) struct Backlog {
    log: ReplicatedLog,
    name: String,
    /// The batch that is under way, and the records behind it.
    batch: Option<(Receipt, Vec<Bytes>)>,
    waiting: VecDeque<Bytes>,
    _turn: MutexGuardArc<()>,
}

impl Backlog {
    /// Waits for the end of the last one of this name, whose events are older.
    pub async fn open(log: &ReplicatedLog, shelf: &Shelf, name: &str) -> Self {
        let turn = {
            let mut turns = shelf.turns.lock().unwrap_or_else(PoisonError::into_inner);
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            turns.entry(name.into()).or_default().clone()
        };
        let _turn = turn.lock_arc().await;
        Self { log: log.clone(), name: name.into(), batch: None, waiting: VecDeque::new(), _turn }
    }

    pub fn extend(&mut self, records: Vec<Bytes>) {
        self.waiting.extend(records);
    }

    /// Appends the next batch. The last one has to be [settled](Self::settle).
    pub fn append(&mut self) -> Result<(), LogError> {
        let count = Entry::batch(&self.waiting);
        let records: Vec<Bytes> = self.waiting.range(..count).cloned().collect();
        self.batch = Some((self.log.inner().append_beside(&records)?, records));
        self.waiting.drain(..count);
        Ok(())
    }

    /// Waits until the last batch is committed. Dropping the future leaves it to the next one. An error stays.
    pub async fn settle(&mut self) -> Result<(), LogError> {
        while let Some((receipt, records)) = &mut self.batch {
            match (&mut *receipt).await {
                Ok(_) => self.batch = None,
                Err(LogError::Unsure) => *receipt = self.log.inner().append_beside(records)?,
                Err(why) => return Err(why),
            }
        }
        Ok(())
    }

    /// Appends the next batch, if the last one is committed within this time. Whether it did, and more records wait.
    pub async fn goes_on_within(&mut self, time: Duration) -> bool {
        let is_settled = matches!(rt::timeout(time, self.settle()).await, Ok(Ok(())));
        is_settled && self.append().is_ok() && !self.waiting.is_empty()
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        if !self.waiting.is_empty() {
            tracing::warn!(name = %self.name, records = self.waiting.len(), "a name ends with unconfirmed events that its log has not taken");
        }
    }
}
