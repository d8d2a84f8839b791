//! The cell in which a daemon lives: when its code runs, on what, and what of its work counts.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use thiserror::Error;

use super::cursors::{Change, Cursors, Source};
use super::image::{Aside, Image, MAX_OUTPUTS, Origin, Output};
use super::inbox::{Inbox, MAX_STEP};
use super::lazy::Lazy;
use crate::bus::Position;
use crate::fold::shorten;
use crate::storage::Ticket;

/// Bytes of events that may wait for a daemon, and be in the step under way.
pub const MAX_INBOX: usize = 4 << 20;
/// An event at which the code fails so often is set aside.
pub const TRIES: u32 = 3;
/// What an event counts beside its bytes.
const AROUND: usize = 64;

/// What a cell does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It waits for events.
    Idle,
    /// The daemon's code runs.
    Running,
    /// What a step did is being made durable.
    Committing,
    /// The daemon's value is made again from the last image.
    Restoring,
    /// Events wait, and the last image stays the newest.
    Frozen,
}

/// What moves a cell from one phase to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Begins,
    Ends,
    Fails,
    Commits,
    Restores,
    Freezes,
    Thaws,
    Stalls,
}

impl Phase {
    /// The table of `docs/protocol/daemon.md`. `None`: nothing happens.
    pub(super) const fn after(self, turn: Turn) -> Option<Self> {
        match (self, turn) {
            (Self::Idle, Turn::Begins) => Some(Self::Running),
            (Self::Idle, Turn::Freezes) | (Self::Running | Self::Restoring, Turn::Stalls) => {
                Some(Self::Frozen)
            }
            (Self::Running, Turn::Ends) => Some(Self::Committing),
            (Self::Running, Turn::Fails) => Some(Self::Restoring),
            (Self::Committing, Turn::Commits)
            | (Self::Restoring, Turn::Restores)
            | (Self::Frozen, Turn::Thaws) => Some(Self::Idle),
            _ => None,
        }
    }
}

/// Something that happened. `E` is what its driver knows of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event<E> {
    /// Where it came from.
    pub from: Origin,
    /// What it is; `None` for a timer, and for a change of a source of which the code hears nothing.
    pub what: Option<E>,
    /// What becomes of its source by it.
    change: Option<Change>,
    /// Bytes that count for it; 0 for a timer, which is not in the inbox.
    size: usize,
    /// There if the code failed at it, or may have. Its origin would not do for that: all news of a source without a position have the same.
    blame: Option<Box<Blame>>,
}

impl<E> Event<E> {
    /// Why it is to be set aside, if it is.
    fn hopeless(&self) -> Option<Aside> {
        let blame = self.blame.as_ref().filter(|blame| blame.times >= TRIES)?;
        Some(Aside { from: self.from.clone(), why: blame.why.clone() })
    }
}

/// How often the code failed at an event, and how the last time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Blame {
    times: u32,
    why: String,
}

/// What the daemon's code did in a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ran {
    /// How many events it dealt with, from the first on: one at least. The others come again.
    pub events: usize,
    /// What it says, and under which name.
    pub outputs: Vec<(String, Bytes)>,
    /// Timers that it set, for then in microseconds since 1970, or stopped.
    pub timers: Vec<(String, Option<u64>)>,
    /// Its state behind these events.
    pub state: Bytes,
}

/// What a cell wants done. An effect with a ticket is answered once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<E> {
    /// Run the daemon's code on these events, in order. Answer: [`Cell::handle_ran`], or how it failed. The cell shares
    /// them, as they may have to come again: drop them before the answer, or it makes a copy.
    Run(Ticket, Arc<Vec<Event<E>>>),
    /// Make this image durable. Answer: [`Cell::handle_committed`]. If that is impossible, drop the cell: nothing of the step has left it.
    Commit(Ticket, Arc<Image>),
    /// Throw the daemon's value away, and make it again from this state; a new one if it is empty. Answer: [`Cell::handle_restored`].
    Restore(Ticket, Bytes),
    /// This leaves now, and again whenever it may not have arrived, until [`Cell::handle_delivered`].
    Send(Output),
    /// The daemon goes on without this event.
    Aside(Aside),
}

