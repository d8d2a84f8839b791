//! What the calls of a publisher promise: batches, the two ways to wait for subscribers, and who keeps it out.

use net_sdk::channel::{Item, Subscription};
use net_sdk::{ChannelError, EntityId, Guard, Identity, Mesh, No, Right, pred, rt};
use net_sim::{LinkConfig, Sim, World, check, ensure};

use crate::common::script::{joined, node, on};
use crate::common::secs;

/// The events that come, until none has for 20 s.
async fn read(mut items: Subscription) -> Vec<String> {
    let mut heard = Vec::new();
    while let Ok(Some(item)) = rt::timeout(secs(20), items.next()).await {
        if let Item::Event(event) = item {
            heard.push(event.json().unwrap());
        }
    }
    heard
}

#[test]
fn a_batch_is_published_whole_or_not_at_all() {
    check("a_batch_is_published_whole_or_not_at_all", 1, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let (here, mesh) = node(world, Mesh::builder())?;
        let heard = on(world, here, "it publishes and reads", async move {
            let plant = mesh.channel("plant").open().await.unwrap();
            let items = mesh.subscribe("plant").await.unwrap();
            let refused = plant.publish_many("plant", ["fits", &"x".repeat(2 << 20)]);
            assert!(matches!(refused, Err(ChannelError::TooLarge { .. })), "{refused:?}");
            // As another thread might, while the batch is put together.
            let batch = ["a", "b"].into_iter().inspect(|_| plant.publish("plant", "other").unwrap());
            plant.publish_many("plant", batch).unwrap();
            read(items).await
        })?;
        ensure(world, heard == ["other", "other", "a", "b"], || format!("{heard:?}"))
    });
}

#[test]
fn delivered_waits_for_subscribers_and_flush_for_those_to_come_too() {
    check("delivered_waits_for_subscribers_and_flush_for_those_to_come_too", 4, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let (there, publisher) = node(world, Mesh::builder())?;
        let (here, reader) = joined(world, Mesh::builder(), &publisher)?;
        let plant = on(world, there, "it opens", async move {
            let began = rt::now();
            let plant = publisher.channel("plant").open().await.unwrap();
            plant.delivered().await.unwrap();
            assert!(rt::now() < began + secs(2));
            plant.flush().await.unwrap();
            assert!(rt::now() >= began + secs(2));
            plant
        })?;
        let items = on(world, here, "it is admitted", async move {
            let items = reader.subscribe("plant").await.unwrap();
            items.admitted().unwrap();
            items
        })?;
        let plant = on(world, there, "it waits for who reads nothing", async move {
            // More than a subscriber takes unread.
            for _ in 0..40 {
                plant.publish("plant", &"x".repeat(100_000)).unwrap();
            }
            assert!(rt::timeout(secs(10), plant.delivered()).await.is_err());
            plant
        })?;
        let [reading] = on(world, here, "it reads", async move { [rt::spawn(read(items))] })?;
        on(world, there, "it ends", async move { plant.delivered().await.unwrap() })?;
        let heard = on(world, here, "it has read", async move { reading.await.unwrap().len() })?;
        ensure(world, heard == 40, || format!("{heard} events"))
    });
}

#[test]
fn a_publisher_learns_which_subscribers_keep_it_out_and_why() {
    check("a_publisher_learns_which_subscribers_keep_it_out_and_why", 2, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let (there, publisher) = node(world, Mesh::builder())?;
        let (here, reader) = joined(world, Mesh::builder(), &publisher)?;
        let (id, reader_id, ops) = (publisher.id(), reader.id(), Identity::from_seed(&[9; 32]));
        let guard = Guard::new([Right::Host]).by(ops.id());
        let mesh = publisher.clone();
        let (plant, dock) = on(world, there, "it opens", async move {
            // Without a root that does not help, and must not hide the refusal either.
            let grant = ops.grant(id).in_mesh(mesh.mesh_id()).host("*").ttl(secs(30 * 86_400));
            // Clocks differ: it has to have begun at the subscriber.
            let grant = grant.issue(rt::unix() - secs(86_400)).unwrap();
            mesh.show(&grant).await.unwrap();
            (mesh.channel("plant/*").open().await.unwrap(), mesh.channel("dock").open().await.unwrap())
        })?;
        let hears = |world: &mut World, wary: usize, refusals: &[(EntityId, No)]| {
            let said = || publisher.find_nodes(pred!(chan_guard)).len();
            world.eventually(secs(10), "it is known who has to be asked", |_| said() == wary)?;
            let (plant, dock) = (plant.clone(), dock.clone());
            let heard: Vec<_> = on(world, there, "it asks", async move {
                plant.flush().await.unwrap();
                assert!(dock.refusals().await.is_empty(), "nobody subscribes there");
                plant.refusals().await.iter().map(|refusal| (refusal.by, refusal.why)).collect()
            })?;
            ensure(world, heard == refusals, || format!("{heard:?}"))
        };
        let set = |world: &mut World, guard: Guard| {
            let reader = reader.clone();
            on(world, here, "it guards", async move { reader.guard("*", guard).await.unwrap() })
        };
        let subscribe = |world: &mut World| {
            let reader = reader.clone();
            on(world, here, "it subscribes", async move { reader.subscribe("plant/7").await.unwrap() })
        };
        let refused = [(reader_id, No::NoRoot)];
        let first = subscribe(world)?;
        set(world, guard.clone())?;
        hears(world, 1, &refused[..])?;
        let second = subscribe(world)?;
        on(world, here, "one of two ends", async move { drop(first) })?;
        hears(world, 1, &refused[..])?;
        on(world, here, "the other one ends", async move { drop(second) })?;
        hears(world, 0, &[][..])?;
        let _third = subscribe(world)?;
        hears(world, 1, &refused[..])?;
        set(world, guard.by(id))?;
        hears(world, 1, &[][..])
    });
}
