//! Rights of a node for which something is done while it is away: who does that keeps its grants.

use alloc::vec::Vec;

use super::ask::Asker;
use super::{Authority, Grant, No, Right};
use crate::identity::EntityId;
use crate::statement::Micros;

impl Authority {
    /// What a node has shown since it connected, and what was told of it.
    pub fn grants_of(&self, who: &EntityId) -> Vec<&Grant> {
        self.all(who, None)
    }

    /// Whether this node takes what another one has sent under a name. That may have left, and `joined` may have been renewed before: other
    /// subnets learn of a renewal only in a handshake.
    pub(crate) fn takes_from(
        &self,
        now: Micros,
        who: &EntityId,
        name: &str,
        joined: Option<&Grant>,
    ) -> Result<Micros, No> {
        let mut all = self.all(who, joined);
        all.extend(self.departed.iter().filter(|(id, _)| id == who).flat_map(|(_, grants)| grants));
        Asker { authority: self, now, who, shown: &all }.may(Right::Host, name)
    }

    /// As [`Self::may`], with grants that were kept, and whose signatures [were checked](Grant::is_signed).
    pub fn may_by(
        &self,
        now: Micros,
        who: &EntityId,
        right: Right,
        name: &str,
        kept: &[Grant],
    ) -> Result<Micros, No> {
        let mut all = self.all(who, None);
        all.extend(kept);
        Asker { authority: self, now, who, shown: &all }.may(right, name)
    }
}