/// Why an event was not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refused {
    /// [`MAX_INBOX`] bytes wait.
    #[error("4 MiB are waiting for the daemon already: try again when it has dealt with some")]
    Full,
    /// It reads [`MAX_SOURCES`](super::MAX_SOURCES) sources, and none has left.
    #[error("the daemon reads 1,024 sources, and takes no more: let several publish on one channel")]
    Sources,
}

/// A daemon, but for its code and its value.
#[derive(Debug)]
pub struct Cell<E> {
    epoch: u64,
    phase: Phase,
    /// It freezes as soon as it can.
    is_to_freeze: bool,
    /// See [`Self::handle_held`].
    is_held: bool,
    /// What was in its outbox when it began has not left again.
    is_new: bool,
    /// Of the last effect that has one.
    ticket: Ticket,
    inbox: Lazy<Inbox<Event<E>>>,
    /// Events of the step under way.
    step: Option<Arc<Vec<Event<E>>>>,
    /// Bytes of both.
    waiting: usize,
    /// What came from each source.
    seen: Lazy<Cursors>,
    /// Events that were told.
    told: u64,
    /// The last step began with a timer.
    was_timer: bool,
    /// The blame of timers, which are events only during a step.
    failed: Lazy<BTreeMap<Origin, Box<Blame>>>,
    /// The newest one that is durable,
    image: Arc<Image>,
    /// and the one that is being made so.
    next: Option<Arc<Image>>,
    /// Outputs in the newest image that have arrived,
    delivered: Lazy<BTreeSet<u64>>,
    /// and bytes of the others.
    unsent: usize,
    effects: Lazy<VecDeque<Effect<E>>>,
}

impl<E: Clone> Cell<E> {
    /// Goes on from an image, or begins with [`Image::default`]. `epoch` is that of the owner. To have it ready and inert, freeze it
    /// at once.
    pub fn new(epoch: u64, mut image: Image) -> Self {
        if planted!(OutboxRenumbers) {
            let count = image.outbox.len() as u64;
            image.outbox.iter_mut().for_each(|output| output.sequence += count);
            image.sequence += count;
        }
        // An owner that a force has overruled may have said more than the image knows. No number is used for two things, also
        // where two forces did not know of each other: the channels of the one that lost would drop what the other says there later.
        let (forces, lot) = (epoch >> 48, (epoch >> 32) & 0xffff);
        image.sequence = image.sequence.max((forces << 46) | (lot << 29));
        let mut cell = Self {
            epoch,
            phase: Phase::Restoring,
            is_to_freeze: false,
            is_held: false,
            is_new: true,
            ticket: Ticket(0),
            inbox: Lazy::default(),
            step: None,
            waiting: 0,
            seen: Lazy::from(image.cursors.clone()),
            told: 0,
            was_timer: false,
            failed: Lazy::default(),
            unsent: image.outbox.iter().map(Output::weight).sum(),
            image: Arc::new(image),
            next: None,
            delivered: Lazy::default(),
            effects: Lazy::default(),
        };
        cell.restore();
        cell
    }

    /// What it does.
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// The newest image that is durable. While the cell is frozen, it stays that.
    pub const fn image(&self) -> &Arc<Image> {
        &self.image
    }

    /// Whether each event that it took is committed.
    pub const fn is_drained(&self) -> bool {
        self.waiting == 0
    }

    /// The events that it took and that are not committed, the oldest first.
    pub fn waiting(&self) -> impl Iterator<Item = &Event<E>> {
        self.step().iter().chain(self.inbox.made().into_iter().flat_map(|inbox| inbox.iter()))
    }

