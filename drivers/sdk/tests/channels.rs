//! Channels on real nodes, on both runtimes.

use std::time::Duration;

use crate::common::{fresh, soon};
use net_proto::bus::mesh::Why;
use net_sdk::channel::{Cursor, Event, Item, Subscription};
use net_sdk::{ChannelError, Guard, Identity, Mesh, No, Result, Right, rt};

on_every_runtime! {
    readers_get_what_is_published_under_their_names
    the_last_of_each_name_comes_first
    a_reader_goes_on_where_it_was
    who_is_interrupted_gets_each_of_the_last_events_once
    publishers_come_and_go
    who_wants_the_last_events_misses_none_that_come_later
    what_cannot_be_published_is_refused
    what_nobody_would_find_is_not_opened
    a_node_of_which_nobody_hears_opens_no_channel
    guarding_a_channel_frees_no_other_right
    a_channel_is_free_as_soon_as_it_is_dropped
    what_was_not_sent_when_a_channel_is_closed_is_told_as_lost
    who_is_not_polled_holds_up_nobody
    of_a_lossy_channel_each_event_comes_or_is_missed
    a_durable_channel_goes_on_in_the_next_life_of_its_node
}

pub async fn node() -> Result<Mesh> {
    Mesh::builder().bind("127.0.0.1:0").start().await
}

pub async fn member(of: &Mesh) -> Result<Mesh> {
    Mesh::builder().bind("127.0.0.1:0").join(&of.invite()).start().await
}

/// Waits until a node knows that somebody publishes.
pub async fn knows(mesh: &Mesh) {
    let mut publishers = mesh.watch_nodes(net_sdk::pred!(chan));
    soon("a publisher", publishers.next()).await.expect("the mesh goes on");
}

pub fn joined(publisher: &Mesh, channel: &str) -> Item {
    Item::Joined { publisher: publisher.id(), channel: channel.into() }
}

async fn item(of: &mut Subscription) -> Item {
    soon("an item", of.next()).await.expect("the mesh goes on")
}

/// The next event; who comes and goes is left out.
async fn event(of: &mut Subscription) -> Event {
    loop {
        match item(of).await {
            Item::Event(event) => return event,
            Item::Joined { .. } | Item::Left { .. } => {}
            other => panic!("{other:?}"),
        }
    }
}

async fn values(of: &mut Subscription, n: usize) -> Vec<(String, u32)> {
    let mut all = Vec::new();
    while all.len() < n {
        let event = event(of).await;
        all.push((event.name.to_string(), event.json().expect("a number")));
    }
    all
}

fn named(all: &[(&str, u32)]) -> Vec<(String, u32)> {
    all.iter().map(|(name, value)| ((*name).into(), *value)).collect()
}

async fn readers_get_what_is_published_under_their_names(_: &str) -> Result<()> {
    let b = node().await?;
    let plant = b.channel("plant/*").open().await.expect("a free name");
    plant.publish("plant/0", &0).expect("room");
    let (a, c) = (member(&b).await?, member(&b).await?);
    knows(&a).await;
    knows(&c).await;
    let mut all = soon("subscribe", a.subscribe("plant/*")).await.expect("admitted");
    let mut one = soon("subscribe", c.subscribe("plant/7")).await.expect("admitted");
    let mut here = soon("subscribe", b.subscribe("*")).await.expect("admitted");
    assert_eq!(item(&mut all).await, joined(&b, "plant/*"));
    for n in 1..=100_u32 {
        plant.publish(if n.is_multiple_of(10) { "plant/7" } else { "plant/8" }, &n).expect("room");
    }
    soon("flush", plant.flush()).await.expect("they have it");
    let name = |n: u32| if n.is_multiple_of(10) { "plant/7" } else { "plant/8" };
    let every: Vec<_> = (1..=100).map(|n| (name(n).into(), n)).collect();
    assert_eq!(values(&mut all, 100).await, every);
    assert_eq!(values(&mut here, 100).await, every);
    let tenths: Vec<_> = every.iter().filter(|(_, n)| n % 10 == 0).cloned().collect();
    assert_eq!(values(&mut one, 10).await, tenths);
    Ok(())
}

async fn the_last_of_each_name_comes_first(_: &str) -> Result<()> {
    let b = node().await?;
    let plant = b.channel("plant/*").keep(10, 1 << 20).open().await.expect("a free name");
    plant.publish_many("plant/1", 1..=3).expect("room");
    plant.publish("plant/2", &4).expect("room");
    for n in 5..=50 {
        plant.publish("plant/3", &n).expect("room");
    }
    soon("flush", plant.flush()).await.expect("kept");
    let a = member(&b).await?;
    let mut last = soon("subscribe", a.subscribe("plant/*").last(1)).await.expect("admitted");
    assert_eq!(values(&mut last, 3).await, named(&[("plant/1", 3), ("plant/2", 4), ("plant/3", 50)]));
    plant.publish("plant/1", &51).expect("room");
    assert_eq!(values(&mut last, 1).await, named(&[("plant/1", 51)]));
    Ok(())
}

