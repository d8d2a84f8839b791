//! Daemons that stay on one machine: when it loses its power again and again, what they cost, and what their host counts.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, Event, Hosted};
use net_sdk::{Invite, Mesh, rt};
use net_sim::plan::DiskFault;
use net_sim::{Sim, World, check, ensure};
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::{is_given_up, secs};

/// Numbers that are published.
const GOAL: u64 = 600;

const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// How many numbers came, and their sum.
#[derive(Default, Serialize, Deserialize)]
struct Total {
    count: u64,
    sum: u64,
}

impl Daemon for Total {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        let event = match event {
            Event::Published(event) => event,
            Event::Left { .. } => return,
            other => panic!("{other:?}"),
        };
        self.count += 1;
        self.sum += event.json::<u64>().expect("a number");
        cx.emit("total", &(self.count, self.sum));
    }
}

type Board<T> = Arc<Mutex<T>>;

/// The machine with the daemon, each time that it has power.
fn start(world: &mut World, place: u32, invite: &Invite) {
    let invite = invite.clone();
    world.start_task(place, |runtime| {
        rt::enter(runtime, async move {
            let mesh = Mesh::builder().dir("node").join(&invite).start().await.unwrap();
            let total = mesh.host::<Total>("total").reads("plant/*").publishes("total").durable();
            let total = total.spawn().await.unwrap();
            panic!("{}", total.ended().await);
        })
    });
}

#[test]
fn a_daemon_counts_each_event_once_whatever_its_machine_does() {
    check("a_daemon_counts_each_event_once_whatever_its_machine_does", 4, |s: Sim| {
        let mut world = s.world();
        let (invite, heard) = (Board::<Option<Invite>>::default(), Board::<Vec<(u64, u64)>>::default());
        let (put, hears) = (invite.clone(), heard.clone());
        world.spawn_task(|runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().start().await.unwrap();
                let plant = mesh.channel("plant/*").open().await.unwrap();
                let mut totals = mesh.subscribe("total").after(Cursor::default()).await.unwrap();
                *put.lock().unwrap() = Some(mesh.invite());
                let publish = rt::spawn(async move {
                    for n in 1..=GOAL {
                        plant.publish("plant/7", &n).unwrap();
                        rt::sleep(millis(n % 7 * 10)).await;
                    }
                    // The channel stays open.
                    std::future::pending::<()>().await;
                });
                while let Some(item) = totals.next().await {
                    match item {
                        Item::Event(event) => hears.lock().unwrap().push(event.json().unwrap()),
                        Item::Lost { .. } => panic!("{item:?}"),
                        _ => {}
                    }
                }
                drop(publish);
            })
        });
        world.run_for(secs(1))?;
        let invite = invite.lock().unwrap().take().expect("it has started");
        let place = world.host();
        for life in 0..6 {
            start(&mut world, place, &invite);
            world.run_for(millis(2_000 + s.seed() % 13 * 61 + life * 37))?;
            world.crash_host(place);
            world.run_for(millis(300))?;
        }
        start(&mut world, place, &invite);
        let count = || heard.lock().unwrap().len() as u64;
        world.eventually(secs(60), "all totals", |_| count() >= GOAL)?;
        world.run_for(secs(1))?;
        let whole: Vec<_> = (1..=GOAL).map(|n| (n, n * (n + 1) / 2)).collect();
        let heard = heard.lock().unwrap();
        ensure(&world, *heard == whole, || format!("{} totals, not {GOAL} in a row", heard.len()))
    });
}

/// Adds what it is told, and answers calls with the sum. It panics at 0.
#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl Daemon for Sum {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        if matches!(event, Event::Called { .. }) {
            return cx.answer(&self.0);
        }
        let more = event.json::<u64>().expect("a number");
        assert!(more > 0, "as planned");
        self.0 += more;
    }
}