    /// What was told and is not committed: whoever runs the daemon next does not get it from a source.
    pub fn told(&self) -> impl Iterator<Item = &E> {
        let told = self.waiting().filter(|event| matches!(event.from, Origin::Told(_)));
        told.filter_map(|event| event.what.as_ref())
    }

    /// A source has an event at this position, of so many bytes. One that the cell had before changes nothing. Times are in microseconds
    /// since 1970, here and below, by a clock that goes on from [`Image::time`] and that nobody sets.
    pub fn handle_event(
        &mut self,
        now: u64,
        (source, position): (Source, Position),
        what: E,
        bytes: usize,
    ) -> Result<(), Refused> {
        if self.seen.has(&source, position) {
            return Ok(());
        }
        self.handle_change(now, (source, position), Change::Reached(0), Some(what), bytes)
    }

    /// Where it stands in its sources behind all that it took, committed or not.
    pub fn cursors(&self) -> &Cursors {
        &self.seen
    }

    /// Something became of a source that is new by [`Self::cursors`]. It is committed in its turn, together with what the code makes of
    /// `what`. If that is `None`, the code hears nothing of it.
    pub fn handle_change(
        &mut self,
        now: u64,
        (source, position): (Source, Position),
        change: Change,
        what: Option<E>,
        bytes: usize,
    ) -> Result<(), Refused> {
        if change != Change::Left && !self.seen.has_room(&source) {
            return Err(Refused::Sources);
        }
        let size = self.reserve(bytes)?;
        self.seen.note(&source, position, change);
        let from = Origin::Source(source, position);
        self.inbox.push(Event { from, what, change: Some(change), size, blame: None });
        self.go(now);
        Ok(())
    }

    /// A program of this node tells the daemon something, of so many bytes. Answers its number.
    pub fn handle_told(&mut self, now: u64, what: E, bytes: usize) -> Result<u64, Refused> {
        let number = self.told + 1;
        let size = self.reserve(bytes)?;
        let from = Origin::Told(number);
        self.inbox.push(Event { from, what: Some(what), change: None, size, blame: None });
        self.told = number;
        self.go(now);
        Ok(number)
    }

    /// Whether an event of so many bytes has room now.
    pub const fn has_room(&self, bytes: usize) -> bool {
        self.waiting == 0 || self.waiting.saturating_add(bytes).saturating_add(AROUND) <= MAX_INBOX
    }

    /// Whether it has, and another one of `next` bytes behind it.
    pub const fn has_room_before(&self, bytes: usize, next: usize) -> bool {
        self.has_room(bytes.saturating_add(AROUND).saturating_add(next))
    }

    /// Takes the room for an event of so many bytes, and answers how much that is.
    fn reserve(&mut self, bytes: usize) -> Result<usize, Refused> {
        if !self.has_room(bytes) {
            return Err(Refused::Full);
        }
        let size = bytes.saturating_add(AROUND);
        self.waiting = self.waiting.saturating_add(size);
        Ok(size)
    }

    /// The time that [`Self::poll_timeout`] named has come.
    pub fn handle_timeout(&mut self, now: u64) {
        self.go(now);
    }

    /// The daemon's code dealt with the events of a step, or with the first of them.
    pub fn handle_ran(&mut self, now: u64, ticket: Ticket, ran: Ran) {
        if self.awaits(ticket, Phase::Running) {
            self.end(now, ran);
        }
    }

    /// The daemon's code panicked at this event of the step, counted from 0. Nothing of the step counts.
    pub fn handle_failed(&mut self, now: u64, ticket: Ticket, event: usize, why: &str) {
        if self.awaits(ticket, Phase::Running) {
            self.fail(now, event, why, 1);
        }
    }

    /// The same if it has not come back. That event is set aside without another try: each would cost a thread.
    pub fn handle_hung(&mut self, now: u64, ticket: Ticket, event: usize, why: &str) {
        if self.awaits(ticket, Phase::Running) {
            self.fail(now, event, why, TRIES);
        }
    }

