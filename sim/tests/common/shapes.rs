//! Every shape of a call, from one source for the simulator and for turmoil.

use net_sdk::call::ServedAll;
use net_sdk::{CallError, Items, Mesh, Peer, Result};

#[net_sdk::service]
trait Shapes {
    async fn sum(&self, x: u32, y: u32) -> u32;
    #[repeatable]
    async fn length(&self, text: String) -> usize;
}

struct Server;

impl Shapes for Server {
    async fn sum(&self, x: u32, y: u32) -> u32 {
        x + y
    }

    async fn length(&self, text: String) -> usize {
        text.len()
    }
}

/// Serves what [`call`] asks for.
pub async fn serve(mesh: &Mesh) -> Result<ServedAll> {
    let feed = |_, end: u32, items: Items| async move {
        for n in 0..end {
            items.send(&n).await?;
        }
        Ok(())
    };
    let add = |_, echoes: bool, items: Items<u32>| async move {
        let mut sum = 0;
        while let Some(n) = items.next().await? {
            sum += n;
            if echoes {
                items.send(&sum).await?;
            }
        }
        Ok(sum)
    };
    let mut all = Server.serve(mesh).await?;
    all.add(mesh.serve_bytes("echo", |_, body| async move { Ok(body) }).await?);
    all.add(mesh.serve_postcard("double", |_, n: u32| async move { Ok(2 * n) }).await?);
    all.add(mesh.serve_items("feed", feed).await?);
    all.add(mesh.serve_items("add", add).await?);
    Ok(all)
}

/// Makes a call of each shape, and panics at a wrong answer.
pub async fn call(mesh: &Mesh, peer: &Peer) -> Result<(), CallError> {
    assert_eq!(ShapesClient::new(peer).sum(1, 2).await?, 3);
    assert_eq!(ShapesClient::new(mesh).length("four".into()).await?, 4);
    assert_eq!(peer.call_postcard::<u32>("double", &21u32).await?, 42);
    for len in [64, 200_000] {
        let body: Vec<u8> = (0..=250).cycle().take(len).collect();
        assert!(peer.call_bytes("echo", body.clone()).await? == body, "{len} bytes came back changed");
    }
    let feed = peer.call::<()>("feed", &100).items::<u32>().await?;
    for n in 0..=100 {
        assert_eq!(feed.next().await?, (n < 100).then_some(n));
    }
    // An upload, and then items in both directions.
    for echoes in [false, true] {
        let add = peer.call::<u32>("add", &echoes).items::<u32>().await?;
        for n in 1..=10 {
            add.send(&1).await?;
            if echoes {
                assert_eq!(add.next().await?, Some(n));
            }
        }
        assert_eq!(add.answer().await?, 10);
    }
    Ok(())
}
