//! Nodes that reach each other through a third.

use std::time::Instant;

use crate::common::{opened, soon};
use net_sdk::{Mesh, Peer, Reliable, Result, Stream};

on_every_runtime! {
    an_id_is_enough_where_somebody_knows_both
    a_relay_passes_on_a_good_part_of_what_a_link_carries
}

/// `b` knows `a` and `c`, which know nothing of each other but the id.
async fn row() -> Result<(Mesh, Mesh, Mesh)> {
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let joins = async || -> Result<Mesh> {
        let mesh = Mesh::builder().bind("127.0.0.1:0").join(&b.invite()).discover(false).start().await?;
        soon("connect", mesh.connect(b.ticket())).await?;
        Ok(mesh)
    };
    Ok((joins().await?, joins().await?, b))
}

async fn an_id_is_enough_where_somebody_knows_both(_: &str) -> Result<()> {
    let (a, c, b) = row().await?;
    let peer = soon("connect", a.connect(c.id())).await?;
    assert_eq!((peer.id(), peer.addr()), (c.id(), None));
    assert_eq!(peer.stats().await?.through, Some(b.id()));
    let (tx, rx) = opened(&c, &peer, Reliable).await?;
    let large = vec![7; 1 << 20];
    tx.send(&large).await?;
    assert_eq!(soon("message", rx.recv()).await?.as_deref(), Some(&large[..]));
    let _serves = c.serve("length", |_, text: String| async move { Ok(text.len()) }).await?;
    assert_eq!(soon("answer", peer.call::<usize>("length", &"four")).await, Ok(4));
    assert_eq!(b.peers().len(), 2, "the relay has no streams of theirs");
    // With an address the association moves there, streams and all.
    soon("connect", a.connect(c.ticket())).await?;
    soon("direct", async {
        while peer.addr() != Some(c.local_addrs()[0]) {
            net_sdk::rt::sleep(std::time::Duration::from_millis(5)).await;
        }
    })
    .await;
    tx.send(b"direct").await?;
    assert_eq!(soon("message", rx.recv()).await?.as_deref(), Some(&b"direct"[..]));
    Ok(())
}

/// Prints how much comes through: `cargo test --release --workspace --test sdk good_part -- --nocapture`.
async fn a_relay_passes_on_a_good_part_of_what_a_link_carries(runtime: &str) -> Result<()> {
    const MESSAGES: usize = if cfg!(debug_assertions) { 2_000 } else { 100_000 };
    async fn pass(c: &Mesh, peer: &Peer) -> Result<f64> {
        let (tx, rx): (Stream, Stream) = opened(c, peer, Reliable).await?;
        let sends = net_sdk::rt::spawn(async move {
            let message = [7; 8192];
            for _ in 0..MESSAGES {
                tx.send(&message).await?;
            }
            tx.flush().await
        });
        let began = Instant::now();
        for _ in 0..MESSAGES {
            assert_eq!(rx.recv().await?.map(|message| message.len()), Some(8192));
        }
        let took = began.elapsed().as_secs_f64();
        soon("flush", sends).await.expect("the task ran")?;
        Ok((MESSAGES * 8192) as f64 / took / 1e6)
    }
    let (a, c, b) = row().await?;
    let through = pass(&c, &soon("connect", a.connect(c.id())).await?).await?;
    let direct = pass(&b, &soon("connect", a.connect(b.id())).await?).await?;
    println!(
        "{runtime}: {through:.0} MB/s through a relay, {direct:.0} MB/s direct: {:.2}x",
        through / direct
    );
    Ok(())
}
