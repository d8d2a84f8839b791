//! A copy has lost records, and not every member can give them back.

use std::collections::BTreeSet;
use std::ops::Range;

use net_proto::storage::{StoreOp, Stored};
use net_sdk::db::NetDb;
use net_sdk::log::{Entry, LogError, ReplicaFailure, Start};
use net_sim::LinkConfig;
use net_sim::disk::Disk;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD, Tally};
use crate::common::{MS, secs};

pub const LOG: &str = "node/net-logs/orders";
pub const SNAPSHOTS: &str = "node/net-logs/orders/snapshots";

/// The positions of so many new records.
pub fn write(all: &mut Machines, host: u32, records: usize) -> Vec<u64> {
    let log = all.log(host);
    let positions = all.on(host, async move {
        let mut positions = Vec::new();
        for _ in 0..records {
            positions.push(log.append(RECORD).expect("room").await.expect("it is committed"));
        }
        positions
    });
    all.run_for(secs(2));
    positions
}

/// Which of these records a reader on this machine gets.
pub fn read(all: &mut Machines, host: u32, positions: &[u64]) -> Vec<u64> {
    let (log, first, last) = (all.log(host), positions[0], positions[positions.len() - 1]);
    all.on(host, async move {
        let (mut tail, mut next, mut found) = (log.tail(Start::At(first)), first, Vec::new());
        while next <= last {
            next = match tail.next().await.expect("it is open") {
                Entry::Record(it) => {
                    found.push(it.position);
                    it.position + 1
                }
                Entry::Lost { positions, .. } => positions.end,
            };
        }
        found
    })
}

/// The machine starts again without these of its files.
pub fn lose(all: &mut Machines, host: u32, lost: Range<usize>, keep: u64) {
    all.crash(host);
    let disk = all.world.disk(host, LOG);
    let Ok(Stored::Names(mut names)) = disk.hold().run(StoreOp::List) else { panic!("it has names") };
    names.retain(|it| it.starts_with('0'));
    names.sort();
    assert!(lost.end < names.len(), "the newest one stays");
    for file in names.drain(lost) {
        disk.hold().run(StoreOp::Remove { file }).expect("it is there");
    }
    all.start(host);
    all.open([host], |log| log.keep(keep));
    all.log(host);
}

#[test]
fn a_reader_gets_those_of_the_damaged_records_that_the_others_have_not_trimmed() {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.voters([0, 1, 2].map(id)).keep(8 * KEEP));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    let written = write(&mut all, 0, 135);
    lose(&mut all, 0, 1..2, 8 * KEEP);
    // Else it reads from its memory.
    lose(&mut all, 1, 0..0, KEEP);
    let theirs = read(&mut all, 1, &written);
    let own = read(&mut all, 0, &written);
    assert!(own.len() < written.len(), "some are nowhere any more");
    assert!(own.ends_with(&theirs), "{own:?} lacks some of {theirs:?}");
    // What it has fetched stays when they trim on.
    write(&mut all, 0, 50);
    assert_eq!(read(&mut all, 0, &written), own);
}

#[test]
fn damaged_records_come_from_the_nearer_member() {
    for far in [1, 2] {
        let mut all = Machines::new(&[""; 3]);
        all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(8 * KEEP));
        let written = write(&mut all, 0, 135);
        let had = read(&mut all, 0, &written);
        all.world.set_links(0, far, &LinkConfig { rate: Some(500_000), ..LinkConfig::delay(20 * MS) });
        all.world.set_links(1, 2, &LinkConfig::delay(20 * MS));
        lose(&mut all, 0, 1..2, 8 * KEEP);
        all.run_for(secs(5));
        let begin = all.world.now();
        assert_eq!(read(&mut all, 0, &had), had);
        assert!(all.world.now() - begin < secs(1), "{:?} if {far} is far", all.world.now() - begin);
    }
}

