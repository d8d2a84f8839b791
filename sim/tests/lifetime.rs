//! What happens to a log over the years: it gets a second model, a release is taken back, and its history grows.

use std::time::Duration;

use net_sdk::channel::Item;
use net_sdk::db::NetDb;
use net_sdk::fold::{Fold, FoldError, Folded, Old, encode};
use net_sdk::log::{Entry, Start, WhenFull};
use net_sdk::{Log, rt};
use net_sim::LinkConfig;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::tally::KEEP;
use crate::common::{MS, secs, warnings};

/// A new kind of record, which adds 50.
const NEW: &[u8] = b"new";
pub const LOG: &str = "node/net-logs/orders";

/// In postcard it is a task that was created.
#[derive(Serialize, Deserialize)]
enum Account {
    Opened(String),
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Books<const N: usize>(Vec<String>);

impl<const N: usize> Fold for Books<N> {
    type Record = Account;
    const NAME: &'static str = ["a", "b", "c", "d"][N];
    const FAMILY: &'static str = ["", "book", "books", "books"][N];
    const VERSION: u8 = 1;
    fn apply(&mut self, _: u64, _: Duration, Account::Opened(owner): Account) -> Result<(), String> {
        self.0.push(owner);
        Ok(())
    }
}

async fn owners<const N: usize>(log: &Log) -> Vec<String> {
    let state = log.fold::<Books<N>>().await.unwrap().read().await.unwrap();
    assert_eq!(state.skipped().count(), 0);
    state.0.clone()
}

/// The log of an only voter.
fn alone(keep: Option<u64>) -> Machines {
    let mut all = Machines::new(&[""]);
    all.open([0], move |log| keep.into_iter().fold(log.replicas(1), |log, keep| log.keep(keep)));
    all
}

#[test]
fn a_fold_gets_only_the_records_of_its_family() {
    let mut all = alone(None);
    let log = all.log(0);
    all.on(0, async move {
        let (db, books) = (NetDb::on(&log).await.unwrap(), log.fold::<Books<2>>().await.unwrap());
        let mut each = books.watch(|it| it.0.concat()).each().await.unwrap();
        db.tasks().create("water the plants").await.unwrap();
        log.append(encode::<Books<1>>(&Account::Opened("Ada".into())).unwrap()).unwrap();
        let last = books.append(&Account::Opened("Bo".into())).unwrap().await.unwrap();
        let state = db.fold().after(last).await.unwrap();
        assert_eq!((state.tasks.len(), state.skipped().count()), (1, 0));
        assert_eq!([each.next().await.unwrap(), each.next().await.unwrap()], ["", "Bo"]);
        assert_eq!([owners::<1>(&log).await, owners::<3>(&log).await], [["Ada"], ["Bo"]]);

        db.fold().close().await;
        let _db = NetDb::on(&log).await.unwrap();
        let careless = log.fold::<Books<0>>().await.unwrap();
        let refused = careless.append(&Account::Opened("Cy".into())).map(drop).unwrap_err().to_string();
        assert!(refused.contains("`netdb` and `a`") && refused.contains("`FAMILY`"), "{refused}");
    });
}

/// Version `V` reads snapshots up to version `READS`. The second one has lifted a limit, and reads [`NEW`].
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Stock<const V: u8, const READS: u8>(pub u64);

impl<const V: u8, const READS: u8> Fold for Stock<V, READS> {
    type Record = (i64, String);
    const NAME: &'static str = "stock";
    const VERSION: u8 = V;
    fn apply(&mut self, _: u64, _: Duration, (more, _): Self::Record) -> Result<(), String> {
        if V == 1 && more > 100 {
            return Err("that is too much at a time".into());
        }
        self.0 = self.0.checked_add_signed(more).ok_or("there are not so many")?;
        Ok(())
    }
    fn decode(record: &[u8]) -> Result<Self::Record, String> {
        if V > 1 && record == NEW {
            return Ok((50, String::new()));
        }
        net_shell::log::record_value(1, 0, record).map_err(|why| why.to_string())
    }
    fn migrate(old: Old<'_>) -> Option<Self> {
        old.read().filter(|_| old.version() <= READS)
    }
}

pub type First = Stock<1, 1>;
pub type Second = Stock<2, 2>;
const NEWER: FoldError = FoldError::Version { name: "stock", found: 2, own: 1 };

pub fn open<F: Fold>(all: &mut Machines, host: u32) -> Result<Folded<F>, FoldError> {
    let log = all.log(host);
    all.on(host, async move {
        log.latest().await?;
        log.fold().await
    })
}

pub fn restart<F: Fold>(all: &mut Machines, host: u32) -> Result<Folded<F>, FoldError> {
    all.crash(host);
    all.start(host);
    all.open([host], |log| log.keep(KEEP));
    open(all, host)
}

pub fn write(all: &mut Machines, count: u32, more: i64) {
    let (log, record) = (all.log(0), encode::<First>(&(more, "x".repeat(16 << 10))).unwrap());
    all.on(0, async move {
        for _ in 0..count {
            log.append(&record).expect("room").await.expect("it is committed");
            rt::sleep(20 * MS).await;
        }
    });
    all.run_for(secs(2));
}

async fn kept(log: &Log) -> u64 {
    let Ok(Entry::Record(first)) = log.tail(Start::Oldest).next().await else { panic!("it has none") };
    log.last() + 1 - first.position
}

/// Three members that have trimmed, and count 20.
pub fn three() -> (Machines, [Folded<First>; 3]) {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.keep(KEEP));
    let folds = [0, 1, 2].map(|host| open(&mut all, host).unwrap());
    write(&mut all, 20, 1);
    (all, folds)
}

