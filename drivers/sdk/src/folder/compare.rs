//! Compares a catalogue with what is here: what is the same stays, and it is known before anything is fetched what will not fit.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File, Metadata};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use net_proto::codec::DecodeError;
use net_proto::exchange::{BlobId, CATALOGUE, Catalogue, Content, Entry, MAX_SHELVES, MIN_CHUNK, Record};
use net_proto::hash;

use super::chunks::id_of;
use super::known::{Known, MOST, Rooms, taken};
use super::place::{self, Places};
use super::records::{Records, Start, invalid};
use super::twins::Twins;
use super::write::{How, What, Whole, link, lock, settle, why};
use super::{FolderEvent, Missing, Outcome, mode};
use crate::blob::part::{Part, begin};
use crate::blob::{at, straight};

/// Entries that are compared at a time.
const STEP: usize = 256;
/// Files that wait for their blob.
const WAITING: usize = 65_536;

/// What is to be done with a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stand {
    /// Nothing more.
    Settled,
    /// It is to be fetched; there is none yet.
    New,
    /// It is to be fetched, and replaces another one.
    Other,
}

/// A blob of which something is needed.
#[derive(Clone, Debug)]
pub(super) struct Needed {
    pub id: BlobId,
    pub size: u64,
    pub start: Start,
    /// The number of its first file.
    pub first: u32,
}

/// What is to be done.
#[derive(Default)]
pub(super) struct Plan {
    /// By the number of a file.
    pub stands: Vec<Stand>,
    pub blobs: Vec<Needed>,
    pub known: Known,
    pub twins: Mutex<Twins>,
    /// Unfinished files that earlier fetches left, by folder and how the names for their content begin.
    pub left: BTreeMap<PathBuf, Vec<PathBuf>>,
    /// Bytes of all files,
    pub bytes: u64,
    /// and of those that are the same already.
    pub here: u64,
}

/// A file whose content lies in blobs that are still to come.
struct Waiting {
    number: u32,
    record: u64,
    size: u64,
    is_needed: bool,
}

/// A comparison under way.
pub(super) struct Compare {
    how: How,
    records: Records,
    order: Catalogue,
    places: Places,
    rooms: Rooms,
    waiting: VecDeque<Waiting>,
    /// So much of the first one lies in the blobs before.
    skip: u64,
    /// How the paths begin in which capitals make no difference,
    folding: Vec<String>,
    /// those among them so far, and what they stand for. Both are hashes.
    names: BTreeMap<u64, u64>,
    plan: Plan,
}

impl Compare {
    pub fn of(catalogue: Arc<File>, how: How) -> io::Result<Self> {
        let mut head = [0; CATALOGUE.len()];
        at::read_exact(&catalogue, &mut head, 0)?;
        if head != *CATALOGUE {
            return Err(invalid(DecodeError::Invalid("head of a catalogue")));
        }
        let mut compare = Self {
            records: Records::of(catalogue, head.len() as u64),
            order: Catalogue::default(),
            places: Places::below(how.root.clone(), !how.looks),
            rooms: Rooms::default(),
            waiting: VecDeque::new(),
            skip: 0,
            folding: Vec::new(),
            names: BTreeMap::new(),
            plan: Plan::default(),
            how,
        };
        let root = compare.how.root.clone();
        compare.try_capitals(&root, String::new());
        compare.look_for_parts(&root);
        Ok(compare)
    }

    /// Compares some more entries, and adds what became of them. `false`: these were all.
    pub fn step(&mut self, events: &mut Vec<FolderEvent>) -> io::Result<bool> {
        let (mut whole, mut goes_on) = (Vec::new(), true);
        for _ in 0..STEP {
            let (at, order) = (self.records.at(), &mut self.order);
            match self.records.read(|r| order.read(r))? {
                Some(Record::Blob { id, size }) => self.blob(id, size)?,
                Some(Record::Entry(entry)) => match entry.file {
                    Some(content) => self.file(entry, content, at, &mut whole, events)?,
                    None => self.folder(entry, &mut whole, events),
                },
                Some(Record::Link { path, target }) => self.link(path, &target, &mut whole, events),
                None if self.order.is_whole() => {
                    goes_on = false;
                    break;
                }
                None => return Err(invalid(DecodeError::Invalid("end of a catalogue"))),
            }
        }
        events.extend(settle(whole, self.how.keeps, &self.plan.twins).into_iter().map(|(_, event)| event));
        Ok(goes_on)
    }

