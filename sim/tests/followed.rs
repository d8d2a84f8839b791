//! Readers that come all the time, follow a folder, or leave.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use net_proto::log::{Finding, Inspector, Part};
use net_proto::replica::{Missing, is_gap};
use net_proto::storage::{StoreOp, Stored};
use net_sdk::log::{Log, Start};
use net_sdk::{ReplicatedLog, rt};
use net_sim::disk::Disk;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, Tally};
use crate::common::{MS, secs};
use crate::holes::{damage, elect, put};
use crate::mended::{LOG, SNAPSHOTS, write};

#[test]
fn a_log_closes_while_its_disk_is_read() {
    let mut all = Machines::new(&[""]);
    let log = all.on(0, async {
        let log = Log::folder("plain").open().await.expect("it opens");
        for _ in 0..7 {
            log.append(vec![7; 1 << 20]).expect("room").await.expect("it is written");
        }
        log
    });
    all.world.disk(0, "plain").worsen(0, &DiskFault::Slow(MS * 50));
    all.on(0, async move {
        for log in vec![log.clone(); 4] {
            drop(rt::spawn(async move { while log.tail(Start::Oldest).next().await.is_ok() {} }));
            rt::sleep(MS * 7).await;
        }
        rt::timeout(secs(2), log.close()).await.expect("it closes");
    });
}

pub fn look_at(inspector: &mut Inspector, disk: &Disk) -> Finding {
    let stored = match inspector.ask() {
        StoreOp::Read { file, offset, .. } => {
            Stored::Data(disk.content(&file).expect("it is listed").split_off(offset as usize))
        }
        _ => Stored::Names(disk.names()),
    };
    inspector.handle(Ok(stored)).expect("it is a log")
}

/// As `net log tail --follow` does with a folder: adds what is new to the records that stand, by position.
fn follow(inspector: &mut Inspector, disk: &Disk, shown: &mut Vec<(u64, String)>) {
    loop {
        let found = look_at(inspector, disk);
        shown.retain(|(position, _)| found.replaced.is_none_or(|first| *position < first));
        for part in found.parts {
            let Part::Records { first, run } = part else { panic!("nothing is lost: {part:?}") };
            let texts = run.events().map(|it| String::from_utf8_lossy(it.body).into_owned());
            shown.extend((first..).zip(texts).filter(|_| !run.is_hidden()));
        }
        if found.is_end {
            return;
        }
    }
}

#[test]
fn who_follows_a_folder_gets_the_records_that_replace_others() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    let one = put(&mut all, 0, "one");
    // The second one begins with the last record that will be replaced.
    let mut followers = [None, Some(one + 3)].map(|from| (Inspector::new(from, true), Vec::new()));
    let mut look = |all: &Machines| {
        followers.each_mut().map(|(inspector, shown)| {
            follow(inspector, &all.world.disk(0, LOG), shown);
            Vec::from_iter(shown.iter().map(|(_, text)| text.as_str())).join(" ")
        })
    };
    all.world.partition(&[0], &[1, 2], true);
    let log = all.log(0);
    all.on(0, async move { drop(log.append_all(&["never"; 3])) });
    all.run_for(secs(4));
    assert_eq!(look(&all), ["one never never never", "never"]);
    all.crash(0);
    ["a", "b", "c", "d"].into_iter().for_each(|text| _ = put(&mut all, 1, text));
    all.world.partition(&[0], &[1, 2], false);
    all.start(0);
    all.open([0], |log| log);
    all.log(0);
    all.run_for(secs(4));
    assert_eq!(look(&all), ["one a b c d", "a b c d"]);
}

/// An inspector that has read all of a folder, and the positions that it has not found there.
fn inspect(files: &Disk) -> (Inspector, Vec<Range<u64>>) {
    let (mut inspector, mut lost) = (Inspector::new(None, false), Vec::new());
    loop {
        let found = look_at(&mut inspector, files);
        for part in found.parts {
            let Part::Lost { positions, .. } = part else { continue };
            lost.push(positions);
        }
        if found.is_end {
            return (inspector, lost);
        }
    }
}

