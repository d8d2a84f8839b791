//! A grant that is told leaves its node with no less than it had.

use std::time::Duration;

use net_proto::authority::Authority;
use net_proto::codec::Wire;
use net_proto::identity::MeshId;
use net_proto::statement::{GIVEN, Issuer};
use net_sdk::{Error, Grant, Guard, Mesh, No, Resident, Right, rt};
use net_sim::{EPOCH, LinkConfig, Sim, World, WorldConfig, check, ensure};

use crate::common::script::{node, on, start};
use crate::common::secs;
use crate::lapses::{Verdict, holds, id, joins, listen, member, office, run};

const DAY: Duration = Duration::from_secs(86_400);

async fn guarded() -> Mesh {
    let office = office().await;
    office.guard_all(&id(1), "deploy", Guard::new([Right::Call])).await.unwrap();
    office
}

/// The root lets a node join and deploy, from now on for a day.
fn deploys(n: u8, hops: u8) -> Grant {
    id(1).grant(id(n).id()).join().call("deploy").hops(hops).ttl(DAY).issue(rt::unix()).unwrap()
}

/// Whether a node that starts now lets another one deploy.
async fn may_deploy(office: &Mesh, who: &Mesh) -> Verdict {
    rt::sleep(secs(3)).await;
    let newcomer = member(office, 9, &joins(9)).await;
    let may = who.connect(newcomer.ticket()).await.unwrap().may(Right::Call, "deploy").await.unwrap();
    holds(may.is_ok(), format!("{may:?}"))
}

#[test]
fn a_member_takes_no_right_from_a_node_by_telling_its_earlier_grant() {
    run("earlier_told", || async {
        let (office, earlier) = (guarded().await, joins(3));
        let liar = member(&office, 5, &joins(5)).await;
        rt::sleep(secs(1)).await;
        let a = member(&office, 3, &deploys(3, 0)).await;
        liar.grant(&earlier).await.unwrap();
        may_deploy(&office, &a).await
    });
}

#[test]
fn nor_by_putting_its_grant_below_another_one_of_its_deputy() {
    run("rechained_told", || async {
        let (office, held) = (guarded().await, deploys(2, 1));
        let liar = member(&office, 5, &joins(5)).await;
        let own = id(2).grant(id(3).id()).join().call("deploy").under(&held).issue(rt::unix()).unwrap();
        let a = member(&office, 3, &own).await;
        let other = id(1).grant(id(2).id()).join().hops(1).issue(rt::unix()).unwrap();
        let (own, above) = (own.to_vec(), held.to_vec().len() - 1);
        let below = [&own[..own.len() - above], &other.to_vec()[1..]].concat();
        liar.grant(&Grant::decode_exact(&below).unwrap()).await.unwrap();
        may_deploy(&office, &a).await
    });
}

#[test]
fn an_earlier_grant_takes_the_place_of_a_told_one_only_when_that_is_revoked() {
    run("earlier_in_its_place", || async {
        let office = guarded().await;
        let a = member(&office, 3, &joins(3)).await;
        let narrow = id(1).grant(a.id()).join().ttl(DAY * 2).issue(rt::unix()).unwrap();
        let short = deploys(3, 0);
        rt::sleep(secs(1)).await;
        let later = deploys(3, 0);
        office.grant(&later).await.unwrap();
        for earlier in [&narrow, &short] {
            let told = office.grant(earlier).await;
            holds(matches!(told, Err(Error::Say(_))), format!("{told:?}"))?;
        }
        assert!(office.grants_of(a.id()).await.unwrap().contains(&later));
        drop(office.revoke_grant(&id(1), &later).await.unwrap());
        office.grant(&short).await.unwrap();
        may_deploy(&office, &a).await
    });
}

#[test]
fn a_revoked_grant_takes_the_place_of_no_valid_one() {
    run("revoked_told", || async {
        let office = guarded().await;
        let a = member(&office, 3, &joins(3)).await;
        office.grant(&deploys(3, 0)).await.unwrap();
        rt::sleep(secs(1)).await;
        let revoked = deploys(3, 0);
        drop(office.revoke_grant(&id(1), &revoked).await.unwrap());
        let told = office.grant(&revoked).await;
        may_deploy(&office, &a).await?;
        holds(matches!(told, Err(Error::NoGrant { why: No::Revoked, .. })), format!("{told:?}"))
    });
}

