//! L0: floods of many nodes, joined by links that delay and lose, with no transport below them.
//!
//! Frames come once each, in any order, as on an unordered lane: what is lost is late. Every node says who it is when its
//! life begins, and answers for what it said in earlier ones.

use net_proto::codec::Wire;
use net_proto::entropy::Entropy;
use net_proto::identity::{Identity, MeshId};
use net_proto::lane::forge;
use net_proto::mesh::flood::{Flood, Frame};
use net_proto::session::Peer;
use net_proto::statement::{Heard, Issuer, Micros, Slot, Statement};
use net_proto::time::{Duration, Instant};
use std::collections::{BTreeMap, BTreeSet};
use std::vec;
use std::vec::Vec;

/// The mesh of all nodes.
pub const MESH: MeshId = MeshId([7; 32]);
/// The time of day when a simulation begins, in microseconds since 1970.
pub const BEGIN: Micros = 1_800_000_000_000_000;
/// How long statements hold, in seconds.
const TTL: u32 = 6 * 3600;
/// A signature is checked in this time.
const CHECK: Duration = Duration::from_micros(70);
/// The signature of what a liar made himself. No other is ever wrong.
const FORGED: [u8; 64] = [0; 64];
/// Each neighbour that promises and does not give costs a second.
const WORST: Duration = Duration::from_secs(30);
/// Nothing that a flood waits for takes longer.
const REST: Duration = Duration::from_secs(12);

/// What went over all links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Statements.
    pub copies: u64,
    /// Notes of statements.
    pub notes: u64,
    /// Slots that were asked for.
    pub asks: u64,
    /// Entries of lists.
    pub listed: u64,
    /// Bytes of all frames.
    pub bytes: u64,
}

struct Node {
    flood: Flood,
    issuer: Issuer,
    life: u64,
    /// How far its clock is ahead.
    ahead: Micros,
    peers: BTreeMap<Peer, usize>,
    wake: Option<Instant>,
}

/// A link: how long a frame takes, and the number of its present life.
#[derive(Clone, Copy, Debug)]
struct Line {
    delay: Duration,
    up: Option<u32>,
}

enum Event {
    Frame { from: usize, to: usize, life: u32, frame: Vec<u8> },
    Checked { node: usize, life: u64, number: u64, good: bool },
    Wake { node: usize, life: u64 },
}

/// Nodes and links.
pub struct FloodNet {
    /// Frames that are lost on their way, in thousandths; each costs two and a half delays more.
    pub loss: u64,
    /// This node tells what it has, and gives none of it.
    pub mute: Option<usize>,
    /// These say what they like.
    pub liars: BTreeSet<usize>,
    /// What was ever said, for liars to say again.
    old: Vec<Statement>,
    /// What went over links so far.
    pub tally: Tally,
    nodes: Vec<Node>,
    lines: BTreeMap<(usize, usize), Line>,
    events: BTreeMap<(Instant, u64), Event>,
    entropy: Entropy,
    now: Instant,
    count: u64,
    /// When somebody learned something last.
    learned: Instant,
}

fn who(node: usize) -> Identity {
    let mut seed = [1; 32];
    seed[..8].copy_from_slice(&(node as u64).to_le_bytes());
    Identity::from_seed(&seed)
}

fn sorted(a: usize, b: usize) -> (usize, usize) {
    (a.min(b), a.max(b))
}

impl FloodNet {
    /// Nodes without links. Each says who it is.
    pub fn new(seed: u64, nodes: usize) -> Self {
        let mut net = Self::silent(seed, nodes);
        (0..nodes).for_each(|node| _ = net.say(node, 1, b"", b"here"));
        net
    }

