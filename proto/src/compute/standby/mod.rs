//! A daemon that outlives its machine: all that it is lies in a replicated log, and whoever leads that log runs it.
//! `docs/protocol/standby.md` has the records and the reasons.
//!
//! ```text
//! any member ── inputs ──▶         ──▶ ledger ──▶ answers and outputs, on every member
//!                          the log       │ inputs
//! the leader ── commits ─▶               ▼
//!      ▲                               cell
//!      └─────────────────────────────────┘
//! ```
//!
//! Each member gives every [`Record`] of the log to its [`Ledger`], so all have the same one. The leader drives a
//! [`Cell`](crate::daemon::Cell), and has a [`Scribe`] make records of what that commits.

mod ledger;
mod outputs;
mod record;
mod scribe;
#[cfg(test)]
mod tests;

pub use ledger::{Ledger, Refused};
pub use record::{Answer, Call, Draft, Input, MAX_INPUT, Record, origin, position};
pub use scribe::{Chunks, Scribe};

use crate::handover::DaemonId;
use crate::identity::MeshId;

/// The fewest voters of which one can take over: of two, the one that is left is no majority.
pub const MIN_VOTERS: usize = 3;

/// The id of the standby daemon with this name. A mesh has one log of a name, and so one such daemon.
pub fn id(mesh: &MeshId, name: &str) -> DaemonId {
    let mut hasher = blake3::Hasher::new_derive_key("net 2026-12 standby daemon");
    DaemonId(*hasher.update(&mesh.0).update(name.as_bytes()).finalize().as_bytes())
}
