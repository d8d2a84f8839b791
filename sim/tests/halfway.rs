//! A member is recovered that was catching up: it has the new snapshot of one state, and not that of another.

use std::ops::Range;
use std::time::Duration;

use net_proto::storage::StoreOp;
use net_sdk::fold::Fold;
use net_sdk::log::Gone;
use net_sdk::{Net, ReplicatedLog};
use net_sim::LinkConfig;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD, Tally};
use crate::common::{MS, secs};
use crate::holes::elect;
use crate::mended::SNAPSHOTS;

/// Its snapshot takes several round trips. Like a database, it goes on without records that nobody has.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Large(String);

impl Fold for Large {
    type Record = ();
    const NAME: &'static str = "large";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, (): ()) -> Result<(), String> {
        if self.0.is_empty() {
            self.0 = (0..250_000).map(|n| format!("{n:08}")).collect();
        }
        Ok(())
    }

    fn decode(_: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn can_miss(&self, _: &Range<u64>, _: Gone) -> bool {
        true
    }
}

/// The state with all records. Closing it makes a snapshot.
async fn compute<F: Fold + Clone>(log: ReplicatedLog) -> F {
    let fold = log.fold::<F>().await.unwrap();
    let state = F::clone(&fold.through(log.latest().await.unwrap()).await.unwrap());
    fold.close().await;
    state
}

/// The files with snapshots of a fold on machine 2, the newest last.
fn snapshots(all: &Machines, fold: &str) -> Vec<String> {
    let mut files = all.world.disk(2, SNAPSHOTS).names();
    files.retain(|it| it.contains(fold) && it.rsplit('.').next().is_some_and(|end| end.contains('-')));
    files.sort_by_key(|it| u64::from_str_radix(it.split('.').nth(2).unwrap(), 16).unwrap());
    files
}

fn damage_newest(all: &Machines, fold: &str) {
    all.world.disk(2, SNAPSHOTS).put(&snapshots(all, fold).pop().unwrap(), b"rot");
}

/// Voter 1 appends 61 records. Before the last one it makes a snapshot of the large state, and of the count if that is to be `counted`.
fn round(all: &mut Machines, counted: bool) {
    let log = all.log(1);
    all.on(1, async move {
        for _ in 0..60 {
            log.append(RECORD).unwrap().await.unwrap();
        }
        if counted {
            compute::<Tally<false>>(log.clone()).await;
        }
        compute::<Large>(log.clone()).await;
        log.append(RECORD).unwrap().await.unwrap();
    });
    all.run_for(secs(3));
}

/// Voter 1 computes both states. Member 2 has these [rounds](round), or is yet to come if there are none.
fn after(rounds: &[bool]) -> Machines {
    let mut all = Machines::new(&[""; 3]);
    all.open([1], |log| log.voters([id(1)]).keep(KEEP));
    let log = all.log(1);
    all.on(1, compute::<Tally<false>>(log.clone()));
    all.on(1, compute::<Large>(log));
    if !rounds.is_empty() {
        all.open([2], |log| log.keep(KEEP));
        all.log(2);
    }
    rounds.iter().for_each(|counted| round(&mut all, *counted));
    all
}

/// The voter dies when member 2 has got the new snapshot of the count.
fn until_halfway(all: &mut Machines) {
    let before = snapshots(all, "count");
    (0..2).for_each(|other| all.world.set_links(other, 2, &LinkConfig::delay(40 * MS)));
    for _ in 0..6_000 {
        if snapshots(all, "count") != before {
            all.crash(1);
            return all.run_for(secs(5));
        }
        all.run_for(10 * MS);
    }
    panic!("no snapshot comes");
}

/// Member 2 is down for the round behind these.
fn halfway(rounds: &[bool]) -> Machines {
    let mut all = after(rounds);
    all.crash(2);
    round(&mut all, true);
    all.start(2);
    all.open([2], |log| log.keep(KEEP));
    until_halfway(&mut all);
    all
}

/// Recovers the copy on machine 2 after a restart.
fn recover(all: &mut Machines) -> Result<ReplicatedLog, String> {
    all.crash(2);
    all.start(2);
    let log = all.node(2).log("orders").keep(KEEP);
    all.on(2, async move { log.recover().await.map_err(|why| why.to_string()) })
}

/// The same while it is open.
fn order_recovery(all: &mut Machines) -> Result<(), String> {
    let mesh = all.node(0);
    all.on(0, async move {
        let log = mesh.connect(id(2)).await.unwrap().log("orders");
        log.recover().await.map(drop).map_err(|why| why.to_string())
    })
}

/// Removes the file that a refusal names first.
fn follow(all: &Machines, refusal: &str) {
    let disk = all.world.disk(2, SNAPSHOTS);
    let file = refusal.split('`').find(|word| disk.names().iter().any(|it| it == word)).expect(refusal);
    disk.hold().run(StoreOp::Remove { file: file.into() }).unwrap();
}

#[test]
fn the_earlier_snapshot_stands_in_for_a_damaged_one() {
    let mut all = halfway(&[true]);
    assert_eq!(snapshots(&all, "count").len(), 2);
    damage_newest(&all, "count");
    order_recovery(&mut all).unwrap();
    let log = all.log(2);
    assert_eq!(all.on(2, compute::<Tally<false>>(log)).0, 61);
}

