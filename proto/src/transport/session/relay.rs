//! Datagrams of others, and of this node's own sessions with whom it has no direct path: their frames, and how they wait
//! for the link to the next node. `docs/protocol/relay.md` has the rules.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::{OVERHEAD, Session};
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::path::{Ecn, MAX_RELAYS, Nick, Remote, Way};
use crate::time::{Duration, Instant};

/// A datagram that is to be passed on.
pub(crate) const RELAY: u8 = 0x20;
/// Back to its sender: a node that is not there.
pub(crate) const GONE: u8 = 0x21;

/// So much time's worth of a link may wait for it, or its window: that may be full for a round trip,
const QUEUE: Duration = Duration::from_millis(10);
/// at least so many bytes, so that a first flight fits,
const LEAST_QUEUE: u64 = 24_000;
/// and at most so many bytes.
const MOST_QUEUE: u64 = 1 << 20;
/// Who waited longer is dropped: the link does not carry anything, though its peer is heard.
const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// Who waited so much longer than the link's shortest round trip is marked. Up to that any burst waits for the window,
/// also on a link that has room.
const MARK_AFTER: Duration = Duration::from_millis(5);
/// A frame counts as so many bytes at least: that is what it takes in memory, however short it is.
const LEAST_COST: usize = 128;
/// Bytes that one neighbour's datagrams may take before it is the next one's turn.
const TURN: usize = 1500;
/// What stands in a packet before a relayed datagram: the word that confirms new keys.
const TOKEN: usize = 9;

/// What stands before a relayed datagram: whom it goes to, and who had it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayHead {
    /// How many of the nodes had it already: their places name who gave it to them.
    pub done: u8,
    /// The ECN bits of the datagram.
    pub ecn: Ecn,
    /// Who comes behind the first relay, the receiver last.
    pub nicks: heapless::Vec<Nick, MAX_RELAYS>,
}

impl RelayHead {
    /// Who has it next; `None` at the end of the way.
    pub fn next(&self) -> Option<Nick> {
        self.nicks.get(usize::from(self.done)).copied()
    }

    /// It goes on to the next node; `from` gave it to this one.
    pub fn pass(&mut self, from: Nick) {
        let done = if planted!(BackWrong) { 0 } else { self.done };
        if let Some(place) = self.nicks.get_mut(usize::from(done)) {
            *place = from;
            self.done += 1;
        }
    }

    /// Who had it, the last one first.
    fn had(&self) -> impl Iterator<Item = Nick> + '_ {
        self.nicks.iter().take(self.done.into()).rev().copied()
    }

    /// Of what goes back to the sender from here.
    pub fn back(&self) -> Self {
        Self { done: 0, ecn: Ecn::NotEct, nicks: self.had().collect() }
    }

    /// The way over `from`, who gave it to this node, and all who had it before; then to `to`, if somebody comes behind
    /// the sender.
    pub fn way(&self, from: Nick, to: Option<Nick>) -> Option<Way> {
        Way::new(core::iter::once(from).chain(self.had()).chain(to))
    }

    /// A frame of type `kind`.
    pub fn frame(&self, kind: u8, datagram: &[u8]) -> Vec<u8> {
        let mut head = [0; 1 + 4 * MAX_RELAYS];
        let mut w = Writer::new(&mut head);
        // The longest one fits.
        let _ = self.encode(&mut w);
        [&[kind], w.written(), datagram].concat()
    }
}

impl Wire for RelayHead {
    const NAME: &'static str = "relay-head";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let bits = r.u8("relay head")?;
        let (done, total) = (bits & 7, bits >> 3 & 7);
        let ecn = match bits >> 6 {
            0 => Ecn::NotEct,
            1 => Ecn::Ect1,
            2 => Ecn::Ect0,
            _ => Ecn::Ce,
        };
        if done > total || usize::from(total) > MAX_RELAYS {
            return Err(DecodeError::Invalid("relay head"));
        }
        let mut nicks = heapless::Vec::new();
        for _ in 0..total {
            let nick = Nick::new(r.u32("nick")?).ok_or(DecodeError::Invalid("nick"))?;
            let _ = nicks.push(nick);
        }
        Ok(Self { done, ecn, nicks })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        let ecn = match self.ecn {
            Ecn::NotEct => 0,
            Ecn::Ect1 => 1,
            Ecn::Ect0 => 2,
            Ecn::Ce => 3,
        };
        w.u8(self.done | (self.nicks.len() as u8) << 3 | ecn << 6)?;
        self.nicks.iter().try_for_each(|nick| w.u32(nick.get()))
    }
}

