//! More is appended to a replicated log than its disks take: the records of channels and of the program, or their snapshots.

use std::collections::VecDeque;
use std::ops::Range;

use net_proto::rpc::Ran;
use net_sdk::call::Cause;
use net_sdk::db::{Models, NetDb};
use net_sdk::log::WhenFull;
use net_sdk::{Channel, rt};
use net_sim::disk::Disk;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// The only voter, with so many channels and a slow disk.
fn slow(count: usize) -> (Machines, Vec<Channel>) {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]));
    let open = |n| {
        let opening = all.node(0).channel(format!("plant/{n}")).keep(1, 1 << 20).on(&all.log(0));
        all.on(0, async { opening.open().await.expect("it opens") })
    };
    let channels = (0..count).map(open).collect();
    all.world.disk(0, "node/net-logs/orders").worsen(0, &DiskFault::Slow(150 * MS));
    (all, channels)
}

/// Whether a large event is stored before long.
fn gets_its_turn(all: &mut Machines, channel: Channel) -> bool {
    all.run_for(secs(2));
    all.on(0, async move {
        channel.publish_bytes(channel.name(), vec![7u8; 512 << 10]).expect("room");
        rt::timeout(secs(8), channel.stored()).await == Ok(Ok(()))
    })
}

#[test]
fn a_channel_gets_its_turn_beside_a_program_that_appends_all_that_it_may() {
    let (mut all, mut channels) = slow(1);
    let log = all.log(0);
    all.begin(0, async move {
        let mut receipts = VecDeque::new();
        loop {
            receipts.extend(std::iter::from_fn(|| log.append(vec![7u8; 8 << 10]).ok()));
            receipts.pop_front().expect("some wait").await.expect("it is committed");
        }
    });
    assert!(gets_its_turn(&mut all, channels.remove(0)));
}

#[test]
fn a_channel_and_the_program_get_their_turn_beside_channels_that_publish_all_that_they_may() {
    let (mut all, mut channels) = slow(6);
    for channel in channels.drain(1..) {
        all.begin(0, async move {
            while channel.publish_bytes(channel.name(), vec![7u8; 40_000]).is_ok() {
                channel.ready().await;
            }
        });
    }
    assert!(gets_its_turn(&mut all, channels.remove(0)));
    let log = all.log(0);
    all.on(0, async move { log.append(vec![7u8; 512 << 10]).expect("room").await.expect("it is committed") });
}

/// The voter serves three channels, whose snapshots are due faster than its disk takes them: a learner has changed a database for a while.
fn snapshots_wait() -> (Machines, Vec<Channel>) {
    let mut all = Machines::new(&[""; 2]);
    all.open(0..2, |log| log.voters([id(0)]).keep(256 << 10));
    let open = |n| {
        let opening = all.node(0).channel(format!("plant/{n}")).on(&all.log(0));
        all.on(0, async { opening.open().await.expect("it opens") })
    };
    let (channels, log) = ((0..3).map(open).collect(), all.log(1));
    let db = all.on(1, async move { NetDb::on(&log).await.expect("it opens") });
    all.world.disk(0, "node/net-logs/orders/snapshots").worsen(0, &DiskFault::Slow(30 * MS));
    all.begin(1, async move {
        loop {
            let task = db.tasks().create(".".repeat(32 << 10)).await.expect("it is committed");
            db.tasks().delete(task).await.expect("it is there");
            rt::sleep(100 * MS).await;
        }
    });
    all.run_for(secs(8));
    (all, channels)
}

#[test]
fn events_do_not_wait_for_their_snapshots() {
    let (mut all, channels) = snapshots_wait();
    all.on(0, async move {
        channels[0].publish("plant/0", &1).expect("room");
        assert_eq!(rt::timeout(secs(1), channels[0].stored()).await, Ok(Ok(())));
    });
}

#[test]
fn a_member_that_is_always_writing_snapshots_fetches_those_of_others() {
    let (mut all, _channels) = snapshots_wait();
    let mesh = all.node(1);
    all.on(1, async move {
        let log = mesh.connect(id(0)).await.expect("it is there").log("orders");
        assert!(log.snapshot::<Models>().await.expect("it answers").is_some(), "it can trim nothing");
    });
}

/// The records that wait for room are ahead of the one by which it would learn the latest position.
#[test]
fn a_member_that_restarts_while_disks_wait_for_the_snapshots_of_its_events_lets_the_log_go_on() {
    for small in [0..1, 1..3] {
        let mut all = Machines::new(&[""; 3]);
        for host in small {
            let disks =
                ["", "/snapshots"].map(|it| all.world.disk(host, format!("node/net-logs/orders{it}")));
            Disk::share(&disks.each_ref(), 1 << 20);
        }
        let open = |all: &mut Machines, hosts: Range<u32>| {
            all.open(hosts, |log| log.voters([0, 1, 2].map(id)).when_full(WhenFull::Trim));
            ["plant", "office"].map(|name| {
                let opening = all.node(0).channel(name).keep(1, 1 << 20).on(&all.log(0));
                all.on(0, async { opening.open().await.expect("it opens") })
            })
        };
        let publish = |channel: Channel, count: usize| async move {
            for _ in 0..count {
                channel.publish_bytes("plant", vec![7u8; 30_000]).expect("room");
                channel.stored().await.expect("it is committed");
            }
        };
        let [plant, _office] = open(&mut all, 0..3);
        all.begin(0, publish(plant, 100));
        all.run_for(secs(3));
        assert!(all.status(0).is_jammed);
        all.crash(0);
        all.start(0);
        let [plant, _office] = open(&mut all, 0..1);
        all.on(0, publish(plant.clone(), 1));
        all.run_for(secs(2));
        let mesh = all.node(1);
        let said = all.on(1, async move { mesh.caps_of(id(0)).expect("it is there") });
        assert!(said.get("chan:plant").is_some(), "it serves again");
    }
}

/// The program of the member appends again as soon as there is room.
#[test]
fn a_node_without_a_copy_appends_beside_a_busy_member() {
    let mut all = Machines::apart(&[""; 4], |_, _| MS * 10);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(8 << 20));
    let log = all.log(0);
    all.begin(0, async move {
        let mut receipts = VecDeque::new();
        loop {
            match log.append([7; 4_000]) {
                Ok(receipt) => receipts.push_back(receipt),
                Err(_) => _ = receipts.pop_front().expect("some wait").await.expect("it is committed"),
            }
        }
    });
    all.run_for(MS * 300);
    let mesh = all.node(3);
    all.on(3, async move {
        let log = mesh.connect(id(0)).await.expect("it is there").log("orders");
        log.append_all(&[[1; 4_000]]).await.expect("there is room");
        let name = log.append_name().await.expect("it has a leader");
        log.append_once(name, &[[2; 4_000]]).await.expect("there is room");
    });
}

#[test]
fn the_room_of_such_nodes_has_its_limit() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let (log, mesh) = (all.log(0), all.node(3));
    [1, 2].into_iter().for_each(|host| all.crash(host));
    all.on(0, async move { while log.append([7; 4_000]).is_ok() {} });
    let found = all.on(3, async move {
        let (log, mut found) = (mesh.connect(id(0)).await.expect("it is there").log("orders"), Vec::new());
        for _ in 0..3 {
            let error = log.append_all(&[vec![1; 600 << 10]]).await.expect_err("there is no majority");
            found.push((error.ran(), matches!(error.cause(), Cause::Busy(wait) if !wait.is_zero())));
        }
        found
    });
    assert_eq!(found, [(Ran::Maybe, false), (Ran::Maybe, false), (Ran::No, true)]);
}
