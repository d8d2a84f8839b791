//! Groups of readers: each event goes to one of them, and to another one if that one does not do it.
//!
//! This is the machine: whose an event is, by its number. What it says lies in the log. `docs/protocol/bus-mesh.md` has the table.

mod progress;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::ops::Range;

use super::Way;
use super::wire::{MAX_OPEN, Why, Work};
use crate::bus::{MAX_EVENT, Position};
use crate::identity::EntityId;
use crate::log::Run;
use crate::time::{Duration, Instant};

use progress::Left;
pub(super) use progress::Progress;

/// How long a reader has for an event, from when it got it and again from when it says that it works on it.
const LEASE: Duration = Duration::from_secs(30);
/// How long an event may be on its way to a reader: the longest one arrives at 30 kbit/s. A lane may stand still while its peer lives.
const TRANSIT: Duration = Duration::from_secs(300);
/// How many may fail at an event. Then it is put aside.
const TRIES: u8 = 5;
/// The first waiting event that was lent so often fails once more whenever its lender ends. Its reader may be in the same program, and end that before
/// anybody has noted that it began. Readers begin them in turn, so those behind it were only fetched ahead.
const SUSPECT: u32 = 2 * TRIES as u32;
/// A group tells that it has passed events, which it does not want or which gave way, when they are one for so many open ones: it tells all of those each time.
const PASSED: u64 = 16;
/// The longest pause before another reader gets an event.
const MAX_PAUSE: Duration = Duration::from_secs(24 * 3600);
/// In nanoseconds. After a restart pauses are known to the minute.
const MINUTE: u64 = 60_000_000_000;
/// Groups of a log; one more takes the place of one that had no reader for [`IDLE`], or is refused. Whoever began some may begin another one
/// while he has less than half of what others leave free: so one reader does not have them all. Beyond that only his own give way.
/// Each log has its own room, as it may have its own guard.
const MAX_GROUPS: usize = 256;
/// Groups of a durable log of which the next life knows what is left to do, those that are away among them.
pub(super) const MAX_PLACES: usize = 2 * MAX_GROUPS;
/// Of so many this life does; of more, those furthest behind begin with the oldest event. Too few can be begun within [`IDLE`] to push out one
/// of the last life, so its readers have that long to come back.
const MAX_KNOWN: usize = MAX_PLACES + MAX_GROUPS;
/// What is left to do in a group that is in use is told again when so many others were begun, even if it had no job: the place that was
/// told longest ago is forgotten first. With those that were there, they are fewer than [`MAX_PLACES`].
const RETELL: u64 = MAX_GROUPS as u64 / 2;
/// A group without readers keeps its place for so long.
const IDLE: Duration = Duration::from_secs(3600);
/// Events of a log that were put aside, and their bytes; with more some [give way](Asides::next_to_go).
const MAX_ASIDE: usize = 1024;
const MAX_ASIDE_BYTES: usize = 4 << 20;

/// A read: its way, and its number there.
pub(super) type Reader = (Way, u64);

/// Who has what an earlier life of the node lent: nobody knows.
const SOMEBODY: EntityId = EntityId([0; 32]);

/// Of an event that somebody had and that is not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It goes to whoever takes next.
    Waiting,
    /// The same, when its pause is over.
    Paused,
    /// A reader has it, and did not begin.
    Lent,
    /// A reader works on it.
    Begun,
    /// Too many failed at it.
    Failed,
}

/// What happens to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Happens {
    Said(Work),
    /// Its time, or its pause, is over.
    Over,
    /// Its reader takes no more.
    Left,
    /// Its reader is gone.
    Gone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Then {
    /// Nothing: it comes too late, or too early.
    Stays,
    Done,
    Begun,
    Waits,
    /// One more failed at it; the next one has to wait for so long.
    Fails(Duration),
}

impl State {
    /// The table.
    fn then(self, happens: Happens) -> Then {
        match (self, happens) {
            (_, Happens::Said(Work::Done)) if planted!(DoneComesBack) => Then::Waits,
            (Self::Begun, Happens::Gone | Happens::Over) if planted!(HeldForEver) => Then::Stays,
            (_, Happens::Said(Work::Done)) => Then::Done,
            (Self::Lent | Self::Begun, Happens::Said(Work::GoesOn)) => Then::Begun,
            (Self::Lent | Self::Begun, Happens::Said(Work::Later(micros))) => {
                Then::Fails(Duration::from_micros(micros).min(MAX_PAUSE))
            }
            // Perhaps because of it, even if nobody heard that it began.
            (Self::Lent | Self::Begun, Happens::Gone) | (Self::Begun, Happens::Over) => {
                Then::Fails(Duration::ZERO)
            }
            // Nobody tried.
            (Self::Lent | Self::Paused, Happens::Over)
            | (Self::Lent, Happens::Left)
            | (Self::Lent | Self::Begun, Happens::Said(Work::Untried)) => Then::Waits,
            (Self::Begun, Happens::Left) | (Self::Waiting | Self::Paused | Self::Failed, _) => Then::Stays,
        }
    }
}

