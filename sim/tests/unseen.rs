//! What a subscriber hears of events that were published before it was admitted, or had read anything.

use net_sdk::channel::{Item, Subscription};
use net_sdk::{Mesh, rt};
use net_sim::{LinkConfig, Sim, World, check, ensure};

use crate::common::script::{joined, node, on};
use crate::common::secs;

/// Events and losses, until none has come for 20 s.
async fn read(mut items: Subscription) -> Vec<String> {
    let mut heard = Vec::new();
    while let Ok(Some(item)) = rt::timeout(secs(20), items.next()).await {
        match item {
            Item::Event(event) => heard.push(event.json::<u32>().unwrap().to_string()),
            Item::Lost { .. } => heard.push("lost".into()),
            _ => {}
        }
    }
    heard
}

#[test]
fn a_publisher_that_flushes_and_ends_at_once_reaches_who_was_waiting() {
    check("a_publisher_that_flushes_and_ends_at_once_reaches_who_was_waiting", 4, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let (_, first) = node(world, Mesh::builder())?;
        let (here, reader) = joined(world, Mesh::builder(), &first)?;
        let reading = on(world, here, "it waits", async move {
            let items = reader.subscribe("plant").await.unwrap();
            [rt::spawn(read(items))]
        })?;
        world.run_for(secs(5))?;
        let (there, publisher) = node(world, Mesh::builder().join(&first.invite()))?;
        on(world, there, "it publishes and ends", async move {
            let plant = publisher.channel("plant").open().await.unwrap();
            plant.publish_many("plant", 1..=3).unwrap();
            plant.flush().await.unwrap();
            drop(plant);
            _ = publisher.shutdown().await;
        })?;
        let [reading] = reading;
        let heard = on(world, here, "it has read", async move { reading.await.unwrap() })?;
        ensure(world, heard == ["1", "2", "3"], || format!("{heard:?}"))
    });
}

#[test]
fn a_cursor_knows_a_channel_as_soon_as_it_has_joined() {
    check("a_cursor_knows_a_channel_as_soon_as_it_has_joined", 1, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let (here, mesh) = node(world, Mesh::builder())?;
        let heard = on(world, here, "it is opened twice", async move {
            let plant = mesh.channel("plant").open().await.unwrap();
            let mut items = mesh.subscribe("plant").await.unwrap();
            assert!(matches!(items.next().await, Some(Item::Joined { .. })));
            let cursor = items.cursor();
            drop(items);
            plant.publish("plant", &1).unwrap();
            drop(plant);
            let plant = mesh.channel("plant").open().await.unwrap();
            plant.publish("plant", &2).unwrap();
            read(mesh.subscribe("plant").after(cursor).await.unwrap()).await
        })?;
        ensure(world, heard == ["lost", "2"], || format!("{heard:?}"))
    });
}
