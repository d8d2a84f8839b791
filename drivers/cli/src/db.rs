//! `net db`: the tasks and memories that a program keeps in a folder.

use std::time::Duration;

use net_sdk::FoldError;
use net_sdk::db::{Memory, NetDb, Status};
use net_sdk::log::Gone;
use serde_json::json;

use crate::args::{Db, DbMemories, DbTasks};
use crate::failure::{Failure, Result};
use crate::log::{Extent, patiently, with_room};
use crate::output::{Output, printable, several};

/// The command.
pub async fn run(args: Db, output: Output) -> Result<()> {
    let (folder, may_be_new) = args.place();
    if !may_be_new && tokio::task::block_in_place(|| Extent::of(folder))?.is_none() {
        return Err(Failure::failed(format_args!("there is no database in {}", folder.display())));
    }
    let db = NetDb::open(folder).await?;
    let folder = folder.display().to_string();
    let work = async {
        damage(&db, &folder, output).await?;
        // Opening may have written something, and found the disk full.
        let done = match &args {
            Db::Tasks(args) => with_room(|| tasks(&db, args, output)).await,
            Db::Memories(args) => with_room(|| memories(&db, args, output)).await,
        };
        done.map_err(Failure::from)
    };
    let done = patiently(db.fold().log(), output, work).await;
    db.close().await;
    done
}

/// Tells of the changes that the disk has lost.
async fn damage(db: &NetDb, folder: &str, output: Output) -> Result<()> {
    let why = Gone::Damaged.to_string();
    for lost in db.read().await?.skipped().filter(|skipped| skipped.why == why) {
        let (first, last) = (lost.positions.start, lost.positions.end - 1);
        output.emit(&json!({"event": "lost", "first": first, "last": last, "why": why}));
        output.note(format!(
            "changes {first} to {last} are missing, as they were {why}: `net log verify {folder}` says what to do"
        ));
    }
    Ok(())
}

async fn tasks(db: &NetDb, args: &DbTasks, output: Output) -> std::result::Result<(), FoldError> {
    let tasks = db.tasks();
    let (id, did) = match args {
        DbTasks::Ls { all, .. } => {
            let mut rows = Vec::new();
            for (id, task) in tasks.read().await?.iter() {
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
            return Ok(());
        }
        DbTasks::Create { title, .. } => (tasks.create(title).await?, "created"),
        DbTasks::Rename { row, title } => (tasks.rename(row.id, title).await.map(|()| row.id)?, "renamed"),
        DbTasks::Complete(row) => (tasks.complete(row.id).await.map(|()| row.id)?, "completed"),
        DbTasks::Delete(row) => (tasks.delete(row.id).await.map(|()| row.id)?, "deleted"),
    };
    output.emit(&json!({"event": did, "id": id}));
    output.say(format!("Task {id} {did}."));
    Ok(())
}

fn strs(tags: &[String]) -> Vec<&str> {
    tags.iter().map(String::as_str).collect()
}

async fn memories(db: &NetDb, args: &DbMemories, output: Output) -> std::result::Result<(), FoldError> {
    let memories = db.memories();
    let (id, did) = match args {
        DbMemories::Ls { tag, source, pinned, .. } => {
            let is_wanted = |memory: &Memory| {
                tag.iter().all(|tag| memory.tags.contains(tag))
                    && source.as_ref().is_none_or(|source| *source == memory.source)
                    && (memory.is_pinned || !pinned)
            };
            let mut rows = Vec::new();
            for (id, memory) in memories.read().await?.iter().filter(|(_, memory)| is_wanted(memory)) {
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
            return Ok(());
        }
        DbMemories::Store { content, tag, source, .. } => {
            (memories.store(content, &strs(tag), source).await?, "stored")
        }
        DbMemories::Rewrite { row, content } => {
            (memories.rewrite(row.id, content).await.map(|()| row.id)?, "rewritten")
        }
        DbMemories::Retag { row, tags } => {
            (memories.retag(row.id, &strs(tags)).await.map(|()| row.id)?, "retagged")
        }
        DbMemories::Pin(row) => (memories.pin(row.id).await.map(|()| row.id)?, "pinned"),
        DbMemories::Unpin(row) => (memories.unpin(row.id).await.map(|()| row.id)?, "unpinned"),
        DbMemories::Delete(row) => (memories.delete(row.id).await.map(|()| row.id)?, "deleted"),
    };
    output.emit(&json!({"event": did, "id": id}));
    output.say(format!("Memory {id} {did}."));
    Ok(())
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
            error => Self::failed(error),
        }
    }
}
