//! One reader of a channel that is in a replicated log: it follows one member at a time, and goes on at another one where it stood,
//! when that is gone or a much nearer one serves.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_channel::Sender;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, unfold};
use net_proto::bus::mesh::Why;
use net_proto::identity::EntityId;

use super::follow::{Follower, Key, Stands, Start, Told, Unread, opening};
use crate::replicated::mark::{LOOK, Looks, Mark, Server, better, has, timely};
use crate::{Mesh, NodeWatch, rt};

/// After a member was given up, before the next one is asked.
const PAUSE: Duration = Duration::from_millis(20);
/// After all members were of no use, before the others are asked again.
const AGAIN: Duration = Duration::from_secs(5);

/// A member that is read, and how it hears that the mesh does not show it any more.
type Reading = (Follower, Sender<()>);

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
    reading: Option<Reading>,
    looks: Looks,
    /// A better member is asked meanwhile.
    trial: Option<BoxFuture<'static, Option<Reading>>>,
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
        looks: Looks::new(mesh.inner.runtime.now()),
        trial: None,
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

/// The members of a log that serve a channel now, the best first.
pub(super) fn members(mesh: &Mesh, log: Mark, channel: &str) -> Vec<Server> {
    mesh.servers_of(&mesh.inner.channels, channel, log)
}

/// Those that are of use to who begins so, and stands there. One that is late has no jobs, and takes old events for new ones.
fn useful(
    mesh: &Mesh,
    log: Mark,
    channel: &str,
    (start, _, stands): (Start, Duration, Stands),
) -> Vec<Server> {
    let all = members(mesh, log, channel);
    if matches!(start, Start::Group(_)) || stands.at.is_none() { timely(all) } else { all }
}

/// Whether its node has the name in another log by now, and the mesh does not show that yet.
fn is_of_another(told: &Told, log: Mark) -> bool {
    matches!(told, Told::Joined(part, _) | Told::Part(part, _) if opening(part).is_some_and(|major| !log.fits(major)))
}

/// Asks a member until it has what the reader had. Who `is_behind` does not wait for that to go there: the follower asks on by itself.
async fn try_out(mut reading: Reading, log: Mark, is_behind: bool) -> Option<Reading> {
    loop {
        match reading.0.next().await.filter(|told| !is_of_another(told, log))? {
            Told::Joined(part, _) if !part.rewinds() => return Some(reading),
            Told::Refused(Why::Ahead) if is_behind => return Some(reading),
            Told::Refused(Why::Ahead) => {}
            _ => return None,
        }
    }
}

/// Waits until a trial has ended well. Dropping the future leaves it to the next one.
async fn passed(trial: &mut Option<BoxFuture<'static, Option<Reading>>>) -> Reading {
    if let Some(under_way) = trial {
        let successor = under_way.await;
        *trial = None;
        if let Some(successor) = successor {
            return successor;
        }
    }
    pending().await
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
            let (to, begins) = (follower.to, self.begins);
            let replaced = async {
                loop {
                    self.watch.next().await?;
                    match &useful(&self.mesh, self.log, &self.channel, begins)[..] {
                        // What it has sent is still read.
                        [] => _ = news.try_send(()),
                        all if !has(all, to) => return Some(()),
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
                    if useful(mesh, log, channel, begins).iter().any(|member| member.id != to) {
                        return;
                    }
                }
            };
            let others = rt::first(others, passed(&mut self.trial));
            // Who gives up a follower drops it, wherever it is.
            let next = rt::first(replaced, rt::first(follower.next(), others)).await;
            self.is_stuck = false;
            let told = match next {
                Ok(replaced) => replaced.map(|()| None)?,
                Err(Ok(told)) => told,
                Err(Err(Ok(()))) => {
                    self.reading = None;
                    continue;
                }
                Err(Err(Err(mut reading))) => {
                    reading.0.take_over(self.begins.2);
                    self.reading = Some(reading);
                    continue;
                }
            };
            match told.filter(|told| !is_of_another(told, self.log)) {
                Some(Told::Part(part, stands)) => {
                    self.begins.2 = stands;
                    self.look(to, part.more);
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
                    let is_last = self.useful().iter().all(|it| self.failed.contains(&it.id));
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

    fn useful(&self) -> Vec<Server> {
        useful(&self.mesh, self.log, &self.channel, self.begins)
    }

    /// Begins to read the best member, if possible one that has not failed. Whether there is any.
    fn choose(&mut self) -> bool {
        let best = self.useful().into_iter().min_by_key(|member| self.failed.contains(&member.id));
        (self.looks, self.trial) = (Looks::new(self.mesh.inner.runtime.now()), None);
        self.reading = best.map(|member| self.reading(member.id));
        self.reading.is_some()
    }

    /// A part has come from this member, which has `more` or not. From time to time a better one is asked, and this one read meanwhile.
    /// Workers stay where the jobs are.
    fn look(&mut self, to: EntityId, more: bool) {
        let runtime = &self.mesh.inner.runtime;
        self.looks.read(more);
        if let Some(is_behind) = self.looks.due(runtime.now())
            && self.begins.2.is_settled()
            && !matches!(self.begins.0, Start::Group(_))
        {
            let (runtime, log, end) = (runtime.clone(), self.log, runtime.now() + LOOK);
            let reading = better(&self.useful(), to).map(|member| self.reading(member));
            self.trial = reading.map(|reading| -> BoxFuture<'static, _> {
                Box::pin(async move {
                    rt::first(try_out(reading, log, is_behind), rt::sleep_until(&*runtime, end)).await.ok()?
                })
            });
        }
    }

    /// Of this member, from where the reader stands.
    fn reading(&self, to: EntityId) -> Reading {
        let (tells, news) = async_channel::bounded(1);
        let (key, names) = ((to, self.channel.clone()), self.names.clone());
        let (stood, unread) = (self.stood.clone(), self.unread.clone());
        let mut follower = Follower::new(&self.mesh, key, names, self.begins, news, stood, unread);
        (follower.publisher, follower.met) = (self.log.publisher(), Some(self.met));
        (follower, tells)
    }
}
