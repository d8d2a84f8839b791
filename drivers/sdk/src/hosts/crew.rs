//! The threads on which the code of one kind of daemons runs, and those of them that hang.
//!
//! Nobody knows beforehand which work will hang, and no thread can be taken away from it. So the one way to bound the threads that hang is
//! to bound those that begin: so many are at work at a time, one that hangs leaves its place to another, and while four hang none begins.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use async_lock::{Mutex, Semaphore, SemaphoreGuardArc};

use crate::rt;

/// While so many hang, no work of the kind begins. No kind has fewer threads,
const HANGING: usize = 4;
/// or more than these: one that hangs leaves the rest of the runtime's to others.
const WIDEST: usize = 64;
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
    /// It did not begin, as too many threads hang.
    Hangs,
}

/// The threads of a kind. Anybody who may bring a daemon can keep those busy that read states, so steps have their own.
#[derive(Debug)]
pub(crate) struct Crews {
    pub(crate) steps: Arc<Crew>,
    pub(crate) reads: Arc<Crew>,
}

impl Crews {
    /// With so many threads for steps, as far as the limits allow.
    pub(super) fn new(threads: usize) -> Self {
        Self { steps: Arc::new(Crew::new(threads)), reads: Arc::new(Crew::new(HANGING)) }
    }

    /// Whether the kind is refused.
    pub(super) fn hangs(&self) -> bool {
        self.steps.hangs() || self.reads.hangs()
    }
}

#[derive(Debug)]
pub(crate) struct Crew {
    /// Who has this gets the next place: else who gives one back could take it again for ever.
    queue: Mutex<()>,
    places: Arc<Semaphore>,
    /// Work that nobody waits for any more, and that is not over.
    hanging: AtomicUsize,
    /// That of it which has used up its time. The rest was given up early, and is mostly over in a moment.
    late: AtomicUsize,
    /// Has a message when some of it is over, for who has the queue.
    back: (Sender<()>, Receiver<()>),
}

impl Crew {
    fn new(threads: usize) -> Self {
        let places = Arc::new(Semaphore::new(threads.clamp(HANGING, WIDEST)));
        let (hanging, late) = (AtomicUsize::new(0), AtomicUsize::new(0));
        Self { queue: Mutex::new(()), places, hanging, late, back: async_channel::bounded(1) }
    }

    /// Whether no work begins.
    pub(crate) fn hangs(&self) -> bool {
        self.hanging.load(Ordering::Acquire) >= HANGING
    }

    /// Whether that is so by work alone that has used up its time: it is not worth waiting for.
    pub(crate) fn is_stuck(&self) -> bool {
        self.late.load(Ordering::Acquire) >= HANGING
    }

    /// Does work on a thread. The limit counts from when it has one; for as long it waits while the kind hangs.
    pub(crate) async fn run<T: Send + 'static>(
        self: Arc<Self>,
        limit: Duration,
        work: impl FnOnce(&Shift) -> T + Send + 'static,
    ) -> Result<T, Undone> {
        let part = limit / LOOKS;
        let (awaited, post) = self.shift(self.place(part).await?);
        let mut done = rt::blocking(move || post.fill(work));
        // It began somewhere in the first part, so that is given on top.
        let mut looks = 0;
        while looks <= LOOKS {
            if let Ok(done) = rt::timeout(part, &mut done).await {
                return done.map_err(|rt::Gone| Undone::Panicked);
            }
            if awaited.0.stage.load(Ordering::Acquire) != QUEUED {
                awaited.0.is_long.store(true, Ordering::Relaxed);
                looks += 1;
            }
        }
        awaited.0.is_late.store(true, Ordering::Relaxed);
        Err(Undone::Late)
    }

    async fn place(&self, part: Duration) -> Result<SemaphoreGuardArc, Undone> {
        let turn = async {
            let _first = self.queue.lock().await;
            let place = self.places.acquire_arc().await;
            while self.hangs() {
                _ = self.back.1.recv().await;
            }
            place
        };
        // Not at once: what was only slow comes back.
        let refused = async {
            let mut looks = 0;
            while looks < LOOKS {
                rt::sleep(part).await;
                looks += u32::from(self.hangs());
            }
        };
        rt::first(turn, refused).await.map_err(|()| Undone::Hangs)
    }

    fn shift(self: &Arc<Self>, place: SemaphoreGuardArc) -> (Awaited, Post) {
        let (stage, is_long) = (AtomicU8::new(QUEUED), AtomicBool::new(false));
        let (place, is_late) = (Some(place).into(), AtomicBool::new(false));
        let shift = Arc::new(Shift { crew: self.clone(), place, stage, is_long, is_late });
        (Awaited(shift.clone()), Post { shift })
    }
}

