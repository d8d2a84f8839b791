//! The task of the outbox: from the logs to the disk, and what became durable back to the shards.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use net_proto::bus::{Outbox, OutboxError, ProducerId, ReaderId, Shard, Slice};
use net_proto::storage::{Storage, StoreError};
use net_proto::time::{Duration, Instant};

use super::Bus;
use crate::apart::{apart, give_way};
use crate::bell::{Bell, lock};
use crate::runtime::{BoxFuture, Timer};
use crate::wait::Waiters;

const NAME: &str = "net outbox";

/// Bytes taken from one shard's log at a time.
const FETCH: u64 = 1 << 20;
/// Looks in a row that find nothing new before the next commit is formed without producers of the last one.
const PATIENCE: u32 = 32;
/// How long a full disk is left alone before the next attempt, unless the outbox itself made room.
const RETRY: Duration = Duration::from_millis(500);

/// What the rest of a bus sees of its outbox.
#[derive(Debug, Default)]
pub(super) struct OutboxShared {
    pub(super) bell: Arc<Bell>,
    state: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    error: Option<OutboxError>,
    /// The disk is full: new events wait.
    full: bool,
    finish: bool,
    over: bool,
    commits: u64,
    waiters: Waiters,
}

impl OutboxShared {
    pub(super) fn error(&self) -> Option<OutboxError> {
        lock(&self.state).error.clone()
    }

    pub(super) fn is_full(&self) -> bool {
        lock(&self.state).full
    }

    pub(super) fn commits(&self) -> u64 {
        lock(&self.state).commits
    }

    /// Notes what is acknowledged, ends the task, and waits for that.
    pub(super) async fn finish(&self) {
        lock(&self.state).finish = true;
        self.bell.ring();
        let mut ticket = None;
        poll_fn(|cx| {
            let mut state = lock(&self.state);
            if state.over {
                if let Some(ticket) = ticket {
                    state.waiters.leave(ticket);
                }
                return Poll::Ready(());
            }
            state.waiters.enter(&mut ticket, cx);
            Poll::Pending
        })
        .await;
    }
}

/// Tells that the task is over, however it ends.
struct Over(Arc<OutboxShared>);

impl Drop for Over {
    fn drop(&mut self) {
        let wakers = {
            let mut state = lock(&self.0.state);
            state.over = true;
            state.waiters.all()
        };
        wakers.wake();
    }
}

struct Task {
    bus: Arc<Bus>,
    machine: Outbox,
    storage: Box<dyn Storage>,
    readers: Vec<Source>,
    /// Which of them goes first.
    first: usize,
    shared: Arc<OutboxShared>,
    slices: VecDeque<Slice>,
    /// On a thread of the pool, where the storage works and waiting does not keep others from running.
    apart: bool,
    /// Calls that the last commit released: their producers are about to emit again.
    released: u64,
    /// When a full disk is tried again.
    retry: Option<Instant>,
    timer: Box<dyn Timer>,
}

/// A shard whose events are collected.
struct Source {
    shard: Shard,
    id: ReaderId,
    /// Number of the next event.
    next: u64,
}

/// An outbox that was read, for a bus that sends what it holds. Nobody else can open it meanwhile.
pub struct Recovered {
    machine: Outbox,
    storage: Box<dyn Storage>,
}

impl Recovered {
    /// Reads the outbox of a producer. A file of it ends when it has `segment_bytes`.
    pub async fn read(
        producer: ProducerId,
        mut storage: Box<dyn Storage>,
        segment_bytes: u64,
    ) -> Result<Self, OutboxError> {
        let mut machine = Outbox::new(producer, segment_bytes);
        loop {
            while let Some((ticket, op)) = machine.poll_store() {
                storage.submit(ticket, op);
            }
            if machine.is_idle() {
                break;
            }
            let (ticket, result) = crate::storage::next_done(&mut *storage).await;
            machine.handle_stored(ticket, result);
        }
        if let Some(error) = machine.error() {
            return Err(error.clone());
        }
        Ok(Self { machine, storage })
    }

    /// How many shards a bus needs to send all that it holds: an earlier life may have had more than this one wants.
    pub fn shards(&self) -> u16 {
        self.machine.shards()
    }
}

/// Replays into the logs of a bus that does not run yet, then starts the task.
pub(super) fn start(
    bus: &Arc<Bus>,
    recovered: Recovered,
    shared: Arc<OutboxShared>,
) -> Result<(), OutboxError> {
    let Recovered { mut machine, mut storage } = recovered;
    while let Some(record) = machine.poll_replay() {
        let cell = bus.cell(record.shard).ok_or(OutboxError::NoShard(record.shard))?;
        let at = cell.replay(record.incarnation, record.seq, record.stamp, &record.body);
        machine.handle_replayed(at);
    }
    let mut readers = Vec::new();
    for shard in bus.all_shards() {
        let Some(cell) = bus.cell(shard) else { continue };
        // What was replayed is on disk already; what comes from here on is this life's.
        cell.begin(bus.incarnation());
        let next = cell.range().1;
        cell.set_gate(next);
        cell.confirm(next - 1, 0, 0);
        if let Some((id, _)) = cell.attach(Some(next), true) {
            readers.push(Source { shard, id, next });
        }
    }
    let over = Over(shared.clone());
    let apart_ = storage.inline();
    let task = Task {
        bus: bus.clone(),
        machine,
        storage,
        readers,
        first: 0,
        shared,
        slices: VecDeque::new(),
        apart: apart_,
        released: 0,
        retry: None,
        timer: bus.runtime().timer(),
    };
    let task: BoxFuture = Box::pin(async move {
        let _over = over;
        // Declared after it, so the storage and its lock are gone before anybody hears of the end.
        let mut task = task;
        poll_fn(|cx| task.poll(cx)).await;
    });
    let task = if apart_ { Box::pin(apart(task).map_err(|_| StoreError::Io)?) } else { task };
    bus.runtime().serve(NAME, task);
    Ok(())
}

