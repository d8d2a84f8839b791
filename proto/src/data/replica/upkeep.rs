//! What copies say to each other about their disks: which snapshots they hold, whether they have room, and which records they miss.

use alloc::string::String;
use alloc::vec::Vec;

use super::kept::{Place, number};
use super::notes::{Note, Stage};
use super::saved::{Form, MAX_FOLDS, Saved};
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::exchange::BlobId;
use crate::log::{Run, Sizes};

pub(super) const HOLDS: u8 = 13;
const PULL: u8 = 14;
const PULLED: u8 = 15;
const FORGOT: u8 = 16;
const COMING: u8 = 17;
const SIZE: u8 = 18;
pub(super) const MORE: u8 = 19;

/// What a member of a replicated log does when its disk is full. In any case it says so, gives up the lead, and goes on when there is room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhenFull {
    /// Nothing else.
    #[default]
    Wait,
    /// It removes its oldest records, a file at a time, until there is room; none that a fold needs.
    Trim,
    /// After 5 s it asks the leader to give its vote to a member that has none, and has room. That takes three voters or more: the others
    /// have to commit it.
    StepAside,
}

/// How much a copy keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keeping {
    /// Bytes of the newest records.
    pub bytes: u64,
    /// What it does if they do not fit.
    pub when_full: WhenFull,
}

impl Default for Keeping {
    /// Everything.
    fn default() -> Self {
        Self { bytes: u64::MAX, when_full: WhenFull::Wait }
    }
}

impl Keeping {
    /// How large its files get: a quarter of what it keeps, from 64 KiB to 64 MiB.
    pub fn sizes(self) -> Sizes {
        Sizes { file: (self.bytes / 4).clamp(64 << 10, Sizes::default().file), all: self.bytes }
    }

    /// Whether it ever removes records.
    pub fn trims(self) -> bool {
        self.bytes < u64::MAX || self.when_full == WhenFull::Trim
    }
}

/// Whether a copy's disk has room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Room {
    /// It has.
    #[default]
    Enough,
    /// It has none.
    Full,
    /// It has none, and another member should vote in its place.
    StepsAside,
    /// It takes records, but has just refused a snapshot.
    OnlyRecords,
}

impl Room {
    /// Whether records do not fit.
    pub(super) const fn is_full(self) -> bool {
        matches!(self, Self::Full | Self::StepsAside)
    }
}

/// What a copy says to a PULL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Here are the first records, as many as fit.
    Records {
        /// The term of all of them. 0: the sender has forgotten that, and they may be of several.
        term: u64,
        /// At least one.
        runs: Vec<Run>,
    },
    /// It has not shown the first record to its readers yet, or cannot read now.
    NotNow,
    /// Its disk has lost all from the first one up to this position. The term of the first one ends at that place, unless it has forgotten that.
    Lost(u64, Option<Place>),
    /// It does without all up to this place. The term is 0 if it has forgotten that, and no later one stands in.
    Trimmed(Place),
}

impl Answer {
    /// Whether it says something of the record at this position, which is the first one that was asked for.
    pub(super) fn is_about(&self, from: u64) -> bool {
        match self {
            Self::Records { runs, .. } => !runs.is_empty(),
            Self::NotNow => true,
            Self::Lost(through, end) => from <= *through && end.is_none_or(|end| from <= end.position),
            Self::Trimmed(last) => from <= last.position,
        }
    }

