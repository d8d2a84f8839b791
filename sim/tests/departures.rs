//! A host leaves, and what it had is not lost by that.

use std::future::poll_fn;
use std::task::Poll;

use net_sdk::daemon::{
    Cx, Daemon, DaemonError, DaemonId, Event, Failure, Group, Health, Host, Hosted, Moving, Progress,
};
use net_sdk::{Guard, Right, pred, rt};
use net_sim::plan::DiskFault;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// Counts what it is told.
#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0 += u64::from(matches!(event, Event::Told(_)));
        cx.answer(&self.0);
    }
}

fn hosts(all: &mut Machines, at: u32) -> Host {
    let hosting = all.node(at).hosts::<Count>();
    let host = all.on(at, async { hosting.await.unwrap() });
    all.run_for(secs(4));
    host
}

/// Machine 1 has a daemon of machine 2, tells it all the time, halts it, and tries to leave. Then the right is back.
fn leaves_with_a_halted_daemon(is_durable: bool) {
    let mut all = Machines::new(&[""; 3]);
    let (_heir, host) = (hosts(&mut all, 0), hosts(&mut all, 1));
    let (mesh, like) = (all.node(1), all.node(2).host::<Count>("count").reads("plant/*").serves());
    let like = if is_durable { like.durable() } else { like };
    let daemon = all.on(2, async { like.spawn_on(id(1)).await.unwrap() });
    // The first commit outlasts the right, so what is told meanwhile waits, also if the timer of the teller is late.
    all.world.disk(1, "node/net-daemons").worsen(0, &DiskFault::Slow(200 * MS));
    let told = all.on(1, async move {
        let guest = host.arrival().await;
        let teller = rt::spawn(async move {
            let mut told = 0;
            while guest.tell(&()).await.is_ok() {
                told += 1;
                rt::sleep(MS / 20).await;
            }
            told
        });
        rt::sleep(20 * MS).await;
        mesh.guard("plant/*", Guard::new([Right::Read]).by(id(1))).await.unwrap();
        let told: u64 = teller.await.unwrap();
        assert!(!is_durable || mesh.daemons_of(id(1)).await.unwrap()[0].told > 0, "nothing waits");
        let left = host.leave().await;
        assert!(matches!(left, Err(DaemonError::Halted(_))), "{left:?}");
        mesh.guard("plant/*", Guard::default()).await.unwrap();
        rt::sleep(secs(5)).await;
        host.leave().await.unwrap();
        told
    });
    assert_eq!(all.on(2, async move { daemon.call::<u64>(&()).await }), Ok(told));
}

#[test]
fn a_host_does_not_leave_with_the_state_of_a_halted_volatile_daemon() {
    leaves_with_a_halted_daemon(false);
}

#[test]
fn a_host_does_not_leave_with_what_a_halted_durable_daemon_was_told() {
    leaves_with_a_halted_daemon(true);
}

#[test]
fn a_replica_that_moves_slowly_keeps_its_state() {
    let mut all = Machines::apart(&[""; 4], |a, b| if a == 1 || b == 1 { 100 * MS } else { MS });
    let host = hosts(&mut all, 1);
    let like = all.node(0).host::<Count>("count").serves();
    let group = all.on(0, async { like.replicas(1).await.unwrap() });
    let _heirs = [2, 3].map(|at| hosts(&mut all, at));
    all.on(1, async move {
        host.arrival().await.tell(&()).await.unwrap();
        host.leave().await.unwrap();
    });
    all.run_for(secs(30));
    let (replica, _) = group.members().remove(0);
    assert_eq!(all.on(0, async move { replica.call::<u64>(&()).await }), Ok(1));
}

/// The only replica of a group of machine 0 is on machine 1. Machines 2 and 3 could take it.
fn group_of_one(all: &mut Machines) -> (Group, [Host; 3]) {
    let source = hosts(all, 1);
    let like = all.node(0).host::<Count>("count").serves();
    let group = all.on(0, async { like.replicas(1).await.unwrap() });
    (group, [source, hosts(all, 2), hosts(all, 3)])
}

/// It takes a while until machine 2 hears that the replica was given to it.
fn in_a_long_pause() -> (Machines, Group, [Host; 3], Moving) {
    let mut all = Machines::apart(&[""; 4], |a, b| if a == 1 || b == 1 { 300 * MS } else { MS });
    let (group, hosts) = group_of_one(&mut all);
    let replica = hosts[0].daemons().remove(0);
    let moving = all.on(1, async move {
        let mut moving = replica.move_to(id(2));
        while moving.next().await.unwrap() != Progress::Cutover {}
        moving
    });
    (all, group, hosts, moving)
}

#[test]
fn a_host_lists_a_daemon_until_it_hears_that_the_next_one_runs_it() {
    let (mut all, _group, _hosts, _moving) = in_a_long_pause();
    let mesh = all.node(1);
    all.on(1, async move {
        let listed = mesh.daemons_of(id(1)).await.unwrap();
        assert_eq!(listed.iter().map(|it| it.going_to).collect::<Vec<_>>(), [Some(id(2))]);
        rt::sleep(secs(3)).await;
        assert_eq!(mesh.daemons_of(id(1)).await, Ok(Vec::new()));
    });
}

#[test]
fn a_replica_is_not_replaced_in_its_move_and_is_stopped_with_its_group() {
    for wait in [0, 150, 450, 750, 1500] {
        let (mut all, group, [source, target, other], _moving) = in_a_long_pause();
        // This has the group look while the replica runs nowhere.
        all.on(3, async move { drop(other) });
        all.on(0, async move {
            assert!(rt::timeout(wait * MS, group.changed(Health::Healthy)).await.is_err(), "it is missed");
            group.stop().await.unwrap();
        });
        all.run_for(secs(5));
        assert!(source.daemons().is_empty() && target.daemons().is_empty(), "it runs on after {wait} ms");
    }
}

