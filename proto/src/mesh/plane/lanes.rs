//! Lanes to neighbours: how they begin and end, and what leaves on them. `docs/protocol/mesh.md` has their heads and codes.

use alloc::vec::Vec;

use crate::lane::{Effects, Lane, LaneSpec};
use crate::mesh::flood::Want;
use crate::mesh::says::NODE;
use crate::mesh::subnets::Subnets;
use crate::session::Peer;
use crate::statement::Statement;
use crate::stream::Mode;

use super::{APART, KIND, MeshPlane, Neighbour, UNWANTED, VIOLATION};

/// Heads begin with these: version, and what the lane carries. The subnets of who opens it follow.
const FLOOD: [u8; 2] = [1, 1];
/// The same from who knows the subnets of the other end, and that they are others.
const ANSWER: [u8; 2] = [1, 3];
/// The whole head of a lane that is open while who opened it does not hear the other end.
pub(super) const COMPLAINT: [u8; 2] = [1, 4];
/// Code of a lane that was opened as if both ends were in the same subnets.
pub(super) const OTHERS: u16 = 3;

fn head(knows: bool, subnets: &Subnets) -> Vec<u8> {
    [&(if knows { ANSWER } else { FLOOD })[..], &subnets.bytes()].concat()
}

/// Whether who opens a lane knows the subnets of this end, and his own.
fn read(head: &[u8]) -> Option<(bool, Subnets)> {
    let (kind, subnets) = head.split_first_chunk::<2>()?;
    let knows = match *kind {
        FLOOD => false,
        ANSWER => true,
        _ => return None,
    };
    Some((knows, Subnets::read(subnets)?))
}

impl MeshPlane {
    pub(super) fn neighbour(&mut self, lane: Lane) -> Option<(Peer, &mut Neighbour)> {
        let peer = *self.lanes.get(&lane)?;
        Some((peer, self.peers.get_mut(&peer)?))
    }

    /// Whether a statement says that its issuer takes part in other subnets only.
    pub(super) fn is_elsewhere(&self, said: &Statement) -> bool {
        let is_node = said.kind == NODE && said.key.is_empty() && said.issuer != self.me;
        is_node && !self.subnets.is_all() && !Subnets::said(&said.body).meets(&self.subnets)
    }

    /// Makes a link of a peer that has a direct path.
    pub(super) fn open(&mut self, fx: &mut dyn Effects, peer: Peer) {
        let Some(neighbour) = self.peers.get(&peer) else { return };
        let shunned = neighbour.left_alone || neighbour.broke_it;
        let free = neighbour.lane.is_none() && neighbour.rtt.is_some() && !shunned;
        let knows = neighbour.subnets.as_ref().is_some_and(|theirs| *theirs != self.subnets);
        let head = &head(knows, &self.subnets);
        let spec = LaneSpec { kind: KIND, mode: Mode::Unordered, priority: 16, head, control: false };
        if free && let Some(lane) = fx.open(peer, &spec) {
            self.opened(peer, lane, true, knows);
        }
    }

    /// A peer opened a lane for the flood.
    pub(super) fn offered(&mut self, peer: Peer, lane: Lane, head: &[u8]) {
        let neighbour = self.peers.get_mut(&peer).filter(|neighbour| !neighbour.broke_it);
        let Some((neighbour, (knows, theirs))) = neighbour.zip(read(head)) else {
            return self.closing.push((lane, VIOLATION));
        };
        let (meets, same) = (theirs.meets(&self.subnets), theirs == self.subnets);
        neighbour.subnets = Some(theirs);
        // It takes part by now, if not in the subnets of this node.
        neighbour.left_alone = !meets;
        if !meets {
            self.closing.push((lane, APART));
        } else if knows || same {
            self.opened(peer, lane, false, knows);
        } else {
            neighbour.opens = neighbour.lane.is_none() || !neighbour.knows;
            self.closing.push((lane, OTHERS));
            self.renewed(peer);
        }
    }

