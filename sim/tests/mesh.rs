//! Nodes that know one other node find all of them, by what they can do. The whole SDK in virtual time.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use net_proto::time::Duration;
use net_sdk::{CallError, EntityId, Identity, Invite, Mesh, MeshBuilder, Reliable, caps, pred, rt};
use net_sim::discover::{self, Member, agree, invited};
use net_sim::fleet::Seat;
use net_sim::nat::NatConfig;
use net_sim::plan::What;
use net_sim::{Failure, Fault, Fleet, Plan, Sim, Topology, View, World, check, ensure, scenario};

use crate::common::secs;

/// Nodes whose handles the test has.
#[derive(Clone, Default)]
pub struct Nodes(Arc<Mutex<Vec<Mesh>>>, Option<Identity>);

impl Nodes {
    pub fn get(&self, at: usize) -> Mesh {
        self.0.lock().unwrap()[at].clone()
    }

    /// Starts one; it joins by the invite of `by` and announces its number.
    pub fn start(&self, world: &mut World, by: Option<usize>) -> u32 {
        let place = world.host();
        self.start_at(world, place, by);
        place
    }

    pub fn start_at(&self, world: &mut World, place: u32, by: Option<usize>) {
        let invite: Option<Invite> = by.map(|by| self.get(by).invite());
        let (nodes, number) = (self.clone(), self.0.lock().unwrap().len());
        world.start_task(place, |runtime| {
            rt::enter(runtime, async move {
                let builder = Mesh::builder();
                let builder = match (&invite, &nodes.1) {
                    (None, None) => builder,
                    (None, Some(root)) => builder.root(root),
                    (Some(invite), None) => builder.join(invite),
                    (Some(invite), Some(root)) => {
                        let me = Identity::from_seed(&[number as u8 + 100; 32]);
                        let grant = root.grant(me.id()).join().issue(rt::unix()).unwrap();
                        builder.join(invite).identity(me).grant(&grant)
                    }
                };
                let mesh = builder.start().await.unwrap();
                let even = if number % 2 == 0 { caps().tag("even") } else { caps() };
                nodes.0.lock().unwrap().push(mesh.clone());
                mesh.announce(even.number("number", number)).await.unwrap();
                drop(mesh);
                std::future::pending::<()>().await;
            })
        });
        world.run_for(secs(1) / 10).unwrap();
        if self.1.is_some() {
            // It waits for the sender of its invite.
            world.eventually(secs(10), "a node starts", |_| self.0.lock().unwrap().len() > number).unwrap();
        }
    }

    /// Whom a node finds who are even.
    fn found(&self, at: usize) -> BTreeSet<EntityId> {
        self.get(at).find_nodes(pred!(even)).iter().map(|found| found.id).collect()
    }

    fn ids(&self, which: impl Iterator<Item = usize>) -> BTreeSet<EntityId> {
        which.filter(|at| at % 2 == 0).map(|at| self.get(at).id()).collect()
    }
}

#[test]
fn a_mesh_outlives_the_node_that_everybody_joined_by() {
    const NODES: usize = 12;
    check::once_each("a_mesh_outlives_the_node_that_everybody_joined_by", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places: Vec<_> = (0..NODES).map(|n| nodes.start(&mut world, (n > 0).then_some(0))).collect();
        let all = nodes.ids(0..NODES);
        world.eventually(secs(30), "all know all", |_| (0..NODES).all(|at| nodes.found(at) == all))?;
        // Neighbours are found, and not only the one who invited.
        world.run_for(secs(30))?;
        for place in &places[..3] {
            world.crash_host(*place);
        }
        let left = nodes.ids(3..NODES);
        world.eventually(secs(15), "the dead are not shown", |_| {
            (3..NODES).all(|at| nodes.found(at) == left)
        })?;
        // Who comes now needs no invite of the first.
        nodes.start(&mut world, Some(7));
        let left = nodes.ids(3..=NODES);
        world.eventually(secs(15), "the newcomer is found", |_| {
            (3..=NODES).all(|at| nodes.found(at) == left)
        })?;
        ensure(&world, left.len() == 5, || format!("{left:?}"))
    });
}

