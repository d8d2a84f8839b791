//! The publishing side: events wait here until the node takes them, and leave together.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::Poll;
use std::time::Duration;

use net_proto::authority::covers;
use net_proto::bus::mesh::{
    Access, BusPlane, Command, EACH, Event, Hosting, Limits, MAX_NAME, MAX_REPLICATED, PART, Run, RunBuilder,
    Why,
};
use net_proto::bus::{EventId, MAX_EVENT, ProducerId};
use net_proto::identity::EntityId;
use net_proto::node::BuiltinEvent;
use net_shell::wait::{Place, Turn, Waiters};
use serde::Serialize;

use super::refusals::{self, Refusal};
use super::{ChannelError, Result};
use crate::port::{Events, Port};
use crate::{Guard, Mesh, ReplicatedLog, Right, rt};

/// Bytes that may wait until the node gets round to them.
const ROOM: usize = 8 << 20;
/// What is kept of a channel, unless it says otherwise.
const LIMITS: Limits = Limits { shards: 1, events: 1 << 20, bytes: 64 << 20 };
/// The same of one that may lose some.
const FEW: Limits = Limits { shards: 1, events: 1 << 10, bytes: 4 << 20 };
/// How long subscribers that wait for a channel are given to find it; its publisher knows nothing of them before they ask. The mesh may
/// hold the news of a new node's links for a second; then come its way, a dial and the question.
const FINDING: Duration = Duration::from_secs(2);
/// What they are given at least after the news has left this node, where it waits if that has said much.
const WAY: Duration = Duration::from_secs(1);

impl Mesh {
    /// Opens a channel on which this node publishes: a name, or all names of a pattern such as `plant/*`, up to 64 bytes.
    pub fn channel(&self, names: impl Into<String>) -> Opening {
        let (mesh, name) = (self.clone(), names.into());
        Opening {
            mesh,
            name,
            limits: LIMITS,
            loses: false,
            durable: false,
            guard: None,
            producer: None,
            apart: None,
            log: None,
            finding: FINDING,
        }
    }
}

/// A channel that is to be opened, from [`Mesh::channel`].
#[derive(Debug)]
#[must_use = "nothing happens before `open`"]
pub struct Opening {
    mesh: Mesh,
    name: String,
    limits: Limits,
    loses: bool,
    durable: bool,
    guard: Option<Guard>,
    /// Who numbers the events, if somebody does.
    producer: Option<ProducerId>,
    /// See [`Hosting::apart`].
    apart: Option<[u8; 32]>,
    log: Option<ReplicatedLog>,
    /// See [`FINDING`].
    finding: Duration,
}

impl Opening {
    /// For readings that are worthless when they are late: a lost event is not sent again, and delays nothing behind it. On a slow connection the
    /// newest events go first. The next event that arrives reports a gap as [`Item::Lost`](super::Item::Lost). [`Channel::flush`] only proves that
    /// everything was sent.
    ///
    /// The last 1,024 events are kept, up to 4 MiB, and the latest of each name. Call [`Opening::keep`] after this to change that.
    ///
    /// ```
    /// # async fn run(b: net_sdk::Mesh) -> net_sdk::channel::Result<()> {
    /// let gauges = b.channel("gauges/*").lossy().open().await?;
    /// gauges.publish("gauges/oil", &3.2)?;
    /// # Ok(()) }
    /// ```
    pub fn lossy(self) -> Self {
        Self { limits: FEW, loses: true, ..self }
    }

    /// Keeps the events on the disk, too, in the directory of this node ([`MeshBuilder::dir`](crate::MeshBuilder::dir)). Whoever opens a
    /// durable channel of the same name there again goes on with them: subscribers resume where they stopped, and groups with the jobs that
    /// are not done. Nobody receives an event before it is on the disk. [`Channel::stored`] proves that it is.
    ///
    /// ```
    /// # async fn run(b: net_sdk::Mesh) -> net_sdk::channel::Result<()> {
    /// let jobs = b.channel("jobs/*").durable().open().await?;
    /// jobs.publish("jobs/resize", "cat.jpg")?;
    /// jobs.stored().await?; // Ok: it survives a loss of power
    /// # Ok(()) }
    /// ```
    pub fn durable(self) -> Self {
        Self { durable: true, ..self }
    }

