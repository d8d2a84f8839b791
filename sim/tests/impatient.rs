//! Readers of a replicated log that are many, or give up and ask again.

use std::time::Duration;

use net_sdk::log::{Entry, Log, Start};
use net_sdk::rt;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// Three voters, 25 ms apart, of which the first leads.
fn far_apart() -> Machines {
    let mut all = Machines::apart(&[""; 3], |_, _| 25 * MS);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(2);
    all.on(2, async move { log.elect(id(0)).await.expect("it votes") });
    all
}

#[test]
fn questions_that_were_given_up_hold_up_no_record() {
    let mut all = far_apart();
    let (before, log) = (all.append(2), all.log(2));
    all.world.partition(&[2], &[0, 1], true);
    all.on(2, async move {
        for _ in 0..2_000 {
            assert!(rt::timeout(MS, log.latest()).await.is_err(), "it has no majority");
        }
    });
    all.world.partition(&[2], &[0, 1], false);
    let between = all.append(2) - before;
    assert!(between < 10, "{between} records came first");
}

#[test]
fn a_thousand_readers_a_second_get_the_latest_over_a_long_way() {
    let mut all = far_apart();
    let (log, other) = (all.log(2), all.log(1));
    all.begin(1, {
        let other = other.clone();
        async move { while other.append("one").expect("room").await.is_ok() {} }
    });
    all.on(2, async move {
        let mut readers = Vec::new();
        for _ in 0..2_000 {
            let (log, confirmed) = (log.clone(), other.last());
            readers.push(rt::spawn(async move {
                rt::timeout(secs(1), log.latest())
                    .await
                    .map(|latest| latest.expect("it is open") >= confirmed)
            }));
            rt::sleep(MS).await;
        }
        for (n, reader) in readers.into_iter().enumerate() {
            assert!(matches!(reader.await, Ok(Ok(true))), "reader {n}");
        }
    });
}

/// Appends 25 MB on machine 0. The position of a record that is 20 MB into the file, and not in memory any more.
fn fill(all: &mut Machines, log: Log) -> u64 {
    let position = all.on(0, async move {
        let mut positions = Vec::new();
        for _ in 0..50 {
            positions.push(log.append(vec![7; 500_000]).expect("room").await.expect("it is committed"));
        }
        positions[39]
    });
    all.run_for(secs(2));
    position
}

#[test]
fn a_disk_does_not_search_on_for_a_reader_that_has_left() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]));
    let replicated = Log::clone(&all.log(0));
    let plain = all.on(0, async { Log::folder("plain").open().await.expect("it opens") });
    for (log, folder) in [(replicated, "node/net-logs/orders"), (plain, "plain")] {
        let position = fill(&mut all, log.clone());
        all.world.disk(0, folder).worsen(0, &DiskFault::Slow(100 * MS));
        let (mut tail, before) = (log.tail(Start::At(position)), all.world.disk_operations(0));
        all.on(0, async move { assert!(rt::timeout(150 * MS, tail.next()).await.is_err()) });
        all.run_for(secs(2));
        assert_eq!(all.world.disk_operations(0) - before, 2, "{folder}");
    }
}

/// Machine 1 asks machine 0 again and again for that record. How many operations the disk has done for it.
fn read_deep_in_a_file(latency: Duration) -> u64 {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]));
    let log = Log::clone(&all.log(0));
    let position = fill(&mut all, log);
    all.world.disk(0, "node/net-logs/orders").worsen(0, &DiskFault::Slow(latency));
    let (node, before) = (all.node(1), all.world.disk_operations(0));
    all.on(1, async move {
        let log = node.connect(id(0)).await.expect("it is there").log("orders");
        loop {
            if let Some(entry) = log.read(position).await.expect("it is answered").first() {
                return assert!(matches!(entry, Entry::Record(it) if it.position == position));
            }
        }
    });
    all.world.disk_operations(0) - before
}

#[test]
fn a_reader_without_a_copy_gets_records_that_are_deep_in_a_file_on_a_slow_disk() {
    for latency in [1_000 * MS, 2_500 * MS] {
        let operations = read_deep_in_a_file(latency);
        assert!(
            operations < 20,
            "{operations} reads for 10 pages: the disk searches on for those who have left"
        );
    }
}
