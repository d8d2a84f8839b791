//! Which calls are let in, and which begin. A service that hangs keeps the requests that it has, and has to leave room for those of others;
//! and answers take room until their callers have them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::rights::refusal;
use super::{Caller, Fate, Headers, Held, MAX_HELD, MAX_KEPT, MAX_REMEMBERED, Service, Serving};
use crate::call::rpc::long::{LONG, MAX_COLLECTED};
use crate::call::rpc::wire::{CallHead, Numbers, Status};
use crate::call::rpc::{MAX_CALLS, services};
use crate::identity::{EntityId, Incarnation};
use crate::lane::Effects;

/// What becomes of a call that came, or of which the head did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::call::rpc) enum Turn {
    /// Its caller has no usual lane yet.
    Waits,
    /// It is new.
    Begins,
    /// It is known, or refused: its body is of no use.
    Over,
    /// Its caller reads nothing, and asks on and on.
    Violation,
}

/// Bytes of requests, or calls, by service: of those that have any.
#[derive(Debug, Default)]
pub(super) struct ByService {
    all: usize,
    each: Vec<(u64, usize)>,
}

impl ByService {
    pub const fn all(&self) -> usize {
        self.all
    }

    pub fn of(&self, feed: u64) -> usize {
        self.each.iter().find(|(other, _)| *other == feed).map_or(0, |(_, sum)| *sum)
    }

    pub fn add(&mut self, feed: u64, more: usize) {
        self.all += more;
        match self.each.iter_mut().find(|(other, _)| *other == feed) {
            Some((_, sum)) => *sum += more,
            None => self.each.push((feed, more)),
        }
    }

    pub fn remove(&mut self, feed: u64, less: usize) {
        if let Some(at) = self.each.iter().position(|(other, _)| *other == feed) {
            self.all -= less;
            self.each[at].1 -= less;
            if self.each[at].1 == 0 {
                self.each.swap_remove(at);
            }
        }
    }

    /// What a service may have of so much room: half of what the others leave free, or all of that as long as it has nothing.
    pub fn part(&self, room: usize, feed: u64) -> usize {
        let own = self.of(feed);
        let free = room.saturating_sub(self.all - own);
        if own == 0 || planted!(RoomForOne) { free } else { free / 2 }
    }
}

/// What a call with items has among its headers.
const ITEMS: &str = "\u{1}items";

/// Places of a service that its callers have for as long as they like, as calls with items take as long as they take.
#[derive(Debug, Default)]
pub(super) struct Places(BTreeMap<EntityId, u32>);

impl Places {
    /// Notes a call that runs. Who keeps its place, if somebody does.
    pub fn take(&mut self, who: EntityId, headers: &Headers) -> Option<EntityId> {
        let keeps = headers.iter().any(|(name, _)| name == ITEMS).then_some(who)?;
        *self.0.entry(keeps).or_default() += 1;
        Some(keeps)
    }

    /// Such a call is over.
    pub fn give_back(&mut self, keeps: Option<EntityId>) {
        if let Some(who) = keeps
            && let Some(own) = self.0.get_mut(&who)
        {
            *own -= 1;
            if *own == 0 {
                self.0.remove(&who);
            }
        }
    }

    /// Whether a caller may have one more of `room` places of which `running` are taken: one always, and else half of what others leave
    /// free.
    fn has(&self, who: &EntityId, running: u32, room: u32) -> bool {
        let own = self.0.get(who).copied().unwrap_or(0);
        let free = room.saturating_sub(running.saturating_sub(own));
        running < room && (own == 0 || own < free / 2)
    }
}

impl Serving {
    /// Whether a service has a place free that a caller may have, and he has room for what it answers.
    pub(super) fn has_place(&self, index: u32, feed: u64) -> bool {
        let caller = self.callers.get(index as usize).and_then(Option::as_ref);
        let Some((service, caller)) = self.services.get(&feed).zip(caller) else { return false };
        service.places.has(&caller.who.0, service.running, service.room)
            && self.may_fetch(caller, feed, service)
    }

    /// Whether a caller has room for another answer of a service, as long as the last ones, beside those that he has not got yet and
    /// those of his calls that run there: what had none would be lost, after all the work. This node itself has its answers at once.
    fn may_fetch(&self, caller: &Caller, feed: u64, service: &Service) -> bool {
        if service.answer <= LONG || caller.peer.is_none() {
            return true;
        }
        let more = service.answer.saturating_mul(caller.awaited.of(feed) + 1);
        let leaving = caller.kept[Fate::Leaving as usize];
        leaving.saturating_add(more) <= MAX_HELD
    }

