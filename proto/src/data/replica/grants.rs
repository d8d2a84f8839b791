//! Which wishes a leader may still carry out.
//!
//! A wish can wait in its lane for as long as a cut lasts. By then its caller may have given up, and another one have been told `Ok`. So the
//! leader counts its grants, and a wish says how many its sender had heard of: a compare-and-set, on a number that lasts as long as the link.

use alloc::collections::VecDeque;

/// The wishes that a node has taken, of anybody, while it had its present link with a member. Those of that member count once more with their answer.
#[derive(Debug, Default)]
pub(super) struct Grants {
    count: u64,
    /// The numbers of the newest ones, as far as all are of that member.
    own: VecDeque<u64>,
}

impl Grants {
    /// One more, with its number if it is of that member. How many there are now.
    pub fn add(&mut self, own: Option<u64>) -> u64 {
        match own {
            Some(number) => self.own.push_back(number),
            None => self.own.clear(),
        }
        self.count += 1;
        self.count
    }

    /// Whether a wish may be carried out whose sender had `heard` of so many. It may have missed its own, as a lane keeps their order; but
    /// then this must not repeat one of them.
    pub fn admits(&mut self, number: u64, heard: u64) -> bool {
        let missed = self.count.checked_sub(heard).and_then(|missed| usize::try_from(missed).ok());
        let Some(known) = missed.and_then(|missed| self.own.len().checked_sub(missed)) else { return false };
        self.own.drain(..known);
        !self.own.contains(&number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wish_comes_too_late_after_that_of_another_member() {
        let mut grants = Grants::default();
        assert!(grants.admits(7, 0) && !grants.admits(7, 1));
        assert_eq!([grants.add(None), grants.add(Some(7))], [1, 2]);
        assert_eq!([0, 1, 2, 3].map(|heard| grants.admits(8, heard)), [false, true, true, false]);
    }

    #[test]
    fn many_of_one_member_are_carried_out_at_once_and_each_once() {
        let mut grants = Grants::default();
        for number in 0..100 {
            assert!(grants.admits(number, 0));
            grants.add(Some(number));
        }
        assert!((0..100).all(|number| !grants.admits(number, 0)));
        assert!(grants.admits(100, 100) && grants.own.is_empty());
    }
}
