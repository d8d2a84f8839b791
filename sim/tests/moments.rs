//! Faults that wait for a moment, machines that stand still, tasks that run late.

use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_proto::storage::{Storage, StoreOp, Ticket};
use net_sdk::rt;
use net_sim::plan::{Kind, Moment, What};
use net_sim::traffic::{Flow, Station};
use net_sim::{Fault, Plan, Sim, Swarm, Topology, World, WorldConfig, sometimes};

use crate::common::{MS, secs};

async fn store(disk: &mut dyn Storage, op: StoreOp) -> bool {
    disk.submit(Ticket(1), op);
    poll_fn(|cx| disk.poll_done(cx)).await.1.is_ok()
}

/// Machines that write and sync without end, and count what was done in their first life.
fn writers(seed: u64, fault: Fault) -> (u64, World) {
    let done: Arc<[AtomicU64; 2]> = Arc::default();
    let count = done.clone();
    let mut world = Sim::new(seed).world();
    for _ in 0..2 {
        let host = world.host();
        let (count, boots) = (count.clone(), AtomicU64::new(0));
        let start = move |world: &mut World, host: u32| {
            let (count, boot) = (count.clone(), boots.fetch_add(1, Relaxed));
            world.start_task(host, |runtime| async move {
                let mut disk = runtime.storage("data".as_ref()).unwrap();
                store(&mut *disk, StoreOp::Open { file: "f".into(), exclusive: false }).await;
                while store(&mut *disk, StoreOp::Sync { file: "f".into() }).await {
                    if boot == 0 {
                        count[host as usize].fetch_add(1, Relaxed);
                    }
                    sometimes!("both had their disk");
                }
            });
        };
        start(&mut world, host);
        // It has one before its first operation.
        world.disk(host, "data");
        world.on_restart(host, start);
    }
    world.run_plan(&Plan::quiet("x", seed, 2, secs(3)).with(fault)).unwrap();
    (done[1].load(Relaxed), world)
}

#[test]
fn a_crash_hits_an_operation_that_is_under_way() {
    let crash = Fault::new(Duration::ZERO, secs(1), What::Crash(1));
    for number in [1, 2, 9, 40] {
        // The first operation opens the file. What is under way when the power fails never comes back.
        let (done, world) = writers(1, crash.clone().on(Moment::Disk(number)));
        assert!(done == number.saturating_sub(2), "{done} done before operation {number}");
        assert!(world.is_up(1));
    }
}

#[test]
fn a_crash_waits_for_a_mark_and_a_text_says_so() {
    let fault: Fault = "at 0s on mark \"both had their disk\" 30 crash 1 for 1s".parse().unwrap();
    let (done, world) = writers(2, fault.clone());
    assert!((1..30).contains(&done), "{done}");
    assert_eq!(writers(2, fault).1.trace(), world.trace());
}

/// A moment that does not come hits nobody, and a node without a disk does not wait for one.
#[test]
fn who_has_no_disk_is_hit_at_once() {
    let run = |moment| {
        let mut world = Sim::new(1).world();
        world.spawn_each(2, |_| Station::listener());
        let crash = Fault::once(secs(1), What::Crash(1)).on(moment);
        world.run_plan(&Plan::quiet("x", 1, 2, secs(2)).with(crash)).unwrap();
        world.is_up(1)
    };
    assert!(!run(Moment::Disk(5)));
    assert!(run(Moment::Mark("nobody says this".into(), 1)));
}

#[test]
fn a_node_that_stands_still_says_nothing_and_goes_on_where_it_was() {
    let run = |by_node| {
        let mut world = World::new(WorldConfig { by_node, ..WorldConfig::new(1) });
        let flow = Flow { every: Some(10 * MS), ..Flow::reliable(1, 1, 300, 100) };
        world.spawn_each(2, move |i| Station::sender((i == 0).then_some(flow)));
        let pause = Fault::new(secs(1), 2 * secs(1), What::Pause(1));
        world.schedule(&Plan::quiet("x", 1, 2, secs(9)).with(pause));
        let received = |world: &World| world.app::<Station>(1).unwrap().received();
        world.run_for(1_001 * MS).unwrap();
        let (then, sent) = (received(&world), world.stats_between(1, 0).offered);
        world.run_for(1_900 * MS).unwrap();
        assert_eq!((received(&world), world.stats_between(1, 0).offered), (then, sent));
        world.run_for(5 * secs(1)).unwrap();
        assert_eq!(received(&world), 300);
        world.trace()
    };
    assert_eq!(run(false), run(true));
}

