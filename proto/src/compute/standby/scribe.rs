//! What the leader writes into the log.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use bytes::Bytes;

use super::ledger::Ledger;
use super::record::{Answer, MAX_INPUT, Record, origin};
use crate::bus::Position;
use crate::codec::Wire;
use crate::daemon::{CHUNK, Image, MAX_SOURCES, Source};
use crate::exchange::cut;
use crate::fold::shorten;
use crate::identity::EntityId;

/// An image in chunks, each with its hash.
#[derive(Clone, Debug)]
pub struct Chunks {
    head: Vec<([u8; 32], Bytes)>,
    state: Vec<([u8; 32], Bytes)>,
}

impl Chunks {
    /// Cuts an image by its content, so that two share what did not change. Hashes all of it.
    pub fn of(image: &Image) -> Self {
        let head = Image { state: Bytes::new(), ..image.clone() }.to_vec();
        Self { head: pieces(head.into()), state: pieces(image.state.clone()) }
    }
}

fn pieces(mut rest: Bytes) -> Vec<([u8; 32], Bytes)> {
    let mut all = Vec::new();
    while !rest.is_empty() {
        let len = cut(&rest[..rest.len().min(CHUNK)]);
        let chunk = rest.split_to(len);
        all.push((*blake3::hash(&chunk).as_bytes(), chunk));
    }
    all
}

/// Makes the records of one leader, from its take-over until one of them does not count.
#[derive(Clone, Debug)]
pub struct Scribe {
    epoch: u64,
    /// The chunks of the last image.
    known: BTreeSet<[u8; 32]>,
}

impl Scribe {
    /// For the leader of this term.
    pub fn new(term: u64) -> Self {
        Self { epoch: if planted!(TermReused) { 1 } else { term }, known: BTreeSet::new() }
    }

    /// The record by which that node takes over.
    pub const fn lead(&self, node: EntityId) -> Record {
        Record::Lead { epoch: self.epoch, node }
    }

    /// The image with which it goes on, by a ledger that has that record. `first` is that of a daemon which has not made a step yet.
    pub fn resume(&mut self, ledger: &Ledger, first: &Image) -> Image {
        self.known = ledger.hashes();
        let mut image = ledger.image().filter(|_| !planted!(TakesOverAnew)).unwrap_or_else(|| {
            // It may come from another standby daemon, whose inputs were in another log.
            let mut image = first.clone();
            image.cursors.remove(&origin(0).0);
            image
        });
        ledger.note_put_off(&mut image);
        if planted!(LifeReused) {
            image.sequence = 0;
        }
        image
    }

    /// Its last record, if events of these channels wait, from these positions on. `None`: none do.
    pub fn put_off(&self, waiting: Vec<(Source, Position)>) -> Option<Record> {
        let channels = waiting.into_iter().filter(|(source, _)| !source.name.is_empty());
        let sources: Vec<_> = channels.take(MAX_SOURCES).map(|(source, at)| (source, at.major)).collect();
        (!sources.is_empty()).then_some(Record::PutOff { epoch: self.epoch, sources })
    }

    /// The records of a step, with its answers by the positions of their calls. It counts if the last one does.
    pub fn commit(&mut self, image: Chunks, answers: impl IntoIterator<Item = (u64, Answer)>) -> Vec<Record> {
        let (epoch, mut records) = (self.epoch, Vec::new());
        let hashes =
            |all: &[([u8; 32], Bytes)]| -> Vec<[u8; 32]> { all.iter().map(|(hash, _)| *hash).collect() };
        let (head, state) = (hashes(&image.head), hashes(&image.state));
        for (hash, bytes) in image.head.into_iter().chain(image.state) {
            if self.known.insert(hash) {
                records.push(Record::Chunk { epoch, hash, bytes });
            }
        }
        for (input, answer) in answers {
            let answer = match answer {
                Ok(bytes) if bytes.len() > MAX_INPUT => Err("its answer is too long for its log".into()),
                Ok(bytes) => Ok(bytes),
                Err(why) => Err(shorten(&why).into()),
            };
            records.push(Record::Answer { epoch, input, answer });
        }
        self.known = head.iter().chain(&state).copied().collect();
        records.push(Record::Commit { epoch, head, state });
        records
    }
}
