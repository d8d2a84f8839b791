//! A node's own guards and the grants that it shows: whom they keep out, and whom they must not.

use net_sdk::channel::Item;
use net_sdk::{ChannelError, Error, Guard, Mesh, Right, rt};

use crate::common::{MS, secs};
use crate::lapses::{Verdict, holds, id, joins, listen, member, office, run};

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

#[test]
fn a_guard_on_hosting_does_not_keep_out_its_own_node() {
    run("own_channel", || async {
        let mut heard = Vec::new();
        for node in [office().await, Mesh::builder().start().await.unwrap()] {
            node.guard("plant", Guard::new([Right::Host]).by(id(9).id())).await.unwrap();
            let mut items = node.subscribe("plant").await.unwrap();
            let plant = node.channel("plant").open().await.unwrap();
            rt::sleep(secs(3)).await;
            plant.publish("plant", &1).unwrap();
            plant.flush().await.unwrap();
            drop(plant);
            rt::sleep(secs(3)).await;
            let mut own = Vec::new();
            while let Ok(Some(item)) = rt::timeout(secs(3), items.next()).await {
                own.push(item);
            }
            heard.push(own);
        }
        let is_whole =
            |own: &Vec<Item>| matches!(own[..], [_, Item::Event(_), Item::Left { complete: true, .. }]);
        holds(heard.iter().all(is_whole), format!("{heard:?}"))
    });
}

/// Seven grants for a year were revoked one by one, and the next is for an hour.
async fn after_revoked_grants(name: fn(u32) -> String) -> Verdict {
    let office = office().await;
    office.guard("plant/*", Guard::new([Right::Read]).by(id(1).id())).await.unwrap();
    let (root, reader) = (id(1), member(&office, 2, &joins(2)).await);
    let peer = reader.connect(office.id()).await.unwrap();
    for n in 0..7 {
        let grant = root.grant(reader.id()).read(&name(n)).issue(rt::unix()).unwrap();
        reader.show(&grant).await.unwrap();
        rt::sleep(secs(1)).await;
        _ = office.revoke_grant(&root, &grant).await.unwrap();
        rt::sleep(secs(1)).await;
    }
    let grant = root.grant(reader.id()).read(&name(7)).ttl(secs(3600)).issue(rt::unix()).unwrap();
    reader.show(&grant).await.map_err(|error| error.to_string())?;
    let may = peer.may(Right::Read, &name(7)).await.unwrap();
    holds(may.is_ok(), format!("{may:?}"))
}

#[test]
fn revoked_grants_leave_room_for_another_right() {
    run("room_for_another", || after_revoked_grants(|n| format!("plant/{n}")));
}

#[test]
fn revoked_grants_leave_room_for_the_same_right() {
    run("room_for_the_same", || after_revoked_grants(|_| "plant/7".into()));
}

#[test]
fn grants_that_are_over_give_way_before_one_that_a_wider_one_includes() {
    run("over_before_narrow", || async {
        let office = office().await;
        office.guard("*", Guard::new([Right::Read]).by(id(1).id())).await.unwrap();
        let (root, reader) = (id(1), member(&office, 2, &joins(2)).await);
        let peer = reader.connect(office.id()).await.unwrap();
        let narrow = root.grant(reader.id()).read("plant").ttl(secs(3600)).issue(rt::unix()).unwrap();
        let wide = root.grant(reader.id()).like(&narrow).read("dock").issue(rt::unix()).unwrap();
        reader.show(&narrow).await.unwrap();
        reader.show(&wide).await.unwrap();
        for n in 0..6 {
            let brief = root.grant(reader.id()).read(&n.to_string()).ttl(secs(1));
            reader.show(&brief.issue(rt::unix()).unwrap()).await.unwrap();
            rt::sleep(secs(20)).await;
        }
        _ = office.revoke_grant(&root, &wide).await.unwrap();
        let may = peer.may(Right::Read, "plant").await.unwrap();
        holds(may.is_ok(), format!("{may:?}"))
    });
}

