//! The seat of a daemon on a node: one task, which drives its hand-over, and its cell while it is here.
//!
//! A seat is there before the daemon arrives, and stays after it has left, for as long as it has a handle: subscribers may not have all that
//! the daemon said here. `source` has what it does to pass the daemon on, `target` what it does to get it, and `forced`
//! what it does about a force; `halted` keeps a daemon within the rights of its patron.

mod forced;
mod halted;
mod source;
mod target;

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use net_proto::authority::covers;
use net_proto::codec::Wire;
use net_proto::daemon::{Cell, Image, Lazy};
use net_proto::handover::{Chain, Effect, Handover, Resting, Standing, Title};
use net_proto::identity::EntityId;
use net_proto::mesh::index::caps;
use net_shell::wait::Turn;

use super::courier::Courier;
use super::hosted::{Handle, Hosted};
use super::life::{Claim, Stay};
use super::lines::Lines;
use super::plan::{Past, Plan};
use super::shared::{Gate, Kept, Mail, Mover, Shared};
use super::tags::{announce, count};
use super::task::Task;
use super::{Daemon, DaemonError, Result};
use crate::Mesh;
use crate::channel::ChannelError;
use crate::hosts::Blob;
use crate::log::LogError;
use crate::rt::{self, Instant};

/// For so long after a daemon has left, its callers are told so: the mesh may not show its new host yet.
const REDIRECTS: Duration = Duration::from_secs(5);
/// For so long a host keeps the channels of a daemon that has left; anew after a restart that cuts this short.
const LINGERS: Duration = Duration::from_secs(600);
/// For so long a seat without handles goes on telling the new owner.
const OWES: Duration = Duration::from_secs(60);
/// For so long a durable daemon that ends tries to note that its outputs have left.
const NOTES: Duration = Duration::from_secs(1);

/// Starts the seat of a daemon. [`Hosted::begun`] says how that went.
pub(super) fn start<D: Daemon>(mesh: &Mesh, claim: Claim, plan: Plan) -> Hosted {
    let (life, runtime) = (claim.life.clone(), mesh.rt());
    let Plan { mut title, past, store, is_passing, is_said } = plan;
    // Its next host needs code as new as that which runs it, also if this is older than what ran it before. An image that was given away
    // keeps the version of that time.
    if title.standing.owns() && title.terms.version != D::VERSION {
        Arc::make_mut(&mut title).terms.version = D::VERSION;
    }
    let memory = store.as_ref().map_or(mesh.inner.daemons.memory(), |store| store.memory);
    let stored = (!matches!(past, Past::Offered)).then(|| (title.chain.deed(), title.standing));
    let shared = Shared::new(runtime.clone(), title, &claim);
    shared.state().memory = memory;
    shared.state().is_passing = is_passing;
    let handle = Handle {
        mesh: Arc::downgrade(&mesh.inner),
        shared: shared.clone(),
        life: life.clone(),
        turn: Turn::default(),
    };
    let hosted = Hosted { handle: Arc::new(handle) };
    mesh.inner.daemons.enter(&hosted);
    let mut task = Task::new(mesh.clone(), shared, life, store);
    task.is_said = is_said;
    let seat = Box::new(Seat::<D> {
        task,
        handover: Lazy::from(Handover::new(memory, stored)),
        is_freezing: false,
        is_taking: false,
        stay: None,
        mover: None,
        courier: None,
        errand: None,
        stage: None,
        shown: None,
        watch: None,
        left: None,
        unwanted: None,
        is_idle: false,
        _claim: claim,
    });
    runtime.spawn("net daemon", Box::pin(live(seat, past)));
    hosted
}

/// The task of a seat. All that it may do takes some KiB, so that is there only while it has something to do.
async fn live<D: Daemon>(mut seat: Box<Seat<D>>, past: Past) {
    let mut past = Some(past);
    loop {
        let busy = Box::pin(rt::enter(seat.task.mesh.rt(), Box::pin(seat.run(past.take()))));
        let Some(idle) = busy.await else { return };
        seat = idle;
        seat.handover.shrink_to_seed(Handover::resting);
        seat.task.shrink();
        seat.task.wanted.rung().await;
    }
}

