//! Records that a leader has replaced are still in the older files of a copy, and must stay hidden.

use std::ops::Range;

use net_proto::storage::{StoreOp, Stored};
use net_sdk::log::{Entry, LogError, Start};
use net_sim::disk::Disk;

use crate::common::machines::{Later, Machines, id};
use crate::common::secs;
use crate::common::tally::{KEEP, RECORD, Tally};

const LOG: &str = "node/net-logs/orders";

fn files(disk: &Disk) -> Vec<String> {
    let Ok(Stored::Names(mut names)) = disk.hold().run(StoreOp::List) else { panic!("it has names") };
    names.retain(|it| it.starts_with('0'));
    names.sort();
    names
}

fn put(all: &mut Machines, host: u32, text: &'static str) {
    let log = all.log(host);
    all.on(host, async move { log.append(text).expect("room").await.expect("it is committed") });
}

fn lead(all: &mut Machines, host: u32) {
    let log = all.log(host);
    all.on(host, async move { log.elect(id(host)).await.expect("it leads") });
}

fn read(all: &mut Machines, host: u32) -> Vec<String> {
    let log = all.log(host);
    all.on(host, async move {
        let (last, mut tail, mut all) =
            (log.latest().await.expect("a majority"), log.tail(Start::Oldest), Vec::new());
        loop {
            match tail.next().await.expect("it is open") {
                Entry::Record(it) => {
                    all.push(format!("{}:{}", it.position, String::from_utf8_lossy(&it.value)));
                    if it.position >= last {
                        return all;
                    }
                }
                Entry::Lost { positions, .. } => all.push(format!("lost {positions:?}")),
            }
        }
    })
}

/// Machine 0 leads, is cut off, writes records that nobody confirms, and dies. The others confirm one, and it comes back.
fn replace(all: &mut Machines, confirmed: &'static str) {
    lead(all, 0);
    all.run_for(secs(2));
    all.world.partition(&[0], &[1, 2, 3], true);
    let log = all.log(0);
    all.on(0, async move { (0..3).for_each(|_| drop(log.append("never confirmed").expect("room"))) });
    all.run_for(secs(1));
    all.crash(0);
    put(all, 1, confirmed);
    all.world.partition(&[0], &[1, 2, 3], false);
    all.start(0);
    all.open([0], |log| log);
    all.log(0);
    all.run_for(secs(2));
}

/// Machine 0 loses these of its three files. Its readers get all records, and so does a new member from it.
fn lose(lost: Range<usize>) {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    put(&mut all, 0, "a");
    replace(&mut all, "b");
    replace(&mut all, "c");
    let whole = read(&mut all, 1);
    assert_eq!(read(&mut all, 0), whole);
    all.run_for(secs(2));
    all.crash(0);
    let disk = all.world.disk(0, LOG);
    let mut names = files(&disk);
    assert_eq!(names.len(), 3, "each replacement has begun a file");
    for file in names.drain(lost) {
        disk.hold().run(StoreOp::Remove { file }).expect("it is there");
    }
    all.start(0);
    all.open([0], |log| log);
    let own = read(&mut all, 0);
    lead(&mut all, 0);
    all.open([3], |log| log);
    let new = read(&mut all, 3);
    assert_eq!([own, new], [whole.clone(), whole]);
}

#[test]
fn replaced_records_do_not_come_back_when_a_file_in_the_middle_is_lost() {
    lose(1..2);
}

#[test]
fn a_copy_whose_oldest_files_are_lost_gets_their_records_back() {
    lose(0..1);
    lose(0..2);
}

/// The only voter has written several files, and is stopped.
fn alone() -> Machines {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..60 {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(2));
    all.crash(0);
    all
}

#[test]
fn files_that_were_trimmed_are_not_missed_by_a_copy_that_now_keeps_everything() {
    let mut all = alone();
    let disk = all.world.disk(0, LOG);
    let before = files(&disk);
    assert!(!before[0].starts_with("00000001"), "it has trimmed");
    all.start(0);
    all.open([0], |log| log);
    all.log(0);
    assert_eq!(files(&disk)[0], before[0]);
}

#[test]
fn oldest_records_that_all_have_lost_keep_no_new_member_out() {
    let mut all = alone();
    let disk = all.world.disk(0, LOG);
    disk.hold().run(StoreOp::Remove { file: files(&disk).remove(0) }).expect("it is there");
    all.start(0);
    all.open(0..2, |log| log.voters([id(0)]));
    put(&mut all, 1, "new");
    assert_eq!(read(&mut all, 1), read(&mut all, 0));
}

/// Machine 0 leads, is cut off, and appends a thousand records together. The others trim up to a position among those, and it hears of
/// that. It has no room for their snapshot.
fn before_a_base_within_an_append() -> (Machines, Later<Result<u64, LogError>>) {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    let log = all.log(1);
    let _tally = all.on(1, async move { log.fold::<Tally<false>>().await.expect("it opens") });
    lead(&mut all, 0);
    all.run_for(secs(2));
    all.world.partition(&[0], &[1, 2, 3], true);
    all.world.disk(0, format!("{LOG}/snapshots")).resize(0);
    let log = all.log(0);
    let receipt = all.begin(0, async move { log.append_all(&["once"; 1_000]).expect("room").await });
    let log = all.log(1);
    all.on(1, async move {
        for _ in 0..100 {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(2));
    all.world.partition(&[0], &[1, 2, 3], false);
    all.run_for(secs(10));
    (all, receipt)
}

#[test]
fn records_that_were_appended_together_are_set_aside_once_though_a_base_is_among_them() {
    let (mut all, receipt) = before_a_base_within_an_append();
    all.world.disk(0, format!("{LOG}/snapshots")).resize(u64::MAX);
    assert_eq!(all.end(&receipt), Err(LogError::Unsure));
    assert_eq!(all.log(0).aside().len(), 1_000);
}

#[test]
fn a_recovery_before_such_a_base_has_them_once() {
    let (mut all, receipt) = before_a_base_within_an_append();
    (1..3).for_each(|host| all.crash(host));
    all.run_for(secs(2));
    let mesh = all.node(3);
    all.on(3, async move {
        mesh.connect(id(0)).await.expect("it is there").log("orders").recover().await.expect("no leader");
    });
    all.end(&receipt).expect("it is committed");
    assert_eq!(read(&mut all, 0).len(), 1_000);
}
