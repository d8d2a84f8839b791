//! Workers of whole nodes that go on for long.

use std::ops::Range;

use net_sdk::channel::{ChannelError, Jobs};
use net_sdk::{Channel, Guard, Right, rt};
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id, identity};
use crate::common::{MS, secs};

#[test]
fn a_worker_that_began_many_groups_long_ago_begins_another_one() {
    let mut all = Machines::new(&["", ""]);
    let opening = all.node(1).channel("jobs");
    let _jobs = all.on(1, async { opening.open().await.unwrap() });
    all.run_for(secs(5));
    let begins = |all: &mut Machines, n: u32| {
        let joining = all.node(0).subscribe("jobs").group(format!("run {n}"));
        all.on(0, async { joining.await.unwrap().admitted() })
    };
    assert_eq!((0..129).filter(|n| begins(&mut all, *n).is_ok()).count(), 128);
    all.run_for(secs(3_601));
    begins(&mut all, 129).expect("one of them gives way");
}

/// A round trip for each of those that wait takes longer than a job may wait.
#[test]
fn a_distant_worker_that_fetches_far_ahead_does_all_jobs() {
    let mut all = Machines::apart(&["", ""], |_, _| 100 * MS);
    let opening = all.node(1).channel("jobs");
    let _jobs = all.on(1, async {
        let jobs = opening.open().await.unwrap();
        jobs.publish_many("jobs", 0..500).unwrap();
        jobs
    });
    all.run_for(secs(5));
    let joining = all.node(0).subscribe("jobs").group("workers").prefetch(256);
    let done = all.begin(0, async {
        let (mut work, mut done) = (joining.await.unwrap(), Vec::new());
        while let Ok(Some(job)) = rt::timeout(secs(120), work.next()).await {
            done.push(job.json::<u32>().unwrap());
            job.done().await.unwrap();
        }
        done
    });
    all.world.eventually(secs(1_800), "no more jobs come", |_| done.lock().unwrap().is_some()).unwrap();
    let mut done = all.end(&done);
    done.sort_unstable();
    assert!(done.iter().copied().eq(0..500), "{} of 500 jobs", done.len());
}

/// The job of one publisher waits until its time is over, while the worker does that of the other one.
#[test]
fn publishers_take_turns_at_a_worker_whose_jobs_are_long() {
    let mut all = Machines::new(&["", "", ""]);
    let _open = [1, 2].map(|host| {
        let opening = all.node(host).channel("jobs");
        all.on(host, async {
            let jobs = opening.open().await.unwrap();
            jobs.publish_many("jobs", 0..20).unwrap();
            jobs
        })
    });
    all.run_for(secs(5));
    let joining = all.node(0).subscribe("jobs").group("workers");
    let done = all.begin(0, async {
        let (mut work, mut done) = (joining.await.unwrap(), Vec::new());
        for _ in 0..10 {
            let job = work.next().await.unwrap();
            rt::sleep(secs(20)).await;
            job.more_time().await.unwrap();
            rt::sleep(secs(20)).await;
            done.push(job.publisher);
            job.done().await.unwrap();
        }
        done
    });
    all.run_for(secs(400));
    let done = all.end(&done);
    let shares = [1, 2].map(|host| done.iter().filter(|publisher| **publisher == id(host)).count());
    assert!(shares.iter().all(|share| *share >= 4), "{shares:?}");
}

/// Does jobs until none comes for a while: how many, and how many its group has lost.
async fn does_all(mut work: Jobs) -> (u64, u64) {
    let mut done = 0;
    while let Ok(Some(job)) = rt::timeout(secs(5), work.next()).await {
        job.done().await.unwrap();
        done += 1;
    }
    (done, work.lost())
}

#[test]
fn workers_of_other_names_are_another_group() {
    for channel in ["jobs/*", "jobs/a"] {
        let mut all = Machines::new(&["", ""]);
        let opening = all.node(1).channel(channel);
        let _jobs = all.on(1, async {
            let jobs = opening.open().await.unwrap();
            jobs.publish_many("jobs/a", 0..10).unwrap();
            jobs
        });
        all.run_for(secs(3));
        let got = ["jobs/a", "jobs/*", "*"].map(|names| {
            let joining = all.node(0).subscribe(names).group("workers");
            all.on(0, async { does_all(joining.await.unwrap()).await })
        });
        assert_eq!(got, [(10, 0); 3], "{channel}");
    }
}

