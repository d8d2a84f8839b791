//! A daemon acts with the rights of its host, and gains nothing by that for whose it is.
// Where bugs are planted, `exhaust_planted` calls these, one after the other.
#![cfg_attr(feature = "planted", allow(dead_code))]

use std::time::Duration;

use net_proto::codec::Wire;
use net_proto::handover::{Answer, Chain, Offer, Request, SERVICE, Standing, Terms, Title};
use net_sdk::channel::Item;
use net_sdk::daemon::{
    About, Cx, Daemon, DaemonError, DaemonId, Event, Failure as Unmoved, Health, Host, Refusal,
};
use net_sdk::{Channel, Grant, Guard, Identity, Mesh, No, Right, caps, rt};
use net_sim::{Failure, Sim, World, WorldConfig, check, ensure};
use serde::{Deserialize, Serialize};

use crate::common::machines::{Later, Machines, id, identity};
use crate::common::script::on;
use crate::common::secs;

const PUBLISHER: u32 = 0;
const HOST: u32 = 1;
const CREATOR: u32 = 2;

/// Each planted bug of loans makes one of these fail.
#[cfg(feature = "planted")]
pub const BREAKERS: [fn(); 3] = [
    who_has_run_a_daemon_cannot_offer_it_with_other_terms,
    a_daemon_reads_what_a_publisher_guards_by_itself_only_if_its_host_lends_that,
    recruits_leave_when_the_node_that_spawned_their_daemon_has_lost_a_right,
];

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
            let grant =
                root().grant(id(PUBLISHER)).join().host("count").read("plant/*").issue(rt::unix()).unwrap();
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
            let grant =
                root().grant(id(HOST)).join().host("count").read("plant/*").issue(rt::unix()).unwrap();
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
            let joins = root().grant(id(CREATOR)).join().host("count").issue(rt::unix()).unwrap();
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

#[cfg_attr(not(feature = "planted"), test)]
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

/// The host sees the foreman's key only in the grant that it keeps with the daemon.
#[cfg_attr(not(feature = "planted"), test)]
fn a_daemon_is_halted_when_a_grant_is_revoked_that_was_passed_on_to_its_absent_creator() {
    check("a_daemon_is_halted_when_a_passed_on_grant_is_revoked", 1, |s: Sim| {
        let mut all = Plant::new(s)?;
        let _host = all.host()?;
        let (ops, foreman, mesh) = (identity(7), identity(8), all.publisher.clone());
        let by = foreman.clone();
        let reads = all.on(PUBLISHER, async move {
            mesh.guard_all(&root(), "plant/*", Guard::new([Right::Read]).by(ops.id())).await.unwrap();
            let upper = ops.grant(by.id()).in_mesh(mesh.mesh_id()).read("plant/*").hops(1);
            let upper = upper.issue(rt::unix()).unwrap();
            by.grant(id(CREATOR)).read("plant/*").under(&upper).issue(rt::unix()).unwrap()
        })?;
        let builder = Mesh::builder().identity(identity(CREATOR)).join(&all.publisher.invite()).show(&reads);
        all.on(CREATOR, async move {
            let joins = root().grant(id(CREATOR)).join().issue(rt::unix()).unwrap();
            let mesh = builder.grant(&joins).start().await.unwrap();
            rt::sleep(secs(5)).await;
            let _host = mesh.connect(id(HOST)).await.unwrap();
            rt::sleep(secs(5)).await;
            _ = mesh.host::<Count>("count").reads("plant/*").spawn_on(id(HOST)).await.unwrap();
            _ = mesh.shutdown().await;
        })?;
        all.world.run_for(secs(150))?;
        let before = all.publish(HOST)?;
        ensure(&all.world, before.halt.is_none() && before.events == 1, || format!("{before:?}"))?;

        let mesh = all.publisher.clone();
        all.on(PUBLISHER, async move {
            let mut revoked = mesh.revoke_grant(&foreman, &reads).await.unwrap();
            while revoked.next().await.is_some() {}
            rt::sleep(secs(3)).await;
        })?;
        let about = all.publish(HOST)?;
        ensure(&all.world, is_halted(&about, No::Revoked) && about.events == 1, || format!("{about:?}"))
    });
}

#[cfg_attr(not(feature = "planted"), test)]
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

