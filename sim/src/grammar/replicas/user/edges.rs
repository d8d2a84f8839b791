//! Readers that come to a place, or at a moment, which those that are drawn hardly ever do.

use net_sdk::ReplicatedLog;
use net_sdk::log::{Entry, Start};

use super::super::work::number;
use super::User;

impl User {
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
