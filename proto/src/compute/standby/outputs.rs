//! What a standby daemon has published on one channel. All members count the same events, so each can serve any subscriber.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::bus::mesh::PART;
use crate::bus::{EventId, ProducerId};
use crate::daemon::{MAX_OUTPUTS, Output};
use crate::log::{Run, RunBuilder};

/// Bytes of the newest outputs that a member finds when it starts: those of two steps at least.
const KEPT: usize = 2 * MAX_OUTPUTS;
/// What an output counts beside its bytes.
const AROUND: usize = 64;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Said {
    sequence: u64,
    /// When it was committed, in nanoseconds since 1970.
    stamp: u64,
    to: String,
    body: Bytes,
}

impl Said {
    fn weight(&self) -> usize {
        AROUND + self.to.len() + self.body.len()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Channel {
    pub names: String,
    /// How many events it has had since the log was founded, or recovered.
    count: u64,
    /// The newest of them,
    kept: VecDeque<Said>,
    /// and what those weigh.
    weight: usize,
}

impl Channel {
    pub const fn new(names: String) -> Self {
        Self { names, count: 0, kept: VecDeque::new(), weight: 0 }
    }

    pub fn push(&mut self, stamp: u64, Output { sequence, to, body }: Output) {
        // The clocks of leaders differ.
        let stamp = self.kept.back().map_or(stamp, |last| last.stamp.max(stamp));
        let said = Said { sequence, stamp, to, body };
        self.count += 1;
        self.weight += said.weight();
        self.kept.push_back(said);
        while self.weight > KEPT
            && let Some(oldest) = self.kept.pop_front()
        {
            self.weight -= oldest.weight();
        }
    }

    /// What is kept behind the first `had` events, each run with the number of its first one.
    pub fn runs(&self, had: u64, producer: ProducerId) -> Vec<(u64, Run)> {
        let new = self.count.saturating_sub(had).min(self.kept.len() as u64);
        let mut runs: Vec<(u64, RunBuilder)> = Vec::new();
        for (number, said) in (self.count - new + 1..).zip(self.kept.range(self.kept.len() - new as usize..))
        {
            let id = EventId { producer, incarnation: 1, shard: 0, seq: said.sequence };
            let goes_on = runs.last_mut().is_some_and(|(_, run)| {
                run.bytes() + said.body.len() < PART
                    && run.name() == said.to.as_bytes()
                    && run.push(id, said.stamp, &said.body)
            });
            if !goes_on {
                let mut run = RunBuilder::new(id, said.stamp).named(&said.to);
                run.push(id, said.stamp, &said.body);
                runs.push((number, run));
            }
        }
        runs.into_iter().map(|(first, run)| (first, run.finish())).collect()
    }
}
