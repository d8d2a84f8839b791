//! What the operator and the programs share: what each machine is to run, what it reports, and all that anybody has seen in the log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use net_proto::identity::{EntityId, Identity};
use net_proto::time::Duration;
use net_sdk::log::{AppendName, Status, WhenFull};
use net_sdk::{Mesh, Right};

use super::MACHINES;
use crate::checkers::{Broken, Checker};
use crate::grammar::work::Verdict;
use crate::keyed::{Domain, Rng, bytes32};
use crate::seen::{Seen, Wants};

/// What the log of a run is used for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Uses {
    /// So many vote at first.
    pub voters: usize,
    /// Most members trim.
    pub trims: bool,
    /// Most compute a state, and serve a channel.
    pub has_state: bool,
    pub has_events: bool,
    /// The voters are to be near another log.
    pub is_near: bool,
    /// The first members all keep that log, with a much longer `silence`.
    pub is_beside: bool,
    /// Two of three first voters keep everything, and the third trims.
    pub has_archives: bool,
    /// One of three first voters is replaced over a thin link, and nobody trims.
    pub has_successor: bool,
    /// One of three first voters is put back at once, and there is a channel.
    pub has_stray: bool,
    /// Members get a [`Crowd`] now and then.
    pub has_crowds: bool,
    /// An election gets some seconds.
    pub is_patient: bool,
}

/// Many calls of one member at a time.
#[derive(Clone, Debug)]
pub(super) enum Crowd {
    /// So many read from the beginning, and one appends.
    Readers(u64),
    /// New names keep coming: for so long, and then until few of them wait.
    Stream(Duration),
    /// Three appends with a name, close behind each other.
    Few,
    /// So many ask that nobody is preferred, one after the other, and give up at once.
    Orders(u64),
    /// It makes so many names, each for a new record.
    Names(u64),
    /// It appends under these names. Each call is given up after its time, and made again with more.
    Appends(Vec<(AppendName, u64, Duration)>),
}

/// How a copy is opened the next time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Opening {
    #[default]
    Open,
    Restore,
    Recover,
}

/// What is installed on a machine. A program reads it when it starts.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Setup {
    /// Numbers of its identity and of its directory. None is used again for another one.
    pub identity: u64,
    pub dir: u64,
    pub zone: &'static str,
    pub is_learner: bool,
    /// It has the other log open.
    pub is_near: bool,
    /// It only keeps the log, as `net node` does.
    pub is_bare: bool,
    pub keep: Option<u64>,
    pub when_full: WhenFull,
    /// Of its state.
    pub version: u8,
    pub opening: Opening,
}

/// What the worker of a member is at.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Step {
    #[default]
    Rests,
    Takes,
    Holds(u64),
    Finishes,
}

/// What a program says of itself. It begins anew with each start.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub is_running: bool,
    /// While the log is open.
    pub status: Option<Status>,
    pub publisher: Option<EntityId>,
    /// What it waits for.
    pub doing: &'static str,
    pub step: Step,
    /// The last leader of which its node has told, and the nodes with another log.
    pub told_leader: Option<EntityId>,
    pub told_strangers: BTreeSet<EntityId>,
    /// The right that its node guards.
    pub guarded: Option<Right>,
    /// The longest time that it has waited for a receipt.
    pub waited: Duration,
    /// The last audit that it has passed.
    pub audit: u64,
    /// The positions that its reader got then.
    pub read: BTreeSet<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Machine {
    pub setup: Setup,
    /// That of its identity, which takes long to work out.
    pub id: Option<EntityId>,
    /// Its program is to run.
    pub is_on: bool,
    /// Only members are to have this right on the log here.
    pub guarded: Option<Right>,
    pub report: Report,
    /// How often its program has started.
    pub starts: u64,
    /// It leaves out the audits up to this one, so it does not read its copy when it starts.
    pub skips: u64,
    /// The last position that this copy has shown, and the events that it has called stored.
    pub shown: u64,
    pub stored: BTreeSet<u64>,
    /// Its disk is full, or it has to do with two logs: its calls may fail, and it starts again then.
    pub may_fail: bool,
    /// It has another log than that of the run, so nothing counts that it sees.
    pub is_astray: bool,
    /// Until all are served. After a crash they come again.
    pub crowd: Option<Crowd>,
}

#[derive(Debug, Default)]
pub(super) struct Book {
    seed: u64,
    pub uses: Uses,
    pub machines: [Machine; MACHINES as usize],
    /// The operator's node.
    pub desk: Option<Mesh>,
    /// The voters, if they are named.
    pub named: Option<Vec<u32>>,
    /// Guards do not count this machine among the members.
    pub banned: Option<u32>,
    /// All members have this version of the state or a later one: records of its kind may be appended.
    pub kind: u8,
    /// So many large records are still to be confirmed.
    pub flood: u64,
    /// Bytes of the other records, and of the padding of events.
    pub size: usize,
    pub event_size: usize,
    /// All members are to pass the audit with this number.
    pub audit: u64,
    /// Events that a subscriber has to get.
    pub stored: BTreeSet<u64>,
    /// Jobs of which `done` has said `Ok`.
    pub done: BTreeSet<u64>,
    /// Names that a member has made, with the numbers of their records.
    pub names: Vec<(AppendName, u64)>,
    /// What the operator has done.
    pub diary: Vec<String>,
    pub broken: Option<Broken>,
    /// The number of the record at each position, and the other way round.
    records: BTreeMap<u64, u64>,
    positions: BTreeMap<u64, u64>,
    numbers: u64,
}

