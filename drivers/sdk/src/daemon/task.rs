//! The task that drives the cell of a daemon: it does what the cell wants done, one thing after the other.

use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::mem;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use net_proto::bus::{MAX_EVENT, Position, ProducerId};
use net_proto::daemon::{Aside, Change, Effect, Image, Lazy, Origin, Output, Phase, Source};
use net_proto::handover::{Chain, Terms, channel_of};
use net_proto::standby;
use net_proto::storage::Ticket;
use net_shell::log::record_value;

use super::book::Pen;
use super::intake::{self, News, RollCall};
use super::kind::Arrival;
use super::life::Life;
use super::lines::Lines;
use super::shared::Shared;
use super::step::{Answer, Progress, Step};
use super::{Daemon, DaemonError, Event};
use crate::channel::{Channel, ChannelError, Cursor, Item, Subscription};
use crate::fold::Old;
use crate::hosts::{Crews, Store, Undone};
use crate::rt::Instant;
use crate::{Caller, Error, Mesh, Refused, Served, rt};

/// How long a step may take at one event.
const BUDGET: Duration = Duration::from_secs(5);
/// How long the code of a daemon may take to read a state, which may have 64 MiB and another version.
const READS: Duration = Duration::from_secs(30);
/// A step ends after so long, unless commits take their time: they get a tenth of it.
const SLICES: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));
/// Events of channels that are taken between two steps.
const GATHER: usize = 4096;
/// How long a daemon that ends waits until subscribers have what it said.
const DRAIN: Duration = Duration::from_secs(10);
/// So often a daemon that is stalled looks whether a thread is back.
const LOOKS: Duration = Duration::from_millis(500);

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

/// Has a thread of its kind do work that reads its state.
pub(super) async fn read_state<T: Send + 'static>(
    crews: Arc<Crews>,
    name: Arc<str>,
    read: impl FnOnce(&str) -> T + Send + 'static,
) -> Result<T, DaemonError> {
    let same = name.clone();
    let why = match crews.reads.clone().run(READS, move |_| read(&same)).await {
        Ok(done) => return Ok(done),
        Err(Undone::Hangs) => return Err(DaemonError::Hangs),
        Err(Undone::Panicked) => "the code that reads it panicked",
        Err(Undone::Late) => "the code that reads it took more than 30 s",
    };
    Err(DaemonError::State { name: String::from(&*name), why: why.into() })
}

pub(super) struct Task<D: Daemon> {
    pub(super) mesh: Mesh,
    pub(super) shared: Arc<Shared>,
    /// Closed when nobody wants the daemon any more.
    pub(super) wanted: Arc<Life>,
    /// Where its images are kept; `None`: in memory.
    pub(super) store: Option<Arc<Store>>,
    /// There if they are kept in a log of its own instead, and with them all that it says.
    pen: Option<Box<Pen>>,
    publishes: Arc<[String]>,
    /// `None` while its code runs, and maybe after it was stalled.
    pub(super) value: Option<D>,
    /// What came of the last step.
    pace: Lazy<Pace>,
    /// What it reads, each with its names.
    pub(super) sources: Vec<(String, Subscription)>,
    /// There until it knows which of its earlier sources are among those.
    roll: Option<Box<RollCall>>,
    /// It takes nothing from those.
    pub(super) is_paused: bool,
    /// It is somebody else's, and gets nothing there that its publishers guard by themselves, unless its host lends that.
    pub(super) is_guest: bool,
    /// This run of the node's program has said its terms, so they are as new as its code.
    pub(super) is_said: bool,
    /// Its lines say that it takes no more sources.
    is_crowded: bool,
    /// Where it says something.
    channels: Vec<Channel>,
    /// They may have what it said before they were opened.
    pub(super) has_said: bool,
    /// Takes the calls of others.
    pub(super) served: Option<Box<Served>>,
}

/// What a task notes from step to step.
struct Pace {
    /// How long the next step may take.
    slice: Duration,
    /// Answers that wait for the commit.
    answers: Vec<(u64, Option<Answer>)>,
    /// Outputs that their channel may not keep yet, in order: number, and which channel.
    leaving: VecDeque<(u64, usize)>,
    /// Which source is looked at first.
    turn: usize,
}

impl Default for Pace {
    fn default() -> Self {
        Self { slice: SLICES.0, answers: Vec::new(), leaving: VecDeque::new(), turn: 0 }
    }
}

