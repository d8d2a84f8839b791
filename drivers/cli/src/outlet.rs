//! The standard output and error. A node that serves others must not wait for whoever reads those: all its work would stand meanwhile, with
//! the votes of its logs. So each can get a thread, and a queue of lines.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use serde_json::json;

/// So many lines wait to be written. Further ones are counted.
const LINES: usize = 4_096;
/// So long those get when the program ends.
const LAST: Duration = Duration::from_secs(1);

pub static OUT: Outlet = Outlet::new(|bytes| {
    let mut out = io::stdout().lock();
    _ = out.write_all(bytes).and_then(|()| out.flush());
});
pub static ERR: Outlet = Outlet::new(|bytes| _ = io::stderr().write_all(bytes));

pub struct Outlet {
    write: fn(&[u8]),
    queue: OnceLock<SyncSender<Entry>>,
    left_out: AtomicU64,
}

enum Entry {
    Line(String),
    /// Dropped when all before it is written.
    Mark {
        _waiter: SyncSender<()>,
    },
}

impl Outlet {
    const fn new(write: fn(&[u8])) -> Self {
        Self { write, queue: OnceLock::new(), left_out: AtomicU64::new(0) }
    }

    /// From now on nobody waits for a line to be written, unless no thread can be started.
    pub fn detach(&'static self, is_json: bool) {
        let (queue, entries) = sync_channel(LINES);
        let thread = std::thread::Builder::new().name("output".into());
        if self.queue.get().is_none() && thread.spawn(move || self.empty(&entries, is_json)).is_ok() {
            _ = self.queue.set(queue);
        }
    }

    /// Writes this, and an end of line.
    pub fn line(&self, text: &str) {
        let line = format!("{text}\n");
        let Some(queue) = self.queue.get() else { return (self.write)(line.as_bytes()) };
        if queue.try_send(Entry::Line(line)).is_err() {
            self.left_out.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn empty(&self, entries: &Receiver<Entry>, is_json: bool) {
        for entry in entries {
            if let Entry::Line(line) = &entry {
                (self.write)(line.as_bytes());
            }
            if let count @ 1.. = self.left_out.swap(0, Ordering::Relaxed) {
                let line = match is_json {
                    true => format!("{}\n", json!({"event": "left_out", "lines": count})),
                    false => {
                        format!("net: lines that were left out, as nobody read them in time: {count}\n")
                    }
                };
                (self.write)(line.as_bytes());
            }
        }
    }

    fn drain(&self) {
        let Some(queue) = self.queue.get().cloned() else { return };
        let (mark, is_written) = sync_channel(0);
        // The queue may be full, and stay so.
        _ = std::thread::Builder::new().spawn(move || queue.send(Entry::Mark { _waiter: mark }));
        _ = is_written.recv_timeout(LAST);
    }
}

/// The program ends. Waits a moment for its last lines, which may say why.
pub fn drain() {
    OUT.drain();
    ERR.drain();
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[test]
    fn lines_that_nobody_reads_are_counted_and_hold_nobody_up() {
        static READER: Mutex<Vec<u8>> = Mutex::new(Vec::new());
        static OUTLET: Outlet = Outlet::new(|bytes| READER.lock().unwrap().extend(bytes));
        OUTLET.detach(true);
        let is_stuck = READER.lock().unwrap();
        (0..2 * LINES).for_each(|_| OUTLET.line("{}"));
        drop(is_stuck);
        let (mark, is_written) = sync_channel(0);
        OUTLET.queue.get().unwrap().send(Entry::Mark { _waiter: mark }).unwrap();
        _ = is_written.recv();
        let text = String::from_utf8(READER.lock().unwrap().clone()).unwrap();
        let lines = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        assert_eq!(lines.map(|line| line["lines"].as_u64().unwrap_or(1)).sum::<u64>(), 2 * LINES as u64);
        assert!(text.contains("left_out"));
    }
}
