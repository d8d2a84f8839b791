//! One reader of a channel that is in a replicated log: it follows one member at a time, and goes on at another one where it stood.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_channel::Sender;
use futures_util::stream::{BoxStream, unfold};
use net_proto::bus::mesh::Why;
use net_proto::identity::EntityId;

use super::follow::{Follower, Key, Stands, Start, Told, Unread, opening};
use crate::replicated::mark::Mark;
use crate::{Mesh, NodeWatch, rt};

/// After a member was given up, before the next one is asked.
const PAUSE: Duration = Duration::from_millis(20);
/// After all members were of no use, before the others are asked again.
const AGAIN: Duration = Duration::from_secs(5);

struct Reader {
    mesh: Mesh,
    log: Mark,
    channel: Arc<str>,
    names: Vec<String>,
    /// As a follower takes it, with where the reader stands by now.
    begins: (Start, Duration, Stands),
    stood: Arc<OnceLock<Duration>>,
    unread: Arc<Unread>,
    /// Since when it has known the channel.
    met: rt::Instant,
    watch: NodeWatch,
    /// The member that is read, and how it hears that the mesh does not show it any more.
    reading: Option<(Follower, Sender<()>)>,
    /// Members that were of no use since the last one was.
    failed: BTreeSet<EntityId>,
    /// Whether it was told that the channel is read.
    joined: bool,
    /// The member that is read was of no use either, and is asked on as it was the last one.
    is_stuck: bool,
    /// Why it was told last that the channel is not read; `Down`: nobody answers.
    hindered: Option<Why>,
}

/// What a reader learns, as of one publisher. The last is `None`: no member serves the channel any more. `watch` tells of those who publish.
pub(super) fn follow(
    mesh: &Mesh,
    watch: NodeWatch,
    (log, channel): (Mark, Arc<str>),
    names: Vec<String>,
    begins: (Start, Duration, Stands),
    stood: Arc<OnceLock<Duration>>,
    unread: Arc<Unread>,
) -> BoxStream<'static, (Key, Option<Told>)> {
    let (mesh, failed) = (mesh.clone(), BTreeSet::new());
    let reader = Reader {
        met: mesh.inner.runtime.now(),
        mesh,
        log,
        channel,
        names,
        begins,
        stood,
        unread,
        watch,
        reading: None,
        failed,
        joined: false,
        is_stuck: false,
        hindered: None,
    };
    Box::pin(unfold(Some(reader), |reader| async move {
        let mut reader = reader?;
        let told = reader.next().await;
        let (key, goes_on) = ((reader.log.publisher(), reader.channel.clone()), told.is_some());
        Some(((key, told), goes_on.then_some(reader)))
    }))
}

/// The members of a log that serve a channel now, the nearest first.
pub(super) fn members(mesh: &Mesh, log: Mark, channel: &str) -> Vec<EntityId> {
    mesh.servers_of(&mesh.inner.channels, channel, log)
}

impl Reader {
    async fn next(&mut self) -> Option<Told> {
        loop {
            let Some((follower, news)) = &mut self.reading else {
                if self.choose() {
                    continue;
                }
                return std::mem::take(&mut self.joined).then_some(Told::Left(false));
            };
            let to = follower.to;
            let replaced = async {
                loop {
                    self.watch.next().await?;
                    match &members(&self.mesh, self.log, &self.channel)[..] {
                        // What it has sent is still read.
                        [] => _ = news.try_send(()),
                        all if !all.contains(&to) => return Some(()),
                        _ => {}
                    }
                }
            };
            let (mesh, log, channel, is_stuck) = (&self.mesh, self.log, &self.channel, self.is_stuck);
            let others = async move {
                if !is_stuck {
                    return pending::<()>().await;
                }
                let runtime = &*mesh.inner.runtime;
                loop {
                    rt::sleep_until(runtime, runtime.now() + AGAIN).await;
                    if members(mesh, log, channel).iter().any(|member| *member != to) {
                        return;
                    }
                }
            };
            // Who gives up a follower drops it, wherever it is.
            let next = rt::first(replaced, rt::first(follower.next(), others)).await;
            self.is_stuck = false;
            let told = match next {
                Ok(replaced) => replaced.map(|()| None)?,
                Err(Ok(told)) => told,
                Err(Err(())) => {
                    self.reading = None;
                    continue;
                }
            };
            // Its node has the name in another log by now, and the mesh does not show that yet.
            let is_of_another = |told: &Told| matches!(told, Told::Joined(part, _) | Told::Part(part, _) if opening(part).is_some_and(|major| !log.fits(major)));
            match told.filter(|told| !is_of_another(told)) {
                Some(Told::Part(part, stands)) => {
                    self.begins.2 = stands;
                    return Some(Told::Part(part, stands));
                }
                Some(Told::Lent(lease)) => return Some(Told::Lent(lease)),
                Some(Told::Joined(part, stands)) => {
                    self.failed.clear();
                    self.hindered = None;
                    self.begins.2 = stands;
                    return Some(Told::part(&mut self.joined, part, stands));
                }
                trouble => {
                    self.failed.insert(to);
                    let is_last = members(&self.mesh, self.log, &self.channel)
                        .iter()
                        .all(|it| self.failed.contains(it));
                    if is_last && trouble.is_some() {
                        // This one is asked on, until it is the turn of the others again.
                        self.failed.clear();
                        self.is_stuck = true;
                        let why = match &trouble {
                            // As of any channel that is closed, the mesh tells that.
                            Some(Told::Refused(Why::NoTopic)) => continue,
                            Some(Told::Refused(why)) => Some(*why),
                            Some(Told::Unreachable) => Some(Why::Down),
                            _ => None,
                        };
                        self.joined = false;
                        // Not after each round.
                        if std::mem::replace(&mut self.hindered, why) == why && why.is_some() {
                            continue;
                        }
                        return trouble;
                    }
                    self.reading = None;
                    let runtime = &*self.mesh.inner.runtime;
                    rt::sleep_until(runtime, runtime.now() + PAUSE).await;
                }
            }
        }
    }

    /// Begins to read the nearest member, if possible one that has not failed. Whether there is any.
    fn choose(&mut self) -> bool {
        let all = members(&self.mesh, self.log, &self.channel);
        let Some(to) = all.into_iter().min_by_key(|member| self.failed.contains(member)) else {
            return false;
        };
        let (tells, news) = async_channel::bounded(1);
        let (key, names) = ((to, self.channel.clone()), self.names.clone());
        let (stood, unread) = (self.stood.clone(), self.unread.clone());
        let mut follower = Follower::new(&self.mesh, key, names, self.begins, news, stood, unread);
        (follower.publisher, follower.met) = (self.log.publisher(), Some(self.met));
        self.reading = Some((follower, tells));
        true
    }
}
