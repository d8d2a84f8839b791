//! A log that several nodes keep: it goes on, and loses nothing, while a majority of its voters is there.

pub(crate) mod copies;
mod events;
mod founding;
pub(crate) mod mark;
mod operator;
mod records;

mod absent;
mod backlog;
mod checkpoint;
mod compare;
mod keeping;
mod remains;
mod rescue;
mod snapshots;
mod states;
mod store;
mod versions;
pub(crate) mod witness;

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::ops::Deref;
use std::sync::{Arc, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use net_proto::identity::EntityId;
use net_proto::replica::{Keeping, MAX_VOTERS, MemberStatus, Opening, Site, Status, Timeouts, Voters, Wish};
use net_proto::time::Instant;
use net_shell::hub::Notice;
use net_shell::log::{Group, LogError, Replicating, Wishing};

use crate::log::settings::Settings;
use crate::log::shelf::Ask;
use crate::log::{AppendName, Log, Record, WeakLog, are_no_events};
use crate::mesh::News;
use crate::{Mesh, offers, rt};

pub(crate) use events::{InLog, Outlet};
pub use operator::{RemoteLog, RemoteState};

/// Longest name, in bytes.
const MAX_NAME: usize = 64;
/// A member of which nothing is heard for so long counts as gone, unless the application says otherwise.
const SILENCE: Duration = Duration::from_millis(1_450);
/// After this time a node that seeks its log looks again who its peers are, and a wish that was not granted is said again.
const AGAIN: Duration = Duration::from_millis(500);
/// Who has waited so long for a log to open says for what.
const LONG: Duration = Duration::from_secs(10);
/// So long new voters have to fetch the snapshots that they lack.
const FETCH: Duration = Duration::from_secs(60);
/// What the voters say of their records has arrived in this time.
const NEWS: Duration = Duration::from_secs(3);
/// So many of its peers a node asks whether they have opened a name, before it founds a log by number, or to find a leader without tags.
const ASKED: usize = 32;

impl Mesh {
    /// A log that this node keeps together with all others that open the same name. The node needs a
    /// [directory](crate::MeshBuilder::dir). A name has 1 to 64 bytes, without `*`, `=`, `"`, `\` and control characters.
    ///
    /// ```no_run
    /// # async fn run(mesh: net_sdk::Mesh) -> net_sdk::Result<()> {
    /// let log = mesh.log("orders").replicas(3).open().await?; // Ok: three nodes vote, and one of them leads
    /// let position = log.append("two pumps")?.await?; // Ok: on the disks of two of them
    /// # Ok(()) }
    /// ```
    pub fn log(&self, name: &str) -> ReplicatedLogBuilder {
        let settings = Settings {
            keeping: Keeping::default(),
            voters: Voters::Any(3),
            silence: SILENCE,
            timeouts: Timeouts::default(),
            near: None,
            exists: false,
            is_learner: false,
            is_on_trial: false,
            dead: Vec::new(),
        };
        ReplicatedLogBuilder { mesh: self.clone(), name: name.into(), settings }
    }
}

/// Says how a replicated log is opened. Made by [`Mesh::log`].
#[derive(Clone, Debug)]
#[must_use = "it opens nothing before `open`"]
pub struct ReplicatedLogBuilder {
    mesh: Mesh,
    name: String,
    settings: Settings,
}

impl ReplicatedLogBuilder {
    /// If the mesh shows no such log, it is founded when so many nodes have opened it, 1 to 7, and they vote; 3 unless set. That takes
    /// 0.65 s, more over slow links, in which a node that is not alone hears of others that open it at the same moment. Who
    /// comes later gets all records and may append. It votes only if the log is safer for that: it takes the place of a voter that shares
    /// its zone with another one. A node's zone is the first name with `@` that it [bears](crate::MeshBuilder::bear).
    ///
    /// Of the two sides of a partition only one founds: a node waits until most of the nodes that have a directory answer it, and for every
    /// node that had the name open and cannot be reached. The mesh forgets a node that has died only after four to six hours; [`Self::voters`]
    /// need no majority of it, and [`Self::without`] says who is not to be waited for.
    /// It also waits for a node that has a copy in its directory, until that opens it. But nobody can know of a log whose members have all
    /// been shut down, or whom the mesh has forgotten, and new nodes would found a second one.
    /// [`Self::existing`] rules that out; so does [`Self::voters`], as long as one of those that it names has its copy.
    pub fn replicas(mut self, count: usize) -> Self {
        self.settings.voters = Voters::Any(count);
        self
    }

    /// As [`Self::replicas`], but only these 1 to 7 nodes found the log, all of them together, and not while the mesh knows of a copy that
    /// they cannot reach. It does not change a log that exists: [`ReplicatedLog::members`] does.
    pub fn voters(mut self, nodes: impl IntoIterator<Item = EntityId>) -> Self {
        self.settings.voters = Voters::These(nodes.into_iter().collect());
        self
    }

    /// The log has been founded: this node founds none, and helps nobody to, whatever else is set. Without a copy it waits until it reaches
    /// a node that has one open. Say it from the second start of a log on: then nodes that cannot know of its copies, as all of those are
    /// shut down or have lost their rights, begin no empty log in its place. Nor do others found one by [number](Self::replicas), or with a
    /// single voter, while this node waits: so do not say it before the log is founded.
    pub fn existing(mut self) -> Self {
        self.settings.exists = true;
        self
    }

    /// Votes go to the nodes that have the replicated log of this name open when they open this one, as far as there are some; that counts
    /// before zones. Say it on all nodes. It changes nothing where the voters are named.
    pub fn near(mut self, name: &str) -> Self {
        self.settings.near = Some(name.into());
        self
    }

    /// This node has a copy for its own readers, and may append, but gets no vote unless it is named for one: however far away or short-lived
    /// it is, no record waits for it. It founds no log.
    pub fn learner(mut self) -> Self {
        self.settings.is_learner = true;
        self
    }

    /// This node takes the vote of no other one before [`ReplicatedLog::end_trial`].
    pub(crate) fn on_trial(mut self) -> Self {
        self.settings.is_on_trial = true;
        self
    }

    /// An election, or a successor that catches up, gets four times as long as a round trip and a write to the disk were measured to take, and more after each
    /// attempt in vain. These are the limits of that: 450 ms and 16 s unless set, and never less than 10 ms. A leader waits for a slow disk
    /// up to `most`, too, or for a second if that is more. If two round trips and two writes take longer than `most`, or three elections were in vain, those get up to 16 s all the same.
    pub fn timeouts(mut self, least: Duration, most: Duration) -> Self {
        self.settings.timeouts = Timeouts::new(least, most);
        self
    }

    /// After so long without a sign of life from the leader another one is elected; 1.45 s unless set, so that it may be busy for a second,
    /// and never less than 100 ms or four round trips. Of all logs that two nodes share the shortest time counts. A connection that ends has the same
    /// effect, so more than the node's `give_up_after`, 30 s unless set, is of no use.
    ///
    /// If the leader's machine answers that its socket is gone, as after it was killed, nodes on Linux wait up to a second less, down to 450 ms.
    pub fn silence(mut self, time: Duration) -> Self {
        self.settings.silence = time.max(Duration::from_millis(100));
        self
    }

    /// Opens the log. `Ok`: this node is a member, and has reached a leader. It waits as long as that takes, and counts for the majority
    /// meanwhile: set a [limit](rt::timeout) if you need one. But it fails with
    /// [`LogError::Another`] if after 10 s it has no majority, and a member has another log, as one does that was [recovered](Self::recover).
    ///
    /// Dropping the future closes the log again, unless a [reader](Self::nearby) has got that copy meanwhile. Then the same call with the same
    /// settings goes on with it, and any other one fails until the reader has dropped it. So it is with [`Self::restore`] and [`Self::recover`].
    /// If `open` is given up before it has the files, a reader that waits opens them as a learner.
    ///
    /// This copy has all records that it ever showed. Those that came while it was closed may still be on their way here:
    /// [`ReplicatedLog::latest`] waits for them.
    ///
    /// If the log [is jammed](Status::is_jammed), it opens after 10 s all the same: a fold that is opened then lets the others trim.
    /// After 20 s it does so even if no member knows whether its last records are committed. Should it have shown some of those before a
    /// crash, they come again when the log goes on.
    pub async fn open(self) -> Result<ReplicatedLog, LogError> {
        match &self.settings.voters {
            Voters::Any(count) => check_count(*count)?,
            Voters::These(nodes) => check_voters(nodes)?,
            Voters::Existing => {}
        }
        let opening = self.joining();
        self.open_as(opening).await
    }

    fn joining(&self) -> Opening {
        Opening::Join(if self.settings.exists { Voters::Existing } else { self.settings.voters.clone() })
    }

    /// The log for a reader: the copy that is open on this node, or else a new [learner](Self::learner), which is opened as this builder says.
    /// All who ask share it, and it is closed when the last of them drops it; [`Log::close`] closes it for all. A program that is to vote
    /// calls [`Self::open`] first: that fails while there is a learner.
    ///
    /// `Ok`: as for [`Self::open`], but a copy that is open and has records, all that it ever showed, is given at once, also if it is cut off.
    /// It founds no log, and waits while there is none, or while 16 other members are connected. Dropping the future has no effect on other readers.
    ///
    /// After a [`Self::restore`] or [`Self::recover`] on this node has failed or was given up, the folder may be a backup. So this does not open it,
    /// and fails with [`LogError::Open`], until one of those calls or [`Self::open`] has said `Ok`.
    pub async fn nearby(self) -> Result<ReplicatedLog, LogError> {
        let turn = self.turn().await;
        let log = match open_copy(&self.mesh, &self.name) {
            Some(log) if log.last() > 0 && log.group.has_all_it_showed() => return Ok(log),
            Some(log) => log,
            // It would open a backup with the vote that this once had.
            None if unrestored(&self.mesh).contains(&self.name) => {
                let why = "its `restore` or `recover` has failed, or was given up: call that again first, or `open` if the folder is no backup";
                return Err(refused(&self.name, why.into()));
            }
            None => {
                let opening = self.joining();
                self.learner().begin(opening).await?
            }
        };
        drop(turn);
        log.led().await?;
        Ok(log)
    }

    /// The way out when a majority of the voters is lost for good: this node's copy becomes a new log, of which it is the only voter.
    /// Records that only the others had are lost, and some may be in it that were never confirmed. Call it once, on one node.
    /// The folder may be the backup of any member's.
    /// If the future is dropped, or the program ends before, call it again. `Ok`: the new log is durable, and is opened as any other.
    ///
    /// If the copy holds a fold's snapshot that is ahead of its records, it gives up all of them and goes on behind that, with a warning.
    /// If another fold still needs some, this fails with [`LogError::Open`] instead, which says how to choose between the two. So it does if the copy
    /// has never had a record, or has no whole snapshot of a fold whose records it has trimmed: another copy may have one.
    ///
    /// Other copies belong to the old log, and are refused until their folders are moved away. Then [`ReplicatedLog::members`] lets them vote.
    pub async fn recover(self) -> Result<ReplicatedLog, LogError> {
        tracing::warn!(log = %self.name, "a replicated log goes on from this copy alone");
        self.open_as(Opening::Recover).await
    }

    async fn open_as(self, opening: Opening) -> Result<ReplicatedLog, LogError> {
        let turn = self.turn().await;
        let attempt = (opening.clone(), self.settings.clone());
        let (name, is_recovery) = (self.name.clone(), opening == Opening::Recover);
        if !matches!(opening, Opening::Join(_)) {
            unrestored(&self.mesh).insert(name.clone());
        }
        let log = match self.given_up(&attempt) {
            Some(log) => log,
            None => self.begin(opening).await?,
        };
        let shelf = log.shelf().ok_or(LogError::Closed)?;
        let mut opener = shelf.opener.lock_arc().await;
        *opener = Some(attempt);
        drop(turn);
        let led = log.led().await;
        match led {
            Ok(()) => {
                if is_recovery {
                    shelf.affirms(Ask::Flush).await;
                }
                unrestored(&log.mesh).remove(&name);
                *opener = None;
            }
            Err(LogError::Another { .. }) => log.close().await,
            Err(_) => {}
        }
        led.map(|()| log)
    }

    /// The copy of the same attempt whose future was dropped, if a reader or a call keeps that open.
    fn given_up(&self, attempt: &(Opening, Settings)) -> Option<ReplicatedLog> {
        let log = open_copy(&self.mesh, &self.name)?;
        let is_alike = log.shelf()?.opener.try_lock()?.as_ref() == Some(attempt);
        is_alike.then_some(log)
    }

    /// Waits until nobody else on this node opens the files of this name.
    async fn turn(&self) -> async_lock::MutexGuardArc<()> {
        let turn: Arc<async_lock::Mutex<()>> = {
            let mut all = self.mesh.inner.opening.lock().unwrap_or_else(PoisonError::into_inner);
            all.retain(|_, turn| turn.strong_count() > 0);
            let turn = all.get(&self.name).and_then(Weak::upgrade).unwrap_or_default();
            all.insert(self.name.clone(), Arc::downgrade(&turn));
            turn
        };
        turn.lock_arc().await
    }

    /// Opens this node's copy, which then looks for the others.
    async fn begin(self, opening: Opening) -> Result<ReplicatedLog, LogError> {
        let Self { mesh, name, settings } = self;
        let Settings { voters, keeping, silence, timeouts, near, is_learner, is_on_trial, dead, .. } =
            settings;
        let node = &mesh.inner;
        let refuse = |why: String| refused(&name, why);
        if !(1..=MAX_NAME).contains(&name.len()) || name.contains('*') || !offers::can_tell(&name) {
            let (len, untold) = (name.len(), offers::UNTOLD);
            return Err(refuse(format!(
                "a name has 1 to {MAX_NAME} bytes, without `*`, {untold}; this one has {len} bytes"
            )));
        }
        let dir = node
            .hosts
            .dir()
            .ok_or_else(|| refuse("the node has no directory: start it with `dir`".into()))?;
        let folder = copies::folder_of(dir, &name);
        let named = match (&opening, voters) {
            (Opening::Join(_) | Opening::Restore, Voters::These(nodes)) => nodes,
            _ => Vec::new(),
        };
        // One that was dropped, or whose `open` was given up, has its files for a moment longer.
        let earlier = node.logs.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for log in earlier {
            log.leave(&folder).await;
        }
        operator::answer(&mesh).await;
        let is_near = near.is_some_and(|near| open_copy(&mesh, &near).is_some());
        let site = Site { is_learner, is_near, zone: node.zone.clone() };
        let (is_recovery, may_have_remains) =
            (opening == Opening::Recover, remains::may_exist(&*mesh.rt(), &folder));
        let found = |number, records, folds| {
            snapshots::set_aside(mesh.rt(), folder.clone(), number, records, folds, is_recovery)
        };
        let how = Replicating {
            me: mesh.id(),
            name: name.clone(),
            opening,
            keeping,
            silence,
            timeouts,
            site,
            is_on_trial,
            may_have_remains,
        };
        let (inner, group) =
            net_shell::log::Log::open_replicated(mesh.rt(), node.builtin.clone(), &folder, how, found)
                .await?;
        drop(rt::spawn_on(mesh.rt(), tend(mesh.clone(), name, named, dead, is_learner, group.clone())));
        if may_have_remains && group.status().log.is_none() {
            drop(rt::spawn_on(mesh.rt(), remains::look(mesh.rt(), folder.clone(), group.clone())));
        }
        copies::review(&mesh);
        let (end, shelf) = (group.end(), snapshots::start(&mesh, &group, &folder, inner.number(), keeping));
        if is_recovery {
            shelf.ask(Ask::Align(end));
        }
        let weak = WeakLog::new(&folder, shelf);
        let log = weak.with(inner);
        {
            let mut open = node.logs.lock().unwrap_or_else(PoisonError::into_inner);
            // One that has failed stays in the metrics until it is opened again.
            open.retain(|other| !other.has_ended() || other.has_failed() && other.name() != weak.name());
            open.push(weak);
        }
        Ok(ReplicatedLog { log, group, mesh })
    }
}

/// A member that has another log of the name, unless this one gets on without it: then its copy only has to catch up, or an election to end.
/// Other strangers take nothing from it, such as a reader that was overlooked at a recovery.
fn in_the_way(status: &Status, has_records: bool) -> Option<EntityId> {
    let gets_on = status.leader.is_some() || status.hears_majority();
    let is_member =
        |node: &EntityId| status.members.is_empty() || status.members.iter().any(|it| it.node == *node);
    // Nobody appends before all first voters vote.
    let is_awaited =
        |node: &EntityId| status.members.iter().any(|it| it.node == *node && it.is_to_vote && !it.votes);
    status
        .strangers
        .iter()
        .copied()
        .find(|node| !gets_on && is_member(node) || !has_records && is_awaited(node))
}

fn refused(name: &str, why: String) -> LogError {
    LogError::Open { folder: format!("the mesh as `{name}`"), why }
}

fn unrestored(mesh: &Mesh) -> MutexGuard<'_, BTreeSet<String>> {
    mesh.inner.unrestored.lock().unwrap_or_else(PoisonError::into_inner)
}

