//! A name gets one replicated log, also while the mesh is parted.

use std::collections::BTreeSet;

use net_proto::storage::{StoreOp, Stored};
use net_sdk::{Guard, Mesh, ReplicatedLog, Right, pred, rt};
use net_sim::plan::DiskFault;

use crate::common::machines::{Later, Machines, id, identity};
use crate::common::{MS, secs, warnings};
use crate::mended::LOG;

/// Whether all of these have the same log.
fn is_one(all: &mut Machines, hosts: impl IntoIterator<Item = u32>) -> bool {
    hosts.into_iter().map(|host| all.status(host).log).collect::<BTreeSet<_>>().len() == 1
}

/// Node 2 has the only copy of a log with a record, and all know that.
fn with_one_copy() -> Machines {
    let mut all = Machines::new(&[""; 3]);
    all.open([2], |log| log.replicas(1));
    all.append(2);
    all.run_for(secs(10));
    all
}

#[test]
fn who_waits_for_a_dead_node_waits_until_it_has_opened_its_copy_after_a_restart() {
    for is_named in [false, true] {
        let mut all = with_one_copy();
        all.crash(2);
        all.run_for(secs(10));
        all.open(0..2, |log| if is_named { log.voters([0, 1].map(id)) } else { log.replicas(2) });
        all.run_for(secs(20));
        all.start(2);
        all.run_for(secs(90));
        assert!(!all.is_open(0), "they have founded a second log");
        all.open([2], |log| log.replicas(1));
        assert!(is_one(&mut all, 0..3));
    }
}

/// The mesh shows it while its disk has not told yet which copies it has. Of two witnesses the one with the smaller id is needed.
#[test]
fn a_witness_that_is_starting_does_not_deny_its_copy() {
    let (mut all, [holder, founder]) = (Machines::new(&[""; 2]), if id(0) < id(1) { [0, 1] } else { [1, 0] });
    all.open([holder], |log| log.replicas(1));
    all.append(holder);
    all.run_for(secs(10));
    let (mesh, disk) = (all.node(holder), all.world.disk(holder, LOG));
    all.on(holder, async move { _ = mesh.shutdown().await });
    all.crash(holder);
    disk.stall();
    let starting = all.begin_to_start(holder);
    all.run_for(secs(3));
    all.open([founder], |log| log.replicas(1));
    all.run_for(secs(5));
    assert!(starting.lock().unwrap().is_none(), "it is still starting");
    assert!(!all.is_open(founder), "it has founded a second log");
    disk.go_on();
    all.has_started(holder, &starting);
    all.open([holder], |log| log.replicas(1));
    assert!(is_one(&mut all, 0..2));
}

#[test]
fn nobody_founds_a_log_while_a_copy_of_it_is_closed() {
    for (restarts, is_named) in [(false, false), (true, false), (true, true)] {
        let mut all = with_one_copy();
        if restarts {
            all.crash(2);
            all.start(2);
        } else {
            let log = all.log(2);
            all.on(2, async move { log.close().await });
        }
        all.run_for(secs(5));
        all.open(0..2, |log| if is_named { log.voters([0, 1].map(id)) } else { log.replicas(2) });
        all.run_for(secs(30));
        assert!(!all.is_open(0), "they have founded a second log");
        all.open([2], |log| log.replicas(1));
        assert!(is_one(&mut all, 0..3));
    }
}

#[test]
fn nobody_founds_a_log_while_a_copy_of_it_has_ended_with_an_error() {
    let mut all = with_one_copy();
    let (log, disk) = (all.log(2), all.world.disk(2, "node/net-logs/orders"));
    disk.worsen(0, &DiskFault::Errors(1_000_000));
    assert!(all.on(2, async move { log.append("two").expect("room").await }).is_err());
    disk.mend(0);
    all.run_for(secs(5));
    all.open(0..2, |log| log.replicas(2));
    all.run_for(secs(30));
    assert!(!all.is_open(0), "they have founded a second log");
    all.open([2], |log| log.replicas(1));
    assert!(is_one(&mut all, 0..3));
}

