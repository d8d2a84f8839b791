//! What handles share with the driver: its inbox, and queues of what happened.

use std::collections::BTreeMap;
use std::fmt;

use async_channel::{Receiver, Sender};
use net_proto::identity::EntityId;
use net_proto::lane::Trouble;
use net_proto::node::{DialError, DownReason, JobDone, Lost, NodeStats, PathStats, PeerStats, StreamError};
use net_proto::path::Path;
use net_proto::placement::Health;
use net_proto::rpc::LONG;
use net_proto::session::Peer;
use net_proto::session::aead::Cipher;
use net_proto::storage::Ticket;
use net_proto::stream::{Mode, StreamId, StreamStats};
use net_proto::time::{Duration, Instant};

use crate::accept::Unaccepted;
use crate::bell::{Inbox, lock};
use crate::expected::Expected;
use crate::mailbox::Mailbox;
use crate::ports::{PlanePort, RecvPort, SendError, SendPort};
use crate::room::Room;
use crate::sync::{Arc, AtomicBool, AtomicU64, Mutex, Ordering, Weak};

/// Most streams that wait to be accepted, each peer with its share; one more is refused.
pub const MAX_UNACCEPTED_STREAMS: usize = 1 << 16;
/// Most bytes in streams that wait to be accepted although their peers are gone. Beyond that the oldest are
/// dropped.
pub const MAX_LEFT: u64 = 64 << 20;
/// Most incoming peers that wait to be accepted; beyond that those that are gone give way, then newcomers are only listed.
pub const MAX_UNACCEPTED_PEERS: usize = 1024;
/// Most notices that wait for one reader; one more is counted as missed.
pub const MAX_NOTICES: usize = 1024;
/// The code that a peer sees when a stream was refused because too many wait to be accepted.
pub const REFUSED: u16 = 0xffff;
/// The code of a reset that a peer sees when the task that sent to it panicked.
pub const PANICKED: u16 = 0xfffe;

/// The ports of a driver's planes.
pub type Planes<P> = PlanePort<P, Control>;

/// Where one answer goes.
pub type Reply<T> = Sender<T>;

/// A place for one answer, and the end to wait at. The wait fails when the driver is gone.
pub fn reply<T>() -> (Reply<T>, Receiver<T>) {
    async_channel::bounded(1)
}

/// A stream that was opened for a caller. If the caller gave up, it is closed again, wherever the
/// answer was dropped.
#[derive(Debug)]
pub struct OpenedStream {
    stream: Option<Arc<StreamShared>>,
    inbox: Arc<Inbox<Control>>,
}

impl OpenedStream {
    pub(crate) const fn new(stream: Arc<StreamShared>, inbox: Arc<Inbox<Control>>) -> Self {
        Self { stream: Some(stream), inbox }
    }

    /// Waits for the peer's first message, and drops it.
    pub async fn begun(&self) {
        if let Some(stream) = &self.stream {
            _ = stream.rx.recv().await;
        }
    }

    /// The caller has it now, and closes it.
    pub fn keep(mut self) -> Option<Arc<StreamShared>> {
        self.stream.take()
    }
}

impl Drop for OpenedStream {
    fn drop(&mut self) {
        if let Some(stream) = self.stream.take() {
            // That nothing was said must not be taken for the whole.
            self.inbox.control(Control::Reset(stream.clone(), 0));
            release(&self.inbox, stream);
        }
    }
}

/// Nobody uses the stream any more: what was admitted is still sent, and the end after it; what comes is not read.
///
/// The peer must not take a part for the whole. So the stream is reset if it is dropped because its task panics; and
/// while the node ends, which may be why it is dropped, it is not finished: the peer sees the association end.
pub fn release(inbox: &Inbox<Control>, stream: Arc<StreamShared>) {
    stream.rx.stop();
    inbox.control(Control::Release { stream, panicked: std::thread::panicking() });
}

