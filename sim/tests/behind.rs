//! A member of a replicated log begins behind records that the others have removed.

use net_sdk::log::{Entry, LogError, Refused, Start};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// Four files of the smallest size.
const KEEP: u64 = 256 << 10;
const RECORD: [u8; 8 << 10] = [7; 8 << 10];

/// Appends three times as much as is kept, and waits until that is trimmed. The position of the last of these 100 records.
fn fill(all: &mut Machines, host: u32) -> u64 {
    let log = all.log(host);
    let last = all.on(host, async move {
        for _ in 0..100 {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
        log.last()
    });
    all.run_for(secs(2));
    last
}

#[test]
fn a_member_knows_the_last_record_though_only_refusals_are_left() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]).keep(1));
    let (last, log) = (all.append(0), all.log(0));
    all.on(0, async move {
        for _ in 0..10 {
            let refused = |_| log.append_if(u64::MAX, "never").expect("room");
            for receipt in (0..400).map(refused).collect::<Vec<_>>() {
                assert_eq!(receipt.await, Err(LogError::Refused(Refused::Changed(last))));
            }
        }
    });
    all.run_for(secs(2));
    all.open([1], |log| log.voters([id(0)]).keep(1));
    let log = all.log(1);
    all.on(1, async move {
        let first = log.tail(Start::At(1)).next().await;
        assert!(matches!(first, Ok(Entry::Lost { positions, .. }) if positions.end > last + 1));
        assert_eq!(log.latest().await, Ok(last));
    });
    all.crash(1);
    all.start(1);
    all.open([1], |log| log.voters([id(0)]).keep(1));
    let log = all.log(1);
    all.on(1, async move {
        log.members([id(0), id(1)]).await.expect("they vote");
        log.elect(id(1)).await.expect("it leads");
        log.append_if(last, "two").expect("room").await.expect("nobody was faster");
    });
}

#[test]
fn latest_asks_again_if_its_answer_may_be_among_what_was_trimmed() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP));
    (0..3).for_each(|host| _ = all.append(host));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    all.append(0);
    all.world.partition(&[0], &[1, 2], true);
    let log = all.log(0);
    let latest = all.begin(0, async move { log.latest().await });
    let last = fill(&mut all, 1);
    all.world.partition(&[0], &[1, 2], false);
    assert_eq!(all.end(&latest), Ok(last));
    assert_eq!(all.status(0).unsure, 0, "no record was in doubt");
}
