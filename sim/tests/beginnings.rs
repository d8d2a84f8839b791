//! A fold or a name begins, or is forgotten, while the members know different things.

use net_sdk::rt;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, Tally};
use crate::common::{MS, hide, secs};
use crate::lifetime::{LOG, open};
use crate::neighbours::{restart, serve, write};

#[test]
fn a_name_that_is_served_comes_back_when_a_member_has_forgotten_it_unawares() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.keep(KEEP));
    let [serving, forgetting] = [0, 2].map(|host| all.log(host));
    let _served = serve(&mut all, 0, &serving, 7, 1).unwrap();
    write(&mut all, 100, 10 * MS);
    all.world.partition(&[0], &[1, 2], true);
    all.run_for(secs(60));
    all.on(2, async move { forgetting.forget_events("7").await }).unwrap();
    all.world.partition(&[0], &[1, 2], false);
    all.run_for(secs(60));
    all.crash(0);
    restart(&mut all, 1);
    let log = all.log(1);
    drop(serve(&mut all, 1, &log, 7, 1).unwrap());
}

/// In any order, and with pauses of up to some round trips, or longer.
#[test]
fn members_that_begin_at_different_records_agree_on_a_new_fold_that_can_miss_some() {
    for (case, pause) in [0, 1, 3, 8, 20, 3_000].into_iter().enumerate() {
        let mut all = Machines::apart(&[""; 3], |_, far| far * MS);
        let start =
            |all: &mut Machines| (0..3).for_each(|it| all.open([it], |log| log.keep((64 << 10) << it)));
        start(&mut all);
        write(&mut all, 60, 5 * MS);
        all.run_for(secs(2));
        for host in 0..3 {
            let log = all.log(host);
            all.on(host, async move { log.close().await });
        }
        start(&mut all);
        let logs = [0, 1, 2].map(|host| (host, all.log(host)));
        let folds = logs.map(|(host, log)| {
            all.begin(host, async move {
                rt::sleep((host + case as u32 % 2) % 3 * pause * MS).await;
                let fold = log.fold::<Tally<true>>().await.unwrap();
                (fold.read().await.unwrap().0, fold)
            })
        });
        let counts = folds.map(|it| all.end(&it)).map(|(count, _)| count);
        assert!(counts == [counts[0]; 3] && counts[0] < 60, "{counts:?} after pauses of {pause} ms");
    }
}

#[test]
fn a_late_fold_whose_first_snapshot_is_too_old_for_the_others_makes_another() {
    let mut all = Machines::new(&[""; 3]);
    all.open([0], |log| log.keep(4 << 20));
    all.open(1..3, |log| log.keep(KEEP));
    write(&mut all, 480, 5 * MS);
    // Its snapshots keep up with the records only if those come from a slow disk.
    all.crash(0);
    all.start(0);
    all.open([0], |log| log.keep(4 << 20));
    all.world.disk(0, LOG).worsen(0, &DiskFault::Slow(10 * MS));
    let _first = open::<Tally<false>>(&mut all, 0).unwrap();
    all.run_for(secs(10));
    all.crash(0);
    restart(&mut all, 1);
    let second = open::<Tally<false>>(&mut all, 1).unwrap();
    assert_eq!(all.on(1, async move { second.read().await.unwrap().0 }), 480);
}

#[test]
fn a_new_name_opens_on_a_member_that_has_trimmed_only_records_of_the_log_itself() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([0, 1].map(id)));
    all.open([1], |log| log.voters([0, 1].map(id)).keep(64 << 10));
    all.append(0);
    let (log, asked) = (all.log(0), all.log(0));
    all.on(0, async move {
        hide(&asked, 1_200).await;
    });
    let _first = serve(&mut all, 0, &log, 7, 1).unwrap();
    all.run_for(secs(5));
    restart(&mut all, 1);
    let log = all.log(1);
    drop(serve(&mut all, 1, &log, 7, 1).unwrap());
}
