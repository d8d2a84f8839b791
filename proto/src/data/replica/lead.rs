//! What a leader does: it sends what others lack, counts who has it, changes the members and hands the lead over.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::kept::{MAX_LISTED, Member, Members, Place, Policy};
use super::quorum::{is_majority, of_majority};
use super::read::Reads;
use super::{MAX_MEMBERS, MAX_VOTERS, Out, Pace, Refused, Replica, Say, wire};
use crate::identity::EntityId;
use crate::log::Run;
use crate::time::{Duration, Instant};

/// Most nodes that it sends to: members, and those that do not know yet that they are none any more.
const MAX_FOLLOWERS: usize = 4 * MAX_MEMBERS;
/// After so many [rounds](Rounds) that were no shorter than the one before, a node is as close as it gets. One may be for a restart.
const SETBACKS: u8 = 3;
/// So long a successor has at least to write its vote, which ends this term whenever it is done. Its disk may be slower than the leader's.
const STANDING: Duration = Duration::from_secs(3);

/// What only a leader knows. It ends with the lead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Lead {
    /// Position of the first record of its term.
    pub begins: u64,
    pub progress: BTreeMap<EntityId, Progress>,
    pub moving: Option<Moving>,
    pub reads: Reads,
    /// The copy without which it has last [tried](Replica::untried) the other voters, for as long as that is gone.
    pub tried: Option<u64>,
    /// Its own copy may not know all folds, and so is none on which the next voters could [rely](Lead::relies_on).
    pub is_blank: bool,
}

impl Lead {
    /// Up to where a node has the leader's records on disk, if it has answered.
    pub fn matched(&self, node: &EntityId) -> Option<u64> {
        self.progress.get(node).filter(|progress| progress.replica != 0).map(|progress| progress.matched)
    }

    /// The same, or up to where it has said that its records are the leader's, if that is further: no majority is
    /// counted by that.
    pub fn has(&self, node: &EntityId) -> Option<u64> {
        self.matched(node).max(self.progress.get(node).and_then(|progress| progress.common))
    }

    /// Whether it still waits for the records that it wanted read for a node.
    pub fn awaits_read(&self, node: &EntityId, from: u64) -> bool {
        self.progress.get(node).is_some_and(|progress| progress.flow == Flow::Read && progress.next == from)
    }

    /// Whether a node would take the next record: else it does not count, though it may lack none. One that had caught up has to again, as
    /// a step may have waited for long since. The answer is whether that is news.
    pub fn relies_on(&mut self, node: &EntityId, takes_records: bool) -> bool {
        let is_news = |it: &&mut Progress| it.takes_records != takes_records && !planted!(CaughtUpOnce);
        let Some(progress) = self.progress.get_mut(node).filter(is_news) else { return false };
        progress.takes_records = takes_records;
        if !takes_records && progress.rounds.present.is_none() {
            progress.rounds = Rounds::default();
        }
        true
    }

    /// A node says that the term is over. Whether a successor has had LEAD, and so may be the cause: that still writes its
    /// vote, and the others would elect somebody else if they heard now that nobody leads.
    pub fn stays_for_successor(&mut self) -> bool {
        let moving = self.moving.as_mut().filter(|it| it.stage != Stage::CatchesUp);
        moving.filter(|_| !planted!(OverEarly)).map(|it| it.has_ended_term = true).is_some()
    }

    /// Whether a successor has answered LEAD.
    pub fn is_succeeded(&self) -> bool {
        self.moving.as_ref().is_some_and(|it| it.stage == Stage::Stands)
    }

    /// Waits for nothing from a node whose next record is at or before the base: it is due a BASE. Whether that is so.
    pub fn stop_waiting(&mut self, node: &EntityId, base: u64) -> bool {
        let Some(progress) = self.progress.get_mut(node).filter(|progress| progress.next <= base) else {
            return false;
        };
        progress.flow = Flow::Ask;
        true
    }
}

/// The lead goes to another node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Moving {
    pub to: EntityId,
    /// If it does not lead by then, this one goes on.
    pub until: Instant,
    /// Unless it has said that this term is over.
    pub has_ended_term: bool,
    stage: Stage,
}

/// How far a successor is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    CatchesUp,
    /// LEAD has left,
    Told,
    /// and it has been heard since.
    Stands,
}

