//! Loops over calls that need not wait let other tasks run, so a time limit around them takes effect.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use net_sdk::daemon::{Cx, Daemon, Event};
use net_sdk::db::NetDb;
use net_sdk::log::Start;
use net_sdk::rt;

use crate::common::machines::Machines;
use crate::common::secs;

const CALLS: u32 = 1_000;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Deaf;

impl Daemon for Deaf {
    fn handle(&mut self, _: &mut Cx, _: Event) {}
}

/// The most calls that were counted in one poll of the work.
async fn most_in_a_poll(calls: &AtomicU32, work: impl Future<Output = ()>) -> u32 {
    let (mut work, mut most) = (pin!(work), 0);
    poll_fn(|cx| {
        let polled = work.as_mut().poll(cx);
        most = most.max(calls.swap(0, Relaxed));
        polled
    })
    .await;
    most
}

/// The name of a call, and how often a loop makes it at most without leaving its thread.
macro_rules! in_a_row {
    ($call:expr) => {{
        let calls = AtomicU32::new(0);
        let work = async {
            for _ in 0..CALLS {
                _ = $call.await;
                calls.fetch_add(1, Relaxed);
            }
        };
        (stringify!($call), most_in_a_poll(&calls, work).await)
    }};
}

#[test]
fn channels_logs_and_daemons_give_way() {
    let mut all = Machines::new(&[""]);
    let node = all.node(0);
    let mut rows = all.on(0, async move {
        let plant = node.channel("plant").open().await.unwrap();
        let mut items = node.subscribe("plant").await.unwrap();
        plant.publish_many("plant", 0..CALLS).unwrap();
        let mut work = node.subscribe("plant").group("workers").prefetch(CALLS).await.unwrap();
        let log = node.log("orders").replicas(1).open().await.unwrap();
        log.append_all(&["one"; CALLS as usize]).unwrap().await.unwrap();
        let mut tail = log.tail(Start::Oldest);
        let db = NetDb::on(&node.log("tasks").replicas(1).open().await.unwrap()).await.unwrap();
        let deaf = node.host::<Deaf>("deaf").spawn().await.unwrap();
        rt::sleep(secs(1)).await;
        vec![
            in_a_row!(items.next()),
            in_a_row!(work.next()),
            in_a_row!(plant.ready()),
            in_a_row!(tail.next()),
            in_a_row!(db.read()),
            in_a_row!(deaf.tell(&1)),
            in_a_row!(deaf.tell_bytes("one")),
        ]
    });
    rows.retain(|(_, most)| *most > 256);
    assert!(rows.is_empty(), "{rows:?}");
}
