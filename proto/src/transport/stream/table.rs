//! Which streams exist.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use super::api::Tally;
use super::message::{Class, Mode, StreamId};
use super::pool::Account;
use super::recv::RecvHalf;
use super::send::SendHalf;
use crate::bounded::Empty;

/// Control frames that a stream owes, as bits, in the order in which they are written.
pub(super) mod owed {
    pub const OPEN: u16 = 1;
    pub const FIN: u16 = 2;
    pub const RESET: u16 = 4;
    pub const STOP: u16 = 8;
    pub const MAX: u16 = 16;
    pub const BLOCKED: u16 = 32;
    pub const SYNC: u16 = 64;
    pub const RETURN: u16 = 128;
    pub const RECALL: u16 = 256;
}

/// What a stream is, from its opening on.
#[derive(Clone, Debug)]
pub(super) struct About {
    pub id: StreamId,
    pub class: Class,
    pub ours: bool,
    pub mode: Mode,
    pub priority: u8,
    /// Kept until the peer knows it.
    pub label: String,
    /// See [`Streams::leave_out`](super::Streams::leave_out).
    pub left_out: bool,
}

impl About {
    /// What of this stream's messages counts in the ledger.
    pub fn counted(&self, tally: Tally) -> Tally {
        if self.left_out { Tally::default() } else { tally }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Stream {
    pub about: About,
    /// What OPEN tells that the peer may charge at first.
    pub first_credit: u64,
    /// The peer knows of the stream.
    pub known: bool,
    /// The packet that an OPEN was last written into.
    pub opened_in: u64,
    pub send: SendHalf,
    pub recv: RecvHalf,
    pub account: Account,
    pub owed: u16,
    /// In the lists of streams with control frames, with data, and whose peer waits for credit.
    pub in_control: bool,
    pub in_active: bool,
    pub in_line: bool,
    pub deficit: i64,
    pub stop_code: u16,
    pub closed: bool,
}

impl Stream {
    pub const fn name(&self) -> StreamId {
        self.about.id
    }
}

/// Streams by id: a sorted list (indices rise, so opening adds near its end) into a slab.
#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    list: Vec<(StreamId, u32)>,
    pub slots: Vec<Option<Box<Stream>>>,
    free: Vec<u32>,
    left_out: usize,
}

impl Empty for Table {
    const EMPTY: &'static Self = &Self { list: Vec::new(), slots: Vec::new(), free: Vec::new(), left_out: 0 };
}

impl Table {
    pub fn find(&self, id: StreamId) -> Option<u32> {
        let at = self.list.binary_search_by_key(&id, |e| e.0).ok()?;
        self.list.get(at).map(|e| e.1)
    }

    pub fn get(&self, slot: u32) -> Option<&Stream> {
        self.slots.get(slot as usize)?.as_deref()
    }

    pub fn get_mut(&mut self, slot: u32) -> Option<&mut Stream> {
        self.slots.get_mut(slot as usize)?.as_deref_mut()
    }

    pub fn insert(&mut self, stream: Stream) -> u32 {
        let id = stream.about.id;
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() as u32 - 1
        });
        if let Some(room) = self.slots.get_mut(slot as usize) {
            *room = Some(Box::new(stream));
        }
        let at = self.list.partition_point(|e| e.0 < id);
        self.list.insert(at, (id, slot));
        slot
    }

    pub fn remove(&mut self, slot: u32) -> Option<Box<Stream>> {
        let stream = self.slots.get_mut(slot as usize)?.take()?;
        if let Ok(at) = self.list.binary_search_by_key(&stream.about.id, |e| e.0) {
            self.list.remove(at);
        }
        self.free.push(slot);
        self.left_out -= usize::from(stream.about.left_out);
        Some(stream)
    }

    pub fn leave_out(&mut self, slot: u32) {
        if let Some(s) = self.slots.get_mut(slot as usize).and_then(|s| s.as_deref_mut()) {
            self.left_out += usize::from(!core::mem::replace(&mut s.about.left_out, true));
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Stream> {
        self.slots.iter().filter_map(|s| s.as_deref())
    }

    /// Bytes on the heap now, with labels and without messages.
    pub fn held(&self) -> u64 {
        let list = self.list.capacity() * size_of::<(StreamId, u32)>();
        let slots = self.slots.capacity() * size_of::<Option<Box<Stream>>>() + self.free.capacity() * 4;
        let streams: usize = self.iter().map(|s| size_of::<Stream>() + s.about.label.capacity()).sum();
        (list + slots + streams) as u64
    }

    pub const fn len(&self) -> usize {
        self.list.len()
    }

    /// How many are counted.
    pub const fn counted(&self) -> usize {
        self.list.len() - self.left_out
    }
}
