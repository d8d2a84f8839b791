//! A grant: statements in a row, the first about who shows it, the last from the root.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use thiserror::Error;

use super::guard::{check, covers};
use super::{GRANT, LONGEST, Right, SHOWABLE};
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::handshake::MAX_GRANT;
use crate::identity::{EntityId, Identity, IdentityError, MeshId, armour, unarmour};
use crate::statement::{Issuer, MAX_BODY, MAX_KEY, Micros, Statement, StatementError};
use crate::time::Duration;

/// Most statements of a grant.
const MAX_CHAIN: u64 = 8;
/// Before the text of a grant.
const PREFIX: &str = "ng1";

/// What one statement of a grant gives: the body of kind 4.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantSays {
    /// To whom.
    pub to: EntityId,
    /// How often it may be passed on.
    pub hops: u8,
    /// Bits of rights, and on which name; `plant/*` is all below `plant`. Bits that nobody knows give nothing.
    pub rights: Vec<(u16, String)>,
}

impl GrantSays {
    pub(super) fn gives(&self, right: Right, name: &str) -> bool {
        self.on(right).any(|on| covers(on, name))
    }

    /// All that it gives.
    pub fn all(&self) -> impl Iterator<Item = (Right, &str)> {
        Right::ALL.into_iter().flat_map(|right| self.on(right).map(move |on| (right, on)))
    }

    /// The names and patterns for which it gives a right.
    pub(super) fn on(&self, right: Right) -> impl Iterator<Item = &str> {
        let rights = self.rights.iter().filter(move |(rights, _)| rights & right as u16 != 0);
        rights.map(|(_, on)| on.as_str())
    }

    /// Which of these rights it gives on a name or pattern.
    fn among(&self, rights: u16, on: &str) -> u16 {
        let wide = self.rights.iter().filter(|(_, wide)| covers(wide, on));
        wide.fold(0, |all, (mine, _)| all | mine) & rights
    }

    /// Whether who has this may pass on the other one.
    fn has(&self, other: &Self) -> bool {
        self.hops > other.hops && other.rights.iter().all(|(rights, on)| self.among(*rights, on) == *rights)
    }
}

impl Wire for GrantSays {
    const NAME: &'static str = "grant-says";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (value, limit) = (r.rest().len() as u64, MAX_BODY as u64);
        if value > limit {
            return Err(DecodeError::TooLarge { what: "length of a grant", value, limit });
        }
        let (to, hops) = (EntityId(r.array("entity id")?), r.u8("hops")?);
        let mut rights = Vec::new();
        while !r.is_empty() {
            let bits = r.u16("rights")?;
            let on = core::str::from_utf8(r.bytes(MAX_KEY, "name")?);
            rights.push((bits, on.map_err(|_| DecodeError::Invalid("name"))?.into()));
        }
        Ok(Self { to, hops, rights })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.put(&self.to.0)?;
        w.u8(self.hops)?;
        self.rights.iter().try_for_each(|(bits, on)| {
            w.u16(*bits)?;
            w.bytes(on.as_bytes())
        })
    }
}

/// What somebody may do in a mesh, signed by its root, or by others who may pass on what they have. Public: it helps only the
/// node that it names. It is a line of text, too (`to_string`, `parse`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    chain: Vec<(Statement, GrantSays)>,
}

impl Grant {
    pub(super) fn chain(&self) -> &[(Statement, GrantSays)] {
        &self.chain
    }

    /// What its parts give, that of who shows it first.
    pub fn says(&self) -> impl Iterator<Item = &GrantSays> {
        self.chain.iter().map(|(_, says)| says)
    }

    /// Whether each part of it is signed by whom it names, for this mesh. Takes 70 µs for each.
    pub fn is_signed(&self, mesh: &MeshId) -> bool {
        self.chain.iter().all(|(said, _)| said.check(mesh, true).is_ok())
    }

    /// The same of the part by which it was given to whom it is for. That one can put anything behind it.
    pub fn was_given_in(&self, mesh: &MeshId) -> bool {
        self.chain.first().is_some_and(|(said, _)| said.check(mesh, true).is_ok())
    }

    /// [`Self::is_signed`] of bytes that may be one; nothing needs no signature.
    pub fn are_signed(mesh: &MeshId, bytes: &[u8]) -> bool {
        bytes.is_empty() || Self::decode_exact(bytes).is_ok_and(|grant| grant.is_signed(mesh))
    }

    /// When the newest part of it was said. What is revoked later includes it.
    pub fn serial(&self) -> Micros {
        self.chain.iter().map(|(said, _)| said.serial).max().unwrap_or(0)
    }

