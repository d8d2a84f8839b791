//! What this side promises to the peer: who gets credit, who waits for it, and how it comes back.
//!
//! The rules and the table of states are in `docs/protocol/streams.md`, section "Credit".

use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;

use super::api::{Allowance, Event, Violation};
use super::limits::AHEAD;
use super::message::{Class, StreamId, charge};
use super::pool::{Account, Claim, Demand, Pool};
use super::streams::Streams;
use super::table::{Stream, owed};
use super::window::Pace;
use crate::time::{Duration, Instant, nanos};

/// What a peer has to bring of what is called back, in bytes from one look to the next, a second later. It leaves
/// before everything else, so this is what the slowest of lines carries.
const PACE: u64 = 256;
/// Looks by which it may fall behind.
const PATIENCE: u64 = 10;
/// What a stream may hold that nobody reads, while there is plenty: a caller that first says everything and then
/// looks for the answer gets that far.
const UNREAD: u64 = 32 << 10;
/// Streams that are refused in a row before the others in line wait for the next occasion.
const TRIES: usize = 8;

/// What was borrowed for a reader of this stream went back, or is not needed any more: so many bytes.
#[must_use]
fn end_loan(s: &mut Stream, lent: &mut Option<(StreamId, u64)>) -> u64 {
    *lent = lent.filter(|(id, _)| *id != s.about.id || planted!(LoanKept));
    core::mem::take(&mut s.recv.borrowed)
}

impl Streams {
    /// The application drained messages worth `charge` (see [`charge`](super::charge)). The port
    /// reports everything it took sooner or later, also after [`Event::Closed`], or calls
    /// [`Self::stop`] if nobody will read it: until then the stream holds its place and its credit.
    pub fn consumed(&mut self, now: Instant, id: StreamId, charge: u64, rtt: Duration, pool: &mut Pool) {
        (self.now, self.rtt) = (now, nanos(rtt));
        let Some(slot) = self.table.find(id) else { return };
        let Some(s) = self.table.get_mut(slot) else { return };
        let prepaid = s.recv.prepaid.min(charge);
        s.recv.prepaid -= prepaid;
        self.prepaid = self.prepaid.saturating_sub(prepaid);
        let charge = (charge - prepaid).min(s.recv.window.held());
        self.drain(slot, charge, pool);
        self.maybe_close(slot);
    }

    /// Gives the peer more credit for a stream than it would get by itself.
    pub fn allow(&mut self, id: StreamId, allowance: Allowance, pool: &mut Pool) {
        let Some(slot) = self.table.find(id) else { return };
        let Some(s) = self.table.get_mut(slot).filter(|s| s.recv.takes_more()) else { return };
        let size = match allowance {
            Allowance::Expected(len) => charge(len),
            Allowance::Spare(len) => {
                let of_pool = (pool.total() / 4).saturating_sub(pool.leased());
                let of_share = (self.config.max_session_window / 2).saturating_sub(self.budget.leased());
                charge(len).min(of_pool).min(of_share)
            }
            Allowance::Unpooled => return self.leave_pool(slot, pool),
        };
        let missing = size.min(self.config.max_stream_window).saturating_sub(s.recv.window.size);
        if missing > 0 && self.budget.claim(s.account, missing, Claim::Ordinary, pool) {
            s.recv.window.size += missing;
            self.serve(slot, Claim::Ordinary, pool);
        }
    }

    /// A stream pays for itself from now on, also for what it has already.
    fn leave_pool(&mut self, slot: u32, pool: &mut Pool) {
        let Some(s) = self.table.get_mut(slot) else { return };
        self.budget.release(core::mem::replace(&mut s.account, Account::Own), s.recv.window.size);
        self.loans -= end_loan(s, &mut self.lent);
        self.serve(slot, Claim::Ordinary, pool);
    }

