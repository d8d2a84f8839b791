//! Whose snapshots a member waits for that has missed records, and for whom the others keep theirs.

use std::ops::Range;
use std::time::Duration;

use net_proto::storage::StoreOp;
use net_sdk::fold::{Fold, Old};
use net_sdk::log::Gone;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD, Tally};
use crate::common::{MS, secs};
use crate::holes::{damage, elect, members};

const RECORDS: &str = "node/net-logs/orders";
const SNAPSHOTS: &str = "node/net-logs/orders/snapshots";

/// The next version of [`Tally`]. From its 30th record on it has half a megabyte, which takes over a minute on a [thin] link.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Heavy(u64, String);

impl Fold for Heavy {
    type Record = u64;
    const NAME: &'static str = Tally::<true>::NAME;
    const VERSION: u8 = 2;

    fn apply(&mut self, _: u64, _: Duration, more: u64) -> Result<(), String> {
        self.0 += more;
        if self.0 >= 30 && self.1.is_empty() {
            self.1 = "x".repeat(500_000);
        }
        Ok(())
    }

    fn decode(_: &[u8]) -> Result<u64, String> {
        Ok(1)
    }

    fn can_miss(&self, _: &Range<u64>, _: Gone) -> bool {
        true
    }

    fn migrate(old: Old<'_>) -> Option<Self> {
        Some(Self(old.read()?, String::new()))
    }
}

fn thin(all: &mut Machines, from: u32, to: u32) {
    let link = &mut all.world.link(from, to).config;
    (link.rate, link.queue) = (Some(48_000), 3_000);
}

fn fill(all: &mut Machines, count: usize) {
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..count {
            log.append(RECORD).unwrap().await.unwrap();
        }
    });
}

fn compute<F: Fold>(all: &mut Machines, host: u32) -> net_sdk::fold::Folded<F> {
    let log = all.log(host);
    all.on(host, async move { log.fold().await.unwrap() })
}

