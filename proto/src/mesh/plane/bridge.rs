//! What the plane does between subnets. At a gateway it says their summaries, and what others may be told of their nodes; at a node that
//! asks it decides how much of that counts. `docs/protocol/gateways.md` has the rules.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::mem::take;

use super::members::{COPY, judge, offered, offers_that_count};
use super::{Across, Event, Known, MeshPlane};
use crate::authority::{Authority, Grant, Right, covers};
use crate::codec::Wire;
use crate::identity::EntityId;
use crate::lane::Effects;
use crate::mesh::index::summary::{CHANNEL, Mark, Marks, Parts, channel, halved, summary, top};
use crate::mesh::index::{BEARS, Capabilities, Index, SUMMARY, Sieve, TAGS};
use crate::mesh::inquiry::Told;
use crate::mesh::says::{NODE, NodeSays};
use crate::statement::{Book, GIVEN, GUARD, Micros, Statement};
use crate::time::{Duration, Instant};

/// Between two looks at the summaries is this time,
const PAUSE: Duration = Duration::from_millis(250);
/// and this for each member.
const EACH: Duration = Duration::from_micros(200);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Bridge {
    /// The subnets between which this node is a gateway, each with the summary that it said last.
    subnets: BTreeMap<String, Vec<u8>>,
    /// They are to be said even if they are the same.
    renew: bool,
    /// Nodes whose marks may be others; or those of all may.
    changed: BTreeSet<EntityId>,
    guarded: bool,
    /// Answers may be others.
    stirred: bool,
    /// When the summaries are looked at next, and the earliest time for that.
    due: Option<Instant>,
    rests: Option<Instant>,
    /// What gateways told, by node and inquiry: the how manieth it was, and who said it.
    told: BTreeMap<(EntityId, u64), (u64, EntityId, Told)>,
    count: u64,
    /// Rights may have changed.
    doubts: bool,
    asks: Vec<(u64, Across)>,
    /// Bytes of marks, and of what was told.
    bytes: usize,
}

impl Bridge {
    /// This node says that of itself.
    pub(super) fn joins(&mut self, node: &NodeSays, hidden: bool) {
        let subnets = node.subnets().filter(|_| !hidden && node.subnets().count() > 1);
        self.subnets = subnets.map(|subnet| (subnet.into(), Vec::new())).collect();
    }

    pub(super) fn ask(&mut self, call: u64, ask: Across) {
        self.asks.push((call, ask));
    }

    /// A statement came to the node `me`, or does not hold any more.
    pub(super) fn hear(&mut self, me: &EntityId, said: &Statement) {
        if said.kind == GIVEN {
            self.doubt();
        }
        if self.subnets.is_empty() {
            return;
        }
        match said.kind {
            NODE | TAGS | SUMMARY => _ = self.changed.insert(said.issuer),
            GUARD => self.guarded = true,
            _ => return,
        }
        // Whenever this node has reason to say again who it is.
        self.renew |= said.kind == NODE && said.issuer == *me;
        self.stir();
    }

    /// Who can be reached, and how, may have changed.
    pub(super) fn stir(&mut self) {
        self.stirred = !self.subnets.is_empty();
    }

    /// Somebody may have got a right, or lost one.
    pub(super) fn doubt(&mut self) {
        self.doubts = !self.told.is_empty();
        self.stir();
    }

    pub(super) fn poll_timeout(&self, now: Instant) -> Option<Instant> {
        (self.stirred || self.doubts || !self.asks.is_empty()).then_some(now).or(self.due)
    }

    /// Bytes that it holds now, also in what the plane knows.
    pub(super) const fn footprint(&self) -> u64 {
        3 * self.bytes as u64
    }

    /// Notes what an inquiry has learnt.
    fn note(&mut self, key: (EntityId, u64), told: Option<(EntityId, Told)>) {
        self.count += 1;
        self.bytes += told.as_ref().map_or(0, |(_, told)| told.weight());
        let before = match told {
            Some((gateway, told)) => self.told.insert(key, (self.count, gateway, told)),
            None => self.told.remove(&key),
        };
        self.bytes -= before.map_or(0, |(.., told)| told.weight());
    }

    /// What counts of a node, and who told it: the newest. Gateways to a subnet whose name it bears go first, or one to any other subnet
    /// could take its offers away.
    fn best(&self, id: EntityId, viewer: &Viewer<'_>, known: &Known) -> Option<(EntityId, Told)> {
        let mut all: Vec<_> = self.told.range((id, 0)..=(id, u64::MAX)).map(|(_, told)| told).collect();
        all.sort_unstable_by_key(|told| Reverse(told.0));
        let mut counts =
            all.into_iter().filter_map(|(_, gateway, told)| Some((*gateway, viewer.believe(told)?)));
        let is_its = |(gateway, told): &(EntityId, Told)| {
            let bears = |subnet: &str| told.names.iter().any(|name| top(name) == subnet);
            known.node(gateway).is_some_and(|node| node.subnets().any(bears))
        };
        let newest = counts.next()?;
        if is_its(&newest) { Some(newest) } else { counts.find(is_its).or(Some(newest)) }
    }

