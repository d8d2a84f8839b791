//! How far the seat of a daemon is in its life, for all who wait for that. It is one small value, as a node may have very many seats.

use std::future::poll_fn;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use async_channel::{Receiver, Sender};

#[derive(Default)]
pub(super) struct Life {
    now: Mutex<Now>,
    /// Nobody wants it any more. Each `tell` asks that, so it needs no lock to be read.
    is_closed: AtomicBool,
}

#[derive(Default)]
struct Now {
    has_begun: bool,
    /// It has ended, and writes nothing more.
    is_stored: bool,
    is_gone: bool,
    /// Its task may have something to do,
    has_rung: bool,
    /// and waits for that.
    task: Option<Waker>,
    /// How often the daemon has come,
    stays: u32,
    /// and whether it is here.
    is_here: bool,
    /// There while others wait: it is closed at the next change.
    news: Option<Box<(Sender<()>, Receiver<()>)>>,
}

impl Life {
    fn now(&self) -> MutexGuard<'_, Now> {
        self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change<T>(&self, change: impl FnOnce(&mut Now) -> T) -> T {
        let mut now = self.now();
        let (done, news) = (change(&mut now), now.news.take());
        drop(now);
        drop(news);
        done
    }

    async fn until(&self, is: impl Fn(&Now) -> bool) {
        loop {
            let news = {
                let mut now = self.now();
                if is(&now) {
                    return;
                }
                now.news.get_or_insert_with(|| Box::new(async_channel::bounded(1))).1.clone()
            };
            _ = news.recv().await;
        }
    }

    /// Its task may have something to do.
    pub(super) fn ring(&self) {
        let task = {
            let mut now = self.now();
            now.has_rung = true;
            now.task.take()
        };
        if let Some(task) = task {
            task.wake();
        }
    }

    /// Waits until it has rung since the last time. For its task alone.
    pub(super) fn rung(&self) -> impl Future<Output = ()> {
        poll_fn(move |cx| {
            let mut now = self.now();
            if mem::take(&mut now.has_rung) {
                return Poll::Ready(());
            }
            now.task = Some(cx.waker().clone());
            Poll::Pending
        })
    }

    /// Nobody wants it any more.
    pub(super) fn close(&self) {
        self.change(|_| self.is_closed.store(true, Ordering::Release));
        self.ring();
    }

    /// Waits for that, without taking a ring from its task.
    pub(super) async fn closed(&self) {
        self.until(|_| self.is_closed()).await;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    pub(super) fn begin(&self) {
        self.change(|now| now.has_begun = true);
    }

    /// Waits until it has begun, or never will.
    pub(super) async fn begun(&self) {
        self.until(|now| now.has_begun || now.is_gone).await;
    }

    /// It has ended, and writes nothing more. Its channels may still be open.
    pub(super) fn note_stored(&self) {
        self.change(|now| now.is_stored = true);
    }

    /// Waits for that, unless it has not begun.
    pub(super) async fn stored(&self) {
        self.until(|now| !now.has_begun || now.is_stored || now.is_gone).await;
    }

    /// The daemon is here until what is answered is dropped.
    pub(super) fn stay(self: &Arc<Self>) -> Stay {
        let number = self.change(|now| {
            (now.stays, now.is_here) = (now.stays.wrapping_add(1), true);
            now.stays
        });
        Stay { life: self.clone(), number }
    }

    /// Waits until the daemon has left, if it is here. It may be back by then.
    pub(super) async fn left(&self) {
        let stay = self.now().stays;
        self.until(|now| !now.is_here || now.stays != stay).await;
    }

    pub(super) fn is_gone(&self) -> bool {
        self.now().is_gone
    }

    /// Waits until its name is free.
    pub(super) async fn gone(&self) {
        self.until(|now| now.is_gone).await;
    }
}

/// There while the daemon is here.
pub(super) struct Stay {
    life: Arc<Life>,
    number: u32,
}

impl Drop for Stay {
    fn drop(&mut self) {
        self.life.change(|now| now.is_here &= now.stays != self.number);
    }
}

/// A life is closed when this is dropped.
pub(super) struct Wanted(pub(super) Arc<Life>);

impl Drop for Wanted {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// A name that nobody else gets while this is there.
pub(super) struct Claim {
    pub(super) name: Arc<str>,
    pub(super) life: Arc<Life>,
}

impl Drop for Claim {
    fn drop(&mut self) {
        // A waker that stayed would keep the memory of its task.
        drop(self.life.change(|now| {
            now.is_gone = true;
            now.task.take()
        }));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn who_waits_hears_that_the_daemon_left_also_if_it_is_back() {
        let life = Arc::new(Life::default());
        assert!(life.left().now_or_never().is_some(), "it was never here");
        let first = life.stay();
        let mut left = pin!(life.left());
        assert!(left.as_mut().now_or_never().is_none());
        let _second = life.stay();
        drop(first);
        assert!(left.now_or_never().is_some());
        assert!(life.left().now_or_never().is_none(), "the second stay goes on");
    }

    #[test]
    fn a_ring_is_heard_once() {
        let life = Life::default();
        life.close();
        assert!(life.rung().now_or_never().is_some());
        assert!(life.rung().now_or_never().is_none());
    }
}
