//! A log as a program uses it: callers append and read under a short lock, a task writes.

mod once;
mod replicated;
mod value;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::{Future, poll_fn};
use std::ops::Range;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use net_proto::identity::EntityId;
use net_proto::log::{
    Cursor, Event, Files, FilesError, Gone, Page, Part, REPLICA, Refused, Seen, Sizes, Tail,
};
use net_proto::replica::Failure;
use net_proto::storage::Storage;
use net_proto::time::{Duration, Instant, nanos};

use crate::apart::{apart, give_way};
use crate::bell::{Bell, lock};
use crate::runtime::{BoxFuture, Runtime, Timer};
use crate::wait::{Place, Waiters, Wakers};

pub use once::AppendName;
use replicated::Desk;
pub use replicated::{Group, Replicating, Wishing};
pub use value::{record_value, sized_record, unreadable, unwritable, value_record};

const NAME: &str = "net log";
/// Bytes of durable records that a log on disk keeps in memory for readers.
const RECENT: usize = 4 << 20;
/// So many stretches without a record for readers are remembered,
const STRETCHES: usize = 16;
/// of at least so many positions.
const STRETCH: u64 = 64;
/// How long a full disk is left alone before the next attempt.
const RETRY: Duration = Duration::from_millis(500);
/// A log that nobody wrote to for so long is sealed.
const REST: Duration = Duration::from_secs(1);
/// Looks in a row that find nothing new before the next commit begins without callers of the last one.
const PATIENCE: u32 = 32;

/// Why something could not be done with a log.
///
/// `Debug` gives the same text as `Display`: it is what a program prints whose `main` returns the error.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// No runtime is running.
    #[error("no async runtime: open the log inside one")]
    NoRuntime,
    /// The folder cannot be created or read.
    #[error("cannot open the log in {folder}: {why}")]
    Open {
        /// Which.
        folder: String,
        /// The system's answer.
        why: String,
    },
    /// The files cannot be used, or can no longer be written. Durable records are there when the log is opened again.
    #[error("cannot use the log in {folder}: {why}")]
    Files {
        /// Which.
        folder: String,
        /// Why.
        why: FilesError,
    },
    /// The disk is full, or the folder may not be written; nothing was appended. Records appended before are written once that is
    /// over.
    #[error("the log cannot be written now: free some disk space, or correct the folder's permissions")]
    NoRoom,
    /// The records were not taken.
    #[error("not appended: {0}")]
    Refused(#[from] Refused),
    /// A value cannot be encoded, or a record has another type or version.
    #[error("{}: {why}", failed(.position))]
    Value {
        /// The record; 0 for a value that was to be appended.
        position: u64,
        /// What is wrong with it.
        why: String,
    },
    /// This node's copy of a replicated log cannot be used. The other members go on without it.
    #[error("cannot use the log in {folder}: {why}")]
    Replica {
        /// Which.
        folder: String,
        /// Why.
        why: Failure,
    },
    /// A replicated log cannot be opened, as another one has the same name.
    #[error(
        "{node} keeps another log of this name: remove the folder of the one that is not wanted, on all of its nodes"
    )]
    Another {
        /// One of its nodes.
        node: EntityId,
    },
    /// A replicated log cannot have these voters, or this leader.
    #[error("the members of the log cannot be so: {0}")]
    Members(String),
    /// This node's copy of a replicated log ended, or missed records, before the leader's answer came.
    #[error(
        "the record may be in the log, now or later: look for it after a `barrier` before you append it again, or use `append_once`"
    )]
    Unsure,
    /// The log was closed.
    #[error("the log is closed")]
    Closed,
}

/// What could not be done with a value.
fn failed(position: &u64) -> String {
    match position {
        0 => "the value cannot be encoded".into(),
        _ => format!("record {position} cannot be decoded"),
    }
}

impl fmt::Debug for LogError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl LogError {
    /// Whether the same call may succeed later without a change of arguments.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::NoRoom | Self::Refused(Refused::Full))
    }
}

/// A log. All clones are the same one; it is closed when the last is dropped.
#[derive(Clone)]
pub struct Log(Arc<Handle>);

struct Handle {
    shared: Arc<Shared>,
    role: Role,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Owner,
    /// See [`Log::guest`],
    Guest,
    /// and [`Log::for_caller`].
    Caller,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if self.role == Role::Owner {
            self.shared.close();
        }
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log").field("last", &self.last()).finish_non_exhaustive()
    }
}

