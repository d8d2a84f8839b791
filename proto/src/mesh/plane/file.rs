//! A small file that the plane keeps up to date: read once, and replaced whole when it is to hold something else. It begins
//! with 16 bytes of the BLAKE3 hash of what follows.
//!
//! ```text
//! List ─▶ (Open ─▶ Read)? ─▶ at rest ─▶ Open ─▶ Truncate ─▶ Write ─▶ Sync ─▶ Rename ─▶ at rest
//!   └────────┴───────┴──── failed: again after a pause ───┴────────┴───────┴───────┘
//! ```
//!
//! Nothing is written before it was read: what an earlier life wrote may be worth more.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::statement::MAX_ROOT;
use crate::storage::{StoreError, StoreOp, StoreResult, Stored};
use crate::time::{Duration, Instant};

const HASH: usize = 16;
/// No file is longer: it has room for all that is kept of the root of a mesh, and for as much of others.
const LONGEST: usize = 2 * MAX_ROOT;
/// Most bytes that a file can hold.
pub(super) const ROOM: usize = LONGEST - HASH;
/// After this time the disk is tried again, and after twice as long each further time,
const PAUSE: Duration = Duration::from_secs(1);
/// but for so many times: about four minutes.
const MAX_DOUBLINGS: u32 = 8;

#[derive(Debug)]
pub(super) struct File {
    name: &'static str,
    /// What is to be done with the disk, one after the other.
    steps: VecDeque<StoreOp>,
    under_way: bool,
    /// What an earlier life wrote is known.
    read: bool,
    /// What it is to hold; `late`: the disk has something else.
    holds: Vec<u8>,
    late: bool,
    /// Tries in a row that failed, and when the next one is.
    failed: u32,
    again: Instant,
    /// A file whose sync failed cannot be used any more: the next one is built under another name.
    poisoned: u32,
    /// There is no directory.
    off: bool,
}

impl File {
    pub(super) fn new(name: &'static str) -> Self {
        Self {
            name,
            steps: [StoreOp::List].into(),
            under_way: false,
            read: false,
            holds: Vec::new(),
            late: false,
            failed: 0,
            again: Instant::ZERO,
            poisoned: 0,
            off: false,
        }
    }

    /// From now on it is to hold this.
    pub(super) fn hold(&mut self, data: Vec<u8>) {
        if !self.off && self.holds != data {
            (self.holds, self.late) = (data, true);
        }
    }

    /// What it holds, or is to hold.
    pub(super) fn holds(&self) -> &[u8] {
        &self.holds
    }

    /// Whether what an earlier life wrote is known.
    pub(super) const fn is_read(&self) -> bool {
        self.read
    }

    /// Whether what it is told now to hold is the next that is written.
    pub(super) fn is_free(&self, now: Instant) -> bool {
        self.steps.is_empty() && !self.under_way && self.again <= now
    }

    /// Whether what an earlier life wrote is about to be known: it is not yet, and the disk has not failed.
    pub(super) const fn is_coming(&self) -> bool {
        !self.off && !self.read && self.failed == 0
    }

    /// Whether nothing is kept: there is no directory.
    pub(super) const fn is_off(&self) -> bool {
        self.off
    }

    /// Whether something is not on the disk yet that should be.
    pub(super) fn owes(&self) -> bool {
        !self.off && (self.late || self.read && (self.under_way || !self.steps.is_empty()))
    }

    /// When [`Self::poll_store`] has something.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let waits = !self.off && !self.under_way && (self.late || !self.steps.is_empty());
        waits.then_some(self.again)
    }

    /// The next operation, one at a time.
    pub(super) fn poll_store(&mut self, now: Instant) -> Option<StoreOp> {
        if self.poll_timeout().is_none_or(|at| at > now) {
            return None;
        }
        if self.steps.is_empty() {
            self.late = false;
            let (file, data) = (self.next(), [&hash(&self.holds)[..], &self.holds].concat());
            self.steps = [
                StoreOp::Open { file: file.clone(), exclusive: false },
                StoreOp::Truncate { file: file.clone(), len: 0 },
                StoreOp::Write { file: file.clone(), offset: 0, data },
                StoreOp::Sync { file: file.clone() },
                StoreOp::Rename { from: file, to: self.name.into() },
            ]
            .into();
        }
        self.under_way = true;
        self.steps.pop_front()
    }

    /// An operation is done. What an earlier life wrote, once it was read; a damaged file is as good as none.
    pub(super) fn stored(&mut self, now: Instant, result: StoreResult) -> Option<Vec<u8>> {
        self.under_way = false;
        match result {
            Ok(Stored::Names(names)) if names.iter().any(|name| name == self.name) => {
                let file = String::from(self.name);
                let read = StoreOp::Read { file: file.clone(), offset: 0, len: LONGEST as u64 };
                self.steps = [StoreOp::Open { file, exclusive: false }, read].into();
                return None;
            }
            Ok(Stored::Names(_) | Stored::Data(_)) => self.read = true,
            Ok(_) => {}
            Err(StoreError::NoDirectory) => self.off = true,
            Err(error) => {
                self.poisoned += u32::from(error == StoreError::Poisoned);
                self.again = now + PAUSE * (1 << self.failed);
                self.failed = MAX_DOUBLINGS.min(self.failed + 1);
                self.late |= self.read;
                self.steps = if self.read { VecDeque::new() } else { [StoreOp::List].into() };
                return None;
            }
        }
        if self.steps.is_empty() {
            self.failed = 0;
        }
        let Ok(Stored::Data(data)) = result else { return None };
        let held = held(&data)?;
        if !self.late {
            self.holds = held.to_vec();
        }
        Some(held.to_vec())
    }

    /// Where its next content is built.
    fn next(&self) -> String {
        match self.poisoned {
            0 => format!("{}.tmp", self.name),
            number => format!("{}.tmp{number}", self.name),
        }
    }
}

