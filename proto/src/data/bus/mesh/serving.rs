//! The half that keeps events for others: lanes that peers opened, what they ask, what they get.

mod durable;
mod ending;
mod inflow;
mod lending;
mod oversize;
mod replicated;
mod rights;
mod room;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound;

use durable::Disks;
use inflow::Inflow;
use lending::{Asking, Finished, Member, UnderWay};
use replicated::Logs;
pub use replicated::{Entry, Image, Keeping, MAX_REPLICATED};
use rights::Over;

use super::disk::Writer;
use super::group::Groups;
use super::store::{Counts, Lost, Past, Place, Store};
use super::wire::{self, FOR_GUEST, Frame, IN_LOG, IN_NO_LOG, Stand, Until, Why, cost, may_get_lost};
use super::{Hosting, Role, Way};
use crate::authority::{Pass, Right};
use crate::bus::{Position, Shard, route};
use crate::identity::EntityId;
use crate::lane::Effects;
use crate::log::Run;
use crate::session::Peer;
use crate::statement::Micros;
use crate::time::Instant;

/// Reads under way on a lane, and bytes of all those of a node; more are refused.
const MAX_READS: usize = 1024;
const MAX_READING: usize = 9 << 20;
/// Refusals that wait on a lane; a lane with more is closed.
const MAX_OUT: usize = 1024;
/// The same of questions where shards end, and of links that are to learn something.
const MAX_ASKS: usize = 1 << 14;

/// A shard that a read waits for: the way of the read, its number there, and the place of the shard in it.
type Waiting = (Shard, Way, u64, u32);

#[derive(Debug)]
struct Topic {
    store: Store,
    hosting: Hosting,
    waiting: BTreeSet<Waiting>,
}

#[derive(Debug)]
struct Served {
    who: EntityId,
    /// `None`: this node itself.
    peer: Option<Peer>,
    topic: String,
    role: Role,
    out: VecDeque<Frame>,
    /// What links are to learn: how much of each is kept, then that it is over. They take turns, from behind the last.
    links: BTreeMap<(u64, bool), Frame>,
    last: (u64, bool),
    /// The newest links that are over. Nothing more of them is taken: what was refused would count as a repetition when it comes again.
    ended: BTreeSet<u64>,
    /// Calls that are told where shards end, as soon as the lane has room.
    asks: VecDeque<u64>,
    /// Jobs that are done, of which the worker hears when a replicated log has that.
    finished: Vec<Finished>,
    /// Bytes that all of this takes, as it counts for its peer.
    owed: usize,
    inflow: Inflow,
    /// By number, which rises with every read.
    reads: BTreeMap<u64, Asked>,
    /// Those that may have something to do, in turn.
    line: VecDeque<u64>,
    /// Reads that came, ever.
    came: u64,
    /// That it may write; on a lane for reading, that it may hear where shards end.
    pass: Option<Pass>,
    /// A read there was let in, ever.
    was_admitted: bool,
    /// The last message that left, and the last one that arrived.
    sent: Option<u64>,
    acked: Option<u64>,
    /// Something waits in the lane beside it, for what may get lost.
    waits_beside: bool,
    /// Oldest first.
    over: VecDeque<Over>,
    lent: UnderWay,
    /// Its log is gone: it is closed as soon as `out` has left.
    ending: bool,
    close: Option<Why>,
}

/// A read that is not answered to its end.
#[derive(Debug)]
struct Asked {
    call: u64,
    number: u64,
    /// Whether it stands in the line.
    queued: bool,
    /// Most events of a shard, for who does not follow.
    events: u32,
    /// What the reader has room for; less than nothing if the last event was longer.
    bytes: i64,
    until: Until,
    names: Vec<String>,
    spots: Vec<(Shard, Spot)>,
    /// The places of the shards that are to be looked at, in turn. Not the same one goes first in every read, so that none starves where
    /// bytes are what runs out.
    turns: VecDeque<u32>,
    /// Of the shard whose turn it is, in an answer that ends: how many events it may still have, and whether it had some.
    left: u32,
    begun: bool,
    answered: bool,
    /// That the reader may have it.
    pass: Option<Pass>,
    /// See [`FOR_GUEST`].
    is_for_guest: bool,
    /// Its events are lent to one reader at a time.
    group: Option<Member>,
}

/// Where a reader is in a shard.
#[derive(Clone, Copy, Debug)]
enum Spot {
    Asked(Stand),
    At(Place),
}

enum Next {
    Frame(Frame),
    /// That was all.
    Last(Frame),
    /// For events.
    Waits,
    /// For the reader to give room.
    Full,
    /// There is more to look through: it goes on in the next turn.
    Looks,
}