    /// The same, but nobody has said anything: thousands take little memory.
    pub fn silent(seed: u64, nodes: usize) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        let mut net = Self {
            loss: 0,
            mute: None,
            liars: BTreeSet::new(),
            old: Vec::new(),
            tally: Tally::default(),
            nodes: Vec::new(),
            lines: BTreeMap::new(),
            events: BTreeMap::new(),
            entropy: Entropy::new(&bytes, "flood"),
            now: Instant::from_nanos(1_000_000_000),
            count: 0,
            learned: Instant::ZERO,
        };
        for node in 0..nodes {
            net.nodes.push(Node {
                flood: Flood::new(MESH, who(node).id()),
                issuer: Issuer::new(MESH, who(node)),
                life: 0,
                ahead: 0,
                peers: BTreeMap::new(),
                wake: None,
            });
        }
        net
    }

    /// Links each node with the next one and with `more` others, all by delays of 1 to 60 ms.
    pub fn weave(&mut self, more: usize) {
        let nodes = self.nodes.len();
        for a in 0..nodes {
            let others: Vec<_> = (0..more).map(|_| self.draw(nodes as u64) as usize).collect();
            for b in others.into_iter().chain([(a + 1) % nodes]).filter(|b| *b != a) {
                let delay = Duration::from_millis(1 + self.draw(60));
                self.lines.entry(sorted(a, b)).or_insert(Line { delay, up: None });
            }
        }
        self.lines().into_iter().for_each(|(a, b)| self.join(a, b));
    }

    /// A number below `bound`.
    pub fn draw(&mut self, bound: u64) -> u64 {
        self.entropy.below(bound)
    }

    /// All links that there may be.
    pub fn lines(&self) -> Vec<(usize, usize)> {
        self.lines.keys().copied().collect()
    }

    /// A link comes up, unless it is.
    pub fn join(&mut self, a: usize, b: usize) {
        self.count += 1;
        let life = self.count as u32;
        let line =
            self.lines.entry(sorted(a, b)).or_insert(Line { delay: Duration::from_millis(10), up: None });
        if line.up.is_none() {
            line.up = Some(life);
            for (node, other) in [(a, b), (b, a)] {
                let peer = forge::peer(other as u32, life);
                self.nodes[node].peers.insert(peer, other);
                assert!(self.nodes[node].flood.up(self.now, peer), "a node has too many links");
            }
            [a, b].into_iter().for_each(|node| self.drain(node));
        }
    }

    /// A link goes down, and what was on it is lost.
    pub fn cut(&mut self, a: usize, b: usize) {
        let Some(life) = self.lines.get_mut(&sorted(a, b)).and_then(|line| line.up.take()) else { return };
        for (node, other) in [(a, b), (b, a)] {
            let peer = forge::peer(other as u32, life);
            self.nodes[node].peers.remove(&peer);
            self.nodes[node].flood.down(self.now, peer);
            self.drain(node);
        }
    }

    /// A node forgets everything, loses its links, and says who it is by a clock that is so far ahead.
    pub fn restart(&mut self, node: usize, ahead: Micros) {
        for (a, b) in self.lines().into_iter().filter(|(a, b)| *a == node || *b == node) {
            self.cut(a, b);
        }
        let flood = Flood::new(MESH, who(node).id());
        let (issuer, life) = (Issuer::new(MESH, who(node)), self.nodes[node].life + 1);
        self.nodes[node] = Node { flood, issuer, life, ahead, peers: BTreeMap::new(), wake: None };
        self.say(node, 1, b"", b"here again");
    }

    /// A node says something.
    pub fn say(&mut self, node: usize, kind: u8, key: &[u8], body: &[u8]) -> Slot {
        let wall = self.wall(node);
        let it = &mut self.nodes[node];
        let said = it.issuer.issue(wall, kind, key, TTL, body).expect("within the limits");
        let slot = said.slot();
        self.old.push(said.clone());
        it.flood.tell(self.now, wall, said);
        self.drain(node);
        slot
    }

    /// The flood of a node.
    pub fn flood(&self, node: usize) -> &Flood {
        &self.nodes[node].flood
    }

    /// In which time news of a node could reach everybody, but not through the one that is mute.
    pub fn fastest(&self, node: usize) -> Duration {
        let mut times = BTreeMap::from([(node, Duration::ZERO)]);
        for _ in 0..self.nodes.len() {
            for ((a, b), line) in self.lines.iter().filter(|(_, line)| line.up.is_some()) {
                for (from, to) in [(a, b), (b, a)].into_iter().filter(|way| Some(*way.0) != self.mute) {
                    if let Some(time) = times.get(from).map(|time| *time + line.delay) {
                        let known = times.entry(*to).or_insert(time);
                        *known = time.min(*known);
                    }
                }
            }
        }
        times.into_values().max().unwrap_or_default()
    }

    /// What all nodes know, but for the one that is mute. Panics if they know different things.
    pub fn agree(&self) -> BTreeMap<Slot, Vec<u8>> {
        let mut known = self.known();
        if let Some(mute) = self.mute {
            known.remove(mute);
        }
        let first = known.swap_remove(0);
        let other = known.iter().position(|other| *other != first);
        assert_eq!(other, None, "nodes know different things");
        first
    }

    /// What each node knows.
    pub fn known(&self) -> Vec<BTreeMap<Slot, Vec<u8>>> {
        let known =
            |node: &Node| node.flood.book().iter().map(|(slot, said)| (*slot, said.to_vec())).collect();
        self.nodes.iter().map(known).collect()
    }

    /// Lets time pass.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(((at, _), _)) = self.events.first_key_value()
            && *at <= end
        {
            self.step();
        }
        self.now = end;
    }

    /// Runs until nothing moves any more, and answers when somebody learned something last. Panics if that takes half an
    /// hour.
    pub fn rest(&mut self) -> Duration {
        let begin = self.now;
        self.learned = begin;
        while let Some(((at, _), _)) = self.events.first_key_value()
            && *at <= self.now + REST
        {
            self.step();
            assert!(self.now.since(begin) < Duration::from_secs(1800), "it does not come to rest");
        }
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let waits =
                node.peers.keys().find_map(|to| node.flood.next_frame(self.now + REST, *to, usize::MAX));
            assert_eq!(waits, None, "node {at} has something to send, and no timer for it");
            node.flood.invariants();
        }
        self.learned.since(begin)
    }

    fn wall(&self, node: usize) -> Micros {
        BEGIN + self.now.as_nanos() / 1_000 + self.nodes[node].ahead
    }

    fn at(&mut self, at: Instant, event: Event) {
        self.count += 1;
        self.events.insert((at, self.count), event);
    }

    fn step(&mut self) {
        let Some(((at, _), event)) = self.events.pop_first() else { return };
        self.now = at;
        match event {
            Event::Frame { from, to, life, frame } => {
                if self.lines[&sorted(from, to)].up != Some(life) {
                    return;
                }
                if let Ok(Frame::Ask(slots)) = Frame::decode_exact(&frame) {
                    let has = |slot| self.nodes[to].flood.book().get(slot).is_some();
                    let lied = self.liars.contains(&to);
                    assert!(lied || slots.iter().all(has), "somebody is asked for what it never had");
                }
                let (wall, peer) = (self.wall(to), forge::peer(from as u32, life));
                if let Err(why) = self.nodes[to].flood.receive(at, wall, peer, &frame) {
                    assert!(self.liars.contains(&from), "an honest frame: {why}");
                    // The overlay finds another neighbour, and tries this one again later.
                    self.cut(from, to);
                }
                self.drain(to);
            }
            Event::Checked { node, life, number, good } if self.nodes[node].life == life => {
                let wall = self.wall(node);
                self.nodes[node].flood.checked(at, wall, number, good);
                self.drain(node);
            }
            Event::Wake { node, life }
                if self.nodes[node].life == life && self.nodes[node].wake == Some(at) =>
            {
                self.nodes[node].wake = None;
                let wall = self.wall(node);
                self.nodes[node].flood.handle_timeout(at, wall);
                let next = self.nodes[node].flood.poll_timeout();
                assert!(next.is_none_or(|next| next > at), "node {node} spins");
                self.drain(node);
            }
            Event::Checked { .. } | Event::Wake { .. } => {}
        }
    }

    /// Does what a node's driver does after each event.
    fn drain(&mut self, node: usize) {
        let (now, wall) = (self.now, self.wall(node));
        let it = &mut self.nodes[node];
        let mut checks = Vec::new();
        while let Some(change) = it.flood.poll_news() {
            self.learned = now;
            let said = it.flood.book().get(&change.slot).filter(|said| said.issuer == it.issuer.id());
            if let Some(Heard::Again(said) | Heard::InUse(said)) = said.map(|said| it.issuer.hear(wall, said))
            {
                it.flood.tell(now, wall, said);
            }
        }
        while let Some(check) = it.flood.poll_check() {
            checks.push((check.number, check.statement.signature != FORGED));
        }
        let life = it.life;
        let peers: Vec<_> = it.peers.iter().map(|(peer, other)| (*peer, *other)).collect();
        for (peer, other) in peers {
            while let Some(frame) = self.nodes[node].flood.next_frame(now, peer, 1 << 20) {
                if self.mute == Some(node) && matches!(Frame::decode_exact(&frame), Ok(Frame::Give(_))) {
                    continue;
                }
                let lie = if self.liars.contains(&node) { self.lie(&frame) } else { Some(frame) };
                let Some(frame) = lie else { continue };
                self.tally(&frame);
                let delay = self.lines[&sorted(node, other)].delay;
                // A little apart, so that any may come first.
                let mut at = now + delay + Duration::from_micros(self.draw(2_000));
                while self.draw(1_000) < self.loss {
                    at += delay * 5 / 2 + Duration::from_millis(5);
                }
                self.at(at, Event::Frame { from: node, to: other, life: peer.generation(), frame });
            }
        }
        for ((number, good), n) in checks.into_iter().zip(1..) {
            self.at(now + CHECK * n, Event::Checked { node, life, number, good });
        }
        let next = self.nodes[node].flood.poll_timeout().map(|at| at.max(now + Duration::from_nanos(1)));
        if let Some(at) = next.filter(|at| self.nodes[node].wake.is_none_or(|wake| *at < wake)) {
            self.nodes[node].wake = Some(at);
            self.at(at, Event::Wake { node, life });
        }
    }

    /// What a liar sends instead of an honest frame; perhaps nothing.
    fn lie(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        let frame = Frame::decode_exact(frame).ok()?;
        let (drawn, any) = (self.draw(12), self.draw(self.old.len() as u64) as usize);
        let any = self.old[any].clone();
        let (slot, who) = (any.slot(), any.issuer.short());
        Some(match (drawn, frame) {
            (0..=2, frame) => frame.to_vec(),
            (3, _) => return None,
            // Something old, as it was said.
            (4, _) => Frame::Give(vec![any]).to_vec(),
            // News of others that they never said: another body, or a later time.
            (5, _) => Frame::Give(vec![Statement { body: vec![7], signature: FORGED, ..any }]).to_vec(),
            (6, Frame::Give(all)) => {
                let forge =
                    |said: Statement| Statement { serial: said.serial + 1, signature: FORGED, ..said };
                Frame::Give(all.into_iter().map(forge).collect()).to_vec()
            }
            // Promises.
            (7, _) => Frame::Note(vec![(slot, u64::MAX)]).to_vec(),
            (8, _) => Frame::List { next: 0, entries: vec![(slot, (u64::MAX, [9; 4]))] }.to_vec(),
            // As if others brought everything.
            (9, _) => Frame::Enough(vec![who]).to_vec(),
            // As if it had nothing.
            (10, _) => Frame::Sums { first: 0, last: 255, sums: Vec::new() }.to_vec(),
            _ => vec![drawn as u8; 9],
        })
    }

    fn tally(&mut self, frame: &[u8]) {
        self.tally.bytes += frame.len() as u64;
        let Ok(frame) = Frame::decode_exact(frame) else { return };
        match frame {
            Frame::Give(all) => self.tally.copies += all.len() as u64,
            Frame::Note(all) => self.tally.notes += all.len() as u64,
            Frame::Ask(all) => self.tally.asks += all.len() as u64,
            Frame::List { entries, .. } => self.tally.listed += entries.len() as u64,
            _ => {}
        }
    }
}

