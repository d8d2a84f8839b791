//! What has to hold again after each procedure.

use std::collections::BTreeSet;

use net_sdk::channel::{Cursor, Item};
use net_sdk::log::Status;
use net_sdk::rt;

use super::book::Setup;
use super::operator::{Operator, Outcome, PATIENCE, RECORDS, holds};
use super::program::CHANNEL;
use crate::grammar::work::{Verdict, ms};

/// So many floods may pass until all have trimmed. After an update that was taken back it takes most.
const FLOODS: usize = 7;

/// All members write, have all records, and agree on who leads and votes; and a subscriber gets all events.
pub(super) fn check(op: &mut Operator) -> Outcome {
    op.book.open().audit += 1;
    let all = |op: &Operator| op.members.iter().try_for_each(|node| is_well(op, *node));
    op.until(all)?;
    if op.uses.has_events {
        events(op, Subscriber::default())?;
        op.until(all)?;
    }
    op.log = op.newest().log;
    op.members.iter().for_each(|node| op.book.of(*node, |it| it.may_fail = false));
    Ok(())
}

fn is_well(op: &Operator, node: u32) -> Verdict {
    let (audit, doing, told) =
        op.book.of(node, |it| (it.report.audit, it.report.doing, it.report.told_leader));
    let is_audited = audit == op.book.open().audit;
    let status = op.status(node).filter(|_| is_audited).ok_or_else(|| format!("healthy: {node} {doing}"))?;
    let newest = op.newest();
    holds(status.log == op.log.or(newest.log), || format!("one: {node} has another log"))?;
    let is_led = status.is_current && status.leader == newest.leader;
    holds(is_led, || format!("healthy: {node} does not follow the leader"))?;
    holds(told == status.leader, || format!("told: {node} has no event of its leader"))?;
    let Status { full, damaged, is_jammed, .. } = &status;
    let is_quiet = full.is_empty() && damaged.is_empty() && !is_jammed;
    holds(is_quiet, || format!("rest: {node} shows {status:?}"))?;
    let preferred = op.preferred.map(|node| op.book.id(node));
    holds(status.preferred == preferred, || format!("aim: {node} does not prefer {:?}", op.preferred))?;
    let is_at_aim = status.members.iter().all(|it| it.votes == it.is_to_vote);
    holds(is_at_aim && status.voters().eq(newest.voters()), || format!("aim: {node} shows a change"))?;
    let (voters, named) = (op.machines(status.voters()), op.book.open().named.clone());
    holds(status.is_placed == named.is_none(), || format!("aim: {node} is wrong about who chooses voters"))?;
    match named {
        Some(named) => holds(voters == named, || format!("aim: {voters:?} vote, and not {named:?}")),
        None => are_placed(op, &voters),
    }
}

/// As many vote as were asked for, and no willing member would be better than one that is not preferred.
fn are_placed(op: &Operator, voters: &[u32]) -> Verdict {
    holds(voters.len() == op.uses.voters, || format!("spread: {voters:?} vote"))?;
    let cost = |old: u32, new: u32| {
        let all: Vec<Setup> = voters.iter().map(|it| op.setup(if *it == old { new } else { *it })).collect();
        let pairs = || (0..all.len()).flat_map(|a| (0..a).map(move |b| (a, b)));
        let alike = |len: usize| pairs().filter(|(a, b)| all[*a].zone[..len] == all[*b].zone[..len]).count();
        [
            all.iter().filter(|it| op.uses.is_near && !it.is_near).count(),
            alike("@eu/1".len()),
            alike("@eu".len()),
        ]
    };
    for old in voters.iter().copied().filter(|node| Some(*node) != op.preferred) {
        holds(!op.setup(old).is_learner, || format!("spread: {old} votes, and wants no vote"))?;
        for new in op.members.iter().copied().filter(|it| !voters.contains(it) && !op.setup(*it).is_learner) {
            holds(cost(old, old) <= cost(old, new), || format!("spread: {new} would be better than {old}"))?;
        }
    }
    Ok(())
}

/// Where a subscriber has stopped, and the events that it has had.
#[derive(Clone, Debug, Default)]
pub(super) struct Subscriber {
    cursor: Cursor,
    had: BTreeSet<u64>,
}

/// It goes on, and gets each event that was stored.
pub(super) fn events(op: &mut Operator, subscriber: Subscriber) -> Outcome {
    let due = op.book.open().stored.clone();
    let has_all = move |had: &BTreeSet<u64>| {
        let lacks: Vec<_> = due.difference(had).take(8).collect();
        holds(lacks.is_empty(), || format!("events: a subscriber does not get {lacks:?}, which were stored"))
    };
    reads(op, subscriber, has_all).map(drop)
}

/// It goes on until it `has_enough`, and gets no event twice, unless it comes from elsewhere and is told that it begins again.
pub(super) fn reads(
    op: &mut Operator,
    subscriber: Subscriber,
    has_enough: impl Fn(&BTreeSet<u64>) -> Verdict + Send + 'static,
) -> Outcome<Subscriber> {
    let Subscriber { cursor, mut had } = subscriber;
    let may_rewind = !had.is_empty();
    let publisher = |node: &u32| op.book.of(*node, |it| it.report.publisher.filter(|_| !it.is_astray));
    let publisher = op.members.iter().find_map(publisher);
    let verdict = op.at_desk("events: that a subscriber gets all that were stored", |mesh| async move {
        let items = mesh.subscribe(CHANNEL).after(cursor).await;
        let mut items = items.map_err(|error| format!("events: {error}"))?;
        let end = rt::now() + PATIENCE;
        while let Err(what) = has_enough(&had) {
            holds(rt::now() < end, || format!("{what}, after {PATIENCE:?}"))?;
            match items.next().await.ok_or("events: the subscription ends")? {
                Item::Event(event) if publisher.is_none_or(|it| it == event.publisher) => {
                    let number = event.bytes.first_chunk().copied().map_or(0, u64::from_le_bytes);
                    holds(had.insert(number), || format!("events: {number} comes twice"))?;
                }
                Item::Lost { from, to, .. } if may_rewind && from.rewinds_to(to) => had.clear(),
                _ => {}
            }
        }
        Ok(Subscriber { cursor: items.cursor(), had })
    })?;
    op.judge(verdict.clone().map(drop)).map(|()| verdict.unwrap_or_default())
}

/// Whoever trims gets rid of all records up to now, whatever has happened before: provided that one of them makes the snapshots.
pub(super) fn trims(op: &mut Operator) -> Outcome {
    let trimming: Vec<u32> = op.members.iter().copied().filter(|it| op.setup(*it).keep.is_some()).collect();
    if trimming.iter().all(|node| op.setup(*node).is_bare) {
        return Ok(());
    }
    let files = |op: &Operator| -> BTreeSet<(u32, String)> {
        let all = trimming.iter().flat_map(|it| op.files(*it, RECORDS).into_iter().map(|name| (*it, name)));
        all.filter(|(_, name)| name.starts_with('0')).collect()
    };
    let mut left = files(op);
    for flood in 1..=FLOODS {
        // The backup of a member that had the state open holds its records for a minute.
        if flood == FLOODS && left.iter().all(|(node, _)| op.setup(*node).is_bare) {
            op.world.run_for(ms(70_000))?;
        }
        op.floods()?;
        check(op)?;
        left = &left & &files(op);
        if left.is_empty() {
            return Ok(());
        }
    }
    op.judge(Err(format!("room: these files of members are never removed: {left:?}")))
}
