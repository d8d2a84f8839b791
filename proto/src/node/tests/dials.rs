//! Dials over bad links, to many addresses, and while the network changes.

use super::*;

fn far(n: u8) -> Path {
    Path::udp(core::net::SocketAddr::from(([192, 0, 2, n], 7000)))
}

/// How many of `dials` come through where each datagram is lost with this chance.
fn through(dials: u64, percent: u64) -> u64 {
    let comes = |seed: u64| {
        let mut net = Net::new(2);
        let mut dice = Entropy::new(&[seed as u8; 32], "loss");
        net.fault = Box::new(move |_, _, _| if dice.below(100) < percent { vec![] } else { vec![MS * 20] });
        net.dial(0, 1, 1);
        net.run(Duration::from_secs(21));
        net.connected(0) > 0
    };
    (0..dials).filter(|seed| comes(*seed)).count() as u64
}

/// A question and its answer both have to arrive: one attempt in four does.
#[test]
fn a_dial_comes_through_where_half_of_everything_is_lost() {
    let came = through(100, 50);
    assert!(came >= 98, "{came} of 100");
}

/// Several callers want one peer, each knows other addresses, and only those of the last are right.
#[test]
fn every_caller_has_his_addresses_dialled() {
    let mut net = Net::new(2);
    let entity = net.nodes[1].me;
    let wrong = |from: u8| (from..from + 16).map(far).collect::<Vec<_>>();
    for id in 0..3 {
        net.command(0, Command::Dial { id, entity, paths: wrong(16 * id as u8) });
        net.run(MS * 100);
    }
    // More at once than one message goes to.
    let paths = wrong(100).into_iter().chain([Path::udp(net.addrs[1])]).collect();
    net.command(0, Command::Dial { id: 3, entity, paths });
    net.run_until(Duration::from_secs(2), |net| net.connected(0) == 4);
}

#[test]
fn a_dial_has_more_addresses_than_one_message_goes_to() {
    let mut net = Net::new(2);
    let paths = (0..20).map(far).chain([Path::udp(net.addrs[1])]).collect();
    let entity = net.nodes[1].me;
    net.command(0, Command::Dial { id: 1, entity, paths });
    net.run_until(Duration::from_secs(2), |net| net.connected(0) == 1);
}

/// The peer was looked for in vain for a while, so it is seldom asked; then the network comes back, and the application says so.
#[test]
fn who_is_looked_for_is_asked_at_once_when_the_network_changed() {
    for away in [12, 14, 16] {
        let (mut net, peer) = Net::joined();
        let stream = net.open(0, peer, "s", Mode::Reliable);
        net.send(0, peer, stream, &messages(1, 10));
        net.run(Duration::from_secs(1));
        net.fault = Box::new(|_, _, _| vec![]);
        net.send(0, peer, stream, &messages(1, 10));
        net.run(Duration::from_secs(away));
        net.fault = Box::new(|_, _, _| vec![MS * 5]);
        let epochs = net.nodes[0].stats().epochs;
        net.command(0, Command::NetworkChanged);
        net.run_until(MS * 400, |net| net.nodes[0].stats().epochs > epochs && net.count(1) == 2);
    }
}

/// At home the peer is reached at its private address, from outside at its public one. `begin` after the first handshake, nobody is
/// where the other one looks for him any more; `told`: the application says that the network changed. How long it takes until data
/// goes on.
fn from_home_to_outside(begin: Duration, told: bool, max_active: usize) -> Duration {
    let mut configs = vec![config(0, 1), config(1, 1)];
    configs.iter_mut().for_each(|c| c.max_active = max_active);
    let mut net = Net::with(configs);
    let outside = core::net::SocketAddr::from(([198, 51, 100, 7], 7000));
    let (entity, paths) = (net.nodes[1].me, vec![Path::udp(net.addrs[1]), Path::udp(outside)]);
    net.command(0, Command::Dial { id: 1, entity, paths });
    net.run(Duration::from_secs(1));
    let peer = net.peer(0, 1);
    let stream = net.open(0, peer, "s", Mode::Reliable);
    net.send(0, peer, stream, &messages(1, 10));
    net.run(begin - Duration::from_secs(1));
    net.addrs = vec![core::net::SocketAddr::from(([203, 0, 113, 9], 1)), outside];
    let left = net.now;
    if told {
        net.command(0, Command::NetworkChanged);
    }
    net.send(0, peer, stream, &messages(1, 10));
    net.run_until(Duration::from_secs(60), |net| net.count(1) == 2);
    assert!(!net.events.iter().flatten().any(|e| matches!(e, Event::Disconnected { .. })));
    net.now.since(left)
}

