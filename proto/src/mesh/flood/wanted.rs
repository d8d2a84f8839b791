//! What neighbours have that is newer than what stands here, and who is asked for it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::frame::{Version, is_same};
use super::seats::Seat;
use super::share;
use crate::statement::Slot;
use crate::time::{Duration, Instant};

/// So long one neighbour has to answer before the next one is asked,
const TURN: Duration = Duration::from_secs(1);
/// and so long if there is no other.
const PATIENCE: Duration = Duration::from_secs(10);
/// Slots that one neighbour can offer at a time.
pub const MAX_OFFERS: usize = 4096;
/// More of them if something that came waits for them: at least one for each statement that can wait.
pub const MAX_NEEDS: usize = 1024;
/// What a neighbour has at least where it brought something that is worth nothing without it.
const SOME: Version = (1, [0; 4]);

/// A slot in which others have something newer.
#[derive(Clone, Debug)]
struct Wish {
    /// Who has what: of each neighbour the newest that it told of. Who told first is asked first, so a liar that goes on
    /// promising waits its turn.
    offers: Vec<(Seat, Version)>,
    /// Who is asked, and since when.
    asked: Option<(Seat, Instant)>,
    /// Others wait for it: it is asked for before everything else.
    first: bool,
    /// When to look at it again.
    at: Instant,
}

/// What one neighbour has to do with it.
#[derive(Clone, Debug, Default)]
struct Desk {
    /// Wishes that it could fulfil.
    offers: usize,
    /// It offered more than there is room for: the first bucket with any of that.
    missed: Option<u8>,
    /// What to ask it for, urgent things first (`false`).
    asks: BTreeSet<(bool, Slot)>,
    /// What it was asked for.
    asked: BTreeSet<Slot>,
}

/// All wishes.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    wishes: BTreeMap<Slot, Wish>,
    timers: BTreeSet<(Instant, Slot)>,
    desks: BTreeMap<Seat, Desk>,
}

impl Wanted {
    /// A neighbour has something newer than what stands here. Somebody is asked for it at `at`, unless it came by then.
    pub fn offer(&mut self, seat: Seat, slot: Slot, version: Version, at: Instant) {
        self.insert(seat, slot, version, at, share(MAX_OFFERS, self.desks.len()));
    }

    fn insert(&mut self, seat: Seat, slot: Slot, version: Version, at: Instant, most: usize) {
        let desk = self.desks.entry(seat).or_default();
        if let Some(wish) = self.wishes.get_mut(&slot)
            && let Some((_, known)) = wish.offers.iter_mut().find(|(other, _)| *other == seat)
        {
            *known = if planted!(OlderNoteWins) { version } else { version.max(*known) };
        } else if desk.offers >= most {
            desk.missed = Some(desk.missed.unwrap_or(u8::MAX).min(slot.0[0]));
            return;
        } else {
            desk.offers += 1;
            let empty = Wish { offers: Vec::new(), asked: None, first: false, at: Instant::FAR };
            self.wishes.entry(slot).or_insert(empty).offers.push((seat, version));
        }
        let sooner = |wish: &&mut Wish| wish.asked.is_none() && at < wish.at;
        if self.wishes.get_mut(&slot).filter(sooner).is_some() {
            self.arm(slot, at);
        }
    }

    /// The same for something without which other things that came are worth nothing.
    pub fn need(&mut self, seat: Seat, slot: Slot, at: Instant) {
        self.insert(seat, slot, SOME, at, share(MAX_OFFERS + MAX_NEEDS, self.desks.len()));
        let Some(wish) = self.wishes.get_mut(&slot).filter(|wish| !wish.first) else { return };
        wish.first = true;
        if let Some((asked, _)) = wish.asked
            && let Some(desk) = self.desks.get_mut(&asked)
            && desk.asks.remove(&(true, slot))
        {
            desk.asks.insert((false, slot));
        }
    }

    /// Nothing that this neighbour brought waits for it any more.
    pub fn spare(&mut self, seat: Seat, slot: &Slot) {
        self.drop_offers(slot, |offer| *offer == (seat, SOME));
    }

    /// A neighbour gave this. Answers whether it was asked to.
    pub fn answered(&mut self, now: Instant, seat: Seat, slot: &Slot, version: Version) -> bool {
        let asked = self.desks.get_mut(&seat).is_some_and(|desk| desk.asked.remove(slot));
        // What it told of may be newer still, and on its way.
        self.drop_offers(slot, |offer| offer.0 == seat && offer.1 <= version);
        if asked && self.wishes.get(slot).is_some_and(|wish| wish.asked.is_none()) {
            self.arm(*slot, now + super::NOTE_WAIT);
        }
        asked
    }

    /// This stands here now. Answers who has told of it.
    pub fn settle(&mut self, slot: &Slot, version: Version) -> Vec<Seat> {
        let offers = self.wishes.get(slot).into_iter().flat_map(|wish| &wish.offers);
        let has = offers.filter(|offer| is_same(offer.1, version)).map(|offer| offer.0).collect();
        self.drop_offers(slot, |offer| offer.1 <= version);
        has
    }

    /// A neighbour is gone, and what it offered.
    pub fn gone(&mut self, now: Instant, seat: Seat) {
        if planted!(OfferOutlives) {
            return;
        }
        let slots: Vec<_> = self.wishes.keys().copied().collect();
        for slot in slots {
            let asked = self.wishes.get(&slot).and_then(|wish| wish.asked);
            self.drop_offers(&slot, |offer| offer.0 == seat);
            if asked.is_some_and(|(asked, _)| asked == seat) && self.wishes.contains_key(&slot) {
                self.arm(slot, now);
            }
        }
        self.desks.remove(&seat);
    }

