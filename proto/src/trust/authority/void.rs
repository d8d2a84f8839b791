//! Revocations.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::{Authority, GRANT, Grant, GrantSays, LONGEST, SHOWABLE, grant};
use crate::codec::Wire;
use crate::identity::{EntityId, Identity, MeshId};
use crate::statement::{Carriers, Issuer, Micros, SKEW, Statement, StatementError, VOID};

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

/// A void of `by` that brings no grant, said again so that it takes the room of `node`: no other member can keep it from anybody then. Of the
/// grants by which that node `joined` it brings the shortest, of equals the first; the root needs none. Takes 70 µs for each of their statements.
///
/// `None`: the void needs no carrier, the mesh has no root, or none of these grants would be believed.
pub fn carry(
    mesh: MeshId,
    by: &Identity,
    void: &Statement,
    node: &Identity,
    joined: impl IntoIterator<Item = Grant>,
) -> Option<Statement> {
    let root = mesh.root().filter(|root| *root != by.id() && void.body.is_empty())?;
    let says = Carriers::consent(&by.id());
    let consent = Issuer::new(mesh, node.clone()).issue(void.serial, GRANT, &void.slot().0, void.ttl, &says);
    let consent = consent.ok()?.to_vec();
    let under = |chain: &[(Statement, GrantSays)]| {
        let mut body = [&[chain.len() as u8 + 1][..], &consent[..]].concat();
        body.extend(chain.iter().flat_map(|(said, _)| said.to_vec()));
        is_carried(&mesh, &Statement { body: body.clone(), ..void.clone() }).then_some((chain.len(), body))
    };
    let joined = joined.into_iter().map(|grant| grant.up_to(&root)).filter(|grant| grant.is_signed(&mesh));
    let all = under(&[]).into_iter().chain(joined.filter_map(|grant| under(grant.chain())));
    let (_, body) = all.min_by_key(|(parts, _)| *parts)?;
    Some(Statement { body, ..void.clone() }.signed(&mesh, by))
}

/// Whether a void counts because a member [carries](carry) it. It does so also when that member is out: else whoever admitted it could undo
/// the void.
pub(crate) fn is_carried(mesh: &MeshId, said: &Statement) -> bool {
    Carriers::of(mesh, said).is_some_and(|by| said.end() <= last_end(&by.top))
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

    const UNIX: Duration = Duration::from_secs(1_800_000_000);
    const NOW: Micros = UNIX.as_micros() as Micros;

    fn who(n: u8) -> Identity {
        Identity::from_seed(&[n; 32])
    }

    /// What a key revokes at a node of the mesh of 1.
    fn carried(key: u8, node: u8, joined: &Grant) -> Option<Statement> {
        let mesh = MeshId(who(1).id().0);
        let bare = void_in(mesh, &who(key), NOW, Over::Everything, None).unwrap();
        carry(mesh, &who(key), &bare, &who(node), [joined.clone()])
    }

    fn offer(book: &mut Book, said: &Statement) -> bool {
        let Offer::Check { number, .. } = book.offer(NOW, said.clone()) else { return false };
        !book.checked(number, true).is_empty()
    }

    #[test]
    fn who_carries_too_much_takes_no_room_from_those_beside_or_above_it() {
        let mut book = Book::new(MeshId(who(1).id().0));
        let top = who(1).grant(who(2).id()).join().hops(2).issue(UNIX).unwrap();
        let below = |n| who(2).grant(who(n).id()).join().hops(1).under(&top).issue(UNIX).unwrap();
        let (liar, honest) = (below(3), below(4));
        let taken = (20..200).take_while(|key| offer(&mut book, &carried(*key, 3, &liar).unwrap())).count();
        assert!((120..130).contains(&taken), "{taken}");
        // Nor does it get further by members of its own making.
        let made = who(3).grant(who(5).id()).join().under(&liar).issue(UNIX).unwrap();
        let more = carried(200, 5, &made).unwrap();
        assert_eq!(book.offer(NOW, more.clone()), Offer::TooMuch);
        assert!(matches!(book.keeps(&more), Err(StatementError::CarriesTooMuch { limit: 131_072, .. })));
        let again = Statement { serial: NOW + 1, ..carried(20, 3, &liar).unwrap() };
        assert!(offer(&mut book, &again), "it takes the place of one");
        assert!(offer(&mut book, &carried(201, 4, &honest).unwrap()));
        assert!(offer(&mut book, &carried(202, 2, &top).unwrap()));
        book.invariants();
        book.expire(NOW + 2 * LASTS);
        assert_eq!(book.keeps(&more), Ok(()));
        book.invariants();
    }

    #[test]
    fn nobody_carries_what_it_did_not_sign_for_nor_without_having_been_admitted() {
        let mesh = MeshId(who(1).id().0);
        let top = who(1).grant(who(2).id()).join().read("*").hops(1).issue(UNIX).unwrap();
        let said = carried(9, 2, &top).unwrap();
        assert!(said.check(&mesh, true).is_ok() && Grant::are_signed(&mesh, &said.body));
        assert!(is_carried(&mesh, &said) && !Authority::of(&mesh).is_deputy(&said));
        assert!(carried(9, 1, &top).is_some(), "the root needs no grant");
        let others = [
            Statement { key: vec![0; 16], ..said.clone() },
            Statement { issuer: who(8).id(), ..said.clone() },
            Statement { ttl: u32::MAX, ..said },
        ];
        assert!(!others.iter().any(|said| is_carried(&mesh, said)));
        let reads = who(2).grant(who(3).id()).read("x").under(&top).issue(UNIX).unwrap();
        let own = who(4).grant(who(3).id()).join().issue(UNIX).unwrap();
        assert_eq!([reads, own, top].map(|grant| carried(9, 3, &grant)), [None, None, None]);
    }

    #[test]
    fn a_date_that_the_root_did_not_sign_does_not_count() {
        let mesh = MeshId(who(1).id().0);
        let grant = who(1).grant(who(2).id()).join().issue(UNIX).unwrap();
        let forged = Statement { serial: 2 * NOW, ..grant.chain()[0].0.clone() };
        let padded = [&[2][..], &grant.to_vec()[1..], &forged.to_vec()[..]].concat();
        assert_eq!(Grant::decode_exact(&padded).unwrap().dated_by_root(&mesh), NOW);
    }
}
