//! Streams: many independent flows of messages inside one association.
//!
//! `docs/protocol/streams.md` is the page for the frames, the credit and the states.

mod api;
mod body;
mod credit;
mod fate;
mod input;
mod limits;
mod message;
mod output;
mod pool;
mod queue;
mod recv;
mod send;
mod streams;
mod table;
mod window;

pub use api::{
    Allowance, Event, FrameError, Ledger, OpenError, SendError, SentFrame, StreamStats, Taken, Tally,
    Violation,
};
pub use limits::{Config, Limits, MIN_MESSAGE, MIN_WINDOW, Places};
pub use message::{Class, MAX_MESSAGE, Messages, Mode, StreamId, charge, frame_message, framed_len};
pub use pool::{Demand, LEASE, Pool};
pub use send::PLENTY;
pub use streams::{MAX_LABEL, MIN_ROOM, Streams};

#[cfg(test)]
mod tests;
