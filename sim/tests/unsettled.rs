//! A member of a replicated log relies on nothing before it is committed, and on no commit before its disk says so.

use std::collections::BTreeSet;
use std::time::Duration;

use net_proto::replica::Status;
use net_sdk::{LogError, ReplicatedLog, rt};
use net_sim::LinkConfig;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, Tally};
use crate::common::{MS, secs};

const WAY: Duration = Duration::from_millis(50);

/// A leader that is cut off writes a list of members. The next one takes that back, confirms what the first one has appended to learn of its
/// fate, and writes the same list just before: on no disk but its own.
fn waits_for_the_same_list_again<F>(change: impl Fn(ReplicatedLog) -> F)
where
    F: Future<Output = Result<(), LogError>> + Send + 'static,
{
    let mut all = Machines::apart(&[""; 3], |_, _| WAY);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let logs = [0, 1, 2].map(|host| all.log(host));
    let log = logs[0].clone();
    all.on(0, async move { log.elect(id(0)).await.expect("it votes") });
    all.run_for(secs(2));
    let term = all.status(0).term;
    all.world.partition(&[0], &[1, 2], true);
    let first = all.begin(0, change(logs[0].clone()));
    all.run_for(secs(4));
    all.world.partition(&[0], &[1, 2], false);
    let log = logs[0].clone();
    let leader = all.on(0, async move {
        while log.status().term == term || !log.status().is_current {
            rt::sleep(MS).await;
        }
        log.status().leader
    });
    let leader = if leader == Some(id(1)) { 1 } else { 2 };
    // A record of it has been to the leader, and the answers to that are on their way; or the list itself has just left the leader.
    let list = |it: Status| (Vec::from_iter(it.voters()), it.preferred);
    let (before, end) = (list(logs[leader as usize].status()), all.world.now() + WAY * 14 / 5);
    while all.world.now() < end && list(logs[leader as usize].status()) == before {
        all.run_for(MS);
    }
    let disks = [0, 3 - leader].map(|host| all.world.disk(host, "node/net-logs/orders"));
    disks.iter().for_each(|disk| disk.worsen(0, &DiskFault::Slow(800 * MS)));
    let second = all.begin(leader, change(logs[leader as usize].clone()));
    all.run_for(700 * MS);
    assert_eq!(*first.lock().unwrap(), None, "one disk of three has the list");
    disks.iter().for_each(|disk| disk.mend(0));
    assert_eq!([all.end(&first), all.end(&second)], [Ok(()), Ok(())]);
}

#[test]
fn other_voters_are_not_confirmed_by_a_record_before_their_list() {
    waits_for_the_same_list_again(|log| async move { log.members([2, 1, 0].map(id)).await });
}

#[test]
fn a_preferred_leader_is_not_confirmed_by_a_record_before_its_list() {
    waits_for_the_same_list_again(|log| async move { log.prefer(id(0)).await });
}

/// The voters go from three to one while machine 3 does not hear of it, and the third one dies.
#[test]
fn voters_are_not_confirmed_by_a_list_that_was_replaced_before_the_call() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..4, |log| log.voters([0, 1, 2].map(id)));
    let (near, far) = (all.log(0), all.log(3));
    let log = near.clone();
    all.on(0, async move { log.elect(id(0)).await.expect("it votes") });
    all.run_for(secs(1));
    all.world.partition(&[3], &[0, 1, 2], true);
    all.on(0, async move { near.members([id(0)]).await.expect("it is there") });
    all.crash(2);
    let back = all.begin(3, async move { far.members([0, 1, 2].map(id)).await });
    all.world.partition(&[3], &[0, 1, 2], false);
    all.run_for(secs(5));
    assert_eq!((back.lock().unwrap().take(), all.status(0).voters().count()), (None, 2));
    all.start(2);
    all.open([2], |log| log);
    assert_eq!(all.end(&back), Ok(()));
}

/// The wish of machine 2 is lost with its lane.
#[test]
fn a_preferred_leader_is_not_confirmed_by_a_list_that_was_replaced_before_the_call() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let (near, far) = (all.log(0), all.log(2));
    let log = near.clone();
    all.on(0, async move { log.elect(id(0)).await.expect("it votes") });
    all.run_for(secs(1));
    all.world.partition(&[2], &[0, 1], true);
    all.on(0, async move { near.prefer(id(0)).await.expect("it votes") });
    let back = all.begin(2, async move { far.prefer(None).await });
    all.run_for(secs(60));
    all.world.partition(&[2], &[0, 1], false);
    assert_eq!((all.end(&back), all.status(0).preferred), (Ok(()), None));
}