    /// The lane of a neighbour carries frames from now on; `mine`: this node opened it, and `knows`: who did knows the subnets of the
    /// other end.
    fn opened(&mut self, peer: Peer, lane: Lane, mine: bool, knows: bool) {
        let Some(neighbour) = self.peers.get_mut(&peer) else { return };
        if let Some(old) = neighbour.lane {
            // Both ends opened one: that of who knows more stays, else that of the smaller id.
            if neighbour.mine && self.me < neighbour.id && (neighbour.knows || !knows) {
                self.closing.push((lane, UNWANTED));
                return;
            }
            self.lanes.remove(&old);
            self.closing.push((old, UNWANTED));
        }
        (neighbour.lane, neighbour.mine) = (Some(lane), mine);
        (neighbour.knows, neighbour.opens) = (knows, false);
        (neighbour.next, neighbour.untold, neighbour.blocked) = (None, true, false);
        neighbour.theirs = true;
        neighbour.seated = self.flood.up(self.now, peer);
        if let Some(theirs) = neighbour.subnets.as_ref().filter(|theirs| **theirs != self.subnets) {
            self.flood.is_in(peer, theirs.clone());
        }
        if !neighbour.seated {
            // It would wait here for news, and ask nobody else.
            self.closing.push((lane, UNWANTED));
        }
        self.lanes.insert(lane, peer);
        self.renewed(peer);
    }

    /// Two nodes have no link while one does not hear the other. That is looked at once a turn: after a cut the end of a complaint often comes
    /// with it.
    pub(super) fn hush(&mut self, fx: &mut dyn Effects) {
        for peer in core::mem::take(&mut self.hushed) {
            if let Some(over) = self.silence.complain(fx, peer, Some(peer)) {
                fx.close(over, UNWANTED);
            }
            let Some(neighbour) = self.peers.get_mut(&peer) else { continue };
            let is_silent = self.silence.is_silent(peer);
            if core::mem::replace(&mut neighbour.silent, is_silent) != is_silent {
                self.linked(peer);
            }
        }
    }

    pub(super) fn unlink(&mut self, lane: Lane) {
        let Some(peer) = self.lanes.remove(&lane) else { return };
        self.renewed(peer);
        if self.lanes.is_empty() {
            self.again = self.now + self.patience();
        }
        self.flood.down(self.now, peer);
        self.clock.forget(peer);
        self.set_clock();
        if let Some(neighbour) = self.peers.get_mut(&peer).filter(|neighbour| neighbour.lane == Some(lane)) {
            (neighbour.lane, neighbour.seated, neighbour.linked) = (None, false, false);
            self.linked(peer);
        }
    }

    pub(super) fn close(&mut self, fx: &mut dyn Effects) {
        for (lane, why) in core::mem::take(&mut self.closing) {
            fx.close(lane, why);
            self.unlink(lane);
        }
    }

    pub(super) fn send(&mut self, fx: &mut dyn Effects) {
        let hidden = self.own.is_hidden();
        // Programs beside a node have its clock: they would outvote all other machines.
        let clocks = [self.clock.own(self.now), self.clock.mesh(self.now)];
        let [own, mesh] = clocks.map(|clock| clock.filter(|_| !hidden).map_or(0, |wall| wall / 1000));
        for (lane, peer) in &self.lanes {
            let Some(neighbour) = self.peers.get_mut(peer) else { continue };
            if !neighbour.seated || neighbour.blocked {
                continue;
            }
            let Some(most) = fx.largest(*lane) else { continue };
            loop {
                let clock = if neighbour.follows { mesh } else { own };
                // Who is hidden wants the links that it has.
                let want = Want { wants: neighbour.ours || hidden, clock };
                if neighbour.next.is_none() && core::mem::take(&mut neighbour.untold) {
                    (neighbour.next, neighbour.told) = (Some(want.frame()), self.now);
                }
                let frame = neighbour.next.take();
                let Some(frame) = frame.or_else(|| self.flood.next_frame(self.now, *peer, most)) else {
                    break;
                };
                let Some(room) = fx.reserve(*lane, frame.len()) else {
                    neighbour.next = Some(frame);
                    neighbour.blocked = !fx.is_spent();
                    break;
                };
                room.copy_from_slice(&frame);
                fx.commit(*lane, frame.len());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::String;
    use alloc::vec;

    use super::*;
    use crate::mesh::says::NodeSays;

    #[test]
    fn heads_say_who_knows_whom() {
        let names = vec![String::from("@eu")];
        let subnets = Subnets::of(&NodeSays { apart: true, names, ..NodeSays::default() });
        for (knows, subnets) in [(false, Subnets::default()), (false, subnets.clone()), (true, subnets)] {
            assert_eq!(read(&head(knows, &subnets)), Some((knows, subnets)));
        }
        assert_eq!(head(false, &Subnets::default()), [1, 1]);
        for wrong in [&[1][..], &[1, 2], &[1, 1, 0]] {
            assert_eq!(read(wrong), None);
        }
    }
}
