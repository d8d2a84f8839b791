//! A revocation reaches all at once, and lasts as long as what it ended could count.

use net_sdk::{Mesh, Right, rt};

use crate::common::secs;
use crate::lapses::{holds, id, office, run};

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
