//! Who publishes, who reads and who may, whatever happens meanwhile: the scenario `channels`.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_proto::identity::Identity;
use net_sdk::channel::{ChannelError, Item};
use net_sdk::{Invite, Mesh, pred, rt};
use net_sim::{LinkConfig, Sim, World, check, ensure, scenario};

use crate::common::{MS, secs};

#[test]
fn readers_get_each_event_once_or_hear_that_it_is_lost() {
    check::once_each("readers_get_each_event_once_or_hear_that_it_is_lost", 3, |s: Sim| {
        let live = scenario::named("channels").expect("a scenario of this name");
        live(&s.plan(&scenario::swarm("channels", 5, secs(10)))).map(drop)
    });
}

/// What has happened in a run.
const CONNECTED: u32 = 1;
const CUT: u32 = 2;
const SUBSCRIBED: u32 = 3;
const HEALED: u32 = 4;
const CLOSED: u32 = 5;

async fn reached(stage: &AtomicU32, this: u32) {
    while stage.load(Ordering::Relaxed) < this {
        rt::sleep(MS).await;
    }
}

/// One of two publishers lets the reader in at once. The question to the other one is lost at first, and that one publishes meanwhile.
/// If it `closes` its channel, the reader looks only after that.
fn one_answer_is_late(name: &str, closes: bool) {
    check(name, 3, move |s| {
        let mut world = World::new(s.config().link(LinkConfig::default()));
        let (invite, stage) = (Arc::<Mutex<Option<Invite>>>::default(), Arc::<AtomicU32>::default());
        let (got, put) = (Arc::<Mutex<Vec<u64>>>::default(), invite.clone());
        world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().start().await.unwrap();
                let _plant = mesh.channel("plant/1").open().await.unwrap();
                *put.lock().unwrap() = Some(mesh.invite());
                std::future::pending::<()>().await;
            })
        });
        world.run_for(secs(1))?;
        let invite = invite.lock().unwrap().take().expect("the first one started");
        let second = Identity::from_seed(&[3; 32]);
        let (id, joins, happened) = (second.id(), invite.clone(), stage.clone());
        let publisher = world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().identity(second).join(&joins).start().await.unwrap();
                let plant = mesh.channel("plant/2").open().await.unwrap();
                reached(&happened, SUBSCRIBED).await;
                plant.publish_many("plant/2", 1..=3).unwrap();
                reached(&happened, HEALED).await;
                plant.publish("plant/2", &4).unwrap();
                if closes {
                    plant.flush().await.unwrap();
                    drop(plant);
                    rt::sleep(secs(3)).await;
                    happened.store(CLOSED, Ordering::Relaxed);
                }
                std::future::pending::<()>().await;
            })
        });
        let (happened, tells) = (stage.clone(), got.clone());
        let reader = world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().join(&invite).start().await.unwrap();
                while mesh.find_nodes(pred!(chan)).len() < 2 {
                    rt::sleep(100 * MS).await;
                }
                let _peer = mesh.connect(id).await.unwrap();
                happened.store(CONNECTED, Ordering::Relaxed);
                reached(&happened, CUT).await;
                let mut items = mesh.subscribe("plant/*").await.unwrap();
                happened.store(SUBSCRIBED, Ordering::Relaxed);
                reached(&happened, if closes { CLOSED } else { SUBSCRIBED }).await;
                while let Some(item) = items.next().await {
                    match item {
                        Item::Event(event) => tells.lock().unwrap().push(event.json().unwrap()),
                        Item::Lost { from, to, .. } if closes && to.minor < 4 => {
                            tells.lock().unwrap().extend(from.minor + 1..=to.minor);
                        }
                        _ => {}
                    }
                }
            })
        });
        let is = |this| stage.load(Ordering::Relaxed) == this;
        world.eventually(secs(60), "the reader is connected to both", |_| is(CONNECTED))?;
        world.partition(&[publisher], &[reader], true);
        stage.store(CUT, Ordering::Relaxed);
        world.eventually(secs(60), "it subscribed", |_| is(SUBSCRIBED))?;
        world.run_for(500 * MS)?;
        world.partition(&[publisher], &[reader], false);
        world.run_for(secs(5))?;
        stage.store(HEALED, Ordering::Relaxed);
        world.eventually(secs(60), "the last event comes", |_| got.lock().unwrap().contains(&4))?;
        let got = got.lock().unwrap().clone();
        ensure(&world, got == [1, 2, 3, 4], || format!("of four events came {got:?}"))
    });
}

