use super::*;
use crate::codec::Wire;
use alloc::vec;
use proptest::prelude::*;

/// A disk that keeps what was synced, and of the rest whichever blocks it likes.
#[derive(Clone)]
struct Disk {
    files: BTreeMap<String, File>,
    /// Bytes that it takes; a write that finds less writes a part.
    size: usize,
    /// Writes find room always, and only syncs tell that there is none.
    late: bool,
    /// The most that was ever on it.
    peak: usize,
}

#[derive(Clone, Default)]
struct File {
    now: Vec<u8>,
    synced: Vec<u8>,
    /// What the next sync writes. One that finds no room forgets it.
    dirty: Vec<core::ops::Range<usize>>,
}

impl File {
    fn durable(bytes: &[u8]) -> Self {
        Self { now: bytes.to_vec(), synced: bytes.to_vec(), dirty: vec![] }
    }
}

impl Default for Disk {
    fn default() -> Self {
        Self { files: BTreeMap::new(), size: usize::MAX, late: false, peak: 0 }
    }
}

/// What a file takes beside its bytes.
const FILE: usize = 16;
/// Bytes that are written whole or not at all.
const BLOCK: usize = 32;

impl Disk {
    fn holds(&self) -> usize {
        self.files.values().map(|file| file.now.len() + FILE).sum()
    }

    /// Whether it took more than it can write.
    fn is_over(&self) -> bool {
        self.holds() > self.size
    }

    fn run(&mut self, op: StoreOp) -> StoreResult {
        let free = self.size.saturating_sub(self.holds());
        let result = self.carry_out(op, free);
        self.peak = self.peak.max(self.files.values().map(|file| file.now.len()).sum());
        result
    }

    fn carry_out(&mut self, op: StoreOp, free: usize) -> StoreResult {
        Ok(match op {
            StoreOp::Open { file, .. } => {
                if free < FILE && !self.files.contains_key(&file) {
                    return Err(StoreError::Full);
                }
                Stored::Opened { len: self.files.entry(file).or_default().now.len() as u64 }
            }
            StoreOp::Write { file, offset, data } => {
                let f = self.files.get_mut(&file).ok_or(StoreError::NotFound)?;
                let free = if self.late { usize::MAX } else { free };
                let end = (offset as usize + data.len()).min(f.now.len().saturating_add(free));
                f.now.resize(f.now.len().max(end), 0);
                let fits = end.saturating_sub(offset as usize).min(data.len());
                if fits > 0 {
                    f.now[offset as usize..][..fits].copy_from_slice(&data[..fits]);
                }
                f.dirty.push(offset as usize..offset as usize + fits);
                if fits < data.len() {
                    return Err(StoreError::Full);
                }
                Stored::Done
            }
            StoreOp::Sync { file } => {
                let over = self.is_over();
                let f = self.files.get_mut(&file).ok_or(StoreError::NotFound)?;
                let dirty = core::mem::take(&mut f.dirty);
                if over && (!dirty.is_empty() || f.now.len() != f.synced.len()) {
                    return Err(StoreError::Full);
                }
                f.synced.resize(f.now.len(), 0);
                for at in dirty.into_iter().flatten().filter(|at| *at < f.now.len()) {
                    f.synced[at] = f.now[at];
                }
                Stored::Done
            }
            StoreOp::Read { file, len, .. } => Stored::Data(self.files[&file].now[..len as usize].to_vec()),
            StoreOp::Remove { file } => {
                self.files.remove(&file).ok_or(StoreError::NotFound)?;
                Stored::Done
            }
            StoreOp::Truncate { file, len } => {
                self.files.get_mut(&file).ok_or(StoreError::NotFound)?.now.truncate(len as usize);
                Stored::Done
            }
            StoreOp::List => Stored::Names(self.files.keys().cloned().collect()),
            _ => return Err(StoreError::Io),
        })
    }