fn check_count(count: usize) -> Result<(), LogError> {
    if (1..=MAX_VOTERS).contains(&count) {
        return Ok(());
    }
    Err(LogError::Members(format!("a log has 1 to {MAX_VOTERS} voters, not {count}")))
}

fn check_voters(nodes: &[EntityId]) -> Result<(), LogError> {
    let mut seen = BTreeSet::new();
    match nodes.iter().find(|node| !seen.insert(**node)) {
        Some(node) => Err(LogError::Members(format!("{node} is named twice"))),
        None => check_count(nodes.len()),
    }
}

async fn pause(mesh: &Mesh, time: Duration) {
    let runtime = &*mesh.inner.runtime;
    rt::sleep_until(runtime, runtime.now() + time).await;
}

/// For as long as a log is open: tells the mesh so, and keeps this node connected to the voters and to all who say the same. `named` are
/// those who are to found it, and nobody waits with that for the `dead`.
async fn tend(
    mesh: Mesh,
    name: String,
    named: Vec<EntityId>,
    dead: Vec<EntityId>,
    is_learner: bool,
    group: Group,
) {
    let node = &*mesh.inner;
    let (query, number) = (offers::replicas(&name), node.hub.number());
    let connect = async {
        let mut changes = mesh.watch_offer(&node.replicas, &name);
        let mut ties = BTreeMap::new();
        let (mut news, mut has_copy, mut led) = (Some(News::of(node)), None, None);
        let (mut strangers, mut is_outnumbered, mut lacks_tag) = (BTreeSet::new(), false, false);
        // Named voters are each other's witnesses.
        let mut witnessed =
            named.is_empty().then(|| Box::pin(founding::witnessed(&mesh, &name, &dead, !is_learner)));
        // Of whom the witnesses have told, and whose tags have not come.
        let mut rivals = BTreeSet::new();
        let (mut holders, mut absent) = (founding::Holders::default(), absent::Absent::default());
        if !dead.is_empty() && group.status().log.is_none() {
            tracing::warn!(log = %name, ?dead, "a replicated log may be founded without these nodes, and without the records that they have");
        }
        loop {
            let status = group.status();
            if status.log.is_some() {
                (witnessed, rivals) = (None, BTreeSet::new());
            }
            rivals.retain(|id| founding::is_untold(&mesh, &name, &dead, *id));
            let had_copy = has_copy.replace(status.log.is_some());
            _ = match (had_copy, status.log) {
                (None, None) if is_learner => node.replicas.mark(&name, number, 0),
                (None, None) => node.replicas.change(&name, number, true),
                (None | Some(false), Some(_)) => node.replicas.mark(&name, number, 1),
                _ => true,
            };
            if had_copy != has_copy || lacks_tag && status.log.is_none() {
                let has_warned =
                    std::mem::replace(&mut lacks_tag, !node.hidden && node.replicas.lacks_room(&name).await);
                if lacks_tag && !has_warned {
                    tracing::warn!(log = %name, "this node has no tag left for a replicated log, so it founds that only with named voters: name them on all nodes, or have it offer less");
                }
            }
            if let Some(leader) = status.leader.filter(|leader| led.replace(*leader) != Some(*leader)) {
                node.hub.tell(&Notice::Leader(name.clone(), leader, status.term));
            }
            for other in status.strangers.iter().copied().filter(|other| strangers.insert(*other)) {
                tracing::error!(log = %name, node = %other, "another log has the same name, and they never mix: remove the copies of one");
                node.hub.tell(&Notice::TwoLogs(name.clone(), other));
            }
            if !std::mem::replace(&mut is_outnumbered, status.is_outnumbered) && is_outnumbered {
                tracing::warn!(log = %name, "this copy serves no events while another history of its log has as many voters, or more");
            }
            let mut shown: BTreeSet<EntityId> =
                mesh.find_nodes(&query).iter().map(|found| found.id).collect();
            let (mut blank, mut asked) = (BTreeSet::new(), rivals.clone());
            if status.log.is_none() {
                let is_blank = |id: &EntityId| mesh.is_marked(*id, &node.replicas, &name) == Some(false);
                blank.extend(shown.difference(&rivals).copied().filter(is_blank));
                // Who is away may have founded the log since, but not without those who are named.
                let away = founding::away(&mesh, &name).into_iter().filter(|id| !dead.contains(id));
                shown.extend(away.filter(|id| named.is_empty() || !is_blank(id)));
                asked.extend(founding::closed(&mesh, &name, &dead));
                shown.extend(&asked);
                asked.extend(holders.complete(&mesh, &name, &dead, &mut shown));
            }
            let voters = status.members.iter().filter(|member| member.votes || member.is_to_vote);
            let mut wanted = shown.clone();
            wanted.extend(voters.map(|member| member.node));
            // The list of a copy that was away may have none of those who lead by now.
            wanted.extend(named.iter().filter(|_| !status.is_current));
            wanted.remove(&mesh.id());
            ties.retain(|id: &EntityId, _| wanted.contains(id));
            for id in &wanted {
                ties.entry(*id).or_insert_with(|| mesh.tie(*id));
            }
            // A leader comes to its voters, and to those whose tags it sees.
            let is_sought = node.hears.is_some() && status.voters().any(|voter| voter == mesh.id());
            let seeks = status.log.is_none() || !status.is_current && !is_sought;
            // Tags can be held back. A neighbour that has opened the name says so itself, and the others refuse the lane.
            if seeks && (status.log.is_some() || named.is_empty()) {
                let may_have_it =
                    |id: &EntityId| status.log.is_none() || node.known.read(|known| known.node(id).is_none());
                wanted
                    .extend(node.hub.peers().iter().map(|peer| peer.entity).filter(may_have_it).take(ASKED));
            }
            group.want(wanted);
            if news.is_none() && witnessed.is_none() {
                shown.retain(|id| rivals.contains(id) || !founding::only_reads(&mesh, &name, *id));
                // Only its tag keeps others from founding a second log while this node is away.
                group.show(shown, blank, lacks_tag && named.is_empty());
            }
            let look = absent.look(node.runtime.now(), &name, &status);
            let time = async {
                match (&mut news, &mut witnessed) {
                    (Some(fresh), _) if status.members.is_empty() => {
                        if !fresh.wait(node, Instant::FAR).await {
                            news = None;
                        }
                    }
                    (_, Some(asking)) => {
                        rivals = asking.as_mut().await;
                        witnessed = None;
                    }
                    // No tag tells that a rival has closed the log, and a node looks for a closed copy only when it is asked.
                    _ if !asked.is_empty() => {
                        pause(&mesh, AGAIN).await;
                        let checked = founding::check(&mesh, &name, asked).await;
                        rivals.retain(|id| checked.open.contains(id) || checked.silent.contains(id));
                        holders.hear(&mesh, &checked, &rivals);
                        rivals.extend(checked.holding);
                    }
                    // Nothing tells it of a new peer.
                    _ if seeks => pause(&mesh, AGAIN).await,
                    _ => match look {
                        Some(at) => rt::sleep_until(&*node.runtime, at).await,
                        None => pending().await,
                    },
                }
            };
            let change = rt::first(changes.next(), group.until(|now| !is_like(now, &status)));
            if let Ok(Ok(None) | Err(Err(_))) = rt::first(change, time).await {
                return;
            }
        }
    };
    // Each future around it would hold it twice.
    _ = rt::first(group.closed(), Box::pin(connect)).await;
    // The status of a copy that has failed names no log.
    if group.status().log.is_some() || group.end() > 0 {
        node.replicas.close(&name, number);
    } else {
        node.replicas.change(&name, number, false);
    }
}