/// The deputy (2) renews the grant of the late node (3), and gives a right to another one (4).
#[test]
fn a_grant_that_is_told_to_a_node_whose_clock_is_behind_counts_when_it_has_begun_there() {
    check("told_early", 1, |s: Sim| {
        let world =
            &mut World::new(WorldConfig { right_clocks: true, ..s.config().link(LinkConfig::default()) });
        let (there, office) = node(world, Mesh::builder().root(&id(1)))?;
        let held = id(1).grant(id(2).id()).join().call("deploy").hops(1).issue(EPOCH - DAY).unwrap();
        let given = move |n: u8, at| {
            id(2).grant(id(n).id()).join().call("deploy").ttl(DAY * 2).under(&held).issue(at).unwrap()
        };
        let here = world.spawn_task(|_| std::future::pending());
        world.set_wall(here, -120_000_000_000);
        let late = Mesh::builder().identity(id(3)).join(&office.invite()).grant(&given(3, EPOCH - DAY));
        let late = start(world, here, late)?;
        let tells = office.clone();
        let renewal = on(world, there, "it tells", async move {
            let renewal = given(3, rt::unix());
            tells.grant(&renewal).await.unwrap();
            tells.grant(&given(4, rt::unix())).await.unwrap();
            renewal
        })?;
        let may = on(world, here, "it asks", async move {
            rt::sleep(secs(10)).await;
            assert!(late.may(id(4).id(), Right::Join, "").await.unwrap().is_err());
            rt::sleep(secs(160)).await;
            late.may(id(4).id(), Right::Join, "").await.unwrap()
        })?;
        let is_shown = office.grant_of(id(3).id()) == Some(renewal);
        ensure(world, may.is_ok() && is_shown, || format!("{may:?}; the renewal is shown: {is_shown}"))
    });
}

/// The deputy (5) may give no name, and has as many members to tell its grants as it likes.
#[test]
fn names_that_a_deputy_makes_up_hide_none_that_a_node_bears() {
    let (mesh, now, node) = (MeshId(id(1).id().0), EPOCH.as_micros() as u64, id(3).id());
    let mut authority = Authority::of(&mesh);
    authority.guard("deploy", Guard::new([Right::Call]).open_to("@/*")).unwrap();
    let top = id(1).grant(id(5).id()).join().hops(1).issue(EPOCH).unwrap();
    let deputy = id(5);
    let names = (0..30).fold(deputy.grant(node).in_mesh(mesh).join(), |all, _| all.bear("@/x"));
    let made_up = [&[2][..], &names.issue(EPOCH).unwrap().to_vec()[1..], &top.to_vec()[1..]].concat();
    let borne = id(1).grant(node).join().bear("@/plant").issue(EPOCH).unwrap().to_vec();
    let mut tellers: Vec<_> = (10..20).map(id).collect();
    tellers.sort_by_key(|teller| std::cmp::Reverse(teller.id()));
    for (n, teller) in tellers.into_iter().enumerate() {
        let grant = if n == 0 { &borne } else { &made_up };
        authority.hear(now, &Issuer::new(mesh, teller).issue(now, GIVEN, &node.0, 60, grant).unwrap());
        assert_eq!(authority.grants_of(&node).len(), n + 1);
        assert!(authority.may(now, &node, Right::Call, "deploy", None).is_ok(), "beside {n} others");
    }
}

/// One deputy (2) has given a right to a node (3). Another one (5) has four members tell later grants.
#[test]
fn one_deputy_does_not_keep_what_another_one_gave_from_programs_beside_a_node() {
    run("crowded_directory", || async {
        let office = guarded().await;
        let own = id(1).grant(id(3).id()).join().hops(1).issue(rt::unix()).unwrap();
        let node = Mesh::builder().identity(id(3)).dir("node").join(&office.invite());
        let _node = node.grant(&own).start().await.unwrap();
        let (honest, held) = (id(2), deploys(2, 2));
        let given = honest.grant(id(3).id()).join().call("deploy").hops(1).under(&held);
        office.grant(&given.issue(rt::unix()).unwrap()).await.unwrap();
        let top = id(1).grant(id(5).id()).join().hops(2).issue(rt::unix()).unwrap();
        let mut liars = Vec::new();
        for n in 10..14 {
            let below = id(5).grant(id(n).id()).join().under(&top).issue(rt::unix()).unwrap();
            let liar = member(&office, n, &below).await;
            let junk = id(5).grant(id(3).id()).join().hops(1).under(&top).issue(rt::unix()).unwrap();
            liar.grant(&junk).await.unwrap();
            liars.push(liar);
        }
        rt::sleep(secs(5)).await;
        let program = Mesh::builder().beside(&Resident::of("node").await.unwrap()).start().await.unwrap();
        may_deploy(&office, &program).await
    });
}

