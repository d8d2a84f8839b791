//! The task that follows a log and applies its records.

mod heal;
mod leap;

use std::collections::{BTreeMap, VecDeque};
use std::future::{pending, poll_fn};
use std::mem;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use async_channel::{Receiver, Sender};
use async_lock::{RwLock, RwLockWriteGuardArc};
use futures_util::FutureExt;
use net_proto::fold::{Pace, Progress, Skipped, Slots, Snapshot};
use net_shell::runtime::Runtime;

use super::record::decode;
use super::{Fold, FoldError, Held, Lock, Shared, files, last_words};
use crate::log::shelf::{Ask, InUse, Shelf, Shortage};
use crate::log::{Entry, Gone, LogError, Record, Start, Tail};
use crate::rt;
use heal::Healing;

/// Records that are taken from the log for each [turn](Task::turns).
const BATCH: usize = 256;
/// How long records are applied in each.
const SLICE: Duration = Duration::from_micros(100);
/// How long records wait for a reader.
const PATIENCE: Duration = Duration::from_millis(100);
/// What a record takes in a log in memory, beside its bytes.
const AROUND: usize = 160;
/// How often in a row a state that is in use reads again what the disk did not give,
const TRIES: u32 = 60;
/// and how long it waits before that.
const AGAIN: Duration = Duration::from_millis(500);
/// The pause after a snapshot that the disk did not take: at first, and at most. It doubles, as no record is applied while one is encoded.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(240));
/// How the reason begins for which a record is skipped after that.
const PANICKED: &str = "the code that applies it panicked: ";

/// Why the state is not followed any further.
enum Stop {
    /// Nobody wants it any more.
    Closed,
    /// It cannot be.
    Failed(FoldError),
    /// The code that applies records panicked at this one, and why. The state is computed again, without it.
    Panicked(u64, String),
}

/// A snapshot that is being written.
struct Saving {
    /// `None`: it is only passed on.
    slot: Option<usize>,
    /// Whether there is room for one more. Else the other file goes.
    fits: bool,
    through: u64,
    /// Whether the state has been given up for another one since.
    is_abandoned: bool,
    written: rt::Task<Result<Durable, FoldError>>,
}

/// A copy of the state, which stands in for a snapshot after a panic until a later one is durable.
struct Interim<F> {
    state: Lock<F>,
    through: u64,
    is_halfway: bool,
}

/// What else became of a snapshot that is written.
struct Durable {
    /// False: the one for other members was not taken.
    is_offered: bool,
    /// That is so as the state may heal from the one that they pass on.
    is_withheld: bool,
    /// Whether the other file has it, too, if that was tried.
    is_in_both: Option<bool>,
}

/// What is to be applied; with each entry, whether the state is [halfway](Task::is_halfway) behind it.
type Batch = VecDeque<(Entry, bool)>;

type Written = Result<Result<Durable, FoldError>, rt::Gone>;

/// What becomes of the snapshot that is being written; `None` once it is time to begin one `again`. With neither, this waits for ever.
/// Cancel safe.
async fn written(
    saving: &mut Option<Saving>,
    again: Option<rt::Instant>,
    runtime: &dyn Runtime,
) -> Option<Written> {
    match (saving, again) {
        (Some(saving), _) => Some((&mut saving.written).await),
        (None, Some(at)) => {
            rt::sleep_until(runtime, at).await;
            None
        }
        (None, None) => pending().await,
    }
}

/// See [`InUse::due`]. In a log of one machine only records for readers make a snapshot due.
async fn due(in_use: Option<&InUse>, through: u64, pace: Pace, shortage: &mut Option<Shortage>) -> u64 {
    let Some(in_use) = in_use else { return pending().await };
    in_use.due(through, pace, shortage).await
}

