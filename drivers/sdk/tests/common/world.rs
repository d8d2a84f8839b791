//! Machines, sockets and a network in a time of their own, in one thread: what rarely happens on real ones happens here when a
//! test wants it.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use net_proto::entropy::Entropy;
use net_proto::storage::Storage;
use net_proto::time::{Duration, Instant, WallClock};
use net_sdk::{Runtime, rt};
use net_shell::runtime::{Batch, Bound, BoxFuture, Slot, Timer, Transmit, UdpCaps, UdpOptions, UdpRx, UdpTx};

struct Task {
    future: Mutex<Option<BoxFuture>>,
    woken: AtomicBool,
    world: Arc<World>,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        if !self.woken.swap(true, SeqCst) {
            let world = self.world.clone();
            world.ready.lock().unwrap().push_back(self);
        }
    }
}

#[derive(Default)]
struct Queue {
    datagrams: VecDeque<(SocketAddr, Vec<u8>)>,
    /// What the next receives answer.
    errors: VecDeque<io::ErrorKind>,
    waker: Option<Waker>,
}

/// A network with its machines, and their time.
#[derive(Default)]
pub struct World {
    ready: Mutex<VecDeque<Arc<Task>>>,
    queues: Mutex<HashMap<SocketAddr, Queue>>,
    /// Sockets that take nothing.
    pub full: Mutex<BTreeSet<SocketAddr>>,
    timers: Mutex<BTreeMap<(Instant, u64), Waker>>,
    /// Sockets of which nothing arrives.
    pub lost_from: Mutex<BTreeSet<SocketAddr>>,
    /// Sockets that are bound from now on send and receive one datagram at a time.
    pub one_by_one: AtomicBool,
    /// One datagram in so many is lost; zero: none.
    pub loss: AtomicU64,
    dice: AtomicU64,
    /// Every receive fails, as on a socket that the system took away; and how often somebody tried.
    pub defunct: AtomicBool,
    pub tried: AtomicU64,
    /// A socket hears of each datagram that came where nobody is, as on Windows.
    pub returns: AtomicBool,
    /// The longest datagram that was sent, in bytes.
    pub longest: AtomicU64,
    /// The pool begins nothing that it is given; and what it was given.
    pub busy_pool: AtomicBool,
    pub waiting: Mutex<Vec<Box<dyn FnOnce() + Send>>>,
    /// Tasks that others depend on.
    pub served: Mutex<BTreeSet<&'static str>>,
    /// Nanoseconds.
    clock: AtomicU64,
    numbers: AtomicU64,
}

impl World {
    /// A world whose dice fall as `seed` says.
    pub fn new(seed: u64) -> Arc<Self> {
        let world = Self::default();
        world.dice.store(seed.wrapping_mul(0x1234_5678_9abc_def1), SeqCst);
        Arc::new(world)
    }

    /// A number that nobody expects (splitmix64).
    pub fn roll(&self) -> u64 {
        let mut z = self.dice.fetch_add(0x9e37_79b9_7f4a_7c15, SeqCst);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub fn now(&self) -> Instant {
        Instant::ZERO + Duration::from_secs(3600) + Duration::from_nanos(self.clock.load(SeqCst))
    }

    /// Time in which nothing runs: everybody is suspended.
    pub fn suspend(&self, time: Duration) {
        self.clock.fetch_add(time.as_nanos() as u64, SeqCst);
    }

    /// The next `count` receives of the socket at `at` fail; it is told so once.
    pub fn fail(&self, at: SocketAddr, error: io::ErrorKind, count: usize) {
        let waker = {
            let mut queues = self.queues.lock().unwrap();
            let queue = queues.get_mut(&at).expect("it is bound");
            queue.errors.extend((0..count).map(|_| error));
            queue.waker.take()
        };
        waker.into_iter().for_each(Waker::wake);
    }

    /// Runs `work` on a machine of usual speed. `None`: it takes longer than `time`.
    pub fn run<T: Send + 'static>(
        self: &Arc<Self>,
        time: Duration,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        self.run_on(&machine(self, 1000), time, work)
    }

