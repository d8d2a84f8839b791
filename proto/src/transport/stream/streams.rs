//! All streams of one association: what the session and the ports call.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use super::api::{Event, Ledger, OpenError, SendError, StreamStats, Taken, Tally};
use super::limits::{Config, LATE, Limits, Places};
use super::message::{Class, Mode, StreamId, charge};
use super::pool::{Account, Budget, Claim, Pool};
use super::queue::header;
use super::recv::{self, Effect, RecvHalf};
use super::send::{self, SendHalf};
use super::table::{About, Stream, Table, owed};
use super::window::Window;
use crate::bounded::{RangeSet, Rare};
use crate::time::Instant;

/// Longest label, in bytes.
pub const MAX_LABEL: usize = 256;
/// Least room that [`Streams::write`] needs to make progress, in bytes: an OPEN with the longest label, and 64
/// bytes of data behind the longest header.
pub const MIN_ROOM: usize = 384;
/// Emptied chunks kept until the node takes them, by number and bytes; more are freed. One
/// acknowledgement may empty many.
const SPARE_CHUNKS: usize = 256;
const SPARE_BYTES: usize = 1 << 20;
/// Gaps in the ids that the peer opened; an OPEN that would make one more is refused.
const OPEN_GAPS: usize = 256;

/// The streams of one class: how many each side may open.
#[derive(Clone, Debug)]
pub(super) struct Group {
    /// Ours: the next index, and what the peer allows.
    pub next: u64,
    pub allowed: Places,
    /// Theirs: indices that were ever opened, how many of them are gone, and what the peer was told.
    pub seen: RangeSet,
    pub gone: u64,
    pub told: Places,
}

impl Group {
    /// How many streams the peer ever opened.
    pub fn opened(&self) -> u64 {
        self.seen.iter().map(|range| range.end - range.start).sum()
    }
}

/// All streams of one association, both halves of each. Any call order is safe; names of streams
/// that do not exist are answered, never a panic.
#[derive(Clone, Debug)]
pub struct Streams {
    pub(super) config: Config,
    /// This side has the greater entity id.
    pub(super) greater: bool,
    /// First credit of a stream and the largest message that the peer allows; nothing before the first handshake told.
    pub(super) peer_window: u64,
    peer_message: u64,
    pub(super) table: Rare<Table>,
    /// By class.
    pub(super) groups: [Group; 3],
    /// What the peer may open is to be said.
    pub(super) untold: [bool; 3],
    /// An open was refused: the application hears when it may try again.
    pub(super) refused: [bool; 3],
    pub(super) budget: Budget,
    /// Streams whose peer waits for credit that was refused: those that somebody reads, and the others.
    pub(super) read: Rare<VecDeque<u32>>,
    pub(super) unread: Rare<VecDeque<u32>>,
    /// The last part of the credit is lent to this stream, until so much has arrived.
    pub(super) lent: Option<(StreamId, u64)>,
    /// Bytes borrowed for readers, whether they still wait or left.
    pub(super) loans: u64,
    /// Looks by which the peer is behind with what is called back.
    pub(super) behind: u64,
    /// Late fire-and-forget messages held beyond their windows.
    pub(super) prepaid: u64,
    /// The last round-trip time, in nanoseconds.
    pub(super) rtt: u64,
    pub(super) now: Instant,
    /// Streams with control frames, and with data: control lanes, and the others.
    pub(super) control: Rare<VecDeque<u32>>,
    pub(super) active: [Rare<VecDeque<u32>>; 2],
    /// Some of the others are to go before.
    pub(super) regroup: bool,
    pub(super) events: Rare<VecDeque<Event>>,
    pub(super) spares: Rare<Vec<Vec<u8>>>,
    pub(super) packets: u64,
    pub(super) ledger: Ledger,
    /// Bytes that streams that are over sent again.
    pub(super) resent: u64,
}

