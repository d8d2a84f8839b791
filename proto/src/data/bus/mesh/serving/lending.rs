//! Reads of groups: what [`Groups`] decides, with the events of the log.

mod under_way;

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::super::group::{Aside, Groups, Turn};
use super::super::store::{Found, Place, Store};
use super::super::wire::{Frame, Stand, Until, Why, Work, cost};
use super::rights::within;
use super::{Asked, Logs, MAX_ASKS, Next, Served, Serving, Waiting, Way, wake};
use crate::bus::Shard;
use crate::identity::EntityId;
use crate::time::Instant;

use under_way::Load;
pub(super) use under_way::UnderWay;

/// What groups read: the only shard that a channel has.
pub(super) const SHARD: Shard = 0;

/// The group of a read.
#[derive(Debug)]
pub(super) struct Member {
    name: String,
    /// Its number, as soon as it is known that the reader may read.
    id: Option<u64>,
    /// How many events the group has lost, as far as this reader was told.
    lost: u64,
}

/// A call which says that an event of a group is done, or put off.
#[derive(Clone, Copy, Debug)]
pub(super) struct Finished {
    pub call: u64,
    pub group: u64,
    pub event: u64,
    /// How many have [failed](Groups::failures) at it with that,
    pub failures: u8,
    /// and whether its group is stalled now.
    is_stalled: bool,
}

impl Finished {
    /// It counts. A pause holds also if it stalls the group: else the event would come again at once, and soon be put aside.
    pub const fn answer(self) -> Frame {
        let call = self.call;
        if self.is_stalled { Frame::Refused { call, why: Why::Limit } } else { Frame::Done { call } }
    }
}

/// A question of this node for what groups put aside: its number, the log, and behind which one.
pub(super) type Asking = (u64, String, u64);

/// A reader of a group reads as who follows, and gets other frames.
pub(super) fn as_read(frame: Frame) -> (Frame, Option<Member>) {
    match frame {
        Frame::Take { call, group, events, bytes, names } => {
            let (until, from) = (Until::Cancelled, alloc::vec![(SHARD, Stand::Oldest)]);
            (
                Frame::Read { call, events, bytes, until, from, names },
                Some(Member { name: group, id: None, lost: 0 }),
            )
        }
        frame => (frame, None),
    }
}

/// The names that a group wants, as far as a log may have them. A worker would drop other events, as those that a bus has left in a log
/// of the same name, and be lent them for ever.
fn of_log(log: &str, names: &[String]) -> Vec<String> {
    let names = names.iter().map(|name| within(log, name)).chain(names.is_empty().then_some(log));
    names.map(String::from).collect()
}

/// Events from this one on that a group wants.
fn look(
    store: &Store,
    from: u64,
    names: &[String],
    (events, bytes): (u32, usize),
    looks: &mut usize,
) -> Found {
    let found = store.read(SHARD, &Place::before(from, None), names, events, bytes, *looks);
    *looks -= found.looked.max(1);
    found
}

