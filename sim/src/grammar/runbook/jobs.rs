//! Workers on members take one job at a time, when they are told to. So no later note in the log puts right what a member has wrong.

use net_proto::time::Duration;

use super::book::Step;
use super::operator::{Operator, Outcome, holds};
use super::{MACHINES, health};
use crate::LinkConfig;
use crate::grammar::work::ms;

/// A job that was begun at another lender has come again after this time.
const AGAIN: Duration = ms(33_000);

/// No job comes again of which `done` has said `Ok`. This comes before the faults of the plan: who asks first hands out the jobs.
pub(super) fn pass_on(op: &mut Operator) -> Outcome {
    let serving: Vec<u32> = op.shuffled().into_iter().filter(|it| !op.setup(*it).is_bare).collect();
    let [lender, heir, ..] = serving[..] else { return Ok(()) };
    op.notes(format!("the jobs pass from {lender} to {heir}"));
    does(op, lender)?;
    if op.members.iter().all(|it| *it == heir || op.setup(*it).keep.is_some()) {
        // Only a snapshot tells the heir what is done.
        cuts(op, heir, true);
        (0..3).try_for_each(|_| does(op, lender))?;
        (0..3).try_for_each(|_| op.floods())?;
        cuts(op, heir, false);
        health::check(op)?;
        op.kills(lender)?;
        (0..3).try_for_each(|_| does(op, heir))?;
        op.starts(lender);
    } else {
        // The note of the lender comes behind the claim of the heir.
        let job = takes(op, lender)?;
        op.world.run_for(ms(1_500))?;
        cuts(op, lender, true);
        op.world.run_for(ms(2_000))?;
        op.book.of(lender, |it| it.report.step = Step::Finishes);
        takes(op, heir)?;
        cuts(op, lender, false);
        rests(op, lender)?;
        op.book.of(heir, |it| it.report.step = Step::Finishes);
        let end = op.world.now() + AGAIN;
        while op.book.open().done.contains(&job) && op.world.now() < end {
            does(op, heir)?;
        }
    }
    health::check(op)
}

fn cuts(op: &mut Operator, node: u32, is_cut: bool) {
    op.notes(format!("  {} {node}", if is_cut { "cuts off" } else { "connects" }));
    let link = LinkConfig { loss: if is_cut { 1_000_000 } else { 0 }, ..op.link.clone() };
    (0..MACHINES).filter(|it| *it != node).for_each(|other| op.world.set_links(node, other, &link));
}

fn takes(op: &mut Operator, node: u32) -> Outcome<u64> {
    rests(op, node)?;
    op.book.of(node, |it| it.report.step = Step::Takes);
    let held = |op: &Operator| match op.book.of(node, |it| it.report.step) {
        Step::Holds(job) => Ok(job),
        _ => Err(format!("jobs: {node} gets none")),
    };
    op.until(|op| held(op).map(drop))?;
    let job = held(op).expect("the wait has ended with it");
    op.notes(format!("  {node} takes job {job}"));
    let is_new = !op.book.open().done.contains(&job);
    op.judge(holds(is_new, || format!("done: job {job} is, and {node} gets it again"))).map(|()| job)
}

fn does(op: &mut Operator, node: u32) -> Outcome {
    takes(op, node)?;
    op.book.of(node, |it| it.report.step = Step::Finishes);
    rests(op, node)
}

fn rests(op: &mut Operator, node: u32) -> Outcome {
    let rests = |op: &Operator| op.book.of(node, |it| it.report.step == Step::Rests);
    op.until(|op| holds(rests(op), || format!("jobs: `done` does not end at {node}")))
}
