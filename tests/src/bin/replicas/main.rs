//! Replicated logs on real processes: `cargo run --release -p net-tests --bin replicas -- COMMAND`. Each command prints rows of JSON;
//! `docs/BENCHMARKS.md` says what they measure, and `docs/FAULTS.md` what the storm does. Linux only.

mod etcd;
mod group;
mod idle;
mod member;
mod storm;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde_json::json;

use etcd::Cluster;
use group::Group;

const USAGE: &str = "usage: replicas rate [PAIRS]             64 appenders on three voters, on one, and on etcd; 7 times in turn
       replicas reads [PAIRS]            the same with 64 linearizable readers
       replicas kills [KILLS]            the gap in writes after the leader is killed, and etcd's; 50 kills each
       replicas idle [LOGS] [SECONDS]    processor time of logs at rest, and of JetStream's streams; 1,000 for 30 s
       replicas storm [SECONDS]          kills and cuts in network namespaces; 600 s";

const APPENDERS: usize = 64;
/// How long they append,
const TIME: Duration = Duration::from_secs(3);
/// and what.
const RECORD: [u8; 64] = [7; 64];
/// Who writes one record after the other waits so long in between.
const PAUSE: Duration = Duration::from_millis(2);
/// Nothing takes longer, unless something is wrong.
const LIMIT: Duration = Duration::from_secs(60);

/// What is counted for a rate.
#[derive(Clone, Copy)]
enum Work {
    Writes,
    /// Linearizable ones.
    Reads,
}

/// Three members in processes of their own, through each of which somebody writes.
trait Three {
    /// Waits for the next receipt: whose it is, and when it came.
    fn receipt(&mut self) -> (usize, Instant);
    fn leader(&self) -> Option<usize>;
    /// With SIGKILL.
    fn kill(&mut self, member: usize);
    fn start(&mut self, member: usize);

    /// Waits until each of these has got some receipts. Answers the longest time without any.
    fn go_on(&mut self, members: &[usize]) -> Duration {
        let (begin, mut counts) = (Instant::now(), [0; 3]);
        let (mut last, mut gap) = (begin, Duration::ZERO);
        while members.iter().any(|member| counts[*member] <= 30) {
            let (member, at) = self.receipt();
            counts[member] += u32::from(at > begin);
            (gap, last) = (gap.max(at.saturating_duration_since(last)), last.max(at));
            assert!(begin.elapsed() < LIMIT, "a member does not write any more: {counts:?}");
        }
        gap
    }

    /// Kills the leader so often. Answers the gaps in writes, in milliseconds.
    fn gaps(&mut self, kills: u64) -> Vec<f64> {
        let gap = |_| {
            let leader = net_tests::lab::until("somebody leads", || {
                self.go_on(&[0, 1, 2]);
                self.leader()
            });
            self.kill(leader);
            let gap = self.go_on(&[(leader + 1) % 3, (leader + 2) % 3]);
            self.start(leader);
            gap.as_secs_f64() * 1e3
        };
        (0..kills).map(gap).collect()
    }
}

/// The least, the median and the most.
fn spread(values: impl IntoIterator<Item = f64>) -> [f64; 3] {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    [0, values.len() / 2, values.len() - 1].map(|at| rounded(values[at]))
}

fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

fn kills(count: u64) {
    let mut group = Group::on_loopback(3, "append");
    let [_, median, worst] = spread(group.gaps(count));
    let receipts = group.check();
    let [_, their_median, their_worst] = spread(Cluster::new().writing().gaps(count));
    for (row, ours, theirs) in [("median gap", median, their_median), ("worst gap", worst, their_worst)] {
        let ratio = rounded(ours / theirs);
        println!(
            "{}",
            json!({"row": row, "kills": count, "receipts": receipts, "ms": ours, "etcd_ms": theirs, "ratio": ratio})
        );
    }
}

fn rate(pairs: u64, work: Work) {
    let name = match work {
        Work::Writes => "writes",
        Work::Reads => "reads",
    };
    let ours = |voters| Group::on_loopback(voters, name).line(LIMIT).2.parse().expect("a number");
    let runs: Vec<[f64; 3]> = (0..pairs).map(|_| [ours(3), ours(1), Cluster::new().rate(work)]).collect();
    let median = |of: usize| spread(runs.iter().map(|run| run[of]))[1].round();
    for (row, other) in [("three voters against one", 1), ("three voters against etcd", 2)] {
        let [least, ratio, most] = spread(runs.iter().map(|run| run[0] / run[other]));
        let (ours, theirs) = (median(0), median(other));
        println!(
            "{}",
            json!({"row": row, "per_s": ours, "other_per_s": theirs, "ratio": ratio, "least": least, "most": most})
        );
    }
}

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let Some((command, rest)) = arguments.split_first() else { return usage() };
    if command == "member" {
        member::live(rest);
    }
    let numbers: Option<Vec<u64>> = rest.iter().map(|word| word.parse().ok().filter(|n| *n > 0)).collect();
    let Some(numbers) = numbers else { return usage() };
    let number = |at: usize, usual: u64| numbers.get(at).copied().unwrap_or(usual);
    match command.as_str() {
        "rate" => rate(number(0, 7), Work::Writes),
        "reads" => rate(number(0, 7), Work::Reads),
        "kills" => kills(number(0, 50)),
        "idle" => idle::run(number(0, 1_000), Duration::from_secs(number(1, 30))),
        "storm" => storm::run(Duration::from_secs(number(0, 600))),
        _ => return usage(),
    }
    ExitCode::SUCCESS
}

fn usage() -> ExitCode {
    eprintln!("{USAGE}");
    ExitCode::from(2)
}
