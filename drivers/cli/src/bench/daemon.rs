//! Daemons: how fast one is told something, what idle ones cost, and how long one pauses when it moves.

use std::fmt::Write as _;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use net_sdk::daemon::{Cx, Daemon, Event, Host, Hosted, Progress};
use net_sdk::{Mesh, MeshBuilder, rt};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{CLOCK_EVERY, joined, runtime, show, system};
use crate::args::{BenchDaemon, DaemonWork};
use crate::failure::{Failure, Result};
use crate::output::Output;

/// Bytes of the state that moves,
const STATE: usize = 1 << 20;
/// and of what each event changes in its middle.
const NEW: usize = STATE / 100 / 16 * 16;
/// Between two of those events.
const TICK: Duration = Duration::from_millis(1);
/// How long a node is left alone before it counts as idle.
const SETTLES: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl Daemon for Sum {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match event {
            Event::Called { .. } => cx.answer(&self.0),
            event => self.0 += event.json::<u64>().unwrap_or(0),
        }
    }
}

/// Text that never repeats itself.
#[derive(Default, Serialize, Deserialize)]
struct Noise {
    text: String,
    last: u64,
}

impl Noise {
    fn draw(&mut self, bytes: usize) -> String {
        let mut text = String::with_capacity(bytes);
        while text.len() < bytes {
            self.last = self.last.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            _ = write!(text, "{:016x}", self.last);
        }
        text
    }
}

impl Daemon for Noise {
    fn handle(&mut self, cx: &mut Cx, _: Event) {
        if self.text.is_empty() {
            self.text = self.draw(STATE);
        }
        let new = self.draw(NEW);
        self.text.replace_range(STATE / 2..STATE / 2 + NEW, &new);
        cx.answer(&());
    }
}

pub fn run(args: BenchDaemon, output: Output) -> Result<()> {
    let folder = system::Folder::new(args.disk.as_deref())?;
    let (path, limit) = (folder.path().to_path_buf(), Duration::from_secs(args.seconds));
    let result = runtime::run(args.runtime, move |_| async move {
        let measured = match args.work {
            DaemonWork::Tell => Box::pin(tell(limit)).await?,
            DaemonWork::Idle => Box::pin(idle(args.count, limit)).await?,
            DaemonWork::Move => Box::pin(moves(&path, limit)).await?,
            DaemonWork::Floor => Box::pin(floor(&path, limit)).await?,
        };
        let conditions = json!({
            "work": "daemon", "way": super::text(args.work), "runtime": super::text(args.runtime),
            "threads": runtime::threads(args.runtime), "cores": system::cores(), "debug_build": cfg!(debug_assertions),
        });
        Ok(joined(measured, conditions))
    })?;
    drop(folder);
    show(&result, "Daemons", output);
    Ok(())
}

fn node() -> MeshBuilder {
    Mesh::builder().bind("127.0.0.1:0")
}

/// Until the daemon has said that it has them all.
async fn tell(limit: Duration) -> Result<Value> {
    let mesh = node().start().await?;
    let sum = mesh.host::<Sum>("sum").serves().spawn().await.map_err(Failure::failed)?;
    let (begun, mut sent) = (Instant::now(), 0);
    while begun.elapsed() < limit {
        for _ in 0..CLOCK_EVERY {
            sum.tell(&1).await.map_err(Failure::failed)?;
        }
        sent += CLOCK_EVERY;
    }
    let delivered: u64 = mesh.call("sum", &()).await?;
    let seconds = begun.elapsed().as_secs_f64();
    if delivered != sent {
        return Err(Failure::failed(format_args!("{sent} were told, and {delivered} counted")));
    }
    Ok(
        json!({"delivered": delivered, "seconds": seconds, "msgs_per_s": (delivered as f64 / seconds).round()}),
    )
}

/// What so many cost more than one, each of which has dealt with an event.
async fn idle(count: u64, limit: Duration) -> Result<Value> {
    let (mesh, mut all) = (node().start().await?, Vec::new());
    all.push(counted_once(&mesh, 0).await?);
    let (bytes_before, share_before) = at_rest(limit).await?;
    for number in 1..=count {
        all.push(counted_once(&mesh, number).await?);
    }
    let (bytes, share) = at_rest(limit).await?;
    Ok(json!({
        "count": count, "memory_bytes": bytes, "bytes_each": bytes.saturating_sub(bytes_before) / count,
        "core_percent": share, "more_core_percent": (share - share_before).max(0.0),
    }))
}

async fn counted_once(mesh: &Mesh, number: u64) -> Result<Hosted> {
    let sum = mesh.host::<Sum>(format!("sum/{number}")).spawn().await.map_err(Failure::failed)?;
    sum.tell(&1).await.map_err(Failure::failed)?;
    Ok(sum)
}

