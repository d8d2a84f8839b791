//! What became of each event as a job, and the promises of groups held against it.

use std::collections::BTreeSet;

use net_proto::authority::covers;
use net_sdk::channel::Event;

use super::{Book, GUARDED, Truth, events, place, text};
use crate::sometimes;

/// So many workers may fail at a job.
const TRIES: usize = 5;
/// A job is also handed out without a failure, to workers that leave or are cut off before they begin. That never happens so often.
const ENDLESS: u32 = 100;

/// What is known of a job.
#[derive(Debug, Default)]
pub(super) struct Fate {
    /// Attempts that a worker got,
    given: BTreeSet<u32>,
    /// and those of which its publisher has said that they count.
    counted: BTreeSet<u32>,
    /// A worker did it, whether its publisher heard that or not.
    is_done: bool,
    /// The attempt of which its publisher has said that it was the last.
    last: Option<u32>,
    is_aside: bool,
}

impl Book {
    /// The log of an event, and its place there, if it is what was published.
    fn job(&self, event: &Event) -> Result<(usize, usize), String> {
        let said = event.json::<String>().map_err(|error| format!("false: {error}"))?;
        let number = events(said.as_bytes()).next().unwrap_or(u64::MAX);
        let ((log, index), name, at) = (place(number), &*event.name, event.position);
        let is_of_log = self.logs.get(log).is_some_and(|log| {
            self.node(&event.publisher) == Some(log.node) && log.names.get(index).copied() == Some(name)
        });
        if !is_of_log || said != text(number, said.len()) || at.minor != index as u64 + 1 {
            return Err(format!("false: job {index} of channel {log} comes as {at} of `{name}`"));
        }
        if !covers(GUARDED, name) {
            return Err(format!("names: a group that wants `{GUARDED}` has a job of `{name}`"));
        }
        Ok((log, index))
    }

    /// A worker gets a job.
    fn lends(&mut self, job: (usize, usize), to: u32, attempt: u32) -> Result<(), String> {
        self.may(job, to)?;
        sometimes!("a job comes again", attempt > 1);
        let fate = self.jobs.entry(job).or_default();
        let rule = if !fate.given.insert(attempt) {
            "one: somebody had this attempt before"
        } else if !fate.is_aside && fate.last.is_some_and(|last| last < attempt) {
            "over: it is done"
        } else if attempt > ENDLESS {
            "five: it goes round without end"
        } else {
            return Ok(());
        };
        Err(format!("{rule}, and node {to} gets attempt {attempt} of job {job:?}: {fate:?}"))
    }

    /// Its publisher says that an attempt counts.
    fn counts(&mut self, job: (usize, usize), attempt: u32) -> Result<(), String> {
        let fate = self.jobs.entry(job).or_default();
        fate.counted.insert(attempt);
        if fate.counted.len() > TRIES {
            return Err(format!("five: job {job:?} is tried a sixth time: {fate:?}"));
        }
        Ok(())
    }

    /// Its publisher is told that nobody could do it.
    fn sets_aside(&mut self, job: (usize, usize)) -> Result<(), String> {
        sometimes!("a job is set aside");
        if std::mem::replace(&mut self.jobs.entry(job).or_default().is_aside, true) {
            return Err(format!("over: job {job:?} is set aside twice"));
        }
        Ok(())
    }
}

impl Truth {
    /// Notes something at a node, which may break a promise.
    fn judge<T>(&self, node: u32, note: impl FnOnce(&mut Book) -> Result<T, String>) -> Option<T> {
        let outcome = note(&mut self.book());
        outcome.map_err(|what| self.breaks(node, what)).ok()
    }

    /// A worker gets an event as a job: its log, and its place there. `None`: that breaks a promise.
    pub fn lends(&self, to: u32, event: &Event, attempt: u32) -> Option<(usize, usize)> {
        self.judge(to, |book| {
            let job = book.job(event)?;
            book.lends(job, to, attempt).map(|()| job)
        })
    }

    /// The worker hears that its publisher knows of this attempt: it ends as done, or as a failure.
    pub fn counts(&self, worker: u32, job: (usize, usize), attempt: u32) {
        self.judge(worker, |book| book.counts(job, attempt));
    }

