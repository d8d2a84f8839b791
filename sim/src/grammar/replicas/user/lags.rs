//! What a leader says of members that lag, against what its own node has seen.

use net_sdk::{ReplicatedLog, rt};

use super::{Ended, LOOK, User};

impl User {
    /// A member lacks a record for at least as long as this node has known it to be committed.
    pub(super) async fn times_lags(self, log: ReplicatedLog) -> Ended {
        let mut seen = Vec::new();
        loop {
            let (now, status) = (rt::now(), log.status());
            seen.push((status.committed, now));
            for (lag, said) in status.members.iter().filter_map(|it| it.lag.zip(it.lag_time)) {
                let had = status.committed - lag;
                let first = seen.get(seen.partition_point(|(committed, _)| *committed <= had));
                if let Some(real) = first.map(|(_, then)| now.since(*then)).filter(|real| *real > said + LOOK)
                {
                    self.judge(Err(format!(
                        "lag: what a member lacks is said to be {said:?} old, not {real:?}"
                    )));
                }
            }
            rt::sleep(LOOK).await;
        }
    }
}
