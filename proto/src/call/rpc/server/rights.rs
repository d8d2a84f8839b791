//! Who may call what: asked before a handler has a call, now and then while it works, and before its answer leaves.

use alloc::sync::Arc;
use core::ops::Bound;

use super::{Caller, Fate, Held, PAUSE, Running, Service, Serving, ticket};
use crate::authority::{No, Pass, Right};
use crate::identity::{EntityId, Incarnation};
use crate::lane::Effects;
use crate::rpc::{Answer, Event, Ran, Status, services};
use crate::time::{Duration, Instant};

/// While calls run that somebody may lose the right to, it is looked at so often.
const LOOK: Duration = Duration::from_secs(1);
/// So long an answer waits for the grants of a caller who has come back.
const SHOWING: Duration = Duration::from_secs(10);

/// What a caller needs to get an answer.
#[derive(Debug)]
pub(super) struct Withheld {
    /// The service, which may be gone by the time he asks.
    feed: u64,
    name: Arc<str>,
    /// Since when he waits for it and does not seem to have the right.
    since: Option<Instant>,
    /// When that is looked at next.
    due: Instant,
}

pub(super) fn refusal(status: Status, why: No) -> Answer {
    Answer { body: [why as u8].into(), ..Answer::status(status) }
}

/// The name that a caller needs a right to. Everybody may call Net's own services.
fn guarded(service: Option<&Service>) -> Option<&Arc<str>> {
    let name = &service?.name;
    (!name.starts_with(services::OWN) && !planted!(GuardUnchecked)).then_some(name)
}

impl Caller {
    /// A handler is done. He may have lost the right to the call since the last look, or while he was away.
    pub(super) fn withhold(&mut self, seq: u64, feed: u64, service: Option<&Service>, answer: &Answer) {
        if let Some(name) = guarded(service).filter(|_| self.peer.is_some() && answer.status.ran() != Ran::No)
        {
            self.withheld.insert(seq, Withheld { feed, name: name.clone(), since: None, due: Instant::ZERO });
        }
    }

    /// An answer that may be sent. Its number may still stand in a line for an earlier call, which was forgotten.
    pub(super) fn sendable(&self, seq: u64) -> Option<&Answer> {
        match self.calls.get(&seq)? {
            Held::Kept(answer, Fate::Leaving) if !self.withheld.contains_key(&seq) => Some(answer),
            _ => None,
        }
    }
}

