//! What is too long for one call over a slow link arrives in smaller parts, and jobs get done.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_sdk::channel::{Channel, Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, Event};
use net_sdk::db::{Models, NetDb};
use net_sdk::log::Entry;
use net_sdk::{Guard, Right, rt};
use net_sim::LinkConfig;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// Limits the link to so many bits a second.
fn slow_down(all: &mut Machines, rate: u64) {
    all.world.set_links(0, 1, &LinkConfig::delay(20 * MS).with_rate(rate, 30_000));
}

/// Does work that has to end within this time.
#[track_caller]
fn within<T: Send + 'static>(
    all: &mut Machines,
    time: Duration,
    host: u32,
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    let later = all.begin(host, work);
    all.world.eventually(time, "the work ends", |_| later.lock().unwrap().is_some()).unwrap();
    all.end(&later)
}

#[test]
fn a_log_is_read_without_a_copy() {
    // As JSON the records take 26 s, and 128 s.
    for (rate, time) in [(500_000, secs(60)), (100_000, secs(240))] {
        let mut all = Machines::new(&["", ""]);
        all.open([0], |log| log.voters([id(0)]));
        let (log, reader) = (all.log(0), all.node(1));
        let last = all.on(0, async move { log.append_all(&vec![[b'x'; 1000]; 400]).unwrap().await.unwrap() });
        slow_down(&mut all, rate);
        let positions = within(&mut all, time, 1, async move {
            let log = reader.connect(id(0)).await.unwrap().log("orders");
            let mut positions = Vec::new();
            while positions.last() != Some(&last) {
                for entry in log.read(positions.last().map_or(1, |at| at + 1)).await.unwrap() {
                    let Entry::Record(record) = entry else { panic!("{entry:?}") };
                    positions.push(record.position);
                }
            }
            positions
        });
        assert_eq!(positions, Vec::from_iter(last - 399..=last));
    }
}

#[test]
fn a_snapshot_is_read_without_a_copy() {
    let mut all = Machines::new(&["", ""]);
    all.open([0], |log| log.voters([id(0)]).keep(128 << 10));
    let (log, reader) = (all.log(0), all.node(1));
    let _db = all.on(0, async move {
        let db = NetDb::on(&log).await.unwrap();
        for _ in 0..40 {
            db.tasks().create("x".repeat(16 << 10)).await.unwrap();
        }
        db
    });
    all.run_for(secs(10));
    let remote = all.on(1, async move { reader.connect(id(0)).await.unwrap().log("orders") });
    let tasks = move || {
        let remote = remote.clone();
        async move { remote.snapshot::<Models>().await.unwrap().expect("it trims").state.tasks.len() }
    };
    let over_a_fast_link = all.on(1, tasks());
    assert!(over_a_fast_link > 16, "more than one answer has");
    slow_down(&mut all, 500_000);
    assert_eq!(within(&mut all, secs(90), 1, tasks()), over_a_fast_link);
}

/// Grows by 2 MB when it is told anything, no chunk of them like another, and answers how long it is.
#[derive(Default, Serialize, Deserialize)]
struct Letters(String);

impl Daemon for Letters {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match event {
            Event::Called { .. } => cx.answer(&self.0.len()),
            Event::Told(_) => {
                let mut x = self.0.len() as u64;
                self.0.extend((0..2_000_000).map(|_| {
                    x = x.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    char::from(b'a' + ((x >> 33) % 26) as u8)
                }));
            }
            _ => {}
        }
    }
}

#[test]
fn a_daemon_moves() {
    let mut all = Machines::new(&["", ""]);
    slow_down(&mut all, 250_000);
    let (source, target) = (all.node(0), all.node(1));
    let _host = all.on(1, async move { target.hosts::<Letters>().await.unwrap() });
    all.run_for(secs(3));
    // Its state takes 64 s, behind a request that is given up after 30 s.
    within(&mut all, secs(150), 0, async move {
        let daemon = source.host::<Letters>("letters").serves().spawn().await.unwrap();
        daemon.tell(&()).await.unwrap();
        assert_eq!(source.call::<u64>("letters", &()).await, Ok(2_000_000));
        assert_eq!(daemon.move_to(id(1)).await, Ok(()));
        assert!(!daemon.is_here());
        assert_eq!(source.call::<u64>("letters", &()).await, Ok(2_000_000));
    });
}

