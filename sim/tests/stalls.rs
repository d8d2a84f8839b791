//! A member that gets no new records says so, and why.

use std::sync::{Arc, Mutex};

use net_sdk::call::Cause;
use net_sdk::log::{LogError, Stall, Start};
use net_sdk::net::Hosting;
use net_sdk::{CallError, Net, RemoteLog, rt};
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};
use crate::forgetful::three;
use crate::holes::{damage, elect, put};
use crate::mended::{LOG, write};
use crate::twins::{channel, publish, subscribe};

/// How many entries a node without a copy gets from member 2.
fn read(all: &mut Machines, from: u64) -> Result<usize, Box<CallError>> {
    let mesh = all.node(3);
    all.on(3, async move {
        let log = mesh.connect(id(2)).await.expect("it is there").log("orders");
        log.read(from).await.map(|entries| entries.len()).map_err(Box::new)
    })
}

fn is_told(why: Stall, begin: impl Fn(&mut Machines), end: impl Fn(&mut Machines)) {
    let mut all = three(4, u64::MAX);
    let last = write(&mut all, 0, 1)[0];
    let (log, well) = (all.log(2), all.status(2));
    assert_eq!((well.stall(), read(&mut all, last + 1).unwrap()), (None, 0));
    let changed = all.begin(2, async move { log.changed(&well).await });

    begin(&mut all);
    all.end(&changed).expect("it is open");
    assert_eq!(all.status(2).stall(), Some(why));
    let last = all.log(2).last();
    assert_eq!(read(&mut all, last).expect("it has that one"), 1);
    let error = read(&mut all, last + 1).expect_err("the log may have more");
    assert!(matches!(error.cause(), Cause::Refused(RemoteLog::STALLED, _)), "{error}");
    assert!(error.to_string().contains(&why.to_string()), "{error}");

    end(&mut all);
    all.run_for(secs(60));
    let last = write(&mut all, 0, 1)[0];
    assert_eq!((all.status(2).stall(), read(&mut all, last).unwrap()), (None, 1));
}

fn of_disk(why: Stall, fault: &DiskFault) {
    let begin = |all: &mut Machines| {
        all.world.disk(2, LOG).worsen(0, fault);
        // More than its newest file has room for.
        write(all, 0, 100);
    };
    is_told(why, begin, |all| all.world.disk(2, LOG).mend(0));
}

#[test]
fn a_full_disk_is_told() {
    of_disk(Stall::Full, &DiskFault::Full);
}

#[test]
fn a_disk_that_hangs_is_told() {
    of_disk(Stall::Hanging, &DiskFault::Slow(secs(20)));
}

/// Only voter 1, which is away, still has a record that 2 has missed.
#[test]
fn a_member_that_the_leader_cannot_feed_is_told_so() {
    let begin = |all: &mut Machines| {
        all.world.partition(&[2], &[0, 1, 3], true);
        all.run_for(secs(2));
        put(all, 0, "the missed one");
        write(all, 0, 1);
        all.crash(1);
        all.crash(0);
        damage(all, 0, b"the missed one");
        all.world.partition(&[2], &[0, 1, 3], false);
        all.start(0);
        all.open([0], |log| log);
        all.run_for(secs(30));
    };
    is_told(Stall::Starved, begin, |all| {
        all.start(1);
        all.open([1], |log| log);
    });
}

#[test]
fn the_loss_of_the_majority_is_told() {
    let begin = |all: &mut Machines| {
        (0..2).for_each(|host| all.crash(host));
        all.run_for(secs(2));
    };
    is_told(Stall::Leaderless, begin, |all| {
        all.start(0);
        all.open([0], |log| log);
    });
}

/// Machine 0 leads, 1 is beside it, and 2 is far away. The user on machine 3 is nearest to 1.
fn two_sites() -> Machines {
    let mut all = Machines::apart(&[""; 4], |a, b| match (a, b) {
        (1, 3) => MS / 4,
        (_, 3) => 30 * MS,
        (_, 2) => 20 * MS,
        _ => MS,
    });
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    all
}

/// Each member appends a small record every millisecond, for 200 ms. In the middle of that the disk of machine 1 begins to hang.
/// Its window is full then, so it hears of no further commit, and seems to itself to lack nothing.
fn hangs_under_load(all: &mut Machines) {
    for host in 0..3 {
        let log = all.log(host);
        all.begin(host, async move {
            for _ in 0..200 {
                drop(log.append("one").expect("room"));
                rt::sleep(MS).await;
            }
        });
    }
    all.run_for(100 * MS);
    all.world.disk(1, LOG).worsen(0, &DiskFault::Slow(secs(36_000)));
    all.run_for(secs(2));
}

