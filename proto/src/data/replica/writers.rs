//! Any member appends, and each record gets into the log exactly once, whoever leads meanwhile.
//!
//! Nothing is kept on disk for that. Within a term the leader knows what it has taken. A writer turns to the leader of a later term only
//! when it has seen a committed record of that term: then it has seen all of its own that earlier leaders will ever commit.

use alloc::collections::{BTreeMap, VecDeque};

use crate::identity::EntityId;
use crate::log::{Run, RunBuilder};

/// The name of a record that says: the condition of a submission did not hold.
const REFUSED: &str = "\0refused";
/// Submissions of one node that are under way. Each is a message, and those of all members have to fit into what waits for the leader.
const UNDER_WAY: usize = 48;

/// Records that are to be appended together. The sequences of a writer's runs rise, and it never uses its producer and incarnation again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Submission {
    /// The records, without a name.
    pub run: Run,
    /// Only if the last record that readers see is at this position.
    pub last: Option<u64>,
}

/// What became of a submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is committed; its last record has this position.
    Committed(u64),
    /// It was not appended, as the last record is at this position.
    Changed(u64),
    /// This copy missed records, and cannot say whether it was among them.
    Unknown,
}

/// The sequence of a run's last record.
fn end_of(run: &Run) -> u64 {
    run.seq.saturating_add(u64::from(run.len())).saturating_sub(1)
}

/// What this node submitted, and has not seen in the log yet.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pending: VecDeque<Submission>,
    /// So many of them went to the leader of this term, over this link.
    sent: usize,
    to: (u64, u64),
    /// So many went to any leader.
    gone_out: usize,
}

impl Outbox {
    pub fn len(&self) -> usize {
        self.pending.len()
    }

    pub fn push(&mut self, submission: Submission) {
        self.pending.push_back(submission);
    }

    /// The next one for the leader of this term. Over a new link all go again.
    pub fn next(&mut self, term: u64, link: u64) -> Option<Submission> {
        let link = if planted!(LinkIgnored) { 0 } else { link };
        if self.to != (term, link) {
            (self.to, self.sent) = ((term, link), 0);
        }
        let next = self.pending.get(self.sent).filter(|_| self.sent < UNDER_WAY)?.clone();
        self.sent += 1;
        self.gone_out = self.gone_out.max(self.sent);
        Some(next)
    }

    /// A run is committed; `last` is the position of the last record that readers see then. Whose outcome that is, if any's.
    pub fn settle(&mut self, run: &Run, last: u64) -> Option<(Run, Outcome)> {
        let own = &self.pending.front()?.run;
        let name = |run: &Run| (run.producer, run.incarnation, end_of(run));
        let outcome = match run.name() {
            _ if name(own) != name(run) => return None,
            "" => Outcome::Committed(last),
            REFUSED => Outcome::Changed(last),
            _ => return None,
        };
        self.pop().map(|own| (own.run, outcome))
    }

    /// Gives up the oldest one, if a leader may have it.
    pub fn pop(&mut self) -> Option<Submission> {
        self.gone_out = self.gone_out.checked_sub(1)?;
        self.sent = self.sent.saturating_sub(1);
        self.pending.pop_front()
    }
}

/// What the leader of one term was asked to append.
#[derive(Debug, Default)]
pub(super) struct Intake {
    pub term: u64,
    /// Of each node's writer the incarnation, and the last sequence that was taken.
    taken: BTreeMap<EntityId, (u64, u64)>,
    waiting: VecDeque<Submission>,
    /// Position of the last record for readers that was appended in this term.
    last: Option<u64>,
}

impl Intake {
    pub fn of(term: u64) -> Self {
        Self { term, ..Self::default() }
    }

    /// Takes a submission, unless it has done so before.
    pub fn take(&mut self, from: EntityId, submission: Submission) {
        let run = &submission.run;
        let is_old = |(life, seq): &(u64, u64)| {
            (*life == run.incarnation || planted!(OpeningsMixed)) && run.seq <= *seq
        };
        if !self.taken.get(&from).is_some_and(is_old) || planted!(SubmittedTwice) {
            self.taken.insert(from, (run.incarnation, end_of(run)));
            self.waiting.push_back(submission);
        }
    }

    /// What is to be appended to a log that ends at `end`. `before`: the last record for readers of earlier terms.
    pub fn next(&mut self, before: u64, end: u64) -> Option<Run> {
        let Submission { run, last } = self.waiting.pop_front()?;
        let now = self.last.get_or_insert(before);
        let from = if planted!(ConditionStale) { before } else { *now };
        if last.is_none_or(|last| (from..=end).contains(&last)) {
            *now = end + u64::from(run.len());
            return Some(run);
        }
        // The refusal is a record, too: so the writer hears of it as surely, and once.
        let id = run.id(0, end_of(&run));
        let mut refusal = RunBuilder::new(id, 0).named(REFUSED);
        let is_first = refusal.push(id, 0, &[]);
        debug_assert!(is_first, "an empty run takes its first record");
        Some(refusal.finish())
    }
}
