//! A log that several nodes keep. Callers and readers use it as any other; they meet its task at a desk.

mod changes;
mod gathering;
mod task;
mod wishes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::future::{Future, poll_fn};
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;

use net_proto::bus::ProducerId;
use net_proto::identity::EntityId;
use net_proto::log::{MAX_WAITING, Refused, Run, Tail};
use net_proto::node::Builtin;
use net_proto::replica::{
    FoundSnapshots, Keeping, NAMED, Note, Offers, Opening, Outcome, Replicated, Saved, Site, Standing,
    Standings, Status, Submission, Timeouts,
};
use net_proto::time::{Duration, Instant};

use super::once::Names;
use super::{Handle, Log, LogError, NAME, Over, RECENT, Role, Shared, State};
use crate::bell::{Bell, lock};
use crate::hub::Planes;
use crate::runtime::Runtime;
use task::Task;
use wishes::Wishes;
pub use wishes::Wishing;

/// So many appends with a condition or a name may wait. Each is a run of its own, which takes some 128 bytes however small its records are.
const CONDITIONS: usize = MAX_WAITING / 128;
/// Appends of [callers](Log::for_caller) are taken beyond the limit of the others while those have fewer bytes than this.
const FOR_CALLERS: usize = MAX_WAITING / 4;

/// Which replicated log is opened, and how.
#[derive(Clone, Debug)]
pub struct Replicating {
    /// This node.
    pub me: EntityId,
    /// The log's name in the mesh.
    pub name: String,
    /// What becomes of the folder.
    pub opening: Opening,
    /// How much stays in it.
    pub keeping: Keeping,
    /// A member of which nothing is heard for so long counts as gone.
    pub silence: Duration,
    /// The limits of the time that elections get.
    pub timeouts: Timeouts,
    /// What this node tells the others of itself.
    pub site: Site,
    /// It takes the vote of no other node before [`Group::end_trial`].
    pub is_on_trial: bool,
    /// Without records it founds no log before it is told [whether snapshots are left](Group::found_remains).
    pub may_have_remains: bool,
}

/// By the first sequence: how many records depend on which last position, and the name of that append if it has one.
type Conditions = BTreeMap<u64, (u32, u64, Option<u64>)>;

/// What callers and the task share, beside what every log has.
pub(super) struct Desk {
    /// Records that were appended here and are not committed. Their positions in it are their sequences.
    outbox: Tail,
    /// The sequence of the last one that has had a receipt.
    pub(super) taken: u64,
    /// Those whose outcome is not known: a range for each time that the copy has missed records.
    unknown: Vec<Range<u64>>,
    conditions: Conditions,
    /// Appends of callers that were taken beyond the limit: the last sequence of each, and its bytes.
    beyond: VecDeque<(u64, usize)>,
    /// The rest of the last batch, for which the copy has had no room.
    ready: VecDeque<Submission>,
    pub(super) names: Names,
    /// By the sequence of a receipt: what it will say.
    pub(super) outcomes: BTreeMap<u64, Option<Result<u64, LogError>>>,
    /// The last sequence that was seen committed or refused, and the one that this has to reach for those who wait at a barrier.
    decided: u64,
    awaited: u64,
    /// The sequences of the barriers that are under way. They are nobody's records.
    barriers: BTreeSet<u64>,
    /// How often the latest was asked for, and how many of those the copy has answered.
    questions: u64,
    latest: u64,
    /// Position of the last record that readers see.
    pub(super) last: u64,
    /// What the copy has set aside.
    aside: Vec<Run>,
    warned: changes::Warned,
    name: String,
    /// Which snapshots this copy should hold; which it does, with their bytes, if that is news; and whether those are to stay.
    offers: Offers,
    saved: Option<(Vec<Saved>, u64, Option<u64>)>,
    lends: bool,
    standings: Standings,
    /// See [`Group::call_roll`].
    roll_calls: u64,
    /// Whether the disk refuses snapshots, if that is news.
    refused: Option<bool>,
    /// See [`Group::found_remains`].
    remains: Option<bool>,
    /// A chunk of one has come.
    has_fetched: bool,
    /// Snapshots that did not come.
    stalled: Vec<Saved>,
    /// The folds that are open here, if that is news; and those that other members have open.
    open: Option<Vec<String>>,
    open_elsewhere: Vec<String>,
    /// Snapshots of other members that have a greater rank than this copy's.
    newer: Vec<Saved>,
    /// Those that would replace it.
    better: Vec<Saved>,
    /// Of how many voters these offers know, and how many there are.
    voters_heard: (usize, usize),
    /// Position of the last record in the files, committed or not.
    end: u64,
    /// See [`Group::promised`].
    promised: BTreeMap<String, Note>,
    /// See [`Group::gone`].
    gone: u64,
    /// See [`Group::lacking`].
    lacking: u64,
    /// Readers may have come so far before the copy was opened; 0 once it is known to have all that they saw.
    shown_before: u64,
    /// How the log stands, and since when.
    status: Status,
    since: Instant,
    wanted: Option<BTreeSet<EntityId>>,
    /// Who has opened it, and who of them has no copy.
    shown: Option<([BTreeSet<EntityId>; 2], bool)>,
    wishes: Wishes,
    /// Whether its trial is over, if that is news.
    stays: bool,
    /// The number of the log that is to be given up.
    recovery: Option<u64>,
    /// How often somebody has waited for the copy to deal with what it was told, and how many of those it has answered.
    asked: u64,
    answered: u64,
}

