//! Five nodes of which some keep a log, while everything breaks: links, disks, power, and who is a member changes. Then all is well
//! again, and they have to agree.

use std::collections::BTreeMap;

use net_proto::bus::mesh::RunBuilder;
use net_proto::bus::{EventId, ProducerId};
use net_proto::codec::Wire;
use net_proto::entropy::Entropy;
use net_proto::replica::{Frame, In, Kept, Out, Refused, Replica};
use net_proto::time::Instant;

use super::node::{Disk, Effect, Node, Promises, id};

const NODES: usize = 5;
/// Times are in milliseconds.
const FAULTS: u64 = 15_000;

enum Event {
    /// Without a life it comes whatever became of the link: a copy that was held up.
    Frame {
        from: usize,
        to: usize,
        life: Option<u32>,
        bytes: Vec<u8>,
    },
    Synced {
        node: usize,
        life: u32,
    },
    Read {
        node: usize,
        life: u32,
        input: In,
    },
    Join(usize, usize),
    Silent(usize, usize),
    Whole(usize, usize),
    Append,
    Fault,
}

/// One direction between two nodes.
#[derive(Clone, Copy, Default)]
struct Link {
    is_up: bool,
    life: u32,
    /// Everything takes so much longer: it is cut for a while, and sent again until it arrives.
    slow: u64,
    /// When the last frame arrives. None overtakes it.
    last: u64,
}

struct World {
    random: Entropy,
    now: u64,
    events: BTreeMap<(u64, u64), Event>,
    /// Events so far.
    count: u64,
    nodes: Vec<Node>,
    lives: [u32; NODES],
    /// Until then a disk hangs.
    hangs: [u64; NODES],
    links: [[Link; NODES]; NODES],
    promises: Promises,
    /// Copies of the log so far, and records.
    copies: u64,
    records: u64,
    /// Since when a leader takes no records.
    refuses: [Option<u64>; NODES],
    /// Faults go on.
    is_stormy: bool,
}

const fn at(millis: u64) -> Instant {
    Instant::from_nanos(millis * 1_000_000)
}

