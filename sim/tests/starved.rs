//! The task of a replicated log does not run for a while, though its node does.

use std::future::{pending, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use net_proto::storage::Storage;
use net_proto::time::{Instant, WallClock};
use net_sdk::{Mesh, rt};
use net_shell::runtime::{Bound, BoxFuture, Runtime, Timer, UdpOptions};

use crate::common::machines::{Machines, id, identity};
use crate::common::{MS, secs};

/// A runtime on which logs stand still until a time.
struct Starving {
    inner: Arc<dyn Runtime>,
    until: Arc<OnceLock<Instant>>,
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
        self.inner.storage(dir)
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

#[test]
fn a_record_is_sent_again_if_its_leader_had_no_room_for_all_messages() {
    let mut all = Machines::new(&[""; 2]);
    all.crash(1);
    let (invite, until) = (all.node(0).invite(), Arc::new(OnceLock::new()));
    let its_until = until.clone();
    all.world.start_task(1, move |inner| {
        rt::enter(Arc::new(Starving { inner, until: its_until }), async move {
            let mesh = Mesh::builder()
                .dir("node")
                .identity(identity(1))
                .join(&invite)
                .start()
                .await
                .expect("it starts");
            let _log = mesh.log("orders").voters([id(1)]).open().await.expect("it opens");
            pending().await
        })
    });
    all.open([0], |log| log.voters([id(1)]));
    let before = all.append(0);
    all.run_for(secs(3));
    all.on(1, async move { until.set(rt::now() + secs(3)).expect("it is set once") });
    let log = all.log(0);
    let position = all.on(0, async move {
        // Each call sends a message, and 1,024 can wait.
        for _ in 0..1_500 {
            assert!(rt::timeout(MS, log.prefer(id(1))).await.is_err(), "the leader stands still");
        }
        log.append("two").expect("room").await.expect("it is committed")
    });
    assert_eq!([position, all.append(0)], [before + 1, before + 2]);
}
