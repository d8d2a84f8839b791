//! State that is computed from a [log](crate::log), and survives with it. It needs no mesh.
//!
//! ```
//! # async fn run() -> net_sdk::Result<()> {
//! use std::collections::BTreeMap;
//! use std::time::Duration;
//!
//! use net_sdk::Log;
//! use net_sdk::fold::Fold;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize, Deserialize)]
//! enum Change { // what the log has
//!     Arrived { item: String, count: u32 },
//!     Sold { item: String, count: u32 },
//! }
//!
//! #[derive(Clone, Default, Serialize, Deserialize)]
//! struct Stock { // what it comes to
//!     items: BTreeMap<String, u32>,
//! }
//!
//! impl Fold for Stock {
//!     type Record = Change;
//!     const NAME: &'static str = "stock";
//!     const VERSION: u8 = 1;
//!
//!     fn apply(&mut self, _position: u64, _time: Duration, change: Change) -> Result<(), String> {
//!         match change {
//!             Change::Arrived { item, count } => *self.items.entry(item).or_default() += count,
//!             Change::Sold { item, count } => {
//!                 let left = self.items.get_mut(&item).ok_or("never heard of it")?;
//!                 *left = left.checked_sub(count).ok_or("there are not so many")?;
//!             }
//!         }
//!         Ok(())
//!     }
//! }
//!
//! let log = Log::memory().open().await?; // or a folder
//! let stock = log.fold::<Stock>().await?; // Ok: it has everything that is in the log
//! let position = stock.append(&Change::Arrived { item: "bolt".into(), count: 7 })?.await?;
//! assert_eq!(stock.after(position).await?.items["bolt"], 7); // my own record is in it
//! # Ok(()) }
//! # #[cfg(feature = "tokio")]
//! # tokio::runtime::Runtime::new().unwrap().block_on(run()).unwrap();
//! ```
//!
//! `docs/STATE.md` is the guide.

mod digest;
mod each;
pub(crate) mod files;
mod record;
mod replay;
mod restored;
pub(crate) mod sample;
mod table;
mod task;

use std::any::{Any, TypeId};
use std::fmt;
use std::mem;
use std::ops::{Deref, Range};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use async_lock::{RwLock, RwLockReadGuardArc};
pub use net_proto::fold::Skipped;
use net_proto::fold::{Outcome, Progress, Snapshot};
use net_proto::identity::EntityId;
use net_proto::replica::{MAX_FOLDS, SNAPSHOTS};
use net_shell::log::record_value;
use net_shell::wait;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::log::shelf::{Unforgotten, Unnoted};
use crate::log::{Follower, Gone, Log, LogError, Receipt};
use crate::rt;

pub use each::Each;
pub(crate) use files::{FOLDER, is_foreign, set_aside};
pub use record::{decode, encode};
pub use sample::Verdict;
pub use table::{Row, Table};
use task::Task;

/// Version of the records that [`Folded::append`] writes, as [`Log::typed`] takes it.
pub const RECORD: u8 = 1;

