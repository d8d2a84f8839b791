//! Channels: what one node publishes under names, and any number of others follow.
//!
//! ```
//! # async fn run() -> net_sdk::Result<()> {
//! use net_sdk::Mesh;
//! use net_sdk::channel::Item;
//!
//! let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
//! let plant = b.channel("plant/*").open().await?;
//! plant.publish("plant/7", &21)?; // never waits
//!
//! let a = Mesh::builder().join(&b.invite()).start().await?;
//! let mut items = a.subscribe("plant/*").last(1).await?; // the newest of each name, and what comes
//! while let Some(item) = items.next().await {
//!     if let Item::Event(event) = item {
//!         println!("{} of {}: {}", event.name, event.publisher, event.json::<u32>()?);
//!         break;
//!     }
//! }
//! # Ok(()) }
//! # tokio::runtime::Runtime::new().unwrap().block_on(run()).unwrap();
//! ```
//!
//! The node that publishes keeps the events, for as long as there is room; readers follow it and have a place in what it keeps. So
//! a slow reader holds up nobody, and one whose connection broke goes on where it was.

mod backlog;
mod bell;
mod earlier;
mod error;
mod follow;
mod former;
mod group;
mod publish;
mod refusals;
mod replicated;
mod sources;
mod subscribe;

pub use error::ChannelError;
pub(crate) use error::check as check_names;
pub use group::{DeadLetter, DeadLetters, Job, Jobs, Joining};
/// Why a node does not do what it is asked. `NoGrant` has the same reason as that of calls.
pub use net_proto::bus::mesh::Why;
pub use publish::{Channel, Opening};
pub use refusals::Refusal;
pub use subscribe::{Cursor, Event, Item, Subscribing, Subscription};

use net_proto::identity::EntityId;

use crate::Mesh;

/// The result of what is done with a channel.
pub type Result<T, E = ChannelError> = std::result::Result<T, E>;

impl Mesh {
    /// On which channels a node publishes, as names and patterns; none, too, if it cannot be reached. `find_nodes(pred!(chan))` finds who
    /// publishes at all.
    pub fn channels_of(&self, node: EntityId) -> Vec<String> {
        follow::channels_of(self, &node)
    }
}
