//! The one comparison of two states of a log: which records has one of them done without that the other has, or may still get?

use alloc::vec::Vec;
use core::ops::Range;

use super::{Outcome, Progress, Skipped};

/// An answer of states that remember only [so many](super::MAX_SKIPPED) ranges. Of several answers the greatest counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Answer {
    /// Not as far as both remember.
    #[default]
    No,
    /// A record in question is within a range that [stands for several](Skipped::is_exact).
    Perhaps,
    /// As far as both remember.
    Yes,
}

/// What a state [lacks beside](Progress::lack_beside) another one. Records that it has not come to yet are no lack.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lack {
    /// Whether the other one [has applied](Progress::has_applied) a record that was [lost](Skipped::is_lost) to this one, or
    /// [unreadable](Skipped::is_unreadable).
    pub applied: Answer,
    /// The positions of such records to which the other one has not come yet, ascending.
    pub coming: Vec<Range<u64>>,
    /// Whether it has [refused](Skipped::is_refused) a record that the other one is not known to have skipped.
    pub has_refused: bool,
}

impl Lack {
    /// Whether the other one may have, or may get, a record of which this one has never seen what it says.
    pub fn is_unread(&self) -> bool {
        self.applied > Answer::No || !self.coming.is_empty()
    }
}

impl Progress {
    /// What this state has done without, and the `other` one of the same log has not. Why that has skipped a record does not matter.
    pub fn lack_beside(&self, other: &Self) -> Lack {
        let mut lack = Lack::default();
        for skipped in self.skipped() {
            if skipped.is_refused() {
                lack.has_refused |= !other.has_skipped(&skipped.positions);
                continue;
            }
            for (Range { start, end }, is_sure) in parts(skipped) {
                let coming = start.max(other.through.saturating_add(1))..end;
                let applied = other.has_applied(start..end);
                if is_sure {
                    lack.applied = lack.applied.max(applied);
                    lack.coming.extend(Some(coming).filter(|it| !it.is_empty()));
                } else if applied > Answer::No || !coming.is_empty() {
                    lack.applied = lack.applied.max(Answer::Perhaps);
                }
            }
        }
        lack
    }

    /// Whether it has gone on without records of which it has never seen what they say. Another state may have them.
    pub fn is_short(&self) -> bool {
        self.unseen().next().is_some()
    }

    /// Whether this state has seen all records that the `other` one has, and one more at least, as far as both have come. In doubt it has not.
    /// Nor if another version has refused a record for it that the other one has applied.
    ///
    /// Among states that go equally far there is no circle of such steps. So if each goes on from any that surpasses it, that comes to an end.
    pub fn surpasses(&self, other: &Self) -> bool {
        let end = self.through.min(other.through).saturating_add(1);
        let common = |it: Range<u64>| it.start..it.end.min(end);
        let perhaps = Vec::from_iter(self.unseen().map(|it| common(it.positions.clone())));
        let surely = other.unseen().flat_map(parts).filter_map(|(it, is_sure)| is_sure.then_some(it));
        let surely = Vec::from_iter(surely.map(common));
        let is_sure = !self.may_have_forgotten_lacks()
            && (!self.has_inherited_cost(other) || planted!(HealedByRefusals));
        is_sure && are_among(&perhaps, &surely) && !are_among(&surely, &perhaps)
    }

    /// Whether another version may have refused a record for this state that the `other` one has. What both have forgotten from before
    /// their migrations they are taken to have refused alike.
    fn has_inherited_cost(&self, other: &Self) -> bool {
        let [end, alike] = [self, other].map(|it| it.inherited.saturating_add(1));
        let has = |positions, due: Outcome| other.outcomes(positions).any(|(_, it)| it == due);
        let may_have = |it: Range<u64>| {
            has(it.start.max(alike)..it.end, Outcome::Forgotten) || has(it, Outcome::Applied)
        };
        let refused = self
            .skipped()
            .filter(|it| it.is_refused())
            .map(|it| it.positions.start..it.positions.end.min(end));
        let edges = Vec::from_iter(self.outcomes(alike..end).chain([(end, Outcome::Coming)]));
        let forgotten =
            edges.iter().zip(edges.iter().skip(1)).filter(|((_, it), _)| *it == Outcome::Forgotten);
        refused.chain(forgotten.map(|((start, _), (end, _))| *start..*end)).any(may_have)
    }

    fn unseen(&self) -> impl Iterator<Item = &Skipped> {
        self.skipped().filter(|it| !it.is_refused())
    }