/// Bytes of this process in memory, and the percentage of a core that it takes.
async fn at_rest(limit: Duration) -> Result<(u64, f64)> {
    let unknown = || Failure::usage("`net bench daemon idle` is for Linux");
    rt::sleep(SETTLES).await;
    let (begun, before) = (Instant::now(), system::processor_time().ok_or_else(unknown)?);
    rt::sleep(limit).await;
    let used = system::processor_time().ok_or_else(unknown)? - before;
    let share = used.as_secs_f64() / begun.elapsed().as_secs_f64();
    Ok((system::resident().ok_or_else(unknown)?, (share * 1e5).round() / 1e3))
}

/// There and back between two nodes, again and again.
async fn moves(folder: &Path, limit: Duration) -> Result<Value> {
    let a = node().dir(folder.join("a")).start().await?;
    let b = node().dir(folder.join("b")).join(&a.invite()).start().await?;
    let at_a = a.hosts::<Noise>().await.map_err(Failure::failed)?;
    let at_b = b.hosts::<Noise>().await.map_err(Failure::failed)?;
    let first = b.host::<Noise>("noise").serves().durable().spawn().await.map_err(Failure::failed)?;
    b.call::<()>("noise", &()).await?;
    let (begun, mut here, mut pauses, mut bytes) = (Instant::now(), first.clone(), Vec::new(), Vec::new());
    while pauses.is_empty() || begun.elapsed() < limit {
        for (to, host) in [(&a, &at_a), (&b, &at_b)] {
            let (there, pause, sent) = one_move(&here, to, host).await?;
            here = there;
            pauses.push(pause);
            bytes.push(sent);
        }
    }
    for mesh in [&a, &b] {
        mesh.shutdown_within(Duration::from_millis(100)).await;
    }
    bytes.sort_unstable();
    Ok(joined(times(pauses), json!({"pause_bytes": bytes[bytes.len() / 2]})))
}

/// Answers its handle there, the time from when it took nothing more until it ran again, and the bytes that travelled meanwhile.
async fn one_move(here: &Hosted, to: &Mesh, host: &Host) -> Result<(Hosted, Duration, u64)> {
    let told = here.clone();
    // It ends when the daemon has left.
    let events = rt::spawn(async move {
        while told.tell(&()).await.is_ok() {
            rt::sleep(TICK).await;
        }
    });
    let mut moving = here.move_to(to.id());
    let (mut sent, mut stopped) = (0, None);
    loop {
        match moving.next().await {
            Some(Progress::Transfer { sent: so_far, .. }) => sent = so_far,
            Some(Progress::Restore) => stopped = Some((Instant::now(), sent)),
            Some(Progress::Cutover) => break,
            Some(_) => {}
            None => {
                moving.await.map_err(Failure::failed)?;
                return Err(Failure::failed("this is a bug: a move ended without its cutover"));
            }
        }
    }
    let (since, before) = stopped.ok_or_else(|| Failure::failed("this is a bug: a move had no pause"))?;
    let there = host.arrival().await;
    let pause = since.elapsed();
    moving.await.map_err(Failure::failed)?;
    events.await.map_err(Failure::failed)?;
    Ok((there, pause, sent - before))
}

/// Four small appends with a sync each, and two small calls, one after the other.
async fn floor(folder: &Path, limit: Duration) -> Result<Value> {
    let b = node().start().await?;
    let _echo = b.serve_bytes("echo", |_, body| async { Ok(body) }).await?;
    let a = node().join(&b.invite()).start().await?;
    let (peer, mut file) = (a.connect(b.ticket()).await?, File::create(folder.join("floor"))?);
    let (begun, mut all) = (Instant::now(), Vec::new());
    while all.is_empty() || begun.elapsed() < limit {
        let syncs = rt::blocking(move || {
            let since = Instant::now();
            let synced = (0..4).try_for_each(|_| file.write_all(&[7; 64]).and_then(|()| file.sync_data()));
            synced.map(|()| (file, since.elapsed()))
        });
        let (back, syncs) = syncs.await.map_err(Failure::failed)??;
        file = back;
        let since = Instant::now();
        for _ in 0..2 {
            peer.call_bytes("echo", [7; 64]).await?;
        }
        all.push(syncs + since.elapsed());
    }
    Ok(times(all))
}

/// Of at least one.
fn times(mut all: Vec<Duration>) -> Value {
    all.sort_unstable();
    let micros = |percent: usize| all[all.len() * percent / 100].as_micros() as u64;
    json!({"count": all.len(), "p50_us": micros(50), "p99_us": micros(99), "sync": "fdatasync"})
}
