//! Two copies have found that they differ. What happens next must not undo that.

use std::time::Duration;

use net_proto::storage::StoreOp;
use net_sdk::fold::{Fold, Folded};
use net_sdk::log::{LogError, ReplicaFailure};
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::secs;
use crate::common::tally::KEEP;
use crate::dropouts::voters;
use crate::forgetful::{backup, confirms, put_back, put_back_founder, text_at, three};
use crate::holes::{elect, put};
use crate::mended::{LOG, SNAPSHOTS, write};

/// The operator sees the stranger, stops it, and does what was overlooked: `restore`. The others have had an election meanwhile.
#[test]
fn a_stranger_that_is_restored_does_not_pass_its_records_on() {
    let mut all = put_back_founder(1, u64::MAX);
    let stray = (0..20).map(|_| put(&mut all, 0, "stray")).last().expect("there are some");
    assert_eq!([1, 2].map(|host| all.status(host).strangers), [[id(0)]; 2]);
    all.run_for(secs(2));
    // It takes one for a learner that it meets before it has committed a record of its own.
    let has_learner = all.status(0).members.len() > 1;
    all.crash(0);
    elect(&mut all, 2);
    all.start(0);
    let how = all.node(0).log("orders");
    let restored = all.on(0, how.restore());
    match (has_learner, restored) {
        (true, Err(LogError::Another { .. })) => {}
        (false, Err(LogError::Replica { why: ReplicaFailure::Alone, .. })) => {}
        other => panic!("{other:?}"),
    }
    assert!(text_at(&mut all, 1, stray) != "stray" && confirms(&mut all, 1));
}

fn has_confirmed(all: &Machines) -> bool {
    backup(all, 0).iter().any(|(_, bytes)| bytes.windows(9).any(|it| it == b"confirmed"))
}

/// Machine 1 has forgotten a record that only 0 has, and gone on with 2. Machine 0 has met their leader, and is a stranger. The log goes on,
/// and the other one comes to lead.
fn with_another_leader() -> Machines {
    let mut all = three(3, KEEP);
    let earlier = backup(&all, 1);
    all.crash(2);
    put(&mut all, 0, "confirmed");
    all.run_for(secs(2));
    all.world.pause(0);
    all.crash(1);
    put_back(&mut all, 1, &earlier);
    (1..3).for_each(|host| all.start(host));
    all.open(1..3, |log| log.keep(KEEP));
    write(&mut all, 1, 3);
    all.world.resume(0);
    all.run_for(secs(15));
    let (old, new) = if all.status(1).leader == Some(id(1)) { (1, 2) } else { (2, 1) };
    assert_eq!(all.status(old).strangers, [id(0)]);
    write(&mut all, old, 100);
    assert!(has_confirmed(&all));
    elect(&mut all, new);
    all.run_for(secs(15));
    all
}

#[test]
fn a_copy_that_knows_it_has_diverged_keeps_its_records_under_the_next_leader() {
    let mut all = with_another_leader();
    assert_eq!((has_confirmed(&all), all.status(0).is_current), (true, false));
}

#[test]
fn followers_show_a_stranger_too_and_after_its_restart() {
    let mut all = with_another_leader();
    all.crash(0);
    all.start(0);
    all.open([0], |log| log.keep(KEEP));
    all.run_for(secs(9));
    assert_eq!([1, 2].map(|host| all.status(host).strangers), [[id(0)]; 2]);
}

/// Both sides have met. The note `reached` of a healthy follower is damaged, for which the guide says to do nothing.
#[test]
fn a_copy_that_takes_a_new_number_still_knows_its_strangers() {
    let said = [false, true].map(|is_damaged| {
        let mut all = put_back_founder(1, KEEP);
        assert_eq!([1, 2].map(|host| all.status(host).strangers), [[id(0)]; 2]);
        let confirmed = put(&mut all, 1, "confirmed");
        let stray = (0..130).map(|_| put(&mut all, 0, "stray")).last().expect("there are some");
        assert!(confirmed < stray);
        all.run_for(secs(2));
        [0, 2].into_iter().for_each(|host| all.crash(host));
        if is_damaged {
            all.world.disk(2, LOG).put("reached", b"x");
        }
        [0, 2].into_iter().for_each(|host| all.start(host));
        all.open([0, 2], |log| log.keep(KEEP));
        all.run_for(secs(9));
        has_stray(&all, 2)
    });
    assert_eq!(said, [false; 2], "the healthy copy has records of the stranger");
}

fn strangers(all: &mut Machines, host: u32) -> Vec<u32> {
    let status = all.status(host);
    (0..9).filter(|it| status.strangers.contains(&id(*it))).collect()
}

fn has_stray(all: &Machines, host: u32) -> bool {
    backup(all, host).iter().any(|(_, it)| it.windows(5).any(|it| it == b"stray"))
}

/// Counts the records `stray`.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Strays(u64);

impl Fold for Strays {
    type Record = u64;
    const NAME: &'static str = "foreign";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, more: u64) -> Result<(), String> {
        self.0 += more;
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<u64, String> {
        Ok((bytes == b"stray").into())
    }
}

/// Has a state open until its machine crashes.
pub fn compute<F: Fold + Default>(all: &mut Machines, host: u32) {
    let log = all.log(host);
    let state: Folded<F> = all.on(host, async move { log.fold().await.expect("it opens") });
    all.begin(host, async move {
        let _open = state;
        std::future::pending::<()>().await
    });
}