    /// The same on this machine.
    pub fn run_on<T: Send + 'static>(
        self: &Arc<Self>,
        machine: &Arc<dyn Runtime>,
        time: Duration,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let result = Arc::new(Mutex::new(None));
        let tell = result.clone();
        let work = rt::enter(machine.clone(), work);
        machine.spawn("test", Box::pin(async move { *tell.lock().unwrap() = Some(work.await) }));
        self.until(time, || result.lock().unwrap().is_some());
        result.lock().unwrap().take()
    }

    /// Runs what was woken until nothing is, and no timer: a wake that was lost leaves nothing to run.
    pub fn settle(&self) {
        while self.step() {}
    }

    /// Runs a task that was woken, if there is one.
    fn step(&self) -> bool {
        let task = self.ready.lock().unwrap().pop_front();
        let Some(task) = task else { return false };
        task.woken.store(false, SeqCst);
        let waker = Waker::from(task.clone());
        let mut future = task.future.lock().unwrap();
        if let Some(running) = &mut *future
            && running.as_mut().poll(&mut Context::from_waker(&waker)).is_ready()
        {
            *future = None;
        }
        true
    }

    /// Runs until `done`, at most for so long.
    fn until(&self, time: Duration, done: impl Fn() -> bool) -> bool {
        let until = self.now() + time;
        while !done() {
            let now = self.now();
            if now >= until {
                return false;
            }
            let due = {
                let mut timers = self.timers.lock().unwrap();
                let first = timers.first_key_value().map(|(key, _)| *key);
                first.filter(|key| key.0 <= now).and_then(|key| timers.remove(&key))
            };
            if let Some(due) = due {
                due.wake();
                continue;
            }
            if !self.step() {
                let next = self.timers.lock().unwrap().first_key_value().map(|(key, _)| key.0);
                let next = next.unwrap_or(until).min(until);
                self.clock.fetch_add(next.since(now).as_nanos() as u64, SeqCst);
            }
        }
        true
    }
}

struct Machine {
    world: Arc<World>,
    cost: u64,
}

/// A machine that takes `cost` nanoseconds between two looks at the clock.
pub fn machine(world: &Arc<World>, cost: u64) -> Arc<dyn Runtime> {
    Arc::new(Machine { world: world.clone(), cost })
}

impl Runtime for Machine {
    fn bind(&self, at: SocketAddr, _: &UdpOptions) -> io::Result<Bound> {
        self.world.queues.lock().unwrap().insert(at, Queue::default());
        let batch = if self.world.one_by_one.load(SeqCst) { 1 } else { 32 };
        let socket = Socket { at, batch, world: self.world.clone() };
        let memory = (0..batch).map(|_| Slot::new(2048)).collect();
        Ok((Arc::new(socket.clone()), Box::new(Receiver { socket, memory })))
    }
    fn timer(&self) -> Box<dyn Timer> {
        let id = self.world.numbers.fetch_add(1, SeqCst);
        Box::new(Sleep { world: self.world.clone(), id, armed: None })
    }
    fn spawn(&self, _: &'static str, future: BoxFuture) {
        let world = self.world.clone();
        Arc::new(Task { future: Mutex::new(Some(future)), woken: AtomicBool::new(false), world }).wake();
    }
    fn serve(&self, name: &'static str, future: BoxFuture) {
        self.world.served.lock().unwrap().insert(name);
        self.spawn(name, future);
    }
    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        if self.world.busy_pool.load(SeqCst) {
            self.world.waiting.lock().unwrap().push(work);
        } else {
            work();
        }
    }
    fn storage(&self, _: &Path) -> io::Result<Box<dyn Storage>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn now(&self) -> Instant {
        self.world.clock.fetch_add(self.cost, SeqCst);
        self.world.now()
    }
    fn wall(&self) -> WallClock {
        WallClock {
            unix: Duration::from_secs(1_700_000_000) + self.now().since(Instant::ZERO),
            max_error: Duration::ZERO,
        }
    }
    fn entropy(&self) -> [u8; 32] {
        Entropy::new(&[7; 32], &format!("{}", self.world.numbers.fetch_add(1, SeqCst))).array()
    }
}

