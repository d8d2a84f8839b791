//! Three nodes that keep a log, and one that may learn, in many orders of events: which frame arrives next, which write is durable, who
//! stands for election, and when somebody loses its power, its files or its connections. Nothing depends on time.

use std::collections::VecDeque;
use std::ops::Range;

use net_proto::bus::mesh::{Run, RunBuilder};
use net_proto::bus::{EventId, ProducerId};
use net_proto::codec::Wire;
use net_proto::entropy::Entropy;
use net_proto::replica::{Frame, In, Kept, Out, Replica};
use net_proto::time::Instant;

use super::node::{Disk, Effect, Node, Promises, id};

const NODES: usize = 4;
/// The last one is no member.
const VOTERS: usize = 3;

/// How often something may happen besides what the nodes do by themselves.
#[derive(Clone, Copy)]
pub struct Limits {
    /// Somebody stands for election.
    pub timers: u8,
    /// A leader gets a record.
    pub records: u8,
    /// A node starts again, without what was not synced.
    pub crashes: u8,
    /// One loses its files, too.
    pub wipes: u8,
    /// A connection ends, with all that is under way, and another one begins.
    pub cuts: u8,
}

/// What happens next.
#[derive(Clone, Copy, PartialEq)]
pub enum Step {
    Frame(usize, usize),
    Synced(usize),
    Timer(usize),
    Record(usize),
    Crash(usize),
    Wipe(usize),
    Cut(usize, usize),
}

/// The nodes, and the frames between them.
#[derive(Clone)]
pub struct State {
    pub nodes: Vec<Node>,
    pub links: [[VecDeque<Vec<u8>>; NODES]; NODES],
    pub promises: Promises,
    left: Limits,
    records: u64,
}

impl State {
    /// A log that three nodes keep and nobody leads, as its leader just started again.
    pub fn new(left: Limits) -> Self {
        let aim = (0..VOTERS).map(|node| (id(node), true)).collect();
        let kept = [Kept::founder(1, id(0), aim), Kept::new(2), Kept::new(3), Kept::new(4)];
        let nodes = kept.iter().enumerate().map(|(node, kept)| Node::open(node, Disk::new(kept))).collect();
        let (links, promises) = Default::default();
        let mut state = Self { nodes, links, promises, left, records: 0 };
        for node in 0..NODES {
            others(node).for_each(|other| state.feed(node, In::Up(id(other))));
        }
        state.agree();
        let members = state.nodes[2].replica.members();
        assert_eq!(members.list.iter().filter(|member| member.votes).count(), VOTERS);
        state.crash(0, false);
        state
    }

    pub fn act(&mut self, node: usize, act: impl FnOnce(&mut Replica, &mut Vec<Out>)) {
        let effects = self.nodes[node].act(&mut self.promises, act);
        self.carry_out(node, effects);
    }

    /// A node begins a read.
    pub fn read(&mut self, node: usize, number: u64) {
        let effects = self.nodes[node].read(&mut self.promises, Instant::ZERO, number);
        self.carry_out(node, effects);
    }

