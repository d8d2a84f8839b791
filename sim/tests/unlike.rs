//! Members of a replicated log that are not alike: in what they keep, in their limits, in what they have open, and in what has failed.

use net_proto::storage::StoreOp;
use net_sdk::db::NetDb;
use net_sdk::fold::{FoldError, Folded};
use net_sdk::log::{Entry, LogError, Start};
use net_sdk::net::{Hosting, PollRequest};
use net_sdk::{Log, Net, Ticket, rt};
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, Tally};
use crate::common::{MS, is_given_up, secs, warnings};
use crate::holes::elect;
use crate::lifetime::{LOG, open};

/// With 90 of them the first ones are in nobody's memory.
fn write(all: &mut Machines, count: u32) {
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..count {
            log.append(vec![7; 60 << 10]).expect("room").await.expect("it is committed");
            rt::sleep(70 * MS).await;
        }
    });
}

fn count<const M: bool>(all: &mut Machines, host: u32, fold: Folded<Tally<M>>) -> Result<u64, FoldError> {
    all.on(host, async move { fold.read().await.map(|it| it.0) })
}

/// Only member 0 has all of 90 records.
fn uneven(keep: u64) -> Machines {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.keep(keep));
    all.open(1..3, |log| log.keep(KEEP));
    write(&mut all, 90);
    all
}

#[test]
fn a_fold_that_comes_after_others_have_trimmed_outlives_its_member() {
    for keep in [1 << 30, u64::MAX] {
        let mut all = uneven(keep);
        // It restarts before it has made the snapshot.
        all.world.disk(0, format!("{LOG}/fold-count")).worsen(0, &DiskFault::Slow(100 * MS));
        let _first = open::<Tally<false>>(&mut all, 0).unwrap();
        all.crash(0);
        all.start(0);
        all.open([0], |log| log.keep(keep));
        let _again = open::<Tally<false>>(&mut all, 0).unwrap();
        all.run_for(secs(30));
        all.crash(0);
        let second = open::<Tally<false>>(&mut all, 1).unwrap();
        assert_eq!(count(&mut all, 1, second), Ok(90));
    }
}

#[test]
fn a_fold_that_can_miss_records_waits_for_the_state_that_has_them() {
    let mut all = uneven(1 << 30);
    all.world.disk(0, format!("{LOG}/fold-count")).worsen(0, &DiskFault::Slow(secs(1)));
    let log = all.log(0);
    let _first = all.begin(0, async move { log.fold::<Tally<true>>().await });
    all.run_for(secs(1));
    let second = open::<Tally<true>>(&mut all, 1).unwrap();
    assert_eq!(count(&mut all, 1, second), Ok(90));
}

#[test]
fn a_member_with_fewer_shards_keeps_the_events_that_another_has_confirmed() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.keep(KEEP));
    let [many, _few] = [(0, 4), (1, 1)].map(|(host, shards)| {
        let (mesh, log, mut hosting) = (all.node(host), all.log(host), Hosting::default());
        hosting.limits.shards = shards;
        all.on(host, async move { mesh.host_events_on(&log, "readings", hosting).await.unwrap() })
    });
    let [writer, reader] =
        [0, 1].map(|host| Net::builder().shards(4).mesh(&all.node(host), "readings", Vec::<Ticket>::new()));
    all.on(0, async move {
        let bus = writer.build().await.unwrap();
        (0..40).for_each(|key| _ = bus.emit_keyed(key.to_string(), b"1").unwrap());
        bus.flush().await.unwrap();
        drop(many);
    });
    all.run_for(secs(2));
    let page = all.on(1, async { reader.build().await.unwrap().poll(PollRequest::new().limit(100)).await });
    assert_eq!(page.unwrap().events.len(), 40);
}

#[test]
fn what_is_open_on_the_member_itself_is_not_forgotten() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.replicas(1).keep(KEEP));
    let log = all.log(0);
    let plant = all.on(0, all.node(0).channel("plant").on(&log).open()).unwrap();
    let _count = open::<Tally<false>>(&mut all, 0).unwrap();
    let said = all.on(0, async move { [log.forget_events("plant").await, log.forget_fold("count").await] });
    assert_eq!(
        said,
        ["plant", "count"].map(|name| Err(FoldError::StillOpen { name: name.into(), member: None }))
    );
    drop(plant);
    all.run_for(secs(10));
    assert_eq!(all.status(0).folds.len(), 2);
}

#[test]
fn the_state_of_a_copy_that_has_failed_is_not_read_as_if_it_were_current() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log);
    all.append(0);
    let fold = open::<Tally<false>>(&mut all, 2).unwrap();
    all.world.disk(2, LOG).worsen(0, &DiskFault::Errors(1_000_000));
    all.append(0);
    all.run_for(secs(1));
    assert!(matches!(count(&mut all, 2, fold.clone()), Err(FoldError::Log(_))));
    let [mut watch, each] = [(); 2].map(|()| fold.watch(|it| it.0));
    assert!(all.on(2, async move { watch.next().await.is_err() && each.each().await.is_err() }));
    assert_eq!(all.on(2, async move { fold.through(0).await.map(|it| it.0) }), Ok(1));
}

#[test]
fn calls_that_wait_for_a_log_without_a_majority_leave_room_for_another_log() {
    calls_leave_room(|all| all.crash(1));
    calls_leave_room(|all| {
        elect(all, 0);
        all.world.disk(1, LOG).stall();
        let log = all.log(0);
        all.on(0, async move { drop(log.append("it hangs")) });
    });
}

