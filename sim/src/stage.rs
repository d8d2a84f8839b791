//! Shows the nodes that tasks run to the checkers of their world.
//!
//! Tasks must be `Send`, and checkers are not: while tasks run, the world's watch lies in a thread-local,
//! where the onlookers of the nodes find it.

use std::cell::{Cell, RefCell};

use net_proto::node::Node;
use net_proto::time::Duration;

use crate::checkers::Watch;
use crate::keyed::{Domain, below, draw};
use crate::seen::{Seen, Wants};

/// What an onlooker needs of the world.
pub(crate) struct Stage {
    pub watch: Watch,
    pub now: u64,
    pub seed: u64,
    /// `invariants()` of a node is called after one turn in so many.
    pub invariants_every: u32,
}

thread_local! {
    static STAGE: RefCell<Option<Stage>> = const { RefCell::new(None) };
    static RUNNING: Cell<Option<u32>> = const { Cell::new(None) };
}

/// Runs `f`, which gives a task of this machine its turn and does not panic.
pub(crate) fn turn_of<R>(host: u32, f: impl FnOnce() -> R) -> R {
    let outer = RUNNING.replace(Some(host));
    let result = f();
    RUNNING.set(outer);
    result
}

/// The machine whose task has its turn; none while a checker looks at that.
pub(crate) fn running() -> Option<u32> {
    RUNNING.get().filter(|_| STAGE.with(|stage| stage.try_borrow_mut().is_ok()))
}

/// Runs `f`, which runs tasks; gives the watch back.
pub(crate) fn play(stage: Stage, f: impl FnOnce()) -> Watch {
    STAGE.set(Some(stage));
    f();
    STAGE.take().map_or_else(|| Watch::new(None), |stage| stage.watch)
}

/// The time of the world, which no fault of a clock changes; 0 unless tasks run.
pub(crate) fn now() -> Duration {
    STAGE.with_borrow(|stage| Duration::from_nanos(stage.as_ref().map_or(0, |stage| stage.now)))
}

/// Shows something to the checkers, if tasks run.
pub(crate) fn show(seen: &Seen<'_>) {
    STAGE.with_borrow_mut(|stage| {
        if let Some(stage) = stage {
            stage.watch.see(Duration::from_nanos(stage.now), seen);
        }
    });
}

/// A node did its work, for the so manieth time: its own invariants are looked at now and then.
pub(crate) fn worked(node: u32, turns: u64, machine: &Node) {
    STAGE.with_borrow_mut(|stage| {
        let Some(stage) = stage else { return };
        let every = u64::from(stage.invariants_every.max(1));
        if every == 1 || below(draw(stage.seed, Domain::Sample, u64::from(node), turns), every) == 0 {
            machine.invariants();
        }
        if stage.watch.wants(Wants::WORKED) {
            stage.watch.see(Duration::from_nanos(stage.now), &Seen::Worked { node, machine });
        }
    });
}
