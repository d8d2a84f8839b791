//! Who votes in a replicated log, who leads it, and what operators see and do.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::task::Poll;

use net_proto::storage::{StoreOp, Stored};
use net_sdk::call::Cause;
use net_sdk::log::Status;
use net_sdk::{CallError, Guard, MeshEvent, RemoteLog, Right, caps, rt};
use net_sim::Fault;
use net_sim::plan::{DiskFault, What};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

fn voters(status: &Status) -> BTreeSet<u32> {
    (0..8).filter(|host| status.voters().any(|voter| voter == id(*host))).collect()
}

/// Writes on a machine, twice a second for so many seconds. How the log stands there then.
fn write(all: &mut Machines, host: u32, seconds: u64) -> Status {
    for _ in 0..2 * seconds {
        all.append(host);
        all.run_for(500 * MS);
    }
    all.status(host)
}

#[test]
fn voters_spread_over_two_sites_and_a_third_place_until_somebody_names_them() {
    let mut all = Machines::new(&["@west", "@west", "@west", "@east", "@east", "@cloud", "@far"]);
    all.open(0..3, |log| log.replicas(3));
    assert_eq!(voters(&all.status(0)), [0, 1, 2].into());
    all.open([6], |log| log.learner());
    assert_eq!(voters(&write(&mut all, 6, 2)), [0, 1, 2].into(), "it wants no vote");
    all.open(3..6, |log| log.replicas(3));
    let status = write(&mut all, 6, 4);
    let spread = Vec::from_iter(voters(&status));
    assert!(matches!(spread[..], [0..3, 3..5, 5]), "{spread:?}");
    assert_eq!(voters(&write(&mut all, 6, 5)), voters(&status), "they stay");

    // A whole site goes.
    (0..3).for_each(|host| all.crash(host));
    all.append(3);
    let log = all.log(3);
    all.on(3, async move { log.members([3, 4].map(id)).await.expect("they vote") });
    assert_eq!(voters(&write(&mut all, 3, 3)), [3, 4].into());
}

#[test]
fn two_sites_that_open_a_name_at_the_same_moment_found_one_log() {
    for each in [1, 3] {
        let delay = |a: u32, b: u32| if a / each == b / each { MS } else { 40 * MS };
        let mut all = Machines::apart(&vec![""; 2 * each as usize], delay);
        all.run_for(secs(10));
        all.open(0..2 * each, |log| log.replicas(each as usize));
        let logs: BTreeSet<_> = (0..2 * each).map(|host| all.status(host).log).collect();
        assert_eq!(logs.len(), 1, "{each} at each site");
    }
}

#[test]
fn neighbours_whose_tags_change_all_the_time_found_one_log_of_each_name() {
    let mut all = Machines::new(&[""; 2]);
    all.run_for(secs(10));
    let mut opening = Vec::new();
    // Each log changes the tags of its node twice.
    for name in 0..30 {
        opening.push([0, 1].map(|host| {
            let builder = all.node(host).log(&format!("log {name}")).replicas(1);
            all.begin(host, async {
                let log = builder.open().await.expect("it opens");
                (log.status().log, log)
            })
        }));
        all.run_for(100 * MS);
    }
    let opened: Vec<_> = opening.iter().map(|[one, other]| (all.end(one), all.end(other))).collect();
    for (name, ((one, _), (other, _))) in opened.iter().enumerate() {
        assert_eq!(one, other, "log {name}");
    }
}

#[test]
fn two_logs_that_were_founded_apart_are_told_of_and_never_mix() {
    let mut all = Machines::new(&[""; 2]);
    all.run_for(secs(10));
    let events = [0, 1].map(|host| all.node(host).events());
    all.world.partition(&[0], &[1], true);
    for host in 0..2 {
        all.open([host], |log| log.voters([id(host)]));
    }
    let last = [0, 0, 1].map(|host| all.append(host));
    all.world.partition(&[0], &[1], false);
    for (host, mut events) in (0..).zip(events) {
        let told = all.on(host, async move {
            loop {
                if let Some(MeshEvent::TwoLogs { log, node }) = events.next().await {
                    return (log, node);
                }
            }
        });
        assert_eq!(told, ("orders".into(), id(1 - host)));
    }
    all.run_for(secs(3));
    for (host, last) in [(0, last[1]), (1, last[2])] {
        let (status, log) = (all.status(host), all.log(host));
        assert_eq!((status.members.len(), status.strangers), (1, vec![id(1 - host)]));
        assert_eq!(all.on(host, async move { log.latest().await }), Ok(last));
    }
}

