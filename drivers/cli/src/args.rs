//! The command line.

mod bus;
mod call;
mod channels;
mod daemon;
mod db;
mod log;
mod nodes;

pub use bus::{Bus, BusBench, BusEmit, BusKeep, BusRow, BusStatus, BusTail, Where};
pub use call::{At, Call, Serve, Services};
pub use channels::{Channels, Pub, Sub};
pub use daemon::{BenchDaemon, Daemon, DaemonMove, DaemonWork};
pub use db::{Db, DbMemories, DbTasks};
pub use log::{BenchLog, Log, LogAppend, LogCompare, LogExport, LogNamed, LogTail, LogWork};
pub use nodes::{Grant, Graph, Guard, Hops, Name, Node, Nodes, Revoke, Tag, Why, begins};

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::{Args, Parser, Subcommand, ValueEnum};
use net_sdk::{Mesh, MeshBuilder, Place};

use crate::outlet::ERR;

/// An encrypted mesh of nodes: try it, move files with it, measure it.
///
/// Without a command, `net` runs the demo.
#[derive(Debug, Parser)]
#[command(name = "net", version, propagate_version = true, max_term_width = 100, after_help = EXIT_CODES)]
pub struct Cli {
    /// Write JSON, one object a line, instead of text for people
    #[arg(long, global = true)]
    pub json: bool,
    /// Configuration file; without it net/config.toml where the platform keeps configuration
    #[arg(long, global = true, env = "NET_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// What the node logs on the standard error [default: warn for commands that serve others, else off]
    #[arg(long, global = true, env = "NET_LOG_LEVEL", value_name = "LEVEL")]
    log_level: Option<LogLevel>,
    #[command(flatten)]
    pub watch: Watch,
    #[command(subcommand)]
    pub command: Option<Command>,
}

impl Cli {
    /// Whether other nodes rely on this command for as long as it runs.
    pub const fn serves(&self) -> bool {
        matches!(self.command, Some(Command::Node(_) | Command::Serve(_) | Command::Bus(Bus::Keep(_))))
    }

