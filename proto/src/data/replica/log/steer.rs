//! What a log decides by itself: who votes, and who leads. Nothing here bears on what is committed; it only asks for the changes that
//! anybody may ask for.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;

use super::super::grants::Grants;
use super::super::lag::Commits;
use super::super::quorum::majority;
use super::super::{
    MAX_MEMBERS, Members, Place, Policy, Room, Saved, Site, Stamp, Timeouts, Wish, placement,
};
use super::{Message, Other, Phase, Replica, Replicated, Stand, Status, Told};
use crate::identity::EntityId;
use crate::time::{Duration, Instant};

/// So long a node has to be the better leader before it gets the lead; twice as long after each time that this node gave it away,
const STEADY: Duration = Duration::from_secs(3);
/// up to so many times,
const DOUBLINGS: u32 = 6;
/// until it has not done so for this time.
const CALM: Duration = Duration::from_secs(600);
/// For so long a hand-over that was asked for in vain counts for the next one.
const REMEMBERED: Duration = Duration::from_secs(60);
/// So many wishes wait for a majority at most. Others are said again.
const UNANSWERED: usize = 1_024;
/// A node is nearer if it saves so much, and a quarter of the leader's time.
const GAIN: Duration = Duration::from_millis(5);
/// A leader whose disk is so far behind what the others have committed is worse than they are.
const LAG: Duration = Duration::from_secs(1);

/// What is known of another node, over its present link.
#[derive(Debug, Default)]
pub(super) struct Standing {
    pub site: Site,
    rtt: Option<Duration>,
    /// Its round trip to a majority; `None`: it should not lead, or get a vote.
    distance: Option<Duration>,
    /// It has said that it should not.
    is_unfit: bool,
    /// It has said that its disk hangs, and was told that of this node's.
    pub hangs: bool,
    told_hangs: bool,
    /// It has said that it cannot give this node its next record, and was told the same.
    pub starves: bool,
    pub told_starved: bool,
    /// The wishes that this node has granted, and how many that one has said it has.
    grants: Grants,
    pub heard_grants: u64,
}

/// A node that should lead instead of this one.
#[derive(Clone, Copy, Debug)]
struct Successor {
    node: EntityId,
    /// It gets the lead then, if it has the log up to this position.
    at: Instant,
    position: u64,
}

/// Who has said a wish, and its number.
type Asker = (EntityId, u64);

/// A wish that was carried out in this term. It is granted when a majority has echoed that round, and has the log up to that position.
#[derive(Clone, Copy, Debug)]
struct Taken {
    asker: Asker,
    term: u64,
    round: u64,
    position: u64,
}

/// The last hand-over that somebody asked for, until that node leads.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    node: EntityId,
    asker: Asker,
    /// When it began, and how far the node was then.
    at: Instant,
    matched: Option<u64>,
    /// How many there were before it.
    tries: u32,
    is_over: bool,
    /// The term in which the node stands, once it has answered LEAD.
    term: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Steering {
    pub site: Site,
    timeouts: Timeouts,
    /// See [`Replicated::on_trial`].
    is_on_trial: bool,
    /// Who the mesh says has opened the name, and has no copy.
    blank: BTreeSet<EntityId>,
    /// See [`Replicated::abstain`].
    abstains: bool,
    /// The distance that a leader was told: in which term, over which link.
    told: Option<(u64, u64, Option<Duration>)>,
    /// The term and the list for which no better voters were found.
    pub placed: Option<(u64, u64)>,
    /// In this term it leads because somebody asked for that.
    elected: u64,
    taken: VecDeque<Taken>,
    /// Where its log ended in its last hand-over.
    let_go: Option<Place>,
    /// Its vote waits for the disk;
    is_voting: bool,
    /// and for the one that has left last, the term and until when the winner may be unheard.
    voted: Option<(u64, Instant)>,
    attempt: Option<Attempt>,
    /// The last ones for other nodes.
    earlier: Vec<Attempt>,
    successor: Option<Successor>,
    /// How often it gave the lead away, and when last.
    moves: Option<(u32, Instant)>,
    commits: Commits,
    /// The last leader, how often that was another one, and the time of the last input.
    leader: Option<EntityId>,
    changes: u64,
    now: Option<Instant>,
}

impl Steering {
    pub fn due(&self) -> Option<Instant> {
        self.successor.map(|successor| successor.at)
    }

    /// Adds what it knows.
    pub fn complete(&self, status: &mut Status, replica: &Replica) {
        status.leader_changes = self.changes;
        status.is_hanging = self.now.is_some_and(|now| hangs(now, replica));
        let Some(now) = self.now.filter(|_| replica.is_leader()) else { return };
        for member in &mut status.members {
            member.lag_time = member.lag.map(|lag| self.commits.age(now, status.committed - lag));
        }
    }