/// What a task that only sleeps sees of its machine: the longest time that a sleep of 5 ms took, and how many took longer.
fn sleeper(late_tasks: u32, pause: Option<Fault>) -> (Duration, u32) {
    let seen: Arc<Mutex<(Duration, u32)>> = Arc::default();
    let mine = seen.clone();
    let mut world = World::new(WorldConfig { late_tasks, ..WorldConfig::new(3) });
    world.spawn_task(|runtime| {
        rt::enter(runtime, async move {
            loop {
                let begin = rt::now();
                rt::sleep(5 * MS).await;
                let took = rt::now().since(begin);
                let mut seen = mine.lock().unwrap();
                *seen = (seen.0.max(took), seen.1 + u32::from(took > 6 * MS));
            }
        })
    });
    pause.into_iter().for_each(|fault| world.schedule_fault(fault));
    world.run_for(secs(10)).unwrap();
    *seen.lock().unwrap()
}

#[test]
fn a_machine_that_is_resumed_goes_on_though_nothing_else_happens() {
    let (mut world, count) = (World::new(WorldConfig::new(3)), Arc::new(AtomicU64::new(0)));
    let mine = count.clone();
    world.spawn_task(|runtime| {
        rt::enter(runtime, async move {
            loop {
                rt::sleep(5 * MS).await;
                mine.fetch_add(1, Relaxed);
            }
        })
    });
    world.run_for(12 * MS).unwrap();
    world.pause(0);
    world.run_for(secs(1)).unwrap();
    let before = count.load(Relaxed);
    world.resume(0);
    world.run_for(secs(1)).unwrap();
    assert!(before <= 2 && count.load(Relaxed) > 100, "{before}, then {count:?}");
}

#[test]
fn tasks_run_late_now_and_then_and_a_machine_may_stand_still() {
    let (longest, late) = sleeper(10_000, None);
    assert!(longest > 20 * MS && longest < 70 * MS && (5..60).contains(&late), "{longest:?}, {late}");
    assert_eq!(sleeper(0, None).1, 0);
    let (longest, late) = sleeper(0, Some(Fault::new(secs(2), 3 * secs(1), What::Pause(0))));
    assert!(late == 1 && longest >= 2_990 * MS && longest < 3_010 * MS, "{longest:?}, {late}");
}

/// What holds for every seed of a swarm that may crash.
#[test]
fn crashes_that_are_allowed_happen_and_half_of_them_aim() {
    let swarm = Swarm::new("x", 4, secs(20)).allow(Kind::CRASH).allow(Kind::PAUSE).aimed_at(&["a mark"]);
    let plans: Vec<Plan> = (0..200).map(|seed| Plan::random(seed, &swarm)).collect();
    let crashes = |plan: &Plan| plan.faults.iter().filter(|f| f.kind() == Kind::Crash).count();
    assert!(plans.iter().all(|plan| crashes(plan) > 0));
    let aims = |of: fn(&Moment) -> bool| {
        plans.iter().flat_map(|plan| &plan.faults).filter(|f| f.on.as_ref().is_some_and(of)).count()
    };
    assert!(aims(|on| matches!(on, Moment::Disk(_))) > 50 && aims(|on| matches!(on, Moment::Mark(..))) > 50);
}

/// Several machines in one fleet stand still, crash and come back, and in the end all is as without it.
#[test]
fn a_fleet_survives_pauses() {
    net_sim::check("a_fleet_survives_pauses", 3, |s| {
        let mut fleet = s.fleet(Topology::Line(3));
        fleet.spawn_all(|seat| {
            let (met, others, builder) =
                (Arc::<AtomicU64>::default(), seat.neighbours(), seat.mesh_builder());
            let count = met.clone();
            let task = async move {
                let mesh = builder.start().await.unwrap();
                for other in others {
                    while mesh.connect(&other).await.is_err() {
                        rt::sleep(100 * MS).await;
                    }
                    count.fetch_add(1, Relaxed);
                }
                std::future::pending::<()>().await;
            };
            (met, task)
        });
        fleet.faults([Kind::CRASH, Kind::PAUSE]);
        fleet.run_for(secs(8))?;
        fleet.heal();
        fleet.eventually(secs(60), "everybody met", |v| v.all(|met| met.load(Relaxed) > 0))
    });
}
