//! Ways to everybody: the graph of links that both ends name, and the cheapest tree in it. `docs/protocol/routes.md` has
//! the rules.

mod own;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BinaryHeap};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::iter::successors;

use super::says::ShortId;
use crate::graph::{Graph, ROOT, Reached, Tree};
use crate::identity::EntityId;
use crate::time::Duration;
pub use own::OwnLinks;

/// Most relays on a way.
pub const MAX_RELAYS: usize = 6;

/// A relay is worth this round trip, in microseconds: a way does not save a little time at the cost of many nodes.
const RELAYED: u32 = 10_000;
/// Nodes that are looked at for one way.
const LOOK: usize = 256;
/// This node in [`Routes::nodes`].
const ME: u32 = ROOT;

/// Round trips of the first four costs, in microseconds: each is 2^(1/4) of the one before.
const FIRST: [u32; 4] = [100, 119, 141, 168];
/// Above it costs are all the same: 28 minutes.
const TOP: u8 = 96;

/// The cost of a link: the nearest step of 0.1 ms × 2^(cost / 4).
pub fn cost(rtt: Duration) -> u8 {
    let rtt = u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX).min(1 << 40);
    let first = (rtt / u64::from(FIRST[0])).max(1).ilog2() as u8 * 4;
    // Half a step is a twelfth.
    (first..TOP).find(|cost| rtt * 11 <= u64::from(micros(*cost)) * 12).unwrap_or(TOP)
}

/// The round trip that a cost stands for.
pub const fn round_trip(cost: u8) -> Duration {
    Duration::from_micros(micros(cost) as u64)
}

const fn micros(cost: u8) -> u32 {
    let cost = if cost < TOP { cost } else { TOP };
    FIRST[(cost % 4) as usize] << (cost / 4)
}

/// The round trip of a way, without what its relays count.
fn rtt(reached: &Reached) -> Duration {
    Duration::from_micros(reached.price.saturating_sub(reached.between.saturating_mul(RELAYED)).into())
}

/// A member, or a peer of this node.
#[derive(Clone, Debug)]
struct Node {
    /// `None`: the place is free.
    id: Option<EntityId>,
    /// It said something; else it is only a peer.
    said: bool,
    relays: bool,
    /// What it says of its links, by short id, the greatest cost first.
    named: Vec<Named>,
    /// Those that the other end names too, with the greater cost.
    links: Vec<(u32, u8)>,
    /// Later trees know of it.
    since: u32,
    /// In the last tree.
    reached: Option<Reached>,
    /// What was last told of it.
    told: Option<Option<u8>>,
}

/// A link as one of its ends names it, in one of its statements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Named {
    who: ShortId,
    cost: Reverse<u8>,
    part: u8,
}

/// The graph of links that both ends name, and who is reached over which.
#[derive(Clone, Debug)]
pub struct Routes {
    nodes: Vec<Node>,
    places: BTreeMap<ShortId, u32>,
    free: Vec<u32>,
    own: BTreeMap<u32, u8>,
    /// Counts new nodes, so that a tree is not taken for one of nodes that came later.
    turn: u32,
}

impl Routes {
    /// Knows no link.
    pub fn new(me: EntityId) -> Self {
        let mut routes = Self {
            nodes: Vec::new(),
            places: BTreeMap::new(),
            free: Vec::new(),
            own: BTreeMap::new(),
            turn: 0,
        };
        routes.place(&me);
        routes
    }

    /// Whether a node passes on what others send each other; unless this is told it does.
    pub fn relays(&mut self, who: &EntityId, relays: bool) {
        let at = self.place(who);
        let node = &mut self.nodes[at as usize];
        if !node.said {
            node.told = None;
        }
        (node.said, node.relays) = (true, relays);
    }