#[cfg_attr(not(feature = "planted"), test)]
fn a_renewed_grant_outlasts_a_restart_of_the_host() {
    check("a_renewed_grant_outlasts_a_restart_of_the_host", 1, |s: Sim| {
        let mut all = Plant::new(s)?;
        let _first = all.host()?;
        _ = all.bring(secs(60))?;
        all.world.run_for(secs(90))?;
        let about = all.publish(HOST)?;
        ensure(&all.world, is_halted(&about, No::Expired), || format!("{about:?}"))?;

        let _creator = all.creator(secs(3600))?;
        all.crash(CREATOR);
        all.crash(HOST);
        let _second = all.host()?;
        let about = all.publish(HOST)?;
        ensure(&all.world, about.halt.is_none(), || format!("{about:?}"))
    });
}

/// The revoked one ends later, so it looks like a renewal of the one that has taken its place.
#[cfg_attr(not(feature = "planted"), test)]
fn a_valid_grant_does_not_give_way_to_a_revoked_one() {
    check("a_valid_grant_does_not_give_way_to_a_revoked_one", 1, |s: Sim| {
        let mut all = Plant::new(s)?;
        let _first = all.host()?;
        let (mesh, too_long) = all.creator(secs(100_000))?;
        let like = mesh.host::<Count>("count").reads("plant/*").serves().durable();
        let same = mesh.clone();
        all.on(CREATOR, async move {
            like.spawn_on(id(HOST)).await.unwrap();
            same.revoke_grant(&root(), &too_long).await.unwrap();
            let reads =
                root().grant(id(CREATOR)).read("plant/*").ttl(secs(10_000)).issue(rt::unix()).unwrap();
            same.show(&reads).await.unwrap();
        })?;
        // With the last of these there is one too many.
        for _ in 0..Terms::MAX_GRANTS - 2 {
            let mesh = mesh.clone();
            all.on(CREATOR, async move {
                mesh.show(&root().grant(id(CREATOR)).read("dock/*").issue(rt::unix()).unwrap())
                    .await
                    .unwrap();
            })?;
            all.world.run_for(secs(70))?;
        }
        all.crash(CREATOR);
        all.crash(HOST);
        let _second = all.host()?;
        let about = all.publish(HOST)?;
        ensure(&all.world, about.halt.is_none(), || format!("{about:?}"))
    });
}

/// Any member can tell the grant by which the creator joined, with a statement of its own behind that of the root.
#[cfg_attr(not(feature = "planted"), test)]
fn padded_copies_of_a_grant_take_no_room_from_a_new_one() {
    check("padded_copies_of_a_grant_take_no_room_from_a_new_one", 1, |s: Sim| {
        let mut all = Plant::new(s)?;
        let _first = all.host()?;
        let (mesh, old) = all.creator(secs(100_000))?;
        let like = mesh.host::<Count>("count").reads("plant/*").serves().durable();
        all.on(CREATOR, async move { _ = like.spawn_on(id(HOST)).await.unwrap() })?;
        for n in 0..Terms::MAX_GRANTS {
            let liar = all.publisher.clone();
            all.on(PUBLISHER, async move {
                let own = identity(PUBLISHER);
                let junk = own.grant(own.id()).in_mesh(liar.mesh_id()).read(&n.to_string());
                let junk = junk.issue(rt::unix()).unwrap();
                let joined = liar.grant_of(id(CREATOR)).unwrap();
                let padded = [&[2][..], &joined.to_vec()[1..], &junk.to_vec()[1..]].concat();
                liar.grant(&Grant::decode_exact(&padded).unwrap()).await.unwrap();
            })?;
            all.world.run_for(secs(70))?;
        }
        all.on(CREATOR, async move {
            let wider = root().grant(id(CREATOR)).read("plant/*").read("dock/*").issue(rt::unix()).unwrap();
            mesh.revoke_grant(&root(), &old).await.unwrap();
            rt::sleep(secs(5)).await;
            mesh.show(&wider).await.unwrap();
            rt::sleep(secs(70)).await;
        })?;
        let about = all.publish(HOST)?;
        ensure(&all.world, about.halt.is_none(), || format!("while its creator is there: {about:?}"))?;
        all.crash(CREATOR);
        all.crash(HOST);
        let _second = all.host()?;
        let about = all.publish(HOST)?;
        ensure(&all.world, about.halt.is_none(), || format!("{about:?}"))
    });
}

