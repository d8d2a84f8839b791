//! A log on this machine: written by some who wait for the disk or by one who does not, read back, and opened.

use std::collections::VecDeque;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use net_sdk::db::NetDb;
use net_sdk::log::{Entry, Log, Refused, Start};
use net_sdk::{LogError, rt};
use serde_json::{Value, json};

use super::{joined, runtime, show, silent, system};
use crate::args::{BenchLog, LogWork};
use crate::failure::{Failure, Result};
use crate::output::Output;

/// Who does not wait keeps a receipt for so many bytes.
const STEP: u32 = 512 << 10;

pub fn run(args: BenchLog, output: Output) -> Result<()> {
    let folder = system::Folder::new(args.disk.as_deref())?;
    let path = folder.path().to_path_buf();
    if matches!(args.work, LogWork::Read | LogWork::Open) {
        fill(&path, &args)?;
    }
    let result = runtime::run(args.runtime, move |_| async move {
        let measured = match args.work {
            LogWork::Append => append(&path, &args).await?,
            LogWork::Durable => durable(&path, &args).await?,
            LogWork::Read => read(&path).await?,
            LogWork::Open => open(&path).await?,
            LogWork::Task => rt::spawn(task(args.seconds)).await.map_err(Failure::failed)??,
        };
        let conditions = json!({
            "payload": args.payload, "sync": if matches!(args.work, LogWork::Task) { "none" } else { "fdatasync" }, "runtime": super::text(args.runtime),
            "threads": runtime::threads(args.runtime), "cores": system::cores(), "memory_bytes": system::peak(),
            "debug_build": cfg!(debug_assertions),
        });
        Ok(joined(measured, conditions))
    })?;
    drop(folder);
    show(&result, "Log", output);
    Ok(())
}

/// How many records, and how long they took.
fn counted(way: &str, records: u64, took: Duration) -> Value {
    let seconds = took.as_secs_f64();
    json!({
        "work": "log", "way": way, "records": records, "seconds": seconds,
        "records_per_s": (records as f64 / seconds.max(1e-9)).round(),
    })
}

/// One writer that never waits for the disk, unless the log takes no more. At the end everything is durable.
async fn append(folder: &Path, args: &BenchLog) -> Result<Value> {
    let log = Log::folder(folder).open().await?;
    let (record, limit) = (vec![0x5a_u8; args.payload as usize], Duration::from_secs(args.seconds));
    let each = u64::from(STEP / args.payload.min(STEP));
    let (begun, mut records, mut receipts, mut last) = (Instant::now(), 0, VecDeque::new(), None);
    while begun.elapsed() < limit {
        for _ in 0..super::CLOCK_EVERY {
            match log.append(&record) {
                Ok(receipt) => {
                    records += 1;
                    if records % each == 0 {
                        receipts.push_back(receipt);
                    } else {
                        last = Some(receipt);
                    }
                }
                Err(error @ LogError::Refused(Refused::Full)) => {
                    receipts.pop_front().ok_or(error)?.await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
    for receipt in receipts.into_iter().chain(last) {
        receipt.await?;
    }
    let told = counted("append", records, begun.elapsed());
    log.close().await;
    Ok(told)
}

/// Writers that wait for each record to be durable.
async fn durable(folder: &Path, args: &BenchLog) -> Result<Value> {
    let mut logs = Vec::new();
    for number in 0..args.logs {
        logs.push(Log::folder(folder.join(number.to_string())).open().await?);
    }
    let (payload, limit) = (args.payload as usize, Duration::from_secs(args.seconds));
    let begun = Instant::now();
    let some = logs.iter().cycle().take(args.writers as usize);
    let writers: Vec<_> = some.map(|log| rt::spawn(write(log.clone(), payload, begun, limit))).collect();
    let mut records = 0;
    for writer in writers {
        records += writer.await.map_err(Failure::failed)??;
    }
    let mut told = counted("durable", records, begun.elapsed());
    (told["writers"], told["logs"]) = (args.writers.into(), args.logs.into());
    for log in logs {
        log.close().await;
    }
    Ok(told)
}

/// How many records one writer brought to the disk.
async fn write(log: Log, payload: usize, begun: Instant, limit: Duration) -> Result<u64> {
    let (record, mut records) = (vec![0x5a_u8; payload], 0);
    while begun.elapsed() < limit {
        log.append(&record)?.await?;
        records += 1;
    }
    Ok(records)
}

/// Another process writes the log, so that the memory of this one is that of a reader.
fn fill(folder: &Path, args: &BenchLog) -> Result<()> {
    let mut child = Command::new(std::env::current_exe()?)
        .args(["log", "append"])
        .arg(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;
    let mut line = vec![b'x'; args.payload as usize];
    line.push(b'\n');
    let mut lines = BufWriter::with_capacity(1 << 20, child.stdin.take().ok_or_else(silent)?);
    for _ in 0..(args.size << 20) / u64::from(args.payload) {
        lines.write_all(&line)?;
    }
    lines.flush()?;
    drop(lines);
    let status = child.wait()?;
    if status.success() {
        Ok(())
    } else {
        Err(Failure::failed(format_args!("the log was not written: {status}")))
    }
}

async fn read(folder: &Path) -> Result<Value> {
    let log = Log::folder(folder).open().await?;
    let (mut tail, begun) = (log.tail(Start::Oldest), Instant::now());
    for position in 1..=log.last() {
        match tail.next().await? {
            Entry::Record(record) if record.position == position => {}
            other => return Err(Failure::failed(format_args!("no record at {position}: {other:?}"))),
        }
    }
    let told = counted("read", log.last(), begun.elapsed());
    log.close().await;
    Ok(told)
}

async fn open(folder: &Path) -> Result<Value> {
    let begun = Instant::now();
    let log = Log::folder(folder).open().await?;
    let told = json!({
        "work": "log", "way": "open", "records": log.last(), "open_s": begun.elapsed().as_secs_f64(),
    });
    log.close().await;
    Ok(told)
}

/// Creates tasks one after the other, and looks for each.
async fn task(seconds: u64) -> Result<Value> {
    let (db, begun, mut times) = (NetDb::memory().await?, Instant::now(), Vec::new());
    while times.is_empty() || begun.elapsed().as_secs() < seconds {
        let asked = Instant::now();
        let id = db.tasks().create("water the plants").await?;
        if db.tasks().read().await?.open().next_back().is_none_or(|task| task.id != id) {
            return Err(Failure::failed(format_args!("task {id} was not found")));
        }
        times.push(asked.elapsed());
    }
    let mut told = counted("task", times.len() as u64, begun.elapsed());
    times.sort_unstable();
    told["p50_us"] = (times[times.len() / 2].as_secs_f64() * 1e6).into();
    db.close().await;
    Ok(told)
}
