//! Files that arrive: written beside their place, made durable many at a time, and only then given their names.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{thread, vec};

use bytes::Bytes;
use net_proto::exchange::{Content, Entry};
use net_proto::hash;
use net_shell::storage::sync_names;

use super::chunks::{id_of, is_hole};
use super::known::taken;
use super::records::{modified, time};
use super::twins::Twins;
use super::{FolderEvent, Missing, Outcome, mode};
use crate::blob::part::Part;
use crate::blob::{at, straight};

/// So many files are synced at a time: a disk needs not much longer for all than for one, and these threads only wait.
const THREADS: usize = 32;
/// Files of other fetches in which content is looked for.
const OTHERS: usize = 4;
/// After so many bytes what was written goes to the disk while more comes: else all of it would be waited for at the end.
const SYNC_EACH: u64 = 32 << 20;
/// Zeros are left out in pieces of this length.
const HOLE: usize = 64 << 10;

/// How the folder is to be treated.
#[derive(Clone, Debug)]
pub(super) struct How {
    pub root: PathBuf,
    /// Files with other content stay.
    pub keeps: bool,
    /// Nothing is changed.
    pub looks: bool,
}

/// A file that comes in several chunks.
pub(super) struct Large {
    part: Part,
    /// Where it is to be.
    to: PathBuf,
    /// There was nothing in it before: it reads as zeros wherever nothing was written.
    is_new: bool,
    /// Those of other fetches of the same content. They may still be written: a sender that was killed has them until that is noticed.
    others: Vec<File>,
    /// Bytes that are not there yet.
    left: AtomicU64,
    unsynced: AtomicU64,
    syncing: AtomicBool,
}

impl Large {
    /// Goes on with one of the unfinished files that were `left`, or begins.
    pub fn open(to: &Path, content: &Content, mut left: Vec<PathBuf>) -> io::Result<Self> {
        let folder = to.parent().ok_or(io::ErrorKind::InvalidFilename)?;
        left.sort_by_cached_key(|part| Reverse(fs::symlink_metadata(part).map_or(0, |part| taken(&part))));
        let part = Part::go_on(folder, &content.id, left.clone())?;
        left.retain(|path| *path != part.path);
        let others = left.iter().take(OTHERS).filter_map(|path| straight::open(path).ok()).collect();
        // Those that nobody has are read once more, and go.
        left.into_iter().filter_map(Part::own).for_each(|part| part.remove());
        let is_new = part.file.metadata()?.len() == 0;
        part.file.set_len(content.size)?;
        let (left, unsynced) = (AtomicU64::new(content.size), AtomicU64::new(0));
        Ok(Self { part, to: to.to_owned(), is_new, others, left, unsynced, syncing: AtomicBool::new(false) })
    }

    /// What other fetches have of these bytes, the one before this first; right or not.
    pub fn there(&self, at: u64, len: usize) -> impl Iterator<Item = Vec<u8>> {
        let own = (!self.is_new).then_some(&self.part.file);
        own.into_iter().chain(&self.others).filter_map(move |file| {
            let mut bytes = vec![0; len];
            at::read_exact(file, &mut bytes, at).ok().map(|()| bytes)
        })
    }

    /// Bytes that are there already, right or not, if this is the file that is to be at a place.
    pub fn read(&self, to: &Path, at: u64, len: usize) -> Option<Vec<u8>> {
        let mut bytes = if self.to == to { vec![0; len] } else { return None };
        at::read_exact(&self.part.file, &mut bytes, at).ok().map(|()| bytes)
    }

    /// Writes bytes that are right, once each. Answers whether the file is whole now.
    pub fn write(&self, bytes: &[u8], at: u64) -> io::Result<bool> {
        for (n, piece) in bytes.chunks(HOLE).enumerate() {
            let at = at + (n * HOLE) as u64;
            let is_there = if self.is_new {
                is_hole(piece)
            } else {
                let mut there = vec![0; piece.len()];
                at::read_exact(&self.part.file, &mut there, at).is_ok() && there == piece
            };
            if !is_there {
                at::write_all(&self.part.file, piece, at)?;
                self.unsynced.fetch_add(piece.len() as u64, Ordering::Relaxed);
            }
        }
        let len = bytes.len() as u64;
        Ok(self.left.fetch_sub(len, Ordering::AcqRel) == len)
    }

