//! What is looked for in another subnet, and the summary by which a gateway says whether asking is worth it.
//! `docs/protocol/gateways.md` has the rules.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::predicate::Step;
use super::{Capabilities, Found, Index, LOAD, Predicate, says_load};
use crate::authority::covers;
use crate::codec::Wire;
use crate::identity::EntityId;
use crate::statement::MAX_BODY;

/// Kind of the statements that hold a summary. Their key is the subnet.
pub const SUMMARY: u8 = 9;
/// The tag of all who have a channel, and the kind of those that name one.
pub(crate) const CHANNEL: &str = "chan";

/// Longest text of what is wanted, in bytes.
const MAX_WANT: usize = 4 << 10;
/// Bytes of the shortest summary,
const LEAST: usize = 32;
/// and for each mark, while there is room: then one question in 200 is in vain.
const EACH: usize = 2;
/// Bits that a mark sets.
const BITS: usize = 3;

/// The bodies of a node's `tags` statements, by part.
pub(crate) type Parts = BTreeMap<Vec<u8>, Vec<u8>>;

/// Which nodes somebody looks for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Want {
    /// Those that fit the [`Predicate`] with this text.
    Fits(String),
    /// Those with a channel that has this name, or a name of this pattern.
    Channels(String),
}

/// Everybody, if a gateway could not read the text of the query: it is too long, or a value has a quote or a backslash. Who asks chooses
/// among them.
impl From<&Predicate> for Want {
    fn from(query: &Predicate) -> Self {
        let text = query.to_string();
        let can_be_read = text.len() <= MAX_WANT && text.parse::<Predicate>().is_ok();
        Self::Fits(if can_be_read { text } else { String::new() })
    }
}

impl Want {
    /// The form in which it is tried on many. `None`: it is no predicate, or has more than 4 KiB.
    pub fn sieve(&self) -> Option<Sieve> {
        let (Self::Fits(text) | Self::Channels(text)) = self;
        if text.len() > MAX_WANT {
            return None;
        }
        let (query, keys) = match self {
            Self::Fits(text) => {
                let query: Predicate = text.parse().ok()?;
                let tests = query.steps.iter().filter_map(|step| match step {
                    Step::Test(test) => Some(test.key.clone()),
                    _ => None,
                });
                let keys: Vec<_> = tests.collect();
                (Some(query), keys)
            }
            Self::Channels(names) => (None, [format!("{CHANNEL}:{names}")].into()),
        };
        let marks = match self {
            Self::Fits(_) => keys.iter().map(|key| Mark::of(key)).collect(),
            Self::Channels(names) if names == "*" => [Mark::of(CHANNEL)].into(),
            Self::Channels(names) => [names, "*"].map(|names| Mark::of(&format!("{CHANNEL}:{names}"))).into(),
        };
        Some(Sieve { query, keys, marks })
    }
}

/// A [`Want`], ready to be tried.
#[derive(Clone, Debug)]
pub struct Sieve {
    /// `None`: channels are wanted.
    query: Option<Predicate>,
    keys: Vec<String>,
    /// One for each test of the query; or those of which a publisher has one.
    marks: Vec<Mark>,
}

impl Sieve {
    /// The keys of the tags that it asks about.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.keys.iter().map(String::as_str)
    }

    /// Whether it asks who has a channel with some names: then any pattern above them fits, too.
    pub(crate) const fn wants_channels(&self) -> bool {
        self.query.is_none()
    }

    /// Whether a node fits that says this.
    pub(crate) fn fits(&self, said: &Capabilities) -> bool {
        let meets = |key: &str, wanted: &str| {
            channel(key).zip(channel(wanted)).is_some_and(|(on, of)| covers(on, of) || covers(of, on))
        };
        match &self.query {
            Some(query) => said.fits(query),
            None => said.iter().any(|(key, _)| self.keys().any(|wanted| meets(key, wanted))),
        }
    }

    /// Whether somebody may fit where there are these marks. Never `false` if somebody does.
    pub(crate) fn may_fit(&self, has: impl Fn(Mark) -> bool) -> bool {
        let mut marks = self.marks.iter().copied();
        let Some(query) = &self.query else { return marks.any(has) };
        let sign = |step: &Step, left: bool, right: Option<bool>| match step {
            Step::And => left && right == Some(true),
            Step::Or => left || right == Some(true),
            // Marks do not say who lacks something.
            _ => true,
        };
        query.fold(|test| marks.next().is_some_and(&has) || test.fits(None), sign).unwrap_or(true)
    }
}

