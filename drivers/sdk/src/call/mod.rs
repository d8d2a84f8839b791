//! Calls: a question to a named service, and its answer.
//!
//! ```
//! # async fn run() -> net_sdk::Result<()> {
//! use net_sdk::Mesh;
//! let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
//! let _on = b.serve("sum", |_, (x, y): (i32, i32)| async move { Ok(x + y) }).await?;
//!
//! let a = Mesh::builder().join(&b.invite()).start().await?;
//! let peer = a.connect(b.ticket()).await?;
//! let sum: i32 = peer.call("sum", &(1, 2)).await?; // this peer
//! let same: i32 = a.call("sum", &(1, 2)).await?; // whoever serves it
//! assert_eq!((sum, same), (3, 3));
//! # Ok(()) }
//! ```
//!
//! Requests and answers are JSON; [`Mesh::serve_bytes`] and [`Peer::call_bytes`] leave them as they are.
//! A call runs **at most once**, also over an association that breaks and comes back. It ends at the latest when its time is
//! over, and an error says whether it ran ([`CallError::ran`]). If service and caller say that it is repeatable, others are asked
//! when the first one is gone or slow ([`Serve::repeatable`], [`Call::repeatable`]).

mod clerk;
mod compact;
mod find;
mod inherit;
mod items;
mod portion;
mod seen;
mod serve;
mod services;
mod typed;

use std::fmt;
use std::future::{Future, IntoFuture};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use net_proto::authority::No;
use net_proto::hash;
use net_proto::identity::EntityId;
use net_proto::rpc::{Answer, Command, Event, Failure, Headers, Request, Rpc, Status};
pub use net_proto::rpc::{MAX_BODY, Ran};
use net_proto::servers::Terms;
use net_proto::time::{Duration, Instant};
use net_shell::expected::OWN;
use net_shell::hub::PeerShared;
use net_shell::room::Taken;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::Span;
use tracing::field::debug;

use crate::mesh::Inner;
use crate::port::Port;
use crate::{Error, Mesh, Peer, rt};

pub use clerk::ClerkHandle;
pub(crate) use find::FOLLOW;
use find::Search;
pub use items::{Items, ItemsCall};
pub(crate) use portion::Portion;
#[doc(hidden)]
pub use serde;
pub(crate) use serve::MEANT;
pub use serve::{Caller, Refused, Serve, Served};
pub use services::Service;
pub use typed::{Callee, ServedAll};

pub use crate::trace::{NotATrace, Trace, Tracer};

/// How long a call may take, unless it says otherwise or runs in the handler of another one.
const USUAL: Duration = Duration::from_secs(10);

/// Refused for want of a grant, a call is made once more if the server looked at one since so long before it.
pub(crate) const CROSSED: Duration = Duration::from_secs(1);

/// Why a call has no answer.
///
/// `Debug` gives the same text as `Display`: it is what a program prints whose `main` returns the error.
#[derive(Clone, PartialEq, Eq)]
pub struct CallError {
    service: Box<str>,
    server: Option<EntityId>,
    /// Inline it would make each `Result` of a call 160 bytes, of which clippy warns in the programs that pass one on.
    why: Box<Cause>,
}

/// What a [`CallError`] is about.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Cause {
    /// Nobody in the mesh serves it, as far as this node knows. Connect to a node that does.
    #[error("nobody serves it, as far as this node knows")]
    NoServer,
    /// Nobody serves it there.
    #[error("nobody serves it there")]
    NotFound,
    /// The service has as many calls as it takes. Try again after this time.
    #[error("it has as many calls as it takes; try again in {0:?}")]
    Busy(Duration),
    /// It is a [daemon](crate::daemon) that is on its way to another node, or there by now. [`Mesh::call`] follows it while it has time.
    #[error("it is a daemon that moves to another node")]
    Moved,
    /// This node lacks the right to call it, or lost it meanwhile: [`No`] says what to do. [`Mesh::show`] shows a grant.
    #[error("this node may not call it: {0}")]
    NoGrant(No, Ran),
    /// The server of a call with items lost the right to [host](crate::Right::Host) the service meanwhile. Another call goes to another one.
    #[error("its server may no longer host it: call again, to reach another one")]
    NoHost,
    /// The service does not let this node call it.
    #[error("this node may not call it")]
    NotAllowed,
    /// The server did not understand the request.
    #[error("the request was not understood: {0}")]
    BadRequest(String),
    /// The handler refused, with a status from 0x8001 on.
    #[error("refused: {1}")]
    Refused(u16, String),
    /// The server could not finish it: the handler panicked or was ended, or its answer is too long or forgotten.
    #[error("the server could not finish it, status {0}")]
    Server(u16),
    /// There is no answer of the server.
    #[error(transparent)]
    Failed(Failure),
    /// The request cannot be written.
    #[error("the request cannot be written: {0}")]
    Request(String),
    /// The answer is not of the type that is expected.
    #[error("the answer is not what is expected: {0}")]
    Answer(String),
    /// Items cannot go on: the association ended, or one is too long or not of its type. If the handler reads no more
    /// ([`Error::Stopped`]), [`ItemsCall::answer`] has its answer.
    #[error("items: {0}")]
    Items(Error),
    /// This node was shut down.
    #[error("this node was shut down")]
    Shutdown,
}

