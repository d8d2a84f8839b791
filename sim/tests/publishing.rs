//! What the calls of a publisher promise: batches, and the two ways to wait for subscribers.

use net_sdk::channel::{Item, Subscription};
use net_sdk::{ChannelError, Mesh, rt};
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