#[test]
fn so_it_does_while_its_state_is_open() {
    let mut all = after(&[true]);
    let log = all.log(2);
    let state = all.on(2, async move { log.fold::<Tally<false>>().await.unwrap() });
    all.world.partition(&[2], &[0, 1], true);
    (0..2).for_each(|_| round(&mut all, true));
    all.world.partition(&[2], &[0, 1], false);
    until_halfway(&mut all);
    damage_newest(&all, "count");
    let end = all.status(2).end.unwrap().1;
    order_recovery(&mut all).unwrap();
    assert_eq!(all.status(2).committed, end + 1, "it goes on behind its records");
    all.on(2, async move { state.close().await });
    let log = all.log(2);
    assert!(all.on(2, compute::<Tally<false>>(log)).0 >= 61);
}

#[test]
fn a_state_that_was_waiting_with_the_damaged_one_does_without_it() {
    let mut all = after(&[true, true]);
    all.crash(2);
    all.start(2);
    all.open([2], |log| log.keep(KEEP));
    let log = all.log(2);
    all.run_for(secs(2));
    all.world.partition(&[2], &[0, 1], true);
    (0..2).for_each(|_| round(&mut all, true));
    all.world.partition(&[2], &[0, 1], false);
    until_halfway(&mut all);
    let opening = all.begin(2, compute::<Tally<false>>(log));
    all.run_for(secs(2));
    damage_newest(&all, "count");
    order_recovery(&mut all).unwrap();
    // A few records may have waited in its lane.
    assert!((122..130).contains(&all.end(&opening).0));
}

#[test]
fn and_it_stays_while_it_cannot_be_read() {
    for errors in [100_000, 200_000, 300_000] {
        let mut all = halfway(&[true]);
        damage_newest(&all, "count");
        let disk = all.world.disk(2, SNAPSHOTS);
        disk.worsen(0, &DiskFault::Errors(errors));
        let is_recovered = (0..10).any(|_| order_recovery(&mut all).is_ok());
        disk.mend(0);
        all.run_for(secs(3));
        if !is_recovered {
            order_recovery(&mut all).unwrap();
        }
        let log = all.log(2);
        assert_eq!(all.on(2, compute::<Tally<false>>(log)).0, 61);
    }
}

#[test]
fn the_records_behind_the_earlier_snapshot_stay() {
    let mut all = halfway(&[true, false]);
    let refusal = recover(&mut all).unwrap_err();
    follow(&all, &refusal);
    let log = recover(&mut all).unwrap();
    assert_eq!(all.on(2, compute::<Tally<false>>(log)).0, 122);
}

#[test]
fn and_so_do_those_of_a_state_that_had_no_snapshot() {
    let mut all = Machines::new(&[""; 3]);
    all.open([1], |log| log.voters([id(1)]).keep(KEEP));
    all.open([2], |log| log.keep(KEEP));
    // It keeps everything, so it passes on no snapshot.
    all.open([0], |log| log.learner());
    let [reader, log, _] = [0, 1, 2].map(|host| all.log(host));
    all.on(1, compute::<Large>(log));
    all.on(0, compute::<Tally<false>>(reader.clone()));
    all.on(0, async move { reader.close().await });
    round(&mut all, false);
    all.crash(2);
    round(&mut all, true);
    all.start(2);
    all.open([2], |log| log.keep(KEEP));
    until_halfway(&mut all);
    let refusal = recover(&mut all).unwrap_err();
    follow(&all, &refusal);
    let log = recover(&mut all).unwrap();
    assert_eq!(all.on(2, compute::<Tally<false>>(log)).0, 61);
}

#[test]
fn a_state_that_is_new_to_a_voter_counts_though_only_a_part_of_it_has_come() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters((0..3).map(id)).keep(KEEP));
    let log = all.log(1);
    all.on(1, compute::<Tally<false>>(log.clone()));
    all.append(2);
    all.crash(2);
    all.on(1, compute::<Large>(log));
    round(&mut all, true);
    elect(&mut all, 1);
    all.start(2);
    // So it sees no majority that knows of the large state.
    all.crash(0);
    all.open([2], |log| log.keep(KEEP));
    until_halfway(&mut all);
    let refusal = recover(&mut all).unwrap_err();
    assert!(refusal.contains("`large`"), "{refusal}");
}

#[test]
fn a_new_copy_is_recovered_only_if_its_operator_does_without_the_other_state() {
    let mut all = halfway(&[]);
    let refusals = [order_recovery(&mut all).unwrap_err(), recover(&mut all).unwrap_err()];
    assert!(refusals.iter().all(|it| it.contains("`large`")), "{refusals:?}");
    follow(&all, &refusals[1]);
    let log = recover(&mut all).unwrap();
    assert_eq!(all.on(2, compute::<Tally<false>>(log)).0, 60);
}

#[test]
fn events_that_are_only_in_memory_do_not_count_as_kept() {
    let mut all = Machines::new(&[""; 3]);
    let serve = |all: &mut Machines, host: u32| {
        let (mesh, log) = (all.node(host), all.log(host));
        all.on(host, async move { mesh.host_events_on(&log, "readings", Default::default()).await.unwrap() })
    };
    all.open([1], |log| log.voters([id(1)]).keep(KEEP));
    let (_first, writer) = (serve(&mut all, 1), all.node(0));
    all.on(0, async move {
        let bus = Net::builder().mesh(&writer, "readings", []).build().await.unwrap();
        for _ in 0..100 {
            bus.emit(&"x".repeat(8_000)).unwrap();
            bus.flush().await.unwrap();
        }
    });
    all.run_for(secs(3));
    // It keeps everything, so it makes no snapshots.
    all.open([2], |log| log);
    let _second = serve(&mut all, 2);
    all.run_for(secs(3));
    all.crash(1);
    all.run_for(secs(5));
    damage_newest(&all, "events-");
    let refusal = order_recovery(&mut all).unwrap_err();
    assert!(refusal.contains("nor a whole snapshot of `events-"), "{refusal}");
}
