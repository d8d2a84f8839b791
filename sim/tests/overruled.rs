//! The log of a daemon with a standby was recovered, and the members of the old log come back.

use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Host, Standby};
use net_sdk::{Guard, Right, rt};
use net_sim::plan::DiskFault;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id, identity};
use crate::common::{MS, secs};

/// Counts what it is told, and publishes what it reads.
#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0 += u64::from(matches!(event, Event::Told(_)));
        if let Event::Published(_) = event {
            cx.emit("count", &self.0);
        }
        cx.answer(&self.0);
    }
}

fn hosts(all: &mut Machines) -> [Host; 2] {
    let begun = [1, 2].map(|at| {
        let hosting = all.node(at).hosts::<Count>();
        all.begin(at, async { hosting.await.unwrap() })
    });
    begun.map(|later| all.end(&later))
}

/// It has no channel, so nothing but the recovery has its members note the number of the log.
fn spawn<const N: usize>(all: &mut Machines, on: [u32; N]) -> [Result<Standby, DaemonError>; N] {
    let begun = on.map(|at| all.begin(at, all.node(at).host::<Count>("count").serves().standby(3).spawn()));
    begun.map(|later| all.end(&later))
}

/// Machine 3 has the copy of machine 0 go on alone.
fn recover(all: &mut Machines) {
    all.run_for(secs(20));
    let mesh = all.node(3);
    all.on(3, async move { mesh.connect(id(0)).await.unwrap().log("count").recover().await.unwrap() });
}

/// The machines that run a daemon.
fn running(all: &mut Machines, among: u32) -> Vec<u32> {
    let mut found = Vec::new();
    for at in 0..among {
        let mesh = all.node(at);
        if !all.on(at, async move { mesh.daemons_of(id(at)).await.unwrap() }).is_empty() {
            found.push(at);
        }
    }
    found
}

/// Why a member has left; `None`: it has not.
fn end_of(all: &mut Machines, at: u32, member: &Standby) -> Option<DaemonError> {
    let member = member.clone();
    all.on(at, async move { rt::timeout(secs(20), member.ended()).await.ok() })
}

fn overruled() -> DaemonError {
    DaemonError::Overruled { name: "count".into(), by: id(0) }
}

/// Machines 1 and 2 went on as a majority, while the log was recovered on machine 0. They are still cut off.
fn parted(all: &mut Machines) -> [Standby; 3] {
    let members = spawn(all, [0, 1, 2]).map(Result::unwrap);
    all.world.partition(&[1, 2], &[0, 3, 4], true);
    recover(all);
    all.run_for(secs(5));
    assert_eq!(running(all, 3).len(), 2, "neither side knows of the other");
    members
}

#[test]
fn old_recruits_that_come_back_run_no_second_daemon() {
    let mut all = Machines::new(&[""; 4]);
    let _hosts = hosts(&mut all);
    let like = all.node(0).host::<Count>("count").serves().reads("in").publishes("count");
    let count = all.on(0, like.standby(3).spawn()).unwrap();
    [1, 2].into_iter().for_each(|at| all.crash(at));
    recover(&mut all);
    let (mesh, told) = (all.node(3), count.clone());
    all.on(0, async move { told.tell(&()).await.unwrap() });
    let input = all.on(3, async move { mesh.channel("in").open().await.unwrap() });
    [1, 2].into_iter().for_each(|at| all.start(at));
    let _hosts = hosts(&mut all);
    // The recovered one asks them again meanwhile, as it lacks voters.
    for _ in 0..400 {
        assert_eq!(running(&mut all, 3), [0]);
        all.run_for(200 * MS);
    }
    let subscribing = all.node(3).subscribe("count").after(Cursor::default());
    let heard = all.on(3, async move {
        let (mut counts, mut heard) = (subscribing.await.unwrap(), Vec::new());
        input.publish("in", &()).unwrap();
        while let Ok(Some(item)) = rt::timeout(secs(10), counts.next()).await {
            if let Item::Event(event) = item {
                heard.push(event.json::<u64>().unwrap());
            }
        }
        heard
    });
    assert_eq!(heard, [1]);
}

#[test]
fn old_members_end_when_they_reach_the_recovered_one_and_are_not_spawned_again() {
    let mut all = Machines::new(&[""; 5]);
    let [new, second, third] = parted(&mut all);
    all.world.partition(&[1, 2], &[0, 3, 4], false);
    all.run_for(secs(30));
    assert_eq!(running(&mut all, 3), [0]);
    assert_eq!(end_of(&mut all, 1, &second), Some(overruled()));
    assert_eq!(end_of(&mut all, 2, &third), Some(overruled()));
    // One of them may be left without a majority before its log is open, and says that there is another one.
    let again = spawn(&mut all, [1, 2]).map(Result::unwrap_err);
    assert!(again.contains(&overruled()), "{again:?}");
    assert_eq!(end_of(&mut all, 0, &new), None);
}

#[test]
fn a_recovery_on_a_node_that_may_not_force_ends_nothing() {
    let mut all = Machines::new(&[""; 5]);
    let guard = |all: &mut Machines, guard: Guard| {
        for at in [1, 2] {
            let (mesh, guard) = (all.node(at), guard.clone());
            all.on(at, async move { mesh.guard("count", guard).await.unwrap() });
        }
    };
    guard(&mut all, Guard::new([Right::Force]).by(id(4)));
    let [_new, second, _third] = parted(&mut all);
    // Nor does it help that a node with the right has joined.
    let _joined = spawn(&mut all, [4]).map(Result::unwrap);
    all.world.partition(&[1, 2], &[0, 3, 4], false);
    all.run_for(secs(30));
    assert!(!second.status().strangers.is_empty(), "they have not met");
    assert_eq!(end_of(&mut all, 1, &second), None);
    guard(&mut all, Guard::default());
    assert_eq!(end_of(&mut all, 1, &second), Some(overruled()));
}

