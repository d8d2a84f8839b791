//! Disks that fail little by little.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll};

use net_proto::storage::{Storage, StoreError, StoreOp, StoreResult, Ticket};
use net_proto::time::{Instant, WallClock};
use net_sdk::log::{Entry, Start};
use net_sdk::{Mesh, rt};
use net_shell::runtime::{Bound, BoxFuture, Runtime, Timer, UdpOptions};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};
use crate::holes::{damage, members, put, restart_damaged};
use crate::mended::LOG;

/// One commit of the only voter is damaged, and for a while its reads fail and succeed in turn, each for so many ms. Then the log moves to
/// a learner. What that lacks, counted from the damaged record.
fn moved_off_a_failing_disk(period: u32) -> Vec<Range<u64>> {
    let mut all = Machines::apart(&[""; 2], |_, _| MS * 20);
    all.open([0], |log| log.voters([id(0)]));
    all.open([1], |log| log.learner());
    all.append(1);
    all.run_for(secs(2));
    all.crash(1);
    let (bad, log) = (put(&mut all, 0, "the damaged one"), all.log(0));
    let last = all.on(0, async move {
        // More than memory keeps.
        for _ in 0..50 {
            log.append([7; 100_000]).expect("room").await.expect("it is committed");
        }
        log.last()
    });
    all.run_for(secs(2));
    damage(&mut all, 0, b"the damaged one");
    let (disk, log) = (all.world.disk(0, LOG), all.log(0));
    let files = BTreeSet::from_iter(disk.names().into_iter().filter(|it| it.starts_with('0')));
    disk.fail_reads(files.clone());
    // It tries again, as a fold does.
    all.begin(0, async move {
        loop {
            _ = log.tail(Start::At(bad)).next().await;
            rt::sleep(MS * 10).await;
        }
    });
    all.start(1);
    all.open([1], |log| log.learner());
    for turn in 0..2_500 / period {
        disk.fail_reads(if turn % 2 == 0 { files.clone() } else { BTreeSet::new() });
        all.run_for(MS * period);
    }
    disk.fail_reads(BTreeSet::new());
    all.run_for(secs(2));
    members(&mut all, 1, &[1]);
    all.crash(0);
    let log = all.log(1);
    all.on(1, async move {
        let (mut tail, mut next, mut lost) = (log.tail(Start::At(bad)), bad, Vec::new());
        while next <= last {
            next = match tail.next().await.expect("it can be read") {
                Entry::Record(it) => it.position + 1,
                Entry::Lost { positions, .. } => {
                    lost.push(positions.start - bad..positions.end - bad);
                    positions.end
                }
            };
        }
        lost
    })
}

#[test]
fn a_hole_takes_only_the_damaged_records_though_a_read_has_failed_there() {
    for period in [3, 5, 7, 11, 13, 17, 29] {
        assert_eq!(moved_off_a_failing_disk(period), vec![0..1; 1], "with {period} ms");
    }
}

#[test]
fn a_reader_waits_for_no_voter_at_a_hole_though_a_read_has_failed_there() {
    let mut all = Machines::apart(&[""; 3], |_, _| MS * 20);
    all.open([0], |log| log.voters([id(0)]));
    let [bad, _] = ["the damaged one", "the next one"].map(|text| put(&mut all, 0, text));
    all.run_for(secs(2));
    restart_damaged(&mut all, 0, &["the damaged one"]);
    all.open(1..3, |log| log.voters([id(0)]));
    members(&mut all, 1, &[0, 1, 2]);
    all.crash(0);
    all.run_for(secs(5));
    let (disk, log) = (all.world.disk(1, LOG), all.log(1));
    let read = || {
        let mut tail = log.tail(Start::At(bad));
        async move { rt::timeout(secs(10), tail.next()).await }
    };
    disk.fail_reads(disk.names().into_iter().filter(|it| it.starts_with('0')).collect());
    all.begin(1, read());
    all.run_for(MS * 15);
    disk.fail_reads(BTreeSet::new());
    let found = all.on(1, read());
    assert!(matches!(found, Ok(Ok(Entry::Lost { .. }))), "{found:?}");
}

#[derive(Default)]
struct Flags {
    /// From now on a write of `reached` hangs, and then those of records fail.
    is_dying: AtomicBool,
    /// A storage was dropped with that write, and not given up. Real files keep the thread until it is over.
    has_blocked: AtomicBool,
}

struct Failing {
    storage: Box<dyn Storage>,
    flags: Arc<Flags>,
    failed: Vec<Ticket>,
    hangs: bool,
}

impl Storage for Failing {
    fn submit(&mut self, ticket: Ticket, op: StoreOp) {
        match &op {
            StoreOp::Write { file, .. } if file == "reached" && self.flags.is_dying.load(SeqCst) => {
                self.hangs = true
            }
            StoreOp::Write { .. } if self.hangs => self.failed.push(ticket),
            _ => self.storage.submit(ticket, op),
        }
    }
    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<(Ticket, StoreResult)> {
        self.failed
            .pop()
            .map_or_else(|| self.storage.poll_done(cx), |it| Poll::Ready((it, Err(StoreError::Io))))
    }
    fn give_up(&mut self) {
        self.hangs = false;
    }
}

impl Drop for Failing {
    fn drop(&mut self) {
        self.flags.has_blocked.fetch_or(self.hangs, SeqCst);
    }
}

struct Dying(Arc<dyn Runtime>, Arc<Flags>);

impl Runtime for Dying {
    fn bind(&self, at: std::net::SocketAddr, options: &UdpOptions) -> io::Result<Bound> {
        self.0.bind(at, options)
    }
    fn timer(&self) -> Box<dyn Timer> {
        self.0.timer()
    }
    fn spawn(&self, name: &'static str, task: BoxFuture) {
        self.0.spawn(name, task);
    }
    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.0.blocking(work);
    }
    fn work(&self, job: net_proto::node::Job) -> net_proto::node::JobDone {
        self.0.work(job)
    }
    fn storage(&self, dir: &Path) -> io::Result<Box<dyn Storage>> {
        let (storage, flags) = (self.0.storage(dir)?, self.1.clone());
        Ok(Box::new(Failing { storage, flags, failed: Vec::new(), hangs: false }))
    }
    fn folders(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.folders(dir)
    }
    fn now(&self) -> Instant {
        self.0.now()
    }
    fn wall(&self) -> WallClock {
        self.0.wall()
    }
    fn entropy(&self) -> [u8; 32] {
        self.0.entropy()
    }
}

#[test]
fn a_copy_that_fails_keeps_no_thread_waiting_for_its_disk() {
    let (mut all, flags) = (Machines::new(&[""]), Arc::<Flags>::default());
    all.crash(0);
    let runtime: Arc<dyn Runtime> = Arc::new(Dying(all.world.runtime(0), flags.clone()));
    let work = async move {
        let mesh = Mesh::builder().dir("other").start().await.expect("it starts");
        let log = mesh.log("orders").replicas(1).open().await.expect("it opens");
        flags.is_dying.store(true, SeqCst);
        while let Ok(receipt) = log.append("one") {
            _ = receipt.await;
            rt::sleep(MS * 200).await;
        }
        log.close().await;
        flags.has_blocked.load(SeqCst)
    };
    assert!(!all.on(0, rt::enter(runtime, work)));
}