    /// Keeps the events in a replicated log, so that they outlive the loss of a machine. All nodes that open the channel so are one publisher,
    /// [that of the log](ReplicatedLog::publisher): each may publish, and a subscriber reads one of them and goes on at another one, without a gap
    /// or a repetition. Nobody receives an event before a majority has it on disk; [`Channel::stored`] proves that.
    ///
    /// ```
    /// # async fn run(b: net_sdk::Mesh) -> net_sdk::Result<()> {
    /// let log = b.log("orders").replicas(3).open().await?;
    /// let orders = b.channel("orders/*").on(&log).open().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// `open` then reads the log from its newest snapshot of the channel on, and waits while it has no majority; only for 10 s if it
    /// [is jammed](crate::log::Status::is_jammed) and has had the channel before. Events have at most 1 MiB less
    /// 256 bytes. If the log fails, or is closed or recovered, the channel says [`ChannelError::Disk`].
    ///
    /// To publish, this node needs the right to [`Write`](Right::Write) there at the other voters. What it publishes without is not kept, and the
    /// channel says [`ChannelError::NoGrant`] until it is opened again; it serves subscribers all the same.
    ///
    /// If reading, writing or hosting any of its names is guarded, and every member may [`Host`](Right::Host) the log, `open` fails with
    /// [`ChannelError::Unguarded`]. [`Channel::flush`] does if that comes about later.
    pub fn on(self, log: &ReplicatedLog) -> Self {
        // The events outlive this channel.
        Self { log: Some(log.clone()), finding: Duration::ZERO, ..self }
    }

    /// Reading takes a grant from this entity, from the first event on. Call it again for others whose grants count.
    ///
    /// It is short for [`Mesh::guard`] with [`Right::Read`] before `open`: the guard stays when the channel is closed, or cannot be opened.
    /// If this node has another guard on the same name or pattern, `open` fails with [`ChannelError::Guarded`].
    ///
    /// A hostile member can keep what `by` revokes from a publisher that starts later, unless a [guard of the root](Mesh::guard_all) names
    /// `by`, too, on any name.
    ///
    /// Whoever may [`Host`](Right::Host) a [replicated log](Self::on) can read all of it. So each of its members has to guard the channel and
    /// that right, unless the root does; `open` fails with [`ChannelError::Unguarded`] if this node leaves it to everybody.
    pub fn guarded_by(mut self, by: EntityId) -> Self {
        self.guard = Some(self.guard.unwrap_or_else(|| Guard::new([Right::Read])).by(by));
        self
    }

    /// For [`Channel::publish_numbered`]. Its numbers are of this producer, whatever becomes of the channel.
    pub(crate) fn numbered(self, producer: ProducerId) -> Self {
        Self { producer: Some(producer), ..self }
    }

    /// For a daemon: it goes on only with what was left on the disk under the same key.
    pub(crate) fn apart(self, key: [u8; 32]) -> Self {
        Self { apart: Some(key), ..self }
    }

    /// How much is kept for slow or later subscribers: events, and their bytes plus 256 for each batch. By default 1,048,576 events and 64 MiB.
    /// In addition the latest event of each name is kept, for up to 4,096 names and a quarter of the bytes.
    pub fn keep(mut self, events: u64, bytes: u64) -> Self {
        self.limits = Limits { events, bytes, ..self.limits };
        self
    }

    /// How this node is to keep the events, if it can have such a channel.
    pub(crate) async fn hosting(&self) -> Result<Hosting> {
        super::error::check(&self.name)?;
        if self.mesh.inner.hidden {
            return Err(ChannelError::Hidden { name: self.name.clone() });
        }
        may_publish(&self.mesh, &self.name).await?;
        let (writers, readers) = (Access::Only(Vec::new()), Access::Anyone);
        let Self { limits, loses, durable, apart, .. } = *self;
        Ok(Hosting { limits, loses, writers, readers, durable, apart })
    }

