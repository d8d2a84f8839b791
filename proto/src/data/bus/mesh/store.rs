//! The events of one name that a node keeps: a bounded log per shard, and which events it has had.

mod anchors;
mod contents;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::EACH;
use super::wire::{Stand, Why};
use crate::authority::covers;
use crate::data::event::{MAX_SHARDS, Position, ProducerId, Shard};
use crate::identity::EntityId;
use crate::log::Run;
use crate::time::{Duration, Instant};

pub(super) use contents::Contents;

/// Cost of a run beside its entries, in bytes.
const RUN_COST: u64 = 256;
/// Names whose newest event outlives the bounds of the log,
const ASIDE: usize = 4096;
/// with this part of the bytes that it may have beside them.
const ASIDE_PART: u64 = 4;
/// Lives of producers that are remembered, by writing node and shard; then those give way that wrote longest ago, of the nodes that have
/// most. As many nodes as can be connected have room for 32 shards each.
pub const MAX_LIVES: usize = 1 << 19;
/// A node with so many loses none for the sake of others, unless all have as few.
const FEW_LIVES: usize = 32;

/// How much a node keeps of one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Shards, 1 to [`MAX_SHARDS`]; writing to one above is refused.
    pub shards: u16,
    /// Events of a shard; above it the oldest give way.
    pub events: u64,
    /// Bytes of a shard, with 256 for each run; above it the oldest events give way, but never the newest one.
    pub bytes: u64,
}

impl Default for Limits {
    /// 64 shards of a million events and 64 MiB.
    fn default() -> Self {
        Self { shards: 64, events: 1 << 20, bytes: 64 << 20 }
    }
}

/// Who may do something.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// Every node of the mesh.
    #[default]
    Anyone,
    /// These nodes. The node that keeps the events always may.
    Only(Vec<EntityId>),
}

impl Access {
    pub(super) fn allows(&self, entity: &EntityId) -> bool {
        match self {
            Self::Anyone => true,
            Self::Only(these) => these.contains(entity),
        }
    }
}

#[derive(Debug, Default)]
struct Kept {
    runs: VecDeque<Lain>,
    /// Number of the oldest event, from 1.
    base: u64,
    /// Number of the next event.
    next: u64,
    bytes: u64,
    /// All that an event is kept of.
    names: BTreeMap<Box<str>, Named>,
    /// The newest event of names that have none in `runs` any more, by its number.
    aside: BTreeMap<u64, Run>,
    aside_bytes: u64,
    /// When the newest event came that gave way.
    gone: Option<Came>,
    /// Events that the disk lost: the first, and the one behind them.
    gaps: BTreeMap<u64, u64>,
}

/// When an event came, in nanoseconds of the node's clock: below 0 if that was in an earlier life of the node.
type Came = i64;

fn came(now: Instant) -> Came {
    i64::try_from(now.as_nanos()).unwrap_or(i64::MAX)
}

/// A run as it lies in the log.
#[derive(Debug)]
struct Lain {
    /// Number of its first event.
    first: u64,
    /// When it came.
    came: Came,
    /// How many events of its name there were with it, ever.
    of_name: u64,
    /// Bytes that its entries take, with those before them that gave way and share their memory.
    held: usize,
    run: Run,
}

impl Lain {
    fn end(&self) -> u64 {
        self.first + u64::from(self.run.len())
    }

    /// Leaves out its first events: so many, and so many bytes, but never the newest one. How many bytes these were.
    fn cut(&mut self, events: u64, bytes: u64) -> u64 {
        let (len, before) = (self.run.len(), self.run.bytes());
        self.run = self.run.rest(events, bytes);
        self.first += u64::from(len - self.run.len());
        if self.run.bytes() < self.held / 2 {
            self.run = self.run.own();
            self.held = self.run.bytes();
        }
        (before - self.run.bytes()) as u64
    }
}

#[derive(Debug, Default)]
struct Named {
    /// Number of its newest event.
    newest: u64,
    /// How many there were, ever.
    events: u64,
    /// First numbers of its runs that are kept.
    runs: VecDeque<u64>,
}

