//! A member of a replicated log begins behind records that the others have removed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use net_sdk::fold::Folded;
use net_sdk::log::{Entry, LogError, Refused, Start};
use net_sdk::{Guard, ReplicatedLog, Right, rt};
use net_sim::disk::Disk;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD, Tally};
use crate::common::{MS, secs};

type Count = Tally<true>;

/// Machine 0 is the only voter, trims, and computes the state.
fn found(all: &mut Machines) -> Folded<Count> {
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    all.on(0, async move { log.fold::<Count>().await.expect("there is a state") })
}

async fn count(log: ReplicatedLog) -> u64 {
    let fold = log.fold::<Count>().await.expect("there is a state");
    let last = log.latest().await.expect("a majority");
    let state = fold.through(last).await.expect("there is a state");
    Count::clone(&state).0
}

/// How many files with records there are.
fn files(disk: &Disk) -> usize {
    disk.names().iter().filter(|file| file.starts_with('0')).count()
}

/// Bytes of the files whose names are so.
fn bytes(disk: &Disk, is: impl Fn(&str) -> bool) -> usize {
    disk.names().iter().filter(|file| is(file)).filter_map(|file| disk.content(file)).map(|it| it.len()).sum()
}

/// Appends three times as much as is kept, and waits until that is trimmed. The position of the last of these 100 records.
fn fill(all: &mut Machines, host: u32) -> u64 {
    let log = all.log(host);
    let last = all.on(host, async move {
        for _ in 0..100 {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
        log.last()
    });
    all.run_for(secs(2));
    last
}

#[test]
fn a_member_knows_the_last_record_though_only_refusals_are_left() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]).keep(1));
    let (last, log) = (all.append(0), all.log(0));
    all.on(0, async move {
        for _ in 0..10 {
            let refused = |_| log.append_if(u64::MAX, "never").expect("room");
            for receipt in (0..400).map(refused).collect::<Vec<_>>() {
                assert_eq!(receipt.await, Err(LogError::Refused(Refused::Changed(last))));
            }
        }
    });
    all.run_for(secs(2));
    all.open([1], |log| log.voters([id(0)]).keep(1));
    let log = all.log(1);
    all.on(1, async move {
        let first = log.tail(Start::At(1)).next().await;
        assert!(matches!(first, Ok(Entry::Lost { positions, .. }) if positions.end > last + 1));
        assert_eq!(log.latest().await, Ok(last));
    });
    all.crash(1);
    all.start(1);
    all.open([1], |log| log.voters([id(0)]).keep(1));
    let log = all.log(1);
    all.on(1, async move {
        log.members([id(0), id(1)]).await.expect("they vote");
        log.elect(id(1)).await.expect("it leads");
        let mut early = log.tail(Start::At(last + 1));
        assert!(rt::timeout(100 * MS, early.next()).await.is_err(), "nothing is lost for a reader");
        let two = log.append_if(last, "two").expect("room").await.expect("nobody was faster");
        for mut tail in [early, log.tail(Start::At(last + 1))] {
            assert!(matches!(tail.next().await, Ok(Entry::Record(record)) if record.position == two));
        }
    });
}

#[test]
fn latest_asks_again_if_its_answer_may_be_among_what_was_trimmed() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    (0..3).for_each(|host| _ = all.append(host));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    all.append(0);
    all.world.partition(&[0], &[1, 2], true);
    let log = all.log(0);
    let latest = all.begin(0, async move { log.latest().await });
    let last = fill(&mut all, 1);
    all.world.partition(&[0], &[1, 2], false);
    assert_eq!(all.end(&latest), Ok(last));
    assert_eq!(all.status(0).unsure, 0, "no record was in doubt");
}

/// Each change is a list of members in the log. One batch has more of them than fit into the marks of a copy.
#[test]
fn members_catch_up_with_hundreds_of_changes_of_the_members() {
    let mut all = Machines::new(&[""; 5]);
    all.open(0..4, |log| log.voters([0, 1, 2].map(id)));
    (0..4).for_each(|host| _ = all.append(host));
    all.crash(2);
    let log = all.log(0);
    all.on(0, async move {
        log.elect(id(0)).await.expect("it leads");
        for node in [Some(id(0)), None].repeat(125) {
            log.prefer(node).await.expect("it votes");
        }
    });
    let last = all.append(0);
    all.start(2);
    // One that was away, and one that is new.
    for host in [2, 4] {
        let builder = all.node(host).log("orders").voters([0, 1, 2].map(id));
        assert_eq!(all.on(host, async move { builder.open().await?.latest().await }), Ok(last));
    }
}

