//! What a node knows of subnets in which it takes no part: the summaries of their gateways, and the nodes that these told of. Such nodes
//! stand in the index beside all others, so whatever finds and dials needs to know nothing of subnets.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::Known;
use super::members::offered;
use crate::authority::{Guard, Right, covers};
use crate::identity::EntityId;
use crate::mesh::index::summary::{CHANNEL, Mark, Marks, top};
use crate::mesh::index::{SUMMARY, Sieve};
use crate::mesh::inquiry::Told;
use crate::mesh::says::NodeSays;
use crate::mesh::subnets::Subnets;
use crate::statement::{GUARD, MAX_KEY, Statement};
use crate::time::Duration;

/// The part of the index that holds what was told of a node. No statement has so long a key, and it is the last: of what several
/// parts say the first counts.
const PART: &[u8] = &[u8::MAX; MAX_KEY + 1];

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Abroad {
    /// By subnet and gateway.
    summaries: BTreeMap<(String, EntityId), Vec<u8>>,
    nodes: BTreeMap<EntityId, Far>,
    /// At a node that is in several subnets, or in all: those whose statements come to it.
    pub(super) heard: BTreeSet<String>,
    /// At a gateway: of the nodes that it tells others of.
    pub(super) marks: BTreeMap<EntityId, Marks>,
    /// Rises when questions may have other answers, or other gateways, although the index is the same.
    pub(super) turn: u64,
}

/// A node that a gateway told of, as far as that counts here.
#[derive(Debug)]
struct Far {
    gateway: EntityId,
    told: Told,
    /// The round trip by what this node knows itself: of the root it hears, wherever that is.
    near: Option<Duration>,
}

impl Abroad {
    /// A statement came, or does not hold any more.
    pub(super) fn hear(&mut self, said: &Statement, holds: bool) {
        if said.kind == SUMMARY
            && let Ok(subnet) = String::from_utf8(said.key.clone())
        {
            self.turn += 1;
            if holds && !said.body.is_empty() {
                self.summaries.insert((subnet, said.issuer), said.body.clone());
            } else {
                self.summaries.remove(&(subnet, said.issuer));
            }
        }
        self.turn += u64::from(said.kind == GUARD && !self.summaries.is_empty());
    }
}

fn is_in_all(node: &NodeSays) -> bool {
    node.subnets().next().is_none()
}

impl Known {
    /// Another number whenever something changed that is found here, or that questions to gateways depend on.
    pub const fn turn(&self) -> u64 {
        self.index.turn() + self.abroad.turn
    }

    /// Whether a gateway is heard of that leads to somebody. It is cheap, and a change is one of the [turn](Self::turn).
    pub fn has_gateways(&self) -> bool {
        !self.abroad.summaries.is_empty()
    }

    /// Whether this node, which names the subnets `mine`, hears the nodes of a subnet itself. If not, only gateways tell of them.
    pub fn hears(&self, mine: &BTreeSet<String>, subnet: &str) -> bool {
        mine.len() == 1 && mine.contains(subnet) || self.abroad.heard.contains(subnet)
    }

    /// There are new routes at a node that is in several subnets. It hears one if it has a way, over nodes that [pass it on](Self::passes),
    /// to a node with which it shares only that one. Any other may be a neighbour for the sake of another subnet, and hear nothing itself.
    pub(super) fn survey(&mut self, mine: &Subnets) {
        let mut heard = BTreeSet::<String>::new();
        for (id, node) in self.nodes() {
            let mut shared = node.subnets().filter(|subnet| mine.has(subnet));
            let (Some(subnet), None) = (shared.next(), shared.next()) else { continue };
            let is_passed = |way: Vec<EntityId>| way.iter().all(|on| self.passes(on, subnet));
            if !heard.contains(subnet)
                && self.routes.path(id).is_some_and(|way| self.routes.is_linked(id) || is_passed(way))
            {
                heard.insert(subnet.into());
            }
        }
        self.abroad.turn += u64::from(heard != self.abroad.heard);
        self.abroad.heard = heard;
    }

