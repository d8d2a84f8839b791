//! How long it is worth to look again for a node that the mesh does not show: who has just started hears of others within moments.

use net_proto::time::{Duration, Instant};

use super::Inner;
use crate::rt;

/// Who has joined a mesh hears within this time who is in it,
const NEWS: Duration = Duration::from_secs(3);
/// and looks so often.
const LOOK: Duration = Duration::from_millis(100);

/// Of one who looked in vain.
pub(crate) struct News {
    /// The sender of the invite is being dialled.
    joins: bool,
    until: Option<Instant>,
    /// It has not waited yet.
    is_new: bool,
}

impl News {
    pub(crate) fn of(node: &Inner) -> Self {
        Self { joins: !node.joined.is_closed(), until: node.hears.map(|began| began + NEWS), is_new: true }
    }

    /// Waits for a moment, until `end` at most. `false`: nothing more is to be expected.
    pub(crate) async fn wait(&mut self, node: &Inner, end: Instant) -> bool {
        let now = node.runtime.now();
        let reached = node.hub.peers().iter().map(|peer| peer.since).min();
        // The time counts from when it reached the first of them, which may have taken long.
        if let Some(reached) = reached.filter(|_| self.is_new) {
            self.until = self.until.map(|until| until.max(reached + NEWS));
        }
        self.is_new = false;
        // Nobody brings news to who knows nobody. Who was here before finds others by itself.
        let knows = node.returns || reached.is_some();
        let is_new = self.until.is_some_and(|until| now < until);
        if !(self.joins || knows && is_new) {
            return false;
        }
        // Whoever sent the invite may be away, and others be found meanwhile.
        let pause = rt::sleep_until(&*node.runtime, (now + LOOK).min(end));
        if !self.joins {
            pause.await;
        } else if rt::first(node.joined.recv(), pause).await.is_ok() {
            self.joins = false;
            self.until = self.until.map(|_| node.runtime.now() + NEWS);
        }
        true
    }
}
