//! The side that reads: all publishers whose channels have a name that is wanted, as one stream.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::{Future, IntoFuture, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_core::Stream;
use net_proto::authority::covers;
use net_proto::bus::Position;
use net_proto::bus::mesh::{Part, Why};
use net_proto::identity::EntityId;
use net_proto::mesh::index::Want;
use net_shell::wait::Turn;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::earlier::Earlier;
use super::follow::{Key, Lease, Member, PATIENCE, Stands, Start, Told};
use super::sources::{News, Sources, lock};
use super::{ChannelError, Result};
use crate::replicated::mark::Mark;
use crate::rt::{self, Instant};
use crate::{Mesh, offers};

impl Mesh {
    /// Subscribes to a name, or to all names of a pattern such as `plant/*`, whoever publishes there. Await it.
    pub fn subscribe(&self, names: impl Into<String>) -> Subscribing {
        Subscribing {
            mesh: self.clone(),
            names: names.into(),
            last: 0,
            places: None,
            is_for_guest: false,
            member: None,
        }
    }
}

/// A subscription that is about to start, from [`Mesh::subscribe`]. By default it gets what is published from now on.
#[derive(Debug)]
#[must_use = "nothing happens before it is awaited"]
pub struct Subscribing {
    mesh: Mesh,
    names: String,
    last: u32,
    places: Option<Cursor>,
    is_for_guest: bool,
    /// For a group, which has a position of its own.
    pub(super) member: Option<Member>,
}

impl Subscribing {
    /// Starts with the last `n` events of each name, as far as publishers keep them: at least the latest one, for 4,096 names.
    pub fn last(mut self, n: u32) -> Self {
        self.last = n;
        self
    }

    /// Resumes where another subscription stopped ([`Subscription::cursor`]), also after a restart. From publishers that it did not know,
    /// everything that they keep is read, after an [`Item::Lost`] for what they have discarded.
    pub fn after(mut self, cursor: Cursor) -> Self {
        self.places = Some(cursor);
        self
    }

    /// With `true` other nodes give it nothing that they guard by themselves, whatever this node may.
    pub(crate) fn for_guest(self, is_for_guest: bool) -> Self {
        Self { is_for_guest, ..self }
    }

    async fn begin(self) -> Result<Subscription> {
        let Self { mesh, names, last, places, is_for_guest, member } = self;
        super::error::check(&names)?;
        let now = mesh.inner.runtime.now();
        let start = match (last, &places, member) {
            (.., Some(member)) => Start::Group(member),
            (_, Some(_), _) => Start::First,
            (0, None, _) => Start::At(now),
            (last, None, _) => Start::Last(last, now),
        };
        let watch = mesh.watch_with(offers::publishers(), || Want::Channels(names.clone()));
        if let Some(abroad) = &watch.abroad {
            abroad.answered(now + PATIENCE).await;
        }
        let (places, earlier) = places.unwrap_or_default().into_maps();
        let sources = Sources::new(mesh.clone(), watch, (names.clone(), is_for_guest), start, places.clone());
        let mut all = Subscription {
            mesh,
            names,
            sources: Arc::new(Mutex::new(sources)),
            stand_in: None,
            leases: BTreeMap::new(),
            totals: BTreeMap::new(),
            lost_jobs: 0,
            places,
            earlier,
            turn: None,
            items: VecDeque::new(),
            calls: Turn::default(),
        };
        all.answered(now + PATIENCE).await?;
        all.stand_in = Sources::stand(&all.sources, all.mesh.inner.runtime.now().since(now));
        Ok(all)
    }
}

/// `Ok`: the subscription is active, and gets what is published from now on, by current and later publishers. This waits until a
/// publisher lets this node read, or all known ones have answered, for 10 s at most. Those that refuse or are silent are reported
/// as an [`Item`] and asked again; [`Subscription::admitted`] makes an error of that. Dropping the future ends the subscription.
///
/// # Errors
///
/// [`ChannelError::Names`] if it is not a valid name or pattern, and [`ChannelError::Shutdown`].
impl IntoFuture for Subscribing {
    type Output = Result<Subscription>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<Subscription>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.begin())
    }
}