/// Also to finish a job after it has left its group.
#[test]
fn a_worker_of_a_pattern_needs_no_right_beyond_the_channel() {
    let mut all = Machines::new(&["", ""]);
    let (publisher, worker) = (all.node(1), all.node(0));
    let _jobs = all.on(1, async move {
        publisher.guard("jobs/*", Guard::new([Right::Read]).by(id(9))).await.unwrap();
        let jobs = publisher.channel("jobs/a").open().await.unwrap();
        jobs.publish("jobs/a", &1).unwrap();
        jobs
    });
    // The clocks of the machines differ.
    let now = all.on(1, async { rt::unix() });
    all.on(0, async move {
        let ops = identity(9);
        let grant = ops.grant(id(0)).in_mesh(worker.mesh_id()).read("jobs/a");
        worker.show(&grant.issue(now).unwrap()).await.unwrap();
        let mut work = worker.subscribe("jobs/*").group("workers").await.unwrap();
        let job = work.next().await.unwrap();
        drop(work);
        rt::sleep(secs(1)).await;
        job.done().await.unwrap();
    });
}

/// Opens the durable channel `jobs` on the second machine. It keeps ten events.
fn keeps_ten(all: &mut Machines) -> Channel {
    let opening = all.node(1).channel("jobs").keep(10, 1 << 20).durable();
    all.on(1, async { opening.open().await.unwrap() })
}

fn restarts(all: &mut Machines, jobs: Channel) -> Channel {
    all.crash(1);
    // Nothing runs on that machine any more.
    std::mem::forget(jobs);
    all.start(1);
    keeps_ten(all)
}

/// The first worker does one job and ends, without asking for another one.
#[test]
fn jobs_are_done_or_counted_as_lost() {
    let mut all = Machines::new(&["", ""]);
    let opening = all.node(1).channel("jobs").keep(10, 1 << 20);
    let jobs = all.on(1, async {
        let jobs = opening.open().await.unwrap();
        jobs.publish("jobs", &0).unwrap();
        jobs
    });
    all.run_for(secs(3));
    let [first, second] = [(); 2].map(|()| all.node(0).subscribe("jobs").group("workers"));
    let (work, job) = all.on(0, async {
        let mut work = first.await.unwrap();
        let job = work.next().await.unwrap();
        (work, job)
    });
    let _jobs = all.on(1, async move {
        for n in 1..=100 {
            jobs.publish("jobs", &n).unwrap();
            rt::sleep(MS).await;
        }
        jobs
    });
    all.on(0, async move {
        job.done().await.unwrap();
        drop(work);
    });
    all.run_for(secs(1));
    assert_eq!(all.on(0, async { does_all(second.await.unwrap()).await }), (10, 90));
}

#[test]
fn a_worker_counts_lost_jobs_once_across_a_restart() {
    let mut all = Machines::new(&["", ""]);
    let jobs = keeps_ten(&mut all);
    let jobs = all.on(1, async move {
        jobs.publish_many("jobs", 0..30).unwrap();
        jobs
    });
    all.run_for(secs(3));
    let [stays, comes] = [(); 2].map(|()| all.node(0).subscribe("jobs").group("workers"));
    let stays = all.begin(0, async {
        let (mut work, mut done) = (stays.await.unwrap(), 0);
        while let Ok(Some(job)) = rt::timeout(secs(60), work.next()).await {
            job.done().await.unwrap();
            done += 1;
        }
        (done, work.lost())
    });
    all.run_for(secs(5));
    let jobs = restarts(&mut all, jobs);
    let _jobs = all.on(1, async move {
        jobs.publish("jobs", &30).unwrap();
        jobs
    });
    assert_eq!(all.end(&stays), (11, 20));
    assert_eq!(all.on(0, async { does_all(comes.await.unwrap()).await }), (0, 20));
}

