//! What a node with daemons can be asked by those who look at them or operate them, and what it answers.

use net_proto::handover::{DaemonId, Failure};
use net_proto::identity::EntityId;
use serde::{Deserialize, Serialize};

use super::{About, Line, Verdicts};

/// The service for those who look at daemons or operate them. `docs/protocol/handover.md` has the JSON.
pub(super) const ORDERS: &str = "net/daemons/1";
/// Most daemons in an [`Order::Later`].
pub(super) const MAX_COMPARED: usize = 1024;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Order {
    List,
    /// Those that were given away, and whose image is still here.
    Kept,
    Why(DaemonId),
    /// To the best node, if none is named.
    Move(DaemonId, Option<EntityId>),
    Stop(DaemonId),
    Lines(DaemonId),
    /// Whether this node runs a daemon that has a standby.
    Find(DaemonId),
    /// The same once a majority has answered: a leader takes a moment to notice that it has none.
    Confirm(DaemonId),
    /// Become a member of such a daemon.
    Enlist(Posting),
    /// Whether this node is a member of such a daemon whose log had this number before a recovery.
    Recovered(DaemonId, u64),
    /// Of which of these daemons this node has stored a higher epoch.
    Later(Vec<(DaemonId, u64)>),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Daemons(Vec<About>),
    Kept(Vec<(DaemonId, String)>),
    Verdicts(Verdicts),
    Moved(EntityId),
    Stopped,
    Lines(Vec<Line>),
    /// It does: the daemon's name, and a position that its log has reached.
    Leads(String, u64),
    /// It is becoming a member, and will after each of its starts.
    Enlisted,
    /// It is: the node on which that log was recovered, and the grants that it had.
    Recovered(EntityId, Vec<Vec<u8>>),
    Later(Vec<DaemonId>),
    /// Nothing happened: it does not run here.
    Elsewhere,
    NotOperator,
    Failed(EntityId, Failure),
    Unplaced(Vec<(EntityId, Failure)>),
}

/// A [`Joining`](super::plan::Joining) as it is sent, and kept by the host.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Posting {
    /// Only its name and its terms count.
    pub title: Vec<u8>,
    pub voters: usize,
    pub founders: Option<Vec<EntityId>>,
    #[serde(default, rename = "without", skip_serializing_if = "Vec::is_empty")]
    pub dead: Vec<EntityId>,
    pub keep: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_posting_speaks_of_dead_nodes_only_if_there_are_some() {
        let plain = r#"{"title":[],"voters":3,"founders":null,"keep":1}"#;
        let mut posting: Posting = serde_json::from_str(plain).unwrap();
        assert_eq!(serde_json::to_string(&posting).unwrap(), plain);
        posting.dead.push(crate::Identity::from_seed(&[7; 32]).id());
        let json = serde_json::to_string(&posting).unwrap();
        assert!(json.contains(r#""without":["#), "{json}");
        assert_eq!(serde_json::from_str::<Posting>(&json).unwrap().dead, posting.dead);
    }
}
