//! One copy goes through a history, and after each step each single harm meets each of its files. It then still has all that it has
//! promised, or it knows that it may not.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Range;
use std::time::Duration;

use net_proto::bus::{EventId, ProducerId, Shard};
use net_proto::codec::Wire;
use net_proto::identity::EntityId;
use net_proto::log::{Cursor, Gone, Part, Run, RunBuilder, Sizes};
use net_proto::replica::plane::Link;
use net_proto::replica::{
    Answer, Frame, Holds, Member, Members, Message, Opening, Place, Policy, Replicated, Say, Stand, Told,
    Upkeep, Voters,
};
use net_proto::storage::{StoreError, StoreOp, StoreResult, Stored};
use net_proto::time::Instant;

const LOG: u64 = 77;
/// The number of the copy, until it knows that it has forgotten something.
const COPY: u64 = 5;
const ME: EntityId = EntityId([1; 32]);
const LEADER: EntityId = EntityId([2; 32]);
const RIVAL: EntityId = EntityId([3; 32]);
const NOTE: &str = "reached";

type Folder = BTreeMap<String, Vec<u8>>;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The leader sends the record at this position, in place of what is there and behind it, and says what is committed.
    Record(u64, u64),
    /// A fold sets a mark.
    Mark,
    /// The copy votes in a new term.
    Vote,
    /// The others have trimmed up to this position, and the copy begins anew behind it.
    Base(u64),
    /// Nothing happens for some seconds.
    Rest,
}

use Step::{Base, Mark, Record, Rest, Vote};

#[rustfmt::skip]
const HISTORY: [Step; 26] = [
    Record(1, 0), Record(2, 1), Mark, Vote, Mark, Record(3, 2), Record(4, 2), Rest, Record(5, 2),
    // Two records are replaced.
    Vote, Record(4, 2), Mark, Record(5, 4), Record(6, 5), Record(7, 6), Record(8, 7), Rest, Vote, Record(9, 8), Record(10, 9), Mark, Rest,
    Base(20), Record(21, 20), Record(22, 21), Rest,
];

fn carry_out(folder: &mut Folder, op: StoreOp) -> StoreResult {
    match op {
        StoreOp::Open { file, .. } => {
            return Ok(Stored::Opened { len: folder.entry(file).or_default().len() as u64 });
        }
        StoreOp::List => return Ok(Stored::Names(folder.keys().cloned().collect())),
        StoreOp::Read { file, offset, .. } => {
            let bytes = folder.get(&file).ok_or(StoreError::NotFound)?;
            return Ok(Stored::Data(bytes.get(offset as usize..).unwrap_or_default().to_vec()));
        }
        StoreOp::Write { file, offset, mut data } => {
            // Most of the zeros behind a commit: to look through them would take most of the time.
            data.truncate(2_048);
            let (bytes, at) = (folder.get_mut(&file).ok_or(StoreError::NotFound)?, offset as usize);
            bytes.resize(bytes.len().max(at + data.len()), 0);
            bytes[at..at + data.len()].copy_from_slice(&data);
        }
        StoreOp::Truncate { file, len } => {
            folder.get_mut(&file).ok_or(StoreError::NotFound)?.resize(len as usize, 0);
        }
        StoreOp::Remove { file } => _ = folder.remove(&file),
        _ => {}
    }
    Ok(Stored::Done)
}

fn members() -> Members {
    let list = [(ME, COPY), (LEADER, 2), (RIVAL, 3)];
    let list = list.map(|(node, replica)| Member::new(node, replica, true));
    Members { list: list.into(), aim: list.map(|it| (it.node, true)).into(), policy: Policy::default() }
}

/// The first one is the list of members.
fn record(Place { term, position }: Place) -> Run {
    let id = EventId { producer: ProducerId(1), shard: Shard::default(), incarnation: term, seq: position };
    let (mut run, mut body) = (RunBuilder::new(id, 0), vec![7; 100]);
    if position == 1 {
        body = members().to_vec();
        run = run.named("\0replica");
    }
    assert!(run.push(id, 0, &body));
    run.finish()
}

