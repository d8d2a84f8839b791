use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use proptest::prelude::*;

use super::format::{Name, seal};
use super::*;
use crate::codec::Wire;
use crate::storage::{StoreError, StoreOp, StoreResult, Stored, Ticket};
use crate::vectors::{check, hex};

/// What a disk writes whole or not at all.
const BLOCK: usize = 16;
const SMALL: Sizes = Sizes { file: 400, all: u64::MAX };

#[derive(Clone, Default)]
struct Held {
    now: Vec<u8>,
    synced: Vec<u8>,
    /// Offset and length of what was written since.
    written: Vec<(usize, usize)>,
    /// And of what a sync failed to write: the next one succeeds without it.
    forgotten: Vec<(usize, usize)>,
}

/// A disk that forgets any part of what was not synced.
#[derive(Clone, Default)]
struct Disk {
    files: BTreeMap<String, Held>,
    poisoned: Vec<String>,
    /// Syncs that fail, from the next one on.
    failing: u32,
    /// Why no file grows.
    full: Option<StoreError>,
    /// Commits are small, and most of the zeros behind them are left out: tests spend their time on those.
    is_sparse: bool,
}

impl Disk {
    fn run(&mut self, op: StoreOp) -> StoreResult {
        let spoilt = |name: &String| self.poisoned.contains(name);
        match op {
            StoreOp::Open { file, .. } => {
                if let Some(why) = self.full.filter(|_| !self.files.contains_key(&file)) {
                    return Err(why);
                }
                Ok(Stored::Opened { len: self.files.entry(file).or_default().now.len() as u64 })
            }
            StoreOp::Write { file, .. } | StoreOp::Sync { file } if spoilt(&file) => {
                Err(StoreError::Poisoned)
            }
            StoreOp::Write { file, offset, mut data } => {
                if self.is_sparse {
                    data.truncate(1024);
                }
                let held = self.files.get_mut(&file).ok_or(StoreError::NotFound)?;
                let (begin, end) = (offset as usize, offset as usize + data.len());
                if let Some(why) = self.full.filter(|_| end > held.now.len()) {
                    return Err(why);
                }
                held.now.resize(held.now.len().max(end), 0);
                held.now[begin..end].copy_from_slice(&data);
                held.written.push((begin, data.len()));
                Ok(Stored::Done)
            }
            StoreOp::Sync { file } => {
                let held = self.files.get_mut(&file).ok_or(StoreError::NotFound)?;
                let written = mem::take(&mut held.written);
                if self.failing > 0 {
                    self.failing -= 1;
                    self.poisoned.push(file);
                    held.forgotten.extend(written);
                    return Err(StoreError::Io);
                }
                for (begin, end) in written.into_iter().map(|(begin, len)| (begin, begin + len)) {
                    held.synced.resize(held.synced.len().max(end), 0);
                    held.synced[begin..end].copy_from_slice(&held.now[begin..end]);
                }
                Ok(Stored::Done)
            }
            StoreOp::Read { file, offset, len } => {
                let bytes = &self.files.get(&file).ok_or(StoreError::NotFound)?.now;
                let begin = (offset as usize).min(bytes.len());
                Ok(Stored::Data(bytes[begin..bytes.len().min(begin + len as usize)].to_vec()))
            }
            StoreOp::Remove { file } => {
                self.files.remove(&file).map(|_| Stored::Done).ok_or(StoreError::NotFound)
            }
            StoreOp::List => Ok(Stored::Names(self.files.keys().cloned().collect())),
            _ => Err(StoreError::Io),
        }
    }

    /// The power fails; `picks` says which blocks were written all the same. 0: none.
    fn crash(&mut self, picks: u64) {
        self.poisoned.clear();
        (self.failing, self.full) = (0, None);
        for Held { now, synced, written, forgotten } in self.files.values_mut() {
            for (begin, len) in mem::take(written).into_iter().chain(mem::take(forgotten)) {
                for at in begin..begin + len {
                    if picks >> (at / BLOCK % 64) & 1 == 1 {
                        synced.resize(synced.len().max(at + 1), 0);
                        synced[at] = now[at];
                    }
                }
            }
            now.clone_from(synced);
        }
    }

    /// Takes the zeros behind the last commit away: they mean nothing.
    fn cut_zeros(&mut self) {
        for held in self.files.values_mut() {
            let last = held.now.iter().rposition(|byte| *byte != 0).unwrap_or(0);
            // A commit may end with a few.
            held.now.truncate((last + 9).next_multiple_of(8));
            held.synced.clone_from(&held.now);
        }
    }
}

/// A log that is open.
struct Life {
    files: Files,
    tail: Tail,
    /// Operations that were asked for and did not happen.
    asked: Vec<(Ticket, StoreOp)>,
    pages: Vec<Page>,
}

impl Life {
    /// Opens it; `None`: the power failed, after `left` operations.
    fn open(disk: &mut Disk, sizes: Sizes, left: &mut u32) -> Option<Self> {
        let (files, tail) = (Files::new(sizes, 7), Tail::new(7, 1, 1, 300));
        let mut life = Self { files, tail, asked: Vec::new(), pages: Vec::new() };
        life.run(disk, left).then_some(life)
    }

