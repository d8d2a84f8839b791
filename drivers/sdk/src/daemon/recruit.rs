//! Members of a daemon with a standby that have not spawned it: they host its kind, and one of its members has asked them.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use net_proto::authority::Right;
use net_proto::codec::Wire;
use net_proto::handover::{Chain, DaemonId, Refusal, Standing, Terms, Title};
use net_proto::identity::EntityId;
use net_proto::mesh::index::Value;
use net_proto::placement::{spread, zone};
use net_proto::pred;
use net_proto::replica::MAX_VOTERS;
use net_proto::standby::{self, MIN_VOTERS};

use super::DaemonError;
use super::courier::SOON;
use super::hosted::verdicts;
use super::kind::{Arrival, Kind, UNSIGNED};
use super::life::{Claim, Life, Wanted};
use super::loan::Loan;
use super::member::Member;
use super::orders::{ORDERS, Order, Outcome, Posting};
use super::plan::Joining;
use crate::call::Callee;
use crate::hosts::Store;
use crate::log::{LogError, WhenFull};
use crate::replicated::copies;
use crate::replicated::open_copy;
use crate::rt::{self, Instant};
use crate::{Mesh, ReplicatedLog, offers};

/// How long others have to spawn a new daemon themselves before hosts are asked, and between two attempts at that. So often, too, a
/// recruit that has left looks for room.
const WAITS: Duration = Duration::from_secs(2);
/// A host that has said yes and still lacks after so long may be unable to join, and is asked last.
const JOINS: Duration = Duration::from_secs(10);
/// So often a node that waits for a daemon's log looks who is known to keep it: more often than a founding takes.
const LOOKS: Duration = Duration::from_millis(200);
/// A recruit waits so long for a log of which no node has a copy.
const IN_VAIN: Duration = Duration::from_secs(60);

/// When each host has said yes.
pub(super) type Promises = BTreeMap<EntityId, Instant>;

impl Posting {
    fn of(Joining { mesh, name, terms, voters, founders, dead, keep }: &Joining) -> Self {
        Self {
            title: signed(mesh, name, terms).to_vec(),
            voters: *voters,
            founders: founders.clone(),
            dead: dead.clone(),
            keep: *keep,
        }
    }

    fn read(&self, mesh: &Mesh) -> Option<Joining> {
        let Title { chain, terms, .. } = Title::decode_exact(&self.title).ok()?;
        let Self { voters, founders, dead, keep, .. } = self.clone();
        let is_sound = terms.is_durable
            && (MIN_VOTERS..=MAX_VOTERS).contains(&voters)
            && founders.as_ref().is_none_or(|it| (1..=voters).contains(&it.len()));
        is_sound.then(|| Joining {
            mesh: mesh.clone(),
            name: chain.name().into(),
            terms,
            voters,
            founders,
            dead,
            keep,
        })
    }
}

/// Name and terms of a daemon with a standby, in the form that other daemons have. It proves nothing: who runs this one, its log says.
pub(super) fn title(mesh: &Mesh, name: &str, terms: &Terms) -> Title {
    let (id, now) = (mesh.mesh_id(), rt::unix().as_micros() as u64);
    let chain = Chain::born(&id, &mesh.inner.daemons.identity, now, name, 0, standby::id(&id, name).0);
    Title { chain, terms: terms.clone(), standing: Standing::Here }
}

/// The same for other nodes: this one signs the terms, unless somebody has.
pub(super) fn signed(mesh: &Mesh, name: &str, terms: &Terms) -> Title {
    let (id, mut title) = (mesh.mesh_id(), title(mesh, name, terms));
    title.terms.sign(&id, standby::id(&id, name), &mesh.inner.daemons.identity);
    title
}

/// The nodes that host a kind.
pub(super) fn hosts(mesh: &Mesh, kind: &str) -> Vec<EntityId> {
    mesh.find_nodes(pred!(host({ kind }))).iter().map(|it| it.id).collect()
}

/// Whether a node hosts a kind with this version of the code, or a higher one.
pub(super) fn has_version(mesh: &Mesh, node: EntityId, kind: &str, version: u8) -> bool {
    let said = mesh.caps_of(node).unwrap_or_default();
    said.get(&format!("host:{kind}")).and_then(Value::number).is_some_and(|it| it.whole() >= version.into())
}

