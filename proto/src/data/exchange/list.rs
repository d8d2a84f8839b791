//! What a blob is: the list of its chunks, and the hash of that list.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::identity::{IdentityError, base32, unbase32};

/// Longest chunk, and longest list, in bytes.
pub const MAX_CHUNK: usize = 1 << 20;
/// Most chunks of a blob: its list is no longer than a chunk.
pub const MAX_CHUNKS: u32 = ((MAX_CHUNK - HEAD.len()) / ENTRY) as u32;

/// What a list begins with. The last byte is its version.
const HEAD: &[u8; 5] = b"nblb\x01";
/// Hash and length of a chunk.
const ENTRY: usize = 36;

/// Names a blob: the BLAKE3 hash of its [`List`]. Who has it can check every byte, whoever sends them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BlobId(pub [u8; 32]);

impl fmt::Debug for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..5].iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_str("…")
    }
}

/// In the letters of all ids: 52 characters.
impl fmt::Display for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&base32(&self.0))
    }
}

impl FromStr for BlobId {
    type Err = IdentityError;
    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let bytes = unbase32(text).and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or(IdentityError::BadText("id of a blob"))
    }
}

/// The chunks of a blob in order. They are items 1, 2 and so on; item 0 is the encoded list itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List {
    chunks: Vec<Chunk>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Chunk {
    hash: [u8; 32],
    /// Where it ends in the blob.
    end: u64,
}

impl List {
    /// That of an empty blob.
    pub const fn new() -> Self {
        Self { chunks: Vec::new() }
    }

    /// Adds a chunk by its BLAKE3 hash and its length in bytes. `false`, and nothing changed: it is empty or longer than
    /// [`MAX_CHUNK`], or there are [`MAX_CHUNKS`].
    #[must_use]
    pub fn push(&mut self, hash: [u8; 32], len: u32) -> bool {
        let fits = (1..=MAX_CHUNK as u32).contains(&len) && self.count() < MAX_CHUNKS;
        if fits {
            self.chunks.push(Chunk { hash, end: self.size() + u64::from(len) });
        }
        fits
    }

    /// Adds a chunk by its bytes, and hashes it: half a millisecond for a MiB. `false` as for [`Self::push`].
    #[must_use]
    pub fn add(&mut self, chunk: &[u8]) -> bool {
        chunk.len() <= MAX_CHUNK && self.push(*blake3::hash(chunk).as_bytes(), chunk.len() as u32)
    }

    /// How many chunks.
    pub const fn count(&self) -> u32 {
        self.chunks.len() as u32
    }

    /// Bytes of the blob.
    pub fn size(&self) -> u64 {
        self.chunks.last().map_or(0, |chunk| chunk.end)
    }

    /// The hash of a chunk; `None`: there is no such chunk, or it is the list.
    pub fn hash(&self, item: u32) -> Option<&[u8; 32]> {
        self.chunk(item).map(|chunk| &chunk.hash)
    }

    /// Where a chunk lies in the blob, in bytes; `None` as for [`Self::hash`].
    pub fn place(&self, item: u32) -> Option<Range<u64>> {
        let end = self.chunk(item)?.end;
        Some(self.chunk(item - 1).map_or(0, |before| before.end)..end)
    }

    /// Each place where the bytes of a chunk lie, its own among them. They come once, for the first one.
    pub fn places(&self, item: u32) -> impl Iterator<Item = Range<u64>> + '_ {
        let hash = self.hash(item);
        (1..=self.count())
            .filter(move |other| hash.is_some() && self.hash(*other) == hash)
            .filter_map(move |other| self.place(other))
    }

    /// Whether these are the bytes of a chunk; hashes them.
    pub fn is(&self, item: u32, chunk: &[u8]) -> bool {
        self.hash(item) == Some(blake3::hash(chunk).as_bytes())
    }

    /// The name of the blob.
    pub fn id(&self) -> BlobId {
        BlobId(*blake3::hash(&self.to_vec()).as_bytes())
    }

    /// Bytes of a list of so many chunks.
    pub(super) const fn len_of(count: u32) -> usize {
        HEAD.len() + count as usize * ENTRY
    }

    fn chunk(&self, item: u32) -> Option<&Chunk> {
        self.chunks.get(item.checked_sub(1)? as usize)
    }
}

/// Fills a message, or a file, to its end.
impl Wire for List {
    const NAME: &'static str = "blob-list";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let head: [u8; 5] = r.array("head of a list")?;
        if head != *HEAD {
            return Err(DecodeError::Invalid("head of a list"));
        }
        let (mut list, mut lens) = (Self::new(), BTreeMap::new());
        while !r.is_empty() {
            let (hash, len) = (r.array("hash")?, r.u32("length")?);
            // Equal chunks are verified once, and written to all their places.
            if !list.push(hash, len) || *lens.entry(hash).or_insert(len) != len {
                return Err(DecodeError::Invalid("chunk"));
            }
        }
        Ok(list)
    }

    fn likely_len(&self) -> usize {
        Self::len_of(self.count())
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.put(HEAD)?;
        let mut start = 0;
        self.chunks.iter().try_for_each(|chunk| {
            let len = (chunk.end - start) as u32;
            start = chunk.end;
            w.put(&chunk.hash)?;
            w.u32(len)
        })
    }
}