    /// A worker did it, and is about to say so.
    pub fn does(&self, job: (usize, usize)) {
        self.book().jobs.entry(job).or_default().is_done = true;
    }

    /// It hears that nobody gets it again. So does who is late, when a later attempt has ended the job.
    pub fn confirms(&self, job: (usize, usize), attempt: u32) {
        sometimes!("a job is done");
        let mut book = self.book();
        let fate = book.jobs.entry(job).or_default();
        if fate.given.last() == Some(&attempt) {
            fate.last = Some(attempt);
        }
    }

    /// A publisher is told of an event that nobody could do.
    pub fn sets_aside(&self, publisher: u32, event: &Event) {
        self.judge(publisher, |book| {
            let job = book.job(event)?;
            book.sets_aside(job)
        });
    }

    /// A job from before the calm that this worker can get, and that is neither done, nor set aside, nor gone with its channel: its
    /// publisher, and what is known of it.
    pub fn undone(&self, worker: u32) -> Option<(u32, String)> {
        let book = self.book();
        let mut open =
            book.logs.iter().enumerate().filter(|(_, log)| !log.over && book.shows(log.node, worker));
        open.find_map(|(number, log)| {
            let fate = |index: usize| book.jobs.get(&(number, index));
            let is_left = |index: &usize| {
                covers(GUARDED, log.names[*index])
                    && !fate(*index).is_some_and(|fate| fate.is_done || fate.is_aside)
            };
            let index = (0..log.calm?).find(is_left)?;
            Some((log.node, format!("done: job {:?} is left: {:?}", (number, index), fate(index))))
        })
    }
}

#[cfg(test)]
mod tests {
    use net_proto::identity::EntityId;
    use net_proto::time::Duration;

    use super::*;

    const JOB: (usize, usize) = (0, 0);

    /// Node 0 has two jobs, and between them an event that is none; node 1 may work, and node 2 may not.
    fn begun() -> Truth {
        let truth = Truth::new([0, 1, 2].map(|n| EntityId([n; 32])).to_vec());
        truth.gives(1, GUARDED, Duration::MAX);
        let log = truth.opens(0, "*");
        for name in ["plant/7", "dock", "plant/8"] {
            truth.says(log, name, 1);
        }
        truth.calms(log);
        truth
    }

    fn breaks(rule: &str, outcome: Result<(), String>) {
        let what = outcome.expect_err(rule);
        assert!(what.starts_with(rule), "{rule}: {what}");
    }

    #[test]
    fn broken_promises_of_groups_are_noticed() {
        let truth = begun();
        let lends = |to, attempt| truth.book().lends(JOB, to, attempt);
        breaks("secret", lends(2, 1));
        assert_eq!((lends(1, 1), lends(1, 3)), (Ok(()), Ok(())));
        breaks("one", lends(1, 3));
        breaks("five", lends(1, ENDLESS + 1));
        let counts = |attempt| truth.book().counts(JOB, attempt);
        assert_eq!([1, 2, 2, 3, 5, 8].into_iter().try_for_each(counts), Ok(()));
        breaks("five", counts(9));
        assert_eq!(truth.book().sets_aside(JOB), Ok(()));
        breaks("over", truth.book().sets_aside(JOB));
    }

    #[test]
    fn a_job_that_is_done_does_not_come_again() {
        let truth = begun();
        let lends = |attempt| truth.book().lends(JOB, 1, attempt);
        assert_eq!(lends(2), Ok(()));
        truth.confirms(JOB, 2);
        assert_eq!(lends(1), Ok(()), "this one was long on its way");
        breaks("over", lends(3));
    }

    #[test]
    fn a_job_is_left_until_it_is_done_set_aside_or_gone_with_its_channel() {
        let truth = begun();
        truth.does(JOB);
        assert!(truth.undone(1).is_some_and(|(_, what)| what.starts_with("done: job (0, 2)")));
        assert_eq!(truth.book().sets_aside((0, 2)), Ok(()));
        assert_eq!(truth.undone(1), None);
        let truth = begun();
        truth.closes(0);
        assert_eq!(truth.undone(1), None);
    }
}
