//! How a node tells the mesh of its daemons, and of the kinds that it hosts.

use net_proto::handover::Terms;
use net_proto::mesh::index::Capabilities;
use net_proto::mesh::{Command, MeshPlane, UNASKED};

use crate::Mesh;
use crate::port::Port;

/// Announces tags as a part of the node, instead of those that it had.
pub(super) fn announce(mesh: &Mesh, part: &str, tags: &Capabilities) {
    let say = Command::Say { call: UNASKED, part: part.into(), body: tags.check().unwrap_or_default() };
    Port::<MeshPlane>::new(&mesh.inner.builtin).tell(say);
}

/// How many tags of its node a daemon takes: its own, and one for each channel and for its service.
pub(super) fn count(terms: &Terms) -> usize {
    terms.tags.len() + terms.publishes.len() + usize::from(terms.serves)
}