/// Keeps an emptied chunk, if there is room.
pub(super) fn spare(spares: &mut Vec<Vec<u8>>, mut chunk: Vec<u8>) {
    let held: usize = spares.iter().map(Vec::capacity).sum();
    if spares.len() < SPARE_CHUNKS && (spares.is_empty() || held + chunk.capacity() <= SPARE_BYTES) {
        chunk.clear();
        spares.push(chunk);
    }
}

impl Streams {
    /// No streams yet. `greater`: this side has the greater entity id. `config` is [`Config::checked`].
    pub fn new(config: &Config, greater: bool) -> Self {
        let limits = config.limits();
        let group = |told: Places| Group {
            next: 0,
            allowed: Limits::NONE.places[0],
            seen: RangeSet::new(OPEN_GAPS),
            gone: 0,
            told,
        };
        Self {
            config: *config,
            greater,
            peer_window: 0,
            peer_message: 0,
            table: Rare::new(),
            groups: limits.places.map(group),
            untold: [false; 3],
            refused: [false; 3],
            budget: Budget::new(config),
            read: Rare::new(),
            unread: Rare::new(),
            lent: None,
            loans: 0,
            behind: 0,
            prepaid: 0,
            rtt: 0,
            now: Instant::ZERO,
            control: Rare::new(),
            active: [Rare::new(), Rare::new()],
            regroup: false,
            events: Rare::new(),
            spares: Rare::new(),
            packets: 0,
            ledger: Ledger::default(),
            resent: 0,
        }
    }

    /// What the first handshake of the association told. Later handshakes change nothing: credit only
    /// rises, by frames.
    pub fn set_peer_limits(&mut self, limits: Limits) {
        if (self.peer_window, self.peer_message) != (0, 0) {
            return;
        }
        (self.peer_window, self.peer_message) = (limits.window, limits.max_message);
        for (group, places) in self.groups.iter_mut().zip(limits.places) {
            group.allowed = places;
        }
    }

    /// Whether `kind` is a frame for [`Self::handle_frame`].
    pub const fn handles(kind: u8) -> bool {
        matches!(kind, 0x09 | 0x10..=0x1d)
    }

    /// Largest message that the peer takes, in bytes. Ports refuse a larger one before they queue it.
    pub const fn max_message(&self) -> u64 {
        self.peer_message
    }

    /// Opens a stream. Messages may follow at once. `priority` scales its share of the link; 16 is
    /// usual, 0 counts as 1. After [`OpenError::TooMany`] comes [`Event::MayOpen`] when there are more places.
    pub fn open(
        &mut self,
        label: &str,
        mode: Mode,
        priority: u8,
        class: Class,
        pool: &mut Pool,
    ) -> Result<StreamId, OpenError> {
        if label.len() > MAX_LABEL {
            return Err(OpenError::LabelTooLong(label.len()));
        }
        let group = &mut self.groups[class as usize];
        if group.next >= group.allowed.places {
            self.refused[class as usize] = true;
            return Err(OpenError::TooMany(group.allowed.places));
        }
        let id = StreamId::new(group.next, class, self.greater);
        let granted = if group.next < group.allowed.funded { self.peer_window } else { 0 };
        group.next += 1;
        // What comes back on it: if there is no credit for that now, the peer asks when it has something.
        let window = self.config.window;
        let window =
            if self.budget.claim(Account::Shared(class), window, Claim::Ordinary, pool) { window } else { 0 };
        let (priority, label) = (priority.max(1), String::from(label));
        let about = About { id, class, ours: true, mode, priority, label, left_out: false };
        let slot = self.add(about, granted, window);
        self.owe(slot, owed::OPEN);
        Ok(id)
    }

    /// A stream on which this side may charge `granted` at first, and the peer `window`.
    pub(super) fn add(&mut self, about: About, granted: u64, window: u64) -> u32 {
        let recv = RecvHalf::new(about.mode, Window::new(window), self.config.max_message);
        self.table.insert(Stream {
            send: SendHalf::new(granted, self.config.send_buffer),
            recv,
            account: Account::Shared(about.class),
            first_credit: window,
            known: !about.ours,
            about,
            opened_in: 0,
            owed: 0,
            in_control: false,
            in_active: false,
            in_line: false,
            deficit: 0,
            stop_code: 0,
            closed: false,
        })
    }

