//! A mesh with a root: joining takes a grant, and is over when that is revoked.

use std::time::Duration;

use crate::common::{fresh, identity, soon, until};
use net_sdk::{DialError, Error, Identity, Mesh, MeshEvent, No, Resident, Result, pred, rt};

on_every_runtime! {
    a_mesh_with_a_root_lets_in_who_has_a_grant
    a_directory_keeps_mesh_and_grant
    a_directory_belongs_to_no_mesh_that_did_not_let_it_in
    a_running_node_takes_another_grant_and_keeps_it
    a_node_lets_in_others_beside_it
    who_revokes_hears_who_knows_it
    who_let_others_in_revokes_them_and_nobody_else
    a_grant_by_a_clock_that_was_ahead_is_revoked_too
    who_begins_to_listen_hears_that_the_grant_ends
}

async fn a_mesh_with_a_root_lets_in_who_has_a_grant(_: &str) -> Result<()> {
    let (root, node) = (identity(1), identity(2));
    let b = Mesh::builder().root(&root).bear("acme").bind("127.0.0.1:0").start().await?;
    let joins = || Mesh::builder().join(&b.invite()).seed(node.seed()).bind("127.0.0.1:0");
    let refused = |name: &str, why| Error::NoGrant { id: node.id(), name: name.into(), why };
    assert_eq!(joins().start().await.unwrap_err(), refused("", No::Missing));
    let grant = root.grant(node.id()).join().bear("acme").issue(rt::unix()).expect("a grant");
    assert_eq!(joins().grant(&grant).bear("other").start().await.unwrap_err(), refused("other", No::Narrow));
    // A program that does not care is refused by the others.
    let bold = joins().grant(&grant).config(|config| config.grant.clear()).start().await?;
    let answer = soon("answer", bold.connect(b.ticket())).await.unwrap_err();
    assert_eq!(answer, Error::Dial(DialError::NotAdmitted(No::Missing)));
    soon("end", bold.shutdown()).await;

    let a = joins().grant(&grant).bear("acme").start().await?;
    soon("connect", a.connect(b.ticket())).await?;
    until("both are found by their name", || b.find_nodes(pred!(bears("acme"))).len() == 2).await;
    let refused = Error::NotTheirs { by: node.id(), node: a.id(), granted: root.id() };
    assert_eq!(b.revoke(&node, a.id()).await.unwrap_err(), refused);
    b.revoke(&root, a.id()).await?;
    until("it is gone", || a.peers().is_empty() && b.peers().is_empty() && b.nodes() == [b.id()]).await;
    let answer = soon("answer", a.connect(b.ticket())).await.unwrap_err();
    assert_eq!(answer, Error::Dial(DialError::NotAdmitted(No::Revoked)));
    Ok(())
}

async fn a_directory_keeps_mesh_and_grant(runtime: &str) -> Result<()> {
    let [founder, other] = ["founder", "member"].map(|name| fresh(&format!("{name}-{runtime}")));
    let (founder, other) = (&founder, &other);
    let root = identity(1);
    let b = Mesh::builder().root(&root).dir(founder).bind("127.0.0.1:0").start().await?;
    let joins = || Mesh::builder().join(&b.invite()).dir(other).bind("127.0.0.1:0");
    // Its directory keeps who it is, so that the grant is for the same node the next time.
    let Error::NoGrant { id, .. } = joins().start().await.unwrap_err() else { panic!("it joined") };
    let grant = root.grant(id).join().issue(rt::unix()).expect("a grant");
    soon("end", joins().grant(&grant).start().await?.shutdown()).await;
    let a = joins().start().await?;
    assert_eq!(soon("connect", a.connect(b.ticket())).await?.id(), b.id());
    soon("end", b.shutdown()).await;
    let again = || Mesh::builder().dir(founder).bind("127.0.0.1:0").start();
    let b = again().await?;
    assert_eq!(soon("connect", b.connect(a.ticket())).await?.id(), id);
    // And who was revoked, when nobody is left who could tell.
    b.revoke(&root, id).await?;
    soon("end", b.shutdown()).await;
    let b = again().await?;
    // It may get in before the file is read, and has to go then.
    let refused = async {
        loop {
            match a.connect(b.ticket()).await {
                Ok(_) => rt::sleep(Duration::from_millis(10)).await,
                Err(error) => return error,
            }
        }
    };
    assert_eq!(soon("answer", refused).await, Error::Dial(DialError::NotAdmitted(No::Revoked)));
    Ok(())
}

