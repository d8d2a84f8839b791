//! Planes joined by lanes that carry everything: what the machines of many nodes make of each other, without a transport.

// Who reads what a plane knows does so on threads of its own.
#![allow(clippy::disallowed_types)]

mod clocks;
mod gateways;
mod guests;
mod rooted;
mod sites;
mod subnets;
mod upkeep;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use std::sync::{Arc, Mutex};

use super::*;
use crate::authority::{Authority, void};
use crate::identity::Incarnation;
use crate::lane::{Direct, LaneSpec, forge};
use crate::mesh::index::caps;
use crate::mesh::says::{LinksSay, RENEWAL};
use crate::statement::Book;
use crate::storage::{StoreError, StoreOp};

/// Kind of the frames that bring statements.
const GIVE: u8 = 1;
/// Kind of those that tell the time.
const WANT: u8 = 7;
const DELAY: Duration = Duration::from_millis(10);
const NOON: Duration = Duration::from_secs(1_800_000_000);

#[derive(Debug)]
struct Seen(Mutex<Known>);

impl View for Seen {
    fn with(&self, look: &mut dyn FnMut(&mut Known)) {
        look(&mut self.0.lock().unwrap());
    }
}

#[derive(Debug)]
enum Happens {
    Up(usize),
    Down(usize, Gone),
    Opened(usize),
    Msg(usize, Vec<u8>),
    Closed(usize, Ended),
    Unreached(EntityId),
    Done(Ticket, JobDone),
    Stored(Ticket),
}

/// A lane between the one who opened it and another.
struct Joined {
    ends: [usize; 2],
    open: bool,
    head: Vec<u8>,
}

#[derive(Default)]
struct Town {
    planes: Vec<MeshPlane>,
    views: Vec<Arc<Seen>>,
    ids: Vec<EntityId>,
    /// Who is connected, and whether the other one began.
    up: Vec<BTreeMap<usize, bool>>,
    /// Nodes that the others do not hear, nor they those.
    apart: Vec<usize>,
    lanes: Vec<Joined>,
    happens: BTreeMap<(Instant, u64), (usize, Happens)>,
    /// When each plane is to be called again.
    due: Vec<Option<Instant>>,
    number: u64,
    now: Option<Instant>,
    /// Lanes that were closed.
    closed: usize,
    /// Messages, by the kind of their frame.
    said: [usize; 8],
    /// Who connected for an application, and to whom.
    wanted: BTreeSet<(usize, usize)>,
    /// Who looked whether somebody is there to whom it is connected.
    looked: BTreeSet<(usize, usize)>,
    /// Nobody can dial these.
    shut: BTreeSet<usize>,
    /// These are behind the router with this number, and only who is behind the same can dial them.
    sites: BTreeMap<usize, u8>,
    /// Who begins from now on lets nobody connect, and says nothing of itself.
    hidden: bool,
    /// Who begins from now on passes on nothing that others send each other.
    no_relay: bool,
    /// Who begins from now on takes part here only; nowhere: in all.
    subnets: Vec<&'static str>,
    /// The root of the mesh, if it has one.
    root: Option<Identity>,
    /// What nodes told of themselves.
    troubles: Vec<(usize, Trouble)>,
    /// The clocks of those are so much behind.
    behind: Duration,
    /// Who tells its neighbours this time, whatever its clock says.
    liars: BTreeMap<usize, Duration>,
}

struct Fx<'a> {
    me: usize,
    now: Instant,
    ids: &'a [EntityId],
    apart: &'a [usize],
    up: &'a mut Vec<BTreeMap<usize, bool>>,
    lanes: &'a mut Vec<Joined>,
    out: Vec<(Duration, usize, Happens)>,
    room: Vec<u8>,
    closed: &'a mut usize,
    said: &'a mut [usize; 8],
    wanted: &'a BTreeSet<(usize, usize)>,
    looked: &'a mut BTreeSet<(usize, usize)>,
    shut: &'a BTreeSet<usize>,
    sites: &'a BTreeMap<usize, u8>,
    troubles: &'a mut Vec<(usize, Trouble)>,
}

fn peer(node: usize) -> Peer {
    forge::peer(node as u32, 0)
}

fn lane(at: usize) -> Lane {
    forge::lane(at as u32, 0, KIND)
}

impl Fx<'_> {
    fn other(&self, lane: Lane) -> Option<usize> {
        let joined = self.lanes.get(lane.slot() as usize).filter(|joined| joined.open)?;
        Some(if joined.ends[0] == self.me { joined.ends[1] } else { joined.ends[0] })
    }
}

