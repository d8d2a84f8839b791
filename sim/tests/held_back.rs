//! Snapshots of a replicated log that were held back for a member are passed on when that ends.

use net_sdk::rt;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::secs;
use crate::common::tally::{KEEP, RECORD, Tally};

type Count = Tally<false>;

/// Records come while it is opened, so it waits for a second snapshot.
#[test]
fn a_channel_opens_on_a_leader_that_keeps_its_snapshots_for_a_member() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..2, |log| log.voters([0, 1].map(id)).keep(KEEP));
    let log = all.log(0);
    let _fold = all.on(0, async move {
        log.elect(id(0)).await.expect("it leads");
        let fold = log.fold::<Count>().await.expect("there is a state");
        for _ in 0..100 {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
        fold
    });
    all.run_for(secs(2));
    all.world.disk(2, "node/net-logs/orders/snapshots").worsen(0, &DiskFault::Slow(secs(60_000)));
    all.open([2], |log| log.voters([0, 1].map(id)).keep(KEEP));
    all.run_for(secs(5));
    let (mesh, log, writer) = (all.node(0), all.log(0), all.log(0));
    all.begin(0, async move {
        for _ in 0..100 {
            writer.append("one").expect("room").await.expect("it is committed");
        }
    });
    drop(all.on(0, async move { mesh.channel("plant/*").on(&log).open().await.expect("it opens") }));
}

/// Records come so slowly that snapshots are held back for minutes before the voter's disk is full.
#[test]
fn a_full_voter_soon_gets_the_snapshot_that_was_held_back() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..2, |log| log.voters([0, 1].map(id)).keep(KEEP));
    (0..2).for_each(|host| _ = all.append(host));
    let log = all.log(0);
    let _fold = all.on(0, async move {
        log.elect(id(0)).await.expect("it leads");
        log.fold::<Count>().await.expect("there is a state")
    });
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..100 {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(2));
    all.world.disk(2, "node/net-logs/orders/snapshots").worsen(0, &DiskFault::Slow(secs(60_000)));
    all.open([2], |log| log.voters([0, 1].map(id)).keep(KEEP));
    all.run_for(secs(2));
    all.world.disk(1, "node/net-logs/orders").resize(4 * KEEP);
    let log = all.log(0);
    let longest = all.begin(0, async move {
        let mut longest = 0;
        for _ in 0..160 {
            let (mut receipt, mut waited) = (log.append(RECORD).expect("room"), 0);
            while rt::timeout(secs(1), &mut receipt).await.is_err() {
                waited += 1;
            }
            longest = longest.max(waited);
            rt::sleep(secs(5)).await;
        }
        longest
    });
    all.run_for(secs(1_200));
    let longest: u32 = all.end(&longest);
    assert!(longest < 10, "a receipt took {longest} s");
}
