//! What nodes that keep a log together promise, whatever breaks: one leader a term, one record at a position of a term, nothing that
//! was committed is lost or missed by a read, and once all is well somebody leads.
// Which bug is planted is a setting of the process, so one test tries all, and the others are not run beside it.
#![cfg_attr(feature = "planted", allow(dead_code))]

mod cases;
mod exhaust;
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

#[cfg_attr(not(feature = "planted"), test)]
fn any_three_of_four_find_a_leader_while_the_voters_change() {
    orders::changes(0..40, Limits { wipes: 0, ..SOME });
}

#[cfg_attr(not(feature = "planted"), test)]
fn two_of_five_voters_that_lose_their_files_come_back() {
    (0..30).for_each(storm::wipe_two);
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_leader_whose_majority_rests_on_a_wiped_node_makes_way() {
    storm::strand_the_leader();
}

#[cfg_attr(not(feature = "planted"), test)]
fn no_order_within_small_limits_breaks_a_promise() {
    cases::small().iter().for_each(exhaust::search);
}

#[cfg(not(feature = "planted"))]
#[test]
#[ignore = "goes through seven million states"]
fn no_order_within_larger_limits_breaks_a_promise() {
    cases::large().iter().for_each(exhaust::search);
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

    // The search finds each by itself, from a start that was reached without the bug.
    let cases: Vec<_> = cases::small().into_iter().chain(cases::large()).collect();
    for (bug, name) in [
        (Bug::GrantUnsynced, "second candidate"),
        (Bug::CopyUnsynced, "two crashes"),
        (Bug::OldTermCounted, "two ends"),
        (Bug::PlaceIgnored, "two ends"),
        (Bug::WipedVotes, "record"),
        (Bug::LearnerCounted, "one voter stays"),
        (Bug::HandOverStays, "hand-over"),
        (Bug::ReadUnchecked, "old leader reads"),
        (Bug::EchoReused, "old leader reads"),
        (Bug::ReadEarly, "new leader reads"),
    ] {
        let case = cases.iter().find(|case| case.name == name).expect("a case");
        choose(bug);
        let failure = catch_unwind(AssertUnwindSafe(|| exhaust::search(case))).err();
        choose(Bug::None);
        // A search that does not end, or misses a sight, names its case. That is no broken promise.
        let is_found =
            failure.is_some_and(|why| why.downcast_ref::<String>().is_none_or(|why| !why.starts_with(name)));
        assert!(is_found, "`{name}` does not find {bug:?}");
    }
}