    /// A window moves on, and its size with the pace at which it is drained.
    pub(super) fn drain(&mut self, slot: u32, charge: u64, pool: &mut Pool) {
        let (first, most) = (self.config.window, self.config.max_stream_window);
        let Some(s) = self.table.get_mut(slot).filter(|_| charge > 0) else { return };
        let account = s.account;
        let pace = s.recv.window.drain(self.now, charge, Duration::from_nanos(self.rtt));
        if !s.recv.takes_more() {
            return self.free(slot);
        }
        if s.recv.window.held() == 0 {
            // What was borrowed for a reader goes back when he has it. For the next message he borrows anew.
            if s.recv.borrowed > 0 {
                let freed = s.recv.window.shrink(s.recv.window.size.saturating_sub(s.recv.borrowed));
                self.budget.release(account, freed);
                self.loans -= end_loan(s, &mut self.lent);
            }
            // If the peer still waits, whoever read this may wait for more.
            s.recv.reader_wanted = false;
        }
        let w = &mut s.recv.window;
        // While a reader waits, who holds more than is free makes room.
        let over = account != Account::Own && pool.short && self.budget.leased() > pool.free();
        if pace == Pace::Slow || pace != Pace::Unknown && over {
            let floor = if w.is_wanted() { first.max(w.wanted.1) } else { first };
            let freed = w.shrink((w.size / 2).max(floor));
            self.budget.release(account, freed);
        } else if pace == Pace::Fast {
            let more = w.size.min(most.saturating_sub(w.size));
            if more > 0 && self.budget.claim(account, more, Claim::Ordinary, pool) {
                w.size += more;
            }
        }
        if !self.serve(slot, Claim::Ordinary, pool) {
            self.stand_in_line(slot, false);
        }
    }

    /// Grants a stream what it can have now. `false`: its peer waits, and was refused.
    fn serve(&mut self, slot: u32, claim: Claim, pool: &mut Pool) -> bool {
        let Some(s) = self.table.get_mut(slot).filter(|s| s.recv.takes_more()) else { return true };
        let (id, account, w) = (s.about.id, s.account, &mut s.recv.window);
        if w.is_wanted() {
            // A message larger than the window makes the window as large as itself.
            let missing = self.config.window.max(w.wanted.1).saturating_sub(w.size);
            if missing == 0 || self.budget.claim(account, missing, Claim::Ordinary, pool) {
                w.size += missing;
            } else {
                // A reader borrows for this one message, and no more: it may be the last. Not before all others
                // of the stream were read, as it would not suffice.
                if claim == Claim::Reader && w.drained + w.wanted.1 + w.returned < w.wanted.0 {
                    self.want_reader(slot);
                    self.leave_line(slot);
                    return true;
                }
                let missing = w.wanted.1.saturating_sub(w.size);
                // Whose peer gave credit back that was lent borrows it again.
                let free = self.lent.is_none_or(|(lent, _)| lent == id);
                // What was lent to readers who then left lies here: that may be twice as much as is free for others.
                let left = self.loans - s.recv.borrowed;
                s.recv.crowded = left > 0 && left + missing > 2 * pool.free() && !planted!(LeftUnbounded);
                let free = free && !s.recv.crowded;
                let may = claim == Claim::Reader && free && !planted!(UnreadStarves);
                if missing > 0 && !(may && self.budget.claim(account, missing, Claim::Reader, pool)) {
                    // Who waits keeps nothing that it cannot use: many who each have a part would wait for ever.
                    let freed = w.shrink(0);
                    self.budget.release(account, freed);
                    self.loans -= end_loan(s, &mut self.lent);
                    self.want_reader(slot);
                    return false;
                }
                if missing > 0 {
                    self.lent = Some((id, w.wanted.0 - w.returned));
                }
                w.size += missing;
                s.recv.borrowed += missing;
                self.loans += missing;
            }
        }
        if w.is_wanted() && w.size < UNREAD && w.drained + w.size + w.returned < w.wanted.0 {
            let more = UNREAD - w.size;
            if self.budget.claim(account, more, Claim::Spare, pool) {
                w.size += more;
            }
        }
        if s.in_line {
            self.leave_line(slot);
        }
        let Some(s) = self.table.get_mut(slot) else { return true };
        if s.recv.window.grant() && !planted!(CreditNeverReturned) {
            s.recv.grants += 1;
            self.owe(slot, owed::MAX);
        }
        // There is room, but something before the message was not drained yet.
        self.want_reader(slot);
        true
    }

    /// If the peer still waits, tells once that a reader would help.
    fn want_reader(&mut self, slot: u32) {
        let Some(s) = self.table.get_mut(slot) else { return };
        let waits = s.recv.window.is_wanted();
        if waits && !s.recv.reader_wanted && !planted!(ReaderUntold) {
            self.events.push_back(Event::ReaderWanted(s.about.id));
        }
        s.recv.reader_wanted = waits;
    }

