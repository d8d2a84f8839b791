//! The scenario `runbook`: an operator does what `docs/REPLICATION.md` describes, one [procedure](procedures) after the other and in any
//! order, to one log that is in use all the time. After each the log has to be [healthy](health) again.
//!
//! The scenario `replicas` is a few seconds in which everything breaks. This one is about what a log carries along over its life: machines
//! that were replaced, old backups, snapshots of earlier programs. The faults of its plans are short and few, and hit the procedures half-way.

mod archives;
mod book;
mod health;
mod jobs;
mod ledger;
mod limits;
mod operator;
mod procedures;
mod program;
mod rights;
pub mod rush;
mod successor;

use net_proto::time::Duration;

use crate::LinkConfig;
use crate::check::Sim;
use crate::grammar::replicas::{chatter, complaints, outages, promises};
use crate::grammar::work::{magnitude, ms};
use crate::keyed::{Domain, Rng};
use crate::plan::{Kind, Plan, Swarm};
use crate::run::Failure;
use crate::topology::Topology;
use crate::world::{World, WorldConfig};
use book::Shared;
use operator::{Operator, Outcome};

pub use procedures::required;

/// The operator's machine, which has no copy of the log. The others have one, or are spare.
const DESK: u32 = 0;
const MACHINES: u32 = 6;
/// Most milliseconds that a link takes.
const DELAY: u64 = 20;
/// Keeps these draws apart from those of others.
const KEY: u64 = 0x7275_6e62;

/// The faults that fit the scenario. A run is twice as long as others, and always has six machines.
pub fn swarm(name: &str, time: Duration) -> Swarm {
    use Kind::*;
    let swarm = Swarm::new(name, MACHINES, time * 2).only(&[Cut, Lose, Reorder, Duplicate, Crash, Pause]);
    Swarm { longest: ms(3_000), spared: vec![DESK], shape: Some(shape), ..swarm }
}

/// Nothing is healed between two procedures, so each fault has to end by itself.
fn shape(plan: &mut Plan) {
    plan.faults.retain(|fault| fault.lasting.is_some_and(|time| time <= ms(3_000)));
}

/// Lives a plan.
pub fn live(plan: &Plan) -> Result<World, Failure> {
    has_all_machines(plan)?;
    live_with(plan, DELAY, procedures::run)
}

/// What only some seeds have, as far as that is known before the run.
pub fn features(seed: u64) -> Vec<String> {
    let (_, _, book) = draw(seed, DELAY);
    let uses = book.open().uses;
    let has_jobs = uses.has_events && uses.voters >= 3 && !uses.has_archives;
    let flags = [
        ("near", uses.is_near),
        ("beside", uses.is_beside),
        ("archives", uses.has_archives),
        ("successor", uses.has_successor),
        ("stray", uses.has_stray),
        ("jobs", has_jobs && !uses.trims),
        ("jobs behind a snapshot", has_jobs && uses.trims),
    ];
    let flags = flags.into_iter().filter(|(_, has)| *has).map(|(name, _)| name.into());
    flags.chain([format!("{} voters", uses.voters), format!("ending {}", seed % 4)]).collect()
}

fn draw(seed: u64, delay: u64) -> (Rng, LinkConfig, Shared) {
    let mut rng = Rng::new(seed, Domain::Application, KEY);
    let link = LinkConfig::delay(ms(magnitude(&mut rng, delay)));
    let book = Shared::draw(seed, &mut rng);
    (rng, link, book)
}

/// Else shrinking would report a smaller world than the one that has run.
fn has_all_machines(plan: &Plan) -> Outcome {
    let Plan { scenario, nodes, .. } = plan;
    let what = format!("a plan of `{scenario}` has {MACHINES} nodes, not {nodes}");
    (*nodes == MACHINES).then_some(()).ok_or(Failure { at: Duration::ZERO, node: None, what })
}

/// The operator does this work. Links take up to so many milliseconds.
fn live_with(plan: &Plan, delay: u64, work: fn(&mut Operator, &Plan) -> Outcome) -> Result<World, Failure> {
    let (rng, link, book) = draw(plan.seed, delay);
    let config = WorldConfig::new(plan.seed).link(link.clone());
    let config = WorldConfig { invariants_every: 256, right_clocks: true, ..config };
    let mut fleet = Sim::new(plan.seed).fleet_with::<()>(Topology::Full(MACHINES), config);
    fleet.replay(&Plan::quiet(&plan.scenario, plan.seed, MACHINES, Duration::ZERO));
    fleet.world().check(book.clone());
    promises::watch(fleet.world());
    chatter::watch(fleet.world());
    complaints::watch(fleet.world());
    outages::guard(fleet.world(), |_, disk| disk.injured() == 0 && !disk.is_altered());
    fleet.world().make_disks_spiteful();
    fleet.world().make_work_slow();
    let theirs = book.clone();
    fleet.spawn_all(move |seat| ((), program::run(theirs.clone(), seat.clone())));
    fleet.run_for(Duration::ZERO)?;
    let mut operator = Operator::new(fleet.into_world(), book.clone(), rng, link);
    let ended = work(&mut operator, plan);
    let ended = promises::audit(&operator.world, ended);
    // Its node holds the book in turn.
    let desk = book.open().desk.take();
    drop(desk);
    ended
        .map(|()| operator.world)
        .map_err(|failure| Failure { what: format!("{}\n{}", failure.what, book.open()), ..failure })
}
