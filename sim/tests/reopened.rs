//! What a subscriber hears of a channel that is closed and opened again.

use std::time::Duration;

use net_proto::storage::{StoreOp, Stored};
use net_sdk::channel::{Item, Subscription};
use net_sdk::{EntityId, Guard, Right, rt};
use net_sim::LinkConfig;

use crate::common::machines::{Machines, id};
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

/// The events among these, each with its publisher.
fn events(heard: &[Item]) -> Vec<(EntityId, u32)> {
    let event = |item: &Item| match item {
        Item::Event(event) => Some((event.publisher, event.json().unwrap())),
        _ => None,
    };
    heard.iter().filter_map(event).collect()
}

/// The subscriber asks again before the mesh has told it of the change.
#[test]
fn a_channel_that_changes_its_kind_is_read_once() {
    for (into_log, gap) in [(true, 10), (false, 10), (true, 300), (false, 3_000)] {
        let (mut all, items) = subscribed("plant");
        all.open([1], |log| log.voters([id(1)]));
        let (mesh, log) = (all.node(1), all.log(1));
        let heard = all.begin(0, read(items, secs(20)));
        let mut kinds = [(id(1), mesh.channel("plant")), (log.publisher(), mesh.channel("plant").on(&log))];
        if !into_log {
            kinds.reverse();
        }
        let expected = [(kinds[0].0, 1), (kinds[1].0, 2)];
        all.on(1, async move {
            for (number, (_, opening)) in (1..).zip(kinds) {
                let plant = opening.open().await.unwrap();
                rt::sleep(secs(5)).await;
                plant.publish("plant", &number).unwrap();
                plant.flush().await.unwrap();
                drop(plant);
                rt::sleep(MS * gap).await;
            }
        });
        assert_eq!(events(&all.end(&heard)), expected, "into a log: {into_log}, after {gap} ms");
    }
}

#[test]
fn the_refusal_of_a_replicated_channel_ends_with_it_and_the_next_one_is_told() {
    let (mut all, mut items) = subscribed("plant");
    all.open([1], |log| log.voters([id(1)]));
    let (mesh, log) = (all.node(1), all.log(1));
    all.on(1, async move {
        mesh.guard("orders", Guard::new([Right::Host])).await.unwrap();
        mesh.guard("plant", Guard::new([Right::Read])).await.unwrap();
    });
    for round in 0..2 {
        let opening = all.node(1).channel("plant").on(&log);
        let plant = all.on(1, async { opening.open().await.unwrap() });
        items = all.on(0, async move {
            let item = rt::timeout(secs(10), items.next()).await;
            assert!(matches!(item, Ok(Some(Item::Refused { .. }))), "{item:?} in round {round}");
            items
        });
        all.on(1, async move { drop(plant) });
        items = all.on(0, async move {
            while rt::timeout(secs(10), items.next()).await.is_ok() {}
            assert_eq!(items.admitted(), Ok(()), "nobody publishes");
            items
        });
    }
}

#[test]
fn a_replicated_channel_that_nobody_served_for_a_while_goes_on_where_it_was() {
    let (mut all, items) = subscribed("plant");
    all.open([1], |log| log.voters([id(1)]));
    let (mesh, log) = (all.node(1), all.log(1));
    let (heard, publisher) = (all.begin(0, read(items, secs(30))), log.publisher());
    all.on(1, async move {
        for (number, pause) in [(1, 10), (2, 1_000), (3, 10_000), (4, 0)] {
            let plant = mesh.channel("plant").on(&log).open().await.unwrap();
            plant.publish("plant", &number).unwrap();
            rt::sleep(secs(5)).await;
            drop(plant);
            rt::sleep(MS * pause).await;
        }
    });
    let heard = all.end(&heard);
    assert_eq!((events(&heard), heard.len()), ([1, 2, 3, 4].map(|it| (publisher, it)).to_vec(), 4));
}