    /// Other commands end soon, and say themselves what went wrong.
    pub fn log_level(&self) -> LogLevel {
        self.log_level.unwrap_or(if self.serves() { LogLevel::Warn } else { LogLevel::Off })
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LogLevel {
    Off,
    Error,
    Warn,
    Info,
    Debug,
}

/// What a node writes about itself. `%t` in a name becomes the time in seconds, `%p` the process.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct Watch {
    /// Record everything that moves the node, for `net replay`; the file is SECRET, it holds the keys
    #[arg(long, global = true, env = "NET_TRACE", value_name = "FILE")]
    pub trace: Option<PathBuf>,
    /// Write what the node does as qlog, for tools that draw connections
    #[arg(long, global = true, env = "NET_QLOG", value_name = "FILE")]
    pub qlog: Option<PathBuf>,
    /// Write the key of every packet, so that a capture can be read: ENDS THE SECRECY of all that is said
    #[arg(long, global = true, env = "NET_EXPORT_KEYS", value_name = "FILE")]
    pub export_keys: Option<PathBuf>,
}

impl Watch {
    /// The files of a node; `suffix` tells several nodes of one process apart.
    pub fn apply(&self, mut builder: MeshBuilder, suffix: &str) -> MeshBuilder {
        if let Some(path) = &self.trace {
            builder = builder.record(named(path, suffix));
        }
        if let Some(path) = &self.qlog {
            builder = builder.qlog(named(path, suffix));
        }
        if let Some(path) = &self.export_keys {
            let path = named(path, suffix);
            // Not to be overlooked, whatever the output is for.
            ERR.line(&format!("net: KEYS ARE EXPORTED to {}: who reads it reads everything", path.display()));
            builder = builder.export_keys(path);
        }
        builder
    }
}

/// A name with its places filled in.
fn named(path: &Path, suffix: &str) -> PathBuf {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let name = path.to_string_lossy().replace("%t", &now.as_secs().to_string());
    PathBuf::from(name.replace("%p", &std::process::id().to_string()) + suffix)
}

const EXIT_CODES: &str = "Exit codes: 0 done; 1 failed; 2 wrong arguments; 3 the peer cannot be reached; \
4 the peer refused; 5 not everything arrived as it was sent, or records are gone; 6 a replay differs from its record; \
7 a call may have run; 8 a call ran and has no good answer; 9 not all nodes know of a revocation.";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Demonstrate four nodes, lossy links and a file that arrives whole, in at most 14 s
    Demo(Demo),
    /// Print this node's id, mesh and grant; creates an identity if there is none
    Id(Id),
    /// Receive files into a folder; prints the invite that a sender needs
    #[command(after_help = "Example:
  net recv inbox --bind 0.0.0.0:7411      the sender has to reach this UDP port")]
    Recv(Recv),
    /// Send files and folders; what is there already is not sent again, so the same command resumes
    #[command(after_help = "Examples, with the invite that `net recv inbox` printed on the other machine:
  net send photos --to INVITE             creates inbox/photos, or brings it up to date; nothing is removed there
  tar c photos | net send - --as photos.tar --to INVITE

The exit code is 5 if something that is named in the output did not arrive.
A pipe does not tell whether its writer failed: what came counts as whole, and replaces the file of that name.")]
    Send(Send),
    /// Run a node of a mesh; prints the invite that others need
    Node(Node),
    /// List the nodes of a mesh and what they can do
    Nodes(Nodes),
    /// List the nodes between here and a node, and the round trip of each hop
    Path(Hops),
    /// Draw the nodes of a mesh and their links, as SVG
    Graph(Graph),
    /// Explain how a node is reached and why it matches or not; or what this machine may do with a service or a name, and who decides
    Why(Why),
    /// Admit a node to a mesh with a root, and give it rights: prints its grant
    Grant(Grant),
    /// Guard a service or a name in a mesh with a root: from then on using it takes a grant
    Guard(Guard),
    /// Exclude a node from a mesh with a root, or end one grant
    Revoke(Revoke),
    /// Measure round trips to a node
    Ping(Ping),
    /// Call a service of a node, and print the answer
    Call(Call),
    /// List the services of a node, and how busy they are
    Services(Services),
    /// Answer calls, for trying them; prints the invite that a caller needs
    Serve(Serve),
    /// Publish under a name, through the node that runs here
    Pub(Pub),
    /// Subscribe to a name or a pattern, whoever publishes it, and print the events
    Sub(Sub),
    /// List who publishes what, and whether this machine may read it
    Channels(Channels),
    /// Measure speed between two processes on this machine
    #[command(subcommand)]
    Bench(Bench),
    /// Write and read events: on Redis Streams, NATS JetStream or nodes of the mesh
    #[command(subcommand)]
    Bus(Bus),
    /// Read, append and check the records that a program keeps in a folder; look after replicated logs
    #[command(subcommand)]
    Log(Log),
    /// Read and change the tasks and memories that a program keeps in a folder
    #[command(subcommand)]
    Db(Db),
    /// List the daemons of a mesh, move them and stop them
    #[command(subcommand)]
    Daemon(Daemon),
    /// Forward UDP datagrams to an address and drop some of them, to simulate a bad link
    Relay(Relay),
    /// Check this machine: socket buffers, batches, ECN, clocks, ciphers
    Doctor(Doctor),
    /// Show the statistics of a node on this machine
    Stats(Stats),
    /// Replay a recorded node (`--trace`), and show where it differs
    Replay(Replay),
    /// Print completions for a shell
    Completions(Completions),
    /// Write manual pages into a folder
    Man(Man),
    /// The far end of a benchmark; started by `net bench`
    #[command(hide = true)]
    BenchPeer(BenchPeer),
    /// The flood of a benchmark, to an address of this machine; started by `net bench flood`
    #[command(hide = true)]
    BenchFlooder(BenchFlooder),
}

#[derive(Debug, Args)]
pub struct Demo {
    /// The file to send; this program's own executable if none is given
    #[arg(long, value_name = "FILE")]
    pub input: Option<PathBuf>,
    /// Datagrams that the relays drop, in percent, each way
    #[arg(long, value_name = "P", default_value = "1", value_parser = percent)]
    pub loss: f64,
}

/// Where identity, mesh and boot epoch are kept.
#[derive(Clone, Debug, Default, Args)]
pub struct State {
    /// State directory: identity, mesh key, boot epoch
    #[arg(long, env = "NET_DIR", value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// In a mesh with a root: what `net grant` printed for the id of this directory, which stores it
    #[arg(long, env = "NET_GRANT", value_name = "GRANT")]
    pub grant: Option<net_sdk::Grant>,
}

