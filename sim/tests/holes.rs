//! Records that no voter has any more hold up no member, and cost it no others.

use std::time::Duration;

use net_proto::storage::StoreOp;
use net_sdk::fold::Fold;
use net_sdk::log::{Entry, LogError, ReplicaFailure, Start};
use net_sim::LinkConfig;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, Tally};
use crate::common::{MS, secs};
use crate::mended::{LOG, SNAPSHOTS, read, write};

pub fn put(all: &mut Machines, host: u32, text: &'static str) -> u64 {
    let log = all.log(host);
    all.on(host, async move { log.append(text).expect("room").await.expect("it is committed") })
}

/// Turns over a bit of each place where a file of the machine has these bytes.
pub fn damage(all: &mut Machines, host: u32, sought: &[u8]) {
    let (disk, mut count) = (all.world.disk(host, LOG), 0);
    for file in disk.names().into_iter().filter(|it| it.starts_with('0')) {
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
    disk.names()
        .iter()
        .filter_map(|file| disk.content(file))
        .any(|bytes| bytes.windows(5).any(|it| it == b"\0hole"))
}

pub fn restart_damaged(all: &mut Machines, host: u32, texts: &[&str]) {
    all.crash(host);
    texts.iter().for_each(|text| damage(all, host, text.as_bytes()));
    all.start(host);
    all.open([host], |log| log);
    all.log(host);
}

pub fn members(all: &mut Machines, host: u32, voters: &[u32]) {
    let (log, voters) = (all.log(host), Vec::from_iter(voters.iter().copied().map(id)));
    all.on(host, async move { log.members(voters).await.expect("they vote") });
}

pub fn elect(all: &mut Machines, host: u32) {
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
    let newest = id(3).0;
    for host in [0, 1, 3] {
        all.crash(host);
        let disk = all.world.disk(host, LOG);
        let [file] = Vec::from_iter(disk.names().into_iter().filter(|it| it.starts_with('0')))
            .try_into()
            .expect("one");
        let mut bytes = disk.content(&file).expect("a file");
        let end = bytes.windows(16).position(|it| it == b"behind the lists").expect("it has the record");
        while let Some(at) = bytes[..end].windows(32).position(|it| it == newest) {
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
fn the_only_voter_is_opened_or_recovered_wherever_a_bit_of_its_founding_has_turned() {
    let mut recovered = 0;
    for at in (0..2_600).step_by(97) {
        let mut all = Machines::new(&[""; 2]);
        all.open([0], |log| log.voters([id(0)]));
        let mut written = write(&mut all, 0, 10);
        all.crash(0);
        let disk = all.world.disk(0, LOG);
        let file = disk.names().into_iter().min().expect("it has records");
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

#[test]
fn a_recovery_without_the_mark_keeps_the_records_before_a_gap() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..2, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open([2], |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    let had = write(&mut all, 2, 50);
    all.crash(2);
    write(&mut all, 0, 100);
    all.start(2);
    all.open([2], |log| log);
    write(&mut all, 2, 5);
    assert!(read(&mut all, 2, &had).starts_with(&had));
    (0..3).for_each(|host| all.crash(host));
    let disk = all.world.disk(2, LOG);
    let before = Vec::from_iter(disk.names().into_iter().filter(|it| it.starts_with('0')));
    let mut bytes = disk.content(&before[1]).unwrap();
    bytes[..4096].fill(0);
    disk.put(&before[1], &bytes);
    all.start(0);
    all.start(2);
    let node = all.node(2);
    all.on(2, async move {
        let opened = node.log("orders").open().await.map(drop);
        assert!(matches!(opened, Err(LogError::Replica { why: ReplicaFailure::Damaged, .. })), "{opened:?}");
        node.log("orders").recover().await.expect("it is recovered").close().await;
    });
    all.open([2], |log| log);
    write(&mut all, 2, 1);
    let found = read(&mut all, 2, &had).iter().filter(|it| had.contains(it)).count();
    assert_eq!(found, 50);
}

/// A state of 2 MiB.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Big(u64, String);

impl Fold for Big {
    type Record = u64;
    const NAME: &'static str = "big";
    const VERSION: u8 = 1;
    fn apply(&mut self, _: u64, _: Duration, _: u64) -> Result<(), String> {
        self.0 += 1;
        if self.1.is_empty() {
            self.1 = "x".repeat(2 << 20);
        }
        Ok(())
    }
    fn decode(_: &[u8]) -> Result<u64, String> {
        Ok(1)
    }
}

#[test]
fn a_member_behind_a_hole_gets_its_vote_only_when_it_has_the_snapshots() {
    let mut all = Machines::new(&[""; 2]);
    let keep = 16 * KEEP;
    all.open([1], |log| log.voters([id(1)]).keep(keep));
    let log = all.log(1);
    let _big = all.on(1, async move { log.fold::<Big>().await.expect("it opens") });
    write(&mut all, 1, 3);
    put(&mut all, 1, "the first");
    write(&mut all, 1, 160);
    all.crash(1);
    damage(&mut all, 1, b"the first");
    all.start(1);
    all.open([1], |log| log.keep(keep));
    let log = all.log(1);
    let count =
        all.on(1, async move { log.fold::<Big>().await.unwrap().through(log.last()).await.unwrap().0 });
    assert_eq!(count, 164, "the old voter has its state");

    all.world.set_links(
        0,
        1,
        &LinkConfig { rate: Some(8_000_000), queue: 64 << 10, ..LinkConfig::delay(10 * MS) },
    );
    all.open([0], |log| log.voters([id(1)]).keep(keep));
    members(&mut all, 1, &[0]);
    assert!(has_hole(&all, 0));
    // `members` has said `Ok`: the old machine is taken away.
    all.crash(1);
    let log = all.log(0);
    let count = all.on(0, async move {
        let big = log.fold::<Big>().await.map_err(|why| why.to_string())?;
        big.through(log.latest().await.unwrap()).await.map(|it| it.0).map_err(|why| why.to_string())
    });
    assert_eq!(count, Ok(164));
}

#[test]
fn a_new_channel_opens_on_a_log_with_a_lost_record() {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.voters([0, 1, 2].map(id)));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    put(&mut all, 0, "the first");
    write(&mut all, 0, 100);
    elect(&mut all, 1);
    restart_damaged(&mut all, 0, &["the first"]);
    let opening = all.node(0).channel("plant/*").on(&all.log(0));
    let opened = all.on(0, async { opening.open().await.map(drop) });
    assert_eq!(opened, Ok(()));
}

#[test]
fn the_lead_rests_while_a_learner_waits_for_a_voter_that_is_away() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    put(&mut all, 0, "the first");
    write(&mut all, 0, 1);
    all.crash(2);
    (0..2).for_each(|host| restart_damaged(&mut all, host, &["the first"]));
    elect(&mut all, 1);
    let term = all.status(1).term;
    all.open([3], |log| log.learner());
    all.run_for(secs(600));
    assert_eq!(all.status(1).term - term, 0, "elections in ten minutes");
}

#[test]
fn a_hole_gives_way_to_a_record_that_a_member_has() {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.voters([id(0)]));
    all.open([1], |log| log.learner());
    all.log(1);
    let written = [put(&mut all, 0, "the first"), write(&mut all, 0, 1)[0]];
    all.crash(1);
    restart_damaged(&mut all, 0, &["the first"]);
    all.open([2], |log| log.voters([id(0)]));
    all.log(2);
    all.start(1);
    all.open([1], |log| log.voters([id(0)]));
    members(&mut all, 0, &[0, 1, 2]);
    all.run_for(secs(5));
    let found = [0, 1, 2].map(|host| read(&mut all, host, &written) == written);
    assert_eq!(found, [true; 3], "two voters of three have it");
}

#[test]
fn a_new_member_is_sure_of_what_it_appends_while_it_catches_up() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]));
    write(&mut all, 0, 300);
    put(&mut all, 0, "the first");
    write(&mut all, 0, 600);
    damage(&mut all, 0, b"the first");
    all.world.set_links(0, 1, &LinkConfig { rate: Some(20_000_000), ..LinkConfig::delay(10 * MS) });
    all.open([1], |log| log.learner());
    let log = all.log(1);
    assert_eq!(all.on(1, async move { log.append("new").unwrap().await.map(drop) }), Ok(()));
}

