//! The disk refuses a snapshot, and its file is there all the same.

use net_proto::storage::StoreOp;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, Tally};
use crate::common::{MS, secs};
use crate::holes::elect;
use crate::mended::{SNAPSHOTS, write};

/// The position of the furthest snapshot in the folder of machine 2.
fn furthest(all: &Machines) -> u64 {
    let names = all.world.disk(2, SNAPSHOTS).names();
    let positions = names.iter().filter_map(|name| u64::from_str_radix(name.split('.').nth(2)?, 16).ok());
    positions.max().unwrap_or(0)
}

/// Voter 2 is back, and has missed records that the others have trimmed.
fn back(seed: u64) -> (Machines, impl Sized) {
    let mut all = Machines::seeded(seed, &[""; 4], |_, _| MS);
    all.world.make_disks_spiteful();
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    elect(&mut all, 0);
    let folds = [0, 1, 2].map(|host| {
        let log = all.log(host);
        all.on(host, async move { log.fold::<Tally<false>>().await.unwrap() })
    });
    write(&mut all, 0, 5);
    all.world.partition(&[2], &[0, 1, 3], true);
    write(&mut all, 0, 200);
    all.run_for(secs(40));
    all.world.partition(&[2], &[0, 1, 3], false);
    (all, folds)
}

#[test]
fn a_recovered_log_has_no_refused_snapshot_of_the_old_one() {
    let has_had_one = |seed: &u64| {
        // A first run counts the steps before the fetched snapshot gets its name.
        let ((mut first, _folds), mut steps) = (back(*seed), 0);
        while furthest(&first) < 100 {
            first.world.step().unwrap();
            steps += 1;
        }
        let (mut all, _folds) = back(*seed);
        (1..steps).for_each(|_| all.world.step().unwrap());
        all.world.disk(2, SNAPSHOTS).worsen(0, &DiskFault::Errors(1_000_000));
        all.run_for(100 * MS);
        (0..2).for_each(|host| all.crash(host));
        all.run_for(secs(10));
        let mesh = all.node(3);
        let order =
            all.begin(3, async move { mesh.connect(id(2)).await.unwrap().log("orders").recover().await });
        // The order waits 3 s for a leader, and the member tries each second to remove that file.
        all.run_for(2_950 * MS);
        all.world.disk(2, SNAPSHOTS).mend(0);
        let has_one = furthest(&all) > 100;
        all.end(&order).unwrap();
        assert!(furthest(&all) <= all.status(2).committed, "seed {seed}");
        has_one
    };
    assert!((0..4).filter(has_had_one).count() > 0);
}

#[test]
fn no_copy_is_recovered_beside_a_snapshot_that_is_ahead_and_that_it_does_not_hold() {
    let (mut all, _folds) = back(0);
    (0..2).for_each(|host| all.crash(host));
    all.run_for(secs(10));
    let (theirs, own) = (all.world.disk(0, SNAPSHOTS), all.world.disk(2, SNAPSHOTS));
    // A name begins with the number of its copy.
    let newer = theirs.names().pop().expect("a snapshot");
    let file = format!("{}{}", &own.names()[0][..8], &newer[8..]);
    own.put(&file, &theirs.content(&newer).unwrap());
    assert!(furthest(&all) > 100);
    let recover = |all: &mut Machines| {
        let mesh = all.node(3);
        all.on(3, async move { mesh.connect(id(2)).await.unwrap().log("orders").recover().await })
            .map_err(|error| error.to_string())
    };
    let before = all.status(2).log;
    let refusal = recover(&mut all).unwrap_err();
    assert!(refusal.contains(&file), "{refusal}");
    assert_eq!(all.status(2).log, before);
    own.hold().run(StoreOp::Remove { file }).unwrap();
    recover(&mut all).unwrap();
    assert_ne!(all.status(2).log, before);
}