    /// Whether it is time to [sync](Self::sync) it.
    pub fn wants_sync(&self) -> bool {
        self.unsynced.load(Ordering::Relaxed) >= SYNC_EACH && !self.syncing.swap(true, Ordering::Relaxed)
    }

    /// Has the disk begin with what was written.
    pub fn sync(&self) {
        self.unsynced.store(0, Ordering::Relaxed);
        // Opened anew: so what fails here is told again at the end.
        _ = File::open(&self.part.path).and_then(|file| file.sync_data());
        self.syncing.store(false, Ordering::Relaxed);
    }

    /// It will not be whole. What is there is kept if another fetch could go on with it.
    pub fn give_up(&self, missing: &Missing) {
        if matches!(missing, Missing::NoRoom | Missing::Changed) {
            self.part.remove();
        }
    }
}

/// What an entry is to get its name with.
pub(super) enum What {
    /// A folder or a link: it was made, or was there.
    Made,
    /// A file that was there, with the same content.
    Here,
    Bytes(Bytes),
    Large(Arc<Large>),
}

/// An entry of which all is here.
pub(super) struct Whole {
    /// Of a file.
    pub number: u32,
    pub entry: Entry,
    pub to: PathBuf,
    pub what: What,
    /// What is told once it is durable.
    pub outcome: Outcome,
}

/// Says what an error means for an entry.
pub(super) fn why(error: io::Error) -> Missing {
    use io::ErrorKind::{
        AlreadyExists, DirectoryNotEmpty, InvalidFilename, IsADirectory, NotADirectory, QuotaExceeded,
        StorageFull,
    };
    match error.kind() {
        StorageFull | QuotaExceeded => Missing::NoRoom,
        AlreadyExists | DirectoryNotEmpty | IsADirectory | NotADirectory => Missing::Occupied,
        InvalidFilename => Missing::Name,
        _ => Missing::Disk(error.into()),
    }
}

/// Gives entries their names, durable with all that is in them, and tells what became of each.
pub(super) fn settle(all: Vec<Whole>, keeps: bool, twins: &Mutex<Twins>) -> Vec<(u32, FolderEvent)> {
    let folders: BTreeSet<PathBuf> = all.iter().filter_map(|one| Some(one.to.parent()?.to_owned())).collect();
    let mut ended = side_by_side(all, |one| {
        let ended = finish(&one, keeps, twins);
        (one, ended)
    });
    // Each folder once, and after the last name in it.
    let synced = side_by_side(folders.into_iter().collect(), |folder| {
        let failed = sync_names(&folder).err().map(why);
        (folder, failed)
    });
    let failed: BTreeMap<PathBuf, Missing> =
        synced.into_iter().filter_map(|(folder, failed)| Some((folder, failed?))).collect();
    ended.sort_by(|(a, _), (b, _)| a.entry.path.cmp(&b.entry.path));
    let tell = |(one, ended): (Whole, Result<(), Missing>)| {
        let ended = ended.and_then(|()| {
            let failed = one.to.parent().and_then(|folder| failed.get(folder));
            failed.map_or(Ok(()), |why| Err(why.clone()))
        });
        let outcome = ended.map_or_else(Outcome::Missing, |()| one.outcome);
        (one.number, FolderEvent::Entry { path: one.entry.path, outcome })
    };
    ended.into_iter().map(tell).collect()
}

fn finish(one: &Whole, keeps: bool, twins: &Mutex<Twins>) -> Result<(), Missing> {
    let Some(content) = &one.entry.file else { return Ok(()) };
    let (small, part) = match &one.what {
        What::Made => return Ok(()),
        What::Here => return refresh(one, keeps).map_err(why),
        What::Bytes(bytes) => {
            let folder = one.to.parent().ok_or(Missing::Name)?;
            let part = Part::new(folder, &content.id).map_err(why)?;
            if let Err(error) = at::write_all(&part.file, bytes, 0) {
                part.remove();
                return Err(why(error));
            }
            (Some(part), None)
        }
        What::Large(large) => (None, Some(&large.part)),
    };
    let Some(part) = small.as_ref().or(part) else { return Ok(()) };
    let ended = name(part, one, content, keeps, twins);
    if ended.is_ok() && mode::is_read_only(one.entry.mode) {
        _ = mode::refresh(&part.file, one.entry.mode);
    }
    // Of a large file another fetch can make use.
    if ended.is_err() && small.is_some()
        || matches!(ended, Err(Missing::NoRoom | Missing::Kept | Missing::Twin))
    {
        part.remove();
    }
    ended
}

