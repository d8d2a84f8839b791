//! Names are guarded, and who was granted something shows that once to each peer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use net_sdk::call::{Cause, Ran};
use net_sdk::channel::{Item, Why};
use net_sdk::net::{Hosting, Net};
use net_sdk::{
    CallError, ChannelError, EntityId, Error, Grant, Guard, Identity, Items, Mesh, MeshBuilder, No, Peer,
    Result, Right, pred, rt,
};

use crate::channels::{joined, knows};
use crate::common::{fresh, identity, soon};

on_every_runtime! {
    a_guarded_service_runs_calls_of_those_who_were_granted_it
    a_mesh_without_a_root_has_guards_too
    a_grant_that_is_revoked_ends_the_calls_that_rest_on_it
    who_joined_by_a_grant_that_is_revoked_is_out_and_not_waited_for
    grants_are_shown_again_after_a_restart
    the_root_guards_names_for_everybody
    who_subscribes_may_read_as_soon_as_it_is_granted
    who_may_not_read_any_more_gets_nothing_more
    who_may_not_publish_any_more_is_read_by_nobody
    who_may_not_publish_hears_it
    who_may_publish_no_more_hears_it
    a_publisher_that_refuses_keeps_nobody_from_others
    who_passed_a_grant_on_revokes_that_one
    who_guards_revokes_what_it_granted
    an_issuer_revokes_its_older_grants_and_no_others
    who_is_a_member_by_an_older_grant_is_out
    who_is_refused_by_one_server_is_served_by_another
    a_writer_that_may_not_for_a_moment_goes_on
    who_may_not_host_a_service_hears_no_call_for_it
    who_passed_on_what_a_guard_granted_revokes_that
    a_grant_that_is_revoked_while_its_node_is_away_opens_nothing
    what_was_flushed_is_read_after_its_publisher_has_left
    who_hides_its_channel_loses_its_readers_with_its_right
    who_may_not_keep_events_any_more_loses_its_writers
    a_node_that_has_started_goes_by_what_it_kept
    who_may_not_host_a_log_is_not_found_with_a_copy
}

/// A node of a mesh with the root 1.
fn joins(b: &Mesh, n: u8) -> MeshBuilder {
    let grant = identity(1).grant(identity(n).id()).join().issue(rt::unix()).expect("a grant");
    Mesh::builder().join(&b.invite()).identity(identity(n)).grant(&grant).bind("127.0.0.1:0")
}

/// Gives a node the right to call `deploy`.
fn to_deploy(by: &Identity, b: &Mesh, to: EntityId) -> Grant {
    by.grant(to).in_mesh(b.mesh_id()).call("deploy").issue(rt::unix()).expect("a grant")
}

fn outcome<T>(answer: Result<T, CallError>) -> Result<T, (Cause, Ran)> {
    answer.map_err(|error| (error.cause().clone(), error.ran()))
}