#[test]
fn a_log_goes_where_another_one_is() {
    let mut all = Machines::new(&["@a", "@b", "@c", "@d", "@d"]);
    let opening = [3, 4].map(|host| {
        let builder = all.node(host).log("stock").replicas(2);
        all.begin(host, async { builder.open().await.expect("it opens") })
    });
    let _stock = opening.map(|later| all.end(&later));
    all.open(0..2, |log| log.replicas(2).near("stock"));
    all.append(0);
    all.open(2..5, |log| log.replicas(2).near("stock"));
    assert_eq!(voters(&write(&mut all, 2, 4)), [3, 4].into());
}

#[test]
fn a_node_that_never_answers_holds_up_the_founding_only_if_it_has_a_copy() {
    for has_copy in [false, true] {
        let mut all = Machines::new(&[""; 4]);
        let mute = all.node(3);
        if has_copy {
            all.open([3], |log| log.replicas(1));
            all.append(3);
            // It talks to nobody any more.
            all.on(3, async move { mute.guard("orders", Guard::new([Right::Host])).await.expect("a name") });
        } else {
            all.on(3, async move { mute.announce(caps().tag("replica:orders")).await.expect("it fits") });
        }
        all.run_for(secs(4));
        all.open(0..3, |log| log.replicas(3));
        all.run_for(secs(9));
        assert!(!all.is_open(0), "what the mesh says may be a moment old");
        all.run_for(secs(15));
        assert_eq!(all.is_open(0), !has_copy);
        if has_copy {
            assert_eq!(ask(&mut all, 1, 0, |log| log.status()).expect("an answer").awaited, [id(3)]);
        }
    }
}

#[test]
fn a_node_near_a_majority_leads_unless_somebody_says_otherwise() {
    let mut moves = 0;
    for far in 0..3 {
        let mut all = Machines::apart(&[""; 3], |a, b| if a == far || b == far { 30 * MS } else { MS });
        let near = (far + 1) % 3;
        all.open(0..3, |log| log.voters([far, near, (far + 2) % 3].map(id)));
        let status = write(&mut all, near, 6);
        assert!(status.leader.is_some_and(|leader| leader != id(far)), "{status:?}");
        assert_eq!(write(&mut all, near, 10).term, status.term, "it stays there");
        moves += status.leader_changes;
        if far > 0 {
            continue;
        }
        let (log, mut events) = (all.log(near), all.node(near).events());
        let told = all.on(near, async move {
            log.elect(id(far)).await.expect("it leads");
            loop {
                if let Some(MeshEvent::Leader { log, leader, .. }) = events.next().await {
                    return (log, leader);
                }
            }
        });
        assert_eq!(told, ("orders".into(), id(far)));
        assert_eq!(write(&mut all, near, 10).leader, Some(id(far)), "who was elected keeps the lead");
        let prefer = |all: &mut Machines, node| {
            let log = all.log(near);
            all.on(near, async move { log.prefer(node).await.expect("it is committed") });
            all.run_for(secs(5));
            all.status(near).leader
        };
        assert!(prefer(&mut all, None).is_some_and(|leader| leader != id(far)));
        assert_eq!(prefer(&mut all, Some(id(far))), Some(id(far)));
        all.crash(far);
        assert_ne!(write(&mut all, near, 2).leader, Some(id(far)));
        all.start(far);
        all.open([far], |log| log);
        let back = write(&mut all, near, 20);
        assert_eq!((back.leader, back.preferred), (Some(id(far)), Some(id(far))));
    }
    assert!(moves > 0, "the far one was never the founder");
}

#[test]
fn a_preferred_node_whose_disk_hangs_does_not_get_the_lead_again_and_again() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.replicas(3));
    let log = all.log(1);
    all.on(1, async move { log.prefer(id(0)).await.expect("it is committed") });
    let before = write(&mut all, 1, 5);
    assert_eq!(before.leader, Some(id(0)));
    all.world.schedule_fault(Fault::new(MS, secs(40), What::Disk(0, DiskFault::Slow(secs(20)))));
    let during = write(&mut all, 1, 30);
    assert_eq!(during.leader_changes, before.leader_changes + 1, "{during:?}");
    assert_eq!(write(&mut all, 1, 45).leader, Some(id(0)));
}