/// Renews a grant to read `dock` for a year, until the peers of a node have no room for more.
async fn renews_often(reader: &Mesh) {
    for _ in 0..7 {
        reader.show(&id(1).grant(reader.id()).read("dock").issue(rt::unix()).unwrap()).await.unwrap();
        rt::sleep(secs(1)).await;
    }
}

#[test]
fn a_shorter_renewal_counts_when_the_older_grants_are_revoked() {
    run("shorter_renewal", || async {
        let (office, ops) = (office().await, id(9));
        let dock = office.channel("dock").guarded_by(ops.id()).open().await.unwrap();
        let reader = member(&office, 2, &joins(2)).await;
        let heard = listen(reader.subscribe("dock").await.unwrap());
        let reads = || ops.grant(reader.id()).in_mesh(office.mesh_id()).read("dock");
        for _ in 0..7 {
            reader.show(&reads().issue(rt::unix()).unwrap()).await.unwrap();
            rt::sleep(secs(1)).await;
        }
        let short = reads().ttl(secs(86_400)).issue(rt::unix()).unwrap();
        reader.show(&short).await.unwrap();
        rt::sleep(secs(1)).await;
        _ = office.revoke_older(&ops, &short).await.unwrap();
        dock.publish("dock", &1).unwrap();
        rt::sleep(secs(600)).await;
        holds(heard.all() == ["1"], format!("{:?}", heard.all()))
    });
}

/// A grant to read `plant` for an hour is shown, then one for `name` that is dated so far ahead, and revoked in the end.
async fn beside_renewals(ahead: u64, name: &str) -> Verdict {
    let office = office().await;
    office.guard("*", Guard::new([Right::Read]).by(id(1).id())).await.unwrap();
    let (root, reader) = (id(1), member(&office, 2, &joins(2)).await);
    let peer = reader.connect(office.id()).await.unwrap();
    let brief = root.grant(reader.id()).read("plant").ttl(secs(3600)).issue(rt::unix()).unwrap();
    reader.show(&brief).await.unwrap();
    renews_often(&reader).await;
    let other = root.grant(reader.id()).read(name).read("yard").issue(rt::unix() + secs(ahead)).unwrap();
    reader.show(&other).await.unwrap();
    rt::sleep(secs(1)).await;
    _ = office.revoke_grant(&root, &other).await.unwrap();
    let may = peer.may(Right::Read, "plant").await.unwrap();
    holds(may.is_ok(), format!("{may:?}"))
}

#[test]
fn grants_that_were_renewed_give_way_before_one_that_a_wider_one_includes() {
    run("renewed_before_narrow", || beside_renewals(0, "plant"));
}

#[test]
fn a_grant_that_is_dated_ahead_pushes_out_none_that_still_holds() {
    run("dated_ahead", || beside_renewals(7200, "gate"));
}

/// A member that may call `deploy` shows seven grants, and gets a grant to join and to call these. Its peer sees that when they next
/// renew their keys.
async fn beside_a_new_membership(services: &[&str]) -> Verdict {
    let (root, office) = (id(1), office().await);
    office.guard("*", Guard::new([Right::Read]).by(root.id())).await.unwrap();
    let joins = || root.grant(id(2).id()).join();
    let reader = member(&office, 2, &joins().call("deploy").issue(rt::unix()).unwrap()).await;
    let peer = reader.connect(office.id()).await.unwrap();
    for n in 0..7 {
        let grant = root.grant(reader.id()).read(&n.to_string()).ttl(secs(3600));
        reader.show(&grant.issue(rt::unix()).unwrap()).await.unwrap();
    }
    rt::sleep(secs(1)).await;
    let wider = services.iter().fold(joins(), |all, service| all.call(service));
    office.grant(&wider.issue(rt::unix()).unwrap()).await.unwrap();
    for _ in 0..30 {
        rt::sleep(secs(10)).await;
        peer.may(Right::Read, "0").await.unwrap().map_err(|no| no.to_string())?;
    }
    Ok(())
}

#[test]
fn a_right_that_is_added_to_a_membership_pushes_out_no_grant_that_is_shown() {
    run("added_right", || beside_a_new_membership(&["deploy", "stop"]));
}

