//! Images: all that a daemon is between two steps, as one value.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;

use bytes::Bytes;

use super::cursors::{Cursors, Source};
use super::cuts::{CHUNK, Cuts};
use super::encoded::Encoded;
use super::fields::{count, read_position, text, write_position};
use crate::bus::mesh::MAX_NAME;
use crate::bus::{MAX_EVENT, Position};
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer, varint_bytes};
use crate::exchange::List;
use crate::fold::MAX_WHY;

const MAGIC: [u8; 3] = *b"ndi";
/// Of this format. Raise it with each change, and that of the ledger's snapshots too: they have images.
const VERSION: u8 = 3;
/// Timers that a daemon has at a time.
pub const MAX_TIMERS: usize = 1024;
/// Events set aside that are remembered; the oldest are forgotten first.
pub const MAX_ASIDE: usize = 64;
/// Longest state, in bytes.
pub const MAX_STATE: usize = 64 << 20;
/// Bytes of outputs that one step may make. No step begins while as many wait for their receivers.
pub const MAX_OUTPUTS: usize = 4 << 20;
/// What an output counts beside its bytes.
const AROUND: usize = 64;

/// Where an event came from. No two that were published, told or rung have the same.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// A source has it at this position. That it has joined or left is at (0, 0), however often it does.
    Source(Source, Position),
    /// The daemon's timer of this name was due then, in microseconds since 1970 by the clock of its cell.
    Timer(String, u64),
    /// A program of this node told it. They are counted from 1, anew each time that the daemon starts.
    Told(u64),
}

/// Something that a daemon says to others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// Counts the outputs of the daemon, from 1, wherever it runs. A channel that gets a number again has the output already.
    pub sequence: u64,
    /// The name that it goes to, at most 64 bytes.
    pub to: String,
    /// What it says, at most 1 MiB.
    pub body: Bytes,
}

impl Output {
    /// What it takes of the outbox.
    pub(super) fn weight(&self) -> usize {
        AROUND + self.to.len() + self.body.len()
    }
}

/// An event that the daemon goes on without, as its code fails at it again and again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aside {
    /// Which.
    pub from: Origin,
    /// How it failed the last time, at most 256 bytes.
    pub why: String,
}

/// All that a daemon is between two steps. What is in one image was committed together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    /// That of the owner who committed it.
    pub epoch: u64,
    /// Number of the last output.
    pub sequence: u64,
    /// Which events of each source the state has.
    pub cursors: Cursors,
    /// When each timer is due, in microseconds since 1970,
    pub timers: BTreeMap<String, u64>,
    /// and what the same clock said when the image was [dated](Self::dated). Only an image with timers has that; else it is 0.
    pub time: u64,
    /// Outputs that may not have arrived, in order.
    pub outbox: VecDeque<Output>,
    /// The newest events that were set aside, in order.
    pub aside: VecDeque<Aside>,
    /// The daemon's own state as its code writes it; empty if it has none yet.
    pub state: Bytes,
}

impl Image {
    /// The image as a blob: the list of its chunks, and its bytes. The state has chunks of its own, cut by its content, so two images
    /// share those that did not change. Hashes everything: about half a millisecond for a MiB.
    pub fn blob(&self) -> (List, Encoded) {
        let (list, bytes, _) = self.blob_after(&Cuts::default());
        (list, bytes)
    }

    /// The same blob, and how its state was cut. What is as in an earlier state is only compared with that, and neither cut nor hashed.
    pub fn blob_after(&self, earlier: &Cuts) -> (List, Encoded, Cuts) {
        // An empty state is its length, in the last byte.
        let mut front = Self { state: Bytes::new(), ..self.clone() }.to_vec();
        let (len, used) = varint_bytes(self.state.len() as u64);
        front.pop();
        front.extend_from_slice(&len[..used]);
        let (mut list, mut fits) = (List::new(), true);
        for chunk in front.chunks(CHUNK) {
            fits &= list.add(chunk);
        }
        let cuts = earlier.of(&self.state);
        for (hash, chunk) in &cuts.chunks {
            fits &= list.push(*hash, chunk.len() as u32);
        }
        debug_assert!(fits, "an image has few chunks");
        (list, Encoded { front: front.into(), back: self.state.clone() }, cuts)
    }