    fn carry_out(&mut self, node: usize, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Send(to, bytes) => self.links[node][to].push_back(bytes),
                Effect::Write => {}
                Effect::Read(input) => self.feed(node, input),
            }
        }
    }

    pub fn feed(&mut self, node: usize, input: In) {
        self.act(node, |replica, out| replica.handle(Instant::ZERO, input, out));
    }

    /// Its time is up, whatever it waits for.
    pub fn wake(&mut self, node: usize) {
        if let Some((due, _)) = self.nodes[node].replica.poll_timeout() {
            self.act(node, |replica, out| replica.handle_timeout(due, out));
        }
    }

    fn cut(&mut self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            self.feed(from, In::Down(id(to)));
            self.links[from][to].clear();
        }
        self.links[one][other].clear();
    }

    /// It starts again without what was not synced, or without anything.
    pub fn crash(&mut self, node: usize, is_wiped: bool) {
        if is_wiped {
            self.nodes[node].wipe(NODES as u64 + 1)
        } else {
            self.nodes[node].crash(0)
        }
        for other in others(node) {
            self.feed(other, In::Down(id(node)));
            self.links[node][other].clear();
            self.links[other][node].clear();
        }
        for other in others(node) {
            self.feed(other, In::Up(id(node)));
            self.feed(node, In::Up(id(other)));
        }
    }

    /// A leader gets a record.
    pub fn record(&mut self, node: usize) {
        self.records += 1;
        let run = record(1_000 + self.records);
        self.act(node, |replica, out| {
            replica.append(Instant::ZERO, [run].into(), out).expect("it leads, and takes records");
        });
    }

    /// What can happen next. What nodes do by themselves stands there three times: it is more likely.
    fn steps(&self, members: usize) -> Vec<Step> {
        let mut steps = Vec::new();
        for (node, here) in self.nodes.iter().enumerate().take(members) {
            for other in others(node).filter(|other| !self.links[node][*other].is_empty()) {
                steps.extend([Step::Frame(node, other); 3]);
            }
            if !here.writes.is_empty() {
                steps.extend([Step::Synced(node); 3]);
            }
            let is_leader = here.replica.is_leader();
            // The others have everything, so that only one copy is lost.
            let has_all = |other: usize| other == node || self.promises.are_in(&self.nodes[other].synced);
            let is_safe = || (0..VOTERS).all(has_all);
            let rare = [
                (
                    self.left.timers > 0 && !is_leader && here.replica.poll_timeout().is_some(),
                    Step::Timer(node),
                ),
                (self.left.records > 0 && is_leader, Step::Record(node)),
                (self.left.crashes > 0 && (is_leader || !here.writes.is_empty()), Step::Crash(node)),
                (self.left.wipes > 0 && !is_leader && is_safe(), Step::Wipe(node)),
            ];
            steps.extend(rare.into_iter().filter(|(can, _)| *can).map(|(_, step)| step));
            if self.left.cuts > 0 {
                steps.extend((0..node).map(|other| Step::Cut(node, other)));
            }
        }
        steps
    }

    pub fn step(&mut self, step: Step) {
        match step {
            Step::Frame(from, to) => {
                let Some(bytes) = self.links[from][to].pop_front() else { return };
                let frame = Frame::decode_exact(&bytes).expect("what was sent");
                self.feed(to, In::Frame { from: id(from), frame });
            }
            Step::Synced(node) => {
                self.nodes[node].sync();
                self.feed(node, In::Written);
            }
            Step::Timer(node) => {
                self.left.timers -= 1;
                self.wake(node);
            }
            Step::Record(node) => {
                self.left.records -= 1;
                self.record(node);
            }
            Step::Crash(node) => {
                self.left.crashes -= 1;
                self.crash(node, false);
            }
            Step::Wipe(node) => {
                self.left.wipes -= 1;
                self.crash(node, true);
            }
            Step::Cut(one, other) => {
                self.left.cuts -= 1;
                self.reconnect(one, other);
            }
        }
    }

    /// Two nodes have a new connection, and what was on its way is lost.
    pub fn reconnect(&mut self, one: usize, other: usize) {
        self.cut(one, other);
        self.feed(one, In::Up(id(other)));
        self.feed(other, In::Up(id(one)));
    }

    /// The leader is told who is to be a member, and to vote.
    pub fn aim(&mut self, aim: &[(usize, bool)]) {
        let leader = self.nodes.iter().position(|node| node.replica.is_leader()).expect("somebody leads");
        let aim = aim.iter().map(|(node, votes)| (id(*node), *votes)).collect();
        self.act(leader, |replica, out| replica.set_members(Instant::ZERO, aim, out).expect("it leads"));
    }

    /// A node is away for good, and what is under way is lost: the others have to agree.
    pub fn agree_without(&mut self, away: usize) {
        for node in 0..NODES {
            (0..node).for_each(|other| self.cut(node, other));
        }
        for node in others(away) {
            others(node).filter(|other| *other != away).for_each(|other| self.feed(node, In::Up(id(other))));
        }
        self.agree();
    }

    /// Whether everything that the nodes did by themselves is done.
    fn is_quiet(&self) -> bool {
        self.links.iter().flatten().all(VecDeque::is_empty)
            && self.nodes.iter().all(|node| node.writes.is_empty())
    }

    /// Node by node, its writes become durable and its frames arrive.
    pub fn round(&mut self) {
        for node in 0..NODES {
            (0..self.nodes[node].writes.len()).for_each(|_| self.step(Step::Synced(node)));
            for other in others(node) {
                (0..self.links[node][other].len()).for_each(|_| self.step(Step::Frame(node, other)));
            }
        }
    }

    /// Nothing else goes wrong: somebody has to lead, and to commit all that it has.
    pub fn agree(&mut self) {
        for _ in 0..100 {
            while !self.is_quiet() {
                self.round();
            }
            let is_done = |node: &Node| {
                node.replica.is_leader() && node.replica.committed() == node.replica.last().position
            };
            if self.nodes.iter().any(is_done) {
                return;
            }
            let due = |node: &usize| self.nodes[*node].replica.poll_timeout().map(|(due, _)| due);
            let next = (0..NODES).filter(|node| due(node).is_some()).min_by_key(due);
            self.wake(next.expect("nobody leads, and nobody wants to"));
        }
        panic!("they find no leader");
    }
}

