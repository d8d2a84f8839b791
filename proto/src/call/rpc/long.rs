//! Long frames. Each travels on a reliable lane of its own, in pieces, and is handled when it is whole, as if it had come on
//! the usual lane. Who collects it closes the lane, and so says what became of it.

use super::wire::MAX_BODY;
use crate::identity::{EntityId, Incarnation};
use crate::time::Duration;

/// A longer frame has a lane of its own, so that no short one waits behind it. In bytes.
pub const LONG: usize = 64 << 10;
/// Long frames of calls, and as many of answers, that are under way to one peer. Others wait for them, in order.
pub const MAX_LONG: usize = 4;
/// Bytes of bodies of calls that a node collects at a time, and as many of answers. One peer has at most a quarter of it: a longest body, or several others.
pub const MAX_COLLECTED: usize = 4 * MAX_BODY;
/// While others wait for room, who has it brings [`LONG`] bytes within this time, or begins again later.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// Whose frame it is, and its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Name {
    /// To a server.
    Call(EntityId, u64),
    /// To a caller.
    Reply((EntityId, Incarnation), u64),
}
