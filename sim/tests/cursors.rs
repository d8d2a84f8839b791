//! A subscription from a cursor hears what it lost at a channel that the cursor does not know.

use std::future::Future;
use std::sync::{Arc, Mutex};

use net_proto::bus::Position;
use net_sdk::channel::{Cursor, Item, Subscription};
use net_sdk::{EntityId, Mesh, rt};
use net_sim::{LinkConfig, World, WorldConfig, check, ensure};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// The story publishes ten events where three are kept, and returns what a subscriber heard of them.
fn accounts_for_all<F>(name: &str, story: fn(Mesh, Mesh) -> F)
where
    F: Future<Output = Vec<String>> + Send + 'static,
{
    check(name, 1, move |s| {
        let config = WorldConfig { right_clocks: true, ..s.config().link(LinkConfig::default()) };
        let mut world = World::new(config);
        let heard = Arc::<Mutex<Option<Vec<String>>>>::default();
        let put = heard.clone();
        world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let publisher = Mesh::builder().start().await.unwrap();
                let reader = Mesh::builder().join(&publisher.invite()).start().await.unwrap();
                rt::sleep(secs(3)).await;
                let heard = story(reader, publisher).await;
                *put.lock().unwrap() = Some(heard);
            })
        });
        world.eventually(secs(60), "the last event comes", |_| heard.lock().unwrap().is_some())?;
        let heard = heard.lock().unwrap().take().unwrap();
        ensure(&world, heard == ["lost 0 to 7", "8", "9", "10"], || format!("{heard:?}"))
    });
}

/// Events and losses, up to the tenth event.
async fn read(mut items: Subscription) -> Vec<String> {
    let mut heard = Vec::new();
    while heard.last().is_none_or(|last| last != "10") {
        match items.next().await.unwrap() {
            Item::Event(event) => heard.push(event.json::<u32>().unwrap().to_string()),
            Item::Lost { from, to, .. } => heard.push(format!("lost {} to {}", from.minor, to.minor)),
            _ => {}
        }
    }
    heard
}

#[test]
fn a_cursor_hears_what_a_later_publisher_discarded() {
    accounts_for_all("a later publisher", |reader, publisher| async move {
        let items = reader.subscribe("plant/*").after(Cursor::default()).await.unwrap();
        let plant = publisher.channel("plant/*").keep(3, 1 << 20).open().await.unwrap();
        plant.publish_many("plant/7", 1..=10).unwrap();
        plant.stored().await.unwrap();
        read(items).await
    });
}

#[test]
fn a_cursor_saved_before_the_first_event_hears_what_was_discarded() {
    accounts_for_all("an early cursor", |reader, publisher| async move {
        let plant = publisher.channel("plant/*").keep(3, 1 << 20).open().await.unwrap();
        let mut items = reader.subscribe("plant/*").await.unwrap();
        assert!(matches!(items.next().await, Some(Item::Joined { .. })));
        let cursor = items.cursor();
        drop(items);
        plant.publish_many("plant/7", 1..=10).unwrap();
        plant.stored().await.unwrap();
        read(reader.subscribe("plant/*").after(cursor).await.unwrap()).await
    });
}

/// The near publisher has less than the cursor says, as after a backup. The far one answers while `subscribe` still waits.
#[test]
fn the_loss_at_one_channel_does_not_set_a_cursor_back_at_another() {
    type Entries = Vec<(EntityId, String, (Option<Position>, u32, Option<Position>))>;
    let mut all = Machines::apart(&["", "", ""], |_, to| MS * 10 * to);
    let _open = [1, 2].map(|host| {
        let opening = all.node(host).channel("plant");
        all.on(host, async {
            let plant = opening.open().await.unwrap();
            plant.publish("plant", &1).unwrap();
            plant
        })
    });
    all.run_for(secs(5));
    let mesh = all.node(0);
    let (before, after) = all.on(0, async move {
        let mut items = mesh.subscribe("plant").after(Cursor::default()).await.unwrap();
        while rt::timeout(secs(1), items.next()).await.is_ok() {}
        let mut entries: Entries = postcard::from_bytes(&postcard::to_vec(&items.cursor()).unwrap()).unwrap();
        let (.., (near, ..)) = entries.iter_mut().find(|entry| entry.0 == id(1)).unwrap();
        near.as_mut().unwrap().minor += 5;
        let ahead: Cursor = postcard::from_bytes(&postcard::to_vec(&entries).unwrap()).unwrap();
        let mut items = mesh.subscribe("plant").after(ahead.clone()).await.unwrap();
        assert!(matches!(items.next().await, Some(Item::Refused { .. })));
        (ahead, items.cursor())
    });
    assert_eq!(before, after);
}