/// The channel that a tag names, if it names one.
pub(crate) fn channel(key: &str) -> Option<&str> {
    key.strip_prefix(CHANNEL)?.strip_prefix(':')
}

/// The first level of a name or pattern.
pub(crate) fn top(name: &str) -> &str {
    name.split_once('/').map_or(name, |(first, _)| first)
}

/// What a summary knows of the key of a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark([u8; 4]);

impl Mark {
    /// Channels count by their first level, so that names and patterns meet. How busy something is counts as the thing itself: that
    /// comes and goes all the time.
    pub(crate) fn of(key: &str) -> Self {
        match key.split_once(':') {
            Some((CHANNEL, names)) => Self::hash(&format!("{CHANNEL}:{}", top(names))),
            Some((kind, name)) if says_load(key) => {
                Self::hash(&format!("{}:{name}", &kind[..kind.len() - LOAD.len() - 1]))
            }
            _ => Self::hash(key),
        }
    }

    /// That something is kept to a name with the same first level as this one, and not what it is.
    pub(crate) fn kept_to(name: &str) -> Self {
        Self::hash(&format!("{}\0", top(name)))
    }

    fn hash(text: &str) -> Self {
        Self(*blake3::hash(text.as_bytes()).as_bytes().first_chunk().unwrap_or(&[0; 4]))
    }

    /// Its bits in a summary of so many bytes, at least one: the byte, and the bit in it.
    fn bits(self, len: usize) -> impl Iterator<Item = (usize, u8)> {
        let [a, b, c, d] = self.0;
        let [first, step] = [[a, b], [c | 1, d]].map(|half| usize::from(u16::from_le_bytes(half)));
        (0..BITS).map(move |n| (first + n * step) % (len * 8)).map(|bit| (bit / 8, 1 << (bit % 8)))
    }

    /// Whether it may be among those of a summary. Any bytes are one.
    pub(crate) fn is_in(self, summary: &[u8]) -> bool {
        !summary.is_empty() && self.bits(summary.len()).all(|(at, bit)| summary[at] & bit != 0)
    }
}

/// The summary of these marks: a Bloom filter.
pub(crate) fn summary(marks: &BTreeSet<Mark>) -> Vec<u8> {
    let len = (marks.len() * EACH).next_power_of_two().clamp(LEAST, MAX_BODY);
    let mut summary = alloc::vec![0; len];
    marks.iter().flat_map(|mark| mark.bits(len)).for_each(|(at, bit)| summary[at] |= bit);
    summary
}

/// A summary of the same marks that is half as long, so more questions are in vain. `None`: none is shorter.
pub(crate) fn halved(summary: &[u8]) -> Option<Vec<u8>> {
    let (first, second) = summary.split_at(summary.len() / 2);
    (!first.is_empty()).then(|| first.iter().zip(second).map(|(one, other)| one | other).collect())
}

/// The marks of one node, each list in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    /// Of all that it says, to whomever.
    pub(crate) all: Vec<Mark>,
    /// Those that everybody may know.
    pub(crate) open: Vec<Mark>,
}

