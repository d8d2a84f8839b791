//! How a replicated log stands, as one of its nodes sees it.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::quorum::is_majority;
use super::{Member, Replica};
use crate::identity::EntityId;
use crate::time::Duration;

/// How a replicated log stands, as one of its nodes sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Status {
    /// The log's number, which is the same on all members; `None` while this node has no copy. A log that is recovered gets another one.
    pub log: Option<u64>,
    /// Who leads; `None` while nobody is elected, or this node cannot reach who is.
    pub leader: Option<EntityId>,
    /// Rises with each election.
    pub term: u64,
    /// How often this node saw the lead go to another node, since it opened the log.
    pub leader_changes: u64,
    /// The voter that leads whenever it can; `None`: the one that is nearest to a majority does.
    pub preferred: Option<EntityId>,
    /// Whether the log chooses its voters itself, as nobody has named them.
    pub is_placed: bool,
    /// While there is no log yet: nodes that have opened it, and do not answer or cannot be reached.
    pub awaited: Vec<EntityId>,
    /// While this node would found the log: those that answer, and keep it from that. They have been told that the log exists, or who is to
    /// vote; or they have lost a copy of it. Any other node is among them for a round trip.
    pub dissenters: Vec<EntityId>,
    /// The last position that is known to be committed.
    pub committed: u64,
    /// While this node has no leader: the term and the position of the last record on its disk, committed or not. An election prefers the copy of
    /// which this is greater. After several elections in a row, another one may still have confirmed records that this one lacks.
    pub end: Option<(u64, u64)>,
    /// All nodes that keep the log or are about to; those that are to vote come first.
    pub members: Vec<MemberStatus>,
    /// Whether this node has a leader, and all records of the leaders before it, and is not making up for records that the leader has
    /// removed. Else what it appends waits.
    pub is_current: bool,
    /// The same, but it may still lack records of the leaders before: after an election one that lags is not current until it has come so far.
    pub is_following: bool,
    /// How many records that this node appended may be in the log or not, since it opened it: it had sent them, and then missed records
    /// that its leader has trimmed. Their receipts say so, too.
    pub unsure: u64,
    /// How many records this copy has given up since it was opened, and has not seen committed: those that it wrote while it was on the losing
    /// side of a partition, and the [unsure](Self::unsure) ones. It keeps the newest of them aside.
    pub aside: u64,
    /// Whether its disk has no room, or may not be written. Others go on without it.
    pub is_full: bool,
    /// The members of which that is so, among this one and those that it can talk to.
    pub full: Vec<EntityId>,
    /// Whether a write has waited for its disk longer than a leader would: for 1 s, or more if the disk was slow before.
    pub is_hanging: bool,
    /// The members of which that is so, among this one and those that it can talk to.
    pub hanging: Vec<EntityId>,
    /// Whether the leader says that it cannot read the record which this copy needs next, and has not got it from another member yet.
    pub is_starved: bool,
    /// Whether there is a leader, but no majority of the voters takes records: their disks are full or hang, or they have lost their copies. The leader also counts those that
    /// are [starved](Self::is_starved), or that it does not hear; others cannot know of them.
    pub is_blocked: bool,
    /// Whether it was closed, or has failed. All else is then as it was last.
    pub has_ended: bool,
    /// Whether the log, or only this copy, stands until full disks have room, which a snapshot of a fold on this node may give them. While
    /// a fold is open, this copy gets what is committed already, as far as it has room.
    pub is_jammed: bool,
    /// Positions whose records its disk has lost, and for which somebody waits until another member has sent them.
    pub damaged: Vec<Range<u64>>,
    /// If this copy keeps everything: the positions that it lacks for good, as the others had trimmed them when it came so far. Those before
    /// its first record are among them, and it keeps records back to the 256th gap.
    pub gaps: Vec<Range<u64>>,
    /// Nodes that keep another log under the same name; or other confirmed records, as a voter has forgotten some.
    pub strangers: Vec<EntityId>,
    /// Whether a stranger of the second kind has a leader, too, and at least as many voters; or several, while this copy is the only one.
    /// Nothing tells users the two sides apart, so this node serves no events to others meanwhile.
    pub is_outnumbered: bool,
    /// Whether a member has said that it has a fold which is not forgotten, or too few voters have said yet that they have none.
    pub may_have_folds: bool,
    /// The members that it hears, and that have not said yet which folds they have; also this one. Each reads its folder `snapshots` first.
    /// Until then the log may have folds that nobody else knows of.
    pub undeclared: Vec<EntityId>,
    /// The same, and those that have yet to note a fold of the voters in that folder. They get no vote meanwhile.
    pub unnoted: Vec<EntityId>,
    /// The folds for which a majority of the voters keeps records, as far as this node has seen since it opened the log.
    pub folds: Vec<String>,
    /// Those of them which it has not yet seen a majority of the voters able to compute, each from all records or from a snapshot of those that
    /// it has removed. One disk may be all that such a state has. That passes once it is open on a member that has what it needs.
    pub fragile_folds: Vec<String>,
    /// The members that need a snapshot for records which they do not have, and have heard of a member that holds one, or all the records; or have not said
    /// yet what they hold, or have not noted a fold that another one has. Among this one and those that it can talk to. Until they have fetched it, that state may be lost with the others.
    pub without_snapshot: Vec<EntityId>,
    /// The members without a vote that keep everything, and have old records which every voter lacks that is to do the same, if there is such
    /// a voter. These records are lost with them. Among this one and those that it can talk to, but for those that want no vote. A voter that is
    /// away counts with what it has said last, if this member has heard it since it opened the log.
    pub sole_archives: Vec<EntityId>,
}

