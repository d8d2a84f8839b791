//! Revocations.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::{Authority, Grant, GrantSays, LONGEST, SHOWABLE, grant};
use crate::codec::Wire;
use crate::identity::{EntityId, Identity, MeshId};
use crate::statement::{Issuer, Micros, SKEW, Statement, StatementError, VOID};

/// For how long a void holds that does not [stay](Over::stays), in seconds. A grant may begin a little later here than where it was made.
const TTL: u32 = LONGEST + 2 * SKEW.as_secs() as u32;
/// The same in microseconds.
pub(super) const LASTS: Micros = TTL as u64 * 1_000_000;

/// When a void ends at the latest that brings this statement of the root. What was passed on by that holds for a year more at most, and
/// may be revoked on its last day.
pub(super) fn last_end(top: &Statement) -> Micros {
    grant::end(top).saturating_add(2 * LASTS)
}

/// What is revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Over {
    /// All that was granted until now.
    Everything,
    /// All that was granted to a node until now, and all that this node granted.
    Node(EntityId),
    /// [One grant](Grant::name), and what rests on it alone.
    Grant([u8; 16]),
}

impl Over {
    pub(super) fn from_key(key: &[u8]) -> Option<Self> {
        let node = || key.try_into().ok().map(|id| Self::Node(EntityId(id)));
        let grant = || key.try_into().ok().map(Self::Grant);
        if key.is_empty() { Some(Self::Everything) } else { node().or_else(grant) }
    }

    /// Whether it holds for good when the root says it: it ends the power of keys in guards, and these are never over.
    pub(super) const fn stays(&self) -> bool {
        !matches!(self, Self::Grant(_))
    }

    /// All by which a statement of a grant may have been revoked.
    pub(super) fn of(said: &Statement, says: &GrantSays) -> [Self; 4] {
        let issued = if planted!(IssuedStays) { says.to } else { said.issuer };
        [Self::Everything, Self::Node(says.to), Self::Node(issued), Self::Grant(grant::name(said))]
    }
}

impl From<Option<EntityId>> for Over {
    fn from(whom: Option<EntityId>) -> Self {
        whom.map_or(Self::Everything, Self::Node)
    }
}

/// What a root says to revoke something; `Some(node)` and `None` are a node, and everything. What rests on it ends, too.
pub fn void(root: &Identity, now: Micros, over: impl Into<Over>) -> Result<Statement, StatementError> {
    say(root, MeshId(root.id().0), now, over.into(), &[])
}

/// What anybody says to revoke something in a mesh. Of the grants in `held` by which others believe it, it brings the newest that is straight
/// from the root, else the first; none if there is no such one. Takes 70 µs for each of their statements.
///
/// One that is straight from the root may come from anybody. Any other has to be one that `by` got itself: whoever stands above it in that
/// grant has a say in how long the void stays.
pub fn void_in(
    mesh: MeshId,
    by: &Identity,
    now: Micros,
    over: impl Into<Over>,
    held: impl IntoIterator<Item = Grant>,
) -> Result<Statement, StatementError> {
    let (authority, root) = (Authority::of(&mesh), EntityId(mesh.0));
    let is_believed = |grant: &Grant| {
        let top = authority.passes_on(&by.id(), grant).and_then(|chain| chain.last());
        let lasts = top.is_some_and(|(top, _)| now.saturating_add(LASTS) <= last_end(top));
        lasts && by.id() != root && grant.to_vec().len() <= SHOWABLE && grant.is_signed(&mesh)
    };
    let held = held.into_iter().map(|grant| grant.up_to(&root)).filter(is_believed);
    let best = held.min_by_key(|grant| Reverse((grant.by() == root).then_some(grant.since())));
    say(by, mesh, now, over.into(), &best.map(|grant| grant.to_vec()).unwrap_or_default())
}

