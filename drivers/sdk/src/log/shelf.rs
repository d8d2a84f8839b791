//! How a fold reaches the snapshots that the members of its replicated log pass on.

use std::collections::BTreeMap;
use std::future::pending;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use net_proto::exchange::BlobId;
use net_proto::fold::{Pace, Progress, Snapshot};
use net_proto::identity::EntityId;
use net_proto::log::Gone;
use net_proto::replica::{Note, Opening, Saved, Standing, Status, Step};
use net_shell::log::{Group, LogError};
use net_shell::storage::state::StateError;

use super::losses::Losses;
use super::programs::{Programs, Question};
use super::settings::Settings;
use crate::rt;

/// So long after a log was opened, its program has the time to open the folds that were open when it ended.
pub(crate) const GRACE: Duration = Duration::from_secs(60);
/// After so long an opening tries again what the disk has refused.
const AGAIN: Duration = Duration::from_millis(500);
/// So long a fold that is to be forgotten may take to close on a member, and a member to say that it has not opened it. This copy may
/// have just been opened, and lanes are tried at least every 6.4 s.
const PATIENCE: Duration = Duration::from_secs(10);
/// So long an opening waits for a snapshot that it needs.
const FIRST_SNAPSHOT: Duration = Duration::from_secs(30);
/// Between the snapshots for a member that stays full: at first, and at most.
const PAUSES: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(240));

/// What a fold wants, beginning with its name; or an operator.
#[derive(Debug)]
pub(crate) enum Ask {
    /// This copy is to take a note, unless it has a newer one. The channel is closed when that is durable; a message says why it is not.
    Note(String, Note, Sender<Unnoted>),
    /// Whether the log has ever had such a fold.
    Knows(String, Sender<Known>),
    /// Others may have this snapshot. The channel is closed when it is durable, or of no use; a message says: not now.
    /// True: a caller waits for it, so it is not held back for a member.
    Offer(String, Snapshot, bool, Sender<()>),
    /// A snapshot that goes at least through these positions, whose records the copy lacks, and why. The channel is closed if no member has one.
    /// `None`: any will do, and no voter is waited for, as the records may be there.
    Load(String, Option<(Range<u64>, Gone)>, Sender<Snapshot>),
    /// The same for a fold that has got one of this version, and wants that of another program. It waits for a majority of the voters, not for all.
    Newer(String, (Range<u64>, Gone), u8, Sender<Snapshot>),
    /// It has this version, and cannot read the snapshot of a greater one. The channel gets something if another member says yes to
    /// [`Ask::Gives`]; else it is closed.
    Older(String, u8, Sender<()>),
    /// The channel gets something if this member has a state of this version, which it passes on when no greater one runs; else it is closed.
    Gives(String, u8, Sender<()>),
    /// That part of a snapshot of the state which another member has open. The channel is closed if it gives none.
    State(String, EntityId, Part, Sender<Snapshot>),
    /// The [head](Part::Head) of the snapshot that this copy holds. The channel is closed if there is none, or it cannot be read.
    Head(String, Sender<Snapshot>),
    /// Another version has run before it, so its state is to be compared with those of the other members.
    Compare(String),
    /// Another member needs a snapshot. To close the channel says [`Made::No`].
    Make(Wish, Sender<Made>),
    /// These bytes of the snapshot that this copy holds, as far as it has them, behind its id; `None` if they cannot be read.
    /// The channel is closed if there is none, or it is damaged.
    Piece(String, Range<u64>, Sender<(BlobId, Option<Vec<u8>>)>),
    /// As [`Group::recover`], of the log with this number. The channel is closed when that was tried; if it is closed before, it is not.
    /// A message says why it is refused.
    Recover(u64, Sender<String>),
    /// The copy is recovered as it is opened, with records up to this position: its snapshots are to fit the new log.
    Align(u64),
    /// The channel is closed when all that was asked before has had its turn.
    Flush(Sender<()>),
}

/// How much of a snapshot is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Part {
    /// How far it goes, what it has skipped, and of its state only the version.
    Head,
    All,
}

/// Whether this copy, or anybody whom it hears, has ever needed records for a fold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Known {
    Yes,
    No,
    /// No, and it has as many as it can.
    NoPlace,
}

/// Why a copy has not taken a note.
#[derive(Debug)]
pub(crate) enum Unnoted {
    /// It has as many other folds as it can.
    NoPlace,
    Disk(StateError),
}

