//! What must hold under any schedule, and the ledger of all that the copies have shown.

use std::collections::{BTreeMap, BTreeSet};

use net_proto::log::{Gone, Page, Part, Run};
use net_proto::replica::{NAMED, Outcome};
use net_sim::sometimes;

#[derive(Clone, Copy, Debug)]
pub enum Rule {
    /// All copies show the same record at a position.
    Agreed,
    /// No record is in the log twice, and no name.
    Once,
    /// The records of a writer are in its order.
    Ordered,
    /// Outcomes come in the order of the appends, and are true; so were the conditions of those that are committed.
    Outcomes,
    /// The answer to a question for the latest covers all that any copy had shown when it was asked.
    Latest,
    /// A reader gets only what is committed, and is told of all that it misses. It hears of damage only if there is some.
    Read,
    /// A copy removes no record that its snapshot lacks.
    Covered,
    /// A copy gives up its vote only if its files were harmed.
    Vote,
    /// A copy understands all messages, and fails only for its disk.
    Running,
    /// Once the faults are over all copies catch up, all calls are answered, and those vote who are to.
    Healed,
    /// Then all messages and timers come to an end.
    Rests,
}

/// Ends the run unless a [`Rule`] holds.
macro_rules! rule {
    ($rule:ident, $holds:expr, $($evidence:tt)+) => {
        assert!(
            $holds,
            "the rule {:?} is broken; {}",
            $crate::schedules::rules::Rule::$rule,
            format_args!($($evidence)+),
        )
    };
}
pub(super) use rule;

/// A record, by who has written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    pub incarnation: u64,
    pub seq: u64,
}

/// An append that waits for its outcome.
pub struct Pending {
    pub first: Record,
    /// No record for readers may be between this position and its own.
    pub follows: Option<u64>,
}

#[derive(Default)]
pub struct Ledger {
    /// Copies go back in time, so they may show anything, and nothing is noted but [`Self::newest`].
    pub is_void: bool,
    pub has_damage: bool,
    /// The last position at which a copy has shown a record for readers.
    pub newest: u64,
    /// By position; `None` for a record that the log has written for itself.
    records: BTreeMap<u64, Option<Record>>,
    positions: BTreeMap<Record, u64>,
    /// Where the append of each name ends.
    names: BTreeMap<u64, u64>,
    refused: BTreeSet<Record>,
}

impl Ledger {
    /// The positions of the records that the log has written for itself: where terms begin, and voters change.
    pub fn turning_points(&self) -> Vec<u64> {
        self.records.iter().filter(|(_, record)| record.is_none()).map(|(at, _)| *at).collect()
    }

    /// A member shows these records as committed.
    pub fn see(&mut self, member: usize, first: u64, run: &Run) {
        if self.is_void {
            self.newest = self.newest.max(first);
            return;
        }
        for (at, event) in (first..).zip(run.events()) {
            let record =
                (!run.is_hidden()).then_some(Record { incarnation: run.incarnation, seq: event.seq });
            let known = *self.records.entry(at).or_insert(record);
            rule!(Agreed, known == record, "member {member} has {record:?} at {at}, and not {known:?}");
            if let Some(record) = record {
                self.place(record, at);
            }
        }
        if is_named(run) && !run.is_hidden() {
            let end = first + u64::from(run.len()) - 1;
            let known = *self.names.entry(run.producer.0).or_insert(end);
            rule!(Once, known == end, "appends of one name end at {known} and at {end}");
        }
    }

    fn place(&mut self, record: Record, at: u64) {
        let known = *self.positions.entry(record).or_insert(at);
        rule!(Once, known == at, "{record:?} is at {known} and at {at}");
        rule!(Outcomes, !self.refused.contains(&record), "{record:?} was refused, and is at {at}");
        let later = Record { seq: record.seq + 1, ..record }..Record { seq: u64::MAX, ..record };
        if let Some((next, next_at)) = self.positions.range(later).next() {
            rule!(Ordered, at < *next_at, "{record:?} is at {at}, and {next:?} at {next_at}");
        }
        self.newest = self.newest.max(at);
    }

    /// A writer is told what has become of `run`, while `oldest` is the append that has waited longest.
    pub fn settle(&mut self, oldest: Option<Pending>, run: &Run, outcome: Outcome) {
        let record = Record { incarnation: run.incarnation, seq: run.seq };
        let awaited = oldest.as_ref().map(|it| it.first);
        rule!(Outcomes, awaited == Some(record), "{record:?} has an outcome in the place of {awaited:?}");
        if self.is_void {
            return;
        }
        let position = self.positions.get(&record).copied();
        match outcome {
            Outcome::Committed(end) => {
                let first = end + 1 - u64::from(run.len());
                rule!(Outcomes, position == Some(first), "{record:?} is at {position:?}, and not at {first}");
                if let Some(last) = oldest.and_then(|it| it.follows) {
                    let follows = last < first && self.first_for_readers(last + 1, first).is_none();
                    rule!(Outcomes, follows, "{record:?} was to follow {last}, and is at {first}");
                }
            }
            Outcome::Changed(_) => {
                sometimes!("an append is refused");
                rule!(Outcomes, position.is_none(), "{record:?} is at {position:?}, and is refused");
                self.refused.insert(record);
            }
            Outcome::Unknown => sometimes!("the outcome of an append is unknown"),
        }
    }

    /// A member answers a reader that has asked for the records from `at` on.
    pub fn read(&mut self, member: usize, mut at: u64, page: Page) {
        let Ok(parts) = page.parts else { return };
        for part in parts {
            match part {
                Part::Records { first, run } => {
                    rule!(Read, first == at, "member {member} gives {first} in the place of {at}");
                    let is_committed = self.is_void || self.records.contains_key(&first);
                    rule!(Read, is_committed, "member {member} gives {first}, which no copy has shown");
                    // A reader may begin amid an append, so this does not say where a named one ends.
                    if !is_named(&run) {
                        self.see(member, first, &run);
                    }
                    at += u64::from(run.len());
                }
                Part::Lost { positions, why } => {
                    let is_expired = why == Gone::Expired;
                    sometimes!("a reader is told of damage", !is_expired);
                    rule!(
                        Read,
                        is_expired || self.has_damage,
                        "member {member} has lost {positions:?}: {why:?}"
                    );
                    at = positions.end;
                }
            }
        }
        let passed = self.first_for_readers(at, page.next.at.max(at));
        rule!(Read, passed.is_none(), "member {member} passes {passed:?} without a word");
    }

    /// The first position from `start` on and before `end` that has a record for readers.
    fn first_for_readers(&self, start: u64, end: u64) -> Option<u64> {
        self.records.range(start..end).find_map(|(at, record)| record.map(|_| *at))
    }
}

fn is_named(run: &Run) -> bool {
    run.producer.0 & NAMED != 0
}