impl Cause {
    pub(crate) const fn ran(&self) -> Ran {
        match self {
            Self::NoServer | Self::NotFound | Self::Busy(_) | Self::NotAllowed => Ran::No,
            Self::Moved | Self::Request(_) | Self::BadRequest(_) => Ran::No,
            Self::Refused(..) | Self::Answer(_) => Ran::Yes,
            Self::Server(status) => Status(*status).ran(),
            Self::Failed(failure) => failure.ran(),
            Self::NoGrant(_, ran) => *ran,
            Self::Items(_) | Self::NoHost | Self::Shutdown => Ran::Maybe,
        }
    }

    /// What the server said, if it said anything.
    const fn status(&self) -> Option<Status> {
        Some(match self {
            Self::NotFound => Status::NOT_FOUND,
            Self::Busy(_) => Status::BUSY,
            Self::Moved => Status::MOVED,
            Self::NotAllowed | Self::NoGrant(_, Ran::No) => Status::UNAUTHORIZED,
            Self::NoGrant(..) => Status::REVOKED,
            Self::BadRequest(_) => Status::BAD_REQUEST,
            Self::Refused(status, _) | Self::Server(status) => Status(*status),
            _ => return None,
        })
    }
}

impl CallError {
    /// Of a call that was given up while it waited for this server.
    pub(crate) fn unanswered(service: &str, server: EntityId) -> Self {
        let why = Cause::Failed(Failure::TimedOut(Ran::Maybe));
        Self { service: service.into(), server: Some(server), why: why.into() }
    }

    /// Of calls whose answers are of no use together.
    pub(crate) fn useless(service: &str, server: EntityId, why: String) -> Self {
        Self { service: service.into(), server: Some(server), why: Cause::Answer(why).into() }
    }

    /// The service's name.
    pub fn service(&self) -> &str {
        &self.service
    }

    /// Who was asked last, if anybody.
    pub const fn server(&self) -> Option<EntityId> {
        self.server
    }

    /// What happened.
    pub const fn cause(&self) -> &Cause {
        &self.why
    }

