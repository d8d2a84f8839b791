//! Thousands of nodes that keep neighbours, in one process and in simulated time: what the tests of the machine, the
//! planted bugs and the printed figures have in common.

// With names that the machines' own tests have not by themselves.
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::string::String;
use std::vec::Vec;
use std::{format, vec};

use net_proto::entropy::Entropy;
use net_proto::identity::EntityId;
use net_proto::mesh::overlay::{MAX_LINKS, Overlay, Step};
use net_proto::time::{Duration, Instant};

/// A dead or cut off neighbour is noticed after this time.
const SILENT: Duration = Duration::from_millis(4_500);
/// A dial that nobody answers is given up after this time.
const UNANSWERED: Duration = Duration::from_secs(20);
/// What changed in the graph of links is known everywhere so much later.
const NEWS: Duration = Duration::from_secs(1);
const CITIES: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Wake,
    /// Somebody's dial arrives,
    Dialled(usize),
    /// or is given up.
    Unanswered(usize),
    Wants(usize, bool),
    /// The link with another node ended, or nothing is heard of it.
    Down(usize),
}

pub struct Node {
    pub id: EntityId,
    pub city: u64,
    place: (u64, u64),
    /// Behind a router that lets nobody in.
    pub hidden: bool,
    pub alive: bool,
    /// Nodes of different parts do not hear each other.
    pub part: u8,
    pub links: BTreeSet<usize>,
    overlay: Overlay,
    /// When it is woken next.
    wake: Instant,
}

pub struct Town {
    pub nodes: Vec<Node>,
    pub now: Instant,
    pub dials: u64,
    /// Most links that a node ever had.
    pub most: usize,
    events: BinaryHeap<Reverse<(Instant, u64, usize, Event)>>,
    count: u64,
    names: BTreeMap<EntityId, usize>,
    /// What was last told of who is reachable, and when to look again.
    told: Vec<usize>,
    news: Option<Instant>,
}

impl Town {
    /// So many nodes in ten cities; of a thousand so many are hidden. They know of each other and have no links.
    pub fn new(count: usize, seed: u64, hidden: u64) -> Self {
        let mut entropy = Entropy::new(&[7; 32], &format!("town {seed}"));
        let cities: Vec<_> = (0..CITIES).map(|_| (entropy.below(75_000), entropy.below(75_000))).collect();
        let mut all = Overlay::new(EntityId([0; 32]));
        let mut nodes = Vec::new();
        for _ in 0..count {
            let (id, city) = (EntityId(entropy.array()), entropy.below(CITIES));
            let (x, y) = cities[city as usize];
            let place = (x + entropy.below(3_000), y + entropy.below(3_000));
            let hidden = entropy.below(1_000) < hidden;
            all.member(Instant::ZERO, id, !hidden);
            let (alive, part, links, overlay) = (true, 0, BTreeSet::new(), Overlay::new(id));
            nodes.push(Node { id, city, place, hidden, alive, part, links, overlay, wake: Instant::FAR });
        }
        let names = nodes.iter().enumerate().map(|(at, node)| (node.id, at)).collect();
        let now = Instant::from_nanos(1_000_000_000);
        let (events, told) = (BinaryHeap::new(), vec![0; count]);
        let mut town = Self { nodes, now, dials: 0, most: 0, events, count: 0, names, told, news: None };
        for at in 0..count {
            town.nodes[at].overlay.share(now, &all);
            town.act(at);
        }
        town
    }

    /// The round trip between two nodes: half a millisecond, and one for each thousandth of the map.
    pub fn rtt(&self, a: usize, b: usize) -> Duration {
        let ((x, y), (u, v)) = (self.nodes[a].place, self.nodes[b].place);
        let square = x.abs_diff(u).pow(2) + y.abs_diff(v).pow(2);
        Duration::from_micros(1_000 + 2 * square.isqrt())
    }