/// With its events, and where its groups stand.
async fn a_durable_channel_goes_on_in_the_next_life_of_its_node(on: &str) -> Result<()> {
    let dir = fresh(&format!("channel-durable-{on}"));
    let start = || Mesh::builder().bind("127.0.0.1:0").dir(&dir).start();
    let work = async |of: &Mesh| soon("to join", of.subscribe("jobs/*").group("workers")).await;
    let b = start().await?;
    let jobs = soon("open", b.channel("jobs/*").durable().open()).await.expect("its disk works");
    jobs.publish_many("jobs/1", 1..=3).expect("room");
    soon("the disk", jobs.stored()).await.expect("it has them");
    drop(jobs);
    let jobs = soon("open", b.channel("jobs/*").durable().open()).await.expect("nobody has it open");
    let mut workers = work(&b).await.expect("nobody refuses");
    let first = soon("a job", workers.next()).await.expect("the mesh goes on");
    assert_eq!(first.json::<u32>().expect("a number"), 1);
    first.done().await.expect("it has it");
    jobs.publish("jobs/1", &4).expect("room");
    soon("flush", jobs.flush()).await.expect("the disk has it");
    drop((workers, jobs));
    soon("shutdown", b.shutdown()).await;

    let b = start().await?;
    let jobs = soon("open", b.channel("jobs/*").durable().open()).await.expect("its disk works");
    jobs.publish("jobs/1", &5).expect("room");
    let from = Cursor::default();
    let mut all = soon("subscribe", b.subscribe("jobs/*").after(from)).await.expect("admitted");
    assert_eq!(values(&mut all, 5).await, (1..=5).map(|n| ("jobs/1".into(), n)).collect::<Vec<_>>());
    let mut workers = work(&b).await.expect("nobody refuses");
    for n in 2..=5 {
        let job = soon("a job", workers.next()).await.expect("the mesh goes on");
        assert_eq!(job.json::<u32>().expect("a number"), n, "what was done is not done again");
        job.done().await.expect("it has it");
    }
    soon("shutdown", b.shutdown()).await;

    let b = start().await?;
    let jobs = soon("open", b.channel("jobs/*").durable().open()).await.expect("its disk works");
    jobs.publish("jobs/1", &6).expect("room");
    let mut workers = work(&b).await.expect("nobody refuses");
    let job = soon("a job", workers.next()).await.expect("the mesh goes on");
    assert_eq!(job.json::<u32>().expect("a number"), 6, "nor what was done just before the node ended");
    soon("shutdown", b.shutdown()).await;
    std::fs::remove_dir_all(&dir).unwrap();
    let nowhere = node().await?.channel("jobs/*").durable().open().await.map(drop);
    assert!(matches!(nowhere, Err(ChannelError::Open { why: Why::Disk, .. })), "{nowhere:?}");
    Ok(())
}

/// Its connection breaks all the time; then it ends, and another one goes on with what was written down.
async fn a_reader_goes_on_where_it_was(_: &str) -> Result<()> {
    const EVENTS: u32 = 3_000;
    let b = node().await?;
    let a = member(&b).await?;
    let plant = b.channel("plant/*").open().await.expect("a free name");
    let mut items = soon("subscribe", a.subscribe("plant/*")).await.expect("admitted");
    let writer = {
        let (b, plant) = (b.clone(), plant.clone());
        rt::spawn(async move {
            for n in 0..EVENTS {
                plant.publish("plant/1", &n).expect("room");
                if n % 100 == 99 {
                    rt::sleep(Duration::from_millis(5)).await;
                }
                if n % 500 == 499 {
                    for peer in b.peers() {
                        peer.disconnect(7).await;
                    }
                }
            }
        })
    };
    for n in 0..EVENTS / 2 {
        assert_eq!(event(&mut items).await.json::<u32>().expect("a number"), n);
    }
    let places = serde_json::to_string(&items.cursor()).expect("it can be written");
    drop(items);
    let cursor: Cursor = serde_json::from_str(&places).expect("and read");
    let mut items = soon("subscribe", a.subscribe("plant/*").after(cursor)).await.expect("admitted");
    for n in EVENTS / 2..EVENTS {
        assert_eq!(event(&mut items).await.json::<u32>().expect("a number"), n);
    }
    writer.await.expect("no panic");
    Ok(())
}