#[test]
fn a_member_that_keeps_everything_loses_none_of_its_records_when_it_has_missed_others() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..2, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open([2], |log| log.voters([0, 1, 2].map(id)));
    let (mut had, mut written) = (Vec::new(), Vec::new());
    for _ in 0..2 {
        had.extend(write(&mut all, 2, 10));
        let (log, leader) = (all.log(2), all.log(2));
        all.on(2, async move { log.elect(id(2)).await.expect("it leads") });
        all.append(2);
        written.push(leader.last());
        all.world.partition(&[2], &[0, 1], true);
        // Its file ends with these, and they are never committed.
        all.on(2, async move { drop(leader.append_all(&["cut off"; 3]).expect("room")) });
        written.extend(write(&mut all, 0, 60));
        all.world.partition(&[2], &[0, 1], false);
        all.run_for(secs(10));
    }
    had.extend(write(&mut all, 2, 1));
    let found = read(&mut all, 2, &had);
    assert!(had.iter().all(|it| found.contains(it)), "it had {had:?}, and has {found:?}");
    assert!(found.iter().all(|it| had.contains(it) || written.contains(it)), "{found:?}");
    assert!(!written.iter().all(|it| found.contains(it)), "it has missed some");

    // Damage before a gap costs only the record that it hits.
    all.crash(2);
    let disk = all.world.disk(2, LOG);
    let Ok(Stored::Names(names)) = disk.hold().run(StoreOp::List) else { panic!("it has names") };
    let oldest = names.iter().min().expect("it has files");
    let mut bytes = disk.content(oldest).expect("it is there");
    bytes[4 * RECORD.len()] ^= 1;
    disk.put(oldest, &bytes);
    all.start(2);
    all.open([2], |log| log);
    assert_eq!(read(&mut all, 2, &had).len(), found.len() - 1);

    let log = all.log(2);
    let first = had[9];
    all.on(2, async move {
        let mut tail = log.tail(Start::At(first));
        for is_lost in [false, false, true] {
            assert_eq!(
                matches!(tail.next().await, Ok(Entry::Lost { .. })),
                is_lost,
                "readers hear of the gap"
            );
        }
    });
}

#[test]
fn a_voter_gets_its_snapshot_while_its_program_fetches_as_many_files_as_it_may() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    let log = all.log(0);
    let _count = all.on(0, async move { log.fold::<Tally<false>>().await.expect("it opens") });
    all.append(2);
    all.crash(2);
    write(&mut all, 0, 80);

    // They wait for a machine that has nothing to do with the log.
    all.start(2);
    let node = all.node(2);
    let peer = all.on(2, async move { node.connect(id(3)).await.expect("it is there") });
    all.crash(3);
    let folder = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("waiting-fetches");
    std::fs::create_dir_all(&folder).expect("it can be made");
    let fetches: Vec<_> = (0..16)
        .map(|n| {
            let (node, from, blob) = (all.node(2), [peer.clone()], net_sdk::BlobId([n; 32]));
            let to = folder.join(n.to_string());
            all.begin(2, async move { node.fetch_file(blob, &from, to).await.map(drop) })
        })
        .collect();
    all.run_for(secs(1));
    fetches.iter().for_each(|it| assert!(it.lock().unwrap().is_none(), "it waits"));

    all.open([2], |log| log.keep(KEEP));
    all.crash(1);
    all.append(0);
}

#[test]
fn a_snapshot_that_is_fetched_again_after_a_failed_sync_is_durable() {
    let mut all = Machines::new(&[""; 2]);
    all.open(0..2, |log| log.voters([0, 1].map(id)).keep(KEEP));
    let log = all.log(0);
    let _fold = all.on(0, async move { log.fold::<Tally<false>>().await.expect("it opens") });
    let disk = all.world.disk(1, format!("{LOG}/snapshots"));
    for _ in 0..20 {
        disk.worsen(0, &DiskFault::Errors(200_000));
        write(&mut all, 0, 20);
        disk.mend(0);
        all.run_for(secs(3));
        for file in disk.names().into_iter().filter(|it| !it.ends_with(".part")) {
            let synced = disk.find_synced(|name, bytes| (name == file).then(|| bytes.to_vec()));
            assert!(synced == disk.content(&file), "a loss of power would damage {file}");
        }
    }
}

#[test]
fn members_whose_disks_hang_do_not_keep_a_copy_from_asking_the_others() {
    let mut all = Machines::new(&[""; 5]);
    // They are asked in this order.
    let mut hosts = [0, 1, 2, 3, 4];
    hosts.sort_by_key(|host| id(*host));
    let [first, second, _, _, damaged] = hosts;
    all.open(hosts, |log| log.voters(hosts.map(id)).keep(KEEP));
    let written = write(&mut all, damaged, 20);
    lose(&mut all, damaged, 1..2, KEEP);
    for host in [first, second] {
        all.world.disk(host, LOG).worsen(0, &DiskFault::Slow(secs(3_600)));
    }
    assert_eq!(read(&mut all, damaged, &written), written);
}

#[test]
fn a_voter_that_lags_gets_past_oldest_records_that_the_leader_has_lost_and_the_others_have_trimmed() {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.voters([0, 1, 2].map(id)).keep(8 * KEEP));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    write(&mut all, 2, 5);
    all.crash(2);
    write(&mut all, 0, 100);
    lose(&mut all, 0, 0..1, 8 * KEEP);
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    all.start(2);
    all.open([2], |log| log.keep(KEEP));
    all.run_for(secs(20));
    // The two that are left are a majority.
    all.crash(1);
    all.append(0);
    all.append(2);
}

