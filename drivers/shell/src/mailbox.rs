//! A bounded queue with many takers, for things that happen rarely: new peers, notices, events of planes.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::Poll;

use crate::bell::lock;
use crate::sync::Mutex;
use crate::wait::{Turn, Waiters};

#[derive(Debug)]
struct Inner<T> {
    items: VecDeque<T>,
    missed: u64,
    closed: bool,
    waiters: Waiters,
}

/// A bounded queue with many takers.
#[derive(Debug)]
pub struct Mailbox<T> {
    capacity: usize,
    turn: Turn,
    inner: Mutex<Inner<T>>,
}

impl<T> Mailbox<T> {
    /// Holds at most `capacity` items.
    pub fn new(capacity: usize) -> Self {
        let inner = Inner { items: VecDeque::new(), missed: 0, closed: false, waiters: Waiters::default() };
        Self { capacity, turn: Turn::default(), inner: Mutex::new(inner) }
    }

    /// Puts an item in; gives it back if the box is full or closed, and counts that.
    pub fn push(&self, item: T) -> Result<(), T> {
        self.push_over(item, |_| false)
    }

    /// As [`Mailbox::push`], but in a full box the first item that is `stale` gives way.
    pub fn push_over(&self, item: T, stale: impl FnMut(&T) -> bool) -> Result<(), T> {
        let (waker, _stale) = {
            let mut inner = lock(&self.inner);
            let full = inner.items.len() >= self.capacity;
            let old = if full { inner.items.iter().position(stale) } else { None };
            if inner.closed || full && old.is_none() {
                inner.missed += 1;
                return Err(item);
            }
            let old = old.and_then(|at| inner.items.remove(at));
            inner.items.push_back(item);
            (inner.waiters.call(), old)
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(())
    }

    /// Takes the first item, waiting for one. `None`: the box is closed and empty. Dropping the future takes
    /// nothing.
    pub async fn take(&self) -> Option<T> {
        self.turn.call().await;
        let mut place = Place { mailbox: self, ticket: None };
        poll_fn(|cx| {
            let mut inner = lock(&self.inner);
            let item = inner.items.pop_front();
            if item.is_some() || inner.closed {
                // It needs no place any more, and hands nothing on.
                if let Some(ticket) = place.ticket.take() {
                    inner.waiters.leave(ticket);
                }
                return Poll::Ready(item);
            }
            inner.waiters.enter(&mut place.ticket, cx);
            Poll::Pending
        })
        .await
    }

    /// Takes the first item, if there is one now.
    pub fn try_take(&self) -> Option<T> {
        lock(&self.inner).items.pop_front()
    }

    /// Whether the item that came last is still here, and like that. The box is locked meanwhile.
    pub fn ends_with(&self, like: impl FnOnce(&T) -> bool) -> bool {
        lock(&self.inner).items.back().is_some_and(like)
    }

    /// How many items did not fit since the last call.
    pub fn missed(&self) -> u64 {
        std::mem::take(&mut lock(&self.inner).missed)
    }

    /// Nothing comes any more; what is in the box can still be taken.
    pub fn close(&self) {
        let wakers = {
            let mut inner = lock(&self.inner);
            inner.closed = true;
            inner.waiters.all()
        };
        wakers.wake();
    }
}

struct Place<'a, T> {
    mailbox: &'a Mailbox<T>,
    ticket: Option<u64>,
}

impl<T> Drop for Place<'_, T> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let next = {
            let mut inner = lock(&self.mailbox.inner);
            // Called, and gone without taking anything: the item is for the next.
            if inner.waiters.leave(ticket).is_none() { inner.waiters.call() } else { None }
        };
        if let Some(waker) = next {
            waker.wake();
        }
    }
}
