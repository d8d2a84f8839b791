//! All that the copies of a log say to each other: the frames of Raft, and what is around them.

use alloc::vec::Vec;
use core::ops::Range;

use super::founding::Stand;
use super::kept::{MAX_VOTERS, number};
use super::lineage::{Lineage, Reign};
use super::upkeep::{Answer, HOLDS, MORE, Upkeep};
use super::wire::{Frame, Say, flag, is_frame, own_run};
use super::writers::Submission;
use super::{Place, Site};
use crate::codec::{BufferTooSmall, DecodeError, Reader, VARINT_MAX, Wire, Writer};
use crate::data::event::name;
use crate::identity::EntityId;
use crate::log::{MAX_APPEND, Run};
use crate::time::Duration;

/// Most bytes of runs in one message, and in one commit; one run may be as large as anything that is appended together.
pub(super) const MAX_RUNS: usize = MAX_APPEND + 256;
/// Longest message.
pub(super) const MAX_MESSAGE: usize = MAX_RUNS + 256;
/// Most ranges of records that an archive keeps from before its gaps: the newest ones.
pub(super) const MAX_EARLIER: usize = 256;
/// Most ranges of an archive: its earlier ones, the one that it has come to, and what will follow.
const MAX_RANGES: u64 = MAX_EARLIER as u64 + 2;

const HELLO: u8 = 9;
const SUBMIT: u8 = 10;
const VOTERS: u8 = 11;
const ELECT: u8 = 12;

const SITE: u8 = 20;
const DISTANCE: u8 = 21;
const PREFER: u8 = 22;
const HANGS: u8 = 23;
const LINEAGE: u8 = 24;
const STARVED: u8 = 25;
const LACKS: u8 = 26;
const ARCHIVE: u8 = 27;
const COPY: u8 = 28;
const GRANTED: u8 = 33;
const GRANTS: u8 = 34;
const NOTED: u8 = 35;
const HEADWAY: u8 = 36;

/// Whether this message is a SUBMIT. Those keep their order, but not their place among the others.
pub fn is_submit(message: &[u8]) -> bool {
    message.first() == Some(&SUBMIT)
}

/// What somebody wants of the leader. It is done if it can be now. Who asks says it again until it is [granted](Message::Granted).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wish {
    /// These nodes are to vote, and no others. Without any it changes nothing, and only rules out the wishes that are older.
    Voters(Vec<EntityId>),
    /// This voter is to lead.
    Leader(EntityId),
    /// This voter is to lead whenever it can; `None`: the one that is nearest to a majority.
    Prefer(Option<EntityId>),
}

/// Which wish this is, and what its sender knew: a leader carries out none that may be older than one which it has granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// It is the same in each repetition.
    pub number: u64,
    /// The sender's term.
    pub term: u64,
    /// What the receiver's last [`Message::Grants`] over this link has said, or 0.
    pub grants: u64,
}

impl Stamp {
    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { number: r.u64("number")?, term: number(r, "term")?, grants: r.u64("grants")? })
    }

    fn write(self, kind: u8, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u8(kind)?;
        [self.number, self.term, self.grants].into_iter().try_for_each(|it| w.u64(it))
    }
}

