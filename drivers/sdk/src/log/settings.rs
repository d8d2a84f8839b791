//! How the copy of a replicated log is to be opened.

use std::time::Duration;

use net_proto::identity::EntityId;
use net_proto::replica::{Keeping, Timeouts, Voters};

/// All that a [builder](crate::ReplicatedLogBuilder) can be told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub keeping: Keeping,
    pub voters: Voters,
    pub silence: Duration,
    pub timeouts: Timeouts,
    pub near: Option<String>,
    pub exists: bool,
    pub is_learner: bool,
    pub is_on_trial: bool,
    /// No founding waits for these.
    pub dead: Vec<EntityId>,
}
