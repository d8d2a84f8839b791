//! One blob that is fetched: who is asked for what, and what becomes of it. Knows neither lanes nor disks.
//!
//! What this node's own shelf may have is asked of nobody else, and believed no more: so a fetch goes on from whatever is there.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::api::{Event, Failure, State};
use super::list::{BlobId, Has, List, MAX_CHUNK};
use super::wire::{Answer, PIECE, Question, Why};
use crate::codec::Wire;
use crate::identity::EntityId;
use crate::time::{Duration, Instant};

/// Who may be asked for one blob, this node among them.
pub(super) const HOLDERS: usize = 64;
/// Items under way at a time.
pub(super) const ITEMS: usize = 64;
/// Whoever does not have everything is asked again after this time, which doubles while there is no news.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest of these pauses.
const LONGEST: Duration = Duration::from_secs(30);
/// How long an item is expected to take from whoever has not given any yet.
const USUAL: Duration = Duration::from_secs(1);
/// No item is late before this.
const QUICK: Duration = Duration::from_millis(100);

/// How far an item is. `docs/protocol/exchange.md` has the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Missing,
    /// Somebody was asked for it.
    Coming,
    /// All of it came, and is hashed.
    Hashed,
    /// The shelf writes it.
    Written,
    Had,
}

/// What happens to an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Happens {
    /// Somebody is asked for it, or somebody else.
    Asked,
    /// The last bytes came.
    Whole,
    /// Who was asked does not give it, or is gone.
    Lost,
    /// The hash is wrong.
    Wrong,
    /// It is right.
    Right,
    /// It is right, and the bytes came from the shelf.
    Known,
    /// The shelf has written it.
    Stored,
}

impl Stage {
    pub const fn then(self, what: Happens) -> Self {
        match (self, what) {
            (Self::Missing | Self::Coming, Happens::Asked) => Self::Coming,
            (Self::Coming, Happens::Whole) => Self::Hashed,
            (Self::Coming, Happens::Lost) | (Self::Hashed, Happens::Wrong) => Self::Missing,
            (Self::Hashed, Happens::Right) => Self::Written,
            (Self::Hashed, Happens::Known) | (Self::Written, Happens::Stored) => Self::Had,
            (stage, _) => stage,
        }
    }
}

/// An item that is neither missing nor had.
#[derive(Debug)]
struct Try {
    /// Names it among all tries of this node. What was asked for an earlier one is not taken for this.
    id: u64,
    from: EntityId,
    since: Instant,
    /// How often somebody else was asked because it was late.
    moved: u32,
    size: usize,
    /// What came.
    bytes: Vec<u8>,
    /// Bytes that did not come yet,
    left: usize,
    /// and those of them that nobody was asked for.
    unasked: Vec<Range<u32>>,
}

/// Somebody who may have the blob.
#[derive(Debug, Default)]
struct Holder {
    /// Whether there is an association.
    up: bool,
    /// It gave what is not of the blob.
    lied: bool,
    has: Option<Has>,
    /// All items before this one are of no use.
    next: u32,
    /// When it is to be asked what it has.
    again: Option<Instant>,
    pause: Duration,
    /// Questions without an answer.
    open: usize,
    /// Items that it gave.
    given: usize,
    /// How long the last one took.
    took: Option<Duration>,
    /// Somebody else was asked for one of its items, and it has answered nothing since.
    late: bool,
    /// It lacked what it had said to have, and would say the same again: so all else is asked of it first, however long that takes.
    lacked: bool,
}

impl Holder {
    /// It has nothing new: it is asked later and later.
    fn rest(&mut self, now: Instant) {
        self.pause = (self.pause * 2).clamp(PAUSE, LONGEST);
        self.again = Some(now + self.pause);
    }

    /// It has no such item, or none that is of use.
    fn lose(&mut self, item: u32) {
        if item == 0 {
            // Without the list it has nothing.
            self.has = None;
        } else if let Some(has) = &mut self.has {
            has.lose(item);
        }
    }

    /// How long it leaves an item to somebody else that it could have itself.
    fn patience(&self, of: &Try) -> Duration {
        (self.took.unwrap_or(USUAL) * 2).max(QUICK) * (1u32 << of.moved.min(10))
    }
}

