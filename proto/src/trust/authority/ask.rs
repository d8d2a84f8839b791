//! Somebody asks, and shows what it has: the tests of `docs/protocol/authority.md`, in their order.

use alloc::string::String;
use alloc::vec::Vec;

use super::guard::{Guard, covers};
use super::{Authority, Grant, GrantSays, MAX_LEFT, No, Over, Right, grant, void};
use crate::codec::Wire;
use crate::identity::EntityId;
use crate::statement::{Micros, SKEW, Slot, Statement};

/// Names of a node that are looked at where something is open to its names.
const MAX_NAMES: usize = 256;

/// A statement of a grant, and what it says.
type Part = (Statement, GrantSays);

/// Where a void that brings a grant stands in line: below whom of those that the root named, and how far below. No date has a part in it.
pub(super) type Place = (EntityId, usize, Slot);

pub(super) struct Asker<'a> {
    pub(super) authority: &'a Authority,
    pub(super) now: Micros,
    pub(super) who: &'a EntityId,
    pub(super) shown: &'a [&'a Grant],
}

impl Asker<'_> {
    fn is_root(&self, id: &EntityId) -> bool {
        self.authority.root.as_ref() == Some(id)
    }

    /// Until when it may do this with a name, or with all of a pattern.
    pub(super) fn may(&self, right: Right, name: &str) -> Result<Micros, No> {
        let mut until = self.by_root(right, name)?;
        // Who is a member the root says alone.
        for (part, guard) in self.authority.own.decide(right, name).filter(|_| right != Right::Join) {
            if let Some((_, guard)) = guard {
                until = until.min(self.passes(guard, right, part, &|id| guard.guards.contains(id))?);
            }
        }
        Ok(until)
    }

    /// The same, as far as the root has a say in it.
    pub(super) fn by_root(&self, right: Right, name: &str) -> Result<Micros, No> {
        let Authority { root, rooted, .. } = self.authority;
        let mut until = Micros::MAX;
        if root.is_some() && !self.is_root(self.who) {
            until = self.granted(Right::Join, "", &|id| self.is_root(id))?;
        }
        if right == Right::Join {
            return Ok(until);
        }
        // Names are the root's to give.
        let bear = (0, Guard::unknown());
        let bear = (right == Right::Bear && root.is_some()).then_some(&bear);
        for (part, guard) in rooted.decide(right, name) {
            if let Some((since, guard)) = guard.or(bear) {
                let guards =
                    |id: &EntityId| guard.guards.contains(id) && !self.authority.is_struck(id, *since);
                until = until.min(self.passes(guard, right, part, &|id| self.is_root(id) || guards(id))?);
            }
        }
        Ok(until)
    }

    /// Until when a guard lets it in. `counts`: whose grants are worth something.
    fn passes(
        &self,
        guard: &Guard,
        right: Right,
        part: &str,
        counts: &dyn Fn(&EntityId) -> bool,
    ) -> Result<Micros, No> {
        if counts(self.who) || guard.open_to.iter().any(String::is_empty) {
            return Ok(Micros::MAX);
        }
        let bears = if right == Right::Bear { None } else { self.bears(&guard.open_to) };
        let mut granted = self.granted(right, part, counts);
        if right == Right::Host && self.authority.root.is_none() {
            // Nobody would look at its offers again when the grant ends.
            granted = granted.and(Err(No::NoRoot));
        }
        match (bears, granted) {
            (Some(bears), granted) => Ok(granted.map_or(bears, |granted| granted.max(bears))),
            (None, granted) => granted,
        }
    }

    /// Until when it may bear one of the names to which a guard is open.
    fn bears(&self, open_to: &[String]) -> Option<Micros> {
        // Without a root everybody bears what he says.
        self.authority.root?;
        // Anybody can make grants with hundreds of names, and each costs a look at all that he shows.
        let is_guarded = self.authority.rooted.speak_for(Right::Bear);
        let counts = |grant: &&&Grant| is_guarded || self.chain(grant, &|id| self.is_root(id)).is_ok();
        let named = self.shown.iter().filter(counts).flat_map(|grant| {
            grant.says().flat_map(|says| says.on(Right::Bear)).map(move |name| (*grant, name))
        });
        // What all statements of a grant and the guard have in common is the narrowest of their patterns.
        let mut common: Vec<_> =
            named.filter(|(_, name)| open_to.iter().any(|open| covers(open, name))).collect();
        if common.len() > MAX_NAMES {
            // A deputy can tell grants for anybody, with names that they do not give.
            let gives = |id: &EntityId| self.is_root(id) || is_guarded && self.authority.rooted.name(id);
            common.sort_by_cached_key(|(grant, name)| self.proves(grant, Right::Bear, name, &gives).is_err());
        }
        let common = common.into_iter().take(MAX_NAMES).map(|(_, name)| name);
        let all = open_to.iter().map(String::as_str).chain(common);
        all.filter_map(|name| self.may(Right::Bear, name).ok()).max()
    }

    /// What the best of its grants proves, or why the one does not that came furthest.
    fn granted(&self, right: Right, part: &str, counts: &dyn Fn(&EntityId) -> bool) -> Result<Micros, No> {
        let all = self.shown.iter().map(|grant| self.proves(grant, right, part, counts));
        let worth = |result: &Result<Micros, No>| match result {
            Ok(until) => (usize::MAX, *until),
            Err(no) => (No::ALL.iter().position(|other| other == no).unwrap_or_default(), 0),
        };
        all.max_by_key(worth).unwrap_or(Err(No::Missing))
    }

    /// The statements of a grant on which something can rest: from who asks up to somebody whose grants count.
    fn chain<'g>(&self, grant: &'g Grant, counts: &dyn Fn(&EntityId) -> bool) -> Result<&'g [Part], No> {
        let chain = grant.chain();
        if chain.first().is_none_or(|(_, says)| says.to != *self.who) {
            return Err(No::Stranger);
        }
        let end = chain.iter().position(|(said, _)| counts(&said.issuer)).ok_or(No::Untrusted)?;
        let chain = &chain[..=end];
        if chain.windows(2).any(|two| two[1].1.to != two[0].0.issuer) {
            return Err(No::Untrusted);
        }
        if chain.windows(2).any(|two| two[1].1.hops <= two[0].1.hops) && !planted!(HopsIgnored) {
            return Err(No::PassedOn);
        }
        Ok(chain)
    }

    fn proves(
        &self,
        grant: &Grant,
        right: Right,
        part: &str,
        counts: &dyn Fn(&EntityId) -> bool,
    ) -> Result<Micros, No> {
        let chain = self.chain(grant, counts)?;
        let gives = if planted!(LeafOnly) { &chain[..1] } else { chain };
        let has =
            |says: &GrantSays| says.gives(right, part) || planted!(WiderChild) && says.on(right).count() > 0;
        if !gives[0].1.gives(right, part) || !gives.iter().all(|(_, says)| has(says)) {
            return Err(No::Narrow);
        }
        if self.authority.is_revoked(chain) {
            return Err(No::Revoked);
        }
        if self.now == 0 {
            return Err(No::NoClock);
        }
        let skew = SKEW.as_micros() as u64;
        // Otherwise it could outlive a revocation. The root has nothing to gain, and its clock may be ahead.
        let early = |at: Micros| at > self.now.saturating_add(skew);
        if chain.iter().any(|(said, _)| early(said.serial) && !self.is_root(&said.issuer)) {
            return Err(No::Early);
        }
        let until = chain.iter().map(|(said, _)| grant::end(said).saturating_add(skew)).min().unwrap_or(0);
        if until <= self.now { Err(No::Expired) } else { Ok(until) }
    }
}

