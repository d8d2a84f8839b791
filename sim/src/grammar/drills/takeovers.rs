//! A walk through changes of who hands out the jobs. What a former lender has left in the log does harm only at the next change, and the next
//! note mends it. So no job is done between its return and that change.

use std::collections::BTreeSet;

use net_sdk::Channel;
use net_sdk::channel::{Job, Jobs};

use super::crew::{ALL, Crew, DESK, KEEP, LARGE, Outcome, RECORDS, VOTERS, WATCH};
use super::events::{CHANNEL, MANY, open, publish};
use super::tally::Kind;
use crate::grammar::work::ms;
use crate::{LinkConfig, sometimes};

const STEPS: usize = 6;
/// Else the walk has missed its moment.
pub(super) const OVERTAKEN: &str = "a lender is back with a note, and others have done jobs since";

/// The jobs so far. Each is published when a worker wants one, so none fails by being fetched ahead.
#[derive(Default)]
struct Work {
    next: u8,
    /// Those of which `done` has said `Ok`.
    done: BTreeSet<u8>,
}

impl Work {
    /// A new worker on this member gets a new job.
    fn takes(&mut self, crew: &mut Crew, node: u32, channel: &Channel) -> Outcome<(Job, Jobs)> {
        self.publishes(crew, node, channel)?;
        self.gets(crew, node)
    }

    fn publishes(&mut self, crew: &mut Crew, node: u32, channel: &Channel) -> Outcome {
        self.next += 1;
        publish(crew, node, channel, self.next - 1..self.next)
    }

    /// A new worker on any machine gets the newest job. It does the older ones that come first.
    fn gets(&mut self, crew: &mut Crew, node: u32) -> Outcome<(Job, Jobs)> {
        let (new, mesh) = (self.next - 1, crew.mesh(node)?);
        let joins = async move { mesh.subscribe(CHANNEL).group("workers").await };
        let mut jobs = crew.does(node, "jobs: a worker joins", joins)?;
        loop {
            let job;
            (job, jobs) =
                crew.on(node, "jobs: a worker gets one", async move { (jobs.next().await, jobs) })?;
            let job = job.expect("its node runs");
            let number = job.bytes[0];
            crew.notes(format!("{node} gets job {number}"));
            crew.equal(&format!("done: no job comes again at {node}"), self.done.get(&number), None)?;
            if number == new {
                return Ok((job, jobs));
            }
            self.finishes(crew, node, job)?;
        }
    }

    fn finishes(&mut self, crew: &mut Crew, node: u32, job: Job) -> Outcome {
        let number = job.bytes[0];
        let said = crew.on(node, "jobs: `done` ends", job.done())?;
        self.done.extend(said.is_ok().then_some(number));
        Ok(())
    }

    fn does(&mut self, crew: &mut Crew, node: u32, channel: &Channel) -> Outcome {
        let (job, _jobs) = self.takes(crew, node, channel)?;
        self.finishes(crew, node, job)
    }
}

/// In each step one member serves alone, and so hands out the jobs by what the log says. It is cut off, or its disk hangs, at some moment of a
/// `done`. Another one does some jobs, and the first one comes back. No job comes again that is done.
pub(super) fn lenders(crew: &mut Crew) -> Outcome {
    let keep = crew.case([ALL, KEEP]);
    crew.found(keep)?;
    let mut work = Work::default();
    for step in 0..=STEPS {
        let mut nodes = VOTERS;
        nodes.sort_by_cached_key(|_| crew.rng.u64());
        let [lender, heir, third] = nodes;
        crew.notes(format!("{lender} hands out the jobs, and then {heir}"));
        let first = open(crew, lender, MANY)?;
        let (job, jobs) = work.takes(crew, lender, &first)?;
        if step == STEPS {
            break;
        }
        let second = open(crew, heir, MANY)?;
        let (number, is_cut) = (job.bytes[0], crew.rng.chance(750_000));
        // Behind a cut its note comes after the next claim; on a disk that hangs it comes before, and the lender does not see it.
        if is_cut {
            crew.cuts(lender, true);
            crew.world.run_for(ms(crew.rng.below(2_500)))?;
        } else {
            crew.folder(lender, RECORDS).stall();
        }
        let call = crew.has_begun(lender, async move {
            let said = job.done().await;
            drop(jobs);
            said
        })?;
        crew.world.run_for(3 * WATCH)?;
        let count = crew.rng.below(4);
        (0..count).try_for_each(|_| work.does(crew, heir, &second))?;
        if keep == KEEP && crew.rng.chance(500_000) {
            crew.trim(&[heir, third])?;
        }
        crew.cuts(lender, false);
        crew.folder(lender, RECORDS).go_on();
        let said = crew.ends("jobs: `done` ends", &call)?;
        work.done.extend(said.is_ok().then_some(number));
        sometimes!(OVERTAKEN, is_cut && count > 0);
        crew.latest(lender)?;
        crew.world.run_for(WATCH)?;
        drop((first, second));
        crew.world.run_for(WATCH)?;
    }
    Ok(())
}