impl State {
    /// A node with this grant.
    pub fn builder(&self) -> MeshBuilder {
        self.grant.iter().fold(Mesh::builder(), MeshBuilder::grant)
    }
}

#[derive(Debug, Args)]
pub struct Id {
    /// State directory, which holds the identity
    #[arg(long, env = "NET_DIR", value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Where a node listens that others dial.
#[derive(Debug, Args)]
pub struct Listen {
    /// Address to bind, may be repeated; `[::]:PORT` is both families. Without it the ports of the last run, else any
    /// free ones
    #[arg(long, value_name = "IP:PORT")]
    pub bind: Vec<SocketAddr>,
    /// Where others reach this node, may be repeated: for forwarded ports and changing addresses
    #[arg(long, value_name = "IP:PORT|NAME:PORT")]
    pub advertise: Vec<Place>,
    /// The invite of any node of the mesh to join; without it the mesh of the state directory, or a new one
    #[arg(long, value_name = "INVITE", env = "NET_INVITE", hide_env_values = true)]
    pub join: Option<String>,
}

#[derive(Debug, Args)]
pub struct Recv {
    /// The folder to receive into; `-` writes what comes from the standard input of a sender to the standard output
    #[arg(value_name = "FOLDER")]
    pub into: PathBuf,
    /// A name for this node, to use instead of its id: `inbox-2`
    #[arg(long, value_name = "NAME")]
    pub name: Option<Name>,
    #[command(flatten)]
    pub state: State,
    #[command(flatten)]
    pub listen: Listen,
    /// End after one complete transfer
    #[arg(long)]
    pub once: bool,
    /// Keep existing files with other content, instead of replacing them
    #[arg(long)]
    pub keep: bool,
}

#[derive(Debug, Args)]
pub struct Send {
    /// The files and folders to send; `-` is the standard input
    #[arg(value_name = "PATH", required = true)]
    pub paths: Vec<PathBuf>,
    /// The invite that `net recv` printed, or its node: the name, or the beginning of the id; `INVITE/NODE` is another node of that
    /// mesh. `-` reads an invite from the standard input. Which mesh, if this does not say it, NET_INVITE says, else it is that of the
    /// node that runs on this machine
    #[arg(long, value_name = "NODE|INVITE[/NODE]")]
    pub to: Option<String>,
    #[command(flatten)]
    pub state: State,
    /// Leave out what matches a pattern as in `.gitignore`, may be repeated: `*.tmp`, `target/`. A path begins with the name of what is
    /// sent: `photos/raw`
    #[arg(long, value_name = "PATTERN")]
    pub exclude: Vec<String>,
    /// Leave out what the files `.gitignore` and `.ignore` in the folders name
    #[arg(long)]
    pub ignore_files: bool,
    /// Change nothing there, and list what would be new or replaced
    #[arg(long)]
    pub dry_run: bool,
    /// Send at most so many bytes a second: `500K`, `10M`
    #[arg(long, value_name = "RATE", value_parser = rate)]
    pub limit: Option<u64>,
    /// What the receiver calls the file that comes from the standard input; `stdin` if not given
    #[arg(long = "as", value_name = "NAME")]
    pub called: Option<String>,
    /// How long to keep trying without a reply, in seconds; 60 if not given
    #[arg(long, value_name = "SECONDS")]
    pub patience: Option<u64>,
}

/// Bytes a second, with K, M or G for 1024 of the next smaller unit.
fn rate(text: &str) -> Result<u64, String> {
    let (number, power) = match text.char_indices().next_back() {
        Some((at, 'k' | 'K')) => (&text[..at], 1),
        Some((at, 'm' | 'M')) => (&text[..at], 2),
        Some((at, 'g' | 'G')) => (&text[..at], 3),
        _ => (text, 0),
    };
    let bytes = number.parse::<u64>().ok().and_then(|number| number.checked_mul(1 << (10 * power)));
    bytes
        .filter(|bytes| *bytes > 0)
        .ok_or_else(|| "a whole number, with K, M or G behind it or not: `10M`".into())
}

#[derive(Debug, Args)]
pub struct Ping {
    /// The name of a node, the beginning of its id, or the invite or ticket of one; `INVITE/NODE` is another node of that mesh. What
    /// this leaves open NET_INVITE says, else it is the node that runs on this machine
    #[arg(value_name = "NODE|INVITE[/NODE]")]
    pub to: Option<String>,
    #[command(flatten)]
    pub state: State,
    /// Number of pings
    #[arg(short, long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub count: u32,
    /// Pause between two pings, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 500)]
    pub interval: u64,
}

#[derive(Debug, Subcommand)]
pub enum Bench {
    /// Messages one way, counted at the receiver
    Stream(BenchStream),
    /// Messages there and back
    Echo(BenchEcho),
    /// Messages from one socket to many peers in turn; or, with `--idle`, what idle sessions hold
    Sessions(BenchSessions),
    /// What an idle node with one peer costs
    Idle(BenchIdle),
    /// Paced traffic without and with a flood of bogus first messages
    Flood(BenchFlood),
    /// Records of a log on this machine: written, read back, or found when it is opened
    Log(BenchLog),
    /// Daemons in this process: told something, idle, or moved
    Daemon(BenchDaemon),
}

#[derive(Debug, Args)]
pub struct BenchStream {
    /// Bytes in a message
    #[arg(long, value_name = "N", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=1 << 20))]
    pub payload: u32,
    /// What the stream promises
    #[arg(long, value_enum, default_value_t = Mode::Reliable)]
    pub mode: Mode,
    /// Send them as the items of one call
    #[arg(long, conflicts_with_all = ["mode", "receive"])]
    pub call: bool,
    /// Publish them on a channel to which the far end subscribes
    #[arg(long, conflicts_with_all = ["mode", "receive", "call"])]
    pub publish: bool,
    /// How the far end reads
    #[arg(long, value_enum, default_value_t = Receive::Many)]
    pub receive: Receive,
    /// How long to send, in seconds
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub seconds: u64,
    #[command(flatten)]
    pub common: BenchCommon,
}

#[derive(Debug, Args)]
pub struct BenchEcho {
    /// Echoes under way at the same time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=512))]
    pub concurrency: u32,
    /// Call a service, instead of sending on permanent streams
    #[arg(long)]
    pub call: bool,
    /// Publish on a channel; the far end publishes it back
    #[arg(long, conflicts_with = "call")]
    pub publish: bool,
    /// Bytes in a message
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1 << 20))]
    pub payload: u32,
    /// How long to call, in seconds
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub seconds: u64,
    #[command(flatten)]
    pub common: BenchCommon,
}

