use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use super::*;
use crate::codec::Wire;
use crate::identity::Identity;
use crate::statement::Issuer;
use crate::time::Duration;
use crate::vectors::{check, hex};

pub(super) const NOW: Micros = 1_800_000_000_000_000;
pub(super) const SECOND: Micros = 1_000_000;

pub(super) fn who(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

pub(super) fn mesh() -> MeshId {
    MeshId(who(1).id().0)
}

fn at(now: Micros) -> Duration {
    Duration::from_micros(now)
}

pub(super) fn authority() -> Authority {
    Authority::new(&mesh()).expect("a root")
}

fn revokes(authority: &mut Authority, now: Micros, whom: Option<EntityId>) {
    let said = void(&who(1), now, whom).unwrap();
    assert_eq!(said.check(&mesh(), true), Ok(()));
    authority.hear(now, &said);
}

#[test]
fn the_root_may_everything_and_without_a_root_there_is_no_authority() {
    let authority = authority();
    assert_eq!(authority.may(0, &who(1).id(), Right::Join, "", None), Ok(Micros::MAX));
    assert_eq!(authority.may(NOW, &who(2).id(), Right::Join, "", None), Err(No::Missing));
    let grant = who(1).grant(who(2).id()).join().issue(at(NOW)).unwrap();
    assert_eq!(authority.may(0, &who(2).id(), Right::Join, "", Some(&grant)), Err(No::NoClock));
    let mut n = 5;
    let rootless = MeshId::rootless(|| {
        n += 1;
        [n; 32]
    });
    assert_eq!(rootless, MeshId([7; 32]), "6 is an entity's id");
    assert!(Authority::new(&rootless).is_none());
}

#[test]
fn what_is_granted_after_a_revocation_holds() {
    let mut authority = authority();
    let (node, other) = (who(2).id(), who(3).id());
    let grant = |to, now| who(1).grant(to).join().issue(at(now)).unwrap();
    let may = |authority: &Authority, who, at| {
        authority.may(NOW + 9, &who, Right::Join, "", Some(&grant(who, at))).map(drop)
    };
    revokes(&mut authority, NOW, Some(node));
    revokes(&mut authority, NOW, Some(node));
    assert_eq!(authority.turn(), 1, "the same again is no news");
    assert_eq!(may(&authority, node, NOW), Err(No::Revoked));
    assert_eq!((may(&authority, node, NOW + 1), may(&authority, other, NOW)), (Ok(()), Ok(())));
    revokes(&mut authority, NOW + 1, None);
    assert_eq!(may(&authority, node, NOW + 1), Err(No::Revoked));
    assert_eq!(may(&authority, other, NOW + 2), Ok(()));
    // Only the root revokes.
    let mut forged = void(&who(1), NOW + 5, None).unwrap();
    forged.issuer = node;
    authority.hear(NOW, &forged);
    assert_eq!((may(&authority, other, NOW + 2), authority.turn()), (Ok(()), 2));
}

#[test]
fn what_is_told_counts_as_if_it_was_shown() {
    let mut authority = authority();
    let (root, node, other) = (who(1), who(2).id(), who(3));
    let minute = Duration::from_secs(60);
    let grant = |now| root.grant(node).join().ttl(minute).issue(at(now)).unwrap();
    // Anybody may tell it.
    let tell = |authority: &mut Authority, now, grant: &Grant| {
        let said = Issuer::new(mesh(), other.clone()).issue(now, GIVEN, &node.0, 60, &grant.to_vec());
        authority.hear(now, &said.unwrap());
    };
    let may =
        |authority: &Authority, now, shown: Option<&Grant>| authority.may(now, &node, Right::Join, "", shown);
    let old = grant(NOW);
    assert_eq!(may(&authority, NOW, Some(&old)), Ok(NOW + 90 * SECOND));
    tell(&mut authority, NOW + 40 * SECOND, &grant(NOW + 40 * SECOND));
    for shown in [None, Some(&old)] {
        assert_eq!(may(&authority, NOW + 100 * SECOND, shown), Ok(NOW + 130 * SECOND));
    }
    // What ends before does not take its place, nor what is for somebody else.
    tell(&mut authority, NOW + 50 * SECOND, &old);
    tell(&mut authority, NOW + 50 * SECOND, &root.grant(other.id()).join().issue(at(NOW)).unwrap());
    tell(&mut authority, NOW + 50 * SECOND, &root.grant(node).bear("acme").issue(at(NOW)).unwrap());
    assert_eq!(may(&authority, NOW + 100 * SECOND, None), Ok(NOW + 130 * SECOND));
    assert_eq!(may(&authority, NOW + 130 * SECOND, Some(&old)), Err(No::Expired));
    // And what is told after a revocation holds, although it may end before what was revoked.
    revokes(&mut authority, NOW + 41 * SECOND, Some(node));
    assert_eq!(may(&authority, NOW + 42 * SECOND, None), Err(No::Revoked));
    let short = root.grant(node).join().ttl(minute / 3).issue(at(NOW + 42 * SECOND)).unwrap();
    tell(&mut authority, NOW + 42 * SECOND, &short);
    assert_eq!(may(&authority, NOW + 43 * SECOND, None), Ok(NOW + 92 * SECOND));
    // Nobody remembers more than what stands in the book.
    for (grant, left) in [(&old, Ok(NOW + 92 * SECOND)), (&short, Err(No::Missing))] {
        let said = Issuer::new(mesh(), other.clone()).issue(NOW, GIVEN, &node.0, 60, &grant.to_vec());
        authority.forget(&said.unwrap());
        assert_eq!(may(&authority, NOW + 43 * SECOND, None), left);
    }
}

/// Two tell one each for a node. The longer one falls with whoever gave it.
#[test]
fn what_somebody_else_told_holds_when_a_deputy_is_revoked() {
    let mut authority = authority();
    let (root, deputy, node) = (who(1), who(2), who(3).id());
    let first = root.grant(deputy.id()).join().hops(1).issue(at(NOW)).unwrap();
    let long = deputy.grant(node).join().under(&first).issue(at(NOW)).unwrap();
    let short = root.grant(node).join().ttl(Duration::from_secs(60)).issue(at(NOW)).unwrap();
    for (by, grant) in [(&deputy, &long), (&root, &short)] {
        let said = Issuer::new(mesh(), by.clone()).issue(NOW, GIVEN, &node.0, 60, &grant.to_vec());
        authority.hear(NOW, &said.unwrap());
    }
    revokes(&mut authority, NOW + 1, Some(deputy.id()));
    assert_eq!(authority.may(NOW + 2, &node, Right::Join, "", Some(&long)), Ok(NOW + 90 * SECOND));
}

#[test]
fn only_who_gave_something_gives_it_again() {
    let (root, deputy, node) = (who(1), who(2), who(3));
    let first = root.grant(deputy.id()).join().bear("plant/*").hops(1).issue(at(NOW)).unwrap();
    // It must not come from the root by mistake.
    let second = deputy.grant(node.id()).join().bear("plant/7").under(&first).issue(at(NOW)).unwrap();
    assert!(second.again(&root).is_none() && first.again(&deputy).is_none());
    let again = first.again(&root).unwrap().issue(at(NOW + SECOND)).unwrap();
    assert_eq!((again.to(), again.chain()[0].1.clone()), (deputy.id(), first.chain()[0].1.clone()));
    assert_eq!(again.ends(), at(NOW + SECOND) + Duration::from_secs(LONGEST.into()));
    assert!(second.again(&deputy).unwrap().under(&again).issue(at(NOW + SECOND)).is_ok());
}

/// Who renews a grant would give it away otherwise.
#[test]
fn like_takes_only_what_whoever_passed_it_on_had() {
    let (root, deputy, node) = (who(1), who(2), who(3).id());
    let first = root.grant(deputy.id()).join().call("plant/*").hops(1).issue(at(NOW)).unwrap();
    let honest = deputy.grant(node).join().call("plant/7").under(&first).issue(at(NOW)).unwrap();
    // His own program does not care.
    let says = deputy.grant(node).join().call("plant/7").call("*").host("plant/7").in_mesh(mesh());
    let says = says.issue(at(NOW)).unwrap().chain()[0].1.to_vec();
    let more = Issuer::new(mesh(), deputy).issue(NOW, GRANT, b"", 3600, &says).unwrap();
    let more = Grant::decode_exact(&[&[2][..], &more.to_vec()[..], &first.to_vec()[1..]].concat()).unwrap();
    assert!(authority().proves(NOW, &node, Right::Join, "", Some(&more)).is_ok());
    let like = |grant: &Grant| root.grant(node).like(grant).issue(at(NOW)).unwrap().chain()[0].1.clone();
    assert_eq!(like(&more), like(&honest));
}

#[test]
fn no_grant_outlives_the_memory_of_revocations() {
    let too_long = Duration::from_secs(u64::from(LONGEST) + 1);
    let root = who(1);
    let granting = || root.grant(who(2).id()).join();
    assert_eq!(granting().ttl(too_long).issue(at(NOW)), Err(GrantError::Ttl(too_long)));
    assert_eq!(granting().ttl(Duration::MAX).issue(at(NOW)), Err(GrantError::Ttl(Duration::MAX)));
    // Somebody else's program may not care.
    let says = granting().issue(at(NOW)).unwrap().chain()[0].1.to_vec();
    let said = Issuer::new(mesh(), who(1)).issue(NOW, GRANT, b"", u32::MAX, &says).unwrap();
    let grant = Grant::decode_exact(&[vec![1], said.to_vec()].concat()).unwrap();
    let year = u64::from(LONGEST) * SECOND;
    let may = |now| authority().may(now, &who(2).id(), Right::Join, "", Some(&grant));
    assert_eq!(may(NOW + year), Ok(NOW + year + 30 * SECOND));
    assert_eq!(may(NOW + year + 30 * SECOND), Err(No::Expired));
}

#[test]
fn an_answer_stands_until_it_is_over_or_something_is_revoked() {
    let mut authority = authority();
    let (root, node) = (who(1), who(2).id());
    let guard = Guard::new([Right::Read]).issue(&root, NOW, "plant/*").unwrap();
    authority.hear(NOW, &guard);
    let minute = Duration::from_secs(60);
    let grant = root.grant(node).join().read("plant/7").ttl(minute).issue(at(NOW)).unwrap();
    authority.show(&node, grant);
    let pass = authority.pass(NOW, &node, Right::Read, "plant/7").unwrap();
    assert_eq!(authority.pass(NOW, &node, Right::Read, "plant/8"), Err(No::Narrow));
    assert_eq!(authority.pass(NOW, &node, Right::Write, "plant/8"), Ok(pass), "nobody guards that");
    assert_eq!([89, 90].map(|seconds| authority.holds(NOW + seconds * SECOND, &pass)), [true, false]);
    // Old news change nothing.
    authority.hear(NOW, &Guard::default().issue(&root, NOW - 1, "plant/*").unwrap());
    assert!(authority.holds(NOW, &pass));
    revokes(&mut authority, NOW, Some(who(3).id()));
    assert!(!authority.holds(NOW, &pass), "it may have been about this one");
    let pass = authority.pass(NOW, &node, Right::Read, "plant/7").unwrap();
    authority.guard("plant/7", Guard::new([Right::Read])).unwrap();
    assert!(!authority.holds(NOW, &pass));
    assert_eq!(authority.pass(NOW, &node, Right::Read, "plant/7"), Err(No::Untrusted));
    assert_eq!(
        authority.pass(NOW, &root.id(), Right::Read, "plant/7"),
        Err(No::Missing),
        "not even the root"
    );
}

#[test]
fn the_newest_guard_of_the_root_counts() {
    let mut authority = authority();
    let (root, node) = (who(1), who(2).id());
    authority.show(&node, root.grant(node).join().issue(at(NOW)).unwrap());
    let say = |authority: &mut Authority, by: &Identity, serial, body: &[u8]| {
        let said = Issuer::new(mesh(), by.clone()).issue(serial, GUARD, b"plant/*", u32::MAX, body);
        authority.hear(NOW, &said.unwrap());
        authority.may(NOW, &node, Right::Call, "plant/7", None).is_ok()
    };
    let calls = Guard::new([Right::Call]);
    assert!(say(&mut authority, &who(2), NOW, &calls.to_vec()), "it guards nothing for others");
    assert!(!say(&mut authority, &root, NOW + 1, &calls.to_vec()));
    assert!(!say(&mut authority, &root, NOW, b""), "that was before");
    assert!(say(&mut authority, &root, NOW + 2, &calls.clone().open().to_vec()));
    assert!(!say(&mut authority, &root, NOW + 3, b"?"), "what nobody can read opens nothing");
    assert!(say(&mut authority, &root, NOW + 4, b""));
}

#[test]
fn a_node_guards_what_is_its_own_in_a_mesh_without_a_root() {
    let rootless = MeshId([7; 32]);
    let (owner, node) = (who(1), who(2).id());
    let mut authority = Authority::of(&rootless);
    let may =
        |authority: &Authority, grant: Option<&Grant>| authority.may(NOW, &node, Right::Read, "log", grant);
    assert_eq!(may(&authority, None), Ok(Micros::MAX));
    authority.guard("log", Guard::new([Right::Read]).by(owner.id()).open_to("acme")).unwrap();
    assert_eq!(may(&authority, None), Err(No::Missing));
    let forged = who(2).grant(node).bear("acme").in_mesh(rootless).issue(at(NOW)).unwrap();
    assert_eq!(may(&authority, Some(&forged)), Err(No::Untrusted), "whoever likes bears a name here");
    let grant = owner.grant(node).read("log").in_mesh(rootless).issue(at(NOW)).unwrap();
    assert!(may(&authority, Some(&grant)).is_ok() && grant.is_signed(&rootless));
    assert_eq!((grant.mesh(), grant.to_string().parse()), (rootless, Ok(grant.clone())));
}

/// Its key may be that of no node: then only the node hears of it that it guards.
#[test]
fn who_guards_ends_what_it_granted_and_nothing_else() {
    let rootless = MeshId([7; 32]);
    let (owner, other, nodes) = (who(1), who(2), [who(3).id(), who(4).id()]);
    let mut authority = Authority::of(&rootless);
    authority.guard("log", Guard::new([Right::Read]).by(owner.id())).unwrap();
    let grants = nodes.map(|node| owner.grant(node).read("log").in_mesh(rootless).issue(at(NOW)).unwrap());
    nodes.iter().zip(&grants).for_each(|(node, grant)| authority.show(node, grant.clone()));
    let passes = |authority: &Authority| {
        nodes.map(|node| authority.may(NOW, &node, Right::Read, "log", None).map(drop))
    };
    let pass = authority.pass(NOW, &nodes[0], Right::Read, "log").unwrap();
    let over = Over::Grant(grants[0].name());
    assert!(!authority.end(&grants[0].void(&other, NOW, over).unwrap()), "nobody goes by that");
    assert_eq!(passes(&authority), [Ok(()); 2]);
    assert!(authority.end(&grants[0].void(&owner, NOW, over).unwrap()));
    assert!(!authority.holds(NOW, &pass));
    assert_eq!(passes(&authority), [Err(No::Revoked), Ok(())]);
}

/// What it may call outlasts its place in the mesh.
#[test]
fn who_renews_a_right_again_and_again_stays_a_member() {
    let mut authority = authority();
    let (root, node) = (who(1), who(2).id());
    authority
        .show_joined(&node, root.grant(node).join().ttl(Duration::from_secs(3600)).issue(at(NOW)).unwrap());
    for n in 0..20 {
        authority.show(&node, root.grant(node).call("deploy").issue(at(NOW + n * SECOND)).unwrap());
    }
    assert!(authority.may(NOW, &node, Right::Join, "", None).is_ok());
    assert_eq!(authority.footprint(), MAX_SHOWN * EACH);
}

#[test]
fn what_a_node_showed_counts_until_it_leaves() {
    let mut authority = authority();
    let (root, node) = (who(1), who(2).id());
    authority.hear(NOW, &Guard::new([Right::Read]).issue(&root, NOW, "*").unwrap());
    let grant = |name: &str, seconds| {
        let ttl = Duration::from_secs(seconds);
        root.grant(node).join().read(name).ttl(ttl).issue(at(NOW)).unwrap()
    };
    let names: Vec<_> = (0..9).map(|n| n.to_string()).collect();
    for (name, ttl) in names.iter().zip(60..) {
        authority.show(&node, grant(name, ttl));
        authority.show(&node, grant(name, ttl));
        authority.show(&who(3).id(), grant(name, ttl));
    }
    let may = |authority: &Authority| {
        names.iter().filter(|name| authority.may(NOW, &node, Right::Read, name, None).is_ok()).count()
    };
    assert_eq!((may(&authority), authority.may(NOW, &node, Right::Read, "0", None)), (8, Err(No::Narrow)));
    assert_eq!(authority.footprint(), 8 * EACH, "nobody shows what is for others");
    authority.leave(&node);
    assert_eq!((may(&authority), authority.footprint()), (0, 8 * EACH), "kept only for what it has sent");
}

#[test]
fn a_deputy_revokes_what_it_passed_on_and_nothing_else() {
    let mut authority = authority();
    let (root, deputy, node) = (who(1), who(2), who(3));
    let first = root.grant(deputy.id()).join().hops(2).issue(at(NOW)).unwrap();
    let passed_on = deputy.grant(node.id()).join().hops(1).under(&first).issue(at(NOW)).unwrap();
    let below = node.grant(who(4).id()).join().under(&passed_on).issue(at(NOW)).unwrap();
    let direct = root.grant(node.id()).join().issue(at(NOW)).unwrap();
    let may = |authority: &Authority, grant: &Grant| {
        authority.proves(NOW, &grant.to(), Right::Join, "", Some(grant)).map(drop)
    };
    // Whoever has nothing to pass on makes nobody ask again.
    let said = Issuer::new(mesh(), who(4)).issue(NOW, VOID, &node.id().0, 60, &below.to_vec()).unwrap();
    authority.hear(NOW, &said);
    assert_eq!((authority.turn(), may(&authority, &passed_on)), (0, Ok(())));
    let said = first.void(&deputy, NOW, Over::Grant(passed_on.name())).unwrap();
    assert_eq!(said.check(&mesh(), true), Ok(()));
    authority.hear(NOW, &said);
    let all =
        |authority: &Authority| [&first, &passed_on, &below, &direct].map(|grant| may(authority, grant));
    let revoked = [Ok(()), Err(No::Revoked), Err(No::Revoked), Ok(())];
    assert_eq!((authority.turn(), all(&authority)), (1, revoked));
    // What stood in its way is remembered as long as others remember it.
    authority.forget(&said);
    assert_eq!(all(&authority), [Ok(()); 4]);
    authority.hear(NOW, &first.void(&deputy, NOW, Over::Node(node.id())).unwrap());
    assert_eq!(all(&authority), revoked);
}

/// Its node is gone, and the mesh forgets what it said. Its grants still count, as the guard names it.
#[test]
fn what_a_guard_revoked_stays_so_when_its_node_is_forgotten() {
    let (ops, node) = (who(2), who(3).id());
    let member = who(1).grant(node).join().issue(at(NOW)).unwrap();
    let grant = ops.grant(node).in_mesh(mesh()).call("deploy").issue(at(NOW)).unwrap();
    let guard = Guard::new([Right::Call]).by(ops.id());
    let (mut own, mut rooted) = (authority(), authority());
    rooted.hear(NOW, &guard.issue(&who(1), NOW, "deploy").unwrap());
    own.guard("deploy", guard).unwrap();
    let said = grant.void(&ops, NOW, Over::Grant(grant.name())).unwrap();
    for mut authority in [own, rooted] {
        authority.show(&node, member.clone());
        authority.hear(NOW, &said);
        authority.forget(&said);
        assert_eq!(authority.may(NOW, &node, Right::Call, "deploy", Some(&grant)), Err(No::Revoked));
    }
}

/// Whoever keeps an answer hears of it, also where no root is.
#[test]
fn who_passed_on_what_a_guard_granted_ends_that() {
    let rootless = MeshId([7; 32]);
    let (owner, deputy, node) = (who(1), who(2), who(3).id());
    let mut authority = Authority::of(&rootless);
    authority.guard("log", Guard::new([Right::Read]).by(owner.id())).unwrap();
    let first = owner.grant(deputy.id()).read("log").in_mesh(rootless).hops(1).issue(at(NOW)).unwrap();
    let passed_on = deputy.grant(node).read("log").under(&first).issue(at(NOW)).unwrap();
    authority.show(&node, passed_on.clone());
    let pass = authority.pass(NOW, &node, Right::Read, "log").unwrap();
    // Others may say what they like.
    authority.hear(NOW, &first.void(&who(4), NOW, Over::Node(node)).unwrap());
    assert!(authority.holds(NOW, &pass));
    let said = first.void(&deputy, NOW, Over::Grant(passed_on.name())).unwrap();
    assert!(said.body.is_empty(), "it proves nothing to others");
    authority.hear(NOW, &said);
    assert!(!authority.holds(NOW, &pass));
    assert_eq!(authority.pass(NOW, &node, Right::Read, "log"), Err(No::Revoked));
}

/// Members who have nothing to revoke come and go, and nobody shows the grant meanwhile.
#[test]
fn no_crowd_makes_a_node_forget_what_was_revoked() {
    let rootless = MeshId([7; 32]);
    let (owner, deputy, node) = (who(1), who(2), who(3).id());
    let mut authority = Authority::of(&rootless);
    authority.guard("log", Guard::new([Right::Read]).by(owner.id())).unwrap();
    let first = owner.grant(deputy.id()).read("log").in_mesh(rootless).hops(1).issue(at(NOW)).unwrap();
    let passed_on = |now| deputy.grant(node).read("log").under(&first).issue(at(now)).unwrap();
    let void = first.void(&deputy, NOW, Over::Grant(passed_on(NOW).name())).unwrap();
    for n in 0..600_u32 {
        let mut said = Statement { serial: NOW + u64::from(n), ..void.clone() };
        said.issuer.0.iter_mut().zip(n.to_le_bytes()).for_each(|(byte, other)| *byte ^= other);
        authority.hear(NOW, &said);
        authority.forget(&said);
    }
    let may = |now| authority.may(NOW, &node, Right::Read, "log", Some(&passed_on(now))).map(drop);
    assert_eq!([NOW, NOW + 1].map(may), [Err(No::Revoked), Ok(())]);
}

/// The book refuses them at once. If they were remembered, enough of them would end all that was passed on below a guard's key.
#[test]
fn nothing_stays_of_voids_that_bring_a_worthless_grant() {
    let mut authority = authority();
    let borrowed = who(1).grant(who(2).id()).join().issue(at(NOW)).unwrap();
    let said = Issuer::new(mesh(), who(3)).issue(NOW, VOID, b"", 60, &borrowed.to_vec()).unwrap();
    authority.hear(NOW, &said);
    assert!(!authority.is_deputy(&said));
    authority.forget(&said);
    assert!(authority.voids.is_empty() && authority.orphans.is_empty());
}

/// Somebody between them guards another name.
#[test]
fn who_passed_on_a_right_ends_it_whoever_passed_it_on_after_that() {
    let rootless = MeshId([7; 32]);
    let (owner, deputy, other, node) = (who(1), who(2), who(3), who(4).id());
    let mut authority = Authority::of(&rootless);
    authority.guard("log", Guard::new([Right::Read]).by(owner.id())).unwrap();
    authority.guard("dock", Guard::new([Right::Read]).by(other.id())).unwrap();
    let first = owner.grant(deputy.id()).read("log").in_mesh(rootless).hops(2).issue(at(NOW)).unwrap();
    let second = deputy.grant(other.id()).read("log").hops(1).under(&first).issue(at(NOW)).unwrap();
    authority.show(&node, other.grant(node).read("log").under(&second).issue(at(NOW)).unwrap());
    let pass = authority.pass(NOW, &node, Right::Read, "log").unwrap();
    authority.hear(NOW, &first.void(&deputy, NOW, Over::Grant(second.name())).unwrap());
    assert!(!authority.holds(NOW, &pass));
    assert_eq!(authority.pass(NOW, &node, Right::Read, "log"), Err(No::Revoked));
}

/// Else it could show others until nobody knows by which it reads.
#[test]
fn an_answer_ends_when_its_grant_gives_way() {
    let rootless = MeshId([7; 32]);
    let (owner, deputy, node) = (who(1), who(2), who(3));
    let mut authority = Authority::of(&rootless);
    authority.guard("log", Guard::new([Right::Read]).by(owner.id())).unwrap();
    let first = owner.grant(deputy.id()).read("log").in_mesh(rootless).hops(1).issue(at(NOW)).unwrap();
    let minute = Duration::from_secs(60);
    let passed_on = deputy.grant(node.id()).read("log").ttl(minute).under(&first).issue(at(NOW)).unwrap();
    authority.show(&node.id(), passed_on);
    let pass = authority.pass(NOW, &node.id(), Right::Read, "log").unwrap();
    for name in (0..MAX_SHOWN).map(|n| n.to_string()) {
        assert!(authority.holds(NOW, &pass));
        let own = node.grant(node.id()).read(&name).in_mesh(rootless).ttl(minute * 2).issue(at(NOW));
        authority.show(&node.id(), own.unwrap());
    }
    assert!(!authority.holds(NOW, &pass));
    assert_eq!(authority.pass(NOW, &node.id(), Right::Read, "log"), Err(No::Untrusted));
}

#[test]
fn what_cannot_be_granted_says_why() {
    let root = who(1);
    let granting = || root.grant(who(2).id());
    assert_eq!(granting().issue(at(NOW)), Err(GrantError::Empty));
    for name in ["plant*", "*/7", "plant/*/7", "a*/*"] {
        assert_eq!(granting().read(name).issue(at(NOW)), Err(GrantError::Pattern), "{name}");
        let guard = Guard::new([Right::Read]);
        assert_eq!(guard.issue(&root, NOW, name), Err(GrantError::Pattern), "{name} would guard nothing");
        assert_eq!(authority().guard(name, guard), Err(GrantError::Pattern));
    }
    let first = granting().read("plant/*").write("plant/7").hops(1).issue(at(NOW)).unwrap();
    let deputy = who(2);
    let passes_on = |what: fn(Granting<'_>) -> Granting<'_>| {
        what(deputy.grant(who(3).id())).under(&first).issue(at(NOW)).map(drop)
    };
    assert_eq!(passes_on(|all| all.read("plant/a/*").write("plant/7")), Ok(()));
    let more: [fn(Granting<'_>) -> Granting<'_>; 4] = [
        |all| all.read("*"),
        |all| all.write("plant/8"),
        |all| all.join(),
        |all| all.read("plant/7").hops(1),
    ];
    assert_eq!(more.map(passes_on), [Err(GrantError::More); 4]);
    let long = granting().bear(&"a".repeat(65)).issue(at(NOW)).unwrap_err();
    assert_eq!(long.to_string(), "the name has 65 bytes, and at most 64 are allowed");
    let many = (0..7).fold(granting().join(), |granting, _| granting.bear(&"a".repeat(64))).issue(at(NOW));
    assert_eq!(many, Err(GrantError::TooLong(626, 512)));
    for number in 1..=11 {
        assert_eq!(No::from_number(number).map(|no| no as u16), Some(number));
    }
    assert_eq!((No::from_number(0), No::from_number(12)), (None, None));
}

#[test]
fn a_name_is_open_to_whom_all_guards_let_in_that_decide_about_it() {
    let mut authority = authority();
    let see = || Guard::new([Right::See]);
    assert_eq!(authority.opens(Right::See, "plant/*"), [""]);
    authority.guard("*", see().open_to("@eu/*").open_to("@us")).unwrap();
    assert_eq!(authority.opens(Right::See, "plant/*"), ["@eu/*", "@us"]);
    authority.guard("plant/7", see().open_to("@eu/plant")).unwrap();
    assert_eq!(authority.opens(Right::See, "plant/7"), ["@eu/plant"]);
    assert_eq!(authority.opens(Right::See, "plant/*"), ["@eu/plant"], "it is part of that");
    assert_eq!(authority.opens(Right::Read, "plant/7"), [""]);
    assert_eq!(see().open_along("@eu/plant").opens(), ["@eu", "@eu/plant", "@eu/plant/*"]);
    assert_eq!(see().open_along("/7").opens(), ["/7", "/7/*"], "nothing is above it, and not everybody");
    assert_eq!(see().open_along("").open_to(""), see(), "a script may have no name for it");
    assert_eq!(see().open().opens(), [""]);
}

#[test]
fn a_grant_is_signed_whole_and_looks_as_its_page_says() {
    let (root, deputy, node) = (who(1), who(2), who(3));
    let first = root.grant(deputy.id()).join().bear("plant/*").hops(1).issue(at(NOW)).unwrap();
    let grant = deputy.grant(node.id()).join().bear("plant/7").under(&first);
    let grant = grant.ttl(Duration::from_secs(3600)).issue(at(NOW)).unwrap();
    assert_eq!(grant.to_string().parse(), Ok(grant.clone()));
    let bytes = grant.to_vec();
    assert!(Grant::are_signed(&mesh(), &bytes) && Grant::are_signed(&mesh(), b""));
    assert!(!Grant::are_signed(&MeshId([7; 32]), &bytes), "of another mesh");
    for at in 0..bytes.len() {
        let mut forged = bytes.clone();
        forged[at] ^= 1;
        assert!(!Grant::are_signed(&mesh(), &forged), "byte {at} is not signed");
    }
    let short = root.grant(node.id()).join().ttl(Duration::from_secs(3600)).issue(at(NOW)).unwrap();
    let given =
        Issuer::new(mesh(), root.clone()).issue(NOW, GIVEN, &node.id().0, 3600, &short.to_vec()).unwrap();
    let guard = Guard::new([Right::Read, Right::Write]).by(deputy.id()).open_to("acme");
    check(
        "Grants",
        &[
            ("root's seed", hex(&root.seed())),
            ("mesh id", hex(&mesh().0)),
            ("node", hex(&node.id().0)),
            ("grant", hex(&short.to_vec())),
            ("printed", short.to_string()),
            ("passed on", hex(&bytes)),
            ("void", hex(&void(&root, NOW, Some(node.id())).unwrap().to_vec())),
            ("given", hex(&given.to_vec())),
            ("guard", hex(&guard.issue(&root, NOW, "plant/*").unwrap().to_vec())),
            ("void of 2", hex(&first.void(&deputy, NOW, Over::Grant(grant.name())).unwrap().to_vec())),
        ],
    );
}

/// What the deputy signed counts below any grant that it gets, and whoever has it can put it there.
#[test]
fn what_a_deputy_revoked_stays_so_when_its_grant_is_replaced() {
    let (root, above, deputy, node) = (who(1), who(2), who(3), who(4).id());
    let first = root.grant(above.id()).join().hops(2).issue(at(NOW)).unwrap();
    let old = above.grant(deputy.id()).join().hops(1).under(&first).issue(at(NOW)).unwrap();
    let new = root.grant(deputy.id()).join().hops(1).issue(at(NOW + 2)).unwrap();
    let passed_on = deputy.grant(node).join().under(&new).issue(at(NOW + 3)).unwrap();
    let said = old.void(&deputy, NOW + 4, Over::Node(node)).unwrap();
    for over in [Over::Everything, Over::Node(above.id()), Over::Node(deputy.id()), Over::Grant(old.name())] {
        let mut authority = authority();
        authority.hear(NOW, &said);
        authority.hear(NOW, &void(&root, NOW + 1, over).unwrap());
        assert!(authority.is_deputy(&said), "{over:?}");
        assert_eq!(authority.may(NOW, &node, Right::Join, "", Some(&passed_on)), Err(No::Revoked));
        authority.forget(&said);
        assert!(
            authority.line.is_empty() && authority.may(NOW, &node, Right::Join, "", Some(&passed_on)).is_ok()
        );
    }
}

#[test]
fn no_revocation_is_forgotten_while_what_it_ends_could_hold() {
    let mut authority = authority();
    let grant = |n, now| who(1).grant(who(n).id()).join().issue(at(now)).unwrap();
    let all = [grant(2, NOW), grant(3, NOW), grant(3, NOW + 1)];
    let may = |authority: &Authority| {
        all.each_ref().map(|grant| authority.may(NOW, &grant.to(), Right::Join, "", Some(grant)).is_ok())
    };
    revokes(&mut authority, NOW, Some(who(2).id()));
    let said = void(&who(1), NOW + 2, None).unwrap();
    let nth = |n: usize| Statement { key: (n as u128).to_be_bytes().into(), ..said.clone() };
    (1..MAX_VOIDS).for_each(|n| authority.hear(NOW, &nth(n)));
    assert_eq!(may(&authority), [false, true, true]);
    let mut later = authority.clone();
    authority.hear(NOW, &nth(0));
    assert_eq!(may(&authority), [false, false, true], "all that is as old ends with it");
    // One that is over goes first, and takes nothing along. That for a node never is.
    later.hear(NOW + 2 + void::LASTS, &nth(0));
    let has = |over| later.voids.contains_key(&(who(1).id(), over));
    assert!(!has(Over::Everything) && has(Over::Node(who(2).id())) && later.voids.len() == MAX_VOIDS);
}

/// Whoever revoked it knew of no guard. A node that starts years later has what is not over by then.
#[test]
fn a_revoked_key_counts_in_no_guard_of_the_root_whatever_the_dates() {
    let (root, ops, node) = (who(1), who(2), who(3).id());
    let guard = Guard::new([Right::Call]).by(ops.id());
    let one = Over::Node(ops.id());
    for (over, since) in [(one, NOW - 1), (one, NOW + 1), (Over::Everything, NOW - 1)] {
        let said = void(&root, NOW, over).unwrap();
        for now in [NOW + SECOND, NOW + 10 * void::LASTS] {
            let mut authority = authority();
            authority.hear(now, &guard.issue(&root, since, "deploy").unwrap());
            authority.show(&node, root.grant(node).join().issue(at(now)).unwrap());
            authority.show(&node, ops.grant(node).in_mesh(mesh()).call("deploy").issue(at(now)).unwrap());
            assert!(authority.may(now, &node, Right::Call, "deploy", None).is_ok());
            assert!(!said.is_over(now), "{over:?}");
            authority.hear(now, &said);
            assert!(authority.may(now, &node, Right::Call, "deploy", None).is_err(), "{over:?}, {since}");
        }
    }
}

/// Whoever admitted it can revoke that, and make up any number of deputies.
#[test]
fn what_a_key_in_a_guard_of_the_root_revoked_needs_no_place_in_the_line() {
    let (root, above, ops) = (who(1), who(2), who(3));
    let first = root.grant(above.id()).join().hops(2).issue(at(NOW)).unwrap();
    let held = above.grant(ops.id()).join().hops(1).under(&first).issue(at(NOW)).unwrap();
    let said = held.void(&ops, NOW, Over::Node(who(4).id())).unwrap();
    let ends = first.void(&above, NOW, Over::Everything).unwrap();
    let mut authority = authority();
    authority.hear(NOW, &said);
    for n in 0..512 {
        authority.hear(NOW, &Statement { key: (n as u128).to_be_bytes().into(), ..ends.clone() });
    }
    authority.hear(NOW, &ends);
    assert!(!authority.is_deputy(&said));
    authority.hear(NOW, &Guard::new([Right::Call]).by(ops.id()).issue(&root, NOW, "deploy").unwrap());
    assert!(authority.is_deputy(&said));
}