/// Somebody wants to know when all who follow a name have what was written before.
#[derive(Debug)]
struct Flush {
    call: u64,
    ends: Vec<(Shard, Position)>,
    /// Who follows it, and from when on the last message that has to arrive.
    open: BTreeMap<Way, Option<Option<u64>>>,
}

impl Flush {
    /// Something happened to this way; `None`: it is over.
    fn look(&mut self, way: Way, served: Option<&Served>) {
        let Some(last) = self.open.get_mut(&way) else { return };
        let waits = served.is_some_and(|served| {
            if last.is_none() && !served.is_behind(&self.ends) {
                *last = Some(served.sent);
            }
            last.is_none_or(|last| served.acked < last)
        });
        if !waits {
            self.open.remove(&way);
        }
    }
}

impl Served {
    /// What the next link is to learn.
    fn news(&mut self) -> Option<Frame> {
        let behind = (Bound::Excluded(self.last), Bound::Unbounded);
        let next = self.links.range(behind).next().or_else(|| self.links.first_key_value());
        self.last = *next?.0;
        self.links.remove(&self.last)
    }

    fn end_link(&mut self, link: u64, why: Why) {
        self.links.insert((link, true), Frame::Failed { link, why });
        if self.ended.insert(link) && self.ended.len() > MAX_OUT {
            self.ended.pop_first();
        }
    }

    /// Whether somebody follows there who was let in. A read that was not looked at yet may be of one who never takes his refusal.
    fn is_followed(&self) -> bool {
        self.reads.values().any(|asked| asked.follows() && (asked.pass.is_some() || self.peer.is_none()))
    }

    /// Whether somebody behind this way follows, and has not been sent all before these ends.
    fn is_behind(&self, ends: &[(Shard, Position)]) -> bool {
        // Who reads in a group gets what the others leave.
        let mut follow = self.reads.values().filter(|asked| asked.follows() && asked.group.is_none());
        !self.out.is_empty() || follow.any(|asked| asked.is_behind(ends))
    }
}

impl Asked {
    /// Most bytes that it takes.
    const fn cost(&self) -> usize {
        let place = size_of::<(Shard, Spot)>() + size_of::<u32>() + size_of::<Waiting>() * 2;
        (size_of::<Self>() + size_of::<u64>()) * 2 + self.spots.len() * place + self.names.len() * 128
    }

    fn follows(&self) -> bool {
        self.until == Until::Cancelled
    }

    /// Whether it goes on where there is nothing for it now.
    fn waits(&self) -> bool {
        self.follows() || !self.answered && self.until == Until::Some
    }

    /// It may have something to do.
    fn queue(&mut self, line: &mut VecDeque<u64>) {
        if !core::mem::replace(&mut self.queued, true) {
            line.push_back(self.number);
        }
    }

    /// It waits for no shard any more: all of them have their turn.
    fn wake(&mut self, way: Way, waiting: &mut BTreeSet<Waiting>) {
        for ((shard, _), index) in self.spots.iter().zip(0..) {
            if waiting.remove(&(*shard, way, self.number, index)) {
                self.turns.push_back(index);
            }
        }
    }

    fn is_behind(&self, ends: &[(Shard, Position)]) -> bool {
        self.spots.iter().any(|(shard, spot)| {
            let end = ends.iter().find(|(of, _)| of == shard).map_or(0, |(_, end)| end.minor);
            !matches!(spot, Spot::At(place) if place.next > end)
        })
    }

    /// Nothing more is wanted than what was sent.
    fn end(&mut self) {
        self.until = Until::Now;
        self.turns.clear();
    }

    /// What there is by now is enough. Who had to wait until others were served gets his answer still: else he would ask
    /// again, behind them, for ever.
    fn finish(&mut self) {
        self.until = Until::Now;
        if self.answered {
            self.end();
        }
    }

    /// Goes on with the next shard.
    fn skip(&mut self) {
        self.turns.pop_front();
        (self.left, self.begun) = (self.events, false);
    }

    /// Puts it in its place in a shard, and tells it so before any event.
    fn begins(&mut self, index: usize, place: Place, lost: Lost, looks: &mut usize) -> Next {
        let (call, shard) = (self.call, self.spots[index].0);
        self.spots[index].1 = Spot::At(place);
        (self.answered, self.bytes) = (true, self.bytes - cost(&[]) as i64);
        *looks -= 1;
        Next::Frame(Frame::Part { call, shard, lost, more: true, runs: Vec::new() })
    }

