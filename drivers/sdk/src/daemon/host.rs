//! A node that takes daemons of a kind from others.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, future, stream};
use net_proto::handover::{DaemonId, Failure, Standing};
use net_proto::placement::{DAEMONS, Room};

use super::hosted::Slow;
use super::kind::{Arrival, Guests, Kind, Rule};
use super::plan::{Past, Plan, Serve, Start};
use super::shared::Mail;
use super::survey::{Word, survey};
use super::{Daemon, DaemonError, Hosted, Result, recruit, seat, service, standby, titles};
use crate::{Mesh, rt};

/// Daemons of a kind that a node takes, unless it says otherwise.
const ROOM: u32 = 1024;
/// Bytes that it spends on the past daemons of one creator, likewise.
const REMEMBERS: u64 = 1 << 30;
/// Arrivals that wait to be told.
const UNTOLD: usize = 1024;
/// Longest name of a kind, in bytes.
const MAX_KIND: usize = 32;
/// Daemons that a host which leaves moves at a time,
const LEAVING: usize = 16;
/// and how often it looks whether a move is over that another one has begun.
const LOOKS: Duration = Duration::from_millis(10);
/// For so long behind its commit a move counts as one of those: its target may have died.
const AWAITED: Duration = Duration::from_secs(2);

/// Has a message for each move under way.
type Turns = (Sender<()>, Receiver<()>);

impl Mesh {
    /// Lets other nodes move daemons of this kind here, and spawn them here. Those with a [standby](super::Spawning::standby) may
    /// recruit this node as a member. Await it.
    pub fn hosts<D: Daemon>(&self) -> Hosting {
        let (mesh, all) = (self.clone(), [(DAEMONS.into(), ROOM)].into());
        Hosting {
            mesh,
            kind: D::kind(),
            version: D::VERSION,
            all,
            rule: None,
            remembers: REMEMBERS,
            lent: Vec::new(),
            start: seat::start::<D>,
            serve: standby::serve::<D>,
        }
    }
}

/// A kind of daemons that a node is about to host, from [`Mesh::hosts`].
///
/// `Ok`: the mesh is being told, and durable daemons of this kind that had come here run again. One that cannot is left alone, and the log
/// tells why. Dropping the future hosts nothing.
///
/// # Errors
///
/// [`DaemonError::Settings`] if the node hosts this kind already, or cannot announce it; [`DaemonError::Log`].
#[must_use = "nothing happens before it is awaited"]
pub struct Hosting {
    mesh: Mesh,
    kind: &'static str,
    version: u8,
    all: BTreeMap<String, u32>,
    rule: Option<Rule>,
    remembers: u64,
    lent: Vec<String>,
    start: Start,
    serve: Serve,
}

impl fmt::Debug for Hosting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosting").field("kind", &self.kind).finish_non_exhaustive()
    }
}

impl Hosting {
    /// It takes so many of them; 1,024 without this. Those that it spawns itself do not count.
    pub fn room(self, daemons: u32) -> Self {
        self.offers(DAEMONS, daemons)
    }

    /// It has so much of something for them, such as `memory_mb`. Each takes of it what it [needs](super::Spawning::needs); Net measures
    /// nothing.
    pub fn offers(mut self, what: impl Into<String>, amount: u32) -> Self {
        self.all.insert(what.into(), amount);
        self
    }

    /// A node remembers each durable daemon that it has had, and keeps the images of those that were stopped there. It takes no new one of a
    /// creator whose past ones cost so many bytes, 1 GiB without this, and none at all at four times as much. What it holds in memory, too, counts
    /// 64-fold: some tens of KiB for each daemon.
    pub fn remembers(mut self, bytes: u64) -> Self {
        self.remembers = bytes;
        self
    }

    /// Daemons of others may read this name, or the names of this pattern, also where a publisher [guards](Mesh::guard) it by itself and lets
    /// this node in. Without this they are refused there: the publisher does not know for whom they read, and this node does not know its guard.
    /// So whoever may bring a daemon gets these events: say who that is with a [rule](Self::rule). Call it again for other names.
    ///
    /// Before anything is lent to a daemon that goes on here, as after a restart, the rule is asked again. If it refuses, the daemon runs without.
    pub fn lends(mut self, names: impl Into<String>) -> Self {
        self.lent.push(names.into());
        self
    }

