use alloc::string::{String, ToString};
use alloc::vec::Vec;

use proptest::prelude::*;

use super::*;
use crate::codec::{DecodeError, Wire};
use crate::vectors::{check, hex};

const LOG: u64 = 7;

fn skipped(progress: &Progress) -> Vec<(u64, u64, String)> {
    progress.skipped().map(|s| (s.positions.start, s.positions.end, s.why.clone())).collect()
}

/// Each outcome after each kind of turn.
#[test]
fn every_record_has_its_turn() {
    let mut progress = Progress::default();
    assert_eq!((progress.through(), progress.next(), progress.outcome(0)), (0, 1, Outcome::Applied));
    assert_eq!(progress.outcome(1), Outcome::Coming);
    progress.applied(2);
    progress.skip(3..4, "bad");
    progress.skip(4..6, "bad");
    progress.skip(6..7, "worse");
    progress.applied(7);
    // What had its turn does not change.
    progress.applied(4);
    progress.skip(1..8, "late");
    let (bad, worse) = (Outcome::Skipped("bad".into()), Outcome::Skipped("worse".into()));
    let outcomes =
        [Outcome::Applied, bad.clone(), bad.clone(), bad, worse, Outcome::Applied, Outcome::Coming];
    for (position, outcome) in (2..).zip(outcomes) {
        assert_eq!(progress.outcome(position), outcome, "{position}");
    }
    assert_eq!(skipped(&progress), [(3, 6, "bad".into()), (6, 7, "worse".into())]);
}

#[test]
fn a_million_bad_records_are_no_burden() {
    let mut progress = Progress::default();
    for position in 1..=1_000_000 {
        progress.skip(position..position + 1, "bad");
    }
    assert_eq!(skipped(&progress), [(1, 1_000_001, "bad".into())]);
    let long = "é".repeat(MAX_WHY);
    for position in 1_000_001..=1_003_000u64 {
        progress.skip(position..position + 1, &(position.to_string() + &long));
    }
    assert_eq!(progress.skipped().count(), MAX_SKIPPED);
    assert!(progress.skipped().all(|skipped| skipped.why.len() <= MAX_WHY));
    assert!(matches!(progress.outcome(1_003_000), Outcome::Skipped(_)));
    assert_eq!([0, 5].map(|position| progress.outcome(position)), [Outcome::Applied, Outcome::Forgotten]);
}

#[test]
fn that_records_were_unreadable_is_never_forgotten() {
    let unreadable = Skipped::UNREADABLE.to_string() + "it is unknown";
    let refuse_many = |progress: &mut Progress| {
        for _ in 0..MAX_SKIPPED {
            let position = progress.next() + 1;
            progress.skip(position..position + 1, "bad");
        }
        assert_eq!(progress.skipped().count(), MAX_SKIPPED);
        let unreadable = progress.skipped().filter(|it| it.is_unreadable());
        unreadable.map(|it| (it.positions.start, it.positions.end)).collect::<Vec<_>>()
    };
    let mut progress = Progress::default();
    progress.skip(2..3, &unreadable);
    assert_eq!(refuse_many(&mut progress), [(2, 3)]);
    assert_eq!(progress.outcome(2), Outcome::Skipped(unreadable.clone()));
    assert_eq!([4, 7].map(|position| progress.outcome(position)), [Outcome::Forgotten, Outcome::Applied]);
    assert!(progress.has_skipped(&(2..3)));

    // Record 3 was applied, and is in the range that stands for both.
    progress.skip(5_000..5_001, &unreadable);
    assert_eq!(refuse_many(&mut progress), [(2, 5_001)]);
    assert_eq!([3, 5_002].map(|position| progress.outcome(position)), [const { Outcome::Forgotten }; 2]);
    assert!(!progress.has_skipped(&(3..4)));
    let snapshot = Snapshot { log: LOG, progress, state: Vec::new() };
    assert_eq!(Snapshot::decode_exact(&snapshot.to_vec()), Ok(snapshot));
}

