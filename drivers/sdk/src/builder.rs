//! How a mesh is configured and started.

use std::fmt;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use net_proto::authority::Grant;
use net_proto::codec::Wire as _;
use net_proto::entropy::Entropy;
use net_proto::identity::{
    EntityId, Identity, Incarnation, Invite, Mesh as MeshSecret, MeshId, MeshKey, Ticket,
};
use net_proto::lane::{Both, NoPlanes, Plane, USERS};
use net_proto::mesh::says::{self, MAX_NAME, MAX_NAMES};
use net_proto::mesh::{Command, MeshPlane, flood};
use net_proto::node::boot::BootError;
use net_proto::node::{Builtin, Config, Host, Node};
use net_proto::storage::Storage;
use net_proto::stream::Pool;
use net_proto::time::{Duration, nanos};
use net_shell::aead::Native;
use net_shell::driver::{self, Settings};
use net_shell::hub::{CallRoom, Planes};
use net_shell::keys::Exporting;
use net_shell::known::Shared;
use net_shell::qlog::Qlog;
use net_shell::runtime::{Bound, Runtime, UdpOptions};
use net_shell::storage::state::{Files, StateError};
use net_shell::trace::{Header, PlaneStart, Recorder};

use crate::busy::Busy;
use crate::hosts::Hosts;
use crate::lines::Lines;
use crate::member::Membership;
use crate::mesh::inviter::Inviter;
use crate::mesh::{Inner, Interests, Spot, Ties};
use crate::offers::{Offers, Sight, What};
use crate::places::{self, IntoPlace, Need, Place};
use crate::port::Port;
use crate::replicated::{copies, witness};
use crate::starting::Starting;
use crate::trace::{Tracer, Watch};
use crate::wary::Wary;
use crate::{Error, Mesh, Resident, Result, member, revoked, rt, subnets};

/// Decides whether a proven identity may connect.
pub type AcceptPolicy = Arc<dyn Fn(EntityId) -> bool + Send + Sync>;

type Tweak = Box<dyn FnOnce(&mut Config) + Send>;

/// Names to bear have so many bytes together: all that a node says of itself fits into one statement.
const NAMES: usize = 3_000;
/// Who invited this node is dialled again after this time, and after twice as long each further time,
const JOIN_AGAIN: Duration = Duration::from_secs(5);
/// up to this.
const JOIN_RARELY: Duration = Duration::from_secs(60);
/// The file of a state directory that holds the ports of the last run.
const PORTS: &str = "ports";
/// The one in which the mesh plane keeps whom it remembers.
const MEMBERS: &str = "net-members";
/// How often a node looks whether its machine has other addresses,
const LOOK_AROUND: Duration = Duration::from_secs(5);
/// and where the names lead by which others reach it.
const LOOK_UP: Duration = Duration::from_secs(60);

/// Configures a node of a mesh; [`MeshBuilder::start`] brings it up.
#[must_use]
#[derive(Default)]
pub struct MeshBuilder {
    addrs: Vec<SocketAddr>,
    seed: Option<[u8; 32]>,
    dir: Option<PathBuf>,
    mesh: Option<MeshSecret>,
    contact: Option<Ticket>,
    runtime: Option<Arc<dyn Runtime>>,
    advertise: Vec<Place>,
    udp: UdpOptions,
    /// It takes no part in finding nodes.
    alone: bool,
    member: Membership,
    /// Grants beside that by which it joins.
    shows: Vec<Grant>,
    /// Others do not hear of it.
    hidden: bool,
    tweaks: Vec<Tweak>,
    record: Option<PathBuf>,
    qlog: Option<PathBuf>,
    keys: Option<PathBuf>,
    tracer: Option<Arc<dyn Tracer>>,
    /// The first mistake; told by `start`, so that calls chain.
    mistake: Option<Error>,
}

impl fmt::Debug for MeshBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MeshBuilder").field("addrs", &self.addrs).finish_non_exhaustive()
    }
}

impl MeshBuilder {
    /// Binds these addresses too: `ip:port` text, a [`SocketAddr`], or several. Port 0 lets the
    /// system choose; with a [directory](MeshBuilder::dir) it is the port of the last run, if that is free. `[::]:port` is any
    /// address of either family, on one port, unless an IPv4 address is named beside it. Without a call: any IPv4 address, and any
    /// IPv6 address if the system has it, with port 0.
    pub fn bind(mut self, addrs: impl IntoAddrs) -> Self {
        match addrs.into_addrs() {
            Ok(addrs) => self.addrs.extend(addrs),
            Err(mistake) => _ = self.mistake.get_or_insert(mistake),
        }
        self
    }

