//! Faults that aim at whoever leads, one leader after the other. They leave copies whose ends differ, by many records and several terms.
//!
//! In a plan they wait for [`ELECTED`] or [`SERVES`]. Those count leaders, of which the present one is the first; and in such a fault
//! nodes are numbered from that leader on. One that waits for [`LENDS`] aims at the member that hands out the jobs in the same way.

use net_proto::time::Duration;

use super::truth::{Phase, Truth};
use crate::grammar::work::{magnitude, ms};
use crate::keyed::Rng;
use crate::plan::{DiskFault, Fault, LinkFault, Moment, Nodes, Plan, What};
use crate::sometimes;
use crate::world::World;

const ELECTED: &str = "a leader, called 0, is elected";
const SERVES: &str = "a leader, called 0, has committed";
const LENDS: &str = "a member, called 0, hands out the jobs";
/// Less than any round trip, so a new leader is hit before anybody has acknowledged a record.
const LOOK: Duration = ms(1);

/// Those of a plan.
pub(super) fn draw(rng: &mut Rng, plan: &Plan) -> Vec<Fault> {
    let cut =
        |both| What::Link { from: Nodes::one(0), to: all_but(0, plan.nodes), both, does: LinkFault::Cut };
    let at = plan.time * rng.range(10, 25) as u32 / 100;
    let mut all = Vec::new();
    let mut hit = |at, mark: &str, leader, what, lasting| {
        all.push(Fault::new(at, ms(lasting), what).on(Moment::Mark(mark.into(), leader)));
    };
    if rng.chance(400_000) {
        // One stays away while those after it restart. So what it lacks is not in their memory, but on a slow disk.
        hit(at, SERVES, 1, cut(true), rng.range(4_000, 5_500));
        (2..5).for_each(|leader| hit(at, SERVES, leader, What::Crash(0), magnitude(rng, 50)));
        hit(at, SERVES, 5, What::Disk(0, DiskFault::Slow(ms(rng.range(100, 200)))), 5_000);
        return all;
    }
    // Each comes back while a later one is away.
    for at in [at, at + plan.time / 2] {
        for leader in 1..=rng.range(2, 4) {
            let mark = if leader > 1 && rng.chance(300_000) { ELECTED } else { SERVES };
            // If it is cut off in one direction, it still gets what the others submit.
            let what =
                if leader > 1 && rng.chance(250_000) { What::Crash(0) } else { cut(rng.chance(650_000)) };
            let lasting = rng.range(1_000, 2_500);
            hit(at, mark, leader, what, lasting);
            // Then its disk still writes records when the next leader replaces them: a write and a sync outlast the cut.
            if leader == 1 && rng.chance(300_000) {
                hit(at, mark, leader, What::Disk(0, DiskFault::Slow(ms(lasting * 3 / 4))), 2 * lasting);
            }
        }
    }
    all
}

/// The member that hands out the jobs is away, mostly for so long that another one takes over, and that it notices.
pub(super) fn lender(rng: &mut Rng, plan: &Plan) -> Vec<Fault> {
    let what = match rng.below(6) {
        0 => What::Crash(0),
        1 => What::Pause(0),
        kind => What::Link {
            from: all_but(0, plan.nodes),
            to: Nodes::one(0),
            both: kind > 2,
            does: LinkFault::Cut,
        },
    };
    let at = plan.time * rng.range(2, 15) as u32 / 100;
    // The mesh finds it gone after about 6 s.
    let lasting = ms(rng.range(5_500, 8_500));
    let mut all = vec![Fault::new(at, lasting, what)];
    // Then it is back for a while before it has what it has missed.
    if rng.chance(700_000) {
        all.push(Fault::new(
            at,
            lasting + ms(2_000),
            What::Disk(0, DiskFault::Slow(ms(rng.range(100, 400)))),
        ));
    }
    all.into_iter().map(|fault| fault.on(Moment::Mark(LENDS.into(), 1))).collect()
}

/// The leader that a fault waits for.
pub(super) struct Aim {
    mark: &'static str,
    /// How many are still to come, and the term of the last one.
    left: u64,
    term: u64,
}

impl Aim {
    pub fn of(fault: &Fault) -> Option<Self> {
        let Some(Moment::Mark(name, left)) = &fault.on else { return None };
        let mark = [ELECTED, SERVES, LENDS].into_iter().find(|mark| mark == name)?;
        Some(Self { mark, left: *left, term: 0 })
    }

    /// Calls `hit` with that leader, unless all is healed before.
    pub fn wait(mut self, world: &mut World, truth: Truth, hit: impl FnOnce(&mut World, u32) + 'static) {
        if !truth.is(Phase::Errands) {
            return sometimes!(self.mark, false);
        }
        if self.mark == LENDS {
            if let Some(lender) = truth.lender() {
                sometimes!(LENDS);
                return hit(world, lender);
            }
        } else if let Some((leader, term)) = truth.newest_leader() {
            if term > self.term {
                (self.left, self.term) = (self.left.saturating_sub(1), term);
            }
            if self.left == 0 && (self.mark == ELECTED || truth.of(leader, |it| it.status.is_current)) {
                sometimes!(self.mark);
                truth.of(leader, |it| it.is_hit = true);
                return hit(world, leader);
            }
        }
        world.at(world.now() + LOOK, move |world| self.wait(world, truth, hit));
    }
}

pub(super) fn all_but(node: u32, nodes: u32) -> Nodes {
    Nodes::of((0..nodes).filter(|other| *other != node))
}