impl World {
    fn new(seed: u64) -> Self {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&seed.to_le_bytes());
        let aim = (0..3).map(|node| (id(node), true)).collect();
        let kept = |node: usize| Kept::new(node as u64 + 1);
        let mut nodes: Vec<_> = (1..NODES).map(|node| Node::open(node, Disk::new(&kept(node)))).collect();
        nodes.insert(0, Node::open(0, Disk::new(&Kept::founder(1, id(0), aim))));
        let mut world = Self {
            random: Entropy::new(&key, "replicas"),
            now: 0,
            events: BTreeMap::new(),
            count: 0,
            nodes,
            lives: [0; NODES],
            hangs: [0; NODES],
            links: [[Link::default(); NODES]; NODES],
            promises: Promises::default(),
            copies: NODES as u64,
            records: 0,
            refuses: [None; NODES],
            is_stormy: true,
        };
        for node in 0..NODES {
            (0..node).for_each(|other| world.after(1, Event::Join(node, other)));
            // An input that says nothing, so that it begins.
            world.feed(node, In::Trimmed(0));
        }
        world.after(0, Event::Append);
        world.after(300, Event::Fault);
        world
    }

    fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.random.below(of.len() as u64) as usize]
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.count += 1;
        self.events.insert((self.now + delay, self.count), event);
    }

    // --- nodes

    fn act(&mut self, node: usize, act: impl FnOnce(&mut Replica, Instant, &mut Vec<Out>)) {
        let now = at(self.now);
        let effects = self.nodes[node].act(&mut self.promises, |replica, out| act(replica, now, out));
        self.carry_out(node, effects);
    }

    fn carry_out(&mut self, node: usize, effects: Vec<Effect>) {
        let life = self.lives[node];
        for effect in effects {
            match effect {
                Effect::Send(to, bytes) => self.send(node, to, bytes),
                Effect::Write => {
                    let delay = self.pick(&[1, 2, 5, 20]);
                    self.after(delay, Event::Synced { node, life });
                }
                Effect::Read(input) => {
                    let delay = self.pick(&[0, 0, 1, 30]);
                    self.after(delay, Event::Read { node, life, input });
                }
            }
        }
    }

    fn feed(&mut self, node: usize, input: In) {
        self.act(node, |replica, now, out| replica.handle(now, input, out));
    }

    fn leader(&self) -> Option<usize> {
        let leaders = (0..NODES).filter(|node| self.nodes[*node].replica.is_leader());
        leaders.max_by_key(|node| self.nodes[*node].replica.term())
    }

    fn crash(&mut self, node: usize, is_wiped: bool) {
        let writes = self.random.below(self.nodes[node].writes.len() as u64 + 1) as usize;
        if is_wiped {
            self.copies += 1;
            self.nodes[node].wipe(self.copies);
        } else {
            self.nodes[node].crash(writes);
        }
        self.lives[node] += 1;
        for other in (0..NODES).filter(|other| *other != node) {
            if self.cut(node, other) {
                self.feed(other, In::Down(id(node)));
            }
            let delay = self.pick(&[5, 100, 700]);
            self.after(delay, Event::Join(node, other));
        }
        self.feed(node, In::Trimmed(0));
    }

    /// Whether a voter can lose its files: all others have what is committed.
    fn is_safe(&self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let voters = self.nodes[leader].replica.members().list.iter().filter(|member| member.votes);
        let has_all = |copy: u64| {
            let node = self.nodes.iter().find(|node| node.replica.copy() == copy);
            node.is_some_and(|node| self.promises.are_in(&node.synced))
        };
        let replica = &self.nodes[leader].replica;
        let is_settled = replica.committed() == replica.last().position;
        is_settled && voters.clone().count() >= 3 && voters.clone().all(|voter| has_all(voter.replica))
    }

    // --- links

    fn send(&mut self, from: usize, to: usize, bytes: Vec<u8>) {
        let delay = self.pick(&[1, 3, 10, 40]);
        let link = &mut self.links[from][to];
        if !link.is_up {
            return;
        }
        link.last = link.last.max(self.now + delay + link.slow);
        let (wait, life) = (link.last - self.now, Some(link.life));
        if self.is_stormy && self.chance(2) {
            let (delay, bytes) = (self.random.below(1_500), bytes.clone());
            self.after(delay, Event::Frame { from, to, life: None, bytes });
        }
        self.after(wait, Event::Frame { from, to, life, bytes });
    }

    /// Ends the connection, if there is one.
    fn cut(&mut self, one: usize, other: usize) -> bool {
        let was_up = self.links[one][other].is_up;
        for (from, to) in [(one, other), (other, one)] {
            let link = &mut self.links[from][to];
            (link.is_up, link.life, link.last) = (false, link.life + 1, 0);
        }
        was_up
    }

    fn part(&mut self, one: usize, other: usize) {
        if self.cut(one, other) {
            self.feed(one, In::Down(id(other)));
            self.feed(other, In::Down(id(one)));
        }
    }

    fn join(&mut self, one: usize, other: usize) {
        if !self.links[one][other].is_up {
            (self.links[one][other].is_up, self.links[other][one].is_up) = (true, true);
            self.feed(one, In::Up(id(other)));
            self.feed(other, In::Up(id(one)));
        }
    }

    // --- what happens

    fn append(&mut self) {
        for node in 0..NODES {
            let count = 1 + self.random.below(3);
            let id = |seq| EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq };
            let mut run = RunBuilder::new(id(self.records + 1), 0);
            for seq in self.records + 1..=self.records + count {
                assert!(run.push(id(seq), 0, &seq.to_le_bytes()));
            }
            let mut answer = Ok(0);
            self.act(node, |replica, now, out| answer = replica.append(now, [run.finish()].into(), out));
            match answer {
                Ok(_) => self.records += count,
                Err(Refused::Moving) => {
                    let since = *self.refuses[node].get_or_insert(self.now);
                    assert!(self.now - since < 2_000, "leader {node} takes no records any more");
                    continue;
                }
                Err(_) => {}
            }
            self.refuses[node] = None;
        }
    }

    /// Each node begins a read, unless it waits for one.
    fn read(&mut self) {
        for node in 0..NODES {
            if self.nodes[node].read.is_none() {
                let effects = self.nodes[node].read(&mut self.promises, at(self.now), self.count);
                self.carry_out(node, effects);
            }
        }
    }

    fn fault(&mut self) {
        let one = self.random.below(NODES as u64) as usize;
        let other = (one + 1 + self.random.below(NODES as u64 - 1) as usize) % NODES;
        match self.random.below(100) {
            0..25 => {
                self.part(one, other);
                let delay = self.pick(&[20, 300, 3_000]);
                self.after(delay, Event::Join(one, other));
            }
            25..40 => self.crash(one, false),
            40..48 => {
                if self.is_safe() {
                    self.crash(one, true);
                }
            }
            48..62 => {
                let slow = self.pick(&[600, 1_500, 3_000]);
                self.links[one][other].slow = slow;
                self.after(450, Event::Silent(one, other));
                self.after(slow, Event::Whole(one, other));
            }
            62..70 => self.hangs[one] = self.now + self.pick(&[300, 1_500, 4_000]),
            70..78 => {
                if let Some(leader) = self.leader() {
                    self.act(leader, |replica, now, out| _ = replica.hand_over(now, id(other), out));
                }
            }
            78..86 => {
                if let Some(leader) = self.leader() {
                    let (count, voters) =
                        (3 + self.random.below(3) as usize, 3 + self.random.below(3) as usize);
                    let aim = (0..count).map(|n| (id((one + n) % NODES), n < voters)).collect();
                    self.act(leader, |replica, now, out| _ = replica.set_members(now, aim, out));
                }
            }
            86..92 => {
                let upto = self.nodes[one].replica.committed().saturating_sub(self.random.below(4));
                let node = &mut self.nodes[one];
                if upto > node.view.base && node.synced.last() >= upto {
                    node.view.trim(upto);
                    node.synced.trim(upto);
                    self.feed(one, In::Trimmed(upto));
                }
            }
            _ => {
                for other in (0..NODES).filter(|other| *other != one) {
                    self.part(one, other);
                    let delay = self.pick(&[500, 2_500]);
                    self.after(delay, Event::Join(one, other));
                }
            }
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Frame { from, to, life, bytes } => {
                let link = self.links[from][to];
                if link.is_up && life.is_none_or(|life| life == link.life) {
                    let frame = Frame::decode_exact(&bytes).expect("what was sent");
                    self.feed(to, In::Frame { from: id(from), frame });
                }
            }
            Event::Synced { node, life } if life == self.lives[node] => {
                if let Some(wait) = self.hangs[node].checked_sub(self.now).filter(|wait| *wait > 0) {
                    return self.after(wait, Event::Synced { node, life });
                }
                self.nodes[node].sync();
                self.feed(node, In::Written);
            }
            Event::Read { node, life, input } if life == self.lives[node] => self.feed(node, input),
            Event::Synced { .. } | Event::Read { .. } => {}
            Event::Join(one, other) => self.join(one, other),
            Event::Silent(from, to) => {
                if self.links[from][to].slow > 0 {
                    self.feed(to, In::Silent(id(from)));
                }
            }
            Event::Whole(from, to) => {
                self.links[from][to].slow = 0;
                self.feed(to, In::Back(id(from)));
            }
            Event::Append => {
                self.append();
                self.read();
                let delay = self.pick(&[5, 30, 150]);
                self.after(delay, Event::Append);
            }
            Event::Fault => {
                self.fault();
                let delay = self.pick(&[20, 100, 500, 900]);
                self.after(delay, Event::Fault);
            }
        }
    }

    fn due(&self) -> Option<(u64, usize)> {
        let due =
            |node: usize| Some((self.nodes[node].replica.poll_timeout()?.0.as_nanos() / 1_000_000, node));
        (0..NODES).filter_map(due).min()
    }

    fn run(&mut self, millis: u64) {
        let end = self.now + millis;
        loop {
            let next = self.events.first_key_value().map_or(u64::MAX, |((at, _), _)| *at);
            match self.due() {
                Some((due, node)) if due <= end && due < next => {
                    self.now = self.now.max(due);
                    self.act(node, |replica, now, out| replica.handle_timeout(now, out));
                    let again = self.nodes[node].replica.poll_timeout();
                    assert!(again.is_none_or(|(again, _)| again > at(self.now)), "node {node} spins");
                }
                _ if next <= end => {
                    self.now = next;
                    if let Some((_, event)) = self.events.pop_first() {
                        self.happen(event);
                    }
                }
                _ => break,
            }
        }
        self.now = end;
    }

    /// From now on everything works. Whatever was on its way is gone, and both ends know.
    fn heal(&mut self) {
        self.is_stormy = false;
        self.hangs = [0; NODES];
        self.events.retain(|_, event| !matches!(event, Event::Fault));
        let pairs = || (0..NODES).flat_map(|one| (0..one).map(move |other| (one, other)));
        pairs().for_each(|(one, other)| self.part(one, other));
        self.links.iter_mut().flatten().for_each(|link| link.slow = 0);
        pairs().for_each(|(one, other)| self.join(one, other));
    }
}

