//! Calls with items: values that go beside a call, from its server, from its caller, or both.
//!
//! The call itself goes its usual way. Before its handler begins, the server opens a stream to the caller and sends an empty
//! message, so a call that does not begin has no stream, and the caller knows when it did.

use std::fmt;
use std::future::{Future, pending};
use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_lock::Mutex;
use bytes::Bytes;
use net_proto::identity::EntityId;
use net_proto::rpc::{Command, Failure, Ran, Request, Rpc};
use net_proto::stream::Mode;
use net_proto::time::{Duration, Instant};
use net_shell::expected::OWN;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::seen::Seen;
use super::serve::{self, Caller, HEADER, Refused, Serve};
use super::{Call, CallError, Cause, Server, ask, encode, inherit};
use crate::mesh::Inner;
use crate::port::Port;
use crate::rt::{self, first};
use crate::{Error, Mesh, Peer, Result, Stream};

/// The code of a reset by a caller who gives up before he sent all of his items.
const GIVEN_UP: u16 = 0;
/// It is looked at so often whether a server that the mesh named may still host the service.
const LOOK: Duration = Duration::from_secs(1);

fn label(number: u64) -> String {
    format!("{OWN}call {number:016x}")
}

fn read<T: DeserializeOwned>(item: &[u8]) -> Result<T> {
    serde_json::from_slice(item).map_err(|error| Error::Item(error.to_string()))
}

/// The items of a call, as its handler has them: values of type `T` come, and any can be sent. Clones share them.
///
/// They end in both directions when the handler does, and its answer comes behind them. So a handler waits for a task of it that reads
/// them: afterwards [`Items::next`] fails, and what was not read is dropped.
pub struct Items<T = ()> {
    stream: Stream,
    item: PhantomData<fn() -> T>,
}

impl<T> Clone for Items<T> {
    fn clone(&self) -> Self {
        Self::new(self.stream.clone())
    }
}

impl<T> fmt::Debug for Items<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Items").field("peer", &self.stream.peer()).finish_non_exhaustive()
    }
}

impl<T> Items<T> {
    const fn new(stream: Stream) -> Self {
        Self { stream, item: PhantomData }
    }

    /// Who is at the other end, to call it or to fetch files from it.
    pub fn peer(&self) -> Peer {
        self.stream.other()
    }

    /// Sends an item, as JSON of at most 4 MiB with usual settings; waits while the other side is slow to read.
    ///
    /// `Ok`: admitted, as [`Stream::send`] has it. Dropping the future before it is ready sends nothing. An error: the other
    /// side gave up or is gone, and the handler may end.
    pub async fn send(&self, item: &(impl Serialize + ?Sized)) -> Result<()> {
        self.send_bytes(&encode(item).map_err(Error::Item)?).await
    }

    /// The same with bytes as they are.
    pub async fn send_bytes(&self, item: &[u8]) -> Result<()> {
        self.stream.send(item).await
    }

    /// The largest item that the other side takes, in bytes.
    pub(crate) fn max_item(&self) -> usize {
        self.stream.max_message()
    }

    /// Waits for an item; `None`: the caller has no more. Dropping the future loses none.
    ///
    /// [`Error::Reset`]: the caller gave up before he had sent all. A handler that sends rarely learns so that nobody listens.
    pub async fn next(&self) -> Result<Option<T>>
    where
        T: DeserializeOwned,
    {
        self.stream.recv_with(read).await?.transpose()
    }

    /// The same with bytes as they are.
    pub async fn next_bytes(&self) -> Result<Option<Bytes>> {
        self.stream.recv().await
    }
}

type Answering = Pin<Box<dyn Future<Output = Result<Vec<u8>, Cause>> + Send>>;

/// What becomes of a call.
enum Outcome {
    Awaited(Answering),
    Known(Result<Vec<u8>, Cause>),
}

/// Ends the items of a call when its server may no longer host the service: they may flow for days.
struct HostCheck {
    has_failed: Arc<AtomicBool>,
    /// The task ends when this is dropped.
    _runs: async_channel::Sender<()>,
}

impl HostCheck {
    fn begin(mesh: &Mesh, service: &str, stream: &Stream) -> Self {
        let (has_failed, (runs, ends)) = (Arc::<AtomicBool>::default(), async_channel::bounded::<()>(1));
        let (node, service, stream) = (mesh.clone(), service.to_owned(), stream.clone());
        let fails = has_failed.clone();
        drop(rt::spawn_on(mesh.rt(), async move {
            // One no may be of a server that has just left, and its grants with it. What it sent is read all the same.
            let mut noes = 0;
            while noes < 2 {
                if first(first(ends.recv(), stream.lost()), rt::sleep(LOOK)).await.is_ok() {
                    return;
                }
                noes = if node.lets_host(stream.peer(), &service).await { 0 } else { noes + 1 };
            }
            fails.store(true, Ordering::Release);
            stream.reset(GIVEN_UP);
            stream.stop(GIVEN_UP);
        }));
        Self { has_failed, _runs: runs }
    }
}

