//! A replicated log goes on from a copy that has lost its end, and a fold there has a snapshot with the lost records.

use std::time::Duration;

use net_proto::storage::StoreOp;
use net_sdk::ReplicatedLog;
use net_sdk::daemon::{Cx, Daemon, Event, Standby};
use net_sdk::fold::Fold;
use net_sim::disk::Disk;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

const LOG: &str = "node/net-logs/orders";
const FOLD: &str = "node/net-logs/orders/fold-all";

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct All(Vec<u64>);

impl Fold for All {
    type Record = u64;
    const NAME: &'static str = "all";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, record: u64) -> Result<(), String> {
        self.0.push(record);
        Ok(())
    }
}

fn newest(disk: &Disk) -> String {
    disk.names().into_iter().filter(|it| it.starts_with('0')).max().expect("a file with records")
}

/// Opens the fold, appends these records and closes it, which makes a snapshot. The state then.
async fn add(log: ReplicatedLog, records: impl Iterator<Item = u64>) -> Vec<u64> {
    let fold = log.fold::<All>().await.expect("there is a state");
    for record in records {
        fold.append(&record).expect("room").await.expect("it is committed");
    }
    let last = log.latest().await.expect("a majority");
    let state = All::clone(&fold.through(last).await.expect("there is a state")).0;
    fold.close().await;
    state
}

/// Of these voters only machine 0 has started again. Of the records 1 to 5 its copy has only the first; its fold has snapshots of both states.
fn cut_short(voters: &[u32], keep: u64) -> Machines {
    let mut all = Machines::new(&[""; 3]);
    all.open(voters.iter().copied(), |log| log.voters(voters.iter().copied().map(id)).keep(keep));
    let (log, disk) = (all.log(0), all.world.disk(0, LOG));
    all.on(0, add(log.clone(), 1..2));
    all.run_for(secs(2));
    let file = newest(&disk);
    let before = disk.content(&file).expect("it is there");
    all.on(0, add(log, 2..6));
    all.run_for(secs(2));
    // That is not synced, so a crash may take it back as well.
    let reached = disk.content("reached").expect("it is there");
    voters.iter().for_each(|host| all.crash(*host));
    disk.put("reached", &reached);
    disk.put(&file, &before);
    all.start(0);
    all
}

/// The log grows past that snapshot before the fold is opened on machine 0.
fn go_on(mut all: Machines, recovered: ReplicatedLog) {
    all.open([1], |log| log.voters([id(0)]));
    let other = all.log(1);
    assert_eq!(all.on(1, add(other, 11..17)), [1, 11, 12, 13, 14, 15, 16]);
    assert_eq!(all.on(0, add(recovered, 17..18)), [1, 11, 12, 13, 14, 15, 16, 17]);
    let aside = all.world.disk(0, FOLD).names().into_iter().filter(|it| it.starts_with("ahead-"));
    assert_eq!(aside.count(), 1, "the snapshot with the lost records is kept");
}

#[test]
fn a_fold_has_the_records_of_the_recovered_log() {
    let mut all = cut_short(&[0], u64::MAX);
    let mesh = all.node(0);
    let log = all.on(0, async move { mesh.log("orders").recover().await.expect("it has a copy") });
    go_on(all, log);
}

#[test]
fn a_fold_has_the_records_of_the_recovered_log_though_the_files_that_name_it_are_lost() {
    let mut all = cut_short(&[0], u64::MAX);
    let snapshots = all.world.disk(0, "node/net-logs/orders/snapshots");
    for file in snapshots.names() {
        snapshots.hold().run(StoreOp::Remove { file }).expect("it is there");
    }
    let mesh = all.node(0);
    let log = all.on(0, async move { mesh.log("orders").recover().await.expect("it has a copy") });
    go_on(all, log);
}

#[test]
fn a_fold_has_the_records_of_a_log_that_was_recovered_while_it_was_open() {
    let mut all = cut_short(&[0, 2], u64::MAX);
    // As a new copy it has no vote, and waits for a leader.
    all.open([0], |log| log);
    all.run_for(secs(2));
    let mesh = all.node(1);
    all.on(1, async move {
        mesh.connect(id(0)).await.expect("it is there").log("orders").recover().await.expect("no leader");
    });
    let log = all.log(0);
    go_on(all, log);
}