    /// It takes only those of which this says `Ok`; who brings another one hears the text. It must answer at once.
    ///
    /// Without a rule it takes daemons from each node that may itself host, read and publish what the daemon does, by the guards that this node
    /// knows. With or without one, a daemon is [halted](super::Halt) while its patron, the node that said its terms, may not.
    pub fn rule(mut self, rule: impl Fn(&Arrival<'_>) -> Result<(), String> + Send + Sync + 'static) -> Self {
        self.rule = Some(Box::new(rule));
        self
    }

    async fn begin(self) -> Result<Host> {
        let Self { mesh, kind: name, version, all, rule, remembers, lent, start, serve } = self;
        let wrong = |why: String| DaemonError::Settings(format!("cannot host the kind `{name}`: {why}"));
        let (store, part) = (mesh.inner.hosts.store().await?, format!("host {name}"));
        let life = rt::rng().first_chunk().copied().map_or(0, u32::from_le_bytes);
        let room = Room::new(name, version, store.is_some(), all).at(&mesh.inner.zone, life);
        if !(1..=MAX_KIND).contains(&name.len()) {
            return Err(wrong(format!("write `Daemon::kind`, with 1 to {MAX_KIND} bytes")));
        }
        let said = mesh.inner.known.read(|known| known.index.check(part.as_bytes(), &room.tags()));
        said.map_err(|why| wrong(why.to_string()))?;
        let (arrives, arrivals) = async_channel::bounded(UNTOLD);
        let guests = Mutex::new(Guests {
            room,
            seats: BTreeMap::new(),
            recruits: BTreeMap::new(),
            is_announced: false,
            is_closed: false,
        });
        let kind = Arc::new(Kind {
            mesh: mesh.clone(),
            name,
            part,
            rule,
            remembers,
            lent,
            start,
            serve,
            guests,
            arrives,
            coming: Arc::new(()),
        });
        let mut due = store.as_ref().map_or_else(Vec::new, |store| store.titles(|it| it.terms.kind == name));
        due.retain(|title| match title.standing {
            Standing::Here => title.chain.deed().epoch > 1,
            Standing::Stopped => false,
            Standing::Given => true,
            Standing::Gone => store.as_ref().is_some_and(|store| store.lingers(title)),
        });
        // Of two with one name that one gets it which needs it more.
        due.sort_by_key(|title| title.standing);
        // Before anybody else can take their room.
        for title in due.iter().filter(|title| title.standing.owns()) {
            kind.guests().room.keep(title.chain.id(), &title.terms);
        }
        if !mesh.inner.daemons.add_kind(name, Arc::downgrade(&kind)) {
            return Err(wrong("this node does so already".into()));
        }
        let mut seats = Vec::new();
        for title in &due {
            let chain = &title.chain;
            let claimed = mesh.inner.daemons.claim(chain.name(), Some(chain.id())).await;
            let stored = store.as_ref().and_then(|store| store.title(&chain.id()));
            // It was ending, and its name was waited for.
            if stored.as_ref().is_some_and(|title| title.standing == Standing::Stopped) {
                kind.give_back(&chain.id());
                continue;
            }
            let seat = match claimed {
                Ok(claim) => stored.map(|title| {
                    // An earlier seat that was still ending has given the room back.
                    if title.standing.owns() {
                        kind.guests().room.keep(chain.id(), &title.terms);
                    }
                    let (past, store) = (Past::Known, store.clone());
                    start(&mesh, claim, Plan { title, past, store, is_passing: false, is_said: false })
                }),
                Err(other) => other.filter(|other| other.id() == chain.id()),
            };
            // One that has left gives its name up.
            if seat.is_none() && title.standing == Standing::Gone {
                continue;
            }
            kind.guests().seats.extend(seat.clone().map(|seat| (chain.id(), seat)));
            seats.push((chain, seat));
        }
        if let Some(store) = &store {
            recruit::resume(&kind, store).await;
        }
        service::begin(&mesh).await?;
        for (chain, seat) in seats {
            let begun = match seat {
                Some(seat) => seat.begun().await.map(|()| seat.is_here()),
                None => Err(DaemonError::InUse { name: chain.name().into() }),
            };
            match begun {
                Ok(true) => kind.has_arrived(chain.id()),
                Ok(false) => {}
                Err(why) => {
                    tracing::error!(daemon = %chain.name(), %why, "a daemon of this node does not go on");
                    kind.give_back(&chain.id());
                    kind.dismiss(&chain.id());
                    mesh.inner.daemons.note_failure(chain.id(), chain.name(), Some(why));
                }
            }
        }
        kind.change(|guests| guests.is_announced = true);
        Ok(Host { kind, arrivals })
    }
}

impl IntoFuture for Hosting {
    type Output = Result<Host>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<Host>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(rt::enter(self.mesh.rt(), self.begin()))
    }
}

