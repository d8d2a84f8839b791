//! Readers that come to a place, or at a moment, which those that are drawn hardly ever do.

use net_sdk::ReplicatedLog;
use net_sdk::log::{Entry, Gone, Start};

use super::super::marks::EDGE;
use super::super::work::number;
use super::{Ended, User};
use crate::sometimes;

impl User {
    /// Begins at the last record before this position, up to which all are said to be gone. It lacks just one, and has to be told.
    pub(super) async fn reads_last_gone(&self, log: &ReplicatedLog, end: u64) -> Ended {
        let last = self.truth.before(end, 0);
        if last == 0 {
            return Ok(());
        }
        match log.tail(Start::At(last)).next().await? {
            Entry::Lost { positions, why: Gone::Expired } if positions.contains(&last) => {
                self.lacks(&positions);
                sometimes!(EDGE);
            }
            // Only the log's own records were gone.
            Entry::Record(record) if record.position == last => {}
            Entry::Record(record) => self.judge(Err(format!(
                "same: it begins at {last}, gets {}, and is told of no loss",
                record.position
            ))),
            Entry::Lost { positions, why } => self.judge(Err(format!(
                "kept: it begins at {last}, and is told that {positions:?} are lost: {why}"
            ))),
        }
        Ok(())
    }

    /// Reads all that a damaged copy had shown, while the states are opened. Other readers begin when those have had the damage mended,
    /// and a state that is told of a loss takes a snapshot of another member: nothing would show that it was told so wrongly.
    pub(super) async fn rereads(self, log: ReplicatedLog, reached: u64) {
        let (mut tail, mut before) = (log.tail(Start::At(1)), 0);
        while before < reached {
            match tail.next().await {
                Ok(Entry::Record(record)) => {
                    let found = number(&record.value).unwrap_or(u64::MAX);
                    self.judge(self.truth.reads(before, record.position, found));
                    before = record.position;
                }
                Ok(Entry::Lost { positions, why }) => {
                    let what = format!("kept: {positions:?} are lost: {why}, and another voter has them");
                    return self.judge(Err(what));
                }
                // The other readers say whether that may be.
                Err(_) => return,
            }
        }
    }
}