    /// When it was given to whom it is for. Who revokes that node says so then, or later.
    pub fn since(&self) -> Micros {
        self.chain.first().map_or(0, |(said, _)| said.serial)
    }

    /// When somebody signed the newest of his parts; 0: none is his.
    pub fn signed_by(&self, who: &EntityId) -> Micros {
        let his = self.chain.iter().filter(|(said, _)| said.issuer == *who);
        his.map(|(said, _)| said.serial).max().unwrap_or(0)
    }

    /// When the root of a mesh signed the newest of its parts; 0: none is the root's. Whoever shows a grant can put anything behind it, so
    /// their signatures are checked: 70 µs for each.
    pub fn dated_by_root(&self, mesh: &MeshId) -> Micros {
        let all = self.chain.iter().map(|(said, _)| said);
        let signed = all.filter(|said| said.issuer.0 == mesh.0 && said.check(mesh, true).is_ok());
        signed.map(|said| said.serial).max().unwrap_or(0)
    }

    /// How often it may be passed on.
    pub fn hops(&self) -> u8 {
        self.chain.first().map_or(0, |(_, says)| says.hops)
    }

    /// Who passed it on, the last one first; nobody if it is from the root itself. Each of them can revoke it.
    pub fn deputies(&self) -> impl Iterator<Item = EntityId> {
        let root = self.mesh().0;
        self.chain.iter().map(|(said, _)| said.issuer).take_while(move |by| by.0 != root)
    }

    /// For whom it is.
    pub fn to(&self) -> EntityId {
        self.chain.first().map_or(EntityId([0; 32]), |(_, says)| says.to)
    }

    /// Who gave it.
    pub fn by(&self) -> EntityId {
        self.chain.first().map_or(EntityId([0; 32]), |(said, _)| said.issuer)
    }

    /// When its first part is over, as time since 1970.
    pub fn ends(&self) -> Duration {
        Duration::from_micros(self.chain.iter().map(|(said, _)| end(said)).min().unwrap_or(0))
    }

