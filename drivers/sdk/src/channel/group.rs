//! Groups of readers: an event is a job for one of them, until it is done.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::{Future, IntoFuture};
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_channel::{Receiver, Sender};
use net_proto::bus::mesh::{Command, Event as Answer, MAX_OPEN, Why, Work};
use net_proto::identity::EntityId;

use super::follow::{Key, Lease, Member};
use super::{Channel, ChannelError, Event, Item, Result, Subscribing, Subscription};
use crate::call::CROSSED;
use crate::lines::Line;
use crate::rt::{self, Instant};
use crate::{Mesh, places};

/// What came to this node so long before it was asked for may be another reader's by now.
const LONG: Duration = Duration::from_secs(20);
/// How long a channel has to send another job in the place of one that waited here too long,
const OWED: Duration = Duration::from_secs(1);
/// and how many jobs of others may wait for that.
const PASSED: usize = 64;
/// Of how many publishers a worker remembers that they were silent, and of how many channels that it was late.
const NOTED: usize = 1024;
/// How long a publisher has to answer that is told of a job.
const PATIENCE: Duration = Duration::from_secs(10);
/// Between attempts. It doubles up to [`LONGEST_PAUSE`] while a publisher has the channel closed: each job of the worker asks for itself.
const PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The longest time that a job can be put off.
const DAY: Duration = Duration::from_secs(24 * 3600);

/// What became of a job that was asked for.
enum Asked {
    /// It is still this reader's.
    Confirmed(Job),
    /// It is not, or nobody knows.
    Failed(Lease, ChannelError),
    /// The program did not come for it.
    GivenBack,
}

impl Subscribing {
    /// Shares the events with all subscribers, on any node, that use the same group name and the same names: each event is a [`Job`] for one
    /// of them. The publisher remembers the position of a group, and starts a new one with the oldest event; so [`Self::last`] and
    /// [`Self::after`] have no effect here.
    pub fn group(self, name: impl Into<String>) -> Joining {
        Joining { subscribing: self, group: name.into(), prefetch: 1 }
    }
}

/// A worker that is about to join a group, from [`Subscribing::group`].
#[derive(Debug)]
#[must_use = "nothing happens before it is awaited"]
pub struct Joining {
    subscribing: Subscribing,
    group: String,
    prefetch: u32,
}

impl Joining {
    /// Gets up to `n` jobs of each publisher at a time, instead of one: for programs that do several at once, or whose jobs take less time than
    /// a round trip.
    pub fn prefetch(mut self, n: u32) -> Self {
        self.prefetch = n;
        self
    }
}

/// As for [`Subscribing`]; also fails with [`ChannelError::Group`] if the group name does not have 1 to 64 bytes.
impl IntoFuture for Joining {
    type Output = Result<Jobs>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<Jobs>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { mut subscribing, group, prefetch } = self;
        Box::pin(async move {
            subscribing.member = Member::new(&group, prefetch);
            if subscribing.member.is_none() {
                return Err(ChannelError::Group(group));
            }
            let (items, came) = (subscribing.await?, VecDeque::new());
            Ok(Jobs { items, came, owed: None, asking: None, silent: BTreeMap::new(), late: BTreeMap::new() })
        })
    }
}

/// The jobs of one worker in a group. It follows publishers that come, go, move or restart, and keeps the node running.
///
/// Dropping it ends the supply; jobs that it returned can still be done. Those that it did not return go to others, and have not failed.
#[must_use]
pub struct Jobs {
    items: Subscription,
    /// What came out of that, and waits for its turn.
    came: VecDeque<(Event, Lease)>,
    /// A channel whose job waited here until its time was over: until then its next one goes first. Else a worker whose jobs take longer than
    /// that time would get fresh ones only from where it did the last one.
    owed: Option<(Arc<Line>, Instant)>,
    /// The next one, until it is known that it is still this reader's. A task asks, as the program may never wait for a whole round trip.
    asking: Option<Receiver<Asked>>,
    /// Publishers that did not answer, and when that was. Nobody waits for them again for each job that came before: those of others would
    /// have to wait, too.
    silent: BTreeMap<EntityId, Instant>,
    /// Channels that said of a job that its time was over, and when that was. Those that had waited [`LONG`] by then are not asked for, and
    /// come again. Else, at a round trip for each, all that wait behind them would be late in their turn, for ever.
    late: BTreeMap<Key, Instant>,
}

