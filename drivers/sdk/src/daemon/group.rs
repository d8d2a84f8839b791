//! Replicas: so many daemons of one name, each on another node.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use futures_util::{FutureExt, StreamExt, stream};
use net_proto::handover::{Answer, Chain, DaemonId, Failure, Request};
use net_proto::identity::{EntityId, MeshId};
use net_proto::mesh::index::Predicate;
use net_proto::placement::Health;
use net_proto::pred;
use net_shell::hub::Notice;

use super::courier::{self, AT_ONCE, SOON};
use super::{Daemon, DaemonError, DaemonRef, Result, Spawning};
use crate::Mesh;
use crate::mesh::News;
use crate::rt::{self, Instant};

/// Most replicas of a group.
const MOST: usize = 256;
/// Pauses before a group that is not as it should be is tried again, unless a host says something new: the first, and the longest.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// News of hosts that come within so long are looked at together.
const CALM: Duration = Duration::from_millis(100);
/// Longest rest after an attempt to spawn replicas. The attempt itself makes hosts say something new, so news does not cut it short.
const REST: Duration = Duration::from_secs(5);
/// So often it is looked whether a new replica only waits for its host to say that it runs it; and for so long one counts that is on its way.
const OWED: Duration = Duration::from_secs(10);
/// Hosts that are asked in turn for a replica that moves on meanwhile.
const HOPS: usize = 8;

/// What was seen of a group last.
struct Seen {
    /// Each replica with its host, the oldest first.
    members: Vec<(DaemonId, EntityId)>,
    /// Those that do not count, as they stand still, or have been on their way for too long.
    halted: Vec<DaemonId>,
    /// Why the last one that lacked could not be spawned.
    trouble: Option<DaemonError>,
    /// Closed, and made anew, whenever the hosts were asked.
    news: (Sender<()>, Receiver<()>),
    has_looked: bool,
    /// Its replicas are to end, and not only the care for them.
    is_stopped: bool,
    is_over: bool,
}

impl Seen {
    /// All replicas, whether they count or not.
    fn all(&self) -> Vec<DaemonId> {
        self.members.iter().map(|(daemon, _)| *daemon).chain(self.halted.iter().copied()).collect()
    }
}

/// A replica, by the proven word of a host.
struct Found {
    chain: Chain,
    /// Its owner has said so. Else it is on its way there.
    has_arrived: bool,
    is_still: bool,
}

struct Watched {
    wanted: usize,
    seen: Mutex<Seen>,
}

impl Watched {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tell(&self, change: impl FnOnce(&mut Seen)) {
        let mut seen = self.seen();
        change(&mut seen);
        seen.news = async_channel::bounded(1);
    }

    fn health(&self, seen: &Seen) -> Health {
        match seen.members.len() {
            0 => Health::Dead,
            running if running < self.wanted => Health::Degraded(self.wanted - running),
            _ => Health::Healthy,
        }
    }

    /// Waits until something is so. `Err`: the mesh has ended.
    async fn until<T>(&self, is: impl Fn(&Seen) -> Option<T>) -> Result<T> {
        loop {
            let news = {
                let seen = self.seen();
                match is(&seen) {
                    Some(found) => return Ok(found),
                    None if seen.is_over => return Err(DaemonError::Ended),
                    None => seen.news.1.clone(),
                }
            };
            _ = news.recv().await;
        }
    }
}

impl<D: Daemon> Spawning<D> {
    /// Keeps so many of it running, 1 to 256, each on another node that [hosts](Mesh::hosts) its kind, and none on this one. They go to
    /// zones as far apart as possible; that of a node is the first name with `@` that it [bears](crate::MeshBuilder::bear). Each has a
    /// state of its own. A call by name goes to any of them; each gets all events that it reads. One that is lost is replaced by a new one.
    ///
    /// `Ok`: as many run as could be placed now: see [`Group::health`]. Those that this node had spawned under this name before count, also
    /// from before a restart. Dropping the future leaves those that it has spawned.
    ///
    /// # Errors
    ///
    /// [`DaemonError::Settings`] for a daemon that is [durable](Self::durable): its replacement would not have its state.
    pub async fn replicas(self, count: usize) -> Result<Group> {
        self.check()?;
        if !(1..=MOST).contains(&count) || self.terms.is_durable {
            return Err(DaemonError::Settings(format!(
                "a group has 1 to {MOST} replicas, which are not durable"
            )));
        }
        let (news, (wants, wanted)) = (async_channel::bounded(1), async_channel::bounded::<()>(1));
        let seen = Seen {
            members: Vec::new(),
            halted: Vec::new(),
            trouble: None,
            news,
            has_looked: false,
            is_stopped: false,
            is_over: false,
        };
        let (mesh, watched) =
            (self.mesh.clone(), Arc::new(Watched { wanted: count, seen: Mutex::new(seen) }));
        let kept = watched.clone();
        let task = rt::spawn_on(mesh.rt(), async move {
            Box::pin(keep(&self, &kept, wanted)).await;
            if kept.seen().is_stopped {
                Box::pin(round_up(&self, &kept)).await;
            }
            kept.tell(|seen| seen.is_over = true);
        });
        watched.until(|seen| seen.has_looked.then_some(())).await?;
        Ok(Group { mesh, watched, wants, task })
    }
}

