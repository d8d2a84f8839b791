//! What a member that keeps everything misses while the others trim, and what it costs them that it misses no more.

use std::time::Duration;

use net_sdk::fold::Fold;
use net_sdk::{ReplicatedLog, rt};
use net_sim::disk::Disk;
use net_sim::{LinkConfig, journal};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};
use crate::holes::elect;
use crate::mended::{LOG, read, write};

const ARCHIVE: u32 = 2;

async fn load(log: ReplicatedLog, records: u32, size: usize, pause: Duration) {
    for _ in 0..records {
        log.append(vec![7; size]).expect("room").await.expect("it is committed");
        rt::sleep(pause).await;
    }
}

/// Three voters that keep so much. The answer has the log of the first one, which leads.
fn founded(keep: [u64; 3]) -> (Machines, ReplicatedLog) {
    let mut all = Machines::seeded(5, &[""; 4], |_, _| MS);
    (0..).zip(keep).for_each(|(host, keep)| all.open([host], |log| log.voters([0, 1, 2].map(id)).keep(keep)));
    elect(&mut all, 0);
    let log = all.log(0);
    (all, log)
}

/// The archive has a record, and misses so many of 32 KiB.
fn stays_away(all: &mut Machines, records: u32) {
    all.append(ARCHIVE);
    all.run_for(secs(3));
    all.crash(ARCHIVE);
    let log = all.log(0);
    all.on(0, load(log, records, 32 << 10, 10 * MS));
    all.run_for(secs(3));
}

fn comes_back(all: &mut Machines) {
    all.start(ARCHIVE);
    all.open([ARCHIVE], |log| log.existing());
}

fn until_heard(all: &mut Machines, by: &ReplicatedLog, host: u32) {
    let is_heard = || by.status().members.iter().any(|it| it.node == id(host) && it.is_heard);
    all.world.eventually(secs(60), "it is heard", |_| is_heard()).unwrap();
}

/// The first position in its files.
fn oldest(all: &Machines, host: u32) -> u64 {
    let names = all.world.disk(host, LOG).names();
    let firsts = names.iter().filter(|it| it.starts_with('0')).filter_map(|it| it.split(['-', '.']).nth(1));
    firsts.filter_map(|it| u64::from_str_radix(it, 16).ok()).min().expect("it has files")
}

fn gaps_end(all: &mut Machines) -> Vec<u64> {
    all.status(ARCHIVE).gaps.iter().map(|gap| gap.end).collect()
}

#[test]
fn an_archive_says_which_records_it_has_missed_also_the_first_ones() {
    let ((mut all, _), mut gaps) = (founded([256 << 10, 256 << 10, u64::MAX]), Vec::new());
    for count in 1..=2 {
        all.run_for(secs(3));
        all.crash(ARCHIVE);
        let written = write(&mut all, 0, 200);
        let lines = journal::during(|| {
            comes_back(&mut all);
            gaps = all.status(ARCHIVE).gaps;
        });
        let kept = written.iter().copied().filter(|at| !gaps.iter().any(|gap| gap.contains(at)));
        assert_eq!((gaps.len(), read(&mut all, ARCHIVE, &written)), (count, kept.collect()));
        assert!(lines.iter().any(|it| it.contains("lacks records for good")), "{lines:?}");
    }
}

#[test]
fn an_archive_that_is_back_takes_what_a_voter_with_a_greater_keep_has() {
    let (mut all, _) = founded([256 << 10, 2 << 20, u64::MAX]);
    stays_away(&mut all, 90);
    comes_back(&mut all);
    assert_eq!(gaps_end(&mut all), [oldest(&all, 1)]);
}

/// A state of 512 KiB.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Heavy(String);

