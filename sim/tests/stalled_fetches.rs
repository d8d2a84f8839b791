//! Snapshots of a replicated log that are offered, but do not come.

use net_proto::storage::{StoreOp, Stored};
use net_sdk::log::WhenFull;
use net_sdk::rt;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD, Tally};
use crate::common::{MS, secs};

const LOG: &str = "node/net-logs/orders";
const SNAPSHOTS: &str = "node/net-logs/orders/snapshots";

type Count = Tally<false>;

/// Voter 1 is far away, so under load it fetches snapshots that the leader has replaced. Then only voter 2 offers them.
#[test]
fn a_voter_whose_disk_hangs_keeps_no_majority_from_trimming() {
    let mut all = Machines::apart(&[""; 3], |a, b| if a == 1 || b == 1 { 100 * MS } else { MS });
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP).when_full(WhenFull::Trim));
    (0..3).for_each(|host| _ = all.append(host));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    let log = all.log(0);
    let _fold = all.on(0, async move { log.fold::<Count>().await.expect("there is a state") });
    let log = all.log(0);
    let load = all.begin(0, async move {
        let mut beat = rt::interval(20 * MS);
        for _ in 0..200 {
            drop(log.append(RECORD).expect("room"));
            beat.tick().await;
        }
    });
    all.run_for(400 * MS);
    for folder in [LOG, SNAPSHOTS] {
        all.world.disk(2, folder).worsen(0, &DiskFault::Slow(secs(100_000)));
    }
    all.end(&load);
    all.run_for(secs(300));
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..100 {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(300));
    let disk = all.world.disk(0, LOG);
    let Ok(Stored::Names(files)) = disk.hold().run(StoreOp::List) else { panic!("it has a folder") };
    let bytes: usize = files.iter().filter_map(|file| disk.content(file)).map(|it| it.len()).sum();
    assert!(bytes < 1 << 20, "the leader keeps {bytes} bytes");
}