/// What such a file holds, by its bytes; `None`: it is damaged.
pub fn held(file: &[u8]) -> Option<&[u8]> {
    let (sum, held) = file.split_first_chunk()?;
    (*sum == hash(held)).then_some(held)
}

fn hash(held: &[u8]) -> [u8; HASH] {
    blake3::hash(held).as_bytes().first_chunk().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;

    /// Files by name, and an error that every write ends with.
    #[derive(Default)]
    struct Disk(BTreeMap<String, Vec<u8>>, Option<StoreError>);

    impl Disk {
        /// Runs all that is due. What was read, and how many operations it took.
        fn run(&mut self, now: Instant, file: &mut File) -> (Option<Vec<u8>>, usize) {
            let (mut read, mut count) = (None, 0);
            while let Some(op) = file.poll_store(now) {
                assert_eq!(file.poll_store(now), None, "one at a time");
                let result = match op {
                    StoreOp::List => Ok(Stored::Names(self.0.keys().cloned().collect())),
                    StoreOp::Read { file, .. } => Ok(Stored::Data(self.0[&file].clone())),
                    StoreOp::Write { file, data, .. } => {
                        self.1.map_or(Ok(Stored::Done), Err).inspect(|_| _ = self.0.insert(file, data))
                    }
                    StoreOp::Rename { from, to } => {
                        let data = self.0.remove(&from).unwrap();
                        self.0.insert(to, data);
                        Ok(Stored::Done)
                    }
                    _ => Ok(Stored::Done),
                };
                read = read.or(file.stored(now, result));
                count += 1;
            }
            (read, count)
        }
    }

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn the_next_life_reads_what_was_held_last() {
        let (mut disk, mut file) = (Disk::default(), File::new("f"));
        assert_eq!(disk.run(at(0), &mut file), (None, 1));
        file.hold(alloc::vec![1; 9]);
        assert!(file.owes());
        assert_eq!((disk.run(at(0), &mut file), file.owes()), ((None, 5), false));
        file.hold(alloc::vec![1; 9]);
        assert_eq!(disk.run(at(0), &mut file), (None, 0), "it is there");
        assert_eq!(disk.run(at(0), &mut File::new("f")), (Some(alloc::vec![1; 9]), 3));
        disk.0.get_mut("f").unwrap()[20] ^= 1;
        assert_eq!(disk.run(at(0), &mut File::new("f")), (None, 3), "it is damaged");
    }

    #[test]
    fn what_the_disk_does_not_take_is_tried_again_ever_more_rarely() {
        let (mut disk, mut file) = (Disk::default(), File::new("f"));
        disk.run(at(0), &mut file);
        disk.1 = Some(StoreError::Full);
        file.hold(alloc::vec![1]);
        let mut tries = Vec::new();
        for second in 0..1000 {
            if disk.run(at(second), &mut file).1 > 0 {
                tries.push(second);
            }
            assert!(file.owes() && file.poll_timeout().is_some_and(|next| next > at(second)));
        }
        assert_eq!(tries, [0, 1, 3, 7, 15, 31, 63, 127, 255, 511, 767]);
        disk.1 = None;
        disk.run(at(2000), &mut file);
        assert_eq!((file.owes(), file.poll_timeout()), (false, None));
        assert_eq!(disk.run(at(0), &mut File::new("f")).0, Some(alloc::vec![1]));
    }

    #[test]
    fn nothing_is_written_over_what_was_not_read() {
        let mut file = File::new("f");
        file.hold(alloc::vec![1]);
        assert_eq!(file.poll_store(at(0)), Some(StoreOp::List));
        assert_eq!(file.stored(at(0), Err(StoreError::Io)), None);
        assert_eq!((file.poll_store(at(0)), file.poll_store(at(1))), (None, Some(StoreOp::List)));
    }

    #[test]
    fn without_a_directory_nothing_is_owed() {
        let mut file = File::new("f");
        file.poll_store(at(0));
        file.stored(at(0), Err(StoreError::NoDirectory));
        file.hold(alloc::vec![1]);
        assert_eq!((file.poll_store(at(9)), file.owes(), file.poll_timeout()), (None, false, None));
    }

    #[test]
    fn a_file_that_cannot_be_synced_gives_way_to_another() {
        let (mut disk, mut file) = (Disk::default(), File::new("f"));
        disk.run(at(0), &mut file);
        disk.1 = Some(StoreError::Poisoned);
        file.hold(alloc::vec![1]);
        disk.run(at(0), &mut file);
        let next = StoreOp::Open { file: "f.tmp1".into(), exclusive: false };
        assert_eq!(file.poll_store(at(1)), Some(next));
    }
}