impl Authority {
    /// Whether the root revoked all that anybody had signed at that time. Its void for one deputy does less: what those below him signed
    /// counts again below his next grant.
    fn is_gone(&self, since: Micros) -> bool {
        self.root.is_some_and(|root| self.is_over(root, Over::Everything, since))
    }

    /// Whether somebody counts no more whom a guard of the root names since then. Its void for him asks for no date: the guard's may be ahead,
    /// and whoever revokes need not have heard of the guard.
    fn is_struck(&self, who: &EntityId, since: Micros) -> bool {
        let over =
            |root| self.is_over(root, Over::Node(*who), 0) || self.is_over(root, Over::Everything, since);
        self.root.is_some_and(over)
    }

    /// Whether a void counts by the grant that it brings: whoever says it may have passed on something by that, however long ago.
    ///
    /// If that grant is revoked, what the void ended could count again below another one. So such voids stay, but only a few for each
    /// whom the root named: he may have made any number of deputies, and chose the dates of all that they say.
    pub fn is_deputy(&self, said: &Statement) -> bool {
        let Ok(grant) = Grant::decode_exact(&said.body) else { return false };
        let Some(chain) = self.passes_on(&said.issuer, &grant) else { return false };
        let (top, says) = &chain[chain.len() - 1];
        if said.end() > void::last_end(top) || self.is_gone(said.serial) {
            return false;
        }
        let before = (says.to, 0, Slot([0; 16]))..(says.to, chain.len(), said.slot());
        // What a key in a guard of the root grants rests on nobody who admitted it, and members cannot make up such keys.
        let stays = !self.is_revoked(chain) || self.rooted.name(&said.issuer);
        planted!(DatedStays) || stays || self.line.range(before).nth(MAX_LEFT - 1).is_none()
    }

