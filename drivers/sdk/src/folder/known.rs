//! What is here already, and how much room there is.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use net_proto::exchange::MIN_CHUNK;

use crate::blob::{at, straight};

/// Most chunks that are known: those of about 20 GB.
pub(super) const MOST: usize = 65_536;

/// Chunks of files in the folder: they need not be fetched, wherever else they are to be.
#[derive(Default)]
pub(super) struct Known {
    chunks: BTreeMap<[u8; 32], (Arc<Path>, u64)>,
}

impl Known {
    /// Notes a chunk that lies in a file from this place on. One that is `sought` is in an older version of a file that is to be replaced,
    /// and takes the place of any other.
    pub fn add(&mut self, hash: [u8; 32], len: usize, file: &Arc<Path>, at: u64, sought: bool) {
        let is_full = self.is_full() && !self.chunks.contains_key(&hash);
        if len < MIN_CHUNK || is_full && !sought {
            return;
        }
        if is_full {
            self.chunks.pop_first();
        }
        let known = self.chunks.entry(hash).or_insert_with(|| (file.clone(), at));
        if sought {
            *known = (file.clone(), at);
        }
    }

    /// Whether there may be chunks that are not known.
    pub fn is_full(&self) -> bool {
        self.chunks.len() >= MOST
    }

    /// Where a chunk lies, or lay.
    pub fn place(&self, hash: &[u8; 32]) -> Option<(Arc<Path>, u64)> {
        self.chunks.get(hash).cloned()
    }
}

/// Reads a chunk of this length from where it lay. It may be another one by now.
pub(super) fn read(file: &Path, place: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    at::read_exact(&straight::open(file)?, &mut bytes, place)?;
    Ok(bytes)
}

/// What file systems allocate at least.
const BLOCK: u64 = 4096;

/// So much of the files that are replaced may still be there when a later one is begun.
const LATE: u64 = 256 << 20;

/// The room on one disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(unix), allow(dead_code, reason = "only Unix says it"))]
struct Room {
    /// At the beginning.
    free: u64,
    taken: u64,
    /// That of the files which are replaced.
    freed: u64,
}

#[cfg_attr(not(unix), allow(dead_code, reason = "only Unix says it"))]
impl Room {
    fn take(&mut self, bytes: u64, frees: u64) -> bool {
        let taken = self.taken.saturating_add(bytes.next_multiple_of(BLOCK));
        let fits = taken <= self.free.saturating_add(self.freed.saturating_sub(LATE));
        if fits {
            (self.taken, self.freed) = (taken, self.freed.saturating_add(frees));
        }
        fits
    }
}

/// The room on all disks on which something is to be written.
#[derive(Default)]
pub(super) struct Rooms {
    /// By the number of the disk.
    #[cfg_attr(not(unix), expect(dead_code, reason = "only Unix says it"))]
    free: BTreeMap<u64, Room>,
}

impl Rooms {
    /// Takes room for a file on the disk where it is to be; later files have that of the `old` one. `false`: there is not so much.
    #[cfg(unix)]
    pub fn take(&mut self, file: &Path, bytes: u64, old: Option<&fs::Metadata>) -> bool {
        use std::os::unix::fs::MetadataExt;
        // The folder may be still to be made.
        let above = file.ancestors().skip(1).find_map(|at| Some((at, fs::metadata(at).ok()?.dev())));
        let Some((at, disk)) = above else { return true };
        let room = self.free.entry(disk).or_insert_with(|| {
            // Some file systems do not know their size, and say 0.
            let known = rustix::fs::statvfs(at).ok().filter(|disk| disk.f_blocks > 0);
            let free = known.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
            Room { free, taken: 0, freed: 0 }
        });
        room.take(bytes, old.filter(|old| old.nlink() == 1).map_or(0, taken))
    }

    /// Elsewhere the first file that finds none says so.
    #[cfg(not(unix))]
    pub const fn take(&mut self, _: &Path, _: u64, _: Option<&fs::Metadata>) -> bool {
        true
    }
}

/// How much room a file takes.
#[cfg(unix)]
pub(super) fn taken(file: &fs::Metadata) -> u64 {
    std::os::unix::fs::MetadataExt::blocks(file) * 512
}

#[cfg(not(unix))]
pub(super) fn taken(file: &fs::Metadata) -> u64 {
    file.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_version_is_known_however_much_else_is_there() {
        let (mut known, file) = (Known::default(), Arc::from(Path::new("file")));
        let hash = |n: u32| {
            let mut hash = [7; 32];
            hash[..4].copy_from_slice(&n.to_le_bytes());
            hash
        };
        for n in 0..MOST as u32 + 5 {
            known.add(hash(n), MIN_CHUNK, &file, n.into(), false);
        }
        assert!(known.place(&hash(MOST as u32 + 4)).is_none());
        known.add(hash(u32::MAX), MIN_CHUNK, &file, 9, true);
        assert_eq!(known.place(&hash(u32::MAX)), Some((file.clone(), 9)));
        assert_eq!(known.chunks.len(), MOST);
        known.add(hash(u32::MAX - 1), MIN_CHUNK - 1, &file, 9, true);
        assert!(known.place(&hash(u32::MAX - 1)).is_none(), "small ones are not worth it");
    }

    #[test]
    fn files_that_are_replaced_make_room_for_later_ones() {
        const GIB: u64 = 1 << 30;
        let mut room = Room { free: 2 * GIB, taken: 0, freed: 0 };
        assert!((0..100).all(|_| room.take(GIB, GIB)));
        // Both versions are there for a moment.
        assert!(!room.take(3 * GIB, 3 * GIB));
        assert!(room.take(GIB, 0) && !room.take(GIB, 0));
    }

    #[cfg(unix)]
    #[test]
    fn what_does_not_fit_leaves_its_room_to_others() {
        let (mut rooms, file) = (Rooms::default(), std::env::temp_dir().join("none/file"));
        assert!(!rooms.take(&file, u64::MAX / 2, None));
        assert!(rooms.take(&file, 1, None));
        let left = rooms.free.clone();
        assert!(rooms.take(&file, 1, None) && rooms.free != left);
    }
}
