//! A copy that lacks records which its leader cannot send. It puts the BASE or the hole off, takes what other members still have, and goes
//! on behind the rest once it has snapshots for that.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::mem::{discriminant, replace, take};

use super::pull::{Lack, Need, PATIENCE, Search, placed};
use super::{Other, Phase, Replicated};
use crate::identity::EntityId;
use crate::log::MAX_RUN;
use crate::replica::upkeep::Answer;
use crate::replica::{Frame, Hole, In, Member, Place, Say};
use crate::time::Instant;

/// So many more seconds a copy without a vote gives an archive that has stopped amid the records before a base; and any copy gives a
/// member that is heard, and does not answer.
const RESTART: u8 = 60;

/// A BASE or a hole that waits: the records up to its end may still be there, and else snapshots have to stand in for them.
#[derive(Debug)]
pub(super) struct Base {
    pub leader: EntityId,
    link: u64,
    frame: Frame,
    pub at: Place,
    /// By the list that came with it: that of this copy may be years old.
    voters: Vec<Member>,
    /// Who may have the records: the leader, and then the nearest.
    sources: Vec<EntityId>,
    /// It asks the other voters, too.
    asks_all: bool,
    search: Search,
    /// Who has given the last ones. Once some have come, it asks for the next ones while it writes.
    giver: Option<EntityId>,
    /// For so many seconds none have come.
    idle: u8,
    /// It does without those that it still lacks.
    pub has_searched: bool,
    missing: Missing,
}

/// The members that a copy has waited for in vain since it had last caught up. Under load that wait brings the next BASE about: if it waited
/// for them again, it would never catch up. So they are asked only if they seem well by then.
#[derive(Debug, Default)]
pub(super) struct Forgone {
    nodes: BTreeSet<EntityId>,
    /// That counts only for this link with a leader.
    link: u64,
}

/// Records before a base that those who have answered lack for good.
#[derive(Clone, Copy, Debug, Default)]
struct Missing {
    from: u64,
    through: u64,
    /// A disk has lost them, so later ones may still be there.
    is_damage: bool,
    /// Where the term of the first one ends, or a later one that stands in for it.
    term_ends: Option<Place>,
    /// The last one that a member has trimmed, of the member that has the most.
    trimmed: Option<Place>,
}

impl Missing {
    /// One more member lacks these.
    fn narrow(&mut self, its: Self) {
        let known = if self.from == its.from { *self } else { its };
        *self = Self {
            from: its.from,
            through: known.through.min(its.through),
            is_damage: known.is_damage || its.is_damage,
            term_ends: known.term_ends.into_iter().chain(its.term_ends).min(),
            trimmed: known.trimmed.into_iter().chain(its.trimmed).min_by_key(|it| it.position),
        };
    }
}

impl Base {
    pub const fn due(&self) -> Option<Instant> {
        self.search.due
    }

    /// Whether this copy has a vote.
    fn counts_on(&self, copy: u64) -> bool {
        self.voters.iter().any(|voter| voter.replica == copy)
    }
}