#[test]
fn what_is_published_once_a_subscription_stands_comes_from_all() {
    one_answer_is_late("what_is_published_once_a_subscription_stands_comes_from_all", false);
}

#[test]
fn what_was_flushed_behind_a_late_answer_is_read_after_its_channel_is_closed() {
    one_answer_is_late("what_was_flushed_behind_a_late_answer_is_read_after_its_channel_is_closed", true);
}

/// Its machine loses power while somebody works.
#[test]
fn a_worker_hears_in_time_that_nobody_knows_whether_its_job_is_done() {
    check("a_worker_hears_in_time_that_nobody_knows_whether_its_job_is_done", 3, |s| {
        let mut world = World::new(s.config().link(LinkConfig::default()));
        let (invite, stage) = (Arc::<Mutex<Option<Invite>>>::default(), Arc::<AtomicU32>::default());
        let put = invite.clone();
        let publisher = world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().start().await.unwrap();
                let jobs = mesh.channel("jobs/*").open().await.unwrap();
                jobs.publish("jobs/1", &1).unwrap();
                *put.lock().unwrap() = Some(mesh.invite());
                std::future::pending::<()>().await;
            })
        });
        world.run_for(secs(1))?;
        let invite = invite.lock().unwrap().take().expect("it started");
        let (happened, said) = (stage.clone(), Arc::<Mutex<Option<_>>>::default());
        let tells = said.clone();
        world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().join(&invite).start().await.unwrap();
                let mut jobs = mesh.subscribe("jobs/*").group("workers").await.unwrap();
                let job = jobs.next().await.unwrap();
                happened.store(CONNECTED, Ordering::Relaxed);
                reached(&happened, CUT).await;
                let began = rt::now();
                let done = job.done().await;
                *tells.lock().unwrap() = Some((done, rt::now().since(began)));
            })
        });
        world.eventually(secs(60), "it has a job", |_| stage.load(Ordering::Relaxed) == CONNECTED)?;
        world.crash_host(publisher);
        stage.store(CUT, Ordering::Relaxed);
        world.eventually(secs(60), "an answer", |_| said.lock().unwrap().is_some())?;
        let said = said.lock().unwrap().take();
        let is_right =
            matches!(&said, Some((Err(ChannelError::Unreachable { .. }), after)) if *after < secs(11));
        ensure(&world, is_right, || format!("{said:?}"))
    });
}

