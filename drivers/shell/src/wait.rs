//! Waiting lists for futures, one entry per future that waits, gone when the future is; and how futures that
//! need not wait let others run.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

use crate::sync::{AtomicU64, Ordering};

/// Tasks that wait for one thing, in order of arrival. Bounded by the futures that hold a ticket.
///
/// Either everybody is woken and stays in the list until the future is done ([`Waiters::all`]), or the one who
/// waited longest is *called*, which takes it off the list ([`Waiters::call`]). Who was called and does not take
/// what it was called for calls the next.
#[derive(Debug, Default)]
pub struct Waiters {
    next: u64,
    /// Tickets ascend, so thousands of them are searched by halves.
    list: VecDeque<(u64, Waker)>,
}

impl Waiters {
    fn find(&self, ticket: u64) -> Option<usize> {
        self.list.binary_search_by_key(&ticket, |(id, _)| *id).ok()
    }

    /// Enters the list under `ticket`, or renews the waker there. True: it had been called, and is at the end
    /// of the list now.
    pub fn enter(&mut self, ticket: &mut Option<u64>, cx: &Context<'_>) -> bool {
        if let Some(at) = ticket.and_then(|id| self.find(id))
            && let Some((_, waker)) = self.list.get_mut(at)
        {
            waker.clone_from(cx.waker());
            return false;
        }
        let id = self.next;
        self.next += 1;
        self.list.push_back((id, cx.waker().clone()));
        ticket.replace(id).is_some()
    }

    /// Leaves the list; where it stood, from 0. `None`: it was called.
    pub fn leave(&mut self, ticket: u64) -> Option<usize> {
        let at = self.find(ticket)?;
        self.list.remove(at);
        Some(at)
    }

    pub(crate) fn is_head(&self, ticket: u64) -> bool {
        self.list.front().is_some_and(|(id, _)| *id == ticket)
    }

    /// Whether nobody waits.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The head, to be woken outside the lock; it stays in the list.
    pub(crate) fn head(&self) -> Option<Waker> {
        self.list.front().map(|(_, waker)| waker.clone())
    }

    /// Takes the head off the list, to be woken outside the lock.
    pub fn call(&mut self) -> Option<Waker> {
        self.list.pop_front().map(|(_, waker)| waker)
    }

    /// Takes all off the list, to be woken outside the lock.
    pub fn call_all(&mut self) -> Wakers {
        let mut rest = self.list.drain(..).map(|(_, waker)| waker);
        Wakers { first: rest.next(), rest: rest.collect() }
    }

    /// All, to be woken outside the lock; they stay in the list until they leave. One waiter, the
    /// usual case, costs no allocation.
    pub fn all(&self) -> Wakers {
        let mut rest = self.list.iter().map(|(_, waker)| waker.clone());
        Wakers { first: rest.next(), rest: rest.collect() }
    }
}

/// The place of a future among [`Waiters`], which it gives up when it is dropped.
#[derive(Debug)]
pub struct Place<F: FnMut(u64)> {
    /// For [`Waiters::enter`].
    pub ticket: Option<u64>,
    leave: F,
}

impl<F: FnMut(u64)> Place<F> {
    /// `leave` gets the ticket then, if there is one.
    pub const fn new(leave: F) -> Self {
        Self { ticket: None, leave }
    }
}

impl<F: FnMut(u64)> Drop for Place<F> {
    fn drop(&mut self) {
        self.ticket.into_iter().for_each(&mut self.leave);
    }
}

/// Wakers taken out of a list.
#[derive(Debug)]
pub struct Wakers {
    first: Option<Waker>,
    rest: Vec<Waker>,
}

impl Wakers {
    /// With these, too.
    pub(crate) fn and(mut self, more: impl IntoIterator<Item = Waker>) -> Self {
        self.rest.extend(more);
        self
    }

    /// Wakes them. A waker may run anything, so the caller holds no lock.
    pub fn wake(self) {
        self.first.into_iter().chain(self.rest).for_each(Waker::wake);
    }
}

/// What futures may do without waiting before one of them lets others run, in bytes.
const TURN: u64 = 1 << 20;
/// What a call counts beside the bytes that it moves. So a turn has at most 256 calls.
const CALL: u64 = 4096;

/// What futures did without waiting since one of them let others run.
///
/// A loop over futures that are ready at once never leaves its thread: a time limit or a `select!` around it
/// does nothing, the task cannot be aborted, and an executor that keeps the task that was woken last for the
/// thread that woke it (tokio does) does not run the driver.
#[derive(Debug, Default)]
pub struct Turn(AtomicU64);

impl Turn {
    /// Counts bytes that were moved. Two threads at once may count as one: this is a measure, not a ledger.
    pub(crate) fn moved(&self, bytes: u64) {
        self.0.store(self.0.load(Ordering::Relaxed) + bytes, Ordering::Relaxed);
    }

    /// Counts a call, and lets others run first if the turn is over. To be awaited before anything is done: dropping the future there must
    /// have no effect.
    pub async fn call(&self) {
        self.moved(CALL);
        self.give_way().await;
    }

    /// [`Self::call`] for who is polled: after `Pending` the task is woken at once.
    pub fn poll_call(&self, cx: &Context<'_>) -> Poll<()> {
        self.moved(CALL);
        if self.0.load(Ordering::Relaxed) < TURN {
            return Poll::Ready(());
        }
        // The call that is polled again counts in the next turn.
        self.0.store(0, Ordering::Relaxed);
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Lets others run, if the turn is over. To be awaited before anything is done: dropping the future there must
    /// have no effect.
    pub(crate) async fn give_way(&self) {
        if self.0.load(Ordering::Relaxed) < TURN {
            return;
        }
        self.0.store(0, Ordering::Relaxed);
        let mut gave_way = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut gave_way, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

/// What was done under one lock and is not in its [`Turn`] yet. Counting there for each message would write beside
/// what the driver writes on another core.
#[derive(Debug, Default)]
pub(crate) struct Share(u64);

impl Share {
    /// Counts a call that moved so many bytes.
    pub(crate) fn call(&mut self, bytes: u64, turn: &Turn) {
        self.0 += CALL + bytes;
        if self.0 >= TURN / 16 {
            turn.moved(std::mem::take(&mut self.0));
        }
    }
}