impl Replicated {
    /// Gives a frame back, unless it is a BASE or a hole that would make this copy do without records.
    pub(super) fn put_off(&mut self, now: Instant, leader: EntityId, frame: Frame) -> Option<Frame> {
        let (Phase::Keeping(replica, _), Some(other)) = (&mut self.phase, self.others.get(&leader)) else {
            return Some(frame);
        };
        let (at, members) = match &frame.say {
            Say::Base { at, members, .. } => (*at, members.clone()),
            Say::Batch { before, committed, term, runs } if replica.has(*before) => {
                if before.position >= *committed {
                    self.forgone.nodes.clear();
                }
                let [run] = &runs[..] else { return Some(frame) };
                let Ok(Some(Hole { settled: (_, members), .. })) = Hole::of(run) else { return Some(frame) };
                (Place { term: *term, position: before.position + u64::from(run.len()) }, members)
            }
            _ => return Some(frame),
        };
        if frame.log != replica.log
            || replica.has(at)
            || !replica.heed(now, leader, frame.term, &mut self.out)
        {
            return Some(frame);
        }
        // Another record is committed there, so none of its own from there on is. They go before it fetches snapshots: should it be
        // recovered, it could not tell that those have other records.
        if replica.last().position >= at.position {
            // Logs have a run whole or not at all. Its writer would not know a part, and append all of it once more.
            let first = self.disk.recent.start_of(at.position).unwrap_or(at.position);
            replica.take_back(replica.committed.max(first - 1));
            replica.settle(now, &mut self.out);
        }
        // The leader that wrote the base had these records before it, so they are committed. Nobody else may have them any more.
        replica.commit(replica.kept.outline.end_of(at.term), &mut self.out);
        let (link, voters) = (other.link, Vec::from_iter(members.voters().copied()));
        let is_alike =
            |base: &Base| base.link == link && discriminant(&base.frame.say) == discriminant(&frame.say);
        if let Some(earlier) = self.base.take().filter(is_alike) {
            self.base = Some(Base { frame, at, voters, giver: None, ..earlier });
            return None;
        }
        if replace(&mut self.forgone.link, link) != link || planted!(SilenceForgotten) {
            self.forgone.nodes.clear();
        }
        // For those of a hole the leader has asked them all.
        let is_hole = !matches!(frame.say, Say::Base { .. });
        // Who keeps only the newest records may have no room for all that others have.
        let asks_all = is_hole || self.trimming.keep.is_none();
        let sources = if is_hole { Vec::new() } else { self.sources(leader, &voters, asks_all) };
        let ((search, giver, idle, missing), has_searched) = (Default::default(), sources.is_empty());
        self.base = Some(Base {
            leader,
            link,
            frame,
            at,
            voters,
            sources,
            asks_all,
            search,
            giver,
            idle,
            has_searched,
            missing,
        });
        None
    }

    fn sources(&self, leader: EntityId, voters: &[Member], asks_all: bool) -> Vec<EntityId> {
        let others = voters.iter().map(|voter| voter.node).chain(self.archive.map(|(node, _)| node));
        let others = others.filter(|node| asks_all && *node != self.me);
        let is_well = |it: &Other| it.is_up && !it.is_silent && !it.pulls.is_owed() && !it.room.is_full();
        let is_asked = |node: &EntityId| {
            !self.forgone.nodes.contains(node) || self.others.get(node).is_some_and(is_well)
        };
        [leader].into_iter().chain(others.filter(is_asked)).collect()
    }

    /// Asks for the next records before the base, or begins there. Whether it did that.
    pub(super) fn approach_base(&mut self, now: Instant) -> bool {
        let (Phase::Keeping(replica, _), Some(mut base)) = (&self.phase, self.base.take()) else {
            return false;
        };
        if base.frame.term != replica.term()
            || self.others.get(&base.leader).is_none_or(|it| it.link != base.link)
        {
            return false;
        }
        // Then it is this node that is cut off, and the silence of the others says nothing.
        if !replica.hears(&base.leader) {
            self.base = Some(Base { search: Search::default(), idle: 0, ..base });
            self.others.values_mut().for_each(|other| other.pulls.waited = 0);
            return false;
        }
        let has_all = replica.has(base.at);
        if !has_all && !base.has_searched {
            if base.asks_all && self.trimming.keep.is_some() && !self.needs_records(&base) {
                (base.sources, base.asks_all) = ([base.leader].into(), false);
            }
            self.search(now, &mut base);
        }
        let unawaited = self.unawaited(&base);
        let is_covered =
            self.trimming.snapshots.cover(base.at.position, &base.leader, &unawaited) || planted!(BaseBare);
        if !has_all && base.has_searched && is_covered && !base.asks_all && self.needs_records(&base) {
            let sources = self.sources(base.leader, &base.voters, true);
            self.base = Some(Base { sources, asks_all: true, has_searched: false, idle: 0, ..base });
            return true;
        }
        if !has_all && base.has_searched && is_covered && self.bridge(now, &mut base) {
            self.base = Some(base);
            return true;
        }
        if has_all || base.has_searched && is_covered {
            self.archive = None;
            self.raft(now, In::Frame { from: base.leader, frame: base.frame });
            return true;
        }
        self.base = Some(base);
        false
    }