impl Desk {
    /// Takes records, of which there is at least one; the sequence of the last.
    pub(super) fn append<R: AsRef<[u8]>>(
        &mut self,
        records: &[R],
        after: Option<u64>,
        name: Option<u64>,
        role: Role,
        now: u64,
    ) -> Result<u64, Refused> {
        if after.is_some() && self.conditions.len() + self.ready.len() >= CONDITIONS {
            return Err(Refused::Full);
        }
        let first = self.outbox.last() + 1;
        let last = match self.outbox.append(records, None, now) {
            Err(Refused::Full) if role == Role::Caller => self.append_beyond(records, now)?,
            last => last?,
        };
        self.conditions.extend(after.map(|after| (first, (records.len() as u32, after, name))));
        name.into_iter().for_each(|name| self.names.submitted(name));
        self.outcomes.insert(last, None);
        Ok(last)
    }

    fn append_beyond<R: AsRef<[u8]>>(&mut self, records: &[R], now: u64) -> Result<u64, Refused> {
        let settled = self.settled();
        self.beyond.retain(|(last, _)| *last > settled);
        if self.beyond.iter().map(|(_, bytes)| bytes).sum::<usize>() >= FOR_CALLERS {
            return Err(Refused::Full);
        }
        // Each record counts as much as a run of its own.
        let bytes = records.iter().map(|record| record.as_ref().len() + 128).sum();
        self.outbox.append_beside(records, now).inspect(|last| self.beyond.push_back((*last, bytes)))
    }

    /// As [`Self::append`], in the way of [`Tail::append_beside`].
    pub(super) fn append_beside<R: AsRef<[u8]>>(&mut self, records: &[R], now: u64) -> Result<u64, Refused> {
        self.outbox.append_beside(records, now).inspect(|last| _ = self.outcomes.insert(*last, None))
    }

    /// The sequence of the last record that has its outcome.
    pub(super) fn settled(&self) -> u64 {
        self.outbox.durable()
    }

    /// How many records wait for their outcome. Those behind the last of a caller are only barriers.
    fn unsettled(&self) -> u64 {
        self.taken.saturating_sub(self.settled())
    }

    /// The outcome of a receipt for no records, which waits for those behind the sequence `after`, up to `last`.
    pub(super) fn outcome_of_all(&self, after: u64, last: u64) -> Option<Result<u64, LogError>> {
        let is_unsure = self.unknown.iter().any(|it| it.start.max(after + 1) < it.end.min(last + 1));
        (self.settled() >= last).then_some(if is_unsure { Err(LogError::Unsure) } else { Ok(self.last) })
    }

    /// How the log stands. Who lags falls further behind while nothing happens.
    fn status(&self, now: Instant) -> Status {
        let mut status = self.status.clone();
        let lagging = status.members.iter_mut().filter(|member| member.lag > Some(0));
        lagging.filter_map(|member| member.lag_time.as_mut()).for_each(|time| *time += now.since(self.since));
        status
    }