#[test]
fn a_voter_that_lags_gets_past_a_damaged_record_that_only_the_leader_has_kept() {
    for keep in [Some(KEEP), None] {
        let mut all = Machines::new(&[""; 3]);
        let limited = |log: net_sdk::ReplicatedLogBuilder| keep.iter().fold(log, |log, keep| log.keep(*keep));
        all.open([0], |log| log.voters([0, 1, 2].map(id)));
        all.open([1], |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
        all.open([2], |log| limited(log.voters([0, 1, 2].map(id))));
        let log = all.log(1);
        let _count = all.on(1, async move { log.fold::<Tally<false>>().await.expect("it opens") });
        write(&mut all, 2, 5);
        all.crash(2);
        let mut written = write(&mut all, 0, 10);
        let log = all.log(0);
        all.on(0, async move { log.append("only here").expect("room").await.expect("it is committed") });
        written.extend(write(&mut all, 0, 100));
        all.crash(0);
        let disk = all.world.disk(0, LOG);
        let file = disk.names().into_iter().min().expect("it has records");
        let mut bytes = disk.content(&file).expect("a file");
        let at = bytes.windows(9).position(|it| it == b"only here").expect("it has the record");
        bytes[at] ^= 1;
        disk.put(&file, &bytes);
        all.start(0);
        all.open([0], |log| log);
        let log = all.log(0);
        all.on(0, async move { log.elect(id(0)).await.expect("it leads") });

        all.start(2);
        all.open([2], limited);
        all.run_for(secs(20));
        // The two that are left are a majority.
        all.crash(1);
        all.append(2);
        let log = all.log(2);
        let count = all.on(2, async move {
            let count = log.fold::<Tally<false>>().await.expect("it opens");
            count.through(log.last()).await.expect("it has all").0
        });
        assert_eq!(count, 117);
        all.start(1);
        all.open([1], |log| log.keep(KEEP));
        for host in [0].into_iter().chain(keep.is_none().then_some(2)) {
            assert_eq!(read(&mut all, host, &written), written, "only that record is lost");
        }
    }
}

#[test]
fn a_backup_of_the_only_voter_is_restored_when_the_voters_that_came_later_are_in_reach() {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.voters([id(0)]));
    write(&mut all, 0, 1);
    let disk = all.world.disk(0, LOG);
    let backup: Vec<_> =
        disk.names().into_iter().map(|it| (disk.content(&it).expect("a file"), it)).collect();
    all.open(1..3, |log| log.voters([id(0)]));
    let log = all.log(0);
    all.on(0, async move { log.members([0, 1, 2].map(id)).await.expect("they vote") });
    all.crash(0);
    let later = write(&mut all, 1, 1)[0];
    backup.iter().for_each(|(bytes, name)| disk.put(name, bytes));
    all.start(0);

    all.world.partition(&[0], &[1, 2], true);
    let builder = all.node(0).log("orders");
    let refused = all.on(0, async move { builder.restore().await.map(drop) });
    assert!(matches!(refused, Err(LogError::Replica { why: ReplicaFailure::Alone, .. })), "{refused:?}");

    all.world.partition(&[0], &[1, 2], false);
    let builder = all.node(0).log("orders");
    let log = all.on(0, async move { builder.restore().await.expect("the others take it in") });
    // It stays, long after the time for which it would have waited.
    all.run_for(secs(40));
    let (latest, status) = all.on(0, async move { (log.latest().await.expect("it is open"), log.status()) });
    assert_eq!((latest, status.log, status.voters().count()), (later, all.status(1).log, 3));
}

/// Machine 0 has crashed when it had just made a new file, and has then lost the older ones. With them, the positions of all records.
fn with_an_empty_file() -> (Machines, Vec<u64>) {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(4 * KEEP));
    let positions = write(&mut all, 0, 60);
    all.crash(0);
    let disk = all.world.disk(0, LOG);
    let mut files = disk.names();
    files.retain(|it| it.starts_with('0'));
    files.sort();
    disk.put(&files.pop().expect("it has records"), &[]);
    assert!(!files.is_empty(), "it had older ones");
    for file in files {
        disk.hold().run(StoreOp::Remove { file }).expect("it is there");
    }
    all.start(0);
    (all, positions)
}

#[test]
fn a_copy_of_which_only_an_empty_file_is_left_is_filled_again() {
    let (mut all, positions) = with_an_empty_file();
    for _ in 0..2 {
        all.open([0], |log| log);
        write(&mut all, 0, 1);
        assert_eq!(read(&mut all, 0, &positions), positions);
        assert_eq!(all.status(0).voters().count(), 3);
        all.crash(0);
        all.start(0);
    }
}

