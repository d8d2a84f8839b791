//! Events of the bus, or of a channel, in a replicated log: a task carries records between the log and the plane that serves them.

use std::future::{pending, poll_fn};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use futures_util::FutureExt;
use futures_util::future::join_all;
use net_proto::authority::{No, Right, covers};
use net_proto::bus::mesh::{self, BusPlane, Command, Event, Hosting, Image, Keeping, Run, Why};
use net_proto::fold::{Pace, Progress, Snapshot};
use net_proto::replica::{Stall, Status};
use net_shell::log::{record_value, value_record};

use super::backlog::Backlog;
use super::checkpoint::Checkpoint;
use super::mark::{Mark, Server, major};
use super::{LONG, ReplicatedLog, pause};
use crate::fold::FoldError;
use crate::log::shelf::{Handle, InUse, Known, Shelf, Shortage};
use crate::log::{Entry, Gone, LogError, Start, Tail};
use crate::offers::Offers;
use crate::port::{Events, Port};
use crate::{EntityId, Mesh, Predicate, rt};

/// A member that has been without a leader, without room, or without a committed record on its disk for so long sends its users to the others.
/// One that lags by as much says that it is late with a channel, as jobs may wait for it: then only readers stay.
const CUT_OFF: Duration = Duration::from_secs(3);
/// With a name of the bus only after so long, half of what `flush` waits.
const FAR_BEHIND: Duration = Duration::from_secs(15);
/// One that lags by less keeps up.
const CAUGHT_UP: Duration = Duration::from_secs(1);
/// Between looks at how far a member has caught up.
const AGAIN: Duration = Duration::from_millis(50);
/// Between two looks at who else serves the events, at least, and between two questions of a name to the leader, or that no voter has answered.
const LOOK: Duration = Duration::from_secs(1);
/// A voter that is heard has so long to answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// The pause after a snapshot that the disk did not take: at first, and at most.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(240));
/// How often in a row records are read again that the disk did not give, and the pause before that.
const REREADS: (u32, Duration) = (60, Duration::from_millis(500));

/// Which records are read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Age {
    /// They were there before anybody kept the name. If some are gone they had none of its events: those are removed only behind a snapshot.
    Unused,
    /// They were there before this member did.
    Old,
    New,
}

/// How far the plane has the log.
struct Reading {
    tail: Tail,
    /// Position of the last record.
    at: u64,
    pace: Pace,
    shortage: Option<Shortage>,
    checkpoint: Option<Checkpoint>,
    /// It has gone on behind records that are gone, without a snapshot of them.
    has_skipped: bool,
    /// It was opened while the log stood for want of room, and may lack events that were confirmed before.
    is_early: bool,
    /// The last snapshot, which may not be durable yet. It is tried again until the sender is dropped.
    saving: Option<(Sender<()>, rt::Task<()>)>,
}

impl Reading {
    /// Waits until the last snapshot is durable.
    async fn saved(&mut self) {
        if let Some((_wanted, saving)) = self.saving.take() {
            _ = saving.await;
        }
    }

    /// Has it tried no further, as the next one is due. Whether it is over.
    fn gives_way(&self) -> bool {
        self.saving.as_ref().is_none_or(|(wanted, saving)| {
            wanted.close();
            saving.is_finished()
        })
    }
}

/// Held by whoever has opened a name in a log.
pub(crate) struct InLog {
    _handle: Handle,
    /// Closed when its [`Keeper`] ends.
    has_ended: Receiver<()>,
}

impl InLog {
    /// Waits until the name is no longer kept here.
    pub(crate) async fn ended(&self) {
        _ = self.has_ended.recv().await;
    }
}

struct Keeper {
    log: ReplicatedLog,
    /// To the log the events are a fold of this name.
    fold: String,
    shelf: Shelf,
    in_use: InUse,
    /// The log's number: positions mean nothing in another one.
    number: Option<u64>,
    /// Tells the mesh in which log the events are.
    mark: Mark,
    name: String,
    ports: Port<BusPlane>,
    feed: Events<BusPlane>,
    offers: Arc<Offers>,
    /// The plane may keep the name, and nobody has a handle yet that would end that.
    is_opening: bool,
    /// It serves others, and is not late.
    is_timely: AtomicBool,
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.offers.change(&self.name, self.feed.number(), false);
        if self.is_opening {
            let (call, name) = (self.feed.number(), self.name.clone());
            self.ports.tell(Command::Replicated { call, name, what: Keeping::GiveUp });
        }
    }
}