#[test]
fn a_replica_is_not_replaced_if_its_whole_move_lies_between_the_answers_of_two_hosts() {
    let mut all = Machines::apart(&[""; 4], |a, b| if (a, b) == (0, 1) { 300 * MS } else { MS });
    let (group, [source, _target, other]) = group_of_one(&mut all);
    let replica = source.daemons().remove(0);
    // The group looks. The target has answered when the move begins, and it is over before the source is asked.
    all.on(3, async move { drop(other) });
    all.begin(1, async move {
        rt::sleep(250 * MS).await;
        replica.move_to(id(2)).await.unwrap();
    });
    all.on(0, async move {
        assert!(rt::timeout(secs(5), group.changed(Health::Healthy)).await.is_err(), "it is missed");
    });
}

#[test]
fn a_replica_that_runs_does_not_end_for_one_that_was_lost_in_its_move() {
    let (mut all, _group, [_source, _target, other], _moving) = in_a_long_pause();
    all.crash(2);
    all.run_for(secs(60));
    let heir = other.daemons().remove(0);
    // Machine 1 still says that it has given the older one to this host.
    all.start(2);
    let _again = hosts(&mut all, 2);
    all.run_for(secs(60));
    assert_eq!(all.on(3, async move { heir.tell(&()).await }), Ok(()));
}

#[test]
fn a_replica_whose_host_has_missed_the_last_look_is_stopped_with_its_group() {
    let mut all = Machines::new(&[""; 3]);
    let host = hosts(&mut all, 1);
    let like = all.node(0).host::<Count>("count").serves();
    let group = all.on(0, async { like.replicas(1).await.unwrap() });
    let other = hosts(&mut all, 2);
    all.world.partition(&[1], &[0, 2], true);
    // This has the group look.
    all.on(2, async move { drop(other) });
    all.run_for(secs(10));
    all.world.partition(&[1], &[0, 2], false);
    let mesh = all.node(0);
    all.on(0, async move {
        while mesh.daemons_of(id(1)).await.is_err() {
            rt::sleep(100 * MS).await;
        }
        assert_eq!(group.health(), Health::Dead, "it has looked again");
        group.stop().await.unwrap();
    });
    assert!(host.daemons().is_empty());
}

#[test]
fn a_replica_that_was_lost_in_its_move_keeps_its_name_on_its_old_host_until_it_is_forced() {
    let (mut all, group, [source, _target, _other], _moving) = in_a_long_pause();
    let (replica, _) = group.members().remove(0);
    all.crash(2);
    all.crash(3);
    all.run_for(secs(150));
    assert_eq!(group.health(), Health::Dead);
    let mesh = all.node(0);
    all.on(0, async move {
        let (kept, _) = mesh.daemons_kept_by(id(1)).await.unwrap().remove(0);
        assert_eq!(mesh.daemon(kept).force().await, Ok(id(1)));
    });
    all.run_for(secs(40));
    assert_eq!((group.health(), group.trouble()), (Health::Healthy, None));
    assert_eq!(source.daemons().iter().map(|it| it.id()).collect::<Vec<_>>(), [replica.id()]);
    all.on(0, async move { group.stop().await.unwrap() });
    assert!(source.daemons().is_empty());
}

#[test]
fn a_replica_whose_new_host_dies_keeps_its_name_on_the_old_one_only_behind_the_commit() {
    let mut ends = Vec::new();
    for wait in (0..2400).step_by(100) {
        let mut all = Machines::apart(&[""; 4], |a, b| if a == 1 || b == 1 { 100 * MS } else { MS });
        let (group, [source, _target, _other]) = group_of_one(&mut all);
        let (mesh, replica) = (all.node(0), source.daemons().remove(0));
        let moved = all.begin(1, async move {
            let (mut moving, mut steps) = (replica.move_to(id(2)), Vec::new());
            while let Ok(Some(step)) = rt::timeout(secs(60), moving.next()).await {
                steps.push(step);
            }
            steps
        });
        all.run_for(wait * MS);
        all.crash(2);
        let steps = all.end(&moved);
        let [is_given, is_over] = [Progress::Cutover, Progress::Complete].map(|it| steps.contains(&it));
        assert_eq!(source.daemons().iter().any(|it| it.is_here()), !is_given, "after {wait} ms: {steps:?}");
        // A stop fails while the mesh shows the dead host.
        all.run_for(secs(30));
        all.on(0, async move { group.stop().await.unwrap() });
        let kept = all.on(0, async move { mesh.daemons_kept_by(id(1)).await.unwrap().len() });
        let spawned = all.on(1, all.node(1).host::<Count>("count").spawn()).is_ok();
        let is_in_doubt = is_given && !is_over;
        assert_eq!((kept, spawned), (usize::from(is_in_doubt), !is_in_doubt), "after {wait} ms: {steps:?}");
        ends.push(steps.last().copied());
        if is_over {
            break;
        }
    }
    let phases = [None, Some(Progress::Replay), Some(Progress::Cutover), Some(Progress::Complete)];
    assert!(phases.iter().all(|phase| ends.contains(phase)), "{ends:?}");
}

#[test]
fn a_stop_does_not_fail_for_a_replica_that_was_lost_in_its_move() {
    let (mut all, group, [_source, _target, other], _moving) = in_a_long_pause();
    all.crash(2);
    all.run_for(secs(60));
    all.start(2);
    let again = hosts(&mut all, 2);
    all.run_for(secs(20));
    all.on(0, async move { group.stop().await.unwrap() });
    assert!(other.daemons().is_empty() && again.daemons().is_empty());
}