    /// Who this node is. Without it: what the state directory holds, else a fresh identity.
    pub fn identity(self, identity: Identity) -> Self {
        self.seed(identity.seed())
    }

    /// The same by its 32-byte seed. Better with a directory ([`MeshBuilder::dir`]): without one the clock tells which
    /// life of the node this is, and if it was set back, peers take the node in only once they found that nobody
    /// answers as its last life, which takes up to a minute.
    pub fn seed(mut self, seed: [u8; 32]) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Keeps identity, mesh, ports and boot epoch in this directory (mode 0700, files 0600). One node at a
    /// time; a second one fails to start, and so does one that names another identity or another mesh than the
    /// directory holds: nothing of it is replaced.
    pub fn dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.dir = Some(dir.into());
        self
    }

    /// Joins the mesh of an invite and dials its sender in the background.
    ///
    /// In a mesh with a root [`Self::start`] waits until that sender has told what is guarded and revoked: for some round trips, for 3 s if
    /// it is away, and for a minute at most if it is slow. Streams of peers that came and went before it had told that are dropped: they may
    /// be of somebody who is revoked.
    pub fn join(mut self, invite: &Invite) -> Self {
        self.mesh = Some(invite.mesh.clone());
        self.contact = Some(invite.ticket.clone());
        self
    }

    /// Joins a mesh by its id and key. Without this, an invite, or a mesh in the state directory,
    /// the node founds a new mesh with a fresh random key.
    pub fn mesh(mut self, mesh: MeshSecret) -> Self {
        self.mesh = Some(mesh);
        self
    }

    /// Founds a mesh that belongs to this identity, its root: then joining takes a [grant](Identity::grant) of it, and so does
    /// bearing a name. This node gets its own. The key is not kept: without it the node goes on as before, and who has it grants and
    /// [revokes](Mesh::revoke) on any machine.
    pub fn root(mut self, root: &Identity) -> Self {
        self.member.root = Some(root.clone());
        self
    }

    /// What the root of the mesh granted to this node. With a [directory](MeshBuilder::dir) it is kept, until another one
    /// is given.
    pub fn grant(mut self, grant: &Grant) -> Self {
        self.member.grant = Some(grant.clone());
        self
    }

    /// Shows a grant to all peers from the start, as [`Mesh::show`] does later: for rights beside that to join. May be repeated.
    pub fn show(mut self, grant: &Grant) -> Self {
        self.shows.push(grant.clone());
        self
    }

    /// Takes part beside the node of a state directory, which may run: as another node, in the mesh of that one unless a mesh is named. Where the
    /// mesh has a root, it is let in by the [grant](MeshBuilder::grant) of that one, which has to say that it may be [passed
    /// on](crate::Granting::hops), and takes no other. It is there for as long as that one: when the other node gets a new grant, it does within a minute.
    /// It also has the rights of the shorter grants that the other node was [told](Mesh::grant) before this one starts, if they may be passed
    /// on, each for as long as it holds or is renewed. These are up to five of the grants that it can [show](Mesh::show).
    pub fn beside(mut self, resident: &Resident) -> Self {
        self.member.host = Some(resident.clone());
        self
    }

    /// Bears a name, of 1 to 64 bytes: a tenant, a region, a role. Others find it by `pred!(bears("acme"))`, and tags can be kept to
    /// those who bear a name. In a mesh with a root the grant has to give it; without one any node bears what it likes. At
    /// most 64 names, with 3,000 bytes in all; it takes part in finding nodes for this ([`MeshBuilder::discover`]).
    pub fn bear(mut self, name: &str) -> Self {
        let (count, bytes) =
            self.member.names.iter().fold((1, name.len()), |(n, all), name| (n + 1, all + name.len()));
        if !(1..=MAX_NAME).contains(&name.len()) || count > MAX_NAMES || bytes > NAMES {
            let why = format!(
                "`{name}` is no name to bear: 1 to {MAX_NAME} bytes are one, and {MAX_NAMES} the most, with {NAMES} bytes in all"
            );
            self.mistake.get_or_insert(Error::Config(why));
        }
        self.member.names.push(name.into());
        self
    }

    /// Takes part in one subnet only, for meshes of more than about 10,000 nodes. `name` is `@eu`, or a name below it such as `@eu/plant`; the
    /// node [bears](MeshBuilder::bear) it. It hears from nodes in `@eu`, and from those that name no subnet and so are in all.
    /// Channels, calls and [`Mesh::watch_nodes`] reach the others through gateways, and so does [`Mesh::find_everywhere`].
    ///
    /// May be repeated: a node in several subnets is a gateway between them. All names that it bears and that begin with `@` count, for up to 8
    /// subnets. Join with an invite from a node of the same subnet, or from a gateway to it.
    pub fn subnet(mut self, name: &str) -> Self {
        if says::subnet(name).is_none() {
            let why = format!("`{name}` is no subnet: these are names like `@eu` or `@eu/plant`");
            self.mistake.get_or_insert(Error::Config(why));
        }
        self.member.apart = true;
        self.bear(name)
    }

    /// Runs on this runtime. Without it: the one that [`MeshBuilder::start`] is called in, or smol
    /// if that feature is on and nothing else is running.
    pub fn runtime(mut self, runtime: Arc<dyn Runtime>) -> Self {
        self.runtime = Some(runtime);
        self
    }

    /// Where others reach this node, for tickets: behind a NAT, or to choose among several. An address, or `name:port` for a host
    /// whose address changes: whoever dials looks the name up. This node does so as well, once a minute, because the mesh only
    /// carries addresses.
    ///
    /// Without it tickets name the bound addresses; where any address is bound, those that this machine has, also when they
    /// change ([`Mesh::network_changed`]): that of the default route first, none of the loopback, of links or of bridges to containers. At most 8
    /// stand in a ticket.
    pub fn advertise(mut self, at: impl IntoPlace) -> Self {
        match at.into_place() {
            Ok(place) => self.advertise.push(place),
            Err(mistake) => _ = self.mistake.get_or_insert(mistake),
        }
        self
    }

    /// What a stream may have queued beyond what was delivered, in bytes; 1 MiB without it.
    pub fn send_buffer(self, bytes: u64) -> Self {
        self.config(move |c| c.session.streams.send_buffer = bytes)
    }

    /// First receive window of a stream, in bytes; 8 KiB without it. It grows while the stream is read, up to
    /// 4 MiB. Sixteen of them are reserved for each peer.
    pub fn stream_window(self, bytes: u64) -> Self {
        self.config(move |c| {
            c.session.streams.window = bytes;
            c.session.streams.max_stream_window = c.session.streams.max_stream_window.max(bytes);
        })
    }

    /// Whether to set and read ECN bits; on without it.
    pub fn ecn(mut self, on: bool) -> Self {
        self.udp.ecn = on;
        self.config(move |c| c.session.paths.ecn = on)
    }

    /// Whether to send several datagrams with one system call where the system can; on without it.
    pub fn gso(mut self, on: bool) -> Self {
        self.udp.gso = on;
        self
    }

    /// Largest datagram to try, in bytes, 548 to 65,000; 1,452 without it. None is larger.
    pub fn max_datagram(self, bytes: u16) -> Self {
        self.config(move |c| c.session.paths.max_size = bytes)
    }

    /// Whether this node finds others by what they can do, and is found ([`Mesh::find_nodes`]); on without it. On: it hears of
    /// all nodes of the mesh that have it on, and keeps links to about nine of them, which are then never at rest. Off: it
    /// knows only whom it is connected to. In a mesh with a [root](MeshBuilder::root) it hears of the others all the same, as it has to
    /// know who was revoked, unless nobody may connect to it either ([`MeshBuilder::accept`]): then it goes by the time for which
    /// grants hold.
    pub fn discover(mut self, on: bool) -> Self {
        self.alone = !on;
        self
    }

    /// Whether others may connect; on without it. A node to which nobody may connect finds others, and is not found.
    pub fn accept(mut self, on: bool) -> Self {
        self.hidden = !on;
        if on { self.config(|c| c.accept = None) } else { self.accept_if(|_| false) }
    }

    /// Who may connect. Called in the driver's task once the identity is proven: it must not block.
    /// A panic counts as no.
    pub fn accept_if(self, policy: impl Fn(EntityId) -> bool + Send + Sync + 'static) -> Self {
        let policy: AcceptPolicy = Arc::new(policy);
        self.config(move |c| {
            c.accept = Some(Arc::new(move |id: &EntityId| {
                let call = std::panic::AssertUnwindSafe(|| policy(*id));
                std::panic::catch_unwind(call).unwrap_or(false)
            }));
        })
    }

    /// Whether this node passes on what its peers have for each other; on without it. It sees sizes and times of that, and who
    /// speaks with whom; nothing else.
    pub fn relay(self, on: bool) -> Self {
        self.config(move |c| c.relay = on)
    }

    /// Changes the node's settings directly, after the other methods' values.
    pub fn config(mut self, tweak: impl FnOnce(&mut Config) + Send + 'static) -> Self {
        self.tweaks.push(Box::new(tweak));
        self
    }

    /// Records every step of the node to a new file, for `net replay` and [`net_shell::trace`]. For
    /// finding faults: it writes in the driver's task and slows it, and grows with all that arrives.
    ///
    /// **The file holds every secret of the node**, its identity, mesh keys and messages; its mode is
    /// 0600. A file that exists is not overwritten: [`Error::Observe`].
    pub fn record(mut self, path: impl Into<PathBuf>) -> Self {
        self.record = Some(path.into());
        self
    }

    /// Writes what the node does to a new file, as qlog, for tools that draw connections
    /// (`docs/OBSERVABILITY.md`). It writes in the driver's task and slows it, about a hundred bytes a packet.
    /// No keys and no messages are in it, but addresses, identities, labels and sizes: its mode is 0600. A
    /// file that exists is not overwritten: [`Error::Observe`].
    pub fn qlog(mut self, path: impl Into<PathBuf>) -> Self {
        self.qlog = Some(path.into());
        self
    }

    /// Writes the key of every packet to a new file, so that a capture can be decrypted.
    ///
    /// **This ends the secrecy of everything that the node says and hears**, towards whoever gets the file
    /// and a capture, now or later: forward secrecy is void. For finding faults, on nodes without real
    /// secrets. It is never on unless this is called, and a warning is logged at the start. The file's mode
    /// is 0600; one that exists is not overwritten: [`Error::Observe`]. The form is in [`net_shell::keys`].
    pub fn export_keys(mut self, path: impl Into<PathBuf>) -> Self {
        self.keys = Some(path.into());
        self
    }

    /// Joins the spans of calls with the traces of the application's own tracer, such as OpenTelemetry's. Without it their
    /// ids are in the spans' fields.
    pub fn tracer(mut self, tracer: impl Tracer) -> Self {
        self.tracer = Some(Arc::new(tracer));
        self
    }

    /// Starts the node.
    ///
    /// `Ok`: the sockets are bound, the state directory is locked and its boot epoch durable, and the
    /// node goes by the guards and revocations that it kept there, if they can be read, and by those
    /// that the sender of its [invite](Self::join) knows, unless that is away: in a mesh with a root it waits for those, a minute at most. It
    /// does not say that any peer was reached. Dropped half-way, nothing runs; an epoch may be used
    /// up, which does no harm.
    pub async fn start(self) -> Result<Mesh> {
        Ok(Box::pin(self.start_with(|_| NoPlanes)).await?.0)
    }

    /// Starts the node with planes of your own beside Net's: one machine, or several composed by `net_proto::planes!`, with
    /// kinds from 32 to 63. They run in the driver's task. The ports that come with the mesh are how the application reaches them; they do
    /// not keep the mesh alive.
    ///
    /// `Ok` as in [`MeshBuilder::start`]. Planes that store need [`MeshBuilder::dir`].
    pub async fn start_with<P>(
        mut self,
        planes: impl FnOnce(PlaneStart) -> P,
    ) -> Result<(Mesh, Arc<Planes<P>>)>
    where
        P: Plane<Cmd: Send, Event: Send> + Send + 'static,
    {
        if let Some(mistake) = self.mistake.take() {
            return Err(mistake);
        }
        let subnets = self.member.subnets()?;
        let runtime = self.runtime.take().or_else(rt::current).ok_or(Error::NoRuntime)?;
        let entropy = runtime.entropy();
        let mut fresh = Entropy::new(&entropy, "sdk start");
        let wall = runtime.wall();
        let floor = nanos(wall.unix) / 1000;
        let root = self.member.root.as_ref().map(Identity::id);
        if let Some(host) = &self.member.host {
            let mesh = self.mesh.take().or_else(|| host.mesh().cloned());
            let none =
                || Error::Config("no mesh was named, and the node of that directory is in none".into());
            self.mesh = Some(mesh.ok_or_else(none)?);
        }
        let hosts = Hosts::new(self.dir.clone());
        let (mut storage, seed, mesh, is_new, incarnation) = match self.dir.take() {
            Some(dir) => {
                let mut storage = runtime
                    .storage(&dir)
                    .map_err(|e| StateError::Open(dir.display().to_string(), e.to_string()))?;
                let restored =
                    restore(&mut *storage, self.seed, (self.mesh.take(), root), floor, &mut fresh).await;
                let (seed, (mesh, is_new), incarnation) = restored.map_err(|why| match why {
                    Error::State(StateError::Boot(BootError::InUse)) => {
                        StateError::InUse(dir.display().to_string()).into()
                    }
                    why => why,
                })?;
                (Some(storage), seed, mesh, is_new, incarnation)
            }
            None => {
                let seed = self.seed.unwrap_or_else(|| fresh.array());
                let mesh = self.mesh.take().unwrap_or_else(|| found(&mut fresh, root));
                (None, seed, mesh, false, Incarnation { epoch: floor, random: fresh.u64() })
            }
        };
        let identity = Identity::from_seed(&seed);
        let entity = identity.id();
        let grant = self.member.settle(&mesh.id, entity, wall.unix, storage.as_mut()).await?;
        if let Some(storage) = storage.as_mut().filter(|_| !is_new && mesh.id.root().is_some()) {
            crate::member::check_revoked(&mut Files::new(&mut **storage)).await?;
        }
        // Now that it may join: a directory belongs to one mesh.
        if let Some(storage) = storage.as_mut().filter(|_| is_new) {
            Files::new(&mut **storage).save("mesh", &[mesh.id.0, mesh.key.0].concat()).await?;
        }

        let mut config = Config::new(identity, mesh.clone(), incarnation);
        config.grant = grant;
        config.ciphers = Arc::new(Native::new());
        for tweak in std::mem::take(&mut self.tweaks) {
            tweak(&mut config);
        }
        // Whoever lets others in has to know who was revoked.
        let hears = !self.alone || mesh.id.root().is_some() && !self.hidden;
        let longest = config.session.streams.checked(Pool::kept(config.window_pool)).max_message;
        if hears && longest < flood::LONGEST as u64 {
            return Err(Error::Config(format!(
                "`max_message` is {longest} bytes, and what nodes tell each other of the mesh has up to {}: allow that, or take no part in it, \
                 with `discover(false)` and in a mesh with a root also `accept(false)`",
                flood::LONGEST
            )));
        }
        let returns = match &mut storage {
            Some(storage) => matches!(Files::new(&mut **storage).read(MEMBERS).await, Ok(Some(_))),
            None => false,
        };
        // Where the system may choose them, the ports of the last run are the best: invites lead there, and after a loss of power
        // nodes know nothing else of each other. Nobody dials who is hidden.
        let mut files = storage.as_mut().filter(|_| !self.hidden).map(|storage| Files::new(&mut **storage));
        let last = match &mut files {
            Some(files) => last_ports(files).await?,
            None => Vec::new(),
        };
        let (sockets, ports) = self.bind_all(&*runtime, &last)?;
        if let Some(files) = files.as_mut().filter(|_| ports != last) {
            files.save(PORTS, &ports.iter().flat_map(|port| port.to_le_bytes()).collect::<Vec<_>>()).await?;
        }
        let (node_seed, at) = (fresh.array(), runtime.now());
        let header = Header::new::<P>(node_seed, at, &config);
        // After what may fail: a file of a node that never was would be in the way.
        let recorder = match self.record.take() {
            None => None,
            Some(path) => {
                let mut recorder = Recorder::create(&path, &header)
                    .map_err(|e| Error::Observe { path, source: e.into() })?;
                recorder.watch_policy(&mut config);
                Some(recorder)
            }
        };
        let qlog = match self.qlog.take() {
            None => None,
            Some(path) => Some(
                Qlog::create(&path, entity, at, wall.unix)
                    .map_err(|e| Error::Observe { path, source: e.into() })?,
            ),
        };
        if let Some(path) = self.keys.take() {
            let exporting = Exporting::create(&path, config.ciphers.clone())
                .map_err(|e| Error::Observe { path, source: e.into() })?;
            config.ciphers = Arc::new(exporting);
        }
        let has_dir = storage.is_some();
        let (directory, storage) = storage.map(Starting::new).unzip();
        let settings = Settings { storage, recorder, qlog };
        let (known, writer) = Shared::new(entity);
        let (relays, grant) = (config.relay, config.grant.clone());
        let held = Grant::decode_exact(&grant).ok();
        let ours = Builtin::of(&config, writer);
        let node = Node::new(config, node_seed, at).map_err(|e| Error::Config(e.to_string()))?;
        let bound: Vec<SocketAddr> = sockets.iter().map(|(tx, _)| tx.local_addr()).collect();
        let spot = Spot::new(entity, std::mem::take(&mut self.advertise), &bound);

        let planes = Both::new(ours, planes(header.planes()));
        let planes = planes.map_err(|kind| {
            Error::Config(format!("planes of applications have kinds from {USERS} to 63, and one has {kind}"))
        })?;
        let (hub, builtin, ports) = driver::start(&runtime, Host::new(node, planes), sockets, settings);
        let (joining, joined) = async_channel::bounded::<()>(1);
        let addresses = spot.addresses();
        let port = Port::<MeshPlane>::new(&builtin);
        let discovers = !self.alone;
        let zone = self.member.names.iter().find(|name| name.starts_with('@')).cloned().unwrap_or_default();
        if hears {
            let (bound, closed, lasts) = (bound.clone(), self.hidden, has_dir);
            let hidden = closed || self.alone;
            let (names, apart) = (std::mem::take(&mut self.member.names), self.member.apart);
            port.tell(Command::Join { bound, addresses, relays, hidden, closed, names, apart, lasts, grant });
        }
        let sight = Sight::new(&mesh.id);
        let inviter = self.contact.as_ref().map(|contact| contact.entity);
        let inviter = inviter.filter(|id| *id != entity && hears).map(Inviter::new);
        let inner = Inner {
            hub,
            offers: Offers::new(port.clone(), What::Calls, &sight),
            busy: Busy::new(port.clone(), known.clone(), runtime.clone(), &sight),
            keeps: Offers::new(port.clone(), What::Events, &sight),
            replicas: Offers::new(port.clone(), What::Replicas, &sight),
            logs: Mutex::default(),
            opening: Mutex::default(),
            unrestored: Mutex::default(),
            operated: OnceLock::new(),
            witness: OnceLock::new(),
            founders: Mutex::default(),
            refusals: Mutex::default(),
            ties: Ties::default(),
            zone,
            wary: Wary::new(port.clone(), &sight),
            channels: Offers::new(port, What::Channels, &sight),
            lines: Lines::default(),
            sight,
            known,
            runtime: runtime.clone(),
            bound,
            entity,
            spot: Mutex::new(spot),
            secret: mesh,
            grant: held,
            builtin,
            servers: Mutex::default(),
            calls: CallRoom::default(),
            joined,
            inviter,
            caught_up: OnceLock::new(),
            hears: discovers.then(|| runtime.now()),
            returns,
            hidden: self.hidden || self.alone,
            watch: Arc::new(Watch {
                runtime: runtime.clone(),
                tracer: self.tracer.take(),
                #[cfg(feature = "metrics")]
                figures: Arc::new(crate::metrics::CallFigures::new(entity, runtime.clone())),
            }),
            tells: OnceLock::new(),
            shows: AtomicBool::new(false),
            first_use: async_lock::Semaphore::new(1),
            tells_rights: OnceLock::new(),
            tells_refusals: OnceLock::new(),
            subnets,
            interests: Interests::default(),
            hosts,
            daemons: crate::Roster::new(Identity::from_seed(&seed), incarnation.random),
            gateway: OnceLock::new(),
        };
        let mesh = Mesh { inner: Arc::new(inner) };
        // Dropped before the mesh, whose end wakes the driver.
        let starting = directory;
        for grant in &self.shows {
            mesh.show(grant).await?;
        }
        let mut by_directory = None;
        if mesh.mesh_id().root().is_some() {
            if has_dir {
                // The answer comes when the node goes by what it kept: nothing is to be offered before.
                _ = mesh.may(entity, crate::Right::Join, "").await?;
                by_directory = Some(mesh.members_at(runtime.now()).await?);
            }
            revoked::tell(&mesh).await?;
            mesh.tell_rights().await?;
        }
        if has_dir {
            copies::announce(&mesh).await;
            witness::serve(&mesh).await?;
        }
        if mesh.inner.subnets.len() > 1 && discovers && !self.hidden {
            _ = mesh.inner.gateway.set(subnets::answer(&mesh).await?);
        }
        if let Some((host, grant)) = self.member.host.take().zip(mesh.inner.grant.as_ref()) {
            let mut shared = member::Shared::default();
            member::share(&host, &mesh, grant, &mut shared).await;
            let stay = member::stay(host, Arc::downgrade(&mesh.inner), grant.clone(), shared);
            rt::spawn_on(runtime.clone(), stay);
        }
        if let Some(contact) = self.contact.take().filter(|contact| contact.entity != entity) {
            let node = Arc::downgrade(&mesh.inner);
            mesh.inner.inviter.iter().for_each(|inviter| inviter.begin(runtime.now()));
            let join = join(node, runtime.clone(), contact, discovers, joining);
            runtime.spawn("net join", Box::pin(join));
        }
        if discovers && (mesh.inner.is_anywhere() || !mesh.inner.names().is_empty()) {
            runtime.spawn("net addresses", Box::pin(follow(Arc::downgrade(&mesh.inner), runtime.clone())));
        }
        if mesh.mesh_id().root().is_some() {
            mesh.catch_up().await?;
        }
        if let Some(then) = by_directory {
            // Unless the sender of its invite has told it more.
            _ = mesh.inner.caught_up.set(then);
        }
        starting.into_iter().for_each(Starting::succeed);
        Ok((mesh, ports))
    }

    /// Binds what was asked for. Where the system may choose a port, it is that of the `last` run, if it is free. Answers with
    /// the ports for the next run, too: one for each address that was to be bound.
    fn bind_all(&self, runtime: &dyn Runtime, last: &[u16]) -> Result<(Vec<Bound>, Vec<u16>)> {
        if self.addrs.len() > usize::from(u8::MAX) {
            return Err(Error::Config(format!("{} addresses to bind, at most 255", self.addrs.len())));
        }
        let (mut sockets, mut ports) = (Vec::<Bound>::new(), Vec::new());
        for (at, (mut addr, need)) in places::to_bind(&self.addrs).into_iter().enumerate() {
            let (chosen, before) = (addr.port() > 0, last.get(at).copied().unwrap_or(0));
            if !chosen {
                // Both families on one port, if it is free.
                let twin = sockets.first().filter(|_| need == Need::Family);
                let twin = twin.map(|(tx, _)| tx.local_addr().port());
                addr.set_port(twin.unwrap_or(before));
            }
            let mut bound = runtime.bind(addr, &self.udp);
            if !chosen && addr.port() > 0 && bound.is_err() {
                addr.set_port(0);
                bound = runtime.bind(addr, &self.udp);
            }
            ports.push(bound.as_ref().map_or(before, |(tx, _)| tx.local_addr().port()));
            match bound {
                Ok(socket) => sockets.push(socket),
                // Not every system has both families.
                Err(_) if need == Need::IfThere => {}
                Err(e) if need == Need::Family && e.kind() != ErrorKind::AddrInUse => {}
                Err(e) => return Err(Error::Bind { addr, source: e.into() }),
            }
        }
        Ok((sockets, ports))
    }
}