impl Effects for Fx<'_> {
    fn watch_for(&mut self, _: u8, _: Peer, _: Duration) {}

    fn direct(&self, peer: Peer) -> Option<Direct> {
        let came = *self.up[self.me].get(&(peer.slot() as usize))?;
        let with = peer.slot() as usize;
        let router = self.sites.get(&with).filter(|site| self.sites.get(&self.me) != Some(*site));
        let from = router.map_or([10, 0, (with >> 8) as u8, with as u8], |site| [198, 18, 0, *site]);
        Some(Direct { rtt: DELAY * 2, came, from: Some((from, 7).into()) })
    }

    fn dial(&mut self, to: EntityId, _: Vec<crate::path::Path>) {
        let hears = |with: &usize| {
            let is_near = self.sites.get(with).is_none_or(|site| self.sites.get(&self.me) == Some(site));
            let open = is_near && !self.shut.contains(with) || self.up[self.me].contains_key(with);
            open && self.apart.contains(with) == self.apart.contains(&self.me)
        };
        let Some(with) = self.ids.iter().position(|id| *id == to).filter(hears) else {
            return self.out.push((DELAY * 100, self.me, Happens::Unreached(to)));
        };
        if self.up[self.me].contains_key(&with) {
            self.looked.insert((self.me, with));
            return;
        }
        self.up[self.me].insert(with, false);
        self.up[with].insert(self.me, true);
        self.out.push((DELAY, with, Happens::Up(self.me)));
        self.out.push((DELAY * 2, self.me, Happens::Up(with)));
    }

    fn warn(&mut self, of: Trouble) {
        self.troubles.push((self.me, of));
    }

    fn part(&mut self, peer: Peer) {
        let with = peer.slot() as usize;
        let wanted = self.wanted.contains(&(self.me, with)) || self.wanted.contains(&(with, self.me));
        if !wanted && self.up[self.me].remove(&with).is_some() {
            self.up[with].remove(&self.me);
            for (after, at, other) in [(Duration::ZERO, self.me, with), (DELAY, with, self.me)] {
                self.out.push((after, at, Happens::Down(other, Gone::Unreachable)));
            }
        }
    }

    fn open(&mut self, peer: Peer, spec: &LaneSpec<'_>) -> Option<Lane> {
        let with = peer.slot() as usize;
        self.lanes.push(Joined { ends: [self.me, with], open: true, head: spec.head.into() });
        let at = self.lanes.len() - 1;
        self.out.push((DELAY, with, Happens::Opened(at)));
        Some(lane(at))
    }

    fn largest(&self, lane: Lane) -> Option<usize> {
        self.other(lane).map(|_| 1 << 16)
    }

    fn reserve(&mut self, lane: Lane, len: usize) -> Option<&mut [u8]> {
        self.other(lane)?;
        self.room = vec![0; len];
        Some(&mut self.room)
    }

    fn commit(&mut self, lane: Lane, _: usize) -> u64 {
        if let Some(to) = self.other(lane) {
            let message = core::mem::take(&mut self.room);
            self.said[usize::from(message[0])] += 1;
            self.out.push((DELAY, to, Happens::Msg(lane.slot() as usize, message)));
        }
        0
    }

    fn close(&mut self, lane: Lane, why: u16) {
        if let Some(to) = self.other(lane) {
            self.lanes[lane.slot() as usize].open = false;
            *self.closed += 1;
            self.out.push((DELAY, to, Happens::Closed(lane.slot() as usize, Ended::ByPeer(why))));
        }
    }

    fn consumed(&mut self, _: Lane, _: usize) {}

    fn store(&mut self, ticket: Ticket, _: StoreOp) {
        self.out.push((DELAY, self.me, Happens::Stored(ticket)));
    }

    fn job(&mut self, ticket: Ticket, job: Job) {
        let done = match job {
            Job::Grow(_) => job.run(),
            _ => JobDone::Verified(Verdict::Valid),
        };
        self.out.push((Duration::ZERO, self.me, Happens::Done(ticket, done)));
    }
}

impl Town {
    fn now(&self) -> Instant {
        self.now.unwrap_or(Instant::ZERO + Duration::from_secs(1))
    }

    /// A node that begins, and dials another one.
    fn add(&mut self, knows: Option<usize>) -> usize {
        self.add_as(self.planes.len(), knows)
    }

