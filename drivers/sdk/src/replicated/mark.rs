//! By what the mesh tells the replicated logs apart that keep events.

use net_proto::bus::crc32c;
use net_proto::mesh::index::Value;

use crate::offers::Offers;
use crate::{EntityId, Mesh};

/// So many bits of a mark are of the log's number: a tag holds no more beside those of its name.
const BITS: u32 = 21;

/// The value of a tag that says in which log the events of a name are. A log that is recovered gets another one, of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark(pub u64);

impl Mark {
    /// Of the log with this name and number.
    pub fn new(log: &str, number: Option<u64>) -> Self {
        Self(u64::from(crc32c(log.as_bytes())) << BITS | low(major(number)))
    }

    pub fn of(value: &Value) -> Option<Self> {
        u64::try_from(value.number()?.whole()).ok().filter(|mark| *mark > 0).map(Self)
    }

    /// Whether their logs have the same name.
    pub const fn is_namesake(self, other: Self) -> bool {
        self.0 >> BITS == other.0 >> BITS
    }

    /// Whether positions with this major part are of its log.
    pub const fn fits(self, major: u64) -> bool {
        low(self.0) == low(major)
    }

    /// Who publishes the channels of its log. No node has such an id.
    pub fn publisher(self) -> EntityId {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&self.0.to_le_bytes());
        EntityId(id)
    }

    /// The other way round. `None`: that is a node.
    pub fn behind(publisher: &EntityId) -> Option<Self> {
        let (mark, rest) = publisher.0.split_first_chunk()?;
        rest.iter().all(|byte| *byte == 0).then_some(Self(u64::from_le_bytes(*mark)))
    }
}

const fn low(number: u64) -> u64 {
    number % (1 << BITS)
}

/// The major part of the positions of events in the log with this number.
pub(super) fn major(number: Option<u64>) -> u64 {
    (number.unwrap_or_default() >> 2).max(1)
}

impl Mesh {
    /// The nodes that serve the events of this name from a replicated log, the nearest first, each with the mark of its log.
    pub(crate) fn marks(&self, offers: &Offers, name: &str) -> Vec<(EntityId, Mark)> {
        let mark = |id: EntityId| Some((id, Mark::of(&self.offer_of(id, offers, name)?)?));
        self.find_nodes(offers.query(name)).into_iter().filter_map(|found| mark(found.id)).collect()
    }

    /// Those of one log.
    pub(crate) fn servers_of(&self, offers: &Offers, name: &str, log: Mark) -> Vec<EntityId> {
        self.marks(offers, name).into_iter().filter(|(_, mark)| *mark == log).map(|(id, _)| id).collect()
    }

    /// Whose channel a node says that it has under this name: its own, or that of a log.
    pub(crate) fn publisher_at(&self, node: EntityId, channel: &str) -> Option<EntityId> {
        let value = self.offer_of(node, &self.inner.channels, channel)?;
        Some(Mark::of(&value).map_or(node, Mark::publisher))
    }
}
