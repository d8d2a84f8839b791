//! A member goes by what was so a moment ago: that another one keeps up, lacks a record, or does not answer.

use net_sdk::log::{Entry, Start};
use net_sim::LinkConfig;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD};
use crate::common::{MS, secs};
use crate::forgetful::{backup, put_back, three};
use crate::holes::{elect, members, put, restart_damaged};
use crate::mended::{read, write};

/// Machine 0 leads and trims. The archive 1 is there all the time, and 2 fetches from it.
#[test]
fn an_archive_gives_up_no_records_if_it_is_cut_off_for_less_than_its_silence() {
    let mut all = Machines::apart(&[""; 3], |_, _| 5 * MS);
    all.open([0], |log| log.voters([0, 1, 2].map(id)).silence(secs(10)).keep(KEEP));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)).silence(secs(10)));
    elect(&mut all, 0);
    all.log(2);
    all.crash(2);
    let written = write(&mut all, 0, 400);
    all.start(2);
    all.open([2], |log| log.silence(secs(10)));
    while !backup(&all, 2).iter().any(|(_, it)| it.chunks(64).any(|it| it == [7; 64])) {
        all.run_for(2 * MS);
    }
    all.world.partition(&[2], &[0, 1], true);
    all.run_for(secs(8));
    all.world.partition(&[2], &[0, 1], false);
    all.run_for(secs(70));
    assert_eq!([1, 2].map(|host| read(&mut all, host, &written).len()), [400; 2]);
}

/// The link to the archive takes 1 Mbit/s and has a deep queue, which a stream keeps full: a round trip takes 8 s.
#[test]
fn nor_if_its_source_is_heard_and_slow_to_reach() {
    let mut all = Machines::apart(&[""; 3], |_, _| 5 * MS);
    all.open([0], |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    all.log(2);
    all.crash(2);
    let written = write(&mut all, 0, 200);
    all.world.set_links(1, 2, &LinkConfig { rate: Some(1_000_000), ..LinkConfig::delay(5 * MS) });
    all.start(2);
    let (from, to) = (all.node(1), all.node(2));
    all.begin(2, async move {
        let stream = to.accept_stream().await.expect("it runs");
        while let Ok(Some(_)) = stream.recv().await {}
    });
    all.begin(1, async move {
        let peer = from.connect(id(2)).await.expect("it runs");
        let stream = peer.open_stream("bulk", net_sdk::Reliable).await.expect("it opens");
        while stream.send(&RECORD).await.is_ok() {}
    });
    all.run_for(secs(10));
    all.open([2], |log| log);
    all.run_for(secs(200));
    assert_eq!([1, 2].map(|host| read(&mut all, host, &written).len()), [200; 2]);
}

#[test]
fn a_reader_gets_a_damaged_record_from_a_voter_that_lacked_it_and_was_restored() {
    let mut all = three(3, u64::MAX);
    let position = put(&mut all, 0, "precious");
    write(&mut all, 0, 3);
    let earlier = backup(&all, 1);
    [1, 0].into_iter().for_each(|host| restart_damaged(&mut all, host, &["precious"]));
    all.crash(2);
    let mut tail = all.log(0).tail(Start::At(position));
    let got = all.begin(0, async move { matches!(tail.next().await, Ok(Entry::Record(_))) });
    all.run_for(secs(10));
    assert!(got.lock().unwrap().is_none(), "it waits for the voter that is away");
    // Nothing was appended since the backup.
    all.crash(1);
    put_back(&mut all, 1, &earlier);
    all.start(1);
    all.open([1], |log| log);
    all.run_for(secs(60));
    assert_eq!(read(&mut all, 1, &[position]), [position]);
    let waits = got.lock().unwrap().is_none();
    members(&mut all, 0, &[0, 1]);
    assert_eq!((waits, all.end(&got)), (false, true), "whether it still waits, and gets the record");
}

/// Machine 3 is in a better zone, and needs minutes to catch up.
#[test]
fn a_member_that_lags_is_not_chosen_for_a_vote_by_a_leader_that_has_just_started() {
    let mut all = Machines::new(&["@eu", "@eu", "@eu", "@us"]);
    all.open(0..3, |log| log);
    write(&mut all, 0, 1_000);
    for host in 0..3 {
        all.world.set_links(host, 3, &LinkConfig { rate: Some(400_000), ..LinkConfig::delay(MS) });
    }
    all.open([3], |log| log);
    all.run_for(secs(30));
    let is_chosen =
        |all: &mut Machines| all.status(0).members.iter().any(|it| it.node == id(3) && it.is_to_vote);
    assert!(!is_chosen(&mut all));
    (0..3).for_each(|host| all.crash(host));
    (0..3).for_each(|host| all.start(host));
    all.open(0..3, |log| log);
    all.run_for(secs(10));
    assert!(!is_chosen(&mut all), "after the restart");
}