impl Mesh {
    /// The replicated logs in which a node says that it keeps events of a name, or of names of a pattern. Who may [`Host`](Right::Host) one of
    /// them there can read and write these events, whatever guards them.
    pub fn logs_of(&self, node: EntityId, name: &str) -> Vec<String> {
        let said = self.caps_of(node).unwrap_or_default();
        let mut marks = Vec::new();
        for (tag, value) in said.iter() {
            let on = [&self.inner.channels, &self.inner.keeps].into_iter().find_map(|it| it.name_in(tag));
            if on.is_some_and(|on| covers(on, name) || covers(name, on)) {
                marks.extend(Mark::of(value));
            }
        }
        let logs = said.iter().filter_map(|(tag, _)| self.inner.replicas.name_in(tag));
        let is_marked = |log: &&str| marks.iter().any(|mark| mark.is_namesake(Mark::new(log, None)));
        logs.filter(is_marked).map(String::from).collect()
    }

    /// Whether events of a name are guarded in vain in this log, for reading, writing or hosting.
    pub(crate) fn gives_events_away(&self, log: &str, name: &str) -> bool {
        [Right::Read, Right::Write, Right::Host].into_iter().any(|right| self.gives_away(log, right, name))
    }

    /// Those of the nodes that a query finds which serve the events of this name from a replicated log, the nearest first.
    pub(crate) fn marked(&self, offers: &Offers, query: &Predicate, name: &str) -> Vec<EntityId> {
        let serves = |id: &EntityId| self.is_marked(*id, offers, name) == Some(true);
        self.find_nodes(query).into_iter().map(|found| found.id).filter(serves).collect()
    }

    /// The log from which the events of this name are served, if there is exactly one.
    pub(crate) fn only_log(&self, offers: &Offers, name: &str) -> Option<Mark> {
        let mut marks = self.marks(offers, name).into_iter().map(|it| it.mark);
        marks.next().filter(|first| marks.all(|mark| mark == *first))
    }
}

/// A channel whose events somebody else makes of the records of a log, and numbers alike on all members: it needs no snapshots of its
/// own. To subscribers it is like any other in a replicated log, but that it has no groups. It is closed when this is dropped.
pub(crate) struct Outlet(Keeper);

impl Outlet {
    /// The next events, with the number of the first one. `is_old`: they were there before it was opened.
    pub(crate) async fn put(&self, first: u64, run: Run, is_old: bool) -> Result<(), LogError> {
        self.0.tell(Keeping::Put { first, run, is_old }).await
    }

    /// Subscribers may read it here from now on. Whether the mesh is told so.
    pub(crate) async fn serve(&self) -> Result<bool, LogError> {
        self.0.serve(false).await
    }

    /// Sends them to other members while this one cannot go on. It ends only with an error. Dropping the future leaves it to the next one.
    pub(crate) async fn watch(&self) -> Result<(), LogError> {
        self.0.watch(None, None).await
    }

    /// Whether the log was recovered since this was opened. Then [`Self::watch`] ends, and another one has to take its place.
    pub(crate) fn is_outdated(&self) -> bool {
        self.0.log.status().log != self.0.number
    }
}

impl ReplicatedLog {
    /// Keeps no more records for the events of this [channel](crate::channel::Opening::on), or of this name of the bus, which no member serves
    /// any more. It waits and fails as [`Log::forget_fold`](crate::Log::forget_fold) does.
    /// Once the log has removed records, the name cannot be opened on it again.
    pub async fn forget_events(&self, name: &str) -> Result<(), FoldError> {
        self.forget(&Image::fold(name), name).await
    }

    /// Its name, if every member of the mesh may keep a copy, and so have all events in it.
    pub(crate) fn open_to_all(&self) -> Option<String> {
        let name = self.group.name().to_string();
        self.mesh.is_open(Right::Host, &name).then_some(name)
    }

    /// The same, if the events of this name are guarded.
    pub(crate) fn gives_away(&self, events: &str) -> Option<String> {
        Some(self.guarded_as()).filter(|log| self.mesh.gives_events_away(log, events))
    }

    /// Its name.
    pub(crate) fn guarded_as(&self) -> String {
        self.group.name().to_string()
    }

    /// Opens an outlet, which nobody reads yet. `Err(None)`: the node has ended. Dropping the future leaves nothing.
    pub(crate) async fn outlet(
        &self,
        mesh: &Mesh,
        name: &str,
        hosting: Hosting,
    ) -> Result<Outlet, Option<Why>> {
        let keeper = self.keeper(mesh, &mesh.inner.channels, name, hosting).await?;
        keeper.tell(Keeping::NoGroups).await.map_err(|_| None)?;
        Ok(Outlet(keeper))
    }

    /// Who [publishes](crate::channel::Event::publisher) the channels that are [kept in it](crate::channel::Opening::on), whichever member
    /// does. Ask while it is open. No node has this id, and after a recovery it is another one.
    pub fn publisher(&self) -> EntityId {
        self.mark().publisher()
    }

    fn mark(&self) -> Mark {
        Mark::new(&self.group.name(), self.status().log)
    }

