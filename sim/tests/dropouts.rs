//! A learner is chosen for a vote, and goes before it has that.

use net_sdk::log::WhenFull;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};
use crate::forgetful::confirms;
use crate::mended::{LOG, write};

fn voters(all: &mut Machines, host: u32) -> Vec<u32> {
    let status = all.status(host);
    (0..9).filter(|it| status.voters().any(|voter| voter == id(*it))).collect()
}

/// The disk of machine 2 has been full for up to two seconds, as machine 0 sees it.
fn fill(all: &mut Machines) {
    all.world.disk(2, LOG).resize(1);
    while all.status(0).full.is_empty() {
        write(all, 0, 40);
    }
}

/// Two sites. Machine 3 in the cloud has too small a disk for the log, and is taken away. Machine 4 is its replacement.
fn with_a_false_start(tries: bool, zone: &'static str, full: WhenFull) -> Machines {
    let mut all = Machines::new(&["@west", "@west", "@east", "@cloud", zone]);
    all.open(0..3, |log| log.when_full(full));
    write(&mut all, 0, 600);
    if tries {
        all.world.disk(3, LOG).resize(2 << 20);
        all.open([3], |log| log);
        all.run_for(secs(20));
        assert_eq!(voters(&mut all, 0), [0, 1, 2]);
        let node = all.node(3);
        all.on(3, async move { node.shutdown().await });
        all.crash(3);
    }
    all.open([4], |log| log);
    all.run_for(secs(300));
    all
}

#[test]
fn a_node_that_left_before_it_voted_does_not_end_the_placement() {
    let said = [false, true].map(|tries| {
        let mut all = with_a_false_start(tries, "@cloud", WhenFull::Wait);
        let now = voters(&mut all, 2);
        all.crash(0);
        all.crash(1);
        (now.contains(&4), confirms(&mut all, 2))
    });
    assert_eq!(said, [(true, true); 2], "the cloud votes, and the log outlives the west");
}

#[test]
fn nor_the_stepping_aside() {
    let said = [false, true].map(|tries| {
        let mut all = with_a_false_start(tries, "@west", WhenFull::StepAside);
        fill(&mut all);
        all.run_for(secs(60));
        write(&mut all, 0, 3);
        all.run_for(secs(60));
        let now = voters(&mut all, 0);
        all.crash(1);
        (now, confirms(&mut all, 0))
    });
    assert_eq!(said, [(vec![0, 1, 4], true), (vec![0, 1, 4], true)]);
}

/// Nothing is placed. The vote of a full member goes to a learner that dies before it has the records.
#[test]
fn a_full_member_is_relieved_by_another_learner_if_the_first_one_drops_out() {
    let mut all = Machines::new(&[""; 5]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).when_full(WhenFull::StepAside));
    write(&mut all, 0, 600);
    fill(&mut all);
    all.world.disk(3, LOG).worsen(0, &DiskFault::Slow(20 * MS));
    all.open([3], |log| log);
    let is_chosen = |_: &u32| {
        all.run_for(10 * MS);
        all.status(0).members.iter().any(|it| it.node == id(3) && it.is_to_vote && !it.votes)
    };
    (0..2_000).find(is_chosen).expect("it is to vote");
    all.crash(3);
    all.open([4], |log| log);
    all.run_for(secs(60));
    assert_eq!(voters(&mut all, 0), [0, 1, 4]);
}
