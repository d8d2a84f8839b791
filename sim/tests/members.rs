//! Who belongs to a mesh changes while its nodes run: grants are renewed, nodes leave and come back, and move.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use net_proto::identity::MeshId;
use net_proto::time::Duration;
use net_sdk::{
    Grant, Guard, Identity, Invite, Mesh, MeshBuilder, MeshEvent, Reliable, Remote, Resident, Right, caps,
    pred, rt,
};
use net_sim::forged::padded;
use net_sim::{EPOCH, Sim, World, check, ensure};

use crate::common::secs;
use crate::mesh::{Outcome, answered, serve};

const MINUTE: Duration = Duration::from_secs(60);

/// Nodes whose handles the test has, in the order in which they started.
#[derive(Clone, Default)]
struct Nodes(Arc<Mutex<Vec<Mesh>>>);

impl Nodes {
    fn get(&self, at: usize) -> Mesh {
        self.0.lock().unwrap()[at].clone()
    }

    fn invite(&self) -> Invite {
        self.get(0).invite()
    }

    /// Starts one on a machine.
    fn start(&self, world: &mut World, place: u32, how: impl FnOnce() -> MeshBuilder + Send + 'static) {
        let (nodes, before) = (self.clone(), self.0.lock().unwrap().len());
        act(world, place, async move {
            let mesh = how().start().await.unwrap();
            nodes.0.lock().unwrap().push(mesh);
        });
        world.run_for(secs(1) / 10).unwrap();
        // In a mesh with a root it waits for the sender of its invite.
        world.eventually(secs(10), "a node starts", |_| self.0.lock().unwrap().len() > before).unwrap();
    }

    /// Starts so many, each on a machine of its own; all but the first have its invite.
    fn found(&self, world: &mut World, count: usize, how: fn(usize, MeshBuilder) -> MeshBuilder) -> Vec<u32> {
        let start = |n| {
            let (place, invite) = (on_time(world), (n > 0).then(|| self.invite()));
            self.start(world, place, move || {
                how(n, invite.iter().fold(Mesh::builder(), |builder, invite| builder.join(invite)))
            });
            place
        };
        (0..count).map(start).collect()
    }

    /// Whether all of these show each other, and nobody else.
    fn agree(&self, which: &[usize]) -> bool {
        let mut all: Vec<_> = which.iter().map(|at| self.get(*at).id()).collect();
        all.sort_unstable();
        which.iter().all(|at| self.get(*at).nodes() == all)
    }
}

/// A machine whose clock is right: others are wrong by up to an hour, and a minute is to mean something.
fn on_time(world: &mut World) -> u32 {
    ahead(world, Duration::ZERO)
}

/// One whose clock is so far ahead.
fn ahead(world: &mut World, by: Duration) -> u32 {
    let (place, said) = (world.host(), Arc::new(Mutex::new(Duration::ZERO)));
    let (says, now) = (said.clone(), EPOCH + world.now() + by);
    act(world, place, async move { *says.lock().unwrap() = rt::unix() });
    world.run_for(secs(1) / 1000).unwrap();
    let said = said.lock().unwrap().as_nanos() as i64;
    world.set_wall(place, now.as_nanos() as i64 - said);
    place
}

/// Has something done on a machine.
fn act(world: &mut World, place: u32, what: impl Future<Output = ()> + Send + 'static) {
    world.start_task(place, |runtime| {
        rt::enter(runtime, async move {
            what.await;
            std::future::pending::<()>().await;
        })
    });
}

fn root() -> Identity {
    Identity::from_seed(&[1; 32])
}

fn identity(n: usize) -> Identity {
    Identity::from_seed(&[n as u8 + 100; 32])
}

fn grant(n: usize, ttl: Duration) -> Grant {
    root().grant(identity(n).id()).join().ttl(ttl).issue(rt::unix()).unwrap()
}

/// The first node has the key of the root, the others a grant for a minute.
fn rooted(n: usize, builder: MeshBuilder) -> MeshBuilder {
    let builder = builder.identity(identity(n));
    if n == 0 { builder.root(&root()) } else { builder.grant(&grant(n, MINUTE)) }
}