    /// Whether somebody has asked for the hand-over to this node that is under way.
    pub fn is_asked(&self, to: EntityId) -> bool {
        self.attempt.is_some_and(|it| it.node == to && !it.is_over)
    }

    /// Somebody wants this node to lead in this term. It then keeps the lead, whoever is nearer or preferred.
    pub fn stays_in(&mut self, term: u64) {
        self.elected = self.elected.max(term);
    }

    fn moves(&self, now: Instant) -> u32 {
        self.moves.filter(|(_, last)| now.since(*last) < CALM).map_or(0, |(moves, _)| moves)
    }
}

/// Whether a write takes longer than a leader would wait for it.
fn hangs(now: Instant, replica: &Replica) -> bool {
    replica.writes.front().is_some_and(|write| write.since + replica.write_limit() <= now)
}

/// How many other voters it needs for a majority.
fn needed(replica: &Replica) -> usize {
    majority(replica.members().voters().count()) - usize::from(replica.is_voter(replica.copy()))
}

impl Replicated {
    /// With what it tells others of itself, and limits for its time-outs.
    #[must_use]
    pub fn at(mut self, site: Site, timeouts: Timeouts) -> Self {
        (self.steering.site, self.steering.timeouts) = (site, timeouts);
        self
    }

    /// While it is on trial, it gets no vote for being in a better place, nor that of a member which steps aside: whoever has opened it may close it again at once. It may found the log, and
    /// be named for a vote.
    #[must_use]
    pub fn on_trial(mut self, is_on_trial: bool) -> Self {
        self.steering.is_on_trial = is_on_trial;
        self
    }

    /// It stays.
    pub fn end_trial(&mut self, now: Instant) {
        self.steering.is_on_trial = false;
        self.settle(now);
    }

    /// Of the nodes that are [shown](Self::handle_shown) next, these say that they have no copy.
    pub fn handle_blank(&mut self, nodes: BTreeSet<EntityId>) {
        self.steering.blank = nodes;
    }

    /// As [`Opening::Recover`](super::Opening::Recover), of a copy that is open and has this [number](Status::log). Nothing happens while it
    /// has a leader, is being written, or does not know its snapshots yet.
    pub fn recover(&mut self, now: Instant, log: u64) {
        let Phase::Keeping(replica, stand) = &mut self.phase else { return };
        let Some(saved) = self.trimming.snapshots.own() else { return };
        let position = saved.iter().map(Saved::covers).max().unwrap_or(0);
        if replica.log != log || replica.hears_leader() || !replica.writes.is_empty() {
            return;
        }
        replica.log = crate::hash::of(&[self.random, log].map(u64::to_le_bytes).concat());
        replica.kept.alone(self.me, replica.last().position);
        replica.peers.clear();
        replica.follow(None);
        (replica.is_changed, replica.wake, replica.tries, replica.votes) = (true, None, 0, None);
        (self.disk.summary.log, *stand) = (replica.log, Stand::Renews);
        self.others.values_mut().for_each(Other::part);
        // What others hold is of the old log, and no position that is in a snapshot here may get another record.
        self.trimming.snapshots.forget(|_| true);
        if position > replica.last().position {
            let (at, members) = (Place { position, ..replica.last() }, replica.members().clone());
            replica.begin_anew(now, at, position, (position, members), &mut self.out);
        }
        replica.settle(now, &mut self.out);
        self.settle(now);
    }

    /// Asks the leader for something, if one is heard. [`Told::Granted`] may name the `call`, which is another number for each wish since this copy
    /// was opened, and the same for a repetition.
    pub fn wish(&mut self, now: Instant, call: u64, wish: Wish) {
        // Its caller cannot know that yet.
        let is_granted = self.told.iter().any(|told| matches!(told, Told::Granted(it, _) if *it == call));
        let number = self.nonce().wrapping_add(call);
        if let (Phase::Keeping(replica, _), false) = (&self.phase, is_granted) {
            match replica.leader() {
                Some(leader) if leader == self.me => self.grant(now, (leader, number), wish),
                // Repetitions would pile up in the lane, and arrive all at once.
                Some(leader) if !replica.hears(&leader) && !planted!(WishesPileUp) => {}
                Some(leader) => {
                    let grants = self.others.get(&leader).map_or(0, |it| it.standing.heard_grants);
                    self.send(leader, &Message::Wish(Stamp { number, term: replica.term(), grants }, wish));
                }
                None => {}
            }
        }
        self.settle(now);
    }

    // --- what it hears

    /// The round trip to a node was measured.
    pub(super) fn measured(&mut self, node: EntityId, rtt: Duration) {
        self.others.get_mut(&node).into_iter().for_each(|other| other.standing.rtt = Some(rtt));
    }

