//! A replica's records: in the files of a log, and the newest ones in memory.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;
use core::{iter, mem};

use super::lineage::Lineage;
use super::message::{MAX_EARLIER, MAX_RUNS, Message};
use super::reserve::{MARKS, Outlook, Reserve};
use super::wire::is_own;
use super::{Hole, Kept, Note, Place, Write};
use crate::codec::Wire;
use crate::log::{Files, REPLICA, Run};
use crate::time::Instant;

/// The key of the mark with the [`Summary`]; that with the [`Kept`] is [`REPLICA`].
pub(super) const SUMMARY: &[u8] = b"replica:summary";
/// The key of the mark that says which records a copy has from before it began anew.
pub(super) const EARLIER: &[u8] = b"replica:earlier";
/// The key of the mark with the [`Lineage`], as its message has it.
const LINEAGE: &[u8] = b"replica:lineage";
/// The key of the mark with the names of the folds, and their notes. Spaces part them.
pub(super) const FOLDS: &[u8] = b"replica:folds";
/// The key of the mark with the position of the first record for readers, if a whole file lies before that.
const FIRST: &[u8] = b"replica:first";
/// The key of the mark with the last position of the newest [hole](Hole).
const HOLE: &[u8] = b"replica:hole";
/// The key of the mark with the last position of the files that a copy has removed, or is about to.
pub(super) const REMOVED: &[u8] = b"replica:removed";
/// Most runs of a commit, and so of a batch.
pub(super) const RUNS: usize = 512;
/// Bytes of applied records that stay in memory for followers.
const RECENT: usize = 4 << 20;
/// Bytes of records that wait for a commit, from which on a leader appends no more.
const QUEUED: usize = 4 << 20;
/// What a run takes in memory beside its records.
const EACH: usize = 128;
/// What a commit takes on the disk beside its records, with the summary.
const AROUND: u64 = 160;

/// How a copy stands. Each commit has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    /// The log's number,
    pub log: u64,
    /// and a hash of the node whose copy this is.
    pub owner: u64,
    /// A hash of the [`Kept`] that belongs to it.
    kept: u64,
    /// The last position in the files,
    pub end: u64,
    /// the last one that is committed and was shown to readers,
    pub applied: u64,
    /// the last one of those that has a record for them,
    pub visible: u64,
    /// and the last one that this copy does not have, as it began behind it.
    pub gone: u64,
}

impl Summary {
    /// Whether the disk has this with it.
    pub fn is_of(&self, kept: &Kept) -> bool {
        crate::hash::of(&kept.to_vec()) == self.kept
    }

    fn bytes(self) -> Vec<u8> {
        let Self { log, owner, kept, end, applied, visible, gone } = self;
        [log, owner, kept, end, applied, visible, gone].into_iter().flat_map(u64::to_le_bytes).collect()
    }

    pub fn read(bytes: &[u8]) -> Option<Self> {
        let ([log, owner, kept, end, applied, visible, gone], []) = bytes.as_chunks() else { return None };
        let [log, owner, kept, end, applied, visible, gone] =
            [log, owner, kept, end, applied, visible, gone].map(|number| u64::from_le_bytes(*number));
        Some(Self { log, owner, kept, end, applied, visible, gone })
    }
}

/// The folds in a mark [`FOLDS`], with their notes.
pub(super) fn folds_in(mark: Option<&[u8]>) -> impl Iterator<Item = (&str, Note)> {
    mark.and_then(|it| str::from_utf8(it).ok()).unwrap_or_default().split(' ').filter_map(Note::in_word)
}

/// The positions in a mark [`EARLIER`].
pub(super) fn earlier_in(mark: Option<&[u8]>) -> impl Iterator<Item = Range<u64>> {
    let (numbers, _) = mark.unwrap_or_default().as_chunks::<8>();
    let all = numbers.as_chunks::<2>().0.iter().map(|pair| pair.map(u64::from_le_bytes));
    all.map(|[first, end]| first..end)
}

/// Up to which position a copy with this mark [`REMOVED`] may have removed its files itself. Earlier programs have no such mark, and have
/// moved the base for that.
pub(super) fn removed_in(mark: Option<&[u8]>, kept: &Kept) -> u64 {
    let base = if kept.outline.is_full() { 0 } else { kept.outline.base.position };
    mark.and_then(position_in).unwrap_or(base)
}

/// The first position that a copy has by its marks: it has `removed` those up to one, and begun behind `gone`.
pub(super) fn first_kept(removed: u64, gone: u64, earlier: Option<&[u8]>) -> u64 {
    // What it has from before a gap goes before anything behind that does.
    let earlier = earlier_in(earlier).next().filter(|_| removed <= gone);
    earlier.map_or(removed.max(gone).saturating_add(1), |positions| positions.start)
}

