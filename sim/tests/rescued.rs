//! A record that all voters have lost lives on in the states that have applied it, and other members get those.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use net_proto::storage::StoreOp;
use net_sdk::channel::Item;
use net_sdk::db::NetDb;
use net_sdk::fold::{Fold, FoldError, Folded, Old};
use net_sdk::log::Gone;
use net_sdk::{Channel, rt};
use net_sim::plan::DiskFault;

use crate::common::machines::{Later, Machines, id};
use crate::common::tally::{KEEP, Tally};
use crate::common::{MS, secs, warnings};
use crate::holes::{damage, members, put, restart_damaged};
use crate::mended::{LOG, SNAPSHOTS, write};

const OWN: &str = "node/net-logs/orders/fold-count";

fn begin_fold<F: Fold>(all: &mut Machines, host: u32) -> Later<Result<Folded<F>, FoldError>> {
    let log = all.log(host);
    all.begin(host, async move { log.fold::<F>().await })
}

fn fold<F: Fold>(all: &mut Machines, host: u32) -> Result<Folded<F>, FoldError> {
    let later = begin_fold(all, host);
    all.end(&later)
}

fn latest<F: Fold>(all: &mut Machines, host: u32, state: &Folded<F>) -> Result<F, FoldError> {
    let (log, state) = (all.log(host), state.clone());
    all.on(host, async move { state.through(log.latest().await.unwrap()).await.map(|it| F::clone(&it)) })
}

fn close<F: Fold>(all: &mut Machines, host: u32, state: Folded<F>) {
    all.on(host, async move { drop(state) });
    all.run_for(secs(2));
}

/// Machine 0 is the only voter. It has lost `lost`, the fourth of seven appends, but its state has had them all.
fn only_voter_with<F: Fold>(
    seed: u64,
    machines: usize,
    lost: &'static [&'static str],
) -> (Machines, Folded<F>) {
    let mut all = Machines::seeded(seed, &vec![""; machines], |_, _| MS);
    all.open([0], |log| log.voters([id(0)]));
    let state = fold::<F>(&mut all, 0).expect("it opens");
    (0..3).for_each(|_| _ = put(&mut all, 0, "before"));
    let log = all.log(0);
    all.on(0, async move { log.append_all(lost).unwrap().await.unwrap() });
    (0..3).for_each(|_| _ = put(&mut all, 0, "behind"));
    latest(&mut all, 0, &state).unwrap();
    close(&mut all, 0, state);
    restart_damaged(&mut all, 0, &lost[..1]);
    let state = fold(&mut all, 0).expect("it has a snapshot of its own");
    (all, state)
}

fn only_voter<F: Fold>(machines: usize) -> (Machines, Folded<F>) {
    only_voter_with(1, machines, &["the first"])
}

/// How many records the state has when it is up to date.
fn count<const CAN_MISS: bool>(all: &mut Machines, host: u32, state: &Folded<Tally<CAN_MISS>>) -> u64 {
    latest(all, host, state).expect("it has all").0
}

fn has_snapshot(all: &Machines, host: u32) -> bool {
    let disk = all.world.disk(host, SNAPSHOTS);
    disk.names().iter().filter_map(|file| disk.content(file)).any(|bytes| !bytes.is_empty())
}

fn a_new_member_gets_the_whole_state<const CAN_MISS: bool>() {
    for keep in [u64::MAX, 64 * KEEP] {
        let (mut all, _theirs) = only_voter::<Tally<CAN_MISS>>(2);
        assert!(!has_snapshot(&all, 0));
        all.open([1], |log| log.voters([id(0)]).keep(keep));
        let state = fold::<Tally<CAN_MISS>>(&mut all, 1).expect("it opens");
        members(&mut all, 1, &[1]);
        all.crash(0);
        write(&mut all, 1, 1);
        assert_eq!(count(&mut all, 1, &state), 8);
    }
}

#[test]
fn a_new_member_gets_a_state_that_needs_all_records() {
    a_new_member_gets_the_whole_state::<false>();
}

#[test]
fn and_one_that_could_miss_some() {
    a_new_member_gets_the_whole_state::<true>();
}

#[test]
fn it_does_while_records_keep_coming() {
    let (mut all, theirs) = only_voter::<Tally<true>>(2);
    let log = all.log(0);
    let writing = all.begin(0, async move {
        for _ in 0..3_000 {
            log.append("more").unwrap().await.unwrap();
            rt::sleep(secs(1) / 500).await;
        }
    });
    all.open([1], |log| log.learner());
    let state = fold::<Tally<true>>(&mut all, 1).expect("it opens");
    assert!(writing.lock().unwrap().is_none());
    all.end(&writing);
    assert_eq!([count(&mut all, 0, &theirs), count(&mut all, 1, &state)], [3_007; 2]);
}

