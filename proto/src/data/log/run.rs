//! Records next to each other, as they lie in memory, on disk and on lanes.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer, varint_len};
use crate::data::event::{EventId, MAX_EVENT, Position, ProducerId, Shard, name};

/// Most events of a run.
pub const MAX_RUN: u32 = 1 << 16;
/// The name of a [hole](Run::is_hole).
pub(crate) const HOLE: &str = "\0hole";

/// Events next to each other, of one name and one life of one producer, with consecutive sequences.
///
/// Each entry is `stamp after the one before (varint), length (varint), body`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Who produced them.
    pub producer: ProducerId,
    /// Which life of the producer.
    pub incarnation: u64,
    /// UTF-8. Shares its memory with the entries if it came from elsewhere.
    name: Bytes,
    /// Sequence of the first.
    pub seq: u64,
    /// Nanoseconds since 1970 that the first entry counts from.
    stamp: u64,
    /// How many.
    count: u32,
    entries: Bytes,
}

/// One event of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunEvent<'a> {
    /// Its sequence.
    pub seq: u64,
    /// When it was accepted, nanoseconds since 1970.
    pub stamp: u64,
    /// The body.
    pub body: &'a [u8],
}

impl Run {
    /// How many events.
    pub const fn len(&self) -> u32 {
        self.count
    }

    /// Whether there is none.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Bytes of its entries.
    pub const fn bytes(&self) -> usize {
        self.entries.len()
    }

    /// What they are published under; events of the bus have no name.
    pub fn name(&self) -> &str {
        // It was text when it was made or read.
        core::str::from_utf8(&self.name).unwrap_or_default()
    }

    /// Whether a replicated log wrote it for itself. Its records have positions, and readers do not see them.
    pub fn is_hidden(&self) -> bool {
        self.name.first() == Some(&0)
    }

    /// Whether it stands for records of a replicated log that were lost before this copy could get them.
    pub fn is_hole(&self) -> bool {
        self.name == HOLE
    }