fn position_in(mark: &[u8]) -> Option<u64> {
    mark.try_into().ok().map(u64::from_le_bytes)
}

/// The mark that has these.
fn earlier_mark(all: impl Iterator<Item = Range<u64>>) -> Vec<u8> {
    all.flat_map(|it| [it.start, it.end]).flat_map(u64::to_le_bytes).collect()
}

/// The marks of a copy do not fit together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unsound;

/// Runs in a row, each with the position of its first record.
#[derive(Debug, Default)]
pub(super) struct Runs(pub VecDeque<(u64, Run)>);

impl Runs {
    /// Where the run begins that has this position.
    pub fn start_of(&self, position: u64) -> Option<u64> {
        self.0.iter().map(|(first, _)| *first).rfind(|first| *first <= position)
    }

    /// The records between two positions, as many as one message takes.
    pub fn between(&self, from: u64, through: u64) -> Vec<Run> {
        let index = self.0.partition_point(|(first, run)| first + u64::from(run.len()) <= from);
        let (mut found, mut at, mut size) = (Vec::new(), from, 0);
        for (first, run) in self.0.range(index..).take(RUNS) {
            size += run.size();
            if *first > at || at > through || size > MAX_RUNS && !found.is_empty() {
                break;
            }
            let most = u32::try_from(through + 1 - at).unwrap_or(u32::MAX);
            let run = run.part((at - first) as u32, most, usize::MAX);
            at += u64::from(run.len());
            found.push(run);
        }
        found
    }
}

#[derive(Debug)]
pub(super) struct Disk {
    pub files: Files,
    pub summary: Summary,
    pub lineage: Lineage,
    /// So many more commits are to have it.
    lineage_due: u8,
    /// What the next commit is to have as [`FOLDS`]. None is made for that alone.
    pub folds: Option<Vec<u8>>,
    /// It never removes records, so it may be the only one that has the old ones.
    pub keeps_all: bool,
    /// It removes them for room, also those that it is to keep.
    pub gives_way: bool,
    pub reserve: Reserve,
    queue: VecDeque<Write>,
    /// What their records and marks take.
    queued: usize,
    /// So many writes are in the commit that is under way.
    writing: usize,
    /// Until all writes are durable, a crash may leave records up to here, also those that a later write takes away.
    reach: u64,
    /// Until then it may also leave records that were replaced.
    pub is_replacing: bool,
    /// The last commit had both marks, and no records.
    is_marked: bool,
    /// All records that are not applied yet, and some before them.
    pub recent: Runs,
    /// Position of the first of them; of the next record if there is none.
    pub start: u64,
    /// What those take that are applied.
    held: usize,
    /// The last position that the newest summary calls committed, and that a durable one does.
    marked: u64,
    pub settled: u64,
    /// The term in which it has applied the last record, since it was opened.
    pub committed_in: u64,
    /// The term of the newest mark [`REPLICA`] that it has read or set.
    term: u64,
    /// The last record for readers among those behind which the copy has begun, since it was opened.
    last_gone: u64,
    /// Positions between two records for readers, applied since it was opened; and those before the very first one, on which a state may have
    /// begun without a snapshot. Only where a file ends: there the log may come to begin.
    hidden: Vec<Range<u64>>,
    /// Where the newest hole ends that it has applied, or sent as the leader; 0 if there was none.
    pub hole: u64,
    /// Where its files began when it was opened.
    found_from: u64,
}

impl Disk {
    pub fn new(files: Files) -> Self {
        let (summary, queue, recent) = (Summary::default(), VecDeque::new(), Runs::default());
        Self {
            files,
            summary,
            lineage: Lineage::default(),
            lineage_due: 0,
            folds: None,
            keeps_all: false,
            gives_way: false,
            reserve: Reserve::new(),
            queue,
            queued: 0,
            writing: 0,
            reach: 0,
            is_replacing: false,
            is_marked: false,
            recent,
            start: 1,
            held: 0,
            marked: 0,
            settled: 0,
            committed_in: 0,
            term: 0,
            last_gone: 0,
            hidden: Vec::new(),
            hole: 0,
            found_from: 0,
        }
    }

    /// The files are open: reads their marks. `None`: they have none of a replica.
    pub fn opened(&mut self) -> Result<Option<Kept>, Unsound> {
        let (kept, summary) = match (self.files.marked(REPLICA), self.files.marked(SUMMARY)) {
            (None, None) => return Ok(None),
            (Some(kept), Some(summary)) => (kept, Summary::read(summary).ok_or(Unsound)?),
            _ => return Err(Unsound),
        };
        // A damaged commit may have had a newer one.
        let mut kept = Kept::decode_exact(kept).ok().filter(|kept| summary.is_of(kept)).ok_or(Unsound)?;
        self.go_on_from(summary)?;
        kept.take_back(self.summary.end);
        self.term = kept.term;
        Ok(Some(kept))
    }

