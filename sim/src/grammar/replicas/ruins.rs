//! Records are damaged on many copies at once, some on all voters. Which ones a reader has to get is known from the files.
//!
//! The log of a run never meets this, as its states and its history need every record. So it is tried before, under another name.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::Range;

use net_proto::identity::EntityId;
use net_proto::time::Duration;

use super::commits::synced;
use super::disks;
use super::hunt::all_but;
use super::ledger::{LEDGER, RECORDS, States, UNANSWERED};
use super::marks::{HOLED, INHERITED, RUINED};
use super::trial::{FOUNDED, STEADY};
use super::truth::{Phase, Truth};
use super::work::Work;
use crate::grammar::work::{magnitude, ms};
use crate::keyed::{Domain, Rng};
use crate::plan::{DiskFault, Fault, LinkFault, Nodes, What};
use crate::run::Failure;
use crate::sometimes;
use crate::world::World;

/// A member stays deaf in such steps.
const STEP: Duration = ms(100);
/// Keeps these draws apart from those of others.
const KEY: u64 = 0x7275_696e;

/// Time passes in which nothing arrives at that node.
fn pass(world: &mut World, work: &Work, deaf: Option<u32>, time: Duration) -> Result<(), Failure> {
    if let Some(node) = deaf {
        let (from, to) = (all_but(node, work.nodes), Nodes::one(node));
        let cut = What::Link { from, to, both: false, does: LinkFault::Cut };
        world.schedule_fault(Fault::new(Duration::ZERO, time + ms(1), cut));
    }
    world.run_for(time)
}

/// The same until something is so.
fn wait(
    world: &mut World,
    work: &Work,
    deaf: Option<u32>,
    what: &str,
    is: impl Fn() -> bool,
) -> Result<(), Failure> {
    let end = world.now() + FOUNDED;
    while !is() && world.now() < end {
        pass(world, work, deaf, STEP)?;
    }
    if !is() {
        world.fail(None, format!("lost: {what} did not come true in {FOUNDED:?}"));
    }
    world.run_for(Duration::ZERO)
}

/// These nodes open the states at once. What those have.
fn compute(
    world: &mut World,
    work: &Work,
    truth: &Truth,
    deaf: Option<u32>,
    nodes: &[u32],
) -> Result<Vec<(u32, States)>, Failure> {
    nodes.iter().for_each(|node| truth.of(*node, |it| it.ledger.computes = true));
    let mut all = Vec::new();
    for node in nodes.iter().copied() {
        let what = format!("that the states of node {node} open, or end with a gap");
        wait(world, work, deaf, &what, || truth.of(node, |it| it.ledger.states.is_some()))?;
        all.extend(truth.of(node, |it| it.ledger.states.take()).map(|states| (node, states)));
    }
    Ok(all)
}

