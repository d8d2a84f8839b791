//! Ways: how a peer is reached over others. `docs/protocol/relay.md` has the wire form.

use core::fmt;
use core::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::identity::EntityId;

/// Most relays on a way.
pub const MAX_RELAYS: usize = 6;

/// What a node is called in relayed datagrams: four bytes of the hash of its entity id. It leads to a node and proves
/// nothing; two nodes may share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Nick(NonZeroU32);

impl Nick {
    /// The nick of a node.
    pub fn of(entity: &EntityId) -> Self {
        let hash = *blake3::hash(&entity.0).as_bytes();
        let word = u32::from_le_bytes([hash[24], hash[25], hash[26], hash[27]]);
        let word = if planted!(NickTaken) { word % 4 } else { word };
        Self(NonZeroU32::new(word).unwrap_or(NonZeroU32::MIN))
    }

    /// A nick as it stands in frames; zero is none.
    pub const fn new(word: u32) -> Option<Self> {
        match NonZeroU32::new(word) {
            Some(word) => Some(Self(word)),
            None => None,
        }
    }

    /// The number that stands in frames.
    pub const fn get(self) -> u32 {
        self.0.get()
    }
}

impl fmt::Display for Nick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// One to [`MAX_RELAYS`] relays and then the peer, in order. No larger than the socket address that stands in its place
/// in other paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Way([Option<Nick>; MAX_RELAYS + 1]);

impl Way {
    /// The way over these nodes, the peer last. `None`: too few or too many.
    pub fn new(nicks: impl IntoIterator<Item = Nick>) -> Option<Self> {
        let (mut way, mut len) = ([None; MAX_RELAYS + 1], 0);
        for nick in nicks {
            *way.get_mut(len)? = Some(nick);
            len += 1;
        }
        (len > 1).then_some(Self(way))
    }

    /// All of it as bytes, for authenticators.
    pub fn bytes(&self) -> [u8; 4 * (MAX_RELAYS + 1)] {
        let mut bytes = [0; 4 * (MAX_RELAYS + 1)];
        for (place, nick) in bytes.as_chunks_mut().0.iter_mut().zip(self.nicks()) {
            *place = nick.get().to_le_bytes();
        }
        bytes
    }

    /// Whether it goes over all of `first`, in this order, or to its end.
    pub fn begins_with(&self, first: &Self) -> bool {
        first.nicks().zip(self.nicks()).all(|(first, own)| first == own)
            && first.nicks().count() <= self.nicks().count()
    }

    /// The relays and the peer.
    pub fn nicks(&self) -> impl Iterator<Item = Nick> + '_ {
        self.0.iter().copied().flatten()
    }
}

/// The relays.
impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let relays = self.nicks().count().saturating_sub(1);
        for (n, nick) in self.nicks().take(relays).enumerate() {
            write!(f, "{}{nick}", if n == 0 { "through " } else { ", " })?;
        }
        Ok(())
    }
}
