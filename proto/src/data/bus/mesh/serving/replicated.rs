//! Names whose events are in a replicated log. Each member keeps them in memory, as they come out of the log: so all give them the same
//! positions, and leave out the same repetitions.
//!
//! ```text
//! APPEND ─▶ Entry ─▶ Collect ─▶ the log ─▶ Keep, on every member ─▶ readers; on this one APPENDED
//! ```

mod lender;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::super::disk::Writer as Waiter;
use super::super::store::{Contents, Store};
use super::super::{Event, MAX_NAME, Run, RunBuilder};
use super::{Asked, Frame, Hosting, Role, Serving, Spot, Way, Why, wake};
use crate::authority::No;
use crate::bus::{EventId, MAX_EVENT, ProducerId, Shard};
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::data::event::name;
use crate::identity::EntityId;
use crate::time::{Duration, Instant};
use lender::{Lending, Lent};

/// The longest event of a name that is in a replicated log, in bytes: it has to fit into a record.
pub const MAX_REPLICATED: u32 = MAX_EVENT - 256;
/// What records of events begin with. The log may have others.
const MAGIC: [u8; 8] = *b"\0events\x01";
/// Bytes of records that are collected at once, unless it is only one: the log takes all or none of them.
const BATCH: usize = MAX_EVENT as usize;
/// Bytes that wait for the log, with so many for each record; a lane that brings more is closed.
const MAX_WAITING: usize = 64 << 20;
const EACH: usize = 128;
/// A node that writes itself is asked whether it still may, if it was told so this long ago;
const AGEING: Duration = Duration::from_secs(3);
/// after this time its events wait for the answer.
const STALE: Duration = Duration::from_secs(5);

/// What the one who has the log does for its events.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Keeping {
    /// They are kept here from now on, but not served yet. Answered by [`Event::Hosted`].
    Begin {
        /// How.
        hosting: Hosting,
        /// The first part of their positions: the same on all members, and not 0.
        major: u64,
        /// Random: by that it knows the records that came from here.
        keeper: u64,
        /// This node.
        node: EntityId,
    },
    /// All that it collected is committed. Answered by [`Event::Records`] as soon as there are more. They may be appended twice.
    Collect,
    /// The next record of the log.
    Keep {
        /// The record. One that has no events of this name is ignored.
        record: Bytes,
        /// It was there before the name was kept here: its events count as having come when they were made.
        is_old: bool,
    },
    /// What the records so far have come to. Answered by [`Event::Image`]; if that is large, at first by [`Event::Due`], which is a request to ask
    /// again before the next record.
    Show {
        /// The number under which the answer comes.
        answer: u64,
    },
    /// A [part](Image::first_part) of the image that is restored next. Answered by [`Event::Due`].
    Prepare {
        /// The number under which the answer comes.
        answer: u64,
        /// The part.
        part: Box<Image>,
    },
    /// The next records are gone, and have come to this.
    Restore(Box<Image>),
    /// The mesh shows these other members that serve the name, and are not [late](Self::Late).
    Others(Vec<EntityId>),
    /// Why this node may not write there itself, if so.
    Bar(Option<No>),
    /// Answered by [`Event::Due`] when it is time to tell [`Self::Bar`] again. That is never while this node writes nothing.
    Watch {
        /// The number under which the answer comes.
        answer: u64,
    },
    /// Whether other nodes may use them here. While this member is cut off they had better go to another one.
    Serve(bool),
    /// The log cannot be used any more.
    Fail,
    /// Nobody waits for [`Event::Hosted`], or for the log to be read, any more: the name is free again, if this call has got it.
    GiveUp,
    /// Events that the log has in another form than entries, for shard 0. Each is given once, and in order.
    Put {
        /// The number of the first one, which is the same on all members. Those that are left out before it are lost.
        first: u64,
        /// The events.
        run: Run,
        /// As for [`Self::Keep`].
        is_old: bool,
    },
    /// Nobody collects the notes of groups, so workers are refused: their reads would wait for ever.
    NoGroups,
    /// This member lags: it may be read, but lends nothing until it is told to [serve](Self::Serve) again.
    Late,
    /// Answered by [`Event::Due`] when a reader has had events that this member lacks: it lags, or they are of another history. The next one
    /// says that it has been given all that was committed at that answer.
    Doubt {
        /// The number under which the answer comes.
        answer: u64,
    },
}