/// A mesh that is certain within a minute who belongs to it.
#[test]
fn grants_of_a_minute_are_renewed_and_nothing_breaks() {
    const NODES: usize = 6;
    check::once_each("grants_of_a_minute_are_renewed_and_nothing_breaks", 2, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, NODES, rooted);
        let (renews, last) = (nodes.get(0), Arc::new(Mutex::new(NODES)));
        let until = last.clone();
        act(&mut world, places[0], async move {
            loop {
                let last = *until.lock().unwrap();
                for n in 1..last {
                    renews.grant(&grant(n, MINUTE)).await.unwrap();
                }
                rt::sleep(secs(20)).await;
            }
        });
        let (from, to, said) = (nodes.get(1), nodes.get(2).id(), Arc::new(Mutex::new(0)));
        let says = said.clone();
        act(&mut world, places[1], async move {
            let peer = from.connect(to).await.unwrap();
            let stream = peer.open_stream("talk", Reliable).await.unwrap();
            // As long as the association stands.
            while stream.send(b"still there").await.is_ok() && stream.flush().await.is_ok() {
                *says.lock().unwrap() += 1;
                rt::sleep(secs(1)).await;
            }
        });
        world.run_for(secs(300))?;
        let all: Vec<_> = (0..NODES).collect();
        ensure(&world, nodes.agree(&all), || "somebody is missing".into())?;
        let count = *said.lock().unwrap();
        ensure(&world, count > 280, || format!("the talk broke off after {count} s"))?;
        let last_one = nodes.get(NODES - 1);
        act(&mut world, places[NODES - 1], async move {
            last_one.announce(caps().tag("press")).await.unwrap();
        });
        let press = || nodes.get(1).find_nodes(pred!(press)).len() == 1;
        world.eventually(secs(5), "what it can do is found", |_| press())?;
        // Who was away for longer than its grant holds is let in again: the others know a newer one.
        let others: Vec<_> = places[..NODES - 1].to_vec();
        world.partition(&others, &places[NODES - 1..], true);
        world.run_for(secs(200))?;
        world.partition(&others, &places[NODES - 1..], false);
        world.eventually(secs(90), "it is back", |_| nodes.agree(&all))?;
        world.eventually(secs(10), "what it can do is found again", |_| press())?;
        // And whose grant nobody renews is out.
        *last.lock().unwrap() = NODES - 1;
        world.run_for(secs(120))?;
        let gone = |at: usize| nodes.get(at).peers().iter().all(|peer| peer.id() != identity(NODES - 1).id());
        world
            .eventually(secs(60), "it is out", |_| nodes.agree(&all[..NODES - 1]) && (0..NODES - 1).all(gone))
    });
}

/// Commands and other programs beside a node have no grant of their own. They talk on while that node's is renewed, also those that take no
/// part in the mesh, and for as long as the last one holds.
#[test]
fn who_is_beside_a_node_stays_as_long_as_that_one() {
    fn passed_on(ttl: Duration) -> Grant {
        root().grant(identity(1).id()).join().hops(1).ttl(ttl).issue(rt::unix()).unwrap()
    }
    check("who_is_beside_a_node_stays_as_long_as_that_one", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, 2, |n, builder| match n {
            0 => rooted(n, builder),
            _ => builder.identity(identity(n)).dir("node").grant(&passed_on(MINUTE)),
        });
        let began = world.now();
        let renews = nodes.get(0);
        act(&mut world, places[0], async move {
            for _ in 0..5 {
                rt::sleep(secs(40)).await;
                renews.grant(&passed_on(MINUTE)).await.unwrap();
            }
            // Its end is near when it gets one that ends a little later.
            rt::sleep(secs(54)).await;
            renews.grant(&passed_on(secs(12))).await.unwrap();
        });
        let said = Arc::new(Mutex::new([Duration::ZERO; 2]));
        for discovers in [false, true] {
            let (to, says) = (nodes.get(0).ticket(), said.clone());
            act(&mut world, places[1], async move {
                let guest = Mesh::builder().beside(&Resident::of("node").await.unwrap()).accept(false);
                let guest = guest.discover(discovers).start().await.unwrap();
                let stream = guest.connect(to).await.unwrap().open_stream("talk", Reliable).await.unwrap();
                while stream.send(b"still there").await.is_ok() && stream.flush().await.is_ok() {
                    says.lock().unwrap()[usize::from(discovers)] = rt::unix() - EPOCH;
                    rt::sleep(secs(1)).await;
                }
            });
        }
        world.run_for(secs(330))?;
        // The last grant but one ended after 260 s, and the last one 6 s later. Others wait for half a minute more.
        let last = said.lock().unwrap().map(|last| (last - began).as_secs());
        ensure(&world, last.iter().all(|last| (294..297).contains(last)), || format!("until {last:?}"))
    });
}

