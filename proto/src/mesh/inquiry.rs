//! A node asks the gateways to another subnet who fits there, and then again and again what changed. Gateways remember nothing: each
//! question says what its node has. `docs/protocol/gateways.md` has the rules.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::index::{Found, Index, Predicate, Want};
use super::says::{MAX_NAME, MAX_NAMES};
use crate::authority::Grant;
use crate::codec::Wire;
use crate::identity::{EntityId, MAX_TICKET_ADDRS, MeshId};
use crate::time::Duration;

/// Most nodes of one subnet that are told for one question,
pub const MOST: usize = 1000;
/// and bytes that they take together.
const ROOM: usize = 4 << 20;
/// A gateway that is silent for so long is given up, at first,
pub const PATIENCE: Duration = Duration::from_secs(2);
/// and so many are asked about one subnet, one after the other.
pub const GATEWAYS: usize = 3;
/// So long a gateway holds a question to which it has nothing new to say.
pub const HOLD: Duration = Duration::from_secs(60);
/// What it may take beyond that until its answer is here.
const LATE: Duration = Duration::from_secs(20);
/// The pause after no gateway answered. It doubles, as their time does,
const AGAIN: Duration = Duration::from_secs(1);
/// so many times.
const DOUBLINGS: u32 = 3;

/// A node that fits, as a gateway tells of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Told {
    /// Who.
    pub id: EntityId,
    /// The round trip from the gateway, in microseconds.
    pub rtt: u64,
    /// Where it can be dialled.
    pub addresses: Vec<SocketAddr>,
    /// The relays behind the gateway, and then the node.
    pub way: Vec<EntityId>,
    /// The names that it bears.
    pub names: Vec<String>,
    /// The grant by which it joined a mesh with a root.
    pub grant: Vec<u8>,
    /// What it says to who asked, as the body of a `tags` statement.
    pub tags: Vec<u8>,
}

impl Told {
    /// Bytes that it takes.
    pub fn weight(&self) -> usize {
        let names: usize = self.names.iter().map(|name| name.len() + size_of::<String>()).sum();
        let places = size_of_val(&self.addresses[..]) + size_of_val(&self.way[..]);
        size_of::<Self>() + names + places + self.grant.len() + self.tags.len()
    }

    /// Another number if anything of it is different; never 0.
    fn digest(&self) -> u64 {
        let Self { rtt, addresses, way, names, grant, tags, .. } = self;
        let mut hasher = blake3::Hasher::new();
        hasher.update(format!("{rtt} {addresses:?} {names:?} {} {}", way.len(), grant.len()).as_bytes());
        way.iter().for_each(|id| _ = hasher.update(&id.0));
        let hash = hasher.update(grant).update(tags).finalize();
        // Any reader of JSON keeps 53 bits.
        (u64::from_le_bytes(*hash.as_bytes().first_chunk().unwrap_or(&[0; 8])) >> 11) | 1
    }

    /// How it is found by a query, over a gateway that is so far away. `None`: it does not fit.
    pub fn found(&self, gateway: Duration, query: &Predicate) -> Option<Found> {
        let mut index = Index::new(EntityId([0; 32]));
        index.says(self.id, b"", &self.tags);
        index.bears(self.id, self.names.iter().take(MAX_NAMES).cloned());
        index.reach(&self.id, Some(self.away(gateway)));
        index.find(query).into_iter().find(|found| found.id == self.id)
    }

    /// The round trip to it over a gateway that is so far away.
    pub(super) fn away(&self, gateway: Duration) -> Duration {
        gateway.saturating_add(Duration::from_micros(self.rtt.min(u32::MAX.into())))
    }

    /// Leaves out what no node can say, and a grant that is not signed or not its own.
    fn check(&mut self, mesh: &MeshId) {
        self.addresses.truncate(MAX_TICKET_ADDRS);
        self.names.retain(|name| name.len() <= MAX_NAME);
        self.names.truncate(MAX_NAMES);
        let is_right = |grant: Grant| grant.to() == self.id && grant.is_signed(mesh);
        if !Grant::decode_exact(&self.grant).is_ok_and(is_right) {
            self.grant.clear();
        }
    }
}

/// What a gateway is asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// Where.
    pub subnet: String,
    /// Who is looked for.
    pub want: Want,
    /// The names that the asking node bears.
    pub names: Vec<String>,
    /// Whom it has, each with a digest of what it was told.
    pub has: Vec<(EntityId, u64)>,
    /// Whether these were all.
    pub whole: bool,
    /// The answer is to come when there is something new.
    pub waits: bool,
}

impl Question {
    /// Of a node with these names that has nobody yet.
    pub fn new(subnet: &str, want: &Want, names: &[String]) -> Self {
        let (subnet, want, names) = (subnet.into(), want.clone(), names[..names.len().min(MAX_NAMES)].into());
        Self { subnet, want, names, has: Vec::new(), whole: false, waits: false }
    }