/// A state that is computed from the records of a log.
///
/// `Default` is the state before the first record. Serde writes it into snapshots, so that not every start begins there. They are in postcard,
/// which cannot read `flatten`, `untagged`, `tag`, `skip_serializing_if` or `serde_json::Value`. A state with one of those gets no
/// snapshots, its log keeps every record, and [`Folded::save`] fails.
pub trait Fold: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// What the log has, usually an `enum` of all changes. The log keeps them for a long time: only add variants, and only at the end.
    /// Raise [`Self::VERSION`] with them if an older program may see the log, as on another member of a replicated one.
    type Record: Serialize + DeserializeOwned;

    /// Tells the folds of one log apart: 1 to 64 letters, digits, `-` and `_`.
    const NAME: &'static str;

    /// Tells the records of one log apart, as nothing else in them says which type they have. Folds of one family get the same records, and
    /// pass over those of others. Empty, or a name as [`Self::NAME`] is, which makes each record longer by itself and 6 bytes.
    ///
    /// Set it for a fold that shares its log with one that has other records, such as a [`NetDb`](crate::db::NetDb). Never change it: a
    /// state that is computed anew would lack all earlier records.
    const FAMILY: &'static str = "";

    /// Raise it whenever the form of the state changes, or what [`Self::apply`] makes of records. Then the state is computed anew, or
    /// [migrated](Self::migrate).
    const VERSION: u8;

    /// Applies a record. `position` is where it is in the log, and different for each; `time` is when it was appended, since 1970.
    ///
    /// The same records have to give the same state each time: use no clock, no randomness, and nothing from outside.
    ///
    /// An error says why the record cannot be applied, and has to leave the state as it was. The record is then skipped, and so it is if this
    /// panics. But a program that is built with `panic = "abort"` ends there, whenever it opens the state.
    fn apply(&mut self, position: u64, time: Duration, record: Self::Record) -> Result<(), String>;

    /// Reads a record. Write your own for records that were not appended by [`Folded::append`] or [`Log::typed`] with version 1. An error
    /// says why it cannot be read; it is then skipped as [unreadable](Skipped::is_unreadable). The name of the fold's own
    /// [family](Self::FAMILY) is taken off before; a fold without one is shown all records.
    fn decode(record: &[u8]) -> Result<Self::Record, String> {
        record_value(RECORD, 0, record).map_err(|error| match error {
            LogError::Value { why, .. } => why,
            other => other.to_string(),
        })
    }

    /// Makes a state from a snapshot of another version. `None`, as it is unless you write it: the state is computed from the log, which has
    /// to reach back far enough; else there is [`FoldError::Version`], unless the state [can miss](Self::can_miss) the rest.
    /// That version may be a later one: of a member that was updated first,
    /// or of an update that was taken back.
    fn migrate(_old: Old<'_>) -> Option<Self> {
        None
    }

    /// Whether the state makes sense without these records, which the log has lost. If so, they are skipped. If not, as it is unless you
    /// write it, there is no state but [`FoldError::Gap`]. Damaged records that a backup brings back are applied when the state is next opened.
    fn can_miss(&self, _positions: &Range<u64>, _why: Gone) -> bool {
        false
    }
}

/// A state of another version, from a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct Old<'a>(pub(crate) &'a [u8]);

impl Old<'_> {
    /// Its [version](Fold::VERSION).
    pub fn version(&self) -> u8 {
        self.0.first().copied().unwrap_or_default()
    }

    /// Reads it as the type that it had then. `None`: it is not one.
    pub fn read<T: DeserializeOwned>(&self) -> Option<T> {
        record_value(self.version(), 0, self.0).ok()
    }
}

/// The state in a snapshot of any version that this program reads, and how far it goes.
fn revive<F: Fold>(snapshot: &Snapshot) -> Option<(F, Progress)> {
    let (old, mut progress) = (Old(&snapshot.state), snapshot.progress.clone());
    if old.version() == F::VERSION {
        return Some((old.read()?, progress));
    }
    progress.migrate();
    Some((F::migrate(old)?, progress))
}

