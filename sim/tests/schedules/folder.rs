//! The folder of a copy, on a spiteful [`Disk`]. Its operations wait until the scheduler takes them.

use std::collections::VecDeque;

use net_proto::storage::{StoreOp, StoreResult, Ticket};
use net_shell::storage::files_of;
use net_sim::disk::{Disk, Holder};
use net_sim::plan::DiskFault;

use super::dice::Dice;

/// An offset in a file with records that lies behind the header of its first commit.
pub const BEHIND_HEADER: usize = 64;

/// The files of a folder, with their names.
pub type Files = Vec<(String, Vec<u8>)>;

/// What is wrong with a disk until it is mended.
#[derive(Clone, Copy)]
pub enum Ailment {
    Full,
    Errors,
}

/// How far the removal of files gets. All other operations go on meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removals {
    Prompt,
    /// So many more end, and the next one waits.
    Only(usize),
}

/// A file with records.
pub struct RecordFile {
    pub name: String,
    /// The first position that may be in it.
    pub first: u64,
}

pub struct Folder {
    disk: Disk,
    holder: Holder,
    waiting: VecDeque<(Ticket, StoreOp)>,
    pub is_stalled: bool,
    pub removals: Removals,
}

impl Folder {
    pub fn new(seed: u64, key: u64) -> Self {
        let disk = Disk::new(seed, key);
        disk.be_spiteful();
        let holder = disk.hold();
        Self { disk, holder, waiting: VecDeque::new(), is_stalled: false, removals: Removals::Prompt }
    }

    pub fn submit(&mut self, ticket: Ticket, op: StoreOp) {
        self.waiting.push_back((ticket, op));
    }

    /// Carries out any operation that waits for no other one on its file.
    pub fn step(&mut self, dice: &mut Dice) -> Option<(Ticket, StoreResult)> {
        if self.is_stalled || self.waiting.is_empty() {
            return None;
        }
        let start = dice.below(self.waiting.len());
        let index = (start..self.waiting.len()).chain(0..start).find(|index| self.is_ready(*index))?;
        let (ticket, op) = self.waiting.remove(index)?;
        if let (Removals::Only(left), StoreOp::Remove { .. }) = (&mut self.removals, &op) {
            *left -= 1;
        }
        Some((ticket, self.holder.run(op)))
    }

    fn is_ready(&self, index: usize) -> bool {
        let (_, op) = &self.waiting[index];
        let is_held = self.removals == Removals::Only(0) && matches!(op, StoreOp::Remove { .. });
        let files = files_of(op);
        let shares_a_file = |other| files_of(other).iter().any(|file| file.is_some() && files.contains(file));
        !is_held && !self.waiting.range(..index).any(|(_, earlier)| shares_a_file(earlier))
    }

    /// The program has ended. What it has not synced is still there.
    pub fn release(&mut self) {
        self.waiting.clear();
        self.holder = self.disk.hold();
    }

    pub fn lose_power(&mut self) {
        self.disk.crash();
        self.release();
    }

    pub fn worsen(&self, ailment: Ailment) {
        let fault = match ailment {
            Ailment::Full => DiskFault::Full,
            Ailment::Errors => DiskFault::Errors(80_000),
        };
        self.disk.worsen(ailment as usize, &fault);
    }

    /// Ends a stall and all ailments. Removals stay as slow as they are.
    pub fn mend(&mut self) {
        self.is_stalled = false;
        self.disk.mend(Ailment::Full as usize);
        self.disk.mend(Ailment::Errors as usize);
    }

    pub fn files(&self) -> Files {
        let with_content = |name: String| self.disk.content(&name).map(|bytes| (name, bytes));
        self.disk.names().into_iter().filter_map(with_content).collect()
    }

    /// Afterwards it has these files and no others.
    pub fn replace(&mut self, files: &Files) {
        self.mend();
        for file in self.disk.names() {
            self.holder.run(StoreOp::Remove { file }).expect("the disk is well");
        }
        files.iter().for_each(|(name, bytes)| self.disk.put(name, bytes));
    }

    /// The oldest one first.
    pub fn record_files(&self) -> Vec<RecordFile> {
        let parse = |name: String| {
            let first = u64::from_str_radix(name.split('-').nth(1)?, 16).ok()?;
            name.starts_with('0').then_some(RecordFile { name, first })
        };
        self.disk.names().into_iter().filter_map(parse).collect()
    }

    /// Changes up to `len` bytes of a file for good.
    pub fn damage(&self, name: &str, offset: usize, len: usize, change: impl Fn(u8) -> u8) {
        let mut bytes = self.disk.content(name).expect("the file is there");
        bytes.iter_mut().skip(offset).take(len).for_each(|byte| *byte = change(*byte));
        self.disk.put(name, &bytes);
    }
}
