//! Hosts that are asked for a daemon or for a vote: those that refuse, come back, have no room, or give up as they join.

use net_proto::storage::StoreOp;
use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Health, Host, Hosting, Spawning, Standby};
use net_sdk::{Guard, Mesh, Right, rt};
use net_sim::plan::DiskFault;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id, identity};
use crate::common::{MS, secs};

#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        if let Event::Told(_) | Event::Published(_) = event {
            self.0 += 1;
        }
        cx.answer(&self.0);
    }
}

fn count(all: &Machines, place: u32) -> Spawning<Count> {
    all.node(place).host::<Count>("count").reads("plant/*").publishes("count").serves()
}

/// Spawns it on these machines together.
fn spawn<const N: usize>(all: &mut Machines, places: [u32; N], voters: usize) -> [Standby; N] {
    let begun = places.map(|place| {
        let like = count(all, place).standby(voters);
        all.begin(place, async { like.spawn().await.expect("it is a member") })
    });
    begun.map(|later| all.end(&later))
}

fn hosting(all: &mut Machines, place: u32, how: fn(Hosting) -> Hosting) -> Host {
    let hosting = how(all.node(place).hosts::<Count>());
    all.on(place, async { hosting.await.expect("it hosts") })
}

/// Waits on the first machine until the daemon is doing so.
#[track_caller]
fn until(all: &mut Machines, count: &Standby, wanted: Health) {
    let count = count.clone();
    all.on(0, async move {
        let mut now = count.health();
        while now != wanted {
            now = count.changed(now).await.expect("it is a member");
        }
    });
}

#[test]
fn a_group_finds_the_one_host_that_agrees_behind_sixteen_freer_ones() {
    let mut all = Machines::new(&[""; 18]);
    let _refusing: Vec<_> =
        (2..18).map(|place| hosting(&mut all, place, |it| it.rule(|_| Err("no".into())))).collect();
    let host = hosting(&mut all, 1, |it| it.room(4));
    all.run_for(secs(5));
    let like = all.node(0).host::<Count>("pool");
    let group = all.on(0, async move { like.replicas(1).await.expect("it is kept") });
    assert_eq!((group.health(), host.daemons().len()), (Health::Healthy, 1));
}

/// Starts a machine again with its identity and an empty directory, and lets it host the kind.
fn host_with_new_disk(all: &mut Machines, place: u32) -> Host {
    let node = Mesh::builder().dir("other").identity(identity(place)).join(&all.node(0).invite());
    all.on(place, async { node.start().await.expect("it starts").hosts::<Count>().await.expect("it hosts") })
}

#[test]
fn a_recruit_that_comes_back_with_a_new_disk_is_asked_again() {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|place| hosting(&mut all, place, |it| it));
    let [count] = spawn(&mut all, [0], 3);
    all.run_for(secs(5));
    all.crash(2);
    until(&mut all, &count, Health::Degraded(1));
    let _host = host_with_new_disk(&mut all, 2);
    until(&mut all, &count, Health::Healthy);
}

#[test]
fn it_is_also_asked_while_another_voter_stays_away() {
    for back in [3, 4] {
        let mut all = Machines::new(&[""; 5]);
        let _hosts = [1, 2, 3, 4].map(|place| hosting(&mut all, place, |it| it));
        let [count] = spawn(&mut all, [0], 5);
        all.run_for(secs(5));
        all.crash(3);
        all.crash(4);
        until(&mut all, &count, Health::Degraded(2));
        let _host = host_with_new_disk(&mut all, back);
        until(&mut all, &count, Health::Degraded(1));
    }
}