/// Nobody can do the first two jobs. The publisher deals with the first of these letters only.
#[test]
fn an_unread_dead_letter_comes_again_after_each_restart() {
    // Their events are still kept, or not.
    for events in [4, 30] {
        let mut all = Machines::new(&["", ""]);
        let jobs = keeps_ten(&mut all);
        all.run_for(secs(3));
        let joining = all.node(0).subscribe("jobs").group("workers");
        let lost = all.begin(0, async {
            let mut work = joining.await.unwrap();
            while let Ok(Some(job)) = rt::timeout(secs(60), work.next()).await {
                if job.json::<u32>().unwrap() > 1 {
                    job.done().await.unwrap();
                }
            }
            work.lost()
        });
        let mut jobs = all.on(1, async move {
            for n in 0..events {
                jobs.publish("jobs", &n).unwrap();
                rt::sleep(200 * MS).await;
            }
            let mut letters = jobs.dead_letters();
            assert!(letters.next().await.is_some() && letters.next().await.is_some());
            jobs
        });
        for _ in 0..2 {
            all.run_for(secs(3));
            jobs = restarts(&mut all, jobs);
            let mut letters = jobs.dead_letters();
            let letter = all.on(1, async move { rt::timeout(secs(10), letters.next()).await });
            let event = letter.ok().flatten().expect("it comes again").event;
            assert_eq!((&*event.name, event.position.minor, &event.bytes[..]), ("jobs", 2, &b"1"[..]));
        }
        assert_eq!(all.end(&lost), 0);
    }
}

/// Takes two seconds for each job, until none comes any more. Answers those that it began.
async fn begins_all(mut work: Jobs) -> Vec<u32> {
    let mut begun = Vec::new();
    while let Ok(Some(job)) = rt::timeout(secs(40), work.next()).await {
        begun.push(job.json().unwrap());
        rt::sleep(secs(2)).await;
        _ = job.done().await;
    }
    begun
}

/// One worker has fetched all of them, and is at the first one. The channel goes on at once: on the disk, or at another member.
#[test]
fn jobs_that_were_fetched_ahead_run_once_when_their_channel_is_closed() {
    for next in [1, 2] {
        let mut all = Machines::new(&["", "", "", ""]);
        let [first, second] = if next == 1 {
            [1, 1].map(|host| all.node(host).channel("jobs").durable())
        } else {
            all.open([1, 2], |log| log.voters([id(1), id(2)]));
            [1, 2].map(|host| all.node(host).channel("jobs").on(&all.log(host)))
        };
        let jobs = all.on(1, async {
            let jobs = first.open().await.unwrap();
            jobs.publish_many("jobs", 0..10).unwrap();
            jobs
        });
        all.run_for(secs(3));
        let workers = [0, 3].map(|host| {
            let joining = all.node(host).subscribe("jobs").group("workers").prefetch(10);
            let begun = all.begin(host, async { begins_all(joining.await.unwrap()).await });
            all.run_for(300 * MS);
            begun
        });
        all.on(1, async move { drop(jobs) });
        let _jobs = all.on(next, async { second.open().await.unwrap() });
        let mut begun = workers.map(|begun| all.end(&begun)).concat();
        // A member that has closed the channel cannot note that the first one is done.
        begun.retain(|job| *job > 0);
        begun.sort_unstable();
        assert_eq!(begun, (1..10).collect::<Vec<_>>(), "it goes on at machine {next}");
    }
}

/// Opens the durable channel `jobs` on the second machine, and stores these jobs.
fn stores(all: &mut Machines, events: Range<u32>) -> Channel {
    let opening = all.node(1).channel("jobs").durable();
    all.on(1, async move {
        let jobs = opening.open().await.unwrap();
        jobs.publish_many("jobs", events).unwrap();
        jobs.stored().await.unwrap();
        jobs
    })
}

/// A worker puts off the jobs below `paused` for most of a day, and does the others: how many those were.
fn puts_off(all: &mut Machines, group: &str, paused: u32) -> u32 {
    let joining = all.node(0).subscribe("jobs").group(group).prefetch(64);
    all.on(0, async move {
        let (mut work, mut done) = (joining.await.unwrap(), 0);
        while let Ok(Some(job)) = rt::timeout(secs(3), work.next()).await {
            if job.json::<u32>().unwrap() < paused {
                job.later(secs(80_000)).await.unwrap();
            } else {
                job.done().await.unwrap();
                done += 1;
            }
        }
        done
    })
}

