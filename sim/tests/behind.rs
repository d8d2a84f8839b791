//! A member of a replicated log begins behind records that the others have removed.

use net_sdk::log::{Entry, LogError, Refused, Start};

use crate::common::machines::{Machines, id};
use crate::common::secs;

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
