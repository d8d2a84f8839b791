//! The half that answers: which call of whom runs, and what was answered, so that none runs twice.

mod rights;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::long::{Name, PATIENCE};
use super::turns::{Turns, next};
use super::wire::{
    Answer, Asked, Frame, Headers, MAX_BODY, MAX_SERVICE, Ran, Status, Trace, put_reply, reply_len, written,
};
use super::{Event, LONG, Out, Way, services};
use crate::authority::Pass;
use crate::identity::{EntityId, Incarnation};
use crate::session::Peer;
use crate::time::{Duration, Instant};

mod room;

use rights::Withheld;
pub(super) use room::Turn;
use room::{ByService, Places};

/// Calls of one caller that are remembered; one more hears BUSY.
pub const MAX_REMEMBERED: usize = 4096;
/// Bytes of answers that are kept for one caller, in case he has to ask again.
pub const MAX_KEPT: usize = 1 << 20;
/// Callers that cannot be reached and are remembered.
pub const MAX_ABSENT: usize = 1024;
/// Bytes of requests of one caller that handlers may have. One service gets at most half of what his requests to other services leave
/// free; above that he hears BUSY there. With as many bytes of answers that he has not got yet, his calls wait. As much is kept for all
/// callers together who were cut off, until they ask again.
pub const MAX_HELD: usize = 4 * MAX_BODY;
/// Bytes of requests that all callers together may have here, shared among services in the same way, and as many of answers that
/// are not with them yet. [`MAX_KEPT`] of requests each caller may have at each service always.
/// [`Rpc::with_room`](super::Rpc::with_room) says something else.
pub const MAX_ALL: usize = 4 * MAX_HELD;
/// While all fetch their answers, one of them at most is lost to others in this time.
const BETWEEN: Duration = Duration::from_secs(5);
/// Milliseconds after which a caller that heard BUSY tries again.
const PAUSE: u64 = 20;

/// A call for a handler.
#[derive(Debug)]
struct Request {
    feed: u64,
    until: Instant,
    headers: Headers,
    trace: Option<Trace>,
    body: Vec<u8>,
}

impl Request {
    /// What it costs, in bytes.
    fn weight(&self) -> usize {
        self.body.len() + headers_weight(&self.headers)
    }
}

/// What is known of a call.
#[derive(Debug)]
enum Held {
    /// The service has as many as it takes. It is BUSY for this call from that time on.
    Waiting(Instant, Box<Request>),
    /// A handler has it.
    Running(u32),
    /// This was answered.
    Kept(Answer, Fate),
    /// The caller wants no answer: he gave it up, before it came or while it ran, or he has it for sure.
    Over,
}

impl Held {
    /// Whether somebody waits for it: here for its end, or there for its answer, which has not left.
    const fn waits(&self) -> bool {
        matches!(self, Self::Waiting(..) | Self::Running(_) | Self::Kept(_, Fate::Leaving))
    }
}

/// Where an answer is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// It waits for room, or is on its way in pieces.
    Leaving,
    /// It left on a lane that stands.
    Left,
    /// The lane broke: its caller may ask for it again.
    Unsure,
}

#[derive(Debug)]
struct Caller {
    who: (EntityId, Incarnation),
    peer: Option<Peer>,
    /// `None` while there is no association, or no lane.
    way: Option<Way>,
    /// He said goodbye, and asks for no answer again.
    left: bool,
    low: u64,
    /// Below it, a repeated call that is not known may have run.
    floor: u64,
    calls: BTreeMap<u64, Held>,
    /// All of them [wait](Held::waits), as was found when there was no room for another one.
    all_wait: bool,
    /// How often they were looked through for one to forget.
    #[cfg(test)]
    looks: usize,
    /// What is to be sent: answers that are kept, and refusals, which are not.
    out: VecDeque<(u64, Option<Status>)>,
    /// Bytes of answers, by their fate.
    kept: [usize; 3],
    /// Requests that handlers have, or will; also those that he gave up.
    asked: ByService,
    /// Calls that run and whose answers he waits for.
    awaited: ByService,
    /// When he lost his last lane, counted in lanes of all that were lost.
    cut: u64,
    /// Since when he fetches nothing, as far as was looked: his oldest long answer, and how much he had fetched then.
    still: Option<(Instant, u64, u64)>,
    /// That he may call a service, by its number.
    passes: BTreeMap<u64, Pass>,
    /// Answers that are kept, and leave only once it is known that he still may.
    withheld: BTreeMap<u64, Withheld>,
}

impl Caller {
    /// Notes what is known of a call from now on; `None`: nothing.
    fn set(&mut self, seq: u64, held: Option<Held>) {
        self.all_wait &= held.as_ref().is_none_or(Held::waits);
        if let Some(Held::Kept(answer, fate)) = &held {
            self.kept[*fate as usize] += weight(answer);
        }
        let before = match held {
            Some(held) => self.calls.insert(seq, held),
            None => self.calls.remove(&seq),
        };
        if let Some(Held::Kept(answer, fate)) = before {
            self.kept[fate as usize] -= weight(&answer);
            self.withheld.remove(&seq);
        }
    }

