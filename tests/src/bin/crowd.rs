//! Many uploads and few readers: what arrives of five peers' streams, against one stream that is read at once.
//!
//! ```sh
//! cargo run --profile dist -p net-tests --bin crowd -- [STREAMS] [READERS] [PAIRS]
//! ```
//!
//! Each stream carries 100 KB, and waits until one of the readers accepts it. All ends are in this process.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

use futures_util::future::{try_join, try_join_all};
use net_sdk::{Mesh, MeshBuilder, Mode, Stream};
use tokio::task::JoinHandle;

const PEERS: usize = 5;
/// Bytes of a message, and messages of a stream.
const MESSAGE: usize = 10_000;
const MESSAGES: usize = 10;

type Result<T> = std::result::Result<T, net_sdk::Error>;

fn builder() -> MeshBuilder {
    Mesh::builder().runtime(Arc::new(net_tokio::Tokio::current().expect("inside of tokio")))
}

/// How many bytes came.
async fn read(stream: Stream) -> Result<usize> {
    let mut bytes = 0;
    while let Some(message) = stream.recv().await? {
        bytes += message.len();
    }
    Ok(bytes)
}

async fn write(stream: Stream, messages: usize) -> Result<()> {
    let message = [0x5a; MESSAGE];
    for _ in 0..messages {
        stream.send(&message).await?;
    }
    stream.finish().await
}

async fn all<T>(tasks: Vec<JoinHandle<Result<T>>>) -> Result<Vec<T>> {
    try_join_all(tasks.into_iter().map(|task| async { task.await.expect("no panic") })).await
}

/// MB/s that readers get of `streams` streams, which the peers open as soon as they may.
async fn round(streams: usize, messages: usize, readers: usize, peers: usize) -> Result<f64> {
    let hub = builder().start().await?;
    let ticket = hub.ticket();
    let mut nodes = Vec::new();
    for _ in 0..peers {
        let mesh = builder().mesh(hub.secret()).start().await?;
        let peer = mesh.connect(&ticket).await?;
        nodes.push((mesh, peer));
    }
    let begun = Instant::now();
    let left = Arc::new(AtomicUsize::new(streams));
    let reading = (0..readers).map(|_| {
        let (hub, left) = (hub.clone(), left.clone());
        tokio::spawn(async move {
            let mut bytes = 0;
            // Whoever takes the last one leaves nobody waiting.
            while left.try_update(Relaxed, Relaxed, |n| n.checked_sub(1)).is_ok() {
                bytes += read(hub.accept_stream().await?).await?;
            }
            Result::Ok(bytes)
        })
    });
    let reading: Vec<_> = reading.collect();
    let writing = (0..streams).map(|n| {
        let peer = nodes[n % peers].1.clone();
        tokio::spawn(async move { write(peer.open_stream("upload", Mode::Reliable).await?, messages).await })
    });
    let writing: Vec<_> = writing.collect();
    // An upload that fails ends the round: no reader would see its end.
    let (came, _) = try_join(all(reading), all(writing)).await?;
    let took = begun.elapsed();
    let bytes: usize = came.iter().sum();
    assert_eq!(bytes, streams * messages * MESSAGE, "all of it came");
    Ok(bytes as f64 / 1e6 / took.as_secs_f64())
}

#[tokio::main]
async fn main() -> Result<()> {
    let mut numbers = std::env::args().skip(1).map(|word| word.parse().expect("a number"));
    let (streams, readers) = (numbers.next().unwrap_or(5_000), numbers.next().unwrap_or(16));
    let mut ratios = Vec::new();
    for _ in 0..numbers.next().unwrap_or(7) {
        let one = round(1, streams * MESSAGES, 1, 1).await?;
        let crowd = round(streams, MESSAGES, readers, PEERS).await?;
        println!(
            "one stream {one:.0} MB/s, {streams} streams with {readers} readers {crowd:.0} MB/s: {:.2}x",
            crowd / one
        );
        ratios.push(crowd / one);
    }
    ratios.sort_by(f64::total_cmp);
    println!("median {:.2}x", ratios[ratios.len() / 2]);
    Ok(())
}
