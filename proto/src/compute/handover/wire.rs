//! The bodies of calls between the hosts of daemons.

use alloc::vec::Vec;

use bytes::Bytes;

use super::chain::{Chain, DaemonId};
use super::deed::{Deed, reign};
use super::parts::MAX_ITEMS;
use super::refusal::Refusal;
use super::terms::Terms;
use super::trail::Trail;
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::daemon::count;
use crate::exchange::{BlobId, List, MAX_CHUNK};
use crate::identity::{EntityId, MeshId};

/// The service of each node that has daemons, or hosts a kind of them.
pub const SERVICE: &str = "net/host/1";

/// A daemon, as it is shown to a node that is to run it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// Tells this move from others of the same source.
    pub attempt: u64,
    /// Who owns it.
    pub chain: Chain,
    /// How it is run.
    pub terms: Terms,
}

/// What a host is asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Would you take this daemon, which I own?
    Offer(Offer),
    /// Have this image ready.
    Image {
        /// Of which daemon.
        daemon: DaemonId,
        /// In which move.
        attempt: u64,
        /// All its chunks,
        list: List,
        /// and some of them, by their place in the list.
        chunks: Vec<(u32, Bytes)>,
    },
    /// It is yours.
    Own(Offer),
    /// It stays here.
    Cancel {
        /// Which daemon.
        daemon: DaemonId,
        /// Which move is given up.
        attempt: u64,
    },
    /// Who owns it?
    Where(DaemonId),
    /// An operator has overruled all owners: this chain ends with that. Whoever has seen it may show it.
    Force(Chain),
}

impl Request {
    /// Whether these bytes, if they are a request, are [`Self::Image`], which has no signatures.
    pub fn is_image(bytes: &[u8]) -> bool {
        bytes.first() == Some(&2)
    }

    /// Which daemon it is about.
    pub const fn daemon(&self) -> DaemonId {
        match self {
            Self::Offer(offer) | Self::Own(offer) => offer.chain.id(),
            Self::Force(chain) => chain.id(),
            Self::Image { daemon, .. } | Self::Cancel { daemon, .. } | Self::Where(daemon) => *daemon,
        }
    }

    /// Whether it proves what it claims: that the node `from` owns the daemon, or has given it to `me`; or that there was a force. Checks signatures.
    /// `from` has to be a peer, or another id that was [admitted](EntityId::admit).
    pub fn is_proven(&self, mesh: &MeshId, from: EntityId, me: EntityId) -> bool {
        self.is_proven_after(None, mesh, from, me)
    }

    /// The same with the chain of a request that was proven in this mesh. What begins as that does is not checked again: so behind its
    /// offer, OWN costs one signature.
    pub fn is_proven_after(
        &self,
        proven: Option<&Chain>,
        mesh: &MeshId,
        from: EntityId,
        me: EntityId,
    ) -> bool {
        let is_signed = |chain: &Chain| chain.check_after(proven, Some(from), mesh).is_ok();
        match self {
            Self::Offer(Offer { chain, .. }) => {
                from != me && chain.deed().owner == from && chain.may_grow() && is_signed(chain)
            }
            Self::Own(Offer { chain, .. }) => {
                from != me && chain.giver() == from && chain.deed().owner == me && is_signed(chain)
            }
            Self::Force(chain) => chain.ends_with_force() && is_signed(chain),
            Self::Image { .. } | Self::Cancel { .. } | Self::Where(_) => true,
        }
    }
}

/// What a host answers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "there is one for each call")]
pub enum Answer {
    /// Send the image.
    Take {
        /// See [`Deed::memory`].
        memory: u64,
    },
    /// Send these chunks of it, too.
    Lacks(Vec<u32>),
    /// This image is whole and stored, and the daemon could go on with it.
    Ready(BlobId),
    /// The daemon runs here, or has done so.
    Live,
    /// This is the newest that is known here.
    Owned {
        /// Who owns it.
        chain: Chain,
        /// Whether it runs on the node that answers.
        runs: bool,
    },
    /// The node that answers has given it away, has not heard that it runs, and still has the image.
    Kept {
        /// To whom, and which image.
        chain: Chain,
        /// What a force has to name that gives it back.
        memory: u64,
    },
    /// No.
    Refused(Refusal),
}