#[derive(Debug, Args)]
pub struct BenchSessions {
    /// Peers, each with a session of its own
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=4000))]
    pub count: u32,
    /// Bytes in a message
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1 << 16))]
    pub payload: u32,
    /// What the streams promise
    #[arg(long, value_enum, default_value_t = Mode::Reliable)]
    pub mode: Mode,
    /// Send nothing: measure the memory of the sessions
    #[arg(long)]
    pub idle: bool,
    /// How long to send, in seconds
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub seconds: u64,
    #[command(flatten)]
    pub common: BenchCommon,
}

#[derive(Debug, Args)]
pub struct BenchIdle {
    /// How long to watch, in seconds
    #[arg(long, value_name = "S", default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub seconds: u64,
    #[command(flatten)]
    pub common: BenchCommon,
}

#[derive(Clone, Debug, Args)]
pub struct BenchFlood {
    /// Bogus first messages a second
    #[arg(long, value_name = "N", default_value_t = 30_000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub rate: u32,
    /// Bytes in a message
    #[arg(long, value_name = "N", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=1 << 20))]
    pub payload: u32,
    /// What the stream promises
    #[arg(long, value_enum, default_value_t = Mode::Reliable)]
    pub mode: Mode,
    /// How often it is measured without and with the flood
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub pairs: u32,
    /// How long each run sends, in seconds
    #[arg(long, value_name = "S", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub seconds: u64,
    #[command(flatten)]
    pub common: BenchCommon,
}