#[test]
fn a_recruit_that_was_halted_joins_again_only_when_there_is_room() {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|place| hosting(&mut all, place, |it| it.room(1)));
    let [count] = spawn(&mut all, [0], 3);
    let guard = |all: &mut Machines, guard: Guard| {
        let mesh = all.node(1);
        all.on(1, async move { mesh.guard("plant/*", guard).await.expect("it is guarded") });
    };
    guard(&mut all, Guard::new([Right::Read]));
    all.run_for(secs(5));
    let like = all.node(0).host::<Count>("other");
    let other = all.on(0, async move { like.spawn_on(id(1)).await.expect("the room is free") });

    guard(&mut all, Guard::new([Right::Read]).by(id(0)));
    // Without a majority nobody asks it.
    all.crash(2);
    all.run_for(secs(20));
    let seen = count.clone();
    assert_eq!(all.on(0, async move { seen.health() }), Health::Dead, "two daemons have the room of one");
    all.on(0, async move { other.stop().await.expect("it ends") });
    until(&mut all, &count, Health::Degraded(1));
}

/// Lets the disk of a voter run full.
fn fill(all: &mut Machines, count: &Standby, place: u32) {
    all.world.disk(place, "node/net-logs/count").resize(1);
    let count = count.clone();
    all.begin(0, async move {
        for _ in 0..8 {
            _ = count.tell_bytes(vec![7_u8; 200_000]).await;
        }
    });
}

#[test]
fn voters_whose_disks_are_full_count_as_lacking() {
    let mut all = Machines::new(&[""; 3]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], 3);
    until(&mut all, &count, Health::Healthy);
    fill(&mut all, &count, 1);
    until(&mut all, &count, Health::Degraded(1));
    fill(&mut all, &count, 2);
    until(&mut all, &count, Health::Dead);
    for place in [1, 2] {
        all.world.disk(place, "node/net-logs/count").resize(1 << 30);
    }
    until(&mut all, &count, Health::Healthy);
}

#[test]
fn a_host_is_recruited_for_a_voter_whose_disk_is_full() {
    let mut all = Machines::new(&[""; 4]);
    let _hosts = [1, 2].map(|place| hosting(&mut all, place, |it| it));
    let [count] = spawn(&mut all, [0], 3);
    let _host = hosting(&mut all, 3, |it| it);
    fill(&mut all, &count, 1);
    all.on(0, async move {
        let votes = |place| count.status().voters().any(|voter| voter == id(place));
        while votes(1) || !votes(3) {
            rt::sleep(100 * MS).await;
        }
    });
}

/// It would take the vote along, and leave the daemon without a majority when the next member is lost.
#[test]
fn a_node_that_is_refused_does_not_get_the_vote_of_a_member_whose_disk_is_full() {
    #[derive(Default, Serialize, Deserialize)]
    struct Other;

    impl Daemon for Other {
        fn handle(&mut self, _: &mut Cx, _: Event) {}
    }

    let mut all = Machines::new(&[""; 4]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], 3);
    until(&mut all, &count, Health::Healthy);
    fill(&mut all, &count, 1);
    all.run_for(secs(10));
    let other = all.node(3).host::<Other>("count").standby(3);
    let refused = all.on(3, async { other.spawn().await.err() });
    assert!(matches!(refused, Some(DaemonError::OtherKind { .. })), "{refused:?}");
    all.run_for(secs(2));
    let members = all.on(0, async move { count.status().members });
    assert!(members.iter().all(|it| it.is_to_vote == (it.node != id(3))), "{members:?}");
}

#[test]
fn a_spawn_that_is_dropped_as_it_joins_is_not_in_the_way_of_the_next() {
    for limit in [1, 5, 12, 25, 40, 60, 80, 100] {
        let mut all = Machines::new(&[""; 4]);
        let _members = spawn(&mut all, [0, 1, 2], 3);
        let like = count(&all, 3);
        let again = all.on(3, async move {
            drop(rt::timeout(limit * MS, like.clone().standby(3).spawn()).await);
            like.standby(3).spawn().await.map(drop)
        });
        assert_eq!(again, Ok(()), "after {limit} ms");
    }
}