#[test]
fn nobody_waits_for_a_successor_whose_disk_hangs_in_its_vote() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).timeouts(secs(5), secs(16)));
    let log = all.log(1);
    all.on(1, async move { log.elect(id(1)).await.expect("it leads") });
    all.run_for(secs(5));
    all.world.disk(2, "node/net-logs/orders").stall();
    let (log, begin) = (all.log(1), all.world.now());
    all.on(1, async move { rt::timeout(100 * MS, log.elect(id(2))).await.expect_err("it hangs") });
    all.append(0);
    let took = all.world.now() - begin;
    assert!(took < secs(3), "{took:?} is more than a hang takes to show, and a round is 5 s");
}

#[test]
fn records_go_on_while_somebody_elects_a_voter_whose_disk_hangs() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.replicas(3));
    let log = all.log(1);
    all.on(1, async move { log.elect(id(1)).await.expect("it leads") });
    all.world.schedule_fault(Fault::new(MS, secs(40), What::Disk(0, DiskFault::Slow(secs(20)))));
    write(&mut all, 1, 3);
    let (electing, log) = (all.log(1), all.log(1));
    let _elected = all.begin(1, async move { electing.elect(id(0)).await });
    let records = async move {
        for _ in 0..20 {
            rt::sleep(60 * MS).await;
            log.append("one").expect("room").await.expect("it is committed");
        }
    };
    assert!(all.on(1, async move { rt::timeout(secs(4), records).await.is_ok() }));
}

#[test]
fn a_leader_that_hears_nobody_is_replaced_though_its_lanes_are_full() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.replicas(3));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    all.append(0);
    let log = all.log(0);
    for host in [1, 2] {
        all.world.link(host, 0).config.cut = true;
    }
    // No credit comes for this, and all that it says later waits behind it.
    let _receipt = all.begin(0, async move { log.append(vec![7u8; 200_000]).expect("room").await });
    all.run_for(secs(3));
    let status = all.status(1);
    assert!(status.leader.is_some_and(|leader| leader != id(0)), "{status:?}");

    for host in [1, 2] {
        all.world.link(host, 0).config.cut = false;
    }
    all.append(0);
    all.run_for(secs(1));
    for host in 0..3 {
        let status = all.status(host);
        assert!(status.members.iter().all(|member| member.is_heard), "{status:?}");
    }
}

#[test]
fn a_hand_over_that_fails_holds_up_records_for_as_long_as_the_limits_say() {
    for (least, gaps) in [(200 * MS, 100 * MS..400 * MS), (900 * MS, 800 * MS..1_100 * MS)] {
        let mut all = Machines::new(&[""; 3]);
        all.open(0..3, |log| log.voters([0, 1, 2].map(id)).timeouts(least, secs(60)));
        (0..3).for_each(|host| _ = all.append(host));
        let before = all.status(0);
        let leader = (0..3).find(|host| before.leader == Some(id(*host))).expect("somebody leads");
        let (next, log) = ((leader + 1) % 3, all.log(leader));
        all.world.partition(&[next], &[leader, (leader + 2) % 3], true);
        let asked = all.world.now();
        all.begin(leader, async move { _ = rt::timeout(10 * MS, log.elect(id(next))).await });
        all.run_for(10 * MS);
        all.append(leader);
        let gap = all.world.now() - asked;
        assert!(gaps.contains(&gap), "{gap:?} with at least {least:?}");
    }
}

#[test]
fn a_leader_is_elected_where_every_disk_takes_seconds() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.replicas(3));
    all.append(0);
    let before = all.status(0);
    let leader = (0..3).find(|host| before.leader == Some(id(*host))).expect("somebody leads");
    for host in 0..3 {
        // A commit is a write and a sync.
        all.world.schedule_fault(Fault::new(MS, secs(600), What::Disk(host, DiskFault::Slow(1_500 * MS))));
    }
    all.run_for(10 * MS);
    all.crash(leader);
    let writer = (leader + 1) % 3;
    all.append(writer);
    let term = all.status(writer).term;
    assert_eq!(write(&mut all, writer, 2).term, term);
}

/// One machine asks another one.
#[allow(clippy::result_large_err, reason = "it is the error of calls")]
fn ask(
    all: &mut Machines,
    from: u32,
    to: u32,
    what: impl FnOnce(RemoteLog) -> net_sdk::Call<Status> + Send + 'static,
) -> Result<Status, CallError> {
    let mesh = all.node(from);
    all.on(from, async move { what(mesh.connect(id(to)).await.expect("it is there").log("orders")).await })
}