    /// The same for a copy that needs none of its promises, and finds out by itself what else they came with.
    pub fn opened_without_kept(&mut self) -> Result<(), Unsound> {
        self.go_on_from(self.files.marked(SUMMARY).and_then(Summary::read).ok_or(Unsound)?)?;
        // That mark was in the same commits. Nothing shows any more where the older files are to be read, and they must not go for that.
        let (first, end) = (self.files.oldest(), self.summary.gone + 1);
        let is_lost = self.keeps_all && first < end && self.files.marked(EARLIER).is_none();
        (!is_lost || self.files.mark(EARLIER, &earlier_mark(iter::once(first..end))))
            .then_some(())
            .ok_or(Unsound)
    }

    fn go_on_from(&mut self, summary: Summary) -> Result<(), Unsound> {
        if let Some(Ok(Message::Lineage(lineage))) = self.files.marked(LINEAGE).map(Message::decode_exact) {
            self.lineage = lineage;
        }
        let (first, hole) = (self.marked_position(FIRST), self.marked_position(HOLE));
        self.hole = hole.unwrap_or(0);
        self.hidden.extend(first.filter(|_| !planted!(FirstForgotten)).map(|first| 1..first));
        // A crash may leave a new file without its first commit. One that was to begin further on is hidden; one that was to replace
        // records has taken them away, and as the leader had others they were not committed.
        let end = summary.end.min(self.files.next() - 1);
        if end < summary.applied {
            return Err(Unsound);
        }
        self.files.go_on_at(end + 1);
        self.found_from = self.files.oldest();
        if !self.keeps_all {
            self.files.may_take(0);
        }
        (self.marked, self.settled) = (summary.applied, summary.applied);
        (self.summary, self.start) = (Summary { end, ..summary }, summary.applied + 1);
        Ok(())
    }

    fn marked_position(&self, key: &[u8]) -> Option<u64> {
        self.files.marked(key).and_then(position_in)
    }

    /// If it has removed a file that no mark speaks of, it notes all that are due: a commit for each one of a backlog would take the room
    /// of the newest records. Whether it did.
    pub fn note_removed(&mut self) -> bool {
        let noted = self.marked_position(REMOVED).unwrap_or(0).max(self.summary.gone);
        noted < self.files.oldest() - 1 && {
            let due = if planted!(EachFileNoted) { self.files.oldest() } else { self.files.oldest_to_stay() };
            self.files.mark(REMOVED, &(due - 1).to_le_bytes())
        }
    }

    /// This is in the very next commit, which may come before that of the first write.
    pub fn keep_first(&mut self, kept: &Kept) -> Result<(), Unsound> {
        self.keep(kept)?;
        self.mark_summary()
    }

    fn keep(&mut self, kept: &Kept) -> Result<(), Unsound> {
        let mark = kept.to_vec();
        (self.summary.kept, self.term) = (crate::hash::of(&mark), kept.term);
        self.mark_kept(&mark)
    }

    /// No commit says that a record is committed in an earlier term than the copy has learnt that in: after a crash it would follow a leader
    /// that has other records. The write with that term may wait behind records, and has the vote.
    fn keep_term(&mut self) -> Result<(), Unsound> {
        if self.term >= self.committed_in || planted!(TermLags) {
            return Ok(());
        }
        let Some(Ok(kept)) = self.files.marked(REPLICA).map(Kept::decode_exact) else { return Ok(()) };
        self.keep(&Kept { term: self.committed_in, vote: 0, leader: 0, ..kept })
    }

    /// [`EARLIER`] goes with it: a copy opens only if the newest such commit is whole, and without that mark it would remove its old files.
    fn mark_kept(&mut self, kept: &[u8]) -> Result<(), Unsound> {
        let earlier = self.files.marked(EARLIER).map(<[u8]>::to_vec);
        let fits = self.files.mark(REPLICA, kept) && earlier.is_none_or(|it| self.files.mark(EARLIER, &it));
        fits.then_some(()).ok_or(Unsound)
    }

    /// The runs that a write takes away, and that readers have not seen.
    pub fn replaced_by(&self, write: &Write) -> impl Iterator<Item = &Run> {
        let stays = if write.anew.is_some() { self.summary.applied } else { write.after };
        let index = self.recent.0.partition_point(|(first, _)| *first <= stays);
        self.recent.0.range(index..).map(|(_, run)| run)
    }

