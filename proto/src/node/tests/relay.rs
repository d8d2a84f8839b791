//! Nodes that reach each other through a third. Who may hear whom is a matter of the wire: the two ends never do.

use super::*;
use crate::path::{Nick, Way};

/// Node 0 and the last one are connected to all between them, and never hear each other.
fn row(count: usize) -> Net {
    join((0..count).map(|n| config(n, 1)).collect())
}

fn join(configs: Vec<Config>) -> Net {
    let mut net = Net::with(configs);
    let last = net.nodes.len() - 1;
    net.fault = Box::new(move |_, from, to| {
        assert_ne!((from.min(to), from.max(to)), (0, last), "they have no address of each other");
        vec![MS * 5]
    });
    for relay in 1..last {
        net.dial(0, relay, 90);
        net.dial(last, relay, 91);
    }
    net.run(Duration::from_secs(1));
    net
}

fn reach(net: &mut Net, from: usize, to: usize) {
    let entity = net.nodes[to].me;
    net.command(from, Command::Dial { id: 1, entity, paths: vec![] });
}

/// The same, and waits until both have heard it.
fn reached(net: &mut Net, from: usize, to: usize) -> Peer {
    reach(net, from, to);
    net.run(Duration::from_secs(1));
    net.peer(from, to)
}

fn through(net: &Net, peer: Peer) -> Option<usize> {
    let through = net.nodes[0].peer_stats(peer)?.through?;
    net.nodes.iter().position(|node| node.me == through)
}

/// Drops what `gone` sends and gets.
fn cut(net: &mut Net, gone: usize) {
    net.fault = Box::new(move |_, from, to| if from == gone || to == gone { vec![] } else { vec![MS * 5] });
}

#[test]
fn a_node_reaches_another_through_a_third() {
    let mut net = row(3);
    let peer = reached(&mut net, 0, 2);
    assert_eq!(through(&net, peer), Some(1));
    let (back, streams) = (net.peer(2, 0), net.connected(1));
    for (from, to, peer) in [(0, 2, peer), (2, 0, back)] {
        for mode in [Mode::Reliable, Mode::Unordered, Mode::FireAndForget] {
            let stream = net.open(from, peer, "logs", mode);
            let sent = messages(500, 900);
            net.send(from, peer, stream, &sent);
            net.run(Duration::from_secs(5));
            let mut got = net.got(to);
            got.sort();
            assert_eq!(got.len(), sent.len(), "{mode:?}");
            assert_eq!(got, sent, "{mode:?}");
            net.received[to].clear();
        }
    }
    assert_eq!(net.connected(1), streams, "the relay has no part in it");
    assert!(net.received[1].is_empty() && net.nodes[1].stats().relayed > 500);
    let stats = net.nodes[0].peer_stats(peer).unwrap();
    assert_eq!(stats.datagram_size, 1387, "the size was probed upwards");
}

#[test]
fn what_a_bad_link_of_a_relay_loses_comes_again() {
    for seed in 0..10 {
        let mut net = row(3);
        let peer = reached(&mut net, 0, 2);
        // By chance: a pattern may meet the same datagram again and again.
        let mut dice = Entropy::new(&[seed; 32], "loss");
        net.fault = Box::new(move |_, _, _| if dice.below(100) < 6 { vec![] } else { vec![MS * 5] });
        let stream = net.open(0, peer, "logs", Mode::Reliable);
        let sent = messages(2_000, 500);
        net.send(0, peer, stream, &sent);
        net.run_until(Duration::from_secs(60), |net| net.count(2) == sent.len());
        assert_eq!(net.got(2), sent);
    }
}

