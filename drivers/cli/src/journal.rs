//! What the SDK logs, on the standard error. A node never waits for whoever reads that: its logs would stand meanwhile.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use tracing_subscriber::filter::LevelFilter;

use crate::args::LogLevel;
use crate::output::{Output, printable, several};

/// So many lines wait to be written. Further ones are counted.
const LINES: usize = 4_096;
/// So long those get when the program ends.
const LAST: Duration = Duration::from_secs(1);

static LEFT_OUT: AtomicU64 = AtomicU64::new(0);

enum Entry {
    Line(String),
    /// Dropped when all before it is written.
    Mark(SyncSender<()>),
}

/// The way to the thread that writes.
#[derive(Clone)]
pub struct Journal(SyncSender<Entry>);

impl Journal {
    /// From now on events of this level, and graver ones, are written. `None`: none are.
    pub fn begin(level: LogLevel, output: Output) -> Option<Self> {
        let level = match level {
            LogLevel::Off => return None,
            LogLevel::Error => LevelFilter::ERROR,
            LogLevel::Warn => LevelFilter::WARN,
            LogLevel::Info => LevelFilter::INFO,
            LogLevel::Debug => LevelFilter::DEBUG,
        };
        let (sender, entries) = sync_channel(LINES);
        let thread = std::thread::Builder::new().name("journal".into());
        if let Err(error) = thread.spawn(move || write(&entries, &mut io::stderr(), output.json())) {
            output.note(format!("warnings cannot be shown: {error}"));
            return None;
        }
        let journal = Self(sender.clone());
        let format = tracing_subscriber::fmt().with_max_level(level).with_target(false);
        let format = format.with_writer(move || Self(sender.clone()));
        if output.json() {
            format.json().flatten_event(true).init()
        } else {
            format.init()
        }
        Some(journal)
    }

    /// Waits a moment for the last lines, which may say why the program ends.
    pub fn end(self) {
        let (mark, is_written) = sync_channel(0);
        if self.0.try_send(Entry::Mark(mark)).is_ok() {
            _ = is_written.recv_timeout(LAST);
        }
    }
}

/// Each event comes in one call.
impl Write for Journal {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // Its fields may have the words of a peer.
        let text = printable(String::from_utf8_lossy(line).trim_end());
        if self.0.try_send(Entry::Line(text + "\n")).is_err() {
            LEFT_OUT.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write(entries: &Receiver<Entry>, to: &mut impl Write, is_json: bool) {
    for entry in entries {
        match entry {
            Entry::Line(line) => _ = to.write_all(line.as_bytes()),
            Entry::Mark(mark) => drop(mark),
        }
        if let count @ 1.. = LEFT_OUT.swap(0, Ordering::Relaxed) {
            let message =
                format!("left out, as the standard error was not read in time: {}", several(count, "line"));
            let line = match is_json {
                true => serde_json::json!({"level": "WARN", "message": message}).to_string(),
                false => format!("net: {message}"),
            };
            _ = to.write_all((line + "\n").as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_nobody_reads_are_counted_and_a_peer_adds_none() {
        let (sender, entries) = sync_channel(1);
        let mut journal = Journal(sender);
        for line in ["name=a\nERROR b\n", "second\n", "third\n"] {
            journal.write_all(line.as_bytes()).unwrap();
        }
        drop(journal);
        let mut written = Vec::new();
        write(&entries, &mut written, false);
        assert_eq!(
            String::from_utf8(written).unwrap(),
            "name=a\u{fffd}ERROR b\nnet: left out, as the standard error was not read in time: 2 lines\n"
        );
    }
}