    /// Whether it would lose a fold behind this base. The leader may have lost files, and take their records for trimmed; the others keep
    /// those for the fold, and so would this copy.
    fn needs_records(&self, base: &Base) -> bool {
        let has_records = self.disk.summary.visible > 0 && !planted!(LossPassedOn);
        has_records && self.trimming.snapshots.would_part(self.last_missed(), base.at.position)
    }

    /// The members whose snapshots it does not wait for, as if they were away. The log may stand while a voter waits, so that awaits only the
    /// leader, and the voters that answer. Any other copy awaits all: it would get its vote without that state.
    pub(super) fn unawaited(&self, base: &Base) -> Vec<EntityId> {
        let Phase::Keeping(replica, _) = &self.phase else { return Vec::new() };
        if !base.counts_on(replica.copy()) || planted!(LearnerAwaited) {
            return Vec::new();
        }
        let is_awaited = |node: &EntityId, other: &Other| {
            let answers = replica.hears(node) && !other.standing.hangs;
            *node == base.leader || answers && base.voters.iter().any(|voter| voter.node == *node)
        };
        self.others.iter().filter(|(node, other)| !is_awaited(node, other)).map(|(node, _)| *node).collect()
    }

    /// Gets past the next records, which nobody has, so that it can take those behind them: with a hole if they are damaged, and else by
    /// beginning behind them. Whether it did.
    fn bridge(&mut self, now: Instant, base: &mut Base) -> bool {
        let (Phase::Keeping(replica, _), Say::Base { visible, listed, members, .. }) =
            (&mut self.phase, &base.frame.say)
        else {
            return false;
        };
        let Missing { from, through, is_damage, term_ends, trimmed } = take(&mut base.missing);
        if from != replica.committed + 1 {
            return false;
        }
        // A hole says that no voter has them, and states may go on without them for that.
        let is_asked = |node: &EntityId| *node == self.me || base.sources.contains(node);
        let is_lost = is_damage && members.voters().all(|voter| is_asked(&voter.node));
        let is_of_use = |it: &Place| it.position < base.at.position && self.trimming.keep.is_none();
        let settled = (*listed, members.clone());
        // With the term of the record before, a former leader would take its own records there for these.
        if let Some(end) = term_ends.filter(|_| is_lost && !planted!(DamageEndsSearch)) {
            let last = through.min(base.at.position).min(from + u64::from(MAX_RUN) - 1).min(end.position);
            let hole = Hole { visible: last.min(*visible), settled };
            let run = hole.run(replica.log, Place { position: from, ..end }, last);
            replica.learn(now, end.term, [run].into(), Some(base.at), &mut self.out);
            base.idle = 0;
        } else if let Some(last) = trimmed.filter(|it| is_of_use(it) && !planted!(GapEndsSearch)) {
            // The wait for those who are away does not begin anew: the others would trim on meanwhile, again and again.
            let last = Place { term: last.term.min(base.at.term), ..last };
            replica.leave_out(now, last, last.position.min(*visible), settled, &mut self.out);
        }
        base.has_searched = replica.committed < from;
        !base.has_searched
    }

