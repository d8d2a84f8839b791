//! Long frames on their way out: which of them has a lane, and how much of it has left.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use super::caller::Calls;
use super::long::{LONG, MAX_LONG, Name};
use super::server::{MAX_REMEMBERED, Serving};
use super::turns::next;
use super::wire::Opening;
use super::{KIND, OVER};
use crate::codec::Wire;
use crate::lane::{Effects, Lane, LaneSpec};
use crate::session::Peer;
use crate::stream::Mode;
use crate::time::Instant;

/// Bytes of a message on such a lane.
const PIECE: usize = 64 << 10;
/// Of the first one: it fits into the first credit, and makes whoever collects the frame give more.
const FIRST: usize = 4 << 10;

impl Name {
    const fn is_reply(&self) -> bool {
        matches!(self, Self::Reply(..))
    }

    /// Its body, as long as somebody wants it.
    fn body<'a>(&self, calls: &'a Calls, serving: &'a Serving) -> Option<&'a [u8]> {
        match self {
            Self::Call(to, seq) => calls.body(to, *seq),
            Self::Reply(who, seq) => serving.body(who, *seq),
        }
    }
}

/// A frame on its way out.
#[derive(Debug)]
pub(super) struct Leaving {
    pub peer: Peer,
    pub name: Name,
    /// What stands before the body.
    head: Vec<u8>,
    /// Bytes of the body, and of all that has left.
    body: usize,
    sent: usize,
}

impl Leaving {
    const fn has_left(&self) -> bool {
        self.sent == self.head.len() + self.body
    }

    /// Its body, as long as somebody wants it. One of another length answers a later call with the same number.
    fn wanted<'a>(&self, calls: &'a Calls, serving: &'a Serving) -> Option<&'a [u8]> {
        self.name.body(calls, serving).filter(|body| body.len() == self.body)
    }
}

/// Frames of one kind to one peer.
#[derive(Debug, Default)]
struct Line {
    waiting: VecDeque<Name>,
    under_way: usize,
    /// With more that wait, those that were given up are forgotten.
    full: usize,
    /// Bytes that left, and [`LONG`] for each frame that is over: it grows while the peer reads.
    moved: u64,
}

impl Line {
    /// What was given up leaves it before it grows: who gives up and asks on and on must not fill it.
    fn trim(&mut self, is_wanted: impl Fn(&Name) -> bool) {
        if self.waiting.len() > self.full {
            let mut seen = BTreeSet::new();
            self.waiting.retain(|name| is_wanted(name) && seen.insert(*name));
            self.full = 2 * self.waiting.len() + MAX_REMEMBERED;
        }
    }
}

/// Long frames of this node. Their bodies stay where they are until somebody else has them whole.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    lanes: BTreeMap<Lane, Leaving>,
    /// By peer, and whether they are answers.
    lines: BTreeMap<(Peer, bool), Line>,
    /// Lanes that may have room, and which had the last turn.
    ready: BTreeSet<Lane>,
    last: Option<Lane>,
    /// Something came, or was given up: it may have been one of these.
    pub stale: bool,
}

impl Outgoing {
    pub fn push(&mut self, peer: Peer, name: Name) {
        self.lines.entry((peer, name.is_reply())).or_default().waiting.push_back(name);
        self.stale = true;
    }

    pub fn has(&self, lane: Lane) -> bool {
        self.lanes.contains_key(&lane)
    }

    pub fn writable(&mut self, lane: Lane) {
        self.ready.insert(lane);
    }

    /// Its lane is over.
    pub fn closed(&mut self, lane: Lane) -> Option<Leaving> {
        let frame = self.lanes.remove(&lane)?;
        self.ready.remove(&lane);
        if let Some(line) = self.lines.get_mut(&(frame.peer, frame.name.is_reply())) {
            line.under_way -= 1;
            line.moved += LONG as u64;
        }
        Some(frame)
    }

    /// An association is gone, with its lanes.
    pub fn down(&mut self, peer: Peer) {
        self.lines.retain(|(other, _), _| *other != peer);
        self.lanes.retain(|_, frame| frame.peer != peer);
    }