    /// Whether another node keeps a name in a log that is called otherwise. What this node said itself may be over, and else the plane refuses.
    pub(crate) fn is_taken(&self, mesh: &Mesh, offers: &Offers, name: &str) -> bool {
        let mark = self.mark();
        mesh.marks(offers, name).iter().any(|it| it.id != mesh.id() && !it.mark.is_namesake(mark))
    }

    /// Whether another member serves this name of the bus as a channel, or the other way round. The two would have each other's events.
    fn has_namesake(&self, mesh: &Mesh, offers: &Arc<Offers>, name: &str) -> bool {
        let kinds = [&mesh.inner.channels, &mesh.inner.keeps];
        let other =
            kinds.into_iter().filter(|it| !Arc::ptr_eq(it, offers) && !net_proto::planted!(KindsMixed));
        other.flat_map(|it| mesh.servers_of(it, name, self.mark())).any(|it| it.id != mesh.id())
    }

    /// Has the plane keep a name for this log.
    async fn keeper(
        &self,
        mesh: &Mesh,
        offers: &Arc<Offers>,
        name: &str,
        hosting: Hosting,
    ) -> Result<Keeper, Option<Why>> {
        let ports = Port::<BusPlane>::new(&mesh.inner.builtin);
        let (log, number, feed) = (self.clone(), self.status().log, ports.subscribe(4));
        let (name, offers) = (name.to_string(), offers.clone());
        let (fold, shelf) = (Image::fold(&name), self.shelf().cloned().ok_or(Some(Why::Disk))?);
        let keeper = Keeper {
            in_use: shelf.uses(&fold, Image::VERSION),
            log,
            fold,
            shelf,
            number,
            mark: Mark::new(&self.group.name(), number),
            name,
            ports,
            feed,
            offers,
            is_opening: true,
            is_timely: AtomicBool::new(false),
        };
        let random = mesh.inner.runtime.entropy().first_chunk().copied().map_or(0, u64::from_le_bytes);
        keeper
            .tell(Keeping::Begin { hosting, major: major(number), keeper: random, node: mesh.id() })
            .await
            .map_err(|_| None)?;
        let hosted = keeper.feed.next().await;
        match hosted {
            Some(Event::Hosted { refused: None, .. }) => Ok(keeper),
            Some(Event::Hosted { refused, .. }) => Err(refused),
            _ => Err(None),
        }
    }

    /// Has a node keep the events of a name in this log, and say so by `offers`, until it is told `Unhost`. `Ok`: it has all that were confirmed
    /// before, or serves them only once it has. `Err(None)`: it has ended. If the future is dropped, the log may keep records for the name.
    pub(crate) async fn keep_events(
        &self,
        mesh: &Mesh,
        offers: &Arc<Offers>,
        name: &str,
        hosting: Hosting,
    ) -> Result<InLog, Option<Why>> {
        if self.has_namesake(mesh, offers, name) {
            return Err(Some(Why::Exists));
        }
        let checkpoint = Checkpoint::of(self, &Image::fold(name), &hosting);
        // First, so that it is not forgotten meanwhile.
        let handle = self.shelf().ok_or(Some(Why::Disk))?.handle(&Image::fold(name));
        let mut keeper = self.keeper(mesh, offers, name, hosting).await?;
        let backlog = Backlog::open(self, &keeper.shelf, name).await;
        let mut reading = Reading {
            tail: self.tail(Start::At(1)),
            at: 0,
            pace: Pace::default(),
            shortage: None,
            checkpoint,
            has_skipped: false,
            is_early: false,
            saving: None,
        };
        let is_told = rt::enter(mesh.rt(), Box::pin(keeper.open(&mut reading))).await;
        if !is_told.map_err(|why| keeper.complain(&why))? {
            return Err(Some(Why::Full));
        }
        keeper.is_opening = false;
        let (runs, has_ended) = async_channel::bounded(1);
        drop(rt::spawn_on(mesh.rt(), keeper.run(reading, backlog, runs)));
        Ok(InLog { _handle: handle, has_ended })
    }
}

impl Keeper {
    async fn tell(&self, what: Keeping) -> Result<(), LogError> {
        let command = Command::Replicated { call: self.feed.number(), name: self.name.clone(), what };
        self.ports.command(command).await.map_err(|_| LogError::Closed)
    }

    /// The same for what is answered.
    async fn call(&self, what: impl FnOnce(u64) -> Keeping) -> Result<Event, LogError> {
        let (call, name) = (self.feed.number(), self.name.clone());
        let command = |answer| Command::Replicated { call, name, what: what(answer) };
        self.ports.call(command).await.map_err(|_| LogError::Closed)
    }

    fn complain(&self, why: &LogError) -> Why {
        if *why != LogError::Closed {
            tracing::error!(%why, name = %self.name, "events cannot be kept in their replicated log");
        }
        Why::Disk
    }

