//! A running node of a mesh.

mod abroad;
pub(crate) mod inviter;
mod news;
mod ties;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use net_proto::authority::{Grant, No};
use net_proto::handshake::MAX_PATHS;
use net_proto::identity::{EntityId, HostName, Invite, MAX_TICKET_ADDRS, Mesh as MeshSecret, MeshId, Ticket};
use net_proto::lane::Trouble;
use net_proto::mesh::{Command, MeshPlane};
use net_proto::node::{Builtin, DialError, DownReason, Lost, NodeStats};
use net_proto::path::{Nick, Path, Way, paths_to};
use net_proto::placement::Health;
use net_proto::servers::Servers;
use net_proto::time::{Duration, Instant};
use net_shell::hub::{CallRoom, Control, Hub, Notice, PeerShared, Planes, Reply, reply};
use net_shell::known::Shared;
use net_shell::mailbox::Mailbox;
use net_shell::runtime::Runtime;

pub(crate) use abroad::{AT_ONCE, FIND, Interest, Interests, PAUSE};
pub use net_shell::hub::Drained;
pub(crate) use news::News;
pub(crate) use ties::Ties;

use crate::busy::Busy;
use crate::founders::Notes;
use crate::hosts::Hosts;
use crate::lines::Lines;
use crate::log::WeakLog;
use crate::offers::{Offers, Sight};
use crate::places::{IntoPlace, Place};
use crate::port::Port;
use crate::trace::Watch;
use crate::wary::Wary;
use crate::{Error, IntoTicket, MeshBuilder, Peer, Result, Served, Stream, places, rt};

/// A peer that does not answer where its ticket says is looked for elsewhere after this time. While it is dialled there, the mesh is
/// asked so often whether it is at another place by now.
const ELSEWHERE: Duration = Duration::from_secs(1);
/// How long [`Mesh::shutdown`] waits for durable daemons and for acknowledgements.
const DRAIN: Duration = Duration::from_secs(10);
/// So long a node that has ended waits for its disk.
const DISKS: Duration = Duration::from_secs(5);

