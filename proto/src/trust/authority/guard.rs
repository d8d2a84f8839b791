//! Names and patterns, and guards: who may do something with them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::iter::once;
use core::ops::Bound;

use super::{GrantError, Right};
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::identity::{EntityId, Identity, MeshId};
use crate::statement::{GUARD, Issuer, MAX_BODY, MAX_KEY, Micros, Statement, StatementError};

/// What all names of a pattern begin with; `None`: it is a name.
pub(super) fn above(on: &str) -> Option<&str> {
    on.strip_suffix('*').filter(|above| above.is_empty() || above.ends_with('/'))
}

/// Whether a name or pattern has all names of another one.
pub fn covers(on: &str, asked: &str) -> bool {
    on == asked || above(on).is_some_and(|above| asked.starts_with(above))
}

/// Refuses what nobody could guard or grant, and what looks like a pattern and is none.
pub(super) fn check(on: &str) -> Result<(), GrantError> {
    if on.len() > MAX_KEY {
        return Err(StatementError::TooLong { what: "name", len: on.len(), limit: MAX_KEY }.into());
    }
    let star = on.find('*');
    if star.is_some_and(|at| at + 1 < on.len() || above(on).is_none()) {
        Err(GrantError::Pattern)
    } else {
        Ok(())
    }
}

/// A name or pattern, and all patterns that cover it and may be guarded, from the narrowest on.
fn around(asked: &str) -> impl Iterator<Item = String> {
    let inner = above(asked).map_or(asked, |above| above.strip_suffix('/').unwrap_or(above));
    let patterns = inner.rmatch_indices('/').filter(|(at, _)| at + 2 <= MAX_KEY);
    let patterns = patterns.map(|(at, _)| format!("{}*", &inner[..=at]));
    once(asked.into()).chain(patterns).chain(once("*".into()))
}

/// Says who may do something with a name, or with all names of a pattern: the entities that it names, and nodes with a grant from them.
///
/// [Signed by the root](Guard::issue) of a mesh it applies to every node; [given to a node](super::Authority::guard) it applies to requests to
/// that node. Without rights it removes the previous guard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guard {
    /// Bits of the rights for which it speaks.
    pub(super) rights: u16,
    /// Whose grants count.
    pub(super) guards: Vec<EntityId>,
    /// Who bears one of these needs no grant; the empty one: every member.
    pub(super) open_to: Vec<String>,
}

impl Guard {
    /// Guards these rights. Nobody but the root has them yet.
    pub fn new(rights: impl IntoIterator<Item = Right>) -> Self {
        let rights = rights.into_iter().fold(0, |all, right| all | right as u16);
        Self { rights, ..Self::default() }
    }

    /// Allows this entity, and nodes with a grant from it.
    pub fn by(mut self, guard: EntityId) -> Self {
        self.guards.push(guard);
        self
    }

    /// Allows nodes that were granted to bear this name, or one that this pattern covers. The empty name allows nobody, so a forgotten value
    /// opens nothing.
    pub fn open_to(mut self, name: &str) -> Self {
        if !name.is_empty() {
            self.open_to.push(name.into());
        }
        self
    }

    /// Allows nodes that were granted to bear this name, or one above or below it: for `@eu/plant` also `@eu` and `@eu/plant/7`, but not
    /// `@eu/dock`.
    pub fn open_along(self, name: &str) -> Self {
        let above = name.match_indices('/').map(|(at, _)| &name[..at]);
        let guard = above.fold(self, |guard, above| guard.open_to(above)).open_to(name);
        if name.is_empty() { guard } else { guard.open_to(&format!("{name}/*")) }
    }

    /// Allows every member.
    pub fn open(mut self) -> Self {
        self.open_to.push(String::new());
        self
    }

    /// What the root says to guard a name, or a pattern such as `plant/*`, for everybody. It holds until it says something else of the same
    /// one.
    ///
    /// # Errors
    ///
    /// [`GrantError::Pattern`]: a `*` is not at the end; [`GrantError::Statement`]: a name has more than 64 bytes, or all of it more than 4,096.
    pub fn issue(&self, root: &Identity, now: Micros, on: &str) -> Result<Statement, GrantError> {
        self.check(on)?;
        let mut issuer = Issuer::new(MeshId(root.id().0), root.clone());
        Ok(issuer.issue(now, GUARD, on.as_bytes(), u32::MAX, &self.to_vec())?)
    }

    /// Whether it can guard this name or pattern. Fails as [`Self::issue`] does.
    pub fn check(&self, on: &str) -> Result<(), GrantError> {
        check(on)?;
        let len = self.to_vec().len();
        if len > MAX_BODY {
            return Err(StatementError::TooLong { what: "guard", len, limit: MAX_BODY }.into());
        }
        self.open_to.iter().try_for_each(|name| check(name))
    }