    /// Leaves a stream out of the ledger, of [`Self::count`] and of [`Self::list`]: no application knows of it. To be
    /// called before anything is sent on it.
    pub fn leave_out(&mut self, id: StreamId) {
        if let Some(slot) = self.table.find(id) {
            self.table.leave_out(slot);
        }
    }

    /// Queues a chunk of messages, whole or not at all. It is accepted even beyond
    /// [`Self::write_limit`], which ports respect.
    pub fn send(&mut self, id: StreamId, chunk: Vec<u8>) -> Result<(), SendError> {
        let Some(slot) = self.table.find(id) else { return Err(SendError::Gone(chunk)) };
        let max = self.peer_message;
        let Some(s) = self.table.get_mut(slot) else { return Err(SendError::Gone(chunk)) };
        if s.send.state != send::State::Open {
            return Err(SendError::Gone(chunk));
        }
        let mut tally = Tally::default();
        let mut cost = 0;
        let mut rest = &chunk[..];
        while !rest.is_empty() {
            let Some((h, len)) = header(rest) else { return Err(SendError::Malformed(chunk)) };
            if len > max {
                return Err(SendError::TooLarge(chunk));
            }
            let Some(next) = rest.get((h + len) as usize..) else { return Err(SendError::Malformed(chunk)) };
            rest = next;
            tally.messages += 1;
            tally.bytes += len;
            cost += charge(len as usize);
        }
        if tally.messages == 0 {
            spare(&mut self.spares, chunk);
            return Ok(());
        }
        s.send.push(chunk, tally, cost);
        let tally = s.about.counted(tally);
        self.ledger.accepted.add(tally);
        self.ledger.queued.add(tally);
        self.wake(slot);
        Ok(())
    }

    /// Whether so much of a stream is queued and unsent that nothing more need be collected for it;
    /// [`Event::Wanting`] tells when that ends, unless the stream does.
    pub fn has_plenty(&self, id: StreamId) -> bool {
        self.table.find(id).and_then(|slot| self.table.get(slot)).is_some_and(|s| s.send.plenty)
    }

    /// No more messages will be queued; a flush from now on waits for the end to be acknowledged too.
    /// `false`: there is no such sending direction.
    pub fn finish(&mut self, id: StreamId) -> bool {
        let Some(slot) = self.table.find(id) else { return false };
        let Some(s) = self.table.get_mut(slot) else { return false };
        if s.send.state != send::State::Open {
            return false;
        }
        s.send.state = send::State::Finishing;
        self.wake(slot);
        true
    }

    /// Drops what is queued and tells the peer. `false`: there is no such sending direction.
    pub fn reset(&mut self, id: StreamId, code: u16) -> bool {
        let Some(slot) = self.table.find(id) else { return false };
        match self.reset_slot(slot, code) {
            Some(lost) => {
                if !planted!(ResetUncounted) {
                    self.ledger.reset.add(lost);
                }
                true
            }
            None => false,
        }
    }

    pub(super) fn stopped(&mut self, slot: u32, code: u16) {
        if let Some(lost) = self.reset_slot(slot, code) {
            self.ledger.stopped.add(lost);
            if let Some(s) = self.table.get(slot) {
                self.events.push_back(Event::StoppedByPeer { id: s.name(), code });
            }
        }
    }

    fn reset_slot(&mut self, slot: u32, code: u16) -> Option<Tally> {
        let s = self.table.get_mut(slot).filter(|s| s.send.is_live())?;
        let before = s.about.counted(s.send.queue.waiting);
        let delivered = s.send.queue.delivered;
        let spares = &mut self.spares;
        let lost = s.send.drop_all(s.about.mode == Mode::Reliable, &mut |c| spare(spares, c));
        s.send.state = send::State::Reset(code);
        s.owed &= !(owed::FIN | owed::SYNC | owed::BLOCKED);
        let mut done = s.send.queue.delivered;
        done.sub(delivered);
        let (done, lost) = (s.about.counted(done), s.about.counted(lost));
        self.ledger.delivered.add(done);
        self.ledger.queued.sub(before);
        self.owe(slot, owed::RESET);
        self.leave_active(slot);
        Some(lost)
    }

