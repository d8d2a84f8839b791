//! Who a daemon is, and who owns it: `owner` statements, each signed by the owner before.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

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
/// The greatest epoch.
const MAX_EPOCH: u64 = (1 << 48) - 1;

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

/// What an `owner` statement says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deed {
    /// 1 at the birth, and one more with each move.
    pub epoch: u64,
    /// The node that runs the daemon.
    pub owner: EntityId,
    /// Names where that node remembers what it did with daemons: its log, or one run of its program. With another memory it cannot know
    /// whether it had the daemon already, and passed it on.
    pub memory: u64,
    /// The image with which it goes on. At the birth there is none, and this is random.
    pub root: BlobId,
}

impl Deed {
    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (epoch, owner) = (r.u64("epoch")?, EntityId(r.array("owner")?));
        Ok(Self { epoch, owner, memory: r.u64("memory")?, root: BlobId(r.array("root")?) })
    }

    fn body(&self) -> Vec<u8> {
        [&self.epoch.to_le_bytes()[..], &self.owner.0, &self.memory.to_le_bytes(), &self.root.0].concat()
    }
}

/// The way of a daemon from its birth to its owner, without the loops: no node signs twice in it, so it does not grow with each move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    id: DaemonId,
    name: String,
    birth: (Statement, Deed),
    moves: Vec<(Statement, Deed)>,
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
    /// That of a new daemon, which its creator owns. The name has 1 to 64 bytes.
    pub fn born(
        mesh: &MeshId,
        creator: &Identity,
        now: Micros,
        name: &str,
        memory: u64,
        random: [u8; 32],
    ) -> Self {
        let deed = Deed { epoch: 1, owner: creator.id(), memory, root: BlobId(random) };
        let (len, used) = crate::codec::varint_bytes(name.len() as u64);
        let body = [&deed.body()[..], &len[..used], name.as_bytes()].concat();
        let birth = state(mesh, creator, now, Vec::new(), body);
        Self { id: id_of(&birth), name: name.into(), birth: (birth, deed), moves: Vec::new() }
    }

    /// The chain after its owner has given the daemon to another node. Ask [`Self::may_grow`] before.
    #[must_use]
    pub fn give(&self, mesh: &MeshId, owner: &Identity, now: Micros, deed: Deed) -> Self {
        let mut next = self.clone();
        next.moves.truncate(self.since_first(&owner.id()));
        next.moves.push((state(mesh, owner, now, self.id.0.into(), deed.body()), deed));
        next
    }

    /// Whether its owner can pass the daemon on.
    pub fn may_grow(&self) -> bool {
        self.since_first(&self.deed().owner) + 1 < MAX_OWNERS && self.deed().epoch < MAX_EPOCH
    }

    /// After how many moves a node owned it first.
    fn since_first(&self, node: &EntityId) -> usize {
        self.links().position(|(_, deed)| deed.owner == *node).unwrap_or(self.moves.len())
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
        &self.name
    }

    /// The node that spawned it.
    pub const fn creator(&self) -> EntityId {
        self.birth.1.owner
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
        self.links().try_for_each(|(statement, _)| statement.check(mesh, true))
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let wrong = DecodeError::Invalid("owner statement");
        let birth = Statement::decode(r)?;
        let mut body = Reader::new(&birth.body);
        let (deed, name) = (Deed::read(&mut body)?, text(&mut body, MAX_NAME, "name")?);
        body.end()?;
        let is_birth = birth.kind == OWNER && birth.key.is_empty() && birth.issuer == deed.owner;
        if !is_birth || deed.epoch != 1 || name.is_empty() {
            return Err(wrong);
        }
        let mut chain = Self { id: id_of(&birth), name, birth: (birth, deed), moves: Vec::new() };
        for _ in 0..count(r, MAX_OWNERS - 1, "moves")? {
            let (next, last) = (Statement::decode(r)?, chain.deed());
            let mut body = Reader::new(&next.body);
            let deed = Deed::read(&mut body)?;
            body.end()?;
            let follows = next.kind == OWNER && next.key == chain.id.0 && next.issuer == last.owner;
            if !follows || !(last.epoch + 1..=MAX_EPOCH).contains(&deed.epoch) {
                return Err(wrong);
            }
            chain.moves.push((next, deed));
        }
        Ok(chain)
    }

    pub(super) fn write(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        self.birth.0.encode(w)?;
        w.varint(self.moves.len() as u64)?;
        self.moves.iter().try_for_each(|(statement, _)| statement.encode(w))
    }
}
