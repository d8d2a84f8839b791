//! By what the mesh tells the replicated logs apart that keep events, and which of their members is used.

use std::time::Duration;

use net_proto::bus::crc32c;
use net_proto::mesh::index::Value;

use crate::offers::Offers;
use crate::rt::Instant;
use crate::{EntityId, Mesh};

/// So many bits of a mark are of the log's number: a tag holds no more beside those of its name.
const BITS: u32 = 21;
/// No member counts as nearer than this: among neighbours nobody moves.
const NEAREST: Duration = Duration::from_millis(1);
/// A member that is late counts as so many times as far away. One that is much nearer keeps its readers even then: they may be behind the link
/// that makes it late, and each would take its own copy of the events over that.
const LATE: u32 = 4;
/// Between two looks of a reader for a better member, at least; and the time that this has to show that it is one.
pub(crate) const LOOK: Duration = Duration::from_secs(5);

/// The value of a tag that says in which log the events of a name are. A log that is recovered gets another one, of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark(pub u64);

impl Mark {
    /// Of the log with this name and number.
    pub fn new(log: &str, number: Option<u64>) -> Self {
        Self(u64::from(crc32c(log.as_bytes())) << BITS | low(major(number)))
    }

    pub fn of(value: &Value) -> Option<Self> {
        Some(value.number()?.whole().unsigned_abs()).filter(|mark| *mark > 0).map(Self)
    }

    /// As the tag of a member has it.
    pub const fn said(self, is_late: bool) -> i64 {
        if is_late { -self.0.cast_signed() } else { self.0.cast_signed() }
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

/// A node that serves the events of a name from a replicated log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Server {
    pub id: EntityId,
    pub mark: Mark,
    /// It says that it lags behind another one. Writers and workers would wait for that.
    pub is_late: bool,
    /// How far away it counts as for a reader.
    away: Duration,
}

/// Those that are not late; or all, if all are.
pub(crate) fn timely(mut all: Vec<Server>) -> Vec<Server> {
    if all.iter().any(|it| !it.is_late) {
        all.retain(|it| !it.is_late);
    }
    all
}

pub(crate) fn has(all: &[Server], id: EntityId) -> bool {
    all.iter().any(|it| it.id == id)
}

/// The one to read instead of this one: it is less than half as far away.
pub(crate) fn better(all: &[Server], than: EntityId) -> Option<EntityId> {
    let away = all.iter().find(|it| it.id == than)?.away;
    all.iter().find(|it| it.away < away / 2).map(|it| it.id)
}

/// When a reader looks for a [`better`] member. It does so only as it reads, so one that rests needs no timer.
#[derive(Debug)]
pub(crate) struct Looks {
    last: Instant,
    /// It has had all that there was, then or at some time since; and with what it got last.
    has_kept_up: bool,
    has_all: bool,
}

impl Looks {
    pub const fn new(now: Instant) -> Self {
        Self { last: now, has_kept_up: false, has_all: false }
    }

    /// It has got something, and there is `more` or not.
    pub const fn read(&mut self, more: bool) {
        self.has_all = !more;
        self.has_kept_up |= !more;
    }

    /// If a look is due: whether the reader has been behind ever since the last. Then it waits for a better member that lacks what it has read,
    /// as it may be the reader who takes the link that this needs.
    pub fn due(&mut self, now: Instant) -> Option<bool> {
        (now.since(self.last) >= LOOK).then(|| {
            self.last = now;
            !std::mem::replace(&mut self.has_kept_up, self.has_all)
        })
    }
}

impl Mesh {
    /// The nodes that serve the events of this name from any replicated log, the best for a reader first.
    pub(crate) fn marks(&self, offers: &Offers, name: &str) -> Vec<Server> {
        let server = |found: crate::Found| {
            let value = self.offer_of(found.id, offers, name)?;
            let (mark, is_late) = (Mark::of(&value)?, value.number()?.whole() < 0);
            let away = found.away().saturating_add(NEAREST).saturating_mul(if is_late { LATE } else { 1 });
            Some(Server { id: found.id, mark, is_late, away })
        };
        let mut all: Vec<Server> =
            self.find_nodes(offers.query(name)).into_iter().filter_map(server).collect();
        // Else the order of the mesh is better: it spreads readers over those that are about as near.
        if all.iter().any(|it| it.is_late) {
            all.sort_by_key(|it| it.away);
        }
        all
    }

    /// Those of one log.
    pub(crate) fn servers_of(&self, offers: &Offers, name: &str, log: Mark) -> Vec<Server> {
        self.marks(offers, name).into_iter().filter(|it| it.mark == log).collect()
    }

    /// Whose channel a node says that it has under this name: its own, or that of a log.
    pub(crate) fn publisher_at(&self, node: EntityId, channel: &str) -> Option<EntityId> {
        let value = self.offer_of(node, &self.inner.channels, channel)?;
        Some(Mark::of(&value).map_or(node, Mark::publisher))
    }
}
