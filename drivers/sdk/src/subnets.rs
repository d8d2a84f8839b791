//! Nodes of other subnets: what gateways answer, and questions to them that are asked once. `docs/protocol/gateways.md` has what is said.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use net_proto::handshake::MAX_PATHS;
use net_proto::identity::{EntityId, Ticket};
use net_proto::mesh::index::{Found, Predicate, Want};
use net_proto::mesh::inquiry::{Answer, Fitting, GATEWAYS, HOLD, Inquiry, MOST, PATIENCE, Question};
use net_proto::mesh::{Across, Command, Event, MeshPlane};
use net_proto::path::{Nick, Path, Way, paths_to};
use net_proto::time::{Duration, Instant};
use net_shell::hub::{Control, PeerShared};
use net_shell::known::Shared;
use net_shell::runtime::Runtime;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::mesh::{AT_ONCE, FIND, Inner, PAUSE, call};
use crate::port::Port;
use crate::{Caller, Error, Mesh, Peer, Refused, Result, Served, places, rt};

/// The service of gateways that says where a node is.
const WHERE: &str = "net/where";
/// And the one that says who is in a subnet, whether it can be reached or not.
pub(crate) const MEMBERS: &str = "net/members";
/// Questions that a gateway holds at a time.
const OPEN: u32 = 1 << 16;
/// Between two looks for one of them is this time for each member, beside the least,
const EACH_MEMBER: Duration = Duration::from_micros(200);
/// and this for each node that may fit.
const EACH_CANDIDATE: Duration = Duration::from_millis(2);
/// Where the root hides something it is looked so often whether who asks has shown a grant for that.
const SHOWN: Duration = Duration::from_secs(5);
/// The looks for one caller are together as often as for so many questions that wait,
const SHARE: u32 = 32;
/// and each takes this of its time at least.
const EACH_LOOK: Duration = Duration::from_millis(1);
/// So much of that time can be saved up.
const SAVED: Duration = Duration::from_secs(10);

/// What [`Mesh::find_everywhere`] found.
#[derive(Clone, Debug, Default)]
pub struct Everywhere {
    /// Matching nodes, the best first.
    pub nodes: Vec<Found>,
    /// Subnets for which no gateway answered, or that only others have a gateway to: their nodes are missing.
    pub silent: Vec<String>,
    /// Subnets in which more nodes match than an answer holds: only their best are here.
    pub cut: Vec<String>,
}

/// Where a node is.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Reach {
    addresses: Vec<SocketAddr>,
    /// The relays behind the gateway, and then the node.
    ways: Vec<Vec<EntityId>>,
}

/// A caller, and whether its questions wait: those that do keep no new one from its answer.
type Asker = (EntityId, bool);

/// How much of a gateway's time its callers have used.
#[derive(Debug, Default)]
struct Shares {
    /// When each has saved up all of it again.
    full: BTreeMap<Asker, Instant>,
    /// When those are forgotten next that have.
    sweep: Option<Instant>,
}

impl Shares {
    fn has_time(&self, now: Instant, who: Asker) -> bool {
        self.full.get(&who).is_none_or(|full| *full <= now + SAVED)
    }

    /// There was a look for it, which is worth a pause of this length.
    fn spend(&mut self, now: Instant, who: Asker, pause: Duration) {
        if self.sweep.is_none_or(|at| at <= now) {
            self.full.retain(|_, full| *full > now);
            self.sweep = Some(now + SAVED);
        }
        let full = self.full.entry(who).or_insert(now);
        *full = now.max(*full) + EACH_LOOK + pause / SHARE;
    }
}

/// A node that answers for its subnets.
struct Gateway {
    known: Arc<Shared>,
    plane: Port<MeshPlane>,
    runtime: Arc<dyn Runtime>,
    root: EntityId,
    shares: Mutex<Shares>,
}

impl Gateway {
    fn shares(&self) -> MutexGuard<'_, Shares> {
        self.shares.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until a caller may have another look, at most until `end`.
    async fn turn(&self, who: Asker, end: Instant) -> Result<(), Refused> {
        loop {
            let now = self.runtime.now();
            if self.shares().has_time(now, who) {
                return Ok(());
            }
            if end <= now {
                return Err(Refused::new("this node asks the gateway more than its share"));
            }
            rt::sleep_until(&*self.runtime, end.min(now + PAUSE)).await;
        }
    }

