//! A daemon by its id, from any node, wherever it runs.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use net_proto::handover::{Answer, Chain, DaemonId, Request};
use net_proto::identity::EntityId;
use net_proto::mesh::index::Want;
use net_proto::pred;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::courier::{self, AT_ONCE, QUICKLY, SOON};
use super::orders::{ORDERS, Order, Outcome};
use super::sighting::{self, Once, Sighting};
use super::{About, DaemonError, Line, Result, Verdicts};
use crate::call::{Callee, Cause, FOLLOW, MEANT, Ran};
use crate::rt::{self, Instant};
use crate::{CallError, Mesh};

/// How long a daemon is looked for, and how long a call to it may take with that.
const USUAL: Duration = Duration::from_secs(10);
/// How long a move or a stop may take that another node is told to make.
pub(super) const LONG: Duration = Duration::from_secs(600);

impl Mesh {
    /// The daemon with this id, on whichever node it runs. It is looked for when it is needed.
    pub fn daemon(&self, id: DaemonId) -> DaemonRef {
        DaemonRef { mesh: self.clone(), id, known: Arc::default() }
    }

    /// The daemons that run on a node, by name, as far as this one may [see](crate::Right::See) them. `find_nodes(pred!(daemons))` finds the nodes
    /// that may have some. One that it has given away is listed, with [`About::going_to`], until it has heard that this runs. Dropping the future has no effect.
    pub async fn daemons_of(&self, node: EntityId) -> Result<Vec<About>> {
        let unreachable = || DaemonError::Service(format!("{node} does not answer"));
        let host = Callee::node(self, node, SOON).await.ok_or_else(unreachable)?;
        match host.call(ORDERS, &Order::List).await {
            Ok(Outcome::Daemons(all)) => Ok(all),
            Err(error) if *error.cause() != Cause::NotFound => Err(error.into()),
            _ => Ok(Vec::new()),
        }
    }
}

#[derive(Default)]
struct Known {
    /// The newest that was seen.
    chain: Option<Chain>,
    /// Its owner ran the daemon when it was last heard.
    runs: bool,
    /// Takes the place of the chain, if the daemon has a standby.
    sighting: Option<Sighting>,
}

/// A daemon, on whichever node it runs: from [`Mesh::daemon`], or from spawning it elsewhere. It keeps this node running, and not the daemon.
///
/// Only a node that proves that it was given the daemon is taken for its host. If none does within 10 s, what is asked fails with
/// [`DaemonError::NotFound`], and nothing has happened.
#[derive(Clone)]
pub struct DaemonRef {
    mesh: Mesh,
    id: DaemonId,
    known: Arc<Mutex<Known>>,
}

impl fmt::Debug for DaemonRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DaemonRef").field("id", &self.id).finish_non_exhaustive()
    }
}

impl DaemonRef {
    pub(super) fn at(mesh: &Mesh, chain: Chain) -> Self {
        let daemon = mesh.daemon(chain.id());
        daemon.runs_by(chain);
        daemon
    }

    /// Notes that the owner in this chain runs it.
    pub(super) fn runs_by(&self, chain: Chain) {
        *self.known() = Known { chain: Some(chain), runs: true, sighting: None };
    }

    /// Notes which member leads its log, if it has a standby.
    pub(super) fn led_by(&self, seen: Sighting) {
        *self.known() = Known { chain: None, runs: true, sighting: Some(seen) };
    }

    pub(super) const fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// The newest that is known.
    pub(super) fn last_chain(&self) -> Option<Chain> {
        self.known().chain.clone()
    }

    /// The newest owner that is known.
    pub(super) fn last_host(&self) -> Option<EntityId> {
        self.known().chain.as_ref().map(|chain| chain.deed().owner)
    }

    /// Its id.
    pub const fn id(&self) -> DaemonId {
        self.id
    }

    /// The node that runs it now. Dropping the future has no effect.
    pub async fn host(&self) -> Result<EntityId> {
        self.known().runs = false;
        self.at_host(|host, _, _, _| async move { Ok(Some(host)) }).await
    }

