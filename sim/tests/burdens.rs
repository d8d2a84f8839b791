//! What one user of a replicated log does, however often, holds up no other and fills no disk.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use net_proto::bus::mesh::Access;
use net_proto::log::Files;
use net_sdk::log::{Entry, Start};
use net_sdk::net::Hosting;
use net_sdk::{Channel, rt};
use net_sim::World;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, Tally};
use crate::common::{MS, secs};
use crate::forgetful::three;
use crate::mended::{LOG, SNAPSHOTS};

fn channel(all: &mut Machines, host: u32, name: &str) -> Channel {
    let opening = all.node(host).channel(name).on(&all.log(host));
    all.on(host, async { opening.open().await.unwrap() })
}

#[test]
fn a_reader_that_looks_all_the_time_does_not_starve_its_state() {
    let mut all = three(4, u64::MAX);
    let log = all.log(0);
    all.on(0, async move {
        let state = log.fold::<Tally<false>>().await.unwrap();
        let reader = state.clone();
        drop(rt::spawn(async move {
            while let Ok(_held) = reader.read().await {
                rt::sleep(90 * MS).await;
            }
        }));
        for _ in 0..200 {
            log.append_all(&["one"; 100]).unwrap();
            rt::sleep(10 * MS).await;
        }
        let last = log.latest().await.unwrap();
        assert_eq!(rt::timeout(500 * MS, state.through(last)).await.unwrap().unwrap().0, 1 + 20_000);
    });
}

#[test]
fn events_do_not_wait_for_snapshots_that_are_made_for_a_full_member() {
    let mut all = three(4, KEEP);
    all.open([3], |log| log.learner());
    all.log(3);
    let plant = channel(&mut all, 0, "plant");
    all.world.disk(0, SNAPSHOTS).worsen(0, &DiskFault::Slow(secs(4)));
    all.world.disk(3, LOG).worsen(0, &DiskFault::Full);
    all.on(0, async move {
        for _ in 0..400 {
            plant.publish("plant", &".".repeat(1_000)).unwrap();
            rt::timeout(secs(1), plant.stored()).await.unwrap().unwrap();
            rt::sleep(100 * MS).await;
        }
    });
}

/// A worker on machine 3 puts so many jobs of `jobs/slow` off for an hour, and stays.
fn put_off(all: &mut Machines, jobs: &Channel, count: u64) {
    let (mesh, jobs) = (all.node(3), jobs.clone());
    let mut work =
        all.on(3, async move { mesh.subscribe("jobs/slow").group("all").prefetch(1_000).await }).unwrap();
    all.on(0, async move { jobs.publish_many("jobs/slow", 0..count).unwrap() });
    all.on(3, async move {
        let mut paused = Vec::new();
        for _ in 0..count {
            paused.push(rt::spawn(work.next().await.unwrap().later(secs(3_600))));
        }
        for one in paused {
            // The last one that a group may have says so.
            _ = one.await.unwrap();
        }
        drop(rt::spawn(async move { while work.next().await.is_some() {} }));
    });
}

/// Those that it does not want; and those that it loses, as it has as many unfinished jobs as it may.
#[test]
fn events_that_a_group_passes_do_not_each_bring_a_note_with_all_its_jobs() {
    for (unfinished, name) in [(1_000, "jobs/other"), (4_096, "jobs/slow")] {
        let mut all = three(4, u64::MAX);
        let log = all.log(0);
        let opening = all.node(0).channel("jobs/*").keep(5_000, 64 << 20).on(&log);
        let jobs = all.on(0, async { opening.open().await.unwrap() });
        put_off(&mut all, &jobs, unfinished);
        let bytes = all.on(0, async move {
            for _ in 0..6 {
                jobs.publish_many(name, 0..1_000).unwrap();
                jobs.stored().await.unwrap();
            }
            rt::sleep(secs(1)).await;
            let mut tail = log.tail(Start::At(log.latest().await.unwrap() + 1));
            for n in 0..100 {
                jobs.publish(name, &n).unwrap();
                jobs.stored().await.unwrap();
            }
            let mut bytes = 0;
            while let Ok(Ok(Entry::Record(record))) = rt::timeout(secs(1), tail.next()).await {
                bytes += record.value.len();
            }
            bytes
        });
        assert!((1_000..50_000).contains(&bytes), "{bytes}");
    }
}

