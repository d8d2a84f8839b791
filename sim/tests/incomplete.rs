//! What is found in another subnet is all that there is, or the subnet is named as missing.

use std::future::pending;

use net_proto::mesh::index::Predicate;
use net_sdk::channel::Item;
use net_sdk::{Identity, Mesh, MeshBuilder, caps, pred, rt};
use net_sim::{EPOCH, LinkConfig, Sim, World};

use crate::common::script::{on, start};
use crate::common::{MS, secs};

const BOTH: &[&str] = &["@eu", "@us"];

/// A machine and its node.
type Node = (u32, Mesh);

fn identity(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

fn placed(n: u8, subnets: &[&str]) -> MeshBuilder {
    let builder = Mesh::builder().identity(identity(n)).bind("0.0.0.0:777");
    subnets.iter().fold(builder, |builder, name| builder.subnet(name))
}

fn machine(world: &mut World) -> u32 {
    world.spawn_task(|_| pending())
}

fn joins(world: &mut World, host: u32, n: u8, subnets: &[&str], by: &Node) -> Node {
    let grant = identity(9).grant(identity(n).id()).join().bear("@eu").bear("@us").issue(EPOCH).unwrap();
    (host, start(world, host, placed(n, subnets).grant(&grant).join(&by.1.invite())).unwrap())
}

/// The world, and in a row: a node in `@eu`, the gateway, one in `@us`.
fn row() -> (World, [Node; 3]) {
    let mut world = World::new(Sim::new(1).config().link(LinkConfig::default()));
    let [e, g, u] = [0; 3].map(|_| machine(&mut world));
    world.partition(&[e], &[u], true);
    let gateway = (g, start(&mut world, g, placed(1, BOTH).root(&identity(9))).unwrap());
    let eu = joins(&mut world, e, 2, &["@eu"], &gateway);
    let us = joins(&mut world, u, 3, &["@us"], &gateway);
    (world, [eu, gateway, us])
}

/// Whether one gets an event of a channel that the other opens now, and the subnets that it misses then.
fn reads(world: &mut World, (here, reader): Node, (there, publisher): Node) -> (bool, Vec<String>) {
    world.start_task(there, move |runtime| {
        rt::enter(runtime, async move {
            let plant = publisher.channel("plant/*").open().await.unwrap();
            loop {
                plant.publish("plant/7", &()).unwrap();
                rt::sleep(500 * MS).await;
            }
        })
    });
    let read = on(world, here, "it reads", async move {
        let mut items = reader.subscribe("plant/7").await.unwrap();
        let event = async { while !matches!(items.next().await.unwrap(), Item::Event(_)) {} };
        let came = rt::timeout(secs(60), event).await.is_ok();
        (came, items.missing())
    });
    read.unwrap()
}

/// Its former subnet keeps what it said there, and hears nothing of its new life.
#[test]
fn a_publisher_is_read_that_crashed_and_came_back_in_the_other_subnet() {
    for before in [&["@eu"][..], BOTH] {
        let (mut world, [eu, gateway, _us]) = row();
        let host = machine(&mut world);
        let _old = joins(&mut world, host, 4, before, &gateway);
        world.run_for(secs(30)).unwrap();
        world.crash_host(host);
        world.run_for(secs(30)).unwrap();
        let moved = joins(&mut world, host, 4, &["@us"], &gateway);
        world.run_for(secs(60)).unwrap();
        assert_eq!(reads(&mut world, eu, moved), (true, Vec::new()), "it was in {before:?}");
    }
}

#[test]
fn who_names_no_subnet_reads_in_one_that_it_heard_earlier() {
    let (mut world, [eu, gateway, us]) = row();
    let host = machine(&mut world);
    let unplaced = joins(&mut world, host, 4, &[], &eu);
    world.run_for(secs(60)).unwrap();
    assert!(unplaced.1.nodes().contains(&us.1.id()));
    world.partition(&[host], &[gateway.0, us.0], true);
    world.run_for(secs(60)).unwrap();
    assert_eq!(reads(&mut world, unplaced, us), (true, Vec::new()));
}

#[test]
fn a_subnet_is_missing_whose_two_gateways_reach_only_each_other() {
    let (mut world, [eu, gateway, us]) = row();
    let host = machine(&mut world);
    let _spare = joins(&mut world, host, 4, BOTH, &gateway);
    world.run_for(secs(30)).unwrap();
    world.partition(&[gateway.0, host], &[us.0], true);
    world.run_for(secs(60)).unwrap();
    let asks = eu.1.clone();
    let all = on(&mut world, eu.0, "it asks", async move { asks.find_everywhere(pred!()).await });
    assert_eq!(all.unwrap().silent, ["@us"]);
    assert_eq!(reads(&mut world, eu, us), (false, vec![String::from("@us")]));
}

/// The second gateway is the nearer one, and hears of the first only over a node of `@eu`.
#[test]
fn a_gateway_without_a_neighbour_in_a_subnet_does_not_answer_for_it() {
    let (mut world, [eu, gateway, us]) = row();
    let [host, here] = [0; 2].map(|_| machine(&mut world));
    world.partition(&[host, here], &[gateway.0, us.0], true);
    let second = joins(&mut world, host, 4, BOTH, &eu);
    let (_, asks) = joins(&mut world, here, 5, &["@eu"], &second);
    world.run_for(secs(60)).unwrap();
    let far = us.1.id();
    let seen = on(&mut world, here, "it asks and revokes", async move {
        let all = asks.find_everywhere(pred!()).await;
        let revoked = asks.revoke(&identity(9), identity(8).id()).await.unwrap();
        (all.nodes.iter().any(|found| found.id == far), revoked.missing().contains(&far))
    });
    assert_eq!(seen.unwrap(), (true, true));
}

#[test]
fn a_watch_crosses_whose_query_is_too_long_for_a_gateway() {
    let (mut world, [(here, eu), _gateway, (there, us)]) = row();
    let (far, says) = (us.id(), us.clone());
    let said = async move { says.announce(caps().tag("gpu")).await.unwrap() };
    on(&mut world, there, "it says so", said).unwrap();
    world.run_for(secs(10)).unwrap();
    let found = on(&mut world, here, "it watches", async move {
        let tests: Vec<_> = (0..30).map(|n| format!("model == \"{n:x>140}\"")).collect();
        let query: Predicate = format!("{} || gpu", tests.join(" || ")).parse().unwrap();
        let mut watch = eu.watch_nodes(&query);
        _ = rt::timeout(secs(20), watch.next()).await;
        eu.find_nodes(&query).iter().map(|found| found.id).collect::<Vec<_>>()
    });
    assert_eq!(found.unwrap(), [far]);
}

/// A row, and a second gateway that can talk only to its node of `@eu`, which is the last here.
fn row_with_a_gateway_aside() -> (World, [Node; 4]) {
    let (mut world, [eu, gateway, us]) = row();
    let host = machine(&mut world);
    world.partition(&[host], &[gateway.0, us.0], true);
    let aside = joins(&mut world, host, 4, BOTH, &eu);
    world.run_for(secs(60)).unwrap();
    (world, [eu, gateway, us, aside])
}

#[test]
fn a_gateway_reads_in_a_subnet_in_which_it_has_no_neighbour() {
    let (mut world, [_eu, _gateway, us, aside]) = row_with_a_gateway_aside();
    assert_eq!(reads(&mut world, aside, us), (true, Vec::new()));
}

#[test]
fn a_gateway_is_read_in_a_subnet_in_which_it_has_no_neighbour() {
    let (mut world, [_eu, _gateway, us, aside]) = row_with_a_gateway_aside();
    assert_eq!(reads(&mut world, us, aside), (true, Vec::new()));
}

#[test]
fn a_gateway_names_its_own_subnet_as_missing_if_nobody_leads_there() {
    let (mut world, [_eu, gateway, us, aside]) = row_with_a_gateway_aside();
    world.crash_host(gateway.0);
    world.run_for(secs(60)).unwrap();
    let asks = aside.1.clone();
    let named = on(&mut world, aside.0, "it asks and revokes", async move {
        let all = asks.find_everywhere(pred!()).await;
        let revoked = asks.revoke(&identity(9), identity(8).id()).await.unwrap();
        [all.silent, revoked.missing_subnets().to_vec()]
    });
    assert_eq!(named.unwrap(), [["@us"]; 2]);
    assert_eq!(reads(&mut world, aside, us), (false, vec![String::from("@us")]));
}

/// They are the nearest gateways of who asks, and those of one that names no subnet.
#[test]
fn gateways_that_are_linked_only_to_each_other_in_a_subnet_do_not_answer_for_it() {
    let (mut world, [eu, gateway, us, aside]) = row_with_a_gateway_aside();
    let hosts = [0; 3].map(|_| machine(&mut world));
    world.partition(&hosts, &[gateway.0, us.0], true);
    world.partition(&hosts[1..], &[eu.0], true);
    let second = joins(&mut world, hosts[0], 5, BOTH, &aside);
    let placed = joins(&mut world, hosts[1], 6, &["@eu"], &second);
    let unplaced = joins(&mut world, hosts[2], 7, &[], &second);
    world.run_for(secs(60)).unwrap();
    let far = us.1.id();
    for (here, asks) in [placed, unplaced, second] {
        let seen = on(&mut world, here, "it asks and connects", async move {
            let all = asks.find_everywhere(pred!()).await;
            (all.nodes.iter().any(|found| found.id == far), all.silent, asks.connect(far).await.is_ok())
        });
        assert_eq!(seen.unwrap(), (true, Vec::new(), true), "machine {here}");
    }
}