#[derive(Debug)]
struct Open {
    state: State,
    /// Of a pause, or of the reader's time.
    until: Instant,
    /// Who has it, or had it last.
    reader: Reader,
    who: EntityId,
    /// How often it was lent, and how many failed at it.
    lent: u32,
    failed: u8,
}

#[derive(Debug)]
struct Group {
    /// The log, and the mark of the rest: the name, and the names of events that it wants. Who asks for others is in another group.
    topic: String,
    of: [u8; 16],
    name: String,
    /// None, too, if nobody came back to it yet.
    names: Vec<String>,
    /// Who began it, or came back first.
    by: EntityId,
    /// Number of the first event that nobody had.
    next: u64,
    /// How many before it gave way before they were done.
    lost: u64,
    open: BTreeMap<u64, Open>,
    /// Those of them that go to whoever takes next.
    waiting: BTreeSet<u64>,
    readers: BTreeMap<Reader, Held>,
    /// Since when it has none.
    idle: Instant,
    /// How many groups were begun when what is left to do in it was told last; 0 if that was in an earlier life.
    told: u64,
    /// How many events it has [passed](PASSED) since.
    passed: u64,
}

/// What a reader has.
#[derive(Debug, Default)]
struct Held {
    events: BTreeSet<u64>,
    /// It takes no more.
    left: bool,
    /// The time of one was over, so perhaps it hangs: until then it gets no other, unless it says something.
    rests: Option<Instant>,
}

impl Group {
    /// A reader that takes no more stays for as long as it has something.
    fn forget_if_done(&mut self, reader: Reader, now: Instant) {
        if self.readers.get(&reader).is_some_and(|held| held.left && held.events.is_empty()) {
            self.readers.remove(&reader);
            self.idle = now;
        }
    }
}

/// An event that nobody could do.
#[derive(Clone, Debug)]
pub(super) struct Aside {
    /// Rises with each of a log.
    pub number: u64,
    /// The mark of its group, and the name of that.
    of: [u8; 16],
    pub group: String,
    pub at: Position,
    pub run: Run,
}

#[derive(Debug, Default)]
struct Asides {
    came: u64,
    /// Whoever runs the node has dealt with all up to this number.
    dealt: u64,
    all: VecDeque<Aside>,
    bytes: usize,
}

impl Asides {
    /// The place of the one that gives way: the oldest, if it was dealt with, else the oldest of the name that has most of what is short. So
    /// who may read one name, and fails at its events, leaves the others their share.
    fn next_to_go(&self) -> Option<usize> {
        if self.all.front()?.number <= self.dealt {
            return Some(0);
        }
        let mut names: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
        for (place, one) in self.all.iter().enumerate() {
            let (has, _) = names.entry(one.run.name()).or_insert((0, place));
            *has += if self.bytes > MAX_ASIDE_BYTES { one.run.bytes() } else { 1 };
        }
        names.into_values().min_by_key(|&(has, oldest)| (Reverse(has), oldest)).map(|(_, oldest)| oldest)
    }

    /// Events of a group with which nobody dealt yet.
    fn left(&self, of: [u8; 16]) -> impl Iterator<Item = Left> {
        let left = self.all.iter().filter(move |one| one.number > self.dealt && one.of == of);
        let lent = TRIES.into();
        left.map(move |one| Left { event: one.at.minor, lent, failed: TRIES, begun: false, until: 0 })
    }
}

/// What a log has of a group beside its events: of its name, and of the names that it wants.
fn mark(name: &str, names: &[String]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new();
    for part in core::iter::once(name).chain(names.iter().map(String::as_str)) {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part.as_bytes());
    }
    hasher.finalize().as_bytes().first_chunk().copied().unwrap_or_default()
}

/// What a reader gets next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// This one, at which another one failed.
    Again(u64),
    /// New ones from here on, at most so many.
    New(u64, u32),
}

