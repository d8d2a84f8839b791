//! Where nobody has named the voters, they move apart as far as the zones of the members allow.

use net_proto::time::Duration;

use super::truth::Truth;
use super::work::Work;
use crate::run::Failure;
use crate::world::World;

/// How many pairs of these nodes have the same region, and how many the same zone.
fn crowding(work: &Work, nodes: &[u32]) -> [usize; 2] {
    let zones: Vec<&str> = nodes.iter().filter_map(|node| work.zone(*node)).collect();
    let pairs = || zones.iter().enumerate().flat_map(|(n, one)| zones[..n].iter().map(move |it| (*one, *it)));
    let share_region = |(one, other): &(&str, &str)| one.split('/').next() == other.split('/').next();
    [pairs().filter(share_region).count(), pairs().filter(|(one, other)| one == other).count()]
}

/// Whether as many vote as were asked for, and no willing node would be a better voter than one that is not preferred.
fn are_spread(work: &Work, truth: &Truth) -> bool {
    let Some((leader, _)) = truth.lead() else { return false };
    let status = truth.of(leader, |it| it.status.clone());
    let (voters, others): (Vec<u32>, Vec<u32>) =
        (0..work.nodes).partition(|node| status.voters().any(|voter| voter == truth.id(*node)));
    let is_better = |old: u32, new: u32| {
        let then: Vec<u32> = voters.iter().map(|node| if *node == old { new } else { *node }).collect();
        let may = status.preferred != Some(truth.id(old)) && work.learner != Some(new);
        may && crowding(work, &then) < crowding(work, &voters)
    };
    let can_improve = voters.iter().any(|old| others.iter().any(|new| is_better(*old, *new)));
    !status.is_placed || voters.len() == work.voters as usize && !can_improve
}

pub(super) fn spread(world: &mut World, work: &Work, truth: &Truth, limit: Duration) -> Result<(), Failure> {
    let is_done = |_: &World| work.is_named || are_spread(work, truth);
    world.eventually(limit, "spread: that the voters are as far apart as they can be", is_done)
}