    /// Others may use the events here, or only read them. Whether the mesh is told so.
    async fn serve(&self, is_late: bool) -> Result<bool, LogError> {
        // [`Self::watch`] begins to serve when that is over.
        if self.log.status().is_outnumbered {
            return Ok(true);
        }
        self.tell(if is_late { Keeping::Late } else { Keeping::Serve(true) }).await?;
        self.is_timely.store(!is_late, Ordering::Relaxed);
        Ok(self.offers.mark(&self.name, self.feed.number(), self.mark.said(is_late)))
    }

    /// Gives the plane all that was confirmed, and then as [`Self::serve`]. False, too, if the log trims and has no room for its fold.
    async fn open(&self, reading: &mut Reading) -> Result<bool, LogError> {
        let age = match self.shelf.knows(&self.fold).await {
            Known::No => Age::Unused,
            Known::NoPlace if self.shelf.every.is_some() => return Ok(false),
            Known::NoPlace | Known::Yes => Age::Old,
        };
        let has_snapshot = self.load(reading, None).await?;
        let since = rt::now();
        let end = rt::first(self.log.barrier(), self.jammed(age)).await;
        reading.is_early = end.is_err();
        let end = end.unwrap_or_else(|()| Ok(self.log.last()))?;
        if let Some(checkpoint) = reading.checkpoint.as_mut().filter(|_| age == Age::Old)
            && let Some(snapshot) = checkpoint.load(reading.at, end).await
        {
            self.restore(reading, snapshot).await?;
        }
        self.catch_up(reading, age, end).await?;
        if age == Age::Unused || reading.has_skipped {
            // The first that other members hear of the name is where it begins: they may lack the records before that.
            self.save(reading).await?;
            reading.saved().await;
        }
        // Not before: if the first records are gone, it is of no use to keep the others.
        if !self.shelf.need(&self.fold).await? && self.shelf.every.is_some() {
            return Ok(false);
        }
        // Others may trim though this member does not.
        let is_first = age == Age::Unused && self.log.status().members.len() > 1;
        // As a name that was forgotten, and has found removed records in memory.
        let is_fragile = !self.shelf.is_secure(&self.fold);
        if !reading.is_early && (is_fragile || !has_snapshot && (self.shelf.every.is_some() || is_first)) {
            // For those that were removed meanwhile.
            self.catch_up(reading, age, self.log.barrier().await?).await?;
            // The records that are gone may end with some that are not for readers.
            let hidden = is_fragile.then(|| self.shelf.group.hides(reading.at, reading.at).now_or_never());
            if let Some(further) = hidden {
                self.pass_hidden(reading, further.unwrap_or(reading.at));
            }
            self.save(reading).await?;
            if is_first || is_fragile && !has_snapshot {
                reading.saved().await;
            }
            if is_fragile {
                self.shelf.secure(&self.fold).await;
            }
        }
        self.tell(Keeping::Bar(self.bar().await?)).await?;
        self.tell(Keeping::Others(self.others())).await?;
        // It may be as far behind again by now.
        Ok(reading.is_early || self.serve(self.is_late(since)).await?)
    }

    /// Waits until the log may stand for want of a newer snapshot of this name, or of one that the program opens next.
    async fn jammed(&self, age: Age) {
        loop {
            pause(&self.log.mesh, LONG).await;
            if age == Age::Old && self.log.status().is_jammed {
                return;
            }
        }
    }

    async fn catch_up(&self, reading: &mut Reading, age: Age, end: u64) -> Result<(), LogError> {
        while reading.at < end {
            self.apply(reading, age).await?;
        }
        Ok(())
    }

    async fn run(self, reading: Reading, mut backlog: Backlog, _runs: Sender<()>) {
        let told = async { rt::first(self.look(), self.ask()).await.unwrap_or_else(|ended| ended) };
        let (given, is_early) = (AtomicU64::new(reading.at), reading.is_early);
        let (is_slow, was_slow) = async_channel::bounded(1);
        let served = async {
            if is_early {
                self.is_given(Some(&given), self.log.barrier().await?).await;
            }
            self.watch(Some(&given), Some(&was_slow)).await
        };
        let records = rt::first(self.submit(&mut backlog, &is_slow), self.follow(reading, &given));
        let told =
            async { rt::first(told, Box::pin(self.inquire(&given))).await.unwrap_or_else(|ended| ended) };
        let rest = rt::first(served, told);
        let (Ok(Ok(ended) | Err(ended)) | Err(Ok(ended) | Err(ended))) = rt::first(records, rest).await;
        if let Err(why) = ended {
            self.complain(&why);
            _ = self.tell(Keeping::Fail).await;
            if why != LogError::Closed {
                return;
            }
            // Another part may have been the first to notice that the name is closed.
            while let Some(Some(Event::Records { records, .. })) = self.feed.next().now_or_never() {
                backlog.extend(records);
            }
        }
        // The last notes of groups are to leave before another member takes the jobs over, but no more than a batch holds that up.
        if backlog.goes_on_within(CUT_OFF).await {
            drop(self);
            while backlog.goes_on_within(FAR_BEHIND).await {}
        }
    }