/// Workers of one node, each in the group of that name, do jobs of this size for some time. Answers for each `done`, in their order: the
/// group, the job, its attempt, and whether it was `Ok`.
fn work(
    rate: u64,
    (groups, prefetch): (&[&'static str], u32),
    (count, size): (u8, usize),
    time: Duration,
) -> Vec<(&'static str, u8, u32, bool)> {
    let mut all = Machines::new(&["", ""]);
    slow_down(&mut all, rate);
    let opening = all.node(0).channel("jobs");
    let _jobs = all.on(0, async move {
        let jobs = opening.open().await.unwrap();
        (0..count).for_each(|n| jobs.publish_bytes("jobs", vec![n; size]).unwrap());
        jobs
    });
    all.run_for(secs(5));
    let done = Arc::new(Mutex::new(Vec::new()));
    for group in groups.iter().copied() {
        let (joining, done) = (all.node(1).subscribe("jobs").group(group).prefetch(prefetch), done.clone());
        all.begin(1, async move {
            let mut work = joining.await.unwrap();
            while let Some(job) = work.next().await {
                let (n, attempt) = (job.bytes[0], job.attempt());
                let is_ok = job.done().await.is_ok();
                done.lock().unwrap().push((group, n, attempt, is_ok));
            }
        });
    }
    all.run_for(time);
    done.lock().unwrap().clone()
}

/// The link carries them in 80 s. Answers to the workers must not wait behind all that.
#[test]
fn workers_that_fetch_far_ahead_do_each_job_once() {
    let done = work(100_000, (&["a", "a"], 64), (100, 10_000), secs(120));
    let mut done = Vec::from_iter(done.into_iter().map(|(_, n, _, is_ok)| (n, is_ok)));
    done.sort_unstable();
    assert_eq!(done, Vec::from_iter((0..100).map(|n| (n, true))));
}

#[test]
fn a_job_that_is_on_its_way_for_40_s_is_done() {
    // The second worker would get it after 30 s, then the first again.
    assert_eq!(work(40_000, (&["a", "a"], 1), (1, 200_000), secs(110)), [("a", 0, 1, true)]);
}

#[test]
fn groups_take_turns_on_a_slow_link() {
    let done = work(100_000, (&["a", "b", "c"], 64), (20, 30_000), secs(40));
    let shares = ["a", "b", "c"].map(|group| done.iter().filter(|one| one.0 == group && one.3).count());
    assert!(shares.iter().all(|share| *share >= 3), "{shares:?}");
}

/// The megabyte that the subscriber has room for takes 40 s. Neither jobs nor the answers to `done` wait behind it.
#[test]
fn a_subscriber_that_lags_leaves_the_workers_of_its_node_their_share() {
    let mut all = Machines::new(&["", ""]);
    slow_down(&mut all, 200_000);
    let opening = all.node(0).channel("jobs");
    let _jobs = all.on(0, async move {
        let jobs = opening.open().await.unwrap();
        (0..250).for_each(|_| jobs.publish_bytes("jobs", [7; 4_000]).unwrap());
        jobs
    });
    all.run_for(secs(5));
    let (events, done) = (Arc::new(Mutex::new(0)), Arc::new(Mutex::new(Vec::new())));
    let (subscribing, count) = (all.node(1).subscribe("jobs").after(Cursor::default()), events.clone());
    all.begin(1, async move {
        let mut items = subscribing.await.unwrap();
        while let Some(item) = items.next().await {
            *count.lock().unwrap() += usize::from(matches!(item, Item::Event(_)));
        }
    });
    all.run_for(secs(1));
    let (joining, answers) = (all.node(1).subscribe("jobs").group("a").prefetch(64), done.clone());
    all.begin(1, async move {
        let (mut work, mut tasks) = (joining.await.unwrap(), Vec::new());
        while let Some(job) = work.next().await {
            let answers = answers.clone();
            tasks.push(rt::spawn(async move {
                let is_ok = job.done().await.is_ok();
                answers.lock().unwrap().push(is_ok);
            }));
        }
    });
    all.run_for(secs(30));
    // The link has carried about 180.
    let (events, done) = (*events.lock().unwrap(), done.lock().unwrap().clone());
    assert!(events >= 50 && done.len() >= 50, "{events} events, {} jobs", done.len());
    assert!(!done.contains(&false), "{done:?}");
}

/// A whole part takes 2 s to arrive. The question would seem late, and be asked again and again, each time behind a megabyte.
#[test]
fn a_subscriber_that_waited_gets_the_first_of_many_events_at_once() {
    let mut all = Machines::new(&["", ""]);
    slow_down(&mut all, 200_000);
    all.run_for(secs(5));
    let (subscribing, opening) = (all.node(1).subscribe("plant"), all.node(0).channel("plant"));
    let mut items = all.on(1, async { subscribing.await.unwrap() });
    let _plant = all.on(0, async {
        let plant = opening.open().await.unwrap();
        (0..250).for_each(|_| plant.publish_bytes("plant", [7; 4_000]).unwrap());
        plant
    });
    within(&mut all, secs(6), 1, async move { while !matches!(items.next().await, Some(Item::Event(_))) {} });
}

/// The small job has failed four times. It waits at a busy worker, whose question for it is answered behind a job that takes 40 s to arrive.
#[test]
fn a_job_does_not_fail_by_waiting_for_an_answer_behind_a_large_one() {
    let mut all = Machines::new(&["", ""]);
    slow_down(&mut all, 40_000);
    let publisher = all.node(0);
    let _jobs = all.on(0, async move {
        let jobs = publisher.channel("jobs").open().await.unwrap();
        jobs.publish_bytes("jobs", [0]).unwrap();
        let mut work = publisher.subscribe("jobs").group("a").await.unwrap();
        for _ in 0..4 {
            work.next().await.unwrap().later(secs(1)).await.unwrap();
        }
        jobs.publish_bytes("jobs", vec![1; 200_000]).unwrap();
        jobs
    });
    all.run_for(secs(5));
    let joining = all.node(1).subscribe("jobs").group("a").prefetch(2);
    let mut done = all.on(1, async {
        let (mut work, mut done) = (joining.await.unwrap(), Vec::new());
        rt::sleep(secs(22)).await;
        while let Ok(Some(job)) = rt::timeout(secs(40), work.next()).await {
            done.push(job.bytes[0]);
            job.done().await.unwrap();
        }
        done
    });
    done.sort_unstable();
    assert_eq!(done, [0, 1]);
}

/// The events would take 40 s, and all have left the channel when that is closed.
#[test]
fn who_loses_its_right_gets_no_more_of_a_channel_that_was_closed() {
    let mut all = Machines::new(&["", ""]);
    slow_down(&mut all, 200_000);
    let (publisher, opening) = (all.node(0), all.node(0).channel("plant"));
    let plant = all.on(0, async { opening.open().await.unwrap() });
    all.run_for(secs(5));
    let subscribing = all.node(1).subscribe("plant");
    let reading = all.begin(1, async {
        let (mut items, mut events) = (subscribing.await.unwrap(), 0);
        loop {
            match items.next().await.unwrap() {
                Item::Event(_) => events += 1,
                Item::Left { complete, .. } => return (events, complete),
                _ => {}
            }
        }
    });
    all.run_for(secs(1));
    all.on(0, async move {
        (0..250).for_each(|_| plant.publish_bytes("plant", [7; 4_000]).unwrap());
        rt::sleep(secs(1)).await;
        drop(plant);
        rt::sleep(secs(1)).await;
        publisher.guard("plant", Guard::new([Right::Read])).await.unwrap();
    });
    let (events, complete) = all.end(&reading);
    assert!(events < 30 && !complete, "{events} events, complete: {complete}");
}

/// Host 0 sends host 1 an event that takes 36 s. Then `end` ends that read, and the reader loses its right.
#[track_caller]
fn nothing_leaves_after(mut all: Machines, plant: Channel, end: impl FnOnce(&mut Machines, Channel)) {
    slow_down(&mut all, 200_000);
    let sent_within = |all: &mut Machines, time| {
        let before = all.world.stats_between(0, 1).bytes;
        all.run_for(time);
        all.world.stats_between(0, 1).bytes - before
    };
    all.run_for(secs(3));
    let same = plant.clone();
    all.on(0, async move { same.publish_bytes("plant", vec![7; 900_000]).unwrap() });
    all.run_for(secs(1));
    end(&mut all, plant);
    let before = sent_within(&mut all, secs(3));
    let publisher = all.node(0);
    all.on(0, async move { publisher.guard("plant", Guard::new([Right::Read])).await.unwrap() });
    let after = sent_within(&mut all, secs(10));
    assert!(before > 30_000 && after < 30_000, "{before} bytes with the right, {after} without");
}

#[test]
fn nor_does_a_worker() {
    let mut all = Machines::new(&["", ""]);
    let (opening, joining) = (all.node(0).channel("plant"), all.node(1).subscribe("plant").group("a"));
    let plant = all.on(0, async { opening.open().await.unwrap() });
    all.begin(1, async { joining.await.unwrap().next().await.is_some() });
    nothing_leaves_after(all, plant, |all, plant| all.on(0, async { drop(plant) }));
}

#[test]
fn nor_does_the_reader_of_a_lossy_channel() {
    let mut all = Machines::new(&["", ""]);
    let (opening, subscribing) = (all.node(0).channel("plant").lossy(), all.node(1).subscribe("plant"));
    let plant = all.on(0, async { opening.open().await.unwrap() });
    let _items = all.on(1, async { subscribing.await.unwrap() });
    nothing_leaves_after(all, plant, |all, plant| all.on(0, async { drop(plant) }));
}

#[test]
fn who_loses_its_right_gets_no_more_of_a_member_that_sent_it_away() {
    let mut all = Machines::new(&["", "", ""]);
    all.open([0, 2], |log| log.voters([id(0), id(2)]));
    let (opening, subscribing) =
        (all.node(0).channel("plant").on(&all.log(0)), all.node(1).subscribe("plant"));
    let plant = all.on(0, async { opening.open().await.unwrap() });
    let _items = all.on(1, async { subscribing.await.unwrap() });
    nothing_leaves_after(all, plant.clone(), |all, _| {
        all.crash(2);
        all.run_for(secs(10));
    });
}

/// Another subscription keeps the lane open.
#[test]
fn who_loses_its_right_gets_no_more_of_a_read_that_it_gave_up() {
    let mut all = Machines::new(&["", ""]);
    let (opening, reader) = (all.node(0).channel("*"), all.node(1));
    let plant = all.on(0, async { opening.open().await.unwrap() });
    let [items, _others] = ["plant", "dock"].map(|name| {
        let subscribing = reader.subscribe(name);
        all.on(1, async { subscribing.await.unwrap() })
    });
    nothing_leaves_after(all, plant.clone(), |all, _| all.on(1, async { drop(items) }));
}
