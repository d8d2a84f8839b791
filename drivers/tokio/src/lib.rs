//! Net on tokio: readiness, timers, tasks and a pool. Everything else is in `net-shell`.
#![deny(unsafe_code)] // allowed in `ready`, with its argument

mod pair;
mod ready;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};

use net_proto::storage::Storage;
use net_proto::time::{Duration, Instant, WallClock};
use net_shell::runtime::{
    Batch, Bound, BoxFuture, Runtime, System, Timer, Transmit, UdpCaps, UdpOptions, UdpRx, UdpTx,
};
use net_shell::storage::FileStorage;
use net_shell::udp::{Slots, UdpSocket};
use ready::Ready;
use tokio::io::Interest;
use tokio::runtime::{Handle, TryCurrentError};

/// What the clock shows at its start: above zero, so that a machine may subtract from it.
const HEAD_START: Duration = Duration::from_secs(3600);

/// A tokio runtime, with its I/O and time drivers on.
///
/// Its clock is tokio's, which a test may have paused, and the time that the machine was suspended.
#[derive(Clone, Debug)]
pub struct Tokio {
    handle: Handle,
    start: tokio::time::Instant,
    suspensions: Option<&'static Suspensions>,
}

/// The time that the machine was suspended since the clock began: tokio's stands still then.
#[derive(Debug)]
struct Suspensions {
    before: Duration,
    /// Both in nanoseconds: what is known, and when the system is asked again, by tokio's clock.
    known: AtomicU64,
    ask_at: AtomicU64,
}

impl Suspensions {
    /// The system is asked at most once in a millisecond, which is less than a suspension takes to begin.
    fn sum(&self, awake: Duration) -> Duration {
        const EVERY: u64 = 1_000_000;
        let awake = awake.as_nanos() as u64;
        if awake >= self.ask_at.load(Ordering::Relaxed) {
            let sum = System::suspended().saturating_sub(self.before);
            // Never less than before, or the clock would step back.
            self.known.fetch_max(sum.as_nanos() as u64, Ordering::Relaxed);
            self.ask_at.store(awake + EVERY, Ordering::Relaxed);
        }
        Duration::from_nanos(self.known.load(Ordering::Relaxed))
    }
}

impl Tokio {
    /// The runtime that this code runs in. Fails outside of one.
    pub fn current() -> Result<Self, TryCurrentError> {
        Handle::try_current().map(Self::new)
    }

    /// The runtime of `handle`.
    pub fn new(handle: Handle) -> Self {
        // One clock for all: instants taken through different values of this type compare.
        static START: OnceLock<(tokio::time::Instant, Suspensions)> = OnceLock::new();
        let (start, suspensions) = START.get_or_init(|| {
            let before = System::suspended();
            let suspensions = Suspensions { before, known: AtomicU64::new(0), ask_at: AtomicU64::new(0) };
            (tokio::time::Instant::now(), suspensions)
        });
        Self { suspensions: Some(suspensions), ..Self::since(handle, *start) }
    }

    /// The runtime of `handle`, with a clock that began at `start`: for simulated machines, each of
    /// which has a time of its own.
    pub const fn since(handle: Handle, start: tokio::time::Instant) -> Self {
        Self { handle, start, suspensions: None }
    }

    /// Tokio's instant for one of ours; at most a year ahead.
    fn instant(&self, at: Instant) -> tokio::time::Instant {
        let awake = self.start.elapsed();
        let limit = awake + Duration::from_secs(86_400 * 365);
        self.start + at.since(Instant::ZERO + HEAD_START + self.suspended(awake)).min(limit)
    }

    fn suspended(&self, awake: Duration) -> Duration {
        self.suspensions.map_or(Duration::ZERO, |suspensions| suspensions.sum(awake))
    }
}