/// How far a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    /// The copy that it spoke for last; 0: it said nothing yet.
    replica: u64,
    /// Up to here that copy is on its disk, and equal to the leader's.
    matched: u64,
    /// Where its records part from the leader's, until it acknowledges some.
    common: Option<u64>,
    /// Position of the next record that is sent.
    next: u64,
    /// What it was told to be committed.
    told: u64,
    pub flow: Flow,
    /// See [`Lead::relies_on`].
    takes_records: bool,
    rounds: Rounds,
}

/// How a node catches up while the voters change, as in section 4.2.1 of Ongaro's thesis. A round ends when it has the newest list,
/// and what was committed when that round began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Rounds {
    /// The position of the list for which they count.
    first: u64,
    /// Where the present one ends, and when it began; `None`: it has caught up.
    present: Option<(u64, Instant)>,
    /// How long the last one took, and how many were no shorter than the one before them.
    took: Option<Duration>,
    setbacks: u8,
}

impl Rounds {
    /// The node has the records up to `matched`. Those that are not committed do not count, as every voter may lack them; but the first round
    /// goes to the `end` of the log. The next step stands behind that, and a disk that is full or hangs never gets there.
    fn go_on(&mut self, now: Instant, pace: &Pace, first: u64, matched: u64, (committed, end): (u64, u64)) {
        let last = committed.max(first);
        if self.first != first {
            *self = Self { first, present: Some((end, now)), ..Self::default() };
        }
        let Some((_, since)) = self.present.filter(|(end, _)| matched >= *end) else { return };
        let took = now.since(since);
        let setbacks = self.setbacks.saturating_add(self.took.is_some_and(|before| took >= before).into());
        // One that is further away than the voters, or has a slower disk, lags for as long as records come.
        let is_steady = setbacks >= SETBACKS && took <= pace.limits.most();
        *self = if matched >= last || took <= pace.patience() || is_steady || planted!(VoteEarly) {
            Self { first, ..Self::default() }
        } else {
            Self { first, present: Some((last, now)), took: Some(took), setbacks }
        };
    }