    /// The same for the same node once more, from `by`, who gave it: for when it ends. `None` if somebody else did. What
    /// was passed on needs [`Granting::under`] again.
    pub fn again<'a>(&self, by: &'a Identity) -> Option<Granting<'a>> {
        let (said, says) = self.chain.first().filter(|(said, _)| said.issuer == by.id())?;
        let mesh = MeshId(said.key[..].try_into().unwrap_or(said.issuer.0));
        Some(Granting { mesh, says: says.clone(), ..by.grant(says.to) })
    }

    /// Whether it does for another one: it gives the same to the same node, by the same issuers.
    pub fn replaces(&self, old: &Self) -> bool {
        self.says().next() == old.says().next() && self.issuers().eq(old.issuers())
    }

    /// The rights that another one gives, and this one does not.
    fn lacks<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (Right, &'a str)> {
        let gives = |grant: &Self, right, on: &str| grant.says().all(|says| says.gives(right, on));
        let named = other.says().flat_map(GrantSays::all);
        named.filter(move |(right, on)| gives(other, *right, on) && !gives(self, *right, on))
    }

    /// Whether a right would be lost with it in place of another one, which its issuer has not left out since: it is the earlier one, or
    /// somebody has put it below a grant that gives less.
    pub(crate) fn takes_from(&self, old: &Self) -> bool {
        let names = |right, on: &str| self.says().next().is_some_and(|says| says.gives(right, on));
        self.lacks(old).any(|(right, on)| self.since() < old.since() || names(right, on))
    }

    /// Whether another one was given later, and does all that this one does for longer.
    pub(crate) fn is_outdone_by(&self, other: &Self) -> bool {
        self.since() < other.since() && self.ends() < other.ends() && self.is_within(other)
    }

    /// Whether another one does all that this one does, for at least as long.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        self.ends() <= other.ends() && self.hops() <= other.hops() && other.lacks(self).next().is_none()
    }

    /// Names all of it, as it is shown.
    pub(crate) fn digest(&self) -> [u8; 16] {
        Self::digest_of(&self.to_vec())
    }

    /// The same of bytes that may be one.
    pub(crate) fn digest_of(bytes: &[u8]) -> [u8; 16] {
        blake3::hash(bytes).as_bytes().first_chunk().copied().unwrap_or_default()
    }

    /// Whether its first part names the right to join.
    pub(super) fn is_to_join(&self) -> bool {
        self.says().next().is_some_and(|says| says.gives(Right::Join, ""))
    }

    fn issuers(&self) -> impl Iterator<Item = EntityId> {
        self.chain.iter().map(|(said, _)| said.issuer)
    }

    /// What somebody had who passed this on, or something on which it rests. `None`: he did not.
    pub fn passed_on_by(&self, who: &EntityId) -> Option<Self> {
        let at = self.chain.iter().position(|(said, _)| said.issuer == *who)?;
        let chain = self.chain.get(at + 1..).filter(|chain| !chain.is_empty())?;
        Some(Self { chain: chain.to_vec() })
    }

    /// Without what stands behind the first part that `root` signed. Nobody judges that, so whoever shows a grant can put anything there,
    /// and with it choose what [`Self::mesh`] says.
    #[must_use]
    pub fn up_to(mut self, root: &EntityId) -> Self {
        let end = self.chain.iter().position(|(said, _)| said.issuer == *root);
        self.chain.truncate(end.map_or(usize::MAX, |end| end + 1));
        self
    }

    /// Without what stands behind the first part that was signed [as by a guard](Granting::in_mesh): that was the end when it was made.
    #[must_use]
    pub fn up_to_guard(mut self) -> Self {
        let end = self.chain.iter().position(|(said, _)| !said.key.is_empty());
        self.chain.truncate(end.map_or(usize::MAX, |end| end + 1));
        self
    }

    /// Whether it is over when `by` [revokes](super::Over::Node) a node.
    pub fn rests_on(&self, node: &EntityId, by: &EntityId) -> bool {
        let of_it = |(said, says): &(Statement, GrantSays)| says.to == *node || said.issuer == *node;
        let at = self.chain.iter().position(of_it);
        at.is_some_and(|at| self.chain.iter().skip(at).any(|(above, _)| above.issuer == *by))
    }

    /// Whether it is over when this one is [revoked](super::Over::Grant).
    pub fn rests_on_grant(&self, revoked: &Self) -> bool {
        self.chain.iter().any(|(said, _)| name(said) == revoked.name())
    }

    /// Whether it is over when the issuer of another one revokes [all that is older](super::Over::Everything) than that.
    pub fn rests_on_older(&self, than: &Self) -> bool {
        let top = self.chain.iter().rposition(|(said, _)| said.issuer == than.by());
        top.is_some_and(|top| self.chain[..=top].iter().any(|(said, _)| said.serial < than.since()))
    }

    /// The mesh for which it is.
    pub fn mesh(&self) -> MeshId {
        let of = |(said, _): &(Statement, _)| said.key[..].try_into().unwrap_or(said.issuer.0);
        MeshId(self.chain.last().map_or([0; 32], of))
    }

    /// Names its first part, to [revoke](super::Over::Grant) that alone.
    pub fn name(&self) -> [u8; 16] {
        self.chain.first().map_or([0; 16], |(said, _)| name(said))
    }
}

/// Of a statement. Its signature has no part in it, as others can change that; nor has what stands beside it in a grant.
pub(super) fn name(said: &Statement) -> [u8; 16] {
    let mut all = said.to_vec();
    all.truncate(all.len() - said.signature.len());
    blake3::hash(&all).as_bytes().first_chunk().copied().unwrap_or_default()
}

/// When a part of a grant is over, as its issuer's clock has it.
pub(super) fn end(said: &Statement) -> Micros {
    said.end().min(said.serial.saturating_add(u64::from(LONGEST) * 1_000_000))
}

impl Wire for Grant {
    const NAME: &'static str = "grant";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let count = r.varint("count of grants")?;
        if !(1..=MAX_CHAIN).contains(&count) {
            return Err(DecodeError::TooLarge { what: "count of grants", value: count, limit: MAX_CHAIN });
        }
        let mut chain = Vec::new();
        for _ in 0..count {
            let said = Statement::decode(r)?;
            if said.kind != GRANT {
                return Err(DecodeError::Invalid("kind of a grant"));
            }
            let says = GrantSays::decode_exact(&said.body)?;
            chain.push((said, says));
        }
        Ok(Self { chain })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.varint(self.chain.len() as u64)?;
        self.chain.iter().try_for_each(|(said, _)| said.encode(w))
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&armour(PREFIX, self.to_vec()))
    }
}

impl FromStr for Grant {
    type Err = IdentityError;
    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let grant = Self::decode_exact(&unarmour(PREFIX, "grant", text)?);
        let grant = grant.map_err(|_| IdentityError::BadText("grant"))?;
        if grant.is_signed(&grant.mesh()) { Ok(grant) } else { Err(IdentityError::BadSignature) }
    }
}