/// Machine 0 has a record `stray`, and no majority. 1 leads 2, and both know 0 for a stranger. The learner 3 has been down since before.
fn parted(keep: u64, has_fold: bool) -> Machines {
    let mut all = Machines::new(&[""; 4]);
    all.open([0], |log| log.voters([0, 1, 2].map(id)).keep(keep));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    elect(&mut all, 0);
    all.open([3], |log| log.learner().keep(keep));
    if has_fold {
        compute::<Strays>(&mut all, 0);
    }
    write(&mut all, 3, 1);
    let (earlier, shelf) = (backup(&all, 1), all.world.disk(1, SNAPSHOTS));
    let saved = Vec::from_iter(shelf.names().into_iter().filter_map(|it| Some((shelf.content(&it)?, it))));
    (2..4).for_each(|host| all.crash(host));
    put(&mut all, 0, "stray");
    write(&mut all, 0, if has_fold { 120 } else { 5 });
    all.world.pause(0);
    all.crash(1);
    put_back(&mut all, 1, &earlier);
    shelf.names().into_iter().for_each(|file| _ = shelf.hold().run(StoreOp::Remove { file }));
    saved.iter().for_each(|(bytes, name)| shelf.put(name, bytes));
    (1..3).for_each(|host| all.start(host));
    all.open(1..3, |log| log.keep(KEEP));
    elect(&mut all, 1);
    if has_fold {
        compute::<Strays>(&mut all, 1);
    }
    write(&mut all, 1, 100);
    all.world.resume(0);
    all.run_for(secs(15));
    assert_eq!([1, 2].map(|host| strangers(&mut all, host)), [[0]; 2]);
    all
}

#[test]
fn a_member_that_was_away_takes_no_records_from_a_stranger_of_its_leader() {
    let mut all = parted(u64::MAX, false);
    all.start(3);
    let how = all.node(3).log("orders").learner();
    let opened = all.begin(3, how.open());
    all.run_for(secs(60));
    let opened = opened.lock().unwrap().clone().map(|it| it.map(drop));
    assert_eq!((has_stray(&all, 3), opened), (false, Some(Ok(()))));
}

#[test]
fn nor_a_snapshot() {
    let mut all = parted(KEEP, true);
    // For 90 s the snapshot of the majority cannot be read.
    let shelves = [1, 2].map(|host| all.world.disk(host, SNAPSHOTS));
    shelves.iter().for_each(|it| it.worsen(0, &DiskFault::Errors(1_000_000)));
    all.start(3);
    all.open([3], |log| log.learner().keep(KEEP));
    all.run_for(secs(90));
    shelves.iter().for_each(|it| it.mend(0));
    all.run_for(secs(60));
    all.crash(0);
    (0..40).for_each(|_| _ = all.append(1));
    all.run_for(secs(10));
    assert!(!(1..4).any(|host| has_stray(&all, host)));
    let said = [2, 3].map(|host| {
        let log = all.log(host);
        all.on(host, async move {
            let state = log.fold::<Strays>().await.expect("it opens");
            state.through(log.latest().await.unwrap()).await.expect("it goes on").0
        })
    });
    assert_eq!(said, [0; 2], "records of the stranger in the states of the voter 2 and the learner 3");
}

/// Nothing is trimmed. The program on the machine that was put back is started again and again.
#[test]
fn a_stranger_that_is_restarted_often_does_not_take_over_the_majority() {
    let mut all = put_back_founder(1, u64::MAX);
    let confirmed = put(&mut all, 1, "confirmed");
    (0..130).for_each(|_| _ = put(&mut all, 0, "stray"));
    for _ in 0..66 {
        all.crash(0);
        all.start(0);
        all.open([0], |log| log);
        all.append(0);
    }
    all.run_for(secs(60));
    let texts = [0, 1].map(|host| text_at(&mut all, host, confirmed));
    assert_eq!(texts, ["stray", "confirmed"]);
    assert_eq!(
        (has_stray(&all, 1), voters(&mut all, 1), strangers(&mut all, 1)),
        (false, vec![0, 1, 2], vec![0])
    );
}

/// One bit turns over in the commit that has the newest mark `replica:lineage` of a healthy follower, or of the stranger.
#[test]
fn a_damaged_lineage_lets_no_stranger_in() {
    let said = [None, Some(0), Some(2)].map(|damaged| {
        let mut all = put_back_founder(1, u64::MAX);
        (0..130).for_each(|_| _ = put(&mut all, 0, "stray"));
        // The two commits with a new lineage may have the vote, too. A list behind them writes that again.
        write(&mut all, 1, 2);
        for (host, log) in [0, 1].map(|host| (host, all.log(host))) {
            all.on(host, async move { log.prefer(id(host)).await.expect("it votes") });
        }
        all.run_for(secs(2));
        [0, 2].into_iter().for_each(|host| all.crash(host));
        if let Some(host) = damaged {
            let (file, mut bytes) =
                backup(&all, host).into_iter().filter(|it| it.0.starts_with('0')).max().unwrap();
            let at = bytes.windows(15).rposition(|it| it == b"replica:lineage").expect("it has one");
            bytes[at] ^= 1;
            all.world.disk(host, LOG).put(&file, &bytes);
        }
        [0, 2].into_iter().for_each(|host| all.start(host));
        all.open([0, 2], |log| log);
        all.run_for(secs(9));
        ([1, 2].map(|host| has_stray(&all, host)), voters(&mut all, 1), strangers(&mut all, 1))
    });
    assert_eq!(said, [(); 3].map(|()| ([false; 2], vec![0, 1, 2], vec![0])));
}