    /// Opens the channel. `Ok`: this node keeps what is published from now on, and is telling the mesh about the channel. Dropping the future may
    /// leave the name in use until the mesh ends.
    ///
    /// # Errors
    ///
    /// [`ChannelError::Names`] if it is not a valid name or pattern; [`ChannelError::Hidden`] if others cannot find this node;
    /// [`ChannelError::NoGrant`] if the mesh's root guards who may publish there, and this node may not ([`Channel::flush`] reports it if the
    /// node learns of the guard later); [`ChannelError::Open`] if this node has the channel open already, for a limit of zero, if it is to be durable
    /// and the node has no directory, or if it has more channels than it can announce: open one for a pattern instead.
    pub async fn open(self) -> Result<Channel> {
        let hosting = self.hosting().await?;
        let Self { mesh, name, guard, producer, log, finding, .. } = self;
        if let Some(guard) = guard {
            if mesh.inner.sight.has_other(&name, &guard) {
                return Err(ChannelError::Guarded { name });
            }
            if let Some(log) = log.as_ref().and_then(ReplicatedLog::open_to_all) {
                return Err(ChannelError::Unguarded { name, log });
            }
            if guard.check(&name).is_err() {
                return Err(ChannelError::Open { name, why: Why::Limit });
            }
            mesh.guard(&name, guard).await.map_err(|_| ChannelError::Shutdown)?;
        }
        if let Some(log) = log.as_ref().and_then(|log| log.gives_away(&name)) {
            return Err(ChannelError::Unguarded { name, log });
        }
        let ports = Port::<BusPlane>::new(&mesh.inner.builtin);
        let hosted = match &log {
            Some(log) => log.keep_events(&mesh, &mesh.inner.channels, &name, hosting).await.map(Some),
            None => match ports.call(|call| Command::Host { call, name: name.clone(), hosting }).await {
                Ok(Event::Hosted { refused, .. }) => refused.map_or(Ok(None), |why| Err(Some(why))),
                _ => Err(None),
            },
        };
        let refused = |why| ChannelError::Open { name: name.clone(), why };
        let _in_log = hosted.map_err(|why| why.map_or(ChannelError::Shutdown, refused))?;
        let publisher = log.as_ref().map_or(mesh.id(), ReplicatedLog::publisher);
        let log = log.as_ref().map(ReplicatedLog::guarded_as);
        let is_replicated = log.is_some();
        // Only the end of the link waits there.
        let told = ports.subscribe(1);
        let link = told.number();
        ports.tell(Command::Link { link, to: mesh.id(), name: name.clone() });
        let [a, b, c, d, e, f, g, h, ..] = mesh.inner.runtime.entropy();
        let producer = producer.unwrap_or(ProducerId(u64::from_le_bytes([a, b, c, d, e, f, g, h])));
        let state = Mutex::new(State { incarnation: 1, next: 1, ..State::default() });
        let (watch, runtime) = (OnceLock::new(), mesh.inner.runtime.clone());
        let found = Mutex::new(runtime.now() + finding);
        let shared = Arc::new(Shared {
            mesh,
            ports,
            name,
            link,
            producer,
            publisher,
            is_replicated,
            log,
            found,
            state,
            watch,
        });
        let weak = Arc::downgrade(&shared);
        told.intercept(move |event| acknowledges(&weak, event));
        _ = shared.watch.set(rt::spawn_on(runtime, watch_link(Arc::downgrade(&shared), told)));
        let channel = Channel { open: Arc::new(Open { shared, turn: Turn::default(), _in_log }) };
        let shared = &channel.open.shared;
        if is_replicated {
            return Ok(channel);
        }
        let offers = &shared.mesh.inner.channels;
        if !offers.change(&shared.name, link, true) {
            // Nobody would find it, or another one.
            return Err(ChannelError::Open { name: shared.name.clone(), why: Why::Full });
        }
        if let Some(leaves) = offers.held_until().await {
            let mut found = shared.found.lock().unwrap_or_else(PoisonError::into_inner);
            *found = (*found).max(leaves + WAY);
        }
        if !shared.mesh.has_said(offers, &shared.name) {
            return Err(ChannelError::Open { name: shared.name.clone(), why: Why::Full });
        }
        Ok(channel)
    }
}

/// Fails if nobody would find the channel, as the mesh's root does not let this node publish there.
async fn may_publish(mesh: &Mesh, name: &str) -> Result<()> {
    let may = mesh.may_offer(name).await.map_err(|_| ChannelError::Shutdown)?;
    may.map_err(|why| ChannelError::NoGrant { name: name.into(), why })
}

/// A channel on which this node publishes. Clones share it. Dropping the last one closes the channel, and its events are gone, but for
/// those of a [durable](Opening::durable) one that are on the disk: call [`Channel::flush`] first if subscribers are to get all of them.
/// Otherwise those that are connected get [`Item::Lost`](super::Item::Lost) for the rest.
#[derive(Clone)]
#[must_use = "the channel is closed when this is dropped"]
pub struct Channel {
    open: Arc<Open>,
}