impl fmt::Debug for Jobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jobs").field("items", &self.items).finish_non_exhaustive()
    }
}

impl Jobs {
    /// Waits for the next job, also while nobody lets this node read: [`Self::admitted`] tells that. `None` after the end of the mesh. From
    /// then on there are 30 s to do it, or to ask for [more time](Job::more_time). Dropping the future takes nothing.
    pub async fn next(&mut self) -> Option<Job> {
        let runtime = self.items.mesh().inner.runtime.clone();
        loop {
            let mut job = match self.confirmed().await {
                Some(job) => job,
                None => {
                    let (event, lease) = self.fetch().await?;
                    Job { event, lease, mesh: self.items.mesh().clone(), if_dropped: None }
                }
            };
            let (lease, now) = (&job.lease, runtime.now());
            let is_silent = self.silent.get(&lease.line.to).is_some_and(|since| lease.came <= *since);
            let is_stale = self.late.get(&key_of(lease)).is_some_and(|when| lease.came + LONG <= *when);
            if is_silent || is_stale || lease.is_broken() {
                continue;
            }
            if now.since(lease.came) < LONG {
                job.tell(Work::GoesOn);
                (job.if_dropped, self.owed) = (Some(Work::Later(0)), None);
                return Some(job);
            }
            // To its publisher it is begun with this question, and its time begins anew.
            (job.if_dropped, job.lease.came) = (Some(Work::Untried), now);
            let (answers, asking) = async_channel::bounded(1);
            self.asking = Some(asking);
            drop(rt::spawn_on(runtime.clone(), ask(job, answers)));
        }
    }

    /// The job that was asked for, if there is one and it is still this reader's. Dropping the future takes nothing.
    async fn confirmed(&mut self) -> Option<Job> {
        let answered = self.asking.as_ref()?.recv().await;
        self.asking = None;
        let (lease, error) = match answered.ok()? {
            Asked::Confirmed(job) => return Some(job),
            Asked::Failed(lease, error) => (lease, error),
            Asked::GivenBack => return None,
        };
        let now = self.items.mesh().inner.runtime.now();
        if let ChannelError::Unreachable { publisher, .. } = error {
            note(&mut self.silent, publisher, lease.came + PATIENCE);
        }
        let is_late = matches!(error, ChannelError::Late);
        if is_late {
            note(&mut self.late, key_of(&lease), now);
        }
        self.owed = is_late.then(|| (lease.line, now + OWED));
        None
    }

    /// The event whose turn it is. Dropping the future takes nothing.
    async fn fetch(&mut self) -> Option<(Event, Lease)> {
        loop {
            if self.came.len() > PASSED {
                self.owed = None;
            }
            let place = self.came.iter().position(|(_, lease)| {
                self.owed.as_ref().is_none_or(|(line, _)| Arc::ptr_eq(line, &lease.line))
            });
            if let Some(place) = place {
                return self.came.remove(place);
            }
            let until = self.owed.as_ref().map(|(_, until)| *until);
            let item = if let Some(until) = until {
                let runtime = self.items.mesh().inner.runtime.clone();
                let patience = rt::sleep_until(&*runtime, until);
                rt::first(self.items.next(), patience).await
            } else {
                Ok(self.items.next().await)
            };
            let Ok(item) = item else {
                self.owed = None;
                continue;
            };
            if let Item::Event(event) = item? {
                self.came.extend(self.items.lease().map(|lease| (event, lease)));
            }
        }
    }

    /// How many events were discarded before anybody in the group did them, also before this worker joined. Each worker is told the group's
    /// total while it awaits [`Self::next`], so do not add up those of several. Some of the events may have had other names. If it rises, the
    /// group is too slow for what its publishers keep, or began after they had discarded some.
    pub const fn lost(&self) -> u64 {
        self.items.lost_jobs
    }

    /// Whether somebody gives this node jobs, or nobody publishes: as [`Subscription::admitted`].
    pub fn admitted(&self) -> Result<()> {
        self.items.admitted()
    }
}

/// Asks whether a job is still this reader's, and gives it back if the program does not come for it in time. Else it would fail unseen, or
/// be asked for again and again while other workers have nothing to do.
async fn ask(job: Job, answers: Sender<Asked>) {
    let (runtime, until) = (job.mesh.inner.runtime.clone(), job.lease.came + LONG);
    if let Err(error) = job.more_time().await {
        _ = answers.try_send(Asked::Failed(job.lease.clone(), error));
        return;
    }
    _ = answers.try_send(Asked::Confirmed(job));
    _ = rt::first(answers.closed(), rt::sleep_until(&*runtime, until)).await;
    _ = answers.force_send(Asked::GivenBack);
}

