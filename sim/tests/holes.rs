//! Records that no voter has any more hold up no member, and cost it no others.

use net_sdk::log::{LogError, ReplicaFailure};

use crate::common::machines::{Machines, id};
use crate::common::secs;
use crate::common::tally::{KEEP, Tally};
use crate::mended::{LOG, names, read, write};

fn put(all: &mut Machines, host: u32, text: &'static str) -> u64 {
    let log = all.log(host);
    all.on(host, async move { log.append(text).expect("room").await.expect("it is committed") })
}

/// Turns over a bit of each place where a file of the machine has these bytes.
fn damage(all: &mut Machines, host: u32, sought: &[u8]) {
    let (disk, mut count) = (all.world.disk(host, LOG), 0);
    for file in names(&disk).into_iter().filter(|it| it.starts_with('0')) {
        let mut bytes = disk.content(&file).expect("a file");
        while let Some(at) = bytes.windows(sought.len()).position(|it| it == sought) {
            (bytes[at], count) = (bytes[at] ^ 1, count + 1);
        }
        disk.put(&file, &bytes);
    }
    assert!(count > 0, "machine {host} has them");
}

fn has_hole(all: &Machines, host: u32) -> bool {
    let disk = all.world.disk(host, LOG);
    names(&disk)
        .iter()
        .filter_map(|file| disk.content(file))
        .any(|bytes| bytes.windows(5).any(|it| it == b"\0hole"))
}

fn restart_damaged(all: &mut Machines, host: u32, texts: &[&str]) {
    all.crash(host);
    texts.iter().for_each(|text| damage(all, host, text.as_bytes()));
    all.start(host);
    all.open([host], |log| log);
    all.log(host);
}

fn members(all: &mut Machines, host: u32, voters: &[u32]) {
    let (log, voters) = (all.log(host), Vec::from_iter(voters.iter().copied().map(id)));
    all.on(host, async move { log.members(voters).await.expect("they vote") });
}

fn elect(all: &mut Machines, host: u32) {
    let log = all.log(host);
    all.on(host, async move { log.elect(id(host)).await.expect("it leads") });
}

/// Whole records around two that are to be damaged.
fn write_around(all: &mut Machines, host: u32) -> Vec<u64> {
    let mut whole = write(all, host, 3);
    for text in ["the first", "the second"] {
        put(all, host, text);
        whole.extend(write(all, host, 3));
    }
    whole
}

#[test]
fn a_log_with_holes_moves_from_one_only_voter_to_the_next_with_all_other_records() {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.voters([id(0)]));
    let mut whole = write_around(&mut all, 0);
    restart_damaged(&mut all, 0, &["the first", "the second"]);
    for host in 1..3 {
        all.open([host], |log| log.voters([id(0)]));
        members(&mut all, host, &[host]);
        all.crash(host - 1);
        whole.extend(write(&mut all, host, 1));
        assert_eq!(read(&mut all, host, &whole), whole, "at {host}");
        // From now on it has the holes only on its disk.
        restart_damaged(&mut all, host, &[]);
    }
}

#[test]
fn a_reader_does_not_wait_at_a_hole_for_a_voter_that_is_away() {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.voters([id(0)]));
    let whole = write_around(&mut all, 0);
    restart_damaged(&mut all, 0, &["the first", "the second"]);
    all.open(1..3, |log| log.voters([id(0)]));
    members(&mut all, 1, &[0, 1, 2]);
    all.crash(0);
    assert_eq!(read(&mut all, 1, &whole), whole);
}

#[test]
fn no_hole_stands_for_records_that_a_voter_which_is_away_may_have() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let written = [put(&mut all, 0, "the first"), write(&mut all, 0, 1)[0]];
    all.crash(2);
    (0..2).for_each(|host| restart_damaged(&mut all, host, &["the first"]));
    all.open([3], |log| log.learner());
    all.run_for(secs(30));
    assert!(!all.is_open(3));
    all.start(2);
    all.open([2], |log| log);
    assert_eq!(read(&mut all, 3, &written), written);
}

