//! What only some disks still have gets to the others, or somebody hears that it has not.

use std::time::Duration;

use net_sdk::fold::Fold;
use net_sdk::log::{Entry, Gone, Start};
use net_sdk::{ReplicatedLogBuilder, rt};
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD, Tally};
use crate::common::{MS, secs};
use crate::holes::{damage, elect, members, put, restart_damaged};
use crate::mended::{LOG, SNAPSHOTS, read};
use crate::neighbours::write;

fn restart(all: &mut Machines, host: u32, keep: u64) {
    all.crash(host);
    all.start(host);
    all.open([host], |log| log.keep(keep));
}

/// Opens the state, and says how many records it has.
fn count(all: &mut Machines, host: u32) -> u64 {
    let log = all.log(host);
    all.on(host, async move {
        let state = log.fold::<Tally<false>>().await.unwrap();
        state.through(log.latest().await.unwrap()).await.unwrap().0
    })
}

/// Voter 0 leads and trims, and voter 1 keeps all of 100 records. That has lost the fourth one, or the last one that the leader lacks.
fn damaged_archive(is_last: bool) -> (Machines, Vec<u64>) {
    let mut all = Machines::new(&[""; 4]);
    all.open([0], |log| log.voters([id(0), id(1)]).keep(KEEP));
    all.open([1], |log| log.voters([id(0), id(1)]));
    elect(&mut all, 0);
    let log = all.log(0);
    let positions = all.on(0, async move {
        let (state, mut positions) = (log.fold::<Tally<false>>().await.unwrap(), Vec::new());
        for n in 0..100 {
            positions.push(log.append(format!("{:<8000}", format!("order {n:02}"))).unwrap().await.unwrap());
        }
        state.close().await;
        positions
    });
    all.run_for(secs(3));
    let oldest = all.world.disk(0, LOG).names().into_iter().filter(|it| it.starts_with('0')).min().unwrap();
    let first = u64::from_str_radix(oldest.split(['-', '.']).nth(1).unwrap(), 16).unwrap();
    let lost = if is_last { positions.partition_point(|it| *it < first) - 1 } else { 3 };
    all.crash(1);
    damage(&mut all, 1, format!("order {lost:02}").as_bytes());
    all.start(1);
    all.open([1], |log| log);
    all.log(1);
    (all, positions)
}

#[test]
fn an_archive_that_lacks_a_record_passes_all_others_on_to_the_next_one() {
    for is_last in [false, true] {
        let (mut all, positions) = damaged_archive(is_last);
        all.open([2], ReplicatedLogBuilder::existing);
        members(&mut all, 0, &[0, 2]);
        all.crash(1);
        all.open([3], ReplicatedLogBuilder::existing);
        assert_eq!(read(&mut all, 3, &positions).len(), 99);
    }
}

#[test]
fn a_new_archive_waits_for_an_old_one_that_restarts_behind_its_damage() {
    let (mut all, positions) = damaged_archive(false);
    all.world.disk(2, SNAPSHOTS).worsen(0, &DiskFault::Slow(300 * MS));
    all.open([2], ReplicatedLogBuilder::existing);
    all.run_for(secs(1));
    all.crash(1);
    all.run_for(secs(25));
    restart(&mut all, 1, u64::MAX);
    assert_eq!(read(&mut all, 2, &positions).len(), 99);
}

/// A state that can miss damaged records would go on without it.
#[test]
fn a_new_archive_calls_no_record_damaged_that_a_voter_has_which_is_away() {
    let mut all = Machines::new(&[""; 4]);
    all.open([0], |log| log.voters((0..3).map(id)).keep(KEEP));
    all.open(1..3, |log| log.voters((0..3).map(id)));
    elect(&mut all, 0);
    // Else the commit that is damaged may have the vote, too.
    all.run_for(secs(1));
    let position = put(&mut all, 0, "rare");
    write(&mut all, 100, MS);
    all.run_for(secs(2));
    all.crash(2);
    restart_damaged(&mut all, 1, &["rare"]);
    all.open([3], ReplicatedLogBuilder::existing);
    let log = all.log(3);
    let entry = all.on(3, async move { log.tail(Start::At(position)).next().await.unwrap() });
    assert!(matches!(entry, Entry::Lost { why: Gone::Expired, .. }), "{entry:?}");
}

#[test]
fn a_voter_that_has_not_come_so_far_does_not_stand_in_for_the_first_snapshot_of_a_state() {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.voters((0..3).map(id)));
    all.open(1..3, |log| log.voters((0..3).map(id)).keep(KEEP));
    elect(&mut all, 0);
    all.world.disk(2, LOG).worsen(0, &DiskFault::Full);
    write(&mut all, 200, MS);
    restart(&mut all, 1, KEEP);
    (0..3).for_each(|host| all.world.disk(host, SNAPSHOTS).worsen(0, &DiskFault::Slow(100 * MS)));
    all.log(1);
    let log = all.log(0);
    let _state = all.on(0, async move { log.fold::<Tally<false>>().await.unwrap() });
    all.crash(0);
    all.world.disk(2, LOG).mend(0);
    assert_eq!(count(&mut all, 1), 200);
}