    /// What is to be done now.
    pub fn finish(self) -> Plan {
        self.plan
    }

    /// Finds out whether capitals make a difference on the disk of a folder. The paths in it `begin` so.
    fn try_capitals(&mut self, folder: &Path, begin: String) {
        let folds = if self.how.looks { place::seems_to_fold(folder) } else { place::folds(folder) };
        if folds {
            self.folding.push(begin);
        }
    }

    /// Notes what earlier fetches left in a folder, and removes what nobody will go on with.
    fn look_for_parts(&mut self, folder: &Path) {
        for path in Part::all(folder).into_iter().flatten() {
            if !self.how.looks {
                // A small file is fetched in less time than it takes to find out how much of it is right.
                let is_small = fs::symlink_metadata(&path).map_or(0, |found| found.len()) < MIN_CHUNK as u64;
                let useless = if is_small { Part::own(path.clone()) } else { Part::forgotten(&path) };
                useless.iter().for_each(Part::remove);
                if is_small || useless.is_some() {
                    continue;
                }
            }
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let content = name.split_inclusive('-').next().unwrap_or_default();
            self.plan.left.entry(folder.join(content)).or_default().push(path);
        }
    }

    fn folder(&mut self, entry: Entry, whole: &mut Vec<Whole>, events: &mut Vec<FolderEvent>) {
        let made = self.places.of(&entry.path).and_then(|at| {
            let is_new = place::make(&at, entry.mode, !self.how.looks)?;
            Ok((at, is_new))
        });
        match made {
            Ok((at, is_new)) => {
                if !is_new {
                    if place::is_mounted(&at) {
                        self.try_capitals(&at, format!("{}/", entry.path));
                    }
                    self.look_for_parts(&at);
                    if !self.how.looks && !self.how.keeps {
                        mode::close(&at, entry.mode);
                    }
                }
                let outcome = if is_new { Outcome::New } else { Outcome::Same };
                if self.how.looks {
                    events.push(FolderEvent::Entry { path: entry.path, outcome });
                } else {
                    whole.push(Whole { number: 0, entry, to: at, what: What::Made, outcome });
                }
            }
            Err(error) => {
                events.push(FolderEvent::Entry { path: entry.path, outcome: Outcome::Missing(why(error)) });
            }
        }
    }

    fn link(&mut self, path: String, target: &str, whole: &mut Vec<Whole>, events: &mut Vec<FolderEvent>) {
        let made = if self.is_twin(&path, target.as_bytes()) {
            Err(Missing::Twin)
        } else {
            let at = self.places.of(&path).map_err(why);
            at.and_then(|at| {
                let has = hash::of(target.as_bytes());
                let outcome = lock(&self.plan.twins).put(&at, has, || link(&at, target, &self.how))?;
                Ok((at, outcome))
            })
        };
        match made {
            Ok((to, outcome)) if !self.how.looks => {
                let entry = Entry { path, mode: 0, modified: 0, file: None };
                whole.push(Whole { number: 0, entry, to, what: What::Made, outcome });
            }
            made => {
                let outcome = made.map_or_else(Outcome::Missing, |(_, outcome)| outcome);
                events.push(FolderEvent::Entry { path, outcome });
            }
        }
    }

    /// Whether something else has this name here, but for capitals. [`Twins`] knows only of files that are there, and only on Unix.
    fn is_twin(&mut self, path: &str, has: &[u8]) -> bool {
        if !self.folding.iter().any(|begin| path.starts_with(begin.as_str())) {
            return false;
        }
        let has = hash::of(has);
        *self.names.entry(hash::of(path.to_lowercase().as_bytes())).or_insert(has) != has
    }

