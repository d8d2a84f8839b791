//! Memories: short texts with tags.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Change, Models, NetDb, contains};
use crate::fold::{FoldError, Row, State, Table, Watch};

/// Something to remember.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// Its number, which no other task or memory gets; unless this one is lost, as when the log is recovered from a backup.
    pub id: u64,
    /// What it says.
    pub content: String,
    /// What it is about.
    pub tags: Vec<String>,
    /// Where it comes from.
    pub source: String,
    /// Whether it is more important than others.
    pub is_pinned: bool,
    /// When it was stored, since 1970.
    pub created: Duration,
    /// When it was last changed, since 1970.
    pub updated: Duration,
}

/// What memories are found by, beside their id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryBy {
    /// A tag.
    Tag(String),
    /// Where they come from.
    Source(String),
    /// That they are pinned.
    Pinned,
    /// When they were last changed, since 1970.
    Updated(Duration),
}

impl Row for Memory {
    type Index = MemoryBy;

    fn indexes(&self) -> Vec<MemoryBy> {
        let tags = self.tags.iter().cloned().map(MemoryBy::Tag);
        let others = [MemoryBy::Source(self.source.clone()), MemoryBy::Updated(self.updated)];
        tags.chain(others).chain(self.is_pinned.then_some(MemoryBy::Pinned)).collect()
    }
}

impl Table<u64, Memory> {
    /// Memories with this tag, the oldest first.
    pub fn tagged<'a>(&'a self, tag: &str) -> impl DoubleEndedIterator<Item = &'a Memory> + use<'a> {
        self.find(&MemoryBy::Tag(tag.into())).map(|(_, memory)| memory)
    }

    /// Memories with at least one of these tags, each once, the oldest first.
    pub fn tagged_any<'a>(&'a self, tags: &[&str]) -> impl DoubleEndedIterator<Item = &'a Memory> + use<'a> {
        let found = tags.iter().flat_map(|tag| self.tagged(tag));
        found.map(|memory| (memory.id, memory)).collect::<BTreeMap<_, _>>().into_values()
    }

    /// Memories with each of these tags, the oldest first. Fastest if the rarest tag comes first.
    pub fn tagged_all<'a>(&'a self, tags: &[&str]) -> impl DoubleEndedIterator<Item = &'a Memory> + use<'a> {
        let has_all = |memory: &&Memory| tags.iter().all(|tag| memory.tags.iter().any(|its| its == tag));
        let found: Vec<_> = match tags.first() {
            Some(tag) => self.tagged(tag).filter(has_all).collect(),
            None => self.iter().map(|(_, memory)| memory).collect(),
        };
        found.into_iter()
    }

    /// Memories that contain this, in upper or lower case; the oldest first. Looks at all memories.
    pub fn containing<'a>(&'a self, part: &str) -> impl DoubleEndedIterator<Item = &'a Memory> + use<'a> {
        let matches = contains(part);
        self.iter().map(|(_, memory)| memory).filter(move |memory| matches(&memory.content))
    }

    /// Memories that come from there, the oldest first.
    pub fn by_source<'a>(&'a self, source: &str) -> impl DoubleEndedIterator<Item = &'a Memory> + use<'a> {
        self.find(&MemoryBy::Source(source.into())).map(|(_, memory)| memory)
    }

    /// Memories that are pinned, the oldest first.
    pub fn pinned(&self) -> impl DoubleEndedIterator<Item = &Memory> {
        self.find(&MemoryBy::Pinned).map(|(_, memory)| memory)
    }

    /// Memories that were changed at this time or later, in that order.
    pub fn updated_since(&self, time: Duration) -> impl DoubleEndedIterator<Item = &Memory> {
        self.range(MemoryBy::Updated(time)..).map(|(_, memory)| memory)
    }
}

/// The memories of a [`NetDb`]. Made by [`NetDb::memories`].
///
/// `Ok` of a change: it is durable, and whoever reads from now on sees it. A change of a memory that does not exist is
/// [`FoldError::Skipped`]. If the future of a change is dropped, or the database fails or is closed meanwhile, it may happen all
/// the same.
#[derive(Clone, Copy, Debug)]
pub struct Memories<'a>(pub(super) &'a NetDb);

impl Memories<'_> {
    /// Stores a memory; its id.
    pub async fn store(
        &self,
        content: impl Into<String>,
        tags: &[&str],
        source: impl Into<String>,
    ) -> Result<u64, FoldError> {
        let (content, source) = (content.into(), source.into());
        self.0.write(Change::MemoryStored { content, tags: owned(tags), source }).await
    }

    /// Lets a memory say something else.
    pub async fn rewrite(&self, id: u64, content: impl Into<String>) -> Result<(), FoldError> {
        self.0.write(Change::MemoryRewritten { id, content: content.into() }).await.map(drop)
    }

    /// Gives a memory these tags instead of those that it has.
    pub async fn retag(&self, id: u64, tags: &[&str]) -> Result<(), FoldError> {
        self.0.write(Change::MemoryRetagged { id, tags: owned(tags) }).await.map(drop)
    }

    /// Says that a memory is more important than others.
    pub async fn pin(&self, id: u64) -> Result<(), FoldError> {
        self.0.write(Change::MemoryPinned { id, is_pinned: true }).await.map(drop)
    }

    /// Says that a memory is as important as others.
    pub async fn unpin(&self, id: u64) -> Result<(), FoldError> {
        self.0.write(Change::MemoryPinned { id, is_pinned: false }).await.map(drop)
    }

    /// Removes a memory.
    pub async fn delete(&self, id: u64) -> Result<(), FoldError> {
        self.0.write(Change::MemoryDeleted { id }).await.map(drop)
    }

    /// All memories as they are now.
    pub async fn read(&self) -> Result<State<Models, Table<u64, Memory>>, FoldError> {
        Ok(self.0.read().await?.part(|models| &models.memories))
    }

    /// Asks the memories now, and again whenever one of them changes: see [`Watch::next`] and [`Watch::each`].
    pub fn watch<R>(&self, query: impl FnMut(&Table<u64, Memory>) -> R + Send + 'static) -> Watch<Models, R> {
        self.0.fold.watch_table(|models| &models.memories, query)
    }
}

fn owned(tags: &[&str]) -> Vec<String> {
    tags.iter().copied().map(String::from).collect()
}
