//! The command line of `net db`.

use clap::{Args, Subcommand};

use super::log::LogPlace;

#[derive(Debug, Subcommand)]
pub enum Db {
    /// List, create and change tasks
    #[command(subcommand)]
    Tasks(DbTasks),
    /// List, store and change memories: short texts with tags
    #[command(subcommand)]
    Memories(DbMemories),
}

/// What is changed.
#[derive(Debug, Args)]
pub struct Row {
    #[command(flatten)]
    pub at: LogPlace,
    /// The number that `ls` shows
    #[arg(value_name = "ID")]
    pub id: u64,
}

#[derive(Debug, Subcommand)]
pub enum DbTasks {
    /// List the tasks that are not done
    Ls {
        #[command(flatten)]
        at: LogPlace,
        /// List those that are done, too
        #[arg(short, long)]
        all: bool,
    },
    /// Create a task, and the database if it is missing
    Create {
        #[command(flatten)]
        at: LogPlace,
        /// What is to be done
        title: String,
    },
    /// Give a task another title
    Rename {
        #[command(flatten)]
        row: Row,
        /// The new one
        title: String,
    },
    /// Say that a task is done
    Complete(Row),
    /// Remove a task
    Delete(Row),
}

#[derive(Debug, Subcommand)]
pub enum DbMemories {
    /// List memories: all, or those that match each option
    Ls {
        #[command(flatten)]
        at: LogPlace,
        /// Only those with this tag, may be repeated
        #[arg(long, value_name = "TAG")]
        tag: Vec<String>,
        /// Only those that come from there
        #[arg(long, value_name = "SOURCE")]
        source: Option<String>,
        /// Only pinned ones
        #[arg(long)]
        pinned: bool,
    },
    /// Store a memory, and create the database if it is missing
    Store {
        #[command(flatten)]
        at: LogPlace,
        /// What it says
        content: String,
        /// What it is about, may be repeated
        #[arg(long, value_name = "TAG")]
        tag: Vec<String>,
        /// Where it comes from
        #[arg(long, value_name = "SOURCE", default_value = "")]
        source: String,
    },
    /// Let a memory say something else
    Rewrite {
        #[command(flatten)]
        row: Row,
        /// What it says now
        content: String,
    },
    /// Give a memory these tags instead of its own
    Retag {
        #[command(flatten)]
        row: Row,
        /// All that it has from now on
        #[arg(value_name = "TAG")]
        tags: Vec<String>,
    },
    /// Say that a memory is more important than others
    Pin(Row),
    /// Say that a memory is as important as others
    Unpin(Row),
    /// Remove a memory
    Delete(Row),
}

impl Db {
    /// Where the database is, and whether it may be a new one.
    pub fn place(&self) -> (&LogPlace, bool) {
        match self {
            Self::Tasks(DbTasks::Create { at, .. }) | Self::Memories(DbMemories::Store { at, .. }) => {
                (at, true)
            }
            Self::Tasks(DbTasks::Ls { at, .. }) | Self::Memories(DbMemories::Ls { at, .. }) => (at, false),
            Self::Tasks(DbTasks::Rename { row, .. } | DbTasks::Complete(row) | DbTasks::Delete(row))
            | Self::Memories(
                DbMemories::Rewrite { row, .. }
                | DbMemories::Retag { row, .. }
                | DbMemories::Pin(row)
                | DbMemories::Unpin(row)
                | DbMemories::Delete(row),
            ) => (&row.at, false),
        }
    }
}