#[test]
fn an_association_outlives_its_relay() {
    let mut net = row(4);
    let peer = reached(&mut net, 0, 3);
    let stream = net.open(0, peer, "logs", Mode::Reliable);
    let relay = through(&net, peer).unwrap();
    net.send(0, peer, stream, &messages(10, 100));
    net.run(Duration::from_secs(1));
    assert_eq!(net.count(3), 10);
    cut(&mut net, relay);
    let began = net.now;
    net.send(0, peer, stream, &messages(10, 100));
    net.run_until(Duration::from_secs(20), |net| net.count(3) == 20);
    let gap = net.now.since(began);
    // Two probe timeouts and a handshake; the round trip is 20 ms.
    assert!(gap < Duration::from_millis(600), "{gap:?}");
    assert_eq!(through(&net, peer), Some(3 - relay), "over the other one, and still the same association");
}

/// It ends as it should, and says goodbye to both. Nobody has to wait for silence.
#[test]
fn an_association_goes_on_at_once_when_its_relay_leaves() {
    let mut net = row(4);
    let peer = reached(&mut net, 0, 3);
    let stream = net.open(0, peer, "logs", Mode::Reliable);
    net.send(0, peer, stream, &messages(10, 100));
    net.run(Duration::from_secs(1));
    let relay = through(&net, peer).unwrap();
    net.command(relay, Command::Shutdown);
    net.run(MS * 6);
    let began = net.now;
    net.send(0, peer, stream, &messages(10, 100));
    net.run_until(Duration::from_secs(20), |net| net.count(3) == 20);
    let gap = net.now.since(began);
    assert!(gap < Duration::from_millis(100), "{gap:?}, with round trips of 20 ms");
    assert_eq!(through(&net, peer), Some(3 - relay));
}

/// It may start again within a minute, and nobody wants to talk before.
#[test]
fn an_idle_association_waits_for_its_relay_as_long_as_without_a_goodbye() {
    let mut net = row(3);
    let peer = reached(&mut net, 0, 2);
    net.command(1, Command::Shutdown);
    net.run(Duration::from_secs(60));
    assert!(net.nodes[0].peer_stats(peer).is_some());
}

/// Two ends lost the only relay that both had. How long their association stands still once both have another one, which they find
/// after these times, in seconds.
fn after_a_new_relay(found: [(u64, usize); 2]) -> Duration {
    let mut net = Net::new(4);
    net.fault = Box::new(|_, from, to| if from.abs_diff(to) == 3 { vec![] } else { vec![MS * 5] });
    net.dial(0, 1, 90);
    net.dial(3, 1, 91);
    net.run(Duration::from_secs(1));
    let peer = reached(&mut net, 0, 3);
    let stream = net.open(0, peer, "logs", Mode::Reliable);
    net.send(0, peer, stream, &messages(10, 100));
    net.run(Duration::from_secs(1));
    net.fault = Box::new(
        |_, from, to| {
            if from == 1 || to == 1 || from.abs_diff(to) == 3 { vec![] } else { vec![MS * 5] }
        },
    );
    let start = net.now;
    net.send(0, peer, stream, &messages(10, 100));
    for (after, end) in found {
        net.run((start + Duration::from_secs(after)).since(net.now));
        net.dial(end, 2, 92);
    }
    let began = net.now;
    net.run_until(Duration::from_secs(30), |net| net.count(3) == 20);
    net.now.since(began)
}

#[test]
fn an_association_goes_on_over_a_relay_that_is_found_later() {
    for found in [[(1, 0), (4, 3)], [(1, 3), (4, 0)], [(8, 0), (8, 3)]] {
        let took = after_a_new_relay(found);
        assert!(took < Duration::from_secs(6), "{found:?}: {took:?}");
    }
}

#[test]
fn an_association_outlives_its_relay_where_links_carry_little() {
    for mtu in [700, 1000] {
        let mut net = row(4);
        net.mtu = mtu;
        let peer = reached(&mut net, 0, 3);
        let stream = net.open(0, peer, "logs", Mode::Reliable);
        net.send(0, peer, stream, &messages(1, 100));
        net.run(Duration::from_secs(1));
        let relay = through(&net, peer).unwrap();
        cut(&mut net, relay);
        let began = net.now;
        net.send(0, peer, stream, &messages(20, 900));
        net.run_until(Duration::from_secs(60), |net| net.count(3) == 21);
        let took = net.now.since(began);
        assert!(took < Duration::from_secs(6), "{mtu}: {took:?}");
    }
}

