//! Snapshots that are ahead of the records of their copy, and what a recovery makes of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use async_channel::Sender;
use net_proto::bus::mesh::Image;
use net_proto::replica::{Form, FoundSnapshots, Note, Saved};
use net_shell::log::LogError;
use net_shell::runtime::Runtime;
use net_shell::storage::state::StateError;

use super::{AGAIN, Keeper, Listed, Store, TRIES, encode};
use crate::{fold, rt};

/// Why a copy is not recovered that has only heard of its log.
const EMPTY: &str = "this copy has never had a record: recover the log on a node that has some. Only to begin an empty log, remove the folders of all copies";

/// What to do about a snapshot that is in the way of a recovery.
const WAY_OUT: &str = "Recover a copy that has more. Or stop the program, move one file out of the log's folder `snapshots`, and recover again without opening the log first";

/// Sets aside what folds have computed of records behind those of the copy in this folder, whose files have the number `log`. That has
/// lost them, and may get others at their positions: it may be the only voter, or be recovered, now or while it is open. If the disk does not
/// let it, only a recovery fails; as it does if it would [cost a fold its records](check_recovery). `Ok`: what the copy has of snapshots.
///
/// The files of the folds that it has `promised` to keep records for may be lost as well.
pub(crate) async fn set_aside(
    runtime: Arc<dyn Runtime>,
    folder: PathBuf,
    log: u64,
    records: Range<u64>,
    promised: BTreeMap<String, Note>,
    is_recovery: bool,
) -> Result<FoundSnapshots, LogError> {
    let (store, gone, end) = (Store::new(runtime.clone(), &folder, log), records.start - 1, records.end - 1);
    let all = async {
        let Listed { found: files, notes, .. } = store.list(promised).await?;
        let (mut folds, mut found) = (Vec::new(), FoundSnapshots { bytes: 0, through: u64::MAX });
        for (name, note) in notes.iter().filter(|(name, _)| files.iter().all(|saved| saved.name != **name)) {
            fold::set_aside(&*runtime, &folder, name, log, end).await?;
            if !note.is_forgotten() {
                found.through = 0;
            }
        }
        for files in files.chunk_by(|one, other| one.name == other.name).rev() {
            let [.., newest] = files else { continue };
            let reach = fold::set_aside(&*runtime, &folder, &newest.name, log, end).await?;
            found.bytes += store.len(&store.file(newest)).await.unwrap_or(0);
            found.through = found.through.min(files.iter().map(Saved::covers).max().unwrap_or(0));
            folds.push((files.to_vec(), reach));
        }
        Ok::<_, StateError>((folds, found))
    };
    let all = all.await;
    let folder = folder.display().to_string();
    let why = match all {
        Ok((folds, found)) if is_recovery => {
            let checked = async {
                let mut left = Vec::new();
                for (files, reach) in folds {
                    left.extend(Left::among(&store, &files, reach >= gone).await?);
                }
                check_recovery(&store, &left, gone, end).await
            };
            return Box::pin(checked).await.map(|()| found).map_err(|why| LogError::Open { folder, why });
        }
        Ok((_, found)) => return Ok(found),
        Err(why) => why,
    };
    let why =
        format!("the snapshots of its folds may be ahead of its records, and cannot be set aside: {why}");
    if is_recovery {
        return Err(LogError::Open { folder, why });
    }
    tracing::warn!(%folder, %why, "open this copy again before it is recovered");
    Ok(FoundSnapshots::default())
}

/// What a copy has of a fold.
struct Left {
    /// What is whole, and the file that says so, or that is damaged.
    saved: Saved,
    file: String,
    /// The state is on this node, with all records that are gone.
    is_computed: bool,
}

impl Left {
    /// By these files of one fold, the newest last.
    async fn among(store: &Store, files: &[Saved], is_computed: bool) -> Result<Option<Self>, String> {
        let Some(newest) = files.last() else { return Ok(None) };
        for saved in files.iter().rev().filter(|it| *it == newest || it.covers() > 0) {
            if is_whole(store, saved).await? {
                return Ok(Some(Self { saved: saved.clone(), file: store.file(saved), is_computed }));
            }
        }
        Ok(Some(Self { saved: Saved::empty(&newest.name), file: store.file(newest), is_computed }))
    }
}

