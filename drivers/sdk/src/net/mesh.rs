//! The event bus over the mesh: nodes that keep events, and the adapter that uses them.

mod members;
mod own;

use std::fmt;
use std::future::{Future, pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use net_proto::bus::MAX_EVENT;
use net_proto::bus::mesh::{
    Access, BusPlane, Command, Counts, Event, Hosting, MAX_REPLICATED, PART, Part, Run, RunBuilder, Until,
    Why,
};
use net_proto::bus::{Position, Shard};
use net_shell::bus::adapter::{
    Ack, Adapter, AdapterCaps, AdapterError, Batch, BoxFut, Extent, Incoming, Link, Page, Setup,
};

use super::awaited::may_come;
use super::{Result, SdkError};
use crate::call::CROSSED;
use crate::port::{Events, Port};
use crate::replicated::mark::{Looks, Mark, timely};
use crate::{EntityId, Error, Mesh, NodeWatch, ReplicatedLog, Ticket, offers, places, rt};
use members::{Asked, Linked, Turns, members};
use own::Own;

/// How long a node may take to be reached, and to answer before it is asked whether it is there.
const PATIENCE: Duration = Duration::from_secs(10);
/// Pauses before a question is asked again whose connection ended under it, in milliseconds.
const AGAIN: [u64; 6] = [10, 50, 100, 200, 400, 800];
/// Bytes that a read asks for.
const READ_BYTES: u32 = 1 << 20;
/// Batches under way, and what one of them holds.
const WINDOW: u16 = 16;
const BATCH_BYTES: u32 = 256 << 10;
/// Acknowledgements that a link may have waiting; more than its window can bring.
const ACKS: usize = 4096;

type Ports = Port<BusPlane>;
/// Who keeps the events; links look at it, too.
type Hosts = Arc<Mutex<Arc<[Ticket]>>>;

impl Mesh {
    /// Keeps events under `name` for other nodes of the mesh, as long as the returned handle lives: in memory, and if
    /// [`Hosting::durable`] says so on the disk, where they are found again. Others use them with [`NetBuilder::mesh`](super::NetBuilder::mesh).
    ///
    /// `Ok`: events are kept from now on. Dropping the future may leave the name in use until the mesh ends.
    ///
    /// # Errors
    ///
    /// [`SdkError::Host`] for a name that is in use, empty or longer than 64 bytes, for limits of zero, or if the events are to be durable
    /// and the node has no directory.
    pub async fn host_events(&self, name: &str, hosting: Hosting) -> Result<EventHost> {
        let ports = Ports::new(&self.inner.builtin);
        let host = |call| Command::Host { call, name: name.into(), hosting };
        match ports.call(host).await {
            Ok(Event::Hosted { refused: None, .. }) => {
                self.inner.keeps.change(name, 0, true);
                Ok(EventHost { mesh: self.clone(), ports, name: name.into(), in_log: None })
            }
            Ok(Event::Hosted { refused: Some(why), .. }) => Err(SdkError::Host(why)),
            _ => Err(SdkError::Shutdown),
        }
    }

    /// As [`Self::host_events`], with the events in a replicated log: an acknowledgement proves that a majority has them on disk. All nodes
    /// that keep the name so have the same events at the same positions. A bus that names no keeper uses the nearest of them, goes on at
    /// another one without a gap, and returns; what it sends again is kept once.
    ///
    /// `Ok`: this node has all events; or the log [is jammed](crate::log::Status::is_jammed) after 10 s, and it serves them when that is
    /// over. It waits while the log has no majority. Dropping the future serves nothing, but the log may keep its records for the name until that is
    /// opened again, or [forgotten](ReplicatedLog::forget_events). Events have at most
    /// 1 MiB less 256 bytes. If the log fails, or is closed or recovered, the name is not served here any more: [`EventHost::failed`] tells.
    ///
    /// It is refused if reading, writing or hosting the name is guarded, or `hosting` lists who may, and every member may [`Host`](crate::Right::Host) the log, and so do
    /// all that. Of a later guard only [`Self::logs_of`] and `net why` tell. So is a name with `=`, `"`, `\` or a control character.
    pub async fn host_events_on(
        &self,
        log: &ReplicatedLog,
        name: &str,
        hosting: Hosting,
    ) -> Result<EventHost> {
        // Only by their tags do members find each other, and a second log with this name.
        if !offers::can_tell(name) {
            return Err(SdkError::Config(format!(
                "`{name}` cannot be kept in a log: a name there has at most 64 bytes, without {}",
                offers::UNTOLD
            )));
        }
        let has_list = hosting.readers != Access::Anyone || hosting.writers != Access::Anyone;
        if let Some(log) = log.gives_away(name).or_else(|| log.open_to_all().filter(|_| has_list)) {
            return Err(SdkError::Config(
                crate::ChannelError::Unguarded { name: name.into(), log }.to_string(),
            ));
        }
        // A bus has one keeper, where a subscriber reads all publishers.
        if log.is_taken(self, &self.inner.keeps, name) {
            return Err(SdkError::Host(Why::Exists));
        }
        let kept = log.keep_events(self, &self.inner.keeps, name, hosting).await;
        let in_log = Some(kept.map_err(|why| why.map_or(SdkError::Shutdown, SdkError::Host))?);
        Ok(EventHost {
            mesh: self.clone(),
            ports: Ports::new(&self.inner.builtin),
            name: name.into(),
            in_log,
        })
    }
}

/// Events that this node keeps for the mesh. Dropping it forgets them, but for what is on the disk, and tells who uses them.
#[must_use]
pub struct EventHost {
    /// Keeping events keeps the node.
    mesh: Mesh,
    ports: Ports,
    name: String,
    in_log: Option<crate::replicated::InLog>,
}

impl fmt::Debug for EventHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventHost").field("name", &self.name).field("mesh", &self.mesh).finish()
    }
}

