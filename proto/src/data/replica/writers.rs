//! Any member appends, and each record gets into the log exactly once, whoever leads meanwhile.
//!
//! Nothing is kept on disk for that. Within a term the leader knows what it has taken. A writer turns to the leader of a later term only
//! when it has seen a committed record of that term: then it has seen all of its own that earlier leaders will ever commit.
//!
//! Who cannot wait for that at one member gives its records a name, and a position before which they are not. The leader takes them only if it
//! knows of no such name behind that position. Else the member looks into the log itself.

use alloc::collections::{BTreeMap, VecDeque};

use crate::data::event::ProducerId;
use crate::identity::EntityId;
use crate::log::{Run, RunBuilder};

/// The name of a record that says: the condition of a submission did not hold.
const REFUSED: &str = "\0refused";
/// Submissions of one node that are under way. Each is a message, and those of all members have to fit into what waits for the leader.
const UNDER_WAY: usize = 48;
/// While so many without a name wait, records are gathered for the next one.
const BATCHES: usize = 2;
/// So many names of appends a leader remembers, and as many of those that it has refused.
const NAMES: usize = 1_024;

/// This bit is set in the name of an append, and in no other producer of a member's runs. So a run shows whether it has one.
pub const NAMED: u64 = 1 << 63;

/// Records that are to be appended together. The sequences of a writer's runs rise, and it never uses its producer and incarnation again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Submission {
    /// The records, without a name.
    pub run: Run,
    /// Only if the last record that readers see is at this position.
    pub last: Option<u64>,
    /// The producer of the run is the name of this one append, and only records of that name count against `last`.
    pub is_named: bool,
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

/// What tells a submission from all others, in its run and in its refusal.
pub(super) fn name_of(run: &Run) -> (ProducerId, u64, u64) {
    (run.producer, run.incarnation, end_of(run))
}

/// Whether a run has the records of another one, which was appended under the same name. A refusal has none.
pub(super) fn repeats(run: &Run, other: &Run) -> bool {
    run.producer.0 & NAMED != 0 && run.producer == other.producer && !run.is_hidden()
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
    /// Of each one that went to any leader, a position that was committed before that.
    gone_out: VecDeque<u64>,
}

impl Outbox {
    pub fn len(&self) -> usize {
        self.pending.len()
    }

    /// So many more would leave at once.
    pub fn room(&self) -> usize {
        UNDER_WAY.saturating_sub(self.len())
    }

    /// Whether more are welcome. One with a name shares its run with no other, so waiting gains it nothing.
    pub fn has_room(&self) -> bool {
        self.room() > 0 && self.pending.iter().filter(|it| !it.is_named).count() < BATCHES
    }

    pub fn has(&self, run: &Run) -> bool {
        self.pending.iter().any(|own| name_of(&own.run) == name_of(run))
    }

    pub fn push(&mut self, submission: Submission) {
        self.pending.push_back(submission);
    }

    /// The next one for the leader of this term, which has called that position committed. Over a new link all go again.
    pub fn next(&mut self, term: u64, link: u64, committed: u64) -> Option<Submission> {
        let link = if planted!(LinkIgnored) { 0 } else { link };
        if self.to != (term, link) {
            (self.to, self.sent) = ((term, link), 0);
        }
        let next = self.pending.get(self.sent).filter(|_| self.sent < UNDER_WAY)?.clone();
        self.sent += 1;
        self.gone_out.extend((self.gone_out.len() < self.sent).then_some(committed));
        Some(next)
    }

    /// A run is committed; `last` is the position of the last record that readers see then. Whose outcome that is, if any's.
    pub fn settle(&mut self, run: &Run, last: u64) -> Option<(Run, Outcome)> {
        let own = &self.pending.front()?.run;
        let outcome = match run.name() {
            _ if name_of(own) != name_of(run) => return None,
            "" => Outcome::Committed(last),
            REFUSED => Outcome::Changed(last),
            _ => return None,
        };
        self.pop_before(u64::MAX).map(|own| (own.run, outcome))
    }

