//! How much a copy keeps: it trims below snapshots, begins behind what the leader has trimmed, and makes room on a full disk.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::discriminant;

use super::mend::{PATIENCE, up_to};
use super::{Opening, Other, Phase, REST, Replicated, Told};
use crate::identity::EntityId;
use crate::log::Run;
use crate::replica::message::Message;
use crate::replica::saved::{Form, MAX_FOLDS, Misses, Offers, Saved, Snapshots, narrow, pass_over};
use crate::replica::upkeep::{Room, Upkeep, WhenFull};
use crate::replica::{Frame, In, Members, Place, Replica, Say};
use crate::time::{Duration, Instant};

/// A disk that is full for no longer costs nobody the vote, and no copy the records before a base.
const SHORTAGE: Duration = Duration::from_secs(5);
/// So many bytes of records may come while a member catches up, however little is kept: that takes round trips and syncs, too.
const HEAD_START: u64 = 16 << 20;
/// So many more turns, about a minute, a copy without a vote gives an archive that has stopped amid the records before a base.
const RESTART: u8 = 10;

#[derive(Debug, Default)]
pub(super) struct Trimming {
    pub snapshots: Snapshots,
    /// What was told last.
    offers: Offers,
    when_full: WhenFull,
    full_since: Option<Instant>,
    room: Room,
    /// Counts what this copy has had to say of itself; 0: nothing yet.
    said: u64,
    base: Option<Base>,
    /// Who has given the last records before that, under whichever leader, and how many more turns it gets.
    archive: Option<(EntityId, u8)>,
    /// Bytes of the newest records that it keeps; `None`: all.
    keep: Option<u64>,
    /// Bytes of its snapshots,
    bytes: u64,
    /// whether they stay for a member,
    lends: bool,
    /// and who has not got those before them.
    misses: Misses,
    /// While one of those has missed too many: the last position that was applied, and when the log rests if no other follows.
    rests: Option<(u64, Instant)>,
    /// The disk has just refused a snapshot that was fetched.
    is_refused: bool,
    /// Snapshots that are offered, but did not come.
    stalled: BTreeSet<Saved>,
    /// The folds that are open on this node.
    open: Vec<String>,
}

impl Trimming {
    pub fn new(keep: u64) -> Self {
        Self { keep: (keep < u64::MAX).then_some(keep), ..Self::default() }
    }

    /// Whether this copy ever removes records.
    pub fn trims(&self) -> bool {
        self.keep.is_some() || self.when_full == WhenFull::Trim
    }

    /// Whether the log has a fold, and this copy would pass on snapshots of it.
    pub fn may_offer(&self) -> bool {
        self.trims() && self.snapshots.own().into_iter().flatten().any(|saved| saved.form != Form::Forgotten)
    }

    /// Whether a fold is open on this node.
    pub const fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whether the copy has put off a BASE or a hole. It takes no new records meanwhile, and does not hear how far the log is committed.
    pub const fn is_before_base(&self) -> bool {
        self.base.is_some()
    }

    /// The link with a node has ended. No answer comes over it any more, so the node is asked again if it is back in time.
    pub fn down(&mut self, node: EntityId) {
        self.snapshots.down(node);
        if let Some(base) = self.base.as_mut().filter(|base| base.search.sources.last() == Some(&node)) {
            base.search.asked = None;
        }
    }

    /// If no records come, the next snapshot is the last one: nobody can miss it.
    pub fn rest(&mut self, now: Instant) {
        if self.rests.take_if(|(_, due)| *due <= now).is_some() {
            self.misses = Misses::default();
        }
    }

    pub fn due(&self) -> Option<Instant> {
        let search = self.base.as_ref().and_then(|base| base.search.due);
        search.into_iter().chain(self.rests.map(|(_, due)| due)).min()
    }
}