/// They are more than may be under way, and others are published meanwhile.
async fn who_is_interrupted_gets_each_of_the_last_events_once(_: &str) -> Result<()> {
    let b = node().await?;
    let plant = b.channel("plant/*").open().await.expect("a free name");
    let publish = || plant.publish_bytes("plant/1", [7u8; 5_000]).expect("room");
    (0..600).for_each(|_| publish());
    soon("flush", plant.flush()).await.expect("kept");
    let a = member(&b).await?;
    knows(&a).await;
    let mut items = soon("subscribe", a.subscribe("plant/*").last(400)).await.expect("admitted");
    for n in 201..=602 {
        if n == 300 || n == 500 {
            publish();
            for peer in b.peers() {
                peer.disconnect(7).await;
            }
        }
        assert_eq!(event(&mut items).await.position.minor, n);
    }
    Ok(())
}

async fn publishers_come_and_go(_: &str) -> Result<()> {
    let a = node().await?;
    let mut items = soon("subscribe", a.subscribe("plant/*")).await.expect("nobody refuses");
    for round in 0..2 {
        let b = member(&a).await?;
        let plant = b.channel("plant/*").open().await.expect("a free name");
        // Before anybody knows of it.
        plant.publish("plant/1", &round).expect("room");
        assert_eq!(item(&mut items).await, joined(&b, "plant/*"));
        assert_eq!(values(&mut items, 1).await, named(&[("plant/1", round)]));
        if round == 0 {
            drop(plant);
        } else {
            soon("shutdown", b.shutdown()).await;
        }
        assert_eq!(
            item(&mut items).await,
            Item::Left { publisher: b.id(), channel: "plant/*".into(), complete: round == 0 }
        );
    }
    Ok(())
}

/// The publisher comes later, and has said several things before it is found.
async fn who_wants_the_last_events_misses_none_that_come_later(_: &str) -> Result<()> {
    let a = node().await?;
    let mut items = soon("subscribe", a.subscribe("plant/*").last(1)).await.expect("nobody refuses");
    let b = member(&a).await?;
    let plant = b.channel("plant/*").open().await.expect("a free name");
    plant.publish_many("plant/1", 1..=3).expect("room");
    assert_eq!(values(&mut items, 3).await, named(&[("plant/1", 1), ("plant/1", 2), ("plant/1", 3)]));
    Ok(())
}

async fn what_cannot_be_published_is_refused(_: &str) -> Result<()> {
    let b = node().await?;
    let plant = b.channel("plant/*").open().await.expect("a free name");
    let again = b.channel("plant/*").open().await;
    assert!(matches!(again, Err(ChannelError::Open { why: Why::Exists, .. })), "{again:?}");
    for names in ["", "plant*", "*/7", &"x".repeat(65)] {
        let refused = b.channel(names).open().await;
        assert!(matches!(refused, Err(ChannelError::Names(_))), "{refused:?}");
        assert!(matches!(b.subscribe(names).await, Err(ChannelError::Names(_))), "{names}");
    }
    for name in ["dock", "plant", "plant/*", ""] {
        assert!(matches!(plant.publish(name, &1), Err(ChannelError::Name { .. })), "{name}");
    }
    let long = vec![0; net_sdk::net::MAX_EVENT as usize + 1];
    assert!(matches!(plant.publish_bytes("plant/1", &long), Err(ChannelError::TooLarge { .. })));
    plant.publish_bytes("plant/1", &long[1..]).expect("room");
    soon("room", plant.ready()).await;
    Ok(())
}

async fn what_nobody_would_find_is_not_opened(_: &str) -> Result<()> {
    let (b, mut all) = (node().await?, Vec::new());
    let refused = loop {
        match b.channel(format!("{:064}", all.len())).open().await {
            Ok(channel) => all.push(channel),
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, ChannelError::Open { why: Why::Full, .. }), "{refused:?}");
    assert!(all.len() > 300, "{}", all.len());
    drop(all.pop());
    let _dock = b.channel("dock").open().await.expect("room for one");
    Ok(())
}

async fn a_node_of_which_nobody_hears_opens_no_channel(_: &str) -> Result<()> {
    let b = node().await?;
    let joins = || Mesh::builder().bind("127.0.0.1:0").join(&b.invite());
    for hidden in [joins().accept(false), joins().discover(false)] {
        let opened = hidden.start().await?.channel("plant/*").open().await.map(drop);
        assert_eq!(opened, Err(ChannelError::Hidden { name: "plant/*".into() }));
    }
    Ok(())
}