/// Asks hosts until one joins so, first those that are farthest from the `siblings`, and none of `out`. Voters that are `lost` come
/// behind the others: they may have lost their directory, but may as well be members that cannot take part. Which one joins.
pub(super) async fn seek(
    joining: &Joining,
    siblings: &[EntityId],
    out: &[EntityId],
    lost: &[EntityId],
    promises: &mut Promises,
) -> Option<EntityId> {
    let Joining { mesh, name, terms, .. } = joining;
    let kind = terms.kind.as_str();
    if hosts(mesh, kind).is_empty() {
        return None;
    }
    let mut nodes = verdicts(mesh, joining.id().number(), name, terms).await;
    spread(&mut nodes, siblings, |node| zone(kind, &mesh.caps_of(*node).unwrap_or_default()));
    let now = rt::now();
    let is_overdue = move |since: &Instant| *since + JOINS <= now;
    nodes.sort_by_key(|(node, _)| (promises.get(node).copied().filter(is_overdue), lost.contains(node)));
    for (node, verdict) in nodes {
        if verdict.is_ok() && !out.contains(&node) && ask(joining, node).await {
            if promises.get(&node).is_none_or(is_overdue) {
                promises.insert(node, now);
            }
            return Some(node);
        }
    }
    None
}

/// Whether a node joins.
async fn ask(joining: &Joining, node: EntityId) -> bool {
    let Some(host) = Callee::node(&joining.mesh, node, SOON).await else { return false };
    let answer = host.call::<Outcome>(ORDERS, &Order::Enlist(Posting::of(joining))).within(SOON).await;
    tracing::debug!(daemon = %joining.name, %node, ?answer, "a host was asked to become a member");
    matches!(answer, Ok(Outcome::Enlisted))
}

/// The other nodes that have said that they have a copy of the daemon's log, also those that have not opened it or cannot be reached now, unless they are said to be dead.
fn keepers(Joining { mesh, name, dead, .. }: &Joining) -> Vec<EntityId> {
    let mut nodes = mesh.nodes();
    nodes
        .retain(|node| *node != mesh.id() && mesh.is_marked(*node, &mesh.inner.replicas, name) == Some(true));
    let is_away = |node: &EntityId| {
        copies::is_closed(mesh, name, *node) || mesh.inner.known.read(|known| known.index.has_lost(node))
    };
    nodes.retain(|node| !(dead.contains(node) && is_away(node)));
    nodes
}

/// One of them, if there are some and all are away.
fn absent_keeper(joining: &Joining) -> Option<EntityId> {
    let Joining { mesh, name, .. } = joining;
    let keepers = keepers(joining);
    let is_there = mesh.find_nodes(offers::replicas(name)).iter().any(|it| keepers.contains(&it.id));
    keepers.first().copied().filter(|_| !is_there)
}

/// Opens the log of a daemon. Without named voters it founds none while the mesh knows of a copy, though nobody can reach that.
pub(super) async fn open(joining: &Joining) -> Result<ReplicatedLog, LogError> {
    let Joining { mesh, name, voters, founders, dead, keep, .. } = joining;
    let opening = mesh.log(name).keep(*keep).when_full(WhenFull::StepAside).without(dead.iter().copied());
    // One that is refused would take its vote along.
    let opening = opening.on_trial();
    if let Some(nodes) = founders {
        return opening.voters(nodes.clone()).open().await;
    }
    loop {
        let absent = absent_keeper(joining);
        // A node that is not named never founds a log.
        let opening = match absent {
            Some(node) => opening.clone().voters([node]),
            None => opening.clone().replicas(*voters),
        };
        let outdated = async move {
            loop {
                rt::sleep(LOOKS).await;
                let has_changed = match absent {
                    Some(_) => keepers(joining).is_empty(),
                    None => absent_keeper(joining).is_some(),
                };
                // To a node with a copy it is all the same.
                if has_changed && mesh.is_marked(mesh.id(), &mesh.inner.replicas, name) == Some(false) {
                    break;
                }
            }
        };
        if let Ok(opened) = rt::first(Box::pin(opening.open()), outdated).await {
            return opened;
        }
    }
}

/// While this node waits for the log of a daemon, asks hosts for the voters that lack. It never ends.
pub(super) async fn found(joining: &Joining) {
    let Joining { mesh, name, voters, founders, .. } = joining;
    let has_copy = |node: EntityId| mesh.is_marked(node, &mesh.inner.replicas, name);
    let mut promises = Promises::new();
    loop {
        rt::sleep(WAITS).await;
        let mut there: Vec<EntityId> =
            mesh.find_nodes(offers::replicas(name)).iter().map(|it| it.id).collect();
        if there.iter().any(|node| has_copy(*node) == Some(true)) {
            // It exists. Those who join it later cannot found another one.
            ask_back(joining, &there).await;
            continue;
        }
        if !there.contains(&mesh.id()) {
            // Its own copy is still being read.
            continue;
        }
        if let Some(named) = founders {
            for node in named {
                if !there.contains(node) {
                    ask(joining, *node).await;
                }
            }
            continue;
        }
        while there.len() < *voters && keepers(joining).is_empty() {
            let Some(node) = seek(joining, &there, &[], &[], &mut promises).await else { break };
            there.push(node);
        }
    }
}

