//! The program `world`: what it says, and that the same seed is the same run in two processes.

use std::process::Command;

#[test]
fn two_processes_agree() {
    let run = |seed: &str| {
        let out = Command::new(env!("CARGO_BIN_EXE_world"))
            .args(["--seed", seed, "--nodes", "12", "--seconds", "5"])
            .output()
            .expect("the program runs");
        assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
        let text = String::from_utf8(out.stdout).unwrap();
        text.lines().find_map(|l| l.strip_prefix("trace ")).expect("a trace line").to_owned()
    };
    let first = run("7");
    assert_eq!(first, run("7"));
    assert_ne!(first, run("8"));
}

/// A few of the seeds that `.ci/determinism` compares between debug and release builds.
#[test]
fn many_seeds_agree_in_two_processes() {
    let run = || {
        let world = Command::new(env!("CARGO_BIN_EXE_world")).args(["traces", "--seeds", "12"]).output();
        let out = world.expect("the program runs");
        assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
        String::from_utf8(out.stdout).unwrap()
    };
    let first = run();
    assert_eq!(first.lines().count(), 14, "{first}");
    assert_eq!(first, run());
}

#[test]
fn the_program_says_what_it_can_do() {
    let out = Command::new(env!("CARGO_BIN_EXE_world")).arg("--help").output().expect("the program runs");
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    assert!(out.status.success() && text.starts_with("usage: world [--seed N]"), "{text}");
    for command in ["bench", "campaign", "traces", "swarm", "replay", "shrink", "planted", "exhaust"] {
        assert!(text.contains(&format!("\n       world {command} ")), "{command}: {text}");
    }
}

#[test]
fn a_swarm_does_not_pass_as_if_it_had_planted_a_bug() {
    let args = ["swarm", "--runs", "1", "--bug", "LatestLocal"];
    let out = Command::new(env!("CARGO_BIN_EXE_world")).args(args).output().expect("the program runs");
    assert_eq!(out.status.code(), Some(2));
}

#[test]
fn a_campaign_takes_only_the_scenarios_that_are_named() {
    let run = |name| {
        let args = ["campaign", "pair", name, "--runs", "2", "--seconds", "1"];
        Command::new(env!("CARGO_BIN_EXE_world")).args(args).output().expect("the program runs")
    };
    assert!(String::from_utf8_lossy(&run("ciphers").stdout).contains("\n3 seeds from 0, 0 failed"));
    assert!(String::from_utf8_lossy(&run("cyphers").stderr).contains("no scenario cyphers"));
}

#[test]
fn a_campaign_whose_time_is_over_says_what_it_has_reached() {
    let args = ["campaign", "pair", "--runs", "100000", "--jobs", "1", "--within", "1"];
    let out = Command::new(env!("CARGO_BIN_EXE_world")).args(args).output().expect("the program runs");
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    assert!(text.contains("the time is over after ") && text.contains(" of 85000 seeds\n"), "{text}");
}

#[test]
fn a_search_that_would_try_nothing_does_not_pass() {
    for args in [["campaign", "--runs", "0"], ["campaign", "--jobs", "0"], ["swarm", "--runs", "0"]] {
        let out = Command::new(env!("CARGO_BIN_EXE_world")).args(args).output().expect("the program runs");
        assert_eq!(out.status.code(), Some(2), "{args:?}");
    }
}

#[test]
fn a_campaign_counts_the_same_on_any_number_of_threads() {
    let [one, three] = ["1", "3"].map(|jobs| {
        let args = ["campaign", "pair", "--runs", "6", "--seconds", "2", "--jobs", jobs];
        let out = Command::new(env!("CARGO_BIN_EXE_world")).args(args).output().expect("the program runs");
        let text = String::from_utf8_lossy(&out.stdout).into_owned();
        // The time follows.
        text.rsplit_once(" in ").expect("it says how long it took").0.to_owned()
    });
    assert!(one.contains("reached") && one.contains("\n6 seeds from 0, 0 failed"), "{one}");
    assert_eq!(one, three);
}

#[test]
fn a_swarm_counts_the_same_on_any_number_of_threads() {
    let [one, three] = ["1", "3"].map(|jobs| {
        let args = ["swarm", "--scenario", "pair", "--runs", "6", "--seconds", "2", "--jobs", jobs];
        let out = Command::new(env!("CARGO_BIN_EXE_world")).args(args).output().expect("the program runs");
        String::from_utf8_lossy(&out.stdout).into_owned()
    });
    assert!(one == three && one.contains("\n6 runs of pair, 0 failed"), "{one}\n{three}");
}