/// The log of this name, if it is open here.
pub(crate) fn open_copy(mesh: &Mesh, name: &str) -> Option<ReplicatedLog> {
    let logs = mesh.inner.logs.lock().unwrap_or_else(PoisonError::into_inner).clone();
    logs.iter().filter(|weak| weak.name() == name).find_map(|weak| {
        Some(ReplicatedLog { log: weak.upgrade()?, group: Group::clone(weak), mesh: mesh.clone() })
    })
}

/// Whether nothing differs but how far the records go.
fn is_like(one: &Status, other: &Status) -> bool {
    let members = |status: &Status| -> Vec<_> {
        status
            .members
            .iter()
            .map(|it| (it.node, it.votes, it.has_lost_vote, it.is_to_vote, it.is_heard))
            .collect()
    };
    let rest = |status: &Status| (status.leader, status.term, status.is_current, status.stall());
    let policy = |status: &Status| (status.log, status.preferred, status.is_placed);
    policy(one) == policy(other)
        && rest(one) == rest(other)
        && (&one.strangers, one.is_outnumbered) == (&other.strangers, other.is_outnumbered)
        && one.full == other.full
        && members(one) == members(other)
}

/// A log that several nodes keep. It is a [`Log`], and whatever works on one works on this: receipts, tails, typed records, folds. All
/// clones are the same one; it keeps the node running.
///
/// Every member may append. A receipt says that the record is on the disks of a majority of the voters and on this node's; it waits while
/// there is no majority. Each record gets into the log exactly once, and those of one node in order, whoever leads meanwhile. Positions rise
/// and are the same on all members, but some are left out: the log has records of its own there.
#[derive(Clone, Debug)]
pub struct ReplicatedLog {
    log: Log,
    group: Group,
    mesh: Mesh,
}