/// What a leader keeps for members that catch up.
#[derive(Clone, Copy)]
enum Lent {
    Nothing,
    /// Those that it has, and so the records behind them.
    Snapshots,
    /// It has no snapshot that would keep the records behind this position.
    RecordsBehind(u64),
}

/// A BASE or a hole that waits: the records up to its end may still be there, and else snapshots have to stand in for them.
#[derive(Debug)]
struct Base {
    leader: EntityId,
    link: u64,
    frame: Frame,
    at: Place,
    search: Search,
}

/// For the records before a base.
#[derive(Debug, Default)]
struct Search {
    /// Who may have them. The last one is asked,
    sources: Vec<EntityId>,
    /// from this position on.
    asked: Option<u64>,
    /// Who has not given the next one. They may have later ones, which the others have lost.
    passed: Vec<EntityId>,
    /// For so many seconds it has not given any, and then it is one more.
    waited: u8,
    due: Option<Instant>,
}

impl Search {
    fn is_over(&self) -> bool {
        self.sources.is_empty()
    }

    fn pass_on(&mut self) {
        self.passed.extend(self.sources.pop());
        (self.asked, self.waited, self.due) = (None, 0, None);
    }
}

impl Replicated {
    /// The same copy, which does this when its disk is full.
    #[must_use]
    pub fn when_full(mut self, what: WhenFull) -> Self {
        self.trimming.when_full = what;
        (self.disk.keeps_all, self.disk.gives_way) = (!self.trimming.trims(), what == WhenFull::Trim);
        self
    }

    /// The snapshots in its folder have so many bytes. It keeps room for the next ones before it is [told](Self::handle_saved) which they are.
    pub const fn found_snapshots(&mut self, bytes: u64) {
        self.trimming.bytes = bytes;
    }

    /// This is durable here of each fold, in the place of what was before; [`Told::Offers`] says what should be. Until it is told for the
    /// first time, the copy trims nothing, and does not begin behind records that the leader lacks. The snapshots have so many `bytes`.
    pub fn handle_saved(&mut self, now: Instant, mut saved: Vec<Saved>, bytes: u64) {
        self.trimming.bytes = bytes;
        saved.truncate(MAX_FOLDS);
        let position = saved.iter().map(Saved::covers).max().unwrap_or(0);
        self.trimming.misses.note(&self.trimming.snapshots, &saved);
        let is_first = self.trimming.snapshots.own().is_none();
        self.trimming.snapshots.hold(saved);
        self.trimming.said += 1;
        // It was catching up when the others were lost. No position that is in a snapshot may get another record.
        if let Phase::Keeping(replica, _) = &mut self.phase
            && is_first
            && self.opening == Opening::Recover
            && position > replica.last().position
        {
            let (at, members) = (Place { position, ..replica.last() }, replica.members().clone());
            replica.begin_anew(now, at, position, (position, members), &mut self.out);
        }
        self.settle(now);
    }

    /// Whether the disk has just refused a snapshot that was fetched. Meanwhile no other copy holds its snapshots back for this one.
    pub fn handle_refused(&mut self, now: Instant, is_refused: bool) {
        self.trimming.is_refused = is_refused;
        self.settle(now);
    }

    /// The fetch of this snapshot has failed, or makes no progress. Another one is offered in its place, if there is one that will do.
    pub fn handle_stalled(&mut self, now: Instant, saved: Saved) {
        self.trimming.stalled.insert(saved);
        self.settle(now);
    }

    /// These folds are open on this node, in the place of those before. The others are told.
    pub fn handle_open(&mut self, now: Instant, folds: Vec<String>) {
        self.trimming.open = folds.into_iter().filter(|name| Saved::is_name(name)).take(MAX_FOLDS).collect();
        self.trimming.said += 1;
        self.settle(now);
    }

    /// The folds that are open on the other members that this copy can talk to; one may be named more than once.
    pub fn open_elsewhere(&self) -> impl Iterator<Item = &String> {
        self.others.values().filter(|other| other.is_up).flat_map(|other| &other.open)
    }

