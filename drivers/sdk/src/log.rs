//! Records that outlive the program: a log in a folder, or in memory. It needs no mesh.
//!
//! ```
//! # async fn run() -> net_sdk::Result<()> {
//! use net_sdk::log::{Entry, Log, Start};
//! # let folder = std::env::temp_dir().join(format!("net-log-doctest-{}", std::process::id()));
//! let log = Log::folder(&folder).open().await?; // Ok: read, and locked
//! let receipt = log.append("pump on")?; // Ok: taken, in memory
//! let position = receipt.await?; // Ok: on disk, and there after a loss of power
//!
//! let mut tail = log.tail(Start::Oldest); // what is there, then what comes
//! match tail.next().await? {
//!     Entry::Record(record) => assert_eq!((record.position, &record.value[..]), (position, &b"pump on"[..])),
//!     Entry::Lost { positions, why } => println!("{positions:?} are gone: {why}"),
//! }
//! log.close().await;
//! # std::fs::remove_dir_all(folder).unwrap();
//! # Ok(()) }
//! # #[cfg(feature = "tokio")]
//! # tokio::runtime::Runtime::new().unwrap().block_on(run()).unwrap();
//! ```
//!
//! Records have positions: 1, 2, 3 and so on. Those that are appended while the disk is busy are written together, so a
//! thousand callers that wait for their receipts share a few syncs.
//!
//! Values of your own types are records, too ([`Log::typed`]).

pub(crate) mod losses;
pub(crate) mod programs;
pub(crate) mod settings;
pub(crate) mod shelf;

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::marker::PhantomData;
use std::ops::{Deref, Range};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use async_channel::Receiver;
use bytes::Bytes;
use net_proto::bus::mesh::Entry as Events;
pub use net_proto::log::{Gone, Refused};
use net_proto::log::{Part, Sizes};
pub use net_proto::replica::{Failure as ReplicaFailure, MemberStatus, Stall, Status, WhenFull};
pub use net_shell::log::{AppendName, LogError, Receipt};
use net_shell::log::{Group, Reader, record_value, value_record};
use net_shell::wait::Turn;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::rt;
use shelf::Shelf;

/// Bytes that a log in memory keeps unless told otherwise.
const MEMORY: u64 = 64 << 20;

/// Says where a log is. Made by [`Log::folder`] and [`Log::memory`].
#[derive(Clone, Debug)]
#[must_use = "it opens nothing before `open`"]
pub struct LogBuilder {
    folder: Option<PathBuf>,
    keep: u64,
}

impl LogBuilder {
    /// Keeps this many bytes of the newest records. Older ones are removed: on disk in files of 64 MiB, so it may take that much more.
    /// Unless set, a folder keeps everything, and memory 64 MiB. What a [state](crate::fold) needs stays in any case.
    pub fn keep(mut self, bytes: u64) -> Self {
        self.keep = bytes;
        self
    }

    /// Opens the log. `Ok`: what is in the folder was read, is durable and is locked against others. Dropping the future opens
    /// nothing.
    pub async fn open(self) -> Result<Log, LogError> {
        let runtime = rt::current().ok_or(LogError::NoRuntime)?;
        let inner = match &self.folder {
            Some(folder) => {
                let sizes = Sizes { all: self.keep, ..Sizes::default() };
                net_shell::log::Log::open(runtime, folder, sizes).await?
            }
            None => {
                let bytes = usize::try_from(self.keep).unwrap_or(usize::MAX);
                net_shell::log::Log::memory(runtime, bytes)
            }
        };
        Ok(Log::of(inner, self.folder))
    }
}

/// A log. All clones are the same one; it is closed when the last is dropped. That takes a moment, in which its folder cannot be opened:
/// [`close`](Self::close) waits for it.
#[derive(Clone, Debug)]
pub struct Log {
    inner: net_shell::log::Log,
    folder: Option<Arc<Path>>,
    /// By the name of the state that they compute.
    followers: Arc<Mutex<BTreeMap<&'static str, Follower>>>,
    /// If it is replicated.
    shelf: Option<Shelf>,
}

