//! Every order of events of three nodes, within limits: a search that ends when it has seen every state that they allow.
//!
//! A state is the three nodes with their disks, the frames on each link in their order, what was promised so far, and what is left of the
//! limits. Each part is kept once and named by a number, and what an input makes of a node is remembered: so the machines work little, and
//! the search moves over numbers. Parts are compared whole, never by a hash alone.
//!
//! All states without a fault come first, then those with one, and so on. A state that was there with fewer faults is left out: all that
//! can follow it is looked at from there.
//!
//! Each step checks the [`Promises`]. From each state in which nothing is under way, the nodes have to commit another record.

// Nothing goes through these maps in their order, and their hasher has no secret.
#![allow(clippy::disallowed_types)]

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::ops::Index;

use net_proto::codec::Wire;
use net_proto::replica::{Frame, In, Out, Replica, Say};
use net_proto::time::Instant;

use super::node::{Effect, Node, Promises, id};
use super::orders::{self, record};

const NODES: usize = 3;
/// A search that finds more states fails.
const MOST: usize = 30_000_000;
/// The number of a copy that begins on a wiped disk.
const NEW_COPY: u64 = 9;

/// A kind of fault. Each can hit any node or link, in any state.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// A node starts again without what was not synced, and its connections end.
    Crash,
    /// The same without any files; once at most.
    Wipe,
    /// A connection ends with all that is under way, and another one begins.
    Cut,
    /// A node takes another for silent though its frames arrive, or hears it again.
    Doubt,
}

/// How often something may happen besides what the nodes do by themselves.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// For each node: its time is up. It stands for election; a leader gives up on its disk, or on a hand-over.
    pub timers: [u8; NODES],
    /// A leader gets a record.
    pub records: u8,
    /// For each node: it begins a read.
    pub reads: [u8; NODES],
    /// Faults in all,
    pub faults: u8,
    /// and their kinds.
    pub kinds: &'static [Fault],
}

/// Something that a search should come across, or it proves little.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sight {
    /// Two candidates call for votes in one term.
    Rivals,
    /// Somebody is elected.
    Elected,
    /// Two nodes believe that they lead.
    TwoLead,
    /// More is committed.
    Committed,
    /// A record is replaced by that of another leader.
    Replaced,
    /// A crash takes a write with it.
    WriteLost,
    /// A connection takes a frame with it.
    FrameLost,
    /// A node learns that other copies vote.
    OtherVoters,
    /// A read is answered.
    Answered,
}

/// Where a search begins, how far it goes, and what it has to come across.
pub struct Case {
    pub name: &'static str,
    pub start: orders::State,
    pub limits: Limits,
    pub sights: &'static [Sight],
}

/// What happens next.
#[derive(Clone, Copy, Debug)]
enum Event {
    Frame(u8, u8),
    Synced(u8),
    Timer(u8),
    Record(u8),
    Read(u8),
    Crash(u8),
    Wipe(u8),
    Cut(u8, u8),
    Silent(u8, u8),
    Back(u8, u8),
}

/// What happens to one node.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Input {
    /// From a node, and by its number.
    Frame(u8, u32),
    Synced,
    Timer,
    /// Which one.
    Record(u8),
    Read(u8),
    Crash,
    Wipe,
    Down(u8),
    Up(u8),
    Silent(u8),
    Back(u8),
}

/// What an input leads to.
#[derive(Clone, Copy)]
struct Outcome {
    node: u32,
    promises: u32,
    /// The frames for each node.
    sent: [u32; NODES],
}

/// The numbers of its parts.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    nodes: [u32; NODES],
    /// By sender and receiver; 0: no frames.
    links: [[u32; NODES]; NODES],
    promises: u32,
    timers: [u8; NODES],
    records: u8,
    reads: [u8; NODES],
}

/// Several times as fast as the usual one in a build for tests.
#[derive(Default)]
struct Quick(u64);

