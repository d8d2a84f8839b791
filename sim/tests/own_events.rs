//! A bus finds what it has flushed into a replicated log, and does not wait for what that no longer has.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_proto::storage::StoreOp;
use net_sdk::channel::{Cursor, Item};
use net_sdk::log::{Entry, Start};
use net_sdk::net::{EventHost, Hosting, PollRequest};
use net_sdk::{Guard, Net, Right, rt};
use net_sim::LinkConfig;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

const LOG: &str = "node/net-logs/orders";

fn host(all: &mut Machines, at: u32) -> EventHost {
    let (mesh, log) = (all.node(at), all.log(at));
    all.on(
        at,
        async move { mesh.host_events_on(&log, "readings", Hosting::default()).await.expect("it opens") },
    )
}

fn bus(all: &mut Machines, at: u32) -> Net {
    let mesh = all.node(at);
    all.on(
        at,
        async move { Net::builder().shards(1).mesh(&mesh, "readings", []).build().await.expect("a bus") },
    )
}

fn flush(all: &mut Machines, at: u32, bus: &Net, count: usize) {
    let bus = bus.clone();
    all.on(at, async move {
        for _ in 0..count {
            bus.emit_to(0, [7u8]).unwrap();
            bus.flush().await.expect("it is flushed");
        }
    })
}

/// The bus has flushed on a side of the log that is gone. It uses the other one from then on.
#[test]
fn a_position_of_another_history_is_not_awaited() {
    [0, 3].into_iter().for_each(outlives_its_history);
}

/// It flushes so many events there.
fn outlives_its_history(later: usize) {
    let mut all = Machines::new(&[""; 3]);
    all.open([1], |log| log.voters([id(1)]));
    let first = host(&mut all, 1);
    all.run_for(secs(2));
    let disk = all.world.disk(1, LOG);
    let backup: Vec<_> =
        disk.names().into_iter().filter_map(|name| Some((name.clone(), disk.content(&name)?))).collect();
    all.on(1, async move { drop(first) });
    all.open([2], |log| log.voters([id(1)]));
    let log = all.log(2);
    all.on(2, async move { log.members([id(2)]).await.unwrap() });
    let _second = host(&mut all, 2);
    all.run_for(secs(2));
    let bus = bus(&mut all, 0);
    flush(&mut all, 0, &bus, 20);
    all.crash(2);
    all.crash(1);
    disk.names().into_iter().for_each(|file| _ = disk.hold().run(StoreOp::Remove { file }));
    backup.iter().for_each(|(name, bytes)| disk.put(name, bytes));
    all.start(1);
    all.open([1], |log| log);
    let _first = host(&mut all, 1);
    all.run_for(secs(40));
    flush(&mut all, 0, &bus, later);
    let its = bus.clone();
    let (polls, events) = all.on(0, async move {
        let (mut request, mut events) = (PollRequest::default(), 0);
        for polls in 1..100 {
            let page = its.poll(request).await.unwrap();
            events += page.events.len();
            if !page.has_more {
                return (polls, events);
            }
            request = PollRequest::default().cursor(page.cursor);
        }
        (100, events)
    });
    let ends = all.on(0, async move {
        let mut items = bus.subscribe().await.unwrap();
        _ = bus.shutdown().await;
        rt::timeout(secs(100), async { while items.next().await.is_some() {} }).await.is_ok()
    });
    assert!(
        polls < 100 && events == later && ends,
        "{polls} polls said has_more, with {events} events; the subscription ends: {ends}"
    );
}

/// Machine 3 has a bus, which has flushed an event at member 1. Member 2 serves the name too, is so far away, and lags by many seconds.
fn beside_a_laggard(mut all: Machines, far: Duration) -> (Machines, Net, [EventHost; 2]) {
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.unwrap() });
    let hosts = [1, 2].map(|at| host(&mut all, at));
    all.run_for(secs(5));
    let bus = bus(&mut all, 3);
    for from in [0, 1] {
        all.world.set_links(from, 2, &LinkConfig::delay(far).with_rate(200_000, 8_000));
    }
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..400 {
            log.append(vec![1u8; 8 << 10]).unwrap().await.unwrap();
        }
    });
    flush(&mut all, 3, &bus, 1);
    (all, bus, hosts)
}

/// That bus begins a poll so often. What they have found: how many events, and whether more come.
fn polls(all: &mut Machines, bus: Net, every: Duration) -> Arc<Mutex<BTreeSet<(usize, bool)>>> {
    let got = Arc::new(Mutex::new(BTreeSet::new()));
    let put = got.clone();
    all.begin(3, async move {
        loop {
            let (bus, put) = (bus.clone(), put.clone());
            drop(rt::spawn(async move {
                if let Ok(page) = bus.poll(PollRequest::default()).await {
                    put.lock().unwrap().insert((page.events.len(), page.has_more));
                }
            }));
            rt::sleep(every).await;
        }
    });
    got
}

