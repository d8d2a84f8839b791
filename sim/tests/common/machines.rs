//! Whole nodes, one on each machine, which a test tells one by one what to do.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_sdk::log::Status;
use net_sdk::{EntityId, Identity, Invite, Mesh, MeshBuilder, ReplicatedLog, ReplicatedLogBuilder, rt};
use net_sim::{LinkConfig, Sim, World, WorldConfig};

use super::{MS, secs};

pub fn identity(host: u32) -> Identity {
    Identity::from_seed(&[host as u8 + 1; 32])
}

pub fn id(host: u32) -> EntityId {
    identity(host).id()
}

/// What a task has found, once it has.
pub type Later<T> = Arc<Mutex<Option<T>>>;

pub struct Machines {
    pub world: World,
    /// What is set on the nodes that start from now on.
    pub tune: fn(MeshBuilder) -> MeshBuilder,
    zones: Vec<&'static str>,
    root: Option<u32>,
    invite: Option<Invite>,
    nodes: BTreeMap<u32, Mesh>,
    logs: BTreeMap<u32, Later<ReplicatedLog>>,
}

impl Machines {
    /// One for each zone, a millisecond apart; an empty one is none.
    pub fn new(zones: &[&'static str]) -> Self {
        Self::apart(zones, |_, _| MS)
    }

    /// With these delays between them.
    pub fn apart(zones: &[&'static str], delay: impl Fn(u32, u32) -> Duration) -> Self {
        Self::seeded(1, zones, delay)
    }

    /// The same with other chances.
    pub fn seeded(seed: u64, zones: &[&'static str], delay: impl Fn(u32, u32) -> Duration) -> Self {
        Self::within(Sim::new(seed).world(), zones, delay, None)
    }

    /// So many without a zone, in a mesh whose root has let each of them join.
    pub fn rooted(count: usize) -> Self {
        Self::under(99, count)
    }

    /// The same with the root that has this [`identity`].
    pub fn under(root: u32, count: usize) -> Self {
        let world = World::new(WorldConfig { right_clocks: true, ..Sim::new(1).config() });
        Self::within(world, &vec![""; count], |_, _| MS, Some(root))
    }

    fn within(
        mut world: World,
        zones: &[&'static str],
        delay: impl Fn(u32, u32) -> Duration,
        root: Option<u32>,
    ) -> Self {
        let hosts: Vec<u32> = zones.iter().map(|_| world.host()).collect();
        for (a, b) in hosts.iter().flat_map(|a| (0..*a).map(move |b| (b, *a))) {
            world.set_links(a, b, &LinkConfig::delay(delay(a, b)));
        }
        let (nodes, logs) = Default::default();
        let mut all = Self { world, tune: |it| it, zones: zones.into(), root, invite: None, nodes, logs };
        hosts.into_iter().for_each(|host| all.start(host));
        all
    }

    pub fn start(&mut self, host: u32) {
        let starting = self.begin_to_start(host);
        self.has_started(host, &starting);
    }

    pub fn begin_to_start(&mut self, host: u32) -> Later<Mesh> {
        let mut builder = (self.tune)(Mesh::builder()).dir("node").identity(identity(host));
        let root = self.root.map(identity);
        builder = match &self.invite {
            Some(invite) if host > 0 => builder.join(invite),
            Some(invite) => builder.mesh(invite.mesh.clone()),
            None => root.iter().fold(builder, |builder, root| builder.root(root)),
        };
        let zone = self.zones[host as usize];
        if !zone.is_empty() {
            builder = builder.bear(zone);
        }
        self.begin(host, async move {
            if let Some(root) = root {
                builder = builder.grant(&root.grant(id(host)).join().issue(rt::unix()).expect("it is short"));
            }
            builder.start().await.expect("it starts")
        })
    }

    /// Waits for that.
    pub fn has_started(&mut self, host: u32, starting: &Later<Mesh>) {
        let mesh = self.end(starting);
        self.invite.get_or_insert(mesh.invite());
        self.nodes.insert(host, mesh);
    }

    pub fn crash(&mut self, host: u32) {
        self.world.crash_host(host);
        self.nodes.remove(&host);
        self.logs.remove(&host);
    }

    pub fn node(&self, host: u32) -> Mesh {
        self.nodes[&host].clone()
    }

    /// Begins some work on a machine.
    pub fn begin<T: Send + 'static>(
        &mut self,
        host: u32,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Later<T> {
        self.begin_boxed(host, Box::pin(work))
    }

    /// Compiled for each type of result, and not for each caller.
    fn begin_boxed<T: Send + 'static>(
        &mut self,
        host: u32,
        work: Pin<Box<dyn Future<Output = T> + Send>>,
    ) -> Later<T> {
        let later = Later::default();
        let put = later.clone();
        self.world.start_task(host, |runtime| {
            rt::enter(runtime, async move {
                let found = work.await;
                *put.lock().unwrap() = Some(found);
            })
        });
        later
    }

    /// Waits for its end.
    #[track_caller]
    pub fn end<T>(&mut self, later: &Later<T>) -> T {
        self.world.eventually(secs(120), "the work ends", |_| later.lock().unwrap().is_some()).unwrap();
        later.lock().unwrap().take().expect("it has ended")
    }

    /// Both.
    #[track_caller]
    pub fn on<T: Send + 'static>(&mut self, host: u32, work: impl Future<Output = T> + Send + 'static) -> T {
        let later = self.begin_boxed(host, Box::pin(work));
        self.end(&later)
    }

    pub fn run_for(&mut self, time: Duration) {
        self.world.run_for(time).unwrap();
    }

    /// Begins to open the log `orders` on these machines.
    pub fn open(
        &mut self,
        hosts: impl IntoIterator<Item = u32>,
        how: impl Fn(ReplicatedLogBuilder) -> ReplicatedLogBuilder,
    ) {
        for host in hosts {
            let builder = how(self.node(host).log("orders"));
            let log = self.begin(host, async { builder.open().await.expect("it opens") });
            self.logs.insert(host, log);
        }
    }

    pub fn is_open(&self, host: u32) -> bool {
        self.logs[&host].lock().unwrap().is_some()
    }

    /// That log, once it is open.
    #[track_caller]
    pub fn log(&mut self, host: u32) -> ReplicatedLog {
        let later = self.logs[&host].clone();
        let log = self.end(&later);
        later.lock().unwrap().insert(log).clone()
    }

    #[track_caller]
    pub fn status(&mut self, host: u32) -> Status {
        let log = self.log(host);
        self.on(host, async move { log.status() })
    }

    /// Appends a record, and waits for its receipt.
    #[track_caller]
    pub fn append(&mut self, host: u32) -> u64 {
        let log = self.log(host);
        self.on(host, async move { log.append("one").expect("room").await.expect("it is committed") })
    }
}
