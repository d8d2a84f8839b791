//! What a simulated disk does, with faults and without.

use super::*;

fn open(holder: &mut Holder) {
    let op = StoreOp::Open { file: "f".into(), exclusive: false };
    holder.run(op).unwrap();
}

fn write(holder: &mut Holder, offset: u64, data: &[u8]) -> StoreResult {
    holder.run(StoreOp::Write { file: "f".into(), offset, data: data.to_vec() })
}

fn sync(holder: &mut Holder) -> StoreResult {
    holder.run(StoreOp::Sync { file: "f".into() })
}

fn with(fault: DiskFault) -> (Disk, Holder) {
    let disk = Disk::new(1, 2);
    let mut holder = disk.hold();
    open(&mut holder);
    disk.worsen(0, &fault);
    (disk, holder)
}

#[test]
fn it_keeps_the_contract_of_storage() {
    let disk = Disk::new(1, 1);
    net_shell::storage::conformance(&|| Box::new(disk.open_at_once()));
}

#[test]
fn what_is_synced_survives_and_of_the_rest_any_part_may() {
    let (mut kept, mut gone) = (0, 0);
    for key in 0..50 {
        let disk = Disk::new(1, key);
        let mut holder = disk.hold();
        open(&mut holder);
        write(&mut holder, 0, b"durable").unwrap();
        sync(&mut holder).unwrap();
        write(&mut holder, 7, b"!").unwrap();
        disk.crash();
        assert_eq!(write(&mut holder, 0, b"x"), Err(StoreError::Io), "the handle is dead");
        match disk.content("f").unwrap().as_slice() {
            b"durable" => gone += 1,
            b"durable!" => kept += 1,
            other => panic!("{other:?}"),
        }
    }
    assert!(kept > 10 && gone > 10, "{kept} kept, {gone} gone");
}

/// Shrinking leaves faults out; what remains must do what it did.
#[test]
fn a_fault_that_is_over_changes_no_later_decision() {
    let later = |fault: bool| {
        let disk = Disk::new(1, 2);
        let mut holder = disk.hold();
        open(&mut holder);
        if fault {
            disk.worsen(0, &DiskFault::Torn(1));
            disk.worsen(1, &DiskFault::Lost(1));
            disk.worsen(2, &DiskFault::Slow(Duration::from_secs(1)));
        }
        for at in 0..3 {
            write(&mut holder, at, &[1]).unwrap();
            disk.latency();
        }
        (0..3).for_each(|fault| disk.mend(fault));
        (3..40).for_each(|at| _ = write(&mut holder, at, &[at as u8]));
        let next = disk.latency();
        disk.crash();
        (next, disk.content("f"))
    };
    assert_eq!(later(false), later(true));
}

#[test]
fn files_do_not_wait_for_each_other_nor_reads_for_syncs() {
    let (disk, second) = (Disk::new(1, 1), Duration::from_secs(1));
    let (mut storage, now) = (disk.open_at_once(), Instant::ZERO + second);
    let [sync, other] = ["f", "g"].map(|file| StoreOp::Sync { file: file.into() });
    let read = StoreOp::Read { file: "f".into(), offset: 0, len: 1 };
    assert_eq!(storage.due(now, &sync, second), now + second);
    assert_eq!(storage.due(now, &other, second), now + second);
    assert_eq!(storage.due(now, &read, second / 2), now + second / 2);
    assert_eq!(storage.due(now, &sync, second), now + 2 * second, "order for each file");
}

#[test]
fn a_disk_has_a_size() {
    let disk = Disk::new(1, 2);
    let mut holder = disk.hold();
    open(&mut holder);
    disk.resize(10);
    write(&mut holder, 0, &[1; 8]).unwrap();
    assert_eq!(holder.run(StoreOp::Space), Ok(Stored::Space { free: 2 }));
    assert_eq!(write(&mut holder, 8, &[1; 3]), Err(StoreError::Full));
    write(&mut holder, 4, &[2; 6]).unwrap();
    assert_eq!(disk.content("f").unwrap(), [1, 1, 1, 1, 2, 2, 2, 2, 2, 2]);
}

#[test]
fn few_operations_take_long() {
    let disk = Disk::new(1, 2);
    let mut times: Vec<u128> = (0..10_000).map(|_| disk.latency().as_micros()).collect();
    times.sort_unstable();
    let at = |part: usize| times[times.len() * part / 1_000];
    assert!((150..250).contains(&at(500)), "median {}", at(500));
    assert!((2_700..3_300).contains(&at(900)), "{}", at(900));
    assert!((6_000..14_000).contains(&at(990)), "{}", at(990));
    assert!(times[9_999] > 40_000, "{}", times[9_999]);
}

