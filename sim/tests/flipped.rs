//! Damage meets a second misfortune: a gap, a slow disk, a full one.

use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, Tally};
use crate::common::{MS, secs};
use crate::mended::{LOG, SNAPSHOTS, counts, read, write};

fn elect(all: &mut Machines, host: u32) {
    let log = all.log(host);
    all.on(host, async move { log.elect(id(host)).await.expect("it leads") });
}

/// The machine starts again, to keep everything, with a bit turned over in the first file in which `at` finds a place.
fn flip(all: &mut Machines, host: u32, at: impl Fn(&[u8], bool) -> Option<usize>) {
    all.crash(host);
    let disk = all.world.disk(host, LOG);
    let files = Vec::from_iter(disk.names().into_iter().filter(|it| it.starts_with('0')));
    let place = |file: &String| at(&disk.content(file)?, files.last() == Some(file));
    let (file, at) = files.iter().find_map(|file| Some((file, place(file)?))).expect("there is one");
    let mut bytes = disk.content(file).expect("a file");
    bytes[at] ^= 1;
    disk.put(file, &bytes);
    all.start(host);
    all.open([host], |log| log);
}

#[test]
fn damage_to_the_first_commit_behind_a_gap_does_not_remove_the_files_before_it() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..2, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open([2], |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    let had = write(&mut all, 2, 50);
    all.crash(2);
    write(&mut all, 0, 100);
    all.start(2);
    all.open([2], |log| log);
    write(&mut all, 2, 5);
    elect(&mut all, 1);
    write(&mut all, 2, 5);
    flip(&mut all, 2, |_, is_newest| is_newest.then_some(100));
    write(&mut all, 2, 1);
    assert!(read(&mut all, 2, &had).starts_with(&had));
}

#[test]
fn two_voters_that_lag_get_past_damage_that_their_leader_reads_slowly() {
    let mut all = Machines::new(&[""; 5]);
    let voters = [0, 1, 2, 3, 4].map(id);
    all.open([0], |log| log.voters(voters));
    all.open(1..5, |log| log.voters(voters).keep(KEEP));
    let log = all.log(1);
    let _count = all.on(1, async move { log.fold::<Tally<false>>().await.expect("it opens") });
    write(&mut all, 2, 5);
    (3..5).for_each(|host| all.crash(host));
    write(&mut all, 0, 10);
    let log = all.log(0);
    all.on(0, async move { log.append("only here").expect("room").await.expect("it is committed") });
    write(&mut all, 0, 100);
    flip(&mut all, 0, |bytes, _| bytes.windows(9).position(|it| it == b"only here"));
    elect(&mut all, 0);
    all.world.disk(0, LOG).worsen(0, &DiskFault::Slow(100 * MS));
    for host in 3..5 {
        all.start(host);
        all.open([host], |log| log.keep(KEEP));
        all.run_for(3_300 * MS);
    }
    (3..5).for_each(|host| _ = all.append(host));
}

#[test]
fn a_new_member_waits_for_a_snapshot_whose_first_attempt_fails() {
    for folder in ["snapshots", "fold-count"] {
        let mut all = Machines::new(&[""; 2]);
        all.open([0], |log| log.voters([id(0)]).keep(KEEP));
        let log = all.log(0);
        let _fold = all.on(0, async move { log.fold::<Tally<true>>().await.expect("there is a state") });
        write(&mut all, 0, 100);
        let [file] = counts(&all, 0).try_into().expect("it has one");
        all.world.disk(0, SNAPSHOTS).put(&file, b"damaged");
        let full = all.world.disk(0, format!("{LOG}/{folder}"));
        full.worsen(0, &DiskFault::Full);
        let builder = all.node(1).log("orders").voters([id(0)]).keep(KEEP);
        let count = all.begin(1, async move {
            let log = builder.open().await.expect("it opens");
            let fold = log.fold::<Tally<true>>().await.expect("there is a state");
            fold.through(log.latest().await.expect("it is open")).await.expect("it has all").0
        });
        all.run_for(secs(2));
        full.mend(0);
        assert_eq!(all.end(&count), 100, "{folder}");
    }
}