#[test]
fn calls_by_name_go_past_a_member_whose_disk_is_full() {
    let mut all = Machines::new(&[""; 4]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], 3);
    until(&mut all, &count, Health::Healthy);
    fill(&mut all, &count, 1);
    until(&mut all, &count, Health::Degraded(1));
    calls_are_answered(&mut all);
}

#[test]
fn calls_by_name_go_past_a_member_whose_disk_hangs() {
    let mut all = Machines::new(&[""; 4]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], 3);
    until(&mut all, &count, Health::Healthy);
    all.world.disk(1, "node/net-logs/count").worsen(0, &DiskFault::Slow(secs(100)));
    let teller = count.clone();
    all.on(0, async move { teller.tell_bytes(vec![7_u8]).await.expect("a majority is well") });
    all.run_for(secs(2));
    calls_are_answered(&mut all);
}

fn calls_are_answered(all: &mut Machines) {
    let mesh = all.node(3);
    all.on(3, async move {
        for _ in 0..12 {
            mesh.call::<u64>("count", &()).within(secs(5)).await.expect("a majority is well");
            rt::sleep(secs(1)).await;
        }
    });
}

#[test]
fn a_recruit_that_was_halted_leaves_only_if_the_daemon_runs_without_it() {
    let mut all = Machines::new(&[""; 3]);
    let [host, _other] = [1, 2].map(|place| hosting(&mut all, place, |it| it));
    let [count] = spawn(&mut all, [0], 3);
    let mesh = all.node(1);
    all.on(1, async move { mesh.guard("plant/*", Guard::new([Right::Read])).await.expect("it is guarded") });
    all.run_for(secs(5));
    all.crash(2);
    all.run_for(secs(10));
    let (left, host) = all.on(1, async { (host.leave().await, host) });
    assert_eq!(left, Err(DaemonError::NotFound(count.id())));

    all.start(2);
    let _back = hosting(&mut all, 2, |it| it);
    until(&mut all, &count, Health::Degraded(1));
    assert_eq!(all.on(1, async move { host.leave().await }), Ok(()));
}

/// The root gives a right to these nodes alone.
fn guard_all(all: &mut Machines, name: &'static str, right: Right, by: &[u32]) {
    let (mesh, guard) = (all.node(0), by.iter().fold(Guard::new([right]), |it, by| it.by(id(*by))));
    all.on(0, async move { mesh.guard_all(&identity(99), name, guard).await.expect("it is the root") });
    all.run_for(secs(1));
}

#[test]
fn no_voter_runs_it_without_the_right_to_read_its_events() {
    let mut all = Machines::rooted(5);
    guard_all(&mut all, "count", Right::Host, &[1, 2, 3, 4]);
    guard_all(&mut all, "plant/*", Right::Read, &[1, 3, 4]);
    let _hosts = [2, 3, 4].map(|place| hosting(&mut all, place, |it| it));
    let [count] = spawn(&mut all, [1], 3);
    let mesh = all.node(0);
    let plant = all.on(0, async move { mesh.channel("plant/*").open().await.expect("it opens") });
    let voters: Vec<_> = count.status().voters().collect();
    for (published, voter) in (1..).zip(voters) {
        let (count, same, plant) = (count.clone(), count.clone(), plant.clone());
        all.on(1, async move { same.move_to(voter).await.expect("it votes") });
        all.run_for(secs(3));
        all.on(0, async move {
            plant.publish("plant/7", &()).expect("there is room");
            plant.flush().await.expect("all that read have it");
        });
        all.run_for(secs(20));
        all.on(1, async move {
            assert_eq!((count.health(), count.call::<u64>(&()).await), (Health::Healthy, Ok(published)));
        });
    }
}

