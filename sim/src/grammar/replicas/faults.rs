//! What breaks around a replicated log. Faults that are drawn one by one rarely do what a majority has to fear, so plans get
//! some that belong together.

use net_proto::time::{Duration, nanos};

use super::disks;
use super::hunt::{self, Aim, all_but};
use super::marks::{CHANGES, CONFIRMED, DAMAGED, ELECTS, LEADS, LOST, MOMENTS};
use super::truth::Truth;
use super::work::Work;
use crate::grammar::work::{magnitude, ms};
use crate::keyed::{Domain, Rng};
use crate::plan::{DiskFault, Fault, Kind, LinkFault, Moment, Nodes, Plan, Swarm, What};
use crate::sometimes;
use crate::world::World;

/// A kind that stands here twice is drawn twice as often.
const KINDS: [Kind; 16] = {
    use Kind::*;
    [Cut, Cut, Cut, Clog, Lose, Slow, Reorder, Duplicate, Crash, Crash, Pause, Jump, Drift, Wall, Disk, Disk]
};
/// Keeps these draws apart from those of others.
const KEY: u64 = 0x7374_6f72;

/// The faults that fit the scenario. A run is half as long as others, and has five nodes at most: more would only learn.
pub fn swarm(name: &str, nodes: u32, time: Duration) -> Swarm {
    let swarm = Swarm::new(name, nodes.min(5), time / 2).only(&KINDS).aimed_at(&MOMENTS);
    Swarm { longest: ms(3_000), shape: Some(shape), ..swarm }
}

fn shape(plan: &mut Plan) {
    let (rng, nodes) = (&mut Rng::new(plan.seed, Domain::Plan, KEY), plan.nodes);
    for fault in &mut plan.faults {
        match &mut fault.what {
            // The mesh finds a way around one link.
            What::Link { from, to, does: LinkFault::Cut | LinkFault::Clog, .. } => {
                if let (Some(a), Some(b)) = (from.single(), to.single()) {
                    match rng.below(3) {
                        0 => *from = all_but(b, nodes),
                        1 => *to = all_but(a, nodes),
                        _ => {}
                    }
                }
            }
            // Nothing is promised of a disk that lies. It hangs instead, or is full.
            What::Disk(_, does @ DiskFault::Misdirected(_)) => {
                *does = DiskFault::Slow(ms(rng.range(500, 4_000)))
            }
            What::Disk(_, does @ DiskFault::Rot) => {
                (*does, fault.lasting) = (DiskFault::Full, Some(ms(3_000)))
            }
            _ => {}
        }
    }
    let work = Work::draw(plan.seed, nodes);
    // A hunt needs a majority that is well, and so does trimming what an impatient member has missed.
    for _ in 0..rng.below(if work.hunts || work.is_impatient { 1 } else { 4 }) {
        let at = ms(rng.below((nanos(plan.time) / 1_000_000).max(1)));
        plan.faults.extend(fit(story(rng, nodes, at), plan.time));
    }
    let at = plan.time * rng.range(2, 5) as u32 / 10;
    plan.faults.extend(upkeep(rng, &work, at));
    if work.hunts {
        plan.faults.extend(hunt::draw(rng, plan));
    }
    if work.is_tended && rng.chance(600_000) {
        let lost = What::Disk(rng.below(nodes.into()) as u32, DiskFault::Lost(1_000_000));
        plan.faults.push(Fault::new(plan.time - at, ms(magnitude(rng, 1_000)), lost));
    }
    if work.has_workers && nodes >= 3 && rng.chance(700_000) {
        plan.faults.extend(hunt::lender(rng, plan));
    }
    // The next program finds what the last one has not synced, and must promise nothing by that.
    for node in 0..nodes {
        if rng.chance(300_000) {
            let lasting = plan.time * rng.range(3, 10) as u32 / 10;
            plan.faults.push(Fault::new(Duration::ZERO, lasting, What::Disk(node, DiskFault::Powered)));
        }
    }
}

