//! A log that several nodes keep: a majority of them decides what is in it. `docs/protocol/replica.md` has the frames, the rules and
//! the reasons.
//!
//! ```text
//! frames, nodes that come and go ─▶ Replica ─▶ frames, what is committed
//!                                    ▲   │
//!         written, read ─────────────┘   └───▶ write, read ─▶ the log
//! ```
//!
//! [`Replica`] is one node's part in Raft. It knows positions and terms; records are in the log, which writes and reads them as it is
//! told. [`Replicated`] is both together, with what lets any member append, and the [`plane`] carries its messages.

mod aside;
mod beside;
mod disk;
mod follow;
mod founding;
mod grants;
mod hole;
mod kept;
mod lag;
mod lead;
mod line;
mod lineage;
mod log;
mod message;
mod missing;
mod notes;
mod pace;
mod placement;
pub mod plane;
mod quorum;
mod read;
mod reserve;
mod saved;
mod status;
#[cfg(test)]
mod tests;
mod upkeep;
mod wire;
mod writers;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::mem;

use thiserror::Error;

use crate::identity::EntityId;
use crate::log::Run;
use crate::time::{Duration, Instant, Reason};
use hole::Hole;
use lead::{Flow, Lead};
use pace::Pace;
use read::Reading;

pub use beside::{REACHED, is_cut_short, is_note_of};
pub use founding::{Stand, Voters};
pub use kept::{Kept, MAX_MEMBERS, MAX_VOTERS, Member, Members, Place, Policy};
pub use lineage::Lineage;
pub use log::{Failure, LEARNERS, Opening, Replicated, Told};
pub use message::{Message, Stamp, Wish, is_submit, message_samples, steering_samples};
pub use missing::{Missing, is_gap};
pub use notes::{Note, Stage, Standing, Standings, Step};
pub use pace::Timeouts;
pub use placement::Site;
pub(crate) use placement::{closeness, cost};
pub use saved::{Form, FoundSnapshots, MAX_FOLDS, Offers, SNAPSHOTS, Saved};
pub use status::{MemberStatus, Stall, Status};
pub use upkeep::{Answer, Holds, Keeping, Room, Upkeep, WhenFull};
pub use wire::{Frame, Say, frame_samples, kept_samples, members_samples};
pub use writers::{NAMED, Outcome, Submission};

/// A disk that takes longer to sync hangs.
const HUNG: Duration = Duration::from_secs(1);

/// What happens to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum In {
    /// A frame came. Its sender is proven, and may keep this log.
    Frame {
        /// The sender.
        from: EntityId,
        /// The frame.
        frame: Frame,
    },
    /// A node can be talked to. Before its first frame.
    Up(EntityId),
    /// It cannot any more; frames to it and from it may be lost.
    Down(EntityId),
    /// Nothing was heard of it for some time, though frames to it may arrive.
    Silent(EntityId),
    /// It is heard again.
    Back(EntityId),
    /// The oldest [`Write`] that was not reported yet is durable.
    Written,
    /// The answer to [`Out::Read`], with the same fields.
    Read {
        /// For whom.
        to: EntityId,
        /// In which term that was.
        term: u64,
        /// Position of the first record.
        from: u64,
        /// Records from there on, as many as shall be sent at once. None: the disk does not have them any more.
        runs: Vec<Run>,
    },
    /// The log has removed the records up to this position. Only committed ones.
    Trimmed(u64),
    /// Whether the copy is being recovered. Meanwhile it votes, but does not stand.
    Unfit(bool),
}

/// What a replica wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Out {
    /// Send a frame.
    Send {
        /// To whom.
        to: EntityId,
        /// The frame.
        frame: Frame,
    },
    /// Write to the log. [`In::Written`] follows.
    Write(Write),
    /// Read from the log, also what is not durable yet. [`In::Read`] follows, but not before there is room in the lane to that node.
    Read {
        /// For whom.
        to: EntityId,
        /// The present term.
        term: u64,
        /// Position of the first record.
        from: u64,
        /// Of the last one that may be in the answer.
        through: u64,
    },
    /// The records up to this position are on the disks of a majority. Nothing takes them back.
    Committed(u64),
}