    /// The round trip to a member, in steps that are worth a choice.
    pub(super) fn remoteness(&self, node: &EntityId) -> u128 {
        let rtt = self.others.get(node).and_then(|it| it.standing.rtt).filter(|_| !planted!(FarthestAsked));
        rtt.map_or(u128::MAX, |rtt| rtt.as_micros() / GAIN.as_micros())
    }

    /// A node says how far it is from a majority.
    pub(super) fn reported(&mut self, node: EntityId, distance: Option<Duration>) {
        if let Some(Other { standing, .. }) = self.others.get_mut(&node) {
            (standing.distance, standing.is_unfit) = (distance, distance.is_none());
        }
        self.steering.placed = None;
    }

    /// Its term, if it has just voted in that: the candidate may have won, and not been heard yet. Who asks for another election now is not answered.
    pub(super) fn awaits_winner(&self, now: Instant) -> Option<u64> {
        let (Phase::Keeping(replica, _), Some((term, until))) = (&self.phase, self.steering.voted) else {
            return None;
        };
        (now < until && term == replica.term() && !planted!(VoteDoubted)).then_some(term)
    }

    /// A wish has come, which may have been on its way for long. It must not undo what others were told since, in this term or in another one.
    pub(super) fn wished(&mut self, now: Instant, from: EntityId, stamp: Stamp, wish: Wish) {
        let (Phase::Keeping(replica, _), Some(other)) = (&self.phase, self.others.get_mut(&from)) else {
            return;
        };
        let is_in_term = stamp.term == replica.term() || planted!(WishOutlasts);
        if is_in_term && (other.standing.grants.admits(stamp.number, stamp.grants) || planted!(WishUnfenced))
        {
            self.grant(now, (from, stamp.number), wish);
        }
    }

    /// Somebody wants something of the leader. Who sees that nothing happened asks again.
    fn grant(&mut self, now: Instant, asker @ (from, _): Asker, wish: Wish) {
        let Phase::Keeping(replica, _) = &self.phase else { return };
        // A hand-over that is under way would undo it.
        let Ok(term) = replica.can_lead().map(|()| replica.term()) else { return };
        let taken = &self.steering.taken;
        let is_so = match wish {
            _ if taken.iter().any(|it| it.asker == asker) => return,
            // A hand-over is not counted among the grants: it ends the term, or its caller asks again.
            Wish::Leader(node) if node != self.me => return self.elect(now, asker, node),
            _ if taken.len() >= UNANSWERED => return,
            Wish::Leader(_) => {
                self.steering.stays_in(term);
                true
            }
            Wish::Prefer(node) => self.prefer(now, node),
            Wish::Voters(voters) => voters.is_empty() || self.name_voters(now, from, &voters),
        };
        let (Phase::Keeping(replica, _), true) = (&mut self.phase, is_so) else { return };
        // LEAD of a hand-over in vain may still arrive. Only a record behind it makes that successor lose.
        let behind = self.steering.let_go.filter(|it| it.term == term).map_or(0, |it| it.position + 1);
        let behind = if planted!(LeadUnfenced) { 0 } else { behind };
        if replica.last().position < behind {
            let Members { aim, policy, .. } = replica.members().clone();
            let Ok(()) = replica.set_aim(now, aim, policy, &mut self.out) else { return };
        }
        let (position, round) = (replica.listed().max(behind), replica.check_lead(now, &mut self.out));
        self.steering.taken.push_back(Taken { asker, term, round, position });
        self.count_grant(asker, |_| true);
    }

    /// For these members, which are told so.
    fn count_grant(&mut self, (from, number): Asker, is_for: impl Fn(EntityId) -> bool) {
        for (node, other) in self.others.iter_mut().filter(|(node, other)| other.is_up && is_for(**node)) {
            let count = other.standing.grants.add((*node == from).then_some(number));
            let message = Message::Grants(count).bytes().into();
            self.told.push_back(Told::Send { to: *node, link: other.link, message });
        }
    }

    /// Grants the wishes that no later leader can overlook. Those of a lead that is over get no answer, and go to the next leader.
    pub(super) fn answer_wishes(&mut self) {
        let Phase::Keeping(replica, _) = &mut self.phase else { return };
        let taken = &mut self.steering.taken;
        taken.retain(|it| replica.is_leader() && it.term == replica.term());
        let holds = |it: &&Taken| {
            it.position <= replica.committed && it.round <= replica.echoed() || planted!(GrantUnchecked)
        };
        let count = taken.iter().take_while(holds).count();
        let due = Vec::from_iter(taken.drain(..count));
        replica.lead.reads.is_wanted = !taken.is_empty();
        for Taken { asker, term, .. } in due {
            self.granted(asker, term);
            // Once more for its sender: a repetition may cross the answer.
            self.count_grant(asker, |node| node == asker.0);
        }
    }