    /// The next frame, with about `part` bytes of events at most. Shards that have nothing for it are looked at again when they are
    /// written.
    fn next(
        &mut self,
        now: Instant,
        (store, who): (&Store, EntityId),
        part: usize,
        (way, waiting): (Way, &mut BTreeSet<Waiting>),
        looks: &mut usize,
    ) -> Next {
        let follows = self.follows();
        if follows && self.bytes <= 0 {
            return Next::Full;
        }
        while let Some(turn) = self.turns.front().copied() {
            if *looks == 0 {
                return Next::Looks;
            }
            let index = turn as usize;
            let (shard, spot) = self.spots[index];
            let (mut place, mut lost) = match spot {
                Spot::Asked(stand) => match store.admit(now, who, shard, stand) {
                    // It hears first up to where these go. Else who is interrupted could not go on: by then others are the last.
                    Ok((place, lost)) if place.last > 0 => {
                        let here = store.anchored(shard, store.at(place.end - 1));
                        return self.begins(index, place, lost.or(Some((here, here))), looks);
                    }
                    // In a part of its own, which no event can make too long.
                    Ok((place, lost @ Some((from, to)))) if follows && from.rewinds_to(to) => {
                        return self.begins(index, place, lost, looks);
                    }
                    // It has to hear that it is admitted.
                    Ok((place, None)) if follows => (Place { told: None, ..place }, None),
                    Ok(place) => place,
                    Err(why) => return Next::Last(Frame::Refused { call: self.call, why }),
                },
                // What gives way under an answer is left out: it ends before that, and the next one tells.
                Spot::At(place) if self.begun => (place, None),
                Spot::At(place) => store.renew(shard, place),
            };
            let is_full = self.bytes <= 0;
            let is_behind_damage = |end: u64| end > store.oldest(shard);
            if self.begun
                && (is_full || self.left == 0 || store.gone(shard, place.next).is_some_and(is_behind_damage))
            {
                // Its last part said whether there is more.
                self.skip();
                continue;
            }
            let most = if follows { u32::MAX } else { self.left };
            let room = usize::try_from(self.bytes).unwrap_or(0).min(part).max(1);
            let found = store.read(shard, &place, &self.names, most, room, *looks);
            *looks -= found.looked.max(1);
            if is_full && !found.runs.is_empty() {
                // No room is left: it is only told that there are some.
                self.skip();
                return Next::Frame(Frame::Part {
                    call: self.call,
                    shard,
                    lost,
                    more: true,
                    runs: Vec::new(),
                });
            }
            place.next = found.next;
            if place.last > 0 && found.runs.is_empty() && lost.is_none() && place.next >= place.end {
                // From here on it gets everything, and has to know that.
                let here = store.anchored(shard, store.at(place.next - 1));
                (place.last, place.told, lost) = (0, Some(here.minor), Some((here, here)));
            } else if found.runs.is_empty() && lost.is_none() && found.more {
                self.spots[index].1 = Spot::At(place);
                return Next::Looks;
            }
            if found.runs.is_empty() && lost.is_none() {
                let is_due = match (self.until, place.told) {
                    (Until::Now, told) => told != Some(place.next - 1),
                    (Until::Some, _) => false,
                    (Until::Cancelled, told) => told.is_none_or(|told| store.is_old(shard, told)),
                };
                if !is_due {
                    self.spots[index].1 = Spot::At(place);
                    self.skip();
                    if self.waits() {
                        waiting.insert((shard, way, self.number, turn));
                    }
                    continue;
                }
                let here = store.anchored(shard, store.at(place.next - 1));
                (lost, place.told) = (Some((here, here)), Some(here.minor));
            }
            if let Some((at, run)) = found.runs.last().filter(|_| place.last == 0) {
                let told = place.told.replace(at.minor + u64::from(run.len()) - 1).map(|told| store.at(told));
                // Those before may have got lost: it finds out by this.
                lost = lost.or(told.filter(|_| follows && store.loses).map(|told| (told, told)));
            }
            self.spots[index].1 = Spot::At(place);
            self.answered = true;
            // Nobody would give room back for what got lost.
            self.bytes -= if may_get_lost(lost, &found.runs) { 0 } else { cost(&found.runs) as i64 };
            self.left -= found.runs.iter().map(|(_, run)| run.len()).sum::<u32>().min(self.left);
            if follows {
                // Shards take turns.
                self.turns.rotate_left(1);
            } else if found.runs.is_empty() {
                self.skip();
            } else {
                self.begun = true;
            }
            return Next::Frame(Frame::Part {
                call: self.call,
                shard,
                lost,
                more: found.more && !found.runs.is_empty(),
                runs: found.runs,
            });
        }
        if self.waits() { Next::Waits } else { Next::Last(Frame::Done { call: self.call }) }
    }
}

