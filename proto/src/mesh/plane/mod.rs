//! The plane of the mesh: it has the machines beside it speak to the neighbours, and tells others what this node says.
//! `docs/protocol/mesh.md` has its lane and its states.
//!
//! It is silent until [`Command::Join`] comes.

mod abroad;
mod api;
mod bridge;
mod clock;
mod dialable;
mod far;
mod file;
mod kept;
mod known;
mod lanes;
mod members;
mod neighbour;
mod own;
mod proofs;
#[cfg(test)]
mod tests;
mod twin;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::authority::Grant;
use crate::codec::Wire;
use crate::graph::Tree;
use crate::handshake::MAX_PATHS;
use crate::identity::{EntityId, Identity, Incarnation, MeshId};
use crate::lane::{Effects, Ended, Gone, In, Job, JobDone, Lane, Plane, Refusal, Silence, Trouble, Verdict};
use crate::mesh::flood::Flood;
use crate::mesh::index::TAGS;
use crate::mesh::overlay::{Overlay, Step};
use crate::mesh::route::cost;
use crate::mesh::says::{LINKS, NODE, NodeSays};
use crate::mesh::subnets::Subnets;
use crate::path::paths_to;
use crate::session::Peer;
use crate::statement::{Change, GIVEN, Issuer, Micros, Statement};
use crate::storage::Ticket;
use crate::time::{Duration, Instant, Reason, WallClock, nanos};

pub use api::{Across, Ask, Command, Event, SayError, UNASKED};
use bridge::Bridge;
use clock::Clock;
use file::File;
pub use file::held;
use kept::Kept;
pub use known::{Known, View};
use lanes::{COMPLAINT, OTHERS};
pub use members::{Granted, hosted};
use neighbour::Neighbour;
use own::Own;
pub(crate) use proofs::Frame as ProofFrame;
use proofs::{PROOFS, Proofs};

/// Its number on the wire.
pub const KIND: u8 = 2;
/// A neighbour that was silent for so long is none any more, until it is heard again.
const SILENT: Duration = Duration::from_millis(4500);
/// Round trips are looked at so often.
const MEASURE: Duration = Duration::from_secs(10);
/// A new association has no round trip yet. This is before its link is told.
const FIRST_MEASURE: Duration = Duration::from_millis(200);
/// Between two trees of routes is so much time for each member,
const PLANT: Duration = Duration::from_millis(1);
/// and at most this.
const LONGEST_PLANT: Duration = Duration::from_secs(1);
/// Who hears a neighbour's WANT answers with its own, unless that was said within this time: so a node that slept hears what time it is.
const ANSWERED: Duration = Duration::from_secs(60);
/// More neighbours than this get what there is for them together, and so often: each time costs a look at all.
const CROWD: usize = 64;
const ROUND: Duration = Duration::from_millis(10);
/// Peers that are reached over others and looked at for each new tree.
const FAR: usize = 8;
/// Tickets of the files that the plane keeps.
const MEMBERS: Ticket = Ticket(0);
const REVOKED: Ticket = Ticket(1);
const GRANT: Ticket = Ticket(2);
/// Codes of closed lanes.
const UNWANTED: u16 = 0;
const VIOLATION: u16 = 1;
const APART: u16 = 2;