    /// Whether a gateway says that it hears one of its subnets: it has a summary of that.
    pub fn speaks_for(&self, gateway: &EntityId, subnet: &str) -> bool {
        self.names(gateway, subnet) && self.abroad.summaries.contains_key(&(subnet.into(), *gateway))
    }

    /// What a gateway told of a node, while somebody here looks for such nodes.
    pub fn told(&self, id: &EntityId) -> Option<&Told> {
        self.abroad.nodes.get(id).map(|far| &far.told)
    }

    /// The round trip to a member by the routes of this node, or that there is no way.
    pub(super) fn reach(&mut self, id: &EntityId, rtt: Option<Duration>) {
        match self.abroad.nodes.get_mut(id) {
            Some(far) => far.near = rtt,
            None => self.index.reach(id, rtt),
        }
        self.enter(id);
    }

    /// That round trip. What others told does not count: two gateways would tell it to each other for ever.
    pub(super) fn near(&self, id: &EntityId) -> Option<Duration> {
        match self.abroad.nodes.get(id).filter(|_| !planted!(GatewayLoops)) {
            Some(far) => far.near,
            None => self.index.get(id).map(|found| found.rtt),
        }
    }

    /// A gateway tells this of a node from now on; `None`: none does.
    pub(super) fn tell(&mut self, id: EntityId, told: Option<(EntityId, Told)>) {
        let near = self.near(&id);
        if let Some((gateway, told)) = told {
            self.abroad.nodes.insert(id, Far { gateway, told, near });
            self.enter(&id);
        } else if self.abroad.nodes.remove(&id).is_some() {
            self.index.says(id, PART, &[]);
            if self.node(&id).is_some() {
                self.index.reach(&id, near);
            } else {
                self.index.gone(&id);
            }
        }
    }

    /// Puts what was told of a node into the index. What this node heard of it itself goes first, but need not be all: that stays for
    /// hours when the node has moved to another subnet, or this one does not hear its subnet any more.
    pub(super) fn enter(&mut self, id: &EntityId) {
        let is_heard = self.node(id).is_some();
        let Some(far) = self.abroad.nodes.get_mut(id) else { return };
        self.index.says(*id, PART, &far.told.tags);
        if !is_heard {
            far.near = None;
            self.index.bears(*id, far.told.names.iter().cloned());
        }
        let gateway = self.index.get(&far.gateway).map_or(Duration::ZERO, |found| found.rtt);
        self.index.reach(id, far.near.or(Some(far.told.away(gateway))));
    }

    /// The addresses of a node that was told of, and the ways to it over its gateway: with that as the first relay, and along the links.
    pub(super) fn places_abroad(&self, id: &EntityId) -> Option<(Vec<SocketAddr>, Vec<Vec<EntityId>>)> {
        let Far { gateway, told, .. } = self.abroad.nodes.get(id)?;
        let along = self.routes.path(gateway).filter(|way| way.len() > 1);
        let first = [Vec::from([*gateway])].into_iter().chain(along).filter(|_| !told.way.is_empty());
        Some((told.addresses.clone(), first.map(|first| [&first[..], &told.way].concat()).collect()))
    }

    /// Names and patterns under which the root of the mesh lets only some see what is offered.
    pub fn hidden<'a>(&'a self, root: &'a EntityId) -> impl Iterator<Item = &'a str> {
        let hides =
            |guard: &Guard| guard.speaks_for(Right::See) && !guard.opens().iter().any(String::is_empty);
        let all = self.guards.range((*root, String::new())..).take_while(move |((by, _), _)| by == root);
        all.filter(move |(_, (_, guard))| hides(guard)).map(|((_, on), _)| on.as_str())
    }

