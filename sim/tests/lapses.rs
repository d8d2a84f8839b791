//! Rights that have ended stay so.

use std::future::Future;
use std::sync::{Arc, Mutex};

use net_proto::authority::void;
use net_proto::codec::Wire;
use net_proto::identity::MeshId;
use net_proto::statement::{Book, Slot, VOID};
use net_sdk::channel::{Item, Subscription};
use net_sdk::{Error, Grant, Guard, Identity, Mesh, No, Right, pred, rt};
use net_sim::{LinkConfig, Sim, World, WorldConfig, check, ensure};

use crate::common::machines::{self, Machines};
use crate::common::script::{joined, node, on};
use crate::common::{MS, secs};

pub type Verdict = Result<(), String>;

pub fn run<F: Future<Output = Verdict> + Send + 'static>(name: &str, story: fn() -> F) {
    check(name, 1, move |s| {
        let mut world =
            World::new(WorldConfig { right_clocks: true, ..s.config().link(LinkConfig::default()) });
        let said = Arc::<Mutex<Option<Verdict>>>::default();
        let put = said.clone();
        world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let verdict = story().await;
                *put.lock().unwrap() = Some(verdict);
            })
        });
        world.eventually(secs(3000), "the story ends", |_| said.lock().unwrap().is_some())?;
        let said = said.lock().unwrap().take().unwrap();
        ensure(&world, said.is_ok(), || format!("{said:?}"))
    });
}

#[derive(Clone, Default)]
pub struct Diary(Arc<Mutex<Vec<String>>>);
impl Diary {
    pub fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
    fn has(&self, what: &str) -> bool {
        self.all().iter().any(|it| it == what)
    }
}

/// Notes the events that come.
pub fn listen(mut items: Subscription) -> Diary {
    let diary = Diary::default();
    let put = diary.clone();
    std::mem::forget(rt::spawn(async move {
        while let Some(item) = items.next().await {
            if let Item::Event(event) = item {
                put.0.lock().unwrap().push(event.json::<u32>().unwrap().to_string());
            }
        }
    }));
    diary
}

