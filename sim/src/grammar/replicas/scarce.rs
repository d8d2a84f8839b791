//! Only one voter has whole snapshots, and it is away. The others are a majority, and their states have to wait for it all the same.
//!
//! The faults of a plan that aim at this end by the clock, before a state has asked. Here each step waits for the one before. It comes
//! when all else is checked, as several rules hold only while no snapshot is damaged.

use net_proto::time::Duration;

use super::disks;
use super::marks::RESCUED;
use super::trial::FOUNDED;
use super::truth::Truth;
use super::work::Work;
use crate::grammar::work::ms;
use crate::run::Failure;
use crate::sometimes;
use crate::world::World;

/// So long the others have the log open without it: longer than a state waits for learners.
const WITHOUT: Duration = ms(11_000);

pub(super) fn stand(world: &mut World, work: &Work, truth: &Truth) -> Result<(), Failure> {
    let all = || 0..work.nodes;
    let mut voters: Vec<u32> = all()
        .filter(|node| truth.of(0, |it| it.status.clone()).voters().any(|it| it == truth.id(*node)))
        .collect();
    voters.rotate_left((work.seed / 20) as usize % work.least as usize);
    all().for_each(|node| truth.of(node, |it| (it.closes, it.life.stays_closed) = (true, true)));
    world.eventually(FOUNDED, "scarce: that all close the log", |_| truth.all(|it| !it.closes))?;
    // A snapshot that was made a moment ago is only on a majority.
    let Some(holder) = voters.into_iter().find(|node| disks::covers_all(world, work, truth, *node)) else {
        return Ok(());
    };
    let others = || all().filter(|node| *node != holder);
    let openings: Vec<u32> = all().map(|node| truth.of(node, |it| it.openings)).collect();
    for node in others() {
        disks::spoil_snapshots(world, truth, node);
        // All is healed, so an error is no longer the fault of its disk.
        truth.of(node, |it| (it.life.stays_closed, it.may_fail) = (false, false));
    }
    let are_open =
        |_: &World| others().all(|node| truth.of(node, |it| it.openings > openings[node as usize]));
    world.eventually(FOUNDED, "scarce: that a majority opens the log", are_open)?;
    world.run_for(WITHOUT)?;

    truth.of(holder, |it| it.life.stays_closed = false);
    let what = format!("scarce: that all states go on from the snapshots of node {holder}");
    world.eventually(FOUNDED, &what, |_| truth.all(|it| it.is_calm) && truth.rests())?;
    sometimes!(RESCUED);
    Ok(())
}