    /// Whether one of these records is in the state. One counts that is [forgotten](Outcome::Forgotten): had it been lost or unreadable, that
    /// would be remembered longer.
    pub fn has_applied(&self, positions: Range<u64>) -> Answer {
        let is_merged = |position| self.skipped().any(|it| it.positions.contains(&position));
        let each = self.outcomes(positions).map(|(position, outcome)| match outcome {
            Outcome::Skipped(_) | Outcome::Coming => Answer::No,
            Outcome::Forgotten if is_merged(position) => Answer::Perhaps,
            Outcome::Forgotten | Outcome::Applied => Answer::Yes,
        });
        each.max().unwrap_or_default()
    }

    /// Of the first of these positions, and of each at which it may change.
    fn outcomes(&self, Range { mut start, end }: Range<u64>) -> impl Iterator<Item = (u64, Outcome)> {
        core::iter::from_fn(move || {
            let index = self.skipped.partition_point(|it| it.positions.end <= start);
            let edges =
                self.skipped.get(index).into_iter().flat_map(|it| [it.positions.start, it.positions.end]);
            let edges = edges.chain([self.through.saturating_add(1)]);
            let edge = edges.filter(|edge| *edge > start).fold(end, u64::min);
            let first = core::mem::replace(&mut start, edge);
            (first < edge).then(|| (first, self.outcome(first)))
        })
    }
}

/// Its positions, with whether those are sure to be skipped. Parts may be empty.
fn parts(skipped: &Skipped) -> [(Range<u64>, bool); 3] {
    let Range { start, end } = skipped.positions;
    let second = if skipped.is_exact() { end } else { end.min(start.saturating_add(1)) };
    let last = second.max(end.saturating_sub(1));
    [(start..second, true), (second..last, false), (last..end, true)]
}

/// Whether each of these positions is one of `all`. Both are ascending.
fn are_among(these: &[Range<u64>], all: &[Range<u64>]) -> bool {
    these.iter().all(|it| {
        let first = all.partition_point(|range| range.start < it.start && range.end <= it.start);
        let near = all.iter().skip(first).take_while(|range| range.start < it.end);
        near.fold(it.start, |next, range| if range.contains(&next) { range.end } else { next }) >= it.end
    })
}

#[cfg(test)]
mod tests {
    use alloc::string::{String, ToString};

    use super::*;
    use crate::codec::Wire;
    use crate::fold::{MAX_SKIPPED, Snapshot};
    use crate::log::Gone;

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Turn {
        Applied,
        Refused,
        Unreadable,
        Lost,
    }
    use Turn::{Applied, Lost, Refused, Unreadable};

    fn progress(turns: &[Turn]) -> Progress {
        let mut progress = Progress::default();
        for (position, turn) in (1..).zip(turns) {
            let why: String = match turn {
                Applied => {
                    progress.applied(position);
                    continue;
                }
                Refused => "bad".into(),
                Unreadable => Skipped::UNREADABLE.into(),
                Lost => Gone::Damaged.to_string(),
            };
            progress.skip(position..position + 1, &why);
        }
        progress
    }

    /// The same record by record, and of states that forget nothing.
    fn model(own: &[Turn], other: &[Turn]) -> (bool, Vec<u64>, bool) {
        let unread = || (0..own.len()).filter(|at| matches!(own[*at], Unreadable | Lost));
        let mut refused = (0..own.len()).filter(|at| own[*at] == Refused);
        (
            unread().any(|at| other.get(at) == Some(&Applied)),
            unread().filter(|at| *at >= other.len()).map(|at| at as u64 + 1).collect(),
            refused.any(|at| other.get(at).is_none_or(|turn| *turn == Applied)),
        )
    }

    fn histories(most: u32) -> Vec<Vec<Turn>> {
        let turn = |number: usize, at| [Applied, Refused, Unreadable, Lost][number / 4usize.pow(at) % 4];
        let of = move |len| (0..4usize.pow(len)).map(move |it| (0..len).map(|at| turn(it, at)).collect());
        (0..=most).flat_map(of).collect()
    }

    #[test]
    fn all_states_of_up_to_four_records_compare_as_their_records_do() {
        let states = Vec::from_iter(histories(4).into_iter().map(|turns| (progress(&turns), turns)));
        for (own, turns) in &states {
            for (other, others) in &states {
                let Lack { applied, coming, has_refused } = own.lack_beside(other);
                assert_ne!(applied, Answer::Perhaps);
                let found = (applied == Answer::Yes, coming.into_iter().flatten().collect(), has_refused);
                assert_eq!(found, model(turns, others), "{turns:?} beside {others:?}");
            }
        }
    }