    /// The same with the identity of number `who`.
    fn add_as(&mut self, who: usize, knows: Option<usize>) -> usize {
        let at = self.planes.len();
        let mut seed = [7; 32];
        seed[..8].copy_from_slice(&(who as u64).to_le_bytes());
        let identity = Identity::from_seed(&seed);
        let id = identity.id();
        let view = Arc::new(Seen(Mutex::new(Known::new(id))));
        let life = Incarnation { epoch: at as u64 + 1, random: 1 };
        let mesh = self.root.as_ref().map_or(MeshId([1; 32]), |root| MeshId(root.id().0));
        let mut plane = MeshPlane::new(identity, life, mesh, view.clone());
        let (now, unix) = (self.now(), NOON - self.behind + self.now().since(Instant::ZERO));
        let addr: SocketAddr = ([10, 0, (at >> 8) as u8, at as u8], 7).into();
        plane.handle(now, In::Wall(WallClock { unix, max_error: Duration::ZERO }));
        let (bound, addresses, grant, hidden) = (vec![addr], vec![addr], Vec::new(), self.hidden);
        let names: Vec<std::string::String> = self.subnets.iter().copied().map(Into::into).collect();
        let (apart, closed, relays) = (!names.is_empty(), hidden, !self.no_relay);
        let join =
            Command::Join { bound, addresses, relays, hidden, closed, names, apart, lasts: false, grant };
        plane.command(now, join);
        let body = caps().number("number", at).check().unwrap();
        plane.command(now, Command::Say { call: 0, part: b"app".to_vec(), body });
        self.planes.push(plane);
        self.due.push(None);
        self.views.push(view);
        self.ids.push(id);
        self.up.push(BTreeMap::new());
        self.drain(at);
        if let Some(knows) = knows {
            let id = self.ids[knows];
            self.wanted.insert((at, knows));
            self.with(at, |_, fx| fx.dial(id, Vec::new()));
        }
        at
    }

    /// A node ends; if it `says` so, it tells that before.
    fn end(&mut self, at: usize, says: bool) {
        if says {
            let now = self.now();
            self.planes[at].leave(now);
            self.drain(at);
        }
        let peers: Vec<_> = self.up[at].keys().copied().collect();
        self.wanted.retain(|(one, other)| *one != at && *other != at);
        self.with(at, |_, fx| peers.into_iter().for_each(|with| fx.part(peer(with))));
        self.happens.retain(|_, (node, _)| *node != at);
        self.due[at] = None;
    }