/// What an [`EventHost`] holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostStats {
    /// Events.
    pub events: u64,
    /// Their bytes, with 256 for each run of them.
    pub bytes: u64,
    /// Events that writers sent again and that were kept once, ever.
    pub duplicates: u64,
    /// New events of one life of a producer that came after some of its next life, ever. More than 0: two buses use
    /// one identity file, such as that of a copied disk. The events of both are kept.
    pub outlived: u64,
}

impl EventHost {
    /// The name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Waits until a name that is kept [in a replicated log](Mesh::host_events_on) is not served here any more: the log has failed, or was closed or
    /// recovered. Drop this then, and open the name again. For other names it waits for ever. Dropping the future has no effect.
    pub async fn failed(&self) {
        match &self.in_log {
            Some(in_log) => in_log.ended().await,
            None => std::future::pending().await,
        }
    }

    /// What it holds now. Dropping the future has no effect.
    pub async fn stats(&self) -> Result<HostStats> {
        match self.ports.call(|call| Command::Count { call, name: self.name.clone() }).await {
            Ok(Event::Counts { counts: Some(counts), .. }) => {
                let Counts { events, bytes, duplicates, outlived } = counts;
                Ok(HostStats { events, bytes, duplicates, outlived })
            }
            _ => Err(SdkError::Shutdown),
        }
    }
}

impl Drop for EventHost {
    fn drop(&mut self) {
        self.mesh.inner.keeps.change(&self.name, 0, false);
        self.ports.tell(Command::Unhost { name: std::mem::take(&mut self.name) });
    }
}

/// Events that nodes of a mesh keep. [`NetBuilder::mesh`](super::NetBuilder::mesh) makes one; it is here for who
/// drives adapters directly.
///
/// A node has 10 s to be reached. What it was asked then takes as long as the connection lives: how fast it is, nobody
/// knows, and a time limit would throw away what is on its way, again and again. A node that does not answer loses its
/// connection.
#[derive(Debug)]
pub struct MeshAdapter {
    mesh: Mesh,
    ports: Ports,
    name: String,
    /// Empty until the mesh named one that answers, if the user named none.
    hosts: Hosts,
    /// The user named none, so another one may come to keep them.
    found: bool,
    /// The replicated log in which those that the mesh named have them: any of its members will do, and nobody else.
    log: Mutex<Option<Mark>>,
    /// For a better one of those; and how long reads have taken since the last look.
    looks: Mutex<(Looks, Duration)>,
    /// Who is asked next when one fails.
    turns: Mutex<Turns>,
    /// What the members have acknowledged.
    own: Arc<Own>,
    /// It may read, or write, as far as it has tried: the next member has to let it do that, too.
    reads: AtomicBool,
    writes: AtomicBool,
    /// How often that has failed. While the member that it reads is late, the others take turns by this.
    failures: AtomicU32,
    /// Of questions that are answered, for the next ones: with the last watch ends what gateways were asked.
    watches: Mutex<Vec<NodeWatch>>,
    /// The longest event that all nodes take which have answered, in bytes.
    longest: AtomicU32,
}

