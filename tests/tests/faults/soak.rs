//! A slice of the long run: `cargo run --release -p net-tests --bin soak`.

use std::time::Duration;

use net_tests::lab::child::Child;
use net_tests::lab::soak::{Plan, run, slope};

/// By counts: a busy machine takes longer, and does the same work.
/// Buffers grow once, by up to 200 KB at a time: over half as many laps one such step is as steep as a leak.
const PLAN: Plan = Plan { laps: 48, time: Duration::ZERO, rounds: 25, pause_ms: 0, rekey_s: 2 };
/// Of so many laps the one counts after which least was held.
const OF: usize = 16;
/// Bytes a lap, of 200 streams at each node: one that leaves 64 bytes behind costs 12,800.
const MOST: f64 = 8192.0;

#[test]
fn memory_does_not_grow_lap_by_lap() {
    let program = env!("CARGO_BIN_EXE_lab-node");
    let samples = run(PLAN, |line| Child::start(program, &[], line), |_| {});
    for node in [0, 1] {
        // Some of what is free soon is still held at the end of a lap, more of it on a busy machine. What is never freed is there at
        // the end of all.
        let least = samples.chunks(OF).filter_map(|laps| laps.iter().min_by_key(|s| s.live[node]).copied());
        let rise = slope(&least.collect::<Vec<_>>(), |s| s.lap as f64, |s| s.live[node] as f64);
        println!("node {}: {rise:+.0} bytes a lap", node + 1);
        assert!(rise < MOST, "node {}: {rise:+.0} bytes a lap: {samples:#?}", node + 1);
    }
}
