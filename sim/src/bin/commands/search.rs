//! Many plans on all processors: what `world campaign` and `world swarm` have in common.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use net_sim::marks::{self, Marks};
use net_sim::{Failure, Plan};

use super::{live, note_panics};

/// How far it is, is said so often.
pub const PROGRESS: Duration = Duration::from_secs(30);
/// Bytes of the stack of each thread: what a program's first one usually has, on which `world replay` runs.
const STACK: usize = 8 << 20;
/// Of each scenario one plan in so many is lived twice: a seed that is not the same run each time proves nothing, and cannot be replayed.
const TWICE: usize = 61;
/// The first of those, so that a short search has one.
const FIRST_TWICE: usize = 3;

/// What all plans of a search come to.
#[derive(Default)]
pub struct Found {
    pub marks: Marks,
    pub tried: usize,
    pub failed: u64,
    /// The time of all nodes in all plans, and that of the search by the wall clock.
    pub simulated: Duration,
    pub took: Duration,
}

/// How a search goes about it. By default it uses all processors, and tries all plans.
#[derive(Clone, Copy, Default)]
pub struct Limits {
    pub jobs: Option<u64>,
    /// It stops when so many have failed,
    pub failures: Option<u64>,
    /// and begins no plan after so long by the wall clock. Those under way are lived to their end: one may hang.
    pub time: Option<Duration>,
}

/// What became of the plan with this index.
enum News {
    Began(usize, Plan),
    Ended(usize, Result<u64, Failure>, Marks),
}

/// Lives so many plans in their order, on so many threads, until the time `is_over`. A run is the same on any of them.
fn live_all(
    count: usize,
    plan: impl Fn(usize) -> Plan + Send + 'static,
    jobs: usize,
    is_over: impl Fn() -> bool + Copy + Send + 'static,
) -> Result<Receiver<News>, String> {
    let (sender, receiver) = channel();
    let mut begun = BTreeMap::new();
    let queue = Arc::new(Mutex::new((0..count).map(move |at| {
        let plan = plan(at);
        let place = *begun.entry(plan.scenario.clone()).and_modify(|it| *it += 1).or_insert(1);
        (at, plan, place % TWICE == FIRST_TWICE)
    })));
    for _ in 0..jobs.min(count) {
        let (sender, queue) = (sender.clone(), queue.clone());
        let next = move || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
        let work = move || {
            while let Some((at, plan, is_twice)) = next().filter(|_| !is_over()) {
                let Ok(()) = sender.send(News::Began(at, plan.clone())) else { return };
                let (mut outcome, marks) = (live(&plan), marks::take());
                if is_twice {
                    outcome = outcome.and_then(|trace| repeats(&plan, trace));
                }
                _ = sender.send(News::Ended(at, outcome, marks));
            }
        };
        thread::Builder::new().stack_size(STACK).spawn(work).map_err(|e| format!("no thread begins: {e}"))?;
    }
    Ok(receiver)
}

/// Lives a plan again that has left this trace. Its marks do not count twice.
fn repeats(plan: &Plan, trace: u64) -> Result<u64, Failure> {
    let (again, _) = (live(plan), marks::take());
    if again == Ok(trace) {
        return Ok(trace);
    }
    let how = again.map_or_else(|it| format!("fails {}", it.brief()), |_| "leaves another trace".into());
    let what = format!("NOT DETERMINISTIC: it has passed, and a second run {how}");
    Err(Failure { at: Duration::ZERO, node: None, what })
}

fn report(plan: &Plan, failure: &Failure) -> Result<(), String> {
    let (name, seed) = (&plan.scenario, plan.seed);
    let file = format!("{name}-{seed}.plan");
    let shorter = if plan.faults.is_empty() { "" } else { ", `world shrink` makes it shorter" };
    println!("{name}, seed {seed} failed {}; `world replay {file}` tells more{shorter}", failure.brief());
    std::fs::write(&file, plan.to_string()).map_err(|e| format!("{file}: {e}"))
}

/// Lives the plans with the indexes below `count` within these limits. It prints its progress, each failure, and in the
/// end the marks. `None`: it has stopped early, as too many have failed.
pub fn search(
    count: usize,
    plan: impl Fn(usize) -> Plan + Send + 'static,
    Limits { jobs, failures, time }: Limits,
) -> Result<Option<Found>, String> {
    let jobs = jobs.map_or_else(|| thread::available_parallelism().map_or(1, usize::from), |n| n as usize);
    // Panics are failures of their seeds, and said with them.
    note_panics();
    // The wall clock only measures the simulator; nothing in the world sees it.
    #[allow(clippy::disallowed_methods)]
    let begin = std::time::Instant::now();
    let is_over = move || time.is_some_and(|time| begin.elapsed() >= time);
    let news = live_all(count, plan, jobs, is_over)?;
    let (mut found, mut under_way) = (Found::default(), BTreeMap::new());
    let (mut tried, mut told) = (0, Duration::ZERO);
    while tried < count {
        match news.recv_timeout((told + PROGRESS).saturating_sub(begin.elapsed())) {
            Ok(News::Began(at, plan)) => _ = under_way.insert(at, (plan, begin.elapsed())),
            Ok(News::Ended(at, outcome, marks)) => {
                let (plan, _) = under_way.remove(&at).expect("its thread has said that it begins");
                found.marks.add(marks);
                found.simulated += plan.time * plan.nodes;
                tried += 1;
                if let Err(failure) = outcome {
                    found.failed += 1;
                    report(&plan, &failure)?;
                    if failures.is_some_and(|most| found.failed >= most) {
                        println!("stopped after {tried} seeds and {} s", begin.elapsed().as_secs());
                        return Ok(None);
                    }
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) if is_over() && under_way.is_empty() => break,
            Err(RecvTimeoutError::Disconnected) => return Err("the threads of the search have ended".into()),
        }
        if begin.elapsed() >= told + PROGRESS {
            told = begin.elapsed();
            eprintln!("{tried} of {count} seeds in {} s, {} failed", told.as_secs(), found.failed);
            for (plan, since) in under_way.values().filter(|(_, since)| *since + PROGRESS <= told) {
                eprintln!(
                    "{}, seed {} has run for {} s",
                    plan.scenario,
                    plan.seed,
                    (told - *since).as_secs()
                );
            }
        }
    }
    println!("{}", found.marks.table());
    if tried < count {
        println!("the time is over after {tried} of {count} seeds");
    }
    Ok(Some(Found { tried, took: begin.elapsed(), ..found }))
}
