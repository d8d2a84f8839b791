//! Who can do what: a read model of what nodes say of themselves.
//!
//! [`caps`] says what this node can do, [`pred!`](crate::pred) asks, [`Index::find`] answers from memory.
//! `docs/protocol/tags.md` has the wire form and the rules.
//!
//! ```
//! use net_proto::identity::EntityId;
//! use net_proto::mesh::index::{Index, caps};
//! use net_proto::pred;
//! use net_proto::time::Duration;
//!
//! let (me, other) = (EntityId([1; 32]), EntityId([2; 32]));
//! let mut index = Index::new(me);
//! index.says(me, b"app", &caps().tag("gpu").number("memory_gb", 24).check()?);
//! index.says(other, b"app", &caps().tag("gpu").number("memory_gb", 80).check()?);
//! index.reach(&other, Some(Duration::from_millis(3)));
//! let found = index.find(&pred!(gpu && memory_gb >= 16));
//! assert_eq!(found.iter().map(|node| node.id).collect::<Vec<_>>(), [me, other], "the nearest comes first");
//! # Ok::<(), net_proto::mesh::index::CapsError>(())
//! ```

mod caps;
mod parse;
mod places;
mod predicate;
pub(crate) mod summary;
#[cfg(test)]
mod tests;
mod value;
mod views;
mod watch;

pub use caps::{Capabilities, CapsError, MAX_TAG, MAX_TAGS, caps};
#[doc(hidden)]
pub use parse::Program;
pub use predicate::{Literal, Predicate, PredicateError, Trace};
pub use summary::{SUMMARY, Sieve, Want};
pub use value::{Number, Value};
pub use views::{Hardware, Model, Software, Storage, Tool, View};
pub use watch::{Change, Watch};

use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use parse::Compare;
use places::{Bits, Places};
use predicate::{Step, Test};

use crate::authority::covers;
use crate::codec::Wire;
use crate::hash;
use crate::identity::EntityId;
use crate::time::Duration;

/// Kind of the statements that hold [`Capabilities`]. Their key is the part of the node that says it.
pub const TAGS: u8 = 3;

/// The kind under which names are found that a node bears by right.
pub(crate) const BEARS: &str = "bears:";
/// Levels of a name, from the first on, below which all can be asked for.
const LEVELS: usize = 8;
/// What a node says of how busy it is, from 0 to 1; and what it says so of one of a kind, as in `nrpc.load:NAME`.
const LOAD: &str = "load";
/// Of a node that says more bytes than this, a watch looks up what it asks for.
const MOST_READ: usize = 256;
/// Most keys that are noted for [`Index::take_changed`].
const MAX_NOTED: usize = 256;
/// Most different tags that are entered, all nodes together,
const MAX_ENTERED: usize = 1 << 20;
/// and bytes that they take.
pub(super) const ENTERED: usize = 180 * MAX_ENTERED;
/// The rank of who cannot be reached, and of places where nobody is.
const HIDDEN: u64 = u64::MAX;

/// A node that was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    /// Who.
    pub id: EntityId,
    /// The round trip to it, over relays if there is no shorter way. Nothing for this node itself.
    pub rtt: Duration,
    /// How busy it says that it is, from 0 to 1; if it says nothing of itself, how busy what was asked for is there.
    pub load: Number,
}

impl Found {
    /// How long a request takes until somebody works on it, as far as is known: the way there and back, and the time that it
    /// waits where others do, which is a millisecond if half of the time is taken, 9 for 90 %, a second for all of it.
    pub fn away(&self) -> Duration {
        let load = self.load.thousandths().clamp(0, 1000) as u64;
        self.rtt.saturating_add(Duration::from_micros(1000 * load / (1001 - load)))
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {:?} away, load {}", self.id, self.rtt, self.load)
    }
}

#[derive(Clone, Debug)]
struct Node {
    id: EntityId,
    /// The newest body of each of its parts.
    parts: BTreeMap<Vec<u8>, Vec<u8>>,
    names: Vec<String>,
    rtt: Option<Duration>,
    load: Option<Number>,
    /// How busy it says that one of a kind is, by the tag that says so.
    loads: BTreeMap<String, Number>,
    /// The turn in which it last became another for who asks.
    changed: u64,
}

