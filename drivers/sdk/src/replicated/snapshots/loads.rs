//! Folds that wait for a snapshot: they get the one that is held, wait for one that is fetched or made, or hear that there is none.

use std::mem;
use std::ops::Range;

use async_channel::Sender;
use net_proto::fold::Snapshot;
use net_proto::log::Gone;
use net_proto::replica::{LEARNERS, Status};
use net_shell::storage::state::StateError;

use super::{Keeper, News, Rescue};
use crate::log::shelf::{Outdated, Wish};
use crate::rt;

/// See [`Ask::Load`](super::Ask::Load).
pub(super) struct Load {
    pub name: String,
    lacks: Option<(Range<u64>, Gone)>,
    answer: Sender<Snapshot>,
    rescue: Option<Rescue>,
    /// See [`Ask::Newer`](super::Ask::Newer).
    useless: Option<u8>,
    /// Where the one of that version ended which was held at first.
    first: Option<u64>,
}

impl Load {
    pub const fn new(name: String, lacks: Option<(Range<u64>, Gone)>, answer: Sender<Snapshot>) -> Self {
        Self { name, lacks, answer, rescue: None, useless: None, first: None }
    }

    pub fn newer(name: String, lacks: (Range<u64>, Gone), version: u8, answer: Sender<Snapshot>) -> Self {
        Self { useless: Some(version), ..Self::new(name, Some(lacks), answer) }
    }

    /// How far behind the fold is, if it has come after its copy has trimmed: as it is new, or was forgotten meanwhile.
    fn lateness(&self) -> Option<Lateness> {
        let (positions, why) = self.lacks.as_ref()?;
        let counts = positions.start == 1 || !net_proto::planted!(OldStatesPart);
        (*why == Gone::Expired && counts).then(|| lateness(positions))
    }

    /// Whether that member may be waiting for this one, too. Of two late folds the one that is less so goes on, and the other one waits;
    /// of two that lack damaged records, the one that has come further; and such a one before a late one.
    pub fn refuses(&self, wish: &Wish) -> bool {
        match &self.lacks {
            None => false,
            Some((own, Gone::Damaged)) => {
                own.start < wish.positions.end || net_proto::planted!(LaterLossRefuses)
            }
            Some(_) if wish.are_damaged && !net_proto::planted!(WaitsMixed) => true,
            Some(_) => self.lateness().is_none_or(|own| own >= lateness(&wish.positions)),
        }
    }
}

/// How many positions a state lacks, and then where its copy begins.
type Lateness = (u64, u64);

const fn lateness(lacks: &Range<u64>) -> Lateness {
    (lacks.end.saturating_sub(lacks.start), lacks.end)
}

impl Keeper {
    /// A late fold asks all again if one with more records asks: that may have been opened since its member said no.
    pub(super) fn yield_to(&mut self, wish: &Wish) {
        let has_less =
            |load: &&mut Load| load.name == wish.name && load.lateness() > Some(lateness(&wish.positions));
        if wish.takes_any() {
            self.loads.iter_mut().filter(has_less).for_each(|load| load.rescue = None);
        }
    }

    /// Gives folds what they wait for. Those for which nothing is coming hear that.
    pub(super) async fn answer(&mut self) -> Result<(), StateError> {
        let (now, before) = (rt::now(), self.remaking.len());
        self.remaking.retain(|name, (_, until)| now < *until && self.shelf.makes(name));
        if self.remaking.len() < before {
            self.say();
        }
        let mut result = Ok(());
        for mut load in mem::take(&mut self.loads) {
            let (name, lacks) =
                (load.name.clone(), load.lacks.as_ref().map(|(positions, _)| positions.end - 1));
            let outdated = match self.outdated(&load).await {
                Ok(outdated) => outdated,
                Err(why) => {
                    result = Err(why);
                    self.loads.extend((!load.answer.is_closed()).then_some(load));
                    continue;
                }
            };
            let (had, mut waits) = (self.held(&name).cloned(), false);
            if let Some(saved) =
                had.clone().filter(|held| held.covers() >= lacks.unwrap_or(1) && outdated.is_none())
            {
                match self.store.load(&saved).await {
                    Ok(Some((snapshot, _))) => {
                        _ = load.answer.try_send(snapshot);
                        continue;
                    }
                    Ok(None) => self.lose(saved).await,
                    Err(why) => (result, waits) = (Err(why), true),
                }
            }
            waits |= self.spares.iter().any(|spare| spare.name == name && self.is_all_that_is_left(spare));
            // A fold that waits for a snapshot makes none.
            if self.remaking.remove(&name).is_some() || had != self.held(&name).cloned() {
                self.say();
            }
            if !load.answer.is_closed()
                && (waits
                    || self.may_come(&mut load, lacks, outdated).await
                    || self.may_be_made(&mut load, outdated))
            {
                self.loads.push(load);
            }
        }
        self.grant();
        result
    }

    /// The snapshot that is held, if this load is for that of another program.
    async fn outdated(&mut self, load: &Load) -> Result<Option<Outdated>, StateError> {
        let Some(version) = load.useless else { return Ok(None) };
        let is_outdated = self.read_origin(&load.name).await?.is_some_and(|held| held.version == version);
        let held = self.held(&load.name).filter(|_| is_outdated);
        Ok(held.map(|held| Outdated { through: held.through, rank: held.rank(), version }))
    }

