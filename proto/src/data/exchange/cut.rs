//! Where a blob is cut: by its content. So what is put in or taken out changes the chunks around it, and all others stay.

use super::list::MAX_CHUNK;

/// Shortest chunk that [`cut`] makes, in bytes, but for the last one.
pub const MIN_CHUNK: usize = 64 << 10;
/// A chunk rarely ends before this length, and soon after it: so most are about as long.
const USUAL: usize = 256 << 10;

/// A random number for each value of a byte: the first 256 of SplitMix64 with the seed 0.
const NUMBERS: [u64; 256] = {
    let (mut all, mut state, mut n) = ([0; 256], 0u64, 0);
    while n < 256 {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let x = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        all[n] = x ^ (x >> 31);
        n += 1;
    }
    all
};

/// The length of the first chunk of `bytes`, on average 300 KB. Pass at least [`MAX_CHUNK`] bytes, or all that are left.
///
/// `docs/protocol/exchange.md` has the rule: the same content, cut differently, has another id.
pub fn cut(bytes: &[u8]) -> usize {
    cut_within(bytes, [(MIN_CHUNK, USUAL, 20), (USUAL, MAX_CHUNK, 16)])
}

/// The same with other lengths: from which to which a chunk ends where the sum begins with so many zeros, 1 to 63. It ends with the last.
#[inline]
pub(crate) fn cut_within<const N: usize>(bytes: &[u8], lengths: [(usize, usize, u32); N]) -> usize {
    let (numbers, mut sum) = (&NUMBERS, 0u64);
    for (from, to, zeros) in lengths {
        let part = bytes.get(from..to.min(bytes.len())).unwrap_or_default();
        for (at, byte) in part.iter().enumerate() {
            // Each step moves older bytes up, and out after 64.
            sum = (sum << 1).wrapping_add(numbers[usize::from(*byte)]);
            if sum >> (64 - zeros) == 0 {
                return from + at + 1;
            }
        }
    }
    bytes.len().min(lengths.last().map_or(0, |(_, to, _)| *to))
}