/// Why a member gets no new records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Stall {
    /// It was closed, or an error has ended it: only opening it again helps.
    #[error("its copy is closed or has failed")]
    Ended,
    /// See [`Status::is_full`].
    #[error("its disk is full")]
    Full,
    /// See [`Status::is_hanging`].
    #[error("its disk hangs")]
    Hanging,
    /// Nobody is elected, or it is cut off from who is.
    #[error("it has no leader")]
    Leaderless,
    /// See [`Status::is_starved`].
    #[error("the leader cannot read the next record for it")]
    Starved,
    /// The leader has not taken its copy in yet, or it makes up for records that the leader has removed.
    #[error("it does not follow the leader yet")]
    Joining,
    /// See [`Status::is_blocked`]. Nothing is wrong with this member.
    #[error("too few voters can write")]
    Blocked,
}

/// A node that keeps a replicated log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The node.
    pub node: EntityId,
    /// Whether it votes. Others only learn the records.
    pub votes: bool,
    /// Its node has another copy than the one that had the vote, so it counts for no majority. Only a majority gives the new one a vote.
    /// A follower that lags does not know that.
    #[serde(default)]
    pub has_lost_vote: bool,
    /// Whether it is to vote; a new voter does as soon as it has the records.
    pub is_to_vote: bool,
    /// Whether this node hears it.
    pub is_heard: bool,
    /// How many committed positions it lacks. The leader knows that of all that have answered it, others of themselves.
    pub lag: Option<u64>,
    /// How long ago the first of them was committed; zero if it lacks none. Only the leader knows that, for as far back as it has had the log
    /// open.
    pub lag_time: Option<Duration>,
}

impl Status {
    /// `is_lost` says whether the node of a voter has another copy.
    pub(super) fn of(replica: &Replica, is_lost: impl Fn(&Member) -> bool) -> Self {
        let (leader, outline) = (replica.leader.filter(|_| replica.hears_leader()), &replica.kept.outline);
        let last = outline.at(replica.durable).unwrap_or(outline.base);
        let members = replica.members();
        let is_aimed_at = |node: &EntityId| members.aim.iter().any(|(other, _)| other == node);
        let leaving = members.list.iter().filter(|member| !is_aimed_at(&member.node));
        let all = members.aim.iter().copied().chain(leaving.map(|member| (member.node, false)));
        let member = |(node, is_to_vote): (EntityId, bool)| {
            let is_me = node == replica.me;
            let has = if is_me { Some(replica.durable) } else { replica.lead.has(&node) };
            let voter = members.voters().find(|voter| voter.node == node);
            MemberStatus {
                node,
                votes: voter.is_some(),
                has_lost_vote: voter.is_some_and(&is_lost),
                is_to_vote,
                is_heard: is_me || replica.hears(&node),
                lag: has.map(|has| replica.committed.saturating_sub(has)),
                lag_time: None,
            }
        };
        Self {
            leader,
            end: leader.is_none().then_some((last.term, last.position)),
            log: Some(replica.log),
            term: replica.term(),
            preferred: members.policy.preferred,
            is_placed: members.policy.is_placed,
            committed: replica.committed,
            members: all.map(member).collect(),
            ..Self::default()
        }
    }

    /// What keeps new records from this node; of several reasons the one that may have caused the others. `None`: it knows of nothing, but may
    /// [lag](MemberStatus::lag). Each election is a stall, so a health check should bear one for some seconds.
    pub const fn stall(&self) -> Option<Stall> {
        match self {
            Self { has_ended: true, .. } => Some(Stall::Ended),
            Self { is_full: true, .. } => Some(Stall::Full),
            Self { is_hanging: true, .. } => Some(Stall::Hanging),
            Self { leader: None, .. } => Some(Stall::Leaderless),
            Self { is_starved: true, .. } => Some(Stall::Starved),
            Self { is_following: false, .. } => Some(Stall::Joining),
            Self { is_blocked: true, .. } => Some(Stall::Blocked),
            _ => None,
        }
    }

    /// The nodes that vote.
    pub fn voters(&self) -> impl Iterator<Item = EntityId> {
        self.members.iter().filter(|member| member.votes).map(|member| member.node)
    }

    /// How many votes are in reach: of the voters that this node hears, and that are not known to have [lost](MemberStatus::has_lost_vote) theirs.
    pub fn votes_heard(&self) -> usize {
        self.members.iter().filter(|it| it.votes && it.is_heard && !it.has_lost_vote).count()
    }

    /// Whether [those](Self::votes_heard) are a majority. Then the log goes on by itself as soon as their disks take records.
    pub fn hears_majority(&self) -> bool {
        is_majority(self.votes_heard(), self.voters().count())
    }
}
