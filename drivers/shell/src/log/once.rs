//! Appends that may be repeated, at any member of a replicated log. The log itself says which ones it has: their names are in it.

use std::collections::BTreeMap;
use std::future::poll_fn;

use async_channel::{Receiver, Sender};
use net_proto::log::{Part, Refused, Run};
use net_proto::replica::NAMED;
use serde::{Deserialize, Serialize};

use super::{How, Log, LogError, Shared};
use crate::bell::lock;

/// So many calls of a member have their turn at a time: twice what may be on its way to the leader. That remembers only so many names, and
/// would refuse again and again those that have waited behind more.
const TURNS: usize = 96;

/// The name of one append to one replicated log: however often that is repeated, and at whichever members, its records get into the log
/// once. It can be stored, and used after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AppendName {
    /// Random, but for the bit [`NAMED`].
    number: u64,
    /// The log was committed up to here before anybody had this name.
    since: u64,
}

/// The names for which calls are under way on this member. They are looked for as records are committed: if each call read all that has come
/// while it waited, a backlog would take the square of its length.
pub(super) struct Names {
    /// How many calls have each, and whether it may have come since the first one began.
    watched: BTreeMap<u64, (usize, bool)>,
    /// Has something for each call whose turn it is.
    turns: (Sender<()>, Receiver<()>),
}

impl Names {
    pub fn new() -> Self {
        Self { watched: BTreeMap::new(), turns: async_channel::bounded(TURNS) }
    }

    pub fn committed(&mut self, run: &Run) {
        if let Some((_, may_have_come)) = self.watched.get_mut(&run.producer.0) {
            *may_have_come |= !run.is_hidden();
        }
    }

    /// The copy has gone past records without seeing them.
    pub fn missed(&mut self) {
        self.watched.values_mut().for_each(|(_, may_have_come)| *may_have_come = true);
    }
}

/// One call.
struct Watch<'a> {
    shared: &'a Shared,
    name: u64,
    /// Its name is looked for behind this position.
    begins: u64,
    turn: Option<Receiver<()>>,
}

impl<'a> Watch<'a> {
    /// Begins at once, and waits for its turn.
    async fn begin(shared: &'a Shared, name: u64) -> Self {
        let (begins, turns) = {
            let mut state = lock(&shared.state);
            let begins = state.tail.durable();
            let turns = state.desk.as_deref_mut().map(|desk| {
                desk.names.watched.entry(name).or_default().0 += 1;
                desk.names.turns.clone()
            });
            (begins, turns)
        };
        let mut watch = Self { shared, name, begins, turn: None };
        if let Some((takes, gives)) = turns {
            watch.turn = takes.send(()).await.ok().map(|()| gives);
        }
        watch
    }

    /// Up to where the log is committed, if the name is sure not to have come since this began.
    fn clear(&self) -> Option<u64> {
        let state = lock(&self.shared.state);
        let (_, may_have_come) = state.desk.as_ref()?.names.watched.get(&self.name)?;
        (!may_have_come).then(|| state.tail.durable())
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        if let Some(desk) = lock(&self.shared.state).desk.as_deref_mut()
            && let Some((calls @ 2.., may_have_come)) = desk.names.watched.remove(&self.name)
        {
            desk.names.watched.insert(self.name, (calls - 1, may_have_come));
        }
        self.turn.iter().for_each(|turn| _ = turn.try_recv());
    }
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
        let (watch, mut since) = (Watch::begin(&self.0.shared, name.number).await, name.since);
        loop {
            if since >= watch.begins {
                since = since.max(watch.clear().unwrap_or(0));
            }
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
            let through = if watch.clear() >= Some(reached) { watch.begins } else { u64::MAX };
            if let Some(first) = self.find(name.number, since, through).await? {
                return Ok(first + records.len() as u64 - 1);
            }
            since = reached;
        }
    }

    /// The first record with this name among those that are committed behind a position, and up to another one.
    async fn find(&self, name: u64, mut behind: u64, through: u64) -> Result<Option<u64>, LogError> {
        let (last, mut reader) = (self.last().min(through), self.read(Some(behind + 1)));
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
