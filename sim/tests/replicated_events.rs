//! Events of channels and of the bus in a replicated log, while its members die or are cut off.

use std::sync::{Arc, Mutex};

use net_sdk::channel::{Cursor, Item, Why};
use net_sdk::log::{Entry, Start};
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
        assert_eq!(got[0], Item::Joined { publisher: all.log(1).publisher(), channel: "plant/*".into() });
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

/// Publishes the events with these numbers, of 8 KiB each.
fn publish(all: &mut Machines, host: u32, plant: &Channel, numbers: std::ops::Range<u32>) {
    let plant = plant.clone();
    all.on(host, async move {
        for n in numbers {
            plant.publish("plant/7", &(n, ".".repeat(8 << 10))).expect("room");
            plant.stored().await.expect("it is committed");
        }
    });
}

#[test]
fn a_cursor_hears_what_was_discarded_before_it_read() {
    let mut all = machines();
    let opening = all.node(0).channel("plant/*").keep(2, 1 << 20).on(&all.log(0));
    let plant = all.on(0, async { opening.open().await.expect("it opens") });
    publish(&mut all, 0, &plant, 0..5);
    let mesh = all.node(3);
    let got = all.on(3, async move {
        let mut items = mesh.subscribe("plant/7").after(Cursor::default()).await.expect("it subscribes");
        items.next().await;
        items.next().await
    });
    assert!(matches!(got, Some(Item::Lost { to, .. }) if to.minor == 3), "it begins with an event");
}

#[test]
fn a_log_with_events_is_trimmed_and_its_members_go_on_from_snapshots() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(256 << 10));
    let open = |all: &mut Machines, host: u32| {
        let opening = all.node(host).channel("plant/*").keep(4, 1 << 20).on(&all.log(host));
        all.on(host, async { opening.open().await.expect("it opens") })
    };
    // The third serves nothing, and the second is cut off while it does.
    let (first, second) = (open(&mut all, 0), open(&mut all, 1));
    let publisher = first.clone();
    all.on(0, async move { publisher.publish("plant/rare", &(0, "")).expect("room") });
    let cut = |all: &mut Machines, is_cut: bool| {
        for (a, b) in [(0, 1), (1, 0), (1, 2), (2, 1)] {
            all.world.link(a, b).config.cut = is_cut;
        }
    };
    cut(&mut all, true);
    publish(&mut all, 0, &first, 0..100);
    all.run_for(secs(2));
    cut(&mut all, false);
    publish(&mut all, 1, &second, 100..101);

    // Then it has only what is on its disk.
    all.crash(2);
    all.start(2);
    all.open([2], |log| log.keep(256 << 10));
    let (_third, log) = (open(&mut all, 2), all.log(2));
    let oldest = all.on(2, async move { log.tail(Start::At(1)).next().await });
    assert!(matches!(oldest, Ok(Entry::Lost { .. })), "the log is not trimmed");
    all.run_for(secs(4));
    for host in 0..3 {
        let mesh = all.node(host);
        let got = all.on(host, async move {
            let (mut items, mut got) =
                (mesh.subscribe("plant/*").last(4).await.expect("it subscribes"), Vec::new());
            while got.len() < 5 {
                if let Some(Item::Event(event)) = items.next().await {
                    got.push((event.position.minor, event.json::<(u32, String)>().expect("a number").0));
                }
            }
            got
        });
        assert_eq!(got, [(1, 0), (99, 97), (100, 98), (101, 99), (102, 100)], "at {host}");
    }
}

/// Three members whose log keeps 256 KiB.
fn trimming() -> Machines {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(256 << 10));
    all
}

/// Restarts one of those, so that it has only what is on its disk. Whether it has removed records.
fn restart(all: &mut Machines, host: u32) -> bool {
    all.crash(host);
    all.start(host);
    all.open([host], |log| log.keep(256 << 10));
    let log = all.log(host);
    matches!(all.on(host, async move { log.tail(Start::At(1)).next().await }), Ok(Entry::Lost { .. }))
}

#[test]
fn a_log_at_rest_is_trimmed_once_there_is_room_for_the_snapshot_of_its_events() {
    let mut all = trimming();
    let opening = all.node(0).channel("plant/*").keep(4, 1 << 20).on(&all.log(0));
    let plant = all.on(0, async { opening.open().await.expect("it opens") });
    all.run_for(secs(1));
    let disk = all.world.disk(0, "node/net-logs/orders/snapshots");
    disk.resize(0);
    publish(&mut all, 0, &plant, 0..100);
    all.run_for(secs(2));
    disk.resize(u64::MAX);
    all.run_for(secs(10));
    assert!(restart(&mut all, 2));
}

