//! The channels that a subscription reads: they are found, asked and followed, whether its program waits for an item or not.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use async_channel::Sender;
use futures_core::Stream;
use futures_util::stream::{BoxStream, SelectAll, iter, unfold};
use net_proto::authority::covers;
use net_proto::bus::Position;
use net_proto::bus::mesh::FOR_GUEST;
use net_proto::identity::EntityId;
use net_proto::mesh::index::{Change, Want};
use net_shell::runtime::Runtime;

use super::backlog::Backlog;
use super::bell::{Bell, IndexBell};
use super::follow::{Follower, Key, SLACK, Stands, Start, Told, Unread, channels_of};
use super::former::{Former, Progress};
use super::{ChannelError, Result, replicated};
use crate::replicated::mark::Mark;
use crate::wary::Wanting;
use crate::{Mesh, NodeWatch, offers, rt};

/// How long a program has to deal with what there is, before a task stands in for it.
const GRACE: Duration = Duration::from_millis(50);

/// What a subscription learns next.
#[expect(clippy::large_enum_variant, reason = "nearly all are the large one")]
pub(super) enum News {
    /// Of a channel; `None`: it is not read any more.
    Of(Key, Option<Told>),
    /// Nobody was asked for a while, as the backlog was full.
    Overrun,
}

/// A channel that is read.
struct Followed {
    /// How its reader hears that the mesh does not know it any more.
    news: Sender<()>,
    /// Whether it lets this node read; `None`: it has not said yet.
    lets: Option<Result<()>>,
    /// The last that was told of it is `Left`.
    has_left: bool,
    unread: Arc<Unread>,
    progress: Progress,
}

/// A program that keeps up drives this itself, with no task in between. For one that does not, [`stand_in`] does.
pub(super) struct Sources {
    mesh: Mesh,
    names: String,
    /// Publishers that this node's guards hide from it can learn that.
    _wanting: Wanting,
    is_for_guest: bool,
    start: Start,
    /// How much further back than that a publisher is asked that is found now.
    slack: Duration,
    /// How long it took until it stood: nothing may be missing of what is published from then on.
    stood: Arc<OnceLock<Duration>>,
    watch: NodeWatch,
    followers: SelectAll<BoxStream<'static, (Key, Option<Told>)>>,
    /// What they read.
    followed: BTreeMap<Key, Followed>,
    former: Former,
    backlog: Backlog,
    /// The backlog was full: nothing is done until it is empty.
    is_overrun: bool,
    /// The mesh has ended.
    is_over: bool,
    /// What the followers ring, and the watch; each also as a waker.
    bell: (Arc<Bell>, Waker),
    index: (Arc<IndexBell>, Waker),
}

pub(super) fn lock(sources: &Mutex<Sources>) -> MutexGuard<'_, Sources> {
    sources.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Goes on for a program that is busy. It runs at most once in [`GRACE`], and never while nothing happens.
async fn stand_in(sources: Weak<Mutex<Sources>>, bell: Arc<Bell>, runtime: Arc<dyn Runtime>) {
    loop {
        bell.due().await;
        rt::sleep_until(&*runtime, runtime.now() + GRACE).await;
        if bell.was_answered() {
            continue;
        }
        let Some(sources) = sources.upgrade() else { return };
        lock(&sources).catch_up();
        bell.wake_reader();
    }
}

impl Sources {
    /// `watch` tells of those who publish.
    pub fn new(
        mesh: Mesh,
        watch: NodeWatch,
        (names, is_for_guest): (String, bool),
        start: Start,
        places: BTreeMap<Key, Stands>,
    ) -> Self {
        let bell = Bell::new();
        let index = IndexBell::new(bell.clone());
        let mut all = Self {
            _wanting: mesh.inner.wary.want(&names),
            mesh,
            names,
            is_for_guest,
            start,
            slack: Duration::ZERO,
            stood: Arc::default(),
            watch,
            followers: SelectAll::new(),
            followed: BTreeMap::new(),
            former: Former::new(places),
            backlog: Backlog::default(),
            is_overrun: false,
            is_over: false,
            bell: (bell.clone(), bell.into()),
            index: (index.clone(), index.into()),
        };
        for found in all.mesh.find_nodes(offers::publishers()) {
            all.meet(found.id);
        }
        if let Start::At(_) = all.start {
            all.slack = SLACK;
        }
        all
    }

