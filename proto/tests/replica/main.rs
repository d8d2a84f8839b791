//! What nodes that keep a log together promise, whatever breaks: one leader a term, one record at a position of a term, nothing that
//! was committed is lost, and once all is well somebody leads.
// Which bug is planted is a setting of the process, so one test tries all, and the others are not run beside it.
#![cfg_attr(feature = "planted", allow(dead_code))]

mod node;
mod orders;
mod stories;
mod storm;

use orders::Limits;

/// A good deal of everything.
const SOME: Limits = Limits { timers: 4, records: 3, crashes: 2, wipes: 1, cuts: 2 };

#[cfg_attr(not(feature = "planted"), test)]
fn what_is_committed_stays_in_every_storm() {
    let seen: Vec<_> = (0..40).map(storm::run).collect();
    let elections: usize = seen.iter().map(|(elections, _)| elections).sum();
    let records: u64 = seen.iter().map(|(_, records)| records).sum();
    println!("{elections} elections, {records} records");
    assert!(
        elections > 80 && records > 4_000,
        "too little happened: {elections} elections, {records} records"
    );
}

#[cfg_attr(not(feature = "planted"), test)]
fn rare_orders_break_no_promise() {
    stories::ALL.iter().for_each(|story| story());
}

#[cfg_attr(not(feature = "planted"), test)]
fn no_random_order_breaks_a_promise() {
    orders::walks(0..2_000, SOME);
}

/// Somebody stands for election and may get a record, or two timers fire; nothing crashes, is wiped or is cut. Both searches stop at
/// their cap with states left over, so longer orders are not tried.
#[cfg_attr(not(feature = "planted"), test)]
fn the_first_states_of_an_election_without_faults_break_no_promise() {
    let none = Limits { timers: 0, records: 0, crashes: 0, wipes: 0, cuts: 0 };
    for limits in [Limits { timers: 1, records: 1, ..none }, Limits { timers: 2, ..none }] {
        println!("{} states", orders::shortest(limits, 20_000));
    }
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_found() {
    use net_proto::planted::{ALL, Bug, choose};
    use std::panic::{AssertUnwindSafe, catch_unwind};

    let fails = |test: &dyn Fn()| catch_unwind(AssertUnwindSafe(test)).is_err();
    let finds = || {
        stories::ALL.iter().any(|story| fails(story))
            || (0..60).any(|seed| fails(&|| _ = storm::run(seed)))
            || fails(&|| orders::walks(0..5_000, SOME))
    };
    assert!(!finds(), "without a bug");
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_replica()) {
        choose(*bug);
        let is_found = finds();
        choose(Bug::None);
        assert!(is_found, "{name} is not found");
    }
}
