//! What the code of [`net_sdk::service`](crate::service) stands on.

use net_proto::identity::EntityId;
use net_proto::time::Duration;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Call, Served, Server};
use crate::{Mesh, Peer, rt};

/// Whom a client asks: one peer, or of a mesh whoever serves it.
#[derive(Clone, Debug)]
pub struct Callee {
    pub(super) mesh: Mesh,
    pub(super) to: Option<Server>,
}

impl Callee {
    /// As [`Peer::call`] or [`Mesh::call`].
    pub fn call<A: DeserializeOwned + 'static>(
        &self,
        service: &str,
        request: &(impl Serialize + ?Sized),
    ) -> Call<A> {
        Call::typed(self.clone(), service, request)
    }

    /// The same with bytes as they are.
    pub(crate) fn call_bytes(&self, service: &str, request: Vec<u8>) -> Call<Vec<u8>> {
        Call::new(self.clone(), service, Ok(request), Ok)
    }

    /// One node: this one, or another that answers within so long.
    pub(crate) async fn node(mesh: &Mesh, node: EntityId, within: Duration) -> Option<Self> {
        if node == mesh.id() {
            return Some(Self { mesh: mesh.clone(), to: Some(Server::here(mesh)) });
        }
        let runtime = &*mesh.inner.runtime;
        let peer = rt::first(mesh.connect(node), rt::sleep_until(runtime, runtime.now() + within)).await;
        Some(Self::from(&peer.ok()?.ok()?))
    }
}

impl From<&Mesh> for Callee {
    fn from(mesh: &Mesh) -> Self {
        Self { mesh: mesh.clone(), to: None }
    }
}

impl From<&Peer> for Callee {
    fn from(peer: &Peer) -> Self {
        Self { mesh: peer.mesh(), to: Some(Server::far(peer.shared().clone())) }
    }
}

/// The services of one trait. Dropping it takes no more calls; those that run go on.
#[derive(Debug, Default)]
#[must_use = "the services end when this is dropped"]
pub struct ServedAll(Vec<Served>);

impl ServedAll {
    /// One more.
    pub fn add(&mut self, served: Served) {
        self.0.push(served);
    }

    /// As [`Served::drain`], for all of them together.
    pub async fn drain(self, limit: Duration) {
        let Some(runtime) = self.0.first().map(|first| first.runtime.clone()) else { return };
        let end = runtime.now() + limit;
        self.0.iter().for_each(Served::retire);
        for served in self.0 {
            served.drain(end.since(runtime.now())).await;
        }
    }
}
