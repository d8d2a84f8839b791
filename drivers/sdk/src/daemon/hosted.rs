//! The handle of a daemon on the node where it runs.

use std::collections::BTreeSet;
use std::fmt;
use std::future::{Future, IntoFuture, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use bytes::Bytes;
use futures_core::Stream;
use net_proto::codec::Wire;
use net_proto::handover::{DaemonId, Failure, Progress, Standing, Terms};
use net_proto::identity::EntityId;
use net_proto::mesh::index::Predicate;
use net_proto::placement::{place, spread, zone};
use net_shell::wait::Turn;
use serde::Serialize;

use super::life::Life;
use super::shared::{Gate, Mail, Mover, Shared};
use super::told::Draft;
use super::{Aside, DaemonError, Event, Line, Result, titles};
use crate::mesh::{Inner, News};
use crate::{Mesh, rt};

/// A daemon is offered to no more nodes when so many have not answered in time: each of them costs a wait, which a refusal does not.
const SILENT: usize = 16;
/// How long a node that has just started waits to hear of hosts.
const HEARS: Duration = Duration::from_secs(10);
/// How long a stop waits for the end of a move that is committed,
const AWAITS: Duration = Duration::from_secs(60);
/// and how often it looks.
const LOOKS: Duration = Duration::from_millis(10);

/// Each node of the mesh, the best host for a daemon first: with the smallest share that would stay free there of all that the daemon needs,
/// in thousandths, or with why it is out.
pub type Verdicts = Vec<(EntityId, Result<u32, Failure>)>;

/// What the index says of each node. `key` stands for the daemon.
pub(super) async fn verdicts(mesh: &Mesh, key: u64, name: &str, terms: &Terms) -> Verdicts {
    let mut nodes = Vec::new();
    for node in mesh.nodes() {
        let said = mesh.caps_of(node).filter(|_| mesh.trace_node(node, Predicate::default()).fits);
        let is_barred = said.is_some() && !mesh.lets_host(node, name).await;
        nodes.push((node, if is_barred { Err(Failure::Barred) } else { said.ok_or(Failure::Unreachable) }));
    }
    place(key, terms, nodes)
}

/// Nodes that have not answered in time. Daemons that move together ask them last.
#[derive(Default)]
pub(super) struct Slow(Mutex<BTreeSet<EntityId>>);

impl Slow {
    fn nodes(&self) -> MutexGuard<'_, BTreeSet<EntityId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Handle {
    /// Its task keeps the node running.
    pub(super) mesh: Weak<Inner>,
    pub(super) shared: Arc<Shared>,
    /// The daemon ends when this is closed.
    pub(super) life: Arc<Life>,
    pub(super) turn: Turn,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.life.close();
    }
}

/// A daemon on this node, from [`Spawning::spawn`](super::Spawning::spawn) or a [`Host`](super::Host). Clones share it. When the last is
/// dropped it ends as with [`Hosted::stop`].
///
/// After the daemon has moved away, the handle keeps its channels open here, for subscribers who are behind. It works again when the daemon
/// comes back.
#[derive(Clone)]
#[must_use = "the daemon ends when this is dropped"]
pub struct Hosted {
    pub(super) handle: Arc<Handle>,
}

impl fmt::Debug for Hosted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosted").field("name", &self.name()).field("id", &self.id()).finish_non_exhaustive()
    }
}

impl Hosted {
    /// Its name.
    pub fn name(&self) -> &str {
        &self.handle.shared.name
    }

    /// Its id, which is the same on each node and after each restart: [`Mesh::daemon`] finds it by that.
    pub fn id(&self) -> DaemonId {
        self.handle.shared.id
    }

    /// Whether it runs on this node now.
    pub fn is_here(&self) -> bool {
        self.handle.shared.is_here()
    }