    fn whole(disk: &mut Disk, sizes: Sizes) -> Self {
        let life = Self::open(disk, sizes, &mut { u32::MAX }).expect("there is power");
        assert_eq!(life.files.error(), None);
        life
    }

    /// One operation; false: there is none.
    fn step(&mut self, disk: &mut Disk) -> bool {
        if self.files.is_free()
            && let Some(batch) = self.tail.take()
        {
            self.files.commit([batch.finish()].into()).expect("it is free");
        }
        while let Some(op) = self.files.poll_store() {
            self.asked.push(op);
        }
        let is_idle = self.asked.is_empty();
        if !is_idle {
            // Files do not wait for each other, and it is worst if one is gone before others are written.
            let removal = self.asked.iter().position(|(_, op)| matches!(op, StoreOp::Remove { .. }));
            let (ticket, op) = self.asked.remove(removal.unwrap_or(0));
            self.files.handle_stored(ticket, disk.run(op));
        }
        while let Some(event) = self.files.poll_event() {
            match event {
                Event::Opened { log, next } => self.tail = Tail::new(log, next, next, 300),
                Event::Committed(run) => self.tail.committed(run),
                Event::Page(page) => self.pages.push(page),
            }
        }
        !is_idle
    }

    /// Until nothing is left to do; false: the power failed.
    fn run(&mut self, disk: &mut Disk, left: &mut u32) -> bool {
        loop {
            if *left == 0 {
                return false;
            }
            *left -= 1;
            if !self.step(disk) {
                return true;
            }
        }
    }

    fn settle(&mut self, disk: &mut Disk) {
        while self.step(disk) {}
    }

    /// What a reader gets from the disk: a record, or `None` for one that is lost.
    fn read(&mut self, disk: &mut Disk, from: u64) -> Vec<Option<Vec<u8>>> {
        let (mut cursor, mut all) = (Cursor::new(from), Vec::new());
        loop {
            self.files.read(3, cursor);
            while self.pages.is_empty() {
                assert!(self.step(disk) || !self.pages.is_empty(), "each question has an answer");
            }
            let page = self.pages.remove(0);
            let parts = page.parts.expect("the disk can be read");
            if parts.is_empty() {
                assert_eq!(page.next.at, from.max(1) + all.len() as u64);
                return all;
            }
            for part in parts {
                let at = from.max(1) + all.len() as u64;
                match part {
                    Part::Records { first, run } => {
                        assert_eq!(first, at);
                        assert!(run.events().map(|event| event.seq).eq(first..first + u64::from(run.len())));
                        all.extend(run.events().map(|event| Some(event.body.to_vec())));
                    }
                    Part::Lost { positions, .. } => {
                        assert!(positions.start == at && !positions.is_empty());
                        all.extend(positions.map(|_| None));
                    }
                }
            }
            cursor = page.next;
        }
    }
}

/// The record at a position, as a writer of this life would have it.
fn record(at: u64, life: u64) -> Vec<u8> {
    let mut record = alloc::format!("{at} of {life} ").into_bytes();
    record.resize(record.len() + (at * 7 % 40) as usize, b'.');
    record
}

/// Appends so many records, in groups of 1 to 3.
fn append(life: &mut Life, count: u64, of: u64) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    while (all.len() as u64) < count {
        let next = life.tail.last() + 1;
        let group: Vec<_> = (next..next + 1 + next % 3).map(|at| record(at, of)).collect();
        let last = life.tail.append(&group, None, next * 10).expect("there is room");
        assert_eq!(last, next + next % 3);
        all.extend(group);
    }
    all
}

#[test]
fn commits_are_as_the_page_says() {
    let name = Name { number: 1, first: 1, log: 0xa7 };
    let (mut values, mut offset) = ([("file", name.to_string())].to_vec(), 0);
    for ((what, next), content) in [("records", 1), ("a mark", 3), ("at rest", 3)].into_iter().zip(samples())
    {
        let commit = seal(&name, offset, next, &content);
        offset += commit.len() as u64;
        values.push((what, hex(&commit)));
        assert_eq!(Content::decode_exact(&content.to_vec()), Ok(content));
    }
    check("Logs", &values);
    assert_eq!(Name::parse(&name.to_string()), Some(name));
    for other in ["lock", "1-1-a7", "00000001-0000000000000001-00000000000000A7", "+0000001-0-0", ""] {
        assert_eq!(Name::parse(other), None, "{other}");
    }
}

