//! What a witness has noted of those who are about to found a replicated log, and for how long it keeps that.

use std::collections::BTreeMap;

use net_proto::identity::EntityId;

/// A note is kept for so many looks at which its node can be reached,
const LOOKS: u8 = 60;
/// and for so many once the tag is here, in which that gets to the others.
const LOOKS_WITH_TAG: u8 = 10;
/// Most notes of one node, and of all. Further ones have only their tags.
const MOST: (usize, usize) = (2_048, 16_384);

/// Who may be about to found which names. A task looks after them unless there are none.
#[derive(Debug, Default)]
pub(crate) struct Notes(pub(crate) BTreeMap<EntityId, BTreeMap<String, Note>>);

#[derive(Debug)]
pub(crate) struct Note {
    has_tag: bool,
    looks_left: u8,
}

impl Note {
    pub(crate) fn new(has_tag: bool) -> Self {
        Self { has_tag, looks_left: if has_tag { LOOKS_WITH_TAG } else { LOOKS } }
    }

    /// Looks at it once more. Whether it is kept.
    pub(crate) fn stays(&mut self, has_tag: bool, is_lost: bool) -> bool {
        match (self.has_tag, has_tag) {
            // The log was closed.
            (true, false) => return false,
            (false, true) => *self = Self::new(true),
            (false, false) if is_lost => {}
            _ => self.looks_left = self.looks_left.saturating_sub(1),
        }
        self.looks_left > 0
    }
}

impl Notes {
    pub(crate) fn add(&mut self, by: EntityId, name: &str, note: Note) {
        let has_room = |own: &BTreeMap<_, _>| own.len() < MOST.0;
        if let Some(old) = self.0.get_mut(&by).and_then(|own| own.get_mut(name)) {
            *old = note;
        } else if self.0.get(&by).is_none_or(has_room)
            && self.0.values().map(BTreeMap::len).sum::<usize>() < MOST.1
        {
            self.0.entry(by).or_default().insert(name.into(), note);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_cannot_take_all_the_room_and_all_together_not_more() {
        let mut notes = Notes::default();
        for node in 0..10 {
            (0..=MOST.0).for_each(|n| notes.add(EntityId([node; 32]), &n.to_string(), Note::new(false)));
        }
        assert_eq!(notes.0.values().map(BTreeMap::len).collect::<Vec<_>>(), [MOST.0; MOST.1 / MOST.0]);
    }
}
