//! `net log`: records that a program keeps in a folder, from a terminal.

mod append;
mod check;
mod client;
mod compare;
mod keep;
mod reader;
mod replicated;
mod show;

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use net_proto::log::FilesError;
use net_sdk::{FoldError, LogError};
use serde_json::json;
use tokio::task::block_in_place;

use crate::args::Log;
use crate::config::Config;
use crate::failure::{Failure, Result};
use crate::output::Output;
use replicated::Order;

pub use client::Client;
pub use keep::{keep, kept, recover, restore};
pub use reader::Extent;

/// Between two looks at whether a disk is full.
const LOOK: Duration = Duration::from_millis(200);

/// The command. Only those that visit a mesh read the configuration.
pub async fn run(args: Log, config: impl FnOnce() -> Result<Config>, output: Output) -> Result<()> {
    match args {
        Log::Ls(args) => block_in_place(|| check::ls(&args.folder, output)),
        Log::Tail(args) => match args.log.name() {
            Some(name) => show::tail_replicated(&name, &args, &config()?, output).await,
            None => show::tail(args, output).await,
        },
        Log::Append(args) => match args.log.name() {
            Some(name) => append::run_replicated(&name, &args, &config()?, output).await,
            None => append::run(args, output).await,
        },
        Log::Verify(args) => block_in_place(|| check::verify(&args.folder, output)),
        Log::Export(args) => block_in_place(|| show::export(&args, output)),
        Log::Status(log) => replicated::run(log, Order::Status, &config()?, output).await,
        Log::Compare(args) => compare::run(args, &config()?, output).await,
        Log::Elect(args) => replicated::run(args.log, Order::Elect(args.node), &config()?, output).await,
        Log::Prefer(args) => replicated::run(args.log, Order::Prefer(args.node), &config()?, output).await,
        Log::Members(args) => {
            replicated::run(args.log, Order::Members(args.voters), &config()?, output).await
        }
        Log::Recover(args) => {
            let order = Order::Recover { from: args.from, is_anyway: args.anyway };
            replicated::run(args.log, order, &config()?, output).await
        }
    }
}

/// Does work that appends to a log, and says once if that has to wait for room on the disk.
pub async fn patiently<T>(log: &net_sdk::Log, output: Output, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    while !matches!(log.append_all::<&[u8]>(&[]), Err(LogError::NoRoom)) {
        if let Ok(done) = tokio::time::timeout(LOOK, &mut work).await {
            return done;
        }
    }
    output.emit(&json!({"event": "full"}));
    output.note(format!("{}. This command waits for that.", LogError::NoRoom));
    work.await
}

/// Appends, and does so again for as long as the log refuses that because its disk is full.
pub async fn with_room<T, E, F>(mut append: impl FnMut() -> F) -> std::result::Result<T, E>
where
    E: Clone + Into<FoldError>,
    F: Future<Output = std::result::Result<T, E>>,
{
    loop {
        match append().await {
            Err(why) if why.clone().into() == FoldError::Log(LogError::NoRoom) => {
                tokio::time::sleep(LOOK).await;
            }
            done => return done,
        }
    }
}

impl From<LogError> for Failure {
    fn from(error: LogError) -> Self {
        match &error {
            LogError::Files { folder, why } => unusable(Path::new(folder), why),
            _ => Self::failed(&error),
        }
    }
}

/// Why the files of a log cannot be used.
fn unusable(folder: &Path, why: &FilesError) -> Failure {
    let folder = folder.display();
    match why {
        FilesError::InUse => Failure::failed(format_args!("another program has the log in {folder} open"))
            .remedy("let that program append, or end it first. Meanwhile, `net log tail` and `net log export` can read the log"),
        why => Failure::failed(format_args!("cannot use the log in {folder}: {why}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_a_full_log_refuses_is_appended_when_there_is_room() {
        let mut answers = [Err(LogError::NoRoom), Ok(7), Err(LogError::Closed)].into_iter();
        for last in [Ok(7), Err(LogError::Closed)] {
            assert_eq!(
                with_room(|| std::future::ready(answers.next().expect("no further attempt"))).await,
                last
            );
        }
    }

    #[test]
    fn who_finds_a_log_open_hears_what_is_possible() {
        let error = LogError::Files { folder: "notes".into(), why: FilesError::InUse };
        let failure = Failure::from(error);
        assert!(failure.what.contains("notes"), "{failure:?}");
        assert!(failure.remedy.is_some_and(|remedy| remedy.contains("net log tail")));
    }
}