/// What a subscription delivers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Item {
    /// An event.
    Event(Event),
    /// Events that the publisher discarded before this subscriber got them, or lost in a restart: those after `from`, up to `to`. Some of
    /// them may have had other names.
    ///
    /// If `to` lies [before](Position::rewinds_to) `from`, this subscriber has had events that the publisher does not have, as when that was put
    /// back to a backup. All that it keeps follows, also what came before.
    ///
    /// If both are (0, 0), so much was waiting to be read that publishers were not asked for a while: channels that were open only in that
    /// time are missed. `publisher` is this node then, and `channel` what it subscribed to.
    Lost {
        /// Who published them.
        publisher: EntityId,
        /// On which channel.
        channel: Arc<str>,
        /// The last one that it had; (0, 0) if none.
        from: Position,
        /// The last lost event.
        to: Position,
    },
    /// This channel is read from now on.
    Joined {
        /// Who publishes there.
        publisher: EntityId,
        /// A name, or a pattern that covers names which are wanted.
        channel: Arc<str>,
    },
    /// Its publisher closed it, lost the right to publish there, or is gone. If it comes back, reading resumes. This comes without an
    /// [`Item::Joined`], too, for a channel that was found and went before it let this node read.
    Left {
        /// Who published there.
        publisher: EntityId,
        /// The channel.
        channel: Arc<str>,
        /// `true`: its publisher closed it, and each event came before this, or its [`Item::Lost`] did. `false`: **there may be events behind
        /// the last one that came**, and nobody can say how many. Its publisher died or was cut off, lost the right, or its node ended with the
        /// channel open; this node was not admitted; the channel is lossy, or in a replicated log; or it is durable, and the rest comes when it is opened again.
        complete: bool,
    },
    /// Its publisher has not answered for 10 s, although the mesh knows it. It is asked again until it does; what it published
    /// meanwhile is missing until then.
    Unreachable {
        /// Who.
        publisher: EntityId,
        /// The channel.
        channel: Arc<str>,
    },
    /// Its publisher does not let this node read it. It is asked again after a second, then less often, at least every 5 s.
    ///
    /// With [`Why::Ahead`] a durable channel has lost events that this subscriber had, as when it was put back to a backup. [`Item::Lost`]
    /// follows, and then all that the channel keeps, also what came before. Of a channel in a replicated log it says that the members in
    /// reach lag behind this subscriber: it reads on when one has caught up, and gets [`Item::Lost`] only if that still lacks its events.
    Refused {
        /// Who.
        publisher: EntityId,
        /// The channel.
        channel: Arc<str>,
        /// Why not: [`Why::NoGrant`] says what to do.
        why: Why,
    },
}

/// A published event.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The name under which it was published.
    pub name: Arc<str>,
    /// Who published it: proven. If its channel is in a replicated log, [that](crate::ReplicatedLog::publisher), as a member says.
    pub publisher: EntityId,
    /// Where it lies in what the channel keeps: rises with each event.
    pub position: Position,
    /// When, in nanoseconds since 1970 by the publisher's clock. Events that leave together may have the time of the first of them.
    pub stamp: u64,
    /// Its content. It shares up to 48 KiB of memory with its neighbours: copy what you keep for long.
    pub bytes: Bytes,
}

impl Event {
    /// The value, if it was published as JSON.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(&self.bytes).map_err(super::error::json)
    }
}

/// The position of a subscription: for each publisher the last event that it got. Save it in any serde format, to resume there after a
/// restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor(Vec<(EntityId, String, Stands)>);

impl Cursor {
    /// Behind these events, each the last one of a publisher and a channel.
    pub(crate) fn behind(last: impl Iterator<Item = (EntityId, String, Position)>) -> Self {
        Self(last.map(|(publisher, channel, at)| (publisher, channel, Stands::behind(at))).collect())
    }

    /// The last entry of a channel says where it stands, those before are of earlier times.
    fn into_maps(self) -> (BTreeMap<Key, Stands>, BTreeMap<Key, Earlier>) {
        let (mut places, mut earlier) = (BTreeMap::<Key, Stands>::new(), BTreeMap::<Key, Earlier>::new());
        for (publisher, channel, stands) in self.0 {
            let key: Key = (publisher, channel.into());
            if let Some(at) = places.insert(key.clone(), stands).and_then(|before| before.at) {
                earlier.entry(key).or_default().put(at);
            }
        }
        (places, earlier)
    }
}

/// The events published under the requested names, in order for each publisher. Publishers that come, go, move or restart are
/// followed automatically, and reported, also while nobody awaits an item. It keeps the node running.
#[must_use]
pub struct Subscription {
    mesh: Mesh,
    names: String,
    sources: Arc<Mutex<Sources>>,
    /// Drives them while the program is busy.
    stand_in: Option<rt::Task<()>>,
    /// By channel, of the part that comes next or is given out.
    leases: BTreeMap<Key, Lease>,
    /// By channel: the latest numbers of its group there in the place of times, each with how many jobs that has lost.
    totals: BTreeMap<Key, Earlier>,
    /// The sum of those, and of the groups that were there before.
    pub(super) lost_jobs: u64,
    /// Of publishers whose parts were given out: where it stands.
    places: BTreeMap<Key, Stands>,
    /// Of channels that began anew with a loss.
    earlier: BTreeMap<Key, Earlier>,
    /// Whose part is given out, and where the reader stands behind it.
    turn: Option<(Key, Stands)>,
    /// Of that part. What is given out is gone from here.
    items: VecDeque<Item>,
    calls: Turn,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if let Some(stand_in) = &self.stand_in {
            stand_in.abort();
        }
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("names", &self.names).finish_non_exhaustive()
    }
}