    /// How many records it has.
    pub(super) fn count(&self) -> u64 {
        let Self::Records { runs, .. } = self else { return 0 };
        runs.iter().map(|run| u64::from(run.len())).sum()
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match r.u8("answer")? {
            0 => {
                let (term, mut runs) = (number(r, "term")?, Vec::new());
                while !r.is_empty() {
                    runs.push(Run::decode(r)?);
                }
                Self::Records { term, runs }
            }
            1 => Self::NotNow,
            2 => Self::Lost(number(r, "through")?, (!r.is_empty()).then(|| Place::read(r)).transpose()?),
            3 => match (number(r, "through")?, (!r.is_empty()).then(|| number(r, "term")).transpose()?) {
                (_, Some(0)) => return Err(DecodeError::NotCanonical("term")),
                (position, term) => Self::Trimmed(Place { term: term.unwrap_or(0), position }),
            },
            _ => return Err(DecodeError::Invalid("answer")),
        })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        match self {
            Self::Records { term, runs } => {
                w.u8(0)?;
                w.u64(*term)?;
                runs.iter().try_for_each(|run| run.encode(w))
            }
            Self::NotNow => w.u8(1),
            Self::Lost(through, end) => {
                w.u8(2)?;
                w.u64(*through)?;
                end.iter().try_for_each(|end| end.write(w))
            }
            Self::Trimmed(Place { term, position }) => {
                w.u8(3)?;
                w.u64(*position)?;
                if *term > 0 { w.u64(*term) } else { Ok(()) }
            }
        }
    }
}

/// What a copy says of its disk and its folds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holds {
    /// Whether its disk is full.
    pub room: Room,
    /// The position of its newest list of members,
    pub listed: u64,
    /// and a hash of the voters in that, with their copies.
    pub voters: u64,
    /// Counts how often it has asked all to say this anew,
    pub question: u64,
    /// and the last such number that it has heard from the receiver.
    pub answer: u64,
    /// What it has durable of each fold,
    pub list: Vec<Saved>,
    /// and the names of those that it has open.
    pub open: Vec<String>,
}

/// A message about the disk of a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Upkeep {
    /// Said first, and again whenever it changes.
    Holds(Holds),
    /// Send me committed records. The next one follows only after the answer.
    Pull {
        /// Position of the first.
        from: u64,
        /// Of the last one that may be in the answer.
        through: u64,
        /// The disk has lost them. Then neither their terms matter, nor whether the receiver has all behind them.
        is_damage: bool,
    },
    /// The answer.
    Pulled {
        /// As it was asked.
        from: u64,
        /// The records, or why there are none.
        answer: Answer,
    },
    /// The leader: the copy with this number lacks what it acknowledged.
    Forgot(u64),
    /// The disk has given the records of the PULLED that follows. On a slow link that takes long to arrive.
    Coming,
    /// The sender's snapshots have so many bytes. Said when it changes; a new link begins with 0.
    Size(u64),
    /// The last PULL once more, from behind the records that it has brought by then. Up to three may follow before an answer has come.
    More,
}

