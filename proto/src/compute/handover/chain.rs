//! Who a daemon is, and who owns it: `owner` statements, each signed by the owner before.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use super::deed::{Deed, reign};
use super::trail::Trail;
use crate::bus::mesh::MAX_NAME;
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::daemon::{count, text};
use crate::exchange::BlobId;
use crate::identity::{EntityId, Identity, IdentityError, MeshId, base32, unbase32};
use crate::statement::{Micros, Statement};

/// Kind of the statements that say who owns a daemon. They are shown, and not flooded.
pub const OWNER: u8 = 7;
/// Most statements of a chain.
pub const MAX_OWNERS: usize = 1024;
/// Most operators of a daemon.
pub(super) const MAX_OPERATORS: usize = 64;

/// Names a daemon for all its life, on whichever node it runs: the hash of the statement of its birth.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DaemonId(pub [u8; 32]);

impl DaemonId {
    /// Its first 8 bytes: the producer of the events that it publishes.
    pub fn number(&self) -> u64 {
        self.0.first_chunk().copied().map_or(0, u64::from_le_bytes)
    }
}

impl fmt::Debug for DaemonId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        BlobId(self.0).fmt(f)
    }
}

/// In the letters of all ids: 52 characters.
impl fmt::Display for DaemonId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&base32(&self.0))
    }
}

impl FromStr for DaemonId {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let bytes = unbase32(text).and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or(IdentityError::BadText("id of a daemon"))
    }
}

/// What the creator of a daemon says of it once and for all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Birth {
    /// 1 to 64 bytes.
    pub name: String,
    /// Who may force another owner, beside the creator: at most 64.
    pub operators: Vec<EntityId>,
    /// Of a fork: the daemon that it was made from, and the image that this had committed.
    pub parent: Option<(DaemonId, BlobId)>,
}

impl Birth {
    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut birth = Self { name: text(r, MAX_NAME, "name")?, ..Self::default() };
        if !r.is_empty() {
            for _ in 0..count(r, MAX_OPERATORS, "operators")? {
                birth.operators.push(EntityId(r.array("operator")?));
            }
        }
        if !r.is_empty() {
            birth.parent = Some((DaemonId(r.array("parent")?), BlobId(r.array("root")?)));
        }
        Ok(birth)
    }

    fn append_to(&self, body: &mut Vec<u8>) {
        let varint = |body: &mut Vec<u8>, value: usize| {
            let (bytes, used) = crate::codec::varint_bytes(value as u64);
            body.extend_from_slice(&bytes[..used]);
        };
        varint(body, self.name.len());
        body.extend_from_slice(self.name.as_bytes());
        if !self.operators.is_empty() || self.parent.is_some() {
            varint(body, self.operators.len());
            body.extend(self.operators.iter().flat_map(|operator| operator.0));
        }
        if let Some((parent, root)) = self.parent {
            body.extend(parent.0.into_iter().chain(root.0));
        }
    }
}

/// The way of a daemon from its birth, or from the last force, to its owner, without the loops: no owner signs twice in it, so it does not
/// grow with each move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    id: DaemonId,
    said: Birth,
    birth: (Statement, Deed),
    moves: Vec<(Statement, Deed)>,
    /// The last statement has its digest. It is empty unless that is a move.
    trail: Trail,
}

fn state(mesh: &MeshId, by: &Identity, now: Micros, key: Vec<u8>, body: Vec<u8>) -> Statement {
    // It is over at once, so nobody floods it. In a chain its age does not count.
    Statement { kind: OWNER, issuer: by.id(), serial: now, ttl: 0, key, body, signature: [0; 64] }
        .signed(mesh, by)
}

fn id_of(birth: &Statement) -> DaemonId {
    DaemonId(*blake3::hash(&Statement { signature: [0; 64], ..birth.clone() }.to_vec()).as_bytes())
}

impl Chain {
    /// That of a new daemon without operators, which its creator owns. The name has 1 to 64 bytes.
    pub fn born(
        mesh: &MeshId,
        creator: &Identity,
        now: Micros,
        name: &str,
        memory: u64,
        random: [u8; 32],
    ) -> Self {
        Self::new(mesh, creator, now, Birth { name: name.into(), ..Birth::default() }, memory, random)
    }

