//! The member of a replicated log that hands out the jobs of a channel is cut off or lags, and comes back.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use net_sdk::channel::{ChannelError, Job, Jobs};
use net_sdk::{Channel, Mesh, Net, rt};
use net_sim::plan::{Nodes, What};
use net_sim::{Fault, LinkConfig};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// Does so many jobs.
async fn work(mesh: Mesh, count: usize) {
    let mut jobs = mesh.subscribe("plant").group("workers").await.expect("it subscribes");
    for _ in 0..count {
        jobs.next().await.expect("a job").done().await.expect("it is this worker's");
    }
}

#[test]
fn a_member_that_is_back_hands_out_no_job_that_was_done_meanwhile() {
    // It gets the records that it has missed, or a snapshot.
    for keep in [u64::MAX, 256 << 10] {
        let mut all = Machines::apart(&[""; 3], |_, _| 10 * MS);
        all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(keep));
        let log = all.log(1);
        all.on(1, async move { log.elect(id(1)).await.expect("it leads") });
        let open = |all: &mut Machines, host: u32| {
            let opening = all.node(host).channel("plant").on(&all.log(host));
            all.on(host, async { opening.open().await.expect("it opens") })
        };
        let first = open(&mut all, 0);
        first.publish_many("plant", 0..10).expect("room");
        all.on(0, work(all.node(0), 1));
        let _second = open(&mut all, 1);
        all.run_for(secs(2));

        all.world.partition(&[0], &[1, 2], true);
        let log = all.log(1);
        all.on(1, async move {
            for _ in 0..6 {
                log.append(vec![7u8; 200 << 10]).expect("room").await.expect("it is committed");
            }
        });
        all.on(1, work(all.node(1), 9));
        all.run_for(secs(8));
        let joining = all.node(0).subscribe("plant").group("workers");
        let job = all.begin(0, async move {
            let mut jobs = joining.await.expect("it subscribes");
            rt::timeout(secs(10), jobs.next()).await.ok().flatten().map(|job| job.position)
        });
        all.world.partition(&[0], &[1, 2], false);
        assert_eq!(all.end(&job), None, "it keeps {keep} bytes");
        let mesh = all.node(1);
        let said = all.on(1, async move { mesh.caps_of(id(0)).expect("it is there") });
        assert!(said.get("chan:plant").is_some(), "it serves again");
    }
}

/// Its program would undo the job, and nobody would get that again.
#[test]
fn a_worker_whose_answer_is_lost_with_the_lender_is_not_told_that_it_was_late() {
    let mut all = Machines::apart(&[""; 4], |_, _| 10 * MS);
    let open = |all: &mut Machines| {
        let opening = all.node(0).channel("plant").on(&all.log(0));
        all.on(0, async { opening.open().await.expect("it opens") })
    };
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let first = open(&mut all);
    first.publish("plant", &1).expect("room");
    let joining = all.node(3).subscribe("plant").group("workers");
    let job = all.on(3, async move { joining.await.expect("it subscribes").next().await.expect("a job") });
    all.run_for(secs(1));

    let done = all.begin(3, job.done());
    all.run_for(15 * MS);
    all.world.partition(&[3], &[0, 1, 2], true);
    all.run_for(500 * MS);
    all.crash(0);
    drop(first);
    all.start(0);
    all.open([0], |log| log.voters([0, 1, 2].map(id)));
    let _second = open(&mut all);
    all.world.partition(&[3], &[0, 1, 2], false);
    let said = all.end(&done);
    assert!(matches!(said, Err(ChannelError::Unreachable { .. })), "{said:?}");
    let again = work(all.node(1), 1);
    assert!(all.on(1, async { rt::timeout(secs(40), again).await }).is_err(), "it counts as done");
}

