//! What nodes say of themselves: the bodies of the two statements that the mesh itself reads.

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::identity::{EntityId, MAX_TICKET_ADDRS, read_addr, write_addr};
pub use crate::statement::{LINKS, NODE};
use crate::statement::{MAX_BODY, MAX_KEY};
use crate::time::Duration;

/// Most links that one such statement names.
pub const MAX_NAMED: usize = MAX_BODY / 17;
/// For how long such statements hold, in seconds.
pub const TTL: u32 = 6 * 3600;
/// After this time they are said again.
pub const RENEWAL: Duration = Duration::from_secs(2 * 3600);

/// Longest proof that a node may join, in bytes.
pub const MAX_PROOF: usize = 2 << 10;
/// Most names that a node bears.
pub const MAX_NAMES: usize = 64;
/// Longest name, in bytes: it is the key of other statements.
pub const MAX_NAME: usize = MAX_KEY;
/// Most subnets in which a node takes part.
pub const MAX_SUBNETS: usize = 8;

const RELAYS: u8 = 1;
const LEFT: u8 = 2;
const DIALABLE: u8 = 4;
const APART: u8 = 8;
const LASTS: u8 = 16;

/// A node in few bytes: the first 16 of the BLAKE3 hash of its id. It names a node and proves nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShortId(pub [u8; 16]);

impl ShortId {
    /// The short id of a node.
    pub fn of(id: &EntityId) -> Self {
        Self(id.short())
    }
}

/// The subnet of a name: its first level, if that begins with `@`.
pub fn subnet(name: &str) -> Option<&str> {
    name.split('/').next().filter(|first| first.len() > 1 && first.starts_with('@'))
}

/// Who a node is to its mesh. Whoever says this belongs to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeSays {
    /// It passes on what others send each other.
    pub relays: bool,
    /// It has left, and does not come back soon.
    pub left: bool,
    /// It was reached by somebody to whom it had never written: others can dial it.
    pub dialable: bool,
    /// It takes part in its subnets only.
    pub apart: bool,
    /// It has a directory: it can keep logs, and is the same node when it is started again.
    pub lasts: bool,
    /// That it may join, at most [`MAX_PROOF`] bytes. Empty in a mesh without a root.
    pub proof: Vec<u8>,
    /// Where it is, best first; at most [`MAX_TICKET_ADDRS`].
    pub addresses: Vec<SocketAddr>,
    /// Names that it bears, at most [`MAX_NAMES`] of [`MAX_NAME`] bytes.
    pub names: Vec<String>,
}

impl NodeSays {
    /// The subnets in which it takes part, by name; none: in all.
    pub fn subnets(&self) -> impl Iterator<Item = &str> {
        let all: BTreeSet<_> =
            self.names.iter().filter(|_| self.apart).filter_map(|name| subnet(name)).collect();
        all.into_iter().take(MAX_SUBNETS)
    }

    /// Whether this is the body of one that takes part in its subnets only.
    pub(super) fn is_apart(body: &[u8]) -> bool {
        body.first().is_some_and(|flags| flags & APART != 0)
    }
}

impl Wire for NodeSays {
    const NAME: &'static str = "node-says";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let flags = r.u8("flags of a node")?;
        if flags > RELAYS | LEFT | DIALABLE | APART | LASTS {
            return Err(DecodeError::Invalid("flags of a node"));
        }
        let proof = r.bytes(MAX_PROOF, "proof of a node")?.to_vec();
        let mut addresses = Vec::new();
        for _ in 0..count(r, MAX_TICKET_ADDRS, "count of addresses")? {
            addresses.push(read_addr(r)?);
        }
        let mut names = Vec::new();
        for _ in 0..count(r, MAX_NAMES, "count of names")? {
            let name = core::str::from_utf8(r.bytes(MAX_NAME, "name")?);
            names.push(name.map_err(|_| DecodeError::Invalid("name"))?.to_string());
        }
        let has = |flag| flags & flag != 0;
        let [relays, left, dialable, apart, lasts] = [RELAYS, LEFT, DIALABLE, APART, LASTS].map(has);
        Ok(Self { relays, left, dialable, apart, lasts, proof, addresses, names })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        let flags = [
            (self.relays, RELAYS),
            (self.left, LEFT),
            (self.dialable, DIALABLE),
            (self.apart, APART),
            (self.lasts, LASTS),
        ];
        w.u8(flags.iter().filter(|(set, _)| *set).map(|(_, flag)| flag).sum())?;
        w.bytes(&self.proof)?;
        w.varint(self.addresses.len() as u64)?;
        self.addresses.iter().try_for_each(|addr| write_addr(w, addr))?;
        w.varint(self.names.len() as u64)?;
        self.names.iter().try_for_each(|name| w.bytes(name.as_bytes()))
    }
}