impl Serving {
    /// The next event. A call is among them once it is known that its caller may.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.judged = self.judged.checked_sub(1)?;
        self.events.pop_front()
    }

    /// Lets handlers have the calls of those who may, and tells the others why not.
    pub fn judge(&mut self, now: Instant, fx: &dyn Effects, is_connected: impl Fn(&EntityId) -> bool) {
        while let Some(event) = self.events.get(self.judged) {
            let ticket = match *event {
                // The service's queue has room for what its handlers have, and not for what was refused before.
                Event::Asked { ticket, .. } | Event::Dropped { ticket, .. } if !self.is_current(ticket) => {
                    self.events.remove(self.judged);
                    continue;
                }
                Event::Asked { ticket, .. } => ticket,
                _ => {
                    self.judged += 1;
                    continue;
                }
            };
            match self.may(ticket as u32, fx) {
                Ok(pass) => {
                    self.judged += 1;
                    if pass != Pass::FREE {
                        self.look.get_or_insert(now + LOOK);
                    }
                }
                Err(why) => {
                    self.events.remove(self.judged);
                    // Who is away asks again when he is back, and has shown his grants by then.
                    let no = match self.is_away(ticket as u32) {
                        true => Answer { wait: PAUSE, ..Answer::status(Status::BUSY) },
                        false => refusal(Status::UNAUTHORIZED, why),
                    };
                    self.answer(ticket, no);
                }
            }
        }
        // What runs may have begun before anything was guarded.
        let is_new = core::mem::replace(&mut self.rights, fx.rights()) != fx.rights();
        if is_new && self.free.len() < self.running.len() {
            self.look.get_or_insert(now + LOOK);
        }
        if self.look.is_some_and(|at| at <= now) {
            self.look_again(now, fx, is_connected);
        }
        for (who, seq, after) in core::mem::take(&mut self.lists) {
            self.tell_services(&who, seq, &after, fx);
        }
        while let Some(doubt) = self.doubts.first().copied().filter(|(due, ..)| *due <= now) {
            self.doubts.pop_first();
            self.judge_answer(now, doubt, fx);
        }
    }

    /// Whether an answer waits for [`Self::judge`] alone.
    pub(super) fn has_to_judge(&self) -> bool {
        !self.lists.is_empty() || self.doubts.first().is_some_and(|(due, ..)| *due == Instant::ZERO)
    }

    /// An answer that is kept is to be sent: at once, or when it is known that its caller may have it.
    pub(super) fn let_go(&mut self, index: u32, seq: u64) {
        let Some(caller) = self.caller(index) else { return };
        if let Some(withheld) = caller.withheld.get_mut(&seq) {
            (withheld.since, withheld.due) = (None, Instant::ZERO);
            self.doubts.insert((Instant::ZERO, index, seq));
        } else {
            caller.out.push_back((seq, None));
            self.busy.insert(index);
        }
    }

    /// Lets a caller have an answer if he may. If he has had his time to show that, he hears why not.
    fn judge_answer(&mut self, now: Instant, (due, index, seq): (Instant, u32, u64), fx: &dyn Effects) {
        let Some(Caller { who, calls, passes, withheld, .. }) = self.caller(index) else { return };
        // Who is away is judged when he asks again.
        let is_asked = matches!(calls.get(&seq), Some(Held::Kept(_, Fate::Leaving)));
        let Some(doubt) = withheld.get_mut(&seq).filter(|doubt| is_asked && doubt.due == due) else { return };
        let had = passes.get(&doubt.feed).copied();
        let may =
            had.filter(|pass| fx.holds(pass)).map_or_else(|| fx.may(&who.0, Right::Call, &doubt.name), Ok);
        let Err(why) = may else {
            withheld.remove(&seq);
            return self.let_go(index, seq);
        };
        // Who had the right in this association has shown his grants.
        let patience = if had.is_some() { LOOK } else { SHOWING };
        let since = *doubt.since.get_or_insert(now);
        if now < since + patience {
            let pause = now.since(since).clamp(Duration::from_millis(PAUSE), LOOK);
            let due = (now + pause).min(since + patience);
            doubt.due = due;
            self.doubts.insert((due, index, seq));
        } else {
            self.change(index, |caller| caller.set(seq, None));
            self.keep(index, seq, refusal(Status::REVOKED, why));
        }
    }

    /// Answers who asked for the services behind a name: without Net's own, and those that he may not find.
    fn tell_services(&mut self, who: &(EntityId, Incarnation), seq: u64, after: &str, fx: &dyn Effects) {
        let Some(index) = self.known.get(who).copied() else { return };
        let Some(caller) = self.callers.get_mut(index as usize).and_then(Option::as_mut) else { return };
        if !matches!(caller.calls.get(&seq), Some(Held::Kept(..))) {
            return;
        }
        if caller.way.is_none() {
            // His grants went with his association. He asks again.
            return caller.set(seq, None);
        }
        let is_here = caller.peer.is_none();
        let finds = |name: &str| is_here || fx.may(&who.0, Right::See, name).is_ok();
        let names = self.names.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        let names = names.filter(|(name, _)| !name.starts_with(services::OWN) && finds(name));
        let mut all = names.filter_map(|(name, feed)| {
            let service = self.services.get(feed)?;
            Some(services::Service::new(name, service.running, service.room, service.repeatable))
        });
        let services = all.by_ref().take(services::PAGE).collect();
        let body = services::answer(&services::Page { services, more: all.next().is_some() });
        self.keep(index, seq, Answer { body, ..Answer::status(Status::OK) });
    }

    /// Whether a call has no answer yet.
    fn is_current(&self, ticket: u64) -> bool {
        let place = self.running.get(ticket as u32 as usize);
        place.is_some_and(|(generation, _)| u64::from(*generation) == ticket >> 32)
    }

    /// Whether the caller is away whose call has this place: his grants went with his association.
    fn is_away(&self, slot: u32) -> bool {
        let running = self.running.get(slot as usize).and_then(|(_, running)| running.as_ref());
        let caller = running.and_then(|running| self.callers.get(running.caller?.0 as usize)?.as_ref());
        caller.is_none_or(|caller| caller.way.is_none())
    }

    /// Whether the caller may whose call has this place.
    fn may(&mut self, slot: u32, fx: &dyn Effects) -> Result<Pass, No> {
        let running = self.running.get(slot as usize).and_then(|(_, running)| running.as_ref());
        // He was forgotten before his call began, and hears nothing of it any more.
        let Some(Running { caller: Some((index, _)), feed, .. }) = running else { return Err(No::Missing) };
        let (index, feed) = (*index, *feed);
        self.may_call(index, feed, fx)
    }

    /// Whether a caller may call a service. An answer that is kept costs two comparisons.
    pub(super) fn may_call(&mut self, index: u32, feed: u64, fx: &dyn Effects) -> Result<Pass, No> {
        let caller = self.callers.get_mut(index as usize).and_then(Option::as_mut);
        let Some(Caller { who, peer: Some(_), way, passes, .. }) = caller else {
            // A node may use what it has.
            return Ok(Pass::FREE);
        };
        // The grants of one who is away are gone, so their revocation may not raise the turn.
        if let Some(pass) = passes.get(&feed).filter(|pass| way.is_some() && fx.holds(pass)) {
            return Ok(*pass);
        }
        let Some(name) = guarded(self.services.get(&feed)) else { return Ok(Pass::FREE) };
        let pass = fx.may(&who.0, Right::Call, name)?;
        passes.insert(feed, pass);
        Ok(pass)
    }

    /// Ends calls of those who may not make them any more.
    fn look_again(&mut self, now: Instant, fx: &dyn Effects, is_connected: impl Fn(&EntityId) -> bool) {
        self.look = None;
        for slot in 0..self.running.len() as u32 {
            let running = self.running.get(slot as usize).and_then(|(_, running)| running.as_ref());
            let Some(&Running { ended: false, caller, in_doubt, feed, keeps, .. }) = running else {
                continue;
            };
            let is_away = self.is_away(slot);
            // Items flow as long as their caller is connected: also if he closed his lane, or is forgotten.
            let (may, is_away) = match keeps.filter(|who| is_away && is_connected(who)) {
                Some(who) => {
                    let name = guarded(self.services.get(&feed));
                    (name.map_or(Ok(Pass::FREE), |name| fx.may(&who, Right::Call, name)), false)
                }
                None if caller.is_none() => continue,
                None if is_away => (Err(No::Missing), true),
                None => (self.may(slot, fx), false),
            };
            match may {
                // Who comes back has to show again what he has, and that takes a moment.
                Err(why) if in_doubt && !is_away => self.end(slot, why),
                Ok(Pass::FREE) => {}
                may => {
                    self.look = Some(now + LOOK);
                    if let Some((_, Some(running))) = self.running.get_mut(slot as usize) {
                        running.in_doubt = may.is_err() && !is_away;
                    }
                }
            }
        }
    }

    /// The caller hears why, and gets nothing more of this call. Its handler has its place until it is done.
    fn end(&mut self, slot: u32, why: No) {
        let told = !self.unawait(slot);
        let Some((generation, Some(running))) = self.running.get_mut(slot as usize) else { return };
        running.ended = true;
        let (feed, asked, ticket) = (running.feed, running.asked, ticket(*generation, slot));
        // Who gave a call up may still have its items.
        if !told || running.keeps.is_some() {
            self.events.push_back(Event::Ended { feed, ticket });
        }
        let Some((index, seq)) = running.caller.take() else { return };
        let Some(caller) = self.caller(index) else { return };
        caller.asked.remove(feed, asked);
        let is_over = seq < caller.low;
        if told && !is_over {
            caller.set(seq, Some(Held::Over));
        }
        if !told && !is_over {
            self.keep(index, seq, refusal(Status::REVOKED, why));
        }
    }
}