#[test]
fn a_state_warns_if_it_has_missed_records_and_the_snapshot_with_those_lacks_one_that_it_has() {
    let (mut all, whole) = only_voter::<Tally<true>>(2);
    close(&mut all, 0, whole);
    all.open([1], |log| log.voters([id(0)]).keep(KEEP));
    let short = fold::<Tally<true>>(&mut all, 1).expect("it opens");
    members(&mut all, 1, &[1]);
    all.crash(0);
    write(&mut all, 1, 400);
    all.run_for(secs(5));
    assert_eq!(count(&mut all, 1, &short), 406);
    all.start(0);
    let warned = warnings::with("gives up records", || {
        all.open([0], |log| log.learner());
        let state = fold::<Tally<true>>(&mut all, 0).expect("it opens");
        assert_eq!(count(&mut all, 0, &state), 406);
    });
    assert_eq!(warned.len(), 1);
}

#[test]
fn members_that_all_lack_the_record_do_not_wait_for_each_other() {
    let (mut all, theirs) = only_voter::<Tally<false>>(3);
    all.on(0, async move { drop(theirs) });
    all.open(1..3, |log| log.learner());
    all.run_for(secs(15));
    let opening = [1, 2].map(|host| begin_fold::<Tally<false>>(&mut all, host));
    all.run_for(secs(10));
    for later in opening {
        assert!(matches!(*later.lock().unwrap(), Some(Err(FoldError::Gap { .. }))));
    }
}

#[test]
fn a_state_that_has_skipped_the_record_is_not_passed_on() {
    let (mut all, theirs) = only_voter::<Tally<true>>(3);
    all.on(0, async move { drop(theirs) });
    all.open(1..3, |log| log.learner());
    all.run_for(secs(15));
    let short = fold::<Tally<true>>(&mut all, 1).expect("it opens");
    assert_eq!(count(&mut all, 1, &short), 6);
    // It is the only one to be asked.
    let other = fold::<Tally<true>>(&mut all, 2).expect("it opens");
    assert_eq!(count(&mut all, 2, &other), 6);
    assert!((0..3).all(|host| !has_snapshot(&all, host)));
}

#[test]
fn a_learner_that_dies_while_it_is_asked_is_waited_for_only_ten_seconds() {
    let (mut all, theirs) = only_voter::<Tally<false>>(3);
    all.open(1..3, |log| log.voters([id(0)]));
    members(&mut all, 0, &[1]);
    all.run_for(secs(15));
    all.world.disk(0, SNAPSHOTS).worsen(0, &DiskFault::Slow(secs(3_600)));
    let opening = begin_fold::<Tally<false>>(&mut all, 1);
    all.run_for(secs(20));
    assert!(opening.lock().unwrap().is_none(), "the snapshot is being written");
    std::mem::forget(theirs);
    all.crash(0);
    all.run_for(secs(10));
    assert!(opening.lock().unwrap().is_none(), "it may be back in a moment");
    all.run_for(secs(10));
    assert!(matches!(*opening.lock().unwrap(), Some(Err(FoldError::Gap { .. }))));
}

fn plant(all: &mut Machines, host: u32) -> Channel {
    let opening = all.node(host).channel("plant/*").on(&all.log(host));
    all.on(host, async { opening.open().await.expect("it opens") })
}

#[test]
fn a_name_opens_on_a_new_member_with_the_event_that_is_lost_and_outlives_the_old_one() {
    const EVENTS: [&str; 4] = ["one", "the second", "three", "four"];
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]));
    let old = plant(&mut all, 0);
    let old = all.on(0, async {
        for text in EVENTS {
            old.publish_bytes("plant/7", text).unwrap();
            old.stored().await.unwrap();
        }
        old
    });
    // It has them only on its disk from now on.
    write(&mut all, 0, 600);
    damage(&mut all, 0, b"the second");
    all.open([1], |log| log.voters([id(0)]));
    let new = plant(&mut all, 1);
    members(&mut all, 1, &[1]);
    std::mem::forget((old, new));
    (0..2).for_each(|host| all.crash(host));
    all.start(1);
    all.open([1], |log| log);
    let _plant = plant(&mut all, 1);
    let node = all.node(1);
    all.on(1, async move {
        let mut items = node.subscribe("plant/*").last(10).await.expect("it subscribes");
        for text in EVENTS {
            let event = loop {
                match items.next().await.expect("it goes on") {
                    Item::Event(event) => break event,
                    item => assert!(!matches!(item, Item::Lost { .. }), "{item:?}"),
                }
            };
            assert_eq!(event.bytes, text);
        }
    });
}

