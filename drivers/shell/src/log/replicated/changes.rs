//! What is worth a line when the status of a replicated log changes. It is found under the callers' lock, and logged without: a subscriber
//! may write to the very disk that hangs.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;

use net_proto::identity::EntityId;
use net_proto::replica::{Stall, Status};

/// So many ranges of damaged records are remembered.
const RANGES: usize = 64;

pub(super) struct Changes {
    is_full: bool,
    hangs: bool,
    /// So many more records are in doubt. Their receipts may have been dropped.
    unsure: u64,
    aside: Option<u64>,
    damaged: Option<Range<u64>>,
    gap: Option<Range<u64>>,
    /// With its term.
    leader: Option<(EntityId, u64)>,
}

/// What needs no second line.
#[derive(Debug, Default)]
pub(super) struct Warned {
    /// So many records were set aside when the copy was last current.
    aside: u64,
    /// The last [`RANGES`] that were found damaged: each reader that comes by finds them again.
    damaged: VecDeque<Range<u64>>,
    /// The copy has been current, or was opened with records. A new one of a log that trims is expected to miss some.
    has_joined: bool,
}

impl Warned {
    /// Of a copy that has just been opened with this status.
    pub fn new(status: &Status) -> Self {
        Self { has_joined: status.committed > 0, ..Self::default() }
    }

    fn is_new(&mut self, damaged: &Range<u64>) -> bool {
        if self.damaged.contains(damaged) {
            return false;
        }
        self.damaged.truncate(RANGES - 1);
        self.damaged.push_front(damaged.clone());
        true
    }
}

impl Changes {
    pub fn between(before: &Status, now: &Status, warned: &mut Warned) -> Self {
        let (stall, is_same_lead) = (now.stall(), (now.leader, now.term) == (before.leader, before.term));
        let gap = now.gaps.last().filter(|it| warned.has_joined && before.gaps.last() != Some(it)).cloned();
        warned.has_joined |= now.is_current;
        Self {
            is_full: stall == Some(Stall::Full) && !before.is_full,
            hangs: stall == Some(Stall::Hanging) && !before.is_hanging,
            unsure: now.unsure.saturating_sub(before.unsure),
            aside: (now.is_current && mem::replace(&mut warned.aside, now.aside) < now.aside)
                .then_some(now.aside),
            damaged: now.damaged.first().filter(|it| before.damaged.is_empty() && warned.is_new(it)).cloned(),
            gap,
            leader: now.leader.filter(|_| !is_same_lead).map(|leader| (leader, now.term)),
        }
    }

    pub fn log(self, log: &str) {
        if self.is_full {
            tracing::warn!(%log, "the disk of a replicated log is full");
        }
        if self.hangs {
            tracing::warn!(%log, "the disk of a replicated log hangs");
        }
        if self.unsure > 0 {
            tracing::warn!(%log, records = self.unsure, "records that were not confirmed may be missing in a replicated log");
        }
        if let Some(records) = self.aside {
            tracing::warn!(%log, records, "records that this copy has not seen committed are set aside");
        }
        if let Some(positions) = self.damaged {
            tracing::warn!(%log, ?positions, "records are damaged, and are taken from other members");
        }
        if let Some(positions) = self.gap {
            tracing::warn!(%log, ?positions, "this copy keeps everything, but lacks records for good that the others have trimmed: let those keep more");
        }
        if let Some((leader, term)) = self.leader {
            tracing::info!(%log, %leader, term, "a replicated log has a leader");
        }
    }
}
