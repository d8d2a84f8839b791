//! What a member keeps on its disk: how much, what it does when that is full, and a copy that comes from a backup.

use net_proto::replica::{Opening, WhenFull};

use super::{ReplicatedLog, ReplicatedLogBuilder};
use crate::log::LogError;

impl ReplicatedLogBuilder {
    /// This member keeps this many bytes of the newest records, and removes older ones; unless set, it keeps everything. It removes whole
    /// files of a quarter of that size, from 64 KiB to 64 MiB, so it may take that much more. Up to a 16th of a file, or 64 KiB, may
    /// be zeros, and counts, too, once another file follows. So does all else in the files: each commit, also that of a [`barrier`](ReplicatedLog::barrier) or of a refused condition, takes some
    /// hundred bytes, so repeating those all the time removes the records of a log that rests. Members may differ, if each state is computed on
    /// one that trims: the others pass on no snapshots.
    ///
    /// What a [state](crate::fold) on any member needs stays until this member and a majority of the voters have a snapshot of it. A member
    /// that lacks records which are gone fetches these snapshots, and its readers are told what is [lost](crate::log::Entry::Lost).
    pub fn keep(mut self, bytes: u64) -> Self {
        self.settings.keeping.bytes = bytes;
        self
    }

    /// What this member does when its disk is full; unless set, it waits for room.
    pub fn when_full(mut self, what: WhenFull) -> Self {
        self.settings.keeping.when_full = what;
        self
    }

    /// As [`Self::open`], for a folder that was put back from a backup, or with a machine's snapshot; also one of another member. It becomes
    /// a new copy with the records that it has, and has no vote until it has caught up: the old one made promises that it has forgotten.
    ///
    /// `Ok`: the others have taken it in, and from now on it is opened as any other. Its vote may take longer: see that it is among the
    /// voters again before you restore another copy. It waits for a majority of the voters without this one.
    /// If there will be none, [`Self::recover`] is the way out. If the future is dropped, or the program ends before, call it again.
    ///
    /// A backup in which this node is the only voter waits 30 s for a leader, as the log may have got other voters since. Then it fails with
    /// [`Alone`](crate::log::ReplicaFailure::Alone): call it again when those are in reach, or recover the log if there are none.
    pub async fn restore(self) -> Result<ReplicatedLog, LogError> {
        self.open_as(Opening::Restore).await
    }
}