/// What the records of a replicated log have come to for one name: it stands in for them as a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    events: Contents,
    groups: Lent,
}

impl Image {
    /// Of its encoding, in snapshots and checkpoints.
    pub const VERSION: u8 = 1;

    /// To the log the events of a name are a fold that is called so.
    pub fn fold(name: &str) -> String {
        let hash = blake3::hash(name.as_bytes()).as_bytes().first_chunk().copied().unwrap_or_default();
        format!("events-{:032x}", u128::from_be_bytes(hash))
    }

    /// Whether a fold of a log is called as [those](Self::fold) are.
    pub fn is_fold(fold: &str) -> bool {
        fold.strip_prefix("events-").is_some_and(|hash| hash.len() == 32)
    }

    /// Whether it has any event.
    pub fn has_events(&self) -> bool {
        self.events.bytes() > 0
    }

    /// Takes some of its events out, for as long as it has more than a node should put back in one step. [`Keeping::Prepare`] takes them.
    pub fn first_part(&mut self) -> Option<Self> {
        Some(Self { events: self.events.first_part()?, groups: Lent::default() })
    }

    /// About how many bytes it takes.
    pub fn bytes(&self) -> u64 {
        self.events.bytes() + self.groups.bytes()
    }
}

/// Events as a record of a replicated log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    name: String,
    /// Each keeper counts them from a random number on.
    keeper: u64,
    /// Who wrote them.
    from: EntityId,
    shard: Shard,
    run: Run,
}

impl Wire for Entry {
    const NAME: &'static str = "bus-entry";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if r.array("magic")? != MAGIC {
            return Err(DecodeError::Invalid("magic"));
        }
        let (name, keeper, from) = (name(r, 1)?.into(), r.u64("keeper")?, EntityId(r.array("writer")?));
        Ok(Self { name, keeper, from, shard: r.u16("shard")?, run: Run::decode(r)? })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.put(&MAGIC)?;
        w.bytes(self.name.as_bytes())?;
        w.u64(self.keeper)?;
        w.put(&self.from.0)?;
        w.u16(self.shard)?;
        self.run.encode(w)
    }
}

impl Entry {
    /// What all records begin with that speak of events, or of their groups.
    pub const PREFIX: &'static [u8] = b"\0events";

    /// Whether a record speaks of the events of this name, or of their groups.
    pub fn is_of(record: &[u8], of: &str) -> bool {
        let rest = record.get(MAGIC.len()..).filter(|_| record.starts_with(Self::PREFIX));
        rest.is_some_and(|rest| name(&mut Reader::new(rest), 1).is_ok_and(|name| name == of))
    }

    /// How many of the first records a log appends at once, all or none.
    pub fn batch(records: &VecDeque<Bytes>) -> usize {
        let mut bytes = 0;
        let fitting = records.iter().take_while(|record| {
            bytes += record.len() + EACH;
            bytes <= BATCH
        });
        fitting.count().max(1).min(records.len())
    }

    /// For tests, fuzzers and the page of test vectors.
    #[doc(hidden)]
    pub fn samples() -> [Self; 3] {
        let id = EventId { producer: ProducerId(0xa7), incarnation: 1, shard: 0, seq: 1 };
        let mut run = RunBuilder::new(id, 0);
        run.push(id, 0, b"one");
        let (run, from) = (run.finish(), EntityId([1; 32]));
        [("plant", 0), ("plant", 7), ("plant/*", 0)].map(|(name, shard)| Self {
            name: name.into(),
            keeper: 9,
            from,
            shard,
            run: run.clone(),
        })
    }
}