impl<D: Daemon> Task<D> {
    pub(super) fn new(mesh: Mesh, shared: Arc<Shared>, wanted: Arc<Life>, store: Option<Arc<Store>>) -> Self {
        Self {
            mesh,
            shared,
            wanted,
            store,
            pen: None,
            publishes: Arc::default(),
            value: None,
            pace: Lazy::default(),
            sources: Vec::new(),
            roll: None,
            is_paused: false,
            is_guest: false,
            is_said: false,
            is_crowded: false,
            channels: Vec::new(),
            has_said: false,
            served: None,
        }
    }

    /// Gives back the memory that it does not need while nothing happens.
    pub(super) fn shrink(&mut self) {
        self.pace.forget_if(|pace| pace.answers.is_empty() && pace.leaving.is_empty());
        self.shared.state().shrink();
    }

    /// The threads on which its code runs.
    pub(super) fn crews(&self) -> Arc<Crews> {
        self.mesh.inner.hosts.crews(D::kind(), D::THREADS)
    }

    /// Opens the channels on which the daemon publishes. Those that are open from an earlier stay go on.
    pub(super) async fn open(&mut self, terms: &Terms) -> Result<(), DaemonError> {
        self.channels.retain(|channel| terms.publishes.iter().any(|names| names == channel.name()));
        let key = self.shared.title().chain.channels_key();
        for names in &terms.publishes {
            if !self.channels.iter().any(|channel| channel.name() == names) {
                let opening = self.mesh.channel(names.clone()).numbered(ProducerId(self.shared.id.number()));
                let opening = if terms.is_durable { opening.durable().apart(key) } else { opening };
                self.channels.push(opening.open().await?);
            }
        }
        if *self.publishes != *terms.publishes {
            self.publishes = terms.publishes.clone().into();
        }
        Ok(())
    }

    /// Instead of that, the daemon commits to a log whose members serve its channels.
    pub(super) fn write_with(&mut self, pen: Pen, terms: &Terms) {
        (self.pen, self.publishes) = (Some(Box::new(pen)), terms.publishes.clone().into());
    }

    /// Notes whose the daemon is, before it subscribes.
    pub(super) fn patron(&mut self, terms: &Terms) {
        self.is_guest = terms.patron().is_some_and(|patron| patron != self.mesh.id());
    }

    /// Subscribes to what it reads, behind what an image has. It may go on with a later image: the cell takes no event twice.
    pub(super) async fn subscribe(&mut self, terms: &Terms, image: &Image) -> Result<(), DaemonError> {
        let is_admitted = self.is_admitted(&self.shared.title().chain, terms);
        self.subscribe_as(is_admitted, terms, image).await
    }

    /// Whether the host lends to a daemon that is not offered just now, as after a restart: its rule may never have seen that.
    pub(super) fn is_admitted(&self, chain: &Chain, terms: &Terms) -> bool {
        let Some(kind) = self.mesh.inner.daemons.kind(D::kind()) else { return false };
        if !self.is_guest || !terms.reads.iter().any(|names| kind.lends(names)) {
            return false;
        }
        let (name, patron) = (chain.name(), terms.patron().unwrap_or(self.mesh.id()));
        let (id, from, creator) = match self.pen {
            Some(_) => (standby::id(&self.mesh.mesh_id(), name), patron, patron),
            None => (chain.id(), chain.giver(), chain.creator()),
        };
        self.is_said || kind.agrees(&Arrival { id, name, from, creator, terms }).is_ok()
    }

    /// As [`Self::subscribe`], if it is known whether the host's rule agrees.
    pub(super) async fn subscribe_as(
        &mut self,
        is_admitted: bool,
        terms: &Terms,
        image: &Image,
    ) -> Result<(), DaemonError> {
        for part in terms.reads.iter().skip(self.sources.len()) {
            let own = image.cursors.positions().filter(|(source, _)| source.part == *part);
            let last = Cursor::behind(own.map(|(source, at)| (source.by, source.name.clone(), at)));
            let is_lent =
                is_admitted && self.mesh.inner.daemons.kind(D::kind()).is_some_and(|kind| kind.lends(part));
            let source = self.mesh.subscribe(part.clone()).for_guest(self.is_guest && !is_lent);
            let source = source.after(last).await?;
            self.sources.push((part.clone(), source));
            self.roll = Some(Box::new(RollCall::new(&image.cursors)));
        }
        Ok(())
    }

