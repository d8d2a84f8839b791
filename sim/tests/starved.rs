//! Tasks of a node with a replicated log do not run for a while, though its machine does.

use std::future::{pending, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};

use net_proto::storage::{Storage, StoreOp, StoreResult, Ticket};
use net_proto::time::{Instant, WallClock};
use net_sdk::{Mesh, rt};
use net_shell::runtime::{Bound, BoxFuture, Runtime, Timer, UdpOptions};
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id, identity};
use crate::common::tally::{KEEP, RECORD, Tally};
use crate::common::{MS, secs};

/// A runtime on which logs stand still until a time.
struct Starving {
    inner: Arc<dyn Runtime>,
    until: Arc<OnceLock<Instant>>,
    waits: Arc<Mutex<Waits>>,
}

/// For each storage that was dropped with operations under way: whether a real one would have waited for them.
type Waits = Vec<bool>;

struct Watched {
    inner: Box<dyn Storage>,
    under_way: usize,
    is_given_up: bool,
    waits: Arc<Mutex<Waits>>,
}

impl Storage for Watched {
    fn submit(&mut self, ticket: Ticket, op: StoreOp) {
        (self.under_way, self.is_given_up) = (self.under_way + 1, false);
        self.inner.submit(ticket, op);
    }

    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<(Ticket, StoreResult)> {
        let done = self.inner.poll_done(cx);
        self.under_way -= usize::from(done.is_ready());
        done
    }

    fn give_up(&mut self) {
        self.is_given_up = true;
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.waits.lock().unwrap().extend((self.under_way > 0).then_some(!self.is_given_up));
    }
}

impl Runtime for Starving {
    fn serve(&self, name: &'static str, mut task: BoxFuture) {
        let (until, mut timer) = (self.until.clone(), self.timer());
        let held = poll_fn(move |cx| match until.get() {
            Some(at) if name == "net log" && timer.poll(cx, Some(*at)).is_pending() => Poll::Pending,
            _ => task.as_mut().poll(cx),
        });
        self.inner.serve(name, Box::pin(held));
    }

    fn bind(&self, at: SocketAddr, options: &UdpOptions) -> io::Result<Bound> {
        self.inner.bind(at, options)
    }

    fn timer(&self) -> Box<dyn Timer> {
        self.inner.timer()
    }

    fn spawn(&self, name: &'static str, task: BoxFuture) {
        self.inner.spawn(name, task);
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.inner.blocking(work);
    }

    fn storage(&self, dir: &Path) -> io::Result<Box<dyn Storage>> {
        let (inner, waits) = (self.inner.storage(dir)?, self.waits.clone());
        Ok(Box::new(Watched { inner, under_way: 0, is_given_up: false, waits }))
    }

    fn now(&self) -> Instant {
        self.inner.now()
    }

    fn wall(&self) -> WallClock {
        self.inner.wall()
    }

    fn entropy(&self) -> [u8; 32] {
        self.inner.entropy()
    }
}

/// Machine 1 starts again on such a runtime, and opens a log of which this one is the only voter.
fn restart(all: &mut Machines, voter: u32) -> (Arc<OnceLock<Instant>>, Arc<Mutex<Waits>>) {
    all.crash(1);
    let (invite, shared) = (all.node(0).invite(), (Arc::default(), Arc::default()));
    let (until, waits) = shared.clone();
    all.world.start_task(1, move |inner| {
        rt::enter(Arc::new(Starving { inner, until, waits }), async move {
            let mesh = Mesh::builder()
                .dir("node")
                .identity(identity(1))
                .join(&invite)
                .start()
                .await
                .expect("it starts");
            let _log = mesh.log("orders").voters([id(voter)]).open().await.expect("it opens");
            pending().await
        })
    });
    shared
}

#[test]
fn a_record_is_sent_again_if_its_leader_had_no_room_for_all_messages() {
    let mut all = Machines::new(&[""; 2]);
    let (until, _) = restart(&mut all, 1);
    all.open([0], |log| log.voters([id(1)]));
    let before = all.append(0);
    all.run_for(secs(3));
    all.on(1, async move { until.set(rt::now() + secs(3)).expect("it is set once") });
    let log = all.log(0);
    let position = all.on(0, async move {
        // Each call sends a message, and 1,024 can wait.
        for _ in 0..1_500 {
            assert!(rt::timeout(MS, log.elect(id(1))).await.is_err(), "the leader stands still");
        }
        log.append("two").expect("room").await.expect("it is committed")
    });
    assert_eq!([position, all.append(0)], [before + 1, before + 2]);
}

#[test]
fn a_fetch_that_is_given_up_while_the_disk_hangs_holds_up_no_other_task() {
    let mut all = Machines::new(&[""; 2]);
    let (_, waits) = restart(&mut all, 0);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    let fold = all.on(0, async move { log.fold::<Tally<false>>().await.expect("there is a state") });
    all.run_for(secs(3));
    all.world.disk(1, "node/net-logs/orders/snapshots").worsen(0, &DiskFault::Slow(secs(100_000)));
    all.on(0, async move {
        for _ in 0..30 {
            fold.log().append(RECORD).expect("room").await.expect("it is committed");
            rt::sleep(20 * MS).await;
        }
    });
    let waits = waits.lock().unwrap().clone();
    assert!(!waits.is_empty() && !waits.contains(&true), "{waits:?}");
}

#[test]
fn an_opening_that_is_given_up_while_the_disk_hangs_holds_up_no_other_task() {
    let mut all = Machines::new(&[""]);
    all.crash(0);
    for folder in ["node/net-logs/stuck", "alone", "other"] {
        all.world.disk(0, folder).worsen(0, &DiskFault::Slow(secs(100_000)));
    }
    let (waits, is_over) = (Arc::<Mutex<Waits>>::default(), Arc::new(OnceLock::new()));
    let (its_waits, ends) = (waits.clone(), is_over.clone());
    all.world.start_task(0, move |inner| {
        rt::enter(Arc::new(Starving { inner, until: Arc::default(), waits: its_waits }), async move {
            let mesh = Mesh::builder().dir("node").identity(identity(0)).start().await.expect("it starts");
            assert!(rt::timeout(secs(1), mesh.log("stuck").voters([id(0)]).open()).await.is_err());
            assert!(rt::timeout(secs(1), net_sdk::Log::folder("alone").open()).await.is_err());
            assert!(rt::timeout(secs(1), Mesh::builder().dir("other").start()).await.is_err());
            ends.get_or_init(|| ());
            pending().await
        })
    });
    all.world.eventually(secs(30), "all are given up", |_| is_over.get().is_some()).unwrap();
    assert_eq!(*waits.lock().unwrap(), [false; 3]);
}