#[derive(Clone, Debug, Args)]
pub struct BenchCommon {
    /// The runtime of both processes
    #[arg(long, value_enum, default_value_t = RuntimeName::Tokio)]
    pub runtime: RuntimeName,
    /// Datagrams to lose, in percent, each way; a relay of its own process loses them
    #[arg(long, value_name = "P", default_value = "0", value_parser = percent)]
    pub loss: f64,
    /// Largest datagram, in bytes; what the node chooses if not given
    #[arg(long, value_name = "BYTES")]
    pub datagram: Option<u16>,
    /// The congestion control of both sides
    #[arg(long, value_enum, default_value_t = Congestion::Cubic)]
    pub congestion: Congestion,
    /// Both processes on this core, and only there (Linux)
    #[arg(long, value_name = "CORE")]
    pub pin: Option<usize>,
    /// Where the far end binds
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:0")]
    pub bind: SocketAddr,
    /// Where to send instead: a relay that forwards to the far end
    #[arg(long, value_name = "IP:PORT", conflicts_with = "loss")]
    pub via: Option<SocketAddr>,
    /// What the node of this process writes about itself; the far end writes nothing
    #[arg(skip)]
    pub watch: Watch,
}

#[derive(Debug, Args)]
pub struct BenchPeer {
    #[command(flatten)]
    pub common: BenchCommon,
    /// How to read
    #[arg(long, value_enum, default_value_t = Receive::Many)]
    pub receive: Receive,
    /// Nodes in this process
    #[arg(long, default_value_t = 1)]
    pub nodes: u32,
}

#[derive(Debug, Args)]
pub struct BenchFlooder {
    /// Where to; a loopback address
    #[arg(value_name = "IP:PORT")]
    pub target: SocketAddr,
    /// Messages a second
    #[arg(long)]
    pub rate: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RuntimeName {
    /// tokio, with a thread per core
    Tokio,
    /// smol, with as many threads as `SMOL_THREADS` says, else one
    #[cfg(feature = "smol")]
    Smol,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Congestion {
    /// CUBIC, the usual one
    Cubic,
    /// NewReno
    Reno,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Receive {
    /// Whatever is there, in one call
    Many,
    /// One message in a call
    One,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    /// Fire and forget
    Unreliable,
    /// Exactly once, in order
    Reliable,
}

#[derive(Debug, Args)]
pub struct Relay {
    /// Where datagrams go
    #[arg(value_name = "IP:PORT")]
    pub target: SocketAddr,
    /// Address to bind
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:0")]
    pub bind: SocketAddr,
    /// Datagrams to lose, in percent, each way
    #[arg(long, value_name = "P", default_value = "1", value_parser = percent)]
    pub loss: f64,
}

#[derive(Debug, Args)]
pub struct Doctor {
    /// Also check the path to this node, given as for `net ping`
    #[arg(long, value_name = "NODE|INVITE[/NODE]")]
    pub to: Option<String>,
    #[command(flatten)]
    pub state: State,
}

#[derive(Debug, Args)]
pub struct Stats {
    /// State directory of the node
    #[arg(long, env = "NET_DIR", value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Repeat after so many seconds
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub watch: Option<u64>,
}

#[derive(Debug, Args)]
pub struct Replay {
    /// The record
    #[arg(value_name = "FILE")]
    pub record: PathBuf,
    /// Print every step
    #[arg(long)]
    pub steps: bool,
    /// Print only the result
    #[arg(long, conflicts_with = "steps")]
    pub summary: bool,
}

#[derive(Debug, Args)]
pub struct Man {
    /// The folder to write to; created if it is missing
    #[arg(value_name = "FOLDER")]
    pub into: PathBuf,
}

#[derive(Debug, Args)]
pub struct Completions {
    /// The shell
    pub shell: clap_complete::Shell,
}

fn percent(text: &str) -> Result<f64, String> {
    match text.trim_end_matches('%').parse::<f64>() {
        Ok(p) if (0.0..=90.0).contains(&p) => Ok(p),
        _ => Err("a number from 0 to 90".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        <Cli as clap::CommandFactory>::command().debug_assert();
    }

    #[test]
    fn losses_are_percentages() {
        assert_eq!(percent("1"), Ok(1.0));
        assert_eq!(percent("0.5%"), Ok(0.5));
        assert!(percent("-1").is_err() && percent("91").is_err() && percent("NaN").is_err());
    }
}
