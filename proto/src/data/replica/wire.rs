//! What replicas say to each other. `docs/protocol/replica.md` has the bytes.

use alloc::vec::Vec;

use super::kept::{Kept, Member, Members, Place, Policy, number};
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::data::event::{EventId, ProducerId};
use crate::identity::EntityId;
use crate::log::{Run, RunBuilder};

/// The name of the runs that replicas write for themselves: the first record of a term, and lists of members.
const OWN: &str = "\0replica";
/// Most places in a FORK.
const MAX_ENDS: u64 = 64;

const BATCH: u8 = 1;
const ACK: u8 = 2;
const FORK: u8 = 3;
const VOTE: u8 = 4;
const GRANT: u8 = 5;
const LEAD: u8 = 6;
const BASE: u8 = 7;
const OVER: u8 = 8;
const READ: u8 = 29;
const CHECK: u8 = 30;
const ECHO: u8 = 31;
const INDEX: u8 = 32;

/// Whether a message of this type is a [`Frame`].
pub(super) const fn is_frame(kind: u8) -> bool {
    matches!(kind, BATCH..=OVER | READ..=INDEX)
}

/// A message between two replicas of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The log's number.
    pub log: u64,
    /// Which copy of it the sender has.
    pub replica: u64,
    /// The sender's term.
    pub term: u64,
    /// What it says.
    pub say: Say,
}

/// What a replica says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Say {
    /// The leader: records, and what is committed.
    Batch {
        /// The place before the first record.
        before: Place,
        /// The last committed position.
        committed: u64,
        /// The term of the records; 0 if there are none.
        term: u64,
        /// The records.
        runs: Vec<Run>,
    },
    /// To the leader: up to here its records are on my disk.
    Ack {
        /// The position.
        durable: u64,
    },
    /// To the leader: I lack the place before your records. Here my log ends, and ended in earlier terms.
    Fork {
        /// At most 64 places, the newest one last.
        ends: Vec<Place>,
    },
    /// A candidate: vote for me.
    Vote {
        /// It only asks whether it would get the vote.
        is_asking: bool,
        /// Where its log ends.
        last: Place,
    },
    /// To a candidate: yes.
    Grant {
        /// To one that only asked.
        is_asking: bool,
    },
    /// The leader, to the member that is to follow it: stand now.
    Lead {
        /// Somebody has asked for that member, so it keeps the lead of the next term, whoever is nearer or preferred.
        is_asked: bool,
    },
    /// The leader: what you lack is gone here. Begin anew behind this place.
    Base {
        /// The place.
        at: Place,
        /// No record for readers stands between this position and the place.
        visible: u64,
        /// The position of a committed list of members.
        listed: u64,
        /// The list.
        members: Members,
    },
    /// I do not lead, or your term is over.
    Over,
    /// To the leader: how far is the log committed?
    Read {
        /// Of this question.
        number: u64,
    },
    /// The leader, to a voter: are you still in my term?
    Check {
        /// How many reads have come in this term.
        round: u64,
    },
    /// To the leader: yes.
    Echo {
        /// That of the CHECK.
        round: u64,
    },
    /// The leader: nothing behind this position was committed when your question came.
    Index {
        /// That of the READ.
        number: u64,
        /// The last committed position.
        position: u64,
    },
}

impl Wire for Frame {
    const NAME: &'static str = "replica-frame";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let kind = r.u8("kind")?;
        let (log, replica, term) = (r.u64("log")?, r.u64("replica")?, number(r, "term")?);
        let say = match kind {
            BATCH => {
                let (before, committed) = (Place::read(r)?, number(r, "committed")?);
                let (term, mut runs) = (number(r, "term of the records")?, Vec::new());
                while !r.is_empty() {
                    runs.push(Run::decode(r)?);
                }
                if runs.is_empty() != (term == 0) {
                    return Err(DecodeError::Invalid("term of the records"));
                }
                Say::Batch { before, committed, term, runs }
            }
            ACK => Say::Ack { durable: number(r, "durable")? },
            FORK => {
                let value = u64::from(r.u8("ends")?);
                if value > MAX_ENDS {
                    return Err(DecodeError::TooLarge { what: "ends", value, limit: MAX_ENDS });
                }
                Say::Fork { ends: (0..value).map(|_| Place::read(r)).collect::<Result<_, _>>()? }
            }
            VOTE => Say::Vote { is_asking: flag(r)?, last: Place::read(r)? },
            GRANT => Say::Grant { is_asking: flag(r)? },
            LEAD => Say::Lead { is_asked: flag(r)? },
            BASE => Say::Base {
                at: Place::read(r)?,
                visible: number(r, "visible")?,
                listed: number(r, "position")?,
                members: Members::decode(r)?,
            },
            OVER => Say::Over,
            READ => Say::Read { number: r.u64("number")? },
            CHECK => Say::Check { round: r.u64("round")? },
            ECHO => Say::Echo { round: r.u64("round")? },
            INDEX => Say::Index { number: r.u64("number")?, position: number(r, "position")? },
            kind => return Err(DecodeError::UnknownCritical(kind.into())),
        };
        Ok(Self { log, replica, term, say })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u8(match self.say {
            Say::Batch { .. } => BATCH,
            Say::Ack { .. } => ACK,
            Say::Fork { .. } => FORK,
            Say::Vote { .. } => VOTE,
            Say::Grant { .. } => GRANT,
            Say::Lead { .. } => LEAD,
            Say::Base { .. } => BASE,
            Say::Over => OVER,
            Say::Read { .. } => READ,
            Say::Check { .. } => CHECK,
            Say::Echo { .. } => ECHO,
            Say::Index { .. } => INDEX,
        })?;
        for number in [self.log, self.replica, self.term] {
            w.u64(number)?;
        }
        match &self.say {
            Say::Batch { before, committed, term, runs } => {
                before.write(w)?;
                w.u64(*committed)?;
                w.u64(*term)?;
                runs.iter().try_for_each(|run| run.encode(w))
            }
            Say::Ack { durable } => w.u64(*durable),
            Say::Fork { ends } => {
                w.u8(ends.len() as u8)?;
                ends.iter().try_for_each(|end| end.write(w))
            }
            Say::Vote { is_asking, last } => {
                w.u8(u8::from(*is_asking))?;
                last.write(w)
            }
            Say::Grant { is_asking: flag } | Say::Lead { is_asked: flag } => w.u8(u8::from(*flag)),
            Say::Over => Ok(()),
            Say::Read { number } => w.u64(*number),
            Say::Check { round } | Say::Echo { round } => w.u64(*round),
            Say::Index { number, position } => w.u64(*number).and_then(|()| w.u64(*position)),
            Say::Base { at, visible, listed, members } => {
                at.write(w)?;
                w.u64(*visible)?;
                w.u64(*listed)?;
                members.encode(w)
            }
        }
    }
}