    /// Tells who has asked, which may be this node. That may not see it: a later wish can be carried out before it looks.
    pub(super) fn granted(&mut self, (node, number): Asker, term: u64) {
        if node == self.me {
            self.told.push_back(Told::Granted(number.wrapping_sub(self.nonce()), term));
        } else if self.others.get(&node).is_some_and(|other| other.is_up) && !planted!(GrantUntold) {
            self.send(node, &Message::Granted(number, term));
        }
    }

    /// A member wants these nodes to vote, and no others. Whether the newest list says so now.
    fn name_voters(&mut self, now: Instant, from: EntityId, voters: &[EntityId]) -> bool {
        let Phase::Keeping(replica, _) = &mut self.phase else { return false };
        let mut aim: Vec<_> = voters.iter().map(|node| (*node, true)).collect();
        let rest = replica.members().aim.iter().map(|(node, _)| *node);
        aim.extend(
            rest.filter(|node| !voters.contains(node) && replica.is_connected(node))
                .map(|node| (node, false)),
        );
        // Who has asked keeps its place: else it would never see that this is done.
        while aim.len() > MAX_MEMBERS
            && let Some(last) = aim.iter().rposition(|(node, _)| *node != from)
        {
            aim.remove(last);
        }
        let policy = replica.members().policy;
        let named = Policy { is_placed: false, chosen: None, ..policy };
        aim == replica.members().aim && policy == named
            || replica.set_aim(now, aim, named, &mut self.out).is_ok()
    }

    /// Somebody wants another node to lead.
    fn elect(&mut self, now: Instant, asker: Asker, node: EntityId) {
        let Phase::Keeping(replica, _) = &mut self.phase else { return };
        // Records would wait for a whole round each time that it is asked for.
        let is_unfit = self.others.get(&node).is_some_and(|other| other.standing.is_unfit);
        let Steering { attempt, earlier, .. } = &mut self.steering;
        earlier.retain(|it| now.since(it.at) < REMEMBERED && !planted!(OneAttemptKept));
        let before = attempt.iter().chain(&*earlier).find(|it| it.node == node).copied();
        let before = before.filter(|it| now.since(it.at) < REMEMBERED);
        let (matched, tries) =
            (replica.lead.matched(&node), before.map_or(0, |it| it.tries.saturating_add(1)));
        // More time helps only a node that takes records.
        let is_stalled =
            before.is_some_and(|it| it.matched == matched) && matched < Some(replica.last().position);
        if !is_unfit && !is_stalled && replica.hand_over_again(now, node, tries, &mut self.out).is_ok() {
            let new = Attempt { node, asker, at: now, matched, tries, is_over: false, term: None };
            earlier.extend(attempt.replace(new));
            earlier.retain(|it| it.node != node);
        }
    }

    /// Somebody wants this node to lead whenever it can, or the nearest one. Whether the newest list says so now.
    fn prefer(&mut self, now: Instant, preferred: Option<EntityId>) -> bool {
        let Phase::Keeping(replica, _) = &mut self.phase else { return false };
        let members = replica.members();
        if preferred.is_some_and(|node| !members.aim.contains(&(node, true))) {
            return false;
        }
        let was_elected = mem::take(&mut self.steering.elected) == replica.term();
        // A program may say it again and again. That must neither keep the lead from moving, nor hurry it to a node that fails with it.
        if was_elected || members.policy.preferred != preferred || planted!(PreferRestarts) {
            (self.steering.moves, self.steering.successor) = (None, None);
        }
        let (aim, policy) = (members.aim.clone(), Policy { preferred, ..members.policy });
        policy == members.policy || replica.set_aim(now, aim, policy, &mut self.out).is_ok()
    }

    // --- what follows from it

    /// While this is so, the node founds no log, and leaves that to the others. It counts from the next [`Self::handle_shown`] on.
    pub const fn abstain(&mut self, is_so: bool) {
        self.steering.abstains = is_so;
    }

    /// Tells the founding who does not answer, and who wants no vote.
    pub(super) fn before_founding(&mut self, now: Instant) {
        if !matches!(self.phase, Phase::Blank(_)) {
            return;
        }
        let mute: Vec<_> = self.steering.blank.iter().copied().filter(|node| self.is_mute(node)).collect();
        let may_exist =
            self.shown.iter().flatten().any(|node| self.is_mute(node) && !self.steering.blank.contains(node));
        let is_renewed = self.others.values().any(|it| it.stand == Some(Stand::Renews));
        let Phase::Blank(founding) = &mut self.phase else { return };
        founding.misses(now, mute.into_iter());
        founding.abstains = self.steering.abstains;
        founding.may_exist = may_exist || is_renewed && !planted!(RenewalBlank);
        let sites = self.others.iter().map(|(node, other)| (*node, &other.standing.site));
        let sites = sites.chain([(self.me, &self.steering.site)]);
        founding.learners = sites.filter(|(_, site)| site.is_learner).map(|(node, _)| node).collect();
    }