#[test]
fn a_replica_of_a_stopped_group_ends_when_its_host_is_back() {
    let mut all = Machines::new(&[""; 3]);
    let host = hosts(&mut all, 1);
    let like = all.node(0).host::<Count>("count").serves();
    let group = all.on(0, async { like.replicas(1).await.unwrap() });
    all.world.partition(&[1], &[0, 2], true);
    all.run_for(secs(40));
    all.on(0, async move { group.stop().await.unwrap() });
    assert_eq!(host.daemons().len(), 1);
    all.world.partition(&[1], &[0, 2], false);
    all.world.eventually(secs(90), "it ends", |_| host.daemons().is_empty()).unwrap();
}

#[test]
fn a_stop_that_is_given_up_ends_a_replica_even_on_the_node_of_its_group() {
    let mut all = Machines::new(&[""; 2]);
    let host = hosts(&mut all, 1);
    let like = all.node(0).host::<Count>("count").serves();
    let group = all.on(0, async { like.replicas(1).await.unwrap() });
    let own = hosts(&mut all, 0);
    all.on(1, async move { host.leave().await.unwrap() });
    all.run_for(secs(10));
    assert_eq!(own.daemons().len(), 1);
    all.on(0, async move {
        let mut stop = Box::pin(group.stop());
        assert!(poll_fn(|cx| Poll::Ready(stop.as_mut().poll(cx).is_pending())).await);
    });
    all.world.eventually(secs(5), "it ends", |_| own.daemons().is_empty()).unwrap();
}

#[test]
fn a_stop_does_not_end_what_is_asked_for_later_under_the_same_name() {
    for is_group in [false, true] {
        let mut all = Machines::new(&[""; 3]);
        let host = hosts(&mut all, 1);
        let like = all.node(0).host::<Count>("count").serves();
        let _group = all.on(0, async move {
            like.clone().replicas(1).await.unwrap().stop().await.unwrap();
            if is_group {
                return Some(like.replicas(1).await.unwrap());
            }
            like.spawn_on(id(1)).await.unwrap();
            None
        });
        let later = host.daemons().remove(0);
        all.run_for(secs(20));
        assert!(later.is_here());
    }
}

#[test]
fn a_host_says_something_new_when_a_volatile_daemon_has_arrived() {
    let mut all = Machines::apart(&[""; 3], |a, b| if a == 1 || b == 1 { secs(1) / 2 } else { MS });
    let (host, mesh) = (hosts(&mut all, 2), all.node(2));
    let like = all.node(1).host::<Count>("count");
    all.begin(1, async move { like.spawn_on(id(2)).await.unwrap() });
    all.on(2, async move {
        let mut news = mesh.watch_nodes(pred!(host("Count").life));
        while host.daemons().is_empty() {
            rt::timeout(secs(30), news.next()).await.expect("it has come without a word");
        }
    });
}

#[test]
fn a_replica_that_has_come_to_the_node_of_its_group_keeps_no_other_from_being_spawned() {
    let mut all = Machines::new(&[""; 5]);
    let [_own, leaving, _dying] = [0, 1, 2].map(|at| hosts(&mut all, at));
    let like = all.node(0).host::<Count>("count").serves();
    let group = all.on(0, async { like.replicas(2).await.unwrap() });
    all.on(1, async move { leaving.leave().await.unwrap() });
    let _spares = [3, 4].map(|at| hosts(&mut all, at));
    all.crash(2);
    all.run_for(secs(100));
    assert_eq!((group.health(), group.trouble()), (Health::Healthy, None));
}

/// A group of one on machine 0. Its host, machine 1, has tried to leave, and no other took the replica.
fn group_on_a_host_that_could_not_leave(all: &mut Machines) -> (Group, Host) {
    let host = hosts(all, 1);
    let like = all.node(0).host::<Count>("count").serves();
    let group = all.on(0, async { like.replicas(1).await.unwrap() });
    let host = all.on(1, async move {
        assert!(matches!(host.leave().await, Err(DaemonError::Unplaced(_))));
        host
    });
    all.run_for(secs(20));
    (group, host)
}

#[test]
fn a_replica_whose_host_could_not_leave_is_stopped_with_its_group() {
    let mut all = Machines::new(&[""; 2]);
    let (group, host) = group_on_a_host_that_could_not_leave(&mut all);
    all.on(0, async move { group.stop().await.unwrap() });
    assert!(host.daemons().is_empty());
}

#[test]
fn a_replica_whose_host_could_not_leave_counts_until_it_ends() {
    let mut all = Machines::new(&[""; 3]);
    let (group, host) = group_on_a_host_that_could_not_leave(&mut all);
    assert_eq!(group.health(), Health::Healthy);
    let spare = hosts(&mut all, 2);
    assert!(spare.daemons().is_empty());

    let replica = host.daemons().remove(0);
    all.on(1, async move { replica.stop().await.unwrap() });
    all.run_for(secs(10));
    assert_eq!((group.health(), host.daemons().len(), spare.daemons().len()), (Health::Healthy, 0, 1));

    let _left = all.on(1, async move { host.leave().await.map(|()| host).unwrap() });
    all.run_for(secs(4));
    assert_eq!(all.node(0).find_nodes(pred!(host("Count").life)).len(), 1);
}