/// A node is a member by a long grant, and is given short ones. Programs beside it have their rights while they hold, and stay when they end.
#[test]
fn who_is_beside_a_node_has_the_rights_of_its_shorter_grants() {
    fn short(hops: u8, ttl: Duration) -> Grant {
        let root = root();
        let rights = root.grant(identity(1).id()).join().call("x").right(Right::Host, "x");
        rights.hops(hops).ttl(ttl).issue(rt::unix()).unwrap()
    }
    async fn guest() -> Mesh {
        Mesh::builder().beside(&Resident::of("node").await.unwrap()).accept(false).start().await.unwrap()
    }
    async fn may(guest: &Mesh, at: &Mesh) -> bool {
        guest.connect(at.ticket()).await.unwrap().may(Right::Call, "x").await.unwrap().is_ok()
    }
    check("who_is_beside_a_node_has_the_rights_of_its_shorter_grants", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, 2, |n, builder| match n {
            0 => rooted(n, builder),
            _ => {
                let long = root().grant(identity(n).id()).join().hops(1).issue(rt::unix()).unwrap();
                builder.identity(identity(n)).dir("node").grant(&long)
            }
        });
        let seen = Arc::new(Mutex::new(Vec::new()));
        let (first, node, sees) = (nodes.get(0), nodes.get(1), seen.clone());
        act(&mut world, places[1], async move {
            let see = |what: &'static str, holds: bool| sees.lock().unwrap().push((what, holds));
            let give = async |grant: Grant| {
                first.grant(&grant).await.unwrap();
                rt::sleep(secs(5)).await;
                grant
            };
            first.guard_all(&root(), "x", Guard::new([Right::Call, Right::Host])).await.unwrap();
            give(short(0, MINUTE)).await;
            see("what is for the node alone stays so", !may(&guest().await, &first).await);

            give(short(1, MINUTE)).await;
            let runs = guest().await;
            see("it has the right", may(&runs, &first).await);
            let to = Mesh::builder().beside(&Resident::of("node").await.unwrap()).discover(true);
            let hosts = to.start().await.unwrap();
            hosts.connect(first.ticket()).await.unwrap();
            rt::sleep(secs(10)).await;
            let told = node.grants_of(hosts.id()).await.unwrap();
            see(
                "all know that it may host",
                told.len() == 2 && node.may(hosts.id(), Right::Host, "x").await.unwrap().is_ok(),
            );

            give(short(1, MINUTE * 2)).await;
            rt::sleep(secs(100)).await;
            see("it is renewed", may(&runs, &first).await);
            rt::sleep(MINUTE).await;
            see("it ends", !may(&runs, &first).await && !may(&guest().await, &first).await);

            let last = give(short(1, MINUTE * 60)).await;
            let runs = guest().await;
            see("it has the right again", may(&runs, &first).await);
            first.revoke_grant(&root(), &last).await.unwrap();
            rt::sleep(secs(5)).await;
            see("it is revoked", !may(&runs, &first).await && !may(&guest().await, &first).await);
        });
        world.run_for(secs(260))?;
        let seen = seen.lock().unwrap().clone();
        ensure(&world, seen.len() == 7 && seen.iter().all(|(_, holds)| *holds), || format!("{seen:?}"))
    });
}