/// What a storm has seen: elections, and committed records.
pub fn run(seed: u64) -> (usize, u64) {
    let mut world = World::new(seed);
    world.run(FAULTS);
    end(world)
}

/// Five voters that have had no faults so far, of which node 0 leads.
fn five_voters(seed: u64) -> World {
    let mut world = World::new(seed);
    world.events.retain(|_, event| !matches!(event, Event::Fault));
    world.run(2_000);
    let aim = (0..NODES).map(|node| (id(node), true)).collect();
    world.act(0, |replica, now, out| replica.set_members(now, aim, out).expect("it leads"));
    world.run(2_000);
    assert!(
        world
            .nodes
            .iter()
            .all(|node| node.replica.members().list.iter().filter(|it| it.votes).count() == NODES)
    );
    world
}

/// Two of five voters lose their files while records come, at once or while the first one is being replaced.
pub fn wipe_two(seed: u64) {
    let mut world = five_voters(seed);
    let one = world.random.below(NODES as u64) as usize;
    let other = (one + 1 + world.random.below(NODES as u64 - 1) as usize) % NODES;
    for node in [one, other] {
        world.crash(node, true);
        let pause = world.pick(&[0, 30, 150, 300, 800]);
        world.run(pause);
    }
    end(world);
}

/// The leader of five hears two others, one of which has lost its files, and has a change of the members under way. The other one hears
/// all.
pub fn strand_the_leader() {
    let mut world = five_voters(0);
    world.crash(1, true);
    world.join(0, 1);
    [3, 4].into_iter().for_each(|other| world.part(0, other));
    let aim = (0..NODES).map(|node| (id(node), true)).collect();
    world.act(0, |replica, now, out| replica.set_members(now, aim, out).expect("it leads"));
    world.run(1_000);
    let before = world.promises.last();
    world.run(10_000);
    assert!(world.promises.last() > before, "nothing is committed, though three voters hear each other");
    end(world);
}

