//! A caller loses its right while it is cut off from the server.

use std::sync::{Arc, Mutex};

use net_sdk::{Guard, Mesh, Right, rt};
use net_sim::{LinkConfig, Sim, World, WorldConfig, check, ensure};

use crate::common::machines::identity;
use crate::common::script::{joined, node, on};
use crate::common::secs;

/// The grant was passed on below the key of a guard, and nobody shows it when it is revoked: nothing tells that an answer rests on it.
#[test]
fn a_call_that_waits_does_not_begin_after_its_grant_was_revoked() {
    check("a_call_that_waits_does_not_begin_after_its_grant_was_revoked", 1, |s: Sim| {
        let world =
            &mut World::new(WorldConfig { right_clocks: true, ..s.config().link(LinkConfig::default()) });
        let (there, b) = node(world, Mesh::builder())?;
        let (here, a) = joined(world, Mesh::builder(), &b)?;
        let [ops, foreman] = [8, 9];
        let begun = Arc::<Mutex<Vec<u32>>>::default();
        let (server, notes) = (b.clone(), begun.clone());
        let _served = on(world, there, "it serves", async move {
            server.guard("deploy", Guard::new([Right::Call]).by(identity(ops).id())).await.unwrap();
            let deploy = move |_, version: u32| {
                notes.lock().unwrap().push(version);
                async move {
                    rt::sleep(secs(200)).await;
                    Ok(version)
                }
            };
            server.serve("deploy", deploy).limit(1).await.unwrap()
        })?;
        let (caller, ticket) = (a.clone(), b.ticket());
        let (grant, _calls) = on(world, here, "it calls twice", async move {
            let (ops, foreman) = (identity(ops), identity(foreman));
            let held = ops.grant(foreman.id()).in_mesh(caller.mesh_id()).call("deploy").hops(1);
            let held = held.issue(rt::unix()).unwrap();
            let grant = foreman.grant(caller.id()).call("deploy").under(&held).issue(rt::unix()).unwrap();
            caller.show(&grant).await.unwrap();
            let peer = caller.connect(ticket).await.unwrap();
            peer.may(Right::Call, "deploy").await.unwrap().unwrap();
            let mut calls = Vec::new();
            for version in [1, 2] {
                let call = peer.call::<u32>("deploy", &version).within(secs(1000));
                calls.push(rt::spawn(async move { call.await.is_ok() }));
                rt::sleep(secs(1)).await;
            }
            (grant, calls)
        })?;
        world.partition(&[here], &[there], true);
        world.eventually(secs(150), "the caller is away", |_| b.peers().is_empty())?;
        let server = b.clone();
        on(world, there, "it is revoked", async move {
            let _revoked = server.revoke_grant(&identity(foreman), &grant).await.unwrap();
        })?;
        world.run_for(secs(250))?;
        let begun = begun.lock().unwrap().clone();
        ensure(world, begun == [1], || format!("these calls began: {begun:?}"))
    });
}