/// What is left to do in the groups of a log, by their marks.
pub(super) type Places = BTreeMap<[u8; 16], Progress>;

/// See the module.
#[derive(Debug)]
pub(super) struct Groups {
    /// By number, which rises with each.
    all: BTreeMap<u64, Group>,
    /// Their numbers, by log.
    numbers: BTreeMap<String, BTreeSet<u64>>,
    came: u64,
    /// Groups that were begun in this life, from [`RETELL`] on.
    begun: u64,
    /// When which event of which group has waited long enough, or its reader.
    due: BTreeSet<(Instant, u64, u64)>,
    /// Readers that get nothing until then, and their groups.
    rests: BTreeSet<(Instant, u64, Reader)>,
    /// Groups that have something for whoever waits.
    back: BTreeSet<u64>,
    /// Readers that have room again.
    free: Vec<Reader>,
    /// Events that are to be put aside: group and number.
    failed: BTreeSet<(u64, u64)>,
    /// Of logs that outlive the node's life: what is left to do in each group, by its mark,
    places: BTreeMap<String, Places>,
    /// and groups for which that may have changed.
    moved: BTreeSet<u64>,
    /// By log.
    aside: BTreeMap<String, Asides>,
    /// Logs that outlive the node's life, of which other events are [unread](Self::unread) now.
    lettered: BTreeSet<String>,
    now: Instant,
    /// When that was zero, in nanoseconds since 1970, as far as is known.
    pub began: u64,
}

impl Groups {
    pub const fn new() -> Self {
        Self {
            all: BTreeMap::new(),
            numbers: BTreeMap::new(),
            came: 0,
            begun: RETELL,
            due: BTreeSet::new(),
            rests: BTreeSet::new(),
            back: BTreeSet::new(),
            free: Vec::new(),
            failed: BTreeSet::new(),
            places: BTreeMap::new(),
            moved: BTreeSet::new(),
            aside: BTreeMap::new(),
            lettered: BTreeSet::new(),
            now: Instant::ZERO,
            began: 0,
        }
    }

    /// The same in this life of the node, a time in microseconds: no group has a number that one had in an earlier life. A reader that has
    /// something from then would else speak of what others have now.
    pub const fn in_life(mut self, life: u64) -> Self {
        self.came = life;
        self
    }

    /// Lets a reader into a group, by log, name and the names that it wants. A new one begins with the event `next`.
    pub fn join(
        &mut self,
        (reader, who): (Reader, EntityId),
        (topic, name, names): (&str, &str, &[String]),
        next: u64,
    ) -> Result<u64, Why> {
        let of = mark(name, names);
        let known = self.of_log(topic).find(|(_, group)| group.of == of);
        let id = match known.map(|(id, _)| id) {
            Some(id) => id,
            None => self.make(who, (topic, name, of), next)?,
        };
        if let Some(group) = self.all.get_mut(&id) {
            if group.by == SOMEBODY {
                (group.by, group.names) = (who, names.to_vec());
            }
            group.readers.entry(reader).or_default().left = false;
        }
        Ok(id)
    }

