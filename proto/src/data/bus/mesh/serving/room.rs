//! How much is held here, and how much of it may wait for one peer, all of its lanes together.

use alloc::collections::BTreeMap;

use super::{Asked, Frame, MAX_READING, MAX_READS, Over, Served, Serving, Way, Why};
use crate::session::Peer;

/// Lanes that one node may have open here; more are closed.
const MAX_WAYS_PER_PEER: usize = 64;
/// Lanes of all nodes; one more takes the place of one on which nobody was let in, or is closed.
const MAX_WAYS: usize = 4096;
/// Bytes of what the lanes of a peer are to hear, reads apart; the lane with which it becomes more is closed.
const MAX_OWED: usize = 8 << 20;
/// Reads of a lane that are over and have not arrived; a lane with more is closed.
const MAX_OVER: usize = 4 * MAX_READS;

impl Served {
    /// Bytes of what it is to hear.
    fn owes(&self) -> usize {
        let frames = (self.out.len() + self.links.len() + self.finished.len()) * size_of::<Frame>()
            + self.ended.len() * 16;
        (frames + self.asks.len() * size_of::<u64>()) * 2 + self.over.iter().map(Over::cost).sum::<usize>()
    }
}

impl Serving {
    /// Makes room for one more lane of a peer. Lanes on which nobody was let in give way, first those of the peer that has most of them:
    /// so who has no right keeps out neither a reader that has one, nor a newcomer that has not asked yet.
    pub(super) fn make_room(&mut self, peer: Peer) -> Result<(), Why> {
        if self.ways.values().filter(|served| served.peer == Some(peer)).count() >= MAX_WAYS_PER_PEER {
            return Err(Why::Full);
        }
        if self.ways.len() < MAX_WAYS {
            return Ok(());
        }
        let mut idle: BTreeMap<Peer, (usize, Way)> = BTreeMap::new();
        for (way, served) in &self.ways {
            let is_idle = served.close.is_none() && served.pass.is_none() && !served.was_admitted;
            if let Some(peer) = served.peer.filter(|_| is_idle) {
                idle.entry(peer).or_insert((0, *way)).0 += 1;
            }
        }
        let (_, way) = idle.into_values().max().ok_or(Why::Full)?;
        self.ways.get_mut(&way).into_iter().for_each(|served| served.close = Some(Why::Full));
        self.busy.insert(way);
        Ok(())
    }

    /// Notes how much a way is to hear by now.
    pub(super) fn weigh(&mut self, way: Way) {
        let Some(served) = self.ways.get_mut(&way) else { return };
        let Some(peer) = served.peer else { return };
        let (before, owes) = (served.owed, served.owes());
        served.owed = owes;
        let all = self.owed.entry(peer).or_default();
        *all = *all + owes - before;
        if *all > MAX_OWED || served.over.len() > MAX_OVER {
            served.close.get_or_insert(Why::Full);
        }
    }

    /// Most bytes that it may come to hold for the names of now.
    pub fn ceiling(&self) -> u64 {
        let stores = self.topics.values().map(|topic| topic.store.ceiling());
        let beside = self.groups.ceiling().saturating_add(self.disks.ceiling() + self.logs.ceiling());
        let stores = stores.fold(beside, u64::saturating_add);
        let peers = (self.reading.len() * MAX_READING) as u64;
        let way = |served: &Served| {
            let own = served.reads.values().filter(|_| served.peer.is_none());
            let reads: usize = own.map(Asked::cost).sum();
            (size_of::<Served>() * 2 + reads + served.owes() + served.lent.size()) as u64
        };
        stores.saturating_add(peers).saturating_add(self.ways.values().map(way).sum())
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::super::super::{Hosting, KIND, PART, Role};
    use super::*;
    use crate::bus::{EventId, ProducerId};
    use crate::identity::EntityId;
    use crate::lane::forge;
    use crate::log::RunBuilder;
    use crate::time::Instant;

    /// Its lanes have no room for what became of its links.
    #[test]
    fn a_peer_that_hears_nothing_fills_no_memory_however_many_lanes_it_has() {
        let mut serving = Serving::new(1);
        serving.host("plant".into(), Hosting::default()).unwrap();
        let before = serving.ceiling();
        let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq: 1 };
        let mut run = RunBuilder::new(id, 0);
        assert!(run.push(id, 0, b"x"));
        let run = run.finish();
        let open = |serving: &mut Serving, slot, peer: u32| {
            let way = Way::Lane(forge::lane(slot, 0, KIND));
            serving.opened(way, (forge::peer(peer, 1), EntityId([peer as u8; 32])), Role::Write, "plant");
            way
        };
        let write = |serving: &mut Serving, way, link| {
            let append = Frame::Append { link, shard: 0, first: 1, run: run.clone() };
            serving.received(Instant::ZERO, way, Some(append));
        };
        let mut closed = Vec::new();
        for slot in 0..8 {
            let way = open(&mut serving, slot, 1);
            (0..16_000).for_each(|link| write(&mut serving, way, link));
            closed.extend(serving.poll_close(way));
            let held = serving.ceiling() - before;
            assert!(held <= (MAX_OWED + (1 << 16)) as u64, "{held} bytes for {} lanes", slot + 1);
        }
        assert!(closed.len() > 4 && closed.iter().all(|why| *why == Why::Full), "{closed:?}");
        // Others are not concerned.
        let way = open(&mut serving, 8, 2);
        write(&mut serving, way, 1);
        let told = serving.poll(Instant::ZERO, way, PART);
        assert_eq!(
            (told, serving.poll_close(way)),
            (Some(Frame::Appended { link: 1, upto: 1, end: None }), None)
        );
        // Nor is itself, once it has heard what waits.
        let way = Way::Lane(forge::lane(0, 0, KIND));
        while serving.poll(Instant::ZERO, way, PART).is_some() {}
        assert_eq!(serving.poll_close(way), None);
        let way = open(&mut serving, 9, 1);
        (0..16_000).for_each(|link| write(&mut serving, way, link));
        assert_eq!(serving.poll_close(way), None);
        (1..3).for_each(|peer| serving.down(forge::peer(peer, 1)));
        assert!(serving.owed.is_empty() && serving.ceiling() == before);
    }
}
