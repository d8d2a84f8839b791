//! Unfinished files. Each lies beside the place where it is to be, and belongs to one fetch, which has it locked; no name is used twice, so no
//! file under its final name is ever written.

use std::fs::{self, File, TryLockError};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use net_proto::exchange::BlobId;

use super::straight;

/// What the names of unfinished files end with.
const END: &str = ".part";
/// Unfinished files that nobody went on with for so long are removed.
const FORGET: Duration = Duration::from_secs(7 * 86_400);

/// An unfinished file.
#[derive(Debug)]
pub(crate) struct Part {
    pub file: File,
    pub path: PathBuf,
}

impl Part {
    /// What an earlier fetch left of this content in a folder, or a new one.
    pub fn open(folder: &Path, blob: &BlobId) -> io::Result<Self> {
        let begin = begin(blob);
        let (left, others): (Vec<_>, Vec<_>) =
            Self::all(folder)?.partition(|path| name(path).starts_with(&begin));
        others.iter().filter_map(|path| Self::forgotten(path)).for_each(|part| part.remove());
        Self::go_on(folder, blob, left)
    }

    /// One of those that were left of this content, if it is nobody's, or a new one.
    pub fn go_on(folder: &Path, blob: &BlobId, left: Vec<PathBuf>) -> io::Result<Self> {
        let new = Self::new(folder, blob)?;
        let mut left = left.into_iter().filter_map(Self::own);
        let Some(old) = left.find(|old| close(&old.file, &new.file)) else { return Ok(new) };
        new.remove();
        Ok(old)
    }

    /// An empty one.
    pub fn new(folder: &Path, blob: &BlobId) -> io::Result<Self> {
        loop {
            let path = fresh(folder, blob);
            let part = Self { file: straight::create(&path)?, path };
            // Another fetch may have taken it for one that was left.
            if part.is_free() {
                return Ok(part);
            }
        }
    }

    /// Locks it, and answers whether it is this fetch's now. Where files cannot be locked, nobody claims what others have.
    fn is_free(&self) -> bool {
        !matches!(self.file.try_lock(), Err(TryLockError::WouldBlock)) && is_file(&self.path)
    }

    /// One that no fetch has any more.
    pub fn own(path: PathBuf) -> Option<Self> {
        // A link in its place would let the content go elsewhere.
        if !is_file(&path) {
            return None;
        }
        let file = straight::edit(&path).ok()?;
        file.try_lock().ok()?;
        // Its owner may have finished in between: then this is a file of the user by now.
        is_file(&path).then_some(Self { file, path })
    }

    /// All unfinished files in a folder.
    pub fn all(folder: &Path) -> io::Result<impl Iterator<Item = PathBuf> + use<>> {
        let entries = fs::read_dir(folder)?.flatten().map(|entry| entry.path());
        Ok(entries.filter(|path| is_part(name(path))))
    }

    /// One that nobody went on with for a week. Others are not touched: whoever looks for one just then would take it for somebody's.
    pub fn forgotten(path: &Path) -> Option<Self> {
        let written = fs::symlink_metadata(path).and_then(|found| found.modified()).ok()?;
        let age = SystemTime::now().duration_since(written).ok()?;
        if age > FORGET { Self::own(path.to_owned()) } else { None }
    }

    /// It could not be written. A later fetch goes on, unless the disk is full: that would stay so for all others.
    pub fn fail(&self, why: &io::Error) {
        if matches!(why.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            self.remove();
        }
    }

    /// Throws it away.
    pub fn remove(&self) {
        _ = straight::remove(&self.path);
    }

    /// Throws away what other fetches left of this content in a folder.
    pub fn tidy(folder: &Path, blob: &BlobId) {
        let begin = begin(blob);
        let left = Self::all(folder).into_iter().flatten().filter(|path| name(path).starts_with(&begin));
        left.filter_map(Self::own).for_each(|part| part.remove());
    }
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// Whether this is how unfinished files are called.
pub(crate) fn is_part(name: &str) -> bool {
    let inner = name.strip_prefix('.').and_then(|name| name.strip_suffix(END));
    let halves = inner.and_then(|inner| inner.split_once('-'));
    let is_hex = |text: &str, len| text.len() == len && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    halves.is_some_and(|(content, number)| is_hex(content, 32) && is_hex(number, 16))
}

fn is_file(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_file())
}

