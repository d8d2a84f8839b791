//! Each call of a node without a copy against each right: it is refused exactly if its page says that it takes that one. And a
//! member that loses its right.

use net_sdk::Right;

use super::ledger::{self, Ledger};
use super::operator::{Operator, Outcome, holds};
use crate::grammar::visitor::tries;
use crate::grammar::work::ms;

/// A member keeps one right after the other from the operator, and then none any more.
pub(super) fn guard(op: &mut Operator, node: u32) -> Outcome<bool> {
    for right in [Some(Right::Read), Some(Right::Write), Some(Right::Force), Some(Right::Host), None] {
        let name = op.insists("for a name", |log| log.append_name())?;
        op.notes(format!("  has {node} guard {right:?}"));
        guards(op, node, right)?;
        let records = [(); 2].map(|()| ledger::record(1, op.book.open().number(), 0));
        let nobody = op.book.id(super::DESK);
        let calls = move |log| async move {
            Ok::<_, ()>(tries::<Ledger<1>>(log, right, name, records, nobody).await)
        };
        // A fault may keep it from connecting.
        let verdict = op.calls(node, calls)?.unwrap_or(Ok(()));
        op.judge(verdict)?;
        guards(op, node, None)?;
    }
    Ok(true)
}

/// All others take the right to host the log from a member that has lanes to them. It gets no record from then on, until they give that back.
pub(super) fn ban(op: &mut Operator, node: u32) -> Outcome<bool> {
    if !op.can_spare(node) {
        return Ok(false);
    }
    let others: Vec<u32> = op.shuffled().into_iter().filter(|it| *it != node).collect();
    op.book.open().banned = Some(node);
    others.iter().try_for_each(|other| guards(op, *other, Some(Right::Host)))?;
    op.floods()?;
    let last = op.book.open().seen(..).next_back();
    op.world.run_for(ms(1_000))?;
    let has = op.status(node).map(|it| it.committed);
    op.judge(holds(has < last, || format!("rights: nobody lets {node} host the log, and it gets records")))?;
    others.iter().try_for_each(|other| guards(op, *other, None))?;
    op.book.open().banned = None;
    Ok(true)
}

fn guards(op: &mut Operator, node: u32, right: Option<Right>) -> Outcome {
    op.book.of(node, |it| it.guarded = right);
    op.until(|op| {
        let is_so = op.status(node).is_some() && op.book.of(node, |it| it.report.guarded == right);
        holds(is_so, || format!("rights: {node} does not guard {right:?}"))
    })
}