/// Each machine is a member and a worker. The job ends the program that takes it, before any note says that it has begun.
#[test]
fn a_job_that_ends_the_program_which_lends_it_is_put_aside() {
    let mut all = Machines::seeded(4, &[""; 3], |_, _| 10 * MS);
    let (dying, letters) = (Arc::new(Mutex::new(None)), Arc::new(AtomicU32::new(0)));
    let run = |all: &mut Machines, host: u32, publishes: bool| {
        let (mesh, dying, letters) = (all.node(host), dying.clone(), letters.clone());
        all.begin(host, async move {
            let log = mesh.log("orders").voters((0..3).map(id)).open().await.unwrap();
            let jobs = mesh.channel("jobs").on(&log).open().await.unwrap();
            let mut dead = jobs.dead_letters();
            drop(rt::spawn(async move {
                while let Some(letter) = dead.next().await {
                    assert_eq!(letter.event.json::<u32>().unwrap(), 0, "no worker has begun another one");
                    letters.fetch_add(1, Ordering::Relaxed);
                }
            }));
            let mut work = mesh.subscribe("jobs").group("all").prefetch(10).await.unwrap();
            if publishes {
                rt::sleep(secs(3)).await;
                jobs.publish_many("jobs", 0..10).unwrap();
            }
            let _job = loop {
                let job = work.next().await.unwrap();
                if job.json::<u32>().unwrap() == 0 {
                    break job;
                }
                _ = job.done().await;
            };
            *dying.lock().unwrap() = Some(host);
            std::future::pending::<()>().await;
        });
    };
    (0..3).for_each(|host| run(&mut all, host, host == 0));
    let (mut ends, mut starts) = (0, VecDeque::new());
    while letters.load(Ordering::Relaxed) == 0 {
        let until = starts.front().map_or(all.world.now() + secs(5), |(at, _)| *at);
        all.world.at(until, |_| ());
        let is_time = |world: &World| world.now() >= until || dying.lock().unwrap().is_some();
        all.world.eventually(secs(100), "time passes", is_time).unwrap();
        let dies = dying.lock().unwrap().take();
        if let Some(host) = dies {
            all.crash(host);
            starts.push_back((all.world.now() + secs(2), host));
            ends += 1;
        } else if let Some((_, host)) = starts.pop_front() {
            all.start(host);
            run(&mut all, host, false);
        }
        assert!(ends < 40 && all.world.now() < secs(600), "it has ended {ends} programs");
    }
}

#[test]
fn a_name_that_lists_its_users_does_not_open_in_a_log_that_anybody_may_copy() {
    let mut all = three(4, KEEP);
    let (mesh, log, only) = (all.node(0), all.log(0), || Access::Only([id(1)].into()));
    all.on(0, async move {
        for (readers, writers) in [(only(), Access::Anyone), (Access::Anyone, only())] {
            let hosting = Hosting { readers, writers, ..Hosting::default() };
            let why = mesh.host_events_on(&log, "pay", hosting).await.unwrap_err().to_string();
            assert!(why.contains("orders"), "{why}");
        }
    });
}

#[test]
fn a_leader_takes_no_more_than_4_mib_for_its_disk_however_many_members_append() {
    let mut all = three(4, 8 << 20);
    all.open([3], |log| log.keep(8 << 20));
    all.world.disk(0, LOG).worsen(0, &DiskFault::Slow(100 * MS));
    all.append(3);
    all.append(0);
    for host in 1..4 {
        let log = all.log(host);
        all.on(host, async move { (0..4).for_each(|_| drop(log.append(vec![7; 1_000_000]).unwrap())) });
    }
    let lags = (0..60).map(|_| {
        all.run_for(50 * MS);
        all.status(0).members.iter().find(|it| it.node == id(0)).unwrap().lag.unwrap()
    });
    // And the commit that is under way.
    let most = lags.max().unwrap();
    assert!((4..=6).contains(&most), "{most}");
}

/// Each start begins a term. A copy forgets only terms that it knows to be committed, and has room for some thousands.
#[test]
fn a_program_that_dies_whenever_it_has_opened_the_log_leaves_few_terms_that_are_not_known_to_be_committed() {
    let mut all = Machines::new(&[""]);
    for _ in 0..60 {
        all.open([0], |log| log.replicas(1));
        all.log(0);
        all.crash(0);
        all.start(0);
    }
    let (mut files, mut disk) = (Files::new(Default::default(), 1), all.world.disk(0, LOG).hold());
    while let Some((ticket, op)) = files.poll_store() {
        files.handle_stored(ticket, disk.run(op));
    }
    let (numbers, _) = files.marked(b"replica:summary").unwrap().as_chunks::<8>();
    let [end, committed] = [3, 4].map(|index| u64::from_le_bytes(numbers[index]));
    assert!(end >= 60 && end - committed <= 17, "{committed} of {end}");
}
