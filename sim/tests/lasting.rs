//! A revocation reaches all at once, and lasts as long as what it ended could count.

use net_sdk::{Guard, Mesh, Right, rt};
use net_sim::{EPOCH, LinkConfig, Sim, World, WorldConfig};

use crate::carried::reads;
use crate::common::script::{node, on};
use crate::common::secs;
use crate::lapses::{Verdict, holds, id, joins, made_up, member, newcomer_refuses, office, run};

const DAY: u64 = 86_400;

/// A deputy (3) revokes what one below it (7) gave to a node (5). The root revokes the deputy, and later admits it again.
#[test]
fn what_a_deputy_revoked_below_another_stays_so_when_it_is_admitted_again() {
    run("admitted_again", || async {
        let office = office().await;
        let admit = || {
            let top = id(1).grant(id(3).id()).join().hops(2).issue(rt::unix()).unwrap();
            id(3).grant(id(7).id()).join().hops(1).under(&top).issue(rt::unix()).unwrap()
        };
        let revoked = id(7).grant(id(5).id()).join().under(&admit()).issue(rt::unix()).unwrap();
        let then = rt::unix();
        drop(office.revoke_grant(&id(3), &revoked).await.unwrap());
        rt::sleep(secs(2)).await;
        drop(office.revoke(&id(1), id(3).id()).await.unwrap());
        rt::sleep(secs(5)).await;
        // The same statement, which the node can put below the new grant by itself.
        let old = id(7).grant(id(5).id()).join().under(&admit()).issue(then).unwrap();
        assert_eq!(old.name(), revoked.name());
        let _back = Mesh::builder().identity(id(5)).join(&office.invite()).grant(&old).start().await;
        rt::sleep(secs(5)).await;
        let may = office.may(id(5).id(), Right::Join, "").await.unwrap();
        holds(may.is_err(), format!("a member again: {may:?}"))
    });
}

/// The desk (3) has carried 300 revocations, long ago. It starts again, gets them back, and `ops` (9) revokes one more there.
async fn after_a_restart(has_directory: bool) -> Verdict {
    let office = office().await;
    office.guard("plant/*", Guard::new([Right::Read]).by(id(9).id())).await.unwrap();
    let a = member(&office, 4, &joins(4)).await;
    let start = || {
        let desk = Mesh::builder().identity(id(3)).join(&office.invite()).grant(&joins(3));
        if has_directory { desk.dir("desk") } else { desk }.start()
    };
    let desk = start().await.unwrap();
    for key in (0..300).map(made_up) {
        drop(desk.revoke_grant(&key, &reads(&key, &a)).await.unwrap());
    }
    rt::sleep(secs(400)).await;
    _ = desk.shutdown().await;
    drop(desk);
    let desk = start().await.unwrap();
    let grant = reads(&id(9), &a);
    a.show(&grant).await.unwrap();
    rt::sleep(secs(3)).await;
    assert!(office.may(a.id(), Right::Read, "plant/7").await.unwrap().is_ok());
    let began = rt::now();
    let mut revoked = desk.revoke_grant(&id(9), &grant).await.unwrap();
    while revoked.next().await.is_some() {}
    let took = rt::now().since(began);
    holds(took < secs(3), format!("all had it after {took:?}"))
}

#[test]
fn old_revocations_on_the_disk_do_not_hold_up_a_new_one() {
    run("old_on_the_disk", || after_a_restart(true));
}

#[test]
fn nor_do_those_that_a_node_has_fetched() {
    run("old_and_fetched", || after_a_restart(false));
}

/// The grant is for a year that begins in 100 days.
#[test]
fn a_grant_that_begins_later_stays_revoked_until_its_end() {
    let config = Sim::new(1).config().link(LinkConfig::default());
    let world = &mut World::new(WorldConfig { right_clocks: true, ..config });
    let (host, first) = node(world, Mesh::builder()).unwrap();
    let begins = EPOCH + secs(100 * DAY);
    let grant = id(9).grant(id(4).id()).in_mesh(first.mesh_id()).read("plant/*").issue(begins).unwrap();
    let (revokes, revoked) = (first.clone(), grant.clone());
    on(world, host, "it revokes", async move { drop(revokes.revoke_grant(&id(9), &revoked).await.unwrap()) })
        .unwrap();
    world.set_wall(host, secs(400 * DAY).as_nanos() as i64);
    let verdict = on(world, host, "the grant is shown", async move {
        rt::sleep(secs(70)).await;
        assert!(rt::unix() > EPOCH + secs(400 * DAY));
        let joins = |n| Mesh::builder().identity(id(n)).join(&first.invite()).start();
        let a = joins(4).await.unwrap();
        a.show(&grant).await.unwrap();
        newcomer_refuses(joins(2).await.unwrap(), &a).await
    });
    assert_eq!(verdict.unwrap(), Ok(()));
}