impl Book {
    /// One that nothing else has, and greater than all before.
    pub const fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// A large record is confirmed.
    pub const fn ebbs(&mut self) {
        self.flood = self.flood.saturating_sub(1);
    }

    pub fn identity(&self, node: u32) -> Identity {
        let number = self.machines[node as usize].setup.identity;
        Identity::from_seed(&bytes32(self.seed, Domain::Identity, number, 2))
    }

    /// A member has found this record, or got its receipt.
    pub fn sees(&mut self, node: u32, position: u64, record: u64) -> Verdict {
        let shown = &mut self.machines[node as usize].shown;
        *shown = position.max(*shown);
        let there = *self.records.entry(position).or_insert(record);
        let place = *self.positions.entry(record).or_insert(position);
        match (there == record, place == position) {
            (false, _) => Err(format!("same: position {position} has record {record}, and has had {there}")),
            (_, false) => Err(format!("once: record {record} is at {position}, and at {place}")),
            _ => Ok(()),
        }
    }

    /// Whether anybody has seen this record.
    pub fn has(&self, record: u64) -> bool {
        self.positions.contains_key(&record)
    }

    /// Those of these positions at which anybody has seen a record.
    pub fn seen(&self, within: impl RangeBounds<u64>) -> impl DoubleEndedIterator<Item = u64> {
        self.records.range(within).map(|(position, _)| *position)
    }

    /// The log is to go on from this copy alone. What that has not shown may be lost.
    pub fn falls_back_to(&mut self, node: u32) {
        let Machine { shown, stored, .. } = &self.machines[node as usize];
        self.records.retain(|position, _| position <= shown);
        self.positions.retain(|_, position| *position <= *shown);
        self.stored.clone_from(stored);
    }
}

impl fmt::Display for Book {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?}, named {:?}\n{}", self.uses, self.named, self.diary.join("\n"))?;
        let machine = |id| (0..MACHINES).find(|node| self.identity(*node).id() == id);
        for (node, Machine { setup, report, .. }) in self.machines.iter().enumerate().filter(|it| it.1.is_on)
        {
            writeln!(f, "{node} {}: {setup:?}", report.doing)?;
            let Some(status) = &report.status else { continue };
            let Status { term, committed, is_current, is_full, damaged, folds, members, .. } = status;
            let aim: Vec<_> = members.iter().filter(|it| it.is_to_vote).map(|it| machine(it.node)).collect();
            let voters: Vec<_> = status.voters().map(machine).collect();
            writeln!(
                f,
                "  at its last look, which can be 400 ms ago: leader {:?} in {term}, committed {committed}, voters {voters:?}, aim {aim:?}, current {is_current}, \
                 full {is_full}, damaged {damaged:?}, {folds:?}",
                status.leader.and_then(machine),
            )?;
        }
        Ok(())
    }
}

#[derive(Clone, Debug)]
pub(super) struct Shared(Arc<Mutex<Book>>);

impl Shared {
    pub fn draw(seed: u64, rng: &mut Rng) -> Self {
        let uses = Uses {
            voters: [1, 2, 3, 3, 3, 3, 3, 5][rng.below(8) as usize],
            trims: rng.chance(750_000),
            has_state: rng.chance(800_000),
            has_events: rng.chance(400_000),
            is_near: rng.chance(200_000),
            is_beside: seed % 8 == 3,
            has_archives: seed % 8 == 5,
            has_successor: seed % 16 == 7,
            has_stray: seed % 16 == 1,
            has_crowds: false,
            is_patient: false,
        };
        let uses = if uses.has_archives || uses.has_successor {
            Uses { voters: 3, trims: uses.has_archives, ..uses }
        } else if uses.has_stray {
            Uses { voters: 3, has_events: true, ..uses }
        } else {
            uses
        };
        Self(Arc::new(Mutex::new(Book { seed, uses, kind: 1, ..Book::default() })))
    }

    pub fn open(&self) -> MutexGuard<'_, Book> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn of<T>(&self, node: u32, with: impl FnOnce(&mut Machine) -> T) -> T {
        with(&mut self.open().machines[node as usize])
    }

    pub fn id(&self, node: u32) -> EntityId {
        self.of(node, |it| it.id).unwrap_or_else(|| self.open().identity(node).id())
    }
}

impl Checker for Shared {
    fn name(&self) -> &'static str {
        "runbook"
    }

    fn wants(&self) -> Wants {
        Wants::NOTES
    }

    fn see(&mut self, _at: Duration, _seen: &Seen<'_>) -> Result<(), Broken> {
        self.open().broken.clone().map_or(Ok(()), Err)
    }
}