impl Asked {
    /// The next frame of a read of a group, as [`Self::next`] has it for others.
    pub(super) fn lend(
        &mut self,
        now: Instant,
        (store, groups, under_way): (&Store, &mut Groups, &mut UnderWay),
        part: usize,
        (topic, who): (&str, EntityId),
        (way, waiting): (Way, &mut BTreeSet<Waiting>),
        looks: &mut usize,
    ) -> Next {
        let (call, reader, base) = (self.call, (way, self.number), store.oldest(SHARD));
        self.turns.clear();
        let Some(member) = self.group.as_mut().filter(|_| self.until == Until::Cancelled) else {
            return Next::Last(Frame::Done { call });
        };
        let id = match member.id {
            Some(id) => id,
            // A new group begins with the first event ever, so that it hears what gave way before it came.
            None => match groups.join((reader, who), (topic, &member.name, &self.names), 1) {
                Ok(id) => *member.id.insert(id),
                Err(why) => return Next::Last(Frame::Refused { call, why }),
            },
        };
        if !core::mem::replace(&mut self.answered, true) {
            // It has to hear that it is admitted.
            self.bytes -= cost(&[]) as i64;
            let here = store.at(base - 1);
            let lost = Some((here, here));
            return Next::Frame(Frame::Part { call, shard: SHARD, lost, more: false, runs: Vec::new() });
        }
        let room = groups.room(id, reader, self.events);
        if room == 0 || self.bytes <= 0 {
            return Next::Full;
        }
        let part = if matches!(way, Way::Lane(_)) { part.min(under_way.room()) } else { part };
        if under_way.room() == 0 {
            under_way.is_awaited = true;
            return Next::Full;
        }
        let (next, most, is_new) = match groups.turn(id, |event| store.gone(SHARD, event)) {
            Turn::Again(event) => (event, 1, false),
            Turn::New(event, most) => (event, most.min(room), true),
        };
        let lost = groups.lost(id);
        if core::mem::replace(&mut member.lost, lost) != lost {
            self.bytes -= cost(&[]) as i64;
            return Next::Frame(Frame::Lent { call, group: id, lent: 0, lost, runs: Vec::new() });
        }
        if most > 0 {
            let bytes = usize::try_from(self.bytes).unwrap_or(0).min(part).max(1);
            let found = look(store, next, &of_log(topic, &self.names), (most, bytes), looks);
            if is_new {
                groups.passed(id, found.next);
            }
            let (mut lent, mut end) = (0, next);
            for (at, run) in &found.runs {
                let events = at.minor..at.minor + u64::from(run.len());
                end = events.end;
                lent = groups.lend(now, id, (reader, who), events);
            }
            if lent > 0 {
                let bytes = cost(&found.runs);
                self.bytes -= bytes as i64;
                if matches!(way, Way::Lane(_)) {
                    under_way.push(now, Load { group: id, read: self.number, events: next..end, bytes });
                }
                return Next::Frame(Frame::Lent { call, group: id, lent, lost, runs: found.runs });
            }
            if is_new && found.more {
                return Next::Looks;
            }
        }
        waiting.insert((SHARD, way, self.number, 0));
        Next::Waits
    }

    /// Whether it reads in the group of this number.
    pub(super) fn is_in(&self, group: u64) -> bool {
        self.group.as_ref().is_some_and(|member| member.id == Some(group))
    }

    /// It is over. If its reader said so, it has failed at nothing that it did not begin.
    pub(super) fn leave(&self, way: Way, groups: &mut Groups) {
        if let Some(id) = self.group.as_ref().and_then(|member| member.id) {
            if !self.follows() {
                groups.give_back(id, (way, self.number));
            }
            groups.leave(id, (way, self.number));
        }
    }
}

impl Served {
    /// Its peer says what became of an event that it was lent.
    pub(super) fn took(
        &mut self,
        now: Instant,
        (groups, logs): (&mut Groups, &Logs),
        call: u64,
        (group, event, lent): (u64, u64, u32),
        work: Work,
    ) {
        // It was let in for the log of this way, and no other.
        let counts =
            groups.reads(group, &self.topic) && groups.said(now, group, (event, lent, &self.who), work);
        // Else it would promise time for a job that another member lends by now.
        if call != 0 && (!counts || work != Work::Done && logs.has_withdrawn(&self.topic)) {
            self.out.push_back(Frame::Refused { call, why: Why::Taken });
        } else if call != 0 {
            let is_stalled = work != Work::Done && groups.is_stalled(group);
            let finished =
                Finished { call, group, event, failures: groups.failures(group, event), is_stalled };
            let has_to_last = work == Work::Done || matches!(work, Work::Later(_)) && !planted!(PauseUnnoted);
            if has_to_last && logs.lacks(&self.topic, finished) {
                self.finished.push(finished);
            } else {
                self.out.push_back(finished.answer());
            }
        }
        if self.out.len() + self.finished.len() > MAX_ASKS {
            self.close = Some(Why::Full);
        }
    }
}