/// Who of them keeps a shard.
fn host_of(hosts: &[Ticket], shard: Shard) -> Result<&Ticket, AdapterError> {
    let nobody = || AdapterError::Config("no node that keeps the events was named".into());
    hosts.get(usize::from(shard) % hosts.len().max(1)).ok_or_else(nobody)
}

fn failed(why: Why) -> AdapterError {
    let text = why.to_string();
    match why {
        Why::NotConnected | Why::Down => AdapterError::Connection(text),
        Why::NoPlane | Why::Limit => AdapterError::Config(text),
        Why::NoTopic => AdapterError::Gone(text),
        Why::NotAllowed | Why::NoGrant(_) => AdapterError::Denied(text),
        Why::Full | Why::Disk => AdapterError::Full(text),
        Why::Ahead | Why::Exists => AdapterError::Conflict(text),
        _ => AdapterError::Protocol(text),
    }
}

/// A call that is taken back if nobody waits for its answer any more.
struct Asking<'a> {
    ports: &'a Ports,
    call: AtomicU64,
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        let call = *self.call.get_mut();
        if call != 0 {
            self.ports.tell(Command::Cancel { call });
        }
    }
}

impl MeshAdapter {
    /// Events named `name` of these nodes, as [`NetBuilder::mesh`](super::NetBuilder::mesh) says.
    pub fn new(mesh: &Mesh, name: &str, hosts: impl IntoIterator<Item = Ticket>) -> Self {
        let ports = Ports::new(&mesh.inner.builtin);
        let hosts: Arc<[Ticket]> = hosts.into_iter().collect();
        let (found, longest) = (hosts.is_empty(), AtomicU32::new(MAX_EVENT));
        let (hosts, log, watches) = (Arc::new(Mutex::new(hosts)), Mutex::default(), Mutex::default());
        let looks = Mutex::new((Looks::new(mesh.inner.runtime.now()), Duration::ZERO));
        let (mesh, name, (turns, own, reads, writes, failures)) =
            (mesh.clone(), name.into(), Default::default());
        Self {
            mesh,
            ports,
            name,
            hosts,
            found,
            log,
            looks,
            turns,
            own,
            reads,
            writes,
            failures,
            watches,
            longest,
        }
    }

