//! The end of a log: who follows it hears what it will never get, and that this was all.

use alloc::vec::Vec;

use super::{Frame, Served, Serving, Spot, Topic, Way, Why};

/// Names that are not kept any more of which a node remembers where they ended. Readers of others are told that they may have lost something.
const MAX_PASTS: usize = 4096;

impl Serving {
    /// Forgets the events of a name, and tells whoever uses them.
    pub fn unhost(&mut self, name: &str) {
        // A replicated log may have more than came out of it here, or get more.
        let is_writing = self.is_writing(name) || self.logs.has(name);
        self.close_disk(name);
        self.close_log(name);
        let Some(topic) = self.topics.remove(name) else { return };
        self.groups.forget(name);
        // Those that are ending already belong to an earlier log of this name.
        for (way, served) in self.ways.iter_mut().filter(|(_, served)| served.topic == name && !served.ending)
        {
            served.end(&topic, is_writing);
            self.busy.insert(*way);
        }
        self.pasts.remove(name);
        if !topic.hosting.durable && !topic.store.loses {
            if self.pasts.len() >= MAX_PASTS {
                self.pasts.pop_first();
            }
            self.pasts.insert(name.into(), topic.store.into_past());
        }
    }

    /// Why a way is to be closed now, if so. It is forgotten. A lane that is closed cannot be cut any more if its reader loses the right,
    /// so it stays while events are on their way, and nothing else happens there.
    pub fn poll_close(&mut self, way: Way) -> Option<Why> {
        self.weigh(way);
        let why = self.ways.get(&way)?.close?;
        self.forget(way, |_| true);
        let served = self.ways.get_mut(&way)?;
        if why.is_denied() || served.over.is_empty() || !served.is_under_way() {
            self.closed(way);
            return Some(why);
        }
        (served.out, served.asks, served.finished) = Default::default();
        self.weigh(way);
        self.groups.closed(way);
        self.busy.remove(&way);
        None
    }
}

impl Served {
    /// Its log is gone. Of a durable one nothing is lost: readers go on when it is kept again, also with what `is_writing` now.
    fn end(&mut self, topic: &Topic, is_writing: bool) {
        let (ends, durable) = (topic.store.ends(), topic.hosting.durable);
        let follow = self.reads.values().filter(|asked| asked.follows() && asked.group.is_none());
        for asked in follow {
            let call = asked.call;
            for (shard, spot) in asked.spots.iter().filter(|_| !durable) {
                let Spot::At(place) = spot else { continue };
                let Some((_, end)) = ends.iter().find(|(of, _)| of == shard) else { continue };
                // The last ones had other names: it has to know that it stands behind them, should the name be kept again.
                let is_untold =
                    !topic.store.loses && place.last == 0 && place.told.is_some_and(|told| told < end.minor);
                if place.next <= end.minor || is_untold {
                    let (shard, lost) = (*shard, Some((topic.store.at(place.next - 1), *end)));
                    self.out.push_back(Frame::Part { call, shard, lost, more: false, runs: Vec::new() });
                }
            }
            let is_admitted = asked.spots.iter().all(|(_, spot)| matches!(spot, Spot::At(_)));
            let is_left = durable && (is_writing || asked.is_behind(&ends));
            // Nobody knows what arrived of the last events of a lossy log.
            if is_admitted && !is_left && !topic.store.loses {
                self.out.push_back(Frame::Done { call });
            }
            // A part may wait there for room, too.
            self.ending = !self.out.is_empty();
        }
        // What workers have fetched ahead of a durable log is lent again, by whoever keeps the name next: they must not begin it. Other
        // workers may, and have to know that even if this node ends before their lane does.
        let why = if durable { Why::Taken } else { Why::NoTopic };
        let is_told = durable || self.is_under_way();
        for asked in self.reads.values().filter(|asked| is_told && asked.follows() && asked.group.is_some()) {
            self.out.push_back(Frame::Refused { call: asked.call, why });
            self.ending = true;
        }
        if !self.ending {
            self.close.get_or_insert(Why::NoTopic);
        }
    }
}