    /// Gives up the oldest one, if a leader may have put it at this position or before.
    pub fn pop_before(&mut self, position: u64) -> Option<Submission> {
        self.gone_out.front().filter(|committed| **committed < position)?;
        self.gone_out.pop_front();
        self.sent = self.sent.saturating_sub(1);
        self.pending.pop_front()
    }
}

/// What a leader knows of the writer of one node.
#[derive(Debug, Default)]
struct Writer {
    /// Its incarnation, and the last sequence that was taken.
    taken: Option<(u64, u64)>,
    /// Of its runs that may not be committed yet, the incarnation and where they end.
    open: VecDeque<(u64, u64)>,
}

/// What the leader of one term was asked to append.
#[derive(Debug, Default)]
pub(super) struct Intake {
    pub term: u64,
    writers: BTreeMap<EntityId, Writer>,
    waiting: VecDeque<(EntityId, Submission)>,
    /// Position of the last record for readers that was appended in this term.
    last: Option<u64>,
    /// The newest appends with a name, and where each ends.
    names: VecDeque<(ProducerId, u64)>,
    /// Those are all that stand behind this position.
    known: u64,
    /// The newest names that were refused, each with a position behind which it does not stand. Else a member would be refused for ever while
    /// more names come than are remembered in the time that it takes to look and ask again.
    refused: VecDeque<(ProducerId, u64)>,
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
        let writer = self.writers.entry(from).or_default();
        if writer.taken.as_ref().is_some_and(is_old) && !planted!(SubmittedTwice) {
            return;
        }
        let life = run.incarnation;
        writer.taken = Some((life, end_of(run)));
        self.waiting.push_back((from, submission));
        // Nobody waits for those of an earlier opening any more, nor for any before the newest that can be under way.
        let mut older = self.waiting.iter().filter(|(node, _)| *node == from).count();
        self.waiting.retain(|(node, it)| {
            older -= usize::from(*node == from);
            *node != from || it.run.incarnation == life && older < UNDER_WAY
        });
    }

    /// What is to be appended to a log that ends at `end`, and is `committed` so far. `before`: the last record for readers of earlier terms.
    pub fn next(&mut self, before: u64, committed: u64, end: u64) -> Option<Run> {
        let (from, Submission { run, .. }) = self.waiting.front()?;
        let (life, open) = (run.incarnation, &mut self.writers.get_mut(from)?.open);
        open.retain(|(_, end)| *end > committed);
        // A writer limits only what it has submitted since it was opened. Whoever is behind it here waits for no more than a commit.
        let is_new = open.front().is_some_and(|(earlier, _)| *earlier != life) && !planted!(OpeningsPileUp);
        if is_new || open.len() >= UNDER_WAY {
            return None;
        }
        let (from, submission) = self.waiting.pop_front()?;
        let run = self.judge(submission, before, end);
        self.writers.get_mut(&from)?.open.push_back((life, end + u64::from(run.len())));
        Some(run)
    }

    /// The records of a submission, or its refusal.
    fn judge(&mut self, Submission { run, last, is_named }: Submission, before: u64, end: u64) -> Run {
        if self.last.is_none() {
            self.known = before;
        }
        let now = self.last.get_or_insert(before);
        let from = if is_named {
            let index = self.refused.iter().position(|(name, _)| *name == run.producer);
            let refused = index.and_then(|index| self.refused.remove(index));
            let appended = self.names.iter().rfind(|(name, _)| *name == run.producer).copied();
            appended.or(refused).map_or(self.known, |(_, at)| at)
        } else if planted!(ConditionStale) {
            before
        } else {
            *now
        };
        if last.is_none_or(|last| (from..=end).contains(&last)) {
            *now = end + if planted!(RunCountsOne) { 1 } else { u64::from(run.len()) };
            self.names.extend(is_named.then_some((run.producer, *now)));
            if self.names.len() > NAMES
                && let Some((_, at)) = self.names.pop_front()
            {
                self.known = at;
            }
            return run;
        }
        self.refused.extend(is_named.then_some((run.producer, from)));
        if self.refused.len() > NAMES {
            self.refused.pop_front();
        }
        // The refusal is a record, too: so the writer hears of it as surely, and once.
        let id = run.id(0, end_of(&run));
        let mut refusal = RunBuilder::new(id, 0).named(REFUSED);
        let is_first = refusal.push(id, 0, &[]);
        debug_assert!(is_first, "an empty run takes its first record");
        refusal.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Tail;

    /// Whether a leader whose earlier terms end at 10 appends a record with this name, which is not among those up to `since`.
    fn appends(intake: &mut Intake, end: &mut u64, name: u64, since: u64) -> bool {
        let mut tail = Tail::new(name, 1, *end, 0);
        tail.append(&["one"], None, 0).unwrap();
        let run = tail.take().unwrap().finish();
        intake.take(EntityId([1; 32]), Submission { run, last: Some(since), is_named: true });
        let run = intake.next(10, *end, *end).unwrap();
        *end += 1;
        !run.is_hidden()
    }

    /// A node submits single records with these sequences.
    fn submit(intake: &mut Intake, node: u8, life: u64, sequences: core::ops::Range<u64>) {
        for seq in sequences {
            let mut tail = Tail::new(node.into(), life, seq, 0);
            tail.append(&["one"], None, 0).unwrap();
            let run = tail.take().unwrap().finish();
            intake.take(EntityId([node; 32]), Submission { run, last: None, is_named: false });
        }
    }

    /// The sequences of all that is appended while the log is committed so far.
    fn drain(intake: &mut Intake, committed: u64, end: &mut u64) -> alloc::vec::Vec<u64> {
        let next = || intake.next(0, committed, *end).inspect(|_| *end += 1);
        core::iter::from_fn(next).map(|run| run.seq).collect()
    }

    #[test]
    fn a_leader_holds_no_more_of_a_node_than_one_writer_has_under_way() {
        const MOST: u64 = UNDER_WAY as u64;
        let (intake, end) = (&mut Intake::of(2), &mut 0);
        submit(intake, 2, 1, 7..8);
        submit(intake, 1, 1, 1..MOST + 1);
        assert!(drain(intake, 0, end).into_iter().eq([7].into_iter().chain(1..=MOST)));
        submit(intake, 1, 1, MOST + 1..500);
        assert_eq!((drain(intake, 0, end).len(), intake.waiting.len()), (0, UNDER_WAY));
        assert!(drain(intake, *end, end).into_iter().eq(500 - MOST..500));
    }

    #[test]
    fn a_new_opening_takes_the_place_of_one_that_waits_and_follows_one_that_is_committed() {
        let (intake, end) = (&mut Intake::of(2), &mut 0);
        submit(intake, 1, 1, 1..3);
        assert_eq!(drain(intake, 0, end), [1, 2]);
        submit(intake, 1, 2, 1..4);
        submit(intake, 2, 1, 7..8);
        submit(intake, 1, 3, 1..2);
        assert_eq!(drain(intake, 1, end), [7]);
        assert_eq!(drain(intake, 2, end), [1]);
    }

    #[test]
    fn a_name_is_appended_only_by_a_leader_that_knows_it_to_be_new() {
        let (intake, end) = (&mut Intake::of(2), &mut 11);
        assert!(!appends(intake, end, 0, 9), "an earlier leader may have appended it");
        assert!(!appends(intake, end, 0, 99), "the log does not reach so far");
        for name in 0..NAMES as u64 {
            assert!(appends(intake, end, name, 10), "other records do not count against {name}");
        }
        assert!(!appends(intake, end, 0, 10), "it is there");
        assert!(appends(intake, end, 5_000, 10));
        assert!(!appends(intake, end, 0, 10), "it is there, though it is forgotten");
        assert!(appends(intake, end, 5_001, 14), "only what is forgotten has to be looked through");
        assert_eq!(intake.names.len(), NAMES);
    }

    #[test]
    fn a_name_that_was_refused_is_taken_once_however_many_others_come_before_it_is_back() {
        let (intake, end) = (&mut Intake::of(2), &mut 11);
        assert!(!appends(intake, end, 0, 9));
        for is_new in [true, false] {
            for _ in 0..2 * NAMES {
                let last = *end;
                assert!(appends(intake, end, last, last));
            }
            assert_eq!(appends(intake, end, 0, 12), is_new);
        }
    }
}