async fn a_directory_belongs_to_no_mesh_that_did_not_let_it_in(runtime: &str) -> Result<()> {
    let b = Mesh::builder().root(&identity(1)).bind("127.0.0.1:0").start().await?;
    let dir = fresh(&format!("visitor-{runtime}"));
    let refused = Mesh::builder().join(&b.invite()).dir(&dir).start().await.unwrap_err();
    assert!(matches!(refused, Error::NoGrant { why: No::Missing, .. }), "{refused}");
    let own = Mesh::builder().dir(&dir).bind("127.0.0.1:0").start().await?;
    assert_ne!(own.invite().mesh, b.invite().mesh);
    soon("end", own.shutdown()).await;
    Ok(())
}

async fn a_running_node_takes_another_grant_and_keeps_it(runtime: &str) -> Result<()> {
    let dir = &fresh(&format!("renewed-{runtime}"));
    let (root, node) = (identity(1), identity(2));
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let granting = || root.grant(node.id()).join();
    let old = granting().ttl(Duration::from_secs(3600)).issue(rt::unix()).expect("a grant");
    let joins =
        || Mesh::builder().join(&b.invite()).seed(node.seed()).grant(&old).dir(dir).bind("127.0.0.1:0");
    let a = joins().start().await?;
    soon("connect", a.connect(b.ticket())).await?;
    until("it is a member", || b.grant_of(node.id()).as_ref() == Some(&old)).await;

    let new = granting().issue(rt::unix()).expect("a grant");
    b.grant(&new).await?;
    until("all know the new one", || [&a, &b].iter().all(|at| at.grant_of(node.id()).as_ref() == Some(&new)))
        .await;
    let other = identity(3).grant(node.id()).join().issue(rt::unix()).expect("a grant");
    assert!(matches!(b.grant(&other).await.unwrap_err(), Error::Config(_)), "of another mesh");
    let none = root.grant(node.id()).bear("acme").issue(rt::unix()).expect("a grant");
    assert!(matches!(b.grant(&none).await.unwrap_err(), Error::NoGrant { why: No::Narrow, .. }));

    // A service is started with the same line for years.
    soon("end", a.shutdown()).await;
    let a = joins().start().await?;
    soon("connect", a.connect(b.ticket())).await?;
    until("it shows the new one", || a.grant_of(node.id()).as_ref() == Some(&new)).await;
    Ok(())
}

async fn a_node_lets_in_others_beside_it(runtime: &str) -> Result<()> {
    let dir = &fresh(&format!("host-{runtime}"));
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let host = Resident::of(dir).await?;
    assert_eq!((host.mesh(), host.id()), (None, Resident::of(dir).await?.id()));
    let start = |hops| {
        let grant = root.grant(host.id()).join().hops(hops).issue(rt::unix()).expect("a grant");
        Mesh::builder().join(&b.invite()).dir(dir).grant(&grant).bind("127.0.0.1:0").start()
    };
    // Not every grant may be passed on.
    let a = start(0).await?;
    let refused = Mesh::builder().beside(&Resident::of(dir).await?).start().await.unwrap_err();
    assert_eq!(refused, Error::NoGrant { id: host.id(), name: String::new(), why: No::PassedOn });
    soon("end", a.shutdown()).await;
    let a = start(1).await?;
    let guest = || async { Mesh::builder().beside(&Resident::of(dir).await?).accept(false).start().await };
    let (one, two) = (guest().await?, guest().await?);
    for guest in [&one, &two] {
        assert_eq!(soon("connect", guest.connect(b.ticket())).await?.id(), b.id());
    }
    assert!(one.id() != two.id() && one.id() != a.id());
    // They are there for as long as it is.
    b.revoke(&root, a.id()).await?;
    until("all are gone", || b.peers().is_empty()).await;
    let answer = soon("answer", one.connect(b.ticket())).await.unwrap_err();
    assert_eq!(answer, Error::Dial(DialError::NotAdmitted(No::Revoked)));
    Ok(())
}

async fn who_revokes_hears_who_knows_it(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let join = |n: u8| {
        let node = identity(n);
        let grant = root.grant(node.id()).join().issue(rt::unix()).expect("a grant");
        Mesh::builder().join(&b.invite()).identity(node).grant(&grant).bind("127.0.0.1:0").start()
    };
    let (lost, c) = (join(2).await?, join(3).await?);
    until("all are known", || b.nodes().len() == 3).await;
    let mut revoked = b.revoke(&root, lost.id()).await?;
    assert_eq!(revoked.missing().iter().copied().collect::<Vec<_>>(), [c.id()]);
    assert_eq!(soon("answer", revoked.next()).await, Some(c.id()));
    // It said so because it acts on it.
    let answer = soon("answer", lost.connect(c.ticket())).await.unwrap_err();
    assert_eq!(answer, Error::Dial(DialError::NotAdmitted(No::Revoked)));
    assert_eq!((soon("end", revoked.next()).await, revoked.missing().len()), (None, 0));
    // It is no service that applications see.
    assert!(b.services().await.expect("a list").is_empty());
    Ok(())
}