/// Counts records; it refuses those that begin with `no`, and cannot read those that begin with `other`.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Picky<const CAN_MISS: bool>(u64);

impl<const CAN_MISS: bool> Fold for Picky<CAN_MISS> {
    type Record = bool;
    const NAME: &'static str = "count";
    const VERSION: u8 = 1;
    fn apply(&mut self, _: u64, _: Duration, is_good: bool) -> Result<(), String> {
        is_good.then(|| self.0 += 1).ok_or("there are not so many".into())
    }
    fn decode(record: &[u8]) -> Result<bool, String> {
        if record.starts_with(b"other") {
            Err("of another fold".into())
        } else {
            Ok(!record.starts_with(b"no"))
        }
    }
    fn can_miss(&self, _: &Range<u64>, _: Gone) -> bool {
        CAN_MISS
    }
}

fn new_member_counts<const CAN_MISS: bool>(lost: &'static [&'static str]) -> (u64, Result<u64, FoldError>) {
    let (mut all, theirs) = only_voter_with::<Picky<CAN_MISS>>(1, 2, lost);
    all.open([1], |log| log.learner());
    let new = fold::<Picky<CAN_MISS>>(&mut all, 1).and_then(|it| latest(&mut all, 1, &it)).map(|it| it.0);
    (latest(&mut all, 0, &theirs).unwrap().0, new)
}

#[test]
fn a_state_is_whole_though_it_refused_the_lost_record_or_could_not_read_it() {
    assert_eq!(new_member_counts::<false>(&["no such item"]), (6, Ok(6)));
    assert_eq!(new_member_counts::<false>(&["other fold's"]), (6, Ok(6)));
    assert_eq!(new_member_counts::<true>(&["the first", "two", "three", "no such item"]), (9, Ok(9)));
}

/// Two folds share the log. The lost record is one that this state has applied.
#[test]
fn a_whole_state_is_given_on_a_log_that_it_has_long_shared_with_another_fold() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]));
    let state = fold::<Picky<false>>(&mut all, 0).unwrap();
    for text in ["other", "the first", "other"] {
        put(&mut all, 0, text);
    }
    let log = all.log(0);
    all.on(0, async move { log.append_all(&["own", "other"].repeat(1_100)).unwrap().await.unwrap() });
    latest(&mut all, 0, &state).unwrap();
    close(&mut all, 0, state);
    restart_damaged(&mut all, 0, &["the first"]);
    let theirs = fold::<Picky<false>>(&mut all, 0).unwrap();
    assert_eq!(latest(&mut all, 0, &theirs).unwrap().0, 1_101);
    all.open([1], |log| log.learner());
    let new = fold::<Picky<false>>(&mut all, 1).and_then(|it| latest(&mut all, 1, &it));
    assert_eq!(new.map(|it| it.0), Ok(1_101));
}

/// The voter takes some seconds for its snapshot, and is not heard for three of them.
fn with_a_cut() -> Result<u64, FoldError> {
    let (mut all, _theirs) = only_voter::<Tally<true>>(2);
    all.open([1], |log| log.learner());
    all.log(1);
    all.run_for(secs(15));
    all.world.disk(0, SNAPSHOTS).delay_next(secs(8));
    let opening = begin_fold::<Tally<true>>(&mut all, 1);
    all.run_for(secs(1));
    assert!(opening.lock().unwrap().is_none());
    all.world.partition(&[0], &[1], true);
    all.run_for(secs(3));
    all.world.partition(&[0], &[1], false);
    all.end(&opening).and_then(|it| latest(&mut all, 1, &it)).map(|it| it.0)
}

#[test]
fn a_voter_that_was_silent_for_a_moment_is_asked_again() {
    assert_eq!(with_a_cut(), Ok(7));
}

/// The voter is killed while it makes the snapshot, and is back at once with its state open.
#[test]
fn a_voter_that_restarts_while_it_is_asked_is_asked_again() {
    let (mut all, theirs) = only_voter::<Tally<true>>(2);
    all.open([1], |log| log.learner());
    all.log(1);
    all.run_for(secs(15));
    all.world.disk(0, SNAPSHOTS).delay_next(secs(3));
    let opening = begin_fold::<Tally<true>>(&mut all, 1);
    all.run_for(secs(1));
    std::mem::forget(theirs);
    all.crash(0);
    all.world.partition(&[0], &[1], true);
    all.run_for(secs(3));
    all.start(0);
    all.open([0], |log| log);
    let _theirs = fold::<Tally<true>>(&mut all, 0).unwrap();
    all.run_for(secs(1));
    all.world.partition(&[0], &[1], false);
    assert_eq!(all.end(&opening).and_then(|it| latest(&mut all, 1, &it)).map(|it| it.0), Ok(7));
}