/// The ports that the last run of a directory had, as [`MeshBuilder::bind_all`] answers them.
async fn last_ports(files: &mut Files<'_>) -> Result<Vec<u16>> {
    let held = match files.load(PORTS).await {
        // Others do as well.
        Err(StateError::Damaged(_)) => None,
        held => held?,
    };
    let (ports, _) = held.as_deref().unwrap_or_default().as_chunks::<2>();
    Ok(ports.iter().map(|port| u16::from_le_bytes(*port)).collect())
}

/// Dials the sender of an invite until it is reached, or the mesh tells of it: those that joined by this node meanwhile are no link
/// to the others. A node that finds others goes on whenever it has no link to any of them.
/// `joining` is dropped after the first time: the sender may be down, and the mesh is up all the same.
async fn join(
    node: Weak<Inner>,
    runtime: Arc<dyn Runtime>,
    contact: Ticket,
    discovers: bool,
    joining: async_channel::Sender<()>,
) {
    let (mut joining, mut pause, mut met) = (Some(joining), JOIN_AGAIN, false);
    loop {
        // What waits here does not keep the node alive.
        let Some(dial) = node.upgrade().map(|node| node.dial(&contact)) else { return };
        match dial.await {
            Ok(_) if !discovers => return,
            Ok(_) => met = true,
            Err(Error::Shutdown) => return,
            Err(error) => tracing::info!(%error, "the sender of the invite was not reached"),
        }
        joining.take();
        loop {
            rt::sleep_until(&*runtime, runtime.now() + pause).await;
            pause = JOIN_RARELY.min(pause * 2);
            let Some(node) = node.upgrade() else { return };
            met |= node.known.read(|known| known.node(&contact.entity).is_some());
            if !discovers || !met || node.known.read(|known| known.routes.is_alone()) {
                break;
            }
            pause = JOIN_AGAIN;
        }
    }
}