    /// Answers at once, or as soon as there is something new.
    async fn answer(&self, to: EntityId, question: Question) -> Result<Answer, Refused> {
        let sieve = question.want.sieve().filter(|_| question.is_modest());
        let sieve = sieve.ok_or_else(|| Refused::new("that is no question, or too long a one"))?;
        let (runtime, mut turns) = (&*self.runtime, self.known.turns());
        let end = runtime.now() + if question.waits { HOLD } else { PATIENCE };
        let who = (to, question.waits);
        loop {
            self.turn(who, end).await?;
            let some = self.known.read(|known| known.candidates(&question.subnet, &sieve));
            let (members, hides) =
                self.known.read(|known| (known.nodes().len(), known.hidden(&self.root).next().is_some()));
            let pause =
                EACH_MEMBER * members as u32 + EACH_CANDIDATE * some.as_ref().map_or(0, Vec::len) as u32;
            self.shares().spend(runtime.now(), who, pause);
            let some = some.ok_or_else(|| Refused::new("this gateway reaches nobody else there"))?;
            if let Some(answer) = question.answer(self.look(to, &question, &some).await?) {
                let subnets = if question.waits { Vec::new() } else { self.subnets() };
                return Ok(Answer { subnets, ..answer });
            }
            rt::sleep_until(runtime, end.min(runtime.now() + PAUSE + pause)).await;
            let again = if hides { end.min(runtime.now() + SHOWN) } else { end };
            let changed = rt::first(turns.changed(), rt::sleep_until(runtime, again)).await;
            if changed == Ok(false) || end <= runtime.now() {
                return Ok(question.nothing_new());
            }
        }
    }

    /// Those of these that fit, by what `to` may see of them.
    async fn look(&self, to: EntityId, question: &Question, some: &[EntityId]) -> Result<Fitting, Refused> {
        let mut fit = Fitting::default();
        for at in some.chunks(AT_ONCE) {
            let (names, want) = (question.names.clone(), question.want.clone());
            let ask = Across::Look { to, names, want, at: at.into() };
            let Event::Told { nodes, .. } = self.plane.call(|call| Command::Across { call, ask }).await?
            else {
                return Err(Refused::new("the node ends"));
            };
            if !fit.add(nodes) {
                break;
            }
        }
        Ok(fit)
    }

    /// The members of a subnet that it knows, also those that it does not reach. `None`: more than an answer holds.
    async fn members(&self, to: EntityId, subnet: &str) -> Result<Option<Vec<EntityId>>, Refused> {
        let who = (to, false);
        self.turn(who, self.runtime.now() + PATIENCE).await?;
        let (count, there) = self.known.read(|known| {
            let there = known.nodes().filter(|(_, node)| node.subnets().any(|at| at == subnet));
            (known.nodes().len(), there.map(|(id, _)| *id).take(MOST + 1).collect::<Vec<_>>())
        });
        self.shares().spend(self.runtime.now(), who, EACH_MEMBER * count as u32);
        Ok((there.len() <= MOST).then_some(there))
    }

    /// The subnets of which it hears.
    fn subnets(&self) -> Vec<String> {
        self.known.read(|known| {
            let all: BTreeSet<_> = known.nodes().flat_map(|(_, node)| node.subnets()).collect();
            all.into_iter().take(MOST).map(String::from).collect()
        })
    }
}

/// Has a gateway answer nodes of its other subnets.
pub(crate) async fn answer(mesh: &Mesh) -> Result<[Served; 3]> {
    let (known, plane) = (mesh.inner.known.clone(), Port::new(&mesh.inner.builtin));
    let (root, shares) = (EntityId(mesh.mesh_id().0), Mutex::default());
    let gateway = Arc::new(Gateway { known, plane, runtime: mesh.rt(), root, shares });
    let lists = gateway.clone();
    let members = move |caller: Caller, subnet: String| {
        let gateway = lists.clone();
        async move { gateway.members(caller.id(), &subnet).await }
    };
    let find = move |caller: Caller, question: Question| {
        let gateway = gateway.clone();
        async move { gateway.answer(caller.id(), question).await }
    };
    let known = mesh.inner.known.clone();
    let place = move |_: Caller, id: EntityId| {
        let place = known.read(|known| {
            let addresses = known.node(&id)?.addresses.clone();
            let ways = known.routes.path(&id).into_iter().chain(known.routes.ways(&id)).collect();
            Some(Reach { addresses, ways })
        });
        async move { Ok::<_, Refused>(place) }
    };
    let find = mesh.serve(FIND, find).limit(OPEN).repeatable();
    Ok([find.own().await?, mesh.serve(WHERE, place).own().await?, mesh.serve(MEMBERS, members).own().await?])
}