/// The root lets node 3 join, and let in programs beside it.
fn hosts_programs(ttl: Duration) -> Grant {
    id(1).grant(id(3).id()).join().hops(1).ttl(ttl).issue(rt::unix()).unwrap()
}

async fn resident(office: &Mesh, grant: &Grant) -> Mesh {
    let node = Mesh::builder().identity(id(3)).dir("node").join(&office.invite());
    node.grant(grant).start().await.unwrap()
}

async fn program(office: &Mesh) -> Mesh {
    rt::sleep(secs(5)).await;
    let program = Mesh::builder().beside(&Resident::of("node").await.unwrap());
    program.join(&office.invite()).start().await.unwrap()
}

#[test]
fn nor_do_members_that_tell_earlier_grants_of_the_root() {
    run("earlier_in_the_directory", || async {
        let (office, mut liars) = (guarded().await, Vec::new());
        for n in 10..14 {
            let liar = member(&office, n, &joins(n)).await;
            liar.grant(&hosts_programs(DAY)).await.unwrap();
            liars.push(liar);
        }
        rt::sleep(secs(1)).await;
        let _node = resident(&office, &hosts_programs(DAY)).await;
        let (deputy, held) = (id(2), deploys(2, 2));
        let given = deputy.grant(id(3).id()).join().call("deploy").hops(1).under(&held);
        office.grant(&given.issue(rt::unix()).unwrap()).await.unwrap();
        may_deploy(&office, &program(&office).await).await
    });
}

#[test]
fn a_program_beside_a_node_is_still_found_when_its_membership_was_renewed() {
    run("renewed_host", || async {
        let office = office().await;
        office.guard_all(&id(1), "plant", Guard::new([Right::Host])).await.unwrap();
        let node = resident(&office, &hosts_programs(secs(200))).await;
        let hosts = id(1).grant(node.id()).join().host("plant").hops(1).ttl(secs(190)).issue(rt::unix());
        node.grant(&hosts.unwrap()).await.unwrap();
        let program = program(&office).await;
        let plant = program.channel("plant").open().await.unwrap();
        office.grant(&hosts_programs(DAY)).await.unwrap();
        rt::sleep(secs(180)).await;
        let flushed = plant.flush().await;
        let is_renewed = office.grant_of(program.id()).is_some_and(|it| it.ends() > rt::unix() + DAY / 2);
        holds(flushed.is_ok() && is_renewed, format!("{flushed:?}; it is renewed: {is_renewed}"))
    });
}

/// The node gets a new grant, and its first one is revoked so much later.
async fn outlives_the_first_grant(after: u64) -> Verdict {
    let (office, first) = (office().await, hosts_programs(DAY));
    let _node = resident(&office, &first).await;
    let program = program(&office).await;
    let plant = program.channel("plant").open().await.unwrap();
    rt::sleep(secs(2)).await;
    let diary = listen(office.subscribe("plant").await.unwrap());
    office.grant(&hosts_programs(DAY)).await.unwrap();
    rt::sleep(secs(after)).await;
    drop(office.revoke_grant(&id(1), &first).await.unwrap());
    plant.publish("plant", &1).unwrap();
    rt::sleep(secs(if after > 60 { 1 } else { 180 })).await;
    holds(diary.all() == ["1"], format!("{:?}, of {} nodes", diary.all(), office.nodes().len()))
}

#[test]
fn a_program_stays_beside_a_node_whose_earlier_grant_is_revoked() {
    run("first_revoked_later", || outlives_the_first_grant(65));
}