/// A blob that is fetched.
#[derive(Debug)]
pub(super) struct Fetch {
    shelf: u64,
    me: EntityId,
    blob: BlobId,
    list: Option<List>,
    /// By item. Before the list is known there is none but that.
    stages: Vec<Stage>,
    /// By chunk the next one with the same bytes, or 0. They come with the first.
    equal: Vec<u32>,
    /// What others can have, once the shelf has the list.
    had: Has,
    /// Items that are neither had nor skipped.
    left: usize,
    /// The shelf does not need all of it.
    skips: bool,
    tries: BTreeMap<u32, Try>,
    holders: BTreeMap<EntityId, Holder>,
    pub state: State,
    failed: Option<Failure>,
    /// What is to be hashed, and under which number.
    pub unhashed: VecDeque<(u64, Bytes)>,
    pub events: VecDeque<Event>,
}

impl Fetch {
    pub fn new(shelf: u64, me: EntityId, blob: BlobId) -> Self {
        let own = Holder { up: true, ..Holder::default() };
        Self {
            shelf,
            me,
            blob,
            list: None,
            stages: [Stage::Missing].into(),
            equal: Vec::new(),
            had: Has::default(),
            left: 1,
            skips: false,
            tries: BTreeMap::new(),
            holders: [(me, own)].into(),
            state: State::Listing,
            failed: None,
            unhashed: VecDeque::new(),
            events: VecDeque::new(),
        }
    }

    /// Somebody may have it. Whoever comes above [`HOLDERS`] is not asked.
    pub fn add(&mut self, who: EntityId) {
        if self.holders.len() < HOLDERS {
            self.holders.entry(who).or_default();
        }
    }

    /// Who may have it.
    pub fn holders(&self) -> impl Iterator<Item = &EntityId> {
        self.holders.keys()
    }

    pub fn asks(&self, who: &EntityId) -> bool {
        self.holders.contains_key(who)
    }

    pub const fn blob(&self) -> BlobId {
        self.blob
    }

    /// There is an association with somebody now.
    pub fn up(&mut self, now: Instant, who: &EntityId) {
        if let Some(holder) = self.holders.get_mut(who).filter(|holder| !holder.up && !holder.lied) {
            let Holder { given, took, .. } = *holder;
            *holder = Holder { up: true, again: Some(now), given, took, ..Holder::default() };
        }
    }

    /// There is none any more.
    pub fn down(&mut self, who: &EntityId) {
        if let Some(holder) = self.holders.get_mut(who) {
            (holder.up, holder.open, holder.has, holder.again) = (false, 0, None, None);
        }
        self.lose_all(who);
    }

    /// What was asked of somebody will not be answered, but he may be asked again.
    pub fn cut(&mut self, now: Instant, who: &EntityId) {
        if let Some(holder) = self.holders.get_mut(who).filter(|holder| holder.up) {
            (holder.open, holder.has, holder.late) = (0, None, false);
            if !holder.lied {
                holder.rest(now);
            }
        }
        self.lose_all(who);
    }

    /// Somebody said what nobody says who has the blob.
    pub fn distrust(&mut self, who: &EntityId) {
        if let Some(holder) = self.holders.get_mut(who).filter(|holder| !holder.lied) {
            (holder.lied, holder.has, holder.again) = (true, None, None);
            self.events.push_back(Event::Refused { shelf: self.shelf, by: *who, why: Why::Lied });
        }
        self.lose_all(who);
    }

    fn lose_all(&mut self, who: &EntityId) {
        if planted!(WantsForgotten) {
            return;
        }
        let lost = self.tries.iter().filter(|(_, one)| one.from == *who).map(|(item, _)| *item);
        for item in lost.collect::<Vec<_>>() {
            self.step(item, Happens::Lost);
        }
    }

    /// Bytes of items that are under way.
    pub fn held(&self) -> usize {
        self.tries.values().map(|one| one.size).sum()
    }

    /// Its chunks, if all of them are had.
    pub fn whole(&self) -> Option<u32> {
        let is_all = self.left == 0 && (!self.skips || planted!(SkippedGiven));
        self.list.as_ref().filter(|_| is_all).map(List::count)
    }

    /// What others can have of it. `None`: not even the list.
    pub fn has(&self) -> Option<Has> {
        self.gives(0).then(|| self.had.clone())
    }

    /// Whether others can have an item.
    pub fn gives(&self, item: u32) -> bool {
        self.stages.first() == Some(&Stage::Had) && self.had.has(item)
    }

