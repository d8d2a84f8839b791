//! What the mesh costs, and how soon it heals, against its bars.
//!
//! ```sh
//! cargo run --release -p net-tests --bin mesh [PART]   # all without it
//! cargo run --release -p net-tests --bin mesh revoked 1000   # among so many nodes, and not 24
//! ```
//!
//! Parts are `overlay`, `rings`, `ways`, `flood`, `index`, `dead`, `gap`, `revoked`, `rest`, `relay` and `channel`.
//! Only `ways`, `index`, `relay` and `channel` depend on the machine; the others count, or read the clock of a simulation.

mod channel;
mod flood;
mod index;
mod overlay;
mod revoked;
#[path = "../../../../proto/tests/town/mod.rs"]
#[allow(dead_code, reason = "tests use more of it")]
mod town;
mod world;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use net_sdk::{Mesh, Mode, Peer, Result};

const SECOND: Duration = Duration::from_secs(1);

/// Prints a line of the table.
fn row(work: &str, measured: f64, unit: &str, bar: f64, is_met: bool) {
    let verdict = if is_met { "met" } else { "MISSED" };
    println!("{work:<64} {measured:>8.2} {unit:<3} {bar:>6} {unit:<3} {verdict}");
}

fn at_most(work: impl fmt::Display, measured: f64, unit: &str, bar: f64) {
    row(&work.to_string(), measured, unit, bar, measured <= bar);
}

fn at_least(work: impl fmt::Display, measured: f64, unit: &str, bar: f64) {
    row(&work.to_string(), measured, unit, bar, measured >= bar);
}

/// Megabytes a second that a peer gets.
async fn pass(from: &Peer, to: &Mesh) -> Result<f64> {
    const MESSAGES: usize = 50_000;
    const MESSAGE: [u8; 8_192] = [7; 8_192];
    let tx = from.open_stream("bulk", Mode::Reliable).await?;
    tx.send(&MESSAGE).await?;
    let rx = to.accept_stream().await?;
    rx.recv().await?;
    let sends = tokio::spawn(async move {
        for _ in 0..MESSAGES {
            tx.send(&MESSAGE).await?;
        }
        tx.finish().await
    });
    let began = Instant::now();
    while rx.recv().await?.is_some() {}
    let took = began.elapsed().as_secs_f64();
    sends.await.expect("no panic")?;
    Ok((MESSAGES * MESSAGE.len()) as f64 / took / 1e6)
}

/// What comes through one relay, of what a link carries; the median of five pairs in turn.
async fn relay() -> Result<()> {
    let runtime = Arc::new(net_tokio::Tokio::current().expect("inside of tokio"));
    let node = || Mesh::builder().runtime(runtime.clone()).bind("127.0.0.1:0");
    let b = node().start().await?;
    let joins = || node().join(&b.invite()).discover(false).start();
    let (a, c) = (joins().await?, joins().await?);
    let direct = a.connect(b.ticket()).await?;
    c.connect(b.ticket()).await?;
    let through = a.connect(c.id()).await?;
    assert_eq!(through.stats().await?.through, Some(b.id()), "it goes through the relay");
    let mut shares = Vec::new();
    for _ in 0..5 {
        shares.push(pass(&through, &c).await? / pass(&direct, &b).await?);
    }
    shares.sort_by(f64::total_cmp);
    at_least("goodput through one relay, of direct", shares[2], "x", 0.4);
    Ok(())
}

#[tokio::main]
async fn main() -> std::result::Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let wanted = std::env::args().nth(1);
    if wanted.as_deref() == Some(channel::READERS) {
        return channel::readers(std::env::args().skip(2)).await;
    }
    let nodes = std::env::args().nth(2).map_or(Ok(24), |nodes| nodes.parse::<u32>())?;
    if nodes < 2 {
        return Err("it takes two nodes: one revokes the other".into());
    }
    let wants = |part: &str| wanted.as_deref().is_none_or(|wanted| wanted == part);
    println!("{:<64} {:>12} {:>10}", "", "measured", "bar");
    let parts: [(&str, &dyn Fn()); 9] = [
        ("overlay", &overlay::print),
        ("rings", &overlay::rings),
        ("ways", &overlay::ways),
        ("flood", &flood::print),
        ("index", &index::print),
        ("dead", &world::dead),
        ("gap", &world::gap),
        ("revoked", &|| revoked::print(nodes)),
        ("rest", &world::rest),
    ];
    parts.iter().filter(|(name, _)| wants(name)).for_each(|(_, print)| print());
    if wants("relay") {
        relay().await?;
    }
    if wants("channel") {
        channel::print().await?;
    }
    Ok(())
}