#[test]
fn a_new_name_is_opened_on_a_log_that_has_removed_records_and_a_forgotten_one_is_not() {
    let mut all = trimming();
    let (old, log) = (all.node(0).channel("old").on(&all.log(0)), all.log(0));
    all.on(0, async move {
        let old = old.open().await.expect("it opens");
        old.publish("old", &1).expect("room");
        old.stored().await.expect("it is committed");
        drop(old);
        log.forget_events("old").await.expect("it is closed");
        for _ in 0..100 {
            log.append(vec![7u8; 8 << 10]).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(2));
    assert!(restart(&mut all, 1) && restart(&mut all, 2));
    let old = all.node(1).channel("old").on(&all.log(1));
    assert!(all.on(1, async { old.open().await.is_err() }), "its events would get numbers that others had");

    // One after the other, and both at once.
    let mut open = Vec::new();
    for (name, between) in [("plant", secs(1)), ("stock", MS)] {
        let opened = [1, 2].map(|host| {
            let opening = all.node(host).channel(name).on(&all.log(host));
            let opened = all.begin(host, async move {
                let channel = opening.open().await.expect("it opens");
                channel.publish(name, &host).expect("room");
                channel.stored().await.expect("it is committed");
                channel
            });
            all.run_for(between);
            opened
        });
        open.extend(opened.map(|opened| all.end(&opened)));
        all.run_for(secs(4));
        let got = [1, 2].map(|host| {
            let mesh = all.node(host);
            all.on(host, async move {
                let mut items = mesh.subscribe(name).after(Cursor::default()).await.expect("it subscribes");
                [items.next().await, items.next().await, items.next().await]
            })
        });
        let is_second = matches!(&got[0][2], Some(Item::Event(event)) if event.position.minor == 2);
        assert!(is_second && got[0] == got[1], "{got:?}");
    }
}

/// Only its first snapshot says that the records which are gone had none of its events.
#[test]
fn a_new_name_on_a_log_that_has_removed_records_outlives_the_member_that_began_it() {
    for has_room in [true, false] {
        let mut all = trimming();
        fill(&mut all, 0);
        assert!(restart(&mut all, 1) && restart(&mut all, 2));
        let disks = [1, 2].map(|host| all.world.disk(host, "node/net-logs/orders/snapshots"));
        disks.iter().for_each(|disk| disk.resize(if has_room { u64::MAX } else { 1 }));
        let publish = |all: &mut Machines, host: u32| {
            let opening = all.node(host).channel("plant").on(&all.log(host));
            all.begin(host, async move {
                let plant = opening.open().await.expect("it opens");
                plant.publish("plant", &host).expect("room");
                plant.stored().await.expect("it is committed");
                plant
            })
        };
        let first = publish(&mut all, 0);
        all.run_for(secs(3));
        let is_stored = first.lock().unwrap().is_some();
        all.crash(0);
        disks.iter().for_each(|disk| disk.resize(u64::MAX));
        all.run_for(secs(60));
        let second = publish(&mut all, 1);
        let (_plant, mesh) = (all.end(&second), all.node(1));
        let oldest = all.on(1, async move {
            let mut items = mesh.subscribe("plant").last(2).await.expect("it subscribes");
            loop {
                if let Some(Item::Event(event)) = items.next().await {
                    break event.json::<u32>().expect("a number");
                }
            }
        });
        assert_eq!((is_stored, oldest == 0), (has_room, has_room));
    }
}

#[test]
fn members_that_trim_open_a_name_that_one_began_which_keeps_everything() {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.voters([0, 1, 2].map(id)));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)).keep(256 << 10));
    all.append(0);
    all.run_for(secs(1));
    // While it writes where the name begins, the others remove the records behind that.
    let disk = all.world.disk(0, "node/net-logs/orders/snapshots");
    disk.worsen(0, &DiskFault::Slow(secs(10)));
    let opening = all.node(0).channel("plant/*").on(&all.log(0));
    let opened = all.begin(0, async { opening.open().await.expect("it opens") });
    all.run_for(secs(1));
    fill(&mut all, 1);
    all.run_for(secs(2));
    disk.mend(0);
    let _first = all.end(&opened);
    all.run_for(secs(2));
    assert!(restart(&mut all, 2));
    let third = channel(&mut all, 2);
    publish(&mut all, 2, &third, 0..1);
}

