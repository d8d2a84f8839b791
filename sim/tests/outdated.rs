//! A member acts on what was so long ago, or does not wait for what is about to be.

use net_sdk::log::WhenFull;
use net_sim::LinkConfig;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::KEEP;
use crate::common::{MS, secs};
use crate::dropouts::voters;
use crate::forgetful::{confirms, three};
use crate::holes::elect;
use crate::mended::{LOG, read, write};

/// Voter 1 is behind a thin link, and lacks a minute of records. The learner 3 has all.
fn with_a_voter_that_lags() -> Machines {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).when_full(WhenFull::StepAside));
    elect(&mut all, 0);
    all.open([3], |log| log);
    write(&mut all, 3, 1);
    for host in [0, 2, 3] {
        all.world.set_links(host, 1, &LinkConfig { rate: Some(1_000_000), ..LinkConfig::delay(MS) });
    }
    write(&mut all, 0, 1_000);
    all
}

/// Machine 3 dies long before it can get its vote. Who votes in the end, and whether 0 and 1 confirm records.
fn without_the_successor(mut all: Machines) -> (Vec<u32>, bool) {
    all.run_for(secs(10));
    all.crash(3);
    all.run_for(secs(20));
    let it = *all.status(0).members.iter().find(|it| it.node == id(3)).expect("a member");
    assert!(it.is_to_vote && !it.votes && !it.is_heard, "the leader knows that it is gone: {it:?}");
    all.run_for(secs(300));
    (voters(&mut all, 0), confirms(&mut all, 0))
}

#[test]
fn a_named_successor_that_has_long_been_gone_gets_no_vote() {
    let mut all = with_a_voter_that_lags();
    all.crash(2);
    let log = all.log(0);
    all.begin(0, async move { log.members([0, 1, 3].map(id)).await });
    assert_eq!(without_the_successor(all), (vec![0, 1, 2], true));
}

#[test]
fn nor_does_one_that_the_leader_has_chosen() {
    let mut all = with_a_voter_that_lags();
    all.world.disk(2, LOG).worsen(0, &DiskFault::Full);
    let log = all.log(0);
    all.on(0, async move { drop(log.append(vec![7; 1 << 20])) });
    assert_eq!(without_the_successor(all), (vec![0, 1, 2], true));
}

/// Machine 0 leads and trims. The archive 1 runs and is heard all the time; its disk stands still for 8 s when another one comes. A voter does not
/// wait for a disk that is known to hang: it may be needed for the majority.
#[test]
fn an_archive_has_no_gap_because_the_disk_of_its_source_stands_still_for_a_moment() {
    let has = [(2, false), (3, true)].map(|(host, is_in_use)| {
        let mut all = Machines::apart(&[""; 4], |_, _| 5 * MS);
        all.open([0], |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
        all.open([1], |log| log.voters([0, 1, 2].map(id)));
        all.open([2], |log| log.voters([0, 1, 2].map(id)).keep(if host == 2 { u64::MAX } else { KEEP }));
        elect(&mut all, 0);
        all.log(2);
        all.crash(host);
        let written = write(&mut all, 0, 200);
        all.start(host);
        all.run_for(secs(5));
        all.world.disk(1, LOG).worsen(0, &DiskFault::Slow(secs(8)));
        let log = all.log(0);
        all.on(0, async move { drop(is_in_use.then(|| log.append("one"))) });
        all.open([host], |log| log);
        all.run_for(secs(4));
        all.world.disk(1, LOG).mend(0);
        all.run_for(secs(90));
        assert_eq!(read(&mut all, 1, &written).len(), 200);
        read(&mut all, host, &written).len()
    });
    assert_eq!(has, [200; 2], "a voter of a log at rest, and a new member of one in use");
}

/// Machine 0 is recovered. The old copy of 2 still runs when the new voters are named, and 3 needs more than 10 s for the records.
#[test]
fn a_member_that_has_a_leader_opens_though_a_named_voter_still_has_the_old_log() {
    let mut all = three(4, 4 << 20);
    write(&mut all, 0, 800);
    [0, 1].into_iter().for_each(|host| all.crash(host));
    all.start(0);
    let recovering = all.node(0).log("orders").keep(4 << 20).recover();
    let log = all.on(0, recovering).expect("it has a copy");
    all.begin(0, async move { log.members([0, 2, 3].map(id)).await });
    all.world.set_links(0, 3, &LinkConfig { rate: Some(2_000_000), ..LinkConfig::delay(MS) });
    all.world.set_links(2, 3, &LinkConfig::delay(50 * MS));
    all.run_for(secs(30));
    let opening = all.node(3).log("orders").keep(4 << 20).open();
    let opened = all.begin(3, opening);
    all.run_for(secs(5));
    let mesh = all.node(0);
    let status = all.on(0, async move { mesh.connect(id(3)).await.unwrap().log("orders").status().await });
    assert_eq!(status.expect("it answers").leader, Some(id(0)));
    assert_eq!(all.end(&opened).map(drop), Ok(()));
}
