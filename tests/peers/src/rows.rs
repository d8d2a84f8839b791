//! What is measured, and the bounds.

use crate::verdict::Sense;

/// Who runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    /// The program `net`, with the arguments of `net bench`.
    Net,
    /// This program, for the stack that was chosen.
    Peer,
    /// This program, bare UDP.
    Bare,
}

/// One side of a job.
#[derive(Debug)]
pub struct Side {
    pub who: Who,
    /// What tables call it; the stack's name if empty.
    pub name: &'static str,
    pub args: &'static [&'static str],
}

/// Runs that take turns.
#[derive(Debug)]
pub struct Job {
    pub id: &'static str,
    pub sides: &'static [Side],
    /// Datagrams that the relay loses each way, in percent.
    pub loss: f64,
    /// Repetitions and seconds, if not those of the command line.
    pub fixed: Option<(u32, u64)>,
    /// How much longer a run may take than it works, in seconds.
    pub patience: u64,
}

/// What jobs are about. Each stack is here for one of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    Network,
    Logs,
    Daemons,
}

impl Job {
    pub fn subject(&self) -> Subject {
        match self.id.split('-').next() {
            Some("log") => Subject::Logs,
            Some("daemon") => Subject::Daemons,
            _ => Subject::Network,
        }
    }
}

/// What is read from a run.
#[derive(Clone, Copy, Debug)]
pub enum Metric {
    /// A number of the JSON.
    Key(&'static str),
    /// Processor time of both processes per GiB delivered, in seconds.
    ProcessorPerGib,
    /// The same per call, in microseconds.
    ProcessorPerCall,
}

/// One row of the table.
#[derive(Debug)]
pub struct Row {
    pub id: &'static str,
    pub work: &'static str,
    pub job: &'static str,
    /// Position in the job's sides. Without a second one, the figure itself has the bounds.
    pub ours: usize,
    pub theirs: Option<usize>,
    pub metric: Metric,
    pub unit: &'static str,
    /// Of the figure, or of ours divided by theirs.
    pub sense: Sense,
    pub bar: Option<f64>,
    pub goal: Option<f64>,
}

impl Row {
    /// Bar and goal. Those of the row are for quinn, for zenoh if something is published, and for fjall or JetStream if something is
    /// kept; others have their own, or none.
    pub fn bounds(&self, peer: &str) -> (Option<f64>, Option<f64>) {
        let (bar, goal) = match (self.id, peer) {
            ("call-1core", "tonic" | "tonic-plain") => (0.5, 0.3),
            ("call-1core", "tarpc") => (1.5, 1.0),
            ("call-64", "tonic" | "tonic-plain") => (3.0, 5.0),
            ("call-64", "tarpc") => (1.0, 1.5),
            ("call-64", "nats") => (1.0, 2.0),
            ("publish-64", "nats") => (2.0, 4.0),
            ("log-durable-64", "jetstream") => (2.0, 4.0),
            ("log-durable-64", "redis") => (1.0, 2.0),
            ("log-durable-1", "jetstream" | "redis") => return (None, None),
            ("call-1m", "tonic") => (1.0, 1.5),
            ("call-items", "tonic") => (1.5, 3.0),
            (id, peer) if id.starts_with("call") && peer != "quinn" => return (None, None),
            ("publish-1core", "nats") => return (None, None),
            _ => return (self.bar, self.goal),
        };
        (Some(bar), Some(goal))
    }
}

const fn net(args: &'static [&'static str]) -> Side {
    Side { who: Who::Net, name: "Net", args }
}

const fn peer(args: &'static [&'static str]) -> Side {
    Side { who: Who::Peer, name: "", args }
}

const fn job(id: &'static str, sides: &'static [Side]) -> Job {
    Job { id, sides, loss: 0.0, fixed: None, patience: 60 }
}