#[test]
fn a_member_that_knows_the_new_leader_does_not_wait_for_the_dead_one() {
    let mut all = Machines::new(&[""; 4]);
    let begun = [1, 2, 3].map(|at| {
        let like = all.node(at).host::<Count>("count").serves().standby(3);
        all.begin(at, async { like.spawn().await.unwrap() })
    });
    let [_dying, member, _third] = begun.map(|later| all.end(&later));
    let same = member.clone();
    all.on(2, async move {
        same.move_to(id(1)).await.unwrap();
        same.call::<u64>(&()).await.unwrap();
    });
    all.crash(1);
    let has_heir = || member.status().leader.is_some_and(|leader| leader != id(1));
    all.world.eventually(secs(10), "another one leads", |_| has_heir()).unwrap();
    let answer = all.on(2, async move { rt::timeout(500 * MS, member.call::<u64>(&())).await.ok() });
    assert_eq!(answer, Some(Ok(0)));
}

/// Something is spawned under the name of a group whose stop still waits for a host.
fn stop_in_the_background(is_group: bool) {
    let mut all = Machines::new(&[""; 3]);
    let (host, _other) = (hosts(&mut all, 1), hosts(&mut all, 2));
    let like = all.node(0).host::<Count>("count").serves();
    let first = like.clone();
    let group = all.on(0, async { first.replicas(2).await.unwrap() });
    all.world.partition(&[2], &[0, 1], true);
    let _stop = all.begin(0, async move { group.stop().await });
    all.run_for(200 * MS);
    assert!(host.daemons().is_empty());
    let _again = all.begin(0, async move {
        if is_group {
            return Some(like.replicas(1).await.unwrap());
        }
        like.spawn_on(id(1)).await.unwrap();
        None
    });
    all.world.eventually(secs(60), "it comes", |_| !host.daemons().is_empty()).unwrap();
    let later = host.daemons().remove(0);
    all.run_for(secs(40));
    assert!(later.is_here(), "what was spawned after the stop began has ended");
}

#[test]
fn a_slow_stop_does_not_end_a_later_daemon() {
    stop_in_the_background(false);
}

#[test]
fn a_slow_stop_does_not_end_a_later_group() {
    stop_in_the_background(true);
}

/// The replica moves on twice, counts to five, and is cut off for a while. Its first host `misses` how the first move ended.
fn short_cut(misses: bool) {
    let (mut all, _group, [_source, target, other], _moving) = in_a_long_pause();
    all.run_for(100 * MS);
    if misses {
        all.world.partition(&[1], &[0, 2, 3], true);
    }
    all.run_for(secs(3));
    let replica = target.daemons().remove(0);
    let daemon = all.node(0).daemon(replica.id());
    all.on(2, async move { replica.move_to(id(3)).await.unwrap() });
    all.crash(2);
    all.world.partition(&[1], &[0, 2, 3], false);
    all.run_for(secs(120));
    let replica = other.daemons().remove(0);
    all.on(3, async move {
        for _ in 0..5 {
            replica.tell(&()).await.unwrap()
        }
    });
    let same = daemon.clone();
    assert_eq!(all.on(0, async move { same.call::<u64>(&()).await }), Ok(5));
    all.world.partition(&[3], &[0, 1], true);
    all.run_for(secs(40));
    all.world.partition(&[3], &[0, 1], false);
    all.run_for(secs(90));
    assert_eq!(all.on(0, async move { daemon.call::<u64>(&()).await }), Ok(5));
}

#[test]
fn a_replica_keeps_its_state_over_a_cut() {
    short_cut(false);
}

#[test]
fn a_replica_keeps_its_state_over_a_cut_though_an_old_host_missed_the_end_of_a_move() {
    short_cut(true);
}

#[test]
fn what_is_forced_here_after_a_stop_runs() {
    let mut all = Machines::new(&[""; 2]);
    let _host = hosts(&mut all, 1);
    let like = all.node(0).host::<Count>("count").serves();
    let here = all.on(0, async move {
        let group = like.clone().replicas(1).await.unwrap();
        let (replica, _) = group.members().remove(0);
        group.stop().await.unwrap();
        rt::sleep(secs(5)).await;
        like.force(&replica).await.unwrap()
    });
    all.run_for(secs(5));
    assert!(here.is_here());
}

#[test]
fn a_spawn_that_fails_does_not_undo_a_stop() {
    let mut all = Machines::new(&[""; 3]);
    let host = hosts(&mut all, 1);
    let like = all.node(0).host::<Count>("count").serves();
    let first = like.clone();
    let group = all.on(0, async { first.replicas(1).await.unwrap() });
    all.world.partition(&[1], &[0, 2], true);
    all.run_for(secs(40));
    all.on(0, async move {
        group.stop().await.unwrap();
        like.spawn_elsewhere().await.unwrap_err();
    });
    all.world.partition(&[1], &[0, 2], false);
    all.world.eventually(secs(90), "it ends", |_| host.daemons().is_empty()).unwrap();
}

#[test]
fn a_stop_tells_earlier_daemons_from_later_ones_though_the_clock_goes_back() {
    let mut all = Machines::new(&[""; 3]);
    let host = hosts(&mut all, 1);
    let like = all.node(0).host::<Count>("count").serves();
    let first = like.clone();
    let group = all.on(0, async { first.replicas(1).await.unwrap() });
    all.world.set_wall(0, -20_000_000_000);
    all.on(0, async move { group.stop().await.unwrap() });
    assert!(host.daemons().is_empty());
    all.world.set_wall(0, -20_000_000_000);
    all.on(0, async move { like.spawn_on(id(1)).await.unwrap() });
    all.run_for(secs(20));
    assert_eq!(host.daemons().len(), 1);
}