    pub(super) fn steer(&mut self, now: Instant) {
        let Phase::Keeping(replica, _) = &self.phase else { return };
        let heard = replica.members().voters().filter(|voter| replica.hears(&voter.node));
        let rtt = heard.filter_map(|it| self.others.get(&it.node)?.standing.rtt).max().unwrap_or_default();
        let (hangs, distance) = (hangs(now, replica), self.distance(now, replica));
        let better = self.better_leader(now, replica, distance);
        let exchange = self.relief(now, replica).map(Some).or_else(|| self.better_voters(now, replica));
        let (Phase::Keeping(replica, _), steering) = (&mut self.phase, &mut self.steering) else { return };
        (replica.pace.rtt, replica.pace.limits, steering.now) = (rtt, steering.timeouts, Some(now));
        let (leader, term) = (replica.leader(), replica.term());
        if leader.is_some() && leader != steering.leader {
            steering.changes += u64::from(steering.leader.is_some());
            steering.leader = leader;
        }
        steering.commits.note(now, replica.committed);
        let was_voting = mem::replace(&mut steering.is_voting, replica.owes_grant.is_some());
        if was_voting && !steering.is_voting && replica.kept.vote != 0 {
            steering.voted = Some((term, now + replica.pace.step()));
        }
        steering.voted.take_if(|_| leader.is_some());

        let elected = steering.attempt.take_if(|attempt| Some(attempt.node) == leader);
        if let Some(attempt) = steering.attempt.as_mut().filter(|it| !it.is_over) {
            attempt.is_over = replica.lead.moving.is_none();
            attempt.term = attempt.term.or(replica.lead.is_succeeded().then_some(term + 1));
        }
        if let Some(moving) = &mut replica.lead.moving
            && self.others.get(&moving.to).is_none_or(|it| it.is_silent || it.standing.hangs)
        {
            moving.until = moving.until.min(now);
        }
        steering.successor.take_if(|successor| Some(successor.node) != better);
        if let Some(Successor { node, position, .. }) = steering.successor.take_if(|it| it.at <= now)
            && replica.lead.matched(&node) >= Some(position)
            && replica.hand_over(now, node, &mut self.out).is_ok()
        {
            steering.moves = Some(((steering.moves(now) + 1).min(DOUBLINGS), now));
        } else if let Some(node) = better {
            let at = now + STEADY * (1 << steering.moves(now));
            steering.successor.get_or_insert(Successor { node, at, position: replica.committed });
        }
        if replica.lead.moving.is_some() {
            steering.let_go = Some(replica.last());
        }
        match exchange {
            Some(Some(exchange)) => replica.exchange(now, exchange, &mut self.out),
            Some(None) => steering.placed = Some((term, replica.kept.newest().0)),
            None => {}
        }
        let to = leader.and_then(|leader| Some((leader, self.others.get(&leader)?.link)));
        if let Some((leader, link)) = to
            && steering.told.replace((term, link, distance)) != Some((term, link, distance))
        {
            self.send(leader, &Message::Distance(distance));
        }
        // One that has won without LEAD does not know that it was asked for, until the wish is repeated.
        if let Some(attempt) = elected.filter(|it| it.term == Some(term)) {
            self.granted(attempt.asker, term);
        }
        let replica = if let Phase::Keeping(replica, _) = &self.phase { Some(replica) } else { None };
        for (node, other) in self.others.iter_mut().filter(|(_, other)| other.is_up) {
            let mut tell = |told: &mut bool, is_so, say: fn(bool) -> Message| {
                if mem::replace(told, is_so) != is_so {
                    let message = say(is_so).bytes().into();
                    self.told.push_back(Told::Send { to: *node, link: other.link, message });
                }
            };
            let is_starved = replica.is_some_and(|it| {
                other.feed.starved_in(it.term()).is_some() || other.feed.waits_in_vain(now, it)
            });
            tell(&mut other.standing.told_hangs, hangs, Message::Hangs);
            tell(&mut other.standing.told_starved, is_starved, Message::Starved);
        }
    }

    /// The round trip within which a majority would answer this node. `None`: none would, its disk is not fit for it to lead, or it wants no vote yet.
    fn distance(&self, now: Instant, replica: &Replica) -> Option<Duration> {
        let wants_none = self.steering.is_on_trial && !replica.members().aim.contains(&(self.me, true));
        let is_stuck = self.others.values().any(|other| other.feed.is_stuck(now));
        if wants_none || hangs(now, replica) || is_stuck || self.disk.is_full() {
            return None;
        }
        let rtts = || replica.members().voters().filter_map(|it| self.answering(replica, it)?.standing.rtt);
        let reaches = |within: &Duration| rtts().filter(|rtt| rtt <= within).count() >= needed(replica);
        rtts().chain([Duration::ZERO]).filter(reaches).min()
    }

