//! A daemon acts with the rights of its host, and gains nothing by that for whose it is.

use std::time::Duration;

use net_sdk::daemon::{About, Cx, Daemon, DaemonError, DaemonId, Event, Failure as Unmoved, Host, Refusal};
use net_sdk::{Channel, Grant, Guard, Identity, Mesh, No, Right, rt};
use net_sim::{Failure, Sim, World, WorldConfig, check, ensure};
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id, identity};
use crate::common::script::on;
use crate::common::secs;

const PUBLISHER: u32 = 0;
const HOST: u32 = 1;
const CREATOR: u32 = 2;

/// Counts what is published.
#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0 += u64::from(matches!(event, Event::Published(_)));
        cx.answer(&self.0);
    }
}

fn root() -> Identity {
    identity(9)
}

/// A mesh whose root guards reading `plant/*`, in which a host runs a daemon that reads it.
struct Plant {
    world: World,
    /// The machine of each node.
    places: [u32; 3],
    publisher: Mesh,
    channel: Channel,
}

impl Plant {
    fn new(s: Sim) -> Result<Self, Failure> {
        let mut world = World::new(WorldConfig { right_clocks: true, ..s.config() });
        let places = [(); 3].map(|()| world.spawn_task(|_| std::future::pending()));
        let (publisher, channel) = on(&mut world, places[0], "it publishes", async {
            let grant = root().grant(id(PUBLISHER)).join().read("plant/*").issue(rt::unix()).unwrap();
            let builder = Mesh::builder().root(&root()).identity(identity(PUBLISHER)).grant(&grant);
            let mesh = builder.dir("node").start().await.unwrap();
            mesh.guard_all(&root(), "plant/*", Guard::new([Right::Read])).await.unwrap();
            let channel = mesh.channel("plant/*").open().await.unwrap();
            (mesh, channel)
        })?;
        Ok(Self { world, places, publisher, channel })
    }

    fn on<T: Send + 'static>(
        &mut self,
        node: u32,
        step: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Failure> {
        on(&mut self.world, self.places[node as usize], "a step ends", step)
    }

    fn crash(&mut self, node: u32) {
        self.world.crash_host(self.places[node as usize]);
    }

    fn host(&mut self) -> Result<Host, Failure> {
        let builder = Mesh::builder().identity(identity(HOST)).dir("node").join(&self.publisher.invite());
        self.on(HOST, async move {
            let grant = root().grant(id(HOST)).join().read("plant/*").issue(rt::unix()).unwrap();
            let mesh = builder.grant(&grant).start().await.unwrap();
            let host = mesh.hosts::<Count>().await.unwrap();
            rt::sleep(secs(5)).await;
            host
        })
    }

    /// It may read for so long, by a grant that only its peers see. The host is one.
    fn creator(&mut self, ttl: Duration) -> Result<(Mesh, Grant), Failure> {
        let builder = Mesh::builder().identity(identity(CREATOR)).dir("node").join(&self.publisher.invite());
        self.on(CREATOR, async move {
            let joins = root().grant(id(CREATOR)).join().issue(rt::unix()).unwrap();
            let reads = root().grant(id(CREATOR)).read("plant/*").ttl(ttl).issue(rt::unix()).unwrap();
            let mesh = builder.grant(&joins).show(&reads).start().await.unwrap();
            rt::sleep(secs(5)).await;
            let _host = mesh.connect(id(HOST)).await.unwrap();
            rt::sleep(secs(5)).await;
            (mesh, reads)
        })
    }

    /// The creator brings the daemon, and is gone.
    fn bring(&mut self, ttl: Duration) -> Result<(DaemonId, Grant), Failure> {
        let (mesh, reads) = self.creator(ttl)?;
        let like = mesh.host::<Count>("count").reads("plant/*").serves().durable();
        let daemon = self.on(CREATOR, async move { like.spawn_on(id(HOST)).await.unwrap().id() })?;
        self.crash(CREATOR);
        Ok((daemon, reads))
    }

    /// Publishes one event. What a node says of its daemon some time later.
    fn publish(&mut self, host: u32) -> Result<About, Failure> {
        let (mesh, channel) = (self.publisher.clone(), self.channel.clone());
        self.on(PUBLISHER, async move {
            channel.publish("plant/7", &7).unwrap();
            rt::sleep(secs(10)).await;
            mesh.daemons_of(id(host)).await.unwrap().pop().expect("it has the daemon")
        })
    }

    fn count(&mut self, daemon: DaemonId) -> Result<Result<u64, DaemonError>, Failure> {
        let daemon = self.publisher.daemon(daemon);
        self.on(PUBLISHER, async move { daemon.call::<u64>(&()).await })
    }
}

fn is_halted(about: &About, why: No) -> bool {
    let halt = about.halt.as_ref().map(|it| (it.patron, it.right, it.name.as_str(), it.why));
    halt == Some((id(CREATOR), Right::Read, "plant/*", why))
}

