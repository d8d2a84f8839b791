//! What a replica must not forget: its term and its vote, which term wrote what, and who the members are.

use alloc::vec::Vec;

use crate::codec::{BufferTooSmall, DecodeError, Reader, VARINT_MAX, Wire, Writer};
use crate::identity::EntityId;

/// Most nodes that keep one log.
pub const MAX_MEMBERS: usize = 16;
/// Most of them that vote; one more while they change.
pub const MAX_VOTERS: usize = 7;
/// Most nodes in a list while it changes.
pub(super) const MAX_LISTED: usize = 2 * MAX_MEMBERS;
/// Terms of which a replica knows where they end. Those of more are forgotten, the oldest first.
const MAX_TERMS: usize = 2_048;
/// So many of them may be replaced, and the outline still counts as [full](Outline::is_full).
const TAKEN_BACK: usize = 16;
/// Ends of terms that a leader is told to find out where a log leaves its own.
const TOLD: usize = 64;
const VERSION: u8 = 1;
/// The version of a mark that names a leader.
const LED: u8 = 2;
/// That of one with a [chosen](Policy::chosen) voter, whether it names a leader or not.
const CHOSEN: u8 = 3;
/// Added to the count of an aim whose voters are placed.
const PLACED: u8 = 128;
/// And to that of a log that has had all its first voters.
const FOUNDED: u8 = 64;

/// A position, and the term in which its record was written. Of two logs the one with the greater last place is ahead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The term; 0 before the first record.
    pub term: u64,
    /// The position, from 1.
    pub position: u64,
}

impl Place {
    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { term: number(r, "term")?, position: number(r, "position")? })
    }

    pub(super) fn write(self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u64(self.term)?;
        w.u64(self.position)
    }
}

/// A term or a position: small enough that nobody can make one overflow.
pub(super) fn number(r: &mut Reader<'_>, what: &'static str) -> Result<u64, DecodeError> {
    let value = r.u64(what)?;
    if value > VARINT_MAX { Err(DecodeError::TooLarge { what, value, limit: VARINT_MAX }) } else { Ok(value) }
}

/// Which term wrote which records. Two logs with the same term at a position are equal up to there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Outline {
    /// The last record that is gone, as all before it.
    pub base: Place,
    /// The last record of each term behind the base. Terms and positions rise.
    ends: Vec<Place>,
}

impl Outline {
    pub const fn new(base: Place) -> Self {
        Self { base, ends: Vec::new() }
    }

    pub fn last(&self) -> Place {
        self.ends.last().copied().unwrap_or(self.base)
    }

    /// The end of the term that wrote this position.
    pub fn end(&self, position: u64) -> Option<Place> {
        let index = self.ends.partition_point(|end| end.position < position);
        self.ends.get(index).copied().filter(|_| position > self.base.position)
    }

    /// The place at this position, if that is known.
    pub fn at(&self, position: u64) -> Option<Place> {
        if position == self.base.position {
            return Some(self.base);
        }
        self.end(position).map(|end| Place { position, ..end })
    }

    /// The last position of the term that wrote this one.
    pub fn end_at(&self, position: u64) -> u64 {
        self.end(position).map_or(position, |end| end.position)
    }

    /// How many terms have records behind this position.
    pub fn terms_behind(&self, position: u64) -> usize {
        self.ends.iter().rev().take_while(|end| end.position > position).count()
    }

    /// The last position that this term wrote; 0 if there is none.
    pub fn end_of(&self, term: u64) -> u64 {
        self.ends.iter().find(|end| end.term == term).map_or(0, |end| end.position)
    }

    /// So many records more. Says whether they are the first ones of their term.
    pub fn push(&mut self, term: u64, count: u64) -> bool {
        let position = self.last().position + count;
        match self.ends.last_mut() {
            Some(end) if end.term == term => {
                end.position = position;
                false
            }
            _ => {
                self.ends.push(Place { term, position });
                true
            }
        }
    }

    /// Forgets the records behind this position.
    pub fn take_back(&mut self, position: u64) {
        if position <= self.base.position {
            return self.ends.clear();
        }
        let index = self.ends.partition_point(|end| end.position < position);
        self.ends.truncate(index + 1);
        if let Some(end) = self.ends.get_mut(index) {
            end.position = position;
        }
    }

