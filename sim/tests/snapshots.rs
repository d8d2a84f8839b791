//! What the members of a replicated log keep on their disks: they trim below snapshots, mend damage, and outlast a full disk.
// Where bugs are planted, `exhaust_planted` calls these, one after the other.
#![cfg_attr(feature = "planted", allow(dead_code))]

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use net_proto::storage::StoreOp;
use net_sdk::db::NetDb;
use net_sdk::fold::{Fold, Folded};
use net_sdk::log::{Entry, Gone, LogError, ReplicaFailure, Start, Status, WhenFull};
use net_sdk::{Invite, Mesh, ReplicatedLog, rt};
use net_sim::disk::Disk;
use net_sim::keyed::mix;
use net_sim::plan::{DiskFault, Moment, Nodes, What};
use net_sim::{Fault, Sim, World};
use serde::{Deserialize, Serialize};

use crate::common::machines::{id, identity};

const FOLDER: &str = "node/net-logs/orders";
const SNAPSHOTS: &str = "node/net-logs/orders/snapshots";
const LONG: Duration = Duration::from_secs(90);
/// What a log keeps that trims: four files of the smallest size.
const KEEP: u64 = 256 << 10;
const CHUNK: usize = 256 << 10;

/// The tests that find the planted bugs.
#[cfg(feature = "planted")]
pub const BREAKERS: [fn(); 3] = [
    nothing_is_trimmed_before_a_majority_has_the_snapshot,
    a_state_outlives_all_members_that_had_its_records,
    a_copy_whose_newest_file_was_cut_or_removed_is_a_new_one,
];

const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Depends on every record and its position, and is as large as the newest ones that it keeps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Ledger {
    count: u64,
    chain: u64,
    newest: VecDeque<String>,
}

impl Fold for Ledger {
    /// How many records it is to keep, and one.
    type Record = (usize, String);
    const NAME: &'static str = "ledger";
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, _: Duration, (keeps, text): Self::Record) -> Result<(), String> {
        let number = text.bytes().take(24).fold(position, |number, byte| mix(number + u64::from(byte) % 7));
        (self.count, self.chain) = (self.count + 1, mix(self.chain ^ number));
        self.newest.push_back(text);
        self.newest.drain(..self.newest.len().saturating_sub(keeps));
        Ok(())
    }
}

/// A record of 8 KiB that is found by its number.
fn text(n: u64) -> String {
    format!("<{n:06}>{}", ".".repeat(8_184))
}

/// How a machine opens the log.
#[derive(Clone, Copy, Default)]
struct Setup {
    keep: Option<u64>,
    when_full: WhenFull,
    folds: bool,
    restores: bool,
    /// It appends by itself, until that is over.
    writes: bool,
}

const TRIMS: Setup =
    Setup { keep: Some(KEEP), when_full: WhenFull::Wait, folds: false, restores: false, writes: false };
const FOLDS: Setup = Setup { folds: true, ..TRIMS };

struct Member {
    log: ReplicatedLog,
    ledger: Option<Folded<Ledger>>,
}

/// It outlives the machines.
#[derive(Default)]
struct Truth {
    invite: Option<Invite>,
    setups: BTreeMap<u32, Setup>,
    members: BTreeMap<u32, Weak<Member>>,
    refused: Option<LogError>,
    /// Records of those who append by themselves.
    appended: u64,
    confirmed: u64,
    is_over: bool,
}

#[derive(Clone, Default)]
struct Board(Arc<Mutex<Truth>>);

impl Board {
    fn get(&self) -> MutexGuard<'_, Truth> {
        self.0.lock().unwrap()
    }

    fn member(&self, host: u32) -> Option<Arc<Member>> {
        self.get().members.get(&host)?.upgrade()
    }

    fn status(&self, host: u32) -> Status {
        self.member(host).map(|member| member.log.status()).unwrap_or_default()
    }

    async fn live(self, host: u32) {
        let builder = Mesh::builder().dir("node").identity(identity(host));
        let builder = match self.get().invite.as_ref() {
            Some(invite) if host > 0 => builder.join(invite),
            Some(invite) => builder.mesh(invite.mesh.clone()),
            None => builder,
        };
        let mesh = builder.start().await.expect("the node starts");
        self.get().invite.get_or_insert(mesh.invite());
        let setup = self.get().setups[&host];
        let builder = mesh.log("orders").voters([0, 1, 2].map(id)).when_full(setup.when_full);
        let builder = builder.keep(setup.keep.unwrap_or(u64::MAX));
        let log = match if setup.restores { builder.restore().await } else { builder.open().await } {
            Ok(log) => log,
            Err(why) => return self.get().refused = Some(why),
        };
        let ledger =
            if setup.folds { Some(log.fold::<Ledger>().await.expect("there is a state")) } else { None };
        let member = Arc::new(Member { log, ledger });
        self.get().members.insert(host, Arc::downgrade(&member));
        while let Some(ledger) = member.ledger.as_ref().filter(|_| setup.writes && !self.get().is_over) {
            self.get().appended += 1;
            let record = (8, text(self.get().appended));
            match ledger.append(&record).expect("room").await {
                Ok(position) => {
                    self.get().confirmed += 1;
                    ledger.after(position).await.expect("it is in the state");
                }
                Err(why) => assert_eq!(why, LogError::Unsure),
            }
            rt::sleep(millis(100)).await;
        }
        pending().await
    }
}

