//! When a fold begins to be needed, and when it ends. Notes of both travel by themselves, so that a log can forget a fold while it
//! has no room for a record. An old one can arrive at any time: so whatever brings a forgotten fold back begins a new generation.

use async_channel::Sender;
use net_proto::planted;
use net_proto::replica::{Form, MAX_FOLDS, Saved};

use super::Keeper;
use crate::log::shelf::Known;

impl Keeper {
    /// See [`Ask::Need`](super::Ask::Need).
    pub(super) fn need(&mut self, name: String, too_many: &Sender<()>) {
        if self.held.len() >= MAX_FOLDS && !self.held.keys().take(MAX_FOLDS).any(|held| *held == name) {
            tracing::warn!(fold = %name, "a replicated log has too many folds to keep records for this one");
            _ = too_many.try_send(());
            return;
        }
        // It asks again and again while the disk is full, which may also have held up a note that it is forgotten.
        self.own.retain(|own| own.name != name);
        self.own.push(Saved::needed(&name, self.held(&name).map_or(0, Saved::next_generation)));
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
        // Of the newest generation that it has heard of, also if it has not noted that yet.
        let offers = self.group.offers_now().await.unwrap_or_default().0;
        let entries = offers.keys().chain(&self.own).filter(|it| it.name == name).chain(self.held(&name));
        let (generation, through) =
            (entries.map(|it| it.generation).max().unwrap_or(0), self.end_of(&name, last));
        self.own.push(Saved { name, generation, through, form: Form::Forgotten });
    }

    /// This position, or that of the entry of a fold if it goes further.
    pub(super) fn end_of(&self, name: &str, position: u64) -> u64 {
        self.held(name).map_or(0, |held| held.through).max(position)
    }

    /// For a snapshot of this node's fold, which goes so far.
    pub(super) fn generation_of(&self, name: &str, through: u64) -> u32 {
        let entries = self.objections.keys().filter(|it| it.name == name).chain(self.held(name));
        let of = |it: &Saved| if through > it.through { it.next_generation() } else { it.generation };
        entries.map(of).max().unwrap_or(0)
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