    /// The subscription stands, after so long. Starts the task that stands in for its program; a worker has none, as it would be lent
    /// jobs that nobody has asked for.
    pub fn stand(this: &Arc<Mutex<Self>>, after: Duration) -> Option<rt::Task<()>> {
        let all = lock(this);
        _ = all.stood.set(after);
        let (start, bell, runtime) = (all.start, all.bell.0.clone(), all.mesh.inner.runtime.clone());
        drop(all);
        let is_worker = matches!(start, Start::Group(_));
        (!is_worker).then(|| rt::spawn_on(runtime.clone(), stand_in(Arc::downgrade(this), bell, runtime)))
    }

    /// See [`Subscription::admitted`](super::Subscription::admitted).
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
    pub fn refusal(&self) -> Option<ChannelError> {
        let mut errors = self.followed.values().filter_map(|followed| followed.lets.as_ref()?.as_ref().err());
        errors.find(|error| matches!(error, ChannelError::Refused { .. })).cloned()
    }

    pub fn missing(&self) -> Vec<String> {
        self.watch.missing()
    }

    /// Removes the entries of channels that are forgotten here, once there are more entries than channels.
    pub fn prune<T>(&self, places: &mut BTreeMap<Key, T>) {
        if places.len() > self.followed.len() + self.former.count() {
            places.retain(|key, _| self.followed.contains_key(key) || self.former.has(key));
        }
    }

    /// Whether all that it knows have answered.
    pub fn have_answered(&self) -> bool {
        self.followed.values().all(|followed| followed.lets.is_some())
    }

    /// Those that have not count as silent.
    pub fn lose_patience(&mut self) {
        for (key, followed) in &mut self.followed {
            followed.lets.get_or_insert_with(|| Err(silent(key)));
        }
    }

    /// What the program learns next; `None` after the end of the mesh.
    pub fn poll_news(&mut self, cx: &Context<'_>) -> Poll<Option<News>> {
        if !self.backlog.is_empty() && self.bell.0.is_due() {
            self.catch_up();
        }
        if self.is_over {
            return Poll::Ready(None);
        }
        if let Some((key, told)) = self.backlog.pop() {
            return Poll::Ready(Some(News::Of(key, told)));
        }
        let news = if std::mem::take(&mut self.is_overrun) {
            Poll::Ready(Some(News::Overrun))
        } else {
            self.bell.0.listen(cx.waker());
            self.poll_told().map(|told| told.map(|(key, told)| News::Of(key, told)))
        };
        match news {
            // There may be more, and the program may not come back for long.
            Poll::Ready(_) => self.bell.0.make_due(),
            Poll::Pending => self.bell.0.answer(),
        }
        news
    }

    /// See [`Subscription::waiting`](super::Subscription::waiting).
    pub fn waiting(&mut self) -> Vec<(Key, Position, bool)> {
        self.catch_up();
        let mut all = self.backlog.waiting();
        if self.is_overrun {
            all.push(((self.mesh.id(), self.names.as_str().into()), Position::START, true));
        }
        all
    }

    /// Does all that can be done now, and puts what is learnt into the backlog.
    fn catch_up(&mut self) {
        self.bell.0.hush();
        while !self.is_overrun {
            let Poll::Ready(Some((key, told))) = self.poll_told() else { break };
            let unread = self.followed.get(&key).map(|followed| &followed.unread);
            self.backlog.push(key, told, unread);
            self.is_overrun = self.backlog.is_full(self.followed.len());
        }
    }

    /// What is learnt of a publisher next, or that it is not read any more; `None` after the end of the mesh.
    fn poll_told(&mut self) -> Poll<Option<(Key, Option<Told>)>> {
        self.bell.0.hush();
        if self.index.0.has_rung() {
            let waker = self.index.1.clone();
            let mut cx = Context::from_waker(&waker);
            while !self.is_over {
                match Pin::new(&mut self.watch).poll_next(&mut cx) {
                    Poll::Pending => break,
                    Poll::Ready(None) => self.is_over = true,
                    Poll::Ready(Some(Change::Came(found) | Change::Changed(found))) => self.meet(found.id),
                    Poll::Ready(Some(Change::Gone(publisher))) => self.meet(publisher),
                }
            }
        }
        if self.is_over {
            return Poll::Ready(None);
        }
        let next = Pin::new(&mut self.followers).poll_next(&mut Context::from_waker(&self.bell.1));
        // Or there is nobody to read.
        let Poll::Ready(Some((key, mut told))) = next else { return Poll::Pending };
        if told.is_none() && self.was_missed(&key) {
            self.followers.push(Box::pin(iter([(key.clone(), None)])));
            told = Some(Told::Left(false));
        }
        self.note(&key, told.as_ref());
        Poll::Ready(Some((key, told)))
    }