/// Who can do what, as far as this node knows. It shows who can be reached, this node itself included.
///
/// It is asked with `&self`, on whatever thread: a driver keeps it behind a lock and feeds it with what the mesh says.
#[derive(Clone, Debug)]
pub struct Index {
    me: EntityId,
    turn: u64,
    places: BTreeMap<EntityId, u32>,
    nodes: Vec<Node>,
    /// By place: who is found first has the lowest.
    ranks: Vec<u64>,
    free: Vec<u32>,
    /// Who says what, by place.
    tags: BTreeMap<(String, Value), Places>,
    /// How many different ones may be entered.
    most: usize,
    /// Some were not, as there was no room.
    missing: bool,
    /// What [`Self::take_changed`] answers next.
    noted: Option<Vec<String>>,
}

impl Index {
    /// The index of the node `me`, which is always reached.
    pub fn new(me: EntityId) -> Self {
        let mut index = Self {
            me,
            turn: 0,
            places: BTreeMap::new(),
            nodes: Vec::new(),
            ranks: Vec::new(),
            free: Vec::new(),
            tags: BTreeMap::new(),
            most: MAX_ENTERED,
            missing: false,
            noted: None,
        };
        index.reach(&me, Some(Duration::ZERO));
        index
    }

    /// The body of a `tags` statement that holds: what a part of a node says. An empty one says nothing any more, and so does one
    /// that cannot be read.
    pub fn says(&mut self, who: EntityId, part: &[u8], body: &[u8]) {
        let place = self.place(who);
        // Most statements say again what was said.
        if self.nodes[place as usize].parts.get(part).is_some_and(|said| said == body) {
            return;
        }
        self.change(&[place], |index| {
            let parts = &mut index.nodes[place as usize].parts;
            if planted!(PartMerged) {
                parts.clear();
            }
            if body.is_empty() {
                parts.remove(part);
            } else {
                parts.insert(part.into(), body.into());
            }
        });
    }

    /// The names that a node bears and may bear; they take the place of those before.
    pub fn bears(&mut self, who: EntityId, names: impl IntoIterator<Item = impl Into<String>>) {
        let place = self.place(who);
        // What others keep to a name is shown to who bears it.
        let kept = |node: &Node| node.parts.values().any(|body| body.contains(&0));
        let all = self.nodes.iter().zip(0..);
        let touched = all.filter(|(node, at)| *at == place || who == self.me && kept(node));
        let touched: Vec<u32> = touched.map(|(_, at)| at).collect();
        self.change(&touched, |index| {
            index.nodes[place as usize].names = names.into_iter().map(Into::into).collect();
        });
    }

    /// The round trip to a node, or that there is no way to it: then it is not shown. To itself there always is one.
    pub fn reach(&mut self, who: &EntityId, rtt: Option<Duration>) {
        let stays = *who == self.me || !self.places.contains_key(who);
        if rtt.is_none() && (stays || planted!(GhostShown)) {
            return;
        }
        let place = self.place(*who);
        let node = &mut self.nodes[place as usize];
        let shown = node.rtt.is_some();
        node.rtt = rtt;
        if shown != rtt.is_some() {
            self.turn += 1;
            node.changed = self.turn;
            self.noted = None;
        }
        self.settle(place);
    }

    /// A node says nothing of itself any more: it bears no names, and is not shown.
    pub fn gone(&mut self, who: &EntityId) {
        if self.places.contains_key(who) && *who != self.me {
            self.bears(*who, [""; 0]);
            self.reach(who, None);
        }
    }

    /// Who fits, the best first: who is near and has little to do. Equals have an order of their own at each node that asks, so
    /// that not all choose the same one.
    pub fn find(&self, query: &Predicate) -> Vec<Found> {
        let fits =
            query.fold(|test| self.who(test), Bits::joined).unwrap_or_else(|| Bits::all(self.nodes.len()));
        let keys = loads(query);
        let found = |place| self.found(place, &keys);
        let rank = |place: u32| match self.ranks.get(place as usize) {
            None | Some(&HIDDEN) => None,
            Some(_) if self.busy(place, &keys).is_some() => found(place).map(|found| rank(&self.me, &found)),
            Some(rank) => Some(*rank),
        };
        let mut ranks: Vec<_> = fits.iter().filter_map(|place| Some((rank(place)?, place))).collect();
        ranks.sort_unstable();
        ranks.into_iter().filter_map(|(_, place)| found(place)).collect()
    }

