//! A fold of a replicated log whose version is raised on one member after the other, or taken back.

use std::ops::Range;
use std::time::Duration;

use net_proto::storage::{StoreOp, Stored};
use net_sdk::ReplicatedLog;
use net_sdk::fold::{Fold, Folded, Old};
use net_sdk::log::{Gone, WhenFull};

use crate::common::machines::{Machines, id};
use crate::common::secs;

const KEEP: u64 = 256 << 10;
const RECORD: [u8; 8 << 10] = [7; 8 << 10];
/// A record that the first version cannot read.
const NEW: &[u8] = b"new";
/// One that no version can read, and one that all refuse.
const OTHER: &[u8] = b"other";
const REFUSED: &[u8] = b"no";

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Count<const V: u8, const MISS: bool>(u64);

impl<const V: u8, const MISS: bool> Fold for Count<V, MISS> {
    type Record = u64;
    const NAME: &'static str = "count";
    const VERSION: u8 = V;
    fn apply(&mut self, _: u64, _: Duration, more: u64) -> Result<(), String> {
        self.0 += more;
        if more == 0 { Err("it is refused".into()) } else { Ok(()) }
    }
    fn decode(record: &[u8]) -> Result<u64, String> {
        let is_unknown = V < 2 && record == NEW || record == OTHER || record.starts_with(b"\0events");
        if is_unknown { Err("it is unknown".into()) } else { Ok(u64::from(record != REFUSED)) }
    }
    fn migrate(old: Old<'_>) -> Option<Self> {
        old.read()
    }
    fn can_miss(&self, _: &Range<u64>, _: Gone) -> bool {
        MISS
    }
}

async fn count<const V: u8, const M: bool>(log: ReplicatedLog) -> Result<u64, String> {
    let fold = log.fold::<Count<V, M>>().await.map_err(|e| e.to_string())?;
    let last = log.latest().await.expect("a majority");
    let n = Count::<V, M>::clone(&*fold.through(last).await.map_err(|e| e.to_string())?).0;
    fold.close().await;
    Ok(n)
}