    /// Decides who is asked next, for each slot whose time has come. `mine` tells what stands in a slot.
    pub fn handle_timeout(&mut self, now: Instant, mine: impl Fn(&Slot) -> Option<Version>) {
        while let Some((_, slot)) = self.timers.first().copied().filter(|(at, _)| *at <= now) {
            self.drop_offers(&slot, |offer| Some(offer.1) <= mine(&slot));
            let Some(wish) = self.wishes.get_mut(&slot) else { continue };
            let mut busy = None;
            if let Some((seat, since)) = wish.asked {
                let others = wish.offers.iter().any(|offer| offer.0 != seat);
                let waits = self.desks.get(&seat).is_some_and(|d| d.asks.contains(&(!wish.first, slot)));
                if !others && (waits || now.since(since) < PATIENCE) {
                    self.arm(slot, now + TURN);
                    continue;
                }
                // Who had no time to be asked may be asked later.
                busy = waits.then_some(seat);
                self.release(&slot);
                if busy.is_none() {
                    self.drop_offers(&slot, |offer| offer.0 == seat);
                }
            }
            let Some(wish) = self.wishes.get_mut(&slot) else { continue };
            let Some((seat, _)) = wish.offers.iter().find(|offer| Some(offer.0) != busy).copied() else {
                self.arm(slot, now + TURN);
                continue;
            };
            wish.asked = Some((seat, now));
            let first = wish.first;
            self.desks.entry(seat).or_default().asks.insert((!first, slot));
            self.arm(slot, now + TURN);
        }
    }

    /// When to call [`Wanted::handle_timeout`].
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// What to ask a neighbour for now: at most `most` slots, and no more than `room` answers on their way, but for what
    /// is [needed](Wanted::need).
    pub fn ask(&mut self, now: Instant, seat: Seat, most: usize, room: usize) -> Vec<Slot> {
        let mut slots = Vec::new();
        while slots.len() < most
            && let Some(desk) = self.desks.get_mut(&seat)
            && let Some((later, slot)) = desk.asks.first().copied()
            && (!later || desk.asked.len() < room)
        {
            desk.asks.pop_first();
            desk.asked.insert(slot);
            slots.push(slot);
            if let Some(wish) = self.wishes.get_mut(&slot) {
                wish.asked = Some((seat, now));
                self.arm(slot, now + TURN);
            }
        }
        slots
    }

    /// How many slots are wanted.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.wishes.len()
    }

    /// Whether a neighbour offers nothing that is still wanted.
    pub fn is_done(&self, seat: Seat) -> bool {
        self.desks.get(&seat).is_none_or(|desk| desk.offers == 0)
    }

    /// Neighbours that offered more than there was room for, and that have room again; and from which bucket on. Those before it
    /// may differ for good, by what is over here.
    pub fn take_missed(&mut self) -> Option<(Seat, u8)> {
        let (seat, desk) =
            self.desks.iter_mut().find(|(_, desk)| desk.missed.is_some() && desk.offers == 0)?;
        Some((*seat, desk.missed.take()?))
    }

    /// Panics if a neighbour is charged with more or less than it offers, or is asked for what nobody wants.
    pub fn invariants(&self) {
        let mut offers: BTreeMap<Seat, usize> = BTreeMap::new();
        for (seat, _) in self.wishes.values().flat_map(|wish| &wish.offers) {
            *offers.entry(*seat).or_default() += 1;
        }
        for (seat, desk) in &self.desks {
            assert_eq!(desk.offers, offers.get(seat).copied().unwrap_or(0), "offers are miscounted");
            let mut asked = desk.asks.iter().map(|(_, slot)| slot).chain(&desk.asked);
            assert!(asked.all(|slot| self.wishes.contains_key(slot)), "a question outlives its wish");
        }
    }

    fn arm(&mut self, slot: Slot, at: Instant) {
        if let Some(wish) = self.wishes.get_mut(&slot) {
            self.timers.remove(&(wish.at, slot));
            wish.at = at;
            self.timers.insert((at, slot));
        }
    }

    /// Nobody is asked for a slot any more.
    fn release(&mut self, slot: &Slot) {
        if let Some(wish) = self.wishes.get_mut(slot)
            && let Some((seat, _)) = wish.asked.take()
            && let Some(desk) = self.desks.get_mut(&seat)
        {
            desk.asks.remove(&(!wish.first, *slot));
            desk.asked.remove(slot);
        }
    }

    /// Forgets offers, and with the last one the wish.
    fn drop_offers(&mut self, slot: &Slot, which: impl Fn(&(Seat, Version)) -> bool) {
        let Some(wish) = self.wishes.get_mut(slot) else { return };
        let dropped: Vec<Seat> = wish.offers.iter().filter(|o| which(o)).map(|offer| offer.0).collect();
        wish.offers.retain(|offer| !which(offer));
        let (empty, asked, at) = (wish.offers.is_empty(), wish.asked, wish.at);
        for seat in &dropped {
            if let Some(desk) = self.desks.get_mut(seat) {
                desk.offers -= 1;
            }
        }
        if asked.is_some_and(|(seat, _)| dropped.contains(&seat)) {
            self.release(slot);
        }
        if empty {
            self.timers.remove(&(at, *slot));
            self.wishes.remove(slot);
        }
    }
}
