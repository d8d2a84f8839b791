//! Who can be dialled. A node finds that out when a member reaches it; but the member may be behind the same router, so that it is not true
//! for all.

use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

use super::MeshPlane;
use crate::lane::Direct;
use crate::session::Peer;

/// Where an address is: in 256 of the same kind, or in the /64 in which machines change theirs each day.
pub(super) fn network(address: &SocketAddr) -> Vec<u8> {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => ip.octets()[..3].to_vec(),
        IpAddr::V6(ip) => ip.octets()[..8].to_vec(),
    }
}

impl MeshPlane {
    /// What the direct path of a peer proves of this node.
    pub(super) fn came(&mut self, peer: Peer, direct: Option<Direct>) {
        let Some(neighbour) = self.peers.get_mut(&peer) else { return };
        let came = direct.filter(|direct| direct.came);
        if came.is_some() && !neighbour.from_before && !self.own.node().dialable {
            // Who is no member may be a program on this very machine.
            self.view.with(&mut |known| {
                if known.node(&neighbour.id).is_some() {
                    self.own.dialled(self.now);
                }
            });
        }
        let from = came.and_then(|direct| direct.from);
        if core::mem::replace(&mut neighbour.from, from) != from {
            self.doubt(peer);
        }
    }

    /// A member that came from a network that it does not name is behind a translation. Whoever dialled it is there, too: this node cannot.
    pub(super) fn doubt(&mut self, peer: Peer) {
        let Some(neighbour) = self.peers.get(&peer) else { return };
        let Some(from) = neighbour.from.filter(|from| !from.ip().to_canonical().is_loopback()) else {
            return;
        };
        let (id, from) = (neighbour.id, network(&from));
        self.view.with(&mut |known| {
            if known.node(&id).is_some_and(|node| node.addresses.iter().all(|at| network(at) != from)) {
                self.overlay.shut(self.now, id);
            }
        });
    }
}
