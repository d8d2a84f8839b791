//! Voids whose issuer the mesh has forgotten. What he passed on counts without him, so what he revoked has to stay so.

use alloc::collections::BTreeMap;

use super::Over;
use crate::identity::EntityId;
use crate::statement::Micros;

/// Most issuers that are remembered,
const MAX_ISSUERS: usize = 512;
/// and most voids of each, beside one for everything.
const MAX_EACH: usize = 128;

#[derive(Clone, Debug, Default)]
pub(super) struct Orphans(BTreeMap<EntityId, Gone>);

#[derive(Clone, Debug)]
struct Gone {
    /// Who is least gives way: whether a grant here rested on him, and the serial of his first void.
    rank: (bool, Micros),
    voids: BTreeMap<Over, Micros>,
}

impl Orphans {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Until when somebody revoked this.
    pub(super) fn get(&self, by: &EntityId, over: &Over) -> Option<&Micros> {
        self.0.get(by)?.voids.get(over)
    }

    /// Keeps a void. `true`: an older one gave way, and all ends in its place that he granted until then.
    pub(super) fn keep(&mut self, by: EntityId, over: Over, serial: Micros, matters: bool) -> bool {
        let gone = self.0.entry(by).or_insert(Gone { rank: (matters, serial), voids: BTreeMap::new() });
        gone.rank.0 |= matters;
        gone.note(over, serial);
        let single = || gone.voids.iter().filter(|(over, _)| **over != Over::Everything);
        let oldest =
            single().map(|(over, serial)| (*serial, *over)).min().filter(|_| single().count() > MAX_EACH);
        if let Some((serial, over)) = oldest {
            gone.voids.remove(&over);
            gone.note(Over::Everything, serial);
        }
        if self.0.len() > MAX_ISSUERS
            && let Some((_, least)) = self.0.iter().map(|(id, gone)| (gone.rank, *id)).min()
        {
            self.0.remove(&least);
        }
        oldest.is_some()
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
            assert_eq!(all.keep(id(0), Over::Node(id(n)), 7 + n as u64, true), n == MAX_EACH);
        }
        for n in 1..=MAX_ISSUERS {
            all.keep(id(n), Over::Everything, 1000, false);
        }
        assert_eq!((all.0.len(), all.get(&id(0), &Over::Everything)), (MAX_ISSUERS, Some(&7)));
    }
}
