//! Whether a reader has had the events that this store has, or others at the same positions.
//!
//! A keeper that was put back to a backup gives positions away for the second time, and so do the two sides of a replicated log that has
//! forked. Kafka's consumers notice that by the leader's epoch in their offsets (KIP-320). A keeper that went back may not know that it
//! has begun an epoch, so here the event itself is compared, by the anchor in a [`Position`].

use alloc::collections::VecDeque;

use super::{Stand, Store, Why};
use crate::data::event::{MAX_SHARDS, Position, Shard};

/// Of so many events it is remembered that a reader has had them. Whoever is forgotten asks again.
const MOST: usize = 2 * MAX_SHARDS as usize;

/// What a member of a replicated log knows of an event that a reader has had, and that lies behind its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// Nothing: it may just lag.
    Open,
    /// It is fetching all that is committed.
    Pending,
    /// The event was not among that.
    Foreign,
}

/// Such events, the latest last.
#[derive(Debug, Default)]
pub struct Ahead(VecDeque<(Shard, Position, Verdict)>);

impl Ahead {
    fn verdict(&self, shard: Shard, event: Position) -> Option<Verdict> {
        let found = self.0.iter().find(|(of, at, _)| (*of, *at, at.anchor) == (shard, event, event.anchor));
        found.map(|(.., verdict)| *verdict)
    }

    /// Whether there were any.
    fn change(&mut self, from: Verdict, to: Verdict) -> bool {
        let mut any = false;
        for (.., verdict) in self.0.iter_mut().filter(|(.., verdict)| *verdict == from) {
            (*verdict, any) = (to, true);
        }
        any
    }

    /// The member begins to fetch all that is committed, if there is a reason to.
    pub fn inquire(&mut self) -> bool {
        self.change(Verdict::Open, Verdict::Pending)
    }

    /// It has all that was committed when it began. Those that have come meanwhile are compared as any other.
    pub fn decide(&mut self) {
        self.change(Verdict::Pending, Verdict::Foreign);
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
        let (Stand::At(at) | Stand::Rest(_, at, _)) = stand else { return None };
        at.anchored_at().filter(|event| event.major == self.major && !planted!(AnchorIgnored))
    }

    fn is_ahead(&self, shard: Shard, event: Position) -> bool {
        event.minor >= self.shards.get(&shard).map_or(1, |kept| kept.next)
    }

    /// The event that a reader has had, if it is of another history. One that has given way cannot be compared.
    pub(super) fn foreign(&self, shard: Shard, stand: Stand) -> Result<Option<Position>, Why> {
        let Some(event) = self.claimed(stand) else { return Ok(None) };
        if !self.is_ahead(shard, event) {
            return Ok((self.anchored(shard, event).anchor != event.anchor).then_some(event));
        }
        if self.ahead.verdict(shard, event) == Some(Verdict::Foreign) {
            Ok(Some(event))
        } else {
            Err(Why::Ahead)
        }
    }

    /// A reader that stands there was refused.
    pub fn doubt(&mut self, shard: Shard, stand: Stand) {
        let is_new =
            |event: &Position| self.is_ahead(shard, *event) && self.ahead.verdict(shard, *event).is_none();
        if let Some(event) = self.claimed(stand).filter(is_new) {
            self.ahead.0.drain(..(self.ahead.0.len() + 1).saturating_sub(MOST));
            self.ahead.0.push_back((shard, event, Verdict::Open));
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::super::{Limits, Place};
    use super::*;
    use crate::data::event::{EventId, ProducerId};
    use crate::identity::EntityId;
    use crate::log::RunBuilder;
    use crate::time::Instant;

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
        let (place, lost) = store.place(Instant::ZERO, 0, Stand::At(at))?;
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
        keeper.doubt(0, Stand::At(had[0]));
        assert!(!keeper.ahead.inquire());
        keeper.doubt(0, Stand::At(had[1].before()));
        assert!(keeper.ahead.inquire());
        keeper.doubt(0, Stand::At(had[2]));
        assert_eq!(rewinds(&keeper, had[1].before()), Err(Why::Ahead));
        keeper.ahead.decide();
        assert_eq!([1, 2].map(|n| rewinds(&keeper, had[n])), [Ok(true), Err(Why::Ahead)]);
        // Another member may have a true one there by now.
        assert_eq!(rewinds(&keeper, positions(&store(&[0, 0], 5, true))[1]), Err(Why::Ahead));
    }
}