/// One piece of work, as its thread and who waits for it see it.
#[derive(Debug)]
pub(crate) struct Shift {
    crew: Arc<Crew>,
    /// Until it is over, or counts as hanging.
    place: std::sync::Mutex<Option<SemaphoreGuardArc>>,
    stage: AtomicU8,
    is_long: AtomicBool,
    /// It changes only before the stage is [`LEFT`].
    is_late: AtomicBool,
}

impl Shift {
    /// Whether its time is being counted: what it begins before has the whole limit. This is cheaper than the clock.
    pub(crate) fn is_long(&self) -> bool {
        self.is_long.load(Ordering::Relaxed)
    }

    /// Where it counts while nobody waits for it.
    fn counts(&self) -> impl Iterator<Item = &AtomicUsize> {
        let late = self.is_late.load(Ordering::Relaxed).then_some(&self.crew.late);
        [&self.crew.hanging].into_iter().chain(late)
    }

    fn hang(&self) {
        for count in self.counts() {
            count.fetch_add(1, Ordering::AcqRel);
        }
    }

    fn come_back(&self) {
        for count in self.counts() {
            count.fetch_sub(1, Ordering::AcqRel);
        }
        _ = self.crew.back.0.try_send(());
    }

    fn make_way(&self) {
        let place = self.place.lock().unwrap_or_else(PoisonError::into_inner).take();
        drop(place);
    }
}

/// There while somebody waits for the work. Who gives up before its time is over leaves a thread behind all the same.
struct Awaited(Arc<Shift>);

impl Drop for Awaited {
    fn drop(&mut self) {
        let stage = &self.0.stage;
        if stage.load(Ordering::Acquire) == OVER {
            return;
        }
        // Whoever comes second settles it.
        self.0.hang();
        if stage.swap(LEFT, Ordering::AcqRel) == OVER {
            self.0.come_back();
        }
        self.0.make_way();
    }
}

/// There until the work is over, however it ends.
struct Post {
    shift: Arc<Shift>,
}

impl Post {
    fn fill<T>(self, work: impl FnOnce(&Shift) -> T) -> T {
        _ = self.shift.stage.compare_exchange(QUEUED, RUNS, Ordering::AcqRel, Ordering::Acquire);
        work(&self.shift)
    }
}

impl Drop for Post {
    fn drop(&mut self) {
        if self.shift.stage.swap(OVER, Ordering::AcqRel) == LEFT {
            self.shift.come_back();
        }
        self.shift.make_way();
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
        let crew = Arc::new(Crew::new(HANGING));
        let count = || crew.hanging.load(Ordering::Relaxed);
        let shift = || crew.shift(crew.places.try_acquire_arc().expect("each has given its place back"));
        for _ in 0..HANGING {
            let (awaited, slow) = shift();
            drop(awaited);
            assert_eq!((slow.fill(|_| count()), count()), (1, 0));
            let (awaited, quick) = shift();
            quick.fill(|_| ());
            drop(awaited);
            assert_eq!(count(), 0);
        }
    }