#[test]
fn an_empty_file_without_a_note_is_not_called_a_log_of_one_machine() {
    let (mut all, _) = with_an_empty_file();
    all.world.disk(0, LOG).hold().run(StoreOp::Remove { file: "reached".into() }).expect("it is there");
    let builder = all.node(0).log("orders");
    let refused = all.on(0, async move { builder.replicas(3).open().await.map(drop) });
    assert!(matches!(refused, Err(LogError::Replica { why: ReplicaFailure::Damaged, .. })), "{refused:?}");
}

/// Machine 0 is killed when it has just made its third file, and then `harm` meets the second one. Only machine 1 has those records, too.
fn forgets_beside_an_empty_file(harm: impl FnOnce(&Disk, &str)) {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(4 * KEEP));
    let disk = all.world.disk(0, LOG);
    let files = || BTreeSet::from_iter(disk.names().into_iter().filter(|it| it.starts_with('0')));
    while files().len() < 2 {
        write(&mut all, 0, 1);
    }
    all.crash(2);
    let (mut confirmed, mut note) = (0, Vec::new());
    while files().len() < 3 {
        note = disk.content("reached").expect("it has a note");
        confirmed = all.status(0).committed;
        write(&mut all, 0, 1);
    }
    (0..2).for_each(|host| all.crash(host));
    let [_, second, third] = &Vec::from_iter(files())[..] else { panic!("it has three files") };
    disk.put("reached", &note);
    disk.put(third, &[]);
    harm(&disk, second);

    for host in [0, 2] {
        all.start(host);
        all.open([host], |log| log.keep(4 * KEEP));
    }
    all.run_for(secs(20));
    assert!(!all.is_open(2), "two copies that lack confirmed records have elected a leader");
    all.start(1);
    all.open([1], |log| log.keep(4 * KEEP));
    assert!(all.append(0) > confirmed);
    assert_eq!(read(&mut all, 0, &[confirmed]), [confirmed]);
}

#[test]
fn an_empty_file_does_not_hide_that_the_one_before_it_is_gone() {
    forgets_beside_an_empty_file(|disk, file| {
        disk.hold().run(StoreOp::Remove { file: file.into() }).expect("it is there");
    });
}

#[test]
fn an_empty_file_does_not_hide_that_the_one_before_it_was_cut_short() {
    forgets_beside_an_empty_file(|disk, file| {
        disk.put(file, &disk.content(file).expect("a file")[..64 << 10])
    });
}

/// A fold that is opened sets a mark. That makes the last commit of machine 0, right behind a record that machine 2 lacks.
#[test]
fn a_mark_does_not_hide_that_the_record_before_it_is_damaged() {
    const LAST: &[u8] = b"the last record";
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    write(&mut all, 2, 1);
    all.crash(2);
    let log = all.log(0);
    let (confirmed, _fold) = all.on(0, async move {
        let position = log.append(LAST).expect("room").await.expect("it is committed");
        (position, log.fold::<Tally<false>>().await.expect("it opens"))
    });
    all.run_for(secs(5));
    (0..2).for_each(|host| all.crash(host));
    let disk = all.world.disk(0, LOG);
    let file = disk.names().into_iter().find(|it| it.starts_with('0')).expect("it has records");
    let mut bytes = disk.content(&file).expect("a file");
    let at = bytes.windows(LAST.len()).position(|it| it == LAST).expect("it has the record");
    bytes[at] ^= 1;
    disk.put(&file, &bytes);

    for host in [0, 2] {
        all.start(host);
        all.open([host], |log| log);
    }
    all.run_for(secs(20));
    all.start(1);
    all.open([1], |log| log);
    let log = all.log(2);
    assert_eq!(all.on(2, async move { log.latest().await.expect("it is open") }), confirmed);
    assert_eq!(read(&mut all, 0, &[confirmed]), [confirmed]);
}

#[test]
fn an_only_voter_whose_file_is_gone_founds_an_empty_log_only_in_an_empty_folder() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.replicas(1));
    write(&mut all, 0, 1);
    let disk = all.world.disk(0, LOG);
    // The system has written the note back by now.
    disk.put("reached", &disk.content("reached").expect("it has a note"));
    for (gone, is_refused) in [("0", true), ("nothing", true), ("reached", false)] {
        all.crash(0);
        for file in disk.names().into_iter().filter(|it| it.starts_with(gone)) {
            disk.hold().run(StoreOp::Remove { file }).expect("it is there");
        }
        all.start(0);
        let builder = all.node(0).log("orders");
        match all.on(0, async move { builder.replicas(1).open().await.map(drop) }) {
            Err(LogError::Replica { why: ReplicaFailure::Lost, .. }) if is_refused => {}
            other => assert!(other.is_ok() && !is_refused, "without {gone}: {other:?}"),
        }
    }
}