struct Shared {
    runtime: Arc<dyn Runtime>,
    number: u64,
    /// `None`: it is in memory.
    folder: Option<String>,
    bell: Bell,
    state: Mutex<State>,
}

struct State {
    tail: Tail,
    /// Who waits for records to be durable, or to come.
    waiters: Waiters,
    /// How many of them wait for a receipt.
    receipts: u64,
    /// The receipts of a replicated log wait apart, by their sequences: it may commit thousands in turn, and each would wake all others.
    owed: BTreeMap<u64, Waker>,
    /// What readers want from the disk,
    asked: VecDeque<(u64, Cursor)>,
    /// and what came, by reader. There is an entry for each question.
    pages: BTreeMap<u64, Option<Page>>,
    /// Readers that have left before theirs came. Else the disk would search on for each, and those who ask again would bring it to a halt.
    left: Vec<u64>,
    /// Marks that the files do not have yet, by key; in memory all that there are.
    marks: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The disk of a log that is not replicated has all that were set.
    is_marked: bool,
    readers: u64,
    /// Positions that readers have passed before they left, and that have no record for them; the newest last. Who asks again goes on
    /// behind those, so a stretch is read once, however long it is and however soon each reader gives up.
    hidden: VecDeque<Range<u64>>,
    error: Option<LogError>,
    is_full: bool,
    is_closing: bool,
    /// The task is gone, and the files are closed.
    is_over: bool,
    /// If it is replicated. Then the tail has only what is committed.
    desk: Option<Box<Desk>>,
}

impl State {
    fn new(tail: Tail) -> Self {
        Self {
            tail,
            waiters: Waiters::default(),
            receipts: 0,
            owed: BTreeMap::new(),
            asked: VecDeque::new(),
            pages: BTreeMap::new(),
            left: Vec::new(),
            marks: BTreeMap::new(),
            is_marked: true,
            readers: 0,
            hidden: VecDeque::new(),
            error: None,
            is_full: false,
            is_closing: false,
            is_over: false,
            desk: None,
        }
    }

    fn last(&self) -> u64 {
        self.desk.as_ref().map_or(self.tail.last(), |desk| desk.last)
    }

    /// Why nothing more will come, if so.
    fn end(&self) -> Option<LogError> {
        self.error.clone().or_else(|| self.is_over.then_some(LogError::Closed))
    }

    /// All who wait, to be woken outside the lock.
    fn everybody(&self) -> Wakers {
        self.waiters.all().and(self.owed.values().cloned())
    }

    fn leave(&mut self, ticket: &mut Option<u64>) {
        if let Some(ticket) = ticket.take() {
            self.waiters.leave(ticket);
        }
    }
}

impl Shared {
    fn close(&self) {
        let wakers = {
            let mut state = lock(&self.state);
            state.is_closing = true;
            state.is_over |= self.folder.is_none();
            state.everybody()
        };
        wakers.wake();
        self.bell.ring();
    }

    /// Waits until `look` finds something.
    async fn until<T>(&self, look: impl Fn(&State) -> Option<T>) -> T {
        let mut place = self.place();
        poll_fn(|cx| {
            let mut state = lock(&self.state);
            if let Some(found) = look(&state) {
                return Poll::Ready(found);
            }
            state.waiters.enter(&mut place.ticket, cx);
            Poll::Pending
        })
        .await
    }

    fn place(&self) -> Place<impl FnMut(u64)> {
        Place::new(|ticket| _ = lock(&self.state).waiters.leave(ticket))
    }

    async fn closed(&self) {
        self.until(|state| state.is_over.then_some(())).await;
    }
}

/// How a replicated log takes records.
#[derive(Clone, Copy)]
enum How {
    Plain,
    /// No records count against their condition but those of this name.
    Named(u64),
    /// See [`Log::append_beside`].
    Beside,
}

/// Tells that the task is over, however it ends.
struct Over(Arc<Shared>);

impl Drop for Over {
    fn drop(&mut self) {
        let wakers = {
            let mut state = lock(&self.0.state);
            state.is_over = true;
            state.everybody()
        };
        wakers.wake();
    }
}