/// Why a fold is not forgotten.
#[derive(Debug)]
pub(crate) enum Unforgotten {
    /// See [`Step::Refuse`].
    Open(Option<EntityId>),
    Unnoted(Unnoted),
    Log(LogError),
}

/// The snapshots of a replicated log.
#[derive(Clone, Debug)]
pub(crate) struct Shelf {
    pub asks: Sender<Ask>,
    pub group: Group,
    /// After how many bytes of records a fold offers one; `None`: this copy removes nothing, and others have to ask.
    pub every: Option<u64>,
    /// The folds that are open on this node, each as often as it is.
    pub open: Arc<Mutex<Vec<String>>>,
    /// Those of events that the program has not dropped. They stay open a little longer.
    pub handles: Arc<Mutex<Vec<Weak<str>>>>,
    /// Held by who compares a state, as that takes a copy of it.
    pub comparing: Arc<async_lock::Mutex<()>>,
    /// Held by who gives a state to another member, for the same reason.
    pub giving: Arc<async_lock::Semaphore>,
    /// The versions of the folds.
    pub programs: Arc<Mutex<Programs>>,
    /// Bytes of the snapshots that this copy holds, of all folds.
    pub bytes: Arc<AtomicU64>,
    /// At least half of that if they are several, and else 0.
    pub round: Arc<AtomicU64>,
    /// For the names of events among them, which ask the leader in turn.
    pub at_leader: Arc<async_lock::Mutex<Option<Answer>>>,
    /// When the copy was opened,
    pub opened: rt::Instant,
    /// and when it had checked its snapshots: no fold opens before.
    pub checked: Arc<OnceLock<rt::Instant>>,
    /// How it is being opened, until that call returns; held while it waits.
    pub opener: Arc<async_lock::Mutex<Option<(Opening, Settings)>>>,
    /// By such a name: held by who appends its events.
    pub turns: Arc<Mutex<BTreeMap<String, Arc<async_lock::Mutex<()>>>>>,
    /// By the name of the fold.
    pub calls: Arc<Mutex<BTreeMap<String, Call>>>,
    /// What other members wait for.
    pub wishes: Arc<Mutex<Wishes>>,
    /// By the name of a fold that is open: the lost records that its state has had to do without.
    pub lacks: Arc<Mutex<BTreeMap<String, Losses>>>,
    /// The folds of which this copy holds a whole snapshot, and how far that goes.
    pub whole: Arc<Mutex<BTreeMap<String, u64>>>,
}

/// See [`Shelf::handle`].
pub(crate) type Handle = Arc<str>;

/// Has something while a fold is to make a snapshot out of turn, and has not begun.
type Call = (Sender<()>, Receiver<()>);

/// Each with where its answer goes.
type Wishes = Vec<(Wish, Sender<Made>)>;

/// For a snapshot of a fold. Members send it to each other as it is.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Wish {
    pub name: String,
    /// Of records that no voter has any more.
    pub positions: Range<u64>,
    /// What the state that asks lacks already.
    pub lost: Losses,
    /// Those records are damaged where it is asked from, and not trimmed. Of two members that wait for each other, that decides who goes on.
    pub are_damaged: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated: Option<Outdated>,
}

/// The snapshot that a member holds, if it wants one of a later program. Only one of a greater rank that goes as far takes its place.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Outdated {
    pub through: u64,
    pub rank: u8,
    pub version: u8,
}

/// What becomes of a [`Wish`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Made {
    /// This copy holds such a snapshot.
    Yes,
    /// Its state could give one, but the copy has not come so far, or the disk has refused it.
    NotNow,
    /// No state here can. Who has asked may go on without those records.
    No,
}

impl Wish {
    /// For a state that has all records up to this position.
    pub fn whole(name: &str, through: u64) -> Self {
        Self { name: name.into(), positions: 1..through + 1, ..Self::default() }
    }

    /// For a snapshot that goes as far, even without those records.
    pub fn for_any(&self) -> Self {
        Self { lost: Losses::only(self.positions.clone()), ..self.clone() }
    }

    /// Whether a state that has `lost` these records has some of those that are wished, and would cost the other member none that it has.
    pub fn is_met(&self, lost: &Losses) -> bool {
        // Then some state is likely to have all.
        let before =
            if self.outdated.is_some() { self.through().saturating_add(1) } else { self.positions.start };
        self.takes_any() || !lost.covers(&self.positions) && !lost.exceeds(&self.lost, before)
    }

