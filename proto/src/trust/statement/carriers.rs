//! Anybody can make up keys, and nobody knows whom the guards of other nodes name. So the void of such a key takes the room of the member
//! that *carries* it: the node at which it was said, which signs for that. `docs/protocol/authority.md` has the rules.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{MAX_KEY, Statement, StatementError, VOID};
use crate::codec::{Reader, Wire};
use crate::identity::{EntityId, MeshId};

/// Most bytes that one whom the root admitted carries, with all below him. Each has a quarter of the room of who admitted it.
const ROOM: usize = 512 << 10;
/// Most statements of a body: that of the carrier, and as many as fit into a grant to join.
const MAX_PARTS: u64 = 4;

/// Whose room a void takes.
pub(crate) struct Carriers {
    /// From the one whom the root admitted down to the carrier. The root may carry, too: then that alone.
    pub(crate) line: Vec<EntityId>,
    /// The root's statement in the body.
    pub(crate) top: Statement,
}

impl Carriers {
    /// `None`: it is no void that somebody carries. Whoever checks a void checks the signatures in its body, too.
    pub(crate) fn of(mesh: &MeshId, said: &Statement) -> Option<Self> {
        let mut r = (said.kind == VOID).then_some(Reader::new(&said.body))?;
        let count = r.varint("count of grants").ok().filter(|count| (1..=MAX_PARTS).contains(count))?;
        let mut top = Statement::decode(&mut r).ok()?;
        if top.body != Self::consent(&said.issuer) || top.key != said.slot().0 {
            return None;
        }
        let (mut line, mut hops) = (Vec::new(), None);
        for _ in 1..count {
            let part = Statement::decode(&mut r).ok()?;
            let (more, rights) = part.body.strip_prefix(&top.issuer.0[..])?.split_first()?;
            // Who got some other right from a member has no part in its room.
            if top.issuer.0 == mesh.0 || Some(*more) <= hops || !gives_join(rights) {
                return None;
            }
            line.insert(0, top.issuer);
            hops = Some(*more);
            top = part;
        }
        if line.is_empty() {
            line.push(top.issuer);
        }
        (top.issuer.0 == mesh.0 && r.is_empty()).then_some(Self { line, top })
    }

    /// The body of the carrier's statement: a grant for the issuer of the void, with no hops and no rights.
    pub(crate) fn consent(issuer: &EntityId) -> Vec<u8> {
        [&issuer.0[..], &[0]].concat()
    }

    /// The rooms in which the void counts, the widest first.
    fn rooms(&self) -> impl Iterator<Item = &[EntityId]> {
        (1..=self.line.len()).map(move |depth| &self.line[..depth])
    }
}

/// Whether the right to join, the lowest bit, is among those of a grant.
fn gives_join(rights: &[u8]) -> bool {
    let mut r = Reader::new(rights);
    let next = || r.u16("rights").ok().zip(r.bytes(MAX_KEY, "name").ok());
    core::iter::from_fn(next).any(|(bits, on)| bits & 1 != 0 && matches!(on, [] | [b'*']))
}

/// The bytes that members carry. A room is named by a whole line: anybody may grant to an honest member, and gets no part of its room by that.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Carried(BTreeMap<Vec<EntityId>, usize>);

impl Carried {
    pub(super) fn add(&mut self, by: &Carriers, bytes: usize) {
        for room in by.rooms() {
            *self.0.entry(room.to_vec()).or_default() += bytes;
        }
    }

    pub(super) fn remove(&mut self, by: &Carriers, bytes: usize) {
        for room in by.rooms() {
            match self.0.get_mut(room) {
                Some(used) if *used > bytes => *used -= bytes,
                _ => _ = self.0.remove(room),
            }
        }
    }

    /// Whether so many bytes fit, if they take the place of `old`.
    pub(super) fn fits(
        &self,
        by: &Carriers,
        bytes: usize,
        old: Option<&(Carriers, usize)>,
    ) -> Result<(), StatementError> {
        for room in by.rooms() {
            let freed = old.filter(|(old, _)| old.line.starts_with(room)).map_or(0, |(_, bytes)| *bytes);
            let bytes = (self.0.get(room).unwrap_or(&0) + bytes).saturating_sub(freed);
            let limit = ROOM >> (2 * (room.len() - 1));
            if bytes > limit {
                return Err(StatementError::CarriesTooMuch { bytes, limit });
            }
        }
        Ok(())
    }
}
