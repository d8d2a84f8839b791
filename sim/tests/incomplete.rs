//! What is found in another subnet is all that there is, or the subnet is named as missing.

use std::future::pending;

use net_proto::mesh::index::Predicate;
use net_sdk::channel::Item;
use net_sdk::{Channel, Identity, Mesh, MeshBuilder, caps, pred, rt};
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

/// Has a node tell grants of others until it has no room for more, and waits until these have left it.
fn tells_all_that_it_may(world: &mut World, (host, mesh): &Node) {
    let mesh = mesh.clone();
    let tells = async move {
        for n in 10..=u8::MAX {
            if mesh.grant(&identity(9).grant(identity(n).id()).join().issue(EPOCH).unwrap()).await.is_err() {
                break;
            }
        }
    };
    on(world, *host, "it tells grants", tells).unwrap();
    world.run_for(secs(250)).unwrap();
}

/// Whether a subscriber on this node is admitted within two minutes, or told that a subnet is missing.
fn finds_or_misses(world: &mut World, (host, mesh): &Node, name: String) -> bool {
    let mesh = mesh.clone();
    let looks = async move {
        let mut items = mesh.subscribe(name).await.unwrap();
        rt::timeout(secs(120), items.next()).await.is_ok() || !items.missing().is_empty()
    };
    on(world, *host, "it subscribes", looks).unwrap()
}

#[test]
fn a_gateway_without_room_for_a_longer_summary_hides_no_channel() {
    let (mut world, [eu, gateway, us]) = row();
    world.run_for(secs(5)).unwrap();
    tells_all_that_it_may(&mut world, &gateway);
    let mesh = us.1.clone();
    let opens = async move {
        mesh.announce((0..300).fold(caps(), |all, n| all.tag(&format!("tag{n}")))).await.unwrap();
        mesh.channel("news").open().await.unwrap()
    };
    let _news = on(&mut world, us.0, "it opens a channel", opens).unwrap();
    assert!(finds_or_misses(&mut world, &eu, "news".into()), "nothing is found, and nothing is missing");
}

#[test]
fn a_node_that_has_told_many_grants_opens_no_channel_of_which_nobody_hears() {
    let (mut world, [_eu, gateway, us]) = row();
    world.run_for(secs(5)).unwrap();
    tells_all_that_it_may(&mut world, &us);
    let all = opens_while_it_can(&mut world, &us);
    let is_found = all.last().is_none_or(|last| finds_or_misses(&mut world, &gateway, last.name().into()));
    assert!(is_found, "nobody finds the last of {} channels", all.len());
}

#[test]
fn a_node_with_many_tags_opens_no_channel_of_which_nobody_hears() {
    let (mut world, [_eu, gateway, us]) = row();
    let mesh = us.1.clone();
    let tags = (0..1_000).fold(caps(), |all, n| all.tag(&format!("{n:03}")));
    on(&mut world, us.0, "it says much", async move { mesh.announce(tags).await.unwrap() }).unwrap();
    let all = opens_while_it_can(&mut world, &us);
    let last = all.last().expect("there is room for some");
    let is_found = finds_or_misses(&mut world, &gateway, last.name().into());
    assert!(is_found, "nobody finds the last of {} channels", all.len());
}

/// Up to forty channels, in the order of the alphabet.
fn opens_while_it_can(world: &mut World, (host, mesh): &Node) -> Vec<Channel> {
    let mesh = mesh.clone();
    let opens = async move {
        let mut all = Vec::new();
        while all.len() < 40
            && let Ok(channel) = mesh.channel(format!("sensor/{:02}", all.len())).open().await
        {
            all.push(channel);
        }
        all
    };
    on(world, *host, "it opens channels", opens).unwrap()
}

/// Each of the two is within its limit, and together they are more than others keep of one node.
#[test]
fn a_channel_stays_known_whose_node_revokes_and_tells_all_that_it_may() {
    let (mut world, [_eu, gateway, _us]) = row();
    let own = identity(9).grant(identity(4).id()).join().bear("@us").hops(1).issue(EPOCH).unwrap();
    let host = machine(&mut world);
    let deputy = start(&mut world, host, placed(4, &["@us"]).grant(&own).join(&gateway.1.invite())).unwrap();
    let works = async move {
        let (news, by) = (deputy.channel("news").open().await.unwrap(), identity(4));
        rt::sleep(secs(5)).await;
        for n in 10..=u8::MAX {
            let other = Identity::from_seed(&std::array::from_fn(|at| n ^ at as u8));
            _ = deputy.revoke(&by, other.id()).await;
        }
        for n in 10..=u8::MAX {
            _ = deputy.grant(&by.grant(identity(n).id()).join().under(&own).issue(rt::unix()).unwrap()).await;
        }
        news
    };
    let _news = on(&mut world, host, "it opens a channel, revokes and grants", works).unwrap();
    world.run_for(secs(250)).unwrap();
    assert!(finds_or_misses(&mut world, &gateway, "news".into()), "nobody finds it any more");
}
