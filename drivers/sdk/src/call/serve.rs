//! Services: handlers that answer calls.

use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, IntoFuture, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use async_channel::{Receiver, Sender};
use net_proto::handover::DaemonId;
use net_proto::identity::EntityId;
use net_proto::rpc::services::OWN;
use net_proto::rpc::{Answer, Command, Event, Headers, MAX_SERVICE, Rpc, Status};
use net_proto::time::{Duration, Instant};
use net_shell::runtime::Runtime;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::inherit::{OUTER, Outer};
use super::seen::{self, Seen};
use crate::busy::{Busy, Calls as Running, Runs};
use crate::offers::Offers;
use crate::port::{Events, Port};
use crate::rt::{self, Task};
use crate::trace::{Trace, Watch};
use crate::{Error, Mesh, Result};

/// Calls that a service runs at a time, unless it says otherwise.
pub(super) const ROOM: u32 = 1024;
/// The most that it can say.
const MAX_ROOM: u32 = 1 << 16;
/// The header that asks for items. Its value is the number that stands in the label of their stream.
pub(super) const HEADER: &str = "\u{1}items";
/// The header by which a caller says which daemon of a name it means.
pub(crate) const MEANT: &str = "net-daemon";

/// Who calls, and what came beside the request.
#[derive(Clone, Debug)]
pub struct Caller {
    id: EntityId,
    until: Instant,
    headers: Headers,
    trace: Option<Trace>,
    /// Closed when he lost the right to this call; only of a service with items.
    pub(super) over: Option<Receiver<()>>,
    /// The service is repeatable: its handler ends where it waits when nobody can hear it any more.
    pub(super) ends: bool,
}

impl Caller {
    /// The caller's proven identity.
    pub const fn id(&self) -> EntityId {
        self.id
    }

    /// When the caller stops waiting, on the clock of [`rt::now`].
    pub const fn until(&self) -> Instant {
        self.until
    }

    /// Where this handler stands in a trace: for what it asks of others than Net, and for tasks that it spawns. Calls that it
    /// makes itself have it already.
    pub const fn trace(&self) -> Option<Trace> {
        self.trace
    }

    /// A value that the caller sent beside the request.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().find(|(other, _)| other == name).map(|(_, value)| &value[..])
    }
}

/// A handler's no, with a text for the caller. Every error converts: `?` works in handlers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    status: Status,
    text: String,
    /// Milliseconds after which to ask again; 0 if that is of no use here.
    wait: u16,
}

impl Refused {
    /// The usual status, 0x8001.
    pub fn new(text: impl Into<String>) -> Self {
        Self { status: Status::REFUSED, text: text.into(), wait: 0 }
    }

    /// A status of the application's, from 0x8002 to 0xffff, that callers match; others count as 0x8001.
    pub fn with_status(status: u16, text: impl Into<String>) -> Self {
        Self { status: Status(status.max(Status::REFUSED.0)), text: text.into(), wait: 0 }
    }

    /// This caller may not. It hears that nothing happened: say so before anything does.
    pub fn not_allowed() -> Self {
        Self { status: Status::UNAUTHORIZED, text: String::new(), wait: 0 }
    }

    /// What the caller is told.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Nothing happened, and others may do it.
    pub(crate) fn busy() -> Self {
        Self { status: Status::BUSY, text: String::new(), wait: 0 }
    }

    /// The same, and the caller asks again after so many milliseconds, while it has time.
    pub(crate) fn busy_for(wait: u16) -> Self {
        Self { wait, ..Self::busy() }
    }

    /// Nothing happened: the name is taken, but not served for now.
    pub(crate) fn not_found() -> Self {
        Self { status: Status::NOT_FOUND, text: String::new(), wait: 0 }
    }

    /// Nothing happened, and the daemon is not here.
    pub(crate) fn moved() -> Self {
        Self { status: Status::MOVED, text: String::new(), wait: 0 }
    }

    /// The handler was dropped where it waited.
    pub(crate) fn ended() -> Self {
        Self { status: Status::CANCELLED, text: String::new(), wait: 0 }
    }
}

impl<E: std::error::Error> From<E> for Refused {
    fn from(error: E) -> Self {
        Self::new(error.to_string())
    }
}

/// A service that answers calls. Dropping it takes no more calls; those that run go on.
#[must_use = "the service ends when this is dropped"]
pub struct Served {
    port: Port<Rpc>,
    feed: u64,
    service: String,
    offers: Arc<Offers>,
    pub(super) runtime: Arc<dyn Runtime>,
    /// Over when the service is retired and nothing of it is under way, or the node ended.
    pub(super) task: Task<()>,
}

impl fmt::Debug for Served {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Served").finish_non_exhaustive()
    }
}