/// All who wait for a shard have something to do: each looks at this one alone, and only once until it has dealt with it.
fn wake(
    waiting: &mut BTreeSet<Waiting>,
    ways: &mut BTreeMap<Way, Served>,
    busy: &mut BTreeSet<Way>,
    shard: Shard,
) {
    let first = (shard, Way::Local(0), 0, 0);
    let waits: Vec<Waiting> = waiting.range(first..).take_while(|(of, ..)| *of == shard).copied().collect();
    for one in waits {
        waiting.remove(&one);
        let (_, way, number, index) = one;
        let Some(served) = ways.get_mut(&way) else { continue };
        if let Some(asked) = served.reads.get_mut(&number) {
            asked.turns.push_back(index);
            asked.queue(&mut served.line);
            busy.insert(way);
        }
    }
}

/// Lives are microseconds since 1970: the product fits until the year 2540.
const TIMES: u64 = 1 << 10;

/// See the module.
#[derive(Debug)]
pub(super) struct Serving {
    /// Life of the node, and how often it began to keep a name in it: positions of an earlier time are gone.
    life: u64,
    begun: u64,
    topics: BTreeMap<String, Topic>,
    /// Of names that were kept in memory, and are not any more.
    pasts: BTreeMap<String, Past>,
    disks: Disks,
    logs: Logs,
    groups: Groups,
    asking: Vec<Asking>,
    ways: BTreeMap<Way, Served>,
    /// Bytes that the reads of each peer take.
    reading: BTreeMap<Peer, usize>,
    /// The same of what else its lanes are to hear.
    owed: BTreeMap<Peer, usize>,
    /// Ways with something to do.
    busy: BTreeSet<Way>,
    /// No reader's right expires before, by the wall clock. That reader may be gone, or have a newer grant.
    expiry: Option<Micros>,
    flushes: Vec<Flush>,
    /// Ways to which something happened since a flush was looked at last.
    moved: BTreeSet<Way>,
    /// Runs that may still be looked through in this turn for the way that has it.
    pub looks: usize,
}

impl Serving {
    pub fn new(life: u64) -> Self {
        Self {
            life,
            begun: 0,
            topics: BTreeMap::new(),
            pasts: BTreeMap::new(),
            disks: Disks::default(),
            logs: Logs::default(),
            groups: Groups::new().in_life(life),
            asking: Vec::new(),
            ways: BTreeMap::new(),
            reading: BTreeMap::new(),
            owed: BTreeMap::new(),
            busy: BTreeSet::new(),
            expiry: None,
            flushes: Vec::new(),
            moved: BTreeSet::new(),
            looks: usize::MAX,
        }
    }

    /// Keeps events under a name from now on.
    pub fn host(&mut self, name: String, hosting: Hosting) -> Result<(), Why> {
        self.may_keep(&name, &hosting)?;
        let mut store = self.begin(&hosting);
        store.past = self.pasts.remove(&name).filter(|_| !hosting.durable && !hosting.loses);
        self.topics.insert(name, Topic { store, hosting, waiting: BTreeSet::new() });
        Ok(())
    }

    /// The same for events that are nowhere else: who knew of the name before has lost what it had then.
    pub fn host_anew(&mut self, now: Instant, name: &str, hosting: Hosting) -> Result<(), Why> {
        self.host(name.into(), hosting)?;
        if let Some(topic) = self.topics.get_mut(name) {
            topic.store.began = Some(now);
        }
        Ok(())
    }

    /// Whether events can be kept so under a name.
    fn may_keep(&self, name: &str, hosting: &Hosting) -> Result<(), Why> {
        if hosting.limits.shards == 0 || hosting.limits.events == 0 {
            return Err(Why::Limit);
        }
        if self.topics.contains_key(name) || self.disks.has(name) { Err(Why::Exists) } else { Ok(()) }
    }

    /// What is kept again under a name begins anew: nobody must take its positions for those before.
    fn begin(&mut self, hosting: &Hosting) -> Store {
        let major = self.life.saturating_mul(TIMES).saturating_add(self.begun);
        self.begun += 1;
        let mut store = Store::new(major, hosting.limits);
        store.loses = hosting.loses;
        store
    }

    /// What is held of a name, and what came amiss.
    pub fn counts(&self, name: &str) -> Option<Counts> {
        Some(self.topics.get(name)?.store.counts())
    }

    /// A peer opened a lane.
    pub fn opened(&mut self, way: Way, (peer, who): (Peer, EntityId), role: Role, topic: &str) {
        let close = self.refuse(&who, role, topic).or_else(|| self.make_room(peer).err());
        self.add(way, (Some(peer), who), role, topic, close);
    }

    /// This node itself uses what it keeps.
    pub fn opened_here(&mut self, way: Way, me: EntityId, role: Role, topic: &str) {
        let is_early = role != Role::Write && self.logs.is_opening(topic);
        let close = (is_early || !self.topics.contains_key(topic)).then_some(Why::NoTopic);
        self.add(way, (None, me), role, topic, close);
    }