    fn set_fate(&mut self, seq: u64, to: Fate) {
        if let Some(Held::Kept(answer, fate)) = self.calls.get_mut(&seq) {
            self.kept[*fate as usize] -= weight(answer);
            self.kept[to as usize] += weight(answer);
            *fate = to;
            self.all_wait = false;
        }
    }

    /// Bytes that he has here.
    const fn has(&self) -> usize {
        self.asked.all() + self.kept[Fate::Leaving as usize]
    }

    /// Forgets his oldest call of which this is known; `false` if there is none.
    fn forget(&mut self, what: impl Fn(&Held) -> bool) -> bool {
        #[cfg(test)]
        {
            self.looks += 1;
        }
        let Some(seq) = self.calls.iter().find(|(_, held)| what(held)).map(|(seq, _)| *seq) else {
            return false;
        };
        self.set(seq, None);
        self.floor = self.floor.max(seq + 1);
        true
    }

    /// Sends him what there is; `false` if there is no room for all of it.
    fn send(&mut self, out: &mut Out<'_>) -> bool {
        let Some(way) = self.way else { return true };
        out.peer = self.peer;
        while let Some((seq, refusal)) = self.out.front().copied() {
            let refused;
            let answer = match (refusal, self.sendable(seq)) {
                (Some(status), _) => {
                    let wait = if status == Status::BUSY { PAUSE } else { 0 };
                    refused = Answer { wait, ..Answer::status(status) };
                    &refused
                }
                (None, Some(answer)) => answer,
                // He wants it no more.
                (None, None) => {
                    self.out.pop_front();
                    continue;
                }
            };
            let head = reply_len(seq, answer);
            if out.is_long(way, head + answer.body.len()) {
                out.put_long(Name::Reply(self.who, seq));
            } else if !out.put_as(refusal.is_none(), way, head, &answer.body, |w| put_reply(w, seq, answer)) {
                return false;
            } else if refusal.is_none() {
                // This node itself has it at once.
                if way == Way::Here {
                    self.set(seq, Some(Held::Over));
                } else {
                    self.set_fate(seq, Fate::Left);
                }
            }
            self.out.pop_front();
        }
        self.trim();
        true
    }

    /// Forgets the oldest calls that nobody waits for here, if there are too many.
    fn trim(&mut self) {
        let has_left = |held: &Held| matches!(held, Held::Kept(_, Fate::Left));
        while self.kept[Fate::Left as usize] > MAX_KEPT && self.forget(has_left) {}
        while self.calls.len() >= MAX_REMEMBERED && !self.all_wait {
            // Else who asks on and on would have all of them looked at each time.
            self.all_wait = !self.forget(|held| !held.waits());
        }
    }
}

/// A handler's call.
#[derive(Debug)]
struct Running {
    /// Nobody waits for it, and the handler was told.
    told: bool,
    /// Its caller did not seem to have the right to it any more.
    in_doubt: bool,
    /// He has lost it.
    ended: bool,
    /// `None`: its caller is forgotten.
    caller: Option<(u32, u64)>,
    /// Bytes of the request.
    asked: usize,
    feed: u64,
    /// Who has its place for as long as he likes.
    keeps: Option<EntityId>,
}

/// How a call is named towards its handler.
const fn ticket(generation: u32, slot: u32) -> u64 {
    (generation as u64) << 32 | slot as u64
}

#[derive(Debug)]
struct Service {
    name: Arc<str>,
    room: u32,
    running: u32,
    /// Of those, calls whose answers somebody waits for.
    awaited: u32,
    places: Places,
    turns: Turns,
    /// Takes calls that may run elsewhere, too.
    repeatable: bool,
    /// Takes no new calls.
    retired: bool,
    /// Bytes of an answer, as long ones have them of late.
    answer: usize,
}