/// Whoever runs a node hears that its clock is wrong, once two others say so. That of a machine that slept is right, though nobody counted the
/// time.
#[test]
fn a_wrong_clock_is_told_and_no_other() {
    const NODES: usize = 5;
    const HOURS: i64 = 9 * 3_600_000_000_000;
    check::once_each("a_wrong_clock_is_told_and_no_other", 4, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, NODES, |n, builder| builder.identity(identity(n)));
        let told = Arc::new(Mutex::new(Vec::new()));
        for (n, place) in places.iter().enumerate() {
            let (mut events, tells) = (nodes.get(n).events(), told.clone());
            act(&mut world, *place, async move {
                while let Some(event) = events.next().await {
                    let news = match event {
                        MeshEvent::ClockOff { ahead, by } => (n, ahead, by.as_secs().div_ceil(3600)),
                        MeshEvent::ClockRight => (n, false, 0),
                        _ => continue,
                    };
                    tells.lock().unwrap().push(news);
                }
            });
        }
        let told = || told.lock().unwrap().clone();
        world.run_for(secs(90))?;
        world.set_wall(places[3], HOURS);
        world.eventually(secs(190), "it is told", |_| told() == [(3, true, 9)])?;
        world.set_wall(places[3], -HOURS);
        world.eventually(secs(190), "it is told to be right", |_| told().last() == Some(&(3, false, 0)))?;
        for time in [20 + 15 * s.seed() % 60, 1_800] {
            let others = [0, 1, 3, 4].map(|n| places[n]);
            world.partition(&others, &[places[2]], true);
            world.pause(places[2]);
            world.drift(places[2], -999_999);
            world.run_for(secs(time))?;
            world.drift(places[2], 0);
            world.resume(places[2]);
            world.partition(&others, &[places[2]], false);
            world.run_for(secs(300))?;
        }
        ensure(&world, told().len() == 2, || format!("{:?}", told()))
    });
}

/// It lets others in, so it has to know who may come; and nobody hears of it.
#[test]
fn who_does_not_discover_hears_who_is_revoked() {
    check("who_does_not_discover_hears_who_is_revoked", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, 4, |n, builder| {
            let builder = builder.identity(identity(n)).discover(n != 3);
            if n == 0 { builder.root(&root()) } else { builder.grant(&grant(n, MINUTE * 60)) }
        });
        let (from, to) = (nodes.get(2), nodes.get(3).ticket());
        act(&mut world, places[2], async move { _ = from.connect(to).await.unwrap() });
        let lost = nodes.get(2).id();
        let has = || nodes.get(3).peers().iter().any(|peer| peer.id() == lost);
        world.eventually(secs(5), "it is connected", |_| has())?;
        world.run_for(secs(10))?;
        ensure(&world, nodes.get(0).nodes().len() == 3, || "it is shown".into())?;
        let revokes = nodes.get(1);
        act(&mut world, places[1], async move { _ = revokes.revoke(&root(), lost).await.unwrap() });
        world.eventually(secs(3), "it is disconnected", |_| !has())
    });
}

#[test]
fn a_deputy_revokes_members_that_have_padded_their_grants() {
    fn held() -> Grant {
        root().grant(identity(1).id()).join().hops(1).issue(EPOCH).unwrap()
    }
    check("a_deputy_revokes_members_that_have_padded_their_grants", 2, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, 2, |n, builder| {
            let builder = builder.identity(identity(n));
            if n == 0 { builder.root(&root()) } else { builder.grant(&held()) }
        });
        for n in [2, 3] {
            let honest = identity(1).grant(identity(n).id()).join().under(&held()).issue(EPOCH).unwrap();
            let shown = padded(&honest, &identity(n))[n - 2].clone();
            let (place, invite) = (on_time(&mut world), nodes.invite());
            nodes.start(&mut world, place, move || {
                Mesh::builder().identity(identity(n)).join(&invite).grant(&shown)
            });
        }
        world.eventually(secs(30), "all know all", |_| nodes.agree(&[0, 1, 2, 3]))?;
        let deputy = nodes.get(1);
        act(&mut world, places[1], async move {
            for n in [2, 3] {
                _ = deputy.revoke(&identity(1), identity(n).id()).await.unwrap();
            }
        });
        world.eventually(secs(30), "both are out", |_| nodes.agree(&[0, 1]))
    });
}

