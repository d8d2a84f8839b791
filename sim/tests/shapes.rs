//! Every shape of a call in virtual time, under faults.

#[path = "common/shapes.rs"]
mod every;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use net_sdk::call::Ran;
use net_sdk::rt;
use net_sim::plan::Kind;
use net_sim::{Topology, check};

use crate::common::secs;

#[test]
fn every_shape_of_a_call_runs() {
    check("every_shape_of_a_call_runs", 2, |s| {
        let mut fleet = s.fleet(Topology::Line(2));
        fleet.spawn_all(|seat| {
            let rounds = Arc::new(AtomicU32::new(0));
            let (seat, done) = (seat.clone(), rounds.clone());
            let task = async move {
                let mesh = seat.mesh_builder().start().await.unwrap();
                if seat.node() == 0 {
                    let _on = every::serve(&mesh).await.unwrap();
                    std::future::pending::<()>().await;
                }
                loop {
                    rt::sleep(secs(1)).await;
                    let Ok(peer) = mesh.connect(seat.ticket(0)).await else { continue };
                    match every::call(&mesh, &peer).await {
                        Ok(()) => _ = done.fetch_add(1, Relaxed),
                        Err(error) => assert_ne!(error.ran(), Ran::Yes, "{error}"),
                    }
                }
            };
            (rounds, task)
        });
        fleet.faults([Kind::NET, Kind::CRASH]);
        fleet.run_for(secs(5))?;
        fleet.heal();
        let before = fleet.view(|v| v.get(1).map_or(0, |rounds| rounds.load(Relaxed)));
        fleet.eventually(secs(120), "all shapes", |v| v.get(1).is_some_and(|n| n.load(Relaxed) > before))
    });
}