#[cfg_attr(not(feature = "planted"), test)]
fn idle_guests_do_not_wake_and_yet_are_halted_when_the_clock_is_set_behind_their_grant() {
    const GUESTS: u64 = 20;
    check(
        "idle_guests_do_not_wake_and_yet_are_halted_when_the_clock_is_set_behind_their_grant",
        1,
        |s: Sim| {
            let mut all = Plant::new(s)?;
            let host = all.host()?;
            let (creator, _) = all.creator(secs(3600))?;
            let mut polls = Vec::new();
            for numbers in [0..1, 1..GUESTS] {
                let mesh = creator.clone();
                all.on(CREATOR, async move {
                    for number in numbers {
                        let like = mesh.host::<Count>(format!("count/{number}"));
                        _ = like.spawn_on(id(HOST)).await.unwrap();
                    }
                })?;
                all.world.run_for(secs(70))?;
                let before = all.world.stats().polls;
                all.world.run_for(secs(300))?;
                polls.push(all.world.stats().polls - before);
            }
            // Less than one for each guest and minute.
            ensure(&all.world, polls[1] < polls[0] + 5 * GUESTS, || format!("{polls:?}"))?;

            let like = creator.host::<Count>("count").reads("plant/*");
            _ = all.on(CREATOR, async move { like.spawn_on(id(HOST)).await.unwrap() })?;
            let reader = host.daemons().into_iter().find(|daemon| daemon.name() == "count").expect("it came");
            all.world.set_wall(all.places[HOST as usize], 7_200_000_000_000);
            all.world.run_for(secs(70))?;
            let told = all.on(HOST, async move { reader.tell(&()).await })?;
            ensure(&all.world, matches!(told, Err(DaemonError::Halted(_))), || format!("{told:?}"))
        },
    );
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_renewed_grant_outlasts_a_restart_of_a_recruit() {
    check("a_renewed_grant_outlasts_a_restart_of_a_recruit", 1, |s: Sim| {
        let mut all = Plant::new(s)?;
        let mesh = all.publisher.clone();
        let _other = all.on(PUBLISHER, async move {
            mesh.guard_all(&root(), "count", Guard::new([Right::Host])).await.unwrap();
            mesh.hosts::<Count>().await.unwrap()
        })?;
        let _first = all.host()?;
        let like = all.creator(secs(60))?.0.host::<Count>("count").reads("plant/*").serves().standby(3);
        let count = all.on(CREATOR, async move {
            let count = like.spawn().await.expect("two hosts fit");
            rt::sleep(secs(5)).await;
            count
        })?;
        all.crash(CREATOR);
        all.world.run_for(secs(90))?;

        let (creator, _) = all.creator(secs(3600))?;
        let _creator = all.on(CREATOR, async move {
            let _peers =
                [creator.connect(id(PUBLISHER)).await.unwrap(), creator.connect(id(HOST)).await.unwrap()];
            rt::sleep(secs(20)).await;
            creator
        })?;
        all.crash(CREATOR);
        all.crash(HOST);
        let _second = all.host()?;
        all.world.run_for(secs(30))?;
        // Without that host there is no majority.
        let answer = all.count(count.id())?;
        ensure(&all.world, answer == Ok(0), || format!("{answer:?}"))
    });
}

#[cfg_attr(not(feature = "planted"), test)]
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
        let lines = near.lines().await.unwrap();
        assert!(lines.len() == 1 && lines[0].text.contains("does not let this node read"), "{lines:?}");
        for (host, is_refused) in [(HOST, true), (lender, false)] {
            assert_eq!(creator.daemons_of(id(host)).await.unwrap()[0].refused.is_some(), is_refused);
        }
        let late = late.spawn_on(id(HOST)).await;
        let is_refused =
            matches!(late, Err(DaemonError::Move { why: Unmoved::Refused(Refusal::Cannot(_)), .. }));
        assert!(is_refused, "{late:?}");
    });
}