    /// Finds the marks of those that changed, at the gateway `me`.
    fn mark(&mut self, me: &EntityId, book: &Book, known: &mut Known) {
        if take(&mut self.guarded) {
            self.changed.extend(known.nodes().map(|(id, _)| *id));
        }
        let root = EntityId(book.mesh().0);
        let hidden: Vec<String> = known.hidden(&root).map(String::from).collect();
        let is_open = |name: &str| !hidden.iter().any(|on| covers(on, name) || covers(name, on));
        let weight =
            |marks: &Marks| size_of::<Marks>() + size_of::<Mark>() * (marks.all.len() + marks.open.len());
        let (mut more, mut less) = (0, 0);
        for id in &self.changed {
            // Whoever has a way to this node has one to those that hear all of its subnets.
            let is_beyond = id != me && !self.subnets.keys().all(|subnet| known.speaks_for(id, subnet));
            let marks = known.node(id).filter(|_| is_beyond).map(|node| {
                let parts = parts(book, id);
                Marks::of(&parts, &only(Index::shown(parts.clone(), &node.names, &[]), is_open))
            });
            more += marks.as_ref().map_or(0, weight);
            let before = match marks {
                Some(marks) => known.abroad.marks.insert(*id, marks),
                None => known.abroad.marks.remove(id),
            };
            less += before.as_ref().map_or(0, weight);
        }
        self.bytes = self.bytes + more - less;
        self.changed.clear();
    }
}

fn parts(book: &Book, id: &EntityId) -> Parts {
    book.of(id).filter(|said| said.kind == TAGS).map(|said| (said.key.clone(), said.body.clone())).collect()
}

/// What a node says, with its offers under these names only.
fn only(mut said: Capabilities, may: impl Fn(&str) -> bool) -> Capabilities {
    let publishes = |said: &Capabilities| said.iter().any(|(key, _)| channel(key).is_some());
    let published = publishes(&said);
    said.retain(|key| offered(key).is_none_or(&may));
    if published && !publishes(&said) { said.without(CHANNEL) } else { said }
}

/// What everybody may know of the nodes of a subnet; nothing if this node does not hear it.
fn summary_of(known: &Known, subnet: &str) -> Vec<u8> {
    if !known.abroad.heard.contains(subnet) {
        return Vec::new();
    }
    let there = known.abroad.marks.iter().filter(|(id, _)| known.is_in(id, subnet));
    let marks = there.flat_map(|(_, marks)| if planted!(SummaryLeaks) { &marks.all } else { &marks.open });
    let own = Mark::kept_to(subnet);
    summary(&marks.copied().filter(|mark| *mark != own).collect())
}

/// Somebody for whom nodes are looked at, and who decides about rights: without a root only whose offers it takes.
pub(super) struct Viewer<'a> {
    pub(super) authority: Option<&'a Authority>,
    pub(super) wall: Micros,
    pub(super) id: EntityId,
}

impl Viewer<'_> {
    fn rooted(&self) -> Option<&Authority> {
        self.authority.filter(|authority| authority.is_rooted())
    }

    fn may(&self, who: &EntityId, right: Right, name: &str, grant: Option<&Grant>) -> bool {
        self.rooted().is_none_or(|authority| authority.may(self.wall, who, right, name, grant).is_ok())
    }

    /// Those of the names that it claims that it may bear.
    pub(super) fn names(&self, mut names: Vec<String>) -> Vec<String> {
        names.retain(|name| planted!(NameUnproven) || self.may(&self.id, Right::Bear, name, None));
        names
    }

    /// A node as it would see it in its own subnet, if it fits then. What this gateway may see itself does not matter.
    pub(super) fn export(
        &self,
        book: &Book,
        known: &Known,
        names: &[String],
        sieve: &Sieve,
        id: EntityId,
    ) -> Option<Told> {
        let (node, rtt) = (known.node(&id)?, known.near(&id)?);
        let mut said = Index::shown(parts(book, &id), &node.names, names);
        if let Some(authority) = self.rooted().filter(|authority| authority.hides()) {
            let grant = Grant::decode_exact(&node.proof).ok();
            let hosts = |name: &str| authority.offers(self.wall, &id, name, grant.as_ref()).is_ok();
            said.retain(|key| key.strip_prefix(COPY).is_none_or(hosts));
            said = only(said, |name| hosts(name) && authority.sees(self.wall, &self.id, name));
        }
        if !sieve.fits(&said) {
            return None;
        }
        said.retain(|key| !key.starts_with(BEARS));
        Some(Told {
            id,
            rtt: u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX),
            addresses: node.addresses.clone(),
            way: known.routes.path(&id).unwrap_or_default(),
            names: node.names.clone(),
            grant: node.proof.clone(),
            tags: said.to_vec(),
        })
    }

    /// What counts of that which a gateway told it: no more than if the node had said it itself. `None`: that is no member.
    pub(super) fn believe(&self, told: &Told) -> Option<Told> {
        let grant = self.rooted().and_then(|_| Grant::decode_exact(&told.grant).ok());
        let may = |right, name: &str| self.may(&told.id, right, name, grant.as_ref());
        if told.id == self.id || !may(Right::Join, "") {
            return None;
        }
        let mut said = Capabilities::decode_exact(&told.tags).ok()?;
        // Founders of a replicated log have to know all copies, and would not wait for gateways.
        said.retain(|key| !key.starts_with(COPY));
        if let Some(authority) = self.authority.filter(|authority| authority.hides()) {
            offers_that_count(authority, self.wall, &self.id, &told.id, grant.as_ref(), &mut said);
        }
        Some(Told {
            names: told.names.iter().filter(|name| may(Right::Bear, name)).cloned().collect(),
            grant: grant.as_ref().map(Wire::to_vec).unwrap_or_default(),
            tags: said.to_vec(),
            ..told.clone()
        })
    }
}

