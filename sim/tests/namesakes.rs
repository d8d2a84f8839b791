//! A daemon or a group meets something else of its name.

use net_sdk::call::Ran;
use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Health};
use net_sdk::rt;
use serde::{Deserialize, Serialize};

use crate::common::machines::Machines;
use crate::common::secs;

#[derive(Default, Serialize, Deserialize)]
struct Idle;

impl Daemon for Idle {
    fn handle(&mut self, _: &mut Cx, _: Event) {}
}

#[test]
fn a_service_does_not_answer_a_call_by_the_id_of_a_daemon_of_its_name() {
    let mut all = Machines::new(&[""; 2]);
    let idle = all.on(1, all.node(1).host::<Idle>("idle").spawn()).unwrap();
    let service = all.node(1).serve("idle", |_, (): ()| async { Ok(7) });
    let _service = all.on(1, service.into_future()).unwrap();
    let (mesh, daemon) = (all.node(0), idle.id());
    all.on(0, async move {
        let answer = mesh.daemon(daemon).call::<u64>(&()).await;
        assert!(matches!(&answer, Err(DaemonError::Call(why)) if why.ran() == Ran::No), "{answer:?}");
        assert_eq!(mesh.call::<u64>("idle", &()).await, Ok(7));
    });
}

#[test]
fn a_group_is_refused_by_a_node_that_runs_another_daemon_of_its_name() {
    let mut all = Machines::new(&[""; 2]);
    let _hosts = [0, 1].map(|at| all.on(at, all.node(at).hosts::<Idle>().into_future()).unwrap());
    all.run_for(secs(4));
    let first = all.on(0, all.node(0).host::<Idle>("pool").replicas(1)).unwrap();
    let like = all.node(1).host::<Idle>("pool");
    let refused = all.on(1, like.clone().replicas(1)).err();
    assert_eq!(refused, Some(DaemonError::Namesake { name: "pool".into() }));
    all.on(0, first.stop()).unwrap();
    all.on(1, async move {
        rt::sleep(secs(1)).await;
        assert_eq!(like.replicas(1).await.map(|group| group.health()), Ok(Health::Healthy));
    });
}