    /// The events, in order.
    pub fn events(&self) -> RunEvents<'_> {
        RunEvents { reader: Reader::new(&self.entries), seq: self.seq, stamp: self.stamp, left: self.count }
    }

    /// A body that [`Run::events`] showed, sharing the run's memory.
    pub fn share(&self, body: &[u8]) -> Bytes {
        if body.is_empty() { Bytes::new() } else { self.entries.slice_ref(body) }
    }

    /// The name of one of its events.
    pub const fn id(&self, shard: Shard, seq: u64) -> EventId {
        EventId { producer: self.producer, incarnation: self.incarnation, shard, seq }
    }

    /// The positions of its events, with their anchors, if the first one lies there.
    pub fn positions(&self, first: Position) -> impl DoubleEndedIterator<Item = Position> + use<> {
        let first = first.of(self.id(0, self.seq));
        (0..self.count)
            .map(move |index| Position { minor: first.minor.saturating_add(index.into()), ..first })
    }

    /// The part of it behind the first `skip` events: at most `events`, and about `bytes` of them but at
    /// least one. It shares the memory of the whole.
    pub fn part(&self, skip: u32, events: u32, bytes: usize) -> Self {
        if skip == 0 && events >= self.count && bytes >= self.entries.len() {
            return self.clone();
        }
        let mut all = self.events();
        (0..skip).for_each(|_| _ = all.next());
        let (begin, seq, stamp) = (all.offset(self), all.seq, all.stamp);
        let (mut end, mut count) = (begin, 0);
        while count < events && all.next().is_some() {
            let here = all.offset(self);
            if count > 0 && here - begin > bytes {
                break;
            }
            (end, count) = (here, count + 1);
        }
        let entries = self.entries.slice(begin..end);
        Self { name: self.name.clone(), seq, stamp, count, entries, ..*self }
    }

    /// What is left of it without its first events: so many, and so many bytes at least, but never the newest one. It shares the memory
    /// of the whole, and takes as long as there are events to leave out.
    pub fn rest(&self, events: u64, bytes: u64) -> Self {
        let (mut all, mut gone) = (self.events(), 0);
        while gone + 1 < self.count
            && (u64::from(gone) < events || (all.offset(self) as u64) < bytes)
            && all.next().is_some()
        {
            gone += 1;
        }
        let (begin, seq, stamp, count) = (all.offset(self), all.seq, all.stamp, self.count - gone);
        Self { name: self.name.clone(), seq, stamp, count, entries: self.entries.slice(begin..), ..*self }
    }

    /// The newest event alone, in memory of its own.
    pub(crate) fn newest(&self) -> Self {
        self.part(self.count.saturating_sub(1), 1, usize::MAX).own()
    }

    /// The same run in memory of its own. A [part](Self::part) keeps all of its whole there.
    #[must_use]
    pub fn own(&self) -> Self {
        let own = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
        Self { name: own(&self.name), entries: own(&self.entries), ..*self }
    }

    /// Reads a run. `own` makes what was read its own.
    pub(crate) fn read<'a>(r: &mut Reader<'a>, own: impl Fn(&'a [u8]) -> Bytes) -> Result<Self, DecodeError> {
        let producer = ProducerId(r.u64("producer")?);
        let incarnation = r.u64("incarnation")?;
        let name = own(name(r, 0)?.as_bytes());
        let seq = r.varint("sequence")?;
        let stamp = r.u64("stamp")?;
        let value = r.varint("count")?;
        let limit = u64::from(MAX_RUN);
        if value > limit {
            return Err(DecodeError::TooLarge { what: "count", value, limit });
        }
        let count = value as u32;
        let entries = r.bytes(usize::MAX, "entries")?;
        let mut events = RunEvents { reader: Reader::new(entries), seq, stamp, left: count };
        if events.by_ref().count() != value as usize || !events.reader.is_empty() || count == 0 {
            return Err(DecodeError::Invalid("entries"));
        }
        Ok(Self { producer, incarnation, name, seq, stamp, count, entries: own(entries) })
    }

    pub(crate) fn size(&self) -> usize {
        16 + varint_len(self.name.len() as u64)
            + self.name.len()
            + varint_len(self.seq)
            + 8
            + varint_len(self.count.into())
            + varint_len(self.entries.len() as u64)
            + self.entries.len()
    }
}

/// Iterates over the events of a run. Ends early where a run was not made by this module.
#[derive(Clone, Debug)]
pub struct RunEvents<'a> {
    reader: Reader<'a>,
    seq: u64,
    stamp: u64,
    left: u32,
}

impl RunEvents<'_> {
    fn offset(&self, run: &Run) -> usize {
        run.entries.len() - self.reader.rest().len()
    }
}

impl<'a> Iterator for RunEvents<'a> {
    type Item = RunEvent<'a>;

    fn next(&mut self) -> Option<RunEvent<'a>> {
        self.left = self.left.checked_sub(1)?;
        let stamp = self.stamp.checked_add(self.reader.varint("stamp").ok()?)?;
        let body = self.reader.bytes(MAX_EVENT as usize, "body").ok()?;
        let event = RunEvent { seq: self.seq, stamp, body };
        (self.stamp, self.seq) = (stamp, self.seq.saturating_add(1));
        Some(event)
    }
}

/// Makes a run.
#[derive(Debug)]
pub struct RunBuilder {
    producer: ProducerId,
    incarnation: u64,
    seq: u64,
    base: u64,
    stamp: u64,
    count: u32,
    name: Bytes,
    entries: Vec<u8>,
}

impl RunBuilder {
    /// An empty run whose first event will be `first`, accepted at `stamp`.
    pub const fn new(first: EventId, stamp: u64) -> Self {
        let EventId { producer, incarnation, seq, .. } = first;
        Self {
            producer,
            incarnation,
            seq,
            base: stamp,
            stamp,
            count: 0,
            name: Bytes::new(),
            entries: Vec::new(),
        }
    }

