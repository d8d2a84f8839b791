//! Members whose records and snapshots share one small disk. They never fill it so that they cannot trim.

use std::time::Duration;

use net_proto::log::{Sizes, Tail};
use net_proto::replica::{Opening, Replicated, Submission, Voters};
use net_proto::storage::{StoreOp, Stored};
use net_proto::time::Instant;
use net_sdk::fold::{Fold, Folded, Old};
use net_sdk::log::{Entry, LogError, Start, WhenFull};
use net_sdk::{ReplicatedLogBuilder, rt};
use net_sim::disk::Disk;
use net_sim::keyed::{Domain, Rng};
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

const LOG: &str = "node/net-logs/orders";
const STATE: u64 = 1 << 20;
/// Most bytes of a record, and of all that wait to be committed.
const RECORD: u64 = 100 << 10;
const BURST: u64 = 4 * RECORD;

/// Its snapshot is larger than any write of records, so it fits into no room that those leave by chance.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Large {
    count: u64,
    ballast: String,
}

impl Fold for Large {
    type Record = ();
    const NAME: &'static str = "large";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, (): ()) -> Result<(), String> {
        if self.ballast.is_empty() {
            self.ballast = "x".repeat(STATE as usize);
        }
        self.count += 1;
        Ok(())
    }

    fn decode(_: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

/// Its next version.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Newer(Large);

impl Fold for Newer {
    type Record = ();
    const NAME: &'static str = Large::NAME;
    const VERSION: u8 = 2;

    fn apply(&mut self, position: u64, time: Duration, (): ()) -> Result<(), String> {
        self.0.apply(position, time, ())
    }

    fn decode(_: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn migrate(old: Old<'_>) -> Option<Self> {
        old.read().map(Self)
    }
}

/// Another fold of the same size.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Second(Large);

impl Fold for Second {
    type Record = ();
    const NAME: &'static str = "second";
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, time: Duration, (): ()) -> Result<(), String> {
        self.0.apply(position, time, ())
    }

    fn decode(_: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

/// Three voters that trim when they are full. The first one computes the state.
struct Cramped {
    all: Machines,
    keep: u64,
    fold: Option<Folded<Large>>,
}

impl Cramped {
    /// Each disk has what the guide asks for, and so much `more`.
    fn new(seed: u64, keep: u64, more: [u64; 3]) -> Self {
        let mut it = Self { all: Machines::seeded(seed, &[""; 3], |_, _| MS), keep, fold: None };
        (0..3).for_each(|host| it.open(host));
        it.compute();
        // All have a snapshot, and so know how large those are.
        it.all.append(0);
        it.rest();
        it.compute();
        it.all.run_for(secs(5));
        for (host, more) in (0..3).zip(more) {
            let snapshots = STATE * if host == 0 { 21 } else { 9 } / 4;
            it.resize(host, snapshots + 2 * BURST + (256 << 10) + more);
        }
        it
    }

    fn resize(&mut self, host: u32, bytes: u64) {
        let folders = ["", "/snapshots", "/fold-large", "/fold-second"];
        let disks = folders.map(|it| self.all.world.disk(host, LOG.to_owned() + it));
        Disk::share(&disks.each_ref(), bytes);
    }

    fn free(&self, host: u32) -> u64 {
        let Ok(Stored::Space { free }) = self.all.world.disk(host, LOG).hold().run(StoreOp::Space) else {
            panic!("it tells its room")
        };
        free
    }

    fn files(&self, host: u32, folder: &str) -> Vec<String> {
        let disk = self.all.world.disk(host, LOG.to_owned() + folder);
        let Ok(Stored::Names(files)) = disk.hold().run(StoreOp::List) else { panic!("it lists its files") };
        files
    }

    fn wipe(&self, host: u32, folder: &str) {
        let disk = self.all.world.disk(host, LOG.to_owned() + folder);
        for file in self.files(host, folder) {
            disk.hold().run(StoreOp::Remove { file }).expect("it is there");
        }
    }

    fn open(&mut self, host: u32) {
        let keep = self.keep;
        self.all.open([host], |log| log.voters([0, 1, 2].map(id)).keep(keep).when_full(WhenFull::Trim));
    }

    fn restart(&mut self, host: u32) {
        self.all.crash(host);
        self.all.start(host);
        self.open(host);
        self.fold.take_if(|_| host == 0);
    }

    fn compute(&mut self) {
        if self.fold.is_none() {
            let log = self.all.log(0);
            self.fold = Some(self.all.on(0, async move { log.fold().await.expect("there is a state") }));
        }
    }

    /// Nobody makes snapshots for now.
    fn rest(&mut self) {
        if let Some(fold) = self.fold.take() {
            self.all.on(0, async move { fold.close().await });
        }
    }

    /// Appends so many bursts of records, each when the one before is committed.
    fn writes(&mut self, host: u32, bursts: u64, size: u64) -> impl Future<Output = ()> + use<> {
        let log = self.all.log(host);
        async move {
            for _ in 0..bursts {
                let burst = (0..BURST / RECORD).map(|_| log.append(vec![7u8; size as usize]).expect("room"));
                for receipt in burst.collect::<Vec<_>>() {
                    assert!(matches!(receipt.await, Ok(_) | Err(LogError::Unsure)));
                }
            }
        }
    }

    /// Every member appends, and the state has it.
    #[track_caller]
    fn goes_on(&mut self) {
        self.compute();
        for host in 0..3 {
            let writes = self.writes(host, 1, RECORD);
            self.all.on(host, writes);
        }
        let (log, fold) = (self.all.log(0), self.fold.clone().expect("it is computed"));
        self.all.on(0, async move {
            drop(fold.through(log.latest().await.expect("it is open")).await.expect("it is"))
        });
    }
}

#[test]
pub fn disks_that_fill_while_nobody_makes_snapshots_have_room_for_the_next_one() {
    for keep in [256 << 10, u64::MAX] {
        let mut it = Cramped::new(1, keep, [1 << 30, 2 << 20, 3 << 20]);
        it.rest();
        let writes = it.writes(0, 20, RECORD);
        let written = it.all.begin(0, writes);
        it.all.run_for(secs(10));
        assert_eq!(it.all.status(0).full.len(), 2);
        it.compute();
        it.all.end(&written);
        it.goes_on();
    }
}

/// It has no snapshot of its own yet, which takes room beside the one that it passes on.
#[test]
fn a_member_that_is_full_when_it_first_computes_the_state_lets_the_log_go_on() {
    let mut it = Cramped::new(1, u64::MAX, [0, 3 * STATE, 1 << 30]);
    it.all.crash(0);
    let writes = it.writes(1, 20, RECORD);
    let written = it.all.begin(1, writes);
    it.all.run_for(secs(10));
    assert_eq!(it.all.status(1).full, [id(1)]);
    let log = it.all.log(1);
    let _fold = it.all.on(1, async move { log.fold::<Large>().await.expect("there is a state") });
    it.all.end(&written);
}

/// No record waits, so it does not count as full. Its own first snapshot must not take the room of the one that it passes on.
#[test]
fn a_member_that_is_nearly_full_when_it_first_computes_the_state_lets_the_log_go_on() {
    for keep in [256 << 10, u64::MAX] {
        let mut it = Cramped::new(1, keep, [0, 3 * STATE, 1 << 30]);
        it.all.crash(0);
        while it.free(1) > STATE * 19 / 10 {
            let writes = it.writes(1, 1, RECORD / 2);
            it.all.on(1, writes);
        }
        assert!(it.all.status(1).full.is_empty());
        let log = it.all.log(1);
        // Closing makes a snapshot, if none was due before.
        it.all.on(1, async move { log.fold::<Large>().await.expect("there is a state").close().await });
        let log = it.all.log(1);
        let _fold = it.all.on(1, async move { log.fold::<Large>().await.expect("there is a state") });
        let writes = it.writes(1, 20, RECORD);
        let written = it.all.begin(1, writes);
        it.all.run_for(secs(600));
        assert!(written.lock().unwrap().is_some(), "keep {keep}: it stands with {} bytes free", it.free(1));
    }
}

/// It cannot read the snapshot that members pass on, so its own ones are all that it has. One more of those takes no room.
#[test]
fn a_member_that_is_short_of_room_and_not_updated_yet_has_its_state_after_a_restart() {
    let mut it = Cramped::new(1, 256 << 10, [1 << 30; 3]);
    let log = it.all.log(1);
    let _newer = it.all.on(1, async move { log.fold::<Newer>().await.expect("there is a state") });
    for round in 0..20 {
        let writes = it.writes(1, 1, RECORD);
        it.all.on(1, writes);
        it.all.run_for(secs(8));
        if round == 8 {
            it.resize(0, 1 << 30);
            it.resize(0, (1 << 30) - it.free(0) + 2 * STATE);
        } else if round > 8 {
            it.restart(0);
            let log = it.all.log(0);
            let state = it.all.on(0, async move { log.fold().await });
            it.fold = Some(state.unwrap_or_else(|why| panic!("round {round}: {why}")));
        }
    }
}

/// The same with only one snapshot of its own so far. What it offers is of no use to the others, and stands in for no record.
#[test]
fn a_member_that_is_short_of_room_for_its_second_snapshot_and_not_updated_yet_keeps_its_state() {
    let mut it = Cramped::new(1, 256 << 10, [1 << 30; 3]);
    it.resize(0, 1 << 30);
    it.resize(0, (1 << 30) - it.free(0) + 22 * STATE / 10);
    let log = it.all.log(1);
    let _newer = it.all.on(1, async move { log.fold::<Newer>().await.expect("there is a state") });
    for _ in 0..8 {
        let writes = it.writes(1, 1, RECORD);
        it.all.on(1, writes);
        it.all.run_for(secs(8));
    }
    it.restart(0);
    it.compute();
}

/// Its disk has what the guide asks for. The snapshot that it has passed on gives way to one that it cannot read.
#[test]
fn a_member_that_was_full_when_it_first_computed_the_state_keeps_it_when_another_is_updated() {
    let mut it = Cramped::new(1, u64::MAX, [1 << 30, 3 * STATE, 1 << 30]);
    it.rest();
    while it.all.status(0).full.is_empty() {
        let writes = it.writes(0, 1, RECORD / 2);
        it.all.on(0, writes);
        it.all.run_for(secs(1));
    }
    let log = it.all.log(1);
    let _fold = it.all.on(1, async move { log.fold::<Large>().await.expect("there is a state") });
    it.all.run_for(secs(60));
    assert!(it.all.status(1).full.is_empty());
    let log = it.all.log(0);
    it.all.on(0, async move { log.fold::<Newer>().await.expect("there is a state").close().await });
    it.all.run_for(secs(10));
    it.restart(1);
    let log = it.all.log(1);
    it.all.on(1, async move { log.fold::<Large>().await.map(drop) }).expect("there is a state");
}

/// Each of them finds room for a snapshot of its own and for the one that it passes on, but it is the same room.
#[test]
fn a_member_that_is_full_when_it_first_computes_two_states_lets_the_log_go_on() {
    let mut it = Cramped::new(1, u64::MAX, [1 << 30; 3]);
    let log = it.all.log(0);
    it.all.on(0, async move { log.fold::<Second>().await.expect("there is a state").close().await });
    it.all.run_for(secs(5));
    it.resize(1, 2 * STATE * 21 / 4 + 2 * BURST + (256 << 10));
    it.all.crash(0);
    let writes = it.writes(1, 30, RECORD);
    let written = it.all.begin(1, writes);
    it.all.run_for(secs(10));
    assert_eq!(it.all.status(1).full, [id(1)]);
    let (log, same) = (it.all.log(1), it.all.log(1));
    let _large = it.all.begin(1, async move { log.fold::<Large>().await.expect("there is a state") });
    let _second = it.all.begin(1, async move { same.fold::<Second>().await.expect("there is a state") });
    it.all.run_for(secs(600));
    assert!(written.lock().unwrap().is_some(), "it stands with {} bytes free", it.free(1));
}

/// Each snapshot makes room, but the next member is full before the last one has any.
#[test]
fn members_that_are_full_by_turns_do_not_wait_ever_longer_for_snapshots() {
    let mut it = Cramped::new(1, u64::MAX, [0, BURST, 0]);
    for burst in 0..16 {
        let (writes, began) = (it.writes(1, 1, RECORD), it.all.world.now());
        it.all.on(1, writes);
        let waited = it.all.world.now() - began;
        assert!(waited < secs(30), "burst {burst} has waited {waited:?}");
    }
}

/// The others have not removed any record yet, so it is sent no BASE; and their snapshot is ahead of all that fit on its disk.
#[test]
fn a_member_that_is_filled_again_leaves_room_for_its_first_snapshot() {
    let mut it = Cramped::new(1, 16 << 20, [1 << 30, 3 * STATE, 1 << 30]);
    it.all.crash(1);
    let writes = it.writes(0, 25, RECORD);
    it.all.on(0, writes);
    it.all.run_for(secs(5));
    it.wipe(1, "");
    it.wipe(1, "/snapshots");
    it.all.start(1);
    it.all.open([1], |log| log.voters([0, 1, 2].map(id)).keep(256 << 10).when_full(WhenFull::Trim));
    it.all.run_for(secs(300));
    assert!(it.all.status(0).full.is_empty(), "it stays full with {} bytes free", it.free(1));
    it.all.append(1);
}

/// The records that it has missed take the room of the snapshot that it has to fetch again.
#[test]
fn a_member_whose_snapshot_is_damaged_leaves_room_for_the_next_one() {
    let mut it = Cramped::new(1, 16 << 20, [1 << 30, 3 * STATE, 1 << 30]);
    it.all.crash(1);
    let writes = it.writes(0, 25, RECORD);
    it.all.on(0, writes);
    it.all.run_for(secs(5));
    for file in it.files(1, "/snapshots") {
        it.all.world.disk(1, LOG.to_owned() + "/snapshots").put(&file, &vec![7; STATE as usize]);
    }
    it.all.start(1);
    it.open(1);
    it.all.run_for(secs(300));
    assert!(it.all.status(0).full.is_empty(), "it stays full with {} bytes free", it.free(1));
    it.all.append(1);
}

/// The oldest file of the others ends with a record of which only their disks say that it is committed.
#[test]
fn a_leader_that_restarts_hears_from_full_voters_how_far_the_log_is_committed() {
    let mut it = Cramped::new(1, u64::MAX, [1 << 30; 3]);
    let (log, writes) = (it.all.log(0), it.writes(0, 20, RECORD));
    it.all.on(0, async move {
        log.elect(id(0)).await.expect("it leads");
        writes.await;
    });
    let (log, disks) = (it.all.log(0), [1, 2].map(|host| it.all.world.disk(host, LOG)));
    disks.iter().for_each(|disk| disk.worsen(0, &DiskFault::Slow(50 * MS)));
    it.all.run_for(secs(3));
    it.all.begin(0, async move {
        _ = log.append("fits").expect("room");
        rt::sleep(100 * MS).await;
        _ = log.append(vec![7u8; BURST as usize]).expect("room");
    });
    it.all.run_for(90 * MS);
    // Others take room, but none of the reserve.
    (1..3).for_each(|host| it.resize(host, 11 * STATE - BURST));
    it.all.run_for(800 * MS);
    assert_eq!(it.all.status(0).full.len(), 2);
    disks.iter().for_each(|disk| disk.mend(0));
    (0..3).for_each(|host| it.restart(host));
    it.goes_on();
}

#[test]
fn a_recovery_on_a_full_disk_returns_only_when_it_is_durable() {
    let mut it = Cramped::new(1, u64::MAX, [0; 3]);
    it.goes_on();
    it.all.run_for(secs(5));
    (0..3).for_each(|host| it.all.crash(host));
    it.resize(1, 0);
    it.all.start(1);
    let log = it.all.node(1).log("orders").when_full(WhenFull::Trim);
    let recovered = it.all.begin(1, log.recover());
    it.all.run_for(secs(30));
    let has_returned = recovered.lock().unwrap().is_some();
    it.resize(1, 1 << 30);
    if !has_returned {
        it.all.world.eventually(secs(10), "it returns", |_| recovered.lock().unwrap().is_some()).unwrap();
    }
    assert!(matches!(*recovered.lock().unwrap(), Some(Ok(_))));
    it.restart(1);
    it.all.run_for(secs(5));
    assert!(it.all.is_open(1), "it waits for the voters of the old log");
}

/// Its disk has no room for a second file beside the first, and no commit says yet that the last records in that are committed.
#[test]
fn a_disk_that_others_fill_lets_its_copy_remove_its_only_file() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]).when_full(WhenFull::Trim));
    let (log, disk) = (all.log(0), all.world.disk(0, LOG));
    all.on(0, async move {
        for n in 0..40 {
            if n == 10 {
                disk.resize(10 * RECORD + (100 << 10));
                rt::sleep(200 * MS).await;
            }
            log.append(vec![7u8; RECORD as usize]).expect("room").await.expect("it is committed");
        }
    });
}