/// A message between two copies of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Of Raft.
    Frame(Frame),
    /// About the disk of a copy.
    Upkeep(Upkeep),
    /// Which log the sender has under this name. The first message, and again whenever that changes.
    Hello(Stand),
    /// The number of the sender's copy: before its first frame, and whenever that changes.
    Copy(u64),
    /// What the sender is. It comes before the first HELLO, unless there is nothing to say.
    Site(Site),
    /// To the leader: the sender's round trip to a majority, in whole microseconds. `None`: it should not lead.
    Distance(Option<Duration>),
    /// Whether the sender's disk hangs, whenever that changes.
    Hangs(bool),
    /// From a leader: whether it cannot read the record that the receiver needs next, whenever that changes.
    Starved(bool),
    /// Whether the sender needs a snapshot of another member for records that it does not have; and its gap: the
    /// last record that it or another member does without, and that it does not have. Whenever that changes.
    Lacks(bool, u64),
    /// From a leader: whether it has heard of all folds that a majority of the voters may hold, and holds them too. Whenever that changes.
    Noted(bool),
    /// The sender gets on with a snapshot or with its records, so it is worth waiting for. At most each 10 s.
    Headway,
    /// The sender keeps everything, and has the records at these positions; the last range has no end. Before the first HELLO, and whenever
    /// that changes.
    Archive(Vec<Range<u64>>),
    /// Who has written the sender's committed records: before its first frame, and whenever that changes.
    Lineage(Lineage),
    /// To the leader of this term: append this.
    Submit(u64, Submission),
    /// To the leader.
    Wish(Stamp, Wish),
    /// The wish with this number was carried out in that term, so a repetition could only undo a later one.
    Granted(u64, u64),
    /// How many wishes the sender has taken while it had this link; those of the receiver count once more when they are granted. Whenever that changes.
    Grants(u64),
}

