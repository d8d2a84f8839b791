//! A bus finds what it has flushed into a replicated log, and does not wait for what that no longer has.

use std::sync::{Arc, Mutex};

use net_proto::storage::StoreOp;
use net_sdk::net::{EventHost, Hosting, PollRequest};
use net_sdk::{Net, rt};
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

/// One poll is on its way to a member that lags while another one moves the bus to the member that has acknowledged.
#[test]
fn a_poll_that_crosses_a_move_misses_no_flushed_event() {
    let mut all = Machines::apart(&[""; 4], |a, b| if a == 2 || b == 2 { 100 * MS } else { MS });
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.unwrap() });
    let (near, _far) = (host(&mut all, 1), host(&mut all, 2));
    all.run_for(secs(5));
    let bus = bus(&mut all, 3);
    for from in [0, 1] {
        all.world.set_links(from, 2, &LinkConfig::delay(100 * MS).with_rate(200_000, 8_000));
    }
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..400 {
            log.append(vec![1u8; 8 << 10]).unwrap().await.unwrap();
        }
    });
    flush(&mut all, 3, &bus, 1);
    all.on(1, async move { drop(near) });
    all.run_for(secs(2));
    let got = Arc::new(Mutex::new(Vec::new()));
    let (its, put) = (bus.clone(), got.clone());
    all.begin(3, async move {
        loop {
            let (bus, put) = (its.clone(), put.clone());
            drop(rt::spawn(async move {
                if let Ok(page) = bus.poll(PollRequest::default()).await {
                    put.lock().unwrap().push((page.events.len(), page.has_more));
                }
            }));
            rt::sleep(100 * MS).await;
        }
    });
    all.run_for(secs(3));
    let _near = host(&mut all, 1);
    all.run_for(secs(15));
    let mut got = got.lock().unwrap().clone();
    got.dedup();
    assert!(got.contains(&(0, true)) && got.contains(&(1, false)), "it has missed its moment: {got:?}");
    assert!(!got.contains(&(0, false)), "a poll has found nothing, and said that no more comes: {got:?}");
}