/// That file can go only when there is one that hides the record.
#[test]
fn a_copy_that_is_short_of_room_removes_its_only_file_though_its_last_record_is_replaced() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).when_full(WhenFull::Trim));
    let write = |all: &mut Machines, host: u32, count: u32| {
        let log = all.log(host);
        all.on(host, async move {
            for _ in 0..count {
                log.append(vec![7u8; RECORD as usize]).expect("room").await.expect("it is committed");
            }
        });
    };
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    write(&mut all, 0, 100);
    all.world.partition(&[0], &[1, 2], true);
    let log = all.log(0);
    let replaced = all.begin(0, async move { log.append("cut off").expect("room").await });
    write(&mut all, 1, 10);
    // Others take room, but none of the reserve.
    all.world.disk(0, LOG).resize(100 * RECORD + (1 << 20));
    all.world.partition(&[0], &[1, 2], false);
    all.end(&replaced).expect("it is committed");
}

/// A file system may show the room of a file only some time after it was removed.
#[test]
fn a_disk_that_shows_freed_room_late_does_not_cost_a_copy_all_its_files() {
    const LATE: Duration = Duration::from_millis(500);
    let disk = Disk::new(1, 1);
    disk.resize(20 * RECORD * 4);
    let sizes = Sizes { file: 4 * RECORD, all: u64::MAX };
    let opening = Opening::Join(Voters::These(vec![id(0)]));
    let mut copy = Replicated::new(id(0), opening, sizes, 7).when_full(WhenFull::Trim);
    let (mut holder, mut now, mut freed) = (disk.hold(), Instant::ZERO, Vec::<(Instant, u64)>::new());
    copy.handle_saved(now, Vec::new(), 0);
    copy.handle_shown(now, [id(0)].into());
    for seq in 1..=85 {
        let mut tail = Tail::new(1, 1, seq, 0);
        tail.append(&[vec![7u8; RECORD as usize]], None, 0).unwrap();
        copy.submit(now, Submission { run: tail.take().unwrap().finish(), last: None, is_named: false });
        while !copy.is_settled() {
            now += MS;
            assert!(now < Instant::ZERO + secs(60), "record {seq} waits");
            copy.handle_timeout(now);
            while let Some((ticket, op)) = copy.poll_store() {
                if let StoreOp::Remove { file } = &op {
                    freed.push((now + LATE, disk.content(file).map_or(0, |it| it.len() as u64)));
                }
                let mut result = holder.run(op);
                if let Ok(Stored::Space { free }) = &mut result {
                    let unseen = freed.iter().filter(|(shown, _)| now < *shown).map(|(_, len)| len).sum();
                    *free = free.saturating_sub(unseen);
                }
                copy.handle_stored(now, ticket, result);
            }
        }
    }
    assert!((1..=3).contains(&freed.len()), "{} files of 20 were removed, for the room of two", freed.len());
}