    /// The snapshots of newer programs that other members hold in the place of this copy's, or held when they were last heard.
    pub fn newer_elsewhere(&self) -> impl Iterator<Item = &Saved> {
        self.trimming.snapshots.newer()
    }

    /// How many voters are heard and have said which snapshots they hold, this copy among them if it votes; and how many voters there are.
    pub fn voters_heard(&self) -> (usize, usize) {
        let Phase::Keeping(replica, _) = &self.phase else { return (0, 0) };
        let has_said = |node: &EntityId| {
            *node == self.me || replica.hears(node) && self.trimming.snapshots.has_heard(node)
        };
        let members = replica.members();
        (members.voters().filter(|voter| has_said(&voter.node)).count(), members.voters().count())
    }

    /// The last position that this copy does not have any more, or never had.
    pub(super) fn gone(&self) -> u64 {
        self.disk.summary.gone.max(self.disk.files.oldest() - 1)
    }

    /// The copy is opened, and has noted that the records up to `base` are gone. It notes that only afterwards, so one that removes
    /// whatever it has to for room cannot tell whether it has lost the next ones.
    pub(super) fn miss_lost_files(&mut self, base: u64) {
        if self.trimming.when_full != WhenFull::Trim {
            self.disk.files.expect_from(base.max(self.disk.summary.gone).saturating_add(1));
        }
    }

    /// The members that have no room.
    pub(super) fn full(&self) -> Vec<EntityId> {
        let others = self.others.iter().filter(|(_, other)| other.room.is_full()).map(|(node, _)| *node);
        self.trimming.full_since.map(|_| self.me).into_iter().chain(others).collect()
    }

    /// Does what follows from the state that it is in. Whether the replica was told something.
    pub(super) fn trim(&mut self, now: Instant) -> bool {
        let Phase::Keeping(replica, _) = &self.phase else { return false };
        let voters: Vec<EntityId> = replica.members().voters().map(|voter| voter.node).collect();
        let (base, committed) = (replica.kept.outline.base.position, replica.committed);
        // One that has taken a new number hears nobody before that is written.
        let may_trim = self.knows_folds(replica) || self.mending.is_renewed && self.cannot_trim(now);
        let holders = self.holders(now, replica, &voters);
        let bound = if may_trim { self.trimming.snapshots.bound(self.me, &holders) } else { 0 };
        // After a crash the copy reads all records again of which its disk does not say that they are committed.
        let unneeded = bound.max(self.disk.summary.gone);
        self.trimming.snapshots.count(self.me, &voters);
        self.trimming.snapshots.keep_away(|node| replica.members().list.iter().any(|it| it.node == *node));
        let lent = self.lend(now);
        let unneeded = if let Lent::RecordsBehind(had) = lent { unneeded.min(had) } else { unneeded };
        self.disk.files.protect(unneeded.min(self.disk.settled) + 1);
        self.make_room(now);
        self.say_what_it_holds();
        let gone = self.gone();
        self.beside.trim(self.disk.readable(0).start - 1);
        let is_trimmed = base < gone && gone <= committed;
        if is_trimmed {
            self.raft(now, In::Trimmed(gone));
        }
        self.send_base_to_full(now);
        let has_begun = self.approach_base(now);
        // Who lends to a member behind a base takes only snapshots without which it could not go on.
        let applied = if matches!(lent, Lent::Snapshots) { 0 } else { self.disk.summary.applied };
        let base = self.trimming.base.as_ref();
        let base = base.filter(|base| base.search.is_over() || self.cannot_search(now, base));
        // A fold takes it that there is no snapshot with lost records unless one is offered.
        let lacks = base.map_or(gone, |base| base.at.position).max(self.mending.lost);
        let mut offers = self.trimming.snapshots.offers(applied, lacks);
        if self.needs_room(now) {
            let useful = self.trimming.snapshots.for_room(applied);
            for (node, saved) in useful.filter(|(node, saved)| self.may_take_ahead(now, node, saved)) {
                let holders = offers.entry(saved.clone()).or_default();
                if !holders.contains(&node) {
                    holders.push(node);
                }
            }
        }
        pass_over(&mut offers, &mut self.trimming.stalled, lacks);
        if let Some(base) = base {
            narrow(&mut offers, &base.leader, base.at.position);
        }
        if offers != self.trimming.offers {
            self.trimming.offers.clone_from(&offers);
            self.told.push_back(Told::Offers(offers));
        }
        is_trimmed || has_begun
    }

