//! Which streams have something to write, and what became of what was written.

use alloc::string::String;

use super::api::{Event, SentFrame, Tally};
use super::message::{Class, Mode, StreamId};
use super::recv;
use super::send::{self, Commit};
use super::streams::{Streams, spare};
use super::table::owed;

impl Streams {
    /// Puts a stream on the list of those that owe control frames.
    pub(super) fn owe(&mut self, slot: u32, what: u16) {
        let Some(s) = self.table.get_mut(slot) else { return };
        s.owed |= what;
        if !s.in_control {
            s.in_control = true;
            self.control.push_back(slot);
        }
    }

    /// Says again which control lanes this side has opened, as far as that is not acknowledged.
    pub fn repeat_control_opens(&mut self) {
        for slot in 0..self.table.slots.len() as u32 {
            if self.table.get(slot).is_some_and(|s| !s.known && s.about.class == Class::Control) {
                self.owe(slot, owed::OPEN);
            }
        }
    }

    pub(super) fn leave_active(&mut self, slot: u32) {
        let Some(s) = self.table.get_mut(slot) else { return };
        if core::mem::take(&mut s.in_active) {
            self.active.iter_mut().for_each(|line| line.retain(|e| *e != slot));
        }
    }

    /// Looks what a stream can do now, and puts it on the list where it belongs.
    pub(super) fn wake(&mut self, slot: u32) {
        let Some(s) = self.table.get_mut(slot).filter(|s| s.send.is_live()) else { return };
        if !s.send.sendable() {
            match s.send.commit() {
                Commit::Done => {}
                Commit::Nothing => {
                    let all = s.send.cursor.sent == s.send.queue.end && s.send.flying == 0;
                    if s.send.state == send::State::Finishing && all && !s.send.fin_acked {
                        self.owe(slot, owed::FIN);
                    }
                    return;
                }
                Commit::Blocked { need, size } => {
                    if s.send.credit.asked != (need, size) {
                        s.send.credit.asked = (need, size);
                        s.send.credit.waits += 1;
                        self.owe(slot, owed::BLOCKED);
                    }
                    return;
                }
            }
        }
        if !s.in_active {
            s.in_active = true;
            let first = s.send.is_urgent() || s.about.class == Class::Control;
            self.active[usize::from(!first)].push_back(slot);
        }
    }

    /// What became of `frame` is known: its packet was acknowledged.
    pub fn on_acked(&mut self, frame: SentFrame) {
        let (SentFrame::Data { id, .. }
        | SentFrame::Open(id)
        | SentFrame::Sync(id, _)
        | SentFrame::Fin(id)
        | SentFrame::Reset(id)
        | SentFrame::Recall(id, _)
        | SentFrame::Once { id, .. }) = frame
        else {
            return;
        };
        let Some(slot) = self.table.find(StreamId(id)) else { return };
        let Some(s) = self.table.get_mut(slot) else { return };
        match frame {
            SentFrame::Data { start, len, .. } if s.send.is_live() => {
                let before = s.send.queue.delivered;
                let (spares, sent) = (&mut self.spares, s.send.cursor.sent);
                s.send.queue.acked(start, u64::from(len), sent, &mut |c| spare(spares, c));
                let mut done = s.send.queue.delivered;
                done.sub(before);
                let done = s.about.counted(done);
                self.left(done);
                self.progress(slot);
            }
            SentFrame::Open(_) => {
                s.known = true;
                s.owed &= !owed::OPEN;
                s.about.label = String::new();
            }
            SentFrame::Sync(_, number) if s.send.sync.0 <= number => s.owed &= !owed::SYNC,
            SentFrame::Fin(_) => {
                s.send.fin_acked = true;
                s.owed &= !owed::FIN;
            }
            SentFrame::Reset(_) => {
                s.send.state = send::State::Done;
                s.owed &= !owed::RESET;
            }
            SentFrame::Once { .. } => return self.landed(slot),
            SentFrame::Recall(_, mark) => s.recv.recall.known |= mark == s.recv.recall.mark,
            _ => {}
        }
        if let Some(s) = self.table.get_mut(slot) {
            let flushed = s.about.mode == Mode::FireAndForget || s.send.queue.acked_to == s.send.queue.end;
            if s.send.fin_acked && flushed && s.send.state == send::State::Finishing {
                s.send.state = send::State::Done;
            }
            // Nothing may stay on a list that has nothing to write: the session would spin.
            if s.owed == 0 && core::mem::take(&mut s.in_control) {
                self.control.retain(|e| *e != slot);
            }
            if s.in_active && !s.send.sendable() {
                self.leave_active(slot);
                self.wake(slot);
            }
        }
        if matches!(frame, SentFrame::Fin(_) | SentFrame::Data { .. }) {
            self.progress(slot);
        }
        self.maybe_close(slot);
    }

    /// The fate of a fire-and-forget frame is known.
    fn landed(&mut self, slot: u32) {
        let Some(s) = self.table.get_mut(slot) else { return };
        s.send.flying = s.send.flying.saturating_sub(1);
        if s.send.flying == 0 && s.send.state == send::State::Finishing {
            self.wake(slot);
        }
    }

