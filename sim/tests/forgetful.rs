//! Copies that have gone back in time, or are gone: what is left is not taken for the log, nor given up.

use net_proto::storage::StoreOp;
use net_sdk::log::{LogError, ReplicaFailure};

use crate::common::machines::{Machines, id};
use crate::common::secs;
use crate::common::tally::KEEP;
use crate::holes::put;
use crate::mended::{LOG, names, read, write};

type Backup = Vec<(String, Vec<u8>)>;

fn backup(all: &Machines, host: u32) -> Backup {
    let disk = all.world.disk(host, LOG);
    names(&disk).into_iter().filter_map(|name| Some((name.clone(), disk.content(&name)?))).collect()
}

fn put_back(all: &mut Machines, host: u32, files: &Backup) {
    let disk = all.world.disk(host, LOG);
    names(&disk).into_iter().for_each(|file| _ = disk.hold().run(StoreOp::Remove { file }));
    files.iter().for_each(|(name, bytes)| disk.put(name, bytes));
}

fn elect(all: &mut Machines, host: u32) {
    let log = all.log(host);
    all.on(host, async move { log.elect(id(host)).await.expect("it leads") });
}

/// Machine 0 leads.
fn three(machines: usize, keep: u64) -> Machines {
    let mut all = Machines::new(&vec![""; machines]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(keep));
    elect(&mut all, 0);
    write(&mut all, 0, 1);
    all
}

/// Machines 0 and 1 commit `had` records after so many elections. Then 1 goes back to before those, and commits `more` with 2, which
/// never had them. When 0 is back, whoever would follow the other side ends, and all keep their records.
fn goes_back(keep: u64, elections: u32, had: usize, more: usize) {
    let mut all = three(3, keep);
    let earlier = backup(&all, 1);
    all.crash(2);
    (1..=elections).for_each(|n| elect(&mut all, n % 2));
    write(&mut all, 0, had);
    put(&mut all, 0, "confirmed");
    all.run_for(secs(2));
    (0..2).for_each(|host| all.crash(host));
    put_back(&mut all, 1, &earlier);
    (0..3).for_each(|host| all.start(host));
    all.open(1..3, |log| log);
    let written = write(&mut all, 1, more);

    let opening = all.node(0).log("orders").keep(keep);
    let opened = all.begin(0, async move { opening.open().await.map(drop) });
    let ends = [1, 2].map(|host| {
        let log = all.log(host);
        all.begin(host, async move {
            let mut status = log.status();
            loop {
                status = log.changed(&status).await?;
            }
        })
    });
    all.run_for(secs(15));
    let have_ended = [&opened, &ends[0], &ends[1]].map(|end| match *end.lock().unwrap() {
        Some(Err(LogError::Replica { why: ReplicaFailure::Diverged { .. }, .. })) => true,
        None => false,
        ref other => panic!("{elections} elections, {had} and {more} records: {other:?}"),
    });
    // With a later term it may be elected.
    assert!(have_ended == [true, false, false] || elections > 0 && have_ended == [false, true, true]);
    (0..3).for_each(|host| all.crash(host));
    assert!(backup(&all, 0).iter().any(|(_, bytes)| bytes.windows(9).any(|it| it == b"confirmed")));

    put_back(&mut all, 0, &Backup::new());
    (0..3).for_each(|host| all.start(host));
    all.open(0..3, |log| log);
    write(&mut all, 0, 1);
    assert_eq!(read(&mut all, 0, &written), written);
}

#[test]
fn a_copy_ends_if_the_others_have_lost_confirmed_records_and_gone_on() {
    // Their log is shorter, as long or longer, and of a later term or an earlier one.
    for elections in [0, 4] {
        (1..=8).for_each(|more| goes_back(u64::MAX, elections, 2, more));
    }
}

#[test]
fn also_if_it_has_trimmed_beyond_their_last_record() {
    goes_back(KEEP, 0, 100, 1);
}

#[test]
fn and_while_it_runs_if_a_voter_has_lost_its_last_milliseconds() {
    let mut all = three(3, u64::MAX);
    all.crash(2);
    (0..4).for_each(|_| _ = put(&mut all, 0, "confirmed"));
    all.crash(1);
    all.world.pause(0);
    let disk = all.world.disk(1, LOG);
    let note = disk.content("reached").expect("a note");
    let end = u64::from_le_bytes(note[4..12].try_into().unwrap()) as usize;
    let file = names(&disk).into_iter().filter(|it| it.starts_with('0')).max().expect("a file");
    disk.put(&file, &disk.content(&file).expect("it is there")[..end]);
    (1..3).for_each(|host| all.start(host));
    all.open(1..3, |log| log);
    write(&mut all, 1, 6);
    all.world.resume(0);
    let log = all.log(0);
    let latest = all.on(0, async move { log.latest().await });
    assert!(
        matches!(latest, Err(LogError::Replica { why: ReplicaFailure::Diverged { .. }, .. })),
        "{latest:?}"
    );
}

#[test]
fn a_node_that_has_no_copy_does_not_say_that_the_log_is_empty() {
    let mut all = three(4, u64::MAX);
    (0..3).for_each(|host| all.crash(host));
    put_back(&mut all, 0, &Backup::new());
    all.start(0);
    all.open([0], |log| log.voters([0, 1, 2].map(id)));
    all.run_for(secs(40));
    let mesh = all.node(3);
    all.on(3, async move {
        let log = mesh.connect(id(0)).await.expect("it runs").log("orders");
        assert_eq!(log.status().await.expect("it answers").log, None);
        assert!(log.last().await.is_err() && log.read(1).await.is_err());
        assert!(log.append_all::<&str>(&[]).await.is_err());
    });
}

#[test]
fn a_new_machine_recovers_the_backup_of_a_member() {
    let mut all = three(4, u64::MAX);
    let written = write(&mut all, 0, 3);
    let files = backup(&all, 1);
    (0..3).for_each(|host| all.crash(host));
    put_back(&mut all, 3, &files);
    let how = all.node(3).log("orders");
    all.on(3, async move { how.recover().await.expect("it has a copy").close().await });
    all.open([3], |log| log);
    write(&mut all, 3, 1);
    assert_eq!(read(&mut all, 3, &written), written);
}