    /// Those of whom a majority has to hold a snapshot before this copy does without its records. One that catches up may have a list
    /// whose `voters` are long gone, and no room for the records up to the next one: it goes by its leader.
    fn holders(&self, now: Instant, replica: &Replica, voters: &[EntityId]) -> Vec<EntityId> {
        let has_said = |node: &&EntityId| **node == self.me || self.trimming.snapshots.has_heard(node);
        let are_gone = 2 * voters.iter().filter(has_said).count() <= voters.len();
        // A list in which the leader votes may be the newest one, and the others only slow to speak.
        let may_lag = |leader: &EntityId| !voters.contains(leader) || self.needs_room(now);
        match replica.leader().filter(|leader| *leader != self.me && are_gone && may_lag(leader)) {
            Some(leader) => [leader].into(),
            None => voters.into(),
        }
    }

    /// Whether its leader or a majority of the voters has said which folds there are. Its own disk may not have all of them: a new copy
    /// takes records at once.
    fn knows_folds(&self, replica: &Replica) -> bool {
        let has_said = |node: &EntityId| self.trimming.snapshots.has_heard(node);
        let voters = || replica.members().voters();
        let said = voters().filter(|voter| voter.replica == replica.copy() || has_said(&voter.node));
        replica.leader().is_some_and(|leader| has_said(&leader)) || 2 * said.count() > voters().count()
    }

    /// While a member catches up, its leader stays with the snapshots that it has, and so with the records behind them. Else they could
    /// be replaced faster than they are fetched, for ever. Without snapshots it keeps the records that the member lacks: else the next
    /// ones could be gone whenever that has answered a BASE.
    ///
    /// For a member that has the records and keeps missing snapshots, any copy passes on no new ones. It still takes those of others:
    /// else two copies could wait for each other.
    fn lend(&mut self, now: Instant) -> Lent {
        let Phase::Keeping(replica, _) = &self.phase else { return Lent::Nothing };
        let gone = self.gone();
        let (files, trimming) = (&self.disk.files, &mut self.trimming);
        let has_caught_up = |matched: u64| {
            matched >= replica.kept.outline.base.position
                && trimming.keep.is_none_or(|keep| files.bytes_behind(matched + 1) <= keep / 2)
        };
        // Behind which position those members need the records.
        let mut needed: Option<u64> = None;
        for (node, other) in self.others.iter_mut().filter(|(_, other)| other.feed.is_behind) {
            other.feed.is_behind = !replica.lead.matched(node).is_some_and(has_caught_up)
                || other.feed.awaits_hole()
                || planted!(LendsForEver);
            let can_catch_up = replica.hears(node) && other.room == Room::Enough;
            if other.feed.is_behind && replica.is_leader() && can_catch_up {
                let had = replica.lead.matched(node).unwrap_or(0).max(gone);
                needed = Some(had.min(needed.unwrap_or(u64::MAX)));
            }
        }
        let can_fetch = |node: &EntityId| {
            replica.hears(node) && self.others.get(node).is_some_and(|it| it.room == Room::Enough)
        };
        let waiting = trimming.misses.waiting(&trimming.snapshots);
        let is_missed = waiting.iter().any(can_fetch);
        let applied = self.disk.summary.applied;
        let rests = trimming.rests.filter(|(last, _)| *last == applied).unwrap_or((applied, now + REST));
        trimming.rests = (!waiting.is_empty()).then_some(rests);
        // It may have to trim before anything can be committed, and that takes newer snapshots.
        let is_full = |node: &EntityId| {
            replica.hears(node) && self.others.get(node).is_some_and(|it| it.room.is_full())
        };
        let is_voter_full = replica.members().voters().any(|voter| is_full(&voter.node));
        // Enough for a member that takes bytes twice as fast as they are appended. One that hangs must not fill this disk.
        let most =
            trimming.keep.unwrap_or(0).saturating_mul(2).saturating_add(HEAD_START + 4 * trimming.bytes);
        let held =
            trimming.snapshots.own().into_iter().flatten().map(Saved::covers).filter(|through| *through > 0);
        let oldest = held.min();
        let has_room = !self.disk.is_full() && !self.disk.reserve.is_short() && !is_voter_full;
        let can_keep = |from: u64| has_room && files.bytes_behind(from) <= most;
        let lends = (needed.is_some() || is_missed) && oldest.is_some_and(can_keep);
        if core::mem::replace(&mut trimming.lends, lends) != lends {
            self.told.push_back(Told::Lends(lends));
        }
        match needed {
            Some(_) if lends => Lent::Snapshots,
            Some(had) if oldest.is_none() && can_keep(had) => Lent::RecordsBehind(had),
            _ => Lent::Nothing,
        }
    }

