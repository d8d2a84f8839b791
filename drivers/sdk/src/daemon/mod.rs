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

mod error;
mod step;
mod task;

use std::fmt;
use std::marker::PhantomData;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use async_channel::{Receiver, Sender};
use bytes::Bytes;
use net_proto::authority::covers;
use net_proto::bus::ProducerId;
use net_proto::bus::mesh::MAX_NAME;
pub use net_proto::daemon::{Aside, Origin, Source};
use net_proto::daemon::{Cell, Image};
use net_proto::identity::EntityId;
use net_proto::rpc::services::OWN;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::channel::{self, Cursor};
pub use crate::fold::Old;
use crate::hosts::Tenant;
use crate::{Error, Mesh, Refused, rt};

pub use error::DaemonError;
pub use step::Cx;
use task::{HANGING, Pace, Shared, Task};

/// The result of what is done with a daemon.
pub type Result<T, E = DaemonError> = std::result::Result<T, E>;

/// State that reacts to events.
///
/// `Default` is the state before the first event. Serde writes it after each step, in [postcard](https://postcard.jamesmunns.com/wire-format).
pub trait Daemon: Default + Serialize + DeserializeOwned + Send + 'static {
    /// Raise it whenever the form of the state changes.
    const VERSION: u8 = 1;

    /// Reacts to an event. It may use the clock and draw random numbers, but what it does outside of `self` and `cx` may happen more than once.
    ///
    /// If it panics, or takes longer than 5 s, nothing of that has happened, and the event comes again; after the third time the daemon goes on
    /// without it, and [`Hosted::aside`] has it. But a program that is built with `panic = "abort"` ends there.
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
    /// A publisher discarded events before the daemon got them.
    Lost {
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
            Self::Lost { .. } | Self::Rang(_) => &[],
        })
    }
}

impl Mesh {
    /// Runs a daemon on this node. A node has one of a name at a time.
    pub fn host<D: Daemon>(&self, name: impl Into<String>) -> Spawning<D> {
        Spawning {
            mesh: self.clone(),
            name: name.into(),
            reads: Vec::new(),
            publishes: Vec::new(),
            serves: false,
            durable: false,
            of: PhantomData,
        }
    }
}

/// A daemon that is about to start, from [`Mesh::host`].
#[must_use = "nothing happens before `spawn`"]
pub struct Spawning<D> {
    mesh: Mesh,
    name: String,
    reads: Vec<String>,
    publishes: Vec<String>,
    serves: bool,
    durable: bool,
    of: PhantomData<fn() -> D>,
}

impl<D> fmt::Debug for Spawning<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spawning").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<D: Daemon> Spawning<D> {
    /// It gets what is published under a name, or under all names of a pattern such as `plant/*`, whoever publishes there: everything that
    /// publishers still keep, then what comes. Call it again for other names.
    pub fn reads(mut self, names: impl Into<String>) -> Self {
        self.reads.push(names.into());
        self
    }

    /// It publishes under a name, or under all names of a pattern, with [`Cx::emit`]. This opens a [channel](Mesh::channel), which is durable if the
    /// daemon is.
    pub fn publishes(mut self, names: impl Into<String>) -> Self {
        self.publishes.push(names.into());
        self
    }

    /// Others may [call](Mesh::call) it, as a service that has its name.
    pub fn serves(mut self) -> Self {
        self.serves = true;
        self
    }

    /// Keeps its state in the directory of this node ([`MeshBuilder::dir`](crate::MeshBuilder::dir)). Whoever spawns a durable daemon of the same
    /// name there again goes on with it. Without this the state ends with the daemon.
    pub fn durable(mut self) -> Self {
        self.durable = true;
        self
    }

    /// Starts it. `Ok`: it has its last state, and gets events from now on. Waits until publishers have answered, for 10 s at most. Dropping the
    /// future starts nothing.
    pub async fn spawn(self) -> Result<Hosted> {
        let runtime = self.mesh.inner.runtime.clone();
        rt::enter(runtime, Box::pin(self.begin())).await
    }

    async fn begin(self) -> Result<Hosted> {
        let Self { mesh, name, reads, publishes, serves, durable, .. } = self;
        if !(1..=MAX_NAME).contains(&name.len()) || name.starts_with(OWN) {
            return Err(DaemonError::Name(name));
        }
        if let Some((one, other)) = overlap(&reads) {
            return Err(DaemonError::Overlap { one: one.clone(), other: other.clone() });
        }
        let (hosts, runtime) = (&mesh.inner.hosts, &mesh.inner.runtime);
        if hosts.hanging.load(Ordering::Acquire) >= HANGING {
            return Err(DaemonError::Hangs);
        }
        let (life, wanted) = async_channel::bounded(1);
        let (alive, running) = async_channel::bounded(1);
        let tenant = Tenant { wanted: wanted.clone(), running: running.clone() };
        while let Err(earlier) = hosts.enter(&name, &tenant) {
            if !earlier.wanted.is_closed() {
                return Err(DaemonError::InUse { name });
            }
            // It ends.
            _ = earlier.running.recv().await;
        }
        let (mut store, mut found) = (None, None);
        if durable {
            let shared = hosts.store().await?;
            let shared = shared.ok_or_else(|| DaemonError::NoDirectory { name: name.clone() })?;
            found = shared.load(&name).await?;
            store = Some(shared);
        }
        let fresh = || runtime.entropy().first_chunk().copied().map_or(0, u64::from_le_bytes);
        let (id, image) = found.unwrap_or_else(|| (fresh(), Image::default()));
        let has_way = |to: &str| publishes.iter().any(|names| covers(names, to));
        if let Some(output) = image.outbox.iter().find(|output| !has_way(&output.to)) {
            return Err(DaemonError::Unsent { name, to: output.to.clone() });
        }
        let mut channels = Vec::new();
        for names in &publishes {
            let opening = mesh.channel(names.clone()).numbered(ProducerId(id));
            let opening = if durable { opening.durable() } else { opening };
            channels.push(opening.open().await?);
        }
        let mut sources = Vec::new();
        for part in reads {
            let own = image.cursors.iter().filter(|(source, _)| source.part == part);
            let last = Cursor::behind(own.map(|(source, at)| (source.by, source.name.clone(), *at)));
            let source = mesh.subscribe(part.clone()).after(last).await?;
            sources.push((part, source));
        }
        let cell = Cell::new(image.epoch + 1, image);
        let (shared, rings) = Shared::new(runtime.clone(), cell);
        let name: Arc<str> = name.into();
        let mut task = Task::<D> {
            name: name.clone(),
            shared: shared.clone(),
            rings,
            wanted,
            store: store.map(|store| (store, id)),
            hanging: hosts.hanging.clone(),
            publishes: publishes.into(),
            value: None,
            pace: Pace::default(),
            sources,
            channels,
            served: None,
            _running: alive,
        };
        task.begin().await?;
        if serves {
            let to = Arc::downgrade(&shared);
            let handler = move |caller: crate::Caller, body| ask(to.clone(), caller.id(), body);
            task.served = Some(mesh.serve_bytes(&name, handler).await.map_err(|why| match why {
                Error::Shutdown => DaemonError::Ended,
                why => DaemonError::Service(why.to_string()),
            })?);
        }
        drop(rt::spawn_on(runtime.clone(), task.run()));
        Ok(Hosted { handle: Arc::new(Handle { name, shared, life, running }) })
    }
}