#[test]
fn nor_that_they_were_lost() {
    assert!(Skipped { positions: 1..2, why: crate::log::Gone::Expired.to_string() }.is_lost());
    let whys = ["bad".into(), Skipped::UNREADABLE.into(), crate::log::Gone::Damaged.to_string()];
    // Any six reasons in turn, so often that more would stay than may; then refusals alone.
    for order in (0..3usize.pow(6)).step_by(7) {
        let old = (0..60).map(|n| order / 3usize.pow(n % 6) % 3);
        let kinds = Vec::from_iter(old.chain([0; MAX_SKIPPED]));
        let mut progress = Progress::default();
        for (position, kind) in (2..).step_by(2).zip(&kinds) {
            progress.skip(position..position + 1, &whys[*kind]);
        }
        assert_eq!(progress.skipped().count(), MAX_SKIPPED);
        assert_eq!(progress.skipped().any(Skipped::is_unreadable), kinds.contains(&1), "{order}");
        let first_lost = progress.skipped().find(|it| it.is_lost()).map(|it| it.positions.start as usize);
        assert_eq!(first_lost, kinds.iter().position(|kind| *kind == 2).map(|n| 2 + 2 * n), "{order}");
        for position in (2..=200).step_by(2) {
            assert_ne!(progress.outcome(position), Outcome::Applied, "{order}: {position}");
            assert!(!progress.has_skipped(&(position + 1..position + 2)), "{order}: {position}");
        }
        assert_eq!(progress.outcome(199), Outcome::Applied);
    }
}

#[test]
fn snapshots_take_no_more_writing_than_records() {
    let mut pace = Pace::default();
    assert!(!pace.is_behind() && !pace.is_due());
    pace.record(0);
    assert!(pace.is_behind() && !pace.is_due());
    pace.record(64 << 20);
    assert!(pace.is_due());
    let mut pace = Pace::after(100 << 20);
    pace.record(99 << 20);
    assert!(!pace.is_due());
    pace.record(1 << 20);
    assert!(pace.is_due());
    let mut pace = Pace::after(100 << 20);
    pace.hurry();
    pace.record(1);
    assert!(pace.is_due());
}

/// All contents of the two files: where the next snapshot goes, and what the log has to keep.
#[test]
fn one_of_two_files_is_always_whole() {
    for (found, slot, hold) in [
        ([None, None], 0, 1),
        ([Some(5), None], 1, 1),
        ([None, Some(5)], 0, 1),
        ([Some(5), Some(9)], 0, 6),
        ([Some(9), Some(5)], 1, 6),
        ([Some(5), Some(5)], 0, 6),
    ] {
        let mut slots = Slots::new(found);
        assert_eq!((slots.hold(), slots.begin()), (hold, slot), "{found:?}");
        slots.written(slot, 12);
        let other = found[1 - slot].map_or(1, |through| through + 1);
        assert_eq!(slots.hold(), other, "{found:?}");
    }
}

#[test]
fn a_snapshot_says_what_it_is() {
    for snapshot in samples() {
        let bytes = snapshot.to_vec();
        assert_eq!(Snapshot::decode_exact(&bytes), Ok(snapshot));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(Snapshot::decode_exact(&flipped).is_err(), "bit {bit}");
        }
        for len in 0..bytes.len() {
            assert!(Snapshot::decode_exact(&bytes[..len]).is_err(), "{len} bytes");
        }
    }
    let [_, whole, _] = samples();
    assert!(whole.belongs(0xa7, 3) && !whole.belongs(0xa7, 2) && !whole.belongs(0xa8, 3));
}

/// What the check does not catch, because somebody made it on purpose.
#[test]
fn ranges_that_make_no_sense_are_refused() {
    let [_, _, lacking] = samples();
    for (start, end) in [(0, 1), (5, 5), (6, 5), (8, 10)] {
        let mut wrong = lacking.clone();
        wrong.progress.skipped.truncate(1);
        wrong.progress.skipped[0].positions = start..end;
        assert_eq!(Snapshot::decode_exact(&wrong.to_vec()), Err(DecodeError::Invalid("positions")));
    }
    let mut turned = lacking;
    turned.progress.skipped.swap(0, 1);
    assert_eq!(Snapshot::decode_exact(&turned.to_vec()), Err(DecodeError::Invalid("positions")));
}

