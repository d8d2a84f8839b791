//! Events of channels and of the bus in a replicated log, while its members die or are cut off.

use std::sync::{Arc, Mutex};

use net_sdk::channel::{Cursor, Item, REPLICATED, Why};
use net_sdk::net::{self, Hosting};
use net_sdk::{Channel, ChannelError, Net, rt};
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// Three members, and a user that is nearest to the first.
fn machines() -> Machines {
    let mut all = Machines::apart(&[""; 4], |a, b| if b == 3 && a > 0 { 5 * MS } else { MS });
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    all
}

/// The first member dies, or talks to the other two no more while the user still reaches it.
fn lose_first(all: &mut Machines, dies: bool) {
    if dies {
        return all.crash(0);
    }
    let mesh = all.node(0);
    let guard = net_sdk::Guard::new([net_sdk::Right::Host]);
    all.on(0, async move { mesh.guard("orders", guard).await.expect("a name") });
}

fn channel(all: &mut Machines, host: u32) -> Channel {
    let opening = all.node(host).channel("plant/*").on(&all.log(host));
    all.on(host, async { opening.open().await.expect("it opens") })
}

#[test]
fn a_subscriber_goes_on_at_another_member_without_a_gap_or_a_repetition() {
    for dies in [true, false] {
        let mut all = machines();
        let _first = channel(&mut all, 0);
        all.run_for(secs(4));
        let (mesh, got) = (all.node(3), Arc::<Mutex<Vec<Item>>>::default());
        let put = got.clone();
        all.begin(3, async move {
            let mut items = mesh.subscribe("plant/7").await.expect("it subscribes");
            while let Some(item) = items.next().await {
                put.lock().unwrap().push(item);
            }
        });
        all.run_for(secs(1));
        let (second, third) = (channel(&mut all, 1), channel(&mut all, 2));
        let publisher = second.clone();
        let published = all.begin(1, async move {
            for n in 0..300 {
                publisher.publish("plant/7", &n).expect("room");
                publisher.publish("plant/8", &n).expect("room");
                rt::sleep(10 * MS).await;
            }
            publisher.flush().await
        });
        all.run_for(secs(1));
        assert!(got.lock().unwrap().len() > 50);
        lose_first(&mut all, dies);
        assert_eq!(all.end(&published), Ok(()));
        let publisher = third.clone();
        all.on(2, async move { publisher.publish("plant/7", &300).expect("room") });
        all.world.eventually(secs(15), "all events come", |_| got.lock().unwrap().len() >= 302).unwrap();
        all.run_for(secs(2));
        let got = got.lock().unwrap().clone();
        assert_eq!(got[0], Item::Joined { publisher: REPLICATED, channel: "plant/*".into() });
        let event = |item: &Item| match item {
            Item::Event(event) => event.clone(),
            other => panic!("{other:?}"),
        };
        let events: Vec<_> = got[1..].iter().map(event).collect();
        assert!(events.iter().map(|event| event.json::<u32>().unwrap()).eq(0..=300), "{events:?}");
        if !dies {
            continue;
        }

        // It comes back with the same events at the same positions, which are not new.
        all.start(0);
        all.open([0], |log| log);
        let (again, mesh) = (channel(&mut all, 0), all.node(0));
        all.run_for(secs(2));
        all.on(0, async move {
            let mut old = mesh.subscribe("plant/7").after(Cursor::default()).await.expect("it subscribes");
            let mut new = mesh.subscribe("plant/7").await.expect("it subscribes");
            let jobs = mesh.subscribe("plant/7").group("workers").await.expect("it subscribes");
            assert!(matches!(jobs.admitted(), Err(ChannelError::Refused { why: Why::NotAllowed, .. })));
            for item in got {
                assert_eq!(old.next().await, Some(item));
            }
            again.publish("plant/7", &301).expect("room");
            new.next().await;
            assert_eq!(event(&new.next().await.expect("an event")).json(), Ok(301));
        });
    }
}

#[test]
fn nothing_is_stored_or_read_without_a_majority() {
    let mut all = machines();
    let (plant, mesh, log) = (channel(&mut all, 0), all.node(0), all.log(0));
    (1..3).for_each(|host| all.crash(host));
    all.on(0, async move {
        let mut items = mesh.subscribe("plant/*").await.expect("it subscribes");
        items.next().await;
        plant.publish("plant/7", &1).expect("room");
        assert!(rt::timeout(secs(10), plant.stored()).await.is_err());
        assert!(!matches!(rt::timeout(secs(1), items.next()).await, Ok(Some(Item::Event(_)))));
        log.close().await;
        assert_eq!(plant.stored().await, Err(ChannelError::Disk { name: "plant/*".into() }));
    });
}

#[test]
fn members_that_do_not_serve_the_events_trim_none_of_them() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(256 << 10));
    let first = channel(&mut all, 0);
    all.run_for(secs(1));
    let plant = first.clone();
    all.on(0, async move {
        for _ in 0..200 {
            plant.publish_bytes("plant/7", vec![7u8; 8 << 10]).expect("room");
            plant.stored().await.expect("it is committed");
        }
    });
    all.run_for(secs(2));
    // Then it has only what is on its disk, and to open the channel it reads all of them.
    all.crash(1);
    all.start(1);
    all.open([1], |log| log.keep(256 << 10));
    let _second = channel(&mut all, 1);
}

