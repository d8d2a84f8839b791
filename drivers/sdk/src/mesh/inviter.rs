//! A node that starts does not know what the root of its mesh guards and has revoked. Any member could tell it that there is nothing, so it
//! learns from the one that its user chose: the sender of its invite. Until then the application has no [`Mesh`], and so can offer nothing.

use std::collections::BTreeSet;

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

/// When a node knew who is revoked, and which of its peers were members then.
pub(crate) struct CaughtUp {
    at: Instant,
    members: BTreeSet<EntityId>,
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
        let mut members = BTreeSet::new();
        for id in peers {
            if self.may(id, Right::Join, "").await?.is_ok() {
                members.insert(id);
            }
        }
        _ = node.caught_up.set(CaughtUp { at, members });
        Ok(())
    }
}

impl Inner {
    /// Whether a peer that is gone was let in before this node knew who is revoked, and was no member then or had left: its streams are
    /// for nobody.
    pub(crate) fn slipped_in(&self, peer: &PeerShared) -> bool {
        let is_early = |then: &CaughtUp| peer.since <= then.at && !then.members.contains(&peer.entity);
        self.caught_up.get().is_some_and(is_early) && peer.down().is_some()
    }
}