/// Why there is no such state.
///
/// `Debug` gives the same text as `Display`: it is what a program prints whose `main` returns the error.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FoldError {
    /// The log failed, or it or the fold was closed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The state cannot be computed without these records.
    #[error("records {} to {} of the log are needed, but were {why}", .positions.start, .positions.end - 1)]
    Gap {
        /// Their positions.
        positions: Range<u64>,
        /// What became of them.
        why: Gone,
    },
    /// The log has removed records, and the snapshot that has them is of a version which [`Fold::migrate`] does not read. Nothing is lost.
    #[error(
        "the snapshot of `{name}` has version {found}, not {own}, and the log has removed its records: run the program that wrote it, or let `migrate` read version {found}"
    )]
    Version {
        /// The fold's name.
        name: &'static str,
        /// The version of the snapshot,
        found: u8,
        /// and that of this program.
        own: u8,
    },
    /// The record is durable, but not in the state. If it was [lost](Skipped::is_lost) or [unreadable](Skipped::is_unreadable), the state may
    /// get it later.
    #[error("record {position} was skipped: {why}")]
    Skipped {
        /// Its position.
        position: u64,
        /// Why.
        why: String,
    },
    /// The record had its turn, but it is no longer known whether it was applied or skipped.
    #[error(
        "nobody knows any more whether record {position} was skipped, as over 1,000 later ones were: look at the state with `read`"
    )]
    Forgotten {
        /// Its position.
        position: u64,
    },
    /// The state that a watch of [each](Watch::each) answer has copied lacks records which the fold has got from another member since.
    #[error("the state has got records from another member that it lacked: watch anew")]
    Healed,
    /// A change of a [`NetDb`](crate::db::NetDb) is durable, but the state has ended before it came to that.
    #[error(
        "the change is in the log at {position}, so do not repeat it; open the database again to see what came of it: {why}"
    )]
    Unseen {
        /// Its position, which is also the id of what it creates.
        position: u64,
        /// Why the state has ended.
        why: Box<Self>,
    },
    /// Nothing was appended there yet.
    #[error("the log has no record {position} yet: wait for positions of your receipts")]
    NotYet {
        /// The position.
        position: u64,
    },
    /// This log has a fold of that name already.
    #[error("the fold `{name}` is open already: clone that `Folded`, or close it first")]
    InUse {
        /// The name.
        name: &'static str,
    },
    /// It is not [forgotten](Log::forget_fold), as it is open.
    #[error(
        "`{name}` is not forgotten, as it is open on {}: close it there first",
        .member.map_or("this node".into(), |it| it.to_string())
    )]
    StillOpen {
        /// Of the fold, or of the events.
        name: String,
        /// The member of a replicated log; `None`: this program has a handle of it.
        member: Option<EntityId>,
    },
    /// The same, but the member is not known.
    #[error(
        "`{name}` is not forgotten, as a member has opened it meanwhile, or has it open and is not heard here: close it on all members first"
    )]
    Reopened {
        /// Of the fold, or of the events.
        name: String,
    },
    /// A replicated log that trims would keep no records for it.
    #[error(
        "the log has had {MAX_FOLDS} folds and names of events, and keeps records for no more: open `{name}` on another log"
    )]
    TooMany {
        /// The fold's name.
        name: &'static str,
    },
    /// Snapshots cannot be read or written.
    #[error("cannot use the snapshots in {folder}: {why}")]
    Snapshot {
        /// Their folder.
        folder: String,
        /// The system's answer.
        why: String,
    },
    /// The folder has another log than that of a [`NetDb`](crate::db::NetDb).
    #[error(
        "{folder} has a log, but no database: choose another folder. If it is one and has lost `fold-netdb`, put an empty file `lock` there"
    )]
    NoDatabase {
        /// The folder.
        folder: String,
    },
    /// The folder for a copy is not empty.
    #[error("{folder} is not empty: choose a new folder")]
    Exists {
        /// The folder.
        folder: String,
    },
}

impl fmt::Debug for FoldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FoldError {
    /// Whether the same call may succeed later without a change of arguments.
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Log(error) => error.is_retryable(),
            Self::NotYet { .. } => true,
            _ => false,
        }
    }
}

/// A state, and how far it goes.
#[derive(Clone)]
struct Held<F> {
    state: F,
    progress: Progress,
    /// How often it has healed. That changes it though it goes no further.
    healings: u32,
    /// The code that applies records panicked in the middle.
    is_spoilt: bool,
}

/// Readers share it. If one of them keeps it for too long, the fold goes on with a copy in a new lock.
type Lock<F> = Arc<RwLock<Held<F>>>;