    /// The same with all that a birth can say.
    pub fn new(
        mesh: &MeshId,
        creator: &Identity,
        now: Micros,
        said: Birth,
        memory: u64,
        random: [u8; 32],
    ) -> Self {
        let deed = Deed { epoch: 1, owner: creator.id(), memory, root: BlobId(random) };
        let mut body = deed.body();
        said.append_to(&mut body);
        let birth = state(mesh, creator, now, Vec::new(), body);
        Self { id: id_of(&birth), said, birth: (birth, deed), moves: Vec::new(), trail: Trail::default() }
    }

    /// The chain after an operator has overruled all owners with a deed from [`Deed::forced`]. Ask [`Self::may_force`] before.
    #[must_use]
    pub fn force(&self, mesh: &MeshId, operator: &Identity, now: Micros, deed: Deed) -> Self {
        let force = (state(mesh, operator, now, self.id.0.into(), deed.body()), deed);
        Self { moves: [force].into(), trail: Trail::default(), ..self.clone() }
    }

    /// Whether this node may do that: the creator, and those whom the birth names. Only these can sign its terms.
    pub fn may_force(&self, node: &EntityId) -> bool {
        *node == self.creator() || self.said.operators.contains(node)
    }

    /// The chain up to its force, if it has one.
    pub fn until_force(&self) -> Option<Self> {
        let force = self.moves.first().filter(|_| self.is_forced())?;
        Some(Self { moves: [force.clone()].into(), trail: Trail::default(), ..self.clone() })
    }

    /// Whether its newest statement is a force.
    pub fn ends_with_force(&self) -> bool {
        self.is_forced() && self.moves.len() == 1
    }

    /// Whether it proves to the owner in this deed that the daemon has gone on since, as when that node's directory was restored. It has to
    /// come from that deed, or from a later force. And only a later statement of that node counts, or of one that may force: any other past
    /// owner could make one up.
    pub fn outruns(&self, own: &Deed) -> bool {
        let mut later = self.moves.iter().filter(|(_, deed)| deed.epoch > own.epoch);
        later.any(|(statement, _)| statement.issuer == own.owner || self.may_force(&statement.issuer))
            && (reign(self.deed().epoch) > reign(own.epoch) || self.comes_from(own))
    }

    /// Whether the owner in this deed has passed the daemon on, and this chain is what has become of that. A higher epoch does not show that:
    /// it may be that of another copy.
    pub fn comes_from(&self, earlier: &Deed) -> bool {
        self.deed().epoch > earlier.epoch && self.trail.has(earlier)
    }

    /// Which way the daemon has come, loops included.
    pub const fn trail(&self) -> &Trail {
        &self.trail
    }

    fn is_forced(&self) -> bool {
        reign(self.deed().epoch) > 0
    }

    /// The chain after its owner has given the daemon to another node. Ask [`Self::may_grow`] before.
    #[must_use]
    pub fn give(&self, mesh: &MeshId, owner: &Identity, now: Micros, deed: Deed) -> Self {
        let mut next = Self { trail: self.trail.after(&self.deed(), &deed), ..self.clone() };
        let body = [&deed.body()[..], &next.trail.digest()].concat();
        next.moves.truncate(self.since_first(&owner.id()));
        next.moves.push((state(mesh, owner, now, self.id.0.into(), body), deed));
        next
    }

    /// Whether its owner can pass the daemon on.
    pub fn may_grow(&self) -> bool {
        self.since_first(&self.deed().owner) + 1 < MAX_OWNERS && (self.deed().epoch as u32) < u32::MAX
    }

    /// Behind how many statements a node owned it first. What was before a force does not count.
    fn since_first(&self, node: &EntityId) -> usize {
        let skipped = usize::from(self.is_forced());
        let first = self.links().skip(skipped).position(|(_, deed)| deed.owner == *node);
        first.map_or(self.moves.len(), |at| at + skipped)
    }

    fn links(&self) -> impl Iterator<Item = &(Statement, Deed)> {
        core::iter::once(&self.birth).chain(&self.moves)
    }