#[test]
fn a_member_that_lags_leaves_the_jobs_to_one_that_does_not() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(1);
    let its = log.clone();
    all.on(1, async move { its.elect(id(1)).await.expect("it leads") });
    let open = |all: &mut Machines, host: u32| {
        let opening = all.node(host).channel("plant").on(&all.log(host));
        all.on(host, async { opening.open().await.expect("it opens") })
    };
    let _first = open(&mut all, 0);
    let (mesh, done) = (all.node(3), Arc::new(AtomicU32::new(0)));
    let counted = done.clone();
    all.begin(3, async move {
        let mut jobs = mesh.subscribe("plant").group("workers").await.expect("it subscribes");
        while let Some(job) = jobs.next().await {
            counted.fetch_add(job.done().await.is_ok().into(), Ordering::Relaxed);
        }
    });
    all.run_for(secs(2));
    let second = open(&mut all, 1);
    let link = |all: &mut Machines, rate: Option<u64>| {
        for host in [1, 2] {
            all.world.set_links(0, host, &LinkConfig { rate, ..LinkConfig::delay(MS) });
        }
    };
    link(&mut all, Some(400_000));
    all.begin(1, async move {
        while second.publish("plant", &1).is_ok() {
            log.append([7; 20_000]).expect("room").await.expect("two are well");
            rt::sleep(200 * MS).await;
        }
    });
    all.world.eventually(secs(40), "jobs are done", |_| done.load(Ordering::Relaxed) >= 100).unwrap();
    let is_timely = |all: &mut Machines| {
        let mesh = all.node(1);
        let said = all.on(1, async move { mesh.caps_of(id(0)).expect("it is there") });
        said.get("chan:plant").and_then(|mark| mark.number()).expect("it serves readers").whole() > 0
    };
    assert!(!is_timely(&mut all));
    link(&mut all, None);
    all.run_for(secs(10));
    assert!(is_timely(&mut all));
}

/// Machine 0 has these channels open, as has the leader, behind a link of 50 KB a second.
fn behind_a_slow_link(names: usize) -> (Machines, [Vec<Channel>; 2]) {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(1);
    all.on(1, async move { log.elect(id(1)).await.expect("it leads") });
    let channels = [0, 1].map(|host| {
        let (mesh, log) = (all.node(host), all.log(host));
        let openings = (0..names).map(|n| mesh.channel(format!("plant{n}")).on(&log));
        openings.map(|it| all.on(host, async { it.open().await.expect("it opens") })).collect()
    });
    for host in [1, 2] {
        all.world.set_links(0, host, &LinkConfig { rate: Some(400_000), ..LinkConfig::delay(20 * MS) });
    }
    all.run_for(secs(2));
    (all, channels)
}

/// Each of them would take its own copy of the events over that link.
#[test]
fn a_member_that_lags_for_a_while_and_hands_out_no_jobs_keeps_its_subscribers() {
    let (mut all, [near, far]) = behind_a_slow_link(1);
    for _ in 0..6 {
        let mesh = all.node(0);
        all.begin(0, async move {
            let mut events = mesh.subscribe("plant0").await.expect("it subscribes");
            while events.next().await.is_some() {}
        });
    }
    all.run_for(secs(1));
    let log = all.log(1);
    all.begin(1, async move {
        log.append(vec![7; 300_000]).expect("room").await.expect("two are well");
        while far[0].publish_bytes("plant0", vec![7; 4_000]).is_ok() {
            rt::sleep(200 * MS).await;
        }
    });
    all.run_for(100 * MS);
    near[0].publish("plant0", &1).expect("room");
    all.run_for(secs(20));
    assert!(all.status(1).members[0].lag_time < Some(secs(1)));
}

#[test]
fn a_member_that_has_left_many_groups_to_others_does_not_fill_its_link_with_questions() {
    let (mut all, [_near, _far]) = behind_a_slow_link(40);
    let log = all.log(1);
    all.begin(1, async move {
        log.append(vec![7; 400_000]).expect("room").await.expect("two are well");
        while log.append([7; 5_000]).is_ok() {
            rt::sleep(200 * MS).await;
        }
    });
    all.run_for(100 * MS);
    for n in 0..40 {
        let mesh = all.node(0);
        all.begin(0, async move {
            let mut jobs = mesh.subscribe(format!("plant{n}")).group("workers").await.expect("it subscribes");
            jobs.next().await.map(drop)
        });
    }
    all.run_for(secs(60));
    assert!(all.status(1).members[0].lag_time < Some(secs(1)));
}