pub(super) struct Task<F: Fold> {
    shared: Arc<Shared<F>>,
    runtime: Arc<dyn Runtime>,
    life: Receiver<()>,
    /// Where the snapshots are; `None` for a log in memory,
    folder: Option<PathBuf>,
    /// where this takes their place.
    kept: Lock<F>,
    slots: Slots,
    saving: Option<Saving>,
    /// When the next one begins, if the disk did not take the last; and the pause before it.
    again: Option<rt::Instant>,
    pause: Duration,
    pace: Pace,
    /// The state has some of the records that were appended together. A copy that is recovered may go on from a snapshot alone, so none of a
    /// replicated log ends there.
    is_halfway: bool,
    /// There is one after a panic among those, and after the state has healed.
    interim: Option<Interim<F>>,
    /// The other members are to get a snapshot of this version soon. Else theirs stand in for records that only this one can read.
    is_updated: bool,
    /// The newest snapshot of another version that it has come across. If it does not go on from that, it cannot read it.
    foreign: Option<super::restored::Label>,
    /// Its other file may have the state of an update that was taken back, or one from before it has healed. It should not go on from that again.
    has_abandoned: bool,
    healing: Healing<F>,
    /// It was told that the state lacks records which could not be read.
    has_warned: bool,
    now: Lock<F>,
    /// How long it last had to wait for readers of that.
    waited: Duration,
    /// Records at which the code that applies them panicked, and why.
    panics: BTreeMap<u64, String>,
    end: FoldError,
    in_use: Option<InUse>,
    /// Another fold of this name may begin when this is gone.
    _running: Sender<()>,
}

impl<F: Fold> Drop for Task<F> {
    /// However it ends, somebody may wait.
    fn drop(&mut self) {
        if self.folder.is_none() {
            self.hold(None);
        }
        self.shared.tell(|news| {
            // A state that lacks what it needs is none.
            if matches!(self.end, FoldError::Gap { .. } | FoldError::Version { .. }) {
                news.now = None;
            }
            news.end = Some(self.end.clone());
        });
    }
}

impl<F: Fold> Task<F> {
    pub(super) fn new(
        shared: Arc<Shared<F>>,
        runtime: Arc<dyn Runtime>,
        life: Receiver<()>,
        running: Sender<()>,
    ) -> Self {
        let folder = shared.log.path().map(|log| files::beside(log, F::NAME));
        let kept = state(F::default(), Progress::default(), 0);
        Self {
            in_use: shared.log.shelf().map(|shelf| shelf.uses(F::NAME, F::VERSION)),
            shared,
            runtime,
            life,
            folder,
            now: kept.clone(),
            kept,
            slots: Slots::default(),
            saving: None,
            again: None,
            pause: PAUSES.0,
            pace: Pace::default(),
            is_halfway: false,
            interim: None,
            is_updated: false,
            foreign: None,
            has_abandoned: false,
            healing: Healing::new(),
            has_warned: false,
            waited: Duration::ZERO,
            panics: BTreeMap::new(),
            end: FoldError::Log(LogError::Closed),
            _running: running,
        }
    }

    /// Follows the log until nobody wants the state any more, or it cannot be computed.
    pub(super) async fn run(mut self) {
        // Nobody sees a state without these.
        let mut until = self.shared.log.last();
        loop {
            match self.follow(until).await {
                Stop::Closed => {
                    self.settle().await;
                    if self.folder.is_some()
                        && !self.is_halfway
                        && (self.pace.is_behind() || self.again.is_some())
                    {
                        self.save().await;
                    }
                    break;
                }
                Stop::Failed(why) => {
                    self.end = why;
                    break;
                }
                Stop::Panicked(position, why) => {
                    tracing::warn!(
                        fold = F::NAME,
                        position,
                        %why,
                        "the state is computed again without a record"
                    );
                    self.shared.tell(|news| news.now = None);
                    until = until.max(position);
                    self.panics.insert(position, why);
                }
            }
        }
        self.settle().await;
        // The snapshots that members pass on protect what it needs. Its own get no newer, and would keep all records.
        if self.shared.log.shelf().is_some() {
            self.hold(None);
        }
    }