impl Runtime for Tokio {
    fn bind(&self, at: SocketAddr, options: &UdpOptions) -> io::Result<Bound> {
        let inner = UdpSocket::bind(at, options)?;
        let _entered = self.handle.enter();
        let filled = Ready::new(inner.std(), Interest::READABLE)?;
        let socket = Arc::new(Socket { inner, handle: self.handle.clone(), room: Mutex::new(None) });
        Ok((socket.clone(), Box::new(Receiver { socket, filled, memory: Slots::new() })))
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(Sleep { runtime: self.clone(), sleep: None, armed: None })
    }

    fn spawn(&self, _name: &'static str, task: BoxFuture) {
        drop(self.handle.spawn(task));
    }

    fn serve(&self, name: &'static str, task: BoxFuture) {
        if self.handle.metrics().num_workers() < 2 {
            return self.spawn(name, task);
        }
        for half in pair::pair(task) {
            drop(self.handle.spawn(half));
        }
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        drop(self.handle.spawn_blocking(work));
    }

    fn storage(&self, dir: &Path) -> io::Result<Box<dyn Storage>> {
        Ok(Box::new(FileStorage::open(dir)?))
    }

    fn now(&self) -> Instant {
        let awake = self.start.elapsed();
        Instant::ZERO + HEAD_START + awake + self.suspended(awake)
    }

    fn wall(&self) -> WallClock {
        System::new().wall()
    }

    fn entropy(&self) -> [u8; 32] {
        System::new().entropy()
    }
}

struct Socket {
    inner: UdpSocket,
    handle: Handle,
    /// Hears when there is room again, while the socket is full.
    room: Mutex<Option<Ready>>,
}

impl UdpTx for Socket {
    fn caps(&self) -> UdpCaps {
        self.inner.caps()
    }

    fn local_addr(&self) -> SocketAddr {
        self.inner.local_addr()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.inner.try_send(transmit)
    }

    fn take_vacant(&self) -> Vec<SocketAddr> {
        self.inner.take_vacant()
    }

    fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut room = self.room.lock().unwrap_or_else(PoisonError::into_inner);
        let ready = match room.take() {
            Some(ready) => ready,
            None => {
                let _entered = self.handle.enter();
                Ready::new(self.inner.std(), Interest::WRITABLE)?
            }
        };
        let polled = ready.poll(cx);
        if polled.is_pending() {
            *room = Some(ready);
        }
        polled
    }
}

struct Receiver {
    socket: Arc<Socket>,
    filled: Ready,
    memory: Slots,
}

impl UdpRx for Receiver {
    fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Batch<'_>>> {
        loop {
            let ready = self.filled.poll(cx);
            if ready.is_pending() {
                if self.socket.inner.queues_errors() && self.filled.poll_error(cx)?.is_ready() {
                    match self.socket.inner.fill(&mut self.memory) {
                        // A send has met them.
                        Err(e) if e.kind() == io::ErrorKind::WouldBlock => continue,
                        Err(e) => return Poll::Ready(Err(e)),
                        Ok(()) => return Poll::Ready(Ok(self.memory.batch())),
                    }
                }
                self.memory.rest();
            }
            ready!(ready)?;
            let Self { socket, filled, memory } = self;
            let mut came = false;
            let asked = filled.asked(|| {
                socket.inner.fill(memory)?;
                came = true;
                // Tokio forgets its readiness for this answer, so that the next poll need not ask the socket
                // to learn that it is empty. What comes from now on makes it ready again.
                if memory.drained() { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });
            match asked {
                // Readiness was stale and is cleared now.
                Err(e) if e.kind() == io::ErrorKind::WouldBlock && !came => {}
                Err(e) if !came => return Poll::Ready(Err(e)),
                _ => return Poll::Ready(Ok(self.memory.batch())),
            }
        }
    }
}

struct Sleep {
    runtime: Tokio,
    sleep: Option<Pin<Box<tokio::time::Sleep>>>,
    /// When `sleep` fires.
    armed: Option<Instant>,
}