    /// Whether the call had an effect. After [`Ran::No`] it may be made again, whatever it does.
    pub const fn ran(&self) -> Ran {
        self.why.ran()
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "calling `{}`", self.service)?;
        if let Some(server) = self.server {
            write!(f, " at {server}")?;
        }
        write!(f, ": {}", self.why)?;
        match self.ran() {
            Ran::Maybe => f.write_str(" (it may have run)"),
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for CallError {}

/// Says that a server cannot be reached at present, to whoever may ask another one.
#[derive(Clone, Default)]
struct Lost(Option<Arc<AtomicBool>>);

impl Lost {
    fn of(repeatable: bool) -> Self {
        Self(repeatable.then(Arc::default))
    }

    fn say(&self) {
        self.0.iter().for_each(|lost| lost.store(true, Ordering::Relaxed));
    }

    /// Whether it was said since the last time.
    fn take(&self) -> bool {
        self.0.as_ref().is_some_and(|lost| lost.swap(false, Ordering::Relaxed))
    }
}

/// Who is asked.
#[derive(Clone)]
struct Server {
    id: EntityId,
    /// `None`: this node itself.
    peer: Option<Arc<PeerShared>>,
    lost: Lost,
}

impl Server {
    fn here(mesh: &Mesh) -> Self {
        Self { id: mesh.id(), peer: None, lost: Lost::default() }
    }

    fn far(peer: Arc<PeerShared>) -> Self {
        Self { id: peer.entity, peer: Some(peer), lost: Lost::default() }
    }

    /// Room among the calls to it, as soon as there is some.
    async fn room(&self, inner: &Inner, until: Instant, request: &Request) -> Result<Taken, Cause> {
        let calls = self.peer.as_ref().map_or(&inner.calls, |peer| &peer.calls);
        let bytes = request.body.len();
        let shared = calls.shared.of(bytes);
        if let Some(taken) = shared.try_take(bytes) {
            return Ok(taken);
        }
        let own = match inherit::outer().and_then(|outer| outer.ticket) {
            Some(ticket) => calls.of_handled(ticket, bytes),
            None => calls.own(&request.service, bytes),
        };
        let room = rt::first(shared.take(bytes), own.take(bytes));
        match rt::first(room, rt::sleep_until(&*inner.runtime, until)).await {
            Ok(Ok(taken) | Err(taken)) => Ok(taken),
            Err(()) => Err(Cause::Failed(Failure::TimedOut(Ran::No))),
        }
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)
    }
}

/// A call to be made; awaiting it makes it.
///
/// Dropping the future gives the call up: the server hears it, and what runs there already runs on, unless the service is
/// repeatable.
#[must_use = "a call is made when it is awaited"]
pub struct Call<A> {
    mesh: Mesh,
    /// `None`: whoever serves it.
    to: Option<Server>,
    service: String,
    headers: Headers,
    until: Option<Instant>,
    trace: Option<Trace>,
    terms: Terms,
    body: Result<Vec<u8>, String>,
    read: fn(Vec<u8>) -> Result<A, String>,
    answer: PhantomData<fn() -> A>,
}

impl<A> fmt::Debug for Call<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("service", &self.service).field("to", &self.to).finish_non_exhaustive()
    }
}

impl<A: DeserializeOwned> Call<A> {
    /// Both are JSON.
    fn typed(to: Callee, service: &str, request: &(impl Serialize + ?Sized)) -> Self {
        Self::new(to, service, encode(request), |body| {
            serde_json::from_slice(&body).map_err(|e| e.to_string())
        })
    }
}

impl<A> Call<A> {
    fn new(
        Callee { mesh, to }: Callee,
        service: &str,
        body: Result<Vec<u8>, String>,
        read: fn(Vec<u8>) -> Result<A, String>,
    ) -> Self {
        Self {
            mesh,
            to,
            service: service.into(),
            headers: Vec::new(),
            until: None,
            trace: None,
            terms: Terms::default(),
            body,
            read,
            answer: PhantomData,
        }
    }

    /// How long it may take, from now on; 10 s without it, and in a handler what is left of the call that it handles. Never
    /// more than that.
    pub fn within(mut self, time: Duration) -> Self {
        self.until = Some(self.mesh.inner.runtime.now() + time);
        self
    }

    /// A value beside the request, for the handler: names to 64 bytes, values to 4,096, at most 32.
    ///
    /// Names that begin with U+0001 are Net's own, and fail the call.
    pub fn header(mut self, name: &str, value: impl Into<Vec<u8>>) -> Self {
        if name.starts_with(OWN) {
            self.body = Err(format!("headers that begin with U+0001 are Net's own, as {name:?} does"));
        }
        self.headers.push((name.into(), value.into()));
        self
    }

    /// The trace that it goes on with: one from elsewhere, or [`Caller::trace`] in a task that a handler spawned. Without it, that of
    /// the call that is handled here, or a new one if somebody listens.
    pub fn trace(mut self, trace: impl Into<Option<Trace>>) -> Self {
        self.trace = trace.into();
        self
    }

    /// Lets it run more than once, if the service allows that ([`Serve::repeatable`]); where it does not, the call runs once, after
    /// one more round trip.
    ///
    /// ```
    /// # async fn run(mesh: net_sdk::Mesh) -> Result<(), net_sdk::CallError> {
    /// let price: u32 = mesh.call("price", &"apple").repeatable().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// Within the same time, [`Mesh::call`] asks another server when the first one is gone, restarted, or silent for some seconds;
    /// and a second one beside it when an answer takes longer than 95 of 100 of the last ones did. The first answer counts, and
    /// the others are given up. At most one call in ten is asked twice for being slow, so that a slow service does not get twice
    /// the work. [`Peer::call`] asks its peer only, also after a restart.
    pub const fn repeatable(mut self) -> Self {
        self.terms.repeatable = true;
        self
    }