    /// A peer opened a lane that does not say what it is for.
    pub fn opened_badly(&mut self, way: Way, (peer, who): (Peer, EntityId)) {
        self.add(way, (Some(peer), who), Role::Read, "", Some(Why::Violation));
    }

    fn add(&mut self, way: Way, who: (Option<Peer>, EntityId), role: Role, topic: &str, close: Option<Why>) {
        let (peer, who) = who;
        let served = Served {
            who,
            peer,
            topic: topic.into(),
            role,
            out: VecDeque::new(),
            links: BTreeMap::new(),
            last: (0, false),
            ended: BTreeSet::new(),
            asks: VecDeque::new(),
            finished: Vec::new(),
            owed: 0,
            inflow: Inflow::default(),
            reads: BTreeMap::new(),
            line: VecDeque::new(),
            came: 0,
            pass: None,
            was_admitted: false,
            sent: None,
            acked: None,
            waits_beside: false,
            over: VecDeque::new(),
            lent: UnderWay::default(),
            ending: false,
            close,
        };
        self.ways.insert(way, served);
        self.busy.insert(way);
    }

    /// Whether a way is one of this half.
    pub fn has(&self, way: Way) -> bool {
        self.ways.contains_key(&way)
    }

    /// Whether what those get who follow there may get lost.
    pub fn loses(&self, way: Way) -> bool {
        let topic = self.ways.get(&way).and_then(|served| self.topics.get(&served.topic));
        topic.is_some_and(|topic| topic.store.loses)
    }

    /// Which peer reads there, and what.
    pub fn reader(&self, way: Way) -> Option<(Peer, &str)> {
        self.ways.get(&way).and_then(|served| Some((served.peer?, &*served.topic)))
    }

    /// A flush may wait for this way no more. Only such ones are looked at: else what each of a thousand readers acknowledges would
    /// cost a look at all of them.
    fn moved(&mut self, way: Way) {
        if !self.flushes.is_empty() {
            self.moved.insert(way);
        }
    }

    /// A way is over.
    pub fn closed(&mut self, way: Way) {
        self.moved(way);
        self.forget(way, |_| true);
        self.groups.closed(way);
        self.busy.remove(&way);
        let Some(served) = self.ways.remove(&way) else { return };
        if let Some(owed) = served.peer.and_then(|peer| self.owed.get_mut(&peer)) {
            *owed -= served.owed;
        }
    }

    /// Reads of a way are over.
    fn forget(&mut self, way: Way, which: impl Fn(&Asked) -> bool) {
        let Some(served) = self.ways.get_mut(&way) else { return };
        let mut waiting = self.topics.get_mut(&served.topic).map(|topic| &mut topic.waiting);
        let (mut freed, is_owed) = (0, served.is_under_way() || !served.out.is_empty());
        served.reads.retain(|_, asked| {
            let is_over = which(asked);
            if is_over {
                freed += asked.cost();
                waiting.iter_mut().for_each(|waiting| asked.wake(way, waiting));
                asked.leave(way, &mut self.groups);
                if is_owed {
                    served.over.extend(Over::of(asked, served.sent));
                }
            }
            !is_over
        });
        if let Some(reading) = served.peer.and_then(|peer| self.reading.get_mut(&peer)) {
            *reading -= freed;
        }
    }

    /// A peer is gone, with its lanes.
    pub fn down(&mut self, peer: Peer) {
        let of_peer = |s: &Served| s.peer == Some(peer);
        let gone: Vec<Way> = self.ways.iter().filter(|(_, s)| of_peer(s)).map(|(way, _)| *way).collect();
        gone.into_iter().for_each(|way| self.closed(way));
        self.reading.remove(&peer);
        self.owed.remove(&peer);
    }

    /// A way could not send, and may now.
    pub fn writable(&mut self, way: Way) {
        if self.ways.contains_key(&way) {
            self.busy.insert(way);
        }
    }

    /// A message left on a way.
    pub fn sent(&mut self, way: Way, number: u64) {
        if let Some(served) = self.ways.get_mut(&way) {
            served.sent = Some(number);
            served.lent.sent(number);
        }
    }

    /// All up to this one arrived.
    pub fn acked(&mut self, now: Instant, way: Way, number: u64) {
        self.moved(way);
        if let Some(served) = self.ways.get_mut(&way) {
            served.acked = served.acked.max(Some(number));
            served.drop_arrived();
            self.busy.extend(served.close.map(|_| way));
        }
        self.arrived(now, way, number);
    }

    /// Tells by [`Self::poll_flushed`] when all who follow a name now have what was written before, and the disk has it if it is to.
    /// If that comes to nothing, [`Self::poll_unflushed`] tells.
    pub fn flush(&mut self, call: u64, topic: &str) -> Result<(), Why> {
        if self.waits_for_disk(call, topic)? { Ok(()) } else { self.flush_readers(call, topic) }
    }