    fn say_what_it_holds(&mut self) {
        let Trimming { snapshots, room, said, open, .. } = &self.trimming;
        let Some(own) = snapshots.own() else { return };
        for (node, other) in self.others.iter_mut().filter(|(_, other)| other.is_up && other.said != *said) {
            other.said = *said;
            if core::mem::replace(&mut other.told_bytes, self.trimming.bytes) != self.trimming.bytes {
                let message = Message::Upkeep(Upkeep::Size(self.trimming.bytes)).bytes().into();
                self.told.push_back(Told::Send { to: *node, link: other.link, message });
            }
            let message = Message::Upkeep(Upkeep::Holds(*room, own.clone(), open.clone())).bytes().into();
            self.told.push_back(Told::Send { to: *node, link: other.link, message });
        }
    }

    // --- a full disk

    /// Bytes of the snapshots that this copy needs room for. One that is new, or whose own one is damaged, has to fetch what the voters
    /// hold before it can remove anything; its list may be too old to have the leader among them. What a learner says does not count: it
    /// could have all voters wait.
    fn snapshot_bytes(&self) -> u64 {
        let Phase::Keeping(replica, _) = &self.phase else { return self.trimming.bytes };
        let voters = replica.members().voters().map(|voter| voter.node).chain(replica.leader());
        let voters = voters.filter_map(|node| self.others.get(&node));
        voters.filter(|other| other.is_up).map(|other| other.bytes).fold(self.trimming.bytes, u64::max)
    }

    fn make_room(&mut self, now: Instant) {
        let bytes = self.snapshot_bytes();
        let (disk, trimming) = (&mut self.disk, &mut self.trimming);
        // The next ones may be larger, and a fold that is computed here writes one for itself first.
        disk.reserve.snapshots = bytes * (1 + u64::from(trimming.has_open())) + bytes / 4;
        if disk.is_full() {
            trimming.full_since.get_or_insert(now);
            if trimming.when_full == WhenFull::Trim && (disk.files.is_full() || !disk.reserve.expects_room())
            {
                disk.files.release_oldest();
            }
        } else if disk.is_past_full() {
            trimming.full_since = None;
        }
        let room = match trimming.full_since {
            None if trimming.is_refused => Room::OnlyRecords,
            None => Room::Enough,
            Some(since) if trimming.when_full == WhenFull::StepAside && since + SHORTAGE <= now => {
                Room::StepsAside
            }
            Some(_) => Room::Full,
        };
        trimming.said += u64::from(core::mem::replace(&mut trimming.room, room) != room);
    }

