//! A node without a copy fetches a snapshot piece by piece, while members exchange theirs.

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_sdk::fold::Fold;
use net_sdk::rt;
use net_sim::LinkConfig;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::common::MS;
use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD};
use crate::estranged::compute;
use crate::mended::write;

/// Equal states have other bytes each time, as those with a `HashMap` do on different members.
#[derive(Clone, Default)]
struct Wide;

impl<'de> Deserialize<'de> for Wide {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from).map(|_| Self)
    }
}

impl Serialize for Wide {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        static TURN: AtomicU8 = AtomicU8::new(0);
        let letter = TURN.fetch_add(1, Ordering::Relaxed) % 26;
        to.serialize_str(&char::from(b'a' + letter).to_string().repeat(300 << 10))
    }
}

impl Fold for Wide {
    type Record = u64;
    const NAME: &'static str = "wide";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, _: u64) -> Result<(), String> {
        Ok(())
    }

    fn decode(_: &[u8]) -> Result<u64, String> {
        Ok(1)
    }
}

/// How often a member that holds a snapshot all the time is said to have none.
fn misses() -> usize {
    let mut all = Machines::apart(&[""; 4], |_, b| if b == 3 { 40 * MS } else { 5 * MS });
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    (0..3).for_each(|host| compute::<Wide>(&mut all, host));
    write(&mut all, 0, 60);
    let missed = Arc::<Mutex<usize>>::default();
    let (mesh, count) = (all.node(3), missed.clone());
    all.begin(3, async move {
        let log = mesh.connect(id(1)).await.expect("it runs").log("orders");
        loop {
            let found = log.snapshot::<Wide>().await.expect("it answers");
            *count.lock().unwrap() += usize::from(found.is_none());
        }
    });
    (0..12).for_each(|_| _ = write(&mut all, 0, 40));
    *missed.lock().unwrap()
}

#[test]
fn the_pieces_of_two_snapshots_at_one_position_are_not_put_together() {
    assert_eq!(misses(), 0);
}

/// The link takes 1 MB a second, and the log 0.4 MB.
#[test]
fn a_fetch_fails_if_snapshots_are_replaced_faster_than_they_arrive() {
    let mut all = Machines::new(&[""; 2]);
    all.world.set_links(0, 1, &LinkConfig { rate: Some(8_000_000), ..LinkConfig::delay(MS) });
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    compute::<Wide>(&mut all, 0);
    write(&mut all, 0, 60);
    let (log, mesh) = (all.log(0), all.node(1));
    all.begin(0, async move {
        while log.append(RECORD).expect("room").await.is_ok() {
            rt::sleep(20 * MS).await;
        }
    });
    let fetched = all.on(1, async move {
        mesh.connect(id(0)).await.expect("it runs").log("orders").snapshot::<Wide>().await.map(drop)
    });
    assert!(fetched.is_err_and(|error| error.to_string().contains("were replaced")));
}