/// A kind of daemons that this node hosts, from [`Mesh::hosts`]. It keeps those running that came here, and the node. When it is dropped no
/// more come, and those without another handle end; durable ones go on when the kind is hosted again.
#[must_use = "the kind is hosted no longer when this is dropped"]
pub struct Host {
    kind: Arc<Kind>,
    arrivals: Receiver<DaemonId>,
}

impl Drop for Host {
    /// Others may have its kind for a moment longer.
    fn drop(&mut self) {
        self.kind.withdraw();
        self.kind.mesh.inner.daemons.remove_kind(&self.kind);
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("daemons", &self.daemons()).finish_non_exhaustive()
    }
}

impl Host {
    /// Those that came here, and run here now.
    pub fn daemons(&self) -> Vec<Hosted> {
        let seats: Vec<_> = self.kind.guests().seats.values().cloned().collect();
        seats.into_iter().filter(Hosted::is_here).collect()
    }

    /// Waits for the next daemon that has arrived, or runs again, and is still here. Up to 1,024 wait for this; all are in [`Self::daemons`].
    /// Dropping the future takes nothing.
    pub async fn arrival(&self) -> Hosted {
        loop {
            // Its kind has the other end.
            let Ok(id) = self.arrivals.recv().await else { return std::future::pending().await };
            let seat = self.kind.guests().seats.get(&id).cloned();
            if let Some(seat) = seat.filter(Hosted::is_here) {
                return seat;
            }
        }
    }

    /// Hosts the kind no longer, and [moves away](Hosted::move_away) all daemons of it that run here or are on their way here, also those that
    /// this node has spawned. `Ok`: they run elsewhere, and subscribers had 10 s to get what they said here. Their handles are of no more use.
    /// One that is just being spawned [for another node](super::Spawning::spawn_on) is left to that call.
    /// Of those with a [standby](super::Spawning::standby) this node hands over the lead, if it has that, gives its vote to a spare or to a
    /// host that it recruits, and is a member no longer. If none takes the vote within 10 s it leaves all the same, unless the other voters that it
    /// hears are no majority without those that began to leave before it, or it has run the daemon last and none has taken over.
    /// A voter that is still joining, as after a restart, has 10 s to find a majority, and stays without one. A `spawn` that waits without a vote ends.
    /// While the daemon is stopped a member always leaves: a
    /// vote that no host takes stays in its directory, and the next `spawn` may need it. A recruit that has dropped out, as for want of a
    /// right, cannot pass its vote on, nor can a member that was [stopped](super::Standby::stop) or has ended: this fails with
    /// [`DaemonError::NotFound`] unless the daemon runs without it.
    ///
    /// A [halted](super::Halt) daemon cannot move. A durable one ends here, with a warning in the log, and goes on when the kind is hosted again.
    /// If something would be lost by that, as it is volatile or has not dealt with all that it was told, it stays, and this fails with
    /// [`DaemonError::Halted`]. To give that up, [stop](Hosted::stop) it; its [image](Hosted::image) can be kept.
    ///
    /// Nor can a durable one move that has ended by itself, or has not gone on when it was spawned or the kind was hosted: this fails as that did, until it is
    /// spawned again or forced. For one that has come here and has ended without a stop, as for a `spawn` that was dropped, it fails with
    /// [`DaemonError::Ended`].
    ///
    /// If the other end of a move has died, this waits [as that does](super::Moving), or 60 s for a daemon that
    /// was coming. The others go meanwhile. While a move is [lost](Failure::Lost) this fails so, whoever began it.
    ///
    /// # Errors
    ///
    /// The first one of a daemon that stays, after all were tried. Then, and if the future is dropped, this host keeps the daemons and the
    /// votes that are still here, and takes no others: call this again, or drop it. Until then the kind cannot be hosted anew.
    /// [`DaemonError::Ended`] if the node shuts down before that.
    pub async fn leave(&self) -> Result<()> {
        let (mesh, kind) = (&self.kind.mesh, self.kind.name);
        // First, or one could come between the list and that.
        self.kind.close();
        let mut seats = mesh.inner.daemons.all();
        seats.retain(|seat| seat.handle.shared.title().terms.kind == kind);
        // Who spawns one for another node sees to it. If that fails, it is to start nowhere.
        seats.retain(|seat| !seat.handle.shared.state().is_passing);
        let both = future::join(self.give_up_votes(false), self.send_all_off(seats));
        let (handed, left) = rt::enter(mesh.rt(), Box::pin(both)).await;
        handed.and(left)?;
        rt::enter(mesh.rt(), Box::pin(self.check_failed())).await?;
        rt::enter(mesh.rt(), Box::pin(self.check_closed_logs())).await?;
        // This node may have been saying yes to another one.
        rt::enter(mesh.rt(), Box::pin(self.give_up_votes(true))).await?;
        // Daemons and members may only have ended with the node.
        if mesh.inner.daemons.is_closed() {
            return Err(DaemonError::Ended);
        }
        self.kind.guests().recruits.clear();
        self.kind.withdraw();
        mesh.inner.daemons.remove_kind(&self.kind);
        Ok(())
    }