struct Seat<D: Daemon> {
    task: Task<D>,
    /// That of a daemon that runs here and stays takes a fifth of its room.
    handover: Lazy<Handover, Resting>,
    /// The hand-over waits for the daemon to stand still.
    is_freezing: bool,
    /// The daemon was given to this node, which has not stored that yet.
    is_taking: bool,
    /// There while the daemon is here.
    stay: Option<Stay>,
    mover: Option<Box<Mover>>,
    /// There during a move.
    courier: Option<Courier>,
    /// The question under way.
    errand: Option<rt::Task<()>>,
    stage: Option<Box<target::Stage<D>>>,
    /// The force, or the later chain, that the hand-over deals with.
    shown: Option<Box<Chain>>,
    /// There while a daemon is here that is somebody else's.
    watch: Option<Box<halted::Watch>>,
    /// When the daemon left, unless that is long ago.
    left: Option<Instant>,
    /// Since when it has no handle.
    unwanted: Option<Instant>,
    /// It has nothing to do until somebody rings.
    is_idle: bool,
    /// Another daemon of this name may begin when this is gone, which is the last of all.
    _claim: Claim,
}

impl<D: Daemon> Drop for Seat<D> {
    /// However it ends, somebody may wait.
    fn drop(&mut self) {
        {
            let mut state = self.task.shared.state();
            state.close();
            state.is_over = true;
            // Nobody answers them any more.
            state.callers.clear();
            state.mail.clear();
        }
        self.task.shared.wake();
        self.errand.iter().for_each(rt::Task::abort);
        self.withdraw_tags();
        self.vacate();
        self.keep_tags(0);
        self.dismiss();
    }
}

impl<D: Daemon> Seat<D> {
    /// Begins, if it is told with what, and goes on until it is idle. `None`: it is over.
    async fn run(mut self: Box<Self>, past: Option<Past>) -> Option<Box<Self>> {
        let mut done = Ok(());
        if let Some(past) = past {
            done = Box::pin(self.begin(past)).await;
            if done.is_ok() {
                self.note_failure(None);
                self.task.wanted.begin();
                self.proclaim();
            }
        }
        let has_begun = done.is_ok();
        while done.is_ok() {
            if mem::take(&mut self.is_idle) {
                return Some(self);
            }
            done = self.turn().await;
        }
        match done {
            // The mesh has ended.
            Ok(())
            | Err(DaemonError::Log(LogError::Closed) | DaemonError::Channel(ChannelError::Shutdown)) => {}
            Err(DaemonError::Ended) => {
                let noted = if has_begun { Box::pin(self.note_rest()).await } else { Ok(()) };
                if let Err(why) = noted.and(self.note_stop().await) {
                    self.task.shared.state().end = Some(Box::new(why));
                }
                self.task.wanted.note_stored();
                self.task.flush().await;
            }
            Err(why) => {
                if has_begun {
                    tracing::error!(daemon = %self.task.shared.name, %why, "a daemon has ended");
                }
                self.note_failure(Some(why.clone()));
                self.task.shared.state().end = Some(Box::new(why));
            }
        }
        None
    }

