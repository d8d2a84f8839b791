//! A daemon with a standby is told far more at once than may wait for it.

use net_sdk::daemon::{Cx, Daemon, Event};
use net_sdk::rt;
use net_sim::keyed::mix;
use serde::{Deserialize, Serialize};

use crate::common::machines::Machines;
use crate::common::{MS, secs};

const SIZE: usize = 50_000;
const EACH: u64 = 184;

/// Counts what it is told of that size.
#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0 += u64::from(matches!(event, Event::Told(bytes) if bytes.len() == SIZE));
        cx.answer(&self.0);
    }
}

#[test]
fn hundreds_of_large_tells_at_once_wait_for_their_turn_and_count_once() {
    let mut all = Machines::seeded(3, &[""; 3], |a, b| (1 + mix(3 ^ u64::from(a * 9 + b)) % 25) as u32 * MS);
    let begun =
        [0, 1, 2].map(|at| all.begin(at, all.node(at).host::<Count>("count").serves().standby(3).spawn()));
    let members = begun.map(|later| all.end(&later).unwrap());
    let told = [0, 1, 2].map(|at| {
        let member = members[at as usize].clone();
        all.begin(at, async move {
            let tell = |size, limit| {
                let member = member.clone();
                rt::spawn(async move { rt::timeout(limit, member.tell_bytes(vec![7; size])).await })
            };
            // Those that are given up keep nobody waiting.
            (0..EACH).for_each(|_| drop(tell(SIZE / 10, MS)));
            let (tells, mut failed): (Vec<_>, _) = ((0..EACH).map(|_| tell(SIZE, secs(60))).collect(), 0);
            for told in tells {
                failed += u64::from(!matches!(told.await, Ok(Ok(Ok(())))));
            }
            failed
        })
    });
    assert_eq!(told.map(|later| all.end(&later)), [0; 3], "tells that failed");
    let member = members[0].clone();
    assert_eq!(all.on(0, async move { member.call::<u64>(&()).await }), Ok(3 * EACH));
    let records = members[0].status().committed;
    assert!(records < 1_500, "{records} records: most were appended in vain");
}