/// The power fails at each operation, of two lives in turn, and any part of what was not synced is there.
#[test]
fn what_is_left_of_a_crash_begins_with_all_that_was_promised() {
    for picks in [0, u64::MAX, 0x5555_5555_5555_5555, 0xffff_0000_ffff_0000, 0x0123_4567_89ab_cdef, 1, 6] {
        for stop in 1.. {
            let mut disk = Disk::default();
            let (mut known, mut is_over): (Vec<Vec<u8>>, bool) = (Vec::new(), true);
            for number in 0..3 {
                let mut left = if number == 2 { u32::MAX } else { stop };
                let (mut appended, mut promised) = (known.clone(), known.len());
                if let Some(mut life) = Life::open(&mut disk, SMALL, &mut left) {
                    assert_eq!(life.files.error(), None);
                    assert_eq!(life.tail.durable(), known.len() as u64, "crash after {stop}, {picks:x}");
                    for _ in 0..4 {
                        appended.extend(append(&mut life, 4, number));
                        if !life.run(&mut disk, &mut left) {
                            break;
                        }
                    }
                    is_over &= left > 0;
                    promised = life.tail.durable() as usize;
                } else {
                    is_over = false;
                }
                disk.crash(picks.rotate_left(number as u32 * 5));
                let mut life = Life::whole(&mut disk, SMALL);
                let seen = life.read(&mut disk, 1);
                assert!(seen.len() >= promised, "crash after {stop}, {picks:x}: {promised} were promised");
                known = seen.into_iter().map(|record| record.expect("nothing is lost")).collect();
                assert_eq!(known, appended[..known.len()], "crash after {stop}, {picks:x}");
                // What was told is durable.
                disk.crash(0);
            }
            if is_over {
                assert!(stop > 20, "too few operations");
                break;
            }
        }
    }
}

/// Works for at most so many operations, on a disk that has trouble in one round. Each commit has a mark with its last position, and
/// old files go. What was appended is added to `all`; answers how much is promised, and whether it came to its end.
fn work(disk: &mut Disk, seed: u64, mut left: u32, all: &mut Vec<Vec<u8>>) -> (u64, bool) {
    let sizes = Sizes { file: 400, all: if seed.is_multiple_of(5) { 1 } else { u64::MAX } };
    let Some(mut life) = Life::open(disk, sizes, &mut left) else { return (0, false) };
    all.truncate(life.tail.last() as usize);
    let mut run = |life: &mut Life, disk: &mut Disk| {
        while left > 0 && life.step(disk) {
            left -= 1;
        }
        left > 0
    };
    for round in 0..8 {
        match (round == seed % 8, seed / 8 % 4) {
            (true, 3) => disk.full = Some(StoreError::Full),
            (true, failing) => disk.failing = failing as u32,
            _ => {}
        }
        all.extend(append(&mut life, 3, seed));
        assert!(life.files.mark(b"last", &life.tail.last().to_le_bytes()));
        let mut has_power = run(&mut life, disk);
        disk.full = None;
        life.files.retry();
        if round % 3 == 2 {
            life.files.seal();
        }
        has_power &= run(&mut life, disk);
        if !has_power || life.files.error().is_some() {
            return (life.tail.durable(), has_power);
        }
    }
    (life.tail.durable(), true)
}

/// A program ends at each of its operations, killed or with the power, and the next one soon after its start.
#[test]
fn ten_thousand_crashes_lose_nothing_and_leave_marks_with_their_records() {
    let mut points = 0;
    for seed in 0u64.. {
        let picks = [0, u64::MAX, seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)][(seed % 3) as usize];
        for stop in 1.. {
            let (mut disk, mut all) = (Disk { is_sparse: true, ..Disk::default() }, Vec::new());
            let (promised, is_over) = work(&mut disk, seed, stop, &mut all);
            if seed / 32 % 2 == 0 {
                disk.crash(picks);
            } else {
                // The system has in its memory what was written.
                (disk.poisoned, disk.failing) = (Vec::new(), 0);
            }
            let (later, _) = work(&mut disk, seed + 1, (stop + seed as u32) % 16, &mut all);
            disk.crash(picks);

            let mut life = Life::whole(&mut disk, SMALL);
            let (oldest, last) = (life.files.oldest(), life.tail.durable());
            assert!(last >= promised.max(later), "seed {seed}, after {stop}: the end is missing");
            let wanted = all[oldest as usize - 1..last as usize].iter().cloned().map(Some);
            assert!(life.read(&mut disk, oldest).into_iter().eq(wanted), "seed {seed}, after {stop}");
            let marked = life.files.marked(b"last").and_then(|value| value.try_into().ok());
            assert_eq!(marked.map_or(0, u64::from_le_bytes), last, "seed {seed}, after {stop}: the mark");
            if is_over {
                break;
            }
            points += 1;
        }
        if points >= 10_000 {
            break;
        }
    }
}

#[test]
fn marks_that_only_an_older_file_has_outlive_it() {
    let mut disk = Disk::default();
    let mut life = Life::whole(&mut disk, SMALL);
    assert!(life.files.mark(b"kept", b"x"));
    while disk.files.len() < 3 {
        append(&mut life, 1, 0);
        life.settle(&mut disk);
    }
    life.files.seal();
    life.settle(&mut disk);
    // The lock is the last, and the newest file before it.
    disk.files.values_mut().nth(1).expect("a file").now[45] ^= 1;
    for _ in 0..2 {
        let mut life = Life::whole(&mut disk, Sizes { file: 1 << 20, all: 1 });
        assert_eq!(life.files.marked(b"kept"), Some(&b"x"[..]));
        append(&mut life, 1, 1);
        life.settle(&mut disk);
        assert!(life.files.oldest() > 1);
    }
}