    /// A node says which links it has, and what they cost: all of this part, each time. They count once the other end names
    /// them.
    pub fn links(&mut self, who: EntityId, part: u8, named: &[(ShortId, u8)]) {
        let at = self.place(&who);
        if at == ME {
            return; // What it has itself it knows better.
        }
        self.cut(at);
        let named = named.iter().map(|(who, cost)| Named { who: *who, cost: Reverse(*cost), part });
        // A link may stand in two parts for a moment: the one where it was is told later.
        let others = self.nodes[at as usize].named.iter().filter(|named| named.part != part);
        let mut named: Vec<_> = others.copied().chain(named).collect();
        named.sort_unstable();
        let short = ShortId::of(&who);
        for links in named.chunk_by(|one, other| one.who == other.who) {
            let Named { who: other, cost: Reverse(cost), .. } = links[0];
            let Some(other) = self.places.get(&other).copied().filter(|other| *other != at && *other != ME)
            else {
                continue;
            };
            let back = &self.nodes[other as usize].named;
            let back = back.get(back.partition_point(|named| named.who < short));
            let back = match back.filter(|named| named.who == short) {
                Some(named) => named.cost.0,
                None if planted!(OneSided) => cost,
                None => continue,
            };
            let cost = back.max(cost);
            self.nodes[other as usize].links.push((at, cost));
            self.nodes[at as usize].links.push((other, cost));
        }
        let node = &mut self.nodes[at as usize];
        (node.said, node.named) = (true, named);
    }

    /// A node left, or what it said is over.
    pub fn forget(&mut self, who: &EntityId) {
        let Some(at) = self.at(who).filter(|at| *at != ME) else { return };
        self.cut(at);
        let node = &mut self.nodes[at as usize];
        (node.said, node.relays, node.named) = (false, true, Vec::new());
        self.tidy(at);
    }

    /// This node has an association with somebody, at this cost; `None`: not any more.
    pub fn own(&mut self, who: EntityId, cost: Option<u8>) {
        let at = self.place(&who);
        match cost {
            _ if at == ME => {}
            Some(cost) => _ = self.own.insert(at, cost),
            None => {
                self.own.remove(&at);
                self.tidy(at);
            }
        }
    }

    /// Whether this node has a link of its own with another one, be it the cheapest way there or not.
    pub fn is_linked(&self, id: &EntityId) -> bool {
        self.at(id).is_some_and(|at| self.own.contains_key(&at))
    }

    /// Whether this node has no association with a member.
    pub fn is_alone(&self) -> bool {
        self.own.keys().all(|at| !self.nodes[*at as usize].said)
    }

    /// The graph as it is, for a [`Tree`] that is made elsewhere.
    pub fn graph(&self) -> Graph {
        let own: Vec<_> = self.own.iter().map(|(at, cost)| (*at, *cost)).collect();
        let links = self.nodes.iter().enumerate().map(|(at, node)| match at as u32 {
            ME => (true, &own),
            _ => (node.relays, &node.links),
        });
        let price = |(at, cost): &(u32, u8)| (*at, micros(*cost));
        Graph::new(self.turn, RELAYED, links.map(|(relays, links)| (relays, links.iter().map(price))))
    }

    /// The cheapest tree. Pure and heavy: it belongs into a job.
    pub fn tree(&self) -> Tree {
        self.graph().tree()
    }

    /// From now on this tree says who is reached over whom. Answers what is new since the last one: who is reached in what
    /// time, in steps of a [`cost`], and who is not, which is told of each node at least once.
    pub fn plant(&mut self, tree: &Tree) -> Vec<(EntityId, Option<Duration>)> {
        let mut news = Vec::new();
        for (at, node) in self.nodes.iter_mut().enumerate().skip(1) {
            let Some(id) = node.id.filter(|_| node.since <= tree.turn()) else { continue };
            node.reached = tree.reached(at);
            let now = node.reached.map(|reached| cost(rtt(&reached)));
            if node.told != Some(now) {
                node.told = Some(now);
                news.push((id, now.map(round_trip)));
            }
        }
        news
    }

    /// All links that count, each once, and the round trip of each.
    pub fn all(&self) -> impl Iterator<Item = (EntityId, EntityId, Duration)> {
        let own = self.own.iter().map(|(at, cost)| (ME, *at, *cost));
        let others = self.nodes.iter().enumerate().flat_map(|(at, node)| {
            let links = node.links.iter().map(move |(other, cost)| (at as u32, *other, *cost));
            links.filter(|(at, other, _)| at < other)
        });
        let id = |at: u32| self.nodes.get(at as usize)?.id;
        own.chain(others).filter_map(move |(one, other, cost)| Some((id(one)?, id(other)?, round_trip(cost))))
    }

