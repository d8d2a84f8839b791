//! One node's copy of a replicated log, whole: its files, its part in Raft, and what its application appends.
//!
//! ```text
//! submit ─▶ Outbox ─▶ the leader's Intake ─▶ Replica ─▶ Disk ─▶ committed and durable ─▶ readers, receipts
//!                                              ▲ │
//!                                  links ──────┘ └──▶ followers
//! ```

mod archives;
mod base;
mod failure;
mod feed;
mod jam;
mod join;
mod latest;
mod lease;
mod mend;
mod pull;
mod steer;
mod trace;
mod trim;
mod voters;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;
use core::ops::Range;

use bytes::Bytes;

use super::aside::Aside;
use super::beside::Beside;
use super::disk::{Disk, Unsound, in_memory};
use super::founding::{Founding, Stand, Voters};
use super::message::Message;
use super::notes::Standings;
use super::plane::Link;
use super::saved::Offers;
use super::status::Status;
use super::upkeep::Room;
use super::writers::{Intake, Outbox, Outcome, Submission};
use super::{Frame, In, Kept, Lineage, MAX_MEMBERS, Out, Replica, Say, Site};
use crate::codec::{DecodeError, Wire};
use crate::identity::EntityId;
use crate::log::{self, Cursor, Files, FilesError, Gone, Page, Part, Run, Sizes};
use crate::storage::{StoreOp, StoreResult, Ticket};
use crate::time::{Duration, Instant};
use archives::Extent;
use base::{Base, Forgone};
use feed::Feed;
use jam::Jam;
use latest::Questions;
use mend::Mending;
use pull::Pulls;
use steer::{Standing, Steering};
use trim::Trimming;

pub use failure::Failure;
pub use mend::LEARNERS;

/// How long a full disk is left alone, and how long a log rests before it is sealed.
const REST: Duration = Duration::from_secs(1);
/// With more terms than this that its disk does not call committed, a copy notes their commit at once.
const UNNOTED: usize = 16;
/// While it waits for its disk it looks so often whether it runs itself.
const LOOK: Duration = Duration::from_millis(250);
/// Readers with this bit read for the link with the rest of the number; link 0 is this node.
const OWN: u64 = 1 << 63;

/// How a copy is opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Opening {
    /// As it is. If there is none it joins the log that others keep, or founds one with these voters.
    Join(Voters),
    /// As the only copy of a new log, with all the records that it has. It may be the backup of another node's.
    Recover,
    /// As a new copy of the same log, with the records that it has: it comes from a backup, of this node or another one.
    Restore,
}

/// What a copy tells.
#[derive(Debug)]
pub enum Told {
    /// Send a message.
    Send {
        /// To whom.
        to: EntityId,
        /// Over which link.
        link: u64,
        /// The message.
        message: Bytes,
    },
    /// Readers find what is before this position [on disk](Replicated::read), or not at all. Told before any run.
    From(u64),
    /// The next run: it is committed, and on this node's disk.
    Committed(Run),
    /// What became of the submission with these records.
    Settled(Run, Outcome),
    /// Readers have been told all that was committed, anywhere, when [`Replicated::ask_latest`] was given this number.
    Latest(u64),
    /// The [wish](Replicated::wish) of this call was carried out in that term. No call has the number if the wish is from before this copy was opened.
    Granted(u64, u64),
    /// An answer to [`Replicated::read`].
    Page(Page),
    /// Others hold these snapshots, and this copy should; then [`Replicated::handle_saved`]. In the place of what was told before.
    Offers(Offers),
    /// What it knows of the notes about folds, and which ones it should take; then [`Replicated::handle_saved`]. In the place of what was told before.
    Standings(Standings),
    /// Whether a member needs time to fetch the snapshots that this copy holds. Meanwhile none of this node's folds is to replace them.
    Lends(bool),
    /// It may have forgotten what it promised, and goes on as a new copy: without a vote until it has caught up.
    Renewed,
    /// It has ignored a message of this node.
    Unreadable(EntityId, DecodeError),
}

