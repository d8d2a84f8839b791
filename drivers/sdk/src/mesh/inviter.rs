//! A node that starts does not know what the root of its mesh guards and has revoked. Any member could tell it that there is nothing, so it
//! learns from the one that its user chose: the sender of its invite. Until then the application has no [`Mesh`], and so can offer nothing.

use std::collections::BTreeMap;

use net_proto::authority::Right;
use net_proto::identity::EntityId;
use net_proto::mesh::{Command, Event, MeshPlane};
use net_proto::time::{Duration, Instant};
use net_shell::hub::PeerShared;

use super::{Inner, Mesh};
use crate::port::Port;
use crate::{Result, rt};

/// If the sender is no neighbour so long after the start, it is taken to be away.
const AWAY: Duration = Duration::from_secs(3);
/// If it is one, it has so long.
const MOST: Duration = Duration::from_secs(60);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(20);

/// When a node knew who is revoked, and for each of its peers whether it was a member then.
pub(crate) struct CaughtUp {
    at: Instant,
    members: BTreeMap<EntityId, bool>,
}

impl Mesh {
    /// Waits until this node has all that another one knows of the mesh, unless that is away.
    pub(crate) async fn catch_up(&self, with: EntityId) -> Result<()> {
        let (node, port) = (&self.inner, Port::<MeshPlane>::new(&self.inner.builtin));
        let began = node.runtime.now();
        let at = loop {
            let answer = port.call(|call| Command::CatchUp { call, with }).await?;
            let now = node.runtime.now();
            let most = match answer {
                Event::Compared { has_all: Some(true), .. } => break now,
                Event::Compared { has_all: Some(false), .. } => MOST,
                _ => AWAY,
            };
            if now >= began + most {
                tracing::warn!(%with, "the node starts without knowing what the sender of its invite knows to be guarded and revoked");
                return Ok(());
            }
            rt::sleep_until(&*node.runtime, now + LOOK).await;
        };
        let peers: Vec<_> = node.hub.peers().iter().map(|peer| peer.entity).collect();
        let mut members = BTreeMap::new();
        for id in peers {
            members.insert(id, self.may(id, Right::Join, "").await?.is_ok());
        }
        _ = node.caught_up.set(CaughtUp { at, members });
        Ok(())
    }
}

impl Inner {
    /// Whether a peer was let in before this node knew who is revoked, and was no member then or had left: its streams are
    /// for nobody.
    pub(crate) fn slipped_in(&self, peer: &PeerShared) -> bool {
        let Some(then) = self.caught_up.get().filter(|then| peer.since <= then.at) else { return false };
        then.members.get(&peer.entity).map_or_else(|| peer.down().is_some(), |is_member| !is_member)
    }
}