/// Begins both, and gives the first one up.
async fn overtake<T>(first: impl Future, second: impl Future<Output = T>) -> T {
    let (mut first, mut second) = (Box::pin(first), Box::pin(second));
    let wait = poll_fn(|cx| {
        Poll::Ready([first.as_mut().poll(cx).is_pending(), second.as_mut().poll(cx).is_pending()])
    })
    .await;
    assert_eq!(wait, [true; 2]);
    drop(first);
    second.await
}

#[test]
fn a_node_answers_for_a_log_and_a_guard_though_one_that_began_before_them_was_given_up() {
    let mut all = Machines::new(&[""; 2]);
    let mesh = all.node(0);
    let _log = all.on(0, async move {
        let [first, second] = ["stock", "orders"].map(|name| mesh.log(name).voters([id(0)]));
        let log = overtake(first.open(), second.open()).await.expect("it opens");
        let first = mesh.guard("stock/*", Guard::new([Right::Write]));
        overtake(first, mesh.guard("plant/*", Guard::new([Right::Write]))).await.expect("a pattern");
        log
    });
    all.run_for(secs(2));
    assert_eq!(ask(&mut all, 1, 0, |log| log.status()).expect("it answers").leader, Some(id(0)));
    let mesh = all.node(1);
    let may = all.on(1, async move {
        let peer = mesh.connect(id(0)).await.expect("it is there");
        peer.may(Right::Write, "plant/7").await.expect("it answers").is_ok()
    });
    assert!(!may, "it seems to guard nothing");
}

#[test]
fn an_operator_sees_who_lags_and_recovers_a_log_that_is_open() {
    let mut all = Machines::new(&[""; 5]);
    all.open(0..3, |log| log.replicas(3));
    all.append(0);
    assert_eq!(ask(&mut all, 3, 1, |log| log.elect(id(0))).expect("it leads").leader, Some(id(0)));
    all.append(0);
    all.run_for(secs(1));
    all.crash(2);
    all.run_for(secs(3));
    all.append(0);
    all.run_for(secs(2));
    all.append(0);
    all.run_for(secs(5));
    let status = ask(&mut all, 3, 0, |log| log.status()).expect("an answer");
    let lag =
        |host| status.members.iter().find(|it| it.node == id(host)).and_then(|it| it.lag.zip(it.lag_time));
    assert_eq!(
        [1, 2].map(|host| lag(host).map(|(records, time)| (records, time.as_secs()))),
        [Some((0, 0)), Some((2, 7))]
    );
    assert!(ask(&mut all, 3, 1, |log| log.recover()).is_err(), "it has a leader");

    all.crash(0);
    let (log, mesh) = (all.log(1), all.node(1));
    let waiting = all.begin(1, async move {
        mesh.guard("orders", Guard::new([Right::Force]).by(id(3))).await.expect("a name");
        rt::sleep(secs(1)).await;
        log.append("meanwhile").expect("room").await
    });
    all.run_for(secs(2));
    assert_eq!(*ask(&mut all, 4, 1, |log| log.recover()).expect_err("it may not").cause(), Cause::NotAllowed);
    let recovered = ask(&mut all, 3, 1, |log| log.recover()).expect("it may");
    assert!(voters(&recovered) == [1].into() && recovered.log != status.log, "{recovered:?}");
    let position = all.end(&waiting).expect("it is committed");

    // It is the new log after a crash, too, and others can join it.
    all.crash(1);
    all.start(1);
    all.open([1, 4], |log| log);
    let log = all.log(4);
    assert_eq!(all.on(4, async move { log.latest().await }), Ok(position));
    assert_eq!(all.status(4).log, recovered.log);
    assert_eq!(
        voters(&ask(&mut all, 3, 4, |log| log.members([1, 4].map(id))).expect("they vote")),
        [1, 4].into()
    );

    let mesh = all.node(4);
    all.on(
        4,
        async move { mesh.guard("orders", Guard::new([Right::Host]).by(id(1))).await.expect("a name") },
    );
    assert_eq!(*ask(&mut all, 3, 4, |log| log.status()).expect_err("it may not").cause(), Cause::NotAllowed);
}

