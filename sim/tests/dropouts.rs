//! A learner is chosen for a vote, and goes before it has that.

use net_sdk::log::WhenFull;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, Tally};
use crate::common::{MS, secs};
use crate::estranged::compute;
use crate::forgetful::confirms;
use crate::holes::elect;
use crate::mended::{LOG, SNAPSHOTS, write};

pub fn voters(all: &mut Machines, host: u32) -> Vec<u32> {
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

/// Machine 3 opens the log with a slow disk. It has just been chosen for a vote, and does not have that yet.
fn choose(all: &mut Machines) {
    all.world.disk(3, LOG).worsen(0, &DiskFault::Slow(100 * MS));
    all.open([3], |log| log);
    let (log, node) = (all.log(0), id(3));
    let is_chosen = || log.status().members.iter().any(|it| it.node == node && it.is_to_vote && !it.votes);
    all.world.eventually(secs(60), "it is to vote", |_| is_chosen()).unwrap();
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
    choose(&mut all);
    all.crash(3);
    all.open([4], |log| log);
    all.run_for(secs(60));
    assert_eq!(voters(&mut all, 0), [0, 1, 4]);
}

/// The first disk is full, so the log is to move to three larger machines. None of those fails.
#[test]
fn a_log_with_a_full_member_moves_to_the_voters_that_are_named() {
    let said = [WhenFull::Wait, WhenFull::StepAside].map(|full| {
        let mut all = Machines::new(&[""; 6]);
        all.open(0..3, |log| log.voters([0, 1, 2].map(id)).when_full(full));
        write(&mut all, 0, 600);
        fill(&mut all);
        all.run_for(secs(10));
        let log = all.log(0);
        let named = all.begin(0, async move { log.members([3, 4, 5].map(id)).await });
        (3..6).for_each(|host| all.world.disk(host, LOG).worsen(0, &DiskFault::Slow(5 * MS)));
        all.open(3..6, |log| log);
        all.run_for(secs(120));
        (all.end(&named), voters(&mut all, 0))
    });
    assert_eq!(said, [(Ok(()), vec![3, 4, 5]), (Ok(()), vec![3, 4, 5])]);
}

/// The full machine is taken away while its successor catches up, and that stands still for two seconds.
#[test]
fn a_vote_does_not_go_back_to_a_member_that_is_gone() {
    let said = [0, 2].map(|pause| {
        let mut all = Machines::new(&[""; 4]);
        all.open(0..3, |log| log.when_full(WhenFull::StepAside));
        write(&mut all, 0, 2_000);
        fill(&mut all);
        all.run_for(secs(10));
        choose(&mut all);
        all.crash(2);
        all.run_for(secs(2));
        all.world.pause(3);
        all.run_for(secs(pause));
        all.world.resume(3);
        all.run_for(secs(300));
        let now = voters(&mut all, 0);
        all.crash(1);
        (now, confirms(&mut all, 0))
    });
    assert_eq!(said, [(vec![0, 1, 3], true), (vec![0, 1, 3], true)]);
}

#[test]
fn the_successor_that_was_named_for_a_full_member_is_waited_for() {
    let mut all = Machines::new(&[""; 5]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).when_full(WhenFull::StepAside));
    all.open([3], |log| log.learner());
    write(&mut all, 3, 1);
    all.crash(3);
    fill(&mut all);
    all.run_for(secs(10));
    let log = all.log(0);
    let named = all.begin(0, async move { log.members([0, 1, 3].map(id)).await });
    all.run_for(secs(1));
    let next = u32::from(all.status(0).leader == Some(id(0)));
    elect(&mut all, next);
    all.open([4], |log| log);
    all.run_for(secs(30));
    all.start(3);
    all.open([3], |log| log);
    assert_eq!((all.end(&named), voters(&mut all, 0)), (Ok(()), vec![0, 1, 3]));
}

/// The disk of machine 2 has room again. The learner that was chosen for its vote may have gone meanwhile.
fn after_a_shortage(drops_out: bool) -> Machines {
    let mut all = Machines::new(&[""; 5]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).when_full(WhenFull::StepAside));
    elect(&mut all, 0);
    write(&mut all, 0, 600);
    fill(&mut all);
    if drops_out {
        choose(&mut all);
        all.crash(3);
    }
    all.world.disk(2, LOG).resize(1 << 30);
    all.run_for(secs(120));
    assert_eq!((voters(&mut all, 0), all.status(0).full), (vec![0, 1, 2], vec![]));
    all
}

#[test]
fn the_next_member_that_is_full_is_relieved() {
    let said = [false, true].map(|drops_out| {
        let mut all = after_a_shortage(drops_out);
        all.open([4], |log| log);
        write(&mut all, 4, 1);
        all.world.disk(1, LOG).resize(1);
        while all.status(0).full.is_empty() {
            write(&mut all, 0, 40);
        }
        all.run_for(secs(300));
        let now = voters(&mut all, 0);
        all.crash(4);
        (now, confirms(&mut all, 0))
    });
    assert_eq!(said, [(vec![0, 2, 4], true), (vec![0, 2, 4], true)]);
}

#[test]
fn the_member_that_has_kept_its_vote_can_be_preferred() {
    let mut all = after_a_shortage(true);
    let log = all.log(0);
    assert_eq!(all.on(0, async move { log.prefer(id(2)).await }), Ok(()));
}

/// The learner 3 was away, and has no room for the snapshot.
#[test]
fn a_chosen_voter_without_room_for_the_snapshot_does_not_end_the_stepping_aside() {
    let said = [false, true].map(|tries| {
        let mut all = Machines::new(&[""; 5]);
        all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP).when_full(WhenFull::StepAside));
        elect(&mut all, 0);
        compute::<Tally<false>>(&mut all, 0);
        all.open([3], |log| log.keep(KEEP));
        write(&mut all, 3, 1);
        all.crash(3);
        write(&mut all, 0, 100);
        fill(&mut all);
        all.run_for(secs(10));
        if tries {
            all.start(3);
            all.world.disk(3, SNAPSHOTS).resize(1);
            all.open([3], |log| log.keep(KEEP));
        }
        all.run_for(secs(20));
        all.open([4], |log| log.keep(KEEP));
        all.run_for(secs(60));
        let now = voters(&mut all, 0);
        all.crash(1);
        (now, confirms(&mut all, 0))
    });
    assert_eq!(said, [(vec![0, 1, 4], true), (vec![0, 1, 4], true)]);
}

/// Machine 3 would be the best third voter, but it was away, and has no room for the snapshot.
#[test]
fn a_learner_without_room_keeps_no_other_one_from_a_vote() {
    let mut all = Machines::new(&["@eu/1", "@eu/1", "@eu/2", "@us/1", "@eu/3"]);
    all.open(0..3, |log| log.keep(KEEP));
    compute::<Tally<false>>(&mut all, 0);
    all.open([3], |log| log.keep(KEEP).learner());
    write(&mut all, 3, 1);
    all.crash(3);
    write(&mut all, 0, 100);
    all.start(3);
    all.world.disk(3, SNAPSHOTS).resize(1);
    all.open([3], |log| log.keep(KEEP));
    all.run_for(secs(20));
    all.open([4], |log| log.keep(KEEP));
    all.run_for(secs(60));
    let now = voters(&mut all, 2);
    assert!(now.contains(&4) && !now.contains(&3), "{now:?} vote");
}
