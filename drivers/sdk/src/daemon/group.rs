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
use super::reference::LONG;
use super::sweep::{GroupId, stamp, sweep};
use super::{About, Daemon, DaemonError, DaemonRef, Hosted, Result, Spawning, herald};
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
    /// All that the last look has found, whether they count or not.
    found: Vec<Chain>,
    /// Why the last one that lacked could not be spawned.
    trouble: Option<DaemonError>,
    /// Closed, and made anew, whenever the hosts were asked.
    news: (Sender<()>, Receiver<()>),
    has_looked: bool,
    /// Nobody looks after it any more, and none is spawned for it.
    is_over: bool,
}

/// A replica, by the proven word of a host.
struct Found {
    chain: Chain,
    /// Its owner has said so. Else it is on its way there.
    has_arrived: bool,
    /// It does not count: it stands still, or is on its way to a node that is no host, or not heard.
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
    /// from before a restart, unless it has [stopped](Group::stop) them. Dropping the future leaves those that it has spawned.
    ///
    /// # Errors
    ///
    /// [`DaemonError::Settings`] for a daemon that is [durable](Self::durable): its replacement would not have its state.
    /// [`DaemonError::Namesake`] if none runs, and none can be spawned as this node runs another daemon of the name.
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
            found: Vec::new(),
            trouble: None,
            news,
            has_looked: false,
            is_over: false,
        };
        let (mesh, watched) =
            (self.mesh.clone(), Arc::new(Watched { wanted: count, seen: Mutex::new(seen) }));
        let (id, hosts, kept) = (GroupId::new(D::kind(), &self.name), may_have::<D>(), watched.clone());
        let task = rt::spawn_on(mesh.rt(), async move {
            _ = rt::first(wanted.recv(), Box::pin(keep(&self, &kept))).await;
            kept.tell(|seen| seen.is_over = true);
        });
        let first = |seen: &Seen| match &seen.trouble {
            Some(why @ DaemonError::Namesake { .. }) if seen.members.is_empty() => Err(why.clone()),
            _ => Ok(()),
        };
        watched.until(|seen| seen.has_looked.then(|| first(seen))).await??;
        Ok(Group { mesh, id, hosts, watched, wants, task })
    }
}

/// The nodes that may have a replica: hosts of its kind, also those that have begun to leave.
fn may_have<D: Daemon>() -> Predicate {
    pred!(host({ D::kind() }).life)
}