#[test]
fn a_refused_record_does_not_keep_an_update_from_being_taken_back() {
    // If it is cut off, only its own member has the newer snapshot.
    for is_cut_off in [false, true] {
        let (mut all, [_first, _second, third]) = three();
        let log = all.log(2);
        all.world.partition(&[2], &[0, 1, 3], is_cut_off);
        all.on(2, async move {
            third.close().await;
            log.fold::<Second>().await.unwrap().close().await;
        });
        write(&mut all, if is_cut_off { 10 } else { 0 }, 0);
        all.world.partition(&[2], &[0, 1, 3], false);
        all.run_for(secs(10));
        write(&mut all, 1, -1_000);
        write(&mut all, 40, 1);
        all.run_for(secs(20));
        write(&mut all, 10, 1);
        // Also so that it has no records in memory.
        let (old, log) = (restart::<First>(&mut all, 2).unwrap(), all.log(2));
        assert_eq!(all.on(2, async move { old.read().await.unwrap().0 }), 70);
        assert!(all.on(2, async move { kept(&log).await }) < 30, "cut off: {is_cut_off}");
    }
}

#[test]
fn an_update_is_not_taken_back_while_its_member_runs_is_away_or_starts() {
    for (keep, is_away) in [(16 * KEEP, false), (KEEP, true)] {
        let (mut all, _old) = three();
        let start = |all: &mut Machines| {
            all.start(2);
            all.open([2], |log| log.keep(keep));
        };
        let go_on = |all: &mut Machines| {
            write(all, 20, 0);
            all.run_for(secs(25));
        };
        all.crash(2);
        start(&mut all);
        let _new = open::<Second>(&mut all, 2).unwrap();
        all.run_for(secs(2));
        write(&mut all, 1, 1_000);
        if is_away {
            all.crash(2);
            go_on(&mut all);
            start(&mut all);
        }
        go_on(&mut all);
        write(&mut all, 20, 0);
        let updated = restart::<Second>(&mut all, 0).unwrap();
        assert_eq!(all.on(0, async move { updated.read().await.unwrap().0 }), 1_020, "away: {is_away}");
    }
}