/// Gives a whole file its name.
fn name(
    part: &Part,
    one: &Whole,
    content: &Content,
    keeps: bool,
    twins: &Mutex<Twins>,
) -> Result<(), Missing> {
    mode::settle(&part.file, &one.to, one.entry.mode).map_err(why)?;
    part.file.sync_all().map_err(why)?;
    // Not before: an unfinished file with an old time counts as forgotten. Some file systems have no such times.
    _ = part.file.set_modified(time(one.entry.modified));
    if keeps {
        // Another sender may have been faster, and a rename would replace what it sent.
        match straight::link(&part.path, &one.to) {
            Ok(()) => {
                part.remove();
                return Ok(());
            }
            // Some file systems have no such links.
            Err(_) if fs::symlink_metadata(&one.to).is_err() => {}
            Err(_) => {
                let there = straight::open(&one.to).and_then(|file| id_of(&file, |_, _| {}));
                if there.is_ok_and(|id| id == content.id) {
                    part.remove();
                    return Ok(());
                }
                return Err(Missing::Kept);
            }
        }
    }
    let rename = || straight::rename(&part.path, &one.to).map_err(why);
    lock(twins).put(&one.to, hash::of(&content.id.0), rename)
}

/// A file that is there already gets the time that it has at the sender, and unless files are kept no more permissions. Whoever put it there
/// may not have made it durable.
fn refresh(one: &Whole, keeps: bool) -> io::Result<()> {
    // Windows syncs only what may be written.
    let file = if cfg!(windows) { straight::edit(&one.to)? } else { straight::open(&one.to)? };
    if !keeps {
        mode::refresh(&file, one.entry.mode)?;
    }
    if modified(&file.metadata()?) != one.entry.modified {
        // Who is not the owner may not change it, and need not.
        _ = file.set_modified(time(one.entry.modified));
    }
    file.sync_all()
}

/// Makes a link, or finds out what would become of it. It replaces another link, and nothing else.
pub(super) fn link(at: &Path, target: &str, how: &How) -> Result<Outcome, Missing> {
    let outcome = match fs::symlink_metadata(at) {
        Ok(there) if !there.is_symlink() => return Err(Missing::Occupied),
        Ok(_) if fs::read_link(at).is_ok_and(|there| there == Path::new(target)) => return Ok(Outcome::Same),
        Ok(_) if how.keeps => return Err(Missing::Kept),
        Ok(_) => Outcome::Replaced,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Outcome::New,
        Err(error) => return Err(why(error)),
    };
    if !how.looks {
        if outcome == Outcome::Replaced {
            straight::remove(at).map_err(why)?;
        }
        straight::symlink(target, at).map_err(why)?;
    }
    Ok(outcome)
}

