//! More appends with a name than a leader remembers, and more at a time than a member has under way.

use net_sdk::{ReplicatedLog, rt};

use super::super::errands::Crowd;
use super::super::marks::FORGOTTEN;
use super::{Ended, LOOK, User};
use crate::sometimes;

/// A member has 48 under way, and a leader remembers 1,024.
const AT_ONCE: usize = 110;
const ROUNDS: usize = 10;
const REPEATED: usize = 16;

impl User {
    pub(super) async fn crowds(self, log: ReplicatedLog) -> Ended {
        loop {
            rt::sleep(LOOK).await;
            match self.truth.of(self.node, |it| it.crowd) {
                None => continue,
                Some(Crowd::Names) => self.appends_many(&log).await?,
                Some(Crowd::Repeats) => {
                    for named in (0..REPEATED).filter_map(|_| self.truth.repeats(self.node)) {
                        let is_confirmed = self.appends_named(&log, &named).await?;
                        sometimes!(FORGOTTEN, is_confirmed);
                    }
                }
            }
            self.truth.of(self.node, |it| it.crowd = None);
        }
    }

    async fn appends_many(&self, log: &ReplicatedLog) -> Ended {
        for _ in 0..ROUNDS {
            let mut calls = Vec::new();
            for _ in 0..AT_ONCE {
                let named = self.truth.names(self.node, log.append_name(), 1);
                let (user, log) = (self.clone(), log.clone());
                calls.push(rt::spawn(async move { user.appends_named(&log, &named).await }));
            }
            for call in calls {
                call.await.map_err(|_| "a task is gone")??;
            }
        }
        Ok(())
    }
}
