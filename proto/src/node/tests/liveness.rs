//! Who is there, since when, and in which life.

use super::*;
use crate::node::lives::{LAST, Lives};

fn ends(net: &Net, node: usize) -> Vec<DownReason> {
    let reason = |event: &Event| match event {
        Event::Disconnected { reason, .. } => Some(*reason),
        _ => None,
    };
    net.events[node].iter().filter_map(reason).collect()
}

/// Messages of node `from` arrive at node `to`, over the association that stands.
fn talks(net: &mut Net, from: usize, to: usize) {
    net.received[to].clear();
    let peer = net.peer(from, to);
    let stream = net.open(from, peer, "talk", Mode::Reliable);
    net.send(from, peer, stream, &messages(5, 10));
    net.run(Duration::from_secs(2));
    assert_eq!(net.got(to), messages(5, 10), "{:?}", net.events);
}

fn life(net: &Net, at: usize, of: usize) -> u64 {
    net.nodes[at].session(net.peer(at, of)).unwrap().life
}

/// Connects, and closes again.
fn meet(net: &mut Net, from: usize, to: usize) {
    net.dial(from, to, 50);
    net.run(Duration::from_secs(1));
    let peer = net.peer(from, to);
    net.command(from, Command::Disconnect { peer, code: 0 });
    net.run(Duration::from_secs(5));
}

#[test]
fn the_life_that_one_peer_chose_is_no_others() {
    let mut net = Net::new(4);
    net.nodes[0].lives = Lives::new(1);
    let (me, inc) = (net.nodes[0].me, net.nodes[0].config.incarnation);
    net.nodes[1].lives.ended(me, inc, LAST - 1);
    meet(&mut net, 1, 0);
    assert_eq!(net.nodes[0].lives.of(&net.nodes[1].me, None), LAST + 1);
    // Its record gives way to that of another peer.
    meet(&mut net, 2, 0);
    net.dial(3, 0, 1);
    net.run(Duration::from_secs(1));
    assert_eq!(life(&net, 0, 3), 0);
    // A renewal goes on with the association that there is.
    net.dial(3, 0, 2);
    net.run(Duration::from_secs(130));
    talks(&mut net, 3, 0);
    assert_eq!((life(&net, 0, 3), ends(&net, 3)), (0, vec![]));
}

#[test]
fn a_life_beyond_the_last_meets_silence() {
    let mut net = Net::new(2);
    let (me, inc) = (net.nodes[0].me, net.nodes[0].config.incarnation);
    net.nodes[1].lives.ended(me, inc, LAST);
    net.dial(1, 0, 1);
    net.run(Duration::from_secs(30));
    assert!(matches!(net.events[1][..], [Event::DialFailed { error: DialError::TimedOut(_), .. }]));
    assert_eq!(net.nodes[0].peers().count(), 0);
    // As an answer it is as bad.
    net.dial(0, 1, 2);
    net.run(Duration::from_secs(30));
    assert_eq!(net.events[0], [Event::DialFailed { dial: 2, error: DialError::BadAnswer }]);
}

/// One end closed, and the other never heard of it. Then the first forgets even that it knew the other.
#[test]
fn who_forgot_a_peer_begins_anew_at_both_ends() {
    let mut net = Net::new(3);
    net.nodes[0].lives = Lives::new(1);
    net.dial(0, 1, 1);
    net.run(Duration::from_secs(1));
    talks(&mut net, 0, 1);
    net.fault = Box::new(|_, _, _| vec![]);
    let peer = net.peer(0, 1);
    net.command(0, Command::Disconnect { peer, code: 0 });
    net.run(Duration::from_secs(2));
    net.fault = Box::new(|_, _, _| vec![MS * 5]);
    meet(&mut net, 2, 0);
    assert!(net.nodes[0].lives.forgot_some());
    assert_eq!(net.nodes[1].peers().count(), 1);
    net.dial(0, 1, 2);
    net.run(Duration::from_secs(1));
    assert_eq!(ends(&net, 1), [DownReason::Restarted]);
    talks(&mut net, 0, 1);
    assert_eq!(life(&net, 0, 1), 1);
}