impl Deref for ReplicatedLog {
    type Target = Log;

    fn deref(&self) -> &Log {
        &self.log
    }
}

impl ReplicatedLog {
    /// See [`ReplicatedLogBuilder::on_trial`].
    pub(crate) fn end_trial(&self) {
        self.group.end_trial();
    }

    /// Waits until this node is a member, and has reached a leader; or there will be none before a fold is opened.
    async fn led(&self) -> Result<(), LogError> {
        let mut was_jammed = false;
        loop {
            if let Ok(status) =
                rt::first(self.group.until(|status| status.is_current), pause(&self.mesh, LONG)).await
            {
                return status.map(drop);
            }
            let status = self.status();
            // It has had the time to hear of all that is known to be committed. Nobody may know that of its last records.
            if status.is_jammed && (was_jammed || self.group.has_all_it_showed()) {
                tracing::warn!(log = %self.group.name(), full = ?status.full, "a replicated log stands until full disks have room: open its folds, so that they can be trimmed");
                return Ok(());
            }
            was_jammed = status.is_jammed;
            if let Some(node) = in_the_way(&status, self.last() > 0) {
                return Err(LogError::Another { node });
            }
            let (heard, voters) = (status.votes_heard(), status.voters().count());
            let (name, mute, nodes) = (self.group.name(), &status.awaited, &status.dissenters);
            let lost = status.members.iter().filter(|it| it.has_lost_vote).count();
            let hears_all = status.members.iter().all(|it| it.is_heard || !it.votes);
            if voters > 1 && status.leader.is_none() && hears_all && 2 * lost >= voters {
                tracing::warn!(log = %name, lost, voters, "too many voters of a replicated log have lost their copies to elect a leader: if `net log status` finds none elsewhere, `recover` it on the node that has most");
            } else if !nodes.is_empty() {
                tracing::warn!(log = %name, ?nodes, "a replicated log is not founded while nodes wait for one that exists, or for other voters: bring a copy back, or close the log there");
            } else if mute.is_empty() {
                tracing::warn!(log = %name, heard, voters, "a replicated log waits for more nodes to open it");
            } else {
                tracing::warn!(log = %name, ?mute, "a replicated log waits for nodes that may have a copy: see that this node may `host` the name, and open it there; or name them in `without` if they are gone for good, or their copies are of no use");
            }
        }
    }