    /// Takes a write. Its records can be read at once.
    pub fn write(&mut self, write: Write) {
        let recent = &mut self.recent.0;
        if write.anew.is_some() {
            recent.clear();
            (self.start, self.held) = (write.after + 1, 0);
        }
        while !planted!(ReplacedStay)
            && let Some((first, run)) = recent.pop_back()
        {
            if first <= write.after {
                let kept = u32::try_from(write.after + 1 - first).unwrap_or(u32::MAX);
                recent.push_back((first, run.part(0, kept, usize::MAX)));
                break;
            }
        }
        let mut at = write.after + 1;
        for run in &write.runs {
            recent.push_back((at, run.clone()));
            at += u64::from(run.len());
        }
        self.queued += waiting(&write);
        // These two go into one commit. Else a disk that hangs would have a mark waiting for each election.
        if let Some(last) =
            self.queue.back_mut().filter(|last| write.kept.is_some() && is_behind_mark(&write, last))
        {
            self.queued -= waiting(last);
            last.kept = None;
        }
        let replaces = !self.ends_before(write.after + 1);
        if replaces && write.anew.is_none() {
            self.cancel_behind(write.after);
        }
        self.is_replacing |= replaces;
        self.reach = self.reach.max(self.summary.end).max(at - 1);
        self.queue.push_back(write);
        self.review();
    }

    /// Records behind this position that still wait for a commit are not written any more: there may be no room for them before they are
    /// gone. The replica counts none of them, and each write leaves what a crash in the one that replaces them could.
    fn cancel_behind(&mut self, last: u64) {
        for write in self.queue.iter_mut().rev().take_while(|write| write.anew.is_none()) {
            self.queued -= if planted!(QueuedLeaks) { 0 } else { waiting(write) };
            write.after = write.after.min(last);
            write.kept.iter_mut().for_each(|kept| kept.take_back(last));
            let mut left = last - write.after;
            write.runs.retain_mut(|run| {
                let count = left.min(run.len().into());
                if (1..run.len().into()).contains(&count) {
                    *run = run.part(0, count as u32, usize::MAX);
                }
                left -= count;
                count > 0
            });
            self.queued += waiting(write);
        }
    }

    /// Between commits it is known exactly what a crash may leave.
    fn review(&mut self) {
        if !self.files.is_settled() || !self.is_replacing && !self.queue.is_empty() {
            return;
        }
        (self.reach, self.is_replacing) = (self.summary.end, false);
        let mut end = self.summary.end;
        for write in &self.queue {
            self.is_replacing |= write.after < end;
            end = write.after + write.runs.iter().map(|run| u64::from(run.len())).sum::<u64>();
            self.reach = self.reach.max(end);
        }
    }

    /// Whether a leader may append more. The others commit without its disk, so nothing else limits what waits for that.
    /// So many bytes are `coming`, which it has not been given yet.
    pub const fn has_room(&self, coming: usize) -> bool {
        self.queued + coming < QUEUED
    }

    /// Whether more waits than this copy as a leader and the window of another one can have brought.
    pub const fn is_swamped(&self) -> bool {
        self.queued >= 3 * QUEUED
    }

    /// Whether the records end before this position, whenever it crashes.
    pub fn ends_before(&self, position: u64) -> bool {
        self.reach.max(self.summary.end) < position
    }

    /// Whether the next write waits for room. Then [`Self::retry`] now and then.
    pub fn is_full(&self) -> bool {
        self.files.is_full() || self.reserve.waits(|| self.outlook())
    }

    /// Whether no write has to.
    pub fn is_past_full(&self) -> bool {
        self.files.is_free() && !self.reserve.is_short()
    }

    pub fn retry(&mut self) {
        self.files.make_room();
        self.files.retry();
        self.reserve.retry();
    }

    /// Whether its oldest file has only applied records, so that snapshots could stand in for it. It may have to be ended first.
    fn has_old_file(&self) -> bool {
        let only = || self.files.can_end().then(|| self.files.next());
        self.files.oldest_ends().or_else(only).is_some_and(|end| end <= self.summary.applied + 1)
    }

    /// Records that wait for nothing but room take that of the snapshots: without them no snapshot would make any.
    fn outlook(&self) -> Outlook {
        let would_trim = self.has_old_file() && (self.gives_way || self.files.has_too_much());
        Outlook {
            floor: MARKS + if would_trim { self.reserve.snapshots } else { 0 },
            size: self.files.size(),
        }
    }