/// The plane of a node: it has the machines of the mesh speak with its neighbours.
#[derive(Debug)]
pub struct MeshPlane {
    me: EntityId,
    view: Arc<dyn View>,
    own: Own,
    /// Grants that are shown, here and there.
    proofs: Proofs,
    flood: Flood,
    overlay: Overlay,
    rooted: bool,
    /// Some of what others offer may not be shown.
    hides_offers: bool,
    /// Somebody decides whose offers count: a root, or a guard of this node.
    judges_offers: bool,
    /// `None`: it takes no part in the mesh.
    bound: Option<Vec<SocketAddr>>,
    /// Nobody may connect to it.
    closed: bool,
    /// Where it takes part.
    subnets: Subnets,
    bridge: Bridge,
    peers: BTreeMap<Peer, Neighbour>,
    ids: BTreeMap<EntityId, Peer>,
    lanes: BTreeMap<Lane, Peer>,
    closing: Vec<(Lane, u16)>,
    silence: Silence<Peer>,
    /// Peers that may hear, or be heard, otherwise than before.
    hushed: Vec<Peer>,
    /// When all were last served, and whether there may be more for them.
    served: Instant,
    unserved: bool,
    /// No link is wanted with them any more.
    parting: Vec<Peer>,
    /// Who may have begun anew, and when it is looked for.
    anew: VecDeque<(Instant, Peer)>,
    clock: Clock,
    kept: Kept,
    /// Peers of whom something is new.
    fresh: Vec<Peer>,
    /// When all of them are looked at again,
    measure: Instant,
    /// and when they are asked again for a link, if there is none.
    again: Instant,
    /// When a new tree of routes is due; `None`: nothing changed.
    plant: Option<Instant>,
    planted: Instant,
    /// One is being made.
    grows: bool,
    members: u32,
    /// The turn of the authority in which all members were looked at, and when that was.
    turn: u64,
    reviewed: Instant,
    /// Something was revoked since: they are looked at again then.
    review: Option<Instant>,
    /// How often that was.
    #[cfg(test)]
    reviews: u32,
    /// What was revoked, and what this node got since it was started, on the disk; only in a mesh with a root.
    revoked: Option<File>,
    granted: Option<File>,
    /// The first may have to hold something else.
    unkept: bool,
    /// Grants for this node: whoever passed on the one that it shows may be revoked.
    given: Vec<Grant>,
    /// The one that is to take the place of all.
    taken: Option<Grant>,
    /// There are new ones, or something was revoked.
    choose: bool,
    /// When the one that it shows is over.
    shows_until: Micros,
    /// Grants that an application wants told, each with its call.
    gives: Vec<(u64, Vec<u8>)>,
    /// An application had a statement told.
    spread: bool,
    events: VecDeque<Event>,
    /// What whoever runs this node is to hear.
    troubles: Vec<Trouble>,
    now: Instant,
}

impl MeshPlane {
    /// Of a node in a mesh, in this life. Whoever holds `view` sees what the plane knows.
    pub fn new(identity: Identity, life: Incarnation, mesh: MeshId, view: Arc<dyn View>) -> Self {
        let (me, flood) = (identity.id(), Flood::new(mesh, identity.id()));
        Self {
            me,
            view,
            own: Own::new(Issuer::new(mesh, identity), life),
            proofs: Proofs::default(),
            rooted: flood.book().is_rooted(),
            hides_offers: false,
            judges_offers: flood.book().is_rooted(),
            flood,
            overlay: Overlay::new(me),
            bound: None,
            closed: false,
            subnets: Subnets::default(),
            bridge: Bridge::default(),
            peers: BTreeMap::new(),
            ids: BTreeMap::new(),
            lanes: BTreeMap::new(),
            closing: Vec::new(),
            silence: Silence::new(KIND, &COMPLAINT),
            hushed: Vec::new(),
            served: Instant::ZERO,
            unserved: false,
            parting: Vec::new(),
            anew: VecDeque::new(),
            clock: Clock::default(),
            kept: Kept::new(),
            fresh: Vec::new(),
            measure: Instant::ZERO,
            again: Instant::ZERO,
            plant: None,
            planted: Instant::ZERO,
            grows: false,
            members: 0,
            turn: 0,
            reviewed: Instant::ZERO,
            review: None,
            #[cfg(test)]
            reviews: 0,
            revoked: None,
            granted: None,
            unkept: false,
            given: Vec::new(),
            taken: None,
            choose: true,
            shows_until: Micros::MAX,
            gives: Vec::new(),
            spread: false,
            events: VecDeque::new(),
            troubles: Vec::new(),
            now: Instant::ZERO,
        }
    }

    /// The same, which shows this grant from the start.
    pub fn showing(mut self, grant: Vec<u8>) -> Self {
        self.own.prove(grant);
        self
    }

    /// Microseconds since 1970 by this node's own clock, once that was read.
    fn wall(&self) -> Option<Micros> {
        if planted!(TimeFollowed) { self.clock.mesh(self.now) } else { self.clock.own(self.now) }
    }

    /// Something was heard of the time. If others may have a later one, what this node says would be over too early for them.
    fn set_clock(&mut self) {
        if self.clock.set(self.now) {
            self.own.retime(self.now);
            self.peers.values_mut().for_each(|neighbour| neighbour.untold |= neighbour.follows);
        }
        self.own.set_lead(self.clock.lead());
        self.flood.set_lag(self.clock.lag());
    }

    /// Something is new of a peer: it is looked at now, and again when it has a round trip.
    fn renewed(&mut self, peer: Peer) {
        if self.bound.is_some() {
            self.fresh.push(peer);
            self.measure = self.measure.min(self.now + FIRST_MEASURE);
        }
    }