    /// Whether a way leads to a node.
    pub fn reaches(&self, id: &EntityId) -> bool {
        self.path(id).is_some()
    }

    /// The cheapest way to a node, which is its last; it may have more relays than a datagram passes.
    pub fn path(&self, id: &EntityId) -> Option<Vec<EntityId>> {
        Some(self.ids(&self.trunk(self.at(id)?)?))
    }

    /// Ways to a peer over associations that this node has: the cheapest, and the cheapest of those that have none of its
    /// relays. If there is none, but two others share nothing, then those. Each names its relays in order, [`MAX_RELAYS`] at
    /// most, and then the peer.
    pub fn ways(&self, id: &EntityId) -> Vec<Vec<EntityId>> {
        let Some(to) = self.at(id).filter(|to| *to != ME) else { return Vec::new() };
        let two = |avoid: &[u32]| {
            let first = self.way(to, avoid)?;
            let second = self.way(to, &first[..first.len() - 1]);
            Some((first, second))
        };
        let Some((first, second)) = two(&[]) else { return Vec::new() };
        let apart = || {
            let others = first[..first.len() - 1].iter().filter_map(|relay| two(&[*relay]));
            others.filter_map(|(first, second)| Some([first, second?])).next()
        };
        let ways = match second {
            Some(second) => Vec::from([first, second]),
            None => apart().map_or_else(|| Vec::from([first.clone()]), Vec::from),
        };
        ways.iter().map(|way| self.ids(way)).collect()
    }

    /// Where all ways to a peer have some relay in common: besides the cheapest one another, without those of its relays that can be
    /// avoided. One of them may pass on nothing.
    pub fn detour(&self, id: &EntityId) -> Option<Vec<EntityId>> {
        let to = self.at(id).filter(|to| *to != ME)?;
        let first = self.way(to, &[])?;
        let (mut avoid, mut detour) = (Vec::new(), None);
        for relay in &first[..first.len() - 1] {
            avoid.push(*relay);
            match self.way(to, &avoid) {
                Some(way) => detour = Some(way),
                None => _ = avoid.pop(),
            }
        }
        detour.map(|way| self.ids(&way))
    }

    /// The relays with which the ways to a peer begin. If there is only one way, also others beside the peer, those that are not on
    /// it and the nearest first: with a link to one of them there are two, or one that is shorter.
    pub fn relays_to(&self, id: &EntityId) -> (Vec<EntityId>, Vec<EntityId>) {
        let ways = self.ways(id);
        let first: Vec<_> = ways.iter().filter(|way| way.len() > 1).map(|way| way[0]).collect();
        let mut spare = if ways.len() < 2 { self.beside(id) } else { Vec::new() };
        // The cheapest way may pass all of them, where a link is slow. One alone is on every way, but those before it need not be.
        let is_passed = |relay: &EntityId| ways.iter().any(|way| way.contains(relay));
        spare.retain(|relay| !first.contains(relay));
        spare.sort_by_key(is_passed);
        (first, spare)
    }

    /// Relays that have a link with a node, the nearest first: one that can be dialled is a way of its own.
    pub fn beside(&self, id: &EntityId) -> Vec<EntityId> {
        let links = self.at(id).map_or(&[][..], |at| &self.nodes[at as usize].links);
        let mut beside: Vec<_> = links
            .iter()
            .filter_map(|(at, cost)| {
                let node = self.nodes.get(*at as usize).filter(|node| node.relays)?;
                Some((node.reached?.price.saturating_add(micros(*cost)), *at))
            })
            .collect();
        beside.sort_unstable();
        beside.iter().filter_map(|(_, at)| self.nodes[*at as usize].id).collect()
    }

    fn at(&self, id: &EntityId) -> Option<u32> {
        self.places.get(&ShortId::of(id)).copied()
    }

    /// The place of a node, which it gets now if it has none.
    fn place(&mut self, id: &EntityId) -> u32 {
        if let Some(at) = self.at(id) {
            return at;
        }
        self.turn += 1;
        let node = Node {
            id: Some(*id),
            said: false,
            relays: true,
            named: Vec::new(),
            links: Vec::new(),
            since: self.turn,
            reached: None,
            told: None,
        };
        let at = match self.free.pop() {
            Some(at) => {
                self.nodes[at as usize] = node;
                at
            }
            None => {
                self.nodes.push(node);
                self.nodes.len() as u32 - 1
            }
        };
        self.places.insert(ShortId::of(id), at);
        at
    }

