//! A node that takes daemons of a kind from others.

use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, IntoFuture};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_channel::{Receiver, Sender};
use net_proto::authority::Right;
use net_proto::handover::{DaemonId, Offer, Refusal, Standing, Terms, Title};
use net_proto::identity::EntityId;
use net_proto::mesh::index::caps;
use net_proto::placement::{DAEMONS, Room, judge};
use net_proto::rpc::services::OWN;

use super::roster::{Claim, announce};
use super::seat::{self, LINGERS, Past, Plan};
use super::task::HANGING;
use super::{Daemon, DaemonError, Hosted, Result, service};
use crate::{Mesh, rt};

/// Daemons of a kind that a node takes, unless it says otherwise.
const ROOM: u32 = 1024;
/// Those that are on their way to it at a time.
const COMING: usize = 32;
/// Arrivals that wait to be told.
const UNTOLD: usize = 1024;
/// Longest name of a kind, in bytes.
const MAX_KIND: usize = 32;

type Rule = Box<dyn Fn(&Arrival<'_>) -> Result<(), String> + Send + Sync>;
/// Starts a seat with the code of a kind.
type Start = fn(&Mesh, Claim, Plan) -> Hosted;

/// A daemon that is offered to this node, for [`Hosting::rule`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Arrival<'a> {
    /// Its id,
    pub id: DaemonId,
    /// and its name.
    pub name: &'a str,
    /// The node that brings it,
    pub from: EntityId,
    /// and the one that spawned it: both proven.
    pub creator: EntityId,
    /// What it would read, publish, announce and need here.
    pub terms: &'a Terms,
}

