//! What a leader sends in the place of committed records that no voter has any more. Without it, no member could get past them.

use super::{Frame, Members, Place, Say};
use crate::codec::{DecodeError, Wire};
use crate::data::event::{EventId, ProducerId};
use crate::log::{HOLE, Run, RunBuilder};

/// What a copy would have learnt from the records. A BASE says the same, so that is the last record of the run: a follower may take only
/// the end of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hole {
    /// No record for readers stands behind this position, up to the end of the run.
    pub visible: u64,
    /// A committed list of members with its position: the last one among the records, or a later one.
    pub settled: (u64, Members),
}

impl Hole {
    /// The run for the records of one term from this place on, up to `last`. They are no more than a run takes.
    pub fn run(self, log: u64, first: Place, last: u64) -> Run {
        let id = |seq| EventId { producer: ProducerId(log), incarnation: first.term, shard: 0, seq };
        let mut run = RunBuilder::new(id(first.position), 0).named(HOLE);
        let Self { visible, settled: (listed, members) } = self;
        let say = Say::Base { at: Place { position: last, ..first }, visible, listed, members };
        let base = Frame { log, replica: 0, term: first.term, say }.to_vec();
        for position in first.position..=last {
            let follows = run.push(id(position), 0, if position == last { &base } else { &[] });
            debug_assert!(follows, "positions rise, and there is room");
        }
        run.finish()
    }

    /// `None`: these are records.
    pub fn of(run: &Run) -> Result<Option<Self>, DecodeError> {
        let Some(last) = run.is_hole().then(|| run.events().last()).flatten() else { return Ok(None) };
        match Frame::decode_exact(last.body)?.say {
            Say::Base { visible, listed, members, .. } => {
                Ok(Some(Self { visible, settled: (listed, members) }))
            }
            _ => Err(DecodeError::Invalid("hole")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::MAX_RUN;
    use crate::replica::members_samples;
    use crate::replica::message::MAX_RUNS;

    #[test]
    fn each_end_of_a_hole_says_what_the_whole_one_does() {
        let [.., members] = members_samples();
        let hole = Hole { visible: 5, settled: (9, members) };
        for count in [1, 3, MAX_RUN] {
            let run = hole.clone().run(7, Place { term: 2, position: 4 }, 3 + u64::from(count));
            assert!(run.len() == count && run.is_hidden() && run.size() < MAX_RUNS);
            assert_eq!(Hole::of(&run.part(count / 2, u32::MAX, usize::MAX)), Ok(Some(hole.clone())));
            assert_eq!(Hole::of(&run.part(0, 1, usize::MAX)).is_err(), count > 1);
        }
    }
}
