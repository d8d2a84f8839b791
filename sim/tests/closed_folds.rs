//! What a member of a replicated log keeps for a fold that it has closed.

use net_sdk::ReplicatedLog;
use net_sdk::log::WhenFull;

use crate::common::machines::{Machines, id};
use crate::common::secs;
use crate::common::tally::{KEEP, RECORD, Tally};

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
