//! A daemon that counts, and a machine that publishes and listens, and so knows what has to come out.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, DaemonId, Event};
use net_sdk::{Invite, Mesh, rt};
use serde::{Deserialize, Serialize};

/// Between two rings of the daemon's timer.
const TICK: Duration = Duration::from_millis(700);

/// Says after each number how many it has had, and their sum. Answers a call with all that it is.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Total {
    pub count: u64,
    pub sum: u64,
    pub calls: u64,
    pub rings: u64,
    /// Each teller counts from 1: how often it told something, and the sum of that.
    pub told: BTreeMap<u64, (u64, u64)>,
}

impl Daemon for Total {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match &event {
            Event::Published(_) => {
                self.count += 1;
                self.sum += event.json::<u64>().expect("a number");
                cx.emit("total", &(self.count, self.sum));
                if self.count == 1 {
                    cx.ring("tick", TICK);
                }
            }
            Event::Told(_) => {
                let (teller, number): (u64, u64) = event.json().expect("two numbers");
                let (count, sum) = self.told.entry(teller).or_default();
                (*count, *sum) = (*count + 1, *sum + number);
            }
            Event::Called { .. } => {
                self.calls += 1;
                cx.answer(&*self);
            }
            Event::Rang(_) => {
                self.rings += 1;
                cx.ring("tick", TICK);
            }
            Event::Left { .. } => {}
            other => panic!("{other:?}"),
        }
    }
}

/// What all have seen. `own` is what only one kind of test looks at.
#[derive(Default)]
pub struct Truth<T> {
    pub invite: Option<Invite>,
    pub daemon: Option<DaemonId>,
    /// Nothing is published, told or moved any more.
    pub is_over: bool,
    pub published: u64,
    pub heard: Vec<(u64, u64)>,
    pub own: T,
}

/// Clones share it.
#[derive(Default)]
pub struct Board<T>(Arc<Mutex<Truth<T>>>);

impl<T> Clone for Board<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: Send + 'static> Board<T> {
    pub fn get(&self) -> MutexGuard<'_, Truth<T>> {
        self.0.lock().unwrap()
    }

    /// Starts the node of that machine, which publishes a number so often. It may hear of lost totals only if they are not kept on a disk.
    pub async fn publish_and_listen(&self, every: Duration, is_durable: bool) -> Mesh {
        let mesh = Mesh::builder().start().await.unwrap();
        let plant = mesh.channel("plant/*").open().await.unwrap();
        let mut totals = mesh.subscribe("total").after(Cursor::default()).await.unwrap();
        self.get().invite = Some(mesh.invite());
        let board = self.clone();
        drop(rt::spawn(async move {
            while !board.get().is_over {
                board.get().published += 1;
                plant.publish("plant/7", &board.get().published).unwrap();
                rt::sleep(every).await;
            }
            // The channel stays open.
            std::future::pending::<()>().await;
        }));
        let board = self.clone();
        drop(rt::spawn(async move {
            while let Some(item) = totals.next().await {
                match item {
                    Item::Event(event) => board.get().heard.push(event.json().unwrap()),
                    Item::Lost { .. } if is_durable => panic!("{item:?}"),
                    _ => {}
                }
            }
        }));
        mesh
    }
}
