//! The scenario `daemons`: a durable counter is passed from host to host, and two groups compete for the room of these hosts, while links, clocks
//! and disks fail and machines crash, often in the middle of a move. Another daemon is forced meanwhile.
//!
//! The first machine is the reference. It publishes, listens, calls and keeps the groups, and it never crashes: so it knows what has to
//! come out.

mod reigns;
mod standby;
mod truth;
mod user;
mod ward;

use net_proto::time::Duration;

use crate::LinkConfig;
use crate::check::Sim;
use crate::fleet::identity;
use crate::grammar::work::{magnitude, ms};
use crate::keyed::{Domain, Rng};
use crate::plan::{DiskFault, Fault, Kind, Moment, Nodes, Plan, Swarm, What};
use crate::run::Failure;
use crate::topology::Topology;
use crate::world::{World, WorldConfig};
use truth::{MOMENTS, Truth};
use user::User;

/// Marks that a campaign must reach.
pub const REQUIRED: &[&str] = &MOMENTS;

/// In this time all is well again: who was away may first have to be given up, and then room that it had reserved.
const HEALED: Duration = Duration::from_secs(400);
/// In this time what is said twice would come.
const ECHO: Duration = Duration::from_secs(3);
/// So long is a machine away that is restarted because its disk has failed.
const RESTART: Duration = ms(100);
/// A kind that stands here twice is drawn twice as often.
const KINDS: [Kind; 15] = {
    use Kind::*;
    [Cut, Cut, Clog, Lose, Slow, Reorder, Duplicate, Crash, Crash, Pause, Jump, Drift, Wall, Disk, Disk]
};
/// Keeps these draws apart from those of others.
const KEY: u64 = 0x6d6f_7665;

/// The faults that fit the scenario. A run is half as long as others, and has three to five nodes.
pub fn swarm(name: &str, nodes: u32, time: Duration) -> Swarm {
    let swarm = Swarm::new(name, nodes.clamp(3, 5), time / 2).only(&KINDS).aimed_at(&MOMENTS);
    Swarm { longest: ms(3_000), spared: vec![0], shape: Some(shape), ..swarm }
}

/// Faults that are drawn one by one rarely meet both sides of a move. These meet several hosts at one of its moments.
fn shape(plan: &mut Plan) {
    let (rng, nodes) = (&mut Rng::new(plan.seed, Domain::Plan, KEY), plan.nodes);
    for fault in &mut plan.faults {
        // A disk that lies fails openly instead.
        if let What::Disk(_, does @ (DiskFault::Lost(_) | DiskFault::Misdirected(_))) = &mut fault.what {
            *does = DiskFault::Errors(100_000);
        }
    }
    for _ in 0..rng.below(4) {
        let at = ms(rng.below((plan.time.as_millis() as u64).max(1)));
        let moment = Moment::Mark(MOMENTS[rng.below(MOMENTS.len() as u64) as usize].into(), 1);
        for node in 1..nodes {
            let what = match rng.below(4) {
                0 | 1 => What::Crash(node),
                2 => What::partition(Nodes::one(node), Nodes::of((0..nodes).filter(|other| *other != node))),
                _ => continue,
            };
            plan.faults.push(Fault::new(at, ms(magnitude(rng, 3_000)), what).on(moment.clone()));
        }
    }
}

/// Lives a plan.
pub fn live(plan: &Plan) -> Result<World, Failure> {
    let rng = &mut Rng::new(plan.seed, Domain::Application, KEY);
    let link =
        LinkConfig { delay: ms(magnitude(rng, 20)), jitter: ms(rng.below(3)), ..LinkConfig::default() };
    let truth = Truth::new((0..plan.nodes).map(|node| identity(plan.seed, node).id()).collect());
    let config = WorldConfig { invariants_every: 64, ..WorldConfig::new(plan.seed).link(link) };
    let mut fleet = Sim::new(plan.seed).fleet_with::<()>(Topology::Full(plan.nodes), config);
    fleet.replay(&plan.with_faults(Vec::new()).shortened(Duration::ZERO));
    fleet.world().check(truth.clone());
    let (seed, its_truth) = (plan.seed, truth.clone());
    fleet.spawn_all(move |seat| ((), User::new(seed, &its_truth, seat).live()));
    fleet.run_for(Duration::ZERO)?;
    let mut world = fleet.into_world();
    // A plan that was shrunk may have nowhere to move to.
    if plan.nodes < 3 {
        return Ok(world);
    }
    run(&mut world, plan, &truth)
        .map(|()| world)
        .map_err(|failure| Failure { what: format!("{}\n{truth}", failure.what), ..failure })
}

/// Lets the faults of a plan happen. Nothing is promised of a disk that lies, and the reference keeps its power and its disk. A host whose disk
/// has failed is restarted when that is over, as its errors say.
fn schedule(world: &mut World, plan: &Plan, truth: &Truth) {
    for fault in plan.faults.iter().filter(|fault| fault.at < plan.time).cloned() {
        match fault.what {
            What::Crash(0)
            | What::Disk(0, DiskFault::Errors(_) | DiskFault::Full)
            | What::Disk(_, DiskFault::Lost(_) | DiskFault::Misdirected(_) | DiskFault::Rot) => {}
            What::Disk(node, DiskFault::Errors(_) | DiskFault::Full) => {
                // No fault begins when all is healed, and this ends with one.
                let end =
                    (fault.at + fault.lasting.unwrap_or(plan.time)).min(plan.time.saturating_sub(ms(2)));
                if end <= fault.at || node >= plan.nodes {
                    continue;
                }
                let (begins, ends, now) = (truth.clone(), truth.clone(), world.now());
                world.at(now + fault.at, move |_| begins.book().failing[node as usize] += 1);
                world.at(now + end + ms(1), move |_| ends.book().failing[node as usize] -= 1);
                world.schedule_fault(Fault::new(fault.at, end - fault.at, fault.what));
                world.schedule_fault(Fault::new(end, RESTART, What::Crash(node)));
            }
            _ => world.schedule_fault(fault),
        }
    }
}

fn run(world: &mut World, plan: &Plan, truth: &Truth) -> Result<(), Failure> {
    world
        .eventually(HEALED, "healed: that the counter moves before any fault", |_| truth.book().moves > 0)?;
    standby::answers(world, plan.seed, truth)?;
    schedule(world, plan, truth);
    world.run_for(plan.time)?;
    world.heal();
    let moves = truth.book().moves;
    world.eventually(HEALED, "healed: that the counter moves again", |_| truth.book().moves > moves)?;
    truth.book().is_over = true;
    let answers = truth.book().answers;
    world.eventually(HEALED, "healed: that the counter answers", |_| truth.book().answers > answers + 1)?;
    world.eventually(HEALED, "once: that each total is heard", |_| truth.book().has_heard_all())?;
    world.eventually(HEALED, "healed: that the groups are whole", |_| truth.book().has_whole_groups())?;
    standby::ends(world, plan.seed, truth)?;
    ward::ends(world, truth)?;
    world.run_for(ECHO)?;
    world.at_end()
}