#[test]
fn one_failed_write_of_the_snapshot_is_no_refusal() {
    let (mut all, _theirs) = only_voter::<Tally<true>>(2);
    all.open([1], |log| log.learner());
    all.log(1);
    all.run_for(secs(15));
    all.world.disk(0, SNAPSHOTS).worsen(0, &DiskFault::Errors(1_000_000));
    let opening = begin_fold::<Tally<true>>(&mut all, 1);
    all.run_for(500 * MS);
    all.world.disk(0, SNAPSHOTS).mend(0);
    let state = all.end(&opening).unwrap();
    all.run_for(secs(30));
    assert_eq!(latest(&mut all, 1, &state).map(|it| it.0), Ok(7));
}

/// All three voters have lost the record; machine 0 has a snapshot of its own with it. Each program opens the fold right behind the log.
fn all_restart(seed: u64, late: Duration) -> [u64; 3] {
    let mut all = Machines::seeded(seed, &[""; 3], |_, _| 5 * MS);
    let voters = [0, 1, 2].map(id);
    all.open(0..3, |log| log.voters(voters));
    let whole = fold::<Tally<true>>(&mut all, 0).unwrap();
    for text in ["before", "the first", "behind"] {
        put(&mut all, 0, text);
    }
    latest(&mut all, 0, &whole).unwrap();
    close(&mut all, 0, whole);
    for host in 0..3 {
        all.crash(host);
        damage(&mut all, host, b"the first");
    }
    let program = |all: &mut Machines, host| {
        all.start(host);
        let node = all.node(host);
        all.begin(host, async move {
            let log = node.log("orders").open().await.unwrap();
            let state = log.fold::<Tally<true>>().await.unwrap();
            let count = state.through(log.latest().await.unwrap()).await.unwrap().0;
            (count, state)
        })
    };
    let [second, third] = [1, 2].map(|host| program(&mut all, host));
    all.run_for(late);
    let first = program(&mut all, 0);
    let ends = [first, second, third].map(|later| all.end(&later));
    let counts = [0, 1, 2].map(|n| ends[n].0);
    std::mem::forget(ends);
    counts
}

#[test]
fn a_voter_that_is_waited_for_gets_the_time_to_open_its_state() {
    let found = [1, 2, 3].map(|seed| all_restart(seed, secs(20)));
    assert_eq!(found, [[3; 3]; 3]);
}

/// Machine 1 trims, and its state had to do without the record. It has passed on nothing so far.
#[test]
fn a_short_state_of_a_member_that_trims_does_not_answer_the_wish() {
    let mut found = Vec::new();
    for seed in 1..=4 {
        let (mut all, theirs) = only_voter_with::<Tally<true>>(seed, 3, &["the first"]);
        close(&mut all, 0, theirs);
        all.open([1], |log| log.learner().keep(64 * KEEP));
        all.open([2], |log| log.learner());
        all.run_for(secs(15));
        let short = fold::<Tally<true>>(&mut all, 1).unwrap();
        assert_eq!(latest(&mut all, 1, &short).unwrap().0, 6);
        let whole = fold::<Tally<true>>(&mut all, 0).unwrap();
        assert_eq!(latest(&mut all, 0, &whole).unwrap().0, 7);
        all.run_for(secs(2));
        let new = fold::<Tally<true>>(&mut all, 2).unwrap();
        all.run_for(secs(5));
        let node = all.node(2);
        let held = all.on(2, async move {
            let log = node.connect(id(0)).await.unwrap().log("orders");
            log.snapshot::<Tally<true>>().await.unwrap().map(|it| it.state.0)
        });
        found.push((latest(&mut all, 2, &new).unwrap().0, held));
    }
    assert_eq!(found, [(7, Some(7)); 4], "the new state, and the snapshot that the voter holds");
}

/// Each version migrates from the one before.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Aged<const VERSION: u8>(u64);

impl<const VERSION: u8> Fold for Aged<VERSION> {
    type Record = u64;
    const NAME: &'static str = "count";
    const VERSION: u8 = VERSION;
    fn apply(&mut self, _: u64, _: Duration, more: u64) -> Result<(), String> {
        self.0 += more;
        Ok(())
    }
    fn decode(_: &[u8]) -> Result<u64, String> {
        Ok(1)
    }
    fn migrate(old: Old<'_>) -> Option<Self> {
        old.read().filter(|_| old.version() + 1 == VERSION)
    }
}

