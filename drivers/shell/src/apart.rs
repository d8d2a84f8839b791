//! A task that may block: it has a thread of the pool for as long as it is polled.

use std::future::Future;
use std::io;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, ThreadId};

use crate::bell::lock;
use crate::pool::{POOL, Pool};
use crate::runtime::BoxFuture;

/// Polls that a busy task gets once its future is dropped. In so many a log writes all that it had taken; one that is fed on and on would
/// keep its runtime from ending.
const LAST: u32 = 32;

struct Shared {
    pool: &'static Pool,
    state: Mutex<State>,
    /// The task is over.
    ended: Condvar,
}

#[derive(Default)]
struct State {
    /// `None` while a thread has it, and once it is over.
    task: Option<BoxFuture>,
    /// Which thread has it.
    polls: Option<ThreadId>,
    /// It was woken since its last poll began.
    is_due: bool,
    /// The future was dropped: the task is to end.
    is_gone: bool,
    /// Who wants to know when it is over.
    waker: Option<Waker>,
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        let rests = {
            let mut state = lock(&self.state);
            !mem::replace(&mut state.is_due, true) && state.task.is_some()
        };
        if rests {
            self.queue();
        }
    }
}

impl Shared {
    fn queue(self: Arc<Self>) {
        let pool = self.pool;
        pool.run(move || self.work());
    }

    /// Polls the task until it waits, or others need the thread.
    fn work(self: Arc<Self>) {
        let waker = Waker::from(self.clone());
        let mut state = lock(&self.state);
        let Some(mut task) = state.task.take() else { return };
        state.polls = Some(thread::current().id());
        let mut left = LAST;
        loop {
            state.is_due = false;
            drop(state);
            let poll = AssertUnwindSafe(|| task.as_mut().poll(&mut Context::from_waker(&waker)));
            let waits = catch_unwind(poll).is_ok_and(|polled| polled.is_pending());
            state = lock(&self.state);
            let is_due = state.is_due;
            if !waits || state.is_gone && (!is_due || left == 0) {
                break;
            }
            if state.is_gone {
                left -= 1;
            } else if !is_due || self.pool.is_short() {
                state.task = Some(task);
                state.polls = None;
                drop(state);
                if is_due {
                    self.clone().queue();
                }
                return;
            }
        }
        drop(state);
        // What it holds is gone before anybody hears of the end.
        _ = catch_unwind(AssertUnwindSafe(move || drop(task)));
        let waiting = {
            let mut state = lock(&self.state);
            state.polls = None;
            state.waker.take()
        };
        self.ended.notify_all();
        waiting.into_iter().for_each(Waker::wake);
    }
}

/// Ends when its task does. Dropped before, it ends the task once that has nothing to do, or has had [`LAST`] more polls, and waits for that.
pub(crate) struct Apart(Arc<Shared>);

/// Polls `task` where it may block. The task does not see the runtime's context. After each piece of work it has to [`give_way`].
pub(crate) fn apart(task: BoxFuture) -> io::Result<Apart> {
    on(&POOL, task)
}

fn on(pool: &'static Pool, task: BoxFuture) -> io::Result<Apart> {
    pool.ready()?;
    let state = Mutex::new(State { task: Some(task), is_due: true, ..State::default() });
    let shared = Arc::new(Shared { pool, state, ended: Condvar::new() });
    shared.clone().queue();
    Ok(Apart(shared))
}

/// What a task that is apart returns between two pieces of work. It is polled again at once, unless others wait for its thread or it is to end.
pub(crate) fn give_way(cx: &Context<'_>) -> Poll<()> {
    cx.waker().wake_by_ref();
    Poll::Pending
}

impl Future for Apart {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = lock(&self.0.state);
        if state.task.is_none() && state.polls.is_none() {
            return Poll::Ready(());
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Apart {
    fn drop(&mut self) {
        let me = thread::current().id();
        let mut state = lock(&self.0.state);
        state.is_gone = true;
        // It belongs to whoever drops this, who must not be woken meanwhile.
        let waker = state.waker.take();
        if state.is_due {
            // If no thread has begun it, this one does: the pool may have none for a long time.
            drop(state);
            self.0.clone().work();
            state = lock(&self.0.state);
        }
        while state.polls.is_some_and(|thread| thread != me) {
            state = self.0.ended.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        let left = (state.task.take(), waker);
        // Outside the lock: what it drops may wake it.
        drop(state);
        drop(left);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::mpsc;
    use std::thread::Thread;
    use std::time::Duration;

    use super::*;

    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    /// What it holds is gone once the receiver sees the other end closed.
    fn holder() -> (mpsc::Sender<()>, mpsc::Receiver<()>) {
        mpsc::channel()
    }

    #[test]
    fn ends_with_its_task() {
        let mut left = 3;
        let task = poll_fn(move |cx| {
            left -= 1;
            cx.waker().wake_by_ref();
            if left == 0 { Poll::Ready(()) } else { Poll::Pending }
        });
        let apart = apart(Box::pin(task)).unwrap();
        pollster(apart);
    }

    #[test]
    fn dropped_it_has_dropped_its_task() {
        let (held, gone) = holder();
        let task = poll_fn(move |_| {
            let _ = &held;
            Poll::<()>::Pending
        });
        drop(apart(Box::pin(task)).unwrap());
        assert_eq!(gone.try_recv(), Err(mpsc::TryRecvError::Disconnected));
    }

    #[test]
    fn a_panic_ends_it() {
        let apart = apart(Box::pin(poll_fn(|_| panic!("as planned")))).unwrap();
        pollster(apart);
    }

    #[test]
    fn neither_a_task_that_waits_nor_a_busy_one_keeps_the_thread() {
        static ONE: Pool = Pool::new(1, Duration::ZERO);
        let busy = poll_fn(|cx| give_way(cx));
        let (tell, told) = mpsc::channel();
        let _waits = on(&ONE, Box::pin(std::future::pending::<()>())).unwrap();
        let _busy = on(&ONE, Box::pin(busy)).unwrap();
        let _third = on(&ONE, Box::pin(async move { tell.send(()).unwrap() })).unwrap();
        told.recv_timeout(Duration::from_secs(60)).expect("it has its turn");
    }

    #[test]
    fn dropped_while_it_waits_for_a_thread_it_does_what_it_had_to() {
        static ONE: Pool = Pool::new(1, Duration::ZERO);
        let (_keeps, kept) = holder();
        ONE.run(move || _ = kept.recv());
        let (tell, told) = mpsc::channel();
        let endless = poll_fn(move |cx| {
            tell.send(()).unwrap();
            give_way(cx)
        });
        drop(on(&ONE, Box::pin(endless)).unwrap());
        assert_eq!(told.try_iter().count(), 1 + LAST as usize);
    }

    fn pollster(apart: Apart) {
        let mut apart = std::pin::pin!(apart);
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        while apart.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            thread::park();
        }
    }
}
