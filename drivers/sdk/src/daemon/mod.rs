//! Daemons: state that reacts to events, and goes on after a crash as if there had been none.
//!
//! ```
//! # async fn run() -> net_sdk::Result<()> {
//! use net_sdk::Mesh;
//! use net_sdk::daemon::{Cx, Daemon, Event};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Total(u64);
//!
//! impl Daemon for Total {
//!     fn handle(&mut self, cx: &mut Cx, event: Event) {
//!         match event {
//!             Event::Published(count) => self.0 += count.json::<u64>().unwrap_or(0),
//!             Event::Called { .. } => cx.answer(&self.0),
//!             _ => {}
//!         }
//!     }
//! }
//!
//! let node = Mesh::builder().bind("127.0.0.1:0").start().await?;
//! let plant = node.channel("plant/*").open().await?;
//! plant.publish("plant/7", &21)?;
//! let total = node.host::<Total>("total").reads("plant/7").serves().spawn().await?;
//! while node.call::<u64>("total", &()).await? < 21 {} // the event is on its way
//! total.stop().await?;
//! # Ok(()) }
//! # #[cfg(feature = "tokio")]
//! # tokio::runtime::Runtime::new().unwrap().block_on(run()).unwrap();
//! ```
//!
//! `docs/DAEMONS.md` is the guide.

mod applicant;
mod book;
mod budget;
mod clock;
mod courier;
mod error;
mod force;
mod group;
mod herald;
mod host;
mod hosted;
mod intake;
mod kind;
mod life;
mod lines;
mod loan;
mod member;
mod orders;
mod plan;
mod program;
mod recruit;
mod reference;
mod roster;
mod seat;
mod service;
mod shared;
mod sighting;
mod spawn;
mod standby;
mod step;
mod survey;
mod sweep;
mod tags;
mod task;
mod titles;
mod told;

use std::sync::Arc;

use bytes::Bytes;
pub use net_proto::daemon::{Aside, Origin, Source};
pub use net_proto::handover::{DaemonId, Failure, Progress, Refusal, Terms};
use net_proto::identity::EntityId;
pub use net_proto::placement::Health;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::channel;
pub use crate::fold::Old;

pub use error::{DaemonError, Halt};
pub use group::Group;
pub use host::{Host, Hosting};
pub use hosted::{Hosted, Moving, Verdicts};
pub use kind::Arrival;
pub use lines::Line;
#[doc(hidden)]
pub use program::{attend, program};
pub use reference::DaemonRef;
pub(crate) use roster::Roster;
pub use shared::{About, Input};
pub use spawn::Spawning;
pub use standby::{Standby, StandbySpawning};
pub use step::Cx;

/// The result of what is done with a daemon.
pub type Result<T, E = DaemonError> = std::result::Result<T, E>;

/// State that reacts to events.
///
/// `Default` is the state before the first event. Serde writes it after each step, in [postcard](https://postcard.jamesmunns.com/wire-format).
pub trait Daemon: Default + Serialize + DeserializeOwned + Send + 'static {
    /// Raise it whenever the form of the state changes.
    const VERSION: u8 = 1;

    /// Threads that all daemons of this kind share on a node, from 4 to 64: so many steps run at a time. One that hangs is replaced. Raise it for
    /// code that has more cores to keep busy. The kind is [refused](DaemonError::Hangs) while four hang, however many it has.
    /// Four others read its states.
    const THREADS: usize = 4;

    /// Names this code among nodes, in up to 32 bytes: a daemon moves to those that [host](crate::Mesh::hosts) its kind. It is the name of the
    /// type, without its path and its parameters, unless you write this. Do so when you rename the type: a durable daemon keeps its kind.
    fn kind() -> &'static str {
        let path = std::any::type_name::<Self>().split('<').next().unwrap_or_default();
        path.rsplit("::").next().unwrap_or(path)
    }

    /// Reacts to an event. It may use the clock and draw random numbers, but what it does outside of `self` and `cx` may happen more than once.
    ///
    /// If it panics, nothing of that has happened, and the event comes again; after the third time the daemon goes on
    /// without it, and [`Hosted::aside`] has it. But a program that is built with `panic = "abort"` ends there. An event at which it takes longer
    /// than 5 s is set aside the first time.
    fn handle(&mut self, cx: &mut Cx, event: Event);

    /// Makes a state from one of another version. `None`, as it is unless you write it: the daemon does not start.
    fn migrate(_old: Old<'_>) -> Option<Self> {
        None
    }
}

/// What a daemon reacts to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// Somebody published under a name that it [reads](Spawning::reads). Each event comes once, and those of a publisher in order.
    Published(channel::Event),
    /// A publisher discarded events before the daemon got them, or the daemon cannot take them: it reads too many channels, or may have had them from
    /// one that it has forgotten.
    Lost {
        /// Who.
        publisher: EntityId,
        /// On which channel.
        channel: Arc<str>,
    },
    /// A publisher is gone, or cannot be read any more, and may have published more than the daemon has got. If it comes back, the rest comes,
    /// or [`Self::Lost`]. It may come again for the same publisher. Of one that went while the daemon was not running, it comes after 10 s.
    Left {
        /// Who.
        publisher: EntityId,
        /// On which channel.
        channel: Arc<str>,
    },
    /// This program [told](Hosted::tell) it something.
    Told(Bytes),
    /// Somebody [calls](Spawning::serves) it: answer with [`Cx::answer`].
    Called {
        /// Who: proven.
        from: EntityId,
        /// The request.
        bytes: Bytes,
    },
    /// Its timer of this name is due: see [`Cx::ring`].
    Rang(String),
}

impl Event {
    /// The value that came with it, if that is JSON: what was published or told, or the request.
    pub fn json<T: DeserializeOwned>(&self) -> std::result::Result<T, serde_json::Error> {
        serde_json::from_slice(match self {
            Self::Published(event) => &event.bytes,
            Self::Told(bytes) | Self::Called { bytes, .. } => bytes,
            Self::Lost { .. } | Self::Left { .. } | Self::Rang(_) => &[],
        })
    }
}