const CALL_1CORE: &[&str] = &["echo", "--call", "--pin", "0"];
const CALL_64: &[&str] = &["echo", "--call", "--concurrency", "64"];
const CALL_1M: &[&str] = &["echo", "--call", "--payload", "1048576"];
const ITEMS_1K: &[&str] = &["stream", "--call", "--payload", "1024"];
const CALL_16: &[&str] = &["echo", "--call", "--concurrency", "16"];
const PUBLISHED: &[&str] = &["stream", "--publish", "--payload", "64"];
const PUBLISHED_BACK: &[&str] = &["echo", "--publish", "--pin", "0"];
const LOG_APPEND: &[&str] = &["log", "append"];
const LOG_DURABLE: &[&str] = &["log", "durable"];
const LOG_DURABLE_64: &[&str] = &["log", "durable", "--writers", "64"];
const LOG_64_LOGS: &[&str] = &["log", "durable", "--writers", "64", "--logs", "64"];
const LOG_READ_1K: &[&str] = &["log", "read", "--payload", "1024"];
const LOG_OPEN: &[&str] = &["log", "open", "--payload", "1024", "--size", "10240"];

pub const JOBS: &[Job] = &[
    job(
        "unreliable-64",
        &[
            net(&["stream", "--payload", "64", "--mode", "unreliable", "--receive", "one"]),
            peer(&["stream", "--payload", "64", "--unreliable"]),
        ],
    ),
    job("reliable-64", &[net(&["stream", "--payload", "64"]), peer(&["stream", "--payload", "64"])]),
    job("reliable-1k", &[net(&["stream", "--payload", "1024"]), peer(&["stream", "--payload", "1024"])]),
    job("reliable-8k", &[net(&["stream", "--payload", "8192"]), peer(&["stream", "--payload", "8192"])]),
    Job {
        loss: 1.0,
        ..job("loss-1k", &[net(&["stream", "--payload", "1024"]), peer(&["stream", "--payload", "1024"])])
    },
    job(
        "echo-1core",
        &[
            net(&["echo", "--pin", "0"]),
            peer(&["echo", "--pin", "0"]),
            Side { who: Who::Bare, name: "bare UDP", args: &["echo", "--pin", "0"] },
        ],
    ),
    job("echo-64", &[net(&["echo", "--concurrency", "64"]), peer(&["echo", "--concurrency", "64"])]),
    job("call-1core", &[net(CALL_1CORE), peer(CALL_1CORE)]),
    job("call-64", &[net(CALL_64), peer(CALL_64)]),
    job("call-1m", &[net(CALL_1M), peer(CALL_1M)]),
    job("call-items", &[net(ITEMS_1K), peer(&["stream", "--payload", "1024"])]),
    Job { loss: 1.0, ..job("call-loss", &[net(CALL_16), peer(CALL_16)]) },
    // What the others have is publish and subscribe anyway.
    job("publish-64", &[net(PUBLISHED), peer(&["stream", "--payload", "64"])]),
    job("publish-1core", &[net(PUBLISHED_BACK), peer(&["echo", "--pin", "0"])]),
    job(
        "smol-1k",
        &[
            Side { name: "smol", ..net(&["stream", "--payload", "1024", "--runtime", "smol"]) },
            Side { name: "tokio", ..net(&["stream", "--payload", "1024"]) },
        ],
    ),
    job(
        "smol-echo",
        &[
            Side { name: "smol", ..net(&["echo", "--concurrency", "64", "--runtime", "smol"]) },
            Side { name: "tokio", ..net(&["echo", "--concurrency", "64"]) },
        ],
    ),
    // Long enough that the memory of 1,000 streams is not mapped for the first time in most of it.
    Job {
        fixed: Some((7, 6)),
        ..job(
            "sessions",
            &[
                Side { name: "1,000 sessions", ..net(&["sessions", "--count", "1000"]) },
                Side { name: "one session", ..net(&["sessions", "--count", "1"]) },
            ],
        )
    },
    Job { fixed: Some((1, 20)), ..job("idle", &[net(&["idle"])]) },
    Job { fixed: Some((3, 1)), ..job("memory", &[net(&["sessions", "--count", "1000", "--idle"])]) },
    job("log-append", &[net(LOG_APPEND), peer(LOG_APPEND)]),
    job("log-durable-1", &[net(LOG_DURABLE), peer(LOG_DURABLE)]),
    job("log-durable-64", &[net(LOG_DURABLE_64), peer(LOG_DURABLE_64)]),
    job("log-64-logs", &[net(LOG_64_LOGS), peer(LOG_64_LOGS)]),
    job("log-read-1k", &[net(LOG_READ_1K), peer(LOG_READ_1K)]),
    // The log is written before.
    Job { fixed: Some((3, 1)), patience: 1_800, ..job("log-open", &[net(LOG_OPEN)]) },
    job("log-task", &[net(&["log", "task"])]),
    job("daemon-tell", &[net(&["daemon", "tell"]), peer(&["tell"])]),
    job(
        "daemon-pause",
        &[net(&["daemon", "move"]), Side { name: "4 syncs, 2 round trips", ..net(&["daemon", "floor"]) }],
    ),
    Job { fixed: Some((3, 10)), ..job("daemon-memory", &[net(&["daemon", "idle"])]) },
];

