//! What a majority is. Any two majorities of the same voters have one in common, and all that a log promises rests on that
//! (Ongaro, *Consensus: Bridging Theory and Practice*, section 3.4).

use alloc::vec::Vec;

/// The fewest of so many voters that are one.
pub(super) const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Whether `count` of so many voters are one.
pub(super) const fn is_majority(count: usize, voters: usize) -> bool {
    count >= majority(voters)
}

/// The greatest value that a majority of so many voters has reached. Each has one of these at most; `None`: too few have any.
pub(super) fn of_majority<T: Ord>(values: impl Iterator<Item = T>, voters: usize) -> Option<T> {
    let mut values = Vec::from_iter(values);
    values.sort_unstable();
    values.into_iter().nth_back(majority(voters) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_majorities_meet_and_none_is_larger_than_that_takes() {
        for voters in 0..=8 {
            for count in 0..=voters {
                assert_eq!(is_majority(count, voters), count > voters - count, "{count} of {voters}");
                assert_eq!(of_majority(0..count, voters).is_some(), is_majority(count, voters));
            }
        }
        assert_eq!([3, 4, 5].map(|voters| of_majority([7, 9, 3].into_iter(), voters)), [7, 3, 3].map(Some));
    }
}