#[test]
fn the_old_program_opens_at_its_first_start_also_on_a_log_at_rest_and_beside_a_newer_reader() {
    let (mut all, _old) = three();
    let new = restart::<Second>(&mut all, 2).unwrap();
    all.open([3], |log| log.learner());
    let _reader = open::<Second>(&mut all, 3).unwrap();
    write(&mut all, 20, 1);
    write(&mut all, 1, 1_000);
    all.on(2, async move { new.close().await });
    let old = restart::<First>(&mut all, 2).unwrap();
    assert_eq!(all.on(2, async move { old.read().await.unwrap().0 }), 40);

    all.run_for(secs(1));
    let again = restart::<Second>(&mut all, 2).unwrap();
    assert_eq!(all.on(2, async move { again.read().await.unwrap().0 }), 40, "what was undone stays so");
}

#[test]
fn a_member_that_goes_back_waits_for_the_next_one() {
    let (mut all, _old) = three();
    let [new, _other] = [1, 2].map(|host| restart::<Second>(&mut all, host).unwrap());
    write(&mut all, 20, 1);
    all.on(1, async move { new.close().await });
    all.crash(1);
    all.start(1);
    all.open([1], |log| log.keep(KEEP));
    let log = all.log(1);
    let first = all.begin(1, async move { log.fold::<First>().await?.read().await.map(|it| it.0) });
    all.run_for(secs(60));
    let _second = restart::<First>(&mut all, 2).unwrap();
    assert_eq!(all.end(&first), Ok(40));
}

#[test]
fn the_others_hear_of_an_update_of_a_member_that_had_no_snapshot() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.keep(KEEP));
    let _old = [0, 1].map(|host| open::<First>(&mut all, host).unwrap());
    write(&mut all, 1, 1);
    let _new = open::<Second>(&mut all, 2).unwrap();
    write(&mut all, 1, 1_000);
    all.crash(2);
    write(&mut all, 40, 0);
    let updated = restart::<Second>(&mut all, 0).unwrap();
    assert_eq!(all.on(0, async move { updated.read().await.unwrap().0 }), 1_001);
}

#[test]
fn a_voter_that_takes_minutes_to_catch_up_keeps_its_update() {
    let (mut all, _old) = three();
    crate::holes::elect(&mut all, 0);
    let _new = restart::<Second>(&mut all, 2).unwrap();
    write(&mut all, 10, 0);
    all.crash(2);
    [(250, 0), (1, 1_000), (30, 0)].into_iter().for_each(|(count, more)| write(&mut all, count, more));
    let slow = LinkConfig::delay(5 * MS).with_rate(300_000, 10_000);
    (0..2).for_each(|host| all.world.set_links(host, 2, &slow));
    all.start(2);
    all.open([2], |log| log.keep(KEEP));
    all.run_for(secs(90));
    let updated = restart::<Second>(&mut all, 1).unwrap();
    assert_eq!(all.on(1, async move { updated.read().await.unwrap().0 }), 1_020);
}

/// Member 0 cannot read a record, and 1 goes back behind it.
#[test]
fn an_update_gives_up_no_record_for_the_snapshot_of_a_member_that_lacks_it() {
    let (mut all, _old) = three();
    write(&mut all, 1, -1_000);
    let new = restart::<Second>(&mut all, 1).unwrap();
    all.on(1, async move {
        let position = new.log().append(NEW).unwrap().await.unwrap();
        drop(new.after(position).await.unwrap());
        new.close().await;
    });
    let _back = restart::<Stock<1, 2>>(&mut all, 1).unwrap();
    write(&mut all, 40, 0);
    let _short = restart::<Second>(&mut all, 0).unwrap();
    write(&mut all, 5, 0);
    let whole = restart::<Second>(&mut all, 1).unwrap();
    assert_eq!(all.on(1, async move { whole.read().await.unwrap().0 }), 70);
}

#[test]
fn to_take_an_update_back_needs_no_more_room_than_usual() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.keep(16 * KEEP).when_full(WhenFull::Trim));
    for host in 0..3 {
        let new = open::<Second>(&mut all, host).unwrap();
        write(&mut all, 1, 1);
        all.on(host, async move { new.close().await });
        all.world.disk(host, LOG).resize(4 * KEEP);
    }
    let _old = [0, 1, 2].map(|host| open::<Stock<1, 2>>(&mut all, host).unwrap());
    write(&mut all, 100, 1);
}