    /// A durable daemon that ends while events wait hears of them when it goes on, also if they do not come again. And what has left
    /// is not [unsent](DaemonError::Unsent) then.
    async fn note_rest(&mut self) -> Result<()> {
        let (shared, store) = (self.task.shared.clone(), self.task.store.clone());
        let Some(store) = store.filter(|_| self.stay.is_some()) else { return Ok(()) };
        let commit = |image: Arc<Image>| {
            let (shared, store) = (&shared, &store);
            async move { store.commit(shared.id, &shared.blob(shared.dated(image)).await?).await }
        };
        let put_off = self.task.put_off();
        if let Some(image) = put_off.clone() {
            match commit(image).await {
                Ok(()) => {}
                // The mesh has ended.
                Err(LogError::Closed) => return Ok(()),
                Err(why) => return Err(why.into()),
            }
        }
        let last = put_off.unwrap_or_else(|| shared.state().cell.image().clone());
        // Nothing is lost without that, so a disk that is full does not hold the end up.
        let sent = async {
            if let Some(image) = self.task.without_kept(&last).await {
                _ = commit(image).await;
            }
        };
        _ = rt::timeout(NOTES, sent).await;
        Ok(())
    }

    /// A daemon that came from elsewhere and was told to stop does not begin again with its node. Any other one is still to run, so the
    /// host of its kind does not leave with it, unless it is halted.
    async fn note_stop(&mut self) -> Result<()> {
        let (title, is_stopped) = (self.task.shared.title(), self.task.shared.state().is_stopped);
        if title.standing != Standing::Here || title.chain.deed().epoch == 1 {
            return Ok(());
        }
        let is_halted = self.task.shared.state().halt.is_some();
        if is_stopped {
            self.entitle(Title { standing: Standing::Stopped, ..(*title).clone() }, None).await?;
        } else if !is_halted {
            self.note_failure(Some(DaemonError::Ended));
        }
        Ok(())
    }

    async fn begin(&mut self, past: Past) -> Result<()> {
        let (shared, store) = (self.task.shared.clone(), self.task.store.clone());
        let (title, is_born) = (shared.title(), matches!(past, Past::Born(_)));
        let (blob, image) = match (past, &store) {
            (Past::Offered, _) => return Ok(()),
            (Past::Born(image), _) => (None, *image),
            (Past::Known, Some(store)) if title.standing != Standing::Gone => {
                store.load(shared.id).await.map(|(blob, image)| (Some(blob), image))?
            }
            (Past::Known, _) => (None, Image::default()),
        };
        if !self.handover.may_run() {
            shared.state().frozen = blob.map(Arc::new);
            self.left = Some(shared.runtime.now());
            // Channels on which nobody is owed anything stay closed: a daemon that runs here may have their names.
            let is_owed = match title.standing {
                Standing::Gone => store.as_ref().is_some_and(|store| store.lingers(&title)),
                _ => image.sequence > 0,
            };
            self.task.has_said = is_owed;
            // Nothing else depends on that.
            if is_owed && let Err(why) = self.task.open(&title.terms).await {
                tracing::warn!(daemon = %shared.name, %why, "what a daemon said before it left cannot be read");
            }
            return Ok(());
        }
        let has_way = |to: &str| title.terms.publishes.iter().any(|names| covers(names, to));
        if let Some(output) = image.outbox.iter().find(|output| !has_way(&output.to)) {
            return Err(DaemonError::Unsent { name: title.chain.name().into(), to: output.to.clone() });
        }
        // What it has said here leaves from here, and is read here.
        shared.state().is_passing &= image.sequence == 0;
        self.task.has_said = image.sequence > 0;
        if !self.is_passing() {
            self.task.patron(&title.terms);
            self.task.open(&title.terms).await?;
            self.task.subscribe(&title.terms, &image).await?;
        }
        Title::decode_exact(&title.to_vec())
            .map_err(|why| DaemonError::Settings(format!("too much is said of the daemon: {why}")))?;
        self.settle(image, None).await?;
        if !self.is_passing() {
            self.task.serve(&title.terms).await?;
        }
        if self.task.wanted.is_closed() {
            return Err(DaemonError::Ended);
        }
        if let Some(store) = store.filter(|store| store.title(&shared.id).as_ref() != Some(&title)) {
            let first = shared.state().cell.image().clone();
            let blob = if is_born { Some(Blob::of(first).await?) } else { None };
            store.entitle(&title, blob.as_ref()).await?;
        }
        self.vouch().await?;
        self.open_up();
        Ok(())
    }

