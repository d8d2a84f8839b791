//! One node by itself in a mesh with a root, with a disk: what it makes of grants and revocations.

use core::mem::take;
use std::string::String;

use super::*;
use crate::authority::{No, Over, Right};
use crate::mesh::flood::{Frame, MAX_FRAME, Want};
use crate::statement::VOID;
use crate::storage::{StoreResult, Stored};

const DAY: Duration = Duration::from_secs(86_400);

fn identity(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

fn root() -> Identity {
    identity(1)
}

fn mesh() -> MeshId {
    MeshId(root().id().0)
}

type Disk = BTreeMap<String, Vec<u8>>;

/// What the plane asked for, and what it is told.
struct Desk {
    authority: Authority,
    disk: Disk,
    /// Grants that it came to show.
    shown: Vec<Vec<u8>>,
    done: Vec<(Ticket, JobDone)>,
    stored: Vec<(Ticket, StoreResult)>,
}

impl Effects for Desk {
    fn watch_for(&mut self, _: u8, _: Peer, _: Duration) {}

    fn direct(&self, _: Peer) -> Option<Direct> {
        Some(Direct { rtt: DELAY, came: false, from: None })
    }

    fn authority(&mut self) -> Option<&mut Authority> {
        Some(&mut self.authority)
    }

    fn show(&mut self, grant: Vec<u8>) {
        self.shown.push(grant);
    }

    fn open(&mut self, _: Peer, _: &LaneSpec<'_>) -> Option<Lane> {
        None
    }

    fn largest(&self, _: Lane) -> Option<usize> {
        None
    }

    fn reserve(&mut self, _: Lane, _: usize) -> Option<&mut [u8]> {
        None
    }

    fn commit(&mut self, _: Lane, _: usize) -> u64 {
        0
    }

    fn close(&mut self, _: Lane, _: u16) {}

    fn consumed(&mut self, _: Lane, _: usize) {}

    fn store(&mut self, ticket: Ticket, op: StoreOp) {
        let result = match op {
            StoreOp::List => Stored::Names(self.disk.keys().cloned().collect()),
            StoreOp::Read { file, len, .. } => {
                Stored::Data(self.disk[&file].iter().copied().take(len as usize).collect())
            }
            StoreOp::Write { file, data, .. } => {
                self.disk.insert(file, data);
                Stored::Done
            }
            StoreOp::Rename { from, to } => {
                let data = self.disk.remove(&from).unwrap();
                self.disk.insert(to, data);
                Stored::Done
            }
            _ => Stored::Done,
        };
        self.stored.push((ticket, Ok(result)));
    }

    fn job(&mut self, ticket: Ticket, job: Job) {
        self.done.push((ticket, job.run()));
    }
}

struct Alone {
    plane: MeshPlane,
    desk: Desk,
    now: Instant,
}

impl Alone {
    /// Number `who`, who was started at [`NOON`] with this grant.
    fn new(who: u8, grant: &Grant, disk: Disk) -> Self {
        let id = identity(who);
        let view = Arc::new(Seen(Mutex::new(Known::new(id.id()))));
        let plane = MeshPlane::new(id, Incarnation { epoch: 1, random: 1 }, mesh(), view);
        let (shown, done, stored) = (Vec::new(), Vec::new(), Vec::new());
        let desk = Desk { authority: Authority::new(&mesh()).unwrap(), disk, shown, done, stored };
        let mut alone = Self { plane, desk, now: Instant::ZERO };
        alone.wait(Duration::from_secs(1));
        let join = Command::Join {
            bound: Vec::new(),
            addresses: Vec::new(),
            relays: false,
            hidden: false,
            closed: false,
            names: Vec::new(),
            apart: false,
            lasts: false,
            grant: grant.to_vec(),
        };
        alone.plane.command(alone.now, join);
        alone.run();
        alone
    }

    fn unix(&self) -> Duration {
        NOON + self.now.since(Instant::ZERO)
    }

    /// Lets time pass, at once.
    fn wait(&mut self, time: Duration) {
        self.now += time;
        let wall = WallClock { unix: self.unix(), max_error: Duration::ZERO };
        self.plane.handle(self.now, In::Wall(wall));
        self.plane.handle_timeout(self.now);
        self.run();
    }

    /// Everything that is due now.
    fn run(&mut self) {
        loop {
            self.plane.drain(&mut self.desk);
            while self.plane.poll_event().is_some() {}
            let (done, stored) = (take(&mut self.desk.done), take(&mut self.desk.stored));
            let is_due = self.plane.poll_timeout().is_some_and(|(at, _)| at <= self.now);
            if done.is_empty() && stored.is_empty() && !is_due {
                return;
            }
            done.into_iter().for_each(|(ticket, done)| self.plane.handle(self.now, In::Job(ticket, done)));
            stored.into_iter().for_each(|(ticket, all)| self.plane.handle(self.now, In::Stored(ticket, all)));
            self.plane.handle_timeout(self.now);
        }
    }

    /// The flood brings this.
    fn hear(&mut self, said: &Statement) {
        self.plane.command(self.now, Command::Spread { call: 0, statement: said.to_vec() });
        self.run();
    }

    /// Somebody says that it is a member, by this grant.
    fn joined(&mut self, who: &Identity, grant: &Grant) {
        let wall = self.unix().as_micros() as Micros;
        let node = NodeSays { proof: grant.to_vec(), ..NodeSays::default() };
        let said = Issuer::new(mesh(), who.clone()).issue(wall, NODE, b"", 6 * 3600, &node.to_vec());
        self.hear(&said.unwrap());
    }

    /// Who has this grant becomes neighbour number `n`, and says that its clock is so far ahead.
    fn meets(&mut self, n: usize, grant: &Grant, ahead: Duration) {
        self.meets_at(n, grant, self.unix() + ahead);
    }

    /// The same with any time.
    fn meets_at(&mut self, n: usize, grant: &Grant, time: Duration) {
        self.desk.authority.show(&grant.to(), grant.clone());
        self.plane.handle(self.now, In::Up(peer(n), grant.to(), Incarnation { epoch: 1, random: 1 }));
        self.plane.handle(self.now, In::Opened(peer(n), lane(n), &[1, 1]));
        let clock = time.as_millis() as u64;
        self.gets(n, &Want { wants: true, clock }.frame());
    }

    /// Neighbour number `n` sends a frame.
    fn gets(&mut self, n: usize, frame: &[u8]) {
        self.plane.handle(self.now, In::Msg(peer(n), lane(n), 0, frame));
        self.run();
    }

    /// Somebody tells a grant.
    fn told(&mut self, by: &Identity, grant: &Grant) {
        // What is said at the same time has no order.
        self.wait(Duration::from_millis(1));
        let wall = self.unix().as_micros() as Micros;
        let ttl = grant.ends().as_secs() - self.unix().as_secs();
        let mut issuer = Issuer::new(mesh(), by.clone());
        self.hear(&issuer.issue(wall, GIVEN, &grant.to().0, ttl as u32, &grant.to_vec()).unwrap());
    }

    /// By which grants somebody may be here.
    fn joins(&mut self, who: EntityId) -> Vec<Grant> {
        self.plane.command(self.now, Command::Rights { call: 7, ask: Ask::Joins(who, Vec::new()) });
        self.plane.drain(&mut self.desk);
        let answer = core::iter::from_fn(|| self.plane.poll_event()).find(|event| event.call() == 7);
        let Some(Event::Joins { grants, .. }) = answer else { panic!("{answer:?}") };
        grants.iter().map(|grant| Grant::decode_exact(grant).unwrap()).collect()
    }

    /// What it shows now.
    fn shows(&self) -> Grant {
        Grant::decode_exact(&self.plane.own.node().proof).unwrap()
    }
}

/// Any member can tell one after the other.
#[test]
fn a_node_of_a_mesh_without_a_root_keeps_no_grants() {
    let grant = root().grant(identity(3).id()).join().issue(NOON).unwrap().to_vec();
    let kept = |mesh| {
        let view = Arc::new(Seen(Mutex::new(Known::new(identity(3).id()))));
        let mut plane = MeshPlane::new(identity(3), Incarnation { epoch: 1, random: 1 }, mesh, view);
        plane.get(&grant);
        plane.given.len()
    };
    assert_eq!([kept(mesh()), kept(MeshId([7; 32]))], [1, 0]);
}

/// Any member that may pass on its grant can tell a longer one, and revoke it.
#[test]
fn who_was_let_in_by_the_root_is_not_shut_out_by_a_deputy() {
    let (root, deputy, me) = (root(), identity(2), identity(3).id());
    let above = root.grant(deputy.id()).join().hops(1).issue(NOON).unwrap();
    let grant = |from, days| root.grant(me).join().hops(1).ttl(DAY * days).issue(NOON + DAY * from).unwrap();
    let passed_on = |days: u32| deputy.grant(me).join().ttl(DAY * days).under(&above).issue(NOON).unwrap();
    let first = grant(0, 30);
    let mut node = Alone::new(3, &first, Disk::new());
    node.joined(&deputy, &above);
    for days in 100..103 {
        node.told(&deputy, &passed_on(days));
    }
    assert_eq!((node.shows(), &node.desk.shown), (first.clone(), &vec![]));
    // Only when there is nothing else.
    node.wait(DAY * 30);
    assert_eq!(node.shows(), passed_on(102));
    // The next one of the root ends sooner, and is there when it is needed.
    let next = grant(30, 30);
    node.told(&root, &next);
    assert_eq!(node.shows(), passed_on(102));
    let wall = node.unix().as_micros() as Micros;
    node.hear(&void(&root, wall, Some(deputy.id())).unwrap());
    node.wait(Duration::from_secs(60));
    assert_eq!(node.shows(), next);
    // A new life knows it, too.
    let again = Alone::new(3, &first, node.desk.disk);
    assert_eq!(again.shows(), next);
}

/// With a part of its own at the end it looks like the root of the grant, and like one that nobody else can revoke.
#[test]
fn a_deputy_does_not_pass_for_the_root_by_a_padded_grant() {
    let (root, deputy, me) = (root(), identity(2), identity(3).id());
    let above = root.grant(deputy.id()).join().hops(1).issue(NOON).unwrap();
    let first = root.grant(me).join().ttl(DAY).issue(NOON).unwrap();
    let longer = deputy.grant(me).join().under(&above).issue(NOON).unwrap();
    let (both, last) = (longer.to_vec(), above.to_vec());
    let again = &both[1..both.len() - (last.len() - 1)];
    let padded = Grant::decode_exact(&[&[3][..], &both[1..], again].concat()).unwrap();
    assert!(padded.is_signed(&mesh()) && padded.deputies().count() == 0);
    let mut node = Alone::new(3, &first, Disk::new());
    node.joined(&deputy, &above);
    node.told(&deputy, &padded);
    assert_eq!(node.shows(), first);
    node.wait(DAY);
    assert_eq!(node.shows(), longer);
}

/// Any member can tell one that is worth nothing, with any time: whoever went by that would revoke what is granted later, too.
#[test]
fn only_what_lets_a_node_in_counts_as_its_grant() {
    let (root, member, other) = (root(), identity(2), identity(4).id());
    let grant = |to, at| root.grant(to).join().issue(at).unwrap();
    let mut node = Alone::new(3, &grant(identity(3).id(), NOON), Disk::new());
    node.joined(&member, &grant(member.id(), NOON));
    let worthless = member.grant(other).in_mesh(mesh()).join().call("*").issue(NOON + DAY * 10_000).unwrap();
    node.told(&member, &worthless);
    assert_eq!(node.joins(other), []);
    // The root's clock was ahead, and what it gives counts at once.
    let ahead = grant(other, NOON + DAY);
    node.told(&root, &ahead);
    assert_eq!(node.joins(other), core::slice::from_ref(&ahead));
    let wall = ahead.since();
    node.hear(&void(&root, wall, Some(other)).unwrap());
    assert_eq!(node.joins(other), []);
    let next = grant(other, NOON + DAY * 2);
    node.told(&root, &next);
    assert_eq!(node.joins(other), [next]);
}

/// Programs beside it are let in by its grant.
#[test]
fn a_grant_that_cannot_be_passed_on_replaces_none_that_can_until_that_is_over() {
    let (root, me) = (root(), identity(3).id());
    let grant = |hops, days: u32| root.grant(me).join().hops(hops).ttl(DAY * days).issue(NOON).unwrap();
    let mut node = Alone::new(3, &grant(1, 10), Disk::new());
    node.told(&root, &grant(0, 30));
    assert_eq!(node.shows(), grant(1, 10));
    node.told(&root, &grant(1, 20));
    assert_eq!(node.shows(), grant(1, 20));
    node.wait(DAY * 20);
    assert_eq!(node.shows(), grant(0, 30));
}

/// All that a mesh revoked in years is told at once when a node starts again.
#[test]
fn many_revocations_are_read_before_all_members_are_looked_at() {
    const MANY: u64 = 2_000;
    let (root, me) = (root(), identity(3).id());
    let grant = root.grant(me).join().issue(NOON).unwrap();
    let mut node = Alone::new(3, &grant, Disk::new());
    let said = void(&root, NOON.as_micros() as Micros, Over::Grant([0; 16])).unwrap();
    for n in 0..MANY {
        let mut key = said.key.clone();
        key[..8].copy_from_slice(&n.to_le_bytes());
        // Whoever tells it has checked it.
        let said = Statement { key, ..said.clone() };
        node.plane.command(node.now, Command::Spread { call: 0, statement: said.to_vec() });
    }
    node.wait(Duration::from_secs(1));
    let voids = |node: &Alone| node.plane.flood.book().iter().filter(|(_, said)| said.kind == VOID).count();
    assert_eq!(voids(&node), MANY as usize);
    assert!(node.plane.reviews <= 3, "{} times", node.plane.reviews);
    // One by one, it costs at most a part of the time.
    let before = node.plane.reviews;
    for n in 0..1_000u64 {
        let key = [&[1; 8][..], &n.to_le_bytes()].concat();
        node.hear(&Statement { key, ..said.clone() });
        node.wait(Duration::from_millis(1));
    }
    assert!(node.plane.reviews - before <= 10, "{} times", node.plane.reviews - before);
    for n in 1_000..1_002u64 {
        node.hear(&Statement { key: [&[1; 8][..], &n.to_le_bytes()].concat(), ..said.clone() });
    }
    assert!(node.plane.owes(), "the last one is not on the disk yet");
    node.wait(Duration::from_secs(1));
    assert!(!node.plane.owes());
    let again = Alone::new(3, &grant, node.desk.disk);
    assert_eq!(voids(&again), MANY as usize + 1_002);
    assert!(again.plane.reviews <= 3, "{} times", again.plane.reviews);
}

/// It makes deputies without end, and they choose the dates of their voids.
#[test]
fn little_stays_of_what_was_said_below_a_revoked_deputy() {
    let (root, deputy) = (root(), identity(2));
    let grant = root.grant(identity(3).id()).join().issue(NOON + DAY).unwrap();
    let above = root.grant(deputy.id()).join().hops(2).issue(NOON).unwrap();
    let [now, ahead, far] = [0u32, 30, 3_000].map(|days| (NOON + DAY * days).as_micros() as Micros);
    let own = above.void(&deputy, now + 1, Over::Grant([0; 16])).unwrap();
    let mut all = vec![own.clone()];
    for made in (10..20).map(identity) {
        let below = deputy.grant(made.id()).join().hops(1).under(&above).issue(NOON).unwrap();
        let said = below.void(&made, ahead, Over::Everything).unwrap();
        // Whoever tells it has checked it.
        all.extend((0..100).map(|n| Statement { key: vec![n; 16], ..said.clone() }));
        all.push(Statement { serial: far, ..said });
    }
    let voids = |node: &Alone| -> Vec<_> {
        let book = node.plane.flood.book();
        book.iter().filter(|(_, said)| book.stands_alone(said)).map(|(slot, _)| *slot).collect()
    };
    for over in [Over::Node(deputy.id()), Over::Everything, Over::Grant(above.name())] {
        let mut node = Alone::new(3, &grant, Disk::new());
        all.iter().for_each(|said| node.hear(said));
        assert_eq!(voids(&node).len(), 1_001, "none counts that outlasts its grant by years");
        node.hear(&void(&root, now, over).unwrap());
        node.wait(Duration::from_secs(60));
        let left = voids(&node);
        assert!(left.len() == 512 && left.contains(&own.slot()), "{} after {over:?}", left.len());
        all.iter().for_each(|said| node.hear(said));
        assert_eq!(voids(&node), left, "the others are refused when they come again");
        node.wait(Duration::from_secs(60));
        assert_eq!(voids(&Alone::new(3, &grant, node.desk.disk)), left);
    }
}

#[test]
fn made_up_deputies_keep_no_void_of_one_that_the_root_named_from_the_disk() {
    let (root, honest, liar, made) = (root(), identity(2), identity(4), identity(5));
    let named = |who: &Identity| root.grant(who.id()).join().hops(2).issue(NOON).unwrap();
    let below = liar.grant(made.id()).join().hops(1).under(&named(&liar)).issue(NOON).unwrap();
    let (now, over) = (NOON.as_micros() as Micros, Over::Grant([0; 16]));
    let (void, noise) =
        (named(&honest).void(&honest, now, over).unwrap(), below.void(&made, now, over).unwrap());
    let mut book = Book::new(mesh());
    book.tell(void.clone());
    for n in 0..200 {
        book.tell(Statement { key: vec![n; 16], ..noise.clone() });
    }
    let held = members::read(&members::revoked(&book, 2 * noise.to_vec().len()));
    assert_eq!((held.first(), held.len()), (Some(&void), 2));
}

#[test]
fn nor_one_from_below_another_that_the_root_named() {
    let (root, now) = (root(), NOON.as_micros() as Micros);
    let below = |above: &Identity, by: &Identity| {
        let named = root.grant(above.id()).join().hops(2).issue(NOON).unwrap();
        let held = above.grant(by.id()).join().hops(1).under(&named).issue(NOON).unwrap();
        held.void(by, now, Over::Grant([0; 16])).unwrap()
    };
    let mut book = Book::new(mesh());
    for made in [5, 6, 7] {
        let noise = below(&identity(4), &identity(made));
        (0..200).for_each(|n| _ = book.tell(Statement { key: vec![n; 16], ..noise.clone() }));
    }
    let voids = [8, 9, 10].map(|by| below(&identity(2), &identity(by)));
    voids.iter().for_each(|void| _ = book.tell(void.clone()));
    let held = members::read(&members::revoked(&book, 3 * voids[0].to_vec().len()));
    assert!(voids.iter().all(|void| held.contains(void)));
}

#[test]
fn a_node_that_ends_writes_the_voids_that_changed_no_answer() {
    let grant = root().grant(identity(3).id()).join().issue(NOON).unwrap();
    let mut node = Alone::new(3, &grant, Disk::new());
    node.wait(Duration::from_secs(70));
    let wall = node.unix().as_micros() as Micros;
    let said = Issuer::new(mesh(), identity(4)).issue(wall, VOID, b"", 86_400, &[]).unwrap();
    node.hear(&said);
    node.plane.leave(node.now);
    node.run();
    let again = Alone::new(3, &grant, node.desk.disk);
    assert_eq!(again.plane.flood.book().get(&said.slot()), Some(&said));
}

/// Voids of single grants last for a year.
#[test]
fn neighbours_that_tell_a_later_time_keep_no_revocation_from_a_node() {
    let root = root();
    let grant = |n| root.grant(identity(n).id()).join().issue(NOON).unwrap();
    let mut node = Alone::new(3, &grant(3), Disk::new());
    let wall = node.unix().as_micros() as Micros;
    let [before, after] = [4, 5].map(|n| void(&root, wall, Over::Grant(grant(n).name())).unwrap());
    node.hear(&before);
    node.meets(0, &grant(5), DAY * 800);
    node.meets(1, &grant(6), DAY * 800);
    node.wait(Duration::from_secs(1));
    assert!(node.plane.clock.mesh(node.now).is_some_and(|mesh| after.is_over(mesh)), "it is outvoted");
    node.gets(1, &[vec![GIVE], after.to_vec()].concat());
    node.wait(Duration::from_secs(60));
    // A new life knows of both, too.
    let again = Alone::new(3, &grant(3), node.desk.disk.clone());
    for (authority, n) in [&node, &again].into_iter().flat_map(|at| [4, 5].map(|n| (&at.desk.authority, n))) {
        let may = authority.may(wall, &identity(n).id(), Right::Join, "", Some(&grant(n)));
        assert_eq!(may, Err(No::Revoked), "number {n}");
    }
}

#[test]
fn a_member_does_not_outvote_a_clock_with_those_that_it_lets_in() {
    let (root, liar) = (root(), identity(2));
    let grant = |n| root.grant(identity(n).id()).join().hops(1).issue(NOON).unwrap();
    let (mut node, above) = (Alone::new(3, &grant(3), Disk::new()), grant(2));
    node.meets(0, &grant(4), Duration::ZERO);
    node.meets(1, &above, DAY);
    for n in 10..15 {
        let made = liar.grant(identity(n).id()).join().under(&above).issue(NOON).unwrap();
        node.meets(usize::from(n), &made, DAY);
        assert_eq!(node.plane.clock.mesh(node.now), Some(node.unix().as_micros() as Micros));
    }
}

impl Alone {
    /// Two neighbours tell this time.
    fn outvoted(&mut self, time: Duration) {
        for n in [20, 21] {
            self.meets_at(usize::from(n), &root().grant(identity(n).id()).join().issue(NOON).unwrap(), time);
        }
        self.wait(Duration::from_secs(1));
    }

    fn knows(&self, who: &Identity) -> bool {
        self.plane.flood.book().of(&who.id()).next().is_some()
    }
}

/// By the one time its grant has not begun, by the other it is over.
#[test]
fn no_time_that_neighbours_tell_shuts_out_a_member_or_keeps_it_in() {
    let (root, deputy, member) = (root(), identity(2), identity(4));
    let above = root.grant(deputy.id()).join().hops(1).issue(NOON).unwrap();
    let grant = deputy.grant(member.id()).join().ttl(DAY / 24).under(&above).issue(NOON).unwrap();
    for time in [NOON - DAY * 800, NOON + DAY * 800] {
        let mut node = Alone::new(3, &root.grant(identity(3).id()).join().issue(NOON).unwrap(), Disk::new());
        node.outvoted(time);
        node.joined(&member, &grant);
        node.wait(Duration::from_secs(120));
        assert!(node.knows(&member) && node.knows(&identity(3)));
        node.wait(DAY / 24);
        assert!(!node.knows(&member));
    }
}

#[test]
fn a_node_whose_clock_is_behind_hears_of_members_whose_grants_begin_later() {
    let (root, deputy, member) = (root(), identity(2), identity(4));
    let above = root.grant(deputy.id()).join().hops(1).issue(NOON).unwrap();
    let mut node = Alone::new(3, &root.grant(identity(3).id()).join().issue(NOON).unwrap(), Disk::new());
    node.outvoted(NOON + DAY * 2);
    node.joined(&member, &deputy.grant(member.id()).join().under(&above).issue(NOON + DAY).unwrap());
    node.wait(Duration::from_secs(120));
    assert!(node.knows(&member));
}

/// What number 4 said of itself so long before [`NOON`], with a grant of then that holds for so long.
fn said_before(ago: Duration, holds: Duration) -> Statement {
    let grant = root().grant(identity(4).id()).join().ttl(holds).issue(NOON - ago).unwrap();
    let node = NodeSays { proof: grant.to_vec(), ..NodeSays::default() };
    let wall = (NOON - ago).as_micros() as Micros;
    Issuer::new(mesh(), identity(4)).issue(wall, NODE, b"", 6 * 3600, &node.to_vec()).unwrap()
}

/// What it can do, at [`NOON`].
fn its_tags() -> Statement {
    let (wall, body) = (NOON.as_micros() as Micros, caps().tag("gpu").check().unwrap());
    Issuer::new(mesh(), identity(4)).issue(wall, TAGS, b"app", 6 * 3600, &body).unwrap()
}

impl Alone {
    /// Number 3, which has compared with two neighbours that knew nothing.
    fn between_two() -> Self {
        let grant = |n| root().grant(identity(n).id()).join().issue(NOON).unwrap();
        let mut node = Self::new(3, &grant(3), Disk::new());
        for n in 0..2 {
            node.meets(n, &grant(5 + n as u8), Duration::ZERO);
            while node.plane.flood.next_frame(node.now, peer(n), MAX_FRAME).is_some() {}
            node.gets(n, &Frame::List { next: 256, entries: Vec::new() }.to_vec());
        }
        node
    }

    /// Neighbour number `n` gives a statement.
    fn is_given(&mut self, n: usize, said: &Statement) {
        self.gets(n, &Frame::Give(vec![said.clone()]).to_vec());
    }

    fn has(&self, said: &Statement) -> bool {
        self.plane.flood.book().get(&said.slot()) == Some(said)
    }

    /// For half a minute neighbour number 0 knows this, and answers what it is asked.
    fn may_ask(&mut self, known: &[&Statement]) {
        let (mut other, me) = (Flood::new(mesh(), identity(5).id()), peer(9));
        let wall = NOON.as_micros() as Micros;
        known.iter().copied().cloned().for_each(|said| other.tell(self.now, wall, said));
        assert!(other.up(self.now, me));
        for _ in 0..30 {
            self.wait(Duration::from_secs(1));
            while let Some(frame) = self.plane.flood.next_frame(self.now, peer(0), MAX_FRAME) {
                other.receive(self.now, wall, me, &frame).unwrap();
            }
            while let Some(frame) = other.next_frame(self.now, me, MAX_FRAME) {
                self.gets(0, &frame);
            }
        }
    }
}

/// The liar is faster than the honest neighbour, who has no reason to give the tags once more.
#[test]
pub(super) fn an_old_node_of_a_member_does_not_keep_its_tags_from_who_joins() {
    let (second, hour) = (Duration::from_secs(1), DAY / 24);
    let (present, tags) = (said_before(Duration::ZERO, DAY), its_tags());
    let revoked = void(&root(), (NOON - hour).as_micros() as Micros, Some(identity(4).id())).unwrap();
    for (how, old, void) in [
        ("its grant is over", said_before(hour * 3, hour), None),
        ("it is over in a moment", said_before(hour * 6 + second * 25, DAY), None),
        ("its grant was revoked", said_before(hour * 3, DAY), Some(&revoked)),
    ] {
        let mut node = Alone::between_two();
        node.is_given(0, &tags);
        node.is_given(1, &old);
        void.into_iter().for_each(|void| node.is_given(1, void));
        node.wait(second * 8);
        node.is_given(0, &present);
        assert!(node.has(&present) && !node.has(&tags), "{how}: the lie has no effect at all");
        node.may_ask(&[&present, &tags]);
        assert!(node.has(&tags), "{how}");
        node.plane.flood.invariants();
    }
}

/// An earlier life of it had a clock that was a day ahead, and another grant.
#[test]
fn a_node_that_does_not_count_displaces_none_that_does() {
    let (present, tags) = (said_before(Duration::ZERO, DAY), its_tags());
    let mut node = Alone::between_two();
    node.is_given(0, &present);
    node.is_given(0, &tags);
    let (body, mut earlier) = (said_before(DAY * 2, DAY).body, Issuer::new(mesh(), identity(4)));
    let wall = (NOON + DAY).as_micros() as Micros;
    let lies = [(); 2].map(|()| earlier.issue(wall, NODE, b"", 6 * 3600, &body).unwrap());
    node.gets(1, &Frame::Give(lies.to_vec()).to_vec());
    assert!(node.has(&present) && node.has(&tags));
    // It is out when its own grant is revoked, whatever else it says.
    node.hear(&void(&root(), node.unix().as_micros() as Micros, Some(identity(4).id())).unwrap());
    node.is_given(1, &lies[0]);
    node.wait(Duration::from_secs(1));
    assert!(!node.knows(&identity(4)));
}

/// What number 4 said in a life whose clock was a day ahead, and whose grant is over.
fn said_ahead(node: NodeSays) -> Statement {
    let proof = NodeSays::decode_exact(&said_before(DAY * 2, DAY).body).unwrap().proof;
    let (wall, body) = ((NOON + DAY).as_micros() as Micros, NodeSays { proof, ..node }.to_vec());
    Issuer::new(mesh(), identity(4)).issue(wall, NODE, b"", 6 * 3600, &body).unwrap()
}

/// Both are checked before the plane looks at either. Who brought the right one, too, does not bring it again.
#[test]
fn a_node_that_does_not_count_displaces_none_that_came_with_it() {
    let (present, lie) = (said_before(Duration::ZERO, DAY), said_ahead(NodeSays::default()));
    for known in [None, Some(said_before(DAY / 12, DAY))] {
        let mut node = Alone::between_two();
        known.iter().for_each(|known| node.is_given(0, known));
        node.gets(1, &Frame::Give(vec![present.clone(), lie.clone()]).to_vec());
        assert!(node.has(&present), "known before: {}", known.is_some());
    }
}

#[test]
fn a_node_that_does_not_count_moves_nobody_to_another_subnet() {
    let in_subnet = |name: &str| NodeSays { apart: true, names: vec![name.into()], ..NodeSays::default() };
    let (present, tags) = (said_before(Duration::ZERO, DAY), its_tags());
    let mut node = Alone::between_two();
    node.plane.subnets = crate::mesh::subnets::Subnets::of(&in_subnet("@eu"));
    for said in [&present, &tags, &said_ahead(in_subnet("@us"))] {
        node.is_given(0, said);
    }
    assert!(node.has(&present) && node.has(&tags));
}