    /// Asks the next member, or gives up.
    fn search(&mut self, now: Instant, base: &mut Base) {
        let Phase::Keeping(replica, _) = &self.phase else { return };
        if base.search.tick(now, &self.others) {
            if let Some((_, left)) = self.archive.as_mut().filter(|_| base.idle > PATIENCE) {
                *left = left.saturating_sub(1);
            }
            base.idle = base.idle.saturating_add(1);
            // Else it may be this node that is cut off. And a leader that does not answer has its time once it leads no more.
            let counts = self.others.get(&base.leader).is_some_and(|it| !it.pulls.is_owed());
            for Other { pulls, .. } in self.others.values_mut().filter(|it| counts && it.pulls.is_owed()) {
                pulls.waited = pulls.waited.saturating_add(1);
            }
        }
        // No faster than the disk takes them, and not before that is rid of what was given up.
        let is_writing = !replica.writes.is_empty();
        if is_writing && !(base.giver.is_some() && self.disk.has_room(0)) {
            return;
        }
        base.sources.sort_by_key(|node| (*node != base.leader, self.remoteness(node)));
        let heard = base.sources.iter().filter(|node| replica.hears(node));
        let heard = heard.filter_map(|node| self.others.get_key_value(node));
        let from = replica.committed + 1;
        if let Some(node) = base.search.turn(now, from, heard) {
            self.pull(node, Need::Base, from, base.at.position);
            if base.giver == Some(node) {
                self.pull_ahead(node, from);
            }
            return;
        }
        if is_writing {
            return;
        }
        // A voter does not wait: the log may stand until it has answered.
        let has_time = !base.counts_on(replica.copy());
        let awaits_archive = has_time && matches!(self.archive, Some((_, 1..)));
        // The leader is waited for as long as it leads. Others count as heard, too, while this node is cut off for less than its `silence`.
        let is_awaited = |(node, it): (&EntityId, &Other)| {
            let waited = if planted!(PullAwaitedAnew) { base.idle } else { base.idle.max(it.pulls.waited) };
            let may_answer = replica.hears(node) && (has_time || !it.standing.hangs) && waited <= RESTART;
            base.search.lack_of(node) == Some(Lack::Late) && (*node == base.leader || may_answer)
        };
        let awaits_answer = self.others.iter().any(is_awaited);
        let may_have = |node: &&EntityId| base.search.lack_of(node) != Some(Lack::ForGood);
        let is_gone = !base.sources.iter().any(|node| may_have(&node));
        if is_gone || base.idle > PATIENCE && !awaits_archive && !awaits_answer {
            self.forgone
                .nodes
                .extend(base.sources.iter().filter(|node| **node != base.leader).filter(may_have));
            (base.search, base.has_searched) = (Search::default(), true);
            base.missing.is_damage &= is_gone;
        }
    }

    /// A member that was asked for records before a base answers.
    pub(super) fn pulled_for_base(&mut self, now: Instant, node: EntityId, from: u64, answer: Answer) {
        let (Phase::Keeping(replica, _), Some(base)) = (&mut self.phase, &mut self.base) else { return };
        if base.has_searched || from != replica.committed + 1 || base.frame.term != replica.term() {
            return;
        }
        if node == base.leader && base.search.lack_of(&node) == Some(Lack::Late) {
            // This node may have been cut off, so the silence of the others has said nothing.
            base.idle = 0;
        }
        match answer {
            Answer::Records { term, runs } => {
                // They may have been asked for under another leader, whose base was further on.
                let runs = placed(from, runs).0.between(from, base.at.position);
                replica.learn(now, term, runs, Some(base.at), &mut self.out);
                if replica.committed < from {
                    return base.search.pass(node, Lack::ForNow);
                }
                base.giver = Some(node);
                self.forgone.nodes.remove(&node);
                (base.idle, self.archive) = (0, self.trimming.keep.is_none().then_some((node, RESTART)));
            }
            Answer::NotNow => base.search.pass(node, Lack::ForNow),
            Answer::Lost(through, term_ends) => {
                base.missing.narrow(Missing { from, through, is_damage: true, term_ends, trimmed: None });
                base.search.pass(node, Lack::ForGood);
            }
            Answer::Trimmed(last) => {
                // One that trims may remove the next ones while they are fetched. A new copy had better begin later than have a gap.
                let is_archive = self.others.get(&node).is_some_and(|it| it.extent.is_of_archive());
                let is_of_use = last.term > 0 && (is_archive || self.disk.summary.visible > 0);
                let (through, trimmed) = (last.position, is_of_use.then_some(last));
                base.missing.narrow(Missing { from, through, is_damage: false, term_ends: None, trimmed });
                self.archive.take_if(|(archive, _)| *archive == node);
                base.search.pass(node, Lack::ForGood);
            }
        }
    }
}
