//! One blob of a folder that is fetched: which of its chunks are needed, and to which files their bytes belong.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex};

use bytes::Bytes;
use net_proto::codec::{DecodeError, Wire};
use net_proto::exchange::{Content, ContentId, Entry, Has, List, MAX_CHUNK};

use super::compare::{Needed, Plan, Stand};
use super::known::{Known, read};
use super::place::Places;
use super::records::{files_of, invalid};
use super::twins::Twins;
use super::write::{How, Large, What, Whole, lock, settle, why};
use super::{FolderEvent, Missing, Outcome};
use crate::blob::part::begin;

/// Files that are copied from elsewhere in the folder before they are written, of one chunk each.
const AT_ONCE: usize = 8;

/// The hash of a long chunk of zeros: large holes have many.
static HOLE: LazyLock<[u8; 32]> = LazyLock::new(|| ContentId::new().add(&vec![0; MAX_CHUNK]));

/// What the blobs of a folder have in common.
pub(super) struct Target {
    how: How,
    pub catalogue: Arc<File>,
    /// By the number of a file.
    stands: Mutex<Vec<Stand>>,
    known: Mutex<Known>,
    twins: Mutex<Twins>,
    left: Mutex<BTreeMap<PathBuf, Vec<PathBuf>>>,
    /// Files of which some chunks are here.
    large: Mutex<BTreeMap<u32, Arc<Large>>>,
}

impl Target {
    /// Answers the blobs that are needed, too.
    pub fn of(catalogue: Arc<File>, how: How, plan: Plan) -> (Self, Vec<Needed>) {
        let (stands, known) = (Mutex::new(plan.stands), Mutex::new(plan.known));
        let (left, large) = (Mutex::new(plan.left), Mutex::default());
        (Self { how, catalogue, stands, known, twins: plan.twins, left, large }, plan.blobs)
    }

    fn stand(&self, number: u32) -> Stand {
        lock(&self.stands).get(number as usize).copied().unwrap_or(Stand::Settled)
    }

    /// Nothing more is to be done with a file. `false`: that was so before.
    fn settled(&self, number: u32) -> bool {
        let mut stands = lock(&self.stands);
        let before = stands.get_mut(number as usize).map(|stand| std::mem::replace(stand, Stand::Settled));
        before.is_some_and(|before| before != Stand::Settled)
    }

    /// The file with the chunks that are here.
    fn open(&self, piece: &Piece, to: &Path) -> io::Result<Arc<Large>> {
        let all = &mut *lock(&self.large);
        if let Some(large) = all.get(&piece.number) {
            return Ok(large.clone());
        }
        // Another blob may have found out just now that it will not be whole.
        if self.stand(piece.number) == Stand::Settled {
            return Err(io::ErrorKind::NotFound.into());
        }
        let left = lock(&self.left).remove(&to.with_file_name(begin(&piece.content.id)));
        let large = Arc::new(Large::open(to, &piece.content, left.unwrap_or_default())?);
        all.insert(piece.number, large.clone());
        Ok(large)
    }

    /// Bytes of a file that is to be at this place and is not whole yet.
    fn unnamed(&self, to: &Path, at: u64, len: usize) -> Option<Vec<u8>> {
        let all: Vec<_> = lock(&self.large).values().cloned().collect();
        all.iter().find_map(|large| large.read(to, at, len))
    }
}

/// A part of a file that lies in a blob.
struct Piece {
    number: u32,
    /// Where in the blob it begins.
    start: u64,
    /// Which bytes of the file it is.
    bytes: Range<u64>,
    entry: Entry,
    content: Content,
}

impl Piece {
    const fn end(&self) -> u64 {
        self.start + self.bytes.end - self.bytes.start
    }
}

/// What came of some work.
#[derive(Default)]
pub(super) struct Done {
    /// Items that were written.
    pub stored: Vec<u32>,
    /// Chunks that are not needed.
    pub skip: Option<Has>,
    pub events: Vec<FolderEvent>,
    /// Files for which it is time to be synced.
    pub unsynced: Vec<Arc<Large>>,
}

/// A blob that is being fetched.
pub(super) struct Block {
    target: Arc<Target>,
    pub blob: Needed,
    places: Places,
    list: List,
    /// By the hash of a chunk where it lies in the blob.
    spots: BTreeMap<[u8; 32], Vec<Range<u64>>>,
    /// Those of files that are needed.
    pieces: Vec<Piece>,
    /// Chunks that are to come.
    wanted: BTreeSet<u32>,
}

impl Block {
    pub fn of(target: Arc<Target>, blob: Needed) -> Self {
        // All folders are there. One that somebody takes away now is not made again: it might be open to more than before.
        let places = Places::below(target.how.root.clone(), false);
        let (spots, pieces, wanted) = (BTreeMap::new(), Vec::new(), BTreeSet::new());
        Self { target, blob, places, list: List::new(), spots, pieces, wanted }
    }