    /// The power fails: of each file what was synced, and of what was written after it the blocks that `keep` picks; 0: none.
    fn crash(&mut self, keep: usize) {
        let over = self.is_over();
        let picks = (keep as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        for File { now, synced, dirty } in self.files.values_mut() {
            let written = dirty.drain(..).flatten().filter(|at| !over && picks >> (at / BLOCK % 64) & 1 == 1);
            for at in written.filter(|at| *at < now.len()) {
                synced.resize(synced.len().max(at + 1), 0);
                synced[at] = now[at];
            }
            now.clone_from(synced);
        }
    }
}

/// A producer with one outbox: what it promised, and what the engine has.
struct Life {
    outbox: Outbox,
    /// Names by number, per shard.
    log: [Vec<(u64, u64)>; 2],
    durable: [u64; 2],
    /// How many of them an earlier life left, where nobody knows whether they are on the disk before others are.
    unsure: [u64; 2],
}

impl Life {
    fn start(disk: &mut Disk, incarnation: u64) -> Self {
        Self::of(disk, incarnation, 200)
    }

    fn of(disk: &mut Disk, incarnation: u64, segment: u64) -> Self {
        let outbox = Outbox::new(ProducerId(5), segment);
        let mut life = Self { outbox, log: [vec![], vec![]], durable: [0; 2], unsure: [0; 2] };
        life.turn(disk, usize::MAX);
        assert_eq!(life.outbox.error(), None);
        assert!(life.outbox.is_idle());
        while let Some(record) = life.outbox.poll_replay() {
            assert!(record.event && record.incarnation < incarnation);
            let log = &mut life.log[usize::from(record.shard)];
            log.push((record.incarnation, record.seq));
            life.durable[usize::from(record.shard)] = log.len() as u64;
            assert_eq!(record.body, body(record.seq));
            life.outbox.handle_replayed(log.len() as u64);
        }
        assert!(life.outbox.is_ready());
        if life.outbox.is_full() {
            life.unsure = life.durable;
        }
        life
    }

    /// What of a shard survives a loss of power.
    fn promised(&self, shard: usize) -> &[(u64, u64)] {
        let durable = self.durable[shard];
        &self.log[shard][..if durable > self.unsure[shard] { durable as usize } else { 0 }]
    }

    fn emit(&mut self, shard: usize, incarnation: u64) {
        let log = &mut self.log[shard];
        let seq = log.len() as u64 + 1;
        log.push((incarnation, seq));
        self.outbox.append(shard as u16, seq, (incarnation, seq), 9, &body(seq));
    }

