//! What the program `world` does besides running one world: searching, replaying and shrinking plans,
//! and trying the planted bugs.

mod bench;
mod campaign;
mod exhaust;
mod search;
pub mod workload;

use std::cell::RefCell;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use net_sim::artefact::{Record, timeline};
use net_sim::plan::Kind;
use net_sim::shrink::{class, shrink};
use net_sim::{Failure, Plan, check, scenario};
use search::{Found, Limits, PROGRESS, search};

pub const USAGE: &str = "       world bench [CASE..] [--seconds N] [--runs N] [--seed N] [--ciphers null|portable|ring] [--json]
       world campaign [SCENARIO..] [--runs N] [--from SEED] [--seconds N] [--faults N] [--failures N] [--jobs N]
                      [--within SECONDS]     (by the wall clock)
       world traces [--seeds N] [--from SEED]
       world swarm [--scenario NAME] [--runs N] [--from SEED] [--nodes N] [--seconds N] [--faults N] [--jobs N]
                   [--only WORDS]     (seeds of such drills, trials or workloads)
       world replay FILE [TIMELINE]     (writes what happened to TIMELINE, as text)
       world shrink [FILE]     (without a file: 500 faults among 50 nodes, of which two make it fail)
       world planted [--bug NAME,..] [--runs N] [--from SEED] [--seconds N] [--only WORDS]      (built with --features planted)
       world exhaust [--what handshake|crossing|rekey|renewal|resume|all] [--losses N] [--duplicates N] [--reorders N]
                     [--crashes N] [--timers N] [--states N] [--bug NAME] [--json]";

/// Runs the command that the arguments name; `None` if they name none.
pub fn run(args: &[String]) -> Option<ExitCode> {
    let rest = args.get(1..).unwrap_or_default();
    let outcome = match args.first().map(String::as_str)? {
        "bench" => bench::run(rest),
        "campaign" => campaign::run(rest),
        "traces" => campaign::traces(rest),
        "swarm" => swarm(rest),
        "replay" => replay(rest),
        "shrink" => smaller(rest),
        "planted" => planted(rest),
        "exhaust" => exhaust::run(rest),
        _ => return None,
    };
    Some(outcome.unwrap_or_else(|error| {
        eprintln!("{error}\nusage:\n{USAGE}");
        ExitCode::from(2)
    }))
}

struct Options {
    scenario: String,
    bug: Option<String>,
    only: Option<String>,
    runs: u64,
    from: u64,
    nodes: u32,
    seconds: u64,
    faults: u32,
    jobs: Option<u64>,
}

impl Options {
    /// So many seeds of this scenario from the first on; with `--only`, of those that have a trial, a drill or a workload with these words.
    fn seeds(&self, scenario: &str) -> Result<impl Iterator<Item = u64> + Clone, String> {
        let is_wanted = move |seed: &u64| {
            let has = |words: &String| {
                scenario::features(scenario, self.nodes, *seed).iter().any(|it| it.contains(words))
            };
            self.only.as_ref().is_none_or(has)
        };
        let all = (0..).map(move |step| self.from.wrapping_add(step));
        if !all.clone().take(2 * scenario::SEEDS_OF_RUSH as usize).any(|seed| is_wanted(&seed)) {
            return Err(format!(
                "no seed of {scenario} has anything called so: `--only` takes words of a mark, or a drill's `file::function`"
            ));
        }
        Ok(all.filter(is_wanted).take(self.runs as usize))
    }
}

fn options(args: &[String]) -> Result<Options, String> {
    let mut o = Options {
        scenario: "mesh".into(),
        bug: None,
        only: None,
        runs: 100,
        from: 0,
        nodes: 8,
        seconds: 20,
        faults: 40,
        jobs: None,
    };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let value = args.next().ok_or_else(|| format!("{arg} needs a value"))?;
        let number = || value.parse::<u64>().map_err(|e| format!("{arg} {value}: {e}"));
        match arg.as_str() {
            "--scenario" => o.scenario.clone_from(value),
            "--bug" => o.bug = Some(value.clone()),
            "--only" => o.only = Some(value.clone()),
            "--runs" => o.runs = number()?,
            "--from" => o.from = number()?,
            "--nodes" => o.nodes = number()? as u32,
            "--seconds" => o.seconds = number()?,
            "--faults" => o.faults = number()? as u32,
            "--jobs" => o.jobs = Some(number()?),
            _ => return Err(format!("unknown option {arg}")),
        }
    }
    if o.runs == 0 || o.jobs == Some(0) {
        return Err(format!("with --{} 0 nothing would be tried", if o.runs == 0 { "runs" } else { "jobs" }));
    }
    if scenario::named(&o.scenario).is_none() {
        let known: Vec<&str> = scenario::ALL.iter().map(|(name, _)| *name).collect();
        return Err(format!("no scenario is called {}; there are {known:?}", o.scenario));
    }
    Ok(o)
}