    /// What somebody else's program said, and this one cannot read: only the root may, and whom it lets.
    pub(crate) fn unknown() -> Self {
        Self { rights: u16::MAX, ..Self::default() }
    }

    /// Whether it speaks for no right, and so ends the one before.
    pub const fn is_over(&self) -> bool {
        self.rights == 0
    }

    /// Whose grants count beside those of the root.
    pub fn guards(&self) -> &[EntityId] {
        &self.guards
    }

    /// Who bears one of these names needs no grant; if one is empty, nobody does.
    pub fn opens(&self) -> &[String] {
        &self.open_to
    }

    /// Whether it speaks for a right. For others the next wider guard decides.
    pub const fn speaks_for(&self, right: Right) -> bool {
        self.rights & right as u16 != 0
    }
}

impl Wire for Guard {
    const NAME: &'static str = "guard";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (value, limit) = (r.rest().len() as u64, MAX_BODY as u64);
        if value > limit {
            return Err(DecodeError::TooLarge { what: "length of a guard", value, limit });
        }
        let rights = r.u16("rights")?;
        let count = r.varint("count of guards")?;
        let guards = (0..count).map(|_| r.array("entity id").map(EntityId)).collect::<Result<_, _>>()?;
        let mut open_to = Vec::new();
        while !r.is_empty() {
            let name = core::str::from_utf8(r.bytes(MAX_KEY, "name")?);
            open_to.push(name.map_err(|_| DecodeError::Invalid("name"))?.into());
        }
        Ok(Self { rights, guards, open_to })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u16(self.rights)?;
        w.varint(self.guards.len() as u64)?;
        self.guards.iter().try_for_each(|id| w.put(&id.0))?;
        self.open_to.iter().try_for_each(|name| w.bytes(name.as_bytes()))
    }
}

/// All guards of one who may set some, by what they are on, and since when.
#[derive(Clone, Debug, Default)]
pub(super) struct Guards(BTreeMap<String, (Micros, Guard)>);

impl Guards {
    /// Of one name the newest counts. Answers whether this is it.
    pub(super) fn set(&mut self, on: &str, since: Micros, guard: Guard) -> bool {
        let is_new = self.0.get(on).is_none_or(|(before, _)| *before <= since);
        if is_new {
            self.0.insert(on.into(), (since, guard));
        }
        is_new
    }

    /// The one on exactly this name or pattern.
    pub(super) fn on(&self, on: &str) -> Option<&Guard> {
        self.0.get(on).map(|(_, guard)| guard)
    }

    /// Whether one of them speaks for a right.
    pub(super) fn speak_for(&self, right: Right) -> bool {
        self.0.values().any(|(_, guard)| guard.speaks_for(right))
    }

    /// Whether somebody's grants may count.
    pub(super) fn name(&self, who: &EntityId) -> bool {
        self.0.values().any(|(_, guard)| guard.guards.contains(who))
    }

    /// To whose bearers all guards are open that decide about this: names and patterns. The empty name is every member.
    pub(super) fn opens(&self, right: Right, asked: &str) -> Vec<String> {
        let deciding =
            || self.decide(right, asked).filter_map(|(_, guard)| guard).map(|(_, guard)| &guard.open_to);
        let lets_in = |name: &str| {
            let is_open = |on: &String| on.is_empty() || !name.is_empty() && covers(on, name);
            deciding().all(|open| open.iter().any(is_open))
        };
        if lets_in("") {
            return [String::new()].into();
        }
        let names: BTreeSet<_> =
            deciding().flatten().filter(|name| !name.is_empty() && lets_in(name)).collect();
        names.into_iter().cloned().collect()
    }

    /// Which guards decide, each for a part of what is asked. The first is for all that has no narrower one; nobody may have set it.
    pub(super) fn decide<'a>(
        &'a self,
        right: Right,
        asked: &'a str,
    ) -> impl Iterator<Item = (&'a str, Option<&'a (Micros, Guard)>)> {
        let speaks = move |(_, guard): &(Micros, Guard)| guard.speaks_for(right);
        let narrowest = around(asked).find_map(|on| self.0.get(&on).filter(|guard| speaks(guard)));
        let within = above(asked).filter(|_| !planted!(WithinIgnored)).into_iter().flat_map(move |above| {
            let from = self.0.range::<str, _>((Bound::Included(above), Bound::Unbounded));
            from.take_while(move |(on, _)| on.starts_with(above))
        });
        let within = within.filter(move |(on, guard)| *on != asked && speaks(guard));
        once((asked, narrowest)).chain(within.map(|(on, guard)| (on.as_str(), Some(guard))))
    }
}