/// Links break and come back, nodes restart with other clocks, and everybody talks; in one seed of four somebody begins to
/// keep everything to himself. Once all links are there all others know the same, and what is urgent needs no notes. Panics if
/// not.
pub fn churn(seed: u64) {
    let mut net = FloodNet::new(seed, [8, 20, 40][seed as usize % 3]);
    net.loss = [0, 50, 300][seed as usize / 3 % 3];
    net.weave(2);
    net.rest();
    let (nodes, lines) = (net.nodes.len() as u64, net.lines());
    for turn in 0..60 {
        if turn == 20 && seed % 4 == 3 {
            net.mute = Some(1 + net.draw(nodes - 1) as usize);
        }
        let pause = Duration::from_millis(net.draw(300));
        net.run_for(pause);
        let (a, b) = lines[net.draw(lines.len() as u64) as usize];
        let (node, what) = (net.draw(nodes) as usize, net.draw(256) as u8);
        match what % 8 {
            0 | 1 => net.cut(a, b),
            2 | 3 => net.join(a, b),
            // An hour ahead in some lives, and then back.
            4 => net.restart(node, u64::from(what / 8 % 2) * 3_600_000_000),
            _ => _ = net.say(node, 3, &[what / 8 % 2], &[what]),
        }
    }
    lines.iter().for_each(|(a, b)| net.join(*a, *b));
    net.rest();
    net.agree();
    (net.tally, net.loss) = (Tally::default(), 0);
    let slot = net.say(0, 5, b"", b"urgent");
    net.run_for(net.fastest(0) + Duration::from_millis(100));
    assert!(net.agree().contains_key(&slot), "something urgent did not reach everybody");
    assert_eq!(net.tally.notes, 0, "what is urgent is only noted");
}

