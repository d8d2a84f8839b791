//! The side that reads: all publishers whose channels have a name that is wanted, as one stream.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::{Future, IntoFuture, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_channel::Sender;
use bytes::Bytes;
use futures_core::Stream;
use futures_util::stream::{BoxStream, SelectAll, unfold};
use net_proto::authority::covers;
use net_proto::bus::Position;
use net_proto::bus::mesh::{FOR_GUEST, Part, Why};
use net_proto::identity::EntityId;
use net_proto::mesh::index::{Change, Want};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::follow::{Follower, Lease, Member, PATIENCE, SLACK, Stands, Start, Told, channels_of};
use super::{ChannelError, REPLICATED, Result, replicated};
use crate::rt::{self, Instant};
use crate::{Mesh, NodeWatch, offers};

/// A channel of a publisher.
type Key = (EntityId, Arc<str>);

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
        let mut all = Subscription {
            watch: mesh.watch_with(offers::publishers(), || Want::Channels(names.clone())),
            mesh,
            names,
            is_for_guest,
            start,
            slack: Duration::ZERO,
            stood: Arc::default(),
            leases: BTreeMap::new(),
            followers: SelectAll::new(),
            followed: BTreeMap::new(),
            met: BTreeMap::new(),
            places: places.unwrap_or_default().into_map(),
            turn: None,
            items: VecDeque::new(),
        };
        if let Some(abroad) = &all.watch.abroad {
            abroad.answered(now + PATIENCE).await;
        }
        for found in all.mesh.find_nodes(offers::publishers()) {
            all.meet(found.id);
        }
        if let Start::At(_) = all.start {
            all.slack = SLACK;
        }
        all.answered(now + PATIENCE).await?;
        _ = all.stood.set(all.mesh.inner.runtime.now().since(now));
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
    /// Its publisher closed it, lost the right to publish there, or is gone. If it comes back, reading resumes.
    Left {
        /// Who published there.
        publisher: EntityId,
        /// The channel.
        channel: Arc<str>,
        /// `true`: its publisher closed it, and each event came before this, or its [`Item::Lost`] did. `false`: **there may be events behind
        /// the last one that came**, and nobody can say how many. Its publisher died or was cut off, lost the right, or its node ended with the
        /// channel open; the channel is lossy, or in a replicated log; or it is durable, and the rest comes when it is opened again.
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
    /// Who published it: proven. [`REPLICATED`] if its channel is in a replicated log.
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

    fn into_map(self) -> BTreeMap<Key, Stands> {
        self.0.into_iter().map(|(publisher, channel, stands)| ((publisher, channel.into()), stands)).collect()
    }
}

/// A channel that is read.
struct Followed {
    /// How its reader hears that the mesh does not know it any more.
    news: Sender<()>,
    /// Whether it lets this node read; `None`: it has not said yet.
    lets: Option<Result<()>>,
}

/// The events published under the requested names, in order for each publisher. Publishers that come, go, move or restart are
/// followed automatically, and reported. It keeps the node running.
#[must_use]
pub struct Subscription {
    mesh: Mesh,
    names: String,
    is_for_guest: bool,
    start: Start,
    /// How much further back than that a publisher is asked that is found now.
    slack: Duration,
    /// How long it took until it stood: nothing may be missing of what is published from then on.
    stood: Arc<OnceLock<Duration>>,
    /// By channel, of the part that comes next or is given out.
    leases: BTreeMap<Key, Lease>,
    watch: NodeWatch,
    followers: SelectAll<BoxStream<'static, (Key, Option<Told>)>>,
    /// What they read.
    followed: BTreeMap<Key, Followed>,
    /// Since when it has known channels that have not admitted it yet, also those that the mesh does not know any more.
    met: BTreeMap<Key, Instant>,
    /// Of publishers whose parts were given out: where it stands.
    places: BTreeMap<Key, Stands>,
    /// Whose part is given out, and where the reader stands behind it.
    turn: Option<(Key, Stands)>,
    /// Of that part. What is given out is gone from here.
    items: VecDeque<Item>,
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("names", &self.names).finish_non_exhaustive()
    }
}

impl Subscription {
    /// Waits for the next item; `None` after the end of the mesh. Dropping the future takes nothing.
    pub async fn next(&mut self) -> Option<Item> {
        poll_fn(|cx| self.poll_item(cx)).await
    }

    pub(super) const fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// The channel of the event that was given out last.
    pub(crate) fn channel(&self) -> Option<Arc<str>> {
        self.turn.as_ref().map(|((_, channel), _)| channel.clone())
    }