    /// The next batch, cut where records have a condition.
    fn take(&mut self) -> Vec<Submission> {
        // One record is the barrier of all who have asked for one before it was appended. If none is coming, it is one with a condition that
        // cannot hold. Without room for that, the next batch finds some.
        let is_coming = self.outbox.last() >= self.awaited.max(self.outbox.durable() + 1);
        if self.decided < self.awaited
            && !is_coming
            && let Ok(sequence) = self.append(&[[0u8; 0]], Some(u64::MAX), None, Role::Owner, 0)
        {
            self.outcomes.remove(&sequence);
            self.barriers.insert(sequence);
        }
        cut(self.outbox.take().map(|batch| batch.finish()), &mut self.conditions)
    }

    fn settle(&mut self, run: Run, outcome: Outcome) {
        let end = run.seq + u64::from(run.len()) - 1;
        for (seq, result) in self.outcomes.range_mut(run.seq..=end) {
            *result = Some(match outcome {
                Outcome::Committed(last) => Ok(last - (end - seq)),
                Outcome::Changed(last) => Err(Refused::Changed(last).into()),
                Outcome::Unknown => Err(LogError::Unsure),
            });
        }
        let is_barrier = self.barriers.remove(&end);
        if outcome != Outcome::Unknown || is_barrier && net_proto::planted!(UnknownDecides) {
            self.decided = end;
        } else if !is_barrier {
            let first = self.unknown.pop_if(|it| it.end == run.seq).map_or(run.seq, |it| it.start);
            self.unknown.push(first..end + 1);
        }
        self.names.settled(&run);
        // It makes room for more.
        self.outbox.committed(run);
    }
}

/// Cuts a run where records have a condition, and takes those conditions. Each record is passed twice, however many they are.
fn cut(mut rest: Option<Run>, conditions: &mut Conditions) -> Vec<Submission> {
    let mut all = Vec::new();
    while let Some(run) = rest.filter(|run| !run.is_empty()) {
        let (count, last, name) = conditions.remove(&run.seq).map_or_else(
            || {
                let next = conditions.first_key_value().filter(|_| !net_proto::planted!(ConditionSwallowed));
                let next = next.map_or(u64::MAX, |(first, _)| first - run.seq);
                (next.min(run.len().into()) as u32, None, None)
            },
            |(count, last, name)| (count, Some(last), name),
        );
        let mut part = run.part(0, count, usize::MAX);
        // Else a record that is appended would keep those in memory that are refused, and no limit would count them.
        if count < run.len() || !all.is_empty() {
            part = part.own();
        }
        part.producer = name.map_or(part.producer, ProducerId);
        all.push(Submission { run: part, last, is_named: name.is_some() });
        rest = (count < run.len()).then(|| run.rest(count.into(), 0));
    }
    all
}

/// The nodes that keep a log, as one of them deals with the others. It does not keep the log open.
#[derive(Clone)]
pub struct Group(Arc<Shared>, Weak<Handle>);

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Group").field(&self.status()).finish()
    }
}

impl Group {
    fn tell(&self, change: impl FnOnce(&mut Desk)) {
        lock(&self.0.state).desk.as_deref_mut().map(change);
        self.0.bell.ring();
    }

    /// The log talks to these nodes whenever they are connected.
    pub fn want(&self, nodes: BTreeSet<EntityId>) {
        self.tell(|desk| desk.wanted = Some(nodes));
    }

    /// These are all nodes that have opened it, and those of them that are sure to have no copy. Before this is said, no log is founded;
    /// nor by this node while it `abstains`.
    pub fn show(&self, nodes: BTreeSet<EntityId>, blank: BTreeSet<EntityId>, abstains: bool) {
        self.tell(|desk| desk.shown = Some(([nodes, blank], abstains)));
    }

    /// This node stays, and may be given a vote.
    pub fn end_trial(&self) {
        self.tell(|desk| desk.stays = true);
    }

    /// Has this copy go on alone as a new log, if it is of the log with this number and has no leader. The status shows whether it does.
    /// It has to know all snapshots in its folder, and none may be put there before [`Self::offers_now`] has answered.
    pub fn recover(&self, log: u64) {
        self.tell(|desk| desk.recovery = Some(log));
    }