#[test]
fn a_failed_sync_costs_nothing_and_a_second_one_ends_the_log() {
    let mut disk = Disk::default();
    let mut life = Life::whole(&mut disk, Sizes::default());
    let mut all = append(&mut life, 5, 0);
    life.settle(&mut disk);
    disk.failing = 1;
    all.extend(append(&mut life, 5, 0));
    life.settle(&mut disk);
    assert_eq!((life.tail.durable(), disk.files.len()), (all.len() as u64, 3), "lock, and two with records");
    let wanted: Vec<_> = all.iter().cloned().map(Some).collect();
    assert_eq!(life.read(&mut disk, 1), wanted, "also from the file whose sync failed");

    disk.failing = 2;
    append(&mut life, 5, 0);
    life.settle(&mut disk);
    assert_eq!(life.files.error(), Some(&FilesError::Store(StoreError::Io)));
    assert_eq!(life.tail.durable(), all.len() as u64);
    assert_eq!(life.read(&mut disk, 1), wanted, "what was durable can be read");
    disk.crash(0);
    let mut life = Life::whole(&mut disk, Sizes::default());
    assert_eq!(life.read(&mut disk, 1), wanted);
}

#[test]
fn what_a_failed_sync_left_in_memory_is_written_before_it_is_told() {
    let mut disk = Disk::default();
    let mut life = Life::whole(&mut disk, Sizes::default());
    let mut all = append(&mut life, 5, 0);
    life.settle(&mut disk);
    disk.failing = 2;
    all.extend(append(&mut life, 5, 0));
    life.settle(&mut disk);
    assert!(life.files.error().is_some() && life.tail.durable() < all.len() as u64);

    // Opened again, by this program or another one: files are poisoned for a storage, not for the system.
    disk.poisoned.clear();
    let mut life = Life::whole(&mut disk, Sizes::default());
    assert_eq!(life.tail.durable(), all.len() as u64, "the system has it in memory");
    all.extend(append(&mut life, 5, 1));
    life.settle(&mut disk);
    disk.crash(0);
    let mut life = Life::whole(&mut disk, Sizes::default());
    assert_eq!(life.read(&mut disk, 1), all.into_iter().map(Some).collect::<Vec<_>>());
}

/// A replica's vote is such a mark, and it compares how far its files reach with what it has noted.
#[test]
fn what_a_failed_sync_left_before_an_empty_file_is_written_too() {
    for records in [0, 5] {
        let mut disk = Disk::default();
        let mut life = Life::whole(&mut disk, Sizes::default());
        append(&mut life, 5, 0);
        life.settle(&mut disk);
        disk.failing = 1;
        append(&mut life, records, 0);
        assert!(life.files.mark(b"vote", b"x"));
        // The program is killed when it has made the next file.
        while disk.files.len() < 3 {
            assert!(life.step(&mut disk));
        }
        disk.poisoned.clear();
        let found = |disk: &mut Disk| {
            let Life { files, .. } = Life::whole(disk, Sizes::default());
            (files.marked(b"vote").is_some(), files.reached())
        };
        let told = found(&mut disk);
        assert_eq!(told.0, records == 0, "the empty file hides a commit with records");
        disk.crash(0);
        assert_eq!(found(&mut disk), told);
    }
}

#[test]
fn a_disk_that_takes_nothing_for_a_while_delays_and_no_more() {
    for why in [StoreError::Full, StoreError::Denied, StoreError::NoHandle] {
        let mut disk = Disk::default();
        let mut life = Life::whole(&mut disk, SMALL);
        disk.full = Some(why);
        let all = append(&mut life, 9, 0);
        for _ in 0..3 {
            life.settle(&mut disk);
            assert!(life.files.is_full() && life.tail.durable() == 0);
            life.files.retry();
        }
        disk.full = None;
        life.settle(&mut disk);
        life.files.retry();
        life.settle(&mut disk);
        assert!(!life.files.is_full());
        assert_eq!(life.read(&mut disk, 1), all.into_iter().map(Some).collect::<Vec<_>>());
    }
}

/// A log at rest, in several files.
fn at_rest(sizes: Sizes) -> (Disk, Vec<Option<Vec<u8>>>) {
    let mut disk = Disk::default();
    let mut life = Life::whole(&mut disk, sizes);
    let mut all = Vec::new();
    for _ in 0..6 {
        all.extend(append(&mut life, 3, 0).into_iter().map(Some));
        life.settle(&mut disk);
    }
    assert!(life.files.is_open_ended());
    life.files.seal();
    life.settle(&mut disk);
    assert!(!life.files.is_open_ended());
    disk.cut_zeros();
    (disk, all)
}

/// Records with their positions behind each other, and `None` for each that is lost.
fn in_order(parts: Vec<Part>) -> Vec<Option<Vec<u8>>> {
    let mut all = Vec::new();
    for part in parts {
        match part {
            Part::Records { run, .. } => all.extend(run.events().map(|event| Some(event.body.to_vec()))),
            Part::Lost { positions, .. } => all.extend(positions.map(|_| None)),
        }
    }
    all
}