/// The nodes that may have a replica: hosts of its kind, also those that have begun to leave.
fn may_have<D: Daemon>() -> Predicate {
    pred!(host({ D::kind() }).life)
}

/// Looks after a group whenever a host of its kind comes, goes, or has more or less room. If nobody wants it any more, this ends behind
/// a look: so none runs that it has not seen.
async fn keep<D: Daemon>(like: &Spawning<D>, group: &Watched, wanted: Receiver<()>) {
    let mesh = &like.mesh;
    // A node that has just started would not find those of its earlier life.
    let mut news = News::of(&mesh.inner);
    while news.wait(&mesh.inner, Instant::FAR).await {}
    let (mut hosts, mut pause) = (mesh.watch_nodes(may_have::<D>()), PAUSES.0);
    let (mut told, mut rest, mut rested) = (None, CALM, rt::now());
    let mut report = || {
        let health = group.health(&group.seen());
        if told.replace(health) != Some(health) {
            mesh.inner.hub.tell(&Notice::Health(like.name.clone(), health));
        }
    };
    let mut ways = BTreeMap::new();
    loop {
        while let Some(Some(_)) = hosts.next().now_or_never() {}
        let began = rt::now();
        let known = group.seen().all();
        let (found, mut is_sure) = Box::pin(look(like, known)).await;
        let (mut members, halted) = count(found, &mut ways);
        // A way may end without news of any host.
        is_sure &= ways.is_empty();
        group.seen().halted = halted;
        let lacks = members.len() < group.wanted;
        if group.seen().has_looked {
            group.tell(|seen| seen.members.clone_from(&members));
            report();
        }
        let mut trouble = None;
        while members.len() < group.wanted && trouble.is_none() && !wanted.is_closed() {
            if let Some((daemon, host)) = members.iter_mut().find(|(_, host)| *host == mesh.id()) {
                match make_way(like, *daemon).await {
                    Ok(other) => *host = other,
                    Err(why) => trouble = Some(why),
                }
                continue;
            }
            let siblings: Vec<_> = members.iter().map(|(_, host)| *host).collect();
            match add(like, &siblings).await {
                Ok(daemon) => members.extend(daemon.last_host().map(|host| (daemon.id(), host))),
                Err(why) => trouble = Some(why),
            }
        }
        // One that is on its way may never arrive, so none ends for it.
        let all = members.iter().map(|(daemon, _)| *daemon);
        let arrived = all.filter(|daemon| ways.keys().all(|(other, _)| other != daemon));
        let surplus: Vec<DaemonId> = arrived.skip(group.wanted).collect();
        members.retain(|(daemon, _)| !surplus.contains(daemon));
        for daemon in surplus {
            is_sure &= mesh.daemon(daemon).stop().await.is_ok();
        }
        if lacks {
            rest = if began < rested + REST { REST.min(rest * 2) } else { CALM };
            rested = rt::now() + rest;
        }
        let is_settled = is_sure && trouble.is_none();
        group.tell(|seen| (seen.members, seen.trouble, seen.has_looked) = (members, trouble, true));
        report();
        let again = async { if is_settled { pending().await } else { rt::sleep(pause).await } };
        if let Ok(_) | Err(Ok(None)) = rt::first(wanted.recv(), rt::first(hosts.next(), again)).await {
            return;
        }
        pause = if is_settled { PAUSES.0 } else { PAUSES.1.min(pause * 2) };
        let calm = rt::sleep_until(&*mesh.inner.runtime, rested.max(rt::now() + CALM));
        if rt::first(wanted.recv(), calm).await.is_ok() {
            return;
        }
    }
}

/// Adds the replicas that the last look has missed: the host of one may not have answered then.
async fn round_up<D: Daemon>(like: &Spawning<D>, group: &Watched) {
    let (found, _) = look(like, Vec::new()).await;
    let mut seen = group.seen();
    for Found { chain, .. } in found {
        if !seen.all().contains(&chain.id()) {
            seen.halted.push(chain.id());
        }
    }
}