impl Hasher for Quick {
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<4>();
        words.iter().for_each(|word| self.write_u32(u32::from_le_bytes(*word)));
        rest.iter().for_each(|byte| self.write_u32((*byte).into()));
    }

    fn write_u32(&mut self, word: u32) {
        self.write_usize(word as usize);
    }

    fn write_usize(&mut self, word: usize) {
        self.0 = (self.0.rotate_left(26) ^ word as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0.rotate_left(26)
    }
}

type Map<K, V> = HashMap<K, V, BuildHasherDefault<Quick>>;

/// Values, numbered in the order in which they came first.
struct Numbered<T> {
    all: Vec<T>,
    numbers: Map<T, u32>,
}

impl<T: Clone + Eq + Hash> Numbered<T> {
    fn new() -> Self {
        Self { all: Vec::new(), numbers: Map::default() }
    }

    fn number(&mut self, value: T) -> u32 {
        *self.numbers.entry(value).or_insert_with_key(|value| {
            self.all.push(value.clone());
            self.all.len() as u32 - 1
        })
    }
}

impl<T> Index<u32> for Numbered<T> {
    type Output = T;

    fn index(&self, number: u32) -> &T {
        &self.all[number as usize]
    }
}

/// The frames on a link.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Queue {
    Empty,
    /// The numbers of the first frame, and of the queue behind it.
    Behind(u32, u32),
}

struct Search<'a> {
    case: &'a Case,
    nodes: Numbered<Node>,
    promises: Numbered<Promises>,
    frames: Numbered<Vec<u8>>,
    queues: Numbered<Queue>,
    /// What two queues are together.
    joined: Map<(u32, u32), u32>,
    /// By node and promises.
    outcomes: Map<(u32, u32, Input), Outcome>,
    states: Numbered<State>,
    /// How each state but the first was reached,
    trail: Vec<(u32, Event)>,
    /// and what is being tried.
    trying: Option<(u32, Event)>,
    /// Nodes and promises from which a record was seen to be committed.
    lively: BTreeSet<([u32; NODES], u32)>,
    sights: BTreeSet<Sight>,
}

/// Goes through all states of a case, and prints how many there are. Panics when a promise is broken, and prints the events before that.
pub fn search(case: &Case) {
    let mut search = Search::new(case);
    let mut next = 0;
    for faults in 0..=case.limits.faults {
        let first = next;
        while next < search.states.all.len() as u32 {
            search.go_on(next);
            next += 1;
        }
        if faults < case.limits.faults {
            (first..next).for_each(|from| search.fail(from));
        }
    }
    search.trying = None;
    search.look_back();
    println!(
        "{}: {} states, {} of one node, {} at rest; {:?}",
        case.name,
        next,
        search.nodes.all.len(),
        search.lively.len(),
        search.sights
    );
}

fn others(node: u8) -> impl Iterator<Item = u8> {
    (0..NODES as u8).filter(move |other| *other != node)
}

impl<'a> Search<'a> {
    fn new(case: &'a Case) -> Self {
        let mut search = Self {
            case,
            nodes: Numbered::new(),
            promises: Numbered::new(),
            frames: Numbered::new(),
            queues: Numbered::new(),
            joined: Map::default(),
            outcomes: Map::default(),
            states: Numbered::new(),
            trail: Vec::new(),
            trying: None,
            lively: BTreeSet::new(),
            sights: BTreeSet::new(),
        };
        search.queues.number(Queue::Empty);
        let mut start = case.start.clone();
        // The fourth node takes no part.
        (0..NODES).for_each(|node| start.feed(node, In::Down(id(NODES))));
        let state = State {
            nodes: [0, 1, 2].map(|node| search.nodes.number(start.nodes[node].clone())),
            links: [0, 1, 2].map(|from| [0, 1, 2].map(|to| search.queue(start.links[from][to].iter()))),
            promises: search.promises.number(start.promises),
            timers: case.limits.timers,
            records: case.limits.records,
            reads: case.limits.reads,
        };
        search.states.number(state);
        search
    }

    // --- links

