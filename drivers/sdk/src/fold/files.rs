//! Snapshots of a state in files, beside its log. `docs/protocol/fold.md` has their form.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use async_lock::RwLockReadGuardArc;
use net_proto::codec::Wire;
use net_proto::fold::{Progress, Slots, Snapshot};
use net_proto::log::{Inspector, beginning};
use net_proto::storage::{Storage, StoreOp, Stored};
use net_shell::log::value_record;
use net_shell::runtime::Runtime;
use net_shell::storage::state::{Files, StateError};

use super::restored::{self, Label};
use super::{Fold, FoldError, Held, Old, revive};
use crate::log::{Log, LogError};
use crate::rt;

/// Locked by whoever writes.
const LOCK: &str = "lock";

/// The name of a fold's folder begins so.
pub(crate) const FOLDER: &str = "fold-";

/// Where the snapshots of a fold are, inside the folder of its log.
pub(crate) fn beside(log: &Path, name: &str) -> PathBuf {
    log.join(format!("{FOLDER}{name}"))
}

fn wrong(folder: &Path, why: impl Display) -> FoldError {
    FoldError::Snapshot { folder: folder.display().to_string(), why: why.to_string() }
}

fn open(file: &str, exclusive: bool) -> StoreOp {
    StoreOp::Open { file: file.into(), exclusive }
}

/// The state as a snapshot for the log with this number. It can take long, so it is made where that holds nobody up.
pub(super) async fn encode<F: Fold>(
    held: RwLockReadGuardArc<Held<F>>,
    log: u64,
) -> Result<Snapshot, FoldError> {
    let encoded = rt::blocking(move || {
        let state = value_record(F::VERSION, &held.state)?;
        Ok::<_, LogError>(Snapshot { log, progress: held.progress.clone(), state })
    });
    Ok(encoded.await.map_err(|rt::Gone| unfit("its code panicked"))??)
}

/// The bytes of a snapshot whose state can be read again. Postcard writes some types that it cannot read, and the log removes
/// what a snapshot has.
pub(super) async fn checked<F: Fold>(snapshot: Snapshot) -> Result<Vec<u8>, FoldError> {
    let bytes = rt::blocking(move || Old(&snapshot.state).read::<F>().is_some().then(|| snapshot.to_vec()));
    let why = "the state could not be read again; use no `flatten`, `untagged`, `tag`, `skip_serializing_if` or `serde_json::Value` in it";
    Ok(bytes.await.ok().flatten().ok_or_else(|| unfit(why))?)
}

fn unfit(why: &str) -> LogError {
    LogError::Value { position: 0, why: why.into() }
}

/// Free bytes of the disk with this folder. One that does not tell is simply tried.
pub(super) async fn room(runtime: &dyn Runtime, folder: &Path) -> u64 {
    let Ok(mut storage) = runtime.storage(folder) else { return u64::MAX };
    match Files::new(&mut *storage).run(".", StoreOp::Space).await {
        Ok(Stored::Space { free }) => free,
        _ => u64::MAX,
    }
}

/// Writes a snapshot to one of the two files. `Ok`: it is durable.
pub(crate) async fn write(
    runtime: &dyn Runtime,
    folder: &Path,
    slot: usize,
    snapshot: Vec<u8>,
) -> Result<(), FoldError> {
    let mut storage = runtime.storage(folder).map_err(|why| wrong(folder, why))?;
    write_to(&mut *storage, slot, snapshot).await.map_err(|why| wrong(folder, why))
}

/// Removes one of the two files. Should it stay, it only takes room.
pub(super) async fn remove(runtime: &dyn Runtime, folder: &Path, slot: usize) {
    let Ok(mut storage) = runtime.storage(folder) else { return };
    let file = slot.to_string();
    _ = Files::new(&mut *storage).run(&file, StoreOp::Remove { file: file.clone() }).await;
}

async fn write_to(storage: &mut dyn Storage, slot: usize, snapshot: Vec<u8>) -> Result<(), StateError> {
    let (mut files, file) = (Files::new(storage), slot.to_string());
    files.run(LOCK, open(LOCK, true)).await?;
    for op in [
        open(&file, false),
        StoreOp::Truncate { file: file.clone(), len: 0 },
        StoreOp::Write { file: file.clone(), offset: 0, data: snapshot },
        StoreOp::Sync { file: file.clone() },
    ] {
        if let Err(why) = files.run(&file, op).await {
            // The next program would find it whole in the system's memory, though no disk has it.
            _ = files.run(&file, StoreOp::Remove { file: file.clone() }).await;
            return Err(why);
        }
    }
    Ok(())
}

