//! What a node does in its first moments in a mesh with a root, before others have told it what is guarded and revoked.

use net_proto::authority::No;
use net_sdk::net::Hosting;
use net_sdk::{Guard, Identity, Mesh, MeshBuilder, Right, rt};
use net_sim::{EPOCH, Failure, LinkConfig, Sim, World, WorldConfig, check, ensure};

use crate::common::script::{node, on};
use crate::common::secs;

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
fn a_new_node_offers_nothing_before_it_knows_what_is_guarded_and_revoked() {
    check("a_new_node_offers_nothing_before_it_knows_what_is_guarded_and_revoked", 2, |s: Sim| {
        let (mut world, host, first) = founded(&s)?;
        let (says, out) = (first.clone(), identity(2).id());
        on(&mut world, host, "the root guards and revokes", async move {
            says.guard_all(&root(), "plant/*", Guard::new([Right::Call, Right::Read])).await.unwrap();
            drop(says.revoke(&root(), out).await.unwrap());
        })?;
        for offer in ["a service", "a channel", "kept events"] {
            let (host, builder) = newcomer(&mut world, &first);
            let (guards, named) = on(&mut world, host, offer, async move {
                let mesh = builder.start().await.unwrap();
                match offer {
                    "a service" => drop(mesh.serve("plant/7", |_, (): ()| async { Ok(1u8) }).await.unwrap()),
                    "a channel" => drop(mesh.channel("plant/7").open().await.unwrap()),
                    _ => drop(mesh.host_events("plant/7", Hosting::default()).await.unwrap()),
                }
                let guards = mesh.guards().len();
                (guards, mesh.guard_all(&root(), "dock", Guard::new([Right::Call]).by(out)).await.is_ok())
            })?;
            ensure(&world, guards == 1, || format!("{offer} began without the guard"))?;
            ensure(&world, !named, || "a guard names a key that was revoked".into())?;
        }
        Ok(())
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
            let mesh = builder.start().await.unwrap();
            let serve = mesh.serve("plant/7", |_, (): ()| async { Ok(1u8) });
            matches!(rt::timeout(secs(4), serve).await, Ok(Ok(_)))
        })?;
        ensure(&world, serves, || "it still waits".into())
    });
}
