//! A proven peer.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use net_proto::identity::EntityId;
use net_proto::node::{DownReason, PathStats, PeerStats, StreamError};
use net_proto::path::Path;
use net_proto::session::aead::Cipher;
use net_proto::stream::Mode;
use net_proto::time::Duration;
use net_shell::expected::OWN;
use net_shell::hub::{Control, PeerShared, Reply, StreamReport, reply};

use crate::mesh::{Inner, call};
use crate::{Error, Result, Stream};

/// An association with a peer whose identity is proven.
///
/// Clones share it. Dropping the handle does not disconnect; a peer that comes back after it was
/// gone is a new association with a new handle.
#[derive(Clone)]
pub struct Peer {
    inner: Arc<Inner>,
    shared: Arc<PeerShared>,
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peer").field("id", &self.id()).field("path", &self.path()).finish_non_exhaustive()
    }
}

impl Peer {
    pub(crate) const fn new(inner: Arc<Inner>, shared: Arc<PeerShared>) -> Self {
        Self { inner, shared }
    }

    pub(crate) const fn shared(&self) -> &Arc<PeerShared> {
        &self.shared
    }

    pub(crate) fn mesh(&self) -> crate::Mesh {
        crate::Mesh { inner: self.inner.clone() }
    }

    /// Who it is, proven.
    pub fn id(&self) -> EntityId {
        self.shared.entity
    }

    /// Its address; `None` if it is reached through another peer, which [`PeerStats::through`] names.
    pub fn addr(&self) -> Option<SocketAddr> {
        self.path().udp_addr()
    }

    /// The path in use.
    pub fn path(&self) -> Path {
        self.shared.path()
    }

    /// The data cipher that was agreed.
    pub fn cipher(&self) -> Cipher {
        self.shared.cipher
    }

    /// How long ago the peer was last heard: something came that only it can have sent. Answers at once, without
    /// the driver's task. A peer that has nothing to say is asked now and then: every 1.5 s while streams are open to
    /// the most recently used peers, else more seldom. [`Peer::watch`] has it asked as often as needed.
    pub fn last_heard(&self) -> Duration {
        self.inner.runtime.now().since(self.shared.last_heard())
    }

    /// Has [`MeshEvent::Silent`](crate::MeshEvent::Silent) told when nothing was heard of the peer for `within`, and
    /// [`MeshEvent::Back`](crate::MeshEvent::Back) when it is heard again, until the association ends.
    ///
    /// At least four round trips and 100 ms; less counts as that. Of several calls for one peer the last one counts,
    /// and zero ends it. A peer that is watched is asked four times in `within`; the others cost nothing.
    pub fn watch(&self, within: Duration) {
        self.inner.hub.inbox.control(Control::Watch(self.shared.peer, within));
    }

    /// Whether the association stands, as far as this side knows. It may stand for minutes after the peer is gone,
    /// if nothing is said: [`Mesh::connect`](crate::Mesh::connect) asks, and [`Peer::watch`] tells.
    pub fn is_connected(&self) -> bool {
        self.shared.down().is_none()
    }

    fn gone(&self) -> Error {
        self.shared.down().map_or(Error::Shutdown, Error::Disconnected)
    }

    /// Opens a stream. `options` is a mode, or [`StreamOptions`].
    ///
    /// `Ok`: the stream can be used here; the peer learns of it with the first message. Waits while the peer has no
    /// place for another stream, callers in order of arrival; a place becomes free when a stream is over at both ends
    /// and the peer's application has read it or dropped it. Otherwise it takes one turn of the driver. Dropping the
    /// future closes the stream again.
    pub async fn open_stream(&self, label: &str, options: impl Into<StreamOptions>) -> Result<Stream> {
        self.open_yours(label, options.into(), true).await
    }

    /// As [`Peer::open_stream`], but fails with [`StreamError::TooMany`] if the peer has no place now.
    pub async fn try_open_stream(&self, label: &str, options: impl Into<StreamOptions>) -> Result<Stream> {
        self.open_yours(label, options.into(), false).await
    }