    /// The own shelf may have these.
    pub fn there(&mut self, there: &Has) {
        let fits = self.list.as_ref().is_some_and(|list| list.count() == there.count());
        if let Some(own) = self.holders.get_mut(&self.me).filter(|_| fits) {
            own.has.get_or_insert_with(|| Has::none(there.count())).join(there);
            own.next = 0;
        }
    }

    /// The own shelf does not need these.
    pub fn skip(&mut self, items: &Has) {
        if self.list.as_ref().is_none_or(|list| list.count() != items.count()) {
            return;
        }
        for (item, stage) in self.stages.iter_mut().enumerate().skip(1) {
            if *stage == Stage::Missing && items.has(item as u32) {
                (*stage, self.skips) = (Stage::Had, true);
                self.left -= 1;
            }
        }
    }

    /// What to ask of somebody now, if no more than `room` bytes may be begun. The same again, until it was [asked](Self::asked).
    pub fn question(&mut self, now: Instant, who: &EntityId, room: usize) -> Option<Question> {
        let holder = self.holders.get(who).filter(|holder| holder.up && !self.is_over())?;
        if holder.again.is_some_and(|at| at <= now) && (!holder.lacked || holder.open == 0) {
            return Some(Question::Ask);
        }
        // Who has given more is asked for more at a time: so small blobs come from several, and a liar costs little.
        let most = if holder.late { 0 } else { holder.given + 1 };
        let mut mine = self.tries.iter().filter(|(_, one)| one.from == *who && one.left > 0);
        let busy = mine.clone().count() >= most;
        if let Some((item, range)) = mine.find_map(|(item, one)| Some((*item, one.unasked.last()?))) {
            return Some(Question::Want {
                item,
                offset: range.start,
                len: (range.end - range.start).min(PIECE),
            });
        }
        let missing = self.next_for(who).filter(|item| {
            !busy && self.tries.len() < ITEMS && self.size(*item, who).is_some_and(|size| size <= room)
        });
        let item = missing.or_else(|| {
            let late = self.late(who).filter(|(at, _)| *at <= now);
            late.min().map(|(_, item)| item)
        })?;
        let len = (self.size(item, who)? as u32).min(PIECE);
        Some(Question::Want { item, offset: 0, len })
    }

    /// It was asked. `id` is the number of a try, should one begin; that of the present one comes back.
    pub fn asked(&mut self, now: Instant, who: &EntityId, id: u64, what: Question) -> u64 {
        let Some(holder) = self.holders.get_mut(who) else { return id };
        holder.open += 1;
        let Question::Want { item, len, .. } = what else {
            holder.again = None;
            return id;
        };
        let mut moved = 0;
        if let Some(one) = self.tries.get_mut(&item) {
            if one.from == *who {
                if let Some(range) = one.unasked.last_mut() {
                    range.start += len;
                }
                one.unasked.retain(|range| !range.is_empty());
                return one.id;
            }
            moved = one.moved + 1;
            if let Some(slow) = self.holders.get_mut(&one.from) {
                slow.late = true;
            }
        }
        let Some(size) = self.size(item, who) else { return id };
        let (from, bytes, mut unasked) = (*who, alloc::vec![0; size], Vec::new());
        if size > len as usize {
            unasked.push(len..size as u32);
        }
        self.tries.insert(item, Try { id, from, since: now, moved, size, bytes, left: size, unasked });
        self.step(item, Happens::Asked);
        id
    }

    /// Somebody answered what he was [asked](Self::asked) with this `id`.
    pub fn answered(&mut self, now: Instant, who: &EntityId, id: u64, what: Question, answer: Answer<&[u8]>) {
        let Some(holder) = self.holders.get_mut(who) else { return };
        (holder.open, holder.late) = (holder.open.saturating_sub(1), false);
        if holder.lied {
            return;
        }
        holder.lacked = what != Question::Ask && (holder.lacked || matches!(answer, Answer::Lack(_)));
        if holder.lacked {
            holder.again = holder.again.map(|_| now + holder.pause);
        }
        match (what, answer) {
            (Question::Ask, Answer::Have(has)) => self.knows(now, who, has),
            (Question::Ask, Answer::Lack(why)) => {
                holder.has = None;
                holder.rest(now);
                self.events.push_back(Event::Refused { shelf: self.shelf, by: *who, why });
            }
            (Question::Want { item, offset, len }, Answer::Give(bytes)) if bytes.len() <= len as usize => {
                self.came(now, (item, id), offset..offset + len, bytes);
            }
            (Question::Want { item, .. }, Answer::Lack(why)) => {
                holder.lose(item);
                if *who != self.me && holder.again.is_none() {
                    // It said that it has all.
                    holder.rest(now);
                    self.events.push_back(Event::Refused { shelf: self.shelf, by: *who, why });
                }
                if self.tries.get(&item).is_some_and(|one| one.id == id) {
                    self.step(item, Happens::Lost);
                }
            }
            _ => self.distrust(who),
        }
    }