    /// The records up to this position are gone. Says whether that is news.
    pub fn trim(&mut self, position: u64) -> bool {
        let Some(base) = self.at(position).filter(|base| *base != self.base) else { return false };
        self.base = base;
        self.ends.retain(|end| end.position > position);
        true
    }

    /// Keeps the number of terms in its bounds; what is not committed stays.
    pub fn forget(&mut self, committed: u64) {
        while let Some(oldest) = self.ends.first().copied()
            && self.ends.len() > MAX_TERMS
            && oldest.position <= committed
        {
            self.trim(oldest.position);
        }
    }

    /// Whether it has about as many terms as it keeps, so that all copies forget those before the base, whatever they have trimmed. Some
    /// that were not committed may have been taken back since.
    pub const fn is_full(&self) -> bool {
        self.ends.len() + TAKEN_BACK >= MAX_TERMS
    }

    /// The base and the newest ends, which say where another log leaves this one.
    pub fn ends(&self) -> Vec<Place> {
        let skip = self.ends.len().saturating_sub(TOLD - 1);
        core::iter::once(&self.base).chain(self.ends.iter().skip(skip)).copied().collect()
    }

    /// The newest place that this log and one with these ends have in common.
    pub fn common(&self, theirs: &[Place]) -> Option<Place> {
        theirs.iter().enumerate().rev().find_map(|(index, their)| {
            // Of one term's records both have the first ones.
            let own = self.ends.iter().rev().chain([&self.base]).find(|own| own.term == their.term)?;
            let position = own.position.min(their.position);
            // Unless a voter has forgotten the term, and used it again elsewhere. Then the same records would be offered without end.
            let is_theirs =
                theirs.iter().take(index).next_back().is_none_or(|before| before.position < position);
            self.at(position).filter(|place| place.term == their.term && is_theirs)
        })
    }

    /// Ends at this position: records that were appended since it was written are of the last term.
    pub fn reach(&mut self, position: u64) {
        if let Some(end) = self.ends.last_mut() {
            end.position = end.position.max(position);
        }
    }
}

/// A node that keeps the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    /// The node.
    pub node: EntityId,
    /// Which copy of the log: a number that is drawn with its folder, and ends with it.
    pub replica: u64,
    /// Whether it votes. Others only learn.
    pub votes: bool,
    /// It is a learner in the place of a lost copy that was to vote until all voters of the aim do. It gets that vote back.
    pub is_heir: bool,
}

impl Member {
    /// A voter, or a learner that is no heir.
    pub const fn new(node: EntityId, replica: u64, votes: bool) -> Self {
        Self { node, replica, votes, is_heir: false }
    }
}

/// Who keeps a log, and who should.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Members {
    /// Who does. The leader makes it equal to `aim`, step by step.
    pub list: Vec<Member>,
    /// Which nodes should, and whether they should vote. The first ones lead if they can.
    pub aim: Vec<(EntityId, bool)>,
    /// What the leader may change by itself.
    pub policy: Policy,
}

/// What the members of a log have agreed on about who votes and who leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Policy {
    /// Nobody named the voters: the leader moves them to better places.
    pub is_placed: bool,
    /// This voter of the aim leads whenever it can; else the one that is nearest to a majority.
    pub preferred: Option<EntityId>,
    /// This voter of the aim does not vote yet, and nobody has named it: a leader has chosen it, and may choose another one.
    pub chosen: Option<EntityId>,
    /// An earlier list had all the voters of its aim, so nobody waits for those that this one lacks.
    pub was_founded: bool,
}

impl Members {
    /// Whether a log can have this aim: 1 to 7 voters, 16 nodes in all, none twice.
    pub(super) fn is_possible(aim: &[(EntityId, bool)]) -> bool {
        let voters = aim.iter().filter(|(_, votes)| *votes).count();
        (1..=MAX_VOTERS).contains(&voters)
            && aim.len() <= MAX_MEMBERS
            && is_unique(aim.iter().map(|(node, _)| node))
    }

    /// Whether there are nodes that should vote, and all of them do.
    pub(super) fn has_all_voters(&self) -> bool {
        let votes = |node: &EntityId| self.voters().any(|voter| voter.node == *node);
        !self.aim.is_empty() && self.aim.iter().all(|(node, is_voter)| !is_voter || votes(node))
    }

    /// Whether all first voters vote, or did so once.
    pub(super) fn is_founded(&self) -> bool {
        self.policy.was_founded || self.has_all_voters()
    }

