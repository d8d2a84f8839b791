//! An encrypted mesh of nodes, for applications.
//!
//! ```no_run
//! # async fn run() -> net_sdk::Result<()> {
//! use net_sdk::{Mesh, Reliable};
//! let b = Mesh::builder().bind("127.0.0.1:0").start().await?; // founds a mesh with a fresh key
//! let a = Mesh::builder().join(&b.invite()).start().await?; // the same mesh; knows where b is
//! let peer = a.connect(b.ticket()).await?; // Ok: identity proven
//! let tx = peer.open_stream("logs", Reliable).await?;
//! tx.send(b"hello").await?; // waits for credit; Ok: admitted
//! tx.flush().await?; // Ok: acknowledged by b
//! let rx = b.accept_stream().await?;
//! println!("{:?} from {}", rx.recv().await?, rx.peer());
//! # Ok(()) }
//! ```
#![forbid(unsafe_code)]

mod blob;
mod builder;
mod busy;
pub mod call;
pub mod channel;
pub mod daemon;
pub mod db;
mod error;
pub mod fold;
pub mod folder;
mod founders;
mod hosts;
mod lines;
pub mod log;
mod member;
mod mesh;
#[cfg(feature = "metrics")]
mod metrics;
pub mod net;
mod nodes;
mod offers;
mod peer;
mod places;
mod port;
mod replicated;
mod resident;
mod revoked;
mod rights;
pub mod rt;
mod starting;
mod stream;
mod subnets;
mod trace;
mod wary;

pub use blob::{BlobError, FetchFile, ShareFile, SharedFile};
pub use builder::{AcceptPolicy, IntoAddrs, IntoTicket, MeshBuilder};
pub use bytes::Bytes;
pub use call::{Call, CallError, Caller, Items, ItemsCall, Refused, Served};
pub use channel::{Channel, ChannelError};
pub(crate) use daemon::Roster;
pub use daemon::{Daemon, DaemonError};
pub use error::{Error, Result, SystemError};
pub use fold::FoldError;
pub use log::{Log, LogError};
pub use mesh::{Drained, Events, Mesh, MeshEvent};
pub use net::{Net, SdkError};
/// NATS JetStream behind the bus.
#[cfg(feature = "nats")]
pub use net_nats as nats;
pub use net_proto::authority::{Grant, GrantError, Granting, Guard, No, Right};
/// Machines that speak in calls, for [`Mesh::run_clerk`].
pub use net_proto::clerk;
/// What files are fetched by, and why a fetch fails.
pub use net_proto::exchange::{BlobId, Failure as BlobFailure, Why as BlobRefusal};
/// What admits to a mesh: its id and its key.
pub use net_proto::identity::Mesh as MeshSecret;
pub use net_proto::identity::{EntityId, HostName, Identity, IdentityError, Invite, MeshId, MeshKey, Ticket};
pub use net_proto::mesh::index::{Capabilities, Change as NodeChange, Found, Predicate, Trace, caps};
/// What nodes usually say of themselves, for [`Capabilities::with`].
pub use net_proto::mesh::index::{Hardware, Model, Software, Storage, Tool, View};
pub use net_proto::node::{DialError, DownReason, Lost, NodeStats, PathStats, PeerStats, StreamError};
pub use net_proto::path::{Path, Remote};
pub use net_proto::pred;
pub use net_proto::recovery::EcnState;
pub use net_proto::session::aead::Cipher;
pub use net_proto::stream::{MAX_MESSAGE, Mode, Mode::FireAndForget, Mode::Reliable, Mode::Unordered};
pub use net_proto::stream::{StreamStats, Tally};
/// Redis Streams behind the bus: configuration, consumer groups, deduplication for consumers.
#[cfg(feature = "redis")]
pub use net_redis as redis;
/// A typed client and server of calls, from a trait.
///
/// ```
/// # async fn run() -> net_sdk::Result<()> {
/// use net_sdk::{Mesh, Refused};
///
/// #[net_sdk::service]
/// pub trait Calculator {
///     /// What is left is dropped.
///     #[repeatable]
///     async fn divide(&self, x: i32, y: i32) -> Result<i32, Refused>;
/// }
///
/// struct Abacus;
///
/// impl Calculator for Abacus {
///     async fn divide(&self, x: i32, y: i32) -> Result<i32, Refused> {
///         x.checked_div(y).ok_or_else(|| Refused::new("not by zero"))
///     }
/// }
///
/// let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
/// let _on = Abacus.serve(&b).await?;
///
/// let a = Mesh::builder().join(&b.invite()).start().await?;
/// let calculator = CalculatorClient::new(&a.connect(b.ticket()).await?);
/// assert_eq!(calculator.divide(10, 2).await?, 5);
/// # Ok(()) }
/// # tokio::runtime::Runtime::new().unwrap().block_on(run()).unwrap();
/// ```
///
/// Each method is a service of its own, here `Calculator/divide`, whose request is an object with the arguments by name:
/// `{"x":10,"y":2}`. Its answer is what `Ok` has, or all that a method without `Result` gives; every error that converts to
/// [`Refused`] may be refused with. An argument of type [`Caller`] is who calls; it is not part of the request.
///
/// A method gives a [`Call`], so `within` and `header` work: `calculator.divide(10, 2).within(time).await?`.
///
/// A method with `#[repeatable]` may run more than once: it is served [so](call::Serve::repeatable), and called [so](Call::repeatable).
///
/// **Later versions** may add methods, and arguments of type `Option`: who does not know them leaves them out. Other arguments
/// of another type or name make another method.
///
/// What cannot be a call does not compile, and the error says what to write. Calls run side by side, so a method takes `&self`:
///
/// ```compile_fail
/// #[net_sdk::service]
/// trait Counter {
///     async fn count(&mut self) -> u32;
/// }
/// ```
pub use net_service::service;
pub use net_shell::hub::{Planes, StreamReport};
pub use net_shell::ports::{CommandError, Feed, Stopped};
pub use net_shell::runtime::Runtime;
pub use net_shell::storage::state::StateError;
pub use net_shell::trace::PlaneStart;
#[cfg(feature = "smol")]
pub use net_smol::Smol;
#[cfg(feature = "tokio")]
pub use net_tokio::Tokio;
pub use nodes::{Link, NodeWatch};
pub use peer::{Peer, StreamOptions};
pub use places::{IntoPlace, Place};
pub use replicated::{RemoteLog, RemoteState, ReplicatedLog, ReplicatedLogBuilder};
pub use resident::Resident;
pub use revoked::Revoked;
pub use stream::Stream;
pub use subnets::Everywhere;