/// Notices when this machine gets other addresses, as a laptop in another network does, or when the names by which others reach
/// it lead elsewhere.
async fn follow(node: Weak<Inner>, runtime: Arc<dyn Runtime>) {
    let (mut timer, mut look_up) = (runtime.timer(), runtime.now());
    loop {
        let Some(names) = node.upgrade().map(|node| node.names()) else { return };
        if !names.is_empty() && look_up <= runtime.now() {
            let found = places::look_up(&*runtime, names).await.unwrap_or_default();
            look_up = runtime.now() + LOOK_UP;
            if let Some(node) = node.upgrade() {
                node.is_named(found);
            }
        }
        let until = runtime.now() + LOOK_AROUND;
        poll_fn(|cx| timer.poll(cx, Some(until))).await;
        match node.upgrade() {
            Some(node) => node.look_around(),
            None => return,
        }
    }
}

fn found(fresh: &mut Entropy, root: Option<EntityId>) -> MeshSecret {
    let id = root.map_or_else(|| MeshId::rootless(|| fresh.array()), |root| MeshId(root.0));
    MeshSecret { id, key: MeshKey(fresh.array()) }
}

/// The mesh of a state directory.
pub(crate) async fn held_mesh(files: &mut Files<'_>) -> Result<Option<MeshSecret>> {
    let Some(held) = files.load("mesh").await? else { return Ok(None) };
    let held: [u8; 64] = held.try_into().map_err(|_| StateError::Damaged("mesh".into()))?;
    let (mut id, mut key) = ([0; 32], [0; 32]);
    id.copy_from_slice(&held[..32]);
    key.copy_from_slice(&held[32..]);
    Ok(Some(MeshSecret { id: MeshId(id), key: MeshKey(key) }))
}