    /// Tells it a value, as JSON of at most 1 MiB: [`Event::Told`]. Waits while 3 MiB wait for the daemon, and while it pauses for a move.
    ///
    /// `Ok`: it is in memory, and the daemon will deal with it, unless this program crashes, or the mesh ends or the daemon [fails](Self::ended) before. To know that it has,
    /// [call](super::Spawning::serves) it instead. After [`DaemonError::Moved`] it was not told. Dropping the future before tells nothing.
    ///
    /// Nor was it after [`DaemonError::Hangs`] or [`DaemonError::Halted`]: it stands still. What it was told before that is lost if it is stopped then,
    /// or moved after [`Self::allow_loss`]. Nor after [`DaemonError::Held`]; but what it was told before that, it still deals with.
    pub async fn tell(&self, value: &(impl Serialize + ?Sized)) -> Result<()> {
        self.handle.turn.call().await;
        let mut json = Draft::new();
        serde_json::to_writer(&mut json, value).map_err(|why| DaemonError::Json(why.to_string()))?;
        let len = json.size();
        self.open()?.put(|state| Event::Told(json.finish(&mut state.block)), len, None).await
    }

    /// The same with bytes as they are.
    pub async fn tell_bytes(&self, bytes: impl Into<Bytes>) -> Result<()> {
        let bytes = bytes.into();
        let len = bytes.len();
        self.handle.turn.call().await;
        self.open()?.put(move |_| Event::Told(bytes), len, None).await
    }

    /// Where it is told something, unless it is ending.
    fn open(&self) -> Result<&Shared> {
        if self.handle.life.is_closed() { Err(DaemonError::Ended) } else { Ok(&self.handle.shared) }
    }

    /// The newest events without which it goes on, as its code failed at them three times, or hung: up to 64, with those of earlier runs if it is
    /// [durable](super::Spawning::durable), and of earlier hosts.
    pub fn aside(&self) -> Vec<Aside> {
        self.handle.shared.state().cell.image().aside.iter().cloned().collect()
    }

    /// The newest lines that it [wrote](super::Cx::log) on this node, and those that tell where its code failed: 64 KiB, of
    /// which each takes 64 bytes more than it has. Those of a durable daemon outlive a restart. They stay here when it moves, in memory.
    pub fn lines(&self) -> Vec<Line> {
        self.handle.shared.lines()
    }

    /// Its last committed image: state, timers, and how far it has read. Keep it anywhere, and start another daemon
    /// [from it](super::Spawning::starting_from).
    ///
    /// A node that has given the daemon away has the image until the new owner runs it; then this fails with [`DaemonError::Moved`].
    pub fn image(&self) -> Result<Bytes> {
        let state = self.handle.shared.state();
        if let Gate::Moved(to) = state.gate {
            let frozen = state.frozen.clone();
            drop(state);
            return frozen.map(|blob| blob.bytes.clone().into_bytes()).ok_or(DaemonError::Moved { to });
        }
        let image = state.cell.image().clone();
        drop(state);
        Ok(self.handle.shared.dated(image).to_vec().into())
    }

    /// Moves it to a node that [hosts](Mesh::hosts) its kind. The move begins at once; await it, or read how far it is.
    ///
    /// A node that has only just started may not be among [`Mesh::nodes`] yet. Then the move may fail as if it did not answer.
    pub fn move_to(&self, node: EntityId) -> Moving {
        self.moving(|mover| Mail::Move(node, mover))
    }

    /// Waits for what the seat makes of this mail.
    pub(super) fn moving(&self, mail: impl FnOnce(Mover) -> Mail) -> Moving {
        let ((tells, news), (wants, wanted)) = (async_channel::unbounded(), async_channel::bounded(1));
        self.handle.shared.post(mail(Mover { tells, wanted }));
        Moving { daemon: self.clone(), news: Box::pin(news), wants, outcome: None }
    }

    /// Lets it move while its kind [hangs](DaemonError::Hangs) and events wait for it, which otherwise fails with [`Failure::Stalled`]. What it
    /// was told is lost then, and so are events that their publishers keep no longer; its [lines](Self::lines) say how many stayed behind.
    /// This holds until it has left the node.
    pub fn allow_loss(&self) {
        self.handle.shared.state().may_lose = true;
    }

    /// Where it could run, as far as this node knows now. It asks nobody: a host may still refuse.
    pub async fn why(&self) -> Result<Verdicts> {
        let title = self.handle.shared.title();
        Ok(verdicts(&self.mesh()?, self.id().number(), self.name(), &title.terms).await)
    }

