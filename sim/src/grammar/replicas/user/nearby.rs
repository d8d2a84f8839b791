//! A reader that asks for the log while another part of its program is still opening that.

use std::future::pending;

use net_sdk::log::LogError;
use net_sdk::{Mesh, ReplicatedLog, ReplicatedLogBuilder, rt};

use super::super::marks::EARLY;
use super::{Ended, LOOK, User, both};
use crate::sometimes;

impl User {
    /// Opens the log. The reader comes second and ends with that, so it never makes the node a learner.
    pub(super) async fn opens_beside_reader(
        &self,
        mesh: &Mesh,
        log: ReplicatedLogBuilder,
    ) -> Result<ReplicatedLog, LogError> {
        let mut opened = Err(LogError::Closed);
        let opens = async {
            opened = log.open().await;
            Ok(())
        };
        _ = both(opens, self.comes_early(mesh)).await;
        opened
    }

    /// It may get a copy that has no leader yet, but none that lacks what it has shown.
    async fn comes_early(&self, mesh: &Mesh) -> Ended {
        let last = loop {
            if let Ok(Ok(log)) = rt::timeout(LOOK / 4, mesh.log("orders").nearby()).await {
                break log.last();
            }
            rt::sleep(LOOK / 4).await;
        };
        sometimes!(EARLY);
        if let Some(reached) = self.truth.of(self.node, |it| it.reached).filter(|reached| last < *reached) {
            self.judge(Err(format!("kept: it had read {reached}, and the log nearby ends at {last}")));
        }
        pending().await
    }
}