    fn hosts(&self) -> Arc<[Ticket]> {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn log(&self) -> Option<Mark> {
        *self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_log(&self, log: Option<Mark>) {
        *self.log.lock().unwrap_or_else(PoisonError::into_inner) = log;
    }

    /// The one that the mesh names.
    fn set_host(&self, host: Ticket) {
        *self.hosts.lock().unwrap_or_else(PoisonError::into_inner) = Arc::from([host]);
    }

    /// A host does not answer, or no longer keeps the events. If the mesh names another one by now, that one is asked next.
    fn find_next(&self, gone: &Ticket) {
        let (choice, now) = (self.choice(), self.mesh.inner.runtime.now());
        let is_asked = self.hosts().iter().any(|host| host.entity == gone.entity);
        if let Some(next) = is_asked.then(|| self.lock_turns().next(now, gone.entity, &choice)).flatten() {
            self.change_host(gone.entity, next);
        }
    }

    fn change_host(&self, from: EntityId, to: EntityId) {
        self.set_host(places::by_id(to));
        self.ports.tell(Command::Leave { to: from, name: self.name.clone() });
    }

    /// Whom the mesh names: the members of a replicated log, the nearest first, or the only keeper.
    fn choice(&self) -> Vec<EntityId> {
        // Who has not begun with one log does not guess which is meant.
        if let Some(log) = self.log().or_else(|| self.mesh.only_log(&self.mesh.inner.keeps, &self.name)) {
            self.set_log(Some(log));
            self.longest.fetch_min(MAX_REPLICATED, Ordering::Relaxed);
            return members(&self.mesh, &self.name, log).iter().map(|it| it.id).collect();
        }
        // Who died is shown for some seconds, beside who took its place.
        match self.mesh.find_nodes(offers::keepers(&self.name))[..] {
            [found] => vec![found.id],
            _ => Vec::new(),
        }
    }

    /// Who comes and goes.
    fn changes(&self) -> NodeWatch {
        self.mesh.watch_nodes(offers::keepers(&self.name))
    }

    /// Has the mesh say who keeps the events, for at most `limit`.
    async fn find_host(&self, limit: Duration) -> Result<Ticket, AdapterError> {
        let query = offers::keepers(&self.name);
        let mut changes = self.mesh.watch_nodes(&query);
        let one = async {
            while changes.next().await.is_some() {
                if let Some(id) = self.choice().first() {
                    // One that is late takes old events for the newest.
                    return Ok(timely(self.members()).first().map_or(*id, |member| member.id));
                }
            }
            Err(AdapterError::Shutdown)
        };
        let nobody = format!("no node of the mesh keeps events of the name `{}`", self.name);
        let found = self.within(limit, &nobody, one).await.map_err(|why| {
            if self.mesh.find_nodes(&query).is_empty() {
                return why;
            }
            // Each user has to choose the same one for a shard.
            AdapterError::Config(format!(
                "several nodes keep events of the name `{}`: name them, in the same order everywhere",
                self.name
            ))
        });
        Ok(places::by_id(found??))
    }

    /// Runs a future for at most `limit`.
    async fn within<T>(
        &self,
        limit: Duration,
        what: &str,
        future: impl Future<Output = T>,
    ) -> Result<T, AdapterError> {
        let runtime = &self.mesh.inner.runtime;
        let (mut future, mut timer, at) = (pin!(future), runtime.timer(), runtime.now() + limit);
        poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Ready(value) => Poll::Ready(Ok(value)),
            Poll::Pending => {
                timer.poll(cx, Some(at)).map(|()| Err(AdapterError::Timeout(format!("{what}, {limit:?}"))))
            }
        })
        .await
    }

    /// Sees to an association with a host; at once if there is one, or if it is this node.
    async fn reach(&self, host: &Ticket) -> Result<(), AdapterError> {
        if host.entity == self.mesh.id() {
            return Ok(());
        }
        let dial = self.mesh.inner.dial(host);
        match self.within(PATIENCE, "no answer to the dial", dial).await? {
            Ok(_) => Ok(()),
            Err(Error::Shutdown) => Err(AdapterError::Shutdown),
            Err(error) => Err(AdapterError::Connection(error.to_string())),
        }
    }

    /// Asks a host. If the mesh named it, and it is gone, the next question may go to another one.
    async fn ask(
        &self,
        host: &Ticket,
        wait: Duration,
        make: impl Fn(u64) -> Command,
    ) -> Result<Event, AdapterError> {
        let mut answer = self.ask_while_shown(host, wait, make).await;
        if self.found && answer.is_ok() && !self.mesh.lets_host(host.entity, &self.name).await {
            let (id, name) = (host.entity, &self.name);
            answer = Err(AdapterError::Gone(format!("{id} may no longer keep events of the name `{name}`")));
        }
        if self.found && answer.as_ref().is_err_and(may_come) {
            self.find_next(host);
        } else if answer.is_ok() && self.member() == Some(host.entity) {
            self.lock_turns().is_served(self.mesh.inner.runtime.now());
        }
        answer
    }

    /// As [`Self::ask_this`]. A member of a replicated log is given up when the mesh shows only others.
    async fn ask_while_shown(
        &self,
        host: &Ticket,
        wait: Duration,
        make: impl Fn(u64) -> Command,
    ) -> Result<Event, AdapterError> {
        let (log, spare) = (self.log(), self.watches.lock().unwrap_or_else(PoisonError::into_inner).pop());
        let mut changes = spare.or_else(|| log.map(|_| self.changes()));
        let gone = async {
            let Some((log, changes)) = log.zip(changes.as_mut()) else { return pending().await };
            // A watch that was used before does not tell again what it has told.
            let is_gone = || members::is_gone(&members(&self.mesh, &self.name, log), host.entity);
            if !is_gone() {
                members::until(changes, is_gone).await;
            }
        };
        let answer = rt::first(self.ask_this(host, wait, make), gone).await;
        self.watches.lock().unwrap_or_else(PoisonError::into_inner).extend(changes);
        answer.unwrap_or_else(|()| Err(failed(Why::NoTopic)))
    }

