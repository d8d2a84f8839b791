//! Whether a log keeps records for a fold. The copies agree on that by notes and not by records: forgetting a fold is a way out for a log
//! that can commit none.
//!
//! ```text
//!          a call to forget it           the same call, once a majority holds that
//! Needed ───────────────────────▶ Ending ─────────────────────────────────────────▶ Forgotten
//!   ▲                                │                                                  │
//!   └── in the next generation ──────┴────────── a member opens it, or has it open ─────┘
//! ```
//!
//! Each copy takes the newest note that it hears of. *Ending* costs nothing, and is a promise as in the first phase of Paxos: an opening hears
//! of it from any majority, and so begins a generation against which this forgetting loses, however late it arrives.

#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use super::Saved;
use super::quorum::{is_majority, of_majority};
use crate::identity::EntityId;

/// What a copy knows of the life of a fold. The greater one is the newer one, and the default the first one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Note {
    /// How often it was needed again.
    pub generation: u64,
    /// How far that has come.
    pub stage: Stage,
}

/// Part of a [`Note`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// The copy keeps the records that are not in a snapshot of it.
    #[default]
    Needed,
    /// The same, but somebody has begun to forget it.
    Ending,
    /// The copy keeps nothing for it.
    Forgotten,
}

impl Stage {
    /// By their numbers on the wire, with their words on the disk. Earlier programs wrote `forgotten` behind a position.
    pub(super) const ALL: [(Self, &str); 3] =
        [(Self::Needed, "again"), (Self::Ending, "ending"), (Self::Forgotten, "ended")];
}

impl Note {
    /// Whether nothing is kept for its fold.
    pub fn is_forgotten(self) -> bool {
        self.stage == Stage::Forgotten
    }

    /// The least one from this on which says that its fold is needed.
    #[must_use]
    pub fn needed(self) -> Self {
        let generation = self.generation.saturating_add((self.stage != Stage::Needed).into());
        Self { generation, stage: Stage::Needed }
    }

    /// The greatest one up to this that removes nothing. It tells an opening as much.
    #[must_use]
    pub fn harmless(self) -> Self {
        Self { stage: self.stage.min(Stage::Ending), ..self }
    }

    /// With the name of its fold, as a mark has it.
    pub(super) fn word(self, name: &str) -> String {
        let (_, stage) = Stage::ALL[self.stage as usize];
        if self == Self::default() { name.into() } else { format!("{name}.{:x}.{stage}", self.generation) }
    }

    /// The opposite.
    pub(super) fn in_word(word: &str) -> Option<(&str, Self)> {
        let (name, note) = word.split_once('.').unwrap_or((word, "0.again"));
        let (generation, stage) = note.split_once('.')?;
        let (stage, _) = Stage::ALL.into_iter().find(|(_, it)| *it == stage)?;
        let note = Self { generation: u64::from_str_radix(generation, 16).ok()?, stage };
        (Saved::is_name(name) && note.word(name) == word).then_some((name, note))
    }

    /// Its empty file, which lies beside [that of the fold](Saved::file). The first note needs none.
    pub fn file(self, log: u32, name: &str) -> Option<String> {
        (self != Self::default()).then(|| format!("{log:08x}.{}", self.word(name)))
    }

    /// What has such a [file](Self::file): the number that was given for that, the name of the fold, and the note.
    pub fn in_file(file: &str) -> Option<(u32, &str, Self)> {
        let (log, word) = file.split_once('.')?;
        let (log, (name, note)) = (u32::from_str_radix(log, 16).ok()?, Self::in_word(word)?);
        (note.file(log, name)? == file).then_some((log, name, note))
    }
}

/// What a copy says of a fold.
#[derive(Clone, Copy, Debug)]
pub(super) struct Word {
    pub node: EntityId,
    pub votes: bool,
    /// See [`Roll::alike`](super::saved::Roll::alike).
    pub is_alike: bool,
    pub note: Option<Note>,
    /// It has none, and no place for one more fold.
    pub is_full: bool,
    pub is_open: bool,
}

/// What a copy knows of the notes of all members about one fold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Standing {
    own: Option<Note>,
    /// The newest one that it has heard of, and the newest one which a majority of the voters was seen to have reached.
    newest: Option<Note>,
    agreed: Option<Note>,
    /// A majority of the voters holds the newest one now, and knows of no later voters than this copy; and so does each member that it hears.
    is_promised: bool,
    is_unanimous: bool,
    /// A member that has the fold open; this one, if it does.
    user: Option<EntityId>,
    is_open: bool,
    /// A majority of the voters is heard, and all members are.
    has_word: bool,
    hears_all: bool,
}