    fn flush_readers(&mut self, call: u64, topic: &str) -> Result<(), Why> {
        let ends = self.topics.get(topic).ok_or(Why::NoTopic)?.store.ends();
        let follows = |served: &Served| served.topic == topic && served.is_followed();
        let open = self.ways.iter().filter(|(_, served)| follows(served)).map(|(way, _)| (*way, None));
        let open: BTreeMap<_, _> = open.collect();
        self.moved.extend(open.keys());
        self.flushes.push(Flush { call, ends, open });
        Ok(())
    }

    /// Nobody waits for a flush any more. Else one reader that takes nothing would keep all that were ever given up.
    pub fn unflush(&mut self, call: u64) {
        self.flushes.retain(|flush| flush.call != call);
        self.unflush_disks(call);
    }

    /// The next flush that is done.
    pub fn poll_flushed(&mut self) -> Option<u64> {
        while let Some(way) = self.moved.pop_first() {
            let served = self.ways.get(&way);
            self.flushes.iter_mut().for_each(|flush| flush.look(way, served));
        }
        let done = self.flushes.iter().position(|flush| flush.open.is_empty())?;
        Some(self.flushes.swap_remove(done).call)
    }

    /// Asks whether whoever is behind a way may still do what it does there. Nothing is taken from it, or sent to it, before that.
    pub fn check(&mut self, way: Way, fx: &dyn Effects) {
        let Some(served) = self.ways.get_mut(&way) else { return };
        // This node itself may.
        if served.peer.is_none() || served.close.is_some_and(Why::is_denied) {
            return;
        }
        let Served { who, topic, role, reads, over, asks, out, pass, was_admitted, close, .. } = served;
        let holds = |pass: Option<Pass>| pass.is_some_and(|pass| fx.holds(&pass));
        let right = if *role == Role::Write { Right::Write } else { Right::Read };
        // Questions that wait for room are answered with what there is by then.
        if close.is_none() && (*role == Role::Write || !asks.is_empty()) && !holds(*pass) {
            let may = fx.may(who, right, topic);
            (*pass, *close) = (may.ok(), may.err().map(Why::NoGrant));
        }
        for read in over.iter_mut().filter(|read| !fx.holds(&read.pass)) {
            match rights::may_read(fx, who, topic, &read.names, read.is_for_guest) {
                Ok(pass) => (read.pass, self.expiry) = (pass, rights::sooner(self.expiry, pass)),
                Err(why) => *close = Some(why),
            }
        }
        let mut refused = BTreeSet::new();
        for (number, asked) in reads.iter_mut().filter(|(_, asked)| !holds(asked.pass)) {
            if planted!(PlaceUnchecked) && matches!(asked.spots[..], [(_, Spot::Asked(Stand::At(_)))]) {
                continue;
            }
            if planted!(TakeUnchecked) && asked.group.is_some() {
                continue;
            }
            match rights::may_read(fx, who, topic, &asked.names, asked.is_for_guest) {
                Ok(pass) => {
                    (asked.pass, *was_admitted) = (Some(pass), true);
                    self.expiry = rights::sooner(self.expiry, pass);
                }
                // It had the right before, and may have something on its way.
                Err(why) if asked.pass.is_some() => *close = Some(why),
                Err(_) if out.len() >= MAX_OUT => _ = close.get_or_insert(Why::Full),
                Err(why) => {
                    out.push_back(Frame::Refused { call: asked.call, why });
                    refused.insert(*number);
                }
            }
        }
        if !refused.is_empty() {
            self.forget(way, |asked| refused.contains(&asked.number));
        }
    }

    /// What came on a way; `None` if it does not decode. Whether it waits for the disk: [`Self::give_credit`] tells when that has it.
    pub fn received(&mut self, now: Instant, way: Way, frame: Option<Frame>) -> bool {
        let Some(served) = self.ways.get_mut(&way) else { return false };
        // Also to close it, if it was just found that its peer may not do this any more.
        self.busy.insert(way);
        if served.close.is_some() || served.ending {
            return false;
        }
        let Some(frame) = frame else {
            served.close = Some(Why::Violation);
            return false;
        };
        let who = served.who;
        let waits = self.act(now, way, who, frame);
        self.weigh(way);
        waits
    }

    /// Keeps what this node itself writes to its memory, which has nothing to wait for. `false`: nothing happened, and the run has to come
    /// as a frame. So it does while an earlier one is not answered.
    pub fn keep_at_once(&mut self, now: Instant, way: Way, shard: Shard, run: &Run) -> bool {
        let is_free = |served: &&Served| served.close.is_none() && !served.ending && served.links.is_empty();
        let Some(served) = self.ways.get(&way).filter(is_free) else { return false };
        let topic = self.topics.get_mut(&served.topic).filter(|topic| !topic.hosting.durable);
        let (None, Some(topic)) = (served.peer, topic) else { return false };
        let Ok(any) = topic.store.append(now, &served.who, shard, run) else { return false };
        if any {
            wake(&mut topic.waiting, &mut self.ways, &mut self.busy, shard);
        }
        true
    }