    /// Bytes of answers that are kept for a caller who has not got so many of them yet: half of what others leave free, and [`MAX_HELD`]
    /// always. They may be longer than was to be expected.
    pub(super) fn most_kept(&self, leaving: usize) -> usize {
        let others = self.unfetched - leaving;
        MAX_HELD.max(self.most.saturating_sub(others) / 2)
    }

    /// Whose turn it is at a service, and his oldest call.
    fn whose_turn(&mut self, feed: u64) -> Option<(u32, u64)> {
        let mut turns = core::mem::take(&mut self.services.get_mut(&feed)?.turns);
        let turn = turns.next(|index| self.has_place(index, feed));
        let service = self.services.get_mut(&feed)?;
        service.turns = turns;
        // Some may have to fetch what they have first.
        self.fetching |= turn.is_none() && service.answer > LONG;
        turn
    }

    /// Whether a service can run one more call now.
    pub(super) fn fits(&mut self, feed: u64) -> bool {
        let Some(service) = self.services.get(&feed).filter(|s| s.running < s.room) else { return false };
        if service.answer <= LONG {
            return true;
        }
        // Where answers leave fast, it does not matter how many there will be. Once calls had to wait, they do so until as much
        // was answered as there is room for, and never more than a quarter of it waited to be fetched.
        // If nobody waits for one that runs, another one may: nothing else would ever say that answers became shorter.
        let (leaving, awaited) = (self.unfetched, service.awaited as usize);
        let more = if awaited == 0 { 0 } else { service.answer.saturating_mul(awaited + 1) };
        let slow = leaving > self.most / 4;
        if slow {
            self.answered = 0;
        }
        self.full &= self.answered <= self.most;
        let full = (self.full || slow) && leaving.saturating_add(more) > self.most;
        self.full |= full;
        self.waits |= full;
        !full
    }

    /// Answers may have left, for whose sake calls wait: of all services, whoever had the room.
    pub fn go_on(&mut self) {
        let [waits, fetching] = [&mut self.waits, &mut self.fetching].map(core::mem::take);
        if waits || fetching {
            let mut feeds: Vec<u64> = self.services.keys().copied().collect();
            self.round = (self.round + 1) % feeds.len().max(1);
            feeds.rotate_left(self.round);
            feeds.into_iter().for_each(|feed| self.next(feed));
            self.full &= self.waits;
        }
    }

    /// A place is free: whose turn it is runs.
    pub(super) fn next(&mut self, feed: u64) {
        while self.services.get(&feed).is_some_and(|service| !service.turns.is_empty())
            && self.fits(feed)
            && let Some((index, seq)) = self.whose_turn(feed)
        {
            if let Some(request) = self.take_turn(index, seq) {
                self.run(index, seq, request);
            }
        }
    }

    /// What becomes of a long call. Its body comes only if it begins.
    pub fn announced(
        &mut self,
        who: &(EntityId, Incarnation),
        head: &CallHead<'_>,
        len: usize,
        fx: &dyn Effects,
    ) -> Turn {
        let index = self.known.get(who).copied();
        let Some(index) = index.filter(|index| self.caller(*index).is_some_and(|c| c.way.is_some())) else {
            return Turn::Waits;
        };
        let turn = self.turn(index, head.numbers);
        if turn != Turn::Begins || head.service == services::NAME {
            return turn;
        }
        let seq = head.numbers.seq;
        let no = match self.names.get(head.service).copied() {
            None => Status::NOT_FOUND,
            Some(feed) => match self.may_call(index, feed, fx) {
                Err(why) => {
                    self.keep(index, seq, refusal(Status::UNAUTHORIZED, why));
                    return Turn::Over;
                }
                Ok(_) if head.repeatable && self.runs_once(feed) => Status::ONCE,
                Ok(_) if self.has_room(index, feed, len) => return turn,
                Ok(_) => Status::BUSY,
            },
        };
        self.refuse(index, seq, no);
        Turn::Over
    }

    /// Whether a service takes no call that may run elsewhere, too.
    pub(super) fn runs_once(&self, feed: u64) -> bool {
        let service = self.services.get(&feed);
        service.is_some_and(|service| !service.repeatable) && !planted!(RepeatableEverywhere)
    }