/// What somebody finds who has no lock, up to what is the end now.
fn inspect(disk: &mut Disk, inspector: &mut Inspector) -> Vec<Part> {
    let mut all = Vec::new();
    for _ in 0..10_000 {
        let finding = inspector.handle(disk.run(inspector.ask())).expect("a log");
        all.extend(finding.parts);
        if finding.is_end {
            return all;
        }
    }
    panic!("it finds no end: {inspector:?}");
}

/// Turns each bit of a log over in turn; how many of them made records unreadable.
fn turn_bits(disk: &Disk, all: &[Option<Vec<u8>>]) -> usize {
    let mut told = 0;
    for (name, held) in &disk.files {
        for bit in 0..held.now.len() * 8 {
            let mut disk = disk.clone();
            if let Some(held) = disk.files.get_mut(name) {
                held.now[bit / 8] ^= 1 << (bit % 8);
                held.synced.clone_from(&held.now);
            }
            let inspected = in_order(inspect(&mut disk, &mut Inspector::new(None, false)));
            let mut life = Life::whole(&mut disk, SMALL);
            let seen = life.read(&mut disk, 1);
            assert_eq!(inspected, seen, "bit {bit} of {name}");
            assert_eq!(seen.len(), all.len(), "bit {bit} of {name}");
            let is_true = seen.iter().zip(all).all(|(seen, record)| seen.is_none() || seen == record);
            let lost = seen.iter().filter(|seen| seen.is_none()).count();
            assert!(is_true && lost <= 5, "bit {bit} of {name}: {lost} lost, and one commit may be");
            told += usize::from(lost > 0);
            if bit % 8 > 0 {
                continue;
            }
            // And it goes on behind that.
            let more: Vec<_> = append(&mut life, 1, 1).into_iter().map(Some).collect();
            life.settle(&mut disk);
            assert_eq!(life.read(&mut disk, all.len() as u64 + 1), more);
        }
    }
    told
}

#[test]
fn each_bit_that_turns_over_is_told_or_harmless() {
    for (sizes, has_several) in [(SMALL, true), (Sizes::default(), false)] {
        let (disk, all) = at_rest(sizes);
        // One of the files is the lock.
        assert_eq!(disk.files.len() > 2, has_several);
        let told = turn_bits(&disk, &all);
        assert!(told > 5_000, "{told}");
    }
}

/// Somebody reads along while syncs fail, and then the power does. What was seen is still there.
#[test]
fn who_reads_along_sees_only_what_is_durable() {
    let mut most = 0;
    for (stop, failing) in (1..80).flat_map(|stop| [(stop, 0), (stop, 1)]) {
        let mut disk = Disk::default();
        let mut life = Life::whole(&mut disk, SMALL);
        let (mut along, mut seen) = (Inspector::new(None, true), Vec::new());
        for n in 0..stop {
            if n == 20 {
                disk.failing = failing;
            }
            if !life.tail.is_waiting() {
                append(&mut life, 2, 0);
            }
            life.step(&mut disk);
            seen.extend(in_order(inspect(&mut disk, &mut along)));
        }
        most = most.max(seen.len());
        disk.crash(0);
        let mut life = Life::whole(&mut disk, SMALL);
        let known = life.read(&mut disk, 1);
        assert!(known.starts_with(&seen), "crash after {stop}: {} seen, {} there", seen.len(), known.len());
        // It goes on with what the next life writes, and sees the last record when the log rests.
        append(&mut life, 3, 1);
        life.settle(&mut disk);
        life.files.seal();
        life.settle(&mut disk);
        seen.extend(in_order(inspect(&mut disk, &mut along)));
        assert_eq!(seen, life.read(&mut disk, 1), "crash after {stop}");
    }
    assert!(most > 20, "{most}");
}

#[test]
fn what_was_written_during_a_look_is_not_called_damaged() {
    let (mut disk, all) = at_rest(Sizes::default());
    let mut inspector = Inspector::new(None, false);
    assert_eq!(inspector.handle(disk.run(inspector.ask())), Ok(Finding::default()), "names");
    let Ok(Stored::Data(mut early)) = disk.run(inspector.ask()) else { panic!("bytes") };
    // It was read before this part was written, and the rest after that.
    early[100..200].fill(0);
    let finding = inspector.handle(Ok(Stored::Data(early))).expect("a log");
    let mut seen = in_order(finding.parts);
    seen.extend(in_order(inspect(&mut disk, &mut inspector)));
    assert_eq!(seen, all);
}

#[test]
fn damage_is_told_where_no_record_was() {
    let mut disk = Disk::default();
    let mut life = Life::whole(&mut disk, Sizes::default());
    append(&mut life, 2, 0);
    life.settle(&mut disk);
    assert!(life.files.mark(b"key", b"value"));
    life.settle(&mut disk);
    append(&mut life, 2, 0);
    life.settle(&mut disk);
    let held = disk.files.values_mut().find(|held| !held.now.is_empty()).expect("a file");
    let mark = held.now.windows(5).position(|bytes| bytes == b"value").expect("the mark");
    held.now[mark] ^= 1;
    let found = inspect(&mut disk, &mut Inspector::new(None, false));
    let lost =
        found.iter().filter(|part| matches!(part, Part::Lost { positions, .. } if positions.is_empty()));
    assert_eq!(lost.count(), 1);
    assert!(in_order(found).iter().all(Option::is_some));
}

