//! A member reads and appends for somebody who is none. `docs/protocol/replica.md` has the calls.

use std::fmt;
use std::time::Duration;

use net_proto::authority::Right;
use net_proto::exchange::BlobId;
use net_proto::log::MAX_RUN;
use net_proto::time::{Instant, nanos};
use net_shell::log::Group;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::{RemoteLog, ReplicatedLog, pause};
use crate::log::{AppendName, Entry, Gone, LogError, Record, Start, Tail, are_no_events};
use crate::{Refused, rt};

/// An answer ends when its records have the bytes that were asked for, or so many, with so many for each,
pub(super) const PAGE: usize = 256 << 10;
const EACH: usize = 64;
/// or after this time. For records that are there, a slow disk has until so long before the call ends.
const WAIT: Duration = Duration::from_secs(2);
/// Milliseconds after which an append is sent again that has found no room.
const FULL: u16 = 200;

/// The name of the log, what is asked of it, and the number that it has to have.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request(
    pub String,
    pub Asked,
    #[serde(default, skip_serializing_if = "Option::is_none")] pub Option<u64>,
);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Asked {
    Last,
    Latest,
    /// From this position on, about so many bytes.
    Read(u64, usize),
    Append(#[serde(deserialize_with = "few")] Vec<Vec<u8>>),
    Name,
    Once(AppendName, #[serde(deserialize_with = "few")] Vec<Vec<u8>>),
    /// Of this fold, from this byte on, at most so many.
    Snapshot(String, u64, usize),
}

/// No more records than it takes to refuse them. Empty ones need eight times the memory of their text, and anybody can send a request.
fn few<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Vec<u8>>, D::Error> {
    struct Few;
    impl<'de> Visitor<'de> for Few {
        type Value = Vec<Vec<u8>>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list of records")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut all: A) -> Result<Self::Value, A::Error> {
            let mut records = Vec::new();
            while let Some(record) = all.next_element()? {
                let most = MAX_RUN as usize - usize::from(net_proto::planted!(LastRecordDropped));
                records.extend((records.len() <= most).then_some(record));
            }
            Ok(records)
        }
    }
    from.deserialize_seq(Few)
}

impl Asked {
    /// Whether it is answered from the files as they are.
    fn reads_copy(&self) -> bool {
        match self {
            Self::Last | Self::Read(..) | Self::Snapshot(..) => true,
            Self::Append(records) => records.is_empty(),
            Self::Latest | Self::Name | Self::Once(..) => false,
        }
    }

    pub const fn right(&self) -> Right {
        if matches!(self, Self::Append(_) | Self::Name | Self::Once(..)) { Right::Write } else { Right::Read }
    }
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Answer {
    Position(u64),
    Name(AppendName),
    Entries(Vec<Told>),
    Piece(Option<Piece>),
}

/// Bytes of a snapshot; none behind its end. Equal states need not have equal bytes, so its position would not tell it from others.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Piece {
    pub blob: BlobId,
    pub bytes: Vec<u8>,
}

/// An [`Entry`] in an answer.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Told {
    Record { position: u64, stamp: u64, bytes: Vec<u8> },
    Lost { first: u64, end: u64, damaged: bool },
}

impl Told {
    pub fn entry(self) -> Entry {
        match self {
            Self::Record { position, stamp, bytes } => {
                Entry::Record(Record { position, time: Duration::from_nanos(stamp), value: bytes.into() })
            }
            Self::Lost { first, end, damaged } => Entry::Lost {
                positions: first..end,
                why: if damaged { Gone::Damaged } else { Gone::Expired },
            },
        }
    }
}

fn no_records() -> Refused {
    Refused::new("this node has no records of the log yet: ask another member")
}

/// Refuses a request for another log of the same name.
pub(super) fn has_number(group: &Group, wanted: Option<u64>) -> Result<(), Refused> {
    let Some(wanted) = wanted else { return Ok(()) };
    let found = group.status().log.ok_or_else(no_records)?;
    if found != wanted {
        let why =
            format!("this member has log {found}, not {wanted}: one of them was recovered or founded anew");
        return Err(Refused::with_status(RemoteLog::ANOTHER, why));
    }
    Ok(())
}