struct News<F> {
    /// What readers get; `None` while it is computed.
    now: Option<Lock<F>>,
    /// It is short, and has not yet looked whether another member has those records; or it writes what it has found.
    may_heal: bool,
    /// Why nothing more will come.
    end: Option<FoldError>,
    /// Closed and replaced whenever something happens.
    tells: Sender<()>,
    told: Receiver<()>,
}

struct Shared<F> {
    log: Log,
    news: Mutex<News<F>>,
    turn: wait::Turn,
    /// Held while the state is hashed for another member.
    hashing: async_lock::Mutex<()>,
}

impl<F> Shared<F> {
    fn news(&self) -> MutexGuard<'_, News<F>> {
        self.news.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What there is, and what is closed when there is more.
    fn look(&self) -> (Option<Lock<F>>, Option<FoldError>, Receiver<()>) {
        let news = self.news();
        (news.now.clone(), news.end.clone(), news.told.clone())
    }

    /// See [`Folded::after`].
    async fn after(&self, position: u64) -> Result<State<F>, FoldError> {
        self.turn.call().await;
        if position > self.log.inner().reached() {
            return Err(FoldError::NotYet { position });
        }
        // Another state may go through records that a replicated log has for itself, and this one need not get there.
        let position = position.min(self.log.last());
        loop {
            let (now, end, told) = self.look();
            if let Some(now) = now {
                let held = now.read_arc().await;
                match held.progress.outcome(position) {
                    _ if held.is_spoilt => {}
                    Outcome::Coming => {}
                    Outcome::Applied => return Ok(State { held, part: whole }),
                    Outcome::Skipped(why) => return Err(FoldError::Skipped { position, why }),
                    Outcome::Forgotten => return Err(FoldError::Forgotten { position }),
                }
            }
            if let Some(end) = end {
                return Err(end);
            }
            // It is only closed, at the next news.
            _ = told.recv().await;
        }
    }

    /// See [`Folded::through`].
    async fn through(&self, position: u64) -> Result<State<F>, FoldError> {
        match self.after(position).await {
            Err(FoldError::Skipped { .. } | FoldError::Forgotten { .. }) => {}
            other => return other,
        }
        self.after(0).await
    }

    /// Waits until a state that is short has looked for a better one, and has tried to write that.
    async fn has_looked(&self) {
        loop {
            let (_, end, told) = self.look();
            if end.is_some() || !self.news().may_heal {
                return;
            }
            _ = told.recv().await;
        }
    }

    /// Changes the news, and wakes all who wait for some.
    fn tell(&self, change: impl FnOnce(&mut News<F>)) {
        let old = {
            let mut news = self.news();
            change(&mut news);
            // If somebody else has a receiver.
            (news.told.receiver_count() > 1).then(|| {
                let (tells, told) = async_channel::bounded(1);
                news.told = told;
                mem::replace(&mut news.tells, tells)
            })
        };
        // Outside the lock: it wakes them.
        drop(old);
    }
}

struct Handle<F> {
    shared: Arc<Shared<F>>,
    /// The fold ends when this is closed, or gone.
    life: Sender<()>,
    /// So that it does not look closed when the fold has ended by itself.
    _wanted: Receiver<()>,
    /// The log knows which type of records it appends.
    has_claimed: AtomicBool,
}

impl Log {
    /// Computes a state from this log, and keeps it up to date. `Ok`: it has every record that was appended before this call; it
    /// waits for those that wait for the disk. Dropping the future ends it.
    ///
    /// From now on the log keeps the records that are not in a snapshot of the state yet, whatever its size limit; in memory until the
    /// fold ends, on disk until [`Self::forget_fold`]. A log has one fold of a [name](Fold::NAME) at a time: clone it if you need it twice.
    ///
    /// On a replicated log it also waits until a majority of the voters keeps those records, unless this node has seen that since it opened
    /// the log. If it fails as records were removed, no member keeps any more for it than before; if it is dropped, they may. It does not wait for records
    /// that this copy has not seen committed, not even for this node's own: go [through](Folded::through) the latest position for those.
    /// If this copy, or half of the voters, have removed records and hold no snapshot with them, it waits up to 30 s until they do, and else warns:
    /// [`Status::fragile_folds`](crate::log::Status::fragile_folds) shows when a majority has one.
    /// A state that has done without lost or unreadable records takes them from a member that has them. This waits up to 12 s for its first attempt.
    pub async fn fold<F: Fold>(&self) -> Result<Folded<F>, FoldError> {
        let fold = self.fold_alone().await?;
        self.keep_for(&fold).await?;
        Ok(fold)
    }

