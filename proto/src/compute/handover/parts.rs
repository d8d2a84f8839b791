//! An image on its way: only the chunks travel that the target does not have.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::Bytes;

use super::refusal::Refusal;
use crate::daemon::{CHUNK, Encoded, MAX_OUTPUTS, MAX_STATE};
use crate::exchange::List;

/// Bytes of chunks that travel in one request.
pub const MAX_BATCH: usize = 4 << 20;
/// Most chunks of an image that moves: its state has up to 1,024, and mostly no more than half of that.
pub(super) const MAX_ITEMS: usize = 2048;
/// Its most bytes: the state, and cursors, timers and the like.
const MAX_IMAGE: u64 = (MAX_STATE + MAX_OUTPUTS) as u64;

/// The first of these chunks of an image, as many as travel together, and each once.
pub fn batch(list: &List, bytes: &Encoded, items: impl IntoIterator<Item = u32>) -> Vec<(u32, Bytes)> {
    let (mut chunks, mut seen, mut size) = (Vec::new(), BTreeSet::new(), 0);
    for item in items {
        let Some(chunk) = list.place(item).and_then(|place| bytes.chunk(place)) else { continue };
        if seen.insert(list.hash(item)) {
            size += chunk.len();
            if size > MAX_BATCH {
                break;
            }
            chunks.push((item, chunk));
        }
    }
    chunks
}

/// The chunks that a target has of the image that was named last. All of them are verified.
#[derive(Debug, Default)]
pub struct Parts {
    chunks: BTreeMap<[u8; 32], Bytes>,
}

impl Parts {
    /// Takes chunks of an image, and forgets those that it does not have. Answers which ones are missing now. Hashes what came.
    pub fn take(&mut self, list: &List, chunks: Vec<(u32, Bytes)>) -> Result<Vec<u32>, Refusal> {
        let wrong = |why: &str| Err(Refusal::Cannot(why.to_string()));
        let len = |item| list.place(item).map_or(0, |place| (place.end - place.start) as usize);
        let items = || 1..=list.count();
        if list.size() > MAX_IMAGE
            || list.count() as usize > MAX_ITEMS
            || items().any(|item| len(item) > CHUNK)
        {
            return wrong("the image is too large");
        }
        let lens: BTreeMap<_, _> = items().filter_map(|item| Some((list.hash(item)?, len(item)))).collect();
        // With a wrong length in the list, other bytes would be stored under this hash.
        self.chunks.retain(|hash, chunk| lens.get(hash) == Some(&chunk.len()));
        for (item, chunk) in chunks {
            match list.hash(item) {
                Some(hash) if chunk.len() == len(item) && list.is(item, &chunk) => {
                    self.chunks.insert(*hash, chunk);
                }
                _ => return wrong("a chunk is not that of the image"),
            }
        }
        Ok(items()
            .filter(|item| list.hash(*item).is_some_and(|hash| !self.chunks.contains_key(hash)))
            .collect())
    }

    /// A chunk of that image, without a copy. `None`: it is missing, or there is no such chunk.
    pub fn chunk(&self, list: &List, item: u32) -> Option<Bytes> {
        self.chunks.get(list.hash(item)?).cloned()
    }

    /// The bytes of the image, once nothing of it is missing. They take the place of what is in `room`: memory that was used before is
    /// much faster to fill than new one.
    pub fn whole(&self, list: &List, mut room: Vec<u8>) -> Vec<u8> {
        let chunks = (1..=list.count()).filter_map(|item| self.chunks.get(list.hash(item)?));
        room.clear();
        room.reserve_exact(list.size().min(MAX_IMAGE) as usize);
        chunks.for_each(|chunk| room.extend_from_slice(chunk));
        room
    }
}