    /// Moves these daemons away, and waits for their subscribers. `Err`: the first, after all were tried.
    async fn send_all_off(&self, mut seats: Vec<Hosted>) -> Result<()> {
        let (roster, turns) = (&self.kind.mesh.inner.daemons, async_channel::bounded(LEAVING));
        let slow = Slow::default();
        let mut meant: BTreeSet<_> = seats.iter().map(Hosted::id).collect();
        // One that is ending for new settings is not listed.
        meant.extend(self.kind.guests().seats.keys().copied());
        loop {
            let left = FuturesUnordered::from_iter(seats.iter().map(|seat| send_off(seat, &turns, &slow)));
            let left = left.collect::<Vec<_>>().await;
            // A call that was dropped may have ended others, which are not listed any more.
            seats.extend(self.kind.guests().seats.values().cloned());
            // Only now: no daemon is to stay here while the subscribers of another one take their time.
            for seat in seats.into_iter().filter(|seat| seat.handle.life.is_closed()) {
                seat.handle.life.gone().await;
            }
            left.into_iter().collect::<Result<()>>()?;
            // One that was spawned with new settings meanwhile gets another seat as soon as its name is free.
            rt::sleep(LOOKS).await;
            seats = roster.all();
            seats.retain(|seat| meant.contains(&seat.id()) && seat.is_here());
            if seats.is_empty() {
                return Ok(());
            }
        }
    }

    /// Fails if the directory has a daemon that cannot move, as it has ended by itself or has not gone on.
    async fn check_failed(&self) -> Result<()> {
        let mesh = &self.kind.mesh;
        for (id, (_, why)) in mesh.inner.daemons.failed() {
            let Some(title) = titles::title(mesh, id).await else { continue };
            let is_due = matches!(title.standing, Standing::Here | Standing::Given);
            if !is_due || title.terms.kind != self.kind.name {
                continue;
            }
            // A disk that has failed cannot store that it runs elsewhere by now.
            let own = title.chain.deed();
            let goes_on = |word: &Word| word.runs && (word.chain.deed() == own || word.chain.outruns(&own));
            if !survey(mesh, id, None).await.iter().any(goes_on) {
                return Err(why);
            }
        }
        Ok(())
    }

