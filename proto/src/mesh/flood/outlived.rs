//! What a node has stopped saying. An earlier time that a neighbour tells keeps what is over, and would bring back offers whose
//! withdrawal is over and forgotten. But a node says all that it still means again and again, so its own `node` shows what it does not.

use alloc::vec::Vec;

use super::{Class, Flood};
use crate::mesh::index::{SUMMARY, TAGS};
use crate::mesh::says::{LINKS, NODE, RENEWAL, TTL};
use crate::statement::{Change, Micros, Slot, Statement};

/// What still holds was said at most a [`RENEWAL`] before the `node` of its issuer, and what is over at least the rest of a [`TTL`]
/// before that of one that lives. This is half way between.
const OUTLIVED: Micros = TTL as u64 * 1_000_000 / 2;
const _: () = assert!(RENEWAL.as_micros() < OUTLIVED as u128);

impl Flood {
    /// Whether a statement is over by this node's own clock, and its issuer would have said it again if it still held. No time that
    /// a neighbour tells keeps that.
    pub(super) fn is_outlived(&self, said: &Statement) -> bool {
        let is_renewed = matches!(said.kind, LINKS | TAGS | SUMMARY);
        // Without a lag the book sees to what is over.
        if self.lag == 0 || !is_renewed || !said.is_over(self.clock.1.saturating_add(self.lag)) {
            return false;
        }
        let node = self.book.get(&Slot::of(&said.issuer, NODE, b""));
        node.is_some_and(|node| node.serial.saturating_sub(said.serial) >= OUTLIVED)
    }

    /// Something new stands in a slot. If that is a `node`, all goes that it has outlived.
    pub(super) fn outlive(&mut self, slot: &Slot) -> Vec<Change> {
        let node = self.book.get(slot).filter(|said| self.lag > 0 && Class::of(said) == Class::Node);
        let Some(who) = node.map(|node| node.issuer) else { return Vec::new() };
        let gone: Vec<_> =
            self.book.of(&who).filter(|said| self.is_outlived(said)).map(Statement::slot).collect();
        gone.iter().filter_map(|slot| self.book.refuse(slot)).collect()
    }
}
