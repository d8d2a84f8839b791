//! Writers of events that have more than one commit takes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_sdk::channel::Item;
use net_sdk::net::{EventHost, Hosting};
use net_sdk::{Channel, MeshBuilder, Net, rt};
use net_sim::LinkConfig;

use crate::common::machines::{Machines, id};
use crate::common::tally::KEEP;
use crate::common::{MS, secs};
use crate::forgetful::three;
use crate::holes::elect;
use crate::mended::write;
use crate::twins::channel;

/// A bus writes 100 events at its own node, member 1, which closes the name while most of them wait. `after` that it is cut off, and the
/// others trim. It comes back and opens the name again. How many are kept when `flush` has said `Ok`.
fn kept_of_a_hundred(after: Duration) -> u64 {
    let mut all = three(4, KEEP);
    let keep = |all: &mut Machines, host| {
        let (mesh, log) = (all.node(host), all.log(host));
        all.on(host, async move { mesh.host_events_on(&log, "plant", Hosting::default()).await.unwrap() })
    };
    let near = keep(&mut all, 1);
    all.run_for(secs(1));
    let mesh = all.node(1);
    let bus = Arc::new(all.on(1, async move {
        Net::builder().shards(4).mesh(&mesh, "plant", [mesh.ticket()]).build().await.unwrap()
    }));
    let other = keep(&mut all, 0);
    [0, 2, 3].into_iter().for_each(|host| all.world.set_links(1, host, &LinkConfig::delay(20 * MS)));
    write(&mut all, 1, 10);
    let writer = bus.clone();
    all.on(
        1,
        async move { (0..100).for_each(|n| _ = writer.emit_to(n % 4, vec![7; 39_000]).expect("room")) },
    );
    all.run_for(50 * MS);
    all.on(1, async move { drop(near) });
    // The batch that was under way is committed: now the last ones are appended.
    let (log, last) = (all.log(1), all.log(1).last());
    all.world.eventually(secs(3), "a batch is committed", |_| log.last() > last).unwrap();
    all.run_for(after);
    all.world.partition(&[1], &[0, 2, 3], true);
    all.run_for(secs(60));
    write(&mut all, 0, 600);
    all.world.partition(&[1], &[0, 2, 3], false);
    let _again = keep(&mut all, 1);
    all.on(1, async move { while bus.flush().await.is_err() {} });
    all.run_for(secs(10));
    all.on(0, async move { other.stats().await.unwrap().events })
}

#[test]
fn the_last_events_of_a_name_that_is_closed_do_not_overtake_each_other() {
    assert_eq!([MS, 60 * MS].map(kept_of_a_hundred), [100; 2]);
}

/// How long a bus on this machine takes for 4 MB, the second time. Machine 0 leads and keeps them; 3 is beside it, the other voters are far away.
fn flush_time(host: u32) -> Duration {
    let mut all = Machines::apart(&[""; 4], |a, b| if (a, b) == (0, 3) { MS / 4 } else { 20 * MS });
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    let (mesh, log) = (all.node(0), all.log(0));
    let _kept =
        all.on(0, async move { mesh.host_events_on(&log, "plant", Hosting::default()).await.unwrap() });
    all.run_for(secs(3));
    let mesh = all.node(host);
    all.on(host, async move {
        let bus = Net::builder().shards(4).mesh(&mesh, "plant", []).build().await.unwrap();
        let mut since = rt::now();
        for _ in 0..2 {
            since = rt::now();
            (0..4_000).for_each(|n| _ = bus.emit_to(n % 4, [7; 1_000]).expect("room"));
            bus.flush().await.expect("they are kept");
        }
        rt::now().since(since)
    })
}

#[test]
fn a_bus_beside_its_member_is_about_as_fast_as_one_on_its_node() {
    let [here, beside] = [0, 3].map(flush_time);
    assert!(beside <= 2 * here, "on its node {here:?}, beside it {beside:?}");
}

/// All numbers that a new subscriber finds.
fn numbers(all: &mut Machines, host: u32) -> Vec<u32> {
    let mesh = all.node(host);
    all.on(host, async move {
        let (mut items, mut got) = (mesh.subscribe("plant").last(1_000).await.unwrap(), Vec::new());
        while let Ok(Some(item)) = rt::timeout(secs(5), items.next()).await {
            if let Item::Event(event) = item {
                got.push(event.json::<(u32, String)>().unwrap().0)
            }
        }
        got
    })
}