    /// Takes a node's links away on both sides.
    fn cut(&mut self, at: u32) {
        for (other, _) in core::mem::take(&mut self.nodes[at as usize].links) {
            self.nodes[other as usize].links.retain(|(back, _)| *back != at);
        }
    }

    /// Frees the place of a node that says nothing and is no peer.
    fn tidy(&mut self, at: u32) {
        let node = &mut self.nodes[at as usize];
        if !node.said && !self.own.contains_key(&at) {
            node.reached = None;
            if let Some(id) = node.id.take() {
                self.places.remove(&ShortId::of(&id));
                self.free.push(at);
            }
        }
    }

    fn ids(&self, way: &[u32]) -> Vec<EntityId> {
        way.iter().filter_map(|at| self.nodes.get(*at as usize)?.id).collect()
    }

    /// From this node to another in the tree, as far as its links still are.
    fn trunk(&self, to: u32) -> Option<Vec<u32>> {
        let (mut way, mut at) = (Vec::new(), to);
        while at != ME {
            way.push(at);
            let over = self.nodes.get(at as usize)?.reached?.over;
            let stands = match over {
                ME => self.own.contains_key(&at),
                _ => self.nodes[at as usize].links.iter().any(|(other, _)| *other == over),
            };
            if !stands || way.len() > self.nodes.len() {
                return None;
            }
            at = over;
        }
        way.reverse();
        Some(way)
    }

    /// The cheapest way without the nodes to avoid: from the peer back, towards this node as the tree has it, until a relay is
    /// found that the tree reaches without the peer and those nodes, or that is a peer of this node.
    fn way(&self, to: u32, avoid: &[u32]) -> Option<Vec<u32>> {
        if self.own.keys().all(|peer| *peer == to || avoid.contains(peer)) {
            return None;
        }
        let mut next = BTreeMap::new();
        let mut heap = BinaryHeap::from([Reverse(Open {
            price: 0,
            behind: 0,
            relays: 0,
            at: to,
            next: to,
            own: false,
        })]);
        while let Some(Reverse(open)) = heap.pop() {
            if !open.own {
                if next.contains_key(&open.at) {
                    continue;
                }
                next.insert(open.at, open.next);
            }
            if let Some(mut way) = self.start(&open, to, avoid) {
                way.extend(successors(Some(open.next), |at| next.get(at).copied().filter(|next| next != at)));
                return Some(way);
            }
            if open.own || open.relays == MAX_RELAYS || next.len() > LOOK {
                continue;
            }
            for (at, cost) in &self.nodes[open.at as usize].links {
                let relay = &self.nodes[*at as usize];
                if !relay.relays || *at == to || avoid.contains(at) || next.contains_key(at) {
                    continue;
                }
                let behind = open.behind.saturating_add(micros(*cost)).saturating_add(RELAYED);
                let before = relay.reached.map(|reached| (reached.price, false));
                let own = self.own.get(at).map(|cost| (micros(*cost), true));
                for (price, own) in before.into_iter().chain(own) {
                    let (price, relays) = (behind.saturating_add(price), open.relays + 1);
                    heap.push(Reverse(Open { price, behind, relays, at: *at, next: open.at, own }));
                }
            }
        }
        None
    }

    /// From this node to a relay, if the way is not too long with what is behind the relay.
    fn start(&self, open: &Open, to: u32, avoid: &[u32]) -> Option<Vec<u32>> {
        if open.own {
            return Some(Vec::from([open.at]));
        }
        let before = self.nodes[open.at as usize].reached?.between as usize;
        let way = self.trunk(open.at).filter(|_| before + open.relays <= MAX_RELAYS)?;
        (!way.iter().any(|at| *at == to || avoid.contains(at))).then_some(way)
    }
}

/// A relay that a search for a way has come to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Open {
    /// Of the whole way, at least.
    price: u32,
    /// From the relay to the peer,
    behind: u32,
    /// and how many relays that is, with this one.
    relays: usize,
    at: u32,
    next: u32,
    /// It is a peer of this node, and the way begins there.
    own: bool,
}
