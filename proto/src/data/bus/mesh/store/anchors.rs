//! Whether a reader has had the events that this store has, or others at the same positions.
//!
//! A keeper that was put back to a backup gives positions away for the second time, and so do the two sides of a replicated log that has
//! forked. Kafka's consumers notice that by the leader's epoch in their offsets (KIP-320). A keeper that went back may not know that it
//! has begun an epoch, so here the event itself is compared, by the anchor in a [`Position`].

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Lost, Place, Stand, Store, Why};
use crate::data::event::{Position, Shard};
use crate::identity::EntityId;
use crate::time::{Duration, Instant};

/// While so many claims are noted, no further read's are;
const MOST: usize = 2_048;
/// unless some were decided so long ago. Their readers have had the time to ask again.
const KEPT: Duration = Duration::from_secs(15);

/// What a member of a replicated log knows of an event that a reader has had, and that lies behind its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// Nothing: it may just lag.
    Open,
    /// It is fetching all that is committed.
    Pending,
    /// The event was not among that, at this time.
    Foreign(Instant),
}

/// A node says that it has had the event with this minor position and anchor. It may have made that up, so a verdict holds for no other one.
type Claim = (EntityId, Shard, u64, u32);

/// Such events.
#[derive(Debug, Default)]
pub struct Ahead(BTreeMap<Claim, Verdict>);

impl Ahead {
    /// Whether there were any.
    fn change(&mut self, from: Verdict, to: Verdict) -> bool {
        let mut any = false;
        for verdict in self.0.values_mut().filter(|verdict| **verdict == from) {
            (*verdict, any) = (to, true);
        }
        any
    }

    /// The member begins to fetch all that is committed, if there is a reason to.
    pub fn inquire(&mut self) -> bool {
        self.change(Verdict::Open, Verdict::Pending)
    }

    /// It has all that was committed when it began. Those that have come meanwhile are compared as any other.
    pub fn decide(&mut self, now: Instant) {
        self.change(Verdict::Pending, Verdict::Foreign(now));
    }
}

impl Store {
    /// With the anchor of the event there, if that is kept.
    pub fn anchored(&self, shard: Shard, at: Position) -> Position {
        let lain = self.shards.get(&shard).and_then(|kept| kept.runs.get(kept.find(at.minor)));
        let id = lain.and_then(|lain| {
            Some(lain.run.id(shard, lain.run.seq.wrapping_add(at.minor.checked_sub(lain.first)?)))
        });
        id.map_or(at, |id| at.of(id))
    }

    /// The event of this time that a reader has had, if it says so.
    fn claimed(&self, stand: Stand) -> Option<Position> {
        let event = match stand {
            Stand::At(at) => at.anchored_at(),
            Stand::Rest(_, after, upto) => upto.anchored_at().or(after.anchored_at()),
            _ => None,
        };
        event.filter(|event| event.major == self.major && !planted!(AnchorIgnored))
    }

    fn is_ahead(&self, shard: Shard, event: Position) -> bool {
        event.minor >= self.shards.get(&shard).map_or(1, |kept| kept.next)
    }

    /// Whether another event is kept under this number than the one with that anchor. One that has given way cannot be compared.
    pub fn differs(&self, shard: Shard, event: u64, anchor: u32) -> bool {
        anchor != 0 && self.anchored(shard, Position { anchor, ..self.at(event) }).anchor != anchor
    }

    /// As [`Self::place`], but a reader of another history begins again: nobody knows where the two part.
    pub fn admit(
        &self,
        now: Instant,
        who: EntityId,
        shard: Shard,
        stand: Stand,
    ) -> Result<(Place, Lost), Why> {
        let Some(event) = self.claimed(stand) else { return self.place(now, shard, stand) };
        if self.is_ahead(shard, event) {
            let verdict = self.ahead.0.get(&(who, shard, event.minor, event.anchor));
            let Some(Verdict::Foreign(_)) = verdict else { return Err(Why::Ahead) };
        } else if !self.differs(shard, event.minor, event.anchor) {
            return self.place(now, shard, stand);
        }
        let gone = self.oldest(shard) - 1;
        Ok((Place::before(gone + 1, Some(gone)), Some((event, self.at(gone)))))
    }

