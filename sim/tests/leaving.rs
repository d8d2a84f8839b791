//! What `leave` does about durable daemons that are only in the directory, and about slow hosts; and what a program or a group does when a daemon has not left.

use std::process::ExitCode;

use net_sdk::daemon::{Cx, Daemon, Event, Health, Host, Progress, Standby, program};
use net_sdk::{Mesh, rt};
use net_sim::LinkConfig;
use net_sim::plan::DiskFault;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Later, Machines, id};
use crate::common::{MS, secs};

/// Counts its events.
#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, _: Event) {
        self.0 += 1;
        cx.answer(&self.0);
    }
}

/// Its next version, whose author has forgotten `migrate`.
#[derive(Default, Serialize, Deserialize)]
struct Newer(u64);

impl Daemon for Newer {
    const VERSION: u8 = Count::VERSION + 1;

    fn kind() -> &'static str {
        Count::kind()
    }

    fn handle(&mut self, _: &mut Cx, _: Event) {}
}

fn hosts<D: Daemon>(all: &mut Machines, at: u32) -> Host {
    let hosting = all.node(at).hosts::<D>();
    let host = all.on(at, async { hosting.await.unwrap() });
    all.run_for(secs(4));
    host
}

#[test]
fn a_host_does_not_leave_with_a_durable_daemon_that_has_ended_with_its_disk() {
    let mut all = Machines::new(&[""; 3]);
    let [host, heir] = [1, 2].map(|at| hosts::<Count>(&mut all, at));
    all.on(0, all.node(0).host::<Count>("count").durable().spawn_on(id(1))).unwrap();
    all.world.disk(1, "node/net-daemons").worsen(0, &DiskFault::Errors(1_000_000));
    let left = all.on(1, async move {
        let first = host.leave().await;
        rt::sleep(secs(1)).await;
        [first, host.leave().await]
    });
    assert!(left.iter().all(Result::is_err) || heir.daemons().len() == 1, "it runs nowhere: {left:?}");
}

#[test]
fn a_host_does_not_leave_with_a_durable_daemon_that_has_not_gone_on_after_its_restart() {
    let mut all = Machines::new(&[""; 3]);
    let [_before, heir] = [1, 2].map(|at| hosts::<Count>(&mut all, at));
    let like = all.node(0).host::<Count>("count").serves().durable();
    all.on(0, async { like.spawn_on(id(1)).await.unwrap().call::<u64>(&()).await.unwrap() });
    all.crash(1);
    all.start(1);
    let host = hosts::<Newer>(&mut all, 1);
    let left = all.on(1, async move { host.leave().await });
    assert!(left.is_err() || heir.daemons().len() == 1, "it runs nowhere: {left:?}");
}

/// As a program does that spawns its daemon, and only then takes those of others.
#[test]
fn a_host_does_not_leave_with_a_durable_daemon_that_had_ended_before_the_kind_was_hosted() {
    let mut all = Machines::new(&[""; 3]);
    let heir = hosts::<Count>(&mut all, 2);
    let own = all.on(1, all.node(1).host::<Count>("count").durable().spawn()).unwrap();
    all.world.disk(1, "node/net-daemons").worsen(0, &DiskFault::Errors(1_000_000));
    all.on(1, async move {
        own.tell(&()).await.unwrap();
        own.ended().await
    });
    let host = hosts::<Count>(&mut all, 1);
    let left = all.on(1, async move { host.leave().await });
    assert!(left.is_err() || heir.daemons().len() == 1, "it runs nowhere: {left:?}");
}

/// Its new settings name a channel that the program has open itself.
#[test]
fn a_host_does_not_leave_with_a_durable_daemon_that_has_not_begun_with_its_new_settings() {
    let mut all = Machines::new(&[""; 3]);
    let [host, heir] = [1, 2].map(|at| hosts::<Count>(&mut all, at));
    all.on(0, all.node(0).host::<Count>("count").durable().operator(id(1)).spawn_on(id(1))).unwrap();
    let mesh = all.node(1);
    let left = all.on(1, async move {
        let _taken = mesh.channel("counts").open().await.unwrap();
        let anew = mesh.host::<Count>("count").durable().operator(id(0)).publishes("counts");
        anew.spawn().await.unwrap_err();
        assert!(host.daemons().is_empty());
        host.leave().await
    });
    assert!(left.is_err() || heir.daemons().len() == 1, "it runs nowhere: {left:?}");
}