/// Members write, restart and are cut off, and the state is computed only now and then.
fn storm(seed: u64) {
    let rng = &mut Rng::new(seed, Domain::Application, 0);
    let keep = [256 << 10, 8 << 20, u64::MAX][rng.below(3) as usize];
    let mut it = Cramped::new(seed, keep, [0; 3].map(|_| rng.below(2) * rng.below(3 << 20)));
    for _ in 0..4 {
        let (writer, victim) = (rng.below(3) as u32, rng.below(3) as u32);
        if rng.chance(400_000) {
            it.rest();
        }
        let writes = it.writes(writer, rng.range(2, 8), rng.range(RECORD / 10, RECORD));
        let written = it.all.begin(writer, writes);
        it.all.run_for(MS * rng.below(2_000) as u32 * [1, 10][rng.below(2) as usize] / 2);
        let others = [1, 2].map(|n| (victim + n) % 3);
        let restarts = match rng.below(4) {
            0 => vec![victim],
            1 => others.into(),
            2 => vec![0, 1, 2],
            _ => Vec::new(),
        };
        restarts.iter().for_each(|host| it.restart(*host));
        if rng.chance(300_000) {
            it.all.world.partition(&[victim], &others, true);
            it.all.run_for(secs(rng.range(1, 12)));
            it.all.world.partition(&[victim], &others, false);
        }
        it.compute();
        if !restarts.contains(&writer) {
            it.all.end(&written);
        }
    }
    it.goes_on();
}