#[test]
fn no_replica_ends_for_one_of_a_stopped_group_that_turns_up() {
    let mut all = Machines::new(&[""; 3]);
    let old = hosts(&mut all, 1);
    let like = all.node(0).host::<Count>("count").serves();
    let first = like.clone();
    let group = all.on(0, async { first.replicas(1).await.unwrap() });
    all.world.partition(&[1], &[0, 2], true);
    all.run_for(secs(40));
    all.on(0, async move { group.stop().await.unwrap() });
    let new = hosts(&mut all, 2);
    let _group = all.on(0, async { like.replicas(1).await.unwrap() });
    let later = new.daemons().remove(0);
    all.world.partition(&[1], &[0, 2], false);
    all.run_for(secs(90));
    assert!(later.is_here() && old.daemons().is_empty());
}

/// Spawns so many daemons, whose names come before `z`.
fn many(all: &mut Machines, at: u32, count: usize) -> Vec<Hosted> {
    let mesh = all.node(at);
    all.on(at, async move {
        let mut daemons = Vec::new();
        for n in 0..count {
            daemons.push(mesh.host::<Count>(format!("count/{n}")).spawn().await.unwrap());
        }
        daemons
    })
}

/// They are as many as move at a time.
#[test]
fn daemons_whose_source_has_died_keep_no_other_on_a_host_that_leaves() {
    let mut all = Machines::apart(&[""; 3], |_, b| if b == 2 { 300 * MS } else { MS });
    let (heir, leaving, like) = (hosts(&mut all, 0), hosts(&mut all, 1), all.node(1).host::<Count>("z"));
    let (_own, daemons) = (all.on(1, async { like.spawn().await.unwrap() }), many(&mut all, 2, 16));
    let _moves = all.on(2, async move {
        let mut moves: Vec<Moving> = daemons.iter().map(|it| it.move_to(id(1))).collect();
        for moving in &mut moves {
            assert_eq!(moving.next().await, Some(Progress::Snapshot));
        }
        moves
    });
    all.crash(2);
    let left = all.begin(1, async move { leaving.leave().await });
    all.run_for(secs(20));
    assert_eq!(heir.daemons().len(), 1);
    assert_eq!(all.end(&left), Ok(()));
}

/// Likewise.
#[test]
fn daemons_whose_target_has_died_keep_no_other_on_a_host_that_leaves() {
    let mut all = Machines::apart(&[""; 3], |_, b| if b == 2 { 300 * MS } else { MS });
    let (leaving, _dying, daemons) = (hosts(&mut all, 1), hosts(&mut all, 2), many(&mut all, 1, 17));
    all.begin(1, async move { leaving.leave().await });
    let are_given = |_: &_| daemons.iter().filter(|it| !it.is_here()).count() == 16;
    all.world.eventually(secs(20), "sixteen are given away", are_given).unwrap();
    all.crash(2);
    let heir = hosts(&mut all, 0);
    all.run_for(secs(16));
    assert_eq!(heir.daemons().len(), 1);
}

/// The next version of [`Count`].
#[derive(Default, Serialize, Deserialize)]
struct Newer(u64);

impl Daemon for Newer {
    const VERSION: u8 = <Count as Daemon>::VERSION + 1;

    fn kind() -> &'static str {
        Count::kind()
    }

    fn handle(&mut self, _: &mut Cx, _: Event) {}
}

#[test]
fn a_move_that_was_committed_ends_though_its_source_restarts_with_newer_code() {
    let mut all = Machines::apart(&[""; 3], |_, b| if b == 2 { 100 * MS } else { MS });
    let (_before, like) = (hosts(&mut all, 2), all.node(1).host::<Count>("count").serves().durable());
    let daemon = all.on(1, async move {
        let daemon = like.spawn().await.unwrap();
        daemon.tell(&()).await.unwrap();
        let mut moving = daemon.move_to(id(2));
        while moving.next().await.unwrap() != Progress::Cutover {}
        daemon
    });
    for host in [1, 2] {
        all.crash(host);
    }
    for host in [1, 2] {
        all.start(host);
    }
    let (_target, hosting) = (hosts(&mut all, 2), all.node(1).hosts::<Newer>());
    let _source = all.on(1, async { hosting.await.unwrap() });
    all.run_for(secs(10));
    let daemon = all.node(0).daemon(daemon.id());
    assert_eq!(all.on(0, async move { daemon.call::<u64>(&()).await }), Ok(1));
}

#[test]
fn a_leave_ends_when_a_move_that_it_has_not_begun_is_lost() {
    let mut all = Machines::apart(&[""; 3], |_, b| if b == 2 { 100 * MS } else { MS });
    let (heir, leaving, _before) = (hosts(&mut all, 0), hosts(&mut all, 1), hosts(&mut all, 2));
    let like = all.node(1).host::<Count>("count").serves();
    let daemon = all.on(1, async move {
        let daemon = like.spawn().await.unwrap();
        daemon.tell(&()).await.unwrap();
        let mut moving = daemon.move_to(id(2));
        while moving.next().await.unwrap() != Progress::Cutover {}
        daemon
    });
    all.crash(2);
    all.start(2);
    let (_forgetful, given) = (hosts(&mut all, 2), all.node(1).daemon(daemon.id()));
    all.on(1, async move {
        for _ in 0..2 {
            let left = rt::timeout(secs(30), leaving.leave()).await;
            assert_eq!(left, Ok(Err(DaemonError::Move { to: id(2), why: Failure::Lost })));
        }
        given.force().await.unwrap();
        leaving.leave().await.unwrap();
        assert_eq!(given.call::<u64>(&()).await, Ok(1));
    });
    drop(heir);
}

