//! Appends that may be repeated, at any member of a replicated log. The log itself says which ones it has: their names are in it.

use std::collections::{BTreeMap, VecDeque};
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::select;
use net_proto::log::{Part, Refused, Run};
use net_proto::replica::{NAMED, Submission};
use serde::de::{Error, Unexpected};
use serde::{Deserialize, Deserializer, Serialize};

use super::{How, Log, LogError, Shared, State};
use crate::bell::lock;

/// An append that waits behind more names than this reads meanwhile what has come between its name and its call.
const BACKLOG: usize = 48;
/// Of so many names a member remembers how far it has searched.
const SEARCHED: usize = 1_024;

/// The name of one append to one replicated log: however often that is repeated, and at whichever members, its records get into the log
/// once. It can be stored, and used after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AppendName {
    /// Random, but for the bit [`NAMED`].
    #[serde(deserialize_with = "named")]
    number: u64,
    /// The log was committed up to here before anybody had this name.
    since: u64,
}

/// Without that bit it could be the number of a member's own writer, whose conditions would then be taken for those of a name.
fn named<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let number = u64::deserialize(from)?;
    if number & NAMED == 0 {
        return Err(D::Error::invalid_value(
            Unexpected::Unsigned(number),
            &"a name that `append_name` has made",
        ));
    }
    Ok(number)
}

/// The names for which appends are under way on this member. They are looked for as records are committed. A leader remembers only so many
/// names: else it would refuse all that have waited behind more, each would read the log, and a backlog would grow by itself.
#[derive(Default)]
pub(super) struct Names {
    watched: BTreeMap<u64, Watched>,
    /// The newest names of calls that are over, each with a position up to which it is in no record. A search may take longer than any call.
    searched: VecDeque<(AppendName, u64)>,
}

struct Watched {
    /// How many calls have it, and how many submissions. Those outlive their calls.
    calls: usize,
    submissions: usize,
    /// It is in none of the committed records behind this position.
    clear: u64,
}

impl Names {
    fn change(&mut self, name: u64, change: impl FnOnce(&mut Watched)) {
        let Some(watched) = self.watched.get_mut(&name) else { return };
        change(watched);
        if watched.calls + watched.submissions == 0 {
            self.watched.remove(&name);
        }
    }

    /// Where the last search for this name has ended. It is not remembered any more.
    fn resume(&mut self, name: AppendName) -> u64 {
        let index = self.searched.iter().position(|(other, _)| *other == name);
        index.and_then(|index| self.searched.remove(index)).map_or(name.since, |(_, position)| position)
    }

    fn suspend(&mut self, name: AppendName, position: u64) {
        let position = position.max(self.resume(name));
        self.searched.extend((position > name.since).then_some((name, position)));
        if self.searched.len() > SEARCHED {
            self.searched.pop_front();
        }
    }

    pub fn submitted(&mut self, name: u64) {
        self.change(name, |it| it.submissions += 1);
    }

    pub fn settled(&mut self, run: &Run) {
        self.change(run.producer.0, |it| it.submissions = it.submissions.saturating_sub(1));
    }

    /// A run is committed behind this position.
    pub fn committed(&mut self, run: &Run, behind: u64) {
        if !run.is_hidden() {
            self.change(run.producer.0, |it| it.clear = behind + u64::from(run.len()));
        }
    }

    /// The copy has not seen the records before this position.
    pub fn missed(&mut self, next: u64) {
        self.watched.values_mut().for_each(|it| it.clear = it.clear.max(next.saturating_sub(1)));
    }

    /// A submission is about to leave, and the log is committed up to there.
    pub fn renew(&self, mut submission: Submission, reached: u64) -> Submission {
        if self.watched.get(&submission.run.producer.0).is_some_and(|it| submission.last >= Some(it.clear)) {
            submission.last = submission.last.max(Some(reached));
        }
        submission
    }
}

/// One call.
struct Watch<'a> {
    shared: &'a Shared,
    name: AppendName,
    /// The name is in no record up to this position.
    searched: AtomicU64,
}

impl<'a> Watch<'a> {
    fn begin(shared: &'a Shared, name: AppendName) -> Self {
        let mut state = lock(&shared.state);
        let new = Watched { calls: 0, submissions: 0, clear: state.tail.durable() };
        let searched = state.desk.as_mut().map_or(name.since, |desk| {
            desk.names.watched.entry(name.number).or_insert(new).calls += 1;
            desk.names.resume(name)
        });
        Self { shared, name, searched: searched.into() }
    }

    fn names<T>(&self, with: impl FnOnce(&mut Names) -> T) -> Option<T> {
        lock(&self.shared.state).desk.as_mut().map(|desk| with(&mut desk.names))
    }

    /// Waits for the outcome of an earlier call with this name: each that was given up would else take room once more.
    async fn turn(&self) -> Result<(), LogError> {
        let look = |state: &State| {
            let watched = state.desk.as_ref().and_then(|desk| desk.names.watched.get(&self.name.number));
            if watched.is_none_or(|it| it.submissions == 0) {
                return Some(Ok(()));
            }
            state.end().map(|_| Err(LogError::Unsure))
        };
        self.shared.until(look).await
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        self.names(|names| {
            names.change(self.name.number, |it| it.calls -= 1);
            names.suspend(self.name, self.searched.load(Ordering::Relaxed));
        });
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
        let watch = Watch::begin(&self.0.shared, name);
        let mut since = watch.searched.load(Ordering::Relaxed);
        loop {
            watch.turn().await?;
            let receipt = self.take(records, Some(since), How::Named(name.number))?;
            let meanwhile = async {
                if watch.names(|names| names.watched.len()) > Some(BACKLOG) {
                    _ = self.find(&watch, since).await;
                }
                pending().await
            };
            let outcome = select(receipt, pin!(meanwhile)).await.factor_first().0;
            match outcome {
                // The leader has them, or does not remember so far back.
                Err(LogError::Refused(Refused::Changed(_))) => {}
                outcome => return outcome,
            }
            let reached = self.reached();
            if reached <= since {
                // The name is of another log, or of this one before it was recovered.
                return Err(LogError::Unsure);
            }
            if let Some(first) = self.find(&watch, since).await? {
                return Ok(first + records.len() as u64 - 1);
            }
            since = reached;
        }
    }

    /// The first record with this name among those that are committed behind a position.
    async fn find(&self, watch: &Watch<'_>, since: u64) -> Result<Option<u64>, LogError> {
        let (name, mut behind) = (watch.name.number, since);
        let through =
            watch.names(|names| Some(names.watched.get(&name)?.clear)).flatten().unwrap_or(u64::MAX);
        let (last, mut reader) = (self.last().min(through), self.read(Some(behind.saturating_add(1))));
        while behind < last {
            match poll_fn(|cx| reader.poll_next(cx)).await? {
                Part::Records { first, run } if run.producer.0 == name => return Ok(Some(first)),
                Part::Records { first, run } => behind = first + u64::from(run.len()) - 1,
                Part::Lost { .. } => return Err(LogError::Unsure),
            }
            watch.searched.fetch_max(behind, Ordering::Relaxed);
        }
        // Unless it may have come meanwhile.
        watch.names(|names| {
            names.change(name, |it| {
                if it.clear == through {
                    it.clear = since.min(through)
                }
            })
        });
        Ok(None)
    }
}