    /// Goes on from the newest snapshot. Readers see the state as soon as it has all records up to `until`.
    async fn follow(&mut self, until: u64) -> Stop {
        let progress = match self.load().await {
            Ok(progress) => progress,
            Err(why) => return Stop::Failed(why),
        };
        let (mut through, mut is_shown) = (progress.through(), false);
        let mut tail = self.shared.log.tail(Start::At(progress.next()));
        let (mut tries, mut shortage) = (0, None);
        loop {
            if !is_shown && through >= until {
                is_shown = true;
                let may_heal = self.healing.is_wanted;
                self.shared.tell(|news| (news.now, news.may_heal) = (Some(self.now.clone()), may_heal));
            }
            if self.life.is_closed() {
                return Stop::Closed;
            }
            if self.is_updated && self.saving.is_none() && through >= self.shared.log.last() {
                self.is_updated = false;
                self.save().await;
                // The one that is passed on may end behind records that no reader sees.
                if through < self.shared.log.inner().reached() {
                    self.shared.log.shelf().inspect(|shelf| shelf.call_for(F::NAME, true));
                }
            }
            let mut batch = VecDeque::new();
            let next = rt::first(tail.next(), self.life.recv());
            let next = rt::first(next, due(self.in_use.as_ref(), through, self.pace, &mut shortage));
            let next = rt::first(written(&mut self.saving, self.again, &*self.runtime), next);
            let next = match rt::first(self.healing.next(&self.shared, is_shown), next).await {
                Ok(step) => {
                    if let Some(further) = self.heal(step).await.filter(|further| *further > through) {
                        (through, tail) = (further, self.shared.log.tail(Start::At(further + 1)));
                    }
                    continue;
                }
                Err(next) => next,
            };
            let next = match next {
                // No record may come before the log has room again, and that takes this snapshot.
                Ok(Some(result)) => {
                    self.saved(result);
                    if self.is_due() {
                        self.save().await;
                    }
                    continue;
                }
                // It would be held back for a member. As soon as that ends, a full disk may wait for it.
                Ok(None) if self.shared.log.shelf().is_some_and(|shelf| shelf.lends(F::NAME)) => {
                    (self.pause, self.again) = (PAUSES.0, Some(self.runtime.now() + PAUSES.0));
                    continue;
                }
                Ok(None) => {
                    self.pause = PAUSES.1.min(self.pause * 2);
                    self.save().await;
                    continue;
                }
                Err(Ok(next)) => next,
                // Else no snapshot would have these, and the log would keep them all.
                Err(Err(further)) => {
                    self.change().await.progress.applied(further);
                    self.shared.tell(|_| {});
                    self.pace.hurry();
                    (through, tail) = (further, self.shared.log.tail(Start::At(further + 1)));
                    if self.is_due() {
                        self.save().await;
                    }
                    continue;
                }
            };
            let is_halfway = |tail: &Tail| self.shared.log.shelf().is_some() && tail.is_halfway();
            match next {
                Ok(Ok(entry)) => batch.push_back((entry, is_halfway(&tail))),
                // It may pass, as when the program has too many files open. Who is opening the state hears of it at once.
                Ok(Err(why)) if is_shown && tries < TRIES && self.shared.log.may_pass(&why) => {
                    tracing::warn!(fold = F::NAME, %why, "records cannot be read now; the state waits for them");
                    tries += 1;
                    _ = rt::timeout(AGAIN, self.life.recv()).await;
                    continue;
                }
                Ok(Err(why)) => return Stop::Failed(why.into()),
                Err(_) => return Stop::Closed,
            }
            tries = 0;
            // What else is there already. An error comes again with the next call.
            while (batch.len() < BATCH * self.turns() || is_halfway(&tail))
                && let Some(Ok(entry)) = poll_fn(|cx| tail.poll_next(cx)).now_or_never()
            {
                batch.push_back((entry, is_halfway(&tail)));
            }
            match self.leap(&batch).await {
                Ok(Some(further)) => {
                    (through, tail) = (further, self.shared.log.tail(Start::At(further + 1)));
                    // Not only with the next record: a newer program may replace that snapshot with one that this cannot read.
                    if self.is_due() {
                        self.save().await;
                    }
                    continue;
                }
                Ok(None) => {}
                Err(stop) => return stop,
            }
            while !batch.is_empty() {
                through = match self.apply(&mut batch).await {
                    Ok(through) => through,
                    Err(stop) => return stop,
                };
                if is_shown {
                    self.shared.tell(|_| {});
                }
                if self.saving.as_ref().is_some_and(|saving| saving.written.is_finished()) {
                    self.settle().await;
                }
                if self.is_due() {
                    self.save().await;
                } else if self.is_halfway && self.panics.contains_key(&through) {
                    self.keep_interim(through).await;
                }
                if through < self.shared.log.last() {
                    give_way().await;
                }
            }
        }
    }