    /// Of the event that was given out last, in a group.
    pub(super) fn lease(&self) -> Option<Lease> {
        let (key, _) = self.turn.as_ref()?;
        self.leases.get(key).cloned()
    }

    /// Its position: after everything that [`Subscription::next`] returned.
    pub fn cursor(&self) -> Cursor {
        let mut all = self.places.clone();
        if let Some((key, stands)) = &self.turn {
            all.insert(key.clone(), self.given_of(*stands));
        }
        all.retain(|_, stands| stands.at.is_some());
        let place =
            |((publisher, channel), stands): (Key, Stands)| (publisher, String::from(&*channel), stands);
        Cursor(all.into_iter().map(place).collect())
    }

    /// Where it stands in the channel whose [`Item::Joined`] was given out last, right behind that; `None`: nowhere yet.
    pub(crate) fn joined_at(&self) -> Option<Position> {
        let (_, stands) = self.turn.as_ref()?;
        self.given_of(*stands).at.filter(|at| *at != Position::START)
    }

    /// Where it stands before the first item that was not given out, of a part behind which it stands so.
    fn given_of(&self, stands: Stands) -> Stands {
        let next = self.items.iter().find_map(|item| match item {
            Item::Event(event) => Some(Position::new(event.position.major, event.position.minor - 1)),
            Item::Lost { from, .. } => Some(*from),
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
        let mut all = Ok(());
        for lets in self.followed.values().filter_map(|followed| followed.lets.as_ref()) {
            match lets {
                Ok(()) => return Ok(()),
                // Who is silent may let it in.
                Err(error) if all.is_ok() || error.is_retryable() => all = Err(error.clone()),
                Err(_) => {}
            }
        }
        all
    }

    /// Why a publisher does not let this node read now, if there is one.
    pub(crate) fn refusal(&self) -> Option<&ChannelError> {
        let mut errors = self.followed.values().filter_map(|followed| followed.lets.as_ref()?.as_ref().err());
        errors.find(|error| matches!(error, ChannelError::Refused { .. }))
    }

    /// Other [subnets](crate::MeshBuilder::subnet) in which there may be publishers that it does not know now: as [`NodeWatch::missing`].
    pub fn missing(&self) -> Vec<String> {
        self.watch.missing()
    }

    /// Waits until a publisher lets this node read, or all that it knows have answered.
    async fn answered(&mut self, until: Instant) -> Result<()> {
        let runtime = self.mesh.inner.runtime.clone();
        while self.followed.values().any(|followed| followed.lets.is_none()) {
            let patience = rt::sleep_until(&*runtime, until);
            let told = rt::first(poll_fn(|cx| self.poll_told(cx)), patience).await;
            let Ok(told) = told else {
                for (key, followed) in &mut self.followed {
                    followed.lets.get_or_insert_with(|| Err(silent(key)));
                }
                return Ok(());
            };
            let (key, told) = told.ok_or(ChannelError::Shutdown)?;
            let is_in = matches!(told, Some(Told::Joined(..)));
            self.told(key, told);
            if is_in {
                return Ok(());
            }
        }
        Ok(())
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Item>> {
        loop {
            if let Some(item) = self.items.pop_front() {
                return Poll::Ready(Some(item));
            }
            if let Some((key, stands)) = self.turn.take() {
                self.places.insert(key, stands);
            }
            let Some((key, told)) = ready!(self.poll_told(cx)) else { return Poll::Ready(None) };
            self.told(key, told);
        }
    }

    /// What is learnt of a publisher next, or that it is not read any more; `None` after the end of the mesh.
    fn poll_told(&mut self, cx: &mut Context<'_>) -> Poll<Option<(Key, Option<Told>)>> {
        while let Poll::Ready(change) = Pin::new(&mut self.watch).poll_next(cx) {
            match change {
                None => return Poll::Ready(None),
                Some(Change::Came(found) | Change::Changed(found)) => self.meet(found.id),
                Some(Change::Gone(publisher)) => self.meet(publisher),
            }
        }
        match Pin::new(&mut self.followers).poll_next(cx) {
            // There is nobody to read.
            Poll::Ready(None) => Poll::Pending,
            told => told,
        }
    }

    fn told(&mut self, key: Key, told: Option<Told>) {
        let (publisher, channel) = key.clone();
        match told {
            None => {
                self.followed.remove(&key);
                self.leases.remove(&key);
                // It may be back by now, and that was told before.
                self.meet(publisher);
            }
            Some(Told::Lent(lease)) => _ = self.leases.insert(key, lease),
            Some(Told::Joined(part, stands)) => {
                self.met.remove(&key);
                self.says(&key, Some(Ok(())), Item::Joined { publisher, channel });
                self.told(key, Some(Told::Part(part, stands)));
            }
            Some(Told::Left(complete)) => self.says(&key, None, Item::Left { publisher, channel, complete }),
            Some(Told::Unreachable) => {
                self.says(&key, Some(Err(silent(&key))), Item::Unreachable { publisher, channel });
            }
            Some(Told::Refused(why)) => {
                let refused = ChannelError::Refused { publisher, channel: String::from(&*channel), why };
                self.says(&key, Some(Err(refused)), Item::Refused { publisher, channel, why });
            }
            Some(Told::Part(Part { lost, mut runs, .. }, stands)) => {
                runs.retain(|(_, run)| belongs(run.name(), &key.1, &self.names));
                let lost = lost.filter(|(from, to)| from != to);
                self.items.extend(lost.map(|(from, to)| Item::Lost { publisher, channel, from, to }));
                for (at, run) in runs {
                    let name: Arc<str> = run.name().into();
                    self.items.extend(run.events().zip(at.minor..).map(|(event, minor)| {
                        Item::Event(Event {
                            name: name.clone(),
                            publisher,
                            position: Position::new(at.major, minor),
                            stamp: event.stamp,
                            bytes: run.share(event.body),
                        })
                    }));
                }
                self.turn = Some((key, stands));
            }
        }
    }

    /// Somebody lets this node read, or does not.
    fn says(&mut self, key: &Key, lets: Option<Result<()>>, item: Item) {
        if let Some(followed) = self.followed.get_mut(key) {
            followed.lets = lets;
        }
        self.items.push_back(item);
    }

    /// Reads the channels of a node that have a wanted name and are not read yet. Who reads one that the mesh does not know any more
    /// looks why.
    fn meet(&mut self, publisher: EntityId) {
        let channels = channels_of(&self.mesh, &publisher);
        let first: Key = (publisher, "".into());
        for ((_, read), followed) in self.followed.range(first..).take_while(|((of, _), _)| *of == publisher)
        {
            if !channels.iter().any(|channel| **channel == **read) {
                // If it has not heard of the last time yet, it looks once.
                _ = followed.news.try_send(());
            }
        }
        for channel in channels {
            let all = covers(&self.names, &channel);
            let Some(is_replicated) = self.mesh.is_marked(publisher, &self.mesh.inner.channels, &channel)
            else {
                continue;
            };
            let key: Key = (if is_replicated { REPLICATED } else { publisher }, channel.into());
            if !all && !covers(&key.1, &self.names) || self.followed.contains_key(&key) {
                continue;
            }
            let mut names = if all { Vec::new() } else { vec![self.names.clone()] };
            names.extend(self.is_for_guest.then(|| String::from(FOR_GUEST)));
            let stands = self.places.get(&key).copied().unwrap_or_default();
            let begins = (self.start, self.slack, stands);
            let (tells, news) = async_channel::bounded(1);
            self.followed.insert(key.clone(), Followed { news: tells, lets: None });
            if is_replicated {
                // Gateways get no other question than that of the subscription.
                let watch = self.mesh.watch_with(offers::publishers(), || Want::Channels(self.names.clone()));
                self.followers.push(replicated::follow(
                    &self.mesh,
                    watch,
                    key.1,
                    names,
                    begins,
                    self.stood.clone(),
                ));
                continue;
            }
            let met = *self.met.entry(key.clone()).or_insert(self.mesh.inner.runtime.now());
            let mut follower = Follower::new(&self.mesh, key, names, begins, news, self.stood.clone());
            follower.met = Some(met);
            self.follow(follower);
        }
    }

    fn follow(&mut self, follower: Follower) {
        // It is moved in and out for each part.
        let told = unfold(Some(Box::new(follower)), |follower| async move {
            let mut follower = follower?;
            let told = follower.next().await;
            let key = (follower.to, follower.channel.clone());
            let goes_on = told.is_some();
            Some(((key, told), goes_on.then_some(follower)))
        });
        self.followers.push(Box::pin(told));
    }
}

fn silent((publisher, channel): &Key) -> ChannelError {
    ChannelError::Unreachable { publisher: *publisher, channel: String::from(&**channel) }
}

/// Whether an event of a channel may have this name. Who may host one name could else speak under others, that are guarded.
fn belongs(name: &str, channel: &str, wanted: &str) -> bool {
    covers(channel, name) && covers(wanted, name)
}

impl Stream for Subscription {
    type Item = Item;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Item>> {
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
