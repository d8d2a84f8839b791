//! A hidden node sees by the names that its grant gives now.

use net_sdk::{Grant, Guard, Identity, Mesh, Right, rt};
use net_sim::{EPOCH, LinkConfig, Sim, World};

use crate::common::script::{node, on};
use crate::common::secs;

fn identity(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

/// For so many seconds, and with the name `@eu` or without.
fn grant(seconds: u64, has_name: bool) -> Grant {
    let root = identity(9);
    let joins = root.grant(identity(2).id()).join().ttl(secs(seconds));
    if has_name { joins.bear("@eu") } else { joins }.issue(EPOCH).unwrap()
}

/// Whether a hidden node finds a channel for `@eu`: by the first grant, and two minutes after it got the next one.
fn finds(first: &Grant, next: Grant, revokes: bool) -> [bool; 2] {
    let world = &mut World::new(Sim::new(1).config().link(LinkConfig::default()));
    let (there, office) = node(world, Mesh::builder().root(&identity(9))).unwrap();
    let (opens, id) = (office.clone(), office.id());
    let _channels = on(world, there, "it opens channels", async move {
        opens.guard("plant", Guard::new([Right::See]).open_to("@eu")).await.unwrap();
        [opens.channel("plant").open().await.unwrap(), opens.channel("news").open().await.unwrap()]
    })
    .unwrap();
    let builder = Mesh::builder().identity(identity(2)).grant(first).accept(false).join(&office.invite());
    let (here, visitor) = node(world, builder).unwrap();
    let first = first.clone();
    let found = on(world, here, "it looks", async move {
        let finds = || {
            let said = visitor.caps_of(id).unwrap();
            assert!(said.get("chan:news").is_some());
            said.get("chan:plant").is_some()
        };
        rt::sleep(secs(5)).await;
        let before = finds();
        visitor.grant(&next).await.unwrap();
        if revokes {
            rt::sleep(secs(5)).await;
            visitor.revoke_grant(&identity(9), &first).await.unwrap();
        }
        rt::sleep(secs(120)).await;
        [before, finds()]
    });
    found.unwrap()
}

#[test]
fn a_new_grant_brings_a_name() {
    assert_eq!(finds(&grant(600, false), grant(3600, true), false), [false, true]);
}

#[test]
fn a_name_ends_with_its_grant() {
    assert_eq!(finds(&grant(60, true), grant(3600, false), false), [true, false]);
}

#[test]
fn a_name_is_revoked_with_its_grant() {
    assert_eq!(finds(&grant(3600, true), grant(600, false), true), [true, false]);
}