/// As `net log verify` finds it.
fn missing(all: &Machines, host: u32) -> Missing {
    let (inspector, lost) = inspect(&all.world.disk(host, LOG));
    assert!(lost.iter().all(|positions| is_gap(positions, &inspector)), "nothing else is lost: {lost:?}");
    Missing::of(&inspector, &all.world.disk(host, SNAPSHOTS).names())
}

#[test]
fn the_marks_of_a_copy_show_that_its_oldest_file_or_a_snapshot_is_gone() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..2, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open([2], |log| log.voters([0, 1, 2].map(id)).keep(16 * KEEP));
    let log = all.log(0);
    let _count = all.on(0, async move { log.fold::<Tally<false>>().await.expect("it opens") });
    write(&mut all, 0, 200);
    // It begins behind records that it has never had.
    all.open([3], |log| log.keep(KEEP));
    write(&mut all, 3, 30);
    (0..4).for_each(|host| all.crash(host));
    for host in 0..4 {
        assert_eq!(missing(&all, host), Missing::default(), "at {host}");
        let (files, snapshots) = (all.world.disk(host, LOG), all.world.disk(host, SNAPSHOTS));
        let mut inspector = Inspector::new(None, false);
        follow(&mut inspector, &files, &mut Vec::new());
        let [(oldest, first), (_, end), ..] = &Vec::from_iter(inspector.files())[..] else {
            panic!("{host} has one file")
        };
        assert_eq!(*first == 1, host == 2, "only one has room for all");
        files.hold().run(StoreOp::Remove { file: oldest.clone() }).expect("it is there");
        for file in snapshots.names() {
            // One from beside other files does not count.
            snapshots.put(&format!("00000000{}", &file[8..]), &[]);
            snapshots.hold().run(StoreOp::Remove { file }).expect("it is there");
        }
        let lost = Missing { records: Some(*first..*end), folds: vec!["count".into()] };
        assert_eq!(missing(&all, host), lost, "at {host}");
    }
}

