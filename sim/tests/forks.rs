//! Readers that have had events which their keeper does not have, as one of the two comes from a backup. Nobody else knows of that.

use std::ops::Range;

use net_sdk::channel::{Cursor, Item, Subscription};
use net_sdk::net::{self, Hosting, PollRequest};
use net_sdk::{Channel, Net, rt};

use crate::common::machines::{Machines, id};
use crate::common::secs;
use crate::forgetful::{backup, put_back};

/// Machine 1 is the only voter. Machine 0 reads.
pub fn alone() -> Machines {
    let mut all = Machines::new(&[""; 2]);
    all.open([1], |log| log.voters([id(1)]));
    all
}

/// Machine 1 forgets what happens `meanwhile`. It is cut off from then on.
fn goes_back<T>(all: &mut Machines, meanwhile: impl FnOnce(&mut Machines) -> T) -> T {
    all.run_for(secs(2));
    let (earlier, found) = (backup(all, 1), meanwhile(all));
    all.crash(1);
    put_back(all, 1, &earlier);
    all.world.partition(&[0], &[1], true);
    all.start(1);
    all.open([1], |log| log);
    found
}

fn heal(all: &mut Machines) {
    all.world.partition(&[0], &[1], false);
    all.run_for(secs(40));
}

fn publish(all: &mut Machines, name: &'static str, events: Range<u32>) -> Channel {
    all.run_for(secs(1));
    let opening = all.node(1).channel("plant/*").on(&all.log(1));
    all.on(1, async move {
        let plant = opening.open().await.expect("it opens");
        plant.publish_many(name, events).expect("room");
        plant.stored().await.expect("they are committed");
        plant
    })
}

fn resume(all: &mut Machines, cursor: &Cursor) -> Subscription {
    let saved = postcard::from_bytes(&postcard::to_vec(cursor).unwrap()).unwrap();
    let resuming = all.node(0).subscribe("plant/7").after(saved);
    all.on(0, async { resuming.await.expect("it subscribes") })
}

/// The next events, so many at most. `None` is a loss.
fn read(all: &mut Machines, mut items: Subscription, most: usize) -> (Subscription, Vec<Option<u32>>) {
    all.on(0, async move {
        let mut got = Vec::new();
        while got.len() < most {
            match rt::timeout(secs(20), items.next()).await {
                Ok(Some(Item::Event(event))) => got.push(event.json().ok()),
                Ok(Some(Item::Lost { .. })) => got.push(None),
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => break,
            }
        }
        (items, got)
    })
}

/// What a reader gets that has to begin again: a loss, the common events, and these.
fn again(new: Range<u32>) -> Vec<Option<u32>> {
    [None].into_iter().chain((0..2).chain(new).map(Some)).collect()
}

/// The log has fewer events than the reader had, as many, or more.
const NEW: [Range<u32>; 3] = [10..11, 10..13, 10..15];

#[test]
fn a_subscriber_hears_of_a_loss_and_gets_all_events_of_the_other_history() {
    for new in NEW {
        let mut all = alone();
        drop(publish(&mut all, "plant/7", 0..2));
        let (items, common, amid) = goes_back(&mut all, |all| {
            let _plant = publish(all, "plant/7", 2..5);
            let items = resume(all, &Cursor::default());
            let (items, _) = read(all, items, 1);
            let common = items.cursor();
            let (items, _) = read(all, items, 2);
            let amid = items.cursor();
            (read(all, items, 2).0, common, amid)
        });
        let _plant = publish(&mut all, "plant/7", new.clone());
        heal(&mut all);
        let (items, got) = read(&mut all, items, 99);
        let due = again(new);
        assert_eq!(got, due);
        for (cursor, due) in [(amid, &due[..]), (common, &due[2..]), (items.cursor(), &[])] {
            let resumed = resume(&mut all, &cursor);
            assert_eq!(read(&mut all, resumed, 99).1, due);
        }
    }
}

#[test]
fn so_does_one_that_has_only_been_told_where_it_stands() {
    let mut all = alone();
    drop(publish(&mut all, "plant/7", 0..2));
    let items = goes_back(&mut all, |all| {
        let _plant = publish(all, "plant/8", 2..5);
        all.run_for(secs(5));
        let subscribing = all.node(0).subscribe("plant/7");
        all.on(0, async { subscribing.await.expect("it subscribes") })
    });
    let _plant = publish(&mut all, "plant/7", 10..15);
    heal(&mut all);
    assert_eq!(read(&mut all, items, 99).1, again(10..15));
}

#[test]
fn so_does_a_bus_that_goes_on_from_a_token() {
    let bus = |mesh| async move { Net::builder().shards(1).mesh(&mesh, "plant", []).build().await.unwrap() };
    let emit = |all: &mut Machines, events: Range<u32>| {
        all.run_for(secs(1));
        let (mesh, log) = (all.node(1), all.log(1));
        all.on(1, async move {
            let kept = mesh.host_events_on(&log, "plant", Hosting::default()).await.expect("a free name");
            let bus = bus(mesh).await;
            events.for_each(|event| _ = bus.emit(&event).expect("room"));
            bus.flush().await.expect("they are committed");
            kept
        })
    };
    let poll = |all: &mut Machines, token: String| {
        all.run_for(secs(5));
        let mesh = all.node(0);
        all.on(0, async move {
            let (bus, cursor) = (bus(mesh).await, net::Cursor::from_token(&token).unwrap());
            loop {
                if let Ok(page) = bus.poll(PollRequest::new().cursor(cursor.clone())).await {
                    let events =
                        page.events.iter().map(|event| str::from_utf8(&event.raw).ok()?.parse::<u32>().ok());
                    return (
                        Vec::from_iter(page.lost.iter().map(|_| None).chain(events)),
                        page.cursor.token(),
                    );
                }
                rt::sleep(secs(1)).await;
            }
        })
    };
    for new in NEW {
        let mut all = alone();
        drop(emit(&mut all, 0..2));
        let (_, token) = goes_back(&mut all, |all| {
            let _kept = emit(all, 2..5);
            poll(all, net::Cursor::new().token())
        });
        let _kept = emit(&mut all, new.clone());
        heal(&mut all);
        let (got, token) = poll(&mut all, token);
        assert_eq!((got, poll(&mut all, token).0), (again(new), vec![]));
    }
}
