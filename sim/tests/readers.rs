//! The state of a reader that keeps everything does not stand in for that of the application.

use std::time::Duration;

use net_sdk::fold::{Fold, Folded, Old};

use crate::common::machines::Machines;
use crate::common::tally::KEEP;
use crate::common::{MS, secs};
use crate::lifetime::{LOG, open};
use crate::mended::names;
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
    let files = |all: &Machines| names(&all.world.disk(0, LOG)).into_iter().filter(|it| it.starts_with('0'));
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