    fn file(
        &mut self,
        entry: Entry,
        content: Content,
        record: u64,
        whole: &mut Vec<Whole>,
        events: &mut Vec<FolderEvent>,
    ) -> io::Result<()> {
        let number = self.plan.stands.len() as u32;
        self.plan.bytes += content.size;
        let found = self.find(&entry, &content);
        let (mut stand, mut outcome) = (Stand::Settled, Outcome::Same);
        match found {
            Ok((to, None)) => {
                self.plan.here += content.size;
                if !self.how.looks {
                    whole.push(Whole {
                        number,
                        entry: entry.clone(),
                        to,
                        what: What::Here,
                        outcome: Outcome::Same,
                    });
                }
            }
            Ok((to, Some(needed))) => {
                outcome = if needed == Stand::New { Outcome::New } else { Outcome::Replaced };
                if self.how.looks {
                    // It only says so.
                } else if content.size == 0 {
                    let what = What::Bytes(bytes::Bytes::new());
                    whole.push(Whole { number, entry: entry.clone(), to, what, outcome: outcome.clone() });
                } else {
                    stand = needed;
                }
            }
            Err(missing) => {
                outcome = Outcome::Missing(missing);
                events.push(FolderEvent::Entry { path: entry.path.clone(), outcome: outcome.clone() });
            }
        }
        if self.how.looks && !matches!(outcome, Outcome::Missing(_)) {
            events.push(FolderEvent::Entry { path: entry.path, outcome });
        }
        self.plan.stands.push(stand);
        if content.size > 0 {
            let is_needed = stand != Stand::Settled;
            self.waiting.push_back(Waiting { number, record, size: content.size, is_needed });
        }
        if self.waiting.len() > WAITING {
            return Err(invalid(DecodeError::Invalid("files without a blob")));
        }
        Ok(())
    }

    /// Where a file is to be, and what is to be done with it; `None`: it is there.
    fn find(&mut self, entry: &Entry, content: &Content) -> Result<(PathBuf, Option<Stand>), Missing> {
        let at = self.places.of(&entry.path).map_err(why)?;
        if self.is_twin(&entry.path, &content.id.0) {
            return Err(Missing::Twin);
        }
        if !self.how.keeps {
            lock(&self.plan.twins).claim(&at, hash::of(&content.id.0))?;
        }
        let (stand, old) = match fs::symlink_metadata(&at) {
            Ok(there) if there.is_dir() => return Err(Missing::Occupied),
            Ok(there) if self.is_same(&at, &there, content) => {
                let left = self.plan.left.remove(&at.with_file_name(begin(&content.id)));
                if !self.how.looks {
                    left.into_iter().flatten().filter_map(Part::own).for_each(|part| part.remove());
                }
                return Ok((at, None));
            }
            Ok(_) if self.how.keeps => return Err(Missing::Kept),
            Ok(there) => (Stand::Other, Some(there)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (Stand::New, None),
            Err(error) => return Err(why(error)),
        };
        // What an earlier fetch left has its room.
        let left = self.plan.left.get(&at.with_file_name(begin(&content.id))).into_iter().flatten();
        let there = left.filter_map(|part| fs::symlink_metadata(part).ok()).map(|part| taken(&part)).max();
        if self.rooms.take(&at, content.room.saturating_sub(there.unwrap_or(0)), old.as_ref()) {
            Ok((at, Some(stand)))
        } else {
            Err(Missing::NoRoom)
        }
    }

    /// Whether a file has this content. If it has another one, parts of that may do.
    fn is_same(&mut self, at: &Path, there: &Metadata, content: &Content) -> bool {
        let is_large = [there.len(), content.size].iter().all(|size| *size >= MIN_CHUNK as u64);
        let (may_be, learns) = (there.len() == content.size, is_large && !self.how.keeps && !self.how.looks);
        if !there.is_file() || !may_be && !learns {
            return false;
        }
        let (mut chunks, mut place) = (Vec::new(), 0);
        let id = straight::open(at).and_then(|file| {
            id_of(&file, |hash, len| {
                if is_large && chunks.len() < MOST {
                    chunks.push((hash, len, place));
                }
                place += len as u64;
            })
        });
        let (file, is_same) = (Arc::from(at), id.is_ok_and(|id| id == content.id));
        for (hash, len, place) in chunks {
            self.plan.known.add(hash, len, &file, place, !is_same);
        }
        is_same
    }

    /// A blob has the next part of the content.
    fn blob(&mut self, id: BlobId, size: u64) -> io::Result<()> {
        let (mut left, mut start, mut is_needed) = (size, None, false);
        while left > 0 {
            let first = self.waiting.front().ok_or(io::ErrorKind::InvalidData)?;
            start.get_or_insert((Start { record: first.record, skip: self.skip }, first.number));
            is_needed |= first.is_needed;
            let rest = first.size - self.skip;
            if rest > left {
                self.skip += left;
                break;
            }
            (left, self.skip) = (left - rest, 0);
            self.waiting.pop_front();
        }
        if let Some((start, first)) = start.filter(|_| is_needed) {
            // No node shares more.
            if self.plan.blobs.len() >= MAX_SHELVES {
                return Err(invalid(DecodeError::Invalid("number of blobs")));
            }
            self.plan.blobs.push(Needed { id, size, start, first });
        }
        Ok(())
    }
}