impl Task {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            self.shared.bell.doze(cx.waker());
            self.gather();
            let finish = lock(&self.shared.state).finish || self.bus.is_drained();
            let mut moved = self.collect();
            if finish {
                self.machine.finish();
            }
            while let Some((ticket, op)) = self.machine.poll_store() {
                self.storage.submit(ticket, op);
                moved = true;
            }
            while let Poll::Ready((ticket, result)) = self.storage.poll_done(cx) {
                self.machine.handle_stored(ticket, result);
                moved = true;
            }
            while let Some((shard, upto)) = self.machine.poll_durable() {
                if let Some(cell) = self.bus.cell(shard) {
                    cell.set_gate(upto + 1);
                    self.released += cell.confirm(upto, 0, 0) as u64;
                }
            }
            if let Some(error) = self.machine.error() {
                tracing::error!(%error, "the outbox of the event bus failed; it promises nothing any more");
                self.fail(error.clone());
                return Poll::Ready(());
            }
            self.tell();
            if moved {
                if self.apart {
                    return give_way(cx);
                }
                continue;
            }
            if finish && self.machine.is_idle() {
                return Poll::Ready(());
            }
            if self.machine.is_full() {
                let at = *self.retry.get_or_insert_with(|| self.bus.runtime().now() + RETRY);
                if self.timer.poll(cx, Some(at)).is_ready() {
                    self.retry = None;
                    self.machine.retry();
                    continue;
                }
            }
            let bell = &self.shared.bell;
            let quiet = self.readers.iter().all(|Source { shard, next, .. }| {
                let Some(cell) = self.bus.cell(*shard) else { return true };
                // Full: the commit under way wakes this task. Closed: what was emitted was collected.
                !self.machine.has_room()
                    || cell.may_sleep(*next, false, bell)
                    || cell.is_closed() && *next >= cell.range().1
            });
            if quiet {
                return Poll::Pending;
            }
        }
    }

    /// Tells others how it goes.
    fn tell(&self) {
        let (full, commits) = (self.machine.is_full(), self.machine.commits());
        let mut state = lock(&self.shared.state);
        // An attempt is no success yet.
        let over = state.full && state.commits < commits && !full;
        state.commits = commits;
        if full != state.full && (full || over) {
            state.full = full;
            drop(state);
            // Who has an outbox is not worse off than without one: as long as there is no room, events go to the engine past it.
            for Source { shard, next, .. } in &self.readers {
                let gate = if full { u64::MAX } else { *next };
                self.bus.cell(*shard).into_iter().for_each(|cell| cell.set_gate(gate));
            }
            match full {
                true => tracing::warn!("the outbox's disk is full: new events are kept in memory only"),
                false => tracing::info!("the outbox's disk has room again"),
            }
        }
    }

    /// Events that wait to be collected. Takes no lock.
    fn waiting(&self) -> u64 {
        let of = |s: &Source| Some(self.bus.cell(s.shard)?.published().saturating_sub(s.next));
        self.readers.iter().filter_map(of).sum()
    }

    /// After a commit: lets its producers emit again, so that they share the next one. A commit that began with the
    /// first of them would leave the others to the one after, and each would be half as full.
    fn gather(&mut self) {
        let expected = std::mem::take(&mut self.released);
        if !self.apart {
            return;
        }
        let (mut came, mut idle) = (self.waiting(), 0);
        while came < expected && idle < PATIENCE {
            std::thread::yield_now();
            let now = self.waiting();
            idle = if now > came { 0 } else { idle + 1 };
            came = now;
        }
    }

    fn collect(&mut self) -> bool {
        let (mut moved, mut left_out) = (false, None);
        let (before, behind) = self.readers.split_at_mut(self.first);
        let turns = (self.first..).zip(behind).chain(before.iter_mut().enumerate());
        for (index, Source { shard, id, next }) in turns {
            let Some(cell) = self.bus.cell(*shard) else { continue };
            let acked = cell.confirmed().1;
            self.machine.handle_acked(*shard, acked);
            // What went past a full disk is released.
            *next = (*next).max(acked + 1);
            if !self.machine.has_room() {
                left_out.get_or_insert(index);
                continue;
            }
            cell.read(*id, (usize::MAX, FETCH, u64::MAX), 0, &mut self.slices);
            for slice in self.slices.drain(..) {
                moved = true;
                *next = slice.end();
                for event in slice.iter() {
                    let name = (event.incarnation, event.seq);
                    self.machine.append(*shard, event.at, name, event.stamp, event.body);
                }
            }
        }
        // A few that always have much do not keep the others from the disk.
        self.first = left_out.unwrap_or(self.first);
        moved
    }

    fn fail(&self, error: OutboxError) {
        lock(&self.shared.state).error = Some(error);
        self.bus.close();
        for cell in self.bus.all_shards().filter_map(|shard| self.bus.cell(shard)) {
            cell.stop(false);
        }
    }
}

#[cfg(test)]
mod tests;