    /// Takes calls, if the daemon is to.
    pub(super) async fn serve(&mut self, terms: &Terms) -> Result<(), DaemonError> {
        if !terms.serves {
            self.served = None;
        } else if let Some(served) = &self.served {
            served.offer(true);
        } else {
            let to = Arc::downgrade(&self.shared);
            let served =
                self.mesh.serve_bytes(&self.shared.name, move |caller, body| ask(to.clone(), caller, body));
            self.served =
                Some(served.of_daemon(self.shared.id).await.map(Box::new).map_err(|why| match why {
                    Error::Shutdown => DaemonError::Ended,
                    why => DaemonError::Service(why.to_string()),
                })?);
        }
        Ok(())
    }

    /// How many channels of the daemon are open here.
    pub(super) const fn channels(&self) -> usize {
        self.channels.len()
    }

    /// Waits a while for subscribers to get what the daemon said.
    pub(super) async fn flush(&mut self) {
        let (channels, has_said) = (&self.channels, self.has_said);
        let read = async {
            for channel in channels {
                // Nobody has to find one on which it said nothing, as after a move that failed.
                _ = if has_said || channel.has_published() {
                    channel.flush().await
                } else {
                    channel.delivered().await
                };
            }
        };
        // Of a channel that is closed nobody reads the rest.
        _ = rt::timeout(DRAIN, read).await;
    }

    /// Gives a new cell its value: the one that is there, or one from its image. `Err`: that is impossible, and the daemon cannot begin.
    pub(super) async fn begin(&mut self) -> Result<(), DaemonError> {
        let effect = self.shared.state().cell.poll_effect();
        match effect {
            Some(Effect::Restore(ticket, state)) if self.value.is_none() => {
                self.restore(ticket, state).await?
            }
            Some(Effect::Restore(ticket, _)) => {
                self.shared.state().cell.handle_restored(self.shared.now(), ticket)
            }
            _ => {}
        }
        Ok(())
    }

    /// Does one thing that the cell wants done. `false`: there is none. `Err`: the daemon is over.
    pub(super) async fn work(&mut self) -> Result<bool, DaemonError> {
        match self.next()? {
            Some(Effect::Run(ticket, events)) => {
                let done = self.step(ticket, events).await;
                self.or_stall(ticket, done)?;
            }
            Some(Effect::Commit(ticket, image)) => self.commit(ticket, image).await?,
            Some(Effect::Restore(ticket, state)) => {
                let done = self.restore(ticket, state).await;
                self.or_stall(ticket, done)?;
            }
            Some(Effect::Send(output)) => self.send(output).await?,
            Some(Effect::Aside(aside)) => self.aside(&aside),
            None => return Ok(false),
        }
        Ok(true)
    }

    /// A daemon whose work got no thread stands still. It does not end, as a volatile one would lose its state.
    fn or_stall(&self, ticket: Ticket, done: Result<(), DaemonError>) -> Result<(), DaemonError> {
        if !matches!(done, Err(DaemonError::Hangs)) {
            return done;
        }
        let was_stalled = {
            let mut state = self.shared.state();
            state.cell.handle_stalled(ticket);
            mem::replace(&mut state.is_stalled, true)
        };
        self.shared.wake();
        if !was_stalled {
            self.stir();
            tracing::error!(daemon = %self.shared.name, "a daemon stands still: four threads of its kind hang");
            self.write(|all| all.write(self.shared.wall(), "it stands still: four threads of its kind hang"));
        }
        Ok(())
    }

    /// Has groups look again, as the daemon has arrived, stands still or goes on: it may be a replica.
    pub(super) fn stir(&self) {
        if !self.shared.title().terms.is_durable
            && let Some(kind) = self.mesh.inner.daemons.kind(D::kind())
        {
            kind.change(|guests| guests.room.stir());
        }
    }

    /// The daemon is given away. Only one that is stalled or held has not dealt with all that it got.
    pub(super) fn leave_undone(&self) {
        let (events, callers) = {
            let mut state = self.shared.state();
            (state.undone(), mem::take(&mut state.callers))
        };
        for caller in callers.values() {
            _ = caller.try_send(Err(Refused::moved()));
        }
        if events > 0 {
            tracing::error!(daemon = %self.shared.name, events, "a daemon moves without the events that wait");
            let line = format!("it moves without the last {events} events, unless a publisher keeps them");
            self.write(|all| all.write(self.shared.wall(), &line));
        }
    }

