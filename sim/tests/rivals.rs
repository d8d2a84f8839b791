//! A bus whose name is kept in a replicated log, and elsewhere, too.

use std::sync::Arc;

use net_sdk::Net;
use net_sdk::net::{EventHost, Hosting};

use crate::common::machines::{Machines, id};
use crate::common::secs;

fn keep(all: &mut Machines, host: u32) -> Arc<EventHost> {
    let (mesh, log) = (all.node(host), all.log(host));
    let kept = async move { mesh.host_events_on(&log, "plant", Hosting::default()).await };
    Arc::new(all.on(host, kept).expect("a free name"))
}

/// A bus on the first machine, when that has heard who keeps the name.
fn bus(all: &mut Machines) -> Arc<Net> {
    all.run_for(secs(5));
    let mesh = all.node(0);
    let bus = all.on(0, async move { Net::builder().shards(1).mesh(&mesh, "plant", []).build().await });
    Arc::new(bus.expect("it is built"))
}

async fn write(bus: Arc<Net>) {
    bus.emit(&1).expect("room");
    while bus.flush().await.is_err() {}
}

fn count(all: &mut Machines, host: u32, kept: &Arc<EventHost>) -> u64 {
    let kept = kept.clone();
    all.on(host, async move { kept.stats().await }).expect("it is kept").events
}

/// The other log begins while its node is cut off. The bus asks nodes in the order of their ids, so both members have their turn to go.
#[test]
fn a_bus_goes_on_at_a_member_of_its_own_log() {
    for (name, first, second) in [("other", 1, 2), ("other", 2, 1), ("orders", 1, 2), ("orders", 2, 1)] {
        let mut all = Machines::new(&[""; 4]);
        all.world.partition(&[3], &[0, 1, 2], true);
        all.open([1, 2], |log| log.voters([1, 2].map(id)));
        let leaves = keep(&mut all, first);
        let (bus, stays, mesh) = (bus(&mut all), keep(&mut all, second), all.node(3));
        let other = all.on(3, async move {
            let log = mesh.log(name).voters([id(3)]).open().await.expect("it opens");
            Arc::new(mesh.host_events_on(&log, "plant", Hosting::default()).await.expect("it hears of none"))
        });
        all.world.partition(&[3], &[0, 1, 2], false);
        all.run_for(secs(30));
        all.on(first, async move { drop(leaves) });
        all.on(0, write(bus));
        assert_eq!([count(&mut all, second, &stays), count(&mut all, 3, &other)], [1, 0], "{name}, {first}");
    }
}

#[test]
fn a_bus_waits_for_its_log_while_only_others_keep_the_name_and_goes_on_when_it_is_recovered() {
    for is_replicated in [true, false] {
        let mut all = Machines::new(&[""; 3]);
        all.open([1], |log| log.voters([id(1)]));
        let kept = keep(&mut all, 1);
        let (bus, log, mesh) = (bus(&mut all), all.log(1), all.node(2));
        all.on(1, async move {
            drop(kept);
            log.close().await;
        });
        all.run_for(secs(5));
        let other = all.on(2, async move {
            if !is_replicated {
                return mesh.host_events("plant", Hosting::default()).await;
            }
            let log = mesh.log("other").voters([id(2)]).open().await.expect("it opens");
            mesh.host_events_on(&log, "plant", Hosting::default()).await
        });
        let (other, written) = (Arc::new(other.expect("a free name")), all.begin(0, write(bus)));
        all.run_for(secs(30));
        assert_eq!(count(&mut all, 2, &other), 0, "in a log: {is_replicated}");
        all.on(2, async move { drop(other) });
        all.run_for(secs(5));
        let mesh = all.node(1);
        let kept = all.on(1, async move {
            let log = mesh.log("orders").recover().await.expect("it has a copy");
            Arc::new(mesh.host_events_on(&log, "plant", Hosting::default()).await.expect("a free name"))
        });
        all.end(&written);
        assert_eq!(count(&mut all, 1, &kept), 1);
    }
}