    /// Position of the last record in the copy's files, committed or not.
    pub fn end(&self) -> u64 {
        lock(&self.0.state).desk.as_ref().map_or(0, |desk| desk.end)
    }

    /// The last position that the copy has removed, or never had; 0 if it has all.
    pub fn gone(&self) -> u64 {
        lock(&self.0.state).desk.as_ref().map_or(0, |desk| desk.gone)
    }

    /// The same, or a later one that was in its oldest files, if those are lost and it has not fetched that again.
    pub fn lacking(&self) -> u64 {
        lock(&self.0.state).desk.as_ref().map_or(0, |desk| desk.lacking)
    }

    /// The notes about folds that the marks of the copy had when it was opened.
    pub fn promised(&self) -> BTreeMap<String, Note> {
        lock(&self.0.state).desk.as_ref().map(|desk| desk.promised.clone()).unwrap_or_default()
    }

    /// Whether readers find all that they did before the copy was opened. After a crash its disk may not say that the last ones are committed.
    pub fn has_all_it_showed(&self) -> bool {
        let state = lock(&self.0.state);
        state.desk.as_ref().is_some_and(|desk| state.tail.durable() >= desk.shown_before)
    }

    /// Waits until they do, or find all up to this position. Fails when the log has ended. Dropping the future has no effect.
    pub async fn until_shown(&self, position: u64) -> Result<(), LogError> {
        self.when(|state, desk| (state.tail.durable() >= desk.shown_before.min(position)).then_some(())).await
    }

    /// Waits until readers find all up to this position. Fails when the log has ended. Dropping the future has no effect.
    pub async fn until_reached(&self, position: u64) -> Result<(), LogError> {
        self.when(|state, _| (state.tail.durable() >= position).then_some(())).await
    }

    /// Waits until this copy has every record that was confirmed to anybody before this call, and those that were appended here have their
    /// outcome; the position of the last one. Fails when the log is closed. All who ask at a time share one question, so dropping the future
    /// leaves no work behind.
    pub async fn latest(&self) -> Result<u64, LogError> {
        let (question, own) = self.ask(|desk| {
            desk.questions += 1;
            (desk.questions, desk.taken)
        })?;
        self.when(move |_, desk| (desk.latest >= question && desk.settled() >= own).then_some(desk.last))
            .await
    }

    /// The same by a record that no reader sees, unless another one is on its way. So it also proves that the log can be written, that its end has moved,
    /// and that all is committed which its leader had before: also a list of members.
    pub async fn barrier(&self) -> Result<u64, LogError> {
        let next = self.ask(|desk| {
            desk.awaited = desk.outbox.last() + 1;
            desk.awaited
        })?;
        self.when(move |_, desk| (desk.decided >= next).then_some(desk.last)).await
    }

    /// As [`Self::tell`], but it fails once the log is being closed.
    fn ask<T>(&self, change: impl FnOnce(&mut Desk) -> T) -> Result<T, LogError> {
        let mut found = None;
        if !lock(&self.0.state).is_closing {
            self.tell(|desk| found = Some(change(desk)));
        }
        found.ok_or_else(|| lock(&self.0.state).end().unwrap_or(LogError::Closed))
    }

    /// Waits until `look` finds something. Fails when the log has ended.
    fn when<T>(
        &self,
        look: impl Fn(&State, &Desk) -> Option<T>,
    ) -> impl Future<Output = Result<T, LogError>> {
        self.0
            .until(move |state| state.end().map(Err).or_else(|| look(state, state.desk.as_deref()?).map(Ok)))
    }

    /// The log itself, unless all have dropped it.
    pub fn log(&self) -> Option<Log> {
        self.1.upgrade().map(Log)
    }

    /// The log's name in the mesh.
    pub fn name(&self) -> String {
        lock(&self.0.state).desk.as_ref().map(|desk| desk.name.clone()).unwrap_or_default()
    }

    /// How the log stands; once it is closed, how it stood last.
    pub fn status(&self) -> Status {
        let (now, state) = (self.0.runtime.now(), lock(&self.0.state));
        let mut status = state.desk.as_ref().map(|desk| desk.status(now)).unwrap_or_default();
        status.has_ended = state.end().is_some();
        status
    }

    /// Whether a fault of its copy has ended it.
    pub fn has_failed(&self) -> bool {
        matches!(lock(&self.0.state).error, Some(LogError::Replica { .. }))
    }