pub fn id(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

pub fn joins(n: u8) -> Grant {
    id(1).grant(id(n).id()).join().issue(rt::unix()).unwrap()
}

pub async fn office() -> Mesh {
    Mesh::builder().root(&id(1)).start().await.unwrap()
}

pub async fn member(office: &Mesh, n: u8, grant: &Grant) -> Mesh {
    Mesh::builder().identity(id(n)).join(&office.invite()).grant(grant).start().await.unwrap()
}

pub fn holds(ok: bool, why: String) -> Verdict {
    if ok { Ok(()) } else { Err(why) }
}

#[derive(Clone, Copy, PartialEq)]
enum Ends {
    Expires,
    JoinRevoked,
}

/// `ops` (9) guards; the foreman (3) has a grant with a hop, passes it to the reader (4), and revokes that. Nobody restarts.
async fn foreman(ends: Ends) -> Verdict {
    let office = office().await;
    let b = member(&office, 2, &joins(2)).await;
    let ttl = if ends == Ends::Expires { secs(30) } else { secs(86_400) };
    let join = id(1).grant(id(3).id()).join().ttl(ttl).issue(rt::unix()).unwrap();
    let foreman = member(&office, 3, &join).await;
    let a = member(&office, 4, &joins(4)).await;
    let plant = b.channel("plant/*").guarded_by(id(9).id()).open().await.unwrap();
    let upper =
        id(9).grant(id(3).id()).in_mesh(b.mesh_id()).read("plant/*").hops(1).issue(rt::unix()).unwrap();
    let lower = id(3).grant(a.id()).read("plant/*").under(&upper).issue(rt::unix()).unwrap();
    a.show(&lower).await.unwrap();
    rt::sleep(secs(2)).await;
    let diary = listen(a.subscribe("plant/*").await.unwrap());
    plant.publish("plant/7", &1).unwrap();
    rt::sleep(secs(2)).await;
    let _revoked = foreman.revoke_grant(&id(3), &lower).await.unwrap();
    rt::sleep(secs(3)).await;
    plant.publish("plant/7", &2).unwrap();
    rt::sleep(secs(7)).await;
    assert!(diary.has("1") && !diary.has("2"), "{:?}", diary.all());
    match ends {
        Ends::JoinRevoked => _ = office.revoke_grant(&id(1), &join).await.unwrap(),
        Ends::Expires => {}
    }
    let began = rt::now();
    plant.publish("plant/7", &3).unwrap();
    for _ in 0..120 {
        if diary.has("3") {
            break;
        }
        rt::sleep(secs(1)).await;
    }
    holds(
        !diary.has("3"),
        format!("after {:?} the revoked reader has {:?}", rt::now().since(began), diary.all()),
    )
}

#[test]
fn a_revocation_stays_when_its_issuer_has_no_grant_any_more() {
    run("issuer_has_no_grant_any_more", || foreman(Ends::Expires));
}

#[test]
fn a_revocation_stays_when_its_issuer_loses_his_membership() {
    run("issuer_loses_his_membership", || foreman(Ends::JoinRevoked));
}

/// The reader (4) admitted the foreman (3). It ends his membership after he has revoked its grant.
#[test]
fn the_revoked_cannot_undo_its_revocation() {
    run("undo", || async {
        let office = office().await;
        office.guard_all(&id(1), "plant/*", Guard::new([Right::Read]).by(id(9).id())).await.unwrap();
        let b = member(&office, 2, &joins(2)).await;
        let deputy = id(1).grant(id(4).id()).join().hops(1).issue(rt::unix()).unwrap();
        let a = member(&office, 4, &deputy).await;
        let foreman =
            member(&office, 3, &id(4).grant(id(3).id()).join().under(&deputy).issue(rt::unix()).unwrap())
                .await;
        let plant = b.channel("plant/*").open().await.unwrap();
        let upper =
            id(9).grant(id(3).id()).in_mesh(b.mesh_id()).read("plant/*").hops(1).issue(rt::unix()).unwrap();
        let lower = id(3).grant(a.id()).read("plant/*").under(&upper).issue(rt::unix()).unwrap();
        a.show(&lower).await.unwrap();
        rt::sleep(secs(2)).await;
        let diary = listen(a.subscribe("plant/*").await.unwrap());
        let _revoked = foreman.revoke_grant(&id(3), &lower).await.unwrap();
        rt::sleep(secs(3)).await;
        plant.publish("plant/7", &2).unwrap();
        rt::sleep(secs(7)).await;
        assert!(!diary.has("2"));
        let _revoked = a.revoke(&id(4), id(3).id()).await.unwrap();
        rt::sleep(secs(10)).await;
        holds(!diary.has("2"), format!("{:?}", diary.all()))
    });
}

/// A publisher starts, and guards its channel by `ops` (9) unless the root does. The reader shows a grant that was revoked before.
pub async fn newcomer_refuses(b: Mesh, a: &Mesh) -> Verdict {
    let plant = b.channel("plant/*");
    let plant = if b.guards().is_empty() { plant.guarded_by(id(9).id()) } else { plant };
    let plant = plant.open().await.unwrap();
    let _peer = a.connect(b.ticket()).await.unwrap();
    rt::sleep(secs(2)).await;
    let diary = a.subscribe("plant/*").await.map(listen).unwrap_or_default();
    plant.publish("plant/7", &1).unwrap();
    rt::sleep(secs(5)).await;
    let may = b.may(a.id(), Right::Read, "plant/7").await.unwrap();
    holds(may == Err(No::Revoked) && !diary.has("1"), format!("{may:?}, and it has {:?}", diary.all()))
}

#[test]
fn who_starts_hears_what_a_forgotten_member_revoked() {
    run("forgotten_member", || async {
        let office = office().await;
        let join = joins(3);
        let (foreman, a) = (member(&office, 3, &join).await, member(&office, 4, &joins(4)).await);
        let ops = id(9);
        let upper = ops.grant(id(3).id()).in_mesh(a.mesh_id()).read("plant/*").hops(1);
        let upper = upper.issue(rt::unix()).unwrap();
        let lower = id(3).grant(a.id()).read("plant/*").under(&upper).issue(rt::unix()).unwrap();
        a.show(&lower).await.unwrap();
        let _revoked = foreman.revoke_grant(&id(3), &lower).await.unwrap();
        rt::sleep(secs(3)).await;
        let _revoked = office.revoke_grant(&id(1), &join).await.unwrap();
        rt::sleep(secs(10)).await;
        newcomer_refuses(member(&office, 2, &joins(2)).await, &a).await
    });
}

#[test]
fn a_key_in_a_guard_of_the_root_revokes_without_a_node() {
    run("key_of_no_node", || async {
        let office = office().await;
        office.guard_all(&id(1), "plant/*", Guard::new([Right::Read]).by(id(9).id())).await.unwrap();
        let a = member(&office, 4, &joins(4)).await;
        let grant = id(9).grant(a.id()).in_mesh(a.mesh_id()).read("plant/*").issue(rt::unix()).unwrap();
        a.show(&grant).await.unwrap();
        let mut revoked = office.revoke_grant(&id(9), &grant).await.map_err(|why| why.to_string())?;
        while revoked.next().await.is_some() {}
        newcomer_refuses(member(&office, 2, &joins(2)).await, &a).await
    });
}

#[test]
fn without_a_root_who_starts_hears_what_the_key_of_its_guard_revoked() {
    run("no_root", || async {
        let first = Mesh::builder().start().await.unwrap();
        first.guard("plant/*", Guard::new([Right::Read]).by(id(9).id())).await.unwrap();
        let a = Mesh::builder().join(&first.invite()).start().await.unwrap();
        let grant = id(9).grant(a.id()).in_mesh(a.mesh_id()).read("plant/*").issue(rt::unix()).unwrap();
        a.show(&grant).await.unwrap();
        let _revoked = first.revoke_grant(&id(9), &grant).await.unwrap();
        rt::sleep(secs(3)).await;
        newcomer_refuses(Mesh::builder().join(&first.invite()).start().await.unwrap(), &a).await
    });
}

/// The grant to host is shown, not told, and holds until second 65 with the skew.
#[test]
fn a_publisher_is_not_read_after_its_grant_to_host() {
    run("host_ends", || async {
        let office = office().await;
        let (b, a) = (member(&office, 2, &joins(2)).await, member(&office, 4, &joins(4)).await);
        let plant = b.channel("plant/*").open().await.unwrap();
        b.show(&id(1).grant(b.id()).host("plant/*").ttl(secs(35)).issue(rt::unix()).unwrap()).await.unwrap();
        rt::sleep(secs(1)).await;
        let diary = listen(a.subscribe("plant/*").await.unwrap());
        office.guard_all(&id(1), "plant/*", Guard::new([Right::Host])).await.unwrap();
        let mut refused = None;
        for n in 1..=18 {
            rt::sleep(secs(5)).await;
            plant.publish("plant/7", &(n * 5)).unwrap();
            if a.may(b.id(), Right::Host, "plant/*").await.unwrap().is_err() {
                refused.get_or_insert(n * 5);
            }
        }
        holds(
            diary.has("5") && !diary.has("75"),
            format!("`may` says no from {refused:?}; seconds: {:?}", diary.all()),
        )
    });
}

#[test]
fn without_a_root_a_subscriber_reads_only_whom_it_lets_host() {
    run("host_without_a_root", || async {
        let a = Mesh::builder().start().await.unwrap();
        let joins = |n| Mesh::builder().identity(id(n)).join(&a.invite()).start();
        let (named, other) = (joins(2).await.unwrap(), joins(3).await.unwrap());
        let before = other.channel("plant/a").open().await.unwrap();
        rt::sleep(secs(2)).await;
        a.guard("plant/*", Guard::new([Right::Host]).by(named.id())).await.unwrap();
        let diary = listen(a.subscribe("plant/*").await.unwrap());
        let (allowed, after) = (named.channel("plant/b").open().await, other.channel("plant/c").open().await);
        let (allowed, after) = (allowed.unwrap(), after.unwrap());
        rt::sleep(secs(2)).await;
        before.publish("plant/a", &1).unwrap();
        allowed.publish("plant/b", &2).unwrap();
        after.publish("plant/c", &3).unwrap();
        rt::sleep(secs(5)).await;
        holds(diary.all() == ["2"], format!("{:?}", diary.all()))
    });
}

/// It would outlast its revocation and its expiry.
#[test]
fn without_a_root_no_grant_makes_an_offer_count() {
    run("rootless_grant_to_host", || async {
        let a = Mesh::builder().start().await.unwrap();
        let b = Mesh::builder().identity(id(2)).join(&a.invite()).start().await.unwrap();
        a.guard("plant/*", Guard::new([Right::Host]).by(id(9).id())).await.unwrap();
        let grant = id(9).grant(b.id()).in_mesh(a.mesh_id()).host("plant/*").issue(rt::unix()).unwrap();
        b.show(&grant).await.unwrap();
        rt::sleep(secs(2)).await;
        let plant = b.channel("plant/*").open().await.unwrap();
        rt::sleep(secs(2)).await;
        let here = a.may(b.id(), Right::Host, "plant/*").await.unwrap();
        let asked = b.connect(a.id()).await.unwrap().may(Right::Host, "plant/*").await.unwrap();
        assert_eq!([here, asked], [Err(No::NoRoot); 2]);
        let diary = a.subscribe("plant/*").await.map(listen).unwrap_or_default();
        plant.publish("plant/7", &1).unwrap();
        rt::sleep(secs(2)).await;
        drop(a.revoke_grant(&id(9), &grant).await.unwrap());
        rt::sleep(secs(70)).await;
        plant.publish("plant/7", &2).unwrap();
        rt::sleep(secs(5)).await;
        holds(diary.all().is_empty(), format!("{:?}", diary.all()))
    });
}

/// The node (4) stays a member by another grant, which gives no name.
async fn bearer(ends: Ends) -> Verdict {
    let office = office().await;
    let ttl = if ends == Ends::Expires { secs(30) } else { secs(86_400) };
    let named = id(1).grant(id(4).id()).join().bear("acme").ttl(ttl).issue(rt::unix()).unwrap();
    let a = Mesh::builder().identity(id(4)).join(&office.invite()).grant(&named).bear("acme");
    let a = a.start().await.unwrap();
    office.grant(&joins(4)).await.unwrap();
    rt::sleep(secs(3)).await;
    assert_eq!(office.find_nodes(pred!(bears("acme"))).len(), 1);
    match ends {
        Ends::JoinRevoked => _ = office.revoke_grant(&id(1), &named).await.unwrap(),
        Ends::Expires => rt::sleep(secs(150)).await,
    }
    rt::sleep(secs(3)).await;
    assert!(office.may(a.id(), Right::Bear, "acme").await.unwrap().is_err());
    assert!(office.nodes().contains(&a.id()));
    let found = office.find_nodes(pred!(bears("acme")));
    holds(found.is_empty(), format!("{found:?}"))
}

#[test]
fn a_member_is_not_found_by_a_name_whose_grant_was_revoked() {
    run("name_revoked", || bearer(Ends::JoinRevoked));
}

#[test]
fn a_member_is_not_found_by_a_name_whose_grant_has_expired() {
    run("name_expired", || bearer(Ends::Expires));
}

/// A key that nobody knows.
pub fn made_up(n: u32) -> Identity {
    let mut seed = [200; 32];
    seed[..4].copy_from_slice(&n.to_le_bytes());
    Identity::from_seed(&seed)
}

/// A node that leaves says at once all that it has held back.
#[test]
fn voids_of_made_up_keys_do_not_hold_up_what_a_node_revokes() {
    run("made_up_keys", || async {
        let office = office().await;
        let (b, a) = (member(&office, 2, &joins(2)).await, member(&office, 4, &joins(4)).await);
        let reads = |by: &Identity| by.grant(a.id()).in_mesh(a.mesh_id()).read("plant/*").issue(rt::unix());
        let plant = b.channel("plant/*").guarded_by(id(9).id()).open().await.unwrap();
        let grant = reads(&id(9)).unwrap();
        a.show(&grant).await.unwrap();
        let liar = member(&office, 5, &joins(5)).await;
        rt::sleep(secs(2)).await;
        let diary = listen(a.subscribe("plant/*").await.unwrap());
        for key in (0..200).map(made_up) {
            drop(liar.revoke_grant(&key, &reads(&key).unwrap()).await.unwrap());
        }
        _ = liar.shutdown().await;
        plant.publish("plant/7", &1).unwrap();
        rt::sleep(secs(2)).await;
        let _revoked = office.revoke_grant(&id(9), &grant).await.unwrap();
        rt::sleep(secs(2)).await;
        plant.publish("plant/7", &2).unwrap();
        rt::sleep(secs(2)).await;
        holds(diary.all() == ["1"], format!("{:?}", diary.all()))
    });
}

/// Such voids are taken only from members, and stay when these are gone. A void is dated as late as the root's part of the grant: here too
/// late for its node to carry it.
async fn dated_ahead(each: u32) -> Verdict {
    let office = office().await;
    let far = id(1).grant(id(8).id()).read("x").hops(1).issue(rt::unix() + secs(1_000 * 86_400)).unwrap();
    for n in [4, 5] {
        let liar = member(&office, n, &joins(n)).await;
        for to in (0..each).map(made_up) {
            let grant = id(n).grant(to.id()).read("x").under(&far).issue(rt::unix()).unwrap();
            drop(liar.revoke_grant(&id(n), &grant).await.unwrap());
        }
        _ = liar.shutdown().await;
        rt::sleep(secs(2)).await;
        drop(office.revoke(&id(1), id(n).id()).await.unwrap());
    }
    rt::sleep(secs(2)).await;
    let began = rt::now();
    let _newcomer = member(&office, 2, &joins(2)).await;
    let took = rt::now().since(began);
    holds(took < secs(3), format!("it took {took:?} to start"))
}

#[test]
fn voids_that_a_newcomer_does_not_take_do_not_hold_up_its_start() {
    run("one_void_dated_ahead", || dated_ahead(1));
}

#[test]
fn nor_do_more_of_them_than_can_wait() {
    run("many_voids_dated_ahead", || dated_ahead(300));
}

fn lends(top: &Grant, to: &Identity) -> Grant {
    id(4).grant(to.id()).join().hops(1).under(top).issue(rt::unix()).unwrap()
}

/// Node 4 says 540 voids that stand before `slot` in its line, and ends the grant that it lent.
async fn crowd(a: &Mesh, top: &Grant, lent: &Grant, slot: Slot) {
    for key in (0..6).map(made_up) {
        let held = lends(top, &key);
        let given = |n| key.grant(made_up(n).id()).join().under(&held).issue(rt::unix()).unwrap();
        let first = (100..).map(given).filter(|given| Slot::of(&key.id(), VOID, &given.name()) < slot);
        for given in first.take(90) {
            drop(a.revoke_grant(&key, &given).await.unwrap());
        }
    }
    rt::sleep(secs(200)).await;
    drop(a.revoke_grant(&id(4), lent).await.unwrap());
    rt::sleep(secs(70)).await;
}

/// The reader (4) puts a grant of its own for `ops` (9) behind what that gave it, and `ops` revokes this copy. If the void brought that
/// grant, the reader could revoke it, and fill the line of the voids that stay.
#[test]
fn the_revoked_does_not_choose_the_grant_that_a_void_brings() {
    run("lent_grant", || async {
        let office = office().await;
        let top = id(1).grant(id(4).id()).join().hops(2).issue(rt::unix()).unwrap();
        let a = member(&office, 4, &top).await;
        let grant = id(9).grant(a.id()).in_mesh(a.mesh_id()).read("plant/*").issue(rt::unix()).unwrap();
        a.show(&grant).await.unwrap();
        let lent = lends(&top, &id(9));
        let padded = [&[3][..], &grant.to_vec()[1..], &lent.to_vec()[1..]].concat();
        let padded: Grant = Grant::decode_exact(&padded).unwrap().to_string().parse().unwrap();
        drop(office.revoke_grant(&id(9), &padded).await.unwrap());
        crowd(&a, &top, &lent, Slot::of(&id(9).id(), VOID, &grant.name())).await;
        newcomer_refuses(member(&office, 2, &joins(2)).await, &a).await
    });
}

/// A deputy (3) below 7 revokes a member (5) by its id. That one shows the deputy's statement below a grant of its friend (4).
async fn rechained(deputy_runs: bool) -> Verdict {
    let office = office().await;
    let first = id(1).grant(id(7).id()).join().hops(2).issue(rt::unix()).unwrap();
    let held = id(7).grant(id(3).id()).join().hops(1).under(&first).issue(rt::unix()).unwrap();
    let at = if deputy_runs { member(&office, 3, &held).await } else { office.clone() };
    rt::sleep(secs(1)).await;
    let top = id(1).grant(id(4).id()).join().hops(2).issue(rt::unix()).unwrap();
    let a = member(&office, 4, &top).await;
    let honest = id(3).grant(id(5).id()).join().under(&held).issue(rt::unix()).unwrap();
    let lent = lends(&top, &id(3));
    let node = member(&office, 5, &put_below(&honest, &held, &lent)).await;
    rt::sleep(secs(3)).await;
    let unproven = Err(Error::Unproven { by: id(3).id() });
    assert_eq!(at.revoke(&id(3), node.id()).await.map(drop), unproven);
    assert_eq!(at.revoke_under(&id(3), &first, node.id()).await.map(drop), unproven, "it is another's");
    assert!(at.may(node.id(), Right::Join, "").await.unwrap().is_ok(), "nothing was said");
    let mut revoked = at.revoke_under(&id(3), &held, node.id()).await.unwrap();
    while revoked.next().await.is_some() {}
    assert!(revoked.out().contains(&id(5).id()));
    _ = node.shutdown().await;
    crowd(&a, &top, &lent, Slot::of(&id(3).id(), VOID, &id(5).id().0)).await;
    let _back = Mesh::builder().identity(id(5)).join(&office.invite()).grant(&honest).start().await;
    rt::sleep(secs(10)).await;
    let may = office.may(id(5).id(), Right::Join, "").await.unwrap();
    holds(may.is_err(), format!("a member again: {may:?}"))
}

/// The first statement of a grant that was made under `held`, below another grant. Both have two statements.
fn put_below(grant: &Grant, held: &Grant, other: &Grant) -> Grant {
    let bytes = grant.to_vec();
    let first = &bytes[..bytes.len() - (held.to_vec().len() - 1)];
    Grant::decode_exact(&[first, &other.to_vec()[1..]].concat()).unwrap()
}

#[test]
fn a_deputy_that_runs_revokes_by_the_grant_by_which_it_joined() {
    run("rechained", || rechained(true));
}

#[test]
fn a_deputy_that_is_no_node_revokes_by_its_own_grant() {
    run("rechained_without_a_node", || rechained(false));
}

/// The deputy (3) is a member by a grant of 4 that is as short as its own, and newer: a node takes such a one when its own has ended.
#[test]
fn a_void_brings_the_grant_that_was_handed_in_and_not_the_one_that_its_issuer_shows() {
    run("handed_in", || async {
        let office = office().await;
        let first = id(1).grant(id(7).id()).join().hops(2).issue(rt::unix()).unwrap();
        let held = id(7).grant(id(3).id()).join().hops(1).under(&first).issue(rt::unix()).unwrap();
        let honest = id(3).grant(id(5).id()).join().under(&held).issue(rt::unix()).unwrap();
        rt::sleep(secs(1)).await;
        let top = id(1).grant(id(4).id()).join().hops(2).issue(rt::unix()).unwrap();
        let (a, lent) = (member(&office, 4, &top).await, lends(&top, &id(3)));
        let deputy = member(&office, 3, &lent).await;
        rt::sleep(secs(3)).await;
        let mut revoked = office.revoke_grant(&id(3), &honest).await.unwrap();
        while revoked.next().await.is_some() {}
        _ = deputy.shutdown().await;
        crowd(&a, &top, &lent, Slot::of(&id(3).id(), VOID, &honest.name())).await;
        let _back = Mesh::builder().identity(id(5)).join(&office.invite()).grant(&honest).start().await;
        rt::sleep(secs(10)).await;
        let may = office.may(id(5).id(), Right::Join, "").await.unwrap();
        holds(may.is_err(), format!("a member again: {may:?}"))
    });
}

/// A friend (4) tells a grant for the node (5) while that is away. It comes back with what the deputy (3) gave it.
#[test]
fn a_friend_cannot_keep_a_deputy_from_revoking_a_node() {
    run("told_by_a_friend", || async {
        let office = office().await;
        office.guard_all(&id(1), "deploy", Guard::new([Right::Call])).await.unwrap();
        let held = id(1).grant(id(3).id()).join().call("deploy").hops(1).issue(rt::unix()).unwrap();
        let top = id(1).grant(id(4).id()).join().hops(1).issue(rt::unix()).unwrap();
        let (deputy, friend) = (member(&office, 3, &held).await, member(&office, 4, &top).await);
        let honest = id(3).grant(id(5).id()).join().call("deploy").under(&held).issue(rt::unix()).unwrap();
        friend.grant(&id(4).grant(id(5).id()).join().under(&top).issue(rt::unix()).unwrap()).await.unwrap();
        rt::sleep(secs(3)).await;
        let revoked = deputy.revoke_under(&id(3), &held, id(5).id()).await.map_err(|why| why.to_string())?;
        assert_eq!(revoked.stays_by(), Some(id(4).id()));
        rt::sleep(secs(3)).await;
        let _back = member(&office, 5, &honest).await;
        rt::sleep(secs(3)).await;
        let may = office.may(id(5).id(), Right::Call, "deploy").await.unwrap();
        holds(may == Err(No::Revoked), format!("{may:?}"))
    });
}

/// A grant counts for 30 s longer than it says. The event is published before that is over, and cannot arrive until afterwards.
#[test]
fn what_waits_when_a_grant_expires() {
    check("what_waits_when_a_grant_expires", 1, |s: Sim| {
        let world =
            &mut World::new(WorldConfig { right_clocks: true, ..s.config().link(LinkConfig::default()) });
        let (there, b) = node(world, Mesh::builder())?;
        let (here, a) = joined(world, Mesh::builder(), &b)?;
        let (b2, a2) = (b.clone(), a.clone());
        let plant = on(world, there, "open", async move {
            b2.channel("plant/*").guarded_by(id(9).id()).open().await.unwrap()
        })?;
        let diary = on(world, here, "sub", async move {
            a2.show(
                &id(9)
                    .grant(a2.id())
                    .in_mesh(a2.mesh_id())
                    .read("plant/*")
                    .ttl(secs(1))
                    .issue(rt::unix())
                    .unwrap(),
            )
            .await
            .unwrap();
            let diary = listen(a2.subscribe("plant/*").await.unwrap());
            rt::sleep(secs(26)).await;
            diary
        })?;
        world.partition(&[here], &[there], true);
        let p = plant.clone();
        on(world, there, "pub", async move {
            p.publish("plant/7", &1).unwrap();
            rt::sleep(secs(12)).await;
        })?;
        let (b2, who) = (b.clone(), a.id());
        let may = on(world, there, "may", async move { b2.may(who, Right::Read, "plant/*").await.unwrap() })?;
        assert!(may.is_err() && diary.all().is_empty());
        world.partition(&[here], &[there], false);
        world.run_for(secs(15))?;
        ensure(world, diary.all().is_empty(), || format!("{may:?}, and then it read {:?}", diary.all()))
    });
}

/// The foreman (4) is no node, and has only his own part of the grant, so his void brings none. The reader (5) has the grant told, and then
/// another one in its place.
#[test]
fn an_answer_does_not_outlast_the_revocation_of_a_grant_that_is_told_no_more() {
    run("an_answer_does_not_outlast_the_revocation_of_a_grant_that_is_told_no_more", || async {
        let office = office().await;
        let (b, a) = (member(&office, 2, &joins(2)).await, member(&office, 5, &joins(5)).await);
        let plant = b.channel("p").guarded_by(id(1).id()).open().await.unwrap();
        let upper = id(1).grant(id(4).id()).join().read("p").hops(1).issue(rt::unix()).unwrap();
        let lower =
            id(4).grant(a.id()).join().read("p").ttl(secs(600)).under(&upper).issue(rt::unix()).unwrap();
        a.grant(&lower).await.unwrap();
        rt::sleep(secs(3)).await;
        let diary = listen(a.subscribe("p").await.unwrap());
        plant.publish("p", &1).unwrap();
        a.grant(&joins(5)).await.unwrap();
        rt::sleep(secs(3)).await;
        let _revoked = office.revoke_grant(&id(4), &lower.up_to(&id(4).id())).await.unwrap();
        rt::sleep(secs(3)).await;
        plant.publish("p", &2).unwrap();
        rt::sleep(secs(3)).await;
        holds(diary.all() == ["1"], format!("{:?}", diary.all()))
    });
}

/// It hears of that together with a grant for some node, which has it look at the offers of that one alone.
#[test]
fn who_was_away_when_the_last_guard_ended_finds_all_that_it_had_hidden() {
    // With this key the two come in the order in which that matters.
    const ROOT: u32 = 200;
    let mut all = Machines::under(ROOT, 4);
    async fn guard(office: &Mesh, guard: Guard) {
        for on in ["plant/*", "dock/*"] {
            office.guard_all(&machines::identity(ROOT), on, guard.clone()).await.unwrap();
        }
    }
    let (publisher, reader, office) = (all.node(1), all.node(2), all.node(0));
    let plant = all.on(1, async move { publisher.channel("plant/*").open().await.unwrap() });
    let office = all.on(0, async move {
        guard(&office, Guard::new([Right::Host])).await;
        office
    });
    all.run_for(secs(5));
    let diary = all.on(2, async move { listen(reader.subscribe("plant/*").await.unwrap()) });
    all.world.partition(&[2], &[0, 1, 3], true);
    all.run_for(secs(50));
    all.on(0, async move {
        guard(&office, Guard::default()).await;
        let grant = machines::identity(ROOT).grant(machines::id(3)).join().issue(rt::unix()).unwrap();
        office.grant(&grant).await.unwrap();
    });
    all.run_for(secs(2));
    all.world.partition(&[2], &[0, 1, 3], false);
    all.run_for(secs(30));
    let _plant = all.on(1, async move { plant.publish("plant/7", &1).map(|()| plant).unwrap() });
    all.run_for(secs(10));
    assert_eq!(diary.all(), ["1"]);
}

/// All members are looked at again only after a pause, which is 0.1 s here. The guard comes and goes within that.
#[test]
fn an_offer_that_came_under_a_brief_guard_is_found_when_that_has_ended() {
    run("brief_guard", || async {
        let (office, root) = (office().await, id(1));
        let (b, a) = (member(&office, 2, &joins(2)).await, member(&office, 4, &joins(4)).await);
        for n in 0..1000 {
            office.guard_all(&root, &format!("other/{n}"), Guard::new([Right::Call])).await.unwrap();
        }
        let diary = listen(a.subscribe("plant/*").await.unwrap());
        rt::sleep(secs(10)).await;
        for (on, right) in [("deploy", Right::Call), ("plant/*", Right::See)] {
            office.guard_all(&root, on, Guard::new([right])).await.unwrap();
            rt::sleep(10 * MS).await;
        }
        let plant = b.channel("plant/*").open().await.unwrap();
        rt::sleep(30 * MS).await;
        office.guard_all(&root, "plant/*", Guard::default()).await.unwrap();
        rt::sleep(secs(300)).await;
        plant.publish("plant/7", &1).unwrap();
        rt::sleep(secs(10)).await;
        holds(diary.all() == ["1"], format!("{:?}", diary.all()))
    });
}

/// The mesh was founded by a node with the root's own key. The visitor, which does what `net grant --to` does, takes back the `node` of that.
#[test]
fn newcomers_know_what_is_guarded_although_the_node_of_the_root_was_taken_back() {
    run("root_taken_back", || async {
        let first = Mesh::builder().root(&id(1)).identity(id(1)).start().await.unwrap();
        let mut all = vec![member(&first, 2, &joins(2)).await];
        first.guard_all(&id(1), "plant/*", Guard::new([Right::Read])).await.unwrap();
        drop(first.revoke(&id(1), id(4).id()).await.unwrap());
        rt::sleep(secs(120)).await;
        _ = first.shutdown().await;
        rt::sleep(secs(10)).await;
        for n in [8, 9] {
            all.push(member(&all[0], n, &joins(n)).await);
        }
        rt::sleep(secs(10)).await;
        let visitor = Mesh::builder().identity(id(1)).accept(false).join(&all[0].invite());
        let visitor = visitor.start().await.unwrap();
        visitor.grant(&joins(6)).await.unwrap();
        rt::sleep(secs(1)).await;
        _ = visitor.shutdown().await;

        for n in 10..30 {
            let newcomer = member(&all[all.len() - 1], n, &joins(n)).await;
            let may = newcomer.may(id(2).id(), Right::Read, "plant/7").await.unwrap();
            holds(may.is_err(), format!("node {n} lets a member read without a grant: {may:?}"))?;
            all.push(newcomer);
            rt::sleep(secs(20)).await;
        }
        Ok(())
    });
}

/// The node with the root's own key (0) is dead when a member (2) fills the memory of all, and those that nobody reaches are forgotten.
#[test]
#[ignore = "it signs 64 MiB of voids, which takes a minute"]
fn what_the_root_guards_and_has_revoked_is_not_forgotten_with_its_node() {
    let mut all = Machines::under(0, 3);
    let (first, stays, liar) = (all.node(0), all.node(1), all.node(2));
    let revoked = all.on(0, async move {
        let revoked = joins(4);
        first.guard_all(&id(1), "plant/*", Guard::new([Right::Read])).await.unwrap();
        drop(first.revoke(&id(1), id(4).id()).await.unwrap());
        revoked
    });
    all.run_for(secs(10));
    all.crash(0);
    all.run_for(secs(20));
    all.on(2, async move {
        let (name, own) = (format!("x/{}", "y".repeat(60)), machines::identity(2));
        let top = id(1).grant(own.id()).read("x/*").hops(2).issue(rt::unix()).unwrap();
        for key in (0..950).map(made_up) {
            let held = (0..23).fold(own.grant(key.id()).hops(1), |all, _| all.read(&name));
            let held = held.under(&top).issue(rt::unix()).unwrap();
            for ttl in (100..127).map(secs) {
                let given = key.grant(own.id()).read(&name).ttl(ttl).under(&held).issue(rt::unix()).unwrap();
                drop(liar.revoke_grant(&key, &given).await.unwrap());
            }
        }
    });
    all.run_for(secs(20));
    all.crash(2);
    all.run_for(secs(20));
    assert_eq!(stays.guards().len(), 1, "it has forgotten the guard");
    let may = all.on(2, async move {
        let newcomer = member(&stays, 9, &joins(9)).await;
        let _back = member(&newcomer, 4, &revoked).await;
        newcomer.may(id(4).id(), Right::Read, "plant/7").await.unwrap()
    });
    assert!(may.is_err(), "the revoked node is a member, and may read: {may:?}");
}

#[test]
fn a_book_that_forgets_the_root_keeps_its_guards_and_voids() {
    let (root, now) = (id(1), 1_800_000_000_000_000);
    let mut book = Book::new(MeshId(root.id().0));
    book.tell(Guard::new([Right::Read]).issue(&root, now, "plant/*").unwrap());
    book.tell(void(&root, now, Some(id(4).id())).unwrap());
    book.forget(&root.id());
    assert_eq!(book.count(), 2);
}
