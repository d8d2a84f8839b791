//! What is known of the groups of workers on the channel.
//!
//! A worker does not see which member has handed a job out, nor when. But the log says who was the lender in each turn, a member can only hand
//! out what its copy has, and only so many jobs are on their way to a worker as it fetches ahead. That bounds what may come again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Weak};

use net_proto::time::Duration;
use net_sdk::ReplicatedLog;

use crate::grammar::work::Verdict;
use crate::stage;

/// The names of the groups. Each has to do all jobs; some runs have only the first.
pub(super) const GROUPS: [&str; 2] = ["workers", "auditors"];

/// Whether no worker can do this job.
pub(super) const fn is_hopeless(job: u64) -> bool {
    job % 16 == 5
}

/// A point in the order of all that happens here, and how far the log was committed then.
#[derive(Clone, Copy, Default)]
struct When {
    tick: u64,
    committed: u64,
    /// Where the timeline has it.
    at: Duration,
}

impl fmt::Debug for When {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {:?} (position {})", self.at, self.committed)
    }
}

/// One life of a machine, in one group.
#[derive(Clone, Copy, Debug)]
struct Worker {
    node: u32,
    group: usize,
    prefetch: usize,
    since: When,
}

/// A job has come to a worker.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    job: u64,
    number: u32,
    worker: usize,
    when: When,
}

/// From this moment on a member hands out nothing unless it `knows` the log up to that position. Its copy `has` it up to this one.
#[derive(Clone, Copy, Debug)]
struct Fence {
    node: u32,
    when: When,
    has: u64,
    /// `None`: it has closed the channel, and needs a new turn.
    knows: Option<u64>,
}

/// A turn that is over.
#[derive(Clone, Copy, Debug)]
struct Turn {
    lender: u32,
    /// Position of the next claim.
    next: u64,
    /// Its lender had no job behind this position,
    reach: u64,
    /// and handed none out after this moment.
    end: Option<When>,
}

#[derive(Debug, Default)]
pub(super) struct Jobs {
    now: When,
    /// The copies that are open.
    copies: Vec<Weak<ReplicatedLog>>,
    /// By number: when it was published.
    published: BTreeMap<u64, When>,
    workers: Vec<Worker>,
    attempts: Vec<Attempt>,
    fences: Vec<Fence>,
    /// By group and job, the first `Ok` of `done`: for which attempt, and when.
    done: BTreeMap<(usize, u64), (u32, When)>,
    /// How many calls of `done` may count, as they were not told `Late`.
    said: BTreeMap<(usize, u64), u32>,
    dead: BTreeSet<(usize, u64)>,
}

impl Jobs {
    fn tick(&mut self) -> When {
        let ends = self.copies.iter().filter_map(Weak::upgrade).map(|log| log.last());
        let committed = ends.fold(self.now.committed, u64::max);
        self.now = When { tick: self.now.tick + 1, committed, at: stage::now() };
        self.now
    }

    pub fn opens(&mut self, copy: &Arc<ReplicatedLog>) {
        self.copies.push(Arc::downgrade(copy));
    }

    pub fn publishes(&mut self, job: u64) {
        let now = self.tick();
        self.published.insert(job, now);
    }

    /// The number of a new worker.
    pub fn joins(&mut self, node: u32, group: usize, prefetch: u32) -> usize {
        let since = self.tick();
        self.workers.push(Worker { node, group, prefetch: prefetch as usize, since });
        self.workers.len() - 1
    }

    /// A worker gets a job. Answers whether that is done.
    pub fn begins(&mut self, worker: usize, job: u64, number: u32) -> Result<bool, String> {
        if !self.published.contains_key(&job) {
            return Err("jobs: it gets what nobody published".into());
        }
        let when = self.tick();
        self.attempts.push(Attempt { job, number, worker, when });
        Ok(self.done.contains_key(&(self.workers[worker].group, job)))
    }

    /// A worker calls `done`,
    pub fn finishes(&mut self, group: usize, job: u64) {
        *self.said.entry((group, job)).or_default() += 1;
    }

    /// and is told that this counts,
    pub fn is_done(&mut self, group: usize, job: u64, attempt: u32) {
        let now = self.tick();
        self.done.entry((group, job)).or_insert((attempt, now));
    }

    /// or that it does not.
    pub fn is_late(&mut self, group: usize, job: u64) {
        self.said.entry((group, job)).and_modify(|count| *count -= 1);
    }

    pub fn is_dead(&mut self, group: &str, job: u64) -> Verdict {
        let group = GROUPS.iter().position(|it| *it == group).ok_or("jobs: a dead letter is of no group")?;
        self.dead.insert((group, job));
        let is_known = self.published.contains_key(&job);
        is_known.then_some(()).ok_or_else(|| "jobs: nobody has published this dead letter".into())
    }