impl Named {
    /// Its oldest run gave way. The number of its newest event.
    fn popped(&mut self) -> u64 {
        self.runs.pop_front();
        if self.runs.len() < self.runs.capacity() / 4 {
            self.runs.shrink_to(2 * self.runs.len());
        }
        self.newest
    }
}

/// What was had of one life of a producer: events come for the first time in order.
#[derive(Debug)]
struct Had {
    high: u64,
    used: u64,
}

/// A life of a producer on a writing node, in a shard.
type Life = (EntityId, ProducerId, u64, Shard);

/// Where the events of a name ended in the times before this one, as far as they followed each other on this node.
#[derive(Debug)]
pub(super) struct Past {
    /// The major part of the first of these times.
    since: u64,
    /// The last event of each shard that had any.
    ends: BTreeMap<Shard, Position>,
    /// When the newest of them came.
    newest: Option<Came>,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Store {
    major: u64,
    pub past: Option<Past>,
    /// Since when the name is kept; `None`: it goes on with the events of an earlier time.
    pub began: Option<Instant>,
    /// When it last took events whose age only wall clocks tell.
    dated: Option<Instant>,
    limits: Limits,
    shards: BTreeMap<Shard, Kept>,
    /// See [`Self::prepare`].
    prepared: Option<Box<Self>>,
    lives: BTreeMap<Life, Had>,
    clock: u64,
    /// The latest life of each producer that wrote to a shard, of at most [`MAX_LIVES`].
    latest: BTreeMap<(ProducerId, Shard), u64>,
    /// What those who follow get may get lost on its way.
    pub loses: bool,
    pub ahead: anchors::Ahead,
    counts: Counts,
    /// How often somebody looked for events.
    #[cfg(test)]
    pub looks: core::cell::Cell<u64>,
}

/// What a node that keeps events tells of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Events that are held.
    pub events: u64,
    /// Their bytes, with 256 for each run.
    pub bytes: u64,
    /// Events that came again, ever.
    pub duplicates: u64,
    /// New events of a life of a producer that came after some of its next life, ever.
    pub outlived: u64,
}

/// What a reader lost: after the first position, up to the second.
pub(super) type Lost = Option<(Position, Position)>;

/// Where a reader goes on in a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    /// Number of the next event.
    pub next: u64,
    /// The reader knows that it stands behind this one; `None`: it does not know where it stands. While it gets the last events of each
    /// name, those behind this one were there when it was looked last.
    pub told: Option<u64>,
    /// Of each name only so many events are wanted, 0: all,
    pub last: u32,
    /// of those before this one.
    pub end: u64,
}

impl Place {
    /// Before an event; the reader knows that it stands behind `told`.
    pub const fn before(next: u64, told: Option<u64>) -> Self {
        Self { next, told, last: 0, end: 0 }
    }
}

/// What a reader gets next.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub runs: Vec<(Position, Run)>,
    /// Where it goes on.
    pub next: u64,
    /// There may be more already.
    pub more: bool,
    /// Runs that were looked at.
    pub looked: usize,
}

impl Store {
    /// With `major` as the first part of its positions.
    pub fn new(major: u64, limits: Limits) -> Self {
        Self {
            major,
            past: None,
            began: None,
            dated: None,
            limits,
            shards: BTreeMap::new(),
            prepared: None,
            lives: BTreeMap::new(),
            clock: 0,
            latest: BTreeMap::new(),
            loses: false,
            ahead: anchors::Ahead::default(),
            counts: Counts::default(),
            #[cfg(test)]
            looks: core::cell::Cell::default(),
        }
    }

    /// Keeps the events of a run that `from` did not send before. Whether there were any.
    pub fn append(&mut self, now: Instant, from: &EntityId, shard: Shard, run: &Run) -> Result<bool, Why> {
        let Some(new) = self.take(from, shard, run)? else { return Ok(false) };
        self.keep(now, shard, new);
        Ok(true)
    }

    /// The events of a run that `from` did not send before, if there are any. From now on they count as sent; who takes them
    /// [keeps](Self::keep) them, in this order.
    pub fn take(&mut self, from: &EntityId, shard: Shard, run: &Run) -> Result<Option<Run>, Why> {
        if shard >= self.limits.shards {
            return Err(Why::Limit);
        }
        self.take_committed(from, shard, run)
    }