    /// The daemon goes on here with this image. Its channels are to drop nothing that it says from now on, though a copy from a restored
    /// directory may have used the same numbers.
    pub(super) fn begin_stay(&self, image: &mut Image) {
        for channel in &self.channels {
            let epoch = self.shared.title().chain.deed().epoch;
            image.sequence = image.sequence.max(channel.reincarnate(epoch));
        }
    }

    /// The daemon has left. Nothing of this stay holds for the next one, whose cell numbers its calls anew.
    pub(super) fn end_stay(&mut self) {
        self.sources.clear();
        (self.value, self.pace) = (None, Lazy::default());
    }

    /// The image with which the daemon leaves this host, or ends: it notes the sources of which something waits. `None`: nothing does.
    /// Nothing changes here: a move may still fail.
    pub(super) fn put_off(&self) -> Option<Arc<Image>> {
        let waiting = self.waiting();
        if waiting.is_empty() {
            return None;
        }
        let mut image = Image::clone(self.shared.state().cell.image());
        for (source, at) in &waiting {
            image.cursors.put_off(source, *at);
        }
        Some(Arc::new(image))
    }

    /// Waits until its channels keep what they were given. Answers an image without those outputs, if it has any.
    pub(super) async fn without_kept(&mut self, image: &Image) -> Option<Arc<Image>> {
        while let Some((number, at)) = self.pace.leaving.pop_front() {
            _ = self.channels[at].kept(number).await;
        }
        let is_kept = |output: &Output| {
            let name = channel_of(&self.publishes, &output.to);
            self.channels.iter().any(|it| Some(it.name()) == name && it.is_kept(output.sequence))
        };
        let outbox: VecDeque<_> = image.outbox.iter().filter(|output| !is_kept(output)).cloned().collect();
        (outbox.len() < image.outbox.len()).then(|| Arc::new(Image { outbox, ..image.clone() }))
    }

    /// Ends the task of a daemon with a standby. Its log gets those sources without an image, which would not count any more.
    pub(super) fn resign(self) {
        if let Some(pen) = &self.pen {
            pen.put_off(self.waiting());
        }
    }

    /// See [`intake::waiting`].
    fn waiting(&self) -> Vec<(Source, Position)> {
        let mut unread = Vec::new();
        for (part, subscription) in &self.sources {
            for ((by, name), at, is_news) in subscription.waiting() {
                unread.push((Source { by, name: String::from(&*name), part: part.clone() }, at, is_news));
            }
        }
        let state = self.shared.state();
        intake::waiting(&state.cell, &unread)
    }

    /// Whether the cell is frozen, and its channels keep all that it said. Ask when there is no work.
    pub(super) fn is_still(&self) -> bool {
        self.shared.state().cell.phase() == Phase::Frozen && self.pace.leaving.is_empty()
    }

    /// What the cell wants done. `Err`: it is over.
    fn next(&self) -> Result<Option<Effect<Event>>, DaemonError> {
        let mut state = self.shared.state();
        // In the pause of a move it stays frozen.
        if state.is_stalled && !self.is_paused && !self.mesh.inner.hosts.hangs(D::kind()) {
            state.is_stalled = false;
            state.cell.thaw(self.shared.now());
            drop(state);
            self.stir();
            state = self.shared.state();
        }
        let effect = state.cell.poll_effect();
        if self.wanted.is_closed() {
            // From now on it takes nothing, and ends when it has dealt with what it was told, or cannot.
            state.close();
            let is_done = state.cell.told().next().is_none();
            if (is_done || state.stands_still()) && matches!(effect, None | Some(Effect::Run(..))) {
                if !is_done {
                    state.end = Some(Box::new(state.why_still()));
                }
                return Err(DaemonError::Ended);
            }
        }
        Ok(effect)
    }

