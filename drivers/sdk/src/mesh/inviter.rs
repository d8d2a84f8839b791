//! A node that starts does not know what the root of its mesh guards and has revoked. Any member could tell it that there is nothing, so it
//! learns from the one that its user chose: the sender of its invite. Until then the application has no [`Mesh`], and so can offer nothing.
//! Without a root only the node's own guards make revocations matter, so it is the first of them that waits.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use net_proto::authority::Right;
use net_proto::identity::EntityId;
use net_proto::mesh::{Command, Event, MeshPlane};
use net_proto::time::{Duration, Instant};
use net_shell::hub::PeerShared;

use super::{Inner, Mesh};
use crate::port::Port;
use crate::{Result, rt};

/// If the sender is no neighbour so long after it was dialled, it is taken to be away.
const AWAY: Duration = Duration::from_secs(3);
/// If it is one, it has so long.
const MOST: Duration = Duration::from_secs(60);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(20);

/// The sender of a node's invite.
pub(crate) struct Inviter {
    id: EntityId,
    /// When it was first dialled. The node reads its directory before, which may take any time.
    began: OnceLock<Instant>,
    /// It has told all, or is not waited for any longer.
    is_settled: AtomicBool,
}

impl Inviter {
    pub(crate) const fn new(id: EntityId) -> Self {
        Self { id, began: OnceLock::new(), is_settled: AtomicBool::new(false) }
    }

    /// It is dialled from now on.
    pub(crate) fn begin(&self, now: Instant) {
        _ = self.began.set(now);
    }
}

/// When a node knew who is revoked, and for each of its peers whether it was a member then.
pub(crate) struct CaughtUp {
    at: Instant,
    members: BTreeMap<EntityId, bool>,
}

impl Mesh {
    /// Waits until this node has all that the sender of its invite knows of the mesh, unless that is away. It does so only once.
    pub(crate) async fn catch_up(&self) -> Result<()> {
        let (node, port) = (&self.inner, Port::<MeshPlane>::new(&self.inner.builtin));
        let Some(Inviter { id, began, is_settled }) = &node.inviter else { return Ok(()) };
        let (with, began) = (*id, *began.get_or_init(|| node.runtime.now()));
        if is_settled.load(Ordering::Relaxed) || node.runtime.now() >= began + MOST {
            return Ok(());
        }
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
                is_settled.store(true, Ordering::Relaxed);
                return Ok(());
            }
            rt::sleep_until(&*node.runtime, now + LOOK).await;
        };
        is_settled.store(true, Ordering::Relaxed);
        if self.mesh_id().root().is_none() {
            return Ok(());
        }
        _ = node.caught_up.set(self.members_at(at).await?);
        Ok(())
    }

    /// Which peers are members, by what this node has known since then.
    pub(crate) async fn members_at(&self, at: Instant) -> Result<CaughtUp> {
        let peers: Vec<_> = self.inner.hub.peers().iter().map(|peer| peer.entity).collect();
        let mut members = BTreeMap::new();
        for id in peers {
            members.insert(id, self.may(id, Right::Join, "").await?.is_ok());
        }
        Ok(CaughtUp { at, members })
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
