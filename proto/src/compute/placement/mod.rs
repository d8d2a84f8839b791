//! Which node should run a daemon. **The index proposes, the host decides**, and both by one rule: [`judge`].
//! `docs/protocol/placement.md` has the tags and the reasons.
//!
//! A host keeps a [`Room`] for each kind of daemon, and announces it. Who looks for a host gives [`place`] what nodes have announced, and
//! offers the daemon to one after the other.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::cmp::Reverse;

use crate::handover::{DaemonId, Failure, Refusal, Terms};
use crate::hash;
use crate::identity::EntityId;
use crate::mesh::index::{Capabilities, Predicate, Value, caps};
use crate::replica::closeness;

/// What each daemon needs one of.
pub const DAEMONS: &str = "daemons";
/// Hosts that stay free by a share so near to that of the best one count as equal, in thousandths.
const NEAR: u32 = 100;

/// How a group of replicas is doing, or a daemon with a standby.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// All replicas run; all voters are there.
    Healthy,
    /// So many lack.
    Degraded(usize),
    /// None runs; no majority of the voters is there.
    Dead,
}

/// What a node has for the daemons of one kind, and what of it is taken.
#[derive(Clone, Debug)]
pub struct Room {
    kind: String,
    version: u8,
    is_durable: bool,
    zone: String,
    life: u32,
    all: BTreeMap<String, u32>,
    taken: BTreeMap<DaemonId, BTreeMap<String, u32>>,
}

impl Room {
    /// For code of this kind and version, on a node with or without a directory. `all` has [`DAEMONS`] at least.
    pub fn new(kind: &str, version: u8, is_durable: bool, all: BTreeMap<String, u32>) -> Self {
        Self {
            kind: kind.into(),
            version,
            is_durable,
            zone: String::new(),
            life: 0,
            all,
            taken: BTreeMap::new(),
        }
    }

    /// Says where the node is, as a path such as `@eu/plant`, or empty; and a number that is another one each time that it begins to host the
    /// kind, so that those who watch it notice a restart.
    #[must_use]
    pub fn at(self, zone: &str, life: u32) -> Self {
        Self { zone: zone.into(), life, ..self }
    }

    /// Makes what it announces news, though its room is the same: those who watch it ask again what it runs.
    pub const fn stir(&mut self) {
        self.life = self.life.wrapping_add(1);
    }

    /// What the node announces of it.
    pub fn tags(&self) -> Capabilities {
        let kind = &self.kind;
        let said = self.add_to(caps()).number(&format!("host.life:{kind}"), self.life);
        let zoned = said.clone().text(&format!("host.zone:{kind}"), &self.zone);
        // A node may bear names that no tag can say.
        if self.zone.is_empty() || zoned.check().is_err() { said } else { zoned }
    }

    /// What it announces while it takes no more daemons, and may still have some: all but that it hosts the kind.
    pub fn closed_tags(&self) -> Capabilities {
        self.tags().without(&format!("host:{}", self.kind))
    }

    fn add_to(&self, said: Capabilities) -> Capabilities {
        let kind = &self.kind;
        let said = said.number(&format!("host:{kind}"), self.version);
        let durable = format!("host.durable:{kind}");
        let said = if self.is_durable { said.tag(&durable) } else { said.without(&durable) };
        self.all.iter().fold(said, |said, (what, all)| {
            let taken = self.taken.values().filter_map(|needs| needs.get(what));
            let free = taken.fold(*all, |free, amount| free.saturating_sub(*amount));
            said.number(&format!("host.all.{what}:{kind}"), all)
                .number(&format!("host.free.{what}:{kind}"), free)
        })
    }

    /// Reserves what a daemon needs, if the node can run it. `said` is what else the node says of itself.
    pub fn take(&mut self, daemon: DaemonId, terms: &Terms, mut said: Capabilities) -> Result<(), Refusal> {
        // What it announced of its room may be old.
        said.retain(|key| !key.starts_with("host.free."));
        self.give_back(&daemon);
        judge(terms, &self.add_to(said))?;
        if !planted!(ReserveLost) {
            self.keep(daemon, terms);
        }
        Ok(())
    }

    /// The same for a daemon that the node has already, whether there is room or not.
    pub fn keep(&mut self, daemon: DaemonId, terms: &Terms) {
        self.taken.insert(daemon, needs(terms));
    }

    /// Whether other daemons have what this one needs. What the node would lack even without them does not count.
    pub fn is_in_use(&self, daemon: &DaemonId, terms: &Terms) -> bool {
        needs(terms).iter().any(|(what, amount)| {
            let all = self.all.get(what).copied().unwrap_or(0);
            let others = self.taken.iter().filter(|(other, _)| *other != daemon);
            let taken = others.filter_map(|(_, needs)| needs.get(what));
            *amount <= all && taken.fold(all, |free, part| free.saturating_sub(*part)) < *amount
        })
    }