pub(crate) struct Inner {
    pub(crate) hub: Arc<Hub>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) bound: Vec<SocketAddr>,
    pub(crate) entity: EntityId,
    /// Where it is.
    pub(crate) spot: Mutex<Spot>,
    pub(crate) secret: MeshSecret,
    /// By what it was let in when it started.
    pub(crate) grant: Option<Grant>,
    pub(crate) builtin: Arc<Planes<Builtin>>,
    /// What this node serves, as others hear of it.
    pub(crate) offers: Arc<Offers>,
    /// How busy that is, likewise.
    pub(crate) busy: Arc<Busy>,
    /// Names whose events are kept here.
    pub(crate) keeps: Arc<Offers>,
    /// Replicated logs that are open here: their names, as others hear of them,
    pub(crate) replicas: Arc<Offers>,
    /// and the logs.
    pub(crate) logs: Mutex<Vec<WeakLog>>,
    /// By name: held by whoever looks for one of those, or opens it. So readers find the copy that is being opened.
    pub(crate) opening: Mutex<BTreeMap<String, std::sync::Weak<async_lock::Mutex<()>>>>,
    /// The names whose copies were to be restored or recovered, and have not been opened since. Their folders may be backups.
    pub(crate) unrestored: Mutex<BTreeSet<String>>,
    /// Answers operators about them, once there is one.
    pub(crate) operated: OnceLock<[Served; 3]>,
    /// Answers those who found one, if this node has a directory.
    pub(crate) witness: OnceLock<Served>,
    /// Who has asked it.
    pub(crate) founders: Mutex<Notes>,
    /// Voters of those whose last word was that this node may not write a name. Opening the name again does not undo that.
    pub(crate) refusals: Mutex<BTreeMap<(EntityId, String), No>>,
    /// To whom it stays connected for its logs.
    pub(crate) ties: Ties,
    /// The first name with `@` that it bears: where it is. Empty if there is none.
    pub(crate) zone: String,
    /// Channels on which this node publishes.
    pub(crate) channels: Arc<Offers>,
    /// Channels that it reads.
    pub(crate) lines: Lines,
    /// Names that it subscribes to, for publishers that its guards keep out.
    pub(crate) wary: Arc<Wary>,
    /// Who hears of all that.
    pub(crate) sight: Arc<Sight>,
    /// What this node knows of its mesh.
    pub(crate) known: Arc<Shared>,
    /// What is known of who serves what.
    pub(crate) servers: Mutex<Servers>,
    /// Room for calls to this node itself.
    pub(crate) calls: CallRoom,
    /// Closed once the sender of the invite was reached, or not.
    pub(crate) joined: async_channel::Receiver<()>,
    /// That sender, if this node hears of others.
    pub(crate) inviter: Option<inviter::Inviter>,
    /// In a mesh with a root: set if that sender told all that it knows while this node started, or else its directory did.
    pub(crate) caught_up: OnceLock<inviter::CaughtUp>,
    /// Since when it hears of others; `None`: it takes no part in finding nodes.
    pub(crate) hears: Option<Instant>,
    /// It was in the mesh before, and looks for those whom it remembers.
    pub(crate) returns: bool,
    /// Others do not hear of it.
    pub(crate) hidden: bool,
    pub(crate) watch: Arc<Watch>,
    /// It shows grants beside that by which it joined.
    pub(crate) shows: AtomicBool,
    /// Its one permit is held by whoever begins a service that the node has from its first use on. Who comes meanwhile waits, as the first
    /// may be dropped half-way.
    pub(crate) first_use: async_lock::Semaphore,
    /// Tells others what they may here, once something is guarded.
    pub(crate) tells_rights: OnceLock<Served>,
    /// Tells publishers why it does not read them, once it guards who may offer something.
    pub(crate) tells_refusals: OnceLock<Served>,
    /// Tells others what it heard of revocations; in a mesh with a root.
    pub(crate) tells: OnceLock<Served>,
    /// In which subnets it takes part, by name; none: in all.
    pub(crate) subnets: BTreeSet<String>,
    /// Whom it looks for in the others.
    pub(crate) interests: Interests,
    /// Where it keeps the state of daemons,
    pub(crate) hosts: Hosts,
    /// and those that it runs.
    pub(crate) daemons: crate::Roster,
    /// Answers nodes of other subnets about them, if there are several.
    pub(crate) gateway: OnceLock<[Served; 3]>,
}

/// Where others reach a node.
pub(crate) struct Spot {
    pub(crate) ticket: Ticket,
    /// The application said so. If not, it is what this machine has.
    chosen: bool,
    /// Where the names of the ticket lead, as far as this machine knows: the mesh tells addresses only.
    named: Vec<SocketAddr>,
}

impl Spot {
    /// For a node that others reach at these places; without any, at the addresses of its machine.
    pub(crate) fn new(entity: EntityId, at: Vec<Place>, bound: &[SocketAddr]) -> Self {
        let chosen = !at.is_empty();
        let (mut ticket, mut named) = (places::ticket(entity, at), Vec::new());
        if ticket.addrs.is_empty() {
            let here = places::reachable(bound);
            if chosen {
                named = here;
            } else {
                ticket.addrs = here;
            }
        }
        Self { ticket, chosen, named }
    }

    /// What the mesh tells others.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let addrs = &self.ticket.addrs;
        let named = self.named.iter().filter(|addr| !addrs.contains(addr));
        addrs.iter().chain(named).take(MAX_TICKET_ADDRS).copied().collect()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.hub.inbox.control(Control::Shutdown(DRAIN, None));
    }
}

/// A call to the driver that takes its time: dropped before the answer, it is cancelled.
struct Call<'a> {
    hub: &'a Hub,
    id: u64,
    answered: bool,
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.hub.inbox.control(Control::Cancel(self.id));
        }
    }
}

/// Gives the driver the call that `make` forms with a number, and waits for the answer. `None`: the node ended, or
/// ends.
pub(crate) async fn call<T>(hub: &Hub, make: impl FnOnce(u64, Reply<T>) -> Control) -> Option<T> {
    let (answer, wait) = reply();
    let mut call = Call { hub, id: hub.number(), answered: false };
    hub.inbox.control(make(call.id, answer));
    let answer = wait.recv().await;
    call.answered = true;
    answer.ok()
}

