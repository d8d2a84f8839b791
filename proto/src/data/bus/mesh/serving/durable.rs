//! Names whose events outlive the node's life: nobody is told of an event, or that it is kept, before the disk has it.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use super::super::disk::{BEHIND, Disk, News, ROOM, Taken, Writer};
use super::super::store::Store;
use super::super::wire::{Frame, Why};
use super::super::{Hosting, Way};
use super::lending::SHARD;
use super::{Serving, Topic, wake};
use crate::bus::{MAX_SHARDS, Position, Shard};
use crate::lane::Effects;
use crate::storage::{StoreOp, StoreResult, Ticket};
use crate::stream::Allowance;
use crate::time::{Instant, nanos};

/// In the place of a shard, of the log with what groups need. No name has so many.
const GROUPS: Shard = Shard::MAX;

/// All of these names.
#[derive(Debug, Default)]
pub(super) struct Disks {
    all: BTreeMap<String, Shelf>,
    /// What was asked of the storage: for which name and shard, and under which of its tickets.
    asked: BTreeMap<Ticket, (String, Shard, Ticket)>,
    tickets: u64,
    ops: VecDeque<(Ticket, StoreOp)>,
    /// When some of them have to be looked at again.
    look: Option<Instant>,
    /// Names that are kept from now on, or why not, by call.
    hosted: VecDeque<(u64, Option<Why>)>,
    /// Flushes of what will not be durable.
    unflushed: Vec<(u64, Why)>,
    /// Messages that were dealt with: their senders may send more. With each, whether its events are kept.
    dealt: Vec<(Writer, bool)>,
    /// What writers cannot guess.
    secret: u64,
    /// What the wall clock said last, in nanoseconds since 1970, and when.
    pub(super) wall: Option<(Instant, u64)>,
}

/// One of them.
#[derive(Debug)]
struct Shelf {
    stage: Stage,
    /// With [`GROUPS`].
    shards: BTreeMap<Shard, Disk>,
    /// Flushes that wait for the disk: for how many messages of each shard.
    flushes: Vec<(u64, BTreeMap<Shard, u64>)>,
}

#[derive(Debug)]
enum Stage {
    Opening(Box<Opening>),
    Open,
    /// What was taken is written. Then the name may be kept again.
    Closing(Option<(u64, Hosting)>),
}

/// A name of which is read what an earlier life kept.
#[derive(Debug)]
struct Opening {
    call: u64,
    hosting: Hosting,
    store: Store,
    /// Shards that are not read to their end.
    left: BTreeSet<Shard>,
    /// The first part of its positions, if it had any.
    major: Option<u64>,
    /// The number of the next event that groups read.
    next: u64,
}

impl Disks {
    /// The files of a shard of a name that is open.
    pub(super) fn of(&mut self, name: &str, shard: Shard) -> Option<&mut Disk> {
        let shelf = self.all.get_mut(name).filter(|shelf| matches!(shelf.stage, Stage::Open))?;
        shelf.shards.get_mut(&shard)
    }

    fn shard(&mut self, name: &str, shard: Shard) -> Option<&mut Disk> {
        self.all.get_mut(name)?.shards.get_mut(&shard)
    }

    /// Whether a name is kept there, or about to be.
    pub(super) fn has(&self, name: &str) -> bool {
        self.all.get(name).is_some_and(|shelf| !matches!(shelf.stage, Stage::Closing(None)))
    }

    /// What is still asked for the name is nobody's business: the next one who keeps it asks anew.
    fn forget(&mut self, name: &str) {
        self.all.remove(name);
        self.asked.retain(|_, (of, ..)| of != name);
    }

    /// Most bytes that it may come to hold beside the events.
    pub(super) fn ceiling(&self) -> u64 {
        let shards = self.all.values().flat_map(|shelf| shelf.shards.values());
        shards.map(|disk| ROOM + disk.bytes()).sum()
    }

    /// The time since 1970, in nanoseconds, if that is known.
    pub(super) fn unix(&self, now: Instant) -> Option<u64> {
        self.wall.map(|(then, unix)| unix.saturating_add(nanos(now.since(then))))
    }

    fn look_at(&mut self, at: Instant) {
        self.look = Some(self.look.map_or(at, |look| look.min(at)));
    }