/// Each snapshot is replaced after less than two round trips, and a fetch takes three.
#[test]
fn a_member_catches_up_while_snapshots_are_made_faster_than_it_fetches_them() {
    let mut all = Machines::apart(&[""; 2], |_, _| 50 * MS);
    let _fold = found(&mut all);
    fill(&mut all, 0);
    let (log, is_over) = (all.log(0), Arc::new(AtomicBool::new(false)));
    let ends = is_over.clone();
    let appended = all.begin(0, async move {
        let (mut beat, mut appended) = (rt::interval(20 * MS), 100);
        while !ends.load(Ordering::Relaxed) {
            log.append(RECORD).expect("room").await.expect("it is committed");
            appended += 1;
            beat.tick().await;
        }
        appended
    });
    all.open([1], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(1);
    assert!(all.on(1, count(log.clone())) > 100);
    let disk = all.world.disk(0, "node/net-logs/orders");
    all.world.eventually(secs(10), "the leader trims again", |_| files(&disk) <= 8).unwrap();
    is_over.store(true, Ordering::Relaxed);
    let appended: u64 = all.end(&appended);
    assert_eq!(all.on(1, count(log)), appended);
}

/// The oldest file is removed sooner than the member can answer where it begins.
#[test]
fn a_member_of_a_log_without_folds_catches_up_under_load() {
    let mut all = Machines::apart(&[""; 2], |_, _| 100 * MS);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    fill(&mut all, 0);
    let log = all.log(0);
    all.begin(0, async move {
        let mut beat = rt::interval(20 * MS);
        while log.append(RECORD).expect("room").await.is_ok() {
            beat.tick().await;
        }
    });
    all.open([1], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(1);
    all.on(
        1,
        async move { rt::timeout(secs(20), log.latest()).await.expect("it catches up").expect("a leader") },
    );
    let disk = all.world.disk(0, "node/net-logs/orders");
    all.world.eventually(secs(20), "the leader trims again", |_| files(&disk) <= 8).unwrap();
}

#[test]
fn a_fold_that_is_closed_while_it_waits_for_a_snapshot_skips_nothing() {
    let mut all = Machines::new(&[""; 2]);
    let _fold = found(&mut all);
    fill(&mut all, 0);
    all.open([1], |log| log.voters([id(0)]).keep(KEEP));
    all.append(1);
    let (log, disk) = (all.log(1), all.world.disk(1, "node/net-logs/orders/snapshots"));
    disk.worsen(0, &DiskFault::Slow(secs(1)));
    all.on(1, async move { assert!(rt::timeout(500 * MS, log.fold::<Count>()).await.is_err()) });
    disk.mend(0);
    let log = all.log(1);
    assert_eq!(all.on(1, count(log)), 101);
}

/// The fetch ends while the task that keeps the snapshots waits for its disk, and the recovery is asked for before that is over.
#[test]
fn no_snapshot_of_the_old_log_comes_in_behind_a_recovery() {
    let mut all = Machines::new(&[""; 3]);
    let _fold = found(&mut all);
    all.open([1], |log| log.voters([id(0)]).keep(KEEP));
    fill(&mut all, 1);
    let mesh = all.node(1);
    all.on(1, async move {
        mesh.guard("orders", Guard::new([Right::Force]).by(id(2))).await.expect("a name");
    });
    all.world.partition(&[0, 2], &[1], true);
    fill(&mut all, 0);
    let disk = all.world.disk(1, "node/net-logs/orders/snapshots");
    disk.worsen(0, &DiskFault::Slow(200 * MS));
    all.world.partition(&[0, 2], &[1], false);
    all.world
        .eventually(secs(60), "it has arrived", |_| bytes(&disk, |it| it.ends_with(".part")) > 0)
        .unwrap();
    all.run_for(50 * MS);
    disk.worsen(0, &DiskFault::Slow(secs(6)));
    let mesh = all.node(2);
    let _reads = all.begin(2, async move {
        let log = mesh.connect(id(1)).await.expect("it is there").log("orders");
        log.snapshot::<Count>().await.is_ok()
    });
    all.run_for(10 * MS);
    disk.mend(0);
    all.crash(0);
    all.run_for(secs(2));
    let mesh = all.node(2);
    let through = all.on(2, async move {
        let log = mesh.connect(id(1)).await.expect("it is there").log("orders");
        log.recover().await.expect("it has no leader");
        rt::sleep(secs(3)).await;
        log.snapshot::<Count>().await.expect("an answer").expect("it was fetched").through
    });
    assert!(all.append(1) > through, "a position that is in the snapshot has got another record");
}

/// The fold asks before the copy has heard that its snapshot is damaged.
#[test]
fn a_fold_waits_for_the_snapshot_that_takes_the_place_of_a_damaged_one() {
    let mut all = Machines::new(&[""; 2]);
    let _fold = found(&mut all);
    fill(&mut all, 0);
    all.open([1], |log| log.voters([id(0)]).keep(KEEP));
    all.append(1);
    all.run_for(secs(2));
    all.crash(1);
    let disk = all.world.disk(1, "node/net-logs/orders/snapshots");
    disk.names().iter().for_each(|file| disk.put(file, b"damaged"));
    all.start(1);
    disk.worsen(0, &DiskFault::Slow(secs(1)));
    all.open([1], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(1);
    assert_eq!(all.on(1, count(log)), 101);
}

/// Only one of three computes the state, and makes a snapshot in less time than a fetch takes.
#[test]
fn distant_members_that_compute_no_fold_trim_under_load() {
    let mut all = Machines::apart(&[""; 3], |_, _| 100 * MS);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    (0..3).for_each(|host| _ = all.append(host));
    let log = all.log(0);
    let _fold = all.on(0, async move {
        log.elect(id(0)).await.expect("it leads");
        log.fold::<Count>().await.expect("there is a state")
    });
    let log = all.log(0);
    let appends = all.begin(0, async move {
        let mut beat = rt::interval(20 * MS);
        // A writer that waits for each receipt would be too slow.
        while log.append(RECORD).is_ok() {
            beat.tick().await;
        }
    });
    for host in 0..3 {
        let disk = all.world.disk(host, "node/net-logs/orders");
        let oldest = || disk.names().into_iter().filter(|file| file.starts_with('0')).min();
        let first = oldest();
        all.world.eventually(secs(10), "it trims", |_| oldest() != first).unwrap();
    }
    assert!(appends.lock().unwrap().is_none(), "the load has lasted");
}

#[test]
fn a_leader_keeps_only_so_much_for_a_member_that_never_catches_up() {
    let mut all = Machines::new(&[""; 2]);
    let _fold = found(&mut all);
    fill(&mut all, 0);
    all.world.disk(1, "node/net-logs/orders/snapshots").worsen(0, &DiskFault::Slow(secs(600)));
    all.open([1], |log| log.voters([id(0)]).keep(KEEP));
    all.run_for(secs(2));
    let disk = all.world.disk(0, "node/net-logs/orders");
    // MiB that are appended, and that are kept then: 16 MiB and twice `KEEP` are the limit.
    for (more, kept) in [(15, 15..17), (3, 0..4)] {
        let log = all.log(0);
        all.on(0, async move {
            for _ in 0..4 * more {
                log.append(vec![7u8; 256 << 10]).expect("room").await.expect("it is committed");
            }
        });
        all.run_for(secs(2));
        let size = bytes(&disk, |file| file.starts_with('0')) >> 20;
        assert!(kept.contains(&size), "{size} MiB are kept");
    }
}

#[test]
fn a_leader_keeps_nothing_for_a_member_that_hangs_while_a_voter_has_no_room() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..2, |log| log.voters([0, 1].map(id)).keep(KEEP));
    (0..2).for_each(|host| _ = all.append(host));
    let log = all.log(0);
    let _fold = all.on(0, async move {
        log.elect(id(0)).await.expect("it leads");
        log.fold::<Count>().await.expect("there is a state")
    });
    fill(&mut all, 0);
    all.world.disk(2, "node/net-logs/orders/snapshots").worsen(0, &DiskFault::Slow(secs(600)));
    all.open([2], |log| log.voters([0, 1].map(id)).keep(KEEP));
    all.run_for(secs(2));
    all.world.disk(1, "node/net-logs/orders").resize(4 * KEEP);
    let (log, voter) = (all.log(0), all.log(1));
    let appends = all.begin(0, async move {
        for _ in 0..200 {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
    });
    all.world.eventually(secs(30), "what is kept fills its disk", |_| voter.status().is_full).unwrap();
    all.end(&appends);
}

/// The two that are there are a majority, and neither has a snapshot.
#[test]
fn a_fold_waits_for_the_last_holder_of_its_snapshot_however_often_its_copy_is_opened() {
    let mut all = Machines::new(&[""; 3]);
    let open =
        |all: &mut Machines, host: u32| all.open([host], |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    (0..3).for_each(|host| open(&mut all, host));
    (0..3).for_each(|host| _ = all.append(host));
    all.world.disk(0, "node/net-logs/orders/snapshots").resize(0);
    let log = all.log(2);
    let _fold = all.on(2, async move { log.fold::<Count>().await.expect("there is a state") });
    fill(&mut all, 2);
    all.crash(2);
    let disk = all.world.disk(1, "node/net-logs/orders/snapshots");
    disk.names().iter().for_each(|file| disk.put(file, b"damaged"));
    for _ in 0..2 {
        all.crash(1);
        all.start(1);
        open(&mut all, 1);
        all.log(1);
        all.run_for(secs(2));
    }
    let log = all.log(1);
    let counted = all.begin(1, count(log));
    all.run_for(secs(5));
    assert_eq!(*counted.lock().unwrap(), None, "it has skipped records");
    all.start(2);
    open(&mut all, 2);
    assert_eq!(all.end(&counted), 103);
}

/// The only voter has nobody else to wait for.
#[test]
fn a_fold_waits_a_while_for_a_learner_that_has_its_snapshot() {
    let mut all = Machines::new(&[""; 2]);
    all.open(0..2, |log| log.voters([id(0)]).keep(KEEP));
    all.append(1);
    let log = all.log(1);
    let _fold = all.on(1, async move { log.fold::<Count>().await.expect("there is a state") });
    fill(&mut all, 0);
    all.crash(0);
    let disk = all.world.disk(0, "node/net-logs/orders/snapshots");
    disk.names().iter().for_each(|file| disk.put(file, b"damaged"));
    all.world.partition(&[0], &[1], true);
    all.start(0);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    let counted = all.begin(0, count(log));
    all.run_for(secs(1));
    all.world.partition(&[0], &[1], false);
    assert_eq!(all.end(&counted), 101);
}

#[test]
fn a_leader_keeps_nothing_for_a_member_whose_disk_refuses_snapshots() {
    let mut all = Machines::new(&[""; 2]);
    let _fold = found(&mut all);
    fill(&mut all, 0);
    let refusing = all.world.disk(1, "node/net-logs/orders/snapshots");
    refusing.resize(0);
    all.open([1], |log| log.voters([id(0)]).keep(KEEP));
    all.run_for(secs(2));
    fill(&mut all, 0);
    let disk = all.world.disk(0, "node/net-logs/orders");
    all.world.eventually(secs(10), "the leader trims", |_| files(&disk) <= 8).unwrap();
    refusing.resize(1 << 30);
    let log = all.log(1);
    assert_eq!(all.on(1, count(log)), 200);
}

/// The leader keeps more, so its snapshot is far ahead of its base, and the fold waits until the copy has come there.
#[test]
fn a_fold_that_waits_to_go_on_from_a_snapshot_does_not_fill_the_disk() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]).keep(8 << 20));
    all.open([1], |log| log.voters([id(0)]).keep(KEEP));
    let [_first, second] = [0, 1].map(|host| {
        let log = all.log(host);
        all.on(host, async move { log.fold::<Count>().await.expect("there is a state") })
    });
    all.world.disk(1, "node/net-logs/orders").resize(4 << 20);
    all.world.partition(&[0], &[1], true);
    let log = all.log(0);
    let last = all.on(0, async move {
        for _ in 0..36 {
            log.append(vec![7u8; 512 << 10]).expect("room").await.expect("it is committed");
        }
        log.last()
    });
    all.run_for(secs(2));
    all.world.partition(&[0], &[1], false);
    let log = all.log(1);
    all.world.eventually(secs(120), "it catches up", |_| log.last() == last).unwrap();
    let state = async move { Count::clone(&second.through(last).await.expect("there is a state")).0 };
    assert_eq!(all.on(1, state), 36);
}

/// Such a leader sends no BASE, and its snapshot is ahead of the new member until that has nearly all records.
#[test]
fn a_new_member_needs_no_room_for_all_records_of_a_leader_that_keeps_everything() {
    // In MiB. The small disk is full for a while; the larger one does not have to wait for that.
    for (records, room, within) in [(6, 4, secs(20)), (21, 20, secs(4))] {
        let mut all = Machines::new(&[""; 3]);
        all.open([0], |log| log.voters([id(0)]));
        all.open([1], |log| log.voters([id(0)]).keep(KEEP));
        let (log, leader) = (all.log(1), all.log(0));
        let _fold = all.on(1, async move { log.fold::<Count>().await.expect("there is a state") });
        all.on(0, async move {
            for _ in 0..records {
                leader.append(vec![7u8; 1 << 20]).expect("room").await.expect("it is committed");
            }
        });
        all.run_for(secs(2));
        all.world.disk(2, "node/net-logs/orders").resize(room << 20);
        all.open([2], |log| log.voters([id(0)]).keep(KEEP));
        let (log, last) = (all.log(2), all.log(0).last());
        all.world.eventually(within, "it catches up", |_| log.last() == last).unwrap();
        assert_eq!(all.on(2, count(log)), records);
    }
}