    /// The state to go on from: that of the newest snapshot, or the one before the first record.
    async fn load(&mut self) -> Result<Progress, FoldError> {
        self.settle().await;
        (self.pace, self.is_halfway) = (Pace::default(), false);
        if let Some(interim) = &self.interim {
            self.now = copy(&interim.state).await.map_err(|rt::Gone| LogError::Closed)?;
            (self.is_halfway, self.again) = (interim.is_halfway, None);
            self.pace.hurry();
        } else if let Some(folder) = &self.folder {
            let log = &self.shared.log;
            // That may read the whole log, and wait for other members.
            let loaded = rt::first(files::load::<F>(&*self.runtime, folder, log), self.life.recv()).await;
            let ((slots, newest), size, labels) = loaded.map_err(|_| LogError::Closed)??;
            // Without any it cannot tell, but no version comes before the first.
            let is_updated = labels.iter().any(|it| it.version < F::VERSION)
                || labels.is_empty() && F::VERSION > 1 && log.last() > 0;
            self.foreign = labels.into_iter().filter(|it| it.version != F::VERSION).max();
            if let Some(shelf) = log.shelf().filter(|_| self.foreign.is_some() && self.panics.is_empty()) {
                shelf.ask(Ask::Compare(F::NAME.into()));
            }
            self.is_updated = is_updated && log.shelf().is_some_and(|shelf| shelf.every.is_some());
            let (value, progress) = newest.unwrap_or_default();
            (self.slots, self.now) = (slots, state(value, progress, self.healing.count));
            self.pace = Pace::after(size as u64);
        } else {
            self.now = copy(&self.kept).await.map_err(|rt::Gone| LogError::Closed)?;
        }
        let progress = self.now.read_arc().await.progress.clone();
        self.hold(Some(if self.folder.is_some() { self.slots.hold() } else { progress.next() }));
        // The snapshot tells of the others.
        self.panics = self.panics.split_off(&progress.next());
        self.warn_of_unreadable(&progress);
        self.tell_losses(&progress);
        self.heal_anew(&progress);
        Ok(progress)
    }

    /// A panic takes the state back no further than it is now, `through` this position.
    async fn keep_interim(&mut self, through: u64) {
        let is_halfway = self.is_halfway;
        self.interim = copy(&self.now).await.ok().map(|state| Interim { state, through, is_halfway });
    }

    /// Says once that the state may differ from those of other members, whichever program it was that could not read a record.
    fn warn_of_unreadable(&mut self, progress: &Progress) {
        if self.has_warned || self.shared.log.shelf().is_none() {
            return;
        }
        let Some(Skipped { positions, why }) = progress.skipped().find(|it| it.is_unreadable()) else {
            return;
        };
        self.has_warned = true;
        tracing::warn!(
            fold = F::NAME, ?positions, %why,
            "the state lacks records that could not be read, and differs from that of a member which can: update this program if it is older. `skipped()` names them"
        );
    }

    /// See [`InUse::lacks`].
    fn tell_losses(&self, progress: &Progress) {
        self.in_use.iter().for_each(|in_use| in_use.lacks(progress));
    }