/// Four machines, of which the first three found the log.
struct Net {
    world: World,
    board: Board,
}

impl Net {
    fn new(seed: u64, setups: [Setup; 3]) -> Self {
        let mut net = Self { world: Sim::new(seed).world(), board: Board::default() };
        for _ in 0..4 {
            let (host, board) = (net.world.host(), net.board.clone());
            net.world.on_restart(host, move |world, host| {
                world.start_task(host, |runtime| rt::enter(runtime, board.clone().live(host)));
            });
        }
        for (host, setup) in (0..).zip(setups) {
            net.start(host, setup);
            net.until("there is a mesh", |board| board.get().invite.is_some());
        }
        (0..3).for_each(|host| net.opens(host));
        net
    }

    fn start(&mut self, host: u32, setup: Setup) {
        self.board.get().setups.insert(host, setup);
        let board = self.board.clone();
        self.world.start_task(host, |runtime| rt::enter(runtime, board.live(host)));
    }

    fn opens(&mut self, host: u32) {
        self.until(&format!("{host} opens the log"), |board| board.member(host).is_some());
    }

    fn join(&mut self, host: u32, setup: Setup) {
        self.start(host, setup);
        self.opens(host);
    }

    fn crash(&mut self, host: u32) {
        self.world.crash_host(host);
        self.board.get().members.remove(&host);
    }

    /// Closes the log first, so that the disk has everything.
    fn stop(&mut self, host: u32) {
        self.on(host, async |member| member.log.close().await);
        self.wait(10);
        let disk = self.world.disk(host, FOLDER);
        disk.names().iter().for_each(|file| disk.put(file, &disk.content(file).expect("it is listed")));
        self.crash(host);
    }

    fn wait(&mut self, time: u64) {
        self.world.run_for(millis(time)).unwrap();
    }

    #[track_caller]
    fn until(&mut self, what: &str, is: impl Fn(&Board) -> bool) {
        self.world.eventually(LONG, what, |_| is(&self.board)).unwrap();
    }

    /// Has a machine do something, and does not wait for it.
    fn begin<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        host: u32,
        job: impl FnOnce(Arc<Member>) -> F,
    ) -> Arc<Mutex<Option<T>>> {
        let (job, result) =
            (job(self.board.member(host).expect("it has the log open")), Arc::new(Mutex::new(None)));
        let done = result.clone();
        self.world.start_task(host, |runtime| {
            rt::enter(runtime, async move {
                let result = job.await;
                *done.lock().unwrap() = Some(result);
            })
        });
        result
    }

    #[track_caller]
    fn end<T>(&mut self, job: &Mutex<Option<T>>) -> T {
        self.until("a job ends", |_| job.lock().unwrap().is_some());
        job.lock().unwrap().take().expect("it has ended")
    }

    #[track_caller]
    fn on<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        host: u32,
        job: impl FnOnce(Arc<Member>) -> F,
    ) -> T {
        let job = self.begin(host, job);
        self.end(&job)
    }

    /// Appends the records with these numbers, one after the other. The ledger is to keep so many.
    #[track_caller]
    fn write(&mut self, host: u32, numbers: std::ops::Range<u64>, keeps: usize) {
        self.on(host, async move |member| {
            for n in numbers {
                let receipt = member.log.typed(1).append(&(keeps, text(n))).expect("room");
                receipt.await.expect("it is committed");
            }
        });
    }

    /// The numbers of all records that a machine reads, and why others are missing.
    #[track_caller]
    fn read(&mut self, host: u32) -> (Vec<u64>, Vec<Gone>) {
        self.on(host, async |member| read(&member.log, member.log.latest().await.expect("a majority")).await)
    }

    #[track_caller]
    fn has_all(&mut self, host: u32, count: u64) {
        assert_eq!(self.read(host), ((0..count).collect(), Vec::new()), "at {host}");
    }

    #[track_caller]
    fn ledger(&mut self, host: u32) -> Ledger {
        self.on(host, async |member| {
            let (ledger, last) =
                (member.ledger.as_ref().expect("it folds"), member.log.latest().await.expect("a majority"));
            Ledger::clone(&ledger.through(last).await.expect("there is a state"))
        })
    }

    fn elect(&mut self, host: u32) {
        self.on(host, async move |member| member.log.elect(id(host)).await.expect("it votes"));
    }

    /// Turns a bit over in the record with this number.
    fn damage(&self, host: u32, n: u64) {
        let (disk, begin) = (self.world.disk(host, FOLDER), format!("<{n:06}>"));
        let found = records(&disk).into_iter().find_map(|file| {
            let bytes = disk.content(&file)?;
            Some((bytes.windows(8).position(|it| it == begin.as_bytes())?, bytes, file))
        });
        let (at, mut bytes, file) = found.expect("it has that record");
        bytes[at + 100] ^= 1;
        disk.put(&file, &bytes);
    }

    /// Whether its disk lacks the first records. Readers may still find them in memory.
    fn has_trimmed(&self, host: u32) -> bool {
        records(&self.world.disk(host, FOLDER)).iter().all(|file| !file.contains("-0000000000000001-"))
    }

    fn backup(&self, host: u32) -> Vec<(String, Vec<u8>)> {
        let disk = self.world.disk(host, FOLDER);
        disk.names()
            .into_iter()
            .map(|file| (file.clone(), disk.content(&file).expect("it is listed")))
            .collect()
    }

    fn put_back(&self, host: u32, backup: &[(String, Vec<u8>)]) {
        let disk = self.world.disk(host, FOLDER);
        disk.names().into_iter().for_each(|file| remove(&disk, file));
        backup.iter().for_each(|(file, bytes)| disk.put(file, bytes));
    }
}