async fn who_let_others_in_revokes_them_and_nobody_else(_: &str) -> Result<()> {
    let root = identity(1);
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let ids = [2, 3, 4, 5].map(identity);
    let [deputy, below, last, other] = &ids;
    let from_root = |to: &Identity, hops| root.grant(to.id()).join().hops(hops).issue(rt::unix());
    let first = from_root(deputy, 2).expect("a grant");
    let second = deputy.grant(below.id()).join().hops(1).under(&first).issue(rt::unix()).expect("a grant");
    let third = below.grant(last.id()).join().under(&second).issue(rt::unix()).expect("a grant");
    let fourth = from_root(other, 0).expect("a grant");
    let mut nodes = Vec::new();
    for (id, grant) in ids.iter().zip([&first, &second, &third, &fourth]) {
        let node = Mesh::builder().join(&b.invite()).identity(id.clone()).grant(grant).bind("127.0.0.1:0");
        nodes.push(node.start().await?);
    }
    let a = &nodes[0];
    until("all are known", || a.nodes().len() == 5).await;
    let not = |by: &Identity, node: &Identity, granted: &Identity| Error::NotTheirs {
        by: by.id(),
        node: node.id(),
        granted: granted.id(),
    };
    let stays = a.revoke(deputy, other.id()).await?;
    assert_eq!((stays.stays_by(), stays.out().len()), (Some(root.id()), 0));
    assert_eq!(a.revoke(deputy, deputy.id()).await.unwrap_err(), not(deputy, deputy, &root));
    assert_eq!(a.revoke(last, below.id()).await.unwrap_err(), Error::Unproven { by: last.id() });
    let stranger = identity(9);
    let refused = a.revoke(other, stranger.id()).await.unwrap_err();
    assert_eq!(refused, Error::Unproven { by: other.id() });

    // Whoever came by that one goes, too, and the others say that they know.
    let mut revoked = a.revoke(deputy, below.id()).await?;
    let mut out = [below.id(), last.id()];
    out.sort();
    assert!(revoked.out().iter().eq(&out), "{:?}", revoked.out());
    assert_eq!(revoked.stays_by(), None);
    while soon("answer", revoked.next()).await.is_some() {}
    until("they are gone", || b.nodes().len() == 3).await;
    let answer = soon("answer", nodes[2].connect(b.ticket())).await.unwrap_err();
    assert_eq!(answer, Error::Dial(DialError::NotAdmitted(No::Revoked)));
    Ok(())
}

async fn a_grant_by_a_clock_that_was_ahead_is_revoked_too(_: &str) -> Result<()> {
    let (root, node) = (identity(1), identity(2));
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let grant = root.grant(node.id()).join().issue(rt::unix() + Duration::from_secs(3600)).expect("a grant");
    let a =
        Mesh::builder().join(&b.invite()).identity(node).grant(&grant).bind("127.0.0.1:0").start().await?;
    soon("connect", a.connect(b.ticket())).await?;
    // The other end lets it in a moment after that.
    soon("let in", b.accept_peer()).await?;
    assert_eq!(b.grants_of(a.id()).await?, [grant]);
    b.revoke(&root, a.id()).await?;
    until("it is gone", || a.peers().is_empty()).await;
    let answer = soon("answer", a.connect(b.ticket())).await.unwrap_err();
    assert_eq!(answer, Error::Dial(DialError::NotAdmitted(No::Revoked)));
    assert_eq!(b.grants_of(a.id()).await?, []);
    Ok(())
}

/// It is told once, and so before anybody can listen if it is due when the node starts.
async fn who_begins_to_listen_hears_that_the_grant_ends(_: &str) -> Result<()> {
    let (root, node) = (identity(1), identity(2));
    let b = Mesh::builder().root(&root).bind("127.0.0.1:0").start().await?;
    let grant = |began: Duration| {
        let granting = root.grant(node.id()).join().ttl(Duration::from_secs(8 * 3600));
        granting.issue(began).expect("a grant")
    };
    let old = grant(rt::unix() - Duration::from_secs(7 * 3600));
    let a = Mesh::builder().join(&b.invite()).identity(node.clone()).grant(&old).bind("127.0.0.1:0");
    let a = a.start().await?;
    // The driver had its first turn.
    a.stats().await?;
    for _ in 0..2 {
        let first = soon("an event", a.events().next()).await;
        assert!(matches!(first, Some(MeshEvent::GrantEnds { .. })), "{first:?}");
    }
    let mut events = a.events();
    a.grant(&grant(rt::unix())).await?;
    let renewed = async { while !matches!(events.next().await, Some(MeshEvent::GrantRenewed)) {} };
    soon("it is renewed", renewed).await;
    let mut events = a.events();
    soon("end", a.shutdown()).await;
    let first = soon("an event", events.next()).await;
    assert!(!matches!(first, Some(MeshEvent::GrantEnds { .. })), "{first:?}");
    Ok(())
}