    /// Asks for a snapshot of each fold of which this copy has none that reaches its records.
    pub(super) fn make_up(&mut self) {
        let (mut before, gone) = (mem::take(&mut self.late), self.group.lacking());
        for (name, (held, _)) in &self.held {
            if held.covers() < gone && !self.fetching.contains_key(name) {
                let rescue =
                    before.remove(name).unwrap_or_else(|| Rescue::lasting(&self.mesh, &self.shelf, name));
                self.late.insert(name.clone(), rescue);
            }
        }
    }

    /// Whether another member may still make a snapshot with the records that a fold lacks. The first call asks for it.
    fn may_be_made(&self, load: &mut Load, outdated: Option<Outdated>) -> bool {
        let (name, Status { members, folds, committed, .. }) = (load.name.as_str(), self.group.status());
        let is_open = self.group.is_open_elsewhere(name);
        let is_known = members.len() > 1 && folds.contains(&load.name);
        // Events need no records from before their name.
        let is_needed = self.held(name).is_some_and(|held| held.covers() > 0) || !self.shelf.has_handle(name);
        let takes_any = load.lateness().is_some();
        // A fold may ask for a snapshot that goes further than the log does. Then all say that they lag.
        let next = committed.max(self.group.end()).max(self.group.gone()) + 1;
        let exists = load.lacks.as_ref().is_some_and(|(positions, _)| positions.start < next);
        let mut patience = self.patience.clone();
        patience.repeats = exists || net_proto::planted!(FutureAwaited);
        let wish = |(positions, why)| {
            let (lost, are_damaged) = (self.shelf.losses(name), why == Gone::Damaged);
            Wish { name: name.into(), positions, lost, are_damaged, outdated }
        };
        match load.lacks.clone().filter(|_| load.rescue.is_none()).map(wish) {
            Some(wish) if wish.are_damaged && (is_open || is_known) || is_needed && is_known => {
                let (fold, tells) = (load.name.clone(), self.tells.clone());
                let in_vain = move || _ = tells.try_send(News::InVain(fold));
                let last = self.in_vain.get(name).copied();
                load.rescue =
                    Some(Rescue::begin(&self.mesh, &self.group, (wish, takes_any), patience, last, in_vain));
            }
            Some(wish) if is_needed && (is_open || takes_any && members.len() > 1) => {
                load.rescue = Some(Rescue::once(&self.mesh, &self.group, (wish, takes_any), patience));
            }
            _ => {}
        }
        load.rescue.as_ref().is_some_and(|rescue| !rescue.is_over())
    }

    /// Whether another member has a snapshot with the records that a fold lacks, or may have. A fold that is told otherwise may go on
    /// without them, and its state would replace theirs.
    async fn may_come(&mut self, load: &mut Load, lacks: Option<u64>, outdated: Option<Outdated>) -> bool {
        // One of the same rank is of another version if an update was taken back. If the first was not, more would come for ever.
        let is_renewed = |it: &Outdated| *load.first.get_or_insert(it.through) != it.through;
        let (rank, name) =
            (outdated.filter(is_renewed).map_or(0, |it| it.rank.saturating_add(1)), load.name.as_str());
        // The copy may not have heard yet what is lacking here.
        let Ok((offers, (heard, voters))) = self.group.offers_now().await else { return false };
        let offered = || offers.keys().filter(|saved| saved.name == name && saved.rank() >= rank);
        let newest = self.group.standing(name).newest().max(self.notes.get(name).copied());
        let is_used = newest.is_some_and(|note| !note.is_forgotten());
        // A majority knows whether there is such a fold. But of the majority that had its snapshot, only one may still have it.
        // A learner may have it, too. Those stay members when they have left for good, so they are not waited for without end.
        let awaits_learner = || {
            rt::now() < self.shelf.opened + LEARNERS
                && self
                    .group
                    .status()
                    .members
                    .iter()
                    .any(|member| !member.votes && member.node != self.mesh.id())
        };
        let is_sure = if is_used && outdated.is_none() {
            heard == voters && !awaits_learner()
        } else {
            2 * heard > voters
        };
        // One that is ahead is offered when the copy has caught up with it.
        let is_held =
            |lacks| self.group.furthest_elsewhere(name, rank) >= lacks && !net_proto::planted!(AheadIsNone);
        offered().any(|saved| saved.covers() >= lacks.unwrap_or(1))
            || lacks.is_some_and(|lacks| is_held(lacks) || !is_sure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::losses::Losses;

    fn waits_for(own: Range<u64>, positions: Range<u64>) -> bool {
        let load = Load::new("count".into(), Some((own, Gone::Expired)), async_channel::bounded(1).0);
        load.refuses(&Wish { name: "count".into(), positions, ..Wish::default() })
    }

    #[test]
    fn an_order_may_name_any_position() {
        let outdated = Some(Outdated { through: u64::MAX, rank: u8::MAX, version: 1 });
        let wish = Wish { outdated, ..Wish::whole("count", 8) };
        assert!(wish.is_met(&Losses::default()) && !wish.is_met(&Losses::only(20..21)));
    }

    #[test]
    fn of_two_late_folds_the_one_goes_on_that_lacks_fewer_records() {
        for (fewer, more) in [(1..20, 1..30), (1_000..1_030, 1..1_020), (10..20, 20..30)] {
            assert!(!waits_for(fewer.clone(), more.clone()) && waits_for(more, fewer));
        }
        assert!(waits_for(1..20, 1..20), "equal ones both go on, to the same state");
    }
}