#[test]
fn a_channel_waits_to_be_opened_while_its_log_takes_no_more() {
    let mut all = machines();
    let (mesh, log) = (all.node(0), all.log(0));
    (1..3).for_each(|host| all.crash(host));
    all.on(0, async move {
        for len in [1 << 16, 1 << 8, 0] {
            while log.append(vec![0u8; len]).is_ok() {}
        }
        assert!(rt::timeout(secs(5), mesh.channel("plant/*").on(&log).open()).await.is_err());
    });
}

#[test]
fn a_bus_that_names_a_member_takes_no_event_that_is_too_long_for_the_log() {
    let mut all = machines();
    let (keeper, log) = (all.node(0), all.log(0));
    let kept =
        async move { (keeper.host_events_on(&log, "plant", Hosting::default()).await, keeper.ticket()) };
    let (kept, ticket) = all.on(0, kept);
    let _kept = kept.expect("a free name");
    all.run_for(secs(4));
    let mesh = all.node(3);
    all.on(3, async move {
        let bus = Net::builder().shards(1).mesh(&mesh, "plant", [ticket]).build().await.expect("it is built");
        assert!(bus.emit_raw(vec![7u8; net::MAX_EVENT as usize - 255]).is_err());
    });
}

#[test]
fn a_member_whose_disk_hangs_serves_nobody_until_that_is_over() {
    let mut all = machines();
    let log = all.log(1);
    all.on(1, async move { log.prefer(id(1)).await.expect("it votes") });
    let _first = channel(&mut all, 0);
    all.run_for(secs(10));
    let serves = |all: &mut Machines| {
        let mesh = all.node(3);
        all.on(3, async move { mesh.caps_of(id(0)).is_some_and(|said| said.get("chan:plant/*").is_some()) })
    };
    assert!(serves(&mut all));
    let disk = all.world.disk(0, "node/net-logs/orders");
    disk.worsen(0, &DiskFault::Slow(secs(20)));
    all.append(1);
    all.run_for(secs(8));
    assert!(!serves(&mut all));
    disk.mend(0);
    all.run_for(secs(50));
    assert!(serves(&mut all));
}

#[test]
fn a_subscriber_that_all_members_refused_comes_back_to_one_that_lets_it_read() {
    let mut all = machines();
    let _channels = [0, 1].map(|host| channel(&mut all, host));
    let guard = |all: &mut Machines, host: u32, guard: net_sdk::Guard| {
        let mesh = all.node(host);
        all.on(host, async move { mesh.guard("plant/*", guard).await.expect("a pattern") });
    };
    let closed = || net_sdk::Guard::new([net_sdk::Right::Read]);
    guard(&mut all, 0, closed());
    guard(&mut all, 1, closed());
    all.run_for(secs(4));
    let mesh = all.node(3);
    let read = all.begin(3, async move {
        let mut items = mesh.subscribe("plant/7").await.expect("it subscribes");
        [items.next().await, items.next().await]
    });
    all.run_for(secs(12));
    // The nearest, which was asked first.
    guard(&mut all, 0, closed().open());
    let got = all.end(&read);
    assert!(matches!(got, [Some(Item::Refused { .. }), Some(Item::Joined { .. })]), "{got:?}");
}

#[test]
fn a_name_is_not_opened_on_a_second_log() {
    let mut all = machines();
    let _first = channel(&mut all, 0);
    all.run_for(secs(4));
    let mesh = all.node(3);
    all.on(3, async move {
        let log = mesh.log("other").voters([id(3)]).open().await.expect("it opens");
        let second = mesh.channel("plant/*").on(&log).open().await;
        assert!(matches!(second, Err(ChannelError::Open { why: Why::Exists, .. })));
    });
}

#[test]
fn what_a_bus_sends_again_to_another_member_is_kept_once() {
    for dies in [true, false] {
        let mut all = machines();
        let keep = |all: &mut Machines, host| {
            let (mesh, log) = (all.node(host), all.log(host));
            let kept = async move { mesh.host_events_on(&log, "plant", Hosting::default()).await };
            Arc::new(all.on(host, kept).expect("a free name"))
        };
        let _first = keep(&mut all, 0);
        all.run_for(secs(4));
        let mesh = all.node(3);
        let bus = all.on(3, async move { Net::builder().shards(1).mesh(&mesh, "plant", []).build().await });
        let (bus, others) = (Arc::new(bus.expect("it is built")), [1, 2].map(|host| keep(&mut all, host)));
        let reader = bus.clone();
        let read = all.begin(3, async move {
            let mut items = reader.subscribe().await.expect("it subscribes");
            for n in 0..=300 {
                let item = items.next().await;
                let is_next =
                    matches!(&item, Some(Ok(net::Item::Event(event))) if event.raw == n.to_string());
                assert!(is_next, "{item:?} for {n}");
            }
        });
        let written = all.begin(3, async move {
            for n in 0..300 {
                bus.emit(&n).expect("room");
                rt::sleep(10 * MS).await;
            }
            while bus.flush().await.is_err() {}
            bus.emit(&300).expect("room");
            bus.flush().await.expect("it is kept");
        });
        all.run_for(secs(1));
        // The member commits what comes, and the writer does not hear of it.
        all.world.link(0, 3).config.cut = true;
        all.run_for(100 * MS);
        lose_first(&mut all, dies);
        all.run_for(100 * MS);
        all.world.link(0, 3).config.cut = false;
        all.world.eventually(secs(20), "all is written", |_| written.lock().unwrap().is_some()).unwrap();
        all.end(&read);
        all.run_for(secs(1));
        for (host, kept) in (1..).zip(others) {
            let stats = all.on(host, async move { kept.stats().await }).expect("it is kept");
            assert!(stats.events == 301 && (stats.duplicates > 0 || !dies), "{stats:?}");
        }
    }
}