/// Makes a file as private as one that was just made. `false`: it cannot be. In a folder of all, what lies there under any name may be
/// anybody's, who would then read what is written to it, and could change it.
#[cfg(unix)]
fn close(found: &File, new: &File) -> bool {
    use std::os::unix::fs::MetadataExt;
    let (Ok(found_is), Ok(new_is)) = (found.metadata(), new.metadata()) else { return false };
    let is_ours = (found_is.uid(), found_is.nlink()) == (new_is.uid(), new_is.nlink());
    // It has the permissions of a whole file if its fetch ended right before it got its name.
    let close = || found_is.mode() & 0o022 == 0 && found.set_permissions(new_is.permissions()).is_ok();
    is_ours && (found_is.mode() == new_is.mode() || close())
}

#[cfg(not(unix))]
fn close(_: &File, _: &File) -> bool {
    true
}

/// The name for an unfinished file that nobody has.
pub(crate) fn fresh(folder: &Path, blob: &BlobId) -> PathBuf {
    folder.join(format!("{}{:016x}{END}", begin(blob), RandomState::new().hash_one(0)))
}

/// How the names of unfinished files of some content begin.
pub(crate) fn begin(blob: &BlobId) -> String {
    let id: String = blob.0[..16].iter().map(|byte| format!("{byte:02x}")).collect();
    format!(".{id}-")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("net-sdk-{name}-{}", std::process::id()));
        _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        fs::canonicalize(dir).unwrap()
    }

    /// Between making its file and locking it, a fetch may lose it to another one.
    #[test]
    fn no_two_fetches_have_one_part() {
        let dir = folder("parts");
        let path = dir.join("part");
        let new = Part { file: File::create_new(&path).unwrap(), path: path.clone() };
        let taken = Part::own(path.clone()).unwrap();
        assert!(!new.is_free());
        // It was finished, or thrown away.
        fs::remove_file(&path).unwrap();
        drop(taken);
        assert!(!new.is_free());
        fs::remove_dir_all(&dir).unwrap();
    }

    #[cfg(unix)]
    #[test]
    fn what_others_can_read_is_not_written_to() {
        use std::os::unix::fs::PermissionsExt;
        let dir = folder("foreign");
        let blob = BlobId([1; 32]);
        let foreign = dir.join(format!("{}{:016x}{END}", begin(&blob), 0));
        File::create_new(&foreign).unwrap().set_permissions(fs::Permissions::from_mode(0o666)).unwrap();
        let other = Part::open(&dir, &blob).unwrap();
        assert_ne!(other.path, foreign);
        other.remove();
        // As a fetch leaves it that is killed at its very end.
        fs::set_permissions(&foreign, fs::Permissions::from_mode(0o644)).unwrap();
        let own = Part::open(&dir, &blob).unwrap();
        assert_eq!((&own.path, own.file.metadata().unwrap().permissions().mode() & 0o777), (&foreign, 0o600));
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn parts_are_known_by_their_names() {
        let dir = folder("names");
        let part = Part::new(&dir, &BlobId([2; 32])).unwrap();
        assert_eq!(Part::all(&dir).unwrap().collect::<Vec<_>>(), std::slice::from_ref(&part.path));
        for name in ["", ".part", "film.part", ".a-b.part", ".02020202020202020202020202020202-.part"] {
            assert!(!is_part(name), "{name:?}");
        }
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn what_nobody_went_on_with_goes_and_what_somebody_has_stays() {
        let dir = folder("forgotten");
        let [old, new, had] = [1, 2, 3].map(|n| Part::new(&dir, &BlobId([n; 32])).unwrap());
        for part in [&old, &had] {
            part.file.set_modified(SystemTime::now() - FORGET - Duration::from_secs(60)).unwrap();
        }
        let paths = [&old, &new, &had].map(|part| part.path.clone());
        drop((old, new));
        assert!(Part::forgotten(&paths[1]).is_none());
        // Whoever begins in a folder looks for them.
        Part::open(&dir, &BlobId([4; 32])).unwrap();
        assert_eq!(paths.map(|path| path.exists()), [false, true, true]);
        fs::remove_dir_all(&dir).unwrap();
    }
}