impl Inner {
    fn spot(&self) -> MutexGuard<'_, Spot> {
        self.spot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the node goes with its machine to other addresses.
    pub(crate) fn is_anywhere(&self) -> bool {
        self.bound.iter().any(|addr| addr.ip().is_unspecified())
    }

    /// Looks where this machine is now, and tells others if that is elsewhere.
    pub(crate) fn look_around(&self) {
        let moves = self.is_anywhere() && !self.spot().chosen;
        let found = if moves { places::reachable(&self.bound) } else { Vec::new() };
        // A machine without a network has nothing better to say.
        if found.iter().any(|addr| !addr.ip().is_loopback()) {
            self.is_at(|spot| spot.ticket.addrs = found);
        }
    }

    /// The names by which others reach this node.
    pub(crate) fn names(&self) -> Vec<HostName> {
        self.spot().ticket.names.clone()
    }

    /// Notes where these names lead.
    pub(crate) fn is_named(&self, mut found: Vec<SocketAddr>) {
        // Many machines know themselves by such an address.
        found.retain(|addr| !addr.ip().is_loopback() && !addr.ip().is_unspecified());
        if !found.is_empty() {
            self.is_at(|spot| spot.named = found);
        }
    }

    /// Others reach this node elsewhere from now on.
    fn is_at(&self, change: impl FnOnce(&mut Spot)) {
        let mut spot = self.spot();
        let before = (spot.ticket.clone(), spot.addresses());
        change(&mut spot);
        let addresses = spot.addresses();
        if spot.ticket != before.0 || addresses != before.1 {
            Port::<MeshPlane>::new(&self.builtin).tell(Command::Here { addresses });
            self.hub.inbox.control(Control::NetworkChanged);
        }
    }

    /// Dials a peer. The future does not keep the node alive: who gives up its last handle meanwhile ends it.
    pub(crate) fn dial(
        &self,
        ticket: &Ticket,
    ) -> impl Future<Output = Result<Arc<PeerShared>>> + Send + use<> {
        let (hub, runtime, bound) = (self.hub.clone(), self.runtime.clone(), self.bound.clone());
        let Ticket { entity, addrs, names } = ticket.clone();
        let anywhere = addrs.is_empty() && names.is_empty();
        let known = self.known.clone();
        let (told, mut ways) = known.read(|known| known.places(&entity));
        let mut last = (told.clone(), ways.clone());
        if !told.is_empty() && ways.is_empty() {
            // Links are told after addresses, or never: a peer of this node may know it all the same.
            let over =
                |peer: &Arc<PeerShared>| Way::new([&peer.entity, &entity].map(Nick::of)).map(Path::via);
            let peers = hub.peers();
            let others = peers.iter().filter(|peer| peer.entity != entity);
            ways = others.filter_map(over).take(MAX_PATHS / 2).collect();
        }
        // It takes kilobytes, which would be in the future of every call that may have to dial.
        Box::pin(async move {
            let dial_over = async |addrs: &[SocketAddr], ways: &[Path]| {
                let direct = paths_to(&bound, addrs).into_iter().take(MAX_PATHS - ways.len());
                let paths = direct.chain(ways.iter().copied()).collect();
                let dial = |id, reply| Control::Dial { id, entity, paths, reply };
                Ok(call(&hub, dial).await.ok_or(Error::Shutdown)??)
            };
            // Who is away may come back, elsewhere or behind others: then the dial that is under way goes there, too.
            let later = async {
                loop {
                    rt::sleep_until(&*runtime, runtime.now() + ELSEWHERE).await;
                    let new = known.read(|known| known.places(&entity));
                    if new == last {
                        continue;
                    }
                    last = new;
                    let pause = rt::sleep_until(&*runtime, runtime.now() + ELSEWHERE);
                    if let Ok(Ok(peer)) = rt::first(dial_over(&last.0, &last.1), pause).await {
                        return Ok(peer);
                    }
                }
            };
            let is_known = !told.is_empty() || !ways.is_empty();
            let by_mesh = Box::pin(async {
                if !anywhere && !is_known {
                    return later.await;
                }
                let (Ok(answer) | Err(answer)) = rt::first(dial_over(&told, &ways), later).await;
                answer
            });
            if anywhere {
                return by_mesh.await;
            }
            let dial = async |addrs: &[SocketAddr]| dial_over(addrs, &[]).await;
            let by_name = async { dial(&places::look_up(&*runtime, names.clone()).await?).await };
            let named = async {
                match (addrs.is_empty(), names.is_empty()) {
                    (_, true) => dial(&addrs).await,
                    (true, false) => by_name.await,
                    // Where names cannot be looked up, that may take long, and the addresses may do.
                    (false, false) => places::either(dial(&addrs), by_name).await,
                }
            };
            if !is_known {
                // The mesh may hear of it only meanwhile: who has just joined knows nobody.
                let (Ok(answer) | Err(answer)) = rt::first(named, by_mesh).await;
                return answer;
            }
            // Whoever answers and refuses is found.
            let answer = async {
                match named.await {
                    Err(why @ (Error::LookUp { .. } | Error::Dial(DialError::TimedOut(_)))) => Err(why),
                    answer => Ok(answer),
                }
            };
            // It may be elsewhere by now, or behind others, and the mesh know that.
            let elsewhere = async {
                rt::sleep_until(&*runtime, runtime.now() + ELSEWHERE).await;
                by_mesh.await.map(Ok)
            };
            places::either(answer, elsewhere).await?
        })
    }
}