async fn is_whole(store: &Store, saved: &Saved) -> Result<bool, String> {
    Ok(saved.covers() == 0 || store.load(saved).await.map_err(|why| unread(store, saved, &why))?.is_some())
}

fn unread(store: &Store, saved: &Saved, why: &StateError) -> String {
    format!(
        "a snapshot cannot be read: {why}. Try again first. {WAY_OUT}: `{}` to do without it",
        store.file(saved)
    )
}

/// A copy that is recovered goes on behind a snapshot that is ahead of its `end`, and gives up all its records for that. `Err`: one of
/// these `folds` still needs some, or needs those up to `gone`, or there is nothing to go on from; and what to do.
async fn check_recovery(store: &Store, folds: &[Left], gone: u64, end: u64) -> Result<(), String> {
    let needing = |position| folds.iter().filter(move |it| it.saved.needs(position));
    if let Some(Left { saved, file, .. }) = needing(gone).find(|it| !it.is_computed) {
        return Err(format!(
            "this copy has neither the records through {gone} nor a whole snapshot of `{}` with them. \
             {WAY_OUT}: `{file}` to do without what those records have put into that state",
            saved.name
        ));
    }
    let ahead = folds.iter().filter(|it| it.saved.covers() > end).max_by_key(|it| it.saved.covers());
    let Some(Left { saved: ahead, file: newer, .. }) = ahead else {
        return if end > 0 { Ok(()) } else { Err(EMPTY.into()) };
    };
    check_first_snapshots(store, folds, end).await?;
    let Some(Left { saved: behind, file: older, .. }) = needing(end).next() else {
        tracing::warn!(
            fold = %ahead.name, through = ahead.through, end,
            "a snapshot is ahead of this copy's records: the recovery gives them all up, and goes on behind it"
        );
        return Ok(());
    };
    Err(format!(
        "the snapshot of `{}` goes through {}, and this copy only through {end}: to go on behind it would remove all records, which `{}` needs from {} on. \
         {WAY_OUT}: `{newer}` to do without that snapshot, which costs its fold the trimmed records unless an earlier one is in that folder or it was computed here; \
         or `{older}` to do without the records and the fold that needs them, which you then have to forget",
        ahead.name,
        ahead.through,
        behind.name,
        behind.covers() + 1
    ))
}

/// A copy that catches up knows of some folds only by what has arrived of their snapshots. `Err`: one of those is not whole yet; or the copy
/// has no records for a fold without one, as they `end` at 0.
async fn check_first_snapshots(store: &Store, folds: &[Left], end: u64) -> Result<(), String> {
    let mut parts = store.parts().await.map_err(|why| format!("its snapshots cannot be listed: {why}"))?;
    parts.retain(|name| folds.iter().all(|it| it.saved.name != *name));
    let noted =
        folds.iter().filter(|it| end == 0 && it.saved.needs(1)).map(|it| (&it.saved.name, it.file.clone()));
    let Some((name, file)) = noted.chain(parts.iter().map(|it| (it, store.part(it, true)))).next() else {
        return Ok(());
    };
    Err(format!(
        "this copy was catching up, and has no whole snapshot of `{name}`. {WAY_OUT}: `{file}` to do without that state"
    ))
}

impl Keeper {
    fn all_held(&self) -> Vec<Saved> {
        self.held.values().map(|(saved, _)| saved.clone()).collect()
    }

    /// Whether a snapshot, or the file of a fold without one, fits the records of this copy, and what has replaced it is ahead of them.
    pub(super) fn is_spare(&self, old: &Saved) -> bool {
        let (gone, end) = (self.group.gone(), self.group.end());
        end > 0
            && (gone..=end).contains(&old.covers())
            && self.held(&old.name).is_some_and(|new| new.covers() > end)
    }

    /// A copy that catches up gets its snapshots one by one. Until it has all, only the earlier ones let it be recovered with all states.
    /// But they must not take the room that it needs to get there.
    pub(super) fn give_up_spares(&mut self) {
        let (end, has_room) = (self.group.end(), !self.is_refused && !self.group.status().is_full);
        let awaits_first = self.fetching.keys().any(|name| !self.held.contains_key(name));
        let may_stay = has_room && (awaits_first || self.held.values().any(|(held, _)| held.needs(end)));
        let stays = |old: &Saved| may_stay && self.is_spare(old) || self.is_all_that_is_left(old);
        let (spares, useless): (_, BTreeSet<_>) = self.spares.iter().cloned().partition(stays);
        self.spares = spares;
        self.replaced.extend(useless);
    }