    /// The rest of [`Self::fold`], for one that has begun [alone](Self::fold_alone).
    pub(crate) async fn keep_for<F: Fold>(&self, fold: &Folded<F>) -> Result<(), FoldError> {
        if let Some(shelf) = self.shelf() {
            // First: for a state that cannot be computed, all members would keep all records from now on.
            fold.read().await?;
            if !shelf.need(F::NAME).await? && shelf.every.is_some() {
                return Err(FoldError::TooMany { name: F::NAME });
            }
            shelf.secure(F::NAME).await;
            if !net_proto::planted!(OpenedShort) {
                _ = rt::timeout(restored::SEARCH, fold.handle.shared.has_looked()).await;
            }
        }
        fold.read().await.map(drop)
    }

    /// Begins a fold of which no other member of a replicated log hears, so it needs no majority.
    pub(crate) async fn fold_alone<F: Fold>(&self) -> Result<Folded<F>, FoldError> {
        const { assert!(is_name(F::NAME), "a fold's name has 1 to 64 letters, digits, `-` and `_`") };
        const { assert!(F::FAMILY.is_empty() || is_name(F::FAMILY), "a family is named as a fold is") };
        let runtime = rt::current().ok_or(LogError::NoRuntime)?;
        let (life, wanted) = async_channel::bounded(1);
        let (alive, running) = async_channel::bounded(1);
        let (tells, told) = async_channel::bounded(1);
        let news = Mutex::new(News { now: None, may_heal: false, end: None, tells, told });
        let shared =
            Arc::new(Shared { log: self.clone(), news, turn: wait::Turn::default(), hashing: ().into() });
        let state = sample::deposit(shared.clone());
        let follower = Follower { wanted, running, appends: None, is_forgotten: false, state };
        while let Err(earlier) = self.follow(F::NAME, &follower) {
            if !earlier.wanted.is_closed() {
                return Err(FoldError::InUse { name: F::NAME });
            }
            // It writes its last snapshot.
            _ = earlier.running.recv().await;
        }
        let task = Task::new(shared.clone(), runtime.clone(), follower.wanted.clone(), alive);
        drop(rt::spawn_on(runtime, task.run()));
        Ok(Folded {
            handle: Arc::new(Handle {
                shared,
                life,
                _wanted: follower.wanted,
                has_claimed: AtomicBool::new(false),
            }),
        })
    }

    /// Keeps no more records for the fold with this [name](Fold::NAME), which is not used any more. Should it be opened again, it may find
    /// a [gap](FoldError::Gap). Fails with [`FoldError::StillOpen`] while it is open on this node. A name that the log does not know is no error.
    /// `Ok`: that is durable, which takes up to a second, and waits while the disk is full. The folder `fold-NAME` with the state's own snapshots stays.
    ///
    /// On a replicated log `Ok` says that a majority of the voters has forgotten it, and has dropped the snapshots that they pass on; the other members follow.
    /// It waits for such a majority without a limit, but needs no leader and no room for a record. It fails with [`FoldError::StillOpen`], and
    /// all keep what they have, if a member that this one hears has the fold open for another 10 s. One that does not answer within
    /// 10 s, or [has not read its snapshots](crate::log::Status::undeclared) by then, is passed over: if it has the fold open, that comes back, or ends with a gap. If it comes back before the call is over, that fails with
    /// `StillOpen` or [`FoldError::Reopened`], and some members may have dropped their snapshots.
    ///
    /// After another error, or if the future is dropped, the fold may be forgotten or not; but no opening that begins later is undone by that.
    pub async fn forget_fold(&self, name: &str) -> Result<(), FoldError> {
        self.forget(name, name).await
    }

