//! A log on a machine that loses its power again and again, and whose disk fails now and then.
// Where bugs are planted, `exhaust_planted` calls these, one after the other.
#![cfg_attr(feature = "planted", allow(dead_code))]

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_proto::log::{Gone, Part, Sizes};
use net_proto::storage::{StoreOp, Stored};
use net_sdk::log::{Entry, Log, LogError, Start};
use net_sdk::rt;
use net_sim::plan::{DiskFault, Moment, What};
use net_sim::{Fault, Plan, Sim, World};

/// What receipts promised, by position.
type Promised = Arc<Mutex<BTreeMap<u64, String>>>;

const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Opens the log, finds what was promised, and appends as long as it can.
async fn live(promised: &Promised, life: u64) -> Result<(), LogError> {
    let log = Log::folder("log").open().await?;
    let known = promised.lock().unwrap().clone();
    assert!(known.last_key_value().is_none_or(|(last, _)| *last <= log.last()), "the end is missing");
    let mut tail = log.tail(Start::Oldest);
    for position in 1..=log.last() {
        let Entry::Record(record) = tail.next().await? else { panic!("nothing is damaged") };
        assert_eq!(record.position, position);
        if let Some(text) = known.get(&position) {
            assert_eq!(record.value[..], *text.as_bytes());
        }
    }
    for n in 0u64.. {
        let texts: Vec<_> = (0..n % 5 + 1).map(|part| format!("{part} of {n} in life {life}")).collect();
        let receipts: Result<Vec<_>, _> = texts.iter().map(|text| log.append(text)).collect();
        for (receipt, text) in receipts?.into_iter().zip(texts) {
            let position = receipt.await?;
            assert_eq!(promised.lock().unwrap().insert(position, text), None, "used twice");
        }
        rt::sleep(millis(n % 7 * 50)).await;
    }
    Ok(())
}

/// Half a minute with four losses of power, each in the middle of an operation, and a disk that fails in between. Panics if the
/// log breaks a promise.
pub fn storm(seed: u64) {
    let (promised, lives) = (Promised::default(), Arc::new(AtomicU64::new(0)));
    let mut world = Sim::new(seed).world();
    let (log, count) = (promised.clone(), lives.clone());
    let start = move |world: &mut World, host: u32| {
        let (log, count) = (log.clone(), count.clone());
        world.start_task(host, |runtime| {
            rt::enter(runtime, async move {
                // After an error of the disk it is opened again.
                while live(&log, count.fetch_add(1, Relaxed)).await.is_err() {
                    rt::sleep(millis(100)).await;
                }
            })
        });
    };
    let host = world.host();
    start(&mut world, host);
    // It has one before its first operation.
    world.disk(host, "log");
    world.on_restart(host, start);
    let mut plan = Plan::quiet("log", seed, 1, millis(30_000));
    for at in [2_000, 8_000, 14_000, 20_000] {
        let crash = Fault::new(millis(at), millis(500), What::Crash(0));
        plan = plan.with(crash.on(Moment::Disk(1 + (seed * 7 + at / 1_000) % 23)));
        let errors = What::Disk(0, DiskFault::Errors(100_000));
        plan = plan.with(Fault::new(millis(at - 1_500), millis(1_000), errors));
    }
    world.run_plan(&plan).unwrap();
    let (promised, lives) = (promised.lock().unwrap().len(), lives.load(Relaxed));
    assert!(promised > 50 && lives >= 5, "{promised} records in {lives} lives");
}