/// A running node of a mesh.
///
/// Clones share it. When the last clone, [`Peer`] and [`Stream`] is dropped, the node drains in the
/// background as [`Mesh::shutdown`] does; call that to learn the outcome.
#[derive(Clone)]
pub struct Mesh {
    pub(crate) inner: Arc<Inner>,
}

impl fmt::Debug for Mesh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mesh")
            .field("id", &self.id())
            .field("bound", &self.inner.bound)
            .finish_non_exhaustive()
    }
}

impl Mesh {
    /// Configures a node.
    pub fn builder() -> MeshBuilder {
        MeshBuilder::default()
    }

    /// Who this node is.
    pub fn id(&self) -> EntityId {
        self.inner.entity
    }

    /// Which mesh it is in. Public.
    pub fn mesh_id(&self) -> MeshId {
        self.inner.secret.id
    }

    /// Id and key of the mesh. Secret: the key admits.
    pub fn secret(&self) -> MeshSecret {
        self.inner.secret.clone()
    }

    /// The bound addresses, with the ports that the system chose.
    pub fn local_addrs(&self) -> Vec<SocketAddr> {
        self.inner.bound.clone()
    }

    /// Who and where this node is. Public: it admits nobody. It is a line of text too (`to_string`, `parse`).
    pub fn ticket(&self) -> Ticket {
        self.inner.spot().ticket.clone()
    }

    /// What another node needs to join. Secret: it holds the mesh key. It is a line of text too
    /// (`to_string`, `parse`), which is how it comes to the other machine.
    pub fn invite(&self) -> Invite {
        Invite { ticket: self.ticket(), mesh: self.secret() }
    }

    /// Connects to a peer of the same mesh: by its ticket, or by its [`EntityId`] alone if the mesh, a peer of this node or a
    /// gateway to its [subnet](crate::MeshBuilder::subnet) knows it. Where no direct path leads there, everything goes through
    /// other nodes, which can read nothing of it; [`PeerStats::through`](crate::PeerStats::through) names the next of them.
    ///
    /// `Ok`: the peer proved its identity, and answers now: at an address of the ticket, where it was already or, if that takes
    /// longer than a second, where the mesh says that it is, even if it only comes back meanwhile. An existing association is
    /// resumed; if an application wanted it before, and the peer was heard within the last 1.5 s (`session.keep_alive`) at such
    /// an address, this returns at once.
    ///
    /// Fails when nobody answered for 20 s (`dial_timeout`), or when it has to go through others and none of them knows the peer: a node
    /// that has just started asks them for up to 3 s after it reached them.
    /// Names of a ticket are looked up first, which may take as long again. Dropping the future cancels the dial, unless others
    /// wait for it.
    pub async fn connect(&self, to: impl IntoTicket) -> Result<Peer> {
        let (ticket, mut news) = (to.into_ticket()?, News::of(&self.inner));
        let by_id = ticket.addrs.is_empty() && ticket.names.is_empty();
        loop {
            let answer = self.connect_now(&ticket).await;
            let is_unknown = matches!(answer, Err(Error::Dial(DialError::NoAddress | DialError::Unknown)));
            if !(by_id && is_unknown && news.wait(&self.inner, Instant::FAR).await) {
                return answer;
            }
        }
    }