/// What the log writes: all of it or nothing, after all earlier ones. A crash leaves the writes up to some point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The records stand behind this position. What the log has there is replaced: nobody committed it, and who appended it hears that.
    pub after: u64,
    /// `Some`: what is before goes, too, and the log begins anew there. Its last record for readers was at this position.
    pub anew: Option<u64>,
    /// The term of the records.
    pub term: u64,
    /// The records.
    pub runs: Vec<Run>,
    /// A mark that takes the place of the one before.
    pub kept: Option<Kept>,
}

/// Why a replica does not do what it was asked. Nothing happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refused {
    /// Another node leads.
    #[error("{0} leads this log: ask that node")]
    Led(EntityId),
    /// Nobody is known to lead.
    #[error("no node leads this log at present: try again once a majority of its members is connected")]
    Leaderless,
    /// The lead is being handed over.
    #[error("the lead of this log moves to another node: try again at that one")]
    Moving,
    /// Another change of the members is under way.
    #[error("the members are changing already: try again when that is done")]
    Changing,
    /// A log has 1 to 7 voters, and 16 members.
    #[error("a log has 1 to 7 nodes that vote, and at most 16 in all, none twice: name others")]
    Members,
    /// Only a voter that is connected can lead.
    #[error("this node cannot lead: name a connected one that votes")]
    NotAble,
    /// There is none, or its name is one that only replicas use.
    #[error("a run without records, or with a reserved name: append others")]
    Run,
}

/// Why a copy of a log cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "records are missing that were on this disk: begin a new copy with a new number, and it gets them from the others"
)]
pub struct Incomplete;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Role {
    /// It has what a leader sends, or waits for one.
    Follower,
    /// It asks whether it would be elected.
    Asking,
    /// It stands for election. Others hear of it once that is durable.
    Candidate {
        is_told: bool,
    },
    Leader,
}

/// A write that is not durable yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Writing {
    /// Up to here the log is durable afterwards.
    end: u64,
    since: Instant,
    /// It has a [`Kept`] with more news than where the log begins.
    is_kept: bool,
}

/// One node's part of a log that several nodes keep.
///
/// The caller carries out what is put into `out`, in order, and reports it by [`Replica::handle`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica {
    log: u64,
    me: EntityId,
    kept: Kept,
    /// Since it was written.
    is_changed: bool,
    role: Role,
    leader: Option<EntityId>,
    /// The copies that would vote for this one, while it asks.
    grants: Vec<u64>,
    /// Those that have, since it called for their votes in this term and until that has a leader. They count also when it has run out of
    /// patience, and asks again: the disks of the others may be slower than it knows.
    votes: Option<Vec<u64>>,
    lead: Lead,
    committed: u64,
    /// Up to here the records are those of the leader.
    matched: u64,
    /// Up to here they are on the disk.
    durable: u64,
    /// What the leader was told of both.
    acked: u64,
    /// The leader waits for an answer,
    owes_ack: bool,
    /// and this candidate for a vote.
    owes_grant: Option<EntityId>,
    /// Who has missed the leader before this node, and comes before it in the order: its copy, and where its log ends.
    early: Option<(EntityId, u64, Place)>,
    reading: Option<Reading>,
    writes: VecDeque<Writing>,
    pace: Pace,
    /// Goes into the first record of each term that it leads, for the [`Lineage`].
    nonce: u64,
    is_unfit: bool,
    /// Nodes that can be talked to, and whether they are heard.
    peers: BTreeMap<EntityId, bool>,
    /// When it stands next.
    wake: Option<Instant>,
    /// How often it did in vain.
    tries: u32,
}

impl Replica {
    /// Opens the copy of the log `log` that `me` has. `kept` is the newest one that was written, `gone` the last position that is gone,
    /// and `last` the last one that is there.
    pub fn open(log: u64, me: EntityId, mut kept: Kept, gone: u64, last: u64) -> Result<Self, Incomplete> {
        kept.outline.reach(last);
        if kept.outline.last().position != last {
            return Err(Incomplete);
        }
        kept.outline.trim(gone);
        Ok(Self {
            log,
            me,
            is_changed: false,
            role: Role::Follower,
            leader: None,
            grants: Vec::new(),
            votes: None,
            lead: Lead::default(),
            committed: kept.outline.base.position,
            matched: 0,
            durable: last,
            acked: 0,
            owes_ack: false,
            owes_grant: None,
            early: None,
            reading: None,
            writes: VecDeque::new(),
            pace: Pace::default(),
            nonce: 0,
            is_unfit: false,
            peers: BTreeMap::new(),
            wake: None,
            tries: 0,
            kept,
        })
    }

