//! How much a copy keeps: it trims below snapshots, holds on to those that others fetch, and makes room on a full disk.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use super::super::quorum::{is_majority, of_majority};
use super::lease::{Headway, Lease};
use super::{Base, Opening, Other, Phase, Replicated, Told};
use crate::identity::EntityId;
use crate::replica::disk::{EARLIER, FOLDS, REMOVED, first_kept, folds_in, removed_in};
use crate::replica::message::Message;
use crate::replica::saved::{
    FoundSnapshots, MAX_FOLDS, Misses, Offers, Roll, Saved, Snapshots, narrow, pass_over, put_last,
};
use crate::replica::upkeep::{Holds, Room, Upkeep, WhenFull};
use crate::replica::{In, Kept, Member, Members, Note, Place, Replica};
use crate::time::{Duration, Instant};

/// A disk that is full for no longer costs nobody the vote, and no copy the records before a base.
const SHORTAGE: Duration = Duration::from_secs(5);
/// So many bytes of records may come while a member catches up, however little is kept: that takes round trips and syncs, too.
const HEAD_START: u64 = 16 << 20;
/// Most bytes of the mark with the names of folds: others need their room.
const MAX_PROMISED: usize = 4 << 10;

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
    /// Bytes of the newest records that it keeps; `None`: all.
    pub keep: Option<u64>,
    /// Bytes of its snapshots,
    bytes: u64,
    /// whether they stay for a member,
    lends: bool,
    lease: Lease,
    /// and who has not got those before them.
    misses: Misses,
    /// While one of those has missed too many: the last position that was applied, since when, and how long until the log rests.
    rests: Option<(u64, Instant, Duration)>,
    /// Where the oldest snapshot ends that stays beside a newer one.
    spare: Option<u64>,
    /// The disk has just refused a snapshot that was fetched.
    is_refused: bool,
    headway: Headway,
    /// Snapshots that are offered, but did not come.
    stalled: BTreeSet<Saved>,
    /// The folds that are open on this node.
    open: Vec<String>,
    /// What its HOLDS says of its newest list of members: the position, and the hash of those voters.
    listed: u64,
    voters: (Vec<(EntityId, u64)>, u64),
    /// See [`Replicated::call_roll`].
    question: u64,
    /// From this position on files are gone that it may have removed or lost. Its snapshots will show which.
    unexplained: Option<u64>,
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
        self.trims() && self.snapshots.own().into_iter().flatten().any(|saved| !saved.note.is_forgotten())
    }

    /// Most bytes of records that it has to keep for a member that takes them twice as fast as they are appended.
    fn most(&self) -> u64 {
        self.keep.unwrap_or(0).saturating_mul(2).saturating_add(HEAD_START + 4 * self.bytes)
    }

    /// Whether this copy has no room, as it tells the others.
    pub const fn is_full(&self) -> bool {
        self.full_since.is_some()
    }

    /// Whether a fold is open on this node.
    pub const fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    fn note_list(&mut self, (listed, members): &(u64, Members)) {
        self.said += u64::from(core::mem::replace(&mut self.listed, *listed) != *listed);
        let voters = || members.voters().map(|it| (it.node, it.replica));
        if !voters().eq(self.voters.0.iter().copied()) {
            let bytes = voters().flat_map(|(node, copy)| node.0.into_iter().chain(copy.to_le_bytes()));
            self.voters = (voters().collect(), crate::hash::of(&Vec::from_iter(bytes)));
            self.said += 1;
        }
    }

    /// If no records come, the next snapshot is the last one: nobody can miss it.
    pub fn rest(&mut self, now: Instant) {
        if self.rests.take_if(|(_, since, pause)| *since + *pause <= now).is_some() {
            self.misses.rest();
        }
    }

    pub fn due(&self) -> Option<Instant> {
        self.rests.map(|(_, since, pause)| since + pause).into_iter().chain(self.lease.due()).min()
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

/// Whether a node takes records and snapshots now. One that waits for a place gets none.
fn can_fetch(replica: &Replica, node: &EntityId, other: &Other) -> bool {
    let Members { list, aim, .. } = replica.members();
    let is_member = list.iter().any(|it| it.node == *node) || aim.iter().any(|(it, _)| it == node);
    is_member && replica.hears(node) && other.room == Room::Enough
}

impl Other {
    /// Whether its disk hangs, or it waits for a record that this leader cannot read.
    fn stands_still(&self, replica: &Replica) -> bool {
        self.standing.hangs || self.feed.starved_in(replica.term()).is_some()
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

    /// What its folder has of snapshots, long before they are checked and it is [told](Self::handle_saved) which they are. It keeps room for
    /// the next ones, and takes the records behind them for lost if their files are gone.
    pub fn found_snapshots(&mut self, found: FoundSnapshots) {
        self.trimming.bytes = found.bytes;
        self.explain_missing_files(found.through);
    }

    /// An earlier snapshot stays beside one that is ahead of the records, and needs those behind this position. It counts from the next
    /// [`Self::handle_saved`] on.
    pub const fn keep_for_spare(&mut self, position: Option<u64>) {
        self.trimming.spare = position;
    }

    /// This is durable here of each fold, in the place of what was before; [`Told::Offers`] says what should be. Until it is told for the
    /// first time, the copy trims nothing, and does not begin behind records that the leader lacks. The snapshots have so many `bytes`.
    pub fn handle_saved(&mut self, now: Instant, mut saved: Vec<Saved>, bytes: u64) {
        self.trimming.bytes = bytes;
        saved.truncate(MAX_FOLDS);
        self.promise(&saved);
        let needed = saved.iter().filter(|it| !it.note.is_forgotten());
        self.explain_missing_files(needed.map(Saved::covers).min().unwrap_or(u64::MAX));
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

    /// Has a mark say which folds there are, those that are needed first. Their files say the same, so nothing waits for it.
    fn promise(&mut self, saved: &[Saved]) {
        let (forgotten, needed): (Vec<_>, Vec<_>) = saved.iter().partition(|it| it.note.is_forgotten());
        let mut names = String::new();
        for word in needed.into_iter().chain(forgotten).map(|it| it.note.word(&it.name)) {
            if names.len() + word.len() < MAX_PROMISED {
                names.extend([&word, " "]);
            }
        }
        self.disk.folds = Some(names.trim_end().into());
    }

    /// The notes of this copy by the names of their folds, as its marks have them: their files may be lost.
    pub fn promised(&self) -> BTreeMap<String, Note> {
        folds_in(self.disk.files.marked(FOLDS)).map(|(name, note)| (name.into(), note)).collect()
    }

    /// Whether the disk has just refused a snapshot that was fetched. Meanwhile no other copy holds its snapshots back for this one.
    pub fn handle_refused(&mut self, now: Instant, is_refused: bool) {
        self.trimming.is_refused = is_refused;
        self.settle(now);
    }

    /// Another chunk of a snapshot that is fetched is on the disk. Without that, others stop holding theirs back for this copy after a minute.
    pub fn handle_fetched(&mut self, now: Instant) {
        self.trimming.headway.has_fetched = true;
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
        self.trimming.snapshots.count_anew();
        self.trimming.said += 1;
        self.settle(now);
    }

    /// Asks all to say anew what they hold, if this number is greater than the last. [`Standings::answered`](crate::replica::Standings::answered)
    /// reaches it when a majority of the voters has.
    pub fn call_roll(&mut self, now: Instant, question: u64) {
        if self.trimming.question < question {
            self.trimming.question = question;
            self.trimming.said += 1;
            self.settle(now);
        }
    }

    /// The folds that are open on the other members that this copy can talk to; one may be named more than once.
    pub fn open_elsewhere(&self) -> impl Iterator<Item = &String> {
        self.others.values().filter(|other| other.is_up).flat_map(|other| &other.open)
    }

    /// The snapshots of newer programs that other members hold in the place of this copy's, or held when they were last heard.
    pub fn newer_elsewhere(&self) -> impl Iterator<Item = &Saved> {
        self.trimming.snapshots.newer()
    }

    /// The snapshots of connected members that would replace this copy's. Those that are ahead of its records are not offered yet.
    pub fn better_elsewhere(&self) -> impl Iterator<Item = &Saved> {
        self.trimming.snapshots.better().map(|(_, saved)| saved)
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

    /// The fold with the oldest snapshot, or none, if the copy has far more records behind that than it is to keep; and their bytes.
    pub fn overdue(&self) -> Option<(&str, u64)> {
        let (files, most) = (&self.disk.files, self.trimming.most());
        let own =
            self.trimming.snapshots.own().filter(|_| self.trimming.keep.is_some() && files.size() > most)?;
        let oldest = own.iter().filter(|it| !it.note.is_forgotten()).min_by_key(|it| it.covers())?;
        Some((oldest.name.as_str(), files.bytes_behind(oldest.covers()))).filter(|(_, bytes)| *bytes > most)
    }

    /// The last position that this copy does not have any more, or never had.
    pub fn gone(&self) -> u64 {
        self.disk.summary.gone.max(self.disk.files.oldest() - 1)
    }

    /// The same, or a later one of its oldest files, if those are lost and no patch has that.
    pub fn lacking(&self) -> u64 {
        self.last_lost().max(self.gone())
    }

    /// The last such one, also before a gap; or 0. Nobody reads within one.
    pub fn last_lost(&self) -> u64 {
        let Some(lost) = self.disk.files.lost().filter(|_| !planted!(StandInCounts)) else { return 0 };
        let had = self.disk.earlier().chain(Some(self.gone() + 1..lost.end));
        let had = had.map(|it| it.start..it.end.min(lost.end));
        had.filter_map(|it| self.beside.last_unpatched(it)).max().unwrap_or(0)
    }

    /// The copy is opened. It notes only afterwards which files it has removed: so if it had a reason to remove more, its marks do not say
    /// whether it did. Nor do damaged ones.
    pub(super) fn miss_lost_files(&mut self, kept: &Kept) {
        if self.mending.rebuilds {
            return;
        }
        let files = &mut self.disk.files;
        let earlier = files.marked(EARLIER).filter(|_| self.disk.keeps_all && !planted!(EarlierWithheld));
        let first = first_kept(removed_in(files.marked(REMOVED), kept), self.disk.summary.gone, earlier);
        if self.trimming.when_full == WhenFull::Trim || files.may_have_trimmed() {
            self.trimming.unexplained = (first < files.oldest() && !planted!(LostIsTrimmed)).then_some(first);
        } else {
            files.expect_from(first);
        }
    }

    /// It has a snapshot `through` this position of each fold that is needed, so it has removed no record behind that.
    fn explain_missing_files(&mut self, through: u64) {
        if let Some(first) = self.trimming.unexplained.take() {
            let through = if planted!(TrimmedIsLost) { 0 } else { through };
            self.disk.files.expect_from(first.max(through.saturating_add(1)));
        }
    }

    /// The members that have no room.
    pub(super) fn full(&self) -> Vec<EntityId> {
        let others = self.others.iter().filter(|(_, other)| other.room.is_full()).map(|(node, _)| *node);
        self.trimming.full_since.map(|_| self.me).into_iter().chain(others).collect()
    }

    /// See [`Status::without_snapshot`](crate::replica::Status::without_snapshot).
    pub(super) fn without_snapshot(&self) -> Vec<EntityId> {
        let snapshots = &self.trimming.snapshots;
        let others = self.others.iter().filter(|(_, other)| other.is_up);
        let others = others.map(|(node, other)| {
            (*node, snapshots.has_heard(node).then(|| other.lacks.0 || snapshots.is_unaware(node)))
        });
        let all = others.chain([(self.me, snapshots.own().map(|_| self.lacks_snapshot()))]);
        all.filter(|(_, lacks)| lacks.unwrap_or_else(|| snapshots.has_any())).map(|(node, _)| node).collect()
    }

    /// See [`Status::undeclared`](crate::replica::Status::undeclared) and [`unnoted`](crate::replica::Status::unnoted).
    pub(super) fn unaware(&self, replica: &Replica) -> [Vec<EntityId>; 2] {
        let members = replica.members().list.iter().map(|it| it.node);
        let all = members.filter(|node| replica.hears(node)).chain([self.me]);
        let unnoted = Vec::from_iter(all.filter(|node| !self.trimming.snapshots.has_noted(node, self.me)));
        [unnoted.iter().copied().filter(|node| !self.has_said(replica, node)).collect(), unnoted]
    }

    fn lacks_snapshot(&self) -> bool {
        let (snapshots, gone) = (&self.trimming.snapshots, self.gone());
        let lost = Some(self.lacking()).filter(|lost| *lost > gone);
        snapshots.lacks(gone)
            || lost.is_some_and(|it| snapshots.may_lack(it) || snapshots.is_outdone(self.disk.visible_at(it)))
            || snapshots.lacks(self.mending.lost)
            || snapshots.may_lack(self.disk.hole) && !planted!(HoleForgotten)
            || snapshots.is_outdone(snapshots.gap())
            || snapshots.is_blank()
    }

    /// The last record for readers that is gone.
    pub(super) fn last_missed(&self) -> u64 {
        self.disk.visible_at(self.gone())
    }

    /// Does what follows from the state that it is in. Whether the replica was told something.
    pub(super) fn trim(&mut self, now: Instant) -> bool {
        let (Phase::Keeping(replica, _), None) = (&self.phase, self.trimming.unexplained) else {
            return false;
        };
        let voters: Vec<EntityId> = replica.members().voters().map(|voter| voter.node).collect();
        let (base, committed) = (replica.kept.outline.base.position, replica.committed);
        self.trimming.note_list(replica.kept.newest());
        let roll = self.roll(replica, &voters);
        let may_trim = self.knows_folds(replica) || self.trims_in_need(now, replica);
        let holders = self.holders(now, replica, &voters);
        let bound = if may_trim { self.trimming.snapshots.bound(self.me, &holders) } else { 0 };
        // After a crash the copy reads all records again of which its disk does not say that they are committed.
        let unneeded = bound.min(self.trimming.spare.unwrap_or(u64::MAX)).max(self.disk.summary.gone);
        self.trimming.snapshots.keep_away(|node| replica.members().list.iter().any(|it| it.node == *node));
        let lent = self.lend(now);
        let unneeded = if let Lent::RecordsBehind(had) = lent { unneeded.min(had) } else { unneeded };
        let unneeded = unneeded.min(self.had_by_archives().unwrap_or(u64::MAX));
        self.disk.files.protect(unneeded.min(self.disk.settled) + 1);
        self.make_room(now);
        self.trimming.snapshots.has_records(self.last_missed(), self.disk.summary.applied);
        let Trimming { snapshots, open, .. } = &mut self.trimming;
        let open = |node: &EntityId| match self.others.get(node) {
            _ if *node == self.me => &open[..],
            other => other.map_or(&[][..], |other| &other.open),
        };
        if snapshots.count(self.me, roll, open) {
            self.told.push_back(Told::Standings(snapshots.standings().clone()));
        }
        self.measure_extent();
        self.say_what_it_holds();
        let gone = self.gone();
        self.beside.trim(self.disk.readable(0).start - 1);
        let is_trimmed = base < gone && gone <= committed;
        if is_trimmed {
            self.raft(now, In::Trimmed(gone));
        }
        // As a write of the replica, that commit shows a disk which hangs in the removal.
        if self.disk.note_removed()
            && let Phase::Keeping(replica, _) = &mut self.phase
        {
            replica.write_kept(now, &mut self.out);
            self.carry_out();
        }
        self.send_base_to_full(now);
        let has_begun = self.approach_base(now);
        // Who lends to a member behind a base takes only snapshots without which it could not go on.
        let applied = self.disk.summary.applied;
        let applied =
            if matches!(lent, Lent::Snapshots) { self.trimming.lease.exempt().min(applied) } else { applied };
        let base = self.base.as_ref().filter(|base| base.has_searched || self.cannot_search(now, base));
        // A fold takes it that there is no snapshot with lost records unless one is offered.
        let lacks = base.map_or(gone, |base| base.at.position).max(self.mending.lost);
        let unawaited = base.map(|base| self.unawaited(base)).unwrap_or_default();
        let mut offers = self.trimming.snapshots.offers(applied, lacks, &unawaited);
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
            put_last(&mut offers, &unawaited);
            narrow(&mut offers, &base.leader, base.at.position);
        }
        if offers != self.trimming.offers {
            self.trimming.offers.clone_from(&offers);
            self.told.push_back(Told::Offers(offers));
        }
        self.say_headway(now);
        is_trimmed || has_begun
    }

    fn roll(&self, replica: &Replica, voters: &[EntityId]) -> Roll {
        let Trimming { listed, voters: (_, hash), question, .. } = self.trimming;
        let other = |node: &EntityId| self.others.get(node).filter(|_| *node != self.me);
        let is_older = |it: &Other| it.listed <= replica.kept.settled.0 && !planted!(FullVoterUncounted);
        let is_alike = |it: &Other| it.voters == hash || is_older(it) || planted!(OldVotersForget);
        let witnesses = Vec::from_iter(self.witnesses(replica));
        let alike = Vec::from_iter(witnesses.iter().copied().filter(|node| other(node).is_none_or(is_alike)));
        let has_said = |node: &EntityId| self.has_said(replica, node);
        let answer = |node: &EntityId| {
            other(node).filter(|_| !planted!(ForgottenFromMemory)).map_or(question, |it| it.answer)
        };
        let of_these = |nodes: &[EntityId]| {
            of_majority(nodes.iter().filter(|node| has_said(node)).map(answer), voters.len()).unwrap_or(0)
        };
        let silent = self.others.iter().filter(|(node, other)| other.is_up && !replica.hears(node));
        // A newer list may have more members.
        let is_all = |it: &Member| has_said(&it.node) && other(&it.node).is_none_or(|it| it.listed <= listed);
        Roll {
            answered: of_these(&alike),
            reached: of_these(voters),
            voters: voters.into(),
            witnesses,
            alike,
            silent: silent.map(|(node, _)| *node).collect(),
            hears_all: replica.members().list.iter().all(is_all) || planted!(LateMemberUnasked),
            knows_gap: replica.leader().is_some_and(|it| has_said(&it))
                || self.trimming.is_full()
                || planted!(DoomedReturns),
        }
    }

    /// Those of whom a majority has to hold a snapshot before this copy does without its records. One that catches up may have a list
    /// whose `voters` are long gone, and no room for the records up to the next one: it goes by its leader.
    fn holders(&self, now: Instant, replica: &Replica, voters: &[EntityId]) -> Vec<EntityId> {
        let has_said = |node: &&EntityId| **node == self.me || self.trimming.snapshots.has_heard(node);
        let are_gone = !is_majority(voters.iter().filter(has_said).count(), voters.len());
        // A list in which the leader votes may be the newest one, and the others only slow to speak.
        let may_lag = |leader: &EntityId| !voters.contains(leader) || self.needs_room(now);
        match replica.leader().filter(|leader| *leader != self.me && are_gone && may_lag(leader)) {
            Some(leader) => [leader].into(),
            None => voters.into(),
        }
    }

    /// Whether a majority of the voters has said which folds there are, or its leader has heard one. Its own disk may not have all of them: a
    /// new copy takes records at once. One that lags may have a list of those who voted long ago.
    pub(super) fn knows_folds(&self, replica: &Replica) -> bool {
        let has_noted = |leader: &EntityId| {
            let is_said = self.others.get(leader).is_some_and(|it| it.has_noted) || planted!(LeaderBelieved);
            is_said && self.trimming.snapshots.has_heard(leader)
        };
        replica.leader().is_some_and(|leader| has_noted(&leader))
            || !self.lags(replica) && self.has_word_of_majority(replica)
    }

    /// Whether a majority of the voters has said what they hold, and so one of them has named each fold.
    fn has_word_of_majority(&self, replica: &Replica) -> bool {
        is_majority(self.witnesses(replica).count(), replica.members().voters().count())
    }

    /// The voters whose word counts. One that is silent may have noted a fold since, and one that has lost its copy has forgotten all.
    fn witnesses<'a>(&'a self, replica: &'a Replica) -> impl Iterator<Item = EntityId> + 'a {
        let copy = |node: &EntityId| {
            if *node == self.me { Some(replica.copy()) } else { self.others.get(node)?.copy }
        };
        let said = replica.members().voters().filter(|it| self.has_said(replica, &it.node));
        said.filter(move |it| copy(&it.node) == Some(it.replica)).map(|it| it.node)
    }

    fn has_said(&self, replica: &Replica, node: &EntityId) -> bool {
        let snapshots = &self.trimming.snapshots;
        if *node == self.me {
            snapshots.own().is_some()
        } else {
            replica.hears(node) && snapshots.has_heard(node)
        }
    }

    /// Whether it has to trim for a write without which it will learn no more about the folds. One that has taken a new number hears nobody
    /// before that. Or the election waits for its vote, and its list may be too old to have the copies that the other voters have now.
    fn trims_in_need(&self, now: Instant, replica: &Replica) -> bool {
        let voters = || replica.members().voters();
        let is_awaited = || {
            let said = voters().filter(|it| self.has_said(replica, &it.node));
            !replica.hears_leader()
                && is_majority(said.count(), voters().count())
                && !planted!(OldCopiesAwaited)
        };
        self.mending.is_renewed && self.cannot_trim(now)
            || self.stays_full(now) && self.needs_room(now) && is_awaited()
    }

    /// Whether a member, which may be this one, is known to keep the records for all folds. Only such ones make a new majority. Before a log
    /// is founded it has no folds.
    pub(super) fn keeps_folds(&self, replica: &Replica) -> impl Fn(&EntityId) -> bool {
        let (is_new, knows) = (!replica.members().is_founded(), self.has_word_of_majority(replica));
        move |node| is_new || knows && self.trimming.snapshots.has_noted(node, self.me)
    }

    /// While a member catches up, its leader stays with the snapshots that it has, and so with the records behind them. Else they could
    /// be replaced faster than they are fetched, for ever. Without snapshots it keeps the records that the member lacks: else the next
    /// ones could be gone whenever that has answered a BASE.
    ///
    /// For a member that has the records and keeps missing snapshots, any copy passes on no new ones. It still takes those of others:
    /// else two copies could wait for each other.
    fn lend(&mut self, now: Instant) -> Lent {
        let Phase::Keeping(replica, _) = &self.phase else { return Lent::Nothing };
        let (gone, has_room) = (self.gone(), self.has_room_to_lend(replica));
        let (files, trimming) = (&self.disk.files, &mut self.trimming);
        let has_caught_up = |matched: u64| {
            matched >= replica.kept.outline.base.position
                && trimming.keep.is_none_or(|keep| files.bytes_behind(matched + 1) <= keep / 2)
        };
        // Behind which position those members need the records.
        let (mut needed, mut is_renewed) = (None::<u64>, false);
        let has_snapshot = trimming.snapshots.own().into_iter().flatten().any(|it| it.covers() > 0);
        for (node, other) in self.others.iter_mut().filter(|(_, other)| other.feed.is_behind) {
            other.feed.is_behind = !replica.lead.matched(node).is_some_and(has_caught_up)
                || other.feed.awaits_hole()
                || planted!(LendsForEver);
            // Only snapshots have a lease, which ends the wait for one that stands still.
            let is_awaited = other.feed.is_behind && (has_snapshot || !other.stands_still(replica));
            if is_awaited && replica.is_leader() && can_fetch(replica, node, other) {
                let had = replica.lead.matched(node).unwrap_or(0).max(gone);
                needed = Some(had.min(needed.unwrap_or(u64::MAX)));
                is_renewed |= other.gets_on;
            }
        }
        let waiting = trimming.misses.waiting(&trimming.snapshots);
        let mut is_missed = false;
        for (node, other) in &mut self.others {
            let is_awaited = waiting.contains(node) && can_fetch(replica, node, other);
            is_renewed |= core::mem::take(&mut other.gets_on) && is_awaited;
            is_missed |= is_awaited;
        }
        let pause = Duration::from_secs(trimming.misses.seconds_to_rest());
        let applied = self.disk.summary.applied;
        let since = trimming.rests.filter(|(last, ..)| *last == applied).map_or(now, |(_, since, _)| since);
        trimming.rests = (!waiting.is_empty()).then_some((applied, since, pause));
        // One that is too slow must not fill this disk.
        let most = trimming.most();
        let can_keep = |from: u64| has_room && files.bytes_behind(from) <= most;
        // The records for a fold that nobody computes stay in any case.
        let can_lend = || trimming.snapshots.oldest_to_replace(&trimming.open).map_or(has_room, can_keep);
        let is_wanted = (needed.is_some() || is_missed) && has_snapshot && can_lend();
        let lends = trimming.lease.lasts(now, is_wanted, is_renewed, applied);
        if core::mem::replace(&mut trimming.lends, lends) != lends {
            self.told.push_back(Told::Lends(lends));
        }
        match needed {
            Some(_) if lends => Lent::Snapshots,
            Some(had) if !has_snapshot && can_keep(had) => Lent::RecordsBehind(had),
            _ => Lent::Nothing,
        }
    }

    /// A full voter may have to trim before anything can be committed, and that takes newer snapshots.
    fn has_room_to_lend(&self, replica: &Replica) -> bool {
        let is_full = |node: &EntityId| {
            replica.hears(node) && self.others.get(node).is_some_and(|it| it.room.is_full())
        };
        !self.disk.is_full()
            && !self.disk.reserve.is_short()
            && !replica.members().voters().any(|voter| is_full(&voter.node))
    }

    /// If it leads and trims: the position behind which it keeps the records for members that keep everything. A majority commits without
    /// one that is a little further away, and that would have a gap for good. One that is too slow must not fill this disk.
    fn had_by_archives(&self) -> Option<u64> {
        let Phase::Keeping(replica, _) = &self.phase else { return None };
        if !replica.is_leader() || !self.trimming.trims() || planted!(ArchiveOutrun) {
            return None;
        }
        // Other logs may need the room. One that fetches snapshots behind a BASE is waited for as long as those are lent.
        let gets_on = |it: &Other| !it.stands_still(replica) && (!it.feed.is_behind || self.trimming.lends);
        let archives = self.others.iter().filter(|(_, other)| other.extent.is_of_archive());
        let archives = archives.filter(|(node, other)| gets_on(other) && can_fetch(replica, node, other));
        let had = archives.map(|(node, _)| replica.lead.matched(node).unwrap_or(0).max(self.gone()));
        let had = had.filter(|had| self.disk.files.bytes_behind(*had) <= self.trimming.most()).min();
        had.filter(|_| self.has_room_to_lend(replica))
    }

    /// Renews the leases of those who hold their snapshots back for this copy. It does not know who does.
    fn say_headway(&mut self, now: Instant) {
        let Trimming { headway, offers, snapshots, .. } = &mut self.trimming;
        if headway.is_news(now, self.disk.summary.end, !offers.is_empty()) && snapshots.has_any() {
            for (node, other) in self.others.iter().filter(|(_, other)| other.is_up) {
                let message = Message::Headway.bytes().into();
                self.told.push_back(Told::Send { to: *node, link: other.link, message });
            }
        }
    }

    fn say_what_it_holds(&mut self) {
        let Trimming { snapshots, room, said, open, listed, voters, question, .. } = &self.trimming;
        let Some(own) = snapshots.own() else { return };
        let (lacks, gap) =
            (self.lacks_snapshot(), snapshots.gap().max(self.disk.visible_at(self.last_lost())));
        for (node, other) in self.others.iter_mut().filter(|(_, other)| other.is_up) {
            // Who has not said what it holds may have the snapshot, or have trimmed beyond the records here.
            let lacks = lacks || !snapshots.has_heard(node) && own.iter().any(|it| !it.note.is_forgotten());
            if core::mem::replace(&mut other.told_lacks, (lacks, gap)) != (lacks, gap) {
                let message = Message::Lacks(lacks, gap).bytes().into();
                self.told.push_back(Told::Send { to: *node, link: other.link, message });
            }
        }
        for (node, other) in self.others.iter_mut().filter(|(_, other)| other.is_up && other.said != *said) {
            other.said = *said;
            if core::mem::replace(&mut other.told_bytes, self.trimming.bytes) != self.trimming.bytes {
                let message = Message::Upkeep(Upkeep::Size(self.trimming.bytes)).bytes().into();
                self.told.push_back(Told::Send { to: *node, link: other.link, message });
            }
            let (room, voters, question, answer) = (*room, voters.1, *question, other.question);
            let (listed, list, open) = (*listed, own.clone(), open.clone());
            let holds = Holds { room, listed, voters, question, answer, list, open };
            let message = Message::Upkeep(Upkeep::Holds(holds)).bytes().into();
            self.told.push_back(Told::Send { to: *node, link: other.link, message });
        }
        let Phase::Keeping(replica, _) = &self.phase else { return };
        let has_noted = replica.is_leader() && self.keeps_folds(replica)(&self.me);
        for (node, other) in self.others.iter_mut().filter(|(_, other)| other.is_up) {
            if core::mem::replace(&mut other.told_noted, has_noted) != has_noted {
                let message = Message::Noted(has_noted).bytes().into();
                self.told.push_back(Told::Send { to: *node, link: other.link, message });
            }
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
            let helps =
                if disk.files.is_full() { disk.files.lacks_room() } else { !disk.reserve.expects_room() };
            if trimming.when_full == WhenFull::Trim && helps {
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
}
