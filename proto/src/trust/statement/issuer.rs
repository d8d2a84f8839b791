//! What this node says itself.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::book::{MAX_MESH, is_mesh, room};
use super::{GIVEN, GUARD, MAX_BODY, MAX_KEY, Micros, Slot, Statement, StatementError, VOID};
use crate::codec::Wire;
use crate::identity::{EntityId, Identity, MeshId};

/// So often in [`WHILE`] a slot of this node is overtaken before that is taken for another's work.
const STRANGE: usize = 3;
/// In microseconds.
const WHILE: Micros = 60_000_000;

/// What an issuer makes of a statement in its own name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Heard {
    /// It said that, or something newer.
    Mine,
    /// It said that in an earlier life, with a clock that was ahead: this is to be said now, above it.
    Again(Statement),
    /// The same, for the third time in a minute and one slot: somebody else uses this identity.
    InUse(Statement),
}

/// One identity's own statements in one mesh. Nothing of it is stored: what others remember of an earlier life is
/// overtaken when it comes back.
pub struct Issuer {
    mesh: MeshId,
    identity: Identity,
    /// No serial up to here is used again.
    last: Micros,
    own: BTreeMap<Slot, Statement>,
    /// Slots that were overtaken, and when.
    strange: Vec<(Slot, Micros)>,
}

impl core::fmt::Debug for Issuer {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "Issuer({:?}, {} statements)", self.identity.id(), self.own.len())
    }
}

impl Issuer {
    /// Says nothing yet.
    pub const fn new(mesh: MeshId, identity: Identity) -> Self {
        Self { mesh, identity, last: 0, own: BTreeMap::new(), strange: Vec::new() }
    }

    /// Who it is.
    pub fn id(&self) -> EntityId {
        self.identity.id()
    }

    /// All that it says now, to be said again before it is over.
    pub fn own(&self) -> impl Iterator<Item = &Statement> {
        self.own.values()
    }

    /// States `body` under `key`, for `ttl` seconds from now on; it takes the place of what stood there. An empty body
    /// withdraws that, and has to live as long as it would have.
    pub fn issue(
        &mut self,
        now: Micros,
        kind: u8,
        key: &[u8],
        ttl: u32,
        body: &[u8],
    ) -> Result<Statement, StatementError> {
        for (what, len, limit) in [("key", key.len(), MAX_KEY), ("body", body.len(), MAX_BODY)] {
            if len > limit {
                return Err(StatementError::TooLong { what, len, limit });
            }
        }
        self.own.retain(|_, statement| !statement.is_over(now));
        let serial = now.max(self.last.saturating_add(1));
        let (issuer, signature) = (self.id(), [0; 64]);
        let unsigned =
            Statement { kind, issuer, serial, ttl, key: key.to_vec(), body: body.to_vec(), signature };
        let slot = unsigned.slot();
        let others = self.own.iter().filter(|(other, s)| **other != slot && is_mesh(s.kind) == is_mesh(kind));
        let bytes = unsigned.to_vec().len() + others.map(|(_, s)| s.to_vec().len()).sum::<usize>();
        let limit = if is_mesh(kind) { MAX_MESH } else { room(&self.mesh, &issuer) - MAX_MESH };
        if bytes > limit {
            return Err(StatementError::TooMuch { bytes, limit });
        }
        let statement = unsigned.signed(&self.mesh, &self.identity);
        self.last = serial;
        self.own.insert(slot, statement.clone());
        Ok(statement)
    }

    /// The same, for at least as long as what it takes the place of: anybody could show that again afterwards.
    pub fn replace(
        &mut self,
        now: Micros,
        kind: u8,
        key: &[u8],
        ttl: u32,
        body: &[u8],
    ) -> Result<Statement, StatementError> {
        let end = self.own.get(&Slot::of(&self.id(), kind, key)).map_or(0, Statement::end);
        let left = end.saturating_sub(now.max(self.last.saturating_add(1))).div_ceil(1_000_000);
        self.issue(now, kind, key, ttl.max(u32::try_from(left).unwrap_or(u32::MAX)), body)
    }

    /// Somebody brings a valid statement in this node's name. What came of a full node is left as it is.
    pub fn hear(&mut self, now: Micros, said: &Statement) -> Heard {
        let slot = said.slot();
        // A withdrawal that is over stands against nothing any more.
        let mine = self.own.get(&slot).filter(|mine| !mine.body.is_empty() || !mine.is_over(now));
        // To withdraw a void would revoke again, and more. Its date may be that of a grant that begins later, and is none to follow.
        if said.kind == VOID || said.is_over(now) || mine.is_some_and(|mine| mine.rank() >= said.rank()) {
            return Heard::Mine;
        }
        self.last = self.last.max(said.serial);
        if [GUARD, GIVEN].contains(&said.kind) {
            // Others still need them.
            return Heard::Mine;
        }
        // What it does not say any more is withdrawn, for as long as it would be believed.
        let left = said.end().saturating_sub(now.max(said.serial)).div_ceil(1_000_000);
        let (ttl, body) = match mine {
            Some(mine) => (mine.ttl, mine.body.clone()),
            None => (u32::try_from(left).unwrap_or(u32::MAX), Vec::new()),
        };
        let Ok(again) = self.issue(now, said.kind, &said.key, ttl, &body) else { return Heard::Mine };
        self.strange.retain(|(_, when)| when.saturating_add(WHILE) > now);
        self.strange.push((slot, now));
        if self.strange.iter().filter(|(other, _)| *other == slot).count() < STRANGE {
            return Heard::Again(again);
        }
        self.strange.retain(|(other, _)| *other != slot);
        Heard::InUse(again)
    }
}