struct Sleep {
    world: Arc<World>,
    id: u64,
    armed: Option<Instant>,
}

impl Drop for Sleep {
    fn drop(&mut self) {
        let waker = self.armed.and_then(|armed| self.world.timers.lock().unwrap().remove(&(armed, self.id)));
        // Without the lock: it may be the last of a task, which has other timers.
        drop(waker);
    }
}

impl Timer for Sleep {
    fn poll(&mut self, cx: &mut Context<'_>, at: Option<Instant>) -> Poll<()> {
        let mut timers = self.world.timers.lock().unwrap();
        if let Some(armed) = self.armed.take() {
            timers.remove(&(armed, self.id));
        }
        let Some(at) = at else { return Poll::Pending };
        if at <= self.world.now() {
            return Poll::Ready(());
        }
        timers.insert((at, self.id), cx.waker().clone());
        self.armed = Some(at);
        Poll::Pending
    }
}

#[derive(Clone)]
struct Socket {
    at: SocketAddr,
    /// Datagrams at a time.
    batch: usize,
    world: Arc<World>,
}

impl UdpTx for Socket {
    fn caps(&self) -> UdpCaps {
        UdpCaps {
            segments: self.batch,
            gro_segments: 1,
            ecn: false,
            may_fragment: false,
            send_buffer: 1 << 20,
            recv_buffer: 1 << 20,
        }
    }
    fn local_addr(&self) -> SocketAddr {
        self.at
    }
    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.world.full.lock().unwrap().contains(&self.at) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        // As Linux has it: nothing leaves the machine from a loopback address.
        if self.at.ip().is_loopback() && !transmit.to.ip().is_loopback() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        if self.world.lost_from.lock().unwrap().contains(&self.at) {
            return Ok(());
        }
        let mut queues = self.world.queues.lock().unwrap();
        let Some(queue) = queues.get_mut(&transmit.to) else {
            drop(queues);
            if self.world.returns.load(SeqCst) {
                let count = transmit.segment.map_or(1, |size| transmit.data.len().div_ceil(size));
                self.world.fail(self.at, io::ErrorKind::ConnectionReset, count);
            }
            return Ok(());
        };
        for datagram in transmit.data.chunks(transmit.segment.unwrap_or(transmit.data.len())) {
            self.world.longest.fetch_max(datagram.len() as u64, SeqCst);
            let loss = self.world.loss.load(SeqCst);
            if datagram.len() > 1500 || loss > 0 && self.world.roll().is_multiple_of(loss) {
                continue;
            }
            queue.datagrams.push_back((self.at, datagram.to_vec()));
        }
        let waker = queue.waker.take();
        drop(queues);
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(())
    }
    fn poll_writable(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.world.full.lock().unwrap().contains(&self.at) { Poll::Pending } else { Poll::Ready(Ok(())) }
    }
}

struct Receiver {
    socket: Socket,
    memory: Vec<Slot>,
}

impl UdpRx for Receiver {
    fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Batch<'_>>> {
        if self.socket.world.defunct.load(SeqCst) {
            self.socket.world.tried.fetch_add(1, SeqCst);
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        }
        let mut queues = self.socket.world.queues.lock().unwrap();
        let queue = queues.get_mut(&self.socket.at).expect("it is bound");
        if let Some(error) = queue.errors.pop_front() {
            return Poll::Ready(Err(error.into()));
        }
        let mut count = 0;
        while count < self.memory.len()
            && let Some((from, datagram)) = queue.datagrams.pop_front()
        {
            let slot = &mut self.memory[count];
            slot.buf[..datagram.len()].copy_from_slice(&datagram);
            (slot.len, slot.stride, slot.from) = (datagram.len(), datagram.len(), from);
            count += 1;
        }
        if count == 0 {
            queue.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(Batch(&mut self.memory[..count])))
    }
}

/// Where a machine has a socket.
pub fn at(host: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], port))
}