/// Moves a story ahead whose last faults would come only when the plan is over.
fn fit(mut story: Vec<Fault>, time: Duration) -> Vec<Fault> {
    let times = || story.iter().map(|fault| fault.at);
    if let Some((first, last)) = times().min().zip(times().max()).filter(|(_, last)| *last >= time) {
        let ahead = (last - time + ms(500)).min(first);
        story.iter_mut().for_each(|fault| fault.at -= ahead);
    }
    story
}

/// Faults after which a copy needs others for more than the newest records, or may believe so.
fn upkeep(rng: &mut Rng, work: &Work, at: Duration) -> Vec<Fault> {
    let any = rng.below(work.nodes.into()) as u32;
    let node = work.archive.unwrap_or(any);
    let alone = || What::partition(Nodes::one(node), all_but(node, work.nodes));
    if work.trims && work.is_tended {
        // Only after 5 s does it step aside, or fetch snapshots to trim by.
        return vec![Fault::new(at / 4, ms(8_000), What::Disk(node, DiskFault::Full))];
    }
    if work.trims && work.nodes >= 3 {
        // Until the others have removed what it lacks.
        let what = if rng.chance(700_000) || work.is_impatient { alone() } else { What::Crash(node) };
        let (mut all, back) = (vec![Fault::new(at, ms(4_000), what)], at + ms(4_000));
        if work.meets_damaged_snapshots() {
            // Then it meets one who finds its snapshots damaged, and all others are away.
            let damaged = (node + 1) % 3;
            let others = (0..work.nodes).filter(|it| ![node, damaged].contains(it));
            all.extend(others.map(|it| Fault::new(back, ms(3_000), What::Crash(it))));
            all.push(Fault::new(back, ms(100), What::Crash(damaged)));
            all.push(Fault::once(back + ms(1), What::Disk(damaged, DiskFault::Rot)));
        }
        return all;
    }
    if work.seed % 10 == 5 {
        // It opens what failed writes have left, and adds nothing before it loses its power.
        return vec![
            Fault::new(at, ms(600), What::Disk(node, DiskFault::Errors(450_000))),
            Fault::new(at + ms(600), ms(1_000), alone()),
            Fault::new(at + ms(1_500), ms(100), What::Crash(node)),
        ];
    }
    if work.seed % 5 != 1 || !work.bears_damage() {
        return Vec::new();
    }
    // Only a restart has it read the disk. Then perhaps nobody who has the records can be asked.
    let mut all = vec![
        Fault::once(at, What::Disk(node, DiskFault::Rot)),
        Fault::new(at + ms(1), ms(magnitude(rng, 500)), What::Crash(node)),
    ];
    if rng.chance(600_000) {
        all.push(Fault::new(at, ms(2_000), alone()).on(Moment::Mark(DAMAGED.into(), 1)));
    }
    all
}

/// Faults that belong together.
fn story(rng: &mut Rng, nodes: u32, at: Duration) -> Vec<Fault> {
    if nodes < 3 {
        return Vec::new();
    }
    // Most often these vote.
    let (a, step) = (rng.below(3) as u32, rng.range(1, 2) as u32);
    let (b, c) = ((a + step) % 3, (a + 2 * step) % 3);
    let alone = |node| What::partition(Nodes::one(node), all_but(node, nodes));
    let (long, mut all) = (ms(rng.range(700, 2_500)), Vec::new());
    match rng.below(4) {
        // All lose their power at once, when something was just promised and not all disks have it.
        0 => {
            let is_election = rng.chance(500_000);
            if is_election {
                all.push(Fault::new(at, ms(700), What::partition(Nodes::All, Nodes::All)));
            }
            let mark = Moment::Mark(if is_election { LEADS } else { CONFIRMED }.into(), 1);
            for node in 0..nodes {
                // Of a record there is one fast copy, and that comes back last.
                let is_fast = node == a && !is_election;
                let slow = What::Disk(node, DiskFault::Slow(ms(rng.range(100, 300))));
                all.extend((!is_fast).then(|| Fault::new(at, ms(2_000), slow)));
                let away = ms(if is_fast { 3_000 } else { magnitude(rng, 1_000) });
                all.push(Fault::new(at + ms(700), away, What::Crash(node)).on(mark.clone()));
            }
        }
        // One falls behind. Then one of those who have more is away, and the other one loses its disk.
        1 => {
            all.push(Fault::new(at, long, alone(a)));
            all.push(Fault::new(at + long, ms(3_000), What::Crash(b)));
            all.push(Fault::new(at + long, ms(100), What::Disk(c, DiskFault::Lost(1_000_000))));
        }
        // One is cut off, perhaps with those who only learn. It crashes while it gives up what it wrote meanwhile.
        2 => {
            let apart =
                What::partition(Nodes::of([b, c]), Nodes::of((0..nodes).filter(|n| ![b, c].contains(n))));
            all.push(Fault::new(at, long, if rng.chance(500_000) { apart } else { alone(a) }));
            let crash = Fault::new(at + long, ms(magnitude(rng, 500)), What::Crash(a));
            all.push(crash.on(Moment::Disk(rng.range(1, 8))));
        }
        // One is away at the moment when it may be wanted as leader, or as voter.
        _ => {
            let mark = if rng.chance(700_000) { ELECTS } else { CHANGES };
            let what = if rng.chance(500_000) { What::Crash(a) } else { alone(a) };
            all.push(Fault::new(at, long, what).on(Moment::Mark(mark.into(), 1)));
        }
    }
    all
}

