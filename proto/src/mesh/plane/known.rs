//! What the mesh plane knows, for everybody who asks.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;

use crate::authority::Guard;
use crate::codec::Wire;
use crate::graph::Tree;
use crate::identity::EntityId;
use crate::mesh::index::{ENTERED, Index, TAGS};
use crate::mesh::route::Routes;
use crate::mesh::says::{LINKS, LinksSay, NODE, NodeSays, part_of};
use crate::mesh::subnets::Subnets;
use crate::path::{Nick, Path, Way};
use crate::statement::{GIVEN, GUARD, MAX_BOOK, Micros, Slot, Statement, VOID};
use crate::time::Duration;

use super::abroad::Abroad;

/// Most bytes that it takes. Of who says little, there is more to read than the book counts for what he says.
pub(super) const MOST: usize = 5 * MAX_BOOK + ENTERED;

/// Nodes, what they can do, and the ways to them.
#[derive(Debug)]
pub struct Known {
    /// Who can do what.
    pub index: Index,
    /// Who is linked to whom.
    pub routes: Routes,
    /// Names and patterns that are guarded, by who says it, since when, and how. Only what the root says counts.
    pub guards: BTreeMap<(EntityId, String), (Micros, Guard)>,
    nodes: BTreeMap<EntityId, NodeSays>,
    /// What was granted and revoked: where it stands, and when it was said.
    heard: BTreeMap<Slot, Micros>,
    pub(super) abroad: Abroad,
}

impl Known {
    /// Nobody but the node `me`.
    pub fn new(me: EntityId) -> Self {
        Self {
            index: Index::new(me),
            routes: Routes::new(me),
            guards: BTreeMap::new(),
            nodes: BTreeMap::new(),
            heard: BTreeMap::new(),
            abroad: Abroad::default(),
        }
    }

    /// What a node says of itself.
    pub fn node(&self, id: &EntityId) -> Option<&NodeSays> {
        self.nodes.get(id)
    }

    /// The guards that somebody says.
    pub fn guards_of(&self, who: EntityId) -> impl Iterator<Item = &Guard> {
        let all = self.guards.range((who, String::new())..).take_while(move |((by, _), _)| *by == who);
        all.map(|(_, (_, guard))| guard)
    }

    /// When that was said that stands there: a revocation, or a grant that was told. This node acts on it.
    pub fn heard(&self, slot: &Slot) -> Option<Micros> {
        self.heard.get(slot).copied()
    }

    /// All members, by id.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = (&EntityId, &NodeSays)> {
        self.nodes.iter()
    }

    /// Where a node can be dialled: at its addresses, and over others.
    pub fn places(&self, id: &EntityId) -> (Vec<SocketAddr>, Vec<Path>) {
        // Also of who was never dialled: somebody has to be the first.
        let mut addresses = self.nodes.get(id).map(|node| node.addresses.clone());
        let way = |nodes: Vec<EntityId>| Way::new(nodes.iter().map(Nick::of)).map(Path::via);
        let mut ways = self.routes.ways(id);
        if ways.len() == 1 {
            ways.extend(self.routes.detour(id));
        }
        if let Some((told, over)) = self.places_abroad(id).filter(|_| ways.is_empty()) {
            (addresses, ways) = (addresses.or(Some(told)), over);
        }
        (addresses.unwrap_or_default(), ways.into_iter().filter_map(way).collect())
    }

    /// There is a new tree of routes; `mine`: the subnets of this node. Answers to whom the round trip is another one.
    pub(super) fn plant(&mut self, tree: &Tree, mine: &Subnets) -> Vec<(EntityId, Option<Duration>)> {
        let moved = self.routes.plant(tree);
        // Who says nothing of itself is not found.
        for (id, rtt) in &moved {
            if self.node(id).is_some() {
                self.reach(id, *rtt);
            }
        }
        if !mine.is_one() {
            self.survey(mine);
        }
        moved
    }

    /// A statement came, or does not hold any more.
    pub(super) fn hear(&mut self, said: &Statement, holds: bool) {
        let who = said.issuer;
        self.abroad.hear(said, holds);
        if matches!(said.kind, GIVEN | VOID) {
            if holds {
                self.heard.insert(said.slot(), said.serial);
            } else {
                self.heard.remove(&said.slot());
            }
        }
        match said.kind {
            NODE if said.key.is_empty() => {
                let node = NodeSays::decode_exact(&said.body).ok().filter(|node| holds && !node.left);
                match node {
                    Some(node) => {
                        self.routes.relays(&who, node.relays || planted!(LeavesPassed));
                        self.index.bears(who, node.names.iter().cloned());
                        self.nodes.insert(who, node);
                    }
                    None => {
                        self.routes.forget(&who);
                        self.index.gone(&who);
                        self.nodes.remove(&who);
                    }
                }
                self.enter(&who);
            }
            LINKS if self.nodes.contains_key(&who) => {
                let Some(part) = part_of(&said.key) else { return };
                match LinksSay::decode_exact(&said.body) {
                    Ok(links) if holds => self.routes.links(who, part, &links.0),
                    _ => self.routes.links(who, part, &[]),
                }
            }
            GUARD => {
                let Ok(on) = String::from_utf8(said.key.clone()) else { return };
                if holds && !said.body.is_empty() {
                    // As whoever decides here goes by it.
                    let guard = Guard::decode_exact(&said.body).unwrap_or_else(|_| Guard::unknown());
                    self.guards.insert((who, on), (said.serial, guard));
                } else {
                    self.guards.remove(&(who, on));
                }
            }
            TAGS => self.index.says(who, &said.key, if holds { &said.body } else { &[] }),
            _ => {}
        }
    }
}

/// How applications read what the plane knows on threads of their own: whoever drives the node brings the lock.
pub trait View: Send + Sync + fmt::Debug {
    /// Looks at it, or changes it, while nobody else does. Short.
    fn with(&self, look: &mut dyn FnMut(&mut Known));
}