    /// The same for a run in a replicated log. The member that has confirmed it may allow more shards than this one.
    pub fn take_committed(&mut self, from: &EntityId, shard: Shard, run: &Run) -> Result<Option<Run>, Why> {
        if shard >= MAX_SHARDS {
            return Err(Why::Limit);
        }
        let Some(last) = run.seq.checked_add(run.len().into()).and_then(|end| end.checked_sub(1)) else {
            return Err(Why::Violation);
        };
        self.clock += 1;
        let life = (*from, run.producer, run.incarnation, shard);
        let known = self.lives.get(&life).map_or(0, |had| had.high.saturating_add(1).saturating_sub(run.seq));
        let known = u32::try_from(known).unwrap_or(u32::MAX).min(run.len());
        self.counts.duplicates += u64::from(known);
        let new = if known == 0 { run.clone() } else { run.part(known, u32::MAX, usize::MAX) };
        if new.is_empty() {
            return Ok(None);
        }
        self.remember(life, last);
        let latest = self.latest.entry((run.producer, shard)).or_default();
        if run.incarnation < *latest {
            self.counts.outlived += u64::from(new.len());
        }
        *latest = run.incarnation.max(*latest);
        if self.latest.len() > MAX_LIVES {
            self.latest.pop_first();
        }
        Ok(Some(new))
    }

    /// Keeps events that were [taken](Self::take).
    pub fn keep(&mut self, now: Instant, shard: Shard, run: Run) {
        let kept = self.shards.entry(shard).or_insert_with(Kept::empty);
        kept.push(came(now), run);
        kept.trim(&self.limits);
    }

    /// Events that the disk has of an earlier life of the node, with the number of the first. `unix` is the time since 1970, in
    /// nanoseconds, if that is known.
    pub fn restore(&mut self, now: Instant, unix: Option<u64>, shard: Shard, (first, run): (u64, Run)) {
        self.resume(shard, first);
        self.dated = unix.map(|_| now).or(self.dated);
        let stamp = run.events().last().map_or(0, |event| event.stamp);
        let age = unix.map_or(0, |unix| i64::try_from(unix.saturating_sub(stamp)).unwrap_or(i64::MAX));
        if let Some(kept) = self.shards.get_mut(&shard) {
            // Clocks of writers differ, and whoever looks back finds events by their time.
            let before = kept.runs.back().map_or(Came::MIN, |lain| lain.came);
            kept.push(came(now).saturating_sub(age).max(before), run);
            kept.trim(&self.limits);
        }
    }

    /// All is [restored](Self::restore). Events that had given way before came no later than the oldest that is there: who wants that one
    /// may have wanted them, too.
    pub fn restored(&mut self, now: Instant) {
        self.dated = Some(now);
        for kept in self.shards.values_mut().filter(|kept| kept.base > 1) {
            let oldest = kept.runs.front().map(|lain| lain.came);
            kept.gone = kept.gone.filter(|gone| *gone > Came::MIN).or(oldest);
        }
    }

    /// The next event of a shard gets this number. Those that are left out are gone.
    pub fn resume(&mut self, shard: Shard, next: u64) {
        let kept = self.shards.entry(shard).or_insert_with(Kept::empty);
        if kept.next >= next {
            return;
        }
        if kept.runs.is_empty() {
            kept.base = next;
        } else {
            kept.gaps.insert(kept.next, next);
        }
        kept.next = next;
    }

    /// If an event is gone: the number of the next one that is not, or of the first that will be kept.
    pub fn gone(&self, shard: Shard, event: u64) -> Option<u64> {
        let kept = self.shards.get(&shard)?;
        let gap = kept.gaps.range(..=event).next_back().map(|(_, end)| *end);
        Some(kept.base).into_iter().chain(gap).find(|end| event < *end)
    }

    /// What an earlier life of this node had of a life of a producer.
    pub fn had(
        &mut self,
        from: EntityId,
        (producer, incarnation): (ProducerId, u64),
        shard: Shard,
        high: u64,
    ) {
        self.clock += 1;
        self.remember((from, producer, incarnation, shard), high);
        let latest = self.latest.entry((producer, shard)).or_default();
        *latest = incarnation.max(*latest);
    }