#[test]
fn an_update_of_all_is_taken_back_by_a_program_that_reads_its_state_and_others_say_so() {
    let (mut all, _old) = three();
    let _new = [0, 1, 2].map(|host| restart::<Second>(&mut all, host).unwrap());
    write(&mut all, 20, 1);
    for host in 0..3 {
        assert_eq!(restart::<First>(&mut all, host).err(), Some(NEWER));
        let old = restart::<Stock<1, 2>>(&mut all, host).unwrap();
        assert_eq!(all.on(host, async move { old.read().await.unwrap().0 }), 40);
    }
}

#[test]
fn so_does_an_old_member_that_has_missed_records_beside_an_updated_one() {
    let (mut all, [_first, second, _]) = three();
    let _new = restart::<Second>(&mut all, 2).unwrap();
    all.world.partition(&[1], &[0, 2, 3], true);
    write(&mut all, 80, 1);
    all.world.partition(&[1], &[0, 2, 3], false);
    let log = all.log(1);
    assert_eq!(all.on(1, async move { second.through(log.latest().await?).await.map(drop) }), Err(NEWER));
}

#[test]
fn a_channel_does_not_read_all_history_of_a_log_that_keeps_everything() {
    let mut all = alone(None);
    let open = |all: &mut Machines, events| {
        let opening = all.node(0).channel("plant").keep(events, 1 << 20).on(&all.log(0));
        all.on(0, async { opening.open().await.unwrap() })
    };
    let (plant, log) = (open(&mut all, 1), all.log(0));
    all.on(0, async move {
        plant.publish_bytes("plant", *b"first").unwrap();
        plant.publish_bytes("plant", *b"second").unwrap();
        for _ in 0..69 {
            log.append(vec![7; 1_000_000]).unwrap().await.unwrap();
        }
        rt::sleep(secs(2)).await;
    });
    // With other limits it has to.
    for (events, oldest, reads_all) in [(1, "second", false), (2, "first", true)] {
        all.crash(0);
        all.start(0);
        all.open([0], |log| log);
        all.log(0);
        let before = all.world.disk_operations(0);
        let _plant = open(&mut all, events);
        let operations = all.world.disk_operations(0) - before;
        assert_eq!(operations > 25, reads_all, "{operations}");
        let subscribing = all.node(0).subscribe("plant").last(events as u32);
        let item = all.on(0, async {
            let mut items = subscribing.await.unwrap();
            assert!(matches!(items.next().await, Some(Item::Joined { .. })));
            items.next().await
        });
        assert!(matches!(item, Some(Item::Event(event)) if event.bytes == oldest));
    }
}

#[test]
fn zeros_that_are_written_ahead_take_little_of_what_a_log_keeps() {
    let mut all = alone(Some(4 << 20));
    let log = all.log(0);
    all.on(0, async move {
        for count in 1..200 {
            log.append([7; 32 << 10]).unwrap().await.unwrap();
            assert!(count % 8 != 0 || kept(&log).await >= count.min(115), "of {count}");
        }
    });
}

#[test]
fn both_others_warn_of_a_voter_that_stays_away() {
    let (mut all, _folds) = three();
    all.crash(2);
    let [early, late] = [55, 15].map(|time| warnings::with("stays away", || all.run_for(secs(time))));
    assert_eq!((early.len(), late.len()), (0, 2));
    assert!(late[0].contains(&format!("voter={}", id(2))), "{late:?}");
}

#[test]
fn all_warn_of_a_node_that_was_named_for_a_vote_and_never_comes() {
    let (mut all, _folds) = three();
    let log = all.log(0);
    let outcome =
        all.on(0, async move { net_sdk::rt::timeout(secs(5), log.members([0, 1, 9].map(id))).await });
    assert!(outcome.is_err(), "it is given up");
    let [early, late] =
        [45, 20].map(|time| warnings::with("is to vote stays away", || all.run_for(secs(time))));
    assert_eq!((early.len(), late.len()), (0, 3));
    assert!(late[0].contains(&format!("node={}", id(9))), "{late:?}");
}
