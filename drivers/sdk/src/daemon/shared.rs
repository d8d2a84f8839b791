//! A daemon on one node, as those see it who want something of it: its handles, its callers, and other hosts.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use async_channel::{Receiver, Sender};
use bytes::BytesMut;
use net_proto::bus::MAX_EVENT;
use net_proto::codec::Wire;
use net_proto::daemon::{Cell, Cuts, Image, Lazy, Origin, Phase};
use net_proto::handover::{self, Chain, DaemonId, Failure, Progress, Request, Title};
use net_proto::identity::EntityId;
use net_proto::standby;
use net_shell::runtime::Runtime;
use net_shell::wait::{Place, Waiters};
use serde::{Deserialize, Serialize};

use super::clock::{self, Clock};
use super::life::{Claim, Life};
use super::lines::{Line, Lines};
use super::step::Answer;
use super::{DaemonError, Event, Halt};
use crate::channel::ChannelError;
use crate::hosts::Blob;
use crate::log::LogError;

/// A daemon that runs on a node, or is [on its way](Self::going_to) from there, from [`Mesh::daemons_of`](crate::Mesh::daemons_of).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct About {
    /// Its id.
    pub id: DaemonId,
    /// Its name.
    pub name: String,
    /// Its [kind](super::Daemon::kind).
    pub kind: String,
    /// The node that spawned it.
    pub creator: EntityId,
    /// How often it has moved, since it was last forced if it was,
    pub moves: u64,
    /// and when it last did so, or was born, in microseconds since 1970.
    pub since: u64,
    /// Whether its state is kept on disk.
    pub is_durable: bool,
    /// If it has a [standby](super::Spawning::standby): how many of its voters are there, and how many should be. Its creator is then the node
    /// that runs it.
    pub voters: Option<(usize, usize)>,
    /// Bytes of its state.
    pub size: u64,
    /// Events that its code has dealt with since it began there,
    pub events: u64,
    /// in so many steps;
    pub steps: u64,
    /// and steps that failed.
    pub errors: u64,
    /// How far it is behind with each name or pattern that it [reads](super::Spawning::reads).
    pub inputs: Vec<Input>,
    /// Calls, and what it was told, that it has not dealt with.
    pub told: u64,
    /// The right for want of which it is halted, if it is.
    #[serde(default)]
    pub halt: Option<Halt>,
    /// Whether it stands still because its kind [hangs](DaemonError::Hangs) on that node.
    #[serde(default)]
    pub is_stalled: bool,
    /// If it has a standby: which guard keeps nobody out, as it was set after the spawn and every member may keep the daemon's log.
    #[serde(default)]
    pub unguarded: Option<String>,
    /// One of the publishers that did not let it read when it last heard of any, and why. It goes on without their events.
    #[serde(default)]
    pub refused: Option<String>,
    /// The node to which it was given in a move, while that has not said that it runs it. Its size, and what waits for it, are zero then.
    #[serde(default)]
    pub going_to: Option<EntityId>,
}

/// How far a daemon is behind with something that it reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Input {
    /// The name or pattern.
    pub names: String,
    /// Events that it has taken in and not committed. More may wait at their publishers: it takes in 3 MiB, and nothing during a step.
    pub waiting: u64,
    /// How long ago the oldest of them was published, by the clocks of its publisher and of the host; zero if none waits.
    pub lag: Duration,
}

/// Who waits for a move.
pub(super) struct Mover {
    pub(super) tells: Sender<Result<Progress, DaemonError>>,
    /// Closed when the move is not wanted any more.
    pub(super) wanted: Receiver<()>,
}

/// What concerns the hand-over.
pub(super) enum Mail {
    Move(EntityId, Mover),
    /// Who waits for the end of a committed move. It is dropped if there is none, or another one waits for that.
    Follow(Mover),
    /// Another host asks, and has proved what it claims. `is_allowed`: rights and rule were checked.
    Asked {
        from: EntityId,
        request: Box<Request>,
        is_allowed: bool,
        back: Sender<handover::Answer>,
    },
    /// What came of a question to this node, in this attempt.
    Answered(EntityId, u64, Box<Result<handover::Answer, Failure>>),
    /// Another node has shown this chain, by which this one may have given the daemon away already.
    Outrun(Box<Chain>),
    /// Its patron has these grants now.
    Grants(Vec<Vec<u8>>),
}

/// Whether the daemon takes what it is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gate {
    Open,
    /// That waits until it is known where the daemon goes on.
    Closed,
    /// It is not here; this node had it last, as far as is known.
    Moved(EntityId),
}