#[derive(Debug, Default)]
pub(super) struct Serving {
    /// See [`MAX_ALL`].
    pub most: usize,
    /// Callers were slow to fetch their answers, and it still counts how many there will be.
    full: bool,
    /// Calls of some services wait for room for their answers.
    waits: bool,
    /// Some calls wait until their callers have fetched more.
    fetching: bool,
    /// Bytes of answers that callers have not got yet.
    unfetched: usize,
    /// Bytes of long answers since callers had more than a quarter of the room to fetch.
    answered: usize,
    /// Rises with each look at them, so that no service comes always first.
    round: usize,
    names: BTreeMap<String, u64>,
    services: BTreeMap<u64, Service>,
    callers: Vec<Option<Caller>>,
    known: BTreeMap<(EntityId, Incarnation), u32>,
    ways: BTreeMap<Way, u32>,
    /// Callers without an association, who is away longest first.
    absent: VecDeque<u32>,
    /// Lanes of callers that were lost, ever.
    cuts: u64,
    /// Requests that handlers have, or will, of all callers: also of those who are forgotten.
    asked: ByService,
    /// Whether a caller of whom nothing is known may have been here.
    forgot: bool,
    /// Lives of callers after which another one came, the oldest first: where two nodes have copies of one identity, the first one
    /// comes back.
    passed: VecDeque<(EntityId, Incarnation)>,
    running: Vec<(u32, Option<Running>)>,
    free: Vec<u32>,
    /// When calls have waited long enough.
    late: BTreeSet<(Instant, u32, u64)>,
    /// When somebody who does fetch his answers last lost one to others.
    relieved: Option<Instant>,
    /// Callers to whom there is something to send, and those of them who have no room.
    busy: BTreeSet<u32>,
    blocked: BTreeSet<u32>,
    /// When it is looked at again who may go on.
    look: Option<Instant>,
    /// When it is looked at who may have an answer that is withheld.
    doubts: BTreeSet<(Instant, u32, u64)>,
    /// What [`rights`](crate::lane::Effects::rights) said last.
    rights: u64,
    /// So many of the events may be told.
    judged: usize,
    /// Who asked what is served here, with which call and behind which name: it is looked who may find that.
    lists: Vec<((EntityId, Incarnation), u64, String)>,
    /// The node is about to end.
    leaves: bool,
    pub events: VecDeque<Event>,
}

impl Serving {
    /// With room for so many bytes: see [`MAX_ALL`].
    pub fn new(most: usize) -> Self {
        Self { most, ..Self::default() }
    }

    /// Whether the name was free.
    pub fn serve(&mut self, feed: u64, service: &str, room: u32, repeatable: bool) -> bool {
        if self.names.contains_key(service) || self.services.contains_key(&feed) {
            return false;
        }
        self.names.insert(service.into(), feed);
        let (name, turns, places) = (service.into(), Turns::default(), Places::default());
        let (running, awaited, retired, answer) = (0, 0, false, 0);
        let service = Service { name, room, running, awaited, places, turns, repeatable, retired, answer };
        self.services.insert(feed, service);
        true
    }

    /// Takes no more calls. `end`: those that run are answered for the handler, who is gone.
    pub fn retire(&mut self, feed: u64, end: bool) {
        self.names.retain(|_, other| *other != feed);
        while let Some(service) = self.services.get_mut(&feed) {
            service.retired = true;
            let Some((index, seq)) = service.turns.next(|_| true) else { break };
            self.turn_away(index, seq, Status::NOT_FOUND);
        }
        if end {
            let of_feed = |r: &Option<Running>| r.as_ref().is_some_and(|r| r.feed == feed);
            let runs = self.running.iter().enumerate().filter(|(_, (_, r))| of_feed(r));
            let tickets: Vec<u64> =
                runs.map(|(slot, (generation, _))| ticket(*generation, slot as u32)).collect();
            tickets.into_iter().for_each(|ticket| self.answer(ticket, Answer::status(Status::CANCELLED)));
        }
        self.tidy(feed);
    }

    /// The node ends: what waits goes back unbegun, and so does what comes from now on.
    pub fn leave_all(&mut self) {
        self.leaves = true;
        let feeds: Vec<u64> = self.services.keys().copied().collect();
        feeds.into_iter().for_each(|feed| self.retire(feed, false));
    }

    fn tidy(&mut self, feed: u64) {
        if self.services.get(&feed).is_some_and(|s| s.retired && s.running == 0) {
            self.services.remove(&feed);
            self.callers.iter_mut().flatten().for_each(|caller| _ = caller.passes.remove(&feed));
            self.events.push_back(Event::Retired { feed });
        }
    }

    /// A caller opened a lane. `Some`: he has another one over the same association, which counts no more.
    pub fn opened(&mut self, way: Way, peer: Option<Peer>, who: (EntityId, Incarnation)) -> Option<Way> {
        let index = self.known.get(&who).copied().unwrap_or_else(|| {
            let caller = Caller {
                who,
                peer,
                way: None,
                left: false,
                low: 0,
                floor: if self.forgot || self.passed.contains(&who) { u64::MAX } else { 0 },
                calls: BTreeMap::new(),
                all_wait: false,
                #[cfg(test)]
                looks: 0,
                out: VecDeque::new(),
                kept: [0; 3],
                asked: ByService::default(),
                awaited: ByService::default(),
                cut: 0,
                still: None,
                passes: BTreeMap::new(),
                withheld: BTreeMap::new(),
            };
            let index = self.callers.iter().position(Option::is_none).unwrap_or(self.callers.len());
            if index == self.callers.len() {
                self.callers.push(None);
            }
            self.callers[index] = Some(caller);
            self.known.insert(who, index as u32);
            index as u32
        });
        self.absent.retain(|other| *other != index);
        let caller = self.callers.get_mut(index as usize).and_then(Option::as_mut)?;
        caller.left = false;
        let same = core::mem::replace(&mut caller.peer, peer) == peer;
        if !same {
            // His grants went with his association: nobody knew that an answer rests on what was revoked since.
            caller.passes.clear();
        }
        let old = caller.way.replace(way);
        if let Some(old) = old {
            self.ways.remove(&old);
        }
        self.ways.insert(way, index);
        old.filter(|_| same)
    }