    /// A read was refused that stands there. It needs all of its verdicts at once.
    pub fn doubt(&mut self, now: Instant, who: EntityId, stands: impl Iterator<Item = (Shard, Stand)>) {
        if self.ahead.0.len() >= MOST {
            self.ahead.0.retain(|_, it| !matches!(it, Verdict::Foreign(at) if now.since(*at) >= KEPT));
        }
        let claim = |(shard, stand)| {
            let event = self.claimed(stand).filter(|event| self.is_ahead(shard, *event))?;
            Some((who, shard, event.minor, event.anchor))
        };
        if self.ahead.0.len() < MOST {
            for claim in stands.filter_map(claim).collect::<Vec<_>>() {
                self.ahead.0.entry(claim).or_insert(Verdict::Open);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Limits;
    use super::*;
    use crate::data::event::{EventId, ProducerId};
    use crate::log::RunBuilder;

    const READER: EntityId = EntityId([2; 32]);

    /// It has one event of each of these producers in turn, and keeps so many. Neighbours of one producer share a run if it `joins` them.
    fn store(producers: &[u64], events: u64, joins: bool) -> Store {
        let (mut store, mut seqs) = (Store::new(5, Limits { events, ..Limits::default() }), [0; 2]);
        for row in producers.chunk_by(|one, next| joins && one == next) {
            let id = |seq| EventId { producer: ProducerId(row[0]), incarnation: 1, shard: 0, seq };
            let seq = &mut seqs[row[0] as usize];
            let mut run = RunBuilder::new(id(*seq + 1), 0);
            for _ in row {
                *seq += 1;
                assert!(run.push(id(*seq), 0, b"x"));
            }
            store.append(Instant::ZERO, &EntityId([1; 32]), 0, &run.finish()).unwrap();
        }
        store
    }

    /// As a reader works them out.
    fn positions(store: &Store) -> Vec<Position> {
        let found = store.read(0, &Place::before(1, None), &[], 99, 1 << 20, 99);
        found.runs.iter().flat_map(|(at, run)| run.positions(*at)).collect()
    }

    fn rewinds(store: &Store, at: Position) -> Result<bool, Why> {
        let (place, lost) = store.admit(Instant::ZERO, READER, 0, Stand::At(at))?;
        Ok(lost.is_some_and(|(from, to)| from.rewinds_to(to) && place.next == store.oldest(0)))
    }

    #[test]
    fn a_reader_begins_again_exactly_if_another_event_is_kept_in_the_place_of_its_own() {
        let histories = || (0..32).map(|bits| [0, 1, 2, 3, 4].map(|n| bits >> n & 1));
        let id =
            |of: &[u64], index: usize| (of[index], of[..index].iter().filter(|it| **it == of[index]).count());
        for (read, kept) in histories().flat_map(|one| histories().map(move |other| (one, other))) {
            for (joins, events) in [(false, 5), (true, 5), (true, 3)] {
                let keeper = store(&kept, events, joins);
                for (index, at) in positions(&store(&read, 5, !joins)).into_iter().enumerate() {
                    let differs = id(&read, index) != id(&kept, index) && at.minor >= keeper.oldest(0);
                    assert_eq!([at, at.before()].map(|at| rewinds(&keeper, at)), [Ok(differs); 2]);
                    assert_eq!(rewinds(&keeper, Position::new(5, at.minor)), Ok(false));
                }
            }
        }
    }

    #[test]
    fn an_event_that_is_ahead_is_foreign_only_after_an_inquiry_that_began_behind_its_reader() {
        let (mut keeper, had) = (store(&[0], 5, true), positions(&store(&[0, 1, 1], 5, true)));
        keeper.doubt(Instant::ZERO, READER, [(0, Stand::At(had[0]))].into_iter());
        assert!(!keeper.ahead.inquire());
        keeper.doubt(
            Instant::ZERO,
            READER,
            [(0, Stand::Rest(3, had[1].before(), Position::new(5, 3)))].into_iter(),
        );
        assert!(keeper.ahead.inquire());
        keeper.doubt(Instant::ZERO, READER, [(0, Stand::At(had[2]))].into_iter());
        assert_eq!(rewinds(&keeper, had[1].before()), Err(Why::Ahead));
        keeper.ahead.decide(Instant::ZERO);
        assert_eq!([1, 2].map(|n| rewinds(&keeper, had[n])), [Ok(true), Err(Why::Ahead)]);
        assert_eq!(keeper.admit(Instant::ZERO, EntityId([3; 32]), 0, Stand::At(had[1])), Err(Why::Ahead));
        // Another member may have a true one there by now.
        assert_eq!(rewinds(&keeper, positions(&store(&[0, 0], 5, true))[1]), Err(Why::Ahead));
    }
}