    /// How far these are [away](Found::away) for who asks that, in their order; no time if it is not known. Each call of an
    /// application asks this: it costs a look at these nodes, however many others there are.
    pub fn away(&self, query: &Predicate, who: &[EntityId]) -> Vec<Duration> {
        let keys = loads(query);
        let found = |id: &EntityId| self.places.get(id).and_then(|place| self.found(*place, &keys));
        who.iter().map(|id| found(id).map_or(Duration::ZERO, |found| found.away())).collect()
    }

    /// Whether a node has said something of itself, and there is no way to it.
    pub fn has_lost(&self, who: &EntityId) -> bool {
        let node = self.places.get(who).and_then(|place| self.nodes.get(*place as usize));
        node.is_some_and(|node| node.rtt.is_none())
    }

    /// How many nodes can be reached, this one included.
    pub fn reached(&self) -> usize {
        self.ranks.iter().filter(|rank| **rank != HIDDEN).count()
    }

    /// How busy a node says that something is there which is asked for.
    fn busy(&self, place: u32, keys: &[String]) -> Option<Number> {
        let said = &self.nodes.get(place as usize)?.loads;
        keys.iter().rev().find_map(|key| said.get(key).copied())
    }

    /// Why a node is found, or why not.
    pub fn trace(&self, who: &EntityId, query: &Predicate) -> Trace {
        let node = self.places.get(who).and_then(|place| self.nodes.get(*place as usize));
        let said = node.map(|node| self.said(node)).unwrap_or_default();
        let trace = query.trace(&said);
        let missing = match node {
            None => "is known here",
            Some(Node { rtt: None, .. }) => "can be reached",
            Some(_) => return trace,
        };
        let mut all = Trace::leaf(trace.clause.clone(), false, None);
        all.parts = [Trace::leaf(missing.into(), false, None), trace].into();
        all
    }

    /// What a node says, as far as it says it to this one, with the names that it bears as tags `bears:NAME`.
    pub fn caps(&self, who: &EntityId) -> Option<Capabilities> {
        let node = self.nodes.get(*self.places.get(who)? as usize)?;
        Some(Capabilities::of(self.said(node)))
    }

    /// What [`Self::caps`] has under one key. It costs a look at the values that nodes give that key, however much else this one says.
    pub fn value(&self, who: &EntityId, key: &str) -> Option<Value> {
        let place = *self.places.get(who)?;
        if self.missing {
            return self.said(self.nodes.get(place as usize)?).remove(key);
        }
        let values = self.tags.range((String::from(key), Value::Set)..).take_while(|((it, _), _)| it == key);
        let mut own = values.filter(|(_, places)| places.all().binary_search(&place).is_ok());
        own.next().map(|((_, value), _)| value.clone())
    }

    /// Whether a part of this node can say that: all its parts have [`MAX_TAGS`] tags together.
    pub fn check(&self, part: &[u8], caps: &Capabilities) -> Result<Vec<u8>, CapsError> {
        let body = caps.check()?;
        let mine = self.places.get(&self.me).and_then(|place| self.nodes.get(*place as usize));
        let others = mine.into_iter().flat_map(|node| &node.parts).filter(|(other, _)| *other != part);
        let said = others.filter_map(|(_, body)| Capabilities::decode_exact(body).ok());
        let tags = caps.len() + said.map(|caps| caps.len()).sum::<usize>();
        if tags > MAX_TAGS { Err(CapsError::TooMany { tags }) } else { Ok(body) }
    }

    /// Another number whenever something changed that a [`Watch`] may tell.
    pub const fn turn(&self) -> u64 {
        self.turn
    }

    /// The keys under which somebody has said something else since the last call. `None`: it may be any, as they are many, a node came or
    /// went, or this is the first call. So who has a thousand watches, each for one key, need not poll them all.
    pub fn take_changed(&mut self) -> Option<Vec<String>> {
        self.noted.replace(Vec::new())
    }

    fn note(&mut self, before: &BTreeMap<String, Value>, after: &BTreeMap<String, Value>) {
        let Some(noted) = &mut self.noted else { return };
        let other = before.iter().filter(|(key, value)| after.get(*key) != Some(*value)).map(|(key, _)| key);
        let new = after.keys().filter(|key| !before.contains_key(*key));
        noted.extend(other.chain(new).take(MAX_NOTED + 1).cloned());
        if noted.len() > MAX_NOTED {
            self.noted = None;
        }
    }