    /// Why a peer may not use events, if so.
    fn refuse(&self, who: &EntityId, role: Role, topic: &str) -> Option<Why> {
        let Some(topic) = self.topics.get(topic).filter(|_| !self.logs.hides(topic)) else {
            return Some(Why::NoTopic);
        };
        let access = match role {
            Role::Write => &topic.hosting.writers,
            Role::Read | Role::Work => &topic.hosting.readers,
        };
        (!access.allows(who)).then_some(Why::NotAllowed)
    }

    /// Whether it waits for the disk.
    fn act(&mut self, now: Instant, way: Way, entity: EntityId, frame: Frame) -> bool {
        let len = if self.holds() { frame.size() } else { 0 };
        if let Some(waits) = self.for_log(now, way, &frame, len) {
            return waits;
        }
        let served = self.ways.get_mut(&way).filter(|served| served.close.is_none());
        let Some(served) = served else { return false };
        let Some(topic) = self.topics.get_mut(&served.topic) else {
            served.close = Some(Why::NoTopic);
            return false;
        };
        let (mut answer, mut written, mut waits) = (None, None, None);
        let mut is_unanswered = false;
        let (frame, group) = lending::as_read(frame);
        match (frame, served.role) {
            (Frame::Append { link, shard, first, run }, Role::Write) => {
                let upto = wire::last(first, &run);
                let appended = match self.disks.of(&served.topic, shard) {
                    None => topic.store.append(now, &entity, shard, &run).map(Some),
                    Some(disk) if !disk.is_well() => Err(Why::Disk),
                    Some(disk) => topic.store.take(&entity, shard, &run).map(|new| {
                        disk.take(entity, new, Writer { way, link, upto, len, came: now });
                        served.inflow.came(len);
                        waits = Some((served.topic.clone(), shard));
                        None
                    }),
                };
                match appended {
                    Ok(Some(any)) => {
                        written = any.then_some(shard);
                        served.links.insert((link, false), Frame::Appended { link, upto, end: None });
                    }
                    Ok(None) => {}
                    Err(why) => served.end_link(link, why),
                }
                if served.links.len() > MAX_ASKS {
                    served.close = Some(Why::Full);
                }
            }
            (Frame::Read { call, events, bytes, until, from, mut names }, Role::Read) => {
                let (kind, other) =
                    if self.logs.has(&served.topic) { (IN_LOG, IN_NO_LOG) } else { (IN_NO_LOG, IN_LOG) };
                let wants_other = !wire::take_mark(&mut names, kind) && wire::take_mark(&mut names, other);
                let is_for_guest = wire::take_mark(&mut names, FOR_GUEST);
                let (number, events) = (served.came, events.max(1));
                let (first, all) = (route::first(number as u32, from.len()) as u32, from.len() as u32);
                let mut asked = Asked {
                    call,
                    number,
                    queued: false,
                    events,
                    bytes: i64::from(bytes.max(1)),
                    until,
                    names,
                    spots: from.into_iter().map(|(shard, stand)| (shard, Spot::Asked(stand))).collect(),
                    turns: (first..all).chain(0..first).collect(),
                    left: events,
                    begun: false,
                    answered: false,
                    pass: None,
                    is_for_guest,
                    group,
                };
                // What this node asks itself is its own affair.
                let mut own = 0;
                let reading = served.peer.map_or(&mut own, |peer| self.reading.entry(peer).or_default());
                if wants_other {
                    answer = Some(Frame::Refused { call, why: Why::NoTopic });
                } else if served.reads.len() >= MAX_READS || *reading + asked.cost() > MAX_READING {
                    answer = Some(Frame::Refused { call, why: Why::Full });
                } else {
                    *reading += asked.cost();
                    served.came += 1;
                    asked.queue(&mut served.line);
                    served.reads.insert(number, asked);
                }
            }
            // The number of a group outlasts a recovery, after which another job may have that position.
            (Frame::Took { call, event, anchor, .. }, Role::Read)
                if topic.store.differs(0, event, anchor) =>
            {
                answer = (call != 0).then_some(Frame::Refused { call, why: Why::Taken });
            }
            (Frame::Took { call, group, event, lent, work, .. }, Role::Read) => {
                self.groups.speaks(group, way, (event, lent));
                served.took(now, (&mut self.groups, &self.logs), call, (group, event, lent), work);
                is_unanswered = served.peer.is_none() && !served.finished.is_empty();
            }
            (Frame::Give { call, bytes }, Role::Read) => {
                if let Some(asked) = served.reads.values_mut().find(|asked| asked.call == call) {
                    asked.bytes = asked.bytes.saturating_add(bytes.into());
                    asked.queue(&mut served.line);
                }
            }
            (Frame::Cancel { call }, Role::Read) => {
                for asked in served.reads.values_mut().filter(|asked| asked.call == call) {
                    asked.wake(way, &mut topic.waiting);
                    asked.end();
                    asked.queue(&mut served.line);
                }
            }
            (Frame::Ask { call }, _) => match served.reads.values_mut().find(|asked| asked.call == call) {
                Some(asked) => {
                    asked.wake(way, &mut topic.waiting);
                    asked.finish();
                    asked.queue(&mut served.line);
                }
                None if served.asks.len() < MAX_ASKS => served.asks.push_back(call),
                None => served.close = Some(Why::Full),
            },
            _ => served.close = Some(Why::Violation),
        }
        if let Some(answer) = answer {
            if served.out.len() >= MAX_OUT {
                served.close = Some(Why::Full);
            } else {
                served.out.push_back(answer);
            }
        }
        if let Some(shard) = written {
            wake(&mut topic.waiting, &mut self.ways, &mut self.busy, shard);
        }
        if is_unanswered {
            // A worker of this node waits for a note, and nothing else may happen that brings it about.
            self.settle_disks(now);
        }
        let Some((name, shard)) = waits else { return false };
        self.advance(now, &name, shard);
        true
    }

