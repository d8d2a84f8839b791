//! Replicated logs whatever breaks, which is the scenario `replicas`; and a great many of them.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use net_proto::log::Sizes;
use net_proto::replica::{Opening, Replicated, Voters};
use net_proto::time::Instant;
use net_sdk::{EntityId, Mesh, rt};
use net_sim::disk::Disk;
use net_sim::plan::{DiskFault, What};
use net_sim::{Failure, Fault, Plan, Topology, WorldConfig, check, ensure, marks, scenario};

fn live(plan: &Plan) -> Result<(), Failure> {
    scenario::named("replicas").expect("a scenario of this name")(plan).map(drop)
}

#[test]
fn each_record_is_there_once_whatever_breaks() {
    check::once_each("each_record_is_there_once_whatever_breaks", 8, |sim| {
        sim.require(scenario::REQUIRED_OF_REPLICAS);
        let plan = sim.plan(&scenario::swarm("replicas", 4, sim.time(Duration::from_secs(20))));
        // Few seeds draw this by themselves.
        let lost = What::Disk((sim.seed() % 4) as u32, DiskFault::Lost(1_000_000));
        live(&plan.with(Fault::new(Duration::from_secs(3), Duration::from_millis(700), lost)))
    });
}

/// Every fifth seed begins with one of ten trials. In the last one, the first packet under the keys of two voters is overtaken by
/// those under their next keys.
#[test]
fn a_leader_that_fails_is_replaced_and_a_busy_machine_causes_no_election() {
    for seed in (4..50).step_by(5).chain([41_744]) {
        let plan = Plan::quiet("replicas", seed, 4, Duration::ZERO);
        live(&plan).unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
    }
}

/// In the first seed a follower hangs up on the leader, in the second one a voter dies. Both end with a recovery.
#[test]
fn a_follower_deposes_nobody_and_a_dead_voter_is_replaced() {
    for seed in [23, 128] {
        let plan = Plan::quiet("replicas", seed, 4, Duration::ZERO);
        live(&plan).unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
    }
    assert!(marks::take().marks.get("a copy is recovered").is_some_and(|(hits, _)| *hits >= 2));
}

/// In the last seed a leader hears nothing while its lanes are full.
#[test]
fn a_far_leader_and_a_full_voter_make_way() {
    for seed in [35, 15, 79] {
        let plan = Plan::quiet("replicas", seed, 4, Duration::ZERO);
        live(&plan).unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
    }
}

/// In the other two seeds the leader stands still amid a write.
#[test]
fn wishes_that_were_given_up_undo_nothing_and_a_busy_leader_stays() {
    for seed in [11, 84, 164] {
        let plan = Plan::quiet("replicas", seed, 4, Duration::ZERO);
        live(&plan).unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
    }
}

/// Which seed meets a moment changes with any timing, so it lives these until one meets all.
fn live_until(seeds: impl Iterator<Item = u64>, moments: &[&str]) {
    let meets_all = |seed| {
        live(&Plan::quiet("replicas", seed, 4, Duration::ZERO)).unwrap_or_else(|failure| panic!("{failure}"));
        let reached = marks::take().marks;
        moments.iter().all(|mark| reached.get(*mark).is_some_and(|(hits, _)| *hits > 0))
    };
    assert!(seeds.take(16).any(meets_all), "never reached in one run: {moments:?}");
}

#[test]
fn a_member_that_closes_its_log_does_not_refuse_a_record_that_it_has_passed_on() {
    live_until((141..).step_by(100), &["a call has failed, and its record is in the log"]);
}

#[test]
fn leaders_are_cut_off_in_turn_and_a_backup_is_restored() {
    let plan = r#"net-sim plan 1
scenario replicas
seed 71
nodes 4
time 9s
at 2s on mark "a leader, called 0, has committed" 1 cut 0<->1-3 for 2s
at 2s on mark "a leader, called 0, is elected" 2 cut 0<->1-3 for 2s
at 8s disk 1 lost 100% for 100ms"#;
    live(&plan.parse().expect("a plan")).unwrap_or_else(|failure| panic!("{failure}"));
    let reached = marks::take().marks;
    for mark in
        ["a leader, called 0, is elected", "a backup is restored", "the preferred voter has got the lead"]
    {
        assert!(reached.get(mark).is_some_and(|(hits, _)| *hits > 0), "never reached: {mark}");
    }
}

/// In the second seed one member keeps everything, and all append through each other.
#[test]
fn a_partition_founds_one_log_and_an_archive_shows_only_what_is_committed() {
    let away = "net-sim plan 1\nscenario replicas\nseed 47\nnodes 4\ntime 6s\nat 1s cut 1<->0,2,3 for 4s";
    for plan in [Plan::quiet("replicas", 43, 4, Duration::ZERO), away.parse().expect("a plan")] {
        live(&plan).unwrap_or_else(|failure| panic!("seed {}: {failure}", plan.seed));
    }
}

