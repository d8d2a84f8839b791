//! The newest records of a log, in memory: those that wait for the disk, and those that readers want most.

use alloc::collections::VecDeque;
use core::mem;

use thiserror::Error;

use super::run::{MAX_RUN, Run, RunBuilder};
use crate::data::event::{EventId, MAX_EVENT, ProducerId};

/// What a record takes beside its bytes.
const AROUND: usize = 12;
/// What a run takes in memory beside its records.
const EACH: usize = 128;
/// Most bytes that are appended together; each record counts 12 more than it has. One record of 1 MiB fits.
pub const MAX_APPEND: usize = MAX_EVENT as usize + AROUND;
/// Most bytes that wait to be durable.
pub const MAX_WAITING: usize = 4 << 20;

/// Why records were not taken. Nothing of them was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refused {
    /// [`MAX_WAITING`] bytes wait for the disk; or, in a replicated log, 32,768 appends with a condition or a name.
    #[error(
        "4 MiB, or 32,768 appends with a condition, are waiting for the disk already: await a receipt first"
    )]
    Full,
    /// Above [`MAX_APPEND`], or too many at once.
    #[error("more than 1 MiB or 65,536 records at once: append less")]
    TooLarge,
    /// The log has another last record than the caller believes.
    #[error("somebody was faster: the last record is now at position {0}")]
    Changed(u64),
}

/// Records that are written together.
#[derive(Debug)]
pub struct Batch {
    /// Position of the first.
    first: u64,
    run: RunBuilder,
}

impl Batch {
    /// The records.
    pub fn finish(self) -> Run {
        self.run.finish()
    }
}

/// What a reader finds here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    /// Records from the position on that was asked for.
    Records(Run),
    /// They are older than what is in memory.
    Older,
    /// Nothing is durable there yet.
    End,
}

/// The newest records of a log.
#[derive(Debug)]
pub struct Tail {
    log: u64,
    life: u64,
    next: u64,
    durable: u64,
    stamp: u64,
    waiting: VecDeque<Batch>,
    /// Bytes that are not durable,
    behind: usize,
    /// without those that were appended [beside](Self::append_beside) them: of these the last position, and the bytes.
    beside: VecDeque<(u64, usize)>,
    /// Durable records with the position of the first of each run.
    runs: VecDeque<(u64, Run)>,
    bytes: usize,
    most: usize,
    /// Somebody needs the records from this position on.
    held: u64,
}

impl Tail {
    /// Of the log with this number, whose next record is at `next`. `life` tells this opening from others, and `most` is how
    /// many bytes of durable records stay in memory.
    pub const fn new(log: u64, life: u64, next: u64, most: usize) -> Self {
        Self {
            log,
            life,
            next,
            durable: next,
            stamp: 0,
            waiting: VecDeque::new(),
            behind: 0,
            beside: VecDeque::new(),
            runs: VecDeque::new(),
            bytes: 0,
            most,
            held: u64::MAX,
        }
    }

    /// From now on durable records stay in memory from this position on, however many they are. `None`: as many as fit.
    pub fn hold(&mut self, from: Option<u64>) {
        self.held = from.unwrap_or(u64::MAX);
    }

    /// Takes records, all or none; the position of the last. With `after` only if that is the last position now. `now` is in
    /// nanoseconds since 1970; a clock that was set back stands still here.
    pub fn append<R: AsRef<[u8]>>(
        &mut self,
        records: &[R],
        after: Option<u64>,
        now: u64,
    ) -> Result<u64, Refused> {
        if after.is_some_and(|after| after != self.last()) {
            return Err(Refused::Changed(self.last()));
        }
        if records.is_empty() {
            return Ok(self.last());
        }
        let size: usize = records.iter().map(|record| record.as_ref().len().saturating_add(AROUND)).sum();
        if size > MAX_APPEND || records.len() > MAX_RUN as usize {
            return Err(Refused::TooLarge);
        }
        if self.behind > 0 && self.behind + size > MAX_WAITING {
            return Err(Refused::Full);
        }
        self.stamp = self.stamp.max(now);
        let (next, count) = (self.next, records.len() as u64);
        let fits = |batch: &Batch| {
            batch.run.bytes() + size <= MAX_APPEND && next - batch.first + count <= u64::from(MAX_RUN)
        };
        if !self.waiting.back().is_some_and(fits) {
            let run = RunBuilder::new(self.id(next), self.stamp);
            self.waiting.push_back(Batch { first: next, run });
        }
        for record in records {
            let id = self.id(self.next);
            let Some(batch) = self.waiting.back_mut() else { break };
            let before = batch.run.bytes();
            let follows = batch.run.push(id, self.stamp, record.as_ref());
            debug_assert!(follows, "there is room, and stamps rise");
            self.behind += batch.run.bytes() - before;
            self.next += 1;
        }
        Ok(self.last())
    }

    /// As [`Self::append`], for somebody who waits until they are durable before it appends more: they are taken however much waits, and
    /// leave others their room.
    pub fn append_beside<R: AsRef<[u8]>>(&mut self, records: &[R], now: u64) -> Result<u64, Refused> {
        let others = mem::take(&mut self.behind);
        let last = self.append(records, None, now);
        let bytes = mem::replace(&mut self.behind, others);
        last.inspect(|last| self.beside.push_back((*last, bytes)))
    }

    const fn id(&self, at: u64) -> EventId {
        EventId { producer: ProducerId(self.log), incarnation: self.life, shard: 0, seq: at }
    }

    /// Position of the last record that was taken; 0 if there was none.
    pub const fn last(&self) -> u64 {
        self.next - 1
    }

    /// Position of the last durable record; 0 if there is none.
    pub fn durable(&self) -> u64 {
        if planted!(LogReceiptEarly) { self.next - 1 } else { self.durable - 1 }
    }

    /// Position of the oldest record in memory; of the next durable one if there is none.
    pub fn oldest(&self) -> u64 {
        self.runs.front().map_or(self.durable, |(first, _)| *first)
    }

    /// Whether records wait to be written.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The records that are to be written next. What is appended from now on is in another batch.
    pub fn take(&mut self) -> Option<Batch> {
        self.waiting.pop_front()
    }

    /// The records that were taken longest ago are durable: readers see them.
    pub fn committed(&mut self, run: Run) {
        let first = self.durable;
        self.durable += u64::from(run.len());
        let count = self.beside.partition_point(|(last, _)| *last < self.durable);
        let beside: usize = self.beside.drain(..count).map(|(_, bytes)| bytes).sum();
        self.behind = (self.behind + beside).saturating_sub(run.bytes());
        self.bytes += run.bytes() + EACH;
        self.runs.push_back((first, run));
        // Behind the first run begins the second.
        while self.bytes > self.most && self.runs.get(1).is_some_and(|(second, _)| *second <= self.held) {
            self.bytes -= self.runs.pop_front().map_or(0, |(_, run)| run.bytes() + EACH);
        }
    }

    /// What is at this position, and what follows in the same run.
    pub fn read(&self, at: u64) -> Seen {
        if at >= self.durable {
            return Seen::End;
        }
        let index = self.runs.partition_point(|(first, run)| first + u64::from(run.len()) <= at);
        match self.runs.get(index) {
            Some((first, run)) if *first <= at => {
                Seen::Records(run.part((at - first) as u32, u32::MAX, usize::MAX))
            }
            _ => Seen::Older,
        }
    }
}