    fn caller(&mut self, index: u32) -> Option<&mut Caller> {
        self.callers.get_mut(index as usize)?.as_mut()
    }

    /// Changes what is known of a caller's answers, and counts what he has to fetch.
    fn change<R>(&mut self, index: u32, change: impl FnOnce(&mut Caller) -> R) -> Option<R> {
        let caller = self.callers.get_mut(index as usize)?.as_mut()?;
        self.unfetched -= caller.kept[Fate::Leaving as usize];
        let result = change(caller);
        self.unfetched += caller.kept[Fate::Leaving as usize];
        Some(result)
    }

    /// An association is gone, with its lanes.
    pub fn down(&mut self, peer: Peer, goodbye: bool) {
        let ways: Vec<Way> =
            self.callers.iter().flatten().filter(|c| c.peer == Some(peer)).filter_map(|c| c.way).collect();
        for way in ways {
            let index = self.ways.get(&way).copied();
            self.closed(way);
            // Nobody asks again after a goodbye; should it have been lost on the way, he hears that it is forgotten.
            let Some(index) = index.filter(|_| goodbye) else { continue };
            let waits = |(seq, held): (&u64, &Held)| matches!(held, Held::Waiting(..)).then_some(*seq);
            let waiting: Vec<u64> =
                self.caller(index).iter().flat_map(|caller| caller.calls.iter().filter_map(waits)).collect();
            waiting.into_iter().for_each(|seq| _ = self.take_turn(index, seq));
            if let Some(caller) = self.caller(index) {
                caller.floor = caller.calls.last_key_value().map_or(0, |(seq, _)| seq + 1).max(caller.floor);
                caller.calls.retain(|_, held| matches!(held, Held::Running(_)));
                (caller.kept, caller.left, caller.withheld) = ([0; 3], true, BTreeMap::new());
            }
        }
    }

    /// A node is there in this life: its earlier ones want nothing more. Only this says so: an association may also be
    /// replaced by another one of the same life.
    pub fn up(&mut self, entity: &EntityId, life: Incarnation) {
        let first = (*entity, Incarnation { epoch: 0, random: 0 });
        let all = self.known.range(first..).take_while(|((other, _), _)| other == entity);
        let over: Vec<u32> = all.filter(|((_, of), _)| *of != life).map(|(_, index)| *index).collect();
        for index in over {
            if let Some(way) = self.caller(index).and_then(|caller| caller.way) {
                self.closed(way);
            }
            self.absent.retain(|other| *other != index);
            if let Some(who) = self.caller(index).map(|caller| caller.who) {
                self.passed.retain(|other| *other != who);
                self.passed.push_back(who);
            }
            if self.passed.len() > MAX_ABSENT {
                self.passed.pop_front();
            }
            self.forget(index);
        }
    }

    /// A caller's lane is over.
    pub fn closed(&mut self, way: Way) {
        let Some(index) = self.ways.remove(&way) else { return };
        self.busy.remove(&index);
        self.blocked.remove(&index);
        self.cuts += 1;
        let cut = self.cuts;
        let known = self.change(index, |caller| {
            // He asks again for what he wants.
            caller.out.clear();
            caller.cut = cut;
            (caller.way, caller.kept, caller.still) = (None, [0, 0, caller.kept.iter().sum()], None);
            caller.all_wait = false;
            for held in caller.calls.values_mut() {
                if let Held::Kept(_, fate) = held {
                    *fate = Fate::Unsure;
                }
            }
        });
        if known.is_none() {
            return;
        }
        self.absent.push_back(index);
        self.shrink();
        if self.absent.len() > MAX_ABSENT
            && let Some(oldest) = self.absent.pop_front()
        {
            self.forgot = true;
            self.forget(oldest);
        }
    }

    /// Forgets answers that callers may ask for again, if there are too many: first of who was cut off longest ago. He may be back,
    /// and not ask.
    fn shrink(&mut self) {
        let unsure = |caller: &Caller| caller.kept[Fate::Unsure as usize];
        let mut all = self.sum(unsure);
        while all > MAX_HELD {
            let have = self.callers.iter_mut().flatten().filter(|caller| unsure(caller) > 0);
            let Some(caller) = have.min_by_key(|caller| caller.cut) else { return };
            let others = all - unsure(caller);
            while others + unsure(caller) > MAX_HELD
                && caller.forget(|held| matches!(held, Held::Kept(_, Fate::Unsure)))
            {}
            all = others + unsure(caller);
        }
    }