    /// From where on the log has to keep its records.
    fn hold(&self, from: Option<u64>) {
        self.shared.log.hold_for(F::NAME, from);
    }

    /// How many turns it takes in a row: for as long as readers have just had the state. Else one that reads all the time would starve it.
    fn turns(&self) -> usize {
        1 + (self.waited.min(PATIENCE).as_nanos() / SLICE.as_nanos()) as usize
    }

    /// Applies what came, for as long as readers may wait; how far the state goes then.
    async fn apply(&mut self, batch: &mut Batch) -> Result<u64, Stop> {
        let asked = self.runtime.now();
        let mut held = self.change().await;
        let mut begin = self.runtime.now();
        self.waited = begin.since(asked);
        let mut turns = self.turns();
        while let Some((entry, is_halfway)) = batch.pop_front() {
            self.is_halfway = is_halfway;
            self.take(&mut held, entry)?;
            if self.is_due() || self.panics.contains_key(&held.progress.through()) {
                break;
            }
            if self.runtime.now().since(begin) >= SLICE {
                turns -= 1;
                if turns == 0 {
                    break;
                }
                give_way().await;
                begin = self.runtime.now();
            }
        }
        Ok(held.progress.through())
    }

    /// Applies or skips what the log has next.
    fn take(&mut self, held: &mut Held<F>, entry: Entry) -> Result<(), Stop> {
        let record = match entry {
            Entry::Record(record) => record,
            Entry::Lost { positions, why } => {
                if !can_miss(&held.state, &positions, why) && !net_proto::planted!(FoldGapIgnored) {
                    return Err(Stop::Failed(self.gap(positions, why)));
                }
                tracing::warn!(fold = F::NAME, ?positions, %why, "records are not in the state");
                held.progress.skip(positions, &why.to_string());
                self.tell_losses(&held.progress);
                self.needs_healing();
                return Ok(());
            }
        };
        let position = record.position;
        self.pace.hidden(position.saturating_sub(held.progress.through() + 1));
        self.pace.record(record.value.len() + if self.folder.is_none() { AROUND } else { 0 });
        let applied = match self.panics.get(&position) {
            Some(why) => {
                // Should there be another one, the state goes on from here.
                self.pace.hurry();
                Err(why.clone())
            }
            None => turn(&mut held.state, &record).map_err(|why| {
                held.is_spoilt = true;
                Stop::Panicked(position, why)
            })?,
        };
        match applied {
            Ok(()) => held.progress.applied(position),
            Err(why) => {
                tracing::debug!(fold = F::NAME, position, %why, "a record was skipped");
                held.progress.skip(position..position + 1, &why);
                if why.starts_with(Skipped::UNREADABLE) {
                    self.warn_of_unreadable(&held.progress);
                    self.needs_healing();
                }
            }
        }
        Ok(())
    }

    /// Why there is no state without these records.
    fn gap(&self, positions: Range<u64>, why: Gone) -> FoldError {
        match self.foreign.filter(|it| why == Gone::Expired && it.through >= positions.end - 1) {
            Some(it) => FoldError::Version { name: F::NAME, found: it.version, own: F::VERSION },
            None => FoldError::Gap { positions, why },
        }
    }

    /// The state, to be changed. Who reads it for too long keeps it as it is, and everybody else gets a copy.
    async fn change(&mut self) -> RwLockWriteGuardArc<Held<F>> {
        if let Some(held) = self.now.try_write_arc() {
            return held;
        }
        if let Ok(held) = rt::timeout(PATIENCE, self.now.write_arc()).await {
            return held;
        }
        // If that is impossible, the reader is waited for.
        let Ok(copy) = copy(&self.now).await else { return self.now.write_arc().await };
        self.now = copy;
        // Nobody else knows it yet.
        let held = self.now.write_arc().await;
        self.shared.tell(|news| {
            if let Some(now) = &mut news.now {
                now.clone_from(&self.now);
            }
        });
        held
    }

