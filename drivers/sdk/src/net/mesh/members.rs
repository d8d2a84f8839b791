//! Which member of a replicated log a bus uses. It reads the nearest, and writes there, too, unless that is late.

use std::future::pending;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use net_proto::bus::mesh::Command;
use net_proto::bus::{Position, Shard};
use net_proto::replica::MAX_MEMBERS;
use net_proto::time::Instant;
use net_shell::bus::adapter::{AdapterError, Page};

use super::own::Own;
use super::{Hosts, MeshAdapter};
use crate::net::awaited::may_come;
use crate::replicated::mark::{LOOK, Looks, Mark, Server, better, has, timely};
use crate::{EntityId, Mesh, NodeWatch, Ticket, places, rt};

/// Before a member is asked again how far it is: at first, and at most.
const PAUSES: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(500));
/// So long each other member has to say that it would serve a bus which one has refused.
const PROBE: Duration = Duration::from_secs(3);

/// The nodes that serve the events of a name from this replicated log, the best first. If none does, those of a log with the same name:
/// it may have been recovered.
pub(super) fn members(mesh: &Mesh, name: &str, log: Mark) -> Vec<Server> {
    let mut all = mesh.marks(&mesh.inner.keeps, name);
    let is_served = all.iter().any(|it| it.mark == log);
    all.retain(|it| if is_served { it.mark == log } else { it.mark.is_namesake(log) });
    all
}

/// Whether there are any, and this one is none of them.
pub(super) fn is_gone(all: &[Server], host: EntityId) -> bool {
    !all.is_empty() && !has(all, host)
}

/// Waits for a change after which this holds: a connection to a node that died ends much later.
pub(super) async fn until(changes: &mut NodeWatch, holds: impl Fn() -> bool) {
    while changes.next().await.is_some() {
        if holds() {
            return;
        }
    }
    pending().await
}

/// What a question is for.
#[derive(Clone, Copy)]
pub(super) enum Asked<'a> {
    /// The events behind these positions.
    Read(&'a [(Shard, Option<Position>)]),
    Write,
}

/// Who has failed a bus since a member last served it for a while, the latest last.
#[derive(Debug, Default)]
pub(super) struct Turns {
    failed: Vec<EntityId>,
    /// When the one that it uses has first answered.
    served_since: Option<Instant>,
}

impl Turns {
    pub fn is_served(&mut self, now: Instant) {
        self.served_since.get_or_insert(now);
    }

    /// Who is asked after the one that is `gone`: the first of this choice that has not failed, else the one that has longest ago.
    pub fn next(&mut self, now: Instant, gone: EntityId, choice: &[EntityId]) -> Option<EntityId> {
        let has_served = self.served_since.take().is_some_and(|since| now.since(since) >= LOOK);
        let are_forgiven = has_served && !net_proto::planted!(FailureOutlasts);
        self.failed.retain(|id| !are_forgiven && *id != gone && choice.contains(id));
        self.failed.push(gone);
        let others = choice.iter().copied().filter(|id| *id != gone);
        others.min_by_key(|id| self.failed.iter().position(|it| it == id))
    }
}

/// The member to which a link goes.
pub(super) struct Linked {
    mesh: Mesh,
    name: String,
    log: Mark,
    shard: Shard,
    to: EntityId,
    /// The one that was read when it was opened, and the one that is now.
    read: EntityId,
    hosts: Hosts,
    own: Arc<Own>,
}

impl Linked {
    /// Whether it is gone or late, or has stood in for one that is not late any more.
    pub fn is_replaced(&self) -> bool {
        let all = timely(members(&self.mesh, &self.name, self.log));
        is_gone(&all, self.to) || self.read != self.to && has(&all, self.read)
    }

    /// It has acknowledged events, of which none is behind this position.
    pub fn has_taken(&self, end: Position) {
        self.own.note(self.shard, end, self.to);
    }

    fn reads(&self, member: EntityId) -> bool {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|host| host.entity == member)
    }

    /// Whether the bus reads another member by now. It writes there, too: else its polls would wait for what it has flushed.
    pub fn is_left(&self) -> bool {
        !self.reads(self.read) && !self.reads(self.to)
    }

    /// What closes its lane behind it, if the bus will not.
    pub fn leave(&self) -> Option<Command> {
        (!self.reads(self.to)).then(|| Command::Leave { to: self.to, name: self.name.clone() })
    }
}

impl MeshAdapter {
    /// Empty if the events are in no replicated log.
    pub(super) fn members(&self) -> Vec<Server> {
        self.log().map(|log| members(&self.mesh, &self.name, log)).unwrap_or_default()
    }