    /// Of events that are published under a name of at most 64 bytes.
    pub fn named(self, name: &str) -> Self {
        Self { name: Bytes::copy_from_slice(name.as_bytes()), ..self }
    }

    /// The name of its events.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Appends an event; false, and nothing happens, if it does not follow: another producer or life, a gap
    /// in the sequence, an earlier stamp, or the run is full.
    pub fn push(&mut self, id: EventId, stamp: u64, body: &[u8]) -> bool {
        let next = self.seq.checked_add(self.count.into());
        let follows = (id.producer, id.incarnation) == (self.producer, self.incarnation)
            && next == Some(id.seq)
            && self.count < MAX_RUN;
        let Some(delta) = stamp.checked_sub(self.stamp).filter(|_| follows) else { return false };
        if self.count == 0 {
            // An event that stays alone is neither moved as the run grows, nor as it is finished.
            self.entries.reserve_exact(varint_len(delta) + varint_len(body.len() as u64) + body.len());
        }
        for number in [delta, body.len() as u64] {
            let (bytes, len) = crate::codec::varint_bytes(number);
            self.entries.extend_from_slice(&bytes[..len]);
        }
        self.entries.extend_from_slice(body);
        self.stamp = stamp;
        self.count += 1;
        true
    }

    /// Bytes of the entries so far.
    pub const fn bytes(&self) -> usize {
        self.entries.len()
    }

    /// The run.
    pub fn finish(self) -> Run {
        let Self { producer, incarnation, seq, base: stamp, count, name, entries, .. } = self;
        // It may be kept for long, and holds no more than it needs.
        let entries = entries.into_boxed_slice().into();
        Run { producer, incarnation, name, seq, stamp, count, entries }
    }
}

impl Wire for Run {
    const NAME: &'static str = "bus-run";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::read(r, Bytes::copy_from_slice)
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u64(self.producer.0)?;
        w.u64(self.incarnation)?;
        w.bytes(&self.name)?;
        w.varint(self.seq)?;
        w.u64(self.stamp)?;
        w.varint(self.count.into())?;
        w.bytes(&self.entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_part_of_a_run_is_a_run() {
        let id = |seq| EventId { producer: ProducerId(7), incarnation: 3, shard: 0, seq };
        let mut builder = RunBuilder::new(id(10), 500);
        let events: Vec<(u64, u64, Vec<u8>)> = (0..40u8)
            .map(|n| (10 + u64::from(n), 500 + u64::from(n) * 31, alloc::vec![n; n.into()]))
            .collect();
        for (seq, stamp, body) in &events {
            assert!(builder.push(id(*seq), *stamp, body));
        }
        assert!(!builder.push(id(51), 9_999, b"a gap"));
        assert!(!builder.push(id(50), 1, b"earlier"));
        assert!(!builder.push(EventId { incarnation: 4, ..id(50) }, 9_999, b"another life"));
        let run = builder.finish();
        let seen = |run: &Run| run.events().map(|e| (e.seq, e.stamp, e.body.to_vec())).collect::<Vec<_>>();
        assert_eq!(seen(&run), events);
        for skip in 0..=40u32 {
            for most in [1, 3, 40] {
                let part = run.part(skip, most, usize::MAX);
                let end = events.len().min((skip + most) as usize);
                assert_eq!(seen(&part), events[skip as usize..end]);
                assert!(part.is_empty() || Run::decode_exact(&part.to_vec()) == Ok(part));
            }
        }
        assert_eq!(run.part(30, 40, 50).len(), 1, "one goes whatever its length");
        assert_eq!(run.part(0, 40, 50).len(), 8);
        assert!(run.entries.try_into_mut().is_ok_and(|held| held.capacity() == held.len()));
    }

    proptest! {
        #[test]
        fn canonical(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            crate::codec::check_canonical::<Run>(&bytes);
        }
    }
}
