//! A node that starts learns from one neighbour first, and hears no other meanwhile. Otherwise members could keep it from what is guarded
//! and revoked: by taking turns to compare, by promising what they never bring, or by having it check signatures.

use super::{Flood, Frame, Seat};
use crate::session::Peer;
use crate::time::{Duration, Instant};

/// All are heard again so long after [`Flood::catch_up`] was last called.
const ALONE: Duration = Duration::from_secs(1);

impl Flood {
    /// Whether a neighbour has listed all that it has, and what was missing here has come and is checked. `None`: it is no neighbour.
    pub(super) fn has_all_of(&self, peer: Peer) -> Option<bool> {
        let seat = *self.seats.get(&peer)?;
        let is_checked = !self.checks.values().any(|brought| brought.has.has(seat));
        Some(self.turns.is_through(seat) && self.wanted.is_done(seat) && is_checked)
    }

    /// Whether all that a neighbour has is here, and checked. If not, it alone is heard for the next second: ask again within that.
    /// `None`: it is no neighbour.
    pub fn catch_up(&mut self, now: Instant, with: Peer) -> Option<bool> {
        let (seat, has_all) = (*self.seats.get(&with)?, self.has_all_of(with)?);
        if has_all {
            self.turns.end_alone();
        } else {
            for other in self.links.keys().copied().filter(|other| *other != seat) {
                if !self.wanted.is_done(other) {
                    self.wanted.gone(now, other);
                }
            }
            self.turns.hear_alone(seat, now + ALONE);
        }
        self.ask(now);
        Some(has_all)
    }

    /// Whether a frame is dropped, as one neighbour alone is heard. So are the notes of that one: in a busy mesh they would never end.
    pub(super) fn ignores(&self, seat: Seat, frame: &Frame) -> bool {
        self.turns.alone().is_some_and(|alone| match frame {
            Frame::Note(_) => true,
            Frame::Give(_) | Frame::List { .. } => seat != alone,
            _ => false,
        })
    }

    /// When that is over, all are compared with for what was dropped.
    pub(super) fn hear_all(&mut self, now: Instant) {
        if self.turns.take_alone(now) {
            self.links.keys().for_each(|seat| self.turns.again(*seat));
        }
    }
}
