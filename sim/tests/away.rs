//! A node loses its right, and then it or its server is away for a while.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use net_sdk::call::{Cause, Ran};
use net_sdk::channel::Item;
use net_sdk::{Guard, Mesh, No, Right, Ticket, rt};
use net_sim::{LinkConfig, Sim, World, WorldConfig, check, ensure};

use crate::common::machines::identity;
use crate::common::script::{joined, node, on, start};
use crate::common::{MS, secs};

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

/// Its process stands still until the handler is done and the service is gone. Then it shows its grant and asks again.
#[test]
fn who_was_away_gets_its_answer_unless_it_was_revoked() {
    check("who_was_away_gets_its_answer_unless_it_was_revoked", 2, |s: Sim| {
        for is_revoked in [false, true] {
            let world =
                &mut World::new(WorldConfig { right_clocks: true, ..s.config().link(LinkConfig::default()) });
            let (there, b) = node(world, Mesh::builder())?;
            let (here, a) = joined(world, Mesh::builder(), &b)?;
            let (server, done) = (b.clone(), Arc::<Mutex<bool>>::default());
            let is_done = done.clone();
            let served = on(world, there, "it serves", async move {
                server.guard("secret", Guard::new([Right::Call]).by(identity(8).id())).await.unwrap();
                let secret = move |_, (): ()| {
                    let is_done = is_done.clone();
                    async move {
                        while !*is_done.lock().unwrap() {
                            rt::sleep(100 * MS).await;
                        }
                        Ok(7)
                    }
                };
                server.serve("secret", secret).await.unwrap()
            })?;
            let (caller, ticket) = (a.clone(), b.ticket());
            let (grant, call) = on(world, here, "it calls", async move {
                let ops = identity(8);
                let grant = ops.grant(caller.id()).in_mesh(caller.mesh_id()).call("secret");
                let grant = grant.issue(rt::unix()).unwrap();
                caller.show(&grant).await.unwrap();
                let peer = caller.connect(ticket).await.unwrap();
                peer.may(Right::Call, "secret").await.unwrap().unwrap();
                let call = peer.call::<u32>("secret", &()).within(secs(1000));
                let call = rt::spawn(async move { call.await.map_err(|error| error.cause().clone()) });
                rt::sleep(secs(1)).await;
                (grant, call)
            })?;
            world.pause(here);
            world.eventually(secs(150), "the caller is away", |_| b.peers().is_empty())?;
            let server = b.clone();
            on(world, there, "the handler ends", async move {
                if is_revoked {
                    let _revoked = server.revoke_grant(&identity(8), &grant).await.unwrap();
                }
                *done.lock().unwrap() = true;
                rt::sleep(secs(1)).await;
                drop(served);
                rt::sleep(secs(1)).await;
            })?;
            world.resume(here);
            let got = on(world, here, "it is back", async move { call.await.unwrap() })?;
            let due = if is_revoked { Err(Cause::NoGrant(No::Revoked, Ran::Maybe)) } else { Ok(7) };
            ensure(world, got == due, || format!("{got:?}, not {due:?}"))?;
        }
        Ok(())
    });
}

/// It asks ten times a second for what a channel has kept.
async fn keep_trying(reader: Mesh, publisher: Ticket, got: Arc<Mutex<BTreeSet<u32>>>) {
    loop {
        let (reader, publisher, got) = (reader.clone(), publisher.clone(), got.clone());
        std::mem::forget(rt::spawn(rt::timeout(secs(1), async move {
            _ = reader.connect(publisher).await;
            let Ok(mut items) = reader.subscribe("plant/*").last(10).await else { return };
            while let Some(item) = items.next().await {
                if let Item::Event(event) = item {
                    got.lock().unwrap().insert(event.json().unwrap());
                }
            }
        })));
        rt::sleep(100 * MS).await;
    }
}

/// Without a root no revocation is on disk, and the sender of the invite is further away than the revoked reader.
#[test]
fn a_publisher_that_restarts_without_a_root_learns_what_is_revoked_before_it_serves() {
    check("a_publisher_that_restarts_without_a_root_learns_what_is_revoked_before_it_serves", 3, |s: Sim| {
        let world =
            &mut World::new(WorldConfig { right_clocks: true, ..s.config().link(LinkConfig::default()) });
        let (far, office) = node(world, Mesh::builder())?;
        let builder = |n| Mesh::builder().dir("node").identity(identity(n)).join(&office.invite());
        let ((there, b), (here, a)) = (node(world, builder(1))?, node(world, builder(2))?);
        world.set_links(far, there, &LinkConfig::delay(200 * MS));
        let open = |b: Mesh| async move {
            b.channel("plant/*").guarded_by(identity(8).id()).durable().open().await.unwrap()
        };
        let plant = on(world, there, "it opens", open(b.clone()))?;
        let got = Arc::<Mutex<BTreeSet<u32>>>::default();
        let (ticket, notes) = (b.ticket(), got.clone());
        let grant = on(world, here, "it reads", async move {
            let grant =
                identity(8).grant(a.id()).in_mesh(a.mesh_id()).read("plant/*").issue(rt::unix()).unwrap();
            a.show(&grant).await.unwrap();
            std::mem::forget(rt::spawn(keep_trying(a, ticket, notes)));
            grant
        })?;
        on(world, there, "it revokes", async move {
            plant.publish("plant/7", &1).unwrap();
            rt::sleep(secs(3)).await;
            let _revoked = b.revoke_grant(&identity(8), &grant).await.unwrap();
            rt::sleep(secs(2)).await;
            plant.publish_many("plant/7", 2..=5).unwrap();
            plant.stored().await.unwrap();
            std::mem::forget((plant, b));
        })?;
        world.crash_host(there);
        let b = start(world, there, builder(1))?;
        let _plant = on(world, there, "it opens again", open(b.clone()))?;
        world.run_for(secs(5))?;
        let got = got.lock().unwrap().clone();
        ensure(world, got == BTreeSet::from([1]), || format!("revoked behind 1, it read {got:?}"))
    });
}
