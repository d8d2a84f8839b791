//! A voter is gone, and its successor has much to fetch. The log goes on meanwhile.

use net_proto::time::Duration;

use super::operator::{Operator, Outcome, holds};
use super::{MACHINES, health};
use crate::LinkConfig;
use crate::grammar::work::ms;

/// No receipt takes longer.
const WAIT: Duration = ms(2_500);

/// This comes before the faults of the plan, for which receipts would wait, too.
pub(super) fn take_over(op: &mut Operator) -> Outcome {
    op.book.open().flood = 90;
    op.until(|op| holds(op.book.open().flood == 0, || "available: too few records are confirmed".into()))?;
    let mut voters = op.voters();
    let Some(new) = op.installs() else { return Ok(()) };
    let gone = voters.swap_remove(op.rng.below(3) as usize);
    op.kills(gone)?;
    op.members.retain(|it| *it != gone);
    op.world.run_for(ms(5_000))?;
    // The two that are left append less than half of what the link carries.
    let thin = LinkConfig { rate: Some(500_000), queue: 16 << 10, ..op.link.clone() };
    let others = || (0..MACHINES).filter(move |it| *it != new);
    others().for_each(|other| op.world.set_links(new, other, &thin));
    op.book.open().size = 10 << 10;
    voters.iter().for_each(|node| op.book.of(*node, |it| it.report.waited = Duration::ZERO));
    op.starts(new);
    op.names([&voters[..], &[new]].concat())?;
    op.book.open().size = 0;
    others().for_each(|other| op.world.set_links(new, other, &op.link));
    health::check(op)?;
    let waited = voters.iter().map(|node| op.book.of(*node, |it| it.report.waited)).max().unwrap_or_default();
    op.judge(holds(waited < WAIT, || format!("available: a receipt took {waited:?} while {new} caught up")))
}