/// Appends more records without events than a member that trims keeps.
fn fill(all: &mut Machines, host: u32) {
    let log = all.log(host);
    all.on(host, async move {
        for _ in 0..100 {
            log.append(vec![7u8; 8 << 10]).expect("room").await.expect("it is committed");
        }
    });
}

#[test]
fn the_last_events_of_a_channel_do_not_overtake_those_that_have_to_be_appended_again() {
    let mut all = trimming();
    let open = |all: &mut Machines, host: u32| {
        let opening = all.node(host).channel("plant/*").keep(4, 1 << 20).on(&all.log(host));
        all.on(host, async { opening.open().await.expect("it opens") })
    };
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    let first = open(&mut all, 0);
    publish(&mut all, 0, &first, 0..1);
    all.run_for(secs(2));
    let (second, log) = (open(&mut all, 1), all.log(1));
    all.run_for(100 * MS);

    // The first event goes to a leader that never gets it, and the second one waits behind it.
    all.world.partition(&[1], &[0, 2], true);
    let closed = all.begin(1, async move {
        for n in 1..3 {
            second.publish("plant/7", &(n, "")).expect("room");
            assert!(rt::timeout(10 * MS, second.stored()).await.is_err());
        }
        // It is closed just as the member is back, which does not know yet that it has missed records that are gone.
        rt::sleep(secs(30)).await;
        let mut status = log.status();
        while status.leader.is_none() {
            status = log.changed(&status).await.expect("it is open");
        }
        drop(second);
    });
    fill(&mut all, 0);
    // So long that the lanes end, with what was sent.
    all.run_for(secs(45));
    all.world.partition(&[1], &[0, 2], false);
    all.end(&closed);
    all.run_for(secs(5));
    assert!(all.status(1).unsure > 0, "nothing was in doubt");

    let mesh = all.node(0);
    let got = all.on(0, async move {
        let mut items = mesh.subscribe("plant/7").after(Cursor::default()).await.expect("it subscribes");
        let mut got = Vec::new();
        while let Ok(Some(item)) = rt::timeout(secs(1), items.next()).await {
            if let Item::Event(event) = item {
                got.push(event.json::<(u32, String)>().expect("a number").0);
            }
        }
        got
    });
    assert_eq!(got, [0, 1, 2]);
}

