//! Makes the silence that a plane [watches](Effects::watch) for mutual. Who hears nothing of a peer cannot tell it so on a lane that waits
//! for credit and acknowledgements, and its questions would have it taken for alive. `docs/protocol/lanes.md` has the rule.

use alloc::collections::BTreeSet;
use alloc::collections::btree_map::{BTreeMap, Entry};

use super::{Effects, Lane, LaneSpec};
use crate::session::Peer;
use crate::stream::Mode;

/// Who is not heard, and who does not hear this node. `K` is what the plane calls its peers by.
#[derive(Debug)]
pub(crate) struct Silence<K> {
    /// The plane's number, and the head of its complaints.
    kind: u8,
    head: &'static [u8],
    unheard: BTreeSet<K>,
    /// The lanes that tell them so,
    complaints: BTreeMap<K, Lane>,
    /// and such lanes of others.
    deaf: BTreeMap<Lane, K>,
}

impl<K: Copy + Ord> Silence<K> {
    pub const fn new(kind: u8, head: &'static [u8]) -> Self {
        Self { kind, head, unheard: BTreeSet::new(), complaints: BTreeMap::new(), deaf: BTreeMap::new() }
    }

    /// What the watch has told; a peer that is not watched counts as heard. [`Self::complain`] has to follow.
    pub fn hear(&mut self, who: K, is_heard: bool) {
        _ = if is_heard { self.unheard.remove(&who) } else { self.unheard.insert(who) };
    }

    pub fn is_unheard(&self, who: K) -> bool {
        self.unheard.contains(&who)
    }

    /// Whether one of the two does not hear the other.
    pub fn is_silent(&self, who: K) -> bool {
        self.is_unheard(who) || self.deaf.values().any(|other| *other == who)
    }

    /// Whether a lane with this head is a complaint.
    pub fn is_complaint(&self, head: &[u8]) -> bool {
        head == self.head
    }

    /// A peer has opened one.
    pub fn opened(&mut self, who: K, lane: Lane) {
        self.deaf.insert(lane, who);
    }

    /// With whom, if that was a complaint of either. [`Self::complain`] has to follow: the peer may still be unheard.
    pub fn closed(&mut self, lane: Lane) -> Option<K> {
        let own = self.complaints.iter().find(|(_, own)| **own == lane).map(|(who, _)| *who);
        own.inspect(|who| _ = self.complaints.remove(who)).or_else(|| self.deaf.remove(&lane))
    }

    /// The association is gone, and with it the complaints of both. This node's own is to be closed.
    pub fn down(&mut self, who: K) -> Option<Lane> {
        self.deaf.retain(|_, other| *other != who);
        self.complaints.remove(&who)
    }

    /// Keeps a lane open to a peer for as long as it is not heard. Answers with one that is to be closed.
    pub fn complain(&mut self, fx: &mut dyn Effects, who: K, peer: Option<Peer>) -> Option<Lane> {
        if !self.is_unheard(who) {
            return self.complaints.remove(&who);
        }
        let spec =
            LaneSpec { kind: self.kind, mode: Mode::Reliable, priority: 32, head: self.head, control: true };
        if let (Some(peer), Entry::Vacant(place)) = (peer, self.complaints.entry(who))
            && let Some(lane) = fx.open(peer, &spec)
        {
            place.insert(lane);
        }
        None
    }

    /// Bytes that the complaints of others take.
    pub fn footprint(&self) -> usize {
        self.deaf.len() * 4 * size_of::<(Lane, K)>()
    }
}