impl Subscription {
    /// Waits for the next item; `None` after the end of the mesh. Dropping the future takes nothing.
    pub async fn next(&mut self) -> Option<Item> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    pub(super) const fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// The channel of the event that was given out last.
    pub(crate) fn channel(&self) -> Option<Arc<str>> {
        self.turn.as_ref().map(|((_, channel), _)| channel.clone())
    }

    /// Publisher, channel and the major part of its positions, if the item that was given out last is `Joined`, an event or a loss.
    pub(crate) fn life(&self) -> Option<(EntityId, &str, u64)> {
        let ((publisher, channel), stands) = self.turn.as_ref()?;
        Some((*publisher, &**channel, stands.at?.major))
    }

    /// Of the event that was given out last, in a group.
    pub(super) fn lease(&self) -> Option<Lease> {
        let (key, _) = self.turn.as_ref()?;
        self.leases.get(key).cloned()
    }

    /// Its position: after everything that [`Subscription::next`] returned. Of channels that have left it has the latest 4,096.
    pub fn cursor(&self) -> Cursor {
        let mut all = self.places.clone();
        if let Some((key, stands)) = &self.turn {
            all.insert(key.clone(), self.given_of(*stands));
        }
        all.retain(|_, stands| stands.at.is_some());
        let mut entries = Vec::new();
        for (key, stands) in all {
            let earlier = self.earlier.get(&key).map(Earlier::positions).unwrap_or_default();
            let times = earlier.iter().copied().map(Stands::behind).chain([stands]);
            entries.extend(times.map(|stands| (key.0, String::from(&*key.1), stands)));
        }
        Cursor(entries)
    }

    /// Where it stands in the channel whose [`Item::Joined`] was given out last, right behind that; `None`: nowhere yet.
    pub(crate) fn joined_at(&self) -> Option<Position> {
        let (_, stands) = self.turn.as_ref()?;
        self.given_of(*stands).at.filter(|at| *at != Position::START)
    }

    /// What has come to this node and was not given out, in order for each channel: up to which position it goes, and whether it has events or
    /// a loss. It takes nothing.
    pub(crate) fn waiting(&self) -> Vec<(Key, Position, bool)> {
        let is_news = self.items.iter().any(|item| matches!(item, Item::Event(_) | Item::Lost { .. }));
        let turn = self.turn.as_ref().and_then(|(key, stands)| Some((key.clone(), stands.at?, is_news)));
        turn.into_iter().chain(lock(&self.sources).waiting()).collect()
    }

    /// Where it stands before the first item that was not given out, of a part behind which it stands so.
    fn given_of(&self, stands: Stands) -> Stands {
        // A loss at another channel may wait from before the subscription stood.
        let has_turn = |publisher: &EntityId, channel: &Arc<str>| {
            self.turn.as_ref().is_some_and(|(key, _)| (&key.0, &key.1) == (publisher, channel))
        };
        let next = self.items.iter().find_map(|item| match item {
            Item::Event(event) => Some(event.position.before()),
            Item::Lost { publisher, channel, from, .. } if has_turn(publisher, channel) => Some(*from),
            _ => None,
        });
        next.map_or(stands, |had| stands.back_to(had))
    }

    /// Checks that a publisher lets this node read now, or that nobody publishes: for programs that are useless without.
    ///
    /// # Errors
    ///
    /// [`ChannelError::Refused`] if all publishers refuse, with the reason of one of them; [`ChannelError::Unreachable`] if nobody lets this
    /// node read, and one does not answer.
    pub fn admitted(&self) -> Result<()> {
        lock(&self.sources).admitted()
    }

    /// Why a publisher does not let this node read now, if there is one.
    pub(crate) fn refusal(&self) -> Option<ChannelError> {
        lock(&self.sources).refusal()
    }

    /// Other [subnets](crate::MeshBuilder::subnet) in which there may be publishers that it does not know now: as
    /// [`NodeWatch::missing`](crate::NodeWatch::missing).
    pub fn missing(&self) -> Vec<String> {
        lock(&self.sources).missing()
    }