#[test]
fn a_log_is_not_recovered_before_that_snapshot_is_set_aside() {
    let mut all = cut_short(&[0], u64::MAX);
    let disk = all.world.disk(0, FOLD);
    disk.worsen(0, &DiskFault::Errors(1_000_000));
    let mesh = all.node(0);
    let why = all.on(0, async move { mesh.log("orders").recover().await.map(drop) }).expect_err("it cannot");
    assert!(why.to_string().contains("cannot be set aside"), "{why}");
    disk.mend(0);
    let mesh = all.node(0);
    let why = all.on(0, async move { mesh.log("orders").voters([id(0)]).open().await.map(drop) });
    assert!(why.expect_err("nothing has changed").to_string().contains("recover the log"));
}

/// Else the snapshot that the members pass on would stand in for the new records at its positions.
#[test]
fn a_recovery_that_was_interrupted_goes_on_behind_the_snapshots_at_the_next_opening() {
    const KEEP: u64 = 256 << 10;
    let mut all = cut_short(&[0], KEEP);
    let (disk, snapshots) = (all.world.disk(0, LOG), all.world.disk(0, "node/net-logs/orders/snapshots"));
    snapshots.worsen(0, &DiskFault::Slow(secs(1)));
    let (mesh, before) = (all.node(0), disk.content("reached"));
    let recovered = all.begin(0, async move { mesh.log("orders").keep(KEEP).recover().await.map(drop) });
    all.world.eventually(secs(20), "it is a new log", |_| disk.content("reached") != before).unwrap();
    all.run_for(200 * MS);
    assert!(recovered.lock().unwrap().is_none(), "it still reads its snapshots");
    all.crash(0);
    snapshots.mend(0);
    all.start(0);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    assert_eq!(all.on(0, add(log, 11..13)), [1, 2, 3, 4, 5, 11, 12]);
}

#[test]
fn records_that_were_replaced_do_not_come_back_when_the_file_with_the_new_ones_is_lost() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(0);
    all.on(0, async move {
        log.elect(id(0)).await.expect("it leads");
        add(log, 1..2).await
    });
    all.run_for(secs(2));
    // Only its own disk gets these. They go further than the snapshot will.
    all.world.partition(&[0], &[1, 2, 3], true);
    let log = all.log(0);
    all.on(0, async move { (100..120u64).for_each(|it| drop(log.typed(1).append(&it).expect("room"))) });
    all.run_for(secs(1));
    all.crash(0);
    let log = all.log(1);
    all.on(1, add(log, 2..3));
    all.world.partition(&[0], &[1, 2, 3], false);
    all.start(0);
    all.open([0], |log| log);
    let log = all.log(0);
    assert_eq!(all.on(0, add(log, 3..4)), [1, 2, 3]);
    all.run_for(secs(2));

    (0..3).for_each(|host| all.crash(host));
    let disk = all.world.disk(0, LOG);
    let file = newest(&disk);
    disk.hold().run(StoreOp::Remove { file }).expect("it is there");
    all.start(0);
    let mesh = all.node(0);
    let log = all.on(0, async move { mesh.log("orders").recover().await.expect("it has a copy") });
    all.open([3], |log| log.voters([id(0)]));
    let other = all.log(3);
    assert_eq!([all.on(3, add(other, 11..12)), all.on(0, add(log, 12..13))], [vec![1, 11], vec![1, 11, 12]]);
}

/// Counts the records.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Second(u64);

impl Fold for Second {
    type Record = u64;
    const NAME: &'static str = "second";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, _: u64) -> Result<(), String> {
        self.0 += 1;
        Ok(())
    }
}

async fn second(log: ReplicatedLog) -> u64 {
    let fold = log.fold::<Second>().await.expect("there is a state");
    let last = log.latest().await.expect("a majority");
    let count = fold.through(last).await.expect("there is a state").0;
    fold.close().await;
    count
}