    /// The first part of its positions, if an earlier life of this node chose that.
    pub const fn continues(&mut self, major: u64) {
        self.major = major;
    }

    fn remember(&mut self, life: Life, high: u64) {
        self.lives.insert(life, Had { high, used: self.clock });
        if self.lives.len() > MAX_LIVES {
            self.forget_lives();
        }
    }

    /// Forgets those lives that wrote longest ago, of the nodes that have most: who names thousands of producers must not have those of
    /// others forgotten, or what they send again would be kept twice.
    fn forget_lives(&mut self) {
        // Those of a node lie side by side.
        let mut nodes: Vec<(EntityId, usize)> = Vec::new();
        for (node, ..) in self.lives.keys() {
            match nodes.last_mut() {
                Some((last, count)) if last == node => *count += 1,
                _ => nodes.push((*node, 1)),
            }
        }
        let mut most = MAX_LIVES / 2;
        let kept = |most: usize| nodes.iter().map(|(_, count)| most.min(*count)).sum::<usize>();
        while most > FEW_LIVES && kept(most) > MAX_LIVES / 2 {
            most /= 2;
        }
        let mut since = BTreeMap::new();
        for (node, count) in nodes.into_iter().filter(|(_, count)| *count > most) {
            let all = (node, ProducerId(0), 0, 0)..=(node, ProducerId(u64::MAX), u64::MAX, Shard::MAX);
            let mut used: Vec<u64> = self.lives.range(all).map(|(_, had)| had.used).collect();
            since.insert(node, *used.select_nth_unstable(count - most).1);
        }
        self.lives.retain(|(node, ..), had| since.get(node).is_none_or(|since| had.used >= *since));
        if self.lives.len() > MAX_LIVES / 4 * 3 {
            // There are many nodes with few each.
            let mut used: Vec<u64> = self.lives.values().map(|had| had.used).collect();
            let (_, median, _) = used.select_nth_unstable(self.lives.len() / 2);
            self.lives.retain(|_, had| had.used > *median);
        }
    }

    /// The position of an event of this time.
    pub const fn at(&self, minor: u64) -> Position {
        Position::new(self.major, minor)
    }

    /// Number of the oldest event that is kept, or of the first that will be.
    pub fn oldest(&self, shard: Shard) -> u64 {
        self.shards.get(&shard).map_or(1, |kept| kept.base)
    }

    /// Its past for whoever keeps the name next.
    pub fn into_past(self) -> Past {
        let ends = self.ends();
        let mut past = self.past.unwrap_or(Past { since: self.major, ends: BTreeMap::new(), newest: None });
        let newest = |kept: &Kept| kept.runs.back().map(|lain| lain.came).or(kept.gone);
        past.newest = past.newest.max(self.shards.values().filter_map(newest).max());
        past.ends.extend(ends.into_iter().filter(|(_, end)| end.minor > 0));
        past
    }

    /// Whether a reader that stands there has had all of earlier times: it is at their last event, or in a later one that had none.
    fn has_had_past(&self, shard: Shard, at: Position) -> bool {
        self.past.as_ref().is_some_and(|past| {
            let end = past.ends.get(&shard).copied().unwrap_or(Position::new(past.since, 0));
            at == end || at.minor == 0 && at > end && at.major < self.major
        })
    }

