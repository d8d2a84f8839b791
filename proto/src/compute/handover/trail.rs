//! Where a daemon has been. A chain leaves its loops out, so only this tells a later part of it from the chain of another copy.

use alloc::vec::Vec;

use super::deed::Deed;
use crate::codec::{BufferTooSmall, DecodeError, Reader, Writer};
use crate::daemon::count;

/// Most stays of a trail,
const MAX_STAYS: usize = 1024;
/// and most of them on one node.
const PER_NODE: usize = 8;

/// The first 8 bytes of an id, or of a hash. They tell copies apart, and are no defence: an owner can write any.
type Mark = [u8; 8];

fn mark(bytes: &[u8; 32]) -> Mark {
    bytes.first_chunk().copied().unwrap_or_default()
}

fn mark_of(deed: &Deed) -> Mark {
    mark(blake3::hash(&deed.body()).as_bytes())
}

/// A node has had the daemon by one deed, and has given it away by another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Stay {
    node: Mark,
    came: Mark,
    left: Mark,
}

/// The last stays of a daemon on each node that has passed it on in the present reign, the oldest first.
///
/// Only a node's own moves push its stays out, until there are 1,024 in all. So it finds its deed here, however long it was away.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Trail(Vec<Stay>);

impl Trail {
    /// The trail after the owner by the deed `came` has signed the deed `left`.
    #[must_use]
    pub fn after(&self, came: &Deed, left: &Deed) -> Self {
        let (node, mut stays) = (mark(&came.owner.0), self.0.clone());
        let is_worn = stays.iter().filter(|stay| stay.node == node).count() >= PER_NODE;
        let own = stays.iter().position(|stay| stay.node == node).filter(|_| is_worn);
        if let Some(oldest) = own.or((stays.len() >= MAX_STAYS).then_some(0)) {
            stays.remove(oldest);
        }
        stays.push(Stay { node, came: mark_of(came), left: mark_of(left) });
        Self(stays)
    }

    /// Whether the daemon has come this way. `false`: that was another copy, or it is too long ago to tell.
    pub fn has(&self, deed: &Deed) -> bool {
        let mark = mark_of(deed);
        planted!(ForksMixed) || self.0.iter().any(|stay| stay.came == mark || stay.left == mark)
    }

    fn marks(&self) -> impl Iterator<Item = &Mark> {
        self.0.iter().flat_map(|stay| [&stay.node, &stay.came, &stay.left])
    }

    /// What the statement of a move says of it.
    pub(super) fn digest(&self) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        self.marks().for_each(|mark| _ = hasher.update(mark));
        *hasher.finalize().as_bytes()
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let stays = (0..count(r, MAX_STAYS, "stays")?)
            .map(|_| Ok(Stay { node: r.array("node")?, came: r.array("deed")?, left: r.array("deed")? }));
        stays.collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn write(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.varint(self.0.len() as u64)?;
        self.marks().try_for_each(|mark| w.put(mark))
    }
}