    fn turn(&mut self, disk: &mut Disk, ops: usize) {
        for _ in 0..ops {
            let Some((ticket, op)) = self.outbox.poll_store() else { break };
            let result = disk.run(op);
            self.outbox.handle_stored(ticket, result);
        }
        while let Some((shard, upto)) = self.outbox.poll_durable() {
            let durable = &mut self.durable[usize::from(shard)];
            assert!(upto >= *durable);
            *durable = upto;
        }
    }
}

fn body(seq: u64) -> Vec<u8> {
    vec![seq as u8; (seq % 40) as usize]
}

#[test]
fn golden() {
    let record = Record { event: true, shard: 1, incarnation: 2, seq: 3, stamp: 4, body: b"x".to_vec() };
    let want = [
        28, 0, 0, 0, 0xdd, 0x5b, 0xb1, 0xd8, 1, 1, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 4, 0,
        0, 0, 0, 0, 0, 0, b'x',
    ];
    let bytes = record.to_vec();
    assert_eq!((&bytes[..4], &bytes[8..]), (&want[..4], &want[8..]));
    assert_eq!(Record::decode_exact(&bytes), Ok(record));
    for bit in 0..bytes.len() * 8 {
        let mut bad = bytes.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        assert!(Record::decode_exact(&bad).is_err(), "bit {bit}");
    }
}

#[test]
fn what_is_not_ours_is_refused_and_left_alone() {
    for content in [b"something else that is long enough to be a head".to_vec(), head(ProducerId(6), 1)] {
        let mut disk = Disk::default();
        disk.files.insert(name(1), File::durable(&content));
        let mut outbox = Outbox::new(ProducerId(5), 100);
        while let Some((ticket, op)) = outbox.poll_store() {
            let result = disk.run(op);
            outbox.handle_stored(ticket, result);
        }
        assert!(matches!(outbox.error(), Some(OutboxError::Damaged { .. })));
        assert_eq!(disk.files[&name(1)].now, content);
        assert!(!outbox.has_room() && outbox.poll_replay().is_none());
    }
}

/// An update finds what the version before it left.
#[test]
fn files_of_version_1_are_read() {
    let mut disk = Disk::default();
    let mut life = Life::start(&mut disk, 1);
    life.emit(0, 1);
    life.turn(&mut disk, usize::MAX);
    let file = &mut disk.files.get_mut(&name(1)).unwrap().now;
    file[..HEAD].copy_from_slice(&record::head_of(1, ProducerId(5), 1));
    assert_eq!(Life::start(&mut disk, 2).log[0], [(1, 1)]);
}

#[test]
fn a_failed_sync_ends_all_promises() {
    let mut disk = Disk::default();
    let mut life = Life::start(&mut disk, 1);
    life.outbox.append(0, 1, (1, 1), 0, b"x");
    while let Some((ticket, op)) = life.outbox.poll_store() {
        let sync = matches!(op, StoreOp::Sync { .. });
        let result = if sync { Err(StoreError::Io) } else { disk.run(op) };
        life.outbox.handle_stored(ticket, result);
    }
    assert_eq!(life.outbox.poll_durable(), None);
    assert_eq!(life.outbox.error(), Some(&OutboxError::Store(StoreError::Io)));
    assert!(!life.outbox.has_room());
}

/// A sync that changes the length of a file costs a second write of the disk.
#[test]
fn commits_go_into_zeros_that_are_there() {
    let (mut disk, mut lengths) = (Disk::default(), vec![]);
    let mut outbox = Outbox::new(ProducerId(5), 2 * GROW);
    let mut turn = |outbox: &mut Outbox| {
        while let Some((ticket, op)) = outbox.poll_store() {
            let result = disk.run(op);
            outbox.handle_stored(ticket, result);
        }
        lengths.push(disk.files.get(&name(1)).map_or(0, |file| file.now.len() as u64));
    };
    turn(&mut outbox);
    assert_eq!(outbox.poll_replay(), None);
    let body = vec![7; GROW as usize / 4];
    for at in 1..=8 {
        outbox.append(0, at, (1, at), 0, &body);
        turn(&mut outbox);
    }
    let over = lengths.pop().unwrap();
    assert_eq!(lengths, [0, GROW, GROW, GROW, 2 * GROW, 2 * GROW, 2 * GROW, 2 * GROW]);
    assert!(over > 2 * GROW && over < 2 * GROW + GROW / 4, "the last commit of a segment ends it: {over}");
    // Zeros behind the records of a segment that is not the last are its end, too.
    let mut next = Outbox::new(ProducerId(5), 2 * GROW);
    let mut replayed = 0;
    disk.files.insert(name(2), File::durable(&head(ProducerId(5), 2)));
    disk.files.get_mut(&name(1)).unwrap().now.resize(3 * GROW as usize, 0);
    while let Some((ticket, op)) = next.poll_store() {
        let result = disk.run(op);
        next.handle_stored(ticket, result);
    }
    assert_eq!(next.error(), None);
    while next.poll_replay().is_some() {
        replayed += 1;
        next.handle_replayed(replayed);
    }
    assert_eq!(replayed, 8);
}

#[test]
fn a_clean_end_leaves_nothing_to_replay() {
    let mut disk = Disk::default();
    let mut life = Life::start(&mut disk, 1);
    for seq in 1..=30 {
        life.outbox.append(0, seq, (1, seq), 0, &body(seq));
        life.turn(&mut disk, usize::MAX);
    }
    assert!(disk.files.len() > 3, "segments: {:?}", disk.files.keys());
    life.outbox.handle_acked(0, 20);
    life.turn(&mut disk, usize::MAX);
    life.outbox.handle_acked(0, 30);
    life.outbox.finish();
    life.turn(&mut disk, usize::MAX);
    assert!(life.outbox.is_idle());
    assert_eq!(disk.files.keys().collect::<Vec<_>>(), [LOCK]);
    assert!(Life::start(&mut disk, 2).log[0].is_empty());
}

#[test]
fn a_full_disk_keeps_new_events_back_until_there_is_room() {
    on_a_full_disk(false);
    on_a_full_disk(true);
}

fn on_a_full_disk(late: bool) {
    let mut disk = Disk { late, ..Disk::default() };
    let mut life = Life::start(&mut disk, 1);
    disk.size = 600;
    while !life.outbox.is_full() {
        life.emit(0, 1);
        life.turn(&mut disk, usize::MAX);
    }
    let (emitted, durable) = (life.log[0].len() as u64, life.durable[0]);
    assert_eq!((life.outbox.error(), emitted), (None, durable + 1));
    // A new life needs no more room than there is, and has everything that was promised.
    disk.size = disk.holds();
    let mut next = Life::start(&mut disk, 2);
    assert_eq!(next.durable[0], durable);
    next.emit(0, 2);
    next.turn(&mut disk, usize::MAX);
    assert!(next.outbox.is_full() && next.durable[0] == durable);
    // Somebody else makes room.
    disk.size += 200;
    next.turn(&mut disk, usize::MAX);
    assert_eq!(next.durable[0], durable, "nobody said that time has passed");
    next.outbox.retry();
    next.turn(&mut disk, usize::MAX);
    assert_eq!(next.durable[0], durable + 1);
    // The engine does.
    while !next.outbox.is_full() {
        next.emit(0, 2);
        next.turn(&mut disk, usize::MAX);
    }
    next.outbox.handle_acked(0, next.durable[0]);
    next.turn(&mut disk, usize::MAX);
    assert_eq!(next.durable[0], next.log[0].len() as u64);
}

/// What a stuck shard holds is to move, and no file handle is left, each first time.
#[test]
fn a_file_that_cannot_be_opened_for_a_moment_ends_nothing() {
    let mut disk = Disk::default();
    let mut life = Life::of(&mut disk, 1, 1_000);
    let mut reads = 0;
    for _ in 0..100 {
        life.emit(1, 1);
        (0..10).for_each(|_| life.emit(0, 1));
        while let Some((ticket, op)) = life.outbox.poll_store() {
            reads += u32::from(matches!(op, StoreOp::Read { .. }));
            let fails = matches!(op, StoreOp::Read { .. }) && reads % 2 == 1;
            let result = if fails { Err(StoreError::Full) } else { disk.run(op) };
            life.outbox.handle_stored(ticket, result);
        }
        life.turn(&mut disk, 0);
        life.outbox.handle_acked(0, life.durable[0]);
        life.outbox.retry();
    }
    assert_eq!(life.outbox.error(), None);
    assert!(reads > 2, "{reads} reads");
    life.turn(&mut disk, usize::MAX);
    assert_eq!(life.durable, [1_000, 100]);
}

/// Somebody else filled it, and that shows only at syncs: also at the one behind the cut of what found no room.
#[test]
fn what_found_no_room_is_cut_off_before_anything_else_is_written() {
    let mut disk = Disk { late: true, ..Disk::default() };
    let mut life = Life::start(&mut disk, 1);
    (0..2).for_each(|_| life.emit(0, 1));
    life.turn(&mut disk, usize::MAX);
    disk.size = 0;
    (0..2).for_each(|_| life.emit(0, 1));
    for _ in 0..3 {
        life.turn(&mut disk, usize::MAX);
        assert!(life.outbox.is_full() && life.durable[0] == 2, "{:?}", life.outbox.error());
        life.outbox.retry();
    }
    disk.size = usize::MAX;
    life.turn(&mut disk, usize::MAX);
    assert_eq!(life.durable[0], 4);
    disk.crash(0);
    assert_eq!(Life::start(&mut disk, 2).log[0], life.log[0]);
}

/// A process was killed between a write and its sync, on a disk that says only at syncs that it is full.
#[test]
fn a_start_needs_no_room_for_what_a_killed_life_left() {
    let mut disk = Disk { late: true, ..Disk::default() };
    let mut life = Life::start(&mut disk, 1);
    life.emit(0, 1);
    life.turn(&mut disk, usize::MAX);
    disk.size = 0;
    life.emit(0, 1);
    life.turn(&mut disk, 1);
    let mut life = Life::start(&mut disk, 2);
    assert_eq!(life.log[0], [(1, 1), (1, 2)], "all that there is goes to the engine");
    life.emit(0, 2);
    for _ in 0..3 {
        assert!(life.outbox.is_full() && life.durable[0] == 2, "{:?}", life.outbox.error());
        life.outbox.retry();
        life.turn(&mut disk, usize::MAX);
    }
    disk.size = usize::MAX;
    life.outbox.retry();
    life.turn(&mut disk, usize::MAX);
    assert_eq!(life.durable[0], 3);
    disk.crash(0);
    assert_eq!(Life::start(&mut disk, 3).log[0], life.log[0]);
}

/// Disks write in any order: all of a first commit may be there but its beginning.
#[test]
fn a_segment_that_the_power_cut_anywhere_stops_no_start() {
    for (ops, keep) in (0..7).flat_map(|ops| (0..40).map(move |keep| (ops, keep))) {
        let mut disk = Disk::default();
        let mut life = Life::start(&mut disk, 1);
        (0..4).for_each(|_| life.emit(0, 1));
        life.turn(&mut disk, ops);
        disk.crash(keep);
        let next = Life::start(&mut disk, 2);
        assert!(next.log[0].len() as u64 >= life.durable[0], "{ops} operations, blocks {keep}");
    }
}

/// A sync that found no room forgot what it was to write, and its process ended before it could take that back.
#[test]
fn what_a_full_disk_forgot_is_written_again_by_the_next_life() {
    let mut disk = Disk { late: true, ..Disk::default() };
    let mut life = Life::start(&mut disk, 1);
    life.emit(0, 1);
    life.turn(&mut disk, 4);
    disk.size = 0;
    life.turn(&mut disk, 1);
    assert_eq!(life.durable[0], 0);
    disk.size = usize::MAX;
    let life = Life::start(&mut disk, 2);
    assert_eq!(life.log[0], [(1, 1)]);
    disk.crash(0);
    assert_eq!(Life::start(&mut disk, 3).log[0], life.log[0]);
}

proptest! {
    /// The power fails after any operation, with any part of the unsynced bytes kept: the next life
    /// replays, under their own names and in order, at least everything durable that the engine
    /// does not have, and nothing that was never emitted. A disk that is full keeps nothing back for ever.
    #[test]
    fn no_promise_is_broken(
        steps in proptest::collection::vec((0u8..8, 0usize..12), 1..120),
        size in prop_oneof![Just(usize::MAX), 700usize..3000],
        late in any::<bool>(),
    ) {
        let mut disk = Disk { size, late, ..Disk::default() };
        let mut incarnation = 1;
        let mut life = Life::start(&mut disk, incarnation);
        let mut acked = [0u64; 2];
        let mut engine: [Vec<(u64, u64)>; 2] = [vec![], vec![]];
        let (mut promised, mut emitted) = (engine.clone(), engine.clone());
        for (step, n) in steps {
            let shard = n % 2;
            match step {
                0..=2 if life.outbox.has_room() => life.emit(shard, incarnation),
                3 | 4 => life.turn(&mut disk, n),
                5 => {
                    let upto = (acked[shard] + n as u64 / 2).min(life.durable[shard]);
                    for at in acked[shard]..upto {
                        engine[shard].push(life.log[shard][at as usize]);
                    }
                    acked[shard] = upto;
                    life.outbox.handle_acked(shard as u16, upto);
                }
                6 => life.outbox.retry(),
                _ => {
                    (0..2).for_each(|s| promised[s].extend(life.promised(s)));
                    (0..2).for_each(|s| emitted[s].extend(&life.log[s]));
                    // The power fails, or only the process ends: then what was not synced is there for now.
                    if n % 3 > 0 {
                        disk.crash(n * 7);
                    }
                    incarnation += 1;
                    life = Life::start(&mut disk, incarnation);
                    for s in 0..2 {
                        promised[s].retain(|name| !engine[s].contains(name));
                        let (owed, have) = (&promised[s], &life.log[s]);
                        prop_assert!(owed.iter().all(|e| have.contains(e)), "owed {:?}, replayed {:?}", owed, have);
                        prop_assert!(have.iter().all(|e| emitted[s].contains(e)));
                        prop_assert!(have.windows(2).all(|w| w[0] < w[1]), "in order: {:?}", have);
                    }
                    acked = [0; 2];
                }
            }
        }
        // The engine takes everything: what waits becomes durable, and the disk empty.
        for _ in 0..200 {
            life.turn(&mut disk, usize::MAX);
            (0..2).for_each(|s| life.outbox.handle_acked(s as u16, life.durable[s]));
            life.outbox.retry();
        }
        let all = [life.log[0].len() as u64, life.log[1].len() as u64];
        prop_assert_eq!((life.outbox.error(), life.durable), (None, all));
        // Without repetitions the engine has every name once, in order.
        for names in &engine {
            let mut high = (0, 0);
            let first: Vec<_> = names.iter().filter(|n| { let new = **n > high; high = high.max(**n); new }).collect();
            prop_assert!(first.windows(2).all(|w| w[0] < w[1]));
        }
    }

    /// The engine takes everything of one shard and nothing of the other, for as long as it likes: the disk holds no more
    /// than `docs/GUARANTEES.md` says. Lives end and the power fails meanwhile.
    #[test]
    fn a_stuck_shard_does_not_fill_the_disk(
        rounds in proptest::collection::vec((0usize..8, 0u8..10, 0usize..200), 1..150),
        waits in 0usize..40,
    ) {
        const SEGMENT: usize = 1_000;
        let mut disk = Disk::default();
        let mut life = Life::of(&mut disk, 1, SEGMENT as u64);
        let (mut stuck, mut incarnation) = (0, 1);
        for (healthy, what, keep) in rounds {
            let more = usize::from(what < 5 && stuck < waits);
            stuck += more;
            for shard in core::iter::repeat_n(0, healthy).chain(core::iter::repeat_n(1, more)) {
                life.emit(shard, incarnation);
            }
            life.turn(&mut disk, usize::MAX);
            prop_assert_eq!(life.durable[0], life.log[0].len() as u64);
            life.outbox.handle_acked(0, life.durable[0]);
            life.turn(&mut disk, usize::MAX);
            let waiting = (stuck + healthy) * (RECORD as usize + 40);
            prop_assert!(disk.peak <= 2 * waiting + 4 * SEGMENT, "{} bytes for {}: {:?}", disk.peak, waiting, life.outbox.segments);
            if what == 9 {
                disk.crash(keep);
                incarnation += 1;
                life = Life::of(&mut disk, incarnation, SEGMENT as u64);
                prop_assert_eq!(life.log[1].len(), stuck);
            }
            disk.peak = 0;
        }
    }

    #[test]
    fn records_are_canonical(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
        crate::codec::check_canonical::<Record>(&bytes);
    }
}

/// The storage goes on with what it has been given.
#[test]
fn a_write_that_fails_leaves_files_that_the_next_life_can_read() {
    for failing in 0..2 {
        let (mut disk, mut writes) = (Disk::default(), 0..);
        let mut settle = |outbox: &mut Outbox| {
            while let given = Vec::from_iter(core::iter::from_fn(|| outbox.poll_store()))
                && !given.is_empty()
            {
                for (ticket, op) in given {
                    let fails = matches!(op, StoreOp::Write { .. }) && writes.next() == Some(failing);
                    outbox.handle_stored(ticket, if fails { Err(StoreError::Io) } else { disk.run(op) });
                }
            }
        };
        let [mut first, mut next] = [(); 2].map(|()| Outbox::new(ProducerId(1), 1 << 10));
        settle(&mut first);
        assert!(first.poll_replay().is_none());
        first.append(0, 1, (1, 1), 0, b"one");
        settle(&mut first);
        settle(&mut next);
        assert_eq!([first.error, next.error], [Some(StoreError::Io.into()), None]);
    }
}