#[test]
fn a_member_whose_disk_begins_to_hang_under_load_sends_its_subscribers_away() {
    let mut all = two_sites();
    let plant = [0, 1, 2].map(|host| channel(&mut all, host));
    let got = subscribe(&mut all, 3);
    hangs_under_load(&mut all);
    publish(&mut all, 0, &plant[0], &["after"]);
    all.run_for(secs(20));
    let lags = [0, 1].map(|host| all.status(host).members[1].lag);
    assert_eq!(*got.lock().unwrap(), ["after"], "its lag by the leader, and by itself: {lags:?}");
}

/// The second worker is on the leader's node, and joins afterwards.
#[test]
fn nor_does_it_hold_up_the_jobs_of_all_workers() {
    let mut all = two_sites();
    let plant = [0, 1, 2].map(|host| channel(&mut all, host));
    let done = Arc::new(Mutex::new(0));
    let work = |all: &mut Machines, host| {
        let (joining, done) = (all.node(host).subscribe("plant").group("workers"), done.clone());
        all.begin(host, async move {
            let mut jobs = joining.await.expect("it joins");
            while let Some(job) = jobs.next().await {
                *done.lock().unwrap() += 1;
                _ = job.done().await;
            }
        });
    };
    all.run_for(secs(4));
    work(&mut all, 3);
    publish(&mut all, 0, &plant[0], &["before"]);
    all.run_for(secs(4));
    assert_eq!(*done.lock().unwrap(), 1);
    hangs_under_load(&mut all);
    work(&mut all, 0);
    publish(&mut all, 0, &plant[0], &["after"]);
    all.run_for(secs(20));
    assert_eq!(*done.lock().unwrap(), 2);
}

#[test]
fn nor_does_it_keep_the_readers_of_a_bus() {
    let mut all = two_sites();
    let _kept = [0, 1, 2].map(|host| {
        let (mesh, log) = (all.node(host), all.log(host));
        all.on(host, async move { mesh.host_events_on(&log, "plant", Hosting::default()).await.unwrap() })
    });
    all.run_for(secs(4));
    let [writer, reader] = [0, 3].map(|host| {
        let mesh = all.node(host);
        all.on(host, async move { Net::builder().shards(1).mesh(&mesh, "plant", []).build().await.unwrap() })
    });
    let got = all.begin(3, async move { drop(reader.subscribe().await.unwrap().next().await) });
    all.run_for(secs(12));
    hangs_under_load(&mut all);
    all.on(0, async move { writer.emit_durable("after").await.expect("it is kept") });
    all.run_for(secs(20));
    assert!(got.lock().unwrap().is_some(), "neither the event nor an error");
}

#[test]
fn receipts_and_readers_end_when_their_log_is_closed_on_a_disk_that_hangs() {
    let mut all = three(3, u64::MAX);
    // More than stays in memory.
    write(&mut all, 0, 700);
    all.world.disk(1, LOG).worsen(0, &DiskFault::Slow(secs(3_600)));
    let log = all.log(1);
    all.on(1, async move {
        let receipt = log.append("one").expect("room");
        assert!(rt::timeout(secs(11), log.close()).await.is_err(), "it has the files still");
        assert_eq!(rt::timeout(MS, receipt).await, Ok(Err(LogError::Unsure)));
        assert_eq!(log.tail(Start::Oldest).next().await.err(), Some(LogError::Closed));
    });
}

#[test]
fn a_node_is_shut_down_though_the_disk_of_its_log_hangs() {
    let mut all = three(4, u64::MAX);
    all.world.disk(2, LOG).worsen(0, &DiskFault::Slow(secs(3_600)));
    write(&mut all, 0, 1);
    let (mesh, since) = (all.node(2), all.world.now());
    all.on(2, async move { mesh.shutdown_within(secs(1)).await });
    assert!(
        (secs(5)..secs(7)).contains(&(all.world.now() - since)),
        "it waits for the disk, but not for ever"
    );
}

#[test]
fn a_copy_that_has_failed_or_is_closed_says_so() {
    let mut all = three(3, u64::MAX);
    all.world.disk(2, LOG).worsen(0, &DiskFault::Errors(1_000_000));
    write(&mut all, 0, 10);
    let log = all.log(1);
    all.on(1, async move { log.close().await });
    assert_eq!([1, 2].map(|host| all.status(host).stall()), [Some(Stall::Ended); 2]);
}
