//! How copies are found that should not run. A node shows each force that it has stored to all others, and asks them whether the daemons
//! that it has found in its directory are still its own. It also ends the replicas of groups that it has stopped.
//!
//! That is a duty of the node, and not of a seat: the other copy may turn up long after the daemon has left, or was stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use futures_util::{FutureExt, StreamExt, stream};
use net_proto::handover::{Answer, Chain, DaemonId, Deed, Failure, Request, Title, reign};
use net_proto::identity::EntityId;
use net_proto::mesh::index::Change;
use net_proto::pred;

use super::courier::{self, AT_ONCE, SOON};
use super::orders::{MAX_COMPARED, ORDERS, Order, Outcome};
use super::shared::Mail;
use super::survey::{heir, survey};
use super::sweep::sweep;
use super::titles::{supersede, title};
use crate::call::Callee;
use crate::mesh::Inner;
use crate::{Mesh, NodeWatch, rt};

/// Pauses before a node that did not answer is tried again: the first, and the longest.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(8));
/// So often it is looked whether a node may host a name by now whose force it was not shown: nothing tells of a new right.
const LOOKS: Duration = Duration::from_secs(60);

/// What a node keeps for that.
#[derive(Default)]
pub(super) struct Herald {
    /// Has its task read the titles again. There is none before it has something to do.
    bell: OnceLock<Sender<()>>,
    /// The daemons that the directory said this node owns, with their epochs, and those of which it did not say that the node has had them.
    /// It may have been restored from a backup.
    found: OnceLock<Mutex<BTreeMap<DaemonId, u64>>>,
}

impl Herald {
    /// Whether this node has only its directory's word that it owns the daemon in this epoch.
    pub(super) fn doubts(&self, daemon: &DaemonId, epoch: u64) -> bool {
        self.found().is_some_and(|found| found.get(daemon) == Some(&epoch))
    }

