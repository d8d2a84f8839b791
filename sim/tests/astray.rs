//! Members that do not see each other's tags.

use net_sdk::{Guard, Peer, ReplicatedLogBuilder, Right};

use crate::common::machines::{Machines, id};
use crate::common::secs;
use crate::holes::{elect, members};

const LEARNER: u32 = 4;

/// Machine 0 has given the invite.
fn without_discovery(count: u32) -> Machines {
    let mut all = Machines::new(&vec![""; count as usize]);
    (0..count).for_each(|host| all.crash(host));
    all.tune = |it| it.discover(false);
    (0..count).for_each(|host| all.start(host));
    all
}

/// Each of the first to each of the second.
fn connect(all: &mut Machines, some: &[u32], others: &[u32]) -> Vec<Peer> {
    let pairs =
        some.iter().flat_map(|from| others.iter().filter(move |to| *to < from).map(move |to| (*from, *to)));
    Vec::from_iter(pairs.map(|(from, to)| {
        let (mesh, other) = (all.node(from), all.node(to));
        let ticket = all.on(to, async move { other.ticket() });
        all.on(from, async move { mesh.connect(ticket).await.unwrap() })
    }))
}

/// Machine 3 gets a vote and the lead while the learner has closed the log.
fn leave_learner_behind(all: &mut Machines) {
    let first = |log: ReplicatedLogBuilder| log.voters([0, 1, 2].map(id));
    all.open(0..3, first);
    all.append(0);
    all.open([LEARNER], move |log| first(log).learner());
    let log = all.log(LEARNER);
    all.on(LEARNER, async move { log.close().await });
    all.open([3], move |log| first(log).existing());
    members(all, 0, &[3, 0, 1]);
    elect(all, 3);
}

#[test]
fn a_learner_that_finds_nodes_comes_to_a_new_leader_that_does_not() {
    let mut all = without_discovery(5);
    all.crash(LEARNER);
    all.tune = |it| it;
    all.start(LEARNER);
    let _peers = connect(&mut all, &[1, 2, 3, 4], &[0, 1, 2, 3]);
    leave_learner_behind(&mut all);
    all.open([LEARNER], |log| log.learner());
    all.append(LEARNER);
}

#[test]
fn a_learner_comes_to_the_voters_that_it_is_told_also_when_it_is_restored() {
    for is_restored in [false, true] {
        let mut all = Machines::new(&[""; 5]);
        for host in 0..5 {
            let node = all.node(host);
            all.on(host, async move { node.guard("orders", Guard::new([Right::See])).await.unwrap() });
        }
        leave_learner_behind(&mut all);
        let log = all.node(LEARNER).log("orders").voters([3, 0, 1].map(id)).learner();
        all.on(LEARNER, async move { if is_restored { log.restore().await } else { log.open().await } })
            .unwrap();
    }
}

#[test]
fn a_node_without_a_copy_asks_the_peers_that_it_gets_while_it_waits() {
    let mut all = without_discovery(5);
    all.open(1..4, |log| log.replicas(3));
    all.open([LEARNER], |log| log.learner());
    all.run_for(secs(30));
    let _voters = connect(&mut all, &[2, 3], &[1, 2]);
    all.append(1);
    let _learner = connect(&mut all, &[LEARNER], &[1, 2, 3]);
    all.append(LEARNER);
}

#[test]
fn nodes_that_got_a_member_as_a_peer_while_they_waited_found_no_second_log() {
    let mut all = without_discovery(7);
    let _each = [connect(&mut all, &[2, 3], &[1, 2]), connect(&mut all, &[5, 6], &[4, 5])];
    all.open(1..4, |log| log.replicas(3));
    all.append(1);
    all.open([4, 5], |log| log.replicas(3));
    all.run_for(secs(5));
    let _across = connect(&mut all, &[4, 5], &[1, 2, 3]);
    all.run_for(secs(5));
    all.open([6], |log| log.replicas(3));
    all.append(4);
    assert_eq!(all.status(4).log, all.status(1).log);
}