/// A call to the driver.
#[derive(Debug)]
pub enum Control {
    /// Dial a peer.
    Dial {
        /// From [`Hub::number`]; names the dial.
        id: u64,
        /// Whom.
        entity: EntityId,
        /// Where, best first.
        paths: Vec<Path>,
        /// The answer.
        reply: Reply<Result<Arc<PeerShared>, DialError>>,
    },
    /// Nobody waits for the dial, or the stream, of this number any more.
    Cancel(u64),
    /// Open a stream.
    Open {
        /// From [`Hub::number`]; names the call.
        id: u64,
        /// To whom.
        peer: Peer,
        /// Its label.
        label: String,
        /// Its promise.
        mode: Mode,
        /// Its share.
        priority: u8,
        /// Whether to wait while the peer has no place for it.
        waits: bool,
        /// The answer.
        reply: Reply<Result<OpenedStream, StreamError>>,
    },
    /// Answer when everything admitted so far is acknowledged; and finish the stream, if asked.
    Flush {
        /// Which stream.
        stream: Arc<StreamShared>,
        /// No more messages will come.
        finish: bool,
        /// The answer.
        reply: Reply<Result<(), SendError>>,
    },
    /// No handle of the stream is left.
    Release {
        /// Which stream.
        stream: Arc<StreamShared>,
        /// The last one was dropped by a panic.
        panicked: bool,
    },
    /// Drop what is queued.
    Reset(Arc<StreamShared>, u16),
    /// Read no more.
    Stop(Arc<StreamShared>, u16),
    /// Close an association.
    Disconnect(Peer, u16),
    /// Tell when nothing was heard of a peer for so long.
    Watch(Peer, Duration),
    /// The network changed.
    NetworkChanged,
    /// Counters of the node.
    NodeStats(Reply<NodeStats>),
    /// Counters of an association.
    PeerStats(Peer, Reply<Option<PeerStats>>),
    /// Measurements of every path of an association.
    PathStats(Peer, Reply<Vec<PathStats>>),
    /// Every stream of an association.
    Streams(Peer, Reply<Vec<StreamReport>>),
    /// Counters of a stream.
    StreamStats(Peer, StreamId, Reply<Option<StreamStats>>),
    /// Bytes that the node may come to hold.
    Ceiling(Reply<u64>),
    /// A job came back from the pool.
    Job(Ticket, JobDone),
    /// Drain for at most this long, then end.
    Shutdown(Duration, Option<Reply<Drained>>),
}

/// One stream of an association, in a list of all.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamReport {
    /// Its name there.
    pub id: StreamId,
    /// What the opener calls it; none for a lane of a plane.
    pub label: Option<String>,
    /// Its counters.
    pub stats: StreamStats,
}

/// What a shutdown left behind. Over the life of the mesh, `admitted = flushed + lost.messages`, where
/// messages are those of streams and those that planes committed to lanes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drained {
    /// Messages that were acknowledged by their peers (fire-and-forget: sent).
    pub flushed: u64,
    /// Messages that peers may not have got.
    pub lost: Lost,
}

/// Something happened.
#[derive(Clone, Debug)]
pub enum Notice {
    /// A peer is connected.
    Connected(Arc<PeerShared>),
    /// A peer is gone.
    Disconnected(Arc<PeerShared>, DownReason, Lost),
    /// A peer is reached over another path.
    PathChanged(Arc<PeerShared>, Path),
    /// Nothing was heard of a watched peer for the time that was named.
    Silent(Arc<PeerShared>),
    /// It was heard again.
    Back(Arc<PeerShared>),
    /// This node's own grant ends then.
    GrantEnds(Instant),
    /// It got another one.
    GrantRenewed,
    /// Something is wrong with this node, or right again.
    Trouble(Trouble),
    /// The replicated log of this name has this leader in this term.
    Leader(String, EntityId, u64),
    /// This node keeps another replicated log of this name.
    TwoLogs(String, EntityId),
    /// The daemons of this name are doing so.
    Health(String, Health),
}

impl Notice {
    /// Whether it says that something is wrong with this node, until another one says that this is over.
    const fn is_wrong(&self) -> bool {
        matches!(self, Self::GrantEnds(_) | Self::Trouble(Trouble::IdentityInUse | Trouble::ClockOff { .. }))
    }