thread_local! {
    /// The first one of the present run.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// From now on panics are not printed, but noted for their runs.
fn note_panics() {
    std::panic::set_hook(Box::new(|panic| {
        PANIC.with_borrow_mut(|first| _ = first.get_or_insert_with(|| panic.to_string().replace('\n', " ")));
    }));
}

/// Lives a plan; a panic is a failure. So is one that the SDK has caught, as in the handler of a call.
fn live(plan: &Plan) -> Result<u64, Failure> {
    let run = scenario::named(&plan.scenario).ok_or_else(|| Failure {
        at: Duration::ZERO,
        node: None,
        what: format!("no scenario is called {}", plan.scenario),
    })?;
    PANIC.take();
    let outcome = check::caught(|| run(plan).map(|w| (w.now(), w.trace())));
    // The panic comes first: it names its line, and what failed may only follow from it.
    match (outcome, PANIC.take()) {
        (outcome, None) => outcome.map(|(_, trace)| trace),
        (Ok((at, _)), Some(panic)) => {
            Err(Failure { at, node: None, what: format!("{panic}; that was caught") })
        }
        (Err(failure), Some(panic)) => {
            Err(Failure { what: format!("{panic}; then {}", failure.what), ..failure })
        }
    }
}

fn swarm(args: &[String]) -> Result<ExitCode, String> {
    let o = options(args)?;
    if o.bug.is_some() {
        return Err("a swarm plants no bug: `world planted --bug NAME` does".into());
    }
    let template = scenario::swarm(&o.scenario, o.nodes, Duration::from_secs(o.seconds)).at_most(o.faults);
    let chosen = Vec::from_iter(o.seeds(&o.scenario)?.take_while(|_| o.only.is_some()));
    let plan =
        move |at: usize| Plan::random(chosen.get(at).copied().unwrap_or(o.from + at as u64), &template);
    let limits = Limits { jobs: o.jobs, ..Limits::default() };
    let Some(Found { marks, failed, .. }) = search(o.runs as usize, plan, limits)? else {
        return Ok(ExitCode::FAILURE);
    };
    let met =
        Kind::ALL.concat().into_iter().filter(|k| marks.faults.keys().any(|(kind, _)| kind == k)).count();
    println!("{} runs of {}, {failed} failed, {met} kinds of faults", o.runs, o.scenario);
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn load(args: &[String]) -> Result<(Plan, String), String> {
    let [file] = args else { return Err("one file is needed".into()) };
    Ok((Plan::load(file).map_err(|e| e.to_string())?, file.clone()))
}

fn replay(args: &[String]) -> Result<ExitCode, String> {
    let (plan, _) = load(args.get(..1).unwrap_or_default())?;
    note_panics();
    net_sim::journal::listen();
    for fault in plan.in_vain() {
        eprintln!(
            "`{fault}` may do nothing: the plan has {} nodes, from 0, and lasts {:?}",
            plan.nodes, plan.time
        );
    }
    let outcome = match args.get(1) {
        None => live(&plan),
        Some(out) => {
            let record = Rc::new(RefCell::new(Record::default()));
            let outcome = check::recorded(record.clone(), || live(&plan));
            let failure = outcome.as_ref().err().map(ToString::to_string);
            let options = timeline::Options { title: plan.scenario.clone(), failure, nodes: Vec::new() };
            std::fs::write(out, timeline::text(&record.take(), &options))
                .map_err(|e| format!("{out}: {e}"))?;
            outcome
        }
    };
    Ok(match outcome {
        Ok(trace) => {
            println!("{} faults, {} nodes: no failure\ntrace {trace:016x}", plan.faults.len(), plan.nodes);
            ExitCode::SUCCESS
        }
        Err(failure) => {
            println!("failed {failure}");
            ExitCode::FAILURE
        }
    })
}

fn smaller(args: &[String]) -> Result<ExitCode, String> {
    let (plan, file) = if args.is_empty() {
        let (plan, file) = (scenario::two_faults_among(500, 50), "two-faults.plan".to_owned());
        std::fs::write(&file, plan.to_string()).map_err(|e| format!("{file}: {e}"))?;
        (plan, file)
    } else {
        load(args)?
    };
    if plan.faults.is_empty() {
        return Err(format!("{file} has no faults to leave out: `world replay {file}` tells what happens"));
    }
    // Panics are expected while plans are tried, and said at the end.
    note_panics();
    // The wall clock only measures the simulator; nothing in the world sees it.
    #[allow(clippy::disallowed_methods)]
    let start = std::time::Instant::now();
    let (mut runs, mut told) = (0, Duration::ZERO);
    let out = format!("{}.min.plan", file.strip_suffix(".plan").unwrap_or(&file));
    let (mut kind, mut fewest) = (None, plan.faults.len());
    let run = |smaller: &Plan| {
        runs += 1;
        if start.elapsed() >= told + PROGRESS {
            told = start.elapsed();
            let (faults, nodes) = (smaller.faults.len(), smaller.nodes);
            eprintln!("{runs} runs in {} s; it tries {faults} faults among {nodes} nodes", told.as_secs());
        }
        let failure = live(smaller).err()?;
        let its = class(&failure.what);
        // For whoever stops it early. The last write tells if the file cannot be written.
        if *kind.get_or_insert_with(|| its.clone()) == its && (1..fewest).contains(&smaller.faults.len()) {
            fewest = smaller.faults.len();
            _ = std::fs::write(&out, smaller.to_string());
        }
        Some(failure)
    };
    let Some(shrunk) = shrink(&plan, 5_000, run) else {
        return Err(format!("{file} does not fail"));
    };
    std::fs::write(&out, shrunk.plan.to_string()).map_err(|e| format!("{out}: {e}"))?;
    println!("{}", shrunk.plan);
    println!(
        "{} faults to {}, {} nodes to {}, in {} runs and {:.1} s; failed {}",
        plan.faults.len(),
        shrunk.plan.faults.len(),
        plan.nodes,
        shrunk.plan.nodes,
        shrunk.runs,
        start.elapsed().as_secs_f64(),
        shrunk.failure
    );
    println!("written to {out}");
    Ok(ExitCode::SUCCESS)
}

#[cfg(not(feature = "planted"))]
fn planted(_args: &[String]) -> Result<ExitCode, String> {
    Err("this build has no planted bugs: cargo run --release -p net-sim --features planted --bin world -- planted".into())
}

/// Tries each bug on seed after seed until a checker finds it.
#[cfg(feature = "planted")]
fn planted(args: &[String]) -> Result<ExitCode, String> {
    use net_proto::planted::{ALL, Bug, choose};

    let o = options(args)?;
    note_panics();
    let seeds = o.seeds("rush")?;
    let of_replicas = |bug: Bug| bug.of_replica() || bug.of_writers() || bug.of_copies();
    let is_drilled = |bug: Bug| bug.of_drills() || bug == Bug::ReadUnchecked;
    // The others of daemons take moments that only the tests of their machines try.
    let of_hosts = |bug: Bug| {
        matches!(
            bug,
            Bug::OutboxRenumbers
                | Bug::StartsGiven
                | Bug::ForgetsEarly
                | Bug::ReserveLost
                | Bug::ForceUnheard
                | Bug::ForkRootless
        )
    };
    // Of the transport one seed in turn on each of six scenarios, of `grammar` two; of calls three of four on `storm`.
    let run = |seed: u64, bug: Bug| {
        let (name, nodes, seconds, seed) = match seed % 7 {
            _ if bug.of_bus() => ("bus", 5, o.seconds, seed),
            _ if bug.of_procedures() => ("runbook", 6, o.seconds, seed),
            _ if is_drilled(bug) => ("rush", 6, o.seconds, seed),
            _ if of_replicas(bug) => ("replicas", 4, o.seconds, seed),
            _ if of_hosts(bug) => ("daemons", 4, o.seconds, seed),
            _ if bug.of_plane() => ("discover", 6, o.seconds.min(10), seed),
            // Every fourth seed has jobs.
            _ if bug.of_jobs() => ("channels", 5, o.seconds.min(10), 4 * seed + 1),
            _ if bug.of_channels() => ("channels", 5, o.seconds.min(10), seed),
            // Every third seed has subnets.
            _ if bug.of_subnets() => ("channels", 5, o.seconds.min(10), 3 * seed + 2),
            _ if bug.of_calls() && seed % 4 == 3 => ("calls", 4, o.seconds, seed / 4),
            _ if bug.of_calls() => ("storm", 4, o.seconds, seed / 4 * 3 + seed % 4),
            0 => ("pair", 4, o.seconds.min(10), seed / 7),
            1 => ("mesh", 4, o.seconds.min(10), seed / 7),
            2 => ("watchers", 3, o.seconds, seed / 7),
            3 => ("scarce", 5, o.seconds, seed / 7),
            4 => ("tunnels", 2, o.seconds, seed / 7),
            _ => ("grammar", 7, o.seconds, seed / 7 * 2 + seed % 7 - 5),
        };
        let swarm = scenario::swarm(name, nodes, Duration::from_secs(seconds)).at_most(30);
        live(&Plan::random(seed, &swarm))
    };
    let (mut found, mut tried, mut all) = (0, 0, Vec::new());
    // Calls of these scenarios run once; `exhaust_planted` tries what is wrong with the others. Machines of the mesh have
    // tests of their own.
    let elsewhere = |bug: &Bug| {
        let rare = matches!(
            bug,
            Bug::RepeatableEverywhere
                | Bug::HedgesUnbounded
                | Bug::RoomForOne
                | Bug::OldTermCounted
                | Bug::LongestWins
                | Bug::CommitUnmatched
                | Bug::ReadEarly
                | Bug::EchoReused
        );
        bug.of_mesh()
            && !bug.of_plane()
            && !bug.of_channels()
            && !bug.of_subnets()
            && !bug.of_jobs()
            && !of_replicas(*bug)
            && !of_hosts(*bug)
            || rare
    };
    let mut bugs: Vec<_> = ALL.iter().filter(|(bug, ..)| !elsewhere(bug)).collect();
    if let Some(wanted) = &o.bug {
        let known = |name: &str| bugs.iter().copied().find(|(_, known, _)| *known == name);
        let unknown = |name: &str| match ALL.iter().find(|(_, known, _)| *known == name) {
            Some(_) => format!("no scenario looks for {name}, but a test does: see docs/SIMULATION.md"),
            None => format!("no bug is called {name}"),
        };
        let named = wanted.split(',').map(|name| known(name).ok_or_else(|| unknown(name)));
        bugs = named.collect::<Result<_, _>>()?;
    }
    choose(Bug::None);
    let mut planes: Vec<_> = bugs.iter().map(|(bug, ..)| *bug).collect();
    planes.dedup_by_key(|bug| {
        (
            bug.of_bus(),
            bug.of_calls(),
            bug.of_plane(),
            bug.of_channels(),
            bug.of_subnets(),
            bug.of_jobs(),
            of_replicas(*bug),
            bug.of_procedures(),
            is_drilled(*bug),
            of_hosts(*bug),
        )
    });
    for (seed, like) in seeds.clone().take(20).flat_map(|seed| planes.iter().map(move |like| (seed, *like))) {
        run(seed, like).map_err(|failure| format!("without a bug seed {seed} fails: {failure}"))?;
    }
    for (bug, name, text) in bugs {
        choose(*bug);
        tried += 1;
        let hit = (1u64..).zip(seeds.clone()).find_map(|(count, seed)| Some((count, run(seed, *bug).err()?)));
        match hit {
            Some((seeds, failure)) => {
                found += 1;
                all.push(seeds);
                println!("{name:<24} {seeds:>6} seeds  {:.90}", failure.brief().what);
            }
            None => println!("{name:<24} not in {} seeds: {text}", o.runs),
        }
    }
    choose(Bug::None);
    all.sort_unstable();
    println!("{found} of {tried} found; median {} seeds", all.get(all.len() / 2).copied().unwrap_or(0));
    // Of all one may be a matter of luck; who asks for one wants that one.
    Ok(if found == tried || o.bug.is_none() && found + 1 == tried {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
