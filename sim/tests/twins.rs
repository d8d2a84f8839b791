//! A second log of a name comes about, or is taken for the first, though the nodes know better.

use std::sync::{Arc, Mutex};

use net_proto::storage::StoreOp;
use net_sdk::channel::Item;
use net_sdk::net::Hosting;
use net_sdk::{Channel, Mesh, Net, ReplicatedLogBuilder, rt};
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id, identity};
use crate::common::{MS, secs};
use crate::forgetful::{Backup, backup, put_back, three};
use crate::holes::members;
use crate::mended::{LOG, write};

/// The voters have lost their disks. They run again, and wait for the closed copy of the learner 0, as the guide says. That is opened
/// `how`, on a disk that takes 5 ms. What `open` has said to each voter by then: the position of its last record.
fn beside_the_last_copy<F: Future + Send + 'static>(
    seed: u64,
    how: impl FnOnce(ReplicatedLogBuilder) -> F,
) -> [Option<Result<u64, String>>; 3]
where
    F::Output: Send,
{
    let mut all = Machines::seeded(seed, &[""; 4], |_, _| MS / 4);
    all.open(1..4, |log| log.voters([1, 2, 3].map(id)));
    all.open([0], |log| log.learner());
    write(&mut all, 0, 3);
    (0..4).for_each(|host| all.crash(host));
    (1..4).for_each(|host| put_back(&mut all, host, &Backup::new()));
    (0..4).for_each(|host| all.start(host));
    all.run_for(secs(5));
    let opened = [1, 2, 3].map(|host| {
        let opening = all.node(host).log("orders").voters([1, 2, 3].map(id));
        all.begin(host, opening.open())
    });
    all.run_for(secs(30));
    assert!(opened.iter().all(|it| it.lock().unwrap().is_none()), "they wait for the copy");
    all.world.disk(0, LOG).worsen(0, &DiskFault::Slow(5 * MS));
    let opening = how(all.node(0).log("orders"));
    let _log = all.begin(0, opening);
    all.run_for(secs(25));
    let last = |it: Result<net_sdk::ReplicatedLog, _>| it.map(|log| log.last()).map_err(|_| "fails".into());
    opened.map(|it| it.lock().unwrap().clone().map(last))
}

#[test]
fn named_voters_found_no_empty_log_while_the_last_copy_is_recovered() {
    let said = [1, 2, 3, 4].map(|seed| beside_the_last_copy(seed, |log| log.recover()));
    assert!(said.iter().flatten().all(|it| matches!(it, Some(Ok(1..)))), "{said:?}");
}

#[test]
fn nor_while_it_is_restored() {
    let said = [1, 2, 3, 4].map(|seed| beside_the_last_copy(seed, |log| log.restore()));
    assert!(said.iter().flatten().all(Option::is_none), "they have no majority, and wait: {said:?}");
}

/// The copies of the voters are gone. Their programs start, join by machine 0, which has long known of the copy on machine 4, and open the log.
#[test]
fn named_voters_that_have_just_started_found_no_empty_log_beside_a_copy_that_the_mesh_shows() {
    let said = [false, true].map(|is_closed| {
        let mut all = Machines::apart(&[""; 5], |a, b| if a == 0 || b == 4 { 40 * MS } else { MS / 4 });
        all.open(1..4, |log| log.voters([1, 2, 3].map(id)));
        all.open([4], |log| log.learner());
        write(&mut all, 4, 3);
        (1..4).for_each(|host| all.crash(host));
        (1..4).for_each(|host| put_back(&mut all, host, &Backup::new()));
        if is_closed {
            all.crash(4);
            all.start(4);
        }
        all.run_for(secs(100));
        let opened = [1, 2, 3].map(|host| {
            let node = Mesh::builder().dir("node").identity(identity(host)).join(&all.node(0).invite());
            all.begin(host, async move {
                node.start().await.expect("it starts").log("orders").voters([1, 2, 3].map(id)).open().await
            })
        });
        all.run_for(secs(30));
        opened.map(|it| it.lock().unwrap().clone().map(|it| it.map(|log| log.last())))
    });
    assert!(said.iter().flatten().all(Option::is_none), "they have no majority, and wait: {said:?}");
}

pub fn channel(all: &mut Machines, host: u32) -> Channel {
    let opening = all.node(host).channel("plant").on(&all.log(host));
    all.on(host, async { opening.open().await.expect("it opens") })
}

pub fn publish(all: &mut Machines, host: u32, plant: &Channel, texts: &'static [&str]) {
    let plant = plant.clone();
    all.on(host, async move {
        texts.iter().for_each(|text| plant.publish("plant", text).expect("room"));
        plant.stored().await.expect("they are committed");
    });
}

