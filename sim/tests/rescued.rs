//! A record that all voters have lost lives on in the states that have applied it, and other members get those.

use net_sdk::channel::Item;
use net_sdk::fold::{FoldError, Folded};
use net_sdk::{Channel, rt};
use net_sim::plan::DiskFault;

use crate::common::machines::{Later, Machines, id};
use crate::common::secs;
use crate::common::tally::{KEEP, Tally};
use crate::holes::{damage, members, put, restart_damaged};
use crate::mended::{SNAPSHOTS, names, write};

type Opened<const CAN_MISS: bool> = Result<Folded<Tally<CAN_MISS>>, FoldError>;

fn begin_fold<const CAN_MISS: bool>(all: &mut Machines, host: u32) -> Later<Opened<CAN_MISS>> {
    let log = all.log(host);
    all.begin(host, async move { log.fold::<Tally<CAN_MISS>>().await })
}

fn fold<const CAN_MISS: bool>(all: &mut Machines, host: u32) -> Opened<CAN_MISS> {
    let later = begin_fold(all, host);
    all.end(&later)
}

/// How many records the state has when it is up to date.
fn count<const CAN_MISS: bool>(all: &mut Machines, host: u32, state: &Folded<Tally<CAN_MISS>>) -> u64 {
    let (log, state) = (all.log(host), state.clone());
    all.on(host, async move { state.through(log.latest().await.unwrap()).await.expect("it has all").0 })
}

/// Machine 0 is the only voter. It has lost one of seven records, but its state has them all.
fn only_voter<const CAN_MISS: bool>(machines: usize) -> (Machines, Folded<Tally<CAN_MISS>>) {
    let mut all = Machines::new(&vec![""; machines]);
    all.open([0], |log| log.voters([id(0)]));
    let state = fold::<CAN_MISS>(&mut all, 0).expect("it opens");
    write(&mut all, 0, 3);
    put(&mut all, 0, "the first");
    write(&mut all, 0, 3);
    assert_eq!(count(&mut all, 0, &state), 7);
    all.on(0, async move { drop(state) });
    all.run_for(secs(2));
    restart_damaged(&mut all, 0, &["the first"]);
    let state = fold(&mut all, 0).expect("it has a snapshot of its own");
    (all, state)
}

fn has_snapshot(all: &Machines, host: u32) -> bool {
    let disk = all.world.disk(host, SNAPSHOTS);
    names(&disk).iter().filter_map(|file| disk.content(file)).any(|bytes| !bytes.is_empty())
}

fn a_new_member_gets_the_whole_state<const CAN_MISS: bool>() {
    for keep in [u64::MAX, 64 * KEEP] {
        let (mut all, _theirs) = only_voter::<CAN_MISS>(2);
        assert!(!has_snapshot(&all, 0));
        all.open([1], |log| log.voters([id(0)]).keep(keep));
        let state = fold::<CAN_MISS>(&mut all, 1).expect("it opens");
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
    let (mut all, theirs) = only_voter::<true>(2);
    let log = all.log(0);
    let writing = all.begin(0, async move {
        for _ in 0..3_000 {
            log.append("more").unwrap().await.unwrap();
            rt::sleep(secs(1) / 500).await;
        }
    });
    all.open([1], |log| log.learner());
    let state = fold::<true>(&mut all, 1).expect("it opens");
    assert!(writing.lock().unwrap().is_none());
    all.end(&writing);
    assert_eq!([count(&mut all, 0, &theirs), count(&mut all, 1, &state)], [3_007; 2]);
}

#[test]
fn members_that_all_lack_the_record_do_not_wait_for_each_other() {
    let (mut all, theirs) = only_voter::<false>(3);
    all.on(0, async move { drop(theirs) });
    all.open(1..3, |log| log.learner());
    all.run_for(secs(15));
    let opening = [1, 2].map(|host| begin_fold::<false>(&mut all, host));
    all.run_for(secs(5));
    for later in opening {
        assert!(matches!(*later.lock().unwrap(), Some(Err(FoldError::Gap { .. }))));
    }
}

#[test]
fn a_state_that_has_skipped_the_record_is_not_passed_on() {
    let (mut all, theirs) = only_voter::<true>(3);
    all.on(0, async move { drop(theirs) });
    all.open(1..3, |log| log.learner());
    all.run_for(secs(15));
    let short = fold::<true>(&mut all, 1).expect("it opens");
    assert_eq!(count(&mut all, 1, &short), 6);
    // It is the only one to be asked.
    let other = fold::<true>(&mut all, 2).expect("it opens");
    assert_eq!(count(&mut all, 2, &other), 6);
    assert!((0..3).all(|host| !has_snapshot(&all, host)));
}

#[test]
fn a_member_that_dies_while_it_is_asked_is_not_waited_for() {
    let (mut all, theirs) = only_voter::<false>(3);
    all.open(1..3, |log| log.voters([id(0)]));
    members(&mut all, 0, &[1]);
    all.run_for(secs(15));
    all.world.disk(0, SNAPSHOTS).worsen(0, &DiskFault::Slow(secs(3_600)));
    let opening = begin_fold::<false>(&mut all, 1);
    all.run_for(secs(20));
    assert!(opening.lock().unwrap().is_none(), "the snapshot is being written");
    std::mem::forget(theirs);
    all.crash(0);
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