    /// Reads no more: what arrives is dropped, the peer is told. `false`: nothing more was to come.
    /// What the port took and did not drain counts as drained.
    pub fn stop(&mut self, id: StreamId, code: u16) -> bool {
        let Some(slot) = self.table.find(id) else { return false };
        let Some(s) = self.table.get_mut(slot) else { return false };
        let was = s.recv.state;
        let complete = s.recv.finished;
        self.prepaid = self.prepaid.saturating_sub(s.recv.prepaid);
        s.recv.discard();
        if was == recv::State::Open {
            s.recv.state = if complete { recv::State::Done } else { recv::State::Stopped };
            s.stop_code = code;
            if let Some(end) = s.recv.end.filter(|_| !complete) {
                // The end is known, so what is missing can be charged now.
                s.recv.over(end.charge);
            }
        }
        s.recv.window.drain_all();
        self.free(slot);
        let stopped = was == recv::State::Open && !complete;
        if stopped {
            self.owe(slot, owed::STOP);
        }
        self.maybe_close(slot);
        stopped
    }

    /// Asks for [`Event::Flushed`] once everything queued so far is acknowledged (fire-and-forget:
    /// sent). `false`: no such stream, or it was reset. The answer is [`Event::Closed`] if the
    /// stream ends before.
    pub fn flush(&mut self, id: StreamId, token: u64) -> bool {
        let Some(slot) = self.table.find(id) else { return false };
        let Some(s) = self.table.get_mut(slot) else { return false };
        // Also once the peer acknowledged the reset: what was dropped will never be flushed.
        if matches!(s.send.state, send::State::Reset(_)) || s.send.queue.dropped.messages > 0 {
            return false;
        }
        // The end of the stream is part of what is flushed once it was asked for.
        let finishing = s.send.state == send::State::Finishing;
        s.send.flushes.push_back((if finishing { u64::MAX } else { s.send.queue.end }, token));
        self.progress(slot);
        true
    }

    /// Takes over what a received frame did. `prepaid` is what the stream's late messages took before it.
    pub(super) fn apply(&mut self, slot: u32, effect: Effect, prepaid: u64, pool: &mut Pool) {
        let Some(s) = self.table.get_mut(slot) else { return };
        self.prepaid = (self.prepaid + s.recv.prepaid).saturating_sub(prepaid);
        if s.recv.has_messages() && !s.recv.announced {
            s.recv.announced = true;
            if !(planted!(LostWake) && s.recv.arrived.messages % 16 == 15) {
                self.events.push_back(Event::Readable(s.name()));
            }
        }
        let over = !s.recv.takes_more();
        if s.recv.finished && s.recv.state == recv::State::Open && !s.closed {
            self.finish_receiving(slot);
        }
        if effect.gone > 0 {
            self.drain(slot, effect.gone, pool);
        } else if over {
            self.free(slot);
        }
        self.take_back(pool);
    }

    fn finish_receiving(&mut self, slot: u32) {
        let Some(s) = self.table.get_mut(slot) else { return };
        if !core::mem::replace(&mut s.recv.told, true) {
            self.events.push_back(Event::Finished(s.name()));
        }
        if !s.recv.has_messages() {
            s.recv.state = recv::State::Done;
            self.maybe_close(slot);
        }
    }

    /// Swaps out all whole messages of a stream; `spare` becomes the buffer of the next ones, or stays
    /// as it is if there are none.
    pub fn take(&mut self, id: StreamId, spare: &mut Vec<u8>) -> Option<Taken> {
        let slot = self.table.find(id)?;
        let s = self.table.get_mut(slot)?;
        let mode = s.about.mode;
        let (chunk, first) = s.recv.take(spare)?;
        if s.recv.finished && s.recv.state == recv::State::Open {
            self.finish_receiving(slot);
        }
        Some(Taken { chunk, first, mode })
    }