#[cfg_attr(not(feature = "planted"), test)]
fn recruits_leave_when_the_node_that_spawned_their_daemon_has_lost_a_right() {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|host| hosting(&mut all, host));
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
    let same = count.clone();
    let told = all.on(0, async move { rt::timeout(secs(10), same.tell(&())).await });
    assert!(!matches!(told, Ok(Ok(()))), "it still has a majority");

    // There is no leader that could ask them again.
    for host in [1, 2] {
        let (mesh, guard) = (all.node(host), Guard::new([Right::Read]).by(id(0)));
        all.on(host, async move { mesh.guard("plant/*", guard).await.unwrap() });
    }
    all.run_for(secs(20));
    let told = all.on(0, async move { rt::timeout(secs(20), count.tell(&())).await });
    assert_eq!(told, Ok(Ok(())), "they are back with the right");
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_halted_daemon_keeps_its_name_from_other_services() {
    let mut all = Machines::new(&[""; 3]);
    let _host = hosting(&mut all, HOST);
    all.run_for(secs(4));
    let (mesh, creator) = (all.node(HOST), all.node(CREATOR));
    let like = creator.host::<Count>("count").reads("plant/*").serves();
    let daemon = all.on(CREATOR, async move { like.spawn_on(id(HOST)).await.unwrap() });
    let same = mesh.clone();
    all.on(HOST, async move {
        same.guard("plant/*", Guard::new([Right::Read]).by(id(HOST))).await.unwrap();
        rt::sleep(secs(5)).await;
        let other = same.serve("count", |_, (): ()| async { Ok(7_u64) }).await;
        assert!(other.is_err(), "its name is free");
    });
    let same = creator.clone();
    assert!(all.on(CREATOR, async move { same.call::<u64>("count", &()).await.is_err() }));
    all.on(
        HOST,
        async move { mesh.guard("plant/*", Guard::new([Right::Read]).by(id(CREATOR))).await.unwrap() },
    );
    all.run_for(secs(10));
    all.on(CREATOR, async move {
        assert_eq!(daemon.call::<u64>(&()).await, Ok(0));
        assert_eq!(creator.call::<u64>("count", &()).await.ok(), Some(0));
    });
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_halted_daemon_keeps_no_host_from_leaving_and_goes_on_there_later() {
    let mut all = Machines::new(&[""; 3]);
    let (heir, host) = (hosting(&mut all, 0), hosting(&mut all, HOST));
    all.run_for(secs(4));
    let (mesh, creator) = (all.node(HOST), all.node(CREATOR));
    let [halted, free] = all.on(CREATOR, async move {
        let like = |name: &str| creator.host::<Count>(name).serves().durable();
        let halted = like("halted").reads("plant/*").spawn_on(id(HOST)).await.unwrap();
        [halted, like("free").spawn_on(id(HOST)).await.unwrap()].map(|daemon| daemon.id())
    });
    let again = all.on(HOST, async move {
        mesh.guard("plant/*", Guard::new([Right::Read]).by(id(HOST))).await.unwrap();
        rt::sleep(secs(5)).await;
        assert_eq!(host.leave().await, Ok(()));
        assert!(host.daemons().is_empty());
        mesh.guard("plant/*", Guard::default()).await.unwrap();
        mesh.hosts::<Count>().await.unwrap()
    });
    let ids = |host: &Host| host.daemons().iter().map(|daemon| daemon.id()).collect::<Vec<_>>();
    assert_eq!((ids(&heir), ids(&again)), (vec![free], vec![halted]));
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_guest_publishes_under_no_name_that_its_host_keeps_from_its_patron() {
    let mut all = Machines::new(&[""; 3]);
    let _host = hosting(&mut all, HOST);
    all.run_for(secs(4));
    let (mesh, creator) = (all.node(HOST), all.node(CREATOR));
    let like = creator.host::<Count>("early").publishes("plant/*");
    let _early = all.on(CREATOR, async move { like.spawn_on(id(HOST)).await.unwrap() });
    all.on(
        HOST,
        async move { mesh.guard("plant/7/*", Guard::new([Right::Host]).by(id(HOST))).await.unwrap() },
    );
    all.run_for(secs(1));
    all.on(CREATOR, async move {
        let halt = creator.daemons_of(id(HOST)).await.unwrap().remove(0).halt.expect("it is halted");
        assert_eq!((halt.right, halt.name.as_str()), (Right::Host, "plant/*"));
        let late = creator.host::<Count>("late").publishes("plant/7/oven").spawn_on(id(HOST)).await;
        let why = Unmoved::Refused(Refusal::NoRight("plant/7/oven".into()));
        assert_eq!(late.err(), Some(DaemonError::Move { to: id(HOST), why }));
    });
}

fn hosting(all: &mut Machines, place: u32) -> Host {
    let hosting = all.node(place).hosts::<Count>();
    all.on(place, async { hosting.await.unwrap() })
}

/// A host that keeps the terms of the last daemon that came.
fn curious(all: &mut Machines, place: u32) -> (Host, Later<Terms>) {
    let seen = Later::<Terms>::default();
    let put = seen.clone();
    let hosting = all.node(place).hosts::<Count>().rule(move |daemon| {
        *put.lock().unwrap() = Some(daemon.terms.clone());
        Ok(())
    });
    (all.on(place, async { hosting.await.unwrap() }), seen)
}

/// What a node answers the host.
fn call(all: &mut Machines, to: u32, service: &'static str, request: Vec<u8>) -> Vec<u8> {
    let mesh = all.node(HOST);
    all.on(HOST, async move {
        let peer = mesh.connect(id(to)).await.unwrap();
        peer.call_bytes(service, request).await.unwrap()
    })
}

fn ask(all: &mut Machines, to: u32, request: &Request) -> Answer {
    Answer::decode_exact(&call(all, to, SERVICE, request.to_vec())).unwrap()
}

#[cfg_attr(not(feature = "planted"), test)]
fn who_has_run_a_daemon_cannot_offer_it_with_other_terms() {
    let mut all = Machines::new(&[""; 3]);
    let (_host, seen) = curious(&mut all, HOST);
    let _others = [PUBLISHER, CREATOR].map(|place| hosting(&mut all, place));
    all.run_for(secs(4));
    let like = all.node(CREATOR).host::<Count>("count").reads("plant/7").serves();
    let daemon = all.on(CREATOR, async move { like.spawn_on(id(HOST)).await.unwrap().id() });
    all.run_for(secs(1));
    let Answer::Owned { chain, .. } = ask(&mut all, CREATOR, &Request::Where(daemon)) else { panic!() };
    let terms = all.end(&seen);
    let wider = Terms { reads: vec!["vault".into()], ..terms.clone() };
    let mut own = wider.fixed();
    own.sign(&all.node(HOST).mesh_id(), daemon, &identity(HOST));
    let offer =
        |terms: &Terms| Request::Offer(Offer { attempt: 1, chain: chain.clone(), terms: terms.clone() });
    // At home it would have all rights of its creator.
    for to in [PUBLISHER, CREATOR] {
        for forged in [&wider, &wider.fixed(), &own] {
            let answer = ask(&mut all, to, &offer(forged));
            assert!(matches!(answer, Answer::Refused(Refusal::Cannot(_))), "{answer:?}");
        }
        let answer = ask(&mut all, to, &offer(&terms));
        assert!(matches!(answer, Answer::Take { .. }), "{answer:?}");
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_recruit_cannot_recruit_with_other_terms() {
    let mut all = Machines::new(&[""; 4]);
    let ((_host, seen), _other) = (curious(&mut all, HOST), hosting(&mut all, 0));
    let like = all.node(CREATOR).host::<Count>("count").reads("plant/7").standby(3);
    let _count = all.on(CREATOR, async { like.spawn().await.expect("two hosts fit") });
    let (terms, _spare) = (all.end(&seen), hosting(&mut all, 3));
    let chain = Chain::born(&all.node(HOST).mesh_id(), &identity(HOST), 0, "count", 0, [0; 32]);
    let mut enlist = |terms: Terms| {
        let title = Title { chain: chain.clone(), terms, standing: Standing::Here }.to_vec();
        let order =
            format!(r#"{{"enlist":{{"title":{title:?},"voters":3,"founders":null,"keep":16777216}}}}"#);
        String::from_utf8(call(&mut all, 3, "net/daemons/1", order.into_bytes())).unwrap()
    };
    let answer = enlist(Terms { reads: vec!["vault".into()], ..terms.clone() });
    assert!(answer.contains("signed"), "{answer}");
    assert_eq!(enlist(terms), r#""enlisted""#);
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_halted_replica_lacks_in_its_group_until_it_goes_on_and_is_stopped_with_it() {
    let mut all = Machines::new(&[""; 3]);
    let hosts = [0, HOST].map(|place| hosting(&mut all, place));
    all.run_for(secs(4));
    let like = all.node(CREATOR).host::<Count>("count").reads("plant/*");
    let group = all.on(CREATOR, async move { like.replicas(2).await.unwrap() });
    // Until it looks no more by itself.
    all.run_for(secs(10));
    assert_eq!(group.health(), Health::Healthy);
    let first = hosts[1].daemons()[0].id();
    for (reader, health) in
        [(HOST, Health::Degraded(1)), (CREATOR, Health::Healthy), (HOST, Health::Degraded(1))]
    {
        let (mesh, guard) = (all.node(HOST), Guard::new([Right::Read]).by(id(reader)));
        all.on(HOST, async move { mesh.guard("plant/*", guard).await.unwrap() });
        all.world.eventually(secs(20), "the group knows", |_| group.health() == health).unwrap();
        assert_eq!(hosts[1].daemons()[0].id(), first);
    }
    all.on(CREATOR, async move { group.stop().await.unwrap() });
    assert!(hosts.iter().all(|host| host.daemons().is_empty()));
}

/// Publishes 2 when it is called.
#[derive(Default, Serialize, Deserialize)]
struct Crier(u64);

impl Daemon for Crier {
    fn handle(&mut self, cx: &mut Cx, _: Event) {
        cx.emit("vault", &2);
        cx.answer(&self.0);
    }
}

/// All that a node gets of `vault`.
async fn vault(mesh: &Mesh) -> Vec<u32> {
    let (mut items, mut all) = (mesh.subscribe("vault").last(10).await.unwrap(), Vec::new());
    while let Ok(Some(item)) = rt::timeout(secs(5), items.next()).await {
        if let Item::Event(event) = item {
            all.push(event.json::<u32>().unwrap());
        }
    }
    all
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_guest_neither_reads_nor_adds_to_the_durable_events_of_its_host() {
    let mut all = Machines::new(&[""; 3]);
    let opening = all.node(HOST).channel("vault").durable().guarded_by(id(HOST));
    all.on(HOST, async move {
        let channel = opening.open().await.unwrap();
        channel.publish("vault", &1).unwrap();
        channel.stored().await.unwrap();
    });
    all.crash(HOST);
    all.start(HOST);
    let hosting = all.node(HOST).hosts::<Crier>();
    let _host = all.on(HOST, async { hosting.await.unwrap() });
    all.run_for(secs(10));
    let creator = all.node(CREATOR);
    all.on(CREATOR, async move {
        let like = creator.host::<Crier>("crier").publishes("vault").serves().durable();
        let daemon = like.spawn_on(id(HOST)).await.unwrap();
        assert_eq!(daemon.call::<u64>(&()).await, Ok(0));
        assert_eq!(vault(&creator).await, [2]);
    });
    all.crash(HOST);
    all.start(HOST);
    let mesh = all.node(HOST);
    all.on(HOST, async move {
        let _channel = mesh.channel("vault").durable().open().await.unwrap();
        assert_eq!(vault(&mesh).await, [1]);
    });
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_fork_of_a_guest_has_neither_its_names_nor_its_operators() {
    let mut all = Machines::new(&[""; 3]);
    let host = hosting(&mut all, HOST);
    all.run_for(secs(4));
    let like = all.node(CREATOR).host::<Count>("count").reads("vault").operator(id(CREATOR));
    let _daemon = all.on(CREATOR, async move { like.spawn_on(id(HOST)).await.unwrap() });
    let opening = all.node(PUBLISHER).channel("vault").guarded_by(id(HOST));
    let channel = all.on(PUBLISHER, async { opening.open().await.unwrap() });
    all.run_for(secs(4));
    let guest = host.daemons().remove(0);
    let forks = all.on(HOST, async move {
        let bare = guest.fork::<Count>("bare").await.unwrap().serves();
        let reader = guest.fork::<Count>("reader").await.unwrap().serves().reads("vault");
        [bare.spawn().await.unwrap(), reader.spawn().await.unwrap()]
    });
    let _channel = all.on(PUBLISHER, async move {
        channel.publish("vault", &1).unwrap();
        channel
    });
    all.run_for(secs(4));
    let creator = all.node(CREATOR);
    let (bare, reader) = (creator.daemon(forks[0].id()), creator.daemon(forks[1].id()));
    all.on(CREATOR, async move {
        assert_eq!((bare.call::<u64>(&()).await, reader.call::<u64>(&()).await), (Ok(0), Ok(1)));
        assert!(bare.stop().await.is_err());
    });
}

/// What the creator's daemon has counted of one guarded event, after its hosts have restarted with `lends` and a rule that trusts this node.
fn lent_after_a_restart(has_standby: bool, trusted: u32) -> Result<u64, DaemonError> {
    let mut all = Machines::new(&[""; 4]);
    let _before = [HOST, 3].map(|place| hosting(&mut all, place));
    all.run_for(secs(4));
    let like = all.node(CREATOR).host::<Count>("count").reads("vault").serves().durable();
    let (daemon, _member) = all.on(CREATOR, async move {
        if !has_standby {
            return (like.spawn_on(id(HOST)).await.unwrap().id(), None);
        }
        let member = like.standby(3).spawn().await.unwrap();
        rt::sleep(secs(5)).await;
        (member.id(), Some(member))
    });
    all.crash(CREATOR);
    let _after = [HOST, 3].map(|place| {
        all.crash(place);
        all.start(place);
        let hosting = all.node(place).hosts::<Count>().lends("vault");
        let hosting =
            hosting.rule(move |it| if it.creator == id(trusted) { Ok(()) } else { Err("no".into()) });
        all.on(place, async { hosting.await.unwrap() })
    });
    let mesh = all.node(PUBLISHER);
    all.on(PUBLISHER, async move {
        let vault = mesh.channel("vault").guarded_by(id(HOST)).guarded_by(id(3)).open().await.unwrap();
        vault.publish("vault", &1).unwrap();
        rt::sleep(secs(20)).await;
        mesh.daemon(daemon).call(&()).await
    })
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_host_lends_nothing_to_a_daemon_in_its_directory_that_its_rule_refuses() {
    assert_eq!([PUBLISHER, CREATOR].map(|trusted| lent_after_a_restart(false, trusted)), [Ok(0), Ok(1)]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn nor_does_a_recruit() {
    assert_eq!([PUBLISHER, CREATOR].map(|trusted| lent_after_a_restart(true, trusted)), [Ok(0), Ok(1)]);
}

/// No other host would take the daemon from it.
#[cfg_attr(not(feature = "planted"), test)]
fn a_host_takes_no_daemon_whose_sources_it_may_not_read_also_while_nobody_publishes() {
    let mut all = Machines::under(9, 3);
    let _host = hosting(&mut all, HOST);
    let reads = |node| root().grant(id(node)).join().read("plant/*").issue(rt::unix()).unwrap();
    let (mesh, host) = (all.node(CREATOR), all.node(HOST));
    let daemon = all.on(CREATOR, async move {
        mesh.guard_all(&root(), "plant/*", Guard::new([Right::Read])).await.unwrap();
        mesh.grant(&reads(CREATOR)).await.unwrap();
        rt::sleep(secs(5)).await;
        let daemon = mesh.host::<Count>("count").reads("plant/*").spawn().await.unwrap();
        let moved = daemon.move_to(id(HOST)).await;
        let is_refused =
            matches!(moved, Err(DaemonError::Move { why: Unmoved::Refused(Refusal::Cannot(_)), .. }));
        assert!(is_refused && daemon.is_here(), "{moved:?}");
        daemon
    });
    all.on(HOST, async move { host.show(&reads(HOST)).await.unwrap() });
    assert_eq!(all.on(CREATOR, async move { daemon.move_to(id(HOST)).await }), Ok(()));
}

#[cfg_attr(not(feature = "planted"), test)]
fn guests_leave_their_host_tags_of_its_own() {
    let mut all = Machines::new(&[""; 3]);
    let _host = hosting(&mut all, HOST);
    all.run_for(secs(4));
    let tags = |name: char| (0..250).fold(caps(), |all, n| all.tag(&format!("{name}{n}")));
    let (creator, host) = (all.node(CREATOR), all.node(HOST));
    let like = move |name: char| creator.host::<Count>(name).announces(tags(name)).spawn_on(id(HOST));
    let (first, fourth) = all.on(CREATOR, {
        let like = like.clone();
        async move {
            let [first, ..] = [like('a').await, like('b').await, like('c').await].map(Result::unwrap);
            (first, like('d').await.err())
        }
    });
    all.run_for(secs(15));
    all.on(HOST, async move { host.announce(tags('h')).await }).expect("the host has room");
    let why = Unmoved::Refused(Refusal::NoRoom("tags".into()));
    assert_eq!(fourth, Some(DaemonError::Move { to: id(HOST), why }));
    all.on(CREATOR, async move {
        first.stop().await.unwrap();
        rt::sleep(secs(15)).await;
        like('d').await.expect("it has the room back");
    });
}