    /// Gives the plane all that is committed from now on, and notes how far it was `given` that.
    async fn follow(&self, mut reading: Reading, given: &AtomicU64) -> Result<(), LogError> {
        let mut tries = 0;
        loop {
            given.store(reading.at, Ordering::Relaxed);
            match self.apply(&mut reading, Age::New).await {
                Ok(()) => tries = 0,
                Err(why) if tries < REREADS.0 && self.log.may_pass(&why) => {
                    tracing::warn!(name = %self.name, %why, "records cannot be read now; the events wait for them");
                    tries += 1;
                    pause(&self.log.mesh, REREADS.1).await;
                }
                Err(why) => return Err(why),
            }
        }
    }

    /// Gives the plane the next record of the log, or a snapshot that stands in for it.
    async fn apply(&self, reading: &mut Reading, age: Age) -> Result<(), LogError> {
        // If it keeps everything, only one that was called for is.
        let is_due = |pace: Pace| pace.is_due_after(self.shelf.between().unwrap_or(u64::MAX));
        let next = match age {
            // The last snapshot was not over when the next one became due. Events do not wait for that.
            Age::New if is_due(reading.pace) => {
                reading.gives_way();
                let over = async {
                    if let Some((_, saving)) = &mut reading.saving {
                        _ = saving.await;
                    }
                    reading.saving = None;
                    reading.at
                };
                rt::first(reading.tail.next(), over).await
            }
            Age::New => {
                let due = self.in_use.due(reading.at, reading.pace, &mut reading.shortage);
                rt::first(reading.tail.next(), due).await
            }
            Age::Unused | Age::Old => Ok(reading.tail.next().await),
        };
        let entry = match next {
            Ok(entry) => entry?,
            // Else no snapshot would have these, and the log would keep them all.
            Err(further) => {
                self.pass_hidden(reading, further);
                return if reading.gives_way() { self.save(reading).await } else { Ok(()) };
            }
        };
        match entry {
            Entry::Record(record) => {
                reading.pace.hidden(record.position.saturating_sub(reading.at + 1));
                reading.at = record.position;
                reading.pace.record(record.value.len());
                let bytes = record.value.len();
                // The node's driver would else see each record once for each name.
                if mesh::Entry::is_of(&record.value, &self.name) {
                    self.tell(Keeping::Keep { record: record.value, is_old: age != Age::New }).await?;
                }
                if let Some(checkpoint) = &mut reading.checkpoint
                    && checkpoint.passes(bytes)
                {
                    checkpoint.save(reading.at, self.image().await?);
                }
                if is_due(reading.pace) && age != Age::Unused && reading.gives_way() {
                    self.save(reading).await?;
                }
            }
            Entry::Lost { positions, why } => {
                if self.load(reading, Some((positions.clone(), why))).await? {
                    return Ok(());
                }
                // A copy that lags is offered the snapshots of a name only now that it lacks records.
                let is_passed = why == Gone::Expired
                    || age == Age::Unused && self.shelf.knows(&self.fold).await == Known::No;
                if !is_passed || !self.was_unused(age, reading.at).await? {
                    return Err(LogError::Value { position: positions.start, why: format!("it was {why}") });
                }
                (reading.at, reading.has_skipped) = (positions.end - 1, true);
                reading.pace.hurry();
            }
        }
        Ok(())
    }

    /// Goes on behind this position, up to which no more record is for readers. A snapshot is due then.
    fn pass_hidden(&self, reading: &mut Reading, further: u64) {
        reading.pace.hurry();
        (reading.at, reading.tail) = (further, self.log.tail(Start::At(further + 1)));
    }

    /// Whether records that were removed behind the position `at`, and that no member has a snapshot of, had no events of the name.
    ///
    /// An opening that ended before a majority had its first snapshot leaves that behind, while the others trim on. Had the name been
    /// served, they would have done so only behind a newer one.
    async fn was_unused(&self, age: Age, at: u64) -> Result<bool, LogError> {
        // One that serves it may have events, and no snapshot of them, in records whose files this copy has lost.
        if age != Age::Old || self.servers().next().is_some() {
            return Ok(age == Age::Unused);
        }
        let is_empty = !self.image().await?.has_events();
        // Without a snapshot it may have been forgotten, or have lost that.
        let held = self.shelf.load(&self.fold, None).await;
        let was_unused = is_empty && held.is_some_and(|held| held.progress.through() <= at);
        if was_unused {
            tracing::warn!(name = %self.name, "a name has only an old snapshot without events, and begins anew behind the records that are gone");
        }
        Ok(was_unused)
    }