#[test]
fn a_log_on_the_smallest_disks_goes_on_after_restarts_and_cuts() {
    (0..4).for_each(storm);
}

#[test]
#[ignore = "takes minutes"]
fn the_same_with_many_seeds() {
    let failed: Vec<u64> =
        (4..200).filter(|seed| std::panic::catch_unwind(|| storm(*seed)).is_err()).collect();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

/// It gets the log from its first record on, and so begins with lists whose voters it never hears.
#[test]
fn a_new_member_trims_while_it_catches_up_though_the_voters_of_those_records_are_gone() {
    let mut it = Cramped { all: Machines::new(&[""; 3]), keep: 16 << 20, fold: None };
    it.all.open([1, 0], |log| log.voters([id(1)]).keep(16 << 20));
    it.compute();
    let writes = it.writes(0, 20, RECORD);
    it.all.on(0, writes);
    let log = it.all.log(0);
    it.all.on(0, async move { log.members([id(0)]).await.expect("it votes") });
    it.all.run_for(secs(5));
    it.all.crash(1);
    it.resize(2, STATE * 9 / 4 + 2 * BURST + (2 << 20) + (256 << 10));
    it.all.open([2], |log| log.voters([id(0)]).keep(256 << 10).when_full(WhenFull::Trim));
    it.all.run_for(secs(120));
    assert!(it.all.status(0).full.is_empty(), "it stays full with {} bytes free", it.free(2));
    it.all.append(2);
}

/// It and the leader vote in the last list that it has, and are no majority there.
#[test]
fn a_voter_that_was_away_trims_while_it_catches_up_though_the_other_voters_of_its_list_are_gone() {
    let mut it = Cramped { all: Machines::new(&[""; 4]), keep: 16 << 20, fold: None };
    let voters = [0, 1, 2, 3].map(id);
    let small = |log: ReplicatedLogBuilder| log.voters(voters).keep(256 << 10).when_full(WhenFull::Trim);
    it.all.open([0, 2, 3], |log| log.voters(voters).keep(16 << 20));
    it.all.open([1], small);
    it.compute();
    it.all.append(1);
    it.all.crash(1);
    let writes = it.writes(0, 20, RECORD);
    it.all.on(0, writes);
    let log = it.all.log(0);
    it.all.on(0, async move { log.members([id(0)]).await.expect("it votes") });
    it.all.run_for(secs(5));
    (2..4).for_each(|host| it.all.crash(host));
    it.resize(1, STATE * 9 / 4 + 2 * BURST + (2 << 20) + (256 << 10));
    it.all.start(1);
    it.all.open([1], small);
    it.all.run_for(secs(120));
    assert!(it.all.status(0).full.is_empty(), "it stays full with {} bytes free", it.free(1));
    it.all.append(1);
}

/// It hears the leader first when it restarts. The other voters have no room for the snapshot.
#[test]
fn a_learner_with_room_does_not_trim_by_the_snapshot_of_its_leader_alone() {
    let mut it = Cramped { all: Machines::new(&[""; 4]), keep: 256 << 10, fold: None };
    (0..4).for_each(|host| it.open(host));
    let log = it.all.log(0);
    it.all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    it.compute();
    it.all.append(3);
    (1..3).for_each(|host| it.all.world.disk(host, LOG.to_owned() + "/snapshots").resize(0));
    let writes = it.writes(0, 6, RECORD);
    it.all.on(0, writes);
    it.all.run_for(secs(5));
    it.all.crash(3);
    (1..3).for_each(|host| it.all.world.pause(host));
    it.all.start(3);
    it.open(3);
    let log = it.all.log(3);
    it.all.run_for(secs(1));
    let first = it.all.on(3, async move { log.tail(Start::At(1)).next().await });
    assert!(matches!(first, Ok(Entry::Record(_))), "{first:?}");
}
