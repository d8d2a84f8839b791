//! What is under way ends with the right on which it rests, however that is lost.

use net_sdk::{Grant, Guard, Items, Mesh, Right, rt};

use crate::common::secs;
use crate::lapses::{Verdict, holds, id, joins, listen, member, run};

/// The name that is guarded. `ops` (9) is the key in its guard, and the foreman (3) passes on what that gave him.
const NAME: &str = "plant";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Loss {
    ByTheRoot,
    ByTheGuard,
    ByWhoPassedItOn,
    Expiry,
    NewGuard,
    OtherGuard,
}

const LOSSES: [Loss; 6] = [
    Loss::ByTheRoot,
    Loss::ByTheGuard,
    Loss::ByWhoPassedItOn,
    Loss::Expiry,
    Loss::NewGuard,
    Loss::OtherGuard,
];

/// A member (4) with a right that it is going to lose. It stays a member.
struct Holder {
    office: Mesh,
    node: Mesh,
    grant: Grant,
    right: Right,
    loss: Loss,
}

impl Holder {
    async fn of(right: Right, loss: Loss) -> Self {
        let office = Mesh::builder().root(&id(1)).dir(format!("{loss:?}")).start().await.unwrap();
        if loss != Loss::NewGuard {
            office.guard_all(&id(1), NAME, Guard::new([right]).by(id(9).id())).await.unwrap();
        }
        let node = member(&office, 4, &joins(4)).await;
        let (ops, foreman) = (id(9), id(3));
        let upper = ops.grant(foreman.id()).in_mesh(office.mesh_id()).right(right, NAME).hops(1);
        let upper = upper.issue(rt::unix()).unwrap();
        let ttl = if loss == Loss::Expiry { secs(1) } else { secs(86_400) };
        let grant = foreman.grant(node.id()).right(right, NAME).under(&upper).ttl(ttl);
        let grant = grant.issue(rt::unix()).unwrap();
        node.show(&grant).await.unwrap();
        rt::sleep(secs(2)).await;
        Self { office, node, grant, right, loss }
    }

    /// Returns less than a second before the right is lost.
    async fn wait(&self) {
        if self.loss == Loss::Expiry {
            let until = self.office.may(self.node.id(), self.right, NAME).await.unwrap().unwrap();
            rt::sleep(until - rt::unix() - secs(1) / 2).await;
        }
    }

    /// Returns when the office knows that the right is lost.
    async fn lose(&self) {
        let Self { office, node, grant, right, loss } = self;
        match loss {
            Loss::ByTheRoot => drop(office.revoke_grant(&id(1), grant).await.unwrap()),
            Loss::ByTheGuard => drop(office.revoke_grant(&id(9), grant).await.unwrap()),
            Loss::ByWhoPassedItOn => drop(office.revoke_grant(&id(3), grant).await.unwrap()),
            Loss::Expiry => rt::sleep(secs(1)).await,
            Loss::NewGuard | Loss::OtherGuard => {
                office.guard_all(&id(1), NAME, Guard::new([*right]).by(id(8).id())).await.unwrap();
            }
        }
        assert!(office.may(node.id(), *right, NAME).await.unwrap().is_err(), "{loss:?}");
    }
}

/// Tries a story with each of them, and names all with which it fails.
async fn each<F: Future<Output = Verdict>>(story: fn(Loss) -> F) -> Verdict {
    let mut failed = Vec::new();
    for loss in LOSSES {
        failed.extend(story(loss).await.err().map(|why| (loss, why)));
    }
    holds(failed.is_empty(), format!("{failed:?}"))
}

async fn echo(items: Items<u32>) -> Result<(), net_sdk::Refused> {
    while let Some(item) = items.next().await? {
        items.send(&item).await?;
    }
    Ok(())
}

/// The holder serves the call if its right is to host, and else makes it.
async fn items_end(right: Right, loss: Loss) -> Verdict {
    let holder = Holder::of(right, loss).await;
    let (office, node) = (&holder.office, &holder.node);
    let (caller, server) = if right == Right::Host { (office, node) } else { (node, office) };
    let _on = server.serve_items(NAME, |_, (): (), items| echo(items)).await.unwrap();
    rt::sleep(secs(2)).await;
    let call = caller.call::<()>(NAME, &()).items::<u32>().await.unwrap();
    rt::sleep(secs(4)).await;
    call.send(&1).await.unwrap();
    assert_eq!(call.next().await.unwrap(), Some(1));
    holder.wait().await;
    holder.lose().await;
    rt::sleep(secs(3)).await;
    let (sent, came) = (call.send(&2).await, call.next().await);
    holds(sent.is_err() && came.is_err(), format!("{sent:?}, {came:?}"))
}