    /// The step failed behind so many events, more than one, as its state was written. Any of them may be to blame: each comes again alone.
    pub fn handle_spoilt(&mut self, now: u64, ticket: Ticket, events: usize) {
        if self.awaits(ticket, Phase::Running) {
            self.suspect(now, events);
        }
    }

    /// There is no thread for a step, or to make the value again. No event is to blame: all wait, and the cell is frozen until
    /// [`Self::thaw`]. A value that is gone has to be made from [`Self::image`] before the next step.
    pub fn handle_stalled(&mut self, ticket: Ticket) {
        if self.ticket == ticket && self.turn(Turn::Stalls) {
            self.is_to_freeze = false;
            self.put_back();
        }
    }

    /// The code cannot deal with a timer or an event of a source before the daemon has other terms. No event is to blame, and the value has
    /// to be made again as after [`Self::handle_stalled`]. From now on all of those wait for the next cell. What was told would not
    /// reach that, so it goes ahead of them; whenever none of it is left, the cell freezes.
    pub fn handle_held(&mut self, now: u64, ticket: Ticket) {
        if self.awaits(ticket, Phase::Running) {
            self.is_held = true;
            self.handle_stalled(ticket);
            self.thaw(now);
        }
    }

    /// Whether it has had [`Self::handle_held`].
    pub const fn is_held(&self) -> bool {
        self.is_held
    }

    /// An image is durable.
    pub fn handle_committed(&mut self, now: u64, ticket: Ticket) {
        if !self.awaits(ticket, Phase::Committing) {
            return;
        }
        let Some(next) = self.next.take() else { return };
        let step = self.take_step();
        for event in &step {
            self.waiting = self.waiting.saturating_sub(event.size);
            if let Some(aside) = event.hopeless() {
                self.effects.push_back(Effect::Aside(aside));
            }
        }
        self.inbox.reuse(step);
        // Of a timer that was stopped nobody asks any more.
        self.failed
            .retain(|from, _| matches!(from, Origin::Timer(name, due) if next.timers.get(name) == Some(due)));
        if !planted!(EmitsEarly) {
            self.send(&next);
        }
        self.delivered.retain(|sequence| next.output(*sequence).is_some());
        let waits = next.outbox.iter().filter(|output| !self.delivered.contains(&output.sequence));
        self.unsent = waits.map(Output::weight).sum();
        self.image = next;
        self.turn(Turn::Commits);
        self.go(now);
    }

    /// The daemon's value is again what the last image says.
    pub fn handle_restored(&mut self, now: u64, ticket: Ticket) {
        if self.awaits(ticket, Phase::Restoring) {
            self.turn(Turn::Restores);
            self.go(now);
        }
    }

    /// An output has arrived, and need not be sent again.
    pub fn handle_delivered(&mut self, now: u64, sequence: u64) {
        if let Some(output) = self.image.output(sequence)
            && self.delivered.insert(sequence)
        {
            self.unsent = self.unsent.saturating_sub(output.weight());
            self.go(now);
        }
    }

    /// Lets the step under way end and be committed; then no other begins, and [`Self::phase`] is [`Phase::Frozen`].
    pub fn freeze(&mut self, now: u64) {
        self.is_to_freeze = self.phase != Phase::Frozen;
        self.go(now);
    }

    /// Goes on after [`Self::freeze`].
    pub fn thaw(&mut self, now: u64) {
        self.is_to_freeze = false;
        self.turn(Turn::Thaws);
        self.go(now);
    }

    /// Gives back the room of events and effects that are gone: for a cell that may be idle for long.
    pub fn shrink(&mut self) {
        self.inbox.forget_if(Inbox::is_empty);
        self.seen.forget_if(Cursors::is_empty);
        self.failed.forget_if(BTreeMap::is_empty);
        self.delivered.forget_if(BTreeSet::is_empty);
        self.effects.forget_if(VecDeque::is_empty);
    }

    /// What is to be done next.
    pub fn poll_effect(&mut self) -> Option<Effect<E>> {
        self.effects.pop_front()
    }

