//! Kills programs that write a log or a database, at random moments, and looks at what is left:
//! `cargo run --release -p net-tests --bin log-kills -- 1000 [SEED]`. So many kills of each kind, a row of JSON for each, and a panic if
//! a promise was broken.
//!
//! The log has small files, and old ones are removed; the database is closed and opened all the time. So kills also hit new files,
//! removals, snapshots and recovery. After half of them the next program finds the files as the killed one left them.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use net_proto::entropy::Entropy;
use net_proto::log::{Part, Sizes};
use net_sdk::db::NetDb;
use net_sdk::rt;
use net_shell::log::Log;
use net_tests::kills::on_tokio;

const SIZES: Sizes = Sizes { file: 100 << 10, all: 2 << 20 };
const WRITERS: u64 = 4;
/// Records that are appended together.
const GROUP: u64 = 3;
/// The longest time until a kill, in microseconds.
const LONGEST: u64 = 80_000;
/// After so many kills everything begins anew.
const ROUND: u64 = 100;

/// What was confirmed or seen, by position.
type Known = BTreeMap<u64, String>;

async fn open(folder: &Path) -> Log {
    Log::open(rt::current().expect("a runtime"), folder, SIZES).await.expect("the log opens")
}

/// Each writer counts; it prints what is durable.
async fn append(folder: &Path, life: &str) {
    let log = open(folder).await;
    let write = async |writer: u64| {
        for first in (0u64..).step_by(GROUP as usize) {
            let text = |number: u64| format!("{life}.{writer} {number}");
            // Some take more than a page.
            let record = |number: u64| format!("{:1$}", text(number), (number % 7).pow(5) as usize);
            let records: Vec<_> = (first..first + GROUP).map(record).collect();
            let last = log.append(&records, None).expect("it is taken").await.expect("it is durable");
            println!("{last} {}", text(first + GROUP - 1));
        }
    };
    futures_util::future::join_all((0..WRITERS).map(write)).await;
}

/// Reads the log: it has no holes, whole groups, each writer's records in order, and all that is known but the oldest.
async fn check_log(folder: &Path, known: &mut Known) {
    let log = open(folder).await;
    assert!(known.last_key_value().is_none_or(|(last, _)| *last <= log.last()), "the end is missing");
    assert!(log.last().is_multiple_of(GROUP), "a group is torn");
    let (mut reader, mut next, mut writers) = (log.read(None), None, BTreeMap::new());
    let mut bytes = 0;
    while next.unwrap_or(1) <= log.last() {
        let part = poll_fn(|cx| reader.poll_next(cx)).await.expect("the log can be read");
        let Part::Records { first, run } = part else { panic!("{part:?}") };
        assert!(next.is_none_or(|next| next == first), "a hole before {first}");
        next = Some(first + u64::from(run.len()));
        bytes += run.bytes() as u64;
        for (position, event) in (first..).zip(run.events()) {
            let text = std::str::from_utf8(event.body).expect("text").trim_end();
            assert_eq!(known.entry(position).or_insert_with(|| text.into()), text, "at {position}");
            let (writer, number) = text.split_once(' ').expect("two words");
            let number: u64 = number.parse().expect("a number");
            let before = writers.insert(writer.to_owned(), number);
            assert!(before.is_none_or(|before| before + 1 == number), "`{text}` after {before:?}");
        }
    }
    // The rest of what is kept are zeros, and what a crash tore.
    let mut all = log.read(Some(1));
    let is_whole =
        log.last() == 0 || matches!(poll_fn(|cx| all.poll_next(cx)).await, Ok(Part::Records { .. }));
    assert!(is_whole || bytes > SIZES.all / 4, "only {bytes} bytes are kept");
    log.close().await;
}

/// Creates tasks and memories, and prints them.
async fn create(folder: &Path, life: &str) {
    for number in 0u64..=u64::MAX {
        let db = NetDb::open(folder).await.expect("the database opens");
        let text = format!("{life} {number}");
        println!("{} {text}", db.tasks().create(&text).await.expect("a task"));
        println!("{} {text}", db.memories().store(&text, &[], "").await.expect("a memory"));
        db.close().await;
    }
}

/// The database has a row for each record, and all that is known.
async fn check_db(folder: &Path, known: &mut Known) {
    let db = NetDb::open(folder).await.expect("the database opens");
    let now = db.read().await.expect("a state");
    let tasks = now.tasks.iter().map(|(id, task)| (*id, task.title.clone()));
    let found: Known = tasks.chain(now.memories.iter().map(|(id, it)| (*id, it.content.clone()))).collect();
    assert!(found.keys().copied().eq(1..=db.fold().log().last()), "the state is not what the log has");
    for (id, text) in known.iter() {
        assert_eq!(found.get(id), Some(text), "row {id}");
    }
    *known = found;
    drop(now);
    db.close().await;
}

/// Lets a program of that kind run for so long; what it printed.
fn live(kind: &str, folder: &Path, life: u64, time: Duration) -> String {
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    command.arg(kind).arg(folder).arg(life.to_string()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    // Should the pipe get full, the program waits for its end.
    std::thread::sleep(time);
    assert!(child.try_wait().expect("a process").is_none(), "it ended by itself");
    child.kill().expect("a process");
    child.wait().expect("a process");
    let mut told = String::new();
    child.stdout.take().expect("a pipe").read_to_string(&mut told).expect("text");
    told
}

async fn campaign(kind: &str, kills: u64, entropy: &mut Entropy) {
    let folder = std::env::temp_dir().join(format!("net-{kind}-kills-{}", std::process::id()));
    let (mut known, mut confirmed, mut early) = (Known::new(), 0, 0);
    for life in 1..=kills {
        let told = live(kind, &folder, life, Duration::from_micros(entropy.below(LONGEST)));
        early += u64::from(told.is_empty());
        for line in told.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let (position, text) = line.split_once(' ').expect("a position");
            let before = known.insert(position.parse().expect("a number"), text.into());
            assert_eq!(before, None, "{position} is used twice");
            confirmed += 1;
        }
        let is_last = life == kills || life.is_multiple_of(ROUND);
        match kind {
            _ if !is_last && entropy.below(2) == 0 => {}
            "log" => check_log(&folder, &mut known).await,
            _ => check_db(&folder, &mut known).await,
        }
        if is_last {
            std::fs::remove_dir_all(&folder).expect("a folder");
            known.clear();
        }
    }
    println!(
        "{{\"row\":\"{kind}\",\"kills\":{kills},\"before_any_receipt\":{early},\"receipts\":{confirmed}}}"
    );
}

fn main() {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [kind, folder, life] if kind == "log" => return on_tokio(append(Path::new(folder), life)),
        [kind, folder, life] if kind == "db" => return on_tokio(create(Path::new(folder), life)),
        _ => {}
    }
    let mut numbers = arguments.iter().map(|word| word.parse::<u64>().expect("a number"));
    let (kills, seed) = (numbers.next().unwrap_or(1_000), numbers.next().unwrap_or(1));
    let mut key = [0; 32];
    key[..8].copy_from_slice(&seed.to_le_bytes());
    let mut entropy = Entropy::new(&key, "kills");
    for kind in ["log", "db"] {
        on_tokio(campaign(kind, kills, &mut entropy));
    }
}