/// Its caller waits until then.
pub(super) async fn answer(log: ReplicatedLog, asked: Asked, until: Instant) -> Result<Answer, Refused> {
    // Each log begins with records of its own.
    if asked.reads_copy() && log.status().committed == 0 {
        return Err(no_records());
    }
    let runtime = log.mesh.rt();
    let time_is_over = rt::sleep_until(&*runtime, until);
    Ok(match asked {
        Asked::Last => Answer::Position(log.last()),
        Asked::Latest => {
            let outcome = rt::first(log.latest(), time_is_over).await;
            Answer::Position(outcome.map_err(|()| {
                Refused::new("this member reaches no majority, or its records wait for one: ask another one")
            })??)
        }
        Asked::Read(from, most) => {
            let (tail, group, mesh) = (log.tail(Start::At(from)), log.group.clone(), log.mesh.clone());
            let left = if from <= log.last() { until.since(mesh.rt().now()) } else { Duration::ZERO };
            let (mut all, was_stalled) = (Vec::new(), group.status().stall().is_some());
            rt::first(
                read(tail, &group, most.min(PAGE), &mut all),
                pause(&mesh, left.saturating_sub(WAIT).max(WAIT)),
            )
            .await
            .unwrap_or(Ok(()))?;
            // An empty answer would say that the log has nothing new. An election that has just begun is no reason to go elsewhere.
            if let Some(why) = group.status().stall().filter(|_| was_stalled && all.is_empty()) {
                let why = format!("this member gets no new records, as {why}: ask another one");
                return Err(Refused::with_status(RemoteLog::STALLED, why));
            }
            Answer::Entries(all)
        }
        Asked::Snapshot(fold, from, most) => {
            let Some(shelf) = log.shelf() else { return Ok(Answer::Piece(None)) };
            let piece = shelf.piece(&fold, from..from.saturating_add(most.clamp(1, PAGE) as u64));
            let unread = || Refused::new("this member cannot read its snapshot now: ask another one");
            let piece = rt::first(piece, time_is_over).await.map_err(|()| unread())?;
            // A log that has ended answers as one without a snapshot does.
            shelf.group.until(|_| true).await?;
            let piece =
                piece.map(|(blob, bytes)| bytes.map(|bytes| Piece { blob, bytes }).ok_or_else(unread));
            Answer::Piece(piece.transpose()?)
        }
        // What others have appended here is none of this caller's business.
        Asked::Append(records) if records.is_empty() => Answer::Position(log.last()),
        Asked::Append(records) => {
            are_no_events(&records)?;
            let shared = log.inner().for_caller();
            let outcome = rt::first(async { shared.append(&records, None)?.await }, time_is_over).await;
            appended(outcome)?
        }
        Asked::Name => {
            // Else its position may be so old that no member has the records behind it.
            let outcome = rt::first(log.latest(), time_is_over).await;
            outcome.map_err(|()| {
                Refused::new("this member has no leader, or does not keep up: ask another one")
            })??;
            Answer::Name(log.append_name())
        }
        Asked::Once(name, records) => {
            are_no_events(&records)?;
            let shared = log.inner().for_caller();
            let outcome = rt::first(shared.append_once(name, &records), time_is_over).await;
            appended(outcome)?
        }
    })
}

/// The answer to an append. What is not known is no refusal: the caller hears that the call may have run.
fn appended(outcome: Result<Result<u64, LogError>, ()>) -> Result<Answer, Refused> {
    match outcome {
        Ok(Err(LogError::Unsure)) | Err(()) => Err(Refused::ended()),
        Ok(Err(LogError::Refused(net_proto::log::Refused::Full))) => Err(Refused::busy_for(FULL)),
        Ok(position) => Ok(Answer::Position(position?)),
    }
}

/// Waits for the first one, and takes those that are there with it.
async fn read(mut tail: Tail, group: &Group, most: usize, all: &mut Vec<Told>) -> Result<(), LogError> {
    let mut bytes = 0;
    loop {
        let next = match tail.next().await? {
            Entry::Record(Record { position, time, value }) => {
                bytes += value.len() + EACH;
                all.push(Told::Record { position, stamp: nanos(time), bytes: value.to_vec() });
                position + 1
            }
            Entry::Lost { positions, why } => {
                bytes += EACH;
                all.push(Told::Lost {
                    first: positions.start,
                    end: positions.end,
                    damaged: why == Gone::Damaged,
                });
                positions.end
            }
        };
        if bytes >= most || group.log().is_none_or(|log| next > log.last()) {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_too_many_records_a_request_keeps_only_enough_to_be_refused() {
        let most = MAX_RUN as usize;
        for (sent, kept) in [(0, 0), (most, most), (2 * most, most + 1)] {
            let text = serde_json::to_vec(&Asked::Append(vec![Vec::new(); sent])).expect("it has no maps");
            assert!(matches!(serde_json::from_slice(&text), Ok(Asked::Append(it)) if it.len() == kept));
        }
    }
}