    /// A neighbour became a link or ceased to be one, or its round trip changed.
    fn linked(&mut self, peer: Peer) {
        let Some(neighbour) = self.peers.get_mut(&peer) else { return };
        let (id, theirs) = (neighbour.id, neighbour.theirs);
        let link = neighbour.rtt.filter(|_| neighbour.is_link());
        if link.is_none() && neighbour.ours {
            // The overlay begins anew with it.
            (neighbour.ours, neighbour.untold) = (false, true);
        }
        match link {
            Some(rtt) => {
                self.overlay.up(self.now, id, rtt);
                // It may have said so before there was a link here.
                self.overlay.wanted(self.now, &id, theirs);
            }
            None => self.overlay.down(self.now, &id),
        }
        self.view.with(&mut |known| known.routes.own(id, link.map(cost)));
        self.name(peer);
        self.replant();
    }

    fn replant(&mut self) {
        let pause = LONGEST_PLANT.min(PLANT * self.members);
        self.plant.get_or_insert(self.now.max(self.planted + pause));
    }

    /// Has a new tree of routes made.
    fn grow(&mut self, fx: &mut dyn Effects) {
        (self.plant, self.grows) = (None, true);
        let mut graph = None;
        self.view.with(&mut |known| {
            self.members = known.nodes().len() as u32;
            graph = Some(known.routes.graph());
        });
        if let Some(graph) = graph {
            fx.job(Ticket(0), Job::Grow(graph));
        }
    }

    /// There may be other ways by now to peers that are reached over others and have only one. Some are looked at now, all of
    /// them when round trips are.
    fn look_far(&mut self) {
        if self.bound.is_none() {
            return;
        }
        let far = self.peers.iter().filter(|(_, peer)| peer.rtt.is_none() && peer.over.len() < 2);
        self.fresh.extend(far.map(|(peer, _)| *peer).take(FAR));
    }

    /// There is a new tree of routes.
    fn planted(&mut self, tree: &Tree) {
        (self.grows, self.planted) = (false, self.now);
        let mut moved = Vec::new();
        self.view.with(&mut |known| moved = known.plant(tree, &self.subnets));
        self.bridge.stir();
        moved.iter().for_each(|(id, rtt)| self.overlay.reach(self.now, id, *rtt));
        self.look_far();
        if self.flood.take_full() {
            let silent: Vec<_> = self.overlay.silent().collect();
            silent.iter().for_each(|id| self.flood.evict(id));
            self.forget_far();
        }
    }

    /// What the flood brought goes to whoever reads it.
    fn read(&mut self, fx: &mut dyn Effects, Change { slot, old, stands }: Change) {
        let was_here = old.is_some();
        if let Some(old) = &old {
            self.unhear(fx, old, stands);
        }
        let (said, before) = if stands { (self.flood.book().get(&slot).cloned(), old) } else { (old, None) };
        let (Some(mut said), Some(wall)) = (said, self.wall()) else { return };
        let elsewhere = stands && self.is_elsewhere(&said);
        if elsewhere && !self.counts(fx, wall, &said) {
            return self.shut_out(fx, wall, &said, before.as_ref());
        }
        if stands && self.refuses_far(&slot, &said) {
            return;
        }
        let is_far = stands && (self.is_far(&said) || self.only_revokes(&said));
        let is_judged = if said.kind == TAGS { self.judges_offers } else { self.rooted };
        if let Some(authority) = members::judge(is_judged, said.kind, fx).filter(|_| stands) {
            authority.hear(wall, &said);
            // The guard may end before all offers were looked at for its sake.
            self.hides_offers |= said.kind == TAGS && authority.hides();
            let was_here = was_here || said.issuer == self.me;
            let admit = |wall| members::admit(authority, wall, self.flood.book(), &self.me, &said, was_here);
            match members::times(wall, &self.clock).find_map(admit) {
                Some(body) => said.body = body,
                None if self.flood.book().stands_alone(&said) => return self.flood.refuse(&slot),
                // Nobody was told yet.
                None => return self.shut_out(fx, wall, &said, before.as_ref()),
            }
        }
        if is_far {
            return self.keep_far(&said);
        }
        if stands && said.kind == GIVEN && said.key == self.me.0 {
            self.get(&said.body);
        }
        if stands {
            self.hear_guard(&said);
            self.hear_life(&said);
            self.proofs.hear(&said);
        }
        // As it was said, also what does not count.
        let mine = self.flood.book().get(&slot).filter(|_| stands && said.issuer == self.me).cloned();
        if let Some(mine) = mine.filter(|_| !planted!(LivesMixed)) {
            let (again, news) = self.own.hear(self.now, wall.saturating_sub(self.clock.lag()), &mine);
            self.troubles.extend(news);
            again.into_iter().for_each(|again| self.flood.tell(self.now, wall, again));
        }
        // The clock was set, or the machine slept, by less each time than is looked at.
        let says = matches!(said.kind, NODE | LINKS | TAGS) && !said.body.is_empty();
        if !stands && says && said.issuer == self.me && said.is_over(wall) {
            self.own.renew();
        }
        self.view.with(&mut |known| {
            let was_known = known.node(&said.issuer).is_some();
            known.hear(&said, stands);
            if !was_known && known.node(&said.issuer).is_some() {
                // Its links may have come first: the flood still knew it from before.
                let links = self.flood.book().of(&said.issuer).filter(|said| said.kind == LINKS);
                links.for_each(|links| known.hear(links, true));
            }
        });
        self.bridge.hear(&self.me, &said);
        if said.kind == NODE && said.key.is_empty() {
            // No neighbour, if it is elsewhere.
            self.member(&said, stands && !elsewhere);
        }
        if matches!(said.kind, NODE | LINKS) {
            self.replant();
        }
        if matches!(said.kind, NODE | GIVEN) {
            let whose =
                if said.kind == NODE { Ok(said.issuer) } else { said.key[..].try_into().map(EntityId) };
            whose.into_iter().for_each(|who| self.offer_again(fx, wall, Some(who)));
        }
        if stands && said.kind != NODE {
            self.place_again(fx, &said.issuer);
        }
    }

