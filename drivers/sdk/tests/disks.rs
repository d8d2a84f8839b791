//! Logs in real files, and the threads that they share.
#![cfg(feature = "tokio")]

mod common;

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex, mpsc};
use std::task::{Context, Poll};
use std::thread;

use common::{fresh, soon, until};
use net_proto::storage::{Storage, StoreError, StoreOp, StoreResult, Ticket};
use net_proto::time::{Duration, Instant, WallClock};
use net_sdk::log::{Entry, Log, LogError, Start};
use net_sdk::{Result, Runtime, rt};
use net_shell::runtime::{Bound, BoxFuture, Timer, UdpOptions};

/// That wait for disks, at most.
const THREADS: usize = 128;
/// Long enough for whatever comes at all.
const LIMIT: Duration = Duration::from_secs(60);

/// While it is closed, the disk hangs.
#[derive(Default)]
struct Gate {
    is_closed: Mutex<bool>,
    opened: Condvar,
    /// Threads that it has kept waiting.
    kept: AtomicUsize,
    /// Writes find no room, and those that are still to be told so. For one log.
    is_full: AtomicBool,
    refused: Mutex<Vec<Ticket>>,
}

impl Gate {
    fn set_closed(&self, is_closed: bool) {
        *self.is_closed.lock().unwrap() = is_closed;
        self.opened.notify_all();
    }

    fn pass(&self) {
        let is_closed = self.is_closed.lock().unwrap();
        self.kept.fetch_add(usize::from(*is_closed), SeqCst);
        drop(self.opened.wait_timeout_while(is_closed, LIMIT, |is_closed| *is_closed).unwrap());
    }
}

/// A runtime, or one of its storages, behind a gate.
struct Gated<T>(T, Arc<Gate>);

impl Storage for Gated<Box<dyn Storage>> {
    fn submit(&mut self, ticket: Ticket, op: StoreOp) {
        match op {
            StoreOp::Write { .. } if self.1.is_full.load(SeqCst) => {
                self.1.refused.lock().unwrap().push(ticket)
            }
            op => self.0.submit(ticket, op),
        }
    }
    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<(Ticket, StoreResult)> {
        self.1.pass();
        let refused = self.1.refused.lock().unwrap().pop();
        refused.map_or_else(|| self.0.poll_done(cx), |ticket| Poll::Ready((ticket, Err(StoreError::Full))))
    }
    fn inline(&mut self) -> bool {
        self.0.inline()
    }
}

impl Runtime for Gated<Arc<dyn Runtime>> {
    fn bind(&self, at: SocketAddr, options: &UdpOptions) -> io::Result<Bound> {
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
    fn storage(&self, dir: &Path) -> io::Result<Box<dyn Storage>> {
        Ok(Box::new(Gated(self.0.storage(dir)?, self.1.clone())))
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

/// Appends the numbers from 1 on, each once the one before is durable, until no log is `behind`; the last of them.
async fn keep_busy(log: Log, behind: Arc<AtomicUsize>) -> Result<u64, LogError> {
    let mut number = 0u64;
    while behind.load(SeqCst) > 0 {
        number += 1;
        assert_eq!(log.typed::<u64>(1).append(&number)?.await?, number);
        behind.fetch_sub(usize::from(number == 5), SeqCst);
    }
    log.close().await;
    Ok(number)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_busy_logs_than_threads_all_have_their_turns() -> Result<()> {
    const LOGS: usize = THREADS + 32;
    let (folder, gate) = (fresh("disks-busy"), Arc::new(Gate::default()));
    let gated: Arc<dyn Runtime> = Arc::new(Gated(rt::current().expect("tokio"), gate.clone()));
    let place = |number: usize| Log::folder(folder.join(number.to_string()));
    let mut logs = Vec::new();
    for number in 0..LOGS {
        logs.push(soon("open", rt::enter(gated.clone(), place(number).open())).await?);
    }
    gate.set_closed(true);
    let behind = Arc::new(AtomicUsize::new(LOGS));
    let writers: Vec<_> = logs.into_iter().map(|log| rt::spawn(keep_busy(log, behind.clone()))).collect();
    until("all threads wait for the disk", || gate.kept.load(SeqCst) >= THREADS).await;
    assert_eq!(gate.kept.load(SeqCst), THREADS, "the other logs wait for a thread");
    gate.set_closed(false);
    for (number, writer) in writers.into_iter().enumerate() {
        let last = soon("a writer", writer).await.expect("no panic")?;
        let log = soon("open", place(number).open()).await?;
        assert_eq!(log.last(), last);
        let mut tail = log.typed::<u64>(1).tail(Start::Oldest);
        for position in 1..=last {
            let entry = soon("a record", tail.next()).await?;
            assert!(matches!(&entry, Entry::Record(record) if record.value == position), "{entry:?}");
        }
        soon("close", log.close()).await;
    }
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

/// As when `main` returns while another thread still writes.
#[test]
fn a_runtime_ends_though_somebody_appends_on_and_on() -> Result<()> {
    let (folder, runtime) = (fresh("disks-end"), tokio::runtime::Runtime::new().unwrap());
    let log = runtime.block_on(Log::folder(&folder).open())?;
    let its = log.clone();
    let writer = thread::spawn(move || {
        loop {
            match its.append("more") {
                Err(why) if !why.is_retryable() => return why,
                _ => {}
            }
        }
    });
    // The writer has begun.
    runtime.block_on(log.tail(Start::Oldest).next())?;
    let (tell, told) = mpsc::channel();
    thread::spawn(move || {
        drop(runtime);
        _ = tell.send(());
    });
    told.recv_timeout(LIMIT).expect("the runtime ends");
    assert_eq!(writer.join().unwrap(), LogError::Closed);
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_is_read_all_the_time_tries_a_full_disk_again_and_closes() -> Result<()> {
    let (folder, gate) = (fresh("disks-read"), Arc::new(Gate::default()));
    let gated: Arc<dyn Runtime> = Arc::new(Gated(rt::current().expect("tokio"), gate.clone()));
    let log = soon("open", rt::enter(gated, Log::folder(&folder).open())).await?;
    // More than memory keeps.
    for _ in 0..7 {
        soon("a receipt", log.append(vec![7; 1 << 20])?).await?;
    }
    let read = |log: Log| rt::spawn(async move { while log.tail(Start::Oldest).next().await.is_ok() {} });
    let readers = Vec::from_iter(vec![log.clone(); 64].into_iter().map(read));
    gate.is_full.store(true, SeqCst);
    let receipt = log.append("one")?;
    until("the disk is full", || log.append_all::<&[u8]>(&[]).is_err()).await;
    gate.is_full.store(false, SeqCst);
    soon("the receipt", receipt).await?;
    soon("close", log.close()).await;
    for reader in readers {
        soon("a reader ends", reader).await.expect("no panic");
    }
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}
