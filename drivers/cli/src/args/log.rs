//! The command line of `net log`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::RuntimeName;
use super::call::At;

#[derive(Debug, Subcommand)]
pub enum Log {
    /// List the logs in a folder, with their records and their size
    Ls(LogLs),
    /// Print the last records, also of a log that another program has open
    Tail(LogTail),
    /// Append each line of the standard input as a record; ends when all of them are on disk. A missing folder is created
    Append(LogAppend),
    /// Read a whole log, and name what is damaged
    Verify(LogVerify),
    /// Print all records, or some of them
    Export(LogExport),
    /// Show who leads a replicated log, and how far behind each member is
    Status(LogNamed),
    /// Check that the members of a replicated log have computed the same states
    Compare(LogCompare),
    /// Hand the lead of a replicated log to another voter
    Elect(LogElect),
    /// Say which voter leads a replicated log whenever it can; without a node, the one that is nearest to a majority does
    Prefer(LogPrefer),
    /// Say which nodes vote in a replicated log; each of them has to have it open
    Members(LogMembers),
    /// When a majority is lost for good: go on from the copy of one node. Records that only others had are LOST
    Recover(LogRecover),
}

/// A replicated log of a mesh.
#[derive(Debug, Args)]
pub struct LogNamed {
    /// The name of the log
    #[arg(value_name = "NAME")]
    pub name: String,
    #[command(flatten)]
    pub at: At,
    /// How long a change may take, in seconds
    #[arg(long, value_name = "S", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub within: u64,
}

#[derive(Debug, Args)]
pub struct LogCompare {
    /// The name of the log
    #[arg(value_name = "NAME")]
    pub name: String,
    /// The names of folds, such as `netdb`; without any, all that are open
    #[arg(value_name = "FOLD")]
    pub folds: Vec<String>,
    /// Another order of the same values is no difference, as for states with a `HashSet`
    #[arg(long)]
    pub any_order: bool,
    #[command(flatten)]
    pub at: At,
}

#[derive(Debug, Args)]
pub struct LogElect {
    #[command(flatten)]
    pub log: LogNamed,
    /// The name of the node, or the beginning of its id
    #[arg(value_name = "NODE")]
    pub node: String,
}

#[derive(Debug, Args)]
pub struct LogPrefer {
    #[command(flatten)]
    pub log: LogNamed,
    /// The name of the node, or the beginning of its id
    #[arg(value_name = "NODE")]
    pub node: Option<String>,
}

#[derive(Debug, Args)]
pub struct LogMembers {
    #[command(flatten)]
    pub log: LogNamed,
    /// The names of 1 to 7 nodes, or the beginnings of their ids
    #[arg(value_name = "NODE", required = true, num_args = 1..=7)]
    pub voters: Vec<String>,
}

#[derive(Debug, Args)]
pub struct LogRecover {
    #[command(flatten)]
    pub log: LogNamed,
    /// The node whose copy is kept: the one that ends in the latest term and furthest, as `net log status` shows them
    #[arg(long, value_name = "NODE")]
    pub from: String,
    /// Also if another node has records which it lacks, the copies cannot be compared, or another log of the name has a leader
    #[arg(long)]
    pub anyway: bool,
}

#[derive(Debug, Args)]
pub struct LogLs {
    /// The folder of a log, or one with several such folders
    #[arg(value_name = "FOLDER", default_value = ".")]
    pub folder: PathBuf,
}

/// A log in a folder, or a replicated one.
#[derive(Debug, Args)]
pub struct LogPlace {
    /// The folder of the log; of a replicated one its name
    #[arg(value_name = "FOLDER|NAME")]
    pub folder: PathBuf,
    /// It is a replicated log, and a node that has it open is asked; --to says that, too
    #[arg(short, long)]
    pub replicated: bool,
    /// As -r, and it reads all that was confirmed before; that fails without a majority
    #[arg(long)]
    pub latest: bool,
    #[command(flatten)]
    pub at: At,
}

impl LogPlace {
    /// If it is replicated.
    pub fn name(&self) -> Option<String> {
        (self.replicated || self.latest || self.at.to.is_some())
            .then(|| self.folder.to_string_lossy().into_owned())
    }
}

#[derive(Debug, Args)]
pub struct LogTail {
    #[command(flatten)]
    pub log: LogPlace,
    /// How many records to begin with
    #[arg(short = 'n', long, value_name = "N", default_value_t = 10)]
    pub last: u64,
    /// Continue with new records, each as soon as it is surely on disk: after a second at the latest
    #[arg(short, long)]
    pub follow: bool,
}

#[derive(Debug, Args)]
pub struct LogAppend {
    #[command(flatten)]
    pub log: LogPlace,
    /// Append the whole input as one record
    #[arg(long)]
    pub whole: bool,
}

#[derive(Debug, Args)]
pub struct LogVerify {
    /// The folder of the log
    #[arg(value_name = "FOLDER")]
    pub folder: PathBuf,
}

#[derive(Debug, Args)]
pub struct LogExport {
    /// The folder of the log
    #[arg(value_name = "FOLDER")]
    pub folder: PathBuf,
    /// Position of the first record; without it the oldest one
    #[arg(long, value_name = "POSITION", value_parser = clap::value_parser!(u64).range(1..))]
    pub from: Option<u64>,
    /// Position of the last record
    #[arg(long, value_name = "POSITION", value_parser = clap::value_parser!(u64).range(1..))]
    pub to: Option<u64>,
    /// Print only the bytes of the records, without an end of line after each
    #[arg(long)]
    pub whole: bool,
}

#[derive(Debug, Args)]
pub struct BenchLog {
    /// What to measure
    #[arg(value_enum)]
    pub work: LogWork,
    /// `durable`: writers at the same time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub writers: u32,
    /// `durable`: logs that the writers share
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256))]
    pub logs: u32,
    /// Bytes of a record
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1 << 20))]
    pub payload: u32,
    /// `read`, `open`: MiB of the log, which is written before
    #[arg(long, value_name = "MIB", default_value_t = 256, value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub size: u64,
    /// `append`, `durable`: how long to write, in seconds
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub seconds: u64,
    /// Where the log is; the system's folder for temporary files if not given
    #[arg(long, value_name = "DIR")]
    pub disk: Option<PathBuf>,
    /// The runtime
    #[arg(long, value_enum, default_value_t = RuntimeName::Tokio)]
    pub runtime: RuntimeName,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogWork {
    /// One writer that does not wait for the disk
    Append,
    /// Writers that wait until each record is on disk
    Durable,
    /// All records from the first to the last
    Read,
    /// How long it takes to open a log, and how much memory
    Open,
    /// From creating a task in a database in memory until a query has found it
    Task,
}
