//! The threads on which the code of one kind of daemons runs, and those of them that hang.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::time::Duration;

use async_lock::{Mutex, Semaphore, SemaphoreGuard};

use crate::rt;

/// Threads of the runtime that a kind has at work at a time: a kind that hangs leaves the rest to others.
const WIDTH: usize = 64;
/// While so many hang, no work of the kind begins.
const HANGING: usize = 4;
/// A time limit is waited for in so many parts. A program that stands still, however long, loses only one of them.
const LOOKS: u32 = 10;

const QUEUED: u8 = 0;
const RUNS: u8 = 1;
const OVER: u8 = 2;
const LEFT: u8 = 3;

/// Why work has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Undone {
    Panicked,
    /// It took too long, and its thread is left alone.
    Late,
    /// Too many threads hang: with this one, or so that it did not begin.
    Hangs,
}

#[derive(Debug)]
pub(crate) struct Crew {
    /// Who has this gets the next place: else who gives one back could take it again for ever.
    queue: Mutex<()>,
    places: Semaphore,
    /// Work that nobody waits for any more, and that is not over.
    hanging: AtomicUsize,
}

impl Default for Crew {
    fn default() -> Self {
        Self { queue: Mutex::new(()), places: Semaphore::new(WIDTH), hanging: AtomicUsize::new(0) }
    }
}

impl Crew {
    /// Whether the kind is refused.
    pub(crate) fn hangs(&self) -> bool {
        self.hanging.load(Ordering::Acquire) >= HANGING
    }

    /// Does work on a thread. The limit counts from when it has one; for as long it waits while the kind hangs.
    pub(crate) async fn run<T: Send + 'static>(
        self: Arc<Self>,
        limit: Duration,
        work: impl FnOnce(&Shift) -> T + Send + 'static,
    ) -> Result<T, Undone> {
        let part = limit / LOOKS;
        let _place = self.place(part).await?;
        let (stage, is_long) = (AtomicU8::new(QUEUED), AtomicBool::new(false));
        let shift = Arc::new(Shift { crew: self.clone(), stage, is_long });
        let same = shift.clone();
        let mut done = rt::blocking(move || {
            same.stage.store(RUNS, Ordering::Release);
            let over = Over(same);
            work(&over.0)
        });
        // It began somewhere in the first part, so that is given on top.
        let mut looks = 0;
        while looks <= LOOKS {
            if let Ok(done) = rt::timeout(part, &mut done).await {
                return done.map_err(|rt::Gone| Undone::Panicked);
            }
            if shift.stage.load(Ordering::Acquire) != QUEUED {
                shift.is_long.store(true, Ordering::Relaxed);
                looks += 1;
            }
        }
        shift.leave();
        Err(if self.hangs() { Undone::Hangs } else { Undone::Late })
    }

    async fn place(&self, part: Duration) -> Result<SemaphoreGuard<'_>, Undone> {
        for _ in 0..LOOKS {
            let first = self.queue.lock().await;
            let place = self.places.acquire().await;
            if !self.hangs() {
                return Ok(place);
            }
            drop((first, place));
            // What was only slow comes back.
            rt::sleep(part).await;
        }
        Err(Undone::Hangs)
    }
}

/// One piece of work, as its thread and who waits for it see it.
#[derive(Debug)]
pub(crate) struct Shift {
    crew: Arc<Crew>,
    stage: AtomicU8,
    is_long: AtomicBool,
}

impl Shift {
    /// Whether its time is being counted: what it begins before has the whole limit. This is cheaper than the clock.
    pub(crate) fn is_long(&self) -> bool {
        self.is_long.load(Ordering::Relaxed)
    }

    /// Nobody waits for it any more.
    fn leave(&self) {
        // Whoever comes second settles it.
        self.crew.hanging.fetch_add(1, Ordering::AcqRel);
        if self.stage.swap(LEFT, Ordering::AcqRel) == OVER {
            self.crew.hanging.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

/// Tells that work is over, however it ends.
struct Over(Arc<Shift>);

impl Drop for Over {
    fn drop(&mut self) {
        if self.0.stage.swap(OVER, Ordering::AcqRel) == LEFT {
            self.0.crew.hanging.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    const LIMIT: Duration = Duration::from_millis(300);

    fn on_smol(test: impl Future<Output = ()>) {
        smol::block_on(rt::enter(Arc::new(net_smol::Smol::new()), Box::pin(test)));
    }

    /// Whoever is faster: the work, or who waits for it.
    #[test]
    fn work_hangs_from_when_nobody_waits_until_it_is_over() {
        let crew = Arc::new(Crew::default());
        let count = || crew.hanging.load(Ordering::Relaxed);
        let shift = || {
            Arc::new(Shift {
                crew: crew.clone(),
                stage: AtomicU8::new(RUNS),
                is_long: AtomicBool::new(false),
            })
        };
        let slow = shift();
        let over = Over(slow.clone());
        slow.leave();
        assert_eq!(count(), 1);
        drop(over);
        assert_eq!(count(), 0);
        let quick = shift();
        drop(Over(quick.clone()));
        quick.leave();
        assert_eq!(count(), 0);
    }

    #[test]
    fn a_kind_that_hangs_gets_no_more_threads_until_they_are_back() {
        on_smol(async {
            let (crew, (shut, gate)) = (Arc::new(Crew::default()), async_channel::bounded::<()>(1));
            let hang = |_| {
                let gate = gate.clone();
                crew.clone().run(LIMIT, move |_| gate.recv_blocking().is_ok())
            };
            let ends = join_all((0..3 * WIDTH).map(hang)).await;
            assert_eq!(ends.iter().filter(|end| **end == Err(Undone::Late)).count(), HANGING - 1);
            let hanging = crew.hanging.load(Ordering::Relaxed);
            assert!((WIDTH..WIDTH + HANGING).contains(&hanging), "{hanging}");
            assert_eq!(crew.clone().run(LIMIT, |_| 7).await, Err(Undone::Hangs));
            let mut patient = pin!(crew.clone().run(20 * LIMIT, |_| 7));
            assert!(patient.as_mut().now_or_never().is_none());
            drop(shut);
            assert_eq!(patient.await, Ok(7));
        });
    }

    #[test]
    fn work_is_not_late_because_the_program_stood_still() {
        on_smol(async {
            let (shut, gate) = async_channel::bounded::<()>(1);
            let mut work = pin!(Arc::new(Crew::default()).run(LIMIT, move |_| gate.recv_blocking().is_ok()));
            assert!(work.as_mut().now_or_never().is_none());
            rt::sleep(2 * LIMIT).await;
            assert!(work.as_mut().now_or_never().is_none());
            drop(shut);
            assert_eq!(work.await, Ok(false));
        });
    }

    #[cfg(feature = "tokio")]
    #[test]
    fn work_is_not_late_because_it_waited_for_a_thread() {
        let mut one = tokio::runtime::Builder::new_current_thread();
        one.max_blocking_threads(1).enable_all().build().unwrap().block_on(async {
            let (shut, gate) = async_channel::bounded::<()>(1);
            let _other = rt::blocking(move || gate.recv_blocking());
            let mut work = pin!(Arc::new(Crew::default()).run(LIMIT, |_| 7));
            assert_eq!(rt::timeout(2 * LIMIT, work.as_mut()).await, Err(rt::Elapsed));
            drop(shut);
            assert_eq!(work.await, Ok(7));
        });
    }
}