#[test]
fn a_new_leader_knows_how_long_a_member_has_lagged() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let elect = |all: &mut Machines, host: u32| {
        let log = all.log(host);
        all.on(host, async move { log.elect(id(host)).await.expect("it leads") });
    };
    elect(&mut all, 0);
    write(&mut all, 0, 1);
    all.crash(2);
    let since = all.world.now();
    write(&mut all, 0, 5);
    elect(&mut all, 1);
    all.start(2);
    all.open([2], |log| log);
    let lag = |all: &mut Machines| {
        all.status(1).members.iter().find(|it| it.node == id(2)).and_then(|it| it.lag_time)
    };
    while lag(&mut all).is_none() {
        all.run_for(MS / 10);
    }
    let (said, real) = (lag(&mut all).expect("it has answered"), all.world.now() - since);
    assert!(said.abs_diff(real) < 500 * MS, "{said:?} for {real:?}");
}

#[test]
fn logs_that_miss_a_member_cost_no_more_than_one() {
    let polls = [1, 20].map(|count| {
        let mut all = Machines::new(&[""; 3]);
        let mut opened = Vec::new();
        for (n, host) in (0..count).flat_map(|n| [(n, 0), (n, 1), (n, 2)]) {
            let log = all.node(host).log(&format!("log-{n}")).voters([0, 1, 2].map(id));
            opened.push(all.begin(host, async { log.open().await.expect("it opens") }));
        }
        let _logs: Vec<_> = opened.iter().map(|log| all.end(log)).collect();
        all.crash(2);
        all.run_for(secs(60));
        let before = all.world.stats().polls;
        all.run_for(secs(10));
        all.world.stats().polls - before
    });
    // One poll in a second for each log on each node would be 380 more.
    assert!(polls[0] > 0 && polls[1] < polls[0] + 300, "{polls:?}");
}

#[test]
fn a_leader_with_a_slow_disk_does_not_collect_what_the_others_have_committed() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    all.append(0);
    all.world.disk(0, "node/net-logs/orders").worsen(0, &DiskFault::Slow(300 * MS));
    let log = all.log(1);
    all.on(1, async move {
        for _ in 0..30 {
            log.append(vec![7; 600_000]).expect("room").await.expect("it is committed");
        }
    });
    // All that it lacks on its disk is in its memory.
    let status = all.status(0);
    let lag = status.members.iter().find(|it| it.node == id(0)).and_then(|it| it.lag);
    assert!(status.leader == Some(id(0)) && lag <= Some(12), "{lag:?}");
}

/// So many voters, of which machine 0 leads, and so many machines in all.
fn led_by_the_first(voters: u32, machines: usize) -> Machines {
    let mut all = Machines::new(&vec![""; machines]);
    all.open(0..voters, |log| log.voters((0..voters).map(id)));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    (0..voters).for_each(|host| _ = all.append(host));
    all
}

#[test]
fn a_voter_that_waits_for_its_successor_gets_its_vote_back_when_it_has_lost_its_copy() {
    let mut all = led_by_the_first(3, 4);
    let log = all.log(0);
    let changed = all.begin(0, async move { log.members([0, 1, 3].map(id)).await });
    all.run_for(secs(1));
    for host in [2, 1] {
        all.crash(host);
        let mut disk = all.world.disk(host, "node/net-logs/orders").hold();
        let Ok(Stored::Names(names)) = disk.run(StoreOp::List) else { panic!("it has names") };
        for file in names {
            disk.run(StoreOp::Remove { file }).expect("it is there");
        }
        all.start(host);
        all.open([host], |log| log);
        assert_eq!(voters(&write(&mut all, host, 1)), [0, 1, 2].into());
    }
    all.open([3], |log| log);
    all.end(&changed).expect("they vote");
    assert_eq!(voters(&all.status(0)), [0, 1, 3].into());
}

#[test]
fn a_leader_whose_majority_needs_a_disk_that_hangs_makes_way() {
    let mut all = led_by_the_first(5, 5);
    // Unlike a cut link, this leaves no way through a relay.
    let (mesh, guard) = (all.node(0), (0..3).map(id).fold(Guard::new([Right::Host]), Guard::by));
    all.on(0, async move { mesh.guard("orders", guard).await.expect("a name") });
    let status = write(&mut all, 0, 5);
    assert_eq!((status.leader, status.members.iter().filter(|it| it.is_heard).count()), (Some(id(0)), 3));
    all.world.disk(2, "node/net-logs/orders").worsen(0, &DiskFault::Slow(secs(600)));
    assert_eq!(write(&mut all, 1, 5).leader, Some(id(1)));
}