    /// Somebody says who it is, or what it said is over.
    fn member(&mut self, said: &Statement, stands: bool) {
        let (id, node) = (said.issuer, NodeSays::decode_exact(&said.body).ok());
        match node {
            Some(node) if stands && !node.left => {
                self.flood.recall(self.now, &id);
                self.overlay.member(self.now, id, node.dialable);
                self.overlay.relays(self.now, id, node.relays);
            }
            // It is looked for: who leaves may come back, and where all do, nobody else is left to begin with.
            Some(_) if self.kept.places(&id).is_some() => self.overlay.reach(self.now, &id, None),
            _ => {
                self.kept.forget(&id);
                self.overlay.gone(self.now, &id);
            }
        }
        if let Some(peer) = self.ids.get(&id).copied() {
            self.name(peer);
            self.doubt(peer);
            // It may have dialled this node.
            self.fresh.extend((!self.own.node().dialable).then_some(peer));
        }
    }

    /// The files of this node, with their tickets.
    fn files(&mut self) -> impl Iterator<Item = (Ticket, &mut File)> {
        let members = self.bound.is_some().then_some(&mut self.kept.file);
        let all = [(MEMBERS, members), (REVOKED, self.revoked.as_mut()), (GRANT, self.granted.as_mut())];
        all.into_iter().filter_map(|(ticket, file)| Some((ticket, file?)))
    }

    /// Notes whom to begin with when nobody is left.
    fn keep(&mut self) {
        let (ids, mut strangers) = (self.overlay.kept(), Vec::new());
        self.view.with(&mut |known| {
            strangers = self.kept.keep(self.now, &ids, |id| known.node(id));
            strangers.retain(|id| known.node(id).is_none());
        });
        strangers.iter().for_each(|id| self.overlay.gone(self.now, id));
    }

    /// Makes a link with a member. An association that goes over others is none, and looks for no direct path while it is idle.
    fn dial(&mut self, fx: &mut dyn Effects, id: EntityId) {
        let peer = self.ids.get(&id).copied();
        if let Some(peer) = peer.filter(|peer| fx.direct(*peer).is_some()) {
            return self.open(fx, peer);
        }
        let mut places = None;
        self.view.with(&mut |known| places = known.node(&id).map(|node| node.addresses.clone()));
        let places = places.as_deref().or_else(|| self.kept.places(&id)).unwrap_or_default();
        let paths = paths_to(self.bound.as_deref().unwrap_or_default(), places);
        if paths.is_empty() || !self.closed && !fx.admits(&id) {
            return self.overlay.failed(self.now, &id);
        }
        fx.dial(id, paths);
        if let Some((peer, neighbour)) = peer.and_then(|peer| Some((peer, self.peers.get_mut(&peer)?))) {
            neighbour.opens = neighbour.lane.is_none();
            self.renewed(peer);
        }
    }

    fn step(&mut self, fx: &mut dyn Effects, step: Step) {
        match step {
            Step::Dial(id) => self.dial(fx, id),
            Step::Want(id, wants) => {
                let peer = self.ids.get(&id).copied();
                if let Some((peer, neighbour)) = peer.and_then(|p| Some((p, self.peers.get_mut(&p)?))) {
                    (neighbour.ours, neighbour.untold) = (wants, true);
                    self.name(peer);
                }
            }
            Step::Close(id) => {
                let peer = self.ids.get(&id).copied();
                let lane = peer.and_then(|peer| self.peers.get(&peer)?.lane);
                self.closing.extend(lane.map(|lane| (lane, UNWANTED)));
                self.parting.extend(peer);
            }
        }
    }

