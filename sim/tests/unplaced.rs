//! A node names no subnet, and the network lets it talk only to a node of `@eu`, which passes on nothing of `@us`.

use std::future::pending;

use net_sdk::channel::Item;
use net_sdk::{Identity, Mesh, MeshBuilder, pred, rt};
use net_sim::{EPOCH, LinkConfig, Sim, World};

use crate::common::script::{on, start};
use crate::common::{MS, secs};

fn identity(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

fn placed(n: u8, subnets: &[&str]) -> MeshBuilder {
    let builder = Mesh::builder().identity(identity(n)).bind("0.0.0.0:777");
    subnets.iter().fold(builder, |builder, name| builder.subnet(name))
}

/// A machine and its node.
type Node = (u32, Mesh);

/// The world, and in a row: the node without a subnet, one in `@eu`, the gateway, one in `@us`.
fn row() -> (World, [Node; 4]) {
    let (mut world, root) = (World::new(Sim::new(1).config().link(LinkConfig::default())), identity(9));
    let [a, e, g, u] = [0; 4].map(|_| world.spawn_task(|_| pending()));
    world.partition(&[a], &[g, u], true);
    world.partition(&[e], &[u], true);
    let gateway = start(&mut world, g, placed(1, &["@eu", "@us"]).root(&root)).unwrap();
    let mut joins = |host, n, subnets: &[&str], by: &Mesh| {
        let grant = root.grant(identity(n).id()).join().bear("@eu").bear("@us").issue(EPOCH).unwrap();
        start(&mut world, host, placed(n, subnets).grant(&grant).join(&by.invite())).unwrap()
    };
    let (eu, us) = (joins(e, 2, &["@eu"], &gateway), joins(u, 3, &["@us"], &gateway));
    let unplaced = joins(a, 4, &[], &eu);
    world.run_for(secs(30)).unwrap();
    (world, [(a, unplaced), (e, eu), (g, gateway), (u, us)])
}

/// Whether one gets an event of the other, and the subnets that it misses then.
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
        let came = rt::timeout(secs(30), event).await.is_ok();
        (came, items.missing())
    });
    read.unwrap()
}

#[test]
fn it_gets_the_events_of_the_other_subnet() {
    let (mut world, [unplaced, _eu, _gateway, us]) = row();
    assert_eq!(reads(&mut world, unplaced, us), (true, Vec::new()));
}

#[test]
fn the_other_subnet_gets_its_events() {
    let (mut world, [unplaced, _eu, _gateway, us]) = row();
    assert_eq!(reads(&mut world, us, unplaced), (true, Vec::new()));
}

#[test]
fn without_the_gateway_it_says_that_the_other_subnet_is_missing() {
    let (mut world, [unplaced, eu, gateway, us]) = row();
    world.partition(&[eu.0], &[gateway.0], true);
    world.run_for(secs(30)).unwrap();
    assert_eq!(reads(&mut world, unplaced, us), (false, vec![String::from("@us")]));
}

#[test]
fn it_finds_a_node_of_the_other_subnet_and_connects_to_it() {
    let (mut world, [(here, unplaced), _eu, _gateway, (_, us)]) = row();
    let far = us.id();
    let found = on(&mut world, here, "it asks", async move {
        let all = unplaced.find_everywhere(pred!()).await;
        (all.nodes.len(), all.silent, unplaced.connect(far).await.is_ok())
    });
    assert_eq!(found.unwrap(), (4, Vec::new(), true));
}

#[test]
fn a_node_of_the_other_subnet_connects_to_it() {
    let (mut world, [(_, unplaced), _eu, _gateway, (there, us)]) = row();
    let far = unplaced.id();
    let reached = on(&mut world, there, "it connects", async move { us.connect(far).await.is_ok() });
    assert!(reached.unwrap());
}

#[test]
fn its_revocation_waits_for_a_node_of_the_other_subnet() {
    let (mut world, [(here, unplaced), _eu, gateway, (there, us)]) = row();
    world.partition(&[there], &[gateway.0], true);
    let missing = on(&mut world, here, "it revokes", async move {
        let mut revoked = unplaced.revoke(&identity(9), identity(8).id()).await.unwrap();
        while let Ok(Some(_)) = rt::timeout(secs(15), revoked.next()).await {}
        revoked.missing().iter().copied().collect::<Vec<_>>()
    });
    assert_eq!(missing.unwrap(), [us.id()]);
}
