//! A node that keeps a copy of a log, on a disk that forgets what was not synced; and what all nodes together promise.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};

use net_proto::bus::mesh::Run;
use net_proto::codec::Wire;
use net_proto::identity::EntityId;
use net_proto::replica::{In, Kept, Out, Replica, Write};
use net_proto::time::Instant;

/// The number of the log.
const LOG: u64 = 7;
/// Most records that are read at once.
const READ: u64 = 3;

/// The id of a node.
pub fn id(node: usize) -> EntityId {
    EntityId([node as u8 + 1; 32])
}

/// The node with this id.
pub fn place(id: EntityId) -> usize {
    usize::from(id.0[0]) - 1
}

/// A record, alone in its run, and the term that wrote it.
type Record = (u64, Run);

/// What is in a log.
#[derive(Clone, PartialEq, Eq)]
pub struct Disk {
    /// The last position that is gone.
    pub base: u64,
    records: Vec<Record>,
    kept: Vec<u8>,
}

impl Disk {
    pub fn new(kept: &Kept) -> Self {
        Self { base: 0, records: Vec::new(), kept: kept.to_vec() }
    }

    pub fn last(&self) -> u64 {
        self.base + self.records.len() as u64
    }

    pub fn at(&self, position: u64) -> Option<&Record> {
        self.records.get(position.checked_sub(self.base + 1)? as usize)
    }

    fn write(&mut self, write: &Write) {
        if write.anew.is_some() {
            (self.base, self.records) = (write.after, Vec::new());
        }
        self.records.truncate((write.after - self.base) as usize);
        for run in &write.runs {
            self.records.extend((0..run.len()).map(|at| (write.term, run.part(at, 1, usize::MAX))));
        }
        if let Some(kept) = &write.kept {
            self.kept = kept.to_vec();
        }
    }

    fn read(&self, from: u64, through: u64) -> Vec<Run> {
        (from..=through.min(from + READ - 1)).filter_map(|at| Some(self.at(at)?.1.clone())).collect()
    }

    /// Removes the oldest records.
    pub fn trim(&mut self, upto: u64) {
        let gone = upto.saturating_sub(self.base) as usize;
        self.records.drain(..gone);
        self.base = self.base.max(upto);
    }
}

/// What all nodes together promise. Panics when a promise is broken.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Promises {
    /// Who led in each term.
    leaders: BTreeMap<u64, usize>,
    /// What each term wrote where.
    written: BTreeMap<(u64, u64), Run>,
    /// What is committed.
    pub committed: BTreeMap<u64, Record>,
    /// How far that went in each term.
    reached: BTreeMap<u64, u64>,
}

impl Promises {
    pub fn last(&self) -> u64 {
        self.committed.last_key_value().map_or(0, |(last, _)| *last)
    }

    pub fn elections(&self) -> usize {
        self.leaders.len()
    }

    /// Whether a log has all that is committed.
    pub fn are_in(&self, disk: &Disk) -> bool {
        self.are_in_through(u64::MAX, disk)
    }

    fn are_in_through(&self, last: u64, disk: &Disk) -> bool {
        let mut records = self.committed.range(disk.base + 1..).take_while(|(at, _)| **at <= last);
        records.all(|(at, record)| disk.at(*at) == Some(record))
    }

    fn write(&mut self, write: &Write, view: &Disk) {
        for position in write.after + 1..=view.last() {
            let Some((term, run)) = view.at(position) else { continue };
            let known = &*self.written.entry((*term, position)).or_insert_with(|| run.clone());
            assert_eq!(known, run, "two records at {position} of term {term}");
        }
    }

    fn commit(&mut self, upto: u64, term: u64, node: usize, view: &Disk) {
        let reached = self.reached.entry(term).or_default();
        *reached = upto.max(*reached);
        let first = self.last().min(upto.saturating_sub(50)).max(view.base) + 1;
        for position in first..=upto {
            let record = view.at(position).expect("what is committed is there");
            let known = &*self.committed.entry(position).or_insert_with(|| record.clone());
            assert_eq!(known, record, "node {node} has something else at {position} than what was committed");
        }
    }