    /// Places of nodes that became others.
    fn changed_since(&self, turn: u64) -> impl Iterator<Item = u32> {
        self.nodes.iter().zip(0..).filter(move |(node, _)| node.changed > turn).map(|(_, place)| place)
    }

    /// Whether who has this place is found.
    fn fits(&self, place: u32, query: &Predicate) -> Option<Found> {
        let node = self.nodes.get(place as usize).filter(|node| node.rtt.is_some())?;
        // A node with a thousand logs has as many tags, and its neighbours as many watches: not each can read them all.
        let fits = if node.parts.values().map(Vec::len).sum::<usize>() > MOST_READ && !self.missing {
            query.fold(|test| self.who(test), Bits::joined).is_none_or(|fits| fits.has(place))
        } else {
            Capabilities::of(self.said(node)).fits(query)
        };
        self.found(place, &loads(query)).filter(|_| fits)
    }

    /// `keys`: under which it may say how busy what is asked for is there.
    fn found(&self, place: u32, keys: &[String]) -> Option<Found> {
        let node = self.nodes.get(place as usize)?;
        let load = node.load.or_else(|| self.busy(place, keys)).unwrap_or_default();
        Some(Found { id: node.id, rtt: node.rtt?, load })
    }

    /// All that a node says to this one. Of what several parts say the first part counts.
    fn said(&self, node: &Node) -> BTreeMap<String, Value> {
        let mine = self.places.get(&self.me).and_then(|place| self.nodes.get(*place as usize));
        // Either may be a pattern.
        let meet = |name: &str, mine: &str| planted!(KeptShown) || covers(name, mine) || covers(mine, name);
        let bears = |name: &str| {
            node.id == self.me || mine.is_some_and(|me| me.names.iter().any(|mine| meet(name, mine)))
        };
        self.said_to(node, bears)
    }

    /// All that it says to who bears these names.
    fn said_to(&self, node: &Node, bears: impl Fn(&str) -> bool) -> BTreeMap<String, Value> {
        let others = if planted!(QuotaShared) { self.tags.len() } else { 0 };
        let parts = node.parts.values().filter_map(|body| Capabilities::decode_exact(body).ok());
        // What is kept to a name goes before what is said to all, whose name is the lowest.
        let names = parts.flat_map(|said| said.tags.into_iter().rev());
        let tags = names.flat_map(|(name, tags)| {
            let shown = name.is_empty() || bears(&name);
            tags.into_iter().map(move |tag| (shown, tag))
        });
        let mut all = BTreeMap::new();
        for (_, (key, value)) in tags.take(MAX_TAGS.saturating_sub(others)).filter(|(shown, _)| *shown) {
            all.entry(key).or_insert(value);
        }
        for name in &node.names {
            all.insert(String::from(BEARS) + name, Value::Set);
            // Whoever looks for all below `@eu` asks for `@eu/*`.
            let above = name.match_indices('/').take(LEVELS);
            all.extend(above.map(|(at, _)| (format!("{BEARS}{}*", &name[..=at]), Value::Set)));
        }
        all
    }

    /// Who fits a test.
    fn who(&self, test: &Test) -> Bits {
        let mut bits = Bits::none(self.nodes.len());
        let mut add = |places: &Places| places.all().iter().for_each(|place| bits.set(*place));
        if let Some((compare @ (Compare::Equal | Compare::Other), literal)) = &test.is {
            let value = match literal {
                Literal::Number(number) => Value::Number(*number),
                Literal::Text(text) => Value::read(text),
            };
            self.tags.get(&(test.key.clone(), value)).into_iter().for_each(add);
            if *compare == Compare::Other {
                return Bits::joined(&Step::Not, bits, None);
            }
        } else {
            // Numbers that are too small need no look. The end is the next key that there can be.
            let first = match &test.is {
                Some((Compare::AtLeast | Compare::More, Literal::Number(number))) => Value::Number(*number),
                _ => Value::Set,
            };
            let next = test.key.clone() + "\0";
            let values = self.tags.range((test.key.clone(), first)..(next, Value::Set));
            values.filter(|((_, value), _)| test.fits(Some(value))).for_each(|(_, places)| add(places));
        }
        bits
    }