    /// Collects what a shard asks of the storage.
    fn ask(&mut self, now: Instant, name: &str, shard: Shard) {
        let Some(disk) = self.all.get_mut(name).and_then(|shelf| shelf.shards.get_mut(&shard)) else {
            return;
        };
        while let Some((own, op)) = disk.poll_store() {
            self.tickets += 1;
            self.asked.insert(Ticket(self.tickets), (name.into(), shard, own));
            self.ops.push_back((Ticket(self.tickets), op));
        }
        if let Some(at) = disk.wait(now) {
            self.look_at(at);
        }
    }
}

/// The folder of a shard in the node's directory. No name leads a daemon to that of the node, or of another daemon.
fn folder(name: &str, apart: Option<[u8; 32]>, shard: Shard) -> String {
    let name = name.as_bytes();
    let hash = apart.map_or_else(|| blake3::hash(name), |key| blake3::keyed_hash(&key, name));
    let hash = hash.as_bytes().first_chunk().copied().unwrap_or_default();
    format!("net-events-{:032x}-{shard}", u128::from_be_bytes(hash))
}

impl Serving {
    /// Numbers of logs come from this. Whoever writes must not know it.
    pub fn hides(&mut self, secret: u64) {
        self.disks.secret = secret;
    }

    /// The wall clock was read.
    pub const fn wall(&mut self, now: Instant, unix: u64) {
        self.disks.wall = Some((now, unix));
        self.groups.began = unix.saturating_sub(now.as_nanos());
    }

    /// Whether messages count as dealt with only when [`Self::give_credit`] says so.
    pub fn holds(&self) -> bool {
        !self.disks.all.is_empty() || !self.logs.is_empty()
    }

    /// Keeps events under a name on the disk, too, with those that are there. [`Self::poll_hosted`] tells from when on.
    pub fn host_durably(
        &mut self,
        now: Instant,
        call: u64,
        name: String,
        hosting: Hosting,
    ) -> Result<(), Why> {
        self.may_keep(&name, &hosting)?;
        if let Some(Shelf { stage: Stage::Closing(next), .. }) = self.disks.all.get_mut(&name) {
            *next = Some((call, hosting));
            return Ok(());
        }
        self.restore(now, call, name, hosting);
        Ok(())
    }

    /// Reads what an earlier life kept under a name.
    fn restore(&mut self, now: Instant, call: u64, name: String, hosting: Hosting) {
        let store = self.begin(&hosting);
        let random = blake3::hash(&[self.disks.secret, store.at(0).major].map(u64::to_le_bytes).concat());
        let random = random.as_bytes().first_chunk().copied().map_or(0, u64::from_le_bytes);
        let left: BTreeSet<Shard> = (0..hosting.limits.shards.min(MAX_SHARDS)).chain([GROUPS]).collect();
        let kept = hosting.limits.bytes;
        let bytes = |shard: Shard| if shard == GROUPS { kept.min(BEHIND) } else { kept };
        let disk = |shard| Disk::new(folder(&name, hosting.apart, shard), bytes(shard), random);
        let shards = left.iter().map(|shard| (*shard, disk(*shard))).collect();
        let all = left.clone();
        let opening = Opening { call, hosting, store, left, major: None, next: 1 };
        let stage = Stage::Opening(Box::new(opening));
        self.disks.all.insert(name.clone(), Shelf { stage, shards, flushes: Vec::new() });
        all.into_iter().for_each(|shard| self.advance(now, &name, shard));
    }

    /// Nobody keeps the name any more. What is on the disk stays there.
    pub(super) fn close_disk(&mut self, name: &str) {
        if !self.note_groups().is_empty() {
            self.disks.look_at(Instant::ZERO);
        }
        let Some(shelf) = self.disks.all.get_mut(name) else { return };
        let flushes = mem::take(&mut shelf.flushes).into_iter().map(|(call, _)| (call, Why::NoTopic));
        self.disks.unflushed.extend(flushes);
        let call = match mem::replace(&mut shelf.stage, Stage::Closing(None)) {
            Stage::Opening(opening) => Some(opening.call),
            Stage::Closing(next) => next.map(|(call, _)| call),
            Stage::Open => None,
        };
        self.disks.hosted.extend(call.map(|call| (call, Some(Why::NoTopic))));
        // A full disk is tried once more, before any log is asked whether it has given up.
        for disk in shelf.shards.values_mut() {
            disk.copies.hurry();
            disk.due = Some(Instant::ZERO);
            disk.expire(Instant::ZERO);
        }
        self.disks.look_at(Instant::ZERO);
    }