pub(super) struct Shared {
    pub(super) id: DaemonId,
    pub(super) name: Arc<str>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) clock: Clock,
    state: Mutex<State>,
    life: Arc<Life>,
}

/// The title of a daemon. As bytes it takes a third of the room.
pub(super) enum Kept {
    Whole(Arc<Title>),
    /// Only of one that this node owns, and that can be read again.
    Packed(Box<[u8]>),
}

impl Kept {
    pub(super) fn get(&self) -> Arc<Title> {
        match self {
            Self::Whole(title) => title.clone(),
            Self::Packed(bytes) => {
                Arc::new(Title::decode_exact(bytes).expect("it was read when it was packed"))
            }
        }
    }

    fn is_owned(&self) -> bool {
        match self {
            Self::Whole(title) => title.standing.owns(),
            Self::Packed(_) => true,
        }
    }

    /// That of a durable daemon stays whole: the store has it anyway.
    fn pack(&mut self) {
        let Self::Whole(title) = &*self else { return };
        if title.terms.is_durable || !title.standing.owns() {
            return;
        }
        let bytes = title.to_vec();
        if Title::decode_exact(&bytes).is_ok_and(|read| read == **title) {
            *self = Self::Packed(bytes.as_slice().into());
        }
    }
}

pub(super) struct State {
    /// An empty one while the daemon is not here.
    pub(super) cell: Cell<Event>,
    pub(super) title: Kept,
    pub(super) gate: Gate,
    /// This node has nothing to do with it at present but to keep its channels open.
    pub(super) is_away: bool,
    /// It is spawned for another node, and does not run here: its cell is frozen from the start.
    pub(super) is_passing: bool,
    /// Its last image here, from when it is frozen until another node runs it.
    pub(super) frozen: Option<Arc<Blob>>,
    /// How a large state was cut last.
    pub(super) cuts: Option<Arc<Cuts>>,
    /// That of its seat: see [`Deed::memory`](handover::Deed::memory).
    pub(super) memory: u64,
    pub(super) mail: Lazy<VecDeque<Mail>>,
    /// Callers who wait, by the number of their call in the cell.
    pub(super) callers: Lazy<BTreeMap<u64, Sender<Answer>>>,
    /// Where the next short thing goes that it is told.
    pub(super) block: Option<Box<BytesMut>>,
    /// Who waits for room. They stay until they leave: an empty list is dropped, and the next one gives out the same tickets.
    waiters: Lazy<Waiters>,
    /// One of them has found none since they were woken.
    lacks_room: bool,
    /// It takes nothing more, and why.
    pub(super) end: Option<Box<DaemonError>>,
    /// It takes nothing for now, and why.
    pub(super) halt: Option<Box<Halt>>,
    /// See [`About::refused`].
    pub(super) refused: Option<Box<ChannelError>>,
    /// Nobody reads its mail any more.
    pub(super) is_over: bool,
    /// It ends because somebody said so, and not only with its handles.
    pub(super) is_stopped: bool,
    /// The commit of its move is being stored.
    pub(super) is_giving: bool,
    /// Its code gets no thread, as too many of its kind hang. It keeps its image and the events that wait, and takes no calls.
    pub(super) is_stalled: bool,
    /// It may move without the events that wait.
    pub(super) may_lose: bool,
    /// See [`About`].
    pub(super) events: u64,
    pub(super) steps: u64,
    pub(super) errors: u64,
    /// There from the first one on.
    pub(super) lines: Option<Box<Lines>>,
}

impl State {
    /// It takes nothing more. An earlier reason stays.
    pub(super) fn close(&mut self) {
        self.end.get_or_insert_with(|| Box::new(DaemonError::Ended));
    }

    pub(super) fn why_over(&self) -> DaemonError {
        self.end.as_deref().cloned().unwrap_or(DaemonError::Ended)
    }

    /// Fails while it is halted.
    pub(super) fn halted(&self) -> Result<(), DaemonError> {
        self.halt.as_deref().map_or(Ok(()), |halt| Err(DaemonError::Halted(halt.clone())))
    }

    /// Whether it is stalled, or [held](DaemonError::Held) and through with what it was told: its code deals with nothing that waits.
    pub(super) fn stands_still(&self) -> bool {
        self.is_stalled || (self.cell.is_held() && self.cell.phase() == Phase::Frozen)
    }

    pub(super) fn why_still(&self) -> DaemonError {
        if self.is_stalled { DaemonError::Hangs } else { DaemonError::Held }
    }

    /// Whether it was told something that is not committed. Calls do not count: their callers hear what came of them.
    pub(super) fn has_told(&self) -> bool {
        self.cell.told().any(|event| matches!(event, Event::Told(_)))
    }