#[test]
fn the_gap_of_an_archive_is_no_damage_and_the_loss_of_its_files_before_that_is() {
    // The second one has trimmed before it became an archive.
    for keep in [u64::MAX, KEEP] {
        let mut all = Machines::new(&[""; 3]);
        all.open(0..2, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
        all.open([2], move |log| log.voters([0, 1, 2].map(id)).keep(keep));
        let had = write(&mut all, 0, 100)[99];
        all.crash(2);
        write(&mut all, 0, 100);
        all.start(2);
        all.open([2], |log| log);
        let last = write(&mut all, 2, 1)[0];
        all.crash(2);

        let files = all.world.disk(2, LOG);
        let (inspector, lost) = inspect(&files);
        let [gap] = &lost[..] else { panic!("{lost:?}") };
        let are_gaps = [gap.clone(), had..gap.end, last..last + 1].map(|it| is_gap(&it, &inspector));
        assert_eq!((are_gaps, Missing::of(&inspector, &[])), ([true, false, false], Missing::default()));

        let (oldest, first) = inspector.files().next().expect("it has files");
        files.hold().run(StoreOp::Remove { file: oldest }).expect("it is there");
        assert_eq!(Missing::of(&inspect(&files).0, &[]).records.map(|it| it.start), Some(first));
    }
}

fn close(all: &mut Machines, host: u32) {
    let log = all.log(host);
    all.on(host, async move { log.close().await });
}

/// Machine 2 returns to keep everything, after the others have trimmed what it has missed.
fn miss_records(all: &mut Machines) {
    write(all, 0, 100);
    all.open([2], |log| log);
    write(all, 2, 1);
    close(all, 2);
}

/// That of machine 2. It has a `keep` at first only so that its files are small.
fn archive_with_gap() -> Machines {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..2, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open([2], |log| log.voters([0, 1, 2].map(id)).keep(8 * KEEP));
    write(&mut all, 0, 200);
    close(&mut all, 2);
    miss_records(&mut all);
    assert_eq!(missing(&all, 2), Missing::default());
    all
}

#[test]
fn a_former_archive_does_not_miss_what_it_has_removed_from_before_its_gap() {
    let mut all = archive_with_gap();
    let oldest = |all: &Machines| all.world.disk(2, LOG).names().into_iter().min();
    let before = oldest(&all);
    for (keep, records) in [(4 * KEEP, 0), (3 * KEEP, 3), (u64::MAX, 3)] {
        all.open([2], move |log| log.keep(keep));
        write(&mut all, 2, records);
        close(&mut all, 2);
        assert_ne!(oldest(&all), before);
        assert_eq!(missing(&all, 2), Missing::default(), "with {keep}");
    }
}

#[test]
fn an_archive_still_misses_its_oldest_file_after_another_gap() {
    let mut all = archive_with_gap();
    let files = all.world.disk(2, LOG);
    let file = files.names().into_iter().min().expect("it has files");
    files.hold().run(StoreOp::Remove { file }).expect("it is there");
    let lost = Vec::from_iter(missing(&all, 2).records);
    assert_eq!(lost.len(), 1);
    // An empty file takes its place.
    let damaged = || {
        let (inspector, lost) = inspect(&files);
        Vec::from_iter(lost.into_iter().filter(|positions| !is_gap(positions, &inspector)))
    };
    miss_records(&mut all);
    assert_eq!(damaged(), lost);

    all.open([2], |log| log.keep(1 << 40));
    write(&mut all, 2, 1);
    close(&mut all, 2);
    assert_eq!(damaged(), lost, "it may trim, and has not");
}

/// Stands for readers on other threads: it has asked again by the time that the log's task looks.
struct Eager {
    log: ReplicatedLog,
    reads: AtomicU64,
    next: Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>,
}

impl Wake for Eager {
    fn wake(self: Arc<Self>) {
        let (waker, Ok(mut next)) = (Waker::from(self.clone()), self.next.try_lock()) else { return };
        while self.reads.load(SeqCst) < 5_000 {
            let read = next.get_or_insert_with(|| {
                let mut tail = self.log.tail(Start::At(1));
                Box::pin(async move { _ = tail.next().await })
            });
            if read.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
                return;
            }
            *next = None;
            self.reads.fetch_add(1, SeqCst);
        }
    }
}

/// What is trimmed takes no disk. While a turn lasts, the copy takes no message, and does not close.
#[test]
fn readers_do_not_keep_the_task_of_a_copy_in_one_turn() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    write(&mut all, 0, 700);
    let eager = Arc::new(Eager { log: all.log(0), reads: 0.into(), next: None.into() });
    let seen = all.on(0, async move {
        eager.clone().wake();
        let mut seen = Vec::new();
        poll_fn(|cx| {
            seen.push(eager.reads.load(SeqCst));
            cx.waker().wake_by_ref();
            if seen.len() < 20 { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
        seen
    });
    assert!(seen[19] > 100 && seen.windows(2).all(|it| it[1] - it[0] < 1_000), "{seen:?}");
}

#[test]
fn nothing_is_fetched_for_a_reader_that_has_left() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let [bad, next] = ["the damaged one", "the next one"].map(|text| put(&mut all, 0, text));
    all.run_for(secs(2));
    (0..3).for_each(|host| all.crash(host));
    for host in 0..2 {
        damage(&mut all, host, b"the damaged one");
        all.start(host);
    }
    all.open(0..2, |log| log);
    let log = all.log(0);
    all.run_for(secs(3));
    let disk = all.world.disk(0, LOG);
    disk.worsen(0, &DiskFault::Slow(MS * 50));
    for (from, fails) in [(bad, false), (next, true)] {
        disk.fail_reads(disk.names().into_iter().filter(|_| fails).collect());
        let log = log.clone();
        all.on(0, async move { _ = rt::timeout(MS * 10, log.tail(Start::At(from)).next()).await });
        all.run_for(secs(5));
        assert_eq!(all.status(0).damaged, [], "the read fails: {fails}");
        assert!(!disk.names().iter().any(|name| name.starts_with("patch")), "the read fails: {fails}");
    }
}