/// What the two files have; nothing if there is no such file.
pub(crate) async fn read(storage: &mut dyn Storage) -> Result<[Vec<u8>; 2], StateError> {
    let mut files = Files::new(storage);
    // From now on the folder shows that the log has this fold.
    files.run(LOCK, open(LOCK, false)).await?;
    let names = files.run(LOCK, StoreOp::List).await?;
    let mut found = [Vec::new(), Vec::new()];
    for (slot, bytes) in found.iter_mut().enumerate() {
        let file = slot.to_string();
        if !matches!(&names, Stored::Names(names) if names.contains(&file)) {
            continue;
        }
        let Stored::Opened { len } = files.run(&file, open(&file, false)).await? else { continue };
        // Whoever wrote it may have been killed before it was durable, and the other file is written next.
        files.run(&file, StoreOp::Sync { file: file.clone() }).await?;
        let op = StoreOp::Read { file: file.clone(), offset: 0, len };
        if let Stored::Data(data) = files.run(&file, op).await? {
            *bytes = data;
        }
    }
    Ok(found)
}

/// Renames the snapshots of a fold that go beyond the `end` of the log in this folder, which has the number `log`: they may be all that is
/// left of those records. `Ok`: that is durable; how far the others say that they go.
pub(crate) async fn set_aside(
    runtime: &dyn Runtime,
    folder: &Path,
    name: &str,
    log: u64,
    end: u64,
) -> Result<u64, StateError> {
    let folder = beside(folder, name);
    let place = folder.display().to_string();
    let mut storage =
        runtime.storage(&folder).map_err(|why| StateError::Open(place.clone(), why.to_string()))?;
    let mut files = Files::new(&mut *storage);
    let Stored::Names(names) = files.run(&place, StoreOp::List).await? else { return Ok(0) };
    let mut reach = 0;
    for file in names {
        if file != "0" && file != "1" {
            continue;
        }
        files.run(&place, open(&file, false)).await?;
        let op = StoreOp::Read { file: file.clone(), offset: 0, len: Snapshot::HEAD };
        let Stored::Data(head) = files.run(&place, op).await? else { continue };
        let through = Snapshot::through_in(&head, log).unwrap_or(0);
        if through <= end {
            reach = reach.max(through);
        } else {
            let to = format!("ahead-{through}");
            tracing::warn!(folder = %place, file = %to, end, "a snapshot has records that this copy has lost, and is set aside");
            files.run(&place, StoreOp::Rename { from: file, to }).await?;
        }
    }
    Ok(reach)
}

/// Whether a folder has a log that never had a fold of this name. Changes no file.
pub(crate) async fn is_foreign(runtime: &dyn Runtime, folder: &Path, name: &str) -> Result<bool, LogError> {
    let mut inspector = Inspector::new(None, false);
    // Who opens the log hears what is wrong with its files.
    _ = inspector.handle(Ok(list(runtime, folder).await?));
    let has_log = inspector.files().next().is_some();
    // To list its folder would make that, perhaps as another user than the one who is to write there.
    let is_missing = runtime.folders(folder).is_ok_and(|all| !all.contains(&format!("{FOLDER}{name}")));
    Ok(has_log && (is_missing || list(runtime, &beside(folder, name)).await? == Stored::Names(Vec::new())))
}

async fn list(runtime: &dyn Runtime, folder: &Path) -> Result<Stored, LogError> {
    let closed = |why: String| LogError::Open { folder: folder.display().to_string(), why };
    let mut storage = runtime.storage(folder).map_err(|why| closed(why.to_string()))?;
    Files::new(&mut *storage).run(".", StoreOp::List).await.map_err(|why| closed(why.to_string()))
}

/// Which of the two files count, and the newest state that can be used.
type Loaded<F> = (Slots, Option<(F, Progress)>);

/// Reads the snapshots of a fold, and says how many bytes the larger one has, and which there are.
pub(super) async fn load<F: Fold>(
    runtime: &dyn Runtime,
    folder: &Path,
    log: &Log,
) -> Result<(Loaded<F>, usize, Vec<Label>), FoldError> {
    let mut storage = runtime.storage(folder).map_err(|why| wrong(folder, why))?;
    let files = read(&mut *storage).await.map_err(|why| wrong(folder, why))?;
    drop(storage);
    let size = files[0].len().max(files[1].len());
    let (number, mut last) = (log.inner().number(), log.inner().reached());
    let of_log = move |bytes: Vec<u8>| Snapshot::decode_exact(&bytes).ok().filter(|it| it.log == number);
    let mut found = rt::blocking(move || files.map(of_log)).await.map_err(|rt::Gone| LogError::Closed)?;
    // A copy that was opened in a jam may not have all that it has shown yet.
    if let Some(shelf) = log.shelf().filter(|shelf| !shelf.group.has_all_it_showed()) {
        let newest = found.iter().flatten().map(|it| it.progress.through()).max().unwrap_or(0);
        shelf.group.until_shown(newest).await?;
        last = log.inner().reached();
    }
    let labels = found.iter().flatten().map(Label::of).collect();
    if found.iter().flatten().all(|snapshot| snapshot.belongs(number, last)) {
        drop_unhealed(&mut found);
        restored::take_over::<F>(&mut found, log).await?;
        // The log may have grown meanwhile, and that snapshot with it.
        last = log.inner().reached();
        restored::pass_over::<F>(&mut found, log).await?;
    }
    // If the code that reads a state panics, it is computed from the log.
    let loaded = rt::blocking(move || newest(found, number, last)).await;
    let loaded = loaded.unwrap_or_else(|rt::Gone| Ok(Loaded::default())).map_err(|why| wrong(folder, why))?;
    Ok((loaded, size, labels))
}