#[test]
fn whole_files_go_when_nobody_holds_them() {
    let mut disk = Disk::default();
    let sizes = Sizes { file: 400, all: 200 << 10 };
    let mut life = Life::whole(&mut disk, sizes);
    assert!(life.files.mark(b"hold:a", &3u64.to_le_bytes()) && life.files.mark(b"other", b"x"));
    assert!(!life.files.mark(b"", b"x") && !life.files.mark(b"big", &[0; MAX_MARKS]));
    let grow = |life: &mut Life, disk: &mut Disk| {
        for _ in 0..20 {
            append(life, 9, 0);
            life.settle(disk);
        }
    };
    grow(&mut life, &mut disk);
    assert_eq!(life.files.oldest(), 1, "held");
    let last = life.tail.last();
    assert!(life.files.mark(b"hold:a", &last.to_le_bytes()));
    life.settle(&mut disk);
    append(&mut life, 1, 0);
    life.settle(&mut disk);
    let oldest = life.files.oldest();
    assert!((2..=last).contains(&oldest), "{oldest}");
    assert!(life.files.mark(b"hold:a", b""));
    grow(&mut life, &mut disk);
    assert!(life.files.oldest() > last && disk.files.len() < 7, "{} files", disk.files.len());

    let mut life = Life::whole(&mut disk, sizes);
    assert_eq!((life.files.marked(b"hold:a"), life.files.marked(b"other")), (None, Some(&b"x"[..])));
    life.files.read(1, Cursor::new(1));
    let lost = Part::Lost { positions: 1..life.files.oldest(), why: Gone::Expired };
    let Some(Event::Page(page)) = life.files.poll_event() else { panic!("an answer") };
    assert_eq!(page.parts, Ok([lost].into()));
}

#[test]
fn a_limit_below_the_size_of_a_file_keeps_as_much_as_it_says() {
    let mut disk = Disk::default();
    let mut life = Life::whole(&mut disk, Sizes { file: 1 << 20, all: 300_000 });
    for _ in 0..30 {
        life.tail.append(&[[7; 100_000]], None, 9).expect("there is room");
        life.settle(&mut disk);
        let kept = life.files.next() - life.files.oldest();
        assert!(kept >= life.tail.last().min(3) && kept < 15, "{kept} of {}", life.tail.last());
    }
}

#[test]
fn the_zeros_of_a_new_file_take_the_place_of_no_record() {
    let mut disk = Disk::default();
    let mut life = Life::whole(&mut disk, Sizes { file: 64 << 10, all: 64 << 10 });
    for (size, oldest) in [(70_000, 1), (10, 1), (60_000, 1), (10_000, 2)] {
        life.tail.append(&[alloc::vec![7; size]], None, 9).expect("there is room");
        life.settle(&mut disk);
        assert_eq!((life.files.oldest(), life.files.oldest_to_stay()), (oldest, oldest), "after {size}");
    }
}

#[test]
fn what_is_released_goes_however_small_the_log_is() {
    let mut disk = Disk::default();
    let mut life = Life::whole(&mut disk, SMALL);
    for _ in 0..9 {
        append(&mut life, 20, 0);
        life.settle(&mut disk);
    }
    assert!(life.files.oldest() == 1 && disk.files.len() > 5, "{} files", disk.files.len());
    life.files.release(2);
    life.settle(&mut disk);
    assert_eq!(life.files.oldest(), 1, "others in its file are needed");
    life.files.release(life.tail.last() + 1);
    life.settle(&mut disk);
    assert_eq!(disk.files.len(), 2, "the lock, and the newest");
}

/// Files go while others begin, and the power fails at each operation of two lives: the end and the marks are known all the same.
#[test]
fn what_the_newest_file_says_stays_when_files_go() {
    let sizes = Sizes { file: 400, all: 1 };
    for stop in 1..80 {
        let (mut disk, mut promised) = (Disk::default(), 0);
        let mut life = Life::whole(&mut disk, sizes);
        assert!(life.files.mark(b"kept", b"x"));
        life.settle(&mut disk);
        for picks in [5, 0] {
            let mut left = stop;
            if let Some(mut life) = Life::open(&mut disk, sizes, &mut left) {
                for _ in 0..left {
                    if !life.tail.is_waiting() {
                        // So much that each commit has a file of its own.
                        append(&mut life, 20, 0);
                    }
                    life.step(&mut disk);
                }
                promised = life.tail.durable();
            }
            disk.crash(picks);
        }
        let life = Life::whole(&mut disk, sizes);
        assert!(life.tail.durable() >= promised, "crash after {stop}: {promised} were promised");
        assert_eq!(life.files.marked(b"kept"), Some(&b"x"[..]), "crash after {stop}");
    }
}

