//! A node that has just started does not know what the root of its mesh guards and has revoked. Any member could tell it that there is
//! nothing, so it waits for the one that its user chose: the sender of its invite.

use net_proto::mesh::{Command, Event, MeshPlane};
use net_proto::time::Duration;

use super::Inner;
use crate::port::Port;
use crate::rt;

/// If the sender is no neighbour so long after the start, it is taken to be away.
const AWAY: Duration = Duration::from_secs(3);
/// If it is one, nothing is offered for at most so long after the start: each neighbour that came before it may take 10 s.
const OFFERS: Duration = Duration::from_secs(60);
/// A revocation or a guard waits less: whom it is meant for may be the one that delays it.
const DECIDES: Duration = Duration::from_secs(5);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(20);

impl Inner {
    /// Waits until this node can tell who may use what it offers.
    pub(crate) async fn before_offering(&self) {
        self.catch_up(OFFERS).await;
    }

    /// Waits until it knows the grants and guards that it has to outdate, and whom to ask for a confirmation.
    pub(crate) async fn before_deciding(&self) {
        self.catch_up(DECIDES).await;
    }

    async fn catch_up(&self, most: Duration) {
        let Some((with, began)) = self.inviter else { return };
        while self.runtime.now() < began + most {
            let port = Port::<MeshPlane>::new(&self.builtin);
            // If the node has ended, whatever comes next says so.
            let Ok(Event::Compared { has_all, .. }) =
                port.call(|call| Command::Compared { call, with }).await
            else {
                return;
            };
            let now = self.runtime.now();
            if has_all.unwrap_or(now >= began + AWAY) {
                return;
            }
            rt::sleep_until(&*self.runtime, now + LOOK).await;
        }
    }
}
