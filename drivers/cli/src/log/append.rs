//! `net log append`: the standard input becomes records.

use std::future::ready;
use std::io::Read;

use net_sdk::log::Log;
use net_sdk::net::MAX_EVENT;
use serde_json::json;

use super::with_room;
use crate::args::LogAppend;
use crate::bus::lines::{self, Line};
use crate::end::End;
use crate::failure::{Code, Failure, Result};
use crate::output::{Output, several};

/// The command.
pub async fn run(args: LogAppend, output: Output) -> Result<()> {
    let log = Log::folder(&args.folder).open().await?;
    let before = log.last();
    let mut done = Done { last: before, skipped: 0 };
    let work = async { if args.whole { whole(&log, &mut done).await } else { lines(&log, &mut done).await } };
    let ended = super::patiently(&log, output, work).await;
    log.close().await;
    let records = done.last - before;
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
    // One byte more than a record may have, so that the log refuses it.
    let read = tokio::task::spawn_blocking(|| {
        let mut record = Vec::new();
        std::io::stdin().take(u64::from(MAX_EVENT) + 1).read_to_end(&mut record).map(|_| record)
    });
    let record = read.await.map_err(Failure::failed)??;
    done.last = log.append(record)?.await?;
    Ok(())
}