/// Two that have names in common.
fn overlap(all: &[String]) -> Option<(&String, &String)> {
    let mut pairs =
        all.iter().enumerate().flat_map(|(at, one)| all.iter().skip(at + 1).map(move |other| (one, other)));
    pairs.find(|(one, other)| covers(one, other) || covers(other, one))
}

/// Has a daemon answer a call.
async fn ask(to: Weak<Shared>, from: EntityId, body: Vec<u8>) -> std::result::Result<Vec<u8>, Refused> {
    let (caller, answer) = async_channel::bounded(1);
    let len = body.len();
    let daemon = to.upgrade().ok_or_else(Refused::busy)?;
    let told = daemon.put(Event::Called { from, bytes: body.into() }, len, Some(caller)).await;
    told.map_err(|why| match why {
        DaemonError::TooLarge { .. } => Refused::new(why.to_string()),
        // Nothing happened, and the daemon may be elsewhere.
        _ => Refused::busy(),
    })?;
    drop(daemon);
    // The daemon ended, and nobody knows whether it had dealt with this.
    answer.recv().await.unwrap_or_else(|_| Err(Refused::ended()))
}

struct Handle {
    name: Arc<str>,
    shared: Arc<Shared>,
    /// The daemon ends when this is closed, or gone.
    life: Sender<()>,
    running: Receiver<()>,
}

/// A daemon that runs on this node, from [`Spawning::spawn`]. Clones share it. When the last is dropped it ends as with [`Hosted::stop`].
#[derive(Clone)]
#[must_use = "the daemon ends when this is dropped"]
pub struct Hosted {
    handle: Arc<Handle>,
}

impl fmt::Debug for Hosted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosted").field("name", &self.name()).finish_non_exhaustive()
    }
}

impl Hosted {
    /// Its name.
    pub fn name(&self) -> &str {
        &self.handle.name
    }

    /// Tells it a value, as JSON of at most 1 MiB: [`Event::Told`]. Waits while 3 MiB wait for the daemon.
    ///
    /// `Ok`: it is in memory, and the daemon will deal with it, unless this program crashes or the mesh ends before. To know that it has, [call](Spawning::serves)
    /// it instead. Dropping the future before tells nothing.
    pub async fn tell(&self, value: &(impl Serialize + ?Sized)) -> Result<()> {
        let json = serde_json::to_vec(value).map_err(|why| DaemonError::Json(why.to_string()))?;
        self.tell_bytes(json).await
    }

    /// The same with bytes as they are.
    pub async fn tell_bytes(&self, bytes: impl Into<Bytes>) -> Result<()> {
        let bytes = bytes.into();
        if self.handle.life.is_closed() {
            return Err(DaemonError::Ended);
        }
        let len = bytes.len();
        self.handle.shared.put(Event::Told(bytes), len, None).await
    }

    /// The newest events without which it goes on, as its code failed at them three times: up to 64, with those of earlier runs if it is
    /// [durable](Spawning::durable).
    pub fn aside(&self) -> Vec<Aside> {
        self.handle.shared.state().cell.image().aside.iter().cloned().collect()
    }

    /// Ends it, once it has dealt with what it was told. `Ok`: its name is free, and a durable one can be spawned again and goes on. Subscribers
    /// have 10 s to get what it published last. Dropping the future leaves it ending.
    ///
    /// Fails if the daemon had ended by itself, and says why.
    pub async fn stop(&self) -> Result<()> {
        self.handle.life.close();
        match self.ended().await {
            DaemonError::Ended => Ok(()),
            why => Err(why),
        }
    }

    /// Waits until it has ended, and says why: [`DaemonError::Ended`] if it was stopped, or the mesh was. Dropping the future has no effect.
    pub async fn ended(&self) -> DaemonError {
        // It is only closed.
        _ = self.handle.running.recv().await;
        self.handle.shared.state().end.clone().unwrap_or(DaemonError::Ended)
    }
}