    /// So long a node without any link waits before it asks its peers again. In a crowd they take turns: who has a place for
    /// a moment hears of others, and finds links there.
    fn patience(&self) -> Duration {
        let once = Duration::from_secs(1) + Duration::from_millis(8) * u32::from(self.me.0[0]);
        once * (1 << self.overlay.refusals())
    }

    /// Looks at direct paths, of all now and then, and makes links of the new ones.
    fn measure(&mut self, fx: &mut dyn Effects) {
        let mut again = false;
        if self.measure <= self.now {
            self.measure = self.now + MEASURE;
            self.fresh = self.peers.keys().copied().collect();
            if self.lanes.is_empty() {
                // It lost all its links, to others who had too many.
                again = self.again <= self.now;
                if again {
                    self.again = self.now + self.patience();
                }
                self.measure = self.measure.min(self.again);
            } else {
                if self.kept.due <= self.now {
                    self.keep();
                }
                self.measure = self.measure.min(self.kept.due);
            }
        }
        while let Some(peer) = self.fresh.pop() {
            self.look(fx, peer, again);
        }
    }

    fn look(&mut self, fx: &mut dyn Effects, peer: Peer, again: bool) {
        // Its watch decides. That would end with the lane, and there would be no complaint.
        if fx.is_sought(peer) && self.peers.get(&peer).is_some_and(|it| it.linked && !it.silent) {
            return;
        }
        let direct = fx.direct(peer);
        self.came(peer, direct);
        let Some(neighbour) = self.peers.get_mut(&peer) else { return };
        let before = core::mem::replace(&mut neighbour.rtt, direct.map(|direct| direct.rtt));
        // What it is exactly is worth no news.
        let changed = before.map(cost) != neighbour.rtt.map(cost);
        let id = neighbour.id;
        if core::mem::take(&mut neighbour.awaited) && direct.is_none() {
            // A way through others answered first.
            self.dial(fx, id);
        }
        let over = if direct.is_none() { self.find_ways(fx, peer, id) } else { Vec::new() };
        let Some(neighbour) = self.peers.get_mut(&peer) else { return };
        if neighbour.over != over {
            neighbour.over = over;
            self.need();
        }
        let Some(neighbour) = self.peers.get_mut(&peer) else { return };
        match neighbour.lane {
            None => {
                if core::mem::take(&mut neighbour.watched) {
                    self.silence.hear(peer, true);
                    self.hushed.push(peer);
                    fx.watch(peer, Duration::ZERO);
                }
                // One of the two ends opens the lane.
                let begins = changed && before.is_none() && self.me < neighbour.id;
                if begins || neighbour.opens || again && before.is_some() {
                    self.open(fx, peer);
                }
            }
            // The peer is reached over others now: they bring what it says.
            Some(lane) if neighbour.linked && direct.is_none() && !neighbour.silent => {
                self.closing.push((lane, UNWANTED));
            }
            Some(_) if changed || !neighbour.linked => {
                (neighbour.linked, neighbour.watched) = (true, true);
                fx.watch(peer, SILENT);
                self.linked(peer);
            }
            Some(_) => {}
        }
    }

    /// Links are kept with those over whom peers are reached.
    fn need(&mut self) {
        let needed = self.peers.values().flat_map(|neighbour| &neighbour.over).copied();
        self.overlay.need(self.now, needed.collect());
    }

    /// A peer is reached over others. Relays die: it is told where else the peer may be, and links are kept for two ways that
    /// share nothing. Answers with whom.
    fn find_ways(&self, fx: &mut dyn Effects, peer: Peer, id: EntityId) -> Vec<EntityId> {
        let (mut places, mut over) = ((Vec::new(), Vec::new()), Vec::new());
        self.view.with(&mut |known| {
            places = known.places(&id);
            let (first, spare) = known.routes.relays_to(&id);
            let dialable = |id: &EntityId| known.node(id).is_some_and(|node| node.dialable);
            // Two whose dials crossed have a link, and neither knows that it can be dialled: most probably one of them can.
            let may_answer = |relay: &EntityId| dialable(relay) || !dialable(&id);
            let spare = spare.into_iter().filter(|id| may_answer(id) && !self.overlay.rests(self.now, id));
            let spare = spare.min_by_key(|id| !dialable(id)).filter(|_| first.len() < 2);
            over = first.into_iter().chain(spare).collect();
        });
        let addresses = paths_to(self.bound.as_deref().unwrap_or_default(), &places.0);
        fx.know(peer, addresses.into_iter().take(MAX_PATHS / 2).chain(places.1).collect());
        over
    }