    /// Whether the program has yet to hear that a channel went without letting this node read. Not of one that went without a word before
    /// the subscription stood: nothing was promised of it.
    fn was_missed(&self, key: &Key) -> bool {
        let stands = self.stood.get().is_some();
        self.followed
            .get(key)
            .is_some_and(|it| it.lets.as_ref().map_or(stands && !it.has_left, Result::is_err))
    }

    fn note(&mut self, key: &Key, told: Option<&Told>) {
        let Some(told) = told else {
            if let Some(followed) = self.followed.remove(key) {
                self.former.put(key.clone(), followed.progress);
            }
            // It may be back by now, and that was told before.
            let members = Mark::behind(&key.0).map(|log| replicated::members(&self.mesh, log, &key.1));
            for publisher in members.map_or_else(|| vec![key.0], |all| all.iter().map(|it| it.id).collect()) {
                self.meet(publisher);
            }
            return;
        };
        let Some(followed) = self.followed.get_mut(key) else { return };
        followed.has_left = matches!(told, Told::Left(_));
        match told {
            Told::Lent(_) => {}
            Told::Part(_, stands) => followed.progress.stands = *stands,
            Told::Joined(_, stands) => {
                followed.progress = Progress { met: None, stands: *stands };
                followed.lets = Some(Ok(()));
            }
            Told::Left(_) => followed.lets = None,
            Told::Unreachable => followed.lets = Some(Err(silent(key))),
            Told::Refused(why) => {
                let (publisher, channel) = (key.0, String::from(&*key.1));
                followed.lets = Some(Err(ChannelError::Refused { publisher, channel, why: *why }));
            }
        }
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
            let Some(whose) = self.mesh.publisher_at(publisher, &channel) else { continue };
            let (key, log): (Key, _) = ((whose, channel.into()), Mark::behind(&whose));
            if !all && !covers(&key.1, &self.names) || self.followed.contains_key(&key) {
                continue;
            }
            // Workers that want more than the channel has say so: other names are another group.
            let is_plain = if matches!(self.start, Start::Group(_)) { *self.names == *key.1 } else { all };
            let mut names = if is_plain { Vec::new() } else { vec![self.names.clone()] };
            names.extend(self.is_for_guest.then(|| String::from(FOR_GUEST)));
            let mut progress = self.former.take(&key);
            if let Some(log) = log.filter(|_| progress.stands.at.is_none()) {
                progress.stands = self.before_recovery(log, &key.1).unwrap_or(progress.stands);
            }
            progress.met = progress.met.or(Some(self.mesh.inner.runtime.now()));
            let begins = (self.start, self.slack, progress.stands);
            let (tells, news) = async_channel::bounded(1);
            let unread = self.backlog.unread(&key).unwrap_or_default();
            let followed =
                Followed { news: tells, lets: None, has_left: false, unread: unread.clone(), progress };
            self.followed.insert(key.clone(), followed);
            if let Some(log) = log {
                // Gateways get no other question than that of the subscription.
                let watch = self.mesh.watch_with(offers::publishers(), || Want::Channels(self.names.clone()));
                self.followers.push(replicated::follow(
                    &self.mesh,
                    watch,
                    (log, key.1),
                    names,
                    begins,
                    self.stood.clone(),
                    unread,
                ));
                continue;
            }
            let mut follower =
                Follower::new(&self.mesh, key, names, begins, news, self.stood.clone(), unread);
            follower.met = progress.met;
            self.follow(follower);
        }
    }

    /// Where it stands in this channel of another log with the same name. That may have been recovered as this one, which then says that
    /// something is lost, and gives all that it keeps.
    fn before_recovery(&self, log: Mark, channel: &str) -> Option<Stands> {
        let all = self.followed.iter().map(|(key, it)| (key, &it.progress)).chain(self.former.iter());
        let is_namesake = |of: &EntityId| Mark::behind(of).is_some_and(|other| other.is_namesake(log));
        let mut same = all.filter(|((of, name), _)| **name == *channel && is_namesake(of));
        same.find_map(|(_, progress)| progress.stands.at).map(Stands::behind)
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