    /// An emptied chunk, for a port to fill.
    pub fn spent(&mut self) -> Option<Vec<u8>> {
        self.spares.pop()
    }

    /// Whether [`Self::poll_event`] has something to tell.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// What happened since.
    #[must_use]
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Whether an open was refused, and the peer has not allowed more streams since.
    pub fn waits_for_place(&self) -> bool {
        self.refused.contains(&true)
    }

    /// The sum of charges that a port may have queued since the stream began: what was delivered and
    /// the send buffer. Exact at the ends of chunks, by proportion inside. 0 if there is no stream.
    pub fn write_limit(&self, id: StreamId) -> u64 {
        let stream = self.table.find(id).and_then(|slot| self.table.get(slot));
        stream.map_or(0, |s| s.send.queue.released() + self.config.send_buffer)
    }

    /// Takes what waits on all streams. To be called before the last events are polled: they tell of it.
    pub fn take_all(&mut self) -> Vec<(StreamId, Taken)> {
        let waits = self.table.iter().filter(|s| s.recv.has_messages()).map(Stream::name);
        let waits: Vec<_> = waits.collect();
        waits.into_iter().filter_map(|id| Some((id, self.take(id, &mut Vec::new())?))).collect()
    }

    /// The association ends: everything queued is lost, leases go back. Returns what was lost and not
    /// told by an [`Event::Closed`] that was polled: what is lost now, and what earlier resets lost. Also which
    /// streams lost something.
    pub fn close_all(&mut self, pool: &mut Pool) -> (Tally, Vec<StreamId>) {
        let (mut sum, mut untold, mut cut) = (Tally::default(), Tally::default(), Vec::new());
        for event in self.events.drain(..) {
            if let Event::Closed { id, lost } = event {
                untold.add(lost);
                cut.extend((lost.messages > 0).then_some(id));
            }
        }
        for slot in 0..self.table.slots.len() as u32 {
            let Some(mut s) = self.table.remove(slot) else { continue };
            if !s.closed {
                untold.add(s.about.counted(s.send.queue.dropped));
            }
            let before = s.send.queue.delivered;
            let lost = s.send.drop_all(s.about.mode == Mode::Reliable, &mut drop);
            sum.add(s.about.counted(lost));
            cut.extend((s.about.counted(s.send.queue.dropped).messages > 0).then_some(s.about.id));
            let mut done = s.send.queue.delivered;
            done.sub(before);
            self.ledger.delivered.add(s.about.counted(done));
        }
        self.ledger.queued = Tally::default();
        self.ledger.closed.add(sum);
        if !planted!(LeaseKept) {
            self.budget.close(pool);
        }
        let [urgent, usual] = &mut self.active;
        for line in [urgent, usual, &mut self.control, &mut self.read, &mut self.unread] {
            line.clear();
        }
        self.untold = [false; 3];
        (self.prepaid, self.lent, self.loans) = (0, None, 0);
        untold.add(sum);
        (untold, cut)
    }

    /// Figures of one stream.
    pub fn stats(&self, id: StreamId) -> Option<StreamStats> {
        let s = self.table.get(self.table.find(id)?)?;
        let (queue, credit) = (&s.send.queue, &s.send.credit);
        Some(StreamStats {
            tx_seq: s.send.cursor.number,
            mode: s.about.mode,
            rx_seq: s.recv.arrived.messages,
            received: s.recv.arrived,
            sent_bytes: s.send.cursor.sent,
            inbound_pending: s.recv.window.held(),
            tx_credit_remaining: credit.left(),
            rx_window: s.recv.window.size,
            backpressure_events: credit.waits,
            credit_grants_received: credit.grants,
            credit_grants_sent: s.recv.grants,
            retransmitted: s.send.retransmitted,
            missed: s.recv.missed,
            queued: queue.waiting,
            delivered: queue.delivered,
            lost: queue.dropped,
        })
    }

