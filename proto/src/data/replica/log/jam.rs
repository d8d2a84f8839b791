//! A log that stands because too many disks are full, and those wait for a snapshot that only this node can make. The copy takes the
//! committed records for it from the full ones.

use alloc::vec::Vec;

use super::super::quorum::is_majority;
use super::pull::{Lack, Need, Search};
use super::{Phase, Replicated};
use crate::codec::VARINT_MAX;
use crate::identity::EntityId;
use crate::replica::upkeep::Answer;
use crate::replica::{Place, Replica};
use crate::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Jam {
    search: Option<Search>,
}

impl Jam {
    pub fn due(&self) -> Option<Instant> {
        self.search.as_ref()?.due
    }
}

impl Replicated {
    /// The other voters that it hears, and that have no room.
    fn full_voters<'a>(&'a self, replica: &'a Replica) -> impl Iterator<Item = EntityId> + 'a {
        let heard = replica.members().voters().map(|voter| voter.node).filter(|node| replica.hears(node));
        heard.filter(|node| self.others.get(node).is_some_and(|other| other.room.is_full()))
    }

    /// Whether it hears a majority only with voters that can write nothing, and a snapshot from here may change that for one of them.
    fn is_jammed(&self, replica: &Replica) -> bool {
        if !replica.hears_majority() || !self.trimming.may_offer() {
            return false;
        }
        let voters = || replica.members().voters();
        let is_full = self.trimming.is_full() && voters().any(|voter| voter.node == self.me);
        let able = voters().filter(|voter| self.takes_records(replica, voter));
        (is_full || self.full_voters(replica).next().is_some())
            && !is_majority(able.count(), voters().count())
    }

    /// The same, or it is this copy that can write nothing: the others go on without it, and may compute no fold.
    pub(super) fn waits_for_snapshot(&self, replica: &Replica) -> bool {
        let is_full = replica.hears_leader() && self.trimming.is_full();
        self.is_jammed(replica) || is_full && self.trimming.may_offer()
    }

    /// If this copy is full and has no leader: who has a snapshot that it would take, if it knew that its own records are committed.
    /// After a restart its disk does not say that of the last ones. The same if it leads full voters: they take only its snapshots.
    fn holders_ahead(&self, replica: &Replica) -> Vec<EntityId> {
        let is_full = !replica.hears_leader() && self.trimming.is_full();
        if !is_full && !self.may_know_less(replica) {
            return Vec::new();
        }
        let offers = self.trimming.snapshots.offers(replica.last().position, 0, &[]);
        let ahead = offers.into_iter().filter(|(saved, _)| saved.covers() > replica.committed);
        ahead.flat_map(|(_, holders)| holders).filter(|node| replica.hears(node)).collect()
    }

    /// Whether it leads, has committed nothing yet, and hears full voters. After a restart it may know of fewer committed records than they
    /// do, and their room may take a snapshot with all of those.
    fn may_know_less(&self, replica: &Replica) -> bool {
        replica.is_leader()
            && replica.committed < replica.lead.begins
            && self.full_voters(replica).next().is_some()
    }

    /// Asks for the next records. Beyond those that it had, not before a fold is open: else they would only fill this disk, too.
    pub(super) fn pull_in_jam(&mut self, now: Instant) {
        let Phase::Keeping(replica, _) = &self.phase else { return };
        let holders = self.holders_ahead(replica);
        let has_all = !self.mending.is_renewed && !self.may_have_shown_more(replica);
        let has_enough = has_all && !self.trimming.has_open();
        let lacks = !replica.hears_leader() && !has_enough && self.is_jammed(replica);
        if holders.is_empty() && !lacks && !self.may_know_less(replica) {
            self.jam.search = None;
            return;
        }
        let mut search = self.jam.search.take().unwrap_or_default();
        search.tick(now, &self.others);
        // No faster than the disk takes them, unless it has them.
        let may_ask = !holders.is_empty() || replica.writes.is_empty();
        let mut sources = holders;
        if sources.is_empty() || replica.is_leader() {
            sources.extend(self.full_voters(replica));
        }
        sources.sort_by_key(|node| self.remoteness(node));
        let sources = sources.iter().filter_map(|node| self.others.get_key_value(node));
        let from = replica.committed + 1;
        if may_ask && let Some(node) = search.turn(now, from, sources) {
            self.pull(node, Need::Jam, from, VARINT_MAX);
        }
        self.jam.search = Some(search);
    }

    /// A member that was asked for the next records answers.
    pub(super) fn pulled_in_jam(&mut self, now: Instant, node: EntityId, from: u64, answer: Answer) {
        let (Phase::Keeping(replica, _), Some(search)) = (&mut self.phase, &mut self.jam.search) else {
            return;
        };
        let follows = replica.hears_leader() && !replica.is_leader();
        match answer {
            _ if from != replica.committed + 1 => {}
            Answer::Records { .. } if replica.is_leader() && planted!(JamUntaught) => {}
            Answer::Records { term, .. } if replica.is_leader() => {
                let position = (replica.committed + answer.count()).min(replica.lead.begins - 1);
                replica.commit_if_same(Place { term, position }, &mut self.out);
                replica.settle(now, &mut self.out);
            }
            Answer::Records { term, runs } if !follows => replica.learn(now, term, runs, None, &mut self.out),
            _ => {}
        }
        if from == replica.committed + 1 {
            // Nothing else ends the jam, so even who has lost the record is asked again: it may have mended that.
            search.pass(node, Lack::ForNow);
        }
    }
}
