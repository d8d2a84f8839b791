//! Where a key of an application belongs: the same on every machine and in every version.

const MIX: u64 = 0x9e37_79b9_7f4a_7c15;

/// A hash of a key. Not for hostile keys: whoever may use keys may also choose where they lead.
#[must_use]
pub fn of(key: &[u8]) -> u64 {
    let mut state = MIX ^ (key.len() as u64).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let (words, rest) = key.as_chunks();
    for word in words {
        state = fold(state ^ u64::from_le_bytes(*word), MIX);
    }
    let mut bytes = [0; 8];
    for (to, from) in bytes.iter_mut().zip(rest) {
        *to = *from;
    }
    fold(state ^ u64::from_le_bytes(bytes), 0xd6e8_feb8_6659_fd93 ^ MIX)
}

/// Both halves of the product, one on the other.
const fn fold(a: u64, b: u64) -> u64 {
    let product = (a as u128).wrapping_mul(b as u128 | 1);
    (product as u64) ^ ((product >> 64) as u64) ^ a.rotate_left(29)
}