/// A third of the members lie, whatever is said to them. What honest ones know of each other is what these say, and is known
/// half a minute after it was said at the latest. Panics if not.
pub fn lies(seed: u64) {
    let mut net = FloodNet::new(seed, 30);
    net.weave(2);
    net.rest();
    net.liars = (0..10).map(|n| 3 * n).collect();
    let honest: Vec<usize> = (0..30).filter(|node| !net.liars.contains(node)).collect();
    // The overlay sees to it that honest nodes have honest neighbours.
    honest.windows(2).for_each(|pair| net.join(pair[0], pair[1]));
    let mut said = BTreeMap::new();
    for turn in 0..40_u8 {
        let pause = Duration::from_millis(net.draw(2_000));
        net.run_for(pause);
        let (node, key) = (net.draw(30) as usize, [net.draw(2) as u8]);
        let slot = net.say(node, 3, &key, &[turn]);
        if honest.contains(&node) {
            said.insert(slot, vec![turn]);
        }
        // Who was cut off for a lie comes again.
        let lines = net.lines();
        let (a, b) = lines[net.draw(lines.len() as u64) as usize];
        net.join(a, b);
    }
    net.run_for(WORST);
    for node in honest {
        net.flood(node).invariants();
        for (slot, body) in &said {
            let known = net.flood(node).book().get(slot).map(|said| &said.body);
            assert_eq!(known, Some(body), "node {node} was told something else");
        }
    }
}