/// Another node that has the log open.
#[derive(Debug, Default)]
struct Other {
    link: u64,
    is_silent: bool,
    standing: Standing,
    /// What it said last, and what it was told.
    stand: Option<Stand>,
    told: Option<Stand>,
    /// The replica knows of it.
    is_up: bool,
    /// It has other records than those that are committed here. So it has another log, whatever the number of that.
    has_diverged: bool,
    /// It has said that its side has a leader.
    was_led: bool,
    /// What it has said of its own records, and whether it was told the same of those here.
    lineage: Lineage,
    knows_lineage: bool,
    /// The number of its copy, and what it was told of this one.
    copy: Option<u64>,
    told_copy: Option<u64>,
    feed: Feed,
    /// What it said of its disk, and which word of this node's it has had.
    room: Room,
    said: u64,
    /// Bytes of its snapshots, and what it was told of those here.
    bytes: u64,
    told_bytes: u64,
    /// Whether it lacks a snapshot, and its gap; and what it was told of this copy.
    lacks: (bool, u64),
    told_lacks: (bool, u64),
    /// Whether it leads, and its snapshots name all folds; and what it was told of this copy.
    has_noted: bool,
    told_noted: bool,
    /// It has just said HEADWAY.
    gets_on: bool,
    /// The positions of its records, if it keeps everything.
    extent: Extent,
    /// See [`Holds`](super::Holds).
    open: Vec<String>,
    listed: u64,
    voters: u64,
    question: u64,
    answer: u64,
    /// The last answer to its records was an ACK.
    fits: bool,
    /// The term in which this copy has dropped records from it, and not asked for them again.
    dropped: Option<u64>,
    /// The last position that it has called committed as a leader, and trimmed when it was asked for such a one.
    committed: u64,
    trimmed: u64,
    pulls: Pulls,
}

impl Other {
    /// Whether one of the two has found that they have diverged.
    const fn is_apart(&self) -> bool {
        self.has_diverged || matches!(self.stand, Some(Stand::Diverged(..)))
    }

    /// It has another log from now on, so nothing counts that it has said of this one.
    fn part(&mut self) {
        (self.is_up, self.feed, self.room) = (false, Feed::default(), Room::Enough);
        (self.committed, self.trimmed, self.dropped) = (0, 0, None);
    }
}

#[derive(Debug)]
enum Phase {
    /// The files are opened,
    Opening,
    /// and the records read that are not applied.
    Loading(Kept),
    /// There is no copy yet.
    Blank(Founding),
    /// There is one. Until it is durable others hear this of it.
    Keeping(Box<Replica>, Stand),
    Failed(Failure),
}

/// One node's copy of a replicated log. A machine: hand in what happens, then take operations and what it tells.
#[derive(Debug)]
pub struct Replicated {
    me: EntityId,
    opening: Opening,
    random: u64,
    phase: Phase,
    disk: Disk,
    beside: Beside,
    trimming: Trimming,
    /// A BASE or a hole that it has put off. Meanwhile it takes no new records, and does not hear how far the log is committed.
    base: Option<Base>,
    /// Who has given the last records before that, under whichever leader, and how many more seconds it gets for the next ones.
    archive: Option<(EntityId, u8)>,
    forgone: Forgone,
    /// Its own, and those of voters that are away.
    extent: Extent,
    extents_away: BTreeMap<EntityId, Extent>,
    mending: Mending,
    jam: Jam,
    others: BTreeMap<EntityId, Other>,
    /// Who the mesh says has opened the log's name.
    shown: Option<BTreeSet<EntityId>>,
    steering: Steering,
    outbox: Outbox,
    intake: Intake,
    questions: Questions,
    /// Records of whose outcome it cannot know.
    unsure: u64,
    aside: Aside,
    /// All first voters have a copy.
    is_founded: bool,
    out: Vec<Out>,
    told: VecDeque<Told>,
    /// When a full disk is tried again, or the log is sealed.
    due: Option<Instant>,
    /// When it looks whether it runs.
    look: Option<Instant>,
}

impl Replicated {
    /// The copy in the folder that the storage serves. `random` was never used before.
    pub fn new(me: EntityId, opening: Opening, sizes: Sizes, random: u64) -> Self {
        let trimming = Trimming::new(sizes.all);
        let mut files = Files::new(sizes, random.max(1));
        files.protect(1);
        let mut disk = Disk::new(files);
        disk.keeps_all = !trimming.trims();
        Self {
            me,
            opening,
            random,
            phase: Phase::Opening,
            disk,
            beside: Beside::new(),
            trimming,
            base: None,
            archive: None,
            forgone: Forgone::default(),
            extent: Extent::default(),
            extents_away: BTreeMap::new(),
            mending: Mending::default(),
            jam: Jam::default(),
            others: BTreeMap::new(),
            shown: None,
            steering: Steering::default(),
            outbox: Outbox::default(),
            intake: Intake::default(),
            questions: Questions::default(),
            unsure: 0,
            aside: Aside::default(),
            is_founded: false,
            out: Vec::new(),
            told: VecDeque::new(),
            due: None,
            look: None,
        }
    }

    // --- what it knows

    /// Why it does nothing any more.
    pub const fn failure(&self) -> Option<&Failure> {
        if let Phase::Failed(why) = &self.phase { Some(why) } else { None }
    }

    /// The number of this copy, once its files are read.
    pub const fn copy(&self) -> Option<u64> {
        if let Phase::Blank(_) | Phase::Keeping(..) = self.phase { Some(self.disk.files.log()) } else { None }
    }