    /// Finds out whether the next records leave the [reserve](Reserve) free. Whether there is news of that.
    pub fn weigh(&mut self, now: Instant) -> Result<bool, Unsound> {
        let first = self.queue.front().map_or(0, |write| need(write, self.keeps_all));
        let is_in_doubt = self.reserve.is_in_doubt();
        // They were replaced before there was room.
        if self.reserve.is_short()
            && !is_in_doubt
            && self.queue.iter().all(|write| need(write, self.keeps_all) == 0)
        {
            self.reserve.give_up();
            return Ok(true);
        }
        if first == 0 && !is_in_doubt || self.writing > 0 || !self.files.is_free() {
            return Ok(false);
        }
        let all = self.queued.min(MAX_RUNS) as u64;
        let free = self.reserve.weigh(now, first, all, self.outlook());
        let mut begins = false;
        if let Some(free) = free {
            let spare = free.saturating_sub(self.reserve.whole());
            self.files.may_take(spare);
            // So it has a file to remove when the room is used up. Without any room, only the zeros of the last one can take a note.
            let has_older = self.files.oldest_ends().is_some_and(|end| end <= self.summary.applied + 1);
            let most = if self.reserve.is_short() { 0 } else { spare };
            begins = !has_older && free >= MARKS / 2 && self.files.end_file_above(most);
        }
        // No record goes before a commit says that it is committed.
        if self.reserve.is_short() && (begins || self.marked < self.summary.applied) {
            self.mark_summary()?;
        }
        Ok(free.is_some())
    }

    /// Begins a commit with as many writes as follow each other and fit, if none is under way.
    pub fn commit(&mut self) -> Result<(), Unsound> {
        // No commit goes without the summary, also none for other marks: else nothing would show that the one before it is damaged.
        if !self.files.is_settled() {
            self.seal()?;
        }
        let Some(first) = self.queue.front().filter(|_| self.writing == 0 && self.files.is_free()) else {
            return Ok(());
        };
        // A new file hides the marks of a commit with its records, also if a crash leaves it empty. The vote has to outlive that.
        if first.after + 1 < self.files.next() && !mem::replace(&mut self.is_marked, true) {
            // Should that file be lost, the records that it has replaced must not count again: snapshots may have the new ones.
            self.summary.end = self.summary.end.min(first.after);
            let kept = self.files.marked(REPLICA).unwrap_or_default().to_vec();
            self.mark_kept(&kept)?;
            self.mark_summary()?;
            return self.files.commit(Vec::new()).map_err(|_| Unsound);
        }
        if !self.reserve.allows(need(first, self.keeps_all)) {
            // The file that hides replaced records does not wait for room: the one that has them can go only behind it.
            if self.reserve.is_short() && first.after + 1 < self.files.next() {
                (self.summary.end, self.is_marked) = (first.after, false);
                self.files.go_on_at(first.after + 1);
                return self.mark_summary();
            }
            return if self.files.is_settled() { Ok(()) } else { self.mark_summary() };
        }
        (self.summary.end, self.is_marked) = (first.after, false);
        if let Some(visible) = first.anew {
            self.mark_earlier()?;
            (self.summary.gone, self.last_gone) = (self.summary.end, visible);
        }
        self.files.go_on_at(self.summary.end + 1);
        let (mut runs, mut size, mut kept) = (Vec::new(), 0, None);
        while let Some(write) = self.queue.front_mut() {
            size += write.runs.iter().map(Run::size).sum::<usize>();
            let fits = size <= MAX_RUNS && runs.len() + write.runs.len() <= RUNS;
            let need = need(write, self.keeps_all);
            let fits = fits && self.reserve.allows(need);
            if self.writing > 0 && (write.anew.is_some() || write.after != self.summary.end || !fits) {
                break;
            }
            self.reserve.spend(need);
            self.summary.end += write.runs.iter().map(|run| u64::from(run.len())).sum::<u64>();
            self.queued -= waiting(write);
            runs.append(&mut write.runs);
            kept = write.kept.take().or(kept);
            self.queue.pop_front();
            self.writing += 1;
        }
        if let Some(kept) = kept {
            self.keep(&kept)?;
        }
        self.mark_summary()?;
        self.files.commit(runs).map_err(|_| Unsound)
    }

    /// The copy begins anew. If it keeps everything, what readers have seen stays for them.
    fn mark_earlier(&mut self) -> Result<(), Unsound> {
        let Summary { gone, visible, applied, .. } = self.summary;
        let shown = (gone < visible).then_some(self.files.oldest().max(gone + 1)..applied + 1);
        // Also those whose files are lost: nothing else shows that.
        let marked = earlier_in(self.files.marked(EARLIER));
        let all: Vec<_> = marked.chain(shown).filter(|_| self.keeps_all).collect();
        let value = earlier_mark(all.iter().skip(all.len().saturating_sub(MAX_EARLIER)).cloned());
        let is_same = self.files.marked(EARLIER).unwrap_or_default() == value;
        (is_same || self.files.mark(EARLIER, &value)).then_some(()).ok_or(Unsound)
    }

