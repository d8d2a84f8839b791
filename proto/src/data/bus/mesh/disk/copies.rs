//! What the groups of a name need after a restart is copied to a log of their own: what is left to do in each, and the events that they put
//! aside. The log of the events drops those when they give way, and its marks have too little room.
//!
//! A log loses only its oldest records. So a copy that is still needed is written again when it has fallen far behind.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::super::group::{MAX_PLACES, Places, Progress};
use crate::bus::{EventId, Position, ProducerId};
use crate::log::{Run, RunBuilder};

/// What is counted for a copy beside its event.
const EACH: u64 = 1 << 10;
/// Bytes behind a copy from which on it is written again, or twice as many as all take that are needed, if that is more.
pub const BEHIND: u64 = 12 << 20;

/// A run of one event. That of a letter has the event's position in the place of its incarnation and sequence. That of a group has the
/// major part of positions and 0 there, and the number of its change in the place of its producer.
#[derive(Debug)]
struct Record {
    run: Run,
    /// The number of its latest record in the log, and how many bytes came before that.
    place: Option<(u64, u64)>,
    /// That record says something else, if there is one.
    is_new: bool,
}

impl Record {
    const fn cost(&self) -> u64 {
        EACH + self.run.bytes() as u64
    }
}

/// The copies that are needed, and where they are.
#[derive(Debug, Default)]
pub struct Copies {
    letters: BTreeMap<Position, Record>,
    groups: BTreeMap<[u8; 16], Record>,
    /// Bytes before the next record.
    bytes: u64,
    /// Changes are counted: those that came, that are to be written without delay, that are being written, and that are durable.
    pub changes: u64,
    wanted: u64,
    begun: u64,
    pub durable: u64,
}

impl Copies {
    /// The log has this record.
    pub fn has(&mut self, record: u64, run: &Run) {
        let copy = Record { run: run.newest(), place: Some((record, self.bytes)), is_new: false };
        self.bytes += copy.cost();
        if run.seq > 0 {
            self.letters.insert(Position::new(run.incarnation, run.seq), copy);
        } else if let Some(mark) = run.events().next().and_then(|event| event.body.first_chunk().copied()) {
            self.changes = self.changes.max(run.producer.0);
            (self.begun, self.durable) = (self.changes, self.changes);
            self.keep(mark, copy);
        }
    }

    /// Of too many groups the one is forgotten in which nothing happened for longest.
    fn keep(&mut self, mark: [u8; 16], copy: Record) {
        self.groups.insert(mark, copy);
        if self.groups.len() > MAX_PLACES
            && let Some((&oldest, _)) = self.groups.iter().min_by_key(|(_, copy)| copy.run.producer.0)
        {
            self.groups.remove(&oldest);
        }
    }

    /// What is left to do in the groups of the events whose positions begin with this number.
    pub fn places(&self, major: u64) -> Places {
        let read = |copy: &Record| Progress::read(copy.run.events().next()?.body.get(16..)?);
        let of_it = self.groups.iter().filter(|(_, copy)| copy.run.incarnation == major);
        of_it.filter_map(|(mark, copy)| Some((*mark, read(copy)?))).collect()
    }

    /// The event that was put aside at this position.
    pub fn letter(&self, at: Position) -> Option<Run> {
        self.letters.get(&at).map(|copy| copy.run.clone())
    }

    /// This is left to do in a group from now on.
    pub fn group(&mut self, major: u64, mark: [u8; 16], progress: &Progress) {
        self.changes = self.changes.saturating_add(1);
        let id = EventId { producer: ProducerId(self.changes), incarnation: major, shard: 0, seq: 0 };
        let mut run = RunBuilder::new(id, 0);
        run.push(id, 0, &[&mark[..], &progress.bytes()[..]].concat());
        let place = self.groups.get(&mark).and_then(|copy| copy.place);
        self.keep(mark, Record { run: run.finish(), place, is_new: true });
    }

