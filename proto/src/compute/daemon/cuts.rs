//! The chunks of a state, found with the help of those of an earlier one: comparing bytes costs less than cutting and hashing them.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::exchange::{MAX_CHUNK, cut_within};

/// Longest chunk of an image: with what a log notes of it, it fits into a record.
pub(crate) const CHUNK: usize = MAX_CHUNK - 64;

/// The shortest chunk of a state of so many bytes, but for the last. On average they are twice as long, and at most eight times.
///
/// A change costs the chunks around it and the list of all, so they grow with the state; and no state has more than 1,024.
const fn shortest(state: usize) -> usize {
    if state < 4 << 20 {
        4 << 10
    } else if state < 16 << 20 {
        16 << 10
    } else {
        64 << 10
    }
}

/// How a state was cut. It shares the memory of that state, and keeps it.
#[derive(Clone, Debug, Default)]
pub struct Cuts {
    state: Bytes,
    /// Each with its hash, in order.
    pub(super) chunks: Vec<([u8; 32], Bytes)>,
    /// Bytes that were cut and hashed for it.
    hashed: usize,
}

impl Cuts {
    /// Bytes of the state that were cut and hashed, as they were not known from the earlier one.
    pub const fn hashed(&self) -> usize {
        self.hashed
    }

    /// Whether they are those of this very state, at the same place in memory. Then not even comparing is needed.
    pub fn are_of(&self, state: &Bytes) -> bool {
        self.state.as_ptr_range() == state.as_ptr_range()
    }

    /// Those of a later state. They do not depend on the earlier one: where a chunk ends is decided by its own bytes, but for the last.
    pub(super) fn of(&self, state: &Bytes) -> Self {
        if self.are_of(state) {
            return Self { hashed: 0, ..self.clone() };
        }
        let least = shortest(state.len());
        let known = if shortest(self.state.len()) == least { self.chunks.as_slice() } else { &[] };
        let mut cuts = Self { state: state.clone(), ..Self::default() };
        let (mut rest, mut next) = (state.clone(), 0);
        while !rest.is_empty() {
            let is_last = next + 1 == known.len();
            let is_same = |old: &Bytes| if is_last { rest == *old } else { rest.starts_with(old) };
            let (hash, len) = match known.get(next) {
                Some((hash, old)) if is_same(old) => (*hash, old.len()),
                _ => {
                    let len = cut_within(&rest, [(least, 8 * least, least.ilog2())]);
                    let hash = *blake3::hash(&rest[..len]).as_bytes();
                    cuts.hashed += len;
                    // Behind a change both states go on alike.
                    next = known.iter().position(|(old, _)| *old == hash).unwrap_or(next);
                    (hash, len)
                }
            };
            cuts.chunks.push((hash, rest.split_to(len)));
            next += 1;
        }
        cuts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::Entropy;

    #[test]
    fn only_what_changed_is_hashed_and_the_chunks_are_the_same() {
        let mut state = alloc::vec![0; 5 << 20];
        Entropy::new(&[3; 32], "state").fill(&mut state);
        let mut cuts = Cuts::default().of(&Bytes::copy_from_slice(&state));
        assert_eq!((cuts.hashed(), cuts.of(&Bytes::copy_from_slice(&state)).hashed()), (state.len(), 0));
        let changes: [fn(&mut Vec<u8>); 4] = [
            |state| state[1 << 20] ^= 1,
            |state| state.insert(2 << 20, 7),
            |state| state.push(7),
            |state| state.truncate(4 << 20),
        ];
        for change in changes {
            change(&mut state);
            let state = Bytes::copy_from_slice(&state);
            cuts = cuts.of(&state);
            assert!(cuts.chunks == Cuts::default().of(&state).chunks, "other chunks");
            assert!(cuts.hashed() < 1 << 20, "{} bytes", cuts.hashed());
        }
        // A byte less, and its chunks are shorter.
        let state = Bytes::from(state).slice(..(4 << 20) - 1);
        assert!(cuts.of(&state).chunks == Cuts::default().of(&state).chunks, "chunks of a larger state");
    }
}