    /// What the records that the plane was given have come to. Only the end of the name may drop the future.
    async fn image(&self) -> Result<Box<Image>, LogError> {
        loop {
            match self.call(|answer| Keeping::Show { answer }).await? {
                Event::Due { .. } => {}
                Event::Image { image: Some(image), .. } => return Ok(image),
                _ => return Err(LogError::Closed),
            }
        }
    }

    /// Goes on from a snapshot, which has to reach the last record that the copy lacks. Whether there is one.
    async fn load(&self, reading: &mut Reading, lacks: Option<(Range<u64>, Gone)>) -> Result<bool, LogError> {
        let Some(snapshot) = self.shelf.load(&self.fold, lacks).await else { return Ok(false) };
        self.restore(reading, snapshot).await.map(|()| true)
    }

    async fn restore(&self, reading: &mut Reading, snapshot: Snapshot) -> Result<(), LogError> {
        let Snapshot { progress, state, .. } = snapshot;
        let at = progress.through();
        let image = rt::blocking(move || record_value::<Box<Image>>(Image::VERSION, at, &state)).await;
        let mut image = image.map_err(|_| LogError::Closed)??;
        // As at the member that made it: so the next one is the same on all, and nobody has to fetch it.
        (reading.at, reading.pace) = (at, Pace::after(image.bytes()));
        reading.tail = self.log.tail(Start::At(at.saturating_add(1)));
        while let Some(part) = image.first_part().map(Box::new) {
            self.call(|answer| Keeping::Prepare { answer, part }).await?;
        }
        self.tell(Keeping::Restore(image)).await
    }

    /// Begins to write a snapshot. Events go on meanwhile.
    async fn save(&self, reading: &mut Reading) -> Result<(), LogError> {
        if !reading.pace.is_behind() {
            return Ok(());
        }
        if let Some((wanted, earlier)) = reading.saving.take() {
            drop(wanted);
            _ = earlier.await;
        }
        let image = self.image().await?;
        reading.pace = Pace::after(image.bytes());
        let (shelf, fold, mut progress) = (self.shelf.clone(), self.fold.clone(), Progress::default());
        progress.applied(reading.at);
        let (image, (wanted, unwanted)) = (Arc::<Image>::from(image), async_channel::bounded::<()>(1));
        let is_awaited = self.is_opening;
        let task = rt::spawn(async move {
            let mut wait = PAUSES.0;
            loop {
                let (image, progress) = (image.clone(), progress.clone());
                let Ok(Ok(state)) = rt::blocking(move || value_record(Image::VERSION, &*image)).await else {
                    return;
                };
                let is_taken = shelf.offer(&fold, Snapshot { log: 0, progress, state }, is_awaited).await;
                // No record may come that makes the next one due.
                if is_taken || rt::timeout(wait, unwanted.recv()).await.is_ok() {
                    return;
                }
                wait = PAUSES.1.min(wait * 2);
                // It would be held back for a member. As soon as that ends, a full disk may wait for it.
                while !is_awaited && shelf.lends(&fold) {
                    wait = PAUSES.0;
                    if rt::timeout(wait, unwanted.recv()).await.is_ok() {
                        return;
                    }
                }
            }
        });
        reading.saving = Some((wanted, task));
        Ok(())
    }

    /// Appends what the plane has, until the name is not kept any more. What comes during one commit goes with the next.
    async fn submit(&self, backlog: &mut Backlog, is_slow: &Sender<()>) -> Result<(), LogError> {
        let is_channel = Arc::ptr_eq(&self.offers, &self.log.mesh.inner.channels);
        loop {
            let collect = async {
                // The batch may have begun before the lag did, so the first look can come a little early.
                let mut wait = if is_channel { CUT_OFF } else { FAR_BEHIND };
                while rt::first(backlog.settle(), pause(&self.log.mesh, wait))
                    .await
                    .ok()
                    .transpose()?
                    .is_none()
                {
                    wait = LOOK;
                    _ = is_slow.try_send(());
                }
                self.tell(Keeping::Collect).await?;
                pending().await
            };
            let event =
                rt::first(self.feed.next(), collect).await.or_else(|failed: Result<_, LogError>| failed)?;
            let Some(Event::Records { records, is_last, .. }) = event else { return Ok(()) };
            backlog.extend(records);
            if is_last {
                return Ok(());
            }
            backlog.append()?;
        }
    }

    /// Tells the plane who else serves the events, whenever that may have changed.
    async fn look(&self) -> Result<(), LogError> {
        let mut changes = self.log.mesh.inner.known.watch(self.offers.query(&self.name));
        loop {
            while poll_fn(|cx| changes.poll_next(cx)).now_or_never().flatten().is_some() {}
            self.tell(Keeping::Others(self.others())).await?;
            pause(&self.log.mesh, LOOK).await;
            poll_fn(|cx| changes.poll_next(cx)).await.ok_or(LogError::Closed)?;
        }
    }

