//! A log that stands because too many disks are full, and those wait for a snapshot that only this node can make. The copy takes the
//! committed records for it from the full ones.

use alloc::vec::Vec;

use super::{Other, Phase, REST, Replicated};
use crate::codec::VARINT_MAX;
use crate::identity::EntityId;
use crate::log::Run;
use crate::replica::message::Message;
use crate::replica::upkeep::Upkeep;
use crate::replica::{Replica, Say};
use crate::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Jam {
    /// Where the records ended when the copy was opened. Readers may have seen them all, though its disk does not say so.
    pub opened_at: u64,
    /// A voter was asked for records. If none have come by then, it is the turn of the next one.
    pub due: Option<Instant>,
    turn: usize,
}

impl Replicated {
    /// The other voters that it hears, and that have no room.
    fn full_voters<'a>(&'a self, replica: &'a Replica) -> impl Iterator<Item = EntityId> + 'a {
        let heard = replica.members().voters().map(|voter| voter.node).filter(|node| replica.hears(node));
        heard.filter(|node| self.others.get(node).is_some_and(|other| other.room.is_full()))
    }

    /// Whether it hears a majority only with voters that can write nothing, and a snapshot from here may change that.
    fn is_jammed(&self, replica: &Replica) -> bool {
        if !replica.hears_majority() || !self.trimming.may_offer() {
            return false;
        }
        let (voters, full) = (|| replica.members().voters(), self.full());
        let heard = voters().filter(|voter| voter.node == self.me || replica.hears(&voter.node));
        2 * heard.filter(|voter| !full.contains(&voter.node)).count() <= voters().count()
    }

    /// The same, or it is this copy that can write nothing: the others go on without it, and may compute no fold.
    pub(super) fn waits_for_snapshot(&self, replica: &Replica) -> bool {
        let is_full = replica.hears_leader() && self.full().contains(&self.me);
        self.is_jammed(replica) || is_full && self.trimming.may_offer()
    }

    /// Whether readers find all that they did before the copy was opened. What has been replaced since, they have never seen.
    fn has_all_it_showed(&self, replica: &Replica) -> bool {
        !self.mending.is_renewed
            && self.disk.summary.applied >= self.jam.opened_at.min(replica.last().position)
    }

    /// If this copy is full and has no leader: who has a snapshot that it would take, if it knew that its own records are committed.
    /// After a restart its disk does not say that of the last ones. The same if it leads full voters: they take only its snapshots.
    fn holders_ahead(&self, replica: &Replica) -> Vec<EntityId> {
        let is_full = !replica.hears_leader() && self.full().contains(&self.me);
        if !is_full && !self.may_know_less(replica) {
            return Vec::new();
        }
        let offers = self.trimming.snapshots.offers(replica.last().position, 0);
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
        let has_enough = self.has_all_it_showed(replica) && !self.trimming.has_open();
        let lacks = !replica.hears_leader() && !has_enough && self.is_jammed(replica);
        if holders.is_empty() && !lacks && !self.may_know_less(replica) {
            self.jam.due = None;
            return;
        }
        if self.jam.due.take_if(|due| *due <= now).is_some() {
            if self.others.values().any(Other::is_answering) {
                self.jam.due = Some(now + REST);
                return;
            }
            self.jam.turn = self.jam.turn.wrapping_add(1);
        }
        // No faster than the disk takes them, unless it has them.
        if self.jam.due.is_some() || holders.is_empty() && !replica.writes.is_empty() {
            return;
        }
        let mut sources = holders;
        if sources.is_empty() || replica.is_leader() {
            sources.extend(self.full_voters(replica));
        }
        let Some(node) = sources.get(self.jam.turn % sources.len().max(1)).copied() else { return };
        let pull = Upkeep::Pull { from: replica.committed + 1, through: VARINT_MAX };
        self.jam.due = Some(now + REST);
        self.send(node, &Message::Upkeep(pull));
    }

    /// Before records that a node has asked for. With them it must not follow a leader from before they were committed, so it has to
    /// know this term. A leader has said that already.
    pub(super) fn tell_term(&mut self, node: EntityId) {
        if let Phase::Keeping(replica, _) = &self.phase
            && !replica.is_leader()
        {
            replica.say(node, Say::Over, &mut self.out);
            self.carry_out();
        }
    }

    /// An answer to a PULL. Gives the records back unless they are the ones that it waits for.
    pub(super) fn pulled_in_jam(&mut self, now: Instant, from: u64, runs: Vec<Run>) -> Option<Vec<Run>> {
        let Phase::Keeping(replica, _) = &mut self.phase else { return Some(runs) };
        let follows = replica.hears_leader() && !replica.is_leader();
        if self.jam.due.is_none() || follows || from != replica.committed + 1 {
            return Some(runs);
        }
        if replica.is_leader() {
            // It has all that was committed up to its term, and has been told of a later one.
            let end = replica.committed + runs.iter().map(|run| u64::from(run.len())).sum::<u64>();
            replica.commit(end.min(replica.lead.begins - 1), &mut self.out);
            replica.settle(now, &mut self.out);
        } else {
            replica.learn(now, runs, u64::MAX, &mut self.out);
        }
        if replica.committed >= from {
            self.jam.due = None;
        }
        None
    }
}