async fn guarding_a_channel_frees_no_other_right(_: &str) -> Result<()> {
    let (b, [ops, stranger]) = (node().await?, [1, 2].map(|n| Identity::from_seed(&[n; 32]).id()));
    b.guard("plant/*", Guard::new([Right::Call]).by(ops)).await?;
    let opened = b.channel("plant/*").guarded_by(ops).open().await.map(drop);
    assert_eq!(opened, Err(ChannelError::Guarded { name: "plant/*".into() }));
    // A narrower guard stands beside it.
    let _seven = b.channel("plant/7").guarded_by(ops).open().await?;
    // Nor does who fails to open it once more become its guard.
    let opened = b.channel("plant/7").guarded_by(stranger).open().await.map(drop);
    assert_eq!(opened, Err(ChannelError::Guarded { name: "plant/7".into() }));
    for right in [Right::Call, Right::Read] {
        assert_eq!(b.may(stranger, right, "plant/7").await?, Err(No::Missing), "{right:?}");
    }
    Ok(())
}

/// Also while this node deals with the last acknowledgement.
async fn a_channel_is_free_as_soon_as_it_is_dropped(_: &str) -> Result<()> {
    let b = node().await?;
    for n in 0..300 {
        let plant = b.channel("plant/*").open().await.expect("a free name");
        plant.publish("plant/1", &n).expect("room");
    }
    Ok(())
}

/// It is more than a reader has room for, and the last of it has not even reached the node.
async fn what_was_not_sent_when_a_channel_is_closed_is_told_as_lost(_: &str) -> Result<()> {
    let b = node().await?;
    let a = member(&b).await?;
    let plant = b.channel("plant/*").open().await.expect("a free name");
    knows(&a).await;
    let far = soon("subscribe", a.subscribe("plant/*")).await.expect("admitted");
    let near = soon("subscribe", b.subscribe("plant/*")).await.expect("admitted");
    let body = vec![7; 10_000];
    (0..301).for_each(|_| plant.publish_bytes("plant/1", &body).expect("room"));
    drop(plant);
    for mut items in [far, near] {
        assert_eq!(item(&mut items).await, joined(&b, "plant/*"));
        let mut told = 0;
        loop {
            match item(&mut items).await {
                Item::Event(_) => told += 1,
                Item::Lost { from, to, .. } => told += to.minor - from.minor,
                _ => break,
            }
        }
        assert_eq!(told, 301);
    }
    Ok(())
}

async fn who_is_not_polled_holds_up_nobody(_: &str) -> Result<()> {
    let b = node().await?;
    let a = member(&b).await?;
    let plant = b.channel("plant/*").keep(1_000, 64 << 20).open().await.expect("a free name");
    knows(&a).await;
    let mut stuck = soon("subscribe", a.subscribe("plant/*").last(1)).await.expect("admitted");
    let mut reads = soon("subscribe", a.subscribe("plant/*").last(1)).await.expect("admitted");
    let body = vec![7; 10_000];
    for n in 0..3_000u32 {
        plant.publish_bytes("plant/1", &body).expect("room");
        assert_eq!(event(&mut reads).await.bytes.len(), body.len(), "{n}");
    }
    soon("the node", plant.stored()).await.expect("it waits for nobody");
    // It gets what was on its way, and hears what it lost.
    let mut lost = 0;
    loop {
        match item(&mut stuck).await {
            Item::Lost { from, to, .. } => lost += to.minor - from.minor,
            Item::Event(event) if event.position.minor == 3_000 => break,
            _ => {}
        }
    }
    assert!(lost > 1_000, "{lost}");
    Ok(())
}

async fn of_a_lossy_channel_each_event_comes_or_is_missed(_: &str) -> Result<()> {
    let b = node().await?;
    let gauges = b.channel("gauges/*").lossy().open().await.expect("a free name");
    gauges.publish("gauges/oil", &0).expect("room");
    let a = member(&b).await?;
    knows(&a).await;
    let mut items = soon("subscribe", a.subscribe("gauges/*").last(1)).await.expect("admitted");
    assert_eq!(values(&mut items, 1).await, named(&[("gauges/oil", 0)]), "the newest is kept");
    let (mut next, mut last, mut came, mut missed) = (1, 0, 0, 0);
    while came < 200 {
        gauges.publish("gauges/oil", &next).expect("room");
        next += 1;
        // Nothing is sent again: the next one tells.
        let Ok(item) = rt::timeout(Duration::from_millis(20), items.next()).await else { continue };
        match item.expect("the mesh goes on") {
            Item::Event(event) => {
                let value: u64 = event.json().expect("a number");
                assert!(value > last, "{value} behind {last}");
                (last, came) = (value, came + 1);
            }
            Item::Lost { from, to, .. } => missed += to.minor - from.minor,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(came + missed, last);
    Ok(())
}