#[test]
fn a_key_that_is_revoked_loses_a_guard_that_is_dated_ahead() {
    const KEY: usize = 9;
    check("a_key_that_is_revoked_loses_a_guard_that_is_dated_ahead", 2, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, 2, |n, builder| {
            let calls = identity(KEY)
                .grant(identity(n).id())
                .in_mesh(MeshId(root().id().0))
                .call("deploy")
                .issue(EPOCH);
            let builder = builder.identity(identity(n));
            if n == 0 {
                builder.root(&root())
            } else {
                builder.grant(&grant(n, MINUTE * 60)).show(&calls.unwrap())
            }
        });
        let (place, invite) = (ahead(&mut world, MINUTE * 10), nodes.invite());
        nodes.start(&mut world, place, move || {
            Mesh::builder().identity(identity(2)).join(&invite).root(&root())
        });
        world.eventually(secs(30), "all know all", |_| nodes.agree(&[0, 1, 2]))?;
        let early = nodes.get(2);
        act(&mut world, place, async move {
            let guard = Guard::new([Right::Call]).by(identity(KEY).id());
            early.guard_all(&root(), "deploy", guard).await.unwrap();
        });
        world.eventually(secs(10), "it is guarded", |_| (0..2).all(|n| nodes.get(n).guards().len() == 1))?;
        let (server, may) = (nodes.get(0), Arc::new(Mutex::new(false)));
        let says = may.clone();
        act(&mut world, places[0], async move {
            while let Ok(answer) = server.may(identity(1).id(), Right::Call, "deploy").await {
                *says.lock().unwrap() = answer.is_ok();
                rt::sleep(secs(1) / 10).await;
            }
        });
        world.eventually(secs(10), "the key's grant counts", |_| *may.lock().unwrap())?;
        let revokes = nodes.get(1);
        act(
            &mut world,
            places[1],
            async move { _ = revokes.revoke(&root(), identity(KEY).id()).await.unwrap() },
        );
        world.eventually(secs(10), "it counts no more", |_| !*may.lock().unwrap())
    });
}

#[test]
fn who_leaves_is_gone_at_once_and_may_come_back() {
    const NODES: usize = 12;
    check("who_leaves_is_gone_at_once_and_may_come_back", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, NODES, |n, builder| builder.identity(identity(n)));
        let (all, mut others): (Vec<_>, Vec<_>) = ((0..NODES).collect(), (0..NODES).collect());
        others.remove(7);
        world.eventually(secs(30), "all know all", |_| nodes.agree(&all))?;
        world.run_for(secs(30))?;
        let (leaves, done) = (nodes.get(7), Arc::new(Mutex::new(false)));
        let left = done.clone();
        act(&mut world, places[7], async move {
            leaves.shutdown().await;
            *left.lock().unwrap() = true;
        });
        world.eventually(secs(1), "it ended", |_| *done.lock().unwrap())?;
        world.eventually(secs(1) / 5, "nobody shows it", |_| nodes.agree(&others))?;
        let invite = nodes.get(3).invite();
        nodes.start(&mut world, places[7], move || Mesh::builder().identity(identity(7)).join(&invite));
        others.push(NODES);
        world.eventually(secs(2), "it is there again", |_| nodes.agree(&others))
    });
}

