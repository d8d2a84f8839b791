//! Sets of places: kept as lists, and reckoned with as a bit each.

use alloc::vec;
use alloc::vec::Vec;

use super::predicate::Step;

/// Who says one thing. Of numbers that differ it is one node each, which costs no memory of its own.
#[derive(Clone, Debug)]
pub(super) enum Places {
    One(u32),
    /// In order.
    Many(Vec<u32>),
}

impl Places {
    pub fn all(&self) -> &[u32] {
        match self {
            Self::One(place) => core::slice::from_ref(place),
            Self::Many(places) => places,
        }
    }

    pub fn add(&mut self, place: u32) {
        let Err(at) = self.all().binary_search(&place) else { return };
        if let Self::One(other) = self {
            *self = Self::Many(vec![*other]);
        }
        if let Self::Many(places) = self {
            places.insert(at, place);
        }
    }

    /// Whether somebody is left.
    pub fn remove(&mut self, place: u32) -> bool {
        match (self.all().binary_search(&place), self) {
            (Ok(_), Self::One(_)) => false,
            (Ok(at), Self::Many(places)) => {
                places.remove(at);
                !places.is_empty()
            }
            (Err(_), _) => true,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Bits(Vec<u64>);

impl Bits {
    pub fn none(places: usize) -> Self {
        Self(vec![0; places.div_ceil(64)])
    }

    /// May have some more: nobody has those places.
    pub fn all(places: usize) -> Self {
        Self(vec![u64::MAX; places.div_ceil(64)])
    }

    pub fn set(&mut self, place: u32) {
        if let Some(word) = self.0.get_mut(place as usize / 64) {
            *word |= 1 << (place % 64);
        }
    }

    pub fn has(&self, place: u32) -> bool {
        self.0.get(place as usize / 64).is_some_and(|word| word >> (place % 64) & 1 == 1)
    }

    /// What a sign of a predicate makes of one or two.
    pub fn joined(sign: &Step, mut left: Self, right: Option<Self>) -> Self {
        match right {
            None => left.0.iter_mut().for_each(|word| *word = !*word),
            Some(right) => {
                let and = matches!(sign, Step::And);
                for (word, other) in left.0.iter_mut().zip(right.0) {
                    *word = if and { *word & other } else { *word | other };
                }
            }
        }
        left
    }

    pub fn iter(&self) -> impl Iterator<Item = u32> {
        self.0.iter().zip(0_u32..).flat_map(|(word, at)| {
            let mut left = *word;
            core::iter::from_fn(move || {
                let bit = left.trailing_zeros();
                left &= left.checked_sub(1)?;
                Some(at * 64 + bit)
            })
        })
    }
}
