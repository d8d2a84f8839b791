// Where bugs are planted, one test calls the others.
#![cfg_attr(feature = "planted", allow(dead_code))]

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::cell::Turn;
use super::*;
use crate::bus::Position;
use crate::codec::{DecodeError, Wire};
use crate::entropy::Entropy;
use crate::identity::EntityId;
use crate::storage::Ticket;
use crate::vectors::{check, hex};

fn source(n: u8) -> Source {
    Source { by: EntityId([n; 32]), name: "plant/*".into(), part: "*".into() }
}

/// Each phase after each turn: the table of the page.
#[cfg_attr(not(feature = "planted"), test)]
fn every_phase_has_an_answer_to_every_turn() {
    use Phase::{Committing, Frozen, Idle, Restoring, Running};
    use Turn::{Begins, Commits, Ends, Fails, Freezes, Restores, Stalls, Thaws};

    let turns = [Begins, Ends, Fails, Commits, Restores, Freezes, Thaws, Stalls];
    let table = [
        (Idle, [Some(Running), None, None, None, None, Some(Frozen), None, None]),
        (Running, [None, Some(Committing), Some(Restoring), None, None, None, None, Some(Frozen)]),
        (Committing, [None, None, None, Some(Idle), None, None, None, None]),
        (Restoring, [None, None, None, None, Some(Idle), None, None, Some(Frozen)]),
        (Frozen, [None, None, None, None, None, None, Some(Idle), None]),
    ];
    for (phase, row) in table {
        assert_eq!(turns.map(|turn| phase.after(turn)), row, "{phase:?}");
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn an_image_says_what_it_is() {
    for image in samples() {
        let bytes = image.to_vec();
        assert_eq!(Image::decode_exact(&bytes), Ok(image.clone()));
        for len in 0..bytes.len() {
            assert!(Image::decode_exact(&bytes[..len]).is_err(), "{len} bytes");
        }
        let (list, blob) = image.blob();
        let blob = blob.into_bytes();
        assert_eq!((list.size(), &blob[..]), (bytes.len() as u64, &bytes[..]));
        assert_eq!(Image::decode_shared(&blob), Ok(image));
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn images_stand_on_the_page() {
    let [_, counted, whole] = samples().map(|image| hex(&image.to_vec()));
    check("Images", &[("counted", counted), ("everything", whole)]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn what_no_cell_makes_is_refused() {
    let [.., whole] = samples();
    let mut old = whole.to_vec();
    old[3] = 1;
    assert_eq!(Image::decode_exact(&old), Err(DecodeError::Version { found: 1, known: 3 }));
    let mut wrong = whole.clone();
    wrong.outbox.swap(0, 1);
    assert_eq!(Image::decode_exact(&wrong.to_vec()), Err(DecodeError::Invalid("sequence")));
    let wrong = Image { sequence: 8, ..whole };
    assert_eq!(Image::decode_exact(&wrong.to_vec()), Err(DecodeError::Invalid("sequence")));
    let timers = (0..=MAX_TIMERS).map(|n| (n.to_string(), 1)).collect();
    let wrong = Image { timers, ..Image::default() };
    assert!(matches!(Image::decode_exact(&wrong.to_vec()), Err(DecodeError::TooLarge { .. })));
}

#[cfg_attr(not(feature = "planted"), test)]
fn timers_of_a_dated_image_have_as_long_to_go_by_any_clock() {
    let timers =
        [("late", 90), ("never", u64::MAX), ("soon", 130)].map(|(name, due)| (name.to_string(), due));
    let image = Image { timers: timers.into(), ..Image::default() };
    for (wall, dues) in [(5_000, [4_990, u64::MAX, 5_030]), (4, [0, u64::MAX - 96, 34])] {
        let dated = Image::decode_exact(&image.dated(100, wall).to_vec()).expect("it is an image");
        assert_eq!((dated.time, dated.timers.into_values().collect::<Vec<_>>()), (wall, dues.to_vec()));
    }
    assert_eq!(Image::default().dated(100, 5_000), Image::default(), "without timers it has no time");
}

/// Only what changed travels, whatever comes before the state.
#[cfg_attr(not(feature = "planted"), test)]
fn images_share_the_chunks_of_a_state() {
    let mut state = alloc::vec![0; 3 << 20];
    Entropy::new(&[3; 32], "state").fill(&mut state);
    let image = |epoch, state: &[u8]| Image { epoch, state: state.to_vec().into(), ..Image::default() };
    let chunks = |image: Image| {
        let (list, bytes) = image.blob();
        let ranges = (1..=list.count()).filter_map(|item| list.place(item));
        let all: Vec<Vec<u8>> = ranges.map(|range| bytes.chunk(range).unwrap().to_vec()).collect();
        assert!(all.concat() == image.to_vec());
        all
    };
    let before = chunks(image(1, &state));
    state[1 << 20] ^= 1;
    let after = chunks(image(2, &state));
    let fresh = after.iter().filter(|chunk| !before.contains(chunk)).count();
    assert!(before.len() > 6 && fresh <= 3, "{fresh} of {}", before.len());
    assert!(chunks(image(1, &alloc::vec![0; 3 << 20])).iter().all(|chunk| chunk.len() < 1 << 20));
}

/// A daemon that notes what happens to it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Diary {
    /// Source and position of each event.
    events: Vec<(u8, u64)>,
    /// What it said: random, as code need not do the same twice.
    said: Vec<u64>,
    /// Timers that it set, from 1,
    set: u64,
    /// and those that rang.
    rang: Vec<u64>,
}

/// A daemon on a node that loses its power now and then, and whoever hears it.
struct World {
    entropy: Entropy,
    now: u64,
    epoch: u64,
    /// The newest image on the disk.
    disk: Vec<u8>,
    cell: Cell<()>,
    diary: Diary,
    /// What the cell wants to have done, and was not yet.
    asked: VecDeque<Effect<()>>,
    /// How many events each source has,
    has: [u64; 2],
    /// and how many of them this life of the cell was given.
    given: [u64; 2],
    heard: BTreeMap<u64, u64>,
    /// Code panics here and there.
    is_moody: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        Self {
            entropy: Entropy::new(&bytes, "daemon"),
            now: 1,
            epoch: 1,
            disk: Image::default().to_vec(),
            cell: Cell::new(1, Image::default()),
            diary: Diary::default(),
            asked: VecDeque::new(),
            has: [0; 2],
            given: [0; 2],
            heard: BTreeMap::new(),
            is_moody: true,
        }
    }

    /// Hears what leaves, and notes the rest.
    fn poll(&mut self) {
        while let Some(effect) = self.cell.poll_effect() {
            match effect {
                Effect::Send(Output { sequence, body, .. }) => {
                    let body = u64::from_le_bytes(body[..].try_into().expect("a number"));
                    let first = *self.heard.entry(sequence).or_insert(body);
                    assert_eq!(first, body, "output {sequence} is another one now");
                }
                Effect::Aside(_) => {}
                effect => self.asked.push_back(effect),
            }
        }
    }

    fn give(&mut self, from: usize, position: u64) {
        let at = (source(from as u8), Position::new(1, position));
        self.cell.handle_event(self.now, at, (), 8).expect("there is room");
    }

    /// The daemon's code at one event; `Err`: it panics, in the middle of its work.
    fn code(&mut self, from: &Origin, ran: &mut Ran) -> Result<(), &'static str> {
        match from {
            Origin::Source(source, position) => {
                self.diary.events.push((source.by.0[0], position.minor));
                if position.minor % 7 == 3 {
                    return Err("each seventh");
                }
                if position.minor.is_multiple_of(3) {
                    self.diary.set += 1;
                    let due = self.now + self.entropy.below(20);
                    ran.timers.push((self.diary.set.to_string(), Some(due)));
                }
            }
            Origin::Timer(name, _) => self.diary.rang.push(name.parse().expect("a number")),
            Origin::Told(_) => {}
        }
        if self.is_moody && self.entropy.below(12) == 0 {
            return Err("a mood");
        }
        let says = self.entropy.u64();
        self.diary.said.push(says);
        ran.outputs.push(("total".into(), Bytes::copy_from_slice(&says.to_le_bytes())));
        Ok(())
    }

    fn run(&mut self, ticket: Ticket, events: &[Event<()>]) {
        let (mut ran, most) = (Ran::default(), 1 + self.entropy.below(4) as usize);
        for (at, event) in events.iter().enumerate().take(most) {
            if let Err(why) = self.code(&event.from, &mut ran) {
                return self.cell.handle_failed(self.now, ticket, at, why);
            }
            ran.events += 1;
        }
        ran.state = postcard::to_vec(&self.diary).expect("it can be encoded").into();
        self.cell.handle_ran(self.now, ticket, ran);
    }

    /// Does what the cell asked for first.
    fn work(&mut self) {
        match self.asked.pop_front() {
            Some(Effect::Run(ticket, events)) => self.run(ticket, &events),
            Some(Effect::Commit(ticket, image)) => {
                self.disk = image.to_vec();
                if self.is_moody && self.entropy.below(8) == 0 {
                    // Durable, and nobody was told.
                    return self.crash();
                }
                self.cell.handle_committed(self.now, ticket);
            }
            Some(Effect::Restore(ticket, state)) => {
                self.diary = if state.is_empty() {
                    Diary::default()
                } else {
                    postcard::from_bytes(&state).expect("what it wrote")
                };
                self.cell.handle_restored(self.now, ticket);
            }
            _ => {}
        }
    }

    fn crash(&mut self) {
        let image = Image::decode_exact(&self.disk).expect("a whole image");
        self.epoch += 1;
        self.given = [0, 1].map(|n| image.cursors.get(&source(n)).map_or(0, |at| at.minor));
        self.cell = Cell::new(self.epoch, image);
        self.asked.clear();
        self.diary = Diary { set: 1_000_000, ..Diary::default() };
    }

    fn step(&mut self) {
        let from = self.entropy.below(2) as usize;
        match self.entropy.below(20) {
            0..4 => self.has[from] += 1,
            4..8 if self.given[from] < self.has[from] => {
                self.given[from] += 1;
                self.give(from, self.given[from]);
            }
            // It had this one.
            8 if self.given[from] > 0 => {
                let old = 1 + self.entropy.below(self.given[from]);
                self.give(from, old);
            }
            9..15 => self.work(),
            15 | 16 => {
                self.now += self.entropy.below(20);
                self.cell.handle_timeout(self.now);
            }
            17 => {
                let last = self.heard.len() as u64 + 1;
                let sequence = self.entropy.below(last);
                if self.heard.contains_key(&sequence) {
                    self.cell.handle_delivered(self.now, sequence);
                }
            }
            18 if self.now.is_multiple_of(3) => self.crash(),
            18 => self.cell.freeze(self.now),
            19 => self.cell.thaw(self.now),
            _ => {}
        }
        self.poll();
    }

    /// All that can happen happens, and nothing breaks any more.
    fn settle(&mut self) {
        self.is_moody = false;
        self.cell.thaw(self.now);
        for from in 0..2 {
            while self.given[from] < self.has[from] {
                self.given[from] += 1;
                self.give(from, self.given[from]);
            }
        }
        loop {
            self.poll();
            if !self.asked.is_empty() {
                self.work();
            } else if let Some(due) = self.cell.poll_timeout() {
                assert!(due > self.now, "it is due, and nothing happens");
                self.now = due;
                self.cell.handle_timeout(due);
            } else {
                return;
            }
        }
    }

    /// The same as if all had happened in a row, without crashes and panics.
    fn check(&self) {
        let image = self.cell.image();
        assert_eq!((self.cell.phase(), &self.disk), (Phase::Idle, &image.to_vec()));
        let diary: Diary = match &image.state[..] {
            [] => Diary::default(),
            state => postcard::from_bytes(state).expect("what it wrote"),
        };
        assert_eq!(diary, self.diary);
        for (from, has) in (0..).zip(self.has) {
            let is_aside = |at: &u64| {
                let origin = Origin::Source(source(from), Position::new(1, *at));
                image.aside.iter().any(|aside| aside.from == origin)
            };
            let whole: Vec<u64> = (1..=has).filter(|at| !is_aside(at)).collect();
            let noted = diary.events.iter().filter(|(by, _)| *by == from).map(|(_, at)| *at);
            assert_eq!(noted.collect::<Vec<_>>(), whole, "each event once, and in order");
            assert!(whole.iter().all(|at| at % 7 != 3));
        }
        let failed = image.aside.iter().filter_map(|aside| match &aside.from {
            Origin::Timer(name, _) => Some(name.parse::<u64>().expect("a number")),
            _ => None,
        });
        let mut rang: Vec<u64> = diary.rang.iter().copied().chain(failed).collect();
        rang.sort_unstable();
        assert_eq!(rang, (1..=diary.set).collect::<Vec<_>>(), "each timer once");
        let heard: Vec<_> = self.heard.iter().map(|(sequence, body)| (*sequence, *body)).collect();
        let said: Vec<_> = (1..).zip(diary.said).collect();
        assert_eq!(heard, said, "what was heard is what it knows to have said");
    }
}

/// Panics if a daemon does not go on as if nothing had happened.
fn storm(seed: u64) {
    let mut world = World::new(seed);
    (0..400).for_each(|_| world.step());
    world.settle();
    world.check();
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_daemon_goes_on_as_if_nothing_had_happened() {
    (0..500).for_each(storm);
}

/// `cargo test -p net-proto --features planted --lib daemon`
#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_found() {
    use crate::planted::{ALL, Bug, choose};

    let fails = |seed: &u64| std::panic::catch_unwind(|| storm(*seed)).is_err();
    assert_eq!((0..100).find(fails), None, "without a bug");
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_cells()) {
        choose(*bug);
        let found = (0..100).find(fails);
        choose(Bug::None);
        assert!(found.is_some(), "{name}");
    }
}

/// A cell whose daemon is new and idle, at the time 1.
fn idle() -> Cell<u8> {
    let mut cell = Cell::new(1, Image::default());
    let Some(Effect::Restore(ticket, state)) = cell.poll_effect() else { panic!("it begins anew") };
    assert!(state.is_empty());
    cell.handle_restored(1, ticket);
    assert_eq!((cell.phase(), cell.poll_effect()), (Phase::Idle, None));
    cell
}

fn step(cell: &mut Cell<u8>) -> (Ticket, Vec<Option<u8>>) {
    let Some(Effect::Run(ticket, events)) = cell.poll_effect() else { panic!("there is something to do") };
    (ticket, events.iter().map(|event| event.what).collect())
}

/// Runs a step to its end, and answers what leaves.
fn commit(cell: &mut Cell<u8>, ticket: Ticket, ran: Ran) -> Vec<Effect<u8>> {
    cell.handle_ran(1, ticket, ran);
    let Some(Effect::Commit(ticket, _)) = cell.poll_effect() else { panic!("it is committed first") };
    assert_eq!(cell.poll_effect(), None, "nothing leaves before that");
    cell.handle_committed(1, ticket);
    core::iter::from_fn(|| cell.poll_effect()).collect()
}

#[cfg_attr(not(feature = "planted"), test)]
fn late_answers_change_nothing() {
    let mut cell = idle();
    cell.handle_told(1, 7, 1).unwrap();
    let (first, events) = step(&mut cell);
    assert_eq!(events, [Some(7)]);
    // It takes too long; its thread ends all the same, one day.
    cell.handle_failed(1, first, 0, "took too long");
    cell.handle_ran(1, first, Ran { events: 1, ..Ran::default() });
    cell.handle_failed(1, first, 0, "at last");
    cell.handle_committed(1, first);
    assert_eq!(cell.phase(), Phase::Restoring);
    let Some(Effect::Restore(ticket, _)) = cell.poll_effect() else {
        panic!("its value is not to be trusted")
    };
    cell.handle_restored(1, ticket);
    cell.handle_restored(1, ticket);
    assert_eq!(step(&mut cell).1, [Some(7)]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_step_copies_no_event_and_comes_again_though_its_thread_keeps_it() {
    let mut cell = idle();
    cell.handle_told(1, 7, 1).unwrap();
    let Some(Effect::Run(ticket, kept)) = cell.poll_effect() else { panic!("it was told") };
    assert!(cell.waiting().map(core::ptr::from_ref).eq([kept.as_ptr()]));
    cell.handle_failed(1, ticket, 0, "took too long");
    // What waits is not given back.
    cell.shrink();
    let Some(Effect::Restore(ticket, _)) = cell.poll_effect() else { panic!("it has failed") };
    cell.handle_restored(1, ticket);
    assert_eq!(step(&mut cell).1, [kept[0].what]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn an_event_that_hangs_is_set_aside_at_once() {
    let mut cell = idle();
    cell.handle_told(1, 7, 1).unwrap();
    let (ticket, _) = step(&mut cell);
    cell.handle_hung(1, ticket, 0, "hangs");
    let Some(Effect::Restore(ticket, _)) = cell.poll_effect() else { panic!("its thread has the value") };
    cell.handle_restored(1, ticket);
    let Some(Effect::Commit(ticket, _)) = cell.poll_effect() else { panic!("it is not tried again") };
    cell.handle_committed(1, ticket);
    assert_eq!(cell.poll_effect(), Some(Effect::Aside(Aside { from: Origin::Told(1), why: "hangs".into() })));
}

#[cfg_attr(not(feature = "planted"), test)]
fn no_other_news_of_its_source_is_set_aside_with_one_that_hangs() {
    let mut cell = Cell::<u8>::new(1, Image::default());
    let source = Source { by: EntityId([1; 32]), name: "plant".into(), part: "plant".into() };
    for (what, change) in [(1, Change::Joined), (2, Change::Left)] {
        cell.handle_change(1, (source.clone(), Position::START), change, Some(what), 0).unwrap();
    }
    let (mut seen, mut hangs) = (Vec::new(), 0);
    while let Some(effect) = cell.poll_effect() {
        match effect {
            Effect::Restore(ticket, _) => cell.handle_restored(1, ticket),
            Effect::Run(ticket, events) => {
                if let Some(at) = events.iter().position(|event| event.what == Some(2)) {
                    hangs += 1;
                    cell.handle_hung(1, ticket, at, "hangs");
                } else {
                    seen.extend(events.iter().filter_map(|event| event.what));
                    cell.handle_ran(1, ticket, Ran { events: events.len(), ..Ran::default() });
                }
            }
            Effect::Commit(ticket, _) => cell.handle_committed(1, ticket),
            Effect::Send(_) | Effect::Aside(_) => {}
        }
    }
    assert_eq!((&seen[..], hangs, cell.image().aside.len()), (&[1][..], 1, 1));
}

#[cfg_attr(not(feature = "planted"), test)]
fn no_event_is_blamed_for_want_of_a_thread() {
    let mut cell = idle();
    cell.handle_told(1, 7, 1).unwrap();
    for _ in 0..=TRIES {
        let (ticket, events) = step(&mut cell);
        assert_eq!(events, [Some(7)]);
        cell.handle_stalled(ticket);
        assert_eq!((cell.phase(), cell.poll_effect()), (Phase::Frozen, None));
        cell.thaw(1);
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn an_event_that_panics_three_times_is_set_aside_and_told() {
    let mut cell = idle();
    for what in 1..=3 {
        cell.handle_told(1, what, 1).unwrap();
    }
    let (ticket, events) = step(&mut cell);
    assert_eq!(events, [Some(1)], "it began at once");
    assert!(!commit(&mut cell, ticket, Ran::default()).is_empty());
    let mut cell = idle();
    cell.freeze(1);
    for what in 1..=3 {
        cell.handle_told(1, what, 1).unwrap();
    }
    assert_eq!(cell.told().copied().collect::<Vec<_>>(), [1, 2, 3]);
    cell.thaw(1);
    let (ticket, events) = step(&mut cell);
    assert_eq!(events, [Some(1), Some(2), Some(3)]);
    cell.handle_failed(1, ticket, 1, "as planned");
    let mut tries = 1;
    let mut seen = Vec::new();
    let aside = loop {
        match cell.poll_effect() {
            Some(Effect::Restore(ticket, _)) => cell.handle_restored(1, ticket),
            Some(Effect::Run(ticket, events)) => {
                let events: Vec<_> = events.iter().filter_map(|event| event.what).collect();
                if events == [2] {
                    tries += 1;
                    cell.handle_failed(1, ticket, 0, "as planned");
                } else {
                    assert!(!events.contains(&2), "others suffer with it");
                    seen.extend(&events);
                    cell.handle_ran(1, ticket, Ran { events: events.len(), ..Ran::default() });
                }
            }
            Some(Effect::Commit(ticket, _)) => cell.handle_committed(1, ticket),
            Some(Effect::Aside(aside)) => break aside,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!((tries, &seen[..]), (3, &[1][..]));
    assert_eq!((aside.from.clone(), &aside.why[..]), (Origin::Told(2), "as planned"));
    assert!(cell.image().aside.iter().eq([&aside]));
    assert_eq!(step(&mut cell).1, [Some(3)], "the others go on");
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_frozen_daemon_keeps_its_image_and_what_it_was_told() {
    let mut cell = idle();
    cell.handle_told(1, 1, 1).unwrap();
    let (ticket, _) = step(&mut cell);
    cell.freeze(1);
    cell.handle_told(1, 2, 1).unwrap();
    assert_eq!(cell.phase(), Phase::Running, "a step ends first");
    let outputs = [("total".into(), Bytes::from_static(b"1"))].into();
    let left = commit(&mut cell, ticket, Ran { events: 1, outputs, ..Ran::default() });
    assert!(matches!(&left[..], [Effect::Send(Output { sequence: 1, .. })]), "{left:?}");
    let image = cell.image().clone();
    cell.handle_delivered(1, 1);
    cell.handle_timeout(1);
    assert_eq!((cell.phase(), cell.poll_effect(), cell.image()), (Phase::Frozen, None, &image));
    assert!(cell.told().eq([&2]));
    cell.thaw(1);
    let (ticket, events) = step(&mut cell);
    assert_eq!(events, [Some(2)]);
    commit(&mut cell, ticket, Ran::default());
    assert!(cell.image().outbox.is_empty(), "it has arrived");
}

/// As at the place that a daemon moves to: it is ready, and says nothing before it is to live there.
#[cfg_attr(not(feature = "planted"), test)]
fn a_cell_that_is_frozen_from_the_start_is_inert() {
    let [.., whole] = samples();
    let mut cell: Cell<u8> = Cell::new(3, whole.clone());
    cell.freeze(1);
    let Some(Effect::Restore(ticket, state)) = cell.poll_effect() else { panic!("it has a state") };
    assert_eq!(state, whole.state);
    cell.handle_restored(1, ticket);
    assert_eq!((cell.phase(), cell.poll_effect(), cell.poll_timeout()), (Phase::Frozen, None, None));
    cell.thaw(1);
    let left: Vec<_> = core::iter::from_fn(|| cell.poll_effect()).collect();
    let outbox: Vec<_> = whole.outbox.into_iter().map(Effect::Send).collect();
    assert_eq!((left, cell.poll_timeout()), (outbox, Some(1_800_000_000_000_000)));
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_daemon_that_nobody_hears_waits() {
    let mut cell = idle();
    let body = Bytes::from(alloc::vec![0; (1 << 20) - 100]);
    for _ in 0..4 {
        cell.handle_told(1, 0, 1).unwrap();
        let (ticket, _) = step(&mut cell);
        let outputs = [("total".into(), body.clone())].into();
        commit(&mut cell, ticket, Ran { outputs, ..Ran::default() });
    }
    // Almost 4 MiB: one more fits.
    cell.handle_told(1, 0, 1).unwrap();
    let (ticket, _) = step(&mut cell);
    commit(&mut cell, ticket, Ran { outputs: [("total".into(), body)].into(), ..Ran::default() });
    cell.handle_told(1, 0, 1).unwrap();
    assert_eq!((cell.phase(), cell.poll_effect()), (Phase::Idle, None));
    cell.handle_delivered(1, 3);
    assert_eq!(step(&mut cell).1, [Some(0)]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_step_that_makes_too_much_does_not_count() {
    let long = "x".repeat(65);
    let output = |to: &str, len| (to.to_string(), Bytes::from(alloc::vec![0; len]));
    let too_much = [
        Ran { outputs: [output(&long, 1)].into(), ..Ran::default() },
        Ran { outputs: [output("total", (1 << 20) + 1)].into(), ..Ran::default() },
        Ran { outputs: alloc::vec![output("total", 1 << 20); 4], ..Ran::default() },
        Ran { timers: [(long.clone(), Some(9))].into(), ..Ran::default() },
        Ran { timers: (0..=MAX_TIMERS).map(|n| (n.to_string(), Some(9))).collect(), ..Ran::default() },
        Ran { state: alloc::vec![0; MAX_STATE + 1].into(), ..Ran::default() },
    ];
    for ran in too_much {
        let mut cell = idle();
        cell.handle_told(1, 0, 1).unwrap();
        let (ticket, _) = step(&mut cell);
        cell.handle_ran(1, ticket, ran);
        assert_eq!((cell.phase(), cell.image().epoch), (Phase::Restoring, 0));
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_full_inbox_refuses_and_forgets_nothing() {
    let mut cell = idle();
    cell.freeze(1);
    let at = |position| (source(1), Position::new(1, position));
    cell.handle_event(1, at(1), 1, MAX_INBOX).expect("one fits, whatever its size");
    assert_eq!(cell.handle_event(1, at(2), 2, 1), Err(Refused::Full));
    assert_eq!(cell.handle_told(1, 3, 1), Err(Refused::Full));
    assert_eq!(cell.handle_event(1, at(1), 1, 1), Ok(()), "it has that one");
    cell.thaw(1);
    let (ticket, events) = step(&mut cell);
    assert_eq!(events, [Some(1)]);
    commit(&mut cell, ticket, Ran::default());
    cell.handle_event(1, at(2), 2, 1).unwrap();
    assert_eq!(step(&mut cell).1, [Some(2)], "it was not taken before, and is now");
    for n in 1..MAX_SOURCES as u64 {
        let by = Source { name: n.to_string(), ..source(2) };
        cell.handle_event(1, (by, Position::new(1, 1)), 0, 1).unwrap();
    }
    assert_eq!(cell.handle_event(1, (source(9), Position::new(1, 1)), 0, 1), Err(Refused::Sources));
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_change_that_the_code_does_not_hear_is_committed_in_its_turn() {
    let (mut cell, nowhere) = (idle(), (source(1), Position::START));
    cell.handle_change(1, nowhere.clone(), Change::Joined, None, 0).unwrap();
    let Some(Effect::Commit(ticket, _)) = cell.poll_effect() else { panic!("no code runs for it") };
    cell.handle_event(1, (source(1), Position::new(1, 1)), 7, 1).unwrap();
    cell.handle_change(1, nowhere, Change::Left, None, 0).unwrap();
    cell.handle_committed(1, ticket);
    assert!(cell.image().cursors.is_open(&source(1)));
    let (ticket, _) = step(&mut cell);
    cell.handle_stalled(ticket);
    cell.thaw(1);
    let (ticket, events) = step(&mut cell);
    assert_eq!(events, [Some(7), None]);
    commit(&mut cell, ticket, Ran { events: 2, ..Ran::default() });
    assert!(cell.is_drained() && !cell.cursors().is_open(&source(1)));
    assert_eq!(&cell.image().cursors, cell.cursors());
}

#[cfg_attr(not(feature = "planted"), test)]
fn room_that_is_left_for_another_event_is_enough_for_it() {
    let (mut cell, next) = (idle(), MAX_INBOX / 4);
    cell.freeze(1);
    while cell.has_room_before(0, next) {
        cell.handle_told(1, 0, 0).unwrap();
    }
    assert_eq!(cell.handle_event(1, (source(1), Position::new(1, 1)), 1, next), Ok(()));
    assert!(!cell.has_room(0), "no more was left than that");
}

/// A timer that is always due leaves others their turn, and they it.
#[cfg_attr(not(feature = "planted"), test)]
fn timers_and_events_take_turns() {
    let mut cell = idle();
    let timers = ["a", "b"].map(|name| (name.to_string(), Some(0)));
    cell.handle_told(1, 0, 1).unwrap();
    let (ticket, _) = step(&mut cell);
    for what in 1..=9 {
        cell.handle_told(1, what, 1).unwrap();
    }
    let mut left = commit(&mut cell, ticket, Ran { timers: timers.into(), ..Ran::default() });
    let mut order = Vec::new();
    for now in 2..8 {
        let [Effect::Run(ticket, events)] = &left[..] else { panic!("{left:?}") };
        let (ticket, first) = (*ticket, events[0].clone());
        // Slow code gets no further than the first.
        let again = match &first.from {
            Origin::Timer(name, _) => {
                order.push(name.clone());
                Some((name.clone(), Some(0)))
            }
            _ => {
                order.push(first.what.expect("it was told").to_string());
                None
            }
        };
        cell.handle_ran(now, ticket, Ran { timers: again.into_iter().collect(), ..Ran::default() });
        let Some(Effect::Commit(ticket, _)) = cell.poll_effect() else { panic!("it is committed") };
        cell.handle_committed(now, ticket);
        left = core::iter::from_fn(|| cell.poll_effect()).collect();
    }
    assert_eq!(order, ["a", "1", "b", "2", "a", "3"]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_timer_that_was_stopped_does_not_ring() {
    let mut cell = idle();
    cell.handle_told(1, 0, 1).unwrap();
    let (ticket, _) = step(&mut cell);
    let set = |name: &str, due| (name.to_string(), due);
    let timers = [set("a", Some(5)), set("b", Some(6)), set("c", Some(7))].into();
    assert_eq!(commit(&mut cell, ticket, Ran { timers, ..Ran::default() }), []);
    assert_eq!(cell.poll_timeout(), Some(5));
    cell.handle_timeout(9);
    let Some(Effect::Run(ticket, events)) = cell.poll_effect() else { panic!("it is due") };
    assert_eq!(events.len(), 1, "what it does may stop the others");
    assert_eq!(events[0].from, Origin::Timer("a".into(), 5));
    let left = commit(&mut cell, ticket, Ran { timers: [set("b", None)].into(), ..Ran::default() });
    // The clock went back to 1 meanwhile.
    assert_eq!((left, cell.poll_timeout()), (Vec::new(), Some(7)));
}