    /// Somebody says what he has.
    fn knows(&mut self, now: Instant, who: &EntityId, has: Has) {
        if self.list.as_ref().is_some_and(|list| list.count() != has.count()) {
            return self.distrust(who);
        }
        let Some(holder) = self.holders.get_mut(who) else { return };
        let old = holder.has.as_ref();
        if (1..=has.count()).any(|item| has.has(item) && !old.is_some_and(|old| old.has(item))) {
            holder.pause = Duration::ZERO;
        }
        holder.rest(now);
        if has.is_all() {
            holder.again = None;
        }
        (holder.next, holder.has) = (0, Some(has));
    }

    /// Bytes of an item came: the first ones of those that were wanted.
    fn came(&mut self, now: Instant, (item, id): (u32, u64), wanted: Range<u32>, bytes: &[u8]) {
        // Else it is late: somebody else was asked meanwhile.
        let is_wanted = |one: &&mut Try| one.id == id || planted!(LateCounts);
        let Some(one) = self.tries.get_mut(&item).filter(is_wanted) else { return };
        let start = wanted.start as usize;
        let Some(room) = one.bytes.get_mut(start..start + bytes.len()) else { return };
        room.copy_from_slice(bytes);
        one.left = one.left.saturating_sub(bytes.len());
        let rest = wanted.start + bytes.len() as u32..wanted.end;
        if !rest.is_empty() {
            one.unasked.push(rest);
        }
        if one.left == 0 {
            self.unhashed.push_back((one.id, core::mem::take(&mut one.bytes).into()));
            if let Some(holder) = self.holders.get_mut(&one.from) {
                holder.took = Some(now.since(one.since));
            }
            self.step(item, Happens::Whole);
        }
    }

    /// The hash of what was [to be hashed](Self::unhashed), and that.
    pub fn hashed(&mut self, id: u64, hash: &[u8; 32], bytes: Bytes) {
        let Some((item, one)) = self.tries.iter().find(|(_, one)| one.id == id) else { return };
        let (item, from) = (*item, one.from);
        let here = from == self.me;
        let trusted = match here {
            true => planted!(ShelfTrusted),
            false => planted!(ChunkUnchecked),
        };
        let right =
            if item == 0 { Some(&self.blob.0) } else { self.list.as_ref().and_then(|l| l.hash(item)) };
        if right != Some(hash) && !(trusted && item > 0) {
            if !here {
                self.distrust(&from);
            } else if let Some(own) = self.holders.get_mut(&from) {
                // One part of it is damaged, and the others may not be.
                own.lose(item);
            }
            return self.step(item, Happens::Wrong);
        }
        if let Some(holder) = self.holders.get_mut(&from) {
            holder.given += 1;
        }
        let is_once = self.equal.get(item as usize) == Some(&0);
        if item == 0 && !self.listed(&bytes) {
            self.failed = Some(Failure::NoBlob);
        } else if here && is_once {
            self.step(item, Happens::Known);
        } else {
            // The shelf may have it at one of its places only.
            self.events.push_back(Event::Came { shelf: self.shelf, item, bytes });
            self.step(item, Happens::Right);
        }
    }

    /// Reads the list.
    fn listed(&mut self, bytes: &[u8]) -> bool {
        let Ok(list) = List::decode_exact(bytes) else { return false };
        let count = list.count();
        self.equal.resize(count as usize + 1, 0);
        // The last chunk of each content.
        let mut known = BTreeMap::new();
        for item in 1..=count {
            let before: Option<u32> = list.hash(item).and_then(|hash| known.insert(*hash, item));
            if let Some(next) = before.and_then(|before| self.equal.get_mut(before as usize)) {
                *next = item;
                self.stages.push(Stage::Had);
            } else {
                self.left += 1;
                self.stages.push(Stage::Missing);
            }
        }
        (self.list, self.had) = (Some(list), Has::none(count));
        let other = |has: &Has| has.count() != count;
        let wrong = self.holders.iter().filter(|(_, holder)| holder.has.as_ref().is_some_and(other));
        for who in wrong.map(|(who, _)| *who).collect::<Vec<_>>() {
            self.distrust(&who);
        }
        true
    }