    /// The records that the copy has [set aside](Status::aside), the oldest first.
    pub fn aside(&self) -> Vec<Run> {
        lock(&self.0.state).desk.as_ref().map(|desk| desk.aside.clone()).unwrap_or_default()
    }

    /// Waits until the status is so. Fails when the log has ended. Dropping the future has no effect.
    pub async fn until(&self, is: impl Fn(&Status) -> bool) -> Result<Status, LogError> {
        self.when(move |_, desk| is(&desk.status).then(|| desk.status(self.0.runtime.now()))).await
    }

    /// Waits until the log has [reached](Log::reached) the position `until` with no record for readers behind `last`; how far it is then.
    /// If one comes, or the log ends, this waits for ever: readers hear of that. Dropping the future has no effect.
    pub async fn hides(&self, last: u64, until: u64) -> u64 {
        let mut place = self.0.place();
        poll_fn(|cx| {
            let mut state = lock(&self.0.state);
            if state.last() > last {
                return Poll::Pending;
            }
            if state.tail.durable() >= until {
                return Poll::Ready(state.tail.durable());
            }
            state.waiters.enter(&mut place.ticket, cx);
            Poll::Pending
        })
        .await
    }

    /// This is durable in the log's folder of each fold, and has so many bytes. Before that is said, the log removes nothing.
    /// The records behind `spare` stay, as an earlier snapshot needs them.
    pub fn saved(&self, saved: Vec<Saved>, bytes: u64, spare: Option<u64>) {
        self.tell(|desk| desk.saved = Some((saved, bytes, spare)));
    }

    /// Whether the disk has just refused a snapshot that was fetched. Other members do not wait for a copy that cannot keep theirs.
    pub fn refused(&self, is_refused: bool) {
        self.tell(|desk| desk.refused = Some(is_refused));
    }

    /// Whether the folder of a copy without records has snapshots of an earlier one. Then it founds no log, and helps nobody to.
    pub fn found_remains(&self, exist: bool) {
        self.tell(|desk| desk.remains = Some(exist));
    }

    /// Another chunk of a snapshot is on the disk. Other members wait for a copy only while it gets on.
    pub fn fetched(&self) {
        self.tell(|desk| desk.has_fetched = true);
    }

    /// The fetch of this snapshot has failed, or makes no progress: the copy is to offer another one if it can.
    pub fn stalled(&self, saved: Saved) {
        self.tell(|desk| desk.stalled.push(saved));
    }

    /// These folds are open on this node.
    pub fn has_open(&self, folds: Vec<String>) {
        self.tell(|desk| desk.open = Some(folds));
    }

    /// Whether another member says that it has this fold open.
    pub fn is_open_elsewhere(&self, fold: &str) -> bool {
        lock(&self.0.state).desk.as_ref().is_some_and(|desk| desk.open_elsewhere.iter().any(|it| it == fold))
    }

    /// The best snapshot of this fold with a greater rank than this copy's that another member holds, or held when it was last heard.
    pub fn newer_elsewhere(&self, fold: &str) -> Option<Saved> {
        let state = lock(&self.0.state);
        let newer = state.desk.as_ref()?.newer.iter().filter(|saved| saved.name == fold);
        newer.max_by_key(|saved| (saved.rank(), saved.through)).cloned()
    }

    /// How far the furthest snapshot of this fold goes that a connected member holds, that would replace this copy's, and has this rank
    /// at least; 0 without one.
    pub fn furthest_elsewhere(&self, fold: &str, rank: u8) -> u64 {
        let state = lock(&self.0.state);
        let better = state.desk.iter().flat_map(|desk| &desk.better).filter(|saved| saved.name == fold);
        better.filter(|saved| saved.rank() >= rank).map(Saved::covers).max().unwrap_or(0)
    }

    /// Whether a member catches up from these snapshots, so that no newer ones are to take their place now.
    pub fn lends(&self) -> bool {
        lock(&self.0.state).desk.as_ref().is_some_and(|desk| desk.lends)
    }

    /// Waits until the snapshots that this copy should fetch are others than these. Fails when the log has ended. Dropping the future has
    /// no effect.
    pub async fn offers(&self, known: &Offers) -> Result<Offers, LogError> {
        self.offers_when(|desk| desk.offers != *known).await.map(|(offers, _)| offers)
    }

