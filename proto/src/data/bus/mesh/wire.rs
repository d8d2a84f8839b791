//! What nodes say to each other about events that one of them keeps: frames with runs of them.

mod sample;
mod work;

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::EACH;
use crate::authority::No;
use crate::codec::{BufferTooSmall, DecodeError, Reader, VARINT_MAX, Wire, Writer, varint_len};
use crate::data::event::{MAX_SHARDS, Position, Shard, name};
use crate::log::Run;

#[doc(hidden)]
pub use sample::samples;
pub use work::Work;

/// Names and patterns that a read may ask for.
pub const MAX_NAMES: usize = 64;
/// Events of a group that readers have, or had and did not do. While there are as many, new ones wait in the log.
pub const MAX_OPEN: usize = 4096;
/// No name and no pattern. As the last of the names of a read it says that the reader asks for somebody else, who is to get nothing that the
/// keeper guards by itself.
pub const FOR_GUEST: &str = "**";
/// No name either. At the very end, also behind [`FOR_GUEST`], it says that the reader wants the events only if they are in a replicated log.
pub const IN_LOG: &str = "**log";
/// In its place: only if they are not.
pub const IN_NO_LOG: &str = "**node";

/// Removes the last of the names of a read if it is this mark. Whether it was.
pub(super) fn take_mark(names: &mut Vec<String>, mark: &str) -> bool {
    names.pop_if(|last| last.as_str() == mark).is_some()
}

/// Where a reader stands in a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stand {
    /// Before the oldest event.
    Oldest,
    /// Behind this one.
    At(Position),
    /// Before the last so many events of each name, and all that were written in the last so many microseconds.
    Last(u32, u64),
    /// Before what was written in the last so many microseconds; 0: from now on.
    Since(u64),
    /// Behind this one, among the last so many events of each name up to that one: their reader was interrupted.
    Rest(u32, Position, Position),
    /// As [`Stand::Last`], for a reader that has known of the name for so many microseconds, the third number, without being admitted. If
    /// it was not kept all that time, what it had before is lost. With the age [`Stand::ALWAYS`] the reader stands before everything.
    Waited(u32, u64, u64),
}

impl core::convert::From<Option<Position>> for Stand {
    fn from(at: Option<Position>) -> Self {
        at.map_or(Self::Oldest, Self::At)
    }
}

/// A shard, and where a reader stands in it.
pub type From = (Shard, Stand);

/// When a read is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Until {
    /// It gets what there is.
    Now,
    /// It waits until there is something.
    Some,
    /// It gets what is written, until the reader cancels it.
    Cancelled,
}

/// What runs use up of the bytes that a reader has room for.
pub(super) fn cost(runs: &[(Position, Run)]) -> usize {
    EACH + runs.iter().map(|(_, run)| EACH + run.bytes()).sum::<usize>()
}

/// What a lane is for. None of these waits for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Write = 1,
    Read = 2,
    /// Reading in groups: jobs, and the answers to workers, must not wait behind all that a follower has room for.
    Work = 4,
}

impl Role {
    /// What the keeper is told. To it a lane for groups is one more for reading.
    pub(super) const fn told(self) -> Self {
        if matches!(self, Self::Work) { Self::Read } else { self }
    }
}

/// Whether these events may get lost on their way. Then `lost` does not say what is gone, but behind which event they follow.
pub(super) fn may_get_lost(lost: Option<(Position, Position)>, runs: &[(Position, Run)]) -> bool {
    !runs.is_empty() && lost.is_some_and(|(from, upto)| from == upto)
}