impl Inner {
    /// Subnets that this node does not hear itself, as far as it knows of them, and their other gateways that can be reached: those that
    /// speak for them first, and then the best.
    fn gateways(&self) -> BTreeMap<String, Vec<Found>> {
        let mut all = BTreeMap::<String, Vec<Found>>::new();
        self.known.read(|known| {
            let others = known.nodes().flat_map(|(_, node)| node.subnets());
            let others = others.filter(|subnet| !known.hears(&self.subnets, subnet));
            all.extend(others.map(|subnet| (subnet.into(), Vec::new())));
            if all.is_empty() {
                return;
            }
            // To itself no time passes.
            let reached = known.index.find(&Predicate::default());
            for found in reached.into_iter().filter(|found| found.rtt > Duration::ZERO) {
                for subnet in known.node(&found.id).into_iter().flat_map(|node| node.subnets()) {
                    all.get_mut(subnet).into_iter().for_each(|gateways| gateways.push(found));
                }
            }
            for (subnet, gateways) in &mut all {
                gateways.sort_by_key(|gateway| !known.speaks_for(&gateway.id, subnet));
            }
        });
        all
    }

    /// The paths to a node, by what a gateway says of it.
    fn paths_over(&self, gateway: &Peer, place: &Reach) -> Vec<Path> {
        // A relay has to be a peer that is connected directly.
        let direct = gateway.addr().is_some().then(|| vec![gateway.id()]);
        let known = self.known.read(|known| known.routes.path(&gateway.id()));
        let mut over: Vec<Path> = Vec::new();
        for first in direct.into_iter().chain(known) {
            for way in &place.ways {
                let path = Way::new(first.iter().chain(way).map(Nick::of)).map(Path::via);
                over.extend(path.filter(|path| !over.contains(path)));
            }
        }
        over.truncate(MAX_PATHS / 2);
        let addresses = paths_to(&self.bound, &place.addresses);
        addresses.into_iter().take(MAX_PATHS - over.len()).chain(over.iter().copied()).collect()
    }
}

impl Mesh {
    /// Matching nodes, as from [`Mesh::find_nodes`], and those of other [subnets](crate::MeshBuilder::subnet): the best 1,000 of each, as its
    /// gateways know them. [`Mesh::connect`] reaches them by id.
    ///
    /// It takes a round trip to the gateways, and at most 6 s if some are silent. [`Everywhere::silent`] names the subnets whose nodes are
    /// missing, as far as this node and the gateways that answered ever heard of them. Dropping the future has no effect.
    pub async fn find_everywhere(&self, query: impl Borrow<Predicate>) -> Everywhere {
        let query: &Predicate = query.borrow();
        let (mut nodes, want) = (self.find_nodes(query), Want::from(query));
        let names = self.inner.known.read(|known| known.index.names().to_vec());
        let gateways = self.inner.gateways();
        let mut named: BTreeSet<String> = gateways.keys().cloned().collect();
        let asked = gateways.into_iter().map(|(subnet, gateways)| {
            let question = Question::new(&subnet, &want, &names);
            async move { (subnet, self.ask_once(&gateways, &question).await) }
        });
        let (mut silent, mut cut) = (Vec::new(), Vec::new());
        for (subnet, answer) in join_all(asked).await {
            let Some((gateway, answer)) = answer else {
                silent.push(subnet);
                continue;
            };
            // No gateway leads from here to those of which only this one hears.
            let hears =
                |subnet: &str| self.inner.known.read(|known| known.hears(&self.inner.subnets, subnet));
            let farther = answer.subnets.into_iter().take(MOST).filter(|subnet| !hears(subnet));
            silent.extend(farther.filter(|subnet| named.insert(subnet.clone())));
            cut.extend((!answer.whole).then_some(subnet));
            nodes.extend(answer.came.iter().filter_map(|told| told.found(gateway.rtt, query)));
        }
        let mut seen = BTreeSet::new();
        nodes.retain(|found| seen.insert(found.id));
        nodes.sort_by_key(Found::away);
        Everywhere { nodes, silent, cut }
    }