/// The machine starts again with its note, and with what `harm` leaves of each file of records.
fn start_harmed(all: &mut Machines, host: u32, harm: impl Fn(&Disk, String)) {
    all.run_for(secs(3));
    let disk = all.world.disk(host, LOG);
    // The system has written the note back by now.
    disk.put("reached", &disk.content("reached").expect("it has a note"));
    all.crash(host);
    disk.names().into_iter().filter(|it| it.starts_with('0')).for_each(|file| harm(&disk, file));
    all.start(host);
}

fn remove(disk: &Disk, file: String) {
    disk.hold().run(StoreOp::Remove { file }).expect("it is there");
}

/// Does this to the file with a record, at the place where that begins.
fn at_record(text: &'static str, harm: fn(&mut Vec<u8>, usize)) -> impl Fn(&Disk, String) {
    move |disk, file| {
        let mut bytes = disk.content(&file).expect("it is there");
        if let Some(at) = bytes.windows(text.len()).position(|it| it == text.as_bytes()) {
            harm(&mut bytes, at);
            disk.put(&file, &bytes);
        }
    }
}

fn put(all: &mut Machines, text: &'static str) -> u64 {
    let log = all.log(0);
    all.on(0, async move { log.append(text).expect("room").await.expect("it is committed") })
}

/// Only the first machine is left. It has lost all but the first of these records, and has a patch for the fourth.
fn with_a_patch_beyond_the_end(seed: u64) -> (Machines, [u64; 5]) {
    let mut all = Machines::seeded(seed, &[""; 3], |_, _| MS);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    // Two leaders will begin their terms in the places of the second and the third.
    let old = ["first", "second", "third", "patched", "last"].map(|text| put(&mut all, text));
    start_harmed(&mut all, 0, at_record("patched", |bytes, at| bytes[at] ^= 1));
    all.open([0], |log| log);
    assert_eq!(read(&mut all, 0, &old), old);

    (1..3).for_each(|host| all.crash(host));
    start_harmed(&mut all, 0, at_record("second", Vec::truncate));
    (all, old)
}

#[test]
fn a_recovery_fails_rather_than_leave_a_patch_beyond_the_end() {
    for seed in 10..14 {
        let (mut all, _) = with_a_patch_beyond_the_end(seed);
        let (log, disk) = (all.node(0).log("orders"), all.world.disk(0, LOG));
        disk.worsen(0, &DiskFault::Errors(40_000));
        let recovered = all.on(0, async { log.recover().await });
        disk.mend(0);
        assert!(recovered.is_err() || !disk.names().iter().any(|it| it.starts_with("patch")), "seed {seed}");
    }
}

#[test]
fn a_patch_from_before_a_recovery_does_not_stand_in_for_another_record() {
    let (mut all, old) = with_a_patch_beyond_the_end(1);
    let log = all.node(0).log("orders");
    all.on(0, async { log.recover().await.expect("it has records").close().await });
    all.open([0], |log| log);
    let new = ["another", "behind it"].map(|text| put(&mut all, text));
    assert_eq!(new[0], old[3]);
    start_harmed(&mut all, 0, at_record("another", |bytes, at| bytes[at] ^= 1));
    all.open([0], |log| log);
    assert_eq!(read(&mut all, 0, &new), new[1..], "nobody has the damaged one");
}

#[test]
fn a_node_that_has_lost_its_records_helps_to_found_no_empty_log() {
    for (voter, other, count) in [(0, 1, 1), (0, 1, 2), (1, 0, 1), (1, 0, 2)] {
        let mut all = Machines::new(&[""; 2]);
        all.open([voter], |log| log.replicas(1));
        all.append(voter);
        start_harmed(&mut all, voter, remove);
        all.run_for(secs(10));
        let builder = all.node(voter).log("orders").replicas(count);
        let opening = all.begin(voter, async move { builder.open().await.map(drop) });
        all.open([other], |log| log.replicas(count));
        let refused = all.end(&opening);
        let is_lost = matches!(refused, Err(LogError::Replica { why: ReplicaFailure::Lost, .. }));
        assert!(is_lost, "machine {voter}, {count} voters: {refused:?}");
    }
}