    /// The daemon of which it is a [fork](super::Hosted::fork), as its creator has signed. Dropping the future has no effect.
    pub async fn parent(&self) -> Result<Option<DaemonId>> {
        if self.last_host().is_none() {
            self.host().await?;
        }
        Ok(self.last_chain().and_then(|chain| chain.parent()).map(|(parent, _)| parent))
    }

    /// Calls it, if it [serves](super::Spawning::serves), within 10 s. The call follows the daemon when that moves, and runs once at most.
    /// If the host of a daemon with a [standby](super::Spawning::standby) dies, the call gets its answer from the one that takes over.
    ///
    /// `Ok`: the daemon answered this; of a durable one, what the call did survives a power failure. [`DaemonError::Call`] says whether it
    /// [ran](CallError::ran). Dropping the future gives the call up, which may run all the same.
    pub async fn call<A: DeserializeOwned + 'static>(
        &self,
        request: &(impl Serialize + ?Sized),
    ) -> Result<A> {
        let json = |why: serde_json::Error| DaemonError::Json(why.to_string());
        serde_json::from_slice(&self.call_bytes(serde_json::to_vec(request).map_err(json)?).await?)
            .map_err(json)
    }

    /// The same with bytes as they are, up to 1 MiB.
    pub async fn call_bytes(&self, request: impl Into<Vec<u8>>) -> Result<Vec<u8>> {
        let (request, once): (Vec<u8>, _) = (request.into(), &Once::new(&self.mesh, self.id));
        let answer = self.at_host(|node, host, name, left| {
            let call = host.call_bytes(&name, request.clone()).header(MEANT, self.id.0);
            let position = self.known().sighting.as_ref().map(|seen| seen.position);
            once.make(call, (node, name), position, left)
        });
        answer.await.map_err(|why| once.failed(why))
    }

    /// Has its host [move](super::Hosted::move_to) it, within 10 minutes. Moving and stopping are for the node that spawned it, its host and its
    /// [operators](super::Spawning::operator). Dropping the future leaves the move going on.
    pub async fn move_to(&self, node: EntityId) -> Result<()> {
        self.order(Order::Move(self.id, Some(node))).await.map(drop)
    }

    /// The same to the [best other node](super::Hosted::move_away); which that is.
    pub async fn move_away(&self) -> Result<EntityId> {
        match self.order(Order::Move(self.id, None)).await? {
            Outcome::Moved(to) => Ok(to),
            _ => Err(DaemonError::NotFound(self.id)),
        }
    }

    /// Where it could run, as far as its host [knows](super::Hosted::why). With a [standby](super::Spawning::standby) only voters can; they
    /// come with the other members, before all other nodes.
    pub async fn why(&self) -> Result<Verdicts> {
        match self.order(Order::Why(self.id)).await? {
            Outcome::Verdicts(nodes) => Ok(nodes),
            _ => Err(DaemonError::NotFound(self.id)),
        }
    }

    /// The newest [lines](super::Hosted::lines) that it wrote on its host. They are for those who may move it. Dropping the future has no effect.
    pub async fn lines(&self) -> Result<Vec<Line>> {
        match self.order(Order::Lines(self.id)).await? {
            Outcome::Lines(lines) => Ok(lines),
            _ => Err(DaemonError::NotFound(self.id)),
        }
    }

    /// Has its host [stop](super::Hosted::stop) it. A durable daemon stays there, and goes on only if it is
    /// [spawned](super::Spawning::spawn) there by its name. One with a [standby](super::Spawning::standby) ends on all of its members, until
    /// one of them spawns it again.
    pub async fn stop(&self) -> Result<()> {
        self.order(Order::Stop(self.id)).await.map(drop)
    }

    /// `Ok`: it has a standby and runs, and a majority of its voters has answered since this call began.
    pub(super) async fn confirm(&self) -> Result<()> {
        self.order(Order::Confirm(self.id)).await.map(drop)
    }

    async fn order(&self, order: Order) -> Result<Outcome> {
        let outcome =
            self.at_host(|_, host, _, _| {
                let call = host.call::<Outcome>(ORDERS, &order).within(LONG);
                async move {
                    call.await.map(|outcome| Some(outcome).filter(|it| !matches!(it, Outcome::Elsewhere)))
                }
            });
        match outcome.await? {
            Outcome::NotOperator => Err(DaemonError::NotOperator),
            Outcome::Failed(to, why) => Err(DaemonError::Move { to, why }),
            Outcome::Unplaced(nodes) => Err(DaemonError::Unplaced(nodes)),
            outcome => Ok(outcome),
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has `ask` ask the host, with the daemon's name and the time that is left; and the next one, while it is sure that nothing happened.
    async fn at_host<T, W>(&self, ask: impl Fn(EntityId, Callee, String, Duration) -> W) -> Result<T>
    where
        W: Future<Output = Result<Option<T>, CallError>>,
    {
        let runtime = &*self.mesh.inner.runtime;
        let (until, mut pause) = (runtime.now() + USUAL, FOLLOW.0);
        loop {
            let mut failed = DaemonError::NotFound(self.id);
            if let Some((node, name)) = self.find(until).await
                && let Some(host) = Callee::node(&self.mesh, node, QUICKLY).await
            {
                match ask(node, host, name, until.since(runtime.now())).await {
                    Ok(Some(done)) => return Ok(done),
                    Ok(None) => {}
                    Err(error) => {
                        let is_away = matches!(
                            error.cause(),
                            Cause::Moved | Cause::NotFound | Cause::Busy(_) | Cause::Failed(_)
                        );
                        self.known().runs &= !is_away;
                        if !is_away || error.ran() != Ran::No {
                            return Err(error.into());
                        }
                        failed = error.into();
                    }
                }
            }
            self.known().runs = false;
            if runtime.now() + pause >= until {
                return Err(failed);
            }
            rt::sleep_until(runtime, runtime.now() + pause).await;
            pause = FOLLOW.1.min(pause * 2);
        }
    }

    /// Who runs it, and under which name.
    async fn find(&self, until: Instant) -> Option<(EntityId, String)> {
        let host = || {
            let known = self.known();
            let owner = known.chain.as_ref().map(|chain| (chain.deed().owner, String::from(chain.name())));
            let leader = || known.sighting.as_ref().map(|seen| (seen.host, seen.name.clone()));
            owner.or_else(leader).filter(|_| known.runs)
        };
        if host().is_none() {
            _ = rt::first(self.look(), rt::sleep_until(&*self.mesh.inner.runtime, until)).await;
        }
        host()
    }

    /// Asks the newest owner that is known, then all nodes that have daemons, until one runs it.
    async fn look(&self) {
        if let Some(seen) = sighting::look(&self.mesh, self.id).await {
            self.led_by(seen);
            return;
        }
        let (owner, request) = (self.last_host(), &Request::Where(self.id));
        let others = self.mesh.find_nodes(pred!(daemons)).into_iter().map(|found| found.id);
        let mut next: VecDeque<_> = owner.into_iter().chain(others).collect();
        let (mut asked, mut answers) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            while answers.len() < AT_ONCE
                && let Some(node) = next.pop_front()
            {
                if asked.insert(node) {
                    answers
                        .push(async move { (node, courier::ask(&self.mesh, node, request, QUICKLY).await) });
                }
            }
            let Some((node, answer)) = answers.next().await else {
                // Other subnets come last: a later look has those of which their gateways tell.
                drop(self.mesh.inner.glance_abroad(|| Want::from(&pred!(daemons))));
                return;
            };
            let (chain, runs) = match answer {
                Ok(Answer::Owned { chain, runs }) => (chain, runs),
                Ok(Answer::Kept { chain, .. }) => (chain, false),
                _ => continue,
            };
            if chain.id() != self.id || chain.check(&self.mesh.mesh_id()).is_err() {
                continue;
            }
            let (deed, mut known) = (chain.deed(), self.known());
            if known.chain.as_ref().is_none_or(|newest| newest.deed().epoch <= deed.epoch) {
                *known = Known { chain: Some(chain), runs: runs && deed.owner == node, sighting: None };
                if known.runs {
                    return;
                }
                next.push_front(deed.owner);
            }
        }
    }
}