#[test]
fn a_closed_copy_holds_up_nobody_once_it_is_removed_or_said_to_be_of_no_use() {
    for is_removed in [false, true] {
        let mut all = with_one_copy();
        all.crash(2);
        all.start(2);
        all.run_for(secs(5));
        if is_removed {
            let mut folder = all.world.disk(2, "node/net-logs/orders").hold();
            let Ok(Stored::Names(names)) = folder.run(StoreOp::List) else { panic!("the disk is well") };
            names.into_iter().for_each(|file| _ = folder.run(StoreOp::Remove { file }));
        }
        all.open(0..2, |log| log.replicas(2).without((!is_removed).then(|| id(2))));
        assert!(is_one(&mut all, 0..2));
    }
}

#[test]
fn a_node_that_has_only_waited_for_a_log_holds_up_nobody_after_a_restart() {
    let mut all = Machines::new(&[""; 3]);
    all.open([2], |log| log.replicas(2));
    all.run_for(secs(5));
    all.crash(2);
    all.start(2);
    all.run_for(secs(5));
    all.open(0..2, |log| log.replicas(2));
    all.run_for(secs(5));
    assert!(all.is_open(0));
}

#[test]
fn only_the_larger_side_of_a_partition_founds_and_the_other_one_joins_later() {
    // Before the mesh has noticed it, and after.
    for since in [MS, secs(10)] {
        let mut all = Machines::new(&[""; 5]);
        all.run_for(secs(10));
        all.world.partition(&[0, 1], &[2, 3, 4], true);
        all.run_for(since);
        all.open(0..5, |log| log.replicas(2));
        let position = all.append(2);
        all.run_for(secs(15));
        assert!(!all.is_open(0) && !all.is_open(1), "{since:?} after the cut");
        all.world.partition(&[0, 1], &[2, 3, 4], false);
        assert!(is_one(&mut all, 0..5));
        let log = all.log(0);
        assert_eq!(all.on(0, async move { log.latest().await }), Ok(position));
    }
}

#[test]
fn of_two_halves_one_founds() {
    let mut all = Machines::new(&[""; 2]);
    all.run_for(secs(10));
    all.world.partition(&[0], &[1], true);
    all.open(0..2, |log| log.replicas(1));
    all.run_for(secs(15));
    assert_eq!([0, 1].map(|host| all.is_open(host)), [id(0) < id(1), id(1) < id(0)]);
    all.world.partition(&[0], &[1], false);
    assert!(is_one(&mut all, 0..2));
}

#[test]
fn nobody_founds_a_log_while_one_that_has_a_copy_is_cut_off() {
    for named in [&[][..], &[1][..], &[1, 2][..]] {
        let mut all = Machines::new(&[""; 3]);
        all.open([0], |log| log.replicas(1));
        all.append(0);
        all.run_for(secs(10));
        all.world.partition(&[0], &[1, 2], true);
        all.run_for(secs(10));
        all.open(1..3, |log| {
            if named.is_empty() { log.replicas(2) } else { log.voters(named.iter().copied().map(id)) }
        });
        all.run_for(secs(15));
        assert!(!all.is_open(1) && !all.is_open(2), "{named:?} are named");
        all.world.partition(&[0], &[1, 2], false);
        assert!(is_one(&mut all, 0..3), "{named:?} are named");
    }
}

/// The dead are most of the witnesses, and one of them had the only copy.
#[test]
fn a_log_is_founded_without_nodes_that_are_said_to_be_dead() {
    for is_named in [false, true] {
        let mut all = Machines::new(&[""; 5]);
        all.open([4], |log| log.replicas(1));
        all.append(4);
        all.run_for(secs(10));
        (2..5).for_each(|host| all.crash(host));
        all.open(0..2, |log| {
            let log = log.without([2, 3, 4].map(id));
            if is_named { log.voters([0, 1].map(id)) } else { log.replicas(2) }
        });
        assert!(is_one(&mut all, 0..2));
    }
}

#[test]
fn a_node_that_is_said_to_be_dead_counts_while_it_is_there() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.replicas(1));
    all.append(0);
    all.open([1], |log| log.replicas(1).without([id(0)]));
    assert!(is_one(&mut all, 0..2));
}