    /// The peer has a message for which it needs more credit.
    pub(super) fn blocked(&mut self, slot: u32, need: u64, size: u64, pool: &mut Pool) {
        let max = charge(self.config.max_message as usize);
        let Some(s) = self.table.get_mut(slot).filter(|s| s.recv.takes_more()) else { return };
        let w = &mut s.recv.window;
        if size > max || need <= w.granted || need > w.granted + size {
            return;
        }
        // Who waits already, and asks for something else, has told the reader.
        s.recv.reader_wanted &= w.is_wanted();
        w.wanted = (need, size);
        if !self.serve(slot, Claim::Ordinary, pool) {
            self.stand_in_line(slot, false);
        }
    }

    /// What has to be drained before the peer gets the credit that it waits for; `None`: it waits for none.
    pub fn missing(&self, id: StreamId) -> Option<u64> {
        let recv = &self.table.get(self.table.find(id)?)?.recv;
        (recv.takes_more() && recv.window.is_wanted()).then(|| recv.window.missing())
    }

    /// An application waits for a message of this stream, after [`Event::ReaderWanted`].
    pub fn reading(&mut self, id: StreamId, pool: &mut Pool) {
        let Some(slot) = self.table.find(id) else { return };
        if self.table.get(slot).is_none_or(|s| !s.recv.window.is_wanted()) {
            return;
        }
        if !self.serve(slot, Claim::Reader, pool) {
            self.stand_in_line(slot, true);
        }
    }

    /// A stream whose peer waits stays where it stands, unless a reader came.
    fn stand_in_line(&mut self, slot: u32, read: bool) {
        if read {
            self.leave_line(slot);
        }
        if let Some(s) = self.table.get_mut(slot).filter(|s| !s.in_line) {
            s.in_line = true;
            let line = if read { &mut self.read } else { &mut self.unread };
            line.push_back(slot);
        }
    }

    pub(super) fn leave_line(&mut self, slot: u32) {
        let Some(s) = self.table.get_mut(slot) else { return };
        if core::mem::take(&mut s.in_line) {
            self.read.retain(|e| *e != slot);
            self.unread.retain(|e| *e != slot);
        }
    }

    /// Whether the peer waits for credit that was refused.
    pub fn is_hungry(&self) -> bool {
        !self.read.is_empty() || !self.unread.is_empty()
    }

    /// Whether a reader waits with it, and not for what its own application left unread.
    pub fn is_starving(&self) -> bool {
        let crowded = |slot: &u32| self.table.get(*slot).is_some_and(|s| s.recv.crowded);
        self.read.iter().any(|slot| !crowded(slot))
    }

    fn line(&mut self, claim: Claim) -> &mut VecDeque<u32> {
        if claim == Claim::Reader { &mut self.read } else { &mut self.unread }
    }

    /// There may be room: serves those who wait, readers first, then in turn. Small messages pass large ones
    /// for which there is still none.
    pub fn feed(&mut self, pool: &mut Pool) {
        for claim in [Claim::Reader, Claim::Ordinary] {
            let mut left = self.line(claim).len().min(TRIES);
            while left > 0
                && let Some(&slot) = self.line(claim).front()
            {
                if self.serve(slot, Claim::Ordinary, pool) {
                    self.leave_line(slot);
                } else {
                    // The others have their turn the next time.
                    self.line(claim).rotate_left(1);
                    left -= 1;
                }
            }
        }
        self.ask_readers(TRIES);
    }

    /// The last part of the credit is free: who still waits for a message may borrow from it. Those who came for
    /// it before may have left since, and what is sent for them would stay where it is needed.
    fn ask_readers(&mut self, most: usize) {
        let count = if self.lent.is_none() { most.min(self.read.len()) } else { 0 };
        if count == 0 {
            return;
        }
        for slot in self.read.drain(..count).collect::<Vec<_>>() {
            let Some(s) = self.table.get_mut(slot) else { continue };
            (s.in_line, s.recv.reader_wanted) = (false, false);
            self.stand_in_line(slot, false);
            self.want_reader(slot);
        }
    }