/// As after an update: each said that it leaves, and the others have to remember it all the same. The system chose the ports.
#[test]
fn a_mesh_whose_nodes_all_leave_and_come_back_needs_nobody_who_invites() {
    const NODES: usize = 6;
    check("a_mesh_whose_nodes_all_leave_and_come_back_needs_nobody_who_invites", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, NODES, |_, builder| builder.dir("node"));
        world.run_for(secs(90))?;
        ensure(&world, nodes.agree(&(0..NODES).collect::<Vec<_>>()), || "somebody is missing".into())?;
        for (n, place) in places.iter().enumerate() {
            let leaves = nodes.get(n);
            act(&mut world, *place, async move { _ = leaves.shutdown().await });
            // Some live long enough to write down who is left.
            world.run_for(secs(15))?;
        }
        for place in &places {
            nodes.start(&mut world, *place, || Mesh::builder().dir("node"));
        }
        let again: Vec<_> = (NODES..2 * NODES).collect();
        world.eventually(secs(90), "all know all", |_| nodes.agree(&again))
    });
}

/// It was there before, and remembers others: with an invite whose sender is away, and without any.
#[test]
fn who_comes_back_calls_at_once_although_its_inviter_is_away() {
    check("who_comes_back_calls_at_once_although_its_inviter_is_away", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, 4, |_, builder| builder.dir("node"));
        serve(&mut world, places[2], nodes.get(2), secs(0));
        // Less than a minute.
        world.run_for(secs(20))?;
        let invite = nodes.invite();
        for n in [3, 0] {
            let leaves = nodes.get(n);
            act(&mut world, places[n], async move { _ = leaves.shutdown().await });
            world.run_for(secs(15))?;
        }
        for invite in [Some(invite), None] {
            let outcome = Outcome::default();
            let set = outcome.clone();
            act(&mut world, places[3], async move {
                let builder = invite.iter().fold(Mesh::builder().dir("node"), |new, by| new.join(by));
                let mesh = builder.start().await.unwrap();
                let answer = mesh.call("length", &"four").await;
                *set.lock().unwrap() = Some(answer);
                mesh.shutdown().await;
            });
            answered(&mut world, secs(4), &outcome)?;
            world.run_for(secs(10))?;
        }
        Ok(())
    });
}

/// Whoever has just joined hears from the mesh only a moment later where others are.
#[test]
fn who_has_just_joined_reaches_others_by_an_old_ticket_and_by_their_id() {
    check("who_has_just_joined_reaches_others_by_an_old_ticket_and_by_their_id", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        nodes.found(&mut world, 3, |_, builder| builder);
        world.run_for(secs(10))?;
        for addrs in [vec![SocketAddr::from(([192, 0, 2, 99], 7))], Vec::new()] {
            let (place, invite, mut ticket) = (on_time(&mut world), nodes.invite(), nodes.get(2).ticket());
            ticket.addrs = addrs;
            let connected = Arc::new(Mutex::new(None));
            let tells = connected.clone();
            act(&mut world, place, async move {
                let mesh = Mesh::builder().join(&invite).start().await.unwrap();
                let peer = mesh.connect(ticket).await;
                *tells.lock().unwrap() = Some(peer.map(|_| ()));
            });
            world.eventually(secs(5), "the dial ends", |_| connected.lock().unwrap().is_some())?;
            let outcome = connected.lock().unwrap().take();
            ensure(&world, matches!(outcome, Some(Ok(()))), || format!("{outcome:?}"))?;
        }
        Ok(())
    });
}

/// A machine comes to another network, and its node says so. Who never met it reaches it there, and not through others.
#[test]
fn who_moved_is_reached_directly_by_its_id() {
    check("who_moved_is_reached_directly_by_its_id", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, 5, |_, builder| builder);
        world.run_for(secs(20))?;
        let at = |port| SocketAddr::from(([192, 0, 2, 99], port));
        world.rebind(places[4], at(world.addr(places[4]).port()));
        let now = at(nodes.get(4).local_addrs()[0].port());
        nodes.get(4).advertise([now]).unwrap();
        world.run_for(secs(3))?;
        let (place, invite, to) = (world.host(), nodes.get(1).invite(), nodes.get(4).id());
        let path = Arc::new(Mutex::new(None));
        let found = path.clone();
        act(&mut world, place, async move {
            let mesh = Mesh::builder().join(&invite).start().await.unwrap();
            while !mesh.nodes().contains(&to) {
                rt::sleep(secs(1) / 10).await;
            }
            *found.lock().unwrap() = Some(mesh.connect(to).await.unwrap().path().remote);
            std::future::pending::<()>().await;
        });
        world.eventually(secs(5), "it is reached", |_| path.lock().unwrap().is_some())?;
        let remote = *path.lock().unwrap();
        ensure(&world, remote == Some(Remote::Udp(now)), || format!("at {remote:?}"))
    });
}

