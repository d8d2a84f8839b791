//! How two neighbours find what one of them lacks: by sums of buckets, then by lists of those that differ.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::Seat;
use super::frame::{BUCKETS, ENTRY, Frame, LIST, version};
use super::part::Part;
use crate::statement::Slot;
use crate::time::{Duration, Instant};

/// About so many statements are listed at a time; then whoever asked has to ask on.
const ROUND: usize = 2048;
/// So long one neighbour can keep others from being compared with.
const TURN: Duration = Duration::from_secs(10);

const fn start(bucket: u8) -> Slot {
    let mut slot = [0; 16];
    slot[0] = bucket;
    Slot(slot)
}

/// The sum of each bucket, as far as it is known.
#[derive(Clone, Debug, Default)]
pub struct Sums(BTreeMap<u8, Option<[u8; 8]>>);

impl Sums {
    /// Something changed in a slot.
    pub fn changed(&mut self, slot: &Slot) {
        self.0.remove(&slot.0[0]);
    }

    /// The sum of a bucket; `None` if it is empty.
    pub fn of(&mut self, part: Part<'_>, bucket: u8) -> Option<[u8; 8]> {
        *self.0.entry(bucket).or_insert_with(|| {
            let mut hash = blake3::Hasher::new();
            for (slot, rank) in part.bucket(start(bucket)) {
                let (serial, digest) = version(rank);
                hash.update(&slot.0).update(&serial.to_le_bytes()).update(&digest);
            }
            (hash.count() > 0).then(|| hash.finalize().as_bytes().first_chunk().copied().unwrap_or_default())
        })
    }

    /// The frame that asks for everything from a bucket on that differs, or as far as there is room.
    pub fn frame(&mut self, part: Part<'_>, first: u8, most: usize) -> Frame {
        let room = most.saturating_sub(3) / 9;
        let (mut last, mut sums) = (first, Vec::new());
        for bucket in first..=u8::MAX {
            if sums.len() == room {
                break;
            }
            last = bucket;
            sums.extend(self.of(part, bucket).map(|sum| (bucket, sum)));
        }
        Frame::Sums { first, last, sums }
    }
}

/// What a neighbour still has to be told of its question.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Buckets that differ.
    buckets: VecDeque<u8>,
    /// The last one that was compared.
    last: u8,
    /// What was listed up to here is not listed again.
    from: Slot,
    listed: usize,
    /// All is listed, in one go: nobody asked.
    whole: bool,
}

impl Answer {
    /// To [`Frame::Sums`].
    pub fn new(part: Part<'_>, mine: &mut Sums, first: u8, last: u8, sums: &[(u8, [u8; 8])]) -> Self {
        let theirs: BTreeMap<_, _> = sums.iter().copied().collect();
        let buckets = (first..=last).filter(|b| mine.of(part, *b) != theirs.get(b).copied()).collect();
        Self { buckets, last, from: start(0), listed: 0, whole: false }
    }

    /// Everything, for a neighbour that missed nobody knows what.
    pub fn whole() -> Self {
        let buckets = (0..=u8::MAX).collect();
        Self { buckets, last: u8::MAX, from: start(0), listed: 0, whole: true }
    }

    /// Whether it is everything.
    pub const fn is_whole(&self) -> bool {
        self.whole
    }

    /// The next part, and whether it is the last one.
    pub fn frame(&mut self, part: Part<'_>, most: usize) -> (Frame, bool) {
        let room = most.saturating_sub(LIST) / ENTRY;
        let mut entries = Vec::new();
        while let Some(bucket) = self.buckets.front().copied().filter(|_| self.whole || self.listed < ROUND) {
            let from = self.from.max(start(bucket));
            for (slot, rank) in part.bucket(from) {
                if entries.len() == room {
                    self.from = slot;
                    return (Frame::List { next: 0, entries }, false);
                }
                entries.push((slot, version(rank)));
                self.listed += 1;
            }
            self.buckets.pop_front();
            if bucket < u8::MAX {
                self.from = start(bucket + 1);
            }
        }
        let next = self.buckets.front().map_or(u16::from(self.last) + 1, |bucket| u16::from(*bucket));
        (Frame::List { next, entries }, true)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The question from this bucket on has not left yet.
    Due(u8),
    Asked,
    Answered,
}

/// With which neighbour this node compares: with one at a time, so that not all tell it the same.
#[derive(Clone, Debug, Default)]
pub struct Turns {
    /// Whose turn comes, and from which bucket on.
    waiting: VecDeque<(Seat, u8)>,
    turn: Option<(Seat, Stage, Instant)>,
    /// Who owes an answer, and from which bucket on.
    owe: BTreeMap<Seat, u8>,
    /// Who alone has turns, and until when.
    alone: Option<(Seat, Instant)>,
}

impl Turns {
    /// A neighbour is to be compared with from this bucket on, or from an earlier one for which it waits already.
    pub fn add(&mut self, seat: Seat, first: u8) {
        let waits = self.waiting.iter().find(|(other, _)| *other == seat);
        let first = waits.map_or(first, |(_, from)| first.min(*from));
        self.waiting.retain(|(other, _)| *other != seat);
        self.waiting.push_back((seat, first));
    }