/// Why nothing was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum GrantError {
    /// It says nothing.
    #[error("a grant has to give something: `join`, or a right on a name, like `bear` and `read`")]
    Empty,
    /// A name is none, and no pattern either.
    #[error(
        "a `*` stands for other names only at the end, by itself or behind a `/`: `plant/*` is all below `plant`"
    )]
    Pattern,
    /// More is passed on than there is.
    #[error(
        "who passes on a grant can give only what it gives, and with fewer hops: nobody would believe this one"
    )]
    More,
    /// It would hold for too long.
    #[error("a grant for {0:?} is asked for, and none holds longer than {limit} days", limit = LONGEST / 86_400)]
    Ttl(Duration),
    /// It could not be shown.
    #[error(
        "the grant has {0} bytes, and at most {1} can be shown: name fewer or shorter names, or give `join` in a grant of its own"
    )]
    TooLong(usize, usize),
    /// A name is too long.
    #[error(transparent)]
    Statement(#[from] StatementError),
}

/// A grant that is being made, by [`Identity::grant`].
#[must_use]
pub struct Granting<'a> {
    by: &'a Identity,
    mesh: MeshId,
    under: Option<&'a Grant>,
    says: GrantSays,
    ttl: Duration,
}

impl fmt::Debug for Granting<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Granting").field("says", &self.says).field("ttl", &self.ttl).finish_non_exhaustive()
    }
}

impl Identity {
    /// Gives something to a node. This identity is the root of a mesh, may [pass on](Granting::under) what it has, or
    /// [guards](super::Guard::by) a name in [some mesh](Granting::in_mesh).
    pub fn grant(&self, to: EntityId) -> Granting<'_> {
        let says = GrantSays { to, hops: 0, rights: Vec::new() };
        let mesh = MeshId(self.id().0);
        Granting { by: self, mesh, under: None, says, ttl: Duration::from_secs(LONGEST.into()) }
    }
}

impl<'a> Granting<'a> {
    /// It may be a member of the mesh.
    pub fn join(self) -> Self {
        self.right(Right::Join, "")
    }

    /// It may bear this name, or with `plant/*` all names below `plant`.
    pub fn bear(self, name: &str) -> Self {
        self.right(Right::Bear, name)
    }

    /// It may read what is kept under this name, or pattern.
    pub fn read(self, name: &str) -> Self {
        self.right(Right::Read, name)
    }

    /// It may write under this name, or pattern.
    pub fn write(self, name: &str) -> Self {
        self.right(Right::Write, name)
    }

    /// It may call this service, or all of a pattern.
    pub fn call(self, service: &str) -> Self {
        self.right(Right::Call, service)
    }

    /// It may offer something under this name, or pattern: serve calls, keep events.
    pub fn host(self, name: &str) -> Self {
        self.right(Right::Host, name)
    }

    /// It may find what others offer under this name, or pattern, where that is guarded.
    pub fn see(self, name: &str) -> Self {
        self.right(Right::See, name)
    }

    /// It may overrule a majority under this name, or pattern, where that is guarded: recover a replicated log.
    pub fn force(self, name: &str) -> Self {
        self.right(Right::Force, name)
    }

    /// All that another grant gives to whom it is for. Take only one [that counts](super::Authority::joins).
    pub fn like(mut self, grant: &Grant) -> Self {
        for (rights, on) in grant.says().next().into_iter().flat_map(|says| &says.rights) {
            // Who passed it on may have named more than he had.
            let right = (grant.says().fold(*rights, |rights, says| says.among(rights, on)), on.clone());
            if right.0 != 0 && !self.says.rights.contains(&right) {
                self.says.rights.push(right);
            }
        }
        self
    }

    /// A right on a name, or pattern.
    pub fn right(mut self, right: Right, on: &str) -> Self {
        self.says.rights.push((right as u16, on.into()));
        self
    }

    /// How often it may be passed on; without this it may not.
    pub const fn hops(mut self, hops: u8) -> Self {
        self.says.hops = hops;
        self
    }

    /// For how long it holds: a year at most, which is also what it is without this.
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// In which mesh, if who signs guards a name there, and is not its root.
    pub const fn in_mesh(mut self, mesh: MeshId) -> Self {
        self.mesh = mesh;
        self
    }

    /// Passes on what this grant gives to who signs.
    pub const fn under(mut self, grant: &'a Grant) -> Self {
        self.under = Some(grant);
        self
    }