/// Reads the state directory, and writes what it lacks; the mesh is for the caller to write, once the node may join it.
pub(crate) async fn restore(
    storage: &mut dyn Storage,
    seed: Option<[u8; 32]>,
    (mesh, root): (Option<MeshSecret>, Option<EntityId>),
    floor: u64,
    fresh: &mut Entropy,
) -> Result<([u8; 32], (MeshSecret, bool), Incarnation)> {
    let mut files = Files::new(storage);
    // First: it locks the directory.
    let incarnation = files.boot(floor, fresh.u64()).await?;
    let seed = match files.load("identity").await? {
        Some(held) => {
            let held: [u8; 32] = held.try_into().map_err(|_| StateError::Damaged("identity".into()))?;
            if seed.is_some_and(|seed| seed != held) {
                return Err(StateError::OtherIdentity.into());
            }
            held
        }
        None => {
            let seed = seed.unwrap_or_else(|| fresh.array());
            files.save("identity", &seed).await?;
            seed
        }
    };
    let held = held_mesh(&mut files).await?;
    let mesh = match (mesh, held) {
        (None, Some(held)) if root.is_none_or(|root| held.id.0 == root.0) => (held, false),
        (Some(mesh), Some(held)) if mesh == held => (held, false),
        // Its key may stand nowhere else, and invites to it would be dead.
        (_, Some(_)) => return Err(StateError::OtherMesh.into()),
        (mesh, None) => (mesh.unwrap_or_else(|| found(fresh, root)), true),
    };
    Ok((seed, mesh, incarnation))
}