    /// The snapshots that this copy should fetch, once it has dealt with all that it was told before; with them, how many voters have said
    /// what they hold, and how many there are. Fails when the log has ended. Dropping the future has no effect.
    pub async fn offers_now(&self) -> Result<(Offers, (usize, usize)), LogError> {
        let mut turn = 0;
        self.tell(|desk| {
            desk.asked += 1;
            turn = desk.asked;
        });
        self.offers_when(move |desk| desk.answered >= turn).await
    }

    async fn offers_when(&self, is: impl Fn(&Desk) -> bool) -> Result<(Offers, (usize, usize)), LogError> {
        self.when(move |_, desk| is(desk).then(|| (desk.offers.clone(), desk.voters_heard))).await
    }

    /// Waits until a majority of the voters has said which notes they hold, after this call began. Fails when the log has ended. Dropping the
    /// future has no effect.
    pub async fn call_roll(&self) -> Result<(), LogError> {
        self.roll_call(|standings| standings.answered).await
    }

    /// The same, and a voter counts though it has [other voters](Standings::reached) by now.
    pub async fn reach_majority(&self) -> Result<(), LogError> {
        self.roll_call(|standings| standings.reached).await
    }

    async fn roll_call(&self, answered: fn(&Standings) -> u64) -> Result<(), LogError> {
        let mut question = 0;
        self.tell(|desk| {
            desk.roll_calls += 1;
            question = desk.roll_calls;
        });
        self.when(move |_, desk| (answered(&desk.standings) >= question).then_some(())).await
    }

    /// What this copy knows of the notes about a fold. It may not have [dealt with](Self::offers_now) all that it was told.
    pub fn standing(&self, fold: &str) -> Standing {
        lock(&self.0.state).desk.as_ref().map(|desk| desk.standings.of(fold)).unwrap_or_default()
    }

    /// Waits until that is no longer this. Fails when the log has ended. Dropping the future has no effect.
    pub async fn standing_changes(&self, fold: &str, known: Standing) -> Result<(), LogError> {
        self.when(|_, desk| (desk.standings.of(fold) != known).then_some(())).await
    }

    /// Whether this copy should take a note about that fold.
    pub fn is_due(&self, fold: &str) -> bool {
        lock(&self.0.state).desk.as_ref().is_some_and(|desk| desk.standings.due.contains_key(fold))
    }

    /// Waits until the notes that this copy should take are others than these. Fails when the log has ended. Dropping the future has no effect.
    pub async fn notes(&self, known: &BTreeMap<String, Note>) -> Result<BTreeMap<String, Note>, LogError> {
        self.when(|_, desk| (desk.standings.due != *known).then(|| desk.standings.due.clone())).await
    }

    /// Waits until the log has let go of its files.
    pub async fn closed(&self) {
        self.0.closed().await;
    }

    /// Whether it has.
    pub fn is_closed(&self) -> bool {
        lock(&self.0.state).is_over
    }

    /// Whether it is in this folder, and was closed or dropped. It may still have its files.
    pub fn is_leaving(&self, folder: &Path) -> bool {
        let is_closing = lock(&self.0.state).is_closing;
        is_closing && self.0.folder == Some(folder.display().to_string())
    }
}