    // --- what it knows

    /// Who leads; `None`: nobody that is known.
    pub const fn leader(&self) -> Option<EntityId> {
        self.leader
    }

    /// Whether it leads.
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// The number of its copy of the log.
    pub const fn copy(&self) -> u64 {
        self.kept.replica
    }

    /// Its term.
    pub const fn term(&self) -> u64 {
        self.kept.term
    }

    /// The last committed position that it knows of.
    pub const fn committed(&self) -> u64 {
        self.committed
    }

    /// Where its log ends.
    pub fn last(&self) -> Place {
        self.kept.outline.last()
    }

    /// The newest list of members that it has.
    pub fn members(&self) -> &Members {
        &self.kept.newest().1
    }

    fn is_voter(&self, replica: u64) -> bool {
        self.members().voters().any(|member| member.replica == replica)
    }

    /// Who is losing its vote may until that is committed: it may be the only one with that list, and then votes for nobody else.
    /// Who is to get one may already: others may have a list in which it votes, and need its vote though their logs are behind its own.
    fn may_stand(&self) -> bool {
        let mut lists = self.kept.later.iter().chain([&self.kept.settled]);
        !self.is_unfit && lists.any(|(_, members)| members.may_lead(self.kept.replica))
    }

    /// Whether a node is this one, or can be talked to.
    fn is_connected(&self, node: &EntityId) -> bool {
        *node == self.me || self.peers.contains_key(node)
    }

    fn hears(&self, node: &EntityId) -> bool {
        self.peers.get(node) == Some(&true)
    }

    fn hears_leader(&self) -> bool {
        self.is_leader() || self.leader.is_some_and(|leader| self.hears(&leader))
    }

    fn hears_majority(&self) -> bool {
        let heard = self.members().voters().filter(|voter| voter.node == self.me || self.hears(&voter.node));
        quorum::is_majority(heard.count(), self.members().voters().count())
    }

    /// Whether no promise in [`Kept`] waits for the disk.
    fn is_kept(&self) -> bool {
        planted!(GrantUnsynced) || !self.writes.iter().any(|write| write.is_kept)
    }

    /// How long it waits for a write before it gives up the lead.
    fn write_limit(&self) -> Duration {
        self.pace.write_limit(HUNG, self.kept.outline.terms_behind(self.committed))
    }

    /// When the disk counts as hanging, unless it answers before.
    fn hangs_at(&self) -> Option<Instant> {
        let limit = if self.is_leader() { self.write_limit() } else { HUNG };
        self.writes.front().map(|write| write.since + limit)
    }

    fn is_hung(&self, now: Instant) -> bool {
        self.hangs_at().is_some_and(|at| at <= now)
    }

    /// This node did not run for so long, as its machine was busy or suspended. That says nothing about its disk.
    fn excuse(&mut self, now: Instant, late: Duration) {
        self.writes.iter_mut().for_each(|write| write.since = now.min(write.since + late));
    }

    // --- what happens

    /// Something happened.
    pub fn handle(&mut self, now: Instant, input: In, out: &mut Vec<Out>) {
        match input {
            In::Frame { from, frame } => self.frame(now, from, frame, out),
            In::Up(peer) => {
                self.peers.insert(peer, true);
                self.forget_reads_of(peer);
                if let Some(progress) = self.lead.progress.get_mut(&peer) {
                    progress.flow = Flow::Ask;
                }
            }
            In::Down(peer) => {
                self.peers.remove(&peer);
                self.forget_reads_of(peer);
                if self.leader == Some(peer) {
                    self.leader = None;
                }
            }
            In::Silent(peer) => self.heard(peer, false),
            In::Back(peer) => self.heard(peer, true),
            In::Written => self.written(now),
            In::Read { to, term, from, runs } => self.have_read(to, term, from, runs, out),
            In::Unfit(is_unfit) => self.is_unfit = is_unfit,
            In::Trimmed(upto) => {
                // The base is no promise, so it takes no write of its own.
                if upto <= self.committed && self.kept.outline.trim(upto) {
                    self.is_changed |= planted!(EachFileNoted);
                }
            }
        }
        self.settle(now, out);
    }