    /// Tells the plane whether this node may add events, for as long as it does.
    async fn ask(&self) -> Result<(), LogError> {
        loop {
            self.call(|answer| Keeping::Watch { answer }).await?;
            self.tell(Keeping::Bar(self.bar().await?)).await?;
        }
    }

    /// Whenever readers are ahead of this member, finds out whether that is because it lags.
    async fn inquire(&self, given: &AtomicU64) -> Result<(), LogError> {
        loop {
            self.call(|answer| Keeping::Doubt { answer }).await?;
            // Each question goes to a majority.
            pause(&self.log.mesh, CUT_OFF).await;
            self.has_latest(Some(given)).await?;
        }
    }

    /// Waits until the plane was `given` all that is committed now. The position of that.
    async fn has_latest(&self, given: Option<&AtomicU64>) -> Result<u64, LogError> {
        let end = self.log.latest().await?;
        self.is_given(given, end).await;
        Ok(end)
    }

    /// The same for all up to this position.
    async fn is_given(&self, given: Option<&AtomicU64>, end: u64) {
        while given.is_some_and(|given| given.load(Ordering::Relaxed) < end) {
            pause(&self.log.mesh, AGAIN).await;
        }
    }

    /// Who else serves the events.
    fn servers(&self) -> impl Iterator<Item = Server> {
        let mesh = &self.log.mesh;
        mesh.servers_of(&self.offers, &self.name, self.mark).into_iter().filter(|it| it.id != mesh.id())
    }

    /// Those of them that are not late.
    fn others(&self) -> Vec<EntityId> {
        self.servers().filter(|it| !it.is_late).map(|it| it.id).collect()
    }

    /// Why this node may not add events of its own. Other nodes keep and serve them, so it is not enough that they are its own to offer.
    ///
    /// One voter's no is enough, and stands while that is silent. It waits until one of the others has answered: without them nothing would
    /// be committed either.
    async fn bar(&self) -> Result<Option<No>, LogError> {
        let mesh = &self.log.mesh;
        loop {
            if let Ok(Err(no)) = mesh.may_offer(&self.name).await {
                return Ok(Some(no));
            }
            let status = self.log.status();
            let voters: Vec<EntityId> = status.voters().filter(|voter| *voter != mesh.id()).collect();
            let mut asked = Vec::new();
            for voter in &voters {
                asked.push(self.ask_voter(*voter));
            }
            let answers = join_all(asked).await;
            let refusal = self.note(&voters, &answers);
            if refusal.is_some() || voters.is_empty() || answers.iter().any(Option::is_some) {
                return Ok(refusal);
            }
            if let Ok(changed) = rt::first(self.log.changed(&status), pause(mesh, LOOK)).await {
                changed?;
            }
        }
    }

    /// Whether a voter lets this node write. `None`: it is not heard, or gives no answer.
    async fn ask_voter(&self, voter: EntityId) -> Option<Result<(), No>> {
        let ReplicatedLog { group, mesh, .. } = &self.log;
        let asked = async {
            let peer = mesh.connect(voter).await.ok()?;
            Some(peer.may(Right::Write, &self.name).await.ok()?.map(drop))
        };
        let is_silent = |now: &Status| !now.members.iter().any(|it| it.node == voter && it.is_heard);
        let over = rt::first(group.until(is_silent), pause(mesh, PATIENCE));
        rt::first(over, Box::pin(asked)).await.err().flatten()
    }

    /// Remembers what these voters have answered. The first refusal of one of them that stands.
    fn note(&self, voters: &[EntityId], answers: &[Option<Result<(), No>>]) -> Option<No> {
        let mut refusals = self.log.mesh.inner.refusals.lock().unwrap_or_else(PoisonError::into_inner);
        let key = |voter: &EntityId| (*voter, self.name.clone());
        for (voter, answer) in voters.iter().zip(answers) {
            match answer {
                Some(Ok(())) => _ = refusals.remove(&key(voter)),
                Some(Err(no)) => _ = refusals.insert(key(voter), *no),
                None if net_proto::planted!(RefusalLapses) => _ = refusals.remove(&key(voter)),
                None => {}
            }
        }
        voters.iter().find_map(|voter| refusals.get(&key(voter)).copied())
    }

    /// Whether another member would do better than this one, which has by now what was confirmed then. The leader is not asked: its answer
    /// may not come over a link that is full.
    fn is_late(&self, since: rt::Instant) -> bool {
        rt::now().since(since) >= CUT_OFF && !self.others().is_empty()
    }

    /// Serves others once the plane was `given` all that it has missed, and keeps up: before that it does not know who hands out the jobs by
    /// now, nor which are done.
    async fn serve_later(&self, given: Option<&AtomicU64>) -> Result<(), LogError> {
        let mut had = None;
        loop {
            let since = rt::now();
            let end = self.has_latest(given).await?;
            // While nothing comes it lacks nothing, however long the question takes.
            if !self.is_late(since) || had.replace(end) == Some(end) {
                break;
            }
        }
        if self.log.status().log == self.number {
            self.serve(false).await?;
        }
        Ok(())
    }