/// What goes over a lane. `docs/protocol/bus-mesh.md` has the bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Frame {
    /// Keep these events.
    Append {
        /// The writer's number of its link.
        link: u64,
        /// The shard.
        shard: Shard,
        /// Number of the first event in the writer's counting.
        first: u64,
        /// The events.
        run: Run,
    },
    /// Everything up to this number is kept.
    Appended {
        /// The writer's link.
        link: u64,
        /// Number of the last event.
        upto: u64,
        /// Of a name in a replicated log: where its shard has come to. A member that has this position has the event, too.
        end: Option<Position>,
    },
    /// The link is over.
    Failed {
        /// The writer's link.
        link: u64,
        /// Why.
        why: Why,
    },
    /// Give events.
    Read {
        /// The reader's number.
        call: u64,
        /// Most events of a shard.
        events: u32,
        /// Most bytes of entries, all shards together; the event that passes it is the last. Who follows gives more.
        bytes: u32,
        /// How long it goes on.
        until: Until,
        /// Where the reader stands.
        from: Vec<From>,
        /// Names and patterns of events that it wants; none: all.
        names: Vec<String>,
    },
    /// A reader that follows has room for more.
    Give {
        /// Its number.
        call: u64,
        /// For so many more bytes.
        bytes: u32,
    },
    /// The reader waits no more.
    Cancel {
        /// Its number.
        call: u64,
    },
    /// Where do the shards end?
    Ask {
        /// The asker's number.
        call: u64,
    },
    /// Events for a reader.
    Part {
        /// Its number.
        call: u64,
        /// The shard.
        shard: Shard,
        /// Events that are gone: after the first position, up to the second. None if they are the same: there the reader
        /// stands, if it has all that was sent to it.
        lost: Option<(Position, Position)>,
        /// More are here already.
        more: bool,
        /// The events, with the position of the first one of each run.
        runs: Vec<(Position, Run)>,
    },
    /// The answer to a reader is complete.
    Done {
        /// Its number.
        call: u64,
    },
    /// The ends of all shards that hold, or held, anything.
    Ends {
        /// The asker's number.
        call: u64,
        /// Shard and position of its newest event.
        ends: Vec<(Shard, Position)>,
    },
    /// No answer.
    Refused {
        /// The number of the call.
        call: u64,
        /// Why.
        why: Why,
    },
    /// Lend events, each to one reader of a group.
    Take {
        /// The reader's number.
        call: u64,
        /// The name of the group.
        group: String,
        /// Most events that the reader has at a time.
        events: u32,
        /// As for a read that follows.
        bytes: u32,
        /// The same.
        names: Vec<String>,
    },
    /// Events for a reader of a group.
    Lent {
        /// Its number.
        call: u64,
        /// The keeper's number of the group.
        group: u64,
        /// How often they were lent, with this time.
        lent: u32,
        /// How many events gave way before anybody in the group had done them, ever.
        lost: u64,
        /// The events, with the position of the first one of each run.
        runs: Vec<(Position, Run)>,
    },
    /// What became of an event that was lent.
    Took {
        /// The reader's number of this question; 0: it wants no answer.
        call: u64,
        /// The keeper's number of the group.
        group: u64,
        /// The minor part of the event's position.
        event: u64,
        /// The anchor of that; 0: none.
        anchor: u32,
        /// How often it had been lent.
        lent: u32,
        /// What became of it.
        work: Work,
    },
}

/// Why something was not done. The number goes over the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Why {
    /// No association with the node.
    #[error("no connection to the node that keeps the events")]
    NotConnected,
    /// The association ended; what was under way may have been done.
    #[error("the connection to the node that keeps the events ended")]
    Down,
    /// The node has no event bus.
    #[error("the node keeps no events: it was started without that plane")]
    NoPlane,
    /// It keeps no events of this name.
    #[error("the node keeps no events of this name")]
    NoTopic,
    /// This node may not do that.
    #[error("the node that keeps the events does not allow it")]
    NotAllowed,
    /// An event is longer than what the node takes, or a shard is above its number of shards. Of an event that is put off: it
    /// is, and with it [`MAX_OPEN`] of its group are.
    #[error("above the limits of the node that keeps the events")]
    Limit,
    /// Too many lanes, links, calls or writers.
    #[error("too many at once for the node that keeps the events")]
    Full,
    /// A reader stands where nothing was written yet.
    #[error("the cursor lies ahead of the events")]
    Ahead,
    /// The name is in use on this node, or by another replicated log; or in the same one, there as a channel and here for a bus, or the other way round.
    #[error(
        "this node, or a replicated log, keeps other events of this name already: close that first, or take another name"
    )]
    Exists,
    /// The other side broke the protocol.
    #[error("protocol violation")]
    Violation,
    /// The events are to be kept on disk, and cannot be written there.
    #[error(
        "the events cannot be written to the disk, or read there: give the node that keeps them a directory, open their replicated log again if that was closed, or look what it has logged about its disk, and start it again"
    )]
    Disk,
    /// Somebody else has, or did, the event of a group.
    #[error("another reader has the event, or it was done")]
    Taken,
    /// This node lacks the right, or lost it: [`No`] says what to do.
    #[error(transparent)]
    NoGrant(No),
}