    /// Ways that have something to do, each to be asked by [`Self::poll`] until it has nothing more.
    pub fn busy(&self) -> Vec<Way> {
        self.busy.iter().copied().collect()
    }

    /// Whether any way like that has something to do.
    pub fn any_busy(&self, like: impl Fn(Way) -> bool) -> bool {
        self.busy.iter().copied().any(like)
    }

    /// The next frame for a way, with about `part` bytes of events at most. What finds no room comes back by
    /// [`Self::unpoll`].
    pub fn poll(&mut self, now: Instant, way: Way, part: usize) -> Option<Frame> {
        self.moved(way);
        let served = self.ways.get_mut(&way).filter(|served| served.close.is_none())?;
        if let Some(frame) = served.news().or_else(|| served.out.pop_front()) {
            return Some(frame);
        }
        if served.ending {
            served.close = Some(Why::NoTopic);
            return None;
        }
        if let Some(topic) = self.topics.get_mut(&served.topic) {
            if let Some(call) = served.asks.pop_front() {
                return Some(Frame::Ends { call, ends: topic.store.ends() });
            }
            for _ in 0..served.line.len() {
                if self.looks == 0 {
                    // Those that are next go first then.
                    return None;
                }
                let Some(number) = served.line.pop_front() else { break };
                let Some(asked) = served.reads.get_mut(&number) else { continue };
                let next = if let Some(next) =
                    self.logs.holds_back(&served.topic, asked, (way, &mut topic.waiting))
                {
                    next
                } else if asked.group.is_some() {
                    let place = (way, &mut topic.waiting);
                    let lends = (&topic.store, &mut self.groups, &mut served.lent);
                    asked.lend(now, lends, part, (&served.topic, served.who), place, &mut self.looks)
                } else {
                    let place = (way, &mut topic.waiting);
                    asked.next(now, (&topic.store, served.who), part, place, &mut self.looks)
                };
                match next {
                    Next::Frame(frame) => {
                        // Who follows may go on for ever: it lets the others go first.
                        if asked.follows() {
                            served.line.push_back(number);
                        } else {
                            served.line.push_front(number);
                        }
                        return Some(frame);
                    }
                    Next::Last(frame) => {
                        if matches!(frame, Frame::Refused { why: Why::Ahead, .. }) {
                            self.logs.doubt(now, (&served.topic, served.who), &mut topic.store, asked);
                        }
                        self.forget(way, |asked| asked.number == number);
                        return Some(frame);
                    }
                    Next::Looks => served.line.push_back(number),
                    Next::Waits | Next::Full => asked.queued = false,
                }
            }
            if !served.line.is_empty() {
                return None;
            }
        }
        self.busy.remove(&way);
        None
    }

    /// A frame that found no room: it goes first the next time.
    pub fn unpoll(&mut self, way: Way, frame: Frame) {
        let Some(served) = self.ways.get_mut(&way) else { return };
        match frame {
            // Meanwhile there may be more of it.
            Frame::Appended { link, .. } => _ = served.links.entry((link, false)).or_insert(frame),
            Frame::Failed { link, .. } => _ = served.links.entry((link, true)).or_insert(frame),
            _ => served.out.push_front(frame),
        }
    }
}

#[cfg(test)]
mod tests;