/// All of these names.
#[derive(Debug, Default)]
pub(super) struct Logs {
    all: BTreeMap<String, Logged>,
    told: VecDeque<Event>,
}

/// One of them.
#[derive(Debug, Default)]
struct Logged {
    call: u64,
    /// The number of the next entry.
    next: u64,
    /// It has been given all that was confirmed before it was kept here.
    is_open: bool,
    is_served: bool,
    is_late: bool,
    has_failed: bool,
    is_asked: bool,
    own: Own,
    /// Who waits for the answer to [`Keeping::Doubt`].
    doubter: Option<u64>,
    /// What is not collected yet,
    records: VecDeque<Bytes>,
    /// and how many of those leave before there are new notes of groups.
    noted: usize,
    /// Who waits for each entry that has not come out of the log, in order; and the bytes of those.
    waiting: VecDeque<(Waiter, Shard, Bytes)>,
    bytes: usize,
    lending: Lending,
    /// How far [`Keeping::Show`] has come.
    shown: Contents,
}

/// Whether this node may write there itself.
#[derive(Debug, Default)]
struct Own {
    bar: Option<No>,
    /// When that was told.
    since: Option<Instant>,
    /// It is to be told again, and who waits to hear that.
    is_due: bool,
    watcher: Option<u64>,
    /// What waits for it. These have no numbers yet.
    held: Vec<(Waiter, Entry)>,
}

impl Own {
    /// It writes. Whether that has to wait.
    fn writes(&mut self, now: Instant) -> bool {
        let age = self.since.map_or(STALE, |since| now.since(since));
        self.is_due |= age >= AGEING;
        age >= STALE
    }

    /// The answer to [`Keeping::Watch`], if it is time for that.
    fn watched(&mut self) -> Option<Event> {
        let is_due = self.is_due;
        self.watcher.take_if(|_| is_due).map(|call| Event::Due { call })
    }
}

impl Logged {
    /// The entry with the next number is to be appended.
    fn submit(&mut self, waiter: Waiter, shard: Shard, record: Bytes) {
        (self.bytes, self.next) = (self.bytes + record.len() + EACH, self.next.wrapping_add(1));
        self.records.push_back(record.clone());
        self.waiting.push_back((waiter, shard, record));
    }

    /// All who wait, in order. They do so no longer.
    fn give_up(&mut self) -> Vec<Waiter> {
        let held = mem::take(&mut self.own.held).into_iter().map(|(waiter, _)| waiter);
        mem::take(&mut self.waiting).into_iter().map(|(waiter, ..)| waiter).chain(held).collect()
    }

    /// The answer to [`Keeping::Collect`], if it is time for that.
    fn collected(&mut self, name: &str) -> Option<Event> {
        if self.is_asked && self.noted == 0 && self.lending.has_news() {
            self.records.extend(self.lending.notes(name));
            self.noted = self.records.len();
        }
        if self.records.is_empty() || !mem::take(&mut self.is_asked) {
            return None;
        }
        let records: Vec<Bytes> = self.records.drain(..Entry::batch(&self.records)).collect();
        self.noted = self.noted.saturating_sub(records.len());
        Some(Event::Records { call: self.call, records, is_last: false })
    }
}

impl Logs {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn has(&self, name: &str) -> bool {
        self.all.contains_key(name)
    }

    /// Whether a name is kept, but not for other nodes.
    pub fn hides(&self, name: &str) -> bool {
        self.all.get(name).is_some_and(|logged| !logged.is_served)
    }

    /// Whether it is not even for readers on this node: they would take what it has so far for all that there is.
    pub fn is_opening(&self, name: &str) -> bool {
        self.all.get(name).is_some_and(|logged| !logged.is_open) && !planted!(OpeningRead)
    }