impl Upkeep {
    pub(super) fn decode(kind: u8, r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match kind {
            HOLDS => {
                let rooms = [Room::Enough, Room::Full, Room::StepsAside, Room::OnlyRecords];
                let room = *rooms.get(usize::from(r.u8("room")?)).ok_or(DecodeError::Invalid("room"))?;
                let listed = number(r, "listed")?;
                let (voters, question, answer) = (r.u64("voters")?, r.u64("question")?, r.u64("answer")?);
                let list = (0..r.u8("folds")?).map(|_| saved(r)).collect::<Result<_, _>>()?;
                let mut open = Vec::new();
                while !r.is_empty() && open.len() < MAX_FOLDS {
                    open.push(name(r)?);
                }
                Self::Holds(Holds { room, listed, voters, question, answer, list, open })
            }
            PULL => {
                let (from, through) = (number(r, "from")?, number(r, "through")?);
                match (!r.is_empty()).then(|| r.u8("damage")).transpose()? {
                    flag @ (None | Some(1)) => Self::Pull { from, through, is_damage: flag.is_some() },
                    Some(_) => return Err(DecodeError::Invalid("damage")),
                }
            }
            PULLED => match (number(r, "from")?, Answer::decode(r)?) {
                (from, answer) if answer.is_about(from) => Self::Pulled { from, answer },
                _ => return Err(DecodeError::Invalid("answer")),
            },
            FORGOT => Self::Forgot(r.u64("copy")?),
            COMING => Self::Coming,
            SIZE => Self::Size(number(r, "bytes")?),
            MORE => Self::More,
            kind => return Err(DecodeError::UnknownCritical(kind.into())),
        })
    }

    pub(super) fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        match self {
            Self::Holds(Holds { room, listed, voters, question, answer, list, open }) => {
                w.put(&[HOLDS, *room as u8])?;
                [listed, voters, question, answer].into_iter().try_for_each(|it| w.u64(*it))?;
                w.u8(list.len() as u8)?;
                list.iter().try_for_each(|Saved { name, through, form, note }| {
                    w.bytes(name.as_bytes())?;
                    w.u64(note.generation)?;
                    w.put(&[note.stage as u8, (*form != Form::Empty).into()])?;
                    let Form::Blob { version, id } = form else { return Ok(()) };
                    w.u64(*through)?;
                    w.u8(*version)?;
                    w.put(&id.0)
                })?;
                open.iter().try_for_each(|name| w.bytes(name.as_bytes()))
            }
            Self::Pull { from, through, is_damage } => {
                w.u8(PULL)?;
                w.u64(*from)?;
                w.u64(*through)?;
                if *is_damage { w.u8(1) } else { Ok(()) }
            }
            Self::Pulled { from, answer } => {
                w.u8(PULLED)?;
                w.u64(*from)?;
                answer.encode(w)
            }
            Self::Coming => w.u8(COMING),
            Self::More => w.u8(MORE),
            Self::Size(bytes) => {
                w.u8(SIZE)?;
                w.u64(*bytes)
            }
            Self::Forgot(copy) => {
                w.u8(FORGOT)?;
                w.u64(*copy)
            }
        }
    }

    /// One of each kind, with its name.
    pub(super) fn samples(run: Run) -> [(&'static str, Self); 11] {
        let noted =
            |name, generation, stage| Saved { note: Note { generation, stage }, ..Saved::empty(name) };
        let form = Form::Blob { version: 1, id: BlobId([7; 32]) };
        let list = [
            Saved::empty("new"),
            noted("old", 3, Stage::Forgotten),
            Saved { through: 7, form, ..noted("sum", 4, Stage::Ending) },
        ];
        let holds = Holds {
            room: Room::Full,
            listed: 6,
            voters: 0x55,
            question: 2,
            answer: 3,
            list: list.into(),
            open: Vec::new(),
        };
        let pulled = |answer| Self::Pulled { from: 3, answer };
        [
            ("HOLDS", Self::Holds(holds)),
            ("PULL", Self::Pull { from: 3, through: 7, is_damage: false }),
            ("PULL, damage", Self::Pull { from: 3, through: 7, is_damage: true }),
            ("PULLED", pulled(Answer::Records { term: 3, runs: [run].into() })),
            ("PULLED, wait", pulled(Answer::NotNow)),
            ("PULLED, lost", pulled(Answer::Lost(5, Some(Place { term: 3, position: 6 })))),
            ("PULLED, gone", pulled(Answer::Trimmed(Place { term: 3, position: 7 }))),
            ("FORGOT", Self::Forgot(0x22)),
            ("COMING", Self::Coming),
            ("SIZE", Self::Size(1 << 16)),
            ("MORE", Self::More),
        ]
    }
}

fn name(r: &mut Reader<'_>) -> Result<String, DecodeError> {
    // It becomes part of a file's name.
    let name = core::str::from_utf8(r.bytes(64, "name")?).ok().filter(|name| Saved::is_name(name));
    name.map(String::from).ok_or(DecodeError::Invalid("name"))
}

fn saved(r: &mut Reader<'_>) -> Result<Saved, DecodeError> {
    let (name, generation) = (name(r)?, number(r, "generation")?);
    let (stage, _) = *Stage::ALL.get(usize::from(r.u8("stage")?)).ok_or(DecodeError::Invalid("stage"))?;
    let (through, form) = match r.u8("form")? {
        0 => (0, Form::Empty),
        1 if stage != Stage::Forgotten => {
            (number(r, "through")?, Form::Blob { version: r.u8("version")?, id: BlobId(r.array("blob")?) })
        }
        _ => return Err(DecodeError::Invalid("form")),
    };
    Ok(Saved { name, through, form, note: Note { generation, stage } })
}
