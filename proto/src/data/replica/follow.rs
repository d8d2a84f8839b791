//! What every replica does: it answers frames, follows a leader, votes, and stands for election.

use alloc::vec::Vec;

use super::kept::{Members, Outline, Place};
use super::lead::{Flow, Lead};
use super::quorum::is_majority;
use super::{Frame, Hole, Out, Replica, Role, Say, Write, wire};
use crate::identity::EntityId;
use crate::log::Run;
use crate::time::Instant;

/// Who has asked the voters so often asks all others, too.
const IN_VAIN: u32 = 2;

impl Replica {
    pub(super) fn frame(&mut self, now: Instant, from: EntityId, frame: Frame, out: &mut Vec<Out>) {
        let Frame { log, replica, term, say } = frame;
        if log != self.log {
            return;
        }
        if term < self.kept.term {
            // Who leads or stands in a term that is over has to hear that; it would never win against who has a later one.
            // A leader has told its followers, who would take this for the end of its own lead.
            let leads =
                matches!(say, Say::Batch { .. } | Say::Base { .. } | Say::Check { .. } | Say::Lead { .. });
            if (leads || matches!(say, Say::Vote { .. })) && !self.lead.progress.contains_key(&from) {
                self.say(from, Say::Over, out);
            }
            return;
        }
        if term == self.kept.term + 1 && say == Say::Over && self.lead.stays_for_successor() {
            return;
        }
        if term > self.kept.term {
            // Its leader has met a candidate, as its own successor is. That one's call for votes may take longer to come here.
            if say == Say::Over && self.leader == Some(from) && !planted!(CandidateUnheard) {
                self.wait_for_candidate();
            } else if say == Say::Over {
                self.end_without_candidate(out);
            }
            self.adopt(term, out);
        }
        match say {
            Say::Vote { is_asking, last } => self.asked(now, (from, replica), is_asking, last, out),
            Say::Grant { is_asking } => self.granted(now, (from, replica), is_asking, out),
            Say::Over => {
                if self.leader == Some(from) {
                    self.leader = None;
                }
            }
            Say::Lead { .. } => {
                if !self.is_leader() && self.is_voter(self.kept.replica) && !self.is_unfit {
                    // Its last ACK once more: the leader hears nothing else before the vote is written.
                    if self.acked > 0 {
                        self.say(from, Say::Ack { durable: self.acked }, out);
                    }
                    self.wait_for_candidate();
                    self.stand(out);
                }
            }
            // Of one term nobody else leads.
            Say::Batch { .. } | Say::Base { .. } | Say::Check { .. } if self.is_leader() => {}
            Say::Check { round } => self.say(from, Say::Echo { round }, out),
            Say::Echo { round } => self.lead.reads.echo(from, replica, round),
            Say::Index { number, position } => self.answered(number, position),
            Say::Batch { before, committed, term, runs } => {
                self.follow(Some(from));
                if term == self.kept.term && self.has(before) {
                    self.kept.leader = replica;
                }
                self.batch(now, before, committed, term, runs, out);
            }
            Say::Base { at, visible, listed, members } => {
                self.follow(Some(from));
                if at.term == self.kept.term {
                    self.kept.leader = replica;
                }
                self.begin_anew(now, at, visible.min(at.position), (listed, members), out);
            }
            // It believes that this node leads.
            Say::Ack { .. } | Say::Fork { .. } | Say::Read { .. } if !self.is_leader() => {
                self.say(from, Say::Over, out)
            }
            Say::Read { number } => self.lead.reads.take(from, number),
            Say::Ack { durable } => {
                self.await_successor(now, from);
                self.acknowledged(from, replica, durable);
            }
            Say::Fork { ends } => self.forked(from, replica, &ends),
        }
    }

    /// If it leads, it says OVER before it goes on to a later term in which it knows no candidate. Else its followers would wait for one.
    pub(super) fn end_without_candidate(&self, out: &mut Vec<Out>) {
        self.lead.progress.keys().for_each(|follower| self.say(*follower, Say::Over, out));
    }

    /// A later term began.
    pub(super) fn adopt(&mut self, term: u64, out: &mut Vec<Out>) {
        // Its leader may lead on, and wait for an answer that will not come now. Who can stand tells it by asking for votes.
        let is_mute =
            !(self.is_leader() || self.may_stand() && self.hears_majority() || planted!(TermUntold));
        let leader = self.leader.filter(|_| is_mute);
        (self.kept.term, self.kept.vote, self.kept.leader, self.is_changed) = (term, 0, 0, true);
        (self.acked, self.owes_ack, self.owes_grant, self.votes) = (0, false, None, None);
        self.matched = if planted!(MatchedStays) { self.matched } else { 0 };
        if self.is_leader() {
            self.stop(out);
        }
        leader.into_iter().for_each(|leader| self.say(leader, Say::Over, out));
        self.follow(None);
        self.read_again();
    }

