//! A bus finds what it has flushed into a replicated log, also where it has written at another member than the one that it reads.
//!
//! It waits for its member to have that: reading it elsewhere would take the link by which this catches up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use net_proto::bus::mesh::Command;
use net_proto::bus::{Position, Shard};
use net_shell::bus::adapter::{AdapterError, Page};

use super::MeshAdapter;
use crate::net::awaited::may_come;
use crate::replicated::mark::has;
use crate::{EntityId, places, rt};

/// So long a read that is not to wait for events does for its member to have those of its own bus.
const WAIT: Duration = Duration::from_millis(500);

/// Where the events are that members have acknowledged to a bus. An acknowledgement does not tell their positions.
#[derive(Debug, Default)]
pub(super) struct Own(Mutex<Whereabouts>);

#[derive(Clone, Debug, Default)]
struct Whereabouts {
    /// Each is at one of these members, whose number rises whenever there is more of them,
    members: BTreeMap<EntityId, u64>,
    news: u64,
    /// or not behind these positions.
    ends: BTreeMap<Shard, Position>,
}

impl Own {
    fn lock(&self) -> MutexGuard<'_, Whereabouts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This member has some.
    pub fn is_at(&self, member: EntityId) {
        let mut own = self.lock();
        own.news += 1;
        let news = own.news;
        own.members.insert(member, news);
    }
}

impl Whereabouts {
    fn is_all_at(&self, member: EntityId) -> bool {
        self.ends.is_empty() && self.members.keys().all(|it| *it == member)
    }
}

/// Takes the later of two positions. One of another time of the name replaces what there was.
fn raise(ends: &mut BTreeMap<Shard, Position>, (shard, to): (Shard, Position)) {
    let end = ends.entry(shard).or_insert(to);
    if end.major != to.major || end.minor < to.minor {
        *end = to;
    }
}

impl MeshAdapter {
    /// How far a member has to be that has all events which others have acknowledged. For one that is gone another one tells that, which is not
    /// late; one that refuses tells nothing. `None`: nobody answers now, as during a cut.
    async fn own_ends(&self, read: EntityId) -> Option<BTreeMap<Shard, Position>> {
        let members = self.own.lock().members.clone();
        for (member, news) in members.into_iter().filter(|(member, _)| *member != read) {
            let all = self.members();
            let to = if has(&all, member) { member } else { all.iter().find(|it| !it.is_late)?.id };
            let ends = self.ends(&places::by_id(to), false).await;
            self.ports.tell(Command::Leave { to, name: self.name.clone() });
            let ends = match ends {
                // The mesh may go on showing one that has just restarted.
                Err(why) if may_come(&why) || !has(&self.members(), to) => return None,
                ends => ends.unwrap_or_default(),
            };
            let mut own = self.own.lock();
            own.members.retain(|it, latest| (*it, *latest) != (member, news));
            ends.into_iter().for_each(|end| raise(&mut own.ends, end));
        }
        let mark = self.members().into_iter().find(|it| it.id == read).map(|it| it.mark);
        let mut own = self.own.lock();
        // A log that was recovered never comes so far.
        own.ends.retain(|_, end| mark.is_none_or(|mark| mark.fits(end.major)));
        Some(own.ends.clone())
    }

    /// Whether this member has all that the bus has flushed, or gets it in a moment.
    async fn has_own(&self, read: EntityId) -> bool {
        let Some(ends) = self.own_ends(read).await else {
            let runtime = &*self.mesh.inner.runtime;
            rt::sleep_until(runtime, runtime.now() + WAIT).await;
            return false;
        };
        let upto: Vec<_> = ends.iter().map(|(shard, end)| (*shard, Some(*end))).collect();
        // One answer is waited for, however far away the member is.
        let has_all = matches!(self.has_reached(read, &upto).await, Ok(true))
            || matches!(self.within(WAIT, "", self.reaches(read, &upto)).await, Ok(Ok(())));
        if has_all {
            self.own.is_at(read);
            self.own.lock().ends.retain(|shard, end| ends.get(shard) != Some(end));
        }
        has_all
    }

    /// As [`Self::read_any`] without waiting for events. It says that there are more for as long as the member lacks some of this bus.
    pub(super) async fn read_with_own(
        &self,
        from: &[(Shard, Option<Position>)],
        limit: usize,
    ) -> Result<Vec<Page>, AdapterError> {
        let before = self.own.lock().clone();
        let mut pages = self.read_any(from, limit, Duration::ZERO).await?;
        let Some(read) = self.member().filter(|read| !before.is_all_at(*read)) else { return Ok(pages) };
        if pages.iter().all(|page| page.events.is_empty()) && self.has_own(read).await {
            pages = self.read_any(from, limit, Duration::ZERO).await?;
            if self.member() == Some(read) {
                return Ok(pages);
            }
        }
        let answered: BTreeSet<Shard> = pages.iter().map(|page| page.shard).collect();
        let silent = from.iter().map(|(shard, _)| *shard).filter(|shard| !answered.contains(shard));
        pages.extend(silent.map(|shard| Page { shard, lost: None, events: Vec::new(), more: true }));
        pages.iter_mut().for_each(|page| page.more = true);
        Ok(pages)
    }

    /// The ends of these shards, and none before what the bus has flushed, as far as somebody tells that.
    pub(super) async fn ends_with_own(
        &self,
        shards: &[Shard],
    ) -> Result<Vec<(Shard, Position)>, AdapterError> {
        let mut ends = BTreeMap::new();
        if let Some(read) = self.member() {
            // No end waits for a cut on a guess: the member may have had them for long.
            ends = self.own_ends(read).await.unwrap_or_else(|| self.own.lock().ends.clone());
            ends.retain(|shard, _| shards.contains(shard));
        }
        self.ends_of(Some(shards)).await?.into_iter().for_each(|end| raise(&mut ends, end));
        Ok(ends.into_iter().collect())
    }

    /// The one that is read, if the events are in a replicated log.
    fn member(&self) -> Option<EntityId> {
        self.log().and(self.hosts().first().map(|host| host.entity))
    }
}