fn write(all: &mut Machines, host: u32, n: usize) {
    let log = all.log(host);
    all.on(host, async move {
        for _ in 0..n {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(2));
}

fn open(all: &mut Machines, hosts: Range<u32>) {
    all.open(hosts, |log| log.voters([0, 1, 2].map(id)).keep(KEEP).when_full(WhenFull::Trim));
}

/// Three voters, of which 0 leads; the log has three records.
fn three(mut all: Machines) -> Machines {
    open(&mut all, 0..3);
    (0..3).for_each(|host| _ = all.append(host));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    all
}

fn fold<F: Fold>(all: &mut Machines, host: u32) -> Folded<F> {
    let log = all.log(host);
    all.on(host, async move { log.fold::<F>().await.expect("there is a state") })
}

fn upgrade<const M: bool>() {
    let mut all = three(Machines::new(&[""; 4]));
    let _old = [0, 1].map(|host| fold::<Count<1, M>>(&mut all, host));
    // Member 2 is the first to run the new program.
    let new = fold::<Count<2, M>>(&mut all, 2);
    write(&mut all, 0, 2);
    all.world.partition(&[2], &[0, 1, 3], true);
    all.on(2, async move { new.close().await });
    all.run_for(secs(1));
    all.crash(2);
    write(&mut all, 0, 100);
    all.world.partition(&[2], &[0, 1, 3], false);
    all.start(2);
    open(&mut all, 2..3);
    all.append(2);
    all.run_for(secs(5));
    let log = all.log(2);
    let at_2 = all.on(2, count::<2, M>(log));
    all.run_for(secs(5));
    open(&mut all, 3..4);
    let log = all.log(3);
    let at_3 = all.on(3, count::<2, M>(log));
    assert_eq!((at_2, at_3), (Ok(106), Ok(106)), "the upgraded member, and a new one");
}

#[test]
fn an_updated_member_that_was_away_goes_on_from_the_snapshot_of_the_old_program() {
    upgrade::<false>();
}

#[test]
fn an_updated_member_that_was_away_spreads_no_state_with_a_gap() {
    upgrade::<true>();
}

/// One member after the other is updated, and at once appends a record that the old program cannot read.
fn one_after_the_other(keep: u64, between: usize) {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(keep));
    let old = [0, 1, 2].map(|host| fold::<Count<1, false>>(&mut all, host));
    write(&mut all, 0, 100);
    let mut new = Vec::new();
    for (host, old) in (0..).zip(old) {
        all.on(host, async move { old.close().await });
        new.push(fold::<Count<2, false>>(&mut all, host));
        all.run_for(secs(2));
        let log = all.log(host);
        all.on(host, async move { log.append(NEW).expect("room").await.expect("it is committed") });
        write(&mut all, 0, between);
    }
    write(&mut all, 0, 100);
    drop(new);
    all.open([3], |log| log.voters([0, 1, 2].map(id)).keep(keep));
    let counts = [0, 1, 2, 3].map(|host| {
        let log = all.log(host);
        all.on(host, count::<2, false>(log))
    });
    assert_eq!(counts, [0; 4].map(|_| Ok(203 + 3 * between as u64)));
}

#[test]
fn members_that_are_updated_later_compute_anew_what_they_have_skipped() {
    one_after_the_other(u64::MAX, 1);
}

#[test]
fn members_that_are_updated_later_take_what_they_have_skipped_from_the_snapshot_of_the_first() {
    one_after_the_other(KEEP, 1);
    one_after_the_other(KEEP, 60);
}

/// Member 2 runs the new program for a while, and the others stay with the old one.
fn taken_back(record: &'static [u8]) -> (Machines, [Folded<Count<1, false>>; 2]) {
    let mut all = three(Machines::new(&[""; 4]));
    let old = [0, 1].map(|host| fold::<Count<1, false>>(&mut all, host));
    let new = fold::<Count<2, false>>(&mut all, 2);
    write(&mut all, 0, 20);
    all.on(2, async move {
        let position = new.log().append(record).expect("room").await.expect("it is committed");
        drop(new.after(position).await.expect("it is applied"));
        new.close().await;
    });
    all.run_for(secs(2));
    (all, old)
}

#[test]
fn a_log_is_trimmed_again_after_an_update_was_taken_back() {
    let (mut all, _old) = taken_back(b"old");
    // The newer program would not have read an event either.
    let opening = all.node(0).channel("plant").on(&all.log(0));
    let plant = all.on(0, async { opening.open().await.expect("it opens") });
    plant.publish("plant", &1).expect("room");
    (0..3).for_each(|host| all.world.disk(host, "node/net-logs/orders").resize(4 * KEEP));
    (0..20).for_each(|_| write(&mut all, 0, 10));
    open(&mut all, 3..4);
    let log = all.log(3);
    assert_eq!(all.on(3, count::<1, false>(log)), Ok(224));
}

#[test]
fn no_snapshot_of_the_old_program_replaces_one_with_a_record_that_it_has_skipped() {
    let (mut all, _old) = taken_back(NEW);
    (0..10).for_each(|_| write(&mut all, 0, 10));
    open(&mut all, 3..4);
    let log = all.log(3);
    assert_eq!(all.on(3, count::<2, false>(log)), Ok(124));
}

/// Member 2 has run the new program. Its snapshot was made while it was cut off, and those of the others go further: they never take it.
fn apart() -> (Machines, [Folded<Count<1, false>>; 2]) {
    let mut all = three(Machines::new(&[""; 3]));
    let old = [0, 1].map(|host| fold::<Count<1, false>>(&mut all, host));
    let new = fold::<Count<2, false>>(&mut all, 2);
    write(&mut all, 0, 2);
    all.world.partition(&[2], &[0, 1], true);
    all.on(2, async move { new.close().await });
    write(&mut all, 0, 20);
    all.world.partition(&[2], &[0, 1], false);
    all.append(2);
    all.run_for(secs(2));
    (all, old)
}

#[test]
fn a_member_trims_though_nobody_else_has_its_snapshot_of_an_update_that_was_taken_back() {
    let (mut all, _old) = apart();
    all.world.disk(2, "node/net-logs/orders").resize(4 * KEEP);
    (0..20).for_each(|_| write(&mut all, 0, 10));
    assert!(!all.status(2).is_full);
    let log = all.log(2);
    assert_eq!(all.on(2, count::<1, false>(log)), Ok(226));
}

#[test]
fn old_programs_keep_what_they_skip_for_an_updated_member_whose_snapshot_they_lack() {
    let (mut all, _old) = apart();
    all.crash(2);
    let log = all.log(0);
    all.on(0, async move { log.append(NEW).expect("room").await.expect("it is committed") });
    write(&mut all, 0, 100);
    all.start(2);
    open(&mut all, 2..3);
    let log = all.log(2);
    assert_eq!(all.on(2, count::<2, false>(log)), Ok(127));
}

/// The first version, by a program that has learnt to read [`NEW`].
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Unraised(u64);

impl Fold for Unraised {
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
fn an_update_that_did_not_raise_the_version_applies_what_the_old_program_could_not_read() {
    let mut all = three(Machines::new(&[""; 3]));
    let log = all.log(0);
    all.on(0, async move { log.append(NEW).expect("room").await.expect("it is committed") });
    let log = all.log(1);
    assert_eq!(all.on(1, count::<1, false>(log)), Ok(3));
    let new = fold::<Unraised>(&mut all, 1);
    let found = all.on(1, async move {
        let state = new.read().await.expect("there is a state");
        (state.0, state.skipped().count())
    });
    assert_eq!(found, (4, 0));
}

#[test]
fn a_state_names_the_records_that_old_programs_could_not_read_and_have_removed() {
    let mut all = three(Machines::new(&[""; 4]));
    let old = [0, 1, 2].map(|host| fold::<Count<1, false>>(&mut all, host));
    let log = all.log(0);
    let position = all.on(0, async move { log.append(NEW).expect("room").await.expect("it is committed") });
    write(&mut all, 0, 100);
    for (host, old) in (0..).zip(old) {
        all.on(host, async move { old.close().await });
    }
    all.crash(1);
    all.start(1);
    open(&mut all, 1..2);
    open(&mut all, 3..4);
    // An updated member, and then a new one.
    for host in [1, 3] {
        let new = fold::<Count<2, false>>(&mut all, host);
        let found = all.on(host, async move {
            let state = new.read().await.expect("there is a state");
            let unreadable = state.skipped().filter(|skipped| skipped.is_unreadable());
            unreadable.map(|skipped| (skipped.positions.start, skipped.positions.end)).collect::<Vec<_>>()
        });
        assert_eq!(found, [(position, position + 1)], "member {host}");
        all.run_for(secs(2));
    }
}

#[test]
fn an_updated_member_applies_what_its_old_program_has_kept_for_one_that_is_away() {
    let mut all = three(Machines::new(&[""; 3]));
    let [old, _other] = [0, 1].map(|host| fold::<Count<1, false>>(&mut all, host));
    // More are refused than a state remembers.
    let log = all.log(0);
    all.on(0, async move {
        let records = [&b"one"[..], REFUSED].repeat(1_100);
        log.append_all(&records).expect("room").await.expect("they are committed")
    });
    // The first records are removed. The others never take the snapshot of member 2, as theirs go further.
    write(&mut all, 0, 62);
    all.world.partition(&[2], &[0, 1], true);
    let new = fold::<Count<2, false>>(&mut all, 2);
    all.on(2, async move { new.close().await });
    write(&mut all, 0, 20);
    all.world.partition(&[2], &[0, 1], false);
    all.run_for(secs(5));
    all.append(2);
    all.run_for(secs(2));
    all.crash(2);
    let log = all.log(0);
    all.on(0, async move { log.append(NEW).expect("room").await.expect("it is committed") });
    write(&mut all, 0, 30);
    all.on(0, async move { old.close().await });
    // Else it would find the removed records in its memory.
    all.crash(0);
    all.start(0);
    open(&mut all, 0..1);
    let log = all.log(0);
    assert_eq!(all.on(0, count::<2, false>(log)), Ok(1_217));
}

#[test]
fn an_updated_member_computes_anew_though_the_log_has_more_events_than_it_remembers() {
    let mut all = Machines::new(&[""; 2]);
    all.open(0..2, |log| log.voters([id(0)]));
    let old = fold::<Count<1, false>>(&mut all, 1);
    let (log, mesh) = (all.log(0), all.node(0));
    all.on(0, async move {
        let plant = mesh.channel("plant").on(&log).open().await.expect("it opens");
        for _ in 0..1_100 {
            drop(log.append("one").expect("room"));
            plant.publish("plant", &1).expect("room");
            plant.stored().await.expect("it is committed");
        }
        log.append(NEW).expect("room").await.expect("it is committed");
    });
    all.run_for(secs(1));
    all.on(1, async move { old.close().await });
    let log = all.log(1);
    assert_eq!(all.on(1, count::<2, false>(log)), Ok(1_101));
}

#[test]
fn a_new_member_is_told_of_an_unreadable_record_however_many_were_skipped_since() {
    for skipped in [REFUSED, OTHER] {
        let mut all = Machines::new(&[""; 2]);
        all.open([0], |log| log.voters([id(0)]).keep(KEEP));
        let _old = fold::<Count<1, false>>(&mut all, 0);
        let log = all.log(0);
        let missing = all.on(0, async move {
            let missing = log.append(NEW).expect("room").await.expect("it is committed");
            for _ in 0..1_100 {
                drop(log.append("one").expect("room"));
                drop(log.append(skipped).expect("room"));
            }
            missing
        });
        write(&mut all, 0, 80);
        all.open([1], |log| log.voters([id(0)]).keep(KEEP));
        let log = all.log(1);
        let (count, named) = all.on(1, async move {
            let fold = log.fold::<Count<2, false>>().await.expect("there is a state");
            let last = log.latest().await.expect("a majority");
            let state = fold.through(last).await.expect("there is a state");
            let named = state.skipped().find(|it| it.is_unreadable()).map(|it| it.positions.start);
            (state.0, named)
        });
        assert_eq!((count, named), (1_180, Some(missing)));
    }
}

/// The first version, in a program that cannot read the snapshots of a later one.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct First(u64);

impl Fold for First {
    type Record = ();
    const NAME: &'static str = "count";
    const VERSION: u8 = 1;
    fn apply(&mut self, _: u64, _: Duration, (): ()) -> Result<(), String> {
        self.0 += 1;
        Ok(())
    }
    fn decode(_: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

/// No record comes behind that snapshot, so none makes one of its own due.
#[test]
fn an_old_program_that_went_on_from_a_snapshot_has_its_state_when_that_was_replaced_and_it_crashes() {
    let mut all = three(Machines::new(&[""; 3]));
    let (first, _second) = (fold::<First>(&mut all, 0), fold::<First>(&mut all, 2));
    all.crash(2);
    write(&mut all, 0, 100);
    all.start(2);
    open(&mut all, 2..3);
    all.run_for(secs(5));
    write(&mut all, 0, 1);
    all.on(0, async move { first.close().await });
    all.run_for(secs(5));
    let _old = fold::<First>(&mut all, 2);
    let _new = fold::<Count<2, false>>(&mut all, 0);
    all.run_for(secs(5));
    all.crash(2);
    all.start(2);
    open(&mut all, 2..3);
    let again = fold::<First>(&mut all, 2);
    assert_eq!(all.on(2, async move { again.read().await.map(|it| First::clone(&it).0) }), Ok(104));
}

#[test]
fn an_old_program_does_not_replace_a_damaged_snapshot_of_a_newer_one_that_others_have() {
    // The damage is found when the old program offers a snapshot, or by a caller.
    for is_early in [true, false] {
        let mut all = three(Machines::new(&[""; 4]));
        let _old = [0, 1].map(|host| fold::<Count<1, false>>(&mut all, host));
        let new = fold::<Count<2, false>>(&mut all, 2);
        write(&mut all, 0, 60);
        all.on(2, async move { new.close().await });
        all.run_for(secs(2));
        all.crash(2);
        let disk = all.world.disk(0, "node/net-logs/orders/snapshots");
        let damage = || {
            let Ok(Stored::Names(files)) = disk.hold().run(StoreOp::List) else { panic!("it has names") };
            files.iter().for_each(|file| disk.put(file, b"damaged"));
        };
        if is_early {
            damage();
        }
        let log = all.log(0);
        all.on(0, async move { log.append(NEW).expect("room").await.expect("it is committed") });
        write(&mut all, 0, 20);
        if !is_early {
            damage();
        }
        let node = all.node(3);
        all.on(3, async move {
            let log = node.connect(id(0)).await.expect("it is there").log("orders");
            log.snapshot::<Count<2, false>>().await.expect("it answers");
        });
        all.run_for(secs(40));
        open(&mut all, 3..4);
        let log = all.log(3);
        assert_eq!(all.on(3, count::<2, false>(log)), Ok(84));
    }
}