    /// When to call [`Self::handle_timeout`].
    pub fn poll_timeout(&self) -> Option<u64> {
        self.image.timers.values().min().copied().filter(|_| self.is_free())
    }

    /// Whether a step could begin.
    fn is_free(&self) -> bool {
        self.phase == Phase::Idle && self.unsent < MAX_OUTPUTS
    }

    fn step(&self) -> &[Event<E>] {
        self.step.as_deref().map(Vec::as_slice).unwrap_or_default()
    }

    /// They are copied only if a thread that was given up still has them.
    fn step_mut(&mut self) -> &mut [Event<E>] {
        self.step.as_mut().map(|step| Arc::make_mut(step).as_mut_slice()).unwrap_or_default()
    }

    /// Likewise.
    fn take_step(&mut self) -> Vec<Event<E>> {
        self.step.take().map(Arc::unwrap_or_clone).unwrap_or_default()
    }

    fn awaits(&self, ticket: Ticket, phase: Phase) -> bool {
        self.ticket == ticket && self.phase == phase
    }

    fn turn(&mut self, turn: Turn) -> bool {
        let next = self.phase.after(turn);
        self.phase = next.unwrap_or(self.phase);
        next.is_some()
    }

    fn ask(&mut self, effect: impl FnOnce(Ticket) -> Effect<E>) {
        self.ticket.0 += 1;
        self.effects.push_back(effect(self.ticket));
    }

    fn restore(&mut self) {
        let state = self.image.state.clone();
        self.ask(|ticket| Effect::Restore(ticket, state));
    }

    /// What the step behind this image says leaves now.
    fn send(&mut self, next: &Image) {
        let last = self.image.sequence;
        let fresh = next.outbox.iter().filter(|output| output.sequence > last).cloned();
        self.effects.extend(fresh.map(Effect::Send));
    }

    /// Freezes, or begins the next step, if it is time for that.
    fn go(&mut self, now: u64) {
        let is_done = self.is_held && self.phase == Phase::Idle && self.told().next().is_none();
        if (self.is_to_freeze || is_done) && self.turn(Turn::Freezes) {
            self.is_to_freeze = false;
        }
        if self.phase == Phase::Idle && core::mem::take(&mut self.is_new) {
            self.effects.extend(self.image.outbox.iter().cloned().map(Effect::Send));
        }
        if !self.is_free() {
            return;
        }
        let step = self.next_step(now);
        let Some(first) = step.first() else { return };
        let is_hopeless = first.hopeless().is_some();
        let is_silent = step.iter().all(|event| event.what.is_none() && event.change.is_some());
        let events = Arc::new(step);
        self.turn(Turn::Begins);
        if is_hopeless || is_silent {
            // One that is hopeless is alone.
            let ran = Ran { events: events.len(), state: self.image.state.clone(), ..Ran::default() };
            self.step = Some(events);
            return self.end(now, ran);
        }
        self.step = Some(events.clone());
        self.ask(|ticket| Effect::Run(ticket, events));
    }

    /// A timer that is due, then what waits. A timer is always the first: what comes before it may have stopped it. An event at which the
    /// code failed is alone, so that others do not suffer with it.
    fn next_step(&mut self, now: u64) -> Vec<Event<E>> {
        let due = self.image.timers.iter().filter(|(_, due)| **due <= now).min_by_key(|(_, due)| **due);
        // If the code never gets further than the first event, timers and others take turns.
        let due = due.filter(|_| !self.is_held && (!self.was_timer || self.inbox.is_empty()));
        let timer = due.map(|(name, due)| Origin::Timer(name.clone(), *due));
        self.was_timer = timer.is_some();
        let mut step = if self.is_held {
            self.inbox.take_those(|event| matches!(event.from, Origin::Told(_)))
        } else {
            self.inbox.take()
        };
        if let Some(from) = timer {
            let blame = self.failed.remove(&from);
            step.insert(0, Event { from, what: None, change: None, size: 0, blame });
        }
        let suspect = step.iter().position(|event| event.blame.is_some());
        let most = suspect.unwrap_or(MAX_STEP).clamp(1, MAX_STEP);
        if step.len() > most {
            self.inbox.put_back(step.split_off(most));
        }
        step
    }