    /// As [`Wire::decode_exact`], but the state is not copied: it keeps these bytes.
    pub fn decode_shared(bytes: &Bytes) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let image = Self::read(&mut r, |state| bytes.slice_ref(state))?;
        r.end()?;
        Ok(image)
    }

    /// The image as it is kept or sent when the clock of its cell says `now`, and the wall clock `wall`. Each timer has as long to go as
    /// before: whoever gets the image can tell how long, whatever its own clocks say.
    #[must_use]
    pub fn dated(&self, now: u64, wall: u64) -> Self {
        let mut image = self.clone();
        for due in image.timers.values_mut() {
            *due = wall.saturating_add(due.saturating_sub(now)).saturating_sub(now.saturating_sub(*due));
            image.time = wall;
        }
        image
    }

    /// The output with this number, if it is in the outbox.
    pub(super) fn output(&self, sequence: u64) -> Option<&Output> {
        let at = self.outbox.binary_search_by_key(&sequence, |output| output.sequence);
        self.outbox.get(at.ok()?)
    }

    /// Notes an event that the state does not have.
    pub(super) fn set_aside(&mut self, aside: Aside) {
        if self.aside.len() >= MAX_ASIDE {
            self.aside.pop_front();
        }
        self.aside.push_back(aside);
    }

    /// What is too much in an image whose last step made outputs from `first` on, if anything is.
    pub(super) fn excess(&self, first: u64) -> Option<&'static str> {
        let fresh = || self.outbox.iter().filter(move |output| output.sequence >= first);
        let is_long = |name: &String| name.len() > MAX_NAME;
        if self.state.len() > MAX_STATE {
            Some("the state has more than 64 MiB")
        } else if self.timers.len() > MAX_TIMERS {
            Some("there are more than 1,024 timers")
        } else if self.timers.keys().any(is_long) || fresh().any(|output| is_long(&output.to)) {
            Some("a name has more than 64 bytes")
        } else if fresh().any(|output| output.body.len() > MAX_EVENT as usize) {
            Some("an output has more than 1 MiB")
        } else if fresh().map(Output::weight).sum::<usize>() > MAX_OUTPUTS {
            Some("a step made more than 4 MiB of outputs")
        } else {
            None
        }
    }
}

impl Origin {
    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match r.u8("origin")? {
            0 => Self::Source(Source::read(r)?, read_position(r)?),
            1 => Self::Timer(text(r, MAX_NAME, "timer")?, r.u64("due")?),
            2 => Self::Told(r.u64("number")?),
            _ => return Err(DecodeError::Invalid("origin")),
        })
    }

    fn write(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        match self {
            Self::Source(source, position) => {
                w.u8(0)?;
                source.write(w)?;
                write_position(*position, w)
            }
            Self::Timer(name, due) => {
                w.u8(1)?;
                w.bytes(name.as_bytes())?;
                w.u64(*due)
            }
            Self::Told(number) => {
                w.u8(2)?;
                w.u64(*number)
            }
        }
    }
}

impl Image {
    fn read(r: &mut Reader<'_>, keep: impl FnOnce(&[u8]) -> Bytes) -> Result<Self, DecodeError> {
        if r.array::<3>("magic")? != MAGIC {
            return Err(DecodeError::Invalid("magic"));
        }
        let found = r.u8("version")?;
        if found != VERSION {
            return Err(DecodeError::Version { found, known: VERSION });
        }
        let (epoch, sequence) = (r.u64("epoch")?, r.u64("sequence")?);
        let mut image = Self { epoch, sequence, cursors: Cursors::read(r)?, ..Self::default() };
        for _ in 0..count(r, MAX_TIMERS, "timers")? {
            let name = text(r, MAX_NAME, "timer")?;
            if image.timers.last_key_value().is_some_and(|(last, _)| *last >= name) {
                return Err(DecodeError::NotCanonical("timers"));
            }
            image.timers.insert(name, r.u64("due")?);
        }
        if !image.timers.is_empty() {
            image.time = r.u64("time")?;
        }
        let mut before = 0;
        // A step begins below the limit, and makes no more than that.
        let mut room = 2 * MAX_OUTPUTS;
        for _ in 0..count(r, room / AROUND, "outputs")? {
            let sequence = r.u64("sequence")?;
            if sequence <= before || sequence > image.sequence {
                return Err(DecodeError::Invalid("sequence"));
            }
            before = sequence;
            let to = text(r, MAX_NAME, "name")?;
            let body = Bytes::copy_from_slice(r.bytes(MAX_EVENT as usize, "output")?);
            let output = Output { sequence, to, body };
            room = room.checked_sub(output.weight()).ok_or(DecodeError::Invalid("outputs"))?;
            image.outbox.push_back(output);
        }
        for _ in 0..count(r, MAX_ASIDE, "events set aside")? {
            image.aside.push_back(Aside { from: Origin::read(r)?, why: text(r, MAX_WHY, "why")? });
        }
        image.state = keep(r.bytes(MAX_STATE, "state")?);
        Ok(image)
    }
}

impl Wire for Image {
    const NAME: &'static str = "daemon-image";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::read(r, Bytes::copy_from_slice)
    }

    fn likely_len(&self) -> usize {
        let entries = 1 + 2 * self.cursors.len() + self.timers.len() + 2 * self.aside.len();
        256 * entries + self.outbox.iter().map(Output::weight).sum::<usize>() + self.state.len()
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.put(&MAGIC)?;
        w.u8(VERSION)?;
        w.u64(self.epoch)?;
        w.u64(self.sequence)?;
        self.cursors.write(w)?;
        w.varint(self.timers.len() as u64)?;
        for (name, due) in &self.timers {
            w.bytes(name.as_bytes())?;
            w.u64(*due)?;
        }
        if !self.timers.is_empty() {
            w.u64(self.time)?;
        }
        w.varint(self.outbox.len() as u64)?;
        for Output { sequence, to, body } in &self.outbox {
            w.u64(*sequence)?;
            w.bytes(to.as_bytes())?;
            w.bytes(body)?;
        }
        w.varint(self.aside.len() as u64)?;
        for Aside { from, why } in &self.aside {
            from.write(w)?;
            w.bytes(why.as_bytes())?;
        }
        w.bytes(&self.state)
    }
}