    /// Whether who asks does without these records, too.
    pub fn takes_any(&self) -> bool {
        self.lost.covers(&self.positions)
    }

    /// How far the snapshot has to go.
    pub fn through(&self) -> u64 {
        self.positions.end.saturating_sub(1).max(self.outdated.map_or(0, |it| it.through))
    }

    /// Whether this one will do.
    pub fn is_granted_by(&self, held: &Saved) -> bool {
        held.covers() >= self.through() && self.outdated.is_none_or(|it| it.rank < held.rank())
    }
}

/// When a question for a status was over, and what it has brought.
type Answer = (rt::Instant, Option<Status>);

/// Under which name a log keeps records for a fold.
pub(crate) fn mark(name: &str) -> String {
    format!("fold/{name}")
}

/// A member's disk is full. It may need a snapshot to trim, and the records that would make one due may need its room.
pub(crate) struct Shortage {
    /// When it began, or the last snapshot was due; and the pause before the next one.
    since: rt::Instant,
    pause: Duration,
    /// The first position that the last one lacks.
    next: u64,
}

fn is_fragile(status: &Status, name: &str) -> bool {
    status.fragile_folds.iter().any(|fold| fold == name) && !net_proto::planted!(OneDiskTrusted)
}

async fn not_before(at: rt::Instant) {
    let now = rt::now();
    if now < at {
        rt::sleep(at.since(now)).await;
    }
}

/// A fold counts as open on this node until this is dropped.
pub(crate) struct InUse(Shelf, String, Receiver<()>);

impl InUse {
    /// Says which lost records the state lacks now, so that it makes no snapshot for who asks for one of them.
    pub fn lacks(&self, progress: &Progress) {
        self.0.set_losses(&self.1, progress);
    }

    /// Waits until a snapshot is due though no record for readers has come behind the position `through`: so many others have, a member
    /// stays full, or one is [called for](Shelf::call_for). The position of the last record. Cancel safe.
    pub async fn due(&self, through: u64, pace: Pace, shortage: &mut Option<Shortage>) -> u64 {
        let Self(shelf, _, call) = self;
        let called = async {
            let last = shelf.group.hides(through, through.max(1)).await;
            _ = call.recv().await;
            last
        };
        let Some(every) = shelf.between() else { return called.await };
        let hidden = shelf.group.hides(through, through.saturating_add(pace.hidden_until(every)));
        let other = async { rt::first(hidden, called).await.unwrap_or_else(|last| last) };
        rt::first(other, shelf.due_for_room(through, shortage)).await.unwrap_or_else(|last| last)
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        self.lacks(&Progress::default());
        let mut open = self.0.open();
        if let Some(at) = open.iter().position(|name| *name == self.1) {
            open.remove(at);
        }
        self.0.group.has_open(open.clone());
    }
}

impl Shelf {
    fn open(&self) -> MutexGuard<'_, Vec<String>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Bytes of records between two snapshots of a fold. Each record counts for all folds, so together they would else write many times as much as the log.
    pub fn between(&self) -> Option<u64> {
        self.every.map(|every| every.max(self.round.load(Ordering::Relaxed)))
    }

    pub fn programs(&self) -> MutexGuard<'_, Programs> {
        self.programs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the other members that this fold is open here, so that none of them forgets it.
    pub fn uses(&self, name: &str, version: u8) -> InUse {
        self.programs().opens(name, version);
        let mut open = self.open();
        open.push(name.into());
        self.group.has_open(open.clone());
        InUse(self.clone(), name.into(), self.call(name).1)
    }

    fn call(&self, name: &str) -> Call {
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        calls.entry(name.into()).or_insert_with(|| async_channel::bounded(1)).clone()
    }

    /// Whether the state of this fold may be all that is left of some records. Then it makes a snapshot, as soon as it is open here and has
    /// all that the copy does.
    pub fn call_for(&self, name: &str, is_needed: bool) {
        let (tells, told) = self.call(name);
        if is_needed {
            _ = tells.try_send(());
        } else {
            _ = told.try_recv();
        }
    }