/// What [`MeshBuilder::bind`] takes.
pub trait IntoAddrs {
    /// The addresses, or why not.
    fn into_addrs(self) -> Result<Vec<SocketAddr>>;
}

impl IntoAddrs for SocketAddr {
    fn into_addrs(self) -> Result<Vec<SocketAddr>> {
        Ok(vec![self])
    }
}

impl IntoAddrs for &str {
    fn into_addrs(self) -> Result<Vec<SocketAddr>> {
        self.parse().map(|addr| vec![addr]).map_err(|_| Error::BadAddress(self.into()))
    }
}

impl IntoAddrs for &String {
    fn into_addrs(self) -> Result<Vec<SocketAddr>> {
        self.as_str().into_addrs()
    }
}

impl IntoAddrs for &[SocketAddr] {
    fn into_addrs(self) -> Result<Vec<SocketAddr>> {
        Ok(self.to_vec())
    }
}

impl IntoAddrs for Vec<SocketAddr> {
    fn into_addrs(self) -> Result<Vec<SocketAddr>> {
        Ok(self)
    }
}

/// What [`Mesh::connect`] takes: a ticket, an invite, the text of a ticket, or an id alone.
pub trait IntoTicket {
    /// The ticket, or why not.
    fn into_ticket(self) -> Result<Ticket>;
}

impl IntoTicket for Ticket {
    fn into_ticket(self) -> Result<Ticket> {
        Ok(self)
    }
}

impl IntoTicket for &Ticket {
    fn into_ticket(self) -> Result<Ticket> {
        Ok(self.clone())
    }
}

/// Without an address: through the peers of this node.
impl IntoTicket for EntityId {
    fn into_ticket(self) -> Result<Ticket> {
        Ok(places::by_id(self))
    }
}

impl IntoTicket for &Invite {
    fn into_ticket(self) -> Result<Ticket> {
        Ok(self.ticket.clone())
    }
}

impl IntoTicket for &str {
    fn into_ticket(self) -> Result<Ticket> {
        Ok(self.parse()?)
    }
}

impl IntoTicket for &String {
    fn into_ticket(self) -> Result<Ticket> {
        self.as_str().into_ticket()
    }
}
