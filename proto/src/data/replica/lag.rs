//! When positions were committed: by that a leader says how long a member has lacked them.

use alloc::collections::VecDeque;

use crate::time::{Duration, Instant};

/// Moments that are remembered. The older they are, the further apart.
const MOMENTS: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Commits {
    /// From this position on, up to the next one, records were committed at this time or later.
    moments: VecDeque<(u64, Instant)>,
    committed: u64,
}

impl Commits {
    /// The log is committed up to here. Old moments stay: any member may turn out to lack their records, and this node may lead by then.
    pub fn note(&mut self, now: Instant, committed: u64) {
        if committed > self.committed {
            self.moments.push_back((self.committed + 1, now));
            self.committed = committed;
        }
        if self.moments.len() > MOMENTS {
            // Without which one the error is smallest, measured by the age.
            let error = |((_, before), (_, after)): (&(u64, Instant), &(u64, Instant))| {
                (after.since(*before).as_nanos() << 16) / (now.since(*after).as_nanos() + 1)
            };
            let errors = self.moments.iter().zip(self.moments.iter().skip(2)).map(error);
            if let Some((_, index)) = errors.zip(1..).min() {
                self.moments.remove(index);
            }
        }
    }

    /// How long ago the first record behind this position was committed; zero if there is none.
    pub fn age(&self, now: Instant, had: u64) -> Duration {
        let index = self.moments.partition_point(|(first, _)| *first <= had + 1).saturating_sub(1);
        let moment = self.moments.get(index).filter(|_| had < self.committed);
        moment.map_or(Duration::ZERO, |(_, then)| now.since(*then))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_moments_tell_the_age_of_all_records() {
        let (mut commits, at) = (Commits::default(), |n| Instant::ZERO + Duration::from_millis(n));
        (1..=10_000).for_each(|n| commits.note(at(n), n));
        assert_eq!(commits.moments.len(), MOMENTS);
        let age = |had| commits.age(at(10_000), had).as_millis() as u64;
        assert_eq!((age(0), age(10_000)), (9_999, 0));
        for had in 0..10_000 {
            let real = 9_999 - had;
            assert!((real..=real + real / 2 + 1).contains(&age(had)), "{} for {real}", age(had));
        }
    }
}