/// The programs of the pages compile, and those that say so run.
#[cfg(all(doctest, feature = "tokio"))]
mod pages {
    /// One of them is for smol. In the workspace both features are on.
    #[cfg(feature = "smol")]
    #[doc = include_str!("../../../README.md")]
    struct Readme;
    #[doc = include_str!("../../../docs/BUS.md")]
    struct Bus;
    #[doc = include_str!("../../../docs/CALLS.md")]
    struct Calls;
    #[doc = include_str!("../../../docs/CHANNELS.md")]
    struct Channels;
    #[doc = include_str!("../../../docs/FILES.md")]
    struct Files;
    #[doc = include_str!("../../../docs/LOGS.md")]
    struct Logs;
    #[doc = include_str!("../../../docs/REPLICATION.md")]
    struct Replication;
    #[doc = include_str!("../../../docs/NODES.md")]
    struct Nodes;
    #[doc = include_str!("../../../docs/RIGHTS.md")]
    struct Rights;
    #[doc = include_str!("../../../docs/DAEMONS.md")]
    struct Daemons;
    #[doc = include_str!("../../../docs/STATE.md")]
    struct State;
    #[doc = include_str!("../../../docs/LANES.md")]
    struct Lanes;
    #[cfg(feature = "nats")]
    #[doc = include_str!("../../../docs/JETSTREAM.md")]
    struct JetStream;
    #[doc = include_str!("../../../docs/REDIS.md")]
    struct Redis;
    #[doc = include_str!("../../../docs/FEATURES.md")]
    struct Features;
    #[doc = include_str!("../../../docs/MIGRATION.md")]
    struct Migration;
    #[doc = include_str!("../../../docs/OBSERVABILITY.md")]
    struct Observability;
}
