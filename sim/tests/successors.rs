//! A new member catches up and gets a vote, while the log is in use.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_sdk::log::WhenFull;
use net_sdk::rt;
use net_sim::LinkConfig;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};
use crate::dropouts::voters;
use crate::holes::elect;
use crate::mended::{LOG, write};

const RECORD: &[u8] = &[7; 40_000];

/// The log has 12 MB, and takes 0.4 MB a second. Machine 3 is new, and gets 1 MB a second. The longest time that a receipt takes while
/// it is given a vote, in a log that has had so many voters.
fn longest_wait(before: u32, trouble: impl FnOnce(&mut Machines)) -> Duration {
    longest_wait_with(before, trouble, |_| {})
}

/// The same, if something happens to it while it catches up.
fn longest_wait_with(
    before: u32,
    trouble: impl FnOnce(&mut Machines),
    meanwhile: impl FnOnce(&mut Machines),
) -> Duration {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..before, |log| log.voters((0..before).map(id)).when_full(WhenFull::StepAside));
    elect(&mut all, 0);
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..300 {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
    });
    for host in 0..3 {
        all.world.set_links(host, 3, &LinkConfig { rate: Some(8_000_000), ..LinkConfig::delay(MS) });
    }
    trouble(&mut all);
    all.open([3], |log| log);
    let (log, longest) = (all.log(0), Arc::<Mutex<Duration>>::default());
    let put = longest.clone();
    all.begin(0, async move {
        loop {
            let since = rt::now();
            log.append(RECORD).expect("room").await.expect("it is committed");
            let took = rt::now().since(since).max(*put.lock().unwrap());
            *put.lock().unwrap() = took;
            rt::sleep(100 * MS).await;
        }
    });
    meanwhile(&mut all);
    let log = all.log(0);
    all.world.eventually(secs(90), "it votes", |_| log.status().voters().any(|it| it == id(3))).unwrap();
    // The next receipt may be the one that waits.
    all.append(0);
    all.run_for(secs(1));
    *longest.lock().unwrap()
}

fn name(all: &mut Machines, voters: &'static [u32]) {
    let log = all.log(0);
    all.begin(0, async move { log.members(voters.iter().copied().map(id)).await });
}

#[test]
fn records_go_on_while_a_voter_that_is_gone_is_replaced() {
    let wait = longest_wait(3, |all| {
        all.crash(2);
        name(all, &[0, 1, 3]);
    });
    assert!(wait < secs(2), "{wait:?}");
}

#[test]
fn and_while_a_full_one_steps_aside() {
    let wait = longest_wait(3, |all| {
        all.world.disk(2, LOG).resize(1);
        while all.status(0).full.is_empty() {
            write(all, 0, 40);
        }
        all.run_for(secs(6));
    });
    assert!(wait < secs(2), "{wait:?}");
}

#[test]
fn and_while_the_only_voter_gets_a_second_one() {
    let wait = longest_wait(1, |all| name(all, &[0, 3]));
    assert!(wait < secs(2), "{wait:?}");
}

#[test]
fn also_if_that_is_restarted_before_it_has_caught_up() {
    let restart = |all: &mut Machines| {
        all.run_for(secs(16));
        assert_eq!(voters(all, 0), [0]);
        all.crash(3);
        all.run_for(secs(25));
        all.start(3);
        all.open([3], |log| log);
    };
    let wait = longest_wait_with(1, |all| name(all, &[0, 3]), restart);
    assert!(wait < secs(2), "{wait:?}");
}