    /// The positions that it has from before it began anew. What the files have between them may not be committed.
    pub fn earlier(&self) -> impl Iterator<Item = Range<u64>> {
        let all = earlier_in(self.files.marked(EARLIER));
        all.map(|it| it.start.max(self.files.oldest())..it.end).filter(|it| !it.is_empty())
    }

    /// Whether it has removed some of those, and the mark still has them. What was not there when it was opened may be lost.
    fn has_trimmed_earlier(&self) -> bool {
        let first = earlier_in(self.files.marked(EARLIER)).next();
        !self.keeps_all
            && first.is_some_and(|positions| positions.start.max(self.found_from) < self.files.oldest())
    }

    /// The positions in a row that a reader at this one is among, or comes to next.
    pub fn readable(&self, at: u64) -> Range<u64> {
        let newest = self.files.oldest().max(self.summary.gone + 1)..self.summary.applied + 1;
        self.earlier().find(|positions| at < positions.end).unwrap_or(newest)
    }

    /// The lineage has changed. Two commits get it, as nothing would show that damage has taken the only one.
    pub const fn keep_lineage(&mut self) {
        self.lineage_due = 2;
    }

    fn mark_summary(&mut self) -> Result<(), Unsound> {
        self.keep_term()?;
        let Summary { applied, visible, gone, .. } = self.summary;
        let (applied, visible) = (applied.max(gone), visible.max(self.last_gone));
        let summary = Summary { applied, visible, ..self.summary };
        self.marked = summary.applied;
        self.files.mark(SUMMARY, &summary.bytes()).then_some(()).ok_or(Unsound)?;
        if let Some(names) = self.folds.take().filter(|it| self.files.marked(FOLDS).unwrap_or_default() != it)
        {
            _ = self.files.mark(FOLDS, &names);
        }
        if let Some(Range { start: 1, end }) = self.hidden.first()
            && self.files.marked(FIRST).is_none()
        {
            _ = self.files.mark(FIRST, &end.to_le_bytes());
        }
        if self.hole > 0 && self.marked_position(HOLE) != Some(self.hole) {
            _ = self.files.mark(HOLE, &self.hole.to_le_bytes());
        }
        if self.has_trimmed_earlier() {
            _ = self.files.mark(EARLIER, &earlier_mark(self.earlier()));
        }
        if self.lineage_due > 0 {
            let is_next = !self.files.has_changed(LINEAGE);
            let fits = self.files.mark(LINEAGE, &Message::Lineage(self.lineage.clone()).to_vec());
            self.lineage_due -= u8::from(fits && is_next);
        }
        Ok(())
    }

    /// The log rests: the last records are no end that may be torn any more, and the next start knows that they are committed.
    pub fn seal(&mut self) -> Result<(), Unsound> {
        if self.is_open_ended() {
            self.mark_summary()?;
            self.files.seal();
        }
        Ok(())
    }

    /// The same at once, if more is committed than the last summary says.
    pub fn note_commit(&mut self) -> Result<(), Unsound> {
        if self.marked < self.summary.applied && self.files.is_free() { self.seal() } else { Ok(()) }
    }

    /// Also if it was sealed before its last records were committed, or before it removed earlier ones.
    pub fn is_open_ended(&self) -> bool {
        let has_news =
            self.marked < self.summary.applied && !planted!(SealedOnce) || self.has_trimmed_earlier();
        self.queue.is_empty()
            && (self.files.is_open_ended() || self.files.is_free() && has_news)
            && self.files.marked(SUMMARY).is_some()
    }

    /// After an answer of the storage: how many writes became durable by it.
    pub fn written(&mut self) -> usize {
        if !self.files.is_free() && !planted!(WrittenEarly) {
            return 0;
        }
        // A summary may have been marked since the last commit, and this be the answer to a read.
        if !self.files.has_changed(SUMMARY) {
            self.settled = self.marked;
        }
        self.review();
        if !self.keeps_all {
            self.reserve.written(self.files.size());
        }
        if self.summary.gone > 0 && self.earlier().next().is_none() {
            self.files.release(self.summary.gone + 1);
        }
        mem::take(&mut self.writing)
    }

    /// If the copy began anew, and that is durable with the records up to `upto`: readers go on behind what is gone.
    pub fn skip(&mut self, upto: u64) -> bool {
        let gone = self.start - 1;
        let skips = self.summary.applied < gone && gone <= upto;
        if skips {
            (self.summary.applied, self.summary.visible) = (gone, self.summary.visible.max(self.last_gone));
        }
        skips
    }

    /// The last record for readers up to this position, which is applied or gone. The position itself if that is not known.
    pub fn visible_at(&self, position: u64) -> u64 {
        let hidden = self.hidden.iter().find(|positions| positions.contains(&position));
        hidden.map_or(self.summary.visible.max(self.last_gone).min(position), |positions| positions.start - 1)
    }

