//! An operator's work on a replicated log, which is the scenario `runbook`.

use net_sim::{Plan, check, scenario};

use crate::common::secs;

#[test]
fn a_log_is_healthy_after_each_procedure() {
    check::once_each("a_log_is_healthy_after_each_procedure", 2, |sim| {
        let plan = sim.plan(&scenario::swarm("runbook", 6, sim.time(secs(10))));
        scenario::named("runbook").expect("a scenario of this name")(&plan).map(drop)
    });
}

#[test]
fn a_plan_that_is_shrunk_keeps_the_machines_that_its_world_has() {
    for name in ["runbook", "rush"] {
        let live = scenario::named(name).expect("a scenario of this name");
        let failure = live(&Plan::quiet(name, 44, 3, secs(1))).map(drop).expect_err("it has too few");
        assert_eq!(failure.what, format!("a plan of `{name}` has 6 nodes, not 3"));
    }
}