/// Three voters that trim, of which the first one leads, and so many learners.
fn found(learners: u32, machines: usize) -> Machines {
    let mut all = Machines::new(&vec![""; machines]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open(3..3 + learners, |log| log.learner().keep(KEEP));
    (0..3 + learners).for_each(|host| drop(all.log(host)));
    elect(&mut all, 0);
    all
}

fn confirms_soon(all: &mut Machines) {
    let log = all.log(0);
    let receipt = all.begin(0, async move { log.append("more").unwrap().await });
    all.run_for(secs(10));
    assert!(matches!(*receipt.lock().unwrap(), Some(Ok(_))), "two sound voters of three stand");
}

/// A follower does while 2 MB are appended.
fn stays_small(all: &mut Machines) {
    for _ in 0..25 {
        fill(all, 10);
        all.run_for(200 * MS);
        let disk = all.world.disk(1, RECORDS);
        let size: usize = disk.names().iter().filter_map(|file| disk.content(file)).map(|it| it.len()).sum();
        assert!(size < 4 * KEEP as usize, "{size}");
    }
}

/// The leader has lost a record, and has had no room for snapshots. The other voters have come after that record, and have a state with it, which is
/// on its way to machine 3.
fn at_a_hole() -> Machines {
    let mut all = Machines::new(&[""; 4]);
    all.open([0], |log| log.voters([id(0)]));
    // So that the new member has heard all voters long before it comes to the hole.
    fill(&mut all, 100);
    let log = all.log(0);
    all.on(0, async move { log.append("the lost one").unwrap().await.unwrap() });
    fill(&mut all, 2);
    all.open(1..3, |log| log.existing().keep(KEEP));
    members(&mut all, 0, &[0, 1, 2]);
    [1, 0].into_iter().for_each(|host| elect(&mut all, host));
    all.world.disk(0, SNAPSHOTS).worsen(1, &DiskFault::Full);
    let _state = compute::<Heavy>(&mut all, 1);
    fill(&mut all, 300);
    all.run_for(secs(3));
    for host in [1, 2, 0] {
        all.crash(host);
        if host == 0 {
            damage(&mut all, 0, b"the lost one");
        }
        all.start(host);
        all.open([host], |log| if host == 0 { log } else { log.keep(KEEP) });
        all.log(host);
    }
    elect(&mut all, 0);
    [(1, 0), (1, 3), (2, 0), (2, 3)].into_iter().for_each(|(from, to)| thin(&mut all, from, to));
    all.world.link(0, 3).config.rate = Some(1_000_000);
    all.open([3], |log| log.existing());
    all.run_for(secs(20));
    all
}

#[test]
fn a_leader_that_has_sent_a_hole_says_that_it_lacks_the_state() {
    assert!(at_a_hole().status(0).without_snapshot.contains(&id(0)));
}

#[test]
fn at_a_hole_a_new_member_waits_for_later_voters_also_while_they_are_silent() {
    let mut all = at_a_hole();
    let log = all.log(0);
    let changed = all.begin(0, async move { log.members([id(3)]).await });
    all.world.partition(&[3], &[1, 2], true);
    all.run_for(secs(5));
    all.world.partition(&[3], &[1, 2], false);
    all.world.eventually(secs(600), "the voters change", |_| changed.lock().unwrap().is_some()).unwrap();
    all.end(&changed).unwrap();
    (0..3).for_each(|host| all.crash(host));
    let (log, state) = (all.log(3), compute::<Heavy>(&mut all, 3));
    assert_eq!(all.on(3, async move { state.through(log.latest().await.unwrap()).await.unwrap().0 }), 403);
}

#[test]
fn a_voter_fetches_the_snapshot_of_a_state_that_a_learner_has_tried_to_forget() {
    let mut all = found(1, 4);
    let _states = [0, 2].map(|host| compute::<Tally<false>>(&mut all, host));
    all.world.partition(&[2], &[0, 1, 3], true);
    all.run_for(secs(40));
    fill(&mut all, 100);
    all.run_for(secs(3));
    all.crash(1);
    all.world.partition(&[3], &[0], true);
    all.run_for(secs(40));
    let log = all.log(3);
    let forgets = async move { net_sdk::rt::timeout(secs(20), log.forget_fold(Tally::<false>::NAME)).await };
    assert!(all.on(3, forgets).is_err(), "it hears no majority");
    // The learner is back first.
    all.world.partition(&[3], &[0, 2], false);
    all.run_for(secs(30));
    all.world.partition(&[2], &[0], false);
    confirms_soon(&mut all);
}

#[test]
fn an_updated_voter_takes_the_older_snapshot_of_the_leader_rather_than_wait_for_a_learner() {
    let mut all = found(1, 4);
    let _old = compute::<Tally<false>>(&mut all, 0);
    fill(&mut all, 20);
    all.run_for(secs(2));
    all.world.partition(&[2], &[0, 1, 3], true);
    let _updated = compute::<Heavy>(&mut all, 2);
    all.run_for(secs(40));
    fill(&mut all, 100);
    all.run_for(secs(3));
    (0..3).for_each(|voter| thin(&mut all, 3, voter));
    let _far = compute::<Heavy>(&mut all, 3);
    all.run_for(secs(3));
    all.crash(1);
    // It hears of the learner's snapshot before it answers the leader.
    all.world.disk(2, RECORDS).stall();
    all.world.partition(&[2], &[0, 3], false);
    all.run_for(secs(30));
    all.world.disk(2, RECORDS).go_on();
    confirms_soon(&mut all);
}

#[test]
fn no_snapshots_are_held_back_for_a_reader_that_waits_for_a_place() {
    let mut all = found(13, 17);
    let _state = compute::<Tally<false>>(&mut all, 0);
    all.begin(16, all.node(16).log("orders").keep(KEEP).nearby());
    all.run_for(secs(5));
    stays_small(&mut all);
}

/// A new fold is opened on the one member that still has all records. The others do not get its snapshot soon.
fn open_late(all: &mut Machines, holder: u32) {
    (0..all.world.len() as u32).filter(|it| *it != holder).for_each(|to| thin(all, holder, to));
    let log = all.log(holder);
    std::mem::forget(all.begin(holder, async move { log.fold::<Heavy>().await }));
    all.run_for(secs(5));
}

#[test]
fn a_voter_does_not_wait_for_the_snapshot_of_one_that_is_silent() {
    let mut all = Machines::new(&[""; 3]);
    all.open([0, 2], |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    all.open([1], |log| log.voters([0, 1, 2].map(id)).keep(4 << 20));
    elect(&mut all, 0);
    fill(&mut all, 60);
    all.world.disk(2, RECORDS).stall();
    fill(&mut all, 100);
    open_late(&mut all, 1);
    all.world.partition(&[1], &[0, 2], true);
    all.world.disk(2, RECORDS).go_on();
    confirms_soon(&mut all);
}

#[test]
fn no_snapshots_are_held_back_for_a_reader_that_has_lost_its_place_while_it_caught_up() {
    let mut all = found(12, 17);
    let _state = compute::<Tally<false>>(&mut all, 0);
    fill(&mut all, 60);
    all.run_for(secs(2));
    all.world.disk(15, SNAPSHOTS).worsen(1, &DiskFault::Slow(secs(3)));
    all.begin(15, all.node(15).log("orders").keep(KEEP).nearby());
    all.run_for(secs(3));
    all.open([16], |log| log.existing().keep(KEEP));
    members(&mut all, 0, &[0, 1, 16]);
    all.run_for(secs(40));
    stays_small(&mut all);
}

fn wipe(all: &Machines, host: u32, folder: &str) {
    let disk = all.world.disk(host, folder);
    disk.names().into_iter().for_each(|file| _ = disk.hold().run(StoreOp::Remove { file }));
}

/// Voter 0 alone has the state, and its disk does not give it. Voter 1 has lost its snapshot, and machine 2 is down and far behind.
fn one_holder(all: &mut Machines, voters: &[u32]) {
    let voters = Vec::from_iter(voters.iter().copied().map(id));
    all.open(0..3, move |log| log.voters(voters.clone()).keep(KEEP));
    let log = all.log(0);
    all.on(0, async move { log.prefer(id(0)).await.unwrap() });
    let state = compute::<Tally<false>>(all, 0);
    all.log(2);
    all.crash(2);
    all.run_for(secs(3));
    fill(all, 200);
    all.on(0, async move { state.close().await });
    all.run_for(secs(5));
    all.crash(1);
    wipe(all, 1, SNAPSHOTS);
}

fn come_back(all: &mut Machines, host: u32) {
    all.start(host);
    all.open([host], |log| log.keep(KEEP));
    all.run_for(secs(10));
}

#[test]
fn a_voter_that_is_behind_or_empty_does_not_count_as_having_the_state() {
    for is_empty in [false, true] {
        let mut all = Machines::new(&[""; 3]);
        one_holder(&mut all, &[0, 1, 2]);
        all.world.disk(0, SNAPSHOTS).stall();
        come_back(&mut all, 1);
        let log = all.log(0);
        let call = all.begin(0, async move { log.members([0, 1, 2].map(id)).await });
        all.run_for(secs(10));
        [RECORDS, SNAPSHOTS].into_iter().filter(|_| is_empty).for_each(|folder| wipe(&all, 2, folder));
        come_back(&mut all, 2);
        let why = all.end(&call).unwrap_err().to_string();
        assert!(why.contains("may lack a snapshot"), "{why}");
    }
}

#[test]
fn a_member_that_lacks_the_state_itself_does_not_count_on_a_silent_voter() {
    let mut all = Machines::new(&[""; 3]);
    (0..3).for_each(|host| all.crash(host));
    all.tune = |it| it.relay(false);
    (0..3).for_each(|host| all.start(host));
    one_holder(&mut all, &[0, 1]);
    come_back(&mut all, 2);
    all.crash(2);
    wipe(&all, 2, SNAPSHOTS);
    all.world.disk(0, SNAPSHOTS).stall();
    all.world.partition(&[1], &[2], true);
    [1, 2].into_iter().for_each(|host| come_back(&mut all, host));
    let log = all.log(2);
    let why = all.on(2, async move { log.members([0, 1].map(id)).await }).unwrap_err().to_string();
    assert!(why.contains("may lack a snapshot"), "{why}");
}