#[test]
fn an_address_moves_an_association_to_the_direct_path() {
    let mut net = row(3);
    let peer = reached(&mut net, 0, 2);
    net.fault = Box::new(|_, _, _| vec![MS * 5]);
    net.dial(0, 2, 5);
    net.run(Duration::from_secs(1));
    let direct = |net: &Net, at: usize, of: usize| {
        net.nodes[at].peer_stats(net.peer(at, of)).unwrap().path.udp_addr() == Some(addr(of))
    };
    assert!(direct(&net, 0, 2) && direct(&net, 2, 0), "both ends move");
    assert_eq!((net.peer(0, 2), through(&net, peer)), (peer, None));
    // And a way does not take it back while the direct path answers.
    net.run(Duration::from_secs(10));
    reached(&mut net, 0, 2);
    net.run(Duration::from_secs(5));
    assert!(direct(&net, 0, 2) && direct(&net, 2, 0));
}

#[test]
fn who_moved_to_a_direct_path_goes_back_to_a_way_when_that_dies() {
    let mut net = row(3);
    let peer = reached(&mut net, 0, 2);
    let stream = net.open(0, peer, "logs", Mode::Reliable);
    net.fault = Box::new(|_, _, _| vec![MS * 5]);
    net.dial(0, 2, 5);
    net.run(Duration::from_secs(20));
    assert_eq!(through(&net, peer), None);
    // It leaves the network in which both were.
    net.fault = Box::new(|_, from, to| if from.abs_diff(to) > 1 { vec![] } else { vec![MS * 5] });
    net.send(0, peer, stream, &messages(10, 100));
    net.run_until(Duration::from_secs(20), |net| net.count(2) == 10);
    assert_eq!((net.count(2), through(&net, peer)), (10, Some(1)));
    // And back.
    net.fault = Box::new(|_, _, _| vec![MS * 5]);
    net.run(Duration::from_secs(120));
    assert_eq!((net.peer(0, 2), through(&net, peer)), (peer, None));
}

/// They never needed anybody else, and both know a third.
#[test]
fn who_was_reached_directly_goes_on_over_others() {
    let mut net = row(3);
    net.fault = Box::new(|_, _, _| vec![MS * 5]);
    net.dial(0, 2, 5);
    net.run(Duration::from_secs(1));
    let peer = net.peer(0, 2);
    let stream = net.open(0, peer, "logs", Mode::Reliable);
    net.send(0, peer, stream, &messages(10, 100));
    net.run(Duration::from_secs(20));
    assert_eq!((net.count(2), through(&net, peer)), (10, None));
    net.fault = Box::new(|_, from, to| if from.abs_diff(to) > 1 { vec![] } else { vec![MS * 5] });
    let began = net.now;
    net.send(0, peer, stream, &messages(10, 100));
    net.run_until(Duration::from_secs(60), |net| net.count(2) == 20);
    let took = net.now.since(began);
    assert!(took < Duration::from_secs(8), "{took:?}");
    assert_eq!((net.peer(0, 2), through(&net, peer)), (peer, Some(1)));
}

/// Its addresses are silent, and there are many.
fn hidden(addresses: u16) -> (Net, Peer, StreamId) {
    let mut net = row(4);
    net.fault = Box::new(|_, from, to| if from.abs_diff(to) > 2 { vec![] } else { vec![MS * 5] });
    let entity = net.nodes[3].me;
    let way = |relay: usize| {
        Way::new([relay, 3].map(|n: usize| Nick::of(&net.nodes[n].me))).map(Path::via).unwrap()
    };
    let silent = (0..addresses).map(|port| Path::udp(([192, 0, 2, 9], port + 1).into()));
    let paths = [way(1), way(2)].into_iter().chain(silent).collect();
    net.command(0, Command::Dial { id: 1, entity, paths });
    net.run(Duration::from_secs(2));
    let peer = net.peer(0, 3);
    let stream = net.open(0, peer, "logs", Mode::Reliable);
    (net, peer, stream)
}