/// Looks after a group whenever a host of its kind comes, goes, or says something new.
async fn keep<D: Daemon>(like: &Spawning<D>, group: &Watched) {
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
    let (id, mut ways) = (GroupId::new(D::kind(), &like.name), BTreeMap::new());
    loop {
        while let Some(Some(_)) = hosts.next().now_or_never() {}
        let began = rt::now();
        let known = group.seen().members.iter().map(|(daemon, _)| *daemon).collect();
        let (mut found, mut is_sure) = Box::pin(look(like, known)).await;
        // One of an earlier group is about to end, so no other may end for it.
        found.retain(|it| !mesh.inner.daemons.unwanted.has(&id, &it.chain));
        group.seen().found = found.iter().map(|it| it.chain.clone()).collect();
        let (mut members, overdue) = count(found, &mut ways);
        // No host says so when one has been on its way for too long.
        is_sure &= ways.len() == overdue;
        let lacks = members.len() < group.wanted;
        if group.seen().has_looked {
            group.tell(|seen| seen.members.clone_from(&members));
            report();
        }
        let mut trouble = None;
        while members.len() < group.wanted && trouble.is_none() {
            if let Some((daemon, host)) = members.iter_mut().find(|(_, host)| *host == mesh.id()) {
                match make_way(like, *daemon).await {
                    Ok(other) => *host = other,
                    Err(why) => trouble = Some(why),
                }
                continue;
            }
            let siblings: Vec<_> = members.iter().map(|(_, host)| *host).collect();
            // In this order: a stop that this does not see has a later stamp, and so covers the replica.
            let born = stamp(mesh);
            if group.seen().is_over {
                return;
            }
            match add(like, &siblings, born).await {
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
        if let Ok(None) = rt::first(hosts.next(), again).await {
            return;
        }
        pause = if is_settled { PAUSES.0 } else { PAUSES.1.min(pause * 2) };
        rt::sleep_until(&*mesh.inner.runtime, rested.max(rt::now() + CALM)).await;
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
async fn add<D: Daemon>(like: &Spawning<D>, siblings: &[EntityId], born: u64) -> Result<DaemonRef> {
    let (roster, name) = (&like.mesh.inner.daemons, like.name.as_str());
    let group = Some(GroupId::new(D::kind(), name));
    // One of this group that has come here is sent on after the next look.
    let is_other =
        |it: About| it.going_to.is_none() && (it.moves == 0 || GroupId::of(&like.mesh, &it) != group);
    let stays = |seat: &Hosted| {
        let shared = &seat.handle.shared;
        let is_passing = shared.state().is_passing;
        seat.name() == name && !is_passing && shared.about().is_some_and(is_other)
    };
    if roster.all().iter().any(stays)
        || roster.members().iter().any(|it| it.name == name && !it.life.is_closed())
    {
        return Err(DaemonError::Namesake { name: name.into() });
    }
    // One that this node has passed on keeps the name until its new host answers, which may be never. So that is waited for as with a new one.
    let is_given = |it: About| it.going_to.is_some() && GroupId::of(&like.mesh, &it) == group;
    for seat in roster.all() {
        if seat.name() == name && seat.handle.shared.about().is_some_and(is_given) {
            seat.close(false);
        }
    }
    let silent = async {
        loop {
            rt::sleep(OWED).await;
            if let Some(seat) = roster.all().into_iter().find(|seat| seat.name() == name && !seat.is_here()) {
                let to = seat.handle.shared.title().chain.deed().owner;
                break DaemonError::Move { to, why: Failure::Unreachable };
            }
        }
    };
    rt::first(Box::pin(like.clone().pass(None, siblings, Some(born))), silent).await?
}

/// Asks all hosts of its kind for the replicas of a group, and says whether all have answered. They do so at different times, and a whole
/// move may lie between two answers. So those that were `known`, and that none has named, are then asked for by their ids.
async fn look<D: Daemon>(like: &Spawning<D>, mut known: Vec<DaemonId>) -> (Vec<Found>, bool) {
    let (mesh, name) = (&like.mesh, like.name.as_str());
    let hosts: Vec<_> = mesh.find_nodes(may_have::<D>()).iter().map(|found| found.id).collect();
    let hosts = &hosts;
    let ask = |host| async move { (host, replica(mesh, D::kind(), name, host, hosts).await) };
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

/// The replicas that count, each with its host, the oldest first; and how many have been on their way for too long. `ways` has since when
/// each move is known that is not over, by replica and epoch.
fn count(
    mut all: Vec<Found>,
    ways: &mut BTreeMap<(DaemonId, u64), Instant>,
) -> (Vec<(DaemonId, EntityId)>, usize) {
    // By birth: one that could not be found for a while has more state than the one that was spawned for it. Both ends of a move may name one.
    all.sort_by_key(|Found { chain, has_arrived, is_still }| {
        (chain.born_at(), chain.id(), Reverse((*has_arrived, chain.deed().epoch, *is_still)))
    });
    all.dedup_by_key(|found| found.chain.id());
    let (earlier, now) = (std::mem::take(ways), rt::now());
    let (mut members, mut overdue) = (Vec::new(), 0);
    for Found { chain, has_arrived, is_still } in all {
        if !has_arrived {
            let way = (chain.id(), chain.deed().epoch);
            let since = earlier.get(&way).copied().unwrap_or(now);
            ways.insert(way, since);
            if now >= since + OWED {
                overdue += 1;
                continue;
            }
        }
        if !is_still {
            members.push((chain.id(), chain.deed().owner));
        }
    }
    (members, overdue)
}

/// The replica that a host has, or is passing on, if any. Its word is not enough: it could name any daemon of this node, and have that
/// stopped as one too many.
async fn replica(
    mesh: &Mesh,
    kind: &str,
    name: &str,
    host: EntityId,
    hosts: &[EntityId],
) -> Result<Option<Found>> {
    let daemons = mesh.daemons_of(host).await?;
    // A node has one of a name, whatever it says.
    let own = daemons.into_iter().find(|it| GroupId::of(mesh, it) == Some(GroupId::new(kind, name)));
    let Some((id, is_still)) = own.map(|it| (it.id, it.halt.is_some() || it.is_stalled)) else {
        return Ok(None);
    };
    let found = trace(mesh, name, id, host, hosts).await?;
    Ok(found.map(|it| Found { is_still: it.is_still || is_still && it.chain.deed().owner == host, ..it }))
}

/// Asks a host where a replica is, and then each one to which it has gone. `None`: it has ended, or has gone to none of these hosts.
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
        let is_still = !hosts.contains(&owner);
        if has_it || owner == host || is_still {
            return Ok(has_it.then_some(Found { chain, has_arrived: owner == host, is_still }));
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
    id: GroupId,
    /// The nodes that may have a replica.
    hosts: Predicate,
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

    /// Stops its replicas: all volatile daemons of its kind and name that this node had spawned when this was first polled. What is spawned
    /// or [forced](DaemonRef::force) later runs on. So does one that another node has forced, unless the group had found it since.
    ///
    /// `Ok`: each host of the kind that the mesh showed has answered, and the replica that it ran then has ended, unless that was moving to
    /// another node. **It does not prove that none runs**: one may be in a move, or on a host that is cut off or not shown yet.
    ///
    /// Whatever the result, and also if the future is dropped after it was polled, this node stops those as soon as it reaches them. It does so
    /// until it ends, and they count for no later group. That does not keep the node running,
    /// and costs nothing while no node with daemons says anything new.
    ///
    /// # Errors
    ///
    /// The first one, after all hosts were tried: of one that does not answer, or of a replica that has not [ended well](super::Hosted::stop).
    pub async fn stop(self) -> Result<()> {
        let Self { mesh, id, hosts, watched, wants, task } = self;
        let (mesh, id) = (&mesh, &id);
        watched.seen().is_over = true;
        let found = std::mem::take(&mut watched.seen().found);
        mesh.inner.daemons.unwanted.begin(id, stamp(mesh), &found);
        let _later = Stopping { mesh, id };
        wants.close();
        _ = task.await;
        let hosts: Vec<EntityId> = mesh.find_nodes(hosts).iter().map(|found| found.id).collect();
        let ask = |host| async move { sweep(mesh, host, |group| group == id, LONG).await };
        let (mut answers, mut stopped) = (stream::iter(hosts).map(ask).buffer_unordered(AT_ONCE), Ok(()));
        while let Some(answer) = answers.next().await {
            stopped = stopped.and(answer);
        }
        stopped
    }
}

/// Leaves the rest of a stop to the node when it is dropped.
struct Stopping<'a> {
    mesh: &'a Mesh,
    id: &'a GroupId,
}

impl Drop for Stopping<'_> {
    fn drop(&mut self) {
        self.mesh.inner.daemons.unwanted.leave(self.id);
        herald::rouse(self.mesh);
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