#[test]
fn a_leader_that_cannot_give_a_record_hands_over_to_the_voter_that_has_trimmed_it() {
    let mut all = Machines::apart(&[""; 5], |a, b| if a == 2 || b == 2 { 3 * MS } else { MS });
    let voters = [0, 1, 2, 3].map(id);
    all.open(0..2, |log| log.voters(voters));
    all.open(2..4, |log| log.voters(voters).keep(KEEP));
    put(&mut all, 0, "the first");
    write(&mut all, 0, 100);
    (0..2).for_each(|host| restart_damaged(&mut all, host, &["the first"]));
    elect(&mut all, 0);
    all.crash(3);
    all.open([4], |log| log.learner().keep(KEEP));
    all.append(4);
    assert!(!has_hole(&all, 4), "the voter that is away may have the record");
}

#[test]
fn a_copy_that_is_recovered_behind_a_hole_passes_on_no_list_of_the_old_log() {
    let mut all = Machines::new(&[""; 4]);
    all.open([1], |log| log.voters([id(1)]));
    put(&mut all, 1, "the first");
    write(&mut all, 1, 600);
    restart_damaged(&mut all, 1, &["the first"]);
    all.world.set_links(0, 1, &LinkConfig { rate: Some(8_000_000), ..LinkConfig::delay(10 * MS) });
    all.open([3], |log| log.learner());
    all.log(3);
    all.crash(3);
    // So long that learner might still bring the record.
    all.run_for(secs(10));
    all.open([0], |log| log.voters([id(1)]));
    all.run_for(2_500 * MS);
    all.crash(1);
    all.run_for(secs(5));
    let node = all.node(2);
    let status =
        all.on(2, async move { node.connect(id(0)).await.unwrap().log("orders").recover().await.unwrap() });
    assert!(has_hole(&all, 0) && status.committed < 600, "it had not caught up");
    all.open([2], |log| log.voters([id(0)]));
    members(&mut all, 0, &[0, 2]);
    all.append(2);
    assert_eq!(all.status(2).voters().count(), 2);
}