    /// Waits until this node has every record that was confirmed to anybody before this call; the position of the last one. A state
    /// [through](crate::fold::Folded::through) it is linearizable, while [`Log::last`] and readers may be a moment behind, or cut off.
    ///
    /// It writes nothing, and takes a round trip to the leader and one from there to a majority; twice that if others are asking. It waits
    /// while there is no majority, and for the outcome of what was appended here since the log was opened. A record that is
    /// [in doubt](LogError::Unsure) may still come after it: see [`Self::barrier`]. Dropping the future has no effect.
    pub async fn latest(&self) -> Result<u64, LogError> {
        if net_proto::planted!(LatestLocal) {
            return Ok(self.last());
        }
        self.group.latest().await
    }

    /// As [`Self::latest`], but by a record that no reader sees; one for all who ask at a time. So `Ok` also proves that the log can be written, and
    /// settles all that this node has ever appended: what was [in doubt](LogError::Unsure), or under way when its program ended, is in the log up to
    /// this position or never will be. What was appended through another member may still come.
    ///
    /// It takes as long as a record does, and some hundred bytes of [`keep`](ReplicatedLogBuilder::keep). If the future is dropped, that record may still be written.
    pub async fn barrier(&self) -> Result<u64, LogError> {
        self.group.barrier().await
    }

