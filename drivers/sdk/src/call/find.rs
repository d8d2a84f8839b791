//! Who is asked, if the caller does not say: this node, connected peers, or others of the mesh that serve the name.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use net_proto::identity::EntityId;
use net_proto::lane::Gone;
use net_proto::mesh::Known;
use net_proto::mesh::index::{Found, Want};
use net_proto::rpc::services::{NAME, ask, read};
use net_proto::rpc::{Command, Event, Failure, Ran, Request, Rpc, SILENCE, Status};
use net_proto::servers::{Attempt, Attempts, Next, Servers, Terms, Took};
use net_proto::time::{Duration, Instant};
use net_shell::hub::PeerShared;

use super::{Cause, Lost, Server, USUAL};
use crate::mesh::{Inner, Interest, News};
use crate::port::Port;
use crate::{Mesh, offers, places, rt};

impl Inner {
    pub(super) fn servers(&self) -> MutexGuard<'_, Servers> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A node that does not answer a dial for so long may be dead: the next one is dialled beside it.
const NEXT_DIAL: Duration = Duration::from_millis(250);
/// Whoever has an answer already, if not a good one, waits so long for the last nodes that are dialled. Without one he looks after this time
/// whether others serve it by now.
const LAST_DIALS: Duration = Duration::from_secs(1);
/// Pauses before a daemon that moves is called again: the first, and the longest.
pub(crate) const FOLLOW: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(250));

/// A call under way at a server. Dropping it gives the call up there.
struct Asked<'a, W> {
    inner: &'a Inner,
    service: &'a str,
    attempt: Attempt,
    took: Took,
    lost: Lost,
    outcome: Pin<Box<W>>,
}

impl<W> Drop for Asked<'_, W> {
    fn drop(&mut self) {
        self.inner.servers().note(self.service, &self.attempt, self.inner.runtime.now(), self.took);
    }
}

/// What happens first at one of these: its outcome, or none because the server is lost.
fn poll_any<W: Future>(asked: &mut [Asked<'_, W>], cx: &mut Context<'_>) -> Poll<(usize, Option<W::Output>)> {
    for (at, server) in asked.iter_mut().enumerate() {
        if let Poll::Ready(outcome) = server.outcome.as_mut().poll(cx) {
            return Poll::Ready((at, Some(outcome)));
        }
        if server.lost.take() {
            return Poll::Ready((at, None));
        }
    }
    Poll::Pending
}

/// What an outcome says of its server, and whether the call ran there.
fn judge<R>(outcome: &Result<R, Cause>) -> (Took, Ran) {
    let Err(why) = outcome else { return (Took::Answered, Ran::Yes) };
    let took = match why {
        Cause::Refused(..) | Cause::BadRequest(_) => Took::Answered,
        Cause::NotFound => Took::NotThere,
        // Each server decides for itself who may.
        Cause::Busy(_) | Cause::Moved | Cause::NotAllowed | Cause::NoGrant(_, Ran::No) => Took::Refused,
        Cause::Server(status) => match Status(*status) {
            Status::ONCE => Took::Once,
            Status::INTERNAL | Status::TOO_LARGE => Took::Hopeless,
            _ => Took::Failed,
        },
        // The caller's own fault, or this node's.
        Cause::NoGrant(..)
        | Cause::Shutdown
        | Cause::Failed(
            Failure::Limit | Failure::Full | Failure::TooLarge { .. } | Failure::TimedOut(Ran::No),
        ) => Took::GivenUp,
        Cause::Failed(Failure::Gone(Gone::Unreachable, _)) => Took::Gone,
        _ => Took::Failed,
    };
    (took, why.ran())
}

/// Notes what happened at one of those that are asked. `told`: whose answer counts so far.
fn hear<R, W>(
    (at, outcome): (usize, Option<Result<R, Cause>>),
    attempts: &mut Attempts<'_>,
    asked: &mut Vec<Asked<'_, W>>,
    told: &mut (Option<EntityId>, Result<R, Cause>),
) {
    let server = asked[at].attempt.server;
    let Some(outcome) = outcome else { return attempts.lost(server) };
    let (took, ran) = judge(&outcome);
    asked.swap_remove(at).took = took;
    if attempts.ended(server, took, ran) {
        *told = (Some(server), outcome);
    }
}

/// Whether a node serves this name, as it says itself.
async fn serves(port: Port<Rpc>, to: EntityId, until: Instant, name: &str) -> Took {
    // What it serves is told in order, from behind a name: from a little before this one.
    let mut after = name.to_string();
    after.pop();
    loop {
        let body = ask(&after);
        let (service, headers) = (NAME.into(), Vec::new());
        let request = Request { service, headers, trace: None, repeatable: false, body };
        let event = port.call(|call| Command::Call { call, to, until, request }).await;
        let Ok(Event::Done { outcome: Ok(answer), .. }) = event else { return Took::Failed };
        let Some(mut page) = read(&answer.body) else { return Took::Failed };
        let found = page.services.iter().find(|service| *service.name >= *name);
        match (found.map(|service| service.name == name), page.services.pop()) {
            (Some(true), _) => return Took::Answered,
            (None, Some(last)) if page.more => after = last.name,
            _ => return Took::NotThere,
        }
    }
}

/// A call to whoever serves it.
pub(super) struct Search<'a> {
    pub mesh: &'a Mesh,
    pub service: &'a str,
    pub terms: Terms,
    pub until: Instant,
    /// Whether this node may be asked, too.
    pub here: bool,
}

