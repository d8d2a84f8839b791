//! The lanes of one log between two nodes, and the messages that wait for them.
//!
//! A member's submissions may take long on a slow link, and the whole log may wait for its next ACK. So they move to a second lane as
//! soon as they amount to something. Their receiver opens that when it is asked to, and so after all that came before in the first lane.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::message::{MAX_MESSAGE, is_submit};
use crate::authority::Pass;
use crate::lane::{Effects, Lane};
use crate::time::Instant;

/// Longest piece of a message.
const PIECE: usize = 64 << 10;
/// Most bytes of submissions that the first lane ever takes, unless there is no place for a second one.
const SHARED: usize = 16 << 10;

/// The first byte of a piece: it is the last one of its message,
const LAST: u8 = 0;
/// more follow,
const MORE: u8 = 1;
/// the sender wants a second lane for the link with the number that follows,
const ASK: u8 = 2;
/// or it has no place for the one that it was asked for.
const REFUSE: u8 = 3;

/// Messages that wait for a lane, each with the first byte of its last piece.
#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<(u8, Bytes)>,
    bytes: usize,
}

impl Queue {
    fn push(&mut self, kind: u8, message: Bytes) {
        self.bytes += message.len();
        self.messages.push_back((kind, message));
    }

    /// Sends as much as the lane takes. Whether more waits only for the next turn.
    fn send(&mut self, fx: &mut dyn Effects, lane: Lane) -> bool {
        let most = fx.largest(lane).unwrap_or(PIECE).clamp(2, PIECE) - 1;
        while let Some((kind, message)) = self.messages.front_mut() {
            let len = message.len().min(most);
            let Some((first, room)) = fx.reserve(lane, 1 + len).and_then(<[u8]>::split_first_mut) else {
                return fx.is_spent();
            };
            *first = if len < message.len() { MORE } else { *kind };
            let part = message.split_to(len);
            if let Some(room) = room.get_mut(..len) {
                room.copy_from_slice(&part);
            }
            // What is lost at a shutdown is lost as in a crash, which the log survives.
            fx.commit_aside(lane, 1 + len);
            self.bytes -= len;
            if message.is_empty() {
                self.messages.pop_front();
            }
        }
        false
    }
}

/// Where this node's submissions go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Outlet {
    /// Into the first lane, as long as they are few.
    #[default]
    First,
    /// They wait for the second one,
    Asked,
    /// and go there.
    Second(Lane),
    /// Into the first one for good.
    Refused,
    /// Nowhere: the other node is ending the link.
    Closed,
}

/// Where those of the other node come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Inlet {
    #[default]
    First,
    /// It wants a second lane for its link with this number.
    Wanted(u64),
    Second(Lane),
    /// That has ended, or there was no place for it.
    Closed,
}

/// The other node does not keep to the protocol.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Violation;

#[derive(Debug, Default)]
pub(super) struct Line {
    /// The first lane.
    pub lane: Option<Lane>,
    /// This node opened it.
    pub is_own: bool,
    /// The number of the link, once it is up.
    pub link: Option<u64>,
    pub pass: Option<Pass>,
    /// No lane is opened before.
    pub rests: Option<Instant>,
    pub tries: u32,
    queue: Queue,
    submissions: Queue,
    /// Bytes of those that the first lane has taken.
    shared: usize,
    outlet: Outlet,
    inlet: Inlet,
    /// The first pieces of a message, in the first lane and in the second one.
    coming: [Vec<u8>; 2],
}

impl Line {
    pub fn new(lane: Option<Lane>, rests: Option<Instant>, tries: u32) -> Self {
        Self { lane, rests, tries, ..Self::default() }
    }

    /// All that are open.
    pub fn lanes(&self) -> impl Iterator<Item = Lane> {
        let outlet = if let Outlet::Second(lane) = self.outlet { Some(lane) } else { None };
        let inlet = if let Inlet::Second(lane) = self.inlet { Some(lane) } else { None };
        [self.lane, outlet, inlet].into_iter().flatten()
    }

    /// Bytes that wait.
    pub const fn queued(&self) -> usize {
        self.queue.bytes + self.submissions.bytes
    }

    /// Takes a message for the link with this number.
    pub fn push(&mut self, link: u64, message: Bytes) {
        if !is_submit(&message) || self.outlet == Outlet::Refused || planted!(AcksBehindAppends) {
            return self.queue.push(LAST, message);
        }
        if self.outlet == Outlet::First {
            self.shared += message.len();
            if self.shared <= SHARED {
                return self.queue.push(LAST, message);
            }
            self.queue.push(ASK, link.to_le_bytes().to_vec().into());
            self.outlet = Outlet::Asked;
        }
        self.submissions.push(LAST, message);
    }

    /// Sends as much as its lanes take. Whether more waits only for the next turn.
    pub fn send(&mut self, fx: &mut dyn Effects) -> bool {
        let has_more = self.lane.is_some_and(|lane| self.queue.send(fx, lane));
        has_more || matches!(self.outlet, Outlet::Second(lane) if self.submissions.send(fx, lane))
    }