#[test]
fn a_node_that_has_lost_its_records_waits_for_its_log_though_another_one_is_proposed() {
    let mut all = Machines::new(&[""; 3]);
    // The proposal of the first one goes before that of the second.
    let mut hosts = [0, 1, 2];
    hosts.sort_by_key(|host| id(*host));
    let [stray, lost, keeper] = hosts;
    all.open([keeper], |log| log.replicas(1));
    all.open([lost], |log| log.replicas(1).learner());
    let confirmed = all.append(lost);
    start_harmed(&mut all, lost, remove);
    all.run_for(secs(10));
    all.world.partition(&[keeper], &[stray, lost], true);
    all.open([stray, lost], |log| log.replicas(2));
    all.run_for(secs(40));
    assert!(!all.is_open(lost));
    all.world.partition(&[keeper], &[stray, lost], false);
    assert_eq!(read(&mut all, lost, &[confirmed]), [confirmed]);
}

#[test]
fn a_founder_whose_file_is_cut_short_goes_on_as_a_new_copy() {
    for at in [512, 1024, 4096] {
        let mut all = Machines::new(&[""; 3]);
        all.open(0..3, |log| log.replicas(3));
        let written: Vec<_> = (0..30).map(|_| all.append(0)).collect();
        let founder = (0..3).min_by_key(|host| id(*host)).expect("there are three");
        start_harmed(&mut all, founder, |disk, file| {
            disk.put(&file, &disk.content(&file).expect("a file")[..at]);
        });
        all.open([founder], |log| log.replicas(3));
        // It stays, long after the time for which it would have waited for a leader.
        all.run_for(secs(40));
        assert_eq!(read(&mut all, founder, &written), written, "cut at {at}");
        assert_eq!(all.status(founder).voters().count(), 3, "cut at {at}");
    }
}

/// Gives all links of the last machine so many bits a second.
fn slow_down(all: &mut Machines, last: u32, rate: u64) {
    for host in 0..last {
        all.world.set_links(host, last, &LinkConfig::delay(20 * MS).with_rate(rate, 30_000));
    }
}

#[test]
fn a_new_member_behind_a_slow_link_gets_the_records_that_only_the_leader_has_trimmed() {
    let mut all = Machines::new(&[""; 4]);
    all.open([0], |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    let written = write(&mut all, 0, 200);
    slow_down(&mut all, 3, 1_000_000);
    all.open([3], |log| log);
    assert_eq!(read(&mut all, 3, &written).len(), written.len());
}

#[test]
fn a_voter_behind_a_slow_link_fetches_damaged_records_once() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(16 * KEEP));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    let written = write(&mut all, 0, 140);
    lose(&mut all, 2, 0..1, 16 * KEEP);
    slow_down(&mut all, 2, 250_000);
    assert_eq!(read(&mut all, 2, &written), written);

    // New records would wait behind the answers to repeated questions.
    all.crash(1);
    let began = all.world.now();
    all.append(0);
    let took = all.world.now() - began;
    assert!(took < secs(5), "{took:?}");
}

#[test]
fn a_member_that_keeps_everything_still_has_what_it_showed_just_before_a_crash() {
    let mut all = two_trim_and_one_keeps_everything(3);
    let shown = [all.append(2), all.append(2)];
    all.crash(2);
    write(&mut all, 0, 100);
    all.start(2);
    all.open([2], |log| log);
    all.append(2);
    assert_eq!(read(&mut all, 2, &shown), shown);
}