    /// Whether a snapshot is to begin.
    fn is_due(&self) -> bool {
        let every = self.shared.log.shelf().and_then(Shelf::between);
        self.saving.is_none()
            && !self.is_halfway
            && every.map_or(self.pace.is_due(), |bytes| self.pace.is_due_after(bytes))
    }

    /// Begins to write a snapshot. No record is applied while the state is encoded.
    async fn save(&mut self) {
        // Should the state not be fit for one, the next is due as late as after any other.
        (self.pace, self.again) = (Pace::after(0), None);
        let Some(folder) = self.folder.clone() else {
            if let Ok(kept) = copy(&self.now).await {
                let next = kept.read_arc().await.progress.next();
                self.kept = kept;
                self.hold(Some(next));
            }
            return;
        };
        let held = self.now.read_arc().await;
        let through = held.progress.through();
        let mut snapshot = match files::encode(held, self.shared.log.inner().number()).await {
            Ok(snapshot) => snapshot,
            Err(why) => return tracing::warn!(fold = F::NAME, %why, "there is no new snapshot"),
        };
        if net_proto::planted!(FoldSnapshotAhead) {
            snapshot.progress.applied(self.shared.log.last());
        }
        let size = snapshot.size();
        self.pace = Pace::after(size);
        let shelf = self.shared.log.shelf().filter(|it| it.every.is_some() || it.is_wished(F::NAME)).cloned();
        let runtime = self.runtime.clone();
        // The log trims behind the snapshots that members pass on, so its own one leaves the room for those of all folds: the others may
        // be looking at the same room. One that replaces another takes none, and may be all that this program can read.
        let passed_on = shelf.as_ref().map_or(0, |shelf| shelf.bytes.load(Ordering::Relaxed));
        let both = size + passed_on.max(size) * 5 / 4;
        let room = match self.shared.log.path().filter(|_| shelf.is_some() && self.slots.hold() <= 1) {
            Some(log) => files::room(&*runtime, log).await,
            None => u64::MAX,
        };
        let fits = room >= both;
        // Where other folds make its snapshots rare, many records would stay for the older file.
        let is_rare = shelf.as_ref().is_some_and(|it| it.between() > it.every.max(Some(size)));
        // But an update may be taken back to what that has.
        let may_be_foreign = self.foreign.is_some() && self.slots.hold() <= 1;
        let is_doubled = is_rare && !may_be_foreign && room >= both + passed_on;
        let slot = (fits || self.slots != Slots::default()).then(|| self.slots.begin());
        let withholds = self.healing.withholds(shelf.as_ref(), &snapshot.progress);
        let written = rt::spawn(async move {
            let mut offer = shelf.map(|shelf| (shelf, snapshot.clone()));
            let bytes = files::checked::<F>(snapshot).await?;
            let second = slot.filter(|_| is_doubled).map(|slot| (1 - slot, bytes.clone()));
            let mut durable = Durable { is_offered: true, is_withheld: false, is_in_both: None };
            let mut withholds = pin!(withholds);
            let mut pass_on = async |durable: &mut Durable, (shelf, snapshot): (Shelf, Snapshot)| {
                durable.is_withheld = withholds.as_mut().await;
                durable.is_offered = !durable.is_withheld && shelf.offer(F::NAME, snapshot, false).await;
            };
            // Its own folder may fail or hang, and a member that waits for this would then go on without records.
            if !net_proto::planted!(OwnFolderFirst)
                && let Some(offer) = offer.take_if(|(shelf, _)| shelf.is_wished(F::NAME))
            {
                pass_on(&mut durable, offer).await;
            }
            if let Some(slot) = slot {
                files::write(&*runtime, &folder, slot, bytes).await?;
                if !fits {
                    files::remove(&*runtime, &folder, 1 - slot).await;
                }
            }
            if let Some(offer) = offer {
                pass_on(&mut durable, offer).await;
            }
            if let Some((slot, bytes)) = second {
                durable.is_in_both = Some(files::write(&*runtime, &folder, slot, bytes).await.is_ok());
            }
            Ok(durable)
        });
        self.saving = Some(Saving { slot, fits, through, is_abandoned: false, written });
    }

