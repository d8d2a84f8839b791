//! When the pause of a move begins.

use std::time::Duration;

use net_sdk::daemon::{Cx, Daemon, Event, Host, Hosted, Progress};
use net_sdk::rt;
use net_sim::plan::DiskFault;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// What each operation on the disk of the source takes, at least.
const SLOW: Duration = Duration::from_millis(20);

/// Counts what it is told.
#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0 += u64::from(matches!(event, Event::Told(_)));
        cx.answer(&self.0);
    }
}

/// It runs on machine 0, whose disk is slow, and 1 hosts its kind.
fn begin() -> (Machines, Hosted, Host) {
    let mut all = Machines::new(&[""; 2]);
    let hosting = all.node(1).hosts::<Count>();
    let host = all.on(1, async { hosting.await.unwrap() });
    let it = all.node(0).host::<Count>("count").serves().durable();
    let daemon = all.on(0, async { it.spawn().await.unwrap() });
    all.run_for(secs(3));
    all.world.disk(0, "node/net-daemons").worsen(0, &DiskFault::Slow(SLOW));
    (all, daemon, host)
}

fn counted(all: &mut Machines, daemon: &Hosted) -> u64 {
    let it = all.node(1).daemon(daemon.id());
    all.on(1, async move { it.call(&()).await.unwrap() })
}

#[test]
fn what_waits_when_the_copy_is_ready_is_committed_before_the_pause() {
    let (mut all, daemon, _host) = begin();
    let same = daemon.clone();
    let freezing = all.on(0, async move {
        let mut moving = same.move_to(id(1));
        assert_eq!(moving.next().await, Some(Progress::Snapshot));
        // The second one comes while the first is committed, and so does the answer of the target.
        same.tell(&()).await.unwrap();
        rt::sleep(5 * MS).await;
        same.tell(&()).await.unwrap();
        while moving.next().await.unwrap() != Progress::Restore {}
        let closed = rt::now();
        while moving.next().await.unwrap() != Progress::Replay {}
        let freezing = rt::now().since(closed);
        moving.await.unwrap();
        freezing
    });
    assert!(freezing < SLOW, "it let nothing in for {freezing:?} before it stood still");
    assert_eq!(counted(&mut all, &daemon), 2);
}

#[test]
fn a_daemon_that_is_never_idle_moves_all_the_same() {
    let (mut all, daemon, _host) = begin();
    let (told, moved) = (daemon.clone(), daemon.clone());
    let teller = all.begin(0, async move {
        let mut times = 0;
        while told.tell(&()).await.is_ok() {
            times += 1;
            rt::sleep(5 * MS).await;
        }
        times
    });
    all.on(
        0,
        async move { rt::timeout(secs(5), async { moved.move_to(id(1)).await }).await.unwrap().unwrap() },
    );
    let times: u64 = all.end(&teller);
    assert_eq!(counted(&mut all, &daemon), times);
}
