//! What it costs to tell everybody, and how long that takes.

use std::collections::BTreeMap;
use std::time::Duration;

use net_proto::statement::Slot;
use net_sim::floodnet::{FloodNet, Tally};

use crate::at_most;

const NODES: usize = 1_000;
/// Bytes of a note of a statement: its slot and serial.
const NOTE: f64 = 24.0;
/// What nodes say of themselves.
const SAID: [u8; 150] = [7; 150];
/// An issuer saves up four statements; after this time it may say as much again.
const PAUSE: Duration = Duration::from_secs(60);

/// Every third node says something; all pass it on. Each keeps a copy of its own, so that is what memory allows.
fn members() -> impl Iterator<Item = usize> {
    (0..NODES).step_by(3)
}

/// Nodes that began at once, and know all that was said.
fn woven(seed: u64, loss: u64) -> FloodNet {
    let mut net = FloodNet::silent(seed, NODES);
    net.loss = loss;
    members().for_each(|node| _ = net.say(node, 1, b"", b"here"));
    net.weave(3);
    net.rest();
    net
}

/// The fifth announcement of ten nodes: the ways that news take are found by then.
fn announcement(loss: u64) {
    const SPEAKERS: usize = 10;
    let mut net = woven(1, loss);
    let speakers = || members().step_by(members().count() / SPEAKERS).take(SPEAKERS);
    let mut last = Duration::ZERO;
    for round in 1..=5 {
        net.run_for(PAUSE);
        net.tally = Tally::default();
        speakers().for_each(|node| _ = net.say(node, 3, b"app", &[round; SAID.len()]));
        last = net.rest();
    }
    let known = net.agree();
    let statement = known.values().map(Vec::len).max().unwrap_or_default() as f64;
    let each = |count: u64| count as f64 / (SPEAKERS * (NODES - 1)) as f64;
    let fastest = speakers().map(|node| net.fastest(node)).max().unwrap_or_default();
    // Delays are from 1 to 60 ms.
    let round_trips = last.saturating_sub(fastest).as_secs_f64() / 0.061;
    let late = "  the last node knows it, later than by the fastest way";
    if loss > 0 {
        at_most(format!("{late}, {} % loss", loss / 10), round_trips, "RTT", 8.0);
        return;
    }
    at_most("an announcement, 1,000 nodes: copies a node", each(net.tally.copies), "", 1.1);
    at_most("  notes beside it, of its bytes", each(net.tally.notes) * NOTE / statement, "x", 1.0);
    at_most(late, round_trips, "RTT", 1.0);
}

/// Halves that said three things a member while they were apart.
fn halves() {
    let mut net = woven(2, 0);
    let across: Vec<_> = net.lines().into_iter().filter(|(a, b)| a % 2 != b % 2).collect();
    across.iter().for_each(|(a, b)| net.cut(*a, *b));
    for node in members() {
        (0..3).for_each(|key| _ = net.say(node, 3, &[key], &SAID));
    }
    net.rest();
    net.tally = Tally::default();
    for (a, b) in across {
        let pause = net.draw(2_000);
        net.run_for(Duration::from_micros(pause));
        net.join(a, b);
    }
    net.rest();
    let statement = net.agree().values().map(Vec::len).max().unwrap_or_default();
    let missing = 3 * members().count() * (NODES / 2) * statement;
    at_most(
        "halves of 1,000 nodes find each other: bytes, of the missing",
        net.tally.bytes as f64 / missing as f64,
        "x",
        2.5,
    );
}

/// What is revoked goes to everybody in full, and waits for nothing.
fn revocation() {
    const VOID: u8 = 5;
    let mut net = FloodNet::silent(3, NODES);
    net.say(0, 1, b"", b"here");
    net.weave(3);
    net.rest();
    net.say(0, VOID, &[7; 32], b"");
    let last = net.rest().as_secs_f64();
    assert_eq!(net.agree().len(), 2, "all know it");
    let fastest = net.fastest(0).as_secs_f64();
    at_most("a revocation, 1,000 nodes: all know it, of the fastest way", last / fastest, "x", 3.0);
}

/// Nodes that forgot everything come back, and say anew what they said.
fn restarted() {
    let is_new = |node: usize| node % 10 < 3;
    let mut net = woven(4, 0);
    let says = |net: &mut FloodNet, node| (0..3).for_each(|key| _ = net.say(node, 3, &[key], &SAID));
    members().for_each(|node| says(&mut net, node));
    net.rest();
    net.run_for(PAUSE);
    for node in (0..NODES).filter(|node| is_new(*node)) {
        net.restart(node, 0);
    }
    members().filter(|node| is_new(*node)).for_each(|node| says(&mut net, node));
    let before = net.known();
    net.tally = Tally::default();
    for (a, b) in net.lines().into_iter().filter(|(a, b)| is_new(*a) || is_new(*b)) {
        let pause = net.draw(2_000);
        net.run_for(Duration::from_micros(pause));
        net.join(a, b);
    }
    net.rest();
    let all = net.agree();
    let missing = |known: &BTreeMap<Slot, Vec<u8>>| -> usize {
        all.iter().filter(|(slot, said)| known.get(*slot) != Some(*said)).map(|(_, said)| said.len()).sum()
    };
    let missing: usize = before.iter().map(missing).sum();
    at_most(
        "30 % of 1,000 nodes are restarted: bytes, of the missing",
        net.tally.bytes as f64 / missing as f64,
        "x",
        2.5,
    );
}

pub fn print() {
    announcement(0);
    announcement(50);
    halves();
    restarted();
    revocation();
}