/// A call with items that has begun: values of type `T` come from its handler, any can be sent to it, and `A` is its answer.
/// Clones share it.
///
/// It takes as long as it takes. When the last clone is dropped it is given up: the handler's next [`Items::send`] fails, and so
/// does its [`Items::next`], unless [`ItemsCall::end`] was called.
pub struct ItemsCall<T, A> {
    shared: Arc<Shared<T, A>>,
}

struct Shared<T, A> {
    items: Items<T>,
    ended: AtomicBool,
    outcome: Mutex<(Outcome, Seen)>,
    call: Call<A>,
    server: Option<EntityId>,
    /// Only where the mesh has a root, and has named the server.
    check: Option<HostCheck>,
}

impl<T, A> Drop for Shared<T, A> {
    fn drop(&mut self) {
        // The handler must not take a part for the whole.
        if !*self.ended.get_mut() {
            self.items.stream.reset(GIVEN_UP);
        }
    }
}

impl<T, A> Clone for ItemsCall<T, A> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<T, A> fmt::Debug for ItemsCall<T, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ItemsCall").field("call", &self.shared.call).finish_non_exhaustive()
    }
}

impl<T, A> ItemsCall<T, A> {
    /// Who answers.
    pub fn server(&self) -> EntityId {
        self.shared.items.stream.peer()
    }

    /// Sends an item to the handler, as JSON of at most 4 MiB with usual settings; waits while the handler is slow to read.
    ///
    /// `Ok`: admitted, as [`Stream::send`] has it. Dropping the future before it is ready sends nothing. If the handler failed,
    /// this is its error.
    pub async fn send(&self, item: &(impl Serialize + ?Sized)) -> Result<(), CallError> {
        match self.shared.items.send(item).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.broken(error).await),
        }
    }

    /// The same with bytes as they are.
    pub async fn send_bytes(&self, item: &[u8]) -> Result<(), CallError> {
        match self.shared.items.send_bytes(item).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.broken(error).await),
        }
    }

    /// Says that no more items are sent. Those that were still arrive, and the handler's still come.
    pub fn end(&self) {
        if !self.shared.ended.swap(true, Ordering::AcqRel) {
            self.shared.items.stream.end();
        }
    }

    /// Waits for an item; `None`: these were all, and the handler succeeded. If it failed, the items that it sent come
    /// first, and then its error. Dropping the future loses none.
    pub async fn next(&self) -> Result<Option<T>, CallError>
    where
        T: DeserializeOwned,
    {
        self.got(self.shared.items.next().await).await
    }

    /// The same with bytes as they are.
    pub async fn next_bytes(&self) -> Result<Option<Bytes>, CallError> {
        self.got(self.shared.items.next_bytes().await).await
    }

    /// Says that no more items are sent, drops those that were not read, and waits for the handler's answer. Dropping the
    /// future does not give up the call.
    pub async fn answer(&self) -> Result<A, CallError> {
        self.end();
        let rest = loop {
            // A handler that finds no reader would wait for one.
            match self.shared.items.stream.recv_many(usize::MAX, |_| ()).await {
                Ok(0) => break Ok(None::<()>),
                Ok(_) => {}
                Err(error) => break Err(error),
            }
        };
        self.got(rest).await?;
        let body = self.outcome(Vec::clone).await?;
        (self.shared.call.read)(body).map_err(|text| self.error(Cause::Answer(text)))
    }

    fn error(&self, why: Cause) -> CallError {
        self.shared.call.error(self.shared.server, why)
    }

    /// What came, or how the call ended if nothing more does.
    async fn got<I>(&self, got: Result<Option<I>>) -> Result<Option<I>, CallError> {
        match got {
            Ok(Some(item)) => Ok(Some(item)),
            Ok(None) => self.outcome(|_| None).await,
            Err(error) => Err(self.broken(error).await),
        }
    }

    /// Why there are no more items, or none can be sent. If the server's side ended them, the handler may have said why.
    async fn broken(&self, error: Error) -> CallError {
        if self.shared.check.as_ref().is_some_and(|check| check.has_failed.load(Ordering::Acquire)) {
            return self.error(Cause::NoHost);
        }
        let by_server = matches!(error, Error::Reset(_) | Error::Stopped(_));
        match if by_server { self.outcome(|_| ()).await } else { Ok(()) } {
            Err(why) => why,
            Ok(()) => self.error(Cause::Items(error)),
        }
    }

    /// Waits until the handler is done, and looks at its answer.
    async fn outcome<R>(&self, look: impl FnOnce(&Vec<u8>) -> R) -> Result<R, CallError> {
        let (outcome, seen) = &mut *self.shared.outcome.lock().await;
        if let Outcome::Awaited(answering) = outcome {
            *outcome = Outcome::Known(answering.await);
        }
        if let Outcome::Known(known) = outcome {
            seen.ended(known.as_ref().map_or_else(Cause::name, |_| "ok"));
        }
        match outcome {
            Outcome::Known(Ok(body)) => Ok(look(body)),
            Outcome::Known(Err(why)) => Err(self.error(why.clone())),
            Outcome::Awaited(_) => Err(self.error(Cause::Shutdown)),
        }
    }
}