    /// Whether this copy votes, or is a learner that should.
    pub(super) fn may_lead(&self, replica: u64) -> bool {
        let member = self.list.iter().find(|member| member.replica == replica);
        member.is_some_and(|member| member.votes || member.is_heir || self.aim.contains(&(member.node, true)))
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.list.iter().filter(|member| member.votes)
    }
}

fn is_unique<'a>(nodes: impl Iterator<Item = &'a EntityId> + Clone) -> bool {
    nodes.clone().enumerate().all(|(n, node)| !nodes.clone().take(n).any(|other| other == node))
}

fn role(r: &mut Reader<'_>, last: u8) -> Result<u8, DecodeError> {
    match r.u8("votes")? {
        role if role <= last => Ok(role),
        _ => Err(DecodeError::Invalid("votes")),
    }
}

/// How many follow.
fn count(byte: u8) -> Result<usize, DecodeError> {
    let (value, limit) = (usize::from(byte), MAX_LISTED);
    if value > limit {
        return Err(DecodeError::TooLarge { what: "members", value: value as u64, limit: limit as u64 });
    }
    Ok(value)
}

impl Wire for Members {
    const NAME: &'static str = "replica-members";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut members = Self::default();
        for _ in 0..count(r.u8("members")?)? {
            let (node, replica, role) = (EntityId(r.array("node")?), r.u64("replica")?, role(r, 2)?);
            members.list.push(Member { node, replica, votes: role == 1, is_heir: role == 2 });
        }
        let aimed = r.u8("members")?;
        members.policy.is_placed = aimed & PLACED != 0;
        members.policy.was_founded = aimed & FOUNDED != 0;
        for _ in 0..count(aimed & !(PLACED | FOUNDED))? {
            let (node, role) = (EntityId(r.array("node")?), role(r, 3)?);
            let only = if role == 2 { &mut members.policy.preferred } else { &mut members.policy.chosen };
            if role >= 2 && only.replace(node).is_some() {
                return Err(DecodeError::Invalid("votes"));
            }
            members.aim.push((node, role > 0));
        }
        let is_list = is_unique(members.list.iter().map(|member| &member.node));
        if !is_list || !is_unique(members.aim.iter().map(|(node, _)| node)) {
            return Err(DecodeError::Invalid("members"));
        }
        Ok(members)
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u8(self.list.len() as u8)?;
        for Member { node, replica, votes, is_heir } in &self.list {
            w.put(&node.0)?;
            w.u64(*replica)?;
            w.u8(if *is_heir { 2 } else { u8::from(*votes) })?;
        }
        let placed = if self.policy.is_placed { PLACED } else { 0 };
        let founded = if self.policy.was_founded { FOUNDED } else { 0 };
        w.u8(self.aim.len() as u8 | placed | founded)?;
        for (node, votes) in &self.aim {
            w.put(&node.0)?;
            w.u8(match Some(*node) {
                it if it == self.policy.preferred => 2,
                it if it == self.policy.chosen => 3,
                _ => u8::from(*votes),
            })?;
        }
        Ok(())
    }
}

/// What a replica must not forget. It is written together with the records that it belongs to: as a mark of the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Kept {
    /// The number of this copy, never 0.
    pub(super) replica: u64,
    pub(super) term: u64,
    /// The copy that it voted for in this term; 0: none.
    pub(super) vote: u64,
    /// The copy that has written its records of this term; 0: it has none, or does not know.
    pub(super) leader: u64,
    pub(super) outline: Outline,
    /// The newest committed list of members, with its position.
    pub(super) settled: (u64, Members),
    /// Lists behind it, which may still be taken back.
    pub(super) later: Vec<(u64, Members)>,
}

impl Kept {
    /// A copy without records, which learns who the members are from their leader. `replica` is a random number other than 0 that
    /// no copy ever had: one whose files are gone, damaged or restored from a backup begins with a new one.
    pub fn new(replica: u64) -> Self {
        let (outline, settled) = (Outline::default(), (0, Members::default()));
        Self { replica, term: 0, vote: 0, leader: 0, outline, settled, later: Vec::new() }
    }