    /// A stream takes nothing more: what was set aside for it, and will not be used, is free.
    pub(super) fn free(&mut self, slot: u32) {
        let Some(s) = self.table.get_mut(slot).filter(|s| !s.recv.takes_more()) else { return };
        let rest = s.recv.rest();
        let freed = s.recv.window.cut(rest);
        self.loans -= end_loan(s, &mut self.lent);
        self.budget.release(s.account, freed);
        self.leave_line(slot);
    }

    /// What was lent to a reader is his once the message is whole, and the next one may borrow.
    pub(super) fn take_back(&mut self, pool: &mut Pool) {
        let Some((id, until)) = self.lent.filter(|_| !planted!(LoanKept)) else { return };
        let stream = self.table.find(id).and_then(|slot| self.table.get(slot));
        if stream
            .is_none_or(|s| !s.recv.takes_more() || s.recv.window.received >= until && !s.recv.is_inside())
        {
            self.lent = None;
            self.feed(pool);
        }
    }

    /// Evens the books with the pool. To be called after everything that changes an association.
    pub fn settle(&mut self, pool: &mut Pool) {
        // Who is refused may give back what the next one needs.
        while self.budget.settle(pool) {
            Class::ALL.into_iter().for_each(|class| self.fund(class, pool));
            if self.is_hungry() && !planted!(LineForgotten) {
                self.take_back(pool);
                self.feed(pool);
            }
        }
    }

    /// Keeps credit ready for the streams that the peer opens next.
    pub(super) fn fund(&mut self, class: Class, pool: &mut Pool) {
        let window = self.config.window;
        let ahead = AHEAD[class as usize];
        let opened = self.groups[class as usize].opened();
        if self.groups[class as usize].told.funded > opened + ahead / 2 {
            return;
        }
        while self.groups[class as usize].told.funded < opened + ahead {
            let group = &self.groups[class as usize];
            let index = group.told.funded;
            let slot = self.table.find(StreamId::new(index, class, !self.greater));
            // Streams that are over need none, and those that were granted some have it.
            let open = slot.and_then(|slot| self.table.get(slot));
            let missing = match open.map(|s| &s.recv.window) {
                Some(w) if w.granted >= window => 0,
                Some(w) => window.saturating_sub(w.returned + w.drained + w.size),
                None => window * u64::from(!group.seen.contains(index)),
            };
            let account = open.map_or(Account::Shared(class), |s| s.account);
            if missing > 0 && !self.budget.claim(account, missing, Claim::Ordinary, pool) {
                break;
            }
            if let Some(s) = slot.and_then(|slot| self.table.get_mut(slot)) {
                s.recv.window.size += missing;
                s.recv.window.granted = s.recv.window.granted.max(window);
            }
            slot.into_iter().for_each(|slot| self.free(slot));
            self.groups[class as usize].told.funded += 1;
            self.untold[class as usize] = true;
        }
    }

    /// A look at credit that is not used; once a second while a reader waits for some (`short`), or
    /// [`Self::is_calling`]. `heard`: something came from the peer since the last look.
    ///
    /// # Errors
    ///
    /// The peer knows what is wanted back, was heard, and kept it.
    pub fn call_back(&mut self, demand: Demand, heard: bool) -> Result<(), Violation> {
        let short = demand != Demand::None;
        if short && !planted!(PoolForgotten) {
            self.budget.ease();
        }
        let (mut known, mut brought) = (false, 0);
        for slot in 0..self.table.slots.len() as u32 {
            let Some(s) = self.table.get_mut(slot) else { continue };
            let (complied, awaited) = (s.recv.has_complied(), s.recv.is_awaited());
            let (granted, arrived) = (s.recv.window.granted, s.recv.progress());
            let recall = &mut s.recv.recall;
            // Parts of a message that will not be whole any more are gone.
            let came = arrived.saturating_sub(core::mem::replace(&mut recall.arrived, arrived));
            let quiet = core::mem::replace(&mut recall.granted, granted) == granted && came == 0;
            if recall.known {
                brought += came;
                known |= !complied;
            }
            if complied {
                (recall.mark, recall.known) = (0, false);
            }
            let is_wanted = short && s.account != Account::Own;
            if recall.mark == 0 && is_wanted && awaited && quiet && !planted!(RecallForgotten) {
                recall.mark = granted;
                self.owe(slot, owed::RECALL);
            }
        }
        self.behind = match (known && demand == Demand::Others, heard) {
            (true, true) => (self.behind + 1).saturating_sub(brought / PACE),
            (true, false) => self.behind,
            (false, _) => 0,
        };
        if self.behind > PATIENCE { Err(Violation::CreditKept) } else { Ok(()) }
    }