#[test]
fn a_recovery_does_not_give_up_records_that_another_fold_needs() {
    const KEEP: u64 = 256 << 10;
    let mut all = Machines::new(&[""; 3]);
    all.open([0, 2], |log| log.voters([id(0), id(2)]).keep(KEEP));
    let (log, disk) = (all.log(0), all.world.disk(0, LOG));
    all.on(0, add(log.clone(), 1..2));
    assert_eq!(all.on(0, second(log.clone())), 1);
    all.on(0, add(log.clone(), 2..4));
    all.run_for(secs(2));
    let file = newest(&disk);
    let before = disk.content(&file).expect("it is there");
    all.on(0, add(log, 4..8));
    all.run_for(secs(2));
    [0, 2].into_iter().for_each(|host| all.crash(host));
    disk.put(&file, &before);
    all.start(0);

    let snapshots = all.world.disk(0, "node/net-logs/orders/snapshots");
    let ahead = snapshots.names().into_iter().find(|it| it.contains(".all.")).expect("it has a snapshot");
    let mesh = all.node(0);
    let refused = all.on(0, async move { mesh.log("orders").keep(KEEP).recover().await.map(drop) });
    assert!(refused.expect_err("`second` needs records").to_string().contains(&ahead));
    // The same while it is open.
    all.open([0], |log| log.keep(KEEP));
    all.run_for(secs(2));
    let mesh = all.node(1);
    let refused = all.on(1, async move {
        mesh.connect(id(0)).await.expect("it is there").log("orders").recover().await.map(drop)
    });
    assert!(refused.expect_err("`second` needs records").to_string().contains(&ahead));

    all.crash(0);
    snapshots.hold().run(StoreOp::Remove { file: ahead }).expect("it is there");
    all.start(0);
    let mesh = all.node(0);
    let log = all.on(0, async move { mesh.log("orders").keep(KEEP).recover().await.expect("it has a copy") });
    assert_eq!(all.on(0, add(log.clone(), 11..12)), [1, 2, 3, 11]);
    assert_eq!(all.on(0, second(log)), 4);
}

/// Counts what it is told.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0 += u64::from(matches!(event, Event::Told(_)));
        cx.answer(&self.0);
    }
}

#[test]
fn a_standby_goes_on_behind_a_snapshot_with_terms_that_its_copy_has_lost() {
    const KEEP: u64 = 1 << 20;
    fn spawn<const N: usize>(all: &mut Machines, on: [u32; N]) -> [Standby; N] {
        let like = |all: &Machines, at| all.node(at).host::<Count>("orders").serves().standby(3).keep(KEEP);
        let begun = on.map(|at| all.begin(at, like(all, at).spawn()));
        begun.map(|later| all.end(&later).expect("it joins"))
    }
    let mut all = Machines::new(&[""; 3]);
    let [first, _second, _third] = spawn(&mut all, [0, 1, 2]);
    all.run_for(secs(2));
    let disk = all.world.disk(0, LOG);
    let file = newest(&disk);
    let (before, same) = (disk.content(&file).expect("it is there"), first.clone());
    all.on(0, async move {
        for at in [1, 2, 0, 1, 2] {
            same.move_to(id(at)).await.expect("it votes");
        }
        // The first three fill a file, so a snapshot is passed on.
        for _ in 0..4 {
            same.tell_bytes(vec![7; 100_000]).await.expect("there is a majority");
        }
    });
    all.run_for(secs(2));
    let term = first.status().term;
    (0..3).for_each(|host| all.crash(host));
    while newest(&disk) != file {
        disk.hold().run(StoreOp::Remove { file: newest(&disk) }).expect("it is there");
    }
    disk.put(&file, &before);
    all.start(0);
    let mesh = all.node(0);
    all.on(
        0,
        async move { mesh.log("orders").keep(KEEP).recover().await.expect("it has a copy").close().await },
    );
    let [again] = spawn(&mut all, [0]);
    assert!(again.status().term < term);
    assert_eq!(all.on(0, async move { again.call::<u64>(&()).await }), Ok(3));
}