    /// Position of the last record that readers see; 0 if there is none.
    pub const fn last(&self) -> u64 {
        self.disk.summary.visible
    }

    /// Position of the last record in its files, committed or not.
    pub const fn end(&self) -> u64 {
        self.disk.summary.end
    }

    /// The [number](Self::copy) of its files, and the position of their last record, committed or not. `None` if they are new, or not read yet.
    pub fn found(&self) -> Option<(u64, u64)> {
        self.copy().filter(|number| *number != self.random.max(1)).zip(Some(self.end()))
    }

    /// So many more submissions would leave at once.
    pub fn room(&self) -> usize {
        self.outbox.room()
    }

    /// Whether it is time for the next batch of them.
    pub fn has_room(&self) -> bool {
        self.outbox.has_room()
    }

    /// Whether all submissions have their outcome.
    pub fn is_settled(&self) -> bool {
        self.outbox.len() == 0
    }

    /// Whether the storage has answered everything.
    pub fn is_idle(&self) -> bool {
        self.disk.files.is_idle() && self.disk.reserve.is_idle() && self.beside.is_idle()
    }

    /// Who leads, who keeps the log, and how far they are.
    pub fn status(&self) -> Status {
        let mut status = Status::default();
        if let Phase::Keeping(replica, stand) = &self.phase {
            status = Status::of(replica, |voter| self.is_lost(replica, voter));
            self.steering.complete(&mut status, replica);
            let hanging = self.others.iter().filter(|(_, it)| it.is_up && it.standing.hangs).map(|it| *it.0);
            status.hanging.extend(status.is_hanging.then_some(self.me).into_iter().chain(hanging));
            let is_member = replica.members().list.iter().any(|member| member.replica == replica.copy());
            let takes_records = !self.mending.is_renewed && self.base.is_none();
            status.is_following = is_member && status.leader.is_some() && takes_records;
            status.is_current = status.is_following && self.is_current(replica);
            let leader = status.leader.and_then(|node| self.others.get(&node));
            status.is_starved = leader.is_some_and(|it| it.standing.starves);
            status.is_blocked = status.leader.is_some() && self.is_blocked(replica);
            // Who opens it is not told so before a recovery is durable.
            let is_opened = matches!(stand, Stand::Keeps(_)) && !replica.is_unfit;
            // Also for a copy that is not listed yet: that takes a commit, and so may take its snapshot.
            status.is_jammed = is_opened && self.waits_for_snapshot(replica);
            let is_stranger = |other: &Other| {
                other.is_apart() || matches!(other.stand, Some(Stand::Keeps(log)) if log != replica.log)
            };
            status
                .strangers
                .extend(self.others.iter().filter(|(_, other)| is_stranger(other)).map(|(node, _)| node));
            status.is_outnumbered = self.is_outnumbered(replica);
            status.without_snapshot = self.without_snapshot();
            [status.undeclared, status.unnoted] = self.unaware(replica);
            status.may_have_folds = self.trimming.snapshots.has_any() || !self.knows_folds(replica);
            (status.sole_archives, status.gaps) = (self.sole_archives(replica), self.gaps());
        } else {
            status.awaited.extend(self.shown.iter().flatten().filter(|node| self.is_mute(node)));
            status.dissenters = self.dissenters();
        }
        (status.full, status.damaged) = (self.full(), self.damaged());
        status.folds.extend(self.trimming.snapshots.known().cloned());
        status.fragile_folds.extend(self.trimming.snapshots.fragile().cloned());
        (status.unsure, status.aside) = (self.unsure, self.aside.records);
        status.is_full = status.full.contains(&self.me);
        status
    }

    fn is_mute(&self, node: &EntityId) -> bool {
        *node != self.me && self.others.get(node).is_none_or(|other| other.stand.is_none())
    }

    /// Whether this copy has all that earlier leaders committed, and so knows what became of its submissions to them.
    fn is_current(&self, replica: &Replica) -> bool {
        let applied = replica.kept.outline.at(self.disk.summary.applied);
        let is_in_term =
            applied.is_some_and(|place| place.term == replica.term()) || planted!(SubmittedEarly);
        let has_all = replica.matched > 0 && !self.may_have_shown_more(replica);
        let is_told = replica.is_leader() || has_all || planted!(OpenedEarly);
        self.is_founded && is_in_term && is_told && replica.leader().is_some() && !self.owes_note(replica)
    }

    /// Whether its disk has too many terms of which it does not say that they are committed. A program that dies whenever it has opened
    /// the log would add one after the other, and none could be forgotten.
    fn owes_note(&self, replica: &Replica) -> bool {
        replica.kept.outline.terms_behind(self.disk.settled) > UNNOTED && !planted!(TermsPileUp)
    }

    // --- what happens

