//! When a fold begins to be needed, and when it ends. Notes of both travel by themselves, so that a log can forget a fold while it
//! has no room for a record; an old one can arrive at any time, and loses against all that is further on.

use std::collections::{BTreeMap, BTreeSet};

use async_channel::Sender;
use net_proto::planted;
use net_proto::replica::{Form, MAX_FOLDS, Saved};
use net_shell::storage::state::StateError;

use super::{AGAIN, Keeper};
use crate::log::shelf::Known;
use crate::rt;

/// How far folds are known to have come, where their entries do not say that: the snapshot is lost, or has not arrived.
#[derive(Default)]
pub(super) struct Furthest {
    by_fold: BTreeMap<String, u64>,
    /// What files say of it.
    written: BTreeSet<(String, u64)>,
}

impl Furthest {
    pub fn found(&mut self, written: Vec<(String, u64)>) {
        written.iter().for_each(|(name, position)| self.raise(name, *position));
        self.written.extend(written);
    }

    pub fn raise(&mut self, name: &str, position: u64) {
        let furthest = self.by_fold.entry(name.into()).or_default();
        *furthest = position.max(*furthest);
    }

    /// The log was recovered, and gets other records behind this position.
    pub fn end_at(&mut self, last: u64) {
        self.by_fold.values_mut().for_each(|position| *position = last.min(*position));
    }

    fn of(&self, name: &str) -> u64 {
        self.by_fold.get(name).copied().unwrap_or(0)
    }
}

impl Keeper {
    /// See [`Ask::Need`](super::Ask::Need).
    pub(super) fn need(&mut self, name: String, too_many: &Sender<()>) {
        if self.held.len() >= MAX_FOLDS && !self.held.keys().take(MAX_FOLDS).any(|held| *held == name) {
            tracing::warn!(fold = %name, "a replicated log has too many folds to keep records for this one");
            _ = too_many.try_send(());
            return;
        }
        let forgotten = self.held(&name).filter(|held| held.form == Form::Forgotten);
        let through = forgotten.map_or(0, |forgotten| forgotten.through + 1);
        if through > self.group.status().committed {
            // No snapshot could replace that note before the log has come so far.
            let group = self.group.clone();
            drop(rt::spawn(rt::timeout(AGAIN, async move { group.barrier().await })));
        }
        // It asks again and again while the disk is full, which may also have held up a note that it is forgotten.
        self.own.retain(|own| own.name != name);
        self.own.push(Saved { name, through, form: Form::Needed });
    }

    /// See [`Ask::Forget`](super::Ask::Forget).
    pub(super) async fn forget(&mut self, name: String, last: u64) {
        if self.group.is_open_elsewhere(&name) && !planted!(ForgottenInUse) {
            return tracing::warn!(fold = %name, "a fold is not forgotten, as another member has it open: close it there first");
        }
        // The note would take a place for good, and keep a name of events from ever beginning behind removed records.
        // But an opening that was given up here may still offer a snapshot.
        let was_opened = self.shelf.programs().version(&name).is_some();
        if !was_opened && self.knows(&name).await != Known::Yes {
            return tracing::debug!(fold = %name, "a fold that is to be forgotten is not known");
        }
        let through = self.held(&name).map_or(0, |held| held.through).max(self.furthest.of(&name)).max(last);
        self.own.push(Saved { name, through, form: Form::Forgotten });
    }

    /// See [`Known`].
    pub(super) async fn knows(&self, name: &str) -> Known {
        let Ok((offers, _)) = self.group.offers_now().await else { return Known::Yes };
        let mut names = self.held.keys().chain(self.own.iter().chain(offers.keys()).map(|it| &it.name));
        match names.any(|it| it == name) {
            true => Known::Yes,
            false if self.held.len() < MAX_FOLDS => Known::No,
            false => Known::NoPlace,
        }
    }

    /// Whether a fold is open here, and does not wait for a majority to know of it.
    pub(super) fn is_in_use(&self, name: &String) -> bool {
        self.shelf.is_open(name) && self.group.status().folds.contains(name) && !planted!(ForgottenInUse)
    }

    /// What this copy takes for the note of another one. If that says that a fold is forgotten which has come further since, it is the
    /// note that opens it again: the snapshot that would have replaced it is not here.
    pub(super) fn in_place_of(&self, note: &Saved) -> Saved {
        let is_outdated = note.form == Form::Forgotten && note.through < self.furthest.of(&note.name);
        if !is_outdated || planted!(OldNoteWins) {
            return note.clone();
        }
        Saved { name: note.name.clone(), through: note.through + 1, form: Form::Needed }
    }

    /// Makes the files say what [`Furthest`] does.
    pub(super) async fn write_furthest(&mut self) -> Result<(), StateError> {
        let Self { furthest: Furthest { by_fold, written }, held, store, .. } = self;
        by_fold.retain(|name, position| held.get(name).map_or(0, |(held, _)| held.through) < *position);
        let due = BTreeSet::from_iter(by_fold.clone());
        for (name, position) in &due - written {
            store.make_empty(&store.furthest(&name, position)).await?;
            written.insert((name, position));
        }
        for old in &*written - &due {
            if store.is_removed(store.furthest(&old.0, old.1)).await {
                written.remove(&old);
            }
        }
        Ok(())
    }
}
