//! What is checked of neighbours and ways finds planted bugs:
//! `cargo test -p net-proto --features planted,testing --test mesh_planted`.
#![cfg(feature = "planted")]

#[allow(dead_code)]
mod town;

use net_proto::identity::EntityId;
use net_proto::mesh::overlay::{Overlay, Step};
use net_proto::mesh::route::Routes;
use net_proto::mesh::says::ShortId;
use net_proto::planted::{ALL, Bug, choose};
use net_proto::time::{Duration, Instant};
use town::Town;

/// A town comes up, loses a third of its nodes, and is split for a while.
fn neighbours() -> Result<(), String> {
    let mut town = Town::new(150, 1, 300);
    town.run(Duration::from_secs(200));
    town.check()?;
    town.kill((0..150).filter(|at| at % 3 == 0));
    town.run(Duration::from_secs(200));
    town.check()?;
    town.split(|at| u8::from(at % 2 == 0));
    town.run(Duration::from_secs(300));
    town.split(|_| 0);
    town.run(Duration::from_secs(300));
    town.check()
}

/// Somebody names a link that the other end does not.
fn ways() -> Result<(), String> {
    let [me, peer, liar] = [0, 1, 2].map(|n| EntityId([n; 32]));
    let mut routes = Routes::new(me);
    routes.own(peer, Some(1));
    routes.links(peer, 0, &[]);
    routes.links(liar, 0, &[(ShortId::of(&peer), 1)]);
    routes.plant(&routes.tree());
    if routes.reaches(&liar) { Err("one end alone made a link".into()) } else { Ok(()) }
}

/// An application disconnects two nodes again and again.
fn disconnects() -> Result<(), String> {
    let [me, peer] = [0, 1].map(|n| EntityId([n; 32]));
    let mut overlay = Overlay::new(me);
    [me, peer].into_iter().for_each(|id| overlay.member(Instant::ZERO, id, true));
    for second in 0..8 {
        let now = Instant::ZERO + Duration::from_secs(second);
        overlay.closed(now, &peer);
        let mut is_dialled = false;
        while let Some(step) = overlay.poll(now) {
            if step == Step::Dial(peer) {
                is_dialled = true;
                overlay.up(now, peer, Duration::from_millis(20));
            }
        }
        if !is_dialled {
            return Err(format!("disconnected {second} times, and not dialled again"));
        }
    }
    Ok(())
}

/// Which bug is planted is a setting of the process, so one test tries all.
#[test]
fn planted_bugs_are_found() {
    let run = || neighbours().and_then(|()| ways()).and_then(|()| disconnects());
    assert_eq!(run(), Ok(()));
    // What comes behind them is wrong with other machines.
    let here = |bug: &Bug| bug.of_mesh() && *bug as u16 <= Bug::OneSided as u16;
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| here(bug)) {
        choose(*bug);
        let found = run();
        choose(Bug::None);
        println!("{name}: {}", found.expect_err(&format!("{name} is not found")));
    }
}
