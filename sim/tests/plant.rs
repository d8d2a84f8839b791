//! The example `plant` under faults: one source runs here, on tokio and on smol.

#[allow(dead_code)] // its `day` is for one machine
#[path = "../../drivers/sdk/examples/plant/plant.rs"]
mod example;

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use example::{Diaries, Papers, STAFF, place};
use net_sdk::{Identity, MeshId, No, rt};
use net_sim::plan::{Fault, Kind, LinkFault, Nodes, Plan, Swarm, What};
use net_sim::{EPOCH, LinkConfig, Seat, Topology, World, WorldConfig, check, ensure};

use crate::common::secs;

/// Machine 0 is the office, the others are those of [`STAFF`] in their order.
fn machine(name: &str) -> u32 {
    place(name) as u32 + 1
}

async fn live(seat: Seat, seen: Diaries, revoke: Arc<AtomicBool>) {
    let root = Identity::from_seed(&[1; 32]);
    let papers = |name: &str| -> Papers {
        let to = seat.ticket(machine(name)).entity;
        STAFF[place(name)].papers(&root, to, EPOCH).expect("grants of a usual length")
    };
    let mut invite = seat.invite(0);
    invite.mesh.id = MeshId(root.id().0);
    let builder = seat.mesh_builder().join(&invite);
    if let Some(member) = (seat.node() as usize).checked_sub(1).map(|at| STAFF[at]) {
        return member.live(builder, papers(member.name), seen).await.expect("the mesh goes on");
    }
    let mesh = builder.root(&root).start().await.expect("the node starts");
    while !revoke.load(Relaxed) {
        rt::sleep(secs(1)).await;
    }
    let grant = papers("contractor").reads.expect("it may read");
    mesh.revoke_grant(&root, &grant).await.expect("it is the root");
    pending().await
}

/// The faults under which the office revokes. Whatever else the seed brings, all links lose much, and the press can hear of it only from
/// the contractor.
fn afternoon(seed: u64) -> Plan {
    let (nodes, time) = (STAFF.len() as u32 + 1, secs(10));
    let apart = [machine("press"), machine("contractor")];
    let others = Nodes::of((0..nodes).filter(|node| !apart.contains(node)));
    let loss = What::Link { from: Nodes::All, to: Nodes::All, both: false, does: LinkFault::Lose(200_000) };
    // With the seed itself the faults of the morning would come again.
    Plan::random(!seed, &Swarm::new("afternoon", nodes, time).only(Kind::NET))
        .with(Fault::new(secs(0), time, loss))
        .with(Fault::new(secs(0), time, What::partition(Nodes::one(machine("press")), others)))
}

#[test]
fn a_plant_works_whatever_its_links_do() {
    check::once_each("a_plant_works_whatever_its_links_do", 2, |s| {
        let link = LinkConfig::default().with_loss(10_000);
        // A grant for seconds means nothing where clocks are hours apart.
        let config = WorldConfig { right_clocks: true, ..s.config().link(link) };
        let afternoon = afternoon(s.seed());
        let mut fleet = s.fleet_with(Topology::Full(STAFF.len() as u32 + 1), config);
        let (seen, revoke) = (Diaries::default(), Arc::<AtomicBool>::default());
        let all = (seen.clone(), revoke.clone());
        fleet.spawn_all(move |seat| ((), live(seat.clone(), all.0.clone(), all.1.clone())));
        fleet.faults([Kind::NET]);
        fleet.run_for(secs(15))?;
        fleet.heal();
        fleet.eventually(secs(60), "noon", |_| seen.noon().is_some())?;
        let dies = seen.noon().expect("it is noon");
        fleet.world().crash(machine(dies));
        fleet.world().schedule(&afternoon);
        revoke.store(true, Relaxed);
        let heals = fleet.world().now() + afternoon.time;
        fleet.world().at(heals, World::heal);
        fleet.eventually(secs(70), "the contractor is out", |_| {
            seen.refused("contractor", No::Revoked) == 2
        })?;
        let (had, made) = (seen.of("contractor").heard.clone(), seen.pieces("manager"));
        fleet.eventually(secs(60), "the inspector is out", |_| seen.refused("inspector", No::Expired) > 0)?;
        fleet.eventually(secs(120), "evening", |_| seen.evening(made + 10))?;
        let heard = seen.of("contractor").heard.clone();
        ensure(fleet.world(), heard == had, || format!("the contractor reads on: {had:?}, {heard:?}"))
    });
}
