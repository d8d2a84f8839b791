//! What goes with a daemon beside its image, and what a node remembers of it.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::chain::{Chain, MAX_OPERATORS};
use crate::authority::{SHOWABLE, covers};
use crate::bus::mesh::MAX_NAME;
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::daemon::{count, text};
use crate::identity::EntityId;
use crate::mesh::index::Capabilities;
use crate::statement::MAX_BODY;

/// Most names that a daemon reads, and most that it publishes.
const MAX_NAMES: usize = 1024;
/// Most things that it needs.
const MAX_NEEDS: usize = 64;

/// How a daemon is run, wherever that is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// Names its code, in at most 64 bytes.
    pub kind: String,
    /// The version of that code on the node that says this.
    pub version: u8,
    /// Whether its state is kept on disk.
    pub is_durable: bool,
    /// Whether others may call it.
    pub serves: bool,
    /// Names and patterns that it reads,
    pub reads: Vec<String>,
    /// and under which it publishes.
    pub publishes: Vec<String>,
    /// What its host announces while it runs there.
    pub tags: Capabilities,
    /// A predicate that a host has to fit; empty: any does.
    pub on: String,
    /// What it takes of a host, by names and in units that the application chooses.
    pub needs: BTreeMap<String, u32>,
    /// Who may move and stop it, beside its creator and its host.
    pub operators: Vec<EntityId>,
    /// Grants of its [patron](Self::patron), as its last host had them. Each host checks their signatures.
    pub grants: Vec<Vec<u8>>,
    /// There once they have left the node that said them.
    pub signed: Option<Signed>,
}

/// The signature of the [patron](Terms::patron) under the [fixed](Terms::fixed) terms of one daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signed {
    pub(super) by: EntityId,
    pub(super) signature: [u8; 64],
}

/// The channel that has a name, or all of a pattern, among those on which a daemon publishes: the first one that covers it.
pub fn channel_of<'a>(publishes: &'a [String], names: &str) -> Option<&'a str> {
    publishes.iter().map(String::as_str).find(|channel| covers(channel, names))
}

/// If a daemon would publish a name on another channel than before: the one that had it, and the one that would get it.
pub fn republished<'a>(before: &'a [String], now: &'a [String]) -> Option<(&'a str, &'a str)> {
    // A name goes where the narrowest pattern goes that covers it.
    let both = |names: &String| channel_of(before, names).zip(channel_of(now, names));
    before.iter().chain(now).filter_map(both).find(|(old, new)| old != new)
}

fn read_names(r: &mut Reader<'_>) -> Result<Vec<String>, DecodeError> {
    (0..count(r, MAX_NAMES, "names")?).map(|_| text(r, MAX_NAME, "name")).collect()
}

fn write_names(names: &[String], w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
    w.varint(names.len() as u64)?;
    names.iter().try_for_each(|name| w.bytes(name.as_bytes()))
}

impl Terms {
    /// Most [grants](Self::grants), each of at most 2 KiB.
    pub const MAX_GRANTS: usize = 16;

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (kind, version, flags) = (text(r, MAX_NAME, "kind")?, r.u8("version")?, r.u8("flags")?);
        if flags > 15 {
            return Err(DecodeError::Invalid("flags"));
        }
        let (reads, publishes) = (read_names(r)?, read_names(r)?);
        let tags = Capabilities::decode_exact(r.bytes(MAX_BODY, "tags")?)?;
        let (on, mut needs) = (text(r, MAX_BODY, "predicate")?, BTreeMap::<String, u32>::new());
        for _ in 0..count(r, MAX_NEEDS, "needs")? {
            let what = text(r, MAX_NAME, "need")?;
            if needs.last_key_value().is_some_and(|(last, _)| *last >= what) {
                return Err(DecodeError::NotCanonical("needs"));
            }
            needs.insert(what, r.u32("amount")?);
        }
        let operators = (0..count(r, MAX_OPERATORS, "operators")?).map(|_| r.array("operator").map(EntityId));
        let operators = operators.collect::<Result<_, _>>()?;
        let mut grants = Vec::new();
        if flags & 4 != 0 {
            for _ in 0..count(r, Self::MAX_GRANTS, "grants")? {
                grants.push(Vec::from(r.bytes(SHOWABLE, "grant")?));
            }
            if grants.is_empty() {
                return Err(DecodeError::NotCanonical("grants"));
            }
        }
        let signed = match flags & 8 {
            0 => None,
            _ => Some(Signed { by: EntityId(r.array("patron")?), signature: r.array("signature")? }),
        };
        let (is_durable, serves) = (flags & 1 != 0, flags & 2 != 0);
        Ok(Self {
            kind,
            version,
            is_durable,
            serves,
            reads,
            publishes,
            tags,
            on,
            needs,
            operators,
            grants,
            signed,
        })
    }

    pub(super) fn write(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.bytes(self.kind.as_bytes())?;
        w.u8(self.version)?;
        let has_grants = !self.grants.is_empty();
        let flags = [self.signed.is_some(), has_grants, self.serves, self.is_durable];
        w.u8(flags.into_iter().fold(0, |all, flag| (all << 1) | u8::from(flag)))?;
        write_names(&self.reads, w)?;
        write_names(&self.publishes, w)?;
        w.bytes(&self.tags.to_vec())?;
        w.bytes(self.on.as_bytes())?;
        w.varint(self.needs.len() as u64)?;
        for (what, amount) in &self.needs {
            w.bytes(what.as_bytes())?;
            w.u32(*amount)?;
        }
        w.varint(self.operators.len() as u64)?;
        self.operators.iter().try_for_each(|operator| w.put(&operator.0))?;
        if has_grants {
            w.varint(self.grants.len() as u64)?;
        }
        self.grants.iter().try_for_each(|grant| w.bytes(grant))?;
        let Some(Signed { by, signature }) = &self.signed else { return Ok(()) };
        w.put(&by.0)?;
        w.put(signature)
    }
}

/// What a node is to a daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// It owns it, and runs it.
    Here,
    /// It owns it, and was told to stop it.
    Stopped,
    /// It has given it away, and keeps the image until the new owner runs it.
    Given,
    /// Another node has run it since, or was forced to.
    Gone,
}

impl Standing {
    /// Whether the node owns the daemon.
    pub const fn owns(self) -> bool {
        matches!(self, Self::Here | Self::Stopped)
    }
}

/// What a node remembers of a daemon, for ever once it has owned it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Title {
    /// The newest that it has taken or signed.
    pub chain: Chain,
    /// How the daemon is run.
    pub terms: Terms,
    /// What the node is to it.
    pub standing: Standing,
}

impl Wire for Title {
    const NAME: &'static str = "daemon-title";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let standing = match r.u8("standing")? {
            0 => Standing::Here,
            1 => Standing::Stopped,
            2 => Standing::Given,
            3 => Standing::Gone,
            _ => return Err(DecodeError::Invalid("standing")),
        };
        Ok(Self { standing, chain: Chain::read(r)?, terms: Terms::read(r)? })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u8(self.standing as u8)?;
        self.chain.write(w)?;
        self.terms.write(w)
    }
}
