//! A copy keeps its [`Lineage`](crate::replica::Lineage) up to date, tells the others, and parts from those whose own contradicts it.

use super::{Message, Other, Phase, Replica, Replicated, Stand, Told};
use crate::log::Run;
use crate::replica::lineage::Reign;
use crate::time::Instant;

impl Replicated {
    /// Readers have come to this position.
    pub(super) fn trace(&mut self, position: u64) {
        let Phase::Keeping(replica, _) = &self.phase else { return };
        let leader = replica.leader().and_then(|node| self.others.get(&node)).filter(|it| it.is_up);
        if let Some(at) = replica.kept.outline.at(position)
            && self.disk.lineage.reach(replica.log, at, leader.map(|it| &it.lineage))
        {
            self.has_new_lineage();
        }
    }

    /// They have been shown this run.
    pub(super) fn trace_run(&mut self, run: &Run) {
        if let Some(reign) = Reign::of(run).filter(|it| it.begins.position == self.disk.summary.applied) {
            self.trace(reign.begins.position - 1);
            self.disk.lineage.begin(self.disk.summary.log, reign);
            self.has_new_lineage();
        }
    }

    fn has_new_lineage(&mut self) {
        self.disk.keep_lineage();
        self.others.values_mut().for_each(|other| other.knows_lineage = false);
    }

    /// Before any frame, and when another reign has begun. Where two histories part, one of them begins a reign: so the copies of the
    /// other one find out, however far they come later.
    pub(super) fn tell_lineage(&mut self) {
        for (node, other) in self.others.iter_mut().filter(|(_, it)| it.is_up && !it.knows_lineage) {
            other.knows_lineage = true;
            if !self.disk.lineage.reigns.is_empty() && !planted!(LineageUntold) {
                let message = Message::Lineage(self.disk.lineage.clone()).bytes().into();
                self.told.push_back(Told::Send { to: *node, link: other.link, message });
            }
        }
    }

    /// How many vote on its side of a fork, and whether it hears a leader.
    pub(super) fn side(&self) -> (u8, bool) {
        let Phase::Keeping(replica, _) = &self.phase else { return (0, false) };
        (replica.members().voters().count() as u8, replica.hears_leader())
    }

    /// See [`Status::is_outnumbered`](crate::replica::Status::is_outnumbered).
    pub(super) fn is_outnumbered(&self, replica: &Replica) -> bool {
        let own = replica.members().voters().count();
        let outnumbers = |it: &Other| match it.stand {
            Some(Stand::Diverged(log, voters, is_led)) if log == replica.log => {
                // A greater side stays so through its elections. One that has had no leader counts only against a lone voter, which
                // needs no second fault to go on from an old disk.
                let is_greater = usize::from(voters) > own && (it.was_led || own == 1);
                is_greater || is_led && usize::from(voters) >= own
            }
            _ => false,
        };
        self.others.values().any(outnumbers) && !planted!(StrayServes)
    }

    /// Whether it has found one more stranger. A copy that has not come as far as the fork goes by its leader: else it would fetch
    /// records and snapshots from the other side.
    pub(super) fn compare_lineages(&mut self, now: Instant) -> bool {
        self.tell_lineage();
        let Phase::Keeping(replica, _) = &mut self.phase else { return false };
        let leader = replica.leader().and_then(|node| self.others.get(&node)).filter(|it| it.is_up);
        let leader = leader.map(|it| &it.lineage).filter(|it| !it.contradicts(&self.disk.lineage));
        let differs =
            |theirs| leader.into_iter().chain([&self.disk.lineage]).any(|it| it.contradicts(theirs));
        let found = self.others.iter().find(|(_, it)| !it.has_diverged && differs(&it.lineage));
        let Some((&node, other)) = found else { return false };
        if self.disk.lineage.dispute(&other.lineage) {
            // No other commit may follow. And the stranger has to find the same position.
            replica.is_changed = true;
            self.has_new_lineage();
            self.tell_lineage();
        }
        self.others.entry(node).and_modify(|other| other.has_diverged = true);
        self.part(now, node);
        true
    }
}
