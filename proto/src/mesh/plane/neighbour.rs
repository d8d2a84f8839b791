//! What the plane knows of a peer.

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::identity::{EntityId, Incarnation};
use crate::lane::Lane;
use crate::mesh::subnets::Subnets;
use crate::time::{Duration, Instant};

/// A connected peer.
#[derive(Debug)]
pub(super) struct Neighbour {
    pub id: EntityId,
    /// The boot epoch of its life.
    pub life: u64,
    pub lane: Option<Lane>,
    /// Whether this node opened it.
    pub mine: bool,
    /// Where it takes part, once it said so; and whether who opened the lane knew that of the other end.
    pub subnets: Option<Subnets>,
    pub knows: bool,
    /// This node opens a lane as soon as there is a direct path: it dialled for one, or the other end took it to be in its own subnets.
    pub opens: bool,
    /// It has just come while a link with it was waited for.
    pub awaited: bool,
    /// Whether the overlay was told of it.
    pub linked: bool,
    /// Whether the flood has a place for it.
    pub seated: bool,
    /// Whether this node wants to hear of its silence.
    pub watched: bool,
    /// One of the two does not hear the other.
    pub silent: bool,
    /// This node wants the link, and has still to say so, or that it does not; and when it did.
    pub ours: bool,
    pub untold: bool,
    pub told: Instant,
    /// It tells no time, and goes by that of the mesh.
    pub follows: bool,
    /// The other end wants it. Who comes does, until it says more.
    pub theirs: bool,
    /// It takes no part in the mesh, as far as is known: it is offered no lane.
    pub left_alone: bool,
    /// It broke the protocol: it gets none, either.
    pub broke_it: bool,
    /// It is a peer since before this node moved: that it came says nothing about where the node is now.
    pub from_before: bool,
    /// Where it is seen, if it dialled this node.
    pub from: Option<SocketAddr>,
    /// The round trip of the direct path. `None`: there is none, and so no link.
    pub rtt: Option<Duration>,
    /// The relays over which it is reached, or would be.
    pub over: Vec<EntityId>,
    /// What found no room on its lane.
    pub next: Option<Vec<u8>>,
    pub blocked: bool,
}

impl Neighbour {
    pub const fn new(now: Instant, id: EntityId, life: Incarnation, awaited: bool) -> Self {
        Self {
            id,
            life: life.epoch,
            lane: None,
            mine: false,
            subnets: None,
            knows: false,
            opens: false,
            awaited,
            linked: false,
            seated: false,
            watched: false,
            silent: false,
            ours: false,
            untold: false,
            told: now,
            follows: false,
            theirs: true,
            left_alone: false,
            broke_it: false,
            from_before: false,
            from: None,
            rtt: None,
            over: Vec::new(),
            next: None,
            blocked: false,
        }
    }

    pub const fn is_link(&self) -> bool {
        self.seated && !self.silent && self.rtt.is_some()
    }
}
