//! What of all that is known is for a neighbour. One that is in other subnets gets what is said in those, and what holds everywhere.

use alloc::collections::BTreeMap;

use super::{Class, Issuer};
use crate::mesh::subnets::Subnets;
use crate::statement::{Book, Micros, Slot, Statement, VOID};

/// The statements for one neighbour.
#[derive(Clone, Copy)]
pub struct Part<'a> {
    pub book: &'a Book,
    pub issuers: &'a BTreeMap<[u8; 16], Issuer>,
    /// The subnets of the neighbour; all, if it is in the same as this node.
    pub of: &'a Subnets,
}

impl<'a> Part<'a> {
    /// Whether a statement is for the neighbour. What the root says always is, each void, and the `node` without which one would not count.
    pub fn has(self, said: &Statement) -> bool {
        if planted!(VoidStays) && said.kind == VOID {
            return self.of.is_all();
        }
        self.of.is_all()
            || said.issuer.0 == self.book.mesh().0
            || said.kind == VOID
            || self.issuers.get(&said.issuer.short()).is_none_or(|issuer| issuer.of.meets(self.of))
            || Class::of(said) == Class::Node && self.book.revokes(&said.issuer)
    }

    /// The slots of a bucket from `first` on, with the ranks of what stands there. It looks at no other bucket: of all that is known next to
    /// nothing may be for this neighbour.
    pub fn bucket(self, first: Slot) -> impl Iterator<Item = (Slot, (Micros, [u8; 32]))> + 'a {
        let all = self.book.ranks(first).take_while(move |(slot, _)| slot.0[0] == first.0[0]);
        let has = move |slot: &Slot| self.book.get(slot).is_some_and(|said| self.has(said));
        all.filter(move |(slot, _)| self.of.is_all() || has(slot))
    }
}
