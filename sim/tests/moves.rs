//! A counter goes round three machines, while a fourth one publishes, listens and calls, and knows what has to come out.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_sdk::call::Ran;
use net_sdk::daemon::{DaemonError, Failure, Health, Hosted, Progress};
use net_sdk::{EntityId, Identity, Mesh, rt};
use net_sim::keyed::mix;
use net_sim::{LinkConfig, Sim, World, check, ensure};

use crate::common::counter::{self, Total};
use crate::common::script::{node, on};
use crate::common::secs;

const HOSTS: [u32; 3] = [1, 2, 3];

const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn id(place: u32) -> EntityId {
    Identity::from_seed(&[place as u8; 32]).id()
}

/// What was seen of calls and moves.
#[derive(Default)]
struct Moves {
    is_durable: bool,
    /// The last answer, how many there were, and calls that failed: those that may have run, and all.
    answer: u64,
    answers: u64,
    unsure: u64,
    failed: Vec<String>,
    /// Who has last come so far in a move, and to whom.
    reached: BTreeMap<Progress, (u32, u32)>,
    moves: u64,
    cancelled: u64,
    /// A move has lost the daemon: whether its source had the image then.
    lost: Option<bool>,
    /// The source then forces it back.
    forces: bool,
}

type Board = counter::Board<Moves>;

impl Board {
    /// Starts all four machines.
    fn begin(world: &mut World, is_durable: bool) -> Result<Self, net_sim::Failure> {
        let board = Self::default();
        board.get().own.is_durable = is_durable;
        world.spawn_task(|runtime| rt::enter(runtime, board.clone().reference()));
        world.run_for(secs(1))?;
        for place in HOSTS {
            assert_eq!(world.host(), place);
            board.start(world, place);
        }
        Ok(board)
    }

    fn start(&self, world: &mut World, place: u32) {
        world.start_task(place, |runtime| rt::enter(runtime, self.clone().host(place)));
    }

    async fn reference(self) {
        let is_durable = self.get().own.is_durable;
        let mesh = self.publish_and_listen(millis(23), is_durable).await;
        self.call(mesh).await;
    }

    /// By its id and by its name in turn.
    async fn call(self, mesh: Mesh) {
        while self.get().own.moves == 0 {
            rt::sleep(millis(10)).await;
        }
        let daemon = mesh.daemon(self.get().daemon.unwrap());
        for turn in 0.. {
            let answer: Result<Total, DaemonError> = match turn % 2 {
                0 => daemon.call(&()).await,
                _ => mesh.call("total", &()).await.map_err(Into::into),
            };
            {
                let mut truth = self.get();
                match answer {
                    Ok(Total { calls: answer, .. }) => {
                        truth.own.answers += 1;
                        let possible = truth.own.answers..=truth.own.answers + truth.own.unsure;
                        assert!(
                            answer > truth.own.answer && possible.contains(&answer),
                            "{answer}, not {possible:?}"
                        );
                        truth.own.answer = answer;
                    }
                    Err(why) => {
                        truth.own.unsure +=
                            u64::from(matches!(&why, DaemonError::Call(it) if it.ran() != Ran::No));
                        truth.own.failed.push(why.to_string());
                    }
                }
            }
            rt::sleep(millis(17)).await;
        }
    }

