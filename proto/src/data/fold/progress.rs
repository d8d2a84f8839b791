//! How far a fold has come in its log.

use alloc::collections::VecDeque;
use alloc::string::String;
use core::mem::replace;
use core::ops::Range;

/// Skipped ranges that are remembered; the oldest are forgotten first, but never that records were [unreadable](Skipped::is_unreadable) or
/// [lost](Skipped::is_lost).
pub const MAX_SKIPPED: usize = 1024;
/// So many of the oldest ranges stay for that, at most.
const LASTING: usize = 16;
/// Longest reason that is remembered, in bytes.
pub const MAX_WHY: usize = 256;
/// Bytes of records between two snapshots, at least.
const BETWEEN: u64 = 64 << 20;
/// About what a record takes on disk that a replicated log has for itself, with its share of a commit.
const HIDDEN: u64 = 128;
/// The reason of a range that stands for several unreadable ones, and so has records between them that may be in the state.
const MERGED: &str = "it cannot be read: the first and the last of these, and perhaps others between them";
/// The reasons that a log gives for records which it does not have any more. Snapshots have these words, so they cannot change.
const LOST: [&str; 2] = ["removed to make room", "damaged on the disk"];

/// Records that are not in the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skipped {
    /// Their positions. Beyond 1,024 ranges the oldest unreadable ones are merged into one, whose reason says so: records between its first
    /// and its last may be in the state.
    pub positions: Range<u64>,
    /// Why, for people: at most 256 bytes.
    pub why: String,
}

impl Skipped {
    /// How the reason begins if the program could not decode the records.
    pub const UNREADABLE: &'static str = "it cannot be read: ";

    /// Whether the program that skipped them could not decode them, as when a newer one has appended them. A state that was computed
    /// by that one has them.
    pub fn is_unreadable(&self) -> bool {
        self.why.starts_with(Self::UNREADABLE)
    }

    /// Whether the log did not have them any more. A state that was computed while it did has them.
    pub fn is_lost(&self) -> bool {
        LOST.contains(&self.why.as_str())
    }

    /// Whether `apply` had them, and refused them or panicked.
    pub fn is_refused(&self) -> bool {
        !self.is_unreadable() && !self.is_lost()
    }

    /// Whether all of them were skipped. Else it stands for several ranges, and only its first and its last record are sure to be.
    pub fn is_exact(&self) -> bool {
        self.why != MERGED
    }
}

/// What became of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Its turn has not come yet.
    Coming,
    /// The state has it.
    Applied,
    /// The state has gone on without it: this is why.
    Skipped(String),
    /// It had its turn, and so many were skipped since that nobody knows what came of it.
    Forgotten,
}

/// How far a state goes. Every record up to there was either applied or skipped, so no record can keep later ones waiting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub(super) through: u64,
    /// In the order of their positions.
    pub(super) skipped: VecDeque<Skipped>,
    /// The last position that was refused before a [migration](Self::migrate); 0 without one.
    pub(super) inherited: u64,
}

impl Progress {
    /// Position of the last record that had its turn; 0 if there was none.
    pub const fn through(&self) -> u64 {
        self.through
    }

    /// Position of the record to go on with.
    pub fn next(&self) -> u64 {
        self.through.saturating_add(1) - u64::from(planted!(FoldRepeats))
    }

    /// All records up to this position had their turn; those that were not skipped are in the state.
    pub fn applied(&mut self, position: u64) {
        self.through = self.through.max(position);
    }

    /// These records are not in the state. What had its turn before stays as it was.
    pub fn skip(&mut self, positions: Range<u64>, why: &str) {
        let positions = positions.start.max(self.through.saturating_add(1))..positions.end;
        if positions.is_empty() {
            return;
        }
        self.through = positions.end - 1;
        let why = shorten(why);
        match self.skipped.back_mut() {
            Some(last) if last.positions.end == positions.start && last.why == why => {
                last.positions.end = positions.end;
            }
            _ => self.skipped.push_back(Skipped { positions, why: why.into() }),
        }
        if self.skipped.len() > MAX_SKIPPED {
            self.forget_one();
        }
    }

    /// Another version goes on from this state. Its `apply` might have taken the records that were refused until now.
    pub fn migrate(&mut self) {
        let last = self.skipped.iter().rfind(|it| it.is_refused());
        let forgotten = if self.skipped.len() == MAX_SKIPPED { self.through } else { 0 };
        self.inherited = self.inherited.max(last.map_or(forgotten, |it| it.positions.end - 1));
    }

    /// How many of the oldest ranges stay, as they say that states differ: those of lost records, and one for the unreadable ones between two.
    fn lasting(&self) -> usize {
        let mut was_unreadable = false;
        let stays = |it: &&Skipped| {
            !replace(&mut was_unreadable, it.is_unreadable()) && it.is_unreadable() || it.is_lost()
        };
        self.skipped.iter().take(LASTING).take_while(stays).count()
    }