/// Whoever computes a state from a log, as others see it.
#[derive(Clone, Debug)]
pub(crate) struct Follower {
    /// Closed when nobody wants the state any more,
    pub wanted: Receiver<()>,
    /// and when it is not computed any more.
    pub running: Receiver<()>,
    /// The family and the type of its records, once it has appended one.
    pub appends: Option<(&'static str, TypeId)>,
    /// It was forgotten while it wrote its last snapshot, and is to hold no records after that.
    pub is_forgotten: bool,
    /// By which others reach the state. Only folds know what that is.
    pub state: Arc<dyn Any + Send + Sync>,
}

impl Follower {
    fn is_open(&self) -> bool {
        !self.wanted.is_closed() && !self.running.is_closed()
    }
}

/// Waits until those that nobody wants any more have written their last snapshots.
async fn dropped_ended(followers: &Mutex<BTreeMap<&'static str, Follower>>) {
    let followers = followers.lock().unwrap_or_else(PoisonError::into_inner).clone();
    for follower in followers.into_values().filter(|follower| follower.wanted.is_closed()) {
        _ = follower.running.recv().await;
    }
}

/// A replicated log that this does not keep open.
#[derive(Clone, Debug)]
pub(crate) struct WeakLog {
    folder: Arc<Path>,
    followers: Arc<Mutex<BTreeMap<&'static str, Follower>>>,
    shelf: Shelf,
}

impl WeakLog {
    pub(crate) fn new(folder: &Path, shelf: Shelf) -> Self {
        Self { folder: folder.into(), followers: Arc::default(), shelf }
    }

    /// The log, from the handle that keeps it open.
    pub(crate) fn with(&self, inner: net_shell::log::Log) -> Log {
        let Self { folder, followers, shelf } = self.clone();
        Log { inner, folder: Some(folder), followers, shelf: Some(shelf) }
    }

    /// Waits until it has let go of this folder, if nobody wants it any more. A fold that was dropped has it until its last snapshot is written.
    pub(crate) async fn leave(&self, folder: &Path) {
        if *self.folder != *folder {
            return;
        }
        dropped_ended(&self.followers).await;
        if self.is_leaving(folder) || self.is_closed() {
            self.ended().await;
        }
    }

    /// Waits until it has let go of its files, and of its snapshots.
    pub(crate) async fn ended(&self) {
        self.closed().await;
        self.shelf.ended().await;
        dropped_ended(&self.followers).await;
    }

    /// Whether it has. A fold that was dropped may still be writing its own snapshot.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_closed() && self.shelf.asks.is_closed()
    }

    /// The log, unless it was closed or all have dropped it.
    pub(crate) fn upgrade(&self) -> Option<Log> {
        let is_open = !self.is_closed() && !self.is_leaving(&self.folder);
        self.log().filter(|_| is_open).map(|inner| self.with(inner))
    }
}

impl Deref for WeakLog {
    type Target = Group;

    fn deref(&self) -> &Group {
        &self.shelf.group
    }
}

impl Log {
    /// The same log, which this does not keep open.
    pub(crate) fn into_guest(self) -> Self {
        Self { inner: self.inner.guest(), ..self }
    }

    fn of(inner: net_shell::log::Log, folder: Option<PathBuf>) -> Self {
        Self { inner, folder: folder.map(Into::into), followers: Arc::default(), shelf: None }
    }

    pub(crate) const fn shelf(&self) -> Option<&Shelf> {
        self.shelf.as_ref()
    }

    /// In a folder, which is made if it is missing. One handle at a time may have it open.
    pub fn folder(folder: impl Into<PathBuf>) -> LogBuilder {
        LogBuilder { folder: Some(folder.into()), keep: u64::MAX }
    }

    /// In memory: it ends with the program.
    pub const fn memory() -> LogBuilder {
        LogBuilder { folder: None, keep: MEMORY }
    }

    /// Appends a record of at most 1 MiB. Never waits. `Ok`: it is in memory and has its position; await the receipt to know that it
    /// is durable. Nobody reads it before.
    pub fn append(&self, record: impl AsRef<[u8]>) -> Result<Receipt, LogError> {
        self.take(&[record], None)
    }

    /// Appends records together, at most 1 MiB in all: after a crash all or none of them are there. The receipt is for the last;
    /// without any it is ready when all earlier ones are. It is then [unsure](LogError::Unsure) if one that it has waited for is, and says
    /// nothing of those that were ready before.
    pub fn append_all<R: AsRef<[u8]>>(&self, records: &[R]) -> Result<Receipt, LogError> {
        self.take(records, None)
    }

    /// As [`Self::append`], if the last record is at this position now; 0: if there is none. Else
    /// [`Refused::Changed`] says where it is.
    pub fn append_if(&self, last: u64, record: impl AsRef<[u8]>) -> Result<Receipt, LogError> {
        self.take(&[record], Some(last))
    }

    fn take<R: AsRef<[u8]>>(&self, records: &[R], after: Option<u64>) -> Result<Receipt, LogError> {
        if self.shelf.is_some() {
            are_no_events(records)?;
        }
        self.inner.append(records, after)
    }

    /// Position of the last record that was appended; 0 if there was none.
    pub fn last(&self) -> u64 {
        self.inner.last()
    }