    /// Asks a host, and again if the connection ends before there is an answer: asking changes nothing. After `wait`
    /// it wants no more than what there is by then. Takes the question back if the future is dropped.
    async fn ask_this(
        &self,
        host: &Ticket,
        wait: Duration,
        make: impl Fn(u64) -> Command,
    ) -> Result<Event, AdapterError> {
        let runtime = &self.mesh.inner.runtime;
        let mut pauses = AGAIN.iter();
        let mut since = runtime.now() - CROSSED;
        loop {
            self.reach(host).await?;
            // Told: a reader that is left half-way must not stand in line before others.
            let answers = self.ports.subscribe(1);
            let asking = Asking { ports: &self.ports, call: AtomicU64::new(answers.number()) };
            self.ports.tell(make(answers.number()));
            let mut answer = pin!(answers.next());
            let mut limit = wait;
            let answer = loop {
                match self.within(limit, "", answer.as_mut()).await {
                    Ok(answer) => break answer,
                    Err(_) => self.ports.tell(Command::Finish { call: asking.call.load(Ordering::Relaxed) }),
                }
                limit = PATIENCE;
            };
            asking.call.store(0, Ordering::Relaxed);
            match (answer.ok_or(AdapterError::Shutdown)?, pauses.next()) {
                (Event::Refused { why: Why::NotConnected | Why::Down, .. }, Some(pause)) => {
                    rt::sleep_until(&**runtime, runtime.now() + Duration::from_millis(*pause)).await;
                }
                (Event::Refused { why, .. }, _) => {
                    // It may have overtaken the grant that it needs.
                    let (inner, now) = (&self.mesh.inner, runtime.now());
                    let lacks = why.is_denied() && inner.shows.load(Ordering::Relaxed);
                    if !lacks || !inner.has_seen(host.entity, since, now + PATIENCE).await {
                        return Err(failed(why));
                    }
                    since = now;
                }
                (event, _) => return Ok(event),
            }
        }
    }

    async fn ends(&self, host: &Ticket, write: bool) -> Result<Vec<(Shard, Position)>, AdapterError> {
        let (to, name) = (host.entity, &self.name);
        let ask = |call| Command::Ask { call, to, name: name.clone(), write };
        match self.ask(host, PATIENCE, ask).await? {
            Event::Ends { ends, longest, .. } => {
                // The answer does not say that they are in a replicated log; its tag does.
                let is_member = self.mesh.is_marked(to, &self.mesh.inner.keeps, name);
                let most = if is_member == Some(true) { MAX_REPLICATED } else { MAX_EVENT };
                self.longest.fetch_min(longest.min(most), Ordering::Relaxed);
                Ok(ends)
            }
            other => Err(AdapterError::Protocol(format!("{other:?}"))),
        }
    }

    /// The ends of these shards, or of all. Only their hosts are asked.
    async fn ends_of(&self, shards: Option<&[Shard]>) -> Result<Vec<(Shard, Position)>, AdapterError> {
        self.at_any(|| self.ends_at(self.hosts(), shards)).await
    }

    async fn ends_at(
        &self,
        hosts: Arc<[Ticket]>,
        shards: Option<&[Shard]>,
    ) -> Result<Vec<(Shard, Position)>, AdapterError> {
        let count = hosts.len();
        let asked = hosts.iter().enumerate().map(|(index, host)| async move {
            let lies_here = |shard: &Shard| usize::from(*shard) % count == index;
            if !shards.is_none_or(|shards| shards.iter().any(lies_here)) {
                return Ok(Vec::new());
            }
            let mut ends = self.or_leave(host, Asked::Read(&[]), self.ends(host, false)).await?;
            ends.retain(|(shard, _)| lies_here(shard) && shards.is_none_or(|shards| shards.contains(shard)));
            Ok(ends)
        });
        try_join_all(asked).await.map(|ends| ends.concat())
    }

    /// Whether a host answers.
    async fn greet(&self, host: &Ticket) -> Result<(), AdapterError> {
        // Who may only write, or only read, is welcome too. Where events are written, questions wait behind them.
        let ends = match self.ends(host, false).await {
            Err(AdapterError::Denied(_)) => self.ends(host, true).await,
            answer => answer,
        };
        ends.map(drop)
    }