/// The log was recovered on machine 3, which has left the mesh since. Answers the old members, which are still cut off, and the new ones.
fn parted_and_left(all: &mut Machines) -> ([Standby; 2], [Standby; 2]) {
    let [second, third, _first] = spawn(all, [1, 2, 3]).map(Result::unwrap);
    all.world.partition(&[1, 2], &[0, 3, 4, 5], true);
    all.run_for(secs(10));
    let mesh = all.node(0);
    all.on(0, async move { mesh.connect(id(3)).await.unwrap().log("count").recover().await.unwrap() });
    let new = spawn(all, [4, 5]).map(Result::unwrap);
    all.run_for(secs(10));
    let mesh = all.node(3);
    all.on(3, async move { mesh.shutdown().await });
    all.run_for(secs(40));
    ([second, third], new)
}

#[test]
fn old_members_end_although_the_node_of_the_recovery_has_left_a_mesh_with_a_root() {
    let mut all = Machines::rooted(6);
    let ([second, third], new) = parted_and_left(&mut all);
    all.world.partition(&[1, 2], &[0, 3, 4, 5], false);
    all.run_for(secs(30));
    let why = Some(DaemonError::Overruled { name: "count".into(), by: id(3) });
    assert_eq!([end_of(&mut all, 1, &second), end_of(&mut all, 2, &third)], [why.clone(), why]);
    assert!(new.iter().any(Standby::is_here));
}

#[test]
fn old_members_end_although_the_node_of_the_recovery_has_left_with_rights_that_are_guarded() {
    for is_revoked in [false, true] {
        let mut all = Machines::rooted(6);
        let grants = [0, 1, 2, 3, 4, 5].map(|at| {
            let mesh = all.node(at);
            all.on(at, async move {
                let grant = identity(99).grant(id(at)).force("count").issue(rt::unix()).unwrap();
                mesh.show(&grant).await.map(|()| grant).unwrap()
            })
        });
        let (mesh, guard) = (all.node(0), Guard::new([Right::Force]));
        all.on(0, async move { mesh.guard_all(&identity(99), "count", guard).await.unwrap() });
        let ([second, _third], _new) = parted_and_left(&mut all);
        if is_revoked {
            let mesh = all.node(1);
            all.on(1, async move { _ = mesh.revoke_grant(&identity(99), &grants[3]).await.unwrap() });
        }
        all.world.partition(&[1, 2], &[0, 3, 4, 5], false);
        all.run_for(secs(30));
        let why = DaemonError::Overruled { name: "count".into(), by: id(3) };
        assert_eq!(end_of(&mut all, 1, &second), (!is_revoked).then_some(why));
    }
}

/// Machines 0, 3 and 4 have the recovered log, which was told one thing. The last two are off, and the first runs no member.
fn recovered_and_off(all: &mut Machines) -> [Standby; 2] {
    let [new, second, third] = parted(all);
    let _joined = spawn(all, [3, 4]).map(Result::unwrap);
    all.run_for(secs(10));
    let told = new.clone();
    all.on(0, async move { told.tell(&()).await.unwrap() });
    [0, 3, 4].into_iter().for_each(|at| all.crash(at));
    all.world.partition(&[1, 2], &[0, 3, 4], false);
    all.start(0);
    all.run_for(secs(30));
    [second, third]
}

#[test]
fn a_new_member_that_waits_for_its_majority_overrules_the_old_ones() {
    let mut all = Machines::new(&[""; 5]);
    let [second, third] = recovered_and_off(&mut all);
    let first = all.begin(0, all.node(0).host::<Count>("count").serves().standby(3).spawn());
    assert_eq!(end_of(&mut all, 1, &second), Some(overruled()));
    assert_eq!(end_of(&mut all, 2, &third), Some(overruled()));
    // An old program is started again and again, so there always is another log.
    for _ in 0..15 {
        assert_eq!(spawn(&mut all, [1]).map(Result::unwrap_err), [overruled()]);
    }
    all.start(3);
    let _other = spawn(&mut all, [3]).map(Result::unwrap);
    let first = all.end(&first).unwrap();
    assert_eq!(all.on(0, async move { first.call::<u64>(&()).await }), Ok(1));
}

#[test]
fn a_new_member_that_loses_its_majority_as_it_joins_overrules_the_old_ones() {
    let mut all = Machines::new(&[""; 5]);
    let [new, second, _third] = parted(&mut all);
    let _joined = spawn(&mut all, [3, 4]).map(Result::unwrap);
    all.run_for(secs(10));
    all.on(0, async move { new.stop().await.unwrap() });
    all.run_for(secs(5));
    // The log opens at once, but commits nothing more.
    for at in [3, 4] {
        all.world.disk(at, "node/net-logs/count").worsen(0, &DiskFault::Slow(secs(2)));
    }
    let joined = all.begin(0, all.node(0).host::<Count>("count").serves().standby(3).spawn());
    all.run_for(secs(1));
    [3, 4].into_iter().for_each(|at| all.crash(at));
    all.world.partition(&[1, 2], &[0, 3, 4], false);
    all.run_for(secs(30));
    assert!(joined.lock().unwrap().is_none(), "it does not wait");
    assert_eq!(end_of(&mut all, 1, &second), Some(overruled()));
}