    const fn are_over(self, first: u64) -> bool {
        self.first == first && self.present.is_none()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Flow {
    /// It is to be asked whether it has the record before the next one,
    Ask,
    /// and was.
    Wait,
    /// More can be sent,
    Free,
    /// and is read from the log.
    Read,
    /// The disk does not have what it needs.
    Stuck,
}

impl Replica {
    /// Appends records, and answers the position of the last one. They are safe once it is committed ([`Out::Committed`]), and were not
    /// appended if a [`Write`](super::Write) replaces them before.
    pub fn append(&mut self, now: Instant, runs: Vec<Run>, out: &mut Vec<Out>) -> Result<u64, Refused> {
        self.can_lead()?;
        if runs.is_empty() || runs.iter().any(|run| run.is_empty() || wire::is_own(run) || run.is_hole()) {
            return Err(Refused::Run);
        }
        self.push(now, self.last().position, self.kept.term, runs, out);
        let last = self.last().position;
        self.settle(now, out);
        Ok(last)
    }

    /// From now on these nodes are to keep the log, and vote if it says so. The first ones lead if they can. The leader takes the steps
    /// one by one; [`Replica::members`] shows how far it is.
    pub fn set_members(
        &mut self,
        now: Instant,
        aim: Vec<(EntityId, bool)>,
        out: &mut Vec<Out>,
    ) -> Result<(), Refused> {
        self.set_aim(now, aim, self.members().policy, out)
    }

    /// The `new` member is to have the vote of the `old` one, and its place in the aim, though nobody has asked for it. If the members cannot change
    /// now, nothing happens.
    pub(super) fn exchange(&mut self, now: Instant, (old, new): (EntityId, EntityId), out: &mut Vec<Out>) {
        let Members { mut aim, policy, .. } = self.members().clone();
        for (node, _) in aim.iter_mut().filter(|(node, _)| [old, new].contains(node)) {
            *node = if *node == old { new } else { old };
        }
        _ = self.set_aim(now, aim, Policy { chosen: Some(new), ..policy }, out);
    }

    /// As [`Self::set_members`], with another policy. Only a voter stays preferred.
    pub(super) fn set_aim(
        &mut self,
        now: Instant,
        aim: Vec<(EntityId, bool)>,
        mut policy: Policy,
        out: &mut Vec<Out>,
    ) -> Result<(), Refused> {
        self.can_lead()?;
        policy.preferred.take_if(|node| !aim.contains(&(*node, true)));
        if !Members::is_possible(&aim) {
            return Err(Refused::Members);
        }
        if !self.may_change() {
            return Err(Refused::Changing);
        }
        let list = self.members().list.clone();
        self.change(now, Members { list, aim, policy }, out);
        self.settle(now, out);
        Ok(())
    }

    /// Hands the lead over: nothing is appended until that node has everything and stands for election, or an election would be over.
    pub fn hand_over(&mut self, now: Instant, to: EntityId, out: &mut Vec<Out>) -> Result<(), Refused> {
        self.hand_over_again(now, to, 0, out)
    }

    /// The same after so many attempts in vain, each of which doubles the time.
    pub(super) fn hand_over_again(
        &mut self,
        now: Instant,
        to: EntityId,
        tries: u32,
        out: &mut Vec<Out>,
    ) -> Result<(), Refused> {
        self.can_lead()?;
        let votes = self.members().voters().any(|voter| voter.node == to && !self.is_gone(voter));
        if to == self.me || !self.hears(&to) || !votes {
            return Err(Refused::NotAble);
        }
        self.lead.moving = Some(Moving {
            to,
            until: now + self.pace.hand_over(tries),
            has_ended_term: false,
            stage: Stage::CatchesUp,
        });
        self.settle(now, out);
        Ok(())
    }

    pub(super) fn can_lead(&self) -> Result<(), Refused> {
        match self.leader {
            _ if self.is_leader() && self.lead.moving.is_some() => Err(Refused::Moving),
            _ if self.is_leader() => Ok(()),
            Some(leader) => Err(Refused::Led(leader)),
            None => Err(Refused::Leaderless),
        }
    }

    pub(super) fn go_on_leading(&mut self, now: Instant, out: &mut Vec<Out>) {
        self.count(out);
        let has_left = !self.members().may_lead(self.kept.replica) && self.committed >= self.kept.newest().0;
        if has_left || !self.hears_majority() || self.is_stranded() {
            return self.resign(out);
        }
        self.count_rounds(now);
        self.lead.tried = self.lead.tried.filter(|copy| {
            self.members().voters().any(|voter| voter.replica == *copy && self.is_gone(voter))
        });
        if self.may_change()
            && let Some(mut members) = self.next_members()
        {
            if let Some(copy) = self.untried() {
                (members, self.lead.tried) = (self.members().clone(), Some(copy));
            }
            self.change(now, members, out);
            self.count(out);
        }
        let (listed, members) = self.kept.newest();
        let listed = *listed;
        let nodes = members.list.iter().map(|member| member.node);
        let wanted: BTreeSet<EntityId> = nodes.chain(members.aim.iter().map(|(node, _)| *node)).collect();
        for node in wanted.iter().filter(|node| **node != self.me).copied().collect::<Vec<_>>() {
            self.progress_of(node);
        }
        // Who is no member any more hears that, or it would go on asking for votes.
        let knows = |progress: &Progress| progress.matched >= listed && progress.told >= listed;
        // Those who never come back must not take the place of new ones.
        let has_room = self.lead.progress.len() < MAX_FOLLOWERS;
        self.lead.progress.retain(|node, progress| {
            wanted.contains(node) || !knows(progress) && (has_room || self.peers.contains_key(node))
        });
        for node in self.lead.progress.keys().copied().collect::<Vec<_>>() {
            self.feed(node, out);
        }
        self.serve_reads(out);
        self.let_go(now, out);
    }

    /// Whether the node of this member has another copy now: then that one is gone, unless the node only has the wrong folder.
    pub(super) fn is_gone(&self, member: &Member) -> bool {
        let now = self.lead.progress.get(&member.node);
        member.node != self.me && now.is_some_and(|now| ![0, member.replica].contains(&now.replica))
    }

    /// The copy that is to go next, if the others have yet to show that they can do without it: by committing the same list once more. Of an odd
    /// number of voters the next list needs as many, and until that is committed the old copy could not help them if it came back.
    fn untried(&self) -> Option<u64> {
        let members = self.members();
        let gone = members.list.iter().find(|member| self.is_gone(member))?;
        let is_needed = gone.votes && members.voters().count() % 2 == 1 && !planted!(GoneAtOnce);
        Some(gone.replica).filter(|copy| is_needed && self.lead.tried != Some(*copy))
    }

    /// Whether those that it hears are a majority only with copies that are gone, and it cannot take these out before it has committed
    /// more. Another node may hear enough of the others.
    fn is_stranded(&self) -> bool {
        let voters = || self.members().voters();
        let counts =
            |voter: &&Member| voter.node == self.me || self.hears(&voter.node) && !self.is_gone(voter);
        self.committed < self.listed() && !is_majority(voters().filter(counts).count(), voters().count())
    }

    // --- records

    pub(super) fn progress_of(&mut self, node: EntityId) -> Option<&mut Progress> {
        let next = self.last().position + 1;
        let progress = &mut self.lead.progress;
        if progress.len() >= MAX_FOLLOWERS && !progress.contains_key(&node) {
            return None;
        }
        let new = Progress {
            replica: 0,
            matched: 0,
            common: None,
            next,
            told: 0,
            flow: Flow::Ask,
            takes_records: true,
            rounds: Rounds::default(),
        };
        Some(progress.entry(node).or_insert(new))
    }

    /// Sends a node what it lacks, as far as that can be done now.
    fn feed(&mut self, node: EntityId, out: &mut Vec<Out>) {
        let Some(mut progress) = self.lead.progress.get(&node).copied() else { return };
        if !self.peers.contains_key(&node) || !matches!(progress.flow, Flow::Ask | Flow::Free) {
            return;
        }
        let (base, term) = (self.kept.outline.base, self.kept.term);
        if progress.next <= base.position {
            let (listed, members) = self.kept.settled.clone();
            self.say(node, Say::Base { at: base, visible: base.position, listed, members }, out);
            (progress.next, progress.flow) = (base.position + 1, Flow::Wait);
        } else if progress.flow == Flow::Free && progress.next <= self.last().position {
            let (from, through) = (progress.next, self.kept.outline.end_at(progress.next));
            out.push(Out::Read { to: node, term, from, through });
            progress.flow = Flow::Read;
        } else if progress.flow == Flow::Ask || progress.told < self.committed {
            let Some(before) = self.kept.outline.at(progress.next - 1) else { return };
            self.send(node, before, 0, Vec::new(), out);
            progress.told = self.committed;
            if progress.flow == Flow::Ask {
                progress.flow = Flow::Wait;
            }
        }
        self.lead.progress.insert(node, progress);
    }

    pub(super) fn have_read(
        &mut self,
        to: EntityId,
        term: u64,
        from: u64,
        runs: Vec<Run>,
        out: &mut Vec<Out>,
    ) {
        let is_now = self.is_leader() && term == self.kept.term;
        let Some(mut progress) = self.lead.progress.get(&to).copied().filter(|_| is_now) else { return };
        if !self.lead.awaits_read(&to, from) {
            return;
        }
        let count: u64 = runs.iter().map(|run| u64::from(run.len())).sum();
        let places = (self.kept.outline.at(from - 1), self.kept.outline.at(from));
        progress.flow = Flow::Free;
        if let (Some(before), Some(first)) = places {
            if (1..=self.kept.outline.end_at(from) + 1 - from).contains(&count) {
                self.send(to, before, first.term, runs, out);
                (progress.next, progress.told) = (from + count, self.committed);
            } else {
                progress.flow = Flow::Stuck;
            }
        }
        self.lead.progress.insert(to, progress);
    }

    fn send(&self, to: EntityId, before: Place, term: u64, runs: Vec<Run>, out: &mut Vec<Out>) {
        self.say(to, Say::Batch { before, committed: self.committed, term, runs }, out);
    }

    /// The copy that a node speaks for. What another one of it had does not count any more.
    pub(super) fn copy_of(&mut self, node: EntityId, replica: u64) -> Option<&mut Progress> {
        let next = self.last().position + 1;
        let progress = self.lead.progress.get_mut(&node)?;
        if progress.replica != replica {
            // It may have far more than the other one, and would take all of that again without a word.
            if progress.replica != 0 && !planted!(SentAgain) {
                (progress.next, progress.flow) = (next, Flow::Ask);
            }
            (progress.replica, progress.matched, progress.common) = (replica, 0, None);
            progress.rounds = Rounds::default();
        }
        Some(progress)
    }

    pub(super) fn acknowledged(&mut self, from: EntityId, replica: u64, durable: u64) {
        let last = self.last().position;
        let Some(progress) = self.copy_of(from, replica).filter(|_| durable <= last) else { return };
        (progress.matched, progress.common) = (progress.matched.max(durable), None);
        // What is being read for it, or could not be, it has already.
        let is_further = progress.matched >= progress.next && progress.flow != Flow::Ask;
        progress.next = progress.next.max(progress.matched + 1);
        if progress.flow == Flow::Wait || is_further {
            progress.flow = Flow::Free;
        }
    }

    pub(super) fn forked(&mut self, from: EntityId, replica: u64, ends: &[Place]) {
        let common = self.kept.outline.common(ends).map(|place| place.position);
        // It has dropped records, and got them elsewhere. Without a batch it would not say ACK, and so submit nothing.
        let flow = if common == Some(self.last().position) { Flow::Ask } else { Flow::Free };
        if let Some(progress) = self.copy_of(from, replica) {
            // Without a common place it begins with the base.
            (progress.next, progress.flow) = (common.map_or(0, |position| position + 1), flow);
            progress.common = common;
        }
    }

    /// The greatest number that a majority has reached, of one for each voter.
    pub(super) fn of_majority(&self, numbers: impl Iterator<Item = u64>) -> u64 {
        of_majority(numbers, self.members().voters().count()).unwrap_or(0)
    }

    /// Commits what a majority of the voters has on disk.
    fn count(&mut self, out: &mut Vec<Out>) {
        let durable = |member: &Member| {
            if member.replica == self.kept.replica {
                return self.durable;
            }
            let progress = self.lead.progress.get(&member.node);
            progress
                .filter(|progress| progress.replica == member.replica)
                .map_or(0, |progress| progress.matched)
        };
        let counted = self.members().list.iter().filter(|member| member.votes || planted!(LearnerCounted));
        let position = self.of_majority(counted.map(durable));
        // A record of an earlier term may still be replaced, on however many disks it is: until one of this term stands behind it.
        let is_own = self.kept.outline.at(position).is_some_and(|place| place.term == self.kept.term);
        if is_own || planted!(OldTermCounted) {
            self.commit(position, out);
        }
    }

    // --- members

    /// Whether the members can change: one step is over before the next one begins, also if another leader began it.
    pub(super) fn may_change(&self) -> bool {
        let begins = if planted!(ChangesAtOnce) { 0 } else { self.lead.begins };
        self.lead.moving.is_none() && self.committed >= begins.max(self.kept.newest().0)
    }

    fn change(&mut self, now: Instant, mut members: Members, out: &mut Vec<Out>) {
        members.policy.was_founded = self.members().is_founded();
        // Who is preferred is asked for, and so is waited for.
        members.policy.chosen = members.policy.chosen.filter(|node| {
            members.aim.contains(&(*node, true))
                && members.voters().all(|voter| voter.node != *node)
                && members.policy.preferred != Some(*node)
        });
        let position = self.last().position;
        let at = Place { term: self.kept.term, position: position + 1 };
        let run = wire::own_run(self.log, at, Some(&members));
        self.push(now, position, self.kept.term, [run].into(), out);
    }

    /// The position of the newest list, or of the first record of this term if that is behind it.
    pub(super) fn listed(&self) -> u64 {
        self.lead.begins.max(self.kept.newest().0)
    }

    fn count_rounds(&mut self, now: Instant) {
        // The last step can take long, and who had caught up meanwhile may not keep up by its end.
        if !self.may_change() {
            return;
        }
        let (members, listed, ends) = (self.members(), self.listed(), (self.committed, self.last().position));
        if !members.has_all_voters() || members.voters().any(|it| !members.aim.contains(&(it.node, true))) {
            for (node, it) in &mut self.lead.progress {
                if self.peers.get(node) != Some(&true) {
                    it.rounds = Rounds::default();
                } else if it.takes_records {
                    it.rounds.go_on(now, &self.pace, listed, it.matched, ends);
                }
            }
        }
    }

    /// The next step towards the aim. None changes more than one voter, so any two majorities have a node in common.
    fn next_members(&self) -> Option<Members> {
        let Members { list, aim, policy } = self.members();
        let progress =
            |node: &EntityId| self.lead.progress.get(node).filter(|progress| progress.replica != 0);
        let wanted = |node: &EntityId| aim.iter().find(|(other, _)| other == node).map(|(_, votes)| *votes);
        let mut next = list.clone();
        // Whoever comes learns first. Records may wait for a voter, so it becomes one only when it has caught up.
        let has_caught_up = |node: &EntityId| {
            progress(node).is_some_and(|now| now.takes_records && now.rounds.are_over(self.listed()))
        };
        // Others commit without the leader's disk, which may hang.
        let has_list = self.durable >= self.listed() || planted!(OwnDiskTrusted);
        let is_there = |node: &EntityId| {
            if *node == self.me {
                has_list && !self.lead.is_blank
            } else {
                self.hears(node) && has_caught_up(node)
            }
        };
        let is_missing = |node: &EntityId| !list.iter().any(|member| member.node == *node);
        let mut missing = aim.iter().filter(|(node, _)| is_missing(node) && list.len() < MAX_LISTED);
        let new = missing.find_map(|(node, _)| Some((*node, progress(node)?.replica)));
        let is_complete = self.members().has_all_voters();
        // Else those of all aims that were never reached would pile up.
        let are_too_many = self.members().voters().count() > MAX_VOTERS;
        let is_ready = |member: &Member| {
            !member.votes
                && !are_too_many
                && (wanted(&member.node) == Some(true) || member.is_heir && !is_complete)
                && is_there(&member.node)
        };
        // Others go when all that are to vote do, or to make room for those.
        let is_surplus = |member: &Member| match wanted(&member.node) {
            None | Some(false) if member.votes && are_too_many => true,
            None => is_complete || !member.votes && list.len() > MAX_MEMBERS,
            Some(votes) => is_complete && (member.votes || member.is_heir) && !votes,
        };
        // Without a majority of the voters that are left nothing could be committed any more, not even another aim. Who has died a moment
        // ago is still heard, but lacks the newest list.
        let may_go = |member: &Member| {
            if planted!(DeadStays) && !is_there(&member.node) {
                return false;
            }
            let rest = list.iter().filter(|other| other.votes && other.node != member.node);
            !member.votes
                || is_majority(rest.clone().filter(|other| is_there(&other.node)).count(), rest.count())
                || planted!(TooFewStay)
        };
        if let Some(index) = list.iter().position(|member| self.is_gone(member)) {
            let Member { node, votes, is_heir, .. } = next.remove(index);
            // Its vote is still needed, and the aim does not say so.
            if (votes || is_heir) && !is_complete && wanted(&node) != Some(true) && !planted!(NoHeir) {
                next.push(Member { node, replica: progress(&node)?.replica, votes: false, is_heir: true });
            }
        } else if let Some((node, replica)) = new {
            next.push(Member::new(node, replica, false));
        } else if let Some(index) = list.iter().position(is_ready) {
            let member = next.get_mut(index)?;
            (member.votes, member.is_heir) = (true, false);
        } else {
            let surplus = list.iter().enumerate().filter(|(_, member)| is_surplus(member) && may_go(member));
            // The rest may have to do for long, so those go first that are of least use.
            let worth = |it: &Member| {
                (!is_complete).then(|| (it.node == self.me, self.hears(&it.node), is_there(&it.node)))
            };
            let (index, _) = surplus.min_by_key(|(_, member)| worth(member))?;
            if wanted(&list.get(index)?.node).is_some() {
                let member = next.get_mut(index)?;
                (member.votes, member.is_heir) = (false, false);
            } else {
                next.remove(index);
            }
        }
        Some(Members { list: next, aim: aim.clone(), policy: *policy })
    }

    // --- the lead

    /// Tells the node that is to lead that it can.
    fn let_go(&mut self, now: Instant, out: &mut Vec<Out>) {
        let last = self.last().position;
        let Some(moving) = self.lead.moving.as_mut().filter(|it| it.stage == Stage::CatchesUp) else {
            return;
        };
        let has_all = self.lead.progress.get(&moving.to).is_some_and(|progress| progress.matched == last);
        if has_all {
            // It stands as soon as it hears that, so the time must not end before its answer can be here.
            (moving.stage, moving.until) = (Stage::Told, moving.until.max(now + self.pace.patience()));
            let to = moving.to;
            self.say(to, Say::Lead { is_asked: false }, out);
        }
    }

    /// An ACK comes. If it answers LEAD, any further record would only make the successor lose.
    pub(super) fn await_successor(&mut self, now: Instant, from: EntityId) {
        let moving = self.lead.moving.as_mut().filter(|_| !planted!(SuccessorOvertaken));
        if let Some(moving) = moving.filter(|it| it.to == from && it.stage == Stage::Told) {
            let until = now + self.pace.patience().max(STANDING);
            (moving.stage, moving.until) = (Stage::Stands, moving.until.max(until));
        }
    }
}