#[test]
fn a_membership_with_other_rights_pushes_out_no_grant_that_is_shown() {
    run("other_rights", || beside_a_new_membership(&["*"]));
}

#[test]
fn a_grant_that_is_shown_again_and_again_holds_up_no_other() {
    run("shown_again", || async {
        let (root, office) = (id(1), office().await);
        office.guard("*", Guard::new([Right::Read]).by(root.id())).await.unwrap();
        let reader = member(&office, 2, &joins(2)).await;
        let peer = reader.connect(office.id()).await.unwrap();
        let [dock, plant] =
            ["dock", "plant"].map(|name| root.grant(reader.id()).read(name).issue(rt::unix()).unwrap());
        for _ in 0..100 {
            reader.show(&dock).await.unwrap();
            rt::sleep(MS * 100).await;
        }
        reader.show(&plant).await.unwrap();
        let may = peer.may(Right::Read, "plant").await.unwrap();
        holds(may.is_ok(), format!("{may:?}"))
    });
}

#[test]
fn the_renewal_that_was_shown_last_counts_whatever_its_date() {
    run("shown_last", || async {
        let (root, office) = (id(1), office().await);
        office.guard("*", Guard::new([Right::Read]).by(root.id())).await.unwrap();
        let reader = member(&office, 2, &joins(2)).await;
        let peer = reader.connect(office.id()).await.unwrap();
        let reads = || root.grant(reader.id()).read("dock");
        let long = reads().issue(rt::unix()).unwrap();
        for n in 0..6 {
            let other = root.grant(reader.id()).read(&n.to_string());
            reader.show(&other.issue(rt::unix()).unwrap()).await.unwrap();
        }
        rt::sleep(secs(1)).await;
        reader.show(&reads().ttl(secs(60)).issue(rt::unix()).unwrap()).await.unwrap();
        rt::sleep(secs(100)).await;
        reader.show(&long).await.unwrap();
        let may = peer.may(Right::Read, "dock").await.unwrap();
        holds(may.is_ok(), format!("{may:?}"))
    });
}

#[test]
fn the_key_of_a_guard_gives_a_grant_again() {
    run("again", || async {
        let (node, ops) = (office().await, id(9));
        let first = ops.grant(node.id()).in_mesh(node.mesh_id()).read("plant").issue(rt::unix()).unwrap();
        let second = first.again(&ops).unwrap().issue(rt::unix()).unwrap();
        node.show(&second).await.map_err(|error| error.to_string())
    });
}

#[test]
fn a_guard_that_is_too_long_changes_nothing() {
    run("too_long", || async {
        let node = office().await;
        let long = (0..128).fold(Guard::new([Right::Read]), |guard, _| guard.by(node.id()));
        let refused = node.guard("plant", long).await;
        let opened = node.channel("plant").guarded_by(node.id()).open().await;
        holds(matches!(refused, Err(Error::Config(_))) && opened.is_ok(), format!("{refused:?}, {opened:?}"))
    });
}

/// A channel is announced once for each name to which it is open.
#[test]
fn flush_fails_while_a_later_guard_leaves_no_room_to_announce_the_channel() {
    run("no_room_to_announce", || async {
        let (b, mut channels) = (office().await, Vec::new());
        for n in 0..10 {
            channels.push(b.channel(format!("{n:064}")).open().await.unwrap());
        }
        let to = (0..20).map(|n| format!("{n:064}"));
        b.guard("*", to.fold(Guard::new([Right::See]), |guard, to| guard.open_to(&to))).await.unwrap();
        let mut fits = 0;
        for channel in &channels {
            match channel.flush().await {
                Ok(()) => fits += 1,
                Err(error) => assert!(matches!(error, ChannelError::Open { .. }), "{error}"),
            }
        }
        for guard in [Guard::new([Right::See]), Guard::new([Right::See]).open_to("@eu"), Guard::default()] {
            b.guard("*", guard).await.unwrap();
            channels[9].flush().await.unwrap();
        }
        // The sixth is announced to some of the names only.
        holds(fits == 5, format!("{fits} are flushed"))
    });
}