#[test]
fn a_daemon_is_halted_while_its_creator_is_revoked_also_after_a_restart() {
    check("a_daemon_is_halted_while_its_creator_is_revoked_also_after_a_restart", 1, |s: Sim| {
        let mut all = Plant::new(s)?;
        let _first = all.host()?;
        let (daemon, reads) = all.bring(secs(3600))?;
        all.crash(HOST);
        let _second = all.host()?;
        let (before, count) = (all.publish(HOST)?, all.count(daemon)?);
        ensure(&all.world, before.halt.is_none() && count == Ok(1), || format!("{before:?}, {count:?}"))?;

        let mesh = all.publisher.clone();
        let events = all.on(PUBLISHER, async move {
            mesh.revoke_grant(&root(), &reads).await.map(drop).unwrap();
            rt::sleep(secs(5)).await;
            mesh.daemons_of(id(HOST)).await.unwrap()[0].events
        })?;
        let about = all.publish(HOST)?;
        ensure(&all.world, is_halted(&about, No::Revoked) && about.events == events, || {
            format!("{about:?}")
        })?;
        all.crash(HOST);
        let _third = all.host()?;
        let about = all.publish(HOST)?;
        ensure(&all.world, is_halted(&about, No::Revoked) && about.events == 0, || format!("{about:?}"))?;

        let _creator = all.creator(secs(3600))?;
        let (after, count) = (all.publish(HOST)?, all.count(daemon)?);
        ensure(&all.world, after.halt.is_none() && count == Ok(4), || format!("{after:?}, {count:?}"))
    });
}

#[test]
fn a_daemon_is_halted_on_a_later_host_when_the_grant_of_its_creator_is_over() {
    check("a_daemon_is_halted_on_a_later_host_when_the_grant_of_its_creator_is_over", 1, |s: Sim| {
        let mut all = Plant::new(s)?;
        let (first, hosting) = (all.host()?, all.publisher.hosts::<Count>());
        let second = all.on(PUBLISHER, async move { hosting.await.unwrap() })?;
        _ = all.bring(secs(60))?;
        let daemon = first.daemons().remove(0);
        all.on(HOST, async move { daemon.move_to(id(PUBLISHER)).await.unwrap() })?;
        let before = all.publish(PUBLISHER)?;
        ensure(&all.world, before.halt.is_none() && before.events == 1, || format!("{before:?}"))?;

        all.world.run_for(secs(80))?;
        let about = all.publish(PUBLISHER)?;
        ensure(&all.world, is_halted(&about, No::Expired) && about.events == 1, || format!("{about:?}"))?;
        let daemon = second.daemons().remove(0);
        all.on(PUBLISHER, async move {
            assert!(matches!(daemon.tell(&()).await, Err(DaemonError::Halted(_))));
            assert!(matches!(daemon.move_to(id(HOST)).await, Err(DaemonError::Halted(_))));
            assert_eq!(daemon.stop().await, Ok(()));
        })
    });
}

#[test]
fn a_daemon_reads_what_a_publisher_guards_by_itself_only_if_its_host_lends_that() {
    let mut all = Machines::new(&[""; 4]);
    let (publisher, creator, lender) = (all.node(PUBLISHER), all.node(CREATOR), 3);
    let opening = publisher.channel("plant/*");
    let channel = all.on(PUBLISHER, async { opening.open().await.unwrap() });
    let _hosts = [(HOST, "dock/*"), (lender, "plant/*")].map(|(host, names)| {
        let hosting = all.node(host).hosts::<Count>().lends(names);
        all.on(host, async { hosting.await.unwrap() })
    });
    all.run_for(secs(4));
    let like = |name: &str| creator.host::<Count>(name).reads("plant/7").serves();
    let daemons = [("near", HOST), ("lent", lender)].map(|(name, host)| {
        let like = like(name);
        all.on(CREATOR, async move { like.spawn_on(id(host)).await.unwrap() })
    });
    let _channel = all.on(PUBLISHER, async move {
        channel.publish("plant/7", &1).unwrap();
        rt::sleep(secs(2)).await;
        publisher.guard("plant/*", Guard::new([Right::Read]).by(id(HOST)).by(id(lender))).await.unwrap();
        channel.publish("plant/7", &2).unwrap();
        channel
    });
    all.run_for(secs(8));
    let late = like("late");
    all.on(CREATOR, async move {
        let [near, lent] = daemons;
        assert_eq!((near.call::<u64>(&()).await, lent.call::<u64>(&()).await), (Ok(1), Ok(2)));
        let late = late.spawn_on(id(HOST)).await;
        let is_refused =
            matches!(late, Err(DaemonError::Move { why: Unmoved::Refused(Refusal::Cannot(_)), .. }));
        assert!(is_refused, "{late:?}");
    });
}

#[test]
fn recruits_leave_when_the_node_that_spawned_their_daemon_has_lost_a_right() {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|host| {
        let hosting = all.node(host).hosts::<Count>();
        all.on(host, async { hosting.await.unwrap() })
    });
    let like = all.node(0).host::<Count>("count").reads("plant/*").standby(3);
    let count = all.on(0, async {
        let count = like.spawn().await.expect("two hosts fit");
        count.tell(&()).await.expect("it is committed");
        rt::sleep(secs(2)).await;
        count
    });
    for host in [1, 2] {
        let mesh = all.node(host);
        all.on(host, async move { mesh.guard("plant/*", Guard::new([Right::Read])).await.unwrap() });
    }
    all.run_for(secs(2));
    let told = all.on(0, async move { rt::timeout(secs(10), count.tell(&())).await });
    assert!(!matches!(told, Ok(Ok(()))), "it still has a majority");
}
