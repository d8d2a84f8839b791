//! What a subscription does while its program awaits no item.

use net_sdk::channel::{Item, Opening, Subscription};
use net_sdk::rt;

use crate::common::machines::{Machines, id};
use crate::common::secs;

/// Three machines, and a subscription at the first one.
fn subscribed() -> (Machines, Subscription) {
    let mut all = Machines::new(&[""; 3]);
    all.run_for(secs(5));
    let mesh = all.node(0);
    let items = all.on(0, async move { mesh.subscribe("plant/*").await.unwrap() });
    (all, items)
}

/// Opens a channel, publishes a number with so many bytes behind it, flushes, and closes it.
async fn brief(opening: Opening, number: u8, bytes: usize) {
    let plant = opening.open().await.unwrap();
    plant.publish_bytes("plant/1", vec![number; 1 + bytes]).unwrap();
    plant.flush().await.unwrap();
}

/// All items, until none has come for 10 s.
async fn read(items: &mut Subscription) -> Vec<String> {
    let mut heard = Vec::new();
    while let Ok(Some(item)) = rt::timeout(secs(10), items.next()).await {
        heard.push(match item {
            Item::Event(event) => event.bytes[0].to_string(),
            Item::Joined { .. } => "joined".into(),
            Item::Left { complete: true, .. } => "left".into(),
            Item::Lost { .. } => "lost".into(),
            other => format!("{other:?}"),
        });
    }
    heard
}

#[test]
fn what_was_flushed_comes_however_often_its_channel_was_closed_meanwhile() {
    for (at, pause) in [(0, 0), (1, 0), (1, 3)] {
        let (mut all, mut items) = subscribed();
        for number in 1..=3 {
            let opening = all.node(at).channel("plant/*");
            all.on(at, brief(opening, number, 0));
            all.run_for(secs(pause));
        }
        let heard = all.on(0, async move {
            assert_eq!(items.cursor(), Default::default(), "it is ahead of what was given out");
            read(&mut items).await
        });
        let each = ["joined", "1", "left", "joined", "2", "left", "joined", "3", "left"];
        assert_eq!(heard, each, "of machine {at}, after pauses of {pause} s");
    }
}

#[test]
fn a_full_window_holds_up_its_own_publisher_and_no_other() {
    let (mut all, mut items) = subscribed();
    let opening = all.node(1).channel("plant/*");
    let flushed = all.begin(1, async move {
        let plant = opening.open().await.unwrap();
        (0..50).for_each(|_| plant.publish_bytes("plant/1", vec![1; 30_000]).unwrap());
        plant.flush().await.unwrap();
    });
    all.run_for(secs(20));
    assert!(flushed.lock().unwrap().is_none(), "it does not wait for the subscriber");
    let opening = all.node(2).channel("plant/*");
    all.on(2, brief(opening, 2, 0));
    let heard = all.on(0, async move { read(&mut items).await });
    assert!(heard[..8].iter().any(|it| it == "2"), "channels take no turns: {heard:?}");
    assert_eq!(heard.iter().filter(|it| *it == "1").count(), 50);
    all.end(&flushed);
}

#[test]
fn who_has_too_much_to_read_hears_that_channels_may_be_missed() {
    let (mut all, mut items) = subscribed();
    let mesh = all.node(0);
    for number in 0..45 {
        all.on(0, brief(mesh.channel("plant/*"), number, 1_000_000));
    }
    let heard = all.on(0, async move {
        let heard = read(&mut items).await;
        brief(mesh.channel("plant/*"), 99, 0).await;
        assert_eq!(read(&mut items).await, ["joined", "lost", "99", "left"], "it does not ask again");
        heard
    });
    let events: Vec<u8> = heard.iter().filter_map(|it| it.parse().ok()).collect();
    let count = events.len();
    assert!((32..40).contains(&count) && events.into_iter().eq(0..count as u8), "{heard:?}");
    assert_eq!(heard.iter().filter(|it| *it == "lost").count(), 1, "{heard:?}");
}

#[test]
fn a_channel_in_a_replicated_log_is_asked_too() {
    let (mut all, mut items) = subscribed();
    all.open([1], |log| log.voters([id(1)]));
    let opening = all.node(1).channel("plant/*").on(&all.log(1));
    all.on(1, async move {
        let plant = opening.open().await.unwrap();
        rt::sleep(secs(3)).await;
        plant.publish_bytes("plant/1", [1]).unwrap();
        plant.flush().await.unwrap();
    });
    all.run_for(secs(3));
    let heard = all.on(0, async move { read(&mut items).await });
    assert!(heard.starts_with(&["joined".into(), "1".into()]), "{heard:?}");
}

#[test]
fn a_worker_that_asks_for_no_job_is_lent_none_by_a_new_channel() {
    let mut all = Machines::new(&[""; 2]);
    let mesh = all.node(0);
    let _idle = all.on(0, async move { mesh.subscribe("jobs").group("workers").await.unwrap() });
    let mesh = all.node(1);
    let attempt = all.on(1, async move {
        let jobs = mesh.channel("jobs").open().await.unwrap();
        jobs.publish("jobs", &1).unwrap();
        rt::sleep(secs(5)).await;
        let mut work = mesh.subscribe("jobs").group("workers").await.unwrap();
        rt::timeout(secs(1), work.next()).await.unwrap().unwrap().attempt()
    });
    assert_eq!(attempt, 1);
}
