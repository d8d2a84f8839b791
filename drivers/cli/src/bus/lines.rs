//! Events from the lines of a file or a pipe.

use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use net_sdk::net::MAX_EVENT;
use tokio::sync::mpsc;

use crate::end::End;

/// Lines that are handed over at once, and their bytes, if so many are there.
const MOST: (usize, usize) = (1024, 256 << 10);
/// Portions that wait to be emitted.
const WAITING: usize = 4;
/// How often it is looked whether an input that is to end is silent.
const LOOK: Duration = Duration::from_millis(50);

/// A line without its end.
#[derive(Debug, PartialEq, Eq)]
pub enum Line {
    Event(Vec<u8>),
    /// Longer than any event may be; it was skipped.
    TooLong,
}

/// Reads lines, none of them into more memory than an event may take.
struct Lines<R> {
    reader: BufReader<R>,
}

impl<R: Read> Lines<R> {
    fn line(&mut self) -> io::Result<Option<Line>> {
        let mut body = Vec::new();
        let limit = u64::from(MAX_EVENT) + 1;
        let n = self.reader.by_ref().take(limit).read_until(b'\n', &mut body)?;
        if n == 0 {
            return Ok(None);
        }
        if body.last() == Some(&b'\n') {
            body.pop();
        } else if n as u64 == limit {
            self.reader.skip_until(b'\n')?;
            return Ok(Some(Line::TooLong));
        }
        Ok(Some(Line::Event(body)))
    }

    /// Waits for a line and takes those that are here with it. Empty at the end.
    fn some(&mut self) -> io::Result<Vec<Line>> {
        let (mut lines, mut bytes) = (Vec::new(), 0);
        while let Some(line) = self.line()? {
            bytes += if let Line::Event(body) = &line { body.len() } else { 0 };
            lines.push(line);
            let here = self.reader.buffer().contains(&b'\n');
            if !here || lines.len() >= MOST.0 || bytes >= MOST.1 {
                break;
            }
        }
        Ok(lines)
    }
}

/// Lines that a thread reads, which waits where nothing comes or nobody takes.
pub struct Reading {
    told: mpsc::Receiver<io::Result<Vec<Line>>>,
    tap: Arc<Tap>,
}

/// Between the thread and what it reads from.
#[derive(Default)]
struct Tap {
    /// It waits for the system, and all lines that it had are told.
    waits: AtomicBool,
    /// Nothing more is wanted.
    shut: AtomicBool,
}

struct Tapped<R> {
    from: R,
    tap: Arc<Tap>,
}

impl<R: Read> Read for Tapped<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.tap.waits.store(true, SeqCst);
        let read = self.from.read(into);
        self.tap.waits.store(false, SeqCst);
        match read {
            // That it was the end is still good to know.
            Ok(1..) if self.tap.shut.load(SeqCst) => {
                Err(io::Error::other("ended before everything was read"))
            }
            read => read,
        }
    }
}

/// Begins to read.
pub fn read(from: impl Read + Send + 'static) -> Reading {
    let (tell, told) = mpsc::channel(WAITING);
    let tap = Arc::<Tap>::default();
    let from = Tapped { from, tap: tap.clone() };
    std::thread::spawn(move || {
        let mut lines = Lines { reader: BufReader::with_capacity(MOST.1, from) };
        loop {
            let some = lines.some();
            let over = !some.as_ref().is_ok_and(|lines| !lines.is_empty());
            // The end is that nothing comes any more.
            let silent = some.as_ref().is_ok_and(Vec::is_empty);
            if silent || tell.blocking_send(some).is_err() || over {
                return;
            }
        }
    });
    Reading { told, tap }
}

impl Reading {
    /// The next lines; `None` at the end. Dropping the future takes nothing.
    pub async fn next(&mut self) -> Option<io::Result<Vec<Line>>> {
        self.told.recv().await
    }

    /// The same until the program is asked to end; from then on what was read before, and an error if there was more.
    pub async fn next_until(&mut self, end: &End) -> Option<io::Result<Vec<Line>>> {
        loop {
            let is_over = self.tap.shut.load(SeqCst);
            tokio::select! {
                some = self.told.recv() => return some,
                () = end.asked(), if !is_over => self.stop(),
                () = tokio::time::sleep(LOOK), if is_over => {
                    if self.is_idle() {
                        return None;
                    }
                }
            }
        }
    }

    /// Reads no more. What was read still comes, and then an error, unless the end came before.
    pub fn stop(&self) {
        self.tap.shut.store(true, SeqCst);
    }

    /// Whether there is no line, and none will come before somebody writes one.
    pub fn is_idle(&self) -> bool {
        // In this order: what it had is told before it waits.
        self.tap.waits.load(SeqCst) && self.told.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_cut_and_bounded() {
        let longest = vec![b'x'; MAX_EVENT as usize];
        let mut input = b"a\n\n".to_vec();
        input.extend([&longest[..], b"\n", &longest, b"x\n", b"last"].concat());
        let mut lines = Lines { reader: BufReader::new(&input[..]) };
        let mut all = Vec::new();
        loop {
            match lines.some().unwrap() {
                some if some.is_empty() => break,
                some => all.extend(some),
            }
        }
        let event = |text: &[u8]| Line::Event(text.to_vec());
        assert_eq!(all, [event(b"a"), event(b""), event(&longest), Line::TooLong, event(b"last")]);
    }
    #[tokio::test]
    async fn what_was_read_comes_after_the_stop() {
        let input = b"line\n".repeat(1_000_000);
        let mut reading = read(io::Cursor::new(input));
        while reading.told.len() < WAITING {
            tokio::task::yield_now().await;
        }
        reading.stop();
        let (mut lines, mut end) = (0, None);
        while let Some(some) = reading.next().await {
            match some {
                Ok(some) => lines += some.len(),
                Err(error) => end = Some(error.to_string()),
            }
        }
        assert!((WAITING * MOST.0..500_000).contains(&lines), "{lines} lines");
        assert_eq!(end.as_deref(), Some("ended before everything was read"));
    }

    #[tokio::test]
    async fn an_input_that_is_cut_off_does_not_end_as_a_whole_one() {
        let (from, mut to) = io::pipe().expect("a pipe");
        let mut reading = read(from);
        reading.stop();
        io::Write::write_all(&mut to, b"more\n").expect("room");
        while reading.told.is_empty() {
            tokio::task::yield_now().await;
        }
        assert!(matches!(reading.next_until(&End::new()).await, Some(Err(_))));
    }

    #[tokio::test]
    async fn who_waits_for_a_line_is_idle() {
        let (from, mut to) = io::pipe().expect("a pipe");
        let mut reading = read(from);
        io::Write::write_all(&mut to, b"a\nb\npart").expect("room");
        let some = reading.next().await.expect("lines").expect("lines");
        assert_eq!(some.len(), 2);
        while !reading.is_idle() {
            tokio::task::yield_now().await;
        }
        reading.stop();
        drop(to);
        assert_eq!(reading.next().await.expect("the last").expect("a line"), [Line::Event(b"part".to_vec())]);
        assert!(reading.next().await.is_none());
    }
}
