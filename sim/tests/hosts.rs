//! Daemons and their hosts: whatever breaks, which is the scenario `daemons`; a host that is overruled; zones; a publisher that is gone.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Health};
use net_sdk::{Mesh, MeshEvent, rt};
use net_sim::{Sim, check, ensure, scenario};
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::script::{joined, node, on};
use crate::common::{MS, secs};

#[derive(Default, Serialize, Deserialize)]
struct Count {
    /// Of what was published, and what callers said.
    sum: u64,
    /// 1 once a publisher has left.
    left: u64,
}

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.sum += event.json::<u64>().unwrap_or(0);
        self.left |= u64::from(matches!(event, Event::Left { .. }));
        cx.answer(&(self.sum, self.left));
    }
}

#[test]
fn each_event_is_counted_once_whatever_breaks() {
    check::once_each("each_event_is_counted_once_whatever_breaks", 3, |sim| {
        sim.require(scenario::REQUIRED_OF_DAEMONS);
        let plan = sim.plan(&scenario::swarm("daemons", 4, sim.time(secs(12))));
        scenario::named("daemons").expect("a scenario of this name")(&plan).map(drop)
    });
}

#[test]
fn a_host_that_was_only_cut_off_gives_way_to_a_force() {
    check("a_host_that_was_only_cut_off_gives_way_to_a_force", 2, |s: Sim| {
        let (world, is_durable) = (&mut s.world(), s.seed().is_multiple_of(2));
        let (here, a) = node(world, Mesh::builder().dir("node"))?;
        let (there, b) = joined(world, Mesh::builder().dir("node"), &a)?;
        let like = |mesh: &Mesh| {
            let count = mesh.host::<Count>("count").serves();
            if is_durable { count.durable() } else { count }
        };
        let (hosting, spawning, mesh, to) = (b.hosts::<Count>(), like(&a), a.clone(), b.id());
        let host = on(world, there, "a host", async move { hosting.await.unwrap() })?;
        let (daemon, image) = on(world, here, "it moves", async move {
            let count = spawning.spawn().await.unwrap();
            let daemon = mesh.daemon(count.id());
            assert_eq!(daemon.call::<(u64, u64)>(&7).await, Ok((7, 0)));
            let image = count.image().unwrap();
            count.move_to(to).await.unwrap();
            assert_eq!(daemon.call::<(u64, u64)>(&100).await, Ok((107, 0)));
            assert_eq!(daemon.force().await, Ok(to), "one that runs is left alone");
            (daemon, image)
        })?;

        world.partition(&[here], &[there], true);
        let (spawning, seen) = (like(&b), b.daemon(daemon.id()));
        let own = on(world, there, "its host tries", async move { spawning.force(&seen).await.err() })?;
        ensure(world, own == Some(DaemonError::NotOperator), || format!("{own:?}"))?;
        let (spawning, same) = (like(&a).starting_from(image), daemon.clone());
        let count = on(world, here, "it is forced", async move {
            assert_eq!(same.force().await, Err(DaemonError::NotFound(same.id())), "no node keeps its image");
            let count = spawning.force(&same).await.unwrap();
            assert_eq!((count.id(), same.call::<(u64, u64)>(&1).await), (same.id(), Ok((8, 0))));
            count
        })?;
        world.run_for(secs(15))?;
        ensure(world, host.daemons().len() == 1, || "it ended without having been told".into())?;

        world.partition(&[here], &[there], false);
        world.eventually(secs(120), "the old copy ends", |_| host.daemons().is_empty())?;
        let answer = on(world, here, "it moves there again", async move {
            count.move_to(to).await.unwrap();
            daemon.call::<(u64, u64)>(&1).await
        })?;
        ensure(world, answer == Ok((9, 0)) && host.daemons().len() == 1, || format!("{answer:?}"))
    });
}

#[test]
fn who_forces_a_daemon_that_only_its_lost_host_knew_is_told_to_spawn_one_from_its_image() {
    let mut all = Machines::new(&[""; 2]);
    let count = all.on(1, all.node(1).host::<Count>("count").serves().operator(id(0)).spawn()).unwrap();
    let (mesh, daemon) = (all.node(0), count.id());
    assert_eq!(all.on(0, async move { mesh.daemon(daemon).call::<(u64, u64)>(&7).await }), Ok((7, 0)));
    let (mesh, image) = (all.node(0), count.image().unwrap());
    all.crash(1);
    all.on(0, async move {
        let like = mesh.host::<Count>("count").serves().starting_from(image);
        assert_eq!(like.clone().force(&mesh.daemon(daemon)).await.err(), Some(DaemonError::Unknown(daemon)));
        let other = like.spawn().await.unwrap();
        assert_eq!(mesh.daemon(other.id()).call::<(u64, u64)>(&1).await, Ok((8, 0)));
    });
}