/// Jobs pile up without a worker, and no note follows the snapshot. A member that goes on from that hands out exactly those that are left.
pub(super) fn backlog(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    let (mut work, first) = (Work::default(), open(crew, 1, MANY)?);
    (0..crew.rng.range(1, 3)).try_for_each(|_| work.does(crew, 1, &first))?;
    crew.world.run_for(WATCH)?;
    let left = work.next..work.next + 3;
    publish(crew, 1, &first, left.clone())?;
    work.next = left.end;
    crew.trim(&VOTERS)?;
    drop(first);
    let heir = crew.case([1, 2]);
    crew.stops(1)?;
    crew.open(&[1])?;
    let second = open(crew, heir, MANY)?;
    work.does(crew, heir, &second)?;
    let lost = Vec::from_iter(left.filter(|number| !work.done.contains(number)));
    crew.equal("jobs: these are lost behind a snapshot", lost, Vec::new())
}

/// A member that does not lend has the channel open, and misses notes that are trimmed since: once under the same lender, and once while
/// that changes. Then it serves alone, before any note can put right what it has made of the snapshot.
pub(super) fn leap(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    let mut work = Work::default();
    for stays in crew.case([[true, false], [false, true]]) {
        let mut nodes = VOTERS;
        nodes.sort_by_cached_key(|_| crew.rng.u64());
        let [lender, other, heir] = nodes;
        crew.notes(format!("{lender} hands out the jobs while {heir} is away; it stays: {stays}"));
        let first = open(crew, lender, MANY)?;
        work.does(crew, lender, &first)?;
        let (second, last) = (open(crew, other, MANY)?, open(crew, heir, MANY)?);
        crew.cuts(heir, true);
        crew.world.run_for(3 * WATCH)?;
        // This fills its window. Else its lane would still bring the notes.
        crew.floods(other)?;
        (0..crew.rng.range(1, 3)).try_for_each(|_| work.does(crew, lender, &first))?;
        let first = stays.then_some(first);
        crew.world.run_for(WATCH)?;
        if !stays {
            work.does(crew, other, &second)?;
        }
        (0..2).try_for_each(|_| crew.trim(&[other, lender]))?;
        crew.cuts(heir, false);
        crew.latest(heir)?;
        crew.world.run_for(WATCH)?;
        drop((first, second));
        crew.world.run_for(WATCH)?;
        work.does(crew, heir, &last)?;
        drop(last);
        crew.world.run_for(WATCH)?;
    }
    Ok(())
}

/// Its link carries less than the log takes. A worker elsewhere gets its jobs from another member then.
pub(super) fn lagging(crew: &mut Crew) -> Outcome {
    crew.does_without_relays()?;
    crew.found(ALL)?;
    crew.elects(1)?;
    let (mut work, first) = (Work::default(), open(crew, 3, MANY)?);
    work.does(crew, 3, &first)?;
    let heir = crew.case([1, 2]);
    let second = open(crew, heir, MANY)?;
    let slow = LinkConfig { rate: Some(64_000), queue: 8_000, ..LinkConfig::delay(ms(5)) };
    [1, 2].into_iter().for_each(|node| crew.world.set_links(3, node, &slow));
    // A minute on that link.
    (0..30).try_for_each(|_| crew.appends(1, Kind::Plain, LARGE).map(drop))?;
    // It notices that by an event of its own.
    let (own, number) = (first.clone(), work.next);
    crew.does(3, "events: one is taken", async move { own.publish_bytes(CHANNEL, vec![number]) })?;
    work.next += 1;
    crew.world.run_for(3 * WATCH)?;
    crew.patience = 5 * WATCH;
    work.publishes(crew, heir, &second)?;
    let (job, _jobs) = work.gets(crew, DESK)?;
    work.finishes(crew, DESK, job)
}