    /// Those for which somebody still waits, of folds that are still open.
    pub fn wishes(&self) -> MutexGuard<'_, Wishes> {
        let mut wishes = self.wishes.lock().unwrap_or_else(PoisonError::into_inner);
        wishes.retain(|(wish, answer)| !answer.is_closed() && self.is_open(&wish.name));
        wishes
    }

    /// The records without which the state of this fold has gone on.
    pub fn losses(&self, name: &str) -> Losses {
        self.lacks.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned().unwrap_or_default()
    }

    /// See [`InUse::lacks`].
    pub fn set_losses(&self, name: &str, progress: &Progress) {
        self.lacks.lock().unwrap_or_else(PoisonError::into_inner).insert(name.into(), Losses::of(progress));
    }

    /// Whether another member waits for a snapshot of this fold.
    pub fn is_wished(&self, name: &str) -> bool {
        self.wishes().iter().any(|(wish, _)| wish.name == name)
    }

    pub fn is_open(&self, name: &str) -> bool {
        self.open().iter().any(|it| it == name)
    }

    /// Whether a snapshot of this fold would be held back for a member that needs the one before.
    pub fn lends(&self, name: &str) -> bool {
        self.is_whole(name) && self.group.lends()
    }

    fn is_whole(&self, name: &str) -> bool {
        self.covers(name) > 0
    }

    fn covers(&self, name: &str) -> u64 {
        self.whole.lock().unwrap_or_else(PoisonError::into_inner).get(name).copied().unwrap_or(0)
    }

    /// Whether this member, `me`, runs no greater version of a fold, and is not about to. Like the next answer, that needs no disk.
    pub fn runs_at_most(&self, me: EntityId, question: &Question) -> bool {
        let Question { fold: name, version, committed } = question;
        let (now, status) = (rt::now(), self.group.status());
        let own = self.programs().version(name);
        // A program opens its folds when its copy has caught up. One that is full may need the answer for that.
        let is_ready =
            status.is_current && status.committed >= *committed || status.is_full || status.is_jammed;
        let is_awaited = match (self.checked.get(), status.voters().any(|it| it == me)) {
            (Some(checked), votes) => votes && (now < *checked + GRACE || !is_ready),
            // A learner that is away is not waited for at all.
            (None, votes) => votes || now < self.opened + GRACE || net_proto::planted!(LearnerVetoes),
        };
        match own {
            // It would make no snapshots for those that wait.
            _ if self.every.is_none() => true,
            Some(own) if own <= *version => true,
            Some(_) if self.is_open(name) => false,
            None if is_awaited => false,
            None if !self.is_whole(name) && !status.folds.contains(name) => true,
            _ => self.programs().stays_closed(now, name),
        }
    }

    /// Whether this member has a state of this version to pass on.
    pub fn can_give(&self, name: &str, version: u8) -> bool {
        self.makes(name) && self.programs().can_give(name, version)
    }

    /// Whether a fold here would make another snapshot in the place of one that is lost.
    pub fn makes(&self, name: &str) -> bool {
        self.every.is_some() && self.is_open(name)
    }

    /// Unless this fold is open here, the copy keeps no more records for it than the other members do.
    pub fn release(&self, name: &str) {
        // Locked until it is done: a fold that is opened meanwhile sets its mark afterwards.
        let open = self.open();
        if let Some(log) = self.group.log().filter(|_| !open.iter().any(|it| it == name)) {
            log.hold(&mark(name), None);
        }
    }

    /// The program has a handle of these events, or is about to, for as long as it keeps this.
    pub fn handle(&self, name: &str) -> Handle {
        let mut handles = self.handles.lock().unwrap_or_else(PoisonError::into_inner);
        handles.retain(|it| it.strong_count() > 0);
        let handle = Handle::from(name);
        handles.push(Arc::downgrade(&handle));
        handle
    }

    pub fn has_handle(&self, name: &str) -> bool {
        let handles = self.handles.lock().unwrap_or_else(PoisonError::into_inner);
        handles.iter().filter_map(Weak::upgrade).any(|it| *it == *name)
    }

    /// Waits until no task is at the folder of snapshots any more. They end with the log.
    pub async fn ended(&self) {
        self.asks.closed().await;
    }

    pub fn ask(&self, ask: Ask) {
        // It has no limit, and is closed with the log.
        _ = self.asks.try_send(ask);
    }

    /// A log that has ended says yes.
    pub async fn knows(&self, name: &str) -> Known {
        let (answer, answered) = async_channel::bounded(1);
        self.ask(Ask::Knows(name.into(), answer));
        answered.recv().await.unwrap_or(Known::Yes)
    }

    /// For those that are answered by something in a channel, or by its end.
    pub async fn affirms(&self, ask: impl FnOnce(Sender<()>) -> Ask) -> bool {
        let (answer, answered) = async_channel::bounded(1);
        self.ask(ask(answer));
        answered.recv().await.is_ok()
    }

    /// See [`Ask::Note`]. It is asked for at once.
    fn note(&self, name: &str, note: Note) -> Receiver<Unnoted> {
        let (tells, refused) = async_channel::bounded(1);
        self.ask(Ask::Note(name.into(), note, tells));
        refused
    }

    /// Once the copy knows of all notes that it has taken, and which folds are open here.
    async fn standing(&self, name: &str) -> Result<Standing, LogError> {
        self.group.offers_now().await.map(|_| self.group.standing(name))
    }

    /// Waits until a majority of the voters keeps the records for this fold. False: the log has too many folds for that.
    pub async fn need(&self, name: &str) -> Result<bool, LogError> {
        let mut cleared = None;
        loop {
            let standing = self.standing(name).await?;
            let (note, is_over) = standing.opening();
            // A note stays if the opening is given up. That of a member which is cut off would undo what the others forget meanwhile.
            let begins_generation = standing.newest().is_some_and(|newest| newest != note);
            if begins_generation && cleared != Some(note) && !net_proto::planted!(ReopenedAlone) {
                self.group.reach_majority().await?;
                cleared = Some(note);
                continue;
            }
            // The others may be a majority while this disk hangs.
            let refused = self.note(name, note);
            if is_over {
                return Ok(true);
            }
            let refused = async {
                let Ok(why) = refused.recv().await else { return pending().await };
                why
            };
            match rt::first(self.group.standing_changes(name, standing), refused).await {
                Ok(changed) => changed?,
                Err(Unnoted::NoPlace) => {
                    tracing::warn!(fold = %name, "a replicated log has too many folds to keep records for this one");
                    return Ok(false);
                }
                Err(Unnoted::Disk(_)) => {
                    _ = rt::timeout(AGAIN, self.group.standing_changes(name, standing)).await
                }
            }
        }
    }

    /// Waits until a majority of the voters keeps nothing for this fold.
    pub async fn forget(&self, name: &str) -> Result<(), Unforgotten> {
        // An opening that was given up may have asked for a note, or offered a snapshot.
        self.affirms(Ask::Flush).await;
        self.group.call_roll().await.map_err(Unforgotten::Log)?;
        let (mut before, mut until, mut written) = (Standing::default(), rt::now() + PATIENCE, None);
        loop {
            let standing = self.standing(name).await.map_err(Unforgotten::Log)?;
            if standing.has_moved_since(&before) {
                (before, until) = (standing, rt::now() + PATIENCE);
            }
            let is_patient = rt::now() < until;
            match standing.forgetting(written, is_patient) {
                Step::Write(note) => {
                    written = Some(note);
                    if let Ok(why) = self.note(name, note).recv().await {
                        return Err(Unforgotten::Unnoted(why));
                    }
                }
                Step::Wait => {}
                Step::Refuse(member) => return Err(Unforgotten::Open(member)),
                Step::Done => return Ok(()),
            }
            let is_over = async { if is_patient { not_before(until).await } else { pending().await } };
            _ = rt::first(self.group.standing_changes(name, standing), is_over).await;
        }
    }

    async fn due_for_room(&self, through: u64, shortage: &mut Option<Shortage>) -> u64 {
        loop {
            let Some(Shortage { since, pause, next }) = shortage else {
                if self.group.until(|status| !status.full.is_empty()).await.is_err() {
                    return pending().await;
                }
                *shortage = Some(Shortage { since: rt::now(), pause: PAUSES.0, next: 1 });
                continue;
            };
            let lasts = async {
                not_before(*since + PAUSES.0).await;
                // A log that stands has no records for snapshots in vain, and whoever is full now may not have been at the last one.
                _ = rt::first(not_before(*since + *pause), self.group.until(|status| status.is_jammed)).await;
                self.group.hides(through, through.max(*next)).await
            };
            if let Err(last) = rt::first(self.group.until(|status| status.full.is_empty()), lasts).await {
                *pause = PAUSES.1.min(*pause * 2);
                (*since, *next) = (rt::now(), last + 1);
                return last;
            }
            *shortage = None;
        }
    }

    /// False: the disk did not take it, or a member still needs the one before. It is to be offered again.
    pub async fn offer(&self, name: &str, snapshot: Snapshot, is_awaited: bool) -> bool {
        let (done, is_done) = async_channel::bounded(1);
        self.ask(Ask::Offer(name.into(), snapshot, is_awaited, done));
        is_done.recv().await.is_err()
    }

    /// See [`Ask::Piece`].
    pub async fn piece(&self, name: &str, bytes: Range<u64>) -> Option<(BlobId, Option<Vec<u8>>)> {
        let (answer, answered) = async_channel::bounded(1);
        self.ask(Ask::Piece(name.into(), bytes, answer));
        answered.recv().await.ok()
    }

    /// Tries to recover the log at a moment at which the copy knows of all snapshots, and no more can come. `Err`: why it is refused.
    pub async fn recover(&self, log: u64) -> Result<(), String> {
        let (done, is_done) = async_channel::bounded(1);
        self.ask(Ask::Recover(log, done));
        is_done.recv().await.map_or(Ok(()), Err)
    }

    /// See [`Wish`].
    pub async fn make(&self, wish: Wish) -> Made {
        // A no does not wait for the disk.
        if !self.is_open(&wish.name) && !net_proto::planted!(BystanderAsked) {
            return Made::No;
        }
        let (answer, answered) = async_channel::bounded(1);
        self.ask(Ask::Make(wish, answer));
        answered.recv().await.unwrap_or(Made::No)
    }

    /// Has a fold of this node make a snapshot with all records that the copy has removed, unless there is one. A fold that is new may have
    /// found those in memory, and nothing else would have them after a restart. False: it has all of them, and no snapshot came of it.
    pub async fn cover_gone(&self, name: &str) -> bool {
        let gone = self.group.lacking();
        if self.covers(name) >= gone || !self.makes(name) || net_proto::planted!(MemoryTrusted) {
            return true;
        }
        let is_short = || self.losses(name).exceeds(&Losses::default(), gone + 1);
        self.make(Wish::whole(name, gone)).await == Made::Yes || is_short()
    }

    /// Whether this copy and a majority of the voters could compute the fold from their disks.
    pub fn is_secure(&self, name: &str) -> bool {
        self.covers(name) >= self.group.gone() && !is_fragile(&self.group.status(), name)
    }

    /// Waits for that, as the last step of an opening. Voters that lack records order the snapshot themselves. It does not wait for ever:
    /// disks may refuse the snapshot, or the state fit none.
    pub async fn secure(&self, name: &str) {
        let secured = async {
            // The disk may refuse it for a while.
            while !self.cover_gone(name).await {
                rt::sleep(AGAIN).await;
            }
            // It has begun without the first records, so no voter takes it for the state that it lacks.
            let is_short = !self.is_whole(name) && self.losses(name).exceeds(&Losses::default(), u64::MAX);
            if !is_short {
                _ = self.group.until(|status| !is_fragile(status, name)).await;
            }
        };
        if rt::timeout(FIRST_SNAPSHOT, secured).await.is_err() {
            tracing::warn!(
                fold = %name,
                "this member, or a majority, has no snapshot yet of records that a state needs and the log has removed: until then a restart or one disk may lose it"
            );
        }
    }

    /// For those that are answered by a snapshot, or by the end of the channel.
    pub async fn snapshot(&self, ask: impl FnOnce(Sender<Snapshot>) -> Ask) -> Option<Snapshot> {
        let (answer, answered) = async_channel::bounded(1);
        self.ask(ask(answer));
        answered.recv().await.ok()
    }

    /// See [`Ask::Load`]. Waits while it is made, and fetched.
    pub async fn load(&self, name: &str, lacks: Option<(Range<u64>, Gone)>) -> Option<Snapshot> {
        self.snapshot(|answer| Ask::Load(name.into(), lacks, answer)).await
    }

    /// See [`Ask::Newer`]. Waits while it is made, and fetched.
    pub async fn load_newer(&self, name: &str, lacks: (Range<u64>, Gone), version: u8) -> Option<Snapshot> {
        self.snapshot(|answer| Ask::Newer(name.into(), lacks, version, answer)).await
    }
}
