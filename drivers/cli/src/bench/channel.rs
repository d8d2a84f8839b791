//! Messages on channels: one process publishes, the other one subscribes, and publishes them back if it is asked to.

use std::time::{Duration, Instant};

use net_sdk::channel::{Event, Item, Subscription};
use net_sdk::{Channel, ChannelError, Mesh, Reliable, Stream};

use super::Near;
use crate::failure::{Failure, Result};

/// Streams on which the far end is asked to subscribe, and says that it did: it counts what it gets, or publishes it back.
pub const COUNTED: &str = "bench/published";
pub const ANSWERED: &str = "bench/published back";
/// What the two ends publish.
const THERE: &str = "bench/there/*";
const BACK: &str = "bench/back/*";
/// Bytes and events that are published before all of them have to be there: half of what a channel keeps for its reader. With less the
/// wait for the last acknowledgement would show.
const AHEAD: (usize, usize) = (32 << 20, 1 << 19);
/// What an event takes beside its bytes, at most.
const AROUND: usize = 16;

fn left() -> Failure {
    Failure::failed("the second process left the channel")
}

/// A name below a pattern.
fn name(below: &str, last: impl std::fmt::Display) -> String {
    format!("{}{last}", below.trim_end_matches('*'))
}

/// Subscribes, and waits until the publisher lets this node read.
async fn subscribed(mesh: &Mesh, names: &str) -> Result<Subscription> {
    let mut items = mesh.subscribe(names).await?;
    while let Some(item) = items.next().await {
        if matches!(item, Item::Joined { .. }) {
            return Ok(items);
        }
    }
    Err(left())
}

/// The far end: gives `each` event that its caller publishes, until that closes its channel.
pub async fn follow(asked: &Stream, mesh: &Mesh, mut each: impl FnMut(Event) + Send) -> Result<()> {
    let mut items = subscribed(mesh, THERE).await?;
    asked.send(b"subscribed").await?;
    while let Some(item) = items.next().await {
        match item {
            Item::Event(event) => each(event),
            // Behind the last event.
            Item::Left { .. } => break,
            _ => {}
        }
    }
    Ok(())
}

/// The same, and publishes them back.
pub async fn answer(asked: Stream, mesh: Mesh) -> Result<()> {
    let back = mesh.channel(BACK).open().await?;
    let publish = |event: Event| {
        let last = event.name.rsplit('/').next().unwrap_or_default();
        _ = back.publish_bytes(&name(BACK, last), &event.bytes);
    };
    follow(&asked, &mesh, publish).await
}

/// Opens the channel of this process. The far end has subscribed to it, and does what `how` says.
pub async fn open(near: &Near, how: &str) -> Result<Channel> {
    let there = near.mesh.channel(THERE).open().await?;
    let asked = near.peer.open_stream(how, Reliable).await?;
    // The peer learns of a stream with its first message.
    asked.send(b"subscribe").await?;
    asked.recv().await?.ok_or_else(left)?;
    Ok(there)
}

/// Publishes for as long as `limit`, as fast as the subscriber gets it; how many events that were.
pub async fn pour(there: Channel, payload: usize, limit: Duration) -> Result<u64> {
    let (name, event) = (name(THERE, "data"), vec![0x5a_u8; payload]);
    let batch = (AHEAD.0 / (payload + AROUND)).clamp(1, AHEAD.1) as u64;
    let begun = Instant::now();
    let mut sent = 0;
    while begun.elapsed() < limit {
        for _ in 0..batch {
            while let Err(why) = there.publish_bytes(&name, &event) {
                if why != ChannelError::Behind {
                    return Err(why.into());
                }
                there.ready().await;
            }
        }
        sent += batch;
        // `publish` never waits for a reader: one that is too slow would lose some.
        there.delivered().await?;
    }
    Ok(sent)
}

/// One that publishes and gets it back.
pub struct Caller {
    there: Channel,
    name: String,
    back: Subscription,
}

impl Caller {
    /// With a name of its own below the channels.
    pub async fn new(near: &Near, there: &Channel, number: u32) -> Result<Self> {
        let back = subscribed(&near.mesh, &name(BACK, number)).await?;
        Ok(Self { there: there.clone(), name: name(THERE, number), back })
    }

    pub async fn echo(&mut self, message: &[u8]) -> Result<()> {
        self.there.publish_bytes(&self.name, message)?;
        loop {
            match self.back.next().await.ok_or_else(left)? {
                Item::Event(_) => return Ok(()),
                Item::Left { .. } => return Err(left()),
                _ => {}
            }
        }
    }
}