    /// A new name for one [`Self::append_once`]. Take it shortly before: the records that come in between may have to be read.
    pub fn append_name(&self) -> AppendName {
        self.log.inner().append_name()
    }

    /// As [`Log::append_all`], unless the log has the records of this name; the position of the last one. So after any error, and after a
    /// restart, it can be called again with the same name and records, on any member or [from elsewhere](RemoteLog::append_once): they get
    /// into the log once. Calls that are under way together have no order. One waits for the outcome of an earlier call with its name on this member.
    ///
    /// It fails with [`LogError::Unsure`], and appends nothing, if it would have to look through records that this copy has removed. If the future is
    /// dropped, the records may still be appended.
    pub async fn append_once<R: AsRef<[u8]>>(
        &self,
        name: AppendName,
        records: &[R],
    ) -> Result<u64, LogError> {
        are_no_events(records)?;
        self.log.inner().append_once(name, records).await
    }

    /// Who leads, who keeps the log, and how far they are, as this node knows it now.
    pub fn status(&self) -> Status {
        self.group.status()
    }

    /// The same as a member knows it, which may be this one. `None`: it cannot be asked.
    pub(crate) async fn status_at(&self, member: EntityId) -> Option<Status> {
        if member == self.mesh.id() {
            return Some(self.status());
        }
        let log = self.mesh.connect(member).await.ok()?.log(&self.group.name());
        log.status().await.ok()
    }