    /// What a node said of its distance, if it is heard.
    pub(super) fn distance_of(&self, replica: &Replica, node: &EntityId) -> Option<Duration> {
        self.others.get(node).filter(|_| replica.hears(node))?.standing.distance
    }

    /// Who should lead instead of this node, which is so far from a majority.
    fn better_leader(&self, now: Instant, replica: &Replica, own: Option<Duration>) -> Option<EntityId> {
        let members = replica.members();
        let is_chosen = self.steering.elected == replica.term() || members.policy.preferred == Some(self.me);
        replica.can_lead().ok()?;
        let answering = || members.voters().filter_map(|it| Some((self.answering(replica, it)?, it.node)));
        let fit = || answering().filter_map(|(other, node)| Some((other.standing.distance?, node)));
        // It commits nothing, and those that hear it elect no other. It does not just give up: a full member needs a leader to make room.
        if answering().count() < needed(replica) {
            return fit().min().map(|(_, node)| node);
        }
        // A follower takes no BASE before it has heard which snapshots its leader has, and a full one takes no others.
        let snapshots = &self.trimming.snapshots;
        // Nor does one that lags trim before its leader has noted the folds. So the lead goes to nobody who is further from that.
        let has_noted = |node: &EntityId| snapshots.has_noted(node, self.me);
        let is_able = |node: &EntityId| {
            has_noted(node) || snapshots.own().is_none() || snapshots.has_heard(node) && !has_noted(&self.me)
        };
        let is_to_vote = |node: &EntityId| members.aim.contains(&(*node, true));
        let fit =
            || fit().filter(|(_, node)| is_able(node) && (is_to_vote(node) || !planted!(LeaverPassedOver)));
        // One that is to lose its vote will do: the new voters may get theirs only from another leader.
        let relieves = |is: &dyn Fn(&EntityId) -> bool| {
            let all = fit().filter(|(_, node)| is(node));
            all.min_by_key(|(distance, node)| (!is_to_vote(node), *distance, *node)).map(|(_, node)| node)
        };
        // One that has trimmed what this copy cannot give lets the follower begin behind that.
        let heard = self.others.iter().filter(|(node, _)| replica.hears(node));
        if let Some(position) = heard.clone().filter_map(|(_, it)| it.feed.starved_in(replica.term())).min() {
            let has_trimmed =
                |node: &EntityId| self.others.get(node).is_some_and(|it| it.trimmed >= position);
            if let Some(node) = relieves(&has_trimmed) {
                return Some(node);
            }
        }
        let lag = |had| self.steering.commits.age(now, had);
        let keeps_up = |node: &EntityId| replica.lead.matched(node).is_some_and(|had| lag(had) < LAG / 2);
        if heard.clone().any(|(_, it)| it.feed.waits_in_vain(now, replica)) {
            return relieves(&keeps_up);
        }
        if (snapshots.own().is_none() || !has_noted(&self.me) && !planted!(BlankLeads))
            && heard.clone().any(|(_, it)| it.feed.is_behind || it.room.is_full())
            && let Some(node) = relieves(&|it| keeps_up(it) && has_noted(it))
        {
            return Some(node);
        }
        if is_chosen {
            return None;
        }
        if let Some((_, node)) = fit().find(|(_, node)| members.policy.preferred == Some(*node)) {
            return Some(node);
        }
        // Others commit without its disk, which limits what it takes all the same.
        if lag(replica.durable) >= LAG
            && !planted!(SlowLeads)
            && let Some(node) = relieves(&|it| keeps_up(it) && is_to_vote(it))
        {
            return Some(node);
        }
        let own = own?;
        let is_nearer = |distance: Duration| own.saturating_sub(distance) > GAIN.max(own / 4);
        let nearer = || fit().filter(|(distance, node)| is_to_vote(node) && is_nearer(*distance));
        let (best, nearest) = nearer().min()?;
        // The wait does not begin anew because another one is a little nearer by now.
        let awaited = self.steering.successor.map(|successor| successor.node);
        let stays = nearer().find(|(distance, node)| Some(*node) == awaited && *distance <= best + GAIN);
        Some(stays.map_or(nearest, |(_, node)| node))
    }