    /// Who of these gateways answered, and what counts of that: the word of a gateway gives no right.
    async fn ask_once(&self, gateways: &[Found], question: &Question) -> Option<(Found, Answer)> {
        let (gateway, _, answer) = self.ask_one::<Answer>(gateways, FIND, question).await?;
        let mut inquiry = Inquiry::new(self.mesh_id(), question.subnet.clone(), question.want.clone());
        let mut answer = inquiry.hear(gateway.id, Some(answer))?;
        let (plane, told) = (Port::<MeshPlane>::new(&self.inner.builtin), std::mem::take(&mut answer.came));
        for some in told.chunks(AT_ONCE) {
            let ask = Across::Believe { came: some.to_vec() };
            let event = plane.call(|call| Command::Across { call, ask }).await;
            let Ok(Event::Told { nodes, .. }) = event else { return None };
            answer.came.extend(nodes);
        }
        Some((gateway, answer))
    }

    /// The first answer of these gateways, and whose it is. Who gives none in time is followed by the next.
    async fn ask_one<A: DeserializeOwned + 'static>(
        &self,
        gateways: &[Found],
        service: &str,
        question: &(impl Serialize + Sync),
    ) -> Option<(Found, Peer, A)> {
        let runtime = self.rt();
        for gateway in gateways.iter().take(GATEWAYS) {
            let answer = async {
                let shared = self.inner.dial(&places::by_id(gateway.id)).await.ok()?;
                let peer = Peer::new(self.inner.clone(), shared);
                let answer = peer.call::<A>(service, question).await.ok()?;
                Some((*gateway, peer, answer))
            };
            let end = rt::sleep_until(&*runtime, runtime.now() + PATIENCE);
            if let Ok(Some(answer)) = rt::first(answer, end).await {
                return Some(answer);
            }
        }
        None
    }

    /// Connects to a node to which only a gateway knows a way. `None`: this one knows as much as they do.
    pub(crate) async fn connect_across(&self, to: &Ticket) -> Option<Result<Peer>> {
        let (inner, entity) = (&self.inner, to.entity);
        // The gateway over which a silent peer was reached may be gone.
        let is_heard = |peer: &Arc<PeerShared>| inner.runtime.now().since(peer.last_heard()) < PATIENCE;
        let is_here = || inner.hub.peers().iter().any(|peer| peer.entity == entity && is_heard(peer));
        let (is_member, knows_best) = inner.known.read(|known| {
            let node = known.node(&entity);
            // Of one that is in other subnets, too, it may hear without the way there.
            let is_near = node.is_some_and(|node| {
                let subnets: Vec<_> = node.subnets().collect();
                known.routes.reaches(&entity)
                    || matches!(subnets[..], [one] if known.hears(&inner.subnets, one))
            });
            (node.is_some(), is_near || known.told(&entity).is_some())
        });
        if !to.addrs.is_empty() || !to.names.is_empty() || knows_best || is_here() {
            return None;
        }
        let asked = inner.gateways().into_values();
        let asked = asked.map(|gateways| async move {
            let (_, gateway, place) = self.ask_one::<Option<Reach>>(&gateways, WHERE, &entity).await?;
            let place = place.filter(|place| !is_member || !place.ways.is_empty())?;
            Some(inner.paths_over(&gateway, &place))
        });
        let mut asked: FuturesUnordered<_> = asked.collect();
        let paths = loop {
            if let Some(paths) = asked.next().await? {
                break paths;
            }
        };
        let across = async {
            let dial = |id, reply| Control::Dial { id, entity, paths, reply };
            call(&inner.hub, dial).await.ok_or(Error::Shutdown)?.map_err(Error::from)
        };
        // A member is also dialled where it comes back meanwhile.
        let shared = if is_member { places::either(across, inner.dial(to)).await } else { across.await };
        Some(shared.map(|shared| Peer::new(inner.clone(), shared)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asks_without_end_has_its_share_and_takes_nothing_from_others() {
        let (mut shares, now) = (Shares::default(), Instant::ZERO);
        let [greedy, other] = [1, 2].map(|n| (EntityId([n; 32]), true));
        // Each look takes a second of its time.
        let pause = (Duration::from_secs(1) - EACH_LOOK) * SHARE;
        let looks = |shares: &mut Shares, now: Instant, who: Asker| {
            let mut looks = 0;
            while looks < 100 && shares.has_time(now, who) {
                shares.spend(now, who, pause);
                looks += 1;
            }
            looks
        };
        assert_eq!(looks(&mut shares, now, greedy), 11);
        assert_eq!(looks(&mut shares, now + Duration::from_secs(3), greedy), 3);
        assert!(shares.has_time(now, other) && shares.has_time(now, (greedy.0, false)));
        assert_eq!(looks(&mut shares, now + HOLD, other), 11);
        assert_eq!(shares.full.len(), 1, "who has saved up everything is forgotten");
    }
}