    async fn open_yours(&self, label: &str, options: StreamOptions, waits: bool) -> Result<Stream> {
        if label.starts_with(OWN) {
            return Err(StreamError::Reserved.into());
        }
        self.open(label, options, waits).await
    }

    /// Opens a stream under any label, also one of Net's own.
    pub(crate) async fn open(&self, label: &str, options: StreamOptions, waits: bool) -> Result<Stream> {
        let StreamOptions { mode, priority } = options;
        if !self.is_connected() {
            return Err(self.gone());
        }
        let (peer, label) = (self.shared.peer, label.into());
        let open = |id, reply| Control::Open { id, peer, label, mode, priority, waits, reply };
        match call(&self.inner.hub, open).await {
            Some(Ok(opened)) => {
                let shared = opened.keep().ok_or(Error::Shutdown)?;
                Ok(Stream::new(self.inner.clone(), shared))
            }
            Some(Err(StreamError::Gone)) if !self.is_connected() => Err(self.gone()),
            Some(Err(error)) => Err(error.into()),
            None => Err(Error::Shutdown),
        }
    }

    /// Waits for the next stream that this peer opened. Otherwise as
    /// [`Mesh::accept_stream`](crate::Mesh::accept_stream), which takes from the same queue.
    pub async fn accept_stream(&self) -> Result<Stream> {
        if self.inner.slipped_in(&self.shared) {
            return Err(self.gone());
        }
        let taken = self.inner.hub.streams.take(Some(self.shared.peer), || !self.is_connected()).await;
        Ok(Stream::new(self.inner.clone(), taken.ok_or_else(|| self.gone())?))
    }

    /// Counters and measurements. Dropping the future has no effect.
    pub async fn stats(&self) -> Result<PeerStats> {
        self.ask(Control::PeerStats).await?.ok_or_else(|| self.gone())
    }

    /// Measurements of every path to the peer, the one in use first: at most three. Dropping the future has
    /// no effect.
    pub async fn paths(&self) -> Result<Vec<PathStats>> {
        let paths = self.ask(Control::PathStats).await?;
        if paths.is_empty() { Err(self.gone()) } else { Ok(paths) }
    }

    /// Every stream of the association with its counters, in order of their ids; lanes of planes too.
    /// Dropping the future has no effect.
    pub async fn streams(&self) -> Result<Vec<StreamReport>> {
        self.ask(Control::Streams).await
    }

    async fn ask<T>(&self, call: impl FnOnce(net_proto::session::Peer, Reply<T>) -> Control) -> Result<T> {
        let (answer, wait) = reply();
        self.inner.hub.inbox.control(call(self.shared.peer, answer));
        wait.recv().await.map_err(|_| Error::Shutdown)
    }

    /// Waits until the association is gone, with all its streams, and says why. Dropping the future has no effect.
    pub async fn closed(&self) -> DownReason {
        self.shared.closed().await
    }

    /// Closes the association with an application code. What was not acknowledged may be lost:
    /// flush first what matters. Waits until it is gone; dropping the future does not stop it.
    pub async fn disconnect(&self, code: u16) -> DownReason {
        self.inner.hub.inbox.control(Control::Disconnect(self.shared.peer, code));
        self.closed().await
    }
}

/// How a stream is opened. A bare [`Mode`] converts.
#[derive(Clone, Copy, Debug)]
pub struct StreamOptions {
    pub(crate) mode: Mode,
    pub(crate) priority: u8,
}

impl StreamOptions {
    /// A stream of this mode with the usual priority of 16.
    pub const fn new(mode: Mode) -> Self {
        Self { mode, priority: 16 }
    }

    /// Share of the link against other streams of the same peer, 1 to 255.
    pub const fn priority(mut self, priority: u8) -> Self {
        self.priority = if priority == 0 { 1 } else { priority };
        self
    }
}

impl From<Mode> for StreamOptions {
    fn from(mode: Mode) -> Self {
        Self::new(mode)
    }
}
