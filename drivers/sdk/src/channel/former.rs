//! What a subscription remembers of channels that it does not read now, in case they come back.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use net_proto::identity::EntityId;

use super::follow::{Key, Stands};
use crate::rt::Instant;

/// So many are remembered, or as many as its cursor brought.
const MOST: usize = 4096;

/// How far a subscription has got with a channel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// Since when it has known the channel, unless it was admitted since.
    pub met: Option<Instant>,
    /// Where it stands behind all that came, the backlog included.
    pub stands: Stands,
}

pub(super) struct Former {
    /// Each with its number, in the order in which they ended.
    all: BTreeMap<Key, (u64, Progress)>,
    ended: u64,
}

impl Former {
    /// Those of a cursor.
    pub fn new(places: BTreeMap<Key, Stands>) -> Self {
        let all = places.into_iter().map(|(key, stands)| (key, (0, Progress { met: None, stands })));
        Self { all: all.collect(), ended: 0 }
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    pub fn has(&self, key: &Key) -> bool {
        self.all.contains_key(key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Progress)> {
        self.all.iter().map(|(key, (_, progress))| (key, progress))
    }

    /// A channel is read, again or for the first time.
    pub fn take(&mut self, key: &Key) -> Progress {
        self.all.remove(key).map(|(_, progress)| progress).unwrap_or_default()
    }

    /// It is not read any more. Without room the oldest gives way of the publisher that has most: so one that opens channel after channel
    /// does not push out those of others.
    pub fn put(&mut self, key: Key, progress: Progress) {
        self.ended += 1;
        self.all.insert(key, (self.ended, progress));
        if self.all.len() <= MOST {
            return;
        }
        let mut counts = BTreeMap::<EntityId, usize>::new();
        for (publisher, _) in self.all.keys() {
            *counts.entry(*publisher).or_default() += 1;
        }
        let first = self.all.iter().max_by_key(|(key, (ended, _))| (counts.get(&key.0), Reverse(*ended)));
        if let Some(key) = first.map(|(key, _)| key.clone()) {
            self.all.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use net_proto::bus::Position;

    use super::*;

    fn key(publisher: usize, channel: usize) -> Key {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&(publisher as u64).to_le_bytes());
        (EntityId(id), channel.to_string().into())
    }

    #[test]
    fn a_publisher_of_ever_new_channels_pushes_out_its_own_oldest() {
        let stands = Stands::behind(Position::new(5, 7));
        let mut former = Former::new([(key(1, 0), stands)].into());
        for channel in 0..MOST + 9 {
            former.put(key(2, channel), Progress::default());
        }
        assert_eq!(former.count(), MOST);
        assert!(!former.has(&key(2, 9)) && former.has(&key(2, 10)));
        assert_eq!(former.take(&key(1, 0)), Progress { met: None, stands });
        assert!(!former.has(&key(1, 0)));
    }

    #[test]
    fn of_ever_new_publishers_the_latest_are_remembered() {
        let mut former = Former::new(BTreeMap::new());
        for publisher in 0..MOST + 10 {
            former.put(key(publisher, 0), Progress::default());
        }
        assert_eq!(former.count(), MOST);
        assert!(!former.has(&key(9, 0)) && former.has(&key(10, 0)));
    }
}