    /// The records that this copy has given up without having seen them committed, as when it led on the losing side of a partition and their
    /// writer is gone; the oldest first, and all with the position 0. They are the newest 4 MiB of those that [`Status::aside`] counts, in at most
    /// 1,024 batches, and are **only in memory**. One may still be in the log: behind records that this copy has missed, or as its writer comes back.
    pub fn aside(&self) -> Vec<Record> {
        let mut all = Vec::new();
        for run in self.group.aside() {
            all.extend(run.events().map(|event| Record {
                position: 0,
                time: Duration::from_nanos(event.stamp),
                value: run.share(event.body),
            }));
        }
        all
    }

    /// Waits until the leader or a member is other than in `since`; more records do not count. Fails once the log is closed. Dropping the
    /// future loses nothing.
    pub async fn changed(&self, since: &Status) -> Result<Status, LogError> {
        self.group.until(|now| !is_like(now, since)).await
    }

    /// Waits until the status is so, also where [`Self::changed`] would not wake: disks hang and go on too often for that.
    pub(crate) async fn until(&self, is: impl Fn(&Status) -> bool) -> Result<Status, LogError> {
        self.group.until(is).await
    }

    /// From now on these 1 to 7 nodes are to vote, and no others. Each gets the records up to now before it does, so it has to have the log
    /// open, and to note which folds there are; a majority of the present voters has to [say that](Status::undeclared) first. Those who voted before go on as members without a vote. The log can be used meanwhile. From then on it
    /// does not choose its voters itself.
    ///
    /// `Ok`: exactly these vote, and that is committed. It waits for each one that has no vote yet or has lost its copy, and for a majority of them all; one that
    /// votes already may be away, as [`Self::status`] shows. A later call takes this one's
    /// place if this node has heard that the leader has begun to carry this one out; else they have no order, so drop this one first. It fails, too, if the leader is replaced before it has passed the change on; and it may if this node has missed an earlier change.
    /// If the future is dropped, the change may go on, but it undoes no later one. Like [`Self::elect`] and [`Self::prefer`], it waits while other
    /// members give orders more often than once in this one's round trip to the leader.
    ///
    /// It then waits until each member that this node hears [has said](Status::undeclared) which folds it has; and in a log with folds, until
    /// it hears a majority of these voters that is not [without a snapshot](Status::without_snapshot).
    /// After a minute it fails, though they vote. A snapshot counts until its copy notices that it is damaged or gone. It fails as well while
    /// [only a member without a vote](Status::sole_archives) has old records which a voter was to keep. In a log that has trimmed, or at a
    /// member without a vote, it waits up to 3 s to hear that from those that are away.
    pub async fn members(&self, voters: impl IntoIterator<Item = EntityId>) -> Result<(), LogError> {
        let voters: Vec<EntityId> = voters.into_iter().collect();
        check_voters(&voters)?;
        let is_aim = |status: &Status| {
            !status.is_placed
                && status.members.iter().filter(|it| it.is_to_vote).map(|it| &it.node).eq(&voters)
        };
        // That it seems so already proves nothing: this copy may lag, or its leader have been replaced.
        if is_aim(&self.status()) {
            self.barrier().await?;
        }
        let mut call = self.group.wishing(Wish::Voters(voters.clone()))?;
        // Also if it is so already: that rules out the wishes that were given up.
        call.say();
        self.until_granted(&call, is_aim).await?;
        let is_done =
            |status: &Status| status.members.iter().all(|it| it.votes == it.is_to_vote && !it.has_lost_vote);
        loop {
            let status = self.agreed(|status| is_done(status) || !is_aim(status)).await?;
            if !is_aim(&status) {
                let why = "they were changed again meanwhile, or the leader was: look at the status, and call again";
                return Err(LogError::Members(why.into()));
            }
            if call.granted(|_| true).await?.is_some() {
                self.until_fetched(&status).await?;
                return self.check_archives().await;
            }
            // It was so without this wish, or the answer is lost. Said again, that could undo a later one which this copy has not seen yet.
            call = self.group.wishing(Wish::Voters(Vec::new()))?;
            self.until_granted(&call, |_| false).await?;
        }
    }

    /// Waits until a majority of the voters in this status is known to have each fold. One that is not heard may lack any, and a member that
    /// has not said what it holds may have any.
    async fn until_fetched(&self, before: &Status) -> Result<(), LogError> {
        let knows_all = |now: &Status| now.undeclared.is_empty() || net_proto::planted!(FolderUnread);
        let is_enough = |now: &Status| {
            let has_folds = now.may_have_folds || !now.folds.is_empty();
            let is_whole = |it: &&MemberStatus| {
                it.is_heard && !it.has_lost_vote && !now.without_snapshot.contains(&it.node)
            };
            let whole = now.members.iter().filter(is_whole);
            let count = whole.filter(|it| before.voters().any(|node| node == it.node)).count();
            knows_all(now) && (!has_folds || 2 * count > before.voters().count())
                || net_proto::planted!(SnapshotUnawaited)
        };
        if let Ok(status) = rt::first(self.group.until(is_enough), pause(&self.mesh, FETCH)).await {
            return status.map(drop);
        }
        Err(LogError::Members(match self.status().undeclared.first() {
            Some(node) => format!(
                "these vote now, but {node} has not read its folder `snapshots`, and may have a state that they lack: mend that and call again, or stop it if the log has none"
            ),
            None => "these vote now, but half of them or more may lack a snapshot: keep the other members until your states have opened on them, or forget folds that are over".into(),
        }))
    }