impl Log {
    /// Opens the log in a folder, and makes both if there is none. `Ok`: it was read, is locked, and everything in it is
    /// durable. Dropping the future opens nothing.
    pub async fn open(runtime: Arc<dyn Runtime>, folder: &Path, sizes: Sizes) -> Result<Self, LogError> {
        let name = folder.display().to_string();
        let mut storage = runtime
            .storage(folder)
            .map_err(|why| LogError::Open { folder: name.clone(), why: why.to_string() })?;
        let random = runtime.entropy().first_chunk().copied().map_or(0, u64::from_le_bytes);
        let mut files = Files::new(sizes, random);
        let (log, next) = loop {
            while let Some((ticket, op)) = files.poll_store() {
                storage.submit(ticket, op);
            }
            if let Some(why) = files.error() {
                storage.give_up();
                return Err(LogError::Files { folder: name, why: why.clone() });
            }
            if let Some(Event::Opened { log, next }) = files.poll_event() {
                break (log, next);
            }
            let (ticket, result) = crate::storage::next_done(&mut *storage).await;
            files.handle_stored(ticket, result);
        };
        if files.marked(REPLICA).is_some() {
            let why = "it is a copy of a replicated log: open it by `mesh.log`, on its node".into();
            return Err(LogError::Open { folder: name, why });
        }
        let tail = Tail::new(log, nanos(runtime.wall().unix), next, RECENT);
        let shared = Arc::new(Shared {
            runtime: runtime.clone(),
            number: log,
            folder: Some(name.clone()),
            bell: Bell::default(),
            state: Mutex::new(State::new(tail)),
        });
        let (over, is_apart, timer) = (Over(shared.clone()), storage.inline(), runtime.timer());
        let task = Task {
            shared: shared.clone(),
            files,
            storage,
            timer,
            due: None,
            is_apart,
            released: (0, 0),
            is_last_try: false,
        };
        let task: BoxFuture = Box::pin(async move {
            let _over = over;
            // Declared after it, so the storage and its lock are gone before anybody hears of the end.
            let mut task = task;
            poll_fn(|cx| task.poll(cx)).await;
        });
        let task: BoxFuture = if is_apart {
            let apart = apart(task);
            Box::pin(apart.map_err(|why| LogError::Open { folder: name, why: why.to_string() })?)
        } else {
            task
        };
        runtime.serve(NAME, task);
        Ok(Self(Arc::new(Handle { shared, role: Role::Owner })))
    }

    /// A log in memory that keeps about so many bytes of its newest records.
    pub fn memory(runtime: Arc<dyn Runtime>, bytes: usize) -> Self {
        let random = runtime.entropy().first_chunk().copied().map_or(0, u64::from_le_bytes);
        let tail = Tail::new(random, nanos(runtime.wall().unix), 1, bytes);
        let (bell, state) = (Bell::default(), Mutex::new(State::new(tail)));
        Self(Arc::new(Handle {
            shared: Arc::new(Shared { runtime, number: random, folder: None, bell, state }),
            role: Role::Owner,
        }))
    }

    /// The same log, for work that is to end when all others have dropped it: neither this nor its clones keep it open.
    pub fn guest(&self) -> Self {
        Self(Arc::new(Handle { shared: self.0.shared.clone(), role: Role::Guest }))
    }

    /// The same for appends that another node asks for. A replicated log has some room that only these get: such a caller would never find
    /// any beside a program that appends as soon as there is some.
    pub fn for_caller(&self) -> Self {
        Self(Arc::new(Handle { shared: self.0.shared.clone(), role: Role::Caller }))
    }

    /// Takes records, all or none, which are written together. With `after` only if that is the position of the last record
    /// now. `Ok`: they are in memory, and get the positions that the receipt names.
    pub fn append<R: AsRef<[u8]>>(&self, records: &[R], after: Option<u64>) -> Result<Receipt, LogError> {
        self.take(records, after, How::Plain)
    }

    /// The same for somebody who awaits the receipt before it appends more. A replicated log takes them however much waits, and they leave
    /// others their room: who had to try again would never find any beside those who append as soon as there is some.
    pub fn append_beside<R: AsRef<[u8]>>(&self, records: &[R]) -> Result<Receipt, LogError> {
        self.take(records, None, How::Beside)
    }