    /// Names and figures of the streams that hold a place now, in no order.
    pub fn list(&self) -> impl Iterator<Item = (StreamId, StreamStats)> {
        self.table
            .iter()
            .filter(|s| !s.about.left_out)
            .filter_map(|s| Some((s.name(), self.stats(s.name())?)))
    }

    /// Payload and length bytes sent again, of all streams ever.
    pub fn retransmitted(&self) -> u64 {
        self.resent + self.table.iter().map(|s| s.send.retransmitted).sum::<u64>()
    }

    /// Streams that hold a place now.
    pub fn count(&self) -> usize {
        self.table.counted()
    }

    /// The most payload that the peer can make this side hold beyond what is leased from the pool, in
    /// charged bytes: the reserve, unpooled windows, and late fire-and-forget messages.
    /// Framing in chunks adds at most a quarter.
    pub fn ceiling(&self) -> u64 {
        self.config.reserve().saturating_add(self.windows(Account::Own)).saturating_add(LATE)
    }

    /// Gives memory back while there is no stream.
    pub fn rest(&mut self) {
        if self.table.len() > 0 || self.has_output() {
            return;
        }
        let [urgent, usual] = &mut self.active;
        for line in [urgent, usual, &mut self.control, &mut self.read, &mut self.unread] {
            line.rest();
        }
        self.table.rest();
        if self.events.is_empty() {
            self.events.rest();
        }
        if self.spares.is_empty() {
            self.spares.rest();
        }
        self.groups.iter_mut().for_each(|group| group.seen.shrink());
    }

    /// Reads a word of every part, to have it fetched.
    pub fn warm(&self) -> u64 {
        let parts = [
            self.control.len(),
            self.active[1].len(),
            self.unread.len(),
            self.events.len(),
            self.spares.len(),
            self.table.len(),
        ];
        let groups = self.groups.iter().map(|group| group.next ^ group.told.funded);
        let own = [self.prepaid, self.packets, self.resent, self.budget.leased()];
        parts.into_iter().map(|n| n as u64).chain(groups).chain(own).fold(0, u64::wrapping_add)
    }

    /// Bytes on the heap now, but for messages.
    pub fn footprint(&self) -> u64 {
        let [urgent, usual] = &self.active;
        let lines = [urgent, usual, &self.control, &self.read, &self.unread];
        let own: u64 = lines.iter().map(|line| line.footprint()).sum();
        let own = own + self.events.footprint() + self.spares.footprint() + self.table.footprint();
        let lines: usize = lines.iter().map(|line| line.capacity()).sum();
        let events = self.events.capacity() * size_of::<Event>();
        let seen: u64 = self.groups.iter().map(|group| group.seen.footprint()).sum();
        own + (lines * size_of::<u32>() + events) as u64 + self.table.held() + seen
    }

    /// Where everything went that [`Self::send`] accepted.
    pub const fn ledger(&self) -> Ledger {
        self.ledger
    }

    /// What must hold after every call; for tests. The error names what does not.
    pub fn invariants(&self) -> Result<(), &'static str> {
        let check = |ok: bool, what| if ok { Ok(()) } else { Err(what) };
        check(self.ledger.balances(), "ledger")?;
        let (mut queued, mut prepaid) = (Tally::default(), 0);
        for s in self.table.iter() {
            queued.add(s.about.counted(s.send.queue.waiting));
            prepaid += s.recv.prepaid;
            check(!s.in_active || s.send.sendable(), "an active stream has nothing to send")?;
            check(s.in_active || !s.send.sendable(), "a stream with data is not active")?;
            check((s.owed != 0) == s.in_control, "the list of owed frames")?;
            let credit = &s.send.credit;
            check(credit.charged + credit.returned <= credit.granted, "more is charged than was granted")?;
        }
        check(queued == self.ledger.queued, "queued")?;
        check(prepaid == self.prepaid && prepaid <= LATE, "prepaid")?;
        self.promises()
    }
}