    /// Something happened to the link with a node.
    pub fn handle_link(&mut self, now: Instant, node: EntityId, what: Link) {
        match what {
            Link::Up(link) => {
                self.down(now, node);
                // It may have been given another disk.
                self.mending.ask_again(&node);
                self.others.insert(node, Other { link, ..Other::default() });
                if self.steering.site != Site::default() {
                    self.send(node, &Message::Site(self.steering.site.clone()));
                }
                self.say_extent(node);
            }
            Link::Rtt(rtt) => self.measured(node, rtt),
            Link::Down => self.down(now, node),
            Link::Speaks(_) | Link::Barred | Link::Refuses => {}
            Link::Silent | Link::Back => {
                let Some(other) = self.others.get_mut(&node) else { return };
                (other.is_silent, self.steering.placed) = (what == Link::Silent, None);
                let input = if other.is_silent { In::Silent(node) } else { In::Back(node) };
                self.raft(now, input);
            }
            Link::Came(bytes) => match Message::decode_exact(&bytes) {
                Ok(message) => self.came(now, node, message),
                // A newer version may say more.
                Err(why) => self.told.push_back(Told::Unreadable(node, why)),
            },
        }
        self.settle(now);
    }

    /// These nodes have opened the log's name, as far as the mesh knows; and it has had the time to know.
    pub fn handle_shown(&mut self, now: Instant, nodes: BTreeSet<EntityId>) {
        self.shown = Some(nodes);
        self.settle(now);
    }

    /// Has records appended. [`Told::Settled`] follows, as soon as a majority can be reached.
    pub fn submit(&mut self, now: Instant, submission: Submission) {
        self.outbox.push(submission);
        self.settle(now);
    }

    /// Sets a mark of this copy, as [`Files::mark`] does.
    #[must_use]
    pub fn mark(&mut self, key: &[u8], value: &[u8]) -> bool {
        self.disk.files.marked(key).unwrap_or_default() == value || self.disk.files.mark(key, value)
    }

    /// Reads committed records from the disk; the answer is a [`Told::Page`]. `reader` is below 2^63.
    pub fn read(&mut self, now: Instant, reader: u64, from: Cursor) {
        let Range { start: first, end } = self.disk.readable(from.at);
        if from.at < first {
            // Nobody misses the records that a log has for itself.
            let lost = Part::Lost { positions: from.at..first, why: Gone::Expired };
            let parts =
                Ok((from.at <= self.disk.visible_at(first - 1)).then_some(lost).into_iter().collect());
            return self.told.push_back(Told::Page(Page { reader, parts, next: Cursor::new(first) }));
        }
        self.disk.files.read_before(reader, from, end);
        self.settle(now);
    }

    /// As [`Files::may_read`]. What it reads for other members does not count.
    pub fn may_read(&self) -> bool {
        self.disk.files.may_read(OWN)
    }

    /// This reader is gone, as for [`Files::give_up`].
    pub fn give_up(&mut self, reader: u64) {
        self.disk.files.give_up(reader);
        self.mending.give_up(reader);
    }

    /// The result of the operation under `ticket`.
    pub fn handle_stored(&mut self, now: Instant, ticket: Ticket, result: StoreResult) {
        let result = self.beside.handle_stored(ticket, result);
        let Some(result) = result.and_then(|result| self.disk.reserve.handle_stored(ticket, result)) else {
            return self.settle(now);
        };
        self.disk.files.handle_stored(ticket, result);
        if let count @ 1.. = self.disk.written() {
            self.due = None;
            if let Phase::Keeping(replica, stand) = &mut self.phase {
                *stand = Stand::Keeps(replica.log);
            }
            // Others hear which log this is before they get its frames.
            self.greet(now);
            // All at once: else each would be told to every follower, and answered.
            for _ in 1..count {
                match &mut self.phase {
                    Phase::Keeping(replica, _) if !planted!(EachWriteTold) => replica.written(now),
                    _ => self.raft(now, In::Written),
                }
            }
            self.raft(now, In::Written);
        }
        self.settle(now);
    }

    /// The time came that [`Self::poll_timeout`] named.
    pub fn handle_timeout(&mut self, now: Instant) {
        if let Phase::Keeping(replica, _) = &mut self.phase {
            if let Some(look) = self.look.take_if(|look| *look <= now) {
                replica.excuse(now, now.since(look));
            }
            replica.handle_timeout(now, &mut self.out);
        }
        if self.due.take_if(|due| *due <= now).is_some() {
            self.disk.retry();
            self.seal();
        }
        self.trimming.rest(now);
        self.settle(now);
    }

    /// Writes a commit without records if the last one had some, as before the log is closed.
    pub fn seal(&mut self) {
        if let Err(why) = self.disk.seal() {
            self.phase = Phase::Failed(why.into());
        }
    }

    // --- what it wants

