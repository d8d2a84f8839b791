//! An image on its way: only the chunks travel that the target does not have.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::refusal::Refusal;
use crate::daemon::{CHUNK, Encoded, MAX_OUTPUTS, MAX_STATE};
use crate::exchange::List;

/// Most bytes of chunks that travel in one request.
pub const MAX_BATCH: usize = 4 << 20;
/// Most chunks of an image that moves: its state has up to 1,024, and mostly no more than half of that.
pub(super) const MAX_ITEMS: usize = 2048;
/// Its most bytes: the state, and cursors, timers and the like.
const MAX_IMAGE: u64 = (MAX_STATE + MAX_OUTPUTS) as u64;

/// The first of these chunks of an image, each once: as many as fit into `most` bytes, and at least one.
pub fn batch(
    list: &List,
    bytes: &Encoded,
    items: impl IntoIterator<Item = u32>,
    most: usize,
) -> Vec<(u32, Bytes)> {
    let (mut chunks, mut seen, mut size) = (Vec::new(), BTreeSet::new(), 0);
    for item in items {
        let Some(chunk) = list.place(item).and_then(|place| bytes.chunk(place)) else { continue };
        if seen.insert(list.hash(item)) {
            size += chunk.len();
            if size > most && !chunks.is_empty() {
                break;
            }
            chunks.push((item, chunk));
        }
    }
    chunks
}

/// Where each chunk lies, and its hash.
fn placed(list: &List) -> impl Iterator<Item = (Range<u64>, &[u8; 32])> {
    (1..=list.count()).filter_map(move |item| Some((list.place(item)?, list.hash(item)?)))
}

/// Length and hash of each chunk.
fn entries(list: &List) -> impl Iterator<Item = (u64, &[u8; 32])> {
    placed(list).map(|(place, hash)| (place.end - place.start, hash))
}

/// The chunks of an image that an earlier one has nowhere, by their place in the list. Each of them costs a look through the earlier list,
/// so this is only for lists as short as those of images.
pub fn changed(earlier: &List, list: &List) -> Vec<u32> {
    let known: Vec<_> = entries(earlier).collect();
    let (mut items, mut next) = (Vec::new(), 0);
    for (item, entry) in (1..).zip(entries(list)) {
        // Behind a change both go on alike.
        match (next..known.len()).chain(0..next).find(|at| known.get(*at) == Some(&entry)) {
            Some(at) => next = at + 1,
            None => items.push(item),
        }
    }
    items
}

/// The chunks that a target has of the image that was named last. All of them are verified.
#[derive(Debug, Default)]
pub struct Parts {
    list: List,
    /// None but those of that list.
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
        // Also one that has another length now: with a wrong one in the list, other bytes would be stored under its hash.
        for hash in changed(list, &self.list).into_iter().filter_map(|item| self.list.hash(item)) {
            self.chunks.remove(hash);
        }
        self.list = list.clone();
        for (item, chunk) in chunks {
            match list.hash(item) {
                Some(hash) if chunk.len() == len(item) && list.is(item, &chunk) => {
                    self.chunks.insert(*hash, chunk);
                }
                _ => return wrong("a chunk is not that of the image"),
            }
        }
        if self.chunks.len() == list.count() as usize {
            return Ok(Vec::new());
        }
        // Some are missing, or the list has a hash twice: then with one length, or the chunks behind it would not lie where it says.
        let has = |item| Some(self.chunks.get(list.hash(item)?)?.len());
        if items().any(|item| has(item).is_some_and(|has| has != len(item))) {
            return wrong("the list has two lengths for one chunk");
        }
        Ok(items().filter(|item| has(*item).is_none()).collect())
    }

    /// A chunk of that image, without a copy. `None`: it is missing, or there is no such chunk.
    pub fn chunk(&self, list: &List, item: u32) -> Option<Bytes> {
        self.chunks.get(list.hash(item)?).cloned()
    }

    /// The bytes of the image, once nothing of it is missing. They are made of an earlier image, which may be empty: `room` has to be the
    /// bytes of the list `earlier`. Chunks that lie where they lay are not copied.
    pub fn whole(&self, earlier: &List, mut room: Vec<u8>) -> Vec<u8> {
        let (size, mut old) = (self.list.size() as usize, placed(earlier).peekable());
        room.truncate(size);
        room.reserve_exact(size - room.len());
        for (place, hash) in placed(&self.list) {
            while old.next_if(|(before, _)| before.start < place.start).is_some() {}
            if old.peek().is_some_and(|(before, same)| *before == place && *same == hash) {
                continue;
            }
            let (start, Some(chunk)) = (place.start as usize, self.chunks.get(hash)) else { continue };
            if let Some(there) = room.get_mut(start..start + chunk.len()) {
                there.copy_from_slice(chunk);
            } else {
                room.truncate(start);
                room.extend_from_slice(chunk);
            }
        }
        room
    }
}
