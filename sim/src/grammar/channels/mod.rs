//! The scenario `channels`: applications on the whole SDK publish, and read from now on, from the last events or from where they stood,
//! while rights to read are granted, passed on, narrowed, revoked and over, guards are lifted and set again, channels close, machines
//! crash, stand still and move, and somebody hostile shows forged grants. In some runs a gateway joins two subnets, and not all may see
//! what is published in one of them. In some the readers are also workers of a group, for which the guarded events are jobs.
//!
//! When everything is healed, whoever may read hears what is published from then on, and nobody else does; and when nobody reads any
//! more nothing is sent.

mod subnets;
mod truth;
mod user;
mod work;

use net_proto::time::Duration;

use crate::check::Sim;
use crate::checkers::{BoundedMemory, CreditReturned, Honest};
use crate::fleet::identity;
use crate::plan::{Fault, Plan, What};
use crate::run::Failure;
use crate::topology::Topology;
use crate::world::{World, WorldConfig};
use truth::Truth;
use user::{Phase, Run, User};
use work::{WORKER, Work};

/// Marks that a campaign must reach.
pub const REQUIRED: &[&str] = &[
    "a publisher heard of a revocation in another subnet",
    "a publisher heard that a right is over",
    "a reader goes on where it stood",
    "a reader heard that events are lost",
    "a reader is refused",
    "an event is read in another subnet",
];

/// And those that its runs with jobs must reach. Faults are not aimed at these: most runs would wait in vain.
pub const REQUIRED_OF_JOBS: &[&str] = &["a job comes again", "a job is done", "a job is set aside"];

/// In this time the shortest grants are over, and it shows who is gone without a word.
const SETTLED: Duration = Duration::from_secs(45);
/// In this time whoever may read is let in: who was refused asks again each 10 s.
const CALM: Duration = Duration::from_secs(120);
/// Where there are subnets each has to find the gateway again by itself, and silent members are tried once a minute.
const REJOINED: Duration = Duration::from_secs(300);
/// In this time one worker does all jobs that are left, one after the other, and gets those of others that hang.
const WORKED_OFF: Duration = Duration::from_secs(600);
/// So long nobody reads.
const OVER: Duration = Duration::from_secs(30);
/// Most bytes that a node may come to hold: a channel and all that the mesh knows.
const MEMORY: u64 = 1 << 30;

/// Lives a plan.
pub fn live(plan: &Plan) -> Result<World, Failure> {
    let work = Work::draw(plan.seed, plan.nodes);
    let ids = (0..plan.nodes).map(|node| identity(plan.seed, node).id());
    let truth = Truth::new(ids.collect()).divided(work.division.clone());
    let calm = if work.division.is_some() { REJOINED } else { CALM };
    // Grants for seconds mean nothing where clocks are hours apart.
    let config = WorldConfig { right_clocks: true, ..WorldConfig::new(plan.seed).link(work.link.clone()) };
    let mut fleet = Sim::new(plan.seed).fleet_with::<User>(Topology::Full(plan.nodes), config);
    let moves = work.moves.map(|(at, node)| Fault::once(at, What::Roam(node)));
    fleet.replay(&moves.into_iter().fold(plan.clone(), Plan::with));
    fleet.world().check(truth.clone());
    fleet.world().check(CreditReturned);
    fleet.world().check(Honest);
    fleet.world().check(BoundedMemory::new(MEMORY));
    let run = Run::new(plan.seed, work, truth);
    let start = run.clone();
    fleet.spawn_all(move |seat| {
        let user = User::new(start.clone(), seat);
        (user.clone(), user.live())
    });
    let outcome = (|| {
        fleet.run_for(plan.time)?;
        fleet.heal();
        fleet.run_for(SETTLED)?;
        run.enter(Phase::Calm);
        fleet.eventually(calm, "whoever may read served, and nobody else", |view| {
            view.all(User::is_settled)
        })?;
        if run.work.has_jobs {
            let end = fleet.world().now() + WORKED_OFF;
            while let Some((publisher, what)) = run.truth.undone(WORKER) {
                if fleet.world().now() >= end {
                    run.truth.breaks(publisher, what);
                    break;
                }
                fleet.run_for(Duration::from_secs(1))?;
            }
        }
        run.enter(Phase::Over);
        fleet.run_for(OVER)?;
        fleet.world().at_end()
    })();
    outcome
        .map(|()| fleet.into_world())
        .map_err(|failure| Failure { what: format!("{}\n{:?}", failure.what, run.work), ..failure })
}