    async fn step(
        &mut self,
        ticket: Ticket,
        events: Arc<Vec<net_proto::daemon::Event<Event>>>,
    ) -> Result<(), DaemonError> {
        let (crew, progress) = (self.crews().steps.clone(), Arc::new(Progress::default()));
        if crew.is_stuck() {
            return Err(DaemonError::Hangs);
        }
        let value = match self.value.take() {
            Some(value) => value,
            None => {
                let state = self.shared.state().cell.image().state.clone();
                Box::pin(self.revive(state)).await?
            }
        };
        let (publishes, slice) = (self.publishes.clone(), self.pace.slice);
        let (runtime, seen) = (self.shared.runtime.clone(), progress.clone());
        let size = self.shared.state().cell.image().state.len();
        let clock = self.shared.clock.clone();
        let step = Step { value, size, events, publishes, slice, runtime, clock, progress };
        let done = crew.run(slice + BUDGET, move |shift| step.run(|| shift.is_long())).await;
        let (now, lines) = (self.shared.now(), mem::take(&mut *seen.lines()));
        if !lines.is_empty() {
            self.write(|all| all.append(lines));
        }
        let has_hung = matches!(done, Err(Undone::Late));
        let why = match done {
            Ok(Ok(done)) => {
                (self.value, self.pace.answers) = (Some(done.value), done.answers);
                let mut state = self.shared.state();
                state.steps += 1;
                state.events += done.heard;
                state.cell.handle_ran(now, ticket, done.ran);
                return Ok(());
            }
            Ok(Err(why)) if seen.lacks_name() && self.may_hold(seen.at()) => {
                self.hold(ticket, &why);
                return Ok(());
            }
            Ok(Err(why)) => why,
            Err(Undone::Panicked) => "it panicked when its value was dropped".into(),
            Err(Undone::Late) => "it took more than 5 s".into(),
            Err(Undone::Hangs) => return Err(DaemonError::Hangs),
        };
        tracing::warn!(daemon = %self.shared.name, %why, "the code of a daemon failed at an event");
        self.write(|all| all.write(self.shared.wall(), &format!("a step failed: {why}")));
        let mut state = self.shared.state();
        state.errors += 1;
        if seen.behind() > 0 {
            state.cell.handle_spoilt(now, ticket, seen.behind());
        } else if has_hung {
            state.cell.handle_hung(now, ticket, seen.at(), &why);
        } else {
            state.cell.handle_failed(now, ticket, seen.at(), &why);
        }
        Ok(())
    }

    /// Whether this event of the step can wait for other settings. Only a durable daemon gets any, and only those that were signed for a move,
    /// or that its program has not said, can be older than its code. What it is told or asked would not outlast the change, unless it has a
    /// standby; and no caller is to wait.
    fn may_hold(&self, at: usize) -> bool {
        let state = self.shared.state();
        let can_wait = state.cell.waiting().nth(at).is_some_and(|it| {
            !matches!(it.from, Origin::Told(_)) && !matches!(it.what, Some(Event::Called { .. }))
        });
        let is_durable = self.store.is_some() || self.pen.is_some();
        let has_moved = self.store.is_some() && state.title.get().terms.patron().is_some();
        can_wait && is_durable && (has_moved || !self.is_said)
    }

    /// Nothing of the step counts, and no event is blamed: but for what the daemon was told, all wait until it is spawned again, or moves.
    fn hold(&self, ticket: Ticket, why: &str) {
        {
            let mut state = self.shared.state();
            state.cell.handle_held(self.shared.now(), ticket);
            state.errors += 1;
        }
        self.shared.wake();
        tracing::error!(daemon = %self.shared.name, %why, "a daemon is held until it is spawned with new settings");
        let line = format!("it is held until it is spawned with new settings: {why}");
        self.write(|all| all.write(self.shared.wall(), &line));
    }

    /// Adds to its lines.
    fn write(&self, add: impl FnOnce(&mut Lines)) {
        let mut state = self.shared.state();
        let lines: &mut Lines = state.lines.get_or_insert_default();
        add(lines);
        if let Some(store) = &self.store {
            lines.save(store, self.shared.id);
        }
    }

    async fn revive(&mut self, state: Bytes) -> Result<D, DaemonError> {
        let (crews, name) = (self.crews(), self.shared.name.clone());
        read_state(crews, name, move |name| revive::<D>(name, &state)).await?
    }

    async fn restore(&mut self, ticket: Ticket, state: Bytes) -> Result<(), DaemonError> {
        self.pace.answers.clear();
        self.value = None;
        self.value = Some(self.revive(state).await?);
        self.shared.state().cell.handle_restored(self.shared.now(), ticket);
        Ok(())
    }

