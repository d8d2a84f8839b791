//! What a member of a replicated log keeps for a fold that it has closed.

use net_sdk::fold::Fold;
use net_sdk::log::WhenFull;
use net_sdk::{ReplicatedLog, rt};

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD, Tally};
use crate::common::{MS, secs};

type Count = Tally<false>;

/// Opens the fold, reads it and closes it.
async fn count(log: ReplicatedLog) -> u64 {
    let fold = log.fold::<Count>().await.expect("there is a state");
    let last = log.latest().await.expect("a majority");
    let count = Count::clone(&*fold.through(last).await.expect("it gets there")).0;
    fold.close().await;
    count
}

#[test]
fn members_that_closed_a_fold_trim_and_can_open_it_again() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP).when_full(WhenFull::Trim));
    (0..3).for_each(|host| _ = all.append(host));
    let log = all.log(0);
    let _fold = all.on(0, async move {
        log.elect(id(0)).await.expect("it leads");
        log.fold::<Count>().await.expect("there is a state")
    });
    for host in 1..3 {
        let log = all.log(host);
        assert_eq!(all.on(host, count(log)), 3);
    }
    (0..3).for_each(|host| all.world.disk(host, "node/net-logs/orders").resize(4 * KEEP));
    for _ in 0..200 {
        let log = all.log(0);
        let job = all.begin(0, async move { log.append(RECORD).expect("room").await });
        all.world.eventually(secs(60), "a majority has room", |_| job.lock().unwrap().is_some()).unwrap();
    }
    all.run_for(secs(2));
    let log = all.log(1);
    assert_eq!(all.on(1, count(log)), 203);
}

/// Who copies or replaces the folder then must not meet that write.
#[test]
fn a_fold_that_was_dropped_has_written_its_snapshot_when_its_log_or_its_node_has_ended() {
    for shuts_down in [false, true] {
        let mut all = Machines::new(&[""]);
        all.open([0], |log| log.voters([id(0)]));
        let (last, log, mesh) = (all.append(0), all.log(0), all.node(0));
        let disk = all.world.disk(0, format!("node/net-logs/orders/fold-{}", Count::NAME));
        let its = disk.clone();
        let then = all.on(0, async move {
            let fold = log.fold::<Count>().await.expect("there is a state");
            drop(fold.through(last).await.expect("it gets there"));
            its.delay_next(secs(2));
            drop(fold);
            rt::sleep(MS).await;
            if shuts_down {
                _ = mesh.shutdown().await
            } else {
                log.close().await
            }
            its.content("0")
        });
        all.run_for(secs(5));
        assert!(then.is_some() && then == disk.content("0"), "shuts down: {shuts_down}");
    }
}