    /// A machine, each time that it has power: it passes the daemon on soon after it has got it.
    async fn host(self, place: u32) {
        let invite = self.get().invite.clone().unwrap();
        let mesh = Mesh::builder().seed([place as u8; 32]).dir("node").join(&invite).start().await.unwrap();
        let host = mesh.hosts::<Total>().await.unwrap();
        let mut own: Option<Hosted> = None;
        let is_durable = self.get().own.is_durable;
        if place == 1 && (is_durable || self.get().daemon.is_none()) {
            let total = mesh.host::<Total>("total").reads("plant/*").publishes("total").serves();
            let total = if is_durable { total.durable() } else { total }.spawn().await.unwrap();
            assert_eq!(*self.get().daemon.get_or_insert(total.id()), total.id(), "it is born once");
            own = Some(total);
        }
        while !self.get().is_over {
            rt::sleep(millis(150)).await;
            let Some(total) = host.daemons().pop().or_else(|| own.clone().filter(Hosted::is_here)) else {
                continue;
            };
            let to = (place + u32::from(rt::rng()[0] % 2)) % 3 + 1;
            let mut moving = total.move_to(id(to));
            while let Some(progress) = moving.next().await {
                self.get().own.reached.insert(progress, (place, to));
                if progress >= Progress::Restore && rt::rng()[0] < 24 {
                    moving.cancel();
                }
            }
            match moving.await {
                Ok(()) => self.get().own.moves += 1,
                Err(DaemonError::Move { why: Failure::Lost, .. }) => {
                    self.get().own.lost = Some(total.image().is_ok());
                    if self.get().own.forces {
                        assert_eq!(mesh.daemon(total.id()).force().await, Ok(id(place)));
                    }
                }
                Err(DaemonError::Move { why, .. }) => {
                    assert!(total.is_here(), "it runs on");
                    self.get().own.cancelled += u64::from(why == Failure::Cancelled);
                }
                Err(why) => panic!("{why}"),
            }
        }
        pending().await
    }

    /// Runs until the next move has come so far. Answers its source and its target.
    fn until(&self, world: &mut World, progress: Progress) -> Result<(u32, u32), net_sim::Failure> {
        self.get().own.reached.clear();
        world.eventually(secs(120), "the next move", |_| self.get().own.reached.contains_key(&progress))?;
        Ok(self.get().own.reached[&progress])
    }

    /// The daemon answers again, has counted each event once, and each total was heard once.
    fn end(&self, world: &mut World) -> Result<(), net_sim::Failure> {
        self.get().is_over = true;
        let answers = self.get().own.answers;
        let published = self.get().published;
        world.eventually(secs(60), "all totals", |_| {
            let truth = self.get();
            truth.heard.len() as u64 >= published && truth.own.answers > answers + 4
        })?;
        world.run_for(secs(3))?;
        let mut heard = self.get().heard.clone();
        // What two hosts said comes in any order.
        heard.sort_unstable();
        let whole: Vec<_> = (1..=published).map(|n| (n, n * (n + 1) / 2)).collect();
        ensure(world, heard == whole, || format!("{} totals, not each of {published} once", heard.len()))
    }
}

#[test]
fn nobody_notices_that_a_daemon_moves() {
    check("nobody_notices_that_a_daemon_moves", 2, |s: Sim| {
        let mut world = s.world();
        let board = Board::begin(&mut world, s.seed().is_multiple_of(2))?;
        world.eventually(secs(60), "twenty moves", |_| board.get().own.moves >= 20)?;
        world.eventually(secs(60), "one that is cancelled", |_| board.get().own.cancelled > 0)?;
        board.end(&mut world)?;
        let truth = board.get();
        ensure(&world, truth.own.failed.is_empty() && truth.own.answers > 40, || {
            format!("{} answers, {:?}", truth.own.answers, truth.own.failed)
        })
    });
}

#[test]
fn a_daemon_that_moves_counts_each_event_once_whatever_its_machines_do() {
    check("a_daemon_that_moves_counts_each_event_once_whatever_its_machines_do", 3, |s: Sim| {
        let mut world = s.world();
        let board = Board::begin(&mut world, true)?;
        let mut draw = s.seed();
        for progress in [Progress::Snapshot, Progress::Restore, Progress::Replay, Progress::Cutover] {
            for fault in 0..4 {
                draw = mix(draw + 1);
                let (source, target) = board.until(&mut world, progress)?;
                world.run_for(Duration::from_micros((draw % 4).pow(3) * (draw >> 8) % 25_000))?;
                let lasting = millis(100 + (draw >> 32) % 3_000);
                let crashed = [vec![source], vec![target], vec![source, target], vec![]][fault].clone();
                let others: Vec<_> = (0..4).filter(|place| *place != target).collect();
                crashed.iter().for_each(|place| world.crash_host(*place));
                world.partition(&[target], &others, crashed.is_empty());
                world.run_for(lasting)?;
                world.partition(&[target], &others, false);
                crashed.iter().for_each(|place| board.start(&mut world, *place));
            }
        }
        board.end(&mut world)
    });
}