    /// A piece came in one of its lanes. The answer is the message that it ends, if that is for the log.
    pub fn came(&mut self, lane: Lane, piece: &[u8]) -> Result<Option<Bytes>, Violation> {
        let is_first = self.lane == Some(lane);
        let [first, second] = &mut self.coming;
        let coming = if is_first { first } else { second };
        let (kind, part) = piece.split_first().ok_or(Violation)?;
        let may_speak = self.link.is_some() && (is_first || self.inlet == Inlet::Second(lane));
        if !may_speak || coming.len() + part.len() > MAX_MESSAGE {
            return Err(Violation);
        }
        coming.extend_from_slice(part);
        if *kind == MORE {
            return Ok(None);
        }
        let message = mem::take(coming);
        match *kind {
            LAST if is_first || is_submit(&message) => return Ok(Some(message.into())),
            ASK if self.inlet == Inlet::First => {
                self.inlet = Inlet::Wanted(u64::from_le_bytes(message.try_into().map_err(|_| Violation)?));
            }
            REFUSE if is_first && message.is_empty() && self.outlet == Outlet::Asked => {
                self.outlet = Outlet::Refused;
                let waiting = mem::take(&mut self.submissions).messages;
                waiting.into_iter().for_each(|(kind, message)| self.queue.push(kind, message));
            }
            _ => return Err(Violation),
        }
        Ok(None)
    }

    /// The number of the link for which the other node waits for a second lane.
    pub const fn wanted(&self) -> Option<u64> {
        if let Inlet::Wanted(link) = self.inlet { Some(link) } else { None }
    }

    /// This node has opened that, or has no place for it.
    pub fn grant(&mut self, lane: Option<Lane>) {
        self.inlet = lane.map_or(Inlet::Closed, Inlet::Second);
        if lane.is_none() {
            self.queue.push(REFUSE, Bytes::new());
        }
    }

    pub const fn has_granted(&self) -> bool {
        matches!(self.inlet, Inlet::Second(_))
    }

    /// The other node has opened a second lane for the link with this number. Whether this line has waited for that.
    pub fn accept(&mut self, link: u64, lane: Lane) -> bool {
        let is_awaited = self.link == Some(link) && self.outlet == Outlet::Asked;
        if is_awaited {
            self.outlet = Outlet::Second(lane);
        }
        is_awaited
    }

    /// The other node has closed a lane. Whether that is a second one: then it has closed the first one, too, and what it has said there
    /// before is still to come.
    pub fn outlives(&mut self, lane: Lane) -> bool {
        if self.outlet == Outlet::Second(lane) {
            self.outlet = Outlet::Closed;
        } else if self.inlet == Inlet::Second(lane) {
            self.inlet = Inlet::Closed;
        }
        self.lane != Some(lane)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lane::forge;
    use crate::replica::plane::KIND;

    fn lanes() -> [Lane; 2] {
        [0, 1].map(|number| forge::lane(number, 0, KIND))
    }

    fn line() -> Line {
        Line { link: Some(7), ..Line::new(Some(lanes()[0]), None, 0) }
    }

    /// Its second byte tells it from others.
    fn submit(number: u8, len: usize) -> Bytes {
        let mut message = alloc::vec![number; len];
        message[0] = (0..=u8::MAX).find(|kind| is_submit(&[*kind])).unwrap();
        message.into()
    }

    fn waiting(queue: &Queue) -> Vec<(u8, u8)> {
        queue.messages.iter().map(|(kind, message)| (*kind, message[1])).collect()
    }

    fn asking() -> Line {
        let mut line = line();
        for message in [submit(1, SHARED - 2), submit(2, 3), submit(3, 2), Bytes::from_static(&[1, 4])] {
            line.push(7, message);
        }
        line
    }

    #[test]
    fn submissions_stay_apart_from_the_first_one_that_is_too_much() {
        let mut line = asking();
        assert_eq!(waiting(&line.queue), [(LAST, 1), (ASK, 0), (LAST, 4)]);
        assert_eq!(waiting(&line.submissions), [(LAST, 2), (LAST, 3)]);
        let second = lanes()[1];
        assert_eq!([6, 7, 7].map(|link| line.accept(link, second)), [false, true, false]);
        assert_eq!(line.came(second, &[LAST, 1]), Err(Violation), "nothing comes back there");
    }

    #[test]
    fn without_a_second_lane_they_go_into_the_first_one_in_their_order() {
        let mut line = asking();
        assert_eq!(line.came(lanes()[0], &[REFUSE]), Ok(None));
        line.push(7, submit(5, SHARED));
        assert_eq!(waiting(&line.queue)[3..], [(LAST, 2), (LAST, 3), (LAST, 5)]);
        assert_eq!(line.came(lanes()[0], &[REFUSE]), Err(Violation));
    }

    #[test]
    fn pieces_of_both_lanes_do_not_mix_and_the_second_one_has_only_submissions() {
        let (mut line, [first, second]) = (line(), lanes());
        let (ask, submit) = ([ASK, 9, 0, 0, 0, 0, 0, 0, 0], submit(1, 2));
        assert_eq!((line.came(first, &ask), line.wanted()), (Ok(None), Some(9)));
        line.grant(Some(second));
        assert_eq!(line.came(second, &[MORE, submit[0]]), Ok(None));
        assert_eq!(line.came(first, &[LAST, 2]), Ok(Some(Bytes::from_static(&[2]))));
        assert_eq!(line.came(second, &[LAST, 1]), Ok(Some(submit)));
        for (lane, piece) in [(second, &[LAST, 2][..]), (first, &ask), (first, &[4]), (first, &[])] {
            assert_eq!(line.came(lane, piece), Err(Violation), "{piece:?}");
        }
    }
}
