//! What was lent on a lane and has not arrived. That is kept to what the lane carries in a few seconds: answers to its readers wait behind it,
//! and readers on faster lanes cannot have it.

use alloc::collections::VecDeque;
use core::ops::Range;

use crate::time::{Duration, Instant};

/// So long may it take until what is lent now has arrived. A worker waits 10 s for an answer.
const SOON: Duration = Duration::from_secs(3);
/// Bytes that may always be under way.
const LEAST: usize = 8 << 10;
/// Frames that may be under way; the next one has more events instead.
const MAX_FRAMES: usize = 1024;

/// The events of a frame, and whose they are.
#[derive(Debug)]
pub(super) struct Load {
    pub group: u64,
    /// The number of the read.
    pub read: u64,
    /// Others may lie between them.
    pub events: Range<u64>,
    pub bytes: usize,
}

#[derive(Debug)]
struct Sent {
    load: Load,
    at: Instant,
    /// Bytes that were under way then, with its own.
    ahead: usize,
    /// Its number, once the lane has taken it.
    message: Option<u64>,
}

/// See the module.
#[derive(Debug, Default)]
pub(in super::super) struct UnderWay {
    frames: VecDeque<Sent>,
    bytes: usize,
    /// Bytes that the lane carries [soon](SOON), as far as is known.
    window: usize,
    /// The read that was lent something last.
    pub(super) last: u64,
    /// A read found no room.
    pub(super) is_awaited: bool,
}

impl UnderWay {
    /// Bytes that may be lent now. The event that passes them goes whole.
    pub(super) fn room(&self) -> usize {
        if self.frames.len() < MAX_FRAMES { self.window.max(LEAST).saturating_sub(self.bytes) } else { 0 }
    }

    /// A frame is the next one to leave.
    pub(super) fn push(&mut self, now: Instant, load: Load) {
        self.bytes += load.bytes;
        self.last = load.read;
        self.frames.push_back(Sent { load, at: now, ahead: self.bytes, message: None });
    }

    /// The lane took a message.
    pub fn sent(&mut self, number: u64) {
        if let Some(last) = self.frames.back_mut() {
            last.message.get_or_insert(number);
        }
    }

    /// The next frame that has arrived, as all messages have up to this one.
    pub(super) fn arrived(&mut self, now: Instant, number: u64) -> Option<Load> {
        self.frames.front()?.message.filter(|message| *message <= number)?;
        let Sent { load, at, ahead, .. } = self.frames.pop_front()?;
        self.bytes -= load.bytes;
        let took = now.since(at);
        let carries = ahead as u128 * SOON.as_micros() / took.as_micros().max(1);
        let carries = usize::try_from(carries).unwrap_or(usize::MAX);
        // Little takes a round trip, too: what came in time does not say that there is no room for more.
        self.window = if took > SOON { carries } else { carries.max(self.window) };
        Some(load)
    }

    /// Bytes that it takes.
    pub fn size(&self) -> usize {
        self.frames.capacity() * size_of::<Sent>()
    }
}