/// Reasons from this one on say why a grant gives nothing.
const NO_GRANT: u16 = 32;

impl Why {
    const ALL: [Self; 12] = [
        Self::NotConnected,
        Self::Down,
        Self::NoPlane,
        Self::NoTopic,
        Self::NotAllowed,
        Self::Limit,
        Self::Full,
        Self::Ahead,
        Self::Exists,
        Self::Violation,
        Self::Disk,
        Self::Taken,
    ];

    /// Whether it is a right that is missing.
    pub const fn is_denied(self) -> bool {
        matches!(self, Self::NotAllowed | Self::NoGrant(_))
    }

    /// The number on the wire.
    pub fn code(self) -> u16 {
        match self {
            Self::NoGrant(no) => NO_GRANT + no as u16,
            why => Self::ALL.iter().position(|one| *one == why).unwrap_or_default() as u16,
        }
    }

    fn of(code: u16) -> Option<Self> {
        match code.checked_sub(NO_GRANT) {
            Some(no) => No::from_number(no).map(Self::NoGrant),
            None => Self::ALL.get(usize::from(code)).copied(),
        }
    }

    /// The reason of a number; an unknown one is a violation.
    pub fn from_code(code: u16) -> Self {
        Self::of(code).unwrap_or(Self::Violation)
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::of(r.u8("reason")?.into()).ok_or(DecodeError::Invalid("reason"))
    }
}

const APPEND: u8 = 1;
const APPENDED: u8 = 2;
const FAILED: u8 = 3;
const READ: u8 = 4;
const CANCEL: u8 = 5;
const ASK: u8 = 6;
const PART: u8 = 7;
const DONE: u8 = 8;
const ENDS: u8 = 9;
const REFUSED: u8 = 10;
const GIVE: u8 = 11;
const TAKE: u8 = 12;
const LENT: u8 = 13;
const TOOK: u8 = 14;

/// Bits of a part's flags.
const LOST: u8 = 1;
const MORE: u8 = 2;

fn shard(r: &mut Reader<'_>) -> Result<Shard, DecodeError> {
    let shard = r.u16("shard")?;
    if shard < MAX_SHARDS { Ok(shard) } else { Err(DecodeError::Invalid("shard")) }
}

/// Bytes of a position.
const POSITION: usize = 8 + 8 + 4;

fn position(r: &mut Reader<'_>) -> Result<Position, DecodeError> {
    Ok(Position { major: r.u64("major")?, minor: r.u64("minor")?, anchor: r.u32("anchor")? })
}

fn put_position(w: &mut Writer<'_>, at: Position) -> Result<(), BufferTooSmall> {
    w.u64(at.major)?;
    w.u64(at.minor)?;
    w.u32(at.anchor)
}

/// A varint of at most 32 bits.
fn small(r: &mut Reader<'_>, what: &'static str) -> Result<u32, DecodeError> {
    u32::try_from(r.varint(what)?).map_err(|_| DecodeError::Invalid(what))
}

impl Stand {
    /// The greatest age that a frame can carry.
    pub const ALWAYS: u64 = VARINT_MAX;
    /// A reader that finds a name late, and wants only what is new, asks for so many microseconds more than it has waited.
    pub const SLACK: u64 = 1_000_000;