/// Two nodes that are connected, and on whose association nothing was ever said.
fn dormant() -> (Net, Peer) {
    let (net, peer) = Net::joined();
    assert!(net.nodes[0].session(peer).unwrap().spare_since().is_some());
    (net, peer)
}

fn cut(net: &mut Net, nodes: &'static [usize]) {
    net.fault = Box::new(|_, from, to| match nodes.contains(&from) || nodes.contains(&to) {
        true => vec![],
        false => vec![MS * 5],
    });
}

fn crash(net: &mut Net, node: usize, epoch: u64) {
    net.nodes[node] = Node::new(config(node, epoch), [node as u8 + 90; 32], net.now).unwrap();
    net.events[node].clear();
}

#[test]
fn who_left_after_a_long_silence_gives_its_place_back() {
    let mut configs: Vec<_> = (0..4).map(|n| config(n, 1)).collect();
    configs[0].max_peers = 2;
    let mut net = Net::with(configs);
    for n in 1..3 {
        net.dial(n, 0, 1);
        net.run(Duration::from_secs(1));
    }
    // Their keys may say nothing any more but goodbye.
    net.run(Duration::from_secs(200));
    for n in 1..3 {
        net.command(n, Command::Shutdown);
    }
    net.run(Duration::from_secs(1));
    assert_eq!(ends(&net, 0), [DownReason::ClosedByPeer(0); 2]);
    for events in &net.events[1..3] {
        assert!(events.contains(&Event::Drained));
    }
    net.dial(3, 0, 9);
    net.run(Duration::from_secs(1));
    talks(&mut net, 3, 0);
}

/// Its driver still runs for a moment. An answer would be an association with nobody, and what is asked on it might have run for all
/// that the other end knows.
#[test]
fn who_dials_a_node_that_said_goodbye_reaches_its_next_life() {
    let (mut net, _) = Net::joined();
    net.command(1, Command::Shutdown);
    net.run_until(Duration::from_secs(1), |net| net.events[1].contains(&Event::Drained));
    net.dial(0, 1, 9);
    net.run(MS * 100);
    let is_there =
        |net: &Net| net.events[0].iter().any(|e| matches!(e, Event::Connected { dial: Some(9), .. }));
    assert!(!is_there(&net));
    assert_eq!(net.events[1].iter().filter(|event| **event == Event::Drained).count(), 1);
    crash(&mut net, 1, 2);
    net.run_until(Duration::from_secs(5), is_there);
}

/// It answered, and its application ended it before the first packet came.
#[test]
fn whom_a_node_answered_before_it_was_shut_down_hears_a_goodbye() {
    for restarts in [false, true] {
        let mut net = Net::new(2);
        if restarts {
            // What its earlier life had stands here still.
            net.dial(0, 1, 1);
            net.run(Duration::from_secs(1));
            crash(&mut net, 0, 2);
        }
        net.dial(0, 1, 9);
        net.run_until(Duration::from_secs(1), |net| !net.nodes[1].half_open.is_empty());
        net.command(1, Command::Shutdown);
        net.run(MS * 100);
        assert_eq!(ends(&net, 0), [DownReason::ClosedByPeer(0)], "{:?}", net.events);
        assert_eq!(net.events[1].last(), Some(&Event::Drained));
    }
}

#[test]
fn nobody_stays_connected_to_a_node_that_ends_amid_a_handshake() {
    for (moment, both_dial) in (0..25).flat_map(|moment| [(moment, false), (moment, true)]) {
        let mut net = Net::new(2);
        net.dial(0, 1, 9);
        if both_dial {
            net.dial(1, 0, 9);
        }
        net.run(MS * moment);
        net.command(1, Command::Shutdown);
        net.run(Duration::from_secs(1));
        let ends = (net.nodes[0].peers().count(), net.events[1].contains(&Event::Drained));
        assert_eq!(ends, (0, true), "after {moment} ms, both dial: {both_dial}");
    }
}

