//! What applications ask of the plane, and what it tells them.

use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::authority::{MAX_SHOWN, No, Right};
use crate::identity::EntityId;
use crate::mesh::index::Want;
use crate::mesh::inquiry::Told;
use crate::statement::{Micros, StatementError};
use crate::time::Instant;

/// The number of a call for whose answer nobody waits.
pub const UNASKED: u64 = u64::MAX;

/// What the mesh plane is asked.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Take part in the mesh.
    Join {
        /// The node's sockets, in their order.
        bound: Vec<SocketAddr>,
        /// Where others can dial it, best first.
        addresses: Vec<SocketAddr>,
        /// Whether it passes on what others send each other.
        relays: bool,
        /// It hears of others, and they do not hear of it.
        hidden: bool,
        /// Nobody may connect to it: it dials whomever it needs.
        closed: bool,
        /// Names that it bears, at most [`MAX_NAMES`](crate::mesh::says::MAX_NAMES).
        names: Vec<String>,
        /// It takes part in its [subnets](crate::mesh::says::NodeSays::subnets) only.
        apart: bool,
        /// It has a directory, and so [lasts](crate::mesh::says::NodeSays::lasts).
        lasts: bool,
        /// In a mesh with a root: the grant that gives it all this.
        grant: Vec<u8>,
    },
    /// Say what a part of this node can do; an empty body withdraws it. Answered by [`Event::Said`].
    Say {
        /// The number of the call. If it is [`UNASKED`], what finds no room now is said when there is some.
        call: u64,
        /// Which part.
        part: Vec<u8>,
        /// The body of its statement.
        body: Vec<u8>,
    },
    /// Others can dial this node here from now on.
    Here {
        /// Where, best first.
        addresses: Vec<SocketAddr>,
    },
    /// Tell all of a [`Grant`](crate::authority::Grant), which counts from then on as if the node that it is for showed it. Answered by [`Event::Said`].
    Give {
        /// The number of the call.
        call: u64,
        /// Its bytes; its signatures were checked.
        grant: Vec<u8>,
    },
    /// Tell all what was signed elsewhere: a valid statement for this mesh. Answered by [`Event::Said`].
    Spread {
        /// The number of the call.
        call: u64,
        /// The statement.
        statement: Vec<u8>,
    },
    /// Something about who may do what here.
    Rights {
        /// The number of the call.
        call: u64,
        /// What.
        ask: Ask,
    },
    /// Something about the nodes of other subnets, after [`Command::Join`].
    Across {
        /// The number of the call.
        call: u64,
        /// What.
        ask: Across,
    },
    /// Whether this node has all that a neighbour knows of the mesh. If not, it hears that one alone for a second: ask again within that.
    /// Answered at once, by [`Event::Compared`].
    CatchUp {
        /// The number of the call.
        call: u64,
        /// Which neighbour.
        with: EntityId,
    },
    /// For how long the tags that this node has said by now wait here, as it may say only so much. Answered at once, by [`Event::Held`].
    Held {
        /// The number of the call.
        call: u64,
    },
    /// This node shows this grant in place of those that it has, also of longer ones, if it lets it in. It is not told. Not answered.
    Get {
        /// Its bytes; its signatures were checked.
        grant: Vec<u8>,
    },
}

impl Command {
    /// Bytes that it holds beside itself.
    pub(super) fn weight(&self) -> usize {
        match self {
            Self::Say { part, body, .. } => part.len() + body.len(),
            Self::Spread { statement, .. } => statement.len(),
            Self::Give { grant, .. } | Self::Get { grant } => grant.len(),
            Self::Rights { ask, .. } => match ask {
                Ask::Show(bytes) | Ask::Guard(_, bytes) | Ask::Joins(_, bytes) | Ask::End(bytes) => {
                    bytes.len()
                }
                Ask::MayBy(.., grants) | Ask::Keep(grants, _) => grants.iter().map(Vec::len).sum(),
                Ask::Seen(_) | Ask::May(..) | Ask::Offer(..) | Ask::Host(..) => 0,
                Ask::Grants(_) | Ask::Doubt => 0,
            },
            Self::Across { ask: Across::Enter { came, .. } | Across::Believe { came }, .. } => {
                came.iter().map(Told::weight).sum()
            }
            Self::Join { .. } | Self::Here { .. } | Self::Across { .. } | Self::CatchUp { .. } => 0,
            Self::Held { .. } => 0,
        }
    }
}

/// What a gateway is to tell, or has told.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Across {
    /// At a gateway: which of some nodes fit, by what a connected node may see of them. Answered by [`Event::Told`].
    Look {
        /// Who asks.
        to: EntityId,
        /// The names that it claims to bear.
        names: Vec<String>,
        /// Whom it looks for.
        want: Want,
        /// The nodes. All that each says is read, which takes microseconds: ask for some at a time.
        at: Vec<EntityId>,
    },
    /// A gateway told this: it is found here from now on, as far as it counts. Answered by [`Event::Said`].
    Enter {
        /// A number for the question. A node is found while any question has it.
        inquiry: u64,
        /// Who told it.
        gateway: EntityId,
        /// Who is new or different. The signatures of their grants were checked.
        came: Vec<Told>,
        /// Who does not fit any more.
        gone: Vec<EntityId>,
    },
    /// A question has nobody any more. Answered by [`Event::Said`].
    Forget {
        /// Its number.
        inquiry: u64,
    },
    /// What counts of that which a gateway told. Nothing is entered. Answered by [`Event::Told`].
    Believe {
        /// The nodes. The signatures of their grants were checked.
        came: Vec<Told>,
    },
}