#[test]
fn a_member_that_begins_with_a_snapshot_knows_which_jobs_are_done() {
    let mut all = trimming();
    let open = |all: &mut Machines, host: u32| {
        let opening = all.node(host).channel("plant/*").on(&all.log(host));
        all.on(host, async { opening.open().await.expect("it opens") })
    };
    let first = open(&mut all, 0);
    publish(&mut all, 0, &first, 0..5);
    let (mesh, log) = (all.node(0), all.log(0));
    all.on(0, async move {
        let mut jobs = mesh.subscribe("plant/7").group("workers").await.expect("it subscribes");
        for n in 0..3 {
            let job = jobs.next().await.expect("a job");
            let said = if n == 1 { job.later(secs(3_600)).await } else { job.done().await };
            said.expect("it is this worker's");
        }
        drop(jobs);
        rt::sleep(secs(1)).await;
        // The notes of that are among the records that go.
        for _ in 0..100 {
            log.append(vec![7u8; 8 << 10]).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(2));
    assert!(restart(&mut all, 2));
    all.on(0, async move { drop(first) });
    let (_third, mesh) = (open(&mut all, 2), all.node(2));
    all.run_for(secs(4));
    all.on(2, async move {
        let mut jobs = mesh.subscribe("plant/7").group("workers").await.expect("it subscribes");
        for n in 3..5 {
            let job = jobs.next().await.expect("a job");
            assert_eq!(job.json::<(u32, String)>().map(|(n, _)| n), Ok(n));
            job.done().await.expect("it is this worker's");
        }
        assert!(rt::timeout(secs(5), jobs.next()).await.is_err(), "the others are done, or put off");
    });
}

#[test]
fn workers_go_on_at_another_member_with_the_jobs_that_are_not_done() {
    let mut all = machines();
    let first = channel(&mut all, 0);
    all.run_for(secs(4));
    let done = Arc::<Mutex<Vec<u32>>>::default();
    let work = |all: &mut Machines, host: u32| {
        let (mesh, done) = (all.node(host), done.clone());
        all.begin(host, async move {
            let mut jobs = mesh.subscribe("plant/7").group("workers").await.expect("it subscribes");
            while let Some(job) = jobs.next().await {
                let n = job.json::<(u32, String)>().expect("a number").0;
                done.lock().unwrap().push(n);
                job.done().await.expect("it is this worker's");
            }
        });
    };
    let are_done = |all: &mut Machines, count: u32| {
        let is_over = || done.lock().unwrap().len() >= count as usize;
        all.world.eventually(secs(60), "the jobs are done", |_| is_over()).unwrap();
        all.run_for(secs(2));
        let mut done = done.lock().unwrap().clone();
        done.sort_unstable();
        assert_eq!(done, Vec::from_iter(0..count));
    };
    work(&mut all, 3);
    publish(&mut all, 0, &first, 0..5);
    are_done(&mut all, 5);

    // These ask their own members first, which do not lend.
    let (second, _third) = (channel(&mut all, 1), channel(&mut all, 2));
    all.run_for(secs(4));
    (1..3).for_each(|host| work(&mut all, host));
    publish(&mut all, 1, &second, 5..20);
    are_done(&mut all, 20);

    all.crash(0);
    publish(&mut all, 1, &second, 20..30);
    are_done(&mut all, 30);
}

#[test]
fn a_job_is_not_done_before_a_majority_has_that() {
    // A worker at the member itself, and one elsewhere.
    for host in [0, 3] {
        let mut all = machines();
        let plant = channel(&mut all, 0);
        publish(&mut all, 0, &plant, 0..1);
        all.run_for(secs(4));
        let mesh = all.node(host);
        let (_jobs, job) = all.on(host, async move {
            let mut jobs = mesh.subscribe("plant/7").group("workers").await.expect("it subscribes");
            let job = jobs.next().await.expect("a job");
            (jobs, job)
        });
        all.run_for(secs(1));
        all.world.partition(&[0], &[1, 2], true);
        let done = all.begin(host, job.done());
        all.run_for(200 * MS);
        assert_eq!(*done.lock().unwrap(), None);
        all.world.partition(&[0], &[1, 2], false);
        assert_eq!(all.end(&done), Ok(()));
    }
}

#[test]
fn a_member_adds_no_events_without_the_right_to_write_them() {
    let mut all = machines();
    let (first, second) = (channel(&mut all, 0), channel(&mut all, 1));
    publish(&mut all, 1, &second, 0..1);
    let mesh = all.node(0);
    let guard = net_sdk::Guard::new([net_sdk::Right::Write]);
    all.on(0, async move { mesh.guard("plant/*", guard).await.expect("a pattern") });
    // One has lost the right, and one never had it.
    all.run_for(secs(7));
    let third = channel(&mut all, 2);
    for (host, plant) in [(1, second.clone()), (2, third.clone())] {
        let log = all.log(host);
        all.on(host, async move {
            plant.publish("plant/7", &(7, "")).expect("room");
            assert!(matches!(plant.stored().await, Err(ChannelError::NoGrant { .. })));
            let Ok(Entry::Record(entry)) = log.tail(Start::Oldest).next().await else { panic!("it has one") };
            assert!(log.append(entry.value).is_err(), "it gets past the channel");
        });
    }
    publish(&mut all, 0, &first, 1..2);
    let mesh = all.node(2);
    all.on(2, async move {
        let mut items = mesh.subscribe("plant/7").after(Cursor::default()).await.expect("it subscribes");
        items.next().await;
        for n in 0..2 {
            let Some(Item::Event(event)) = items.next().await else { panic!("there are two") };
            assert_eq!(event.json::<(u32, String)>().map(|(n, _)| n), Ok(n));
        }
    });
}

/// Lets only the third member write, beside this one.
fn bar_second(all: &mut Machines, host: u32) {
    let (mesh, guard) = (all.node(host), net_sdk::Guard::new([net_sdk::Right::Write]).by(id(2)));
    all.on(host, async move { mesh.guard("plant/*", guard).await.expect("a pattern") });
}

/// Opens the channel for one event. Whether that is stored, rather than refused.
fn may_write(all: &mut Machines, host: u32) -> bool {
    let plant = channel(all, host);
    let stored = all.on(host, async move {
        plant.publish("plant/7", &7).expect("room");
        plant.stored().await
    });
    all.run_for(secs(1));
    assert!(matches!(stored, Ok(()) | Err(ChannelError::NoGrant { .. })), "{stored:?}");
    stored.is_ok()
}

#[test]
fn the_refusal_of_a_dead_voter_stands_until_it_takes_that_back_and_others_write_meanwhile() {
    let mut all = machines();
    bar_second(&mut all, 0);
    assert!(!may_write(&mut all, 1));
    all.crash(0);
    assert!(!may_write(&mut all, 1));
    assert!(may_write(&mut all, 2));

    all.start(0);
    let (mesh, open) = (all.node(0), net_sdk::Guard::new([net_sdk::Right::Write]).open());
    all.on(0, async move { mesh.guard("plant/*", open).await.expect("a pattern") });
    all.open([0], |log| log);
    all.append(0);
    all.run_for(secs(10));
    assert!(may_write(&mut all, 1));
}

#[test]
fn a_member_that_hears_no_voter_does_not_take_that_for_a_yes() {
    let mut all = machines();
    let plant = channel(&mut all, 1);
    let cut = |all: &mut Machines, is_cut: bool| {
        for (a, b) in [0, 2, 3].into_iter().flat_map(|other| [(1, other), (other, 1)]) {
            all.world.link(a, b).config.cut = is_cut;
        }
    };
    cut(&mut all, true);
    bar_second(&mut all, 0);
    bar_second(&mut all, 2);
    all.run_for(secs(6));
    let stored = all.begin(1, async move {
        plant.publish("plant/7", &7).expect("room");
        plant.stored().await
    });
    all.run_for(secs(3));
    cut(&mut all, false);
    assert!(matches!(all.end(&stored), Err(ChannelError::NoGrant { .. })));
}

#[test]
fn channels_at_rest_cost_no_more_than_one() {
    let datagrams = [1, 30].map(|count| {
        let mut all = Machines::new(&[""; 3]);
        all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
        let mut open = Vec::new();
        for n in 0..count {
            let name = format!("plant/{n}");
            let opening = all.node(0).channel(name.as_str()).on(&all.log(0));
            open.push(all.on(0, async move {
                let plant = opening.open().await.expect("it opens");
                plant.publish(&name, &1).expect("room");
                plant.stored().await.expect("it is committed");
                plant
            }));
        }
        all.run_for(secs(20));
        let before = all.world.link_stats().offered;
        all.run_for(secs(10));
        all.world.link_stats().offered - before
    });
    assert!(datagrams[0] > 0 && 4 * datagrams[1] < 5 * datagrams[0], "{datagrams:?}");
}

#[test]
fn who_is_no_member_reads_and_appends_as_far_as_it_may_and_adds_no_events() {
    let mut all = machines();
    let (_log, member, mesh) = (all.log(0), all.node(0), all.node(3));
    let ticket = all.on(0, async move { member.ticket() });
    let log = all.on(3, async move { mesh.connect(ticket).await.expect("it is there").log("orders") });
    let remote = log.clone();
    let last = all.on(3, async move {
        let last = remote.append_all(&["one", "two"]).await.expect("they are committed");
        assert!(remote.append_all(&["\0events"]).await.is_err());
        let read = remote.read(last - 1).await.expect("it may");
        let [Entry::Record(one), Entry::Record(two)] = &read[..] else { panic!("{read:?}") };
        assert!(one.value == "one" && two.value == "two" && two.position == last);
        assert!(remote.read(last + 1).await.expect("it may").is_empty());
        last
    });
    for (right, may) in [(net_sdk::Right::Write, [true, false]), (net_sdk::Right::Read, [false, true])] {
        let (member, log) = (all.node(0), log.clone());
        all.on(0, async move { member.guard("orders", net_sdk::Guard::new([right])).await.expect("a name") });
        let did = all
            .on(3, async move { [log.read(last).await.is_ok(), log.append_all(&["three"]).await.is_ok()] });
        assert_eq!(did, may, "{right:?} is guarded");
    }
}

#[test]
fn a_channel_is_not_guarded_in_a_log_that_everybody_may_read() {
    let mut all = machines();
    let (log, member, mesh) = (all.log(0), all.node(0), all.node(3));
    let (ticket, _plant) = all.on(0, async move {
        let opening = || member.channel("plant/*").on(&log).guarded_by(id(0));
        let refused = ChannelError::Unguarded { name: "plant/*".into(), log: "orders".into() };
        assert_eq!(opening().open().await.map(drop), Err(refused));
        // However the guard was set, and also if it is on one name of many.
        member.guard("dock/7", net_sdk::Guard::new([net_sdk::Right::Read])).await.expect("a name");
        let refused = ChannelError::Unguarded { name: "dock/*".into(), log: "orders".into() };
        assert_eq!(member.channel("dock/*").on(&log).open().await.map(drop), Err(refused));
        assert!(member.host_events_on(&log, "dock/7", Hosting::default()).await.is_err());
        let voters = net_sdk::Guard::new([net_sdk::Right::Host]).by(id(0)).by(id(1)).by(id(2));
        member.guard("orders", voters).await.expect("a name");
        let plant = opening().open().await.expect("it opens");
        plant.publish("plant/7", &7).expect("room");
        plant.stored().await.expect("it is committed");
        (member.ticket(), plant)
    });
    all.on(3, async move {
        let log = mesh.connect(ticket).await.expect("it is there").log("orders");
        assert!(log.read(1).await.is_err(), "it gets past the channel");
    });
}

#[test]
fn a_guard_of_any_right_that_its_log_undoes_is_told_also_if_it_comes_later() {
    use net_sdk::{Guard, Right};
    let mut all = machines();
    let (plant, log, member, user) = (channel(&mut all, 0), all.log(0), all.node(0), all.node(3));
    all.run_for(secs(4));
    assert_eq!(user.logs_of(id(0), "plant/7"), ["orders"]);
    assert!(user.logs_of(id(0), "dock/7").is_empty());
    all.on(0, async move {
        let unguarded = |name: &str| Err(ChannelError::Unguarded { name: name.into(), log: "orders".into() });
        assert_eq!(plant.flush().await, Ok(()));
        for right in [Right::Read, Right::Write, Right::Host] {
            for name in ["plant/7", "dock/7"] {
                member.guard(name, Guard::new([right])).await.expect("a name");
            }
            assert_eq!(plant.flush().await, unguarded("plant/*"), "{right:?}");
            assert_eq!(member.channel("dock/*").on(&log).open().await.map(drop), unguarded("dock/*"));
        }
        let voters = Guard::new([Right::Host]).by(id(0)).by(id(1)).by(id(2));
        member.guard("orders", voters).await.expect("a name");
        assert_eq!(plant.flush().await, Ok(()));
    });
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
fn events_go_on_after_reads_have_failed_for_a_while() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]));
    let log = all.log(0);
    all.run_for(secs(1));
    // While it notes that the name is needed, more records come than memory has.
    let [records, notes] =
        ["", "/snapshots"].map(|end| all.world.disk(0, format!("node/net-logs/orders{end}")));
    notes.worsen(0, &DiskFault::Slow(secs(10)));
    let opening = all.node(0).channel("plant/*").on(&log);
    let opened = all.begin(0, async { opening.open().await.expect("it opens") });
    all.run_for(secs(1));
    all.on(0, async move {
        for _ in 0..20 {
            log.append(vec![7u8; 256 << 10]).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(3));
    records.worsen(0, &DiskFault::Errors(1_000_000));
    notes.mend(0);
    let plant = all.end(&opened);
    all.run_for(secs(2));
    assert!(records.injured() > 0, "nothing was read");
    records.mend(0);
    publish(&mut all, 0, &plant, 0..1);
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
fn a_subscriber_does_not_stay_at_a_node_that_only_says_that_it_is_a_member() {
    let mut all = machines();
    let (plant, mark) = (channel(&mut all, 1), all.log(1).publisher());
    let (nearest, mesh) = (all.node(0), all.node(3));
    let mark = u64::from_le_bytes(*mark.0.first_chunk().expect("an id is longer"));
    let tags = net_sdk::caps().tag("chan").number("chan:plant/*", mark);
    all.on(0, async move { nearest.announce(tags).await.expect("they are few") });
    publish(&mut all, 1, &plant, 0..1);
    all.run_for(secs(4));
    let got = all.on(3, async move {
        let mut items = mesh.subscribe("plant/7").last(1).await.expect("it subscribes");
        [items.next().await, items.next().await]
    });
    assert!(matches!(got, [Some(Item::Joined { .. }), Some(Item::Event(_))]), "{got:?}");
}

#[test]
fn a_name_of_the_bus_is_not_opened_on_a_second_log() {
    let mut all = machines();
    let (mesh, log) = (all.node(0), all.log(0));
    let _first = all.on(0, async move { mesh.host_events_on(&log, "readings", Hosting::default()).await });
    all.run_for(secs(4));
    let mesh = all.node(3);
    all.on(3, async move {
        let log = mesh.log("other").voters([id(3)]).open().await.expect("it opens");
        let second = mesh.host_events_on(&log, "readings", Hosting::default()).await;
        assert!(matches!(second, Err(net::SdkError::Host(Why::Exists))));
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

/// Another member hands them out by then.
#[test]
fn jobs_that_were_fetched_ahead_are_not_begun_when_their_member_serves_nobody() {
    let mut all = machines();
    let first = channel(&mut all, 0);
    first.publish_many("plant/7", 0..10).expect("room");
    all.run_for(secs(4));
    let joining = all.node(3).subscribe("plant/*").group("workers").prefetch(10);
    let mut work = all.on(3, async { joining.await.expect("it joins") });
    all.run_for(secs(1));
    lose_first(&mut all, false);
    all.run_for(secs(12));
    let job = all.on(3, async move { rt::timeout(secs(1), work.next()).await.ok() });
    assert!(job.is_none(), "{job:?}");
}

#[test]
fn small_batches_of_several_members_stay_together() {
    let mut all = machines();
    let open = [0, 1, 2].map(|host| channel(&mut all, host));
    all.run_for(secs(4));
    for (host, plant) in (0..).zip(open.clone()) {
        all.begin(host, async move {
            for _ in 0..100 {
                plant
                    .publish_many("plant/7", vec![(host, ".".repeat(3_000 + 1_000 * host as usize)); 7])
                    .expect("room");
            }
        });
    }
    let subscribing = all.node(3).subscribe("plant/7").after(Cursor::default());
    let hosts = all.on(3, async {
        let (mut items, mut hosts) = (subscribing.await.expect("it subscribes"), Vec::new());
        while hosts.len() < 3 * 100 * 7 {
            if let Some(Item::Event(event)) = items.next().await {
                hosts.push(event.json::<(u32, String)>().expect("it is one").0);
            }
        }
        hosts
    });
    let lengths: Vec<_> = hosts.chunk_by(|a, b| a == b).map(<[u32]>::len).collect();
    assert!(lengths.iter().all(|len| len % 7 == 0), "{lengths:?}");
}

#[test]
fn a_member_serves_nobody_while_it_lacks_the_snapshot_for_what_it_has_missed() {
    let mut all = trimming();
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    let _channels = [0, 2].map(|host| channel(&mut all, host));
    all.run_for(secs(2));
    let cut = |all: &mut Machines, is_cut: bool| {
        for (a, b) in [(0, 2), (2, 0), (1, 2), (2, 1)] {
            all.world.link(a, b).config.cut = is_cut;
        }
    };
    cut(&mut all, true);
    fill(&mut all, 0);
    all.run_for(secs(2));
    cut(&mut all, false);
    for room in [0, u64::MAX] {
        all.world.disk(2, "node/net-logs/orders/snapshots").resize(room);
        all.run_for(secs(20));
        let mesh = all.node(1);
        let said = all.on(1, async move { mesh.caps_of(id(2)).expect("it is there") });
        assert_eq!(said.get("chan:plant/*").is_some(), room > 0);
    }
}

#[test]
fn a_name_whose_first_opening_was_cut_short_opens_after_the_others_have_trimmed() {
    let mut all = trimming();
    all.append(0);
    // Its first snapshot gets to nobody.
    let disks = [0, 1].map(|host| all.world.disk(host, "node/net-logs/orders/snapshots"));
    disks.iter().for_each(|disk| disk.resize(1));
    let opening = all.node(2).channel("plant/*").on(&all.log(2));
    all.begin(2, opening.open());
    all.run_for(secs(1));
    all.crash(2);
    all.run_for(secs(60));
    disks.iter().for_each(|disk| disk.resize(u64::MAX));
    fill(&mut all, 0);
    all.start(2);
    all.open([2], |log| log.keep(256 << 10));
    all.run_for(secs(5));
    assert!(restart(&mut all, 1));
    for host in [1, 2] {
        let plant = channel(&mut all, host);
        publish(&mut all, host, &plant, 0..1);
    }
}
