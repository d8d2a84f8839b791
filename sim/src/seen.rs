//! What can be seen of a world: the one vocabulary of checkers, records and faults that wait for a moment.

use std::net::SocketAddr;
use std::ops::BitOr;

use net_proto::identity::EntityId;
use net_proto::node::{Command, Event, Node};
use net_proto::path::Ecn;
use net_proto::session::Peer;
use net_proto::stream::{StreamId, Taken};
use net_proto::time::{Instant, Reason};

/// Something that happens in a world.
#[non_exhaustive]
pub enum Seen<'a> {
    /// A node begins a life.
    Started {
        /// Which.
        node: u32,
        /// The how manieth life.
        life: u32,
        /// Its identity.
        entity: EntityId,
    },
    /// A node ends without a word.
    Stopped {
        /// Which.
        node: u32,
    },
    /// A datagram leaves.
    Sent {
        /// From where.
        node: u32,
        /// Names it in this run.
        id: u64,
        /// The address that others see.
        src: SocketAddr,
        /// To where.
        dst: SocketAddr,
        /// The node or machine that has this address now, if one has.
        to: Option<u32>,
        /// Its ECN bits.
        ecn: Ecn,
        /// Its bytes.
        data: &'a [u8],
    },
    /// A datagram reaches a node, perhaps damaged or a second time.
    Arrived {
        /// Whom.
        node: u32,
        /// Its name, as in [`Seen::Sent`]; zero if no node sent it.
        id: u64,
        /// The node that sent it, if one did.
        from: Option<u32>,
        /// From where, as the node sees it.
        src: SocketAddr,
        /// To which address.
        dst: SocketAddr,
        /// Its bytes.
        data: &'a [u8],
    },
    /// An application gives a command.
    Command {
        /// To which node.
        node: u32,
        /// What.
        command: &'a Command,
    },
    /// A node has something to tell.
    Event {
        /// Which.
        node: u32,
        /// What.
        event: &'a Event,
    },
    /// An application takes messages.
    Taken {
        /// At which node.
        node: u32,
        /// From whom.
        peer: Peer,
        /// On which stream.
        stream: StreamId,
        /// What.
        taken: &'a Taken,
    },
    /// A node asks to be called at once, again.
    Again {
        /// Which.
        node: u32,
        /// How often in a row at this instant.
        turn: u32,
        /// How often in a row without any output.
        silent: u32,
        /// What it asked for.
        wants: (Instant, Reason),
        /// What its clock says.
        now: Instant,
    },
    /// A node did its work and waits.
    Worked {
        /// Which.
        node: u32,
        /// The machine itself.
        machine: &'a Node,
    },
    /// A fault of a plan.
    Fault {
        /// Its number.
        number: usize,
        /// As in the plan.
        text: &'a str,
        /// Whether it begins; otherwise it ends.
        begins: bool,
    },
    /// An application tells something ([`Ctx::note`](crate::Ctx::note), [`Seat::note`](crate::Seat::note)).
    Note {
        /// At which node.
        node: u32,
        /// What, for instance `hop`.
        what: &'a str,
        /// About what.
        value: u64,
    },
    /// A task logs a warning or an error, and the simulator [listens](crate::journal::listen). For who wants [`Wants::NOTES`].
    Logged {
        /// On which machine.
        node: u32,
        /// Else it is a warning.
        is_error: bool,
        /// Its text.
        message: &'a str,
        /// What it has beside that, as `log=orders term=3`.
        fields: &'a str,
    },
}

/// Kinds of [`Seen`] that a checker looks at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wants(u8);

#[allow(missing_docs)]
impl Wants {
    pub const NOTHING: Self = Self(0);
    pub const LIVES: Self = Self(1);
    pub const DATAGRAMS: Self = Self(2);
    pub const API: Self = Self(4);
    pub const AGAIN: Self = Self(8);
    pub const WORKED: Self = Self(16);
    pub const FAULTS: Self = Self(32);
    pub const NOTES: Self = Self(64);
    pub const ALL: Self = Self(127);

    pub(crate) const fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl BitOr for Wants {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Seen<'_> {
    pub(crate) const fn kind(&self) -> Wants {
        match self {
            Self::Started { .. } | Self::Stopped { .. } => Wants::LIVES,
            Self::Sent { .. } | Self::Arrived { .. } => Wants::DATAGRAMS,
            Self::Command { .. } | Self::Event { .. } | Self::Taken { .. } => Wants::API,
            Self::Again { .. } => Wants::AGAIN,
            Self::Worked { .. } => Wants::WORKED,
            Self::Fault { .. } => Wants::FAULTS,
            Self::Note { .. } | Self::Logged { .. } => Wants::NOTES,
        }
    }
}