/// Three voters among so many machines. Machine 0 leads, and machine 2 keeps everything.
fn two_trim_and_one_keeps_everything(machines: usize) -> Machines {
    let mut all = Machines::new(&vec![""; machines]);
    all.open(0..2, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open([2], |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    all
}

#[test]
fn a_file_is_not_read_from_its_start_for_each_part_that_another_member_fetches() {
    let mut all = two_trim_and_one_keeps_everything(4);
    let log = all.log(2);
    let first = all.append(2);
    all.on(2, async move {
        for _ in 0..24 {
            log.append(vec![7; 700_000]).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(2));
    all.world.disk(2, LOG).worsen(0, &DiskFault::Slow(200 * MS));
    let began = all.world.now();
    all.open([3], |log| log);
    all.append(3);
    // One read for each record, and not 150.
    let took = all.world.now() - began;
    assert!(took < secs(15), "{took:?}");
    assert_eq!(read(&mut all, 3, &[first]), [first]);
}

/// The answers to all of them at once would be more than may wait for a lane.
#[test]
fn many_readers_of_damaged_records_get_them_and_cost_nobody_the_lead() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(20 * KEEP));
    let written = write(&mut all, 0, 170);
    lose(&mut all, 2, 0..1, 20 * KEEP);
    let log = all.log(2);
    all.on(2, async move { log.elect(id(2)).await.expect("it leads") });
    slow_down(&mut all, 2, 20_000_000);
    all.append(2);
    let term = all.status(2).term;
    let mut readers = Vec::new();
    for &position in &written[..24] {
        let log = all.log(2);
        readers.push(all.begin(2, async move { log.tail(Start::At(position)).next().await }));
    }
    all.run_for(secs(5));
    let served = readers.iter().filter(|it| matches!(*it.lock().unwrap(), Some(Ok(Entry::Record(_)))));
    assert_eq!((served.count(), all.status(2).term), (readers.len(), term));
}

/// Machine 0 leads and trims, as 2 does; only 1 keeps everything. Machine 3 is no member yet.
fn with_one_archive() -> Machines {
    let mut all = Machines::new(&[""; 4]);
    all.open([0, 2], |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open([1], |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    all
}

#[test]
fn a_new_member_gets_the_old_records_of_a_voter_that_restarts_meanwhile() {
    let mut all = with_one_archive();
    let written = write(&mut all, 1, 100);
    slow_down(&mut all, 3, 1_000_000);
    all.open([3], |log| log);
    all.run_for(secs(4));
    all.crash(1);
    all.start(1);
    all.open([1], |log| log);
    assert_eq!(read(&mut all, 3, &written).len(), written.len());
}

/// To read its file from the beginning takes that voter longer than anybody waits for an answer.
#[test]
fn a_new_member_gets_the_old_records_of_a_voter_with_a_slow_disk() {
    let mut all = with_one_archive();
    let (log, mut written) = (all.log(1), Vec::new());
    for _ in 0..32 {
        let log = log.clone();
        let append = async move { log.append(vec![7u8; 256 << 10]).expect("room").await };
        written.push(all.on(1, append).expect("it is committed"));
    }
    all.run_for(secs(2));
    all.world.disk(1, LOG).worsen(0, &DiskFault::Slow(1_500 * MS));
    all.open([3], |log| log);
    assert_eq!(read(&mut all, 3, &written).len(), written.len());
}

#[test]
fn a_voter_that_waits_for_damaged_records_is_elected_if_no_other_can_be() {
    let mut all = Machines::new(&[""; 3]);
    // The first one is asked first, for each file.
    let mut hosts = [0, 1, 2];
    hosts.sort_by_key(|host| id(*host));
    let [hanging, behind, damaged] = hosts;
    all.open(hosts, |log| log.voters(hosts.map(id)).keep(2 * KEEP));
    let written = write(&mut all, damaged, 54);
    lose(&mut all, damaged, 0..3, 2 * KEEP);
    let log = all.log(hanging);
    all.on(hanging, async move { log.elect(id(hanging)).await.expect("it leads") });
    all.crash(behind);
    all.append(damaged);
    all.world.disk(hanging, LOG).worsen(0, &DiskFault::Slow(secs(3_600)));
    let log = all.log(damaged);
    all.begin(damaged, async move {
        drop(log.append("one").expect("room"));
        let mut tail = log.tail(Start::At(written[0]));
        while tail.next().await.is_ok() {}
    });
    all.run_for(secs(2));
    all.start(behind);
    all.open([behind], |log| log.keep(2 * KEEP));
    let log = all.log(damaged);
    all.world.eventually(secs(8), "it leads", |_| log.status().leader == Some(id(damaged))).unwrap();
}

/// The files of the fold `count` among the snapshots of a machine.
pub fn counts(all: &Machines, host: u32) -> Vec<String> {
    let Ok(Stored::Names(names)) = all.world.disk(host, SNAPSHOTS).hold().run(StoreOp::List) else {
        panic!("it has names")
    };
    names.into_iter().filter(|name| name.contains(".count.")).collect()
}

/// The only voter, which has crashed, and the file of its snapshot.
fn with_snapshot() -> (Machines, String) {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    let _fold = all.on(0, async move { log.fold::<Tally<false>>().await.expect("there is a state") });
    write(&mut all, 0, 20);
    all.crash(0);
    let [file] = counts(&all, 0).try_into().expect("it has one");
    (all, file)
}

#[test]
fn a_fold_whose_snapshot_is_damaged_on_a_full_disk_stays_needed_when_another_one_is_noted() {
    let (mut all, file) = with_snapshot();
    let disk = all.world.disk(0, SNAPSHOTS);
    disk.put(&file, b"damaged");
    disk.worsen(0, &DiskFault::Full);
    all.start(0);
    all.open([0], |log| log.keep(KEEP));
    write(&mut all, 0, 1);
    disk.mend(0);
    let log = all.log(0);
    let _db = all.on(0, async move { NetDb::on(&log).await.expect("it opens") });
    all.run_for(secs(1));
    assert!(matches!(&counts(&all, 0)[..], [note] if note.ends_with(".needed")), "{:?}", counts(&all, 0));
}

/// As when a crash has come between the name of one and the removal of the other.
#[test]
fn a_whole_snapshot_stays_if_a_newer_one_is_damaged() {
    let (mut all, file) = with_snapshot();
    let mut newer: Vec<&str> = file.split('.').collect();
    newer[2] = "16";
    all.world.disk(0, SNAPSHOTS).put(&newer.join("."), b"damaged");
    assert_eq!(counts(&all, 0).len(), 2);
    all.start(0);
    all.open([0], |log| log.keep(KEEP));
    write(&mut all, 0, 1);
    assert_eq!(counts(&all, 0), [file]);
}

#[test]
fn a_fold_that_is_opened_replaces_the_only_snapshot_if_that_is_damaged() {
    let (mut all, file) = with_snapshot();
    all.world.disk(0, SNAPSHOTS).put(&file, b"damaged");
    all.start(0);
    all.open([0], |log| log.keep(KEEP));
    let log = all.log(0);
    let _fold = all.on(0, async move { log.fold::<Tally<false>>().await.expect("there is a state") });
    all.run_for(secs(1));
    assert!(matches!(&counts(&all, 0)[..], [new] if !new.ends_with(".needed")), "{:?}", counts(&all, 0));
}

#[test]
fn a_snapshot_that_a_caller_finds_damaged_is_replaced() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    let _fold = all.on(0, async move { log.fold::<Tally<false>>().await.expect("there is a state") });
    write(&mut all, 0, 20);
    let [file] = counts(&all, 0).try_into().expect("it has one");
    all.world.disk(0, SNAPSHOTS).put(&file, b"damaged");
    let node = all.node(1);
    let found = all.on(1, async move {
        let log = node.connect(id(0)).await.expect("it is there").log("orders");
        assert!(log.snapshot::<Tally<false>>().await.expect("it answers").is_none());
        net_sdk::rt::sleep(secs(2)).await;
        log.snapshot::<Tally<false>>().await.expect("it answers")
    });
    assert_eq!(found.map(|it| it.state.0), Some(20));
}

#[test]
fn a_new_member_waits_for_the_snapshot_that_is_made_in_the_place_of_the_only_one() {
    for slow in [20 * MS, 300 * MS] {
        let mut all = Machines::new(&[""; 2]);
        all.open([0], |log| log.voters([id(0)]).keep(KEEP));
        let log = all.log(0);
        let _fold = all.on(0, async move { log.fold::<Tally<true>>().await.expect("there is a state") });
        write(&mut all, 0, 100);
        let [file] = counts(&all, 0).try_into().expect("it has one");
        all.world.disk(0, SNAPSHOTS).put(&file, b"damaged");
        for folder in ["", "/snapshots", "/fold-count"] {
            all.world.disk(0, format!("{LOG}{folder}")).worsen(0, &DiskFault::Slow(slow));
        }
        let builder = all.node(1).log("orders").voters([id(0)]).keep(KEEP);
        let count = all.on(1, async move {
            let log = builder.open().await.expect("it opens");
            let fold = log.fold::<Tally<true>>().await.expect("there is a state");
            fold.through(log.latest().await.expect("it is open")).await.expect("it has all").0
        });
        assert_eq!(count, 100);
    }
}

#[test]
fn events_outlast_a_restart_after_their_only_snapshot_was_found_damaged() {
    let mut all = Machines::new(&[""; 2]);
    let channel = |all: &mut Machines| {
        all.open([0], |log| log.voters([id(0)]).keep(KEEP));
        let (mesh, log) = (all.node(0), all.log(0));
        all.on(0, async move { mesh.channel("plant").on(&log).open().await.expect("it has all events") })
    };
    let plant = channel(&mut all);
    let _plant = all.on(0, async move {
        for _ in 0..100 {
            plant.publish_bytes("plant", RECORD).expect("room");
            plant.stored().await.expect("it is committed");
        }
        plant
    });
    all.run_for(secs(2));
    let disk = all.world.disk(0, SNAPSHOTS);
    let Ok(Stored::Names(files)) = disk.hold().run(StoreOp::List) else { panic!("it has names") };
    files.iter().for_each(|file| disk.put(file, b"damaged"));
    // It asks for the snapshot.
    all.open([1], |log| log.voters([id(0)]).keep(KEEP));
    all.log(1);
    all.run_for(secs(2));
    all.crash(1);
    all.crash(0);
    all.start(0);
    drop(channel(&mut all));
}