    /// A daemon needs nothing here any more.
    pub fn give_back(&mut self, daemon: &DaemonId) {
        self.taken.remove(daemon);
    }
}

/// All that a daemon takes of a host.
fn needs(terms: &Terms) -> BTreeMap<String, u32> {
    let mut needs = terms.needs.clone();
    let places = needs.entry(DAEMONS.into()).or_default();
    *places = (*places).max(1);
    needs.retain(|_, amount| *amount > 0);
    needs
}

/// Whether a node that says this of itself can run a daemon. `Ok`: the smallest share that stays free of all that the daemon needs, in
/// thousandths. What a node does not say, it does not have.
pub fn judge(terms: &Terms, said: &Capabilities) -> Result<u32, Refusal> {
    let kind = &terms.kind;
    let number = |key: &str| said.get(key).and_then(Value::number).map(|number| number.whole());
    if number(&format!("host:{kind}")).ok_or(Refusal::NoKind)? < terms.version.into() {
        return Err(Refusal::OlderVersion);
    }
    if terms.is_durable && said.get(&format!("host.durable:{kind}")).is_none() {
        return Err(Refusal::NoDirectory);
    }
    if !terms.on.is_empty() && !terms.on.parse::<Predicate>().is_ok_and(|on| said.fits(&on)) {
        return Err(Refusal::Unfit(terms.on.to_string()));
    }
    needs(terms).into_iter().try_fold(1000, |least, (what, amount)| {
        let amounts = ["free", "all"].map(|which| number(&format!("host.{which}.{what}:{kind}")));
        let unsaid = if planted!(UnknownIsFree) { u32::MAX.into() } else { 0 };
        let [free, all] = amounts.map(|said| said.unwrap_or(unsaid).clamp(0, u32::MAX.into()) as u64);
        let left = free.checked_sub(amount.into()).ok_or(Refusal::NoRoom(what))?;
        Ok(least.min((left * 1000 / all.max(free)) as u32))
    })
}

/// Who should be asked to run a daemon, the best first, each with what [`judge`] says; then all others, with why not.
///
/// Each node comes with what it says of itself, or with why it is out of the question. `key` stands for the daemon: of hosts that are about
/// as free as the best one each key prefers another, so that those who place at the same time do not all choose the same.
pub fn place(
    key: u64,
    terms: &Terms,
    nodes: impl IntoIterator<Item = (EntityId, Result<Capabilities, Failure>)>,
) -> Vec<(EntityId, Result<u32, Failure>)> {
    let key = if planted!(AllChooseOne) { 0 } else { key };
    let judged = |said: Capabilities| judge(terms, &said).map_err(Failure::from);
    let mut all: Vec<_> = nodes.into_iter().map(|(node, said)| (node, said.and_then(judged))).collect();
    let best = all.iter().filter_map(|(_, free)| free.as_ref().ok()).copied().max().unwrap_or(0);
    all.sort_by_cached_key(|(node, free)| {
        let rank = free.as_ref().ok().map(|free| if free + NEAR >= best { best } else { *free });
        (Reverse(rank), hash::of(&[&key.to_le_bytes()[..], &node.0].concat()))
    });
    all
}

/// The zone of a node that says this of itself, and hosts this kind. Empty: it may be anywhere.
pub fn zone(kind: &str, said: &Capabilities) -> String {
    said.get(&format!("host.zone:{kind}")).map(ToString::to_string).unwrap_or_default()
}

/// Orders what [`place`] has answered for one more daemon of a group, whose others are on these nodes: first those that are farthest from
/// them by their zones, and of those the best. A node that has one of them is out.
pub fn spread(
    verdicts: &mut [(EntityId, Result<u32, Failure>)],
    siblings: &[EntityId],
    zone_of: impl Fn(&EntityId) -> String,
) {
    for (_, verdict) in verdicts.iter_mut().filter(|(node, _)| siblings.contains(node)) {
        *verdict = Err(Refusal::NameTaken.into());
    }
    let taken: Vec<_> = siblings.iter().filter(|_| !planted!(SiblingBeside)).map(&zone_of).collect();
    verdicts.sort_by_cached_key(|(node, verdict)| {
        let zone = zone_of(node);
        let mut near: Vec<_> = taken.iter().map(|other| closeness(&zone, other)).collect();
        near.sort_unstable_by(|a, b| b.cmp(a));
        (verdict.is_err(), near)
    });
}
