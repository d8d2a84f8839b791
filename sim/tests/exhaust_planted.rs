//! The exhaustive search and the storms find planted bugs: `cargo test -p net-sim-tests --features planted --test exhaust_planted`.
#![cfg(feature = "planted")]

#[path = "calls.rs"]
mod calls;
mod common;
#[path = "cramped.rs"]
mod cramped;
#[path = "durable.rs"]
mod durable;
#[path = "exchange.rs"]
mod exchange;
#[path = "fair_calls.rs"]
mod fair_calls;
#[path = "fold.rs"]
mod fold;
#[path = "loans.rs"]
mod loans;
#[path = "log.rs"]
mod log;
#[path = "repeatable.rs"]
mod repeatable;
#[path = "rights.rs"]
mod rights;
#[path = "snapshots.rs"]
mod snapshots;

use std::panic::catch_unwind;
use std::time::Duration;

use net_proto::planted::{ALL, Bug, choose};
use net_sim::exhaust::{Limits, named, search};
use net_sim::{Plan, Sim, check, floodnet, scenario};

/// Plants a bug, and tries seeds until one fails.
fn find(bug: Bug, name: &str, fails: impl Fn(u64) -> bool) {
    choose(bug);
    let found = (0..500).find(|seed| fails(*seed));
    choose(Bug::None);
    println!("{name} after {} seeds", found.unwrap_or_else(|| panic!("{name} is not found")) + 1);
}

/// Which bug is planted is a setting of the process, so one test tries all.
#[test]
fn planted_bugs_are_found() {
    let limits = Limits { losses: 1, duplicates: 0, crashes: 0, timers: 1, ..Limits::default() };
    let scenario = named("handshake").expect("a scenario");
    let sound = || search(scenario, limits).unwrap_or_else(|found| panic!("without a bug: {found}"));
    let before = sound();
    for (bug, words, longest) in [
        (Bug::DataForgotten, "once faults ended", 7),
        (Bug::EarlyFlush, "counts as delivered", 6),
        (Bug::AckTimerStays, "spins", 2),
    ] {
        choose(bug);
        let found = search(scenario, limits).expect_err(&format!("{bug:?} is not found"));
        choose(Bug::None);
        println!("{bug:?} after {} states: {found}", found.report.states);
        assert!(found.what.contains(words), "{bug:?}: {found}");
        // Breadth first: the way is a shortest one, and ends with what broke.
        assert!(found.way.len() <= longest, "{bug:?}: {found}");
    }
    assert_eq!(sound(), before);
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_calls()) {
        // What is rare in a storm has tests of its own.
        let rare: [fn(); 7] = [
            calls::a_budget_ends_a_call_and_its_handler_is_told,
            calls::a_call_whose_answer_was_forgotten_does_not_run_again,
            calls::a_long_call_that_is_given_up_half_way_leaves_nothing_behind,
            fair_calls::a_service_that_hangs_leaves_room_for_the_long_calls_of_others,
            repeatable::only_what_is_repeatable_is_asked_twice,
            repeatable::few_calls_of_a_slow_service_are_hedged,
            repeatable::a_service_that_runs_calls_once_takes_none_that_may_run_elsewhere,
        ];
        let fails = |test: fn()| catch_unwind(test).is_err();
        find(*bug, name, |seed| {
            seed == 0 && rare.into_iter().any(fails) || catch_unwind(|| calls::storm(seed)).is_err()
        });
    }
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_exchange()) {
        find(*bug, name, |seed| catch_unwind(|| exchange::storm(seed)).is_err());
    }
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_log()) {
        let storms: [fn(u64); 3] = [log::storm, log::held_and_damaged, durable::storm];
        find(*bug, name, |seed| storms.into_iter().any(|storm| catch_unwind(|| storm(seed)).is_err()));
    }
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_fold()) {
        let storms: [fn(u64); 3] = [fold::storm, fold::watched_and_lacking, fold::closed_early];
        find(*bug, name, |seed| storms.into_iter().any(|storm| catch_unwind(|| storm(seed)).is_err()));
    }
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_writers() || *bug == Bug::LinkIgnored) {
        let live = scenario::named("replicas").expect("a scenario of this name");
        let swarm = scenario::swarm("replicas", 4, Duration::from_secs(20));
        find(*bug, name, |seed| check::caught(|| live(&Plan::random(seed, &swarm))).is_err());
    }
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_upkeep()) {
        let cramped: fn() = cramped::disks_that_fill_while_nobody_makes_snapshots_have_room_for_the_next_one;
        let tests = || snapshots::BREAKERS.into_iter().chain([cramped]);
        find(*bug, name, |_| tests().any(|test| catch_unwind(test).is_err()));
    }
    loans::BREAKERS.into_iter().for_each(|test| test());
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_loans()) {
        find(*bug, name, |seed| {
            seed == 0 && loans::BREAKERS.into_iter().any(|test| catch_unwind(test).is_err())
        });
    }
    for bug in [Bug::GuardUnchecked, Bug::ShownUnsigned, Bug::LeafOnly, Bug::WiderChild] {
        choose(bug);
        let found = rights::forged_grants(Sim::new(1));
        choose(Bug::None);
        println!("{bug:?}: {}", found.expect_err(&format!("{bug:?} is not found")));
    }
    // `OlderNoteWins` is rare in a flood, and has a test of its own in `proto`.
    for bug in [Bug::NotesForgotten, Bug::NoCompare, Bug::OfferOutlives, Bug::UrgentPruned] {
        find(bug, &format!("{bug:?}"), |seed| catch_unwind(|| floodnet::churn(seed)).is_err());
    }
}
