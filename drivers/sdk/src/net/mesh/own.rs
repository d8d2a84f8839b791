//! A bus finds what it has flushed into a replicated log, also where it has written at another member than the one that it reads.
//!
//! It waits for its member to have that: reading it elsewhere would take the link by which this catches up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use net_proto::bus::mesh::{Command, Until};
use net_proto::bus::{Position, Shard};
use net_shell::bus::adapter::{AdapterError, Page};

use super::{MeshAdapter, PATIENCE};
use crate::{EntityId, places, rt};

/// So long a read that is not to wait for events does for its member to have those of its own bus.
const WAIT: Duration = Duration::from_millis(500);
/// It asks so often meanwhile.
const AGAIN: Duration = Duration::from_millis(50);

/// By shard: the position behind which a bus has no event that was acknowledged, and a member that is known to have come so far.
#[derive(Debug, Default)]
pub(super) struct Own(Mutex<BTreeMap<Shard, (Position, EntityId)>>);

impl Own {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Shard, (Position, EntityId)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This member has acknowledged events. The position may be smaller than the last one: then that was of another history.
    pub fn note(&self, shard: Shard, end: Position, member: EntityId) {
        self.lock().insert(shard, (end, member));
    }

    /// This member has these positions, too.
    fn confirm(&self, ends: &[(Shard, Position)], member: EntityId) {
        let mut own = self.lock();
        own.iter_mut()
            .filter(|(shard, (end, _))| ends.contains(&(**shard, *end)))
            .for_each(|(_, it)| it.1 = member);
    }

    /// The positions that this member may lack.
    fn beyond(&self, member: EntityId) -> Vec<(Shard, Position)> {
        self.lock()
            .iter()
            .filter(|(_, (_, at))| *at != member)
            .map(|(shard, (end, _))| (*shard, *end))
            .collect()
    }
}

impl MeshAdapter {
    /// How far this member has to come to have all events that others have acknowledged.
    fn own_ends(&self, read: EntityId) -> Vec<(Shard, Position)> {
        let mark = self.members().into_iter().find(|it| it.id == read).map(|it| it.mark);
        // A log that was recovered never comes so far.
        self.own.lock().retain(|_, (end, _)| mark.is_none_or(|mark| mark.fits(end.major)));
        self.own.beyond(read)
    }

    /// Whether a member lets a reader go on from there: it has those events, or has found out that they are of a history which is not its own.
    pub(super) async fn admits(&self, to: EntityId, ends: &[(Shard, Position)]) -> bool {
        let read = |call| {
            let from = ends.iter().map(|(shard, end)| (*shard, Some(*end).into())).collect();
            let (name, names) = (self.name.clone(), Vec::new());
            Command::Read { call, to, name, events: 1, bytes: 1, until: Until::Now, from, names }
        };
        ends.is_empty() || self.ask_while_shown(&places::by_id(to), PATIENCE, read).await.is_ok()
    }

    /// Whether this member has all that the bus has flushed, or gets it in a moment.
    async fn has_own(&self, read: EntityId) -> bool {
        let (ends, runtime) = (self.own_ends(read), &*self.mesh.inner.runtime);
        let soon = async {
            while !self.admits(read, &ends).await {
                rt::sleep_until(runtime, runtime.now() + AGAIN).await;
            }
        };
        // One answer is waited for, however far away the member is.
        let has_all = self.admits(read, &ends).await || self.within(WAIT, "", Box::pin(soon)).await.is_ok();
        if has_all {
            self.own.confirm(&ends, read);
        }
        has_all
    }

    /// As [`Self::read_any`] without waiting for events. It says that there are more for as long as the member lacks some of this bus.
    pub(super) async fn read_with_own(
        &self,
        from: &[(Shard, Option<Position>)],
        limit: usize,
    ) -> Result<Vec<Page>, AdapterError> {
        // Another reader may move the bus meanwhile, and back. Each move makes a new list of hosts.
        let has_stayed = |asked: &Arc<_>| Arc::ptr_eq(asked, &self.hosts());
        let (asked, holders) = (self.hosts(), Vec::from_iter(self.own.lock().values().map(|(_, it)| *it)));
        let mut pages = self.read_any(from, limit, Duration::ZERO).await?;
        let has_all = |read: &EntityId| holders.iter().all(|it| it == read && has_stayed(&asked));
        let Some(read) = self.member().filter(|read| !has_all(read)) else { return Ok(pages) };
        if pages.iter().all(|page| page.events.is_empty()) && self.has_own(read).await {
            let asked = self.hosts();
            pages = self.read_any(from, limit, Duration::ZERO).await?;
            if has_stayed(&asked) && self.member() == Some(read) {
                return Ok(pages);
            }
        }
        let answered: BTreeSet<Shard> = pages.iter().map(|page| page.shard).collect();
        let silent = from.iter().map(|(shard, _)| *shard).filter(|shard| !answered.contains(shard));
        pages.extend(silent.map(|shard| Page { shard, lost: None, events: Vec::new(), more: true }));
        pages.iter_mut().for_each(|page| page.more = true);
        Ok(pages)
    }

    /// The ends of these shards, and none before what the bus has flushed.
    pub(super) async fn ends_with_own(
        &self,
        shards: &[Shard],
    ) -> Result<Vec<(Shard, Position)>, AdapterError> {
        let mut ends = BTreeMap::from_iter(self.ends_of(Some(shards)).await?);
        let own = Vec::from_iter(self.own.lock().iter().map(|(shard, (end, _))| (*shard, *end)));
        for (shard, own) in own.into_iter().filter(|(shard, _)| shards.contains(shard)) {
            if ends.get(&shard).is_none_or(|end| end.major == own.major && *end < own) {
                ends.insert(shard, own);
            }
        }
        Ok(ends.into_iter().collect())
    }

    /// The one that is read, if the events are in a replicated log.
    pub(super) fn member(&self) -> Option<EntityId> {
        self.log().and(self.hosts().first().map(|host| host.entity))
    }
}
