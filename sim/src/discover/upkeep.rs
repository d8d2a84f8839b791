//! What a member knows is kept up: its watch tells what it finds, and what others withdrew is gone.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use net_proto::time::Duration;
use net_sdk::{Mesh, pred, rt};

use super::cast::Cast;
use super::{CONVERGE, MOURNED, Member, SETTLED};
use crate::View;
use crate::fleet::{Fleet, LOOK};
use crate::plan::{Plan, What};
use crate::run::Failure;

/// The tag of the service that members offer for a while.
pub(super) const OFFER: &str = "nrpc:brief";
/// They change their minds more often than the mesh carries at once, so that their news have to wait,
const WAVERS: u32 = 3;
/// each time after so long,
const MOMENT: Duration = Duration::from_millis(20);
/// and then offer it for so long.
const OFFERED: Duration = Duration::from_secs(6);
/// A watch may be so far behind: its task runs late now and then, and strangers come and go in a calm, too.
const BEHIND: Duration = Duration::from_secs(2);
/// An hour on a wall clock, in nanoseconds.
const HOUR: i64 = 3_600_000_000_000;
/// In this time a node has read its clock.
const READ: Duration = Duration::from_secs(65);

/// Offers a service, which is another part of the node than what it announces, and withdraws it long before any calm.
pub(super) async fn offer(mesh: Mesh) {
    for time in (0..WAVERS).map(|_| MOMENT).chain([OFFERED]) {
        let served = mesh.serve_bytes("brief", |_, body| async move { Ok(body) }).await;
        rt::sleep(time).await;
        drop(served);
        rt::sleep(MOMENT).await;
    }
}

/// Whether a member finds nobody by that service.
fn shows_no_offer(member: &Member) -> bool {
    member.mesh().is_none_or(|mesh| mesh.find_nodes(pred!(nrpc("brief"))).is_empty())
}

/// What has to be true of some members, but for a while.
struct Rule {
    what: &'static str,
    holds: fn(&Member) -> bool,
    nodes: Vec<u32>,
    /// It may not be so for this time in a row.
    grace: Duration,
    /// For how long it has not been so, by member.
    wrong: RefCell<BTreeMap<u32, Duration>>,
    /// The first one where that was too long.
    broken: Cell<Option<u32>>,
}

impl Rule {
    fn new(what: &'static str, holds: fn(&Member) -> bool, nodes: Vec<u32>, grace: Duration) -> Self {
        Self { what, holds, nodes, grace, wrong: RefCell::default(), broken: Cell::new(None) }
    }

    fn holds_at(&self, view: &View<'_, Member>, node: u32) -> bool {
        view.get(node).is_none_or(self.holds)
    }

    fn look(&self, view: &View<'_, Member>) {
        let mut wrong = self.wrong.borrow_mut();
        for node in self.nodes.iter().copied() {
            let time = wrong.entry(node).or_default();
            *time = if self.holds_at(view, node) { Duration::ZERO } else { *time + LOOK };
            if *time > self.grace && self.broken.get().is_none() {
                self.broken.set(Some(node));
            }
        }
    }

    /// Runs until it is true of those of its members that are meant; fails after `limit`.
    fn comes_true(
        &self,
        fleet: &mut Fleet<Member>,
        limit: Duration,
        meant: impl Fn(u32) -> bool,
    ) -> Result<(), Failure> {
        fleet.eventually(limit, self.what, |view| {
            self.nodes.iter().all(|node| !meant(*node) || self.holds_at(view, *node))
        })
    }
}

/// The two rules of a run.
pub(super) struct Upkeep {
    watched: Rule,
    withdrawn: Rule,
}

impl Upkeep {
    pub(super) fn new(plan: &Plan, cast: &Cast) -> Self {
        let set = plan.faults.iter().map(|fault| match fault.what {
            What::Wall(_, by) => by.saturating_abs(),
            _ => 0,
        });
        // Clocks begin up to 140 minutes apart. While they stay within six hours, no withdrawal is over for any of them.
        let are_near = set.fold(0, i64::saturating_add) <= 3 * HOUR;
        let offering = cast.honest().filter(|node| are_near && cast.offers(*node)).collect();
        Self {
            watched: Rule::new(
                "watches telling what is found",
                Member::is_told,
                cast.honest().collect(),
                BEHIND,
            ),
            // Whoever kept the offer of an earlier life may bring it at any time, and it stands until its issuer hears of that.
            withdrawn: Rule::new("what was withdrawn shown by nobody", shows_no_offer, offering, SETTLED),
        }
    }

    /// At each look of the calm.
    pub(super) fn look(&self, view: &View<'_, Member>) {
        self.watched.look(view);
        self.withdrawn.look(view);
    }

    /// Fails for what was wrong for too long in the calm, or is still and stays so.
    pub(super) fn after_calm(&self, fleet: &mut Fleet<Member>) -> Result<(), Failure> {
        for rule in [&self.watched, &self.withdrawn] {
            if let Some(node) = rule.broken.get() {
                let what = format!("{}: not so for {:?} of the calm", rule.what, rule.grace);
                fleet.world().fail(Some(node), what);
            }
        }
        self.withdrawn.comes_true(fleet, CONVERGE, |_| true)
    }

    /// Watches have told that one is gone. Then a member has to say all again, as its clock is set, and leaves out what it withdrew.
    pub(super) fn at_end(&self, fleet: &mut Fleet<Member>, gone: u32) -> Result<(), Failure> {
        self.watched.comes_true(fleet, MOURNED, |node| node != gone)?;
        let Some(renews) = self.withdrawn.nodes.iter().copied().find(|node| *node != gone) else {
            return Ok(());
        };
        fleet.world().set_wall(renews, 2 * HOUR);
        fleet.run_for(READ)?;
        self.withdrawn.comes_true(fleet, SETTLED, |node| node == renews)
    }
}