    /// `None`: the directory was not read.
    fn found(&self) -> Option<MutexGuard<'_, BTreeMap<DaemonId, u64>>> {
        self.found.get().map(|found| found.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// This node has taken a durable daemon that it did not expect. Only its directory says that it has not had that in this epoch before.
pub(super) fn doubt(mesh: &Mesh, daemon: DaemonId, epoch: u64) {
    if let Some(mut found) = mesh.inner.daemons.herald.found() {
        found.insert(daemon, epoch);
    }
    rouse(mesh);
}

fn is_forced(title: &Title) -> bool {
    reign(title.chain.deed().epoch) > 0
}

/// Goes on with what the directory says, the first time that it is open.
pub(super) async fn resume(mesh: &Mesh) {
    let found = &mesh.inner.daemons.herald.found;
    if found.get().is_some() {
        return;
    }
    let Some(store) = mesh.inner.hosts.open_store().await else { return };
    let titles = store.titles(|it| it.standing.owns() || is_forced(it));
    let owned =
        titles.iter().filter(|it| it.standing.owns()).map(|it| (it.chain.id(), it.chain.deed().epoch));
    if found.set(Mutex::new(owned.collect())).is_ok() && !titles.is_empty() {
        rouse(mesh);
    }
}

/// A title was stored that may have a new force, or a group was stopped.
pub(super) fn rouse(mesh: &Mesh) {
    let bell = mesh.inner.daemons.herald.bell.get_or_init(|| {
        let (bell, rings) = async_channel::bounded(1);
        let rounds = rounds(Arc::downgrade(&mesh.inner), mesh.watch_nodes(pred!(daemons)), rings);
        drop(rt::spawn_on(mesh.rt(), Box::pin(rounds)));
        bell
    });
    _ = bell.try_send(());
}

/// What is to be done with each node.
#[derive(Default, PartialEq)]
struct Errands {
    forces: Vec<Chain>,
    /// What is doubted, once the directory was read.
    found: Option<BTreeMap<DaemonId, u64>>,
    /// How often a group was stopped.
    stops: u64,
}

impl Errands {
    async fn of(mesh: &Mesh) -> Self {
        let mut titles = mesh.inner.daemons.titles(is_forced);
        if let Some(store) = mesh.inner.hosts.open_store().await {
            titles.extend(store.titles(is_forced));
        }
        let forces = titles.iter().filter_map(|title| title.chain.until_force()).collect();
        let roster = &mesh.inner.daemons;
        let found = roster.herald.found().as_deref().cloned();
        Self { forces, found, stops: roster.unwanted.stops() }
    }
}

/// Visits each node that has daemons, and again whenever that comes back or says something new, as it does when it takes a daemon. So it finds
/// each copy that a force has overruled, and each replica of a stopped group, wherever that has gone. Between its rounds it does not keep the node running.
async fn rounds(own: Weak<Inner>, mut hosts: NodeWatch, rings: Receiver<()>) {
    let (mut there, mut due) = (BTreeSet::<EntityId>::new(), BTreeSet::<EntityId>::new());
    let (mut errands, mut compared, mut pause) = (Errands::default(), BTreeSet::<EntityId>::new(), PAUSES.0);
    let (mut barred, mut looks) = (BTreeMap::<EntityId, Vec<String>>::new(), rt::now());
    loop {
        let is_done = due.is_empty();
        let wait = if is_done { (!barred.is_empty()).then(|| looks.since(rt::now())) } else { Some(pause) };
        let again = async move {
            let Some(wait) = wait else { return pending::<()>().await };
            rt::sleep(wait).await;
        };
        let woken = rt::first(rings.recv(), rt::first(hosts.next(), again)).await;
        let (has_rung, first) = match woken {
            Ok(Err(_)) | Err(Ok(None)) => return,
            Ok(Ok(())) => (true, None),
            Err(Ok(change)) => (false, change),
            Err(Err(())) => (false, None),
        };
        let mut next = first.or_else(|| hosts.next().now_or_never().flatten());
        while let Some(change) = next {
            match change {
                Change::Came(found) => {
                    there.insert(found.id);
                    due.insert(found.id);
                    // It may have got a daemon meanwhile, from a node that this one never meets.
                    compared.remove(&found.id);
                }
                Change::Changed(found) => _ = due.insert(found.id),
                Change::Gone(node) => {
                    there.remove(&node);
                    due.remove(&node);
                    barred.remove(&node);
                }
            }
            next = hosts.next().now_or_never().flatten();
        }
        let Some(inner) = own.upgrade() else { return };
        let mesh = Mesh { inner };
        if has_rung {
            let now = Errands::of(&mesh).await;
            if now.found != errands.found {
                compared.clear();
            }
            if now != errands {
                (errands, due) = (now, there.clone());
            }
        }
        if looks <= rt::now() {
            looks = rt::now() + LOOKS;
            for (node, names) in &barred {
                for name in names {
                    due.extend(mesh.lets_host(*node, name).await.then_some(*node));
                }
            }
        }
        let visits: Vec<(EntityId, bool)> = mem::take(&mut due)
            .into_iter()
            .map(|node| (node, errands.found.is_some() && node != mesh.id() && !compared.contains(&node)))
            .collect();
        let (mesh, forces, found) = (&mesh, errands.forces.as_slice(), errands.found.as_ref());
        let visit = |(node, compares): (EntityId, bool)| async move {
            let mut withheld = Vec::new();
            let is_shown = node == mesh.id() || show(mesh, node, forces, &mut withheld).await;
            let is_compared = compares && compare(mesh, node, found).await.is_some();
            let unwanted = &mesh.inner.daemons.unwanted;
            let is_swept = unwanted.is_empty()
                || Box::pin(sweep(mesh, node, |it| unwanted.is_left(it), SOON)).await.is_ok();
            (node, withheld, is_compared, is_shown && is_swept && is_compared == compares)
        };
        let mut answers = stream::iter(visits).map(visit).buffer_unordered(AT_ONCE);
        while let Some((node, withheld, is_compared, is_over)) = answers.next().await {
            _ = if withheld.is_empty() { barred.remove(&node) } else { barred.insert(node, withheld) };
            compared.extend(is_compared.then_some(node));
            due.extend((!is_over).then_some(node));
        }
        pause = if is_done { PAUSES.0 } else { PAUSES.1.min(pause * 2) };
    }
}

/// `false`: they have to be shown again. The names that the node may not host are added to `withheld`.
async fn show(mesh: &Mesh, node: EntityId, forces: &[Chain], withheld: &mut Vec<String>) -> bool {
    let mut is_shown = true;
    for force in forces {
        if mesh.lets_host(node, force.name()).await {
            let request = Request::Force(force.clone());
            match courier::ask(mesh, node, &request, SOON).await {
                Ok(Answer::Live) => {}
                Err(Failure::Unreachable) => return false,
                _ => is_shown = false,
            }
        } else {
            withheld.push(force.name().into());
        }
    }
    is_shown
}

/// Asks a node of which daemons in the directory it knows a later owner, and ends those of which that is proved. `None`: ask it again.
async fn compare(mesh: &Mesh, node: EntityId, found: Option<&BTreeMap<DaemonId, u64>>) -> Option<()> {
    let mut deeds: Vec<(DaemonId, Deed)> = Vec::new();
    for (&daemon, &epoch) in found? {
        if let Some(own) = title(mesh, daemon).await
            && own.chain.deed().epoch == epoch
            && mesh.lets_host(node, own.chain.name()).await
        {
            deeds.push((daemon, own.chain.deed()));
        }
    }
    let mut is_settled = true;
    for some in deeds.chunks(MAX_COMPARED) {
        let epochs = some.iter().map(|(daemon, deed)| (*daemon, deed.epoch)).collect();
        let (host, order) = (Callee::node(mesh, node, SOON).await?, Order::Later(epochs));
        let answer = host.call::<Outcome>(ORDERS, &order).within(SOON).await.ok()?;
        let Outcome::Later(later) = answer else { return None };
        for &(daemon, deed) in some {
            if !later.contains(&daemon) {
                continue;
            }
            let words = survey(mesh, daemon, Some(node)).await;
            is_settled &= words.iter().any(|word| word.node == node);
            if let Some(chain) = heir(&words, &deed).filter(|it| it.deed().owner != mesh.id()) {
                // The next visit finds another title, unless something has come between.
                is_settled = false;
                give_way(mesh, chain).await;
            }
        }
    }
    is_settled.then_some(())
}

/// Has the copy of this node end, with a seat or without.
async fn give_way(mesh: &Mesh, later: Chain) {
    fn is_outrun(title: &Title, later: &Chain) -> bool {
        title.standing.owns() && later.outruns(&title.chain.deed())
    }
    let mut seat = mesh.inner.daemons.find(later.id());
    if seat.is_none() {
        seat = supersede(mesh, &later, is_outrun).await.ok().flatten();
    }
    if let Some(seat) = seat {
        seat.handle.shared.post(Mail::Outrun(Box::new(later)));
    }
}