    fn queue<'f>(&mut self, frames: impl DoubleEndedIterator<Item = &'f Vec<u8>>) -> u32 {
        frames.rfold(0, |rest, frame| {
            self.queues.number(Queue::Behind(self.frames.number(frame.clone()), rest))
        })
    }

    fn join(&mut self, first: u32, second: u32) -> u32 {
        let Queue::Behind(frame, rest) = self.queues[first] else { return second };
        if let Some(joined) = self.joined.get(&(first, second)) {
            return *joined;
        }
        let rest = self.join(rest, second);
        let joined = self.queues.number(Queue::Behind(frame, rest));
        self.joined.insert((first, second), joined);
        joined
    }

    fn frame(&self, number: u32) -> Frame {
        Frame::decode_exact(&self.frames[number]).expect("what was sent")
    }

    /// One end hears that a connection is gone, and that there is a new one.
    fn reconnect(&mut self, state: &mut State, node: u8, other: u8) {
        self.feed(state, node, Input::Down(other));
        if std::mem::take(&mut state.links[usize::from(node)][usize::from(other)]) != 0 {
            self.sights.insert(Sight::FrameLost);
        }
        self.feed(state, node, Input::Up(other));
    }

    // --- nodes

    fn feed(&mut self, state: &mut State, node: u8, input: Input) {
        let node = usize::from(node);
        let key = (state.nodes[node], state.promises, input);
        let outcome = self.outcomes.get(&key).copied().unwrap_or_else(|| {
            let outcome = self.work(key.0, key.1, input);
            self.outcomes.insert(key, outcome);
            outcome
        });
        (state.nodes[node], state.promises) = (outcome.node, outcome.promises);
        for (link, sent) in state.links[node].iter_mut().zip(outcome.sent) {
            if sent != 0 {
                *link = self.join(*link, sent);
            }
        }
    }

    /// Lets the machine itself deal with an input. Its log answers reads at once.
    fn work(&mut self, before: u32, promises: u32, input: Input) -> Outcome {
        let (mut node, mut promises) = (self.nodes[before].clone(), self.promises[promises].clone());
        match input {
            Input::Synced => node.sync(),
            Input::Crash => node.crash(0),
            Input::Wipe => node.wipe(NEW_COPY),
            _ => {}
        }
        let mut effects = match input {
            Input::Read(which) => node.read(&mut promises, Instant::ZERO, which.into()),
            _ => node.act(&mut promises, |replica, out| self.tell(replica, input, out)),
        };
        let mut sent: [Vec<Vec<u8>>; NODES] = Default::default();
        while !effects.is_empty() {
            for effect in std::mem::take(&mut effects) {
                match effect {
                    Effect::Send(to, bytes) => sent[to].push(bytes),
                    Effect::Write => {}
                    Effect::Read(read) => effects.extend(
                        node.act(&mut promises, |replica, out| replica.handle(Instant::ZERO, read, out)),
                    ),
                }
            }
        }
        let before = &self.nodes[before];
        let is_replaced = |at: u64| node.view.at(at).is_some_and(|record| before.view.at(at) != Some(record));
        if matches!(input, Input::Frame(..)) && (1..=before.view.last()).any(is_replaced) {
            self.sights.insert(Sight::Replaced);
        }
        if matches!(input, Input::Frame(..)) && before.read.is_some() && node.read.is_none() {
            self.sights.insert(Sight::Answered);
        }
        if input == Input::Crash && !before.writes.is_empty() {
            self.sights.insert(Sight::WriteLost);
        }
        Outcome {
            node: self.nodes.number(node),
            promises: self.promises.number(promises),
            sent: sent.map(|frames| self.queue(frames.iter())),
        }
    }

    fn tell(&self, replica: &mut Replica, input: Input, out: &mut Vec<Out>) {
        let input = match input {
            Input::Frame(from, frame) => In::Frame { from: id(from.into()), frame: self.frame(frame) },
            Input::Synced => In::Written,
            Input::Down(other) => In::Down(id(other.into())),
            Input::Up(other) => In::Up(id(other.into())),
            Input::Silent(other) => In::Silent(id(other.into())),
            Input::Back(other) => In::Back(id(other.into())),
            Input::Timer => {
                let (due, _) = replica.poll_timeout().expect("it waits for something");
                return replica.handle_timeout(due, out);
            }
            // One that hands over refuses it.
            Input::Record(which) => {
                _ = replica.append(Instant::ZERO, [record(2_000 + u64::from(which))].into(), out);
                return;
            }
            Input::Crash | Input::Wipe | Input::Read(_) => return,
        };
        replica.handle(Instant::ZERO, input, out);
    }

    // --- states

    /// Tries all that can happen in a state without a fault.
    fn go_on(&mut self, from: u32) {
        let state = self.states[from];
        let (mut leaders, mut is_quiet) = (0, true);
        for node in 0..NODES as u8 {
            let at = usize::from(node);
            let Node { replica, writes, .. } = &self.nodes[state.nodes[at]];
            let (leads, has_timer, is_writing) =
                (replica.is_leader(), replica.poll_timeout().is_some(), !writes.is_empty());
            for other in others(node).filter(|other| state.links[at][usize::from(*other)] != 0) {
                self.step(from, Event::Frame(node, other));
                is_quiet = false;
            }
            if is_writing {
                self.step(from, Event::Synced(node));
                is_quiet = false;
            }
            if has_timer && state.timers[at] > 0 {
                self.step(from, Event::Timer(node));
            }
            if leads && state.records > 0 {
                self.step(from, Event::Record(node));
            }
            if state.reads[at] > 0 {
                self.step(from, Event::Read(node));
            }
            leaders += u8::from(leads);
        }
        if leaders > 1 {
            self.sights.insert(Sight::TwoLead);
        }
        if is_quiet && self.lively.insert((state.nodes, state.promises)) {
            self.trying = from.checked_sub(1).map(|last| self.trail[last as usize]);
            self.recover(&state);
        }
    }

    /// Tries each fault in a state.
    fn fail(&mut self, from: u32) {
        let nodes = self.states[from].nodes;
        let is_wiped = nodes.iter().any(|node| self.nodes[*node].replica.copy() == NEW_COPY);
        for kind in self.case.limits.kinds {
            for node in 0..NODES as u8 {
                match kind {
                    Fault::Crash => self.step(from, Event::Crash(node)),
                    Fault::Wipe if is_wiped => {}
                    Fault::Wipe => self.step(from, Event::Wipe(node)),
                    Fault::Cut => (0..node).for_each(|other| self.step(from, Event::Cut(node, other))),
                    Fault::Doubt => others(node).for_each(|other| {
                        self.step(from, Event::Silent(node, other));
                        self.step(from, Event::Back(node, other));
                    }),
                }
            }
        }
    }

    fn step(&mut self, from: u32, event: Event) {
        self.trying = Some((from, event));
        let mut state = self.states[from];
        match event {
            Event::Frame(sender, node) => {
                let link = &mut state.links[usize::from(sender)][usize::from(node)];
                let Queue::Behind(frame, rest) = self.queues[*link] else { return };
                *link = rest;
                self.feed(&mut state, node, Input::Frame(sender, frame));
            }
            Event::Synced(node) => self.feed(&mut state, node, Input::Synced),
            Event::Timer(node) => {
                state.timers[usize::from(node)] -= 1;
                self.feed(&mut state, node, Input::Timer);
            }
            Event::Record(node) => {
                state.records -= 1;
                let input = Input::Record(state.records);
                self.feed(&mut state, node, input);
            }
            Event::Read(node) => {
                state.reads[usize::from(node)] -= 1;
                let input = Input::Read(state.reads[usize::from(node)]);
                self.feed(&mut state, node, input);
            }
            Event::Crash(node) | Event::Wipe(node) => {
                let input = if matches!(event, Event::Wipe(_)) { Input::Wipe } else { Input::Crash };
                self.feed(&mut state, node, input);
                for other in others(node) {
                    self.reconnect(&mut state, node, other);
                    self.reconnect(&mut state, other, node);
                }
            }
            Event::Cut(one, other) => {
                self.reconnect(&mut state, one, other);
                self.reconnect(&mut state, other, one);
            }
            Event::Silent(node, other) => self.feed(&mut state, node, Input::Silent(other)),
            Event::Back(node, other) => self.feed(&mut state, node, Input::Back(other)),
        }
        if self.states.number(state) as usize > self.trail.len() {
            self.trail.push((from, event));
            assert!(self.trail.len() < MOST, "{}: the search does not end; lower its limits", self.case.name);
        }
    }

    /// Faults end, and all hear each other: somebody has to lead, to commit a record, and to answer all reads.
    fn recover(&self, state: &State) {
        let mut all = self.case.start.clone();
        (all.links, all.promises) = (Default::default(), self.promises[state.promises].clone());
        for (node, number) in all.nodes.iter_mut().zip(state.nodes) {
            node.clone_from(&self.nodes[number]);
        }
        for node in 0..NODES as u8 {
            others(node).for_each(|other| all.feed(node.into(), In::Back(id(other.into()))));
        }
        let agree = |all: &mut orders::State| {
            all.agree();
            all.nodes.iter().position(|node| node.replica.is_leader()).expect("they agree")
        };
        // A hand-over may have to end first, and with it the term.
        let leader = agree(&mut all);
        all.wake(leader);
        let (leader, before) = (agree(&mut all), all.promises.last());
        all.record(leader);
        all.agree();
        assert!(all.promises.last() > before, "nothing is committed once faults ended");
        assert!(all.nodes.iter().all(|node| node.read.is_none()), "a read is never answered");
    }

    /// Notes what the parts of all states show, and fails if the case has missed something.
    fn look_back(&mut self) {
        let (first, all) = (&self.promises[0], &self.promises.all);
        let voters = |node: &Node| -> Vec<u64> {
            node.replica.members().list.iter().filter(|it| it.votes).map(|it| it.replica).collect()
        };
        let first_voters = voters(&self.nodes[0]);
        let has_others = |node: &Node| !voters(node).is_empty() && voters(node) != first_voters;
        // By the first frame of each queue: the term in which it calls for a vote.
        let call = |queue: &Queue| {
            let Queue::Behind(frame, _) = *queue else { return None };
            let Frame { term, say, .. } = self.frame(frame);
            matches!(say, Say::Vote { is_asking: false, .. }).then_some(term)
        };
        let calls: Vec<Option<u64>> = self.queues.all.iter().map(call).collect();
        let has_rivals = |state: &State| {
            [(0, 1), (0, 2), (1, 2)].into_iter().any(|(one, other): (usize, usize)| {
                let term = calls[state.links[one][other] as usize];
                term.is_some() && term == calls[state.links[other][one] as usize]
            })
        };
        let sights = [
            (Sight::Rivals, self.states.all.iter().any(has_rivals)),
            (Sight::Elected, all.iter().any(|promises| promises.elections() > first.elections())),
            (Sight::Committed, all.iter().any(|promises| promises.last() > first.last())),
            (Sight::OtherVoters, self.nodes.all.iter().any(has_others)),
        ];
        self.sights.extend(sights.into_iter().filter(|(_, is_seen)| *is_seen).map(|(sight, _)| sight));
        for sight in self.case.sights {
            assert!(self.sights.contains(sight), "{}: no state shows {sight:?}", self.case.name);
        }
    }
}

impl Drop for Search<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let earlier = |(from, _): &(u32, Event)| Some(self.trail[from.checked_sub(1)? as usize]);
            let mut events: Vec<Event> = std::iter::successors(self.trying, earlier).map(|it| it.1).collect();
            events.reverse();
            println!("{}: after {events:?}", self.case.name);
        }
    }
}