#[test]
fn a_host_that_leaves_starts_no_daemon_whose_spawn_has_failed() {
    let mut all = Machines::apart(&[""; 3], |_, b| if b == 2 { 100 * MS } else { MS });
    let (heir, leaving, like) = (hosts(&mut all, 0), hosts(&mut all, 1), all.node(1).host::<Count>("count"));
    // That machine does not host the kind.
    let spawned = all.begin(1, async { like.spawn_on(id(2)).await.map(drop) });
    all.run_for(50 * MS);
    let left = all.on(1, async move { leaving.leave().await });
    assert!(all.end(&spawned).is_err());
    assert_eq!((left, heir.daemons().len()), (Ok(()), 0));
}

/// It serves nothing, so no tag of its host shows that the right is back.
#[test]
fn a_copy_that_was_overruled_ends_when_its_host_may_host_it_again() {
    let mut all = Machines::new(&[""; 2]);
    let (host, like) = (hosts(&mut all, 1), all.node(0).host::<Count>("count"));
    let first = like.clone();
    let daemon = all.on(0, async { first.spawn_on(id(1)).await.unwrap() });
    let guard = |all: &mut Machines, guard: Guard| {
        let mesh = all.node(0);
        all.on(0, async move { mesh.guard("count", guard).await.unwrap() });
    };
    all.world.partition(&[0], &[1], true);
    all.run_for(secs(20));
    guard(&mut all, Guard::new([Right::Host]).by(id(0)));
    let forced = all.on(0, async move { like.force(&daemon).await.unwrap() });
    all.world.partition(&[0], &[1], false);
    all.run_for(secs(60));
    guard(&mut all, Guard::default());
    all.run_for(secs(65));
    assert_eq!((forced.is_here(), host.daemons().len()), (true, 0));
}

#[test]
fn a_host_that_could_not_leave_keeps_a_vote_that_waits_for_a_majority() {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|at| hosts(&mut all, at));
    let spawn = |all: &mut Machines| {
        let like = all.node(0).host::<Count>("count").serves();
        all.on(0, async {
            rt::timeout(secs(100), like.standby(3).spawn()).await.expect("a majority").unwrap()
        })
    };
    let _member = spawn(&mut all);
    all.run_for(secs(5));
    for at in [1, 2, 0] {
        all.crash(at);
    }
    all.start(0);
    all.start(1);
    let (host, like) = (hosts(&mut all, 1), all.node(1).host::<Count>("other"));
    let _kept = all.on(1, async move {
        let other = like.spawn().await.unwrap();
        assert!(matches!(host.leave().await, Err(DaemonError::Unplaced(_))));
        (host, other)
    });
    let member = spawn(&mut all);
    assert_eq!(all.on(0, async move { member.call::<u64>(&()).await }), Ok(0));
}

/// Machine 0 has spawned a daemon with a standby, and recruited the other two. All crash, and the last one is lost.
fn after_a_power_failure(is_stopped: bool) -> Machines {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|at| hosts(&mut all, at));
    let member = all.on(0, all.node(0).host::<Count>("count").serves().standby(3).spawn()).unwrap();
    all.run_for(secs(5));
    if is_stopped {
        let daemon = all.node(0).daemon(member.id());
        all.on(0, async move { daemon.stop().await.unwrap() });
        all.run_for(secs(5));
    }
    [1, 2, 0].into_iter().for_each(|at| all.crash(at));
    [0, 1].into_iter().for_each(|at| all.start(at));
    all
}

#[test]
fn a_voter_that_waits_for_a_majority_does_not_leave() {
    for at in [1, 0] {
        let mut all = after_a_power_failure(false);
        let like = all.node(0).host::<Count>("count").serves();
        let early = (at == 0).then(|| all.begin(0, like.clone().standby(3).spawn()));
        all.run_for(secs(1));
        let hosting = all.node(at).hosts::<Count>();
        let (left, _host) = all.on(at, async {
            let host = hosting.await.unwrap();
            (host.leave().await, host)
        });
        assert!(matches!(left, Err(DaemonError::Unplaced(_))), "machine {at}: {left:?}");
        let _other = (at == 0).then(|| hosts(&mut all, 1));
        let member = early.unwrap_or_else(|| all.begin(0, like.standby(3).spawn()));
        let member = all.end(&member).unwrap();
        assert_eq!(all.on(0, async move { member.call::<u64>(&()).await }), Ok(0));
    }
}

#[test]
fn a_host_leaves_with_the_vote_of_a_member_that_was_stopped_only_while_the_daemon_runs() {
    for is_recruit in [false, true] {
        let mut all = Machines::new(&[""; 3]);
        let [first, second, _third] = [0, 1, 2].map(|at| hosts(&mut all, at));
        let like = |all: &Machines, at| all.node(at).host::<Count>("count").serves().standby(3);
        let founder = all.on(0, like(&all, 0).spawn()).unwrap();
        all.run_for(secs(5));
        let recruit = all.on(1, like(&all, 1).spawn()).unwrap();
        let (at, host, member, _other) = if is_recruit {
            (1, second, recruit, (first, founder))
        } else {
            (0, first, founder, (second, recruit))
        };
        all.crash(2);
        let daemon = member.id();
        let (left, host) = all.on(at, async move {
            member.stop().await.unwrap();
            (host.leave().await, host)
        });
        assert_eq!(left, Err(DaemonError::NotFound(daemon)), "machine {at}");

        all.start(2);
        let _back = hosts(&mut all, 2);
        all.run_for(secs(10));
        assert_eq!(all.on(at, async move { host.leave().await }), Ok(()), "machine {at}");
    }
}