    /// The daemon is here from now on, with this image. `time` is as for [`Shared::set_clock`].
    async fn settle(&mut self, mut image: Image, time: Option<u64>) -> Result<()> {
        self.task.begin_stay(&mut image);
        self.task.shared.set_clock(&image, time);
        (self.stay, self.left, self.task.is_paused) =
            (Some(self.task.wanted.stay()), None, self.is_passing());
        {
            let mut state = self.task.shared.state();
            state.cell = Cell::new(state.title.get().chain.deed().epoch, image);
            (state.events, state.steps, state.errors) = (0, 0, 0);
            state.refused = None;
            state.lines = self.task.store.as_ref().and_then(|store| Lines::load(store, self.task.shared.id));
            if state.is_passing {
                state.cell.freeze(0);
            }
        }
        self.task.begin().await
    }

    /// Lets in what the daemon is told, and says its tags.
    fn open_up(&self) {
        let title = self.task.shared.title();
        let tags = &title.terms.tags;
        if !self.is_passing() {
            self.keep_tags(count(&title.terms));
            self.task.shared.set_gate(Gate::Open);
            if !tags.is_empty() && self.watch.as_ref().is_none_or(|watch| !watch.is_halted) {
                announce(&self.task.mesh, &self.part(), tags);
            }
        }
    }

    /// Notes how many tags of the node it takes from now on.
    fn keep_tags(&self, count: usize) {
        self.task
            .mesh
            .inner
            .daemons
            .keep_tags(self.task.shared.id, if self.task.is_guest { count } else { 0 });
    }

    fn withdraw_tags(&self) {
        if self.stay.is_some() && !self.is_passing() && !self.task.shared.title().terms.tags.is_empty() {
            announce(&self.task.mesh, &self.part(), &caps());
        }
    }

    /// The part of the node that says its tags. It comes behind all others, so it overrules none.
    fn part(&self) -> String {
        format!("tenant {}", self.task.shared.id)
    }

    /// Does one thing, or waits for one. `Err`: it is over.
    async fn turn(&mut self) -> Result<()> {
        let now = self.task.shared.runtime.now();
        self.tend(now).await?;
        if self.task.wanted.is_closed() && !self.handover.may_run() {
            let since = *self.unwanted.get_or_insert(now);
            if !self.handover.is_given() || now >= since + OWES || self.task.mesh.inner.daemons.is_closed() {
                return Err(DaemonError::Ended);
            }
        }
        if self.is_halted() {
            return Box::pin(self.heed()).await;
        }
        if self.handover.may_run() {
            if self.is_freezing {
                let mut state = self.task.shared.state();
                if state.cell.is_drained() {
                    state.cell.freeze(self.task.shared.now());
                }
            }
            if self.task.work().await? {
                return Ok(());
            }
            if self.is_freezing && self.task.is_still() {
                return self.frozen().await;
            }
        }
        let lingers = self.linger(now);
        let until = self.handover.poll_timeout().into_iter().chain(lingers).min();
        self.is_idle = until.is_none() && self.task.awaits_ring();
        if self.is_idle { Ok(()) } else { self.task.wait(until).await }
    }

    /// Gives up what a daemon that has left needs no longer. Answers when to look again.
    fn linger(&mut self, now: Instant) -> Option<Instant> {
        let left = self.left.filter(|_| self.handover.is_away())?;
        if now < left + REDIRECTS {
            return Some(left + REDIRECTS);
        }
        self.task.served = None;
        if now < left + LINGERS {
            return Some(left + LINGERS);
        }
        self.left = None;
        self.task.store.iter().for_each(|store| store.end_lingering(&self.task.shared.title()));
        self.dismiss();
        None
    }

