//! The command line of `net daemon`.

use clap::{Args, Subcommand};

use super::At;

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
