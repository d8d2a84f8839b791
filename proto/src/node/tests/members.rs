//! A mesh with a root: who may connect, and until when.

use super::*;
use crate::authority::{Grant, Guard, No, Right, void};
use crate::codec::Wire;
use crate::statement::{GIVEN, Issuer, Micros};
use crate::time::WallClock;

const DAY: Duration = Duration::from_secs(86_400);

fn root() -> Identity {
    Identity::from_seed(&[1; 32])
}

fn unix() -> Duration {
    DAY * 20_000
}

/// A grant for a node of [`config`].
fn grant(node: usize, ttl: Duration) -> Grant {
    let id = config(node, 1).identity.id();
    root().grant(id).join().ttl(ttl).issue(unix()).unwrap()
}

/// Nodes of a mesh with a root, who show these.
fn rooted(grants: Vec<Vec<u8>>) -> Net {
    let configs = grants.into_iter().enumerate().map(|(n, grant)| {
        let mesh = Mesh { id: MeshId(root().id().0), ..mesh() };
        Config { meshes: vec![mesh], grant, ..config(n, 1) }
    });
    let mut net = Net::with(configs.collect());
    for node in 0..net.nodes.len() {
        net.input(node, Input::Wall(WallClock { unix: unix(), max_error: Duration::ZERO }));
    }
    net
}

fn failure(net: &Net, node: usize, id: u64) -> Option<DialError> {
    net.events[node].iter().find_map(|event| match event {
        Event::DialFailed { dial, error } if *dial == id => Some(*error),
        _ => None,
    })
}

#[test]
fn who_has_no_grant_is_refused_at_the_handshake_by_both_ends() {
    let other = root().grant(config(3, 1).identity.id()).bear("acme").issue(unix()).unwrap();
    let mut net = rooted(vec![grant(0, DAY).to_vec(), Vec::new(), grant(0, DAY).to_vec(), other.to_vec()]);
    for (to, no) in [(1, No::Missing), (2, No::Stranger), (3, No::Narrow)] {
        net.dial(to, 0, 1);
        net.run(Duration::from_secs(1));
        assert_eq!(failure(&net, to, 1), Some(DialError::NotAdmitted(no)));
        net.dial(0, to, to as u64);
        net.run(Duration::from_secs(1));
        assert_eq!(failure(&net, 0, to as u64), Some(DialError::NoMember(no)));
    }
    assert_eq!(net.nodes[0].peers().count(), 0);
}

/// Nobody looks there at who signed what comes with a handshake, and a program of one's own can show anything.
#[test]
fn what_a_handshake_shows_gives_no_right_where_there_is_no_root() {
    let (ops, thief) = (root(), config(0, 1).identity.id());
    let grant = ops.grant(thief).in_mesh(mesh().id).call("deploy").issue(unix()).unwrap();
    let mut forged = grant.to_vec();
    *forged.last_mut().unwrap() ^= 1;
    for (from, to) in [(0, 1), (1, 0)] {
        let mut net = Net::new(2);
        net.input(1, Input::Wall(WallClock { unix: unix(), max_error: Duration::ZERO }));
        net.nodes[1].authority().guard("deploy", Guard::new([Right::Call]).by(ops.id())).unwrap();
        net.nodes[0].handshakes.show(forged.clone());
        net.dial(from, to, 1);
        net.run(Duration::from_secs(1));
        let may = |net: &Net| {
            let members = net.nodes[1].members.as_ref().unwrap();
            members.pass(net.now, &thief, Right::Call, "deploy").map(drop)
        };
        assert_eq!((net.nodes[1].peers().count(), may(&net)), (1, Err(No::Missing)));
        // What comes over a lane is looked at first.
        net.nodes[1].authority().show(&thief, grant.clone());
        assert_eq!(may(&net), Ok(()));
    }
}

#[test]
fn a_grant_that_was_passed_on_twice_lets_in_from_either_side() {
    let (one, two) = (Identity::from_seed(&[2; 32]), Identity::from_seed(&[3; 32]));
    let first = root().grant(one.id()).join().hops(2).issue(unix()).unwrap();
    let second = one.grant(two.id()).join().hops(1).under(&first).issue(unix()).unwrap();
    let long =
        |node| two.grant(config(node, 1).identity.id()).join().under(&second).issue(unix()).unwrap().to_vec();
    assert!(long(0).len() > 440);
    let mut net = rooted(vec![long(0), long(1)]);
    net.dial(0, 1, 1);
    net.run(Duration::from_secs(1));
    assert_eq!((failure(&net, 0, 1), net.nodes[0].peers().count()), (None, 1));
    // New keys take the same proof.
    net.run(Duration::from_secs(600));
    assert_eq!(net.nodes[0].peers().count(), 1);
}