    /// Fails if the voters lack records that would go with a former one.
    async fn check_archives(&self) -> Result<(), LogError> {
        // One that is not heard may be just connecting. None has more than a copy that lacks nothing, but without a vote it may be this one
        // that has most.
        let (me, lacks_any) = (self.mesh.id(), self.group.lacking() > 0);
        let knows = |now: &Status| {
            let votes = now.voters().any(|voter| voter == me);
            now.members.iter().all(|it| it.is_heard || !lacks_any && (votes || !it.votes))
        };
        let has_none = self.group.until(|now| now.sole_archives.is_empty() && knows(now));
        _ = rt::first(has_none, pause(&self.mesh, NEWS)).await;
        match self.status().sole_archives.first() {
            Some(node) if !net_proto::planted!(ArchiveUnmissed) => Err(LogError::Members(format!(
                "these vote now, but none of them keeps all old records of {node}: give that a vote again, keep it as a `learner`, or export them before you remove it"
            ))),
            _ => Ok(()),
        }
    }

    /// Hands the lead to this voter, as before the leader's machine is taken away. Records wait until it has caught up, and none fails.
    /// It keeps the lead until it fails, or this or [`Self::prefer`] is called again.
    ///
    /// `Ok`: it has led at some moment of this call. That waits while there is no majority, that node cannot be reached, or it does not lead and its disk is full or hangs. If the
    /// future is dropped, the lead may still move.
    pub async fn elect(&self, node: EntityId) -> Result<(), LogError> {
        let is_unable = |status: &Status| status.voters().all(|voter| voter != node);
        loop {
            let call = self.group.wishing(Wish::Leader(node))?;
            match self.until_granted(&call, is_unable).await? {
                Some(term) => {
                    return self.until(|now| now.term >= term && now.leader.is_some()).await.map(drop);
                }
                // A copy that catches up passes through old lists.
                None if is_unable(&self.agreed(|_| true).await?) => {
                    return Err(LogError::Members(format!("{node} does not vote, so it cannot lead")));
                }
                None => {}
            }
        }
    }

    /// From now on this voter leads whenever it can; with `None` the one that is nearest to a majority does, as at first. All members go by it,
    /// also after restarts, until that node is to lose its vote: by [`Self::members`], or as it steps aside.
    ///
    /// `Ok`: that is committed, and the lead moves within seconds; after up to three minutes if that node was preferred already, and the leader has
    /// handed over again and again. [`Self::elect`] does not wait for that. This call waits while there is no majority; and, though it takes effect, while this node lags, as when its disk is full or hangs.
    /// If the future is dropped, it may still come about. Calls that are under way together have no order.
    pub async fn prefer(&self, node: impl Into<Option<EntityId>>) -> Result<(), LogError> {
        let node = node.into();
        let unable = |status: &Status| {
            node.filter(|node| !status.members.iter().any(|it| it.node == *node && it.is_to_vote))
        };
        loop {
            let call = self.group.wishing(Wish::Prefer(node))?;
            match self.until_granted(&call, |now| unable(now).is_some()).await? {
                // So that its own status shows it.
                Some(_) => return self.latest().await.map(drop),
                None => {
                    if let Some(node) = unable(&self.agreed(|_| true).await?) {
                        return Err(LogError::Members(format!(
                            "{node} does not vote, or is to lose its vote, so it cannot be preferred"
                        )));
                    }
                }
            }
        }
    }

    /// A status of which this holds, once its list of members is committed. That is the newest list, which another leader may take back,
    /// and write again: only a later record of the same leader proves it.
    async fn agreed(&self, is: impl Fn(&Status) -> bool) -> Result<Status, LogError> {
        let barrier =
            || async { if net_proto::planted!(ChangedEarly) { Ok(0) } else { self.barrier().await } };
        // The list of a copy that lags may have been replaced long ago.
        barrier().await?;
        loop {
            let status = self.group.until(|status| status.is_current && is(status)).await?;
            barrier().await?;
            if self.status().term == status.term {
                return Ok(status);
            }
        }
    }

    /// Says a wish until a leader has granted it, and returns that term; `None` if the status is so first. That a status shows it done proves nothing: this copy may lag.
    async fn until_granted(
        &self,
        call: &Wishing<'_>,
        is: impl Fn(&Status) -> bool,
    ) -> Result<Option<u64>, LogError> {
        // Of two wishes that cross, one is refused. So no two nodes keep in step, nor one with a program that gives orders on a tick.
        let mut jitter = self.mesh.id().0.into_iter().cycle();
        loop {
            if !is(&self.status()) {
                call.say();
            }
            let time = AGAIN / 2 + AGAIN * jitter.next().map_or(0, u32::from) / 256;
            if let Ok(grant) = rt::first(call.granted(&is), pause(&self.mesh, time)).await {
                return grant;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_log_is_not_in_the_way_of_one_that_has_a_leader() {
        let [leader, stranger] = [1, 2].map(|n| EntityId([n; 32]));
        let mut status = Status::default();
        assert_eq!(in_the_way(&status, false), None);
        status.strangers.push(stranger);
        assert_eq!(in_the_way(&status, false), Some(stranger));
        status.leader = Some(leader);
        assert_eq!(in_the_way(&status, false), None);
    }
}