    fn last(&self) -> &(Statement, Deed) {
        self.moves.last().unwrap_or(&self.birth)
    }

    /// Of which daemon it is.
    pub const fn id(&self) -> DaemonId {
        self.id
    }

    /// The daemon's name.
    pub fn name(&self) -> &str {
        &self.said.name
    }

    /// Of a fork: see [`Birth::parent`].
    pub const fn parent(&self) -> Option<(DaemonId, BlobId)> {
        self.said.parent
    }

    /// The node that spawned it.
    pub const fn creator(&self) -> EntityId {
        self.birth.1.owner
    }

    /// Under which its durable channels are kept on each node. Its creator and its name never change, and whoever says its terms cannot
    /// choose them.
    pub fn channels_key(&self) -> [u8; 32] {
        *blake3::Hasher::new().update(&self.creator().0).update(self.name().as_bytes()).finalize().as_bytes()
    }

    /// When it was spawned, by the clock of its creator.
    pub const fn born_at(&self) -> Micros {
        self.birth.0.serial
    }

    /// What the newest statement says,
    pub fn deed(&self) -> Deed {
        self.last().1
    }

    /// who signed that,
    pub fn giver(&self) -> EntityId {
        self.last().0.issuer
    }

    /// and when, by its own clock.
    pub fn since(&self) -> Micros {
        self.last().0.serial
    }

    /// Checks all signatures: about 70 µs each. The rest was checked when it was read.
    pub fn check(&self, mesh: &MeshId) -> Result<(), IdentityError> {
        self.check_after(None, None, mesh)
    }

    /// The same, but for the first statements, as far as they are those of a chain that has passed this check for this mesh. The key
    /// of a `peer` was [admitted](EntityId::admit) by the handshake, which costs as much as a signature.
    pub(super) fn check_after(
        &self,
        checked: Option<&Self>,
        peer: Option<EntityId>,
        mesh: &MeshId,
    ) -> Result<(), IdentityError> {
        let same = |checked: &Self| self.links().zip(checked.links()).take_while(|(a, b)| a == b).count();
        let mut rest = self.links().skip(checked.map_or(0, same));
        rest.try_for_each(|(statement, _)| statement.check(mesh, Some(statement.issuer) != peer))
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let wrong = DecodeError::Invalid("owner statement");
        let birth = Statement::decode(r)?;
        let mut body = Reader::new(&birth.body);
        let (deed, said) = (Deed::read(&mut body)?, Birth::read(&mut body)?);
        body.end()?;
        let is_birth = birth.kind == OWNER && birth.key.is_empty() && birth.issuer == deed.owner;
        if !is_birth || deed.epoch != 1 || said.name.is_empty() {
            return Err(wrong);
        }
        let mut chain = Self {
            id: id_of(&birth),
            said,
            birth: (birth, deed),
            moves: Vec::new(),
            trail: Trail::default(),
        };
        let mut digest = None;
        for _ in 0..count(r, MAX_OWNERS - 1, "moves")? {
            let (next, last) = (Statement::decode(r)?, chain.deed());
            let mut body = Reader::new(&next.body);
            let deed = Deed::read(&mut body)?;
            let may_sign = if reign(deed.epoch) == reign(last.epoch) {
                digest = Some(body.array("trail")?);
                next.issuer == last.owner
            } else {
                chain.moves.is_empty() && chain.may_force(&next.issuer) && deed.epoch as u32 == 1
            };
            body.end()?;
            if next.kind != OWNER || next.key != chain.id.0 || !may_sign || deed.epoch <= last.epoch {
                return Err(wrong);
            }
            chain.moves.push((next, deed));
        }
        if let Some(digest) = digest {
            chain.trail = Trail::read(r)?;
            if chain.trail.digest() != digest {
                return Err(DecodeError::Invalid("trail"));
            }
        }
        Ok(chain)
    }

    pub(super) fn write(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        self.birth.0.encode(w)?;
        w.varint(self.moves.len() as u64)?;
        self.moves.iter().try_for_each(|(statement, _)| statement.encode(w))?;
        if self.moves.is_empty() || self.ends_with_force() { Ok(()) } else { self.trail.write(w) }
    }
}