    /// Whether each of them does.
    async fn greet_all(&self) -> Vec<Result<(), AdapterError>> {
        let hosts = self.hosts();
        join_all(hosts.iter().map(|host| self.greet(host))).await
    }

    /// Closes lanes to the hosts that nobody here uses any more.
    fn leave(&self) {
        for host in self.hosts().iter() {
            self.ports.tell(Command::Leave { to: host.entity, name: self.name.clone() });
        }
    }

    /// Reads from one host. After `wait` without events: nothing.
    async fn read_from(
        &self,
        host: &Ticket,
        from: Vec<(Shard, Option<Position>)>,
        limit: usize,
        wait: Duration,
    ) -> Result<Vec<Page>, AdapterError> {
        let events = u32::try_from(limit).unwrap_or(u32::MAX);
        let read = |call| Command::Read {
            call,
            to: host.entity,
            name: self.name.clone(),
            events,
            bytes: READ_BYTES,
            until: if wait.is_zero() { Until::Now } else { Until::Some },
            from: from.iter().map(|(shard, at)| (*shard, (*at).into())).collect(),
            names: Vec::new(),
        };
        let wait = if wait.is_zero() { PATIENCE } else { wait };
        self.or_leave(host, Asked::Read(&from), self.ask(host, wait, read)).await.and_then(pages)
    }

    async fn read_all(
        &self,
        from: &[(Shard, Option<Position>)],
        limit: usize,
        wait: Duration,
    ) -> Result<Vec<Page>, AdapterError> {
        let hosts = self.hosts();
        let mut by_host: Vec<Vec<(Shard, Option<Position>)>> = vec![Vec::new(); hosts.len()];
        for entry in from {
            host_of(&hosts, entry.0)?;
            by_host[usize::from(entry.0) % hosts.len()].push(*entry);
        }
        by_host.iter_mut().for_each(|list| list.sort_unstable_by_key(|(shard, _)| *shard));
        let asked = || hosts.iter().zip(&by_host).filter(|(_, list)| !list.is_empty());
        if asked().count() > 1 {
            // All hosts are heard before any is waited for, so that a busy one does not drown the others.
            let looks = asked().map(|(host, list)| self.read_from(host, list.clone(), limit, Duration::ZERO));
            let pages = try_join_all(looks).await?.into_iter().flatten().collect::<Vec<_>>();
            if !pages.is_empty() || wait.is_zero() {
                return Ok(pages);
            }
        }
        let waits = asked().map(|(host, list)| self.read_from(host, list.clone(), limit, wait));
        first(waits).await
    }
}

type Reading<'a> = Pin<Box<dyn Future<Output = Result<Vec<Page>, AdapterError>> + Send + 'a>>;

/// The first answer that has events, or the first error; nothing if none has any.
async fn first<'a, F>(reads: impl Iterator<Item = F>) -> Result<Vec<Page>, AdapterError>
where
    F: Future<Output = Result<Vec<Page>, AdapterError>> + Send + 'a,
{
    let mut reads: Vec<Reading<'a>> = reads.map(|read| Box::pin(read) as Reading<'a>).collect();
    poll_fn(|cx| {
        let mut some = None;
        reads.retain_mut(|read| match read.as_mut().poll(cx) {
            Poll::Ready(Ok(pages)) if pages.is_empty() => false,
            Poll::Ready(answer) => {
                some.get_or_insert(answer);
                false
            }
            Poll::Pending => true,
        });
        match some {
            Some(answer) => Poll::Ready(answer),
            None if reads.is_empty() => Poll::Ready(Ok(Vec::new())),
            None => Poll::Pending,
        }
    })
    .await
}

fn pages(event: Event) -> Result<Vec<Page>, AdapterError> {
    match event {
        Event::Page { parts, .. } => Ok(parts.into_iter().map(page).collect()),
        other => Err(AdapterError::Protocol(format!("{other:?}"))),
    }
}

fn page(part: Part) -> Page {
    let Part { shard, lost, more, runs } = part;
    let mut events = Vec::with_capacity(runs.iter().map(|(_, run)| run.len() as usize).sum());
    for (at, run) in &runs {
        events.extend(run.events().zip(run.positions(*at)).map(|(event, position)| Incoming {
            position,
            id: Some(run.id(shard, event.seq)),
            stamp: event.stamp,
            raw: run.share(event.body),
        }));
    }
    Page { shard, lost, events, more }
}