/// The power fails while a hold moves on and files go behind it.
#[test]
fn nothing_goes_that_a_hold_on_the_disk_needs() {
    for stop in 0..30 {
        let mut disk = Disk::default();
        let mut life = Life::whole(&mut disk, Sizes { file: 400, all: 1 });
        assert!(life.files.mark(b"hold:a", &1u64.to_le_bytes()));
        for _ in 0..9 {
            append(&mut life, 9, 0);
            life.settle(&mut disk);
        }
        assert_eq!(life.files.oldest(), 1, "held");
        for n in 0..stop {
            if n % 2 == 0 {
                let hold = life.tail.last().min(n * 13);
                assert!(life.files.mark(b"hold:a", &hold.to_le_bytes()));
            }
            life.step(&mut disk);
        }
        disk.crash(0);
        let life = Life::whole(&mut disk, Sizes::default());
        let hold = life.files.marked(b"hold:a").and_then(|value| value.try_into().ok());
        let hold = u64::from_le_bytes(hold.expect("a position"));
        assert!(life.files.oldest() <= hold.max(1), "crash after {stop}: held from {hold}");
    }
}

/// The commit whose records are replaced is the only one with that mark, and the file that replaces them stays empty.
#[test]
fn a_crash_while_records_are_replaced_takes_no_older_mark() {
    let mut disk = Disk::default();
    let mut life = Life::whole(&mut disk, Sizes { file: 400, all: 1 });
    assert!(life.files.mark(b"old", b"x"));
    for size in [500, 10] {
        life.tail.append(&[alloc::vec![7; size]], None, 9).expect("there is room");
        life.settle(&mut disk);
    }
    assert!(life.files.oldest() == 2 && life.files.mark(b"new", b"y"));
    life.settle(&mut disk);
    disk.files.insert(Name { number: 3, first: 2, log: life.files.log() }.to_string(), Held::default());
    let life = Life::whole(&mut disk, SMALL);
    assert_eq!([b"old", b"new"].map(|key| life.files.marked(key)), [Some(&b"x"[..]), Some(b"y")]);
}

#[test]
fn a_full_disk_gets_room_from_what_may_go() {
    let mut disk = Disk::default();
    let mut life = Life::whole(&mut disk, SMALL);
    for _ in 0..5 {
        append(&mut life, 20, 0);
        life.settle(&mut disk);
    }
    let files = disk.files.len();
    disk.full = Some(StoreError::Full);
    let mut life = Life::whole(&mut disk, Sizes { file: 400, all: 1 });
    append(&mut life, 20, 1);
    life.settle(&mut disk);
    assert!(life.files.is_full());
    assert_eq!(disk.files.len(), 2, "of {files}: the lock, and the newest that has anything");
}

#[test]
fn marks_that_go_have_their_limit_too() {
    let mut disk = Disk::default();
    let mut life = Life::whole(&mut disk, SMALL);
    let keys = (0..2_000u32).map(|n| [&n.to_le_bytes()[..], &[0; 100]].concat());
    let taken = keys.take_while(|key| life.files.mark(key, b"x") && life.files.mark(key, b"")).count();
    assert!((500..1_000).contains(&taken), "{taken}, as long as none of it is written");
    life.settle(&mut disk);
    assert!(life.files.mark(b"more", b"x"));
    life.settle(&mut disk);
    let life = Life::whole(&mut disk, SMALL);
    assert_eq!(life.files.marked(b"more"), Some(&b"x"[..]));
}

#[test]
fn strange_files_are_named() {
    let error = |disk: &mut Disk| {
        let life = Life::open(disk, SMALL, &mut { u32::MAX }).expect("there is power");
        life.files.error().cloned()
    };
    let (mut disk, _) = at_rest(Sizes::default());
    let mine = disk.files.keys().next().expect("a file").clone();
    let foreign = Name { number: 1, first: 1, log: 3 }.to_string();
    disk.files.insert(foreign.clone(), Held::default());
    assert_eq!(error(&mut disk), Some(FilesError::Mixed(foreign.clone(), mine.clone())));
    disk.files.remove(&foreign);
    assert_eq!(error(&mut disk), None);

    // A newer version may change all but the first 24 bytes of a commit.
    let name = Name::parse(&mine).expect("a name");
    let mut head: [u8; 16] = *disk.files[&mine].now.first_chunk().expect("a commit");
    head[3] = 2;
    let place = name.place(0, &head);
    if let Some(held) = disk.files.get_mut(&mine) {
        held.now[..16].copy_from_slice(&head);
        held.now[16..24].copy_from_slice(&place);
    }
    assert_eq!(error(&mut disk), Some(FilesError::Newer(mine)));
}