#[test]
fn a_voter_that_lags_learns_of_the_members_that_have_changed_in_a_hole() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    write(&mut all, 2, 1);
    all.crash(2);
    all.open([3], |log| log.voters([0, 1, 2].map(id)));
    members(&mut all, 3, &[0, 1, 2, 3]);
    put(&mut all, 0, "behind the lists");
    // Each term has the vote and the members written again, so that the copies open without the commits that have the lists.
    [1, 3, 0].into_iter().for_each(|host| elect(&mut all, host));
    write(&mut all, 0, 1);
    for host in [0, 1, 3] {
        all.crash(host);
        let disk = all.world.disk(host, LOG);
        let [file] = Vec::from_iter(names(&disk).into_iter().filter(|it| it.starts_with('0')))
            .try_into()
            .expect("one");
        let mut bytes = disk.content(&file).expect("a file");
        let end = bytes.windows(16).position(|it| it == b"behind the lists").expect("it has the record");
        while let Some(at) = bytes[..end].windows(32).position(|it| it == id(3).0) {
            bytes[at] ^= 1;
        }
        disk.put(&file, &bytes);
    }
    (0..4).for_each(|host| all.start(host));
    all.open(0..4, |log| log);
    all.append(2);
    assert!(has_hole(&all, 2));
    assert_eq!(all.status(2).voters().count(), 4);
}

#[test]
fn members_agree_on_the_last_record_if_that_is_in_a_hole() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]));
    let last = put(&mut all, 0, "the last");
    all.run_for(secs(2));
    restart_damaged(&mut all, 0, &[]);
    all.run_for(secs(2));
    restart_damaged(&mut all, 0, &["the last"]);
    all.open([1], |log| log.voters([id(0)]));
    let log = all.log(1);
    assert_eq!((has_hole(&all, 1), log.last()), (true, last));
    all.on(1, async move { log.append_if(last, "next").expect("room").await.expect("nobody was faster") });
}

#[test]
fn each_new_member_goes_on_from_a_snapshot_and_has_the_records_between_the_holes() {
    let mut all = Machines::new(&[""; 4]);
    all.open([0], |log| log.voters([0, 1].map(id)));
    all.open([1], |log| log.voters([0, 1].map(id)).keep(KEEP));
    let log = all.log(1);
    let _count = all.on(1, async move { log.fold::<Tally<true>>().await.expect("it opens") });
    let mut whole = write_around(&mut all, 0);
    whole.extend(write(&mut all, 0, 100));
    restart_damaged(&mut all, 0, &["the first", "the second"]);
    elect(&mut all, 0);
    for host in 2..4 {
        all.open([host], |log| log.learner());
        let log = all.log(host);
        let count = all.on(host, async move {
            let count = log.fold::<Tally<true>>().await.expect("it opens");
            count.through(log.last()).await.expect("it has all").0
        });
        assert_eq!((count, read(&mut all, host, &whole)), (111, whole.clone()), "at {host}");
    }
}

#[test]
fn a_leader_that_cannot_give_a_follower_its_records_hands_over_to_one_that_has_trimmed_them() {
    let mut all = Machines::new(&[""; 5]);
    let voters = [0, 1, 2, 3, 4].map(id);
    all.open([0], |log| log.voters(voters));
    all.open(1..5, |log| log.voters(voters).keep(KEEP));
    write(&mut all, 3, 1);
    all.crash(3);
    put(&mut all, 0, "the first");
    write(&mut all, 0, 100);
    restart_damaged(&mut all, 0, &["the first"]);
    elect(&mut all, 0);
    // For all that the leader knows, this one has the record.
    all.crash(4);
    all.start(3);
    all.open([3], |log| log.keep(KEEP));
    all.append(3);
}

#[test]
fn the_only_voter_is_opened_or_recovered_wherever_a_bit_of_its_founding_has_turned() {
    let mut recovered = 0;
    for at in (0..2_600).step_by(97) {
        let mut all = Machines::new(&[""; 2]);
        all.open([0], |log| log.voters([id(0)]));
        let mut written = write(&mut all, 0, 10);
        all.crash(0);
        let disk = all.world.disk(0, LOG);
        let file = names(&disk).into_iter().min().expect("it has records");
        let mut bytes = disk.content(&file).expect("a file");
        bytes[at] ^= 1;
        disk.put(&file, &bytes);
        all.start(0);
        let node = all.node(0);
        recovered += all.on(0, async move {
            let (log, count) = match node.log("orders").open().await {
                Err(why) => {
                    let is_damaged = matches!(why, LogError::Replica { why: ReplicaFailure::Damaged, .. });
                    assert!(is_damaged, "{at}: {why}");
                    (node.log("orders").recover().await.unwrap_or_else(|why| panic!("{at}: {why}")), 1)
                }
                Ok(log) => (log, 0),
            };
            log.close().await;
            count
        });
        // The bit may be in the first of them.
        written.remove(0);
        all.open(0..2, |log| log.voters([id(0)]));
        members(&mut all, 1, &[0, 1]);
        written.extend(write(&mut all, 1, 1));
        for host in 0..2 {
            assert_eq!(read(&mut all, host, &written), written, "{at}, at {host}");
        }
    }
    assert!(recovered > 0);
}
