//! A node's own guards and the grants that it shows: whom they keep out, and whom they must not.

use net_sdk::{Guard, Right, rt};

use crate::common::{MS, secs};
use crate::lapses::{holds, id, joins, listen, member, office, run};

/// Offers are looked at again only after a pause, which grows with what a node knows.
#[test]
fn a_guard_on_hosting_holds_from_when_it_is_set() {
    run("holds_at_once", || async {
        let office = office().await;
        for n in 0..400 {
            office.guard_all(&id(1), &n.to_string(), Guard::new([Right::Call])).await.unwrap();
        }
        let stranger = member(&office, 2, &joins(2)).await;
        let plant = stranger.channel("plant").open().await.unwrap();
        let dock = stranger.channel("dock").open().await.unwrap();
        dock.publish("dock", &1).unwrap();
        rt::sleep(secs(3)).await;
        let before = listen(office.subscribe("plant").await.unwrap());
        for name in ["yard", "plant"] {
            office.guard(name, Guard::new([Right::Host])).await.unwrap();
        }
        plant.publish("plant", &2).unwrap();
        rt::sleep(secs(3)).await;
        office.guard("yard", Guard::default()).await.unwrap();
        office.guard("gate", Guard::default()).await.unwrap();
        rt::sleep(MS * 2).await;
        office.guard_all(&id(1), "dock", Guard::new([Right::Host])).await.unwrap();
        let after = listen(office.subscribe("dock").last(1).await.unwrap());
        rt::sleep(secs(3)).await;
        let heard = [before.all(), after.all()].concat();
        holds(heard.is_empty(), format!("{heard:?}"))
    });
}
