//! Many seeds of every scenario, and the proof that a seed is a run.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use net_sim::plan::Kind;
use net_sim::{Plan, World, scenario};

use super::live;
use super::search::{Found, Limits, search};
use super::workload::{self, Ciphers};

/// Scenarios of a campaign: name, nodes, seeds for each thousand asked for.
const SCENARIOS: [(&str, u32, u64); 16] = [
    ("mesh", 8, 850),
    ("pair", 2, 850),
    ("ciphers", 2, 500),
    ("bus", 5, 500),
    ("grammar", 7, 200),
    ("scarce", 5, 100),
    ("calls", 4, 60),
    ("storm", 4, 500),
    ("channels", 5, 100),
    ("replicas", 4, 200),
    ("runbook", 6, 40),
    ("rush", 6, 100),
    ("daemons", 4, 100),
    ("tunnels", 2, 100),
    ("watchers", 4, 100),
    ("discover", 7, 100),
];
/// From so many seeds on, everything that must be reached has been.
const ENOUGH: u64 = 500;
/// Then `replicas` gets at least so many: only every second hundred has a bus and workers.
const OF_REPLICAS: u64 = 200;
/// They are chosen among so many: only every fourth hundred has a channel that discards.
const AMONG: u64 = 400;
/// `runbook` gets at least so many, for its rarest procedures.
const OF_RUNBOOK: u64 = 48;
/// From one seed of a scenario to the next: a prime, so that it comes to each one once.
const STRIDE: u64 = 137;
/// A campaign that has only a time goes through its scenarios so many times more at most, each with the next seeds.
const ROUNDS: u64 = 50;

fn numbers(args: &[String], names: &[&str]) -> Result<Vec<Option<u64>>, String> {
    let mut found = vec![None; names.len()];
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let value = args.next().ok_or_else(|| format!("{arg} needs a value"))?;
        let place = names.iter().position(|n| n == arg).ok_or_else(|| format!("unknown option {arg}"))?;
        found[place] = Some(value.parse().map_err(|e| format!("{arg} {value}: {e}"))?);
    }
    Ok(found)
}

/// How many runs a scenario has in its turn: the cheaper they are, the more.
fn runs_in_turn(name: &str) -> usize {
    match name {
        "runbook" => 1,
        "rush" => 48,
        _ => 3,
    }
}

/// First the seed with most features that none before it has, for as long as there is one. The others keep their order.
fn novel_first(mut seeds: Vec<(u64, Vec<String>)>) -> impl Iterator<Item = u64> {
    let mut had = BTreeSet::new();
    for next in 0..seeds.len() {
        let news = |at: &usize| seeds[*at].1.iter().filter(|it| !had.contains(*it)).count();
        let best = (next..seeds.len()).min_by_key(|at| Reverse(news(at)));
        let Some(best) = best.filter(|at| news(at) > 0) else { break };
        had.extend(seeds[best].1.clone());
        seeds[next..=best].rotate_right(1);
    }
    seeds.into_iter().map(|(seed, _)| seed)
}

/// The runs of a campaign: scenario, nodes, seed. Scenarios take turns. Each begins with a few seeds that have all its features, and strides
/// through the others, as neighbours are alike. So the beginning is a sample of all; but slow seeds come last, as a campaign may have little time.
fn schedule(only: &[&str], runs: u64, from: u64) -> Vec<(&'static str, u32, u64)> {
    let mut all = Vec::new();
    for (name, nodes, share) in SCENARIOS.into_iter().filter(|it| only.is_empty() || only.contains(&it.0)) {
        let least = match name {
            "replicas" if runs >= ENOUGH => OF_REPLICAS,
            "runbook" if runs >= ENOUGH => OF_RUNBOOK,
            "rush" if runs >= ENOUGH => scenario::SEEDS_OF_RUSH,
            _ => 0,
        };
        let count = (runs * share).div_ceil(1_000).max(least);
        let stride = if count.is_multiple_of(STRIDE) { 1 } else { STRIDE };
        let among = if name == "replicas" && runs >= ENOUGH { AMONG } else { count };
        let seeds = (0..count).map(|step| step * stride % count).chain(count..among).map(|step| from + step);
        let seeds = novel_first(seeds.map(|seed| (seed, scenario::features(name, nodes, seed))).collect());
        let mut seeds = Vec::from_iter(seeds.take(count as usize));
        seeds.sort_by_key(|seed| scenario::is_slow(name, *seed));
        all.extend(
            seeds.into_iter().enumerate().map(|(at, seed)| (at / runs_in_turn(name), (name, nodes, seed))),
        );
    }
    all.sort_by_key(|(turn, _)| *turn);
    all.into_iter().map(|(_, run)| run).collect()
}

