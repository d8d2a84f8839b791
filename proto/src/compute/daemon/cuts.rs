//! The chunks of a state, found with the help of those of an earlier one: comparing bytes costs less than cutting and hashing them.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::exchange::{MAX_CHUNK, cut};

/// Longest chunk of an image: with what a log notes of it, it fits into a record.
pub(crate) const CHUNK: usize = MAX_CHUNK - 64;

/// How a state was cut. It shares the memory of that state, and keeps it.
#[derive(Clone, Debug, Default)]
pub struct Cuts {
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

    /// Those of a later state. They do not depend on the earlier one: where a chunk ends is decided by its own bytes, but for the last.
    pub(super) fn of(&self, state: &Bytes) -> Self {
        let (mut cuts, mut rest, mut next) = (Self::default(), state.clone(), 0);
        while !rest.is_empty() {
            let is_last = next + 1 == self.chunks.len();
            let is_same = |old: &Bytes| if is_last { rest == *old } else { rest.starts_with(old) };
            let (hash, len) = match self.chunks.get(next) {
                Some((hash, old)) if is_same(old) => (*hash, old.len()),
                _ => {
                    let len = cut(&rest[..rest.len().min(CHUNK)]);
                    let hash = *blake3::hash(&rest[..len]).as_bytes();
                    cuts.hashed += len;
                    // Behind a change both states go on alike.
                    next = self.chunks.iter().position(|(old, _)| *old == hash).unwrap_or(next);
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
            assert!(cuts.hashed() < 2 << 20, "{} bytes", cuts.hashed());
        }
    }
}
