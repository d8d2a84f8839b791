//! The state of another member is brought to the position of the one in use, beside that. Only then are the two compared, so what each has
//! skipped says all, and readers see no state go back.

use std::time::Duration;

use net_proto::fold::{Outcome, Progress, Snapshot};

use crate::fold::restored::{Label, SEARCH, catches_up};
use crate::fold::task::{BATCH, PANICKED, can_miss, give_way, turn};
use crate::fold::{Fold, Shared, revive};
use crate::log::{Entry, Log, Record, Start};
use crate::rt;

/// So often it catches up with the state in use, before that waits for it;
const PASSES: u32 = 8;
/// and so long it then waits for the log to give a record.
const AT_LAST: Duration = Duration::from_secs(3);

/// A state that may take the place of the one in use.
pub(super) struct Rival<F> {
    pub state: F,
    pub progress: Progress,
    /// Bytes of its snapshot.
    pub size: u64,
    /// The number of the replicated log.
    log: Option<u64>,
}

/// Why it does not.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Miss {
    /// That would cost a record, or this program cannot go on from it.
    Worse,
    /// It has not come, or a record behind it has not.
    NotNow,
}

impl<F: Fold> Rival<F> {
    /// That of the snapshot which is `fetched` in the log with this number, about as far as the one in use, if it is better there.
    pub async fn of(
        fetched: impl Future<Output = Option<Snapshot>>,
        shared: &Shared<F>,
        log: Option<u64>,
    ) -> Result<Self, Miss> {
        let snapshot = fetched.await.filter(|it| Label::of(it).version == F::VERSION).ok_or(Miss::NotNow)?;
        let size = snapshot.size();
        let (state, progress) =
            rt::blocking(move || revive(&snapshot)).await.ok().flatten().ok_or(Miss::Worse)?;
        let mut rival = Self { state, progress, size, log };
        for _ in 0..PASSES {
            let own = in_use(shared, rival.progress.through()).await.ok_or(Miss::NotNow)?;
            let is_level = own.through() <= rival.progress.through();
            rival.draw_level(&shared.log, &own, SEARCH).await?;
            if is_level {
                break;
            }
        }
        Ok(rival)
    }

    /// The same with the last records, while the `own` state stands still.
    pub async fn overtake(mut self, log: &Log, own: &Progress) -> Result<Self, Miss> {
        self.draw_level(log, own, AT_LAST).await?;
        // A recovery may have given its positions to other records.
        let is_of_log = log.shelf().is_some_and(|shelf| shelf.group.status().log == self.log);
        if is_of_log { Ok(self) } else { Err(Miss::NotNow) }
    }

    /// Gives it the records that the `own` state has had, each of which has to come within the `patience`. `Ok`: it surpasses that one.
    async fn draw_level(&mut self, log: &Log, own: &Progress, patience: Duration) -> Result<(), Miss> {
        let (end, mut tail) = (own.through() + 1, log.tail(Start::At(self.progress.next())));
        for step in 1usize.. {
            // The last ones may be records that no reader sees.
            if self.progress.through() >= own.through().min(log.last()) {
                break;
            }
            match rt::timeout(patience, tail.next()).await.ok().and_then(Result::ok).ok_or(Miss::NotNow)? {
                Entry::Record(record) if record.position < end => self.apply(&record, own)?,
                Entry::Lost { positions, why } if positions.start < end => {
                    let positions = positions.start..positions.end.min(end);
                    can_miss(&self.state, &positions, why).ok_or(Miss::Worse)?;
                    self.progress.skip(positions, &why.to_string());
                }
                _ => break,
            }
            if step.is_multiple_of(BATCH) {
                give_way().await;
            }
        }
        self.progress.applied(own.through());
        (self.progress.surpasses(own) || net_proto::planted!(HealedAtCost)).ok_or(Miss::Worse)
    }

    /// It is ready for a panic only where the `own` state has had one: that takes a copy.
    fn apply(&mut self, record: &Record, own: &Progress) -> Result<(), Miss> {
        let position = record.position;
        let may_panic = matches!(own.outcome(position), Outcome::Skipped(why) if why.starts_with(PANICKED));
        let before = may_panic.then(|| self.state.clone());
        let applied = match turn(&mut self.state, record) {
            Ok(applied) => applied,
            Err(why) => {
                self.state = before.ok_or(Miss::Worse)?;
                Err(why)
            }
        };
        match applied {
            Ok(()) => self.progress.applied(position),
            Err(why) => self.progress.skip(position..position + 1, &why),
        }
        Ok(())
    }
}

/// How far the state in use goes, once it has had the records up to this position. It is waited for while its copy gets on.
async fn in_use<F: Fold>(shared: &Shared<F>, position: u64) -> Option<Progress> {
    catches_up(&shared.log, shared.log.shelf()?, position).await.ok().filter(|has_come| *has_come)?;
    Some(shared.through(position).await.ok()?.held.progress.clone())
}