    fn forget(&mut self, index: u32) {
        let Some(caller) = self.callers.get_mut(index as usize).and_then(Option::take) else { return };
        self.unfetched -= caller.kept[Fate::Leaving as usize];
        self.known.remove(&caller.who);
        for slot in 0..self.running.len() as u32 {
            if let Some((_, Some(running))) = self.running.get_mut(slot as usize)
                && running.caller.take_if(|(of, _)| *of == index).is_some()
            {
                self.tell_dropped(slot);
            }
        }
        for (seq, held) in caller.calls {
            if let Held::Waiting(late, request) = held {
                self.asked.remove(request.feed, request.weight());
                self.leave(index, seq, late, request.feed);
            }
        }
    }

    /// Tells a handler that nobody waits: once, however often the caller says so, as the service's queue has room for that.
    fn tell_dropped(&mut self, slot: u32) {
        if self.unawait(slot)
            && let Some((generation, Some(running))) = self.running.get(slot as usize)
        {
            let (feed, ticket) = (running.feed, ticket(*generation, slot));
            self.events.push_back(Event::Dropped { feed, ticket });
        }
    }

    /// Nobody waits any more for a call that runs: its answer takes no room. Whether that is new.
    fn unawait(&mut self, slot: u32) -> bool {
        let running = self.running.get_mut(slot as usize).and_then(|(_, running)| running.as_mut());
        let Some(running) = running.filter(|running| !running.told) else { return false };
        running.told = true;
        let (feed, caller) = (running.feed, running.caller);
        if let Some(service) = self.services.get_mut(&feed) {
            service.awaited -= 1;
        }
        if let Some(caller) = caller.and_then(|(index, _)| self.caller(index)) {
            caller.awaited.remove(feed, 1);
        }
        true
    }

    /// What a caller sent; `false` if he may not. `has_room`: it was [announced](Self::announced), and let in.
    pub fn received(&mut self, now: Instant, way: Way, frame: Frame<'_>, has_room: bool) -> bool {
        let Some(index) = self.ways.get(&way).copied() else { return true };
        match frame {
            Frame::Call(asked) => self.called(now, index, asked, has_room),
            Frame::Cancel { seq } => {
                self.cancelled(index, seq);
                true
            }
            Frame::Reply { .. } => false,
        }
    }

    fn cancelled(&mut self, index: u32, seq: u64) {
        let Some(caller) = self.caller(index).filter(|caller| seq >= caller.low) else { return };
        let full = caller.calls.len() >= MAX_REMEMBERED;
        match caller.calls.get_mut(&seq) {
            Some(Held::Running(_)) if planted!(CancelLeaks) => {}
            Some(Held::Running(slot)) => {
                let slot = *slot;
                self.tell_dropped(slot);
            }
            Some(Held::Waiting(..)) => {
                self.take_turn(index, seq);
                self.cancelled(index, seq);
            }
            // It may have overtaken its call.
            None if full => {}
            _ => _ = self.change(index, |caller| caller.set(seq, Some(Held::Over))),
        }
    }

    /// A caller wants no answers of calls below `low` any more.
    fn passed(&mut self, index: u32, low: u64) {
        let Some(caller) = self.callers.get_mut(index as usize).and_then(Option::as_mut) else { return };
        caller.low = caller.low.max(low);
        while let Some(caller) = self.callers.get_mut(index as usize).and_then(Option::as_mut)
            && let Some((seq, held)) = caller.calls.first_key_value().filter(|(seq, _)| **seq < caller.low)
        {
            let seq = *seq;
            match held {
                Held::Waiting(..) => {
                    self.take_turn(index, seq);
                    continue;
                }
                // Its handler may run on, and has the request until then.
                Held::Running(slot) => {
                    let slot = *slot;
                    self.tell_dropped(slot);
                }
                Held::Kept(..) | Held::Over => {}
            }
            self.change(index, |caller| caller.set(seq, None));
        }
    }

    fn called(&mut self, now: Instant, index: u32, asked: Asked<'_>, has_room: bool) -> bool {
        let (seq, turn) = (asked.numbers.seq, self.turn(index, asked.numbers));
        if turn == Turn::Begins
            && let Some(status) = self.begin(now, index, asked, has_room)
        {
            self.refuse(index, seq, status);
        }
        turn != Turn::Violation
    }

    /// Says no.
    fn refuse(&mut self, index: u32, seq: u64, status: Status) {
        // Who is away asks again.
        if let Some(caller) = self.caller(index).filter(|caller| caller.way.is_some()) {
            caller.out.push_back((seq, Some(status)));
            self.busy.insert(index);
        }
    }