    /// How many events a move would leave behind. Calls do not count: their callers are sent on.
    pub(super) fn undone(&self) -> usize {
        let events = self.cell.waiting().filter_map(|event| event.what.as_ref());
        events.filter(|event| !matches!(event, Event::Called { .. })).count()
    }

    /// Gives back the memory that a daemon does not need while nothing happens.
    pub(super) fn shrink(&mut self) {
        self.cell.shrink();
        self.title.pack();
        self.mail.forget_if(VecDeque::is_empty);
        self.callers.forget_if(BTreeMap::is_empty);
        self.waiters.forget_if(Waiters::is_empty);
        self.block = None;
    }

    /// Whether the room that a commit has made is for those who tell or call: they wait for it, and channels have had their turn.
    pub(super) fn owes_room(&self) -> bool {
        self.lacks_room && self.cell.waiting().any(|event| matches!(event.from, Origin::Source(..)))
    }

    /// How far it is behind with what it reads, and how much else waits.
    fn backlog(&self, reads: &[String], now: Duration) -> (Vec<Input>, u64) {
        let (mut parts, mut told) = (BTreeMap::<&str, (u64, Duration)>::new(), 0);
        for event in self.cell.waiting() {
            match &event.from {
                // With a standby, what is told and asked comes from its log.
                from if standby::position(from).is_some() => told += 1,
                Origin::Source(..) if event.what.is_none() => {}
                Origin::Source(source, _) => {
                    let (waiting, lag) = parts.entry(source.part.as_str()).or_default();
                    *waiting += 1;
                    if let Some(Event::Published(event)) = &event.what {
                        *lag = now.saturating_sub(Duration::from_nanos(event.stamp)).max(*lag);
                    }
                }
                Origin::Told(_) => told += 1,
                Origin::Timer(..) => {}
            }
        }
        let input = |names: &String| {
            let (waiting, lag) = parts.get(names.as_str()).copied().unwrap_or_default();
            Input { names: names.clone(), waiting, lag }
        };
        (reads.iter().map(input).collect(), told)
    }
}

/// The cell of a daemon that is not here. Nobody drives it.
pub(super) fn no_cell() -> Cell<Event> {
    Cell::new(0, Image::default())
}