    /// The same, but a node that the mesh does not show yet is not waited for.
    pub(crate) async fn connect_now(&self, to: &Ticket) -> Result<Peer> {
        if self.inner.is_divided()
            && let Some(peer) = Box::pin(self.connect_across(to)).await
        {
            return peer;
        }
        let shared = self.inner.dial(to).await?;
        Ok(Peer::new(self.inner.clone(), shared))
    }

    /// The peers that are connected now. Whom only the mesh keeps to be whole ([`discover`](crate::MeshBuilder::discover)) is not
    /// among them until an application wants it, here or there.
    pub fn peers(&self) -> Vec<Peer> {
        let wanted = self.inner.hub.peers().into_iter().filter(|shared| shared.is_wanted());
        wanted.map(|shared| Peer::new(self.inner.clone(), shared)).collect()
    }

    /// Waits for the next peer that connected to this node.
    ///
    /// `Ok`: its identity is proven; it may be gone again. Up to 1,024 peers wait here, more are
    /// only in [`Mesh::peers`]. Dropping the future takes nobody. [`Error::Shutdown`] once the mesh ends.
    pub async fn accept_peer(&self) -> Result<Peer> {
        let shared = self.inner.hub.incoming.take().await.ok_or(Error::Shutdown)?;
        Ok(Peer::new(self.inner.clone(), shared))
    }

    /// Waits for the next stream that any peer opened.
    ///
    /// `Ok`: the stream exists; its messages may be here already. Up to 65,536 streams wait here, with a share
    /// for each peer; more are reset with code 65535. Dropping the future takes nothing. [`Error::Shutdown`] once the
    /// mesh ends: the end of a server's loop.
    pub async fn accept_stream(&self) -> Result<Stream> {
        loop {
            let shared = self.inner.hub.streams.take(None, || false).await.ok_or(Error::Shutdown)?;
            let slipped_in = self.inner.slipped_in(&shared.peer);
            let stream = Stream::new(self.inner.clone(), shared);
            if !slipped_in {
                return Ok(stream);
            }
        }
    }

    /// What happens from now on; first what is wrong with this node already. Up to 1,024 events wait for a slow reader; it
    /// learns how many more it missed.
    pub fn events(&self) -> Events {
        Events { inner: Arc::downgrade(&self.inner), mailbox: self.inner.hub.notices() }
    }

    /// The runtime: clock, timers, tasks, entropy.
    pub fn rt(&self) -> Arc<dyn Runtime> {
        self.inner.runtime.clone()
    }

    /// Counters of the node. Dropping the future has no effect.
    pub async fn stats(&self) -> Result<NodeStats> {
        self.ask(Control::NodeStats).await
    }

    /// The most bytes that the node's state may come to take.
    pub async fn ceiling(&self) -> Result<u64> {
        self.ask(Control::Ceiling).await
    }

    async fn ask<T>(&self, call: impl FnOnce(net_shell::hub::Reply<T>) -> Control) -> Result<T> {
        let (answer, wait) = reply();
        self.inner.hub.inbox.control(call(answer));
        wait.recv().await.map_err(|_| Error::Shutdown)
    }