    /// A read was refused, as it is ahead of the events of a name.
    pub fn doubt(&mut self, now: Instant, (name, who): (&str, EntityId), store: &mut Store, asked: &Asked) {
        if !self.has(name) {
            return;
        }
        let stands = asked.spots.iter().filter_map(|(shard, spot)| match spot {
            Spot::Asked(stand) => Some((*shard, *stand)),
            Spot::At(_) => None,
        });
        store.doubt(now, who, stands);
        self.inquire(name, store);
    }

    /// Answers [`Keeping::Doubt`], if it is time for that.
    fn inquire(&mut self, name: &str, store: &mut Store) {
        let doubter = self.all.get_mut(name).and_then(|it| it.doubter.take_if(|_| store.ahead.inquire()));
        self.told.extend(doubter.map(|call| Event::Due { call }));
    }

    /// Most bytes that it may come to hold beside the events.
    pub fn ceiling(&self) -> u64 {
        self.all.values().map(|logged| logged.bytes.max(MAX_WAITING) as u64).sum()
    }
}

impl Serving {
    /// What is to be told to those who have the logs.
    pub fn poll_logs(&mut self) -> Option<Event> {
        let Logs { all, told } = &mut self.logs;
        told.pop_front()
            .or_else(|| all.iter_mut().find_map(|(name, it)| it.own.watched().or_else(|| it.collected(name))))
    }

    /// One of them says something. What an earlier keeper of the name says counts for nothing.
    pub fn keeping(&mut self, now: Instant, call: u64, name: String, what: Keeping) {
        if let Keeping::Show { answer } = what {
            let shown = self.show(call, &name, answer);
            return self.logs.told.push_back(shown);
        }
        if let Keeping::Begin { hosting, major, keeper, node } = what {
            let fits = if (1..=MAX_NAME).contains(&name.len()) { Ok(()) } else { Err(Why::Limit) };
            // Nothing is lost when it ends here.
            let refused =
                fits.and_then(|()| self.host(name.clone(), Hosting { durable: true, ..hosting })).err();
            if let Some(topic) = self.topics.get_mut(&name).filter(|_| refused.is_none()) {
                topic.store.continues(major);
                let lending = Lending::new(node, keeper);
                self.logs.all.insert(name, Logged { call, next: keeper, lending, ..Logged::default() });
            }
            return self.logs.told.push_back(Event::Hosted { call, refused });
        }
        if let Keeping::Prepare { answer, .. } = what {
            self.logs.told.push_back(Event::Due { call: answer });
        }
        let Some(logged) = self.logs.all.get_mut(&name).filter(|logged| logged.call == call) else { return };
        let may_lack_lender = matches!(what, Keeping::Others(_) | Keeping::Serve(true) | Keeping::Restore(_));
        logged.is_open |= matches!(what, Keeping::Serve(_) | Keeping::Late);
        match what {
            Keeping::Begin { .. } | Keeping::Show { .. } => {}
            Keeping::Collect => logged.is_asked = true,
            Keeping::Keep { record, is_old } => match Entry::decode_exact(&record) {
                Ok(entry) if entry.name == name => self.came_out(now, entry, is_old),
                Ok(_) => {}
                Err(_) => self.noted(&name, &record),
            },
            Keeping::Prepare { part, .. } => {
                let Some(topic) = self.topics.get_mut(&name) else { return };
                topic.store.prepare(now, self.disks.unix(now), part.events);
            }
            Keeping::Restore(image) => self.leap(now, &name, *image),
            Keeping::Others(others) => logged.lending.others = others,
            Keeping::Bar(bar) => {
                (logged.own.bar, logged.own.since, logged.own.is_due) = (bar, Some(now), false);
                let held = mem::take(&mut logged.own.held);
                if let Some(no) = bar {
                    return held
                        .into_iter()
                        .for_each(|(waiter, _)| self.answer(waiter, Err(Why::NoGrant(no))));
                }
                for (waiter, entry) in held {
                    let entry = Entry { keeper: logged.next, ..entry };
                    logged.submit(waiter, entry.shard, entry.to_vec().into());
                }
            }
            Keeping::Watch { answer } => logged.own.watcher = Some(answer),
            Keeping::Doubt { answer } => {
                let Some(topic) = self.topics.get_mut(&name) else { return };
                logged.doubter = Some(answer);
                topic.store.ahead.decide(now);
                self.logs.inquire(&name, &mut topic.store);
            }
            Keeping::Put { first, run, is_old } => {
                let Some(topic) = self.topics.get_mut(&name) else { return };
                let unix = self.disks.unix(now).filter(|_| is_old);
                topic.store.restore(now, unix, 0, (first, run));
                wake(&mut topic.waiting, &mut self.ways, &mut self.busy, 0);
            }
            Keeping::NoGroups => logged.lending.is_refused = true,
            Keeping::Serve(true) => (logged.is_served, logged.is_late) = (true, false),
            Keeping::Late => {
                (logged.is_served, logged.is_late) = (true, true);
                self.dismiss(&name);
            }
            Keeping::Serve(false) => self.send_away(&name),
            Keeping::GiveUp => self.unhost(&name),
            Keeping::Fail => {
                (logged.has_failed, logged.records, logged.bytes) = (true, VecDeque::new(), 0);
                for waiter in logged.give_up() {
                    self.answer(waiter, Err(Why::Disk));
                }
                self.send_away(&name);
            }
        }
        if may_lack_lender {
            self.claim_unread(&name);
        }
    }