/// Its disk is slow, so it is back well before it knows which jobs are done.
#[test]
fn the_bus_and_the_workers_go_on_while_the_lender_is_cut_off() {
    let plan = r#"net-sim plan 1
scenario replicas
seed 145
nodes 4
time 10s
at 1s on mark "a member, called 0, hands out the jobs" 1 cut 1-3<->0 for 7s
at 1s on mark "a member, called 0, hands out the jobs" 1 disk 0 slow 300ms for 9s"#;
    live(&plan.parse().expect("a plan")).unwrap_or_else(|failure| panic!("{failure}"));
    let reached = marks::take().marks;
    for mark in [
        "a bus has its events in a replicated log",
        "a job from a replicated log is done",
        "a member reads a dead letter",
        "a member is back that was cut off for too long to serve",
    ] {
        assert!(reached.get(mark).is_some_and(|(hits, _)| *hits > 0), "never reached: {mark}");
    }
}

#[test]
fn a_lender_that_was_away_can_serve_alone() {
    let moments = [
        "a member that was away serves alone",
        "a poll waits for what its bus has flushed at another member",
    ];
    live_until((168..).step_by(400), &moments);
}

#[test]
fn a_leader_that_was_suspended_does_not_blame_its_disk() {
    let (me, begin, second) = (EntityId([1; 32]), Instant::ZERO, Duration::from_secs(1));
    let mut copy = Replicated::new(me, Opening::Join(Voters::These(vec![me])), Sizes::default(), 7);
    let mut disk = Disk::new(1, 1).hold();
    copy.handle_shown(begin, [].into());
    // Until it leads. Its first record is never written.
    while copy.status().leader.is_none() {
        match copy.poll_store() {
            Some((ticket, op)) => copy.handle_stored(begin, ticket, disk.run(op)),
            None => copy.handle_timeout(begin),
        }
    }
    let mut now = begin + 10 * second;
    copy.handle_timeout(now);
    assert_eq!(copy.status().leader, Some(me), "neither it nor its disk ran for ten seconds");
    while copy.status().leader.is_some() {
        now = copy.poll_timeout().expect("it watches the disk");
        assert!(now <= begin + 11 * second, "now the disk does hang");
        copy.handle_timeout(now);
    }
}

/// How many records a node has appended, and how many logs it led at first.
#[derive(Default)]
struct Counts {
    done: AtomicUsize,
    led: AtomicUsize,
}

/// Opens a log, and appends a record each time that the test goes on.
async fn keep(mesh: Mesh, name: usize, turn: Arc<AtomicUsize>, counts: Arc<Counts>) {
    let log = mesh.log(&format!("log {name}")).open().await.expect("it opens");
    counts.led.fetch_add(usize::from(log.status().leader == Some(mesh.id())), Relaxed);
    for mine in 0..2 {
        while turn.load(Relaxed) < mine {
            rt::sleep(Duration::from_secs(1)).await;
        }
        log.append("a record").expect("room").await.expect("it is committed");
        counts.done.fetch_add(1, Relaxed);
    }
    pending().await
}

#[test]
fn three_nodes_keep_a_thousand_logs_and_two_go_on_with_them() {
    const LOGS: usize = 1_000;
    let secs = Duration::from_secs;
    check::once_each("three_nodes_keep_a_thousand_logs_and_two_go_on_with_them", 1, |sim| {
        let config = WorldConfig { invariants_every: 64, ..sim.config() };
        let (mut fleet, turn) = (sim.fleet_with(Topology::Full(3), config), Arc::<AtomicUsize>::default());
        let its = turn.clone();
        fleet.spawn_all(move |seat| {
            let (counts, turn) = (Arc::<Counts>::default(), its.clone());
            let node = seat.mesh_builder().dir("node").join(&seat.invite(0));
            (counts.clone(), async move {
                let mesh = node.start().await.expect("the node starts");
                (0..LOGS)
                    .for_each(|name| _ = rt::spawn(keep(mesh.clone(), name, turn.clone(), counts.clone())));
            })
        });
        fleet.run_for(secs(1))?;
        fleet.eventually(secs(60), "all are open", |view| view.all(|it| it.done.load(Relaxed) == LOGS))?;
        fleet.run_for(secs(5))?;
        let before = fleet.world().link_stats().offered;
        fleet.run_for(secs(5))?;
        let sent = fleet.world().link_stats().offered - before;
        // Three pairs, of which each asks and answers nine times a second.
        ensure(fleet.world(), sent < 400, || format!("{sent} datagrams in 5 s of rest"))?;
        let busiest = fleet
            .view(|view| view.running().max_by_key(|(_, it)| it.led.load(Relaxed)).map(|(node, _)| node));
        fleet.world().crash_host(busiest.expect("there are three"));
        turn.store(1, Relaxed);
        fleet.eventually(secs(10), "two go on", |view| {
            view.running().all(|(_, it)| it.done.load(Relaxed) == 2 * LOGS)
        })?;
        Ok(())
    });
}