    /// The next operation for the node's directory.
    pub fn poll_store(&mut self) -> Option<(Ticket, StoreOp)> {
        self.disks.ops.pop_front()
    }

    /// The result of one.
    pub fn stored(&mut self, now: Instant, ticket: Ticket, result: StoreResult) {
        let Some((name, shard, own)) = self.disks.asked.remove(&ticket) else { return };
        if let Some(disk) = self.disks.shard(&name, shard) {
            disk.stored(own, result);
            self.advance(now, &name, shard);
        }
    }

    /// A name that is kept on the disk from now on, or why not, by call.
    pub fn poll_hosted(&mut self) -> Option<(u64, Option<Why>)> {
        self.disks.hosted.pop_front()
    }

    /// A flush that came to nothing.
    pub fn poll_unflushed(&mut self) -> Option<(u64, Why)> {
        self.disks.unflushed.pop()
    }

    /// Tells senders of the messages that were dealt with later than they came.
    pub fn give_credit(&mut self, now: Instant, fx: &mut dyn Effects) {
        for (Writer { way, len, came, .. }, is_kept) in self.disks.dealt.drain(..) {
            let window = self.ways.get_mut(&way).and_then(|it| it.inflow.answered(now, came, len));
            let Way::Lane(lane) = way else { continue };
            if let Some(window) = window.filter(|_| is_kept) {
                fx.allow(lane, Allowance::Spare(window));
            }
            fx.consumed(lane, len);
        }
    }

    /// When disks have to be looked at again.
    pub(super) const fn looks_at(&self) -> Option<Instant> {
        self.disks.look
    }

    /// The node ends: what rests is written now. Else jobs that were done a moment ago would be done again in its next life.
    pub fn leave(&mut self, now: Instant) {
        self.note_groups();
        let disks = self.disks.all.values_mut().flat_map(|shelf| shelf.shards.values_mut());
        disks.for_each(|disk| disk.leave(now));
        self.disks.look_at(now);
    }

    /// Whether something has still to be written.
    pub fn owes(&self) -> bool {
        self.disks.all.values().flat_map(|shelf| shelf.shards.values()).any(Disk::owes)
    }

    /// Notes what is left to do in groups, and what they have put aside. Answers the names whose disks may have something to do.
    fn note_groups(&mut self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        while let Some((name, group, progress)) = self.groups.poll_moved() {
            let name = String::from(name);
            if let Some(disk) = self.disks.of(&name, GROUPS) {
                disk.make();
                disk.copies.group(disk.major, group, &progress);
                names.insert(name);
            } else {
                self.logs.moved(&name, group, progress);
            }
        }
        while let Some(name) = self.groups.poll_lettered() {
            if let Some(disk) = self.disks.of(&name, GROUPS) {
                disk.copies.letters(self.groups.unread(&name));
            }
            names.insert(name);
        }
        names
    }

    /// Time has passed: tries full disks again, closes off logs that rest, and notes what is left to do in groups.
    pub(super) fn settle_disks(&mut self, now: Instant) {
        for name in self.note_groups() {
            self.advance(now, &name, GROUPS);
        }
        if self.disks.look.is_none_or(|at| at > now) {
            return;
        }
        self.disks.look = None;
        let of = |(name, shelf): (&String, &Shelf)| (name.clone(), shelf.shards.keys().copied().collect());
        let all: Vec<(String, Vec<Shard>)> = self.disks.all.iter().map(of).collect();
        for (name, shards) in all {
            for shard in shards {
                if let Some(disk) = self.disks.shard(&name, shard) {
                    disk.expire(now);
                }
                self.advance(now, &name, shard);
            }
        }
    }

    /// Takes in what a log has found out.
    fn hear(&mut self, now: Instant, name: &str, shard: Shard) {
        while let Some(news) = self.disks.shard(name, shard).and_then(Disk::poll) {
            self.learn(now, name, shard, news);
        }
    }