    fn written(&mut self, now: Instant) {
        let was_hung = self.is_hung(now);
        let Some(write) = self.writes.pop_front() else { return };
        self.durable = self.durable.max(write.end);
        self.pace.wrote(write.since, now);
        self.pace.remember(self.kept.outline.terms_behind(self.committed));
        // It let its turns pass because of the disk: that is no reason to wait ever longer. An election that is under way keeps its time.
        if was_hung && !matches!(self.role, Role::Candidate { .. }) {
            self.tries = self.tries.min(1);
            let turn = now + self.delay();
            self.wake = self.wake.map(|wake| wake.min(turn));
        }
    }

    fn heard(&mut self, peer: EntityId, is_heard: bool) {
        if let Some(heard) = self.peers.get_mut(&peer) {
            *heard = is_heard;
        }
    }

    /// The time came that [`Replica::poll_timeout`] named.
    pub fn handle_timeout(&mut self, now: Instant, out: &mut Vec<Out>) {
        if self.is_leader() {
            if self.is_hung(now) {
                self.resign(out);
            } else if let Some(moving) =
                self.lead.moving.take_if(|it| it.until <= now && !planted!(HandOverStays))
                && moving.has_ended_term
            {
                self.end_without_candidate(out);
                self.adopt(self.kept.term + 1, out);
            }
        } else if self.wake.is_some_and(|wake| wake <= now) {
            self.wake = None;
            self.tries += 1;
            self.pace.lost += u32::from(self.role == Role::Candidate { is_told: true });
            // Nobody has heard yet that it stands, and the term is used up either way.
            let is_writing = self.role == Role::Candidate { is_told: false } && !planted!(CandidateImpatient);
            if !self.is_hung(now) && !is_writing {
                self.ask(now, out);
            }
        }
        self.settle(now, out);
    }

    /// When to call [`Replica::handle_timeout`]. Never while a leader is heard and nothing is under way.
    pub fn poll_timeout(&self) -> Option<(Instant, Reason)> {
        let at = if self.is_leader() {
            let moved = self.lead.moving.as_ref().map(|moving| moving.until);
            self.hangs_at().into_iter().chain(moved).min()
        } else {
            self.wake
        };
        at.map(|at| (at, Reason::Plane))
    }

    /// Whatever happened: does what follows from the state that it led to.
    fn settle(&mut self, now: Instant, out: &mut Vec<Out>) {
        self.keep(now, out);
        self.keep_promises(now, out);
        self.ask_leader(out);
        if self.is_leader() {
            self.go_on_leading(now, out);
        }
        self.keep(now, out);
        let is_wanted = !self.is_leader() && self.may_stand() && !self.hears_leader();
        if is_wanted && self.hears_majority() {
            self.wake = self.wake.or(Some(now + self.delay()));
            if let Some((node, copy, last)) = self.early.take() {
                self.asked(now, (node, copy), true, last, out);
            }
            return;
        }
        self.wake = None;
        if self.hears_leader() {
            (self.tries, self.pace.lost) = (0, 0);
        } else if !self.hears_majority() {
            // Those attempts failed because nobody was there: that is no reason to wait when they are back.
            self.tries = 0;
        }
    }

    /// The place of a node in the order in which they stand, which is that of the members' aim. Voters that it has left out come
    /// behind, in the order of the list: nothing is drawn, so two with the same turn could split the votes again and again.
    fn turn_of(&self, node: EntityId) -> usize {
        let members = self.members();
        let aimed = || members.aim.iter().map(|(node, _)| *node);
        let left_out = members.voters().map(|it| it.node).filter(|it| aimed().all(|other| other != *it));
        aimed().chain(left_out).take_while(|other| *other != node).count()
    }