    /// Lets time pass.
    pub fn run(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let next = self.events.peek().map(|Reverse((at, ..))| *at);
            if let Some(news) = self.news.filter(|news| *news <= end && next.is_none_or(|next| *news <= next))
            {
                self.now = news;
                self.news = None;
                self.tell();
            } else if next.is_some_and(|next| next <= end) {
                if let Some(Reverse((now, _, at, event))) = self.events.pop() {
                    self.now = now;
                    self.handle(at, event);
                }
            } else {
                break;
            }
        }
        self.now = end;
    }

    fn later(&mut self, after: Duration, node: usize, event: Event) {
        self.count += 1;
        self.events.push(Reverse((self.now + after, self.count, node, event)));
    }

    fn hear(&self, a: usize, b: usize) -> bool {
        let (a, b) = (&self.nodes[a], &self.nodes[b]);
        a.alive && b.alive && a.part == b.part
    }

    fn handle(&mut self, at: usize, event: Event) {
        let now = self.now;
        let peer = |other: usize, town: &Self| town.nodes[other].id;
        match event {
            _ if !self.nodes[at].alive => return,
            Event::Wake => self.nodes[at].wake = Instant::FAR,
            Event::Dialled(by) => {
                if self.hear(at, by) && (!self.nodes[at].hidden || self.nodes[at].links.contains(&by)) {
                    self.connect(at, by);
                    self.act(by);
                } else {
                    self.later(UNANSWERED, by, Event::Unanswered(at));
                }
            }
            Event::Unanswered(by) => {
                let id = peer(by, self);
                self.nodes[at].overlay.failed(now, &id);
            }
            Event::Wants(by, wants) => {
                let id = peer(by, self);
                self.nodes[at].overlay.wanted(now, &id, wants);
            }
            Event::Down(other) => {
                if self.nodes[at].links.contains(&other) && !self.nodes[other].links.contains(&at)
                    || !self.hear(at, other)
                {
                    let id = peer(other, self);
                    self.nodes[at].links.remove(&other);
                    self.nodes[at].overlay.down(now, &id);
                    self.news.get_or_insert(now + NEWS);
                }
            }
        }
        self.act(at);
    }

    /// Makes a link, as if somebody had dialled.
    pub fn connect(&mut self, a: usize, b: usize) {
        let rtt = self.rtt(a, b);
        for (at, other) in [(a, b), (b, a)] {
            let id = self.nodes[other].id;
            self.nodes[at].links.insert(other);
            self.nodes[at].overlay.up(self.now, id, rtt);
            self.most = self.most.max(self.nodes[at].links.len());
        }
        self.news.get_or_insert(self.now + NEWS);
    }

    /// Does what a node wants done.
    fn act(&mut self, at: usize) {
        while let Some(step) = self.nodes[at].overlay.poll(self.now) {
            let (Step::Dial(id) | Step::Want(id, _) | Step::Close(id)) = step;
            let other = self.names[&id];
            let way = self.rtt(at, other) / 2;
            match step {
                Step::Dial(_) => {
                    self.dials += 1;
                    self.later(way * 2, other, Event::Dialled(at));
                    if !self.nodes[other].alive {
                        self.later(UNANSWERED, at, Event::Unanswered(other));
                    }
                }
                Step::Want(_, wants) => self.later(way, other, Event::Wants(at, wants)),
                Step::Close(_) => {
                    self.nodes[at].links.remove(&other);
                    self.later(way, other, Event::Down(at));
                }
            }
        }
        let wake = self.nodes[at].overlay.poll_timeout().unwrap_or(Instant::FAR);
        if wake < self.nodes[at].wake {
            self.nodes[at].wake = wake;
            self.later(wake.since(self.now), at, Event::Wake);
        }
    }

    /// These die at once.
    pub fn kill(&mut self, dead: impl IntoIterator<Item = usize>) {
        for at in dead {
            self.nodes[at].alive = false;
        }
        self.cut();
    }

    /// From now on only nodes of equal parts hear each other.
    pub fn split(&mut self, part: impl Fn(usize) -> u8) {
        for (at, node) in self.nodes.iter_mut().enumerate() {
            node.part = part(at);
        }
        self.cut();
    }

    fn cut(&mut self) {
        for at in 0..self.nodes.len() {
            for other in self.nodes[at].links.clone() {
                if !self.hear(at, other) {
                    self.later(SILENT, at, Event::Down(other));
                }
            }
        }
    }

    /// The part of the graph of links to which each living node belongs, by the smallest in it.
    pub fn parts(&self) -> Vec<usize> {
        let mut parts = vec![usize::MAX; self.nodes.len()];
        for first in 0..self.nodes.len() {
            let mut open = VecDeque::from([first]);
            while let Some(at) = open.pop_front() {
                if self.nodes[at].alive && parts[at] == usize::MAX {
                    parts[at] = first;
                    open.extend(self.nodes[at].links.iter().filter(|other| self.hear(at, **other)));
                }
            }
        }
        parts
    }

    /// How many living nodes are not in the largest part.
    pub fn outside(&self) -> usize {
        let mut sizes = BTreeMap::new();
        let parts = self.parts();
        parts
            .iter()
            .filter(|part| **part != usize::MAX)
            .for_each(|part| *sizes.entry(part).or_insert(0) += 1);
        sizes.values().sum::<usize>() - sizes.values().max().unwrap_or(&0)
    }

    /// Tells all nodes who is reachable, as far as that changed. Nodes of one part share what they know.
    fn tell(&mut self) {
        let parts = self.parts();
        let mut views: BTreeMap<usize, (Overlay, Vec<usize>)> = BTreeMap::new();
        let changed: BTreeSet<usize> = (0..parts.len())
            .filter(|at| parts[*at] != self.told[*at])
            .flat_map(|at| [parts[at], self.told[at]])
            .collect();
        for (at, part) in
            parts.iter().enumerate().filter(|(_, part)| **part != usize::MAX && changed.contains(part))
        {
            views.entry(*part).or_insert_with(|| (self.nodes[at].overlay.clone(), Vec::new())).1.push(at);
        }
        for (part, (mut view, members)) in views {
            for (at, node) in self.nodes.iter().enumerate() {
                view.reach(self.now, &node.id, (parts[at] == part).then_some(Duration::from_millis(50)));
            }
            for at in members {
                self.nodes[at].overlay.share(self.now, &view);
                self.act(at);
            }
        }
        self.told = parts;
    }

    /// Whether each living node has a link with the next one in each ring with which it can have any, nobody has too many, and
    /// none is kept for nothing. By the hash alone, without a look at the machine.
    pub fn check(&self) -> Result<(), String> {
        let outside = self.outside();
        if outside > 0 {
            return Err(format!("{outside} nodes are cut off"));
        }
        let living: Vec<_> = (0..self.nodes.len()).filter(|at| self.nodes[*at].alive).collect();
        let mut wanted = vec![BTreeSet::new(); self.nodes.len()];
        for ring in 0..3 {
            let place = |at: &usize| -> [u8; 8] {
                let hash = blake3::hash(&self.nodes[*at].id.0);
                let mut place: [u8; 8] =
                    hash.as_bytes()[8 * ring..8 * ring + 8].try_into().expect("eight bytes");
                place.reverse();
                place
            };
            let mut round = living.clone();
            round.sort_by_key(place);
            for _ in 0..2 {
                round.reverse();
                for (n, at) in round.iter().enumerate() {
                    let able = |other: &&usize| !self.nodes[*at].hidden || !self.nodes[**other].hidden;
                    let next = round[n + 1..].iter().chain(&round[..n]).find(able);
                    let Some(next) = next else { continue };
                    if !self.nodes[*at].links.contains(next) {
                        return Err(format!("node {at} has no link with {next}, the next in ring {ring}"));
                    }
                    wanted[*at].insert(*next);
                    wanted[*next].insert(*at);
                }
            }
        }
        let mut others = 0;
        for at in &living {
            let links = &self.nodes[*at].links;
            if links.iter().filter(|other| !self.nodes[**other].hidden).count() > MAX_LINKS {
                return Err(format!("node {at} has {} links", links.len()));
            }
            others += links.difference(&wanted[*at]).count();
        }
        // Each node keeps two for their round trip, and each link has two ends.
        if others > 4 * living.len() {
            return Err(format!("{others} ends of links are in no ring, of {} nodes", living.len()));
        }
        Ok(())
    }
}