async fn read(log: &ReplicatedLog, last: u64) -> (Vec<u64>, Vec<Gone>) {
    let (mut tail, mut numbers, mut lost) =
        (log.typed::<(usize, String)>(1).tail(Start::At(1)), Vec::new(), Vec::new());
    loop {
        match tail.next().await.expect("it is read") {
            Entry::Lost { why, .. } => lost.push(why),
            Entry::Record(record) => {
                numbers.push(record.value.1[1..7].parse().expect("a number"));
                if record.position == last {
                    return (numbers, lost);
                }
            }
        }
    }
}

/// The files with records, the newest last.
fn records(disk: &Disk) -> Vec<String> {
    disk.names().into_iter().filter(|file| file.starts_with('0')).collect()
}

fn size(disk: &Disk) -> u64 {
    disk.names().iter().filter_map(|file| disk.content(file)).map(|bytes| bytes.len() as u64).sum()
}

fn remove(disk: &Disk, file: String) {
    disk.hold().run(StoreOp::Remove { file }).expect("it is removed");
}

// --- snapshots

#[cfg_attr(not(feature = "planted"), test)]
fn a_new_member_goes_on_from_a_snapshot_of_several_holders_and_resumes_it_after_a_crash() {
    let mut net = Net::new(1, [FOLDS, TRIMS, TRIMS]);
    net.write(0, 0..700, 320);
    net.wait(2_000);
    assert_eq!(net.read(1).1, [Gone::Expired], "who has no fold trims, too");
    let of_followers = |world: &World| [1, 2].map(|host| world.stats_between(host, 3).bytes as usize);
    let chunks = |world: &World| {
        let disk = world.disk(3, SNAPSHOTS);
        let part = disk
            .names()
            .into_iter()
            .find(|file| file.ends_with(".part"))
            .and_then(|file| disk.content(&file));
        part.unwrap_or_default().chunks(CHUNK).filter(|chunk| chunk[0] != 0).count()
    };
    net.elect(0);
    // Until it knows all members it can keep nothing.
    let disk = net.world.disk(3, SNAPSHOTS);
    disk.resize(0);
    net.start(3, FOLDS);
    net.wait(5_500);
    let idle = of_followers(&net.world);
    disk.resize(u64::MAX);
    disk.worsen(0, &DiskFault::Slow(millis(5)));
    net.world.eventually(LONG, "most of it is there", |world| chunks(world) >= 9).unwrap();
    net.crash(3);
    net.wait(500);
    let before = of_followers(&net.world);
    assert!((0..2).all(|n| before[n] - idle[n] > CHUNK), "{idle:?}, then {before:?}");
    // The only one that has computed it.
    let ledger = net.ledger(0);
    net.crash(0);
    net.wait(2_000);
    let leader = if net.board.status(1).leader == Some(id(1)) { 0 } else { 1 };
    net.join(3, FOLDS);
    assert!(net.ledger(3) == ledger && ledger.count == 700);
    let again = of_followers(&net.world)[1 - leader] - before[1 - leader];
    assert!(again < 3 * CHUNK, "{again} bytes came of who does not lead");
    let (numbers, lost) = net.read(3);
    assert_eq!((numbers.clone(), lost), ((numbers[0]..700).collect(), vec![Gone::Expired]));
}