#[test]
fn lost_writes_are_seen_until_the_crash() {
    let (disk, mut holder) = with(DiskFault::Lost(1_000_000));
    write(&mut holder, 0, b"x").unwrap();
    sync(&mut holder).unwrap();
    assert_eq!(disk.content("f").unwrap(), b"x");
    disk.crash();
    assert_eq!(disk.content("f").unwrap(), b"");
    assert_eq!(disk.injured(), 1);
}

#[test]
fn a_plane_on_it_forgets_what_it_did_not_sync() {
    use crate::planenet::Medium;
    let disk = Disk::new(1, 9);
    let mut medium = disk.hold();
    open(&mut medium);
    write(&mut medium, 0, b"kept").unwrap();
    sync(&mut medium).unwrap();
    Medium::crash(&mut medium);
    assert_eq!(sync(&mut medium), Err(StoreError::NotFound), "a new process opened nothing yet");
    open(&mut medium);
    assert_eq!(disk.content("f").unwrap(), b"kept");
}

#[test]
fn what_a_failed_sync_forgot_no_other_one_writes() {
    let mut lengths = BTreeSet::new();
    for key in 0..40 {
        let disk = Disk::new(1, key);
        let mut holder = disk.hold();
        open(&mut holder);
        write(&mut holder, 0, b"x").unwrap();
        disk.worsen(0, &DiskFault::Errors(1_000_000));
        assert_eq!(sync(&mut holder), Err(StoreError::Io));
        disk.mend(0);
        let mut other = disk.hold();
        open(&mut other);
        sync(&mut other).unwrap();
        assert_eq!(disk.content("f").unwrap(), b"x", "it can be read");
        disk.crash();
        lengths.insert(disk.content("f").unwrap().len());
    }
    assert_eq!(lengths, BTreeSet::from([0, 1]));
}

#[test]
fn what_a_killed_program_has_not_synced_can_be_read_until_the_power_fails() {
    let left = |key| {
        let disk = Disk::new(1, key);
        let mut holder = disk.hold();
        open(&mut holder);
        write(&mut holder, 0, b"x").unwrap();
        disk.worsen(0, &DiskFault::Powered);
        disk.crash();
        assert!(sync(&mut holder).is_err() && disk.content("f").unwrap() == b"x");
        disk.mend(0);
        disk.crash();
        disk.content("f").unwrap().len()
    };
    assert_eq!(BTreeSet::from_iter((0..40).map(left)), [0, 1].into());
}

#[test]
fn torn_writes_end_at_a_sector() {
    let mut lengths = BTreeSet::new();
    for key in 0..40 {
        let disk = Disk::new(3, key);
        let mut holder = disk.hold();
        open(&mut holder);
        disk.worsen(0, &DiskFault::Torn(1_000_000));
        write(&mut holder, 100, &[7; 2_000]).unwrap();
        disk.crash();
        lengths.insert(disk.content("f").unwrap().len());
    }
    assert!(lengths.iter().all(|len| len % SECTOR == 0 && *len < 2_100), "{lengths:?}");
    assert!(lengths.len() > 3, "{lengths:?}");
}

#[test]
fn a_full_disk_takes_nothing_more_however_often_it_is_asked() {
    let (disk, mut holder) = with(DiskFault::Full);
    let mut append = || write(&mut holder, 0, b"x").and_then(|_| sync(&mut holder));
    for attempt in 0..100 {
        assert_eq!(append(), Err(StoreError::Full), "attempt {attempt}");
    }
    disk.mend(0);
    assert_eq!(append(), Ok(Stored::Done));
    disk.worsen(0, &DiskFault::Full);
    assert_eq!(append(), Ok(Stored::Done), "what a file has it keeps");
}

#[test]
fn the_other_faults_do_what_they_say() {
    let (disk, mut holder) = with(DiskFault::Full);
    let told: BTreeSet<_> =
        (0..20).map(|n| write(&mut holder, n, b"x").and_then(|_| sync(&mut holder)).is_err()).collect();
    assert_eq!(told, BTreeSet::from([true]), "at once, or late");
    disk.mend(0);
    assert_eq!(write(&mut holder, 0, b"x"), Ok(Stored::Done));
    assert_eq!(sync(&mut holder), Ok(Stored::Done));

    let (disk, mut holder) = with(DiskFault::Errors(1_000_000));
    assert_eq!(sync(&mut holder), Err(StoreError::Io));
    disk.mend(0);
    assert_eq!(sync(&mut holder), Err(StoreError::Poisoned), "a failed sync poisons");

    let (disk, mut holder) = with(DiskFault::Misdirected(1_000_000));
    write(&mut holder, 5, b"x").unwrap();
    assert_eq!(disk.content("f").unwrap(), b"x", "it landed at the beginning");

    let (disk, _) = with(DiskFault::Rot);
    disk.put("f", &[0; 100]);
    disk.worsen(1, &DiskFault::Rot);
    assert_eq!(disk.content("f").unwrap().iter().map(|b| b.count_ones()).sum::<u32>(), 1);

    let (disk, _) = with(DiskFault::Slow(Duration::from_secs(1)));
    assert!(disk.latency() > Duration::from_secs(1));
    disk.mend(0);
    assert!(disk.latency() < Duration::from_secs(1));
}