impl Answer {
    /// What a node that has stored an epoch, with this trail, says when it is given the daemon by a deed. `None`: that is news.
    pub fn if_past(stored: u64, trail: &Trail, given: &Deed) -> Option<Self> {
        if reign(given.epoch) < reign(stored) {
            return Some(Self::Refused(Refusal::Overruled));
        }
        (given.epoch <= stored)
            .then(|| if trail.has(given) { Self::Live } else { Self::Refused(Refusal::OtherCopy) })
    }
}

impl Wire for Request {
    const NAME: &'static str = "host-request";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let offer = |r: &mut Reader<'_>| -> Result<Offer, DecodeError> {
            Ok(Offer { attempt: r.u64("attempt")?, chain: Chain::read(r)?, terms: Terms::read(r)? })
        };
        Ok(match r.u8("request")? {
            1 => Self::Offer(offer(r)?),
            2 => {
                let (daemon, attempt) = (DaemonId(r.array("daemon")?), r.u64("attempt")?);
                let (list, mut chunks) = (List::decode_exact(r.bytes(MAX_CHUNK, "list")?)?, Vec::new());
                for _ in 0..count(r, MAX_ITEMS, "chunks")? {
                    chunks.push((r.u32("item")?, Bytes::copy_from_slice(r.bytes(MAX_CHUNK, "chunk")?)));
                }
                Self::Image { daemon, attempt, list, chunks }
            }
            3 => Self::Own(offer(r)?),
            4 => Self::Cancel { daemon: DaemonId(r.array("daemon")?), attempt: r.u64("attempt")? },
            5 => Self::Where(DaemonId(r.array("daemon")?)),
            6 => Self::Force(Chain::read(r)?),
            _ => return Err(DecodeError::Invalid("request")),
        })
    }

    fn likely_len(&self) -> usize {
        let Self::Image { list, chunks, .. } = self else { return 1024 };
        64 + list.likely_len() + chunks.iter().map(|(_, chunk)| 8 + chunk.len()).sum::<usize>()
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        match self {
            Self::Offer(offer) | Self::Own(offer) => {
                w.u8(if matches!(self, Self::Offer(_)) { 1 } else { 3 })?;
                w.u64(offer.attempt)?;
                offer.chain.write(w)?;
                offer.terms.write(w)
            }
            Self::Image { daemon, attempt, list, chunks } => {
                w.u8(2)?;
                w.put(&daemon.0)?;
                w.u64(*attempt)?;
                w.bytes(&list.to_vec())?;
                w.varint(chunks.len() as u64)?;
                chunks.iter().try_for_each(|(item, chunk)| w.u32(*item).and_then(|()| w.bytes(chunk)))
            }
            Self::Cancel { daemon, attempt } => {
                w.u8(4)?;
                w.put(&daemon.0)?;
                w.u64(*attempt)
            }
            Self::Where(daemon) => w.u8(5).and_then(|()| w.put(&daemon.0)),
            Self::Force(chain) => w.u8(6).and_then(|()| chain.write(w)),
        }
    }
}

impl Wire for Answer {
    const NAME: &'static str = "host-answer";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match r.u8("answer")? {
            1 => Self::Take { memory: r.u64("memory")? },
            2 => {
                let items = (0..count(r, MAX_ITEMS, "chunks")?).map(|_| r.u32("item"));
                Self::Lacks(items.collect::<Result<_, _>>()?)
            }
            3 => Self::Ready(BlobId(r.array("root")?)),
            4 => Self::Live,
            kind @ (5 | 6) => Self::Owned { chain: Chain::read(r)?, runs: kind == 5 },
            7 => Self::Refused(Refusal::read(r)?),
            8 => Self::Kept { memory: r.u64("memory")?, chain: Chain::read(r)? },
            _ => return Err(DecodeError::Invalid("answer")),
        })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        match self {
            Self::Take { memory } => w.u8(1).and_then(|()| w.u64(*memory)),
            Self::Lacks(items) => {
                w.u8(2)?;
                w.varint(items.len() as u64)?;
                items.iter().try_for_each(|item| w.u32(*item))
            }
            Self::Ready(root) => w.u8(3).and_then(|()| w.put(&root.0)),
            Self::Live => w.u8(4),
            Self::Owned { chain, runs } => w.u8(if *runs { 5 } else { 6 }).and_then(|()| chain.write(w)),
            Self::Refused(why) => w.u8(7).and_then(|()| why.write(w)),
            Self::Kept { chain, memory } => {
                w.u8(8)?;
                w.u64(*memory)?;
                chain.write(w)
            }
        }
    }
}
