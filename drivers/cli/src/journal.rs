//! What the SDK logs, on the standard error.

use std::io::{self, Write};

use tracing_subscriber::filter::LevelFilter;

use crate::args::LogLevel;
use crate::outlet::ERR;
use crate::output::{Output, printable};

/// From now on events of this level, and graver ones, are written.
pub fn begin(level: LogLevel, output: Output) {
    let level = match level {
        LogLevel::Off => return,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
    };
    ERR.detach(output.json());
    let format = tracing_subscriber::fmt().with_max_level(level).with_target(false).with_writer(|| Lines);
    if output.json() { format.json().flatten_event(true).init() } else { format.init() }
}

/// Each event comes in one call.
struct Lines;

impl Write for Lines {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        // Its fields may have the words of a peer.
        ERR.line(&printable(String::from_utf8_lossy(event).trim_end()));
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