#[cfg_attr(not(feature = "planted"), test)]
fn nothing_is_trimmed_before_a_majority_has_the_snapshot() {
    let mut net = Net::new(1, [FOLDS, TRIMS, TRIMS]);
    net.wait(500);
    [1, 2].into_iter().for_each(|host| net.world.disk(host, SNAPSHOTS).resize(0));
    net.write(0, 0..100, 4);
    net.wait(3_000);
    assert!(!(0..3).any(|host| net.has_trimmed(host)));
    net.world.disk(1, SNAPSHOTS).resize(u64::MAX);
    net.wait(3_000);
    for host in [0, 1] {
        assert!(size(&net.world.disk(host, FOLDER)) < 2 * KEEP, "{host} has not trimmed");
    }
    assert!(!net.has_trimmed(2), "it has no snapshot itself");
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_new_member_that_restarts_before_it_has_noted_a_fold_keeps_the_records() {
    let mut net = Net::new(1, [FOLDS, Setup::default(), Setup::default()]);
    net.elect(1);
    net.write(1, 0..100, 4);
    net.world.disk(3, SNAPSHOTS).worsen(0, &DiskFault::Full);
    net.join(3, TRIMS);
    net.write(3, 100..160, 4);
    net.stop(3);
    assert_eq!(net.world.disk(3, SNAPSHOTS).names(), [""; 0]);
    net.join(3, TRIMS);
    assert!(!net.has_trimmed(3), "it took the log for one without folds, as nobody had spoken yet");
}

#[cfg_attr(not(feature = "planted"), test)]
fn new_voters_that_are_still_without_a_snapshot_keep_the_records_when_its_holders_are_away() {
    let mut net = Net::new(1, [FOLDS, Setup::default(), Setup::default()]);
    net.elect(1);
    net.write(1, 0..100, 4);
    net.wait(3_000);
    net.world.disk(3, SNAPSHOTS).resize(100);
    net.join(3, TRIMS);
    net.on(3, async |member| member.log.members([id(3)]).await.expect("it votes alone"));
    net.wait(1_000);
    (0..3).for_each(|host| net.stop(host));
    net.write(3, 100..160, 4);
    net.wait(3_000);
    assert!(!net.has_trimmed(3));
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_member_without_room_for_snapshots_keeps_no_majority_from_trimming_while_records_come() {
    let mut net = Net::new(1, [FOLDS, TRIMS, TRIMS]);
    net.wait(500);
    net.world.disk(2, SNAPSHOTS).resize(0);
    for round in 0..20 {
        net.write(0, 10 * round..10 * (round + 1), 4);
        net.wait(300);
    }
    for host in [0, 1] {
        assert!(size(&net.world.disk(host, FOLDER)) < 4 * KEEP, "{host} has not trimmed");
    }
    assert!(net.board.status(0).full.is_empty(), "it has room for records");
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_log_at_rest_is_trimmed_once_there_is_room_for_the_snapshot_that_others_get() {
    let mut net = Net::new(1, [FOLDS, TRIMS, TRIMS]);
    net.wait(500);
    net.world.disk(0, SNAPSHOTS).resize(0);
    net.write(0, 0..100, 4);
    net.wait(1_500);
    assert!(!(0..3).any(|host| net.has_trimmed(host)));
    net.world.disk(0, SNAPSHOTS).resize(u64::MAX);
    net.wait(10_000);
    assert!((0..3).all(|host| net.has_trimmed(host)));
}

/// The first file goes with the second snapshot, which is written only after the last record was applied.
#[cfg_attr(not(feature = "planted"), test)]
fn a_log_at_rest_is_trimmed_after_a_burst() {
    let mut net = Net::new(1, [FOLDS, TRIMS, TRIMS]);
    net.write(0, 0..12, 4);
    net.wait(500);
    assert!(!net.has_trimmed(0));
    net.on(0, async |member| {
        let append = |n| member.log.typed(1).append(&(4usize, text(n))).expect("room");
        for receipt in (12..100).map(append).collect::<Vec<_>>() {
            receipt.await.expect("it is committed");
        }
    });
    net.wait(3_000);
    assert!(net.has_trimmed(0));
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_state_outlives_all_members_that_had_its_records() {
    let mut net = Net::new(1, [FOLDS, TRIMS, TRIMS]);
    net.write(0, 0..100, 4);
    let ledger = net.ledger(0);
    net.world.disk(3, SNAPSHOTS).resize(0);
    net.start(3, TRIMS);
    let alone = net.begin(0, async |member| member.log.members([id(3)]).await);
    net.wait(5_000);
    assert!(net.board.status(0).voters().all(|voter| voter != id(3)), "it votes without the snapshot");
    net.world.disk(3, SNAPSHOTS).resize(u64::MAX);
    net.end(&alone).expect("it votes");
    (0..4).for_each(|host| net.crash(host));
    net.join(3, FOLDS);
    assert!(net.ledger(3) == ledger);
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_fold_that_is_open_while_its_member_falls_behind_goes_on_from_a_snapshot() {
    let mut net = Net::new(1, [FOLDS; 3]);
    net.write(0, 0..3, 4);
    let fault = What::partition(Nodes::one(2), Nodes::of(0..2));
    net.world.schedule_fault(Fault::new(millis(0), 2 * LONG, fault));
    net.wait(70_000);
    let waits =
        net.begin(2, async |member| member.log.typed(1).append(&(4usize, text(100))).expect("room").await);
    net.write(0, 3..100, 4);
    net.wait(2_000);
    net.world.heal();
    net.end(&waits).expect("no leader had it, so it is not in doubt");
    let ledger = net.ledger(2);
    assert!(ledger == net.ledger(0) && ledger.count == 101);
    assert_eq!(net.read(2).1, [Gone::Expired]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_database_holds_records_on_all_members_until_it_is_forgotten() {
    let mut net = Net::new(1, [TRIMS; 3]);
    let tasks = net.on(0, async |member| {
        let db = NetDb::on(&member.log).await.expect("it opens");
        for n in 0..100 {
            let task = db.tasks().create(text(n)).await.expect("it is created");
            if n % 20 > 0 {
                db.tasks().delete(task).await.expect("it is deleted");
            }
        }
        let tasks = db.read().await.expect("a state").tasks.len();
        db.fold().close().await;
        tasks
    });
    net.wait(2_000);
    // A damaged snapshot is fetched again.
    net.stop(1);
    let disk = net.world.disk(1, SNAPSHOTS);
    disk.names().iter().for_each(|file| disk.put(file, b"something else"));
    net.join(1, TRIMS);
    net.wait(1_000);
    let found = net.on(1, async |member| {
        assert!(matches!(member.log.tail(Start::At(1)).next().await, Ok(Entry::Lost { .. })));
        let db = NetDb::on(&member.log).await.expect("it opens");
        let tasks = db.read().await.expect("a state").tasks.len();
        db.fold().close().await;
        tasks
    });
    assert_eq!((tasks, found), (5, 5));
    net.write(0, 0..100, 0);
    net.wait(2_000);
    assert!(size(&net.world.disk(2, FOLDER)) > 3 * KEEP, "it never had the database open");
    net.on(0, async |member| member.log.forget_fold("netdb").await.expect("it is closed"));
    net.wait(2_000);
    assert!(size(&net.world.disk(2, FOLDER)) < 2 * KEEP);
}

/// All write, fold and trim, while machines crash in the middle of it, stay away for long and lose their files.
fn storm(seed: u64) {
    let setup = Setup { writes: true, ..FOLDS };
    let mut net = Net::new(seed, [setup; 3]);
    net.wait(4_000);
    net.start(3, setup);
    for n in 0..8 {
        let draw = mix(mix(seed) + n);
        let (host, lasting) = ((draw >> 8) as u32 % 4, millis(100 + (draw >> 16) % 5_000));
        let fault = |what| Fault::new(millis(n * 1_800), lasting, what);
        let crash = |host| fault(What::Crash(host)).on(Moment::Disk(1 + (draw >> 40) % 40));
        net.world.schedule_fault(match draw % 6 {
            // While it fetches its first snapshot.
            _ if n == 0 => crash(3),
            0..=2 => crash(host),
            3 => fault(What::partition(Nodes::one(host), Nodes::of((0..4).filter(|n| *n != host)))),
            4 => fault(What::Disk(host, DiskFault::Slow(millis(200)))),
            _ => fault(What::Pause(host)),
        });
    }
    net.wait(18_000);
    net.world.heal();
    (0..4).for_each(|host| net.opens(host));
    let wiped = (seed % 4) as u32;
    net.crash(wiped);
    net.put_back(wiped, &[]);
    net.join(wiped, setup);
    net.board.get().is_over = true;
    net.wait(3_000);
    (0..4).for_each(|host| _ = net.ledger(host));
    let ledger = net.ledger(0);
    for host in 0..4 {
        assert!(net.ledger(host) == ledger, "{host} has another state");
        assert!(net.has_trimmed(host) && !net.read(host).1.contains(&Gone::Damaged), "at {host}");
    }
    let truth = net.board.get();
    assert!((truth.confirmed..=truth.appended).contains(&ledger.count), "{} records", ledger.count);
    assert_eq!(truth.refused, None);
}

#[cfg_attr(not(feature = "planted"), test)]
fn all_have_the_same_state_whatever_breaks_while_they_trim() {
    net_sim::check::once_each("all_have_the_same_state_whatever_breaks_while_they_trim", 4, |sim| {
        storm(sim.seed());
        Ok(())
    });
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_new_member_gets_the_records_of_terms_that_the_leader_has_forgotten() {
    let mut net = Net::new(1, [Setup::default(); 3]);
    net.write(0, 0..2, 0);
    net.on(0, async |member| member.log.members([id(0), id(1)]).await.expect("they vote"));
    net.stop(2);
    for round in 0..21 {
        net.on(0, async |member| {
            for term in 0..100 {
                member.log.elect(id(1 - term % 2)).await.expect("it votes");
            }
        });
        net.write(0, 2 + round..3 + round, 0);
    }
    assert!(net.board.status(0).term > 2_060);
    for host in [2, 3] {
        net.join(host, Setup::default());
        net.has_all(host, 23);
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_new_member_gets_from_other_voters_what_the_leader_alone_has_trimmed() {
    let mut net = Net::new(1, [TRIMS, Setup::default(), Setup::default()]);
    net.elect(0);
    net.write(0, 0..100, 0);
    net.wait(2_000);
    assert!(net.has_trimmed(0));
    net.join(3, Setup::default());
    net.has_all(3, 100);
}

// --- damage

/// Three members with 20 records that are on their disks only, after this was done to those.
fn damaged(harm: impl FnOnce(&Net)) -> Net {
    let mut net = Net::new(1, [Setup::default(); 3]);
    net.write(0, 0..20, 0);
    (0..3).for_each(|host| net.has_all(host, 20));
    net.wait(1_500);
    (0..3).for_each(|host| net.stop(host));
    harm(&net);
    (0..3).for_each(|host| net.start(host, Setup::default()));
    (0..3).for_each(|host| net.opens(host));
    net.elect(0);
    net
}

#[cfg_attr(not(feature = "planted"), test)]
fn damaged_records_come_from_other_members_and_stay() {
    let mut net = damaged(|net| {
        [(0, 3), (0, 4), (0, 9), (1, 9), (1, 12), (2, 3)]
            .into_iter()
            .for_each(|(host, n)| net.damage(host, n))
    });
    net.join(3, Setup::default());
    [3, 0, 1, 2].into_iter().for_each(|host| net.has_all(host, 20));
    net.crash(1);
    net.join(1, Setup::default());
    [0, 2, 3].into_iter().for_each(|host| net.crash(host));
    let alone = net.on(1, async |member| read(&member.log, member.log.last()).await);
    assert_eq!(alone, ((0..20).collect(), Vec::new()));
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_leader_that_cannot_read_its_file_passes_on_what_others_have() {
    let mut net = damaged(|_| {});
    let disk = net.world.disk(0, FOLDER);
    records(&disk).into_iter().for_each(|file| remove(&disk, file));
    net.join(3, Setup::default());
    net.has_all(3, 20);
    assert_eq!(net.board.status(3).leader, Some(id(0)));
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_reader_waits_for_damaged_records_until_no_voter_can_have_them() {
    let mut net = damaged(|net| {
        [(0, 3), (1, 3), (0, 9), (1, 9), (2, 9)].into_iter().for_each(|(host, n)| net.damage(host, n))
    });
    net.crash(2);
    let reads = net.begin(0, async |member| read(&member.log, member.log.last()).await);
    net.wait(5_000);
    assert_eq!(net.board.status(0).damaged.len(), 1);
    net.start(2, Setup::default());
    assert_eq!(net.end(&reads), ((0..20).filter(|n| *n != 9).collect(), vec![Gone::Damaged]));
}

#[cfg_attr(not(feature = "planted"), test)]
fn records_that_the_others_cannot_read_for_a_while_are_not_lost() {
    let mut net = damaged(|net| net.damage(0, 3));
    // From then on nothing is written.
    net.wait(3_000);
    let disks = [1, 2].map(|host| net.world.disk(host, FOLDER));
    disks.iter().for_each(|disk| disk.worsen(0, &DiskFault::Errors(1_000_000)));
    let reads = net.begin(0, async |member| read(&member.log, member.log.last()).await);
    net.wait(3_000);
    disks.iter().for_each(|disk| disk.mend(0));
    assert_eq!(net.end(&reads), ((0..20).collect(), Vec::new()));
}

/// Counts the records that are left.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Tally(u64);

impl Fold for Tally {
    type Record = (usize, String);
    const NAME: &'static str = "tally";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, _: Self::Record) -> Result<(), String> {
        self.0 += 1;
        Ok(())
    }

    fn can_miss(&self, _: &std::ops::Range<u64>, _: Gone) -> bool {
        true
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_state_that_skipped_damage_opens_while_a_voter_is_away() {
    let mut net = damaged(|net| (0..3).for_each(|host| net.damage(host, 9)));
    let count = |net: &mut Net| {
        net.on(0, async |member| {
            let tally = member.log.fold::<Tally>().await.expect("there is a state");
            let count = Tally::clone(&tally.read().await.expect("there is a state")).0;
            tally.close().await;
            count
        })
    };
    assert_eq!(count(&mut net), 19);
    net.crash(2);
    assert_eq!(count(&mut net), 19);
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_fold_is_open_only_when_a_majority_keeps_its_records() {
    let mut net = Net::new(1, [TRIMS; 3]);
    net.elect(1);
    net.write(1, 0..3, 0);
    net.has_all(0, 3);
    let cut = |net: &mut Net| {
        let partition = What::partition(Nodes::one(0), Nodes::of(1..3));
        net.world.schedule_fault(Fault::new(millis(0), millis(8_000), partition));
        net.wait(10);
    };
    cut(&mut net);
    let opened = net.begin(0, async |member| member.log.fold::<Ledger>().await.expect("there is a state"));
    net.wait(3_000);
    assert!(opened.lock().unwrap().is_none(), "nobody else knows of it");
    let ledger = net.end(&opened);
    net.on(0, async move |_| ledger.close().await);

    // From now on the others keep its records, and it is opened without them.
    cut(&mut net);
    let ledger = net.begin(0, async |member| member.log.fold::<Ledger>().await.expect("there is a state"));
    net.write(1, 3..100, 0);
    net.wait(2_000);
    assert!(ledger.lock().unwrap().is_some() && !net.has_trimmed(1) && !net.has_trimmed(2));
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_fold_that_comes_too_late_keeps_no_member_from_trimming() {
    let mut net = Net::new(1, [TRIMS; 3]);
    net.write(0, 0..100, 0);
    net.wait(1_000);
    net.stop(2);
    net.join(2, TRIMS);
    assert!(net.on(2, async |member| member.log.fold::<Ledger>().await.is_err()));
    net.write(0, 100..200, 0);
    net.wait(3_000);
    for host in 0..3 {
        assert!(size(&net.world.disk(host, FOLDER)) < 2 * KEEP, "{host} has not trimmed");
    }
}

/// Only the machines 0 and 1 have the records from 20 on, and all are down. A backup of 1 from before them.
fn confirmed_by_two() -> (Net, Vec<(String, Vec<u8>)>) {
    let mut net = Net::new(1, [Setup { keep: Some(4 * KEEP), ..TRIMS }; 3]);
    net.elect(0);
    net.write(0, 0..20, 0);
    net.has_all(2, 20);
    net.crash(2);
    let backup = net.backup(1);
    net.write(0, 20..40, 0);
    net.crash(0);
    net.stop(1);
    (net, backup)
}

/// Machine 1 has forgotten records. It does not elect 2, which never had them; and when 0 is back it votes again.
fn elects_nobody(mut net: Net, setup: Setup) {
    net.start(1, setup);
    net.start(2, Setup::default());
    net.wait(8_000);
    assert!(net.board.member(2).is_none(), "there is a leader without the records");
    net.join(0, Setup::default());
    (0..3).for_each(|host| net.opens(host));
    (0..3).for_each(|host| net.has_all(host, 40));
    net.wait(1_000);
    net.crash(0);
    net.write(1, 40..41, 0);
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_copy_whose_newest_file_was_cut_or_removed_is_a_new_one() {
    for left in [None, Some(0), Some(20_000)] {
        let (net, _) = confirmed_by_two();
        let disk = net.world.disk(1, FOLDER);
        let file = records(&disk).pop().expect("it has files");
        match left {
            Some(len) => disk.put(&file, &disk.content(&file).expect("it is listed")[..len]),
            None => remove(&disk, file),
        }
        elects_nobody(net, Setup::default());
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_copy_that_does_not_know_how_far_it_had_come_is_a_new_one() {
    for is_gone in [false, true] {
        let (net, _) = confirmed_by_two();
        let disk = net.world.disk(1, FOLDER);
        remove(&disk, records(&disk).pop().expect("it has files"));
        disk.put("reached", &[7; 100]);
        if is_gone {
            remove(&disk, "reached".into());
        }
        elects_nobody(net, Setup::default());
        assert_eq!(disk.content("reached").map(|note| note.len()), Some(36), "it has a note again");
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_copy_with_damage_in_records_that_may_not_be_committed_opens_without_them() {
    let mut net = Net::new(1, [Setup::default(); 3]);
    net.elect(0);
    net.write(0, 0..5, 0);
    net.wait(1_500);
    // The leader writes them, and hears nothing.
    [1, 2].into_iter().for_each(|host| net.crash(host));
    for n in 90..92 {
        net.begin(0, async move |member| member.log.typed(1).append(&(0usize, text(n))).map(drop));
        net.wait(100);
    }
    net.stop(0);
    net.damage(0, 90);
    (0..3).for_each(|host| net.start(host, Setup::default()));
    (0..3).for_each(|host| net.opens(host));
    (0..3).for_each(|host| net.has_all(host, 5));
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_backup_comes_back_as_a_new_copy() {
    let (net, backup) = confirmed_by_two();
    net.put_back(1, &backup);
    elects_nobody(net, Setup { restores: true, ..Setup::default() });
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_leader_notices_a_copy_that_was_put_back_without_a_word() {
    let mut net = Net::new(1, [Setup::default(); 3]);
    net.elect(0);
    net.write(0, 0..5, 0);
    let backup = net.backup(1);
    net.write(0, 5..10, 0);
    net.has_all(1, 10);
    net.crash(1);
    net.put_back(1, &backup);
    net.start(1, Setup::default());
    net.until("it loses its vote", |board| board.status(0).voters().count() == 2);
    net.until("it has it again", |board| board.status(0).voters().count() == 3);
    net.opens(1);
    net.has_all(1, 10);
}

#[cfg_attr(not(feature = "planted"), test)]
fn the_only_voter_does_not_go_on_from_a_backup_unless_it_is_told_to_recover() {
    let mut net = Net::new(1, [Setup::default(); 3]);
    net.on(0, async |member| member.log.members([id(0)]).await.expect("it votes"));
    net.stop(0);
    net.start(0, Setup { restores: true, ..Setup::default() });
    net.until("it is refused", |board| board.get().refused.is_some());
    assert!(matches!(net.board.get().refused, Some(LogError::Replica { why: ReplicaFailure::Alone, .. })));
}

#[cfg_attr(not(feature = "planted"), test)]
fn another_member_goes_on_from_a_backup_of_the_only_voter() {
    let mut net = Net::new(1, [Setup::default(); 3]);
    net.write(0, 0..3, 0);
    net.on(0, async |member| member.log.members([id(0)]).await.expect("it votes"));
    [1, 0].into_iter().for_each(|host| net.stop(host));
    net.put_back(1, &net.backup(0));
    net.join(0, Setup::default());
    net.join(1, Setup { restores: true, ..Setup::default() });
    net.has_all(1, 3);
}

// --- a full disk

/// Machine 0 leads, and from now on its log can take so many more bytes.
fn filling(when_full: WhenFull, room: u64) -> Net {
    let mut net = Net::new(1, [Setup { keep: Some(8 * KEEP), when_full, ..TRIMS }; 3]);
    net.join(3, Setup::default());
    net.elect(0);
    let disk = net.world.disk(0, FOLDER);
    disk.resize(size(&disk) + room);
    net
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_member_with_a_full_disk_says_so_gives_up_the_lead_and_goes_on_when_there_is_room() {
    let mut net = filling(WhenFull::Wait, 0);
    net.write(1, 0..20, 0);
    net.wait(8_000);
    let status = net.board.status(1);
    assert!(
        net.board.status(0).is_full && status.full == [id(0)] && status.leader != Some(id(0)),
        "{status:?}"
    );
    assert!(status.voters().any(|voter| voter == id(0)));
    net.world.disk(0, FOLDER).resize(u64::MAX);
    net.has_all(0, 20);
    net.until("it says that there is room", |board| board.status(1).full.is_empty());
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_member_with_a_full_disk_trims_if_it_was_told_to() {
    let mut net = filling(WhenFull::Trim, 6 * KEEP);
    net.write(0, 0..220, 0);
    assert!(net.has_trimmed(0) && !net.has_trimmed(1));
    assert!(size(&net.world.disk(0, FOLDER)) > 4 * KEEP, "it removes no more than it has to");
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_member_with_a_full_disk_is_replaced_if_it_was_told_to() {
    let mut net = filling(WhenFull::StepAside, 0);
    net.write(1, 0..20, 0);
    net.until("the fourth votes in its place", |board| {
        let voters: Vec<_> = board.status(1).voters().collect();
        voters.len() == 3 && !voters.contains(&id(0))
    });
    net.crash(2);
    net.write(1, 20..21, 0);
    net.world.disk(0, FOLDER).resize(u64::MAX);
    net.has_all(0, 21);
}

// --- what nobody committed

#[cfg_attr(not(feature = "planted"), test)]
fn what_a_leader_wrote_while_it_was_cut_off_is_appended_again_or_called_unsure() {
    for closes in [false, true] {
        let mut net = Net::new(1, [Setup::default(); 3]);
        net.elect(0);
        net.write(0, 0..1, 0);
        let apart = What::partition(Nodes::one(0), Nodes::of(1..3));
        net.world.schedule_fault(Fault::new(millis(0), LONG, apart));
        net.wait(10);
        let lost =
            net.begin(0, async |member| member.log.typed(1).append(&(0usize, text(2))).expect("room").await);
        net.write(1, 1..2, 0);
        let has_it = |(_, bytes): &(String, Vec<u8>)| bytes.windows(8).any(|it| it == b"<000002>");
        assert!(net.backup(0).iter().any(has_it), "it is on the loser's disk");
        if closes {
            net.stop(0);
            assert_eq!(net.end(&lost), Err(LogError::Unsure));
            net.start(0, Setup::default());
        }
        net.world.heal();
        net.opens(0);
        assert!(closes || net.end(&lost).is_ok());
        (0..3).for_each(|host| net.has_all(host, if closes { 2 } else { 3 }));
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_record_without_a_receipt_does_not_vanish_untold_behind_what_others_have_trimmed() {
    let mut net = Net::new(1, [TRIMS; 3]);
    net.elect(0);
    net.write(0, 0..1, 0);
    net.world.schedule_fault(Fault::new(millis(0), LONG, What::partition(Nodes::one(0), Nodes::of(1..3))));
    net.wait(10);
    net.on(0, async |member| drop(member.log.typed(1).append(&(0usize, text(999))).expect("room")));
    net.write(1, 1..100, 0);
    net.wait(2_000);
    assert!(net.has_trimmed(1) && net.has_trimmed(2) && net.board.status(0).unsure == 0);
    net.world.heal();
    net.until("it is told", |board| board.status(0).unsure == 1 && board.status(0).aside == 1);
    net.write(0, 100..101, 0);
    assert!(!net.read(1).0.contains(&999));
}