    pub(super) fn follow(&mut self, leader: Option<EntityId>) {
        (self.role, self.leader, self.early) = (Role::Follower, leader, None);
        self.grants.clear();
        self.votes.take_if(|_| leader.is_some() || planted!(VotesDropped));
    }

    /// Gives up the lead. An OVER that it has put off for a successor counts now: records that were committed in that term may follow it.
    pub(super) fn resign(&mut self, out: &mut Vec<Out>) {
        let has_ended_term = self.lead.moving.as_ref().is_some_and(|it| it.has_ended_term);
        self.stop(out);
        if has_ended_term {
            self.adopt(self.kept.term + 1, out);
        }
    }

    /// Leads no more, and says so: nobody would notice, as this node is heard. One that has lost its place gets no records, and still
    /// takes it for the leader.
    fn stop(&mut self, out: &mut Vec<Out>) {
        self.follow(None);
        (self.tries, self.lead) = (self.tries.max(1), Lead::default());
        self.peers.keys().for_each(|node| self.say(*node, Say::Over, out));
    }

    // --- records

    fn batch(
        &mut self,
        now: Instant,
        before: Place,
        committed: u64,
        term: u64,
        runs: Vec<Run>,
        out: &mut Vec<Out>,
    ) {
        if runs.iter().any(|run| wire::members_in(run).is_err() || Hole::of(run).is_err()) {
            // A newer version wrote it. Whoever voted by another list than the others would break the log.
            return;
        }
        // What is committed is the same everywhere.
        if !self.has(before) && !planted!(PlaceIgnored) {
            if let Some(leader) = self.leader {
                self.say(leader, Say::Fork { ends: self.kept.outline.ends() }, out);
            }
            return;
        }
        let end = before.position + runs.iter().map(|run| u64::from(run.len())).sum::<u64>();
        let has = self.kept.outline.end_of(term).max(self.committed).clamp(before.position, end);
        if end > has {
            let mut skip = has - before.position;
            let mut new = Vec::new();
            for run in runs {
                let len = u64::from(run.len());
                if skip < len {
                    new.push(run.part(skip as u32, u32::MAX, usize::MAX));
                }
                skip = skip.saturating_sub(len);
            }
            if has < self.last().position {
                self.take_back(has);
            }
            self.push(now, has, term, new, out);
        } else {
            self.owes_ack = true;
        }
        self.matched = self.matched.max(end);
        let matched = if planted!(CommitUnmatched) { self.last().position } else { self.matched };
        self.commit(committed.min(matched), out);
    }

    /// Another member has a committed record at this place. That proves nothing of one of another term, also at a leader: it may have been replaced.
    pub(super) fn commit_if_same(&mut self, place: Place, out: &mut Vec<Out>) {
        if self.has(place) || planted!(JamUncompared) {
            self.commit(place.position, out);
        }
    }

    /// Whether its records up to this place of a leader's are the same.
    pub(super) fn has(&self, place: Place) -> bool {
        place.position <= self.committed || self.kept.outline.at(place.position) == Some(place)
    }

    /// Whether the leader that sent this has another record than a committed one, or is the second of its term. Neither happens while voters
    /// keep what they have promised.
    pub(super) fn conflicts(&self, frame: &Frame) -> bool {
        let is_second = frame.term == self.kept.term && ![0, frame.replica].contains(&self.kept.leader);
        let (known, newest) = match &frame.say {
            _ if frame.log != self.log || frame.term < self.kept.term => return false,
            // Its places prove nothing, and those that are trimmed here could not even be compared.
            Say::Base { .. } | Say::Batch { .. } if is_second => return true,
            Say::Base { at, .. } => (*at, None),
            Say::Batch { before, term, runs, .. } => {
                let count: u64 = runs.iter().map(|run| u64::from(run.len())).sum();
                let position = before.position.saturating_add(count).min(self.committed);
                (*before, (position > before.position).then_some(Place { term: *term, position }))
            }
            _ => return false,
        };
        let outline = &self.kept.outline;
        // Of those that are gone it still knows that terms rise.
        let differs = |place: Place| {
            outline.at(place.position).map_or(place.term > outline.base.term, |own| own != place)
        };
        [known].into_iter().chain(newest).filter(|it| it.position <= self.committed).any(differs)
    }