/// Each answer of the leader has all of the names.
#[test]
fn a_member_that_lags_with_many_names_does_not_fill_its_link_with_questions() {
    let (mut all, [near, _far]) = behind_a_slow_link(64);
    for host in [1, 2] {
        let link = LinkConfig { rate: Some(64_000), queue: 8_000, ..LinkConfig::delay(20 * MS) };
        all.world.set_links(0, host, &link);
    }
    let log = all.log(1);
    all.begin(1, async move {
        log.append(vec![7; 170_000]).expect("room").await.expect("two are well");
        while log.append([7; 5_000]).is_ok() {
            rt::sleep(secs(2)).await;
        }
    });
    all.run_for(100 * MS);
    for channel in near {
        all.begin(0, async move {
            while channel.publish(channel.name(), &1).is_ok() && channel.stored().await.is_ok() {
                rt::sleep(secs(10)).await;
            }
        });
    }
    all.run_for(secs(48));
    assert!(all.status(1).members[0].lag_time < Some(secs(3)));
}

#[test]
fn a_member_that_lags_far_leaves_a_bus_to_another_one_before_a_flush_fails() {
    let (mut all, _) = behind_a_slow_link(0);
    let host = |all: &mut Machines, host: u32| {
        let (mesh, log) = (all.node(host), all.log(host));
        all.on(host, async move {
            mesh.host_events_on(&log, "plant", Default::default()).await.expect("it opens")
        })
    };
    let _near = host(&mut all, 0);
    let mesh = all.node(0);
    let bus = all.on(0, async move { Net::builder().shards(1).mesh(&mesh, "plant", []).build().await });
    let bus = bus.expect("it starts");
    let (_far, log) = (host(&mut all, 1), all.log(1));
    all.on(1, async move {
        for _ in 0..4 {
            log.append(vec![7; 600_000]).expect("room").await.expect("two are well");
        }
    });
    all.on(0, async move {
        bus.emit_to(0, "1").expect("room");
        bus.flush().await.expect("the other member confirms it");
    });
}

/// Has the link to machine 0 carry other records for so many seconds.
fn flood(all: &mut Machines, seconds: usize) {
    let log = all.log(1);
    all.on(1, async move {
        for _ in 0..seconds / 10 {
            log.append(vec![7; 500_000]).expect("room").await.expect("two are well");
        }
    });
}

/// Machine 0 hands out the jobs, and a worker there has begun one.
fn with_a_job() -> (Machines, [Vec<Channel>; 2], Jobs, Job) {
    let (mut all, channels) = behind_a_slow_link(1);
    channels[0][0].publish("plant0", &1).expect("room");
    let joining = all.node(0).subscribe("plant0").group("workers");
    let mut jobs = all.on(0, async { joining.await.expect("it subscribes") });
    let (job, jobs) = all.on(0, async move { (jobs.next().await.expect("a job"), jobs) });
    all.run_for(secs(1));
    (all, channels, jobs, job)
}

#[test]
fn a_member_leaves_the_jobs_as_soon_if_their_notes_wait_behind_its_own_events() {
    let (mut all, [near, _far], _jobs, job) = with_a_job();
    flood(&mut all, 20);
    near[0].publish("plant0", &2).expect("room");
    all.run_for(secs(1));
    all.begin(0, job.done());
    let joining = all.node(1).subscribe("plant0").group("workers");
    let next = async { joining.await.expect("it subscribes").next().await.map(drop) };
    assert_eq!(all.on(1, async { rt::timeout(secs(9), next).await.ok() }), Some(Some(())));
}

#[test]
fn a_member_that_has_left_the_jobs_to_others_promises_no_more_time() {
    for is_cut in [false, true] {
        let (mut all, [near, _far], _jobs, job) = with_a_job();
        let refused = all.begin(0, async move {
            loop {
                if let Err(why) = job.more_time().await {
                    return (why, job);
                }
                rt::sleep(secs(5)).await;
            }
        });
        if is_cut {
            all.world.partition(&[0], &[1, 2], true);
        } else {
            flood(&mut all, 70);
            near[0].publish("plant0", &2).expect("room");
        }
        let joining = all.node(1).subscribe("plant0").group("workers");
        let again = all.begin(1, async {
            let mut jobs = joining.await.expect("it subscribes");
            while jobs.next().await.expect("a job").position.minor > 1 {}
        });
        all.world.eventually(secs(60), "the job comes again", |_| again.lock().unwrap().is_some()).unwrap();
        let refused = refused.lock().unwrap().take().map(|(why, _)| why);
        assert_eq!(refused, Some(ChannelError::Late), "it is cut off: {is_cut}");
    }
}