/// Finds the id of content from its chunks: that of a blob with these, however many they are.
#[derive(Clone, Debug)]
pub struct ContentId(blake3::Hasher);

impl Default for ContentId {
    fn default() -> Self {
        Self::new()
    }
}

impl ContentId {
    /// That of no chunks yet.
    pub fn new() -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(HEAD);
        Self(hasher)
    }

    /// Adds a chunk by its hash and its length in bytes.
    pub fn push(&mut self, hash: &[u8; 32], len: u32) {
        self.0.update(hash);
        self.0.update(&len.to_le_bytes());
    }

    /// Adds a chunk of at most 4 GiB by its bytes; answers its hash.
    pub fn add(&mut self, chunk: &[u8]) -> [u8; 32] {
        let hash = *blake3::hash(chunk).as_bytes();
        self.push(&hash, chunk.len() as u32);
        hash
    }

    /// The id of all that was added.
    pub fn id(&self) -> BlobId {
        BlobId(*self.0.finalize().as_bytes())
    }
}

/// The bits of the last byte that stand for no chunk.
const fn unused(count: u32) -> u8 {
    if count.is_multiple_of(8) { 0 } else { 0xff << (count % 8) }
}

/// Which chunks of a blob somebody has. Who has any has the list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Has {
    count: u32,
    /// The lowest bit of the first byte is item 1.
    bits: Vec<u8>,
}

impl Has {
    /// Of a blob of `count` chunks those for which `has` says yes; it is asked by item, from 1 on.
    pub fn new(count: u32, mut has: impl FnMut(u32) -> bool) -> Self {
        let byte = |at: u32| {
            let bits = (at * 8..count.min(at * 8 + 8)).filter(|bit| has(bit + 1));
            bits.fold(0u8, |byte, bit| byte | 1 << (bit % 8))
        };
        Self { count, bits: (0..count.div_ceil(8)).map(byte).collect() }
    }

    /// All of them.
    pub fn all(count: u32) -> Self {
        let mut bits = alloc::vec![0xff; count.div_ceil(8) as usize];
        if let Some(last) = bits.last_mut() {
            *last &= !unused(count);
        }
        Self { count, bits }
    }

    /// None of them, but the list.
    pub fn none(count: u32) -> Self {
        Self { count, bits: alloc::vec![0; count.div_ceil(8) as usize] }
    }

    /// Chunks of the blob.
    pub const fn count(&self) -> u32 {
        self.count
    }

    /// Whether an item is among them. The list is.
    pub fn has(&self, item: u32) -> bool {
        let Some(at) = item.checked_sub(1) else { return true };
        self.bits.get(at as usize / 8).is_some_and(|byte| byte >> (at % 8) & 1 == 1)
    }

    /// Whether nothing is missing.
    pub fn is_all(&self) -> bool {
        *self == Self::all(self.count)
    }

    /// The byte in which a chunk has its bit, and that.
    fn bit(&mut self, item: u32) -> Option<(&mut u8, u8)> {
        let at = item.checked_sub(1)?;
        Some((self.bits.get_mut(at as usize / 8)?, 1 << (at % 8)))
    }

    pub(super) fn add(&mut self, item: u32) {
        if let Some((byte, bit)) = self.bit(item) {
            *byte |= bit;
        }
    }

    pub(super) fn lose(&mut self, item: u32) {
        if let Some((byte, bit)) = self.bit(item) {
            *byte &= !bit;
        }
    }

    /// Adds what another one has of the same blob.
    pub(super) fn join(&mut self, other: &Self) {
        self.bits.iter_mut().zip(&other.bits).for_each(|(byte, more)| *byte |= more);
    }

    /// Bytes on the wire.
    pub(super) const fn size(&self) -> usize {
        4 + self.bits.len()
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let count = r.u32("chunks")?;
        if count > MAX_CHUNKS {
            let (value, limit) = (count.into(), MAX_CHUNKS.into());
            return Err(DecodeError::TooLarge { what: "chunks", value, limit });
        }
        let bits = r.take(count.div_ceil(8) as usize, "bits")?;
        if bits.last().is_some_and(|last| last & unused(count) != 0) {
            return Err(DecodeError::NotCanonical("bits"));
        }
        Ok(Self { count, bits: bits.to_vec() })
    }

    pub(super) fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u32(self.count)?;
        w.put(&self.bits)
    }
}
