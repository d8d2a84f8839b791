//! How nodes find each other, and how they reach each other through others.
//!
//! Here live machines that know no lanes and no sockets: whom to keep as neighbours, which ways lead where, how statements
//! reach everybody, and who can do what; and the plane that has them speak with the neighbours. What a statement is does not
//! belong here, that is `trust`; nor how a datagram is passed on, which nodes do for each other below.

pub mod flood;
pub mod index;
pub mod inquiry;
pub mod overlay;
mod plane;
pub mod route;
pub mod says;
pub mod subnets;
#[cfg(test)]
#[path = "../../tests/town/mod.rs"]
#[allow(dead_code)]
mod town;

pub(crate) use plane::ProofFrame;
pub use plane::{
    Across, Ask, Command, Event, Granted, Known, MeshPlane, SayError, UNASKED, View, held, hosted,
};