/// Has a node serve `length`, which takes so long.
pub fn serve(world: &mut World, place: u32, mesh: Mesh, takes: Duration) {
    world.start_task(place, |runtime| {
        rt::enter(runtime, async move {
            let length = move |_, text: String| async move {
                rt::sleep(takes).await;
                Ok(text.len())
            };
            let _on = mesh.serve("length", length).limit(1).await.unwrap();
            std::future::pending::<()>().await;
        })
    });
}

pub type Outcome = Arc<Mutex<Option<Result<usize, CallError>>>>;

/// Calls `length` from a node.
fn call(world: &mut World, place: u32, mesh: Mesh, within: Duration) -> Outcome {
    let outcome = Outcome::default();
    let set = outcome.clone();
    world.start_task(place, |runtime| {
        rt::enter(runtime, async move {
            let got = mesh.call("length", &"four").within(within).await;
            *set.lock().unwrap() = Some(got);
        })
    });
    outcome
}

/// Waits for the answer.
pub fn answered(world: &mut World, within: Duration, outcome: &Outcome) -> Result<(), Failure> {
    world.eventually(within, "an outcome", |_| outcome.lock().unwrap().is_some())?;
    let got = outcome.lock().unwrap().take();
    ensure(world, got == Some(Ok(4)), || format!("{got:?}"))
}

#[test]
fn who_is_revoked_is_gone_from_all_within_seconds() {
    const NODES: usize = 8;
    check("who_is_revoked_is_gone_from_all_within_seconds", 5, |s: Sim| {
        let mut world = World::new(s.config());
        let root = Identity::from_seed(&[1; 32]);
        let nodes = Nodes(Arc::default(), Some(root.clone()));
        let places: Vec<_> = (0..NODES).map(|n| nodes.start(&mut world, (n > 0).then_some(0))).collect();
        let know = |at: usize| nodes.get(at).nodes().len();
        world.eventually(secs(30), "all know all", |_| (0..NODES).all(|at| know(at) == NODES))?;
        world.run_for(secs(10))?;
        let (revokes, lost) = (nodes.get(5), nodes.get(2).id());
        world.start_task(places[5], |runtime| {
            rt::enter(runtime, async move {
                revokes.revoke(&root, lost).await.unwrap();
                drop(revokes);
                std::future::pending::<()>().await;
            })
        });
        let others = || (0..NODES).filter(|at| *at != 2);
        let gone = |at: usize| {
            let mesh = nodes.get(at);
            know(at) == NODES - 1 && mesh.peers().iter().all(|peer| peer.id() != lost)
        };
        world.eventually(secs(3), "all are without it", |_| others().all(gone))?;
        // It goes on trying.
        for _ in 0..60 {
            world.run_for(secs(1))?;
            ensure(&world, others().all(gone) && nodes.get(2).peers().is_empty(), || "it came back".into())?;
        }
        Ok(())
    });
}

#[test]
fn a_call_finds_its_server_anywhere_in_the_mesh() {
    const NODES: usize = 24;
    const CALLER: usize = 12;
    check::once_each("a_call_finds_its_server_anywhere_in_the_mesh", 2, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places: Vec<_> = (0..NODES).map(|n| nodes.start(&mut world, (n > 0).then_some(0))).collect();
        world.run_for(secs(30))?;
        let (caller, at) =
            (nodes.get(CALLER), |id: EntityId| (0..NODES).find(|at| nodes.get(*at).id() == id).unwrap());
        let links = caller.links().into_iter().filter(|link| link.ends.contains(&caller.id()));
        let near: Vec<_> = links.flat_map(|link| link.ends).map(at).collect();
        let far: Vec<_> = (0..NODES).filter(|at| *at != CALLER && !near.contains(at)).take(6).collect();
        for server in &far {
            serve(&mut world, places[*server], nodes.get(*server), secs(0));
        }
        world.run_for(secs(10))?;
        let found = caller.find_nodes(pred!(nrpc("length")));
        ensure(&world, found.len() == far.len() && far.len() > 1, || format!("{found:?}"))?;
        // All but the last one die, and nobody knows yet.
        for found in &found[..found.len() - 1] {
            world.crash_host(places[at(found.id)]);
        }
        let got = call(&mut world, places[CALLER], caller.clone(), secs(4));
        answered(&mut world, secs(5), &got)
    });
}