/// Nobody can know whether it ever comes.
#[test]
fn whom_a_node_answered_in_vain_ends_with_the_handshake() {
    let mut net = Net::new(2);
    net.dial(0, 1, 9);
    net.run_until(Duration::from_secs(1), |net| !net.nodes[1].half_open.is_empty());
    net.command(1, Command::Shutdown);
    cut(&mut net, &[0, 1]);
    net.wire.clear();
    net.run(Duration::from_secs(21));
    assert_eq!(net.events[1], [Event::Drained]);
}

#[test]
fn a_node_that_halts_waits_neither_for_the_answer_to_a_goodbye_nor_for_a_handshake() {
    let mut net = Net::new(3);
    net.dial(0, 1, 8);
    net.run(Duration::from_secs(1));
    net.dial(2, 1, 9);
    net.run_until(Duration::from_secs(1), |net| !net.nodes[1].half_open.is_empty());
    cut(&mut net, &[0, 1, 2]);
    net.wire.clear();
    net.command(1, Command::Shutdown);
    net.settle(1);
    assert!(ends(&net, 1).is_empty() && !net.events[1].contains(&Event::Drained));
    net.command(1, Command::Halt);
    net.settle(1);
    assert_eq!(ends(&net, 1), [DownReason::Shutdown]);
    assert_eq!(net.events[1].last(), Some(&Event::Drained));
}

#[test]
fn an_old_key_says_goodbye_and_nothing_else() {
    let (mut net, peer) = dormant();
    net.run(Duration::from_secs(250));
    let there = net.peer(1, 0);
    let forge = |net: &mut Net, frames: &[u8]| {
        let mut data = vec![0; 1200];
        let session = net.nodes[0].session_mut(peer).unwrap();
        let len = session.forge_packet(frames, &mut data).unwrap();
        net.input(1, Input::Datagram { path: Path::udp(addr(0)), ecn: Ecn::NotEct, data: &mut data[..len] });
        net.settle(1);
    };
    // PING; CLOSE with a PING behind it.
    for frames in [&[1][..], &[7, 9, 0, 0, 1]] {
        let before = net.nodes[1].stats().drops.forged;
        forge(&mut net, frames);
        assert_eq!(net.nodes[1].stats().drops.forged, before + 1);
        assert!(net.nodes[1].session(there).is_some_and(Session::is_up));
    }
    forge(&mut net, &[7, 9, 0, 0]);
    assert_eq!(ends(&net, 1), [DownReason::ClosedByPeer(9)]);
}

#[test]
fn a_dormant_peer_is_asked_now_and_then_and_ends_when_it_is_gone() {
    let (mut net, _) = dormant();
    let before = net.sent;
    net.run(Duration::from_secs(3600));
    // A handshake and what confirms it, by one end, every five minutes.
    let sent = net.sent - before;
    assert!((4 * 11..=10 * 12).contains(&sent), "{sent} datagrams in an hour");
    assert_eq!((ends(&net, 0), ends(&net, 1)), (vec![], vec![]));
    cut(&mut net, &[1]);
    net.run(Duration::from_secs(300 + 30 + 16));
    for n in 0..2 {
        assert_eq!(ends(&net, n), [DownReason::Unreachable]);
        assert_eq!(net.nodes[n].poll_timeout(), None, "nobody is left to ask about");
    }
}

/// No stream is open, and somebody waits for the place for one: a peer that is gone is found out as if one were.
#[test]
fn who_waits_for_a_place_hears_that_the_peer_is_gone() {
    let mut configs = vec![config(0, 1), config(1, 1)];
    configs[1].session.streams.streams = 0;
    let mut net = Net::with(configs);
    net.dial(0, 1, 1);
    net.run(Duration::from_secs(1));
    let (peer, label) = (net.peer(0, 1), "a stream".into());
    net.command(0, Command::Open { id: 1, peer, label, mode: Mode::Reliable, priority: 16 });
    let refused = Event::StreamRefused { id: 1, error: StreamError::TooMany(0) };
    assert!(net.events[0].contains(&refused), "{:?}", net.events[0]);
    cut(&mut net, &[1]);
    net.run(Duration::from_secs(120));
    assert_eq!(ends(&net, 0), [DownReason::Unreachable]);
}