fn after_two_updates() -> Result<u64, FoldError> {
    let (mut all, first) = only_voter::<Aged<1>>(3);
    all.open([1], |log| log.learner());
    let other = fold::<Aged<1>>(&mut all, 1).unwrap();
    close(&mut all, 1, other);
    close(&mut all, 0, first);
    let second = fold::<Aged<2>>(&mut all, 0).unwrap();
    put(&mut all, 0, "more");
    latest(&mut all, 0, &second).unwrap();
    close(&mut all, 0, second);
    let third = fold::<Aged<3>>(&mut all, 0).unwrap();
    assert_eq!(latest(&mut all, 0, &third).unwrap().0, 8);
    all.open([2], |log| log.learner());
    fold::<Aged<3>>(&mut all, 2).and_then(|it| latest(&mut all, 2, &it)).map(|it| it.0)
}

#[test]
fn the_snapshot_of_an_earlier_rescue_does_not_stand_in_the_way_after_two_updates() {
    assert_eq!(after_two_updates(), Ok(8));
}

/// The next version of [`Picky`].
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Updated(u64);

impl Fold for Updated {
    type Record = bool;
    const NAME: &'static str = "count";
    const VERSION: u8 = 2;
    fn apply(&mut self, _: u64, _: Duration, is_good: bool) -> Result<(), String> {
        is_good.then(|| self.0 += 1).ok_or("there are not so many".into())
    }
    fn decode(record: &[u8]) -> Result<bool, String> {
        Picky::<false>::decode(record)
    }
    fn migrate(old: Old<'_>) -> Option<Self> {
        old.read()
    }
}

fn update(lost: &'static [&'static str]) -> Result<u64, FoldError> {
    let (mut all, old) = only_voter_with::<Picky<false>>(1, 1, lost);
    close(&mut all, 0, old);
    fold::<Updated>(&mut all, 0).and_then(|it| latest(&mut all, 0, &it)).map(|it| it.0)
}

#[test]
fn an_update_keeps_a_state_that_has_refused_the_lost_record() {
    assert_eq!(update(&["no such item"]), Ok(6));
}

static ENCODED: AtomicU32 = AtomicU32::new(0);

#[derive(Clone, Default, serde::Deserialize)]
struct Costly(u64);

impl serde::Serialize for Costly {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        ENCODED.fetch_add(1, Ordering::Relaxed);
        to.serialize_u64(self.0)
    }
}

impl Fold for Costly {
    type Record = u64;
    const NAME: &'static str = "count";
    const VERSION: u8 = 1;
    fn apply(&mut self, _: u64, _: Duration, more: u64) -> Result<(), String> {
        self.0 += more;
        Ok(())
    }
    fn decode(_: &[u8]) -> Result<u64, String> {
        Ok(1)
    }
}

#[test]
fn one_wish_costs_one_snapshot() {
    let (mut all, _theirs) = only_voter::<Costly>(2);
    let one = ENCODED.swap(0, Ordering::Relaxed);
    all.open([1], |log| log.learner());
    let _new = fold::<Tally<false>>(&mut all, 1).unwrap();
    all.run_for(secs(10));
    assert_eq!(ENCODED.load(Ordering::Relaxed), one);
}

/// Machine 1 keeps everything. It has skipped the lost record, and refused so many since that it does not remember.
#[test]
fn a_state_that_has_forgotten_that_it_is_short_is_not_passed_on() {
    let (mut all, theirs) = only_voter::<Picky<true>>(3);
    close(&mut all, 0, theirs);
    all.open(1..3, |log| log.learner());
    all.run_for(secs(15));
    let short = fold::<Picky<true>>(&mut all, 1).unwrap();
    let log = all.log(0);
    all.on(0, async move { log.append_all(&["own", "no"].repeat(1_100)).unwrap().await.unwrap() });
    assert_eq!(latest(&mut all, 1, &short).unwrap().0, 1_106);
    let other = fold::<Picky<true>>(&mut all, 2).unwrap();
    close(&mut all, 2, other);
    // The whole one is open from now on, and machine 2 computes its state anew.
    let whole = fold::<Picky<true>>(&mut all, 0).unwrap();
    assert_eq!(latest(&mut all, 0, &whole).unwrap().0, 1_107);
    let disk = all.world.disk(2, OWN);
    disk.names().into_iter().for_each(|file| _ = disk.hold().run(StoreOp::Remove { file }));
    all.run_for(secs(2));
    let new = fold::<Picky<true>>(&mut all, 2).unwrap();
    assert_eq!(latest(&mut all, 2, &new).unwrap().0, 1_107);
}