pub(super) fn stand(world: &mut World, work: &Work, truth: &Truth) -> Result<(), Failure> {
    let rng = &mut Rng::new(work.seed, Domain::Application, KEY);
    let mut all: Vec<u32> = (0..work.nodes).collect();
    all.rotate_left(rng.below(work.nodes.into()) as usize);
    let voters = &all[..if rng.chance(700_000) { 3 } else { rng.range(1, 2) as usize }];
    // The others are a majority without it. Of those that do not vote some come only after the damage.
    let deaf = all[if voters.len() == 3 && rng.chance(500_000) { 2 } else { 3 }];
    let mut sound: Vec<u32> = all.iter().copied().filter(|node| *node != deaf).collect();
    sound.retain(|node| voters.contains(node) || rng.chance(300_000));
    let any = |rng: &mut Rng| sound[rng.below(sound.len() as u64) as usize];
    let ids: Vec<EntityId> = voters.iter().map(|node| truth.id(*node)).collect();
    let open = |node: u32| truth.of(node, |it| it.ledger.voters = Some(ids.clone()));
    let is_open = |node: &u32| truth.of(*node, |it| it.ledger.is_open);
    let has_read = |node: &u32| truth.of(*node, |it| it.ledger.found.is_some());
    world.run_for(STEADY)?;
    sound.iter().copied().chain([deaf]).for_each(open);
    wait(world, work, None, "that a log is founded", || sound.iter().chain([&deaf]).all(is_open))?;

    // A slow disk has more records in each commit, so the damage of two copies overlaps in part.
    let slow = What::Disk(any(rng), DiskFault::Slow(ms(rng.range(20, 80))));
    world.schedule_fault(Fault::new(Duration::ZERO, ms(1_000), slow));
    let from = rng.below(RECORDS);
    for record in 0..RECORDS {
        if record == from {
            truth.of(deaf, |it| it.ledger.appends.push(UNANSWERED));
        }
        truth.of(any(rng), |it| it.ledger.appends.push(record));
        pass(world, work, (record >= from).then_some(deaf), ms(rng.range(1, 60)))?;
    }
    let answered = || sound.iter().map(|node| truth.of(*node, |it| it.ledger.receipts.len() as u64));
    wait(world, work, Some(deaf), "that all is confirmed", || answered().sum::<u64>() == RECORDS)?;
    sound.iter().for_each(|node| truth.of(*node, |it| it.ledger.reads = true));
    wait(world, work, Some(deaf), "that all read a sound log", || sound.iter().all(has_read))?;
    // The states of this one have all records from before the damage.
    let elder = (work.seed % 4 < 2).then(|| sound[(work.seed / 4) as usize % sound.len()]);
    if let Some(elder) = elder {
        compute(world, work, truth, Some(deaf), &[elder])?;
    }
    let mut written: BTreeMap<u64, u64> = BTreeMap::new();
    for node in &sound {
        written.extend(truth.of(*node, |it| take(&mut it.ledger.found)).unwrap_or_default().records);
        truth.of(*node, |it| it.ledger.voters = None);
    }
    wait(world, work, Some(deaf), "that all close the log", || !sound.iter().any(is_open))?;

    let last = written.last_key_value().map_or(0, |(at, _)| *at);
    let is_aimed_at = |at: u64, record: u64| at == last || record == UNANSWERED;
    let ruined: BTreeSet<u64> = written
        .iter()
        .filter(|(at, record)| rng.chance(if is_aimed_at(**at, **record) { 600_000 } else { 100_000 }))
        .map(|(at, _)| *at)
        .collect();
    // Which node has the record at which position.
    let mut whole: BTreeSet<(u32, u64)> = BTreeSet::new();
    for node in sound.iter().copied().chain([deaf]) {
        let disk = world.disk(node, format!("disk-0/net-logs/{LEDGER}"));
        let has = written.iter().filter(|(at, record)| synced(&disk, **at) == Some(**record));
        whole.extend(has.map(|(at, _)| (node, *at)));
        if node == deaf {
            continue;
        }
        let is_hit = |it: &Range<u64>| ruined.range(it.clone()).next().is_some() || rng.chance(250_000);
        for at in disks::ruin(&disk, last, is_hit).into_iter().flatten() {
            whole.remove(&(node, at));
        }
        // Else its lanes would still bring the records to the one that is deaf.
        world.schedule_fault(Fault::new(Duration::ZERO, STEP, What::Crash(node)));
    }
    pass(world, work, Some(deaf), 5 * STEP)?;

    // One after the other: until the last voter is back, nobody knows what is lost.
    let mut away = all.clone();
    while !away.is_empty() {
        let node = away.swap_remove(rng.below(away.len() as u64) as usize);
        open(node);
        truth.of(node, |it| it.ledger.reads = true);
        world.run_for(ms(magnitude(rng, 4_000)))?;
    }
    let receipt = || truth.of(deaf, |it| it.ledger.receipts.get(&UNANSWERED).copied());
    wait(world, work, None, "that a member which was deaf has its receipt", || receipt().is_some())?;
    for node in &all {
        wait(world, work, None, &format!("that node {node} reads past the damage"), || has_read(node))?;
        let found = truth.of(*node, |it| take(&mut it.ledger.found)).unwrap_or_default();
        let holder = |at: u64| voters.iter().chain([node]).copied().find(|it| whole.contains(&(*it, at)));
        if let Err(what) = found.fits(&written, holder) {
            world.fail(Some(*node), format!("{what}; {voters:?} vote, and node {deaf} was deaf"));
        }
        sometimes!(RUINED, !found.lost.is_empty());
    }
    let first = written.iter().find(|(_, record)| **record == UNANSWERED).map(|(at, _)| *at);
    if let Some((first, at)) = first.zip(receipt().flatten()).filter(|(first, at)| first != at) {
        world.fail(Some(deaf), format!("lost: its record was at {first}, and is confirmed at {at}"));
    }
    sometimes!(HOLED, receipt() == Some(None));

    // The others get its states only while those are open.
    let (first, others): (Vec<u32>, Vec<u32>) = all.iter().partition(|node| Some(**node) == elder);
    let by_voter = |at: u64| voters.iter().copied().find(|it| whole.contains(&(*it, at)));
    for nodes in [first, others] {
        for (node, states) in compute(world, work, truth, None, &nodes)? {
            if let Err(what) = states.fit(&written, |at| by_voter(at).or(elder)) {
                world.fail(
                    Some(node),
                    format!("{what}; {voters:?} vote, and {elder:?} had the states before"),
                );
            }
        }
    }
    sometimes!(INHERITED, elder.is_some() && written.keys().any(|at| by_voter(*at).is_none()));
    all.iter().for_each(|node| truth.of(*node, |it| it.ledger.voters = None));
    wait(world, work, None, "that all close the log again", || !all.iter().any(is_open))?;
    truth.enter(Phase::Calm);
    Ok(())
}