    /// The next run for readers, if it ends at `upto` or before.
    pub fn apply(&mut self, upto: u64) -> Option<Run> {
        let (recent, summary) = (&mut self.recent.0, &mut self.summary);
        let index = recent.partition_point(|(first, _)| *first <= summary.applied);
        let (first, run) = recent.get(index).filter(|(first, _)| *first == summary.applied + 1)?;
        summary.applied = Some(first + u64::from(run.len()) - 1).filter(|end| *end <= upto)?;
        let (before, run) = (summary.visible + 1..*first, run.clone());
        if !run.is_hidden() {
            if !before.is_empty() && self.files.begins_between(before.start, before.end) {
                let oldest = self.files.oldest();
                self.hidden.retain(|positions| positions.end >= oldest);
                self.hidden.push(before);
            }
            summary.visible = summary.applied;
        } else if let Ok(Some(hole)) = Hole::of(&run) {
            summary.visible = summary.visible.max(hole.visible.min(summary.applied));
            self.hole = summary.applied;
        }
        self.held += run.bytes() + EACH;
        while self.held > RECENT
            && let Some((first, old)) = recent.pop_front()
        {
            self.held -= old.bytes() + EACH;
            self.start = first + u64::from(old.len());
        }
        Some(run)
    }
}

/// What runs take there.
pub(super) fn in_memory(runs: &[Run]) -> usize {
    runs.iter().map(|run| run.bytes() + EACH).sum()
}

/// What a write takes there. Its mark grows with the terms that have records.
fn waiting(write: &Write) -> usize {
    let terms = write.kept.as_ref().map_or(0, |kept| kept.outline.terms_behind(0));
    in_memory(&write.runs) + terms * size_of::<Place>()
}

/// Whether neither of two writes in a row changes the records.
fn is_behind_mark(write: &Write, last: &Write) -> bool {
    write.after == last.after && [write, last].iter().all(|it| it.runs.is_empty() && it.anew.is_none())
}