    /// The oldest of the other ranges goes, or becomes part of the one before.
    fn forget_one(&mut self) {
        let index = self.lasting();
        let Some(next) = self.skipped.remove(index).filter(Skipped::is_unreadable) else { return };
        match self.skipped.range_mut(..index).next_back() {
            Some(last) if last.is_unreadable() => {
                *last = Skipped { positions: last.positions.start..next.positions.end, why: MERGED.into() };
            }
            // No more can stay, and others among them say that records were lost.
            Some(last) => *last = next,
            None => {}
        }
    }

    /// Whether ranges may have been forgotten right before the one with this index.
    fn has_forgotten_before(&self, index: usize) -> bool {
        self.skipped.len() == MAX_SKIPPED && index <= self.lasting()
    }

    /// Whether some of those may have been lost or unreadable, as no more could stay.
    pub(super) fn may_have_forgotten_lacks(&self) -> bool {
        // The last place may just have gone from a lost range to a second unreadable one in a row.
        let is_taken = |it: &Skipped| !it.is_refused();
        self.skipped.len() == MAX_SKIPPED
            && self.lasting() >= LASTING - 1
            && self.skipped.get(LASTING - 1).is_some_and(is_taken)
    }

    /// The newest records that were skipped, in order; before them up to 16 ranges of older ones that were lost or unreadable.
    pub fn skipped(&self) -> impl Iterator<Item = &Skipped> {
        self.skipped.iter()
    }

    /// Whether it is known that none of these records is in the state.
    pub fn has_skipped(&self, positions: &Range<u64>) -> bool {
        let mut next = positions.start;
        for skipped in &self.skipped {
            if skipped.positions.contains(&next) && skipped.is_exact() {
                next = skipped.positions.end;
            }
        }
        next >= positions.end
    }

    /// What became of the record at this position.
    pub fn outcome(&self, position: u64) -> Outcome {
        if position > self.through.saturating_add(planted!(FoldEarly).into()) {
            return Outcome::Coming;
        }
        let index = self.skipped.partition_point(|skipped| skipped.positions.end <= position);
        match self.skipped.get(index) {
            None if planted!(FoldSkipBlocks) && index > 0 => Outcome::Coming,
            Some(skipped) if skipped.positions.start <= position && skipped.is_exact() => {
                Outcome::Skipped(skipped.why.clone())
            }
            _ if position > 0 && self.has_forgotten_before(index) => Outcome::Forgotten,
            _ => Outcome::Applied,
        }
    }
}

/// As much of a reason as is remembered.
pub(crate) fn shorten(why: &str) -> &str {
    let mut end = why.len().min(MAX_WHY);
    while !why.is_char_boundary(end) {
        end -= 1;
    }
    why.get(..end).unwrap_or_default()
}

/// When the next snapshot is due. Snapshots together take no more writing than the records do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pace {
    /// Bytes of records since the last snapshot.
    since: u64,
    /// What they take beside that in a replicated log, if each has a commit of its own.
    around: u64,
    /// Bytes of that snapshot.
    size: u64,
}

impl Pace {
    /// After a snapshot of so many bytes.
    pub const fn after(size: u64) -> Self {
        Self { since: 0, around: 0, size }
    }

    /// Bytes of the last snapshot.
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// A record of so many bytes had its turn.
    pub fn record(&mut self, bytes: usize) {
        // Small ones cost something, too.
        self.since = self.since.saturating_add(bytes as u64 + 12);
        self.around = self.around.saturating_add(HIDDEN);
    }

    /// So many records were passed that no reader sees. They take room, too, and go only behind a snapshot.
    pub const fn hidden(&mut self, count: u64) {
        self.since = self.since.saturating_add(count.saturating_mul(HIDDEN));
    }

    /// How many more of those make it [due](Self::is_due_after); at least one.
    pub fn hidden_until(&self, bytes: u64) -> u64 {
        self.left(bytes).div_ceil(HIDDEN).max(1)
    }

    /// The next snapshot is due now: what came so far would take long to repeat.
    pub const fn hurry(&mut self) {
        self.since = u64::MAX;
    }

    /// Whether anything had its turn since the last snapshot.
    pub const fn is_behind(&self) -> bool {
        self.since > 0
    }

    /// Whether it is time for a snapshot.
    pub fn is_due(&self) -> bool {
        self.since >= self.size.max(BETWEEN)
    }

    /// The same for a log that keeps little, so that one is needed after records that may take so many bytes on disk.
    pub fn is_due_after(&self, bytes: u64) -> bool {
        self.left(bytes) == 0
    }

    /// How many bytes of records are still to come before that.
    fn left(&self, bytes: u64) -> u64 {
        self.size.max(bytes.saturating_sub(self.around)).saturating_sub(self.since)
    }
}
