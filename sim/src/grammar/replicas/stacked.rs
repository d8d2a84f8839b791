//! What is known of the database, the channel and the bus on the log. Their records are read like all others, so they need numbers, too.

use std::collections::{BTreeMap, BTreeSet};

use net_proto::bus::Position;
use net_proto::bus::mesh::Entry;
use net_proto::identity::EntityId;
use net_sdk::db::{Change, Models};
use net_sdk::fold::Fold;

use super::errands::Stage;
use super::jobs::Jobs;
use crate::grammar::work::Verdict;
use crate::keyed::mix;

pub(super) const CHANNEL: &str = "plant";
pub(super) const BUS: &str = "readings";
pub(super) const SHARDS: usize = 2;
/// Events of a channel that discards the older ones.
pub(super) const KEPT: u64 = 6;
/// Set in the number of a record that no call has numbered. The same one may be in the log twice.
pub(super) const FOREIGN: u64 = 1 << 63;
/// Such numbers, each with an id or a hash in the bits of `REST`.
const COMPLETED: u64 = FOREIGN | 1 << 48;
const DELETED: u64 = FOREIGN | 2 << 48;
const CLAIM: u64 = FOREIGN | 3 << 48;
const REST: u64 = (1 << 48) - 1;

/// The number of such a record. A new task has it as its title.
pub(super) fn number(bytes: &[u8]) -> Option<u64> {
    if let Some(claim) = claim(bytes) {
        return Some(claim);
    }
    if bytes.starts_with(Entry::PREFIX) {
        return Some(FOREIGN | bytes.iter().fold(0, |hash, byte| mix(hash ^ u64::from(*byte))) & REST);
    }
    match <Models as Fold>::decode(bytes).ok()? {
        Change::TaskCreated { title } => title.parse().ok(),
        Change::TaskCompleted { id } => Some(COMPLETED | id),
        Change::TaskDeleted { id } => Some(DELETED | id),
        _ => None,
    }
}

/// That of a claim to hand out the jobs: its turn, and how the id of its node begins.
fn claim(bytes: &[u8]) -> Option<u64> {
    let lender = bytes.strip_prefix(b"\0events\x02")?.get(1..)?.strip_prefix(CHANNEL.as_bytes())?;
    let (turn, node) = (lender.first_chunk().copied()?, lender.get(16..)?.try_into().ok()?);
    Some(claim_of(u16::from_le_bytes(turn), EntityId(node)))
}

fn claim_of(turn: u16, EntityId([a, b, c, d, ..]): EntityId) -> u64 {
    CLAIM | u64::from(turn) << 32 | u64::from(u32::from_le_bytes([a, b, c, d]))
}

/// Who has handed out the jobs by these records, one after the other, each behind the position of its claim.
pub(super) fn lenders(ids: &[EntityId], records: impl Iterator<Item = (u64, u64)>) -> Vec<(u64, u32)> {
    let mut all = Vec::new();
    for (position, record) in records.filter(|(_, record)| record & !REST == CLAIM) {
        let turn = all.len() as u16 + 1;
        all.extend(
            (0..).zip(ids).find(|(_, id)| claim_of(turn, **id) == record).map(|(node, _)| (position, node)),
        );
    }
    all
}

/// By id: the title, and whether it is done.
pub(super) type Tasks = BTreeMap<u64, (String, bool)>;

#[derive(Debug, Default)]
pub(super) struct Stacked {
    /// The records that make a task.
    pub tasks: BTreeSet<u64>,
    pub channel: Feed,
    pub shards: [Feed; SHARDS],
    pub jobs: Jobs,
    pub stage: Stage,
}

impl Stacked {
    /// What these records give, each with its position.
    pub fn tasks_of(&self, records: impl Iterator<Item = (u64, u64)>) -> Tasks {
        let mut tasks = Tasks::new();
        for (position, record) in records {
            match record & !REST {
                COMPLETED => _ = tasks.entry(record & REST).and_modify(|(_, is_done)| *is_done = true),
                DELETED => _ = tasks.remove(&(record & REST)),
                _ if self.tasks.contains(&record) => _ = tasks.insert(position, (record.to_string(), false)),
                _ => {}
            }
        }
        tasks
    }