/// It may come again at another member, and is known there by its publisher and its position.
#[test]
fn a_dead_letter_is_the_event_that_the_workers_had() {
    let (mut all, [near, _far]) = behind_a_slow_link(1);
    let mesh = all.node(0);
    all.on(0, async move {
        let mut jobs = mesh.subscribe("plant0").group("workers").await.expect("it subscribes");
        near[0].publish("plant0", &1).expect("room");
        let mut had = None;
        for _ in 0..5 {
            had = jobs.next().await.map(|job| (job.publisher, job.position));
        }
        let letter = near[0].dead_letters().next().await.expect("all have failed");
        assert_eq!(Some((letter.event.publisher, letter.event.position)), had);
    });
}

/// The lag reaches 3 s between the first look and the second one.
#[test]
fn a_member_whose_batch_is_slow_asks_each_second() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(1);
    all.on(1, async move { log.elect(id(1)).await.expect("it leads") });
    let [near, _far] = [0, 1].map(|host| {
        let opening = all.node(host).channel("plant").on(&all.log(host));
        all.on(host, async { opening.open().await.expect("it opens") })
    });
    for host in [1, 2] {
        let link = LinkConfig { rate: Some(400_000), queue: 5_000, ..LinkConfig::delay(20 * MS) };
        all.world.set_links(0, host, &link);
    }
    near.publish("plant", &1).unwrap();
    all.run_for(secs(1));
    near.publish_bytes("plant", vec![7; 25_000]).unwrap();
    all.run_for(400 * MS);
    let (log, me) = (all.log(1), id(0));
    all.begin(1, async move { log.append(vec![7; 900_000]).unwrap().await.unwrap() });
    let (node, leader) = (all.node(0), all.log(1));
    let (mut lags, mut late) = (None, None);
    for step in 5..100 {
        all.run_for(100 * MS);
        let said = node.caps_of(me).expect("it is there");
        if said.get("chan:plant").and_then(|mark| mark.number()).expect("it serves").whole() <= 0 {
            late.get_or_insert(step * 100);
        }
        if leader.status().members.iter().any(|it| it.node == me && it.lag_time > Some(secs(3))) {
            lags.get_or_insert(step * 100);
        }
    }
    let (lags, late) = (lags.unwrap(), late.unwrap());
    assert!(late <= lags + 1_400, "it lags by 3 s at {lags} ms, and says so at {late} ms");
}

#[test]
fn a_pause_holds_at_the_next_member_if_the_lender_dies_as_soon_as_it_has_granted_that() {
    let mut all = Machines::rooted(3);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let open = |all: &mut Machines, host: u32| {
        let opening = all.node(host).channel("plant").on(&all.log(host));
        all.on(host, async { opening.open().await.expect("it opens") })
    };
    let first = open(&mut all, 0);
    first.publish("plant", &1).expect("room");
    let joining = all.node(0).subscribe("plant").group("workers");
    let (job, _jobs) = all.on(0, async move {
        let mut jobs = joining.await.expect("it subscribes");
        (jobs.next().await.expect("a job"), jobs)
    });
    all.run_for(secs(1));
    // What it sends now arrives only if it lives for another second.
    all.world.schedule_fault(Fault::new(secs(0), secs(1), What::partition(Nodes::one(0), Nodes::of([1, 2]))));
    all.run_for(MS);
    all.on(0, job.later(secs(100))).expect("it is this worker's");
    all.crash(0);
    let _second = open(&mut all, 1);
    let done = all.begin(1, work(all.node(1), 1));
    all.run_for(secs(90));
    assert!(done.lock().unwrap().is_none(), "it has come early");
    all.end(&done);
}