/// It had several from there, and each would be asked for.
#[test]
fn jobs_of_a_dead_publisher_do_not_hold_up_those_of_others() {
    check("jobs_of_a_dead_publisher_do_not_hold_up_those_of_others", 3, |s| {
        let mut world = World::new(s.config().link(LinkConfig::default()));
        let (invite, stage) = (Arc::<Mutex<Option<Invite>>>::default(), Arc::<AtomicU32>::default());
        let (put, happened) = (invite.clone(), stage.clone());
        world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().start().await.unwrap();
                let jobs = mesh.channel("jobs/2").open().await.unwrap();
                *put.lock().unwrap() = Some(mesh.invite());
                reached(&happened, CUT).await;
                jobs.publish("jobs/2", &2).unwrap();
                std::future::pending::<()>().await;
            })
        });
        world.run_for(secs(1))?;
        let invite = invite.lock().unwrap().take().expect("the first one started");
        let joins = invite.clone();
        let dies = world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().join(&joins).start().await.unwrap();
                let jobs = mesh.channel("jobs/1").open().await.unwrap();
                jobs.publish_many("jobs/1", [1; 6]).unwrap();
                std::future::pending::<()>().await;
            })
        });
        let (happened, took) = (stage.clone(), Arc::<Mutex<Option<Duration>>>::default());
        let tells = took.clone();
        world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().join(&invite).start().await.unwrap();
                let mut jobs = mesh.subscribe("jobs/*").group("workers").prefetch(6).await.unwrap();
                let _first = jobs.next().await.unwrap();
                happened.store(CONNECTED, Ordering::Relaxed);
                reached(&happened, CUT).await;
                rt::sleep(secs(25)).await;
                let began = rt::now();
                while jobs.next().await.unwrap().json::<u32>().unwrap() != 2 {}
                *tells.lock().unwrap() = Some(rt::now().since(began));
            })
        });
        world.eventually(secs(60), "it has a job", |_| stage.load(Ordering::Relaxed) == CONNECTED)?;
        world.crash_host(dies);
        stage.store(CUT, Ordering::Relaxed);
        world.eventually(secs(200), "a job of the other one", |_| took.lock().unwrap().is_some())?;
        let took = took.lock().unwrap().take();
        ensure(&world, took < Some(secs(20)), || format!("it came after {took:?}"))
    });
}

/// Has two jobs in its first life, and opens the channel a while after each start.
async fn publishes(life: u32, opens: Duration, put: Arc<Mutex<Option<Invite>>>) {
    let mesh = Mesh::builder().bind("0.0.0.0:777").dir("node").start().await.unwrap();
    rt::sleep(opens).await;
    let jobs = mesh.channel("jobs/*").durable().open().await.unwrap();
    if life == 1 {
        jobs.publish_many("jobs/1", 1..=2).unwrap();
        jobs.stored().await.unwrap();
    }
    *put.lock().unwrap() = Some(mesh.invite());
    std::future::pending::<()>().await;
}

/// Its publisher loses power meanwhile, and has the channel again just after the job is done.
#[test]
fn a_worker_goes_on_while_its_publisher_starts_again() {
    check("a_worker_goes_on_while_its_publisher_starts_again", 3, |s| {
        let mut world = World::new(s.config().link(LinkConfig::default()));
        let (invite, stage) = (Arc::<Mutex<Option<Invite>>>::default(), Arc::<AtomicU32>::default());
        let (put, again) = (invite.clone(), invite.clone());
        let publisher = world.spawn_task(move |runtime| rt::enter(runtime, publishes(1, MS, put)));
        world.eventually(secs(60), "it has jobs", |_| invite.lock().unwrap().is_some())?;
        let invite = invite.lock().unwrap().take().expect("it started");
        let (happened, said) = (stage.clone(), Arc::<Mutex<Vec<_>>>::default());
        let tells = said.clone();
        world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().join(&invite).start().await.unwrap();
                let mut jobs = mesh.subscribe("jobs/*").group("workers").await.unwrap();
                let job = jobs.next().await.unwrap();
                happened.store(CONNECTED, Ordering::Relaxed);
                reached(&happened, HEALED).await;
                let first = (job.json::<u32>().unwrap(), job.attempt(), job.done().await);
                tells.lock().unwrap().push(first);
                let job = jobs.next().await.unwrap();
                let second = (job.json::<u32>().unwrap(), job.attempt(), job.done().await);
                tells.lock().unwrap().push(second);
            })
        });
        world.eventually(secs(60), "it has a job", |_| stage.load(Ordering::Relaxed) == CONNECTED)?;
        // Its publisher has noted that.
        world.run_for(secs(3))?;
        world.crash_host(publisher);
        world.start_task(publisher, move |runtime| rt::enter(runtime, publishes(2, secs(43), again)));
        world.run_for(secs(40))?;
        stage.store(HEALED, Ordering::Relaxed);
        world.eventually(secs(60), "both are done", |_| said.lock().unwrap().len() == 2)?;
        let said = said.lock().unwrap().clone();
        ensure(&world, said == [(1, 1, Ok(())), (2, 1, Ok(()))], || format!("{said:?}"))
    });
}