    /// Whether what the other one says is wrong is over by this one, or said anew.
    const fn replaces(&self, wrong: &Self) -> bool {
        use Trouble::{ClockOff, ClockRight, IdentityFree, IdentityInUse};
        match wrong {
            Self::GrantEnds(_) => matches!(self, Self::GrantEnds(_) | Self::GrantRenewed),
            Self::Trouble(IdentityInUse) => matches!(self, Self::Trouble(IdentityInUse | IdentityFree)),
            Self::Trouble(ClockOff { .. }) => matches!(self, Self::Trouble(ClockOff { .. } | ClockRight)),
            _ => false,
        }
    }
}

/// Who hears notices.
#[derive(Debug, Default)]
struct Readers {
    all: Vec<Weak<Mailbox<Notice>>>,
    /// What is wrong now. It is told once, and most who have to hear it listen only once the node runs.
    wrong: Vec<Notice>,
}

/// Room for calls that have no answer yet. Short ones do not wait for long ones.
#[derive(Debug)]
pub struct Rooms {
    short: Arc<Room>,
    long: Arc<Room>,
}

impl Rooms {
    /// For so many short calls and long ones, of so many bytes together.
    fn new(short: (u32, usize), long: (u32, usize)) -> Self {
        let [short, long] = [short, long].map(|(calls, bytes)| Arc::new(Room::new(calls, bytes)));
        Self { short, long }
    }

    /// Whether somebody has room here, or waits for it.
    fn is_used(&self) -> bool {
        Arc::strong_count(&self.short) > 1 || Arc::strong_count(&self.long) > 1
    }

    /// Where a request of so many bytes finds room.
    pub const fn of(&self, bytes: usize) -> &Arc<Room> {
        if bytes > LONG { &self.long } else { &self.short }
    }
}

/// Room for calls to one node. A service that does not answer may come to have all that is shared; so each has some of its own,
/// and no call waits only for those of other services.
#[derive(Debug)]
pub struct CallRoom {
    /// For 1,024 short calls with 4 MiB of requests together, and as many long ones with 64 MiB.
    pub shared: Rooms,
    /// By service, as long as somebody uses it.
    own: Mutex<BTreeMap<String, Rooms>>,
    /// By call that is handled here, likewise; and with how many it is looked who uses them.
    handled: Mutex<(BTreeMap<u64, Rooms>, usize)>,
}

impl Default for CallRoom {
    fn default() -> Self {
        let shared = Rooms::new((1024, 4 << 20), (1024, 64 << 20));
        Self { shared, own: Mutex::default(), handled: Mutex::default() }
    }
}

impl CallRoom {
    /// What a service has for itself: where a request of so many bytes finds room. The first that needs it has room for 512 short
    /// calls and 32 long ones, of 32 MiB each; each next one has half as much, and at least for 16 and one. So there is some left
    /// however many are stuck, and while that are fewer than 30, a server takes all that there can be of one caller: 4,096 calls.
    pub fn own(&self, service: &str, bytes: usize) -> Arc<Room> {
        let mut own = lock(&self.own);
        if !own.contains_key(service) {
            own.retain(|_, rooms| rooms.is_used());
        }
        let calls = 512 >> own.len().min(5);
        let all = calls as usize * LONG;
        let rooms = own.entry(service.into()).or_insert_with(|| Rooms::new((calls, all), (calls / 16, all)));
        rooms.of(bytes).clone()
    }

    /// What a call that is handled here has for those that its handler makes: room for two short ones and a long one. So they
    /// wait only for each other, and never for a call that may wait for them.
    pub fn of_handled(&self, ticket: u64, bytes: usize) -> Arc<Room> {
        let (handled, full) = &mut *lock(&self.handled);
        if handled.len() >= *full {
            handled.retain(|_, rooms| rooms.is_used());
            *full = 2 * handled.len() + 16;
        }
        let rooms = handled.entry(ticket).or_insert_with(|| Rooms::new((2, 2 * LONG), (1, LONG)));
        rooms.of(bytes).clone()
    }
}

