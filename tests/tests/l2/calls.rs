//! Calls on the real tokio driver: every shape, and how short the test of a client and its server can be.

#[path = "../../../sim/tests/common/shapes.rs"]
mod shapes;

use std::collections::BTreeSet;
use std::future::{pending, ready};
use std::sync::{Arc, Mutex};

use net_sim::plan::Kind;
use net_sim::{LinkConfig, Swarm, check};
use tokio::time::sleep;

use crate::{ms, secs};

#[test]
fn every_shape_of_a_call_runs() {
    check("l2_shapes", 1, |s| {
        let mut hosts = s.hosts().link(LinkConfig::default().with_loss(10_000));
        hosts.spawn(|machine| async move {
            let mesh = machine.mesh_builder().start().await?;
            let _on = shapes::serve(&mesh).await?;
            pending().await
        });
        hosts.spawn(|machine| async move {
            let mesh = machine.mesh_builder().start().await?;
            let peer = mesh.connect(machine.ticket(0)).await?;
            // The server takes no virtual time to offer them all.
            sleep(ms(100)).await;
            Ok(shapes::call(&mesh, &peer).await?)
        });
        hosts.eventually(secs(60), "all shapes", |h| h.is_done(1))?;
        hosts.at_end()
    });
}

/// Packets are lost, doubled and late, and both machines crash. The server's book outlives it.
#[test]
fn every_order_is_booked_whatever_happens() {
    check("every_order_is_booked_whatever_happens", 3, |s| {
        let plan = s.plan(&Swarm::new("shop", 2, s.time(secs(5))).allow(Kind::CRASH));
        let (mut hosts, book) = (s.hosts(), Arc::new(Mutex::new(BTreeSet::new())));
        let kept = book.clone();
        hosts.spawn(move |machine| {
            let book = kept.clone();
            let buy = move |_, order: u32| ready(Ok(book.lock().unwrap().insert(order)));
            async move {
                let mesh = machine.mesh_builder().start().await?;
                let _on = mesh.serve("buy", buy).await?;
                pending().await
            }
        });
        hosts.spawn(|machine| async move {
            let (mesh, mut order) = (machine.mesh_builder().start().await?, 0);
            while order < 50 {
                sleep(ms(100)).await;
                let Ok(shop) = mesh.connect(machine.ticket(0)).await else { continue };
                order += u32::from(shop.call::<bool>("buy", &order).await.is_ok());
            }
            Ok(())
        });
        hosts.run_plan(&plan)?;
        hosts.heal();
        hosts.eventually(secs(120), "all orders", |h| h.is_done(1) && book.lock().unwrap().len() == 50)
    });
}