/// A frame that came with the last packet.
#[derive(Debug)]
pub struct Arrival {
    /// RELAY or GONE.
    pub kind: u8,
    /// What stands before the datagram.
    pub head: RelayHead,
    /// How many bytes the datagram has; they end where the packet's tag begins.
    pub len: usize,
}

impl Arrival {
    /// Reads what follows the type byte, up to the end of the packet's frames.
    pub(super) fn decode_body(kind: u8, r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let head = RelayHead::decode(r)?;
        let len = r.rest().len();
        let fits =
            if kind == RELAY { !head.nicks.is_empty() } else { head.nicks.len() < MAX_RELAYS && len == 4 };
        if !fits {
            return Err(DecodeError::Invalid("relay head"));
        }
        r.take(len, "relayed datagram")?;
        Ok(Self { kind, head, len })
    }
}

/// Frames from one neighbour, or of this node.
#[derive(Debug)]
struct Flow {
    from: Option<Nick>,
    frames: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
    /// Bytes that it may still send in this turn.
    turn: usize,
}

/// What waits for a link, in turns.
#[derive(Debug, Default)]
pub(super) struct Queue {
    flows: VecDeque<Flow>,
    bytes: usize,
    /// The last packet was relayed: the next one is the node's own, if it has any.
    yields: bool,
    /// No datagram leaves before that is longer than the link is known to carry.
    tries_after: Option<Instant>,
    arrived: Option<Arrival>,
}

/// What a frame counts in a queue.
fn cost(frame: &[u8]) -> usize {
    frame.len().max(LEAST_COST)
}

impl Queue {
    /// Adds a frame. Above `most` bytes who has most in the queue loses its newest: how many datagrams were lost.
    fn push(&mut self, now: Instant, from: Option<Nick>, frame: Vec<u8>, most: usize) -> u64 {
        let (mut lost, needs) = (0, cost(&frame));
        while self.bytes + needs > most {
            let own = self.flows.iter().find(|f| f.from == from).map_or(0, |f| f.bytes);
            let fullest = self.flows.iter_mut().max_by_key(|f| f.bytes);
            let Some(fullest) = fullest.filter(|f| f.bytes > own + needs) else { return lost + 1 };
            let Some((_, newest)) = fullest.frames.pop_back() else { return lost + 1 };
            fullest.bytes -= cost(&newest);
            self.bytes -= cost(&newest);
            lost += 1;
        }
        let at = self.flows.iter().position(|f| f.from == from).unwrap_or_else(|| {
            self.flows.push_back(Flow { from, frames: VecDeque::new(), bytes: 0, turn: TURN });
            self.flows.len() - 1
        });
        if let Some(flow) = self.flows.get_mut(at) {
            flow.bytes += needs;
            self.bytes += needs;
            flow.frames.push_back((now, frame));
        }
        lost
    }

    /// The length of the frame whose turn it is. Those that no packet of `largest` bytes holds are dropped.
    fn next(&mut self, largest: usize) -> Option<usize> {
        loop {
            let flow = self.flows.front_mut()?;
            match flow.frames.front().map(|(_, frame)| frame.len()) {
                None => _ = self.flows.pop_front(),
                Some(len) if len > largest => _ = self.pop(),
                Some(len) if len > flow.turn => {
                    flow.turn += TURN;
                    self.flows.rotate_left(1);
                }
                Some(len) => return Some(len),
            }
        }
    }

    /// Drops what waited so long that its sender has sent it again: nobody else would make room for others.
    fn expire(&mut self, now: Instant) {
        for flow in &mut self.flows {
            while flow.frames.front().is_some_and(|(since, _)| now.since(*since) > LONGEST_WAIT) {
                let Some((_, frame)) = flow.frames.pop_front() else { break };
                flow.bytes -= cost(&frame);
                self.bytes -= cost(&frame);
            }
        }
    }

    fn pop(&mut self) -> Option<(Instant, Vec<u8>)> {
        let flow = self.flows.front_mut()?;
        let (since, frame) = flow.frames.pop_front()?;
        flow.bytes -= cost(&frame);
        flow.turn = flow.turn.saturating_sub(frame.len());
        self.bytes -= cost(&frame);
        Some((since, frame))
    }
}

/// Marks the datagram of a frame with CE, if its sender understands that.
fn mark(frame: &mut [u8]) {
    if let Some(bits) = frame.get_mut(1).filter(|bits| **bits >> 6 != 0) {
        *bits |= 3 << 6;
    }
}

impl Session {
    /// Whether it can carry datagrams of others: it is up, and goes over no way itself.
    pub fn is_link(&self) -> bool {
        self.is_up() && self.way().is_none()
    }

