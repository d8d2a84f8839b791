//! What goes with a `node` though it is not over. Anybody can bring an old `node` of a member, one that ends in a moment or whose grant
//! does not count, and neighbours do not bring again what they have brought. So when that member is known again, all are compared with.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::seats::Seats;
use super::{Class, Flood};
use crate::identity::EntityId;
use crate::statement::{Change, Micros, Slot, Statement};
use crate::time::{Duration, Instant};

/// Most issuers that are remembered.
const MOST: usize = 1024;
/// Neighbours are compared with so much later, once for all who are back by then.
const PAUSE: Duration = Duration::from_secs(5);
/// But not sooner than this after the last time: any member can lose its own `node` again and again, at all nodes.
const REST: Duration = Duration::from_secs(60);

/// Of whom something was lost.
#[derive(Clone, Debug, Default)]
pub struct Lost {
    /// When the last of it is over, by [16 bytes](EntityId::short) of their ids.
    ends: BTreeMap<[u8; 16], Micros>,
    /// When neighbours are compared with.
    pub due: Option<Instant>,
    /// Until when they are not.
    rests: Option<Instant>,
}

impl Lost {
    /// Neighbours are to be compared with.
    fn miss(&mut self, now: Instant) {
        self.due = self.due.or(self.rests.max(Some(now + PAUSE)));
    }

    /// Whether that is to be done now.
    fn take_due(&mut self, now: Instant) -> bool {
        let is_due = self.due.take_if(|at| *at <= now).is_some();
        if is_due {
            self.rests = Some(now + REST);
        }
        is_due
    }

    fn add(&mut self, now: Instant, who: [u8; 16], end: Micros) {
        if self.ends.len() >= MOST {
            // Whoever makes up issuers must not push others out. What is asked for now is there in the end, or lost and noted anew.
            self.ends.clear();
            self.miss(now);
        }
        let last = self.ends.entry(who).or_default();
        *last = end.max(*last);
    }
}

impl Flood {
    /// Forgets what somebody says, as its `node` does not count. [`Flood::recall`] gets it back.
    pub fn forget(&mut self, who: &EntityId) {
        let changes = self.lose(who);
        self.changed(changes);
    }

    /// Forgets what somebody says who is out of reach, as others need the room.
    pub fn evict(&mut self, who: &EntityId) {
        let changes = self.book.forget(who);
        self.changed(changes);
    }

    /// A `node` of somebody stands here, and counts. If something went with an earlier one, neighbours are soon asked what is missing.
    pub fn recall(&mut self, now: Instant, who: &EntityId) {
        if self.lost.ends.remove(&who.short()).is_some_and(|end| end > self.clock.1) && !planted!(LostForGood)
        {
            self.lost.miss(now);
        }
    }

    /// What gave way to something newer in a slot, by the [news](Flood::poll_news) that nobody has taken yet.
    pub fn displaced(&self, slot: Slot) -> impl Iterator<Item = &Statement> {
        let news = self.news.iter().filter(move |change| change.stands && change.slot == slot);
        news.filter_map(|change| change.old.as_ref())
    }

    /// What took the place of this statement does not count: it stands there again.
    pub fn put_back(&mut self, said: Statement) {
        self.book.refuse(&said.slot());
        let changes = self.book.tell(said);
        self.changed(changes);
    }

    /// A statement from this node's own disk, which needs no check. It was said long ago, so it takes nothing of what its issuer may say now.
    pub fn restore(&mut self, now: Instant, wall: Micros, said: Statement) {
        self.look_at_clock(now, wall);
        let changes = self.book.tell(said);
        if let Some(slot) = self.changed(changes) {
            self.spread(now, &slot, &Seats::default(), false);
        }
    }

    /// Takes all out of the book that rests on the `node` of somebody.
    pub(super) fn lose(&mut self, who: &EntityId) -> Vec<Change> {
        let changes = self.book.forget(who);
        let gone = changes.iter().filter_map(|change| change.old.as_ref());
        let end = gone.filter(|said| Class::of(said) != Class::Node).map(Statement::end).max();
        // This node says again by itself what it still means.
        if let Some(end) = end.filter(|end| *end > self.clock.1 && who.short() != self.me) {
            self.lost.add(self.clock.0, who.short(), end);
        }
        changes
    }

    /// Has all neighbours compared with, if it is time for that.
    pub(super) fn look_for_lost(&mut self, now: Instant) {
        if self.lost.take_due(now) {
            self.links.keys().for_each(|seat| self.turns.again(*seat));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuers_without_end_fill_no_memory_and_push_out_nobody_unnoticed() {
        let mut lost = Lost::default();
        for n in 0..3 * MOST {
            lost.add(Instant::ZERO, (n as u128).to_le_bytes(), 1);
            assert!(lost.ends.len() <= MOST);
            assert_eq!(lost.due.is_none(), lost.ends.contains_key(&[0; 16]), "after {n}");
        }
    }

    #[test]
    fn who_is_lost_all_the_time_has_neighbours_compared_with_once_a_minute() {
        let mut lost = Lost::default();
        let is_due = |second: &u64| {
            let now = Instant::ZERO + Duration::from_secs(*second);
            lost.miss(now);
            lost.take_due(now)
        };
        assert_eq!((0..200).filter(is_due).collect::<Vec<_>>(), [5, 65, 125, 185]);
    }
}