impl Timer for Sleep {
    fn poll(&mut self, cx: &mut Context<'_>, at: Option<Instant>) -> Poll<()> {
        let Some(at) = at else {
            return Poll::Pending;
        };
        let runtime = &self.runtime;
        loop {
            let now = runtime.now();
            if at <= now {
                return Poll::Ready(());
            }
            // Tokio's timers tick in milliseconds; it rounds up, so a wake is never early.
            let deadline = || runtime.instant(at);
            let sleep = self.sleep.get_or_insert_with(|| {
                let _entered = runtime.handle.enter();
                Box::pin(tokio::time::sleep_until(deadline()))
            });
            // A timer that fires before `at` stays: it is set anew then, so moving a deadline back,
            // which every packet does, costs nothing. One that should have fired does not: the machine was suspended, and
            // tokio's clock stood still.
            if self.armed.is_none_or(|armed| armed > at || armed <= now) {
                sleep.as_mut().reset(deadline());
                self.armed = Some(at);
            }
            ready!(sleep.as_mut().poll(cx));
            self.armed = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// A runtime on a machine that was not suspended yet, and how to say that it was for an hour, of which tokio's clock
    /// knows nothing.
    fn machine() -> (Tokio, impl Fn()) {
        let suspensions =
            Suspensions { before: Duration::MAX, known: AtomicU64::new(0), ask_at: AtomicU64::new(0) };
        let suspensions: &'static Suspensions = Box::leak(Box::new(suspensions));
        let runtime = Tokio::since(Handle::current(), tokio::time::Instant::now());
        let suspend = move || _ = suspensions.known.fetch_add(HOUR.as_nanos() as u64, Ordering::Relaxed);
        (Tokio { suspensions: Some(suspensions), ..runtime }, suspend)
    }

    #[tokio::test]
    async fn the_clock_and_timers_know_of_a_suspend() {
        let (runtime, suspend) = machine();
        suspend();
        let now = runtime.now();
        assert!(now >= Instant::ZERO + HEAD_START + HOUR, "{now:?}");
        let at = now + Duration::from_millis(5);
        let ahead = runtime.instant(at).duration_since(tokio::time::Instant::now());
        assert!(ahead <= Duration::from_millis(5), "the timer is set to {ahead:?} from now");
        let mut timer = runtime.timer();
        std::future::poll_fn(|cx| timer.poll(cx, Some(at))).await;
        assert!(runtime.now() >= at);
    }

    /// It was set for a quarter of an hour from then: nothing of before the suspend may hold up what is due now.
    #[tokio::test]
    async fn a_timer_that_slept_through_its_time_is_set_anew() {
        let (runtime, suspend) = machine();
        let mut timer = runtime.timer();
        let later = runtime.now() + HOUR / 4;
        assert!(std::future::poll_fn(|cx| Poll::Ready(timer.poll(cx, Some(later)).is_pending())).await);
        suspend();
        let at = runtime.now() + Duration::from_millis(5);
        let due = std::future::poll_fn(|cx| timer.poll(cx, Some(at)));
        tokio::time::timeout(Duration::from_secs(60), due).await.expect("due after 5 ms");
    }

    /// Else they would fill the socket of a node that sends nothing, and no datagram could wake it any more.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn who_waits_for_datagrams_takes_reports_of_errors_out_of_the_socket() {
        let at: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let (tx, mut rx) = Tokio::current().unwrap().bind(at, &UdpOptions::default()).unwrap();
        // A socket that is connected takes nothing from others.
        let deaf = std::net::UdpSocket::bind(at).unwrap();
        deaf.connect("127.0.0.1:9").unwrap();
        let (to, ecn) = (deaf.local_addr().unwrap(), net_proto::path::Ecn::NotEct);
        assert!(tx.take_vacant().is_empty());
        for _ in 0..2 {
            tx.try_send(&Transmit { to, from: None, ecn, data: &[0], segment: None }).unwrap();
            let failed = std::future::poll_fn(|cx| rx.poll_recv(cx).map(|came| came.is_err()));
            assert!(tokio::time::timeout(Duration::from_secs(60), failed).await.expect("it is woken"));
            assert_eq!(tx.take_vacant(), [to]);
        }
    }
}
