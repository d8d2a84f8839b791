//! No member keeps what others revoked from a node that starts later.

use net_sdk::{Grant, Identity, Mesh, rt};

use crate::common::secs;
use crate::lapses::{id, joins, made_up, member, newcomer_refuses, office, run};

pub fn reads(by: &Identity, to: &Mesh) -> Grant {
    by.grant(to.id()).in_mesh(to.mesh_id()).read("plant/*").issue(rt::unix()).unwrap()
}

/// Revokes with keys that nobody knows, until it is refused, or has said more than fits into the room for voids without a carrier. A node
/// that leaves says at once all that it has held back.
async fn fill(liar: Mesh) {
    for key in (0..7_400).map(made_up) {
        if liar.revoke_grant(&key, &reads(&key, &liar)).await.is_err() {
            break;
        }
    }
    rt::sleep(secs(2)).await;
    _ = liar.shutdown().await;
    rt::sleep(secs(10)).await;
}

/// Only the newcomer's own guard names `ops` (9), which is no node. The node at which it revokes (3) leaves, and is revoked.
#[test]
fn a_member_that_fills_its_room_keeps_no_revocation_from_a_newcomer() {
    run("filled_room", || async {
        let office = office().await;
        let (desk, a) = (member(&office, 3, &joins(3)).await, member(&office, 4, &joins(4)).await);
        let grant = reads(&id(9), &a);
        a.show(&grant).await.unwrap();
        fill(member(&office, 5, &joins(5)).await).await;
        drop(desk.revoke_grant(&id(9), &grant).await.unwrap());
        rt::sleep(secs(3)).await;
        _ = desk.shutdown().await;
        drop(office.revoke(&id(1), id(3).id()).await.unwrap());
        rt::sleep(secs(10)).await;
        newcomer_refuses(member(&office, 2, &joins(2)).await, &a).await
    });
}