    /// Other gateways that can be reached, with a subnet that this node does not [hear](Self::hears), and its summary.
    fn summaries<'a>(
        &'a self,
        mine: &'a BTreeSet<String>,
    ) -> impl Iterator<Item = (&'a str, EntityId, &'a [u8])> {
        let all = self.abroad.summaries.iter().map(|((subnet, id), summary)| (&**subnet, *id, &summary[..]));
        all.filter(move |(subnet, id, _)| {
            // To itself no time passes.
            !self.hears(mine, subnet) && self.near(id) > Some(Duration::ZERO) && self.names(id, subnet)
        })
    }

    /// Subnets that this node does not [hear](Self::hears) and in which it may find somebody, each with the gateways that say so, the best first.
    pub fn leads(
        &self,
        root: &EntityId,
        mine: &BTreeSet<String>,
        sieve: &Sieve,
    ) -> BTreeMap<String, Vec<EntityId>> {
        // No summary has what the root hides, and a grant may show it.
        let asked = || sieve.keys().filter_map(|key| if key == CHANNEL { Some("*") } else { offered(key) });
        let meets = |on: &str| asked().any(|name| covers(on, name) || covers(name, on));
        // Nor a pattern that has a hidden name in it, and the channel `*` has all.
        let is_hidden = self.hidden(root).any(|on| sieve.wants_channels() || meets(on));
        let mut leads = BTreeMap::<String, Vec<EntityId>>::new();
        for (subnet, gateway, summary) in self.summaries(mine) {
            let has = |mark: Mark| mark.is_in(summary);
            // Nor does it say what a subnet keeps to itself.
            let is_for = |name: &String| {
                ["*", subnet].contains(&top(name)) || has(Mark::kept_to(name)) || has(Mark::kept_to("*"))
            };
            if is_hidden || sieve.may_fit(has) || self.index.names().iter().any(is_for) {
                leads.entry(subnet.into()).or_default().push(gateway);
            }
        }
        leads.values_mut().for_each(|gateways| self.index.sort(gateways));
        leads
    }

    /// Subnets that this node knows of but does not [hear](Self::hears), and of which it may lack nodes that fit: no gateway to them can be
    /// reached, or one is worth asking and the answer is not whole. It costs a look at all members.
    pub fn missing(
        &self,
        root: &EntityId,
        mine: &BTreeSet<String>,
        sieve: &Sieve,
        is_whole: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let all: BTreeSet<_> = self.nodes().flat_map(|(_, node)| node.subnets()).collect();
        let (leads, led) = (self.leads(root, mine, sieve), self.summaries(mine).map(|(subnet, ..)| subnet));
        let here: BTreeSet<_> =
            led.filter(|subnet| !leads.contains_key(*subnet) || is_whole(subnet)).collect();
        all.difference(&here)
            .filter(|subnet| !self.hears(mine, subnet))
            .map(|subnet| (*subnet).into())
            .collect()
    }

    /// At a gateway: who may fit in one of its subnets, the best first. `None`: it does not hear that subnet.
    pub fn candidates(&self, subnet: &str, sieve: &Sieve) -> Option<Vec<EntityId>> {
        if !self.abroad.heard.contains(subnet) {
            return None;
        }
        let may = |marks: &Marks| sieve.may_fit(|mark| marks.all.binary_search(&mark).is_ok());
        let all = self.abroad.marks.iter().filter(|(id, marks)| may(marks) && self.is_in(id, subnet));
        let mut all: Vec<_> = all.map(|(id, _)| *id).collect();
        self.index.sort(&mut all);
        Some(all)
    }

    /// Whether a subnet is among those to which a node limits itself.
    fn names(&self, id: &EntityId, subnet: &str) -> bool {
        self.node(id).is_some_and(|node| node.subnets().any(|at| at == subnet))
    }

    /// Whether this node has a way to another one, and that is in a subnet. One that names none is in those of the relays on that way: other
    /// subnets hear of it, but not how it is reached.
    pub(super) fn is_in(&self, id: &EntityId, subnet: &str) -> bool {
        let is_behind = || self.routes.path(id).into_iter().flatten().any(|on| self.names(&on, subnet));
        self.near(id).is_some()
            && (self.names(id, subnet) || self.node(id).is_some_and(is_in_all) && is_behind())
    }

    /// Whether a node takes part in a subnet: any other passes on nothing of what is said there.
    fn passes(&self, id: &EntityId, subnet: &str) -> bool {
        self.node(id).is_some_and(is_in_all) || self.names(id, subnet)
    }
}