    fn lead(&mut self, term: u64, node: usize, view: &Disk) {
        let is_new = !self.leaders.contains_key(&term);
        assert_eq!(*self.leaders.entry(term).or_insert(node), node, "two leaders of term {term}");
        // A vote may arrive when a later term has committed more. Who is elected by it can commit nothing.
        let last = self.reached.range(..=term).map(|(_, last)| *last).max().unwrap_or(0);
        assert!(
            !is_new || self.are_in_through(last, view),
            "leader {node} of term {term} lacks what is committed"
        );
    }
}

impl Hash for Promises {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.leaders.hash(state);
        self.written.keys().for_each(|place| place.hash(state));
        self.reached.hash(state);
    }
}

/// What a node wants of its surroundings.
pub enum Effect {
    Send(usize, Vec<u8>),
    /// The oldest write is durable after a while.
    Write,
    /// An answer from the log.
    Read(In),
}

/// A node.
#[derive(Clone, PartialEq, Eq)]
pub struct Node {
    me: usize,
    pub replica: Replica,
    /// What the log answers,
    pub view: Disk,
    /// what of it is durable,
    pub synced: Disk,
    /// and what is not.
    pub writes: VecDeque<Write>,
    /// How far anybody had committed when the read began that it waits for.
    pub read: Option<u64>,
}

impl Node {
    pub fn open(me: usize, disk: Disk) -> Self {
        let kept = Kept::decode_exact(&disk.kept).expect("what it wrote");
        let replica = Replica::open(LOG, id(me), kept, disk.base, disk.last()).expect("a whole log");
        Self { me, replica, view: disk.clone(), synced: disk, writes: VecDeque::new(), read: None }
    }

    /// Lets something happen to it.
    pub fn act(
        &mut self,
        promises: &mut Promises,
        act: impl FnOnce(&mut Replica, &mut Vec<Out>),
    ) -> Vec<Effect> {
        let (mut out, mut effects) = (Vec::new(), Vec::new());
        act(&mut self.replica, &mut out);
        for out in out {
            match out {
                Out::Send { to, frame } => effects.push(Effect::Send(place(to), frame.to_vec())),
                Out::Write(write) => {
                    self.view.write(&write);
                    promises.write(&write, &self.view);
                    self.writes.push_back(write);
                    effects.push(Effect::Write);
                }
                Out::Read { to, term, from, through } => {
                    let runs = self.view.read(from, through);
                    effects.push(Effect::Read(In::Read { to, term, from, runs }));
                }
                Out::Committed(upto) => promises.commit(upto, self.replica.term(), self.me, &self.view),
            }
        }
        if self.replica.is_leader() {
            promises.lead(self.replica.term(), self.me, &self.view);
        }
        if let Some(index) = self.replica.read_index() {
            let (due, node) = (self.read.take().expect("it has asked"), self.me);
            assert!((due..=promises.last()).contains(&index), "node {node} reads {index} after {due}");
            self.replica.end_read();
        }
        effects
    }

    /// It begins a read, in the place of the one before.
    pub fn read(&mut self, promises: &mut Promises, now: Instant, number: u64) -> Vec<Effect> {
        self.read = Some(promises.last());
        self.act(promises, |replica, out| replica.read(now, number, out))
    }

    /// The oldest write is durable. The replica has to hear of it.
    pub fn sync(&mut self) {
        if let Some(write) = self.writes.pop_front() {
            self.synced.write(&write);
        }
    }

    /// It loses its power when so many more writes are durable, and starts again.
    pub fn crash(&mut self, writes: usize) {
        (0..writes).for_each(|_| self.sync());
        *self = Self::open(self.me, self.synced.clone());
    }

    /// It loses its files, too.
    pub fn wipe(&mut self, replica: u64) {
        *self = Self::open(self.me, Disk::new(&Kept::new(replica)));
    }
}

impl Hash for Node {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.replica.hash(state);
        for disk in [&self.view, &self.synced] {
            disk.kept.hash(state);
            disk.records.iter().for_each(|(term, run)| (term, run.seq).hash(state));
        }
        (self.writes.len(), self.read).hash(state);
    }
}
