//! An operator's work on a replicated log, which is the scenario `runbook`.

use net_sim::{check, scenario};

use crate::common::secs;

#[test]
fn a_log_is_healthy_after_each_procedure() {
    check::once_each("a_log_is_healthy_after_each_procedure", 2, |sim| {
        let plan = sim.plan(&scenario::swarm("runbook", 6, sim.time(secs(10))));
        scenario::named("runbook").expect("a scenario of this name")(&plan).map(drop)
    });
}