/// An association, as handles see it.
#[derive(Debug)]
pub struct PeerShared {
    /// Its handle.
    pub peer: Peer,
    /// Its proven identity.
    pub entity: EntityId,
    /// The data cipher.
    pub cipher: Cipher,
    /// When it came up.
    pub since: Instant,
    path: Mutex<Path>,
    /// When it was heard last, in nanoseconds of the runtime's clock.
    heard: AtomicU64,
    down: Mutex<Option<DownReason>>,
    /// Only closed, never filled: whoever waits for the end waits here.
    gone: Mailbox<()>,
    /// Calls to it without an answer. One peer that does not answer takes no room of those to others.
    pub calls: CallRoom,
    /// An application wants it, here or there; else only the mesh does, and no application hears of it.
    wanted: AtomicBool,
}

impl PeerShared {
    pub(crate) fn new(peer: Peer, entity: EntityId, cipher: Cipher, path: Path, since: Instant) -> Self {
        let (path, heard) = (Mutex::new(path), AtomicU64::new(since.as_nanos()));
        Self {
            peer,
            entity,
            cipher,
            since,
            path,
            heard,
            down: Mutex::new(None),
            gone: Mailbox::new(1),
            calls: CallRoom::default(),
            wanted: AtomicBool::new(false),
        }
    }

    /// Whether an application wants it, here or there.
    pub fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::Relaxed)
    }

    /// From now on one does. Whether that is new.
    pub(crate) fn want(&self) -> bool {
        !self.wanted.swap(true, Ordering::Relaxed)
    }

    /// The path in use.
    pub fn path(&self) -> Path {
        *lock(&self.path)
    }

    /// When something was heard of it last, as far as the driver has looked.
    pub fn last_heard(&self) -> Instant {
        Instant::from_nanos(self.heard.load(Ordering::Relaxed))
    }

    /// Why it is gone, if it is.
    pub fn down(&self) -> Option<DownReason> {
        *lock(&self.down)
    }

    /// Waits until it is gone, and its streams with it.
    pub async fn closed(&self) -> DownReason {
        self.gone.take().await;
        self.down().unwrap_or(DownReason::Shutdown)
    }

    pub(crate) fn set_heard(&self, at: Instant) {
        self.heard.store(at.as_nanos(), Ordering::Relaxed);
    }

    pub(crate) fn set_path(&self, path: Path) {
        *lock(&self.path) = path;
    }

    pub(crate) fn set_down(&self, reason: DownReason) {
        lock(&self.down).get_or_insert(reason);
    }

    /// Its streams have ended too.
    pub(crate) fn set_closed(&self) {
        self.gone.close();
    }
}

/// A stream, as handles see it.
pub struct StreamShared {
    /// Its association.
    pub peer: Arc<PeerShared>,
    /// Its name there.
    pub id: StreamId,
    /// What the opener calls it.
    pub label: String,
    /// What it promises.
    pub mode: Mode,
    /// Messages to the peer.
    pub tx: SendPort<Control>,
    /// Messages from the peer.
    pub rx: RecvPort<Control>,
    pub(crate) key: u32,
    /// Once nothing more is sent.
    pub(crate) outcome: Mutex<Option<Outcome>>,
    /// Where what happens to it is logged.
    pub(crate) span: tracing::Span,
}

/// What became of everything that was sent on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Whether the peer has all that was admitted, and if not, why.
    pub flushed: Result<(), SendError>,
    /// The same, and that it knows the end, or wanted no more.
    pub finished: Result<(), SendError>,
}

impl Outcome {
    pub(crate) const fn of(self, finish: bool) -> Result<(), SendError> {
        if finish { self.finished } else { self.flushed }
    }
}

impl StreamShared {
    /// Present once nothing more is sent, also when the driver is gone.
    pub fn outcome(&self) -> Option<Outcome> {
        *lock(&self.outcome)
    }

    /// The first outcome stays, and is returned.
    pub(crate) fn settle(&self, outcome: Outcome) -> Outcome {
        *lock(&self.outcome).get_or_insert(outcome)
    }
}