#[test]
fn a_state_that_was_forgotten_opens_only_with_a_snapshot_of_what_it_found_in_memory() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters((0..3).map(id)).keep(KEEP));
    let log = all.log(0);
    let state = all.on(0, async move { log.fold::<Tally<false>>().await.unwrap() });
    write(&mut all, 100, MS);
    let log = all.log(0);
    let _state = all.on(0, async move {
        state.close().await;
        rt::sleep(secs(2)).await;
        log.forget_fold(Tally::<false>::NAME).await.unwrap();
        rt::sleep(secs(2)).await;
        log.fold::<Tally<false>>().await.unwrap()
    });
    all.crash(0);
    (1..3).for_each(|host| restart(&mut all, host, KEEP));
    assert_eq!(count(&mut all, 1), 100);
}

/// It makes a last snapshot as it ends.
#[test]
fn a_state_whose_first_opening_is_given_up_can_be_forgotten_at_once() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]).keep(1 << 30));
    write(&mut all, 500, MS);
    restart(&mut all, 0, 1 << 30);
    let log = all.log(0);
    all.world.disk(0, LOG).worsen(0, &DiskFault::Slow(secs(1)));
    all.on(0, async move {
        assert!(rt::timeout(2_500 * MS, log.fold::<Tally<false>>()).await.is_err());
        log.forget_fold(Tally::<false>::NAME).await.unwrap();
    });
    all.run_for(secs(10));
    assert_eq!(all.status(0).folds, [""; 0]);
}

/// Voter 2 has missed more than the others have in memory. One read for it never ends at voter 0, which is preferred.
fn hung_read() -> Machines {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters((0..3).map(id)).keep(32 << 20));
    elect(&mut all, 0);
    all.append(2);
    all.crash(2);
    let log = all.log(0);
    all.on(0, async move {
        log.prefer(id(0)).await.unwrap();
        for _ in 0..10 {
            log.append(vec![7; 1_000_000]).unwrap().await.unwrap();
        }
    });
    all.run_for(secs(5));
    all.world.disk(0, LOG).delay_next(secs(36_000));
    restart(&mut all, 2, 32 << 20);
    all.append(2);
    all
}

#[test]
fn the_lead_does_not_return_to_a_voter_whose_read_hangs_and_that_can_lead_if_it_has_to() {
    let mut all = hung_read();
    let term = all.status(2).term;
    all.run_for(secs(30));
    assert_eq!((all.status(2).term, all.status(2).stall()), (term, None));
    // The third voter lacks a record, and so cannot win.
    all.world.partition(&[2], &[0, 1], true);
    all.run_for(secs(3));
    all.append(0);
    all.crash(1);
    all.world.partition(&[2], &[0, 1], false);
    all.append(2);
    assert_eq!(all.status(2).leader, Some(id(0)));
}

#[test]
fn a_read_does_not_count_as_hung_on_a_disk_that_is_known_to_be_slow() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters((0..3).map(id)));
    all.append(0);
    (0..3).for_each(|host| restart(&mut all, host, u64::MAX));
    for millis in [300, 1_000, 3_000, 7_000] {
        (0..3).for_each(|host| all.world.disk(host, LOG).worsen(0, &DiskFault::Slow(millis * MS)));
        all.append(0);
    }
    all.run_for(secs(60));
    let term = all.status(0).term;
    all.open([3], ReplicatedLogBuilder::learner);
    all.log(3);
    all.run_for(secs(60));
    assert_eq!(all.status(0).term, term);
}

#[test]
fn a_member_that_has_got_its_damaged_record_elsewhere_is_not_starved_by_the_read_that_hangs_at_the_leader() {
    let mut all = Machines::new(&[""; 3]);
    let how = |log: ReplicatedLogBuilder| log.voters([id(0)]).keep(4 << 20);
    all.open(0..3, how);
    (0..3).for_each(|host| _ = all.log(host));
    let position = put(&mut all, 0, "the first");
    write(&mut all, 200, MS);
    all.crash(1);
    damage(&mut all, 1, b"the first");
    all.start(1);
    all.open([1], how);
    let log = all.log(1);
    all.run_for(secs(5));
    // So it asks the leader first.
    all.world.partition(&[1], &[2], true);
    all.run_for(secs(3));
    all.world.disk(0, LOG).delay_next(secs(36_000));
    let reader = all.begin(1, async move { log.tail(Start::At(position)).next().await });
    all.run_for(secs(1));
    all.world.partition(&[1], &[2], false);
    assert!(matches!(all.end(&reader), Ok(Entry::Record(_))));
    all.run_for(secs(30));
    assert_eq!(all.status(1).stall(), None);
}