#[test]
fn it_is_not_founded_with_hosts_that_may_not_publish_on_its_channel() {
    let mut all = Machines::rooted(6);
    guard_all(&mut all, "count", Right::Host, &[1, 2, 3, 4, 5]);
    guard_all(&mut all, "total", Right::Host, &[1, 4, 5]);
    let _hosts = [2, 3, 4, 5].map(|place| hosting(&mut all, place, |it| it));
    let like = all.node(1).host::<Count>("count").publishes("total").serves().standby(3);
    let count = all.on(1, async { like.spawn().await.expect("it is a member") });
    all.run_for(secs(70));
    all.on(1, async move {
        assert_eq!((count.health(), count.call::<u64>(&()).await), (Health::Healthy, Ok(0)));
    });
}

#[test]
fn a_leader_that_loses_the_right_to_read_its_events_hands_it_over() {
    let mut all = Machines::rooted(4);
    guard_all(&mut all, "count", Right::Host, &[1, 2, 3]);
    let _hosts = [2, 3].map(|place| hosting(&mut all, place, |it| it));
    let [count] = spawn(&mut all, [1], 3);
    let (mesh, same) = (all.node(0), count.clone());
    let plant = all.on(0, async move { mesh.channel("plant/*").open().await.expect("it opens") });
    all.on(1, async move { same.move_to(id(2)).await.expect("it votes") });
    guard_all(&mut all, "plant/*", Right::Read, &[1, 3]);
    plant.publish("plant/7", &()).expect("there is room");
    all.run_for(secs(20));
    assert_ne!(count.status().leader, Some(id(2)));
    assert_eq!(all.on(1, async move { count.call::<u64>(&()).await }), Ok(1));
}

/// Nobody appends before all first voters vote, and at first only the founder does.
#[test]
fn a_recruit_that_forgets_its_order_just_as_the_log_is_founded_is_asked_again() {
    let begin = || {
        let mut all = Machines::apart(&[""; 3], |_, _| 20 * MS);
        let hosts = [1, 2].map(|place| hosting(&mut all, place, |it| it));
        all.run_for(secs(5));
        let like = count(&all, 0).standby(3);
        let spawned = all.begin(0, async {
            let since = rt::now();
            (like.spawn().await.expect("it is a member"), rt::now().since(since))
        });
        (all, hosts, spawned)
    };
    let (mut all, _hosts, spawned) = begin();
    let (_, takes) = all.end(&spawned);
    // Later it has a vote, and takes that along.
    for early in 11..=15 {
        let (mut all, _hosts, spawned) = begin();
        all.run_for(takes - early * 60 * MS);
        all.crash(2);
        all.run_for(secs(20));
        let _host = host_with_new_disk(&mut all, 2);
        let (count, _) = all.end(&spawned);
        until(&mut all, &count, Health::Healthy);
    }
}

#[test]
fn a_lost_vote_goes_to_the_spare_that_can_read_its_snapshots() {
    for unable in [3, 4] {
        let mut all = Machines::new(&[""; 5]);
        let [count, _, _] = &spawn(&mut all, [0, 1, 2], 3);
        all.world.disk(unable, "node/net-logs/count/snapshots").worsen(0, &DiskFault::Errors(1_000_000));
        let _spares = spawn(&mut all, [3, 4], 3);
        all.run_for(secs(10));
        all.crash(2);
        until(&mut all, count, Health::Degraded(1));
        until(&mut all, count, Health::Healthy);
    }
}

#[test]
fn a_voter_that_is_back_with_a_disk_that_fails_for_snapshots_is_replaced() {
    let mut all = Machines::new(&[""; 4]);
    let [count, _, _] = &spawn(&mut all, [0, 1, 2], 3);
    let _spare = spawn(&mut all, [3], 3);
    all.crash(2);
    let log = all.world.disk(2, "node/net-logs/count");
    log.names().into_iter().for_each(|file| _ = log.hold().run(StoreOp::Remove { file }));
    all.world.disk(2, "node/net-logs/count/snapshots").worsen(0, &DiskFault::Errors(1_000_000));
    until(&mut all, count, Health::Degraded(1));
    all.start(2);
    let like = self::count(&all, 2).standby(3);
    let _again = all.begin(2, async { like.spawn().await });
    until(&mut all, count, Health::Healthy);
}