    /// The same for a fold that the caller knows by another name.
    pub(crate) async fn forget(&self, fold: &str, name: &str) -> Result<(), FoldError> {
        let still_open = |member| FoldError::StillOpen { name: name.into(), member };
        if self.shelf().is_some_and(|shelf| shelf.has_handle(fold)) {
            return Err(still_open(None));
        }
        let last = self.let_go(fold).map_err(|()| still_open(None))?;
        let Some(shelf) = self.shelf() else {
            return Ok(self.inner().holds_stored().await?);
        };
        if let Some(last) = last.filter(|it| it.wanted.is_closed()) {
            _ = last.running.recv().await;
        }
        let refused = |why| {
            let folder = self.path().map(|it| it.join(SNAPSHOTS).display().to_string()).unwrap_or_default();
            FoldError::Snapshot { folder, why: format!("{why}. Forget `{name}` on another member") }
        };
        shelf.forget(fold).await.map_err(|why| match why {
            Unforgotten::Open(None) => FoldError::Reopened { name: name.into() },
            Unforgotten::Open(member) => still_open(member),
            Unforgotten::Unnoted(Unnoted::NoPlace) => refused(format!("they are of {MAX_FOLDS} other folds")),
            Unforgotten::Unnoted(Unnoted::Disk(why)) => refused(why.to_string()),
            Unforgotten::Log(why) => why.into(),
        })
    }
}

const fn is_name(name: &str) -> bool {
    let (bytes, mut at) = (name.as_bytes(), 0);
    while at < bytes.len() {
        if !bytes[at].is_ascii_alphanumeric() && bytes[at] != b'-' && bytes[at] != b'_' {
            return false;
        }
        at += 1;
    }
    0 < at && at <= 64
}

/// A state that follows its log. Made by [`Log::fold`]. All clones are the same one; it ends when the last is dropped.
pub struct Folded<F: Fold> {
    handle: Arc<Handle<F>>,
}

impl<F: Fold> Clone for Folded<F> {
    fn clone(&self) -> Self {
        Self { handle: self.handle.clone() }
    }
}

impl<F: Fold> fmt::Debug for Folded<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Folded").field("name", &F::NAME).finish_non_exhaustive()
    }
}

impl<F: Fold> Folded<F> {
    /// Appends a record to the log, as [`Log::append`] does. Never waits. Fails with [`LogError::Value`] if another open fold of its
    /// [family](Fold::FAMILY) has appended records of another type here, or is a `NetDb`: each could take the other's for its own.
    pub fn append(&self, record: &F::Record) -> Result<Receipt, LogError> {
        self.log().append(self.encode(record)?)
    }

    /// The same, if the last record is at this position now, as for [`Log::append_if`]. With the position that a state goes
    /// [through](State::through), nothing can have changed since you looked at it.
    pub fn append_if(&self, last: u64, record: &F::Record) -> Result<Receipt, LogError> {
        self.log().append_if(last, self.encode(record)?)
    }

    fn encode(&self, record: &F::Record) -> Result<Vec<u8>, LogError> {
        self.claim_family()?;
        encode::<F>(record)
    }