    /// Moves it to the best other node that takes it: see [`Self::why`]. `Ok`: it runs on that one. Dropping the future is as for a [`Moving`].
    ///
    /// # Errors
    ///
    /// [`DaemonError::Unplaced`] has the reason of each node. The daemon runs on here.
    pub async fn move_away(&self) -> Result<EntityId> {
        self.move_apart(&[], &Slow::default()).await
    }

    /// The same as far from these nodes as possible.
    pub(super) async fn move_apart(&self, siblings: &[EntityId], slow: &Slow) -> Result<EntityId> {
        let (mesh, title) = (self.mesh()?, self.handle.shared.title());
        let (mut news, until) = (News::of(&mesh.inner), mesh.inner.runtime.now() + HEARS);
        let (mut out, mut tried, mut silent) = (Vec::new(), BTreeSet::from([mesh.id()]), 0);
        loop {
            let mut nodes = self.why().await?;
            nodes.retain(|(node, _)| !tried.contains(node));
            spread(&mut nodes, siblings, |node| {
                zone(&title.terms.kind, &mesh.caps_of(*node).unwrap_or_default())
            });
            nodes.sort_by_key(|(node, verdict)| (verdict.is_err(), slow.nodes().contains(node)));
            let before = out.len();
            for (node, verdict) in &nodes {
                if verdict.is_err() || silent == SILENT {
                    break;
                }
                let (mut moving, mut has_paused) = (self.move_to(*node), false);
                while let Some(progress) = moving.next().await {
                    has_paused |= progress == Progress::Replay;
                }
                let (why, is_slow) = match moving.await {
                    Err(DaemonError::Move { why: why @ (Failure::Refused(_) | Failure::Barred), .. }) => {
                        (why, false)
                    }
                    Err(DaemonError::Move { why: why @ Failure::Unreachable, .. }) => (why, true),
                    // Before its pause the daemon itself was too slow, and would be for any node.
                    Err(DaemonError::Move { why: why @ Failure::TooSlow, .. }) if has_paused => (why, true),
                    moved => return moved.map(|()| *node),
                };
                silent += usize::from(is_slow);
                slow.nodes().extend(is_slow.then_some(*node));
                tried.insert(*node);
                out.push((*node, why));
            }
            // Others may have come meanwhile.
            let looks_again = out.len() > before || out.is_empty() && news.wait(&mesh.inner, until).await;
            if !looks_again {
                out.extend(nodes.into_iter().filter_map(|(node, verdict)| Some((node, verdict.err()?))));
                return Err(DaemonError::Unplaced(out));
            }
        }
    }

    /// Ends it, once it has dealt with what it was told. `Ok`: its name is free, and a durable one can be spawned again and goes on. Subscribers
    /// have 10 s to get what it published last; if it has ever published, its channels stay open for 2 s from its start here, so that they find them.
    /// Dropping the future leaves it ending.
    ///
    /// Fails if the daemon had ended by itself, and says why; or with [`DaemonError::Moved`] if it is elsewhere, where it runs on.
    /// A handle that has ended stops nothing: if the daemon was spawned here again since, this fails with [`DaemonError::InUse`].
    /// After [`DaemonError::Hangs`] or [`DaemonError::Halted`] it has ended without dealing with all that it was told.
    ///
    /// From [`Progress::Cutover`] on this waits for the target of a move, for 60 s at most. The move of a durable daemon goes on after that, and
    /// if the future is dropped. That of a volatile one is given up, with its image.
    pub async fn stop(&self) -> Result<()> {
        let runtime = &*self.handle.shared.runtime;
        let (until, had_ended) = (runtime.now() + AWAITS, self.handle.life.is_closed());
        while !self.close(true) {
            if runtime.now() >= until {
                return Err(self.ended().await);
            }
            rt::sleep_until(runtime, runtime.now() + LOOKS).await;
        }
        self.handle.life.gone().await;
        match self.why_not_here() {
            DaemonError::Ended if had_ended => self.check_later().await,
            DaemonError::Ended => Ok(()),
            why => Err(why),
        }
    }

