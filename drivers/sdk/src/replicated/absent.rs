//! Voters that stay away, and nodes that were named for a vote and never came. Nothing replaces them without a call, and the log looks well until one more fails.

use std::collections::BTreeMap;
use std::time::Duration;

use net_proto::identity::EntityId;
use net_proto::replica::Status;
use net_proto::time::Instant;

/// A restart takes less.
const FIRST: Duration = Duration::from_secs(60);
/// Between two warnings.
const AGAIN: Duration = Duration::from_secs(3_600);

/// When to warn of each such node that is not heard.
#[derive(Default)]
pub(super) struct Absent(BTreeMap<EntityId, Instant>);

impl Absent {
    /// Warns of those whose time has come. When to look again, if the status stays as it is.
    pub fn look(&mut self, now: Instant, log: &str, status: &Status) -> Option<Instant> {
        let absent = status.members.iter().filter(|it| (it.votes || it.is_to_vote) && !it.is_heard);
        for voter in self.due(now, absent.map(|it| it.node)) {
            if status.voters().all(|it| it != voter) {
                tracing::warn!(
                    %log, node = %voter,
                    "a node that is to vote stays away. Voters that were left out keep their votes for so long, also with a full disk: open the log there, or name the voters with `members`"
                );
                continue;
            }
            let learners = status.members.iter().filter(|it| !it.votes && it.is_heard);
            let learners = Vec::from_iter(learners.map(|it| it.node.to_string()));
            tracing::warn!(
                %log, %voter, ?learners,
                "a voter stays away. If it is gone, or is a new node after the loss of its directory, name the voters with `members`"
            );
        }
        self.0.values().min().copied()
    }

    fn due(&mut self, now: Instant, absent: impl Iterator<Item = EntityId>) -> Vec<EntityId> {
        self.0 = absent.map(|node| (node, self.0.get(&node).copied().unwrap_or(now + FIRST))).collect();
        let due = Vec::from_iter(self.0.iter().filter(|(_, at)| **at <= now).map(|(node, _)| *node));
        self.0.extend(due.iter().map(|node| (*node, now + AGAIN)));
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_is_named_after_a_minute_without_a_break_and_then_each_hour() {
        let mut absent = Absent::default();
        let is_named = |second: &u64| {
            let away = (*second != 59).then_some(EntityId([1; 32]));
            !absent.due(Instant::ZERO + Duration::from_secs(*second), away.into_iter()).is_empty()
        };
        assert_eq!(Vec::from_iter((0..4_000).filter(is_named)), [120, 3_720]);
    }
}
