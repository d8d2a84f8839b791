//! A member that keeps everything takes from other archives what the leader has trimmed, and something is in the way for a moment.

use std::time::Duration;

use net_sdk::log::Stall;
use net_sim::LinkConfig;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::KEEP;
use crate::common::{MS, secs};
use crate::forgetful::backup;
use crate::holes::{elect, members};
use crate::mended::{LOG, read, write};

/// Three voters so far apart, of which so many keep everything. Machine 0 leads and trims.
fn founded(archives: u32, delay: Duration) -> Machines {
    let mut all = Machines::apart(&[""; 4], |_, _| delay);
    all.open(0..3 - archives, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open(3 - archives..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    all
}

/// The new archive 3 has just got its first records from the archive 2.
fn fetching(archives: u32) -> (Machines, Vec<u64>) {
    let mut all = founded(archives, 5 * MS);
    let written = write(&mut all, 0, 600);
    all.open([3], |log| log);
    while !backup(&all, 3).iter().any(|(_, it)| it.chunks(64).any(|it| it == [7; 64])) {
        all.run_for(20 * MS);
    }
    (all, written)
}

#[test]
fn a_new_archive_gives_up_no_records_if_it_or_the_old_one_is_cut_off_for_some_seconds() {
    for (archives, away, leader) in [(2, 3, 0), (1, 2, 0), (1, 2, 1)] {
        let (mut all, written) = fetching(archives);
        let others: Vec<u32> = (0..4).filter(|host| *host != away).collect();
        all.world.partition(&[away], &others, true);
        elect(&mut all, leader);
        all.run_for(secs(15));
        all.world.partition(&[away], &others, false);
        members(&mut all, 0, &[0, 1, 3]);
        assert_eq!(read(&mut all, 3, &written).len(), written.len(), "{away} was away, and {leader} leads");
    }
}

#[test]
fn nor_does_a_voter_that_was_away() {
    let mut all = Machines::apart(&[""; 3], |_, _| 5 * MS);
    all.open([0], |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    let log = all.log(2);
    all.world.partition(&[2], &[0, 1], true);
    let written = write(&mut all, 0, 1_000);
    all.run_for(secs(60));
    all.world.partition(&[2], &[0, 1], false);
    all.world.eventually(secs(120), "it fetches", |_| log.last() > 50).unwrap();
    all.world.partition(&[2], &[0, 1], true);
    all.run_for(secs(10));
    all.world.partition(&[2], &[0, 1], false);
    all.run_for(secs(60));
    assert_eq!(read(&mut all, 2, &written), written);
}

#[test]
fn a_dead_archive_is_not_waited_for_while_another_one_has_all() {
    let (mut all, _) = fetching(2);
    all.crash(2);
    all.run_for(secs(15));
    assert!(all.is_open(3));
}

#[test]
fn the_log_stands_while_a_voter_that_it_needs_gets_old_records_from_a_full_one_until_that_is_stopped() {
    for is_stopped in [false, true] {
        let mut all = founded(2, MS);
        let link = LinkConfig { rate: Some(2_000_000), ..LinkConfig::delay(20 * MS) };
        [0, 1].into_iter().for_each(|host| all.world.set_links(host, 2, &link));
        all.crash(3);
        let own = all.log(2);
        all.world.partition(&[2], &[0, 1], true);
        let written = write(&mut all, 0, 1_000);
        all.run_for(secs(60));
        all.world.partition(&[2], &[0, 1], false);
        all.world.eventually(secs(120), "it fetches", |_| own.last() > 50).unwrap();
        all.world.disk(1, LOG).worsen(0, &DiskFault::Full);
        let log = all.log(0);
        let done = all.begin(0, async move { log.append(vec![7; 1 << 20]).unwrap().await.unwrap() });
        all.run_for(secs(15));
        assert_eq!((*done.lock().unwrap(), all.status(2).stall()), (None, Some(Stall::Joining)));
        if is_stopped {
            all.crash(1);
        }
        let limit = secs(if is_stopped { 20 } else { 60 });
        all.world.eventually(limit, "a commit", |_| done.lock().unwrap().is_some()).unwrap();
        assert_eq!(read(&mut all, 2, &written) == written, !is_stopped);
    }
}

/// Machine 0 appends so many records of a MiB, five a second. Their positions.
fn megabytes(all: &mut Machines, count: u32) -> Vec<u64> {
    let append = |_| {
        all.run_for(200 * MS);
        let log = all.log(0);
        all.on(0, async move { log.append(vec![7; 1 << 20]).expect("room").await.expect("a majority") })
    };
    (0..count).map(append).collect()
}

/// Each MiB takes 750 ms to be read, and as long to be written, in three steps.
#[test]
fn a_new_archive_asks_for_the_next_records_while_it_writes() {
    let mut all = founded(1, MS);
    megabytes(&mut all, 16);
    all.run_for(secs(3));
    all.world.disk(2, LOG).worsen(0, &DiskFault::Slow(750 * MS));
    all.world.disk(3, LOG).worsen(0, &DiskFault::Slow(250 * MS));
    let begin = all.world.now();
    all.open([3], |log| log.learner());
    let log = all.log(3);
    all.on(3, async move { log.latest().await.expect("a majority") });
    let took = all.world.now() - begin;
    assert!(took < secs(22), "{took:?}: one after the other takes over 24 s");
}

/// The new one has not caught up since, and the leader trims what it lacks once more.
#[test]
fn an_archive_that_was_waited_for_in_vain_is_asked_again_when_it_is_back() {
    let mut all = founded(1, MS);
    write(&mut all, 0, 600);
    all.crash(2);
    all.run_for(secs(3));
    all.open([3], |log| log.learner());
    all.run_for(secs(1));
    megabytes(&mut all, 8);
    let link = &mut all.world.link(0, 3).config;
    (link.rate, link.queue) = (Some(2_000_000), 64 << 10);
    all.run_for(secs(8));
    all.start(2);
    all.open([2], |log| log.existing());
    all.log(2);
    let written = megabytes(&mut all, 24);
    all.world.link(0, 3).config.rate = None;
    assert_eq!(read(&mut all, 3, &written), written);
}