#[test]
fn clients_that_were_killed_hold_up_no_founding() {
    let mut all = Machines::new(&[""; 4]);
    all.run_for(secs(5));
    all.crash(3);
    let invite = all.node(0).invite();
    for n in 10..14 {
        let client = Mesh::builder().identity(identity(n)).join(&invite);
        let _client = all.on(3, async { client.start().await.expect("it starts") });
        all.run_for(secs(5));
        all.crash(3);
    }
    assert_eq!(all.node(0).nodes().len(), 8, "most of those whom the mesh knows are dead");
    all.open(0..3, |log| log.replicas(3));
    assert!(is_one(&mut all, 0..3));
}

#[test]
fn a_reader_that_died_while_it_waited_for_the_log_holds_up_no_founding() {
    let mut all = Machines::new(&[""; 4]);
    all.open([3], |log| log.learner());
    all.run_for(secs(10));
    let name = "orders";
    assert_eq!(all.node(0).find_nodes(pred!(replica({ name }))).len(), 1, "the mesh knows that it waits");
    all.crash(3);
    all.open(0..3, |log| log.replicas(3));
    assert!(is_one(&mut all, 0..3));
}

#[test]
fn readers_that_the_voters_cannot_talk_to_hold_up_no_founding() {
    let mut all = Machines::new(&[""; 6]);
    for host in 3..6 {
        let node = all.node(host);
        all.on(
            host,
            async move { node.guard("orders", Guard::new([Right::Host])).await.expect("it guards") },
        );
        let builder = all.node(host).log("orders");
        all.begin(host, async move { builder.nearby().await.map(drop) });
    }
    all.run_for(secs(4));
    let name = "orders";
    assert_eq!(all.node(0).find_nodes(pred!(replica({ name }))).len(), 3, "the mesh knows that they wait");
    all.open(0..3, |log| log.replicas(3));
    assert!(is_one(&mut all, 0..3));
}

#[test]
fn a_reader_waits_for_the_copy_that_is_being_opened_and_for_no_other() {
    let mut all = Machines::new(&[""]);
    let mesh = all.node(0);
    let opening = mesh.log("stock").replicas(1);
    let _open = all.on(0, async {
        let log = opening.open().await.expect("it opens");
        log.append("one").expect("room").await.expect("it is committed");
        log
    });
    let disk = all.world.disk(0, "node/net-logs/orders");
    disk.worsen(0, &DiskFault::Slow(secs(10)));
    all.open([0], |log| log.replicas(1));
    let [orders, stock] = ["orders", "stock"].map(|name| {
        all.run_for(100 * MS);
        all.begin(0, mesh.log(name).nearby())
    });
    all.run_for(100 * MS);
    assert!(matches!(*stock.lock().unwrap(), Some(Ok(_))));
    disk.mend(0);
    let reader = all.end(&orders).expect("it gets the voter's copy");
    assert_eq!(all.append(0), reader.last());
}

#[test]
fn a_log_without_records_opens_again_while_it_waits_for_a_new_voter() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(0);
    all.begin(0, async move { _ = log.members([0, 1, 2, 3].map(id)).await });
    all.run_for(secs(2));
    all.crash(1);
    all.start(1);
    all.open([1], |log| log.voters([0, 1, 2].map(id)));
    all.append(1);
}

/// Node 0 uses up the news that it may tell at once, and opens `orders` so that its tag has to wait longer than a
/// founding takes.
fn found_with_a_tag_held_back(all: &mut Machines) -> Later<ReplicatedLog> {
    for n in 0..5 {
        let builder = all.node(0).log(&format!("other {n}")).learner();
        all.begin(0, async move { builder.open().await.map(drop) });
        all.run_for(30 * MS);
    }
    let builder = all.node(0).log("orders").replicas(1);
    let log = all.begin(0, async { builder.open().await.expect("it opens") });
    all.world.eventually(secs(1), "it is founded", |_| log.lock().unwrap().is_some()).unwrap();
    log
}