impl Adapter for MeshAdapter {
    fn name(&self) -> &'static str {
        "mesh"
    }

    fn caps(&self) -> AdapterCaps {
        AdapterCaps {
            durable: false,
            dedup: true,
            max_event: self.longest.load(Ordering::Relaxed),
            batch_events: 1 << 14,
            batch_bytes: BATCH_BYTES,
            window: WINDOW,
        }
    }

    fn start<'a>(&'a self, setup: &'a Setup) -> BoxFut<'a, Result<(), AdapterError>> {
        Box::pin(async {
            if self.hosts().is_empty() {
                // One that does not answer is not kept: the mesh may name another one by the next attempt.
                self.set_log(None);
                let host = self.find_host(PATIENCE.min(setup.patience)).await?;
                self.set_host(self.greet_any(host).await?);
                return Ok(());
            }
            let answers = self.greet_all().await;
            // The shards of a host that is away wait for it, and those of the others need not.
            let some = answers.iter().any(Result::is_ok);
            answers
                .into_iter()
                .filter_map(Result::err)
                .find(|why| !some || !may_come(why))
                .map_or(Ok(()), Err)
        })
    }

    fn open(&self, shard: Shard) -> BoxFut<'_, Result<Box<dyn Link>, AdapterError>> {
        Box::pin(async move {
            let hosts = self.hosts();
            let read = host_of(&hosts, shard)?;
            let host = &self.writer_beside(read);
            if let Err(why) = self.or_leave(host, Asked::Write, self.ends(host, true)).await {
                self.failures.fetch_add(1, Ordering::Relaxed);
                return Err(why.for_now());
            }
            let ports = self.ports.clone();
            let feed = ports.subscribe(ACKS);
            let link = feed.number();
            // Told, as questions are.
            ports.tell(Command::Link { link, to: host.entity, name: self.name.clone() });
            let part = PART.min(self.longest.load(Ordering::Relaxed) as usize);
            // The mesh named that node, and its root says for how long it may keep them.
            if self.found && host.entity != self.mesh.id() && self.mesh.mesh_id().root().is_some() {
                ports.tell(Command::Doubt { link });
            }
            let member = self.linked(shard, host.entity, read.entity);
            let acks = Mutex::new(next(Acks { feed, member: member.clone().map(|it| (it, self.changes())) }));
            Ok(Box::new(MeshLink { ports, link, part, member, acks }) as Box<dyn Link>)
        })
    }

    fn read<'a>(
        &'a self,
        from: &'a [(Shard, Option<Position>)],
        limit: usize,
        wait: Duration,
    ) -> BoxFut<'a, Result<Vec<Page>, AdapterError>> {
        if wait.is_zero() {
            Box::pin(self.read_with_own(from, limit))
        } else {
            Box::pin(self.read_any(from, limit, wait))
        }
    }

    fn tail<'a>(&'a self, shards: &'a [Shard]) -> BoxFut<'a, Result<Vec<(Shard, Position)>, AdapterError>> {
        Box::pin(self.ends_of(Some(shards)))
    }

    fn written<'a>(
        &'a self,
        shards: &'a [Shard],
    ) -> BoxFut<'a, Result<Vec<(Shard, Position)>, AdapterError>> {
        Box::pin(self.ends_with_own(shards))
    }

    fn extents<'a>(&'a self, shards: &'a [Shard]) -> BoxFut<'a, Result<Vec<Extent>, AdapterError>> {
        Box::pin(async {
            let newest = self.tail(shards).await?;
            let from: Vec<_> = newest.iter().map(|(shard, _)| (*shard, None)).collect();
            let pages = self.at_any(|| self.read_all(&from, 1, Duration::ZERO)).await?;
            let oldest =
                |shard| Some(pages.iter().find(|page| page.shard == shard)?.events.first()?.position);
            // Numbers of one life have no gaps.
            let count = |from: Position, to: Position| {
                (from.major == to.major).then(|| to.minor.saturating_sub(from.minor) + 1)
            };
            let extent = |(shard, newest)| {
                let oldest = oldest(shard)?;
                Some(Extent { shard, events: count(oldest, newest), oldest, newest })
            };
            Ok(newest.into_iter().filter_map(extent).collect())
        })
    }

    fn shards(&self) -> BoxFut<'_, Result<Vec<Shard>, AdapterError>> {
        Box::pin(async { Ok(self.ends_of(None).await?.into_iter().map(|(shard, _)| shard).collect()) })
    }

    fn health(&self) -> BoxFut<'_, Result<(), AdapterError>> {
        Box::pin(async {
            let greeted =
                self.within(PATIENCE, "no answer from a node that keeps the events", self.greet_all());
            greeted.await?.into_iter().collect()
        })
    }

    fn shutdown(&self) -> BoxFut<'_, Result<(), AdapterError>> {
        Box::pin(async {
            self.leave();
            Ok(())
        })
    }
}