/// Sends a replica on that was moved to this node: the next one is born here, under the name that it has. `Ok`: its new host.
async fn make_way<D: Daemon>(like: &Spawning<D>, replica: DaemonId) -> Result<EntityId> {
    let replica = like.mesh.daemon(replica);
    let moved = rt::timeout(OWED, Box::pin(replica.move_away())).await;
    moved.map_err(|rt::Elapsed| DaemonError::InUse { name: like.name.clone() })?
}

/// Spawns a replica. A move waits for ever for a host that dies right after the commit, and a group must not. If the host has it after all,
/// a later look finds it.
async fn add<D: Daemon>(like: &Spawning<D>, siblings: &[EntityId]) -> Result<DaemonRef> {
    let (roster, name) = (&like.mesh.inner.daemons, like.name.as_str());
    let silent = async {
        loop {
            rt::sleep(OWED).await;
            if let Some(seat) = roster.all().into_iter().find(|seat| seat.name() == name && !seat.is_here()) {
                let to = seat.handle.shared.title().chain.deed().owner;
                break DaemonError::Move { to, why: Failure::Unreachable };
            }
        }
    };
    rt::first(Box::pin(like.clone().pass(None, siblings)), silent).await?
}

/// Asks all hosts of its kind for the replicas of a group, and says whether all have answered. They do so at different times, and a whole
/// move may lie between two answers. So those that were `known`, and that none has named, are then asked for by their ids.
async fn look<D: Daemon>(like: &Spawning<D>, mut known: Vec<DaemonId>) -> (Vec<Found>, bool) {
    let (mesh, name) = (&like.mesh, like.name.as_str());
    let hosts: Vec<_> = mesh.find_nodes(may_have::<D>()).iter().map(|found| found.id).collect();
    let hosts = &hosts;
    let ask = |host| async move { (host, replica(mesh, name, host, hosts).await) };
    let mut answers = stream::iter(hosts.clone()).map(ask).buffer_unordered(AT_ONCE);
    let (mut all, mut heard) = (Vec::<Found>::new(), Vec::new());
    while let Some((host, answer)) = answers.next().await {
        if let Ok(found) = answer {
            all.extend(found);
            heard.push(host);
        }
    }
    known.retain(|id| all.iter().all(|found| found.chain.id() != *id));
    let heard = &heard;
    for id in known {
        let ask = |host| async move { trace(mesh, name, id, host, heard).await };
        let mut answers = stream::iter(heard.clone()).map(ask).buffer_unordered(AT_ONCE);
        while let Some(answer) = answers.next().await {
            // Most have never had it.
            all.extend(answer.ok().flatten());
        }
    }
    (all, heard.len() == hosts.len())
}

/// The replicas that count, each with its host, the oldest first; and the others. `ways` has since when each move is known that is not over,
/// by replica and epoch.
fn count(
    mut all: Vec<Found>,
    ways: &mut BTreeMap<(DaemonId, u64), Instant>,
) -> (Vec<(DaemonId, EntityId)>, Vec<DaemonId>) {
    // By birth: one that could not be found for a while has more state than the one that was spawned for it. Both ends of a move may name one.
    all.sort_by_key(|Found { chain, has_arrived, is_still }| {
        (chain.born_at(), chain.id(), Reverse((*has_arrived, chain.deed().epoch, *is_still)))
    });
    all.dedup_by_key(|found| found.chain.id());
    let (earlier, now) = (std::mem::take(ways), rt::now());
    let (mut members, mut others) = (Vec::new(), Vec::new());
    for Found { chain, has_arrived, mut is_still } in all {
        if !has_arrived {
            let way = (chain.id(), chain.deed().epoch);
            let since = earlier.get(&way).copied().unwrap_or(now);
            ways.insert(way, since);
            is_still |= now >= since + OWED;
        }
        if is_still {
            others.push(chain.id());
        } else {
            members.push((chain.id(), chain.deed().owner));
        }
    }
    (members, others)
}

/// The replica that a host has, or is passing on, if any. Its word is not enough: it could name any daemon of this node, and have that
/// stopped as one too many.
async fn replica(mesh: &Mesh, name: &str, host: EntityId, hosts: &[EntityId]) -> Result<Option<Found>> {
    let daemons = mesh.daemons_of(host).await?;
    // A node has one of a name, whatever it says.
    let own = daemons.into_iter().find(|it| it.name == name && it.creator == mesh.id());
    let Some((id, is_still)) = own.map(|it| (it.id, it.halt.is_some() || it.is_stalled)) else {
        return Ok(None);
    };
    let found = trace(mesh, name, id, host, hosts).await?;
    Ok(found.map(|found| Found { is_still: is_still && found.chain.deed().owner == host, ..found }))
}