    /// Reads from there on: what is there, then what comes.
    pub fn tail(&self, from: Start) -> Tail {
        let from = match from {
            Start::Oldest => None,
            Start::New => Some(self.inner.reached() + 1),
            Start::At(position) => Some(position),
        };
        Tail { reader: self.inner.read(from), ready: VecDeque::new(), turn: Turn::default() }
    }

    /// The same log with values instead of bytes. Each record has the version of its type in its first byte, and the value in
    /// [postcard](https://postcard.jamesmunns.com/wire-format) behind it. Raise the version when a change of the type changes its form.
    pub fn typed<T: Serialize + DeserializeOwned>(&self, version: u8) -> TypedLog<T> {
        TypedLog { log: self.clone(), version, of: PhantomData }
    }

    /// Where it is; `None`: in memory.
    pub(crate) fn path(&self) -> Option<&Arc<Path>> {
        self.folder.as_ref()
    }

    pub(crate) const fn inner(&self) -> &net_shell::log::Log {
        &self.inner
    }

    /// Whether only a read has failed, and not the log.
    pub(crate) fn may_pass(&self, why: &LogError) -> bool {
        matches!(why, LogError::Files { .. }) && !self.inner.has_failed()
    }

    /// Notes who computes the state with this name from now on. There is one at a time: `Err` is who does already.
    pub(crate) fn follow(&self, name: &'static str, follower: &Follower) -> Result<(), Follower> {
        let mut followers = self.followers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(earlier) = followers.get(name).filter(|earlier| !earlier.running.is_closed()) {
            return Err(earlier.clone());
        }
        followers.insert(name, follower.clone());
        Ok(())
    }

    /// Who computes the state of this name, if somebody wants it.
    pub(crate) fn follower(&self, name: &str) -> Option<Follower> {
        let followers = self.followers.lock().unwrap_or_else(PoisonError::into_inner);
        followers.get(name).filter(|it| it.is_open()).cloned()
    }

    /// Keeps the records from this position on for a fold, unless that was forgotten since it was opened.
    pub(crate) fn hold_for(&self, fold: &str, from: Option<u64>) {
        let followers = self.followers.lock().unwrap_or_else(PoisonError::into_inner);
        let is_forgotten = followers.get(fold).is_some_and(|it| it.is_forgotten);
        self.inner.hold(&shelf::mark(fold), from.filter(|_| !is_forgotten));
    }

    /// It is forgotten. Who has computed it last, and may still be writing a snapshot. `Err`: it is open, and keeps its records.
    pub(crate) fn let_go(&self, fold: &str) -> Result<Option<Follower>, ()> {
        // One lock for the look and the change: another thread may open it at any moment.
        let mut followers = self.followers.lock().unwrap_or_else(PoisonError::into_inner);
        if followers.get(fold).is_some_and(Follower::is_open) {
            return Err(());
        }
        followers.get_mut(fold).into_iter().for_each(|it| it.is_forgotten = true);
        self.inner.hold(&shelf::mark(fold), None);
        Ok(followers.get(fold).cloned())
    }

    /// Notes which records a fold appends. `Err`: the name of an open one that appends others in the same family.
    pub(crate) fn will_append(
        &self,
        name: &str,
        family: &'static str,
        of: TypeId,
    ) -> Result<(), &'static str> {
        let mut followers = self.followers.lock().unwrap_or_else(PoisonError::into_inner);
        let differs = |it: &Follower| it.appends.is_some_and(|theirs| theirs.0 == family && theirs.1 != of);
        if let Some((other, _)) = followers.iter().find(|(_, it)| !it.wanted.is_closed() && differs(it)) {
            return Err(other);
        }
        if let Some(follower) = followers.get_mut(name) {
            follower.appends = Some((family, of));
        }
        Ok(())
    }

    /// Waits until the states that nobody wants any more have written their last snapshots.
    pub(crate) async fn dropped_folds_ended(&self) {
        dropped_ended(&self.followers).await;
    }

    /// Writes what was appended, and closes the log for all of its clones. When this returns it can be opened again, and folds that were
    /// dropped have written their last snapshots. If the disk is full, the receipts of what waits for room fail, and those records may or may not
    /// be there later. Dropping the future leaves the log closing.
    pub async fn close(&self) {
        self.inner.close().await;
        if let Some(shelf) = &self.shelf {
            shelf.ended().await;
        }
        self.dropped_folds_ended().await;
    }
}

/// Fails for what the members of a replicated log would take for events: whoever adds those is looked at first.
pub(crate) fn are_no_events<R: AsRef<[u8]>>(records: &[R]) -> Result<(), LogError> {
    if records.iter().any(|record| record.as_ref().starts_with(Events::PREFIX)) {
        let why =
            "a replicated log keeps what begins with `\\0events` for channels and the bus: publish it there";
        return Err(LogError::Value { position: 0, why: why.into() });
    }
    Ok(())
}

