//! A copy that has lost a file passes its records on.

use net_sdk::rt;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, Tally};
use crate::common::{MS, secs};
use crate::forgetful::confirms;
use crate::holes::{elect, put, restart_damaged};
use crate::mended::{LOG, lose, read, write};

/// Machine 0 leads, and has just removed its first file. Machine 2 keeps more, and may have a patch from machine 1 that goes on behind
/// that file, into the next term. Machine 3 keeps everything, votes, and has been away.
fn with_a_patch(is_mended: bool) -> Machines {
    let mut all = Machines::new(&[""; 5]);
    for (host, keep) in [(0, 3 * KEEP), (1, 4 * KEEP), (2, 8 * KEEP), (3, u64::MAX)] {
        all.open([host], |log| log.voters([0, 2, 3].map(id)).keep(keep));
    }
    elect(&mut all, 2);
    write(&mut all, 3, 1);
    all.crash(3);
    let mut written = write(&mut all, 0, 26);
    elect(&mut all, 0);
    written.extend(write(&mut all, 0, 45));
    if is_mended {
        lose(&mut all, 2, 0..1, 8 * KEEP);
    }
    // So it is machine 1 that answers.
    all.world.pause(0);
    written.insert(0, 1);
    assert!(read(&mut all, 2, &written).ends_with(&written[1..]));
    all.world.resume(0);
    elect(&mut all, 0);
    while all.world.disk(0, LOG).names().iter().any(|it| it.starts_with("00000001")) {
        write(&mut all, 0, 4);
    }
    all
}

#[test]
fn a_new_member_that_gets_a_patch_before_a_base_is_no_stranger() {
    let said = [false, true].map(|is_mended| {
        let mut all = with_a_patch(is_mended);
        [(); 2].map(|()| {
            let how = all.node(4).log("orders");
            let opened = all.begin(4, async move { how.open().await.map(drop) });
            all.run_for(secs(30));
            let said = (opened.lock().unwrap().take(), all.status(0).strangers.len());
            all.crash(4);
            all.start(4);
            said
        })
    });
    assert!(said.iter().flatten().all(|it| *it == (Some(Ok(())), 0)), "{said:?}");
}

#[test]
fn nor_is_a_voter_that_was_away() {
    let said = [false, true].map(|is_mended| {
        let mut all = with_a_patch(is_mended);
        all.start(3);
        let how = all.node(3).log("orders");
        let _opened = all.begin(3, how.open());
        all.run_for(secs(30));
        let strangers = all.status(0).strangers.len();
        all.crash(2);
        (strangers, confirms(&mut all, 0))
    });
    assert_eq!(said, [(0, true); 2]);
}

/// The state has a snapshot with all that is lost, but only one, so it holds the log from its first record.
#[test]
fn a_new_member_gets_past_a_lost_first_file_that_a_state_holds() {
    let said = [false, true].map(|is_open| {
        let mut all = Machines::new(&[""; 2]);
        all.open([0], |log| log.voters([id(0)]).keep(8 * KEEP));
        let fold = |all: &mut Machines| {
            let log = all.log(0);
            all.on(0, async move { log.fold::<Tally<false>>().await.expect("it opens") })
        };
        let _before = fold(&mut all);
        write(&mut all, 0, 100);
        lose(&mut all, 0, 0..1, 8 * KEEP);
        let _state = is_open.then(|| fold(&mut all));
        all.open([1], |log| log.voters([id(0)]).keep(8 * KEEP));
        all.run_for(secs(600));
        all.is_open(1)
    });
    assert_eq!(said, [true; 2]);
}

/// Machine 0 has lost its first file, and got most of that back before the others trimmed it.
#[test]
fn a_new_member_costs_the_leader_no_records_that_were_mended() {
    let mut all = Machines::new(&[""; 4]);
    all.open([0], |log| log.voters([0, 1, 2].map(id)).keep(8 * KEEP));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)).keep(2 * KEEP));
    let written = write(&mut all, 0, 70);
    lose(&mut all, 0, 0..1, u64::MAX);
    let had = read(&mut all, 0, &written);
    elect(&mut all, 0);
    write(&mut all, 0, 100);
    assert_eq!(read(&mut all, 0, &written), had);
    all.open([3], |log| log);
    all.log(3);
    assert_eq!([0, 3].map(|host| read(&mut all, host, &written).len()), [had.len(); 2]);
}

/// Two voters keep everything, and each has one damaged record that the other has whole.
#[test]
fn a_new_archive_gets_all_that_two_others_have_together() {
    let said = [[1, 2], [2, 1]].map(|[one, other]| {
        let mut all = Machines::new(&[""; 4]);
        all.open([0], |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
        all.open(1..3, |log| log.voters([0, 1, 2].map(id)));
        let mut written = write(&mut all, 0, 2);
        for text in ["the first", "the second"] {
            written.push(put(&mut all, 0, text));
            written.extend(write(&mut all, 0, 5));
        }
        written.extend(write(&mut all, 0, 186));
        restart_damaged(&mut all, one, &["the first"]);
        restart_damaged(&mut all, other, &["the second"]);
        elect(&mut all, 0);
        all.open([3], |log| log);
        [3, 1, 2].map(|host| read(&mut all, host, &written).len())
    });
    assert_eq!(said, [[200; 3]; 2]);
}

/// The disk of a learner hangs, and it has said so. Two voters have all records.
#[test]
fn a_member_whose_disk_hangs_is_not_waited_for_again_at_each_piece_that_is_mended() {
    let took = [false, true].map(|hangs| {
        let mut all = Machines::new(&[""; 4]);
        let mut hosts = [1, 2, 3];
        hosts.sort_by_key(|host| id(*host));
        let [learner, one, other] = hosts;
        all.open([0, one, other], |log| log.voters([0, one, other].map(id)).keep(64 * KEEP));
        all.open([learner], |log| log.learner());
        let written = write(&mut all, 0, 560);
        lose(&mut all, 0, 0..1, 64 * KEEP);
        if hangs {
            all.world.disk(learner, LOG).worsen(0, &DiskFault::Slow(secs(3_600)));
        }
        write(&mut all, 0, 1);
        all.run_for(secs(10));
        let since = all.on(0, async { rt::now() });
        assert_eq!(read(&mut all, 0, &written), written);
        all.on(0, async move { rt::now().since(since) })
    });
    assert!(took[1] < took[0] + secs(5), "4 MiB take {took:?}");
}

/// A reader has begun amid records that were appended together, and are damaged at the leader. So its patch begins there.
#[test]
fn a_member_that_catches_up_never_has_half_of_an_append() {
    let mut all = Machines::apart(&[""; 3], |_, _| MS * 10);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    put(&mut all, 2, "before");
    all.run_for(secs(2));
    all.world.partition(&[2], &[0, 1], true);
    put(&mut all, 0, "without it");
    let log = all.log(0);
    let receipt = async move { log.append_all(&["debit", "credit"]).expect("room").await };
    let last = all.on(0, receipt).expect("they are committed");
    put(&mut all, 0, "afterwards");
    all.run_for(secs(2));
    restart_damaged(&mut all, 0, &["credit"]);
    elect(&mut all, 0);
    assert_eq!(read(&mut all, 0, &[last]), [last]);
    all.run_for(secs(60));

    let behind = all.log(2);
    all.world.disk(0, LOG).worsen(1, &DiskFault::Slow(MS * 50));
    all.world.partition(&[2], &[0, 1], false);
    while behind.last() < last - 1 {
        all.world.step().expect("no rule is broken");
    }
    assert!(behind.last() >= last, "it shows only the first one");
}