/// Several groups, or one in a channel that was opened often: each opening is a writer that the disk remembers.
#[test]
fn groups_with_thousands_of_paused_jobs_go_on_after_a_restart() {
    for (groups, openings, crashes) in [(&["a", "b", "c"][..], 0, true), (&["a"][..], 650, false)] {
        let mut all = Machines::new(&["", ""]);
        for _ in 0..openings {
            let jobs = stores(&mut all, 9_000..9_001);
            all.on(1, async { drop(jobs) });
        }
        let jobs = stores(&mut all, 0..4_100);
        all.run_for(secs(3));
        groups.iter().for_each(|group| assert_eq!(puts_off(&mut all, group, 4_000), 100 + openings));
        if crashes {
            all.crash(1);
            std::mem::forget(jobs);
            all.start(1);
        } else {
            all.on(1, async { drop(jobs) });
        }
        let _jobs = stores(&mut all, 9_000..9_001);
        all.run_for(secs(40));
        groups.iter().for_each(|group| assert_eq!(puts_off(&mut all, group, 0), 1, "only the new one"));
    }
}

#[test]
fn who_puts_off_so_many_jobs_that_the_group_stands_still_is_told() {
    let mut all = Machines::new(&["", ""]);
    let opening = all.node(1).channel("jobs");
    let _jobs = all.on(1, async {
        let jobs = opening.open().await.unwrap();
        jobs.publish_many("jobs", 0..4_100).unwrap();
        jobs
    });
    all.run_for(secs(3));
    let joining = all.node(0).subscribe("jobs").group("workers").prefetch(64);
    let told = all.on(0, async {
        let (mut work, mut told) = (joining.await.unwrap(), Vec::new());
        while let Ok(Some(job)) = rt::timeout(secs(3), work.next()).await {
            let n = job.json::<u32>().unwrap();
            told.extend(job.later(secs(600)).await.err().map(|error| (n, error)));
        }
        told
    });
    assert_eq!(told, [(4_095, ChannelError::Stalled { channel: "jobs".into(), limit: 4_096 })]);
    all.run_for(secs(600));
    assert_eq!(puts_off(&mut all, "workers", 0), 4_100, "none is lost");
}

/// The other member waits for letters since before the first one died, or asks long afterwards.
#[test]
fn an_unread_dead_letter_comes_at_another_member_without_a_worker() {
    for waits_before in [true, false] {
        let mut all = Machines::new(&["", "", "", ""]);
        all.open(0..3, |log| log.voters([id(0), id(1), id(2)]));
        let open = |all: &mut Machines, host| {
            let opening = all.node(host).channel("jobs").on(&all.log(host));
            all.on(host, async { opening.open().await.unwrap() })
        };
        let jobs = open(&mut all, 1);
        let jobs = all.on(1, async {
            jobs.publish("jobs", &7).unwrap();
            jobs
        });
        all.run_for(secs(3));
        let joining = all.node(3).subscribe("jobs").group("workers");
        all.on(3, async {
            let mut work = joining.await.unwrap();
            while let Ok(Some(job)) = rt::timeout(secs(3), work.next()).await {
                drop(job);
            }
        });
        let mut letters = open(&mut all, 2).dead_letters();
        let letter = all.begin(2, async move {
            if waits_before {
                assert!(rt::timeout(secs(4), letters.next()).await.is_err(), "the first one has it");
            } else {
                rt::sleep(secs(60)).await;
            }
            rt::timeout(secs(60), letters.next()).await
        });
        all.run_for(secs(5));
        all.crash(1);
        std::mem::forget(jobs);
        let letter = all.end(&letter).ok().flatten().expect("it comes");
        assert_eq!((&*letter.group, &letter.event.bytes[..]), ("workers", &b"7"[..]));
    }
}

/// Only the log of the groups is written while the disk fails.
#[test]
fn a_channel_that_cannot_note_what_is_done_takes_no_more_jobs() {
    let mut all = Machines::new(&["", ""]);
    let jobs = stores(&mut all, 0..3);
    all.run_for(secs(3));
    let disk = all.world.disk(1, "node");
    disk.worsen(0, &DiskFault::Errors(1_000_000));
    assert_eq!(puts_off(&mut all, "workers", 0), 3);
    disk.mend(0);
    let stored = all.on(1, async move {
        jobs.publish("jobs", &3)?;
        jobs.stored().await
    });
    assert_eq!(stored, Err(ChannelError::Disk { name: "jobs".into() }));
}

