//! Which node gets a daemon. Where bugs are planted, one test calls the others.

use std::collections::BTreeMap;

use net_proto::entropy::Entropy;
use net_proto::handover::{DaemonId, Failure, Refusal, Terms};
use net_proto::identity::EntityId;
use net_proto::mesh::index::caps;
use net_proto::placement::{DAEMONS, Room, place, spread, zone};

fn room(version: u8, is_durable: bool, memory: u32) -> Room {
    Room::new("Total", version, is_durable, [(DAEMONS.into(), 8), ("memory_mb".into(), memory)].into())
}

fn terms(memory: u32) -> Terms {
    Terms {
        kind: "Total".into(),
        version: 2,
        needs: [("memory_mb".into(), memory)].into(),
        ..Terms::default()
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn each_node_that_is_out_has_its_reason() {
    let terms = Terms { is_durable: true, on: "gpu".into(), ..terms(100) };
    let gpu = |room: Room| Ok(room.tags().tag("gpu"));
    let unsaid = Room::new("Total", 2, true, [(DAEMONS.into(), 8)].into());
    let memory = || Err(Refusal::NoRoom("memory_mb".into()).into());
    let nodes = [
        (gpu(room(3, true, 1000)), Ok(875)),
        (gpu(room(2, true, 200)), Ok(500)),
        (gpu(room(2, true, 100)), Ok(0)),
        (gpu(room(2, true, 99)), memory()),
        (gpu(unsaid), memory()),
        (gpu(room(1, true, 1000)), Err(Refusal::OlderVersion.into())),
        (gpu(room(2, false, 1000)), Err(Refusal::NoDirectory.into())),
        (Ok(room(2, true, 1000).tags()), Err(Refusal::Unfit("gpu".into()).into())),
        (Ok(caps().tag("gpu")), Err(Refusal::NoKind.into())),
        (Err(Failure::Unreachable), Err(Failure::Unreachable)),
    ];
    let placed =
        place(7, &terms, nodes.iter().zip(0..).map(|((said, _), n)| (EntityId([n; 32]), said.clone())));
    assert!(placed.iter().all(|(node, verdict)| *verdict == nodes[usize::from(node.0[0])].1), "{placed:?}");
    let order: Vec<_> = placed.iter().map(|(node, _)| node.0[0]).collect();
    assert_eq!((&order[..3], order.len()), (&[0, 1, 2][..], nodes.len()));
}

#[cfg_attr(not(feature = "planted"), test)]
fn those_who_place_at_the_same_time_choose_different_hosts() {
    let mut chosen = [0; 5];
    for key in 0..400 {
        let nodes = [1000, 1100, 1200, 1300, 200].into_iter().zip(0..);
        let nodes = nodes.map(|(memory, n)| (EntityId([n; 32]), Ok(room(2, true, memory).tags())));
        chosen[usize::from(place(key, &terms(150), nodes)[0].0.0[0])] += 1;
    }
    assert!(chosen[..4].iter().all(|count| *count > 60) && chosen[4] == 0, "{chosen:?}");
}

/// Whatever it announced last.
#[cfg_attr(not(feature = "planted"), test)]
fn a_host_is_never_overfull_and_takes_what_fits() {
    let (mut entropy, mut room) = (Entropy::new(&[1; 32], "room"), room(2, true, 1000));
    let (empty, mut here) = (room.tags(), BTreeMap::new());
    for _ in 0..2_000 {
        let (daemon, memory) = (DaemonId([entropy.u64() as u8 % 24; 32]), entropy.u64() as u32 % 200);
        if here.remove(&daemon).is_some() {
            room.give_back(&daemon);
            continue;
        }
        let fits = here.len() < 8 && here.values().sum::<u32>() + memory <= 1000;
        assert_eq!(room.take(daemon, &terms(memory), empty.clone()).is_ok(), fits);
        here.extend(fits.then_some((daemon, memory)));
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn replicas_go_as_far_apart_as_they_can() {
    // The freest first. The last one is too small.
    let hosts = [("@eu/1", 800), ("@eu/1", 400), ("@eu/2", 200), ("@us", 100), ("@asia", 99)];
    let said = |node: &EntityId| {
        let (at, memory) = hosts[usize::from(node.0[0])];
        room(2, true, memory).at(at, 1).tags()
    };
    let mut siblings = Vec::new();
    loop {
        let nodes = (0..5).map(|n| EntityId([n; 32])).map(|node| (node, Ok(said(&node))));
        let mut verdicts = place(7, &terms(100), nodes);
        spread(&mut verdicts, &siblings, |node| zone("Total", &said(node)));
        let (node, Ok(_)) = &verdicts[0] else { break };
        siblings.push(*node);
    }
    assert_eq!(siblings, [0, 3, 2, 1].map(|n| EntityId([n; 32])));
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_found() {
    use net_proto::planted::{ALL, Bug, choose};

    let tests: [fn(); 4] = [
        each_node_that_is_out_has_its_reason,
        those_who_place_at_the_same_time_choose_different_hosts,
        a_host_is_never_overfull_and_takes_what_fits,
        replicas_go_as_far_apart_as_they_can,
    ];
    tests.into_iter().for_each(|test| test());
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_placement()) {
        choose(*bug);
        let is_found = tests.into_iter().any(|test| std::panic::catch_unwind(test).is_err());
        choose(Bug::None);
        assert!(is_found, "{name}");
    }
}