/// Nobody may connect to it, but it is connected.
#[test]
fn who_accepts_nobody_is_still_asked() {
    let mut configs = vec![config(0, 1), config(1, 1)];
    configs[0].accept = Some(Arc::new(|_: &EntityId| false));
    // Only node 1 asks.
    configs[0].session.dormant_dead_after = Duration::from_secs(86_400);
    let mut net = Net::with(configs);
    net.dial(0, 1, 1);
    net.run(Duration::from_secs(1000));
    assert_eq!((ends(&net, 0), ends(&net, 1)), (vec![], vec![]));
}

#[test]
fn the_dead_give_way_to_newcomers_and_the_living_do_not() {
    let mut configs: Vec<_> = (0..5).map(|n| config(n, 1)).collect();
    configs[0].max_peers = 3;
    let mut net = Net::with(configs);
    for n in 1..4 {
        net.dial(n, 0, 1);
        net.run(Duration::from_secs(1));
    }
    // All are there: the newcomer is told so, once they have answered.
    net.run(Duration::from_secs(10));
    net.dial(4, 0, 1);
    net.run(Duration::from_secs(5));
    assert_eq!(net.events[4], [Event::DialFailed { dial: 1, error: DialError::Refused(2) }]);
    assert_eq!((ends(&net, 0), net.nodes[0].peers().count()), (vec![], 3));
    // One is gone without a word.
    net.run(Duration::from_secs(10));
    crash(&mut net, 2, 2);
    net.addrs[2] = "10.0.9.9:1".parse().unwrap();
    net.events[4].clear();
    net.dial(4, 0, 2);
    net.run(Duration::from_secs(15));
    assert!(matches!(net.events[4][..], [Event::Connected { dial: Some(2), .. }]), "{:?}", net.events[4]);
    assert_eq!(ends(&net, 0), [DownReason::Unreachable]);
    for n in [1, 3, 4] {
        talks(&mut net, n, 0);
    }
}

#[test]
fn connect_means_answered_now_and_uses_the_address_given() {
    let (mut net, old) = dormant();
    net.run(Duration::from_secs(3600));
    // Node 1 crashed, and runs again elsewhere.
    net.addrs[1] = "10.0.7.7:1".parse().unwrap();
    crash(&mut net, 1, 2);
    net.events[0].clear();
    net.dial(0, 1, 2);
    assert_eq!(net.events[0], []);
    net.run(Duration::from_secs(1));
    assert!(net.events[0].iter().any(|e| matches!(e, Event::Connected { dial: Some(2), .. })));
    assert_ne!(net.peer(0, 1), old);
    talks(&mut net, 0, 1);
}

#[test]
fn connect_to_who_is_gone_fails_though_the_association_stands() {
    let (mut net, _) = dormant();
    net.run(Duration::from_secs(100));
    cut(&mut net, &[1]);
    net.dial(0, 1, 2);
    net.run(Duration::from_secs(25));
    let failed = |e: &Event| matches!(e, Event::DialFailed { dial: 2, error: DialError::TimedOut(_) });
    assert!(net.events[0].iter().any(failed), "{:?}", net.events[0]);
    assert_eq!(ends(&net, 0), [DownReason::Unreachable]);
}

