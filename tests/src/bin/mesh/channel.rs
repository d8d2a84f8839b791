//! What it costs a publisher that somebody follows its channel.
//!
//! Readers are nodes of a second process, so that only the publisher's own processor time counts.

use std::io::{BufRead, BufReader, Write};
use std::pin::pin;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use net_sdk::channel::{Channel, Item};
use net_sdk::net::{Adapter, MeshAdapter, Position};
use net_sdk::{ChannelError, Invite, Mesh, MeshBuilder};

use crate::at_most;

/// The first argument of the second process.
pub const READERS: &str = "channel-readers";
/// Many of them, in one process beside each other.
const MANY: usize = 1_000;
/// In this time after their start they have told the publisher all that it has to know.
const SETTLE: Duration = Duration::from_secs(2);
/// What is published.
const EVENT: [u8; 64] = [7; 64];
/// The rates of the two rows: events that are published between two waits until all readers have them.
const BURST: usize = 1_000;
const SINGLE: usize = 1;

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Result<T> = std::result::Result<T, Failure>;

fn builder() -> MeshBuilder {
    let runtime = net_tokio::Tokio::current().expect("inside of tokio");
    Mesh::builder().runtime(Arc::new(runtime)).bind("127.0.0.1:0")
}

/// Nanoseconds for which the threads of this process ran.
fn ran() -> u64 {
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let ran = |path: std::path::PathBuf| {
        let text = std::fs::read_to_string(path.join("schedstat")).ok()?;
        text.split(' ').next()?.parse::<u64>().ok()
    };
    threads.filter_map(|thread| ran(thread.path())).sum()
}

/// The second process.
struct Readers {
    child: Child,
    input: ChildStdin,
    lines: BufReader<ChildStdout>,
}

impl Readers {
    fn start(how: &str, invite: &Invite, readers: usize, events: usize) -> Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .args([READERS, how, &readers.to_string(), &events.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (input, output) = (child.stdin.take(), child.stdout.take());
        let (mut input, output) = input.zip(output).ok_or("no pipes")?;
        writeln!(input, "{invite}")?;
        Ok(Self { child, input, lines: BufReader::new(output) })
    }

    /// Waits until it says something.
    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.lines.read_line(&mut line)?;
        if line.is_empty() { Err("the readers ended".into()) } else { Ok(line.trim().into()) }
    }
}

impl Drop for Readers {
    fn drop(&mut self) {
        _ = self.input.write_all(b"end\n");
        _ = self.child.wait();
    }
}

/// What the second process does.
pub async fn readers(mut args: impl Iterator<Item = String>) -> Result<()> {
    let how = args.next().unwrap_or_default();
    let mut number = || args.next().unwrap_or_default().parse::<usize>();
    let (readers, events) = (number()?, number()?);
    let mut lines = std::io::stdin().lines();
    let invite: Invite = lines.next().ok_or("no invite")??.parse()?;
    let mut nodes = Vec::new();
    for _ in 0..readers {
        // Nobody hears of it: else each would have to be told of a thousand others.
        let node = builder().join(&invite).accept(false).start().await?;
        node.connect(&invite.ticket).await?;
        nodes.push(node);
    }
    let (begun, mut begins) = tokio::sync::mpsc::channel(readers);
    let reads = nodes.iter().map(|node| {
        let (node, begun, ticket) = (node.clone(), begun.clone(), invite.ticket.clone());
        let follows = how == "follow";
        tokio::spawn(async move {
            let mut left = events;
            if follows {
                let mut items = node.subscribe("plant/*").await?;
                // Whoever begins before it knows the publisher hears of it later.
                while !matches!(items.next().await.ok_or("the mesh ended")?, Item::Joined { .. }) {}
                begun.send(()).await?;
                while left > 0 {
                    match items.next().await {
                        Some(Item::Event(_)) => left -= 1,
                        other => return Err(format!("{other:?}").into()),
                    }
                }
            } else {
                let adapter = MeshAdapter::new(&node, "plant/*", [ticket]);
                begun.send(()).await?;
                let mut at: Option<Position> = None;
                while left > 0 {
                    for page in adapter.read(&[(0, at)], 1 << 14, Duration::from_secs(10)).await? {
                        at = page
                            .events
                            .last()
                            .map(|event| event.position)
                            .or(page.lost.map(|(_, to)| to))
                            .or(at);
                        left -= page.events.len();
                    }
                }
            }
            std::result::Result::<_, Failure>::Ok(())
        })
    });
    let reads: Vec<_> = reads.collect();
    let mut ends = pin!(try_join_all(reads.into_iter().map(|read| async move { read.await? })));
    let all_begin = async {
        for _ in 0..readers {
            begins.recv().await;
        }
    };
    tokio::select! {
        // One that fails would be waited for.
        ended = &mut ends => return Err(format!("readers ended before there was anything: {ended:?}").into()),
        () = all_begin => {}
    }
    // What nodes tell each other at the start is not measured.
    tokio::time::sleep(SETTLE).await;
    println!("ready");
    ends.await?;
    println!("done");
    _ = lines.next();
    Ok(())
}

async fn publish(plant: &Channel, events: usize, burst: usize, waits: bool) -> Result<()> {
    for n in 1..=events {
        while let Err(why) = plant.publish_bytes("plant/1", EVENT) {
            if why != ChannelError::Behind {
                return Err(why.into());
            }
            plant.ready().await;
        }
        if waits && n % burst == 0 {
            plant.delivered().await?;
        }
    }
    Ok(())
}

/// Processor time of the publisher for each event that a reader gets, in nanoseconds.
async fn cost(how: &str, readers: usize, events: usize, burst: usize) -> Result<f64> {
    let node = builder().start().await?;
    let plant = node.channel("plant/*").open().await?;
    let mut far = Readers::start(how, &node.invite(), readers, events)?;
    far.line()?;
    let before = ran();
    publish(&plant, events, burst, how == "follow").await?;
    let far = tokio::task::spawn_blocking(move || far.line().map(|_| far)).await??;
    let ran = ran() - before;
    drop(far);
    Ok(ran as f64 / (readers * events) as f64)
}

pub async fn print() -> Result<()> {
    // Events for one reader, and for each of many.
    for (what, events, burst) in
        [("in bursts", [1_000_000, 5_000], BURST), ("one by one", [5_000, 50], SINGLE)]
    {
        let mut ratios = Vec::new();
        let mut each = [0.0; 2];
        for _ in 0..3 {
            each =
                [cost("follow", 1, events[0], burst).await?, cost("follow", MANY, events[1], burst).await?];
            ratios.push(each[1] / each[0]);
        }
        ratios.sort_by(f64::total_cmp);
        println!(
            "an event costs its publisher, {what}: {:.0} ns for one reader, {:.0} ns for each of {MANY}",
            each[0], each[1]
        );
        at_most(format!("  each of {MANY} readers costs, of one, {what}"), ratios[1], "x", 0.9);
    }
    let (follow, pages) = (cost("follow", 1, 200_000, BURST).await?, cost("pages", 1, 200_000, BURST).await?);
    at_most("  following costs, of asking for pages", follow / pages, "x", 1.0);
    Ok(())
}
