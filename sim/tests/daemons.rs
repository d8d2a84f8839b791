//! A daemon on a machine that loses its power again and again, while another one publishes and listens.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, Event};
use net_sdk::{Invite, Mesh, rt};
use net_sim::{Sim, World, check, ensure};
use serde::{Deserialize, Serialize};

use crate::common::secs;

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