/// One poll is on its way to a member that lags while another one moves the bus to the member that has acknowledged.
#[test]
fn a_poll_that_crosses_a_move_misses_no_flushed_event() {
    let all = Machines::apart(&[""; 4], |a, b| if a == 2 || b == 2 { 100 * MS } else { MS });
    let (mut all, bus, [near, _far]) = beside_a_laggard(all, 100 * MS);
    all.on(1, async move { drop(near) });
    all.run_for(secs(2));
    let got = polls(&mut all, bus, 100 * MS);
    all.run_for(secs(3));
    let _near = host(&mut all, 1);
    all.run_for(secs(15));
    let got = got.lock().unwrap();
    assert!(got.contains(&(0, true)) && got.contains(&(1, false)), "it has missed its moment: {got:?}");
    assert!(!got.contains(&(0, false)), "a poll has found nothing, and said that no more comes: {got:?}");
}

/// The member that has acknowledged closes the name, and the mesh is slow to tell. So the bus goes to one that lags, and back.
#[test]
fn a_poll_that_crosses_two_moves_misses_no_flushed_event() {
    for delays in [0, 2, 20, 60] {
        let delay = |a, b| {
            if a == 2 || b == 2 {
                30 * MS
            } else if b == 3 {
                10 * MS
            } else {
                MS
            }
        };
        let (mut all, bus, [near, _far]) = beside_a_laggard(Machines::apart(&[""; 4], delay), 30 * MS);
        let its = bus.clone();
        all.begin(3, async move {
            let mut items = its.subscribe().await.unwrap();
            while items.next().await.is_some() {}
        });
        let got = polls(&mut all, bus, 10 * MS);
        all.run_for(300 * MS);
        let mesh = all.node(1);
        all.on(1, async move {
            // Each change of its tags holds the next one back for longer.
            for number in 0..delays {
                drop(mesh.host_events(&format!("other{number}"), Hosting::default()).await.unwrap());
                rt::sleep(5 * MS).await;
            }
            drop(near)
        });
        all.run_for(secs(2));
        let got = got.lock().unwrap();
        assert!(got.contains(&(0, true)), "it has missed its moment: {got:?}");
        assert!(!got.contains(&(0, false)), "a poll has found nothing, and said that no more comes: {got:?}");
    }
}

/// Each is a batch of its own, as it has another name than the one before. The plane takes those out and puts them back in steps.
#[test]
fn a_new_member_gets_thousands_of_batches_from_a_snapshot() {
    const COUNT: u32 = 7_000;
    let mut all = Machines::new(&[""; 3]);
    let open = |all: &mut Machines, at: u32| {
        all.open([at], |log| log.voters([id(0)]).keep(64 << 10));
        let opening = all.node(at).channel("plant/*").on(&all.log(at)).open();
        all.on(at, async { opening.await.expect("it opens") })
    };
    let (first, log) = (open(&mut all, 0), all.log(0));
    all.on(0, async move {
        for number in 0..COUNT {
            first.publish(["plant/a", "plant/b"][number as usize % 2], &number).expect("room");
            if number % 100 == 99 {
                first.stored().await.expect("they are committed");
            }
        }
        let last = log.last();
        while matches!(log.tail(Start::At(last)).next().await, Ok(Entry::Record(_))) {
            log.append(vec![7u8; 64 << 10]).expect("room").await.expect("it is committed");
        }
    });
    let (_second, mesh) = (open(&mut all, 1), all.node(2));
    let numbers = all.on(2, async move {
        let (mut items, mut numbers) =
            (mesh.subscribe("plant/*").after(Cursor::default()).await.unwrap(), Vec::new());
        while numbers.last() != Some(&(COUNT - 1)) {
            if let Item::Event(event) = items.next().await.expect("the node runs") {
                numbers.push(event.json::<u32>().expect("a number"));
            }
        }
        numbers
    });
    assert!(numbers.into_iter().eq(0..COUNT));
}

/// No member lets the bus read, and then the nearest does not let it write either.
#[test]
fn a_right_that_no_member_grants_does_not_tie_a_writer_to_its_member() {
    [false, true].into_iter().for_each(writes_on);
}

/// It polls once: when it still may, or when it is refused.
fn writes_on(has_read: bool) {
    let mut all = Machines::apart(&[""; 4], |a, b| if (a, b) == (0, 3) { MS } else { 10 * MS });
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let _hosts = [0, 1, 2].map(|at| host(&mut all, at));
    all.run_for(secs(15));
    let bus = bus(&mut all, 3);
    let guard = |all: &mut Machines, at: u32, rights: &[Right]| {
        let (mesh, guard) = (all.node(at), Guard::new(rights.iter().copied()).by(id(at)));
        all.on(at, async move { mesh.guard("readings", guard).await.unwrap() });
        all.run_for(secs(2));
    };
    let may_poll = |all: &mut Machines| {
        let bus = bus.clone();
        all.on(3, async move { bus.poll(PollRequest::default()).await.is_ok() })
    };
    assert!(!has_read || may_poll(&mut all));
    (0..3).for_each(|at| guard(&mut all, at, &[Right::Read]));
    assert!(has_read || !may_poll(&mut all));
    guard(&mut all, 0, &[Right::Read, Right::Write]);
    flush(&mut all, 3, &bus, 1);
}