    /// A voter, and a learner in a better place, if there are such. `None`: this is not the time to look.
    fn better_voters(&self, now: Instant, replica: &Replica) -> Option<Option<(EntityId, EntityId)>> {
        let (listed, members) = replica.kept.newest();
        let is_new = self.steering.placed != Some((replica.term(), *listed));
        if !(members.policy.is_placed && is_new && replica.is_leader() && replica.may_change()) {
            return None;
        }
        let site = |node: &EntityId| match self.others.get(node) {
            _ if *node == self.me => Some(&self.steering.site),
            other => other.filter(|_| replica.hears(node)).map(|other| &other.standing.site),
        };
        let mut voters: Vec<_> = members.voters().map(|voter| voter.node).collect();
        // The last one of equals goes: the leader only if it must, and the preferred one never.
        voters.sort_by_key(|node| (members.policy.preferred != Some(*node), *node != self.me));
        let is_fit = |node: &EntityId| self.distance_of(replica, node).is_some();
        let others = members.list.iter().filter(|member| !member.votes).map(|member| member.node);
        let mut others: Vec<_> =
            others.filter(|node| members.aim.contains(&(*node, false)) && is_fit(node)).collect();
        let is_at_aim =
            members.has_all_voters() && voters.iter().all(|it| members.aim.contains(&(*it, true)));
        // While a voter is away, nothing is changed.
        let sites = |nodes: &[EntityId]| nodes.iter().map(site).collect::<Option<Vec<_>>>();
        let better = |others: &[EntityId]| {
            let fixed = usize::from(members.policy.preferred.is_some());
            let (old, new) = placement::swap(&sites(&voters)?, fixed, &sites(others)?)?;
            Some((*voters.get(old)?, *others.get(new)?))
        };
        if !is_at_aim || better(&others).is_none() {
            return Some(None);
        }
        // One whose disk may not take the snapshots would be chosen and replaced again and again, and one that is slower than the log
        // would leave no voter to spare. They are looked at until that is over. Nobody knows how old records from before this term are.
        let can_keep = self.can_keep(replica);
        others.retain(|node| {
            let matched = replica.lead.matched(node).unwrap_or(0);
            can_keep(node)
                && matched >= replica.lead.begins.max(replica.kept.outline.base.position)
                && self.steering.commits.age(now, matched) < STEADY
        });
        better(&others).map(Some)
    }

    /// Whether another member has room, and would get a vote as far as the folds are concerned.
    fn can_keep(&self, replica: &Replica) -> impl Fn(&EntityId) -> bool {
        let keeps_folds = self.keeps_folds(replica);
        move |node| {
            self.others.get(node).is_some_and(|other| other.room == Room::Enough)
                && (keeps_folds(node) || planted!(BlankChosen))
        }
    }

    /// A member that is to vote and cannot, and who is to in its place. One at a time: while a chosen one has no vote yet, only that is
    /// replaced, if it has gone, or become unfit or [unable](Self::can_keep). Else it is one that steps aside.
    fn relief(&self, now: Instant, replica: &Replica) -> Option<(EntityId, EntityId)> {
        let members = (replica.is_leader() && replica.may_change()).then_some(replica.members())?;
        let heard = |node: &EntityId| self.others.get(node).filter(|_| replica.hears(node));
        let aimed = |votes: bool| members.aim.iter().filter(move |it| it.1 == votes).map(|(node, _)| *node);
        let old = match members.policy.chosen {
            Some(node) if node == self.me || planted!(DropoutAwaited) => None,
            Some(node) => {
                let is_able = heard(&node).is_some_and(|it| !it.standing.is_unfit);
                (!is_able || !self.can_keep(replica)(&node)).then_some(node)
            }
            None => aimed(true).find(|node| heard(node).is_some_and(|it| it.room == Room::StepsAside)),
        }?;
        // It may be the one whose vote the chosen one was to get. That has all records, and keeps it if it can.
        let is_leaving =
            |node: &EntityId| members.policy.chosen.is_some() && members.voters().any(|it| it.node == *node);
        let is_able = |node: &EntityId| match heard(node) {
            None => *node == self.me && is_leaving(node) && self.distance(now, replica).is_some(),
            // One that is on trial names no distance.
            Some(Other { standing, .. }) => {
                self.can_keep(replica)(node)
                    && standing.distance.is_some()
                    && (is_leaving(node) || !standing.site.is_learner)
            }
        };
        let new = aimed(false).filter(is_able).max_by_key(|it| (is_leaving(it), replica.lead.matched(it)))?;
        Some((old, new))
    }
}

#[cfg(test)]
mod tests {
    use alloc::boxed::Box;

    use super::*;
    use crate::exchange::BlobId;
    use crate::log::Sizes;
    use crate::replica::plane::Link;
    use crate::replica::wire::own_run;
    use crate::replica::{Form, Frame, In, Kept, Opening, Say, Voters};

    const NOW: Instant = Instant::ZERO;
    const ME: EntityId = EntityId([1; 32]);
    const OTHER: EntityId = EntityId([2; 32]);
    const FULL: EntityId = EntityId([3; 32]);

    fn snapshot(through: u64) -> Vec<Saved> {
        [Saved { through, form: Form::Blob { version: 1, id: BlobId([7; 32]) }, ..Saved::empty("sum") }]
            .into()
    }

    fn hello(copy: &mut Replicated, log: u64) {
        copy.handle_link(NOW, OTHER, Link::Came(Message::Hello(Stand::Keeps(log)).bytes().into()));
    }

    fn replica_of(copy: &Replicated) -> &Replica {
        let Phase::Keeping(replica, _) = &copy.phase else { panic!("it has no copy") };
        replica
    }