/// The only server died a moment ago, and nobody knows yet.
#[test]
fn a_call_reaches_a_server_that_comes_while_a_dead_one_is_dialled() {
    check("a_call_reaches_a_server_that_comes_while_a_dead_one_is_dialled", 2, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places: Vec<_> = (0..4).map(|n| nodes.start(&mut world, (n > 0).then_some(0))).collect();
        serve(&mut world, places[2], nodes.get(2), secs(0));
        world.run_for(secs(10))?;
        world.crash_host(places[2]);
        let got = call(&mut world, places[1], nodes.get(1), secs(10));
        world.run_for(secs(1))?;
        serve(&mut world, places[3], nodes.get(3), secs(0));
        answered(&mut world, secs(10), &got)
    });
}

/// A newcomer knows only who invited him, who serves nothing, and calls at once.
#[test]
fn who_joins_a_mesh_reaches_its_servers_at_once() {
    check("who_joins_a_mesh_reaches_its_servers_at_once", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places: Vec<_> = (0..3).map(|n| nodes.start(&mut world, (n > 0).then_some(0))).collect();
        serve(&mut world, places[2], nodes.get(2), secs(0));
        world.run_for(secs(10))?;
        let (place, invite, outcome) = (world.host(), nodes.get(0).invite(), Outcome::default());
        let set = outcome.clone();
        world.start_task(place, |runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().join(&invite).start().await.unwrap();
                *set.lock().unwrap() = Some(mesh.call("length", &"four").await);
                std::future::pending::<()>().await;
            })
        });
        answered(&mut world, secs(11), &outcome)
    });
}

/// Who did not serve a name when it was asked is asked ever more seldom; but what it says to the mesh counts at once.
#[test]
fn a_service_that_begins_late_is_found_as_soon_as_it_says_so() {
    check("a_service_that_begins_late_is_found_as_soon_as_it_says_so", 2, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places = [None, Some(0)].map(|by| nodes.start(&mut world, by));
        let (caller, outcome) = (nodes.get(1), Outcome::default());
        let set = outcome.clone();
        world.start_task(places[1], |runtime| {
            rt::enter(runtime, async move {
                loop {
                    let got = caller.call("length", &"four").await;
                    if got.is_ok() {
                        *set.lock().unwrap() = Some(got);
                        return;
                    }
                    rt::sleep(secs(1) / 10).await;
                }
            })
        });
        // It was asked after 16 s, and is not asked again before 32 s.
        world.run_for(secs(20))?;
        serve(&mut world, places[0], nodes.get(0), secs(0));
        answered(&mut world, secs(4), &outcome)
    });
}

/// The server that a node is connected to is busy, and another one, to which it is not, has nothing to do.
#[test]
fn a_busy_server_is_no_reason_to_ask_nobody_else() {
    const NODES: usize = 24;
    check::once_each("a_busy_server_is_no_reason_to_ask_nobody_else", 2, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places: Vec<_> = (0..NODES).map(|n| nodes.start(&mut world, (n > 0).then_some(0))).collect();
        world.run_for(secs(30))?;
        let caller = nodes.get(12);
        let near: Vec<_> = caller.peers().iter().map(|peer| peer.id()).collect();
        let of = |is_near: bool| {
            let mut all = (0..NODES).filter(|at| *at != 12);
            all.find(|at| near.contains(&nodes.get(*at).id()) == is_near).expect("one of 24")
        };
        let (busy, idle) = (of(true), of(false));
        serve(&mut world, places[busy], nodes.get(busy), secs(100));
        world.run_for(secs(5))?;
        let first = call(&mut world, places[12], caller.clone(), secs(100));
        world.run_for(secs(1))?;
        serve(&mut world, places[idle], nodes.get(idle), secs(0));
        world.run_for(secs(5))?;
        let got = call(&mut world, places[12], caller, secs(4));
        answered(&mut world, secs(5), &got)?;
        ensure(&world, first.lock().unwrap().is_none(), || "the first server was not busy".into())
    });
}