    /// A call that waited is in no list of its service any more.
    fn leave(&mut self, index: u32, seq: u64, late: Instant, feed: u64) {
        self.late.remove(&(late, index, seq));
        if let Some(service) = self.services.get_mut(&feed) {
            service.turns.remove(index, seq);
        }
    }

    /// A call that waited does so no more: what it is.
    fn take_turn(&mut self, index: u32, seq: u64) -> Option<Request> {
        let caller = self.caller(index)?;
        let (late, request) = match caller.calls.remove(&seq)? {
            Held::Waiting(late, request) => (late, request),
            other => {
                caller.calls.insert(seq, other);
                return None;
            }
        };
        caller.asked.remove(request.feed, request.weight());
        self.asked.remove(request.feed, request.weight());
        self.leave(index, seq, late, request.feed);
        Some(*request)
    }

    /// A call that waited hears this instead.
    fn turn_away(&mut self, index: u32, seq: u64, status: Status) {
        if planted!(TurnStays) {
            self.late.retain(|(_, caller, call)| (*caller, *call) != (index, seq));
            self.refuse(index, seq, status);
        } else if self.take_turn(index, seq).is_some() {
            // Kept: the call may be on its way once more, and must not begin then.
            let wait = if status == Status::BUSY { PAUSE } else { 0 };
            self.keep(index, seq, Answer { wait, ..Answer::status(status) });
        }
    }

    /// Calls that have waited long enough: their callers may have time for another server. `fetched`: what grows while a peer
    /// fetches long answers, in bytes.
    pub fn expire(&mut self, now: Instant, fetched: impl Fn(Peer) -> u64) {
        let mut in_vain = false;
        while let Some((_, index, seq)) = self.late.first().copied().filter(|(late, ..)| *late <= now) {
            in_vain |= self.waits_for(index, seq).is_some_and(|feed| self.has_place(index, feed));
            self.turn_away(index, seq, Status::BUSY);
        }
        if in_vain && self.unfetched > self.most / 4 {
            self.relieve(now, fetched);
        }
    }

    /// The service where a call waits for its turn.
    fn waits_for(&self, index: u32, seq: u64) -> Option<u64> {
        match self.callers.get(index as usize)?.as_ref()?.calls.get(&seq)? {
            Held::Waiting(_, request) => Some(request.feed),
            _ => None,
        }
    }

    /// Somebody waited in vain for others to fetch their answers, and some who never read must not stop a service. Who fetches
    /// nothing loses his long ones. If all fetch, who has most of them loses the last one, unless it is the only one.
    fn relieve(&mut self, now: Instant, fetched: impl Fn(Peer) -> u64) {
        let (mut lost, mut most) = (Vec::new(), (0, None));
        for (caller, index) in self.callers.iter_mut().zip(0..) {
            let Some(caller) = caller else { continue };
            let is_long = |held: &Held| matches!(held, Held::Kept(a, Fate::Leaving) if weight(a) > LONG);
            let long = caller.calls.iter().filter(|(_, held)| is_long(held)).map(|(seq, _)| (index, *seq));
            let long: Vec<(u32, u64)> = long.collect();
            let (Some((_, oldest)), Some(last)) = (long.first(), long.last()) else { continue };
            let has = caller.peer.map_or(0, &fetched);
            let before = caller.still.filter(|(_, seq, had)| seq == oldest && has < had + LONG as u64);
            let (since, ..) = *caller.still.insert(before.unwrap_or((now, *oldest, has)));
            if since + PATIENCE <= now {
                lost.extend(long);
            } else if caller.kept[Fate::Leaving as usize] > most.0 {
                most = (caller.kept[Fate::Leaving as usize], (long.len() > 1).then_some(*last));
            }
        }
        if lost.is_empty() && self.relieved.is_none_or(|at| at + BETWEEN <= now) {
            lost.extend(most.1);
            self.relieved = Some(now);
        }
        for (index, seq) in lost {
            self.change(index, |caller| {
                caller.set(seq, None);
                caller.floor = caller.floor.max(seq + 1);
            });
            self.refuse(index, seq, Status::EXPIRED);
        }
    }

    /// When that is.
    pub fn next_due(&self) -> Option<Instant> {
        self.late.first().into_iter().chain(self.doubts.first()).map(|(at, ..)| *at).chain(self.look).min()
    }