impl Mesh {
    /// Lets other nodes move daemons of this kind here, and spawn them here. Await it.
    pub fn hosts<D: Daemon>(&self) -> Hosting {
        let (mesh, all) = (self.clone(), [(DAEMONS.into(), ROOM)].into());
        Hosting { mesh, kind: D::kind(), version: D::VERSION, all, rule: None, start: seat::start::<D> }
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
    start: Start,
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

    /// It takes only those of which this says `Ok`; who brings another one hears the text. It must answer at once.
    ///
    /// Without a rule it takes daemons from each node that may itself host, read and publish what the daemon does, by the guards that this node
    /// knows.
    pub fn rule(mut self, rule: impl Fn(&Arrival<'_>) -> Result<(), String> + Send + Sync + 'static) -> Self {
        self.rule = Some(Box::new(rule));
        self
    }

    async fn begin(self) -> Result<Host> {
        let Self { mesh, kind: name, version, all, rule, start } = self;
        let wrong = |why: String| DaemonError::Settings(format!("cannot host the kind `{name}`: {why}"));
        let (store, part) = (mesh.inner.hosts.store().await?, format!("host {name}"));
        let room = Room::new(name, version, store.is_some(), all);
        if !(1..=MAX_KIND).contains(&name.len()) {
            return Err(wrong(format!("write `Daemon::kind`, with 1 to {MAX_KIND} bytes")));
        }
        let said = mesh.inner.known.read(|known| known.index.check(part.as_bytes(), &room.tags()));
        said.map_err(|why| wrong(why.to_string()))?;
        let (arrives, arrivals) = async_channel::bounded(UNTOLD);
        let guests = Mutex::new(Guests { room, seats: BTreeMap::new(), is_announced: false });
        let kind = Arc::new(Kind {
            mesh: mesh.clone(),
            name,
            part,
            rule,
            start,
            guests,
            arrives,
            coming: Arc::new(()),
        });
        let now = rt::unix();
        let is_due = |title: &Title| match title.standing {
            Standing::Here => title.chain.deed().epoch > 1,
            Standing::Stopped => false,
            Standing::Given => true,
            Standing::Gone => now.saturating_sub(LINGERS).as_micros() < title.chain.since().into(),
        };
        let mut due = store
            .as_ref()
            .map_or_else(Vec::new, |store| store.titles(|it| it.terms.kind == name && is_due(it)));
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
            let seat = match mesh.inner.daemons.claim(chain.name(), Some(chain.id())).await {
                Ok(claim) => store.as_ref().and_then(|store| store.title(&chain.id())).map(|title| {
                    start(
                        &mesh,
                        claim,
                        Plan { title, past: Past::Known, store: store.clone(), is_passing: false },
                    )
                }),
                Err(other) => other.filter(|other| other.id() == chain.id()),
            };
            kind.guests().seats.extend(seat.clone().map(|seat| (chain.id(), seat)));
            seats.push((chain, seat));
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

struct Guests {
    room: Room,
    /// Of daemons that are on their way here, are here, or have just left.
    seats: BTreeMap<DaemonId, Hosted>,
    is_announced: bool,
}

/// A kind that a node hosts, as its seats and its service see it.
pub(super) struct Kind {
    mesh: Mesh,
    name: &'static str,
    /// The part of the node that announces it.
    part: String,
    rule: Option<Rule>,
    pub(super) start: Start,
    guests: Mutex<Guests>,
    arrives: Sender<DaemonId>,
    /// Each daemon that is on its way has a clone.
    coming: Arc<()>,
}

impl Kind {
    fn guests(&self) -> MutexGuard<'_, Guests> {
        self.guests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes something, and tells the mesh what is free now. What is told last holds.
    fn change<T>(&self, change: impl FnOnce(&mut Guests) -> T) -> T {
        let mut guests = self.guests();
        let before = guests.is_announced.then(|| guests.room.tags());
        let done = change(&mut guests);
        let tags = guests.room.tags();
        if guests.is_announced && before.as_ref() != Some(&tags) {
            announce(&self.mesh, &self.part, &tags);
        }
        done
    }

    /// Whether a node may bring this daemon. It acts with the rights of this node, so who brings it needs them, too.
    pub(super) async fn allows(
        &self,
        from: EntityId,
        Offer { chain, terms, .. }: &Offer,
    ) -> Result<(), Refusal> {
        let name = chain.name();
        if name.starts_with(OWN) {
            return Err(Refusal::NoRight(name.into()));
        }
        let hosted = terms.publishes.iter().map(String::as_str).chain([name]).map(|name| (Right::Host, name));
        let rights: Vec<_> =
            hosted.chain(terms.reads.iter().map(|names| (Right::Read, names.as_str()))).collect();
        for (right, name) in rights {
            if !matches!(self.mesh.may(from, right, name).await, Ok(Ok(_))) {
                return Err(Refusal::NoRight(name.into()));
            }
        }
        if self.mesh.inner.hosts.hanging.load(Ordering::Acquire) >= HANGING {
            return Err(Refusal::Cannot(DaemonError::Hangs.to_string()));
        }
        if terms.is_durable && self.mesh.inner.hosts.dir().is_none() {
            return judge(terms, &self.guests().room.tags()).and(Err(Refusal::NoDirectory));
        }
        let Some(rule) = &self.rule else { return Ok(()) };
        let arrival = Arrival { id: chain.id(), name, from, creator: chain.creator(), terms };
        let said = catch_unwind(AssertUnwindSafe(|| rule(&arrival)));
        said.unwrap_or_else(|_| Err("it panicked".into())).map_err(Refusal::Rule)
    }

    /// Keeps room and seat for a daemon. What is answered counts it as on its way.
    pub(super) fn reserve(&self, seat: Hosted, terms: &Terms) -> Result<Arc<()>, Refusal> {
        let said = self.mesh.caps_of(self.mesh.id()).unwrap_or_default();
        self.change(|guests| {
            if Arc::strong_count(&self.coming) > COMING {
                return Err(Refusal::Busy);
            }
            guests.room.take(seat.id(), terms, said)?;
            guests.seats.insert(seat.id(), seat);
            Ok(self.coming.clone())
        })
    }

    pub(super) fn has_arrived(&self, id: DaemonId) {
        _ = self.arrives.force_send(id);
    }

    pub(super) fn give_back(&self, id: &DaemonId) {
        self.change(|guests| guests.room.give_back(id));
    }

    pub(super) fn dismiss(&self, id: &DaemonId) {
        self.guests().seats.remove(id);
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
        let Kind { mesh, name, part, .. } = &*self.kind;
        self.kind.guests().is_announced = false;
        announce(mesh, part, &caps());
        mesh.inner.daemons.remove_kind(name);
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
}