    /// While this fold is open, others of its family append only records of the same type.
    pub(crate) fn claim_family(&self) -> Result<(), LogError> {
        if !self.handle.has_claimed.load(Ordering::Relaxed) {
            self.log().will_append(F::NAME, F::FAMILY, TypeId::of::<F::Record>()).map_err(|other| {
                let why = format!(
                    "the folds `{other}` and `{}` would read each other's records, which have different types: give the newer one a `FAMILY`",
                    F::NAME
                );
                LogError::Value { position: 0, why }
            })?;
            self.handle.has_claimed.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// The log.
    pub fn log(&self) -> &Log {
        &self.handle.shared.log
    }

    /// The state as it is now. Waits at most for a moment, or while the state is computed again after a panic. Dropping the future has no
    /// effect.
    ///
    /// If the fold has ended without [`Self::close`] while its log may go on, as a replicated one does elsewhere, this fails: open both again.
    /// [`Self::through`] and [`Self::save`] still have the last state.
    pub async fn read(&self) -> Result<State<F>, FoldError> {
        let state = self.after(0).await?;
        let end = self.handle.shared.news().end.clone().filter(|_| !self.handle.life.is_closed());
        let is_behind =
            |end: &FoldError| *end != LogError::Closed.into() && state.through() < self.log().last();
        end.filter(|end| self.log().shelf().is_some() || is_behind(end)).map_or(Ok(state), Err)
    }

    /// The state once it has the record at this position: your own, if you wait for its receipt first. Fails with [`FoldError::Skipped`] if
    /// the record cannot be applied, and with [`FoldError::Forgotten`] if it is older than the [skipped](State::skipped) ranges that are remembered.
    /// No error takes back what the receipt has said. Dropping the future has no effect.
    pub async fn after(&self, position: u64) -> Result<State<F>, FoldError> {
        self.handle.shared.after(position).await
    }

    /// The state once it goes [through](State::through) this position, whether that record was applied or skipped: for a position that is
    /// not your own record's, such as the last one of the log. Dropping the future has no effect.
    pub async fn through(&self, position: u64) -> Result<State<F>, FoldError> {
        self.handle.shared.through(position).await
    }

    /// Asks the state now, and again after each change.
    pub fn watch<R>(&self, query: impl FnMut(&F) -> R + Send + 'static) -> Watch<F, R> {
        self.watch_when(|held| held.progress.through(), query)
    }

    /// Asks a table of the state now, and again whenever a row of it changes. What happens to the rest of the state costs nothing.
    ///
    /// `table` says which it is, such as `|plant| &plant.machines`.
    pub fn watch_table<K: 'static, V: Row, R>(
        &self,
        table: fn(&F) -> &Table<K, V>,
        mut query: impl FnMut(&Table<K, V>) -> R + Send + 'static,
    ) -> Watch<F, R> {
        self.watch_when(move |held| table(&held.state).changed(), move |state| query(table(state)))
    }

    fn watch_when<R>(
        &self,
        turn: impl Fn(&Held<F>) -> u64 + Send + 'static,
        query: impl FnMut(&F) -> R + Send + 'static,
    ) -> Watch<F, R> {
        Watch { fold: self.clone(), turn: Box::new(turn), query: Box::new(query), asked: None, last: None }
    }

    /// Copies the state into a new folder, as of one moment. `Ok`: the copy is durable. It can be opened like the original, with
    /// [`Log::folder`] and [`Log::fold`], and goes on at the next position, which is what this returns. It has none of the records.
    ///
    /// If the future is dropped, or this fails, the folder may have a part of it: remove it.
    pub async fn save(&self, folder: impl Into<PathBuf>) -> Result<u64, FoldError> {
        let folder: PathBuf = folder.into();
        let runtime = rt::current().ok_or(LogError::NoRuntime)?;
        let held = self.after(0).await?.held;
        let number = runtime.entropy().first_chunk().copied().map_or(0, u64::from_le_bytes);
        let next = held.progress.through() + 1;
        let snapshot = files::checked::<F>(files::encode(held, number).await?).await?;
        files::found(&*runtime, &folder, F::NAME, (number, next), snapshot).await?;
        Ok(next)
    }

    /// Ends the fold for all of its clones, with a last snapshot if the log is in a folder. Close the log after it, not before. The state as it
    /// is then can still be read. Dropping the future leaves it closing.
    pub async fn close(&self) {
        self.handle.life.close();
        loop {
            let (_, end, told) = self.handle.shared.look();
            if end.is_some() {
                return;
            }
            _ = told.recv().await;
        }
    }
}

const fn whole<F>(state: &F) -> &F {
    state
}

/// A state that stays as it is while you look at it. Use it like a reference.
///
/// Drop it soon: who keeps it for more than 100 ms causes a copy of the whole state to be made, with which the fold goes on.
pub struct State<F, T = F> {
    held: RwLockReadGuardArc<Held<F>>,
    part: fn(&F) -> &T,
}

impl<F> State<F> {
    /// The same, with only a part of it to be seen.
    pub(crate) fn part<T>(self, part: fn(&F) -> &T) -> State<F, T> {
        State { held: self.held, part }
    }
}

impl<F, T> State<F, T> {
    /// Position of the last record that had its turn: it is in the state, or was skipped. In a replicated log it may be one of the log's own.
    pub fn through(&self) -> u64 {
        self.held.progress.through()
    }