    /// Writes what came.
    pub fn take(&mut self, items: Vec<(u32, Bytes)>) -> io::Result<Done> {
        let (mut done, mut whole) = (Done::default(), Vec::new());
        for (item, bytes) in items {
            if item == 0 {
                self.take_list(&bytes, &mut done, &mut whole)?;
            } else {
                self.wanted.remove(&item);
                self.put(item, &bytes, &mut done, &mut whole);
            }
            done.stored.push(item);
        }
        self.settle(&mut whole, &mut done);
        let is_missing =
            |event: &FolderEvent| matches!(event, FolderEvent::Entry { outcome: Outcome::Missing(_), .. });
        // What belongs only to files that failed is not waited for.
        if done.skip.is_none() && done.events.iter().any(is_missing) {
            done.skip = Some(self.unneeded());
        }
        Ok(done)
    }

    /// Gives whole files their names.
    fn settle(&self, whole: &mut Vec<Whole>, done: &mut Done) {
        for (number, event) in settle(std::mem::take(whole), self.target.how.keeps, &self.target.twins) {
            self.target.settled(number);
            lock(&self.target.large).remove(&number);
            done.events.push(event);
        }
    }

    /// Finds out what the blob has, and what of that is here.
    fn take_list(&mut self, encoded: &[u8], done: &mut Done, whole: &mut Vec<Whole>) -> io::Result<()> {
        self.list = List::decode_exact(encoded).map_err(invalid)?;
        if self.list.size() != self.blob.size {
            return Err(invalid(DecodeError::Invalid("size of a blob")));
        }
        self.look_for_files()?;
        for item in 1..=self.list.count() {
            if let (Some(hash), Some(spot)) = (self.list.hash(item), self.list.place(item)) {
                self.spots.entry(*hash).or_default().push(spot);
            }
        }
        for item in 1..=self.list.count() {
            let Some(hash) = self.list.hash(item).copied() else { continue };
            // Equal ones come with the first.
            let is_first = self.spots(item).first() == self.list.place(item).as_ref();
            if !is_first || !self.is_needed(item) {
                continue;
            }
            match self.find(item, &hash) {
                Some(bytes) => {
                    self.put(item, &bytes, done, whole);
                    // They hold what was read.
                    if whole.len() >= AT_ONCE {
                        self.settle(whole, done);
                    }
                }
                None => _ = self.wanted.insert(item),
            }
        }
        done.skip = Some(self.unneeded());
        Ok(())
    }

    fn look_for_files(&mut self) -> io::Result<()> {
        let (target, pieces, mut number) = (&self.target, &mut self.pieces, self.blob.first);
        files_of(&target.catalogue, self.blob.start, self.blob.size, |entry, content, bytes, start| {
            if !bytes.is_empty() && target.stand(number) != Stand::Settled {
                pieces.push(Piece { number, start, bytes, entry, content });
            }
            number += 1;
        })
    }

    /// All chunks but those that are to come.
    fn unneeded(&self) -> Has {
        Has::new(self.list.count(), |item| !self.wanted.contains(&item) || !self.is_needed(item))
    }

    /// Whether a chunk has bytes of a file that is still to be fetched.
    fn is_needed(&self, item: u32) -> bool {
        self.spots(item).iter().any(|spot| {
            let mut pieces = self.pieces[self.pieces_in(spot)].iter();
            pieces.any(|piece| self.target.stand(piece.number) != Stand::Settled)
        })
    }

    /// All places of a chunk.
    fn spots(&self, item: u32) -> &[Range<u64>] {
        self.list.hash(item).and_then(|hash| self.spots.get(hash)).map(Vec::as_slice).unwrap_or_default()
    }

    fn pieces_in(&self, place: &Range<u64>) -> Range<usize> {
        let first = self.pieces.partition_point(|piece| piece.end() <= place.start);
        let end = self.pieces.partition_point(|piece| piece.start < place.end);
        first..end.max(first)
    }

    /// A chunk that is here: in what other fetches have or left of its file, or somewhere else in the folder.
    fn find(&mut self, item: u32, hash: &[u8; 32]) -> Option<Bytes> {
        let place = self.list.place(item)?;
        let len = (place.end - place.start) as usize;
        if *hash == *HOLE {
            return Some(vec![0; len].into());
        }
        let left = self.left(&place);
        let is_right = |bytes: &Vec<u8>| self.list.is(item, bytes);
        if let Some(bytes) = left.and_then(|(large, at)| large.there(at, len).find(is_right)) {
            return Some(bytes.into());
        }
        let known = lock(&self.target.known).place(hash);
        let (file, at) = known.or_else(|| self.replaced(&place))?;
        // It may have been changed since, or have no name yet.
        let named = read(&file, at, len).ok().filter(is_right);
        named.or_else(|| self.target.unnamed(&file, at, len).filter(is_right)).map(Bytes::from)
    }