    /// Does all that is due, and says what there is to say.
    fn speak(&mut self, fx: &mut dyn Effects, wall: Micros) {
        self.hush(fx);
        self.measure(fx);
        self.look_anew(fx);
        while let Some(check) = self.flood.poll_check() {
            let job = members::check(&check, members::judge(self.rooted, check.statement.kind, fx));
            fx.job(Ticket(check.number), job);
        }
        for said in self.own.due(self.now, wall, &mut self.events) {
            self.flood.tell(self.now, wall, said);
        }
        loop {
            while let Some(change) = self.flood.poll_news() {
                self.read(fx, change);
            }
            // Who is forgotten is news, too, and so is a summary.
            if !self.review(fx, wall) && !self.bridge(fx, wall) {
                break;
            }
        }
        if !self.grows && self.plant.is_some_and(|at| at <= self.now) {
            self.grow(fx);
        }
        while let Some(step) = self.overlay.poll(self.now) {
            self.step(fx, step);
        }
        // A dial may have had its answer at once.
        self.measure(fx);
        let leaves = self.own.node().left;
        if leaves {
            // It has no time to wait.
            self.flood.hurry(self.now);
        }
        let waits = self.lanes.len() > CROWD && !leaves;
        self.unserved = waits && self.now < self.served + ROUND;
        if !self.unserved {
            self.served = self.now;
            self.send(fx);
        }
        self.close(fx);
        core::mem::take(&mut self.parting).into_iter().for_each(|peer| fx.part(peer));
    }
}

impl Plane for MeshPlane {
    type Cmd = Command;
    type Event = Event;

