//! Tasks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Change, Models, NetDb, contains};
use crate::fold::{FoldError, Row, State, Table, Watch};

/// Something to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// Its number, which no other task or memory gets; unless this one is lost, as when the log is recovered from a backup.
    pub id: u64,
    /// What is to be done.
    pub title: String,
    /// Whether it is done.
    pub status: Status,
    /// When it was created, since 1970.
    pub created: Duration,
    /// When it was last changed, since 1970.
    pub updated: Duration,
}

/// Whether a task is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Status {
    /// Not yet.
    Open,
    /// It is.
    Done,
}

/// What tasks are found by, beside their id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskBy {
    /// Whether they are done.
    Status(Status),
    /// When they were last changed, since 1970.
    Updated(Duration),
}

impl Row for Task {
    type Index = TaskBy;

    fn indexes(&self) -> Vec<TaskBy> {
        vec![TaskBy::Status(self.status), TaskBy::Updated(self.updated)]
    }
}

impl Table<u64, Task> {
    /// Tasks that are not done, the oldest first.
    pub fn open(&self) -> impl DoubleEndedIterator<Item = &Task> {
        self.find(&TaskBy::Status(Status::Open)).map(|(_, task)| task)
    }

    /// Tasks that are done, the oldest first.
    pub fn done(&self) -> impl DoubleEndedIterator<Item = &Task> {
        self.find(&TaskBy::Status(Status::Done)).map(|(_, task)| task)
    }

    /// Tasks whose title contains this, in upper or lower case; the oldest first. Looks at all tasks.
    pub fn containing<'a>(&'a self, part: &str) -> impl DoubleEndedIterator<Item = &'a Task> + use<'a> {
        let matches = contains(part);
        self.iter().map(|(_, task)| task).filter(move |task| matches(&task.title))
    }

    /// Tasks that were changed at this time or later, in that order.
    pub fn updated_since(&self, time: Duration) -> impl DoubleEndedIterator<Item = &Task> {
        self.range(TaskBy::Updated(time)..).map(|(_, task)| task)
    }
}

/// The tasks of a [`NetDb`]. Made by [`NetDb::tasks`].
///
/// `Ok` of a change: it is durable, and whoever reads from now on sees it. A change of a task that does not exist is
/// [`FoldError::Skipped`]. If the future of a change is dropped, or the database fails or is closed meanwhile, it may happen all
/// the same.
#[derive(Clone, Copy, Debug)]
pub struct Tasks<'a>(pub(super) &'a NetDb);

impl Tasks<'_> {
    /// Creates a task; its id.
    pub async fn create(&self, title: impl Into<String>) -> Result<u64, FoldError> {
        self.0.write(Change::TaskCreated { title: title.into() }).await
    }

    /// Gives a task another title.
    pub async fn rename(&self, id: u64, title: impl Into<String>) -> Result<(), FoldError> {
        self.0.write(Change::TaskRenamed { id, title: title.into() }).await.map(drop)
    }

    /// Says that a task is done.
    pub async fn complete(&self, id: u64) -> Result<(), FoldError> {
        self.0.write(Change::TaskCompleted { id }).await.map(drop)
    }

    /// Removes a task.
    pub async fn delete(&self, id: u64) -> Result<(), FoldError> {
        self.0.write(Change::TaskDeleted { id }).await.map(drop)
    }

    /// All tasks as they are now.
    pub async fn read(&self) -> Result<State<Models, Table<u64, Task>>, FoldError> {
        Ok(self.0.read().await?.part(|models| &models.tasks))
    }

    /// Asks the tasks now, and again whenever one of them changes: see [`Watch::next`] and [`Watch::each`].
    pub fn watch<R>(&self, query: impl FnMut(&Table<u64, Task>) -> R + Send + 'static) -> Watch<Models, R> {
        self.0.fold.watch_table(|models| &models.tasks, query)
    }
}
