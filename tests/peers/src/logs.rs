//! One run of a store that keeps records: the work of `net bench log`, done by others.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::json;

use crate::{Result, Stack};

/// Why a stack does not talk.
pub const ONLY: &str = "this stack is here for its logs, or its actors";

/// The same arguments as those of `net bench log`.
#[derive(Clone, Debug, Args)]
pub struct Log {
    #[arg(value_enum)]
    pub work: Work,
    #[arg(long, value_enum)]
    pub stack: Stack,
    #[arg(long, default_value_t = 1)]
    pub writers: usize,
    #[arg(long, default_value_t = 1)]
    pub logs: usize,
    #[arg(long, default_value_t = 64)]
    pub payload: usize,
    /// MiB that are read back.
    #[arg(long, default_value_t = 256)]
    pub size: usize,
    #[arg(long, default_value_t = 3)]
    pub seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Work {
    /// Written to the file, not synced.
    Append,
    /// Synced before the writer goes on.
    Durable,
    /// Read back.
    Read,
}

/// What came of a run.
pub struct Done {
    pub records: u64,
    pub took: Duration,
    /// How records came to the disk.
    pub sync: &'static str,
    /// The most that this process had, if it is the store.
    pub memory: Option<u64>,
}

/// A folder that goes when this does.
struct Folder(PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        _ = std::fs::remove_dir_all(&self.0);
    }
}

pub fn run(args: &Log) -> Result<()> {
    let folder = Folder(std::env::temp_dir().join(format!("net-peers-log-{}", std::process::id())));
    std::fs::create_dir_all(&folder.0)?;
    let done = keep(args, &folder.0)?;
    let seconds = done.took.as_secs_f64();
    println!(
        "{}",
        json!({
            "work": "log", "payload": args.payload, "size_mib": args.size, "writers": args.writers, "logs": args.logs,
            "records": done.records, "seconds": seconds, "records_per_s": (done.records as f64 / seconds).round(),
            "sync": done.sync, "memory_bytes": done.memory,
            "cores": std::thread::available_parallelism().map_or(1, usize::from),
        })
    );
    Ok(())
}

fn keep(args: &Log, folder: &Path) -> Result<Done> {
    match args.stack {
        #[cfg(feature = "fjall")]
        Stack::Fjall => crate::fjall::run(args, folder),
        #[cfg(feature = "nats")]
        Stack::Jetstream => crate::jetstream::run(args, folder),
        Stack::Redis => crate::redis::run(args, folder),
        _ => Err("this stack keeps no logs".into()),
    }
}
