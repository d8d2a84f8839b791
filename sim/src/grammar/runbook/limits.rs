//! More is wrong than a member or the log can bear. In other procedures they go on; here they have to wait until that is over.

use net_proto::storage::StoreOp;
use net_proto::time::Duration;
use net_sdk::log::WhenFull;
use net_sdk::rt;

use super::health;
use super::operator::{Backup, KEEP, Operator, Outcome, RECORDS, SNAPSHOTS, holds};
use super::program::CHANNEL;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// So long the operator watches. A member has started by then, and all know if it does not serve.
const WATCH: Duration = ms(6_000);

/// Those of all but the leader. Nothing is committed then, so no member lags: only its own disk tells it not to serve.
pub(super) fn fill_disks(op: &mut Operator, _: u32) -> Outcome<bool> {
    let (voters, leader) = (op.voters(), op.newest().leader);
    if !op.uses.has_events || voters.len() < 3 {
        return Ok(false);
    }
    let hit: Vec<u32> = op.shuffled().into_iter().filter(|it| Some(op.book.id(*it)) != leader).collect();
    op.members.iter().for_each(|node| op.book.of(*node, |it| it.may_fail = true));
    hit.iter().for_each(|node| op.folder(*node, RECORDS).worsen(0, &DiskFault::Full));
    let is_full = |op: &Operator, node: u32| op.status(node).is_some_and(|it| it.is_full);
    op.until(|op| {
        op.book.open().flood = 1;
        let count = op.voters().into_iter().filter(|it| is_full(op, *it)).count();
        holds(2 * count >= voters.len(), || format!("full: {count} of {voters:?} show their disks"))
    })?;
    let full: Vec<u32> = hit.iter().copied().filter(|it| is_full(op, *it)).collect();
    op.world.run_for(WATCH)?;
    for node in full {
        let id = op.book.id(node);
        let logs = op.at_desk("full: that tags are read", |mesh| async move { mesh.logs_of(id, CHANNEL) })?;
        let serves = is_full(op, node) && !logs.is_empty();
        op.judge(holds(!serves, || format!("full: the disk of {node} is, and it serves the channel")))?;
    }
    hit.iter().for_each(|node| op.folder(*node, RECORDS).mend(0));
    op.floods()?;
    // Members may have stepped aside, and do so until they have tried their disks again.
    op.until(|op| {
        let shows = |node: &u32| op.status(*node).is_some_and(|it| it.is_full || !it.full.is_empty());
        holds(!op.members.iter().any(shows), || "full: all disks have room, and one is shown".into())
    })?;
    op.names(voters)?;
    prefer_nobody(op)
}

/// A new copy has no vote, so nothing is committed: also while an earlier change keeps the leader from taking the old one off its list.
pub(super) fn replace_too_early(op: &mut Operator, _: u32) -> Outcome<bool> {
    let (leader, mut others) = (op.machines(op.newest().leader.into_iter()), op.voters());
    others.retain(|it| !leader.contains(it));
    let (&[leader], &[hung, replaced]) = (&leader[..], &others[..]) else { return Ok(false) };
    op.stops(replaced)?;
    op.notes(format!("  the disk of {hung} hangs"));
    op.folder(hung, RECORDS).worsen(0, &DiskFault::Slow(2 * WATCH));
    op.world.run_for(ms(1_000))?;
    let other = (op.preferred != Some(leader)).then(|| op.book.id(leader));
    _ = op.calls(leader, move |log| rt::timeout(ms(1_000), log.prefer(other).into_future()))?;
    let committed = |op: &Operator| op.status(leader).map(|it| it.committed);
    let before = committed(op);
    op.replaces_disk(replaced, &Backup::new());
    op.starts(replaced);
    op.world.run_for(WATCH)?;
    op.judge(holds(committed(op) <= before, || {
        format!("durable: {leader} commits while the disk of {hung} hangs, and {replaced} has a new copy")
    }))?;
    op.folder(hung, RECORDS).mend(0);
    op.floods()?;
    prefer_nobody(op)
}

/// It has more records than it is to keep from now on. Nobody can tell it which folds need them, so it removes none.
pub(super) fn start_alone(op: &mut Operator, node: u32) -> Outcome<bool> {
    let has_snapshots = |it: &u32| *it != node && op.setup(*it).keep.is_some() && !op.setup(*it).is_bare;
    if !op.uses.has_state || !op.can_spare(node) || !op.voters().iter().any(has_snapshots) {
        return Ok(false);
    }
    let keeps = |op: &mut Operator, bytes| {
        op.book.of(node, |it| (it.setup.keep, it.setup.when_full) = (Some(bytes), WhenFull::Wait));
        op.starts(node);
    };
    op.stops(node)?;
    keeps(op, 6 * KEEP);
    health::check(op)?;
    let old = op.files(node, RECORDS);
    op.floods()?;
    op.stops(node)?;
    let mut new = op.files(node, RECORDS);
    new.retain(|file| file.starts_with('0') && !old.contains(file));
    for file in op.files(node, SNAPSHOTS) {
        _ = op.folder(node, SNAPSHOTS).hold().run(StoreOp::Remove { file });
    }
    op.cuts_off(node, WATCH);
    keeps(op, KEEP);
    op.world.run_for(WATCH)?;
    let left = op.files(node, RECORDS);
    new.retain(|file| !left.contains(file));
    op.judge(holds(new.is_empty(), || format!("covered: {node} has heard nobody, and removes {new:?}")))?;
    Ok(true)
}

fn prefer_nobody(op: &mut Operator) -> Outcome<bool> {
    op.preferred = None;
    op.insists("to prefer nobody", |log| log.prefer(None)).map(|_| true)
}