    /// Fails unless the daemons run from which this node has dropped out: the others may need its vote. Their logs stay closed,
    /// as one that was overruled could get a majority again.
    async fn check_closed_logs(&self) -> Result<()> {
        let mesh = &self.kind.mesh;
        // Else the vote of this node would be part of the majority that answers.
        for life in mesh.inner.daemons.ending(self.kind.name) {
            life.gone().await;
        }
        let mut closed = BTreeSet::from_iter(mesh.inner.daemons.votes(self.kind.name));
        closed.extend(
            self.kind.guests().recruits.iter().filter(|(_, it)| !it.0.is_closed()).map(|(id, _)| *id),
        );
        for applicant in mesh.inner.daemons.applicants() {
            closed.remove(&applicant.id);
        }
        for member in mesh.inner.daemons.members() {
            closed.remove(&member.id);
        }
        for id in closed {
            mesh.daemon(id).confirm().await?;
        }
        Ok(())
    }

    /// Leaves the daemons of the kind with a standby, also those that this node is still joining. `Err`: the first, after all were tried.
    async fn give_up_votes(&self, only_as_recruit: bool) -> Result<()> {
        let mesh = &self.kind.mesh;
        let is_meant = |kind: &str, is_recruit| kind == self.kind.name && (is_recruit || !only_as_recruit);
        // In this order: one that joins between the two is in both.
        let (mut applicants, mut members) = (mesh.inner.daemons.applicants(), mesh.inner.daemons.members());
        // One that was stopped cannot pass its vote on any more.
        members.retain(|it| is_meant(&it.kind, it.is_recruit) && !it.life.is_closed());
        applicants.retain(|it| {
            is_meant(&it.kind, it.is_recruit) && members.iter().all(|member| member.id != it.id)
        });
        let withdrawn = future::join_all(applicants.into_iter().map(|it| standby::withdraw(mesh, it)));
        let left = stream::iter(members).map(standby::leave).buffer_unordered(LEAVING).collect::<Vec<_>>();
        let (left, withdrawn) = future::join(left, withdrawn).await;
        left.into_iter().chain(withdrawn).collect()
    }
}

/// Moves a daemon away if it is here or comes, and has its seat end. One that is halted only ends, if nothing is lost by that.
async fn send_off(seat: &Hosted, turns: &Turns, slow: &Slow) -> Result<()> {
    let is_done = || {
        let state = seat.handle.shared.state();
        state.is_away || state.is_over
    };
    let halted = || seat.handle.shared.state().halted();
    while !is_done() {
        if seat.is_here() {
            if let Err(why) = halted() {
                let shared = &seat.handle.shared;
                if !shared.title().terms.is_durable || shared.state().has_told() {
                    return Err(why);
                }
                tracing::warn!(daemon = %seat.name(), %why, "a daemon ends with its host, as it cannot move");
                break;
            }
            match move_in_turn(seat, turns, slow).await {
                Ok(true) => break,
                Ok(false)
                | Err(DaemonError::Moved { .. } | DaemonError::Move { why: Failure::Moving, .. }) => {}
                // It was halted or stopped meanwhile.
                Err(_) if halted().is_err() || seat.handle.life.is_closed() => {}
                Err(why) => return Err(why),
            }
        } else if seat.handle.shared.kept().is_some() {
            // A move that is lost goes on until a force, and says so only to who waits for it.
            let moved = seat.moving(Mail::Follow).await;
            if matches!(moved, Err(DaemonError::Move { why: Failure::Lost, .. })) {
                return moved;
            }
        }
        rt::sleep(LOOKS).await;
    }
    seat.handle.life.close();
    Ok(())
}

/// Moves a daemon away when few others move. `false`: it is not here by then.
async fn move_in_turn(seat: &Hosted, (begins, ends): &Turns, slow: &Slow) -> Result<bool> {
    _ = begins.send(()).await;
    let mut moved = Box::pin(async {
        if seat.is_here() { seat.move_apart(&[], slow).await.map(|_| true) } else { Ok(false) }
    });
    let overdue = async {
        seat.handle.life.left().await;
        rt::sleep(AWAITED).await;
    };
    let in_time = rt::first(&mut moved, overdue).await;
    _ = ends.try_recv();
    match in_time {
        Ok(moved) => moved,
        Err(()) => moved.await,
    }
}