/// What the copy has said.
#[derive(Clone, Debug, Default)]
struct Promised {
    term: u64,
    has_voted: bool,
    /// The records that it has acknowledged, but for those that the leader has begun to replace.
    records: Vec<Place>,
    /// The place before them.
    base: Place,
}

impl Promised {
    fn last(&self) -> Place {
        self.records.last().copied().unwrap_or(self.base)
    }
}

struct Node {
    copy: Replicated,
    folder: Folder,
    now: Instant,
    frames: Vec<Frame>,
    pages: Vec<Vec<Part>>,
    /// It is killed when it has made its next file for records,
    is_doomed: bool,
    /// and that has happened.
    is_dead: bool,
}

impl Node {
    fn open(folder: Folder, sizes: Sizes, random: u64) -> Self {
        let copy = Replicated::new(ME, Opening::Join(Voters::Any(1)), sizes, random);
        let (now, frames, pages) = (Instant::ZERO, Vec::new(), Vec::new());
        let mut node = Self { copy, folder, now, frames, pages, is_doomed: false, is_dead: false };
        node.run();
        node
    }

    fn meet(&mut self) {
        for (link, node) in [(1, LEADER), (2, RIVAL)] {
            self.copy.handle_link(self.now, node, Link::Up(link));
            self.hear(node, &Message::Hello(Stand::Keeps(LOG)));
            self.hear(node, &Message::Upkeep(Upkeep::Holds(Holds::default())));
            self.hear(node, &Message::Noted(true));
        }
        self.copy.handle_saved(self.now, Vec::new(), 0);
        self.run();
    }

    fn run(&mut self) {
        while !self.is_dead
            && let Some((ticket, op)) = self.copy.poll_store()
        {
            // So the note is due after each commit. What it does not have yet cannot be told from a torn write.
            if matches!(&op, StoreOp::Sync { .. }) {
                self.now += Duration::from_millis(100);
            }
            self.is_dead = self.is_doomed && matches!(&op, StoreOp::Open { file, .. } if file != NOTE);
            self.copy.handle_stored(self.now, ticket, carry_out(&mut self.folder, op));
        }
        while let Some(told) = self.copy.poll_event() {
            match told {
                Told::Send { message, .. } => {
                    if let Ok(Message::Frame(frame)) = Message::decode_exact(&message) {
                        self.frames.push(frame);
                    }
                }
                Told::Page(page) => self.pages.push(page.parts.expect("no read fails")),
                _ => {}
            }
        }
    }

    fn hear(&mut self, from: EntityId, message: &Message) {
        self.copy.handle_link(self.now, from, Link::Came(message.to_vec().into()));
        self.run();
    }

    /// Its answers to a frame.
    fn ask(&mut self, from: EntityId, term: u64, say: Say) -> Vec<Frame> {
        self.frames.clear();
        self.hear(from, &Message::Frame(Frame { log: LOG, replica: from.0[0].into(), term, say }));
        mem::take(&mut self.frames)
    }

    fn votes_for(&mut self, candidate: EntityId, term: u64) -> bool {
        let say = Say::Vote { is_asking: false, last: Place { term, position: 100 } };
        let answers = self.ask(candidate, term, say);
        answers.iter().any(|it| it.replica == COPY && matches!(it.say, Say::Grant { .. }))
    }