    /// A copy of log 7 without records, which talks to one that has a snapshot. Its disk never answers.
    fn beside_another() -> Replicated {
        let mut copy = Replicated::new(ME, Opening::Join(Voters::Any(3)), Sizes::default(), 5);
        let replica = Replica::open(7, ME, Kept::new(5), 0, 0).expect("a whole log");
        copy.phase = Phase::Keeping(Box::new(replica), Stand::Keeps(7));
        copy.handle_link(NOW, OTHER, Link::Up(1));
        hello(&mut copy, 7);
        copy.trimming.snapshots.hear(OTHER, snapshot(12), 0);
        copy
    }

    #[test]
    fn a_copy_that_is_recovered_while_it_is_open_goes_on_behind_its_snapshots_and_takes_no_others() {
        let mut copy = beside_another();
        copy.handle_saved(NOW, snapshot(9), 0);
        copy.recover(NOW, 7);
        assert_ne!(replica_of(&copy).log, 7);
        assert_eq!(replica_of(&copy).last().position, 9);
        assert!(copy.trimming.snapshots.offers(12, 9, &[]).is_empty());
    }

    #[test]
    fn records_that_a_base_has_shown_to_be_others_do_not_outlast_a_recovery_behind_a_snapshot() {
        let mut copy = beside_another();
        let runs = (1..=12).map(|position| own_run(7, Place { term: 1, position }, None)).collect();
        let batch = Say::Batch { before: Place::default(), committed: 0, term: 1, runs };
        let members = replica_of(&copy).members().clone();
        let base = Say::Base { at: Place { term: 2, position: 8 }, visible: 8, listed: 0, members };
        for (term, say, last) in [(1, batch, 12), (2, base, 7)] {
            copy.frame(NOW, OTHER, Frame { log: 7, replica: 6, term, say });
            assert_eq!(replica_of(&copy).last().position, last);
        }
        copy.handle_link(NOW, OTHER, Link::Down);
        while !replica_of(&copy).writes.is_empty() {
            copy.raft(NOW, In::Written);
        }
        copy.handle_saved(NOW, snapshot(9), 0);
        copy.recover(NOW, 7);
        assert_eq!(replica_of(&copy).last().position, 9);
    }

    #[test]
    fn a_node_that_goes_over_to_another_log_is_heard_no_more() {
        let mut copy = beside_another();
        assert!(replica_of(&copy).hears(&OTHER));
        hello(&mut copy, 8);
        assert!(!replica_of(&copy).hears(&OTHER) && !copy.trimming.snapshots.has_heard(&OTHER));
        assert_eq!(copy.status().strangers, [OTHER]);
    }

    /// The founder of a log, which has just been elected. The others have not answered it yet.
    fn leading(is_learner: bool) -> Replicated {
        let mut copy = Replicated::new(ME, Opening::Join(Voters::Any(3)), Sizes::default(), 5);
        let kept = Kept::founder(5, ME, [(ME, true), (FULL, true), (OTHER, false)].into());
        let replica = Replica::open(7, ME, kept, 0, 0).expect("a whole log");
        copy.phase = Phase::Keeping(Box::new(replica), Stand::Keeps(7));
        for (link, node) in [(1, OTHER), (2, FULL)] {
            copy.handle_link(NOW, node, Link::Up(link));
            copy.came(NOW, node, Message::Site(Site { is_learner, ..Site::default() }));
            copy.came(NOW, node, Message::Hello(Stand::Keeps(7)));
            copy.settle(NOW);
        }
        // It stands; its vote becomes durable, and then its first record.
        copy.handle_timeout(NOW);
        copy.raft(NOW, In::Written);
        copy.raft(NOW, In::Written);
        assert!(replica_of(&copy).is_leader());
        copy
    }

    #[test]
    fn records_that_the_leader_no_longer_wants_to_send_are_not_under_way() {
        let mut copy = leading(false);
        let asks = Say::Vote { is_asking: true, last: Place::default() };
        for say in [Say::Fork { ends: [Place::default()].into() }, asks] {
            copy.frame(NOW, OTHER, Frame { log: 7, replica: 6, term: 1, say });
            assert!(copy.others[&OTHER].feed.wanted.is_some());
        }
        copy.settle(NOW);
        assert!(copy.others[&OTHER].feed.sent.is_empty());
    }

    #[test]
    fn who_wants_no_vote_does_not_get_that_of_a_full_member() {
        for is_learner in [false, true] {
            let mut copy = leading(is_learner);
            copy.reported(OTHER, Some(Duration::ZERO));
            copy.others.get_mut(&FULL).expect("it has a link").room = Room::StepsAside;
            copy.settle(NOW);
            assert!(replica_of(&copy).members().aim.contains(&(OTHER, !is_learner)));
        }
    }
}