    /// The shelf has written an item, or could not.
    pub fn stored(&mut self, item: u32, ok: bool) {
        if ok {
            self.step(item, Happens::Stored);
        } else if self.stages.get(item as usize) == Some(&Stage::Written) {
            self.failed = Some(Failure::Shelf);
        }
    }

    fn step(&mut self, item: u32, what: Happens) {
        let Some(stage) = self.stages.get_mut(item as usize) else { return };
        let before = *stage;
        *stage = before.then(what);
        match *stage {
            after if after == before => {}
            Stage::Missing => {
                self.tries.remove(&item);
                self.holders.values_mut().for_each(|holder| holder.next = holder.next.min(item));
            }
            Stage::Had => {
                self.tries.remove(&item);
                self.left -= 1;
                let mut equal = item;
                while equal > 0 {
                    self.had.add(equal);
                    equal = self.equal.get(equal as usize).copied().unwrap_or_default();
                }
            }
            _ => {}
        }
    }

    /// The next item that is missing and that this holder has. What the own shelf may have nobody else is asked for.
    fn next_for(&mut self, who: &EntityId) -> Option<u32> {
        let holder = self.holders.get(who)?;
        let has = holder.has.as_ref()?;
        let own = self.holders.get(&self.me).filter(|_| *who != self.me).and_then(|own| own.has.as_ref());
        let useful = |item: &u32| {
            self.stages.get(*item as usize) == Some(&Stage::Missing)
                && has.has(*item)
                && !own.is_some_and(|own| own.has(*item))
        };
        // Before the shelf has the list, it can neither say what is there nor write anything else.
        let end = if self.gives(0) { self.stages.len() as u32 } else { 1 };
        let next = (holder.next..end).find(useful);
        if let Some(holder) = self.holders.get_mut(who) {
            holder.next = next.unwrap_or(end);
        }
        next
    }

    /// Bytes of an item, as far as this holder is believed.
    fn size(&self, item: u32, who: &EntityId) -> Option<usize> {
        match &self.list {
            Some(list) => list.place(item).map(|place| (place.end - place.start) as usize),
            None => Some(List::len_of(self.holders.get(who)?.has.as_ref()?.count())),
        }
    }

    /// What somebody who has nothing to do can take over from others, and when.
    fn late(&self, who: &EntityId) -> impl Iterator<Item = (Instant, u32)> {
        let idle = self.holders.get(who).filter(|holder| holder.open == 0 && holder.up && *who != self.me);
        let has = idle.and_then(|holder| Some((holder, holder.has.as_ref()?)));
        has.into_iter().flat_map(move |(holder, has)| {
            let others = self.tries.iter().filter(move |(item, one)| {
                let moves = one.left > 0 && one.from != self.me && one.from != *who;
                moves && has.has(**item)
            });
            others.map(move |(item, one)| (one.since + holder.patience(one), *item))
        })
    }

    /// When there will be something to ask that is not to be asked yet.
    pub fn next_due(&self, now: Instant) -> Option<Instant> {
        let again = self.holders.values().filter_map(|holder| holder.again);
        let late = self.holders.keys().flat_map(|who| self.late(who)).map(|(at, _)| at);
        again.chain(late).filter(|at| *at > now && !self.is_over()).min()
    }

    /// Whether nothing more happens.
    pub const fn is_over(&self) -> bool {
        self.left == 0 || self.failed.is_some()
    }

    /// Tells how it stands, if that is new. To be called when everybody was asked what there was to ask.
    pub fn settle(&mut self, now: Instant) {
        let starved = self.is_starved(now);
        let state = match self.failed {
            Some(why) => State::Failed(why),
            None if self.left == 0 => State::Whole,
            None if starved => State::Starved,
            // Who is asked again what he has may have nothing new.
            None if self.tries.is_empty() => self.state,
            None if self.list.is_none() => State::Listing,
            None => State::Fetching,
        };
        if state != self.state {
            self.state = state;
            self.events.push_back(Event::Now { shelf: self.shelf, state });
        }
    }

    fn is_starved(&mut self, now: Instant) -> bool {
        if !self.tries.is_empty() || self.holders.values().any(|holder| holder.open > 0) {
            return false;
        }
        let all: Vec<EntityId> = self.holders.keys().copied().collect();
        all.iter().all(|who| self.question(now, who, MAX_CHUNK).is_none())
    }
}