    #[test]
    fn a_state_surpasses_those_that_have_seen_only_a_part_of_its_records() {
        let states = Vec::from_iter(histories(4).into_iter().map(|turns| (progress(&turns), turns)));
        let has_seen = |turn: &Turn| matches!(turn, Applied | Refused);
        for (own, turns) in &states {
            assert_eq!(own.is_short(), !turns.iter().all(has_seen));
            for (other, others) in &states {
                let seen = || turns.iter().map(has_seen).zip(others.iter().map(has_seen));
                let due = seen().any(|it| it == (true, false)) && !seen().any(|it| it == (false, true));
                assert_eq!(own.surpasses(other), due, "{turns:?} beside {others:?}");
            }
        }
    }

    #[test]
    fn what_another_version_has_refused_is_a_cost() {
        let mut migrated = progress(&[Applied, Refused, Applied]);
        assert!(migrated.surpasses(&progress(&[Lost, Applied, Applied])), "it may refuse that for the first");
        migrated.migrate();
        assert_eq!(migrated.outcome(2), Outcome::Skipped("bad".into()));
        assert!(!migrated.is_short() && !migrated.surpasses(&progress(&[Lost, Applied, Applied])));
        migrated.skip(4..5, "bad");
        assert!(migrated.surpasses(&progress(&[Lost, Refused, Applied, Applied])));

        let aged = |early: &[Turn]| progress(&[early, &[Applied, Refused].repeat(MAX_SKIPPED)].concat());
        let (mut old, mut short) = (aged(&[Applied, Refused, Applied]), aged(&[Lost, Applied, Applied]));
        old.migrate();
        assert!(!old.surpasses(&short), "it has forgotten what it has refused");
        assert!(old.surpasses(&progress(&[Lost; 4 * MAX_SKIPPED])), "that has none of those records");
        short.migrate();
        assert!(old.surpasses(&short), "the same program has run for both");

        let snapshot = Snapshot { log: 7, progress: migrated, state: [2].into() };
        assert_eq!(Snapshot::through_in(&snapshot.to_vec(), 7), Some(4));
        assert_eq!(Snapshot::decode_exact(&snapshot.to_vec()), Ok(snapshot));
    }

    #[test]
    fn a_state_surpasses_none_by_what_it_has_forgotten() {
        let later = [Applied, Refused].repeat(MAX_SKIPPED);
        let aged = |early: &[Turn]| [early, &later].concat();
        let merged = aged(&[Unreadable, Applied, Applied, Unreadable]);
        let lost = |count| [Lost, Applied].repeat(count);
        // Its last range has just taken the place of a lost one.
        let early = [Unreadable, Applied, Lost, Applied, Unreadable];
        let overwritten = [&lost(14)[..], &early, &[Applied, Refused].repeat(MAX_SKIPPED - 16)].concat();
        for (own, other, due) in [
            (aged(&[Applied; 4]), merged.clone(), true),
            (aged(&[Unreadable, Applied, Applied, Applied]), merged.clone(), true),
            (aged(&[Applied, Lost, Applied, Applied]), merged.clone(), false),
            (merged.clone(), merged.clone(), false),
            (merged.clone(), [Unreadable, Lost, Applied, Unreadable, Lost].into(), false),
            (merged.clone(), [Lost; 5].into(), true),
            (aged(&lost(15)), lost(17), true),
            // It remembers only 16 of them.
            (aged(&lost(17)), lost(17), false),
            (
                overwritten,
                [&lost(14)[..], &[Unreadable, Applied, Applied, Applied, Unreadable, Lost]].concat(),
                false,
            ),
        ] {
            assert_eq!(progress(&own).surpasses(&progress(&other)), due, "{:?}", &own[..4]);
        }
    }

    #[test]
    fn what_a_state_has_forgotten_counts_as_applied_unless_it_may_have_been_unreadable() {
        let later = [Applied, Refused].repeat(MAX_SKIPPED);
        let aged = |early: &[Turn]| [early, &later].concat();
        let merged = aged(&[Unreadable, Applied, Applied, Unreadable]);
        for (own, other, due) in [
            (merged.clone(), merged.clone(), Answer::Perhaps),
            (merged.clone(), [Unreadable, Applied, Applied, Unreadable].into(), Answer::Perhaps),
            (merged.clone(), [Unreadable, Lost, Lost, Applied].into(), Answer::Yes),
            (merged.clone(), [Applied, Lost, Lost, Lost].into(), Answer::Yes),
            (merged.clone(), [Lost; 4].into(), Answer::No),
            ([Applied, Lost].into(), aged(&[Applied, Refused, Applied, Refused]), Answer::Yes),
            ([Applied, Lost].into(), merged.clone(), Answer::Perhaps),
            ([Applied, Lost].into(), aged(&[Applied, Lost, Applied, Refused]), Answer::No),
        ] {
            assert_eq!(progress(&own).lack_beside(&progress(&other)).applied, due, "{:?}", &other[..4]);
        }
        assert_eq!(progress(&merged).lack_beside(&Progress::default()).coming, [1..2, 4..5]);
    }
}
