//! A subscriber goes by the rights of publishers wherever they are.

use net_sdk::channel::{Item, Subscription};
use net_sdk::{Guard, Identity, Mesh, MeshBuilder, Right, rt};
use net_sim::{EPOCH, LinkConfig, Sim, World, WorldConfig};

use crate::common::script::{node, on};
use crate::common::{MS, secs};

fn identity(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

fn placed(n: u8, subnets: &[&str]) -> MeshBuilder {
    subnets.iter().fold(Mesh::builder().identity(identity(n)), |builder, name| builder.subnet(name))
}

/// The events that come in so many seconds.
async fn count(items: &mut Subscription, seconds: u64) -> u32 {
    let mut events = 0;
    let counting = async {
        while let Some(item) = items.next().await {
            events += u32::from(matches!(item, Item::Event(_)));
        }
    };
    _ = rt::timeout(secs(seconds), counting).await;
    events
}

/// The renewals are told only in the publisher's subnet, and it has left when its readers look at what it has sent. It shows so many
/// other grants.
fn is_read_after_renewals(shown: u32) {
    let config = WorldConfig { right_clocks: true, ..Sim::new(1).config().link(LinkConfig::delay(MS / 10)) };
    let (world, root) = (&mut World::new(config), identity(9));
    let (_, gateway) = node(world, placed(1, &["@eu", "@us"]).root(&root)).unwrap();
    let long = root.grant(identity(2).id()).join().bear("@eu").issue(EPOCH).unwrap();
    let short =
        root.grant(identity(3).id()).join().bear("@us").host("plant").ttl(secs(60)).issue(EPOCH).unwrap();
    let (here, reader) = node(world, placed(2, &["@eu"]).join(&gateway.invite()).grant(&long)).unwrap();
    let (there, publisher) = node(world, placed(3, &["@us"]).join(&gateway.invite()).grant(&short)).unwrap();
    world.start_task(there, move |runtime| {
        rt::enter(runtime, async move {
            publisher.guard_all(&root, "plant", Guard::new([Right::Host])).await.unwrap();
            let plant = publisher.channel("plant").open().await.unwrap();
            for n in 0..shown {
                let other = root.grant(publisher.id()).call(&n.to_string()).issue(rt::unix()).unwrap();
                publisher.show(&other).await.unwrap();
            }
            for _ in 0..8 {
                let next = short.again(&root).unwrap().ttl(secs(60)).issue(rt::unix()).unwrap();
                publisher.grant(&next).await.unwrap();
                rt::sleep(secs(20)).await;
            }
            plant.publish_many("plant", 0..3).unwrap();
            plant.flush().await.unwrap();
            drop(plant);
            publisher.shutdown().await;
        })
    });
    world.run_for(secs(5)).unwrap();
    let got = on(world, here, "it reads", async move {
        let mut items = reader.subscribe("plant").await.unwrap();
        let mut jobs = reader.subscribe("plant").group("workers").await.unwrap();
        rt::sleep(secs(160)).await;
        (count(&mut items, 1).await, rt::timeout(secs(1), jobs.next()).await.is_ok())
    });
    assert_eq!(got.unwrap(), (3, true));
}

#[test]
fn the_last_events_of_a_publisher_are_read_whose_grant_was_renewed_in_another_subnet() {
    is_read_after_renewals(0);
}

#[test]
fn the_last_events_of_a_publisher_are_read_whose_first_grant_has_given_way() {
    is_read_after_renewals(7);
}

/// Of a publisher in this subnet a reader in `@eu` gets events until it guards, and then neither those nor jobs.
fn is_kept_out(has_root: bool, subnet: &str) {
    let (world, root) = (&mut World::new(Sim::new(1).config().link(LinkConfig::default())), identity(9));
    let first = placed(1, &["@eu", "@us"]);
    let (_, gateway) = node(world, if has_root { first.root(&root) } else { first }).unwrap();
    let joins = |n, name: &str| {
        let builder = placed(n, &[name]).join(&gateway.invite());
        let grant = root.grant(identity(n).id()).join().bear(name).issue(EPOCH).unwrap();
        if has_root { builder.grant(&grant) } else { builder }
    };
    let (here, reader) = node(world, joins(2, "@eu")).unwrap();
    let (there, publisher) = node(world, joins(3, subnet)).unwrap();
    world.start_task(there, move |runtime| {
        rt::enter(runtime, async move {
            let plant = publisher.channel("plant/*").open().await.unwrap();
            loop {
                plant.publish("plant/7", &()).unwrap();
                rt::sleep(500 * MS).await;
            }
        })
    });
    world.run_for(secs(5)).unwrap();
    let got = on(world, here, "it reads", async move {
        let mut items = reader.subscribe("plant/7").await.unwrap();
        assert!(count(&mut items, 5).await > 0);
        reader.guard("plant/*", Guard::new([Right::Host]).by(identity(7).id())).await.unwrap();
        // What was on its way.
        count(&mut items, 3).await;
        let mut anew = reader.subscribe("plant/7").await.unwrap();
        let mut jobs = reader.subscribe("plant/*").group("workers").await.unwrap();
        let has_job = rt::timeout(secs(5), jobs.next()).await.is_ok();
        (count(&mut items, 5).await, count(&mut anew, 5).await, has_job)
    });
    assert_eq!(got.unwrap(), (0, 0, false), "with a root: {has_root}; in {subnet}");
}

#[test]
fn an_own_guard_keeps_out_publishers_of_every_subnet_with_a_root_and_without() {
    for has_root in [true, false] {
        is_kept_out(has_root, "@eu");
        is_kept_out(has_root, "@us");
    }
}
