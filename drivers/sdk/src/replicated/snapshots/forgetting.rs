//! The [notes](Note) by which a copy knows whether a fold is still needed. Only one that says *forgotten* costs it a snapshot.

use net_proto::replica::{MAX_FOLDS, Note, Saved};
use net_shell::storage::state::StateError;

use super::Keeper;
use crate::log::shelf::Known;

impl Keeper {
    /// One fold too many has none: the copy would hear of it in the place of another one, and remove what that needs.
    pub(super) fn has_place(&self, name: &str) -> bool {
        self.notes.len() < MAX_FOLDS || self.notes.keys().take(MAX_FOLDS).any(|it| it == name)
    }

    pub(super) fn is_forgotten(&self, name: &str) -> bool {
        self.notes.get(name).is_some_and(|note| note.is_forgotten())
    }

    /// Unless it has a newer one, or no place.
    pub(super) async fn take_note(&mut self, name: &str, note: Note) -> Result<(), StateError> {
        let old = self.notes.get(name).copied();
        if old >= Some(note) || !self.has_place(name) {
            return Ok(());
        }
        if old.is_some_and(|old| old.generation < note.generation) && net_proto::planted!(NoteDropsSnapshot) {
            self.let_go(name);
        }
        // First: a note without that file says that a snapshot is lost.
        let empty = (!note.is_forgotten() && self.held(name).is_none()).then(|| Saved::empty(name));
        if let Some(empty) = &empty {
            self.store.write(empty, Vec::new()).await?;
        }
        self.store.note(name, note, old.unwrap_or_default()).await?;
        self.notes.insert(name.into(), note);
        if note.is_forgotten() {
            self.let_go(name);
        }
        empty.into_iter().for_each(|empty| self.hold(empty, None));
        self.say();
        self.remove_replaced().await;
        Ok(())
    }

    /// For a fold that was forgotten, and is being opened again: its snapshot counts before the opening is over, as that of a new fold does.
    pub(super) async fn bring_back(&mut self, name: &str) -> Result<(), StateError> {
        let forgotten = self.notes.get(name).filter(|note| note.is_forgotten());
        match forgotten.filter(|_| self.shelf.is_open(name) && !net_proto::planted!(ForgottenGivesNone)) {
            Some(note) => self.take_note(name, note.needed()).await,
            None => Ok(()),
        }
    }

    fn let_go(&mut self, name: &str) {
        // The program may have ended with it open.
        if !net_proto::planted!(HoldOutlasts) {
            self.shelf.release(name);
        }
        self.replaced.extend(self.held.remove(name).map(|(saved, _)| saved));
        self.lists.remove(name);
        self.origins.remove(name);
        self.remaking.remove(name);
        self.fetching.remove(name);
        // A part may be from before the copy was opened.
        self.parts.insert(name.into(), Saved::empty(name));
        self.refused(false);
        self.give_up_spares();
    }

    /// Takes those that the copy says it should. `Err`: the disk has refused one.
    pub(super) async fn take_due_notes(&mut self) -> Result<(), StateError> {
        for (name, note) in self.due.clone() {
            if self.fetching.contains_key(&name) && net_proto::planted!(FetchHidesNote) {
                continue;
            }
            let is_news = self.notes.get(&name) < Some(&note);
            let was_forgotten = self.group.standing(&name).newest().is_some_and(Note::is_forgotten);
            self.take_note(&name, note).await?;
            if is_news && was_forgotten && note == note.needed() {
                tracing::warn!(fold = %name, "another member has forgotten a fold that is open here, so it comes back");
            }
        }
        Ok(())
    }

    /// See [`Known`].
    pub(super) async fn knows(&self, name: &str) -> Known {
        let Ok((offers, _)) = self.group.offers_now().await else { return Known::Yes };
        let is_offered = offers.keys().any(|it| it.name == name) || self.group.is_due(name);
        match self.notes.contains_key(name) || is_offered {
            true => Known::Yes,
            false if self.has_place(name) => Known::No,
            false => Known::NoPlace,
        }
    }
}
