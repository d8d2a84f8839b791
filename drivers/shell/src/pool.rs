//! The threads that wait for disks. All files of a process share them, so a log at rest has none.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crate::bell::lock;

/// That of this process. A disk does many syncs in the time of a few, so it has far more threads than there are cores.
pub(crate) static POOL: Pool = Pool::new(128, Duration::from_secs(2));

/// Threads that come when there is work, and go when there is none. One stays, so no job depends on the system giving another.
pub(crate) struct Pool {
    /// So many threads at most,
    most: usize,
    /// each of which ends after so long without work.
    linger: Duration,
    /// A job waits for which there is no thread.
    is_short: AtomicBool,
    state: Mutex<State>,
}

struct State {
    jobs: VecDeque<Box<dyn FnOnce() + Send>>,
    /// The last is called first: its caches are warm, and those that are not needed get to their end.
    idle: Vec<Thread>,
    threads: usize,
}

impl Pool {
    pub(crate) const fn new(most: usize, linger: Duration) -> Self {
        let state = Mutex::new(State { jobs: VecDeque::new(), idle: Vec::new(), threads: 0 });
        Self { most, linger, is_short: AtomicBool::new(false), state }
    }

    /// `Ok`: there is a thread, so every job will be done.
    pub(crate) fn ready(&'static self) -> io::Result<()> {
        let mut state = lock(&self.state);
        if state.threads == 0 { self.grow(&mut state) } else { Ok(()) }
    }

    /// Has a job done: at once while there are threads, else in its turn. It may block, but not wait for a job that has not begun.
    pub(crate) fn run(&'static self, job: impl FnOnce() + Send + 'static) {
        let mut state = lock(&self.state);
        state.jobs.push_back(Box::new(job));
        if let Some(thread) = state.idle.pop() {
            drop(state);
            thread.unpark();
        } else if state.threads == self.most || self.grow(&mut state).is_err() {
            self.is_short.store(true, Ordering::Relaxed);
        }
    }

    /// Whether jobs wait for a thread. Then one that could go on and on is to end, and to leave the rest to a new one.
    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    fn grow(&'static self, state: &mut State) -> io::Result<()> {
        thread::Builder::new().name("net disk".into()).spawn(move || self.work())?;
        state.threads += 1;
        Ok(())
    }

    fn work(&self) {
        let me = thread::current();
        let mut state = lock(&self.state);
        loop {
            while let Some(job) = state.jobs.pop_front() {
                if state.jobs.is_empty() {
                    self.is_short.store(false, Ordering::Relaxed);
                }
                drop(state);
                // A panic has told of itself, and others need the thread.
                _ = catch_unwind(AssertUnwindSafe(job));
                state = lock(&self.state);
            }
            state.idle.push(me.clone());
            let (is_last, since) = (state.threads == 1, Instant::now());
            drop(state);
            if is_last {
                thread::park();
            } else {
                thread::park_timeout(self.linger);
            }
            state = lock(&self.state);
            // Who was called is off the list.
            if let Some(at) = state.idle.iter().position(|thread| thread.id() == me.id()) {
                state.idle.remove(at);
                if state.threads > 1 && since.elapsed() >= self.linger {
                    state.threads -= 1;
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    /// Long enough for whatever comes at all.
    const LIMIT: Duration = Duration::from_secs(60);

    #[test]
    fn threads_come_up_to_the_limit_and_go_but_for_one() {
        static THREE: Pool = Pool::new(3, Duration::from_millis(1));
        let (begins, begun) = channel();
        let block = |number: u8| {
            let (begins, (holds, held)) = (begins.clone(), channel::<()>());
            THREE.run(move || {
                begins.send(number).unwrap();
                _ = held.recv();
            });
            holds
        };
        let mut holds = Vec::new();
        for number in 0..3 {
            holds.push(block(number));
            assert_eq!(begun.recv_timeout(LIMIT), Ok(number), "beside those that block");
        }
        assert!(!THREE.is_short());
        let fourth = block(3);
        assert!(THREE.is_short());
        assert_eq!(lock(&THREE.state).threads, 3);
        drop(holds);
        assert_eq!(begun.recv_timeout(LIMIT), Ok(3));
        assert!(!THREE.is_short());
        drop(fourth);
        let since = Instant::now();
        while lock(&THREE.state).threads != 1 {
            assert!(since.elapsed() < LIMIT, "threads without work stay");
            thread::yield_now();
        }
    }

    #[test]
    fn a_panic_costs_no_thread() {
        static ONE: Pool = Pool::new(1, Duration::ZERO);
        let (tell, told) = channel();
        ONE.run(|| panic!("as planned"));
        ONE.run(move || tell.send(()).unwrap());
        told.recv_timeout(LIMIT).unwrap();
    }
}