/// The same, but the other one died a moment ago: whoever asks hears that the first one is busy, and still has time.
#[test]
fn a_busy_server_is_told_while_there_is_time_though_another_one_is_dead() {
    const NODES: usize = 12;
    check::once_each("a_busy_server_is_told_while_there_is_time", 2, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let places: Vec<_> = (0..NODES).map(|n| nodes.start(&mut world, (n > 0).then_some(0))).collect();
        world.run_for(secs(30))?;
        let caller = nodes.get(6);
        let near: Vec<_> = caller.peers().iter().map(|peer| peer.id()).collect();
        let of = |is_near: bool| {
            let mut all = (0..NODES).filter(|at| *at != 6);
            all.find(|at| near.contains(&nodes.get(*at).id()) == is_near).expect("one of them")
        };
        let (busy, dead) = (of(true), of(false));
        serve(&mut world, places[busy], nodes.get(busy), secs(100));
        world.run_for(secs(5))?;
        let _first = call(&mut world, places[6], caller.clone(), secs(100));
        world.run_for(secs(1))?;
        serve(&mut world, places[dead], nodes.get(dead), secs(0));
        world.run_for(secs(5))?;
        world.crash_host(places[dead]);
        // Half of the time goes by in waiting for the busy one.
        let got = call(&mut world, places[6], caller, secs(8));
        world.eventually(secs(6), "an outcome", |_| got.lock().unwrap().is_some())?;
        let got = got.lock().unwrap().take();
        let busy = |error: &CallError| matches!(error.cause(), net_sdk::call::Cause::Busy(_));
        ensure(&world, matches!(&got, Some(Err(error)) if busy(error)), || format!("{got:?}"))
    });
}

#[test]
fn nodes_behind_translations_reach_each_other_through_a_public_one() {
    check("nodes_behind_translations_reach_each_other_through_a_public_one", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        nodes.start(&mut world, None);
        nodes.start(&mut world, Some(0));
        let hidden = [(); 2].map(|()| {
            let (place, nat) = (world.host(), world.nat(NatConfig::default()));
            world.behind(place, nat);
            nodes.start_at(&mut world, place, Some(0));
            place
        });
        world
            .eventually(secs(30), "they know each other", |_| nodes.found(3).contains(&nodes.get(2).id()))?;
        let (from, to) = (nodes.get(3), nodes.get(2));
        let got: Arc<Mutex<Vec<u8>>> = Arc::default();
        let gets = got.clone();
        world.start_task(hidden[1], |runtime| {
            rt::enter(runtime, async move {
                let accepts =
                    rt::spawn(async move { to.accept_stream().await.unwrap().recv().await.unwrap() });
                let peer = from.connect(from.find_nodes(pred!(number == 2))[0].id).await.unwrap();
                let stream = peer.open_stream("logs", Reliable).await.unwrap();
                stream.send(b"hello").await.unwrap();
                let message = accepts.await.unwrap().unwrap();
                gets.lock().unwrap().extend_from_slice(&message);
            })
        });
        world.eventually(secs(30), "a message", |_| *got.lock().unwrap() == b"hello")
    });
}

/// A laptop was shut when the other one began to connect, and no relay knew it any more. Nobody can dial either of the two.
#[test]
fn who_comes_back_is_reached_by_who_waits_for_it() {
    check("who_comes_back_is_reached_by_who_waits_for_it", 3, |s: Sim| {
        let mut world = World::new(s.config());
        let nodes = Nodes::default();
        let relays = [None, Some(0)].map(|by| nodes.start(&mut world, by));
        let hidden = [(); 2].map(|()| {
            let (place, nat) = (world.host(), world.nat(NatConfig::default()));
            world.behind(place, nat);
            nodes.start_at(&mut world, place, Some(0));
            place
        });
        let (from, to) = (nodes.get(3), nodes.get(2).id());
        let finds = |_: &World| nodes.found(3).contains(&to);
        world.eventually(secs(30), "it is found", finds)?;
        world.partition(&relays, &hidden[..1], true);
        world.run_for(secs(60))?;
        ensure(&world, !finds(&world), || "it is still found".into())?;
        let connected = Arc::<Mutex<Option<bool>>>::default();
        let set = connected.clone();
        world.start_task(hidden[1], |runtime| {
            rt::enter(runtime, async move {
                *set.lock().unwrap() = Some(from.connect(to).await.is_ok());
            })
        });
        // The relays have said that they do not know it.
        world.run_for(secs(3))?;
        ensure(&world, connected.lock().unwrap().is_none(), || "the dial is over".into())?;
        world.partition(&relays, &hidden[..1], false);
        world.eventually(secs(15), "it is found again", finds)?;
        world.eventually(secs(5), "it is connected", |_| *connected.lock().unwrap() == Some(true))
    });
}