impl Served {
    /// Whether the mesh is told of it. It keeps its name either way.
    pub(crate) fn offer(&self, is_offered: bool) {
        self.offers.change(&self.service, self.feed, is_offered);
    }

    /// Takes no more calls.
    pub(super) fn retire(&self) {
        self.offer(false);
        self.port.tell(Command::Retire { feed: self.feed, end: false });
    }

    /// Takes no more calls, and waits until those that run are answered; those that wait for their turn are given back unbegun.
    /// After `limit` the callers of the others hear that they were ended, and may have run. Dropping the future leaves them
    /// running.
    pub async fn drain(mut self, limit: Duration) {
        self.retire();
        let ended = rt::enter(self.runtime.clone(), rt::timeout(limit, &mut self.task)).await;
        if ended.is_err() {
            self.port.tell(Command::Retire { feed: self.feed, end: true });
        }
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.retire();
    }
}

/// Calls on their way to a service's task. When it is gone, whatever ended it, nobody waits for answers that cannot come.
struct Calls {
    port: Port<Rpc>,
    events: Events<Rpc>,
}

impl Drop for Calls {
    fn drop(&mut self) {
        self.port.tell(Command::Retire { feed: self.events.number(), end: true });
    }
}

/// A handler at work. Whatever becomes of it, its caller gets an answer.
struct Handling {
    work: Work,
    until: Instant,
    seen: Seen,
    port: Port<Rpc>,
    ticket: Option<u64>,
    _runs: Runs,
}

impl Handling {
    fn answer(&mut self, answer: Answer) {
        if let Some(ticket) = self.ticket.take() {
            self.seen.ended(seen::outcome(answer.status));
            self.port.tell(Command::Answer { ticket, answer });
        }
    }
}

impl Future for Handling {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { work, until, seen, ticket, .. } = &mut *self;
        let outer = Outer { until: Some(*until), trace: seen.trace, ticket: *ticket };
        let outer = OUTER.replace(Some(outer));
        let polled = seen.span.in_scope(|| catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(cx))));
        OUTER.set(outer);
        match polled {
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(answer)) => {
                self.answer(answer);
                Poll::Ready(())
            }
            Err(_) => {
                self.answer(Answer::status(Status::INTERNAL));
                Poll::Ready(())
            }
        }
    }
}

impl Drop for Handling {
    fn drop(&mut self) {
        self.answer(Answer::status(Status::CANCELLED));
    }
}

type Work = Pin<Box<dyn Future<Output = Answer> + Send>>;
type Handler = Box<dyn Fn(Caller, Vec<u8>) -> Work + Send + Sync>;

/// What ends a handler, by ticket.
struct Ends<T> {
    all: BTreeMap<u64, T>,
    /// With so many, those that are done are forgotten.
    full: usize,
    is_done: fn(&T) -> bool,
}

impl<T> Ends<T> {
    const fn new(is_done: fn(&T) -> bool) -> Self {
        Self { all: BTreeMap::new(), full: 0, is_done }
    }

    fn add(&mut self, ticket: u64, end: T) {
        if self.all.len() >= self.full {
            self.all.retain(|_, end| !(self.is_done)(end));
            self.full = 2 * self.all.len() + 16;
        }
        self.all.insert(ticket, end);
    }
}

/// Whether a call asks for items.
fn wants_items(headers: &Headers) -> bool {
    headers.iter().any(|(name, _)| name == HEADER)
}

/// Whether a call is for another daemon than this one, or for any if this is none.
fn means_other(headers: &Headers, daemon: Option<DaemonId>) -> bool {
    headers.iter().any(|(name, meant)| name == MEANT && daemon.is_none_or(|id| meant[..] != id.0))
}

