//! A kind of daemons that a node hosts: who may bring one, and the room and the seats of those that come.

use std::collections::BTreeMap;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_channel::Sender;
use net_proto::authority::covers;
use net_proto::handover::{DaemonId, Offer, Refusal, Terms};
use net_proto::identity::EntityId;
use net_proto::mesh::index::{Capabilities, caps};
use net_proto::placement::{Room, judge};
use net_proto::rpc::services::OWN;

use super::life::Wanted;
use super::loan::Loan;
use super::plan::{Serve, Start};
use super::tags::announce;
use super::{DaemonError, Halt, Hosted, loan};
use crate::Mesh;

/// Daemons of a kind that are on their way to a node at a time.
const COMING: usize = 32;
/// Why a daemon is refused whose terms somebody has changed.
pub(super) const UNSIGNED: &str = "its terms are not those that were signed for it";

pub(super) type Rule = Box<dyn Fn(&Arrival<'_>) -> Result<(), String> + Send + Sync>;

/// A daemon that is offered to this node, for [`Hosting::rule`](super::Hosting::rule).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Arrival<'a> {
    /// Its id,
    pub id: DaemonId,
    /// and its name.
    pub name: &'a str,
    /// The node that brings it,
    pub from: EntityId,
    /// and the one that spawned it: both proven. For a daemon with a standby, these are the member that asks and the one that has
    /// spawned it with these terms; when its terms change, or something is to be lent to it, the latter is both.
    pub creator: EntityId,
    /// What it would read, publish, announce and need here.
    pub terms: &'a Terms,
}

pub(super) struct Guests {
    pub(super) room: Room,
    /// Of daemons that are on their way here, are here, or have just left.
    pub(super) seats: BTreeMap<DaemonId, Hosted>,
    /// Keep this node a member of the daemons with a standby for which it was recruited.
    pub(super) recruits: BTreeMap<DaemonId, Arc<Wanted>>,
    pub(super) is_announced: bool,
    /// No more come.
    pub(super) is_closed: bool,
}

impl Guests {
    fn tags(&self) -> Capabilities {
        if self.is_closed { self.room.closed_tags() } else { self.room.tags() }
    }
}

/// A kind that a node hosts, as its seats and its service see it.
pub(super) struct Kind {
    pub(super) mesh: Mesh,
    pub(super) name: &'static str,
    /// The part of the node that announces it.
    pub(super) part: String,
    pub(super) rule: Option<Rule>,
    /// See [`Hosting::remembers`](super::Hosting::remembers).
    pub(super) remembers: u64,
    /// See [`Hosting::lends`](super::Hosting::lends).
    pub(super) lent: Vec<String>,
    pub(super) start: Start,
    pub(super) serve: Serve,
    pub(super) guests: Mutex<Guests>,
    pub(super) arrives: Sender<DaemonId>,
    /// Each daemon that is on its way has a clone.
    pub(super) coming: Arc<()>,
}

