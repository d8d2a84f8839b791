//! The disks of the machines: one for each folder that a task has opened.

use std::path::{Path, PathBuf};

use super::{Exec, State};
use crate::disk::Disk;
use crate::plan::DiskFault;

impl Exec {
    /// The disks that a host has used in such folders.
    pub(crate) fn disks_in(&self, host: u32, is: impl Fn(&Path) -> bool) -> Vec<Disk> {
        let state = self.state();
        let own = state.disks.range((host, PathBuf::new())..).take_while(|((of, _), _)| *of == host);
        own.filter(|((_, dir), _)| is(dir)).map(|(_, disk)| disk.clone()).collect()
    }

    /// A disk of a host.
    pub(crate) fn disk(&self, host: u32, dir: &Path) -> Disk {
        let mut state = self.state();
        let State { disks, disk_faults, has_spiteful_disks, .. } = &mut *state;
        let entry = disks.entry((host, dir.to_path_buf()));
        let disk = entry.or_insert_with_key(|(_, dir)| {
            let name = dir.to_string_lossy();
            let disk = Disk::new(self.seed, crate::null::fold(u64::from(host), name.as_bytes())).of(host);
            let faults = disk_faults.iter().filter(|((h, _), _)| *h == host);
            faults.for_each(|((_, number), fault)| disk.worsen(*number, fault));
            has_spiteful_disks.then(|| disk.be_spiteful());
            disk
        });
        disk.clone()
    }

    pub(crate) fn make_disks_spiteful(&self) {
        let mut state = self.state();
        state.has_spiteful_disks = true;
        state.disks.values().for_each(Disk::be_spiteful);
    }

    /// Makes the disks of a host worse.
    pub(crate) fn worsen_disks(&self, host: u32, number: usize, fault: &DiskFault) {
        let mut state = self.state();
        // Rot happens at one instant, to what is there then.
        if *fault != DiskFault::Rot {
            state.disk_faults.insert((host, number), fault.clone());
        }
        let of = state.disks.iter().filter(|((h, _), _)| *h == host);
        of.for_each(|(_, disk)| disk.worsen(number, fault));
    }

    /// Ends a fault of disks.
    pub(crate) fn mend_disks(&self, host: u32, number: usize) {
        let mut state = self.state();
        state.disk_faults.remove(&(host, number));
        state.disks.iter().filter(|((h, _), _)| *h == host).for_each(|(_, disk)| disk.mend(number));
    }

    pub(crate) fn disk_operations(&self, host: u32) -> u64 {
        self.state().disks.iter().filter(|((of, _), _)| *of == host).map(|(_, disk)| disk.operations()).sum()
    }

    /// Whether a machine has a disk.
    pub(crate) fn has_disk(&self, host: u32) -> bool {
        self.state().disks.keys().any(|(of, _)| *of == host)
    }
}