    /// Says where others reach this node from now on, as [`MeshBuilder::advertise`] does at the start: for who learns of a new
    /// public address, or of a port that a router opened. Nothing: where this machine is, as it changes.
    ///
    /// The mesh hears of it within moments. Tickets and invites that were made before stay as they are.
    pub fn advertise<P: IntoPlace>(&self, at: impl IntoIterator<Item = P>) -> Result<()> {
        let all = at.into_iter().map(P::into_place).collect::<Result<Vec<_>>>()?;
        let there = Spot::new(self.id(), all, &self.inner.bound);
        self.inner.is_at(|spot| *spot = there);
        Ok(())
    }

    /// Says that the network under the sockets changed: paths are checked at once, and others hear if this machine has other
    /// addresses now. A node that takes part in finding others ([`MeshBuilder::discover`]) looks for new addresses itself, every
    /// 5 s.
    pub fn network_changed(&self) {
        self.inner.look_around();
        self.inner.hub.inbox.control(Control::NetworkChanged);
    }

    /// Drains for at most 10 s, then ends. See [`Mesh::shutdown_within`].
    pub async fn shutdown(&self) -> Drained {
        self.shutdown_within(DRAIN).await
    }

    /// Sends what was admitted, waits at most `limit` for the acknowledgements, says goodbye to all
    /// peers and ends. From the call on, nothing is admitted, opened or accepted; afterwards sockets and
    /// directory are free. For its logs and kept events it then waits up to 5 s more: if the disk hangs, it returns with a warning, and those stay in use.
    ///
    /// If [durable daemons](crate::daemon::Spawning::durable) run here, all that begins when they have ended, and their time counts toward
    /// `limit`. They deal with what they were told, and note which events still wait for them, so that they get those at the next start, or
    /// hear that they are lost. For one that is not done within `limit`, this is as a crash.
    ///
    /// The ledger balances: messages admitted over the life of the mesh = `flushed` + `lost`.
    /// Dropping the future does not stop the shutdown. A second call after the end returns zeros.
    pub async fn shutdown_within(&self, limit: Duration) -> Drained {
        let (answer, wait) = reply();
        if let Some(stored) = self.inner.daemons.close_durable() {
            let (hub, runtime) = (self.inner.hub.clone(), self.rt());
            let until = runtime.now() + limit;
            // In a task, as this future may be dropped.
            drop(rt::spawn_on(self.rt(), async move {
                _ = rt::first(stored, rt::sleep_until(&*runtime, until)).await;
                hub.inbox.control(Control::Shutdown(until.since(runtime.now()), Some(answer)));
            }));
        } else {
            self.inner.hub.inbox.control(Control::Shutdown(limit, Some(answer)));
        }
        let drained = wait.recv().await.unwrap_or_default();
        self.inner.daemons.close();
        let files_are_free = async {
            self.inner.hosts.close().await;
            // They end with the driver.
            let logs = self.inner.logs.lock().unwrap_or_else(PoisonError::into_inner).clone();
            for log in logs {
                log.ended().await;
            }
        };
        let runtime = self.rt();
        if rt::first(files_are_free, rt::sleep_until(&*runtime, runtime.now() + DISKS)).await.is_err() {
            tracing::warn!(
                "a node has ended while its disk does not answer: its files stay in use until that does"
            );
        }
        drained
    }
}