/// A snapshot from before the state has healed does not count. It may go as far as the other one, and all else chooses by that.
fn drop_unhealed(found: &mut [Option<Snapshot>; 2]) {
    for slot in [0, 1] {
        let (Some(old), Some(new)) = (&found[slot], &found[1 - slot]) else { return };
        let (before, after) = (Label::of(old), Label::of(new));
        let is_later = before.version == after.version && before.through <= after.through;
        if is_later && new.progress.surpasses(&old.progress) && !net_proto::planted!(HealedOnce) {
            found[slot] = None;
        }
    }
}

/// `Err`: why nobody may go on from here.
fn newest<F: Fold>(found: [Option<Snapshot>; 2], log: u64, last: u64) -> Result<Loaded<F>, String> {
    let through = found.each_ref().map(|found| Some(found.as_ref()?.progress.through()));
    // It may be all that is left of confirmed records. And once the log had others at their positions, it would count for those.
    if let Some(slot) = found.iter().position(|found| found.as_ref().is_some_and(|it| !it.belongs(log, last)))
    {
        return Err(format!(
            "the file `{slot}` goes up to record {}, but the log ends at {last}: its end is damaged, or an older copy was put back. \
             Restore the log's folder as a whole, or move that file away to go on without those records",
            through[slot].unwrap_or_default()
        ));
    }
    let (mut counts, mut newest) = ([None, None], None);
    let newest_first = if through[0] > through[1] { [0, 1] } else { [1, 0] };
    for slot in newest_first {
        let Some(snapshot) = &found[slot] else { continue };
        let is_usable = if newest.is_none() {
            newest = revive(snapshot);
            newest.is_some()
        } else {
            // The older one is there for the case that the newer one is damaged later.
            Old(&snapshot.state).version() == F::VERSION
        };
        if is_usable {
            counts[slot] = through[slot];
        }
    }
    Ok((Slots::new(counts), newest))
}

/// Makes a log in a new folder whose first record will be at `next`, with a snapshot of everything before that.
pub(super) async fn found(
    runtime: &dyn Runtime,
    folder: &Path,
    name: &str,
    (number, next): (u64, u64),
    snapshot: Vec<u8>,
) -> Result<(), FoldError> {
    let mut storage = runtime.storage(folder).map_err(|why| wrong(folder, why))?;
    let mut files = Files::new(&mut *storage);
    let names = files.run(LOCK, StoreOp::List).await.map_err(|why| wrong(folder, why))?;
    if !matches!(&names, Stored::Names(names) if names.is_empty()) {
        return Err(FoldError::Exists { folder: folder.display().to_string() });
    }
    // The log first: without the snapshot it has a gap, and nobody takes it for an empty one.
    let log = beginning(number, next);
    for op in [open(LOCK, true), open(&log, false)] {
        files.run(&log, op).await.map_err(|why| wrong(folder, why))?;
    }
    write(runtime, &beside(folder, name), 0, snapshot).await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use net_shell::storage::Disk;

    use super::*;

    /// A disk in memory keeps nobody waiting.
    fn now<T>(work: impl Future<Output = T>) -> T {
        work.now_or_never().expect("the disk is in memory")
    }

    #[test]
    fn a_snapshot_that_was_found_survives_a_loss_of_power() {
        let disk = Disk::new();
        now(write_to(&mut disk.open(), 0, b"older".to_vec())).unwrap();
        // The program was killed before the sync.
        let mut killed = disk.open();
        let mut files = Files::new(&mut killed);
        let write = StoreOp::Write { file: "1".into(), offset: 0, data: b"newer".to_vec() };
        for op in [open("1", false), write] {
            now(files.run("1", op)).unwrap();
        }
        let found = now(read(&mut disk.open())).unwrap();
        assert_eq!(found, [b"older", b"newer"]);
        disk.crash(|| false);
        assert_eq!(now(read(&mut disk.open())).unwrap(), found);
    }

    #[test]
    fn a_snapshot_that_could_not_be_synced_is_not_found() {
        let disk = Disk::new();
        disk.fail_sync(true);
        now(write_to(&mut disk.open(), 0, b"new".to_vec())).unwrap_err();
        disk.fail_sync(false);
        assert!(now(read(&mut disk.open())).unwrap().iter().all(Vec::is_empty));
    }
}