#[test]
fn a_host_whose_disk_has_failed_leaves_once_its_daemon_was_forced_elsewhere() {
    let mut all = Machines::new(&[""; 3]);
    let host = hosts::<Count>(&mut all, 1);
    let like = all.node(0).host::<Count>("count").durable();
    let daemon = all.on(0, like.clone().spawn_on(id(1))).unwrap();
    all.world.disk(1, "node/net-daemons").worsen(0, &DiskFault::Errors(1_000_000));
    let guest = host.daemons().remove(0);
    all.on(1, async move {
        guest.tell(&()).await.unwrap();
        guest.ended().await
    });
    let _forced = all.on(0, async move { like.force(&daemon).await }).unwrap();
    all.run_for(secs(30));
    assert_eq!(all.on(1, async move { host.leave().await }), Ok(()));
}

/// The spawn is given up while the daemon ends for it, and while it begins again.
#[test]
fn a_host_does_not_leave_with_a_durable_daemon_whose_new_settings_were_given_up_half_way() {
    let stranded = [0, 1, 2, 5, 10, 20].map(|millis| {
        let mut all = Machines::new(&[""; 3]);
        let [host, heir] = [1, 2].map(|at| hosts::<Count>(&mut all, at));
        all.on(0, all.node(0).host::<Count>("count").durable().operator(id(1)).spawn_on(id(1))).unwrap();
        let anew = all.node(1).host::<Count>("count").durable().operator(id(0)).publishes("counts");
        let left = all.on(1, async move {
            let _spawned = rt::timeout(millis * MS, anew.spawn()).await;
            rt::sleep(secs(5)).await;
            host.leave().await
        });
        left.is_ok() && heir.daemons().is_empty()
    });
    assert_eq!(stranded, [false; 6], "it runs nowhere");
}

#[test]
fn a_daemon_leaves_a_host_whose_update_was_undone() {
    let mut all = Machines::new(&[""; 3]);
    let _newer = hosts::<Newer>(&mut all, 1);
    all.on(0, all.node(0).host::<Newer>("count").durable().spawn_on(id(1))).unwrap();
    all.crash(1);
    all.start(1);
    let [host, heir] = [1, 2].map(|at| hosts::<Count>(&mut all, at));
    assert_eq!(all.on(1, async move { host.leave().await }), Ok(()));
    assert_eq!(heir.daemons().len(), 1);
}

/// Hosts on machines 1 to 3. The second has the most seats, and answers too late for the pause of a move.
fn with_a_slow_host() -> (Machines, [Host; 3]) {
    let mut all = Machines::new(&[""; 4]);
    let hosts = [(1, 0), (2, 100_000), (3, 80)].map(|(at, seats)| {
        let hosting = all.node(at).hosts::<Count>().offers("seats", seats);
        all.on(at, async { hosting.await.unwrap() })
    });
    all.run_for(secs(4));
    for other in [0, 1, 3] {
        all.world.set_links(2, other, &LinkConfig::delay(1_100 * MS));
    }
    (all, hosts)
}

#[test]
fn a_slow_host_keeps_no_daemon_from_going_to_another_one() {
    let (mut all, [host, slow, heir]) = with_a_slow_host();
    let mesh = all.node(1);
    let _own = all.on(1, async move {
        let own = mesh.host::<Count>("count").needs("seats", 40).spawn().await.unwrap();
        assert_eq!(host.leave().await, Ok(()));
        own
    });
    assert_eq!([slow, heir].map(|host| host.daemons().len()), [0, 1]);
}

#[test]
fn a_host_that_leaves_waits_for_a_slow_one_once_and_not_for_each_daemon() {
    let (mut all, [host, _slow, heir]) = with_a_slow_host();
    let mesh = all.node(1);
    let (_own, took) = all.on(1, async move {
        let mut own = Vec::new();
        for n in 0..80 {
            own.push(mesh.host::<Count>(format!("count/{n}")).needs("seats", 1).spawn().await.unwrap());
        }
        let begin = rt::now();
        host.leave().await.unwrap();
        (own, rt::now().since(begin))
    });
    assert!(heir.daemons().len() == 80 && took < secs(20), "{took:?}");
}

#[test]
fn a_program_that_is_asked_to_end_waits_for_a_host_that_is_only_starting() {
    let (mut all, node) = (Machines::new(&[""; 2]), Later::<Mesh>::default());
    let shown = node.clone();
    let hosting = move |mesh: &Mesh| shown.lock().unwrap().insert(mesh.clone()).hosts::<Count>();
    let asked = async { rt::sleep(secs(12)).await };
    let code = all.begin(0, program(hosting, |mesh| mesh.host::<Count>("count"), Ok(asked)));
    let invite = all.end(&node).invite();
    let heir = all.on(1, async move { Mesh::builder().join(&invite).start().await.unwrap() });
    all.run_for(secs(20));
    let heir = all.on(1, heir.hosts::<Count>().into_future()).unwrap();
    assert_eq!((all.end(&code), heir.daemons().len()), (ExitCode::SUCCESS, 1));
}