    /// Follows the leader of this term, as after a frame of it, and answers nothing. False: the term is over.
    pub(super) fn heed(&mut self, now: Instant, leader: EntityId, term: u64, out: &mut Vec<Out>) -> bool {
        if term > self.kept.term {
            self.adopt(term, out);
        }
        let is_leader = term == self.kept.term && !self.is_leader();
        if is_leader {
            self.follow(Some(leader));
            self.settle(now, out);
        }
        is_leader
    }

    /// Takes the committed records that follow those that it knows to be. They are all of the term `said`; if that is 0 their sender has
    /// forgotten it, and the first record of each term names it. Nothing is acknowledged, as the leader waits for the answer to its BASE.
    ///
    /// No term counts for more than that of a `base` before which they stand: a copy that was recovered without its marks may have missed the
    /// beginning of one. And the last ones have that term, also if its first record is lost. Nor do terms fall behind a hole that has got a later one than its own.
    pub(super) fn learn(
        &mut self,
        now: Instant,
        said: u64,
        runs: Vec<Run>,
        base: Option<Place>,
        out: &mut Vec<Out>,
    ) {
        let (promised, last) = ((self.matched, self.owes_ack), self.last());
        for runs in runs.chunk_by(|_, next| !wire::is_own(next)) {
            let Some(before) = self.kept.outline.at(self.committed) else { break };
            let named = runs.first().filter(|run| wire::is_own(run)).map(|run| run.incarnation);
            let end = before.position + runs.iter().map(|run| u64::from(run.len())).sum::<u64>();
            let named = base.filter(|base| base.position == end).map(|base| base.term).or(named);
            let term = if said > 0 { said } else { named.unwrap_or(0) }.max(before.term);
            let term = base.map_or(term, |base| term.min(base.term.max(before.term)));
            if (before.term.max(1)..=self.kept.term).contains(&term) {
                self.batch(now, before, end, term, runs.to_vec(), out);
            }
            if self.committed < end {
                break;
            }
        }
        (self.matched, self.owes_ack) = promised;
        if self.last() != last {
            // They were for another log, which may have had other voters.
            self.votes = None;
        }
        self.settle(now, out);
    }

    /// Does without the committed records up to this place, as behind a BASE. But the leader waits for the answer to a later one, so nothing
    /// is acknowledged.
    pub(super) fn leave_out(
        &mut self,
        now: Instant,
        last: Place,
        visible: u64,
        settled: (u64, Members),
        out: &mut Vec<Out>,
    ) {
        let promised = (self.matched, self.owes_ack);
        let before = self.kept.outline.at(self.committed).unwrap_or_default();
        self.begin_anew(now, Place { term: last.term.max(before.term), ..last }, visible, settled, out);
        (self.matched, self.owes_ack) = promised;
        self.settle(now, out);
    }

    pub(super) fn begin_anew(
        &mut self,
        now: Instant,
        at: Place,
        visible: u64,
        settled: (u64, Members),
        out: &mut Vec<Out>,
    ) {
        if self.has(at) {
            self.owes_ack = true;
        } else {
            self.take_back(0);
            (self.kept.outline, self.kept.settled) = (Outline::new(at), settled);
            let after = at.position;
            self.write(now, Write { after, anew: Some(visible), term: 0, runs: Vec::new(), kept: None }, out);
        }
        self.matched = self.matched.max(at.position);
        self.commit(at.position, out);
    }

    // --- elections