#[test]
fn a_short_state_takes_the_whole_one_from_its_own_disk_when_it_is_opened_again() {
    let (mut all, theirs) = only_voter::<Tally<true>>(3);
    close(&mut all, 0, theirs);
    all.open(1..3, |log| log.learner());
    all.run_for(secs(15));
    let short = fold::<Tally<true>>(&mut all, 1).unwrap();
    close(&mut all, 1, short);
    let _whole = fold::<Tally<true>>(&mut all, 0).unwrap();
    all.run_for(secs(1));
    let new = fold::<Tally<true>>(&mut all, 2).unwrap();
    assert_eq!(latest(&mut all, 2, &new).unwrap().0, 7);
    all.run_for(secs(5));
    assert!(has_snapshot(&all, 1));
    let again = fold::<Tally<true>>(&mut all, 1).unwrap();
    assert_eq!(count(&mut all, 1, &again), 7);
    put(&mut all, 0, "later");
    assert_eq!(count(&mut all, 1, &again), 8);
    close(&mut all, 1, again);
    let again = fold::<Tally<true>>(&mut all, 1).unwrap();
    assert_eq!(count(&mut all, 1, &again), 8);
}

/// The other one has the first lost record, and ends before the second.
#[test]
fn but_not_if_that_costs_it_another_record() {
    let (mut all, theirs) = only_voter::<Tally<true>>(3);
    close(&mut all, 0, theirs);
    all.open(1..3, |log| log.learner());
    all.run_for(secs(15));
    let short = fold::<Tally<true>>(&mut all, 1).unwrap();
    // It has just looked for a state to heal from, and does not again for a minute.
    all.run_for(secs(65));
    let whole = fold::<Tally<true>>(&mut all, 0).unwrap();
    let new = fold::<Tally<true>>(&mut all, 2).unwrap();
    let log = all.log(0);
    all.on(0, async move { log.append_all(&["the second", "and more"]).unwrap().await.unwrap() });
    write(&mut all, 0, 2);
    assert!(has_snapshot(&all, 1) && count(&mut all, 1, &short) == 10);
    close(&mut all, 1, short);
    std::mem::forget((whole, new));
    (0..3).for_each(|host| all.crash(host));
    (0..2).for_each(|host| damage(&mut all, host, b"the second"));
    (0..2).for_each(|host| all.start(host));
    all.open([0], |log| log);
    all.open([1], |log| log.learner());
    let again = fold::<Tally<true>>(&mut all, 1).unwrap();
    assert_eq!(count(&mut all, 1, &again), 10);
}

static COUNTED: AtomicU32 = AtomicU32::new(0);

#[derive(Clone, Default, serde::Deserialize)]
struct Lenient(u64);

impl serde::Serialize for Lenient {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        COUNTED.fetch_add(1, Ordering::Relaxed);
        to.serialize_u64(self.0)
    }
}

impl Fold for Lenient {
    type Record = u64;
    const NAME: &'static str = "count";
    const VERSION: u8 = 1;
    fn apply(&mut self, _: u64, _: Duration, more: u64) -> Result<(), String> {
        self.0 += more;
        Ok(())
    }
    fn decode(_: &[u8]) -> Result<u64, String> {
        Ok(1)
    }
    fn can_miss(&self, _: &Range<u64>, _: Gone) -> bool {
        true
    }
}

fn bytes(all: &Machines, host: u32) -> usize {
    let disk = all.world.disk(host, LOG);
    disk.names().iter().filter_map(|it| disk.content(it)).map(|it| it.len()).sum()
}

/// How often machine 0 encodes its state in 100 s, and what its log takes then.
fn while_a_voter_is_away(asks: bool) -> (u32, usize) {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.voters([id(0)]));
    ["before", "the first", "behind"].into_iter().for_each(|text| _ = put(&mut all, 0, text));
    all.run_for(secs(2));
    all.crash(0);
    damage(&mut all, 0, b"the first");
    all.start(0);
    all.open(0..3, |log| log.voters([id(0)]).keep(4 * KEEP));
    members(&mut all, 0, &[0, 1, 2]);
    let _short = fold::<Lenient>(&mut all, 0);
    all.run_for(secs(15));
    let _opening = asks.then(|| begin_fold::<Tally<true>>(&mut all, 1));
    all.run_for(secs(1));
    all.crash(2);
    COUNTED.store(0, Ordering::Relaxed);
    (0..50).for_each(|_| _ = write(&mut all, 0, 10));
    (COUNTED.load(Ordering::Relaxed), bytes(&all, 0))
}

#[test]
fn a_member_that_has_said_no_makes_no_snapshot_each_second_and_goes_on_trimming() {
    let (usual, asked) = (while_a_voter_is_away(false), while_a_voter_is_away(true));
    assert!(asked.0 <= 2 * usual.0 && asked.1 <= 2 * usual.1, "{usual:?} usually, and now {asked:?}");
}