    /// The step is over: what it did is to be committed together.
    fn end(&mut self, now: u64, ran: Ran) {
        let events = ran.events.clamp(1, self.step().len().max(1));
        let next = self.after(now, events, ran);
        if let Some(why) = next.excess(self.image.sequence + 1) {
            return if events > 1 { self.suspect(now, events) } else { self.fail(now, 0, why, 1) };
        }
        if let Some(step) = self.step.as_mut().filter(|step| events < step.len()) {
            self.inbox.put_back(Arc::make_mut(step).split_off(events));
        }
        self.turn(Turn::Ends);
        if planted!(EmitsEarly) {
            self.send(&next);
        }
        let next = Arc::new(next);
        self.next = Some(next.clone());
        self.ask(|ticket| Effect::Commit(ticket, next));
    }

    /// The image behind so many events of the step.
    fn after(&self, now: u64, events: usize, ran: Ran) -> Image {
        let last = &*self.image;
        let waits = last.outbox.iter().filter(|output| !self.delivered.contains(&output.sequence));
        let mut next = Image {
            epoch: self.epoch,
            sequence: last.sequence,
            cursors: if planted!(CursorRunsAhead) { (*self.seen).clone() } else { last.cursors.clone() },
            timers: last.timers.clone(),
            time: 0,
            outbox: waits.cloned().collect(),
            aside: last.aside.clone(),
            state: ran.state,
        };
        if planted!(TimerLost) {
            next.timers.retain(|_, due| *due > now);
        }
        for event in self.step().iter().take(events) {
            match &event.from {
                Origin::Source(source, position) => {
                    if let Some(change) = event.change {
                        next.cursors.note(source, *position, change);
                    }
                }
                Origin::Timer(name, _) => _ = next.timers.remove(name),
                Origin::Told(_) => {}
            }
            if let Some(aside) = event.hopeless() {
                next.set_aside(aside);
            }
        }
        for (name, due) in ran.timers {
            match due {
                // One that is set again and again for the past leaves others their turn.
                Some(due) => _ = next.timers.insert(name, due.max(now)),
                None => _ = next.timers.remove(&name),
            }
        }
        for (to, body) in ran.outputs {
            next.sequence += 1;
            next.outbox.push_back(Output { sequence: next.sequence, to, body });
        }
        next
    }

    /// The events of the step wait again; timers are still there.
    fn put_back(&mut self) {
        let mut step = self.take_step();
        if step.first().is_some_and(|first| matches!(first.from, Origin::Timer(..)))
            && let Event { from, blame: Some(blame), .. } = step.remove(0)
        {
            self.failed.insert(from, blame);
        }
        self.inbox.put_back(step);
    }

    /// Nothing of the step counts, and one of its events has so many tries less.
    fn fail(&mut self, now: u64, event: usize, why: &str, tries: u32) {
        if let Some(blamed) = self.step_mut().iter_mut().take(event.saturating_add(1)).next_back() {
            let blame = blamed.blame.get_or_insert_default();
            blame.times += tries;
            blame.why = shorten(why).into();
        }
        self.undo(now);
    }

    /// Nothing of the step counts, and nobody knows which of its first so many events is to blame. None loses a try.
    fn suspect(&mut self, now: u64, events: usize) {
        for event in self.step_mut().iter_mut().take(events) {
            event.blame.get_or_insert_default();
        }
        self.undo(now);
    }

    fn undo(&mut self, now: u64) {
        self.put_back();
        self.turn(Turn::Fails);
        if planted!(PanicKeepsState) {
            self.turn(Turn::Restores);
            return self.go(now);
        }
        self.restore();
    }
}