    /// The same of the log of the groups, for which the events that they read wait.
    fn hear_groups(&mut self, now: Instant, name: &str) {
        let wanted = self.disks.shard(name, SHARD).map_or(0, |disk| disk.waits_for());
        if let Some(disk) = self.disks.shard(name, GROUPS) {
            disk.copies.want(wanted);
        }
        self.hear(now, name, GROUPS);
        let Some(shelf) = self.disks.all.get_mut(name) else { return };
        let is_closing = matches!(shelf.stage, Stage::Closing(_));
        let counts = shelf.shards.get(&GROUPS).map(|disk| (disk.copies.changes, disk.has_noted(is_closing)));
        if let (Some(disk), Some(counts)) = (shelf.shards.get_mut(&SHARD), counts) {
            (disk.changes, disk.noted) = counts;
        }
    }

    /// Goes on with a shard, as something happened to it. The log of the groups and that of their events go on together.
    pub(super) fn advance(&mut self, now: Instant, name: &str, shard: Shard) {
        let shard = if shard == GROUPS { SHARD } else { shard };
        if shard == SHARD {
            self.hear_groups(now, name);
        }
        self.hear(now, name, shard);
        let Some(shelf) = self.disks.all.get_mut(name) else { return };
        let Stage::Closing(next) = &mut shelf.stage else {
            self.disks.ask(now, name, GROUPS);
            return self.disks.ask(now, name, shard);
        };
        let mut is_over = true;
        for disk in shelf.shards.values_mut() {
            is_over &= disk.close();
        }
        if is_over {
            let next = next.take();
            self.disks.forget(name);
            if let Some((call, hosting)) = next {
                self.restore(now, call, name.into(), hosting);
            }
            return;
        }
        let shards: Vec<Shard> = shelf.shards.keys().copied().collect();
        shards.into_iter().for_each(|shard| self.disks.ask(now, name, shard));
    }

    fn learn(&mut self, now: Instant, name: &str, shard: Shard, news: News) {
        let unix = self.disks.unix(now);
        let Some(shelf) = self.disks.all.get_mut(name) else { return };
        match (&mut shelf.stage, news) {
            (Stage::Opening(_), News::Was(first, run)) if shard == GROUPS => {
                if let Some(disk) = shelf.shards.get_mut(&GROUPS) {
                    disk.copies.has(first, &run);
                }
            }
            (Stage::Opening(opening), News::Was(first, run)) => {
                opening.store.restore(now, unix, shard, (first, run));
            }
            (Stage::Opening(opening), News::Had(from, life, high)) if shard != GROUPS => {
                opening.store.had(from, life, shard, high)
            }
            (Stage::Opening(opening), News::Stands(next, major)) => {
                if shard == SHARD {
                    opening.next = next;
                }
                if shard != GROUPS {
                    if next > 1 {
                        opening.store.resume(shard, next);
                    }
                    opening.major = opening.major.max(major);
                }
                opening.left.remove(&shard);
                if opening.left.is_empty() {
                    self.restored(now, name);
                }
            }
            (Stage::Opening(opening), News::Failed) => {
                let call = opening.call;
                self.disks.hosted.push_back((call, Some(Why::Disk)));
                self.disks.forget(name);
            }
            (Stage::Open, News::Kept(taken)) if shard != GROUPS => self.kept(now, name, shard, taken),
            (_, News::Failed) => self.spoilt(name, shard),
            // Who closes a name waits for no answer, and a new shard begins with nothing.
            _ => {}
        }
    }

    /// Everything was read: others may use it now.
    fn restored(&mut self, now: Instant, name: &str) {
        let Some(shelf) = self.disks.all.get_mut(name) else { return };
        let Stage::Opening(opening) = mem::replace(&mut shelf.stage, Stage::Open) else { return };
        let Opening { call, hosting, mut store, major, next, .. } = *opening;
        store.restored(now);
        match major {
            Some(major) => store.continues(major),
            // Nothing of an earlier time is on this disk.
            None => store.began = Some(now),
        }
        let major = store.at(0).major;
        shelf.shards.values_mut().for_each(|disk| disk.begins(major));
        // Where readers stand has to mean the same in the next life, also before the first event.
        shelf.shards.get_mut(&SHARD).into_iter().for_each(Disk::make);
        if let Some(Disk { copies, .. }) = shelf.shards.get_mut(&GROUPS) {
            let mut places = copies.places(major);
            for (mark, progress) in &mut places {
                // The last events were damaged, and others will get their numbers.
                if progress.end_before(next) {
                    copies.group(major, *mark, progress);
                }
            }
            self.groups.outlive(name, places);
            self.groups.recover(name, |event| {
                let at = Position::new(major, event);
                copies.letter(at).map(|copy| (at, copy))
            });
            copies.letters(self.groups.unread(name));
        }
        self.disks.look_at(Instant::ZERO);
        self.topics.insert(name.into(), Topic { store, hosting, waiting: BTreeSet::new() });
        self.disks.hosted.push_back((call, None));
    }

