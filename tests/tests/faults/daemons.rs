//! A daemon on three machines, each a network namespace.

use net_tests::lab::space::{LEFT, RIGHT, World};

use crate::node_in;

/// The router is the third machine.
const ROUTER: &str = "10.77.1.1:0";

fn a_counter_moves_ten_times(runtime: &str) {
    let Some(world) = World::open("a_counter_moves_ten_times", &[]) else { return };
    let dirs = std::env::temp_dir().join(format!("net-tour-{runtime}-{}", std::process::id()));
    let words = |me: u64| format!("runtime={runtime} dir={}", dirs.join(me.to_string()).display());
    let first = node_in(&world.on_left(), 1, &format!("bind={LEFT} {}", words(1)));
    let second = node_in(&world.on_right(), 2, &format!("bind={RIGHT} join={} {}", first.addr, words(2)));
    let third = node_in(&world.on_router(), 3, &format!("bind={ROUTER} join={} {}", first.addr, words(3)));
    let mut all = [first, second, third];
    for node in &mut all {
        node.call("host").expect("it hosts counters");
    }
    let counted = all[0].call("tour").expect("ten moves").get("counted");
    assert!(counted >= 1_000, "only {counted} events");
    drop(all);
    std::fs::remove_dir_all(dirs).expect("the directories go");
}

#[test]
fn a_counter_moves_ten_times_on_tokio() {
    a_counter_moves_ten_times("tokio");
}

#[test]
fn a_counter_moves_ten_times_on_smol() {
    a_counter_moves_ten_times("smol");
}
