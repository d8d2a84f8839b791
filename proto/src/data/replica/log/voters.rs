//! Which voters a majority can count on, as this node sees them. What it shows, who should lead, whose vote may go and whether the log is jammed
//! all go by that.

use alloc::vec::Vec;

use super::super::quorum::is_majority;
use super::{Other, Phase, Replicated, Told};
use crate::replica::message::Message;
use crate::replica::{Member, Replica};
use crate::time::Instant;

impl Replicated {
    /// Tells those that keep the same log which copy this is. Frames say that, too, but followers send each other none.
    pub(super) fn say_copy(&mut self) {
        let Phase::Keeping(replica, _) = &self.phase else { return };
        for (node, other) in self.others.iter_mut().filter(|(_, other)| other.is_up) {
            if other.told_copy.replace(replica.copy()) != Some(replica.copy()) && !planted!(CopyUntold) {
                let message = Message::Copy(replica.copy()).bytes().into();
                self.told.push_back(Told::Send { to: *node, link: other.link, message });
            }
        }
    }

    /// Whether the node of a member, which may be this one, has another copy. A follower that lags cannot say: its list may be years old.
    pub(super) fn is_lost(&self, replica: &Replica, member: &Member) -> bool {
        let said = || self.others.get(&member.node).filter(|other| other.is_up)?.copy;
        let copy = if member.node == self.me { Some(replica.copy()) } else { said() };
        copy.is_some_and(|copy| copy != member.replica) && (!self.lags(replica) || planted!(OldListTrusted))
    }

    /// Whether it lacks records that a leader which it hears has called committed.
    pub(super) fn lags(&self, replica: &Replica) -> bool {
        let leader = replica.leader().filter(|_| replica.hears_leader()).and_then(|it| self.others.get(&it));
        leader.is_some_and(|leader| self.base.is_some() || replica.matched < leader.committed)
    }

    /// Tells a leader's replica of the copies that are lost. A new copy that is sent a BASE gives it no frame before it has the snapshots, which can take hours.
    pub(super) fn report_lost(&mut self, now: Instant) {
        let Phase::Keeping(replica, _) = &self.phase else { return };
        let is_news = |it: &&Member| replica.is_leader() && self.is_lost(replica, it) && !replica.is_gone(it);
        let lost = replica.members().list.iter().filter(is_news);
        let lost = Vec::from_iter(lost.filter_map(|it| Some((it.node, self.others.get(&it.node)?.copy?))));
        let Phase::Keeping(replica, _) = &mut self.phase else { return };
        for (node, copy) in lost.into_iter().filter(|_| !planted!(LostUnreported)) {
            replica.copy_of(node, copy);
            replica.settle(now, &mut self.out);
        }
    }

    /// The node of another voter, if that *answers*: it is heard, has the copy that votes, and its disk does not hang. Any other is as good as away.
    pub(super) fn answering(&self, replica: &Replica, voter: &Member) -> Option<&Other> {
        let other = self.others.get(&voter.node).filter(|_| replica.hears(&voter.node))?;
        let is_there = !other.standing.hangs && !self.is_lost(replica, voter);
        (is_there || planted!(JamUnseen)).then_some(other)
    }

    /// Whether a voter, which may be this node, would take the next record: it answers, has room, and can be given those before.
    pub(super) fn takes_records(&self, replica: &Replica, voter: &Member) -> bool {
        if voter.node == self.me {
            return !self.is_lost(replica, voter) && !self.trimming.is_full();
        }
        self.answering(replica, voter).is_some_and(|it| !it.room.is_full() && !it.standing.told_starved)
    }

    /// Tells a leader's replica who does, and keeps them for all folds. A change of the voters may have waited for long, and the log may rest meanwhile.
    pub(super) fn report_takers(&mut self, now: Instant) {
        let Phase::Keeping(replica, _) = &self.phase else { return };
        if !replica.is_leader() {
            return;
        }
        let (takers, is_blank) = {
            let keeps_folds = self.keeps_folds(replica);
            let keeps = |node| keeps_folds(node) || planted!(BlankVotes);
            let all = replica.members().list.iter();
            let takers = all.map(|it| (it.node, self.takes_records(replica, it) && keeps(&it.node)));
            (Vec::from_iter(takers), !keeps(&self.me))
        };
        let Phase::Keeping(replica, _) = &mut self.phase else { return };
        let is_news = core::mem::replace(&mut replica.lead.is_blank, is_blank) != is_blank;
        if takers.iter().filter(|(node, takes)| replica.lead.relies_on(node, *takes)).count() > 0 || is_news {
            replica.settle(now, &mut self.out);
        }
    }

    /// Whether so many voters take no records that the rest is no majority.
    pub(super) fn is_blocked(&self, replica: &Replica) -> bool {
        // The leader may hear one that a follower does not.
        let is_known = |it: &&Member| replica.is_leader() || it.node == self.me || replica.hears(&it.node);
        let voters = || replica.members().voters();
        let unable = voters().filter(is_known).filter(|voter| !self.takes_records(replica, voter)).count();
        unable > 0 && !is_majority(voters().count() - unable, voters().count())
    }
}