impl fmt::Debug for StreamShared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream")
            .field("label", &self.label)
            .field("peer", &self.peer.entity)
            .field("mode", &self.mode)
            .finish_non_exhaustive()
    }
}

/// What handles share with the driver.
#[derive(Debug)]
pub struct Hub {
    /// Calls to the driver.
    pub inbox: Arc<Inbox<Control>>,
    /// Streams that peers opened.
    pub streams: Unaccepted<Arc<StreamShared>>,
    /// Those among them that are Net's own.
    pub expected: Expected<OpenedStream>,
    /// Peers that connected to us.
    pub incoming: Mailbox<Arc<PeerShared>>,
    numbers: AtomicU64,
    peers: Mutex<Vec<Arc<PeerShared>>>,
    /// `None` once the driver is gone.
    readers: Mutex<Option<Readers>>,
}

impl Hub {
    pub(crate) fn new(inbox: Arc<Inbox<Control>>) -> Self {
        Self {
            inbox,
            streams: Unaccepted::new(MAX_UNACCEPTED_STREAMS, MAX_LEFT),
            expected: Expected::default(),
            incoming: Mailbox::new(MAX_UNACCEPTED_PEERS),
            numbers: AtomicU64::new(1),
            peers: Mutex::default(),
            readers: Mutex::new(Some(Readers::default())),
        }
    }

    /// A number not used before in this mesh.
    pub fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// The associations that live now.
    pub fn peers(&self) -> Vec<Arc<PeerShared>> {
        lock(&self.peers).clone()
    }

    /// The association with this node that came up last, if one lives.
    pub fn peer(&self, entity: &EntityId) -> Option<Arc<PeerShared>> {
        lock(&self.peers).iter().rfind(|peer| peer.entity == *entity).cloned()
    }

    /// A queue of what happens from now on, behind what is wrong with this node already; closed if nothing will.
    pub fn notices(&self) -> Arc<Mailbox<Notice>> {
        let mailbox = Arc::new(Mailbox::new(MAX_NOTICES));
        match &mut *lock(&self.readers) {
            Some(readers) => {
                readers.wrong.iter().for_each(|wrong| _ = mailbox.push(wrong.clone()));
                readers.all.retain(|reader| reader.strong_count() > 0);
                readers.all.push(Arc::downgrade(&mailbox));
            }
            None => mailbox.close(),
        }
        mailbox
    }

    /// Tells applications, unless none wants the peer.
    pub fn tell(&self, notice: &Notice) {
        if let Notice::Connected(peer)
        | Notice::Disconnected(peer, ..)
        | Notice::PathChanged(peer, _)
        | Notice::Silent(peer)
        | Notice::Back(peer) = notice
            && !peer.is_wanted()
        {
            return;
        }
        let readers: Vec<_> = match &mut *lock(&self.readers) {
            Some(readers) => {
                readers.wrong.retain(|wrong| !notice.replaces(wrong));
                readers.wrong.extend(notice.is_wrong().then(|| notice.clone()));
                readers.all.iter().filter_map(Weak::upgrade).collect()
            }
            None => return,
        };
        for reader in readers {
            // A full queue counts what it missed.
            let _ = reader.push(notice.clone());
        }
    }

    pub(crate) fn up(&self, peer: Arc<PeerShared>) {
        lock(&self.peers).push(peer);
    }

    /// Whoever waits for a stream of this peer learns that none will come. Returns what is dropped of what peers left.
    pub(crate) fn gone(&self, peer: Peer) -> Vec<Arc<StreamShared>> {
        lock(&self.peers).retain(|held| held.peer != peer);
        self.streams.gone(peer, |stream| stream.rx.held())
    }

    /// The node begins to end: nothing more is accepted but what waits already.
    pub(crate) fn refuse(&self) {
        self.streams.close();
        self.incoming.close();
    }

    pub(crate) fn close(&self) {
        self.inbox.close();
        lock(&self.peers).clear();
        self.refuse();
        // None is added from here on that would not be closed.
        let readers = lock(&self.readers).take().unwrap_or_default();
        readers.all.iter().filter_map(Weak::upgrade).for_each(|reader| reader.close());
    }
}
