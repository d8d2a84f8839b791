//! Who asks for the latest is answered when this copy shows all that was committed before. One [read](super::Replica::read) is under way at a
//! time; all who ask meanwhile share the next one.

use super::{Phase, Replicated, Told};
use crate::time::Instant;

/// Numbers of questions: the newest one, the one that is being read for, and the last one that was answered.
#[derive(Debug, Default)]
pub(super) struct Questions {
    newest: u64,
    read: u64,
    told: u64,
}

impl Replicated {
    /// Asks for all that is committed by now, anywhere. [`Told::Latest`] follows with this number or a greater one, as soon as a majority can be
    /// reached. Numbers rise from 1. Nothing is written for it.
    pub fn ask_latest(&mut self, now: Instant, number: u64) {
        self.questions.newest = number;
        self.settle(now);
    }

    pub(super) fn answer_latest(&mut self, now: Instant) {
        let (nonce, applied) = (self.nonce(), self.disk.summary.applied);
        loop {
            let Phase::Keeping(replica, _) = &self.phase else { return };
            let has_all = replica.read_index().is_some_and(|it| it <= applied) && self.is_current(replica);
            let (Phase::Keeping(replica, _), questions) = (&mut self.phase, &mut self.questions) else {
                return;
            };
            if has_all {
                replica.end_read();
                questions.told = questions.read;
                self.told.push_back(Told::Latest(questions.told));
            }
            if questions.told < questions.read || questions.newest == questions.read {
                return;
            }
            questions.read = questions.newest;
            // The only voter has the answer at once.
            replica.read(now, nonce.wrapping_add(questions.read), &mut self.out);
        }
    }
}
