//! Members that keep everything. A new one may have had to do without old records, so whoever replaces them has to know who still has those.

use alloc::vec::Vec;

use super::{Replicated, Told};
use crate::identity::EntityId;
use crate::replica::Replica;
use crate::replica::message::Message;

/// Which records a member has, as far as it says.
#[derive(Clone, Copy, Debug)]
struct Extent {
    /// The last record for readers that it does without; 0 if there is none.
    gap: u64,
    /// Where its records begin, if it keeps everything. That may be before the gap.
    oldest: Option<u64>,
}

impl Extent {
    /// Whether it keeps everything, and has a record that the other one has not.
    fn exceeds(self, other: Self) -> bool {
        let lacks = |position: u64| position <= other.gap && other.oldest.is_none_or(|it| position < it);
        self.oldest.is_some_and(|oldest| self.gap < other.gap || lacks(oldest))
    }
}

impl Replicated {
    fn extent(&self) -> Extent {
        let oldest = (!self.trimming.trims()).then(|| self.disk.readable(0).start);
        Extent { gap: self.trimming.snapshots.gap(), oldest }
    }

    pub(super) fn say_where_it_begins(&mut self) {
        let Some(oldest) = self.extent().oldest else { return };
        for (node, other) in self.others.iter_mut().filter(|(_, other)| other.is_up) {
            if other.told_oldest.replace(oldest) != Some(oldest) {
                let message = Message::Archive(oldest).bytes().into();
                self.told.push_back(Told::Send { to: *node, link: other.link, message });
            }
        }
    }

    /// See [`Status::sole_archives`](crate::replica::Status::sole_archives).
    pub(super) fn sole_archives(&self, replica: &Replica) -> Vec<EntityId> {
        let said = |node: &EntityId| match self.others.get(node) {
            _ if *node == self.me => Some((self.extent(), &self.steering.site)),
            other => other
                .filter(|it| it.is_up && self.trimming.snapshots.has_heard(node))
                .map(|it| (Extent { gap: it.lacks.1, oldest: it.oldest }, &it.standing.site)),
        };
        let members = replica.members();
        let voters = || members.voters().filter_map(|voter| Some(said(&voter.node)?.0));
        let is_sole = |node: &EntityId| {
            said(node).is_some_and(|(its, site)| !site.is_learner && voters().all(|it| its.exceeds(it)))
                && voters().any(|voter| voter.oldest.is_some())
        };
        members.list.iter().filter(|it| !it.votes).map(|it| it.node).filter(is_sole).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_exceeds_a_member_by_a_shorter_gap_or_by_what_it_has_before_that() {
        let archive = |oldest, gap| Extent { gap, oldest: Some(oldest) };
        let trimmed = |gap| Extent { gap, oldest: None };
        for (one, other, exceeds) in [
            (archive(1, 0), archive(1, 0), false),
            (archive(1, 0), archive(10, 9), true),
            (archive(1, 0), archive(1, 9), true),
            (archive(1, 9), archive(10, 9), true),
            (archive(1, 9), archive(1, 9), false),
            (archive(1, 9), trimmed(5), true),
            (archive(10, 9), trimmed(9), false),
            (trimmed(0), archive(10, 9), false),
            // Those before the other's oldest record were none for readers.
            (archive(1, 0), archive(4, 0), false),
        ] {
            assert_eq!(one.exceeds(other), exceeds, "{one:?} and {other:?}");
        }
    }
}