impl Drop for MeshAdapter {
    fn drop(&mut self) {
        self.leave();
    }
}

/// What a link hears.
struct Acks {
    feed: Events<BusPlane>,
    /// If another keeper can take over; with who comes and goes.
    member: Option<(Arc<Linked>, NodeWatch)>,
}

type NextAck = Pin<Box<dyn Future<Output = (Acks, Option<Event>)> + Send>>;

fn next(mut acks: Acks) -> NextAck {
    Box::pin(async move {
        let event = match &mut acks.member {
            None => acks.feed.next().await,
            Some((member, changes)) => {
                let event =
                    rt::first(acks.feed.next(), members::until(changes, || member.is_replaced())).await;
                event.unwrap_or(Some(Event::Broken { link: acks.feed.number(), why: Why::NoTopic }))
            }
        };
        (acks, event)
    })
}

struct MeshLink {
    ports: Ports,
    link: u64,
    /// Bytes of events that are sent in one message.
    part: usize,
    member: Option<Arc<Linked>>,
    /// Behind a lock that nobody contends for: it makes the link shareable.
    acks: Mutex<NextAck>,
}

impl MeshLink {
    fn append(&self, shard: Shard, first: u64, run: Run) {
        // Not more than the window of batches can be under way, so this needs no bound of its own.
        self.ports.tell(Command::Append { link: self.link, shard, first, run });
    }
}

impl Link for MeshLink {
    fn send(&mut self, batch: Batch) -> Result<(), AdapterError> {
        if self.member.as_ref().is_some_and(|member| member.is_left()) {
            return Err(AdapterError::Gone("the bus has gone on at another member of the log".into()));
        }
        let mut first = batch.first;
        let mut run: Option<RunBuilder> = None;
        for (number, event) in (batch.first..).zip(&batch.events) {
            if let Some(full) = run.take_if(|run| run.bytes() + event.raw.len() + 16 > self.part) {
                self.append(batch.shard, first, full.finish());
                first = number;
            }
            let open = run.get_or_insert_with(|| RunBuilder::new(event.id, event.stamp));
            if open.push(event.id, event.stamp, &event.raw) {
                continue;
            }
            // It does not follow what came before: another life, or a gap.
            if let Some(done) = run.take() {
                self.append(batch.shard, first, done.finish());
            }
            first = number;
            let mut fresh = RunBuilder::new(event.id, event.stamp);
            fresh.push(event.id, event.stamp, &event.raw);
            run = Some(fresh);
        }
        if let Some(done) = run {
            self.append(batch.shard, first, done.finish());
        }
        Ok(())
    }

    fn poll_ack(&mut self, cx: &mut Context<'_>) -> Poll<Result<Ack, AdapterError>> {
        let acks = self.acks.get_mut().unwrap_or_else(PoisonError::into_inner);
        let Poll::Ready((heard, event)) = acks.as_mut().poll(cx) else { return Poll::Pending };
        let missed = heard.feed.missed();
        *acks = next(heard);
        Poll::Ready(match event {
            _ if missed > 0 => Err(AdapterError::Protocol(format!("{missed} acknowledgements too many"))),
            Some(Event::Acked { upto, end, .. }) => {
                if let Some((member, end)) = self.member.as_ref().zip(end) {
                    member.has_taken(end);
                }
                Ok(Ack { upto })
            }
            Some(Event::Broken { why, .. }) => Err(failed(why).for_now()),
            Some(other) => Err(AdapterError::Protocol(format!("{other:?}"))),
            None => Err(AdapterError::Shutdown),
        })
    }
}

impl Drop for MeshLink {
    fn drop(&mut self) {
        self.ports.tell(Command::Unlink { link: self.link });
        self.member.iter().filter_map(|member| member.leave()).for_each(|leave| self.ports.tell(leave));
    }
}