/// Nodes of a fleet that the first one invited, but for what `how` says.
fn members(s: Sim, count: u32, how: impl Fn(&Seat, MeshBuilder) -> MeshBuilder + 'static) -> Fleet<Member> {
    let mut fleet = s.fleet(Topology::Ring(count));
    fleet.spawn_all(move |seat| {
        let member = Member::default();
        (member.clone(), member.run(how(seat, invited(seat))))
    });
    fleet
}

#[test]
fn whatever_happens_nodes_find_each_other_again() {
    check::once_each("whatever_happens_nodes_find_each_other_again", 4, |s: Sim| {
        let swarm = scenario::swarm("discover", 6, secs(20));
        discover::live(&Plan::random(s.seed(), &swarm)).map(drop)
    });
}

/// What nodes say holds for six hours.
#[test]
fn a_clock_that_is_hours_off_hides_nobody() {
    const HOURS: i64 = 3_600_000_000_000;
    check::once_each("a_clock_that_is_hours_off_hides_nobody", 4, |s: Sim| {
        let by = if s.seed().is_multiple_of(2) { 9 } else { -9 } * HOURS;
        for (count, wrong) in [(2, 1), (6, if s.seed() < 2 { 0 } else { 3 })] {
            let mut fleet = members(s, count, |_, builder| builder);
            fleet.world().set_wall(wrong, by);
            fleet.run_for(secs(1))?;
            fleet.eventually(secs(60), "all know all", agree)?;
            fleet.stays(secs(70), "all know all", agree)?;
        }
        Ok(())
    });
}

#[test]
fn who_starts_before_the_sender_of_its_invite_finds_the_mesh() {
    check("who_starts_before_the_sender_of_its_invite_finds_the_mesh", 2, |s: Sim| {
        let mut fleet = members(s, 5, |_, builder| builder);
        fleet.run_for(secs(0))?;
        fleet.world().schedule_fault(Fault::new(secs(0), secs(70), What::Crash(0)));
        fleet.run_for(secs(71))?;
        fleet.eventually(secs(90), "all know all", agree)
    });
}

/// A site starts while its line is down. Its first node has company: a member that it invited, or a hidden program.
#[test]
fn who_has_company_goes_on_dialling_the_sender_of_its_invite() {
    check::once_each("who_has_company_goes_on_dialling_the_sender_of_its_invite", 2, |s: Sim| {
        let is_member = s.seed().is_multiple_of(2);
        let mut fleet = members(s, 3, move |seat, builder| match seat.node() {
            2 => builder.join(&seat.invite(1)).accept(is_member),
            _ => builder,
        });
        fleet.world().partition(&[0], &[1, 2], true);
        fleet.run_for(secs(70))?;
        fleet.world().partition(&[0], &[1, 2], false);
        let shown = 2 + usize::from(is_member);
        let finds = |v: &View<'_, Member>| v.running().all(|(_, member)| member.shows().len() == shown);
        fleet.eventually(secs(90), "all find all", finds)
    });
}

#[test]
fn a_mesh_that_restarts_at_once_needs_nobody_who_invites() {
    check("a_mesh_that_restarts_at_once_needs_nobody_who_invites", 2, |s: Sim| {
        let mut fleet = members(s, 6, |_, builder| builder.dir("node"));
        fleet.run_for(secs(90))?;
        fleet.eventually(secs(1), "all know all", agree)?;
        fleet.world().crash_host(0);
        for node in 1..6 {
            fleet.world().schedule_fault(Fault::new(secs(1), secs(5), What::Crash(node)));
        }
        fleet.run_for(secs(8))?;
        fleet.eventually(secs(90), "all know all", agree)
    });
}