    /// Whether the leader says that this member lags, and that another one which serves the events does not. A follower cannot
    /// tell that from a log that is slow for all.
    async fn lags(&self) -> bool {
        let (mesh, others) = (&self.log.mesh, self.others());
        let leader = self.log.status().leader.filter(|leader| *leader != mesh.id() && !others.is_empty());
        let Some(leader) = leader else { return false };
        let Some(status) = self.status_at(leader).await else { return false };
        let lag = |node: EntityId| status.members.iter().find(|member| member.node == node)?.lag_time;
        lag(mesh.id()) > Some(CUT_OFF) && others.into_iter().filter_map(lag).any(|lag| lag < CAUGHT_UP)
    }

    /// How the log stands at the leader, if that answers. All names share one question: each answer has all of them, and together they would
    /// fill a slow link for good.
    async fn status_at(&self, leader: EntityId) -> Option<Status> {
        let (mesh, mut last) = (&self.log.mesh, self.shelf.at_leader.lock().await);
        // An answer comes after its question, so one that counted for as long as that would serve the next look, too.
        if last.as_ref().is_none_or(|(came, _)| rt::now().since(*came) >= LOOK / 2) {
            let answer = rt::first(self.log.status_at(leader), pause(mesh, PATIENCE)).await.ok().flatten();
            *last = Some((rt::now(), answer));
        }
        last.as_ref()?.1.clone()
    }

    /// As [`Self::serve_later`], and late meanwhile if another member serves. Else those who were cut off with this one would all read that,
    /// over the link by which it has to catch up.
    async fn come_back(&self, given: Option<&AtomicU64>) -> Result<(), LogError> {
        let meanwhile = async {
            pause(&self.log.mesh, AGAIN).await;
            let mut changes = self.log.mesh.inner.known.watch(self.offers.query(&self.name));
            while self.others().is_empty() {
                poll_fn(|cx| changes.poll_next(cx)).await.ok_or(LogError::Closed)?;
            }
            self.serve(true).await?;
            pending().await
        };
        rt::first(self.serve_later(given), meanwhile).await.unwrap_or_else(|failed| failed)
    }

    /// Says that this member is late from when a batch `was_slow` because it lags, until it keeps up again. It ends only with an error.
    async fn tell_lags(
        &self,
        given: Option<&AtomicU64>,
        was_slow: Option<&Receiver<()>>,
    ) -> Result<(), LogError> {
        while let Some(was_slow) = was_slow
            && was_slow.recv().await.is_ok()
        {
            if self.lags().await {
                self.serve(true).await?;
                self.serve_later(given).await?;
            }
        }
        pending().await
    }

    /// Serves others only while this member can go on, and tells them if it lags. Ends when the log is another one.
    async fn watch(
        &self,
        given: Option<&AtomicU64>,
        was_slow: Option<&Receiver<()>>,
    ) -> Result<(), LogError> {
        let ReplicatedLog { group, mesh, .. } = &self.log;
        // How far its disk has what it knows to be committed. One that is too slow shows only by that.
        let has = |status: &Status| {
            let me = status.members.iter().find(|member| member.node == mesh.id());
            status.committed.saturating_sub(me.and_then(|me| me.lag).unwrap_or(0))
        };
        let is_well = |status: &Status, upto: u64| {
            // While the log is blocked, no other member would do better.
            matches!(status.stall(), None | Some(Stall::Blocked))
                && !status.is_outnumbered
                && has(status) >= upto
        };
        let is_over = |now: &Status, upto: u64| is_well(now, upto) || now.log != self.number;
        // Whether it is cut off; else the log is another one.
        let stands = || async move {
            loop {
                let status =
                    group.until(|now| !is_well(now, now.committed) || now.log != self.number).await?;
                let over = group.until(|now| is_over(now, status.committed));
                if status.log != self.number
                    || status.is_outnumbered
                    || rt::first(over, pause(mesh, CUT_OFF)).await.is_err()
                {
                    return Ok::<_, LogError>(status.log == self.number);
                }
            }
        };
        loop {
            let serves = async {
                while !self.is_timely.load(Ordering::Relaxed) {
                    self.come_back(given).await?;
                }
                self.tell_lags(given, was_slow).await.map(|()| false)
            };
            if !rt::first(stands(), serves).await.unwrap_or_else(|failed| failed)? {
                break;
            }
            self.is_timely.store(false, Ordering::Relaxed);
            self.offers.change(&self.name, self.feed.number(), false);
            self.tell(Keeping::Serve(false)).await?;
            let upto = group.status().committed;
            group.until(|now| is_over(now, upto)).await?;
        }
        Err(LogError::Members("the log was recovered: open what keeps events in it again".into()))
    }
}