    /// Whether it has no more than an honest one.
    pub fn is_modest(&self) -> bool {
        let names = self.names.len() <= MAX_NAMES && self.names.iter().all(|name| name.len() <= MAX_NAME);
        names && self.has.len() <= MOST
    }

    /// The answer, if these fit now. `None`: it waits, and nothing is new.
    pub fn answer(&self, fit: Fitting) -> Option<Answer> {
        let mut has: BTreeMap<_, _> = self.has.iter().copied().collect();
        let Fitting { nodes: mut came, is_cut, .. } = fit;
        came.retain(|told| has.remove(&told.id) != Some(told.digest()));
        let answer = Answer { came, gone: has.into_keys().collect(), whole: !is_cut, subnets: Vec::new() };
        (!self.waits || answer != self.nothing_new()).then_some(answer)
    }

    /// The answer of a gateway that has held it for long enough.
    pub const fn nothing_new(&self) -> Answer {
        Answer { came: Vec::new(), gone: Vec::new(), whole: self.whole, subnets: Vec::new() }
    }
}

/// The nodes that a gateway has found, as far as an answer has room.
#[derive(Clone, Debug, Default)]
pub struct Fitting {
    nodes: Vec<Told>,
    bytes: usize,
    is_cut: bool,
}

impl Fitting {
    /// Adds the next best ones. `false`: some had no room.
    pub fn add(&mut self, some: Vec<Told>) -> bool {
        for told in some {
            self.bytes += told.weight();
            if self.nodes.len() == MOST || self.bytes > ROOM {
                self.is_cut = !planted!(CompleteLies);
                return false;
            }
            self.nodes.push(told);
        }
        true
    }
}

/// What a gateway answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// Who is new to the asking node, or different; the best first.
    pub came: Vec<Told>,
    /// Those of its nodes that do not fit any more, or cannot be reached.
    pub gone: Vec<EntityId>,
    /// Whether it has all now.
    pub whole: bool,
    /// For a question that does not wait: up to 1,000 subnets of which the gateway hears.
    pub subnets: Vec<String>,
}

/// One open question about one subnet, at the node that asks.
#[derive(Clone, Debug)]
pub struct Inquiry {
    mesh: MeshId,
    subnet: String,
    want: Want,
    /// Who answered last, unless it failed since.
    gateway: Option<EntityId>,
    /// The digest and the weight of each node that was told.
    has: BTreeMap<EntityId, (u64, usize)>,
    whole: bool,
    /// Who gave no answer in this round, and how many rounds were in vain.
    failed: Vec<EntityId>,
    rounds: u32,
}

impl Inquiry {
    /// Has asked nobody yet.
    pub fn new(mesh: MeshId, subnet: String, want: Want) -> Self {
        let (has, failed) = (BTreeMap::new(), Vec::new());
        Self { mesh, subnet, want, gateway: None, has, whole: false, failed, rounds: 0 }
    }

    /// Which of these gateways a node with these names asks next, what, and how long the answer may take. It stays with one that
    /// answers. `None`: it is to [give up](Self::give_up).
    pub fn ask(&mut self, gateways: &[EntityId], names: &[String]) -> Option<(EntityId, Question, Duration)> {
        self.gateway.take_if(|gateway| !gateways.contains(gateway));
        let is_new = |gateway: &EntityId| self.failed.len() < GATEWAYS && !self.failed.contains(gateway);
        let to = self.gateway.or_else(|| gateways.iter().copied().find(is_new))?;
        let waits = self.gateway.is_some();
        // Another gateway tells everybody anew: the ways lead over it.
        let has = self.has.iter().map(|(id, (digest, _))| (*id, if waits { *digest } else { 0 })).collect();
        let question =
            Question { has, whole: self.whole, waits, ..Question::new(&self.subnet, &self.want, names) };
        Some((to, question, if waits { HOLD + LATE } else { PATIENCE * (1 << self.rounds) }))
    }

    /// A gateway answered, or did not. What is to be entered, with the signatures of its grants checked, which takes 70 µs for each;
    /// `None`: nothing, and another one may be asked.
    pub fn hear(&mut self, from: EntityId, answer: Option<Answer>) -> Option<Answer> {
        let stood = self.gateway.take().is_some();
        let Some((mut answer, has)) = answer.and_then(|answer| self.after(&answer).map(|has| (answer, has)))
        else {
            // One that answered before may only have restarted.
            self.failed.extend((!stood).then_some(from));
            return None;
        };
        answer.came.iter_mut().for_each(|told| told.check(&self.mesh));
        (self.gateway, self.has, self.whole) = (Some(from), has, answer.whole);
        (self.failed, self.rounds) = (Vec::new(), 0);
        Some(answer)
    }

    /// Whom it has after an answer. `None`: more than a gateway may tell.
    fn after(&self, answer: &Answer) -> Option<BTreeMap<EntityId, (u64, usize)>> {
        if answer.came.len().max(answer.gone.len()) > MOST {
            return None;
        }
        let mut has = self.has.clone();
        answer.gone.iter().for_each(|id| _ = has.remove(id));
        has.extend(answer.came.iter().map(|told| (told.id, (told.digest(), told.weight()))));
        let bytes: usize = has.values().map(|(_, weight)| weight).sum();
        (has.len() <= MOST && bytes <= ROOM).then_some(has)
    }