    fn handle(&mut self, now: Instant, input: In<'_>) {
        self.now = now;
        match input {
            In::Wall(WallClock { unix, .. }) => {
                if self.clock.read(now, nanos(unix) / 1000) {
                    self.peers.values_mut().for_each(|neighbour| neighbour.untold = true);
                }
                self.set_clock();
                self.troubles.extend(self.clock.judge(now));
            }
            In::Up(peer, id, life) => {
                let neighbour = Neighbour::new(now, id, life, self.overlay.awaits(&id));
                self.peers.insert(peer, neighbour);
                self.proofs.up(peer, id);
                self.ids.insert(id, peer);
                self.renewed(peer);
            }
            In::Down(peer, why) => {
                self.proofs.down(peer);
                self.silence.hear(peer, true);
                self.silence.down(peer);
                let Some(neighbour) = self.peers.remove(&peer) else { return };
                if self.ids.get(&neighbour.id) == Some(&peer) {
                    self.ids.remove(&neighbour.id);
                }
                if !neighbour.over.is_empty() {
                    self.need();
                }
                // A relay that is gone: others are looked for.
                self.look_far();
                if let Some(lane) = neighbour.lane {
                    self.lanes.remove(&lane);
                    self.clock.forget(peer);
                    self.set_clock();
                    self.flood.down(now, peer);
                    match why {
                        Gone::Unwanted => self.overlay.refused(now, &neighbour.id),
                        // Who ends looks for nobody.
                        Gone::Closed if !self.own.node().left => self.overlay.closed(now, &neighbour.id),
                        _ => self.overlay.down(now, &neighbour.id),
                    }
                    self.own.link(now, &neighbour.id, None, true);
                    self.view.with(&mut |known| known.routes.own(neighbour.id, None));
                    self.replant();
                }
            }
            In::Silent(peer) | In::Back(peer) => {
                self.silence.hear(peer, matches!(input, In::Back(_)));
                self.hushed.push(peer);
                // It needs ways over others now; or it is heard over one, which is no link.
                self.renewed(peer);
            }
            In::Opened(peer, lane, head) if head == PROOFS => self.proofs.opened(peer, lane),
            In::Opened(_, lane, _) if self.bound.is_none() => self.closing.push((lane, APART)),
            In::Opened(peer, lane, head) if self.silence.is_complaint(head) => {
                self.silence.opened(peer, lane);
                self.hushed.push(peer);
            }
            In::Opened(peer, lane, head) => self.offered(peer, lane, head),
            In::Msg(_, lane, _, frame) if self.proofs.has(lane) => self.proofs.received(now, lane, frame),
            In::Msg(peer, lane, _, frame) => {
                let Some(wall) = self.wall() else { return };
                let Some(id) = self.neighbour(lane).map(|(_, neighbour)| neighbour.id) else { return };
                match self.flood.receive(now, wall, peer, frame) {
                    Ok(None) => {}
                    Ok(Some(want)) => {
                        let is_off = self.clock.own(now) != self.clock.mesh(now);
                        if let Some((_, neighbour)) = self.neighbour(lane) {
                            // It was told this node's own time.
                            let misled = is_off && want.clock == 0 && !neighbour.follows;
                            (neighbour.theirs, neighbour.follows) = (want.wants, want.clock == 0);
                            neighbour.untold |= misled || neighbour.told + ANSWERED <= now;
                        }
                        self.name(peer);
                        self.overlay.wanted(now, &id, want.wants);
                        self.clock.hear(now, peer, want.clock);
                        self.set_clock();
                    }
                    Err(_) => {
                        if let Some((_, neighbour)) = self.neighbour(lane) {
                            neighbour.broke_it = true;
                        }
                        self.closing.push((lane, VIOLATION));
                    }
                }
            }
            In::Writable(lane) if self.proofs.has(lane) => self.proofs.writable(lane),
            In::Writable(lane) => {
                if let Some((_, neighbour)) = self.neighbour(lane) {
                    neighbour.blocked = false;
                }
            }
            In::Closed(lane, _) if self.proofs.has(lane) => self.proofs.closed(lane),
            In::Closed(lane, why) => {
                if let Some(peer) = self.silence.closed(lane) {
                    // A node that does not know the lane would close the next one, too.
                    return self.hushed.extend((!self.silence.is_unheard(peer)).then_some(peer));
                }
                if let Some((_, neighbour)) = self.neighbour(lane) {
                    neighbour.left_alone |= matches!(why, Ended::Refused(_) | Ended::ByPeer(APART));
                    let id = neighbour.id;
                    // Who is in other subnets opens another one.
                    if why != Ended::ByPeer(OTHERS) {
                        self.overlay.refused(now, &id);
                    }
                }
                self.unlink(lane);
            }
            In::Unreached(id) => self.overlay.failed(now, &id),
            In::Job(Ticket(number), JobDone::Verified(verdict)) if Proofs::is_check(number) => {
                self.proofs.checked(number, verdict);
            }
            In::Job(Ticket(number), JobDone::Verified(verdict)) => {
                if let Some(wall) = self.wall() {
                    self.flood.checked(now, wall, number, verdict == Verdict::Valid);
                }
            }
            In::Job(_, JobDone::Grown(tree)) => self.planted(&tree),
            In::Stored(MEMBERS, result) => {
                let held = self.kept.file.stored(now, result).unwrap_or_default();
                for id in self.kept.read(now, &held) {
                    self.overlay.member(now, id, true);
                }
            }
            In::Stored(GRANT, result) => {
                let held = self.granted.as_mut().and_then(|file| file.stored(now, result));
                self.get_later(&held.unwrap_or_default());
            }
            In::Stored(_, result) => {
                let held = self.revoked.as_mut().and_then(|file| file.stored(now, result));
                let wall = self.wall().unwrap_or_default();
                let said = members::read(&held.unwrap_or_default());
                said.into_iter().for_each(|said| self.flood.restore(now, wall, said));
            }
            In::MayOpen(peer) => self.proofs.may_open(peer),
            In::Acked(..) | In::Job(_, JobDone::Hashed(_)) => {}
        }
    }

