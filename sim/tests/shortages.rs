//! Disks of a replicated log are full, and only a snapshot lets them trim.

use net_sdk::fold::Folded;
use net_sdk::log::{Entry, Start, WhenFull};

use crate::common::machines::{Machines, id};
use crate::common::secs;
use crate::common::tally::{KEEP, Tally};

const LOG: &str = "node/net-logs/orders";

fn fold(all: &mut Machines, host: u32) -> Folded<Tally<false>> {
    let log = all.log(host);
    all.on(host, async move { log.fold().await.expect("there is a state") })
}

fn elect(all: &mut Machines, host: u32) {
    let log = all.log(host);
    all.on(host, async move { log.elect(id(host)).await.expect("it leads") });
}

/// Appends so many records of 128 KiB.
#[track_caller]
fn write(all: &mut Machines, host: u32, count: u32) {
    let log = all.log(host);
    all.on(host, async move {
        for _ in 0..count {
            log.append(vec![7u8; 128 << 10]).expect("room").await.expect("it is committed");
        }
    });
}

/// Machine 0 keeps so much that the disks of the others are full before a snapshot is due there.
fn unequal(leader: u32) -> Machines {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.voters([0, 1, 2].map(id)).keep(1 << 30));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    elect(&mut all, leader);
    (1..3).for_each(|host| all.world.disk(host, LOG).resize(4 << 20));
    all
}

#[test]
fn a_fold_makes_a_snapshot_for_full_members_that_keep_less() {
    for leader in [0, 1] {
        let mut all = unequal(leader);
        let _fold = fold(&mut all, 0);
        write(&mut all, 0, 40);
    }
}

/// Their disks do not say that the last record in it is committed, and no leader can.
#[test]
fn full_members_that_restart_without_room_for_a_vote_take_the_snapshot() {
    let mut all = unequal(0);
    let _fold = fold(&mut all, 0);
    let log = all.log(0);
    let written = all.begin(0, async move {
        for _ in 0..40 {
            log.append(vec![7u8; 128 << 10]).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(4));
    assert_eq!(all.status(0).full.len(), 2);
    for host in 1..3 {
        all.crash(host);
        all.world.disk(host, LOG).resize(3500 << 10);
    }
    (1..3).for_each(|host| all.start(host));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.end(&written);
}

/// The snapshot that lets it trim is ahead of its records, and there is no next leader without its vote.
#[test]
fn a_member_that_fills_while_it_catches_up_helps_to_replace_its_leader() {
    // The snapshot ends among the records that wait for its disk, or behind them.
    for missed in [66, 120] {
        let mut all = Machines::new(&[""; 3]);
        all.open(0..2, |log| log.voters([0, 1, 2].map(id)).keep(16 << 20));
        all.open([2], |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
        elect(&mut all, 0);
        let _folds = [0, 1].map(|host| fold(&mut all, host));
        all.append(2);
        all.world.disk(2, LOG).resize(7600 << 10);
        all.world.partition(&[0, 1], &[2], true);
        write(&mut all, 0, missed);
        all.world.partition(&[0, 1], &[2], false);
        let log = all.log(2);
        all.on(2, async move {
            let mut status = log.status();
            while !status.is_full {
                status = log.changed(&status).await.expect("it is open");
            }
        });
        all.crash(0);
        all.append(1);
    }
}

#[test]
fn a_channel_makes_a_snapshot_for_full_members_that_keep_less() {
    let mut all = unequal(0);
    let (mesh, log) = (all.node(0), all.log(0));
    let _plant = all.on(0, async move { mesh.channel("plant/*").on(&log).open().await.expect("it opens") });
    write(&mut all, 0, 40);
}

/// The disk has room for a file and a half, and the older snapshot of the fold holds two.
#[test]
fn a_fold_lets_its_own_full_disk_trim() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]).keep(8 << 20).when_full(WhenFull::Trim));
    let _fold = fold(&mut all, 0);
    all.world.disk(0, LOG).resize(3 << 20);
    write(&mut all, 0, 50);
}

/// Each has a commit of its own, so they take more than the log keeps, though their bytes are few.
#[test]
fn small_records_make_a_snapshot_due_by_the_room_that_they_take() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let _fold = fold(&mut all, 0);
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..3000 {
            log.append([1u8]).expect("room").await.expect("it is committed");
        }
    });
    all.crash(0);
    all.start(0);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    let first = all.on(0, async move { log.tail(Start::At(1)).next().await });
    assert!(matches!(first, Ok(Entry::Lost { .. })), "{first:?}");
}

/// All that it gets of that leader is a BASE, so it cannot know that their records match.
#[test]
fn a_full_member_with_an_old_snapshot_goes_on_behind_the_base_of_a_new_leader() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    elect(&mut all, 0);
    let first = fold(&mut all, 0);
    all.on(0, async move { first.close().await });
    all.world.disk(2, LOG).resize(4 << 20);
    write(&mut all, 0, 48);
    assert!(all.status(2).is_full);
    all.world.partition(&[0, 1], &[2], true);
    let _second = fold(&mut all, 0);
    write(&mut all, 0, 8);
    all.run_for(secs(2));
    elect(&mut all, 1);
    all.world.partition(&[0, 1], &[2], false);
    // What it sent to its old leader would be in doubt behind the base.
    let log = all.log(2);
    all.on(2, async move {
        let mut status = log.status();
        while status.leader != Some(id(1)) {
            status = log.changed(&status).await.expect("it is open");
        }
    });
    all.append(2);
}