    /// When to call [`Self::handle_timeout`]. Never while the log rests, and has a leader.
    pub fn poll_timeout(&self) -> Option<Instant> {
        if let Phase::Blank(founding) = &self.phase {
            return founding.due();
        }
        let Phase::Keeping(replica, _) = &self.phase else { return None };
        let searches = [self.mending.due(), self.base.as_ref().and_then(Base::due), self.jam.due()];
        let due = [self.due, self.steering.due(), self.trimming.due()].into_iter().chain(searches);
        replica.poll_timeout().map(|(at, _)| at).into_iter().chain(due.flatten()).chain(self.look).min()
    }

    /// The next operation for the storage. All that was handed in before shares a commit.
    #[must_use]
    pub fn poll_store(&mut self) -> Option<(Ticket, StoreOp)> {
        if self.failure().is_some() {
            return None;
        }
        if let Err(why) = self.disk.commit() {
            self.phase = Phase::Failed(why.into());
            return None;
        }
        self.disk
            .files
            .poll_store()
            .or_else(|| self.disk.reserve.poll_store())
            .or_else(|| self.beside.poll_store())
    }

    /// What happened.
    #[must_use]
    pub fn poll_event(&mut self) -> Option<Told> {
        self.told.pop_front()
    }

    /// The records that it has [set aside](Status::aside), if they are others than the last time.
    #[must_use]
    pub fn poll_aside(&mut self) -> Option<Vec<Run>> {
        self.aside.news()
    }

    // --- opening

    fn opened(&mut self) -> Result<(), Failure> {
        if self.disk.files.marked(log::REPLICA).is_some_and(Kept::is_newer) {
            return Err(Failure::Newer);
        }
        let has_files = self.disk.files.log() != self.random.max(1);
        let is_begun = if planted!(FirstFileKept) { self.disk.files.next() > 1 } else { has_files };
        let found = self.disk.opened().or_else(|Unsound| self.begin_to_rebuild().map(Some))?;
        // It may have the note of earlier files until its first commit is durable; after a loss of power even their very first one.
        let was_joining = self.beside.had_note && self.disk.files.reached() == (0, 0);
        match (found, &self.opening) {
            // Only a copy has a note, and no commit is left of it. It may join another log now, so its snapshots must not fit the next files.
            (None, Opening::Join(_)) if is_begun && (self.beside.has_note || was_joining) => {
                self.disk.files.discard(self.random.max(1));
                Ok(())
            }
            (None, _) if is_begun && !self.beside.has_note => {
                let has_commit = self.disk.files.reached() > (0, 0);
                Err(if has_commit { Failure::NotReplicated } else { Failure::Damaged })
            }
            (None, Opening::Recover | Opening::Restore) => Err(Failure::Empty),
            // That note stays until a new copy begins, which has no vote at first: the files may be put back.
            (None, Opening::Join(_)) if self.beside.had_commits && !planted!(NoteGoesFirst) => {
                self.be_blank();
                Ok(())
            }
            // Before it promises anything. Else a loss of power could leave all copies without one, and so without a vote.
            (None, Opening::Join(_)) => {
                self.beside.make_note((0, 0));
                Ok(())
            }
            (Some(_), Opening::Join(_)) if self.is_foreign() => Err(Failure::Foreign),
            (Some(kept), _) => {
                self.miss_lost_files(&kept);
                let first = if self.mending.rebuilds { self.gone() + 1 } else { self.disk.start };
                self.phase = Phase::Loading(kept);
                self.told.push_back(Told::From(self.disk.start));
                self.load(Cursor::new(first))
            }
        }
    }

    /// Whether another node has written the files.
    fn is_foreign(&self) -> bool {
        self.disk.summary.owner != crate::hash::of(&self.me.0)
    }

    fn loaded(&mut self, page: Page) -> Result<(), Failure> {
        for part in page.parts.map_err(FilesError::from)? {
            self.rebuild(&part);
            match part {
                Part::Records { first, .. } if first < self.disk.start => {}
                Part::Lost { positions, .. }
                    if positions.start < self.disk.start && positions.end <= self.disk.start => {}
                Part::Records { first, run } => self.disk.recent.0.push_back((first, run)),
                // Nobody may have them any more, and nobody can say whether they count.
                Part::Lost { positions, .. } => {
                    (self.disk.summary.end, self.mending.is_cut) =
                        (positions.start.max(self.disk.start) - 1, true);
                    break;
                }
            }
        }
        self.load(page.next)
    }