    /// Nobody answers: how long it pauses before it begins anew. It has nobody any more.
    pub fn give_up(&mut self) -> Duration {
        let pause = AGAIN * (1 << self.rounds);
        (self.gateway, self.has, self.failed) = (None, BTreeMap::new(), Vec::new());
        self.rounds = (self.rounds + 1).min(DOUBLINGS);
        pause
    }

    /// Whether a gateway says that it has all who fit.
    pub const fn is_whole(&self) -> bool {
        self.gateway.is_some() && self.whole
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::identity::Identity;

    pub(crate) fn told(n: u16) -> Told {
        let mut id = [7; 32];
        id[..2].copy_from_slice(&n.to_le_bytes());
        let (addresses, way, names, grant, tags) = Default::default();
        Told { id: EntityId(id), rtt: 5, addresses, way, names, grant, tags }
    }

    fn fitting(all: impl IntoIterator<Item = Told>) -> Fitting {
        let mut fit = Fitting::default();
        fit.add(all.into_iter().collect());
        fit
    }

    fn inquiry(mesh: MeshId) -> Inquiry {
        Inquiry::new(mesh, "@us".into(), Want::Fits(String::new()))
    }

    #[test]
    fn only_what_is_new_is_told_and_all_by_another_gateway() {
        let (mut inquiry, both) = (inquiry(MeshId([7; 32])), [EntityId([1; 32]), EntityId([2; 32])]);
        let mut asks = |gateways: &[EntityId], there: Vec<Told>| {
            let (to, question, _) = inquiry.ask(gateways, &[]).unwrap();
            let answer = inquiry.hear(to, Some(question.answer(fitting(there))?)).unwrap();
            Some((to, answer.came, answer.gone))
        };
        assert_eq!(asks(&both, [].into()), Some((both[0], [].into(), [].into())), "the first comes at once");
        let two = || Vec::from([told(1), told(2)]);
        assert_eq!(asks(&both, two()), Some((both[0], two(), [].into())));
        assert_eq!(asks(&[both[1], both[0]], two()), None, "it stays, and waits");
        let other = || Vec::from([Told { tags: [1, b'x'].into(), ..told(2) }]);
        assert_eq!(asks(&both, other()), Some((both[0], other(), [told(1).id].into())));
        assert_eq!(asks(&both[1..], other()), Some((both[1], other(), [].into())));
    }

    #[test]
    fn three_gateways_are_tried_and_then_given_more_time() {
        let (mut inquiry, all) = (inquiry(MeshId([7; 32])), [1, 2, 3, 4].map(|n| EntityId([n; 32])));
        for (patience, pause) in [(2, 1), (4, 2), (8, 4), (16, 8), (16, 8)] {
            for gateway in &all[..GATEWAYS] {
                let (to, _, within) = inquiry.ask(&all, &[]).unwrap();
                assert_eq!((to, within.as_secs()), (*gateway, patience));
                assert_eq!(inquiry.hear(to, None), None);
            }
            assert_eq!((inquiry.ask(&all, &[]), inquiry.give_up().as_secs()), (None, pause));
        }
    }

    #[test]
    pub(crate) fn an_answer_that_is_cut_says_so() {
        let (mut inquiry, gateway) = (inquiry(MeshId([7; 32])), EntityId([1; 32]));
        for (there, is_whole) in [(1000, true), (1001, false), (1000, true)] {
            let (_, question, _) = inquiry.ask(&[gateway], &[]).unwrap();
            assert!(inquiry.hear(gateway, question.answer(fitting((0..there).map(told)))).is_some());
            assert_eq!(inquiry.is_whole(), is_whole, "of {there}");
        }
        let more = Answer { came: [told(5000)].into(), gone: Vec::new(), whole: true, subnets: Vec::new() };
        assert_eq!((inquiry.hear(gateway, Some(more)), inquiry.is_whole()), (None, false));
    }

    #[test]
    fn a_gateway_cannot_make_up_grants() {
        let [root, gateway] = [1, 2].map(|n| Identity::from_seed(&[n; 32]));
        let grant = |to| root.grant(to).join().issue(Duration::from_secs(9)).unwrap().to_vec();
        let mut bent = grant(told(2).id);
        *bent.last_mut().unwrap() ^= 1;
        let grants = [grant(told(0).id), grant(told(0).id), bent];
        let came = grants.into_iter().zip(0..).map(|(grant, n)| Told { grant, ..told(n) });
        let answer = Answer { came: came.collect(), gone: Vec::new(), whole: true, subnets: Vec::new() };
        let answer = inquiry(MeshId(root.id().0)).hear(gateway.id(), Some(answer)).unwrap();
        let kept: Vec<_> = answer.came.iter().map(|told| !told.grant.is_empty()).collect();
        assert_eq!(kept, [true, false, false], "its own, a borrowed one, a bent one");
    }
}