    /// All is to be compared with a neighbour once more. If it waits it keeps its place, however often that happens.
    pub fn again(&mut self, seat: Seat) {
        match self.waiting.iter_mut().find(|(other, _)| *other == seat) {
            Some((_, first)) => *first = 0,
            None => self.waiting.push_back((seat, 0)),
        }
    }

    /// It is gone.
    pub fn gone(&mut self, seat: Seat) {
        self.waiting.retain(|(other, _)| *other != seat);
        self.owe.remove(&seat);
        self.turn.take_if(|turn| turn.0 == seat);
        if self.alone() == Some(seat) {
            self.end_alone();
        }
    }

    /// Until then nobody else has a turn.
    pub const fn hear_alone(&mut self, seat: Seat, until: Instant) {
        self.alone = Some((seat, until));
    }

    /// Who alone has turns now.
    pub fn alone(&self) -> Option<Seat> {
        self.alone.map(|(seat, _)| seat)
    }

    /// Its time is over.
    pub fn end_alone(&mut self) {
        self.alone = self.alone().map(|seat| (seat, Instant::ZERO));
    }

    /// Whether one alone had turns until now, and all have from now on.
    pub fn take_alone(&mut self, now: Instant) -> bool {
        self.alone.take_if(|(_, until)| *until <= now).is_some()
    }

    /// Passes the turn on. `done` tells whether all came that a neighbour listed.
    pub fn step(&mut self, now: Instant, done: impl Fn(Seat) -> bool) {
        let alone = self.alone();
        let may = |seat: Seat| alone.is_none_or(|alone| alone == seat);
        let over = |turn: &mut (Seat, Stage, Instant)| {
            turn.1 == Stage::Answered && done(turn.0) || turn.2 <= now || !may(turn.0)
        };
        if let Some((seat, Stage::Due(first), _)) = self.turn.take_if(over) {
            self.add(seat, first);
        }
        if self.turn.is_none()
            && let Some(next) = self.waiting.iter().position(|(seat, _)| may(*seat))
            && let Some((seat, first)) = self.waiting.remove(next)
        {
            self.turn = Some((seat, Stage::Due(first), now + TURN));
        }
    }

    /// From which bucket on this neighbour is to be asked now.
    pub fn ask(&mut self, seat: Seat) -> Option<u8> {
        let (_, stage, _) = self.turn.as_mut().filter(|turn| turn.0 == seat)?;
        let Stage::Due(first) = *stage else { return None };
        *stage = Stage::Asked;
        self.owe.insert(seat, first);
        Some(first)
    }

    /// A neighbour answered completely, up to bucket `next`.
    pub fn answered(&mut self, seat: Seat, next: u16) {
        let Some(first) = self.owe.remove(&seat) else { return };
        if let Some((_, stage, _)) = self.turn.as_mut().filter(|turn| turn.0 == seat) {
            *stage = Stage::Answered;
        }
        if (u16::from(first) + 1..BUCKETS).contains(&next) {
            self.add(seat, next as u8);
        }
    }

    /// Whether a neighbour has answered to the last bucket, and is not to be asked again.
    pub fn is_through(&self, seat: Seat) -> bool {
        let is_due = matches!(self.turn, Some((at, Stage::Due(_), _)) if at == seat);
        !is_due && !self.owe.contains_key(&seat) && self.waiting.iter().all(|(other, _)| *other != seat)
    }

    /// When the turn is over in any case, or the time of who alone has turns.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.turn.map(|(.., until)| until).into_iter().chain(self.alone.map(|(_, until)| until)).min()
    }
}