#[test]
fn a_search_for_addresses_holds_up_neither_new_keys_nor_other_ways() {
    for idle in [12, 15, 175, 185, 200, 400] {
        let (mut net, peer, stream) = hidden(13);
        net.run(Duration::from_secs(idle));
        let began = net.now;
        net.send(0, peer, stream, &messages(10, 100));
        net.run_until(Duration::from_secs(20), |net| net.count(3) == 10);
        assert!(net.now.since(began) < Duration::from_millis(500), "{idle} s: {:?}", net.now.since(began));
        let relay = through(&net, peer).unwrap();
        cut(&mut net, relay);
        let began = net.now;
        net.send(0, peer, stream, &messages(10, 100));
        net.run_until(Duration::from_secs(20), |net| net.count(3) == 20);
        assert!(net.now.since(began) < Duration::from_secs(2), "{idle} s: {:?}", net.now.since(began));
    }
}

#[test]
fn who_is_looked_for_keeps_no_core_busy() {
    let (mut net, _, _) = hidden(3);
    cut(&mut net, 3);
    let before = net.steps;
    net.run(Duration::from_secs(15));
    assert!(net.steps - before < 10_000, "{} steps in 15 s", net.steps - before);
}

#[test]
fn a_way_is_left_for_a_direct_path_as_soon_as_there_is_one() {
    let mut net = row(3);
    // Nothing gets through directly when it is dialled.
    net.fault = Box::new(|_, from, to| if from.abs_diff(to) > 1 { vec![] } else { vec![MS * 5] });
    let (entity, way) =
        (net.nodes[2].me, Way::new([1, 2].map(|n: usize| Nick::of(&net.nodes[n].me))).unwrap());
    net.command(0, Command::Dial { id: 1, entity, paths: vec![Path::udp(addr(2)), Path::via(way)] });
    net.run(Duration::from_secs(2));
    let peer = net.peer(0, 2);
    let stream = net.open(0, peer, "logs", Mode::Reliable);
    assert_eq!(through(&net, peer), Some(1));
    net.run(Duration::from_secs(60));
    assert_eq!(
        (net.peer(0, 2), through(&net, peer)),
        (peer, Some(1)),
        "it goes on, while addresses are silent"
    );
    net.fault = Box::new(|_, _, _| vec![MS * 5]);
    net.run(Duration::from_secs(120));
    assert_eq!((net.peer(0, 2), through(&net, peer)), (peer, None));
    net.send(0, peer, stream, &messages(10, 100));
    net.run(Duration::from_secs(1));
    assert_eq!(net.count(2), 10);
}

/// They talked directly until a cut, and the peer comes back elsewhere.
#[test]
fn a_new_address_is_dialled_while_the_old_one_still_is() {
    let mut net = row(3);
    net.fault = Box::new(|_, _, _| vec![MS * 5]);
    net.dial(0, 2, 5);
    net.run(Duration::from_secs(1));
    let peer = net.peer(0, 2);
    let stream = net.open(0, peer, "logs", Mode::Reliable);
    net.fault = Box::new(|_, from, to| if from.abs_diff(to) > 1 { vec![] } else { vec![MS * 5] });
    net.send(0, peer, stream, &messages(1, 100));
    net.run_until(Duration::from_secs(20), |net| net.count(2) == 1);
    net.run(Duration::from_secs(3));
    assert_eq!(through(&net, peer), Some(1));
    net.addrs[2] = addr(9);
    // Only its answers get through, as behind a router.
    let asked = std::rc::Rc::new(core::cell::Cell::new(false));
    net.fault = Box::new(move |_, from, to| {
        asked.set(asked.get() || (from, to) == (0, 2));
        if (from, to) == (2, 0) && !asked.get() { vec![] } else { vec![MS * 5] }
    });
    let now = net.now;
    net.nodes[0].with(now, peer, |session, _, now| session.know(now, vec![Path::udp(addr(9))]));
    net.settle(0);
    net.run(MS * 1500);
    assert_eq!(through(&net, peer), None);
}