    /// The answer to [`Keeping::Show`].
    fn show(&mut self, call: u64, name: &str, answer: u64) -> Event {
        let logged = self.logs.all.get_mut(name).filter(|logged| logged.call == call);
        let Some((topic, logged)) = self.topics.get(name).zip(logged) else {
            return Event::Image { call: answer, image: None };
        };
        if !topic.store.show(&mut logged.shown) {
            return Event::Due { call: answer };
        }
        let image = Image { events: mem::take(&mut logged.shown), groups: logged.lending.lent() };
        Event::Image { call: answer, image: Some(Box::new(image)) }
    }

    /// Goes on behind records that are gone. Readers get what they lack, as far as it is still kept.
    fn leap(&mut self, now: Instant, name: &str, Image { events, groups }: Image) {
        let (Some(topic), Some(logged)) = (self.topics.get_mut(name), self.logs.all.get_mut(name)) else {
            return;
        };
        topic.store.replace(now, self.disks.unix(now), events);
        for (shard, _) in topic.store.ends() {
            wake(&mut topic.waiting, &mut self.ways, &mut self.busy, shard);
        }
        // They may have been among those, and would never come out. What is there twice is kept once.
        logged.records.retain(|record| !record.starts_with(&MAGIC));
        for (.., record) in logged.waiting.iter().rev() {
            logged.records.push_front(record.clone());
        }
        if logged.noted > 0 {
            logged.noted = logged.records.len();
        }
        self.lent_by_now(name, groups);
    }

    /// Other nodes, and workers of this one, are to use another member.
    fn send_away(&mut self, name: &str) {
        self.dismiss(name);
        self.logs.all.get_mut(name).into_iter().for_each(|logged| logged.is_served = false);
        for (way, served) in self.ways.iter_mut().filter(|(_, it)| it.topic == name && it.peer.is_some()) {
            served.close.get_or_insert(Why::NoTopic);
            self.busy.insert(*way);
        }
    }

    /// Nobody keeps the name any more. What came for it may still get into the log.
    pub(super) fn close_log(&mut self, name: &str) {
        let Some(mut logged) = self.logs.all.remove(name) else { return };
        let waiting = logged.give_up();
        let Logged { call, mut records, mut lending, .. } = logged;
        records.extend(lending.notes(name));
        self.logs.told.push_back(Event::Records { call, records: records.into(), is_last: true });
        waiting.into_iter().for_each(|waiter| self.answer(waiter, Err(Why::NoTopic)));
    }

