//! The task that drives the cell of a daemon: it does what the cell wants done, one thing after the other.

use std::collections::{BTreeMap, VecDeque};
use std::future::{pending, poll_fn};
use std::mem;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use bytes::Bytes;
use futures_core::Stream;
use futures_util::FutureExt;
use net_proto::authority::covers;
use net_proto::bus::MAX_EVENT;
use net_proto::daemon::{Aside, Cell, Effect, Image, Origin, Output, Source};
use net_proto::storage::Ticket;
use net_shell::log::record_value;
use net_shell::runtime::Runtime;

use super::step::{Answer, Progress, Step};
use super::{Daemon, DaemonError, Event};
use crate::channel::{Channel, ChannelError, Item, Subscription};
use crate::fold::Old;
use crate::hosts::Store;
use crate::log::LogError;
use crate::{Refused, Served, rt};

/// How long a step may take at one event.
const BUDGET: Duration = Duration::from_secs(5);
/// Steps that may hang on a node at a time.
pub(super) const HANGING: usize = 4;
/// A step ends after so long, unless commits take their time: they get a tenth of it.
const SLICES: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));
/// Events of channels that are taken between two steps.
const GATHER: usize = 4096;
/// How long a daemon that ends waits until subscribers have what it said.
const DRAIN: Duration = Duration::from_secs(10);

/// A daemon, as those see it who tell it something.
pub(super) struct Shared {
    pub(super) runtime: Arc<dyn Runtime>,
    state: Mutex<State>,
    /// There may be something to do.
    bell: Sender<()>,
}

pub(super) struct State {
    pub(super) cell: Cell<Event>,
    /// Callers who wait, by the number of their call in the cell.
    callers: BTreeMap<u64, Sender<Answer>>,
    /// Who waits for room.
    wakers: Vec<Waker>,
    /// It takes nothing more, and why.
    pub(super) end: Option<DaemonError>,
}

