//! A walk through an update: the members get later programs one after the other, while the log is in use and trims. The seed draws what is
//! appended, who is away meanwhile, and how slowly it comes back. All of it is as the guide allows, so in the end no state lacks a record.

use std::collections::BTreeMap;

use super::crew::{Crew, KEEP, MINUTE, Outcome, RECORDS, SPARE, VOTERS, WATCH};
use super::gaps::{all_lose, apart};
use super::tally::{Kind, LENIENT, NEW, NEW_LENIENT, OLD, THIRD};
use crate::grammar::work::{magnitude, ms};
use crate::plan::DiskFault;

const STEPS: usize = 20;

struct Rollout<'a> {
    crew: &'a mut Crew,
    /// The programs, oldest first. The first one skips records.
    programs: &'static [u8],
    /// Which of those each member runs.
    runs: BTreeMap<u32, usize>,
    /// Whether all voters lose records. Then no member is killed: its state may be the only one that it can read with them.
    loses: bool,
}

pub(super) fn walk(crew: &mut Crew) -> Outcome {
    let (programs, loses) = crew.case([(&[OLD, NEW, THIRD][..], false), (&[LENIENT, NEW_LENIENT], true)]);
    let keep = KEEP << (2 * crew.rng.below(4));
    crew.found(keep)?;
    crew.patience = 3 * MINUTE;
    crew.compute(&VOTERS, programs[0])?;
    let mut rollout = Rollout { crew, programs, runs: VOTERS.map(|node| (node, 0)).into(), loses };
    rollout.crew.floods(1)?;
    rollout.restart(1, 1)?;
    // The others hear of the update.
    rollout.crew.floods(1)?;
    rollout.crew.world.run_for(WATCH)?;
    (0..STEPS).try_for_each(|_| rollout.step())?;
    for node in VOTERS {
        rollout.restart(node, programs.len() - 1)?;
    }
    crew.floods(1)?;
    crew.open(&[SPARE])?;
    crew.compute(&[SPARE], programs[programs.len() - 1])?;
    crew.agree(&[1, 2, 3, SPARE], &[])
}

impl Rollout<'_> {
    fn step(&mut self) -> Outcome {
        let node = VOTERS[self.crew.rng.below(3) as usize];
        let runs = self.runs[&node];
        match self.crew.rng.below(12) {
            0 => self.crew.elects(node),
            1 => self.restart(node, runs),
            2 => {
                let later = self.crew.rng.range(runs as u64, self.programs.len() as u64 - 1);
                self.restart(node, later as usize)
            }
            3 | 4 if self.loses => self.lose(),
            _ => self.work(node),
        }
    }

    fn work(&mut self, node: u32) -> Outcome {
        let kinds = [Kind::Plain, Kind::Heavy, Kind::Bold, Kind::Novel];
        let Some(kind) = kinds.get(self.crew.rng.below(6) as usize) else {
            let size = (self.crew.keep / 4).min(1_000_000) as usize;
            self.crew.notes(format!("{node} appends twice what members keep"));
            return (0..8).try_for_each(|_| self.crew.appends(node, Kind::Plain, size).map(drop));
        };
        let position = self.crew.appends(node, *kind, 0)?;
        self.crew.notes(format!("record {position} is {kind:?}"));
        Ok(())
    }

    /// A record that all states have applied.
    fn lose(&mut self) -> Outcome {
        apart(self.crew, &[Kind::Plain, Kind::Marked, Kind::Plain, Kind::Plain])?;
        VOTERS.into_iter().try_for_each(|node| self.crew.account(node).map(drop))?;
        self.crew.notes("all voters lose the last marked record".into());
        let is_kept = |node| self.crew.place(node, &Kind::Marked.record(0)).is_some();
        if VOTERS.into_iter().all(is_kept) { all_lose(self.crew, Kind::Marked) } else { Ok(()) }
    }

    /// It comes back with this program.
    fn restart(&mut self, node: u32, program: usize) -> Outcome {
        let (had, _) = self.crew.account(node)?;
        if self.loses { self.crew.closes(node) } else { self.crew.stops(node) }?;
        // Only then can it read the snapshot that members pass on.
        let is_newest = self.runs.values().all(|other| *other <= program);
        // Before the first update nobody keeps what is skipped.
        if is_newest && self.runs.values().any(|it| *it > 0) {
            (0..self.crew.rng.below(5)).try_for_each(|_| self.work(node % 3 + 1))?;
        }
        let slow = ms(magnitude(&mut self.crew.rng, 60));
        self.crew
            .notes(format!("{node} gets program {}, and its disk takes {slow:?}", self.programs[program]));
        self.crew.mesh(node)?;
        self.crew.folder(node, RECORDS).worsen(0, &DiskFault::Slow(slow));
        self.crew.open(&[node])?;
        self.crew.compute(&[node], self.programs[program])?;
        self.crew.folder(node, RECORDS).mend(0);
        self.runs.insert(node, program);
        let (has, skipped) = self.crew.account(node)?;
        let gone = Vec::from_iter(had.into_iter().filter(|it| !has.contains(it)));
        self.crew.equal(
            &format!("whole: {node} gives up no record that it had applied"),
            gone,
            Vec::new(),
        )?;
        let missing = if is_newest { skipped } else { Vec::new() };
        self.crew.equal(&format!("state: {node} makes up for all that it had skipped"), missing, Vec::new())
    }
}
