//! Who asks for the latest is answered when this copy shows all that was committed before. One [read](super::Replica::read) is under way at a
//! time; all who ask meanwhile share the next one.
//!
//! The copy asks for itself, too. After a crash its disk may not say how far readers had come, and its leader may have been replaced by one
//! that has committed more.

use core::mem::replace;

use super::{Phase, Replicated, Told};
use crate::replica::Replica;
use crate::time::Instant;

/// Numbers of questions: the newest one, the one that is being read for, and the last one that was answered.
#[derive(Debug, Default)]
pub(super) struct Questions {
    newest: u64,
    read: u64,
    told: u64,
    /// Readers may have come so far before the copy was opened,
    pub shown: u64,
    /// and it has asked whether they have.
    has_asked: bool,
}

impl Replicated {
    /// Asks for all that is committed by now, anywhere. [`Told::Latest`] follows with this number or a greater one, as soon as a majority can be
    /// reached. Numbers rise from 1. Nothing is written for it.
    pub fn ask_latest(&mut self, now: Instant, number: u64) {
        self.questions.newest = number;
        self.settle(now);
    }

    /// Whether readers may not find all that they did before the copy was opened. What has been replaced since, they have never seen.
    pub(super) fn may_have_shown_more(&self, replica: &Replica) -> bool {
        self.disk.summary.applied < self.questions.shown.min(replica.last().position)
    }

    /// Most often the leader says at once that those records are committed. But in a log that stands it may never do so.
    pub(super) fn ask_what_it_showed(&mut self, now: Instant) {
        let nonce = self.nonce();
        let (Phase::Keeping(replica, _), questions) = (&mut self.phase, &mut self.questions) else { return };
        let shown = questions.shown.min(replica.last().position);
        questions.shown = shown.min(replica.read_index().unwrap_or(u64::MAX));
        if replica.is_leader() || replica.committed >= questions.shown || replica.matched < questions.shown {
            return;
        }
        if planted!(OpenedUnasked) {
            questions.shown = replica.committed;
        } else if !replace(&mut questions.has_asked, true) && questions.read == 0 {
            replica.read(now, nonce, &mut self.out);
        }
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
                let is_asked = replace(&mut questions.told, questions.read) < questions.read;
                self.told.extend(is_asked.then_some(Told::Latest(questions.told)));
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
