//! Where a name of events begins to read a log that keeps everything. That passes on no snapshots as it grows, so each opening would
//! read all of it. A checkpoint stays on its member, and nothing depends on it.

use std::path::PathBuf;

use net_proto::bus::mesh::{Hosting, Image};
use net_proto::codec::Wire;
use net_proto::fold::{Pace, Progress, Snapshot};
use net_shell::log::value_record;

use super::ReplicatedLog;
use crate::fold::files;
use crate::rt;

/// Between two, the log grows by so many times their size: each name writes its own, also if it has no new events.
const RARITY: u64 = 8;
/// So many records are read without a look for one.
const FEW: u64 = 64;

pub(super) struct Checkpoint {
    folder: PathBuf,
    /// The log's number: after a recovery its positions may have other records.
    log: u64,
    /// How much the name keeps. This stands before the image: with other limits that would have other events.
    limits: Vec<u8>,
    pace: Pace,
    writing: Option<rt::Task<()>>,
}

impl Checkpoint {
    /// `None` on a member that trims.
    pub fn of(log: &ReplicatedLog, fold: &str, hosting: &Hosting) -> Option<Self> {
        log.shelf().filter(|shelf| shelf.every.is_none())?;
        let folder = files::beside(log.path()?, fold);
        let limits = value_record(Image::VERSION, hosting).ok()?;
        Some(Self { folder, limits, log: log.status().log?, pace: Pace::default(), writing: None })
    }

    /// The last one, if it is of use on the way from the position `at` to `end`.
    pub async fn load(&mut self, at: u64, end: u64) -> Option<Snapshot> {
        if end.saturating_sub(at) <= FEW {
            return None;
        }
        let mut storage = rt::current()?.storage(&self.folder).ok()?;
        let [bytes, _] = files::read(&mut *storage).await.ok()?;
        let mut found = rt::blocking(move || Snapshot::decode_exact(&bytes)).await.ok()?.ok()?;
        let is_ours = found.log == self.log && found.state.starts_with(&self.limits);
        (is_ours && (at + 1..=end).contains(&found.progress.through())).then(|| {
            found.state.drain(..self.limits.len());
            self.pace = Pace::after(RARITY * found.state.len() as u64);
            found
        })
    }

    /// A record of so many bytes was read. Whether the next one is due.
    pub fn passes(&mut self, bytes: usize) -> bool {
        self.pace.record(bytes);
        self.pace.is_due() && self.writing.as_ref().is_none_or(rt::Task::is_finished)
    }

    /// Begins to write one in the place of the last. After a crash meanwhile there is none.
    pub fn save(&mut self, at: u64, image: Box<Image>) {
        self.pace = Pace::after(RARITY * image.bytes());
        let (folder, log, mut progress) = (self.folder.clone(), self.log, Progress::default());
        progress.applied(at);
        let mut state = self.limits.clone();
        let encode = move || {
            state.extend(value_record(Image::VERSION, &image).ok()?);
            Some(Snapshot { log, progress, state }.to_vec())
        };
        self.writing = Some(rt::spawn(async move {
            if let (Ok(Some(bytes)), Some(runtime)) = (rt::blocking(encode).await, rt::current())
                && let Err(why) = files::write(&*runtime, &folder, 0, bytes).await
            {
                tracing::warn!(%why, "the next opening of a name of events may read all of its log");
            }
        }));
    }
}
