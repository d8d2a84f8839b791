//! What is left to do in a group, as a log has it. `docs/protocol/bus-mesh.md` has the bytes.

use alloc::string::String;
use alloc::vec::Vec;

use super::TRIES;
use crate::codec::{Reader, varint_bytes};
use crate::data::event::name;

/// Bits of an event's first number: how many failed at it, and whether somebody works on it.
const FAILED: u64 = 0b0111;
const BEGUN: u64 = 0b1000;
const BITS: u32 = 4;

/// Where a group goes on when its node, or the group itself, was away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Number of the first event that nobody had.
    pub next: u64,
    /// The keeper's number of the group, and its name.
    pub group: u64,
    pub name: String,
    /// How many of the events before `next` gave way before they were done.
    pub lost: u64,
    /// What is not done of the events before `next`, in order.
    pub open: Vec<Left>,
}

/// An event that somebody had and that is not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Left {
    pub event: u64,
    /// How often it was lent, and how many failed at it.
    pub lent: u32,
    pub failed: u8,
    /// Somebody works on it.
    pub begun: bool,
    /// Until when nobody gets it, in minutes since 1970; 0: it is not paused.
    pub until: u64,
}

impl Progress {
    /// The next event gets this number, so those from there on are none that anybody had. Whether that changes anything.
    pub fn end_before(&mut self, next: u64) -> bool {
        let had = self.open.len();
        self.open.retain(|left| left.event < next);
        self.lost = self.lost.saturating_add((had - self.open.len()) as u64);
        let is_ahead = self.next > next;
        self.next = self.next.min(next);
        is_ahead
    }

    /// Whether this event is done, or so many have [failed](super::Groups::failures) at it.
    pub fn is_past(&self, event: u64, failures: u8) -> bool {
        let at = self.open.binary_search_by_key(&event, |left| left.event).ok();
        event < self.next && at.and_then(|at| self.open.get(at)).is_none_or(|left| left.failed >= failures)
    }

    /// Whether an event was put aside with which nobody has dealt yet.
    pub fn has_unread(&self) -> bool {
        self.open.iter().any(|left| left.failed >= TRIES)
    }

    pub fn bytes(&self) -> Vec<u8> {
        let mut out = [self.next, self.group].map(u64::to_le_bytes).concat();
        let mut put = |number: u64, text: &str| {
            let (bytes, len) = varint_bytes(number);
            out.extend_from_slice(&bytes[..len]);
            out.extend_from_slice(text.as_bytes());
        };
        put(self.name.len() as u64, &self.name);
        put(self.lost, "");
        let mut last = 0u64;
        for Left { event, lent, failed, begun, until } in self.open.iter().copied() {
            let begun = if begun { BEGUN } else { 0 };
            for number in [(event - last) << BITS | begun | u64::from(failed), u64::from(lent), until] {
                put(number, "");
            }
            last = event;
        }
        out
    }

    /// `None`: that is no such thing.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let mut r = Reader::new(bytes);
        let (next, group, name) = (r.u64("next").ok()?, r.u64("group").ok()?, name(&mut r, 0).ok()?);
        let lost = r.varint("lost").ok()?;
        let (mut open, mut last) = (Vec::new(), 0u64);
        while !r.is_empty() {
            let (bits, lent) = (r.varint("event").ok()?, r.varint("lent").ok()?);
            let (event, until) = (last.checked_add(bits >> BITS)?, r.varint("until").ok()?);
            if event == last || event >= next {
                return None;
            }
            let (lent, failed) = (u32::try_from(lent).ok()?, (bits & FAILED) as u8);
            open.push(Left { event, lent, failed, begun: bits & BEGUN > 0, until });
            last = event;
        }
        (next > 0).then(|| Self { next, group, name: name.into(), lost, open })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Left = Left { event: 1, lent: 1, failed: 0, begun: false, until: 0 };

    fn progress(next: u64, open: &[Left]) -> Progress {
        Progress { next, group: 7, name: "workers".into(), lost: 3, open: open.to_vec() }
    }

    #[test]
    fn what_was_written_is_read() {
        let begun = Left { event: 4, lent: 6, failed: 5, begun: true, until: 0 };
        let paused = Left { event: 4_999, lent: 1, failed: 1, begun: false, until: 30_000_000 };
        let all = progress(5_000, &[ONE, begun, paused]);
        let bytes = all.bytes();
        assert_eq!((Progress::read(&bytes), bytes.len()), (Some(all.clone()), 16 + 8 + 1 + 3 + 3 + 9));
        // Nothing that a damaged disk says ends the node.
        for len in 0..bytes.len() {
            assert!(Progress::read(&bytes[..len]).is_none_or(|read| read.open.len() < 3), "{len} bytes");
        }
        for wrong in [progress(0, &[]), progress(1, &[ONE]), progress(7, &[Left { event: 0, ..ONE }])] {
            assert_eq!(Progress::read(&wrong.bytes()), None);
        }
        let entry = [&[0xff; 8][..], &[1, 0][..]].concat();
        let far = [&u64::MAX.to_le_bytes()[..], &[0; 10][..], &entry.repeat(80)[..]].concat();
        assert_eq!(Progress::read(&far), None, "no number is as large");
    }

    #[test]
    fn events_that_take_the_numbers_of_damaged_ones_are_not_done() {
        let mut all = progress(9, &[ONE, Left { event: 5, ..ONE }]);
        assert!(!all.end_before(9) && all.end_before(5));
        assert_eq!(all, Progress { lost: 4, ..progress(5, &[ONE]) });
    }
}