    /// Deals with a frame if that is other here than for other names. Whether it then waits for the log.
    pub(super) fn for_log(&mut self, now: Instant, way: Way, frame: &Frame, len: usize) -> Option<bool> {
        let served = self.ways.get_mut(&way)?;
        let logged = self.logs.all.get_mut(&served.topic)?;
        let (Frame::Append { link, shard, first, run }, Role::Write) = (frame, served.role) else {
            return None;
        };
        let (link, shard, first) = (*link, *shard, *first);
        if served.ended.contains(&link) {
            return Some(false);
        }
        let shards = self.topics.get(&served.topic)?.hosting.limits.shards;
        let (name, keeper, from) = (served.topic.clone(), logged.next, served.who);
        let entry = Entry { name, keeper, from, shard, run: run.clone() };
        let record = Bytes::from(entry.to_vec());
        // Other writers were looked at themselves.
        let is_own = served.peer.is_none();
        let is_held = is_own && logged.own.writes(now);
        let refused = match logged.own.bar {
            _ if logged.has_failed => Some(Why::Disk),
            Some(no) if is_own && !is_held => Some(Why::NoGrant(no)),
            _ => (shard >= shards || record.len() > MAX_EVENT as usize).then_some(Why::Limit),
        };
        if let Some(why) = refused {
            served.end_link(link, why);
            return Some(false);
        }
        if !is_own && logged.bytes + record.len() + EACH > MAX_WAITING {
            // Nothing behind it may be taken: this would count as a repetition when it comes again.
            served.close = Some(Why::Full);
            return Some(false);
        }
        let upto = first.saturating_add(run.len().into()).saturating_sub(1);
        let waiter = Waiter { way, link, upto, len, came: now };
        served.inflow.came(len);
        if is_held {
            logged.own.held.push((waiter, entry));
        } else {
            logged.submit(waiter, shard, record);
        }
        Some(true)
    }