/// As commands do that end right after they said something.
#[test]
fn who_grants_or_revokes_hears_whether_it_arrived() {
    check("who_grants_or_revokes_hears_whether_it_arrived", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, 3, rooted);
        world.run_for(secs(10))?;
        let (tells, other) = (nodes.get(0), nodes.get(1).id());
        let (heard, cut) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Mutex::new(false)));
        let (says, is_cut) = (heard.clone(), cut.clone());
        act(&mut world, places[0], async move {
            tells.connect(other).await.unwrap();
            says.lock().unwrap().push("connected");
            while !*is_cut.lock().unwrap() {
                rt::sleep(secs(1) / 100).await;
            }
            let grant = grant(2, MINUTE * 60);
            tells.grant(&grant).await.unwrap();
            if rt::timeout(secs(3), tells.granted(&grant)).await.is_err() {
                says.lock().unwrap().push("nobody knows the grant");
            }
            if tells.granted(&grant).await.is_some() {
                says.lock().unwrap().push("it arrived");
            }
            let mut revoked = tells.revoke(&root(), identity(2).id()).await.unwrap();
            tells.shutdown().await;
            while revoked.next().await.is_some() {}
            says.lock().unwrap().push("this node ended");
        });
        let is = |what: &str| heard.lock().unwrap().last() == Some(&what);
        world.eventually(secs(5), "it is connected", |_| is("connected"))?;
        world.partition(&places[..1], &places[1..], true);
        *cut.lock().unwrap() = true;
        world.eventually(secs(5), "it does not arrive", |_| is("nobody knows the grant"))?;
        world.partition(&places[..1], &places[1..], false);
        world.eventually(secs(30), "the node that tells it ends", |_| is("this node ended"))?;
        let arrived = heard.lock().unwrap().contains(&"it arrived");
        ensure(&world, arrived, || format!("{:?}", heard.lock().unwrap()))
    });
}

/// As when all grants are replaced on the day on which the mesh was founded: the founder's own lasts longer than its renewal.
#[test]
fn a_node_whose_grant_is_revoked_shows_a_shorter_one_that_was_told_before() {
    check("a_node_whose_grant_is_revoked_shows_a_shorter_one_that_was_told_before", 4, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = nodes.found(&mut world, 2, rooted);
        world.eventually(secs(10), "both are there", |_| nodes.agree(&[0, 1]))?;
        let (first, second) = (nodes.get(0), nodes.get(1));
        let long = second.grant_of(first.id());
        act(&mut world, places[1], async move {
            let than = grant(1, 60 * MINUTE);
            rt::sleep(secs(1)).await;
            for n in [0, 1] {
                second.grant(&grant(n, 60 * MINUTE)).await.unwrap();
            }
            rt::sleep(secs(1)).await;
            second.revoke_older(&root(), &than).await.unwrap();
        });
        world.run_for(secs(5))?;
        let invite = nodes.invite();
        let place = on_time(&mut world);
        nodes.start(&mut world, place, move || rooted(2, Mesh::builder().join(&invite)));
        world.eventually(secs(20), "a newcomer meets both", |_| nodes.agree(&[0, 1, 2]))?;
        let shown = nodes.get(2).grant_of(first.id());
        let is_new = long.is_some() && shown.is_some() && shown != long;
        ensure(&world, is_new, || "the founder shows the grant that was revoked".into())
    });
}
