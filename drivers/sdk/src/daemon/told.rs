//! What a daemon is told is mostly short, and then takes no allocation of its own.

use std::{io, mem};

use bytes::{Bytes, BytesMut};

/// Bytes that count as short.
const SHORT: usize = 64;
/// Bytes of a block that short ones share.
const BLOCK: usize = 1 << 10;

/// Bytes that are being written.
pub(super) struct Draft {
    short: [u8; SHORT],
    /// How many of those there are.
    used: usize,
    /// All of them instead, if they are more.
    long: Vec<u8>,
}

impl Draft {
    pub(super) const fn new() -> Self {
        Self { short: [0; SHORT], used: 0, long: Vec::new() }
    }

    pub(super) const fn size(&self) -> usize {
        self.used + self.long.len()
    }

    /// A short one goes into the rest of this block, or into a new one. The draft is borrowed, as each future that it moved through
    /// would copy it.
    pub(super) fn finish(&mut self, block: &mut Option<Box<BytesMut>>) -> Bytes {
        if !self.long.is_empty() {
            return mem::take(&mut self.long).into();
        }
        let block: &mut BytesMut = block.get_or_insert_default();
        if block.capacity() < self.used {
            *block = BytesMut::with_capacity(BLOCK);
        }
        block.extend_from_slice(&self.short[..self.used]);
        block.split().freeze()
    }
}

impl io::Write for Draft {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.long.is_empty()
            && let Some(room) = self.short.get_mut(self.used..self.used + bytes.len())
        {
            room.copy_from_slice(bytes);
            self.used += bytes.len();
        } else {
            let used = mem::take(&mut self.used);
            self.long.extend_from_slice(&self.short[..used]);
            self.long.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draft(text: &str) -> Draft {
        let mut draft = Draft::new();
        serde_json::to_writer(&mut draft, text).unwrap();
        assert_eq!(draft.size(), text.len() + 2);
        draft
    }

    #[test]
    fn each_length_comes_out_as_it_went_in_and_short_ones_share_a_block() {
        let mut block = None;
        let all: Vec<_> = (0..3 * SHORT).map(|len| draft(&"x".repeat(len)).finish(&mut block)).collect();
        for (len, bytes) in all.iter().enumerate() {
            assert_eq!(*bytes, format!("\"{}\"", "x".repeat(len)));
        }
        assert_eq!(all[0].as_ptr_range().end, all[1].as_ptr());
    }
}
