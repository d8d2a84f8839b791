//! Voids of keys that are no member's: their node is long gone, or they never had one. What they granted counts without them, so what they
//! revoked has to reach everybody, too. But any member can make up such keys.

use super::{Flood, PERIOD, SAVED_URGENT};
use crate::identity::EntityId;
use crate::statement::{Micros, Statement};
use crate::time::Instant;

/// Most of their voids that wait to be passed on: more than a book keeps.
const MAX_HELD: u32 = 8192;
/// One that ends later than this from now would keep its place from others for too long. An honest one lasts for half of it.
const LONGEST: Micros = 2 * 366 * 86_400 * 1_000_000;

impl Flood {
    /// A guard names this key: its voids are taken and kept, whatever others say.
    pub fn name(&mut self, now: Instant, key: EntityId) {
        if self.book.name(key) {
            self.admit(now, &key);
            if core::mem::take(&mut self.strays) {
                // Some of them may be among those that were dropped.
                self.links.keys().for_each(|seat| self.turns.again(*seat));
                self.pass_turn(now);
            }
        }
    }

    /// Whether a statement is taken although the `node` of its issuer is not known.
    pub(super) fn needs_no_node(&self, said: &Statement) -> bool {
        let ends = said.end() <= self.clock.1.saturating_add(LONGEST);
        self.book.stands_alone(said) || self.book.is_named(said) || ends && self.book.would_last(said)
    }

    /// Whether it is the void of a key that is no member's, and that no guard names.
    pub(super) fn is_strange(&self, said: &Statement) -> bool {
        self.book.is_bare(said) && !self.is_known(&said.issuer) && !self.book.is_named(said)
    }

    /// When the next of these is passed on: together they may say as much as one member. `None`: too many wait, and neighbours get it
    /// when they compare.
    pub(super) fn pace_strange(&mut self, now: Instant) -> Option<Instant> {
        let from = self.strange.unwrap_or(now).max(now);
        (from <= now + PERIOD * MAX_HELD).then(|| {
            self.strange = Some(from + PERIOD);
            now.max(from - PERIOD * (SAVED_URGENT - 1))
        })
    }
}