fn burst(plant: &Channel, count: u32) -> u32 {
    let pad = "x".repeat(39_000);
    (0..count).take_while(|n| plant.publish("plant", &(n, &pad)).is_ok()).count() as u32
}

#[test]
fn what_is_left_of_a_closed_channel_is_appended_also_in_a_log_that_trims() {
    let kept = [u64::MAX, KEEP].map(|keep| {
        let mut all = three(3, keep);
        let [_other, plant] = [0, 1].map(|host| channel(&mut all, host));
        assert_eq!(all.on(1, async move { burst(&plant, 100) }), 100);
        all.run_for(secs(30));
        numbers(&mut all, 0).len()
    });
    assert_eq!(kept, [100; 2]);
}

#[test]
fn events_of_a_closed_channel_do_not_come_behind_those_of_its_next_opening() {
    let mut wrong = vec![];
    for (host, count) in [(0, 100), (1, 100)] {
        let mut all = three(3, u64::MAX);
        let [_other, plant] = [2, host].map(|host| channel(&mut all, host));
        let opening = all.node(host).channel("plant").on(&all.log(host));
        let _again = all.on(host, async move {
            let next = burst(&plant, count);
            drop(plant);
            let plant = opening.open().await.unwrap();
            plant.publish("plant", &(next, "")).unwrap();
            plant.stored().await.unwrap();
            plant
        });
        all.run_for(secs(30));
        let got = numbers(&mut all, 2);
        if !got.is_sorted() {
            wrong.push((host, got.len(), got.iter().position(|n| Some(n) == got.iter().max())))
        }
    }
    assert_eq!(wrong, [], "host, events, place of the newest");
}

/// How long a job waits after the member that hands them out has closed the channel, behind a link of 2 Mbit/s.
fn wait_of_a_job(left: u32) -> Duration {
    let mut all = three(3, u64::MAX);
    let done = Arc::new(Mutex::new(0));
    let opening = |all: &mut Machines, host| {
        let it = all.node(host).channel("work/*").on(&all.log(host));
        all.on(host, async { it.open().await.unwrap() })
    };
    let near = opening(&mut all, 1);
    let (joining, count) = (all.node(2).subscribe("work/jobs").group("workers"), done.clone());
    all.begin(2, async move {
        let mut jobs = joining.await.unwrap();
        while let Some(job) = jobs.next().await {
            *count.lock().unwrap() += 1;
            _ = job.done().await;
        }
    });
    all.run_for(secs(4));
    let far = opening(&mut all, 0);
    let job = |all: &mut Machines, at: &Channel, host| {
        let at = at.clone();
        all.on(host, async move {
            at.publish("work/jobs", &1).unwrap();
            at.stored().await.unwrap()
        })
    };
    all.run_for(secs(4));
    job(&mut all, &near, 1);
    all.run_for(secs(1));
    assert_eq!(*done.lock().unwrap(), 1);
    for host in [0, 2] {
        all.world.set_links(
            1,
            host,
            &LinkConfig { rate: Some(2_000_000), queue: 64 << 10, ..LinkConfig::delay(5 * MS) },
        );
    }
    all.on(1, async move { (0..left).for_each(|_| _ = near.publish_bytes("work/data", [7; 39_000])) });
    job(&mut all, &far, 0);
    let mut waited = Duration::ZERO;
    while *done.lock().unwrap() < 2 && waited < secs(300) {
        all.run_for(100 * MS);
        waited += 100 * MS;
    }
    waited
}

#[test]
fn a_member_that_has_closed_a_channel_does_not_hold_up_its_jobs() {
    let waits = [0, 400].map(wait_of_a_job);
    assert!(waits.iter().all(|it| *it < secs(6)), "{waits:?}");
}

/// Machine 0 leads, and 1 keeps the events with this much credit. So many buses are beside 1.
fn crowded(tune: fn(MeshBuilder) -> MeshBuilder, buses: u32) -> (Machines, EventHost, Vec<(u32, Net)>) {
    let mut all =
        Machines::apart(&vec![""; 3 + buses as usize], |a, _| if a == 0 || a == 2 { 20 * MS } else { MS });
    all.crash(1);
    all.tune = tune;
    all.start(1);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    let (mesh, log) = (all.node(1), all.log(1));
    let kept =
        all.on(1, async move { mesh.host_events_on(&log, "plant", Hosting::default()).await.unwrap() });
    all.run_for(secs(5));
    let bus = |host| {
        let mesh = all.node(host);
        (
            host,
            all.on(
                host,
                async move { Net::builder().shards(1).mesh(&mesh, "plant", []).build().await.unwrap() },
            ),
        )
    };
    let buses = (3..3 + buses).map(bus).collect();
    (all, kept, buses)
}