/// Closes the channel when it is dropped. It is apart from what it shares with the driver, which may hold that a little longer: who opens
/// the channel again finds it free.
struct Open {
    shared: Arc<Shared>,
    turn: Turn,
    _in_log: Option<crate::replicated::InLog>,
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel").field("name", &self.name()).finish_non_exhaustive()
    }
}

struct Shared {
    /// What is published is kept by the node, and keeps it.
    mesh: Mesh,
    ports: Port<BusPlane>,
    name: String,
    link: u64,
    producer: ProducerId,
    /// This node, or the replicated log.
    publisher: EntityId,
    is_replicated: bool,
    /// The name of that log.
    log: Option<String>,
    /// Until then subscribers that were waiting may be on their way.
    found: Mutex<rt::Instant>,
    state: Mutex<State>,
    /// Waits for the end of the link.
    watch: OnceLock<rt::Task<()>>,
}

/// What the node has not kept yet. Nothing waits while it has nothing to do: then an event goes at once. While it has, more come
/// together, and go when it is done.
#[derive(Default)]
struct State {
    incarnation: u64,
    /// Sequence of the next event, and the time of those that wait, which never falls: a clock may step back.
    next: u64,
    stamp: u64,
    /// The newest events, which may get more.
    open: Option<RunBuilder>,
    /// Those before them.
    full: Vec<Run>,
    /// Their bytes.
    waiting: usize,
    /// What the node was given: the last event of each run, and bytes.
    given: VecDeque<(u64, usize)>,
    /// The bytes of all.
    bytes: usize,
    /// The last event that it kept.
    kept: u64,
    /// The node will keep no more, and why.
    over: Option<ChannelError>,
    waiters: Waiters,
}

impl State {
    fn has_room(&self) -> bool {
        self.bytes <= ROOM / 2
    }

    /// Whether so many bytes may be added. Whoever waited for room has it for whatever comes next: else it would be sent to wait
    /// again, at once and for ever, and its thread would never get round to the node.
    fn takes(&self, bytes: usize) -> bool {
        self.has_room() || self.bytes + bytes <= ROOM
    }
}

impl Shared {
    /// Waits until this holds. Fails if the channel ends before.
    async fn until(&self, holds: impl Fn(&State) -> bool) -> Result<()> {
        let mut place = Place::new(|ticket| _ = self.state().waiters.leave(ticket));
        poll_fn(|cx| {
            let mut state = self.state();
            if holds(&state) {
                return Poll::Ready(Ok(()));
            }
            if let Some(why) = &state.over {
                return Poll::Ready(Err(why.clone()));
            }
            state.waiters.enter(&mut place.ticket, cx);
            Poll::Pending
        })
        .await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if some who may see the channel would not find it: a guard on that has it announced anew, once for each name.
    async fn is_announced(&self) -> Result<()> {
        let Self { mesh, name, .. } = self;
        let offers = &mesh.inner.channels;
        let is_left_out =
            || offers.waits(name) || !mesh.inner.sight.has_all(name) && !mesh.has_said(offers, name);
        // Other members of its log may be found.
        if self.is_replicated || !is_left_out() {
            return Ok(());
        }
        // The mesh may not have dealt with all that this node says.
        offers.held_until().await;
        if is_left_out() { Err(ChannelError::Open { name: name.clone(), why: Why::Full }) } else { Ok(()) }
    }

    /// Gives the node what waits.
    fn give(&self, state: &mut State) {
        let open = state.open.take().map(RunBuilder::finish);
        for run in state.full.drain(..).chain(open) {
            let first = run.seq;
            state.given.push_back((first + u64::from(run.len()) - 1, run.bytes() + EACH));
            self.ports.tell(Command::Append { link: self.link, shard: 0, first, run });
        }
        state.waiting = 0;
    }

    /// The node kept all up to this event.
    fn kept(&self, upto: u64) {
        let mut state = self.state();
        state.kept = upto;
        while let Some((_, bytes)) = state.given.front().copied().filter(|(last, _)| *last <= upto) {
            state.given.pop_front();
            state.bytes -= bytes;
        }
        if state.given.is_empty() {
            self.give(&mut state);
        }
        let wakers = state.waiters.call_all();
        drop(state);
        wakers.wake();
    }

    fn end(&self, why: ChannelError) {
        let mut state = self.state();
        state.over = Some(why);
        let wakers = state.waiters.call_all();
        drop(state);
        wakers.wake();
    }
}

/// Whether an event says that the node has kept what it was given; what waits goes on then. The driver does this itself: a task would be
/// woken for each event that is published alone.
fn acknowledges(shared: &Weak<Shared>, event: &BuiltinEvent) -> bool {
    let BuiltinEvent::BusPlane(Event::Acked { upto, .. }) = event else { return false };
    if let Some(shared) = shared.upgrade() {
        shared.kept(*upto);
    }
    true
}

/// Tells the channel when the node keeps no more.
async fn watch_link(shared: Weak<Shared>, told: Events<BusPlane>) {
    let end = told.next().await;
    let Some(shared) = shared.upgrade() else { return };
    let name = shared.name.clone();
    shared.end(match end {
        Some(Event::Broken { why: Why::Disk, .. }) => ChannelError::Disk { name },
        Some(Event::Broken { why: Why::NoGrant(why), .. }) => ChannelError::NoGrant { name, why },
        _ => ChannelError::Shutdown,
    });
}

impl Drop for Open {
    fn drop(&mut self) {
        let shared = &self.shared;
        shared.mesh.inner.channels.change(&shared.name, shared.link, false);
        if let Some(watch) = shared.watch.get() {
            watch.abort();
        }
        // Subscribers are to hear that these are lost, too.
        shared.give(&mut shared.state());
        shared.ports.tell(Command::Unlink { link: shared.link });
        shared.ports.tell(Command::Unhost { name: shared.name.clone() });
    }
}

/// A question that is taken back if nobody waits for its answer any more.
struct Asking<'a> {
    ports: &'a Port<BusPlane>,
    told: Events<BusPlane>,
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        self.ports.tell(Command::Cancel { call: self.told.number() });
    }
}