    /// Where a reader goes on that stands there, and what it lost.
    pub fn place(&self, now: Instant, shard: Shard, stand: Stand) -> Result<(Place, Lost), Why> {
        let kept = self.shards.get(&shard);
        let (base, next) = kept.map_or((1, 1), |kept| (kept.base, kept.next));
        // Up to the last that gave way.
        let gone = self.at(base - 1);
        let begin = |lost: Lost| (Place::before(base, lost.map(|_| base - 1)), lost);
        // The last so many of each name come before that.
        let with_last = |last: u32, (recent, lost): (Place, Lost)| match last {
            0 => (recent, lost),
            _ => (Place { next: 1, told: None, last, end: recent.next }, lost),
        };
        let is_within = |then: Option<Instant>, micros: u64| {
            then.is_some_and(|then| now.as_nanos().saturating_sub(then.as_nanos()) / 1_000 < micros)
        };
        // The events of earlier times are gone like those that gave way. A question may have been on its way to one of these times.
        let earlier = self.past.as_ref().and_then(|past| past.newest);
        Ok(match stand {
            // Nothing went before: the reader stands here, and learns what does from now on.
            _ if next == 1 && [Stand::Oldest, Stand::At(Position::START)].contains(&stand) => {
                begin(Some((gone, gone)))
            }
            Stand::Oldest => begin(None),
            Stand::At(at) if base == 1 && self.has_had_past(shard, at) => {
                begin((next == 1).then_some((gone, gone)))
            }
            Stand::At(at) if at == Position::START && base == 1 => begin(None),
            Stand::At(at) if at.major == self.major && at.minor >= next => return Err(Why::Ahead),
            Stand::At(at) if at.major == self.major && at.minor + 1 >= base => {
                (Place::before(at.minor + 1, Some(at.minor)), None)
            }
            // Events of another life went with it, and those that gave way since. It may have begun later than this one: the name
            // was kept by a node that is gone.
            Stand::At(at) => begin(Some((at, gone))),
            // What the reader knew of was an earlier time of the name.
            Stand::Waited(last, _, known) if is_within(self.began, known) => {
                with_last(last, begin(Some((Position::START, gone))))
            }
            Stand::Waited(_, Stand::ALWAYS, _) if earlier.is_some() => begin(Some((Position::START, gone))),
            Stand::Waited(_, Stand::ALWAYS, _) => self.place(now, shard, Stand::At(Position::START))?,
            Stand::Since(age) => self.place(now, shard, Stand::Waited(0, age, 0))?,
            Stand::Last(last, age) => self.place(now, shard, Stand::Waited(last, age, 0))?,
            Stand::Waited(last, age, known) => {
                let since = |then: Came| u64::try_from(came(now).saturating_sub(then)).unwrap_or(0);
                let is_wanted =
                    |then| age > 0 && Duration::from_nanos(since(then)) <= Duration::from_micros(age);
                if kept.and_then(|kept| kept.gone).or(earlier).is_some_and(is_wanted) {
                    return Ok(with_last(last, begin(Some((Position::START, gone)))));
                }
                let runs = kept.map(|kept| &kept.runs);
                let first =
                    runs.and_then(|runs| runs.get(runs.partition_point(|lain| !is_wanted(lain.came))));
                let first = first.map_or(next, |lain| lain.first);
                // If it began before the others were dated, only wall clocks say that they lie before its start.
                let waited = known.max(age.saturating_sub(if last == 0 { Stand::SLACK } else { 0 }));
                let before = (first > 1 && is_within(self.dated, waited)).then(|| first - 1);
                let lost = before.map(|before| (Position::START, self.at(before)));
                with_last(last, (Place::before(first, before), lost))
            }
            Stand::Rest(_, after, _) if after.major != self.major => begin(Some((after, gone))),
            Stand::Rest(_, after, upto) if after.minor.max(upto.minor) >= next => return Err(Why::Ahead),
            Stand::Rest(last, after, upto) => {
                // Who had none of them yet misses none.
                let told = Some(after.minor).filter(|had| *had > 0);
                self.renew(shard, Place { next: after.minor + 1, told, last, end: upto.minor + 1 })
            }
        })
    }

    /// The same for a reader that is there already: what gave way under it is lost.
    pub fn renew(&self, shard: Shard, mut place: Place) -> (Place, Lost) {
        let base = self.shards.get(&shard).map_or(1, |kept| kept.base);
        if place.last > 0 {
            let (had, gone) = (place.told.replace(base - 1), base.min(place.end) - 1);
            // The newest event of each name is there still.
            let had = had.map(|had| had.max(place.next - 1)).filter(|had| place.last > 1 && *had < gone);
            return (place, had.map(|had| (self.at(had), self.at(gone))));
        }
        let Some(next) = self.gone(shard, place.next) else { return (place, None) };
        let lost = (self.at(place.next - 1), self.at(next - 1));
        (Place::before(next, Some(next - 1)), Some(lost))
    }

    /// Whether a reader that knows only that it stands behind `told` might soon be told of losses that are not its own. Where events may
    /// get lost on their way, nobody knows whether it stands there.
    pub fn is_old(&self, shard: Shard, told: u64) -> bool {
        let is_old = |kept: &Kept| told < kept.base + (kept.next - kept.base) / 2;
        !self.loses && self.shards.get(&shard).is_some_and(is_old)
    }

