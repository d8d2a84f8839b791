//! `net db`: the tasks and memories that a program keeps in a folder, or in a replicated log.

mod replicated;

use std::ops::Range;
use std::time::Duration;

use net_sdk::db::{Change, Memory, Models, NetDb, Status};
use net_sdk::fold::Skipped;
use net_sdk::log::Gone;
use net_sdk::{FoldError, Mesh};
use serde_json::json;

use crate::args::{Db, DbMemories, DbTasks};
use crate::config::Config;
use crate::failure::{Code, Failure, Result};
use crate::log::{Extent, patiently, with_room};
use crate::output::{Output, printable, several};
use crate::visit;
use replicated::Remote;

/// The command. Only a replicated database needs the configuration.
pub async fn run(args: Db, config: impl FnOnce() -> Result<Config>, output: Output) -> Result<()> {
    let (place, _) = args.place();
    let Some(name) = place.name() else { return in_folder(&args, output).await };
    let work = async |mesh: &Mesh| {
        let mut db = Remote::open(mesh, &name, place.latest, output).await?;
        match Edit::of(&args) {
            Some(edit) => edit.tell(db.write(&edit.change).await?, output),
            None => list(&db.models, &args, output),
        }
        Ok::<_, Failure>(())
    };
    visit::ask(&place.at, &config()?, output, work).await
}

async fn in_folder(args: &Db, output: Output) -> Result<()> {
    let (place, may_be_new) = args.place();
    let folder = place.folder.as_path();
    if !may_be_new && tokio::task::block_in_place(|| Extent::of(folder))?.is_none() {
        return Err(Failure::failed(format_args!("there is no database in {}", folder.display())));
    }
    // Its program may want more of the history than the default.
    let db = NetDb::open_keeping(folder, u64::MAX).await?;
    let work = async {
        let remedy = format!("`net log verify {}` says what to do", folder.display());
        all_lost(db.read().await?.skipped(), &remedy, output);
        if let Some(edit) = Edit::of(args) {
            // Opening may have written something, and found the disk full.
            let position = with_room(|| write(&db, &edit.change)).await?;
            edit.tell(position, output);
        } else {
            let models = db.read().await?;
            list(&models, args, output);
        }
        Ok::<_, Failure>(())
    };
    let done = patiently(db.fold().log(), output, work).await;
    db.close().await;
    done
}

async fn write(db: &NetDb, change: &Change) -> std::result::Result<u64, FoldError> {
    let position = db.fold().append(change)?.await?;
    db.fold().after(position).await.map(|_| position)
}

/// Tells of the changes that a state has skipped as disks have lost them.
fn all_lost<'a>(skipped: impl IntoIterator<Item = &'a Skipped>, remedy: &str, output: Output) {
    let why = Gone::Damaged.to_string();
    skipped.into_iter().filter(|it| it.why == why).for_each(|it| lost(&it.positions, remedy, output));
}

/// Tells of changes that disks have lost.
fn lost(positions: &Range<u64>, remedy: &str, output: Output) {
    let (first, last, why) = (positions.start, positions.end - 1, Gone::Damaged.to_string());
    output.emit(&json!({"event": "lost", "first": first, "last": last, "why": why}));
    output.note(format!("changes {first} to {last} are missing, as they were {why}: {remedy}"));
}

/// A change, and what is said of it.
struct Edit {
    change: Change,
    kind: &'static str,
    /// `None`: the row is new.
    id: Option<u64>,
    did: &'static str,
}

impl Edit {
    /// `None`: the command only lists.
    fn of(args: &Db) -> Option<Self> {
        match args {
            Db::Tasks(args) => Self::of_task(args),
            Db::Memories(args) => Self::of_memory(args),
        }
    }

    fn of_task(args: &DbTasks) -> Option<Self> {
        let (id, did, change) = match args {
            DbTasks::Ls { .. } => return None,
            DbTasks::Create { title, .. } => (None, "created", Change::TaskCreated { title: title.clone() }),
            DbTasks::Rename { row, title } => {
                (Some(row.id), "renamed", Change::TaskRenamed { id: row.id, title: title.clone() })
            }
            DbTasks::Complete(row) => (Some(row.id), "completed", Change::TaskCompleted { id: row.id }),
            DbTasks::Delete(row) => (Some(row.id), "deleted", Change::TaskDeleted { id: row.id }),
        };
        Some(Self { change, kind: "Task", id, did })
    }