    /// As [`Self::repeatable`], but a second server is asked after this time.
    ///
    /// ```
    /// # async fn run(mesh: net_sdk::Mesh) -> Result<(), net_sdk::CallError> {
    /// # use std::time::Duration;
    /// let price: u32 = mesh.call("price", &"apple").hedge_after(Duration::from_millis(20)).await?;
    /// # Ok(()) }
    /// ```
    pub const fn hedge_after(mut self, time: Duration) -> Self {
        self.terms.hedge_after = Some(time);
        self.repeatable()
    }

    /// What it belongs to: [`Mesh::call`] makes calls with one key at one server as long as that is there and does not fail
    /// again and again, and then at another one. When a server comes or goes, only its own keys move.
    ///
    /// Keys are shared out among the servers that this node is connected to, and by itself it connects to one. Callers agree if
    /// each [connects](Mesh::connect) to all that [`Mesh::watch_nodes`] shows for `pred!(nrpc("cart/add"))`.
    ///
    /// ```
    /// # async fn run(mesh: net_sdk::Mesh) -> Result<(), net_sdk::CallError> {
    /// let items: u32 = mesh.call("cart/add", &"apple").key("user 17").await?;
    /// # Ok(()) }
    /// ```
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.terms.key = Some(hash::of(key.as_ref()));
        self
    }

    fn error(&self, server: Option<EntityId>, why: Cause) -> CallError {
        CallError { service: self.service.as_str().into(), server, why: why.into() }
    }

    /// Has `ask` ask the server, or one after the other until one begins: this node too, if it may. Who answered, and what.
    async fn ask<R, W: Future<Output = Result<R, Cause>>>(
        &mut self,
        here: bool,
        span: &Span,
        ask: impl Fn(Server, Instant, Request) -> W,
    ) -> Result<(Option<EntityId>, R), CallError> {
        let mesh = &self.mesh;
        let outer = inherit::outer().and_then(|outer| outer.until);
        let until = self.until.or(outer).unwrap_or_else(|| mesh.inner.runtime.now() + USUAL);
        let until = outer.map_or(until, |outer| until.min(outer));
        let body = std::mem::replace(&mut self.body, Ok(Vec::new()));
        let body = body.map_err(|text| self.error(None, Cause::Request(text)))?;
        let (service, headers) = (self.service.clone(), std::mem::take(&mut self.headers));
        let (trace, repeatable) = (self.trace.map(Trace::to_wire), self.terms.repeatable);
        let request = Request { service, headers, trace, repeatable, body };
        let (server, outcome) = match self.to.clone() {
            Some(server) if repeatable => {
                let once = Request { repeatable: false, ..request.clone() };
                let mut outcome = ask(server.clone(), until, request).await;
                if matches!(outcome, Err(Cause::Server(status)) if Status(status) == Status::ONCE) {
                    outcome = ask(server.clone(), until, once).await;
                }
                (Some(server.id), outcome)
            }
            Some(server) => (Some(server.id), ask(server, until, request).await),
            None => {
                let (service, terms) = (&*self.service, self.terms);
                let search = Search { mesh, service, terms, until, here };
                search
                    .follow(|server, repeatable| {
                        ask(server, until, Request { repeatable, ..request.clone() })
                    })
                    .await
            }
        };
        server.inspect(|server| _ = span.record("peer", debug(server)));
        outcome.map(|answer| (server, answer)).map_err(|why| self.error(server, why))
    }

    async fn make(mut self, span: &Span) -> Result<A, CallError> {
        let inner = &*self.mesh.inner.clone();
        let ask = |server: Server, until, request: Request| async move {
            let _taken = server.room(inner, until, &request).await?;
            ask(inner, &server, until, request, &AtomicU64::new(0)).await
        };
        let (server, body) = self.ask(true, span, ask).await?;
        (self.read)(body).map_err(|text| self.error(server, Cause::Answer(text)))
    }
}

impl<A: 'static> IntoFuture for Call<A> {
    type Output = Result<A, CallError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.watched())
    }
}

/// A call that is given up if nobody waits for it any more.
struct Asking<'a> {
    port: &'a Port<Rpc>,
    call: &'a AtomicU64,
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        let call = self.call.swap(0, Ordering::Relaxed);
        if call != 0 {
            self.port.tell(Command::Cancel { call });
        }
    }
}