fn count(r: &mut Reader<'_>, limit: usize, what: &'static str) -> Result<u64, DecodeError> {
    let (value, limit) = (r.varint(what)?, limit as u64);
    if value > limit { Err(DecodeError::TooLarge { what, value, limit }) } else { Ok(value) }
}

/// The part of a node's links that a statement with this key names; `None`: it names none.
pub fn part_of(key: &[u8]) -> Option<u8> {
    match key {
        [] => Some(0),
        [part] => Some(*part).filter(|part| *part > 0),
        _ => None,
    }
}

/// The links of a node, or a part of them: with whom, and what each [costs](super::route::cost). A link counts if both ends
/// name it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinksSay(pub Vec<(ShortId, u8)>);

impl Wire for LinksSay {
    const NAME: &'static str = "links-say";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (value, limit) = (r.rest().len() as u64, MAX_BODY as u64);
        if value > limit {
            return Err(DecodeError::TooLarge { what: "length of links", value, limit });
        }
        let mut links = Vec::new();
        while !r.is_empty() {
            links.push((ShortId(r.array("short id")?), r.u8("cost")?));
        }
        Ok(Self(links))
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        self.0.iter().try_for_each(|(who, cost)| {
            w.put(&who.0)?;
            w.u8(*cost)
        })
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::vectors::{check, hex};

    fn node() -> NodeSays {
        NodeSays {
            relays: true,
            dialable: true,
            addresses: vec!["192.0.2.1:7411".parse().unwrap()],
            names: vec!["@eu".into()],
            ..NodeSays::default()
        }
    }

    #[test]
    fn bodies_look_as_their_page_says() {
        let id = EntityId([1; 32]);
        let links = LinksSay(vec![(ShortId::of(&id), 27)]);
        assert_eq!(NodeSays::decode_exact(&node().to_vec()), Ok(node()));
        for other in [NodeSays { apart: true, ..node() }, NodeSays { lasts: true, ..node() }] {
            assert_eq!(NodeSays::decode_exact(&other.to_vec()), Ok(other));
        }
        assert_eq!(LinksSay::decode_exact(&links.to_vec()), Ok(links.clone()));
        let values =
            [("entity id", hex(&id.0)), ("node", hex(&node().to_vec())), ("links", hex(&links.to_vec()))];
        check("Nodes and links", &values);
    }

    #[test]
    fn what_is_too_much_is_refused() {
        let refused = |says: NodeSays| NodeSays::decode_exact(&says.to_vec()).unwrap_err();
        let large =
            |what, limit: usize| DecodeError::TooLarge { what, value: limit as u64 + 1, limit: limit as u64 };
        assert_eq!(refused(NodeSays { proof: vec![0; 2049], ..node() }), large("proof of a node", 2048));
        let addresses = vec![node().addresses[0]; 9];
        assert_eq!(refused(NodeSays { addresses, ..node() }), large("count of addresses", 8));
        assert_eq!(refused(NodeSays { names: vec!["a".into(); 65], ..node() }), large("count of names", 64));
        assert_eq!(refused(NodeSays { names: vec!["a".repeat(65)], ..node() }), large("name", 64));
        assert_eq!(NodeSays::decode_exact(&[32, 0, 0, 0]), Err(DecodeError::Invalid("flags of a node")));
        assert_eq!(NodeSays::decode_exact(&[0, 0, 0, 1, 1, 0xff]), Err(DecodeError::Invalid("name")));
        assert_eq!(LinksSay::decode_exact(&[0; 16]), Err(DecodeError::Truncated("cost")));
        assert_eq!(LinksSay::decode_exact(&[0; 4097]), Err(large("length of links", 4096)));
    }
}