    #[test]
    fn a_thread_that_hangs_is_replaced() {
        let (crew, mut stuck) = (Arc::new(Crew::new(HANGING)), Vec::new());
        let shift = || crew.places.try_acquire_arc().map(|place| crew.shift(place));
        let fill = || std::iter::from_fn(shift).collect::<Vec<_>>();
        for _ in 0..HANGING {
            let mut at_work = fill();
            assert_eq!((at_work.len(), crew.hangs()), (HANGING, false));
            let (awaited, post) = at_work.remove(0);
            drop(awaited);
            stuck.push(post);
        }
        assert_eq!((stuck.len(), crew.hangs()), (HANGING, true));
        drop(stuck);
        assert_eq!(fill().len(), HANGING, "and no more when they are back");
    }

    #[test]
    fn only_three_more_threads_hang_than_a_kind_has_and_it_goes_on_when_they_are_back() {
        for threads in [HANGING, 3 * HANGING] {
            on_smol(async {
                let (crew, (shut, gate)) = (Arc::new(Crew::new(threads)), async_channel::bounded::<()>(1));
                let hang = |_| {
                    let gate = gate.clone();
                    crew.clone().run(LIMIT, move |_| gate.recv_blocking().is_ok())
                };
                let ends = join_all((0..3 * WIDEST).map(hang)).await;
                let count = |why| ends.iter().filter(|end| **end == Err(why)).count();
                let late = count(Undone::Late);
                assert!((threads..threads + HANGING).contains(&late), "{late} of {threads}");
                assert_eq!(count(Undone::Hangs), ends.len() - late);
                assert_eq!(gate.receiver_count() - 1, late, "each that has begun has one");
                assert!(crew.is_stuck());
                assert_eq!(Arc::new(Crew::new(HANGING)).run(LIMIT, |_| 7).await, Ok(7), "another kind");
                let mut patient = pin!(crew.clone().run(20 * LIMIT, |_| 7));
                assert!(patient.as_mut().now_or_never().is_none());
                drop(shut);
                assert_eq!(patient.await, Ok(7));
            });
        }
    }

    /// As that of a leader which is deposed in the middle of a step.
    #[test]
    fn work_that_is_given_up_early_hangs_too() {
        on_smol(async {
            let (crew, (_shut, gate)) = (Arc::new(Crew::new(HANGING)), async_channel::bounded::<()>(1));
            for _ in 0..HANGING {
                let gate = gate.clone();
                let work = crew.clone().run(LIMIT, move |_| gate.recv_blocking().is_ok());
                assert!(work.now_or_never().is_none());
            }
            assert!(crew.hangs() && !crew.is_stuck(), "others wait for it before they stand still");
            assert_eq!(crew.run(LIMIT, |_| 7).await, Err(Undone::Hangs));
        });
    }

    #[test]
    fn reads_that_hang_hold_no_step_up() {
        on_smol(async {
            let (crews, (_shut, gate)) = (Crews::new(HANGING), async_channel::bounded::<()>(1));
            for _ in 0..HANGING {
                let gate = gate.clone();
                let read = crews.reads.clone().run(LIMIT, move |_| gate.recv_blocking().is_ok());
                assert!(read.now_or_never().is_none());
            }
            assert!(crews.hangs(), "no daemon could begin");
            assert_eq!(crews.steps.run(LIMIT, |_| 7).await, Ok(7));
        });
    }

    #[test]
    fn work_is_not_late_because_the_program_stood_still() {
        on_smol(async {
            let (shut, gate) = async_channel::bounded::<()>(1);
            let mut work =
                pin!(Arc::new(Crew::new(HANGING)).run(LIMIT, move |_| gate.recv_blocking().is_ok()));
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
            let mut work = pin!(Arc::new(Crew::new(HANGING)).run(LIMIT, |_| 7));
            assert_eq!(rt::timeout(2 * LIMIT, work.as_mut()).await, Err(rt::Elapsed));
            drop(shut);
            assert_eq!(work.await, Ok(7));
        });
    }
}