    fn take(&mut self, step: Step, promised: &mut Promised) {
        match step {
            Record(position, committed) => {
                promised.records.retain(|it| it.position < position);
                let (before, term) = (promised.last(), promised.term);
                let place = Place { term, position };
                let batch = Say::Batch { before, committed, term, runs: vec![record(place)] };
                let answers = self.ask(LEADER, term, batch);
                assert!(self.is_dead || answers.iter().any(|it| it.say == Say::Ack { durable: position }));
                promised.records.extend((!self.is_dead).then_some(place));
            }
            Base(position) => {
                let at = Place { term: promised.term, position };
                self.ask(LEADER, at.term, Say::Base { at, visible: position, listed: 1, members: members() });
                let from = self.copy.status().committed + 1;
                for node in [LEADER, RIVAL] {
                    let answer = Answer::Trimmed(at);
                    self.hear(node, &Message::Upkeep(Upkeep::Pulled { from, answer }));
                }
                if !self.is_dead {
                    assert!(self.frames.iter().any(|it| it.say == Say::Ack { durable: position }));
                    (promised.base, promised.records) = (at, Vec::new());
                }
            }
            Mark => {
                let from = 100 + promised.records.len() as u64 + (promised.term << 8);
                assert!(self.copy.mark(b"hold:fold", &from.to_le_bytes()));
            }
            Vote if self.votes_for(LEADER, promised.term + 1) => {
                (promised.term, promised.has_voted) = (promised.term + 1, true);
            }
            Vote => assert!(self.is_dead),
            Rest => {
                self.now += Duration::from_secs(2);
                self.copy.handle_timeout(self.now);
            }
        }
        self.run();
    }
}

/// Whether the copy in this folder goes on as the one that it was. `Err`: what is wrong with it.
fn judge(folder: Folder, sizes: Sizes, promised: &Promised) -> Result<bool, &'static str> {
    let mut node = Node::open(folder, sizes, 1_000);
    if node.copy.status().log.is_none() {
        // It has nobody to ask, now and at its next start.
        for random in [1_001, 1_002] {
            node.copy.handle_shown(node.now, BTreeSet::new());
            node.run();
            node.copy.failure().ok_or("it founds an empty log")?;
            node = Node::open(node.folder, sizes, random);
        }
        return Ok(false);
    }
    node.meet();
    let term = node.copy.status().term;
    let has_voted_twice = promised.has_voted && node.votes_for(RIVAL, promised.term);
    let before = promised.last();
    let batch = Say::Batch { before, committed: before.position, term: 0, runs: Vec::new() };
    let answer = node.ask(LEADER, promised.term, batch).pop().ok_or("it does not answer")?;
    let is_same = answer.replica == COPY;
    if is_same && (term < promised.term || has_voted_twice) {
        return Err("it has forgotten its term or its vote");
    }
    if is_same && answer.say != (Say::Ack { durable: before.position }) {
        return Err("it has forgotten records");
    }
    let last = node.copy.last();
    for place in promised.records.iter().filter(|place| place.position <= last) {
        node.copy.read(node.now, 1, Cursor::new(place.position));
        node.run();
        match node.pages.pop().as_deref() {
            Some([Part::Records { run, .. }, ..]) if *run == record(*place) => {}
            Some([Part::Lost { why: Gone::Expired, .. }]) if sizes.all < u64::MAX => {}
            None if node.copy.status().damaged.iter().any(|it| it.contains(&place.position)) => {}
            _ => return Err("a reader gets something else than the record, and the copy does not fetch it"),
        }
    }
    Ok(is_same)
}

/// Where they are in a file.
fn commits(bytes: &[u8]) -> Vec<Range<usize>> {
    let (mut found, mut at) = (Vec::new(), 0);
    while let Some([b'n', b'l', b'g', _, a, b, c, d, ..]) = bytes.get(at..) {
        let end = at + 40 + u32::from_le_bytes([*a, *b, *c, *d]) as usize;
        found.push(at..end);
        at = end.next_multiple_of(8);
    }
    found
}

/// All that may become of a file; `None`: it is gone.
fn harms(name: &str, bytes: &[u8]) -> Vec<(String, Option<Vec<u8>>)> {
    let mut all = vec![("is gone".into(), None)];
    let mut parts = commits(bytes);
    parts.extend((name == NOTE).then_some(0..bytes.len()));
    for Range { start, end } in parts {
        for at in [start, start.midpoint(end)] {
            let mut flipped = bytes.to_vec();
            flipped[at] ^= 1;
            all.push((format!("has a wrong bit at {at}"), Some(flipped)));
            all.push((format!("is cut at {at}"), Some(bytes[..at].to_vec())));
        }
    }
    all
}