    fn take<R: AsRef<[u8]>>(&self, records: &[R], after: Option<u64>, how: How) -> Result<Receipt, LogError> {
        let shared = &self.0.shared;
        let now = nanos(shared.runtime.wall().unix);
        let mut state = lock(&shared.state);
        if let Some(error) = state.end() {
            return Err(error);
        }
        if state.is_closing {
            return Err(LogError::Closed);
        }
        if state.is_full {
            return Err(LogError::NoRoom);
        }
        let role = self.0.role;
        let (position, sequence) = match (&mut state.desk, how) {
            (None, _) => (state.tail.append(records, after, now)?, None),
            (Some(desk), _) if records.is_empty() => (0, Some(desk.taken)),
            (Some(desk), How::Plain) => (0, Some(desk.append(records, after, None, role, now)?)),
            (Some(desk), How::Named(name)) => (0, Some(desk.append(records, after, Some(name), role, now)?)),
            (Some(desk), How::Beside) => (0, Some(desk.append_beside(records, now)?)),
        };
        if let (Some(desk), Some(sequence)) = (&mut state.desk, sequence) {
            desk.taken = sequence;
        }
        let behind = state.desk.as_ref().filter(|_| records.is_empty()).map(|desk| desk.settled());
        let mut wakers = None;
        if shared.folder.is_none() {
            while let Some(batch) = state.tail.take() {
                state.tail.committed(batch.finish());
            }
            wakers = Some(state.waiters.all());
        }
        drop(state);
        match wakers {
            Some(wakers) => wakers.wake(),
            None => shared.bell.ring(),
        }
        Ok(Receipt { shared: shared.clone(), position, sequence, behind, ticket: None })
    }

    /// Position of the last record that was taken, or in a replicated log committed; 0 if there was none.
    pub fn last(&self) -> u64 {
        lock(&self.0.shared.state).last()
    }

    /// As [`Self::last`], but the records count that a replicated log has for itself, and those that it lacks.
    pub fn reached(&self) -> u64 {
        let state = lock(&self.0.shared.state);
        state.last().max(state.tail.durable())
    }

    /// Whether an error has ended it. One that a reader gets before that may pass.
    pub fn has_failed(&self) -> bool {
        lock(&self.0.shared.state).error.is_some()
    }

    /// Random, and the same whenever it is opened.
    pub fn number(&self) -> u64 {
        self.0.shared.number
    }

    /// Keeps the records from this position on for somebody who has that name, whatever the log's size; `None`: nobody needs them any
    /// more. On disk it is durable with the next commit. A full disk does not wait for that to remove the records before it, so move it only
    /// when they are not needed after a crash either.
    pub fn hold(&self, name: &str, from: Option<u64>) {
        let shared = &self.0.shared;
        let value = from.map(|from| from.to_le_bytes().to_vec()).unwrap_or_default();
        let mut state = lock(&shared.state);
        state.marks.insert(format!("hold:{name}").into_bytes(), value);
        if shared.folder.is_none() {
            let held = state.marks.values();
            let held = held.filter_map(|value| Some(u64::from_le_bytes(value.as_slice().try_into().ok()?)));
            let first = held.min();
            state.tail.hold(first);
            return;
        }
        state.is_marked = false;
        drop(state);
        shared.bell.ring();
    }

    /// Waits until all [holds](Self::hold) of a log that is not replicated are durable: up to a second if no record comes, and while the disk
    /// is full. Dropping the future has no effect.
    pub async fn holds_stored(&self) -> Result<(), LogError> {
        self.0.shared.until(|state| if state.is_marked { Some(Ok(())) } else { state.end().map(Err) }).await
    }

    /// A reader that begins with the record at this position; with the oldest for `None`.
    pub fn read(&self, from: Option<u64>) -> Reader {
        let shared = self.0.shared.clone();
        let first = from.unwrap_or(1).max(1);
        let mut state = lock(&shared.state);
        state.readers += 1;
        let passed = state.hidden.iter().rfind(|it| it.contains(&first)).cloned().unwrap_or(first..first);
        let told_from = match from {
            // What it was spared changes nothing that it is told.
            Some(_) => (passed.end > first).then_some(first),
            // Only records that come after it has begun can be lost to it.
            None if net_proto::planted!(OldestUntold) => Some(u64::MAX),
            None => Some(state.tail.durable() + 1),
        };
        let number = state.readers;
        drop(state);
        Reader {
            shared,
            number,
            cursor: Cursor::new(passed.end),
            hidden_from: passed.start,
            ready: VecDeque::new(),
            is_asking: false,
            told_from,
            ticket: None,
        }
    }