/// Machine 2 gives an order while it is cut off, and gives up. Its lane brings that to the leader after `later` was confirmed there.
fn after_an_order_that_was_given_up<F, G>(
    given_up: impl Fn(ReplicatedLog) -> F,
    later: impl Fn(ReplicatedLog) -> G,
) -> Status
where
    F: Future<Output = Result<(), LogError>> + Send + 'static,
    G: Future<Output = Result<(), LogError>> + Send + 'static,
{
    let mut all = Machines::new(&[""; 4]);
    all.open(0..4, |log| log.voters([0, 1, 2].map(id)));
    let (near, far) = (all.log(0), all.log(2));
    let log = near.clone();
    all.on(0, async move { log.elect(id(0)).await.expect("it votes") });
    all.run_for(secs(1));
    all.world.partition(&[2], &[0, 1, 3], true);
    let order = given_up(far);
    assert!(all.on(2, async move { rt::timeout(secs(1), order).await.is_err() }));
    assert_eq!(all.on(0, later(near)), Ok(()));
    all.world.partition(&[2], &[0, 1, 3], false);
    all.run_for(secs(15));
    all.status(0)
}

#[test]
fn voters_that_were_given_up_do_not_replace_later_ones() {
    // The second time the later call changes nothing.
    for voters in [[0, 1, 3], [0, 1, 2]].map(|hosts| hosts.map(id)) {
        let status = after_an_order_that_was_given_up(
            |log| async move { log.members([id(0)]).await },
            |log| async move { log.members(voters).await },
        );
        assert_eq!(status.voters().collect::<BTreeSet<_>>(), voters.into());
    }
}

#[test]
fn a_leader_that_was_given_up_does_not_replace_a_later_one() {
    let prefer = |host| move |log: ReplicatedLog| async move { log.prefer(id(host)).await };
    assert_eq!(after_an_order_that_was_given_up(prefer(1), prefer(0)).preferred, Some(id(0)));
    let elect = |host| move |log: ReplicatedLog| async move { log.elect(id(host)).await };
    assert_eq!(after_an_order_that_was_given_up(elect(1), elect(0)).leader, Some(id(0)));
    assert_eq!(after_an_order_that_was_given_up(elect(0), prefer(1)).leader, Some(id(1)));
}

#[test]
fn a_leader_that_is_elected_while_it_hands_over_has_the_lead_afterwards() {
    let mut all = Machines::apart(&[""; 3], |_, _| WAY);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(0);
    all.on(0, async move {
        log.elect(id(0)).await.expect("it votes");
        log.latest().await.expect("all are there");
        assert!(rt::timeout(MS, log.elect(id(1))).await.is_err());
        log.elect(id(0)).await.expect("it votes");
    });
    all.run_for(secs(5));
    assert_eq!(all.status(0).leader, Some(id(0)));
}

/// The leader takes no order from that member before it has heard of the last one, and hands over to the preferred voter meanwhile.
#[test]
fn a_leader_that_is_elected_at_a_member_that_lags_keeps_the_lead() {
    for bytes in [30_000, 35_000, 40_000, 45_000] {
        let mut all = Machines::new(&[""; 3]);
        all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
        let (near, far) = (all.log(0), all.log(2));
        let log = near.clone();
        all.on(0, async move { log.elect(id(0)).await.expect("it votes") });
        all.append(2);
        for host in [0, 1] {
            all.world.set_links(2, host, &LinkConfig { rate: Some(400_000), ..LinkConfig::delay(200 * MS) });
        }
        all.on(0, async move {
            near.append(vec![7; bytes]).expect("room").await.expect("two are well");
            near.prefer(id(1)).await.expect("it votes");
        });
        all.on(2, async move { far.elect(id(0)).await.expect("it votes") });
        all.run_for(secs(5));
        assert_eq!(all.status(0).leader, Some(id(0)), "behind {bytes} bytes");
    }
}