    /// Gives the hand-over what has happened, and does what it wants.
    async fn tend(&mut self, now: Instant) -> Result<()> {
        if self.task.wanted.is_closed() || self.mover.as_ref().is_some_and(|mover| mover.wanted.is_closed()) {
            self.handover.handle_cancel();
        }
        loop {
            self.drive().await?;
            let mail = self.task.shared.state().mail.pop_front();
            let Some(mail) = mail else { break };
            let now = self.task.shared.runtime.now();
            match mail {
                Mail::Move(to, mover) => self.begin_move(to, mover),
                Mail::Follow(mover) => self.follow(mover),
                Mail::Answered(from, attempt, answer) => match *answer {
                    Ok(answer) => Box::pin(self.answered(from, attempt, answer)).await?,
                    Err(why) => self.handover.handle_silence(now, attempt, why),
                },
                Mail::Asked { from, request, is_allowed, back } => {
                    // Its future is large, and most seats never need it.
                    let answer = Box::pin(self.asked(from, *request, is_allowed)).await?;
                    _ = back.try_send(answer);
                }
                Mail::Outrun(chain) => Box::pin(self.outrun(chain)).await?,
                Mail::Grants(grants) => Box::pin(self.keep_grants(grants)).await?,
            }
        }
        self.handover.handle_timeout(now);
        self.drive().await?;
        self.task.shared.state().is_away = self.handover.is_away();
        Ok(())
    }

    async fn drive(&mut self) -> Result<()> {
        while let Some(effect) = self.handover.poll_effect() {
            match effect {
                Effect::Ask(to, attempt, question) => self.ask(to, attempt, question),
                Effect::Cancel(to, attempt) => self.cancel(to, attempt),
                Effect::Freeze => self.freeze()?,
                Effect::Thaw => self.thaw(),
                Effect::Give(deed) => Box::pin(self.give(deed)).await?,
                Effect::Release => Box::pin(self.release()).await?,
                Effect::Progress(progress) => self.tell(Ok(progress)),
                Effect::Failed(to, why) => self.tell(Err(DaemonError::Move { to, why })),
                Effect::Take(_) => Box::pin(self.take()).await?,
                Effect::Start => Box::pin(self.arrive()).await?,
                Effect::Yield(_) => Box::pin(self.give_way()).await?,
                Effect::Discard => self.discard(),
            }
        }
        Ok(())
    }

    /// Keeps a title, with the image that it names. `Ok`: that of a durable daemon is durable.
    async fn entitle(&mut self, title: Title, blob: Option<&Blob>) -> Result<()> {
        let title = Arc::new(title);
        match &self.task.store {
            Some(store) => store.entitle(&title, blob).await?,
            None => self.task.mesh.inner.daemons.entitle(&title),
        }
        self.task.shared.state().title = Kept::Whole(title);
        Ok(())
    }

    fn is_passing(&self) -> bool {
        self.task.shared.state().is_passing
    }

    fn me(&self) -> EntityId {
        self.task.mesh.id()
    }

    /// The daemon takes no room here any more, but for the tags of its channels.
    fn vacate(&self) {
        self.keep_tags(self.task.channels());
        let id = self.task.shared.id;
        self.task.store.iter().for_each(|store| store.unstage(&id));
        if let Some(kind) = self.task.mesh.inner.daemons.kind(D::kind()) {
            kind.give_back(&id);
        }
    }

    /// The host of its kind does not leave with a durable daemon that has failed, and its program ends. One that was being taken may have no title yet.
    fn note_failure(&self, why: Option<DaemonError>) {
        let id = self.task.shared.id;
        if self.task.store.as_ref().is_some_and(|store| self.is_taking || store.title(&id).is_some()) {
            self.task.mesh.inner.daemons.note_failure(id, &self.task.shared.name, why);
        }
    }

    /// The host of its kind keeps this seat no longer.
    fn dismiss(&self) {
        if let Some(kind) = self.task.mesh.inner.daemons.kind(D::kind()) {
            kind.dismiss(&self.task.shared.id);
        }
    }
}
