//! Rights of a node for which something is done while it is away: who does that keeps its grants.

use alloc::vec::Vec;

use super::ask::Asker;
use super::{Authority, Grant, No, Right, grant};
use crate::identity::EntityId;
use crate::statement::{Micros, SKEW};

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

    /// At most so many of these grants, in their order. Their signatures [have to be checked](Grant::is_signed) before.
    ///
    /// A node that is away cannot show its own again, and others can tell any number for it. So a grant makes room only if no right is lost
    /// by that: it is over or revoked, or another one does all that it does. If none does, the last one has no room that its node does not
    /// show now.
    pub fn keep(&self, now: Micros, mut all: Vec<Grant>, most: usize) -> Vec<Grant> {
        while all.len() > most {
            let is_renewed = |at: &usize| {
                all.iter().enumerate().any(|(other, new)| other != *at && self.does_for(now, new, &all[*at]))
            };
            let spent = all.iter().position(|grant| self.is_spent(now, grant));
            let useless = spent.or_else(|| (0..all.len()).find(is_renewed));
            let unshown = || all.iter().rposition(|grant| !self.has(&grant.to(), grant));
            all.remove(useless.or_else(unshown).unwrap_or(all.len() - 1));
        }
        all
    }

    /// Whether a grant proves nothing any more.
    fn is_spent(&self, now: Micros, grant: &Grant) -> bool {
        let mut ends = self.shortest(grant).iter().map(|(said, _)| grant::end(said));
        self.is_void(grant) || ends.any(|end| end.saturating_add(SKEW.as_micros() as u64) <= now)
    }

    /// Whether a grant proves all that another one does, from now on and for as long. That takes more than a later end: it may be revoked,
    /// not hold yet, or rest on a grant that gives less.
    fn does_for(&self, now: Micros, new: &Grant, old: &Grant) -> bool {
        let latest = now.saturating_add(SKEW.as_micros() as u64);
        let mut parts = new.chain().iter().zip(old.chain());
        new.says().eq(old.says())
            && !self.is_revoked(new.chain())
            && parts.all(|((new, _), (old, _))| {
                let has_begun = new.serial <= latest || self.root == Some(new.issuer);
                new.issuer == old.issuer && has_begun && grant::end(new) >= grant::end(old)
            })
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

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::super::tests::{NOW, SECOND, authority, who};
    use super::super::{Over, void_in};
    use super::*;
    use crate::time::Duration;

    const HOUR: Duration = Duration::from_secs(3600);

    fn at(minute: u64) -> Micros {
        NOW + minute * 60 * SECOND
    }

    fn time(minute: u64) -> Duration {
        Duration::from_micros(at(minute))
    }

    /// The root lets node 2 read for an hour.
    fn reads(names: &str, minute: u64) -> Grant {
        who(1).grant(who(2).id()).read(names).ttl(HOUR).issue(time(minute)).unwrap()
    }

    #[test]
    fn neither_renewals_nor_grants_of_others_push_out_what_a_node_has_shown() {
        let keep =
            |minute, kept: &[Grant], new: Grant| authority().keep(at(minute), [kept, &[new]].concat(), 3);
        let mut kept = vec![reads("plant/*", 0)];
        for minute in 1..=20 {
            kept = keep(minute, &kept, reads("dock/*", minute));
        }
        kept = keep(20, &kept, who(7).grant(who(2).id()).join().issue(time(20)).unwrap());
        let full = kept.clone();
        assert_eq!(full[..2], [reads("plant/*", 0), reads("dock/*", 20)]);

        // A renewal has room all the same, and anything else when one is over.
        assert_eq!(keep(21, &full, reads("yard/*", 21)), full);
        assert!(keep(21, &full, reads("dock/*", 21)).contains(&reads("dock/*", 21)));
        assert_eq!(keep(60, &full, reads("yard/*", 60)), full, "it still counts for some seconds");
        assert_eq!(keep(61, &full, reads("yard/*", 61))[..2], full[1..]);
    }

    #[test]
    fn what_others_have_told_leaves_room_for_what_a_node_shows() {
        let told = |by| who(by).grant(who(2).id()).join().issue(time(0)).unwrap();
        let (shown, mut authority) = (reads("plant/*", 1), authority());
        authority.show(&who(2).id(), shown.clone());
        assert_eq!(authority.keep(at(2), vec![told(7), told(8), shown.clone()], 2), [told(7), shown]);
    }

    #[test]
    fn a_grant_does_not_give_way_to_a_later_one_that_proves_less() {
        let deputy = |names| who(1).grant(who(3).id()).read(names).hops(1).issue(time(0)).unwrap();
        let passed = |under: &Grant, minute| {
            who(3).grant(who(2).id()).read("plant/7").ttl(HOUR).under(under).issue(time(minute)).unwrap()
        };
        let (held, mut authority) = (deputy("plant/*"), authority());
        let (old, revoked) = (passed(&held, 0), passed(&held, 1));
        let void = void_in(authority.mesh(), &who(1), at(2), Over::Grant(revoked.name()), []).unwrap();
        authority.hear(at(2), &void);
        let early = passed(&held, 30);
        for new in [&revoked, &early] {
            assert_eq!(authority.keep(at(5), vec![old.clone(), new.clone()], 1), [passed(&held, 0)]);
        }
        let (new, other) = (passed(&held, 5), reads("dock/*", 5));
        assert_eq!(authority.keep(at(5), vec![old, new.clone()], 1), [new]);
        assert_eq!(
            authority.keep(at(5), vec![revoked, other.clone()], 1),
            [other],
            "a revoked one makes room"
        );
    }
}
