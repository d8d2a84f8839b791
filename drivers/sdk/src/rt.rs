//! Time, tasks and randomness without naming a runtime: code that takes them from here runs on
//! every runtime and in the simulator.
//!
//! Inside tasks that [`spawn`] started or under [`enter`], the functions use that runtime; else a
//! running tokio, if the feature is on; else smol, if that feature is on. Elsewhere get the runtime
//! from [`crate::Mesh::rt`].

use std::cell::RefCell;
use std::fmt;
use std::future::{Future, IntoFuture, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use futures_util::FutureExt;
use net_proto::time::Duration;
/// A point on a node's monotonic clock, from [`now`]: virtual in the simulator.
pub use net_proto::time::Instant;
pub(crate) use net_shell::runtime::sleep_until;
use net_shell::runtime::{Runtime, Timer};
use pin_project_lite::pin_project;

thread_local! {
    static CURRENT: RefCell<Option<Arc<dyn Runtime>>> = const { RefCell::new(None) };
}

/// The runtime that this code runs under, if one is known.
pub fn current() -> Option<Arc<dyn Runtime>> {
    CURRENT.with_borrow(Clone::clone).or_else(detect)
}

fn detect() -> Option<Arc<dyn Runtime>> {
    #[cfg(feature = "tokio")]
    if let Ok(tokio) = net_tokio::Tokio::current() {
        return Some(Arc::new(tokio));
    }
    // Smol needs no entering: its executor is global.
    #[cfg(feature = "smol")]
    return Some(Arc::new(net_smol::Smol::new()));
    #[cfg(not(feature = "smol"))]
    None
}

fn need() -> Arc<dyn Runtime> {
    match current() {
        Some(runtime) => runtime,
        None => panic!(
            "no runtime: call net_sdk::rt inside a runtime, in a task from net_sdk::rt::spawn, or under \
             net_sdk::rt::enter"
        ),
    }
}

/// The limit of a [`timeout`] passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the time limit passed")]
pub struct Elapsed;

/// The task was aborted or panicked, or its runtime is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the task was aborted or panicked, or its runtime is gone")]
pub struct Gone;

/// A task started by [`spawn`], or work by [`blocking`]; a future of its result. Dropping it does not stop the task.
#[derive(Debug)]
pub struct Task<T> {
    shared: Arc<Mutex<Slot<T>>>,
}

impl<T> Task<T> {
    /// Ends the task where it waits next: its future is dropped, and the result is [`Gone`], unless it was there
    /// already. Work of [`blocking`] ends only if it has not begun.
    pub fn abort(&self) {
        if let Some(task) = self.wish(Wish::End) {
            task.wake();
        }
    }

    /// Whether the result is there, or will never be.
    pub fn is_finished(&self) -> bool {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner).result.is_some()
    }

    /// The first wish counts. Answers who has to be told.
    fn wish(&self, wish: Wish) -> Option<Waker> {
        let slot = &mut *self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let Wish::None(task) = &mut slot.wish else { return None };
        let task = std::mem::replace(task, Waker::noop().clone());
        slot.wish = wish;
        Some(task)
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.wish(Wish::GoOn);
    }
}

#[derive(Debug)]
struct Slot<T> {
    result: Option<Result<T, Gone>>,
    /// Who waits for the result.
    waker: Option<Waker>,
    wish: Wish,
}

/// What the holder of a task wants of it.
#[derive(Debug)]
enum Wish {
    /// Nothing yet; this tells the task.
    None(Waker),
    /// Nothing any more. A waker that stayed would keep the task, and the task keeps the slot.
    GoOn,
    /// That it ends.
    End,
}

impl<T> Slot<T> {
    fn shared() -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self { result: None, waker: None, wish: Wish::None(Waker::noop().clone()) }))
    }

    /// Ready when the task is to end.
    fn poll_aborted(&mut self, cx: &Context<'_>) -> Poll<()> {
        match &mut self.wish {
            Wish::None(task) => task.clone_from(cx.waker()),
            Wish::GoOn => {}
            Wish::End => return Poll::Ready(()),
        }
        Poll::Pending
    }
}

/// Fills the slot, at the latest when the task is dropped.
struct Finish<T>(Arc<Mutex<Slot<T>>>);

