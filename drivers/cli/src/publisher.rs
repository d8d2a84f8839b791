//! Publishes for commands. They hand their events to the node that runs here, over a socket in its state directory, and it keeps them
//! for whoever comes later. A command could not: it would be gone before anybody found it.
//!
//! The command says the name on a line, with [`AS_DURABLE`] behind it if the events are to be on the disk, then each event behind its length
//! (u32, little-endian), and closes its side. The node answers with one JSON object on a line; at once if it refuses.
//!
//! With [`WHO_REFUSES`] behind a name or pattern nothing is published: the answer only says who does not read the channels that have such names.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use net_proto::authority::covers;
use net_sdk::net::MAX_EVENT;
use net_sdk::{Channel, ChannelError, EntityId, Mesh};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedReadHalf;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::failure::{Code, Failure, Result};
use crate::output::Output;
use crate::stats;

/// The socket's name in the state directory.
pub const SOCKET: &str = "publish.sock";
/// Behind a name.
pub const AS_DURABLE: &str = "\tdurable";
/// The same.
const WHO_REFUSES: &str = "\trefusals";
/// The file in the state directory with the names of durable channels, one a line. The next run goes on with them.
const DURABLE: &str = "durable-channels";
/// Channels that a node opens for commands: others read no more of one node.
const CHANNELS: usize = 64;
/// Events and bytes that it keeps of each.
const KEPT: (u64, u64) = (1 << 16, 8 << 20);
/// How long a command waits until those who follow have what it published.
const PATIENCE: Duration = Duration::from_secs(2);

/// What the node answers.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Done {
    /// Events that it published.
    pub events: u64,
    /// All who follow have them.
    pub arrived: bool,
    /// Why it did not publish more, and what to do about it.
    pub refused: Option<String>,
    pub remedy: Option<String>,
    /// Who subscribes, and does not read them.
    #[serde(default)]
    pub refusals: Vec<Refusal>,
}

/// A subscriber whose own guard keeps a channel of the node out.
#[derive(Debug, Serialize, Deserialize)]
pub struct Refusal {
    pub by: EntityId,
    pub channel: String,
    /// For people.
    pub why: String,
}

impl Refusal {
    /// Tells programs of it.
    pub fn emit(&self, output: Output) {
        let Self { by, channel, why } = self;
        output.emit(&json!({"event": "not_read", "channel": channel, "by": by.to_string(), "why": why}));
    }
}

async fn refusals_of(channel: Channel) -> Vec<Refusal> {
    let all = channel.refusals().await;
    all.iter().map(|it| Refusal { by: it.by, channel: channel.name().into(), why: it.to_string() }).collect()
}

/// Who does not read what the node of this directory publishes under a name or pattern; nobody if none runs, or it does not answer.
pub async fn refusals(dir: &Path, names: &str) -> Vec<Refusal> {
    let asked = async {
        let mut stream = stats::dial(dir, SOCKET).await.ok()?;
        stream.write_all(format!("{names}{WHO_REFUSES}\n").as_bytes()).await.ok()?;
        let mut told = String::new();
        BufReader::new(stream).read_line(&mut told).await.ok()?;
        serde_json::from_str::<Done>(&told).ok()
    };
    // The node would take what stands before an end of line for a name to publish on.
    if names.contains('\n') {
        return Vec::new();
    }
    let done = tokio::time::timeout(2 * PATIENCE, asked).await;
    done.ok().flatten().unwrap_or_default().refusals
}

/// A node that publishes for commands.
struct Publisher {
    mesh: Mesh,
    /// The state directory.
    dir: PathBuf,
    channels: Mutex<Channels>,
}

#[derive(Default)]
struct Channels {
    open: BTreeMap<String, Channel>,
    /// Those whose events are on the disk, too, whether they are open or not.
    durable: BTreeSet<String>,
}

/// Publishes for commands until the node ends. Without it everything else works, and `net pub` says that it does not.
pub fn serve(mesh: &Mesh, dir: &Path) {
    let Ok(listener) = stats::listen(dir, SOCKET) else { return };
    let node = Arc::new(Publisher { mesh: mesh.clone(), dir: dir.into(), channels: Mutex::default() });
    tokio::spawn(async move {
        node.reopen().await;
        loop {
            let stream = stats::accepted(|| listener.accept()).await;
            tokio::spawn(answer(node.clone(), stream));
        }
    });
}

async fn answer(node: Arc<Publisher>, stream: UnixStream) {
    let (from, mut to) = stream.into_split();
    let mut done = Done::default();
    if let Err(failure) = node.take(BufReader::new(from), &mut done).await {
        (done.refused, done.remedy) = (Some(failure.what), failure.remedy);
    }
    _ = to.write_all(format!("{}\n", json!(done)).as_bytes()).await;
}