#[test]
fn who_is_revoked_or_whose_time_is_over_is_disconnected() {
    let minute = Duration::from_secs(60);
    let mut net = rooted(vec![grant(0, DAY).to_vec(), grant(1, DAY).to_vec(), grant(2, minute).to_vec()]);
    net.dial(0, 1, 1);
    net.dial(0, 2, 2);
    net.run(Duration::from_secs(1));
    assert_eq!(net.nodes[0].peers().count(), 2);
    let revoked = config(1, 1).identity.id();
    let said = void(&root(), unix().as_micros() as u64, Some(revoked)).unwrap();
    net.nodes[0].members.as_mut().unwrap().authority.hear(unix().as_micros() as u64, &said);
    net.input(0, Input::Timeout);
    net.settle(0);
    net.run(Duration::from_secs(1));
    let down = |net: &Net, node: usize| {
        let reason = |event: &Event| match event {
            Event::Disconnected { reason, .. } => Some(*reason),
            _ => None,
        };
        net.events[node].iter().find_map(reason)
    };
    assert_eq!(down(&net, 1), Some(DownReason::ClosedByPeer(65_534)));
    net.dial(1, 0, 3);
    net.run(Duration::from_secs(1));
    assert_eq!(failure(&net, 1, 3), Some(DialError::NotAdmitted(No::Revoked)));
    // Clocks may differ by half a minute.
    net.run(Duration::from_secs(86));
    assert_eq!((down(&net, 2), net.nodes[0].peers().count()), (None, 1));
    net.run(Duration::from_secs(3));
    assert_eq!((down(&net, 2), net.nodes[0].peers().count()), (Some(DownReason::ClosedByPeer(65_534)), 0));
}

#[test]
fn a_grant_that_ends_soon_is_told_once() {
    let mut net = rooted(vec![grant(0, DAY * 8).to_vec()]);
    let told = |net: &mut Net, days: u32| {
        let unix = unix() + DAY * days;
        net.input(0, Input::Wall(WallClock { unix, max_error: Duration::ZERO }));
        net.settle(0);
        net.events[0].iter().filter(|event| matches!(event, Event::GrantEnds { .. })).count()
    };
    assert_eq!([5, 7, 7].map(|days| told(&mut net, days)), [0, 1, 1]);
    net.nodes[0].show(grant(0, DAY * 200).to_vec());
    assert_eq!([7, 165, 171, 171].map(|days| told(&mut net, days)), [1, 1, 2, 2]);
    let left = |event: &Event| if let Event::GrantEnds { left } = event { Some(*left) } else { None };
    let left: Vec<_> = net.events[0].iter().filter_map(left).collect();
    assert_eq!(left, [DAY, DAY * 29]);
}

#[test]
fn that_a_grant_ends_by_a_wrong_clock_is_taken_back_and_told_in_time() {
    let mut net = rooted(vec![grant(0, DAY * 8).to_vec()]);
    for days in [7, 1, 1, 7] {
        let wall = WallClock { unix: unix() + DAY * days, max_error: Duration::ZERO };
        net.input(0, Input::Wall(wall));
        net.settle(0);
    }
    let ends = |event: &Event| match event {
        Event::GrantEnds { .. } => Some(true),
        Event::GrantRenewed => Some(false),
        _ => None,
    };
    assert_eq!(net.events[0].iter().filter_map(ends).collect::<Vec<_>>(), [true, false, true]);
}

/// The clock is read once a minute, which is too seldom for a grant of a minute.
#[test]
fn a_grant_that_ends_is_told_in_time_and_the_next_one_shown() {
    let second = Duration::from_secs(1);
    let mut net = rooted(vec![grant(0, DAY).to_vec(), grant(1, second * 60).to_vec()]);
    net.dial(0, 1, 1);
    net.run(second * 44);
    let is_told = |net: &Net| net.events[1].iter().any(|event| matches!(event, Event::GrantEnds { .. }));
    assert!(!is_told(&net));
    net.run(second * 2);
    assert!(is_told(&net));
    let me = config(1, 1).identity.id();
    let next = root().grant(me).join().issue(unix() + second * 46).unwrap();
    // The mesh told it to this node, and its peer takes no part in that.
    let wall = (unix() + second * 46).as_micros() as Micros;
    let told = Issuer::new(MeshId(root().id().0), root()).issue(wall, GIVEN, &me.0, 3600, &next.to_vec());
    net.nodes[1].authority().hear(wall, &told.unwrap());
    net.nodes[1].show(next.to_vec());
    net.settle(1);
    net.run(second * 60);
    assert_eq!(net.nodes[0].peers().count(), 1, "it is connected although the first one is over");
}

/// The peer is reached through a relay, and its address is being dialled in vain.
#[test]
fn the_next_grant_is_shown_also_while_a_direct_path_is_looked_for() {
    let second = Duration::from_secs(1);
    let mut net =
        rooted([(0, second * 60), (1, DAY), (2, DAY)].map(|(n, ttl)| grant(n, ttl).to_vec()).into());
    [(0, 1), (2, 1), (0, 2)].into_iter().for_each(|(from, to)| net.dial(from, to, to as u64));
    net.run(second);
    let peer = net.peer(0, 2);
    let stream = net.open(0, peer, "logs", Mode::Reliable);
    net.run(second * 30);
    net.fault = Box::new(|_, from, to| if from.abs_diff(to) > 1 { vec![] } else { vec![MS * 5] });
    net.send(0, peer, stream, &messages(1, 100));
    net.run_until(second * 20, |net| net.count(2) == 1);
    net.run(second * 3);
    assert!(net.nodes[0].dials.contains_key(&net.nodes[2].me));
    let (me, since) = (net.nodes[0].me, net.now.since(Instant::ZERO) - second);
    let next = root().grant(me).join().issue(unix() + since).unwrap();
    net.nodes[0].show(next.to_vec());
    net.settle(0);
    net.run(second * 60);
    let ended: Vec<_> = net.events[0].iter().filter(|e| matches!(e, Event::Disconnected { .. })).collect();
    assert!(ended.is_empty(), "{ended:?}");
}
