//! Whole copies of a replicated log under a scheduler that delays any message and any operation of a disk for any time.
//!
//! There are no nodes, packets or tasks, so a run is cheap, and comes to orders of events that no latency makes likely.
//! `docs/SIMULATION.md` has the rules, and the command for a long search.

mod archive;
mod cluster;
mod dice;
mod folder;
mod links;
mod member;
mod rules;
mod search;
mod setup;

use net_sim::check::once_each;

#[test]
fn copies_keep_the_rules_under_any_schedule() {
    once_each("copies_keep_the_rules_under_any_schedule", 200, |sim| {
        sim.require(&[
            "a copy goes on behind records that it has missed",
            "a copy has lost its vote",
            "a reader is told of damage",
            "an append is refused",
            "a log is recovered in the end",
        ]);
        search::run(sim.seed())
    });
}
