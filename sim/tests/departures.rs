//! A host leaves, and what it had is not lost by that.

use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Host};
use net_sdk::{Guard, Right, rt};
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// Counts what it is told.
#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0 += u64::from(matches!(event, Event::Told(_)));
        cx.answer(&self.0);
    }
}

fn hosts(all: &mut Machines, at: u32) -> Host {
    let hosting = all.node(at).hosts::<Count>();
    let host = all.on(at, async { hosting.await.unwrap() });
    all.run_for(secs(4));
    host
}

/// Machine 1 has a daemon of machine 2, tells it all the time, halts it, and tries to leave. Then the right is back.
fn leaves_with_a_halted_daemon(is_durable: bool) {
    let mut all = Machines::new(&[""; 3]);
    let (_heir, host) = (hosts(&mut all, 0), hosts(&mut all, 1));
    let (mesh, like) = (all.node(1), all.node(2).host::<Count>("count").reads("plant/*").serves());
    let like = if is_durable { like.durable() } else { like };
    let daemon = all.on(2, async { like.spawn_on(id(1)).await.unwrap() });
    let told = all.on(1, async move {
        let guest = host.arrival().await;
        let teller = rt::spawn(async move {
            let mut told = 0;
            while guest.tell(&()).await.is_ok() {
                told += 1;
                rt::sleep(MS / 20).await;
            }
            told
        });
        rt::sleep(20 * MS).await;
        mesh.guard("plant/*", Guard::new([Right::Read]).by(id(1))).await.unwrap();
        let told: u64 = teller.await.unwrap();
        assert!(!is_durable || mesh.daemons_of(id(1)).await.unwrap()[0].told > 0, "nothing waits");
        let left = host.leave().await;
        assert!(matches!(left, Err(DaemonError::Halted(_))), "{left:?}");
        mesh.guard("plant/*", Guard::default()).await.unwrap();
        rt::sleep(secs(5)).await;
        host.leave().await.unwrap();
        told
    });
    assert_eq!(all.on(2, async move { daemon.call::<u64>(&()).await }), Ok(told));
}

#[test]
fn a_host_does_not_leave_with_the_state_of_a_halted_volatile_daemon() {
    leaves_with_a_halted_daemon(false);
}

#[test]
fn a_host_does_not_leave_with_what_a_halted_durable_daemon_was_told() {
    leaves_with_a_halted_daemon(true);
}