const fn ratio(id: &'static str, work: &'static str, bar: f64, goal: f64) -> Row {
    Row {
        id,
        work,
        job: id,
        ours: 0,
        theirs: Some(1),
        metric: Metric::Key("msgs_per_s"),
        unit: "messages/s",
        sense: Sense::AtLeast,
        bar: Some(bar),
        goal: Some(goal),
    }
}

const fn calls(id: &'static str, work: &'static str, bar: f64, goal: f64) -> Row {
    Row { metric: Metric::Key("calls_per_s"), unit: "calls/s", ..ratio(id, work, bar, goal) }
}

const fn records(id: &'static str, work: &'static str, bar: f64, goal: f64) -> Row {
    Row { metric: Metric::Key("records_per_s"), unit: "records/s", ..ratio(id, work, bar, goal) }
}

/// Processor time of another row's calls: says the same on a machine that is busy with other work.
const fn processor(id: &'static str, work: &'static str, job: &'static str) -> Row {
    Row {
        job,
        metric: Metric::ProcessorPerCall,
        unit: "µs",
        sense: Sense::AtMost,
        bar: None,
        goal: None,
        ..ratio(id, work, 0.0, 0.0)
    }
}

const fn figure(
    id: &'static str,
    work: &'static str,
    key: &'static str,
    unit: &'static str,
    bar: f64,
    goal: f64,
) -> Row {
    Row { theirs: None, metric: Metric::Key(key), unit, sense: Sense::AtMost, ..ratio(id, work, bar, goal) }
}