/// What a call that forgets a fold does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It has this copy take a note.
    Write(Note),
    /// It waits until the [`Standing`] is another one, or its patience is over.
    Wait,
    /// It fails, as this member has the fold open. `None`: one has opened it since, or has it open and is not heard here.
    Refuse(Option<EntityId>),
    /// A majority of the voters has forgotten the fold, or has never known it.
    Done,
}

impl Standing {
    /// This is what the copy and those that it hears say now. The log has so many `voters`.
    pub(super) fn hear(&mut self, own: Word, others: &[Word], voters: usize) {
        let all = || [&own].into_iter().chain(others);
        let newest = all().map(|it| it.note).fold(self.newest, Option::max);
        // One without a place will never help an opening to its majority.
        let is_ending = newest.is_some_and(|it| it.stage != Stage::Needed);
        let note = |word: &Word| if word.is_full && is_ending { newest } else { word.note };
        self.agreed = self.agreed.max(of_majority(all().filter(|it| it.votes).map(note), voters).flatten());
        self.is_promised = is_majority(all().filter(|it| it.is_alike && note(it) == newest).count(), voters);
        self.is_unanimous = all().all(|it| note(it) == newest);
        self.user = all().find(|it| it.is_open && !planted!(ForgottenInUse)).map(|it| it.node);
        (self.own, self.newest, self.is_open) = (own.note, newest, self.user == Some(own.node));
    }

    /// The newest note that it has heard of.
    pub const fn newest(&self) -> Option<Note> {
        self.newest
    }

    pub(super) const fn agreed(&self) -> Option<Note> {
        self.agreed
    }

    /// The note that the copy should take. One whose program has the fold open removes nothing. It brings the fold back if it
    /// `has` what the state needs; else the others would keep all records for a state that cannot go on.
    pub(super) fn due(&self, has: bool) -> Option<Note> {
        let is_defended = self.is_open && !self.own.is_some_and(Note::is_forgotten);
        let due = match self.newest? {
            newest if !is_defended => newest,
            newest if has => newest.needed(),
            newest => newest.harmless(),
        };
        Some(due).filter(|due| self.own < Some(*due))
    }

    /// The note that an opening of the fold has this copy take; and whether that is over, as a majority of the voters holds it.
    pub fn opening(&self) -> (Note, bool) {
        let note = self.newest.unwrap_or_default().needed();
        let is_agreed = self.agreed.is_some_and(|it| it == note || planted!(OldEntryCounts));
        (note, is_agreed && !self.own.is_some_and(Note::is_forgotten))
    }

    /// While the call `is_patient`, it waits for members that may be closing the fold, or have not answered yet. It tries only the
    /// generation of the note that it has `written`: a member that others hear, and it does not, would begin one after the other.
    pub fn forgetting(&self, written: Option<Note>, is_patient: bool) -> Step {
        let Some(newest) = self.newest.filter(|_| self.has_word) else {
            return if self.has_word { Step::Done } else { Step::Wait };
        };
        match (newest.stage, self.user) {
            (Stage::Forgotten, _) if self.own.is_some_and(|own| own < newest) && !self.is_open => {
                Step::Write(newest)
            }
            (Stage::Forgotten, _) if self.agreed == self.newest || planted!(ForgottenAlone) => Step::Done,
            (Stage::Forgotten, _) => Step::Wait,
            (_, user) if written.is_some_and(|it| it.generation < newest.generation) => Step::Refuse(user),
            (_, Some(_)) if is_patient => Step::Wait,
            (_, user @ Some(_)) => Step::Refuse(user),
            (Stage::Needed, None) if !planted!(EndingSkipped) => {
                Step::Write(Note { stage: Stage::Ending, ..newest })
            }
            (_, None) if self.is_promised && (self.is_unanimous && self.hears_all || !is_patient) => {
                Step::Write(Note { stage: Stage::Forgotten, ..newest })
            }
            (_, None) => Step::Wait,
        }
    }

    /// Whether a call that has waited under one of these has its patience anew under the other one.
    pub fn has_moved_since(&self, before: &Self) -> bool {
        (self.newest, self.agreed, self.has_word) != (before.newest, before.agreed, before.has_word)
    }
}

/// The same for all folds of which a copy holds an entry, or hears one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standings {
    pub(super) folds: BTreeMap<String, Standing>,
    pub(super) has_word: bool,
    pub(super) hears_all: bool,
    /// The notes that it should take.
    pub due: BTreeMap<String, Note>,
    /// A majority of the voters has said what they hold since this [question](super::Replicated::call_roll).
    pub answered: u64,
    /// The same, and those count too that have other voters by now. That shows no more than that this copy was not cut off.
    pub reached: u64,
}

impl Standings {
    /// Of the fold with this name.
    pub fn of(&self, name: &str) -> Standing {
        let Self { has_word, hears_all, .. } = *self;
        Standing { has_word, hears_all, ..self.folds.get(name).copied().unwrap_or_default() }
    }
}
