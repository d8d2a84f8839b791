//! Who waits for a turn, or for a vote.

use std::sync::Arc;
use std::time::Duration;

use net_sdk::rt;
use net_sim::LinkConfig;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};
use crate::dropouts::voters;
use crate::forgetful::{confirms, three};
use crate::holes::elect;
use crate::mended::{LOG, write};

/// Three voters so far apart, and a fourth machine. Machine 0 leads.
fn apart(delay: Duration) -> Machines {
    let mut all = Machines::apart(&[""; 4], |_, _| delay);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    write(&mut all, 1, 1);
    all
}

#[test]
fn an_append_with_a_name_gets_its_turn_beside_tasks_that_append_one_after_the_other() {
    let mut all = apart(25 * MS);
    let (log, mesh) = (all.log(1), all.node(3));
    for log in vec![log.clone(); 200] {
        all.begin(1, async move { while log.append_once(log.append_name(), &["one"]).await.is_ok() {} });
    }
    all.run_for(secs(1));
    let here = all.on(1, async move {
        rt::timeout(secs(30), log.append_once(log.append_name(), &["two"])).await.is_ok()
    });
    let from_elsewhere = all.on(3, async move {
        let log = mesh.connect(id(1)).await.unwrap().log("orders");
        log.append_once(log.append_name().await.unwrap(), &["three"]).await.is_ok()
    });
    let found = (here, from_elsewhere);
    assert_eq!(found, (true, true));
}

/// The program stores each name before it uses it, as the guide says. They come at about two thirds of what the member can do.
#[test]
fn a_member_gets_over_a_short_cut_though_names_are_a_moment_older_than_their_calls() {
    let mut all = apart(25 * MS);
    let (log, waiting) = (all.log(1), Arc::new(()));
    let counted = waiting.clone();
    all.begin(1, async move {
        loop {
            for (log, counted) in vec![(log.clone(), counted.clone()); 3] {
                drop(rt::spawn(async move {
                    let name = log.append_name();
                    rt::sleep(150 * MS).await;
                    log.append_once(name, &["one"]).await.expect("it is committed");
                    drop(counted);
                }));
            }
            rt::sleep(10 * MS).await;
        }
    });
    let found = [true, false, false, false, false, false].map(|is_cut| {
        all.world.partition(&[1], &[0, 2], is_cut);
        all.run_for(secs(8));
        Arc::strong_count(&waiting) - 2
    });
    assert!(found[5] < 200, "calls that wait, every 8 s: {found:?}");
}

/// One caller has one order of 50 KB, and repeats it every second while its member is cut off.
#[test]
fn an_append_that_is_repeated_under_its_name_takes_room_once() {
    let mut all = three(3, u64::MAX);
    all.world.partition(&[1], &[0, 2], true);
    let log = all.log(1);
    let taken = all.on(1, async move {
        let (name, order) = (log.append_name(), [vec![7; 50_000]]);
        for _ in 0..90 {
            _ = rt::timeout(secs(1), log.append_once(name, &order)).await;
        }
        log.append(&order[0]).map(drop)
    });
    assert_eq!(taken, Ok(()));
}

/// Voter 2 is gone, and 3 is to take its place. That has all when it is restarted, which is before the aim is committed. It comes back much later,
/// behind a link on which it needs minutes for what it has missed.
#[test]
fn a_successor_that_had_caught_up_long_ago_gets_no_vote_before_it_has_again() {
    let mut all = three(4, u64::MAX);
    all.open([3], |log| log);
    write(&mut all, 3, 1);
    all.crash(2);
    all.run_for(secs(5));
    all.world.disk(1, LOG).worsen(0, &DiskFault::Slow(secs(3)));
    let log = all.log(0);
    all.begin(0, async move { log.members([0, 1, 3].map(id)).await });
    all.run_for(200 * MS);
    all.crash(3);
    all.run_for(secs(2));
    all.world.disk(1, LOG).mend(0);
    all.run_for(secs(10));
    write(&mut all, 0, 1_000);
    assert_eq!(voters(&mut all, 0), [0, 1, 2]);
    for host in [0, 1] {
        all.world.set_links(host, 3, &LinkConfig { rate: Some(500_000), ..LinkConfig::delay(MS) });
    }
    all.start(3);
    all.open([3], |log| log);
    all.run_for(secs(15));
    let found = (voters(&mut all, 0), confirms(&mut all, 0));
    assert_eq!(found, (vec![0, 1, 2], true));
}

/// As in `outdated`, but machine 3 does not die: its disk fills, which the leader knows long before the aim is committed.
#[test]
fn a_named_successor_whose_disk_has_long_been_full_gets_no_vote() {
    let mut all = three(4, u64::MAX);
    all.open([3], |log| log);
    write(&mut all, 3, 1);
    for host in [0, 2, 3] {
        all.world.set_links(host, 1, &LinkConfig { rate: Some(1_000_000), ..LinkConfig::delay(MS) });
    }
    write(&mut all, 0, 1_000);
    all.crash(2);
    let log = all.log(0);
    all.begin(0, async move { log.members([0, 1, 3].map(id)).await });
    all.run_for(secs(10));
    all.world.disk(3, LOG).worsen(0, &DiskFault::Full);
    let log = all.log(0);
    all.on(0, async move { drop(log.append(vec![7; 1 << 20])) });
    all.run_for(secs(20));
    assert_eq!((all.status(0).full, voters(&mut all, 0)), (vec![id(3)], vec![0, 1, 2]));
    all.run_for(secs(300));
    assert_eq!((voters(&mut all, 0), confirms(&mut all, 0)), (vec![0, 1, 2], true));
}

/// The disk of machine 2 hangs, while the others go on and trim.
#[test]
fn a_member_whose_disk_hangs_gives_no_name_that_nobody_can_use() {
    let mut all = three(4, crate::common::tally::KEEP);
    all.world.disk(2, LOG).worsen(0, &DiskFault::Slow(secs(600)));
    let (log, mesh) = (all.log(0), all.node(3));
    all.on(0, async move {
        for _ in 0..1_100 {
            log.append_once(log.append_name(), &[[7; 5_000]]).await.expect("it is committed");
        }
    });
    all.run_for(secs(20));
    let said = all.on(3, async move {
        let name = mesh.connect(id(2)).await.unwrap().log("orders").append_name().await.ok()?;
        mesh.connect(id(0)).await.unwrap().log("orders").append_once(name, &["one"]).await.err()
    });
    assert!(said.is_none(), "{said:?}");
}

#[test]
fn all_that_fifteen_members_may_have_under_way_fits_into_the_task_of_their_leader() {
    let mut all = Machines::new(&[""; 16]);
    all.open(0..16, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    (0..16).for_each(|host| drop(all.log(host)));
    all.run_for(secs(2));
    let term = all.status(0).term;
    all.world.starve(0, Some("net log"));
    for host in (1..16).flat_map(|host| [host; 64]) {
        let (log, other) = (all.log(host), all.log(host));
        all.begin(host, async move { log.append_once(log.append_name(), &["one"]).await });
        all.begin(host, async move { other.prefer(None).await });
    }
    all.run_for(20 * MS);
    all.world.starve(0, None);
    all.run_for(secs(2));
    assert_eq!(all.status(0).term, term);
}
