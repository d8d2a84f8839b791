//! A member that keeps everything takes from other archives what the leader has trimmed, and something is in the way for a moment.

use std::time::Duration;

use net_sdk::log::Stall;
use net_sdk::{ReplicatedLog, rt};
use net_sim::disk::Disk;
use net_sim::plan::DiskFault;
use net_sim::{LinkConfig, journal};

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

#[test]
fn a_learner_whose_disk_hangs_stops_no_other_log_on_the_disk_of_its_leader() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]).keep(1 << 20));
    let (log, other) = (all.log(0), all.node(0).log("other").voters([id(0)]).keep(2 << 20));
    let other = all.on(0, async move { other.open().await.expect("it opens") });
    all.open([1], |log| log.learner());
    all.log(1);
    Disk::share(&[&all.world.disk(0, LOG), &all.world.disk(0, "node/net-logs/other")], 8 << 20);
    all.world.disk(1, LOG).stall();
    all.on(0, async move {
        for (log, records) in [(log, 52), (other, 40)] {
            for _ in 0..records {
                log.append(vec![7; 128 << 10]).expect("room").await.expect("it is committed");
            }
        }
    });
}

#[test]
fn an_archive_says_which_records_it_has_missed_also_the_first_ones() {
    let (mut all, mut gaps) = (founded(1, MS), Vec::new());
    for count in 1..=2 {
        all.run_for(secs(3));
        all.crash(2);
        let written = write(&mut all, 0, 200);
        let lines = journal::during(|| {
            all.start(2);
            all.open([2], |log| log.existing());
            gaps = all.status(2).gaps;
        });
        let kept = written.iter().copied().filter(|at| !gaps.iter().any(|gap| gap.contains(at)));
        assert_eq!((gaps.len(), read(&mut all, 2, &written)), (count, kept.collect()));
        assert!(lines.iter().any(|it| it.contains("lacks records for good")), "{lines:?}");
    }
}

/// All voters trim. Records come at 1 MB/s, and its links carry 3.
#[test]
fn a_new_archive_does_not_begin_in_a_file_that_is_about_to_go() {
    let mut all = Machines::seeded(5, &[""; 4], |_, _| MS);
    all.open([0], |log| log.voters([0, 1, 2].map(id)).keep(4 << 20));
    all.open([1, 2], |log| log.voters([0, 1, 2].map(id)).keep(12 << 20));
    elect(&mut all, 0);
    let load = |log: ReplicatedLog, records, pause| async move {
        for _ in 0..records {
            log.append(vec![7; 128 << 10]).expect("room").await.expect("it is committed");
            rt::sleep(pause).await;
        }
    };
    let log = all.log(0);
    all.on(0, load(log.clone(), 140, Duration::ZERO));
    let link = LinkConfig { rate: Some(24_000_000), ..LinkConfig::delay(MS) };
    (0..3).for_each(|host| all.world.set_links(host, 3, &link));
    let more = all.begin(0, load(log, 48, 128 * MS));
    all.open([3], |log| log.learner());
    all.end(&more);
    assert_eq!(Vec::from_iter(all.status(3).gaps.iter().map(|gap| gap.start)), [1]);
}