    pub(super) fn lock_turns(&self) -> MutexGuard<'_, Turns> {
        self.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn looks(&self) -> MutexGuard<'_, (Looks, Duration)> {
        self.looks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This host if it answers; else another member that does. The mesh shows one that has died for some seconds.
    pub(super) async fn greet_any(&self, mut host: Ticket) -> Result<Ticket, AdapterError> {
        let (mut tried, mut refusal) = (Vec::new(), None);
        while let Err(why) = self.greet(&host).await {
            tried.push(host.entity);
            let is_denied = matches!(why, AdapterError::Denied(_));
            let goes_on = (may_come(&why) || is_denied) && !net_proto::planted!(NearestOnly);
            // It says more than the silence of another one.
            refusal = refusal.or_else(|| is_denied.then(|| why.clone()));
            let others = self.members().into_iter().filter(|it| goes_on && !tried.contains(&it.id));
            host = places::by_id(
                timely(others.collect()).first().ok_or_else(|| refusal.take().unwrap_or(why))?.id,
            );
        }
        Ok(host)
    }

    /// The answer to a question. If the member that the bus uses refuses, as it lags or has
    /// a guard of its own, the bus goes to one that would not; and the error says to try again.
    pub(super) async fn or_leave<T>(
        &self,
        host: &Ticket,
        asked: Asked<'_>,
        question: impl Future<Output = Result<T, AdapterError>>,
    ) -> Result<T, AdapterError> {
        let is_used = || self.member() == Some(host.entity);
        let was_used = is_used();
        let answer = question.await;
        if matches!(answer, Ok(_) | Err(AdapterError::Denied(_))) {
            let may = if matches!(asked, Asked::Write) { &self.writes } else { &self.reads };
            may.store(answer.is_ok(), Ordering::Relaxed);
        }
        if self.log().is_none() || !matches!(answer, Err(AdapterError::Conflict(_) | AdapterError::Denied(_)))
        {
            return answer;
        }
        let others = self.members().into_iter().map(|it| it.id).filter(|id| *id != host.entity);
        for other in others.take_while(|_| is_used() && !net_proto::planted!(RefusalStays)) {
            let is_willing = Box::pin(self.within(PROBE, "", self.is_willing(other, host, asked))).await;
            if (matches!(is_willing, Ok(true)) || net_proto::planted!(CursorRoams)) && is_used() {
                self.change_host(host.entity, other);
            } else {
                self.ports.tell(Command::Leave { to: other, name: self.name.clone() });
            }
        }
        answer.map_err(|why| match why {
            AdapterError::Conflict(why) => AdapterError::Connection(why),
            AdapterError::Denied(why) if was_used && !is_used() => AdapterError::Connection(why),
            why => why,
        })
    }

    /// Whether a member would answer that question, and lets the bus do all that this `host` still lets it. Else the bus could go back and forth for ever, and each move
    /// breaks the links of its writers.
    async fn is_willing(&self, member: EntityId, host: &Ticket, asked: Asked<'_>) -> bool {
        for (may, write) in [(&self.reads, false), (&self.writes, true)] {
            let is_asked = write == matches!(asked, Asked::Write);
            if (is_asked || may.load(Ordering::Relaxed))
                && self.ends(&places::by_id(member), write).await.is_err()
                && (is_asked || !matches!(self.ends(host, write).await, Err(AdapterError::Denied(_))))
            {
                return false;
            }
        }
        let Asked::Read(cursor) = asked else { return true };
        let ends = Vec::from_iter(cursor.iter().filter_map(|(shard, at)| Some((*shard, (*at)?))));
        self.admits(member, &ends).await
    }

    /// Where to write while this host is read.
    pub(super) fn writer_beside(&self, read: &Ticket) -> Ticket {
        let all = self.members();
        let is_late = all.iter().any(|it| it.id == read.entity && it.is_late);
        let others: Vec<Server> = all.into_iter().filter(|it| is_late && !it.is_late).collect();
        let turn = (self.failures.load(Ordering::Relaxed) as usize).checked_rem(others.len());
        turn.map_or_else(|| read.clone(), |turn| places::by_id(others[turn].id))
    }

    pub(super) fn linked(&self, shard: Shard, to: EntityId, read: EntityId) -> Option<Arc<Linked>> {
        let (mesh, name, hosts) = (self.mesh.clone(), self.name.clone(), self.hosts.clone());
        Some(Arc::new(Linked { mesh, name, log: self.log()?, shard, to, read, hosts, own: self.own.clone() }))
    }

    /// As [`Self::read_nearby`], [at any member](Self::at_any).
    pub(super) async fn read_any(
        &self,
        from: &[(Shard, Option<Position>)],
        limit: usize,
        wait: Duration,
    ) -> Result<Vec<Page>, AdapterError> {
        self.at_any(|| self.read_nearby(from, limit, wait)).await
    }