fn files(all: &Machines, host: u32) -> Vec<String> {
    let mut files = all.world.disk(host, LOG).names();
    files.retain(|it| it.starts_with('0'));
    files.sort();
    files
}

fn slow(all: &mut Machines, a: u32, b: u32) {
    all.world.set_links(a, b, &LinkConfig { rate: Some(20_000_000), ..LinkConfig::delay(10 * MS) });
}

/// It would number the events that are left otherwise than the voter.
#[test]
fn a_member_that_lags_does_not_take_a_name_for_a_new_one_if_an_event_is_lost() {
    for is_slow in [false, true] {
        let mut all = Machines::new(&[""; 2]);
        all.open([0], |log| log.voters([id(0)]));
        all.open([1], |log| log.learner());
        write(&mut all, 1, 1);
        all.crash(1);
        write(&mut all, 0, 300);
        let opening = all.node(0).channel("plant/*").on(&all.log(0));
        // It is closed again: else the voter would give what it has of it.
        all.on(0, async {
            let plant = opening.open().await.unwrap();
            for text in ["one", "the second", "three", "four"] {
                plant.publish("plant/7", text).unwrap();
                plant.stored().await.unwrap();
            }
        });
        // It has them only on its disk from now on.
        write(&mut all, 0, 600);
        damage(&mut all, 0, b"the second");

        if is_slow {
            slow(&mut all, 0, 1);
        }
        all.start(1);
        all.open([1], |log| log.learner());
        let opening = all.node(1).channel("plant/*").on(&all.log(1));
        assert!(all.on(1, async { opening.open().await.is_err() }));
    }
}

fn snapshot_at(all: &Machines, host: u32) -> u64 {
    let through = |file: String| u64::from_str_radix(file.split('.').nth(2)?, 16).ok();
    all.world.disk(host, SNAPSHOTS).names().into_iter().filter_map(through).max().unwrap_or(0)
}

#[test]
fn a_fold_on_an_archive_that_catches_up_gets_the_snapshot_with_a_record_that_is_lost() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]).keep(64 * KEEP));
    all.open([1], |log| log.learner());
    all.log(1);
    let log = all.log(0);
    let count = all.on(0, async move { log.fold::<Tally<true>>().await.expect("it opens") });
    // The fold is closed once, so its snapshots do not end where the files do.
    write(&mut all, 0, 100);
    all.on(0, async move { drop(count) });
    all.run_for(secs(2));
    let log = all.log(0);
    let _count = all.on(0, async move { log.fold::<Tally<true>>().await.expect("it opens") });
    let add = |all: &mut Machines, text: String, size| {
        let (log, mut record) = (all.log(0), text.into_bytes());
        record.resize(size, 7);
        let at = all.on(0, async move { log.append(record).unwrap().await.unwrap() });
        all.run_for(20 * MS);
        at
    };
    // Until the voter has ended a file with a record that no snapshot has yet.
    let (mut total, mut last) = (100, 0);
    let (lost, file) = loop {
        let before = files(&all, 0);
        let at = add(&mut all, format!("rec-{total:06}"), 30_000);
        total += 1;
        all.run_for(if files(&all, 0).last() != before.last() { secs(2) } else { MS });
        if files(&all, 0).last() != before.last() && snapshot_at(&all, 1) < last - 1 {
            break (format!("rec-{:06}", total - 3), before.last().unwrap().clone());
        }
        last = at;
    };
    all.crash(1);
    damage(&mut all, 1, lost.as_bytes());
    while files(&all, 0).contains(&file) {
        let log = all.log(0);
        all.on(0, async move { log.append([7; 60_000]).unwrap().await.unwrap() });
        total += 1;
    }
    slow(&mut all, 0, 1);
    all.start(1);
    all.open([1], |log| log.learner());
    let log = all.log(1);
    let count = all.on(1, async move {
        let count = log.fold::<Tally<true>>().await.map_err(|why| why.to_string())?;
        count.through(log.latest().await.unwrap()).await.map(|it| it.0).map_err(|why| why.to_string())
    });
    assert_eq!(count, Ok(total));
}