/// Notes when something happened, and forgets the oldest beyond [`NOTED`]. If a job of that one still waits, it is asked for once more.
fn note<K: Ord + Clone>(all: &mut BTreeMap<K, Instant>, key: K, now: Instant) {
    all.insert(key, now);
    if all.len() > NOTED
        && let Some(oldest) = all.iter().min_by_key(|(_, when)| **when).map(|(key, _)| key.clone())
    {
        all.remove(&oldest);
    }
}

fn key_of(lease: &Lease) -> Key {
    (lease.line.to, lease.line.channel.clone())
}

/// An event that only this worker of the group has. Dropping it before it is [done](Self::done) gives it to another one at once.
#[must_use = "a job that is dropped goes to another reader"]
pub struct Job {
    event: Event,
    lease: Lease,
    mesh: Mesh,
    /// What is still to be said of it.
    if_dropped: Option<Work>,
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job")
            .field("event", &self.event)
            .field("attempt", &self.attempt())
            .finish_non_exhaustive()
    }
}

impl Deref for Job {
    type Target = Event;

    fn deref(&self) -> &Event {
        &self.event
    }
}

impl Job {
    /// The number of this attempt, from 1 on. Above 1 somebody may have done a part of it.
    pub const fn attempt(&self) -> u32 {
        self.lease.lent
    }

    /// Confirms that it is done. `Ok`: it is not handed out again, though it may still be on its way to a worker whose time for it was over.
    /// If its channel is [durable](super::Opening::durable), this also holds after a restart of its publisher, unless that crashes within a second,
    /// or its disk is full or has failed until then. If it is [in a replicated log](super::Opening::on), this waits until that has committed it,
    /// and then it holds at all members.
    ///
    /// # Errors
    ///
    /// [`ChannelError::Late`] if its time was over and it went to another worker; [`ChannelError::Unreachable`] if the publisher did not answer
    /// in 10 s, or has closed the channel, or if the connection to the member of a log ended and that no longer hands out the jobs:
    /// it is then unknown whether it counts as done, as it is if the future is dropped.
    pub async fn done(mut self) -> Result<()> {
        let said = self.say(Work::Done).await;
        self.if_dropped = None;
        said
    }

    /// Gives it back, to be retried by any worker after `pause`, which is at most a day. This counts as a failed attempt. If the channel is
    /// [in a replicated log](super::Opening::on), this waits until that has committed the pause, which then holds at all members.
    ///
    /// # Errors
    ///
    /// As for [`Self::done`], and [`ChannelError::Stalled`]: the job is put off all the same, but now 4,096 of the group are, and its publisher
    /// hands out no other one until a pause is over.
    pub async fn later(mut self, pause: Duration) -> Result<()> {
        let micros = u64::try_from(pause.min(DAY).as_micros()).unwrap_or(u64::MAX);
        let said = self.say(Work::Later(micros)).await;
        self.if_dropped = None;
        said
    }

    /// Extends the time for this job. `Ok`: no other worker gets it in the next 30 s; [in a replicated log](super::Opening::on), unless another
    /// member takes over. Errors as for [`Self::done`]; [`ChannelError::Late`] also while its member leaves the jobs to the others.
    pub async fn more_time(&self) -> Result<()> {
        self.say(Work::GoesOn).await
    }

    fn took(&self, call: u64, work: Work) -> Command {
        let Lease { line, group, lent, .. } = &self.lease;
        let (to, name, event) = (line.to, String::from(&*line.channel), self.event.position.minor);
        Command::Took {
            call,
            to,
            name,
            group: *group,
            event,
            anchor: self.event.position.anchor(),
            lent: *lent,
            work,
        }
    }

    /// Says something and waits for no answer.
    fn tell(&self, work: Work) {
        self.lease.line.ports.tell(self.took(0, work));
    }

    async fn say(&self, work: Work) -> Result<()> {
        let runtime = &*self.mesh.inner.runtime;
        // Of a dead machine the node knows only after half a minute.
        let patience = rt::sleep_until(runtime, runtime.now() + PATIENCE);
        let said = rt::first(Box::pin(self.say_until_answered(work)), patience).await;
        said.unwrap_or_else(|()| Err(self.unanswered()))
    }