impl Kind {
    pub(super) fn guests(&self) -> MutexGuard<'_, Guests> {
        self.guests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes something, and tells the mesh what is free now. What is told last holds.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Guests) -> T) -> T {
        let mut guests = self.guests();
        let before = guests.is_announced.then(|| guests.tags());
        let done = change(&mut guests);
        let tags = guests.tags();
        if guests.is_announced && before.as_ref() != Some(&tags) {
            announce(&self.mesh, &self.part, &tags);
        }
        done
    }

    /// Takes no more daemons, and tells the mesh so. Those that are here stay, and their groups still ask this node.
    pub(super) fn close(&self) {
        self.change(|guests| guests.is_closed = true);
    }

    /// Takes no more daemons, and says nothing of the kind any more.
    pub(super) fn withdraw(&self) {
        let mut guests = self.guests();
        guests.is_closed = true;
        if mem::take(&mut guests.is_announced) {
            announce(&self.mesh, &self.part, &caps());
        }
    }

    /// Whether a node may bring this daemon. It acts with the rights of this node, so who brings it needs them, too.
    pub(super) async fn allows(&self, from: EntityId, offer: &Offer) -> Result<(), Refusal> {
        if !offer.has_signed_terms(&self.mesh.mesh_id()) {
            return Err(Refusal::Cannot(UNSIGNED.into()));
        }
        let Offer { chain, terms, .. } = offer;
        self.admits(Arrival { id: chain.id(), name: chain.name(), from, creator: chain.creator(), terms })
            .await
    }

    /// The same for any daemon, with owners or with a standby.
    pub(super) async fn admits(&self, arrival: Arrival<'_>) -> Result<(), Refusal> {
        let Arrival { name, from, terms, .. } = arrival;
        if self.guests().is_closed {
            return Err(Refusal::NoKind);
        }
        if name.starts_with(OWN) {
            return Err(Refusal::NoRight(name.into()));
        }
        for (right, name) in loan::rights(name, terms) {
            if !matches!(self.mesh.may(from, right, &name).await, Ok(Ok(_))) {
                return Err(Refusal::NoRight(name));
            }
        }
        self.check_rights(name, terms).await?;
        if self.mesh.inner.hosts.hangs(self.name) {
            return Err(Refusal::Cannot(DaemonError::Hangs.to_string()));
        }
        if terms.is_durable && self.mesh.inner.hosts.dir().is_none() {
            return judge(terms, &self.guests().room.tags()).and(Err(Refusal::NoDirectory));
        }
        self.agrees(&arrival)
    }

    /// Fails if the root does not give this node a right that the daemon uses. It would get no events here, and no other host would take it from here.
    async fn check_rights(&self, name: &str, terms: &Terms) -> Result<(), Refusal> {
        let (mesh, mut rights) = (&self.mesh, loan::rights(name, terms));
        // A node does not guard against itself, and a no would not say whose guard it is.
        rights.retain(|(right, on)| mesh.inner.sight.is_open(*right, on) && !mesh.is_open(*right, on));
        if rights.is_empty() {
            return Ok(());
        }
        Box::pin(Loan::of(mesh, mesh.id(), rights, Vec::new()).ask()).await.map_err(|why| {
            Refusal::Cannot(match why {
                DaemonError::Halted(Halt { right, name, why, .. }) => {
                    format!("it lacks `Right::{right:?}` on `{name}` itself: {why}")
                }
                why => why.to_string(),
            })
        })
    }

    /// What the host's own rule says.
    pub(super) fn agrees(&self, arrival: &Arrival<'_>) -> Result<(), Refusal> {
        let Some(rule) = &self.rule else { return Ok(()) };
        let said = catch_unwind(AssertUnwindSafe(|| rule(arrival)));
        said.unwrap_or_else(|_| Err("it panicked".into())).map_err(Refusal::Rule)
    }

    /// Whether the daemons of others may read these names with all rights of this node.
    pub(super) fn lends(&self, names: &str) -> bool {
        self.lent.iter().any(|lent| covers(lent, names))
    }

    /// Whether a daemon would get its room now. It takes none.
    pub(super) fn check_room(&self, id: DaemonId, terms: &Terms) -> Result<(), Refusal> {
        let said = self.mesh.caps_of(self.mesh.id()).unwrap_or_default();
        let mut room = self.guests().room.clone();
        room.take(id, terms, said)
    }

    /// Keeps room and seat for a daemon. What is answered counts it as on its way.
    pub(super) fn reserve(&self, seat: Hosted, terms: &Terms) -> Result<Arc<()>, Refusal> {
        let said = self.mesh.caps_of(self.mesh.id()).unwrap_or_default();
        self.change(|guests| {
            if guests.is_closed {
                return Err(Refusal::NoKind);
            }
            if Arc::strong_count(&self.coming) > COMING {
                return Err(Refusal::Busy);
            }
            guests.room.take(seat.id(), terms, said)?;
            guests.seats.insert(seat.id(), seat);
            Ok(self.coming.clone())
        })
    }

    /// What keeps this node a member of a daemon for which it was recruited, unless it has left that.
    pub(super) fn recruit(&self, id: &DaemonId) -> Option<Arc<Wanted>> {
        self.guests().recruits.get(id).filter(|it| !it.0.is_closed() && !it.0.is_gone()).cloned()
    }

    /// Keeps the seat of a daemon that is about to end for other terms, so that a leave knows of it. Whether it was kept before.
    pub(super) fn see_out(&self, seat: &Hosted) -> bool {
        let mut guests = self.guests();
        let was_kept = guests.seats.contains_key(&seat.id());
        // Asked under this lock: one that ends later is dismissed.
        if !was_kept && seat.is_here() {
            guests.seats.insert(seat.id(), seat.clone());
        }
        was_kept
    }

    /// Keeps room and seat again for a daemon that goes on with other terms, whether there is room or not.
    pub(super) fn keep(&self, seat: &Hosted) {
        self.change(|guests| {
            // Asked under this lock: one that ends or leaves later gives both back.
            if seat.is_here() {
                guests.room.keep(seat.id(), &seat.handle.shared.title().terms);
                guests.seats.insert(seat.id(), seat.clone());
            }
        });
        self.has_arrived(seat.id());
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
