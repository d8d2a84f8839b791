//! Linearizable reads without a record, as in section 6.4 of Ongaro's thesis.
//!
//! ```text
//! member ─ READ ──▶ leader ─ CHECK ─▶ voters
//!        ◀─ INDEX ─        ◀─ ECHO ──
//! ```
//!
//! If a majority is still in the leader's term after the question has come, no later leader had been elected before it. So all that was
//! committed by then is committed here. No clock and no disk takes part.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Member, Out, Replica, Say};
use crate::identity::EntityId;
use crate::time::Instant;

/// The newest read of this node, by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Reading {
    number: u64,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// It waits for a leader,
    Wanted,
    /// has been sent to this one,
    Asked(EntityId),
    /// and takes the records up to this position.
    Answered(u64),
}

/// The reads that wait at a leader. Each begins a round; one that a majority has echoed ends all before it, too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Reads {
    round: u64,
    /// Of each node the number of its newest one, and the round that it has begun.
    waiting: BTreeMap<EntityId, (u64, u64)>,
    checks: BTreeMap<EntityId, Check>,
    /// The leader itself waits for a round that it has [begun](Replica::check_lead).
    pub is_wanted: bool,
}

/// How far a voter is. It gets no CHECK before it has answered the last one, so none pile up for one that is slow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Check {
    sent: u64,
    echoed: u64,
    /// The copy that has answered.
    replica: u64,
}

impl Reads {
    /// A node asks.
    pub fn take(&mut self, from: EntityId, number: u64) {
        self.round += 1;
        self.waiting.insert(from, (number, self.round));
    }

    /// A copy answers a CHECK.
    pub fn echo(&mut self, from: EntityId, replica: u64, round: u64) {
        if let Some(check) = self.checks.get_mut(&from).filter(|it| it.sent == round) {
            (check.echoed, check.replica) = (if planted!(EchoReused) { self.round } else { round }, replica);
        }
    }
}

impl Replica {
    /// Finds out how far the log is committed by now; [`Self::read_index`] has the answer as soon as a leader hears a majority. It takes the place
    /// of the read before. This node has never used the `number`, also not before it was opened.
    pub fn read(&mut self, now: Instant, number: u64, out: &mut Vec<Out>) {
        self.reading = Some(Reading { number, stage: Stage::Wanted });
        self.settle(now, out);
    }

    /// A position that is committed, and behind which nothing was when the last [read](Self::read) began. Each new term finds it anew.
    pub const fn read_index(&self) -> Option<u64> {
        match self.reading {
            Some(Reading { stage: Stage::Answered(position), .. }) => Some(position),
            _ => None,
        }
    }

    /// Nobody needs that any more.
    pub const fn end_read(&mut self) {
        self.reading = None;
    }

    /// The term is over. An answer might be of a log that has been recovered since, and never gets that far.
    pub(super) fn read_again(&mut self) {
        self.reading.iter_mut().for_each(|it| it.stage = Stage::Wanted);
    }

    /// Frames to this node and from it may be lost.
    pub(super) fn forget_reads_of(&mut self, node: EntityId) {
        self.lead.reads.waiting.remove(&node);
        self.lead.reads.checks.remove(&node);
        if self.reading.is_some_and(|it| it.stage == Stage::Asked(node)) {
            self.read_again();
        }
    }

    pub(super) fn ask_leader(&mut self, out: &mut Vec<Out>) {
        let (Some(Reading { number, stage: Stage::Wanted }), Some(leader)) = (self.reading, self.leader)
        else {
            return;
        };
        self.reading = Some(Reading { number, stage: Stage::Asked(leader) });
        if leader == self.me {
            self.lead.reads.take(leader, number);
        } else {
            self.say(leader, Say::Read { number }, out);
        }
    }

    pub(super) fn answered(&mut self, number: u64, position: u64) {
        if let Some(reading) = self.reading.as_mut().filter(|it| it.number == number) {
            reading.stage = Stage::Answered(position);
        }
    }

    /// The leader finds out whether it has been replaced by now: it has not, once the round that this returns is [echoed](Self::echoed).
    pub(super) fn check_lead(&mut self, now: Instant, out: &mut Vec<Out>) -> u64 {
        let round = self.lead.reads.round + 1;
        (self.lead.reads.round, self.lead.reads.is_wanted) = (round, true);
        self.settle(now, out);
        round
    }

    /// The newest round that a majority has echoed.
    pub(super) fn echoed(&self) -> u64 {
        let Reads { round, checks, .. } = &self.lead.reads;
        let echoed = |voter: &Member| match checks.get(&voter.node) {
            _ if voter.replica == self.kept.replica || planted!(ReadUnchecked) => *round,
            check => check.filter(|it| it.replica == voter.replica).map_or(0, |it| it.echoed),
        };
        self.of_majority(self.members().voters().map(echoed))
    }

    /// The leader answers what a majority has echoed, and checks for the rest.
    pub(super) fn serve_reads(&mut self, out: &mut Vec<Out>) {
        let is_wanted = self.lead.reads.is_wanted || !self.lead.reads.waiting.is_empty();
        // Before that it does not know how far earlier leaders have committed.
        if !is_wanted || self.committed < self.lead.begins && !planted!(ReadEarly) {
            return;
        }
        let (round, over) = (self.lead.reads.round, self.echoed());
        for (node, (number, begun)) in core::mem::take(&mut self.lead.reads.waiting) {
            if begun > over {
                self.lead.reads.waiting.insert(node, (number, begun));
            } else if node == self.me {
                self.answered(number, self.committed);
            } else {
                self.say(node, Say::Index { number, position: self.committed }, out);
            }
        }
        let voters = self.members().voters().map(|voter| voter.node);
        for node in Vec::from_iter(voters.filter(|node| over < round && self.peers.contains_key(node))) {
            let check = self.lead.reads.checks.entry(node).or_default();
            if check.sent <= check.echoed && check.echoed < round {
                check.sent = round;
                self.say(node, Say::Check { round }, out);
            }
        }
    }
}