#[test]
fn a_leader_that_has_handed_over_stops_looking_for_the_record() {
    let mut all = Machines::new(&[""; 4]);
    let voters = [0, 1, 2].map(id);
    all.open([0], |log| log.voters(voters));
    all.open(1..3, |log| log.voters(voters).keep(KEEP));
    put(&mut all, 0, "the first");
    write(&mut all, 0, 100);
    restart_damaged(&mut all, 0, &["the first"]);
    elect(&mut all, 0);
    all.crash(2);
    all.open([3], |log| log.learner().keep(KEEP));
    all.append(3);
    all.run_for(secs(120));
    assert_eq!(all.status(0).leader, Some(id(1)));
    let before = [0, 1].map(|host| all.world.disk_operations(host));
    all.run_for(secs(60));
    let operations = [0, 1].map(|host| all.world.disk_operations(host) - before[host as usize]);
    assert_eq!(operations, [0, 0], "in a minute of rest");
}

#[test]
fn two_voters_that_wait_at_neighbouring_records_get_past_them() {
    let mut all = Machines::new(&[""; 3]);
    let voters = [0, 1, 2].map(id);
    all.open(0..3, |log| log.voters(voters));
    elect(&mut all, 0);
    write(&mut all, 0, 3);
    put(&mut all, 2, "the first");
    // Without a rest its disk does not say that this is committed.
    all.crash(2);
    put(&mut all, 0, "the second");
    write(&mut all, 0, 600);
    all.crash(1);
    let disk = all.world.disk(1, LOG);
    disk.names().into_iter().for_each(|file| _ = disk.hold().run(StoreOp::Remove { file }));
    ["the first", "the second"].into_iter().for_each(|text| damage(&mut all, 0, text.as_bytes()));
    (1..3).for_each(|host| all.start(host));
    all.open(1..3, |log| log.voters(voters));
    all.append(0);
}

/// Its files are half as long as the one that the other voter has lost.
#[test]
fn a_voter_whose_file_is_removed_while_it_runs_still_gives_the_records_of_the_next_one() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([0, 1].map(id)).keep(16 * KEEP));
    all.open([1], |log| log.voters([0, 1].map(id)).keep(8 * KEEP));
    let written = write(&mut all, 0, 200);
    all.crash(0);
    for host in 0..2 {
        let file = files(&all, host).remove(0);
        all.world.disk(host, LOG).hold().run(StoreOp::Remove { file }).expect("it is there");
    }
    all.start(0);
    all.open([0], |log| log.keep(16 * KEEP));
    let found = read(&mut all, 0, &written);
    assert!(!found.contains(&written[0]) && found.ends_with(&written[70..]), "{found:?}");
}

/// All have forgotten in which term it was written.
#[test]
fn a_record_that_was_lost_thousands_of_terms_ago_costs_a_new_member_no_other() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..2, |log| log.voters((0..2).map(id)));
    let log = all.log(0);
    for round in 0..22 {
        let log = log.clone();
        all.on(0, async move {
            log.append(format!("order {round:02}")).unwrap().await.unwrap();
            for term in 0..100 {
                log.elect(id(term % 2)).await.unwrap();
            }
        });
    }
    members(&mut all, 0, &[0]);
    all.run_for(secs(2));
    all.crash(1);
    restart_damaged(&mut all, 0, &["order 00"]);
    all.open([2], |log| log.existing());
    members(&mut all, 0, &[2]);
    let log = all.log(2);
    let found = all.on(2, async move {
        let (last, mut tail, mut found) = (log.latest().await.unwrap(), log.tail(Start::At(1)), 0);
        loop {
            if let Entry::Record(record) = tail.next().await.unwrap() {
                found += 1;
                if record.position == last {
                    return found;
                }
            }
        }
    });
    assert_eq!(found, 21);
}
