//! What a member may is known also where it is not connected.

use std::future::pending;

use net_sdk::{Identity, Mesh, No, Right};
use net_sim::{EPOCH, LinkConfig, Sim, World};

use crate::common::script::{on, start};
use crate::common::secs;

fn identity(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

#[test]
fn a_member_that_is_not_connected_has_the_rights_of_the_grant_by_which_it_joined() {
    let (world, root) = (&mut World::new(Sim::new(1).config().link(LinkConfig::default())), identity(9));
    let [middle, here, there] = [0; 3].map(|_| world.spawn_task(|_| pending()));
    world.partition(&[here], &[there], true);
    let first = start(world, middle, Mesh::builder().root(&root)).unwrap();
    let grant = |n| root.grant(identity(n).id()).join().bear("acme").issue(EPOCH).unwrap();
    let joins = |n| Mesh::builder().identity(identity(n)).grant(&grant(n)).join(&first.invite());
    let (asks, far) = (start(world, here, joins(2)).unwrap(), start(world, there, joins(3)).unwrap());
    world.run_for(secs(5)).unwrap();
    let (id, joined) = (far.id(), grant(3));
    let answers = on(world, here, "it asks and revokes", async move {
        let bears = asks.may(id, Right::Bear, "acme").await.unwrap().map(drop);
        let other = asks.may(id, Right::Bear, "other").await.unwrap().map(drop);
        // It is not that by which the node is a member.
        let spare = identity(9).grant(id).join().issue(EPOCH).unwrap();
        let stays = asks.revoke_grant(&identity(9), &spare).await.unwrap().out().is_empty();
        let is_out = asks.revoke_grant(&identity(9), &joined).await.unwrap().out().contains(&id);
        (bears, other, stays, is_out)
    });
    assert_eq!(answers.unwrap(), (Ok(()), Err(No::Narrow), true, true));
}