    /// The place of a node, new if it has none.
    fn place(&mut self, who: EntityId) -> u32 {
        if let Some(place) = self.places.get(&who) {
            return *place;
        }
        // Who had its place before is gone, which is news, too.
        self.turn += 1;
        let node = Node {
            id: who,
            parts: BTreeMap::new(),
            names: Vec::new(),
            rtt: None,
            load: None,
            loads: BTreeMap::new(),
            changed: self.turn,
        };
        let place = match self.free.pop() {
            Some(place) => {
                self.nodes[place as usize] = node;
                place
            }
            None => {
                self.nodes.push(node);
                self.ranks.push(HIDDEN);
                self.nodes.len() as u32 - 1
            }
        };
        self.places.insert(who, place);
        place
    }

    /// Does something after which these nodes may say something else.
    fn change(&mut self, touched: &[u32], what: impl FnOnce(&mut Self)) {
        let said = |index: &Self, place: u32| index.said(&index.nodes[place as usize]);
        let before: Vec<_> = touched.iter().map(|place| said(self, *place)).collect();
        what(self);
        for (place, before) in touched.iter().zip(before) {
            let after = said(self, *place);
            if before != after {
                self.turn += 1;
                let node = &mut self.nodes[*place as usize];
                node.changed = self.turn;
                node.load = after.get(LOAD).and_then(Value::number);
                let loads = after.iter().filter(|(key, _)| says_load(key));
                node.loads = loads.filter_map(|(key, value)| Some((key.clone(), value.number()?))).collect();
                self.note(&before, &after);
                self.strike(*place, &before, &after);
                self.enter(*place, &before, after);
            }
            self.settle(*place);
        }
        // Not at once, or each tag that goes would be followed by a look at all nodes.
        if self.missing && self.tags.len() < self.most / 4 * 3 {
            self.missing = false;
            for place in 0..self.nodes.len() as u32 {
                self.enter(place, &BTreeMap::new(), said(self, place));
            }
        }
    }

    fn strike(&mut self, place: u32, before: &BTreeMap<String, Value>, after: &BTreeMap<String, Value>) {
        for (key, value) in before {
            if after.get(key) == Some(value) || planted!(TagLeft) {
                continue;
            }
            let tag = (key.clone(), value.clone());
            if self.tags.get_mut(&tag).is_some_and(|places| !places.remove(place)) {
                self.tags.remove(&tag);
            }
        }
    }

    fn enter(&mut self, place: u32, before: &BTreeMap<String, Value>, after: BTreeMap<String, Value>) {
        for (key, value) in after {
            if before.get(&key) == Some(&value) {
                continue;
            }
            let room = self.tags.len() < self.most;
            match self.tags.entry((key, value)) {
                Entry::Occupied(mut places) => places.get_mut().add(place),
                Entry::Vacant(places) if room => _ = places.insert(Places::One(place)),
                Entry::Vacant(_) => self.missing = true,
            }
        }
    }

    /// Ranks a node anew, and forgets one of which nothing is known.
    fn settle(&mut self, place: u32) {
        self.ranks[place as usize] = self.found(place, &[]).map_or(HIDDEN, |found| rank(&self.me, &found));
        let node = &self.nodes[place as usize];
        if node.rtt.is_none() && node.parts.is_empty() && node.names.is_empty() {
            self.places.remove(&node.id);
            self.free.push(place);
        }
    }
}

/// Under which keys nodes say how busy that is what a query asks for: `nrpc.load:NAME` for `nrpc("NAME")`.
fn loads(query: &Predicate) -> Vec<String> {
    let key = |step: &Step| {
        let Step::Test(test) = step else { return None };
        let (kind, name) = test.key.split_once(':')?;
        Some(format!("{kind}.{LOAD}:{name}"))
    };
    query.steps.iter().filter_map(key).collect()
}

/// Whether a tag has such a key.
fn says_load(key: &str) -> bool {
    key.split_once(':').and_then(|(kind, _)| kind.strip_suffix(LOAD)).is_some_and(|kind| kind.ends_with('.'))
}

/// The lowest is the best: who is least [away](Found::away).
fn rank(me: &EntityId, found: &Found) -> u64 {
    let away = found.away().as_micros() as u64;
    let mut both = [0; 64];
    both[..32].copy_from_slice(&me.0);
    both[32..].copy_from_slice(&found.id.0);
    // Below `HIDDEN`.
    away.min(u64::from(u32::MAX - 1)) << 32 | hash::of(&both) >> 32
}