/// Asks the voters of this node's copy that are not `there`, while there is no leader that could. One may have left for want of a right
/// that this node has, or have given up just as the log was founded: nobody appends before all first voters vote.
async fn ask_back(joining: &Joining, there: &[EntityId]) {
    let Joining { mesh, name, .. } = joining;
    let copy = open_copy(mesh, name).map(|log| (log.last() == 0, log.status()));
    let Some((is_blank, status)) = copy else { return };
    if !is_blank && status.leader.is_some() {
        return;
    }
    // A node that is not named never founds a log.
    let founders = if is_blank { joining.founders.clone() } else { Some(vec![mesh.id()]) };
    let joining = Joining { founders, ..joining.clone() };
    let voters = status.members.iter().filter(|it| it.votes || it.is_to_vote).map(|it| it.node);
    let lacking: Vec<EntityId> = voters.filter(|node| !there.contains(node)).collect();
    for node in lacking {
        ask(&joining, node).await;
    }
}

/// A member asks this node to be one, too. `Ok`: it is joining, and will again whenever it hosts the kind.
pub(super) async fn enlist(mesh: &Mesh, from: EntityId, posting: &Posting) -> Result<(), Refusal> {
    let joining = posting.read(mesh);
    let mut joining = joining.ok_or_else(|| Refusal::Cannot("that is no daemon with a standby".into()))?;
    let (id, Joining { name, terms, .. }) = (joining.id(), &joining);
    let kind = mesh.inner.daemons.kind(&terms.kind).ok_or(Refusal::NoKind)?;
    if !terms.is_signed(&mesh.mesh_id(), id) {
        return Err(Refusal::Cannot(UNSIGNED.into()));
    }
    let creator = terms.patron().unwrap_or(from);
    kind.admits(Arrival { id, name, from, creator, terms }).await?;
    if kind.recruit(&id).is_some() {
        return Ok(());
    }
    joining.check_guards().map_err(Refusal::Cannot)?;
    check_own_rights(&kind, terms).await?;
    let grants = Loan::grants(mesh, name, terms).await;
    joining.terms.grants = grants.map_err(|why| Refusal::Cannot(why.to_string()))?;
    let Joining { name, terms, .. } = &joining;
    let store = mesh.inner.hosts.open_store().await.ok_or(Refusal::NoDirectory)?;
    let json = serde_json::to_vec(&Posting::of(&joining)).map_err(|why| Refusal::Cannot(why.to_string()))?;
    if mesh.inner.daemons.lingers(name) {
        kind.check_room(id, terms)?;
    }
    let claim = mesh.inner.daemons.claim(name, None).await.map_err(|_| Refusal::NameTaken)?;
    // One that does not run just now could never go on.
    if !store.titles(|it| it.chain.name() == name.as_str() && it.standing.owns()).is_empty() {
        return Err(Refusal::NameTaken);
    }
    let said = mesh.caps_of(mesh.id()).unwrap_or_default();
    kind.change(|guests| guests.room.take(id, terms, said))?;
    // A `spawn` of this node's program waits for it from now on, and does not find the name in use.
    want(&kind, id, &claim);
    // Before it can get a vote: after a power failure of all members nobody would ask again.
    if let Err(why) = store.post(id, &json).await {
        kind.give_back(&id);
        return Err(Refusal::Cannot(why.to_string()));
    }
    (kind.serve)(joining, claim);
    Ok(())
}

/// Fails if this node itself may not publish or read what a daemon does. It would have a vote before it finds that out.
async fn check_own_rights(kind: &Kind, terms: &Terms) -> Result<(), Refusal> {
    let mesh = &kind.mesh;
    for names in &terms.publishes {
        mesh.channel(names).hosting().await.map_err(|why| Refusal::Cannot(why.to_string()))?;
    }
    for names in &terms.reads {
        // What it lends it may publish itself, behind a guard that does not name it.
        if !kind.lends(names) && !matches!(mesh.may(mesh.id(), Right::Read, names).await, Ok(Ok(_))) {
            return Err(Refusal::Cannot(format!("it may not read `{names}` itself")));
        }
    }
    Ok(())
}

/// Joins again the daemons of a kind for which this node was recruited.
pub(super) async fn resume(kind: &Kind, store: &Store) {
    for json in store.postings() {
        let joining = serde_json::from_slice::<Posting>(&json).ok().and_then(|it| it.read(&kind.mesh));
        let Some(joining) = joining.filter(|it| it.terms.kind == kind.name) else { continue };
        join_again(kind, joining).await;
    }
}

