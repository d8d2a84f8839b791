//! Appends that may be repeated, at any member of a replicated log. The log itself says which ones it has: their names are in it.

use std::future::poll_fn;

use net_proto::log::{Part, Refused};
use net_proto::replica::NAMED;
use serde::{Deserialize, Serialize};

use super::{How, Log, LogError};

/// The name of one append to one replicated log: however often that is repeated, and at whichever members, its records get into the log
/// once. It can be stored, and used after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AppendName {
    /// Random, but for the bit [`NAMED`].
    number: u64,
    /// The log was committed up to here before anybody had this name.
    since: u64,
}

impl Log {
    /// A new name for [`Self::append_once`].
    pub fn append_name(&self) -> AppendName {
        let number = self.0.shared.runtime.entropy().first_chunk().copied().map_or(0, u64::from_le_bytes);
        AppendName { number: number | NAMED, since: self.reached() }
    }

    /// Appends records to a replicated log, unless it has those of this name; the position of the last one. [`LogError::Unsure`] also if
    /// records are gone among which they may be. If the future is dropped, they may still be appended.
    pub async fn append_once<R: AsRef<[u8]>>(
        &self,
        name: AppendName,
        records: &[R],
    ) -> Result<u64, LogError> {
        let mut since = name.since;
        loop {
            match self.take(records, Some(since), How::Named(name.number))?.await {
                // The leader has them, or does not remember so far back.
                Err(LogError::Refused(Refused::Changed(_))) => {}
                outcome => return outcome,
            }
            let reached = self.reached();
            if reached <= since {
                // The name is of another log, or of this one before it was recovered.
                return Err(LogError::Unsure);
            }
            if let Some(first) = self.find(name.number, since).await? {
                return Ok(first + records.len() as u64 - 1);
            }
            since = reached;
        }
    }

    /// The first record with this name among those that are committed behind a position.
    async fn find(&self, name: u64, mut behind: u64) -> Result<Option<u64>, LogError> {
        let (last, mut reader) = (self.last(), self.read(Some(behind + 1)));
        while behind < last {
            match poll_fn(|cx| reader.poll_next(cx)).await? {
                Part::Records { first, run } if run.producer.0 == name => return Ok(Some(first)),
                Part::Records { first, run } => behind = first + u64::from(run.len()) - 1,
                Part::Lost { .. } => return Err(LogError::Unsure),
            }
        }
        Ok(None)
    }
}