/// A record, alone in its run.
pub fn record(seq: u64) -> Run {
    let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq };
    let mut run = RunBuilder::new(id, 0);
    assert!(run.push(id, 0, b"a record"));
    run.finish()
}

fn others(node: usize) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |other| *other != node)
}

/// Takes random steps of so many members until none is left, and shows the state behind each.
fn walk(mut state: State, members: usize, seed: u64, mut look: impl FnMut(&State)) {
    let mut key = [0; 32];
    key[..8].copy_from_slice(&seed.to_le_bytes());
    let mut random = Entropy::new(&key, "orders");
    loop {
        let steps = state.steps(members);
        if steps.is_empty() {
            break state.agree();
        }
        state.step(steps[random.below(steps.len() as u64) as usize]);
        look(&state);
    }
}

/// Random orders of events, one for each seed.
pub fn walks(seeds: Range<u64>, limits: Limits) {
    let start = State::new(limits);
    seeds.for_each(|seed| walk(start.clone(), VOTERS, seed, |_| {}));
}

/// The same for four members, of which one gets its vote, loses it, or goes. The leader has written that list, and has started again before
/// anybody else got it. Whenever a log has changed, any three have to find a leader: they are a majority by both lists.
pub fn changes(seeds: Range<u64>, limits: Limits) {
    let all = [0, 1, 2, 3].map(|node| (node, true));
    let but = |learner| all.map(|(node, _)| (node, node != learner));
    let aims: [(&[_], &[_]); 5] =
        [(&but(3), &all), (&all, &but(3)), (&all, &but(0)), (&all, &all[..3]), (&all, &all[1..])];
    for (before, after) in aims {
        let mut start = State::new(limits);
        start.agree();
        start.aim(before);
        start.agree();
        let list = start.nodes[0].replica.members().list.clone();
        start.aim(after);
        while start.nodes[0].replica.members().list == list {
            start.round();
        }
        (0..start.nodes[0].writes.len()).for_each(|_| start.step(Step::Synced(0)));
        start.crash(0, false);
        assert!(others(0).all(|node| start.nodes[node].replica.members().list == list));
        for seed in seeds.clone() {
            let ends = |state: &State| state.nodes.iter().map(|node| node.replica.last()).collect::<Vec<_>>();
            let mut last = Vec::new();
            walk(start.clone(), NODES, seed, |state| {
                if std::mem::replace(&mut last, ends(state)) != last {
                    (0..NODES).for_each(|away| state.clone().agree_without(away));
                }
            });
        }
    }
}