    fn with(&mut self, at: usize, act: impl FnOnce(&mut MeshPlane, &mut Fx<'_>)) {
        let now = self.now();
        let (ids, apart, up, lanes) = (&self.ids, &self.apart, &mut self.up, &mut self.lanes);
        let (closed, said, wanted, shut) = (&mut self.closed, &mut self.said, &self.wanted, &self.shut);
        let (out, room, troubles, looked) = (Vec::new(), Vec::new(), &mut self.troubles, &mut self.looked);
        let mut fx = Fx {
            me: at,
            now,
            ids,
            apart,
            up,
            lanes,
            out,
            room,
            closed,
            said,
            wanted,
            looked,
            shut,
            sites: &self.sites,
            troubles,
        };
        act(&mut self.planes[at], &mut fx);
        for (after, node, what) in core::mem::take(&mut fx.out) {
            self.number += 1;
            self.happens.insert((now + after, self.number), (node, what));
        }
    }

    fn drain(&mut self, at: usize) {
        self.with(at, |plane, fx| {
            for _ in 0..100 {
                plane.drain(fx);
                while plane.poll_event().is_some() {}
                match plane.poll_timeout() {
                    Some((due, _)) if due <= fx.now => plane.handle_timeout(fx.now),
                    _ => return,
                }
            }
            panic!("node {} spins", fx.me);
        });
        self.due[at] = self.planes[at].poll_timeout().map(|(due, _)| due);
    }

    fn happen(&mut self, at: usize, what: Happens) {
        let (now, plane) = (self.now(), &mut self.planes[at]);
        let stands = |lane: usize| self.lanes[lane].open;
        match what {
            Happens::Up(with) => {
                plane.handle(now, In::Up(peer(with), self.ids[with], Incarnation { epoch: 1, random: 1 }));
            }
            Happens::Down(with, why) => plane.handle(now, In::Down(peer(with), why)),
            Happens::Opened(at) if stands(at) => {
                plane.handle(now, In::Opened(peer(self.lanes[at].ends[0]), lane(at), &self.lanes[at].head));
            }
            Happens::Msg(on, mut message) if stands(on) => {
                let from = self.lanes[on].ends.into_iter().find(|end| *end != at).unwrap();
                if let (Some(time), [WANT, _, clock @ ..]) = (self.liars.get(&from), &mut message[..]) {
                    clock.copy_from_slice(&(time.as_millis() as u64).to_le_bytes());
                }
                plane.handle(now, In::Msg(peer(from), lane(on), 0, &message));
            }
            Happens::Opened(_) | Happens::Msg(..) => {}
            Happens::Closed(at, why) => plane.handle(now, In::Closed(lane(at), why)),
            Happens::Unreached(id) => plane.handle(now, In::Unreached(id)),
            Happens::Done(ticket, done) => plane.handle(now, In::Job(ticket, done)),
            Happens::Stored(ticket) => plane.handle(now, In::Stored(ticket, Err(StoreError::NoDirectory))),
        }
    }

    fn run(&mut self, time: Duration) {
        let end = self.now() + time;
        loop {
            let timer = self.due.iter().enumerate().filter_map(|(at, due)| Some(((*due)?, at))).min();
            let next = self.happens.first_key_value().map(|(key, _)| key.0);
            match (next, timer) {
                (Some(next), timer) if next <= end && timer.is_none_or(|(due, _)| next <= due) => {
                    self.now = Some(next.max(self.now()));
                    let (_, (node, what)) = self.happens.pop_first().unwrap();
                    self.happen(node, what);
                    // What comes at once is one turn of the driver.
                    let more = self.happens.first_key_value();
                    if more.is_none_or(|((at, _), (to, _))| *at > next || *to != node) {
                        self.drain(node);
                    }
                }
                (_, Some((due, node))) if due <= end => {
                    self.now = Some(due.max(self.now()));
                    let now = self.now();
                    self.planes[node].handle_timeout(now);
                    self.drain(node);
                }
                _ => break,
            }
        }
        self.now = Some(end);
    }

    /// From now on these do not hear the others; nobody: all hear all.
    fn part(&mut self, apart: Vec<usize>) {
        self.apart = apart;
        let is_cut = |a: &usize, b: &usize| self.apart.contains(a) != self.apart.contains(b);
        for joined in self.lanes.iter_mut().filter(|joined| is_cut(&joined.ends[0], &joined.ends[1])) {
            joined.open = false;
        }
        for (at, up) in self.up.iter_mut().enumerate() {
            up.retain(|with, _| {
                if is_cut(&at, with) {
                    self.number += 1;
                    let when = self.now.unwrap_or(Instant::ZERO) + DELAY;
                    self.happens.insert((when, self.number), (at, Happens::Down(*with, Gone::Unreachable)));
                }
                !is_cut(&at, with)
            });
        }
    }

    /// An application disconnects two nodes.
    fn disconnect(&mut self, one: usize, other: usize) {
        let now = self.now();
        let ends = [one, other];
        let between = |joined: &&mut Joined| ends.iter().all(|end| joined.ends.contains(end));
        self.lanes.iter_mut().filter(between).for_each(|joined| joined.open = false);
        for (at, with) in [(one, other), (other, one)] {
            self.up[at].remove(&with);
            self.number += 1;
            self.happens.insert((now, self.number), (at, Happens::Down(with, Gone::Closed)));
        }
    }

    /// How many others a node finds.
    fn finds(&self, at: usize) -> usize {
        self.views[at].0.lock().unwrap().index.find(&crate::pred!(number)).len()
    }

    fn missing(&self) -> usize {
        (0..self.planes.len()).filter(|at| self.finds(*at) < self.planes.len()).count()
    }
}

/// More at once than a node has places for.
#[test]
fn a_crowd_that_one_node_invited_finds_itself() {
    let mut town = Town::default();
    let first = town.add(None);
    (0..66).for_each(|_| _ = town.add(Some(first)));
    town.run(Duration::from_secs(6));
    assert_eq!(town.missing(), 0);
}

/// A machine that everybody joined by, and clients behind routers that let nobody in; `hidden` ones say nothing of themselves,
/// too. Once all have come, no lane is opened or closed any more, and all find all who can be found.
fn clients_stay(clients: usize, hidden: bool) {
    let mut town = Town::default();
    let first = town.add(None);
    town.hidden = hidden;
    for client in 1..=clients {
        town.shut.insert(client);
        town.add(Some(first));
        town.run(Duration::from_millis(20));
    }
    town.run(Duration::from_secs(120));
    let (lanes, closed) = (town.lanes.len(), town.closed);
    assert!(lanes <= clients * 2, "{lanes} lanes were opened");
    town.run(Duration::from_secs(60));
    assert_eq!((town.lanes.len(), town.closed), (lanes, closed));
    let found = if hidden { 1 } else { clients + 1 };
    assert!((0..=clients).all(|client| town.finds(client) == found));
}

#[test]
fn ninety_clients_stay() {
    clients_stay(90, false);
    clients_stay(90, true);
}

#[test]
#[ignore = "takes minutes"]
fn five_hundred_clients_stay() {
    clients_stay(500, false);
}

/// Many more than [`CROWD`].
#[test]
fn four_hundred_hidden_clients_stay() {
    clients_stay(400, true);
}

/// Nearly as many as a node has places for.
#[test]
#[ignore = "takes a minute: cargo test -p net-proto --lib clients_stay -- --ignored"]
fn two_thousand_hidden_clients_stay() {
    clients_stay(2_000, true);
}

#[test]
fn two_nodes_find_each_other_again_however_often_an_application_disconnects_them() {
    let mut town = Town::default();
    let first = town.add(None);
    let other = town.add(Some(first));
    town.run(Duration::from_secs(10));
    for round in 0..8 {
        town.disconnect(first, other);
        town.run(Duration::from_secs(5));
        assert_eq!(town.missing(), 0, "round {round}");
    }
}

/// It may end before a minute is over, and whoever invited it be away when it comes back.
#[test]
fn who_just_joined_remembers_others_within_seconds() {
    let mut town = Town::default();
    let first = town.add(None);
    let node = town.add(Some(first));
    town.run(Duration::from_secs(3));
    let next = town.add(Some(first));
    town.run(Duration::from_secs(8));
    for other in [first, next] {
        assert!(town.planes[node].kept.places(&town.ids[other]).is_some(), "node {other}");
    }
}

/// They try many others, for a shorter round trip and to see who can be dialled.
#[test]
fn no_association_stays_that_nobody_wants() {
    let mut town = Town::default();
    let first = town.add(None);
    (0..50).for_each(|_| _ = town.add(Some(first)));
    town.run(Duration::from_secs(3600));
    assert_eq!(town.missing(), 0);
    for (plane, up) in town.planes.iter().zip(&town.up) {
        let wanted = if plane.me == town.ids[first] { 50 } else { 1 };
        assert!(up.len() <= plane.lanes.len() + wanted, "{} links, {} peers", plane.lanes.len(), up.len());
    }
}

/// Among three each wants both others.
#[test]
fn links_that_are_wanted_stay_and_cost_no_news() {
    let mut town = Town::default();
    let first = town.add(None);
    (0..2).for_each(|_| _ = town.add(Some(first)));
    town.run(Duration::from_secs(10));
    (town.closed, town.said) = (0, [0; 8]);
    town.run(Duration::from_secs(600));
    assert_eq!((town.missing(), town.closed, town.said), (0, 0, [0; 8]));
}

/// A disk was copied. Each of the two takes back what the other one says, and would do so without end.
#[test]
fn two_nodes_with_one_identity_do_not_keep_the_mesh_busy() {
    let mut town = Town::default();
    let first = town.add(None);
    (0..8).for_each(|_| _ = town.add(Some(first)));
    town.run(Duration::from_secs(10));
    town.add_as(5, Some(3));
    town.run(Duration::from_secs(60));
    town.said = [0; 8];
    town.run(Duration::from_secs(500));
    assert!(town.said[usize::from(GIVE)] < 500, "{:?}", town.said);
}

/// What the other one said last stands in its name until then.
#[test]
fn who_shared_its_identity_is_heard_again_after_ten_minutes() {
    let mut town = Town::default();
    let first = town.add(None);
    (0..8).for_each(|_| _ = town.add(Some(first)));
    town.run(Duration::from_secs(10));
    let copy = town.add_as(5, Some(3));
    town.run(Duration::from_secs(60));
    town.end(copy, false);
    town.run(Duration::from_secs(11 * 60));
    for (at, view) in town.views[..=8].iter().enumerate() {
        let found = view.0.lock().unwrap().index.find(&crate::pred!(number == 5));
        assert_eq!(found.len(), 1, "node {at}");
    }
}

/// Others still know it from before, and hear of its links before they hear that it is back.
#[test]
fn who_has_only_one_neighbour_is_found_again_after_a_restart() {
    let mut town = Town::default();
    town.shut.extend([1, 2, 3]);
    let first = town.add(None);
    town.add(Some(first));
    town.add(Some(first));
    town.run(Duration::from_secs(10));
    town.end(1, true);
    town.run(Duration::from_secs(1));
    assert_eq!(town.finds(2), 2);
    let again = town.add_as(1, Some(first));
    town.run(Duration::from_secs(10));
    assert_eq!([0, 2, again].map(|at| town.finds(at)), [3; 3]);
}

/// Laptops dial each other in an office, and are taken home.
#[test]
fn who_moved_has_to_be_dialled_anew() {
    let mut town = Town::default();
    let first = town.add(None);
    (0..3).for_each(|_| _ = town.add(Some(first)));
    town.run(Duration::from_secs(100));
    let dialable = |town: &Town, who: usize| {
        let known = town.views[first].0.lock().unwrap();
        known.node(&town.ids[who]).is_some_and(|node| node.dialable)
    };
    assert!(dialable(&town, 2));
    town.shut.insert(2);
    for (here, proven) in [([10, 0, 0, 77], true), ([192, 168, 7, 1], false)] {
        let now = town.now();
        town.planes[2].command(now, Command::Here { addresses: vec![(here, 7).into()] });
        town.drain(2);
        town.run(Duration::from_secs(100));
        assert_eq!((dialable(&town, 2), town.missing()), (proven, 0));
    }
}

/// Each of them asks for the other by what only they can sign.
#[test]
fn two_nodes_with_one_identity_are_told_while_both_are_there() {
    let mut town = Town::default();
    let first = town.add(None);
    (0..8).for_each(|_| _ = town.add(Some(first)));
    town.run(Duration::from_secs(10));
    assert_eq!(town.troubles, []);
    let copy = town.add_as(5, Some(3));
    town.run(Duration::from_secs(60));
    town.troubles.sort_by_key(|(node, _)| *node);
    let told = vec![(5, Trouble::IdentityInUse), (copy, Trouble::IdentityInUse)];
    assert_eq!(town.troubles, told);
    town.run(Duration::from_secs(3600));
    assert_eq!(town.troubles, told, "once");
    town.part(vec![copy]);
    town.run(Duration::from_secs(1300));
    town.troubles.drain(..2);
    town.troubles.sort_by_key(|(node, _)| *node);
    assert_eq!(town.troubles, [(5, Trouble::IdentityFree), (copy, Trouble::IdentityFree)]);
}

/// Whoever only waits for what it publishes would not notice for half a minute.
#[test]
fn who_is_connected_to_an_earlier_life_of_a_node_looks_for_it() {
    let mut town = Town::default();
    let first = town.add(None);
    (0..2).for_each(|_| _ = town.add(Some(first)));
    town.run(Duration::from_secs(10));
    town.looked.clear();
    town.add_as(2, Some(first));
    town.run(Duration::from_secs(10));
    assert!(town.looked.contains(&(1, 2)), "{:?}", town.looked);
}

/// Somebody kept what an earlier life said whose clock was ahead, and shows it piece by piece.
#[test]
fn what_an_earlier_life_said_is_no_other_node() {
    let mut town = Town::default();
    let [first, node] = [None, Some(0)].map(|by| town.add(by));
    town.run(Duration::from_secs(10));
    let mut seed = [7; 32];
    seed[..8].copy_from_slice(&(node as u64).to_le_bytes());
    let mut before = Issuer::new(MeshId([1; 32]), Identity::from_seed(&seed));
    for hours in 1..6 {
        let wall = ((NOON + Duration::from_secs(3600 * hours)).as_micros()) as Micros;
        let kept = before.issue(wall, NODE, b"", 6 * 3600, &NodeSays::default().to_vec()).unwrap();
        let now = town.now();
        town.planes[first].command(now, Command::Spread { call: 0, statement: kept.to_vec() });
        town.drain(first);
        town.run(Duration::from_secs(5));
    }
    assert_eq!((town.missing(), &town.troubles), (0, &vec![]));
    let known = town.views[first].0.lock().unwrap();
    assert_eq!(known.node(&town.ids[node]).unwrap().addresses.len(), 1, "what it says itself holds");
}

/// It knows two clocks, its own and that of the machine in the middle.
#[test]
fn a_clock_that_is_hours_behind_hides_nobody_who_has_one_neighbour() {
    let mut town = Town::default();
    let first = town.add(None);
    for client in 1..=4 {
        town.shut.insert(client);
        town.behind = Duration::from_secs(if client == 4 { 9 * 3600 } else { 0 });
        town.add(Some(first));
    }
    town.run(Duration::from_secs(10));
    // Clocks are read once a minute.
    let unix = NOON - town.behind + town.now().since(Instant::ZERO);
    let now = town.now();
    town.planes[4].handle(now, In::Wall(WallClock { unix, max_error: Duration::ZERO }));
    town.drain(4);
    town.run(Duration::from_secs(10));
    assert_eq!(town.missing(), 0);
}

/// On some systems nobody counts the time meanwhile, and a laptop wakes up elsewhere.
#[test]
fn who_often_sleeps_for_less_than_an_hour_is_found_by_what_it_can_do() {
    let mut town = Town::default();
    town.add(None);
    for nap in 1..=9 {
        town.run(Duration::from_secs(60));
        let (now, slept) = (town.now(), Duration::from_secs(3000) * nap);
        let unix = NOON + now.since(Instant::ZERO) + slept;
        town.planes[0].handle(now, In::Wall(WallClock { unix, max_error: Duration::ZERO }));
        let addresses = vec![([10, 0, 1, nap as u8], 7).into()];
        town.planes[0].command(now, Command::Here { addresses });
        town.drain(0);
        assert_eq!(town.finds(0), 1, "after nap {nap}");
    }
}

/// What they said of themselves is over by then.
#[test]
fn parts_that_were_apart_for_hours_find_each_other() {
    let mut town = Town::default();
    let first = town.add(None);
    (0..5).for_each(|_| _ = town.add(Some(first)));
    town.run(Duration::from_secs(100));
    town.part(vec![0, 1, 2]);
    town.run(Duration::from_secs(7 * 3600));
    assert_eq!((town.finds(0), town.finds(5)), (3, 3));
    town.part(Vec::new());
    town.run(Duration::from_secs(100));
    assert_eq!(town.missing(), 0);
}

/// Its grants take all the room that there is for what applications say.
#[test]
fn who_says_much_says_who_it_is_all_the_same_and_names_its_links() {
    let [root, me] = [1, 2].map(|n| Identity::from_seed(&[n; 32]));
    let (mut now, wall) = (Instant::ZERO + DELAY, NOON.as_micros() as Micros);
    let mut own = Own::new(Issuer::new(MeshId(root.id().0), me), Incarnation { epoch: 1, random: 1 });
    own.here(NodeSays::default(), false);
    let hour = Duration::from_secs(3600);
    let refused = (0..=255).find_map(|n| {
        let grant = root.grant(EntityId([n; 32])).join().ttl(hour).issue(NOON).unwrap();
        own.give(wall, &grant).err()
    });
    assert!(matches!(refused, Some(crate::statement::StatementError::TooMuch { .. })));
    (0..30).for_each(|n| own.link(now, &EntityId([n; 32]), Some(DELAY), true));
    own.say(7, b"app".to_vec(), vec![1; 1000]);
    own.say(UNASKED, b"calls 0".to_vec(), vec![2; 1000]);
    now += Duration::from_secs(1);
    let mut events = VecDeque::new();
    let said = own.due(now, wall, &mut events);
    assert_eq!(said.iter().map(|said| said.kind).collect::<Vec<_>>(), [NODE, LINKS]);
    assert_eq!(LinksSay::decode_exact(&said[1].body).unwrap().0.len(), 30);
    assert!(matches!(events[0], Event::Said { call: 7, result: Err(SayError::Statement(_)) }));
    // Nobody waits for the other one: it is said when there is room.
    let due = own.poll_timeout().unwrap();
    assert!(due > now && own.due(due, wall, &mut events).is_empty());
    let (due, later) = (own.poll_timeout().unwrap(), wall + 2 * hour.as_micros() as Micros);
    let said = own.due(due, later, &mut events);
    assert_eq!(said.iter().map(|said| &said.key[..]).collect::<Vec<_>>(), [b"calls 0"]);
}

#[test]
fn what_a_part_says_is_said_again_and_what_it_withdrew_is_not() {
    let me = Identity::from_seed(&[1; 32]);
    let mut own = Own::new(Issuer::new(MeshId([1; 32]), me), Incarnation { epoch: 1, random: 1 });
    own.here(NodeSays::default(), false);
    let tags = |own: &mut Own, after: Duration| -> Vec<(Vec<u8>, Vec<u8>)> {
        let said = own.due(Instant::ZERO + after, (NOON + after).as_micros() as Micros, &mut VecDeque::new());
        said.into_iter().filter(|said| said.kind == TAGS).map(|said| (said.key, said.body)).collect()
    };
    own.say(1, b"stays".to_vec(), vec![1]);
    own.say(2, b"goes".to_vec(), vec![2]);
    assert_eq!(tags(&mut own, DELAY).len(), 2);
    own.say(3, b"goes".to_vec(), Vec::new());
    assert_eq!(tags(&mut own, DELAY * 2), [(b"goes".to_vec(), Vec::new())]);
    assert_eq!(tags(&mut own, DELAY + RENEWAL), [(b"stays".to_vec(), vec![1])]);
}

/// What many nodes have to say at a time travels together.
#[test]
fn links_that_change_at_different_times_are_told_together() {
    // When a node tells its links, by its wall clock. It began so long before noon, and gets links these milliseconds after.
    let told = |n: u8, before: Duration, links: [u64; 2]| {
        let wall = |now: Instant| (NOON - before + now.since(Instant::ZERO)).as_micros() as Micros;
        let me = Identity::from_seed(&[n; 32]);
        let mut own = Own::new(Issuer::new(MeshId([1; 32]), me), Incarnation { epoch: 1, random: 1 });
        own.here(NodeSays::default(), false);
        let noon = Instant::ZERO + before;
        let (mut now, mut told, mut events) = (noon, Vec::new(), VecDeque::new());
        let mut run = |own: &mut Own, end: Instant| {
            while let Some(due) = own.poll_timeout().filter(|due| *due <= end) {
                now = due.max(now);
                let said = own.due(now, wall(now), &mut events);
                told.extend(said.iter().filter(|said| said.kind == LINKS).map(|_| wall(now)));
            }
            now = end;
        };
        for (id, millis) in (1..).zip(links) {
            let at = noon + Duration::from_millis(millis);
            run(&mut own, at);
            own.link(at, &EntityId([id; 32]), Some(DELAY), false);
        }
        run(&mut own, noon + Duration::from_secs(10));
        told
    };
    let one = told(2, Duration::from_millis(5_300), [100, 900]);
    let other = told(3, Duration::from_millis(77_001), [400, 2_600]);
    assert_eq!([one.len(), other.len()], [2; 2]);
    assert!(one[0] < other[0], "the first one is needed soon");
    assert_eq!(one[1], other[1]);
}

#[test]
fn the_names_of_a_node_go_with_it() {
    let (me, who) = (EntityId([1; 32]), Identity::from_seed(&[2; 32]));
    let mut known = Known::new(me);
    let node = NodeSays { names: vec!["acme".into()], ..NodeSays::default() };
    let said = Issuer::new(MeshId([1; 32]), who).issue(1, NODE, b"", 60, &node.to_vec()).unwrap();
    known.hear(&said, true);
    known.index.reach(&said.issuer, Some(DELAY));
    assert_eq!(known.index.find(&crate::pred!(bears("acme"))).len(), 1);
    known.hear(&said, false);
    assert_eq!(known.index.caps(&said.issuer), None);
}

/// It may be gone, and nobody may know it. What it revoked stays until the root revokes everything.
#[test]
fn a_deputy_revokes_by_the_grant_that_it_shows() {
    let [root, deputy, node] = [1, 2, 3].map(|n| Identity::from_seed(&[n; 32]));
    let (mesh, wall) = (MeshId(root.id().0), NOON.as_micros() as Micros);
    let (mut authority, mut book) = (Authority::new(&mesh).expect("a root"), Book::new(mesh));
    let first = root.grant(deputy.id()).join().hops(1).issue(NOON).unwrap();
    let second = deputy.grant(node.id()).join().under(&first).issue(NOON).unwrap();
    let by_deputy = first.void(&deputy, wall, Some(node.id())).unwrap();
    let by_node = second.void(&node, wall, Some(deputy.id())).unwrap();
    let admits = |said| members::admit(&authority, wall, &book, &node.id(), said, false).is_some();
    assert_eq!([&by_deputy, &by_node].map(admits), [true, false]);
    assert_eq!(book.tell(by_deputy.clone()).len(), 1);
    authority.hear(wall, &by_deputy);
    let kept = |room| members::revoked(&book, room);
    assert_eq!(kept(file::ROOM), by_deputy.to_vec(), "it is on the disk, too");
    assert_eq!(members::idle(&authority, &book), []);
    authority.hear(wall, &void(&root, wall, Some(deputy.id())).unwrap());
    assert_eq!(members::idle(&authority, &book), [], "it may be admitted again");
    authority.hear(wall, &void(&root, wall, None).unwrap());
    assert_eq!(members::idle(&authority, &book), [by_deputy.slot()]);
}