/// Where a reader begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// With the oldest record that is left.
    Oldest,
    /// With the next one that is appended.
    New,
    /// With the record at this position. If that is gone, the reader is told.
    At(u64),
}

/// What a reader gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry<T = Bytes> {
    /// The next record.
    Record(Record<T>),
    /// Records that should be here and are gone. The next entry follows them.
    Lost {
        /// Their positions.
        positions: Range<u64>,
        /// Why.
        why: Gone,
    },
}

/// A record of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record<T = Bytes> {
    /// Its position, from 1.
    pub position: u64,
    /// When it was appended: time since 1970, by the clock of the machine that did so. A later record may have an earlier time.
    pub time: Duration,
    /// What was appended. [`Bytes`] share the memory of all that were written together, up to 1 MiB: copy what you keep for long.
    pub value: T,
}

/// Reads a log to its end, and then what comes. Made by [`Log::tail`].
#[derive(Debug)]
pub struct Tail {
    reader: Reader,
    ready: VecDeque<Record>,
    turn: Turn,
}

impl Tail {
    /// The next entry; only what is durable. Waits at the end, and fails there once the log is closed. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Result<Entry, LogError> {
        self.turn.call().await;
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Whether the next record may have been appended together with the last one.
    pub(crate) fn is_halfway(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The next entry, without letting other tasks run in between: `Pending` means that there is none.
    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Entry, LogError>> {
        loop {
            if let Some(record) = self.ready.pop_front() {
                return Poll::Ready(Ok(Entry::Record(record)));
            }
            let part = match self.reader.poll_next(cx) {
                Poll::Ready(part) => part?,
                Poll::Pending => return Poll::Pending,
            };
            match part {
                Part::Records { first, run } => {
                    self.ready.extend((first..).zip(run.events()).map(|(position, event)| Record {
                        position,
                        time: Duration::from_nanos(event.stamp),
                        value: run.share(event.body),
                    }));
                }
                Part::Lost { positions, why } => return Poll::Ready(Ok(Entry::Lost { positions, why })),
            }
        }
    }
}

/// A [`Log`] of values. Made by [`Log::typed`].
///
/// ```
/// # async fn run() -> net_sdk::Result<()> {
/// use net_sdk::log::{Entry, Log, Start};
///
/// #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
/// struct Reading { celsius: i16 }
///
/// let log = Log::memory().open().await?.typed::<Reading>(1);
/// log.append(&Reading { celsius: 21 })?.await?;
/// let Entry::Record(record) = log.tail(Start::Oldest).next().await? else { unreachable!("nothing was removed") };
/// assert_eq!(record.value, Reading { celsius: 21 });
/// # Ok(()) }
/// # #[cfg(feature = "tokio")]
/// # tokio::runtime::Runtime::new().unwrap().block_on(run()).unwrap();
/// ```
#[derive(Debug)]
pub struct TypedLog<T> {
    log: Log,
    version: u8,
    of: PhantomData<fn(T) -> T>,
}

impl<T> Clone for TypedLog<T> {
    fn clone(&self) -> Self {
        Self { log: self.log.clone(), ..*self }
    }
}

impl<T: Serialize + DeserializeOwned> TypedLog<T> {
    /// As [`Log::append`].
    pub fn append(&self, value: &T) -> Result<Receipt, LogError> {
        self.log.append(value_record(self.version, value)?)
    }

    /// As [`Log::append_if`].
    pub fn append_if(&self, last: u64, value: &T) -> Result<Receipt, LogError> {
        self.log.append_if(last, value_record(self.version, value)?)
    }

    /// As [`Log::tail`].
    pub fn tail(&self, from: Start) -> TypedTail<T> {
        TypedTail { tail: self.log.tail(from), version: self.version, of: PhantomData }
    }

    /// The log itself.
    pub const fn log(&self) -> &Log {
        &self.log
    }
}

/// Reads a [`TypedLog`].
#[derive(Debug)]
pub struct TypedTail<T> {
    tail: Tail,
    version: u8,
    of: PhantomData<fn(T) -> T>,
}

impl<T: DeserializeOwned> TypedTail<T> {
    /// As [`Tail::next`]. A record of another type or version is [`LogError::Value`]; the next call goes on behind it.
    pub async fn next(&mut self) -> Result<Entry<T>, LogError> {
        Ok(match self.tail.next().await? {
            Entry::Record(Record { position, time, value }) => {
                let value = record_value(self.version, position, &value)?;
                Entry::Record(Record { position, time, value })
            }
            Entry::Lost { positions, why } => Entry::Lost { positions, why },
        })
    }
}