/// The mesh says again and again which ways there are, the shortest first.
#[test]
fn ways_in_another_order_do_not_put_off_the_search_for_a_direct_path() {
    let (mut net, peer, _) = hidden(0);
    let way = |net: &Net, relay: usize| {
        Way::new([relay, 3].map(|n: usize| Nick::of(&net.nodes[n].me))).map(Path::via).unwrap()
    };
    let mut ways = [way(&net, 1), way(&net, 2)];
    let know = |net: &mut Net, paths: &[Path]| {
        let now = net.now;
        net.nodes[0].with(now, peer, |session, _, now| session.know(now, paths.to_vec()));
        net.settle(0);
    };
    know(&mut net, &[Path::udp(addr(3))]);
    net.fault = Box::new(|_, _, _| vec![MS * 5]);
    for _ in 0..6 {
        net.run(Duration::from_secs(9));
        ways.reverse();
        know(&mut net, &ways);
    }
    assert_eq!(through(&net, peer), None);
}

#[test]
fn who_is_no_peer_of_the_relay_is_not_reached_through_it() {
    let mut net = Net::new(3);
    net.dial(0, 1, 90);
    net.run(Duration::from_secs(1));
    let before = net.nodes[2].stats().datagrams_received;
    reach(&mut net, 0, 2);
    // Its neighbour says so, and says it again when it is asked a second time.
    net.run(Duration::from_secs(1));
    assert_eq!(net.nodes[2].stats().datagrams_received, before);
    assert_eq!(net.nodes[1].stats().relayed, 0);
    let failed = |e: &Event| matches!(e, Event::DialFailed { dial: 1, error: DialError::Unknown });
    assert!(net.events[0].iter().any(failed), "{:?}", net.events[0]);
}

#[test]
fn a_goodbye_reaches_who_is_reached_over_others() {
    let mut net = row(3);
    reached(&mut net, 0, 2);
    net.command(0, Command::Shutdown);
    net.run(Duration::from_secs(1));
    for peer in [1, 2] {
        let ended = |e: &Event| matches!(e, Event::Disconnected { reason: DownReason::ClosedByPeer(_), .. });
        assert!(net.events[peer].iter().any(ended), "{peer}: {:?}", net.events[peer]);
    }
}

#[test]
fn who_joins_while_it_is_looked_for_is_found() {
    let mut net = Net::new(3);
    net.fault = Box::new(|_, from, to| if from.abs_diff(to) > 1 { vec![] } else { vec![MS * 5] });
    net.dial(0, 1, 90);
    net.run(Duration::from_secs(1));
    reach(&mut net, 0, 2);
    net.run(MS * 100);
    net.dial(2, 1, 91);
    net.run(Duration::from_secs(1));
    assert!(net.events[0].iter().any(|e| matches!(e, Event::Connected { dial: Some(1), .. })));
}

#[test]
fn without_peers_there_is_no_way() {
    let mut net = Net::new(2);
    reach(&mut net, 0, 1);
    assert!(matches!(net.events[0][..], [Event::DialFailed { dial: 1, error: DialError::NoAddress }]));
}

#[test]
fn a_node_that_does_not_relay_still_uses_others() {
    let mut configs: Vec<_> = (0..3).map(|n| config(n, 1)).collect();
    (configs[0].relay, configs[2].relay) = (false, false);
    let mut net = join(configs.clone());
    reached(&mut net, 0, 2);
    configs[1].relay = false;
    let mut net = join(configs);
    reach(&mut net, 0, 2);
    net.run(Duration::from_secs(30));
    assert_eq!((net.nodes[0].peers().count(), net.nodes[1].stats().relayed), (1, 0));
}