/// One subscriber stays, and another one resumes from the cursor that the first had while the channel was in memory.
#[test]
fn the_events_of_a_disk_come_once_although_the_channel_was_in_memory_in_between() {
    let (mut all, mut items) = subscribed("plant");
    let (mut heard, mut cursor) = (Vec::new(), None);
    let number = |item: Item| if let Item::Event(event) = item { event.json::<u32>().ok() } else { None };
    for (n, is_durable) in (0u32..).zip([false, true, false, false, true, false, true]) {
        let opening = all.node(1).channel("plant");
        let plant = all.on(1, async move {
            let plant = if is_durable { opening.durable() } else { opening }.open().await.unwrap();
            plant.publish("plant", &n).unwrap();
            plant.flush().await.unwrap();
            plant
        });
        (items, heard) = all.on(0, async move {
            while let Ok(Some(item)) = rt::timeout(secs(3), items.next()).await {
                heard.extend(number(item));
            }
            (items, heard)
        });
        assert_eq!(heard, Vec::from_iter(0..=n));
        if let Some(before) = cursor.replace(items.cursor()) {
            let resuming = all.node(0).subscribe("plant").after(before);
            let resumed = all.on(0, async { read(resuming.await.unwrap(), secs(3)).await });
            assert_eq!(Vec::from_iter(resumed.into_iter().filter_map(number)), [n]);
        }
        all.on(1, async { drop(plant) });
        all.run_for(secs(1));
    }
}

/// The subscriber had five events, of which the backup has two. If it asks late, the channel has seven by then.
#[test]
fn a_subscriber_that_is_ahead_of_a_backup_hears_of_a_loss_and_gets_the_new_events() {
    // It remembers where it stood in the durable channel if that was in memory once.
    for (was_in_memory, asks_late) in [(false, false), (true, false), (false, true), (true, true)] {
        let (mut all, items) = subscribed("plant");
        let heard = all.begin(0, read(items, secs(100)));
        let publishes = |all: &mut Machines, is_durable: bool, events: std::ops::Range<u32>| {
            let opening = all.node(1).channel("plant");
            all.on(1, async move {
                let plant = if is_durable { opening.durable() } else { opening }.open().await.unwrap();
                rt::sleep(secs(3)).await;
                plant.publish_many("plant", events).unwrap();
                plant.flush().await.unwrap();
            });
            all.run_for(secs(3));
        };
        publishes(&mut all, true, 0..2);
        let disk = all.world.disk(1, "node");
        // With the hash of the name.
        let folder = "net-events-c4d250d80c801e395e6e2a883d202ee2-0";
        let Ok(Stored::Names(names)) = disk.hold().run(StoreOp::ListIn { folder: folder.into() }) else {
            panic!("the channel has a folder")
        };
        let paths = names.iter().map(|name| format!("{folder}/{name}"));
        let backup: Vec<_> = paths.map(|path| (disk.content(&path).unwrap(), path)).collect();
        publishes(&mut all, true, 2..4);
        if was_in_memory {
            publishes(&mut all, false, 0..0);
        }
        publishes(&mut all, true, 4..5);
        all.crash(1);
        for (content, path) in &backup {
            disk.put(path, content);
        }
        all.world.partition(&[0], &[1], asks_late);
        all.start(1);
        publishes(&mut all, true, 10..15);
        all.world.partition(&[0], &[1], false);
        let opening = all.node(1).channel("plant").durable();
        let _plant = all.on(1, async { opening.open().await.unwrap() });
        let number = |item: &Item| match item {
            Item::Event(event) => Some(event.json::<u32>().unwrap()),
            _ => None,
        };
        let heard: Vec<_> = all.end(&heard).iter().map(number).collect();
        let last: Vec<_> = [Some(4), None].into_iter().chain((0..2).chain(10..15).map(Some)).collect();
        assert!(heard.ends_with(&last), "{heard:?}");
    }
}

