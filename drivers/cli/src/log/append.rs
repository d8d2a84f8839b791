//! `net log append`: the standard input becomes records.

use std::future::ready;
use std::io::Read;

use net_sdk::Mesh;
use net_sdk::log::Log;
use net_sdk::net::MAX_EVENT;
use serde_json::json;

use super::{Client, with_room};
use crate::args::LogAppend;
use crate::bus::lines::{self, Line};
use crate::config::Config;
use crate::end::End;
use crate::failure::{Code, Failure, Result};
use crate::output::{Output, several};
use crate::visit;

/// What a record takes at most beside its bytes, of those that a log takes at once.
const AROUND: usize = 16;

/// The command.
pub async fn run(args: LogAppend, output: Output) -> Result<()> {
    let log = Log::folder(&args.log.folder).open().await?;
    let before = log.last();
    let mut done = Done { last: before, skipped: 0 };
    let work = async { if args.whole { whole(&log, &mut done).await } else { lines(&log, &mut done).await } };
    let ended = super::patiently(&log, output, work).await;
    log.close().await;
    report(done.last - before, &done, ended, output)
}

/// The same for a replicated log, through its members. It ends at the first records that none of them confirms.
pub async fn run_replicated(name: &str, args: &LogAppend, config: &Config, output: Output) -> Result<()> {
    let work = async |mesh: &Mesh| {
        let mut log = Client::open(mesh, name, output).await?;
        // Unlike `last`, this takes no right to read.
        let last = log.ask(|log| log.append_all::<&[u8]>(&[]).into_future()).await?;
        let (mut done, mut records) = (Done { last, skipped: 0 }, 0);
        let ended = send(&mut log, args.whole, &mut done, &mut records).await;
        report(records, &done, ended, output)
    };
    visit::ask(&args.log.at, config, output, work).await
}

/// Sends the input, and counts the records that are confirmed.
async fn send(log: &mut Client, is_whole: bool, done: &mut Done, count: &mut u64) -> Result<()> {
    let record = if is_whole { Some(input().await?) } else { None };
    let end = End::new();
    let work = async {
        let Some(record) = record else { return send_lines(log, &end, done, count).await };
        (done.last, *count) = (log.append(&[record]).await?, 1);
        Ok(())
    };
    tokio::select! {
        ended = work => ended,
        () = end.over() => Err(Failure::new(Code::MayHaveRun, "it was ended before the next records were confirmed")),
    }
}

async fn send_lines(log: &mut Client, end: &End, done: &mut Done, count: &mut u64) -> Result<()> {
    let mut lines = lines::read(std::io::stdin());
    while let Some(some) = lines.next_until(end).await {
        let mut records = Vec::new();
        for line in some? {
            match line {
                Line::Event(record) => records.push(record),
                Line::TooLong => done.skipped += 1,
            }
        }
        let bytes: usize = records.iter().map(|record| record.len() + AROUND).sum();
        // Only the last of them can be so long.
        let at_once = records.len() - usize::from(bytes > MAX_EVENT as usize);
        for part in records.chunks(at_once.max(1)) {
            done.last = log.append(part).await?;
            *count += part.len() as u64;
        }
    }
    Ok(())
}

fn report(records: u64, done: &Done, ended: Result<()>, output: Output) -> Result<()> {
    output
        .emit(&json!({"event": "appended", "records": records, "last": done.last, "skipped": done.skipped}));
    output.say(format!("{} appended; the log ends at {}.", several(records, "record"), done.last));
    ended?;
    if done.skipped > 0 {
        let what = format!("{} longer than 1 MiB skipped", several(done.skipped, "line"));
        return Err(Failure::new(Code::NotVerified, what));
    }
    Ok(())
}

/// What is on disk, whatever came then.
struct Done {
    /// Position of the last record.
    last: u64,
    /// Lines that were too long.
    skipped: u64,
}

/// Each line, until the program is asked to end.
async fn lines(log: &Log, done: &mut Done) -> Result<()> {
    let (mut lines, end) = (lines::read(std::io::stdin()), End::new());
    while let Some(some) = lines.next_until(&end).await {
        // What came together is written together, and is less than may wait for the disk. That may be found full between two lines.
        let mut last = None;
        for line in some? {
            match line {
                Line::Event(record) => last = Some(with_room(|| ready(log.append(&record))).await?),
                Line::TooLong => done.skipped += 1,
            }
        }
        if let Some(receipt) = last {
            done.last = receipt.await?;
        }
    }
    Ok(())
}

async fn whole(log: &Log, done: &mut Done) -> Result<()> {
    done.last = log.append(input().await?)?.await?;
    Ok(())
}

/// All of it, as one record.
async fn input() -> Result<Vec<u8>> {
    // One byte more than a record may have, so that the log refuses it.
    let read = tokio::task::spawn_blocking(|| {
        let mut record = Vec::new();
        std::io::stdin().take(u64::from(MAX_EVENT) + 1).read_to_end(&mut record).map(|_| record)
    });
    Ok(read.await.map_err(Failure::failed)??)
}