#[test]
fn the_tail_bounds_what_waits_and_knows_who_was_faster() {
    let mut tail = Tail::new(7, 1, 5, 1 << 20);
    assert_eq!((tail.last(), tail.durable(), tail.oldest(), tail.read(5)), (4, 4, 5, Seen::End));
    assert_eq!(tail.append(&[b"a"], Some(4), 9), Ok(5));
    assert_eq!(tail.append(&[b"b"], Some(4), 9), Err(Refused::Changed(5)));
    assert_eq!(tail.append(&[b"b", b"c"], Some(5), 3), Ok(7), "the clock was set back");
    let none: [&[u8]; 0] = [];
    assert_eq!(tail.append(&none, None, 9), Ok(7));
    let large = alloc::vec![0; 1 << 20];
    assert_eq!(tail.append(&[&large], None, 9), Ok(8));
    assert_eq!(tail.append(&[&large[..], b""], None, 9), Err(Refused::TooLarge));
    let taken = (0..9).take_while(|_| tail.append(&[&large], None, 9).is_ok()).count();
    assert_eq!(tail.append(&[&large], None, 9), Err(Refused::Full));
    assert_eq!(taken, 2, "4 MiB in all");
    assert_eq!(tail.read(5), Seen::End, "not durable yet");
    let first = tail.take().expect("a batch").finish();
    assert_eq!(first.len(), 3, "what comes together is written together");
    tail.committed(first);
    let Seen::Records(run) = tail.read(6) else { panic!("records") };
    assert!(
        run.events()
            .map(|event| (event.seq, event.stamp, event.body))
            .eq([(6, 9, &b"b"[..]), (7, 9, &b"c"[..])])
    );
    while let Some(batch) = tail.take() {
        tail.committed(batch.finish());
    }
    assert_eq!((tail.durable(), tail.read(5)), (10, Seen::Older), "memory has the newest");
    assert!(tail.oldest() > 8 && tail.append(&[&large], None, 9).is_ok());
}

#[test]
fn memory_has_what_somebody_needs() {
    let mut tail = Tail::new(7, 1, 1, 300);
    let add = |tail: &mut Tail| {
        tail.append(&[[7u8; 100]], None, 9).expect("there is room");
        let batch = tail.take().expect("a batch");
        tail.committed(batch.finish());
    };
    tail.hold(Some(2));
    (0..20).for_each(|_| add(&mut tail));
    assert_eq!(tail.oldest(), 2);
    tail.hold(None);
    add(&mut tail);
    assert!(tail.oldest() > 18, "{}", tail.oldest());
}

#[derive(Clone, Debug)]
enum Act {
    Append(u64),
    Steps(u32),
    FailSync,
    Full(bool),
    Seal,
    Crash(u64),
    Read(u64),
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let act = prop_oneof![
        6 => (1u64..9).prop_map(Act::Append),
        8 => (1u32..12).prop_map(Act::Steps),
        1 => Just(Act::FailSync),
        1 => any::<bool>().prop_map(Act::Full),
        1 => Just(Act::Seal),
        2 => any::<u64>().prop_map(Act::Crash),
        2 => any::<u64>().prop_map(Act::Read),
    ];
    proptest::collection::vec(act, 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Whatever happens in whatever order, a log is a list whose end may be missing, and never what was promised.
    #[test]
    fn a_log_is_a_list(acts in acts()) {
        let mut disk = Disk::default();
        let mut life = Life::whole(&mut disk, SMALL);
        let (mut list, mut lives): (Vec<Vec<u8>>, u64) = (Vec::new(), 0);
        for act in acts {
            match act {
                Act::Append(count) => list.extend(append(&mut life, count, lives)),
                Act::Steps(count) => _ = (0..count).take_while(|_| life.step(&mut disk)).count(),
                Act::FailSync => disk.failing = 1,
                Act::Full(on) => {
                    disk.full = on.then_some(StoreError::Full);
                    life.files.retry();
                }
                Act::Seal => life.files.seal(),
                Act::Crash(picks) => {
                    let promised = life.tail.durable() as usize;
                    disk.crash(picks);
                    life = Life::whole(&mut disk, SMALL);
                    let kept = life.tail.durable() as usize;
                    prop_assert!((promised..=list.len()).contains(&kept), "{kept} of {promised}");
                    list.truncate(kept);
                    lives += 1;
                }
                Act::Read(from) => {
                    let from = 1 + from % (life.tail.durable() + 1);
                    let seen = life.read(&mut disk, from);
                    let known = &list[from as usize - 1..][..seen.len()];
                    prop_assert!(seen.iter().map(Option::as_ref).eq(known.iter().map(Some)));
                }
            }
        }
        let seen = life.read(&mut disk, 1);
        prop_assert!(seen.iter().map(Option::as_ref).eq(list[..seen.len()].iter().map(Some)));
    }
}

#[test]
fn a_file_that_cannot_be_removed_is_not_tried_again_at_once() {
    let mut disk = Disk::default();
    let mut life = Life::whole(&mut disk, SMALL);
    for _ in 0..4 {
        life.tail.append(&[[7; 500]], None, 0).expect("room");
        life.run(&mut disk, &mut { u32::MAX });
    }
    for _ in 0..2 {
        life.files.release_oldest();
        let Some((ticket, StoreOp::Remove { .. })) = life.files.poll_store() else { panic!("it stays") };
        life.files.handle_stored(ticket, Err(StoreError::Denied));
        life.files.release_oldest();
        assert!(life.files.is_idle());
        life.files.retry();
    }
}
