//! The end of a log: who follows it hears what it will never get.

use alloc::vec::Vec;

use super::{Frame, Served, Serving, Spot, Topic, Why};

impl Serving {
    /// Forgets the events of a name, and tells whoever uses them.
    pub fn unhost(&mut self, name: &str) {
        self.close_disk(name);
        let Some(topic) = self.topics.remove(name) else { return };
        self.groups.forget(name);
        // Those that are ending already belong to an earlier log of this name.
        for (way, served) in self.ways.iter_mut().filter(|(_, served)| served.topic == name && !served.ending)
        {
            served.end(&topic);
            self.busy.insert(*way);
        }
    }
}

impl Served {
    /// Its log is gone. Of a durable one nothing is lost: readers go on when it is kept again.
    fn end(&mut self, topic: &Topic) {
        let ends = topic.store.ends();
        let follow = self.reads.values().filter(|asked| asked.follows() && asked.group.is_none());
        for asked in follow.filter(|_| !topic.hosting.durable) {
            for (shard, spot) in &asked.spots {
                if let Spot::At(place) = spot
                    && let Some((_, end)) = ends.iter().find(|(of, _)| of == shard)
                    && place.next <= end.minor
                {
                    let (call, shard) = (asked.call, *shard);
                    let lost = Some((topic.store.at(place.next - 1), *end));
                    self.out.push_back(Frame::Part { call, shard, lost, more: false, runs: Vec::new() });
                }
            }
            // A part may wait there for room, too.
            self.ending = !self.out.is_empty();
        }
        if !self.ending {
            self.close = Some(Why::NoTopic);
        }
    }
}