    /// The first copy of a new log. It leads alone, and makes the nodes of `aim` members. Nothing is safe from the loss of this node
    /// before they are.
    pub fn founder(replica: u64, me: EntityId, aim: Vec<(EntityId, bool)>) -> Self {
        let list = [Member::new(me, replica, true)].into();
        Self { settled: (0, Members { list, aim, policy: Policy::default() }), ..Self::new(replica) }
    }

    /// The number of this copy.
    pub const fn replica(&self) -> u64 {
        self.replica
    }

    /// The log has another list at this position. So the one before it is committed: no leader writes a list earlier. Else a batch with many
    /// of them would make this too large for a mark.
    pub(super) fn list(&mut self, position: u64, members: Members) {
        if let Some(before) = self.later.pop() {
            self.settled = before;
        }
        self.later = [(position, members)].into();
    }

    /// Forgets the records behind this position.
    pub(super) fn take_back(&mut self, position: u64) {
        self.outline.take_back(position);
        self.later.retain(|(listed, _)| *listed <= position);
    }

    /// From now on it is another copy with the same records, which has promised nothing. `random` is new with each opening.
    pub(super) fn renew(&mut self, random: u64) {
        let number = crate::hash::of(&[random.to_le_bytes(), self.replica.to_le_bytes()].concat());
        (self.replica, self.vote) = (number.max(1), 0);
    }

    /// The oldest version that can say all of it.
    fn version(&self) -> u8 {
        match self.leader {
            _ if self.later.iter().chain([&self.settled]).any(|(_, it)| it.policy.chosen.is_some()) => CHOSEN,
            0 => VERSION,
            _ => LED,
        }
    }

    /// Whether a newer version has written this mark. Its commit has a checksum, so that is no damage.
    pub(super) fn is_newer(mark: &[u8]) -> bool {
        mark.first().is_some_and(|version| *version > CHOSEN)
    }

    /// From this position on, at which its records end, this copy is the only member.
    pub(super) fn alone(&mut self, me: EntityId, position: u64) {
        let (_, members) = Self::founder(self.replica, me, [(me, true)].into()).settled;
        (self.settled, self.later) = ((position, members), Vec::new());
    }

    /// Whether nothing was appended since it was made [alone](Self::alone).
    pub(super) fn is_just_alone(&self, me: EntityId) -> bool {
        let mut alone = self.clone();
        alone.alone(me, self.outline.last().position);
        alone == *self
    }

    /// The newest list of members, committed or not: it counts from the moment when it is in the log.
    pub(super) fn newest(&self) -> &(u64, Members) {
        self.later.last().unwrap_or(&self.settled)
    }
}

impl Wire for Kept {
    const NAME: &'static str = "replica-kept";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version @ VERSION..=CHOSEN = r.u8("version")? else {
            return Err(DecodeError::Invalid("version"));
        };
        let (replica, term, vote) = (r.u64("replica")?, number(r, "term")?, r.u64("vote")?);
        let leader = if version >= LED { r.u64("leader")? } else { 0 };
        let mut outline = Outline::new(Place::read(r)?);
        for _ in 0..r.u16("terms")? {
            let (end, last) = (Place::read(r)?, outline.last());
            let is_new = end.term > last.term || outline.ends.is_empty() && end.term == last.term;
            if !is_new || end.position <= last.position {
                return Err(DecodeError::NotCanonical("terms"));
            }
            outline.ends.push(end);
        }
        let settled = (number(r, "position")?, Members::decode(r)?);
        let mut later = Vec::new();
        for _ in 0..r.u16("lists")? {
            later.push((number(r, "position")?, Members::decode(r)?));
        }
        let kept = Self { replica, term, vote, leader, outline, settled, later };
        if kept.version() == version { Ok(kept) } else { Err(DecodeError::NotCanonical("version")) }
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        let leader = (self.version() >= LED).then_some(self.leader);
        w.u8(self.version())?;
        for number in [self.replica, self.term, self.vote].into_iter().chain(leader) {
            w.u64(number)?;
        }
        self.outline.base.write(w)?;
        w.u16(self.outline.ends.len() as u16)?;
        self.outline.ends.iter().try_for_each(|end| end.write(w))?;
        let list = |w: &mut Writer<'_>, (position, members): &(u64, Members)| {
            w.u64(*position)?;
            members.encode(w)
        };
        list(w, &self.settled)?;
        w.u16(self.later.len() as u16)?;
        self.later.iter().try_for_each(|later| list(w, later))
    }
}