    /// Somebody wants a vote, or asks whether it would get it.
    pub(super) fn asked(
        &mut self,
        now: Instant,
        (from, replica): (EntityId, u64),
        is_asking: bool,
        last: Place,
        out: &mut Vec<Out>,
    ) {
        if self.leader == Some(from) {
            self.leader = None;
        }
        if self.is_leader() {
            // It does not know that there is a leader.
            if let Some(progress) = self.progress_of(from) {
                progress.flow = Flow::Ask;
            }
        } else if is_asking && self.hears_leader() && !planted!(LeaderDoubted) {
            // It may miss that in a moment, too. The other one would not ask again for a round.
            let first = self.early.map_or(self.me, |(node, ..)| node);
            if self.turn_of(from) <= self.turn_of(first) {
                self.early = Some((from, replica, last));
            }
        } else if last < self.last() && !(planted!(LongestWins) && last.position >= self.last().position) {
            // It may lack what is committed.
            if is_asking {
                self.hurry(now, from);
            }
        } else if is_asking {
            // Who asks may only have a faster disk than this one, whose vote would end the election that is under way.
            let is_voting = self.owes_grant.is_some() && !planted!(VoteOvertaken);
            if !is_voting {
                self.say(from, Say::Grant { is_asking }, out);
                // Two that ask at once would both stand, and each vote for itself. The later one in the order waits for its next turn.
                if self.role == Role::Asking && self.turn_of(from) < self.turn_of(self.me) {
                    self.follow(None);
                }
            }
        } else if self.kept.vote == 0
            || self.kept.vote == replica
            || self.kept.vote != self.kept.replica && planted!(VotedTwice)
        {
            self.is_changed |= self.kept.vote == 0;
            (self.kept.vote, self.owes_grant) = (replica, Some(from));
            // If another one has won this term already, that may be waiting for an ACK.
            self.follow(self.leader);
            self.wait_for_candidate();
        }
    }

    /// Somebody stands, and has a round to win before this node asks.
    fn wait_for_candidate(&mut self) {
        (self.wake, self.tries) = (None, self.tries.max(1));
    }

    /// A voter that lacks records misses the leader, too, and so would grant now what it may have refused before. Those who can win do not
    /// wait for it, or for voters that are away; but they keep their order, and an election that is under way keeps its time.
    fn hurry(&mut self, now: Instant, behind: EntityId) {
        if self.role == Role::Asking || self.role == Role::Follower && self.tries == 0 {
            let before = self.members().aim.iter().take_while(|(node, _)| *node != self.me);
            let place = before.filter(|(node, votes)| *votes && *node != behind && self.hears(node)).count();
            let turn = now + self.pace.delay(place as u32, 0);
            self.wake = self.wake.map(|wake| wake.min(turn));
        }
    }

    /// Asks whether it would be elected. A node that the others do not miss changes nothing by that.
    pub(super) fn ask(&mut self, now: Instant, out: &mut Vec<Out>) {
        self.follow(None);
        self.role = Role::Asking;
        self.call_for_votes(true, out);
        self.granted(now, (self.me, self.kept.replica), true, out);
    }

    /// Stands for election in a new term.
    fn stand(&mut self, out: &mut Vec<Out>) {
        self.adopt(self.kept.term + 1, out);
        self.kept.vote = self.kept.replica;
        self.role = Role::Candidate { is_told: false };
    }

    pub(super) fn call_for_votes(&self, is_asking: bool, out: &mut Vec<Out>) {
        let is_voter = |node: &&EntityId| self.members().voters().any(|voter| voter.node == **node);
        // It may have been removed, and only a leader that it does not know of can tell it.
        let others = self.peers.keys().filter(|node| is_asking && self.tries > IN_VAIN && !is_voter(node));
        let voters = self.members().voters().map(|voter| voter.node);
        for node in voters.chain(others.copied()).filter(|node| *node != self.me) {
            self.say(node, Say::Vote { is_asking, last: self.last() }, out);
        }
    }

    /// A copy votes for this one, or would.
    pub(super) fn granted(
        &mut self,
        now: Instant,
        (node, replica): (EntityId, u64),
        is_asking: bool,
        out: &mut Vec<Out>,
    ) {
        // A node that lost its files forgot what it promised: it is another copy now.
        let is_voter = if planted!(WipedVotes) {
            self.members().voters().any(|voter| voter.node == node)
        } else {
            self.is_voter(replica)
        };
        let voters = self.members().voters().count();
        let all = if is_asking {
            (self.role == Role::Asking).then_some(&mut self.grants)
        } else {
            self.votes.as_mut()
        };
        let Some(all) = all.filter(|all| is_voter && !all.contains(&replica)) else { return };
        all.push(replica);
        if !is_majority(all.len(), voters) {
            return;
        }
        if is_asking {
            return self.stand(out);
        }
        self.follow(Some(self.me));
        (self.role, self.kept.leader) = (Role::Leader, self.kept.replica);
        // Only with a record of its own term does a leader learn what is committed.
        let begins = self.last().position + 1;
        self.lead = Lead { begins, ..Lead::default() };
        let at = Place { term: self.kept.term, position: begins };
        let first = wire::first_run(self.log, at, self.nonce);
        self.push(now, begins - 1, self.kept.term, [first].into(), out);
    }
}
