//! Every protocol of Net as a pure, synchronous state machine.
//!
//! Nothing in this crate reads a clock, draws a random number, opens a socket, spawns a thread or
//! wakes a task. Time and entropy arrive as arguments; datagrams, storage operations and heavy
//! computations leave as values. A driver (`net-shell` with `net-tokio`, or the simulator) turns
//! them into effects. The folders are floors (`docs/ARCHITECTURE.md`): each imports only lower ones,
//! and a test reads the imports to hold that line.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;
// Lets the tests include files that name this crate from outside.
#[cfg(test)]
extern crate self as net_proto;

/// Whether a bug was planted here. Never, but in builds for testing the tests.
/// Drivers use it, too.
#[doc(hidden)]
#[cfg(feature = "planted")]
#[macro_export]
macro_rules! planted {
    ($bug:ident) => {
        $crate::planted::is($crate::planted::Bug::$bug)
    };
}
#[doc(hidden)]
#[cfg(not(feature = "planted"))]
#[macro_export]
macro_rules! planted {
    ($bug:ident) => {
        false
    };
}

// The floors, from the ground up. What stands in their folders is shown by its own name.
mod call;
mod compute;
mod data;
mod ground;
// For `planes!`.
#[macro_use]
pub mod lane;
pub mod mesh;
pub mod node;
mod transport;
mod trust;

pub use call::{clerk, load, rpc, servers};
pub use compute::{daemon, handover, placement, standby};
pub use data::{bus, exchange, fold, log, replica};
#[cfg(feature = "planted")]
pub use ground::planted;
#[cfg(test)]
use ground::vectors;
pub use ground::{bounded, codec, entropy, graph, hash, identity, storage, time, timers};
pub use node::registry;
pub use transport::{congestion, handshake, path, recovery, session, stream};
pub use trust::{authority, statement};