fn calls_leave_room(stop: fn(&mut Machines)) {
    let mut all = Machines::new(&[""; 5]);
    all.open(0..2, |log| log.replicas(2));
    all.append(0);
    let _well = all.on(0, all.node(0).log("well").voters([id(0)]).open()).unwrap();
    stop(&mut all);
    all.run_for(secs(3));
    // One caller would not get all places.
    for host in 2..5 {
        let mesh = all.node(host);
        all.on(host, async move {
            let peer = mesh.connect(id(0)).await.unwrap();
            (0..750).for_each(|_| drop(rt::spawn(peer.log("orders").append_all(&["x"]).into_future())));
        });
    }
    let other = all.node(3);
    all.run_for(secs(1));
    all.on(
        3,
        async move { other.connect(id(0)).await.unwrap().log("well").append_all(&["y"]).await.unwrap() },
    );
}

#[test]
fn a_member_names_the_fold_for_which_it_keeps_too_much() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.replicas(1).keep(KEEP));
    drop(open::<Tally<false>>(&mut all, 0).unwrap());
    let [early, late] =
        [100, 200].map(|count| warnings::with("fold=\"count\" bytes=", || write(&mut all, count)));
    assert_eq!((early.len(), late.len()), (0, 1));
}

#[test]
fn the_snapshots_of_a_copy_that_has_lost_its_records_stay_and_keep_it_from_founding_a_log() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.replicas(1).keep(KEEP));
    let _count = open::<Tally<false>>(&mut all, 0).unwrap();
    write(&mut all, 10);
    all.run_for(secs(2));
    let (disk, snapshots) = (all.world.disk(0, LOG), all.world.disk(0, format!("{LOG}/snapshots")));
    for left in ["reached", ""] {
        all.crash(0);
        let lost = disk.names().into_iter().filter(|file| file != left);
        lost.for_each(|file| _ = disk.hold().run(StoreOp::Remove { file }));
        all.start(0);
        let log = all.on(0, all.node(0).log("orders").replicas(1).open());
        all.run_for(secs(1));
        assert_eq!((log.is_ok(), snapshots.names().is_empty()), (false, false));
    }
}

#[test]
fn who_gives_up_on_a_channel_without_a_majority_leaves_nothing_behind() {
    let mut all = Machines::new(&[""; 2]);
    all.open(0..2, |log| log.replicas(2));
    let log = all.log(0);
    let plant = all.on(0, all.node(0).channel("plant").on(&log).open()).unwrap();
    all.crash(1);
    all.on(0, async move {
        plant.publish("plant", &1).unwrap();
        assert!(is_given_up(plant.stored()));
    });
}

#[test]
fn a_database_that_does_not_open_leaves_the_log_open_and_a_closed_log_has_no_current_state() {
    let mut all = uneven(KEEP);
    let (fold, log) = (open::<Tally<true>>(&mut all, 1).unwrap(), all.log(1));
    all.on(1, async move {
        assert!(matches!(NetDb::on(&log).await, Err(FoldError::Gap { .. })));
        log.latest().await.unwrap();
        log.close().await;
    });
    all.run_for(secs(1));
    assert_eq!(count(&mut all, 1, fold), Err(LogError::Closed.into()));
}

#[test]
fn the_last_snapshot_of_a_fold_does_not_undo_that_it_is_forgotten() {
    Machines::new(&[""]).on(0, async {
        let log = Log::folder("log").keep(KEEP).open().await.unwrap();
        log.append("one").unwrap();
        drop(log.fold::<Tally<false>>().await.unwrap());
        log.forget_fold("count").await.unwrap();
        for _ in 0..72 {
            log.append(vec![7; 1 << 20]).unwrap().await.unwrap();
        }
        assert!(matches!(log.tail(Start::At(1)).next().await, Ok(Entry::Lost { .. })));
    });
}

#[test]
fn a_late_fold_gives_a_member_that_comes_back_the_time_to_open_it() {
    let mut all = uneven(u64::MAX);
    all.world.disk(0, format!("{LOG}/fold-count")).worsen(0, &DiskFault::Slow(100 * MS));
    let _first = open::<Tally<true>>(&mut all, 0).unwrap();
    all.run_for(100 * MS);
    all.crash(0);
    all.run_for(secs(5));
    let log = all.log(1);
    let second = all.begin(1, async move { log.fold::<Tally<true>>().await.unwrap() });
    all.start(0);
    all.open([0], |log| log);
    all.log(0);
    all.run_for(secs(1));
    let _again = open::<Tally<true>>(&mut all, 0).unwrap();
    let second = all.end(&second);
    assert_eq!(count(&mut all, 1, second), Ok(90));
}

#[test]
fn a_fold_that_was_forgotten_by_mistake_comes_back_on_a_log_at_rest() {
    for is_held_up in [false, true] {
        let mut all = Machines::new(&[""; 3]);
        all.open(0..3, |log| log.keep(KEEP));
        let (first, log) = (open::<Tally<false>>(&mut all, 0).unwrap(), all.log(0));
        write(&mut all, 90);
        all.on(0, async move { first.close().await });
        let disk = all.world.disk(0, format!("{LOG}/snapshots"));
        disk.lack_handles(is_held_up);
        let _again = all.on(0, async move {
            assert_eq!(log.forget_fold("count").await.is_err(), is_held_up);
            rt::sleep(secs(2)).await;
            log.fold::<Tally<false>>().await.unwrap()
        });
        disk.lack_handles(false);
        all.run_for(secs(5));
        all.crash(0);
        let second = open::<Tally<false>>(&mut all, 1).unwrap();
        assert_eq!(count(&mut all, 1, second), Ok(90), "held up: {is_held_up}");
    }
}