    /// Events are committed: readers get those that are new, and their writer hears of it if it wrote here.
    fn came_out(&mut self, now: Instant, Entry { name, keeper, from, shard, run }: Entry, is_old: bool) {
        let (Some(topic), Some(logged)) = (self.topics.get_mut(&name), self.logs.all.get_mut(&name)) else {
            return;
        };
        let taken = topic.store.take_committed(&from, shard, &run);
        let why = taken.as_ref().err().copied();
        if let Ok(Some(new)) = taken {
            if is_old {
                let first = topic.store.end(shard).map_or(1, |end| end.minor + 1);
                topic.store.restore(now, self.disks.unix(now), shard, (first, new));
            } else {
                topic.store.keep(now, shard, new);
            }
            wake(&mut topic.waiting, &mut self.ways, &mut self.busy, shard);
        }
        // The log has the entries of one member in their order: those before this one were among records that are gone.
        let waiting = logged.waiting.len() as u64;
        let before = keeper.wrapping_sub(logged.next.wrapping_sub(waiting));
        if before >= waiting {
            return;
        }
        let done = logged.waiting.drain(..=before as usize).map(|(waiter, shard, record)| {
            logged.bytes -= record.len() + EACH;
            (waiter, topic.store.end(shard).filter(|_| !planted!(EndUnsaid)))
        });
        for ((waiter, end), n) in Vec::from_iter(done).into_iter().zip(0u64..) {
            self.answer(waiter, why.filter(|_| n == before).map_or(Ok(end), Err));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::PART;
    use super::super::{Stand, Until};
    use super::*;
    use crate::bus::Position;
    use crate::vectors::{check, hex};

    const NOW: Instant = Instant::ZERO;
    const WAY: Way = Way::Local(1);
    const APPENDED: Frame = Frame::Appended { link: 3, upto: 1, end: Some(Position::new(5, 1)) };

    fn member(keeper: u64) -> Serving {
        let mut serving = Serving::new(keeper);
        serving.keeping(
            NOW,
            1,
            "plant".into(),
            Keeping::Begin { hosting: Hosting::default(), major: 5, keeper, node: EntityId([1; 32]) },
        );
        assert_eq!(serving.poll_logs(), Some(Event::Hosted { call: 1, refused: None }));
        serving.keeping(NOW, 1, "plant".into(), Keeping::Bar(None));
        serving.opened_here(WAY, EntityId([1; 32]), Role::Write, "plant");
        serving
    }

    #[test]
    fn a_member_is_asked_for_its_right_only_when_it_writes_and_after_a_rest_its_events_wait_for_that() {
        for (rest, bar) in [(AGEING, None), (STALE, None), (STALE, Some(No::Missing))] {
            let (mut serving, [entry, ..], now) = (member(1), Entry::samples(), NOW + rest);
            let tell = |serving: &mut Serving, what: Keeping| {
                serving.keeping(now, 1, "plant".into(), what);
                serving.poll_logs()
            };
            assert_eq!(tell(&mut serving, Keeping::Watch { answer: 2 }), None);
            serving.received(now, WAY, Some(Frame::Append { link: 3, shard: 0, first: 1, run: entry.run }));
            assert_eq!(serving.poll_logs(), Some(Event::Due { call: 2 }));
            let early = tell(&mut serving, Keeping::Collect);
            assert_eq!(early.is_some(), rest < STALE);
            let late = tell(&mut serving, Keeping::Bar(bar));
            if let Some(Event::Records { records, .. }) = early.or(late) {
                tell(&mut serving, Keeping::Keep { record: records[0].clone(), is_old: false });
            }
            let failed = bar.map(|no| Frame::Failed { link: 3, why: Why::NoGrant(no) });
            assert_eq!(serving.poll(now, WAY, PART), failed.or(Some(APPENDED)));
            assert_eq!(tell(&mut serving, Keeping::Watch { answer: 4 }), None);
        }
    }

    #[test]
    fn nothing_of_a_link_is_taken_behind_what_was_refused() {
        for rest in [Duration::ZERO, STALE] {
            let (mut serving, [entry, ..], now) = (member(1), Entry::samples(), NOW + rest);
            let append = |link| Some(Frame::Append { link, shard: 0, first: 1, run: entry.run.clone() });
            let bar =
                |serving: &mut Serving, at, no| serving.keeping(at, 1, "plant".into(), Keeping::Bar(no));
            bar(&mut serving, NOW, Some(No::Missing));
            serving.received(now, WAY, append(3));
            bar(&mut serving, now, Some(No::Missing));
            bar(&mut serving, now, None);
            serving.keeping(now, 1, "plant".into(), Keeping::Collect);
            for link in [3, 4] {
                serving.received(now, WAY, append(link));
                assert_eq!(serving.poll_logs().is_some(), link == 4);
            }
        }
    }

    #[test]
    fn what_a_writer_sends_to_two_members_is_confirmed_by_the_log_and_kept_once() {
        let (mut members, [entry, ..]) = ([member(1), member(2)], Entry::samples());
        let mut log = Vec::new();
        for member in &mut members {
            assert!(member.received(
                NOW,
                WAY,
                Some(Frame::Append { link: 3, shard: 0, first: 1, run: entry.run.clone() })
            ));
            assert_eq!(member.poll_logs(), None);
            member.keeping(NOW, 1, "plant".into(), Keeping::Collect);
            let Some(Event::Records { records, .. }) = member.poll_logs() else { panic!("it has one") };
            log.extend(records);
        }
        for (own, member) in members.iter_mut().enumerate() {
            for (n, record) in log.iter().enumerate() {
                member.keeping(
                    NOW,
                    1,
                    "plant".into(),
                    Keeping::Keep { record: record.clone(), is_old: false },
                );
                assert_eq!(member.poll(NOW, WAY, PART), (n == own).then_some(APPENDED));
            }
            assert_eq!(member.counts("plant").map(|counts| (counts.events, counts.duplicates)), Some((1, 1)));
        }
    }

    #[test]
    fn a_writer_whose_entry_is_among_records_that_are_gone_hears_of_it_and_it_is_kept_once() {
        let ([mut behind, mut other], [entry, ..]) = ([member(1), member(100)], Entry::samples());
        let tell = |member: &mut Serving, what: Keeping| {
            member.keeping(NOW, 1, "plant".into(), what);
            member.poll_logs()
        };
        let keep = |records: &[Bytes]| Keeping::Keep { record: records[0].clone(), is_old: false };
        behind.received(NOW, WAY, Some(Frame::Append { link: 3, shard: 0, first: 1, run: entry.run }));
        let Some(Event::Records { records, .. }) = tell(&mut behind, Keeping::Collect) else {
            panic!("it has one")
        };
        tell(&mut other, keep(&records));
        let Some(Event::Image { image: Some(image), .. }) = tell(&mut other, Keeping::Show { answer: 2 })
        else {
            panic!("it keeps the name")
        };
        tell(&mut behind, Keeping::Restore(image));
        let Some(Event::Records { records, .. }) = tell(&mut behind, Keeping::Collect) else {
            panic!("once more")
        };
        tell(&mut behind, keep(&records));
        assert_eq!(behind.poll(NOW, WAY, PART), Some(APPENDED));
        assert_eq!(behind.counts("plant").map(|counts| (counts.events, counts.duplicates)), Some((1, 1)));
    }

    #[test]
    fn an_entry_that_has_not_left_is_appended_once_however_often_its_member_leaps() {
        let (mut serving, [entry, ..]) = (member(1), Entry::samples());
        serving.received(NOW, WAY, Some(Frame::Append { link: 3, shard: 0, first: 1, run: entry.run }));
        let mut tell = |what: Keeping| {
            serving.keeping(NOW, 1, "plant".into(), what);
            serving.poll_logs()
        };
        let Some(Event::Image { image: Some(image), .. }) = tell(Keeping::Show { answer: 2 }) else {
            panic!("it keeps the name")
        };
        (0..2).for_each(|_| _ = tell(Keeping::Restore(image.clone())));
        assert!(matches!(tell(Keeping::Collect), Some(Event::Records { records, .. }) if records.len() == 1));
    }

    #[test]
    fn a_member_that_ends_does_not_say_that_this_was_all() {
        let (mut serving, way) = (member(1), Way::Local(2));
        serving.keeping(NOW, 1, "plant".into(), Keeping::Serve(true));
        serving.opened_here(way, EntityId([1; 32]), Role::Read, "plant");
        let (until, from, names) = (Until::Cancelled, alloc::vec![(0, Stand::Oldest)], Vec::new());
        serving.received(
            NOW,
            way,
            Some(Frame::Read { call: 1, events: 1, bytes: 1 << 20, until, from, names }),
        );
        assert!(matches!(serving.poll(NOW, way, PART), Some(Frame::Part { call: 1, .. })));
        serving.unhost("plant");
        assert_eq!((serving.poll(NOW, way, PART), serving.poll_close(way)), (None, Some(Why::NoTopic)));
    }

    #[test]
    fn who_gives_up_frees_the_name_only_if_it_has_got_it() {
        let mut serving = member(1);
        serving.keeping(NOW, 2, "plant".into(), Keeping::GiveUp);
        assert!(serving.counts("plant").is_some());
        serving.keeping(NOW, 1, "plant".into(), Keeping::GiveUp);
        assert_eq!(serving.host("plant".into(), Hosting::default()), Ok(()));
    }

    #[test]
    fn the_longest_event_fits_into_a_record() {
        let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq: 1 << 60 };
        let (mut run, [entry, ..]) = (RunBuilder::new(id, 0).named(&"n".repeat(64)), Entry::samples());
        assert!(run.push(id, 1 << 60, &alloc::vec![0; MAX_REPLICATED as usize]));
        assert!(
            Entry { name: "n".repeat(64), run: run.finish(), ..entry }.to_vec().len() <= MAX_EVENT as usize
        );
    }

    #[test]
    fn an_entry_is_as_its_page_says() {
        let [entry, ..] = Entry::samples();
        check("Events in a replicated log", &[("entry", hex(&entry.to_vec()))]);
    }
}