    /// Events that follow from bytes having left the queue.
    pub(super) fn progress(&mut self, slot: u32) {
        let Some(s) = self.table.get_mut(slot) else { return };
        while let Some((end, token)) = s.send.flushes.front().copied() {
            let done = match end {
                u64::MAX => s.send.state != send::State::Finishing,
                _ => end <= s.send.queue.acked_to || planted!(EarlyFlush),
            };
            if !done {
                break;
            }
            s.send.flushes.pop_front();
            self.events.push_back(Event::Flushed { token });
        }
        let limit = s.send.queue.released() + self.config.send_buffer;
        let step = limit.saturating_sub(s.send.reported);
        if step >= self.config.send_buffer / 4 || (step > 0 && s.send.queue.acked_to == s.send.queue.end) {
            s.send.reported = limit;
            self.events.push_back(Event::Writable { id: s.name(), limit });
        }
    }

    pub(super) fn left(&mut self, done: Tally) {
        self.ledger.delivered.add(done);
        self.ledger.queued.sub(done);
    }

    /// What became of `frame` is known: its packet was lost.
    pub fn on_lost(&mut self, frame: SentFrame) {
        let (id, what) = match frame {
            SentFrame::Data { id, .. } | SentFrame::Once { id, .. } => (id, 0),
            SentFrame::Open(id) => (id, owed::OPEN),
            SentFrame::Sync(id, _) => (id, owed::SYNC),
            SentFrame::Fin(id) => (id, owed::FIN),
            SentFrame::Reset(id) => (id, owed::RESET),
            SentFrame::Stop(id) => (id, owed::STOP),
            SentFrame::MaxStreamData(id, _) => (id, owed::MAX),
            SentFrame::StreamBlocked(id, _) => (id, owed::BLOCKED),
            SentFrame::Return(id, _) => (id, owed::RETURN),
            SentFrame::Recall(id, _) => (id, owed::RECALL),
            SentFrame::MaxStreams(class, told) => {
                let current = self.groups[class as usize].told == told;
                self.untold[class as usize] |= current && !planted!(PlacesForgotten);
                return;
            }
        };
        let Some(slot) = self.table.find(StreamId(id)) else { return };
        let Some(s) = self.table.get_mut(slot) else { return };
        let live = s.send.is_live();
        let again = match frame {
            SentFrame::Data { .. } if live && planted!(DataForgotten) => return,
            SentFrame::Data { start, len, .. } if live => {
                s.send.queue.lose(start, u64::from(len), s.send.cursor.sent);
                self.wake(slot);
                return;
            }
            SentFrame::Once { next, charge, .. } if live => {
                // What is lost must not hold credit if nothing later tells the peer.
                if next > s.send.sync.0 {
                    s.send.sync = (next, charge);
                    self.owe(slot, owed::SYNC);
                }
                return self.landed(slot);
            }
            SentFrame::Data { .. } | SentFrame::Once { .. } => false,
            SentFrame::Open(_) => !s.known && !planted!(OpenForgotten),
            SentFrame::Sync(_, number) => live && number == s.send.sync.0,
            SentFrame::Fin(_) if planted!(FinForgotten) => false,
            SentFrame::Fin(_) => s.send.state == send::State::Finishing && !s.send.fin_acked,
            SentFrame::Reset(_) if planted!(ResetForgotten) => false,
            SentFrame::Reset(_) => matches!(s.send.state, send::State::Reset(_)),
            SentFrame::Stop(_) => s.recv.state == recv::State::Stopped,
            SentFrame::MaxStreamData(..) if planted!(StreamCreditForgotten) => false,
            SentFrame::MaxStreamData(_, granted) => granted == s.recv.window.granted && s.recv.takes_more(),
            SentFrame::StreamBlocked(_, need) => {
                live && need == s.send.credit.asked.0 && need > s.send.credit.granted
            }
            SentFrame::Return(_, returned) => live && returned == s.send.credit.returned,
            SentFrame::Recall(_, mark) => mark == s.recv.recall.mark && !s.recv.has_complied(),
            _ => false,
        };
        if again {
            self.owe(slot, what);
        }
    }

    /// Emits `Closed` when both directions are over, and frees the stream once its credit is back.
    pub(super) fn maybe_close(&mut self, slot: u32) {
        let Some(s) = self.table.get_mut(slot) else { return };
        if s.send.state != send::State::Done || s.recv.state != recv::State::Done {
            return;
        }
        if !s.closed {
            s.closed = true;
            self.events
                .push_back(Event::Closed { id: s.name(), lost: s.about.counted(s.send.queue.dropped) });
        }
        if s.recv.window.held() > 0 || s.recv.has_messages() {
            return;
        }
        let (class, ours) = (s.about.class, s.about.ours);
        if core::mem::take(&mut s.in_control) {
            self.control.retain(|e| *e != slot);
        }
        self.leave_active(slot);
        self.leave_line(slot);
        if let Some(gone) = self.table.remove(slot) {
            self.resent += gone.send.retransmitted;
            self.prepaid = self.prepaid.saturating_sub(gone.recv.prepaid);
            self.budget.release(gone.account, gone.recv.window.size);
        }
        if !ours {
            self.groups[class as usize].gone += u64::from(!planted!(PlaceKept));
            self.tell_places(class);
        }
    }

    /// Places that became free are told by the eighth, and one by one while few are left.
    pub(super) fn tell_places(&mut self, class: Class) {
        let most = self.config.limits().places[class as usize].places;
        let group = &mut self.groups[class as usize];
        let free = most + group.gone - group.told.places;
        let scarce = group.told.places.saturating_sub(group.opened()) <= most / 2;
        if free > 0 && (scarce || free >= most / 8) {
            group.told.places += free;
            self.untold[class as usize] = true;
        }
    }
}
