//! Who owns a daemon, and in which epoch.

use alloc::vec::Vec;

use crate::codec::{DecodeError, Reader};
use crate::exchange::BlobId;
use crate::identity::EntityId;

/// The upper half of an epoch. A move leaves it as it is, and a force raises it: 16 bits count forces, and 16 tell those apart that did not
/// know of each other. Of two copies of a daemon that of the lower reign ends.
pub const fn reign(epoch: u64) -> u32 {
    (epoch >> 32) as u32
}

/// What an `owner` statement says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deed {
    /// 1 at the birth, and one more with each move. A force begins another [`reign`].
    pub epoch: u64,
    /// The node that runs the daemon.
    pub owner: EntityId,
    /// Names where that node remembers what it did with daemons: its log, or one run of its program. With another memory it cannot know
    /// whether it had the daemon already, and passed it on.
    pub memory: u64,
    /// The image with which it goes on. At the birth there is none, and this is random.
    pub root: BlobId,
}

impl Deed {
    /// What a force says that overrules this epoch. `None`: there were 65,535.
    pub fn forced(over: u64, owner: EntityId, memory: u64, root: BlobId) -> Option<Self> {
        let forces = ((over >> 48) as u16).checked_add(1)?;
        let lot = u16::from_le_bytes([owner.0[0], owner.0[1]]) ^ (memory as u16);
        Some(Self { epoch: (u64::from(forces) << 48) | (u64::from(lot) << 32) | 1, owner, memory, root })
    }

    /// The same for an operator that has signed the force `last` before. That may still turn up, however late, so this one overrules it, too.
    /// Only if it says the same and still overrules this epoch, it is that one again: so attempts that fail do not use up the forces.
    pub fn forced_after(last: Self, over: u64, owner: EntityId, memory: u64, root: BlobId) -> Option<Self> {
        if reign(last.epoch) > reign(over) && (last.owner, last.memory, last.root) == (owner, memory, root) {
            return Some(last);
        }
        Self::forced(over.max(last.epoch), owner, memory, root)
    }

    /// How often the daemon has moved since its birth, or since the last force.
    pub const fn moves(&self) -> u32 {
        (self.epoch as u32).saturating_sub(1)
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (epoch, owner) = (r.u64("epoch")?, EntityId(r.array("owner")?));
        Ok(Self { epoch, owner, memory: r.u64("memory")?, root: BlobId(r.array("root")?) })
    }

    pub(super) fn body(&self) -> Vec<u8> {
        [&self.epoch.to_le_bytes()[..], &self.owner.0, &self.memory.to_le_bytes(), &self.root.0].concat()
    }
}