#[test]
fn many_lost_records_are_waited_for_once() {
    let mut all = Machines::new(&[""; 2]);
    all.open(0..2, |log| log.voters([id(0)]));
    all.log(1);
    let state = fold::<Tally<true>>(&mut all, 0).unwrap();
    close(&mut all, 0, state);
    // It was a reader once.
    all.crash(1);
    for _ in 0..25 {
        put(&mut all, 0, "the first");
        put(&mut all, 0, "whole");
    }
    all.run_for(secs(2));
    restart_damaged(&mut all, 0, &["the first"]);
    all.run_for(secs(15));
    let log = all.log(0);
    let took = all.on(0, async move {
        let since = rt::now();
        assert_eq!(log.fold::<Tally<true>>().await.unwrap().read().await.unwrap().0, 25);
        rt::now().since(since)
    });
    assert!(took < secs(10), "{took:?}");
}

/// Lists the records.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct List(Vec<String>);

impl Fold for List {
    type Record = String;
    const NAME: &'static str = "count";
    const VERSION: u8 = 1;
    fn apply(&mut self, _: u64, _: Duration, text: String) -> Result<(), String> {
        self.0.push(text);
        Ok(())
    }
    fn decode(bytes: &[u8]) -> Result<String, String> {
        Ok(String::from_utf8_lossy(bytes).into())
    }
    fn can_miss(&self, _: &Range<u64>, _: Gone) -> bool {
        true
    }
}

/// Nobody trims. The state of 0 has both lost records, that of 1 the second, that of 2 the first.
fn two_lost(seed: u64) -> [Vec<String>; 3] {
    let mut all = Machines::seeded(seed, &[""; 4], |_, _| MS);
    let restart = |all: &mut Machines, text: &str| {
        for host in 0..3 {
            all.crash(host);
            damage(all, host, text.as_bytes());
        }
        (0..3).for_each(|host| all.start(host));
        all.open(0..3, |log| log);
        (0..3).for_each(|host| _ = all.log(host));
    };
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    // No copy has a record in one commit with its vote.
    (0..3).for_each(|host| _ = put(&mut all, host, "early"));
    ["a", "the first", "b"].into_iter().for_each(|text| _ = put(&mut all, 0, text));
    for host in [0, 2] {
        let state = fold::<List>(&mut all, host).unwrap();
        latest(&mut all, host, &state).unwrap();
        close(&mut all, host, state);
    }
    restart(&mut all, "the first");
    let short = fold::<List>(&mut all, 1).unwrap();
    let whole = fold::<List>(&mut all, 0).unwrap();
    ["the second", "c"].into_iter().for_each(|text| _ = put(&mut all, 0, text));
    latest(&mut all, 0, &whole).unwrap();
    latest(&mut all, 1, &short).unwrap();
    close(&mut all, 0, whole);
    close(&mut all, 1, short);
    restart(&mut all, "the second");
    let (whole, _short) = (fold::<List>(&mut all, 0).unwrap(), fold::<List>(&mut all, 1).unwrap());
    let third = fold::<List>(&mut all, 2).unwrap();
    all.run_for(secs(5));
    all.open([3], |log| log.learner());
    let new = fold::<List>(&mut all, 3).unwrap();
    [
        latest(&mut all, 0, &whole).unwrap().0,
        latest(&mut all, 2, &third).unwrap().0,
        latest(&mut all, 3, &new).unwrap().0,
    ]
}

#[test]
fn a_state_does_not_lose_a_record_that_it_had_while_a_whole_one_is_open() {
    let found = Vec::from_iter((1..=12).map(two_lost).filter(|it| it[0] != it[1] || it[0] != it[2]));
    assert!(found.is_empty(), "{} of 12; the whole state, that of 2, and a new one: {found:#?}", found.len());
}

/// How many records a short state still lacks when it is opened again. Its copy holds a whole snapshot, and then `more` happens.
fn lacks_after(more: impl Fn(&mut Machines), before_opening: impl Fn(&mut Machines)) -> u64 {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.voters([id(0)]));
    let whole = fold::<Tally<true>>(&mut all, 0).unwrap();
    ["before", "the first", "behind"].into_iter().for_each(|text| _ = put(&mut all, 0, text));
    latest(&mut all, 0, &whole).unwrap();
    close(&mut all, 0, whole);
    restart_damaged(&mut all, 0, &["the first"]);
    all.open(1..3, |log| log.learner());
    all.run_for(secs(15));
    let short = fold::<Tally<true>>(&mut all, 1).unwrap();
    let whole = fold::<Tally<true>>(&mut all, 0).unwrap();
    let _new = fold::<Tally<true>>(&mut all, 2).unwrap();
    more(&mut all);
    latest(&mut all, 1, &short).unwrap();
    close(&mut all, 1, short);
    before_opening(&mut all);
    let again = fold::<Tally<true>>(&mut all, 1).unwrap();
    latest(&mut all, 0, &whole).unwrap().0 - latest(&mut all, 1, &again).unwrap().0
}