impl Log {
    /// Opens this node's copy of a replicated log, and makes the folder if there is none. `Ok`: it is locked, and takes part as soon as
    /// the [`Group`] is told with whom. Dropping the future opens nothing.
    ///
    /// If there are files already, `found` gets their number, the positions of their records and the [folds](Group::promised) that
    /// they name, and says what there is of snapshots beside them. The copy adds nothing to them before that is done, and is not opened if it fails.
    pub async fn open_replicated<F: Future<Output = Result<FoundSnapshots, LogError>>>(
        runtime: Arc<dyn Runtime>,
        planes: Arc<Planes<Builtin>>,
        folder: &Path,
        how: Replicating,
        found: impl Fn(u64, Range<u64>, BTreeMap<String, Note>) -> F,
    ) -> Result<(Self, Group), LogError> {
        let name = folder.display().to_string();
        let mut storage = runtime
            .storage(folder)
            .map_err(|why| LogError::Open { folder: name.clone(), why: why.to_string() })?;
        let random = || runtime.entropy().first_chunk().copied().map_or(0, u64::from_le_bytes);
        let mut copy = Replicated::new(how.me, how.opening.clone(), how.keeping.sizes(), random())
            .when_full(how.keeping.when_full);
        copy = copy
            .at(how.site.clone(), how.timeouts)
            .on_trial(how.is_on_trial)
            .awaiting_remains(how.may_have_remains);
        let number = loop {
            if let Some((number, end)) = copy.found() {
                copy.found_snapshots(found(number, copy.lacking() + 1..end + 1, copy.promised()).await?);
                if let through @ 1.. = copy.last_lost() {
                    tracing::warn!(log = %how.name, through, "a copy lacks its oldest files, and has not noted that it removed them: their records count as damaged until you put them back, or a reader there has fetched them from other members");
                }
            }
            while let Some((ticket, op)) = copy.poll_store() {
                storage.submit(ticket, op);
            }
            if let Some(why) = copy.failure() {
                storage.give_up();
                return Err(LogError::Replica { folder: name, why: why.clone() });
            }
            if let Some(number) = copy.copy() {
                break number;
            }
            let (ticket, result) = crate::storage::next_done(&mut *storage).await;
            copy.handle_stored(runtime.now(), ticket, result);
        };
        let desk = Desk {
            outbox: Tail::new(number & !NAMED, random(), 1, 0),
            taken: 0,
            unknown: Vec::new(),
            conditions: BTreeMap::new(),
            beyond: VecDeque::new(),
            ready: VecDeque::new(),
            names: Names::default(),
            outcomes: BTreeMap::new(),
            decided: 0,
            awaited: 0,
            barriers: BTreeSet::new(),
            questions: 0,
            latest: 0,
            last: 0,
            aside: Vec::new(),
            warned: changes::Warned::new(&copy.status()),
            offers: Offers::new(),
            saved: None,
            lends: false,
            standings: Standings::default(),
            roll_calls: 0,
            refused: None,
            remains: None,
            has_fetched: false,
            stalled: Vec::new(),
            open: None,
            open_elsewhere: Vec::new(),
            newer: Vec::new(),
            better: Vec::new(),
            voters_heard: (0, 0),
            end: copy.end(),
            promised: copy.promised(),
            gone: copy.gone(),
            lacking: copy.lacking(),
            shown_before: copy.end(),
            name: how.name.clone(),
            status: copy.status(),
            since: runtime.now(),
            wanted: None,
            shown: None,
            wishes: Wishes::default(),
            stays: false,
            recovery: None,
            asked: 0,
            answered: 0,
        };
        let state = State { desk: Some(Box::new(desk)), ..State::new(Tail::new(number, 0, 1, RECENT)) };
        let (bell, state) = (Bell::default(), Mutex::new(state));
        let shared = Arc::new(Shared { runtime: runtime.clone(), number, folder: Some(name), bell, state });
        let task = Task::new(shared.clone(), planes, how, copy, storage);
        let over = Over(shared.clone());
        // The storage works on other threads: a disk that hangs must not keep this task from giving up the lead.
        runtime.serve(
            NAME,
            Box::pin(async move {
                let _over = over;
                task.run().await;
            }),
        );
        let handle = Arc::new(Handle { shared: shared.clone(), role: Role::Owner });
        let group = Group(shared, Arc::downgrade(&handle));
        Ok((Self(handle), group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It takes minutes if each cut passes all records behind it.
    #[test]
    fn a_batch_is_cut_at_each_of_many_conditions() {
        let mut outbox = Tail::new(1, 1, 1, 0);
        outbox.append(&vec![[7u8]; 65_536], None, 0).unwrap();
        let mut conditions = (3..=65_535).map(|seq| (seq, (1, seq, None))).collect();
        let all = cut(outbox.take().map(|batch| batch.finish()), &mut conditions);
        let found = all.iter().map(|it| (it.run.seq, it.run.events().count(), it.last));
        let single = (3..=65_535).map(|seq| (seq, 1, Some(seq)));
        assert!(found.eq([(1, 2, None)].into_iter().chain(single).chain([(65_536, 1, None)])));
    }
}
