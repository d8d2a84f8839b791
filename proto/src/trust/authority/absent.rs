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