    /// How often the state has got records that it lacked from another member of a replicated log, since its fold was opened. That changes it
    /// though it goes no further: what you keep of a state, keep under this number and [`Self::through`].
    pub fn healings(&self) -> u32 {
        self.held.healings
    }

    /// The newest records that are not in the state, and why: at most 1,024 ranges. Up to 16 of them are older: the first ones that were
    /// [lost](Skipped::is_lost), and around those one for all that were [unreadable](Skipped::is_unreadable), from the first to the last.
    pub fn skipped(&self) -> impl Iterator<Item = &Skipped> {
        self.held.progress.skipped()
    }
}

impl<F, T> Deref for State<F, T> {
    type Target = T;

    fn deref(&self) -> &T {
        (self.part)(&self.held.state)
    }
}

impl<F, T: fmt::Debug> fmt::Debug for State<F, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

type Turn<F> = Box<dyn Fn(&Held<F>) -> u64 + Send>;
type Query<F, R> = Box<dyn FnMut(&F) -> R + Send>;

/// The answers of a query, as they change. Made by [`Folded::watch`]. It keeps the fold open.
pub struct Watch<F: Fold, R> {
    fold: Folded<F>,
    /// As long as this gives the same number, the query gives the same answer.
    turn: Turn<F>,
    query: Query<F, R>,
    /// What it gave when the query was asked last, and how often the state had healed.
    asked: Option<(u64, u32)>,
    last: Option<R>,
}

impl<F: Fold, R> fmt::Debug for Watch<F, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("fold", &self.fold).finish_non_exhaustive()
    }
}

impl<F: Fold, R: Clone + PartialEq> Watch<F, R> {
    /// The first answer at once, then each that differs from the one before. Slow readers get the newest one only, and nobody waits for them;
    /// [`Self::each`] leaves none out. Fails once the fold has ended and its last answer was given; the first call as [`Folded::read`] does.
    /// Dropping the future loses nothing.
    pub async fn next(&mut self) -> Result<R, FoldError> {
        if self.asked.is_none() && self.fold.handle.shared.news().end.is_some() {
            self.fold.read().await?;
        }
        loop {
            let (now, end, told) = self.fold.handle.shared.look();
            if let Some(now) = now {
                let held = now.read_arc().await;
                if let Some(answer) = self.ask(&held) {
                    return Ok(answer);
                }
            }
            if let Some(end) = end {
                return Err(end);
            }
            _ = told.recv().await;
        }
    }

    /// What this state answers, if that differs from the answer before.
    fn ask(&mut self, held: &Held<F>) -> Option<R> {
        let turn =
            Some(((self.turn)(held), if net_proto::planted!(HealedUnwatched) { 0 } else { held.healings }));
        if held.is_spoilt || self.asked == turn {
            return None;
        }
        let answer = (self.query)(&held.state);
        self.asked = turn;
        if self.last.as_ref() == Some(&answer) {
            return None;
        }
        self.last = Some(answer.clone());
        Some(answer)
    }
}

/// What somebody said who panicked.
pub(crate) fn last_words(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("it did not say why")
}