/// Those behind routers may meet its new life over the other relay first, which is no link.
#[test]
fn a_relay_that_is_back_takes_over_from_the_last_one() {
    check::once_each("a_relay_that_is_back_takes_over_from_the_last_one", 3, |s: Sim| {
        let mut fleet = members(s, 5, |_, builder| builder.dir("node"));
        for hidden in [3, 4] {
            let nat = fleet.world().nat(NatConfig::default());
            fleet.world().behind(hidden, nat);
        }
        fleet.run_for(secs(15))?;
        fleet.world().crash_host(0);
        fleet.world().schedule_fault(Fault::new(secs(15), secs(15), What::Crash(1)));
        fleet.run_for(secs(45))?;
        fleet.world().crash_host(2);
        fleet.run_for(secs(7))?;
        fleet.eventually(secs(1), "all know all", agree)
    });
}

#[test]
fn who_is_hidden_goes_on_when_its_neighbour_dies() {
    check("who_is_hidden_goes_on_when_its_neighbour_dies", 2, |s: Sim| {
        let mut fleet = members(s, 6, |seat, builder| builder.accept(seat.node() != 5));
        let finds = |v: &View<'_, Member>| {
            let others = v.running().filter(|(node, _)| *node != 5);
            let all: Option<BTreeSet<_>> = others.map(|(_, m)| Some(m.mesh()?.id())).collect();
            v.get(5).is_some_and(|hidden| Some(hidden.shows()) == all)
        };
        fleet.run_for(secs(30))?;
        fleet.eventually(secs(1), "it finds all", finds)?;
        fleet.world().crash_host(0);
        fleet.run_for(secs(10))?;
        fleet.eventually(secs(30), "it finds the others", finds)?;
        fleet.stays(secs(100), "it finds the others", finds)
    });
}

/// Whoever is behind a translation is reached over the first node at first, and over two others when that one dies. These came
/// later, and no relay knows both ends.
#[test]
fn a_way_that_came_later_takes_over() {
    check("a_way_that_came_later_takes_over", 2, |s: Sim| {
        let mut fleet = members(s, 5, |_, builder| builder);
        for hidden in [1, 2] {
            let nat = fleet.world().nat(NatConfig::default());
            fleet.world().behind(hidden, nat);
        }
        fleet.world().partition(&[1], &[4], true);
        fleet.world().partition(&[2], &[3], true);
        fleet.run_for(secs(0))?;
        for later in [3, 4] {
            fleet.world().schedule_fault(Fault::new(secs(0), secs(30), What::Crash(later)));
        }
        fleet.run_for(secs(10))?;
        let (from, to) = fleet.view(|v| (v.get(1).and_then(Member::mesh), v.get(2).and_then(Member::mesh)));
        let (Some(from), Some(to)) = (from, to) else {
            return ensure(fleet.world(), false, || "no nodes".into());
        };
        let said: Arc<Mutex<u32>> = Arc::default();
        let says = said.clone();
        fleet.world().start_task(1, |runtime| {
            rt::enter(runtime, async move {
                let peer = from.connect(to.id()).await.unwrap();
                let stream = peer.open_stream("talk", Reliable).await.unwrap();
                loop {
                    stream.send(b"still there").await.unwrap();
                    stream.flush().await.unwrap();
                    *says.lock().unwrap() += 1;
                    rt::sleep(secs(1)).await;
                }
            })
        });
        fleet.run_for(secs(60))?;
        fleet.eventually(secs(30), "all know all", agree)?;
        fleet.world().crash_host(0);
        fleet.run_for(secs(20))?;
        let before = *said.lock().unwrap();
        fleet.run_for(secs(10))?;
        let after = *said.lock().unwrap();
        ensure(fleet.world(), after >= before + 8, || format!("{before} messages, then {after}"))
    });
}