impl Marks {
    /// Of a node with these parts, of which everybody may see `open`.
    pub(crate) fn of(parts: &Parts, open: &Capabilities) -> Self {
        let mut open: BTreeSet<_> = open.iter().map(|(key, _)| Mark::of(key)).collect();
        let mut all = open.clone();
        for said in parts.values().filter_map(|body| Capabilities::decode_exact(body).ok()) {
            for (name, tags) in &said.tags {
                all.extend(tags.keys().map(|key| Mark::of(key)));
                open.extend((!name.is_empty()).then(|| Mark::kept_to(name)));
            }
        }
        Self { all: all.into_iter().collect(), open: open.into_iter().collect() }
    }
}

impl Index {
    /// What [`Self::caps`] shows of a node with these parts and names, at one that bears the names `to`.
    pub(crate) fn shown(parts: Parts, names: &[String], to: &[String]) -> Capabilities {
        let [asks, says] = [0, 1].map(|n| EntityId([n; 32]));
        let mut index = Self::new(asks);
        index.bears(asks, to.iter().cloned());
        let place = index.place(says) as usize;
        (index.nodes[place].parts, index.nodes[place].names) = (parts, names.into());
        index.caps(&says).unwrap_or_default()
    }

    /// The names that this node bears.
    pub fn names(&self) -> &[String] {
        let me = self.places.get(&self.me).and_then(|place| self.nodes.get(*place as usize));
        me.map_or(&[], |me| &me.names)
    }

    /// A node, if it can be reached.
    pub(crate) fn get(&self, who: &EntityId) -> Option<Found> {
        self.found(*self.places.get(who)?, &[])
    }

    /// Puts nodes into the order in which they are found.
    pub(crate) fn sort(&self, all: &mut [EntityId]) {
        all.sort_by_cached_key(|id| self.places.get(id).map(|place| self.ranks[*place as usize]));
    }
}

#[cfg(test)]
mod tests {
    use super::super::caps;
    use super::*;

    fn of(said: &Capabilities) -> Vec<u8> {
        summary(&said.iter().map(|(key, _)| Mark::of(key)).collect())
    }

    #[test]
    fn a_summary_hides_nobody_who_fits() {
        const NAMES: [&str; 7] = ["*", "plant", "plant/*", "plant/7", "plant/a/*", "plant/a/1", "dock/*"];
        let queries = ["", "gpu", "!gpu", "gpu > 1", "gpu != 1", "gpu && chan", "tpu || !(gpu && tpu)"];
        let wants = queries.map(|text| Want::Fits(text.into())).into_iter();
        let wants: Vec<_> = wants.chain(NAMES.map(|names| Want::Channels(names.into()))).collect();
        let channels = NAMES.map(|names| caps().tag("chan").tag(&format!("chan:{names}")));
        let (mut fit, mut spared) = (0, 0);
        for said in channels.into_iter().chain([caps(), caps().number("gpu", 2)]) {
            for want in &wants {
                let (sieve, summary) = (want.sieve().unwrap(), of(&said));
                let may = sieve.may_fit(|mark| mark.is_in(&summary));
                assert!(may || !sieve.fits(&said), "{want:?} of {said:?}");
                fit += usize::from(sieve.fits(&said));
                spared += usize::from(!may);
            }
        }
        assert!(fit > 50 && spared > 40, "{fit} fit, {spared} questions were spared");
    }

    #[test]
    fn few_questions_are_in_vain() {
        let mark = |n: u32| Mark::of(&format!("nrpc:{n}"));
        let summary = summary(&(0..2048).map(mark).collect());
        assert_eq!(summary.len(), MAX_BODY);
        assert!((0..2048).all(|n| mark(n).is_in(&summary)));
        let in_vain = (2048..12_048).filter(|n| mark(*n).is_in(&summary)).count();
        assert!(in_vain < 100, "{in_vain} of 10,000");
        assert_eq!(Mark::of("nrpc.load:7"), mark(7));
        assert!(!mark(7).is_in(&[]) && mark(7).is_in(&[255; 3]));
    }
}
