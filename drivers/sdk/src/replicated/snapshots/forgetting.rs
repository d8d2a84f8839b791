//! When a fold begins to be needed, and when it ends. Notes of both travel by themselves, so that a log can forget a fold while it
//! has no room for a record. An old one can arrive at any time, and loses against all that is further on. So the note that opens a fold
//! again stays beside its snapshots: those can be lost.

use async_channel::Sender;
use net_proto::planted;
use net_proto::replica::{Form, MAX_FOLDS, Saved};
use net_shell::storage::state::StateError;

use super::{AGAIN, Keeper};
use crate::log::shelf::Known;
use crate::rt;

/// The note that takes the place of this one, if that says that its fold is forgotten.
pub(super) fn reopening(held: &Saved) -> Option<Saved> {
    (held.form == Form::Forgotten).then(|| Saved::needed(&held.name, held.through + 1))
}

impl Keeper {
    /// What it holds of a fold when it has lost the snapshot.
    pub(super) fn lost(&self, name: &str) -> Saved {
        Saved::needed(name, self.since.get(name).filter(|_| !planted!(OldNoteWins)).copied().unwrap_or(0))
    }

    /// Whether this is that note, and its file is kept beside a snapshot.
    pub(super) fn stays_beside(&self, note: &Saved) -> bool {
        note.through > 0
            && *note == self.lost(&note.name)
            && self.held(&note.name).is_some_and(|held| held.covers() > 0)
    }

    /// As others are told of it.
    pub(super) fn with_note(&self, held: Saved) -> Saved {
        Saved { since: self.lost(&held.name).through.min(held.covers()), ..held }
    }

    pub(super) fn set_since(&mut self, note: &Saved) {
        let old =
            self.since.insert(note.name.clone(), note.through).filter(|old| ![0, note.through].contains(old));
        self.replaced.extend(old.map(|old| Saved::needed(&note.name, old)));
    }

    /// It takes the place of what is held, or of the note beside that; or is of no use.
    pub(super) async fn take_note(&mut self, note: Saved) -> Result<(), StateError> {
        let has_snapshot = self.held(&note.name).is_some_and(|held| held.covers() > 0);
        if self.is_better(&note) {
            self.store.write(&note, Vec::new()).await?;
            self.replace(note, None).await;
        } else if has_snapshot
            && note.form == Form::Needed
            && self.since.get(&note.name).map_or(0, |it| *it) < note.through
        {
            self.store.write(&note, Vec::new()).await?;
            self.set_since(&note);
            self.say();
            self.remove_replaced().await;
        }
        Ok(())
    }

    /// See [`Ask::Need`](super::Ask::Need).
    pub(super) fn need(&mut self, name: String, too_many: &Sender<()>) {
        if self.held.len() >= MAX_FOLDS && !self.held.keys().take(MAX_FOLDS).any(|held| *held == name) {
            tracing::warn!(fold = %name, "a replicated log has too many folds to keep records for this one");
            _ = too_many.try_send(());
            return;
        }
        let note = self.held(&name).and_then(reopening).unwrap_or_else(|| Saved::needed(&name, 0));
        if note.through > self.group.status().committed {
            // No snapshot could replace that note before the log has come so far.
            let group = self.group.clone();
            drop(rt::spawn(rt::timeout(AGAIN, async move { group.barrier().await })));
        }
        // It asks again and again while the disk is full, which may also have held up a note that it is forgotten.
        self.own.retain(|own| own.name != name);
        self.own.push(note);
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
        let through = self.held(&name).map_or(0, |held| held.through).max(last);
        self.own.push(Saved { name, through, form: Form::Forgotten, since: 0 });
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
}