    /// Waits until a publisher lets this node read, or all that it knows have answered.
    async fn answered(&mut self, until: Instant) -> Result<()> {
        let runtime = self.mesh.inner.runtime.clone();
        while !lock(&self.sources).have_answered() {
            let patience = rt::sleep_until(&*runtime, until);
            let news = rt::first(poll_fn(|cx| lock(&self.sources).poll_news(cx)), patience).await;
            let Ok(news) = news else {
                lock(&self.sources).lose_patience();
                return Ok(());
            };
            let news = news.ok_or(ChannelError::Shutdown)?;
            let is_in = matches!(news, News::Of(_, Some(Told::Joined(..))));
            self.hear(news);
            if is_in {
                return Ok(());
            }
        }
        Ok(())
    }

    /// The next item, without letting other tasks run in between: `Pending` means that there is none.
    pub(crate) fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Item>> {
        loop {
            if let Some(item) = self.items.pop_front() {
                return Poll::Ready(Some(item));
            }
            if let Some((key, stands)) = self.turn.take() {
                self.places.insert(key, stands);
            }
            let Some(news) = ready!(lock(&self.sources).poll_news(cx)) else { return Poll::Ready(None) };
            self.hear(news);
        }
    }

    fn hear(&mut self, news: News) {
        match news {
            News::Of(key, told) => self.told(key, told),
            News::Overrun => {
                let (publisher, channel, start) =
                    (self.mesh.id(), self.names.as_str().into(), Position::START);
                self.items.push_back(Item::Lost { publisher, channel, from: start, to: start });
            }
        }
    }

    fn told(&mut self, key: Key, told: Option<Told>) {
        let (publisher, channel) = key.clone();
        match told {
            None => {
                self.leases.remove(&key);
                let sources = lock(&self.sources);
                sources.prune(&mut self.places);
                self.earlier.retain(|key, _| self.places.contains_key(key));
                sources.prune(&mut self.totals);
            }
            Some(Told::Lent(lease)) => {
                let known = self.totals.get(&key).map_or(0, |totals| totals.had(lease.group));
                let more = lease.lost.saturating_sub(known);
                if more > 0 {
                    self.lost_jobs = self.lost_jobs.saturating_add(more);
                    self.totals.entry(key.clone()).or_default().put(Position::new(lease.group, lease.lost));
                }
                self.leases.insert(key, lease);
            }
            Some(Told::Joined(part, stands)) => {
                self.items.push_back(Item::Joined { publisher, channel });
                self.told(key, Some(Told::Part(part, stands)));
            }
            Some(Told::Left(complete)) => self.items.push_back(Item::Left { publisher, channel, complete }),
            Some(Told::Unreachable) => self.items.push_back(Item::Unreachable { publisher, channel }),
            Some(Told::Refused(why)) => {
                if why == Why::Ahead && Mark::behind(&publisher).is_none() {
                    // The positions that it had are given to other events.
                    self.earlier.remove(&key);
                }
                self.items.push_back(Item::Refused { publisher, channel, why });
            }
            Some(Told::Part(mut part, stands)) => {
                if let Some((from, _)) =
                    part.lost.filter(|(from, to)| from.major != to.major && from.minor > 0)
                {
                    self.earlier.entry(key.clone()).or_default().put(from);
                }
                if part.rewinds() {
                    self.earlier.remove(&key);
                }
                if let Some(earlier) = self.earlier.get(&key) {
                    earlier.leave_out(&mut part);
                }
                let Part { lost, mut runs, .. } = part;
                runs.retain(|(_, run)| belongs(run.name(), &key.1, &self.names));
                let lost = lost.filter(|(from, to)| from != to);
                self.items.extend(lost.map(|(from, to)| Item::Lost { publisher, channel, from, to }));
                for (at, run) in runs {
                    let name: Arc<str> = run.name().into();
                    self.items.extend(run.events().zip(run.positions(at)).map(|(event, position)| {
                        Item::Event(Event {
                            name: name.clone(),
                            publisher,
                            position,
                            stamp: event.stamp,
                            bytes: run.share(event.body),
                        })
                    }));
                }
                self.turn = Some((key, stands));
            }
        }
    }
}

/// Whether an event of a channel may have this name. Who may host one name could else speak under others, that are guarded.
fn belongs(name: &str, channel: &str, wanted: &str) -> bool {
    covers(channel, name) && covers(wanted, name)
}

impl Stream for Subscription {
    type Item = Item;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Item>> {
        ready!(self.calls.poll_call(cx));
        self.poll_item(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_publisher_speaks_under_the_names_of_its_channel() {
        assert!(belongs("plant/7", "plant/*", "*") && belongs("plant/7", "*", "plant/7"));
        assert!(!belongs("plant/7", "dock/*", "*"), "it may host nothing below `plant`");
        assert!(!belongs("plant/7", "plant/*", "plant/8"), "nobody asked for it");
    }
}