    /// The same bytes of the file that is replaced, if there is too much to know all chunks: what is so large is mostly changed in place.
    fn replaced(&self, place: &Range<u64>) -> Option<(Arc<Path>, u64)> {
        let piece = self.pieces[self.pieces_in(place)].first().filter(|piece| piece.start <= place.start)?;
        let may_be = self.target.stand(piece.number) == Stand::Other && lock(&self.target.known).is_full();
        let at = piece.bytes.start + place.start - piece.start;
        may_be.then(|| (self.target.how.root.join(&piece.entry.path).into(), at))
    }

    /// The file that lies here, if other fetches have or left something of it, and where in it.
    fn left(&mut self, place: &Range<u64>) -> Option<(Arc<Large>, u64)> {
        let pieces = self.pieces_in(place);
        let is_all = |piece: &&Piece| piece.start <= place.start && piece.end() >= place.end;
        let piece = self.pieces.get(pieces.start).filter(|_| pieces.len() == 1).filter(is_all)?;
        let to = self.places.of(&piece.entry.path).ok()?;
        let is_left = lock(&self.target.left).contains_key(&to.with_file_name(begin(&piece.content.id)));
        let known = lock(&self.target.large).get(&piece.number).cloned();
        let large = if known.is_none() && is_left { self.target.open(piece, &to).ok() } else { known };
        let at = piece.bytes.start + place.start - piece.start;
        large.map(|large| (large, at))
    }

    /// Puts the bytes of a chunk where they belong. They are right.
    fn put(&mut self, item: u32, bytes: &Bytes, done: &mut Done, whole: &mut Vec<Whole>) {
        let (mut put, places) = (0, self.spots(item).to_vec());
        for place in places {
            for piece in &self.pieces[self.pieces_in(&place)] {
                if self.target.stand(piece.number) == Stand::Settled {
                    continue;
                }
                let (start, end) = (piece.start.max(place.start), piece.end().min(place.end));
                let part = bytes.slice((start - place.start) as usize..(end - place.start) as usize);
                let from = piece.bytes.start + start - piece.start;
                put += end - start;
                let to = self.places.of(&piece.entry.path);
                match to.and_then(|to| self.target.write(piece, to, part, from, &mut done.unsynced)) {
                    Ok(one) => whole.extend(one),
                    Err(error) => done.events.extend(self.target.fail(piece, why(error))),
                }
            }
            if let (Some(hash), Some(piece)) =
                (self.list.hash(item), self.pieces.get(self.pieces_in(&place).start))
                && piece.start <= place.start
                && piece.end() >= place.end
            {
                // Once the file has its name, others with the same content need not be fetched.
                let (file, at) = (
                    self.target.how.root.join(&piece.entry.path),
                    piece.bytes.start + place.start - piece.start,
                );
                lock(&self.target.known).add(*hash, bytes.len(), &Arc::from(file), at, false);
            }
        }
        if put > 0 {
            done.events.push(FolderEvent::Bytes(put));
        }
    }

    /// Nobody gives what is missing.
    pub fn give_up(&mut self, missing: &Missing) -> io::Result<Vec<FolderEvent>> {
        let mut events = Vec::new();
        if self.list.count() == 0 {
            self.look_for_files()?;
        }
        let mut lacks: Vec<_> = self.wanted.iter().flat_map(|item| self.spots(*item)).collect();
        lacks.sort_unstable_by_key(|lack| lack.start);
        for piece in &self.pieces {
            let next = lacks.get(lacks.partition_point(|lack| lack.end <= piece.start));
            let is_missing = self.list.count() == 0 || next.is_some_and(|lack| lack.start < piece.end());
            if is_missing {
                events.extend(self.target.fail(piece, missing.clone()));
            }
        }
        Ok(events)
    }
}

impl Target {
    /// Writes a part of a file, from this of its bytes on. A file that is whole now comes back.
    fn write(
        &self,
        piece: &Piece,
        to: PathBuf,
        part: Bytes,
        from: u64,
        unsynced: &mut Vec<Arc<Large>>,
    ) -> io::Result<Option<Whole>> {
        let is_alone =
            part.len() as u64 == piece.content.size && !lock(&self.large).contains_key(&piece.number);
        let what = if is_alone {
            What::Bytes(part)
        } else {
            let large = self.open(piece, &to)?;
            let is_whole = large.write(&part, from)?;
            if !is_whole {
                if large.wants_sync() {
                    unsynced.push(large);
                }
                return Ok(None);
            }
            What::Large(large)
        };
        let outcome = if self.stand(piece.number) == Stand::New { Outcome::New } else { Outcome::Replaced };
        Ok(Some(Whole { number: piece.number, entry: piece.entry.clone(), to, what, outcome }))
    }

    /// A file will not be whole. `None`: what becomes of it was told before.
    fn fail(&self, piece: &Piece, missing: Missing) -> Option<FolderEvent> {
        let is_new = self.settled(piece.number);
        let large = lock(&self.large).remove(&piece.number);
        if let Some(large) = large {
            large.give_up(&missing);
        }
        let path = piece.entry.path.clone();
        is_new.then_some(FolderEvent::Entry { path, outcome: Outcome::Missing(missing) })
    }
}