/// Answers calls until the service is retired and none is under way.
async fn run(
    watch: Arc<Watch>,
    service: String,
    calls: Calls,
    (busy, running): (Arc<Busy>, Arc<Running>),
    (has_items, repeatable, daemon): (bool, bool, Option<DaemonId>),
    handler: Handler,
) {
    // Handlers of a repeatable service end when nobody waits for them, and items when their caller may not have them any more.
    let (mut tasks, mut items) = (Ends::new(Task::is_finished), Ends::new(Sender::is_closed));
    while let Some(event) = calls.events.next().await {
        match event {
            Event::Asked { ticket, until, .. } if until <= watch.runtime.now() => {
                calls.port.tell(Command::Answer { ticket, answer: Answer::status(Status::TIMEOUT) });
            }
            Event::Asked { ticket, headers, .. } if means_other(&headers, daemon) => {
                let status = if daemon.is_some() { Status::MOVED } else { Status::NOT_FOUND };
                calls.port.tell(Command::Answer { ticket, answer: Answer::status(status) });
            }
            Event::Asked { ticket, headers, .. } if wants_items(&headers) != has_items => {
                let how = if has_items { "has items: call it with" } else { "has no items: call it without" };
                let answer = misunderstood(format!("this service {how} `.items()`"));
                calls.port.tell(Command::Answer { ticket, answer });
            }
            Event::Asked { ticket, from, until, headers, trace, body, .. } => {
                let seen = Seen::serves(&watch, &service, from, trace.as_ref().and_then(Trace::from_wire));
                let (alive, over) = has_items.then(|| async_channel::bounded(1)).unzip();
                alive.into_iter().for_each(|alive| items.add(ticket, alive));
                let (trace, ends) = (seen.trace, repeatable);
                let work = handler(Caller { id: from, until, headers, trace, over, ends }, body);
                let port = calls.port.clone();
                let mut handling =
                    Handling { work, until, seen, port, ticket: Some(ticket), _runs: busy.begins(&running) };
                // Most handlers never wait: these need no task.
                let done = poll_fn(|cx| Poll::Ready(Pin::new(&mut handling).poll(cx).is_ready()));
                if !done.await {
                    // Who is gone cancels nothing, but his time ends. With items a call takes as long as it takes.
                    let (runtime, ends) = (watch.runtime.clone(), repeatable && !has_items);
                    let task = rt::spawn_on(watch.runtime.clone(), async move {
                        if ends {
                            _ = rt::first(handling, rt::sleep_until(&*runtime, until)).await;
                        } else {
                            handling.await;
                        }
                    });
                    if repeatable {
                        tasks.add(ticket, task);
                    }
                }
            }
            Event::Dropped { ticket, .. } | Event::Ended { ticket, .. } => {
                tasks.all.remove(&ticket).iter().for_each(Task::abort);
                if matches!(event, Event::Ended { .. }) {
                    items.all.remove(&ticket);
                }
            }
            Event::Retired { .. } => return,
            _ => {}
        }
    }
}

/// A service to be; awaiting it begins to serve.
///
/// `Ok`: callers find it from now on.
///
/// # Errors
///
/// [`Error::Config`] if this node serves the name already, which stays as it is, if it has no or more than 128 bytes, or if it
/// begins with `net/`: such names are Net's own.
#[must_use = "a service begins when this is awaited"]
pub struct Serve {
    mesh: Mesh,
    service: String,
    room: u32,
    has_items: bool,
    repeatable: bool,
    /// One of Net's own: nobody looks for it.
    own: bool,
    /// Whose it is, if a daemon's.
    daemon: Option<DaemonId>,
    handler: Handler,
}

impl fmt::Debug for Serve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serve").field("service", &self.service).finish_non_exhaustive()
    }
}

impl Serve {
    /// Runs so many calls at a time, 1 to 65,536; 1,024 without it. Others wait for their turn, callers one after the other,
    /// for half of their time; then they hear that the service is busy.
    pub fn limit(mut self, calls: u32) -> Self {
        self.room = calls.clamp(1, MAX_ROOM);
        self
    }

    /// Its calls may run more than once, and be dropped half-way: they only read, or do the same when they are made again.
    ///
    /// ```
    /// # async fn run(mesh: net_sdk::Mesh) -> net_sdk::Result<()> {
    /// let price = |_caller, item: String| async move { Ok(item.len()) };
    /// let _on = mesh.serve("price", price).repeatable().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// Callers who say so, too ([`Call::repeatable`](super::Call::repeatable)), may ask another server when this one is gone or slow.
    /// A handler whose caller gave up, or has an answer by now, is dropped where it waits.
    pub const fn repeatable(mut self) -> Self {
        self.repeatable = true;
        self
    }

    /// Who may call, by what is proven or said beside the request; the others hear that they may not. It must answer at once.
    pub fn allow(mut self, who: impl Fn(&Caller) -> bool + Send + Sync + 'static) -> Self {
        let both = Arc::new((who, self.handler));
        self.handler = Box::new(move |caller, body| {
            let both = both.clone();
            Box::pin(async move {
                if !both.0(&caller) {
                    return Answer::status(Status::UNAUTHORIZED);
                }
                let work = both.1(caller, body);
                // What a service holds goes when the service does, and not with its last call.
                drop(both);
                work.await
            })
        });
        self
    }

    /// It is one of Net's own, whose names others cannot take.
    pub(crate) const fn own(mut self) -> Self {
        self.own = true;
        self
    }

    /// It takes the calls that are made by the id of this daemon.
    pub(crate) const fn of_daemon(mut self, id: DaemonId) -> Self {
        self.daemon = Some(id);
        self
    }