/// The same for one that this node has left for want of a right, as soon as its patron has that and there is room, which others may
/// have taken meanwhile: without a majority nobody would ask.
/// `last` is the life of that member, which is closed when the kind does not want it any more.
pub(super) async fn await_right(mut joining: Joining, last: Arc<Life>) {
    let Some(loan) = joining.loan() else { return };
    let Err(Ok(grants)) = rt::first(last.closed(), loan.regained()).await else { return };
    joining.terms.grants = grants;
    let (mesh, id) = (joining.mesh.clone(), joining.id());
    while let Some(kind) = mesh.inner.daemons.kind(&joining.terms.kind) {
        // A handle of the program keeps a life open.
        let is_wanted = kind.guests().recruits.get(&id).is_some_and(|it| Arc::ptr_eq(&it.0, &last));
        if !is_wanted {
            return;
        }
        let Ok(claim) = mesh.inner.daemons.claim(&joining.name, None).await else { return };
        // It is not judged again: it may have adopted terms that this node does not fit.
        let has_room = kind.change(|guests| {
            let is_free = !guests.room.is_in_use(&id, &joining.terms);
            if is_free {
                guests.room.keep(id, &joining.terms);
            }
            is_free
        });
        if has_room {
            want(&kind, id, &claim);
            return (kind.serve)(joining, claim);
        }
        drop((claim, kind));
        if rt::first(last.closed(), rt::sleep(WAITS)).await.is_ok() {
            return;
        }
    }
}

/// Asks for the rights of the patron of a member's terms whenever that is due. A recruit keeps its newest grants with the order: it may be away
/// at the next start. It ends only with an error.
pub(super) async fn keep_right(member: &Member) -> Result<(), DaemonError> {
    let terms = member.terms();
    let Some(mut loan) = Loan::new(&member.mesh, &member.name, &terms) else { return pending().await };
    loop {
        loan.ask().await?;
        renew(member, Terms { grants: loan.known().to_vec(), ..Terms::clone(&terms) }).await;
        loan.doubted().await;
    }
}

/// Writes signed terms into the order of a member, if it is a recruit.
pub(super) async fn renew(member: &Member, terms: Terms) {
    if member.is_recruit
        && let Some(store) = member.mesh.inner.hosts.open_store().await
    {
        store.amend_posting(member.id, |json| with_terms(json, terms));
    }
}

/// A stored order with these terms. `None`: it has them, or was withdrawn.
fn with_terms(json: &[u8], terms: Terms) -> Option<Vec<u8>> {
    let posting: Posting = serde_json::from_slice(json).ok()?;
    let title = Title::decode_exact(&posting.title).ok().filter(|it| it.terms != terms)?;
    serde_json::to_vec(&Posting { title: Title { terms, ..title }.to_vec(), ..posting }).ok()
}

async fn join_again(kind: &Kind, joining: Joining) {
    // Else the program has spawned it by now.
    let claim = kind.mesh.inner.daemons.claim(&joining.name, None).await.ok();
    if let Some(claim) = claim {
        kind.change(|guests| guests.room.keep(joining.id(), &joining.terms));
        want(kind, joining.id(), &claim);
        (kind.serve)(joining, claim);
    }
}

/// Waits until no node, this one included, has been known to have a copy of the daemon's log for a while. So this one has no vote, and who
/// still wants to found the log asks again.
pub(super) async fn until_in_vain(joining: &Joining) {
    let Joining { mesh, name, .. } = joining;
    let mut since = rt::now();
    while rt::now() < since + IN_VAIN {
        rt::sleep(WAITS).await;
        let is_blank = mesh.is_marked(mesh.id(), &mesh.inner.replicas, name) == Some(false);
        if !is_blank || !keepers(joining).is_empty() {
            since = rt::now();
        }
    }
}

/// The daemon takes no room here any more.
pub(super) fn vacate(mesh: &Mesh, kind: &str, id: &DaemonId) {
    if let Some(kind) = mesh.inner.daemons.kind(kind) {
        kind.give_back(id);
    }
}

/// This node is a recruit no longer, also after its next start. It leaves, unless its program has a handle.
pub(super) async fn dismiss(mesh: &Mesh, kind: &str, id: DaemonId) -> Result<(), LogError> {
    if let Some(store) = mesh.inner.hosts.open_store().await {
        store.post(id, &[]).await?;
    }
    vacate(mesh, kind, &id);
    if let Some(kind) = mesh.inner.daemons.kind(kind) {
        let wanted = kind.guests().recruits.remove(&id);
        drop(wanted);
    }
    Ok(())
}

/// The kind keeps this node a member.
fn want(kind: &Kind, id: DaemonId, claim: &Claim) {
    kind.guests().recruits.insert(id, Arc::new(Wanted(claim.life.clone())));
}