/// Machine 0 was the only voter, and is put back to that time after `meanwhile`. All know it for a stranger. The machines from 3 on are nearest to it.
fn with_a_stranger(meanwhile: impl FnOnce(&mut Machines)) -> Machines {
    let mut all = Machines::apart(&[""; 6], |a, b| if b >= 3 && a > 0 { 5 * MS } else { MS });
    all.open([0], |log| log.voters([id(0)]));
    write(&mut all, 0, 1);
    let earlier = backup(&all, 0);
    all.open(1..3, |log| log.voters([id(0)]));
    members(&mut all, 1, &[0, 1, 2]);
    meanwhile(&mut all);
    all.crash(0);
    write(&mut all, 1, 1);
    put_back(&mut all, 0, &earlier);
    // If it heard the leader before its own election, it would just follow that.
    all.world.partition(&[0], &[1, 2, 3, 4, 5], true);
    all.start(0);
    all.open([0], |log| log);
    all.log(0);
    all.world.partition(&[0], &[1, 2, 3, 4, 5], false);
    all.run_for(secs(10));
    assert_eq!([1, 2].map(|host| all.status(host).strangers), [[id(0)]; 2]);
    all
}

/// What a subscriber gets from now on.
pub fn subscribe(all: &mut Machines, host: u32) -> Arc<Mutex<Vec<String>>> {
    all.run_for(secs(4));
    let (mesh, got) = (all.node(host), Arc::<Mutex<Vec<String>>>::default());
    let put = got.clone();
    all.begin(host, async move {
        let mut items = mesh.subscribe("plant").await.expect("it subscribes");
        while let Some(item) = items.next().await {
            match item {
                Item::Event(event) => put.lock().unwrap().push(event.json().expect("a text")),
                Item::Lost { .. } => put.lock().unwrap().push("lost".into()),
                _ => {}
            }
        }
    });
    all.run_for(secs(8));
    got
}

#[test]
fn a_subscriber_that_has_read_at_a_stranger_misses_no_event_of_the_majority_unawares() {
    let mut all = with_a_stranger(|_| {});
    let (stray, real) = (channel(&mut all, 0), channel(&mut all, 1));
    let got = subscribe(&mut all, 3);
    publish(&mut all, 0, &stray, &["stray 1", "stray 2", "stray 3"]);
    publish(&mut all, 1, &real, &["real 1", "real 2", "real 3", "real 4", "real 5"]);
    all.run_for(secs(20));
    // As the guide says.
    all.crash(0);
    all.run_for(secs(60));
    let got = got.lock().unwrap().clone();
    assert!(got.iter().any(|it| it == "real 1" || it == "lost"), "{got:?}");
}

#[test]
fn a_stranger_that_once_handed_out_the_jobs_does_not_hold_up_those_of_the_majority() {
    let work = |all: &mut Machines| {
        let joining = all.node(2).subscribe("plant").group("workers");
        let job =
            async move { joining.await.expect("it subscribes").next().await.expect("a job").done().await };
        all.on(2, async move { rt::timeout(secs(100), job).await.ok() })
    };
    let said = [false, true].map(|serves| {
        let mut all = with_a_stranger(|all| {
            let first = channel(all, 0);
            publish(all, 0, &first, &["one"]);
            assert_eq!(work(all), Some(Ok(())));
        });
        let _stray = serves.then(|| channel(&mut all, 0));
        let real = channel(&mut all, 1);
        all.run_for(secs(4));
        publish(&mut all, 1, &real, &["two"]);
        work(&mut all)
    });
    assert_eq!(said, [Some(Ok(())), Some(Ok(()))]);
}

#[test]
fn a_bus_that_has_found_the_log_of_the_majority_does_not_flush_to_a_stranger() {
    let keep = |all: &mut Machines, host| {
        let (mesh, log) = (all.node(host), all.log(host));
        let kept = async move { mesh.host_events_on(&log, "plant", Hosting::default()).await };
        all.on(host, kept).expect("a free name")
    };
    let mut all = with_a_stranger(|_| {});
    let _first = keep(&mut all, 1);
    all.run_for(secs(4));
    let mesh = all.node(3);
    let bus = all.on(3, async move { Net::builder().shards(1).mesh(&mesh, "plant", []).build().await });
    let bus = Arc::new(bus.expect("it is built"));
    let emit = |all: &mut Machines| {
        let bus = bus.clone();
        all.on(3, async move {
            bus.emit(&1).expect("room");
            while bus.flush().await.is_err() {}
        });
        all.run_for(secs(1));
    };
    emit(&mut all);
    let (_stray, second) = (keep(&mut all, 0), keep(&mut all, 2));
    all.run_for(secs(4));
    // The member that it writes to is restarted.
    all.crash(1);
    all.start(1);
    all.open([1], |log| log);
    all.run_for(secs(10));
    emit(&mut all);
    assert_eq!(all.on(2, async move { second.stats().await }).expect("it is kept").events, 2);
}