/// The second caller knows where the peer is, the first does not.
#[test]
fn who_joins_a_dial_adds_its_addresses() {
    let mut net = Net::new(2);
    let entity = net.nodes[1].me;
    let nowhere = vec![Path::udp("10.0.66.6:6".parse().unwrap())];
    net.command(0, Command::Dial { id: 1, entity, paths: nowhere });
    net.run(Duration::from_secs(10));
    net.dial(0, 1, 2);
    net.run(MS * 100);
    let dials = net.events[0].iter().filter_map(|e| match e {
        Event::Connected { dial, .. } => *dial,
        _ => None,
    });
    assert_eq!(dials.collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn connect_of_a_peer_that_was_just_heard_costs_nothing() {
    let (mut net, _) = Net::joined();
    talks(&mut net, 0, 1);
    let epochs = net.nodes[0].stats().epochs;
    net.dial(0, 1, 2);
    assert!(matches!(net.events[0].last(), Some(Event::Connected { dial: Some(2), .. })));
    assert_eq!(net.nodes[0].stats().epochs, epochs);
}

/// Node 0 keeps its boot epoch nowhere and its clock was set back. Node 1 remembers the later life.
fn clock_back(elsewhere: bool, accepts: bool, use_it: bool) {
    let mut configs = vec![config(0, 1000), config(1, 1)];
    configs[0].max_active = 1;
    let mut net = Net::with(configs);
    net.dial(0, 1, 1);
    net.run(Duration::from_secs(1));
    if use_it {
        talks(&mut net, 0, 1);
    }
    net.run(Duration::from_secs(60));
    let mut back = config(0, 10);
    back.incarnation.random = 77;
    if !accepts {
        back.accept = Some(Arc::new(|_: &EntityId| false));
    }
    net.nodes[0] = Node::new(back, [98; 32], net.now).unwrap();
    net.events[0].clear();
    net.events[1].clear();
    if elsewhere {
        net.addrs[0] = "10.0.7.7:1".parse().unwrap();
    }
    let began = net.now;
    // In use: the association ends by the usual rules, and the node tries again.
    for id in 2..5 {
        net.dial(0, 1, id);
        net.run_until(Duration::from_secs(25), |net| {
            net.events[0].iter().any(|e| matches!(e, Event::Connected { .. } | Event::DialFailed { .. }))
        });
        if net.connected(0) > 0 {
            break;
        }
        net.events[0].clear();
    }
    let took = net.now.since(began);
    let most = if use_it { 45 } else { 15 };
    assert!(took < Duration::from_secs(most), "{took:?} {elsewhere} {accepts} {use_it}: {:?}", net.events);
    talks(&mut net, 0, 1);
    // It stays, and renews its keys without being doubted.
    net.run(Duration::from_secs(300));
    talks(&mut net, 0, 1);
    assert_eq!((ends(&net, 0).len(), ends(&net, 1).len()), (0, 1));
}

#[test]
fn a_node_whose_clock_was_set_back_is_let_in() {
    for case in 0..8 {
        clock_back(case & 1 > 0, case & 2 > 0, case & 4 > 0);
    }
}

#[test]
fn a_peer_whose_clock_was_set_back_is_found_by_a_dial() {
    let (mut net, _) = dormant();
    net.run(Duration::from_secs(60));
    crash(&mut net, 1, 0);
    net.dial(0, 1, 2);
    net.run(Duration::from_secs(1));
    assert_eq!(ends(&net, 0), [DownReason::Restarted]);
    talks(&mut net, 0, 1);
}

/// Two machines with one identity: the later one has the association, and keeps it while it answers.
#[test]
fn of_two_nodes_with_one_identity_the_one_that_answers_stays() {
    let mut configs = vec![config(0, 20), config(1, 1), config(0, 10)];
    configs[2].incarnation.random = 5;
    let mut net = Net::with(configs);
    net.dial(0, 1, 1);
    net.run(Duration::from_secs(60));
    let peer = net.peer(1, 0);
    net.dial(2, 1, 1);
    net.run(Duration::from_secs(25));
    assert!(matches!(net.events[2][..], [Event::DialFailed { error: DialError::TimedOut(_), .. }]));
    assert_eq!((ends(&net, 1), net.peer(1, 0)), (vec![], peer));
    talks(&mut net, 0, 1);
}

/// The same two. Whoever is found while the later one is silent has an association that ended at the peer meanwhile.
#[test]
fn of_two_nodes_with_one_identity_who_is_found_again_begins_anew() {
    let mut configs = vec![config(0, 10), config(1, 1), config(0, 20)];
    configs[2].incarnation.random = 5;
    let mut net = Net::with(configs);
    net.dial(0, 1, 1);
    net.run(Duration::from_secs(1));
    talks(&mut net, 0, 1);
    net.dial(2, 1, 1);
    net.run(MS * 500);
    cut(&mut net, &[2]);
    // What it sent before still arrives.
    net.run(MS * 100);
    net.dial(1, 0, 2);
    net.run(Duration::from_secs(1));
    assert_eq!((ends(&net, 0), ends(&net, 1)), (vec![DownReason::Restarted], vec![DownReason::Restarted; 2]));
    talks(&mut net, 0, 1);
    talks(&mut net, 1, 0);
}

/// One of them is back for the second time, and both dial. What the other one sent first arrives when they are connected.
#[test]
fn who_is_back_and_dials_loses_nothing_to_a_dial_for_its_earlier_life() {
    let (mut net, _) = dormant();
    net.run(Duration::from_secs(60));
    crash(&mut net, 1, 2);
    net.dial(0, 1, 2);
    net.run(Duration::from_secs(60));
    assert_eq!(life(&net, 0, 1), 1);
    crash(&mut net, 1, 3);
    net.events[0].clear();
    net.fault = Box::new(|_, _, _| vec![MS * 100]);
    net.dial(0, 1, 3);
    net.fault = Box::new(|_, _, _| vec![MS * 5]);
    net.dial(1, 0, 4);
    net.run(MS * 50);
    assert_eq!(ends(&net, 0), [DownReason::Restarted]);
    let peer = net.peer(0, 1);
    net.run(Duration::from_secs(10));
    assert_eq!((ends(&net, 0).len(), ends(&net, 1), net.peer(0, 1)), (1, vec![], peer));
    talks(&mut net, 0, 1);
    talks(&mut net, 1, 0);
}

/// The same, but both messages are under way at a time.
#[test]
fn who_is_back_keeps_its_first_association_where_two_dials_cross() {
    let (mut net, _) = dormant();
    net.run(Duration::from_secs(60));
    crash(&mut net, 1, 2);
    net.dial(0, 1, 2);
    net.dial(1, 0, 3);
    net.run(Duration::from_secs(10));
    assert_eq!((ends(&net, 0), ends(&net, 1)), (vec![DownReason::Restarted], vec![]));
    talks(&mut net, 0, 1);
    talks(&mut net, 1, 0);
}

/// A first message of an earlier life, played again by somebody without the mesh key.
#[test]
fn a_recording_of_an_earlier_life_asks_nobody() {
    let mut net = Net::new(2);
    net.dial(0, 1, 1);
    let old = net.wire.values().next().unwrap().3.clone();
    net.run(Duration::from_secs(1));
    crash(&mut net, 0, 2);
    net.dial(0, 1, 2);
    net.run(Duration::from_secs(60));
    let before = net.nodes[1].stats();
    let from = Path::udp("10.0.66.6:6".parse().unwrap());
    for _ in 0..10 {
        net.input(1, Input::Datagram { path: from, ecn: Ecn::NotEct, data: &mut old.clone() });
        net.settle(1);
        net.run(Duration::from_secs(1));
    }
    let after = net.nodes[1].stats();
    assert_eq!(after.handshake.slots - before.handshake.slots, 10);
    // Ten cookies that only a member can open.
    assert_eq!(
        (after.datagrams_sent - before.datagrams_sent, after.bytes_sent - before.bytes_sent),
        (10, 620)
    );
}

#[test]
fn a_driver_learns_who_was_heard_and_when() {
    let (mut net, peer) = dormant();
    let heard = |net: &mut Net| std::iter::from_fn(|| net.nodes[0].poll_heard()).collect::<Vec<_>>();
    assert_eq!(heard(&mut net).len(), 1, "each peer once, however often it was heard");
    net.run(Duration::from_secs(5));
    assert_eq!(heard(&mut net), []);
    talks(&mut net, 1, 0);
    let [(who, when)] = heard(&mut net)[..] else { panic!("one peer") };
    let stats = net.nodes[0].peer_stats(peer).unwrap();
    assert_eq!((who, net.nodes[0].now - stats.idle), (peer, when));
}

fn told(net: &Net, node: usize) -> Vec<bool> {
    let silent = |event: &Event| match event {
        Event::Silent { watcher: 0, .. } => Some(true),
        Event::Back { watcher: 0, .. } => Some(false),
        _ => None,
    };
    net.events[node].iter().filter_map(silent).collect()
}

#[test]
fn who_watches_hears_of_silence_in_time_and_of_its_end() {
    for (within, delay) in [(100, 1), (400, 5), (1_000, 5), (400, 60), (20_000, 5)] {
        let (mut net, peer) = dormant();
        net.fault = Box::new(move |_, _, _| vec![MS * delay]);
        net.run(Duration::from_secs(200));
        let within = MS * within;
        net.command(0, Command::Watch { peer, within });
        net.run(Duration::from_secs(600));
        assert_eq!(told(&net, 0), Vec::<bool>::new(), "{within:?}");
        cut(&mut net, &[1]);
        let from = net.now;
        net.run_until(within.max(MS * delay * 8) + MS * (delay + 20), |net| told(net, 0) == [true]);
        assert!(net.now.since(from) + within / 2 >= within, "{within:?} {:?}", net.now.since(from));
        net.fault = Box::new(move |_, _, _| vec![MS * delay]);
        net.run(within.max(Duration::from_secs(8)));
        assert_eq!((told(&net, 0), ends(&net, 0)), (vec![true, false], vec![]), "{within:?}");
        // Nobody asks any more, and the association goes to sleep.
        net.command(0, Command::Watch { peer, within: Duration::ZERO });
        net.run(Duration::from_secs(5));
        let before = net.sent;
        net.run(Duration::from_secs(200));
        assert_eq!(net.sent, before);
    }
}

#[test]
fn who_may_pause_is_silent_later_unless_its_socket_is_said_to_be_gone() {
    // Of whose address that is said, and how long after the cut; when the silence is told at the latest.
    for (of, said, due) in [(1, 200, 450), (1, 800, 800), (0, 200, 1_450)] {
        let (mut net, peer) = dormant();
        net.command(0, Command::Watch { peer, within: MS * 450 });
        let now = net.now;
        assert!(!net.nodes[0].heeds_vacancies());
        net.nodes[0].allow_pause(now, 0, peer, MS * 1_000);
        assert!(net.nodes[0].heeds_vacancies());
        // A lie about a peer that answers does nothing, now or later.
        net.command(0, Command::Vacant(addr(1)));
        net.run(Duration::from_secs(3));
        cut(&mut net, &[1]);
        let from = net.now;
        net.run(MS * said);
        assert_eq!(told(&net, 0), Vec::<bool>::new());
        net.command(0, Command::Vacant(addr(of)));
        net.run_until(Duration::from_secs(2), |net| told(net, 0) == [true]);
        // It was heard last at most one question before the cut.
        let took = net.now.since(from);
        assert!((MS * (due - 170)..MS * (due + 30)).contains(&took), "{took:?} instead of {due} ms");
    }
}

#[test]
fn a_vacant_address_is_looked_for_only_among_peers_that_may_pause() {
    let (mut net, peer) = dormant();
    net.command(0, Command::Watch { peer, within: MS * 450 });
    for (pause, looked_at) in [(0, 0), (1_000, 1), (0, 0)] {
        let now = net.now;
        net.nodes[0].allow_pause(now, 0, peer, MS * pause);
        net.command(0, Command::Vacant(addr(0)));
        assert_eq!(net.nodes[0].pausing.len(), looked_at);
    }
}

#[test]
fn a_watch_at_heavy_loss_tells_no_lies() {
    let (mut net, peer) = dormant();
    let mut draws = Entropy::new(&[3; 32], "faults");
    net.fault = Box::new(move |_, _, _| if draws.below(10) == 0 { vec![] } else { vec![MS * 10] });
    net.command(0, Command::Watch { peer, within: MS * 500 });
    net.run(Duration::from_secs(1000));
    assert_eq!((told(&net, 0), ends(&net, 0)), (vec![], vec![]));
}

/// The process stands for a while; what came meanwhile waits in its socket, and is read after the timers.
#[test]
fn what_the_driver_was_late_is_not_the_peers_silence() {
    for pause in [300, 900, 1_100, 4_400, 4_600, 20_000] {
        for offset in 0..40 {
            let (mut net, peer) = dormant();
            net.open(0, peer, "idle", Mode::Reliable);
            net.command(0, Command::Watch { peer, within: Duration::from_secs(1) });
            net.run(Duration::from_secs(5) + MS * 25 * offset);
            // Node 0 does nothing, and node 1 lives on.
            let until = net.now + MS * pause;
            let mut waiting = Vec::new();
            while let Some((at, node)) = next(&net, 1).filter(|(at, _)| *at <= until) {
                net.now = net.now.max(at);
                match node {
                    Some(key) => {
                        let (to, from, ecn, mut data) = net.wire.remove(&key).unwrap();
                        match to {
                            0 => waiting.push((from, ecn, data)),
                            _ => {
                                let path = Path::udp(from);
                                net.input(to, Input::Datagram { path, ecn, data: &mut data });
                                net.settle(to);
                            }
                        }
                    }
                    None => {
                        net.input(1, Input::Timeout);
                        net.settle(1);
                    }
                }
            }
            net.now = until;
            net.input(0, Input::Timeout);
            for (from, ecn, mut data) in waiting {
                net.input(0, Input::Datagram { path: Path::udp(from), ecn, data: &mut data });
            }
            net.settle(0);
            net.run(Duration::from_secs(5));
            assert_eq!(told(&net, 0), Vec::<bool>::new(), "{pause} ms after {offset}");
            assert_eq!(ends(&net, 0), []);
        }
    }
}

/// Two questions are lost. The answer to the third lies in the socket when the driver is back.
#[test]
fn an_answer_that_waits_in_the_socket_counts() {
    let (mut net, peer) = dormant();
    net.open(0, peer, "idle", Mode::Reliable);
    net.command(0, Command::Watch { peer, within: Duration::from_secs(1) });
    net.run(Duration::from_secs(5));
    net.run_until(Duration::from_secs(1), |net| {
        net.nodes[0].session(peer).is_some_and(|session| session.was_heard_since(net.now))
    });
    cut(&mut net, &[1]);
    net.run(MS * 740);
    net.fault = Box::new(|_, _, _| vec![MS * 5]);
    net.run_until(MS * 20, |net| net.wire.values().any(|(to, ..)| *to == 1));
    let (_, from, ecn, mut data) = net.wire.pop_first().unwrap().1;
    net.now += MS * 5;
    net.input(1, Input::Datagram { path: Path::udp(from), ecn, data: &mut data });
    net.settle(1);
    let (_, (_, from, ecn, mut data)) = net.wire.pop_first().unwrap();
    net.now += MS * 500;
    net.input(0, Input::Timeout);
    net.input(0, Input::Datagram { path: Path::udp(from), ecn, data: &mut data });
    net.settle(0);
    net.run(Duration::from_secs(5));
    assert_eq!(told(&net, 0), Vec::<bool>::new());
}

/// What happens next, but for the timers of node 0: a datagram arrives, or the timer of `node` fires.
fn next(net: &Net, node: usize) -> Option<(Instant, Option<(Instant, u64)>)> {
    let timer = net.nodes[node].poll_timeout().map(|(at, _)| (at, None));
    let arrival = net.wire.keys().next().map(|key| (key.0, Some(*key)));
    [timer, arrival].into_iter().flatten().min_by_key(|(at, _)| *at)
}
