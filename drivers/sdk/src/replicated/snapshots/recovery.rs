//! Snapshots that are ahead of the records of their copy, and what a recovery makes of them.

use std::path::PathBuf;
use std::sync::Arc;

use net_proto::replica::{Form, Saved};
use net_shell::log::LogError;
use net_shell::runtime::Runtime;
use net_shell::storage::state::StateError;

use super::{AGAIN, Keeper, Store, TRIES, encode};
use crate::{fold, rt};

/// Why a copy is not recovered that has only heard of its log.
const EMPTY: &str = "this copy has never had a record: recover the log on a node that has some. Only to begin an empty log, remove the folders of all copies";

/// Sets aside what folds have computed of records behind the `end` of the copy in this folder, whose files have the number `log`. That has
/// lost them, and may get others at their positions: it may be the only voter, or be recovered, now or while it is open. If the disk does not
/// let it, only a recovery fails; as it does if it would [cost a fold its records](check_recovery). `Ok`: the bytes of the copy's snapshots.
///
/// The files of the folds that it has `promised` to keep records for may be lost as well.
pub(crate) async fn set_aside(
    runtime: Arc<dyn Runtime>,
    folder: PathBuf,
    log: u64,
    end: u64,
    promised: Vec<String>,
    is_recovery: bool,
) -> Result<u64, LogError> {
    let store = Store::new(runtime.clone(), &folder, log);
    let all = async {
        let (mut folds, _) = store.list().await?;
        // The newest of each counts.
        folds.reverse();
        folds.dedup_by(|one, other| one.name == other.name);
        for name in promised.iter().filter(|name| folds.iter().all(|saved| saved.name != **name)) {
            fold::set_aside(&*runtime, &folder, name, log, end).await?;
        }
        let mut bytes = 0;
        for saved in &folds {
            fold::set_aside(&*runtime, &folder, &saved.name, log, end).await?;
            bytes += store.len(&store.file(saved)).await.unwrap_or(0);
        }
        Ok::<_, StateError>((folds, bytes))
    };
    let all = all.await;
    let folder = folder.display().to_string();
    let why = match all {
        Ok((folds, bytes)) if is_recovery => {
            return check_recovery(&store, &folds, end)
                .map(|()| bytes)
                .map_err(|why| LogError::Open { folder, why });
        }
        Ok((_, bytes)) => return Ok(bytes),
        Err(why) => why,
    };
    let why =
        format!("the snapshots of its folds may be ahead of its records, and cannot be set aside: {why}");
    if is_recovery {
        return Err(LogError::Open { folder, why });
    }
    tracing::warn!(%folder, %why, "open this copy again before it is recovered");
    Ok(0)
}

/// A copy that is recovered goes on behind a snapshot that is ahead of its `end`, and gives up all its records for that. `Err`: another of
/// these `folds` still needs some, or there is nothing to go on from; and what to do.
fn check_recovery(store: &Store, folds: &[Saved], end: u64) -> Result<(), String> {
    let Some(ahead) = folds.iter().filter(|it| it.covers() > end).max_by_key(|it| it.covers()) else {
        return if end > 0 { Ok(()) } else { Err(EMPTY.into()) };
    };
    let Some(behind) = folds.iter().find(|it| it.form != Form::Forgotten && it.covers() < end) else {
        tracing::warn!(
            fold = %ahead.name, through = ahead.through, end,
            "a snapshot is ahead of this copy's records: the recovery gives them all up, and goes on behind it"
        );
        return Ok(());
    };
    let (newer, older) = (store.file(ahead), store.file(behind));
    Err(format!(
        "the snapshot of `{}` goes through {}, and this copy only through {end}: to go on behind it would remove all records, which `{}` needs from {} on. \
         Recover a copy that has more. Or stop the program, move one file out of the log's folder `snapshots`, and recover again without opening the log first: \
         `{newer}` to do without that snapshot, and without its fold if that needs trimmed records and was not computed here; or `{older}` to do without the records and the fold that needs them, which you then have to forget",
        ahead.name,
        ahead.through,
        behind.name,
        behind.covers() + 1
    ))
}

impl Keeper {
    fn all_held(&self) -> Vec<Saved> {
        self.held.values().map(|(saved, _)| saved.clone()).collect()
    }

    /// Only this task gives snapshots their names, so the copy has been told of all. Fetches end with their offers.
    pub(super) async fn recover(&mut self, log: u64) -> Result<(), String> {
        let (end, before) = (self.group.end(), self.group.status().log);
        check_recovery(&self.store, &self.all_held(), end)?;
        self.group.recover(log);
        self.offers = self.group.offers_now().await.unwrap_or_default().0;
        if self.group.status().log != before {
            self.align(end).await;
        }
        Ok(())
    }

    /// The copy's records went to `end`, and it was recovered behind its furthest snapshot. To other folds that have all those records, the
    /// positions up to there are empty: else they would lack them for good.
    pub(super) async fn align(&mut self, end: u64) {
        let all = self.all_held();
        let base = all.iter().map(Saved::covers).max().unwrap_or(0);
        for saved in all.iter().filter(|it| (end.max(1)..base).contains(&it.covers())) {
            // Not before the recovery is durable: in the old log those positions have records.
            if self.group.until(|status| status.is_current).await.is_err() {
                return;
            }
            let (fold, through) = (&saved.name, saved.through);
            tracing::warn!(%fold, through, base, "a recovered state lacks the last records that another one has");
            for _ in 0..TRIES {
                let Err(why) = self.extend(saved, base).await else { break };
                tracing::warn!(%fold, %why, "its snapshot cannot be written anew, and it does not open without that");
                rt::sleep(AGAIN).await;
            }
        }
    }

    /// Holds the same state at a later position.
    async fn extend(&mut self, saved: &Saved, through: u64) -> Result<(), StateError> {
        let Some((mut snapshot, _)) = self.store.load(saved).await? else { return Ok(()) };
        snapshot.progress.applied(through);
        let Some((bytes, list)) = encode(snapshot).await else { return Ok(()) };
        let form = Form::Blob { version: saved.rank(), id: list.id() };
        let saved = Saved { name: saved.name.clone(), through, form };
        self.store.write(&saved, bytes).await?;
        self.replace(saved, Some(list)).await;
        Ok(())
    }
}
