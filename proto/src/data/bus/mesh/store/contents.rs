//! All that a store has, as another node can go on with it.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use serde::{Deserialize, Serialize};

use super::{Came, Life, Store, size};
use crate::data::event::Shard;
use crate::log::Run;
use crate::time::Instant;

/// No event has a greater number.
const MOST: u64 = 1 << 62;
/// So many runs are taken out or put back at a time. A store may have millions, and its node does nothing else meanwhile.
const STEP: usize = 2_048;

/// Equal for stores with equal limits that took the same runs, whenever they did. It shares the memory of their events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    shards: Vec<OfShard>,
    /// The last sequence of each; who wrote longest ago comes first.
    lives: Vec<(Life, u64)>,
}

/// Runs, each with the number of its first event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OfShard {
    shard: Shard,
    /// The newest event of names that have none among the others.
    aside: Vec<(u64, Run)>,
    runs: VecDeque<(u64, Run)>,
}

impl Contents {
    /// About how many bytes it takes.
    pub fn bytes(&self) -> u64 {
        let runs = self.shards.iter().flat_map(|of| of.aside.iter().chain(&of.runs));
        runs.map(|(_, run)| size(run)).sum::<u64>() + self.lives.len() as u64 * 64
    }

    /// Takes [`STEP`] runs out, the oldest of their shards, if it has more.
    pub fn first_part(&mut self) -> Option<Self> {
        if self.shards.iter().map(|of| of.runs.len()).sum::<usize>() <= STEP {
            return None;
        }
        let (mut part, mut left) = (Self::default(), STEP);
        for of in &mut self.shards {
            let count = of.runs.len().min(left);
            if count > 0 {
                let (aside, runs) = (mem::take(&mut of.aside), of.runs.drain(..count).collect());
                part.shards.push(OfShard { shard: of.shard, aside, runs });
                left -= count;
            }
        }
        Some(part)
    }
}

impl Store {
    /// Adds the next [`STEP`] runs to what the calls before have shown, since which it must not have changed. Whether that is all now.
    pub fn show(&self, shown: &mut Contents) -> bool {
        let (begun, mut left) = (shown.shards.last().map_or(0, |of| of.shard), STEP);
        for (shard, kept) in self.shards.range(begun..) {
            if shown.shards.last().is_none_or(|of| of.shard != *shard) {
                let aside = kept.aside.iter().map(|(number, run)| (*number, run.clone())).collect();
                shown.shards.push(OfShard {
                    shard: *shard,
                    aside,
                    runs: VecDeque::with_capacity(kept.runs.len()),
                });
            }
            let Some(OfShard { runs, .. }) = shown.shards.last_mut() else { continue };
            let had = runs.len();
            runs.extend(kept.runs.iter().skip(had).take(left).map(|lain| (lain.first, lain.run.clone())));
            left -= runs.len() - had;
            if runs.len() < kept.runs.len() {
                return false;
            }
        }
        let mut lives: Vec<_> = self.lives.iter().collect();
        lives.sort_unstable_by_key(|(_, had)| had.used);
        shown.lives = lives.into_iter().map(|(life, had)| (*life, had.high)).collect();
        true
    }

    /// Takes an early [part](Contents::first_part) of the next contents. Readers see none of it before [`Self::replace`].
    pub fn prepare(&mut self, now: Instant, unix: Option<u64>, part: Contents) {
        let next = self.prepared.get_or_insert_with(|| Box::new(Self::new(self.major, self.limits)));
        next.fill(now, unix, part.shards);
    }

    /// From now on it has these, behind those that were prepared, and nothing else; within its own limits. The times are as for [`Self::restore`].
    pub fn replace(&mut self, now: Instant, unix: Option<u64>, contents: Contents) {
        self.shards = self.prepared.take().map(|next| next.shards).unwrap_or_default();
        self.lives.clear();
        self.latest.clear();
        self.fill(now, unix, contents.shards);
        self.restored(now);
        for ((from, producer, incarnation, shard), high) in contents.lives {
            self.had(from, (producer, incarnation), shard, high);
        }
    }

    fn fill(&mut self, now: Instant, unix: Option<u64>, shards: Vec<OfShard>) {
        let is_sound = |(first, run): &(u64, Run)| *first < MOST && !run.is_empty();
        for OfShard { shard, aside, runs } in shards {
            for (number, run) in aside.into_iter().filter(is_sound) {
                self.resume(shard, number);
                if let Some(kept) = self.shards.get_mut(&shard) {
                    kept.push(Came::MIN, run);
                    kept.pop();
                }
            }
            runs.into_iter().filter(is_sound).for_each(|run| self.restore(now, unix, shard, run));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Limits;
    use super::*;
    use crate::data::event::{EventId, ProducerId};
    use crate::identity::EntityId;
    use crate::log::RunBuilder;

    impl Store {
        fn contents(&self) -> Contents {
            let mut shown = Contents::default();
            while !self.show(&mut shown) {}
            shown
        }
    }

    fn append(store: &mut Store, shard: Shard, seq: u64) -> Result<bool, super::super::Why> {
        let id = EventId { producer: ProducerId(1), incarnation: 1, shard, seq };
        let mut run = RunBuilder::new(id, seq).named(if seq == 2 { "rare" } else { "often" });
        assert!(run.push(id, seq, b"x"));
        store.append(Instant::ZERO, &EntityId([1; 32]), shard, &run.finish())
    }

    #[test]
    fn many_runs_go_in_steps_and_readers_find_the_old_ones_until_the_last() {
        let runs = |contents: &Contents| contents.shards.iter().map(|of| of.runs.len()).sum::<usize>();
        let limits = Limits { events: 2 * STEP as u64 + 5, ..Limits::default() };
        let [mut one, mut other] = [(); 2].map(|()| Store::new(5, limits));
        for (shard, count) in [(0, STEP), (1, 3), (4, 3 * STEP), (7, STEP - 1)] {
            (1..=count as u64).for_each(|seq| assert_eq!(append(&mut one, shard, seq), Ok(true)));
        }
        assert_eq!(append(&mut other, 9, 1), Ok(true));
        let (mut shown, mut steps, old) = (Contents::default(), 0, other.ends());
        while !one.show(&mut shown) {
            steps += 1;
            assert_eq!(runs(&shown), steps * STEP);
        }
        assert_eq!((steps, runs(&shown)), (4, 4 * STEP + 7));
        while let Some(part) = shown.first_part() {
            assert_eq!(runs(&part), STEP);
            other.prepare(Instant::ZERO, None, part);
            assert_eq!(other.ends(), old);
        }
        assert_eq!(runs(&shown), 7);
        other.replace(Instant::ZERO, None, shown);
        assert_eq!((one.contents(), one.ends()), (other.contents(), other.ends()));
    }

    #[test]
    fn who_goes_on_from_the_contents_of_another_store_comes_to_the_same() {
        let append = |store: &mut Store, seq: u64| append(store, 0, seq);
        let [mut one, mut other] = [(); 2].map(|()| Store::new(5, Limits { events: 3, ..Limits::default() }));
        (1..9).for_each(|seq| assert_eq!(append(&mut one, seq), Ok(true)));
        assert_eq!(append(&mut other, 1), Ok(true));
        other.replace(Instant::ZERO, None, one.contents());
        assert_eq!((other.oldest(0), other.contents().shards[0].aside.len()), (6, 1));
        for store in [&mut one, &mut other] {
            assert_eq!([append(store, 8), append(store, 9)], [Ok(false), Ok(true)]);
        }
        assert_eq!((one.contents(), one.ends()), (other.contents(), other.ends()));
    }
}