impl Grant {
    /// What the node that has this grant says to revoke something that it passed on, or that rests on what it passed on. For a grant that
    /// others had in their hands, take [`void_in`].
    pub fn void(
        &self,
        by: &Identity,
        now: Micros,
        over: impl Into<Over>,
    ) -> Result<Statement, StatementError> {
        // What others granted proves nothing to who does not know them: that counts as what a member says.
        let from_root = self.deputies().count() < self.says().count();
        let grant = if from_root { self.to_vec() } else { Vec::new() };
        say(by, self.mesh(), now, over.into(), &grant)
    }
}

fn say(
    by: &Identity,
    mesh: MeshId,
    now: Micros,
    over: Over,
    grant: &[u8],
) -> Result<Statement, StatementError> {
    let key: Vec<u8> = match over {
        Over::Everything => Vec::new(),
        Over::Node(id) => id.0.into(),
        Over::Grant(name) => name.into(),
    };
    let ttl = if by.id().0 == mesh.0 && over.stays() { u32::MAX } else { TTL };
    Issuer::new(mesh, by.clone()).issue(now, VOID, &key, ttl, grant)
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::statement::{Book, MAX_BODY, Offer};
    use crate::time::Duration;

    #[test]
    fn who_fills_the_book_keeps_out_no_void_from_below_another_that_the_root_named() {
        let [root, honest, liar, made] = [1, 2, 3, 4].map(|seed| Identity::from_seed(&[seed; 32]));
        let (mesh, unix) = (MeshId(root.id().0), Duration::from_secs(1_800_000_000));
        let now = unix.as_micros() as Micros;
        let named = |who: &Identity| root.grant(who.id()).join().hops(2).issue(unix).unwrap();
        let below = liar.grant(made.id()).join().hops(1).under(&named(&liar)).issue(unix).unwrap();
        let deep = below.void(&made, now, Over::Everything).unwrap();
        let (mut book, mut number) = (Book::new(mesh), 0_u32);
        // He uses up the share of all below him, and then all that is for anybody.
        for other in [5, 6].map(|seed| Identity::from_seed(&[seed; 32])) {
            let below = liar.grant(other.id()).join().hops(1).under(&named(&liar)).issue(unix).unwrap();
            let said = below.void(&other, now, Over::Everything).unwrap();
            (0..200).for_each(|n| _ = book.tell(Statement { key: vec![n; 16], ..said.clone() }));
        }
        for len in [MAX_BODY, 0] {
            loop {
                number += 1;
                let mut issuer = EntityId([0; 32]);
                issuer.0[..4].copy_from_slice(&number.to_le_bytes());
                let said = Statement { issuer, body: vec![0; len], ..deep.clone() };
                let Offer::Check { number: check, .. } = book.offer(now, said) else { break };
                book.checked(check, true);
            }
        }
        // Neither by a grant of his own making does he get further, nor by lending that of the root.
        let lent = named(&liar).void(&made, now, Over::Everything).unwrap();
        assert_eq!([deep.clone(), lent].map(|said| book.offer(now, said)), [Offer::Full; 2]);
        // A key that a guard names has room, whoever let it in.
        book.name(made.id());
        let Offer::Check { number: check, .. } = book.offer(now, deep.clone()) else { panic!("no room") };
        book.checked(check, true);
        assert_eq!(book.get(&deep.slot()), Some(&deep));
        let deputy = Identity::from_seed(&[7; 32]);
        let passed_on = honest.grant(deputy.id()).join().hops(1).under(&named(&honest)).issue(unix).unwrap();
        for (by, held) in [(&honest, named(&honest)), (&deputy, passed_on)] {
            let void = void_in(mesh, by, now, Some(made.id()), [held]).unwrap();
            let Offer::Check { number: check, .. } = book.offer(now, void.clone()) else { panic!("no room") };
            book.checked(check, true);
            assert_eq!(book.get(&void.slot()), Some(&void));
        }
        book.invariants();
    }
}