    /// Reads on, or goes on with the copy when all is read.
    fn load(&mut self, from: Cursor) -> Result<(), Failure> {
        if from.at <= self.disk.summary.end {
            self.disk.files.read(OWN, from);
            return Ok(());
        }
        let Phase::Loading(mut kept) = mem::replace(&mut self.phase, Phase::Opening) else { return Ok(()) };
        let is_new = self.renew(&mut kept)? || self.opening == Opening::Recover;
        self.beside.end_at(self.disk.summary.end);
        if self.opening == Opening::Recover {
            // With another number it is another log: those who were lost cannot take part with what they remember.
            self.disk.summary.log = if planted!(NumberKept) { self.disk.summary.log } else { self.random };
            kept.alone(self.me, self.disk.summary.end);
        }
        if is_new {
            // No crash may leave the number of a new log with the members of the old one.
            self.disk.keep_first(&kept)?;
        }
        let summary = self.disk.summary;
        let is_changed = is_new || !summary.is_of(&kept);
        let mut replica = Replica::open(summary.log, self.me, kept, summary.gone, summary.end)
            .map_err(|_| Failure::Damaged)?;
        // A recovery may have ended before the copy knew its snapshots, behind which it has to go on.
        if replica.kept.is_just_alone(self.me) {
            self.opening = Opening::Recover;
        }
        replica.commit(summary.applied, &mut self.out);
        self.questions.shown = summary.end;
        replica.is_changed |= is_changed;
        replica.nonce = self.nonce();
        self.phase =
            Phase::Keeping(Box::new(replica), if is_new { Stand::Renews } else { Stand::Keeps(summary.log) });
        self.trace(summary.applied);
        Ok(())
    }

    /// Another one with each opening, and small enough for the time of a record.
    const fn nonce(&self) -> u64 {
        self.random >> 2
    }

    // --- others

    fn raft(&mut self, now: Instant, input: In) {
        if let Phase::Keeping(replica, _) = &mut self.phase {
            replica.handle(now, input, &mut self.out);
        }
        self.carry_out();
    }

    fn send(&mut self, to: EntityId, message: &Message) {
        if let Some(other) = self.others.get(&to) {
            self.told.push_back(Told::Send { to, link: other.link, message: message.bytes().into() });
        }
    }

    fn down(&mut self, now: Instant, node: EntityId) {
        self.trimming.snapshots.down(node);
        self.steering.placed = None;
        if let Some(other) = self.others.remove(&node).filter(|other| other.is_up) {
            self.remember_extent(node, other.extent);
            self.raft(now, In::Down(node));
        }
    }

    fn came(&mut self, now: Instant, from: EntityId, message: Message) {
        let awaits = self.awaits_winner(now);
        let Some(other) = self.others.get_mut(&from) else { return };
        other.was_led |= matches!(message, Message::Hello(Stand::Diverged(.., true)));
        match message {
            // It was recovered, and has another log now.
            Message::Hello(stand) if other.is_up && other.stand != Some(stand) => {
                other.stand = Some(stand);
                self.part(now, from);
            }
            Message::Hello(stand) => other.stand = Some(stand),
            Message::Site(site) => other.standing.site = site,
            Message::Copy(copy) => other.copy = Some(copy),
            Message::Hangs(hangs) => other.standing.hangs = hangs,
            Message::Starved(is_starved) => other.standing.starves = is_starved,
            Message::Lacks(lacks, gap) => {
                other.lacks = (lacks, gap);
                self.trimming.snapshots.hear_gap(from, gap);
            }
            Message::Headway => other.gets_on = true,
            Message::Noted(has_all) => other.has_noted = has_all,
            Message::Grants(count) => other.standing.heard_grants = count,
            Message::Archive(ranges) => other.extent = Extent(ranges),
            _ if !other.is_up => {}
            Message::Lineage(lineage) => other.lineage = lineage,
            Message::Distance(distance) => self.reported(from, distance),
            Message::Frame(Frame { term, say: Say::Vote { is_asking: true, .. }, .. })
                if awaits == Some(term) => {}
            Message::Frame(frame) => {
                let leads = matches!(&self.phase, Phase::Keeping(replica, _) if replica.is_leader());
                match frame.say {
                    Say::Batch { committed, .. } => other.committed = committed,
                    // One that leads already may have taken a later wish.
                    Say::Lead { is_asked: true } if !leads => self.steering.stays_in(frame.term + 1),
                    _ if frame.term != other.feed.term => {}
                    Say::Ack { durable } => other.feed.sent.retain(|(end, _)| *end > durable),
                    Say::Fork { .. } => other.feed.sent.clear(),
                    _ => {}
                }
                self.frame(now, from, frame);
            }
            Message::Upkeep(message) => self.upkeep(now, from, message),
            Message::Submit(term, submission) => self.take(from, term, submission),
            Message::Wish(stamp, wish) => self.wished(now, from, stamp, wish),
            Message::Granted(number, term) => self.granted((self.me, number), term),
        }
    }

    /// The link with this node stays, but nothing of the log passes it any more.
    fn part(&mut self, now: Instant, node: EntityId) {
        let Some(other) = self.others.get_mut(&node) else { return };
        other.part();
        self.trimming.snapshots.forget(|it| *it == node);
        self.raft(now, In::Down(node));
    }