impl Channel {
    /// The name or pattern that it was opened for.
    pub fn name(&self) -> &str {
        &self.open.shared.name
    }

    /// Publishes a value as JSON. Never waits.
    ///
    /// `Ok`: it is in this process's memory and will be sent to all subscribers; [`Channel::flush`] waits until they have it.
    pub fn publish(&self, name: &str, value: &(impl Serialize + ?Sized)) -> Result<()> {
        self.publish_many(name, [value])
    }

    /// Publishes several values as JSON under one name, side by side, or none of them. Never waits.
    ///
    /// Of 48 KiB or more, counting 16 bytes for each value, a crash may leave only the first ones on the disk, and in a replicated log
    /// events of other members may come in between.
    pub fn publish_many<T: Serialize>(&self, name: &str, values: impl IntoIterator<Item = T>) -> Result<()> {
        let json = |value: T| serde_json::to_vec(&value);
        let bodies: Vec<_> =
            values.into_iter().map(json).collect::<Result<_, _>>().map_err(super::error::json)?;
        self.push(name, None, bodies.iter().map(Vec::as_slice))
    }

    /// Publishes bytes as they are. Never waits.
    pub fn publish_bytes(&self, name: &str, bytes: impl AsRef<[u8]>) -> Result<()> {
        self.push(name, None, std::iter::once(bytes.as_ref()))
    }

    /// Publishes an event under a number of the caller's, which rises. If the node has that number, nothing happens; a
    /// [durable](Opening::durable) channel knows them from earlier lives, too. Never waits.
    pub(crate) fn publish_numbered(&self, number: u64, name: &str, bytes: &[u8]) -> Result<()> {
        self.push(name, Some(number), std::iter::once(bytes))
    }

    /// For a daemon that begins a stay: its events have this incarnation from now on, so none is taken for one that the disk has of
    /// another stay. Answers the last number since the channel was opened: later ones have to be higher.
    pub(crate) fn reincarnate(&self, incarnation: u64) -> u64 {
        let mut state = self.open.shared.state();
        state.incarnation = incarnation;
        state.next - 1
    }

    /// Whether anything was published since it was opened.
    pub(crate) fn has_published(&self) -> bool {
        self.open.shared.state().next > 1
    }

    /// Whether the node keeps the event with this number, and all before it.
    pub(crate) fn is_kept(&self, number: u64) -> bool {
        self.open.shared.state().kept >= number
    }