#[test]
fn a_spiteful_disk_keeps_any_sectors_and_fails_what_has_happened() {
    let (mut kept, mut left) = (BTreeSet::new(), BTreeSet::new());
    for seed in 0..100 {
        let (disk, file) = (Disk::new(seed, 0), String::from("one"));
        disk.be_spiteful();
        let write = || {
            disk.put(&file, &[0; 2 * SECTOR]);
            let mut holder = disk.hold();
            holder.open.insert(file.clone(), 0);
            _ = holder.run(StoreOp::Write { file: file.clone(), offset: 0, data: vec![1; 2 * SECTOR] });
        };
        let found = || disk.content(&file).map(|it| [it[0], it[SECTOR]]);
        write();
        disk.crash();
        kept.extend(found());
        disk.worsen(0, &DiskFault::Errors(1_000_000));
        write();
        left.insert(found());
        assert!(disk.hold().run(StoreOp::Remove { file: file.clone() }).is_err());
        left.insert(found());
    }
    assert_eq!(kept, [[0, 0], [0, 1], [1, 0], [1, 1]].into());
    assert_eq!(left, [None, Some([0, 0]), Some([1, 0])].into());
}

#[test]
fn a_spiteful_disk_keeps_what_fits_of_a_write() {
    let (disk, file) = (Disk::new(0, 0), String::from("one"));
    disk.be_spiteful();
    disk.resize(700);
    let mut holder = disk.hold();
    holder.run(StoreOp::Open { file: file.clone(), exclusive: false }).unwrap();
    let written = holder.run(StoreOp::Write { file: file.clone(), offset: 0, data: vec![1; 701] });
    assert_eq!((written, disk.content(&file)), (Err(StoreError::Full), Some(vec![1; 700])));
}

#[test]
fn a_name_that_has_changed_in_spite_of_an_error_may_be_undone_until_its_folder_is_synced() {
    let left = |is_synced: bool| {
        BTreeSet::from_iter((0..60).filter_map(|seed| {
            let disk = Disk::new(seed, 0);
            disk.be_spiteful();
            disk.put("new", b"2");
            disk.put("old", b"1");
            disk.worsen(0, &DiskFault::Errors(1_000_000));
            disk.hold().run(StoreOp::Rename { from: "new".into(), to: "old".into() }).unwrap_err();
            disk.mend(0);
            disk.content("new").is_none().then_some(())?;
            if is_synced {
                disk.hold().run(StoreOp::Open { file: "old".into(), exclusive: false }).unwrap();
            }
            disk.crash();
            Some(["new", "old"].map(|name| disk.content(name).map(|it| it[0])))
        }))
    };
    assert_eq!(left(false), [[None, Some(b'2')], [Some(b'2'), Some(b'1')]].into());
    assert_eq!(left(true), [[None, Some(b'2')]].into());
}

#[test]
fn a_storage_that_is_dropped_ends_what_it_has_or_after_giving_up_what_has_begun() {
    let left = |end: fn(&Disk, &mut DiskStorage)| {
        let disk = Disk::new(1, 1);
        let mut storage = disk.open_at_once();
        storage.submit(Ticket(0), StoreOp::Open { file: "f".into(), exclusive: false });
        storage.submit(Ticket(1), StoreOp::Write { file: "f".into(), offset: 0, data: vec![7] });
        end(&disk, &mut storage);
        drop(storage);
        disk.content("f")
    };
    assert_eq!(left(|_, _| {}), Some(vec![7]));
    assert_eq!(left(|_, storage| storage.give_up()), Some(vec![]));
    assert_eq!(left(|disk, _| disk.crash()), None);
}

#[test]
fn a_late_write_gets_into_its_file_under_another_name_and_is_noted() {
    let disk = Disk::new(1, 1);
    let (mut late, mut next) = (disk.hold(), disk.hold());
    open(&mut late);
    open(&mut next);
    write(&mut next, 0, b"new").unwrap();
    next.run(StoreOp::Rename { from: "f".into(), to: "g".into() }).unwrap();
    assert_eq!(disk.overtaken(), None);
    write(&mut late, 0, b"old").unwrap();
    assert_eq!((disk.content("g"), disk.overtaken()), (Some(b"old".into()), Some("g".into())));
}