#[test]
fn a_short_state_takes_the_whole_one_though_the_records_since_take_three_seconds_to_read() {
    let read_at = |delay: Duration| {
        let slow = |all: &mut Machines| all.world.disk(1, LOG).worsen(0, &DiskFault::Slow(delay));
        lacks_after(|all| _ = write(all, 0, 2_000), slow)
    };
    assert_eq!([MS, 900 * MS].map(read_at), [0, 0]);
}

fn db(all: &mut Machines, host: u32) -> NetDb {
    let log = all.log(host);
    all.on(host, async move { NetDb::on(&log).await.expect("it opens") })
}

fn create(all: &mut Machines, host: u32, db: &NetDb, title: String) {
    let db = db.clone();
    all.on(host, async move { db.tasks().create(title).await.expect("it is made") });
}

fn titles(all: &mut Machines, host: u32, db: &NetDb) -> BTreeSet<String> {
    let (log, db) = (all.log(host), db.clone());
    all.on(host, async move {
        let state = db.fold().through(log.latest().await.unwrap()).await.unwrap();
        state.tasks.iter().map(|(_, it)| it.title.clone()).collect()
    })
}

/// The only voter loses `first` before its state has a snapshot, and `second` afterwards. Which tasks it lacks, and which a new member does.
fn damage_spreads(first: &[usize], second: &[usize]) -> [Vec<usize>; 2] {
    let title = |n: &usize| format!("task number {n:02}");
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]));
    let mut old = db(&mut all, 0);
    (0..12).for_each(|n| create(&mut all, 0, &old, title(&n)));
    all.run_for(secs(2));
    for (lost, closes) in [(first, false), (second, true)] {
        if closes {
            all.on(0, async move { old.close().await });
        }
        let lost: Vec<String> = lost.iter().map(title).collect();
        restart_damaged(&mut all, 0, &lost.iter().map(String::as_str).collect::<Vec<_>>());
        old = db(&mut all, 0);
    }
    all.open([1], |log| log.voters([id(0)]));
    let new = db(&mut all, 1);
    all.run_for(secs(30));
    [(0, old), (1, new)].map(|(host, db)| {
        let has = titles(&mut all, host, &db);
        (0..12).filter(|n| !has.contains(&title(n))).collect()
    })
}

#[test]
fn a_new_member_gets_the_tasks_next_to_one_that_was_lost_earlier() {
    let cases: [(&[usize], &[usize]); 6] = [
        (&[3], &[8]),
        (&[3], &[5]),
        (&[5], &[3]),
        (&[3], &[4]),
        (&[3], &[4, 5, 6, 7]),
        (&[7], &[3, 4, 5, 6]),
    ];
    let said = cases.map(|(first, second)| damage_spreads(first, second));
    assert!(said.iter().all(|[old, new]| old == new), "{said:?}");
}

fn lacks(all: &mut Machines, host: u32, db: &NetDb) -> Vec<usize> {
    let has = titles(all, host, db);
    (0..12).filter(|n| !has.contains(&format!("task number {n:02}"))).collect()
}

/// A learner has shown tasks 0 to 6, and is cut off. The only voter loses these, and its state has no snapshot. What the learner lacks
/// when it is back.
fn learner_lacks(lost: &[usize]) -> Vec<usize> {
    let title = |n: &usize| format!("task number {n:02}");
    let mut all = Machines::new(&[""; 2]);
    all.open(0..2, |log| log.voters([id(0)]).keep(64 << 20));
    let (theirs, own) = (db(&mut all, 0), db(&mut all, 1));
    (0..7).for_each(|n| create(&mut all, 0, &theirs, title(&n)));
    all.run_for(secs(1));
    let shown = own.clone();
    assert_eq!(all.on(1, async move { shown.read().await.unwrap().tasks.len() }), 7);
    all.world.partition(&[0], &[1], true);
    all.run_for(secs(10));
    (7..12).for_each(|n| create(&mut all, 0, &theirs, title(&n)));
    all.run_for(secs(2));
    all.crash(0);
    lost.iter().for_each(|n| damage(&mut all, 0, title(n).as_bytes()));
    all.start(0);
    all.open([0], |log| log.keep(64 << 20));
    let theirs = db(&mut all, 0);
    // Its next snapshot.
    all.on(0, async move { theirs.fold().close().await });
    let _theirs = db(&mut all, 0);
    all.world.partition(&[0], &[1], false);
    all.run_for(secs(70));
    lacks(&mut all, 1, &own)
}

#[test]
fn an_open_state_keeps_the_tasks_that_it_has_shown() {
    assert_eq!([learner_lacks(&[3, 4, 5, 8]), learner_lacks(&[3, 4, 5, 6, 7, 8])], [vec![8], vec![7, 8]]);
}
