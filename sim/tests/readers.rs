//! The state of the application stays its own: beside readers that keep everything, newer programs and larger states.

use std::time::Duration;

use net_proto::storage::StoreOp;
use net_sdk::fold::{Fold, Folded, Old};
use net_sim::plan::DiskFault;

use crate::common::machines::Machines;
use crate::common::tally::KEEP;
use crate::common::{MS, secs};
use crate::lifetime::{LOG, open};
use crate::neighbours::{restart, write};

/// Counts records, but version 1 refuses short ones. It reads the snapshots of older versions only.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
pub struct Program<const VERSION: u8>(u64);

impl<const VERSION: u8> Fold for Program<VERSION> {
    type Record = usize;
    const NAME: &'static str = "program";
    const VERSION: u8 = VERSION;

    fn apply(&mut self, _: u64, _: Duration, len: usize) -> Result<(), String> {
        (VERSION > 1 || len > 9).then(|| self.0 += 1).ok_or_else(|| "it is short".into())
    }

    fn decode(record: &[u8]) -> Result<usize, String> {
        Ok(record.len())
    }

    fn migrate(old: Old<'_>) -> Option<Self> {
        old.read().filter(|_| old.version() < VERSION)
    }
}

/// Three voters, a reader that keeps everything, and one that keeps so much.
fn five(keep: u64) -> Machines {
    let mut all = Machines::new(&[""; 5]);
    all.open(0..3, |log| log.keep(KEEP));
    all.open([3], |log| log.learner());
    all.open([4], |log| log.learner().keep(keep));
    all
}

/// Appends 100 records. Whether a voter has removed any of them soon afterwards.
fn trims(all: &mut Machines) -> bool {
    let files = |all: &Machines| all.world.disk(0, LOG).names().into_iter().filter(|it| it.starts_with('0'));
    let newest = files(all).max();
    write(all, 100, 5 * MS);
    all.run_for(secs(20));
    files(all).min() > newest
}

fn count<const V: u8>(all: &mut Machines, host: u32, fold: Folded<Program<V>>) -> u64 {
    let log = all.log(host);
    all.on(host, async move { fold.through(log.latest().await.unwrap()).await.unwrap().0 })
}

#[test]
fn a_newer_reader_does_not_take_the_state_from_an_application_that_is_away() {
    let mut all = five(KEEP);
    let _both = (open::<Program<1>>(&mut all, 4).unwrap(), open::<Program<2>>(&mut all, 3).unwrap());
    assert!(trims(&mut all));
    all.crash(4);
    assert!(!trims(&mut all));
    restart(&mut all, 4);
    let again = open::<Program<1>>(&mut all, 4).unwrap();
    assert_eq!(count(&mut all, 4, again), 200);
}

#[test]
fn nor_does_an_older_one() {
    let mut all = five(u64::MAX);
    let (new, _old) = (open::<Program<2>>(&mut all, 4).unwrap(), open::<Program<1>>(&mut all, 3).unwrap());
    all.append(0);
    assert!(!trims(&mut all));
    all.world.partition(&[4], &[0, 1, 2, 3], true);
    assert!(!trims(&mut all));
    all.world.partition(&[4], &[0, 1, 2, 3], false);
    assert_eq!(count(&mut all, 4, new), 201);
}

/// Has a MiB from its first record on, so the snapshots of other folds are rare.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Large(String);

impl Fold for Large {
    type Record = ();
    const NAME: &'static str = "large";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, (): ()) -> Result<(), String> {
        if self.0.is_empty() {
            self.0 = "x".repeat(1 << 20);
        }
        Ok(())
    }

    fn decode(_: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn an_older_program_beside_a_large_state_can_lose_either_of_its_files() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.keep(KEEP));
    let _newer = (open::<Large>(&mut all, 0).unwrap(), open::<Program<2>>(&mut all, 0).unwrap());
    let _older = [1, 2].map(|host| open::<Program<1>>(&mut all, host).unwrap());
    write(&mut all, 450, 5 * MS);
    all.run_for(secs(2));
    for (host, file) in [(1, "0"), (2, "1")] {
        all.world.disk(host, format!("{LOG}/fold-program")).put(file, b"damaged");
        restart(&mut all, host);
    }
    for host in [1, 2] {
        let again = open::<Program<1>>(&mut all, host).unwrap();
        assert_eq!(count(&mut all, host, again), 450);
    }
}

#[test]
fn a_closed_fold_that_has_lost_the_file_for_others_keeps_its_records() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.replicas(1).keep(KEEP));
    let (_large, closed) = (open::<Large>(&mut all, 0).unwrap(), open::<Program<1>>(&mut all, 0).unwrap());
    write(&mut all, 20, MS);
    all.on(0, async move { closed.close().await });
    all.run_for(secs(2));
    let folder = all.world.disk(0, format!("{LOG}/snapshots"));
    let file = folder.names().into_iter().find(|name| name.contains("program")).unwrap();
    folder.hold().run(StoreOp::Remove { file }).unwrap();
    restart(&mut all, 0);
    let _large = open::<Large>(&mut all, 0).unwrap();
    write(&mut all, 400, MS);
    // Else it would find them in memory.
    restart(&mut all, 0);
    let again = open::<Program<1>>(&mut all, 0).unwrap();
    assert_eq!(count(&mut all, 0, again), 420);
}

#[test]
fn a_fetch_that_the_own_snapshot_overtakes_leaves_no_file() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.keep(KEEP));
    let _both = [0, 1].map(|host| open::<Large>(&mut all, host).unwrap());
    let [own, shared] = ["fold-large", "snapshots"].map(|it| all.world.disk(0, format!("{LOG}/{it}")));
    for round in 0..8 {
        own.worsen(0, &DiskFault::Slow(2 * round * MS));
        write(&mut all, 130, MS);
        all.run_for(secs(1));
        assert_eq!(shared.names().len(), 1, "{:?}", shared.names());
    }
}