    /// Events from a place on that have one of these names, at most `events` and about `bytes` of them, in the next `looks` runs.
    /// Those that gave way are left out: who goes on is told by [`Self::renew`].
    pub fn read(
        &self,
        shard: Shard,
        place: &Place,
        names: &[String],
        events: u32,
        bytes: usize,
        looks: usize,
    ) -> Found {
        #[cfg(test)]
        self.looks.set(self.looks.get() + 1);
        let mut found = Found { next: place.next, ..Found::default() };
        let Some(kept) = self.shards.get(&shard) else { return found };
        let all = names.is_empty() || planted!(NamesMixed);
        let wanted = |run: &Run| all || names.iter().any(|name| covers(name, run.name()));
        let (mut left, mut room) = (events, bytes);
        // Of the next run what is wanted and fits, and whether that is all of it.
        let mut take = |found: &mut Found, first: u64, run: &Run, skip: u32| {
            let part = run.part(skip, left, room);
            let at = self.at(first + u64::from(skip));
            let took = part.bytes() + EACH;
            if part.is_empty() || !found.runs.is_empty() && took > room {
                return false;
            }
            (left, room) = (left - part.len(), room.saturating_sub(took));
            found.next = at.minor + u64::from(part.len());
            let whole = skip + part.len() == run.len();
            found.runs.push((at, part));
            whole && left > 0 && room > 0
        };
        if place.last > 0 && place.next < kept.base {
            for (at, run) in kept.aside.range(place.next..place.end.max(place.next)) {
                if found.looked == looks {
                    (found.next, found.more) = (*at, true);
                    return found;
                }
                found.looked += 1;
                if wanted(run) && !take(&mut found, *at, run, 0) {
                    found.more = true;
                    return found;
                }
            }
            found.next = found.next.max(kept.base.min(place.end));
        }
        if found.next < kept.base {
            return found;
        }
        let begin = kept.find(found.next);
        // Who gets the last events of each name wants to know of others behind them.
        let beyond = |next: u64| {
            let end = if place.last > 0 { self.gone(shard, next) } else { None };
            end.map_or(next, |end| end.min(place.end).max(next))
        };
        for lain in kept.runs.range(begin..) {
            found.next = beyond(found.next);
            if place.last == 0 && found.next < lain.first {
                // Whoever goes on is told what is missing.
                break;
            }
            if place.last > 0 && found.next >= place.end {
                break;
            }
            if found.looked == looks {
                found.more = true;
                return found;
            }
            found.looked += 1;
            let mut skip = found.next.saturating_sub(lain.first) as u32;
            if place.last > 0 {
                // Not of those that came since: else some would be left out between others that it has.
                let before = kept.count(lain.run.name(), place.end).saturating_sub(place.last.into());
                let unwanted = before.saturating_sub(lain.of_name - u64::from(lain.run.len()));
                skip = skip.max(u32::try_from(unwanted).unwrap_or(u32::MAX));
            }
            if skip >= lain.run.len() || !wanted(&lain.run) {
                found.next = lain.end();
            } else if !take(&mut found, lain.first, &lain.run, skip) {
                break;
            }
        }
        found.next = beyond(found.next);
        found.more = found.next < kept.next;
        found
    }

    /// Position of the newest event of each shard that has, or had, any.
    pub fn ends(&self) -> Vec<(Shard, Position)> {
        self.shards.keys().filter_map(|shard| Some((*shard, self.end(*shard)?))).collect()
    }

    /// The same of one.
    pub fn end(&self, shard: Shard) -> Option<Position> {
        self.shards.get(&shard).map(|kept| self.anchored(shard, self.at(kept.next - 1)))
    }

    pub fn counts(&self) -> Counts {
        let sum = |of: fn(&Kept) -> u64| self.shards.values().map(of).sum();
        Counts {
            events: sum(|kept| {
                kept.next - kept.base - kept.gaps.iter().map(|(first, end)| end - first).sum::<u64>()
            }),
            bytes: sum(|kept| kept.bytes + kept.aside_bytes),
            ..self.counts
        }
    }

