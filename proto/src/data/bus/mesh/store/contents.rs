//! All that a store has, as another node can go on with it.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Came, Life, Store, size};
use crate::data::event::Shard;
use crate::log::Run;
use crate::time::Instant;

/// No event has a greater number.
const MOST: u64 = 1 << 62;

/// Equal for stores with equal limits that took the same runs, whenever they did. It shares the memory of their events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    runs: Vec<(u64, Run)>,
}

impl Contents {
    /// About how many bytes it takes.
    pub fn bytes(&self) -> u64 {
        let runs = self.shards.iter().flat_map(|of| of.aside.iter().chain(&of.runs));
        runs.map(|(_, run)| size(run)).sum::<u64>() + self.lives.len() as u64 * 64
    }
}

impl Store {
    pub fn contents(&self) -> Contents {
        let shards = self.shards.iter().map(|(shard, kept)| OfShard {
            shard: *shard,
            aside: kept.aside.iter().map(|(number, run)| (*number, run.clone())).collect(),
            runs: kept.runs.iter().map(|lain| (lain.first, lain.run.clone())).collect(),
        });
        let mut lives: Vec<_> = self.lives.iter().collect();
        lives.sort_unstable_by_key(|(_, had)| had.used);
        let lives = lives.into_iter().map(|(life, had)| (*life, had.high)).collect();
        Contents { shards: shards.collect(), lives }
    }

    /// From now on it has these and nothing else, within its own limits. The times are as for [`Self::restore`].
    pub fn replace(&mut self, now: Instant, unix: Option<u64>, contents: Contents) {
        self.shards.clear();
        self.lives.clear();
        self.latest.clear();
        let is_sound = |(first, run): &(u64, Run)| *first < MOST && !run.is_empty();
        for OfShard { shard, aside, runs } in contents.shards {
            for (number, run) in aside.into_iter().filter(is_sound) {
                self.resume(shard, number);
                if let Some(kept) = self.shards.get_mut(&shard) {
                    kept.push(Came::MIN, run);
                    kept.pop();
                }
            }
            runs.into_iter().filter(is_sound).for_each(|run| self.restore(now, unix, shard, run));
        }
        self.restored(now);
        for ((from, producer, incarnation, shard), high) in contents.lives {
            self.had(from, (producer, incarnation), shard, high);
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

    #[test]
    fn who_goes_on_from_the_contents_of_another_store_comes_to_the_same() {
        let append = |store: &mut Store, seq: u64| {
            let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq };
            let mut run = RunBuilder::new(id, seq).named(if seq == 2 { "rare" } else { "often" });
            assert!(run.push(id, seq, b"x"));
            store.append(Instant::ZERO, &EntityId([1; 32]), 0, &run.finish())
        };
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