#[test]
fn items_end_when_their_caller_may_not_call() {
    run("caller_of_items", || each(|loss| items_end(Right::Call, loss)));
}

#[test]
fn items_end_when_their_server_may_not_host() {
    run("server_of_items", || each(|loss| items_end(Right::Host, loss)));
}

async fn waiting_read(loss: Loss) -> Verdict {
    let holder = Holder::of(Right::Read, loss).await;
    let office = &holder.office;
    let log = office.log(NAME).voters([office.id()]).open().await.unwrap();
    let first = log.append(b"before").unwrap().await.unwrap();
    let remote = holder.node.connect(office.id()).await.unwrap().log(NAME);
    assert_eq!(remote.read(first).await.unwrap().len(), 1);
    holder.wait().await;
    let read = rt::spawn(async move { remote.read(first + 1).await });
    rt::sleep(secs(1) / 4).await;
    holder.lose().await;
    log.append(b"after").unwrap().await.unwrap();
    let read = read.await.unwrap();
    holds(read.is_err(), format!("{read:?}"))
}

#[test]
fn a_read_that_waits_gets_no_record_after_its_right() {
    run("waiting_read", || each(waiting_read));
}

async fn events_end(loss: Loss) -> Verdict {
    let holder = Holder::of(Right::Read, loss).await;
    let channel = holder.office.channel(NAME).open().await.unwrap();
    rt::sleep(secs(2)).await;
    let diary = listen(holder.node.subscribe(NAME).await.unwrap());
    channel.publish(NAME, &1).unwrap();
    rt::sleep(secs(2)).await;
    holder.wait().await;
    holder.lose().await;
    rt::sleep(secs(1)).await;
    channel.publish(NAME, &2).unwrap();
    rt::sleep(secs(2)).await;
    holds(diary.all() == ["1"], format!("{:?}", diary.all()))
}

#[test]
fn events_end_when_their_subscriber_may_not_read() {
    run("subscriber", || each(events_end));
}

/// A call by name asks connected nodes also if the mesh does not name them.
async fn guarded_by_the_caller(is_rooted: bool) -> Verdict {
    let caller = if is_rooted { Mesh::builder().root(&id(1)) } else { Mesh::builder() };
    let caller = caller.start().await.unwrap();
    let server = Mesh::builder().identity(id(4)).join(&caller.invite());
    let server = if is_rooted { server.grant(&joins(4)) } else { server };
    let server = server.start().await.unwrap();
    let _on = server.serve(NAME, |_, secret: u32| async move { Ok(secret) }).await.unwrap();
    caller.guard(NAME, Guard::new([Right::Host]).by(server.id())).await.unwrap();
    rt::sleep(secs(2)).await;
    assert_eq!(caller.call::<u32>(NAME, &1).await.unwrap(), 1);
    caller.guard(NAME, Guard::new([Right::Host]).by(id(9).id())).await.unwrap();
    rt::sleep(secs(2)).await;
    let answer = caller.call::<u32>(NAME, &2).within(secs(5)).await;
    holds(answer.is_err(), format!("{answer:?}"))
}

#[test]
fn a_call_by_name_goes_to_no_server_that_its_own_node_does_not_let_host() {
    run("own_guard", || guarded_by_the_caller(true));
}

#[test]
fn nor_does_it_without_a_root() {
    run("own_guard_without_a_root", || guarded_by_the_caller(false));
}

#[test]
fn items_end_when_the_key_in_a_guard_of_their_caller_revokes_the_right_to_host() {
    run("own_guard_of_items", || async {
        let office = Mesh::builder().root(&id(1)).start().await.unwrap();
        office.guard(NAME, Guard::new([Right::Host]).by(id(9).id())).await.unwrap();
        let server = member(&office, 4, &joins(4)).await;
        let grant = id(9).grant(server.id()).in_mesh(office.mesh_id()).host(NAME).issue(rt::unix()).unwrap();
        server.show(&grant).await.unwrap();
        let _on = server.serve_items(NAME, |_, (): (), items| echo(items)).await.unwrap();
        rt::sleep(secs(2)).await;
        let call = office.call::<()>(NAME, &()).items::<u32>().await.unwrap();
        rt::sleep(secs(4)).await;
        call.send(&1).await.unwrap();
        assert_eq!(call.next().await.unwrap(), Some(1));
        drop(office.revoke_grant(&id(9), &grant).await.unwrap());
        rt::sleep(secs(3)).await;
        let (sent, came) = (call.send(&2).await, call.next().await);
        holds(sent.is_err() && came.is_err(), format!("{sent:?}, {came:?}"))
    });
}