/// A log of small files that keeps as little as it may. What somebody holds stays through all lives, and a damaged record is told.
pub fn held_and_damaged(seed: u64) {
    let mut world = Sim::new(seed).world();
    let host = world.host();
    let (disk, lives) = (world.disk(host, "log"), Arc::new(AtomicU64::new(0)));
    let lived = lives.clone();
    world.start_task(host, |runtime| async move {
        let record = |position: u64| format!("record {position:03}{:100}", "");
        let mut damaged = None;
        for life in 0..5 {
            let log =
                net_shell::log::Log::open(runtime.clone(), Path::new("log"), Sizes { file: 600, all: 1 });
            let log = log.await.expect("it opens");
            assert_eq!(log.last(), life * 10, "the end is missing");
            if life == 0 {
                log.hold("somebody", Some(3));
            }
            let mut reader = log.read(Some(3));
            for position in 3..=log.last() {
                match poll_fn(|cx| reader.poll_next(cx)).await.expect("it can be read") {
                    Part::Records { first, .. } => assert!(first == position && damaged != Some(position)),
                    Part::Lost { positions, why } => {
                        assert_eq!((Some(positions.start), why), (damaged, Gone::Damaged));
                    }
                }
            }
            for position in life * 10 + 1..=life * 10 + 10 {
                log.append(&[record(position)], None).expect("room").await.expect("it is durable");
            }
            log.close().await;
            if life == 3 {
                let position = 40 - seed % 3;
                let Ok(Stored::Names(names)) = disk.hold().run(StoreOp::List) else { panic!("names") };
                for name in names {
                    let (mut bytes, text) = (disk.content(&name).expect("a file"), record(position));
                    if let Some(at) = bytes.windows(text.len()).position(|bytes| bytes == text.as_bytes()) {
                        bytes[at] ^= 1;
                        disk.put(&name, &bytes);
                    }
                }
                damaged = Some(position);
            }
            lived.fetch_add(1, Relaxed);
        }
    });
    world.run_plan(&Plan::quiet("log", seed, 1, millis(10_000))).unwrap();
    assert_eq!(lives.load(Relaxed), 5);
}

#[cfg_attr(not(feature = "planted"), test)]
fn what_is_held_stays_and_what_is_damaged_is_told() {
    (0..3).for_each(held_and_damaged);
}

/// The disk was full for a moment, and nobody had tried again since.
#[cfg_attr(not(feature = "planted"), test)]
fn what_found_no_room_is_written_before_the_log_is_closed() {
    let found = Arc::new(AtomicU64::new(0));
    let mut world = Sim::new(1).world();
    let host = world.host();
    let last = found.clone();
    world.start_task(host, |runtime| {
        rt::enter(runtime, async move {
            let log = Log::folder("log").open().await.expect("it opens");
            log.append("first").expect("room").await.expect("it is durable");
            rt::sleep(millis(1_050)).await;
            log.append(vec![7; 1 << 20]).expect("room in memory");
            rt::sleep(millis(250)).await;
            log.close().await;
            let log = Log::folder("log").open().await.expect("it opens again");
            last.store(log.last(), Relaxed);
        })
    });
    world.disk(host, "log");
    let full = Fault::new(millis(1_000), millis(200), What::Disk(0, DiskFault::Full));
    world.run_plan(&Plan::quiet("log", 1, 1, millis(5_000)).with(full)).unwrap();
    assert_eq!(found.load(Relaxed), 2, "records are there");
}

/// As when a fold has caught up with a writer that filled the disk. The commit that would say so waits behind one that has no room.
#[cfg_attr(not(feature = "planted"), test)]
fn a_hold_that_moves_makes_room_on_a_full_disk() {
    let is_over = Arc::new(AtomicU64::new(0));
    let mut world = Sim::new(1).world();
    let (host, over) = (world.host(), is_over.clone());
    world.disk(host, "log").resize(400_000);
    world.start_task(host, |runtime| {
        rt::enter(runtime.clone(), async move {
            let log = net_shell::log::Log::open(runtime, Path::new("log"), Sizes { file: 1, all: 1 });
            let log = log.await.expect("it opens");
            log.hold("somebody", Some(1));
            let waits = loop {
                let mut receipt = log.append(&[vec![7u8; 70_000]], None).expect("room in memory");
                if rt::timeout(millis(3_000), &mut receipt).await.is_err() {
                    break receipt;
                }
            };
            log.hold("somebody", Some(3));
            waits.await.expect("it is durable");
            log.close().await;
            let log = Log::folder("log").open().await.expect("it opens again");
            let oldest = log.tail(Start::Oldest).next().await.expect("it can be read");
            assert!(matches!(oldest, Entry::Record(record) if record.position == 3), "what is held stays");
            over.store(1, Relaxed);
        })
    });
    world.run_plan(&Plan::quiet("log", 1, 1, millis(20_000))).unwrap();
    assert_eq!(is_over.load(Relaxed), 1, "somebody waits for ever");
}

#[cfg_attr(not(feature = "planted"), test)]
fn what_was_promised_survives_each_loss_of_power() {
    (0..40).for_each(storm);
}