impl Serving {
    /// All messages of a way have arrived up to this one: the time of what they lent begins, and there is room for more.
    pub(super) fn arrived(&mut self, now: Instant, way: Way, number: u64) {
        let Some(Served { lent, reads, line, .. }) = self.ways.get_mut(&way) else { return };
        while let Some(Load { group, read, events, .. }) = lent.arrived(now, number) {
            self.groups.arrived(now, group, (way, read), events);
        }
        if lent.room() > 0 && core::mem::take(&mut lent.is_awaited) {
            // In turn, as there may be room for one only.
            for is_behind in [true, false] {
                let these = reads.values_mut().filter(|asked| (asked.number > lent.last) == is_behind);
                these.filter(|asked| asked.group.is_some()).for_each(|asked| asked.queue(line));
            }
            self.busy.insert(way);
        }
    }

    /// Events did not get to the reader that they were lent to.
    pub(super) fn fail(&mut self, way: Way, frame: &Frame) {
        let (Frame::Lent { group, lent, runs, .. }, Some(served)) = (frame, self.ways.get(&way)) else {
            return;
        };
        for (at, run) in runs {
            for event in at.minor..at.minor + u64::from(run.len()) {
                self.groups.said(Instant::ZERO, *group, (event, *lent, &served.who), Work::Later(0));
            }
        }
    }

    /// Whoever waits for events that come again is woken, and what nobody could do is put aside.
    pub fn settle(&mut self, now: Instant) {
        self.expire_rights(now);
        self.groups.expire(now);
        while let Some((id, event, topic, names)) = self.groups.poll_failed() {
            let store = self.topics.get(topic).map(|topic| &topic.store);
            let found = store.map(|store| look(store, event, names, (1, usize::MAX), &mut 1));
            let first = found.and_then(|found| found.runs.into_iter().next());
            // In memory of its own: it may stay for long.
            let own = first.filter(|(at, _)| at.minor == event).map(|(at, run)| (at, run.newest()));
            self.groups.put_aside(id, event, own);
        }
        while let Some(topic) = self.groups.poll_back() {
            if let Some(topic) = self.topics.get_mut(topic) {
                wake(&mut topic.waiting, &mut self.ways, &mut self.busy, SHARD);
            }
        }
        while let Some((way, number)) = self.groups.poll_free() {
            let Some(served) = self.ways.get_mut(&way) else { continue };
            if let Some(asked) = served.reads.get_mut(&number) {
                asked.queue(&mut served.line);
                self.busy.insert(way);
            }
        }
        self.settle_disks(now);
    }

    /// When to [settle](Self::settle) next.
    pub fn due(&self) -> Option<Instant> {
        [self.groups.due(), self.looks_at(), self.expires_at()].into_iter().flatten().min()
    }

    /// Tells by [`Self::poll_aside`] what groups of a log put aside behind the one of this number, as soon as there is one. Whoever asks has
    /// dealt with those before.
    pub fn ask_aside(&mut self, call: u64, topic: String, after: u64) {
        self.groups.dealt(&topic, after);
        self.asking.push((call, topic.clone(), after));
        self.claim_unread(&topic);
    }

    /// Nobody waits for it any more.
    pub fn unask_aside(&mut self, call: u64) {
        self.asking.retain(|(asking, ..)| *asking != call);
    }

    /// The next answer.
    pub fn poll_aside(&mut self) -> Option<(u64, Result<Aside, Why>)> {
        let answer = |(_, topic, after): &Asking| match self.groups.aside(topic, *after) {
            Some(aside) => Some(Ok(aside.clone())),
            None if !self.topics.contains_key(topic) => Some(Err(Why::NoTopic)),
            None => None,
        };
        let (index, answer) = self.asking.iter().enumerate().find_map(|(n, one)| Some((n, answer(one)?)))?;
        Some((self.asking.swap_remove(index).0, answer))
    }
}

#[cfg(test)]
mod tests;
