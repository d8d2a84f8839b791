//! The command line of `net daemon`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::{At, RuntimeName};

#[derive(Debug, Subcommand)]
pub enum Daemon {
    /// List the daemons of a mesh, and where they run
    Ls(Daemons),
    /// Show what a daemon has done since it began on its host: events, steps, errors, and the lag of each input
    Stats(OneDaemon),
    /// Print the newest lines that a daemon wrote on its host; the id of the state directory has to be one of its operators
    Logs(OneDaemon),
    /// Say of each node whether it could run a daemon, or why not
    Why(OneDaemon),
    /// Move a daemon to another node; the id of the state directory has to be one of its operators
    Move(DaemonMove),
    /// Stop a daemon; the id of the state directory has to be one of its operators
    Stop(OneDaemon),
}

#[derive(Debug, Args)]
pub struct Daemons {
    #[command(flatten)]
    pub at: At,
}

#[derive(Debug, Args)]
pub struct OneDaemon {
    /// Its name, or at least 8 letters of its id
    pub daemon: String,
    #[command(flatten)]
    pub at: At,
}

#[derive(Debug, Args)]
pub struct DaemonMove {
    #[command(flatten)]
    pub which: OneDaemon,
    /// Where to, by name or the beginning of the id; without it, to the best other node that takes it
    pub node: Option<String>,
    /// If the target of its last move is lost, give it back to the node that gave it away; what it may have done there is lost
    #[arg(long)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub struct BenchDaemon {
    /// What to measure
    #[arg(value_enum)]
    pub work: DaemonWork,
    /// `idle`: how many daemons
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub count: u64,
    /// How long to measure, in seconds
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub seconds: u64,
    /// `move`, `floor`: where to write; the system's folder for temporary files if not given
    #[arg(long, value_name = "DIR")]
    pub disk: Option<PathBuf>,
    /// The runtime
    #[arg(long, value_enum, default_value_t = RuntimeName::Tokio)]
    pub runtime: RuntimeName,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DaemonWork {
    /// One task tells a volatile daemon numbers
    Tell,
    /// What volatile daemons cost that get nothing
    Idle,
    /// The pause of a durable daemon that moves, with 1 MiB of state of which 1 % is new
    Move,
    /// What no such move can do without: four syncs and two round trips
    Floor,
}