    /// Asks again if another member takes over meanwhile: the caller need not know.
    pub(super) async fn at_any<T, F>(&self, ask: impl Fn() -> F) -> Result<T, AdapterError>
    where
        F: Future<Output = Result<T, AdapterError>>,
    {
        let mut others = if self.log().is_some() { MAX_MEMBERS } else { 0 };
        loop {
            let asked = self.hosts();
            match ask().await {
                Err(why) if may_come(&why) && others > 0 && self.hosts() != asked => others -= 1,
                answer => return answer,
            }
        }
    }

    /// As [`Self::read_all`]. From time to time a better member is asked meanwhile, and read instead if it is quicker to have all up to there.
    async fn read_nearby(
        &self,
        from: &[(Shard, Option<Position>)],
        limit: usize,
        wait: Duration,
    ) -> Result<Vec<Page>, AdapterError> {
        let read = || self.read_timed(from, limit, wait);
        let Some((host, better, spent)) = self.look() else { return read().await };
        let passes = Box::pin(self.within(spent.unwrap_or(LOOK), "", self.catches_up(better, from)));
        let passes = async { matches!(passes.await, Ok(Ok(()))) };
        let outcome = if spent.is_some() {
            Ok(passes.await)
        } else {
            rt::first(async { passes.await || pending().await }, Box::pin(read())).await
        };
        if matches!(outcome, Ok(true)) {
            self.change_host(host, better);
        } else {
            self.ports.tell(Command::Leave { to: better, name: self.name.clone() });
        }
        match outcome {
            Ok(_) => Box::pin(read()).await,
            Err(pages) => pages,
        }
    }

    async fn read_timed(
        &self,
        from: &[(Shard, Option<Position>)],
        limit: usize,
        wait: Duration,
    ) -> Result<Vec<Page>, AdapterError> {
        let since = self.mesh.inner.runtime.now();
        let pages = self.read_all(from, limit, wait).await?;
        let (looks, spent) = &mut *self.looks();
        looks.read(pages.iter().any(|page| page.more));
        *spent += self.mesh.inner.runtime.now().since(since);
        Ok(pages)
    }

    /// If a look is due and finds one: the member that is read, and a better one. For a reader that is behind also how long it has used the
    /// link since the last look: for as long it leaves that to the better one.
    fn look(&self) -> Option<(EntityId, EntityId, Option<Duration>)> {
        let spent = {
            let (looks, spent) = &mut *self.looks();
            let is_behind = looks.due(self.mesh.inner.runtime.now())?;
            is_behind.then_some(std::mem::take(spent))
        };
        let host = self.hosts().first()?.entity;
        // Else the time might not do for one question.
        Some((host, better(&self.members(), host)?, spent.filter(|spent| *spent >= PAUSES.1)))
    }

    /// As [`Self::reaches`]. `Ok`: the member also lets this bus do what that does.
    async fn catches_up(
        &self,
        member: EntityId,
        upto: &[(Shard, Option<Position>)],
    ) -> Result<(), AdapterError> {
        if self.writes.load(Ordering::Relaxed) {
            self.ends(&places::by_id(member), true).await?;
        }
        self.reaches(member, upto).await
    }

    /// Waits until a member has all up to these positions.
    async fn reaches(
        &self,
        member: EntityId,
        upto: &[(Shard, Option<Position>)],
    ) -> Result<(), AdapterError> {
        let (runtime, mut pause) = (&*self.mesh.inner.runtime, PAUSES.0);
        while !self.has_reached(member, upto).await? {
            rt::sleep_until(runtime, runtime.now() + pause).await;
            pause = PAUSES.1.min(pause * 2);
        }
        Ok(())
    }

    /// Whether it has them now.
    async fn has_reached(
        &self,
        member: EntityId,
        upto: &[(Shard, Option<Position>)],
    ) -> Result<bool, AdapterError> {
        let ends = self.ends(&places::by_id(member), false).await?;
        let has = |(shard, at): &(Shard, Option<Position>)| {
            let is_there = |at: Position| {
                let reaches = |end: &Position| end.major != at.major || end.minor >= at.minor;
                at.minor == 0 || ends.iter().any(|(of, end)| of == shard && reaches(end))
            };
            at.is_none_or(is_there)
        };
        Ok(upto.iter().all(has))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_has_its_turn_until_one_has_served_for_a_while() {
        let all @ [near, middle, far] = [3, 1, 2].map(|byte| EntityId([byte; 32]));
        let (mut turns, now) = (Turns::default(), Instant::ZERO);
        for (gone, next) in [(near, middle), (middle, far), (far, near), (near, middle)] {
            turns.is_served(now);
            assert_eq!(turns.next(now, gone, &all), Some(next));
        }
        turns.is_served(now);
        assert_eq!(turns.next(now + LOOK, middle, &all), Some(near));
        assert_eq!(turns.next(now + LOOK, near, &[near]), None);
    }
}