#[test]
fn snapshots_stand_on_the_page() {
    let [_, whole, lacking] = samples().map(|snapshot| hex(&snapshot.to_vec()));
    check("Snapshots", &[("through 3", whole), ("lacks 4, 7, 8", lacking)]);
}

/// A log, the two files, and a fold that notes which records it applied. It refuses each fifth.
#[derive(Default)]
struct World {
    last: u64,
    /// The first record that the log still has, and that it has to keep.
    oldest: u64,
    hold: u64,
    files: [Vec<u8>; 2],
    slots: Slots,
    progress: Progress,
    state: Vec<u8>,
}

impl World {
    fn begin() -> Self {
        let mut world = Self { oldest: 1, ..Self::default() };
        world.load();
        world
    }

    /// As a program does that starts again.
    fn load(&mut self) {
        let found = self.files.each_ref().map(|file| Snapshot::decode_exact(file).ok());
        let found = found.map(|found| found.filter(|snapshot| snapshot.belongs(LOG, self.last)));
        self.slots = Slots::new(found.each_ref().map(|found| Some(found.as_ref()?.progress.through())));
        self.hold = self.slots.hold();
        let newest = found.into_iter().flatten().max_by_key(|snapshot| snapshot.progress.through());
        (self.progress, self.state) =
            newest.map(|newest| (newest.progress, newest.state)).unwrap_or_default();
        assert!(self.progress.next() >= self.oldest, "the log does not reach back");
    }

    fn apply(&mut self) {
        let position = self.progress.next();
        if position > self.last {
            return;
        }
        if position.is_multiple_of(5) {
            self.progress.skip(position..position + 1, "each fifth");
        } else {
            self.state.push(position as u8);
            self.progress.applied(position);
        }
    }

    /// Writes a snapshot, or as much of it as the power allows.
    fn save(&mut self, share: usize) {
        let snapshot = Snapshot { log: LOG, progress: self.progress.clone(), state: self.state.clone() };
        let (slot, bytes) = (self.slots.begin(), snapshot.to_vec());
        let part = bytes.len() * share / 255;
        self.files[slot] = bytes[..part].to_vec();
        if part < bytes.len() {
            return self.load();
        }
        self.slots.written(slot, self.progress.through());
        self.hold = self.slots.hold();
    }

    /// One file is lost, while both have a snapshot.
    fn damage(&mut self, which: usize) {
        if self.files.iter().all(|file| Snapshot::decode_exact(file).is_ok()) {
            self.files[which].truncate(20);
            self.load();
        }
    }

    /// What a slow fold makes of the whole log.
    fn check(&self) {
        let through = self.progress.through();
        let applied: Vec<u8> =
            (1..=through).filter(|at: &u64| !at.is_multiple_of(5)).map(|at| at as u8).collect();
        assert_eq!(self.state, applied);
        for position in 1..=self.last {
            let outcome = match position {
                _ if position > through => Outcome::Coming,
                _ if position.is_multiple_of(5) => Outcome::Skipped("each fifth".into()),
                _ => Outcome::Applied,
            };
            assert_eq!(self.progress.outcome(position), outcome);
        }
    }
}

proptest! {
    /// Whatever is torn, damaged and removed: a snapshot and the rest of the log give what the whole log gives.
    #[test]
    fn snapshots_and_the_rest_give_the_whole(
        steps in proptest::collection::vec((0u8..10, any::<u8>()), 1..250),
    ) {
        let mut world = World::begin();
        for (step, number) in steps {
            match step {
                0..3 if world.last < 250 => world.last += u64::from(number % 4),
                0..6 => (0..number % 4).for_each(|_| world.apply()),
                6 => world.save(255),
                7 => world.save(number.into()),
                8 => world.damage(usize::from(number % 2)),
                _ => world.oldest = world.oldest.max(world.hold.min(world.last + 1)),
            }
            world.check();
        }
    }
}