    /// Gives a call to its service, now or in its turn, or says why not.
    fn begin(&mut self, now: Instant, index: u32, asked: Asked<'_>, has_room: bool) -> Option<Status> {
        // Its shutdown waits for answers, also for one that lists services.
        if self.leaves {
            return Some(Status::NOT_FOUND);
        }
        if asked.service == services::NAME {
            let after = services::asked(&asked.body).filter(|after| after.len() <= MAX_SERVICE);
            let Some(after) = after else { return Some(Status::BAD_REQUEST) };
            let seq = asked.numbers.seq;
            // It has its answer before anything is sent.
            let answer = Held::Kept(Answer::status(Status::OK), Fate::Leaving);
            let who = self.change(index, |caller| {
                caller.set(seq, Some(answer));
                caller.who
            })?;
            self.lists.push((who, seq, after.into()));
            return None;
        }
        let Some(feed) = self.names.get(asked.service).copied() else { return Some(Status::NOT_FOUND) };
        let service = self.services.get(&feed)?;
        if asked.repeatable && self.runs_once(feed) {
            return Some(Status::ONCE);
        }
        let is_free = service.turns.is_empty() && self.has_place(index, feed);
        if !has_room && !self.has_room(index, feed, asked.body.len()) {
            return Some(Status::BUSY);
        }
        let (seq, budget) = (asked.numbers.seq, Duration::from_millis(asked.numbers.budget.min(1 << 40)));
        let request = Request {
            feed,
            until: now + budget,
            headers: asked.headers.to_owned(),
            trace: asked.trace,
            body: asked.body.into_owned(),
        };
        if is_free && self.fits(feed) {
            self.run(index, seq, request);
        } else if let Some(service) = self.services.get_mut(&feed)
            && let Some(caller) = self.callers.get_mut(index as usize).and_then(Option::as_mut)
        {
            let late = now + budget / 2;
            caller.asked.add(feed, request.weight());
            self.asked.add(feed, request.weight());
            caller.set(seq, Some(Held::Waiting(late, Box::new(request))));
            service.turns.push(index, seq);
            self.late.insert((late, index, seq));
            if !is_free {
                // Those who wait already may do so for places of their own.
                self.next(feed);
            }
        }
        None
    }

    /// Gives a call to its handler.
    fn run(&mut self, index: u32, seq: u64, request: Request) {
        let asked = request.weight();
        let Request { feed, until, headers, trace, body } = request;
        let service = self.services.get_mut(&feed);
        let caller = self.callers.get_mut(index as usize).and_then(Option::as_mut);
        let (Some(service), Some(caller)) = (service, caller) else { return };
        (service.running, service.awaited) = (service.running + 1, service.awaited + 1);
        let keeps = service.places.take(caller.who.0, &headers);
        let slot = self.free.pop().unwrap_or_else(|| {
            self.running.push((0, None));
            self.running.len() as u32 - 1
        });
        let place = &mut self.running[slot as usize];
        let (told, in_doubt, ended) = (false, false, false);
        place.1 = Some(Running { told, in_doubt, ended, caller: Some((index, seq)), asked, feed, keeps });
        caller.asked.add(feed, asked);
        caller.awaited.add(feed, 1);
        self.asked.add(feed, asked);
        caller.set(seq, Some(Held::Running(slot)));
        let (ticket, from) = (ticket(place.0, slot), caller.who.0);
        self.events.push_back(Event::Asked { feed, ticket, from, until, headers, trace, body });
    }

    fn sum(&self, of: impl Fn(&Caller) -> usize) -> usize {
        self.callers.iter().flatten().map(of).sum()
    }

    /// A handler is done. An answer to a ticket that is over is ignored.
    pub fn answer(&mut self, ticket: u64, answer: Answer) {
        let fits = answer.body.len() <= MAX_BODY;
        let answer = if fits { answer } else { Answer::status(Status::TOO_LARGE) };
        let slot = ticket as u32;
        let Some(place) = self.running.get_mut(slot as usize).filter(|p| u64::from(p.0) == ticket >> 32)
        else {
            return;
        };
        let Some(running) = place.1.take() else { return };
        place.0 = place.0.wrapping_add(1);
        self.free.push(slot);
        if let Some(service) = self.services.get_mut(&running.feed) {
            service.running -= 1;
            service.awaited -= u32::from(!running.told);
            service.places.give_back(running.keeps);
            // What a refusal takes says nothing of what others will get.
            if answer.status.ran() != Ran::No {
                service.answer = weight(&answer).max(service.answer / 2);
            }
        }
        if weight(&answer) > LONG {
            self.answered = self.answered.saturating_add(weight(&answer));
        }
        self.asked.remove(running.feed, running.asked);
        self.deliver(&running, answer);
        self.next(running.feed);
        self.tidy(running.feed);
    }

    fn deliver(&mut self, running: &Running, answer: Answer) {
        let Some((index, seq)) = running.caller else { return };
        let Some(caller) = self.callers.get_mut(index as usize).and_then(Option::as_mut) else { return };
        caller.asked.remove(running.feed, running.asked);
        caller.awaited.remove(running.feed, usize::from(!running.told));
        if seq < caller.low {
            return;
        }
        if running.told {
            return caller.set(seq, Some(Held::Over));
        }
        if caller.left {
            return caller.set(seq, None);
        }
        caller.withhold(seq, running.feed, self.services.get(&running.feed), &answer);
        self.keep(index, seq, answer);
    }