async fn until(what: &str, is: impl AsyncFn() -> bool) {
    soon(what, async {
        while !is().await {
            rt::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

async fn a_guarded_service_runs_calls_of_those_who_were_granted_it(_: &str) -> Result<()> {
    let (root, ops) = (identity(1), identity(9));
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    b.guard("deploy", Guard::new([Right::Call]).by(ops.id())).await?;
    let _on = b.serve("deploy", |_, n: u8| async move { Ok(n + 1) }).await?;
    let _free = b.serve("free", |_, n: u8| async move { Ok(n + 1) }).await?;

    let a = joins(&b, 2).show(&to_deploy(&ops, &b, identity(2).id())).start().await?;
    let c = joins(&b, 3).start().await?;
    let (of_a, of_c) =
        (soon("connect", a.connect(b.ticket())).await?, soon("connect", c.connect(b.ticket())).await?);
    // At once: the call may overtake the grant.
    assert_eq!(outcome(soon("answer", of_a.call::<u8>("deploy", &1)).await), Ok(2));
    let refused = Err((Cause::NoGrant(No::Untrusted, Ran::No), Ran::No));
    assert_eq!(
        outcome(soon("no", of_c.call::<u8>("deploy", &1)).await),
        refused,
        "the root does not guard it"
    );
    assert_eq!(outcome(soon("answer", of_c.call::<u8>("free", &1)).await), Ok(2));
    assert_eq!(outcome(soon("own", b.call::<u8>("deploy", &1)).await), Ok(2), "a node may use what it has");
    assert_eq!(soon("may", of_c.may(Right::Call, "deploy")).await.expect("an answer"), Err(No::Untrusted));
    assert!(soon("may", of_a.may(Right::Call, "deploy")).await.expect("an answer").is_ok());

    // Its application is given one while it runs.
    let grant = to_deploy(&ops, &b, c.id());
    assert!(matches!(a.show(&grant).await, Err(Error::Config(_))), "of another node");
    c.show(&grant).await?;
    assert_eq!(outcome(soon("answer", of_c.call::<u8>("deploy", &1)).await), Ok(2));
    Ok(())
}

async fn a_mesh_without_a_root_has_guards_too(_: &str) -> Result<()> {
    let ops = identity(9);
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let _on = b.serve("deploy", |_, n: u8| async move { Ok(n + 1) }).await?;
    // One of them takes no part in finding nodes.
    let joins =
        |n| Mesh::builder().join(&b.invite()).identity(identity(n)).discover(n == 3).bind("127.0.0.1:0");
    let (a, c) = (joins(2).start().await?, joins(3).start().await?);
    let (of_a, of_c) =
        (soon("connect", a.connect(b.ticket())).await?, soon("connect", c.connect(b.ticket())).await?);
    assert_eq!(outcome(soon("answer", of_c.call::<u8>("deploy", &1)).await), Ok(2), "nothing is guarded");
    a.show(&to_deploy(&ops, &b, a.id())).await?;
    b.guard("deploy", Guard::new([Right::Call]).by(ops.id())).await?;
    assert_eq!(outcome(soon("answer", of_a.call::<u8>("deploy", &1)).await), Ok(2));
    let refused = Err((Cause::NoGrant(No::Missing, Ran::No), Ran::No));
    assert_eq!(outcome(soon("no", of_c.call::<u8>("deploy", &1)).await), refused);
    b.guard("deploy", Guard::default()).await?;
    assert_eq!(outcome(soon("answer", of_c.call::<u8>("deploy", &1)).await), Ok(2), "the guard is gone");
    Ok(())
}

async fn a_grant_that_is_revoked_ends_the_calls_that_rest_on_it(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    b.guard("*", Guard::new([Right::Call]).by(root.id())).await?;
    let (tell, ended) = async_channel::bounded(1);
    let feed = move |_, (): (), items: Items| {
        let tell = tell.clone();
        async move {
            items.send(&1).await?;
            // It sends nothing more, and hears all the same that nobody may have it.
            let end = items.next_bytes().await;
            _ = tell.send(end.is_err()).await;
            Ok(())
        }
    };
    let _feed = b.serve_items("feed", feed).await?;
    let hangs = |_, (): ()| async {
        rt::sleep(Duration::from_secs(60)).await;
        Ok(())
    };
    let _long = b.serve("long", hangs).await?;
    let a = joins(&b, 2).start().await?;
    let all = root.grant(a.id()).call("feed").call("long").issue(rt::unix()).expect("a grant");
    a.show(&all).await?;
    let peer = soon("connect", a.connect(b.ticket())).await?;
    let items = soon("begin", peer.call::<()>("feed", &()).items::<u8>()).await.expect("it begins");
    assert_eq!(soon("item", items.next()).await, Ok(Some(1)));
    let long = peer.call::<()>("long", &()).within(Duration::from_secs(50));
    let long = rt::spawn(async move { long.await });
    until("it runs", async || {
        soon("services", peer.services())
            .await
            .expect("a list")
            .iter()
            .any(|s| s.name == "long" && s.running == 1)
    })
    .await;

    b.revoke_grant(&root, &all).await?;
    let over = Err((Cause::NoGrant(No::Revoked, Ran::Maybe), Ran::Maybe));
    assert_eq!(outcome(soon("end", items.next()).await.map(drop)), over);
    assert_eq!(outcome(soon("end", long).await.expect("no panic")), over);
    assert_eq!(soon("its handler", ended.recv()).await, Ok(true));
    let refused = Err((Cause::NoGrant(No::Revoked, Ran::No), Ran::No));
    assert_eq!(outcome(soon("no", peer.call::<()>("long", &())).await), refused, "it is a member still");
    Ok(())
}

async fn who_joined_by_a_grant_that_is_revoked_is_out_and_not_waited_for(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let (a, c) = (joins(&b, 2).start().await?, joins(&b, 3).start().await?);
    until("both are known", async || [a.id(), c.id()].iter().all(|id| b.grant_of(*id).is_some())).await;
    let grant = b.grant_of(a.id()).expect("it is known");
    let mut revoked = b.revoke_grant(&root, &grant).await?;
    assert!(revoked.out().iter().eq([&a.id()]));
    assert_eq!(soon("c knows it", revoked.next()).await, Some(c.id()));
    assert_eq!(soon("the end", revoked.next()).await, None);
    Ok(())
}

async fn grants_are_shown_again_after_a_restart(_: &str) -> Result<()> {
    let ops = identity(9);
    let b = Mesh::builder().identity(identity(4)).bind("127.0.0.1:0").start().await?;
    let (secret, ticket) = (b.secret(), b.ticket());
    let serve = async |b: &Mesh| {
        b.guard("deploy", Guard::new([Right::Call]).by(ops.id())).await?;
        b.serve("deploy", |_, n: u8| async move { Ok(n + 1) }).await
    };
    let on = serve(&b).await?;
    let a =
        Mesh::builder().join(&b.invite()).show(&to_deploy(&ops, &b, identity(2).id())).identity(identity(2));
    let a = a.bind("127.0.0.1:0").start().await?;
    let call = async || {
        let peer = a.connect(&ticket).await.ok()?;
        outcome(peer.call::<u8>("deploy", &1).await).ok()
    };
    assert_eq!(soon("answer", call()).await, Some(2));
    drop(on);
    soon("end", b.shutdown()).await;
    let b = Mesh::builder().identity(identity(4)).mesh(secret).bind(ticket.addrs[0]).start().await?;
    let _on = serve(&b).await?;
    until("it may again", async || call().await == Some(2)).await;
    Ok(())
}

async fn the_root_guards_names_for_everybody(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let _on = b.serve("plant/stop", |_, (): ()| async { Ok(()) }).await?;
    let a = joins(&b, 2).start().await?;
    let peer = soon("connect", a.connect(b.ticket())).await?;
    let shown = || a.find_nodes(pred!(nrpc("plant/stop"))).len();
    until("it is found", async || shown() == 1).await;
    assert_eq!(outcome(soon("answer", peer.call::<()>("plant/stop", &())).await), Ok(()));

    assert!(matches!(a.guard_all(&identity(2), "plant/*", Guard::default()).await, Err(Error::Config(_))));
    a.guard_all(&root, "plant/*", Guard::new([Right::Call, Right::Host])).await?;
    assert_eq!(a.guards().len(), 1);
    let refused = Err((Cause::NoGrant(No::Narrow, Ran::No), Ran::No));
    until("b knows", async || outcome(peer.call::<()>("plant/stop", &()).await) == refused).await;
    assert_eq!(shown(), 0, "it may not offer it");
    assert_eq!(a.may(a.id(), Right::Call, "plant/stop").await?.map(drop), Err(No::Narrow));
    assert_eq!(a.may(a.id(), Right::Call, "other").await?.map(drop), Ok(()));

    // What the root gives nodes that run, everybody is told.
    let give = async |to| {
        b.grant(&root.grant(to).join().call("plant/*").host("plant/stop").issue(rt::unix()).expect("a grant"))
            .await
    };
    give(a.id()).await?;
    give(b.id()).await?;
    until("a may", async || outcome(peer.call::<()>("plant/stop", &()).await) == Ok(())).await;
    until("b may", async || shown() == 1).await;
    a.guard_all(&root, "plant/*", Guard::default()).await?;
    assert_eq!(a.guards(), []);
    Ok(())
}

/// The subscription stands before that, and gets what is published meanwhile.
async fn who_subscribes_may_read_as_soon_as_it_is_granted(_: &str) -> Result<()> {
    let ops = identity(9);
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    b.guard("plant/*", Guard::new([Right::Read]).by(ops.id())).await?;
    let plant = b.channel("plant/*").open().await.expect("a free name");
    let a = Mesh::builder().join(&b.invite()).identity(identity(2)).bind("127.0.0.1:0").start().await?;
    until("it is found", async || !a.find_nodes(pred!(chan)).is_empty()).await;
    let mut items = soon("subscribe", a.subscribe("plant/*")).await.expect("it stands");
    let (publisher, why) = (b.id(), Why::NoGrant(No::Missing));
    let refused = ChannelError::Refused { publisher, channel: "plant/*".into(), why };
    assert_eq!(items.admitted(), Err(refused));
    assert_eq!(items.next().await, Some(Item::Refused { publisher, channel: "plant/*".into(), why }));
    plant.publish("plant/7", &21).expect("room");

    let grant = ops.grant(a.id()).in_mesh(b.mesh_id()).read("plant/*").issue(rt::unix())?;
    a.show(&grant).await?;
    // At once: the question may overtake the grant.
    let another = soon("subscribe", a.subscribe("plant/*")).await.expect("it stands");
    assert_eq!(another.admitted(), Ok(()));
    assert_eq!(soon("it is let in", items.next()).await, Some(joined(&b, "plant/*")));
    assert_eq!(items.admitted(), Ok(()));
    match soon("an event", items.next()).await {
        Some(Item::Event(event)) => assert_eq!(event.json::<u32>()?, 21),
        other => panic!("{other:?}"),
    }
    Ok(())
}

async fn who_may_not_read_any_more_gets_nothing_more(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let plant = b.channel("plant/*").guarded_by(root.id()).open().await.expect("a free name");
    let a = joins(&b, 2).start().await?;
    let read = root.grant(a.id()).read("plant/*").issue(rt::unix()).expect("a grant");
    a.show(&read).await?;
    until("it is found", async || !a.find_nodes(pred!(chan)).is_empty()).await;
    let mut items = soon("subscribe", a.subscribe("plant/*")).await.expect("admitted");
    plant.publish("plant/7", &1).expect("room");
    soon("flush", plant.flush()).await.expect("it has that");

    b.revoke_grant(&root, &read).await?;
    plant.publish("plant/7", &2).expect("room");
    let mut events = Vec::new();
    loop {
        match soon("an item", items.next()).await.expect("the mesh goes on") {
            Item::Joined { .. } => {}
            Item::Event(event) => events.push(event.json::<u32>().expect("a number")),
            other => {
                let (publisher, why) = (b.id(), Why::NoGrant(No::Revoked));
                assert_eq!(other, Item::Refused { publisher, channel: "plant/*".into(), why });
                break;
            }
        }
    }
    assert_eq!(events, [1]);
    Ok(())
}

/// Until it may again: then its readers go on where they were, also in the middle of what it published before.
async fn who_may_not_publish_any_more_is_read_by_nobody(_: &str) -> Result<()> {
    const NAMES: usize = 300;
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let plant = b.channel("plant/*").open().await.expect("a free name");
    let a = joins(&b, 2).start().await?;
    // More than is on its way at a time.
    for n in 0..NAMES {
        plant.publish_bytes(&format!("plant/{n}"), [7u8; 10_000]).expect("room");
    }
    soon("flush", plant.flush()).await.expect("it is kept");
    let offers =
        || a.caps_of(b.id()).is_some_and(|says| says.iter().any(|(tag, _)| tag.starts_with("chan:")));
    until("it is found", async || offers()).await;
    let mut items = soon("subscribe", a.subscribe("plant/*").last(1)).await.expect("admitted");
    let mut names = Vec::new();
    while names.is_empty() {
        if let Some(Item::Event(event)) = soon("an event", items.next()).await {
            names.push(event.name);
        }
    }

    b.guard_all(&root, "plant/*", Guard::new([Right::Host])).await?;
    until("a knows it", async || !offers()).await;
    loop {
        match soon("an item", items.next()).await.expect("the mesh goes on") {
            Item::Event(event) => names.push(event.name),
            other => {
                assert_eq!(
                    other,
                    Item::Left { publisher: b.id(), channel: "plant/*".into(), complete: false }
                );
                break;
            }
        }
    }
    assert!(names.len() < NAMES / 2, "it reads on: {}", names.len());

    b.guard_all(&root, "plant/*", Guard::default()).await?;
    assert_eq!(soon("it is back", items.next()).await, Some(joined(&b, "plant/*")));
    plant.publish("plant/end", &1).expect("room");
    while names.last().is_none_or(|name| &**name != "plant/end") {
        match soon("an event", items.next()).await {
            Some(Item::Event(event)) => names.push(event.name),
            other => panic!("{other:?}"),
        }
    }
    let each: BTreeSet<_> = names.iter().collect();
    assert_eq!((names.len(), each.len()), (NAMES + 1, NAMES + 1), "each comes once");
    Ok(())
}

async fn who_may_not_publish_hears_it(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    b.guard_all(&root, "plant/*", Guard::new([Right::Host])).await?;
    let refused = Err(ChannelError::NoGrant { name: "plant/*".into(), why: No::Narrow });
    let open = async |name: &str| b.channel(name).open().await.map(drop);
    assert_eq!(open("plant/*").await, refused);
    assert!(open("*").await.is_err(), "there are names in it where it may not");
    assert_eq!(open("dock").await, Ok(()));
    // Others do not see what it shows its peers.
    b.show(&root.grant(b.id()).host("plant/*").issue(rt::unix()).expect("a grant")).await?;
    assert_eq!(open("plant/*").await, refused);
    b.grant(&root.grant(b.id()).join().host("plant/*").issue(rt::unix()).expect("a grant")).await?;
    until("it may", async || open("plant/*").await == Ok(())).await;
    Ok(())
}

/// It opened the channel before it heard of the guard.
async fn who_may_publish_no_more_hears_it(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let plant = b.channel("plant/*").open().await.expect("a free name");
    assert_eq!(soon("flush", plant.flush()).await, Ok(()));
    b.guard_all(&root, "plant/*", Guard::new([Right::Host])).await?;
    let refused = Err(ChannelError::NoGrant { name: "plant/*".into(), why: No::Narrow });
    until("it hears that it may not", async || plant.flush().await == refused).await;
    plant.publish("plant/7", &21).expect("it is kept all the same");
    b.grant(&root.grant(b.id()).join().host("plant/*").issue(rt::unix()).expect("a grant")).await?;
    until("it may again", async || plant.flush().await == Ok(())).await;
    Ok(())
}

async fn a_publisher_that_refuses_keeps_nobody_from_others(_: &str) -> Result<()> {
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    b.guard("plant/*", Guard::new([Right::Read]).by(identity(9).id())).await?;
    let _plant = b.channel("plant/*").open().await.expect("a free name");
    let member = || Mesh::builder().join(&b.invite()).bind("127.0.0.1:0");
    let (a, c) = (member().start().await?, member().start().await?);
    let _dock = c.channel("dock").open().await.expect("a free name");
    until("both are found", async || a.find_nodes(pred!(chan)).len() == 2).await;
    let mut items = soon("subscribe", a.subscribe("*")).await.expect("one admits it");
    let (publisher, why) = (b.id(), Why::NoGrant(No::Missing));
    let refused = Item::Refused { publisher, channel: "plant/*".into(), why };
    let mut told = Vec::new();
    while told.len() < 2 {
        let item = soon("an item", items.next()).await.expect("the mesh goes on");
        told.extend(Some(item).filter(|item| *item == refused || *item == joined(&c, "dock")));
    }
    assert_ne!(told[0], told[1]);
    Ok(())
}

async fn who_passed_a_grant_on_revokes_that_one(_: &str) -> Result<()> {
    let (root, deputy) = (identity(1), identity(5));
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    b.guard("deploy", Guard::new([Right::Call]).by(root.id())).await?;
    let _on = b.serve("deploy", |_, n: u8| async move { Ok(n + 1) }).await?;
    let held = root.grant(deputy.id()).call("deploy").hops(1).issue(rt::unix()).expect("a grant");
    let passed_on = deputy.grant(identity(2).id()).under(&held).call("deploy").issue(rt::unix());
    let passed_on = passed_on.expect("it may be passed on");
    let a = joins(&b, 2).show(&passed_on).start().await?;
    let peer = soon("connect", a.connect(b.ticket())).await?;
    assert_eq!(outcome(soon("answer", peer.call::<u8>("deploy", &1)).await), Ok(2));

    let no = b.revoke_grant(&identity(6), &passed_on).await.map(drop);
    assert!(matches!(no, Err(Error::NotTheirs { granted: by, .. }) if by == deputy.id()), "{no:?}");
    b.revoke_grant(&deputy, &passed_on).await?;
    let refused = Err((Cause::NoGrant(No::Revoked, Ran::No), Ran::No));
    assert_eq!(outcome(soon("no", peer.call::<u8>("deploy", &1)).await), refused);
    Ok(())
}

/// One of the keys is nobody's, and one is that of a node. Others keep what they have.
async fn who_guards_revokes_what_it_granted(_: &str) -> Result<()> {
    let (ops, chief) = (identity(9), identity(5));
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    b.guard("deploy", Guard::new([Right::Call]).by(ops.id()).by(chief.id())).await?;
    let _on = b.serve("deploy", |_, n: u8| async move { Ok(n + 1) }).await?;
    let (to_a, to_c) = (to_deploy(&ops, &b, identity(2).id()), to_deploy(&chief, &b, identity(3).id()));
    let member = |n| Mesh::builder().join(&b.invite()).identity(identity(n)).bind("127.0.0.1:0");
    let (a, c) = (member(2).show(&to_a).start().await?, member(3).show(&to_c).start().await?);
    let (a, c) =
        (soon("connect", a.connect(b.ticket())).await?, soon("connect", c.connect(b.ticket())).await?);
    let calls = async |peer: &Peer| outcome(soon("answer", peer.call::<u8>("deploy", &1)).await);
    assert_eq!([calls(&a).await, calls(&c).await], [Ok(2), Ok(2)]);

    let refused = Err((Cause::NoGrant(No::Revoked, Ran::No), Ran::No));
    let mut revoked = b.revoke_grant(&ops, &to_a).await?;
    while soon("all know it", revoked.next()).await.is_some() {}
    assert_eq!([calls(&a).await, calls(&c).await], [refused.clone(), Ok(2)]);

    let d = member(5).start().await?;
    until("b is known", async || d.nodes().contains(&b.id())).await;
    let elsewhere = chief.grant(identity(3).id()).in_mesh(net_sdk::MeshId([7; 32])).call("deploy");
    let no = d.revoke_grant(&chief, &elsewhere.issue(rt::unix())?).await.map(drop);
    assert!(matches!(no, Err(Error::Config(_))), "nobody here would believe it: {no:?}");
    let mut revoked = d.revoke_grant(&chief, &to_c).await?;
    while soon("all know it", revoked.next()).await.is_some() {}
    assert_eq!(calls(&c).await, refused);
    Ok(())
}

/// One guards, and one passes on what the root gave it.
async fn an_issuer_revokes_its_older_grants_and_no_others(_: &str) -> Result<()> {
    let (root, deputy, ops) = (identity(1), identity(5), identity(9));
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    b.guard("deploy", Guard::new([Right::Call]).by(root.id()).by(ops.id())).await?;
    let _on = b.serve("deploy", |_, n: u8| async move { Ok(n + 1) }).await?;
    let (now, to) = (rt::unix(), identity(2).id());
    let before = now - Duration::from_micros(1);
    let held = root.grant(deputy.id()).call("deploy").hops(1).issue(before).expect("a grant");
    let of_ops = |at| ops.grant(to).in_mesh(b.mesh_id()).call("deploy").issue(at).expect("a grant");
    let of_deputy = |at| deputy.grant(to).under(&held).call("deploy").issue(at).expect("a grant");
    let a = joins(&b, 2).show(&of_ops(before)).start().await?;
    let peer = soon("connect", a.connect(b.ticket())).await?;
    let calls = async || outcome(soon("answer", peer.call::<u8>("deploy", &1)).await);
    let refused = Err((Cause::NoGrant(No::Revoked, Ran::No), Ran::No));

    let no = b.revoke_older(&ops, &of_deputy(now)).await.map(drop);
    assert!(matches!(no, Err(Error::NotTheirs { .. })), "{no:?}");
    assert_eq!(calls().await, Ok(2));
    b.revoke_older(&ops, &of_ops(now)).await?;
    assert_eq!(calls().await, refused);
    a.show(&of_deputy(before)).await?;
    assert_eq!(calls().await, Ok(2), "it is as old, and of somebody else");
    b.revoke_older(&deputy, &of_deputy(now)).await?;
    assert_eq!(calls().await, refused);
    a.show(&of_deputy(now)).await?;
    assert_eq!(calls().await, Ok(2), "the one that was named stays");
    Ok(())
}

async fn who_is_a_member_by_an_older_grant_is_out(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let (a, c) = (joins(&b, 2).start().await?, joins(&b, 3).start().await?);
    until("all are known", async || b.nodes().len() == 3).await;
    // By then no grant of these is as new, however coarse the clock is.
    let later = rt::unix() + Duration::from_millis(1);
    let [of_a, of_b] =
        [a.id(), b.id()].map(|id| root.grant(id).join().hops(1).issue(later).expect("a grant"));
    let no = b.revoke_older(&root, &of_a).await.map(drop);
    assert!(matches!(no, Err(Error::Config(_))), "it would be out itself: {no:?}");

    b.grant(&of_a).await?;
    b.grant(&of_b).await?;
    let shows = |new: &Grant| [&a, &b].iter().all(|at| at.grant_of(new.to()).as_ref() == Some(new));
    until("they show the new ones", async || shows(&of_a) && shows(&of_b)).await;
    let mut revoked = b.revoke_older(&root, &of_a).await?;
    assert_eq!(*revoked.out(), BTreeSet::from([c.id()]));
    assert_eq!(soon("it knows it", revoked.next()).await, Some(a.id()));
    assert_eq!(revoked.next().await, None);
    Ok(())
}

async fn who_is_refused_by_one_server_is_served_by_another(_: &str) -> Result<()> {
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    b.guard("deploy", Guard::new([Right::Call]).by(identity(9).id())).await?;
    let member = || Mesh::builder().join(&b.invite()).bind("127.0.0.1:0");
    let (a, c) = (member().start().await?, member().start().await?);
    let _guarded = b.serve("deploy", |_, n: u8| async move { Ok(n + 1) }).await?;
    let (of_b, _of_c) =
        (soon("connect", a.connect(b.ticket())).await?, soon("connect", a.connect(c.ticket())).await?);
    let refused = Err((Cause::NoGrant(No::Missing, Ran::No), Ran::No));
    assert_eq!(outcome(soon("no", of_b.call::<u8>("deploy", &1)).await), refused);
    assert_eq!(outcome(soon("no", a.call::<u8>("deploy", &1)).await), refused, "nobody else serves it");
    let _free = c.serve("deploy", |_, n: u8| async move { Ok(n + 1) }).await?;
    until("c is known", async || outcome(a.call::<u8>("deploy", &1).await) == Ok(2)).await;
    for _ in 0..20 {
        assert_eq!(outcome(soon("answer", a.call::<u8>("deploy", &1)).await), Ok(2));
    }
    Ok(())
}

/// Its right ends and comes back while events are on their way.
async fn a_writer_that_may_not_for_a_moment_goes_on(_: &str) -> Result<()> {
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let kept = b.host_events("plant", Hosting::default()).await.expect("a free name");
    let a = Mesh::builder().join(&b.invite()).bind("127.0.0.1:0").start().await?;
    let bus = Net::builder().mesh(&a, "plant", [b.ticket()]).build().await.expect("a bus");
    bus.emit(&1).expect("room");
    soon("flush", bus.flush()).await.expect("it is kept");
    b.guard("plant", Guard::new([Right::Write]).by(identity(9).id())).await?;
    bus.emit(&2).expect("room");
    until("it is refused", async || bus.bus().link_error().is_some()).await;
    b.guard("plant", Guard::new([])).await?;
    until("all are kept", async || kept.stats().await.is_ok_and(|stats| stats.events == 2)).await;
    Ok(())
}

/// It is connected, and says that it serves this.
async fn who_may_not_host_a_service_hears_no_call_for_it(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let a = joins(&b, 2).start().await?;
    let heard = Arc::new(AtomicU32::new(0));
    let hears = heard.clone();
    let pay = move |_, n: u8| {
        hears.fetch_add(1, Ordering::Relaxed);
        async move { Ok(n) }
    };
    let _pay = a.serve("pay", pay).await?;
    let _peer = soon("connect", a.connect(b.ticket())).await?;
    until("it is asked", async || b.call::<u8>("pay", &1).await.is_ok()).await;

    b.guard_all(&root, "pay", Guard::new([Right::Host])).await?;
    let before = heard.load(Ordering::Relaxed);
    let answer = soon("an answer", b.call::<u8>("pay", &1).within(Duration::from_secs(5))).await;
    assert!(answer.is_err() && heard.load(Ordering::Relaxed) == before, "{answer:?}");

    let host = root.grant(a.id()).join().host("pay").issue(rt::unix()).expect("a grant");
    b.grant(&host).await?;
    until("it is asked again", async || b.call::<u8>("pay", &1).await.is_ok()).await;
    Ok(())
}

/// Others find out although they keep that it was allowed.
async fn who_passed_on_what_a_guard_granted_revokes_that(_: &str) -> Result<()> {
    let (ops, deputy) = (identity(9), identity(5));
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    b.guard("deploy", Guard::new([Right::Call]).by(ops.id())).await?;
    let _on = b.serve("deploy", |_, n: u8| async move { Ok(n + 1) }).await?;
    let held = ops.grant(deputy.id()).in_mesh(b.mesh_id()).call("deploy").hops(1).issue(rt::unix());
    let held = held.expect("a grant");
    let passed_on = deputy.grant(identity(2).id()).under(&held).call("deploy").issue(rt::unix());
    let passed_on = passed_on.expect("it may be passed on");
    let member = |n| Mesh::builder().join(&b.invite()).identity(identity(n)).bind("127.0.0.1:0");
    let a = member(2).show(&passed_on).start().await?;
    let peer = soon("connect", a.connect(b.ticket())).await?;
    assert_eq!(outcome(soon("answer", peer.call::<u8>("deploy", &1)).await), Ok(2));

    b.revoke_grant(&deputy, &passed_on).await?;
    let refused = Err((Cause::NoGrant(No::Revoked, Ran::No), Ran::No));
    assert_eq!(outcome(soon("no", peer.call::<u8>("deploy", &1)).await), refused);
    Ok(())
}

/// Nobody shows the grant just then, and its server remembers the caller.
async fn a_grant_that_is_revoked_while_its_node_is_away_opens_nothing(_: &str) -> Result<()> {
    let (ops, deputy) = (identity(9), identity(5));
    let b = Mesh::builder().identity(identity(5)).bind("127.0.0.1:0").start().await?;
    b.guard("deploy", Guard::new([Right::Call]).by(ops.id())).await?;
    let _on = b.serve("deploy", |_, n: u8| async move { Ok(n + 1) }).await?;
    let held = ops.grant(deputy.id()).in_mesh(b.mesh_id()).call("deploy").hops(1).issue(rt::unix())?;
    let passed_on = deputy.grant(identity(2).id()).under(&held).call("deploy").issue(rt::unix())?;
    let a = Mesh::builder().mesh(b.secret()).discover(false).identity(identity(2)).show(&passed_on);
    let a = a.bind("127.0.0.1:0").start().await?;
    let peer = soon("connect", a.connect(b.ticket())).await?;
    assert_eq!(outcome(soon("answer", peer.call::<u8>("deploy", &1)).await), Ok(2));

    peer.disconnect(7).await;
    until("it is away", async || b.may(a.id(), Right::Call, "deploy").await == Ok(Err(No::Missing))).await;
    b.revoke_grant(&deputy, &passed_on).await?;
    let peer = soon("connect", a.connect(b.ticket())).await?;
    let refused = Err((Cause::NoGrant(No::Revoked, Ran::No), Ran::No));
    assert_eq!(outcome(soon("no", peer.call::<u8>("deploy", &1)).await), refused);
    Ok(())
}

/// Its grant went with its association: that is no reason to doubt what it sent.
async fn what_was_flushed_is_read_after_its_publisher_has_left(_: &str) -> Result<()> {
    let b = Mesh::builder().root(&identity(1)).bind("127.0.0.1:0").start().await?;
    let a = joins(&b, 2).start().await?;
    let plant = a.channel("plant/*").open().await.expect("a free name");
    knows(&b).await;
    let mut items = soon("subscribe", b.subscribe("plant/*")).await.expect("admitted");
    plant.publish_many("plant/7", 1..=3).expect("room");
    soon("flush", plant.flush()).await.expect("it has them");
    soon("shutdown", a.shutdown()).await;
    until("it is not found", async || b.find_nodes(pred!(chan)).is_empty()).await;
    until("it is away", async || b.may(a.id(), Right::Join, "").await == Ok(Err(No::Missing))).await;

    let mut events = Vec::new();
    loop {
        match soon("an item", items.next()).await.expect("the mesh goes on") {
            Item::Joined { .. } => {}
            Item::Event(event) => events.push(event.json::<u32>().expect("a number")),
            other => {
                assert_eq!(
                    other,
                    Item::Left { publisher: a.id(), channel: "plant/*".into(), complete: false }
                );
                break;
            }
        }
    }
    assert_eq!(events, [1, 2, 3]);
    Ok(())
}

/// What it says of itself does not change when it loses the right.
async fn who_hides_its_channel_loses_its_readers_with_its_right(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let a = joins(&b, 2).start().await?;
    let plant = a.channel("plant/*").open().await.expect("a free name");
    knows(&b).await;
    let mut items = soon("subscribe", b.subscribe("plant/*")).await.expect("admitted");
    assert_eq!(items.next().await, Some(joined(&a, "plant/*")));
    a.guard("plant/*", Guard::new([Right::See])).await?;
    until("it is not found", async || b.find_nodes(pred!(chan)).is_empty()).await;
    plant.publish("plant/7", &1).expect("room");
    assert!(matches!(soon("an event", items.next()).await, Some(Item::Event(_))));

    b.guard_all(&root, "plant/*", Guard::new([Right::Host])).await?;
    plant.publish("plant/7", &2).expect("room");
    let left = Item::Left { publisher: a.id(), channel: "plant/*".into(), complete: false };
    assert_eq!(soon("an item", items.next()).await, Some(left));
    Ok(())
}

/// The mesh had named it. What is written goes to the next one.
async fn who_may_not_keep_events_any_more_loses_its_writers(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let (a, c) = (joins(&b, 2).start().await?, joins(&b, 3).start().await?);
    let first = a.host_events("plant", Hosting::default()).await.expect("a free name");
    let bus = soon("a bus", Net::builder().mesh(&b, "plant", []).build()).await.expect("a bus");
    bus.emit(&1).expect("room");
    soon("flush", bus.flush()).await.expect("it is kept");

    b.grant(&root.grant(c.id()).join().host("plant").issue(rt::unix())?).await?;
    b.guard_all(&root, "plant", Guard::new([Right::Host])).await?;
    let next = c.host_events("plant", Hosting::default()).await.expect("a free name");
    bus.emit(&2).expect("room");
    soon("flush", bus.flush()).await.expect("it is kept");
    assert_eq!(next.stats().await.map(|stats| stats.events).ok(), Some(1));
    assert_eq!(first.stats().await.map(|stats| stats.events).ok(), Some(1), "it got nothing more");
    Ok(())
}

/// Else what a program offers first would be open to all, and to those who were revoked.
async fn a_node_that_has_started_goes_by_what_it_kept(on: &str) -> Result<()> {
    let (root, dir) = (identity(1), fresh(&format!("rights-kept-{on}")));
    let start = || Mesh::builder().root(&root).bind("127.0.0.1:0").dir(&dir).start();
    let b = start().await?;
    b.guard_all(&root, "deploy", Guard::new([Right::Call])).await?;
    soon("shutdown", b.shutdown()).await;
    let b = start().await?;
    assert_eq!(b.guards().len(), 1);
    soon("shutdown", b.shutdown()).await;
    Ok(())
}

/// Founders wait for all who say that they have a copy, and this one could never answer.
async fn who_may_not_host_a_log_is_not_found_with_a_copy(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    b.guard_all(&root, "ledger", Guard::new([Right::Host])).await?;
    let a = joins(&b, 2).start().await?;
    a.announce(net_sdk::caps().tag("gpu").tag("replica:ledger").tag("replica:notes")).await?;
    until("it is found", async || !b.find_nodes(pred!(gpu)).is_empty()).await;
    let copies = |name: &str| b.find_nodes(pred!(replica({ name }))).len();
    assert_eq!([copies("ledger"), copies("notes")], [0, 1]);
    Ok(())
}