#[test]
fn a_voter_that_died_while_it_opened_a_name_does_not_make_members_fail() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters((0..3).map(id)).keep(KEEP));
    elect(&mut all, 0);
    write(&mut all, 100, MS);
    let (mesh, log, disk) = (all.node(2), all.log(2), all.world.disk(2, SNAPSHOTS));
    let _opening = all.begin(2, async move { mesh.channel("plant").on(&log).open().await });
    let has_snapshot = |_: &_| disk.find_synced(|name, _| name.contains(".01-").then_some(())).is_some();
    all.world.eventually(secs(5), "the name has its first snapshot", has_snapshot).unwrap();
    all.run_for(MS);
    all.crash(2);
    all.run_for(secs(40));
    write(&mut all, 100, MS);
    all.open([3], |log| log.keep(KEEP));
    all.log(3);
    members(&mut all, 0, &[0, 1, 2, 3]);
}

/// Voters 0 and 3 trim, and 0 leads. Voter 1 keeps all of so many records.
fn one_archive(records: u32, delay: fn(u32, u32) -> Duration) -> Machines {
    let (mut all, voters) = (Machines::apart(&[""; 5], delay), [0, 1, 3].map(id));
    all.open([0, 3], |log| log.voters(voters).keep(KEEP));
    all.open([1], |log| log.voters(voters));
    elect(&mut all, 0);
    write(&mut all, records, MS);
    all.run_for(secs(2));
    all
}

/// Whether `members` at this machine says that the old archive has more than the new one.
fn misses_archive(all: &mut Machines, host: u32) -> bool {
    let log = all.log(host);
    let result = all.on(host, async move { log.members([0, 2, 3].map(id)).await });
    result.is_err_and(|why| why.to_string().contains(&id(1).to_string()))
}

#[test]
fn members_fails_if_the_new_archive_has_the_first_records_and_the_last_but_not_all_between() {
    let mut all = one_archive(600, |_, _| MS);
    let disk = all.world.disk(2, LOG);
    disk.worsen(0, &DiskFault::Slow(100 * MS));
    // Else it would have all of them in memory before the first one is written.
    all.world.disk(1, LOG).worsen(0, &DiskFault::Slow(secs(1)));
    all.open([2], ReplicatedLogBuilder::existing);
    let has_record = |_: &str, bytes: &[u8]| bytes.windows(64).any(|it| it == &RECORD[..64]).then_some(());
    all.world.eventually(secs(30), "it has some", |_| disk.find_synced(has_record).is_some()).unwrap();
    all.crash(1);
    [1, 2].into_iter().for_each(|host| all.world.disk(host, LOG).mend(0));
    all.run_for(secs(80));
    // So both have the same last gap.
    write(&mut all, 100, MS);
    all.start(1);
    all.open([1], ReplicatedLogBuilder::existing);
    all.log(1);
    assert!(misses_archive(&mut all, 0));
}

#[test]
fn members_compares_the_archives_also_at_a_member_that_has_just_started_and_while_the_new_one_is_away() {
    let mut all =
        one_archive(100, |a, b| if [a, b].iter().any(|it| [1, 2].contains(it)) { 40 * MS } else { MS });
    all.crash(1);
    all.open([2], ReplicatedLogBuilder::existing);
    all.log(2);
    all.start(1);
    all.open([1], ReplicatedLogBuilder::existing);
    all.log(1);
    assert!(misses_archive(&mut all, 3));
    for (host, keep) in [(3, KEEP), (1, u64::MAX)] {
        restart(&mut all, host, keep);
        assert!(misses_archive(&mut all, host));
    }
    all.crash(2);
    all.run_for(secs(40));
    assert!(misses_archive(&mut all, 0), "the new archive is away");
}

#[test]
fn a_member_that_has_no_records_yet_is_no_archive() {
    let mut all = Machines::new(&[""; 5]);
    all.open(0..3, |log| log.voters((0..3).map(id)).keep(KEEP));
    elect(&mut all, 0);
    let log = all.log(0);
    let _state = all.on(0, async move { log.fold::<Tally<false>>().await.unwrap() });
    write(&mut all, 100, MS);
    all.run_for(secs(2));
    all.open([3], ReplicatedLogBuilder::existing);
    members(&mut all, 0, &[0, 1, 3]);
    all.world.disk(4, SNAPSHOTS).worsen(0, &DiskFault::Slow(secs(3)));
    all.open([4], ReplicatedLogBuilder::existing);
    all.run_for(secs(7));
    members(&mut all, 0, &[0, 2, 3]);
}