/// The room that a write needs beside the reserve. None for the log's own records: there is no leader without them. And a copy that
/// keeps everything has no reserve, as it could make no room with it.
fn need(write: &Write, keeps_all: bool) -> u64 {
    if keeps_all || write.runs.iter().all(is_own) || planted!(NoReserve) {
        return 0;
    }
    write.runs.iter().map(|run| run.size() as u64).sum::<u64>() + AROUND
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::string::String;

    use super::*;
    use crate::log::Sizes;
    use crate::replica::wire::own_run;
    use crate::storage::{StoreOp, Stored};

    type Folder = BTreeMap<String, Vec<u8>>;

    /// Carries out what the disk wants. `left`: after so many operations the power fails.
    fn run(disk: &mut Disk, folder: &mut Folder, left: &mut usize) {
        while *left > 0 {
            disk.commit().unwrap();
            let Some((ticket, op)) = disk.files.poll_store() else { return };
            *left -= 1;
            let stored = match op {
                StoreOp::Open { file, .. } => {
                    Stored::Opened { len: folder.entry(file).or_default().len() as u64 }
                }
                StoreOp::List => Stored::Names(folder.keys().cloned().collect()),
                StoreOp::Read { file, offset, .. } => Stored::Data(folder[&file][offset as usize..].to_vec()),
                StoreOp::Write { file, offset, data } => {
                    let (bytes, at) = (folder.get_mut(&file).unwrap(), offset as usize);
                    bytes.resize(bytes.len().max(at + data.len()), 0);
                    bytes[at..at + data.len()].copy_from_slice(&data);
                    Stored::Done
                }
                StoreOp::Remove { file } => folder.remove(&file).map(|_| Stored::Done).unwrap(),
                _ => Stored::Done,
            };
            disk.files.handle_stored(ticket, Ok(stored));
            disk.written();
        }
    }

    fn open(folder: &mut Folder) -> (Disk, Option<Kept>) {
        let mut disk = Disk::new(Files::new(Sizes::default(), 7));
        run(&mut disk, folder, &mut { usize::MAX });
        let kept = disk.opened().unwrap();
        (disk, kept)
    }

    /// Two records of a term, behind this position; or none, if the copy begins anew there.
    fn write(kept: &mut Kept, after: u64, term: u64, is_anew: bool) -> Write {
        let mut runs = Vec::new();
        (kept.term, kept.vote) = (term, term);
        if is_anew {
            kept.outline = super::super::kept::Outline::new(Place { term, position: after });
        } else {
            kept.take_back(after);
            kept.outline.push(term, 2);
            runs.extend([1, 2].map(|n| own_run(1, Place { term, position: after + n }, None)));
        }
        Write { after, anew: is_anew.then_some(after), term, runs, kept: Some(kept.clone()) }
    }

    #[test]
    fn records_that_are_given_up_count_until_that_is_durable() {
        let (mut folder, mut kept) = (Folder::new(), Kept::new(7));
        let (mut disk, _) = open(&mut folder);
        for (after, term) in [(0, 1), (2, 2), (1, 3)] {
            disk.write(write(&mut kept, after, term, false));
            assert_eq!(disk.is_replacing, term == 3);
            run(&mut disk, &mut folder, &mut if term == 3 { 1 } else { usize::MAX });
        }
        assert!(!disk.ends_before(4) && disk.ends_before(5));
        run(&mut disk, &mut folder, &mut { usize::MAX });
        assert!(!disk.ends_before(3) && disk.ends_before(4) && !disk.is_replacing);
    }

    #[test]
    fn records_that_are_replaced_while_they_wait_for_a_commit_are_not_written() {
        let (mut folder, mut kept) = (Folder::new(), Kept::new(7));
        let (mut disk, _) = open(&mut folder);
        for (after, term) in [(0, 1), (2, 2), (1, 3)] {
            disk.write(write(&mut kept, after, term, false));
        }
        assert!(disk.ends_before(4) && !disk.is_replacing);
        run(&mut disk, &mut folder, &mut { usize::MAX });
        assert_eq!((disk.queued, disk.files.oldest_ends()), (0, None), "no second file hides any");
        assert_eq!(open(&mut folder).1, Some(kept));
    }

    #[test]
    fn marks_do_not_pile_up_while_the_disk_hangs() {
        let (mut folder, mut kept) = (Folder::new(), Kept::new(7));
        let (mut disk, _) = open(&mut folder);
        while !disk.is_swamped() {
            let (after, term) = (kept.outline.last().position, kept.term + 1);
            disk.write(write(&mut kept, after, term, false));
            assert!(term < 2_000, "their marks have 32 MB");
        }
        let (after, before) = (kept.outline.last().position, disk.queue.len());
        for _ in 0..3 {
            kept.term += 1;
            disk.write(Write { after, anew: None, term: 0, runs: Vec::new(), kept: Some(kept.clone()) });
        }
        assert_eq!(disk.queue.iter().filter(|write| write.kept.is_some()).count(), before + 1);
        run(&mut disk, &mut folder, &mut { usize::MAX });
        assert_eq!((disk.queued, open(&mut folder).1), (0, Some(kept)));
    }

    #[test]
    fn no_commit_calls_a_record_committed_before_the_term_in_which_that_was_learnt() {
        for operations in 0..12 {
            let (mut folder, mut kept) = (Folder::new(), Kept::new(7));
            let (mut disk, _) = open(&mut folder);
            disk.write(write(&mut kept, 0, 1, false));
            run(&mut disk, &mut folder, &mut { usize::MAX });
            disk.committed_in = 3;
            assert!(disk.apply(2).is_some());
            // The two writes cannot share a commit.
            disk.write(write(&mut kept, 2, 2, false));
            disk.write(write(&mut kept, 9, 3, true));
            run(&mut disk, &mut folder, &mut { operations });

            let (disk, found) = open(&mut folder);
            let Kept { term, vote, .. } = found.unwrap();
            let due = match disk.summary {
                Summary { applied: 0, .. } => (1, 1),
                Summary { gone: 0, .. } => (3, 0),
                _ => (3, 3),
            };
            assert_eq!((term, vote), due, "{operations}");
            assert!(operations < 11 || vote == 3, "it is done by now");
        }
    }

    #[test]
    fn a_crash_while_records_are_replaced_forgets_no_vote_and_no_record_before_them() {
        for (after, is_anew) in [(1, false), (2, false), (3, false), (9, true)] {
            for operations in 0..8 {
                let (mut folder, mut kept) = (Folder::new(), Kept::new(7));
                let (mut disk, _) = open(&mut folder);
                for (after, term) in [(0, 1), (2, 2)] {
                    disk.write(write(&mut kept, after, term, false));
                    run(&mut disk, &mut folder, &mut { usize::MAX });
                }
                let before = kept.clone();
                disk.write(write(&mut kept, after, 3, is_anew));
                run(&mut disk, &mut folder, &mut { operations });

                let mut cut = before.clone();
                cut.take_back(after);
                let (disk, found) = open(&mut folder);
                let found = found.unwrap();
                assert!([&before, &cut, &kept].contains(&&found), "{after}, {operations}: {found:?}");
                assert_eq!(
                    (disk.summary.end, disk.files.next() - 1),
                    (found.outline.last().position, disk.summary.end)
                );
                assert!(operations < 7 || found == kept, "it is done by now");
            }
        }
    }
}
