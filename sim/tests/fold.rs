//! State that is computed from a log, on a machine that loses its power again and again, and whose disk fails now and then.
// Where bugs are planted, `exhaust_planted` calls these, one after the other.
#![cfg_attr(feature = "planted", allow(dead_code))]

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_sdk::db::{NetDb, Status};
use net_sdk::fold::{Fold, FoldError};
use net_sdk::log::{Entry, Log, Start};
use net_sdk::rt;
use net_sim::disk::Disk;
use net_sim::plan::{DiskFault, Moment, What};
use net_sim::{Fault, Plan, Sim, World};
use serde::{Deserialize, Serialize};

const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Positions of all good numbers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Seen(Vec<u64>);

/// It refuses each fifth number, and panics at each eleventh.
fn is_good(number: u64) -> bool {
    !number.is_multiple_of(5) && !number.is_multiple_of(11)
}

impl Fold for Seen {
    type Record = u64;
    const NAME: &'static str = "seen";
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, _: Duration, number: u64) -> Result<(), String> {
        if number.is_multiple_of(5) {
            return Err("each fifth".into());
        }
        self.0.push(position);
        assert!(is_good(number), "each eleventh");
        Ok(())
    }
}

/// Compares the state with the log, appends some numbers, each of which has to be in the state at once, and closes both.
async fn live(told: &AtomicU64) -> Result<(), FoldError> {
    let log = Log::folder("log").open().await?;
    let seen = log.fold::<Seen>().await?;
    let (last, mut whole) = (log.last(), Vec::new());
    assert!(told.load(Relaxed) <= last, "the end is missing");
    let mut tail = log.typed::<u64>(1).tail(Start::Oldest);
    for position in 1..=last {
        let Entry::Record(record) = tail.next().await? else { panic!("nothing is damaged") };
        if is_good(record.value) {
            whole.push(position);
        }
    }
    let state = seen.read().await?;
    assert_eq!((state.through(), &state.0), (last, &whole), "the state is not what the log has");
    drop(state);
    for number in last..last + 12 {
        let receipt = seen.append(&number)?;
        let position = receipt.position();
        // It may ask before the record is durable.
        match seen.after(position).await {
            Ok(state) => assert_eq!(state.0.last(), Some(&position), "its own record is missing"),
            Err(FoldError::Skipped { .. }) => assert!(!is_good(number), "{number}"),
            Err(why) => return Err(why),
        }
        told.store(receipt.await?, Relaxed);
        rt::sleep(millis(number % 7 * 40)).await;
    }
    seen.close().await;
    log.close().await;
    Ok(())
}