/// Its log takes a while to close, and confirms records until then.
#[test]
fn a_host_does_not_leave_with_the_vote_of_a_member_that_is_still_ending() {
    let left = [1, 2, 3, 4, 5, 6, 7, 56].map(|seed| {
        let mut all = Machines::seeded(seed, &[""; 3], |_, _| MS);
        let [host, _second, _third] = [0, 1, 2].map(|at| hosts(&mut all, at));
        let member = all.on(0, all.node(0).host::<Count>("count").serves().standby(3).spawn()).unwrap();
        all.run_for(secs(5));
        let member = all.on(0, async move { member.move_to(id(1)).await.map(|()| member).unwrap() });
        all.crash(2);
        all.run_for(secs(5));
        all.on(0, async move {
            drop(member);
            rt::sleep(MS).await;
            host.leave().await.is_ok()
        })
    });
    assert_eq!(left, [false; 8], "one voter of three is left");
}

#[test]
fn a_voter_of_a_stopped_daemon_leaves_without_a_majority() {
    let mut all = after_a_power_failure(true);
    let host = hosts(&mut all, 1);
    assert_eq!(all.on(1, async move { host.leave().await }), Ok(()));
}

#[test]
fn a_leave_does_not_fail_for_a_daemon_that_is_stopped_meanwhile() {
    let mut all = Machines::apart(&[""; 2], |_, _| 100 * MS);
    let (_heir, leaving, daemons) = (hosts(&mut all, 0), hosts(&mut all, 1), many(&mut all, 1, 1));
    let left = all.begin(1, async move { leaving.leave().await });
    all.run_for(100 * MS);
    all.on(1, async move { daemons[0].stop().await.unwrap() });
    assert_eq!(all.end(&left), Ok(()));
}

#[test]
fn a_daemon_that_gets_new_settings_while_its_host_leaves_does_not_stay_behind() {
    let mut all = Machines::apart(&[""; 2], |_, _| 100 * MS);
    let (heir, leaving) = (hosts(&mut all, 0), hosts(&mut all, 1));
    let like = all.node(1).host::<Count>("count").durable();
    let first = like.clone();
    all.on(1, async move { first.spawn_on(id(0)).await.unwrap().move_to(id(1)).await.unwrap() });
    let left = all.begin(1, async move { leaving.leave().await });
    all.run_for(100 * MS);
    let _renewed = all.on(1, like.serves().spawn()).unwrap();
    assert_eq!((all.end(&left), heir.daemons().len()), (Ok(()), 1));
}

#[test]
fn a_leave_fails_if_the_daemons_have_ended_with_their_node() {
    let mut all = Machines::apart(&[""; 2], |_, _| 100 * MS);
    let (_heir, leaving, _daemons) = (hosts(&mut all, 0), hosts(&mut all, 1), many(&mut all, 1, 1));
    let (left, mesh) = (all.begin(1, async move { leaving.leave().await }), all.node(1));
    all.run_for(50 * MS);
    all.on(1, async move { mesh.shutdown().await });
    assert!(all.end(&left).is_err());
}

#[test]
fn a_host_does_not_leave_with_the_only_image_of_a_daemon_whose_handle_was_dropped_in_its_move() {
    let mut all = Machines::apart(&[""; 3], |_, b| if b == 2 { 100 * MS } else { MS });
    let (leaving, _before) = (hosts(&mut all, 1), hosts(&mut all, 2));
    let like = all.node(1).host::<Count>("count").durable();
    all.on(1, async move {
        let mut moving = like.spawn().await.unwrap().move_to(id(2));
        while moving.next().await.unwrap() != Progress::Cutover {}
    });
    all.crash(2);
    let left = all.begin(1, async move { leaving.leave().await });
    all.run_for(secs(70));
    assert_eq!(*left.lock().unwrap(), None, "it runs nowhere");
    all.start(2);
    let target = hosts(&mut all, 2);
    assert_eq!((all.end(&left), target.daemons().len()), (Ok(()), 1));
}

/// Machine 1 gives a daemon to machine 2, and crashes before it hears that it runs. There it is told something, and goes on to machine 0,
/// which stops it. Machine 2 is taken away. Answers the host on machine 1, which has just come back.
fn misses_the_end_of_a_move() -> (Machines, Host, DaemonId) {
    let mut all = Machines::apart(&[""; 3], |_, b| if b == 2 { 100 * MS } else { MS });
    let (last, between) = (hosts(&mut all, 0), hosts(&mut all, 2));
    let like = all.node(1).host::<Count>("count").serves().durable();
    all.begin(1, like.spawn_on(id(2)));
    let until = all.world.now() + secs(10);
    while between.daemons().is_empty() && all.world.now() < until {
        all.run_for(10 * MS);
    }
    all.crash(1);
    all.on(2, async move {
        between.arrival().await.tell(&()).await.unwrap();
        between.leave().await.unwrap();
    });
    all.crash(2);
    let count = last.daemons().remove(0);
    let daemon = all.on(0, async move { count.stop().await.map(|()| count.id()).unwrap() });
    all.start(1);
    all.run_for(secs(5));
    let mesh = all.node(1);
    let host = all.on(1, async move {
        let host = mesh.hosts::<Count>().await.unwrap();
        assert_eq!(mesh.daemons_kept_by(id(1)).await.unwrap().len(), 1);
        host
    });
    (all, host, daemon)
}