impl<T> Finish<T> {
    fn set(&self, result: Result<T, Gone>) {
        let waker = {
            let mut slot = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            slot.result.get_or_insert(result);
            slot.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Drop for Finish<T> {
    fn drop(&mut self) {
        self.set(Err(Gone));
    }
}

impl<T> Future for Task<T> {
    type Output = Result<T, Gone>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slot = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        match slot.result.take() {
            Some(result) => Poll::Ready(result),
            None => {
                slot.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

/// Starts a task.
///
/// # Panics
/// If no runtime is known here.
pub fn spawn<T: Send + 'static>(task: impl IntoFuture<Output = T, IntoFuture: Send + 'static>) -> Task<T> {
    spawn_on(need(), task)
}

/// Starts a task on `runtime`.
pub fn spawn_on<T: Send + 'static>(
    runtime: Arc<dyn Runtime>,
    task: impl IntoFuture<Output = T, IntoFuture: Send + 'static>,
) -> Task<T> {
    let shared = Slot::shared();
    let (slot, finish) = (shared.clone(), Finish(shared.clone()));
    let aborted = poll_fn(move |cx| slot.lock().unwrap_or_else(PoisonError::into_inner).poll_aborted(cx));
    let task = first(aborted, task.into_future()).map(move |ended| finish.set(ended.err().ok_or(Gone)));
    runtime.spawn("net task", Box::pin(enter(runtime.clone(), task)));
    Task { shared }
}

/// Runs work that blocks its thread (files, names, long sums) where that holds nobody up. Dropping the task
/// does not stop the work.
///
/// ```
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let text = net_sdk::rt::blocking(|| std::fs::read_to_string("notes.txt")).await??;
/// # drop(text); Ok(()) }
/// ```
///
/// The result is [`Gone`] if the work panicked, or the runtime ended before it began. In the simulator the
/// work runs between two tasks, and `std::fs` is the real disk: files that are to crash with their machine go through
/// [`Runtime::storage`].
///
/// # Panics
/// If no runtime is known here.
pub fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
    let shared = Slot::shared();
    let finish = Finish(shared.clone());
    need().blocking(Box::new(move || {
        if !matches!(finish.0.lock().unwrap_or_else(PoisonError::into_inner).wish, Wish::End) {
            finish.set(Ok(work()));
        }
    }));
    Task { shared }
}

/// Waits. Dropping the future has no effect.
///
/// # Panics
/// If no runtime is known here.
pub async fn sleep(duration: Duration) {
    let runtime = need();
    sleep_until(&*runtime, runtime.now() + duration).await;
}

/// What is ready first, the earlier one if both are.
pub(crate) const fn first<A: Future, B: Future>(one: A, other: B) -> First<A, B> {
    First { other, one }
}

pin_project! {
    /// An `async fn` would have room for each future twice, as an argument and where it is pinned; and so would each one around it.
    #[must_use]
    pub(crate) struct First<A, B> {
        #[pin]
        other: B,
        #[pin]
        one: A,
    }
}

impl<A: Future, B: Future> Future for First<A, B> {
    type Output = Result<A::Output, B::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let both = self.project();
        match both.one.poll(cx) {
            Poll::Ready(one) => Poll::Ready(Ok(one)),
            Poll::Pending => both.other.poll(cx).map(Err),
        }
    }
}

/// Runs a future for at most `limit`, then drops it.
///
/// # Panics
/// If no runtime is known here.
pub async fn timeout<T>(limit: Duration, future: impl IntoFuture<Output = T>) -> Result<T, Elapsed> {
    let runtime = need();
    first(future.into_future(), sleep_until(&*runtime, runtime.now() + limit)).await.map_err(|()| Elapsed)
}

/// Ticks at once, and then each `period`: what has to be done again and again.
///
/// ```
/// # use std::time::Duration;
/// # async fn run() {
/// let mut beat = net_sdk::rt::interval(Duration::from_secs(30));
/// loop {
///     beat.tick().await;
///     println!("still here");
/// }
/// # }
/// ```
///
/// # Panics
/// If no runtime is known here.
pub fn interval(period: Duration) -> Interval {
    let runtime = need();
    Interval { timer: runtime.timer(), next: runtime.now(), runtime, period }
}

/// Made by [`interval`].
pub struct Interval {
    runtime: Arc<dyn Runtime>,
    timer: Box<dyn Timer>,
    next: Instant,
    period: Duration,
}

impl fmt::Debug for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Interval")
            .field("next", &self.next)
            .field("period", &self.period)
            .finish_non_exhaustive()
    }
}

impl Interval {
    /// Waits for the next tick, and answers when it was due. Who comes late by a period or more misses those ticks, and
    /// the next one is a period from then. Dropping the future misses none.
    pub async fn tick(&mut self) -> Instant {
        let due = self.next;
        poll_fn(|cx| self.timer.poll(cx, Some(due))).await;
        let now = self.runtime.now();
        self.next = due + self.period;
        if self.next <= now {
            self.next = now + self.period;
        }
        due
    }
}

/// The runtime's monotonic clock.
///
/// # Panics
/// If no runtime is known here.
pub fn now() -> Instant {
    need().now()
}

/// The time since 1970, by the runtime's wall clock.
///
/// # Panics
/// If no runtime is known here.
pub fn unix() -> Duration {
    need().wall().unix
}

/// 32 fresh random bytes: a seed for whatever generator is needed.
///
/// # Panics
/// If no runtime is known here.
pub fn rng() -> [u8; 32] {
    need().entropy()
}

/// Runs a future with `runtime` as the one that the functions here use.
pub fn enter<T>(runtime: Arc<dyn Runtime>, future: impl Future<Output = T>) -> impl Future<Output = T> {
    Enter { future, runtime }
}

pin_project! {
    struct Enter<F> {
        #[pin]
        future: F,
        runtime: Arc<dyn Runtime>,
    }
}

impl<F: Future> Future for Enter<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        // Set for the time of one poll: tasks take turns on a thread.
        let _restore = Restore(CURRENT.replace(Some(self.runtime.clone())));
        self.project().future.poll(cx)
    }
}

struct Restore(Option<Arc<dyn Runtime>>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[test]
    fn a_future_takes_its_room_once_however_deep_it_is_nested() {
        let nested = first(first(ready([0u8; 4_096]), pending::<()>()), pending::<()>());
        let size = size_of_val(&enter(Arc::new(net_smol::Smol::new()), nested));
        assert!(size < 4_200, "{size} bytes");
    }
}