    /// These events are put aside from now on, and no others. New ones are written without delay.
    pub fn letters<'a>(&mut self, needed: impl Iterator<Item = (Position, &'a Run)>) {
        let mut had = core::mem::take(&mut self.letters);
        // Several groups may have failed at the same one.
        for (at, run) in needed.collect::<BTreeMap<_, _>>() {
            let copy = had.remove(&at).unwrap_or_else(|| {
                self.changes = self.changes.saturating_add(1);
                self.wanted = self.changes;
                let mut run = run.clone();
                (run.incarnation, run.seq) = (at.major, at.minor);
                Record { run, place: None, is_new: true }
            });
            self.letters.insert(at, copy);
        }
    }

    /// So many changes are to be written without delay.
    pub fn want(&mut self, changes: u64) {
        self.wanted = self.wanted.max(changes);
    }

    /// The same for all that came.
    pub const fn hurry(&mut self) {
        self.wanted = self.changes;
    }

    /// Whether something is to be written some time.
    pub const fn has_news(&self) -> bool {
        self.changes > self.begun
    }

    /// Whether something is to be written now.
    pub const fn is_due(&self) -> bool {
        self.wanted > self.begun
    }

    fn all(&self) -> impl Iterator<Item = &Record> {
        self.letters.values().chain(self.groups.values())
    }

    /// Bytes of all that are needed.
    pub fn needed(&self) -> u64 {
        self.all().map(Record::cost).sum()
    }

    /// All records are durable, and the next one gets this number. If that is news: before which record none is needed.
    pub fn written(&mut self, next: u64) -> Option<u64> {
        let is_news = core::mem::replace(&mut self.durable, self.begun) < self.begun;
        is_news
            .then(|| self.all().filter_map(|copy| copy.place).map(|(record, _)| record).fold(next, u64::min))
    }

    /// What is to be appended now, from this record on.
    pub fn renew(&mut self, next: u64) -> Vec<Run> {
        let mut new = Vec::new();
        if !self.is_due() {
            return new;
        }
        let far = BEHIND.max(2 * self.needed());
        for copy in self.letters.values_mut().chain(self.groups.values_mut()) {
            if copy.is_new || copy.place.is_none_or(|(_, before)| self.bytes - before >= far) {
                copy.place = Some((next.saturating_add(new.len() as u64), self.bytes));
                copy.is_new = false;
                self.bytes += copy.cost();
                new.push(copy.run.clone());
            }
        }
        self.begun = self.changes;
        if new.is_empty() {
            // What changed is not needed any more.
            self.durable = self.begun;
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(next: u64) -> Progress {
        Progress { next, group: 3, name: "workers".into(), lost: 0, open: Vec::new() }
    }

    /// Appends what is due, and answers before which record none is needed then.
    fn write(copies: &mut Copies, log: &mut Vec<Run>) -> u64 {
        copies.hurry();
        let new = copies.renew(log.len() as u64 + 1);
        assert!(copies.durable < copies.changes);
        log.extend(new);
        copies.written(log.len() as u64 + 1).expect("something was written")
    }

    fn read(log: &[Run], oldest: u64) -> Copies {
        let mut copies = Copies::default();
        (1..).zip(log).skip(oldest as usize - 1).for_each(|(record, run)| copies.has(record, run));
        copies
    }

    /// One letter stays unread and one group rests, while other letters come and go, and another group gets on.
    #[test]
    fn a_copy_that_is_needed_stays_and_keeps_few_others_on_the_disk() {
        let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq: 1 };
        let mut run = RunBuilder::new(id, 0);
        assert!(run.push(id, 0, &[0; 1 << 10]));
        let (run, mut copies, mut log) = (run.finish(), Copies::default(), Vec::new());
        let most = BEHIND / EACH;
        copies.group(7, [1; 16], &progress(1));
        for event in 2..most {
            copies.letters([1, event].map(|minor| (Position::new(7, minor), &run)).into_iter());
            copies.group(7, [2; 16], &progress(event));
            let oldest = write(&mut copies, &mut log);
            assert!(log.len() as u64 - oldest <= most, "{oldest} at {event}");
            if event.is_multiple_of(1_000) {
                let found = read(&log, oldest);
                assert_eq!(
                    found.places(7),
                    Places::from([([1; 16], progress(1)), ([2; 16], progress(event))])
                );
                assert!(found.letter(Position::new(7, 1)).is_some());
                assert!(found.places(8).is_empty(), "those are other events");
            }
        }
        assert!(log.iter().filter(|copy| copy.seq == 1).count() <= 4);
    }

    /// Also if it is not the one that is furthest behind.
    #[test]
    fn of_too_many_groups_that_one_is_forgotten_which_rested_longest() {
        let (mut copies, mut log) = (Copies::default(), Vec::new());
        let mark = |n: u64| u128::from(n).to_be_bytes();
        for n in (1..=MAX_PLACES as u64 + 1).rev() {
            copies.group(7, mark(n), &progress(n));
            write(&mut copies, &mut log);
        }
        let left: Places = (1..=MAX_PLACES as u64).map(|n| (mark(n), progress(n))).collect();
        assert_eq!(copies.places(7), left);
        assert_eq!(read(&log, 1).places(7), left);
    }
}