/// The disk had no room for the log of the groups until a moment before.
#[test]
fn a_full_disk_is_tried_once_more_for_what_is_done_when_the_channel_is_closed() {
    let mut all = Machines::new(&["", ""]);
    let jobs = stores(&mut all, 0..3);
    all.run_for(secs(3));
    let disk = all.world.disk(1, "node");
    disk.worsen(0, &DiskFault::Full);
    assert_eq!(puts_off(&mut all, "workers", 0), 3);
    disk.mend(0);
    all.on(1, async { drop(jobs) });
    let _jobs = stores(&mut all, 3..4);
    all.run_for(secs(3));
    assert_eq!(puts_off(&mut all, "workers", 0), 1, "only the new one");
}

/// The disk knows more groups than a node has room for. Most of them have nothing left to do.
#[test]
fn unread_dead_letters_come_again_among_hundreds_of_former_groups() {
    let mut all = Machines::new(&["", ""]);
    let mut jobs = stores(&mut all, 0..1);
    for round in 0..5 {
        all.run_for(secs(3));
        let node = all.node(0);
        all.on(0, async move {
            let fails = round == 4;
            for n in 0..if fails { 8 } else { 100 } {
                let mut work = node.subscribe("jobs").group(format!("run {round} {n}")).await.unwrap();
                if fails {
                    for _ in 0..5 {
                        work.next().await.unwrap().later(secs(0)).await.unwrap();
                    }
                } else {
                    work.next().await.unwrap().done().await.unwrap();
                }
            }
        });
        all.on(1, async { drop(jobs) });
        jobs = keeps_ten(&mut all);
    }
    let mut letters = jobs.dead_letters();
    all.on(1, async move {
        for n in 0..8 {
            assert!(matches!(rt::timeout(secs(5), letters.next()).await, Ok(Some(_))), "only {n} come");
        }
    });
}

#[test]
fn a_worker_counts_lost_jobs_once_although_the_channel_was_in_memory_in_between() {
    let mut all = Machines::new(&["", ""]);
    let joining = all.node(0).subscribe("jobs").group("workers");
    let lost = all.begin(0, async {
        let mut work = joining.await.unwrap();
        while let Ok(Some(job)) = rt::timeout(secs(60), work.next()).await {
            job.done().await.unwrap();
        }
        work.lost()
    });
    for (is_durable, events) in [(true, 30), (false, 15), (true, 1)] {
        let opening = all.node(1).channel("jobs").keep(10, 1 << 20);
        all.on(1, async move {
            let jobs = if is_durable { opening.durable() } else { opening }.open().await.unwrap();
            jobs.publish_many("jobs", 0..events).unwrap();
            rt::sleep(secs(10)).await;
        });
        all.run_for(secs(1));
    }
    assert_eq!(all.end(&lost), 20 + 5);
}

/// Each takes the other one for gone, as its own guard hides that.
#[test]
fn dead_letters_come_to_an_end_at_members_that_do_not_accept_each_other() {
    let mut all = Machines::new(&["", "", "", ""]);
    all.open(0..3, |log| log.voters([id(0), id(1), id(2)]));
    let members = [1, 2].map(|host| {
        let (node, log) = (all.node(host), all.log(host));
        let jobs = all.on(host, async move {
            node.guard("orders", Guard::new([Right::Host]).by(id(0)).by(id(1)).by(id(2))).await.unwrap();
            node.guard("jobs", Guard::new([Right::Host]).by(id(9))).await.unwrap();
            node.channel("jobs").on(&log).open().await.unwrap()
        });
        (host, jobs)
    });
    let jobs = members[0].1.clone();
    all.on(1, async move {
        jobs.publish("jobs", &7).unwrap();
        jobs.stored().await.unwrap();
    });
    all.run_for(secs(3));
    let counts = members.each_ref().map(|(host, jobs)| {
        let mut letters = jobs.dead_letters();
        all.begin(*host, async move {
            let mut count = 0;
            while count < 10 && matches!(rt::timeout(secs(30), letters.next()).await, Ok(Some(_))) {
                count += 1;
                rt::sleep(secs(1)).await;
            }
            count
        })
    });
    let joining = all.node(3).subscribe("jobs").group("workers");
    all.on(3, async {
        let mut work = joining.await.unwrap();
        while let Ok(Some(job)) = rt::timeout(secs(3), work.next()).await {
            drop(job);
        }
    });
    let count: u32 = counts.iter().map(|count| all.end(count)).sum();
    assert!((1..=3).contains(&count), "{count} times: once, and once more for each member that takes over");
}