#[test]
fn a_daemon_that_has_gone_on_is_not_forced_back_to_a_node_that_missed_that() {
    let (mut all, _host, daemon) = misses_the_end_of_a_move();
    let reference = all.node(1).daemon(daemon);
    let forced = all.on(1, async move { reference.force().await });
    all.run_for(secs(10));
    let mesh = all.node(0);
    let count = all.on(0, async move {
        let _count = mesh.host::<Count>("count").serves().durable().operator(id(1)).spawn().await.unwrap();
        mesh.daemon(daemon).call::<u64>(&()).await
    });
    assert_eq!((forced, count), (Err(DaemonError::NotFound(daemon)), Ok(1)));
}

#[test]
fn a_daemon_is_not_forced_back_from_a_target_that_shows_that_it_has_stopped_it() {
    let mut all = Machines::apart(&[""; 3], |_, b| if b == 2 { 100 * MS } else { MS });
    let target = hosts(&mut all, 2);
    let like = all.node(1).host::<Count>("count").serves().durable();
    all.begin(1, like.spawn_on(id(2)));
    let until = all.world.now() + secs(10);
    while target.daemons().is_empty() && all.world.now() < until {
        all.run_for(10 * MS);
    }
    all.crash(1);
    let count = target.daemons().remove(0);
    let daemon = count.id();
    all.on(2, async move { count.tell(&()).await.and(count.stop().await).unwrap() });
    all.start(1);
    all.run_for(secs(5));
    let mesh = all.node(1);
    all.crash(2);
    let _source = hosts(&mut all, 1);
    all.start(2);
    all.run_for(secs(10));
    let hosting = all.node(2).hosts::<Count>();
    let _target = all.on(2, async { hosting.await.unwrap() });
    // The source has heard that it is back, and has not told it again yet.
    all.run_for(150 * MS);
    let forced = all.on(1, async move { mesh.daemon(daemon).force().await });
    all.run_for(secs(10));
    let mesh = all.node(2);
    let count = all.on(2, async move {
        let _count = mesh.host::<Count>("count").serves().durable().operator(id(1)).spawn().await.unwrap();
        mesh.daemon(daemon).call::<u64>(&()).await
    });
    assert_eq!((forced, count), (Err(DaemonError::NotFound(daemon)), Ok(1)));
}

#[test]
fn a_host_leaves_though_the_target_of_its_move_has_passed_the_daemon_on_and_is_gone() {
    let (mut all, host, _) = misses_the_end_of_a_move();
    assert_eq!(all.on(1, async move { host.leave().await }), Ok(()));
}

#[test]
fn a_daemon_that_is_getting_new_settings_when_its_host_begins_to_leave_does_not_stay_behind() {
    let mut all = Machines::new(&[""; 2]);
    let (heir, leaving) = (hosts(&mut all, 0), hosts(&mut all, 1));
    let like = all.node(1).host::<Count>("count").durable();
    let first = like.clone();
    all.on(1, async move { first.spawn_on(id(0)).await.unwrap().move_to(id(1)).await.unwrap() });
    // Its last commit takes a while, and so does its end.
    all.world.disk(1, "node/net-daemons").worsen(0, &DiskFault::Slow(200 * MS));
    let (left, _renewed) = all.on(1, async move {
        leaving.daemons()[0].tell(&()).await.unwrap();
        let renewed = rt::spawn(like.serves().spawn());
        rt::sleep(20 * MS).await;
        (leaving.leave().await, renewed.await.unwrap().unwrap())
    });
    assert_eq!((left, heir.daemons().len()), (Ok(()), 1));
}

#[test]
fn a_leave_fails_if_its_node_ends_with_a_vote_that_waits_for_a_majority() {
    let mut all = after_a_power_failure(false);
    let (host, mesh) = (hosts(&mut all, 1), all.node(1));
    let left = all.begin(1, async move { host.leave().await });
    all.run_for(secs(1));
    all.on(1, async move { mesh.shutdown().await });
    assert_eq!(all.end(&left), Err(DaemonError::Ended));
}

#[test]
fn a_stop_does_not_end_the_committed_move_of_a_durable_daemon() {
    let mut all = Machines::apart(&[""; 3], |_, b| if b == 2 { 100 * MS } else { MS });
    let (_source, _before) = (hosts(&mut all, 1), hosts(&mut all, 2));
    let like = all.node(1).host::<Count>("count").durable();
    let count = all.on(1, async move {
        let count = like.spawn().await.unwrap();
        let mut moving = count.move_to(id(2));
        while moving.next().await.unwrap() != Progress::Cutover {}
        count
    });
    all.crash(2);
    assert_eq!(all.on(1, async move { count.stop().await }), Err(DaemonError::Moved { to: id(2) }));
    all.start(2);
    let target = hosts(&mut all, 2);
    all.world.eventually(secs(60), "it arrives", |_| target.daemons().len() == 1).unwrap();
}

#[test]
fn a_forced_daemon_that_is_getting_new_settings_does_not_stay_behind_either() {
    let mut all = Machines::new(&[""; 2]);
    let (heir, leaving) = (hosts(&mut all, 0), hosts(&mut all, 1));
    let like = all.node(1).host::<Count>("count").durable();
    let daemon = all.on(1, like.clone().spawn_on(id(0))).unwrap();
    let again = like.clone();
    let forced = all.on(1, async move { again.force(&daemon).await.unwrap() });
    all.run_for(secs(5));
    all.world.disk(1, "node/net-daemons").worsen(0, &DiskFault::Slow(200 * MS));
    let (left, _renewed) = all.on(1, async move {
        forced.tell(&()).await.unwrap();
        let renewed = rt::spawn(like.serves().spawn());
        rt::sleep(20 * MS).await;
        (leaving.leave().await, renewed.await.unwrap().unwrap())
    });
    assert_eq!((left, heir.daemons().len()), (Ok(()), 1));
}
