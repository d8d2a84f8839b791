//! Addresses: what names one way to a peer.

use alloc::vec::Vec;
use core::fmt;
use core::net::{IpAddr, SocketAddr};
use serde::{Deserialize, Serialize};

use super::Way;

/// One way to a peer. Stands in every transmit and session; nothing above the socket module
/// handles a bare socket address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Path {
    /// Which of the driver's sockets.
    pub socket: u8,
    /// The local address that the datagram arrived at or must leave from; `None` lets the system choose.
    pub local: Option<IpAddr>,
    /// The far end.
    pub remote: Remote,
}

impl Path {
    /// A UDP path on socket 0 with the local address left open.
    pub const fn udp(remote: SocketAddr) -> Self {
        Self { socket: 0, local: None, remote: Remote::Udp(remote) }
    }

    /// Whether both leave from one socket for one far end. The local address makes no difference: it is ours.
    pub fn leads_as(&self, other: &Self) -> bool {
        self.socket == other.socket && self.remote == other.remote
    }

    /// A path over other nodes.
    pub const fn via(way: Way) -> Self {
        Self { socket: 0, local: None, remote: Remote::Via(way) }
    }

    /// Whether it leads over other nodes.
    pub(crate) const fn is_relayed(&self) -> bool {
        matches!(self.remote, Remote::Via(_))
    }

    /// The UDP address, if it is a UDP path.
    pub const fn udp_addr(&self) -> Option<SocketAddr> {
        match self.remote {
            Remote::Udp(addr) => Some(addr),
            _ => None,
        }
    }
}

/// Paths to these addresses from all sockets of their families, which are bound to `bound`: which of them leads there only
/// the system knows. Each address comes first over one socket, the likeliest, and then over the others.
pub fn paths_to(bound: &[SocketAddr], addrs: &[SocketAddr]) -> Vec<Path> {
    let leads = |from: &SocketAddr, to: &SocketAddr| {
        from.ip().is_unspecified() || from.ip().is_loopback() == to.ip().is_loopback()
    };
    let mut paths = Vec::new();
    for to in addrs {
        let fits = |(_, from): &(u8, &SocketAddr)| from.is_ipv4() == to.is_ipv4();
        let mut sockets: Vec<_> = (0..=u8::MAX).zip(bound).filter(fits).collect();
        sockets.sort_by_key(|(_, from)| !leads(from, to));
        paths.extend(sockets.into_iter().enumerate().map(|(round, (socket, _))| (round, socket, *to)));
    }
    paths.sort_by_key(|(round, ..)| *round);
    paths.into_iter().map(|(_, socket, to)| Path { socket, ..Path::udp(to) }).collect()
}

/// The far end of a [`Path`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Remote {
    /// A UDP address.
    Udp(SocketAddr),
    /// Over other nodes, inside the session with the first of them.
    Via(Way),
    /// A stream carrier (TCP, WebSocket) by number.
    Carrier(u32),
}

/// An address and port, or `through` and the nicks of the relays.
impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Udp(addr) => addr.fmt(f),
            Self::Via(way) => way.fmt(f),
            Self::Carrier(number) => write!(f, "carrier {number}"),
        }
    }
}

/// The two ECN bits of a datagram (RFC 3168 section 5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Ecn {
    /// Not ECN-capable.
    #[default]
    NotEct,
    /// ECN-capable, ECT(1).
    Ect1,
    /// ECN-capable, ECT(0): what we send.
    Ect0,
    /// Congestion experienced.
    Ce,
}
