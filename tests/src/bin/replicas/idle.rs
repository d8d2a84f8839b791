//! What many logs cost that nobody uses, and as many streams of JetStream with three replicas.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use async_nats::jetstream::{self, stream};
use futures_util::StreamExt;
use net_tests::kills::on_tokio;
use net_tests::servers::nats::Cluster;
use serde_json::{Value, json};

use crate::group::Group;
use crate::{LIMIT, RECORD, rounded};

/// After this time all have come to rest.
const SETTLED: Duration = Duration::from_secs(10);
/// What Linux counts processor time in.
const TICK: Duration = Duration::from_millis(10);

/// A field of a process' line in `/proc`, counted as its manual does.
fn field(process: u32, number: usize) -> u64 {
    let line = fs::read_to_string(format!("/proc/{process}/stat")).expect("the process runs");
    let after_name = line.rsplit_once(") ").expect("a name").1;
    after_name.split(' ').nth(number - 3).and_then(|word| word.parse().ok()).expect("a number")
}

/// The share of one core that these processes take together, and what else they hold.
fn cost(processes: &[u32], time: Duration) -> (f64, Value) {
    let sum = |number| processes.iter().map(|process| field(*process, number)).sum::<u64>();
    sleep(SETTLED);
    let before = sum(14) + sum(15);
    sleep(time);
    let cores = (sum(14) + sum(15) - before) as f64 * TICK.as_secs_f64() / time.as_secs_f64();
    let files = |process: &u32| fs::read_dir(format!("/proc/{process}/fd")).expect("it runs").count();
    let files: usize = processes.iter().map(files).sum();
    (
        cores,
        json!({"percent": rounded(cores * 100.0), "threads": sum(20), "files": files, "mib": sum(24) / 256}),
    )
}

fn ours(logs: u64, time: Duration) -> (f64, Value) {
    let group = Group::on_loopback(3, &logs.to_string());
    (0..3).for_each(|_| _ = group.line(5 * LIMIT));
    cost(&group.processes(), time)
}

/// Also which version it is.
fn theirs(streams: u64, time: Duration) -> ((f64, Value), String) {
    let cluster = Cluster::start();
    let version = on_tokio(async {
        let client = async_nats::connect(cluster.servers[0].url()).await.expect("a connection");
        let js = &jetstream::new(client.clone());
        let make = |number: u64| async move {
            let name = format!("log-{number}");
            let config = stream::Config { name: name.clone(), num_replicas: 3, ..Default::default() };
            // A cluster that has just begun, or is busy, lets some requests wait in vain.
            for _ in 0..20 {
                if js.create_stream(config.clone()).await.is_ok()
                    && let Ok(receipt) = js.publish(name.clone(), RECORD.to_vec().into()).await
                    && receipt.await.is_ok()
                {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            panic!("the stream {name} cannot be made");
        };
        futures_util::stream::iter(0..streams).for_each_concurrent(16, make).await;
        client.server_info().version
    });
    cluster.wait();
    let processes: Vec<_> = cluster.servers.iter().map(|server| server.process().expect("it runs")).collect();
    (cost(&processes, time), version)
}

pub fn run(logs: u64, time: Duration) {
    let (cores, net) = ours(logs, time);
    eprintln!("{net}");
    let ((their_cores, jetstream), version) = theirs(logs, time);
    let ratio = rounded(cores / their_cores);
    println!(
        "{}",
        json!({"row": "idle", "logs": logs, "net": net, "jetstream": jetstream, "nats_server": version, "ratio": ratio})
    );
}
