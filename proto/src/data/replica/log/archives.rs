//! Members that keep everything. A new one may have had to do without old records, so whoever replaces them has to know who still has those.

use alloc::vec::Vec;
use core::ops::Range;

use super::{Phase, Replicated};
use crate::codec::VARINT_MAX;
use crate::identity::EntityId;
use crate::replica::Replica;
use crate::replica::message::Message;

/// The positions of the records that a member has, or is sure to get; none if it trims.
#[derive(Debug, Default)]
pub(super) struct Extent(pub Vec<Range<u64>>);

impl Extent {
    pub const fn is_of_archive(&self) -> bool {
        !self.0.is_empty()
    }

    /// Whether it has a position that none of these ranges has.
    fn exceeds<'a>(&self, others: &(impl Iterator<Item = &'a Range<u64>> + Clone)) -> bool {
        let next = |at: &u64| others.clone().find(|range| range.contains(at)).map(|range| range.end);
        self.0.iter().any(|own| core::iter::successors(Some(own.start), next).all(|at| at < own.end))
    }
}

impl Replicated {
    /// Tells all others if the extent of this copy has changed.
    pub(super) fn measure_extent(&mut self) {
        if self.trimming.trims() {
            return;
        }
        let (missed, gap) = (self.last_missed(), self.trimming.snapshots.gap());
        // It has not come as far as others have trimmed, so it may have to leave out the next ones.
        let so_far = Some(missed + 1..self.last() + 1).filter(|it| missed < gap && !it.is_empty());
        let first = self.disk.visible_at(self.last_lost()) + 1;
        let ranges = || {
            let all = self.disk.earlier().chain(so_far.clone()).chain(Some(gap + 1..VARINT_MAX));
            all.map(|it| it.start.max(first)..it.end).filter(|it| !it.is_empty())
        };
        if !ranges().eq(self.extent.0.iter().cloned()) {
            self.extent = Extent(ranges().collect());
            Vec::from_iter(self.others.keys().copied()).into_iter().for_each(|node| self.say_extent(node));
        }
    }

    pub(super) fn say_extent(&mut self, to: EntityId) {
        if self.extent.is_of_archive() {
            self.send(to, &Message::Archive(self.extent.0.clone()));
        }
    }

    /// The link with a node has ended.
    pub(super) fn remember_extent(&mut self, node: EntityId, extent: Extent) {
        let Phase::Keeping(replica, _) = &self.phase else { return };
        self.extents_away.insert(node, extent);
        self.extents_away.retain(|node, _| replica.members().voters().any(|voter| voter.node == *node));
    }

    /// See [`Status::gaps`](crate::replica::Status::gaps).
    pub(super) fn gaps(&self) -> Vec<Range<u64>> {
        let starts = [1].into_iter().chain(self.disk.earlier().map(|it| it.end));
        let ends = self.disk.earlier().map(|it| it.start).chain([self.gone() + 1]);
        let is_missed = |it: &Range<u64>| !it.is_empty() && self.disk.visible_at(it.end - 1) >= it.start;
        let gaps = starts.zip(ends).map(|(start, end)| start..end);
        gaps.filter(|it| self.disk.keeps_all && is_missed(it)).collect()
    }

    /// See [`Status::sole_archives`](crate::replica::Status::sole_archives).
    pub(super) fn sole_archives(&self, replica: &Replica) -> Vec<EntityId> {
        let said = |node: &EntityId| match self.others.get(node) {
            _ if *node == self.me => Some((&self.extent, &self.steering.site)),
            other => other.filter(|it| it.is_up).map(|it| (&it.extent, &it.standing.site)),
        };
        let list = || replica.members().list.iter();
        let last_said = |node| said(node).map(|(its, _)| its).or_else(|| self.extents_away.get(node));
        let kept = list().filter(|it| it.votes).filter_map(|it| last_said(&it.node)).flat_map(|its| &its.0);
        let is_sole = |node: &EntityId| {
            said(node).is_some_and(|(its, site)| !site.is_learner && its.exceeds(&kept))
                && kept.clone().next().is_some()
        };
        list().filter(|it| !it.votes).map(|it| it.node).filter(is_sole).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_exceeds_others_by_any_position_that_none_of_them_has() {
        const END: u64 = VARINT_MAX;
        let extent = |ranges: &[(u64, u64)]| Extent(ranges.iter().map(|(first, end)| *first..*end).collect());
        for (one, others, exceeds) in [
            (&[(1, END)][..], &[(1, END)][..], false),
            (&[(1, END)], &[(10, END)], true),
            (&[(1, 6), (10, END)], &[(1, 6), (10, END)], false),
            (&[(1, 6), (10, END)], &[(1, 5), (10, END)], true),
            (&[(1, END)], &[(1, 3), (6, END), (2, 6), (9, END)], false),
            (&[(1, END)], &[(1, 3), (6, END), (2, 5), (9, END)], true),
            (&[(10, END)], &[(1, END)], false),
            (&[], &[(10, END)], false),
        ] {
            assert_eq!(extent(one).exceeds(&extent(others).0.iter()), exceeds, "{one:?} and {others:?}");
        }
    }
}