    /// The way that it uses, if the peer is reached over others.
    pub fn way(&self) -> Option<Way> {
        match self.path().remote {
            Remote::Via(way) => Some(way),
            _ => None,
        }
    }

    /// Since when the association stands.
    pub const fn since(&self) -> Instant {
        self.began
    }

    /// Has a frame sent that `from` gave to this node, or that is its own. `most`: bytes that may wait here in all. How
    /// many datagrams were lost for it, or with it.
    pub fn relay(&mut self, now: Instant, from: Option<Nick>, frame: Vec<u8>, most: usize) -> u64 {
        let worth = self.on_active().map_or(0, |on| on.rate().over(QUEUE).max(on.window()));
        let most = most.min(worth.clamp(LEAST_QUEUE, MOST_QUEUE) as usize);
        self.relayed.get_or_insert_default().push(now, from, frame, most)
    }

    /// Forgets frames that wait for too long.
    pub(super) fn expire_relayed(&mut self, now: Instant) {
        if let Some(queue) = &mut self.relayed {
            queue.expire(now);
        }
    }

    /// Bytes of such frames that wait.
    pub fn relayed_bytes(&self) -> usize {
        self.relayed.as_ref().map_or(0, |queue| queue.bytes)
    }

    /// The frame of others that the last packet brought.
    pub fn take_arrived(&mut self) -> Option<Arrival> {
        self.relayed.as_mut()?.arrived.take()
    }

    pub(super) fn keep_arrived(&mut self, arrival: Arrival) {
        self.relayed.get_or_insert_default().arrived = Some(arrival);
    }

    /// The most bytes that the link is known to carry at once.
    fn known_size(&self) -> usize {
        self.paths.get(self.paths.active()).map_or(0, |path| path.size.into())
    }

    /// The longest frame that may leave now. One at a time may be longer than the link is known to carry: bad luck calls
    /// links down, too, and what others send cannot be made shorter here. All others of that length are lost, or they would
    /// hold up what gets through.
    fn longest(&self, now: Instant) -> usize {
        let tries = self.relayed.as_ref().is_some_and(|queue| queue.tries_after.is_none_or(|at| now >= at));
        let most = if tries { self.config.paths.max_size.into() } else { 0 };
        self.known_size().max(most).saturating_sub(OVERHEAD + TOKEN)
    }

    /// How long the next packet has to be for the datagram whose turn it is, if the link is not known to carry that.
    pub(super) fn tried_size(&mut self, now: Instant) -> Option<usize> {
        let (known, longest, own) = (self.known_size(), self.longest(now), self.streams.has_output());
        let queue = self.relayed.as_mut().filter(|queue| !(queue.yields && own))?;
        Some(queue.next(longest)? + OVERHEAD + TOKEN).filter(|size| *size > known)
    }

    /// Whether a packet with a datagram of others is longer than the link is known to carry. The next such one leaves when it
    /// is known what became of this.
    pub(super) fn tries(&mut self, now: Instant, size: usize) -> bool {
        let (tries, pto) = (size > self.known_size(), self.pto());
        if let Some(queue) = self.relayed.as_mut().filter(|_| tries) {
            queue.tries_after = Some(now + pto);
        }
        tries
    }

    /// The length of a relayed frame that is to fill the next packet.
    pub(super) fn next_relayed(&mut self, now: Instant, room: usize) -> Option<usize> {
        let (longest, own) = (self.longest(now), self.streams.has_output());
        let queue = self.relayed.as_mut()?;
        if core::mem::take(&mut queue.yields) && own {
            return None;
        }
        // After probe timeouts packets are smaller for a while.
        queue.next(longest).filter(|len| *len <= room)
    }

    /// Writes the frame that [`Self::next_relayed`] named. Nothing may follow it.
    pub(super) fn write_relayed(&mut self, now: Instant, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        let marks_after = self.least_rtt().unwrap_or_default() + MARK_AFTER;
        let Some(queue) = &mut self.relayed else { return Ok(()) };
        let Some((since, mut frame)) = queue.pop() else { return Ok(()) };
        queue.yields = true;
        if now.since(since) >= marks_after {
            mark(&mut frame);
        }
        w.put(&frame)
    }

    /// Nothing is under way: gives the memory back.
    pub(super) fn rest_relayed(&mut self) {
        _ = self.relayed.take_if(|queue| queue.bytes == 0 && queue.arrived.is_none());
    }

