//! A second log, which is only opened and closed.

use net_proto::replica::Voters;
use net_sdk::{Mesh, rt};

use super::super::latecomers::OTHER;
use super::{LOOK, User};

impl User {
    /// Has it open for as long as that is asked for, if it is now.
    pub(super) async fn keeps_other(&self, mesh: &Mesh) {
        let asked = || self.truth.of(self.node, |it| it.opens_other.clone());
        let opening = match asked() {
            Some(Voters::Any(count)) => mesh.log(OTHER).replicas(count),
            Some(Voters::These(nodes)) => mesh.log(OTHER).voters(nodes),
            Some(Voters::Existing) | None => return,
        };
        let log = match opening.open().await {
            Ok(log) => log,
            Err(error) => return self.fails(error),
        };
        self.truth.of(self.node, |it| it.other = log.status().log);
        while asked().is_some() {
            self.truth.of(self.node, |it| it.prelude = Some((OTHER, log.status())));
            rt::sleep(LOOK).await;
        }
        log.close().await;
        self.truth.of(self.node, |it| it.other = None);
    }
}