#[test]
fn a_log_that_was_recovered_while_it_was_open_shows_no_full_disk_of_the_old_one() {
    let mut all = three(4, u64::MAX);
    all.open([3], |log| log.learner());
    all.append(3);
    all.world.disk(3, LOG).resize(1);
    while all.status(0).full.is_empty() {
        write(&mut all, 0, 40);
    }
    (1..3).for_each(|host| all.crash(host));
    all.run_for(secs(5));
    let mesh = all.node(3);
    all.on(3, async move {
        mesh.connect(id(0)).await.unwrap().log("orders").recover().await.expect("it has a copy")
    });
    all.world.disk(3, LOG).resize(1 << 30);
    all.run_for(secs(300));
    assert_eq!((all.status(3).is_full, all.status(0).full), (false, vec![]));
}

/// Voter 1 goes back in time, and goes on with 2. Voter 0 has the old records and no majority; so has the reader 3, if there is one.
#[test]
fn the_only_side_that_has_a_leader_serves_events_however_many_readers_the_other_one_has() {
    let got = [false, true].map(|has_reader| {
        let mut all = three(5, u64::MAX);
        all.open(has_reader.then_some(3), |log| log.learner());
        all.run_for(secs(5));
        let earlier = backup(&all, 1);
        all.crash(2);
        write(&mut all, 0, 2);
        all.crash(1);
        put_back(&mut all, 1, &earlier);
        (1..3).for_each(|host| all.start(host));
        all.world.partition(&[0, 3, 4], &[1, 2], true);
        all.run_for(secs(20));
        all.open(1..3, |log| log);
        write(&mut all, 1, 2);
        all.world.partition(&[0, 3, 4], &[1, 2], false);
        all.run_for(secs(60));
        assert!(
            all.status(0).leader.is_none() && (1..3).any(|host| all.status(host).strangers.contains(&id(0)))
        );
        let (plant, _second) = (channel(&mut all, 1), channel(&mut all, 2));
        let got = subscribe(&mut all, 4);
        publish(&mut all, 1, &plant, &["one"]);
        all.run_for(secs(120));
        got.lock().unwrap().clone()
    });
    assert_eq!(got, [["one"]; 2]);
}

/// All are connected all the time, and know that they have parted.
#[test]
fn new_readers_do_not_move_a_subscriber_from_the_majority_to_a_stranger() {
    let mut all = with_a_stranger(|_| {});
    let (stray, real) = (channel(&mut all, 0), channel(&mut all, 1));
    let got = subscribe(&mut all, 3);
    publish(&mut all, 0, &stray, &["stray 1", "stray 2", "stray 3"]);
    publish(&mut all, 1, &real, &["real 1", "real 2"]);
    all.run_for(secs(5));
    all.open(4..6, |log| log.learner());
    all.run_for(secs(30));
    publish(&mut all, 1, &real, &["real 3"]);
    all.run_for(secs(60));
    assert_eq!(*got.lock().unwrap(), ["real 1", "real 2", "real 3"]);
}

/// The stranger had one of the three votes, and machine 2 is down when it meets machine 1.
#[test]
fn a_lone_stranger_serves_nobody_while_the_greater_side_has_no_leader() {
    let mut all = with_a_stranger(|_| {});
    let real = channel(&mut all, 1);
    let got = subscribe(&mut all, 3);
    [0, 2].into_iter().for_each(|host| all.crash(host));
    all.run_for(secs(5));
    all.start(0);
    all.open([0], |log| log);
    all.run_for(secs(20));
    assert_eq!((all.status(0).strangers, all.status(1).leader), (vec![id(1)], None));
    let stray = channel(&mut all, 0);
    all.run_for(secs(20));
    publish(&mut all, 0, &stray, &["stray 1", "stray 2"]);
    all.run_for(secs(10));
    all.start(2);
    all.open([2], |log| log);
    publish(&mut all, 1, &real, &["real 1", "real 2", "real 3"]);
    all.run_for(secs(60));
    assert_eq!(*got.lock().unwrap(), ["real 1", "real 2", "real 3"]);
}

/// A node tells of 512 closed copies at most.
#[test]
fn logs_whose_folders_were_removed_do_not_hide_a_copy_that_is_left() {
    let mut all = Machines::new(&[""; 2]);
    let names = ["orders".into()].into_iter().chain((0..512).map(|hour| format!("hour-{hour}")));
    for name in names {
        let opening = all.node(0).log(&name).voters([id(0)]);
        all.on(0, async move { opening.open().await.expect("it is founded").close().await });
        let disk = all.world.disk(0, format!("node/net-logs/{name}"));
        for file in disk.names().into_iter().filter(|_| name != "orders") {
            disk.hold().run(StoreOp::Remove { file }).expect("it is there");
        }
    }
    all.run_for(secs(600));
    let opening = all.node(1).log("orders").replicas(1);
    let second = all.on(1, async move { rt::timeout(secs(100), opening.open()).await });
    assert!(second.is_err(), "a second log: {second:?}");
}