impl Wire for Message {
    const NAME: &'static str = "replica-message";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if r.rest().first().is_some_and(|kind| is_frame(*kind)) {
            return Frame::decode(r).map(Self::Frame);
        }
        Ok(match r.u8("kind")? {
            kind @ HOLDS..=MORE => Self::Upkeep(Upkeep::decode(kind, r)?),
            HELLO => Self::Hello(match r.u8("stand")? {
                0 => Stand::Blank,
                1 => Stand::Proposes(r.u64("log")?),
                2 => Stand::Pledged(r.u64("log")?),
                3 => Stand::Keeps(r.u64("log")?),
                4 => Stand::Names(r.u64("log")?),
                5 => Stand::Renews,
                kind @ 6..=7 => Stand::Diverged(r.u64("log")?, r.u8("voters")?, kind == 7),
                _ => return Err(DecodeError::Invalid("stand")),
            }),
            SITE => {
                let flags @ 0..4 = r.u8("flags")? else { return Err(DecodeError::Invalid("flags")) };
                Self::Site(Site {
                    is_learner: flags & 1 != 0,
                    is_near: flags & 2 != 0,
                    zone: name(r, 0)?.into(),
                })
            }
            DISTANCE if r.is_empty() => Self::Distance(None),
            DISTANCE => Self::Distance(Some(Duration::from_micros(r.u32("distance")?.into()))),
            COPY => Self::Copy(r.u64("copy")?),
            HANGS => Self::Hangs(flag(r)?),
            NOTED => Self::Noted(flag(r)?),
            HEADWAY => Self::Headway,
            STARVED => Self::Starved(flag(r)?),
            LACKS => Self::Lacks(flag(r)?, number(r, "gap")?),
            ARCHIVE => {
                let (value, limit) = (u64::from(r.u16("ranges")?), MAX_RANGES);
                if value > limit {
                    return Err(DecodeError::TooLarge { what: "ranges", value, limit });
                }
                let ranges = (0..value).map(|_| Ok(number(r, "position")?..number(r, "position")?));
                Self::Archive(ranges.collect::<Result<_, DecodeError>>()?)
            }
            LINEAGE => Self::Lineage(Lineage::read(r)?),
            PREFER => {
                let stamp = Stamp::read(r)?;
                let node = if r.is_empty() { None } else { Some(EntityId(r.array("node")?)) };
                Self::Wish(stamp, Wish::Prefer(node))
            }
            GRANTED => Self::Granted(r.u64("number")?, number(r, "term")?),
            GRANTS => Self::Grants(r.u64("grants")?),
            SUBMIT => {
                let term = number(r, "term")?;
                let condition = r.u8("condition")?;
                let last = match condition {
                    0 => None,
                    1 | 2 => Some(r.u64("last")?),
                    _ => return Err(DecodeError::Invalid("condition")),
                };
                let run = Run::decode(r)?;
                if !run.name().is_empty() {
                    return Err(DecodeError::Invalid("name"));
                }
                let (value, limit) = (run.bytes() as u64, MAX_APPEND as u64);
                if value > limit {
                    return Err(DecodeError::TooLarge { what: "entries", value, limit });
                }
                Self::Submit(term, Submission { run, last, is_named: condition == 2 })
            }
            VOTERS => {
                let stamp = Stamp::read(r)?;
                let (value, limit) = (u64::from(r.u8("voters")?), MAX_VOTERS as u64);
                if value > limit {
                    return Err(DecodeError::TooLarge { what: "voters", value, limit });
                }
                let nodes = (0..value).map(|_| r.array("node").map(EntityId));
                Self::Wish(stamp, Wish::Voters(nodes.collect::<Result<_, _>>()?))
            }
            ELECT => Self::Wish(Stamp::read(r)?, Wish::Leader(EntityId(r.array("node")?))),
            kind => return Err(DecodeError::UnknownCritical(kind.into())),
        })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        match self {
            Self::Frame(frame) => frame.encode(w),
            Self::Upkeep(upkeep) => upkeep.encode(w),
            Self::Hello(stand) => {
                let (kind, log) = match *stand {
                    Stand::Blank => return w.put(&[HELLO, 0]),
                    Stand::Renews => return w.put(&[HELLO, 5]),
                    Stand::Diverged(log, voters, is_led) => {
                        w.put(&[HELLO, 6 + u8::from(is_led)])?;
                        return w.u64(log).and_then(|()| w.u8(voters));
                    }
                    Stand::Proposes(log) => (1, log),
                    Stand::Pledged(log) => (2, log),
                    Stand::Keeps(log) => (3, log),
                    Stand::Names(log) => (4, log),
                };
                w.put(&[HELLO, kind])?;
                w.u64(log)
            }
            Self::Site(Site { is_learner, is_near, zone }) => {
                w.put(&[SITE, u8::from(*is_learner) | u8::from(*is_near) << 1])?;
                w.bytes(zone.as_bytes())
            }
            Self::Distance(None) if planted!(UnfitUnreadable) => w.put(&[DISTANCE, 0]),
            Self::Distance(distance) => {
                w.u8(DISTANCE)?;
                distance.iter().try_for_each(|time| w.u32(time.as_micros().try_into().unwrap_or(u32::MAX)))
            }
            Self::Copy(copy) => w.u8(COPY).and_then(|()| w.u64(*copy)),
            Self::Hangs(hangs) => w.put(&[HANGS, u8::from(*hangs)]),
            Self::Starved(is_starved) => w.put(&[STARVED, u8::from(*is_starved)]),
            Self::Noted(has_all) => w.put(&[NOTED, u8::from(*has_all)]),
            Self::Headway => w.u8(HEADWAY),
            Self::Lacks(lacks, gap) => w.put(&[LACKS, u8::from(*lacks)]).and_then(|()| w.u64(*gap)),
            Self::Archive(ranges) => {
                w.u8(ARCHIVE)?;
                w.u16(ranges.len() as u16)?;
                ranges.iter().flat_map(|it| [it.start, it.end]).try_for_each(|position| w.u64(position))
            }
            Self::Lineage(lineage) => w.u8(LINEAGE).and_then(|()| lineage.write(w)),
            Self::Granted(number, term) => {
                w.u8(GRANTED)?;
                w.u64(*number)?;
                w.u64(*term)
            }
            Self::Grants(count) => w.u8(GRANTS).and_then(|()| w.u64(*count)),
            Self::Wish(stamp, Wish::Prefer(node)) => {
                stamp.write(PREFER, w)?;
                node.iter().try_for_each(|node| w.put(&node.0))
            }
            Self::Submit(term, Submission { run, last, is_named }) => {
                w.u8(SUBMIT)?;
                w.u64(*term)?;
                w.u8(last.map_or(0, |_| 1 + u8::from(*is_named)))?;
                last.iter().try_for_each(|last| w.u64(*last))?;
                run.encode(w)
            }
            Self::Wish(stamp, Wish::Voters(nodes)) => {
                stamp.write(VOTERS, w)?;
                w.u8(nodes.len() as u8)?;
                nodes.iter().try_for_each(|node| w.put(&node.0))
            }
            Self::Wish(stamp, Wish::Leader(node)) => {
                stamp.write(ELECT, w)?;
                w.put(&node.0)
            }
        }
    }
}