    /// Grows while a peer fetches its answers, in bytes.
    pub fn fetched(&self, peer: Peer) -> u64 {
        self.lines.get(&(peer, true)).map_or(0, |line| line.moved)
    }

    /// Most bytes that may be held for what waits; bodies count where they are.
    pub fn ceiling(&self) -> u64 {
        let waiting: usize = self.lines.values().map(|line| line.waiting.capacity()).sum();
        let heads: usize = self.lanes.values().map(|frame| size_of::<Leaving>() + frame.head.len()).sum();
        (waiting * size_of::<Name>() + heads) as u64
    }

    /// Whether something may leave now.
    pub fn is_busy(&self) -> bool {
        self.stale || !self.ready.is_empty()
    }

    /// Sends what there is, as far as there is room.
    pub fn send(&mut self, now: Instant, fx: &mut dyn Effects, calls: &mut Calls, serving: &Serving) {
        if core::mem::take(&mut self.stale) {
            let given_up = |f: &Leaving| f.wanted(calls, serving).is_none();
            let over = self.lanes.iter().filter(|(_, f)| given_up(f)).map(|(lane, _)| *lane);
            for lane in over.collect::<Vec<_>>() {
                fx.reset(lane, OVER);
                self.closed(lane);
            }
        }
        self.lines.retain(|(peer, _), line| {
            line.trim(|name| name.body(calls, serving).is_some());
            while line.under_way < MAX_LONG
                && let Some(name) = line.waiting.front().copied()
            {
                let head = match &name {
                    Name::Call(to, seq) => calls.head(now, to, *seq),
                    Name::Reply(who, seq) => serving.head(who, *seq),
                };
                // What was given up meanwhile is gone.
                if let (Some(head), Some(body)) = (head, name.body(calls, serving)) {
                    let opening = Opening::Long { head: head.len(), body: body.len() }.to_vec();
                    let (kind, mode) = (KIND, Mode::Reliable);
                    let spec = LaneSpec { kind, mode, priority: 8, head: &opening, control: false };
                    // Without a place `MayOpen` follows.
                    let Some(lane) = fx.open(*peer, &spec) else { return true };
                    self.lanes.insert(lane, Leaving { peer: *peer, name, head, body: body.len(), sent: 0 });
                    self.ready.insert(lane);
                    line.under_way += 1;
                }
                line.waiting.pop_front();
            }
            line.under_way > 0
        });
        while let Some(lane) = next(&self.ready, self.last) {
            self.last = Some(lane);
            if let Some(frame) = self.lanes.get_mut(&lane) {
                let before = frame.sent;
                let done = frame.send(lane, fx, calls, serving);
                if let Some(line) = self.lines.get_mut(&(frame.peer, frame.name.is_reply())) {
                    line.moved += (frame.sent - before) as u64;
                }
                if !done && fx.is_spent() {
                    return;
                }
            }
            self.ready.remove(&lane);
        }
    }
}

impl Leaving {
    /// Sends pieces. `false`: there is no room.
    fn send(&mut self, lane: Lane, fx: &mut dyn Effects, calls: &mut Calls, serving: &Serving) -> bool {
        let most = fx.largest(lane).unwrap_or(0);
        while !self.has_left() {
            // Given up: the lane is closed in the next turn.
            let Some(body) = self.wanted(calls, serving) else { return true };
            let head = self.head.get(self.sent..).unwrap_or_default();
            let body = &body[self.sent.saturating_sub(self.head.len())..];
            let piece = if self.sent == 0 { FIRST } else { PIECE };
            let len = piece.min(most).min(head.len() + body.len());
            let Some(room) = fx.reserve(lane, len) else { return false };
            let (first, second) = room.split_at_mut(len.min(head.len()));
            first.copy_from_slice(&head[..first.len()]);
            second.copy_from_slice(&body[..second.len()]);
            fx.commit(lane, len);
            self.sent += len;
        }
        if let Name::Call(to, seq) = &self.name {
            calls.left(to, *seq);
        }
        true
    }
}