/// The links of the new member are 300 ms long, and without a limit. The log has 10 MB, and takes 2 MB a second.
#[test]
fn a_distant_member_catches_up_if_the_leader_may_send_enough_in_a_round_trip() {
    let mut all = Machines::apart(&[""; 2], |_, _| 300 * MS);
    all.tune = |node| node.send_buffer(4 << 20);
    all.crash(0);
    all.start(0);
    all.open([0], |log| log.voters([id(0)]));
    let log = all.log(0);
    all.begin(0, async move {
        loop {
            drop(log.append(RECORD).expect("room"));
            rt::sleep(20 * MS).await;
        }
    });
    all.run_for(secs(5));
    all.open([1], |log| log.learner());
    let lags = [(); 2].map(|()| {
        all.run_for(secs(15));
        all.status(0)
            .members
            .iter()
            .find(|it| it.node == id(1))
            .and_then(|it| it.lag)
            .expect("it has answered")
    });
    assert!(lags[1] < lags[0].max(100), "records that it lacks after 15 and 30 s: {lags:?}");
}

/// Machine 3 is in a better zone, and its link carries half of what is appended.
#[test]
fn a_member_that_is_slower_than_the_log_is_not_chosen_for_a_vote_until_it_has_caught_up() {
    let mut all = Machines::new(&["@eu", "@eu", "@eu", "@us"]);
    all.open(0..3, |log| log);
    write(&mut all, 0, 100);
    for host in 0..3 {
        all.world.set_links(host, 3, &LinkConfig { rate: Some(400_000), ..LinkConfig::delay(MS) });
    }
    all.open([3], |log| log);
    for _ in 0..25 {
        write(&mut all, 0, 25);
    }
    assert!(!all.status(0).members.iter().any(|it| it.node == id(3) && it.is_to_vote));
    all.run_for(secs(120));
    assert!(voters(&mut all, 0).contains(&3));
}

/// Each round takes longer than an election may, and none gets shorter.
#[test]
fn a_distant_member_gets_its_vote_though_it_lags_for_as_long_as_records_come() {
    let mut all = Machines::apart(&[""; 2], |_, _| 400 * MS);
    all.open([0], |log| log.voters([id(0)]));
    let log = all.log(0);
    all.begin(0, async move {
        loop {
            drop(log.append("one").expect("room"));
            rt::sleep(50 * MS).await;
        }
    });
    all.open([1], |log| log);
    name(&mut all, &[0, 1]);
    all.run_for(secs(30));
    assert_eq!(voters(&mut all, 0), [0, 1]);
}

/// The learner 3 is down when the leader 2 dies, and is named in its place. Its first batch has small records, and comes at once.
#[test]
fn a_member_that_was_away_since_the_election_catches_up_before_it_votes() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 2);
    all.open([3], |log| log);
    write(&mut all, 3, 1);
    [2, 3].into_iter().for_each(|host| all.crash(host));
    all.run_for(secs(5));
    elect(&mut all, 0);
    name(&mut all, &[0, 1, 3]);
    (0..2_000).for_each(|_| _ = all.append(0));
    write(&mut all, 0, 1_500);
    for host in 0..3 {
        all.world.set_links(host, 3, &LinkConfig { rate: Some(40_000_000), ..LinkConfig::delay(MS) });
    }
    all.start(3);
    all.open([3], |log| log);
    let log = all.log(0);
    let lag = || log.status().members.iter().find(|it| it.node == id(3) && it.votes).map(|it| it.lag);
    all.world.eventually(secs(60), "it votes", |_| lag().is_some()).unwrap();
    assert!(matches!(lag(), Some(Some(..10))), "it lacks {:?} records", lag());
}

/// Both voters append as fast as the log takes it. Each record waits for machine 1, which thus has all that is committed.
#[test]
fn a_voter_that_is_gone_can_be_left_out_while_writers_fill_the_link() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    all.crash(2);
    all.world.set_links(0, 1, &LinkConfig { rate: Some(1_500_000), ..LinkConfig::delay(MS) });
    for host in 0..2 {
        let log = all.log(host);
        all.begin(host, async move {
            loop {
                _ = log.append(RECORD);
                rt::sleep(30 * MS).await;
            }
        });
    }
    all.run_for(secs(20));
    name(&mut all, &[0, 1]);
    let log = all.log(0);
    all.world.eventually(secs(300), "two vote", |_| log.status().voters().count() == 2).unwrap();
}