    /// For each of these records, by position: whether a database skips it. It reads no others than its own, and leaves events alone.
    pub fn skips_of(&self, records: impl Iterator<Item = (u64, u64)>) -> Vec<(u64, bool)> {
        let mut ids = BTreeSet::new();
        let is_applied = |ids: &mut BTreeSet<u64>, position, record: u64| match record & !REST {
            COMPLETED => ids.contains(&(record & REST)),
            DELETED => ids.remove(&(record & REST)),
            _ => record >= FOREIGN || self.tasks.contains(&record) && ids.insert(position),
        };
        records.map(|(position, record)| (position, !is_applied(&mut ids, position, record))).collect()
    }

    /// The events that are known to be in the channel, and that a worker has yet to do.
    pub fn open_jobs(&self) -> impl Iterator<Item = u64> {
        let all = self.channel.heard.iter().flatten().map(|(_, event)| event).chain(&self.channel.owed);
        all.copied().filter(|job| !self.jobs.is_over(*job))
    }
}

/// The events of the channel, or of a shard of the bus.
#[derive(Debug, Default)]
pub(super) struct Feed {
    /// By an event's number: who published it, in which opening or life.
    published: Vec<(u32, u32)>,
    /// Those that somebody has got, in their order. `None`: all who came so far were told that it is discarded.
    heard: Vec<Option<(Position, u64)>>,
    /// Those that are said to be stored, and that nobody has got yet.
    owed: BTreeSet<u64>,
}

impl Feed {
    /// How many events were published.
    pub const fn count(&self) -> u64 {
        self.published.len() as u64
    }

    /// The number of the next event.
    pub fn publishes(&mut self, by: (u32, u32)) -> u64 {
        self.published.push(by);
        self.published.len() as u64 - 1
    }

    pub fn are_stored(&mut self, events: &[u64]) {
        self.owed
            .extend(events.iter().filter(|event| !self.heard.iter().flatten().any(|(_, it)| it == *event)));
    }

    /// A subscriber that has had so many events from the first one on gets the next.
    pub fn hears(&mut self, index: usize, found: (Position, u64)) -> Verdict {
        let (at, event) = found;
        if let Some(Some((other_at, other))) = self.heard.get(index) {
            let differs = || format!("events: it gets event {event} at {at}, others {other} at {other_at}");
            return (found == (*other_at, *other)).then_some(()).ok_or_else(differs);
        }
        let by = self.published.get(event as usize).ok_or("events: it gets what nobody published")?;
        let fits = |(place, known): (usize, &Option<(Position, u64)>)| {
            known.is_none_or(|(other_at, other)| {
                let is_in_order =
                    self.published[other as usize] != *by || other.cmp(&event) == place.cmp(&index);
                is_in_order && other_at.cmp(&at) == place.cmp(&index)
            })
        };
        if !self.heard.iter().enumerate().all(fits) {
            return Err(format!("events: event {event} at {at} comes again, or too late"));
        }
        // Not only those that are said to be stored: their writer may end before it hears that.
        let before = (0..event).rfind(|other| self.published[*other as usize] == *by);
        let is_left_out = |other: &u64| self.heard.iter().all(|it| it.is_some_and(|(_, it)| it != *other));
        if let Some(missing) = before.filter(is_left_out) {
            return Err(format!("events: event {event} is at {at}, without event {missing} of its node"));
        }
        self.owed.remove(&event);
        self.heard.resize(self.heard.len().max(index + 1), None);
        self.heard[index] = Some(found);
        Ok(())
    }

    /// Such a subscriber is told that those behind `from` are discarded, up to `to`. Answers how many it has had with them.
    pub fn loses(&mut self, index: usize, from: Position, to: Position) -> Result<usize, String> {
        if from.minor != index as u64 || to.minor <= from.minor || to.minor + KEPT > self.count() {
            let all = self.count();
            return Err(format!("events: it has had {index} of {all}, and loses those from {from} to {to}"));
        }
        self.heard.resize(self.heard.len().max(to.minor as usize), None);
        Ok(to.minor as usize)
    }

    /// Whether so many events are all that anybody has got, or has stored.
    pub fn are_all(&self, count: usize) -> bool {
        self.owed.len() <= self.heard.iter().filter(|it| it.is_none()).count() && count == self.heard.len()
    }
}