/// The answers get lost. Nobody spins, and the dial ends in time.
#[test]
fn a_way_that_leads_in_one_direction_only_is_none() {
    let mut net = row(3);
    net.fault = Box::new(|_, from, to| if (from, to) == (2, 1) { vec![] } else { vec![MS * 5] });
    reach(&mut net, 0, 2);
    let steps = net.steps;
    net.run(Duration::from_secs(30));
    assert!(net.steps - steps < 2_000, "{}", net.steps - steps);
    assert_eq!(net.nodes[0].peers().count(), 1);
}

/// Found by a search: of 65,000 identities two share a nick.
#[test]
fn of_two_peers_with_one_nick_the_older_one_is_served() {
    let twin = |n: u16| {
        let mut seed = [0; 32];
        seed[..2].copy_from_slice(&n.to_le_bytes());
        Identity::from_seed(&seed)
    };
    let twins = [twin(17_079), twin(48_483)];
    assert_eq!(Nick::of(&twins[0].id()), Nick::of(&twins[1].id()));
    let mut configs: Vec<_> = (0..4).map(|n| config(n, 1)).collect();
    for (config, twin) in configs[2..].iter_mut().zip(twins) {
        config.identity = twin;
    }
    let mut net = Net::with(configs);
    for node in [0, 2, 3] {
        net.dial(node, 1, 90);
        net.run(Duration::from_secs(1));
    }
    reach(&mut net, 0, 3);
    net.run(Duration::from_secs(1));
    assert_eq!(net.nodes[0].peers().count(), 1, "the other one drops what it cannot read");
    reached(&mut net, 0, 2);
    assert_eq!(net.nodes[2].stats().drops.total(), 0);
    // Once it has left, the other one is served.
    let older = net.peer(1, 2);
    net.command(1, Command::Disconnect { peer: older, code: 0 });
    net.run(Duration::from_secs(1));
    reached(&mut net, 0, 3);
}

/// How long node 1 takes for `messages` of its own to node 2, over a line of 20 Mbit/s.
fn own_traffic(flood: bool) -> Duration {
    let mut net = row(3);
    let peer = reached(&mut net, 0, 2);
    let stream = net.open(0, peer, "flood", Mode::FireAndForget);
    let own = net.peer(1, 2);
    let logs = net.open(1, own, "logs", Mode::Reliable);
    net.line = Some((1, 20_000_000, net.now));
    if flood {
        net.send(0, peer, stream, &messages(30_000, 1000));
        net.run(Duration::from_secs(2));
    }
    let began = net.now;
    net.send(1, own, logs, &messages(4_000, 1000));
    let from = net.peer(2, 1);
    net.run_until(Duration::from_secs(60), |net| {
        net.received[2].iter().any(|((peer, _), messages)| *peer == from && messages.len() == 4_000)
    });
    net.now.since(began)
}

#[test]
fn a_flood_through_a_relay_leaves_it_its_share_of_the_link() {
    let (alone, beside) = (own_traffic(false), own_traffic(true));
    assert!(beside < alone * 5 / 2, "{beside:?} beside a flood, {alone:?} alone");
}

/// How long node 1 takes for `messages` of its own to node 2 over a link that carries 1,000 bytes. Node 0 may give it datagrams for node 2
/// that are longer, and go on whatever becomes of them.
fn beside_what_is_too_long(flood: bool) -> Duration {
    let mut net = row(3);
    net.mtu = 1000;
    let (own, hop) = (net.peer(1, 2), net.peer(0, 1));
    let logs = net.open(1, own, "logs", Mode::Reliable);
    let frames = [&[0x20, 0x08][..], &Nick::of(&net.nodes[2].me).get().to_le_bytes(), &[9; 1120]].concat();
    let began = net.now;
    net.send(1, own, logs, &messages(2_000, 1000));
    while net.count(2) < 2_000 {
        assert!(net.now.since(began) < Duration::from_secs(60), "{} came", net.count(2));
        for _ in 0..if flood { 4 } else { 0 } {
            let mut packet = [0; 1200];
            let len = net.nodes[0].forge_packet(hop, &frames, &mut packet).unwrap();
            let path = Path::udp(net.addrs[0]);
            net.input(1, Input::Datagram { path, ecn: Ecn::NotEct, data: &mut packet[..len] });
        }
        net.settle(1);
        net.run(MS * 2);
    }
    net.now.since(began)
}

