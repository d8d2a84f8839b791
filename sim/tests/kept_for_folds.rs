//! What the members of a replicated log keep for a fold, and when they let it go.

use std::time::Duration;

use net_proto::storage::{StoreOp, Stored};
use net_sdk::fold::{Fold, FoldError, Folded};
use net_sdk::log::{Entry, Log, LogError, Refused, Start, WhenFull};
use net_sdk::rt;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD, Tally};
use crate::common::{hide, secs};

const LOG: &str = "node/net-logs/orders";
const SNAPSHOTS: &str = "node/net-logs/orders/snapshots";

type Count = Tally<false>;

fn open(all: &mut Machines, hosts: impl IntoIterator<Item = u32>) {
    all.open(hosts, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
}

/// Four machines. Three vote, and 0 leads; the log has three records.
fn three() -> Machines {
    let mut all = Machines::new(&[""; 4]);
    open(&mut all, 0..3);
    (0..3).for_each(|host| _ = all.append(host));
    let log = all.log(0);
    all.on(0, async move { log.prefer(id(0)).await.expect("it leads") });
    all
}

fn fold(all: &mut Machines, host: u32) -> Folded<Count> {
    let log = all.log(host);
    all.on(host, async move { log.fold::<Count>().await.expect("there is a state") })
}

/// Opens the fold and reads it.
fn count(all: &mut Machines, host: u32) -> u64 {
    let (fold, log) = (fold(all, host), all.log(host));
    all.on(host, async move {
        let last = log.latest().await.expect("a majority");
        let count = Count::clone(&*fold.through(last).await.expect("it gets there")).0;
        fold.close().await;
        count
    })
}

fn write(all: &mut Machines, n: usize) {
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..n {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(2));
}

/// Has so many conditions refused that the answers take several times what is kept.
fn refuse(all: &mut Machines) {
    let log = all.log(0);
    all.on(0, async move {
        hide(&log, 4_000).await;
    });
    all.run_for(secs(2));
}

#[track_caller]
fn has_trimmed(all: &Machines, host: u32) {
    let disk = all.world.disk(host, LOG);
    let Ok(Stored::Names(files)) = disk.hold().run(StoreOp::List) else { panic!("it has a folder") };
    let bytes: usize = files.iter().filter_map(|file| disk.content(file)).map(|it| it.len()).sum();
    assert!((bytes as u64) < 2 * KEEP, "{host} keeps {bytes} bytes");
}

#[test]
fn a_log_with_a_fold_that_only_refuses_conditions_is_trimmed() {
    let mut all = three();
    let fold = fold(&mut all, 1);
    refuse(&mut all);
    (0..3).for_each(|host| has_trimmed(&all, host));
    open(&mut all, [3]);
    assert_eq!(count(&mut all, 3), 3);
    // The state has gone on behind the last record for readers, and its position still serves.
    all.on(1, async move {
        let through = fold.read().await.expect("there is a state").through();
        drop(fold.through(through).await.expect("it is there"));
        let last = fold.append_if(through, &1).expect("room").await.expect("nobody was faster");
        let again = fold.append_if(through, &1).expect("room").await;
        assert_eq!(again, Err(LogError::Refused(Refused::Changed(last))));
        assert_eq!(Count::clone(&*fold.after(last).await.expect("it is applied")).0, 4);
    });
}

#[test]
fn a_watch_of_each_change_ends_with_a_fold_that_has_passed_hidden_records() {
    let mut all = three();
    let fold = fold(&mut all, 1);
    let watch = fold.watch(|count| count.0);
    let mut each = all.on(1, async move { watch.each().await.expect("there is a state") });
    refuse(&mut all);
    all.on(1, async move {
        assert_eq!(each.next().await, Ok(3));
        fold.close().await;
        assert!(each.next().await.is_err());
    });
}

#[test]
fn a_log_with_events_that_only_refuses_conditions_is_trimmed() {
    let mut all = three();
    let (mesh, log) = (all.node(1), all.log(1));
    let _plant = all.on(1, async move { mesh.channel("plant/*").on(&log).open().await.expect("it opens") });
    refuse(&mut all);
    (0..3).for_each(|host| has_trimmed(&all, host));
}

#[test]
fn a_fold_that_is_open_on_another_member_is_not_forgotten() {
    let mut all = three();
    let _fold = fold(&mut all, 0);
    write(&mut all, 100);
    assert_eq!(count(&mut all, 1), 103);
    let log = all.log(1);
    let said = all.on(1, async move { log.forget_fold("count").await });
    assert_eq!(said, Err(FoldError::StillOpen { name: "count".into(), member: Some(id(0)) }));
    all.run_for(secs(2));
    open(&mut all, [3]);
    assert_eq!(count(&mut all, 3), 103);
}

#[test]
fn a_new_member_takes_the_snapshot_of_others_if_the_leader_cannot_read_its_own() {
    let mut all = three();
    let _fold = fold(&mut all, 1);
    write(&mut all, 100);
    all.world.disk(0, SNAPSHOTS).worsen(0, &DiskFault::Errors(1_000_000));
    write(&mut all, 20);
    open(&mut all, [3]);
    assert_eq!(count(&mut all, 3), 123);
    assert_eq!(all.status(3).leader, Some(id(0)));
}

#[test]
fn a_member_trims_though_its_program_ended_with_a_fold_that_it_never_opens_again() {
    let mut all = three();
    let _folds = [0, 1].map(|host| fold(&mut all, host));
    write(&mut all, 20);
    all.crash(1);
    all.start(1);
    open(&mut all, [1]);
    all.append(1);
    all.run_for(secs(60));
    write(&mut all, 100);
    has_trimmed(&all, 1);
    assert_eq!(count(&mut all, 1), 124);
}

/// The next version of [`Count`], whose snapshots that cannot read.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Newer;

impl Fold for Newer {
    type Record = ();
    const NAME: &'static str = Count::NAME;
    const VERSION: u8 = 2;

    fn apply(&mut self, _: u64, _: Duration, (): ()) -> Result<(), String> {
        Ok(())
    }

    fn decode(_: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn a_member_trims_though_its_fold_has_failed() {
    let mut all = three();
    let _newer = [0, 1].map(|host| {
        let log = all.log(host);
        all.on(host, async move { log.fold::<Newer>().await.expect("there is a state") })
    });
    let older = fold(&mut all, 2);
    // Behind the time in which folds are opened again.
    all.run_for(secs(70));
    all.world.partition(&[2], &[0, 1, 3], true);
    write(&mut all, 100);
    all.world.partition(&[2], &[0, 1, 3], false);
    all.run_for(secs(20));
    let failed = all.on(2, async move { older.read().await.map(drop) });
    assert!(matches!(failed, Err(FoldError::Version { .. })), "{failed:?}");
    write(&mut all, 100);
    has_trimmed(&all, 2);
}

fn open_to_trim(all: &mut Machines, hosts: impl IntoIterator<Item = u32>) {
    all.open(hosts, |log| log.voters([0, 1, 2].map(id)).keep(KEEP).when_full(WhenFull::Trim));
}

/// Within a minute all voters have room, and the state of so many records.
fn have_recovered(all: &mut Machines, records: u64) {
    all.run_for(secs(60));
    (0..3).for_each(|host| assert!(!all.status(host).is_full, "{host} stays full"));
    (0..2).for_each(|host| assert_eq!(count(all, host), records));
}

#[test]
fn a_full_member_with_an_old_snapshot_goes_on_when_the_leader_has_trimmed_past_it() {
    let mut all = Machines::new(&[""; 3]);
    open_to_trim(&mut all, 0..3);
    let log = all.log(0);
    all.on(0, async move { log.prefer(id(1)).await.expect("it leads") });
    let write = |all: &mut Machines, batches: usize| {
        let log = all.log(1);
        all.begin(1, async move {
            for _ in 0..batches {
                log.append_all(&[&RECORD[..]; 8]).expect("room").await.expect("it is committed");
            }
        })
    };
    let _first = fold(&mut all, 2);
    let writer = write(&mut all, 6);
    all.end(&writer);
    all.run_for(secs(2));
    all.crash(2);
    // What the guide asks for: a member that catches up gets up to 1 MiB at a time.
    all.world.disk(0, LOG).resize(10 * KEEP);
    let writer = write(&mut all, 50);
    all.run_for(secs(20));
    assert!(all.status(0).is_full);
    all.start(2);
    open_to_trim(&mut all, [2]);
    let _second = fold(&mut all, 2);
    all.end(&writer);
    let writer = write(&mut all, 30);
    all.end(&writer);
    have_recovered(&mut all, 8 * (6 + 50 + 30));
}

#[test]
fn a_full_member_with_an_old_snapshot_trims_though_the_leader_keeps_everything() {
    let mut all = Machines::new(&[""; 3]);
    open_to_trim(&mut all, [0, 2]);
    all.open([1], |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(1);
    all.on(1, async move { log.prefer(id(1)).await.expect("it leads") });
    let _first = fold(&mut all, 2);
    write(&mut all, 50);
    // From here on nobody computes the fold, so its snapshots grow old.
    all.crash(2);
    all.start(2);
    open_to_trim(&mut all, [2]);
    all.log(2);
    all.world.disk(0, LOG).resize(4 * KEEP);
    let log = all.log(1);
    all.on(1, async move {
        for _ in 0..18 {
            log.append_all(&[&RECORD[..]; 8]).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(10));
    assert!(all.status(0).is_full);
    let _second = fold(&mut all, 2);
    have_recovered(&mut all, 50 + 8 * 18);
}

#[test]
fn a_log_whose_disks_have_filled_goes_on_when_the_only_member_with_its_fold_is_back() {
    let mut all = Machines::new(&[""; 4]);
    open_to_trim(&mut all, 0..3);
    let log = all.log(0);
    all.on(0, async move {
        log.elect(id(1)).await.expect("it leads");
        // With this the same batch fills both disks.
        log.barrier().await.expect("all are there");
    });
    let _first = fold(&mut all, 2);
    write(&mut all, 50);
    all.crash(2);
    (0..2).for_each(|host| all.world.disk(host, LOG).resize(4 * KEEP));
    let log = all.log(0);
    let writer = all.begin(0, async move {
        for _ in 0..30 {
            log.append_all(&[&RECORD[..]; 8]).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(30));
    let status = all.status(0);
    assert!(status.leader.is_none() && status.full.len() == 2, "{status:?}");
    all.start(2);
    open_to_trim(&mut all, [2]);
    let _second = fold(&mut all, 2);
    all.end(&writer);
    // The leader trims past the other voter, if that is still full.
    write(&mut all, 100);
    have_recovered(&mut all, 50 + 8 * 30 + 100);
}

/// The commit that would say so waits behind one that has no room.
#[test]
fn a_member_with_a_full_disk_removes_what_a_fold_has_let_go() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    all.world.disk(0, LOG).resize(3 * KEEP);
    // The fold stays open and gets no snapshot, so it holds the first record.
    all.world.disk(0, "node/net-logs/orders/fold-count").resize(0);
    all.on(0, async move {
        let count = log.fold::<Count>().await.expect("there is a state");
        rt::sleep(secs(1)).await;
        let waits = loop {
            let mut receipt = log.append(RECORD).expect("room in memory");
            if rt::timeout(secs(3), &mut receipt).await.is_err() {
                break receipt;
            }
        };
        assert!(log.status().is_full);
        drop(count);
        log.forget_fold(Count::NAME).await.expect("a note takes no room");
        waits.await.expect("it is committed");
    });
}

/// It hears of no fold before its first write, which needs the room.
#[test]
fn a_copy_that_is_restored_on_a_full_disk_trims_by_what_it_knows_itself() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP).when_full(WhenFull::Trim));
    let log = all.log(2);
    all.on(2, async move {
        for _ in 0..4 {
            log.append(vec![1; 70_000]).expect("room").await.expect("it is committed");
        }
    });
    all.crash(2);
    let disk = all.world.disk(2, LOG);
    let Ok(Stored::Names(names)) = disk.hold().run(StoreOp::List) else { panic!("it has names") };
    disk.resize(names.iter().filter_map(|file| disk.content(file)).map(|bytes| bytes.len() as u64).sum());
    all.start(2);
    let restores = all.node(2).log("orders").keep(KEEP).when_full(WhenFull::Trim).restore();
    all.on(2, async move { restores.await.expect("it opens").latest().await.expect("a majority") });
}

#[test]
fn a_log_of_one_machine_keeps_nothing_for_a_fold_that_was_forgotten_just_before_a_crash() {
    let mut all = Machines::new(&[""]);
    let open = || Log::folder("log").keep(KEEP).open();
    let _log = all.on(0, async move {
        let log = open().await.unwrap();
        log.fold::<Count>().await.unwrap().close().await;
        log.append("the hold is durable with this").unwrap().await.unwrap();
        log.forget_fold(Count::NAME).await.unwrap();
        log
    });
    all.crash(0);
    all.start(0);
    all.on(0, async move {
        let log = open().await.unwrap();
        for _ in 0..72 {
            log.append(vec![7; 1 << 20]).unwrap().await.unwrap();
        }
        assert!(matches!(log.tail(Start::At(1)).next().await, Ok(Entry::Lost { .. })));
    });
}
