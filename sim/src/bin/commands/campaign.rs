//! Many seeds of every scenario, and the proof that a seed is a run.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use net_sim::marks::{self, Marks};
use net_sim::plan::Kind;
use net_sim::{Failure, Plan, World, scenario};

use super::live;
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
/// How far it is, is said so often.
pub const PROGRESS: Duration = Duration::from_secs(30);
/// Bytes of the stack of each thread: what a program's first one usually has, on which `world replay` runs.
const STACK: usize = 8 << 20;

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
        "rush" => 24,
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
/// through the others, as neighbours are alike. So the beginning is a sample of all.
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
        let seeds = seeds.take(count as usize);
        all.extend(seeds.enumerate().map(|(at, seed)| (at / runs_in_turn(name), (name, nodes, seed))));
    }
    all.sort_by_key(|(turn, _)| *turn);
    all.into_iter().map(|(_, run)| run).collect()
}

/// What became of the plan with this index.
enum News {
    Began(usize),
    Ended(usize, Result<u64, Failure>, Marks),
}

/// Lives the plans in their order, on so many threads. A run is the same on any of them.
fn live_all(plans: Vec<Plan>, jobs: usize) -> Result<Receiver<News>, String> {
    let (sender, receiver) = channel();
    let (jobs, queue) = (jobs.min(plans.len()), Arc::new((plans, AtomicUsize::new(0))));
    for _ in 0..jobs {
        let (sender, queue) = (sender.clone(), queue.clone());
        let work = move || loop {
            let at = queue.1.fetch_add(1, Ordering::Relaxed);
            let Some(plan) = queue.0.get(at).filter(|_| sender.send(News::Began(at)).is_ok()) else { return };
            _ = sender.send(News::Ended(at, live(plan), marks::take()));
        };
        thread::Builder::new().stack_size(STACK).spawn(work).map_err(|e| format!("no thread begins: {e}"))?;
    }
    Ok(receiver)
}

fn report(plan: &Plan, failure: &Failure) -> Result<(), String> {
    let (name, seed) = (&plan.scenario, plan.seed);
    let file = format!("{name}-{seed}.plan");
    let shorter = if plan.faults.is_empty() { "" } else { ", `world shrink` makes it shorter" };
    println!("{name}, seed {seed} failed {}; `world replay {file}` tells more{shorter}", failure.brief());
    std::fs::write(&file, plan.to_string()).map_err(|e| format!("{file}: {e}"))
}

/// `world campaign`: seeds of all scenarios, or of those that are named. A failure makes it fail, and so does a mark of theirs that was never
/// reached; if none is named, also a kind of fault that never happened.
pub fn run(args: &[String]) -> Result<ExitCode, String> {
    let only: Vec<&str> = args.iter().map(String::as_str).take_while(|it| !it.starts_with('-')).collect();
    let known = SCENARIOS.map(|(name, ..)| name);
    if let Some(name) = only.iter().find(|name| !known.contains(name)) {
        return Err(format!("a campaign has no scenario {name}, only {}", known.join(", ")));
    }
    let names = ["--runs", "--from", "--seconds", "--faults", "--failures", "--jobs"];
    let given = numbers(&args[only.len()..], &names)?;
    if let Some(at) = [0, 5].into_iter().find(|at| given[*at] == Some(0)) {
        return Err(format!("with {} 0 nothing would be tried", names[at]));
    }
    let (runs, from) = (given[0].unwrap_or(1_000), given[1].unwrap_or(0));
    let (time, faults) = (Duration::from_secs(given[2].unwrap_or(20)), given[3].unwrap_or(40) as u32);
    let jobs =
        given[5].map_or_else(|| thread::available_parallelism().map_or(1, usize::from), |n| n as usize);
    let plans = schedule(&only, runs, from).into_iter();
    let plans = plans.map(|(name, nodes, seed)| (seed, scenario::swarm(name, nodes, time).at_most(faults)));
    let plans = Vec::from_iter(plans.map(|(seed, swarm)| Plan::random(seed, &swarm)));
    let simulated: f64 = plans.iter().map(|plan| f64::from(plan.nodes) * plan.time.as_secs_f64()).sum();
    // Panics are failures of their seeds, and said with them.
    std::panic::set_hook(Box::new(|_| {}));
    // The wall clock only measures the simulator; nothing in the world sees it.
    #[allow(clippy::disallowed_methods)]
    let begin = std::time::Instant::now();
    let news = live_all(plans.clone(), jobs)?;
    let (mut marks, mut under_way) = (Marks::default(), BTreeMap::new());
    let (mut failed, mut tried, mut told) = (0, 0, Duration::ZERO);
    while tried < plans.len() {
        match news.recv_timeout((told + PROGRESS).saturating_sub(begin.elapsed())) {
            Ok(News::Began(at)) => _ = under_way.insert(at, begin.elapsed()),
            Ok(News::Ended(at, outcome, its)) => {
                under_way.remove(&at);
                marks.add(its);
                tried += 1;
                if let Err(failure) = outcome {
                    failed += 1;
                    report(&plans[at], &failure)?;
                    if given[4].is_some_and(|most| failed >= most) {
                        println!("stopped after {tried} seeds and {} s", begin.elapsed().as_secs());
                        return Ok(ExitCode::FAILURE);
                    }
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => {
                return Err("the threads of the campaign have ended".into());
            }
        }
        if begin.elapsed() >= told + PROGRESS {
            told = begin.elapsed();
            eprintln!("{tried} of {} seeds in {} s, {failed} failed", plans.len(), told.as_secs());
            for (at, since) in under_way.iter().filter(|(_, since)| **since + PROGRESS <= told) {
                let (Plan { scenario, seed, .. }, time) = (&plans[*at], (told - *since).as_secs());
                eprintln!("{scenario}, seed {seed} has run for {time} s");
            }
        }
    }
    println!("{}", marks.table());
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
    println!(
        "{tried} seeds from {from}, {failed} failed; {:.1} node-hours of plans in {:.0} s",
        simulated / 3_600.0,
        begin.elapsed().as_secs_f64()
    );
    Ok(if failed == 0 && missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// `world traces`: the trace hash of seed after seed, a line each. Two builds must print the same.
///
/// Every seed is a mesh of four under random faults; every tenth the whole SDK as well.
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
    }
    Ok(ExitCode::SUCCESS)
}