    /// Fails if the daemon has gone on behind this seat, as a durable one does with new settings.
    async fn check_later(&self) -> Result<()> {
        let Ok(mesh) = self.mesh() else { return Ok(()) };
        if mesh.inner.daemons.find(self.id()).is_some_and(|later| later.is_here()) {
            return Err(DaemonError::InUse { name: self.name().into() });
        }
        let owner = titles::title(&mesh, self.id()).await.map(|title| title.chain.deed().owner);
        owner.filter(|to| *to != mesh.id()).map_or(Ok(()), |to| Err(DaemonError::Moved { to }))
    }

    /// Has its seat end. `false`: that stays, as it has to bring a durable daemon to its new owner.
    pub(super) fn close(&self, is_stop: bool) -> bool {
        let mut state = self.handle.shared.state();
        let title = state.title.get();
        let is_given = state.is_giving || title.standing == Standing::Given;
        if is_given && title.terms.is_durable && !state.is_over {
            return false;
        }
        state.is_stopped |= is_stop;
        self.handle.life.close();
        true
    }

    /// Waits until it does not run here, and says why: [`DaemonError::Ended`] if it was stopped, or the mesh was; [`DaemonError::Moved`] if
    /// it has left. Dropping the future has no effect.
    pub async fn ended(&self) -> DaemonError {
        self.handle.life.left().await;
        if self.handle.shared.state().is_over {
            self.handle.life.gone().await;
            return self.why_not_here();
        }
        // It may even be back by now.
        let chain = &self.handle.shared.title().chain;
        DaemonError::Moved { to: if self.is_here() { chain.giver() } else { chain.deed().owner } }
    }

    pub(super) fn why_not_here(&self) -> DaemonError {
        let state = self.handle.shared.state();
        match (state.gate, state.why_over()) {
            (Gate::Moved(to), DaemonError::Ended) => DaemonError::Moved { to },
            (_, why) => why,
        }
    }

    /// Waits until its seat has begun. After `Err` its name is free.
    pub(super) async fn begun(&self) -> Result<()> {
        self.handle.life.begun().await;
        if !self.handle.shared.state().is_over {
            return Ok(());
        }
        self.handle.life.gone().await;
        Err(self.handle.shared.state().why_over())
    }

    pub(super) fn mesh(&self) -> Result<Mesh> {
        self.handle.mesh.upgrade().map(|inner| Mesh { inner }).ok_or(DaemonError::Ended)
    }
}

/// A move under way, from [`Hosted::move_to`]: a stream of how far it is. Await it for its outcome.
///
/// `Ok`: the daemon runs on the other node. [`DaemonError::Move`]: it runs on here, as if nothing had happened, but for [`Failure::Lost`]
/// and [`Failure::Overruled`]. From [`Progress::Cutover`] on it belongs to the other node, and this waits for that for as long as it takes, or
/// until it is [forced](super::DaemonRef::force) back. Dropping it [cancels](Self::cancel) the move.
#[must_use = "the move is cancelled when this is dropped"]
pub struct Moving {
    daemon: Hosted,
    news: Pin<Box<Receiver<Result<Progress>>>>,
    /// Closed to cancel it.
    wants: Sender<()>,
    outcome: Option<Result<()>>,
}

impl fmt::Debug for Moving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Moving").field("daemon", &self.daemon).finish_non_exhaustive()
    }
}

impl Moving {
    /// Waits until it has come further; `None` when it is over, whichever way. Dropping the future takes nothing.
    pub async fn next(&mut self) -> Option<Progress> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Gives the move up, unless it is committed. Its outcome says which: [`Failure::Cancelled`], or `Ok`.
    pub fn cancel(&self) {
        self.wants.close();
        self.daemon.handle.shared.ring();
    }
}

impl Drop for Moving {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Stream for Moving {
    type Item = Progress;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Progress>> {
        if self.outcome.is_some() {
            return Poll::Ready(None);
        }
        let news =
            ready!(self.news.as_mut().poll_next(cx)).unwrap_or_else(|| Err(self.daemon.why_not_here()));
        if matches!(news, Ok(Progress::Complete) | Err(_)) {
            self.outcome = Some(news.clone().map(drop));
        }
        Poll::Ready(news.ok())
    }
}

impl IntoFuture for Moving {
    type Output = Result<()>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            while self.next().await.is_some() {}
            self.outcome.take().unwrap_or(Err(DaemonError::Ended))
        })
    }
}