impl Message {
    /// As [`Wire::to_vec`]; records are copied once.
    pub(super) fn bytes(&self) -> Vec<u8> {
        let runs = match self {
            Self::Frame(Frame { say: Say::Batch { runs, .. }, .. })
            | Self::Upkeep(Upkeep::Pulled { answer: Answer::Records { runs, .. }, .. }) => {
                runs.iter().map(Run::size).sum()
            }
            Self::Submit(_, submission) => submission.run.size(),
            _ => return self.to_vec(),
        };
        let mut out = alloc::vec![0; runs + 64];
        let mut w = Writer::new(&mut out);
        let fits = self.encode(&mut w);
        debug_assert!(fits.is_ok(), "the fields before the runs take at most 57 bytes");
        let used = w.used();
        out.truncate(used);
        out
    }
}

/// Of the wishes below.
const SAMPLE: Stamp = Stamp { number: 0x44, term: 5, grants: 2 };

/// The messages by which a log finds its voters and its leader, for the same use as [`message_samples`].
#[doc(hidden)]
pub fn steering_samples() -> [(&'static str, Message); 15] {
    let reigns = [Reign { begins: Place { term: 5, position: 7 }, nonce: 0x33 }].into();
    [
        ("SITE", Message::Site(Site { is_learner: false, is_near: true, zone: "@eu/1".into() })),
        ("DISTANCE", Message::Distance(Some(Duration::from_millis(20)))),
        ("DISTANCE, unfit", Message::Distance(None)),
        ("PREFER", Message::Wish(SAMPLE, Wish::Prefer(Some(EntityId([2; 32]))))),
        ("PREFER, nobody", Message::Wish(SAMPLE, Wish::Prefer(None))),
        ("HANGS", Message::Hangs(true)),
        ("LINEAGE", Message::Lineage(Lineage { log: 0xa7, through: 9, reigns, disputed: None })),
        ("STARVED", Message::Starved(true)),
        ("LACKS", Message::Lacks(true, 7)),
        ("ARCHIVE", Message::Archive([1..3, 8..VARINT_MAX].into())),
        ("COPY", Message::Copy(0x33)),
        ("GRANTED", Message::Granted(0x44, 5)),
        ("GRANTS", Message::Grants(3)),
        ("NOTED", Message::Noted(true)),
        ("HEADWAY", Message::Headway),
    ]
}

/// One message of each kind that is no frame of Raft, with its name; for tests, fuzzers and the page of test vectors.
#[doc(hidden)]
pub fn message_samples() -> Vec<(&'static str, Message)> {
    let run = crate::log::samples().into_iter().flat_map(|content| content.runs).next();
    let run = run.unwrap_or_else(|| own_run(0xa7, Place::default(), None));
    let upkeep = Upkeep::samples(run.clone()).map(|(name, it)| (name, Message::Upkeep(it)));
    [
        ("HELLO", Message::Hello(Stand::Keeps(0xa7))),
        ("SUBMIT", Message::Submit(5, Submission { run, last: Some(9), is_named: false })),
        ("VOTERS", Message::Wish(SAMPLE, Wish::Voters([EntityId([1; 32])].into()))),
        ("ELECT", Message::Wish(SAMPLE, Wish::Leader(EntityId([2; 32])))),
    ]
    .into_iter()
    .chain(upkeep)
    .collect()
}