    const fn size(self) -> usize {
        1 + match self {
            Self::Oldest => 0,
            Self::At(_) => POSITION,
            Self::Last(n, age) => varint_len(n as u64) + varint_len(age),
            Self::Since(age) => varint_len(age),
            Self::Rest(n, ..) => varint_len(n as u64) + 2 * POSITION,
            Self::Waited(n, age, known) => varint_len(n as u64) + varint_len(age) + varint_len(known),
        }
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match r.u8("stands")? {
            0 => Self::Oldest,
            1 => Self::At(position(r)?),
            2 => Self::Last(small(r, "last")?, r.varint("age")?),
            3 => Self::Since(r.varint("age")?),
            4 => Self::Rest(small(r, "last")?, position(r)?, position(r)?),
            5 => Self::Waited(small(r, "last")?, r.varint("age")?, r.varint("known")?),
            _ => return Err(DecodeError::Invalid("stands")),
        })
    }

    fn encode(self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        match self {
            Self::Oldest => w.u8(0),
            Self::At(at) => w.u8(1).and_then(|()| put_position(w, at)),
            Self::Last(n, age) => w.u8(2).and_then(|()| w.varint(n.into())).and_then(|()| w.varint(age)),
            Self::Since(age) => w.u8(3).and_then(|()| w.varint(age)),
            Self::Rest(n, after, upto) => {
                w.u8(4)?;
                w.varint(n.into())?;
                put_position(w, after)?;
                put_position(w, upto)
            }
            Self::Waited(n, age, known) => {
                w.u8(5)?;
                w.varint(n.into())?;
                w.varint(age)?;
                w.varint(known)
            }
        }
    }
}

impl Until {
    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match r.u8("wait")? {
            0 => Ok(Self::Now),
            1 => Ok(Self::Some),
            2 => Ok(Self::Cancelled),
            _ => Err(DecodeError::Invalid("wait")),
        }
    }
}

fn names_size(names: &[String]) -> usize {
    let each = |name: &String| varint_len(name.len() as u64) + name.len();
    varint_len(names.len() as u64) + names.iter().map(each).sum::<usize>()
}

fn put_names(w: &mut Writer<'_>, names: &[String]) -> Result<(), BufferTooSmall> {
    w.varint(names.len() as u64)?;
    names.iter().try_for_each(|name| w.bytes(name.as_bytes()))
}

fn names(r: &mut Reader<'_>) -> Result<Vec<String>, DecodeError> {
    let (value, limit) = (r.varint("names")?, MAX_NAMES as u64);
    if value > limit {
        return Err(DecodeError::TooLarge { what: "names", value, limit });
    }
    (0..value).map(|_| name(r, 1).map(String::from)).collect()
}

/// Number of the last event of a run, as a link counts that gives the first one this number.
pub(super) fn last(first: u64, run: &Run) -> u64 {
    first.saturating_add(run.len().into()).saturating_sub(1)
}

/// The runs of a part, to the end. They share one memory.
fn runs(r: &mut Reader<'_>) -> Result<Vec<(Position, Run)>, DecodeError> {
    let all = Bytes::copy_from_slice(r.take(r.rest().len(), "runs")?);
    let (mut r, mut runs) = (Reader::new(&all), Vec::new());
    if r.is_empty() {
        return Ok(runs);
    }
    let major = r.u64("major")?;
    loop {
        // Readers count back from it.
        let minor = Some(r.varint("minor")?).filter(|minor| *minor > 0);
        let minor = minor.ok_or(DecodeError::Invalid("minor"))?;
        runs.push((Position::new(major, minor), Run::read(&mut r, |part| all.slice_ref(part))?));
        if r.is_empty() {
            return Ok(runs);
        }
    }
}

fn runs_size(runs: &[(Position, Run)]) -> usize {
    let each = |(at, run): &(Position, Run)| varint_len(at.minor) + run.size();
    let major = if runs.is_empty() { 0 } else { 8 };
    major + runs.iter().map(each).sum::<usize>()
}