    /// Whether the snapshot that had replaced this spare has turned out to be damaged.
    pub(super) fn is_all_that_is_left(&self, spare: &Saved) -> bool {
        spare.covers() > 0 && self.held(&spare.name).is_some_and(|held| held.form == Form::Empty)
    }

    /// Spares take the places of damaged snapshots, and those that are of no use go. `Err`: one that is needed cannot be read now.
    pub(super) async fn settle_spares(&mut self) -> Result<(), String> {
        let (before, mut outcome) = (self.spares.clone(), Ok(()));
        for spare in before.iter().rev() {
            if !self.is_all_that_is_left(spare) {
                continue;
            }
            match self.store.load(spare).await {
                Ok(Some((_, list))) => {
                    let form = Form::Blob { version: spare.rank(), id: list.id() };
                    self.hold(Saved { form, ..spare.clone() }, Some(list));
                    self.replaced.insert(Saved::empty(&spare.name));
                }
                Ok(None) => _ = self.replaced.insert(spare.clone()),
                Err(why) => {
                    outcome = Err(unread(&self.store, spare, &why));
                    continue;
                }
            }
            self.spares.remove(spare);
        }
        self.give_up_spares();
        if self.spares != before {
            self.say();
            self.remove_replaced().await;
        }
        outcome
    }

    /// Reads all snapshots.
    async fn all_left(&mut self) -> Result<Vec<Left>, String> {
        for saved in self.all_held() {
            if !is_whole(&self.store, &saved).await? {
                self.lose(saved).await;
                self.say();
            }
        }
        self.settle_spares().await?;
        let mut all = Vec::new();
        for saved in self.all_held() {
            let (name, gone) = (&saved.name, self.group.lacking());
            // A recovery closes the names of events, which have no snapshots of their own.
            let stays_open = self.shelf.is_open(name) && !Image::is_fold(name);
            let waits = self.shelf.programs().is_short(name) || self.loads.iter().any(|it| it.name == *name);
            // It may be waiting for the records of lost files, too.
            let may_wait = self.group.gone() < gone && !net_proto::planted!(WaitingIsWhole);
            let mut is_computed = stays_open && !waits && !may_wait;
            if !is_computed && saved.needs(gone) {
                let (folder, log) = &self.files;
                // What was ahead has been set aside when the copy was opened.
                let reach = fold::set_aside(&*self.mesh.rt(), folder, name, *log, u64::MAX).await;
                is_computed = reach.is_ok_and(|reach| reach >= gone);
            }
            all.push(Left { file: self.store.file(&saved), saved, is_computed });
        }
        Ok(all)
    }

    /// The snapshots in the folder that are not held: the disk has refused them, or could not read them. The next start would take them.
    async fn strays(&mut self) -> Result<Vec<Saved>, String> {
        self.remove_replaced().await;
        let unlisted = |why| format!("its snapshots cannot be listed now ({why}): try again");
        let mut found = self.store.list(self.notes.clone()).await.map_err(unlisted)?.found;
        found
            .retain(|it| self.held(&it.name).is_none_or(|held| self.store.file(held) != self.store.file(it)));
        Ok(found)
    }

    /// Only this task gives snapshots their names, so the copy has been told of all. Fetches end with their offers.
    pub(super) async fn recover(&mut self, log: u64, caller: &Sender<String>) -> Result<(), String> {
        let (left, strays) = (self.all_left().await?, self.strays().await?);
        if caller.is_closed() {
            return Ok(());
        }
        let (end, before) = (self.group.end(), self.group.status().log);
        check_recovery(&self.store, &left, self.group.lacking(), end).await?;
        // The new log would have other records at its positions.
        if let Some(file) = strays.iter().find(|it| it.covers() > end).map(|it| self.store.file(it)) {
            return Err(format!(
                "the snapshot `{file}` is ahead of the records, and the disk has failed at it: open the log again there, or remove that file"
            ));
        }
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
        let first = end.max(1) + u64::from(net_proto::planted!(LevelLeft));
        for saved in all.iter().filter(|it| (first..base).contains(&it.covers())) {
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
        let saved = Saved { through, form, ..saved.clone() };
        self.store.write(&saved, bytes).await?;
        self.replace(saved, Some(list)).await;
        Ok(())
    }
}