impl MeshPlane {
    /// Does what is due between subnets. Answers whether there was anything.
    pub(super) fn bridge(&mut self, fx: &mut dyn Effects, wall: Micros) -> bool {
        if self.bridge.poll_timeout(self.now).is_none_or(|at| at > self.now) {
            return false;
        }
        if take(&mut self.bridge.stirred) {
            self.view.with(&mut |known| {
                self.bridge.mark(&self.me, self.flood.book(), known);
                known.abroad.turn += 1;
            });
            self.bridge.due = self.bridge.rests.max(Some(self.now));
        }
        if self.bridge.due.take_if(|at| *at <= self.now).is_some() {
            self.summarize(wall);
        }
        let authority = judge(self.judges_offers, TAGS, fx).map(|authority| &*authority);
        let mut anew = BTreeSet::new();
        if take(&mut self.bridge.doubts) {
            anew.extend(self.bridge.told.keys().map(|(id, _)| *id));
        }
        for (call, ask) in take(&mut self.bridge.asks) {
            match ask {
                Across::Look { to, names, want, at } => {
                    let viewer = Viewer { authority, wall, id: to };
                    let (names, mut nodes) = (viewer.names(names), Vec::new());
                    if let Some(sieve) = want.sieve() {
                        self.view.with(&mut |known| {
                            let book = self.flood.book();
                            nodes.extend(
                                at.iter().filter_map(|id| viewer.export(book, known, &names, &sieve, *id)),
                            );
                        });
                    }
                    self.events.push_back(Event::Told { call, nodes });
                }
                Across::Enter { inquiry, gateway, came, gone } => {
                    let came = came.into_iter().map(|told| (told.id, Some((gateway, told))));
                    for (id, told) in gone.into_iter().map(|id| (id, None)).chain(came) {
                        self.bridge.note((id, inquiry), told);
                        anew.insert(id);
                    }
                    self.events.push_back(Event::Said { call, result: Ok(()) });
                }
                Across::Believe { came } => {
                    let viewer = Viewer { authority, wall, id: self.me };
                    let nodes = came.iter().filter_map(|told| viewer.believe(told)).collect();
                    self.events.push_back(Event::Told { call, nodes });
                }
                Across::Forget { inquiry } => {
                    let keys = self.bridge.told.keys().filter(|(_, of)| *of == inquiry);
                    for key in keys.copied().collect::<Vec<_>>() {
                        self.bridge.note(key, None);
                        anew.insert(key.0);
                    }
                    self.events.push_back(Event::Said { call, result: Ok(()) });
                }
            }
        }
        let viewer = Viewer { authority, wall, id: self.me };
        for id in anew {
            self.view.with(&mut |known| {
                let told = self.bridge.best(id, &viewer, known);
                known.tell(id, told);
            });
        }
        true
    }

    /// Says the summaries that changed.
    fn summarize(&mut self, wall: Micros) {
        self.bridge.rests = Some(self.now + PAUSE + EACH * self.members);
        let renew = take(&mut self.bridge.renew);
        for (subnet, said) in &mut self.bridge.subnets {
            let mut new = Vec::new();
            self.view.with(&mut |known| new = summary_of(known, subnet));
            while new != *said || renew && !new.is_empty() {
                if let Ok(statement) = self.own.issue(wall, SUMMARY, subnet.as_bytes(), &new) {
                    self.flood.tell(self.now, wall, statement);
                    *said = new;
                    break;
                }
                // There is room for one as long as the last, and that must not stay: nobody would ask for what is new.
                let Some(shorter) = halved(&new) else { break };
                new = shorter;
            }
        }
    }
}