impl Search<'_> {
    /// As [`Self::run`], and again while it is a daemon that moves: the mesh may not show yet where to.
    pub async fn follow<R, W: Future<Output = Result<R, Cause>>>(
        &self,
        ask: impl Fn(Server, bool) -> W,
    ) -> (Option<EntityId>, Result<R, Cause>) {
        let (runtime, mut pause) = (&*self.mesh.inner.runtime, FOLLOW.0);
        loop {
            match self.run(&ask).await {
                (_, Err(Cause::Moved)) if runtime.now() + pause < self.until => {}
                told => return told,
            }
            rt::sleep_until(runtime, runtime.now() + pause).await;
            pause = FOLLOW.1.min(pause * 2);
        }
    }

    /// Has `ask` ask servers as [`Attempts`] says: those who are connected, then one after the other who says to the mesh that it
    /// serves this. `ask` is told whether the call may run elsewhere, too. Whose answer counts, and what it is.
    async fn run<R, W: Future<Output = Result<R, Cause>>>(
        &self,
        ask: impl Fn(Server, bool) -> W,
    ) -> (Option<EntityId>, Result<R, Cause>) {
        let inner = &*self.mesh.inner;
        let ask = &ask;
        let ask = move |server: Server, repeatable| async move {
            let may = self.mesh.lets_host(server.id, self.service).await;
            if may { ask(server, repeatable).await } else { Err(Cause::NotFound) }
        };
        let mut attempts = Attempts::new(self.service, self.terms, self.until);
        let (mut told, mut others, mut asked) = ((None, Err(Cause::NoServer)), None, Vec::new());
        // Who is not there yet is looked for here, among others that may be.
        let dial = move |id| async move { self.mesh.connect_now(&places::by_id(id)).await };
        let (mut dials, mut news, mut abroad) = (FuturesUnordered::new(), News::of(inner), None);
        loop {
            if !self.among_peers(&mut attempts, &mut asked, &mut told, &ask).await {
                return told;
            }
            // A server that failed recently can be asked again, which is as good as an answer.
            let answered = told.0.is_some() || attempts.avoids();
            let elsewhere = async {
                let new = others.get_or_insert_with(|| self.others());
                if self.reach(new, &mut attempts, answered, dial, &mut dials, &mut abroad).await {
                    return true;
                }
                if answered || !news.wait(inner, self.until).await {
                    return false;
                }
                (others, dials) = (None, FuturesUnordered::new());
                true
            };
            // Who is lost may answer all the same.
            let found = rt::first(elsewhere, poll_fn(|cx| poll_any(&mut asked, cx))).await;
            let event = match found {
                Ok(true) => continue,
                Ok(false) if attempts.asks_all(inner.runtime.now()) => continue,
                Ok(false) if asked.is_empty() => return told,
                Ok(false) => {
                    // Others may begin to serve it meanwhile.
                    others = None;
                    poll_fn(|cx| poll_any(&mut asked, cx)).await
                }
                Err(event) => event,
            };
            hear(event, &mut attempts, &mut asked, &mut told);
        }
    }

    /// Who says that it serves this, the best first.
    fn others(&self) -> std::vec::IntoIter<Found> {
        let query = offers::servers(self.service);
        self.mesh.inner.known.read(|known| known.index.find(&query)).into_iter()
    }

    /// Connects to the next of these who did not have the call yet, or to one that is being dialled. Whether there is one. `answered`:
    /// somebody said something, which the caller hears if there is none. `abroad`: other subnets were asked.
    async fn reach<D: Future<Output = crate::Result<crate::Peer>>>(
        &self,
        others: &mut std::vec::IntoIter<Found>,
        attempts: &mut Attempts<'_>,
        answered: bool,
        dial: impl Fn(EntityId) -> D,
        dials: &mut FuturesUnordered<D>,
        abroad: &mut Option<Arc<Interest>>,
    ) -> bool {
        let inner = &*self.mesh.inner;
        // Who is connected and fails is no news.
        let is_avoided = |id: &EntityId| {
            inner.hub.peer(id).is_some() && inner.servers().avoids(attempts, id, inner.runtime.now())
        };
        let is_new = |id: &EntityId| *id != self.mesh.id() && !attempts.has_tried(id) && !is_avoided(id);
        let mut dialled = BTreeSet::new();
        loop {
            let next = others.by_ref().map(|found| found.id).find(|id| is_new(id) && dialled.insert(*id));
            // Who died is shown for some seconds.
            let is_last = next.is_none();
            let wait = inner.runtime.now() + if is_last { LAST_DIALS } else { NEXT_DIAL };
            dials.extend(next.map(&dial));
            let until = rt::sleep_until(&*inner.runtime, wait.min(self.until));
            let answer = rt::first(dials.next(), until).await;
            // Other subnets come last.
            if is_last
                && abroad.is_none()
                && matches!(answer, Ok(None) | Err(()))
                && let Some(asked) =
                    self.mesh.inner.glance_abroad(|| Want::from(&offers::servers(self.service)))
            {
                asked.answered(self.until).await;
                (*others, *abroad) = (self.others(), Some(asked));
                continue;
            }
            match answer {
                Ok(Some(Ok(peer))) => {
                    // That it did not serve this before counts no more.
                    inner.servers().forget(self.service, peer.id());
                    attempts.announced(peer.id());
                    return true;
                }
                Ok(None) => return false,
                Err(()) if is_last && answered || inner.runtime.now() >= self.until => return false,
                Err(()) if is_last => *others = self.others(),
                Ok(Some(Err(_))) | Err(()) => {}
            }
        }
    }

    /// Asks until nobody who is connected is left, or those who have it are lost. Whether others may be asked.
    async fn among_peers<'a, R, W: Future<Output = Result<R, Cause>>>(
        &'a self,
        attempts: &mut Attempts<'_>,
        asked: &mut Vec<Asked<'a, W>>,
        told: &mut (Option<EntityId>, Result<R, Cause>),
        ask: impl Fn(Server, bool) -> W,
    ) -> bool {
        let inner = &*self.mesh.inner;
        loop {
            let now = inner.runtime.now();
            let due = match attempts.next(now) {
                Next::Ask => {
                    asked.extend(self.next(attempts, &ask));
                    continue;
                }
                Next::Wait(_) if attempts.goes_on(now) => return true,
                Next::Wait(due) => due,
                Next::Over => return attempts.goes_on(now),
            };
            let event = poll_fn(|cx| poll_any(asked, cx));
            let event = match due {
                Some(due) => rt::first(event, rt::sleep_until(&*inner.runtime, due)).await.ok(),
                None => Some(event.await),
            };
            event.into_iter().for_each(|event| hear(event, attempts, asked, told));
        }
    }

    /// Asks one more, if there is one.
    fn next<W>(&self, attempts: &mut Attempts<'_>, ask: impl Fn(Server, bool) -> W) -> Option<Asked<'_, W>> {
        let inner = &*self.mesh.inner;
        // Whom only the mesh keeps says to it what it serves.
        let peers: Vec<_> = inner.hub.peers().into_iter().filter(|peer| peer.is_wanted()).collect();
        let own = self.here.then(|| self.mesh.id());
        let among: Vec<EntityId> = own.into_iter().chain(peers.iter().map(|peer| peer.entity)).collect();
        inner.servers().heard(self.service, |server| Some(inner.hub.peer(server)?.last_heard()));
        let likely = self.likely(attempts, among.clone(), &peers);
        let away = self.away(&likely);
        let attempt = inner.servers().choose(attempts, &likely, &away, inner.runtime.now());
        self.look(attempts, &among);
        let attempt = attempt?;
        let peer = peers.iter().find(|peer| peer.entity == attempt.server).cloned();
        let lost = Lost::of(attempt.repeatable);
        let server = Server { id: attempt.server, peer, lost: lost.clone() };
        let outcome = Box::pin(ask(server, attempt.repeatable));
        Some(Asked { inner, service: self.service, attempt, took: Took::GivenUp, lost, outcome })
    }

    /// Those of these who are asked before other nodes are looked for. A dead peer stays connected for half a minute, and of a call that
    /// is sent to it nobody can say whether it ran: so not whom the mesh has lost, nor, if some announce the service, who does not.
    fn likely(
        &self,
        attempts: &mut Attempts<'_>,
        mut among: Vec<EntityId>,
        peers: &[Arc<PeerShared>],
    ) -> Vec<EntityId> {
        let inner = &*self.mesh.inner;
        let now = inner.runtime.now();
        let silent =
            peers.iter().filter(|peer| now.since(peer.last_heard()) > SILENCE).map(|peer| peer.entity);
        // Of one in another subnet nothing is known once its gateway has lost it.
        let is_divided = inner.is_divided();
        let is_far =
            |known: &Known, id: &EntityId| is_divided && known.node(id).is_none() && known.told(id).is_none();
        let lost: BTreeSet<_> = silent
            .filter(|id| inner.known.read(|known| known.index.has_lost(id) || is_far(known, id)))
            .collect();
        attempts.put_off(&mut among, |id| lost.contains(id));
        let guesses = inner.servers().guesses(attempts, &among, now);
        let mut guesses: BTreeSet<_> = guesses.into_iter().filter(|id| *id != self.mesh.id()).collect();
        if !guesses.is_empty() {
            let others = self.others();
            let is_announced = others.len() > 0;
            others.for_each(|found| _ = guesses.remove(&found.id));
            attempts.put_off(&mut among, |id| is_announced && guesses.contains(id));
        }
        among
    }

    /// How far these are, as `find_nodes` has it.
    fn away(&self, among: &[EntityId]) -> Vec<Duration> {
        if among.len() < 2 || self.terms.key.is_some() {
            return Vec::new();
        }
        let query = offers::servers(self.service);
        self.mesh.inner.known.read(|known| known.index.away(&query, among))
    }

    /// Has those of whom nothing is known asked what they serve, for this call and for later ones.
    fn look(&self, attempts: &Attempts<'_>, among: &[EntityId]) {
        let inner = &self.mesh.inner;
        let now = inner.runtime.now();
        for attempt in inner.servers().look(attempts, among, now) {
            // It does not keep the node running.
            let (port, node) = (Port::new(&inner.builtin), Arc::downgrade(inner));
            let name = self.service.to_string();
            drop(rt::spawn_on(inner.runtime.clone(), async move {
                let took = serves(port, attempt.server, now + USUAL, &name).await;
                if let Some(node) = node.upgrade() {
                    node.servers().note(&name, &attempt, node.runtime.now(), took);
                }
            }));
        }
    }
}
