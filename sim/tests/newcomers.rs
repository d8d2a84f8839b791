//! What a node does in its first moments in a mesh with a root, before others have told it what is guarded and revoked.

use std::sync::{Arc, Mutex};

use net_proto::authority::No;
use net_sdk::{Guard, Identity, Mesh, MeshBuilder, Reliable, Right, Ticket, rt};
use net_sim::plan::DiskFault;
use net_sim::world::default_addr;
use net_sim::{EPOCH, Failure, LinkConfig, Sim, World, WorldConfig, check, ensure};

use crate::common::script::{node, on};
use crate::common::{MS, secs};

fn identity(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

fn root() -> Identity {
    identity(1)
}

/// A mesh of one node, and the machine of that.
fn founded(s: &Sim) -> Result<(World, u32, Mesh), Failure> {
    let mut world = World::new(WorldConfig { right_clocks: true, ..s.config().link(LinkConfig::default()) });
    let (host, first) = node(&mut world, Mesh::builder().root(&root()))?;
    Ok((world, host, first))
}

fn newcomer(world: &mut World, first: &Mesh) -> (u32, MeshBuilder) {
    (world.spawn_task(|_| std::future::pending()), Mesh::builder().root(&root()).join(&first.invite()))
}

#[test]
fn a_node_that_has_started_knows_what_is_guarded_and_revoked() {
    check("a_node_that_has_started_knows_what_is_guarded_and_revoked", 2, |s: Sim| {
        let (mut world, host, first) = founded(&s)?;
        let (says, out) = (first.clone(), identity(2).id());
        on(&mut world, host, "the root guards and revokes", async move {
            says.guard_all(&root(), "plant/*", Guard::new([Right::Call, Right::Read])).await.unwrap();
            drop(says.revoke(&root(), out).await.unwrap());
        })?;
        let (place, builder) = newcomer(&mut world, &first);
        let (guards, named) = on(&mut world, place, "it starts", async move {
            let mesh = builder.start().await.unwrap();
            let guards = mesh.guards().len();
            (guards, mesh.guard_all(&root(), "dock", Guard::new([Right::Call]).by(out)).await.is_ok())
        })?;
        ensure(&world, guards == 1, || "it began without the guard".into())?;
        ensure(&world, !named, || "a guard names a key that was revoked".into())
    });
}

#[test]
fn who_is_revoked_gets_no_stream_into_a_node_that_starts() {
    check("who_is_revoked_gets_no_stream_into_a_node_that_starts", 2, |s: Sim| {
        let (mut world, host, first) = founded(&s)?;
        let (says, out, member) = (first.clone(), identity(2), identity(3));
        let revoked = out.id();
        on(&mut world, host, "the root revokes", async move {
            drop(says.revoke(&root(), revoked).await.unwrap());
        })?;
        let mut visitors = Vec::new();
        for who in [out, member.clone()] {
            let grant = root().grant(who.id()).join().issue(EPOCH).unwrap();
            let builder = Mesh::builder().mesh(first.invite().mesh).identity(who).grant(&grant);
            visitors.push(node(&mut world, builder.accept(false).discover(false))?);
        }
        let (place, builder) = newcomer(&mut world, &first);
        let builder = builder.identity(identity(4)).bind(default_addr(place));
        let ticket = Ticket { entity: identity(4).id(), addrs: vec![default_addr(place)], names: Vec::new() };
        let accepted = Arc::new(Mutex::new(Vec::new()));
        let tells = accepted.clone();
        // Both are faster than the sender of the invite.
        world.pause(host);
        world.start_task(place, move |runtime| {
            rt::enter(runtime, async move {
                let mesh = builder.start().await.unwrap();
                while let Ok(stream) = mesh.accept_stream().await {
                    tells.lock().unwrap().push(stream.peer());
                }
            })
        });
        world.run_for(secs(1) / 10)?;
        for (place, visitor) in &visitors {
            let (visitor, ticket) = (visitor.clone(), ticket.clone());
            on(&mut world, *place, "it gets in", async move {
                let peer = visitor.connect(ticket).await.unwrap();
                let stream = peer.open_stream("orders", Reliable).await.unwrap();
                stream.send(b"stop").await.unwrap();
                stream.flush().await.unwrap();
            })?;
        }
        world.resume(host);
        world.eventually(secs(10), "a stream is accepted", |_| !accepted.lock().unwrap().is_empty())?;
        let accepted = accepted.lock().unwrap().clone();
        ensure(&world, accepted == [member.id()], || format!("streams of {accepted:?}"))
    });
}

#[test]
fn who_revokes_right_after_joining_ends_a_grant_that_is_dated_ahead() {
    check("who_revokes_right_after_joining_ends_a_grant_that_is_dated_ahead", 2, |s: Sim| {
        let (mut world, host, first) = founded(&s)?;
        let (tells, asks, out) = (first.clone(), first.clone(), identity(2).id());
        on(&mut world, host, "a grant is told", async move {
            let ahead = root().grant(out).join().issue(EPOCH + secs(3600)).unwrap();
            tells.grant(&ahead).await.unwrap();
        })?;
        let (place, builder) = newcomer(&mut world, &first);
        let _stays = on(&mut world, place, "it revokes", async move {
            let mesh = builder.start().await.unwrap();
            drop(mesh.revoke(&root(), out).await.unwrap());
            mesh
        })?;
        world.run_for(secs(5))?;
        let may =
            on(
                &mut world,
                host,
                "it is asked",
                async move { asks.may(out, Right::Join, "").await.unwrap() },
            )?;
        ensure(&world, may == Err(No::Revoked), || format!("{may:?}"))
    });
}

#[test]
fn a_new_node_serves_although_the_sender_of_its_invite_is_away() {
    check("a_new_node_serves_although_the_sender_of_its_invite_is_away", 2, |s: Sim| {
        let (mut world, host, first) = founded(&s)?;
        let (place, builder) = newcomer(&mut world, &first);
        world.crash_host(host);
        let serves = on(&mut world, place, "it serves", async move {
            let Ok(Ok(mesh)) = rt::timeout(secs(4), builder.start()).await else { return false };
            mesh.serve("plant/7", |_, (): ()| async { Ok(1u8) }).await.is_ok()
        })?;
        ensure(&world, serves, || "it still waits".into())
    });
}

/// It has founded the mesh, so it has nobody to wait for: its directory tells it who is revoked.
#[test]
fn who_is_revoked_gets_no_stream_into_a_node_that_still_reads_its_directory() {
    check("who_is_revoked_gets_no_stream_into_a_node_that_still_reads_its_directory", 1, |s: Sim| {
        let config = s.config().link(LinkConfig::delay(MS));
        let mut world = World::new(WorldConfig { right_clocks: true, ..config });
        let host = world.spawn_task(|_| std::future::pending());
        let builder = || Mesh::builder().root(&root()).dir("node").bind(default_addr(host));
        let (first, again, out) = (builder(), builder(), identity(2).id());
        let (ticket, invite) = on(&mut world, host, "the root revokes", async move {
            let first = first.start().await.unwrap();
            drop(first.revoke(&root(), out).await.unwrap());
            let known = (first.ticket(), first.invite());
            _ = first.shutdown().await;
            known
        })?;
        let grant = root().grant(out).join().issue(EPOCH).unwrap();
        let visits = Mesh::builder().mesh(invite.mesh).identity(identity(2)).grant(&grant);
        let (place, visitor) = node(&mut world, visits.accept(false).discover(false))?;
        world.start_task(place, move |runtime| {
            rt::enter(runtime, async move {
                loop {
                    if let Ok(Ok(peer)) = rt::timeout(5 * MS, visitor.connect(ticket.clone())).await
                        && let Ok(stream) = peer.open_stream("orders", Reliable).await
                    {
                        _ = stream.send(b"stop").await;
                        _ = stream.flush().await;
                        return std::future::pending().await;
                    }
                    rt::sleep(MS).await;
                }
            })
        });
        world.disk(host, "node").worsen(0, &DiskFault::Slow(100 * MS));
        let came = on(&mut world, host, "it starts again", async move {
            let mesh = again.start().await.unwrap();
            let stream = rt::timeout(secs(5), mesh.accept_stream()).await.ok()?.unwrap();
            Some((mesh.may(stream.peer(), Right::Join, "").await.unwrap(), stream.recv().await))
        })?;
        ensure(&world, came.is_none(), || format!("a stream of the revoked node: {came:?}"))
    });
}

/// That sender is there all the time.
#[test]
fn a_node_whose_disk_stalls_still_waits_for_the_sender_of_its_invite() {
    check("a_node_whose_disk_stalls_still_waits_for_the_sender_of_its_invite", 1, |s: Sim| {
        let (mut world, host, first) = founded(&s)?;
        let says = first.clone();
        on(&mut world, host, "the root guards", async move {
            says.guard_all(&root(), "plant/*", Guard::new([Right::Read])).await.unwrap();
        })?;
        let (place, builder) = newcomer(&mut world, &first);
        world.disk(place, "node").worsen(0, &DiskFault::Slow(3100 * MS));
        let guards = on(&mut world, place, "it starts", async move {
            builder.dir("node").start().await.unwrap().guards().len()
        })?;
        ensure(&world, guards == 1, || "it began without the guard".into())
    });
}

#[test]
fn a_node_does_not_start_with_all_names_open_because_one_bit_has_turned() {
    check("a_node_does_not_start_with_all_names_open_because_one_bit_has_turned", 1, |s: Sim| {
        let mut world = World::new(WorldConfig { right_clocks: true, ..s.config() });
        let builder = || Mesh::builder().root(&root()).dir("node");
        let ((host, first), again) = (node(&mut world, builder())?, builder());
        on(&mut world, host, "the root guards", async move {
            first.guard_all(&root(), "plant/*", Guard::new([Right::Read])).await.unwrap();
            _ = first.shutdown().await;
        })?;
        let disk = world.disk(host, "node");
        let mut file = disk.content("net-revoked").unwrap();
        file[0] ^= 1;
        disk.put("net-revoked", &file);
        let guards = on(&mut world, host, "it starts again", async move {
            again.start().await.map(|mesh| mesh.guards().len()).map_err(|why| why.to_string())
        })?;
        let is_refused = guards.as_ref().is_err_and(|why| why.contains("`net-revoked` is damaged"));
        ensure(&world, is_refused, || format!("{guards:?}"))
    });
}

/// Its first message is answered before the directory is read, and its first packet of data, with the stream in it, comes afterwards.
#[test]
fn who_is_revoked_gets_no_stream_into_a_starting_node_by_a_late_first_packet() {
    check("who_is_revoked_gets_no_stream_into_a_starting_node_by_a_late_first_packet", 1, |s: Sim| {
        let link = LinkConfig::delay(10 * MS);
        let mut world = World::new(WorldConfig { right_clocks: true, ..s.config().link(link.clone()) });
        let host = world.spawn_task(|_| std::future::pending());
        let builder = || Mesh::builder().root(&root()).dir("node").bind(default_addr(host));
        let (first, again, out) = (builder(), builder(), identity(2).id());
        let (ticket, invite) = on(&mut world, host, "the root revokes", async move {
            let first = first.start().await.unwrap();
            drop(first.revoke(&root(), out).await.unwrap());
            let known = (first.ticket(), first.invite());
            _ = first.shutdown().await;
            known
        })?;
        let grant = root().grant(out).join().issue(EPOCH).unwrap();
        let visits = Mesh::builder().mesh(invite.mesh).identity(identity(2)).grant(&grant);
        let (place, visitor) = node(&mut world, visits.accept(false).discover(false))?;
        let (sent, started) = (Arc::new(Mutex::new(false)), Arc::<Mutex<Option<Mesh>>>::default());
        let (sends, starts) = (sent.clone(), started.clone());
        world.start_task(place, move |runtime| {
            rt::enter(runtime, async move {
                loop {
                    if let Ok(Ok(peer)) = rt::timeout(25 * MS, visitor.connect(ticket.clone())).await {
                        *sends.lock().unwrap() = true;
                        let stream = peer.open_stream("orders", Reliable).await.unwrap();
                        _ = stream.send(b"stop").await;
                        return std::future::pending().await;
                    }
                }
            })
        });
        world.disk(host, "node").worsen(0, &DiskFault::Slow(20 * MS));
        world.start_task(host, move |runtime| {
            rt::enter(runtime, async move {
                let mesh = again.start().await.unwrap();
                *starts.lock().unwrap() = Some(mesh);
            })
        });
        let answers = |world: &World| world.stats_between(host, place).offered;
        let before = answers(&world);
        world.eventually(secs(10), "its first message is answered", |world| answers(world) > before)?;
        world.link(place, host).config = LinkConfig { cut: true, ..link.clone() }.into();
        world.eventually(secs(10), "the node has started", |_| started.lock().unwrap().is_some())?;
        world.link(place, host).config = link.into();
        let mesh = started.lock().unwrap().take().unwrap();
        let came = on(&mut world, host, "it waits for streams", async move {
            let stream = rt::timeout(secs(25), mesh.accept_stream()).await.ok()?.unwrap();
            Some((mesh.may(stream.peer(), Right::Join, "").await.unwrap(), stream.recv().await))
        })?;
        ensure(&world, *sent.lock().unwrap(), || "the handshake was refused: this tries nothing".into())?;
        ensure(&world, came.is_none(), || format!("a stream of the revoked node: {came:?}"))
    });
}

/// Its handshake was under way: its first packet of data comes when the revocation has been confirmed.
#[test]
fn who_is_revoked_amid_its_handshake_gets_no_stream_in() {
    check("who_is_revoked_amid_its_handshake_gets_no_stream_in", 1, |s: Sim| {
        let link = LinkConfig::delay(10 * MS);
        let mut world = World::new(WorldConfig { right_clocks: true, ..s.config().link(link.clone()) });
        let (host, first) = node(&mut world, Mesh::builder().root(&root()))?;
        let (out, ticket, says) = (identity(2).id(), first.ticket(), first.clone());
        let grant = root().grant(out).join().issue(EPOCH).unwrap();
        let visits = Mesh::builder().mesh(first.invite().mesh).identity(identity(2)).grant(&grant);
        let (place, visitor) = node(&mut world, visits.accept(false).discover(false))?;
        world.start_task(place, move |runtime| {
            rt::enter(runtime, async move {
                let peer = visitor.connect(ticket).await.unwrap();
                let stream = peer.open_stream("orders", Reliable).await.unwrap();
                _ = stream.send(b"stop").await;
                std::future::pending().await
            })
        });
        world.run_for(15 * MS)?;
        world.link(place, host).config = LinkConfig { cut: true, ..link.clone() }.into();
        on(&mut world, host, "the root revokes", async move {
            let mut revoked = says.revoke(&root(), out).await.unwrap();
            while revoked.next().await.is_some() {}
        })?;
        world.run_for(500 * MS)?;
        world.link(place, host).config = link.into();
        let came = on(&mut world, host, "it waits for streams", async move {
            let stream = rt::timeout(secs(25), first.accept_stream()).await.ok()?.unwrap();
            Some((first.may(stream.peer(), Right::Join, "").await.unwrap(), stream.recv().await))
        })?;
        ensure(&world, came.is_none(), || format!("a stream of the revoked node: {came:?}"))
    });
}
