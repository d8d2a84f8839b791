//! A pool of workers that remember what they have computed. Each job goes to the worker that had it before.
//!
//! ```sh
//! cargo run -p net-sdk --example workers
//! ```
//!
//! All nodes are in this process here. On machines of their own the code is the same.

use std::collections::BTreeMap;

use net_sdk::daemon::{Cx, Daemon, Event, Health};
use net_sdk::{Mesh, Result};
use serde::{Deserialize, Serialize};

const WORKERS: usize = 3;
/// The greatest job: it has to be done well within the 5 s of a step.
const GREATEST: u64 = 1_000_000;
/// Results that a worker remembers.
const REMEMBERS: usize = 10_000;

/// Counts the primes below a number.
#[derive(Default, Serialize, Deserialize)]
struct Worker {
    known: BTreeMap<u64, u64>,
}

#[derive(Serialize, Deserialize)]
struct Done {
    primes: u64,
    was_known: bool,
}

impl Daemon for Worker {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        let Ok(below @ ..=GREATEST) = event.json::<u64>() else {
            return cx.refuse("a job is a number up to a million");
        };
        if let Some(primes) = self.known.get(&below) {
            return cx.answer(&Done { primes: *primes, was_known: true });
        }
        // It has a thread to itself: nothing else waits for this.
        let primes = (2..below).filter(|n| (2..=n.isqrt()).all(|by| !n.is_multiple_of(by))).count() as u64;
        if self.known.len() == REMEMBERS {
            self.known.pop_first();
        }
        self.known.insert(below, primes);
        cx.answer(&Done { primes, was_known: false });
    }
}

/// Has a pool do some jobs. Answers of each how many primes there are, and whether its worker knew that.
pub async fn run(jobs: &[u64]) -> Result<Vec<(u64, bool)>> {
    let boss = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let mut hosts = Vec::new();
    for _ in 0..WORKERS {
        let machine = Mesh::builder().bind("127.0.0.1:0").join(&boss.invite()).start().await?;
        hosts.push(machine.hosts::<Worker>().await?);
    }

    // One on each host. For as long as the boss keeps this, a worker that is lost is replaced.
    let pool = boss.host::<Worker>("primes").serves().replicas(WORKERS).await?;
    let mut health = pool.health();
    while health != Health::Healthy {
        health = pool.changed(health).await?;
    }

    // `boss.call("primes", &job)` would go to any of them.
    let (workers, mut results) = (pool.members(), Vec::new());
    for job in jobs {
        let (worker, machine) = &workers[*job as usize % workers.len()];
        let Done { primes, was_known } = worker.call(job).await?;
        println!("{primes} primes below {job}: {} on {machine}", if was_known { "known" } else { "counted" });
        results.push((primes, was_known));
    }
    pool.stop().await?;
    Ok(results)
}

#[tokio::main]
async fn main() -> Result<()> {
    run(&[100_000, 200_000, 300_000, 200_000, 100_000]).await.map(drop)
}