    /// Most bytes that it may come to hold.
    pub fn ceiling(&self) -> u64 {
        let latest = MAX_LIVES * size_of::<((ProducerId, Shard), u64)>() * 2;
        let lives = MAX_LIVES * (size_of::<(Life, Had)>() * 2 + size_of::<(EntityId, usize)>());
        let writers = (lives + latest) as u64;
        // The newest event is kept whatever its size, and the oldest run may take twice as much as is left of it.
        let aside = (self.limits.bytes / ASIDE_PART).saturating_add(2 << 20);
        let shard = self.limits.bytes.saturating_add(2 << 20).saturating_add(aside);
        let beyond = self.shards.range(self.limits.shards..).count() as u64;
        shard.saturating_mul(u64::from(self.limits.shards) + beyond).saturating_add(writers)
    }
}

/// What a run takes, in bytes.
fn size(run: &Run) -> u64 {
    run.bytes() as u64 + RUN_COST
}

impl Kept {
    fn empty() -> Self {
        Self { base: 1, next: 1, ..Self::default() }
    }

    /// How many runs end before this event. Readers that keep up need no search, each step of which would miss the cache.
    fn find(&self, event: u64) -> usize {
        match self.runs.back() {
            Some(newest) if newest.first <= event => self.runs.len() - usize::from(event < newest.end()),
            _ => self.runs.partition_point(|lain| lain.end() <= event),
        }
    }

    /// How many events of a name there were before this one, ever.
    fn count(&self, name: &str, end: u64) -> u64 {
        let Some(named) = self.names.get(name) else { return 0 };
        let next = named.runs.get(named.runs.partition_point(|first| *first < end));
        let next = next.and_then(|first| self.runs.get(self.find(*first)));
        next.map_or(named.events, |lain| lain.of_name - u64::from(lain.run.len()))
    }

    fn push(&mut self, came: Came, run: Run) {
        let (first, events) = (self.next, u64::from(run.len()));
        self.next += events;
        self.bytes += size(&run);
        let named = match self.names.get_mut(run.name()) {
            Some(named) => named,
            None => self.names.entry(run.name().into()).or_default(),
        };
        if let Some(old) = self.aside.remove(&named.newest) {
            self.aside_bytes -= size(&old);
        }
        named.newest = self.next - 1;
        named.events += events;
        named.runs.push_back(first);
        self.runs.push_back(Lain { first, came, of_name: named.events, held: run.bytes(), run });
    }

    /// The oldest run gives way; the newest event of its name stays, if that is in it.
    fn pop(&mut self) {
        let Some(lain) = self.runs.pop_front() else { return };
        self.gone = Some(lain.came);
        self.bytes -= size(&lain.run);
        let (last, named) = (lain.end() - 1, self.names.get_mut(lain.run.name()));
        if named.is_some_and(|named| named.popped() == last) && !planted!(LastTrimmed) {
            let newest = lain.run.newest();
            self.aside_bytes += size(&newest);
            self.aside.insert(last, newest);
        }
    }

    /// The oldest events give way, no more of them than there have to. The newest one stays.
    fn trim(&mut self, limits: &Limits) {
        let base = self.next.saturating_sub(limits.events.max(1));
        loop {
            let is_newest = self.runs.len() == 1;
            let Some(lain) = self.runs.front_mut() else { break };
            let (events, bytes) = (base.saturating_sub(lain.first), self.bytes.saturating_sub(limits.bytes));
            let len = u64::from(lain.run.len());
            if events == 0 && bytes == 0 || is_newest && len == 1 {
                break;
            }
            if is_newest || len > 1 && events < len && bytes < lain.run.bytes() as u64 {
                self.gone = Some(lain.came);
                self.bytes -= lain.cut(events, bytes);
                continue;
            }
            self.pop();
        }
        self.base = self.runs.front().map_or(self.next, |lain| lain.first);
        let base = self.base;
        self.gaps.retain(|_, end| *end > base);
        while (self.aside.len() > ASIDE || self.aside_bytes > limits.bytes / ASIDE_PART)
            && let Some((_, run)) = self.aside.pop_first()
        {
            self.aside_bytes -= size(&run);
            self.names.remove(run.name());
        }
    }
}

#[cfg(test)]
mod tests;