/// Faults end, and all have to agree. What there has been: elections, and committed records.
fn end(mut world: World) -> (usize, u64) {
    world.heal();
    let before = world.promises.last();
    world.run(10_000);
    assert!(world.promises.last() > before, "nothing is committed once faults ended");
    world.events.retain(|_, event| !matches!(event, Event::Append));
    world.run(10_000);
    let leaders: Vec<_> = world.nodes.iter().filter(|node| node.replica.is_leader()).collect();
    let [leader] = leaders[..] else { panic!("{} nodes lead", leaders.len()) };
    let members = leader.replica.members();
    for (node, votes) in &members.aim {
        let member =
            members.list.iter().find(|member| member.node == *node).expect("who should be a member is one");
        assert_eq!(member.votes, *votes);
        let node = &world.nodes[super::node::place(*node)];
        assert_eq!((node.replica.copy(), node.read), (member.replica, None));
        assert_eq!(node.replica.committed(), leader.replica.last().position);
        assert!(node.synced.last() == leader.synced.last() && world.promises.are_in(&node.synced));
    }
    assert_eq!(members.list.len(), members.aim.len(), "nobody else is a member");
    // A log at rest costs nothing.
    assert!(world.events.is_empty() && world.due().is_none(), "they go on talking");
    (world.promises.elections(), world.promises.last())
}