#[test]
fn a_voter_with_a_slow_disk_is_elected_under_load() {
    let mut all = led_by_the_first(3, 3);
    all.world.disk(2, "node/net-logs/orders").worsen(0, &DiskFault::Slow(300 * MS));
    let (writer, log) = (all.log(0), all.log(0));
    let _load = all.begin(0, async move {
        while writer.append("one").expect("room").await.is_ok() {
            rt::sleep(20 * MS).await;
        }
    });
    all.run_for(secs(3));
    let elected = all.on(0, async move { rt::timeout(secs(30), log.elect(id(2))).await });
    assert!(matches!(elected, Ok(Ok(()))));
    assert_eq!(write(&mut all, 1, 1).leader, Some(id(2)));
}

/// Its window is full of records, and nothing tells it what was lost.
#[test]
fn a_leader_that_hears_nobody_is_replaced_though_its_first_complaints_are_lost() {
    let mut all = Machines::apart(&[""; 3], |_, _| 20 * MS);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    let log = all.log(0);
    all.begin(0, async move {
        while log.append(vec![7; 10_000]).is_ok() {
            rt::sleep(20 * MS).await;
        }
    });
    all.run_for(secs(2));
    (1..3).for_each(|from| all.world.link(from, 0).config.cut = true);
    for cut in [false, true, false] {
        (1..3).for_each(|to| all.world.link(0, to).config.cut = cut);
        all.run_for(secs(1));
    }
    assert!([1, 2].map(|host| Some(id(host))).contains(&all.status(1).leader));
}

/// The leader does not reach 3, the disk of 2 hangs, and 4 is still listed though it has lost its copy. 1 reaches all.
#[test]
fn the_lead_goes_to_a_voter_that_reaches_a_majority_without_an_empty_one() {
    const FOLDER: &str = "node/net-logs/orders";
    let mut all = Machines::new(&[""; 5]);
    all.tune = |mesh| mesh.relay(false);
    (0..5).rev().for_each(|host| all.crash(host));
    (0..5).for_each(|host| all.start(host));
    all.open(0..5, |log| log.voters((0..5).map(id)));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    all.world.partition(&[0], &[3], true);
    all.world.disk(2, FOLDER).stall();
    assert_eq!(write(&mut all, 0, 5).leader, Some(id(0)));
    all.crash(4);
    let disk = all.world.disk(4, FOLDER);
    let Ok(Stored::Names(files)) = disk.hold().run(StoreOp::List) else { panic!("a folder") };
    files.into_iter().for_each(|file| _ = disk.hold().run(StoreOp::Remove { file }));
    all.start(4);
    all.open([4], |log| log.existing());
    assert_eq!(write(&mut all, 1, 1).leader, Some(id(1)));
}

/// All three voters run, have their copies and hear each other.
#[test]
fn a_log_that_only_full_disks_keep_from_electing_is_not_recovered() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    crate::holes::elect(&mut all, 0);
    for host in [0, 1] {
        all.world.schedule_fault(Fault::new(secs(0), secs(30), What::Disk(host, DiskFault::Full)));
    }
    all.run_for(MS);
    let log = all.log(0);
    let receipt = all.begin(0, async move { log.append(vec![1; 200 << 10]).expect("room").await });
    all.run_for(secs(5));
    assert_eq!(all.status(2).leader, None);
    let why = ask(&mut all, 3, 2, |log| log.recover()).expect_err("it is refused").to_string();
    assert!(why.contains("a majority of the voters is there"), "{why}");
    let position = all.end(&receipt).expect("it is committed when there is room");
    assert!(all.append(2) > position);
}

#[test]
fn a_learner_that_has_lost_its_place_hears_that_its_leader_has_resigned() {
    let mut all = Machines::new(&[""; 17]);
    all.open(0..16, |log| log.voters([0, 1, 2].map(id)));
    (0..16).for_each(|host| _ = all.log(host));
    all.open([16], |log| log.voters([0, 1, 2].map(id)));
    all.run_for(secs(3));
    crate::holes::elect(&mut all, 0);
    let log = all.log(0);
    all.on(0, async move { log.members([0, 1, 16].map(id)).await }).expect("they vote");
    all.run_for(secs(3));
    assert_eq!((2..16).filter(|host| !all.status(*host).is_following).count(), 1);
    [1, 16].into_iter().for_each(|host| all.crash(host));
    all.run_for(secs(5));
    assert_eq!(Vec::from_iter((2..16).filter(|host| all.status(*host).leader.is_some())), [0; 0]);
}
