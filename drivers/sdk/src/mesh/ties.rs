//! Nodes to which this one stays connected. All who want that of the same node share one task, so a node that is away is dialled once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use net_proto::identity::EntityId;
use net_proto::time::Duration;

use super::Mesh;
use crate::{places, rt};

/// After a dial has failed, and after an association has begun, no other dial begins for so long.
const AGAIN: Duration = Duration::from_millis(500);

/// The ties of a node.
#[derive(Default)]
pub(crate) struct Ties(Mutex<BTreeMap<EntityId, Weak<Tie>>>);

/// While it is there, another node is dialled whenever it is not connected. It keeps this one running.
pub(crate) struct Tie(rt::Task<()>);

impl Drop for Tie {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Mesh {
    /// Stays connected to a node.
    pub(crate) fn tie(&self, to: EntityId) -> Arc<Tie> {
        let mut all = self.inner.ties.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(tie) = all.get(&to).and_then(Weak::upgrade) {
            return tie;
        }
        let tie = Arc::new(Tie(rt::spawn_on(self.rt(), stay(self.clone(), to))));
        all.retain(|_, tie| tie.strong_count() > 0);
        all.insert(to, Arc::downgrade(&tie));
        tie
    }
}

async fn stay(mesh: Mesh, to: EntityId) {
    let (hub, runtime) = (&mesh.inner.hub, &*mesh.inner.runtime);
    loop {
        if let Some(peer) = hub.peer(&to).filter(|peer| peer.is_wanted() && peer.down().is_none()) {
            peer.closed().await;
            rt::sleep_until(runtime, peer.since + AGAIN).await;
        } else if mesh.connect_now(&places::by_id(to)).await.is_err() {
            rt::sleep_until(runtime, runtime.now() + AGAIN).await;
        }
    }
}