    /// Signs it. It begins at `unix`, the time since 1970.
    pub fn issue(self, unix: Duration) -> Result<Grant, GrantError> {
        let Self { by, mesh, under, says, ttl } = self;
        let seconds = ttl.as_secs().saturating_add(u64::from(ttl.subsec_nanos() > 0));
        let seconds = u32::try_from(seconds).ok().filter(|seconds| *seconds <= LONGEST);
        let seconds = seconds.ok_or(GrantError::Ttl(ttl))?;
        if says.rights.is_empty() {
            return Err(GrantError::Empty);
        }
        says.rights.iter().try_for_each(|(_, on)| check(on))?;
        if under.and_then(|under| under.chain.first()).is_some_and(|(_, above)| !above.has(&says)) {
            return Err(GrantError::More);
        }
        let mesh = under.map_or(mesh, Grant::mesh);
        let key = if under.is_some() || mesh.0 == by.id().0 { &[][..] } else { &mesh.0 };
        let now = u64::try_from(unix.as_micros()).unwrap_or(u64::MAX);
        let said = Issuer::new(mesh, by.clone()).issue(now, GRANT, key, seconds, &says.to_vec())?;
        let mut chain = alloc::vec![(said, says)];
        chain.extend(under.into_iter().flat_map(|under| under.chain.iter().cloned()));
        let grant = Grant { chain };
        let joins = grant.chain.first().is_some_and(|(_, says)| says.on(Right::Join).next().is_some());
        // What lets somebody in has to fit into the handshake.
        let (len, most) = (grant.to_vec().len(), if joins { MAX_GRANT } else { SHOWABLE });
        if len > most { Err(GrantError::TooLong(len, most)) } else { Ok(grant) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::void_in;
    use super::*;

    #[test]
    fn what_is_put_behind_the_root_does_not_spoil_a_revocation() {
        let [root, deputy, node] = [1, 2, 3].map(|seed| Identity::from_seed(&[seed; 32]));
        let (mesh, now) = (MeshId(root.id().0), Duration::from_secs(1_800_000_000));
        let first = root.grant(deputy.id()).join().hops(1).issue(now).unwrap();
        let second = deputy.grant(node.id()).join().under(&first).issue(now).unwrap();
        let padded = Grant { chain: [&second.chain[..], &second.chain[..1]].concat() };
        let is_revoked = |shown: &Grant| {
            let held = shown.passed_on_by(&deputy.id()).unwrap();
            held.void(&deputy, shown.since(), Some(node.id())).unwrap().check(&mesh, true).is_ok()
        };
        assert!(padded.is_signed(&mesh) && !is_revoked(&padded));
        let cut = padded.up_to(&root.id());
        assert!(cut == second && is_revoked(&cut));
    }

    #[test]
    fn a_void_brings_only_a_grant_by_which_others_believe_it() {
        let [root, deputy, node] = [1, 2, 3].map(|seed| Identity::from_seed(&[seed; 32]));
        let (mesh, now) = (MeshId(root.id().0), Duration::from_secs(1_800_000_000));
        let day = Duration::from_secs(86_400);
        let held = |to: &Identity, hops, at| root.grant(to.id()).join().hops(hops).issue(at).unwrap();
        let brings = |held: &[Grant]| {
            let said =
                void_in(mesh, &deputy, now.as_micros() as Micros, Some(node.id()), held.to_vec()).unwrap();
            assert_eq!(said.check(&mesh, true), Ok(()));
            Grant::decode_exact(&said.body).ok()
        };
        let (old, new) = (held(&deputy, 1, now - day), held(&deputy, 1, now));
        let own = node.grant(deputy.id()).join().hops(1).issue(now).unwrap();
        let mut bent = new.clone();
        bent.chain[0].0.serial += 1;
        let padded = Grant { chain: [&new.chain[..], &own.chain[..]].concat() };
        let worthless =
            [own, bent, held(&node, 1, now), held(&deputy, 0, now), held(&deputy, 1, now - day * 800)];
        assert_eq!(brings(&worthless), None);
        assert_eq!(brings(&[old.clone(), padded]), Some(new));
        // Nobody wins by a grant that he made later.
        let below = |seed, at| {
            let above = Identity::from_seed(&[seed; 32]);
            above.grant(deputy.id()).join().hops(1).under(&held(&above, 2, at)).issue(at).unwrap()
        };
        let (given, lent) = (below(4, now - day), below(5, now));
        assert_eq!(brings(&[given.clone(), lent.clone()]), Some(given));
        assert_eq!(brings(&[lent, old.clone()]), Some(old));
    }
}