    /// Whether credit is called back from this peer.
    pub fn is_calling(&self) -> bool {
        self.table.iter().any(|s| s.recv.recall.mark > 0)
    }

    /// Bytes that this association holds of the pool.
    pub const fn leased(&self) -> u64 {
        self.budget.leased()
    }

    /// Whether there may be credit that this peer does not use, beyond what is always its own.
    pub const fn has_lease(&self) -> bool {
        self.budget.leased() > 0
    }

    /// The peer gives credit back.
    pub(super) fn returned(&mut self, slot: u32, returned: u64, pool: &mut Pool) -> Result<(), Violation> {
        let Some(s) = self.table.get_mut(slot) else { return Ok(()) };
        let w = &mut s.recv.window;
        if returned > w.granted.saturating_sub(w.received) {
            return Err(Violation::FlowControl);
        }
        if returned > w.returned && s.recv.state == super::recv::State::Open && s.recv.end.is_none() {
            w.returned = returned;
            let freed = w.shrink(0);
            self.budget.release(s.account, freed);
            self.loans -= end_loan(s, &mut self.lent);
            // It may wait for new credit already.
            if !self.serve(slot, Claim::Ordinary, pool) {
                self.stand_in_line(slot, false);
            }
        }
        Ok(())
    }

    /// All that decides about credit, for a search that compares states.
    #[doc(hidden)]
    pub fn books(&self) -> impl core::fmt::Debug {
        let name = |slot: &u32| self.table.get(*slot).map(|s| s.about.id.0);
        let lines = [&self.read, &self.unread, &self.control, &self.active[0], &self.active[1]];
        let lines = lines.map(|line| line.iter().map(name).collect::<Vec<_>>());
        let streams = self.table.iter().map(|s| {
            let (w, r, send) = (&s.recv.window, &s.recv.recall, &s.send);
            let window = [w.size, w.granted, w.returned, w.received, w.drained, w.wanted.0, w.wanted.1];
            let recall = [r.mark, u64::from(r.known), r.granted, r.arrived, s.recv.borrowed];
            let credit =
                [send.credit.granted, send.credit.returned, send.credit.charged, send.credit.asked.0];
            let queue = [send.cursor.sent, send.cursor.committed, send.queue.acked_to];
            let lost: Vec<_> = send.queue.lost.iter().collect();
            (s.about.id.0, s.known, s.owed, s.recv.reader_wanted, window, recall, credit, queue, lost)
        });
        let groups = self.groups.each_ref().map(|g| (g.next, g.allowed, g.told, g.gone));
        (
            format!("{:?} {:?} {} {groups:?} {lines:?}", self.budget, self.lent, self.behind),
            streams.collect::<Vec<_>>(),
        )
    }

    /// Bytes that are set aside for the streams of an account.
    pub(super) fn windows(&self, account: Account) -> u64 {
        self.table
            .iter()
            .filter(|s| s.account == account)
            .fold(0, |sum, s| sum.saturating_add(s.recv.window.size))
    }

    /// What is promised is there: the invariant of all of this.
    pub(super) fn promises(&self) -> Result<(), &'static str> {
        let check = |ok: bool, what| if ok { Ok(()) } else { Err(what) };
        for class in Class::ALL {
            let group = &self.groups[class as usize];
            let opened = group.seen.iter().map(|r| r.end.min(group.told.funded).saturating_sub(r.start));
            let to_come = group.told.funded - opened.sum::<u64>();
            let sum = self.windows(Account::Shared(class)) + to_come * self.config.window;
            check(sum == self.budget.promised(class), "what is promised to streams is not what was claimed")?;
        }
        for s in self.table.iter().filter(|s| s.recv.takes_more()) {
            let w = &s.recv.window;
            check(w.outstanding() <= w.size, "a stream was promised more than was set aside")?;
        }
        check(self.budget.holds(), "more is promised than there is")
    }
}