/// Asks one server, and waits until its handler begins.
async fn begin(
    inner: Arc<Inner>,
    to: Server,
    until: Instant,
    mut request: Request,
) -> Result<(Stream, Outcome), Cause> {
    // Until it has begun. What takes long leaves room for others.
    let _taken = to.room(&inner, until, &request).await?;
    // Random, so that what a server opens for a caller that crashed is nothing to the caller's next life.
    let [a, b, c, d, e, f, g, h, ..] = inner.runtime.entropy();
    let number = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
    request.headers.push((HEADER.into(), number.to_le_bytes().into()));
    let place = inner.hub.expected.expect(to.id, label(number));
    let mut begun = pin!(async {
        let opened = place.taken().await?;
        // The empty message. If the stream is over, its readers learn it. Whoever gives up before has sent nothing, and not
        // all that there is.
        opened.begun().await;
        Some(Stream::new(inner.clone(), opened.keep()?))
    });
    let (node, server, call) = (inner.clone(), to.clone(), Arc::new(AtomicU64::new(0)));
    let asked = call.clone();
    let mut answering: Answering = Box::pin(async move { ask(&node, &server, until, request, &asked).await });
    let (stream, outcome) = match first(begun.as_mut(), &mut answering).await {
        // Nobody looked in time: the call was given up meanwhile, and its answer would be lost.
        Ok(stream) if inner.runtime.now() >= until => {
            // A handler that has begun must not take nothing for all there is.
            if let Some(stream) = stream {
                stream.reset(GIVEN_UP);
                stream.stop(GIVEN_UP);
            }
            return Err(Cause::Failed(Failure::TimedOut(Ran::Maybe)));
        }
        Ok(stream) => (stream, Outcome::Awaited(answering)),
        Err(Err(why)) if why.ran() != Ran::Yes => return Err(why),
        // The handler ran, so there is a stream. Its answer overtook it; or the association broke between them.
        Err(known) => {
            let late = rt::sleep_until(&*inner.runtime, until);
            let stream = first(begun, late).await;
            (stream.map_err(|()| Cause::Failed(Failure::TimedOut(Ran::Maybe)))?, Outcome::Known(known))
        }
    };
    Port::<Rpc>::new(&inner.builtin).tell(Command::Begun { call: call.load(Ordering::Relaxed) });
    Ok((stream.ok_or(Cause::Shutdown)?, outcome))
}

/// Ends the items of a handler that is over, also by a panic, and whoever else has them: nothing comes behind the answer, and a
/// caller who still sends learns that it is there.
struct Ending(Stream);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.end();
        self.0.stop(GIVEN_UP);
    }
}

/// Opens the stream of a call that is about to begin. `None`: the caller is gone, or waits no more.
async fn open(inner: Arc<Inner>, caller: &Caller) -> Option<Stream> {
    let peer = Peer::new(inner.clone(), inner.hub.peer(&caller.id())?);
    let label = label(u64::from_le_bytes(caller.header(HEADER)?.try_into().ok()?));
    let opening = async {
        let stream = peer.open(&label, Mode::Reliable.into(), true).await?;
        stream.send(b"").await?;
        Ok::<_, Error>(stream)
    };
    rt::timeout(caller.until().since(inner.runtime.now()), opening).await.ok()?.ok()
}