#[test]
fn a_node_without_a_copy_hears_of_the_latest_only_from_a_member_that_has_it() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    all.append(2);
    all.world.partition(&[2], &[0, 1], true);
    let (last, node) = (all.append(0), all.node(3));
    let log = all.on(3, async move { node.connect(id(2)).await.expect("it is there").log("orders") });
    let asked = log.clone();
    assert!(all.on(3, async move { asked.last().await.expect("it answers") }) < last);
    let latest = all.begin(3, async move { log.latest().await.expect("it answers in time") });
    all.run_for(secs(1));
    all.world.partition(&[2], &[0, 1], false);
    assert_eq!(all.end(&latest), last);
}

/// A copy that is recovered may have nothing but the snapshot.
#[test]
fn no_snapshot_has_only_some_of_the_records_that_were_appended_together() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let (log, node) = (all.log(0), all.node(1));
    let remote = all.on(1, async move { node.connect(id(0)).await.expect("it is there").log("orders") });
    let its = log.clone();
    let _fold = all.on(0, async move { its.fold::<Tally<false>>().await.expect("there is a state") });
    let mut counts = BTreeSet::new();
    for _ in 0..8 {
        let (log, remote) = (log.clone(), remote.clone());
        all.on(0, async move { log.append_all(&[[7; 150]; 300]).expect("room").await.expect("it votes") });
        all.run_for(secs(1));
        let held = all.on(1, async move { remote.snapshot::<Tally<false>>().await.expect("it answers") });
        counts.extend(held.map(|it| it.state.0));
    }
    assert!(counts.len() > 2 && counts.iter().all(|count| count % 300 == 0), "{counts:?}");
}

#[test]
fn a_log_that_was_dropped_with_its_fold_can_be_opened_again_at_once() {
    let mut all = Machines::new(&[""]);
    let node = all.node(0);
    all.on(0, async move {
        for count in 1..=3 {
            let log = node.log("orders").replicas(1).keep(KEEP).open().await.expect("it opens");
            let fold = log.fold::<Tally<false>>().await.expect("there is a state");
            let position = log.append("one").expect("room").await.expect("it is committed");
            assert_eq!(fold.through(position).await.expect("it goes on").0, count);
        }
    });
}

#[test]
fn a_snapshot_that_the_disk_would_not_remove_goes_with_a_later_one() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let (log, disk) = (all.log(0), all.world.disk(0, "node/net-logs/orders/snapshots"));
    let its = log.clone();
    let _fold = all.on(0, async move { its.fold::<Tally<false>>().await.expect("there is a state") });
    let mut files_after = |snapshots: u32| {
        for _ in 0..snapshots {
            let log = log.clone();
            all.on(0, async move { log.append([7; 70 << 10]).expect("room").await.expect("it votes") });
            all.run_for(secs(1));
        }
        let mut files = 0;
        disk.find_synced(|name, _| {
            files += u32::from(name.contains('-'));
            None::<()>
        });
        files
    };
    disk.worsen(0, &DiskFault::Errors(150_000));
    assert!((0..100).any(|_| files_after(1) > 1), "no removal has failed");
    disk.mend(0);
    assert_eq!(files_after(2), 1);
}

/// A voter without a fold fills two files before it hears that the first is committed, and has their snapshot before its next commit. If it
/// removed them then, it would miss them after a crash, and give up its vote: with two voters for good.
#[test]
fn a_member_removes_no_records_before_its_disk_says_that_they_are_committed() {
    let mut all = Machines::apart(&[""; 2], |_, _| 10 * MS);
    all.open(0..2, |log| log.voters([id(0), id(1)]).keep(1));
    let log = all.log(0);
    let _fold = all.on(0, async move { log.fold::<Tally<false>>().await.expect("there is a state") });
    let (log, disk) = (all.log(1), all.world.disk(1, "node/net-logs/orders"));
    let leads = log.clone();
    all.on(1, async move { leads.elect(id(1)).await.expect("it votes") });
    all.run_for(secs(3));
    let file = disk.find_synced(|name, _| name.starts_with('0').then(|| name.to_owned())).expect("a file");
    let last = all.on(1, async move {
        drop(log.append([7; 70 << 10]).expect("room"));
        rt::sleep(15 * MS).await;
        log.append([7; 70 << 10]).expect("room").await.expect("it is committed")
    });
    // The removal comes first, and a commit follows it.
    disk.worsen(0, &DiskFault::Slow(10 * MS));
    all.world.eventually(secs(5), "it trims", |_| disk.content(&file).is_none()).unwrap();
    all.crash(1);
    disk.mend(0);
    all.start(1);
    all.open([1], |log| log.voters([id(0), id(1)]).keep(1));
    assert!(all.append(1) > last);
}