    /// Closes the log: takes no more records, writes what was taken, and lets go of the files. It can be opened again when this
    /// returns. Dropping the future leaves it closing.
    pub async fn close(&self) {
        self.0.shared.close();
        self.0.shared.closed().await;
    }
}

/// Records that were taken. A future: when it is ready they are durable, and survive a loss of power. In memory they are at once, and
/// survive nothing. While the disk is full it waits. Dropping it changes nothing: they are written all the same.
pub struct Receipt {
    shared: Arc<Shared>,
    position: u64,
    /// By which a replicated log says what became of the record.
    sequence: Option<u64>,
    /// It has no records of its own, and waits for those behind this sequence, up to that one.
    behind: Option<u64>,
    ticket: Option<u64>,
}

impl Receipt {
    /// Position of the record, or of the last of several. Nobody can read it before it is durable. In a replicated log the
    /// leader gives the position, and this is 0: await the receipt.
    pub const fn position(&self) -> u64 {
        self.position
    }
}

impl fmt::Debug for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receipt").field("position", &self.position).finish_non_exhaustive()
    }
}

impl Future for Receipt {
    type Output = Result<u64, LogError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { shared, position, sequence, behind, ticket } = &mut *self;
        let mut state = lock(&shared.state);
        let outcome = match (&state.desk, *sequence, *behind) {
            (Some(desk), Some(last), Some(after)) => desk.outcome_of_all(after, last),
            (Some(desk), Some(sequence), None) => desk.outcomes.get(&sequence).cloned().flatten(),
            _ => (state.tail.durable() >= *position).then_some(Ok(*position)),
        };
        let result = match (outcome, state.end()) {
            (Some(outcome), _) => outcome,
            // The others may commit it.
            (None, Some(_)) if sequence.is_some() => Err(LogError::Unsure),
            (None, Some(error)) => Err(error),
            (None, None) => {
                if let (Some(sequence), None) = (*sequence, *behind) {
                    state.owed.entry(sequence).or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
                    return Poll::Pending;
                }
                state.receipts += u64::from(ticket.is_none());
                state.waiters.enter(ticket, cx);
                return Poll::Pending;
            }
        };
        state.receipts -= u64::from(ticket.is_some());
        state.leave(ticket);
        Poll::Ready(result)
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        if self.ticket.is_some() || self.sequence.is_some() {
            let mut state = lock(&self.shared.state);
            state.receipts -= u64::from(self.ticket.is_some());
            state.leave(&mut self.ticket);
            if let (Some(desk), Some(sequence), None) = (&mut state.desk, self.sequence, self.behind) {
                desk.outcomes.remove(&sequence);
                state.owed.remove(&sequence);
            }
        }
    }
}

/// Reads a log, and then what comes.
pub struct Reader {
    shared: Arc<Shared>,
    number: u64,
    cursor: Cursor,
    /// From this position up to what is ready, or else to the cursor, there is nothing for readers.
    hidden_from: u64,
    ready: VecDeque<Part>,
    /// The disk was asked.
    is_asking: bool,
    /// If the first thing that it finds is that records were removed, it hears of those from this position on.
    told_from: Option<u64>,
    ticket: Option<u64>,
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("at", &self.cursor.at).finish_non_exhaustive()
    }
}