/// Gives folders the times that they have at the sender, after the last change in them.
pub(super) fn date_folder(path: &Path, entry: &Entry) {
    if let Ok(folder) = straight::open(path)
        && folder.metadata().is_ok_and(|found| found.is_dir() && modified(&found) != entry.modified)
    {
        _ = folder.set_modified(time(entry.modified));
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Does the same with many things, several at a time.
fn side_by_side<T: Send, R: Send>(all: Vec<T>, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    if all.len() < 2 {
        return all.into_iter().map(work).collect();
    }
    let threads = all.len().min(THREADS);
    let (queue, done): (Mutex<vec::IntoIter<T>>, Mutex<Vec<R>>) =
        (Mutex::new(all.into_iter()), Mutex::default());
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    // The lock is free again before the work begins.
                    let next = lock(&queue).next();
                    let Some(next) = next else { break };
                    let ended = work(next);
                    lock(&done).push(ended);
                }
            });
        }
    });
    done.into_inner().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use net_proto::exchange::ContentId;

    use super::*;

    fn folder(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("net-sdk-{name}-{}", std::process::id()));
        _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        fs::canonicalize(dir).unwrap()
    }

    fn content(bytes: &[u8]) -> Content {
        let mut id = ContentId::new();
        id.add(bytes);
        Content { size: bytes.len() as u64, room: 0, id: id.id() }
    }

    /// A receiver learns only after a while that a sender was killed.
    #[test]
    fn what_another_fetch_has_is_used_and_not_written() {
        let (dir, bytes) = (folder("others"), vec![7; 100_000]);
        let (to, content) = (dir.join("file"), content(&bytes));
        let first = Large::open(&to, &content, Vec::new()).unwrap();
        assert_eq!(first.there(0, 10).count(), 0);
        assert!(!first.write(&bytes[..60_000], 0).unwrap());
        let second = Large::open(&to, &content, vec![first.part.path.clone()]).unwrap();
        assert_ne!(first.part.path, second.part.path);
        assert_eq!(second.there(0, 60_000).collect::<Vec<_>>(), [&bytes[..60_000]]);
        assert!(first.part.path.exists(), "it belongs to the first one");
        // Nobody has it any more: it is gone on with.
        let left = first.part.path.clone();
        drop(first);
        let third = Large::open(&to, &content, vec![left.clone()]).unwrap();
        assert_eq!((&third.part.path, third.there(50_000, 5).next()), (&left, Some(vec![7; 5])));
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn what_is_to_be_kept_is_not_replaced_at_the_last_moment() {
        let dir = folder("kept");
        let whole = |bytes: &'static [u8]| Whole {
            number: 0,
            entry: Entry { path: "file".into(), mode: 0o644, modified: 0, file: Some(content(bytes)) },
            to: dir.join("file"),
            what: What::Bytes(Bytes::from_static(bytes)),
            outcome: Outcome::New,
        };
        let name = |bytes| match settle(vec![whole(bytes)], true, &Mutex::default()).remove(0).1 {
            FolderEvent::Entry { outcome, .. } => outcome,
            other => panic!("{other:?}"),
        };
        // When they were compared, there was none.
        assert_eq!(name(b"one"), Outcome::New);
        assert_eq!(name(b"other"), Outcome::Missing(Missing::Kept));
        assert_eq!(name(b"one"), Outcome::New);
        assert_eq!(fs::read(dir.join("file")).unwrap(), b"one");
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1, "something is left over");
        fs::remove_dir_all(&dir).unwrap();
    }

    #[cfg(unix)]
    #[test]
    fn of_two_names_for_one_file_one_is_missing() {
        let dir = folder("twins");
        fs::create_dir(dir.join("sub")).unwrap();
        let whole = |path: &'static str| Whole {
            number: 0,
            entry: Entry {
                path: path.into(),
                mode: 0o644,
                modified: 0,
                file: Some(content(path.as_bytes())),
            },
            to: dir.join(path),
            what: What::Bytes(Bytes::from_static(path.as_bytes())),
            outcome: Outcome::New,
        };
        // These are one on every file system.
        let told = settle(vec![whole("file"), whole("sub/../file")], false, &Mutex::default());
        let there = fs::read_to_string(dir.join("file")).unwrap();
        assert_eq!(told.len(), 2);
        for (_, event) in told {
            let FolderEvent::Entry { path, outcome } = event else { panic!("no entry") };
            let expected = if path == there { Outcome::New } else { Outcome::Missing(Missing::Twin) };
            assert_eq!(outcome, expected, "{path}");
        }
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 2, "something is left over");
        fs::remove_dir_all(&dir).unwrap();
    }

    #[cfg(unix)]
    #[test]
    fn a_link_replaces_links_alone() {
        let dir = folder("link");
        let (at, mut how) = (dir.join("link"), How { root: dir.clone(), keeps: false, looks: true });
        assert_eq!(link(&at, "a", &how), Ok(Outcome::New));
        assert!(fs::symlink_metadata(&at).is_err(), "it only looked");
        how.looks = false;
        assert_eq!(link(&at, "a", &how), Ok(Outcome::New));
        assert_eq!(link(&at, "a", &how), Ok(Outcome::Same));
        assert_eq!(link(&at, "b", &how), Ok(Outcome::Replaced));
        how.keeps = true;
        assert_eq!(link(&at, "a", &how), Err(Missing::Kept));
        assert_eq!(fs::read_link(&at).unwrap(), Path::new("b"));
        fs::write(dir.join("file"), "file").unwrap();
        how.keeps = false;
        assert_eq!(link(&dir.join("file"), "a", &how), Err(Missing::Occupied));
        fs::remove_dir_all(&dir).unwrap();
    }
}