    /// Sends an answer to its caller, and keeps it in case he has to ask again.
    fn keep(&mut self, index: u32, seq: u64, answer: Answer) {
        let Some(caller) = self.caller(index) else { return };
        let fate = if caller.way.is_some() { Fate::Leaving } else { Fate::Unsure };
        let has = caller.kept[fate as usize];
        let most = if fate == Fate::Leaving { self.most_kept(has) } else { MAX_HELD };
        let fits = has + weight(&answer) <= most;
        let answer = if fits { answer } else { Answer::status(Status::EXPIRED) };
        self.change(index, |caller| {
            caller.set(seq, Some(Held::Kept(answer, fate)));
            caller.trim();
        });
        if fate == Fate::Leaving {
            self.let_go(index, seq);
        } else {
            self.shrink();
        }
    }

    /// How many callers there are to whom there is something to send,
    pub fn waiting(&self) -> usize {
        self.busy.len()
    }

    /// and the next of them behind `last`, going round.
    pub fn busy(&self, last: Option<u32>) -> Option<u32> {
        next(&self.busy, last)
    }

    /// Whether something can be sent now.
    pub fn is_busy(&self) -> bool {
        self.has_to_judge() || self.busy.difference(&self.blocked).next().is_some()
    }

    /// There may be room again.
    pub fn writable(&mut self, way: Way) {
        if let Some(index) = self.ways.get(&way) {
            self.blocked.remove(index);
        }
    }

    /// Sends a caller his answers, as far as there is room.
    pub fn send(&mut self, index: u32, out: &mut Out<'_>) {
        match self.change(index, |caller| caller.send(out)) {
            Some(true) => {
                self.busy.remove(&index);
                // It may have been the turn that was over, and nobody says that there is room.
                self.blocked.remove(&index);
            }
            Some(false) => _ = self.blocked.insert(index),
            None => {}
        }
    }

    fn who(&self, who: &(EntityId, Incarnation)) -> Option<&Caller> {
        self.callers.get(*self.known.get(who)? as usize)?.as_ref()
    }

    /// A long answer that is on its way.
    fn leaving(&self, who: &(EntityId, Incarnation), seq: u64) -> Option<&Answer> {
        match self.who(who)?.calls.get(&seq)? {
            Held::Kept(answer, Fate::Leaving) => Some(answer),
            _ => None,
        }
    }

    /// What stands before its body, if it may begin to leave.
    pub fn head(&self, who: &(EntityId, Incarnation), seq: u64) -> Option<Vec<u8>> {
        let answer = self.who(who)?.sendable(seq)?;
        Some(written(reply_len(seq, answer), |w| put_reply(w, seq, answer)))
    }

    /// Its body.
    pub fn body(&self, who: &(EntityId, Incarnation), seq: u64) -> Option<&[u8]> {
        Some(&self.leaving(who, seq)?.body)
    }

    /// Its caller has it, or does not want it.
    pub fn arrived(&mut self, who: &(EntityId, Incarnation), seq: u64) {
        if self.leaving(who, seq).is_some()
            && let Some(index) = self.known.get(who).copied()
        {
            self.change(index, |caller| caller.set(seq, Some(Held::Over)));
        }
    }

    /// The usual lane of a caller, and bytes that he has here.
    pub fn has(&self, who: &(EntityId, Incarnation)) -> Option<(Way, usize)> {
        let caller = self.who(who)?;
        Some((caller.way?, caller.has()))
    }

    /// Whether a caller who is there has not got all his answers.
    pub fn owes(&self) -> bool {
        self.callers.iter().flatten().any(|c| c.way.is_some() && c.kept[Fate::Leaving as usize] > 0)
    }

    /// Most bytes that may be held for callers.
    pub fn ceiling(&self) -> u64 {
        debug_assert_eq!(self.unfetched, self.sum(|caller| caller.kept[Fate::Leaving as usize]));
        let of = |c: &Caller| {
            let kept: usize = c.kept.iter().sum();
            kept + (c.calls.len() + c.withheld.len()) * 96 + c.out.len() * 16 + size_of::<Caller>()
        };
        let callers: usize = self.asked.all() + self.callers.iter().flatten().map(of).sum::<usize>();
        let services: usize = self.names.keys().map(|name| name.len() + 96).sum();
        let passed = self.passed.len() * size_of::<(EntityId, Incarnation)>();
        let running = self.running.len() * size_of::<(u32, Option<Running>)>();
        (callers + services + passed + running + self.doubts.len() * 48) as u64
    }
}

/// What an answer costs, in bytes.
fn weight(answer: &Answer) -> usize {
    size_of::<Answer>() + answer.body.len() + headers_weight(&answer.headers)
}

fn headers_weight(headers: &Headers) -> usize {
    let header =
        |(name, value): &(String, Vec<u8>)| name.len() + value.len() + size_of::<(String, Vec<u8>)>();
    headers.iter().map(header).sum()
}