    fn command(&mut self, now: Instant, command: Command) {
        self.now = now;
        match command {
            Command::Join { bound, addresses, relays, hidden, closed, names, apart, lasts, grant } => {
                (self.bound, self.closed) = (Some(bound), closed);
                self.overlay.visit(hidden);
                self.view.with(&mut |known| known.index.bears(self.me, names.iter().cloned()));
                let node =
                    NodeSays { relays, addresses, names, apart, lasts, proof: grant, ..NodeSays::default() };
                self.subnets = Subnets::of(&node);
                self.bridge.joins(&node, hidden);
                self.own.here(node, hidden);
                (self.measure, self.choose) = (now, true);
            }
            Command::Say { call, part, body } if self.bound.is_some() => self.own.say(call, part, body),
            Command::Here { addresses } => {
                if self.own.at(addresses) {
                    self.peers.values_mut().for_each(|neighbour| neighbour.from_before = true);
                }
            }
            Command::Give { call, grant } => self.gives.push((call, grant)),
            Command::Get { grant } => (self.taken, self.choose) = (self.read_own(&grant), true),
            Command::Spread { call, statement } => {
                let wall = self.wall().filter(|_| self.bound.is_some());
                let result = match (Statement::decode_exact(&statement), wall) {
                    (Ok(said), Some(wall)) => {
                        self.flood.book().keeps(&said).map_err(SayError::from).map(|()| {
                            self.flood.tell(now, wall, said);
                            self.spread = true;
                        })
                    }
                    (Ok(_), None) => Err(SayError::Alone),
                    (Err(_), _) => Err(SayError::NoStatement),
                };
                self.events.push_back(Event::Said { call, result });
            }
            Command::Across { call, ask } => self.bridge.ask(call, ask),
            Command::Rights { call, ask } => self.ask_rights(call, ask),
            Command::Held { call } => self.own.ask(call),
            Command::CatchUp { call, with } => {
                let is_heard = |peer: &Peer| self.peers.get(peer).is_some_and(|neighbour| !neighbour.silent);
                let peer = self.ids.get(&with).copied().filter(is_heard);
                let has_all = peer.and_then(|peer| self.flood.catch_up(now, peer));
                self.events.push_back(Event::Compared { call, has_all });
            }
            Command::Say { call, .. } => {
                self.events.push_back(Event::Said { call, result: Err(SayError::Alone) });
            }
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.now = now;
        self.troubles.extend(self.own.handle_timeout(now));
        if let Some(wall) = self.wall() {
            self.flood.handle_timeout(now, wall);
        }
    }

    fn drain(&mut self, fx: &mut dyn Effects) {
        self.weigh_clocks(fx);
        let Some(wall) = self.wall() else { return };
        self.open_files(fx);
        self.give_all(fx, wall);
        if self.bound.is_some() {
            self.speak(fx, wall);
        }
        self.tell_what_is_held();
        self.proofs.early = self.revoked.as_ref().is_some_and(File::is_coming);
        self.proofs.drain(self.now, wall, fx, &mut self.events);
        self.close(fx);
        self.choose_grant(fx, wall);
        self.keep_revoked();
        let now = self.now;
        for (ticket, file) in self.files() {
            if let Some(op) = file.poll_store(now) {
                fx.store(ticket, op);
            }
        }
        self.troubles.drain(..).for_each(|of| fx.warn(of));
    }

    fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    fn poll_timeout(&self) -> Option<(Instant, Reason)> {
        if !self.events.is_empty() {
            return Some((self.now, Reason::Output));
        }
        self.wall()?;
        if !self.closing.is_empty() || !self.gives.is_empty() || self.proofs.is_busy() {
            return Some((self.now, Reason::Output));
        }
        let files = [&self.revoked, &self.granted].into_iter().flatten().filter_map(File::poll_timeout);
        let apart = files.chain(self.proofs.poll_timeout()).min();
        if self.bound.is_none() {
            return apart.map(|at| (at, Reason::Plane));
        }
        if !self.fresh.is_empty() || !self.hushed.is_empty() {
            return Some((self.now, Reason::Output));
        }
        let measure = (!self.peers.is_empty()).then_some(self.measure);
        let due = [
            self.flood.poll_timeout(),
            self.overlay.poll_timeout(),
            self.own.poll_timeout(),
            self.bridge.poll_timeout(self.now),
            self.plant.filter(|_| !self.grows),
            self.unserved.then_some(self.served + ROUND),
            measure,
            self.anew.front().map(|(at, _)| *at),
            self.kept.file.poll_timeout(),
            self.review,
            apart,
        ];
        due.into_iter().flatten().min().map(|at| (at, Reason::Plane))
    }

    fn ceiling(&self) -> u64 {
        // What all say is kept as statements, and as what others read of them.
        let known = if self.bound.is_some() { self.flood.ceiling() + known::MOST as u64 } else { 0 };
        known + self.bridge.footprint() + (size_of::<Self>() + self.silence.footprint()) as u64
    }

    fn leave(&mut self, now: Instant) {
        self.now = now;
        self.own.leave();
        // A void on which no answer here rests has waited for the next review.
        self.unkept |= self.bound.is_some();
    }

    fn owes(&self) -> bool {
        let unread = self.unkept || self.review.is_some();
        let unkept = unread && self.revoked.as_ref().is_some_and(|file| !file.is_off());
        unkept || [&self.revoked, &self.granted].into_iter().flatten().any(File::owes)
    }

    fn counts_acks(&self, _: u8) -> bool {
        false
    }

    fn has_spoken(&self, _: u8) -> bool {
        self.spread
    }

    fn is_upkeep(&self, _: u8) -> bool {
        true
    }

    fn admit(&self, kind: u8) -> Result<(), Refusal> {
        if kind == KIND { Ok(()) } else { Err(Refusal::UnknownKind(kind)) }
    }

    fn weight(command: &Command) -> usize {
        command.weight()
    }

    fn addressee(event: &Event) -> Option<u64> {
        Some(event.call())
    }
}