fn put_runs(w: &mut Writer<'_>, runs: &[(Position, Run)]) -> Result<(), BufferTooSmall> {
    if let Some((first, _)) = runs.first() {
        w.u64(first.major)?;
    }
    runs.iter().try_for_each(|(at, run)| {
        w.varint(at.minor)?;
        run.encode(w)
    })
}

/// A list whose shards ascend, so that there is one form of it.
fn list<T>(
    r: &mut Reader<'_>,
    mut item: impl FnMut(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<(Shard, T)>, DecodeError> {
    let value = r.varint("count")?;
    let limit = u64::from(MAX_SHARDS);
    if value > limit {
        return Err(DecodeError::TooLarge { what: "count", value, limit });
    }
    let mut items: Vec<(Shard, T)> = Vec::new();
    for _ in 0..value {
        let shard = shard(r)?;
        if items.last().is_some_and(|(last, _)| *last >= shard) {
            return Err(DecodeError::NotCanonical("shards"));
        }
        items.push((shard, item(r)?));
    }
    Ok(items)
}

impl Frame {
    /// Whether it may get lost on its way.
    pub(super) fn may_get_lost(&self) -> bool {
        matches!(self, Self::Part { lost, runs, .. } if may_get_lost(*lost, runs))
    }

    /// Bytes of the encoding.
    pub fn size(&self) -> usize {
        1 + match self {
            Self::Append { run, .. } => 8 + 2 + 8 + run.size(),
            Self::Appended { end, .. } => 16 + end.map_or(0, |_| POSITION),
            Self::Failed { .. } | Self::Refused { .. } => 9,
            Self::Read { from, names, .. } => {
                let stands: usize = from.iter().map(|(_, stand)| 2 + stand.size()).sum();
                8 + 4 + 4 + 1 + varint_len(from.len() as u64) + stands + names_size(names)
            }
            Self::Give { .. } => 12,
            Self::Cancel { .. } | Self::Ask { .. } | Self::Done { .. } => 8,
            Self::Part { lost, runs, .. } => {
                8 + 2 + 1 + if lost.is_some() { 2 * POSITION } else { 0 } + runs_size(runs)
            }
            Self::Ends { ends, .. } => 8 + varint_len(ends.len() as u64) + ends.len() * (2 + POSITION),
            Self::Take { group, names, .. } => {
                8 + varint_len(group.len() as u64) + group.len() + 4 + 4 + names_size(names)
            }
            Self::Lent { group, lent, lost, runs, .. } => {
                8 + varint_len(*group) + varint_len(u64::from(*lent)) + varint_len(*lost) + runs_size(runs)
            }
            Self::Took { group, event, lent, work, .. } => {
                8 + varint_len(*group) + varint_len(*event) + 4 + varint_len(u64::from(*lent)) + work.size()
            }
        }
    }
}

impl Wire for Frame {
    const NAME: &'static str = "bus-frame";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let kind = r.u8("kind")?;
        let number = r.u64("number")?;
        let (link, call) = (number, number);
        Ok(match kind {
            APPEND => Self::Append { link, shard: shard(r)?, first: r.u64("first")?, run: Run::decode(r)? },
            APPENDED => {
                let upto = r.u64("upto")?;
                Self::Appended { link, upto, end: (!r.is_empty()).then(|| position(r)).transpose()? }
            }
            FAILED => Self::Failed { link, why: Why::decode(r)? },
            READ => Self::Read {
                call,
                events: r.u32("events")?,
                bytes: r.u32("bytes")?,
                until: Until::decode(r)?,
                from: list(r, Stand::decode)?,
                names: names(r)?,
            },
            GIVE => Self::Give { call, bytes: r.u32("bytes")? },
            CANCEL => Self::Cancel { call },
            ASK => Self::Ask { call },
            PART => {
                let shard = shard(r)?;
                let flags = r.u8("flags")?;
                let lost = if flags & LOST != 0 { Some((position(r)?, position(r)?)) } else { None };
                let runs = runs(r)?;
                if flags & !(LOST | MORE) != 0 || flags == 0 && runs.is_empty() {
                    return Err(DecodeError::Invalid("flags"));
                }
                Self::Part { call, shard, lost, more: flags & MORE != 0, runs }
            }
            DONE => Self::Done { call },
            ENDS => Self::Ends { call, ends: list(r, position)? },
            REFUSED => Self::Refused { call, why: Why::decode(r)? },
            TAKE => Self::Take {
                call,
                group: name(r, 1)?.into(),
                events: r.u32("events")?,
                bytes: r.u32("bytes")?,
                names: names(r)?,
            },
            LENT => {
                let (group, lent, lost) = (r.varint("group")?, small(r, "lent")?, r.varint("lost")?);
                let runs = runs(r)?;
                if lost == 0 && runs.is_empty() {
                    return Err(DecodeError::Invalid("lost"));
                }
                Self::Lent { call, group, lent, lost, runs }
            }
            TOOK => Self::Took {
                call,
                group: r.varint("group")?,
                event: r.varint("event")?,
                anchor: r.u32("anchor")?,
                lent: small(r, "lent")?,
                work: Work::decode(r)?,
            },
            kind => return Err(DecodeError::UnknownCritical(kind.into())),
        })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        let head = |w: &mut Writer<'_>, kind: u8, number: u64| {
            w.u8(kind)?;
            w.u64(number)
        };
        match self {
            Self::Append { link, shard, first, run } => {
                head(w, APPEND, *link)?;
                w.u16(*shard)?;
                w.u64(*first)?;
                run.encode(w)
            }
            Self::Appended { link, upto, end } => {
                head(w, APPENDED, *link)?;
                w.u64(*upto)?;
                end.map_or(Ok(()), |end| put_position(w, end))
            }
            Self::Failed { link, why } => {
                head(w, FAILED, *link)?;
                w.u8(why.code() as u8)
            }
            Self::Read { call, events, bytes, until, from, names } => {
                head(w, READ, *call)?;
                w.u32(*events)?;
                w.u32(*bytes)?;
                w.u8(*until as u8)?;
                w.varint(from.len() as u64)?;
                for (shard, stand) in from {
                    w.u16(*shard)?;
                    stand.encode(w)?;
                }
                put_names(w, names)
            }
            Self::Give { call, bytes } => {
                head(w, GIVE, *call)?;
                w.u32(*bytes)
            }
            Self::Cancel { call } => head(w, CANCEL, *call),
            Self::Ask { call } => head(w, ASK, *call),
            Self::Part { call, shard, lost, more, runs } => {
                head(w, PART, *call)?;
                w.u16(*shard)?;
                let bit = |on: bool, bit: u8| if on { bit } else { 0 };
                w.u8(bit(lost.is_some(), LOST) | bit(*more, MORE))?;
                if let Some((after, upto)) = lost {
                    put_position(w, *after)?;
                    put_position(w, *upto)?;
                }
                put_runs(w, runs)
            }
            Self::Done { call } => head(w, DONE, *call),
            Self::Ends { call, ends } => {
                head(w, ENDS, *call)?;
                w.varint(ends.len() as u64)?;
                ends.iter().try_for_each(|(shard, at)| {
                    w.u16(*shard)?;
                    put_position(w, *at)
                })
            }
            Self::Refused { call, why } => {
                head(w, REFUSED, *call)?;
                w.u8(why.code() as u8)
            }
            Self::Take { call, group, events, bytes, names } => {
                head(w, TAKE, *call)?;
                w.bytes(group.as_bytes())?;
                w.u32(*events)?;
                w.u32(*bytes)?;
                put_names(w, names)
            }
            Self::Lent { call, group, lent, lost, runs } => {
                head(w, LENT, *call)?;
                w.varint(*group)?;
                w.varint((*lent).into())?;
                w.varint(*lost)?;
                put_runs(w, runs)
            }
            Self::Took { call, group, event, anchor, lent, work } => {
                head(w, TOOK, *call)?;
                w.varint(*group)?;
                w.varint(*event)?;
                w.u32(*anchor)?;
                w.varint((*lent).into())?;
                work.encode(w)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::event::{EventId, ProducerId};
    use crate::vectors::{check, hex};
    use proptest::prelude::*;

    #[test]
    fn every_frame_comes_back_and_knows_its_size() {
        for frame in samples() {
            let bytes = frame.to_vec();
            assert_eq!(bytes.len(), frame.size(), "{frame:?}");
            assert_eq!(Frame::decode_exact(&bytes), Ok(frame));
        }
        let at = Position::new(4, 17);
        let from = [
            Stand::Oldest,
            Stand::At(at),
            Stand::Last(9, 300),
            Stand::Since(1),
            Stand::Rest(500, at, Position::new(4, 70_000)),
            Stand::Waited(2, Stand::ALWAYS, 300),
        ];
        let (until, names) = (Until::Cancelled, Vec::new());
        let read =
            Frame::Read { call: 1, events: 1, bytes: 1, until, from: (0..).zip(from).collect(), names };
        assert_eq!(read.to_vec().len(), read.size());
        assert_eq!(Frame::decode_exact(&read.to_vec()), Ok(read));
        for (n, why) in Why::ALL.into_iter().enumerate() {
            assert_eq!((usize::from(why.code()), Why::from_code(n as u16)), (n, why));
        }
        for code in 0..=u16::from(u8::MAX) {
            let (why, is_one) = (Why::from_code(code), (0..12).contains(&code) || (33..44).contains(&code));
            assert_eq!(why.code() == code, is_one, "{why:?}");
            let refused = [&[REFUSED][..], &[7; 8], &[code as u8]].concat();
            assert_eq!(Frame::decode_exact(&refused).is_ok(), is_one, "{code}");
        }
    }

    #[test]
    fn reads_are_as_their_page_says() {
        let (at, age, plant) = (Position::new(4, 17), 1_500_000, &["plant/*"][..]);
        let id = EventId { producer: ProducerId(0xa7), incarnation: 1, shard: 0, seq: 3 };
        let read = |until, stands: &[Stand], names: &[&str]| {
            let from = (0..).zip(stands.iter().copied()).collect();
            let names = names.iter().copied().map(String::from).collect();
            let frame = Frame::Read { call: 7, events: 500, bytes: 1 << 20, until, from, names };
            let bytes = frame.to_vec();
            assert_eq!(Frame::decode_exact(&bytes), Ok(frame));
            hex(&bytes)
        };
        let values = [
            ("oldest, at", read(Until::Now, &[Stand::Oldest, Stand::At(at)], &[])),
            ("anchored", read(Until::Now, &[Stand::At(at.of(id)), Stand::At(at.of(id).before())], &[])),
            ("the last", read(Until::Some, &[Stand::Last(2, age)], plant)),
            ("since", read(Until::Cancelled, &[Stand::Since(age)], plant)),
            ("amid the last", read(Until::Cancelled, &[Stand::Rest(2, at, Position::new(4, 70))], plant)),
            ("waited", read(Until::Cancelled, &[Stand::Waited(2, age, 300)], plant)),
            ("waited, always", read(Until::Cancelled, &[Stand::Waited(0, Stand::ALWAYS, 300)], plant)),
            ("for a guest", read(Until::Cancelled, &[Stand::Oldest], &["plant/*", FOR_GUEST])),
        ];
        check("Reads", &values);
    }

    #[test]
    fn frames_of_groups_are_as_their_page_says() {
        let names = ["TAKE", "LENT", "LENT, lost", "TOOK, done", "TOOK, later", "TOOK, goes on"];
        let frames = samples().split_off(14);
        let values: Vec<_> =
            names.into_iter().zip(frames).map(|(name, f)| (name, hex(&f.to_vec()))).collect();
        check("Groups of readers", &values);
    }

    proptest! {
        #[test]
        fn canonical(bytes in proptest::collection::vec(any::<u8>(), 0..200), kind in 1u8..16) {
            let mut framed = alloc::vec![kind];
            framed.extend(&bytes);
            crate::codec::check_canonical::<Frame>(&framed);
        }
    }
}