impl Reader {
    /// What follows: durable records, or which ones are lost. Waits at the end of the log, and fails when that is closed. After
    /// another error the same records are read again.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Part, LogError>> {
        loop {
            if let Some(mut part) = self.ready.pop_front() {
                let told_from = self.told_from.take();
                match &mut part {
                    Part::Records { run, .. } if run.is_hidden() => continue,
                    Part::Records { first, run } => self.hidden_from = *first + u64::from(run.len()),
                    Part::Lost { positions, why } => {
                        self.hidden_from = positions.end;
                        positions.start =
                            told_from.filter(|_| *why == Gone::Expired).unwrap_or(positions.start);
                        if positions.is_empty() {
                            continue;
                        }
                    }
                }
                return Poll::Ready(Ok(part));
            }
            let mut state = lock(&self.shared.state);
            if self.is_asking {
                if let Some(page) = state.pages.get_mut(&self.number).and_then(Option::take) {
                    state.pages.remove(&self.number);
                    self.is_asking = false;
                    self.cursor = page.next;
                    match page.parts {
                        Ok(parts) => self.ready = parts.into(),
                        Err(why) => {
                            state.leave(&mut self.ticket);
                            let folder = self.shared.folder.clone().unwrap_or_default();
                            return Poll::Ready(Err(LogError::Files { folder, why: why.into() }));
                        }
                    }
                    continue;
                }
                if state.is_over || state.error == Some(LogError::Closed) {
                    return Poll::Ready(Err(LogError::Closed));
                }
                state.waiters.enter(&mut self.ticket, cx);
                return Poll::Pending;
            }
            let at = self.cursor.at;
            match state.tail.read(at) {
                Seen::Records(run) => {
                    self.cursor.at = at + u64::from(run.len());
                    self.ready.push_back(Part::Records { first: at, run });
                    state.leave(&mut self.ticket);
                }
                Seen::Older if self.shared.folder.is_none() => {
                    self.cursor.at = state.tail.oldest();
                    self.ready.push_back(Part::Lost { positions: at..self.cursor.at, why: Gone::Expired });
                }
                Seen::Older if state.is_over => return Poll::Ready(Err(LogError::Closed)),
                Seen::Older => {
                    state.asked.push_back((self.number, self.cursor));
                    state.pages.insert(self.number, None);
                    self.is_asking = true;
                    drop(state);
                    self.shared.bell.ring();
                }
                Seen::End => {
                    if let Some(error) = state.end() {
                        return Poll::Ready(Err(error));
                    }
                    state.waiters.enter(&mut self.ticket, cx);
                    return Poll::Pending;
                }
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut state = lock(&self.shared.state);
        state.leave(&mut self.ticket);
        if let Some(None) = state.pages.remove(&self.number) {
            state.asked.retain(|(reader, _)| *reader != self.number);
            state.left.push(self.number);
        }
        let passed = self.hidden_from..self.cursor.at;
        if self.ready.is_empty() && passed.end.saturating_sub(passed.start) >= STRETCH {
            state.hidden.retain(|it| it.start < passed.start || it.end > passed.end);
            state.hidden.push_back(passed);
            if state.hidden.len() > STRETCHES {
                state.hidden.pop_front();
            }
        }
    }
}

/// Writes what was appended, and reads what is not in memory.
struct Task {
    shared: Arc<Shared>,
    files: Files,
    storage: Box<dyn Storage>,
    timer: Box<dyn Timer>,
    /// When a full disk is tried again, or a log at rest is sealed.
    due: Option<Instant>,
    /// On a thread of the pool, where waiting does not keep others from running.
    is_apart: bool,
    /// Receipts of the last commit, and the last record then: their callers are about to append again.
    released: (u64, u64),
    /// A full disk was tried once more, as the log is to be closed.
    is_last_try: bool,
}

impl Task {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            self.shared.bell.doze(cx.waker());
            self.gather();
            let is_closing = self.take();
            let mut moved = false;
            while let Some((ticket, op)) = self.files.poll_store() {
                self.storage.submit(ticket, op);
                moved = true;
            }
            while let Poll::Ready((ticket, result)) = self.storage.poll_done(cx) {
                self.files.handle_stored(ticket, result);
                moved = true;
            }
            moved |= self.tell();
            if moved {
                // Readers may never let it come to its timer.
                if self.due().is_some_and(|due| due <= self.shared.runtime.now()) {
                    self.tend();
                }
                if self.is_apart {
                    return give_way(cx);
                }
                continue;
            }
            if is_closing {
                // There may be room since the last attempt, and a disk that is full for a moment must cost nobody his records.
                if self.files.is_full() && !std::mem::replace(&mut self.is_last_try, true) {
                    self.files.retry();
                    continue;
                }
                if self.files.error().is_some() || self.files.is_full() {
                    return Poll::Ready(());
                }
                if self.files.is_open_ended() {
                    self.files.seal();
                    continue;
                }
                if self.files.is_idle() {
                    return Poll::Ready(());
                }
            }
            let Some(due) = self.due() else { return Poll::Pending };
            if self.timer.poll(cx, Some(due)).is_pending() {
                return Poll::Pending;
            }
            self.tend();
        }
    }

    /// When to [tend](Self::tend) to the files, if they need that.
    fn due(&mut self) -> Option<Instant> {
        let wait = match (self.files.is_full(), self.files.is_open_ended()) {
            (true, _) => RETRY,
            (_, true) => REST,
            _ => return None,
        };
        Some(*self.due.get_or_insert_with(|| self.shared.runtime.now() + wait))
    }

    /// Tries a full disk again, or seals a log at rest.
    fn tend(&mut self) {
        self.due = None;
        self.files.make_room();
        self.files.retry();
        self.files.seal();
    }

    /// After a commit: lets its callers append again, so that they share the next one. A commit that began with the first of
    /// them would leave the others to the one after, and each would be half as full.
    fn gather(&mut self) {
        let (expected, begin) = std::mem::take(&mut self.released);
        if !self.is_apart || expected == 0 {
            return;
        }
        let last = || lock(&self.shared.state).tail.last();
        let (mut came, mut idle) = (last() - begin, 0);
        while came < expected && idle < PATIENCE {
            std::thread::yield_now();
            let now = last() - begin;
            idle = if now > came { 0 } else { idle + 1 };
            came = now;
        }
    }

    /// Takes what callers want; whether the log is to be closed and has nothing more to write.
    fn take(&mut self) -> bool {
        let (asked, marks, batch, is_closing) = {
            let mut state = lock(&self.shared.state);
            state.left.drain(..).for_each(|reader| self.files.give_up(reader));
            let batch = if self.files.is_free() { state.tail.take() } else { None };
            let is_written = batch.is_none() && !state.tail.is_waiting();
            let is_closing = state.is_closing && (is_written || state.is_full || state.error.is_some());
            // One reader at a time: where this thread reads itself, a commit waits for one of them and not for all.
            // None in the end, as some may always be there.
            let may_read = self.files.may_read(u64::MAX) && !is_closing;
            let asked = if may_read { state.asked.pop_front() } else { None };
            let marks = std::mem::take(&mut state.marks);
            (asked, marks, batch, is_closing)
        };
        for (key, value) in marks {
            // One that is there already needs no commit.
            let is_there = self.files.marked(&key).unwrap_or_default() == value;
            if !is_there && !self.files.mark(&key, &value) {
                tracing::error!(folder = ?self.shared.folder, "a log has too many marks: what somebody needs may be removed");
            }
        }
        if let Some((reader, cursor)) = asked {
            self.files.read(reader, cursor);
        }
        if let Some(batch) = batch {
            // It is free, so nothing comes back.
            _ = self.files.commit(vec![batch.finish()]);
        }
        is_closing
    }

    /// Tells callers what happened; whether anything did.
    fn tell(&mut self) -> bool {
        let (is_full, error) = (self.files.is_full(), self.files.error());
        let mut state = lock(&self.shared.state);
        let mut news = state.is_full != is_full;
        state.is_full = is_full;
        if !state.is_marked && state.marks.is_empty() && self.files.is_settled() {
            (state.is_marked, news) = (true, true);
        }
        let failure = error.filter(|_| state.error.is_none()).cloned();
        if let Some(why) = &failure {
            let folder = self.shared.folder.clone().unwrap_or_default();
            state.error = Some(LogError::Files { folder, why: why.clone() });
            news = true;
        }
        while let Some(event) = self.files.poll_event() {
            news = true;
            match event {
                Event::Committed(run) => {
                    self.released = (state.receipts.min(run.len().into()), state.tail.last());
                    state.tail.committed(run);
                    self.due = None;
                }
                Event::Page(page) => {
                    // Unless its reader is gone.
                    if let Some(waits) = state.pages.get_mut(&page.reader) {
                        *waits = Some(page);
                    }
                }
                Event::Opened { .. } => {}
            }
        }
        let wakers = news.then(|| state.waiters.all());
        drop(state);
        wakers.into_iter().for_each(|wakers| wakers.wake());
        if let Some(why) = failure {
            tracing::error!(%why, folder = ?self.shared.folder, "a log cannot be written any more");
        }
        news
    }
}
