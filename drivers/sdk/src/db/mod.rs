//! Tasks and memories that survive the program: a small database over a [log](crate::log). It needs no mesh.
//!
//! ```
//! # async fn run() -> net_sdk::Result<()> {
//! use net_sdk::db::NetDb;
//!
//! let db = NetDb::memory().await?; // or `NetDb::open(folder)`
//! let id = db.tasks().create("water the plants").await?; // Ok: durable, and found from now on
//! let mut open = db.tasks().watch(|tasks| tasks.open().count());
//! assert_eq!(open.next().await?, 1);
//!
//! db.tasks().complete(id).await?;
//! assert_eq!(open.next().await?, 0);
//! println!("{}", db.tasks().read().await?.get(&id).expect("it is there").title);
//!
//! db.memories().store("the boiler is loud", &["house"], "Ada").await?;
//! assert_eq!(db.memories().read().await?.tagged("house").count(), 1);
//! # Ok(()) }
//! # #[cfg(feature = "tokio")]
//! # tokio::runtime::Runtime::new().unwrap().block_on(run()).unwrap();
//! # smol::block_on(net_sdk::rt::enter(std::sync::Arc::new(net_smol::Smol::new()), run())).unwrap();
//! ```
//!
//! It is a [`Fold`] over [`Change`]s. Write your own in the same way if you need other models: `docs/STATE.md` shows how.

mod memories;
mod tasks;

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::fold::{Fold, FoldError, Folded, State, Table, is_foreign};
use crate::log::{Gone, Log, LogError};
use crate::rt;

pub use memories::{Memories, Memory, MemoryBy};
pub use tasks::{Status, Task, TaskBy, Tasks};

/// Bytes that the log keeps, also if both snapshots have them.
const KEEP: u64 = 64 << 20;

/// What the log of a [`NetDb`] has.
///
/// The id of a task or memory is the position at which it was created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Change {
    /// There is a new task.
    TaskCreated {
        /// What is to be done.
        title: String,
    },
    /// A task has another title.
    TaskRenamed {
        /// Which.
        id: u64,
        /// The new one.
        title: String,
    },
    /// A task is done.
    TaskCompleted {
        /// Which.
        id: u64,
    },
    /// A task is gone.
    TaskDeleted {
        /// Which.
        id: u64,
    },
    /// There is a new memory.
    MemoryStored {
        /// What it says.
        content: String,
        /// What it is about.
        tags: Vec<String>,
        /// Where it comes from.
        source: String,
    },
    /// A memory says something else.
    MemoryRewritten {
        /// Which.
        id: u64,
        /// What it says now.
        content: String,
    },
    /// A memory has other tags.
    MemoryRetagged {
        /// Which.
        id: u64,
        /// All that it has now.
        tags: Vec<String>,
    },
    /// A memory was pinned, or is not any more.
    MemoryPinned {
        /// Which.
        id: u64,
        /// Whether it is pinned.
        is_pinned: bool,
    },
    /// A memory is gone.
    MemoryDeleted {
        /// Which.
        id: u64,
    },
}

/// Everything in a [`NetDb`], as of one moment.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Models {
    /// By id, so in the order in which they were created.
    pub tasks: Table<u64, Task>,
    /// By id, so in the order in which they were stored.
    pub memories: Table<u64, Memory>,
}

impl Fold for Models {
    type Record = Change;
    const NAME: &'static str = "netdb";
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, time: Duration, change: Change) -> Result<(), String> {
        match change {
            Change::TaskCreated { title } => {
                let task = Task { id: position, title, status: Status::Open, created: time, updated: time };
                self.tasks.insert(position, task);
                Ok(())
            }
            Change::TaskRenamed { id, title } => self.task(id, time, |task| task.title = title),
            Change::TaskCompleted { id } => self.task(id, time, |task| task.status = Status::Done),
            Change::TaskDeleted { id } => self.tasks.remove(&id).map(drop).ok_or_else(|| no("task", id)),
            Change::MemoryStored { content, tags, source } => {
                let (created, updated, is_pinned) = (time, time, false);
                let memory = Memory { id: position, content, tags, source, is_pinned, created, updated };
                self.memories.insert(position, memory);
                Ok(())
            }
            Change::MemoryRewritten { id, content } => {
                self.memory(id, time, |memory| memory.content = content)
            }
            Change::MemoryRetagged { id, tags } => self.memory(id, time, |memory| memory.tags = tags),
            Change::MemoryPinned { id, is_pinned } => {
                self.memory(id, time, |memory| memory.is_pinned = is_pinned)
            }
            Change::MemoryDeleted { id } => {
                self.memories.remove(&id).map(drop).ok_or_else(|| no("memory", id))
            }
        }
    }

    /// Rows do not depend on each other, so damage costs the changes that it hit, and no others.
    fn can_miss(&self, _positions: &Range<u64>, why: Gone) -> bool {
        why == Gone::Damaged
    }
}

impl Models {
    fn task(&mut self, id: u64, time: Duration, change: impl FnOnce(&mut Task)) -> Result<(), String> {
        let changed = self.tasks.change(&id, |task| {
            task.updated = time;
            change(task);
        });
        changed.ok_or_else(|| no("task", id))
    }

    fn memory(&mut self, id: u64, time: Duration, change: impl FnOnce(&mut Memory)) -> Result<(), String> {
        let changed = self.memories.change(&id, |memory| {
            memory.updated = time;
            change(memory);
        });
        changed.ok_or_else(|| no("memory", id))
    }
}