/// Three nodes, of which only that one knows of its log.
fn with_a_tag_held_back() -> (Machines, Later<ReplicatedLog>) {
    let mut all = Machines::new(&[""; 3]);
    all.run_for(secs(10));
    let log = found_with_a_tag_held_back(&mut all);
    let name = "orders";
    assert!((1..3).all(|host| all.node(host).find_nodes(pred!(replica({ name }))).is_empty()));
    (all, log)
}

#[test]
fn witnesses_tell_of_a_founder_that_was_cut_off_before_its_tag_left() {
    // Before the mesh has noticed it, and after the time for which they remember one that can be reached.
    for since in [MS, secs(70)] {
        let (mut all, first) = with_a_tag_held_back();
        all.world.partition(&[0], &[1, 2], true);
        all.run_for(since);
        all.open([1], |log| log.replicas(1));
        all.run_for(secs(15));
        assert!(!all.is_open(1), "{since:?} after the cut");
        all.world.partition(&[0], &[1, 2], false);
        let first = all.end(&first);
        assert_eq!(all.status(1).log, all.on(0, async move { first.status().log }));
    }
}

/// The mesh still says that node 0 waits for the log as a reader, when it has founded that as a voter.
#[test]
fn witnesses_tell_of_a_founder_whose_tag_says_that_it_only_reads() {
    // The second time is longer than a note is kept once its tag has come.
    for since in [MS, secs(15)] {
        let mut all = Machines::new(&[""; 3]);
        let reader = all.node(0).log("orders");
        all.begin(0, async move { drop(rt::timeout(secs(10), reader.nearby()).await) });
        all.run_for(secs(10) - 149 * MS);
        let first = found_with_a_tag_held_back(&mut all);
        all.world.partition(&[0], &[1, 2], true);
        all.run_for(since);
        // Without node 0 these would be a majority.
        all.open(1..3, |log| log.replicas(1));
        all.run_for(secs(15));
        assert!(!all.is_open(1), "{since:?} after the cut");
        all.world.partition(&[0], &[1, 2], false);
        let first = all.end(&first);
        assert_eq!(all.status(1).log, all.on(0, async move { first.status().log }));
    }
}

#[test]
fn a_founder_of_which_only_witnesses_know_holds_up_nobody_once_it_is_said_to_be_dead() {
    let (mut all, _first) = with_a_tag_held_back();
    all.crash(0);
    all.run_for(secs(15));
    all.open([1], |log| log.replicas(1).without([id(0)]));
    all.run_for(secs(1));
    assert!(all.is_open(1));
}

#[test]
fn a_founder_of_which_only_witnesses_know_is_waited_for_though_it_has_closed_its_copy() {
    let (mut all, first) = with_a_tag_held_back();
    let first = all.end(&first);
    all.on(0, async move { first.close().await });
    all.open([1], |log| log.replicas(1));
    all.run_for(secs(15));
    assert!(!all.is_open(1));
    all.open([0], |log| log.replicas(1));
    assert!(is_one(&mut all, 0..2));
}

#[test]
fn a_node_whose_tag_never_came_is_waited_for_only_while_it_has_the_log_open() {
    let mut all = Machines::new(&[""; 4]);
    let node = all.node(0);
    all.on(0, async move { node.guard("orders", Guard::new([Right::See])).await.expect("it guards") });
    all.open(0..2, |log| log.replicas(3));
    all.run_for(secs(5));
    all.crash(0);
    all.start(0);
    // Until its old lanes have ended it could still be named a voter. The notes of the witnesses last longer.
    all.run_for(secs(10));
    all.open(2..4, |log| log.replicas(3));
    assert!(is_one(&mut all, 1..4));
}

#[test]
fn a_node_that_waits_for_an_existing_log_is_named_by_those_that_it_holds_up() {
    for is_named in [false, true] {
        let mut all = Machines::new(&[""; 3]);
        all.open([2], |log| log.existing());
        all.open([0], |log| if is_named { log.voters([id(0)]) } else { log.replicas(1) });
        let lines = warnings::with("wait for one that exists", || all.run_for(secs(15)));
        assert!(lines.len() == 1 && lines[0].contains(&format!("{:?}", [id(2)])), "{lines:?}");
        assert!(!all.is_open(0));
    }
}