    /// Waits until it does. `Ok`: those of a durable channel are on the disk. Dropping the future has no effect.
    pub(crate) async fn kept(&self, number: u64) -> Result<()> {
        self.open.shared.until(|state| state.kept >= number).await
    }

    fn push<'a>(
        &self,
        name: &str,
        number: Option<u64>,
        bodies: impl Iterator<Item = &'a [u8]> + Clone,
    ) -> Result<()> {
        let shared = &*self.open.shared;
        // An event has one name: who wants all of a pattern asks for that.
        if name.is_empty() || name.len() > MAX_NAME || name.ends_with('*') || !covers(&shared.name, name) {
            return Err(ChannelError::Name { name: name.into(), channel: shared.name.clone() });
        }
        let (mut bytes, limit) = (0, if shared.is_replicated { MAX_REPLICATED } else { MAX_EVENT } as usize);
        for len in bodies.clone().map(<[u8]>::len) {
            if len > limit {
                return Err(ChannelError::TooLarge { len, limit });
            }
            bytes += len + 16;
        }
        let mut state = shared.state();
        if let Some(why) = &state.over {
            return Err(why.clone());
        }
        if !state.takes(bytes) {
            return Err(ChannelError::Behind);
        }
        if let Some(number) = number {
            if number < state.next {
                return Ok(());
            }
            state.next = number;
        }
        // What fits into one run stays in one: a disk may lose the next, and a replicated log have others in between.
        if let Some(full) = state.open.take_if(|run| run.bytes() + bytes >= PART) {
            state.full.push(full.finish());
        }
        if state.open.is_none() {
            // Events that wait together have one time: nothing else that is done for each takes as long as a look at the clock.
            let now = shared.mesh.inner.runtime.wall().unix.as_nanos();
            state.stamp = state.stamp.max(u64::try_from(now).unwrap_or(u64::MAX));
        }
        let stamp = state.stamp;
        for body in bodies {
            let id = EventId {
                producer: shared.producer,
                incarnation: state.incarnation,
                shard: 0,
                seq: state.next,
            };
            let goes_on = |run: &mut RunBuilder| {
                run.bytes() + body.len() < PART && run.name() == name.as_bytes() && run.push(id, stamp, body)
            };
            let before = state.open.as_ref().map_or(0, RunBuilder::bytes);
            let mut took = 0;
            if !state.open.as_mut().is_some_and(goes_on) {
                let mut run = RunBuilder::new(id, stamp).named(name);
                run.push(id, stamp, body);
                took = EACH + run.bytes();
                let full = state.open.replace(run).map(RunBuilder::finish);
                state.full.extend(full);
            } else if let Some(run) = &state.open {
                took = run.bytes() - before;
            }
            state.next += 1;
            state.waiting += took;
            state.bytes += took;
        }
        if state.given.is_empty() || state.waiting >= PART {
            shared.give(&mut state);
        }
        Ok(())
    }

    /// Waits for room after [`ChannelError::Behind`]; the next event is then accepted, whatever its size. Dropping the future has no effect.
    pub async fn ready(&self) {
        self.open.turn.call().await;
        _ = self.open.shared.until(State::has_room).await;
    }

    /// Waits until every subscriber that is admitted by now has received all earlier events, or is gone. One that reads nothing for a while
    /// delays it. Dropping the future only ends the waiting.
    ///
    /// Subscribers that were waiting for the channel have to find it first. So this does not end before it has been open for 2 s, unless it is
    /// in a replicated log, nor before its announcement has been on its way for 1 s; one that takes longer is not waited for.
    /// [`Channel::delivered`] does without that time.
    ///
    /// `Ok`: the events are in the memory of these nodes, or [`Item::Lost`](super::Item::Lost) is, for those that were no longer
    /// [kept](Opening::keep). Their programs may not have read them yet. Those of a
    /// [durable](Opening::durable) channel are on the disk of this node, whether anybody subscribes or not. Of one that is
    /// [in a replicated log](Opening::on) they are committed, and only subscribers that read at this node are waited for.
    ///
    /// # Errors
    ///
    /// [`ChannelError::NoGrant`] if this node may no longer publish there, or has only now learnt that it may not, so that nobody finds the
    /// channel. Its events are kept, and read if it gets the right back; but one in a replicated log has to be [opened](Opening::on) again.
    /// [`ChannelError::Disk`] if the disk of a durable channel fails.
    /// [`ChannelError::Unguarded`] if the channel is guarded by now, and its replicated log is not: the events are committed, and every member
    /// can get them. [`ChannelError::Open`] while a later [guard](Mesh::guard) on [`See`](Right::See) leaves this node no room to announce the
    /// channel to all who may see it.
    pub async fn flush(&self) -> Result<()> {
        let shared = &self.open.shared;
        let runtime = &*shared.mesh.inner.runtime;
        let found = *shared.found.lock().unwrap_or_else(PoisonError::into_inner);
        if runtime.now() < found {
            rt::sleep_until(runtime, found).await;
        }
        self.delivered().await
    }

    /// As [`Channel::flush`], with the same errors, but it gives subscribers no time to find a new channel: for a publisher that keeps the
    /// channel open, or knows that they are there.
    pub async fn delivered(&self) -> Result<()> {
        let shared = &self.open.shared;
        shared.give(&mut shared.state());
        if shared.is_replicated {
            self.stored().await?;
        }
        if let Some(log) = shared.log.as_ref().filter(|log| shared.mesh.gives_events_away(log, &shared.name))
        {
            return Err(ChannelError::Unguarded { name: shared.name.clone(), log: log.clone() });
        }
        let asking = Asking { ports: &shared.ports, told: shared.ports.subscribe(1) };
        shared.ports.tell(Command::Flush { call: asking.told.number(), name: shared.name.clone() });
        match asking.told.next().await {
            Some(Event::Flushed { .. }) => {
                may_publish(&shared.mesh, &shared.name).await?;
                shared.is_announced().await
            }
            Some(Event::Refused { why: Why::Disk, .. }) => {
                Err(ChannelError::Disk { name: shared.name.clone() })
            }
            Some(Event::Refused { why: Why::NoTopic, .. }) => {
                Err(ChannelError::Open { name: shared.name.clone(), why: Why::NoTopic })
            }
            _ => Err(ChannelError::Shutdown),
        }
    }

    /// Waits until this node keeps all earlier events, whoever has them by then. Dropping the future only ends the waiting.
    ///
    /// `Ok`: those of a [durable](Opening::durable) channel are on the disk, those [in a replicated log](Opening::on) on the
    /// disks of a majority, those of others in the node's memory.
    ///
    /// # Errors
    ///
    /// [`ChannelError::Disk`] if the disk of a durable channel fails. While that is full, this waits. [`ChannelError::NoGrant`] if this node
    /// may not write to one in a replicated log.
    pub async fn stored(&self) -> Result<()> {
        let shared = &self.open.shared;
        let last = {
            let mut state = shared.state();
            // What is published later is in runs of its own.
            shared.give(&mut state);
            state.next - 1
        };
        shared.until(|state| state.given.front().is_none_or(|(upto, _)| *upto > last)).await
    }

    /// Which other nodes subscribe to names of this channel and do not read it, as their own [guards](Mesh::guard) do not let this node
    /// [`Host`](Right::Host) it; and why. That is no error of [`Channel::flush`]: else any member could make every publisher fail.
    ///
    /// It asks now, and nobody unless some subscriber has such a guard: the nearest 64 of these in this node's subnet, for at most 2 s. So an
    /// empty answer does not prove that nobody refuses. Dropping the future has no effect.
    pub async fn refusals(&self) -> Vec<Refusal> {
        refusals::ask(&self.open.shared.mesh, self.name()).await
    }

    pub(super) fn publisher(&self) -> EntityId {
        self.open.shared.publisher
    }

    /// The first event that a group put aside behind the one of this number, as soon as there is one.
    pub(super) async fn aside(&self, after: u64) -> Option<Event> {
        let shared = &self.open.shared;
        let asking = Asking { ports: &shared.ports, told: shared.ports.subscribe(1) };
        shared.ports.tell(Command::Aside { call: asking.told.number(), name: shared.name.clone(), after });
        asking.told.next().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_waited_for_room_has_it_for_whatever_comes_next() {
        let state = |bytes| State { bytes, ..State::default() };
        assert!(state(ROOM / 2).has_room() && state(ROOM / 2).takes(ROOM));
        let behind = state(ROOM / 2 + 1);
        assert!(!behind.has_room() && !behind.takes(ROOM / 2) && behind.takes(1));
    }
}