/// Lets the faults of a plan happen.
pub(super) fn schedule(world: &mut World, plan: &Plan, work: &Work, truth: &Truth) {
    for fault in plan.faults.iter().filter(|fault| fault.at < plan.time).cloned() {
        let Some(aim) = Aim::of(&fault) else {
            happen(world, fault, work, truth);
            continue;
        };
        let (at, work, truth) = (world.now() + fault.at, work.clone(), truth.clone());
        let at_once = plan.with_faults(vec![Fault { at: Duration::ZERO, on: None, ..fault }]);
        world.at(at, move |world| {
            aim.wait(world, truth.clone(), move |world, leader| {
                let aimed = at_once.renumbered(work.nodes, &|node| Some((leader + node) % work.nodes));
                aimed.faults.into_iter().for_each(|fault| happen(world, fault, &work, &truth));
            });
        });
    }
}

/// A disk that is `lost` is so as a whole: its machine crashes, and starts with an empty one. That happens
/// only while the log can bear it, and so does `rot`. In some runs the new disk has the oldest commits, or a backup from half that time.
fn happen(world: &mut World, fault: Fault, work: &Work, truth: &Truth) {
    match fault.what {
        What::Disk(_, DiskFault::Lost(_)) if work.least < 3 => {}
        What::Disk(node, DiskFault::Lost(_)) => {
            if work.is_tended {
                let truth = truth.clone();
                world.at(world.now() + fault.at / 2, move |world| disks::back_up(world, &truth, node));
            }
            let is_partly = work.bears_damage() && !work.is_tended && work.seed % 2 == 1;
            let (work, truth) = (work.clone(), truth.clone());
            world.at(world.now() + fault.at, move |world| {
                if truth.loses_disk(&work, node) {
                    sometimes!(LOST);
                    if is_partly && disks::cut_back(world, node).is_some() {
                        truth.of(node, |it| it.is_cut_back = true);
                    }
                    world.schedule_fault(Fault { at: Duration::ZERO, what: What::Crash(node), ..fault });
                }
            });
        }
        What::Disk(node, DiskFault::Rot) if work.bears_damaged_snapshots() => {
            let truth = truth.clone();
            world.at(world.now() + fault.at, move |world| disks::rot_snapshots(world, &truth, node));
        }
        What::Disk(_, DiskFault::Rot) if !work.bears_damage() => {}
        What::Disk(node, DiskFault::Rot) => {
            let truth = truth.clone();
            world.at(world.now() + fault.at, move |world| disks::rot(world, &truth, node));
        }
        What::Disk(node, DiskFault::Errors(_) | DiskFault::Full) => {
            // It excuses nothing that comes before it.
            let truth = truth.clone();
            world.at(world.now() + fault.at, move |_| truth.of(node, |it| it.may_fail = true));
            world.schedule_fault(fault);
        }
        _ => world.schedule_fault(fault),
    }
}