    /// Events are durable: readers get them, and their writer hears of it.
    fn kept(&mut self, now: Instant, name: &str, shard: Shard, taken: Taken) {
        let Some(topic) = self.topics.get_mut(name) else { return };
        if let Some(run) = taken.run {
            topic.store.keep(now, shard, run);
            if let Some(disk) = self.disks.of(name, shard) {
                disk.release(topic.store.oldest(shard));
            }
            wake(&mut topic.waiting, &mut self.ways, &mut self.busy, shard);
        }
        let Some(writer) = taken.writer else { return };
        self.answer(writer, Ok(None));
        let Some(shelf) = self.disks.all.get_mut(name) else { return };
        let dealt = shelf.shards.get(&shard).map_or(0, |disk| disk.dealt);
        let mut done = Vec::new();
        shelf.flushes.retain_mut(|(call, left)| {
            if left.get(&shard).is_some_and(|upto| *upto <= dealt) {
                left.remove(&shard);
            }
            if left.is_empty() {
                done.push(*call);
            }
            !left.is_empty()
        });
        done.into_iter().for_each(|call| _ = self.flush_readers(call, name));
    }

    /// A disk is of no use any more: what waits for it was promised to nobody.
    fn spoilt(&mut self, name: &str, shard: Shard) {
        let Some(shelf) = self.disks.all.get_mut(name) else { return };
        if shard == GROUPS {
            // Else all later jobs would be done again after a restart, and nobody would know.
            shelf.shards.get_mut(&SHARD).into_iter().for_each(Disk::fail);
        }
        let flushes = mem::take(&mut shelf.flushes).into_iter().map(|(call, _)| (call, Why::Disk));
        self.disks.unflushed.extend(flushes);
        let lost: Vec<Taken> = shelf.shards.get_mut(&shard).into_iter().flat_map(Disk::give_up).collect();
        for writer in lost.into_iter().filter_map(|taken| taken.writer) {
            self.answer(writer, Err(Why::Disk));
        }
    }

    /// Tells a writer what became of its events: they are kept, perhaps not behind a position, or they are refused.
    pub(super) fn answer(&mut self, writer: Writer, outcome: Result<Option<Position>, Why>) {
        let Writer { way, link, upto, .. } = writer;
        self.disks.dealt.push((writer, outcome.is_ok()));
        let Some(served) = self.ways.get_mut(&way) else { return };
        match outcome {
            Ok(end) => _ = served.links.insert((link, false), Frame::Appended { link, upto, end }),
            Err(why) => served.end_link(link, why),
        }
        self.busy.insert(way);
        self.weigh(way);
    }

    /// A flush waits first until what was written before is durable. Whether it does.
    pub(super) fn waits_for_disk(&mut self, call: u64, name: &str) -> Result<bool, Why> {
        let is_open = |shelf: &&mut Shelf| matches!(shelf.stage, Stage::Open);
        let Some(shelf) = self.disks.all.get_mut(name).filter(is_open) else { return Ok(false) };
        if !shelf.shards.values().all(Disk::is_well) {
            return Err(Why::Disk);
        }
        let behind = shelf.shards.iter().filter(|(_, disk)| disk.came > disk.dealt);
        let left: BTreeMap<Shard, u64> = behind.map(|(shard, disk)| (*shard, disk.came)).collect();
        let waits = !left.is_empty();
        if waits {
            shelf.flushes.push((call, left));
        }
        Ok(waits)
    }

    /// Whether events of a name are on their way to the disk.
    pub(super) fn is_writing(&self, name: &str) -> bool {
        let shelf = self.disks.all.get(name);
        shelf.is_some_and(|shelf| shelf.shards.values().any(|disk| disk.came > disk.dealt))
    }

    /// Nobody waits for a flush any more.
    pub(super) fn unflush_disks(&mut self, call: u64) {
        self.disks.all.values_mut().for_each(|shelf| shelf.flushes.retain(|(of, _)| *of != call));
    }
}
