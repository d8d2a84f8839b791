//! Groups that were stopped, and how their replicas are ended, one host at a time.
//!
//! No sweep has to find them all. A host says something new whenever a replica begins to run there, and the node of a stopped group sweeps
//! each host that does so, or comes.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use net_proto::identity::EntityId;

use super::courier::SOON;
use super::orders::{ORDERS, Order, Outcome};
use super::{About, DaemonError, Result};
use crate::Mesh;
use crate::call::Callee;

/// What tells the groups of one node apart.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupId {
    kind: String,
    name: String,
}

impl GroupId {
    pub(super) fn new(kind: &str, name: &str) -> Self {
        Self { kind: kind.into(), name: name.into() }
    }

    /// The group of this node of which a daemon would be a replica, by the word of its host.
    pub(super) fn of(mesh: &Mesh, daemon: &About) -> Option<Self> {
        let is_replica = daemon.creator == mesh.id() && !daemon.is_durable && daemon.voters.is_none();
        is_replica.then(|| Self::new(&daemon.kind, &daemon.name))
    }
}

#[derive(Default)]
struct Stopped {
    groups: BTreeSet<GroupId>,
    /// How often one was added.
    stops: u64,
}

/// The groups of this node of which no replica is wanted.
#[derive(Default)]
pub(super) struct Unwanted(Mutex<Stopped>);

impl Unwanted {
    fn lock(&self) -> MutexGuard<'_, Stopped> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, group: GroupId) {
        let mut stopped = self.lock();
        stopped.groups.insert(group);
        stopped.stops += 1;
    }

    /// Daemons of this kind and name are wanted again. Say so before one is born.
    pub(super) fn remove(&self, group: &GroupId) {
        self.lock().groups.remove(group);
    }

    pub(super) fn has(&self, group: &GroupId) -> bool {
        self.lock().groups.contains(group)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().groups.is_empty()
    }

    /// Another number after each [`Self::add`].
    pub(super) fn stops(&self) -> u64 {
        self.lock().stops
    }
}

/// Has a host stop the replicas that it runs of some groups, each within so long. `Ok`: those that it has listed have ended, or left it.
///
/// The host need not prove anything: the orders go to none but itself.
pub(super) async fn sweep(
    mesh: &Mesh,
    node: EntityId,
    is_meant: impl Fn(&GroupId) -> bool,
    within: Duration,
) -> Result<()> {
    for daemon in mesh.daemons_of(node).await? {
        if daemon.going_to.is_none() && GroupId::of(mesh, &daemon).is_some_and(|group| is_meant(&group)) {
            let host = Callee::node(mesh, node, SOON).await.ok_or(DaemonError::NotFound(daemon.id))?;
            let order = Order::Stop(daemon.id);
            let outcome = host.call::<Outcome>(ORDERS, &order).within(within).await?;
            if !matches!(outcome, Outcome::Stopped | Outcome::Elsewhere) {
                return Err(DaemonError::NotOperator);
            }
        }
    }
    Ok(())
}