/// So many of them on machine 0, `sum/0` first. Each has dealt with one event.
fn sums(all: &mut Machines, count: usize, is_durable: bool) -> Vec<Hosted> {
    let mesh = all.node(0);
    all.on(0, async move {
        let mut sums = Vec::new();
        for number in 0..count {
            let sum = mesh.host::<Sum>(format!("sum/{number}")).serves();
            let sum = if is_durable { sum.durable() } else { sum }.spawn().await.unwrap();
            sum.tell(&1).await.unwrap();
            assert_eq!(mesh.call::<u64>(sum.name(), &()).await, Ok(1));
            sums.push(sum);
        }
        sums
    })
}

#[test]
fn idle_daemons_are_never_woken() {
    let polls = [(1, false), (100, false), (1, true), (100, true)].map(|(count, is_durable)| {
        let mut all = Machines::new(&[""]);
        let _sums = sums(&mut all, count, is_durable);
        all.run_for(secs(120));
        let before = all.world.stats().polls;
        assert!(before > 0, "polls are counted");
        all.run_for(secs(600));
        all.world.stats().polls - before
    });
    assert!(polls[1] <= polls[0] && polls[3] <= polls[2], "polls in ten minutes: {polls:?}");
}

#[test]
fn durable_daemons_share_their_syncs() {
    let [one, many] = [1, 64].map(|count| {
        let mut all = Machines::new(&[""]);
        let sums = sums(&mut all, count, true);
        all.run_for(secs(10));
        all.world.disk(0, "node/net-daemons").worsen(0, &DiskFault::Slow(millis(100)));
        let mesh = all.node(0);
        all.on(0, async move {
            let begin = rt::now();
            let tell = |sum: &Hosted| {
                let (mesh, sum) = (mesh.clone(), sum.clone());
                rt::spawn(async move {
                    sum.tell(&1).await.unwrap();
                    mesh.call::<u64>(sum.name(), &()).await
                })
            };
            for answer in sums.iter().map(tell).collect::<Vec<_>>() {
                assert_eq!(answer.await.unwrap(), Ok(2));
            }
            rt::now().since(begin)
        })
    });
    assert!(one >= millis(100) && many < 4 * one, "one is committed in {one:?}, and 64 in {many:?}");
}

#[test]
fn a_host_counts_events_steps_and_errors() {
    let mut all = Machines::new(&[""; 2]);
    let sum = sums(&mut all, 1, false).remove(0);
    let counted = |all: &mut Machines| {
        all.run_for(secs(2));
        let mesh = all.node(1);
        let about = all.on(1, async move { mesh.daemons_of(id(0)).await.unwrap() }).remove(0);
        (about.events, about.steps, about.errors)
    };
    let tell = |all: &mut Machines, number: u64| {
        let sum = sum.clone();
        all.on(0, async move { sum.tell(&number).await.unwrap() });
    };
    let (events, steps, errors) = counted(&mut all);
    assert!(events == 2 && (1..=2).contains(&steps) && errors == 0, "{events}, {steps}, {errors}");
    tell(&mut all, 5);
    assert_eq!(counted(&mut all), (3, steps + 1, 0));
    tell(&mut all, 0);
    assert_eq!(counted(&mut all), (3, steps + 1, 3), "it has failed three times");
}

#[test]
fn who_gives_up_on_a_full_daemon_leaves_nothing_behind() {
    #[derive(Default, Serialize, Deserialize)]
    struct Sink;
    impl Daemon for Sink {
        fn handle(&mut self, _: &mut Cx, _: Event) {}
    }
    let mut all = Machines::new(&[""]);
    let mesh = all.node(0);
    all.on(0, async move {
        let sink = mesh.host::<Sink>("sink").spawn().await.unwrap();
        assert!((0..100).any(|_| is_given_up(sink.tell_bytes(vec![7; 1 << 20]))));
        sink.tell_bytes(vec![7; 1 << 20]).await.unwrap();
    });
}
