//! Statements: one signed object for everything that nodes say of themselves and of each other.
//!
//! Each stands in a *slot*: its issuer, kind and key. Of one slot the newest wins, whoever brings it and in whatever
//! order, so nodes that heard the same statements know the same. The rules are in `docs/protocol/statements.md`.

mod book;
mod carriers;
mod issuer;
#[cfg(test)]
mod tests;

pub use book::{Book, Change, MAX_BOOK, MAX_ISSUER, MAX_MESH, MAX_ROOT, MAX_ROOTED, Offer};
pub(crate) use carriers::Carriers;
pub use issuer::{Heard, Issuer};

use alloc::vec::Vec;

use serde::Serialize;
use thiserror::Error;

use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer, varint_len};
use crate::identity::{EntityId, Identity, IdentityError, MeshId};
use crate::time::Duration;

/// Longest key, in bytes.
pub const MAX_KEY: usize = 64;
/// Longest body, in bytes.
pub const MAX_BODY: usize = 4 << 10;
/// Longest statement, in bytes: the fields of fixed length, key and body with their lengths, and the signature.
pub const MAX_STATEMENT: usize =
    46 + varint_len(MAX_KEY as u64) + MAX_KEY + varint_len(MAX_BODY as u64) + MAX_BODY + 64;
/// How far clocks may differ.
pub const SKEW: Duration = Duration::from_secs(30);

/// Kind of the statement by which a node says who it is. Its key is empty.
pub const NODE: u8 = 1;
/// Kind of the statements that name its links. The key of the first is empty; that of each further one is its number, 1 to 255.
pub const LINKS: u8 = 2;
/// Kind of the statements by which somebody revokes what it granted: see `authority`. They cannot be taken back.
pub const VOID: u8 = 5;
/// Kind of the statements by which the root of a mesh guards names: see `authority`. They hold until it says something else.
pub const GUARD: u8 = 6;
/// Kind of the statements by which a grant reaches the node that it is for, and everybody else: see `authority`.
pub const GIVEN: u8 = 10;

/// What is signed begins with it.
pub(crate) const LABEL: &str = "net statement";
/// The only layout so far.
const VERSION: u8 = 1;

/// Why something cannot be stated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize)]
#[non_exhaustive]
pub enum StatementError {
    /// A part is too long.
    #[error("the {what} has {len} bytes, and at most {limit} are allowed")]
    TooLong {
        /// Which part.
        what: &'static str,
        /// Its length, in bytes.
        len: usize,
        /// What is allowed.
        limit: usize,
    },
    /// Others would forget something else that this node says.
    #[error(
        "this node would say {bytes} bytes in all, and others keep {limit} of one node: withdraw something first, \
         or revoke everything at once if it is revocations"
    )]
    TooMuch {
        /// All that it would say.
        bytes: usize,
        /// What others keep.
        limit: usize,
    },
    /// Others would not keep a revocation: this node has carried too many in the last year, or those have that the same deputy admitted.
    #[error(
        "the revocations that were said at this node, or below the same deputy, would take {bytes} bytes, and others keep \
         {limit}: revoke at another node, best at one that the root admitted itself"
    )]
    CarriesTooMuch {
        /// What they would take.
        bytes: usize,
        /// What others keep.
        limit: usize,
    },
}

/// Microseconds since 1970. 0 is a clock that is not set: for it nothing is over.
pub type Micros = u64;

/// Where a statement stands: 16 bytes of a hash of its issuer, kind and key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub [u8; 16]);

impl Slot {
    /// The slot of an issuer's kind and key.
    pub fn of(issuer: &EntityId, kind: u8, key: &[u8]) -> Self {
        let mut hash = blake3::Hasher::new();
        hash.update(&issuer.0).update(&[kind]).update(key);
        Self(hash.finalize().as_bytes().first_chunk().copied().unwrap_or_default())
    }
}

/// Something that a node says under its signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    /// What it is about; kinds that nobody knows are kept and passed on.
    pub kind: u8,
    /// Who says it.
    pub issuer: EntityId,
    /// Orders the statements of one issuer: the time at which it was said, or later.
    pub serial: Micros,
    /// For how long it holds from then on, in seconds.
    pub ttl: u32,
    /// Tells statements of one kind apart, at most [`MAX_KEY`] bytes.
    pub key: Vec<u8>,
    /// What is said, at most [`MAX_BODY`] bytes. Empty: nothing any more.
    pub body: Vec<u8>,
    /// The issuer's signature for one mesh.
    pub signature: [u8; 64],
}

impl Statement {
    /// Signs what its parts say.
    pub(crate) fn signed(mut self, mesh: &MeshId, by: &Identity) -> Self {
        self.signature = by.sign(LABEL, &self.message(mesh));
        self
    }

    /// What is signed: the mesh, and all that stands before the signature.
    pub(crate) fn message(&self, mesh: &MeshId) -> Vec<u8> {
        let mut all = if planted!(MeshUnbound) { Vec::new() } else { mesh.0.to_vec() };
        if planted!(KeyUnsigned) {
            all.extend(Self { key: Vec::new(), ..self.clone() }.to_vec());
        } else {
            all.extend(self.to_vec());
        }
        all.truncate(all.len() - self.signature.len());
        all
    }

    /// Checks the signature: about 40 µs, and 28 µs more with `admit`, which an issuer's first statement needs.
    pub fn check(&self, mesh: &MeshId, admit: bool) -> Result<(), IdentityError> {
        if admit {
            self.issuer.admit()?;
        }
        self.issuer.verify(LABEL, &self.message(mesh), &self.signature)
    }

    /// Where it stands.
    pub fn slot(&self) -> Slot {
        Slot::of(&self.issuer, self.kind, &self.key)
    }

    /// When it is over, as its issuer's clock has it.
    pub fn end(&self) -> Micros {
        self.serial.saturating_add(u64::from(self.ttl) * 1_000_000)
    }

    /// Whether it is over for whoever's clock says `now`.
    pub fn is_over(&self, now: Micros) -> bool {
        self.end().saturating_add(SKEW.as_micros() as u64) <= now
    }

    /// Its place in the order of one slot, serial and hash: the greatest wins.
    pub fn rank(&self) -> (Micros, [u8; 32]) {
        (self.serial, *blake3::hash(&self.to_vec()).as_bytes())
    }
}

impl Wire for Statement {
    const NAME: &'static str = "statement";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if r.u8("version of a statement")? != VERSION {
            return Err(DecodeError::Invalid("version of a statement"));
        }
        Ok(Self {
            kind: r.u8("kind")?,
            issuer: EntityId(r.array("issuer")?),
            serial: r.u64("serial")?,
            ttl: r.u32("time to live")?,
            key: r.bytes(MAX_KEY, "key")?.to_vec(),
            body: r.bytes(MAX_BODY, "body")?.to_vec(),
            signature: r.array("signature")?,
        })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u8(VERSION)?;
        w.u8(self.kind)?;
        w.put(&self.issuer.0)?;
        w.u64(self.serial)?;
        w.u32(self.ttl)?;
        w.bytes(&self.key)?;
        w.bytes(&self.body)?;
        w.put(&self.signature)
    }
}
