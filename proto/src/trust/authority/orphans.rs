//! Voids for which the book had no room when the mesh forgot their issuer. What he passed on counts without him, so what he revoked
//! has to stay so: where memory ends, more is revoked, never less.

use alloc::collections::BTreeMap;

use super::Over;
use crate::identity::EntityId;
use crate::statement::Micros;

/// Most issuers whose voids are remembered one by one,
const MAX_ISSUERS: usize = 512;
/// and most voids of each, beside one for everything.
const MAX_EACH: usize = 128;
/// Most further issuers: of each all is over that he granted until his last void.
const MAX_ENDED: usize = 1 << 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Orphans {
    exact: BTreeMap<EntityId, Gone>,
    ended: BTreeMap<EntityId, Micros>,
    /// When the last void was said whose issuer is in neither.
    nameless: Option<Micros>,
}

#[derive(Clone, Debug)]
struct Gone {
    /// Who is least gives way: whether a grant here rested on him, and the serial of his first void.
    rank: (bool, Micros),
    voids: BTreeMap<Over, Micros>,
}

impl Orphans {
    pub(super) fn is_empty(&self) -> bool {
        self.exact.is_empty()
    }

    /// Until when somebody revoked this.
    pub(super) fn get(&self, by: &EntityId, over: &Over) -> Option<&Micros> {
        let ended = self.ended.get(by).filter(|_| *over == Over::Everything);
        self.exact.get(by).and_then(|gone| gone.voids.get(over)).max(ended)
    }

    /// Whether what somebody passed on then may have been revoked by a void of which not even the issuer is known any more.
    pub(super) fn doubts(&self, serial: Micros) -> bool {
        self.nameless.is_some_and(|until| serial <= until)
    }

    /// Keeps a void. `latest`: no grant had a later serial that counted when it was heard. `true`: something gave way, and more has
    /// ended in its place, on which an answer may rest.
    pub(super) fn keep(
        &mut self,
        by: EntityId,
        over: Over,
        serial: Micros,
        latest: Micros,
        matters: bool,
    ) -> bool {
        let gone = self.exact.entry(by).or_insert(Gone { rank: (matters, serial), voids: BTreeMap::new() });
        gone.rank.0 |= matters;
        gone.note(over, serial);
        let single = || gone.voids.iter().filter(|(over, _)| **over != Over::Everything);
        let oldest =
            single().map(|(over, serial)| (*serial, *over)).min().filter(|_| single().count() > MAX_EACH);
        if let Some((serial, over)) = oldest {
            gone.voids.remove(&over);
            gone.note(Over::Everything, serial);
        }
        if self.exact.len() > MAX_ISSUERS
            && let Some((_, least)) = self.exact.iter().map(|(id, gone)| (gone.rank, *id)).min()
            && let Some(last) = self.exact.remove(&least).and_then(|gone| gone.voids.into_values().max())
        {
            self.end(least, last, latest);
            return true;
        }
        oldest.is_some() && matters
    }

    fn end(&mut self, by: EntityId, last: Micros, latest: Micros) {
        if self.ended.len() < MAX_ENDED || self.ended.contains_key(&by) {
            let until = self.ended.entry(by).or_default();
            *until = last.max(*until);
        } else {
            // Nobody ends what others will sign, whatever date he chose.
            self.nameless = self.nameless.max(Some(last.min(latest)));
        }
    }
}

impl Gone {
    fn note(&mut self, over: Over, serial: Micros) {
        let until = self.voids.entry(over).or_default();
        *until = serial.max(*until);
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    fn id(n: usize) -> EntityId {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&(n as u64).to_le_bytes());
        EntityId(id)
    }

    #[test]
    fn too_many_voids_end_older_grants_and_strangers_give_way_first() {
        let mut all = Orphans::default();
        for n in 0..=MAX_EACH {
            assert_eq!(all.keep(id(0), Over::Node(id(n)), 7 + n as u64, 2000, true), n == MAX_EACH);
        }
        for n in 1..=MAX_ISSUERS {
            all.keep(id(n), Over::Grant([0; 16]), 1000, 2000, false);
        }
        assert_eq!((all.exact.len(), all.get(&id(0), &Over::Everything)), (MAX_ISSUERS, Some(&7)));
        let ended = (1..=MAX_ISSUERS).filter(|n| !all.exact.contains_key(&id(*n)));
        let ended: Vec<_> = ended.map(|n| all.get(&id(n), &Over::Everything)).collect();
        assert_eq!(ended, [Some(&1000)], "what he revoked is among all that he granted");
    }

    #[test]
    fn when_no_issuer_has_room_all_is_in_doubt_but_what_is_passed_on_later() {
        let mut all = Orphans::default();
        (0..MAX_ENDED).for_each(|n| all.end(id(n), 1000, 2000));
        assert!(!all.doubts(0));
        all.end(id(MAX_ENDED), Micros::MAX, 2000);
        assert_eq!((all.ended.len(), all.doubts(2000), all.doubts(2001)), (MAX_ENDED, true, false));
    }
}