/// Events of a mesh, from [`Mesh::events`].
pub struct Events {
    /// Weak: a reader of events does not keep the mesh alive.
    inner: std::sync::Weak<Inner>,
    mailbox: Arc<Mailbox<Notice>>,
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

impl Events {
    /// Waits for the next event; `None` after the end of the mesh. Dropping the future takes
    /// nothing.
    pub async fn next(&mut self) -> Option<MeshEvent> {
        let missed = self.mailbox.missed();
        if missed > 0 {
            return Some(MeshEvent::Missed(missed));
        }
        let notice = self.mailbox.take().await?;
        Some(match notice {
            Notice::Connected(shared) => MeshEvent::Connected(Peer::new(self.inner.upgrade()?, shared)),
            Notice::Disconnected(shared, reason, lost) => {
                MeshEvent::Disconnected { peer: shared.entity, reason, lost }
            }
            Notice::PathChanged(shared, path) => MeshEvent::PathChanged { peer: shared.entity, path },
            Notice::Silent(shared) => MeshEvent::Silent { peer: shared.entity },
            Notice::Back(shared) => MeshEvent::Back { peer: shared.entity },
            Notice::GrantEnds(at) => {
                MeshEvent::GrantEnds { left: at.since(self.inner.upgrade()?.runtime.now()) }
            }
            Notice::Leader(log, leader, term) => MeshEvent::Leader { log, leader, term },
            Notice::TwoLogs(log, node) => MeshEvent::TwoLogs { log, node },
            Notice::Health(daemon, health) => MeshEvent::Health { daemon, health },
            Notice::GrantRenewed => MeshEvent::GrantRenewed,
            Notice::Trouble(Trouble::IdentityInUse) => MeshEvent::IdentityInUse,
            Notice::Trouble(Trouble::IdentityFree) => MeshEvent::IdentityFree,
            Notice::Trouble(Trouble::ClockOff { ahead, by }) => MeshEvent::ClockOff { ahead, by },
            Notice::Trouble(Trouble::ClockRight) => MeshEvent::ClockRight,
        })
    }
}

/// What happens in a mesh.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum MeshEvent {
    /// A peer is connected.
    Connected(Peer),
    /// A peer is gone.
    Disconnected {
        /// Who.
        peer: EntityId,
        /// Why.
        reason: DownReason,
        /// What of ours it may not have got.
        lost: Lost,
    },
    /// A peer is reached over another path.
    PathChanged {
        /// Who.
        peer: EntityId,
        /// The path in use.
        path: Path,
    },
    /// Nothing was heard of a peer for the time that [`Peer::watch`] named.
    Silent {
        /// Who.
        peer: EntityId,
    },
    /// A peer that was silent was heard again.
    Back {
        /// Who.
        peer: EntityId,
    },
    /// The grant by which this node is in a mesh with a root ends soon: a quarter of its time is left, but at most 30 days. Then
    /// nobody lets the node in any more, unless it is given [another one](Mesh::grant) before.
    GrantEnds {
        /// In this time.
        left: Duration,
    },
    /// This node got another grant after it was told that the old one ends, or its clock was wrong then.
    GrantRenewed,
    /// Another node has the identity of this one, as after its disk or directory was copied, and both speak in the mesh. They push each
    /// other out of it: end one of them, and start it again as [another node](MeshBuilder::identity). Told once, at both of them if
    /// they hear of each other. In a mesh of a few nodes the one that was there before may only find that nobody answers it.
    ///
    /// Proven: only who has the key of this identity can sign what this node took for it, and nobody could have kept it from before.
    IdentityInUse,
    /// That node did not speak for ten minutes.
    IdentityFree,
    /// The wall clock of this machine is wrong by more than 30 s, as more than half of this node and its neighbours have it: at least two
    /// others. Nodes find each other all the same; but grants for a short time begin and end when they should not. Set it.
    ClockOff {
        /// Whether it is ahead of theirs, or behind.
        ahead: bool,
        /// By how much.
        by: Duration,
    },
    /// The wall clock agrees with theirs again.
    ClockRight,
    /// A [replicated log](Mesh::log) that is open here has a leader, or another one. Of changes within a moment only the last may be told.
    Leader {
        /// The log's name.
        log: String,
        /// Who leads.
        leader: EntityId,
        /// In which term.
        term: u64,
    },
    /// A node keeps another log under the name of a [replicated one](Mesh::log) that is open here: they were founded apart, or one was
    /// recovered. They never mix, and each may go on confirming records. Choose one, and remove the copies of the other. Told once for each
    /// such node while the log is open.
    TwoLogs {
        /// The name.
        log: String,
        /// Who keeps the other one.
        node: EntityId,
    },
    /// How a [group](crate::daemon::Group) that this node keeps is doing, or a daemon with a [standby](crate::daemon::Standby) of which it is
    /// a member: told when it begins here, and at each change. Of changes within a moment only the last may be told.
    Health {
        /// The daemon's name.
        daemon: String,
        /// How it is doing now.
        health: Health,
    },
    /// So many events were dropped because this reader is too slow.
    Missed(u64),
}