impl Shared {
    pub(super) fn new(runtime: Arc<dyn Runtime>, cell: Cell<Event>) -> (Arc<Self>, Receiver<()>) {
        let (bell, rings) = async_channel::bounded(1);
        let state = State { cell, callers: BTreeMap::new(), wakers: Vec::new(), end: None };
        (Arc::new(Self { runtime, state: Mutex::new(state), bell }), rings)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Microseconds since 1970.
    fn now(&self) -> u64 {
        u64::try_from(self.runtime.wall().unix.as_micros()).unwrap_or(u64::MAX)
    }

    /// Gives the daemon an event of so many bytes, as soon as there is room; for a call with the way back.
    pub(super) async fn put(
        &self,
        event: Event,
        bytes: usize,
        mut caller: Option<Sender<Answer>>,
    ) -> Result<(), DaemonError> {
        let (len, limit) = (bytes, MAX_EVENT as usize);
        if len > limit {
            return Err(DaemonError::TooLarge { len, limit });
        }
        let mut event = Some(event);
        poll_fn(|cx| {
            let state = &mut *self.state();
            if let Some(end) = &state.end {
                return Poll::Ready(Err(end.clone()));
            }
            // Room for an event of a channel always stays: those come from the task alone.
            if !state.cell.has_room(len + limit) {
                state.wakers.push(cx.waker().clone());
                return Poll::Pending;
            }
            if let Some(event) = event.take()
                && let Ok(number) = state.cell.handle_told(self.now(), event, len)
            {
                state.callers.extend(caller.take().map(|caller| (number, caller)));
            }
            Poll::Ready(Ok(()))
        })
        .await?;
        // If it has rung already, the task looks all the same.
        _ = self.bell.try_send(());
        Ok(())
    }

    /// Wakes all who wait for room.
    fn wake(&self) {
        let wakers = mem::take(&mut self.state().wakers);
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// Makes the value of a daemon from its state.
pub(super) fn revive<D: Daemon>(name: &str, state: &[u8]) -> Result<D, DaemonError> {
    let wrong = |why: String| DaemonError::State { name: name.into(), why };
    let old = Old(state);
    if state.is_empty() {
        Ok(D::default())
    } else if old.version() == D::VERSION {
        record_value(D::VERSION, 0, state).map_err(|why| wrong(why.to_string()))
    } else {
        let version = old.version();
        let why = || wrong(format!("it has version {version}, not {}: write `migrate`", D::VERSION));
        D::migrate(old).ok_or_else(why)
    }
}

pub(super) struct Task<D: Daemon> {
    pub(super) name: Arc<str>,
    pub(super) shared: Arc<Shared>,
    pub(super) rings: Receiver<()>,
    /// Closed when nobody wants the daemon any more.
    pub(super) wanted: Receiver<()>,
    /// Where its images are kept, and under which number; `None`: in memory.
    pub(super) store: Option<(Arc<Store>, u64)>,
    /// Threads that hang in the code of daemons of this node.
    pub(super) hanging: Arc<AtomicUsize>,
    pub(super) publishes: Arc<[String]>,
    /// `None` while its code runs.
    pub(super) value: Option<D>,
    /// What came of the last step.
    pub(super) pace: Pace,
    /// What it reads, each with its names.
    pub(super) sources: Vec<(String, Subscription)>,
    /// Where it says something.
    pub(super) channels: Vec<Channel>,
    /// Takes the calls of others.
    pub(super) served: Option<Served>,
    /// Another daemon of this name may begin when this is gone, which is the last of all.
    pub(super) _running: Sender<()>,
}

/// What a task notes from step to step.
#[derive(Default)]
pub(super) struct Pace {
    /// How long the next step may take.
    slice: Duration,
    /// Answers that wait for the commit.
    answers: Vec<(u64, Option<Answer>)>,
    /// Outputs that their channel may not keep yet, in order: number, and which channel.
    leaving: VecDeque<(u64, usize)>,
    /// Which source is looked at first.
    turn: usize,
}

impl<D: Daemon> Drop for Task<D> {
    /// However it ends, somebody may wait.
    fn drop(&mut self) {
        {
            let mut state = self.shared.state();
            state.end.get_or_insert(DaemonError::Ended);
            // Nobody answers them any more.
            state.callers.clear();
        }
        self.shared.wake();
    }
}

impl<D: Daemon> Task<D> {
    /// Drives the cell until nobody wants the daemon, or it cannot go on.
    pub(super) async fn run(mut self) {
        self.pace.slice = SLICES.0;
        let why = self.live().await;
        if why == DaemonError::Ended {
            for channel in &self.channels {
                // Of a channel that is closed nobody reads the rest.
                _ = rt::timeout(DRAIN, channel.flush()).await;
            }
        } else {
            tracing::error!(daemon = %self.name, %why, "a daemon has ended");
        }
        self.shared.state().end = Some(why);
    }

    /// Makes the value from the last image. `Err`: that is impossible, and the daemon cannot begin.
    pub(super) async fn begin(&mut self) -> Result<(), DaemonError> {
        match self.next()? {
            Some(Effect::Restore(ticket, state)) => self.restore(ticket, state).await,
            _ => Ok(()),
        }
    }

    async fn live(&mut self) -> DaemonError {
        loop {
            let done = match self.next() {
                Err(why) => return why,
                Ok(Some(Effect::Run(ticket, events))) => self.step(ticket, events).await,
                Ok(Some(Effect::Commit(ticket, image))) => self.commit(ticket, image).await,
                Ok(Some(Effect::Restore(ticket, state))) => self.restore(ticket, state).await,
                Ok(Some(Effect::Send(output))) => self.send(output).await,
                Ok(Some(Effect::Aside(aside))) => {
                    self.aside(&aside);
                    Ok(())
                }
                Ok(None) => self.wait().await,
            };
            match done {
                Ok(()) => {}
                // The mesh has ended.
                Err(DaemonError::Log(LogError::Closed) | DaemonError::Channel(ChannelError::Shutdown)) => {
                    return DaemonError::Ended;
                }
                Err(why) => return why,
            }
        }
    }

    /// What the cell wants done. `Err`: it is over.
    fn next(&self) -> Result<Option<Effect<Event>>, DaemonError> {
        let mut state = self.shared.state();
        let effect = state.cell.poll_effect();
        if self.wanted.is_closed() {
            // From now on it takes nothing, and ends when it has dealt with what it was told.
            state.end.get_or_insert(DaemonError::Ended);
            if matches!(effect, None | Some(Effect::Run(..))) && state.cell.told().next().is_none() {
                return Err(DaemonError::Ended);
            }
        }
        Ok(effect)
    }

    async fn step(
        &mut self,
        ticket: Ticket,
        events: Vec<net_proto::daemon::Event<Event>>,
    ) -> Result<(), DaemonError> {
        let Some(value) = self.value.take() else { return Ok(()) };
        let progress = Progress::new(&self.hanging);
        let (publishes, slice) = (self.publishes.clone(), self.pace.slice);
        let (runtime, seen) = (self.shared.runtime.clone(), progress.clone());
        let step = Step { value, events, publishes, slice, runtime, progress };
        let mut work = rt::blocking(move || step.run());
        let done = rt::timeout(slice + BUDGET, &mut work).await;
        let now = self.shared.now();
        let why = match done {
            Ok(Ok(Ok(done))) => {
                (self.value, self.pace.answers) = (Some(done.value), done.answers);
                self.shared.state().cell.handle_ran(now, ticket, done.ran);
                return Ok(());
            }
            Ok(Ok(Err(why))) => why,
            Ok(Err(rt::Gone)) => "it panicked when its value was dropped".into(),
            Err(rt::Elapsed) => {
                seen.leave();
                if self.hanging.load(Ordering::Acquire) >= HANGING {
                    return Err(DaemonError::Hangs);
                }
                "it took more than 5 s".into()
            }
        };
        tracing::warn!(daemon = %self.name, %why, "the code of a daemon failed at an event");
        self.shared.state().cell.handle_failed(now, ticket, seen.at(), &why);
        Ok(())
    }

    async fn restore(&mut self, ticket: Ticket, state: Bytes) -> Result<(), DaemonError> {
        self.pace.answers.clear();
        let name = self.name.clone();
        let value = rt::blocking(move || revive::<D>(&name, &state)).await;
        let panicked = |rt::Gone| DaemonError::State {
            name: String::from(&*self.name),
            why: "the code that reads it panicked".into(),
        };
        self.value = Some(value.map_err(panicked)??);
        self.shared.state().cell.handle_restored(self.shared.now(), ticket);
        Ok(())
    }

    async fn commit(&mut self, ticket: Ticket, image: Arc<Image>) -> Result<(), DaemonError> {
        let begin = self.shared.runtime.now();
        if let Some((store, id)) = &self.store {
            store.commit(&self.name, *id, &image).await?;
        }
        let took = self.shared.runtime.now().since(begin);
        self.pace.slice = (took * 9).clamp(SLICES.0, SLICES.1);
        self.delivered();
        let answers = mem::take(&mut self.pace.answers);
        let answered: Vec<_> = {
            let state = &mut *self.shared.state();
            state.cell.handle_committed(self.shared.now(), ticket);
            let callers = &mut state.callers;
            let answer = |(number, answer): (u64, _)| Some((callers.remove(&number)?, answer));
            answers.into_iter().filter_map(answer).collect()
        };
        for (caller, answer) in answered {
            let none = || Err(Refused::new("the daemon gave no answer"));
            // Who does not wait any more needs none.
            _ = caller.try_send(answer.unwrap_or_else(none));
        }
        self.gather()?;
        self.shared.wake();
        Ok(())
    }

    /// Publishes what was committed.
    async fn send(&mut self, output: Output) -> Result<(), DaemonError> {
        let at = self.channels.iter().position(|channel| covers(channel.name(), &output.to));
        let Some((at, channel)) = at.and_then(|at| Some((at, self.channels.get(at)?))) else {
            // Both the step and the start of the daemon look for that.
            return Err(DaemonError::Unsent { name: String::from(&*self.name), to: output.to });
        };
        loop {
            match channel.publish_numbered(output.sequence, &output.to, &output.body) {
                Ok(()) => break,
                Err(ChannelError::Behind) => channel.ready().await,
                Err(why) => return Err(why.into()),
            }
        }
        self.pace.leaving.push_back((output.sequence, at));
        Ok(())
    }

    /// Tells the cell which outputs are kept: they need not be sent again.
    fn delivered(&mut self) {
        while let Some((number, at)) = self.pace.leaving.front().copied() {
            if !self.channels[at].is_kept(number) {
                return;
            }
            self.pace.leaving.pop_front();
            self.shared.state().cell.handle_delivered(self.shared.now(), number);
        }
    }

    fn aside(&self, aside: &Aside) {
        let Aside { from, why } = aside;
        tracing::error!(daemon = %self.name, ?from, %why, "a daemon goes on without an event");
        let Origin::Told(number) = from else { return };
        let caller = self.shared.state().callers.remove(number);
        if let Some(caller) = caller {
            _ = caller.try_send(Err(Refused::new(format!("the daemon fails at this: {why}"))));
        }
    }

    /// Waits until there may be something to do.
    async fn wait(&mut self) -> Result<(), DaemonError> {
        let (due, has_room) = {
            let state = self.shared.state();
            (state.cell.poll_timeout(), state.cell.has_room(MAX_EVENT as usize))
        };
        let Self { shared, rings, wanted, sources, channels, pace, .. } = self;
        let (runtime, now) = (&*shared.runtime, shared.now());
        let is_over = wanted.is_closed();
        let rung = async {
            let ended = async {
                if is_over {
                    pending::<()>().await;
                }
                _ = wanted.recv().await;
            };
            _ = rt::first(rings.recv(), ended).await;
        };
        let timer = async {
            let Some(due) = due else { return pending().await };
            let left = Duration::from_micros(due.saturating_sub(now));
            rt::sleep_until(runtime, runtime.now() + left).await;
        };
        let oldest = pace.leaving.front().copied();
        let kept = async {
            let Some((number, at)) = oldest else { return pending().await };
            channels[at].kept(number).await
        };
        let item = async {
            if !has_room || is_over {
                return pending().await;
            }
            next_item(sources, &mut pace.turn).await
        };
        let news = rt::first(rt::first(rung, timer), rt::first(kept, item)).await;
        match news {
            Ok(_) => self.shared.state().cell.handle_timeout(self.shared.now()),
            Err(Ok(kept)) => {
                kept?;
                self.delivered();
            }
            Err(Err(item)) => {
                self.take(item.ok_or(DaemonError::Ended)?)?;
                self.gather()?;
            }
        }
        Ok(())
    }

    /// Takes what the channels have by now.
    fn gather(&mut self) -> Result<(), DaemonError> {
        for _ in 0..GATHER {
            if self.wanted.is_closed() || !self.shared.state().cell.has_room(MAX_EVENT as usize) {
                break;
            }
            let next = next_item(&mut self.sources, &mut self.pace.turn).now_or_never();
            let Some(item) = next else { break };
            self.take(item.ok_or(DaemonError::Ended)?)?;
        }
        Ok(())
    }

    /// Gives the cell what a channel had.
    fn take(&mut self, (at, item): (usize, Item)) -> Result<(), DaemonError> {
        let (part, source) = &self.sources[at];
        let (by, channel, position, event, len) = match item {
            Item::Event(event) => {
                let Some(channel) = source.channel() else { return Ok(()) };
                let len = event.bytes.len();
                (event.publisher, channel, event.position, Event::Published(event), len)
            }
            Item::Lost { publisher, channel, to, .. } => {
                (publisher, channel.clone(), to, Event::Lost { publisher, channel }, 0)
            }
            other => {
                tracing::debug!(daemon = %self.name, ?other, "news of what a daemon reads");
                return Ok(());
            }
        };
        let from = Source { by, name: String::from(&*channel), part: part.clone() };
        let mut state = self.shared.state();
        // There is room: only this task takes the last of it.
        let taken = state.cell.handle_event(self.shared.now(), (from, position), event, len);
        taken.map_err(|_| DaemonError::Sources)
    }
}

/// What one of the sources has next, and which; `None`: the mesh has ended. Dropping the future takes nothing.
async fn next_item(sources: &mut [(String, Subscription)], turn: &mut usize) -> Option<(usize, Item)> {
    poll_fn(|cx| {
        for _ in 0..sources.len() {
            *turn = (*turn + 1) % sources.len();
            if let Poll::Ready(item) = Pin::new(&mut sources[*turn].1).poll_next(cx) {
                return Poll::Ready(item.map(|item| (*turn, item)));
            }
        }
        Poll::Pending
    })
    .await
}