#[test]
fn or_comes_back_if_it_had_not_seen_the_new_one_by_then() {
    run("first_revoked_at_once", || outlives_the_first_grant(1));
}

/// The root lets node 3 and its programs deploy.
fn deploys_for(ttl: Duration) -> Grant {
    id(1).grant(id(3).id()).join().call("deploy").hops(1).ttl(ttl).issue(rt::unix()).unwrap()
}

#[test]
fn a_program_follows_its_node_to_a_shorter_grant_when_the_long_one_is_revoked() {
    run("shortened", || async {
        let (office, first) = (office().await, hosts_programs(DAY * 300));
        let _node = resident(&office, &first).await;
        let program = program(&office).await;
        let plant = program.channel("plant").open().await.unwrap();
        let diary = listen(office.subscribe("plant").await.unwrap());
        office.grant(&hosts_programs(DAY)).await.unwrap();
        rt::sleep(secs(65)).await;
        drop(office.revoke_grant(&id(1), &first).await.unwrap());
        plant.publish("plant", &1).unwrap();
        rt::sleep(secs(180)).await;
        holds(diary.all() == ["1"], format!("{:?}, of {} nodes", diary.all(), office.nodes().len()))
    });
}

#[test]
fn a_program_keeps_its_rights_when_the_handshake_has_no_room_for_their_renewal() {
    run("outgrown", || async {
        let (office, root, first) = (guarded().await, id(1), deploys_for(DAY));
        let node = resident(&office, &first).await;
        let program = program(&office).await;
        let same = root.grant(node.id()).like(&first).hops(1);
        let more = (0..6).fold(same, |all, n| all.read(&format!("plant/{n}/temperatures/*")));
        office.grant(&more.issue(rt::unix()).unwrap()).await.unwrap();
        rt::sleep(secs(65)).await;
        may_deploy(&office, &program).await
    });
}

#[test]
fn a_program_stays_with_a_grant_of_its_node_that_the_directory_does_not_have() {
    run("given_beside", || async {
        let office = guarded().await;
        let _node = resident(&office, &hosts_programs(DAY)).await;
        rt::sleep(secs(5)).await;
        let host = Resident::of("node").await.unwrap().given(&deploys_for(DAY));
        let program = Mesh::builder().beside(&host).join(&office.invite()).start().await.unwrap();
        rt::sleep(secs(65)).await;
        may_deploy(&office, &program).await
    });
}

/// The node has a right beside its membership. A minute later it gets that for a day.
async fn is_given_again(ttl: Duration, is_revoked: bool) -> Verdict {
    let (office, right) = (guarded().await, deploys_for(ttl));
    let _node = resident(&office, &hosts_programs(DAY * 300)).await;
    office.grant(&right).await.unwrap();
    let program = program(&office).await;
    rt::sleep(secs(65)).await;
    office.grant(&deploys_for(DAY)).await.unwrap();
    rt::sleep(secs(65)).await;
    if is_revoked {
        drop(office.revoke_grant(&id(1), &right).await.unwrap());
    }
    may_deploy(&office, &program).await
}

#[test]
fn a_program_gets_the_renewal_of_a_right_that_is_late() {
    run("renewed_late", || is_given_again(secs(60), false));
}

#[test]
fn and_one_that_is_shorter() {
    run("renewed_shorter", || is_given_again(DAY * 30, true));
}

#[test]
fn a_deputy_does_not_end_the_right_to_host_that_a_program_has_from_the_root() {
    run("host_displaced", || async {
        let (office, root) = (office().await, id(1));
        office.guard_all(&root, "plant", Guard::new([Right::Host])).await.unwrap();
        let held = root.grant(id(2).id()).join().host("dock").hops(2).issue(rt::unix()).unwrap();
        let deputy = member(&office, 2, &held).await;
        // The membership is the newest of the three.
        let (key, to) = (id(2), id(3).id());
        let right = root.grant(to).join().host("plant").hops(1).ttl(DAY / 2).issue(rt::unix());
        rt::sleep(secs(1)).await;
        let other = key.grant(to).join().host("dock").hops(1).ttl(DAY / 2).under(&held).issue(rt::unix());
        rt::sleep(secs(1)).await;
        let _node = resident(&office, &hosts_programs(DAY)).await;
        office.grant(&right.unwrap()).await.unwrap();
        let program = program(&office).await;
        deputy.grant(&other.unwrap()).await.unwrap();
        rt::sleep(secs(130)).await;
        let opened = program.channel("plant").open().await.map(drop);
        holds(opened.is_ok(), format!("{opened:?}"))
    });
}