#[test]
fn a_peer_is_found_at_another_of_its_addresses() {
    // Also where more than 16 others are in use, who are asked before this one.
    for max_active in [16, 0] {
        // Also while keys are renewed, which is every two minutes.
        for begin in [2_000, 118_500, 119_000, 119_500, 120_000].map(|ms| MS * ms) {
            let [alone, told] = [false, true].map(|told| from_home_to_outside(begin, told, max_active));
            let soon = alone < Duration::from_secs(5) && told < Duration::from_secs(2);
            assert!(soon, "after {begin:?}: {alone:?}, {told:?}");
        }
    }
}

/// A machine stands still, or is suspended for a while. What its peer had said lies in the socket, and the peer is gone since.
#[test]
fn what_lay_in_the_socket_does_not_say_who_is_there() {
    let (mut net, peer) = Net::joined();
    let stream = net.open(0, peer, "s", Mode::Reliable);
    net.send(0, peer, stream, &messages(1, 10));
    net.run(Duration::from_secs(1));
    let server = net.peer(1, 0);
    net.send(1, server, stream, &messages(1, 10));
    net.fault = Box::new(|_, _, _| vec![]);
    net.pause(0, Duration::from_secs(60));
    assert_eq!(net.count(0), 1);
    let before = net.connected(0);
    net.dial(0, 1, 2);
    net.run(Duration::from_secs(30));
    assert_eq!(net.connected(0), before, "nobody is there");
}

/// Node 0 has so many peers that it asks this one seldom, and tells it something `every` so often. The peer moves to its other address,
/// where it hears from node 0 alone, and is heard only once node 0 spoke to it. How long until it hears something. `before`: messages of
/// 10 kB that were sent before, and left a window that small ones take minutes to fill.
fn told_now_and_then(every: Duration, before: usize) -> Duration {
    let mut configs: Vec<_> = (0..3).map(|n| config(n, 1)).collect();
    configs[0].max_active = 1;
    let mut net = Net::with(configs);
    let (entity, other) = (net.nodes[1].me, "10.0.7.7:1".parse().unwrap());
    let paths = vec![Path::udp(net.addrs[1]), Path::udp(other)];
    net.command(0, Command::Dial { id: 1, entity, paths });
    net.dial(0, 2, 2);
    net.run(Duration::from_secs(1));
    let both = [net.peer(0, 1), net.peer(0, 2)].map(|peer| (peer, net.open(0, peer, "s", Mode::Reliable)));
    let tell = |net: &mut Net| both.iter().for_each(|(peer, s)| net.send(0, *peer, *s, &messages(1, 10)));
    both.iter().for_each(|(peer, s)| net.send(0, *peer, *s, &messages(before, 10_000)));
    tell(&mut net);
    net.run(Duration::from_secs(1));
    let before = net.count(1);
    net.addrs[1] = other;
    let mut spoken = false;
    net.fault = Box::new(move |_, from, to| {
        spoken |= (from, to) == (0, 1);
        if from == 1 && !spoken { vec![] } else { vec![MS * 10] }
    });
    let start = net.now;
    while net.count(1) == before {
        assert!(net.now.since(start) < Duration::from_secs(100), "{every:?}");
        tell(&mut net);
        net.run(every);
    }
    net.now.since(start)
}

#[test]
fn who_is_told_something_now_and_then_is_looked_for_in_time() {
    for (every, before) in [5, 20, 50, 200, 500].into_iter().flat_map(|every| [(every, 0), (every, 300)]) {
        let took = told_now_and_then(MS * every, before);
        assert!(took < Duration::from_secs(5), "every {every} ms, after {before}: {took:?}");
    }
}

/// As over a relay that stands still for a moment, while the peer finds a direct path.
#[test]
fn keys_whose_first_packet_is_overtaken_do_not_take_the_place_of_the_next_ones() {
    let (mut net, peer) = Net::joined();
    let (stream, entity) = (net.open(0, peer, "s", Mode::Reliable), net.nodes[1].me);
    let epochs = |net: &Net, at: usize| net.nodes[at].peer_stats(net.peer(at, 1 - at)).unwrap().epochs;
    let renew = |net: &mut Net, id: u64| {
        net.command(0, Command::Dial { id, entity, paths: vec![far(1)] });
        net.run_until(Duration::from_secs(1), |net| epochs(net, 0) == id);
        net.send(0, peer, stream, &messages(1, 10));
        net.run(MS);
    };
    renew(&mut net, 2);
    let late = core::mem::take(&mut net.wire);
    renew(&mut net, 3);
    net.run(MS * 10);
    assert_eq!(epochs(&net, 1), 2);
    net.wire.extend(late);
    net.run(Duration::from_secs(1));
    assert_eq!(epochs(&net, 1), 3);
    net.send(0, peer, stream, &messages(1, 10));
    net.run(MS * 100);
    let stats = net.nodes[0].peer_stats(peer).unwrap();
    assert_eq!((net.count(1), stats.in_flight), (3, 0), "each understands the other");
}