    /// The groups of a log, with their numbers.
    fn of_log(&self, topic: &str) -> impl Iterator<Item = (u64, &Group)> + use<'_> {
        self.numbers.get(topic).into_iter().flatten().filter_map(|id| Some((*id, self.all.get(id)?)))
    }

    /// Makes room for a group, and begins it where it was, or else with the event `next`.
    fn make(
        &mut self,
        who: EntityId,
        (topic, name, of): (&str, &str, [u8; 16]),
        next: u64,
    ) -> Result<u64, Why> {
        let is_idle = |group: &Group| {
            group.readers.is_empty() && (group.by == SOMEBODY || self.now.since(group.idle) >= IDLE)
        };
        let own = self.of_log(topic).filter(|(_, group)| group.by == who).count();
        let others = self.of_log(topic).filter(|(_, group)| group.by != who && !is_idle(group)).count();
        let has_his_share = own > 0 && own >= (MAX_GROUPS - others) / 2;
        if has_his_share || self.of_log(topic).count() >= MAX_GROUPS {
            let idle =
                self.of_log(topic).filter(|(_, group)| is_idle(group) && (!has_his_share || group.by == who));
            let oldest = idle.min_by_key(|(_, group)| group.idle).ok_or(Why::Full)?.0;
            self.all.remove(&oldest);
            self.numbers.entry(topic.into()).or_default().remove(&oldest);
        }
        let is_due = |group: &Group| !is_idle(group) && self.begun - group.told >= RETELL;
        let due: Vec<u64> = self.of_log(topic).filter(|(_, group)| is_due(group)).map(|(id, _)| id).collect();
        due.into_iter().for_each(|id| self.moves(id));
        (self.came, self.begun) = (self.came + 1, self.begun + 1);
        let place = self.places.get(topic).and_then(|places| places.get(&of)).cloned();
        let anew = Progress { next, group: self.came, name: name.into(), lost: 0, open: Vec::new() };
        Ok(self.begin(topic, of, place.unwrap_or(anew)))
    }

    /// Begins a group, or goes on with it: whoever works on an event has his time again. What gave way meanwhile is lost.
    fn begin(&mut self, topic: &str, of: [u8; 16], progress: Progress) -> u64 {
        let Progress { next, group: mut id, name, lost, open: left } = progress;
        // Where the clock is behind, a life begins right after the last one, among the numbers of that.
        while self.all.contains_key(&id) {
            self.came += 1;
            id = self.came;
        }
        let (mut open, mut waiting) = (BTreeMap::new(), BTreeSet::new());
        let mut is_first = true;
        for Left { event, lent, failed, begun, until } in left {
            let until = Instant::from_nanos(until.saturating_mul(MINUTE).saturating_sub(self.began));
            let is_suspect = lent >= SUSPECT && failed < TRIES && !begun && until <= self.now;
            let failed = failed + u8::from(is_suspect && core::mem::take(&mut is_first));
            let (state, until) = if failed >= TRIES {
                self.failed.insert((id, event));
                (State::Failed, until)
            } else if begun {
                (State::Begun, self.now + LEASE)
            } else if until > self.now {
                (State::Paused, until.min(self.now + MAX_PAUSE))
            } else {
                waiting.insert(event);
                (State::Waiting, until)
            };
            if matches!(state, State::Begun | State::Paused) {
                self.due.insert((until, id, event));
            }
            let reader = (Way::Local(0), 0);
            open.insert(event, Open { state, until, reader, who: SOMEBODY, lent, failed });
        }
        self.numbers.entry(topic.into()).or_default().insert(id);
        let (topic, names, idle) = (topic.into(), Vec::new(), self.now);
        let readers = BTreeMap::new();
        let (by, told, passed) = (SOMEBODY, 0, 0);
        let group =
            Group { topic, of, name, names, by, next, lost, open, waiting, readers, idle, told, passed };
        self.all.insert(id, group);
        id
    }

    /// The names that a group wants; none: all of its log, or there is no such group.
    pub fn names(&self, id: u64) -> &[String] {
        self.all.get(&id).map_or(&[], |group| &group.names)
    }

    /// The one name or pattern that a group wants, found by the name of one of its events: after a restart only its mark is known, until a
    /// reader comes back.
    pub fn wants(&self, id: u64, name: &str) -> Option<String> {
        let group = self.all.get(&id)?;
        let patterns = name.match_indices('/').map(|(at, _)| format!("{}*", &name[..=at]));
        let mut all = core::iter::once(String::from(name)).chain(patterns);
        all.find(|on| mark(&group.name, core::slice::from_ref(on)) == group.of)
    }

    /// Whether a group reads this log.
    pub fn reads(&self, id: u64, topic: &str) -> bool {
        self.all.get(&id).is_some_and(|group| group.topic == topic)
    }

    /// How many more events a reader may have that wants `most` at a time.
    pub fn room(&self, id: u64, reader: Reader, most: u32) -> u32 {
        let held = self.all.get(&id).and_then(|group| group.readers.get(&reader));
        let held = held.filter(|held| held.rests.is_none());
        held.map_or(0, |held| most.saturating_sub(held.events.len() as u32))
    }

    /// A reader behind a way said something of an event that had been lent so often: it gets events again. If others have the event by now,
    /// nobody knows which reader it was, and all behind that way do.
    pub fn speaks(&mut self, id: u64, way: Way, (event, lent): (u64, u32)) {
        let Some(group) = self.all.get_mut(&id) else { return };
        let open = group.open.get(&event).filter(|open| open.lent == lent && open.reader.0 == way);
        let (first, last) = open.map_or((0, u64::MAX), |open| (open.reader.1, open.reader.1));
        for (reader, held) in group.readers.range_mut((way, first)..=(way, last)) {
            if let Some(until) = held.rests.take() {
                self.rests.remove(&(until, id, *reader));
                self.free.push(*reader);
            }
        }
    }

    /// What a reader with room gets. If an event is `gone`, that answers the next one that is not; those between count as [lost](Self::lost).
    pub fn turn(&mut self, id: u64, gone: impl Fn(u64) -> Option<u64>) -> Turn {
        let Some(group) = self.all.get_mut(&id) else { return Turn::New(1, 0) };
        let mut lost = 0;
        while let Some(first) = group.waiting.first().copied().filter(|first| gone(*first).is_some()) {
            group.waiting.remove(&first);
            group.open.remove(&first);
            lost += 1;
        }
        while let Some(upto) = gone(group.next) {
            lost += upto - group.next;
            group.next = upto;
        }
        group.lost = group.lost.saturating_add(lost);
        let turn = match group.waiting.first() {
            Some(first) => Turn::Again(*first),
            None => Turn::New(group.next, MAX_OPEN.saturating_sub(group.open.len()) as u32),
        };
        if lost > 0 {
            // The others hear of it, too, and may have new ones now.
            self.back.insert(id);
            self.has_passed(id, lost);
        }
        turn
    }

    /// How many events gave way before anybody in a group had done them, ever.
    pub fn lost(&self, id: u64) -> u64 {
        self.all.get(&id).map_or(0, |group| group.lost)
    }

    /// All new events before this one were lent, or nobody wants them.
    pub fn passed(&mut self, id: u64, next: u64) {
        let Some(group) = self.all.get_mut(&id) else { return };
        let count = next.saturating_sub(group.next);
        group.next += count;
        self.has_passed(id, count);
    }

    /// The next lender would pass them again.
    fn has_passed(&mut self, id: u64, count: u64) {
        let Some(group) = self.all.get_mut(&id) else { return };
        group.passed = group.passed.saturating_add(count);
        if group.passed >= group.open.len() as u64 / PASSED {
            self.moves(id);
        }
    }

    /// A reader gets events: on a lane, when they have [arrived](Self::arrived). Answers how often they were lent, with this time.
    pub fn lend(
        &mut self,
        now: Instant,
        id: u64,
        (reader, who): (Reader, EntityId),
        events: Range<u64>,
    ) -> u32 {
        let Some(group) = self.all.get_mut(&id) else { return 0 };
        let time = if matches!(reader.0, Way::Lane(_)) { TRANSIT } else { LEASE };
        let (until, mut times) = (now + time, 0);
        let held = group.readers.entry(reader).or_default();
        for event in events {
            let (lent, failed) = group.open.get(&event).map_or((0, 0), |open| (open.lent, open.failed));
            times = lent.saturating_add(1);
            let open = Open { state: State::Lent, until, reader, who, lent: times, failed };
            group.open.insert(event, open);
            if !planted!(LentTwice) {
                group.waiting.remove(&event);
            }
            held.events.insert(event);
            self.due.insert((until, id, event));
        }
        self.moves(id);
        times
    }

    /// What a reader was lent of these events has come to its node: its time begins.
    pub fn arrived(&mut self, now: Instant, id: u64, reader: Reader, events: Range<u64>) {
        let Some(group) = self.all.get_mut(&id) else { return };
        for (event, open) in group.open.range_mut(events) {
            if open.state == State::Lent && open.reader == reader {
                self.due.remove(&(open.until, id, *event));
                open.until = now + LEASE;
                self.due.insert((open.until, id, *event));
            }
        }
    }

    /// What somebody says of an event that it had when it had been lent so often. Whether that counts.
    pub fn said(
        &mut self,
        now: Instant,
        id: u64,
        (event, lent, who): (u64, u32, &EntityId),
        work: Work,
    ) -> bool {
        let Some(group) = self.all.get_mut(&id) else { return false };
        let Some(open) = group.open.get_mut(&event) else {
            // It says so again, as it did not get the answer.
            return work == Work::Done && event < group.next;
        };
        // Nobody else may have had it since.
        if open.lent != lent || open.who != *who && open.who != SOMEBODY {
            return false;
        }
        open.who = *who;
        self.happens(now, id, event, Happens::Said(work))
    }

    /// How many have failed at an event. One that nobody gets again has had all its attempts.
    pub fn failures(&self, id: u64, event: u64) -> u8 {
        self.all.get(&id).and_then(|group| group.open.get(&event)).map_or(TRIES, |open| open.failed)
    }

    /// Whether nobody in a group gets anything until a pause is over: it has as many events as it may, and all are paused.
    pub fn is_stalled(&self, id: u64) -> bool {
        self.all.get(&id).is_some_and(|group| {
            group.open.len() >= MAX_OPEN && group.open.values().all(|open| open.state == State::Paused)
        })
    }

    /// What a reader did not begin goes to others, as it takes no more.
    pub fn give_back(&mut self, id: u64, reader: Reader) {
        let held = self.all.get(&id).and_then(|group| group.readers.get(&reader));
        for event in held.map(|held| held.events.clone()).unwrap_or_default() {
            self.happens(self.now, id, event, Happens::Left);
        }
    }

    /// A reader takes no more. It may still do what it has.
    pub fn leave(&mut self, id: u64, reader: Reader) {
        let Some(group) = self.all.get_mut(&id) else { return };
        if let Some(held) = group.readers.get_mut(&reader) {
            held.left = true;
        }
        group.forget_if_done(reader, self.now);
    }

    /// A way is closed: all that its readers have goes to others.
    pub fn closed(&mut self, way: Way) {
        let mut gone = Vec::new();
        for (id, group) in &mut self.all {
            for (_, held) in group.readers.range_mut((way, 0)..=(way, u64::MAX)) {
                held.left = true;
                // Readers begin them in turn, so only the next one may be why it is gone. Else an event that ends each of its readers would
                // have all put aside that lie behind it.
                let mut next = true;
                for event in &held.events {
                    let is_lent = group.open.get(event).is_some_and(|open| open.state == State::Lent);
                    let is_tried = !is_lent || core::mem::take(&mut next);
                    gone.push((*id, *event, if is_tried { Happens::Gone } else { Happens::Left }));
                }
            }
        }
        for (id, event, what) in gone {
            self.happens(self.now, id, event, what);
        }
    }

    /// Time has passed.
    pub fn expire(&mut self, now: Instant) {
        self.now = now;
        while let Some((_, id, event)) = self.due.first().copied().filter(|(at, ..)| *at <= now) {
            self.due.pop_first();
            self.happens(now, id, event, Happens::Over);
        }
        while let Some((_, id, reader)) = self.rests.first().copied().filter(|(at, ..)| *at <= now) {
            self.rests.pop_first();
            let held = self.all.get_mut(&id).and_then(|group| group.readers.get_mut(&reader));
            held.into_iter().for_each(|held| held.rests = None);
            self.free.push(reader);
        }
    }

    /// Whether anything came of it.
    fn happens(&mut self, now: Instant, id: u64, event: u64, what: Happens) -> bool {
        let Some(group) = self.all.get_mut(&id) else { return false };
        let was_full = group.open.len() >= MAX_OPEN;
        let Some(open) = group.open.get_mut(&event) else { return false };
        let then = open.state.then(what);
        if then == Then::Stays {
            return false;
        }
        self.due.remove(&(open.until, id, event));
        let (reader, lies) = (open.reader, what == Happens::Over);
        let until = match then {
            Then::Stays | Then::Done => None,
            Then::Begun => {
                open.state = State::Begun;
                Some(now + LEASE)
            }
            Then::Waits => {
                open.state = State::Waiting;
                None
            }
            Then::Fails(pause) => {
                open.failed += 1;
                open.state = if open.failed >= TRIES + u8::from(planted!(SixthTry)) {
                    State::Failed
                } else if pause.is_zero() {
                    State::Waiting
                } else {
                    State::Paused
                };
                (open.state == State::Paused).then_some(now + pause)
            }
        };
        if let Some(until) = until {
            open.until = until;
            self.due.insert((until, id, event));
        }
        let state = open.state;
        if then == Then::Done {
            group.open.remove(&event);
            group.waiting.remove(&event);
            if was_full {
                self.back.insert(id);
            }
        } else if state == State::Waiting {
            group.waiting.insert(event);
            self.back.insert(id);
        } else if state == State::Failed && !planted!(AsideSilent) {
            self.failed.insert((id, event));
        }
        let held = group.readers.get_mut(&reader).filter(|_| then != Then::Begun);
        if let Some(held) = held
            && held.events.remove(&event)
        {
            // Else it would get this one again and again, as long as the others have something to do.
            if lies && held.rests.is_none() {
                held.rests = Some(now + LEASE);
                self.rests.insert((now + LEASE, id, reader));
            }
            self.free.push(reader);
            group.forget_if_done(reader, self.now);
        }
        self.moves(id);
        true
    }

    /// The next event that is to be put aside: its group, its number, its log and the names that the group wants.
    pub fn poll_failed(&mut self) -> Option<(u64, u64, &str, &[String])> {
        while let Some((id, event)) = self.failed.pop_first() {
            if self.all.contains_key(&id) {
                return self.all.get(&id).map(|group| (id, event, &*group.topic, &*group.names));
            }
        }
        None
    }

    /// A log outlives this life of the node, and an earlier one left its groups there.
    pub fn outlive(&mut self, topic: &str, places: Places) {
        let places = if planted!(JobsForgotten) { Places::new() } else { places };
        // Whoever had something may speak of it before anybody takes more.
        let mut all: Vec<_> = places.iter().collect();
        // There may not be room for all. Most of those that have nothing left never come back.
        all.sort_by_key(|(_, progress)| (!progress.has_unread(), progress.open.is_empty()));
        for (of, progress) in all.into_iter().take(MAX_GROUPS.saturating_sub(self.of_log(topic).count())) {
            self.begin(topic, *of, progress.clone());
        }
        self.places.insert(topic.into(), places);
    }

    /// Puts aside again what an earlier life had copies of. The log may not have these events any more.
    pub fn recover(&mut self, topic: &str, copy: impl Fn(u64) -> Option<(Position, Run)>) {
        let failed: Vec<_> = self.failed.iter().copied().filter(|(id, _)| self.reads(*id, topic)).collect();
        for (id, event) in failed {
            if let Some(found) = copy(event) {
                self.failed.remove(&(id, event));
                self.put_aside(id, event, Some(found));
            }
        }
    }

    /// The events of a log that were put aside, and with which nobody dealt yet.
    pub fn unread(&self, topic: &str) -> impl Iterator<Item = (Position, &Run)> + use<'_> {
        self.aside.get(topic).into_iter().flat_map(|asides| {
            asides.all.iter().filter(move |one| one.number > asides.dealt).map(|one| (one.at, &one.run))
        })
    }

    /// A log of which those have changed, if it outlives the node's life.
    pub fn poll_lettered(&mut self) -> Option<String> {
        self.lettered.pop_first()
    }

    /// There may be something else left to do in it for the next life.
    fn moves(&mut self, id: u64) {
        if !self.places.is_empty() {
            self.moved.insert(id);
        }
    }

    /// A group in which something else is left to do than was told last: its log, its mark, and what is left.
    pub fn poll_moved(&mut self) -> Option<(&str, [u8; 16], Progress)> {
        while let Some(id) = self.moved.pop_first() {
            let Some(group) = self.all.get(&id) else { continue };
            let Some(places) = self.places.get_mut(&group.topic) else { continue };
            let (of, asides) = (group.of, self.aside.get(&group.topic));
            let left = |(event, open): (&u64, &Open)| {
                let until = self.began.saturating_add(open.until.as_nanos()).div_ceil(MINUTE);
                let until = if open.state == State::Paused { until } else { 0 };
                let (lent, failed, begun) = (open.lent, open.failed, open.state == State::Begun);
                Left { event: *event, lent, failed, begun, until }
            };
            let mut open: Vec<Left> = group.open.iter().map(left).collect();
            // In the next life they are put aside again, and told.
            open.extend(asides.into_iter().flat_map(|asides| asides.left(of)));
            open.sort_unstable_by_key(|left| left.event);
            open.dedup_by_key(|left| left.event);
            let progress =
                Progress { next: group.next, group: id, name: group.name.clone(), lost: group.lost, open };
            let is_fresh = places.len() <= MAX_GROUPS || self.begun - group.told < RETELL;
            if is_fresh && places.get(&of) == Some(&progress) {
                continue;
            }
            places.insert(of, progress.clone());
            if places.len() > MAX_KNOWN {
                let here = self.numbers.get(&group.topic).into_iter().flatten();
                let here: BTreeSet<_> = here.filter_map(|id| Some(self.all.get(id)?.of)).collect();
                let away = places.iter().filter(|(of, _)| !here.contains(*of));
                if let Some(last) = away.min_by_key(|(_, place)| place.next).map(|(of, _)| *of) {
                    places.remove(&last);
                }
            }
            let group = self.all.get_mut(&id)?;
            (group.told, group.passed) = (self.begun, 0);
            return Some((&*group.topic, of, progress));
        }
        None
    }

    /// Whoever runs the node has dealt with what was put aside of a log up to this number: the next life says nothing of that.
    pub fn dealt(&mut self, topic: &str, upto: u64) {
        let Some(asides) = self.aside.get_mut(topic).filter(|asides| asides.dealt < upto) else { return };
        asides.dealt = upto.min(asides.came);
        if self.places.contains_key(topic) {
            self.moved.extend(self.numbers.get(topic).into_iter().flatten());
            self.lettered.insert(topic.into());
        }
    }

    /// Puts it aside, as it was found in the log. If it was not, it counts as lost.
    pub fn put_aside(&mut self, id: u64, event: u64, found: Option<(Position, Run)>) {
        self.moves(id);
        let Some(group) = self.all.get_mut(&id) else { return };
        let Some(open) = group.open.get_mut(&event).filter(|open| open.state == State::Failed) else {
            return;
        };
        self.back.insert(id);
        let Some((at, run)) = found else {
            open.state = State::Waiting;
            group.waiting.insert(event);
            return;
        };
        group.open.remove(&event);
        let (of, asides) = (group.of, self.aside.entry(group.topic.clone()).or_default());
        if asides.all.iter().any(|one| (one.of, one.at) == (of, at)) {
            // It is there since before the group gave way to others for a while.
            return;
        }
        if self.places.contains_key(&group.topic) {
            self.lettered.insert(group.topic.clone());
        }
        asides.came += 1;
        asides.bytes += run.bytes();
        asides.all.push_back(Aside { number: asides.came, of, group: group.name.clone(), at, run });
        while asides.all.len() > MAX_ASIDE || asides.bytes > MAX_ASIDE_BYTES {
            let Some(gone) = asides.next_to_go().and_then(|place| asides.all.remove(place)) else { break };
            asides.bytes -= gone.run.bytes();
        }
    }

    /// The first event of a log that was put aside behind this number.
    pub fn aside(&self, topic: &str, after: u64) -> Option<&Aside> {
        let all = &self.aside.get(topic)?.all;
        all.get(all.partition_point(|aside| aside.number <= after))
    }

    /// The log of a group that has something for whoever waits.
    pub fn poll_back(&mut self) -> Option<&str> {
        while let Some(id) = self.back.pop_first() {
            if self.all.contains_key(&id) {
                return self.all.get(&id).map(|group| &*group.topic);
            }
        }
        None
    }

    /// A reader that has room again.
    pub fn poll_free(&mut self) -> Option<Reader> {
        self.free.pop()
    }

    /// When there is something to do next.
    pub fn due(&self) -> Option<Instant> {
        let now = !self.back.is_empty()
            || !self.free.is_empty()
            || !self.failed.is_empty()
            || !self.moved.is_empty();
        let due =
            self.due.first().map(|(at, ..)| *at).into_iter().chain(self.rests.first().map(|(at, ..)| *at));
        if now { Some(self.now) } else { due.min() }
    }

    /// A log is gone, and its groups with it.
    pub fn forget(&mut self, topic: &str) {
        for id in self.numbers.remove(topic).into_iter().flatten() {
            self.all.remove(&id);
        }
        self.due.retain(|(_, id, _)| self.all.contains_key(id));
        self.rests.retain(|(_, id, _)| self.all.contains_key(id));
        self.aside.remove(topic);
        self.lettered.remove(topic);
        self.places.remove(topic);
    }

    /// Another node goes on with the groups of a log. Should they come back, what is put aside then has new numbers.
    pub fn hand_over(&mut self, topic: &str) {
        let came = self.aside.get(topic).map(|asides| asides.came);
        self.forget(topic);
        if let Some(came) = came {
            self.aside.insert(topic.into(), Asides { came, dealt: came, ..Asides::default() });
        }
    }

    /// Most bytes that it may come to hold for the groups of now.
    pub fn ceiling(&self) -> u64 {
        let event = (size_of::<Open>() + size_of::<(Instant, u64, u64)>() + size_of::<u64>() * 4) * 2;
        let aside = MAX_ASIDE_BYTES + MAX_EVENT as usize + MAX_ASIDE * (size_of::<Aside>() * 2 + 128);
        let places = self.places.values().flat_map(BTreeMap::values);
        let places: usize = places.map(|place| 128 + place.open.capacity() * size_of::<Left>()).sum();
        (self.all.len() * MAX_OPEN * event + self.aside.len() * aside + places) as u64
    }
}

#[cfg(test)]
mod tests;