    async fn commit(&mut self, ticket: Ticket, image: Arc<Image>) -> Result<(), DaemonError> {
        let begin = self.shared.runtime.now();
        if let Some(store) = &self.store {
            let blob = self.shared.blob(self.shared.dated(image)).await?;
            store.commit(self.shared.id, &blob).await?;
        } else if let Some(pen) = &mut self.pen {
            // Its future is large, and most daemons never need it.
            Box::pin(pen.commit(self.shared.dated(image), &self.pace.answers)).await?;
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
        if !self.sources.is_empty() && !self.shared.state().owes_room() {
            self.gather()?;
        }
        self.shared.wake();
        Ok(())
    }

    /// Publishes what was committed.
    async fn send(&mut self, output: Output) -> Result<(), DaemonError> {
        if self.pen.is_some() {
            self.shared.state().cell.handle_delivered(self.shared.now(), output.sequence);
            return Ok(());
        }
        // By the order of its terms: channels that are open from an earlier stay may have another one.
        let name = channel_of(&self.publishes, &output.to);
        let at = self.channels.iter().position(|channel| Some(channel.name()) == name);
        let Some((at, channel)) = at.and_then(|at| Some((at, self.channels.get(at)?))) else {
            // Both the step and the start of the daemon look for that.
            return Err(DaemonError::Unsent { name: String::from(&*self.shared.name), to: output.to });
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
        tracing::error!(daemon = %self.shared.name, ?from, %why, "a daemon goes on without an event");
        let line = format!("it goes on without an event: {why}");
        self.write(|all| all.write(self.shared.wall(), &line));
        let Origin::Told(number) = from else { return };
        let caller = self.shared.state().callers.remove(number);
        if let Some(caller) = caller {
            _ = caller.try_send(Err(Refused::new(format!("the daemon fails at this: {why}"))));
        }
    }

    /// Whether [`Self::wait`] would wait for nothing but a ring.
    pub(super) fn awaits_ring(&self) -> bool {
        let state = self.shared.state();
        self.sources.is_empty()
            && self.pace.leaving.is_empty()
            && !state.is_stalled
            && state.cell.poll_timeout().is_none()
    }

    /// Waits until there may be something to do, and no longer than this.
    pub(super) async fn wait(&mut self, until: Option<Instant>) -> Result<(), DaemonError> {
        let (due, has_room, looks) = {
            let state = self.shared.state();
            let looks = state.is_stalled.then(|| self.shared.runtime.now() + LOOKS);
            (state.cell.poll_timeout(), !self.is_paused && state.cell.has_room(self.room()), looks)
        };
        let Self { shared, wanted, sources, roll, channels, pace, .. } = self;
        let (runtime, now) = (&*shared.runtime, shared.now());
        let is_over = wanted.is_closed();
        let reads = has_room && !is_over && !sources.is_empty();
        let called = roll.as_mut().filter(|_| reads).map(|roll| roll.until(runtime.now()));
        let rung = wanted.rung();
        let due = due.map(|due| runtime.now() + Duration::from_micros(due.saturating_sub(now)));
        let timer = async {
            let Some(due) = due.into_iter().chain(until).chain(looks).chain(called).min() else {
                return pending().await;
            };
            rt::sleep_until(runtime, due).await;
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
            Ok(_) => {
                self.shared.state().cell.handle_timeout(self.shared.now());
                if called.is_some_and(|called| called <= self.shared.runtime.now()) {
                    self.gather()?;
                }
            }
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

    /// Bytes that have to be free in the cell before it takes from a channel. The inputs of a log keep a share of their own.
    const fn room(&self) -> usize {
        MAX_EVENT as usize * if self.pen.is_some() { 2 } else { 1 }
    }

    /// Whether the cell takes anything of its channels now.
    fn may_take(&self) -> bool {
        !self.is_paused
            && !self.sources.is_empty()
            && !self.wanted.is_closed()
            && self.shared.state().cell.has_room(self.room())
    }

    /// Takes what the channels have by now.
    pub(super) fn gather(&mut self) -> Result<(), DaemonError> {
        if self.roll.is_some() && self.may_take() {
            self.call_the_roll()?;
        }
        for _ in 0..GATHER {
            if !self.may_take() {
                break;
            }
            let next = next_item(&mut self.sources, &mut self.pace.turn).now_or_never();
            let Some(item) = next else { break };
            self.take(item.ok_or(DaemonError::Ended)?)?;
        }
        Ok(())
    }

    /// Tells people if a publisher keeps its events from the daemon, whose code hears nothing of that.
    fn note_refusal(&self) {
        let now = self.sources.iter().find_map(|(_, source)| source.refusal()).map(Box::new);
        let before = mem::replace(&mut self.shared.state().refused, now.clone());
        if before != now
            && let Some(why) = now
        {
            tracing::warn!(daemon = %self.shared.name, %why, "a daemon goes on without the events of a publisher");
            self.write(|all| all.write(self.shared.wall(), &why.to_string()));
        }
    }

    /// Gives the cell what a channel had.
    fn take(&mut self, (at, item): (usize, Item)) -> Result<(), DaemonError> {
        let (part, source) = &self.sources[at];
        if !matches!(item, Item::Event(_)) {
            tracing::debug!(daemon = %self.shared.name, ?item, "news of what a daemon reads");
            self.note_refusal();
        }
        if let Some(roll) = &mut self.roll {
            let state = self.shared.state();
            roll.hear(state.cell.cursors(), part, &item, source.life());
            if roll.will_tell(state.cell.cursors(), part, &item) {
                return Ok(());
            }
        }
        let wall = self.shared.runtime.wall().unix;
        let news = News::of(self.shared.state().cell.cursors(), part, (item, source), wall);
        news.map_or(Ok(()), |news| self.give(news))
    }

    /// Tells the cell of the sources that went while it was not reading, when they have had their time to come.
    fn call_the_roll(&mut self) -> Result<(), DaemonError> {
        let now = self.shared.runtime.now();
        let Some(roll) = self.roll.take_if(|roll| roll.until(now) <= now) else { return Ok(()) };
        let reads: Vec<&str> = self.sources.iter().map(|(part, _)| part.as_str()).collect();
        let absent = roll.absent(self.shared.state().cell.cursors(), &reads);
        absent.into_iter().try_for_each(|news| self.give(news))
    }

    fn give(&mut self, News { from, change, what }: News) -> Result<(), DaemonError> {
        let len = if let Some(Event::Published(event)) = &what { event.bytes.len() } else { 0 };
        let mut state = self.shared.state();
        if change == Change::Left || state.cell.cursors().has_room(&from.0) {
            // There is room: only this task takes the last of it.
            let taken = state.cell.handle_change(self.shared.now(), from, change, what, len);
            return taken.map_err(|_| DaemonError::Sources);
        }
        if what.is_none() {
            return Ok(());
        }
        // The image has no room for its position. Whoever may publish must not be able to end the daemon by that.
        let lost = Event::Lost { publisher: from.0.by, channel: from.0.name.into() };
        _ = state.cell.handle_told(self.shared.now(), lost, 0);
        drop(state);
        if !mem::replace(&mut self.is_crowded, true) {
            let why = DaemonError::Sources;
            tracing::warn!(daemon = %self.shared.name, %why, "a daemon goes on without the events of further channels");
            self.write(|all| all.write(self.shared.wall(), &why.to_string()));
        }
        Ok(())
    }
}

/// Has a daemon answer a call.
async fn ask(to: Weak<Shared>, caller: Caller, body: Vec<u8>) -> Answer {
    let (back, answer) = async_channel::bounded(1);
    let len = body.len();
    let daemon = to.upgrade().ok_or_else(Refused::busy)?;
    let event = Event::Called { from: caller.id(), bytes: body.into() };
    let told = daemon.put(move |_| event, len, Some(back)).await;
    told.map_err(|why| match why {
        DaemonError::TooLarge { .. } => Refused::new(why.to_string()),
        DaemonError::Moved { .. } => Refused::moved(),
        DaemonError::Halted(_) => Refused::not_found(),
        // Nothing happened, and the daemon may be elsewhere.
        _ => Refused::busy(),
    })?;
    drop(daemon);
    // The daemon ended, and nobody knows whether it had dealt with this.
    answer.recv().await.unwrap_or_else(|_| Err(Refused::ended()))
}

/// What one of the sources has next, and which; `None`: the mesh has ended. Dropping the future takes nothing.
async fn next_item(sources: &mut [(String, Subscription)], turn: &mut usize) -> Option<(usize, Item)> {
    poll_fn(|cx| {
        for _ in 0..sources.len() {
            *turn = (*turn + 1) % sources.len();
            if let Poll::Ready(item) = sources[*turn].1.poll_item(cx) {
                return Poll::Ready(item.map(|item| (*turn, item)));
            }
        }
        Poll::Pending
    })
    .await
}