/// Each note of the group has a thousand paused jobs, and together they take twice the disk.
#[test]
fn the_log_of_the_groups_is_small_where_the_channel_keeps_little() {
    let mut all = Machines::new(&["", ""]);
    let opening = all.node(1).channel("jobs").keep(5_000, 1 << 20).durable();
    let jobs = all.on(1, async {
        let jobs = opening.open().await.unwrap();
        jobs.publish_many("jobs", 0..1_000).unwrap();
        jobs
    });
    all.world.disk(1, "node").resize(3 << 20);
    all.run_for(secs(3));
    let joining = all.node(0).subscribe("jobs").group("workers").prefetch(64);
    let _worker = all.begin(0, async {
        let mut work = joining.await.unwrap();
        while let Some(job) = work.next().await {
            if job.json::<u32>().unwrap() < 1_000 {
                job.later(secs(80_000)).await.unwrap();
            } else {
                job.done().await.unwrap();
            }
        }
    });
    all.run_for(secs(10));
    for n in 1_000..2_000 {
        let jobs = jobs.clone();
        let stored = all.on(1, async move {
            jobs.publish("jobs", &n).unwrap();
            rt::timeout(secs(30), jobs.stored()).await.ok()
        });
        assert_eq!(stored, Some(Ok(())), "job {n}");
        all.run_for(10 * MS);
    }
}

/// The second job has waited so long that its publisher is asked, and the answer takes longer than the program waits at a time.
#[test]
fn a_worker_that_looks_for_a_job_only_briefly_gets_one_that_has_waited() {
    let mut all = Machines::apart(&["", ""], |_, _| 100 * MS);
    let _jobs = stores(&mut all, 0..2);
    all.run_for(secs(5));
    let joining = all.node(0).subscribe("jobs").group("workers").prefetch(2);
    let second = all.on(0, async {
        let mut work = joining.await.unwrap();
        work.next().await.unwrap().done().await.unwrap();
        rt::sleep(secs(21)).await;
        for _ in 0..600 {
            if let Ok(job) = rt::timeout(100 * MS, work.next()).await {
                return job.map(|job| (job.json(), job.attempt()));
            }
        }
        None
    });
    assert_eq!(second, Some((Ok(1), 1)));
}

/// Each of them leaves while it asks whether the job is still its own.
#[test]
fn a_job_that_no_program_has_seen_is_not_set_aside() {
    let mut all = Machines::apart(&["", ""], |_, _| 100 * MS);
    let _jobs = stores(&mut all, 0..1);
    all.run_for(secs(5));
    let mesh = all.node(0);
    for _ in 0..5 {
        let joining = mesh.subscribe("jobs").group("workers");
        all.on(0, async {
            let mut work = joining.await.unwrap();
            rt::sleep(secs(21)).await;
            assert!(rt::timeout(100 * MS, work.next()).await.is_err());
        });
        all.run_for(secs(1));
    }
    let joining = mesh.subscribe("jobs").group("workers");
    assert_eq!(all.on(0, async { does_all(joining.await.unwrap()).await }), (1, 0));
}

/// The program has other work between its looks, and is gone again before the answer comes.
#[test]
fn a_job_that_was_asked_for_neither_stays_nor_fails_while_its_worker_is_busy() {
    let is_done = [&[25][..], &[25, 58]].map(|pauses| {
        let mut all = Machines::apart(&["", ""], |_, _| 100 * MS);
        let _jobs = stores(&mut all, 0..1);
        let publisher = all.node(1);
        all.on(1, async move {
            let mut work = publisher.subscribe("jobs").group("workers").await.unwrap();
            for _ in 0..4 {
                work.next().await.unwrap().later(secs(1)).await.unwrap();
            }
        });
        all.run_for(secs(5));
        let joining = all.node(0).subscribe("jobs").group("workers");
        let looking = all.begin(0, async move {
            let mut work = joining.await.unwrap();
            for pause in pauses.iter().cycle().take(8) {
                rt::sleep(secs(*pause)).await;
                if let Ok(job) = rt::timeout(100 * MS, work.next()).await {
                    return job.unwrap().done().await.is_ok();
                }
            }
            false
        });
        all.run_for(secs(30));
        let joining = all.node(1).subscribe("jobs").group("workers");
        let other = all.begin(1, async { joining.await.unwrap().next().await.unwrap().done().await.is_ok() });
        all.run_for(secs(120));
        [looking, other].iter().any(|worker| *worker.lock().unwrap() == Some(true))
    });
    assert_eq!(is_done, [true; 2]);
}