    /// Tells others which log this node has, and the replica who has the same.
    fn greet(&mut self, now: Instant) {
        let own = match &self.phase {
            Phase::Blank(founding) => founding.stand,
            Phase::Keeping(_, stand) => *stand,
            _ => return,
        };
        let (mut new, (voters, is_led)) = (Vec::new(), self.side());
        for (node, other) in &mut self.others {
            let told = match own {
                Stand::Keeps(log) if other.is_apart() => Stand::Diverged(log, voters, is_led),
                own => own,
            };
            if other.told.replace(told) != Some(told) {
                let message = Message::Hello(told).bytes().into();
                self.told.push_back(Told::Send { to: *node, link: other.link, message });
            }
            if !other.is_up
                && !other.has_diverged
                && matches!(own, Stand::Keeps(_))
                && other.stand == Some(own)
            {
                (other.is_up, other.knows_lineage) = (true, false);
                new.push(In::Up(*node));
                new.extend(other.is_silent.then_some(In::Silent(*node)));
            }
        }
        self.say_copy();
        self.tell_lineage();
        new.into_iter().for_each(|input| self.raft(now, input));
    }

    // --- leading

    fn take(&mut self, from: EntityId, term: u64, submission: Submission) {
        // Else its writer turns to the next leader.
        if matches!(&self.phase, Phase::Keeping(replica, _) if replica.is_leader() && replica.term() == term)
        {
            if self.intake.term != term {
                self.intake = Intake::of(term);
            }
            self.intake.take(from, submission);
        }
    }

    /// What the leader does by itself: it appends what was submitted, and lets everybody learn who has the log open.
    fn lead(&mut self, now: Instant) {
        let Phase::Keeping(replica, _) = &mut self.phase else { return };
        if !replica.is_leader() {
            self.intake = Intake::default();
        }
        if replica.can_lead().is_err() || self.disk.summary.applied < replica.lead.begins {
            return;
        }
        let mut coming = 0;
        // It may find that it hears no majority of the voters that it has just named.
        while self.intake.term == replica.term()
            && replica.is_leader()
            && self.disk.has_room(coming)
            && let Some(run) =
                self.intake.next(self.disk.summary.visible, replica.committed, replica.last().position)
        {
            let runs = Vec::from([run]);
            coming += in_memory(&runs);
            let appended = replica.append(now, runs, &mut self.out);
            debug_assert!(appended.is_ok(), "it leads, and submissions have records without a name");
        }
        let is_new = |node: &&EntityId| !replica.members().aim.iter().any(|(other, _)| other == *node);
        if let Some(new) = replica.peers.keys().find(is_new).copied() {
            let mut aim = replica.members().aim.clone();
            let is_away = |(node, votes): &(EntityId, bool)| !votes && !replica.is_connected(node);
            if let Some(away) = aim.iter().position(is_away).filter(|_| aim.len() >= MAX_MEMBERS) {
                aim.remove(away);
            }
            aim.push((new, false));
            // If not now, then when the step before is committed, or somebody has left.
            _ = replica.set_members(now, aim, &mut self.out);
        }
    }

    // --- whatever happened

    fn carry_out(&mut self) {
        for out in mem::take(&mut self.out) {
            match out {
                Out::Send { to, mut frame } => {
                    // The replica does not know which records readers see.
                    if let Say::Base { at, visible, .. } = &mut frame.say
                        && at.position <= self.disk.summary.applied
                    {
                        *visible = self.disk.visible_at(at.position);
                    }
                    // Nor why it hands over.
                    if let Say::Lead { is_asked } = &mut frame.say {
                        *is_asked = self.steering.is_asked(to);
                    }
                    match (self.others.get_mut(&to), &frame.say) {
                        (Some(other), Say::Ack { .. }) => other.fits = true,
                        (Some(other), Say::Fork { .. }) => other.fits = false,
                        (Some(other), Say::Base { .. }) => {
                            (other.feed.is_behind, other.feed.starved_at) = (true, None)
                        }
                        _ => {}
                    }
                    self.send(to, &Message::Frame(frame));
                }
                Out::Write(write) => {
                    // Its own go to the next leader.
                    for run in self.disk.replaced_by(&write).filter(|run| !self.outbox.has(run)) {
                        self.aside.keep(run);
                    }
                    self.disk.write(write);
                }
                Out::Read { to, term, from, through } => {
                    let Some(Other { feed, .. }) = self.others.get_mut(&to) else { continue };
                    if mem::replace(&mut feed.term, term) != term {
                        (feed.sent, feed.starved_at) = (VecDeque::new(), None);
                    }
                    feed.wanted = Some((from, through));
                }
                Out::Committed(_) => {}
            }
        }
    }