/// It could have passed the daemon on before its restart.
#[test]
fn a_volatile_daemon_is_not_taken_by_a_node_that_has_forgotten_it() {
    check("a_volatile_daemon_is_not_taken_by_a_node_that_has_forgotten_it", 1, |s: Sim| {
        let mut world = s.world();
        let board = Board::begin(&mut world, false)?;
        let (_, target) = board.until(&mut world, Progress::Cutover)?;
        world.crash_host(target);
        board.start(&mut world, target);
        world.eventually(secs(60), "the source is told", |_| board.get().own.lost.is_some())?;
        let heard = board.get().heard.len();
        world.run_for(secs(5))?;
        let truth = board.get();
        ensure(&world, truth.own.lost == Some(true) && truth.heard.len() == heard, || {
            "it runs, or its image is gone".into()
        })
    });
}

#[test]
fn a_daemon_whose_target_has_forgotten_it_is_forced_back_and_moves_on() {
    check("a_daemon_whose_target_has_forgotten_it_is_forced_back_and_moves_on", 1, |s: Sim| {
        let mut world = s.world();
        let board = Board::begin(&mut world, false)?;
        board.get().own.forces = true;
        let (_, target) = board.until(&mut world, Progress::Cutover)?;
        world.crash_host(target);
        board.start(&mut world, target);
        world.eventually(secs(60), "the source is told", |_| board.get().own.lost.is_some())?;
        world.eventually(secs(60), "further moves", |_| board.get().own.moves >= 4)?;
        board.end(&mut world)
    });
}

/// A group of two, on whichever of three machines. Each of these notes how many it runs.
#[test]
fn replicas_are_replaced_and_those_too_many_end() {
    check("replicas_are_replaced_and_those_too_many_end", 2, |s: Sim| {
        let mut world = s.world();
        let (board, running) = (Board::default(), Arc::new(Mutex::new([0; 4])));
        let health = Arc::new(Mutex::new(None));
        let ask = |world: &mut World| {
            let (board, health) = (board.clone(), health.clone());
            let asks = async move {
                let mesh = Mesh::builder().dir("node").start().await.unwrap();
                board.get().invite = Some(mesh.invite());
                let group = mesh.host::<Total>("total").serves().replicas(2).await.unwrap();
                let mut now = group.health();
                loop {
                    *health.lock().unwrap() = Some(now);
                    now = group.changed(now).await.unwrap();
                }
            };
            world.start_task(0, |runtime| rt::enter(runtime, asks));
        };
        let start = |world: &mut World, place: u32| {
            let (invite, running) = (board.get().invite.clone().unwrap(), running.clone());
            let hosts = async move {
                let mesh = Mesh::builder().dir("node").join(&invite).start().await.unwrap();
                let host = mesh.hosts::<Total>().await.unwrap();
                loop {
                    running.lock().unwrap()[place as usize] = host.daemons().len();
                    rt::sleep(millis(50)).await;
                }
            };
            world.start_task(place, |runtime| rt::enter(runtime, hosts));
        };
        let runs = || -> Vec<u32> {
            HOSTS.into_iter().filter(|at| running.lock().unwrap()[*at as usize] > 0).collect()
        };
        let until = |world: &mut World, what: &str, count: usize, is: Health| {
            world
                .eventually(secs(120), what, |_| runs().len() == count && *health.lock().unwrap() == Some(is))
        };
        let crash = |world: &mut World, place: u32| {
            world.crash_host(place);
            running.lock().unwrap()[place as usize] = 0;
        };
        (0..4).for_each(|_| _ = world.host());
        ask(&mut world);
        until(&mut world, "no host is there", 0, Health::Dead)?;
        HOSTS.into_iter().for_each(|place| start(&mut world, place));
        until(&mut world, "two run", 2, Health::Healthy)?;
        let cut = runs()[0];
        let others: Vec<_> = (0..4).filter(|place| *place != cut).collect();
        world.partition(&[cut], &others, true);
        until(&mut world, "one that is cut off is replaced", 3, Health::Healthy)?;
        world.partition(&[cut], &others, false);
        until(&mut world, "the youngest ends", 2, Health::Healthy)?;
        let before = runs();
        ensure(&world, before.contains(&cut), || "the oldest has ended".into())?;
        crash(&mut world, 0);
        *health.lock().unwrap() = None;
        ask(&mut world);
        until(&mut world, "it finds them again", 2, Health::Healthy)?;
        ensure(&world, runs() == before, || "others run".into())?;
        before.iter().for_each(|place| crash(&mut world, *place));
        until(&mut world, "one host is left", 1, Health::Degraded(1))?;
        start(&mut world, cut);
        until(&mut world, "another one is back", 2, Health::Healthy)
    });
}