/// The lane for the events of one subscription may be opened behind that for the next one.
#[test]
fn a_lossy_channel_reaches_a_subscription_that_follows_a_brief_one() {
    let mut all = Machines::new(&["", ""]);
    let opening = all.node(1).channel("plant").lossy();
    all.begin(1, async {
        let plant = opening.open().await.unwrap();
        while plant.publish_bytes("plant", [7]).is_ok() {
            rt::sleep(MS * 20).await;
        }
    });
    all.run_for(secs(5));
    let link = LinkConfig { reorder: 200_000, reorder_by: MS * 30, ..LinkConfig::delay(MS) };
    all.world.set_links(0, 1, &link.with_loss(100_000));
    let mesh = all.node(0);
    let silent = all.on(0, async move {
        for round in 0..200 {
            drop(mesh.subscribe("plant").await.unwrap());
            rt::sleep(MS).await;
            let mut items = mesh.subscribe("plant").await.unwrap();
            for _ in 0..8 {
                if rt::timeout(secs(30), items.next()).await.is_err() {
                    return Some(round);
                }
            }
            drop(items);
            rt::sleep(MS).await;
        }
        None
    });
    assert_eq!(silent, None);
}

/// The stranger may not write there, and has no part in the log. It takes the name while no member has that open.
#[test]
fn a_log_of_a_stranger_does_not_take_the_place_of_a_replicated_channel() {
    let mut all = Machines::apart(&[""; 3], |_, b| if b == 2 { MS } else { 5 * MS });
    all.open([1], |log| log.voters([id(1)]));
    let (reader, mesh, log, stranger) = (all.node(0), all.node(1), all.log(1), all.node(2));
    let items = all.on(0, async move { reader.subscribe("plant").await.unwrap() });
    let heard = all.begin(0, read(items, secs(20)));
    let false_one = all.on(2, async move {
        let log = stranger.log("other").voters([id(2)]).open().await.unwrap();
        stranger.channel("plant").on(&log).open().await.unwrap()
    });
    all.run_for(secs(5));
    let _true_one = all.on(1, async move {
        mesh.guard("orders", Guard::new([Right::Host])).await.unwrap();
        mesh.guard("plant", Guard::new([Right::Write])).await.unwrap();
        let plant = mesh.channel("plant").on(&log).open().await.expect("its members open it");
        plant.publish("plant", &1).unwrap();
        plant
    });
    all.run_for(secs(5));
    let same = false_one.clone();
    all.on(2, async move { same.publish("plant", &2).unwrap() });
    let heard = events(&all.end(&heard));
    assert!(matches!(heard[..], [(one, 1), (other, 2)] if one != other), "{heard:?}");
}

/// After a short pause the subscriber asks again before the mesh has told it of the new log.
#[test]
fn a_channel_whose_log_was_recovered_comes_once_more_behind_a_loss() {
    for pause in [0, 10_000] {
        let (mut all, items) = subscribed("plant");
        all.open([1], |log| log.voters([id(1)]));
        let (mesh, log) = (all.node(1), all.log(1));
        let heard = all.begin(0, read(items, secs(30)));
        let _plant = all.on(1, async move {
            let plant = mesh.channel("plant").on(&log).open().await.unwrap();
            plant.publish("plant", &1).unwrap();
            rt::sleep(secs(5)).await;
            // What it says next is held back for a while.
            let _other = mesh.channel("other").open().await.unwrap();
            drop(plant);
            log.close().await;
            rt::sleep(MS * pause).await;
            let log = mesh.log("orders").recover().await.unwrap();
            let plant = mesh.channel("plant").on(&log).open().await.unwrap();
            rt::sleep(secs(5)).await;
            plant.publish("plant", &2).unwrap();
            plant
        });
        let number = |item: Item| if let Item::Event(event) = item { event.json::<u32>().ok() } else { None };
        let heard: Vec<_> = all.end(&heard).into_iter().map(number).collect();
        assert_eq!(heard, [Some(1), None, Some(1), Some(2)], "after {pause} ms");
    }
}