impl Publisher {
    /// Publishes what a command says.
    async fn take(&self, mut from: BufReader<OwnedReadHalf>, done: &mut Done) -> Result<()> {
        let mut head = String::new();
        from.read_line(&mut head).await?;
        let head = head.trim_end_matches('\n');
        if let Some(names) = head.strip_suffix(WHO_REFUSES) {
            done.refusals = self.refusals(names).await;
            return Ok(());
        }
        let (name, is_durable) = head.strip_suffix(AS_DURABLE).map_or((head, false), |name| (name, true));
        let channel = self.channel(name, is_durable).await?;
        let mut event = Vec::new();
        // The end is that no length follows. Of a command that was killed, what it said whole is published.
        while let Ok(len) = from.read_u32_le().await {
            if len > MAX_EVENT {
                return Err(too_long(len as usize).into());
            }
            event.resize(len as usize, 0);
            if from.read_exact(&mut event).await.is_err() {
                break;
            }
            while let Err(error) = channel.publish_bytes(name, &event) {
                if error != ChannelError::Behind {
                    return Err(error.into());
                }
                channel.ready().await;
            }
            done.events += 1;
        }
        if is_durable {
            // However long that takes, and whoever has them by then.
            channel.stored().await?;
        }
        let delivered = tokio::time::timeout(PATIENCE, channel.delivered());
        let (delivered, refusals) = tokio::join!(delivered, refusals_of(channel.clone()));
        done.refusals = refusals;
        match delivered {
            // Nobody finds it.
            Ok(Err(error)) => return Err(error.into()),
            arrived => done.arrived = arrived.is_ok(),
        }
        Ok(())
    }

    /// Who does not read the channels that have any of these names.
    async fn refusals(&self, names: &str) -> Vec<Refusal> {
        let mut asked = JoinSet::new();
        let open = self.channels.lock().await.open.clone();
        for (name, channel) in open {
            if covers(&name, names) || covers(names, &name) {
                asked.spawn(refusals_of(channel));
            }
        }
        asked.join_all().await.into_iter().flatten().collect()
    }

    /// The channel for a name. All names that begin alike share one, so that few are enough for thousands; unless this node may publish
    /// under some of them alone.
    async fn channel(&self, name: &str, is_durable: bool) -> Result<Channel> {
        let alike = name.split_once('/').map(|(first, _)| format!("{first}/*"));
        let names = || alike.as_deref().into_iter().chain([name]);
        let mut channels = self.channels.lock().await;
        if let Some((open, channel)) = names().find_map(|open| Some((open, channels.open.get(open)?))) {
            if is_durable && !channels.durable.contains(open) {
                let what = format!("the node here keeps the events of `{open}` in memory alone");
                return Err(Failure::new(Code::Refused, what)
                    .remedy("start that node again, and publish with --durable from the first event on"));
            }
            return Ok(channel.clone());
        }
        if channels.open.len() >= CHANNELS {
            let what = format!("the node here has {CHANNELS} channels already, and {name} needs another one");
            return Err(Failure::new(Code::Refused, what)
                .remedy("names that begin alike, up to the first `/`, count as one"));
        }
        let mut opened = Err(ChannelError::Names(name.into()));
        for channel in names() {
            let is_known = channels.durable.contains(channel);
            opened = self.open(channel, is_durable || is_known).await;
            if let Ok(opened) = &opened {
                if is_durable && !is_known {
                    self.note(channel)?;
                    channels.durable.insert(channel.into());
                }
                channels.open.insert(channel.into(), opened.clone());
                break;
            }
        }
        Ok(opened?)
    }

    async fn open(&self, channel: &str, is_durable: bool) -> net_sdk::channel::Result<Channel> {
        let opening = self.mesh.channel(channel).keep(KEPT.0, KEPT.1);
        let opening = if is_durable { opening.durable() } else { opening };
        opening.open().await
    }

    /// Goes on with the durable channels of earlier runs: their subscribers wait for what they have not read.
    async fn reopen(&self) {
        let names = std::fs::read_to_string(self.dir.join(DURABLE)).unwrap_or_default();
        let mut channels = self.channels.lock().await;
        for name in names.lines() {
            channels.durable.insert(name.into());
            // Where that fails, the next command that publishes there tries again, and says why.
            if let Ok(opened) = self.open(name, true).await {
                channels.open.insert(name.into(), opened);
            }
        }
    }

    /// Notes a durable channel for the next run.
    fn note(&self, channel: &str) -> std::io::Result<()> {
        let mut options = File::options();
        options.append(true).create(true);
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = options.open(self.dir.join(DURABLE))?;
        writeln!(file, "{channel}")?;
        file.sync_all()?;
        // Not every system syncs the names in a folder.
        _ = File::open(&self.dir).and_then(|dir| dir.sync_all());
        Ok(())
    }
}

pub const fn too_long(len: usize) -> ChannelError {
    ChannelError::TooLarge { len, limit: MAX_EVENT as usize }
}