#[derive(Default)]
struct Findings {
    /// For each fault, how often it was seen, and where first.
    faults: BTreeMap<&'static str, (usize, String)>,
    /// How often the copy knew of a harm, and how often it did not have to.
    outcomes: [usize; 2],
}

impl Findings {
    fn harm(&mut self, folder: &Folder, sizes: Sizes, promised: &Promised, when: &str) {
        assert_eq!(judge(folder.clone(), sizes, promised), Ok(true), "{when}, without any harm");
        for (name, bytes) in folder {
            for (harm, left) in harms(name, bytes) {
                let mut folder = folder.clone();
                folder.remove(name);
                folder.extend(left.map(|bytes| (name.clone(), bytes)));
                match judge(folder, sizes, promised) {
                    Ok(is_same) => self.outcomes[usize::from(is_same)] += 1,
                    Err(fault) => {
                        self.faults
                            .entry(fault)
                            .or_insert_with(|| (0, format!("{when}: {name} {harm}")))
                            .0 += 1;
                    }
                }
            }
        }
    }
}

/// Harms the copy after each step, killed, and then opened and closed; and killed when it has just made a file, there and at each later rest.
/// The files that it has before it begins anew.
fn enumerate(sizes: Sizes) -> Vec<String> {
    let (mut findings, mut names) = (Findings::default(), Vec::new());
    for doomed in (0..HISTORY.len()).map(Some).chain([None]) {
        let mut node = Node::open(Folder::new(), sizes, COPY);
        let mut promised = Promised { term: 1, ..Promised::default() };
        node.meet();
        let mut was_killed = false;
        for (index, step) in HISTORY.into_iter().enumerate() {
            if matches!(step, Base(_)) {
                names = node.folder.keys().filter(|name| name.starts_with('0')).cloned().collect();
            }
            node.is_doomed = doomed == Some(index);
            node.take(step, &mut promised);
            if node.is_dead {
                findings.harm(&node.folder, sizes, &promised, &format!("killed in step {index}"));
                (node, was_killed) = (Node::open(node.folder, sizes, 6), true);
                node.meet();
                node.take(step, &mut promised);
            }
            if doomed.is_none() {
                findings.harm(&node.folder, sizes, &promised, &format!("killed after step {index}"));
                let mut closed = Node::open(node.folder.clone(), sizes, 7);
                closed.copy.seal();
                closed.run();
                if closed.folder != node.folder {
                    findings.harm(&closed.folder, sizes, &promised, &format!("closed after step {index}"));
                }
            } else if was_killed && matches!(step, Rest) {
                findings.harm(
                    &node.folder,
                    sizes,
                    &promised,
                    &format!("after step {index}, once killed in {doomed:?}"),
                );
            }
        }
    }
    assert!(findings.faults.is_empty(), "{:#?}", findings.faults);
    assert!(findings.outcomes.iter().all(|count| *count > 100), "{:?}", findings.outcomes);
    names
}

#[test]
fn no_harm_to_a_copy_with_large_files_goes_unnoticed() {
    assert_eq!(enumerate(Sizes::default()).len(), 2, "only to replace records it begins a file");
}

#[test]
fn no_harm_to_a_copy_with_small_files_goes_unnoticed() {
    assert!(enumerate(Sizes { file: 1_200, all: u64::MAX }).len() > 4);
}

#[test]
fn no_harm_to_a_copy_that_trims_goes_unnoticed() {
    let names = enumerate(Sizes { file: 1_200, all: 128 << 10 });
    assert!(!names[0].starts_with("00000001"), "it has trimmed: {names:?}");
}
