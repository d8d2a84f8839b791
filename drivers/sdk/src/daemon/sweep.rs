//! Groups that were stopped, and how their replicas are ended, one host at a time.
//!
//! No sweep has to find them all. A host says something new whenever a replica begins to run there, and the node of a stopped group sweeps
//! each host that does so, or comes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use net_proto::handover::{Answer, Chain, DaemonId, Refusal, Request};
use net_proto::identity::EntityId;

use super::courier::{self, SOON};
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

/// Who has signed the last force of a daemon, or else its birth, and when by its own clock. No move changes that.
fn origin(chain: &Chain) -> (EntityId, u64) {
    chain.until_force().map_or((chain.creator(), chain.born_at()), |force| (force.giver(), force.since()))
}

/// The replicas that the stops of one group are for.
#[derive(Default)]
struct Cover {
    /// Those that this node has spawned, or forced last, before this [`stamp`];
    before: u64,
    /// and those that the group had found, each with its [`origin`], where that is by another clock.
    found: BTreeSet<(DaemonId, (EntityId, u64))>,
    /// Calls of `stop` that are not over.
    calls: usize,
}

impl Cover {
    /// Only a chain of this group may be asked for, whose creator is this node.
    fn has(&self, chain: &Chain) -> bool {
        let (by, at) = origin(chain);
        by == chain.creator() && at < self.before || self.found.contains(&(chain.id(), (by, at)))
    }
}

#[derive(Default)]
struct Stopped {
    groups: BTreeMap<GroupId, Cover>,
    /// How often a stop was left to the node.
    stops: u64,
    /// The last [`stamp`].
    stamp: u64,
}

/// The time of a birth, a force or a stop on this node, in microseconds since 1970. Each is later than the last, also if the clock goes back.
pub(super) fn stamp(mesh: &Mesh) -> u64 {
    let now = mesh.inner.runtime.wall().unix.as_micros() as u64;
    let mut stopped = mesh.inner.daemons.unwanted.lock();
    stopped.stamp = now.max(stopped.stamp.saturating_add(1));
    stopped.stamp
}

/// The replicas of the groups that this node has stopped.
#[derive(Default)]
pub(super) struct Unwanted(Mutex<Stopped>);

impl Unwanted {
    fn lock(&self) -> MutexGuard<'_, Stopped> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A stop has begun at this [`stamp`], of a group that had found these replicas.
    pub(super) fn begin(&self, group: &GroupId, at: u64, found: &[Chain]) {
        let mut stopped = self.lock();
        let cover = stopped.groups.entry(group.clone()).or_default();
        cover.before = cover.before.max(at);
        cover.calls += 1;
        for chain in found {
            if !cover.has(chain) {
                cover.found.insert((chain.id(), origin(chain)));
            }
        }
    }

    /// The rest of that stop is left to the node.
    pub(super) fn leave(&self, group: &GroupId) {
        let mut stopped = self.lock();
        if let Some(cover) = stopped.groups.get_mut(group) {
            cover.calls = cover.calls.saturating_sub(1);
        }
        stopped.stops += 1;
    }

    /// Whether it is for the node to sweep for this group. It waits for `stop`: a replica that another sweep has begun to end is not
    /// listed, and would not be waited for.
    pub(super) fn is_left(&self, group: &GroupId) -> bool {
        self.lock().groups.get(group).is_some_and(|cover| cover.calls == 0)
    }

    /// Whether a replica of this group is to end.
    pub(super) fn has(&self, group: &GroupId, replica: &Chain) -> bool {
        self.lock().groups.get(group).is_some_and(|cover| cover.has(replica))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().groups.is_empty()
    }

    /// Another number after each [`Self::leave`].
    pub(super) fn stops(&self) -> u64 {
        self.lock().stops
    }
}

/// Has a host stop the [unwanted](Unwanted::has) replicas that it runs of some groups, each within so long. `Ok`: those that it has listed have ended, or left it.
///
/// The host need not prove anything: the orders go to none but itself.
pub(super) async fn sweep(
    mesh: &Mesh,
    node: EntityId,
    is_meant: impl Fn(&GroupId) -> bool,
    within: Duration,
) -> Result<()> {
    // A node has one of a name, whatever it says. Each one takes time, in which others wait to be swept, or to be shown a force.
    let mut asked = BTreeSet::new();
    for daemon in mesh.daemons_of(node).await? {
        let group = GroupId::of(mesh, &daemon).filter(|group| daemon.going_to.is_none() && is_meant(group));
        let Some(group) = group.filter(|group| asked.insert(group.clone())) else { continue };
        let chain = match courier::ask(mesh, node, &Request::Where(daemon.id), SOON).await {
            Ok(Answer::Owned { chain, .. } | Answer::Kept { chain, .. }) => chain,
            Ok(Answer::Refused(Refusal::Unknown)) => continue,
            _ => return Err(DaemonError::NotFound(daemon.id)),
        };
        if mesh.inner.daemons.unwanted.has(&group, &chain) {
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use net_proto::codec::Wire;
    use net_proto::handover::SERVICE;

    use super::*;
    use crate::{Caller, Refused, rt};

    fn replica(creator: EntityId, name: &str, number: u8) -> About {
        About {
            id: DaemonId([number; 32]),
            name: name.into(),
            kind: "Worker".into(),
            creator,
            moves: 1,
            since: 0,
            is_durable: false,
            voters: None,
            size: 0,
            events: 0,
            steps: 0,
            errors: 0,
            inputs: Vec::new(),
            told: 0,
            halt: None,
            is_stalled: false,
            unguarded: None,
            refused: None,
            going_to: None,
        }
    }

    #[test]
    fn a_node_is_asked_for_one_replica_of_each_group_however_many_it_lists() {
        let test = async {
            let mesh = Mesh::builder().bind("127.0.0.1:0").start().await.unwrap();
            let (me, questions) = (mesh.id(), Arc::new(AtomicUsize::new(0)));
            let lists = mesh.serve(ORDERS, move |_: Caller, _: Order| async move {
                let all = (0..100).map(|number| replica(me, if number < 50 { "a" } else { "b" }, number));
                Ok::<_, Refused>(Outcome::Daemons(all.collect()))
            });
            let counted = questions.clone();
            let denies = mesh.serve_bytes(SERVICE, move |_: Caller, _: Vec<u8>| {
                counted.fetch_add(1, Ordering::Relaxed);
                async { Ok::<_, Refused>(Answer::Refused(Refusal::Unknown).to_vec()) }
            });
            let _served = (lists.own().await.unwrap(), denies.own().await.unwrap());
            Box::pin(sweep(&mesh, me, |_| true, SOON)).await.unwrap();
            assert_eq!(questions.load(Ordering::Relaxed), 2);
        };
        smol::block_on(rt::enter(Arc::new(net_smol::Smol::new()), Box::pin(test)));
    }
}