/// The node may host `plant` by the root for a while, and then gets `dock` from a deputy (2) for a day.
async fn hosts_by_a_deputy(is_revoked: bool) -> Verdict {
    let (office, root, key, to) = (office().await, id(1), id(2), id(3).id());
    office.guard_all(&root, "dock", Guard::new([Right::Host])).await.unwrap();
    let held = root.grant(key.id()).join().host("dock").hops(2).issue(rt::unix()).unwrap();
    let deputy = member(&office, 2, &held).await;
    let other = key.grant(to).join().host("dock").hops(1).ttl(DAY).under(&held).issue(rt::unix());
    let _node = resident(&office, &hosts_programs(DAY * 2)).await;
    let ttl = if is_revoked { DAY } else { secs(100) };
    let right = root.grant(to).join().host("plant").hops(1).ttl(ttl).issue(rt::unix()).unwrap();
    office.grant(&right).await.unwrap();
    let program = program(&office).await;
    deputy.grant(&other.unwrap()).await.unwrap();
    rt::sleep(secs(65)).await;
    if is_revoked {
        drop(office.revoke_grant(&root, &right).await.unwrap());
    }
    rt::sleep(secs(130)).await;
    let opened = program.channel("dock").open().await.map(drop);
    holds(opened.is_ok(), format!("{opened:?}"))
}

#[test]
fn but_the_program_hosts_by_the_deputy_when_the_grant_of_the_root_has_expired() {
    run("host_expired", || hosts_by_a_deputy(false));
}

#[test]
fn or_when_that_is_revoked() {
    run("host_revoked", || hosts_by_a_deputy(true));
}

/// The publisher is out for a while. Its new grant lacks a name that it bears, so it does not show that.
async fn comes_back(is_revoked: bool) -> Verdict {
    let office = office().await;
    let first = id(1).grant(id(3).id()).join().bear("acme").ttl(secs(20)).issue(rt::unix()).unwrap();
    let b = Mesh::builder().identity(id(3)).bear("acme").join(&office.invite()).grant(&first);
    let (b, a) = (b.start().await.unwrap(), member(&office, 4, &joins(4)).await);
    let plant = b.channel("plant").open().await.unwrap();
    rt::sleep(secs(2)).await;
    let diary = listen(a.subscribe("plant").await.unwrap());
    if is_revoked {
        drop(office.revoke_grant(&id(1), &first).await.unwrap());
    }
    rt::sleep(secs(150)).await;
    office.grant(&joins(3)).await.unwrap();
    plant.publish("plant", &1).unwrap();
    rt::sleep(secs(400)).await;
    holds(diary.all() == ["1"], format!("{:?}, of {} nodes", diary.all(), a.nodes().len()))
}

#[test]
fn a_publisher_is_read_again_that_is_a_member_by_a_told_grant_alone() {
    run("told_after_expiry", || comes_back(false));
    run("told_after_revocation", || comes_back(true));
}

/// The root lets node 3 host, and bear a name, among more rights than the handshake of a program has room for.
fn has_many_rights() -> Grant {
    let root = id(1);
    let some = root.grant(id(3).id()).join().host("plant").bear("acme").hops(1);
    (0..5).fold(some, |all, n| all.read(&format!("plant/{n}/temperatures/*"))).issue(rt::unix()).unwrap()
}

#[test]
fn a_program_hosts_beside_a_node_that_has_many_other_rights() {
    run("many_rights_host", || async {
        let office = office().await;
        office.guard_all(&id(1), "plant", Guard::new([Right::Host])).await.unwrap();
        let _node = resident(&office, &has_many_rights()).await;
        rt::sleep(secs(5)).await;
        let program = Mesh::builder().beside(&Resident::of("node").await.unwrap()).bear("acme");
        let program = program.join(&office.invite()).start().await.map_err(|why| why.to_string())?;
        let opened = program.channel("plant").open().await.map(drop);
        holds(opened.is_ok(), format!("{opened:?}"))
    });
}