#[test]
fn what_is_too_long_for_a_link_takes_nothing_from_its_own() {
    let (alone, beside) = (beside_what_is_too_long(false), beside_what_is_too_long(true));
    assert!(beside < alone * 5 / 2, "{beside:?} beside others, {alone:?} alone");
}

/// What a peer sends that breaks the rules, or tries to be clever.
#[test]
fn forged_frames_lead_nowhere() {
    let nick = |net: &Net, node: usize| Nick::of(&net.nodes[node].me).get().to_le_bytes();
    let forge = |frames: &dyn Fn(&Net) -> Vec<u8>| {
        let mut net = row(3);
        let (peer, frames) = (net.peer(0, 1), frames(&net));
        let mut packet = [0; 1200];
        let len = net.nodes[0].forge_packet(peer, &frames, &mut packet).unwrap();
        let path = Path::udp(net.addrs[0]);
        net.input(1, Input::Datagram { path, ecn: Ecn::NotEct, data: &mut packet[..len] });
        net.settle(1);
        net.run(Duration::from_secs(1));
        (net.nodes[1].stats().relayed, net.nodes[1].peers().count())
    };
    // A datagram for node 2 is passed on, whatever it is; one back to its sender, or for nobody, is not.
    assert_eq!(forge(&|net| [&[0x20, 0x08][..], &nick(net, 2), b"rubbish"].concat()), (1, 2));
    assert_eq!(forge(&|net| [&[0x20, 0x08][..], &nick(net, 0), b"rubbish"].concat()), (0, 2));
    assert_eq!(forge(&|_| [&[0x20, 0x08][..], &[9; 4], b"rubbish"].concat()), (0, 2));
    // At its end: a datagram like any from a socket.
    assert_eq!(forge(&|net| [&[0x20, 0x09][..], &nick(net, 2), b"rubbish"].concat()), (0, 2));
    // For the end of a way that this node never used.
    assert_eq!(forge(&|net| [&[0x21, 0x00][..], &nick(net, 2)].concat()), (0, 2));
    for malformed in [
        &[0x20][..],
        &[0x20, 0x00, 5],                   // nobody follows
        &[0x20, 0x0a, 1, 1, 1, 1],          // more had it than there are
        &[0x20, 0x38, 1, 1, 1, 1],          // seven
        &[0x20, 0x08, 0, 0, 0, 0, 5],       // no nick is zero
        &[0x21, 0x08, 1, 1, 1, 1, 2, 2, 2], // half a nick
    ] {
        assert_eq!(forge(&|_| malformed.to_vec()), (0, 1), "{malformed:?}");
    }
}

/// Ways with more relays are carried, though nobody looks for them yet.
#[test]
fn a_given_way_may_have_several_relays() {
    let mut net = Net::new(5);
    for n in 0..4 {
        net.dial(n, n + 1, 90);
    }
    net.run(Duration::from_secs(1));
    let way = Way::new((1..5).map(|n| Nick::of(&net.nodes[n].me))).unwrap();
    let entity = net.nodes[4].me;
    net.command(0, Command::Dial { id: 1, entity, paths: vec![Path::via(way)] });
    net.run(Duration::from_secs(1));
    let peer = net.peer(0, 4);
    let stream = net.open(0, peer, "logs", Mode::Reliable);
    let sent = messages(200, 900);
    net.send(0, peer, stream, &sent);
    net.run(Duration::from_secs(5));
    assert_eq!(net.got(4), sent);
}
