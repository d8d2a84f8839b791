//! Snapshots: a state as bytes, with how far it goes; and the two files that hold the newest ones.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::progress::{MAX_SKIPPED, MAX_WHY, Progress, Skipped};
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};

/// The last byte is the version of this format.
const MAGIC: [u8; 4] = *b"nfs\x01";
/// That of a state with refusals from before a migration. It has one more field.
const MIGRATED: [u8; 4] = *b"nfs\x02";

/// A state, and how far it goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Number of the log that it was computed from.
    pub log: u64,
    /// How far it goes in that log.
    pub progress: Progress,
    /// The state, as its owner writes it.
    pub state: Vec<u8>,
}

impl Snapshot {
    /// So many of its first bytes are enough for [`Self::through_in`].
    pub const HEAD: u64 = 20;

    /// How far a snapshot goes that begins with these bytes, if it is of the log with this number. Nothing says that it is whole.
    pub fn through_in(head: &[u8], log: u64) -> Option<u64> {
        let rest =
            head.strip_prefix(&MAGIC).or(head.strip_prefix(&MIGRATED))?.strip_prefix(&log.to_le_bytes())?;
        rest.first_chunk().copied().map(u64::from_le_bytes)
    }

    /// About how many bytes it has. The reasons for skipped records may take far more than the state.
    pub fn size(&self) -> u64 {
        let skipped = self.progress.skipped().map(|it| size_of_val(&it.positions) + it.why.len());
        (self.state.len() + skipped.sum::<usize>()) as u64
    }

    /// Whether it was computed from the log with this number, whose last record is at `last`. A log that ends earlier was put back to
    /// an older copy, and has other records at the same positions now.
    pub const fn belongs(&self, log: u64, last: u64) -> bool {
        self.log == log && self.progress.through <= last
    }
}

fn check(bytes: &[u8]) -> [u8; 16] {
    blake3::hash(bytes).as_bytes().first_chunk().copied().unwrap_or_default()
}

impl Wire for Snapshot {
    const NAME: &'static str = "fold-snapshot";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let all = r.rest();
        let magic = r.array::<4>("magic")?;
        if magic != MAGIC && magic != MIGRATED {
            return Err(DecodeError::Invalid("magic"));
        }
        let (log, through) = (r.u64("log")?, r.u64("through")?);
        let inherited = if magic == MIGRATED { r.u64("inherited")? } else { 0 };
        if magic == MIGRATED && !(1..=through).contains(&inherited) {
            return Err(DecodeError::Invalid("inherited"));
        }
        let (count, limit) = (r.varint("skipped")?, MAX_SKIPPED as u64);
        if count > limit {
            return Err(DecodeError::TooLarge { what: "skipped", value: count, limit });
        }
        let mut skipped = VecDeque::new();
        let mut before = 1;
        for _ in 0..count {
            let positions = r.u64("first")?..r.u64("end")?;
            if positions.start < before || positions.is_empty() || positions.end - 1 > through {
                return Err(DecodeError::Invalid("positions"));
            }
            before = positions.end;
            let why = core::str::from_utf8(r.bytes(MAX_WHY, "why")?);
            let why = why.map_err(|_| DecodeError::Invalid("why"))?.into();
            skipped.push_back(Skipped { positions, why });
        }
        let state = r.bytes(usize::MAX, "state")?;
        let used = all.len() - r.rest().len();
        if r.array::<16>("check")? != check(all.get(..used).unwrap_or_default()) {
            return Err(DecodeError::Invalid("check"));
        }
        Ok(Self { log, progress: Progress { through, skipped, inherited }, state: state.to_vec() })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        let begin = w.used();
        let inherited = Some(self.progress.inherited).filter(|it| *it > 0);
        w.put(if inherited.is_some() { &MIGRATED } else { &MAGIC })?;
        w.u64(self.log)?;
        w.u64(self.progress.through)?;
        inherited.into_iter().try_for_each(|position| w.u64(position))?;
        w.varint(self.progress.skipped.len() as u64)?;
        for Skipped { positions, why } in &self.progress.skipped {
            w.u64(positions.start)?;
            w.u64(positions.end)?;
            w.bytes(why.as_bytes())?;
        }
        w.bytes(&self.state)?;
        if w.room() < 16 {
            return Err(BufferTooSmall);
        }
        let check = check(w.written().get(begin..).unwrap_or_default());
        w.put(&check)
    }
}

/// Two files take turns, so that one of them is whole at any time: how far the snapshot in each goes, if it has one that counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Slots([Option<u64>; 2]);

impl Slots {
    /// What the files were found to have.
    pub const fn new(found: [Option<u64>; 2]) -> Self {
        Self(found)
    }

    /// Which file the next snapshot goes to, from now on worth nothing: never the one with the newest.
    pub fn begin(&mut self) -> usize {
        let [first, second] = &mut self.0;
        if *first > *second {
            *second = None;
            return 1;
        }
        *first = None;
        0
    }

    /// The snapshot in this file is durable, and goes so far.
    pub fn written(&mut self, slot: usize, through: u64) {
        if let Some(slot) = self.0.get_mut(slot) {
            *slot = Some(through);
        }
    }

    /// What this file has does not count any more, so the next snapshot goes there.
    pub fn discard(&mut self, slot: usize) {
        if let Some(slot) = self.0.get_mut(slot) {
            *slot = None;
        }
    }

    /// Position of the first record that the log has to keep: the state can be computed from either file, should the other one be
    /// damaged.
    pub fn hold(&self) -> u64 {
        let [first, second] = self.0.map(|through| through.map_or(1, |through| through.saturating_add(1)));
        first.min(second)
    }
}