impl Shared {
    pub(super) fn new(runtime: Arc<dyn Runtime>, title: Arc<Title>, claim: &Claim) -> Arc<Self> {
        let (id, name, life) = (title.chain.id(), claim.name.clone(), claim.life.clone());
        let state = State {
            cell: no_cell(),
            gate: if title.standing.owns() { Gate::Closed } else { Gate::Moved(title.chain.deed().owner) },
            title: Kept::Whole(title),
            is_away: false,
            is_passing: false,
            frozen: None,
            cuts: None,
            memory: 0,
            mail: Lazy::default(),
            callers: Lazy::default(),
            block: None,
            waiters: Lazy::default(),
            lacks_room: false,
            end: None,
            halt: None,
            refused: None,
            is_over: false,
            is_stopped: false,
            is_giving: false,
            is_stalled: false,
            may_lose: false,
            events: 0,
            steps: 0,
            errors: 0,
            lines: None,
        };
        Arc::new(Self { id, name, runtime, clock: Clock::default(), state: Mutex::new(state), life })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn title(&self) -> Arc<Title> {
        self.state().title.get()
    }

    /// An image of the daemon as a blob. Only what has changed since the last one is hashed.
    pub(super) async fn blob(&self, image: Arc<Image>) -> Result<Blob, LogError> {
        let earlier = self.state().cuts.clone();
        let (blob, cuts) = Blob::after(image, earlier).await?;
        self.state().cuts = cuts;
        Ok(blob)
    }

    /// Its title and the memory of its seat, if this node has given it away and still has the image.
    pub(super) fn kept(&self) -> Option<(Arc<Title>, u64)> {
        let state = self.state();
        let title = state.frozen.as_ref().map(|_| state.title.get())?;
        (title.standing == handover::Standing::Given).then_some((title, state.memory))
    }

    pub(super) fn lines(&self) -> Vec<Line> {
        self.state().lines.as_ref().map_or_else(Vec::new, |lines| lines.to_vec())
    }

    /// What the daemon's clock says: the time for its cell, and for nothing else.
    pub(super) fn now(&self) -> u64 {
        self.clock.read(self.runtime.now())
    }

    /// The time of day, in microseconds since 1970.
    pub(super) fn wall(&self) -> u64 {
        clock::wall(&*self.runtime)
    }

    /// Sets the daemon's clock to go on with an image. `time` is what the clock of that image says by now. If nobody knows, the time of
    /// day has to tell how old it is.
    pub(super) fn set_clock(&self, image: &Image, time: Option<u64>) {
        let time = time.filter(|_| !image.timers.is_empty()).unwrap_or_else(|| self.wall().max(image.time));
        self.clock.set(self.runtime.now(), time);
    }

    /// An image of its cell, as it is kept or given to others.
    pub(super) fn dated(&self, image: Arc<Image>) -> Arc<Image> {
        if image.timers.is_empty() { image } else { Arc::new(image.dated(self.now(), self.wall())) }
    }

    /// Whether it runs here.
    pub(super) fn is_here(&self) -> bool {
        let state = self.state();
        state.title.is_owned() && state.end.is_none()
    }

    /// `None`: it does not run here, and is not on its way from here.
    pub(super) fn about(&self) -> Option<About> {
        let state = self.state();
        let title = state.title.get();
        let Title { chain, terms, standing } = &*title;
        let (inputs, told) = state.backlog(&terms.reads, self.runtime.wall().unix);
        let going_to = (*standing == handover::Standing::Given).then(|| chain.deed().owner);
        ((standing.owns() || going_to.is_some()) && state.end.is_none()).then(|| About {
            id: self.id,
            name: chain.name().into(),
            kind: terms.kind.clone(),
            creator: chain.creator(),
            since: chain.since(),
            moves: chain.deed().moves().into(),
            is_durable: terms.is_durable,
            voters: None,
            size: state.cell.image().state.len() as u64,
            events: state.events,
            steps: state.steps,
            errors: state.errors,
            inputs,
            told,
            halt: state.halt.as_deref().cloned(),
            is_stalled: state.is_stalled,
            unguarded: None,
            refused: state.refused.as_ref().map(ToString::to_string),
            going_to,
        })
    }

    /// Gives the daemon an event of so many bytes, which is made as soon as there is room; for a call with the way back.
    pub(super) async fn put(
        &self,
        event: impl FnOnce(&mut State) -> Event,
        bytes: usize,
        mut caller: Option<Sender<Answer>>,
    ) -> Result<(), DaemonError> {
        let (len, limit) = (bytes, MAX_EVENT as usize);
        if len > limit {
            return Err(DaemonError::TooLarge { len, limit });
        }
        let mut event = Some(event);
        let mut place = Place::new(|ticket| _ = self.state().waiters.leave(ticket));
        let was_idle = poll_fn(|cx| {
            let state = &mut *self.state();
            if let Gate::Moved(to) = state.gate {
                return Poll::Ready(Err(DaemonError::Moved { to }));
            }
            if state.end.is_some() {
                return Poll::Ready(Err(state.why_over()));
            }
            if let Err(why) = state.halted() {
                return Poll::Ready(Err(why));
            }
            // It makes no room. In the pause of a move, who waits may be sent on.
            if (state.is_stalled || state.cell.is_held()) && state.gate == Gate::Open {
                return Poll::Ready(Err(state.why_still()));
            }
            // Room for an event of a channel always stays: those come from the task alone.
            if state.gate == Gate::Closed || !state.cell.has_room_before(len, limit) {
                state.waiters.enter(&mut place.ticket, cx);
                state.lacks_room = true;
                return Poll::Pending;
            }
            // A cell that is busy begins no step, so it needs no time; and its task looks again anyway.
            let is_idle = state.cell.phase() == Phase::Idle;
            let now = if is_idle { self.now() } else { 0 };
            if let Some(event) = event.take().map(|make| make(state))
                && let Ok(number) = state.cell.handle_told(now, event, len)
                && let Some(caller) = caller.take()
            {
                state.callers.insert(number, caller);
            }
            Poll::Ready(Ok(is_idle))
        })
        .await?;
        if was_idle {
            self.ring();
        }
        Ok(())
    }

    /// If the task is over, the mail is dropped, and with it the way back.
    pub(super) fn post(&self, mail: Mail) {
        let mut state = self.state();
        if !state.is_over {
            state.mail.push_back(mail);
        }
        drop(state);
        self.ring();
    }

    pub(super) fn ring(&self) {
        self.life.ring();
    }

    pub(super) fn set_gate(&self, gate: Gate) {
        self.state().gate = gate;
        self.wake();
    }

    /// Wakes all who wait for room.
    pub(super) fn wake(&self) {
        let mut state = self.state();
        state.lacks_room = false;
        let wakers = state.waiters.all();
        drop(state);
        wakers.wake();
    }
}