    /// A full member acknowledges nothing, so the leader would never come to tell it that its next records are gone.
    fn send_base_to_full(&mut self, now: Instant) {
        let Phase::Keeping(replica, _) = &mut self.phase else { return };
        let base = replica.kept.outline.base.position;
        for (node, _) in self.others.iter().filter(|(_, other)| other.is_up && other.room.is_full()) {
            if replica.lead.stop_waiting(node, base) {
                replica.settle(now, &mut self.out);
            }
        }
    }

    /// Whether it takes no records before a base until it has trimmed, and so needs the snapshots first. Those have to be ahead of all
    /// that its disk may hold: should it be recovered, it could not tell that they have other records.
    fn cannot_search(&self, now: Instant, base: &Base) -> bool {
        self.needs_room(now) && self.disk.ends_before(base.at.position)
    }

    fn needs_room(&self, now: Instant) -> bool {
        self.cannot_trim(now) || self.has_too_much(now)
    }

    /// Whether it was told to trim, and stays full all the same.
    fn cannot_trim(&self, now: Instant) -> bool {
        self.trimming.when_full == WhenFull::Trim && self.stays_full(now)
    }

    fn stays_full(&self, now: Instant) -> bool {
        self.trimming.full_since.is_some_and(|since| since + SHORTAGE <= now)
    }

    /// Whether it has far more records than it is to keep, or more and no room: as when it catches up with a leader that keeps all.
    fn has_too_much(&self, now: Instant) -> bool {
        let (files, spare) = (&self.disk.files, if self.stays_full(now) { 0 } else { HEAD_START });
        self.trimming.keep.is_some_and(|keep| files.bytes_behind(files.oldest()) > keep.saturating_add(spare))
    }

    /// Whether a copy that needs this node's snapshot to trim may take it, though it is ahead. Should the copy be recovered, it could not
    /// tell that a snapshot which ends among its records has other ones.
    fn may_take_ahead(&self, now: Instant, node: &EntityId, saved: &Saved) -> bool {
        let Phase::Keeping(replica, _) = &self.phase else { return false };
        if replica.leader() == Some(*node) {
            return replica.matched >= replica.last().position && !self.disk.is_replacing;
        }
        // There may be no leader before it has room for its vote.
        let is_awaited = !replica.hears_leader() && replica.hears_majority() && self.stays_full(now);
        let agrees = saved.covers() <= replica.committed && !self.disk.is_replacing;
        is_awaited && replica.hears(node) && (agrees || self.disk.ends_before(saved.covers()))
    }

    // --- beginning behind what is gone