/// Asks a host where a replica is, and then each one to which it has gone. `None`: it has ended, or belongs to none of these hosts.
async fn trace(
    mesh: &Mesh,
    name: &str,
    id: DaemonId,
    mut host: EntityId,
    hosts: &[EntityId],
) -> Result<Option<Found>> {
    for _ in 0..HOPS {
        let (chain, has_it) = match courier::ask(mesh, host, &Request::Where(id), SOON).await {
            Ok(Answer::Owned { chain, runs }) => (chain, runs),
            Ok(Answer::Kept { chain, .. }) => (chain, true),
            _ => break,
        };
        let owner = chain.deed().owner;
        let holder = if has_it && chain.giver() != host { host } else { owner };
        if chain.id() != id || !proves(&chain, &mesh.mesh_id(), (mesh.id(), name), holder) {
            break;
        }
        if !hosts.contains(&owner) {
            return Ok(None);
        }
        if has_it || owner == host {
            return Ok(has_it.then_some(Found { chain, has_arrived: owner == host, is_still: false }));
        }
        host = owner;
    }
    Err(DaemonError::NotFound(id))
}

/// Whether a chain is that of a daemon with this creator and name, which was given to this host.
fn proves(chain: &Chain, mesh: &MeshId, group: (EntityId, &str), host: EntityId) -> bool {
    (chain.creator(), chain.name()) == group && chain.deed().owner == host && chain.check(mesh).is_ok()
}

/// Replicas of a daemon, from [`Spawning::replicas`]. It keeps this node running. When it is dropped they run on, and none is replaced any
/// more.
#[must_use = "no replica is replaced after this is dropped"]
pub struct Group {
    mesh: Mesh,
    watched: Arc<Watched>,
    /// Closed when nobody is to look after them any more.
    wants: Sender<()>,
    task: rt::Task<()>,
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group").field("health", &self.health()).finish_non_exhaustive()
    }
}

impl Group {
    /// How it was when its hosts were last asked. A replica counts as lost when the mesh has lost its host, which takes some seconds,
    /// and while it is [halted](super::Halt) or [stalled](super::About::is_stalled).
    pub fn health(&self) -> Health {
        self.watched.health(&self.watched.seen())
    }

    /// Waits until its health is another one than this. Fails once the mesh has ended. Dropping the future loses nothing.
    pub async fn changed(&self, since: Health) -> Result<Health> {
        self.watched.until(|seen| Some(self.watched.health(seen)).filter(|now| *now != since)).await
    }

    /// Why a replica that lacks could not be spawned, the last time that this was tried.
    pub fn trouble(&self) -> Option<DaemonError> {
        self.watched.seen().trouble.clone()
    }

    /// Each replica that runs, with its host or the one to which it is on its way, the oldest first.
    pub fn members(&self) -> Vec<(DaemonRef, EntityId)> {
        self.watched.seen().members.iter().map(|(daemon, host)| (self.mesh.daemon(*daemon), *host)).collect()
    }

    /// Stops all replicas that it knows or that hosts name now, wherever they have moved. `Ok`: they have ended; one on a host that is cut off, or
    /// that the mesh does not show again yet, runs on. It fails with the first error, after all were tried. Dropping the future leaves the rest.
    pub async fn stop(mut self) -> Result<()> {
        self.watched.seen().is_stopped = true;
        self.wants.close();
        _ = (&mut self.task).await;
        let (all, mut stopped) = (self.watched.seen().all(), Ok(()));
        for daemon in all {
            stopped = stopped.and(self.mesh.daemon(daemon).stop().await);
        }
        stopped
    }
}

#[cfg(test)]
mod tests {
    use net_proto::handover::Deed;
    use net_proto::identity::Identity;

    use super::*;

    #[test]
    fn a_host_cannot_pass_another_daemon_off_as_its_replica() {
        let (mesh, [me, host, liar]) = (MeshId([7; 32]), [1, 2, 3].map(|n| Identity::from_seed(&[n; 32])));
        let given = |creator: &Identity, name: &str| {
            let born = Chain::born(&mesh, creator, 5, name, 0, [3; 32]);
            born.give(&mesh, creator, 6, Deed { epoch: 2, owner: host.id(), ..born.deed() })
        };
        let counts = |chain: Chain, at: &Identity| proves(&chain, &mesh, (me.id(), "resize"), at.id());
        assert!(counts(given(&me, "resize"), &host));
        assert!(!counts(given(&me, "resize"), &liar), "it was given to another");
        assert!(!counts(given(&me, "ledger"), &host), "it has another name");
        assert!(!counts(given(&liar, "resize"), &host), "it has another creator");
        let chain = given(&me, "resize");
        assert!(!proves(&chain, &MeshId([8; 32]), (me.id(), "resize"), host.id()), "it is not signed here");
    }
}