/// Asks one server. `number` is the plane's for the call while it is under way.
async fn ask(
    inner: &Inner,
    to: &Server,
    until: Instant,
    request: Request,
    number: &AtomicU64,
) -> Result<Vec<u8>, Cause> {
    // The call may overtake the grant that it needs, and what was seen a moment before it may have crossed it.
    let mut since = inner.runtime.now() - CROSSED;
    while inner.shows.load(Ordering::Relaxed) {
        let outcome = ask_once(inner, to, until, request.clone(), number).await;
        let lacks = matches!(outcome, Err(Cause::NoGrant(_, Ran::No)));
        let again = inner.runtime.now();
        if !lacks || !inner.has_seen(to.id, since, until).await {
            return outcome;
        }
        since = again;
    }
    ask_once(inner, to, until, request, number).await
}

async fn ask_once(
    inner: &Inner,
    to: &Server,
    until: Instant,
    request: Request,
    number: &AtomicU64,
) -> Result<Vec<u8>, Cause> {
    let port = Port::<Rpc>::new(&inner.builtin);
    let _asking = Asking { port: &port, call: number };
    let repeatable = request.repeatable;
    let command = |call| {
        number.store(call, Ordering::Relaxed);
        Command::Call { call, to: to.id, until, request }
    };
    let event = if repeatable {
        // Before the outcome may come, once, that the server is lost.
        let events = port.subscribe(2);
        port.command(command(events.number())).await.map_err(|_| Cause::Shutdown)?;
        let mut event = events.next().await;
        while let Some(Event::Lost { .. }) = event {
            to.lost.say();
            event = events.next().await;
        }
        event
    } else {
        port.call(command).await.ok()
    };
    number.store(0, Ordering::Relaxed);
    match event {
        Some(Event::Done { outcome: Ok(answer), .. }) => answered(answer),
        Some(Event::Done { outcome: Err(failure), .. }) => Err(Cause::Failed(failure)),
        _ => Err(Cause::Shutdown),
    }
}

fn answered(answer: Answer) -> Result<Vec<u8>, Cause> {
    let text = || String::from_utf8_lossy(&answer.body).into_owned();
    let no = answer.body.first().and_then(|no| No::from_number((*no).into()));
    Err(match answer.status {
        Status::OK => return Ok(answer.body),
        Status::NOT_FOUND => Cause::NotFound,
        Status::UNAUTHORIZED => no.map_or(Cause::NotAllowed, |no| Cause::NoGrant(no, Ran::No)),
        Status::REVOKED => Cause::NoGrant(no.unwrap_or(No::Revoked), Ran::Maybe),
        Status::BUSY => Cause::Busy(Duration::from_millis(answer.wait)),
        Status::MOVED => Cause::Moved,
        Status::BAD_REQUEST => Cause::BadRequest(text()),
        Status(status) if status > Status::BAD_REQUEST.0 => Cause::Refused(status, text()),
        Status(status) => Cause::Server(status),
    })
}

fn encode(request: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, String> {
    serde_json::to_vec(request).map_err(|e| e.to_string())
}

impl Mesh {
    /// Asks whoever serves `service`: this node itself or the connected peer that is expected to answer first; if there is none, another
    /// node of the mesh. Who was busy or gave no answer comes last for a while, and who does not serve it is left out.
    ///
    /// `Ok`: the handler answered this. A call that surely did not run is made at the next server; any other error is told, unless
    /// the call is [repeatable](Call::repeatable).
    pub fn call<A: DeserializeOwned + 'static>(
        &self,
        service: &str,
        request: &(impl Serialize + ?Sized),
    ) -> Call<A> {
        Call::typed(self.into(), service, request)
    }

    /// The same with bytes as they are, as [`Peer::call_bytes`] takes them.
    pub fn call_bytes(&self, service: &str, request: impl Into<Vec<u8>>) -> Call<Vec<u8>> {
        Call::new(self.into(), service, Ok(request.into()), Ok)
    }
}

impl Peer {
    /// Asks this peer. `Ok`: the handler answered this.
    pub fn call<A: DeserializeOwned + 'static>(
        &self,
        service: &str,
        request: &(impl Serialize + ?Sized),
    ) -> Call<A> {
        Call::typed(self.into(), service, request)
    }

    /// The same with bytes as they are, at most 64 MiB ([`MAX_BODY`]). A longer request is refused before anything is sent, and
    /// four that are long are under way to a peer at a time: the others wait, while short calls go on.
    pub fn call_bytes(&self, service: &str, request: impl Into<Vec<u8>>) -> Call<Vec<u8>> {
        Call::new(self.into(), service, Ok(request.into()), Ok)
    }
}