    /// The statements of a grant from somebody up to the root, if he may pass it on. There is at least one.
    pub(super) fn passes_on<'g>(&self, who: &EntityId, grant: &'g Grant) -> Option<&'g [Part]> {
        let asker = Asker { authority: self, now: 0, who, shown: &[] };
        let chain = asker.chain(grant, &|id| asker.is_root(id)).ok()?;
        (chain[0].1.hops > 0).then_some(chain)
    }

    /// Of a void. `None`: it brings no grant that may be passed on.
    pub(super) fn place(&self, said: &Statement) -> Option<Place> {
        let grant = Grant::decode_exact(&said.body).ok()?;
        let chain = self.passes_on(&said.issuer, &grant)?;
        Some((chain.last()?.1.to, chain.len(), said.slot()))
    }

    /// Whether a right of some node here may rest on what somebody passed on, below the root or a guard.
    pub(super) fn rests_on(&self, who: &EntityId) -> bool {
        let mut all = self.shown.values().flatten().chain(self.told.values());
        all.any(|grant| self.is_passed_on(grant, |by| by == who))
    }

    /// Whether a right here may rest on a grant that somebody like this passed on.
    pub(super) fn is_passed_on(&self, grant: &Grant, by: impl Fn(&EntityId) -> bool) -> bool {
        let issuers = || grant.chain().iter().map(|(said, _)| said.issuer);
        if issuers().count() < 2 || !issuers().any(|id| by(&id)) {
            return false;
        }
        let to = grant.to();
        let asker = Asker { authority: self, now: 0, who: &to, shown: &[] };
        // Whoever counts for one name may have passed on the right to another: that rests on those above him.
        issuers().filter(|id| self.decides(id)).any(|end| {
            let chain = asker.chain(grant, &|id| *id == end).unwrap_or_default();
            chain.len() > 1 && chain.iter().any(|(said, _)| by(&said.issuer))
        })
    }

    /// Whether somebody revoked this after the time that a serial says.
    fn is_over(&self, by: EntityId, over: Over, serial: Micros) -> bool {
        let names_it = matches!(over, Over::Grant(_));
        let until = self.voids.get(&(by, over)).max(self.orphans.get(&by, &over));
        until.is_some_and(|until| names_it || serial <= *until)
    }

    /// Whether a grant was revoked, for all guards that are known here.
    pub(crate) fn is_void(&self, grant: &Grant) -> bool {
        self.is_revoked(self.shortest(grant))
    }

    /// The statements of a grant on which all that it proves here rests.
    pub(super) fn shortest<'g>(&self, grant: &'g Grant) -> &'g [Part] {
        grant.chain().split_inclusive(|(said, _)| self.decides(&said.issuer)).next().unwrap_or_default()
    }

    /// Whether one of these statements was revoked: by the root, or by who signed it or one on which it rests.
    pub(super) fn is_revoked(&self, chain: &[Part]) -> bool {
        // Who passes on what the root gave brings that with his voids: they are never among the orphans.
        let in_doubt = |((top, _), below): (&Part, &[Part])| {
            Some(top.issuer) != self.root && below.iter().any(|(said, _)| self.orphans.doubts(said.serial))
        };
        chain.split_last().is_some_and(in_doubt)
            || !(self.voids.is_empty() && self.orphans.is_empty())
                && chain.iter().enumerate().any(|(at, (said, says))| {
                    let overs = Over::of(said, says);
                    let mut by =
                        self.root.into_iter().chain(chain[at..].iter().map(|(above, _)| above.issuer));
                    by.any(|by| overs.iter().any(|over| self.is_over(by, *over, said.serial)))
                })
    }
}