    async fn begin(self) -> Result<Served> {
        let Self { mesh, service, room, has_items, repeatable, own, daemon, handler } = self;
        if !(1..=MAX_SERVICE).contains(&service.len()) {
            let len = service.len();
            return Err(Error::Config(format!(
                "a service's name has 1 to {MAX_SERVICE} bytes, this one {len}"
            )));
        }
        if service.starts_with(OWN) && !own {
            return Err(Error::Config(format!(
                "names that begin with `{OWN}` are Net's own, as `{service}` does"
            )));
        }
        let port = Port::<Rpc>::new(&mesh.inner.builtin);
        // All that may come at once: that the calls under way began, were given up and lost their right, and the last two of as many
        // that were answered meanwhile.
        let events = port.subscribe(5 * room as usize + 2);
        let feed = events.number();
        let calls = Calls { port: port.clone(), events };
        let serve = Command::Serve { feed, service: service.clone(), room, repeatable };
        port.command(serve).await.map_err(|_| Error::Shutdown)?;
        match calls.events.next().await {
            Some(Event::Serving { ok: true, .. }) => {}
            Some(_) => return Err(Error::Config(format!("this node serves `{service}` already"))),
            None => return Err(Error::Shutdown),
        }
        mesh.inner.servers().forget(&service, mesh.id());
        let runtime = mesh.inner.runtime.clone();
        let how = (has_items, repeatable, daemon);
        let offers = mesh.inner.offers.clone();
        if !own {
            offers.change(&service, feed, true);
        }
        let busy = mesh.inner.busy.clone();
        let running = busy.serves(&service, room);
        let run = run(mesh.inner.watch.clone(), service.clone(), calls, (busy, running), how, handler);
        let task = rt::spawn_on(runtime.clone(), run);
        Ok(Served { port, feed, service, offers, runtime, task })
    }
}

impl IntoFuture for Serve {
    type Output = Result<Served>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.begin())
    }
}

impl Mesh {
    /// Answers calls of `service` with what `handler` makes of them, on this node's runtime. Await it to begin.
    ///
    /// A handler runs once for each call and to its end, also when the caller gave up, unless the service is
    /// [repeatable](Serve::repeatable); [`Caller::until`] says when that will be.
    /// What it calls itself inherits the time that is left. If it panics, its caller hears that the server failed.
    pub fn serve<Q, A, F, W>(&self, service: &str, handler: F) -> Serve
    where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + Send + 'static,
        F: Fn(Caller, Q) -> W + Send + Sync + 'static,
        W: Future<Output = Result<A, Refused>> + Send + 'static,
    {
        let handler = Arc::new(handler);
        self.answer(service, false, move |caller, body| {
            let handler = handler.clone();
            async move { typed(&body, |request| handler(caller, request)).await }
        })
    }

    /// The same with bytes as they are: requests and answers of at most 64 MiB. Who asked hears of a longer answer that the
    /// server failed, with status 12.
    pub fn serve_bytes<F, W>(&self, service: &str, handler: F) -> Serve
    where
        F: Fn(Caller, Vec<u8>) -> W + Send + Sync + 'static,
        W: Future<Output = Result<Vec<u8>, Refused>> + Send + 'static,
    {
        let handler = Arc::new(handler);
        self.answer(service, false, move |caller, body| {
            let handler = handler.clone();
            // Called where a panic is caught.
            async move { handler(caller, body).await.map_or_else(refusal, answer_of) }
        })
    }

    pub(super) fn answer<F, W>(&self, service: &str, has_items: bool, handler: F) -> Serve
    where
        F: Fn(Caller, Vec<u8>) -> W + Send + Sync + 'static,
        W: Future<Output = Answer> + Send + 'static,
    {
        let handler: Handler = Box::new(move |caller, body| Box::pin(handler(caller, body)));
        let (mesh, service) = (self.clone(), service.into());
        Serve { mesh, service, room: ROOM, has_items, repeatable: false, own: false, daemon: None, handler }
    }
}

/// Has a request handled that is JSON, as the answer is.
pub(super) async fn typed<Q, A, W>(body: &[u8], handler: impl FnOnce(Q) -> W) -> Answer
where
    Q: DeserializeOwned,
    A: Serialize,
    W: Future<Output = Result<A, Refused>>,
{
    let request = match serde_json::from_slice(body) {
        Ok(request) => request,
        Err(error) => return misunderstood(error.to_string()),
    };
    let answer = handler(request).await;
    answer.and_then(|answer| Ok(serde_json::to_vec(&answer)?)).map_or_else(refusal, answer_of)
}

pub(super) fn misunderstood(text: String) -> Answer {
    refusal(Refused { status: Status::BAD_REQUEST, text, wait: 0 })
}

pub(super) const fn answer_of(body: Vec<u8>) -> Answer {
    Answer { status: Status::OK, wait: 0, headers: Vec::new(), body }
}

pub(super) fn refusal(refused: Refused) -> Answer {
    Answer {
        status: refused.status,
        wait: refused.wait.into(),
        headers: Vec::new(),
        body: refused.text.into_bytes(),
    }
}