    /// Waits for the snapshot that is being written.
    async fn settle(&mut self) {
        if let Some(saving) = &mut self.saving {
            let result = (&mut saving.written).await;
            self.saved(result);
        }
    }

    /// Once a snapshot is durable, the log need not keep what is in both.
    fn saved(&mut self, result: Written) {
        let Some(Saving { slot, fits, through, is_abandoned, .. }) = self.saving.take() else { return };
        if !is_abandoned && mem::take(&mut self.healing.is_unwritten) {
            self.shared.tell(|news| news.may_heal = false);
        }
        match result {
            Ok(Ok(Durable { is_offered, is_withheld, is_in_both })) => {
                // A full disk may wait for the next attempt.
                if self.healing.offered(is_withheld, is_offered) {
                    self.pause = PAUSES.0;
                }
                if let Some(slot) = slot {
                    if !fits || is_in_both == Some(false) {
                        self.slots = Slots::default();
                    } else if is_in_both.is_some() {
                        self.slots.written(1 - slot, through);
                    }
                    self.slots.written(slot, through);
                    if !is_abandoned && mem::take(&mut self.has_abandoned) {
                        self.slots.discard(1 - slot);
                        self.pace.hurry();
                    }
                }
                self.interim
                    .take_if(|it| !is_abandoned && it.through <= through && (slot.is_some() || is_offered));
                // A full disk cannot wait for a second one. Should this one be damaged, there is the one that members pass on.
                let is_short = !fits && (slot.is_some() || is_offered)
                    || self.shared.log.shelf().is_some_and(|shelf| !shelf.group.status().full.is_empty());
                self.move_hold(if is_short { through + 1 } else { self.slots.hold() });
                // A newer program may replace that at any time, so it writes one of its own as soon as the log has made room.
                if is_offered && slot.is_some() && is_in_both != Some(false) {
                    self.pause = PAUSES.0;
                } else {
                    self.again = Some(self.runtime.now() + self.pause);
                }
            }
            Ok(Err(why @ FoldError::Snapshot { .. })) => {
                tracing::warn!(fold = F::NAME, %why, "there is no new snapshot yet");
                self.again = Some(self.runtime.now() + self.pause);
            }
            Ok(Err(why)) => tracing::warn!(fold = F::NAME, %why, "there is no new snapshot"),
            // The runtime ends.
            Err(rt::Gone) => {}
        }
    }
}

/// Gives a record its turn; the inner error is why it is skipped. `Err`: the same, but the code has panicked, and the state is spoilt.
fn turn<F: Fold>(state: &mut F, record: &Record) -> Result<Result<(), String>, String> {
    let apply = AssertUnwindSafe(|| match decode::<F>(&record.value) {
        None => Ok(()),
        Some(Ok(value)) => state.apply(record.position, record.time, value),
        Some(Err(why)) => Err(format!("{}{why}", Skipped::UNREADABLE)),
    });
    catch_unwind(apply).map_err(|panic| format!("{PANICKED}{}", last_words(&*panic)))
}

fn can_miss<F: Fold>(state: &F, positions: &Range<u64>, why: Gone) -> bool {
    catch_unwind(AssertUnwindSafe(|| state.can_miss(positions, why))).unwrap_or(false)
}

fn state<F>(state: F, progress: Progress, healings: u32) -> Lock<F> {
    Arc::new(RwLock::new(Held { state, progress, healings, is_spoilt: false }))
}

/// The same state once more, made where that holds nobody up.
async fn copy<F: Fold>(now: &Lock<F>) -> Result<Lock<F>, rt::Gone> {
    let held = now.read_arc().await;
    rt::blocking(move || state(held.state.clone(), held.progress.clone(), held.healings)).await
}

/// Lets other tasks run.
pub(super) async fn give_way() {
    let mut gave_way = false;
    poll_fn(|cx| {
        if mem::replace(&mut gave_way, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