    /// A member whose copy `has` so much has had the time to learn of the claims up to that position. Answers a number for [`Self::misses`].
    pub fn learns(&mut self, node: u32, has: u64, knows: u64) -> usize {
        let when = self.tick();
        self.fences.push(Fence { node, when, has, knows: Some(knows) });
        self.fences.len() - 1
    }

    /// That member is still cut off, and has to read all that is committed by now before it serves again.
    pub fn misses(&mut self, fence: usize) {
        self.fences[fence].knows = Some(self.tick().committed);
    }

    pub fn closes(&mut self, node: u32, has: u64) {
        let when = self.tick();
        self.fences.push(Fence { node, when, has, knows: None });
    }

    /// In the first group.
    pub fn count_done(&self) -> usize {
        self.done.range(..(1, 0)).count()
    }

    /// Whether this job, or one that was published later, is done in the first group.
    pub fn goes_on(&self, job: u64) -> bool {
        self.done.range((0, job)..(1, 0)).next().is_some()
    }

    /// Whether nobody has to get this job any more.
    pub fn is_over(&self, job: u64) -> bool {
        let is_over = |key| self.dead.contains(&key) || self.said.get(&key).is_some_and(|count| *count > 0);
        is_over((0, job)) && self.workers.iter().all(|worker| is_over((worker.group, job)))
    }

    /// Whether the job may have been on its way to its worker at that moment.
    fn was_ahead(&self, attempt: &Attempt, then: When) -> bool {
        let Worker { prefetch, since, .. } = self.workers[attempt.worker];
        let between = then.tick..attempt.when.tick;
        let others = self.attempts.iter().filter(|it| it.worker == attempt.worker);
        since.tick < then.tick && others.filter(|it| between.contains(&it.when.tick)).count() < prefetch
    }

    /// Whether the job may have been handed out in that turn. A worker on the lender's own node learns of its end at once, and drops the rest.
    fn may_be_of(&self, attempt: &Attempt, turn: &Turn) -> bool {
        let is_remote = self.workers[attempt.worker].node != turn.lender;
        turn.end.is_none_or(|end| attempt.when.tick < end.tick || is_remote && self.was_ahead(attempt, end))
    }

    /// The turns that are over, of these lenders with the positions of their claims.
    fn turns(&self, lenders: &[(u64, u32)]) -> Vec<Turn> {
        let turn = |(&(claim, node), &(next, _)): (&(u64, u32), &(u64, u32))| {
            let ends =
                |it: &&Fence| it.node == node && it.knows.map_or(it.has >= claim, |knows| knows >= next);
            let fence = self.fences.iter().find(ends);
            Turn {
                lender: node,
                next,
                reach: fence.map_or(next, |it| it.has.min(next)),
                end: fence.map(|it| it.when),
            }
        };
        lenders.iter().zip(lenders.iter().skip(1)).map(turn).collect()
    }

    /// Whether each job came again only where it may, and with the next number.
    pub fn check(&self, lenders: &[(u64, u32)]) -> Verdict {
        let (turns, mut latest) = (self.turns(lenders), BTreeMap::new());
        for attempt in &self.attempts {
            let Attempt { job, number, worker, when } = *attempt;
            let (published, Worker { node, group, .. }) = (self.published[&job], self.workers[worker]);
            // The turns that may have had this job, and were over at that moment.
            let before = |then: When| {
                turns.iter().filter(move |it| it.next <= then.committed && published.committed < it.reach)
            };
            let story = || {
                format!(
                    "group {group}, published {published:?}, got {when:?}\nlenders {lenders:?}, {turns:?}"
                )
            };
            if let Some((finished, done)) =
                self.done.get(&(group, job)).filter(|(_, done)| done.tick < when.tick)
            {
                let is_of_former = before(*done).any(|it| self.may_be_of(attempt, it));
                // Its lender had taken it from one of the two workers.
                let was_taken = number != *finished && self.was_ahead(attempt, *done);
                if !is_of_former && !was_taken {
                    return Err(format!(
                        "done: job {job} comes to node {node} as attempt {number}, and {finished} was done {done:?}; {}",
                        story()
                    ));
                }
            }
            if let Some(Attempt { number: last, when: then, .. }) = latest.insert((group, job), *attempt) {
                let is_overtaken = number < last && self.was_ahead(attempt, then);
                if number <= last && !is_overtaken && before(when).next().is_none() {
                    return Err(format!(
                        "attempts: job {job} comes to node {node} as attempt {number}, after {last}; {}",
                        story()
                    ));
                }
            }
        }
        Ok(())
    }
}