/// Half a minute with four losses of power, each in the middle of an operation, and a disk that fails in between. `live` begins again
/// whenever it ends.
fn suffer<L>(seed: u64, folder: &str, live: impl Fn() -> L + Clone + Send + Sync + 'static)
where
    L: Future<Output = Result<(), FoldError>> + Send + 'static,
{
    let mut world = Sim::new(seed).world();
    let start = move |world: &mut World, host: u32| {
        let live = live.clone();
        world.start_task(host, |runtime| {
            rt::enter(runtime, async move {
                loop {
                    if live().await.is_err() {
                        rt::sleep(millis(100)).await;
                    }
                }
            })
        });
    };
    let host = world.host();
    start(&mut world, host);
    // It has one before its first operation.
    world.disk(host, folder);
    world.on_restart(host, start);
    let mut plan = Plan::quiet("fold", seed, 1, millis(30_000));
    for at in [2_000, 8_000, 14_000, 20_000] {
        let crash = Fault::new(millis(at), millis(500), What::Crash(0));
        plan = plan.with(crash.on(Moment::Disk(1 + (seed * 7 + at / 1_000) % 23)));
        let errors = What::Disk(0, DiskFault::Errors(100_000));
        plan = plan.with(Fault::new(millis(at - 1_500), millis(1_000), errors));
    }
    world.run_plan(&plan).unwrap();
}

/// Panics if the state is ever not what the log has.
pub fn storm(seed: u64) {
    let (told, lives) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let (last, count) = (told.clone(), lives.clone());
    suffer(seed, "log", move || {
        count.fetch_add(1, Relaxed);
        let last = last.clone();
        async move { live(&last).await }
    });
    let (told, lives) = (told.load(Relaxed), lives.load(Relaxed));
    assert!(told > 40 && lives >= 6, "{told} records in {lives} lives");
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_state_is_always_what_its_log_has() {
    (0..40).for_each(storm);
}

/// A watcher hears of each change of a table, and a state that lacks records is none.
pub fn watched_and_lacking(seed: u64) {
    let is_over = Arc::new(AtomicU64::new(0));
    let mut world = Sim::new(seed).world();
    let (host, over) = (world.host(), is_over.clone());
    let work = async move {
        let db = NetDb::open("db").await?;
        let mut count = db.tasks().watch(|tasks| tasks.len());
        let id = db.tasks().create("a task").await?;
        assert_eq!(count.next().await?, 1);
        db.tasks().delete(id).await?;
        assert_eq!(count.next().await?, 0);

        let log = Log::memory().keep(500).open().await?;
        for _ in 0..20 {
            log.typed::<u64>(1).append(&1)?.await?;
        }
        assert!(matches!(log.fold::<Seen>().await, Err(FoldError::Gap { .. })), "records are missing");
        over.store(1, Relaxed);
        Ok::<_, FoldError>(())
    };
    world.start_task(host, |runtime| rt::enter(runtime, async { work.await.expect("nothing fails") }));
    world.run_plan(&Plan::quiet("fold", seed, 1, millis(10_000))).unwrap();
    assert_eq!(is_over.load(Relaxed), 1, "somebody waits for ever");
}

#[cfg_attr(not(feature = "planted"), test)]
fn removals_and_gaps_are_told() {
    watched_and_lacking(1);
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_state_outlasts_a_disk_that_cannot_be_read_for_a_moment() {
    let is_over = Arc::new(AtomicU64::new(0));
    let mut world = Sim::new(1).world();
    let (host, over) = (world.host(), is_over.clone());
    let disk = world.disk(host, "log");
    let work = async move {
        let log = Log::folder("log").open().await?;
        let seen = log.fold::<Seen>().await?;
        // While this is kept, the fold falls behind by more than the log has in memory.
        let state = seen.read().await?;
        for _ in 0..6 {
            log.append(vec![0u8; 1 << 20])?.await?;
        }
        let last = seen.append(&1)?.await?;
        disk.worsen(0, &DiskFault::Errors(1_000_000));
        drop(state);
        rt::sleep(millis(300)).await;
        disk.mend(0);
        assert!(disk.injured() > 0, "no read failed");
        assert_eq!(seen.after(last).await?.0, [last]);
        over.store(1, Relaxed);
        Ok::<_, FoldError>(())
    };
    world.start_task(host, |runtime| rt::enter(runtime, async { work.await.expect("nothing fails") }));
    world.run_plan(&Plan::quiet("fold", 1, 1, millis(10_000))).unwrap();
    assert_eq!(is_over.load(Relaxed), 1, "somebody waits for ever");
}

/// The log keeps what no snapshot has, so there may be no room for a record before there is one.
#[cfg_attr(not(feature = "planted"), test)]
fn a_snapshot_that_found_no_room_is_written_though_no_record_follows() {
    for is_closed in [false, true] {
        let is_over = Arc::new(AtomicU64::new(0));
        let mut world = Sim::new(1).world();
        let (host, over) = (world.host(), is_over.clone());
        let snapshots = world.disk(host, "log/fold-seen");
        let work = async move {
            let log = Log::folder("log").open().await?;
            let seen = log.fold::<Seen>().await?;
            snapshots.resize(1);
            // It panics at this one, and then a snapshot is due.
            let position = seen.append(&11)?.await?;
            drop(seen.through(position).await?);
            rt::sleep(millis(2_000)).await;
            assert!(snapshots.content("0").is_none(), "there was room");
            snapshots.resize(u64::MAX);
            if is_closed {
                seen.close().await;
            } else {
                rt::sleep(millis(3_000)).await;
            }
            assert!(snapshots.content("0").is_some_and(|bytes| !bytes.is_empty()), "there is no snapshot");
            over.store(1, Relaxed);
            Ok::<_, FoldError>(())
        };
        world.start_task(host, |runtime| rt::enter(runtime, async { work.await.expect("nothing fails") }));
        world.run_plan(&Plan::quiet("fold", 1, 1, millis(10_000))).unwrap();
        assert_eq!(is_over.load(Relaxed), 1, "somebody waits for ever");
    }
}

/// A snapshot is written while a record waits for a full disk, which never gets it. Another record has its position later.
pub fn closed_early(seed: u64) {
    let is_over = Arc::new(AtomicU64::new(0));
    let mut world = Sim::new(seed).world();
    let (host, over) = (world.host(), is_over.clone());
    let (disk, snapshots) = (world.disk(host, "log"), world.disk(host, "log/fold-seen"));
    let work = async move {
        let log = Log::folder("log").open().await?;
        let seen = log.fold::<Seen>().await?;
        let first = seen.append(&1)?.await?;
        drop(seen.after(first).await?);
        disk.resize(100 << 10);
        // Longer than the zeros at the end of the file.
        let lost = log.append(vec![0u8; 1 << 20])?;
        seen.close().await;
        assert!(snapshots.content("0").is_some(), "there is no snapshot");
        log.close().await;
        assert!(lost.await.is_err(), "there was room");
        disk.resize(u64::MAX);

        let log = Log::folder("log").open().await?;
        let second = log.typed::<u64>(1).append(&2)?.await?;
        assert_eq!(log.fold::<Seen>().await?.read().await?.0, [first, second]);
        over.store(1, Relaxed);
        Ok::<_, FoldError>(())
    };
    world.start_task(host, |runtime| rt::enter(runtime, async { work.await.expect("nothing fails") }));
    world.run_plan(&Plan::quiet("fold", seed, 1, millis(10_000))).unwrap();
    assert_eq!(is_over.load(Relaxed), 1, "somebody waits for ever");
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_snapshot_has_only_durable_records() {
    (0..5).for_each(closed_early);
}

/// Opens the database, finds all tasks that were confirmed, and creates `most` more of a kilobyte, or as many as have room.
async fn fill(confirmed: &mut Vec<u64>, most: usize) -> Result<NetDb, FoldError> {
    let db = NetDb::open("db").await?;
    let tasks = db.tasks().read().await?;
    assert!(confirmed.iter().all(|id| tasks.get(id).is_some()), "a task is missing");
    drop(tasks);
    for _ in 0..most {
        match rt::timeout(millis(3_000), db.tasks().create("x".repeat(1_000))).await {
            Ok(Ok(id)) => confirmed.push(id),
            Ok(Err(why)) if !why.is_retryable() => return Err(why),
            _ => break,
        }
    }
    Ok(db)
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_device_that_is_full_under_a_log_and_its_snapshots_costs_no_task() {
    for seed in 0..3 {
        let is_over = Arc::new(AtomicU64::new(0));
        let mut world = Sim::new(seed).world();
        let (host, over) = (world.host(), is_over.clone());
        let (disk, snapshots) = (world.disk(host, "db"), world.disk(host, "db/fold-netdb"));
        Disk::share(&[&disk, &snapshots], 128 << 10);
        let work = async move {
            let mut confirmed = Vec::new();
            for _ in 0..2 {
                fill(&mut confirmed, 10).await?.close().await;
            }
            let newer = snapshots.content("1");
            assert!(snapshots.content("0").is_some() && newer.is_some(), "there are two snapshots");

            // The log takes the rest. Then the next snapshot has no room, and costs the older one, whose room the log takes, too.
            for _ in 0..2 {
                let before = confirmed.len();
                fill(&mut confirmed, 200).await?.close().await;
                assert!((before + 1..128).contains(&confirmed.len()), "{before}, then {}", confirmed.len());
                assert!(snapshots.content("0").is_none() && snapshots.content("1") == newer);
            }

            // It opens without any room, and goes on once there is some.
            let db = fill(&mut confirmed, 200).await?;
            Disk::share(&[&disk, &snapshots], u64::MAX);
            rt::sleep(millis(2_000)).await;
            confirmed.push(db.tasks().create("on it goes").await?);
            db.close().await;
            assert!(snapshots.content("0").is_some(), "there is no new snapshot");
            fill(&mut confirmed, 0).await?;
            over.store(1, Relaxed);
            Ok::<_, FoldError>(())
        };
        world.start_task(host, |runtime| rt::enter(runtime, async { work.await.expect("nothing fails") }));
        world.run_plan(&Plan::quiet("fold", seed, 1, millis(60_000))).unwrap();
        assert_eq!(is_over.load(Relaxed), 1, "somebody waits for ever");
    }
}

/// What is confirmed of each task.
type Confirmed = Arc<Mutex<BTreeMap<u64, Status>>>;

/// Compares the tasks with what was confirmed, creates some more, and does every third.
async fn work(confirmed: Confirmed) -> Result<(), FoldError> {
    let db = NetDb::open("db").await?;
    let tasks = db.tasks().read().await?;
    for (id, status) in confirmed.lock().unwrap().iter() {
        assert_eq!(tasks.get(id).map(|task| task.status), Some(*status), "task {id}");
    }
    drop(tasks);
    for number in 0..12 {
        let id = db.tasks().create(format!("task {number}")).await?;
        if number % 3 == 0 {
            db.tasks().complete(id).await?;
        }
        let status = if number % 3 == 0 { Status::Done } else { Status::Open };
        confirmed.lock().unwrap().insert(id, status);
        rt::sleep(millis(number % 7 * 40)).await;
    }
    db.close().await;
    Ok(())
}

/// Compares the memories with those that were confirmed, and with whether they are pinned; stores some more, and pins every third.
async fn remember(confirmed: Arc<Mutex<BTreeMap<u64, bool>>>) -> Result<(), FoldError> {
    let db = NetDb::open("db").await?;
    let memories = db.memories().read().await?;
    for (id, is_pinned) in confirmed.lock().unwrap().iter() {
        assert!(memories.tagged("house").any(|memory| memory.id == *id), "memory {id}");
        assert_eq!(memories.pinned().any(|memory| memory.id == *id), *is_pinned, "memory {id}");
    }
    drop(memories);
    for number in 0..12 {
        let id = db.memories().store(format!("memory {number}"), &["house"], "Ada").await?;
        if number % 3 == 0 {
            db.memories().pin(id).await?;
        }
        confirmed.lock().unwrap().insert(id, number % 3 == 0);
        rt::sleep(millis(number % 7 * 40)).await;
    }
    db.close().await;
    Ok(())
}

#[cfg_attr(not(feature = "planted"), test)]
fn confirmed_memories_are_found_by_their_indexes_after_each_crash() {
    for seed in 0..5 {
        let confirmed = Arc::new(Mutex::new(BTreeMap::new()));
        let all = confirmed.clone();
        suffer(seed, "db", move || remember(all.clone()));
        let count = confirmed.lock().unwrap().len();
        assert!(count > 40, "{count} memories");
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_database_has_all_that_it_confirmed() {
    for seed in 0..20 {
        let confirmed = Confirmed::default();
        let all = confirmed.clone();
        suffer(seed, "db", move || work(all.clone()));
        let count = confirmed.lock().unwrap().len();
        assert!(count > 40, "{count} tasks");
    }
}