    /// Whether a call is new. What is known has its answer once more, if there is one.
    pub(super) fn turn(&mut self, index: u32, Numbers { seq, low, repeated, .. }: Numbers) -> Turn {
        self.passed(index, low);
        let Some(caller) = self.callers.get_mut(index as usize).and_then(Option::as_mut) else {
            return Turn::Over;
        };
        if caller.out.len() >= MAX_CALLS + MAX_REMEMBERED {
            return Turn::Violation;
        }
        if !repeated && caller.floor == u64::MAX {
            caller.floor = seq;
        }
        if seq < caller.low {
            return Turn::Over;
        }
        let forgotten = repeated && seq < caller.floor && !planted!(FloorForgotten);
        if !caller.calls.contains_key(&seq) {
            caller.trim();
        }
        let refusal = match caller.calls.get(&seq) {
            Some(Held::Kept(_, Fate::Leaving) | Held::Over | Held::Waiting(..)) => return Turn::Over,
            Some(Held::Kept(..)) => {
                self.change(index, |caller| caller.set_fate(seq, Fate::Leaving));
                self.let_go(index, seq);
                return Turn::Over;
            }
            Some(Held::Running(_)) if !planted!(RepeatRuns) => return Turn::Over,
            _ if forgotten => Status::EXPIRED,
            _ if caller.calls.len() >= MAX_REMEMBERED => Status::BUSY,
            _ => return Turn::Begins,
        };
        self.refuse(index, seq, refusal);
        Turn::Over
    }

    /// Whether a caller may have another request of so many bytes at a service. Who has little there always may.
    pub(super) fn has_room(&self, index: u32, feed: u64, len: usize) -> bool {
        let Some(Some(caller)) = self.callers.get(index as usize) else { return false };
        let own = caller.asked.of(feed);
        if own + len <= MAX_KEPT {
            return true;
        }
        let mine = caller.asked.part(MAX_HELD, feed);
        if len <= LONG {
            // Those go on where long ones have to stop.
            let all = self.asked.part(self.most + MAX_COLLECTED, feed);
            return own <= mine && self.asked.of(feed) <= all;
        }
        // The more there is of others, the less one may have: so some is left for who comes next.
        let all = self.asked.part(self.most, feed).saturating_sub(self.asked.of(feed));
        own + len <= mine.min(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::rpc::wire::{Frame, Request, call_len, put_call, written};
    use crate::call::rpc::{KIND, MAX_ALL, Way};
    use crate::lane::forge;
    use crate::time::Instant;

    /// He asks on and on, and the node has others to serve.
    #[test]
    fn who_has_as_many_calls_as_are_remembered_has_them_looked_through_once() {
        let who = (EntityId([1; 32]), Incarnation { epoch: 1, random: 0 });
        let (mut serving, way) = (Serving::new(MAX_ALL), Way::Lane(forge::lane(0, 0, KIND)));
        assert!(serving.serve(1, "page", 1, false));
        serving.opened(way, Some(forge::peer(0, 1)), who);
        for seq in 1..=MAX_REMEMBERED as u64 + 1_000 {
            let (service, headers, body) = ("page".into(), Vec::new(), Vec::new());
            let request = Request { service, headers, trace: None, repeatable: false, body };
            let numbers = Numbers { seq, low: 1, budget: 10_000, repeated: false };
            let frame = written(call_len(&numbers, &request), |w| put_call(w, &numbers, &request));
            assert!(serving.received(Instant::ZERO, way, Frame::decode(&frame).unwrap(), false));
        }
        let caller = serving.callers[0].as_ref().unwrap();
        assert_eq!((caller.calls.len(), caller.looks), (MAX_REMEMBERED, 1));
    }

    #[test]
    fn each_service_that_takes_all_it_can_get_leaves_some_to_the_next() {
        let mut requests = ByService::default();
        let parts = [1, 2, 3, 4].map(|feed| {
            while requests.of(feed) < requests.part(1 << 20, feed) {
                requests.add(feed, 1 << 10);
            }
            requests.of(feed) >> 10
        });
        assert_eq!(parts, [512, 256, 128, 64]);
        requests.remove(1, 512 << 10);
        assert_eq!((requests.of(1), requests.part(1 << 20, 1) >> 10), (0, 576));
        requests.add(1, 1 << 10);
        assert_eq!(requests.part(1 << 20, 1) >> 10, 288);
    }
}