    /// Shows readers what is committed and durable here.
    fn apply(&mut self) {
        let Phase::Keeping(replica, _) = &self.phase else { return };
        let (upto, is_founded) =
            (replica.committed.min(replica.durable), replica.kept.settled.1.is_founded());
        if upto > self.disk.summary.applied {
            self.disk.committed_in = replica.term();
        }
        if self.disk.skip(upto) {
            self.has_missed();
        }
        while let Some(run) = self.disk.apply(upto) {
            if run.is_hole() {
                self.has_missed();
                continue;
            }
            self.trace_run(&run);
            let settled = self.outbox.settle(&run, self.disk.summary.visible);
            self.aside.settle(&run);
            self.told.push_back(Told::Committed(run));
            self.told.extend(settled.map(|(own, outcome)| Told::Settled(own, outcome)));
        }
        self.trace(self.disk.summary.applied);
        // Nobody appends before, so a record shows it, too.
        let has_records = self.disk.summary.visible > 0 || self.disk.summary.gone > 0;
        self.is_founded |= has_records || is_founded;
    }

    /// It has gone past records without seeing them. Its own submissions may be among them.
    fn has_missed(&mut self) {
        self.told.push_back(Told::From(self.disk.summary.applied + 1));
        while let Some(Submission { run, last, .. }) = self.outbox.pop_before(self.disk.summary.applied) {
            // A condition that cannot hold makes a barrier: no record is in doubt.
            if last != Some(u64::MAX) {
                self.unsure += u64::from(run.len());
                self.aside.keep(&run);
            }
            self.told.push_back(Told::Settled(run, Outcome::Unknown));
        }
    }

    /// Hands the leader what it does not have yet.
    fn forward(&mut self) {
        let Phase::Keeping(replica, _) = &self.phase else { return };
        let (Some(leader), term) = (replica.leader().filter(|_| self.is_current(replica)), replica.term())
        else {
            return;
        };
        let other = self.others.get(&leader);
        // This copy may have to begin behind records, and would not know whether these are among them.
        let is_behind = self.base.is_some() && !planted!(SubmittedBehind);
        if is_behind || other.is_some_and(|other| other.is_silent || !other.fits) {
            return;
        }
        let (link, committed) = other.map_or((0, 0), |other| (other.link, other.committed));
        while let Some(submission) = self.outbox.next(term, link, committed) {
            if leader == self.me {
                self.take(leader, term, submission);
            } else {
                self.send(leader, &Message::Submit(term, submission));
            }
        }
    }

    fn settle(&mut self, now: Instant) {
        if let Err(why) = self.go_on(now) {
            self.phase = Phase::Failed(why);
        }
    }

    /// Does all that follows from the state that it is in.
    fn go_on(&mut self, now: Instant) -> Result<(), Failure> {
        while self.failure().is_none() {
            if let Some(why) = self.disk.files.error() {
                return Err(why.clone().into());
            }
            let mut moved = false;
            while let Some(event) = self.disk.files.poll_event() {
                moved = true;
                match event {
                    log::Event::Opened { log, .. } => self.beside.open(log),
                    log::Event::Page(page) if page.reader == OWN => self.loaded(page)?,
                    log::Event::Page(page) => self.paged(page),
                    log::Event::Committed(_) => {}
                }
            }
            while let Some(event) = self.beside.events.pop_front() {
                moved = true;
                self.beside(event)?;
            }
            moved |= self.join(now)?;
            if let (true, Phase::Keeping(replica, _)) = (moved, &mut self.phase) {
                replica.settle(now, &mut self.out);
            }
            self.greet(now);
            self.carry_out();
            self.apply();
            if matches!(&self.phase, Phase::Keeping(replica, _) if self.owes_note(replica)) {
                self.disk.note_commit()?;
            }
            moved |= self.compare_lineages(now) | self.trim(now) | self.mend(now);
            self.pull_in_jam(now);
            self.ask_for_dropped();
            self.ask_what_it_showed(now);
            self.forward();
            self.answer_latest(now);
            self.report_lost(now);
            self.lead(now);
            self.watch_reads(now);
            self.answer_wishes();
            self.steer(now);
            self.report_takers(now);
            moved |= !self.out.is_empty();
            self.carry_out();
            if !(self.feed(now) || self.disk.weigh(now)? || moved || self.disk.files.has_event()) {
                break;
            }
        }
        let waits = self.disk.is_full() && !planted!(FullStays) || self.disk.is_open_ended();
        self.due = self.due.or(Some(now + REST)).filter(|_| waits);
        let is_writing = matches!(&self.phase, Phase::Keeping(replica, _) if replica.hangs_at().is_some());
        let is_reading = self.watch_reads(now);
        self.look = self.look.or(Some(now + LOOK)).filter(|_| is_writing || is_reading);
        Ok(())
    }
}