#[test]
fn a_group_goes_on_if_a_host_dies_as_it_is_given_a_replica() {
    check("a_group_goes_on_if_a_host_dies_as_it_is_given_a_replica", 1, |s: Sim| {
        let world = &mut s.world();
        let (here, mesh) = node(world, Mesh::builder())?;
        let (first, dies) = node(world, Mesh::builder().join(&mesh.invite()))?;
        let (second, stays) = node(world, Mesh::builder().join(&mesh.invite()))?;
        let hosts = async move {
            let _host = dies.hosts::<Total>().await.unwrap();
            pending::<()>().await;
        };
        world.start_task(first, |runtime| rt::enter(runtime, hosts));
        world.run_for(secs(10))?;
        let like = mesh.host::<Total>("total");
        let asks = async move {
            let _group = like.replicas(1).await.unwrap();
            pending::<()>().await;
        };
        world.start_task(here, |runtime| rt::enter(runtime, asks));
        // A replica is shown as running where it is born until its move is committed.
        on(world, here, "the commit", async move {
            let mut was_here = false;
            for _ in 0..10_000 {
                let is_here =
                    mesh.daemons_of(mesh.id()).await.unwrap().iter().any(|it| it.going_to.is_none());
                if was_here && !is_here {
                    break;
                }
                was_here = is_here;
                rt::sleep(millis(1)).await;
            }
        })?;
        world.crash_host(first);
        on(world, second, "another host gets one", async move {
            let host = stays.hosts::<Total>().await.unwrap();
            assert_eq!(host.arrival().await.name(), "total");
        })
    });
}

#[test]
fn a_daemon_is_found_by_its_id_from_another_subnet() {
    check("a_daemon_is_found_by_its_id_from_another_subnet", 1, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let placed = |n: u8, subnet: &str| {
            Mesh::builder().identity(Identity::from_seed(&[n; 32])).bind("0.0.0.0:777").subnet(subnet)
        };
        let (_, gateway) = node(world, placed(1, "@eu").subnet("@us"))?;
        let (eu, near) = node(world, placed(2, "@eu").join(&gateway.invite()))?;
        let (us, far) = node(world, placed(3, "@us").join(&gateway.invite()))?;
        let spawning = far.host::<Total>("total").serves();
        let total = on(world, us, "it is spawned", async move { spawning.spawn().await.unwrap() })?;
        world.run_for(secs(10))?;
        let daemon = near.daemon(total.id());
        let answer = on(world, eu, "it is called", async move {
            daemon.call::<Total>(&()).await.map(|total| total.calls)
        })?;
        ensure(world, answer == Ok(1), || format!("{answer:?}"))
    });
}

#[test]
fn an_operator_asks_other_subnets_before_it_forces() {
    check("an_operator_asks_other_subnets_before_it_forces", 1, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let placed = |n: u8, subnet: &str| {
            Mesh::builder().identity(Identity::from_seed(&[n; 32])).bind("0.0.0.0:777").subnet(subnet)
        };
        let (_, gateway) = node(world, placed(1, "@eu").subnet("@us"))?;
        let (eu, near) = node(world, placed(2, "@eu").join(&gateway.invite()))?;
        let (us, far) = node(world, placed(3, "@us").join(&gateway.invite()))?;
        let spawning = far.host::<Total>("total").operator(near.id());
        let total = on(world, us, "it is spawned", async move { spawning.spawn().await.unwrap() })?;
        world.run_for(secs(10))?;
        let (daemon, like) = (near.daemon(total.id()), near.host::<Total>("total"));
        let same = daemon.clone();
        let host = on(world, eu, "it runs already", async move { same.force().await })?;
        ensure(world, host == Ok(far.id()), || format!("{host:?}"))?;
        let _forced = on(world, eu, "it is forced", async move { like.force(&daemon).await.unwrap() })?;
        world.eventually(secs(20), "the old copy ends", |_| !total.is_here()).map(drop)
    });
}