pub(super) fn flag(r: &mut Reader<'_>) -> Result<bool, DecodeError> {
    match r.u8("flag")? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError::Invalid("flag")),
    }
}

/// A record that a replica writes for itself: a list of members, or, without one, the first of a term.
pub(super) fn own_run(log: u64, at: Place, members: Option<&Members>) -> Run {
    stamped(log, at, 0, &members.map(Wire::to_vec).unwrap_or_default())
}

/// The first record of a term. It has its leader's nonce in the place of a time.
pub(super) fn first_run(log: u64, at: Place, nonce: u64) -> Run {
    stamped(log, at, nonce, &[])
}

fn stamped(log: u64, at: Place, stamp: u64, body: &[u8]) -> Run {
    let id = EventId { producer: ProducerId(log), incarnation: at.term, shard: 0, seq: at.position };
    let mut run = RunBuilder::new(id, stamp).named(OWN);
    let is_first = run.push(id, stamp, body);
    debug_assert!(is_first, "an empty run takes its first record");
    run.finish()
}

/// Whether only replicas may write such a run.
pub(super) fn is_own(run: &Run) -> bool {
    run.name() == OWN
}

/// The list of members in a run, if there is one.
pub(super) fn members_in(run: &Run) -> Result<Option<Members>, DecodeError> {
    match run.events().next() {
        Some(event) if is_own(run) && !event.body.is_empty() => Members::decode_exact(event.body).map(Some),
        _ => Ok(None),
    }
}

/// Two members and an aim, for tests and fuzzers.
fn sample_members() -> Members {
    let node = |n| EntityId([n; 32]);
    let list = [(1, 0x11, true), (2, 0x22, false)];
    let list = list.map(|(n, replica, votes)| Member::new(node(n), replica, votes)).into();
    Members { list, aim: [(node(1), true), (node(2), true)].into(), policy: Policy::default() }
}

/// Lists of members, for tests and fuzzers.
#[doc(hidden)]
pub fn members_samples() -> [Members; 4] {
    let members = sample_members();
    let policy = Policy { is_placed: true, preferred: Some(EntityId([2; 32])), ..Policy::default() };
    let placed = Members { policy, ..members.clone() };
    [Members::default(), Members { aim: Vec::new(), ..members.clone() }, members, placed]
}

/// What replicas keep, for tests and fuzzers.
#[doc(hidden)]
pub fn kept_samples() -> [Kept; 4] {
    let founder = Kept::founder(0x11, EntityId([1; 32]), sample_members().aim);
    let mut old = Kept { term: 5, vote: 0x22, later: [(9, sample_members())].into(), ..founder.clone() };
    old.outline.push(3, 7);
    old.outline.push(5, 2);
    [Kept::new(0x11), founder, old.clone(), Kept { leader: 0x22, ..old }]
}

/// One frame of each kind with its name, for tests, fuzzers and the page of test vectors.
#[doc(hidden)]
pub fn frame_samples() -> Vec<(&'static str, Frame)> {
    let (place, last) = (Place { term: 3, position: 7 }, Place { term: 5, position: 9 });
    let run = own_run(0xa7, Place { term: 5, position: 8 }, None);
    let says = [
        Say::Batch { before: place, committed: 7, term: 5, runs: [run].into() },
        Say::Batch { before: last, committed: 9, term: 0, runs: Vec::new() },
        Say::Ack { durable: 9 },
        Say::Fork { ends: [Place::default(), place].into() },
        Say::Vote { is_asking: true, last },
        Say::Grant { is_asking: false },
        Say::Lead { is_asked: true },
        Say::Base { at: place, visible: 6, listed: 2, members: sample_members() },
        Say::Over,
        Say::Read { number: 0x44 },
        Say::Check { round: 2 },
        Say::Echo { round: 2 },
        Say::Index { number: 0x44, position: 9 },
    ];
    let names = ["BATCH", "BATCH, empty", "ACK", "FORK", "VOTE", "GRANT", "LEAD", "BASE", "OVER"];
    let frame = |say| Frame { log: 0xa7, replica: 0x11, term: 5, say };
    names.into_iter().chain(["READ", "CHECK", "ECHO", "INDEX"]).zip(says.map(frame)).collect()
}