impl<A> Call<A> {
    /// Makes the call with items: the handler sends values of type `T`, and takes what it is sent.
    ///
    /// ```
    /// # async fn run(peer: net_sdk::Peer) -> Result<(), net_sdk::CallError> {
    /// let rows = peer.call::<()>("rows", &"2026").items::<String>().await?;
    /// while let Some(row) = rows.next().await? {
    ///     println!("{row}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// `Ok`: the server begins with it. Until then the limit of [`Call::within`] holds, and [`Mesh::call`] tries the next
    /// server after one who did not begin; it asks other nodes only. From then on a call takes as long as it takes, and is
    /// never made again by itself, also if it is said to be [repeatable](Call::repeatable). Dropping the future gives the call up.
    ///
    /// If a mesh with a root named the server, the items end within 2 s when that may no longer host the service: [`Cause::NoHost`].
    pub async fn items<T>(mut self) -> Result<ItemsCall<T, A>, CallError> {
        let inner = self.mesh.inner.clone();
        let mut seen = Seen::asks(&inner.watch, &self.service, self.trace);
        (self.trace, self.terms.repeatable) = (seen.trace, false);
        let ask = |to, until, request| begin(inner.clone(), to, until, request);
        let begun = self.ask(false, &seen.span, ask).await;
        let (server, (stream, outcome)) = begun.inspect_err(|error| seen.ended(error.cause().name()))?;
        let is_named = self.to.is_none() && self.mesh.mesh_id().root().is_some();
        let check = is_named.then(|| HostCheck::begin(&self.mesh, &self.service, &stream));
        let (items, ended, outcome) =
            (Items::new(stream), AtomicBool::new(false), Mutex::new((outcome, seen)));
        Ok(ItemsCall { shared: Arc::new(Shared { items, ended, outcome, call: self, server, check }) })
    }
}

impl Mesh {
    /// Answers calls of `service` that have items; otherwise as [`Mesh::serve`]. The handler reads and sends [`Items`] as it
    /// likes, and its answer follows the last of them.
    ///
    /// ```
    /// # async fn run(mesh: net_sdk::Mesh) -> net_sdk::Result<()> {
    /// use net_sdk::Items;
    /// let sum = |_caller, start: i64, numbers: Items<i64>| async move {
    ///     let mut sum = start;
    ///     while let Some(number) = numbers.next().await? {
    ///         sum += number;
    ///     }
    ///     Ok(sum)
    /// };
    /// let _on = mesh.serve_items("sum", sum).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// A handler learns from its next [`Items::send`] or [`Items::next`] that its caller is gone, and counts as running until
    /// then. If a feed may be quiet for long, make it [repeatable](Serve::repeatable): then its handler is dropped together with
    /// the caller.
    ///
    /// The time of a caller ([`Caller::until`]) is that until the handler begins. What it calls itself does not inherit it. One
    /// caller gets at most half of the places ([`Serve::limit`]) that others leave free, because these calls may last for days.
    pub fn serve_items<Q, T, A, F, W>(&self, service: &str, handler: F) -> Serve
    where
        Q: DeserializeOwned + Send + 'static,
        T: 'static,
        A: Serialize + Send + 'static,
        F: Fn(Caller, Q, Items<T>) -> W + Send + Sync + 'static,
        W: Future<Output = Result<A, Refused>> + Send + 'static,
    {
        // A service does not keep its node running.
        let (handler, node) = (Arc::new(handler), Arc::downgrade(&self.inner));
        // Closed when the service is over, as this end of it goes with what answers.
        let (serving, over) = async_channel::bounded::<()>(1);
        self.answer(service, true, move |caller, body| {
            let _ = &serving;
            let (handler, node, over) = (handler.clone(), node.clone(), over.clone());
            let begin = |request| async move {
                let stream = match node.upgrade() {
                    Some(node) => open(node, &caller).await,
                    None => None,
                };
                let stream = stream.ok_or_else(Refused::busy)?;
                let _ending = Ending(stream.clone());
                let (lost, ends) = (caller.over.clone(), caller.ends);
                let over = async {
                    match lost {
                        Some(lost) => _ = first(lost.recv(), over.recv()).await,
                        None => _ = over.recv().await,
                    }
                };
                let work = inherit::without_end(handler(caller, request, Items::new(stream.clone())));
                // Who gives up says so. Who is cut off does not, and a feed that has nothing to say would never learn it.
                let cut = async { if ends { stream.lost().await } else { pending().await } };
                let work = async { first(work, cut).await.unwrap_or_else(|()| Err(Refused::ended())) };
                let mut work = pin!(work);
                if let Ok(answer) = first(work.as_mut(), over).await {
                    return answer;
                }
                // `Served::drain` waited long enough, or the caller lost the right to the call, and was told. The handler learns it from its items.
                stream.reset(GIVEN_UP);
                stream.stop(GIVEN_UP);
                work.await
            };
            async move { serve::typed(&body, begin).await }
        })
    }
}