    /// Gives a frame back, unless it is a BASE or a hole that would make this copy do without records.
    pub(super) fn put_off(&mut self, now: Instant, leader: EntityId, frame: Frame) -> Option<Frame> {
        let (Phase::Keeping(replica, _), Some(other)) = (&mut self.phase, self.others.get(&leader)) else {
            return Some(frame);
        };
        let (at, members) = match &frame.say {
            Say::Base { at, members, .. } => (*at, Some(members)),
            Say::Batch { before, term, runs, .. } if replica.has(*before) => match &runs[..] {
                [run] if run.is_hole() => {
                    (Place { term: *term, position: before.position + u64::from(run.len()) }, None)
                }
                _ => return Some(frame),
            },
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
        let is_alike = |base: &Base| {
            base.link == other.link && discriminant(&base.frame.say) == discriminant(&frame.say)
        };
        let earlier = self.trimming.base.take().filter(is_alike);
        // Who keeps only the newest records may have no room for all that others have.
        let is_source = |node: &EntityId| self.trimming.keep.is_none() && ![self.me, leader].contains(node);
        // For those of a hole the leader has asked them all.
        let sources = members
            .iter()
            .flat_map(|it| it.voters().map(|voter| voter.node).filter(is_source).chain([leader]));
        let sources = sources.collect();
        let search = earlier.map_or(Search { sources, ..Search::default() }, |base| base.search);
        self.trimming.base = Some(Base { leader, link: other.link, frame, at, search });
        None
    }

    /// Asks for the next records before the base, or begins there. Whether it did that.
    fn approach_base(&mut self, now: Instant) -> bool {
        let (Phase::Keeping(replica, _), Some(mut base)) = (&self.phase, self.trimming.base.take()) else {
            return false;
        };
        if base.frame.term != replica.term()
            || self.others.get(&base.leader).is_none_or(|it| it.link != base.link)
        {
            return false;
        }
        // Then it is this node that is cut off, and the silence of the others says nothing.
        if !replica.hears(&base.leader) {
            (base.search.waited, base.search.due) = (0, None);
            self.trimming.base = Some(base);
            return false;
        }
        if base.search.due.take_if(|due| *due <= now).is_some() {
            let source = base.search.sources.last().and_then(|node| self.others.get(node));
            base.search.waited += u8::from(!source.is_some_and(Other::is_answering));
            if base.search.waited > PATIENCE {
                base.search.pass_on();
            }
        }
        // A voter does not wait: the log may stand until it has answered.
        let votes = |members: &Members| members.voters().any(|voter| voter.replica == replica.copy());
        if let Some((archive, turns @ 1..)) = &mut self.trimming.archive
            && base.search.is_over()
            && matches!(&base.frame.say, Say::Base { members, .. } if !votes(members))
        {
            *turns -= 1;
            base.search.passed.retain(|node| node != archive);
            base.search.sources.push(*archive);
        }
        let is_covered = self.trimming.snapshots.cover(base.at.position, &base.leader) || planted!(BaseBare);
        if replica.has(base.at) || base.search.is_over() && is_covered {
            self.trimming.archive = None;
            self.raft(now, In::Frame { from: base.leader, frame: base.frame });
            return true;
        }
        // No faster than the disk takes them, and not before that is rid of what was given up.
        if let Some(node) = base.search.sources.last().copied().filter(|_| replica.writes.is_empty()) {
            let (from, through, search) = (replica.committed + 1, base.at.position, &mut base.search);
            if search.asked.is_none() && search.due.is_none() && (node == base.leader || replica.hears(&node))
            {
                search.asked = Some(from);
                self.send(node, &Message::Upkeep(Upkeep::Pull { from, through }));
            }
            // The leader is waited for as long as it leads.
            if node != base.leader {
                search.due.get_or_insert(now + REST);
            }
        }
        self.trimming.base = Some(base);
        false
    }

    /// An answer to a PULL. Gives the records back unless they were asked for to reach a base. `is_there`: the node has come so far, and
    /// can read.
    pub(super) fn before_base(
        &mut self,
        now: Instant,
        node: EntityId,
        from: u64,
        is_there: bool,
        runs: Vec<Run>,
    ) -> Option<Vec<Run>> {
        let is_asked = |search: &Search| search.sources.last() == Some(&node) && search.asked == Some(from);
        let base = self.trimming.base.as_mut().filter(|base| is_asked(&base.search));
        let (Phase::Keeping(replica, _), Some(base)) = (&mut self.phase, base) else { return Some(runs) };
        let search = &mut base.search;
        if !runs.is_empty() {
            (search.asked, search.waited, search.due) = (None, 0, None);
            self.trimming.archive = self.trimming.keep.is_none().then_some((node, RESTART));
            search.sources.splice(..0, search.passed.drain(..));
        } else if is_there {
            self.trimming.archive.take_if(|(archive, _)| *archive == node);
            search.pass_on();
        } else {
            (search.asked, search.due) = (None, search.due.or(Some(now + REST)));
        }
        if from == replica.committed + 1 && base.frame.term == replica.term() {
            // Those behind it may be of a later term.
            replica.learn(now, up_to(from, runs, base.at.position), base.at.term, &mut self.out);
        }
        None
    }
}