/// Says of texts whether they contain this one, in upper or lower case.
fn contains(part: &str) -> impl Fn(&str) -> bool + use<> {
    let part = part.to_lowercase();
    move |text| text.to_lowercase().contains(&part)
}

fn no(what: &str, id: u64) -> String {
    format!("there is no {what} {id}")
}

/// A database of tasks and memories. All clones are the same one.
#[derive(Clone, Debug)]
pub struct NetDb {
    fold: Folded<Models>,
}

impl NetDb {
    /// Opens the database in a folder, and makes both if there is none. `Ok`: everything that was confirmed is there. One handle at a time may
    /// have it open. A folder with another log is refused. Of the changes that led to its state, the newest 64 MiB are kept.
    pub async fn open(folder: impl Into<PathBuf>) -> Result<Self, FoldError> {
        Self::open_keeping(folder, KEEP).await
    }

    /// The same, but it [keeps](crate::log::LogBuilder::keep) so many bytes of changes. With `u64::MAX` a tool removes none that another program wants.
    pub async fn open_keeping(folder: impl Into<PathBuf>, bytes: u64) -> Result<Self, FoldError> {
        let (folder, runtime) = (folder.into(), rt::current().ok_or(LogError::NoRuntime)?);
        // Its old records would be removed.
        if is_foreign(&*runtime, &folder, Models::NAME).await? {
            return Err(FoldError::NoDatabase { folder: folder.display().to_string() });
        }
        Self::of(Log::folder(folder).keep(bytes).open().await?).await
    }

    /// A database in memory: it ends with the program.
    pub async fn memory() -> Result<Self, FoldError> {
        Self::of(Log::memory().open().await?).await
    }

    /// The database that this log has, such as a [replicated](crate::Mesh::log) one: then all of its members have the same tasks and
    /// memories, though a change may be seen a moment later at the others. [`Self::close`] closes the log, too: to go on with that, drop the database.
    /// An error closes a log that is not replicated, unless it is [`FoldError::InUse`].
    pub async fn on(log: &Log) -> Result<Self, FoldError> {
        Self::of(log.clone()).await
    }

    async fn of(log: Log) -> Result<Self, FoldError> {
        match log.fold::<Models>().await {
            Ok(fold) => {
                // It cannot choose another family. If this one is taken, each change says so.
                _ = fold.claim_family();
                Ok(Self { fold })
            }
            // The database that is open needs its log.
            Err(why @ FoldError::InUse { .. }) => Err(why),
            // The others may need its vote.
            Err(why) if log.shelf().is_some() => Err(why),
            Err(why) => {
                // Whoever mends it wants to try again.
                log.close().await;
                Err(why)
            }
        }
    }

    /// Opens a new database in `folder` with what [`Self::save`] wrote to `saved`, or with all that another closed database has. That one keeps what
    /// it has, but is opened, so its folder has to be writable. Fails if it never had anything, as one that does not exist.
    pub async fn restore(saved: impl Into<PathBuf>, folder: impl Into<PathBuf>) -> Result<Self, FoldError> {
        let (saved, folder): (PathBuf, PathBuf) = (saved.into(), folder.into());
        let old = Self::open_keeping(&saved, u64::MAX).await?;
        let copied = if old.fold.log().last() == 0 {
            // Somebody may have mistyped the name.
            let (folder, why) = (saved.display().to_string(), "there is nothing in it".into());
            Err(FoldError::Snapshot { folder, why })
        } else {
            old.save(&folder).await
        };
        old.close().await;
        copied?;
        Self::open(folder).await
    }

    /// The tasks.
    pub const fn tasks(&self) -> Tasks<'_> {
        Tasks(self)
    }

    /// The memories.
    pub const fn memories(&self) -> Memories<'_> {
        Memories(self)
    }

    /// Tasks and memories as of one moment.
    pub async fn read(&self) -> Result<State<Models>, FoldError> {
        self.fold.read().await
    }

    /// The fold behind it, with its log.
    pub const fn fold(&self) -> &Folded<Models> {
        &self.fold
    }

    /// Copies everything into a new folder, as of one moment, while work goes on. `Ok`: the copy is durable. See [`Self::restore`].
    pub async fn save(&self, folder: impl Into<PathBuf>) -> Result<(), FoldError> {
        self.fold.save(folder).await.map(drop)
    }

    /// Closes it for all of its clones. When this returns it can be opened again. Dropping the future leaves it closing.
    ///
    /// Changes that are under way are still written, but may show only when it is opened again. Those say [`FoldError::Unseen`];
    /// or [`LogError::Unsure`], if a replicated log does not confirm them in time.
    pub async fn close(&self) {
        self.fold.close().await;
        self.fold.log().close().await;
    }

    /// Writes a change, and waits until it is durable and can be seen; its position.
    async fn write(&self, change: Change) -> Result<u64, FoldError> {
        let position = self.fold.append(&change)?.await?;
        let is_new = matches!(change, Change::TaskCreated { .. } | Change::MemoryStored { .. });
        match self.fold.after(position).await {
            Ok(_) => Ok(position),
            // Those are never refused.
            Err(FoldError::Forgotten { .. }) if is_new => Ok(position),
            Err(why @ (FoldError::Skipped { .. } | FoldError::Forgotten { .. })) => Err(why),
            Err(why) => Err(FoldError::Unseen { position, why: why.into() }),
        }
    }
}