#[test]
fn each_health_of_a_group_is_a_value_and_an_event() {
    let mut all = Machines::new(&[""; 4]);
    let host = |all: &mut Machines, at| all.on(at, all.node(at).hosts::<Count>().into_future()).unwrap();
    let _hosts = [1, 2, 3].map(|at| host(&mut all, at));
    all.run_for(secs(4));
    let (mesh, (tells, told)) = (all.node(0), std::sync::mpsc::channel());
    all.begin(0, async move {
        let mut events = mesh.events();
        while let Some(event) = events.next().await {
            if let MeshEvent::Health { daemon, health } = event {
                _ = tells.send((daemon, health));
            }
        }
    });
    let group = all.on(0, all.node(0).host::<Count>("pool").replicas(3)).unwrap();
    let becomes = |all: &mut Machines, health| {
        all.world.eventually(secs(120), "its health changes", |_| group.health() == health).unwrap();
        all.run_for(secs(10));
        assert_eq!(told.try_iter().collect::<Vec<_>>(), [("pool".into(), health)]);
    };
    becomes(&mut all, Health::Healthy);
    for (at, health) in [(1, Health::Degraded(1)), (2, Health::Degraded(2)), (3, Health::Dead)] {
        all.crash(at);
        becomes(&mut all, health);
    }
    let _hosts =
        [(1, Health::Degraded(2)), (2, Health::Degraded(1)), (3, Health::Healthy)].map(|(at, health)| {
            all.start(at);
            let host = host(&mut all, at);
            becomes(&mut all, health);
            host
        });
}

#[test]
fn replicas_are_spread_over_zones() {
    check("replicas_are_spread_over_zones", 1, |s: Sim| {
        let world = &mut s.world();
        let (here, mesh) = node(world, Mesh::builder())?;
        let mut hosts = Vec::new();
        // The last one has least room, and would be chosen last.
        for (zone, room) in [("@eu", 100), ("@eu", 100), ("@us", 2)] {
            let (place, host) = node(world, Mesh::builder().bear(zone).join(&mesh.invite()))?;
            let hosting = host.hosts::<Count>().room(room);
            hosts.push(on(world, place, "a host", async move { hosting.await.unwrap() })?);
        }
        world.run_for(secs(10))?;
        let like = mesh.host::<Count>("count");
        on(world, here, "a group", async move { drop(like.replicas(2).await.unwrap()) })?;
        let running: Vec<_> = hosts.iter().map(|host| host.daemons().len()).collect();
        ensure(world, (running[0] + running[1], running[2]) == (1, 1), || format!("{running:?}"))
    });
}

#[test]
fn a_group_whose_replicas_keep_ending_spawns_ever_more_rarely() {
    check("a_group_whose_replicas_keep_ending_spawns_ever_more_rarely", 1, |s: Sim| {
        let world = &mut s.world();
        let (here, mesh) = node(world, Mesh::builder())?;
        let (there, other) = joined(world, Mesh::builder(), &mesh)?;
        let arrivals = Arc::new(AtomicU32::new(0));
        let counted = arrivals.clone();
        let ends_each = async move {
            let host = other.hosts::<Count>().await.unwrap();
            loop {
                let replica = host.arrival().await;
                counted.fetch_add(1, Ordering::Relaxed);
                rt::sleep(1_500 * MS).await;
                _ = replica.stop().await;
            }
        };
        world.start_task(there, |runtime| rt::enter(runtime, ends_each));
        let like = mesh.host::<Count>("count");
        let _group = on(world, here, "a group", async move { like.replicas(1).await.unwrap() })?;
        world.run_for(secs(40))?;
        arrivals.store(0, Ordering::Relaxed);
        world.run_for(secs(60))?;
        let spawned = arrivals.load(Ordering::Relaxed);
        ensure(world, (2..=13).contains(&spawned), || format!("{spawned} replicas in a minute"))
    });
}

#[test]
fn a_daemon_is_told_that_a_publisher_is_gone() {
    check("a_daemon_is_told_that_a_publisher_is_gone", 1, |s: Sim| {
        let world = &mut s.world();
        let (here, mesh) = node(world, Mesh::builder())?;
        let (there, publisher) = node(world, Mesh::builder().join(&mesh.invite()))?;
        let publishes = async move {
            let plant = publisher.channel("plant/7").open().await.unwrap();
            plant.publish("plant/7", &5).unwrap();
            pending::<()>().await;
        };
        world.start_task(there, |runtime| rt::enter(runtime, publishes));
        let spawning = mesh.host::<Count>("count").reads("plant/7").serves();
        let _count = on(world, here, "it is spawned", async move { spawning.spawn().await.unwrap() })?;
        let until = |expected: (u64, u64)| {
            let mesh = mesh.clone();
            async move {
                while mesh.call::<(u64, u64)>("count", &()).await.ok() != Some(expected) {
                    rt::sleep(secs(1)).await;
                }
            }
        };
        on(world, here, "it has the event", until((5, 0)))?;
        world.crash_host(there);
        on(world, here, "it is told", until((5, 1)))
    });
}