    fn of_memory(args: &DbMemories) -> Option<Self> {
        let pinned = |id: u64, is_pinned: bool| Change::MemoryPinned { id, is_pinned };
        let (id, did, change) = match args {
            DbMemories::Ls { .. } => return None,
            DbMemories::Store { content, tag, source, .. } => {
                let (content, tags, source) = (content.clone(), tag.clone(), source.clone());
                (None, "stored", Change::MemoryStored { content, tags, source })
            }
            DbMemories::Rewrite { row, content } => {
                (Some(row.id), "rewritten", Change::MemoryRewritten { id: row.id, content: content.clone() })
            }
            DbMemories::Retag { row, tags } => {
                (Some(row.id), "retagged", Change::MemoryRetagged { id: row.id, tags: tags.clone() })
            }
            DbMemories::Pin(row) => (Some(row.id), "pinned", pinned(row.id, true)),
            DbMemories::Unpin(row) => (Some(row.id), "unpinned", pinned(row.id, false)),
            DbMemories::Delete(row) => (Some(row.id), "deleted", Change::MemoryDeleted { id: row.id }),
        };
        Some(Self { change, kind: "Memory", id, did })
    }

    /// It was made at this position.
    fn tell(&self, position: u64, output: Output) {
        let (id, did) = (self.id.unwrap_or(position), self.did);
        output.emit(&json!({"event": did, "id": id}));
        output.say(format!("{} {id} {did}.", self.kind));
    }
}

fn list(models: &Models, args: &Db, output: Output) {
    match args {
        Db::Tasks(DbTasks::Ls { all, .. }) => tasks(models, *all, output),
        Db::Memories(DbMemories::Ls { tag, source, pinned, .. }) => {
            let is_wanted = |memory: &Memory| {
                tag.iter().all(|tag| memory.tags.contains(tag))
                    && source.as_ref().is_none_or(|source| *source == memory.source)
                    && (memory.is_pinned || !pinned)
            };
            memories(models, is_wanted, output);
        }
        _ => {}
    }
}

/// `all`: also those that are done.
fn tasks(models: &Models, all: bool, output: Output) {
    let mut rows = Vec::new();
    for (id, task) in models.tasks.iter() {
        let is_done = task.status == Status::Done;
        if is_done && !all {
            continue;
        }
        output.emit(&json!({
            "event": "task", "id": id, "title": task.title, "done": is_done,
            "created": nanos(task.created), "updated": nanos(task.updated),
        }));
        let done = if is_done { " (done)" } else { "" };
        rows.push((id.to_string(), format!("{}{done}", printable(&task.title))));
    }
    show(&several(rows.len() as u64, "task"), &rows, output);
}

fn memories(models: &Models, is_wanted: impl Fn(&Memory) -> bool, output: Output) {
    let mut rows = Vec::new();
    for (id, memory) in models.memories.iter().filter(|(_, memory)| is_wanted(memory)) {
        output.emit(&json!({
            "event": "memory", "id": id, "content": memory.content, "tags": memory.tags, "source": memory.source,
            "pinned": memory.is_pinned, "created": nanos(memory.created), "updated": nanos(memory.updated),
        }));
        let tags: String = memory.tags.iter().map(|tag| format!(" #{tag}")).collect();
        let pinned = if memory.is_pinned { " (pinned)" } else { "" };
        rows.push((id.to_string(), printable(&format!("{}{tags}{pinned}", memory.content))));
    }
    let title = if rows.len() == 1 { "1 memory".into() } else { format!("{} memories", rows.len()) };
    show(&title, &rows, output);
}

fn show(title: &str, rows: &[(String, String)], output: Output) {
    let rows: Vec<_> = rows.iter().map(|(id, says)| (id.as_str(), says.clone())).collect();
    output.table(title, &rows);
}

/// As other commands tell times.
const fn nanos(time: Duration) -> u64 {
    time.as_nanos() as u64
}

impl From<FoldError> for Failure {
    fn from(error: FoldError) -> Self {
        match error {
            FoldError::Log(error) => error.into(),
            // The change is in the log, and has no effect.
            FoldError::Skipped { why, .. } => Self::failed(why),
            FoldError::Unseen { .. } => Self::new(Code::MayHaveRun, error.to_string()),
            error => Self::failed(error),
        }
    }
}
