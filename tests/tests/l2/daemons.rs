//! A daemon that moves, on the real tokio driver.

use std::future::pending;

use net_sdk::{Invite, MeshId, MeshKey, MeshSecret, rt};
use net_sim::hosts::{Machine, Outcome};
use net_sim::{LinkConfig, check};
use net_tests::lab::counter::{Counter, tour};

use crate::secs;

async fn live(machine: Machine) -> Outcome {
    let secret = MeshSecret { id: MeshId([1; 32]), key: MeshKey([2; 32]) };
    let node = match machine.index() {
        0 => machine.mesh_builder().mesh(secret),
        _ => machine.mesh_builder().join(&Invite { ticket: machine.ticket(0), mesh: secret }),
    };
    let mesh = node.dir("node").start().await?;
    let _host = mesh.hosts::<Counter>().await?;
    if machine.index() > 0 {
        pending::<()>().await;
    }
    tour(&mesh, [0, 1, 2].map(|host| machine.entity(host))).await?;
    Ok(())
}

#[test]
fn a_counter_moves_ten_times_while_packets_are_lost() {
    check("l2_tour", 1, |s| {
        let mut hosts = s.hosts().link(LinkConfig::default().with_loss(10_000));
        for _ in 0..3 {
            hosts.spawn(|machine| rt::enter(machine.runtime(), Box::pin(live(machine))));
        }
        hosts.eventually(secs(120), "ten moves", |h| h.is_done(0))?;
        hosts.at_end()
    });
}