/// `world campaign`: seeds of all scenarios, or of those that are named. A failure makes it fail, and so does a mark of theirs that was never
/// reached; if none is named, also a kind of fault that never happened.
pub fn run(args: &[String]) -> Result<ExitCode, String> {
    let only: Vec<&str> = args.iter().map(String::as_str).take_while(|it| !it.starts_with('-')).collect();
    let known = SCENARIOS.map(|(name, ..)| name);
    if let Some(name) = only.iter().find(|name| !known.contains(name)) {
        return Err(format!("a campaign has no scenario {name}, only {}", known.join(", ")));
    }
    let names = ["--runs", "--from", "--seconds", "--faults", "--failures", "--jobs", "--within"];
    let given = numbers(&args[only.len()..], &names)?;
    if let Some(at) = [0, 5, 6].into_iter().find(|at| given[*at] == Some(0)) {
        return Err(format!("with {} 0 nothing would be tried", names[at]));
    }
    let (runs, from) = (given[0].unwrap_or(1_000), given[1].unwrap_or(0));
    let (time, faults) = (Duration::from_secs(given[2].unwrap_or(20)), given[3].unwrap_or(40) as u32);
    let mut seeds = schedule(&only, runs, from);
    let enough = seeds.len();
    // Who gives only a time wants it used.
    let rounds = given[6].filter(|_| given[0].is_none()).map_or(0, |time| time.min(ROUNDS));
    (1..=rounds).for_each(|round| seeds.extend(schedule(&only, runs, from.saturating_add(round * runs))));
    let count = seeds.len();
    let plan = move |at: usize| {
        let (name, nodes, seed) = seeds[at];
        Plan::random(seed, &scenario::swarm(name, nodes, time).at_most(faults))
    };
    let limits = Limits { jobs: given[5], failures: given[4], time: given[6].map(Duration::from_secs) };
    let Some(found) = search(count, plan, limits)? else { return Ok(ExitCode::FAILURE) };
    let Found { marks, tried, failed, simulated, took } = found;
    let mut missing = Vec::new();
    if runs >= ENOUGH {
        let names = if only.is_empty() { &known[..] } else { &only[..] };
        let mut required: Vec<_> = names.iter().flat_map(|name| scenario::required_of(name)).collect();
        if only.is_empty() {
            let wanted = Kind::ALL.concat();
            let never = wanted.into_iter().filter(|k| !marks.faults.keys().any(|(kind, _)| kind == k));
            missing.extend(never.map(|kind| format!("fault {}", kind.name())));
            required.extend(scenario::REQUIRED);
        }
        let reached = |name: &str| marks.marks.get(name).is_some_and(|(hits, _)| *hits > 0);
        missing.extend(required.into_iter().filter(|name| !reached(name)).map(|n| format!("mark {n}")));
    }
    missing.iter().for_each(|what| println!("never reached: {what}"));
    let unreached =
        if missing.is_empty() { String::new() } else { format!(", {} never reached", missing.len()) };
    println!(
        "{tried} seeds from {from}, {failed} failed{unreached}; {:.1} node-hours of plans in {:.0} s",
        simulated.as_secs_f64() / 3_600.0,
        took.as_secs_f64()
    );
    // Only all seeds together have to reach everything.
    let has_reached = missing.is_empty() || tried < enough;
    Ok(if failed == 0 && tried > 0 && has_reached { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// `world traces`: the trace hash of seed after seed, a line each. Two builds must print the same.
///
/// Every seed is a mesh of four under random faults; every tenth the whole SDK as well, and every twentieth the scenarios of replicated logs.
pub fn traces(args: &[String]) -> Result<ExitCode, String> {
    let given = numbers(args, &["--seeds", "--from"])?;
    let (seeds, from) = (given[0].unwrap_or(1_000), given[1].unwrap_or(0));
    let template = scenario::swarm("mesh", 4, Duration::from_secs(3)).at_most(20);
    for seed in from..from + seeds {
        let plan = Plan::random(seed, &template);
        let trace = live(&plan).map_err(|failure| format!("seed {seed}: {failure}"))?;
        println!("{seed} mesh {trace:016x}");
        if seed % 10 == 0 {
            let (mut world, _): (World, _) = workload::sdk(seed, 3, Ciphers::Portable, true);
            world.run_for(Duration::from_secs(3)).map_err(|failure| format!("seed {seed}: {failure}"))?;
            println!("{seed} sdk {:016x}", world.trace());
        }
        // Odd and even seeds have different cases of a drill.
        let of_logs = SCENARIOS.iter().filter(|it| ["replicas", "runbook", "rush"].contains(&it.0));
        for (name, nodes, _) in of_logs.filter(|_| matches!(seed % 40, 19 | 38)) {
            let plan = Plan::random(seed, &scenario::swarm(name, *nodes, Duration::from_secs(4)).at_most(20));
            let trace = live(&plan).map_err(|failure| format!("seed {seed}: {failure}"))?;
            println!("{seed} {name} {trace:016x}");
        }
    }
    Ok(ExitCode::SUCCESS)
}