    pub(super) fn relayed_footprint(&self) -> u64 {
        self.relayed
            .as_ref()
            .map_or(0, |queue| (size_of::<Queue>() + queue.flows.capacity() * size_of::<Flow>()) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vectors::{check, hex};
    use alloc::vec;
    use proptest::prelude::*;

    fn nick(n: u32) -> Option<Nick> {
        Nick::new(n)
    }

    #[test]
    fn frames_are_those_of_the_page() {
        let head = |done, ecn, nicks: &[u32]| RelayHead {
            done,
            ecn,
            nicks: nicks.iter().filter_map(|n| nick(*n)).collect(),
        };
        let relay = head(1, Ecn::Ect0, &[0x0102_0304, 0x0506_0708]);
        let missing = relay.next().map_or(0, Nick::get).to_le_bytes();
        check(
            "Relays",
            &[
                ("RELAY", hex(&relay.frame(RELAY, &[7, 7]))),
                ("GONE", hex(&relay.back().frame(GONE, &missing))),
            ],
        );
    }

    #[test]
    fn the_list_becomes_the_way_back() {
        let [a, b, c, d] = [1, 2, 3, 4].map(|n| nick(n).unwrap());
        // From a over b and c to d.
        let mut head = RelayHead { done: 0, ecn: Ecn::NotEct, nicks: [c, d].into_iter().collect() };
        assert_eq!(head.next(), Some(c));
        head.pass(a);
        assert_eq!((head.next(), head.way(b, None)), (Some(d), Way::new([b, a])));
        head.pass(b);
        assert_eq!((head.next(), head.way(c, None)), (None, Way::new([c, b, a])));
    }

    #[test]
    fn neighbours_take_turns_and_who_fills_the_queue_loses() {
        let mut queue = Queue::default();
        let now = Instant::ZERO;
        let (loud, quiet) = (nick(1), nick(2));
        let lost: u64 = (0..100).map(|_| queue.push(now, loud, vec![1; 1000], 20_000)).sum();
        assert_eq!((lost, queue.bytes), (80, 20_000));
        // The newcomer's are kept, at the cost of who has more.
        let lost: u64 = (0..8).map(|_| queue.push(now, quiet, vec![2; 500], 20_000)).sum();
        assert_eq!(lost, 4);
        let mut sent = Vec::new();
        while queue.next(1400).is_some() {
            sent.push(queue.pop().unwrap().1[0]);
        }
        let last = sent.iter().rposition(|from| *from == 2).unwrap();
        assert!(last <= 14, "4,000 bytes each: {sent:?}");
        assert_eq!((sent.len(), queue.bytes), (24, 0));
    }

    #[test]
    fn what_a_link_does_not_carry_makes_room_for_others() {
        let mut queue = Queue::default();
        let at = |millis| Instant::ZERO + Duration::from_millis(millis);
        for n in 0..4 {
            queue.push(at(n * 400), nick(n as u32 % 2 + 1), vec![0; 200], usize::MAX);
        }
        queue.expire(at(1000));
        assert_eq!(queue.bytes, 800);
        queue.expire(at(1500));
        assert_eq!((queue.bytes, queue.next(1400)), (400, Some(200)));
    }

    #[test]
    fn short_datagrams_fill_no_more_memory_than_long_ones() {
        let mut queue = Queue::default();
        (0..100_000).for_each(|_| _ = queue.push(Instant::ZERO, nick(1), vec![0; 6], 64 << 10));
        let held = queue.flows.iter().flat_map(|flow| &flow.frames).count();
        assert_eq!(held, (64 << 10) / LEAST_COST);
    }

    #[test]
    fn only_who_understands_it_is_marked() {
        for (ecn, then) in
            [(Ecn::NotEct, Ecn::NotEct), (Ecn::Ect0, Ecn::Ce), (Ecn::Ect1, Ecn::Ce), (Ecn::Ce, Ecn::Ce)]
        {
            let head = RelayHead { done: 0, ecn, nicks: nick(1).into_iter().collect() };
            let mut frame = head.frame(RELAY, b"datagram");
            mark(&mut frame);
            assert_eq!(frame, RelayHead { ecn: then, ..head }.frame(RELAY, b"datagram"));
        }
    }

    #[test]
    fn what_no_packet_holds_is_dropped() {
        let mut queue = Queue::default();
        for len in [1401, 1400] {
            queue.push(Instant::ZERO, None, vec![0; len], usize::MAX);
        }
        assert_eq!((queue.next(1400), queue.bytes), (Some(1400), 1400));
    }

    proptest! {
        #[test]
        fn heads_are_canonical(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            crate::codec::check_canonical::<RelayHead>(&bytes);
        }
    }
}