/// What is wanted of who may do what.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Ask {
    /// Show this grant to all that are connected, and will be: its bytes. Answered by [`Event::Said`].
    Show(Vec<u8>),
    /// Answered by [`Event::Seen`] once this node has answered all that is shown to it, or is gone.
    Seen(EntityId),
    /// Guard a name, or a pattern, for whoever asks this node: the bytes of a [`Guard`](crate::authority::Guard). Answered by [`Event::Said`].
    Guard(String, Vec<u8>),
    /// Whether a node may do something with a name, as this one has it now. Answered by [`Event::May`].
    May(EntityId, Right, String),
    /// Whether everybody finds what a node offers under a name, or under all names of a pattern, by the grant with which it joined: its
    /// bytes. Answered by [`Event::May`].
    Offer(EntityId, String, Vec<u8>),
    /// By which grants a node may be here. The bytes are the grant that it says it has, whose signatures were checked. Answered by
    /// [`Event::Joins`].
    Joins(EntityId, Vec<u8>),
    /// Go by a [`Grant::void`](crate::authority::Grant::void) of somebody whom this node's own guards name, and tell nobody: its bytes. Answered by
    /// [`Event::May`], with a no if they do not name him.
    End(Vec<u8>),
    /// Whether this node takes now what another one offers under a name, or under all names of a pattern; also if it is not connected any more. The bytes are
    /// the grant in its `node` statement. Answered by [`Event::May`].
    Host(EntityId, String, Vec<u8>),
    /// All that a node has shown, and what was told of it. Answered by [`Event::Joins`], whatever they give.
    Grants(EntityId),
    /// As [`Self::May`], and these grants count, too: their bytes, whose signatures were checked.
    MayBy(EntityId, Right, String, Vec<Vec<u8>>),
    /// Answered by [`Event::Said`] as soon as an answer may be wrong that was given before, or is given meanwhile.
    Doubt,
    /// Which of these grants to [keep](crate::authority::Authority::keep) for a node that may be away, if there is room for so many: their
    /// bytes, whose signatures were checked. Answered by [`Event::Joins`].
    Keep(Vec<Vec<u8>>, usize),
}

/// Why nothing is said.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize)]
#[non_exhaustive]
pub enum SayError {
    /// Others do not hear of this node.
    #[error(
        "others do not hear of this node: nobody may connect to it, or it was started with `discover(false)`"
    )]
    Hidden,
    /// This node takes no part in the mesh.
    #[error("this node does not take part in finding nodes: start it without `discover(false)`")]
    Alone,
    /// It shows as many grants as it may.
    #[error("this node shows {limit} grants already, and no more: give several rights in one", limit = MAX_SHOWN - 1)]
    TooManyGrants,
    /// What was to guard a name is no guard.
    #[error("what is to guard a name is no guard, or that is no name")]
    NoGuard,
    /// What was to be spread is no statement.
    #[error("what is to be told is no statement, and no grant")]
    NoStatement,
    /// Its parts would have more tags together than a node may.
    #[error("this node would have {tags} tags, and may have {limit}: announce fewer", limit = crate::mesh::index::MAX_TAGS)]
    TooManyTags {
        /// So many.
        tags: usize,
    },
    /// All that it says is too much.
    #[error(transparent)]
    Statement(#[from] StatementError),
    /// The grant that was to be told is revoked.
    #[error("the grant was revoked")]
    Revoked,
    /// The grant that was to be told would leave its node with less.
    #[error("the grant would take the place of a later one that gives more: make a new one, or revoke that")]
    Earlier,
}

/// What the mesh plane tells.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub enum Event {
    /// The neighbours are being told, or why not.
    Said {
        /// The number of the call.
        call: u64,
        /// Why not.
        result: Result<(), SayError>,
    },
    /// A peer has answered all grants that were shown to it.
    Seen {
        /// The number of the call.
        call: u64,
        /// When it answered last. `None`: it is gone.
        at: Option<Instant>,
    },
    /// Whether a node may.
    May {
        /// The number of the call.
        call: u64,
        /// Until when, or why not.
        answer: Result<Micros, No>,
    },
    /// The grants that let a node join now.
    Joins {
        /// The number of the call.
        call: u64,
        /// Their bytes.
        grants: Vec<Vec<u8>>,
    },
    /// The nodes of which somebody in another subnet may be told.
    Told {
        /// The number of the call.
        call: u64,
        /// In the order in which they were named.
        nodes: Vec<Told>,
    },
    /// Whether this node has all that a neighbour knows.
    Compared {
        /// The number of the call.
        call: u64,
        /// `None`: that node is no neighbour now, or is silent.
        has_all: Option<bool>,
    },
    /// Until when tags of this node wait.
    Held {
        /// The number of the call.
        call: u64,
        /// `None`: all have left.
        until: Option<Instant>,
        /// The parts that were said unasked, and have found no room. What they had said before stands, and they are tried each minute.
        refused: Vec<Vec<u8>>,
    },
}

impl Event {
    /// The number of the call that it answers.
    pub(super) const fn call(&self) -> u64 {
        match self {
            Self::Said { call, .. }
            | Self::Seen { call, .. }
            | Self::May { call, .. }
            | Self::Told { call, .. }
            | Self::Compared { call, .. }
            | Self::Held { call, .. }
            | Self::Joins { call, .. } => *call,
        }
    }
}