    fn unanswered(&self) -> ChannelError {
        let line = &self.lease.line;
        ChannelError::Unreachable { publisher: line.to, channel: String::from(&*line.channel) }
    }

    async fn say_until_answered(&self, work: Work) -> Result<()> {
        let (inner, to) = (&self.mesh.inner, self.lease.line.to);
        let mut since = inner.runtime.now() - CROSSED;
        // A member of a log forgets the jobs when another one takes over, though the log may have that this one is done, or put off.
        let may_be_noted = matches!(work, Work::Done | Work::Later(_)) && self.event.publisher != to;
        let (mut was_said, mut pause) = (false, PAUSE);
        loop {
            let is_repeated = std::mem::replace(&mut was_said, true);
            match self.lease.line.ports.call(|call| self.took(call, work)).await {
                Ok(Answer::Page { .. }) => return Ok(()),
                // What was said twice counts once.
                Ok(Answer::Refused { why: Why::Down | Why::NotConnected, .. }) => {}
                // It had the channel open. Perhaps it was started again, and opens it in a moment.
                Ok(Answer::Refused { why: Why::NoTopic, .. }) if to != inner.entity => {
                    rt::sleep_until(&*inner.runtime, inner.runtime.now() + pause).await;
                    pause = LONGEST_PAUSE.min(pause * 2);
                    continue;
                }
                // After the connection broke it may have overtaken the grant by which this node reads.
                Ok(Answer::Refused { why, .. }) if why.is_denied() && inner.shows.load(Ordering::Relaxed) => {
                    let again = inner.runtime.now();
                    if !inner.has_seen(to, since, again + PATIENCE).await {
                        return Err(ChannelError::Late);
                    }
                    since = again;
                    continue;
                }
                Ok(Answer::Refused { why: Why::Limit, .. }) if matches!(work, Work::Later(_)) => {
                    let channel = String::from(&*self.lease.line.channel);
                    return Err(ChannelError::Stalled { channel, limit: MAX_OPEN });
                }
                Ok(Answer::Refused { why, .. }) if may_be_noted && (is_repeated || why == Why::NoTopic) => {
                    return Err(self.unanswered());
                }
                Ok(_) => return Err(ChannelError::Late),
                Err(_) => return Err(ChannelError::Shutdown),
            }
            let ticket = places::by_id(to);
            while inner.dial(&ticket).await.is_err() {
                rt::sleep_until(&*inner.runtime, inner.runtime.now() + PAUSE).await;
            }
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if let Some(work) = self.if_dropped {
            self.tell(work);
        }
    }
}

impl Channel {
    /// Events that failed five times in a group: first those that are kept, up to 1,024 and 4 MiB, then new ones. It keeps the channel open.
    ///
    /// Those of a [durable](super::Opening::durable) channel come again after a restart, but for those behind which [`DeadLetters::next`] was
    /// called. Those of a channel [in a replicated log](super::Opening::on) come at the member that hands out its jobs: ask at each one. When
    /// another member takes over, unread ones come again if the channel still keeps their events, and else count in [`Jobs::lost`].
    pub fn dead_letters(&self) -> DeadLetters {
        DeadLetters { channel: self.clone(), after: 0 }
    }
}

/// Events that groups set aside, from [`Channel::dead_letters`].
#[derive(Debug)]
#[must_use]
pub struct DeadLetters {
    channel: Channel,
    after: u64,
}

/// An event that nobody in a group could do. To retry it, publish it again.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The name of the group.
    pub group: String,
    /// The event.
    pub event: Event,
}

impl DeadLetters {
    /// Waits for the next one; `None` after the end of the mesh. Dropping the future takes nothing.
    pub async fn next(&mut self) -> Option<DeadLetter> {
        let Answer::Aside { number, group, at, run, .. } = self.channel.aside(self.after).await? else {
            return None;
        };
        self.after = number;
        let event = run.events().next()?;
        let event = Event {
            name: run.name().into(),
            publisher: self.channel.publisher(),
            position: at,
            stamp: event.stamp,
            bytes: run.share(event.body),
        };
        Some(DeadLetter { group, event })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_remembers_only_the_latest_publishers() {
        let mut all = BTreeMap::new();
        for (publisher, turn) in (0..2 * NOTED).rev().zip(0..) {
            note(&mut all, publisher, Instant::ZERO + PAUSE * turn);
        }
        assert!(all.into_keys().eq(0..NOTED));
    }
}
