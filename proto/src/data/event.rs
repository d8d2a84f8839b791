//! What events and records are called: their producer's number for deduplication, their place for reading, the name that they are
//! published under.

use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};

/// Index of a shard.
pub type Shard = u16;

/// Most shards that a bus may have.
pub const MAX_SHARDS: u16 = 1024;

/// Longest event, in bytes. An engine may take less.
pub const MAX_EVENT: u32 = 1 << 20;

/// Longest name of a log, and of events in it, in bytes of UTF-8.
pub const MAX_NAME: usize = 64;

/// A name or pattern of `least` to [`MAX_NAME`] bytes.
pub(crate) fn name<'a>(r: &mut Reader<'a>, least: usize) -> Result<&'a str, DecodeError> {
    let name = core::str::from_utf8(r.bytes(MAX_NAME, "name")?).ok().filter(|name| name.len() >= least);
    name.ok_or(DecodeError::Invalid("name"))
}

/// The name under which a producer numbers its events. Random, kept in its identity file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProducerId(pub u64);

impl fmt::Display for ProducerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Names one event for ever. The same event sent again, by this life of its producer or by a later
/// one, carries the same id; no other event ever does.
///
/// Printed as `producer:incarnation:shard:seq`, the first in 16 hexadecimal digits, the rest decimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EventId {
    /// Who produced it.
    pub producer: ProducerId,
    /// Which life of the producer accepted it.
    pub incarnation: u64,
    /// The shard it was routed to.
    pub shard: Shard,
    /// Its number within producer, incarnation and shard; it rises, with gaps where events were dropped before they were
    /// sent. A life that has events of an earlier one in its outbox begins behind them, others at 1.
    pub seq: u64,
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}:{}", self.producer, self.incarnation, self.shard, self.seq)
    }
}

/// A text is not what it should be.
#[derive(Clone, Copy, PartialEq, Eq, Error)]
#[error("not a valid {0}")]
pub struct BadText(pub &'static str);

impl fmt::Debug for BadText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A decimal number in its only form: no sign, no leading zero.
pub(crate) fn decimal(text: &str) -> Option<u64> {
    let plain = text.bytes().all(|c| c.is_ascii_digit()) && (text == "0" || !text.starts_with('0'));
    if plain { text.parse().ok() } else { None }
}

impl FromStr for EventId {
    type Err = BadText;

    fn from_str(text: &str) -> Result<Self, BadText> {
        let parse = || {
            let mut parts = text.trim().split(':');
            let hex = parts.next()?;
            let lower = hex.len() == 16 && hex.bytes().all(|c| matches!(c, b'0'..=b'9' | b'a'..=b'f'));
            let producer = ProducerId(u64::from_str_radix(hex, 16).ok().filter(|_| lower)?);
            let incarnation = decimal(parts.next()?)?;
            let shard = u16::try_from(decimal(parts.next()?)?).ok()?;
            let seq = decimal(parts.next()?)?;
            parts.next().is_none().then_some(Self { producer, incarnation, shard, seq })
        };
        parse().ok_or(BadText("event id"))
    }
}

impl Wire for EventId {
    const NAME: &'static str = "event-id";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            producer: ProducerId(r.u64("producer")?),
            incarnation: r.u64("incarnation")?,
            shard: r.u16("shard")?,
            seq: r.u64("sequence")?,
        })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u64(self.producer.0)?;
        w.u64(self.incarnation)?;
        w.u16(self.shard)?;
        w.u64(self.seq)
    }
}

/// Where an event lies in its shard, by the numbers of the transport that holds it. Ordered; later
/// events have larger ones. A reader that stands *at* a position has read everything up to and
/// including it.
///
/// | Transport | `major` | `minor` |
/// |---|---|---|
/// | memory | incarnation of the bus | number of the event, from 1 |
/// | Redis Streams | milliseconds of the entry id | sequence of the entry id |
/// | JetStream | nanoseconds since 1970 when the stream was created | stream sequence |
/// | mesh | incarnation of the serving bus | number of the event, from 1 |
///
/// A keeper in the mesh that was put back to a backup gives its positions to other events. So a position from the mesh also has an *anchor*: a
/// fingerprint of the event that was there, by which the keeper notices a reader of another history. Cursors and serde keep it. It plays no
/// part in comparisons, and is not printed.
///
/// Printed as `major-minor`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Position {
    /// The coarse part.
    pub major: u64,
    /// The fine part.
    pub minor: u64,
    /// 0: none. With the bit [`NEXT`] it is that of the event behind this position.
    #[serde(default)]
    pub(crate) anchor: u32,
}

/// In an anchor: it is that of the next event.
const NEXT: u32 = 1;

impl Position {
    /// Before everything.
    pub const START: Self = Self::new(0, 0);

    /// A position of these parts, without an anchor.
    pub const fn new(major: u64, minor: u64) -> Self {
        Self { major, minor, anchor: 0 }
    }

    /// Its anchor; 0: none.
    pub const fn anchor(self) -> u32 {
        self.anchor
    }

    /// Right before the event of the mesh that lies here, and anchored at that.
    #[must_use]
    pub const fn before(self) -> Self {
        let anchor = if self.anchor == 0 || self.anchor & NEXT != 0 { 0 } else { self.anchor | NEXT };
        Self { minor: self.minor.saturating_sub(1), anchor, ..self }
    }

    /// Whether a loss from here to there leads back: the reader has had events that their keeper does not have, and begins again.
    pub const fn rewinds_to(self, to: Self) -> bool {
        self.major == to.major && to.minor < self.minor
    }

    /// With the anchor of the event that has this id. All events of a run have the same one, wherever that is cut.
    pub(crate) const fn of(self, id: EventId) -> Self {
        // Fibonacci hashing (Knuth, TAOCP 6.4). It has to tell accidents apart, not lies.
        const fn mix(sum: u64, word: u64) -> u64 {
            (sum.rotate_left(32) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        }
        let sum = mix(mix(mix(0, id.producer.0), id.incarnation), id.seq.wrapping_sub(self.minor));
        Self { anchor: ((sum >> 34) as u32) << 2 | 2, ..self }
    }

    /// The position of the event at which it is anchored, if it is.
    pub(crate) fn anchored_at(self) -> Option<Self> {
        let minor = self.minor.checked_add((self.anchor & NEXT).into()).filter(|_| self.anchor != 0)?;
        Some(Self { minor, anchor: self.anchor & !NEXT, ..self })
    }

    const fn key(&self) -> (u64, u64) {
        (self.major, self.minor)
    }
}

impl PartialEq for Position {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Position {}

impl Ord for Position {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl PartialOrd for Position {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Position {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.major, self.minor)
    }
}

impl FromStr for Position {
    type Err = BadText;

    fn from_str(text: &str) -> Result<Self, BadText> {
        let parse = || {
            let (major, minor) = text.split_once('-')?;
            Some(Self::new(decimal(major)?, decimal(minor)?))
        };
        parse().ok_or(BadText("position"))
    }
}
