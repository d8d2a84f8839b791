//! What a member knows of a replicated log in which too few voters can write.

use net_sdk::channel::{Cursor, Item};
use net_sdk::log::{LogError, Stall};
use net_sdk::rt;
use net_sim::disk::Disk;

use crate::common::machines::{Machines, id};
use crate::common::secs;
use crate::holes::elect;
use crate::mended::LOG;

/// Three voters, of which the first leads; machine 3 learns, and machine 4 has no copy.
fn with_a_learner() -> Machines {
    let mut all = Machines::new(&[""; 5]);
    all.open(0..3, |log| log.voters((0..3).map(id)));
    elect(&mut all, 0);
    all.open([3], |log| log.learner());
    all.append(3);
    all
}

/// The disks of the other two voters hang.
fn block(all: &mut Machines) -> [Disk; 2] {
    all.run_for(secs(5));
    let disks = [1, 2].map(|host| all.world.disk(host, LOG));
    disks.iter().for_each(Disk::stall);
    disks
}

#[test]
fn a_barrier_settles_what_an_earlier_opening_has_left_in_doubt() {
    let mut all = with_a_learner();
    let (disks, log, mesh) = (block(&mut all), all.log(3), all.node(3));
    let (before, log) = all.on(3, async move {
        let receipt = log.append("pay").unwrap();
        log.close().await;
        assert_eq!(receipt.await, Err(LogError::Unsure));
        let log = mesh.log("orders").learner().open().await.unwrap();
        (log.latest().await.unwrap(), log)
    });
    let settled = all.begin(3, async move { log.barrier().await });
    all.run_for(secs(5));
    disks.iter().for_each(Disk::go_on);
    assert_eq!(all.end(&settled), Ok(before + 1));
}

#[test]
fn a_member_of_a_blocked_log_serves_its_events_again_after_a_cut() {
    let mut all = with_a_learner();
    let (log, mesh) = (all.log(3), all.node(3));
    let _channel = all.on(3, async move {
        let channel = mesh.channel("plant/*").on(&log).open().await.unwrap();
        channel.publish("plant/7", &1).unwrap();
        channel.stored().await.unwrap();
        channel
    });
    let (_disks, log) = (block(&mut all), all.log(0));
    all.on(0, async move { drop(log.append("waits")) });
    all.world.partition(&[3], &[0, 1, 2, 4], true);
    all.run_for(secs(6));
    all.world.partition(&[3], &[0, 1, 2, 4], false);
    all.run_for(secs(30));
    assert_eq!(all.status(3).stall(), Some(Stall::Blocked));
    let mesh = all.node(4);
    all.on(4, async move {
        let mut events = mesh.subscribe("plant/*").after(Cursor::default()).await.unwrap();
        let first = async { while !matches!(events.next().await.unwrap(), Item::Event(_)) {} };
        rt::timeout(secs(30), first).await.unwrap();
    });
}