pub const ROWS: &[Row] = &[
    ratio("unreliable-64", "unreliable, 64 B, one a call at both ends", 1.0, 1.5),
    ratio("reliable-64", "reliable, 64 B", 1.0, 2.0),
    ratio("reliable-1k", "reliable, 1 KiB", 1.0, 2.0),
    ratio("reliable-8k", "reliable, 8 KiB", 1.0, 2.0),
    ratio("loss-1k", "reliable, 1 KiB, 1 % loss each way", 1.0, 1.2),
    Row {
        metric: Metric::Key("p50_us"),
        unit: "µs",
        sense: Sense::AtMost,
        goal: None,
        ..ratio("echo-1core", "echo, both processes on one core, median", 1.0, 0.0)
    },
    Row {
        job: "echo-1core",
        theirs: Some(2),
        metric: Metric::Key("p50_us"),
        unit: "µs",
        sense: Sense::AtMost,
        bar: None,
        ..ratio("echo-bare", "the same against a bare UDP round trip", 0.0, 2.5)
    },
    calls("echo-64", "echo, 64 outstanding", 1.0, 2.0),
    Row {
        job: "echo-64",
        metric: Metric::Key("p99_us"),
        unit: "µs",
        sense: Sense::AtMost,
        goal: None,
        ..ratio("echo-64-p99", "the same, 99th percentile", 1.0, 0.0)
    },
    Row {
        metric: Metric::Key("p50_us"),
        unit: "µs",
        sense: Sense::AtMost,
        ..ratio("call-1core", "call, 64 B, both processes on one core, median", 1.0, 0.7)
    },
    processor("call-1core-cpu", "the same, processor time of a call", "call-1core"),
    calls("call-64", "calls, 64 B, 64 outstanding", 1.5, 2.5),
    processor("call-64-cpu", "the same, processor time of a call", "call-64"),
    calls("call-1m", "calls, 1 MiB there and back", 1.0, 1.5),
    ratio("call-items", "items of a call, 1 KiB", 1.0, 2.0),
    calls("call-loss", "calls, 64 B, 16 outstanding, 1 % loss each way", 1.0, 1.5),
    ratio("publish-64", "published, 64 B, one subscriber", 1.0, 1.5),
    Row {
        job: "publish-64",
        metric: Metric::ProcessorPerGib,
        unit: "s/GiB",
        sense: Sense::AtMost,
        bar: None,
        goal: None,
        ..ratio("publish-64-cpu", "the same, processor time per GiB", 0.0, 0.0)
    },
    Row {
        metric: Metric::Key("p50_us"),
        unit: "µs",
        sense: Sense::AtMost,
        ..ratio("publish-1core", "published there and back, 64 B, one core, median", 0.7, 0.4)
    },
    processor("publish-1core-cpu", "the same, processor time of both", "publish-1core"),
    ratio("smol-1k", "smol against tokio, reliable 1 KiB", 0.8, 1.0),
    calls("smol-echo", "smol against tokio, echo, 64 outstanding", 0.8, 1.0),
    Row {
        job: "reliable-8k",
        metric: Metric::ProcessorPerGib,
        unit: "s/GiB",
        sense: Sense::AtMost,
        ..ratio("cpu-8k", "processor time per GiB, reliable 8 KiB, both processes", 1.0, 0.6)
    },
    ratio("sessions", "1,000 sessions on one socket, 64 B in turn, against one", 0.7, 0.9),
    figure("idle", "idle node with one peer, share of a core", "core_percent", "%", 0.3, 0.1),
    figure(
        "memory",
        "memory of a node with 1,000 idle sessions",
        "memory_bytes",
        "bytes",
        (16 << 20) as f64,
        (4 << 20) as f64,
    ),
    records("log-append", "log, 64 B, one writer that does not wait for the disk", 3.0, 8.0),
    records("log-durable-1", "log, 64 B, durable, one writer", 0.9, 1.1),
    records("log-durable-64", "log, 64 B, durable, 64 writers", 1.2, 2.5),
    records("log-64-logs", "64 logs, 64 B, durable, one writer each", 2.0, 8.0),
    records("log-read-1k", "log, 1 KiB, read back", 1.5, 4.0),
    Row { goal: None, ..figure("log-open", "opening a log of 10 GiB", "open_s", "s", 1.0, 0.0) },
    Row {
        job: "log-open",
        goal: None,
        ..figure("log-open-memory", "memory of that process", "memory_bytes", "bytes", (64 << 20) as f64, 0.0)
    },
    figure("log-task", "a task is created and found, in memory, median", "p50_us", "µs", 42.0, 12.6),
    ratio("daemon-tell", "told to a daemon of the same process", 1.0, 3.0),
    Row {
        metric: Metric::Key("p50_us"),
        unit: "µs",
        sense: Sense::AtMost,
        ..ratio("daemon-pause", "pause of a move, 1 MiB of state, 1 % new, median", 2.0, 1.3)
    },
    Row {
        goal: None,
        ..figure(
            "daemon-memory",
            "memory for each of 10,000 idle daemons",
            "bytes_each",
            "bytes",
            2048.0,
            0.0,
        )
    },
    // None, as far as that can be told from what a node takes anyway.
    Row {
        job: "daemon-memory",
        goal: None,
        ..figure("daemon-idle", "their share of a core", "more_core_percent", "%", 0.05, 0.0)
    },
];

pub fn list() {
    for row in ROWS {
        println!("{:14} {}", row.id, row.work);
    }
    println!("{:14} packages and clean release build of a streams-only program; only if named", "build");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_has_its_job_and_every_job_a_row() {
        for row in ROWS {
            let job = JOBS.iter().find(|job| job.id == row.job).unwrap_or_else(|| panic!("{}", row.id));
            assert!(row.ours < job.sides.len() && row.theirs.is_none_or(|side| side < job.sides.len()));
        }
        for job in JOBS {
            assert!(ROWS.iter().any(|row| row.job == job.id), "{}", job.id);
        }
    }
}
