//! What a subscriber hears of a channel that is closed and opened again.

use std::time::Duration;

use net_sdk::channel::{Item, Subscription};
use net_sdk::rt;
use net_sim::LinkConfig;

use crate::common::machines::Machines;
use crate::common::{MS, secs};

/// Two machines, and a subscription at the first one.
fn subscribed(names: &'static str) -> (Machines, Subscription) {
    let mut all = Machines::new(&["", ""]);
    all.run_for(secs(5));
    let mesh = all.node(0);
    let items = all.on(0, async move { mesh.subscribe(names).await.unwrap() });
    (all, items)
}

/// Events and losses, until nothing has come for so long.
async fn read(mut items: Subscription, quiet: Duration) -> Vec<Item> {
    let mut heard = Vec::new();
    while let Ok(Some(item)) = rt::timeout(quiet, items.next()).await {
        if matches!(item, Item::Event(_) | Item::Lost { .. }) {
            heard.push(item);
        }
    }
    heard
}

/// The oldest event that is kept is the first of its file, so the disk has nothing of those before.
#[test]
fn a_subscriber_hears_what_a_durable_channel_discarded_before_it_was_opened_again() {
    let (mut all, items) = subscribed("plant");
    // It finds the channel only afterwards.
    all.world.partition(&[0], &[1], true);
    let heard = all.begin(0, read(items, secs(60)));
    let mesh = all.node(1);
    let _plant = all.on(1, async move {
        let opening = || mesh.channel("plant").durable().keep(2, 2 << 20);
        let plant = opening().open().await.unwrap();
        for _ in 0..20 {
            plant.publish_bytes("plant", vec![7; 600_000]).unwrap();
            plant.stored().await.unwrap();
        }
        rt::sleep(secs(5)).await;
        drop(plant);
        opening().open().await.unwrap()
    });
    all.world.partition(&[0], &[1], false);
    let heard = all.end(&heard);
    let is_told = matches!(&heard[..], [Item::Lost { to, .. }, _, _] if to.minor == 18);
    assert!(is_told, "{} items, and no loss of the first 18 events", heard.len());
}

/// Now and then the first answer is sent again, and later events overtake it.
#[test]
fn each_gap_is_told_of_a_lossy_channel_that_begins_anew() {
    let (mut all, items) = subscribed("plant");
    let heard = all.begin(0, read(items, secs(30)));
    all.world.set_links(0, 1, &LinkConfig::delay(MS * 10).with_loss(100_000));
    let mesh = all.node(1);
    all.on(1, async move {
        for _ in 0..60 {
            let plant = mesh.channel("plant").lossy().open().await.unwrap();
            for _ in 0..200 {
                plant.publish_bytes("plant", [7; 600]).unwrap();
                rt::sleep(MS * 5).await;
            }
        }
    });
    let heard = all.end(&heard);
    assert!(heard.len() > 1_000, "only {} items", heard.len());
    for pair in heard.windows(2) {
        let (before, at) = match pair {
            [Item::Event(before), Item::Event(event)] => (before.position, event.position),
            [Item::Lost { to, .. }, Item::Event(event)] => (*to, event.position),
            _ => continue,
        };
        assert_eq!((before.major, before.minor + 1), (at.major, at.minor), "a gap is not told");
    }
}

#[test]
fn who_had_all_of_its_names_loses_nothing_when_a_channel_is_opened_again() {
    let (mut all, items) = subscribed("plant/7");
    let heard = all.begin(0, read(items, secs(10)));
    let mesh = all.node(1);
    all.on(1, async move {
        for _ in 0..2 {
            let plant = mesh.channel("plant/*").open().await.unwrap();
            plant.publish_many("plant/7", 0..4).unwrap();
            plant.publish("plant/8", &4).unwrap();
            plant.flush().await.unwrap();
        }
    });
    let heard = all.end(&heard);
    let lost = heard.iter().find(|item| matches!(item, Item::Lost { .. }));
    assert_eq!((heard.len(), lost), (8, None));
}