    /// How long it waits before it stands. The leader that it misses has no turn.
    fn delay(&self) -> Duration {
        let turn = self.turn_of(self.me);
        let is_skipped = self.leader.is_some_and(|leader| self.turn_of(leader) < turn);
        self.pace.delay(turn as u32 - u32::from(is_skipped), self.tries)
    }

    /// Says what others rely on: not before the disk has it.
    fn keep_promises(&mut self, now: Instant, out: &mut Vec<Out>) {
        if !self.is_kept() {
            return;
        }
        if let Some(candidate) = self.owes_grant.take() {
            self.say(candidate, Say::Grant { is_asking: false }, out);
        }
        if self.role == (Role::Candidate { is_told: false }) {
            (self.role, self.votes) = (Role::Candidate { is_told: true }, Some(Vec::new()));
            self.call_for_votes(false, out);
            self.granted(now, (self.me, self.kept.replica), false, out);
        }
        if let (Role::Follower, Some(leader)) = (self.role, self.leader) {
            let durable = if planted!(CopyUnsynced) { self.last().position } else { self.durable };
            let durable = durable.min(self.matched);
            if mem::take(&mut self.owes_ack) || durable > self.acked {
                self.acked = durable;
                self.say(leader, Say::Ack { durable }, out);
            }
        }
    }

    fn say(&self, to: EntityId, say: Say, out: &mut Vec<Out>) {
        if self.peers.contains_key(&to) {
            let frame = Frame { log: self.log, replica: self.kept.replica, term: self.kept.term, say };
            out.push(Out::Send { to, frame });
        }
    }

    // --- the log

    /// Writes what must not be forgotten, if that changed.
    fn keep(&mut self, now: Instant, out: &mut Vec<Out>) {
        if self.is_changed {
            self.write_kept(now, out);
        }
    }

    /// Writes that in any case. No answer waits for it unless it has changed.
    fn write_kept(&mut self, now: Instant, out: &mut Vec<Out>) {
        let (after, kept) = (self.last().position, Some(self.kept.clone()));
        self.write(now, Write { after, anew: None, term: 0, runs: Vec::new(), kept }, out);
    }

    fn write(&mut self, now: Instant, write: Write, out: &mut Vec<Out>) {
        let is_kept = mem::take(&mut self.is_changed);
        let kept = write.kept.or_else(|| is_kept.then(|| self.kept.clone()));
        self.writes.push_back(Writing { end: self.last().position, since: now, is_kept });
        out.push(Out::Write(Write { kept, ..write }));
    }

    /// Puts records of one term behind this position, where its own end.
    fn push(&mut self, now: Instant, after: u64, term: u64, runs: Vec<Run>, out: &mut Vec<Out>) {
        let mut at = after;
        for run in &runs {
            // A list that was learnt together with a base or a hole may be newer than records that come later.
            if let Ok(Some(members)) = wire::members_in(run)
                && at >= self.kept.newest().0
            {
                self.kept.list(at + 1, members);
                self.is_changed = true;
            }
            if let Ok(Some(Hole { settled, .. })) = Hole::of(run)
                && settled.0 > self.kept.newest().0
            {
                (self.kept.settled, self.kept.later, self.is_changed) = (settled, Vec::new(), true);
            }
            at += u64::from(run.len());
        }
        self.is_changed |= self.kept.outline.push(term, at - after);
        self.write(now, Write { after, anew: None, term, runs, kept: None }, out);
    }

    /// Gives up the records behind this position.
    fn take_back(&mut self, position: u64) {
        self.kept.take_back(position);
        self.durable = self.durable.min(position);
        self.writes.iter_mut().for_each(|write| write.end = write.end.min(position));
        self.is_changed = true;
    }

    fn commit(&mut self, position: u64, out: &mut Vec<Out>) {
        if position <= self.committed {
            return;
        }
        self.committed = position;
        while self.kept.later.first().is_some_and(|(listed, _)| *listed <= position) {
            self.kept.settled = self.kept.later.remove(0);
        }
        self.kept.outline.forget(position);
        out.push(Out::Committed(position));
    }
}