/// Ever smaller events fill the pool to its last bytes.
#[test]
fn events_that_wait_for_the_log_do_not_take_the_credit_by_which_it_comes() {
    let (mut all, _kept, buses) =
        crowded(|it| it.config(|it| (it.window_pool, it.session.streams.window) = (1 << 20, 1 << 10)), 26);
    let write = |((host, bus), n): ((u32, Net), u32)| {
        all.begin(host, async move {
            rt::sleep(10 * n * MS).await;
            (0..5)
                .for_each(|_| _ = bus.emit_to(0, vec![7; 100_000 - 70_000 * n as usize / 26]).expect("room"));
            while bus.flush().await.is_err() {}
        })
    };
    let flushes: Vec<_> = buses.into_iter().zip(0..).map(write).collect();
    flushes.iter().for_each(|flush| all.end(flush));
}

/// Machine 1 keeps so many names. A bus on 0 writes a burst to each, and rests. How long 8 MB of the log then take from there to 1.
fn after_bursts(names: u32) -> Duration {
    let mut all = Machines::apart(&[""; 3], |_, _| 20 * MS);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 1);
    let burst = |n| {
        let (mesh, log, name) = (all.node(1), all.log(1), move || format!("plant{n}"));
        let kept =
            all.on(1, async move { mesh.host_events_on(&log, &name(), Hosting::default()).await.unwrap() });
        all.run_for(secs(2));
        let mesh = all.node(0);
        all.on(0, async move {
            let bus = Net::builder().shards(4).mesh(&mesh, &name(), []).build().await.unwrap();
            (0..100).for_each(|n| _ = bus.emit_to(n % 4, vec![7; 10_000]).expect("room"));
            bus.flush().await.expect("they are kept");
            (kept, bus)
        })
    };
    let _resting: Vec<_> = (0..names).map(burst).collect();
    elect(&mut all, 0);
    time_of_8_mb(&mut all)
}

/// From the leader, 0, to member 1.
fn time_of_8_mb(all: &mut Machines) -> Duration {
    let (leader, follower, since) = (all.log(0), all.log(1), all.world.now());
    all.on(0, async move {
        for _ in 0..8 {
            leader.append(vec![7; 1_000_000]).expect("room").await.expect("it is committed");
        }
    });
    all.on(1, async move { follower.latest().await.expect("it is open") });
    all.world.now() - since
}

#[test]
fn buses_at_rest_leave_the_log_its_pace() {
    let [one, many] = [1, 20].map(after_bursts);
    assert!(many < 2 * one, "{many:?} against {one:?}");
}

/// Each of the others has had the log to itself before.
#[test]
fn bursts_of_other_buses_hold_up_a_writer_only_for_seconds_on_a_slow_log() {
    let (mut all, _kept, mut buses) = crowded(|it| it, 9);
    let slow = LinkConfig { rate: Some(1_000_000), queue: 64 << 10, ..LinkConfig::delay(5 * MS) };
    elect(&mut all, 1);
    [0, 2].into_iter().for_each(|host| all.world.set_links(1, host, &slow));
    let (host, quiet) = buses.remove(0);
    let warm = |(host, bus): (u32, Net)| {
        all.on(host, async move {
            for _ in 0..30 {
                bus.emit_to(0, vec![7; 10_000]).expect("room");
                rt::sleep(MS).await;
            }
            bus.flush().await.expect("they are kept");
            (host, bus)
        })
    };
    for (host, bus) in Vec::from_iter(buses.into_iter().map(warm)) {
        all.begin(host, async move {
            (0..100).for_each(|_| _ = bus.emit_to(0, vec![7; 10_000]).expect("room"));
            bus.flush().await.is_ok()
        });
    }
    all.run_for(secs(1));
    let since = all.world.now();
    all.on(host, async move { quiet.emit_durable("one").await.expect("it is kept") });
    assert!(all.world.now() - since < secs(8), "{:?}", all.world.now() - since);
}

#[test]
fn a_member_without_credit_in_its_pool_gets_the_log_as_fast() {
    let tunes: [fn(MeshBuilder) -> MeshBuilder; 2] =
        [|it| it, |it| it.config(|it| it.session.streams.max_session_window = 0)];
    let [with, without] = tunes.map(|tune| time_of_8_mb(&mut crowded(tune, 0).0));
    assert!(without < 2 * with, "{without:?} against {with:?}");
}