#[test]
fn a_group_goes_on_when_a_replica_is_lost_on_its_way_from_the_node_that_keeps_the_group() {
    let mut all = Machines::new(&[""; 3]);
    let [own, _lost] = [0, 1].map(|at| hosts::<Count>(&mut all, at));
    let group = all.on(0, all.node(0).host::<Count>("count").replicas(1)).unwrap();
    let (replica, _) = group.members().remove(0);
    let own = all.on(0, async move {
        replica.move_to(id(0)).await.unwrap();
        let mut moving = own.arrival().await.move_to(id(1));
        while moving.next().await.expect("it is committed") != Progress::Cutover {}
        own
    });
    all.crash(1);
    let heir = hosts::<Count>(&mut all, 2);
    all.run_for(secs(100));
    assert_eq!((group.health(), own.daemons().len(), heir.daemons().len()), (Health::Healthy, 0, 1));
}

/// Three hosts have a daemon with a standby, and machine 1 runs it. The handles are those of the first two.
fn three_voters(all: &mut Machines) -> ([Host; 3], [Standby; 2]) {
    let hosts = [0, 1, 2].map(|at| hosts::<Count>(all, at));
    let members = [0, 1].map(|at| {
        let member = all.on(at, all.node(at).host::<Count>("count").serves().standby(3).spawn()).unwrap();
        all.run_for(secs(5));
        member
    });
    let moved = members[0].clone();
    all.on(0, async move { moved.move_to(id(1)).await.unwrap() });
    (hosts, members)
}

/// The same, and the disk of machine 2 takes no more records. The host and the handle of machine 0.
fn beside_a_bad_disk(all: &mut Machines, hangs: bool) -> (Host, Standby, impl Sized + use<>) {
    let ([host, second, third], [member, other]) = three_voters(all);
    let disk = all.world.disk(2, "node/net-logs/count");
    if hangs {
        disk.stall()
    } else {
        disk.worsen(1, &DiskFault::Full)
    }
    let called = other.clone();
    all.on(1, async move { called.tell_bytes(vec![7_u8; 200_000]).await.unwrap() });
    all.run_for(secs(5));
    (host, member, (second, third, other))
}

#[test]
fn a_host_does_not_take_a_vote_away_that_is_needed_beside_a_disk_which_is_full_or_hangs() {
    for (hangs, is_stopped) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut all = Machines::new(&[""; 3]);
        let (host, member, _rest) = beside_a_bad_disk(&mut all, hangs);
        all.on(0, async move {
            if is_stopped {
                member.stop().await.unwrap();
            }
            assert!(host.leave().await.is_err(), "{hangs}, {is_stopped}");
        });
    }
}

#[test]
fn a_host_finds_a_disk_that_hangs_before_it_leaves_a_daemon_which_rests() {
    for (leaver, hung) in [(0, 2), (0, 1), (1, 2), (1, 0)] {
        let mut all = Machines::new(&[""; 3]);
        let (hosts, _members) = three_voters(&mut all);
        all.run_for(secs(10));
        all.world.disk(hung, "node/net-logs/count").stall();
        let left = all.begin(leaver, async move { (hosts[leaver as usize].leave().await, hosts) });
        assert!(all.end(&left).0.is_err(), "{leaver} leaves, though the disk of {hung} hangs");
    }
}

#[test]
fn a_spare_takes_the_vote_of_a_member_whose_disk_hangs() {
    let mut all = Machines::new(&[""; 4]);
    let (_host, member, _rest) = beside_a_bad_disk(&mut all, true);
    let _spare = hosts::<Count>(&mut all, 3);
    all.run_for(secs(60));
    all.crash(1);
    all.on(0, async move { member.call::<u64>(&()).await.unwrap() });
}

#[test]
fn a_host_leaves_beside_a_disk_that_has_only_hung_for_a_while() {
    let mut all = Machines::new(&[""; 3]);
    let (host, _member, _rest) = beside_a_bad_disk(&mut all, true);
    let left = all.begin(0, async move { host.leave().await });
    all.run_for(secs(2));
    all.world.disk(2, "node/net-logs/count").go_on();
    all.end(&left).unwrap();
}

#[test]
fn nobody_is_recruited_while_the_disks_of_a_majority_hang() {
    let mut all = Machines::new(&[""; 4]);
    let (_host, member, _rest) = beside_a_bad_disk(&mut all, true);
    all.world.disk(0, "node/net-logs/count").stall();
    all.begin(0, async move { member.tell_bytes(vec![7_u8]).await });
    let _spare = hosts::<Count>(&mut all, 3);
    all.run_for(secs(60));
    assert_eq!(all.world.disk(3, "node/net-logs/count").content("reached"), None);
}