impl Fold for Heavy {
    type Record = ();
    const NAME: &'static str = "heavy";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, (): ()) -> Result<(), String> {
        self.0 = "x".repeat(512 << 10);
        Ok(())
    }

    fn decode(_: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

/// Its links carry three times the load.
#[test]
fn an_archive_that_is_back_misses_no_more_while_it_fetches_a_snapshot() {
    for missed in [62, 64, 68] {
        let (mut all, log) = founded([1 << 20, 1 << 20, u64::MAX]);
        let folded = log.clone();
        let _state = all.on(0, async move { folded.fold::<Heavy>().await.expect("it opens") });
        stays_away(&mut all, missed);
        let link = LinkConfig { rate: Some(6_300_000), ..LinkConfig::delay(MS) };
        (0..2).for_each(|host| all.world.set_links(host, ARCHIVE, &link));
        comes_back(&mut all);
        until_heard(&mut all, &log, ARCHIVE);
        all.run_for(50 * MS);
        let had = oldest(&all, 0);
        all.on(0, load(log, 40, 32 << 10, 128 * MS));
        all.run_for(secs(3));
        let ends = gaps_end(&mut all);
        assert!(matches!(ends[..], [end] if end <= had), "{missed}: {ends:?}, and the leader had {had}");
    }
}

/// All voters trim. Records come at 1 MB/s, and its links carry 3.
#[test]
fn a_new_archive_does_not_begin_in_a_file_that_is_about_to_go() {
    let (mut all, log) = founded([4 << 20, 12 << 20, 12 << 20]);
    all.on(0, load(log.clone(), 140, 128 << 10, Duration::ZERO));
    let link = LinkConfig { rate: Some(24_000_000), ..LinkConfig::delay(MS) };
    (0..3).for_each(|host| all.world.set_links(host, 3, &link));
    let more = all.begin(0, load(log, 48, 128 << 10, 128 * MS));
    all.open([3], |log| log.learner());
    all.end(&more);
    assert_eq!(Vec::from_iter(all.status(3).gaps.iter().map(|gap| gap.start)), [1]);
}

/// It has all records until then, or is catching up behind a BASE.
#[test]
fn a_learner_whose_disk_hangs_stops_no_other_log_on_the_disk_of_its_leader() {
    for before in [0, 16] {
        let mut all = Machines::new(&[""; 2]);
        all.open([0], |log| log.voters([id(0)]).keep(1 << 20));
        let (log, other) = (all.log(0), all.node(0).log("other").voters([id(0)]).keep(2 << 20));
        let other = all.on(0, async move { other.open().await.expect("it opens") });
        all.on(0, load(log.clone(), before, 128 << 10, Duration::ZERO));
        all.world.set_links(0, 1, &LinkConfig { rate: Some(8_000_000), ..LinkConfig::delay(MS) });
        all.open([1], |log| log.learner());
        all.world.eventually(secs(60), "it is listed", |_| log.status().members.len() == 2).unwrap();
        all.run_for(300 * MS);
        Disk::share(&[&all.world.disk(0, LOG), &all.world.disk(0, "node/net-logs/other")], 8 << 20);
        all.world.disk(1, LOG).stall();
        all.on(0, load(log, 44, 128 << 10, Duration::ZERO));
        all.on(0, load(other, 40, 128 << 10, Duration::ZERO));
    }
}

/// It waits some seconds for the voter that is down, and by then the other one has removed the records that it has named.
#[test]
fn an_archive_that_is_back_does_not_chase_the_oldest_file_of_a_voter() {
    let (mut all, log) = founded([1 << 20, 24 << 20, 1 << 20]);
    all.open([3], |log| log.learner());
    all.append(3);
    all.run_for(secs(3));
    [2, 3].into_iter().for_each(|host| all.crash(host));
    all.run_for(secs(40));
    all.on(0, load(log.clone(), 64, 512 << 10, Duration::ZERO));
    all.run_for(secs(3));
    all.start(3);
    all.open([3], |log| log.learner());
    until_heard(&mut all, &log, 3);
    let had = oldest(&all, 0);
    all.on(0, load(log, 120, 512 << 10, 240 * MS));
    let gaps = all.status(3).gaps;
    assert!(matches!(&gaps[..], [gap] if gap.end <= had), "{gaps:?}, and the leader had {had}");
}
